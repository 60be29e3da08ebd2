//! Converts between times and text.

use std::fmt::Write;

use chrono::format::{self, Fixed, Item, Numeric, ParseResult, Parsed, StrftimeItems};
use chrono::{DateTime, FixedOffset, NaiveDate, NaiveDateTime, NaiveTime, Offset, TimeDelta, TimeZone};
use chrono_tz::Tz;

use super::library;
use crate::budget::Budget;
use crate::error::{Result, fail, failure};
use crate::node::Node;
use crate::temporal::SECOND;
use crate::val::Val;

/// An upper bound on the bytes that `formatTime` writes for each byte of its pattern.
const PATTERN_GROWTH: usize = 20;
/// An upper bound on the items that one byte of a pattern expands to.
const ITEMS_PER_BYTE: usize = 7;
const INVALID_PATTERN: &str = "the pattern is invalid; use the syntax of strftime, such as %Y-%m-%d";

enum Zone {
    Named(Tz),
    Fixed(FixedOffset),
}

impl Zone {
    fn parse(zone: &Val) -> Result<Zone> {
        let name = zone.as_str().unwrap_or_default();
        let zone = name.parse().map(Zone::Named).or_else(|_| name.parse().map(Zone::Fixed));

        zone.map_err(|_| {
            failure!("unknown time zone; use a name such as 'Europe/Paris', or an offset such as '+02:00'")
        })
    }

    /// Returns the seconds east of UTC. As in Java, a local time that a change of the clocks repeats or skips has the
    /// offset from before that change.
    fn offset_at(&self, local: NaiveDateTime) -> i32 {
        let offset = match self {
            Zone::Fixed(offset) => *offset,
            Zone::Named(zone) => {
                let day_before = local.checked_sub_signed(TimeDelta::days(1)).unwrap_or(local);
                let offset = zone.offset_from_local_datetime(&local).earliest();
                offset.unwrap_or_else(|| zone.offset_from_utc_datetime(&day_before)).fix()
            }
        };

        offset.local_minus_utc()
    }
}

/// Rejects a literal pattern or zone with which a call would fail for every record.
pub fn check_literals(name: &str, arguments: &[Node]) -> Result<()> {
    let literal = |index: usize| arguments.get(index).and_then(Node::constant);

    if let ("parseTime", Some(Val::String(pattern))) = (name, literal(1)) {
        parsing_items(pattern)?;
    }

    if let ("parseTime" | "formatTime", Some(zone)) = (name, literal(2)) {
        Zone::parse(zone)?;
    }
    Ok(())
}

pub fn format(arguments: &[Val], budget: &Budget) -> Result<Option<Val>> {
    let [Val::Timestamp(nanos), Val::String(pattern), ..] = arguments else { return Ok(None) };
    budget.spend_bytes(pattern.len() * PATTERN_GROWTH)?;

    let time = library::date_time(*nanos)?;
    let formatted = match arguments.get(2).map(Zone::parse).transpose()? {
        Some(Zone::Named(zone)) => time.with_timezone(&zone).format(pattern),
        Some(Zone::Fixed(offset)) => time.with_timezone(&offset).format(pattern),
        None => time.format(pattern),
    };

    let mut text = String::new();
    write!(text, "{formatted}").map_err(|_| failure!("{INVALID_PATTERN}"))?;
    Ok(Some(Val::string(text)))
}

pub fn parse(arguments: &[Val], budget: &Budget) -> Result<Option<Val>> {
    let [Val::String(text), Val::String(pattern), ..] = arguments else { return Ok(None) };
    budget.spend_items(pattern.len() * ITEMS_PER_BYTE)?;

    let zone = arguments.get(2).map(Zone::parse).transpose()?;
    let (local, offset) = read_local(text, &parsing_items(pattern)?)
        .map_err(|error| failure!("the string is not a time with this pattern: {error}"))?;
    let offset = offset.or_else(|| zone.map(|zone| zone.offset_at(local))).unwrap_or(0);

    Ok(Some(Val::Timestamp(nanos_of(local) - i128::from(offset) * SECOND)))
}

/// Compiles a pattern, without the two items that chrono would misread: it ignores a zone's name, and takes the `.5`
/// for `.%f` to be five nanoseconds.
fn parsing_items(pattern: &str) -> Result<Vec<Item<'_>>> {
    let mut items = Vec::new();

    for item in StrftimeItems::new(pattern) {
        match item {
            Item::Error => return fail!("{INVALID_PATTERN}"),
            Item::Fixed(Fixed::TimezoneName) => return fail!("%Z is ambiguous; use %z, or pass a time zone"),
            Item::Numeric(Numeric::Nanosecond, _) => match items.pop() {
                Some(Item::Literal(".")) => items.push(Item::Fixed(Fixed::Nanosecond)),
                _ => return fail!("%f must follow a dot; otherwise give the number of digits, as in %3f"),
            },
            item => items.push(item),
        }
    }

    Ok(items)
}

/// Returns the local time in a text, and its offset if the text determines one.
fn read_local(text: &str, items: &[Item]) -> ParseResult<(NaiveDateTime, Option<i32>)> {
    let mut parsed = Parsed::new();
    format::parse(&mut parsed, text, items.iter())?;

    if parsed.timestamp().is_none() && parsed.minute().is_none() && parsed.second().is_none() {
        parsed.set_minute(0)?;

        if parsed.hour_mod_12().is_none() {
            parsed.set_hour(0)?;
        }
    }

    let offset = parsed.offset().or(parsed.timestamp().map(|_| 0));
    Ok((parsed.to_naive_datetime_with_offset(offset.unwrap_or(0))?, offset))
}

/// Reads a timestamp or a date in the form of RFC 3339, and returns the nanoseconds since 1970.
pub fn read_timestamp(text: &str) -> Result<i128> {
    if let Ok(time) = DateTime::parse_from_rfc3339(text) {
        return Ok(nanos_of(time.naive_utc()));
    }

    // chrono would also take 01-03-24, for a day in the year 1.
    match text.parse::<NaiveDate>() {
        Ok(date) if text.find('-') == Some(4) => Ok(nanos_of(date.into())),
        _ => fail!("the string is not a time such as 2024-03-01T12:00:00Z or 2024-03-01; use parseTime()"),
    }
}

/// Reads a time of day, or a duration as it is stored in data without a schema.
pub fn read_duration(text: &str, budget: &Budget) -> Result<Val> {
    match text.parse::<NaiveTime>() {
        Ok(time) => Ok(Val::Duration(nanos_of(DateTime::UNIX_EPOCH.date_naive().and_time(time)))),
        Err(_) => library::call("duration", &[Val::string(text)], budget),
    }
}

fn nanos_of(utc: NaiveDateTime) -> i128 {
    let time = utc.and_utc();
    i128::from(time.timestamp()) * SECOND + i128::from(time.timestamp_subsec_nanos())
}
