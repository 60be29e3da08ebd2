//! Converts dates and times.

use std::fmt;

use connect_api::Value;
use connect_api::java_text::calendar::gregorian_date;
use jiff::civil;

use super::ValueError::{InvalidDate, Malformed};
use super::{Converted, ValueError};

pub(crate) const MICROS_PER_SECOND: u64 = 1_000_000;
pub(crate) const PRECISION_MAX: u8 = 6;
/// Up to this precision, a `DATETIME` counts milliseconds.
pub(crate) const MILLIS_PRECISION: u8 = 3;

const SECONDS_PER_DAY: u64 = 86_400;
const MICROS_PER_DAY: u64 = SECONDS_PER_DAY * MICROS_PER_SECOND;

/// A date and time as the server stores it, which need not exist in the calendar.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct DateTime {
    pub year: u64,
    pub month: u64,
    pub day: u64,
    /// The time since midnight.
    pub micros: u64,
}

impl DateTime {
    pub fn from_epoch(seconds: u64, micros: u64) -> DateTime {
        if (seconds, micros) == (0, 0) {
            return DateTime::default();
        }

        let (year, month, day) = gregorian_date((seconds / SECONDS_PER_DAY) as i64);
        let micros = seconds % SECONDS_PER_DAY * MICROS_PER_SECOND + micros;
        DateTime { year: year as u64, month: month as u64, day: day as u64, micros }
    }

    /// Parses the result of `to_string`. The fraction may be shorter or absent.
    pub fn parse(text: &str) -> Option<DateTime> {
        let (date, time) = text.split_once(' ').unwrap_or((text, "00:00:00"));

        let numbers: Vec<u64> = date.split('-').map(|number| number.parse().ok()).collect::<Option<_>>()?;
        let [year @ ..=9999, month @ ..=12, day @ ..=31] = numbers[..] else { return None };

        let time: civil::Time = time.parse().ok()?;
        let micros = time.duration_since(civil::Time::midnight()).as_micros().try_into().ok()?;
        Some(DateTime { year, month, day, micros })
    }

    pub fn is_zero(self) -> bool {
        self == DateTime::default()
    }

    pub fn to_date(self) -> Converted {
        Ok(self.epoch_day()?.into())
    }

    pub fn to_datetime(self, precision: u8) -> Converted {
        let micros = i64::from(self.epoch_day()?) * MICROS_PER_DAY as i64 + self.micros as i64;
        Ok(Value::Int64(if precision <= MILLIS_PRECISION { micros.div_euclid(1000) } else { micros }))
    }

    /// Returns ISO 8601 text in UTC, with `precision` fractional digits.
    pub fn to_timestamp(self, precision: u8) -> Converted {
        self.epoch_day()?;

        let seconds = self.micros / MICROS_PER_SECOND;
        let mut text = *b"0000-00-00T00:00:00.000000Z";
        write_digits(&mut text[..4], self.year);
        write_digits(&mut text[5..7], self.month);
        write_digits(&mut text[8..10], self.day);
        write_digits(&mut text[11..13], seconds / 3600);
        write_digits(&mut text[14..16], seconds / 60 % 60);
        write_digits(&mut text[17..19], seconds % 60);
        write_digits(&mut text[20..26], self.micros % MICROS_PER_SECOND);

        let end = if precision == 0 { 19 } else { 20 + usize::from(precision.min(PRECISION_MAX)) };
        text[end] = b'Z';
        str::from_utf8(&text[..=end]).map(Value::from).map_err(|_| Malformed)
    }

    /// Returns the days since 1970.
    fn epoch_day(self) -> Result<i32, ValueError> {
        const EPOCH: civil::Date = civil::date(1970, 1, 1);

        if self.is_zero() {
            return Err(InvalidDate(self));
        }
        if self.year > 9999 || self.month > 12 || self.day > 31 || self.micros >= MICROS_PER_DAY {
            return Err(Malformed);
        }

        let date = civil::Date::new(self.year as i16, self.month as i8, self.day as i8);
        let seconds = date.map_err(|_| InvalidDate(self))?.duration_since(EPOCH).as_secs();
        Ok((seconds / SECONDS_PER_DAY as i64) as i32)
    }
}

/// Omits the time at midnight.
impl fmt::Display for DateTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04}-{:02}-{:02}", self.year, self.month, self.day)?;
        if self.micros == 0 {
            return Ok(());
        }

        let seconds = self.micros / MICROS_PER_SECOND;
        let fraction = self.micros % MICROS_PER_SECOND;
        write!(f, " {:02}:{:02}:{:02}.{fraction:06}", seconds / 3600, seconds / 60 % 60, seconds % 60)
    }
}

fn write_digits(digits: &mut [u8], mut number: u64) {
    for digit in digits.iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

pub(crate) fn total_micros(hours: u64, minutes: u64, seconds: u64, micros: u64) -> u64 {
    ((hours * 60 + minutes) * 60 + seconds) * MICROS_PER_SECOND + micros
}

pub(crate) fn time(is_negative: bool, micros: u64) -> Value {
    Value::Int64(if is_negative { -(micros as i64) } else { micros as i64 })
}
