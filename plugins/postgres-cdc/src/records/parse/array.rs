//! Parses arrays.

use std::borrow::Cow;

use connect_api::{ByteString, SchemaRef, Value};

use super::ParseResult;
use super::quoted::parse_quoted;
use crate::records::format::{Shape, ValueFormat};

const INVALID_ARRAY: &str = "invalid array";

/// Parses an array such as `{1,NULL,"a b"}`. Arrays with a lower bound other than 1 start with their bounds:
/// `[0:2]={...}`.
pub(super) fn parse(element_format: &ValueFormat, schema: &SchemaRef, text: &ByteString) -> ParseResult {
    let element_schema = schema.value_schema().ok_or("the array schema has no element schema")?;
    let without_bounds = if text.starts_with('[') { text.split_once('=').map_or("", |(_, array)| array) } else { text };
    let mut rest = without_bounds.strip_prefix('{').and_then(|inner| inner.strip_suffix('}')).ok_or(INVALID_ARRAY)?;
    // Box values contain commas, so their arrays use semicolons.
    let delimiter = if *element_format == ValueFormat::Shape(Shape::Box) { ';' } else { ',' };
    let mut values = Vec::new();
    while !rest.is_empty() {
        if rest.starts_with('{') {
            return Err("the array has multiple dimensions, but the schema has only one");
        }
        let (element, after) = element(text, rest, delimiter).ok_or(INVALID_ARRAY)?;
        values.push(match element {
            Some(element) => element_format.parse(element_schema, &element)?,
            None => Value::Null,
        });
        rest = match after.strip_prefix(delimiter) {
            Some(next) => next,
            None if after.is_empty() => after,
            None => return Err(INVALID_ARRAY),
        };
    }
    Ok(Value::from(values))
}

/// Returns the next element (`None` for null) and the remaining input. The element is a zero-copy slice of `array`
/// where possible.
fn element<'a>(array: &ByteString, rest: &'a str, delimiter: char) -> Option<(Option<ByteString>, &'a str)> {
    if rest.starts_with('"') {
        let (element, after) = parse_quoted(rest)?;
        let element = match element {
            Cow::Borrowed(part) => array.slice_ref(part),
            Cow::Owned(unescaped) => ByteString::from(unescaped),
        };
        return Some((Some(element), after));
    }
    let (element, after) = rest.split_at(rest.find(delimiter).unwrap_or(rest.len()));
    let element = if element == "NULL" { None } else { Some(array.slice_ref(element)) };
    Some((element, after))
}
