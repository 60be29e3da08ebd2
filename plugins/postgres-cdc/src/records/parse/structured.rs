//! Parses temporal values into structs of their components.

use connect_api::java_text::calendar::gregorian_date;
use connect_api::{Schema, SchemaRef, SchemaType, Value};

use super::time::{MICROS_PER_SECOND, date_time, micros_of_day, parse_epoch_day, split_offset};
use super::{ParseResult, build_struct, interval};
use crate::records::structured::TemporalKind;

const NANOS_PER_MICRO: i64 = 1000;

const INVALID_TEMPORAL: &str = "expected a temporal value in the format of DateStyle=ISO and IntervalStyle=postgres";

/// Parses a temporal value. `digits` is the column's fractional second precision.
pub(super) fn parse(schema: &SchemaRef, text: &str, kind: TemporalKind, digits: i32) -> ParseResult {
    let infinite = match text {
        "infinity" => Some("POSITIVE_INFINITY"),
        "-infinity" => Some("NEGATIVE_INFINITY"),
        _ => None,
    };
    let numbers = match infinite {
        // An infinite value has no components. An infinite interval is rejected below, because its schema has no field
        // to mark it.
        Some(_) if kind != TemporalKind::Interval => vec![],
        _ => numbers(text, kind).ok_or(INVALID_TEMPORAL)?,
    };
    let mut numbers = numbers.into_iter();
    let mut values = Vec::with_capacity(schema.fields().len());
    for field in schema.fields() {
        values.push(match &*field.name {
            "specialValue" => Value::from(infinite),
            "precision" => Value::Int32(digits),
            "zoneId" => Value::from(infinite.is_none().then_some("Z")),
            _ => numbers.next().map_or(Ok(Value::Null), |part| number(&field.schema, part))?,
        });
    }
    build_struct(schema, values)
}

/// Returns the numeric components in field order.
fn numbers(text: &str, kind: TemporalKind) -> Option<Vec<i64>> {
    Some(match kind {
        TemporalKind::Date => date(parse_epoch_day(text)?).to_vec(),
        TemporalKind::Time => time_components(micros_of_day(text)?).to_vec(),
        // Unlike a timestamp, a time keeps its own UTC offset.
        TemporalKind::TimeInZone => {
            let (time, utc_offset) = split_offset(text)?;
            [&time_components(micros_of_day(time)?)[..], &[utc_offset]].concat()
        }
        TemporalKind::Timestamp | TemporalKind::TimestampInZone => {
            let (day, micros) = date_time(text)?;
            let utc_offset_field: &[i64] = if kind == TemporalKind::TimestampInZone { &[0] } else { &[] };
            [&date(day)[..], &time_components(micros)[..], utc_offset_field].concat()
        }
        TemporalKind::Interval => interval::components(text)?.to_vec(),
    })
}

/// Returns year, month and day.
fn date(day: i64) -> [i64; 3] {
    let (year, month, day) = gregorian_date(day);
    [year, month, day]
}

/// Returns hour, minute, second and nanoseconds.
fn time_components(micros: i64) -> [i64; 4] {
    let seconds = micros / MICROS_PER_SECOND;
    [seconds / 3600, seconds / 60 % 60, seconds % 60, micros % MICROS_PER_SECOND * NANOS_PER_MICRO]
}

/// Converts a component to the field's integer type.
fn number(schema: &Schema, part: i64) -> ParseResult {
    let value = match schema.schema_type() {
        SchemaType::Int8 => i8::try_from(part).map(Value::Int8),
        SchemaType::Int32 => i32::try_from(part).map(Value::Int32),
        _ => Ok(Value::Int64(part)),
    };
    value.map_err(|_| "a component is too large for its field")
}
