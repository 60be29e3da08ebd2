//! Parses dates and times in the format of `DateStyle=ISO`.

use std::fmt;

use connect_api::Value;
use connect_api::java_text::calendar::gregorian_date;
use connect_java_compat::calendar::epoch_day;

use super::ParseResult;
use crate::records::modes::TimeUnit;

pub(super) const MICROS_PER_SECOND: i64 = 1_000_000;
const SECONDS_PER_DAY: i64 = 86_400;
const MICROS_PER_DAY: i64 = SECONDS_PER_DAY * MICROS_PER_SECOND;
/// Number of fractional second digits at microsecond precision.
const MICRO_DIGITS: usize = 6;

/// Debezium's values for infinite dates and timestamps.
const INFINITY_DAY: i64 = 2_146_033_979;
const NEG_INFINITY_DAY: i64 = -2_147_472_691;
const INFINITY_MS: i64 = 9_223_372_036_825_200_000;
const NEG_INFINITY_MS: i64 = -9_223_372_036_832_400_000;

/// The maximum number of digits in a date or time component. It is enough for any PostgreSQL year, but small enough
/// that no calculation overflows.
const MAX_DIGITS: usize = 9;

const INVALID_DATE: &str = "expected a date in the format of DateStyle=ISO";
const INVALID_TIME: &str = "invalid time of day";
const INVALID_TIMESTAMP: &str = "expected a timestamp in the format of DateStyle=ISO";

pub(super) fn date(text: &str, unit: TimeUnit) -> ParseResult {
    let day = match text {
        "infinity" => INFINITY_DAY,
        "-infinity" => NEG_INFINITY_DAY,
        date => parse_epoch_day(date).ok_or(INVALID_DATE)?,
    };
    if unit == TimeUnit::IsoText {
        return Ok(Value::from(format!("{}Z", IsoDate(day))));
    }
    let day = i32::try_from(day).map_err(|_| INVALID_DATE)?;
    Ok(if unit == TimeUnit::Connect { Value::Date(day) } else { Value::Int32(day) })
}

pub(super) fn time(text: &str, unit: TimeUnit) -> ParseResult {
    let micros = micros_of_day(text).ok_or(INVALID_TIME)?;
    // The milliseconds in a day always fit in an INT32.
    let millis = (micros / 1000) as i32;
    Ok(match unit {
        TimeUnit::Milliseconds => Value::Int32(millis),
        TimeUnit::Microseconds => Value::Int64(micros),
        TimeUnit::Nanoseconds => Value::Int64(micros * 1000),
        TimeUnit::Connect => Value::Time(millis),
        TimeUnit::IsoText => Value::from(format!("{}Z", IsoTime { micros, digits: 0 })),
    })
}

pub(super) fn timestamp(text: &str, unit: TimeUnit) -> ParseResult {
    let micros = match text {
        "infinity" => return Ok(infinite(unit, i64::MAX, INFINITY_MS)),
        "-infinity" => return Ok(infinite(unit, i64::MIN, NEG_INFINITY_MS)),
        date_time => micros_since_1970(date_time).ok_or(INVALID_TIMESTAMP)?,
    };
    let millis = micros.div_euclid(1000);
    Ok(match unit {
        TimeUnit::Milliseconds => Value::Int64(millis),
        TimeUnit::Microseconds => Value::Int64(micros),
        TimeUnit::Nanoseconds => {
            let nanos = micros.checked_mul(1000);
            Value::Int64(nanos.ok_or("the timestamp is out of range for time.precision.mode=nanoseconds")?)
        }
        TimeUnit::Connect => Value::Timestamp(millis),
        TimeUnit::IsoText => Value::from(format!("{}Z", IsoTimestamp { micros, digits: 0 })),
    })
}

/// Returns the value for an infinite timestamp: `extreme` for sub-millisecond units, and otherwise the JDBC driver's
/// limit `millis`.
fn infinite(unit: TimeUnit, extreme: i64, millis: i64) -> Value {
    match unit {
        TimeUnit::Microseconds | TimeUnit::Nanoseconds => Value::Int64(extreme),
        TimeUnit::Milliseconds => Value::Int64(millis),
        TimeUnit::Connect => Value::Timestamp(millis),
        TimeUnit::IsoText => {
            let (day, millis_of_day) =
                (millis.div_euclid(SECONDS_PER_DAY * 1000), millis.rem_euclid(SECONDS_PER_DAY * 1000));
            Value::from(format!("{}T{}Z", IsoDate(day), IsoTime { micros: millis_of_day * 1000, digits: 0 }))
        }
    }
}

/// Parses a time with a UTC offset and converts it to UTC.
pub(super) fn time_in_utc(text: &str) -> ParseResult {
    let (hms, utc_offset) = split_offset(text).ok_or(INVALID_TIME)?;
    let micros = micros_of_day(hms).ok_or(INVALID_TIME)?;
    // 24:00 is preserved only if the offset is zero.
    let micros =
        if utc_offset == 0 { micros } else { (micros - utc_offset * MICROS_PER_SECOND).rem_euclid(MICROS_PER_DAY) };
    Ok(Value::from(format!("{}Z", IsoTime { micros, digits: 0 })))
}

/// Parses a timestamp and formats it in UTC with `digits` fractional second digits.
pub(super) fn timestamp_in_utc(text: &str, digits: i32) -> ParseResult {
    if matches!(text, "infinity" | "-infinity") {
        return Ok(Value::text(text));
    }

    let digits = usize::try_from(digits).map_or(0, |digits| digits.min(MICRO_DIGITS));
    if let Some(iso) = reformat_utc(text, digits) {
        return Ok(Value::from(iso));
    }

    let micros = micros_since_1970(text).ok_or(INVALID_TIMESTAMP)?;
    Ok(Value::from(format!("{}Z", IsoTimestamp { micros, digits })))
}

/// The fast path for a timestamp that is already in UTC and has a four-digit year. It only needs other punctuation.
fn reformat_utc(text: &str, digits: usize) -> Option<String> {
    const LOWEST: &[u8; 19] = b"0000-00-00 00:00:00";
    const HIGHEST: &[u8; 19] = b"9999-19-39 29:59:59";

    let (whole, rest) = text.strip_suffix("+00")?.split_at_checked(LOWEST.len())?;
    let fraction = if rest.is_empty() { rest } else { rest.strip_prefix('.')? };
    let padding = digits.checked_sub(fraction.len())?;

    let is_valid =
        whole.bytes().zip(LOWEST.iter().zip(HIGHEST)).all(|(byte, (low, high))| (*low..=*high).contains(&byte))
            && fraction.bytes().all(|digit| digit.is_ascii_digit());
    let point = if digits == 0 { "" } else { "." };

    is_valid.then(|| [&whole[..10], "T", &whole[11..], point, fraction, &"000000"[..padding], "Z"].concat())
}

fn micros_since_1970(text: &str) -> Option<i64> {
    let (day, micros) = date_time(text)?;
    day.checked_mul(MICROS_PER_DAY)?.checked_add(micros)
}

/// Parses a timestamp such as `2024-02-29 12:34:56.789+02 BC` into days since the Unix epoch and microseconds of the
/// day, in UTC. A timestamp without an offset is treated as UTC.
pub(super) fn date_time(text: &str) -> Option<(i64, i64)> {
    let (text, is_before_christ) = split_era(text);
    let (date, time) = text.split_once(' ')?;
    let (hms, utc_offset) = if time.contains(['+', '-']) { split_offset(time)? } else { (time, 0) };
    let micros = micros_of_day(hms)? - utc_offset * MICROS_PER_SECOND;
    let day = parse_epoch_day_in_era(date, is_before_christ)? + micros.div_euclid(MICROS_PER_DAY);
    Some((day, micros.rem_euclid(MICROS_PER_DAY)))
}

/// Strips the `BC` suffix and returns whether it was present.
fn split_era(text: &str) -> (&str, bool) {
    text.strip_suffix(" BC").map_or((text, false), |text| (text, true))
}

/// Parses a date such as `2024-02-29 BC` into days since the Unix epoch.
pub(super) fn parse_epoch_day(text: &str) -> Option<i64> {
    let (date, is_before_christ) = split_era(text);
    parse_epoch_day_in_era(date, is_before_christ)
}

/// Parses a date without its era suffix into days since the Unix epoch.
fn parse_epoch_day_in_era(text: &str, is_before_christ: bool) -> Option<i64> {
    let mut parts = text.split('-').map(number);
    let (year, month, day) = (parts.next()??, parts.next()??, parts.next()??);
    let is_date = (1..=12).contains(&month) && (1..=31).contains(&day) && parts.next().is_none();
    // 1 BC is year 0 in ISO 8601.
    let year = if is_before_christ { 1 - year } else { year };
    is_date.then(|| epoch_day(year, month, day))
}

/// Parses a time of day such as `12:34:56.789`, up to `24:00:00`.
pub(super) fn micros_of_day(text: &str) -> Option<i64> {
    hms(text).filter(|micros| (0..=MICROS_PER_DAY).contains(micros))
}

/// Parses `HH:MM:SS` into microseconds. The number of hours is not limited.
pub(super) fn hms(text: &str) -> Option<i64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let mut parts = whole.split(':').map(number);
    let (hours, minutes, seconds) = (parts.next()??, parts.next()??, parts.next()??);
    let missing_digits = MICRO_DIGITS.checked_sub(fraction.len())?;
    let fraction = if fraction.is_empty() { 0 } else { number(fraction)? };
    let micros = fraction * 10i64.pow(missing_digits as u32);
    let is_valid = minutes < 60 && seconds < 60 && parts.next().is_none();
    is_valid.then_some(((hours * 60 + minutes) * 60 + seconds) * MICROS_PER_SECOND + micros)
}

/// Splits off an offset such as `+02`, `-03:30` or `+00:53:28`, and returns it in seconds ahead of UTC.
pub(super) fn split_offset(text: &str) -> Option<(&str, i64)> {
    let (hms, offset) = text.split_at(text.find(['+', '-'])?);
    let mut parts = offset[1..].split(':').map(number);
    let hours = parts.next()??;
    let minutes = parts.next().unwrap_or(Some(0))?;
    let seconds = parts.next().unwrap_or(Some(0))?;
    let utc_offset = (hours * 60 + minutes) * 60 + seconds;
    Some((hms, if offset.starts_with('-') { -utc_offset } else { utc_offset }))
}

fn number(digits: &str) -> Option<i64> {
    let is_number = digits.len() <= MAX_DIGITS && digits.bytes().all(|digit| digit.is_ascii_digit());
    if is_number { digits.parse().ok() } else { None }
}

/// Formats days since the Unix epoch as an ISO 8601 date.
struct IsoDate(i64);

impl fmt::Display for IsoDate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (year, month, day) = gregorian_date(self.0);
        match year {
            0..=9999 => write!(f, "{year:04}")?,
            10_000.. => write!(f, "+{year}")?,
            _ => write!(f, "-{:04}", -year)?,
        }
        write!(f, "-{month:02}-{day:02}")
    }
}

/// Formats a time of day. `digits` is as in [`Fraction`].
struct IsoTime {
    micros: i64,
    digits: usize,
}

impl fmt::Display for IsoTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, micros) = (self.micros / MICROS_PER_SECOND, self.micros % MICROS_PER_SECOND);
        let (hours, minutes, seconds) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
        write!(f, "{hours:02}:{minutes:02}:{seconds:02}{}", Fraction { micros, digits: self.digits })
    }
}

/// Formats microseconds since the Unix epoch as an ISO 8601 timestamp.
struct IsoTimestamp {
    micros: i64,
    digits: usize,
}

impl fmt::Display for IsoTimestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (day, micros) = (self.micros.div_euclid(MICROS_PER_DAY), self.micros.rem_euclid(MICROS_PER_DAY));
        write!(f, "{}T{}", IsoDate(day), IsoTime { micros, digits: self.digits })
    }
}

/// Formats fractional seconds such as `.789`. If `digits` is 0, uses as many digits as needed.
pub(super) struct Fraction {
    pub micros: i64,
    pub digits: usize,
}

impl fmt::Display for Fraction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unit = |digits: usize| 10i64.pow((MICRO_DIGITS - digits) as u32);
        let needed = (0..MICRO_DIGITS).find(|digits| self.micros % unit(*digits) == 0).unwrap_or(MICRO_DIGITS);
        let digits = if self.digits == 0 { needed } else { self.digits };
        if digits == 0 { Ok(()) } else { write!(f, ".{:0digits$}", self.micros / unit(digits)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fast_path_for_utc_agrees_with_the_calendar() {
        assert!(reformat_utc("2024-02-29 23:59:59.5+00", 6).is_some());

        for date in ["0001-01-01", "1582-10-10", "1969-12-31", "2024-02-29", "12345-01-01"] {
            for fraction in ["", ".5", ".001", ".123456"] {
                for digits in 0..=6 {
                    let read = |zone| timestamp_in_utc(&format!("{date} 23:59:59{fraction}{zone}"), digits);
                    assert_eq!(read("+00"), read("+00:00"));
                }
            }
        }
    }
}
