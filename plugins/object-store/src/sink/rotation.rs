//! Computes when files end by the clock. Times are in milliseconds since 1970.

use std::time::Duration;

use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::settings::Rotation;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

pub(super) fn now() -> i64 {
    Timestamp::now().as_millisecond()
}

pub(super) fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// Returns the time at which a file that is opened at `now` ends.
pub(super) fn deadline(rotation: &Rotation, now: i64) -> Option<i64> {
    let after_interval = rotation.interval.map(|interval| now.saturating_add(millis(interval)));
    let scheduled = rotation.schedule.as_ref().map(|(period, zone)| {
        next_scheduled(*period, zone, now).unwrap_or_else(|_| now.saturating_add(millis(*period)))
    });
    after_interval.into_iter().chain(scheduled).min()
}

/// Returns the next multiple of `period` after midnight. Unless the period exceeds a day, each midnight counts as one.
fn next_scheduled(period: Duration, zone: &TimeZone, now: i64) -> Result<i64, jiff::Error> {
    let today = Timestamp::from_millisecond(now)?.to_zoned_datetime(zone.clone()).start_of_day()?;
    let (midnight, step) = (today.timestamp().as_millisecond(), millis(period).max(1));
    let next = now.saturating_add(step - (now - midnight) % step);
    if period > DAY {
        return Ok(next);
    }
    Ok(next.min(today.tomorrow()?.start_of_day()?.timestamp().as_millisecond()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn at(time: &str) -> i64 {
        time.parse::<Timestamp>().unwrap().as_millisecond()
    }

    #[test]
    fn schedule_starts_at_local_midnight() {
        let rotation =
            Rotation { schedule: Some((7 * HOUR, TimeZone::get("Asia/Kolkata").unwrap())), ..Rotation::default() };
        for (now, expected) in [
            ("2026-03-01T06:59:00+05:30", "2026-03-01T07:00:00+05:30"),
            ("2026-03-01T07:00:00+05:30", "2026-03-01T14:00:00+05:30"),
            ("2026-03-01T22:00:00+05:30", "2026-03-02T00:00:00+05:30"),
        ] {
            assert_eq!(deadline(&rotation, at(now)), Some(at(expected)), "{now}");
        }
    }

    #[test]
    fn earlier_rule_wins() {
        let rotation =
            Rotation { interval: Some(HOUR / 2), schedule: Some((HOUR, TimeZone::UTC)), ..Rotation::default() };
        assert_eq!(deadline(&rotation, at("2026-03-01T00:10:00Z")), Some(at("2026-03-01T00:40:00Z")));
        assert_eq!(deadline(&rotation, at("2026-03-01T00:50:00Z")), Some(at("2026-03-01T01:00:00Z")));
        assert_eq!(deadline(&Rotation::default(), 0), None);
    }
}
