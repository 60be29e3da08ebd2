//! Sets the time zone in which the defaults and triggers of a write see the current time.
//!
//! The session gets the zone's current offset instead of its name. The server may lack the rules of named zones, and a
//! value for a `TIMESTAMP` column is given in the session's zone, where an hour that repeats would be ambiguous.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use mysql_async::Row;
use mysql_async::prelude::Queryable;

use super::{Connection, text, to_sql_error};
use crate::error::Result;
use crate::settings::SessionZone;
use crate::zone::{Zone, offset_text};

/// Offsets change only at multiples of this many seconds since the epoch.
const PERIOD_SECONDS: i64 = 15 * 60;
/// The offsets that both MySQL and MariaDB accept. A zone beyond them keeps UTC.
const OFFSET_SECONDS: std::ops::RangeInclusive<i64> = -12 * 3600..=13 * 3600;

const SERVER_OFFSET_QUERY: &str =
    "SELECT TIMESTAMPDIFF(SECOND, UTC_TIMESTAMP(), CONVERT_TZ(UTC_TIMESTAMP(), '+00:00', @@global.time_zone))";

/// The time zone that a session has.
#[derive(Debug, Default)]
pub(super) struct SessionOffset {
    pub zone: Zone,
    /// The number of the period in which the offset was determined.
    period: i64,
}

impl Connection {
    /// Gives the session the current offset of the zone that the settings ask for.
    pub(super) async fn update_time_zone(&mut self) -> Result<()> {
        let now = Timestamp::now();
        let period = now.as_second() / PERIOD_SECONDS;
        if period == self.offset.period {
            return Ok(());
        }

        let seconds = match &self.settings.session_zone {
            SessionZone::Fixed(zone) => Some(zone.offset_seconds(now.as_microsecond())),
            SessionZone::Server => {
                let row = self.conn.query_first::<Row, _>(SERVER_OFFSET_QUERY).await;
                row.map_err(|error| to_sql_error(&error))?.and_then(|row| text(&row, 0)?.parse().ok())
            }
        };
        let seconds = seconds.filter(|seconds| OFFSET_SECONDS.contains(seconds)).unwrap_or(0) / 60 * 60;

        let zone = Zone::fixed(seconds as i32);
        if zone != self.offset.zone {
            self.execute(&[format!("SET time_zone = '{}'", offset_text(seconds))]).await?;
        }
        self.offset = SessionOffset { zone, period };
        Ok(())
    }
}

/// Converts the text of a time in UTC to the session's zone. Returns `None` for text that needs no conversion, because
/// it has an offset or is no time.
pub(super) fn from_utc_text(text: &str, session: &Zone) -> Option<String> {
    if *session == Zone::UTC || text.get("2024-02-29".len()..)?.contains(['+', '-', '[']) {
        return None;
    }

    let instant = Offset::UTC.to_timestamp(text.parse::<DateTime>().ok()?).ok()?;
    let offset = Offset::from_seconds(session.offset_seconds(0).try_into().ok()?).ok()?;
    Some(offset.to_datetime(instant).strftime("%Y-%m-%d %H:%M:%S%.f").to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_without_offset_keeps_its_instant() {
        for (text, expected) in [
            ("2024-02-29 20:00:00.000001", Some("2024-03-01 05:00:00.000001")),
            ("2024-02-29T01:00:00", Some("2024-02-29 10:00:00")),
            ("2024-02-29 20:00:00+01:00", None),
            ("0000-00-00 00:00:00", None),
            ("", None),
        ] {
            assert_eq!(from_utc_text(text, &Zone::fixed(9 * 3600)).as_deref(), expected, "{text}");
        }
    }
}
