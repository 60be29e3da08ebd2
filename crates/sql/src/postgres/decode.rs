//! Decodes values from PostgreSQL's binary format.

use connect_api::{ByteString, Bytes, Decimal, Value};
use num_bigint::BigInt;

use crate::connect_type::{ConnectType, WIDE_SCALE};
use crate::conversion::{ConversionResult, NOT_WHOLE_DECIMAL, NOT_WIDE_DECIMAL};
use crate::text::{INFINITY_DATE, INFINITY_TIMESTAMP_MS, NEG_INFINITY_DATE, NEG_INFINITY_TIMESTAMP_MS};
use crate::zone::{MICROS_PER_DAY, Zone};

/// The number of days from the Unix epoch to PostgreSQL's epoch, 2000-01-01.
pub(super) const EPOCH_DAYS: i32 = 10_957;
pub(super) const EPOCH_MICROS: i64 = EPOCH_DAYS as i64 * MICROS_PER_DAY;
const MICROS_PER_SECOND: i64 = 1_000_000;
pub(super) const MS_PER_DAY: i64 = 86_400_000;

/// The binary encoding of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WireType {
    Bool,
    Int2,
    Int4,
    Int8,
    Oid,
    Float4,
    Float8,
    Numeric,
    Text,
    /// A single bit, sent as text.
    Bit,
    Bytea,
    Uuid,
    Date,
    Time,
    TimeTz,
    Timestamp,
    TimestampTz,
}

const TRUNCATED: &str = "the value received from the server is truncated";

fn to_array<const N: usize>(bytes: &[u8]) -> Result<[u8; N], &'static str> {
    bytes.try_into().map_err(|_| TRUNCATED)
}

/// Decodes a non-null value to the Connect type of its column.
pub(super) fn decode_value(wire: WireType, connect_type: ConnectType, bytes: &[u8], zone: &Zone) -> ConversionResult {
    Ok(match wire {
        WireType::Bool => Value::Boolean(to_array::<1>(bytes)? != [0]),
        WireType::Bit => Value::Boolean(bytes == b"1"),
        WireType::Int2 => Value::Int16(i16::from_be_bytes(to_array(bytes)?)),
        WireType::Int4 => Value::Int32(i32::from_be_bytes(to_array(bytes)?)),
        WireType::Int8 => Value::Int64(i64::from_be_bytes(to_array(bytes)?)),
        WireType::Oid => Value::Int64(u32::from_be_bytes(to_array(bytes)?).into()),
        WireType::Float4 => Value::Float32(f32::from_be_bytes(to_array(bytes)?)),
        WireType::Float8 => Value::Float64(f64::from_be_bytes(to_array(bytes)?)),
        WireType::Numeric => return numeric(bytes, connect_type),
        WireType::Text => {
            let text = ByteString::try_from(bytes).map_err(|_| "the string is not valid UTF-8")?;
            Value::String(text)
        }
        WireType::Bytea => Value::Bytes(Bytes::copy_from_slice(bytes)),
        WireType::Uuid => Value::from(uuid::Uuid::from_bytes(to_array(bytes)?).to_string()),
        WireType::Date => Value::Date(match i32::from_be_bytes(to_array(bytes)?) {
            INFINITY_DATE => INFINITY_DATE,
            NEG_INFINITY_DATE => NEG_INFINITY_DATE,
            days => days.saturating_add(EPOCH_DAYS),
        }),
        WireType::Time => return time(i64::from_be_bytes(to_array(bytes)?)),
        WireType::TimeTz => {
            let (time_of_day, offset_bytes) = bytes.split_at_checked(8).ok_or(TRUNCATED)?;
            // The zone offset is in seconds west of UTC, so adding it gives UTC.
            let offset_micros = i64::from(i32::from_be_bytes(to_array(offset_bytes)?)) * MICROS_PER_SECOND;
            let utc = i64::from_be_bytes(to_array(time_of_day)?).saturating_add(offset_micros);
            return time(utc.rem_euclid(MICROS_PER_DAY));
        }
        WireType::Timestamp | WireType::TimestampTz => match (connect_type, decode_timestamp(wire, bytes, zone)?) {
            (ConnectType::PreciseTimestamp(granularity), micros) => return granularity.value(micros, zone),
            (_, i64::MAX) => Value::Timestamp(INFINITY_TIMESTAMP_MS),
            (_, i64::MIN) => Value::Timestamp(NEG_INFINITY_TIMESTAMP_MS),
            (_, micros) => Value::Timestamp(micros.div_euclid(1000)),
        },
    })
}

/// Decodes a timestamp, or the start of a date, to microseconds since the epoch. Infinite values become `i64::MIN` or
/// `i64::MAX`.
pub(super) fn decode_timestamp(wire: WireType, bytes: &[u8], zone: &Zone) -> Result<i64, &'static str> {
    if wire == WireType::Date {
        let days = i64::from(i32::from_be_bytes(to_array(bytes)?)) + i64::from(EPOCH_DAYS);
        // The server allows dates such as the year 300,000, which overflow microseconds.
        return Ok(zone.to_utc(days.saturating_mul(MICROS_PER_DAY)));
    }
    Ok(match i64::from_be_bytes(to_array(bytes)?) {
        infinite @ (i64::MAX | i64::MIN) => infinite,
        micros if wire == WireType::Timestamp => zone.to_utc(micros.saturating_add(EPOCH_MICROS)),
        micros => micros.saturating_add(EPOCH_MICROS),
    })
}

fn time(micros: i64) -> ConversionResult {
    let ms = micros.div_euclid(1000);
    let is_in_range = (0..MS_PER_DAY).contains(&ms);
    // PostgreSQL allows 24:00, which is not a valid Connect Time.
    if is_in_range { Ok(Value::Time(ms as i32)) } else { Err("the time is not between 00:00 and 24:00".into()) }
}

/// A `numeric` in wire format: base-10,000 digits, the first of which is multiplied by `10000^weight`.
struct Numeric<'a> {
    digits: &'a [u8],
    weight: i32,
    is_negative: bool,
    /// The number of decimal places.
    scale: i32,
}

const DIGIT_BYTES: usize = 2;
/// The number of decimal digits in one base-10,000 digit.
const DECIMALS_PER_DIGIT: i32 = 4;
/// Values of the sign field. Any other value means NaN.
pub(super) const NEGATIVE: u16 = 0x4000;
pub(super) const POSITIVE: u16 = 0;
const POSITIVE_INFINITY: u16 = 0xd000;
const NEGATIVE_INFINITY: u16 = 0xf000;

fn numeric(bytes: &[u8], connect_type: ConnectType) -> ConversionResult {
    let (header, digits) = bytes.split_at_checked(8).ok_or(TRUNCATED)?;
    let header_field = |offset: usize| u16::from_be_bytes([header[offset], header[offset + 1]]);
    let (count, weight, sign, scale) = (header_field(0), header_field(2) as i16, header_field(4), header_field(6));
    if digits.len() != usize::from(count) * DIGIT_BYTES {
        return Err(TRUNCATED.into());
    }
    if sign != POSITIVE && sign != NEGATIVE {
        let (number, text) = non_finite_value(sign);
        return match connect_type {
            ConnectType::Float64 => Ok(Value::Float64(number)),
            ConnectType::String => Ok(Value::text(text)),
            ConnectType::WholeDecimal => Err(NOT_WHOLE_DECIMAL),
            ConnectType::WideDecimal => Err(NOT_WIDE_DECIMAL),
            _ => Err("the value is infinite or NaN".into()),
        };
    }
    let number = Numeric { digits, weight: weight.into(), is_negative: sign == NEGATIVE, scale: scale.into() };
    Ok(match connect_type {
        ConnectType::Decimal { scale, .. } => Value::from(Decimal::new(number.unscaled(scale), scale)),
        ConnectType::WholeDecimal if number.has_fraction() => return Err(NOT_WHOLE_DECIMAL),
        ConnectType::WholeDecimal => Value::from(Decimal::new(number.unscaled(0), 0)),
        ConnectType::WideDecimal if number.exceeds_scale(WIDE_SCALE) => return Err(NOT_WIDE_DECIMAL),
        ConnectType::WideDecimal => Value::from(Decimal::new(number.unscaled(WIDE_SCALE), WIDE_SCALE)),
        ConnectType::Float64 => Value::Float64(number.text().parse().map_err(|_| "the value is not a number")?),
        ConnectType::String => Value::from(number.text()),
        ConnectType::Int8 => Value::Int8(number.integer()?),
        ConnectType::Int16 => Value::Int16(number.integer()?),
        ConnectType::Int32 => Value::Int32(number.integer()?),
        _ => Value::Int64(number.integer()?),
    })
}

/// Returns a non-finite value and the server's string for it.
fn non_finite_value(sign: u16) -> (f64, &'static str) {
    match sign {
        POSITIVE_INFINITY => (f64::INFINITY, "Infinity"),
        NEGATIVE_INFINITY => (f64::NEG_INFINITY, "-Infinity"),
        _ => (f64::NAN, "NaN"),
    }
}

impl Numeric<'_> {
    /// Returns the number multiplied by `10^scale`. Digits beyond `scale` decimal places are dropped, so the caller
    /// must know that they are zeros.
    fn unscaled(&self, scale: i32) -> BigInt {
        let count = (self.digits.len() / DIGIT_BYTES) as i32;
        let exponent = (self.weight - count + 1) * DECIMALS_PER_DIGIT + scale;
        let digits = self.digits.as_chunks::<DIGIT_BYTES>().0.iter().map(|digit| u16::from_be_bytes(*digit));
        let as_i128 = digits.clone().try_fold(0i128, |sum, digit| sum.checked_mul(10_000)?.checked_add(digit.into()));
        let power = 10i128.checked_pow(exponent.unsigned_abs());
        let as_i128 = match (as_i128, power) {
            (Some(sum), Some(power)) if exponent < 0 => Some(sum / power),
            (Some(sum), Some(power)) => sum.checked_mul(power),
            _ => None,
        };
        let magnitude = as_i128.map(BigInt::from).unwrap_or_else(|| {
            let sum = digits.fold(BigInt::ZERO, |sum, digit| sum * 10_000u16 + digit);
            let power = BigInt::from(10).pow(exponent.unsigned_abs());
            if exponent < 0 { sum / power } else { sum * power }
        });
        if self.is_negative { -magnitude } else { magnitude }
    }

    /// Returns true if any digit after the decimal point is nonzero.
    fn has_fraction(&self) -> bool {
        let integer_part_bytes = usize::try_from(self.weight + 1).unwrap_or(0) * DIGIT_BYTES;
        self.digits.get(integer_part_bytes..).is_some_and(|rest| rest.iter().any(|byte| *byte != 0))
    }

    /// Returns true if rounding to `scale` decimal places would change the number.
    fn exceeds_scale(&self, scale: i32) -> bool {
        let Ok(excess @ 1..) = u32::try_from(self.scale - scale) else { return false };
        self.unscaled(self.scale) % BigInt::from(10).pow(excess) != BigInt::ZERO
    }

    /// Formats the number with all of its digits, as the server does.
    fn text(&self) -> String {
        Decimal::new(self.unscaled(self.scale), self.scale).to_plain_string()
    }

    fn integer<T: TryFrom<BigInt>>(&self) -> Result<T, &'static str> {
        T::try_from(self.unscaled(0)).map_err(|_| "the number is too large")
    }
}

impl WireType {
    /// Returns true if [`decode_timestamp`] supports this type.
    pub fn is_date_or_timestamp(self) -> bool {
        matches!(self, WireType::Date | WireType::Timestamp | WireType::TimestampTz)
    }
}

// Entry point for fuzz tests, which need no server.

/// The wire and Connect types to fuzz. `numeric` as a string is omitted because formatting 100,000 digits is slow.
const FUZZED_TYPES: [(WireType, ConnectType); 19] = [
    (WireType::Bool, ConnectType::Boolean),
    (WireType::Int2, ConnectType::Int16),
    (WireType::Int4, ConnectType::Int32),
    (WireType::Int8, ConnectType::Int64),
    (WireType::Oid, ConnectType::Int64),
    (WireType::Float4, ConnectType::Float32),
    (WireType::Float8, ConnectType::Float64),
    (WireType::Numeric, ConnectType::Decimal { precision: 10, scale: 2 }),
    (WireType::Numeric, ConnectType::WholeDecimal),
    (WireType::Numeric, ConnectType::Int64),
    (WireType::Text, ConnectType::String),
    (WireType::Bit, ConnectType::Boolean),
    (WireType::Bytea, ConnectType::Bytes),
    (WireType::Uuid, ConnectType::String),
    (WireType::Date, ConnectType::Date),
    (WireType::Time, ConnectType::Time),
    (WireType::TimeTz, ConnectType::Time),
    (WireType::Timestamp, ConnectType::Timestamp),
    (WireType::TimestampTz, ConnectType::Timestamp),
];

/// Decodes a column value for fuzz tests. The first byte selects the column type, and the remaining bytes are the
/// value.
pub fn decode_postgres(input: &[u8]) -> Option<Value> {
    let (type_index, bytes) = input.split_first()?;
    let (wire, connect_type) = FUZZED_TYPES[usize::from(*type_index) % FUZZED_TYPES.len()];
    let zone = Zone::parse("+02:00").ok()?;
    if wire.is_date_or_timestamp() {
        decode_timestamp(wire, bytes, &zone).ok()?;
    }
    decode_value(wire, connect_type, bytes, &zone).ok()
}

#[cfg(test)]
mod tests;
