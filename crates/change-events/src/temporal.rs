//! Reads dates and times, which arrive as numbers, ISO 8601 strings or structs, depending on `time.precision.mode`.

use std::ops::Range;

use connect_api::java_text::calendar::gregorian_date;
use connect_api::{Struct, Value};
use connect_java_compat::calendar::epoch_day;

use crate::FieldType;

const NANOS_PER_SECOND: i128 = 1_000_000_000;
const NANOS_PER_DAY: i128 = 86_400 * NANOS_PER_SECOND;

/// PostgreSQL's first and last day. Debezium's numbers for the infinities lie beyond them.
const FIRST_DAY: i128 = -2_440_588;
const LAST_DAY: i128 = 2_145_042_905;

const FINITE_NANOS: Range<i128> = FIRST_DAY * NANOS_PER_DAY..(LAST_DAY + 1) * NANOS_PER_DAY;

const TIMESTAMP_BYTES: usize = "2024-02-29 12:34:56.123456789+00:00".len();

/// The unit of a time that arrives as a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeUnit {
    Millis,
    Micros,
    Nanos,
}

impl TimeUnit {
    fn nanos(self) -> i128 {
        match self {
            TimeUnit::Millis => 1_000_000,
            TimeUnit::Micros => 1000,
            TimeUnit::Nanos => 1,
        }
    }
}

impl FieldType {
    /// The first and last day of the years 1 to 9999, which can stand for the infinities.
    pub const END_DAYS: [i32; 2] = [-719_162, 2_932_896];
    /// The first and last microsecond of those years.
    pub const END_MICROS: [i64; 2] = [-62_135_596_800_000_000, 253_402_300_799_999_999];

    /// Returns the day of a date or timestamp, counted from 1970. As in DuckDB, the infinities are `±i32::MAX`.
    pub fn to_epoch_day(&self, value: &Value) -> Option<i32> {
        let nanos = self.to_epoch_nanos(value)?;
        if !FINITE_NANOS.contains(&nanos) {
            return Some(nanos.signum() as i32 * i32::MAX);
        }

        i32::try_from(nanos.div_euclid(NANOS_PER_DAY)).ok()
    }

    /// Returns a date or timestamp as microseconds since 1970, if that is exact. The infinities are `±i64::MAX`.
    pub fn to_epoch_micros(&self, value: &Value) -> Option<i64> {
        let nanos = self.to_epoch_nanos(value)?;
        if !FINITE_NANOS.contains(&nanos) {
            return Some(nanos.signum() as i64 * i64::MAX);
        }

        // A division of 128 bits is slow, and only distant years need it.
        let micros = i64::try_from(nanos).map(|nanos| nanos / 1000).or_else(|_| i64::try_from(nanos / 1000)).ok()?;
        (i128::from(micros) * 1000 == nanos).then_some(micros)
    }

    /// Returns whether a date or timestamp is one of the infinities.
    pub fn is_infinite(&self, value: &Value) -> bool {
        self.to_epoch_nanos(value).is_some_and(|nanos| !FINITE_NANOS.contains(&nanos))
    }

    /// Returns whether a date or timestamp is an infinity, or a value such as 9999-12-31 that can stand for one.
    pub fn has_number_of_infinity(&self, value: &Value) -> bool {
        match self {
            _ if self.is_infinite(value) => true,
            FieldType::Date => self.to_epoch_day(value).is_some_and(|day| FieldType::END_DAYS.contains(&day)),
            _ => self.to_epoch_micros(value).is_some_and(|micros| FieldType::END_MICROS.contains(&micros)),
        }
    }

    fn to_epoch_nanos(&self, value: &Value) -> Option<i128> {
        let unit_nanos = match self {
            FieldType::Date => NANOS_PER_DAY,
            FieldType::Timestamp(unit) => unit.nanos(),
            FieldType::ZonedTimestamp => TimeUnit::Micros.nanos(),
            _ => return None,
        };

        nanos_since_1970(value, unit_nanos)
    }
}

pub(crate) fn date(value: &Value) -> Option<String> {
    let nanos = nanos_since_1970(value, NANOS_PER_DAY)?;

    Some(format_day(nanos.div_euclid(NANOS_PER_DAY), |_| {}))
}

/// Formats a timestamp in UTC, followed by `zone`.
pub(crate) fn timestamp(value: &Value, unit: TimeUnit, zone: &str) -> Option<String> {
    if let Some((date, time)) = value.as_str().and_then(split_utc_timestamp) {
        return Some([date, " ", time, zone].concat());
    }

    let nanos = nanos_since_1970(value, unit.nanos())?;

    Some(format_day(nanos.div_euclid(NANOS_PER_DAY), |text| {
        text.push(' ');
        push_time(text, nanos.rem_euclid(NANOS_PER_DAY));
        text.push_str(zone);
    }))
}

/// Splits a timestamp such as `2024-01-31T12:34:56.780Z` into a date and a time that are already formatted. Returns
/// `None` if it needs any arithmetic.
fn split_utc_timestamp(text: &str) -> Option<(&str, &str)> {
    // Each position has its separator, or its highest digit.
    const PATTERN: &[u8] = b"9999-19-39T29:59:59.999999999";
    const DATE_BYTES: usize = "2024-02-29".len();
    const WHOLE_BYTES: usize = "2024-02-29T12:34:56".len();

    let text = text.strip_suffix('Z').filter(|text| (WHOLE_BYTES..=PATTERN.len()).contains(&text.len()))?;
    let fits = |(byte, max): (u8, &u8)| byte == *max || max.is_ascii_digit() && (b'0'..*max).contains(&byte);
    if !text.bytes().zip(PATTERN).all(fits) {
        return None;
    }

    let number = |digits: &str| digits.bytes().fold(0, |sum, digit| sum * 10 + i64::from(digit - b'0'));
    let [year, month, day, hour] = [&text[..4], &text[5..7], &text[8..10], &text[11..13]].map(number);
    let days_in_month = match month {
        // A leap day takes the general path.
        2 => 28,
        4 | 6 | 9 | 11 => 30,
        1 | 3 | 5 | 7 | 8 | 10 | 12 => 31,
        _ => return None,
    };
    if year == 0 || !(1..=days_in_month).contains(&day) || hour >= 24 {
        return None;
    }

    let fraction = text[WHOLE_BYTES..].trim_end_matches(['0', '.']);
    Some((&text[..DATE_BYTES], &text[DATE_BYTES + 1..WHOLE_BYTES + fraction.len()]))
}

pub(crate) fn time(value: &Value, unit: TimeUnit) -> Option<String> {
    let nanos = match value {
        Value::String(text) => parse_time(text.trim_end_matches('Z'))?,
        Value::Struct(parts) => time_of_day(parts),
        other => number(other)? * unit.nanos(),
    };

    Some(format_time(nanos))
}

pub(crate) fn zoned_time(value: &Value) -> Option<String> {
    let Value::Struct(parts) = value else { return Some(value.as_str()?.replace('Z', "+00:00")) };
    let offset = part(parts, "offsetSeconds") * NANOS_PER_SECOND;
    let sign = if offset < 0 { "" } else { "+" };

    Some(format!("{}{sign}{}", format_time(time_of_day(parts)), format_time(offset)))
}

/// Formats an interval as an ISO 8601 duration.
pub(crate) fn interval(value: &Value, unit: TimeUnit) -> Option<String> {
    let (units, nanos) = match value {
        Value::String(text) => return Some(text.to_string()),
        Value::Struct(parts) => {
            let units = ["years", "months", "days", "hours", "minutes"].map(|name| part(parts, name));
            (units, part(parts, "seconds") * NANOS_PER_SECOND + part(parts, "nanos"))
        }
        other => {
            let nanos = number(other)? * unit.nanos();
            ([0, 0, nanos / NANOS_PER_DAY, 0, 0], nanos % NANOS_PER_DAY)
        }
    };

    let [years, months, days, hours, minutes] = units;
    let sign = if nanos < 0 { "-" } else { "" };
    let seconds = nanos.abs() / NANOS_PER_SECOND;

    let mut text = format!("P{years}Y{months}M{days}DT{hours}H{minutes}M{sign}{seconds}");
    push_fraction(&mut text, nanos);
    Some(text + "S")
}

fn nanos_since_1970(value: &Value, unit_nanos: i128) -> Option<i128> {
    match value {
        Value::Int64(i64::MAX) => Some(i128::MAX),
        Value::Int64(i64::MIN) => Some(i128::MIN),
        // Older releases of Debezium use the JDBC driver's infinities for every unit.
        Value::Int64(9_223_372_036_825_200_000) => Some(i128::MAX),
        Value::Int64(-9_223_372_036_832_400_000) => Some(i128::MIN),
        Value::String(text) => parse_timestamp(text),
        Value::Struct(parts) => match parts.get("specialValue").and_then(Value::as_str) {
            Some(special) => parse_timestamp(special),
            None => {
                let [year, month, day] = ["year", "month", "day"].map(|name| i32::try_from(part(parts, name)).ok());
                let offset = part(parts, "offsetSeconds") * NANOS_PER_SECOND;
                Some(start_of_day(year?, month?, day?)? + time_of_day(parts) - offset)
            }
        },
        other => Some(number(other)? * unit_nanos),
    }
}

fn number(value: &Value) -> Option<i128> {
    match value {
        Value::Date(number) | Value::Time(number) => Some((*number).into()),
        Value::Timestamp(number) => Some((*number).into()),
        other => other.as_i64().map(i128::from),
    }
}

fn part(parts: &Struct, name: &str) -> i128 {
    parts.get(name).and_then(number).unwrap_or(0)
}

fn time_of_day(parts: &Struct) -> i128 {
    let seconds = (part(parts, "hour") * 60 + part(parts, "minute")) * 60 + part(parts, "second");

    seconds * NANOS_PER_SECOND + part(parts, "nanos")
}

fn start_of_day(year: i32, month: i32, day: i32) -> Option<i128> {
    let is_valid = (1..=12).contains(&month) && (1..=31).contains(&day);

    is_valid.then(|| i128::from(epoch_day(year.into(), month.into(), day.into())) * NANOS_PER_DAY)
}

/// Parses a date with an optional time and offset. The year may have a sign, and more than four digits.
fn parse_timestamp(text: &str) -> Option<i128> {
    let text = match text {
        "infinity" | "POSITIVE_INFINITY" => return Some(i128::MAX),
        "-infinity" | "NEGATIVE_INFINITY" => return Some(i128::MIN),
        text => text.trim_end_matches('Z'),
    };

    let (date, time) = text.split_once('T').unwrap_or((text, "0"));
    let (time, offset) = time.find(['+', '-']).map_or((time, "0"), |sign| time.split_at(sign));

    let (year_and_month, day) = date.rsplit_once('-')?;
    let (year, month) = year_and_month.rsplit_once('-')?;
    let midnight = start_of_day(year.parse().ok()?, month.parse().ok()?, day.parse().ok()?)?;

    Some(midnight + parse_time(time)? - parse_time(offset)?)
}

/// Parses `[-]HH[:MM[:SS[.fraction]]]`.
fn parse_time(text: &str) -> Option<i128> {
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));

    let mut digits = fraction.chars().chain(std::iter::repeat('0')).take(9);
    let mut nanos = i128::from(digits.try_fold(0, |sum, digit| Some(sum * 10 + digit.to_digit(10)?))?);
    for (digits, seconds) in whole.splitn(3, ':').zip([3600, 60, 1]) {
        nanos += i128::from(digits.parse::<u32>().ok()?) * seconds * NANOS_PER_SECOND;
    }
    Some(sign * nanos)
}

fn format_day(day: i128, append_time: impl FnOnce(&mut String)) -> String {
    if !(FIRST_DAY..=LAST_DAY).contains(&day) {
        return if day < 0 { "-infinity" } else { "infinity" }.to_owned();
    }

    let (year, month, day) = gregorian_date(day as i64);
    let (year, era) = if year > 0 { (year, "") } else { (1 - year, " BC") };

    let mut text = String::with_capacity(TIMESTAMP_BYTES);
    push_digits(&mut text, "", year as u64, 4);
    push_digits(&mut text, "-", month as u64, 2);
    push_digits(&mut text, "-", day as u64, 2);
    append_time(&mut text);
    text + era
}

fn format_time(nanos: i128) -> String {
    let mut text = String::with_capacity(TIMESTAMP_BYTES);

    push_time(&mut text, nanos);
    text
}

/// MySQL's times can be negative, or longer than a day.
fn push_time(text: &mut String, nanos: i128) {
    let sign = if nanos < 0 { "-" } else { "" };
    let seconds = u64::try_from(nanos.abs() / NANOS_PER_SECOND).unwrap_or(u64::MAX);

    push_digits(text, sign, seconds / 3600, 2);
    push_digits(text, ":", seconds / 60 % 60, 2);
    push_digits(text, ":", seconds % 60, 2);
    push_fraction(text, nanos);
}

fn push_fraction(text: &mut String, nanos: i128) {
    let fraction = (nanos.abs() % NANOS_PER_SECOND) as u64;

    if fraction > 0 {
        push_digits(text, ".", fraction, 9);
        text.truncate(text.trim_end_matches('0').len());
    }
}

/// Appends a prefix and at least `width` digits. This runs for every date in every row, where `format!` is too slow.
fn push_digits(text: &mut String, prefix: &str, number: u64, width: u32) {
    if number >= 10 || width > 1 {
        push_digits(text, prefix, number / 10, width.saturating_sub(1));
    } else {
        text.push_str(prefix);
    }

    text.push(char::from(b'0' + (number % 10) as u8));
}
