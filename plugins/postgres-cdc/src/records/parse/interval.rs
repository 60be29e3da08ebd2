//! Parses intervals in the format of `IntervalStyle=postgres`.

use connect_api::Value;

use super::ParseResult;
use super::time::{Fraction, MICROS_PER_SECOND, hms};
use crate::records::modes::IntervalMode;

/// The month length used to convert an interval to a number.
const DAYS_PER_MONTH: f64 = 365.25 / 12.0;

/// The components of an interval. Each component has its own sign.
#[derive(Debug, Default, PartialEq, Eq)]
struct Interval {
    years: i32,
    months: i32,
    days: i32,
    /// Hours, minutes and seconds.
    micros: i64,
}

pub(super) fn parse(text: &str, mode: IntervalMode) -> ParseResult {
    let interval = Interval::from_text(text).ok_or("expected an interval in the format of IntervalStyle=postgres")?;
    Ok(match mode {
        IntervalMode::Number => Value::Int64(interval.micros()),
        IntervalMode::Text => Value::from(interval.to_iso_string()),
    })
}

/// Returns years, months, days, hours, minutes, seconds and nanoseconds.
pub(super) fn components(text: &str) -> Option<[i64; 7]> {
    let interval = Interval::from_text(text)?;
    let (hours, minutes, seconds, micros) = interval.time_components();
    let Interval { years, months, days, .. } = interval;
    Some([years.into(), months.into(), days.into(), hours, minutes, seconds, micros * 1000])
}

impl Interval {
    /// Parses an interval such as `1 year 2 mons -3 days -04:05:06.789`.
    fn from_text(text: &str) -> Option<Interval> {
        let mut interval = Interval::default();
        let mut words = text.split(' ');
        while let Some(word) = words.next() {
            if word.contains(':') {
                let micros = hms(word.trim_start_matches(['+', '-']))?;
                interval.micros = if word.starts_with('-') { -micros } else { micros };
                continue;
            }
            let count = word.parse().ok()?;
            match words.next()? {
                "year" | "years" => interval.years = count,
                "mon" | "mons" => interval.months = count,
                "day" | "days" => interval.days = count,
                _ => return None,
            }
        }
        Some(interval)
    }

    /// Converts to microseconds. Uses the same floating-point steps as Debezium, because they affect the last digits.
    fn micros(&self) -> i64 {
        let (hours, minutes, seconds, micros) = self.time_components();
        let months = f64::from(self.years) * 12.0 + f64::from(self.months);
        let days = months * DAYS_PER_MONTH + f64::from(self.days);
        let minutes = (days * 24.0 + hours as f64) * 60.0 + minutes as f64;
        let seconds = minutes * 60.0 + (seconds as f64 + micros as f64 / MICROS_PER_SECOND as f64);
        (seconds * MICROS_PER_SECOND as f64) as i64
    }

    /// Formats the interval as an ISO 8601 duration with all components.
    fn to_iso_string(&self) -> String {
        let (hours, minutes, seconds, micros) = self.time_components();
        let sign = if self.micros < 0 && seconds == 0 && micros != 0 { "-" } else { "" };
        let Interval { years, months, days, .. } = self;
        let fraction = Fraction { micros: micros.abs(), digits: 0 };
        format!("P{years}Y{months}M{days}DT{hours}H{minutes}M{sign}{seconds}{fraction}S")
    }

    /// Returns hours, minutes, seconds and microseconds. All nonzero components have the same sign.
    fn time_components(&self) -> (i64, i64, i64, i64) {
        let seconds = self.micros / MICROS_PER_SECOND;
        (seconds / 3600, seconds / 60 % 60, seconds % 60, self.micros % MICROS_PER_SECOND)
    }
}
