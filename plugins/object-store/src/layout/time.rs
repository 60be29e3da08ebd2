//! Finds the time of a record, and the directory for that time.

use connect_api::{SinkRecord, Value};
use jiff::Timestamp;
use jiff::fmt::temporal::Pieces;
use jiff::tz::{Offset, TimeZone};
use parking_lot::Mutex;

use super::DatePattern;
use super::fields::{self, DebeziumTime, Dialect, Field};

const MS_PER_DAY: i64 = 86_400_000;

/// Where the time of a record comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TimeSource {
    Clock,
    Record,
    /// A field of the value. A tombstone has none, so its Kafka timestamp is used.
    Field(String, Dialect),
}

impl TimeSource {
    /// Returns the time in milliseconds since 1970. A date starts at midnight in `zone`, so that it keeps its day
    /// there.
    pub fn time(&self, record: &SinkRecord, now: i64, zone: &TimeZone) -> Result<i64, String> {
        match self {
            TimeSource::Clock => Ok(now),
            TimeSource::Field(name, dialect) if !record.value.value.is_null() => {
                field_to_millis(fields::find(&record.value.value, name, *dialect)?, *dialect, zone).ok_or_else(|| {
                    format!(
                        "the field {name:?} does not hold a time. It must be a timestamp, a date, milliseconds since \
                         1970 or an ISO 8601 string; convert other formats with the TimestampConverter transformation"
                    )
                })
            }
            _ => record.timestamp.ok_or_else(|| {
                "the record has no timestamp. Take the time for its path from a field or from the clock".to_owned()
            }),
        }
    }
}

fn field_to_millis(field: Field<'_>, dialect: Dialect, zone: &TimeZone) -> Option<i64> {
    let local_midnight = |days| Some(zone.to_timestamp(fields::start_of_day(days)?).ok()?.as_millisecond());

    match (field.debezium_time(), field.value) {
        (Some(DebeziumTime::Date(days)), _) => local_midnight(days),
        (Some(DebeziumTime::Timestamp(since)), _) => since.as_nanos().div_euclid(1_000_000).try_into().ok(),
        (Some(DebeziumTime::TimeOfDay(_)), _) => None,
        (None, Value::Date(days)) if dialect == Dialect::Own => local_midnight(*days),
        (None, value) => to_millis(value),
    }
}

fn to_millis(value: &Value) -> Option<i64> {
    match value {
        Value::Timestamp(millis) | Value::Int64(millis) => Some(*millis),
        Value::Int32(millis) => Some((*millis).into()),
        Value::Float64(millis) if millis.is_finite() => Some(*millis as i64),
        Value::Date(days) => Some(i64::from(*days) * MS_PER_DAY),
        Value::String(text) => text.parse().ok().or_else(|| {
            let pieces = Pieces::parse(text.as_bytes()).ok()?;
            let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
            Some(pieces.to_numeric_offset().unwrap_or(Offset::UTC).to_timestamp(local).ok()?.as_millisecond())
        }),
        _ => None,
    }
}

pub fn to_timestamp(millis: i64) -> Result<Timestamp, String> {
    Timestamp::from_millisecond(millis).map_err(|_| out_of_range())
}

fn out_of_range() -> String {
    "the record's time is outside the years -9999 to 9999. Check that it is in milliseconds, and not in microseconds"
        .to_owned()
}

/// Divides local time into periods of equal length, and names each period after its start.
pub struct TimeBuckets {
    duration_ms: i64,
    pattern: DatePattern,
    zone: TimeZone,
    /// The local start of the most recent period, and its name.
    latest: Mutex<(Option<i64>, String)>,
}

impl TimeBuckets {
    /// `duration_ms` must be positive.
    pub fn new(duration_ms: i64, pattern: DatePattern, zone: TimeZone) -> Self {
        TimeBuckets { duration_ms, pattern, zone, latest: Mutex::default() }
    }

    pub fn zone(&self) -> &TimeZone {
        &self.zone
    }

    pub fn push(&self, millis: i64, out: &mut String) -> Result<(), String> {
        let local = millis + i64::from(self.zone.to_offset(to_timestamp(millis)?).seconds()) * 1000;
        let start = local - local.rem_euclid(self.duration_ms);
        let (cached_start, name) = &mut *self.latest.lock();
        if *cached_start != Some(start) {
            let time = self
                .zone
                .to_zoned_datetime(Offset::UTC.to_datetime(to_timestamp(start)?))
                .map_err(|_| out_of_range())?;
            name.clear();
            self.pattern.format(&time, name);
            *cached_start = Some(start);
        }
        out.push_str(name);
        Ok(())
    }
}

/// Parses a time zone as Java names it: `Europe/Paris`, `UTC`, `Z`, `+01:00` or `GMT+1`. The default is UTC.
pub fn parse_time_zone(name: &str) -> Result<TimeZone, String> {
    if matches!(name, "" | "Z") {
        return Ok(TimeZone::UTC);
    }
    let fixed = || {
        let offset = ["UTC", "GMT", "UT"].iter().find_map(|prefix| name.strip_prefix(prefix)).unwrap_or(name);
        let (sign, digits) = offset.split_at_checked(1).filter(|(sign, _)| matches!(*sign, "+" | "-"))?;
        let (hours, minutes) = match digits.split_once(':') {
            Some(parts) => parts,
            None if digits.len() == 4 => digits.split_at_checked(2)?,
            None => (digits, "0"),
        };
        let (hours, minutes) = (hours.parse::<u8>().ok()?, minutes.parse::<u8>().ok().filter(|minutes| *minutes < 60)?);
        let seconds = i32::from(hours) * 3600 + i32::from(minutes) * 60;
        Offset::from_seconds(if sign == "-" { -seconds } else { seconds }).ok().map(TimeZone::fixed)
    };
    fixed()
        .or_else(|| TimeZone::get(name).ok())
        .ok_or_else(|| format!("{name:?} is not a time zone. Use a name such as UTC or Europe/Paris, or +01:00"))
}
