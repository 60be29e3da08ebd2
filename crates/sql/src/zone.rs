//! Converts between UTC and the `db.timezone` time zone, which applies to timestamps that have no zone.

use connect_api::java_text::calendar::gregorian_date;
use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};

use crate::error::{Result, SqlError};

const MICROS_PER_SECOND: i64 = 1_000_000;
const SECONDS_PER_DAY: i64 = 86_400;
pub const MICROS_PER_DAY: i64 = SECONDS_PER_DAY * MICROS_PER_SECOND;

/// Java's legacy three-letter zone ids that are not in the IANA database.
const SHORT_NAMES: [(&str, &str); 25] = [
    ("ACT", "Australia/Darwin"),
    ("AET", "Australia/Sydney"),
    ("AGT", "America/Argentina/Buenos_Aires"),
    ("ART", "Africa/Cairo"),
    ("AST", "America/Anchorage"),
    ("BET", "America/Sao_Paulo"),
    ("BST", "Asia/Dhaka"),
    ("CAT", "Africa/Harare"),
    ("CNT", "America/St_Johns"),
    ("CST", "America/Chicago"),
    ("CTT", "Asia/Shanghai"),
    ("EAT", "Africa/Addis_Ababa"),
    ("ECT", "Europe/Paris"),
    ("IET", "America/Indiana/Indianapolis"),
    ("IST", "Asia/Kolkata"),
    ("JST", "Asia/Tokyo"),
    ("MIT", "Pacific/Apia"),
    ("NET", "Asia/Yerevan"),
    ("NST", "Pacific/Auckland"),
    ("PLT", "Asia/Karachi"),
    ("PNT", "America/Phoenix"),
    ("PRT", "America/Puerto_Rico"),
    ("PST", "America/Los_Angeles"),
    ("SST", "Pacific/Guadalcanal"),
    ("VST", "Asia/Ho_Chi_Minh"),
];

/// A time zone with its full rule history. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Zone(
    /// `None` is UTC, which needs no lookups.
    Option<TimeZone>,
);

impl Zone {
    /// The UTC zone.
    pub const UTC: Zone = Zone(None);

    /// Parses a zone name that Java accepts, such as `Europe/Berlin`, `UTC`, `GMT+2` or `+02:00`.
    pub fn parse(name: &str) -> Result<Zone> {
        let name = name.trim();
        let unknown = || {
            SqlError::settings(format!(
                "unknown time zone {name:?}; use a name such as Europe/Berlin, UTC or GMT+02:00"
            ))
        };
        if name.is_empty() {
            return Err(unknown());
        }
        let utc_offset = ["UTC", "GMT", "UT"].iter().find_map(|prefix| name.strip_prefix(prefix)).unwrap_or(name);
        if utc_offset.is_empty() || matches!(name, "Z" | "Etc/UTC") {
            return Ok(Zone::UTC);
        }
        if utc_offset.starts_with(['+', '-']) {
            let seconds = parse_offset(utc_offset).ok_or_else(unknown)?;
            let offset = Offset::from_seconds(seconds).map_err(|_| unknown())?;
            return Ok(if seconds == 0 { Zone::UTC } else { Zone(Some(TimeZone::fixed(offset))) });
        }
        let iana_name = SHORT_NAMES.iter().find(|(short, _)| *short == name).map_or(name, |(_, full)| *full);
        TimeZone::get(iana_name).map(|zone| Zone(Some(zone))).map_err(|_| unknown())
    }

    /// Converts local time to UTC. Both are microseconds since the epoch. As in Java, an ambiguous time resolves to the
    /// later instant, and a time in a daylight saving gap moves forward by an hour.
    pub fn to_utc(&self, local: i64) -> i64 {
        let Some(zone) = &self.0 else { return local };
        let offset_before = offset_micros(zone, local.saturating_sub(MICROS_PER_DAY));
        let offset_after = offset_micros(zone, local.saturating_add(MICROS_PER_DAY));
        let instant = |utc_offset: i64| local.saturating_sub(utc_offset);
        let is_valid = |utc_offset: &i64| offset_micros(zone, instant(*utc_offset)) == *utc_offset;
        let candidates = [offset_before, offset_after].into_iter().filter(is_valid).map(instant);
        candidates.max().unwrap_or_else(|| instant(offset_before))
    }

    /// Converts UTC to local time. This is the inverse of [`Zone::to_utc`].
    pub fn to_local(&self, instant: i64) -> i64 {
        self.0.as_ref().map_or(instant, |zone| instant.saturating_add(offset_micros(zone, instant)))
    }

    /// Returns the zone that always has this offset. An offset that no zone can have gives UTC.
    pub(crate) fn fixed(offset_seconds: i32) -> Zone {
        Zone(Offset::from_seconds(offset_seconds).ok().filter(|offset| !offset.is_zero()).map(TimeZone::fixed))
    }

    /// Returns the zone's name for PostgreSQL, which counts fixed offsets to the west.
    pub(crate) fn postgres_name(&self) -> String {
        match self.0.as_ref().map(TimeZone::iana_name) {
            None => "UTC".to_owned(),
            Some(Some(name)) => name.to_owned(),
            Some(None) => format!("UTC{}", offset_text(-self.offset_seconds(0))),
        }
    }

    /// Returns the zone's UTC offset in seconds at an instant given in microseconds.
    pub(crate) fn offset_seconds(&self, instant: i64) -> i64 {
        self.0.as_ref().map_or(0, |zone| offset_micros(zone, instant) / MICROS_PER_SECOND)
    }
}

/// Formats an offset in seconds as `+02:00`.
pub(crate) fn offset_text(seconds: i64) -> String {
    let (sign, minutes) = (if seconds < 0 { '-' } else { '+' }, seconds.abs() / 60);

    format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60)
}

/// Rounds a timestamp in microseconds down to midnight.
pub(crate) fn start_of_day(micros: i64) -> i64 {
    micros.saturating_sub(micros.rem_euclid(MICROS_PER_DAY))
}

fn offset_micros(zone: &TimeZone, instant: i64) -> i64 {
    // Zone rules end with the year 9999. Later instants use the last offset.
    let (first, last) = (Timestamp::MIN.as_second(), Timestamp::MAX.as_second());
    let instant = Timestamp::from_second(instant.div_euclid(MICROS_PER_SECOND).clamp(first, last));
    instant.map_or(0, |instant| i64::from(zone.to_offset(instant).seconds()) * MICROS_PER_SECOND)
}

/// Parses an offset such as `+2`, `-0330` or `+02:00` to seconds.
fn parse_offset(text: &str) -> Option<i32> {
    let (sign, digits) = (if text.starts_with('-') { -1 } else { 1 }, text.get(1..)?);
    let (hours, minutes) = match digits.split_once(':') {
        Some(parts) => parts,
        None if digits.len() > 2 => digits.split_at_checked(digits.len() - 2)?,
        None => (digits, "0"),
    };
    let number = |text: &str| {
        let is_number = matches!(text.len(), 1..=2) && text.bytes().all(|byte| byte.is_ascii_digit());
        text.parse::<i32>().ok().filter(|_| is_number)
    };
    let (hours, minutes) = (number(hours)?, number(minutes)?);
    (hours <= 18 && minutes < 60).then_some(sign * (hours * 60 + minutes) * 60)
}

/// Converts days since the epoch to a year, month and day.
pub(crate) fn civil_date(day: i64) -> (i64, i64, i64) {
    gregorian_date(day)
}

#[cfg(test)]
mod tests {
    use connect_java_compat::calendar::epoch_day;

    use super::*;

    const HOUR: i64 = 3600 * MICROS_PER_SECOND;

    fn time(year: i64, month: i64, day: i64, hour: i64) -> i64 {
        epoch_day(year, month, day) * MICROS_PER_DAY + hour * HOUR
    }

    #[test]
    fn zone_names_match_java() {
        for name in ["UTC", "GMT", "Z", "UTC+0", "+00:00", "Etc/UTC"] {
            assert_eq!(Zone::parse(name).unwrap(), Zone::UTC, "{name}");
        }
        for (name, hours) in [("GMT+2", 2), ("GMT+02:00", 2), ("-0300", -3), ("UTC+01", 1), ("JST", 9), ("PST", -8)] {
            assert_eq!(Zone::parse(name).unwrap().to_local(0), hours * HOUR, "{name}");
        }
        for (short, _) in SHORT_NAMES {
            assert!(Zone::parse(short).is_ok(), "{short}");
        }
        for name in ["", "Mars/Olympus", "GMT+25", "+1:2:3:4", "+", "+é"] {
            assert!(Zone::parse(name).is_err(), "{name}");
        }
    }

    #[test]
    fn daylight_saving_transitions_are_handled() {
        let berlin = Zone::parse("Europe/Berlin").unwrap();
        assert_eq!(berlin.to_utc(time(2024, 1, 15, 12)), time(2024, 1, 15, 11));
        assert_eq!(berlin.to_utc(time(2024, 7, 15, 12)), time(2024, 7, 15, 10));
        // 02:00 is skipped on 31 March and repeated on 27 October.
        assert_eq!(berlin.to_utc(time(2024, 3, 31, 2)), time(2024, 3, 31, 1));
        assert_eq!(berlin.to_utc(time(2024, 10, 27, 2)), time(2024, 10, 27, 1));
        for instant in (time(2024, 3, 30, 0)..time(2024, 4, 1, 0)).step_by(HOUR as usize) {
            assert_eq!(berlin.to_utc(berlin.to_local(instant)), instant);
        }
        assert_eq!(berlin.offset_seconds(time(2024, 7, 1, 0)), 7200);
    }

    #[test]
    fn extreme_timestamps_do_not_panic() {
        let berlin = Zone::parse("Europe/Berlin").unwrap();
        for instant in [i64::MIN, i64::MAX] {
            assert!(berlin.to_utc(instant).abs_diff(instant) <= 2 * HOUR as u64);
            assert!(berlin.to_local(instant).abs_diff(instant) <= 2 * HOUR as u64);
        }
    }

    #[test]
    fn days_and_dates_are_inverse() {
        for day in (-800_000..800_000).step_by(97) {
            let (year, month, day_of_month) = civil_date(day);
            assert_eq!(epoch_day(year, month, day_of_month), day);
        }
        assert_eq!(epoch_day(1970, 1, 1), 0);
        assert_eq!(epoch_day(2024, 2, 29), 19_782);
    }
}
