//! Converts between Debezium's types and the values in their columns.

use std::borrow::Cow;
use std::fmt::Write;

use connect_api::{Decimal, SchemaRef, Struct, Value};
use serde_json::value::RawValue;

pub(super) const JSON: &str = "io.debezium.data.Json";
pub(super) const UUID: &str = "io.debezium.data.Uuid";
pub(super) const ZONED_TIMESTAMP: &str = "io.debezium.time.ZonedTimestamp";
pub(super) const MICRO_TIME: &str = "io.debezium.time.MicroTime";
pub(super) const NANO_TIME: &str = "io.debezium.time.NanoTime";
pub(super) const MICRO_TIMESTAMP: &str = "io.debezium.time.MicroTimestamp";
pub(super) const NANO_TIMESTAMP: &str = "io.debezium.time.NanoTimestamp";

const UUID_HYPHENS: [usize; 4] = [8, 13, 18, 23];
/// White space that marks a JSON string as the quoted form of other text.
const QUOTED: &str = "\t\r";

/// The numbers that stand for PostgreSQL's `infinity` and `-infinity` in change events, each with the number that
/// DuckDB uses. DuckDB shows the former as absurd dates, or fails the query.
#[derive(Clone, Copy)]
pub(super) struct Infinities(&'static [(i64, i64)]);

impl Infinities {
    pub const DAYS: Self = Infinities(&[(2_146_033_979, i32::MAX as i64), (-2_147_472_691, -i32::MAX as i64)]);
    pub const MILLIS: Self =
        Infinities(&[(9_223_372_036_825_200_000, i64::MAX), (-9_223_372_036_832_400_000, -i64::MAX)]);
    pub const MICROS_AND_NANOS: Self = Infinities(&[(i64::MIN, -i64::MAX)]);

    /// Exchanges the two numbers of each pair, so that a second call restores every number.
    pub fn swap(self, number: i64) -> i64 {
        let other = |&(a, b): &(i64, i64)| (number == a).then_some(b).or((number == b).then_some(a));
        self.0.iter().find_map(other).unwrap_or(number)
    }
}

pub(super) fn parse_uuid(text: &str) -> Option<[u8; 16]> {
    if text.len() != 36 {
        return None;
    }
    let number =
        text.bytes().enumerate().try_fold(0u128, |number, (index, byte)| match UUID_HYPHENS.contains(&index) {
            true => (byte == b'-').then_some(number),
            false => Some(number << 4 | u128::from(char::from(byte).to_digit(16)?)),
        });
    number.map(u128::to_be_bytes)
}

pub(super) fn format_uuid(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(36);
    for byte in bytes {
        if UUID_HYPHENS.contains(&text.len()) {
            text.push('-');
        }
        // Writing to a string cannot fail.
        _ = write!(text, "{byte:02x}");
    }
    text
}

/// Returns microseconds since 1970. PostgreSQL's infinities become the numbers that DuckDB uses for them.
pub(super) fn parse_zoned_timestamp(text: &str) -> Option<i64> {
    match text {
        "infinity" => Some(i64::MAX),
        "-infinity" => Some(-i64::MAX),
        _ => {
            // `jiff::Timestamp` ends a day before the year 10000, but 9999-12-31 is a common way to say "never".
            let pieces = jiff::fmt::temporal::Pieces::parse(text).ok()?;
            let since_1970 = pieces.date().to_datetime(pieces.time()?).duration_since(EPOCH);
            let offset_micros = i64::from(pieces.to_numeric_offset()?.seconds()) * 1_000_000;
            let micros = i64::try_from(since_1970.as_micros()).ok()?;
            (since_1970.subsec_nanos() % 1000 == 0).then_some(micros - offset_micros)
        }
    }
}

const EPOCH: jiff::civil::DateTime = jiff::civil::datetime(1970, 1, 1, 0, 0, 0, 0);

pub(super) fn format_zoned_timestamp(micros: i64) -> Option<String> {
    match micros {
        i64::MAX => Some("infinity".into()),
        _ if micros == -i64::MAX => Some("-infinity".into()),
        _ => Some(format!("{:.6}Z", EPOCH.checked_add(jiff::SignedDuration::from_micros(micros)).ok()?)),
    }
}

/// Formats an INT96 timestamp. No 64-bit number covers both its range and its precision.
pub(super) fn format_int96(words: &[u32]) -> Option<String> {
    const JULIAN_DAY_OF_1970: i64 = 2_440_588;
    let &[low, high, day] = words else { return None };
    let days = jiff::SignedDuration::from_hours((i64::from(day as i32) - JULIAN_DAY_OF_1970) * 24);
    let nanos = jiff::SignedDuration::from_nanos((u64::from(high) << 32 | u64::from(low)) as i64);
    Some(format!("{}Z", EPOCH.checked_add(days + nanos).ok()?))
}

/// Quotes text that is not JSON, such as Debezium's placeholder for an unchanged TOAST value. A reader that validates
/// JSON columns would otherwise reject the whole file.
pub(super) fn to_valid_json(text: &str) -> Cow<'_, str> {
    if !text.starts_with(QUOTED) && serde_json::from_str::<&RawValue>(text).is_ok() {
        return Cow::Borrowed(text);
    }
    Cow::Owned(format!("{QUOTED}{}", serde_json::Value::from(text)))
}

/// Returns the original text if [`to_valid_json`] quoted it.
pub(super) fn unquote_json(stored: &[u8]) -> Option<String> {
    serde_json::from_slice(stored.strip_prefix(QUOTED.as_bytes())?).ok()
}

pub(super) fn format_variable_decimal(value: &Struct) -> Option<String> {
    let [Value::Int32(scale), Value::Bytes(unscaled)] = value.values() else { return None };
    Some(Decimal::from_bytes(unscaled, *scale).ok()?.to_string())
}

pub(super) fn parse_variable_decimal(schema: &SchemaRef, text: &[u8]) -> Option<Value> {
    let decimal = connect_json::number::parse_decimal(str::from_utf8(text).ok()?)?;
    Struct::from_values(schema.clone(), vec![decimal.scale.into(), decimal.to_bytes().into()]).ok().map(Value::from)
}
