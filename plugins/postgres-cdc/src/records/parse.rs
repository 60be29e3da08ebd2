//! Parses values from PostgreSQL's text output.

mod array;
mod binary;
mod hstore;
mod interval;
mod number;
mod outcome;
mod quoted;
mod shape;
mod structured;
mod time;
mod vector;

use std::str::FromStr;

use connect_api::{ByteString, SchemaRef, Value};
use connect_change_events::block::CellWriter;

use super::format::ValueFormat;
pub(super) use outcome::build_struct;
use outcome::{INVALID_NUMBER, ParseResult};

pub(super) use binary::encode_binary;

impl ValueFormat {
    /// Parses `text` into a value of the column's schema.
    pub fn parse(&self, schema: &SchemaRef, text: &ByteString) -> ParseResult {
        match self {
            ValueFormat::Boolean => boolean(text),
            ValueFormat::Int16 => parse_number::<i16>(text),
            ValueFormat::Int32 => parse_number::<i32>(text),
            ValueFormat::Int64 => parse_number::<i64>(text),
            ValueFormat::Float32 => parse_number::<f32>(text),
            ValueFormat::Float64 => parse_number::<f64>(text),
            ValueFormat::Text | ValueFormat::ServerText { .. } | ValueFormat::NamedString(_) | ValueFormat::Enum(_) => {
                Ok(Value::String(text.clone()))
            }
            ValueFormat::Bytes(mode) => binary::bytes(*mode, text),
            ValueFormat::Unknown(mode) => Ok(encode_binary(*mode, text.as_bytes().clone())),
            ValueFormat::Bit => Ok(Value::Boolean(text.contains('1'))),
            ValueFormat::Bits(_) => binary::bits(text),
            ValueFormat::Decimal { scale, .. } => number::decimal(text, *scale),
            ValueFormat::VariableDecimal => number::variable_decimal(schema, text),
            ValueFormat::ShortestDecimal => Ok(Value::text(number::without_trailing_zeros(text))),
            ValueFormat::DecimalString { scale } => Ok(number::decimal_string(text, *scale)),
            ValueFormat::Money { mode, scale } => number::money(text, *mode, *scale),
            ValueFormat::Date(unit) => time::date(text, *unit),
            ValueFormat::Time(unit) => time::time(text, *unit),
            ValueFormat::Timestamp(unit) => time::timestamp(text, *unit),
            ValueFormat::TimeInUtc => time::time_in_utc(text),
            ValueFormat::TimestampInUtc { digits } => time::timestamp_in_utc(text, *digits),
            ValueFormat::Interval(mode) => interval::parse(text, *mode),
            ValueFormat::Structured(kind, digits) => structured::parse(schema, text, *kind, *digits),
            ValueFormat::Hstore(mode) => hstore::parse(text, *mode),
            ValueFormat::Point => shape::point(schema, text),
            ValueFormat::Circle => shape::circle(schema, text),
            ValueFormat::Line => shape::line(schema, text),
            ValueFormat::Shape(shape) => shape::shape(schema, text, *shape),
            ValueFormat::Geometry | ValueFormat::Geography => shape::geometry(schema, text),
            ValueFormat::Vector => vector::dense::<f64>(text),
            ValueFormat::HalfVector => vector::dense::<f32>(text),
            ValueFormat::SparseVector => vector::sparse(schema, text),
            ValueFormat::Array(elements) => array::parse(elements, schema, text),
        }
    }

    /// Appends the cell for a common type straight from its text. Returns `false` if that needs [`ValueFormat::parse`].
    #[inline]
    pub fn write_directly(&self, text: &str, cells: &mut CellWriter<'_>) -> bool {
        let parsed = match self {
            ValueFormat::Text | ValueFormat::ServerText { .. } | ValueFormat::NamedString(_) | ValueFormat::Enum(_) => {
                cells.push_text(text);
                return true;
            }
            ValueFormat::Boolean => boolean(text),
            ValueFormat::Int16 => parse_number::<i16>(text),
            ValueFormat::Int32 => parse_number::<i32>(text),
            ValueFormat::Int64 => parse_number::<i64>(text),
            _ => return false,
        };

        parsed.map(|value| cells.push(&value)).is_ok()
    }
}

fn boolean(text: &str) -> ParseResult {
    match text {
        "t" | "true" => Ok(Value::Boolean(true)),
        "f" | "false" => Ok(Value::Boolean(false)),
        _ => Err("expected true or false"),
    }
}

fn parse_number<T: FromStr + Into<Value>>(text: &str) -> ParseResult {
    text.parse::<T>().map(Into::into).map_err(|_| INVALID_NUMBER)
}

#[cfg(test)]
mod tests;
