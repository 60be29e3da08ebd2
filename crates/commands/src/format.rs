//! Formats and parses numbers, durations and times. Timestamps are milliseconds since the Unix epoch.

use std::borrow::Cow;
use std::time::Duration;

use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime, civil};

const UNITS: [(&str, u64); 5] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];

/// Keeps the sum of a parsed duration and the present time far from overflowing.
const MAX_DURATION_MS: u64 = 36_500 * 86_400_000;

pub fn now_ms() -> i64 {
    Timestamp::now().as_millisecond()
}

/// Formats a number with thousands separators, as in `27,304`.
pub fn count(number: u64) -> String {
    let mut text = number.to_string();
    for position in (1..text.len()).rev().skip(2).step_by(3) {
        text.insert(position, ',');
    }
    text
}

/// Formats a number with a noun, as in `1 task` or `1,200 tasks`.
pub fn plural(number: usize, noun: &str) -> String {
    format!("{} {noun}{}", count(number as u64), if number == 1 { "" } else { "s" })
}

/// Formats a rate, with one decimal if it is small.
pub fn rate(per_second: f64) -> String {
    if per_second > 0.0 && per_second < 9.95 {
        format!("{:.1}", per_second.max(0.1))
    } else {
        count(per_second.round() as u64)
    }
}

/// Formats a CPU load in percent of one core, as in `250%`.
pub fn cpu(cores: f64) -> String {
    format!("{}%", count((cores * 100.0).round() as u64))
}

/// Formats a size, as in `512 B` or `1.5 GiB`.
pub fn bytes(size: u64) -> String {
    let units = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
    match units.into_iter().find(|(_, shift)| size >> shift > 0) {
        Some((unit, shift)) => format!("{} {unit}", rate(size as f64 / (1u64 << shift) as f64)),
        None => format!("{size} B"),
    }
}

/// Quotes a name for a command that the user may paste into a shell.
pub fn shell_word(word: &str) -> Cow<'_, str> {
    // Only a zero byte cannot be quoted.
    shlex::try_quote(word).unwrap_or(Cow::Borrowed("NAME"))
}

/// Formats a duration in its largest unit, as in `0.4s`, `18m` or `6d`. A negative duration counts as zero.
pub fn age(ms: i64) -> String {
    let ms = ms.max(0).unsigned_abs();
    match UNITS[..4].iter().find(|(_, unit_ms)| ms >= *unit_ms) {
        Some((unit, unit_ms)) => format!("{}{unit}", ms / unit_ms),
        None if ms < 100 => "0s".into(),
        None => format!("0.{}s", ms / 100),
    }
}

/// Formats a timestamp in local time, as in `today 14:02` or `2026-03-01 09:30`.
pub fn when(ms: i64) -> String {
    when_at(ms, &ZonedDateTime::now())
}

fn when_at(ms: i64, now: &ZonedDateTime) -> String {
    let Ok(time) = Timestamp::from_millisecond(ms).map(|it| it.to_zoned_datetime(now.time_zone().clone())) else {
        return ms.to_string();
    };
    let pattern = match time.date() {
        date if date == now.date() => "today %H:%M",
        date if now.date().yesterday().is_ok_and(|it| it == date) => "yesterday %H:%M",
        _ => "%Y-%m-%d %H:%M",
    };
    time.strftime(pattern).to_string()
}

/// Formats a timestamp in local time with seconds, and with the date unless that is today.
pub fn clock(ms: i64) -> String {
    let Ok(time) = Timestamp::from_millisecond(ms).map(|it| it.to_zoned_datetime(TimeZone::system())) else {
        return ms.to_string();
    };
    time.strftime(if time.date() == ZonedDateTime::now().date() { "%H:%M:%S" } else { "%Y-%m-%d %H:%M:%S" }).to_string()
}

/// Parses a duration such as `500ms`, `60s`, `5m`, `2h` or `7d`. A bare number means seconds.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let (number, unit) = text.split_at(text.find(|it: char| !it.is_ascii_digit()).unwrap_or(text.len()));
    let unit_ms = UNITS.iter().find(|(name, _)| *name == if unit.is_empty() { "s" } else { unit });
    let ms = number.parse::<u64>().ok().zip(unit_ms).and_then(|(number, (_, unit_ms))| number.checked_mul(*unit_ms));
    let ms = ms.filter(|ms| *ms <= MAX_DURATION_MS);
    ms.map(Duration::from_millis).ok_or_else(|| "expected a duration such as 30s, 5m, 2h or 7d".into())
}

/// Parses a time in the past: an age such as `10m`, the latest `14:02`, a local date or date and time, or RFC 3339.
pub fn parse_time(text: &str) -> Result<i64, String> {
    parse_time_at(text, &ZonedDateTime::now())
        .ok_or_else(|| "expected a time such as 10m (ago), 14:02, 2026-03-01 or 2026-03-01T14:02:00Z".into())
}

fn parse_time_at(text: &str, now: &ZonedDateTime) -> Option<i64> {
    // A bare number could be an age, an hour or a timestamp.
    if text.bytes().all(|it| it.is_ascii_digit()) {
        return None;
    }
    if let Ok(age) = parse_duration(text) {
        return Some(now.timestamp().as_millisecond() - i64::try_from(age.as_millis()).ok()?);
    }
    if let Ok(timestamp) = text.parse::<Timestamp>() {
        return Some(timestamp.as_millisecond());
    }
    let local = match text.parse::<civil::DateTime>() {
        Ok(local) => local,
        Err(_) => {
            let time: civil::Time = text.parse().ok()?;
            (if time <= now.time() { now.date() } else { now.date().yesterday().ok()? }).to_datetime(time)
        }
    };
    Some(local.to_zoned_datetime(now.time_zone().clone()).ok()?.timestamp().as_millisecond())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_numbers_and_ages() {
        assert_eq!([0, 999, 1000, 27_304, 1_234_567].map(count), ["0", "999", "1,000", "27,304", "1,234,567"]);
        assert_eq!([0.0, 0.01, 2.54, 8420.4].map(rate), ["0", "0.1", "2.5", "8,420"]);
        assert_eq!([1023, 1536, 40 << 30].map(bytes), ["1023 B", "1.5 KiB", "40 GiB"]);
        assert_eq!([-5, 400, 59_999, 1_080_000, 520_000_000].map(age), ["0s", "0.4s", "59s", "18m", "6d"]);
    }

    #[test]
    fn parses_durations_and_local_times() {
        assert_eq!(["60", "60s", "1m"].map(|text| parse_duration(text).unwrap().as_secs()), [60; 3]);
        assert!(["", "s", "-1s", "1y", "99999999999999d"].iter().all(|text| parse_duration(text).is_err()));
        let now: ZonedDateTime = "2026-03-02T12:00+01:00[+01:00]".parse().unwrap();
        for (text, expected) in [
            ("10m", "today 11:50"),
            ("09:30", "today 09:30"),
            ("14:02", "yesterday 14:02"),
            ("2026-02-01", "2026-02-01 00:00"),
            ("2026-02-01T10:00:00Z", "2026-02-01 11:00"),
        ] {
            assert_eq!(when_at(parse_time_at(text, &now).unwrap(), &now), expected);
        }
        assert_eq!((parse_time_at("14", &now), parse_time_at("soon", &now)), (None, None));
    }
}
