//! Reads JSON lines, JSON arrays and sequences of JSON objects as schemaless values.

use std::sync::Arc;

use bytes::Bytes;
use connect_api::{Decimal, SchemaAndValue, Value};
use connect_json::Json;
use serde_json::value::RawValue;

use super::JsonLayout;
use super::charset::open_text;
use super::split::{Boundary, Splitter, buffer_object, find_unnested, skip_whitespace};
use crate::stream::Stream;
use crate::{FileReader, Input, Position, ReadError};

/// The number of bytes from which the layout is detected.
const SAMPLE_BYTES: usize = 64 << 10;
/// A double preserves every number with this many significant digits, within its range.
const DOUBLE_DIGITS: usize = 15;

/// The options for reading JSON.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct JsonReadOptions {
    /// How the rows are arranged. Without it, a file that starts with `[` is an array, unless its first line is a
    /// complete value and more lines follow. With any layout, a file is a sequence of objects if its first object spans
    /// lines, or shares a line with the next.
    pub layout: Option<JsonLayout>,
    /// Whether a number that neither INT64 nor FLOAT64 can hold becomes a string instead of a Decimal.
    pub long_numbers_as_strings: bool,
}

/// Opens a JSON file at `position`.
pub fn json_reader(
    input: Arc<dyn Input>,
    options: &JsonReadOptions,
    position: Position,
) -> Result<Box<dyn FileReader>, ReadError> {
    let (mut stream, _) = open_text(input, None, "JSON")?;
    let boundary = find_boundary(&mut stream, options.layout)?;
    let unit = match boundary {
        Boundary::LineEnd | Boundary::Separator(_) => Unit::Line,
        Boundary::JsonArray => Unit::Element,
        Boundary::JsonObjects => Unit::Object,
    };
    let rows = Splitter::resume(stream, boundary, position)?;
    Ok(Box::new(JsonReader { rows, unit, long_numbers_as_strings: options.long_numbers_as_strings }))
}

/// Returns the first line if it starts an array or an object, and whether the sample has more text after it.
fn first_line(stream: &mut Stream) -> Result<(Vec<u8>, bool), ReadError> {
    loop {
        let sample = stream.window()[..stream.window().len().min(SAMPLE_BYTES)].trim_ascii();
        if sample.first().is_some_and(|first| !matches!(first, b'[' | b'{')) {
            return Ok((Vec::new(), true));
        }
        if let Some(end) = memchr::memchr2(b'\n', b'\r', sample) {
            return Ok((sample[..end].trim_ascii_end().to_vec(), true));
        }
        if stream.is_at_end() || stream.window().len() >= SAMPLE_BYTES {
            return Ok((sample.to_vec(), false));
        }
        stream.fill()?;
    }
}

/// Decides the layout, and consumes the bracket that opens an array. An indented document is never read by lines,
/// because some of its lines are valid on their own, and would become records if the others were skipped.
fn find_boundary(stream: &mut Stream, layout: Option<JsonLayout>) -> Result<Boundary, ReadError> {
    let (line, has_more) = first_line(stream)?;
    let is_unclosed = || serde_json::from_slice::<&RawValue>(&line).is_err_and(|error| error.is_eof());
    let invalid = |problem: &str| ReadError::InvalidFile(problem.to_owned());

    let is_array = match (&line[..], layout) {
        ([b'{'], _) | ([b'{', ..], Some(JsonLayout::Array)) => return Ok(Boundary::JsonObjects),
        ([b'{', ..], _) if is_object_sequence(stream, &line)? => return Ok(Boundary::JsonObjects),
        (_, Some(JsonLayout::Array)) => true,
        ([b'[', ..], None) => !has_more || is_unclosed(),
        (b"[", _) => return Err(invalid("the file is a JSON array, not JSON lines; set format=json")),
        _ => false,
    };
    if !is_array {
        return Ok(Boundary::LineEnd);
    }

    if skip_whitespace(stream)? != Some(b'[') {
        return Err(invalid("the file does not start with a JSON array; if each line is a row, set format=jsonl"));
    }
    stream.advance(1);
    Ok(Boundary::JsonArray)
}

/// Returns whether the first object is valid, and spans lines or is followed by another on its line.
fn is_object_sequence(stream: &mut Stream, first_line: &[u8]) -> Result<bool, ReadError> {
    if first_line.len() < SAMPLE_BYTES / 2 && serde_json::from_slice::<&RawValue>(first_line).is_ok() {
        return Ok(false);
    }

    let Some(len) = buffer_object(stream)? else { return Ok(false) };
    stream.fill_to(len + SAMPLE_BYTES)?;

    let (object, rest) = stream.window().split_at(len);
    let next = rest.iter().take(SAMPLE_BYTES).find(|byte| !matches!(byte, b' ' | b'\t'));
    let is_valid = serde_json::from_slice::<&RawValue>(object).is_ok();

    Ok(is_valid && (memchr::memchr2(b'\n', b'\r', object.trim_ascii()).is_some() || next == Some(&b'{')))
}

/// What a row is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unit {
    Line,
    Element,
    Object,
}

struct JsonReader {
    rows: Splitter,
    unit: Unit,
    long_numbers_as_strings: bool,
}

impl FileReader for JsonReader {
    fn next_row(&mut self) -> Result<Option<SchemaAndValue>, ReadError> {
        while let Some(text) = self.rows.next()? {
            if self.unit == Unit::Line && text.trim_ascii().is_empty() {
                continue;
            }
            let json = parse(&text).map_err(|cause| {
                let (unit, remedy) = match self.unit {
                    Unit::Element => ("element", "correct the element"),
                    Unit::Object => ("object", "correct the object"),
                    Unit::Line => ("line", "each line must hold one complete value, in UTF-8"),
                };
                let remedy = foreign_syntax_remedy(&text).unwrap_or(remedy);
                let number = self.rows.position().row;
                ReadError::InvalidRow(format!("{unit} {number} is not valid JSON: {cause}; {remedy}"))
            })?;
            return Ok(Some(SchemaAndValue { schema: None, value: exact_value(json, self.long_numbers_as_strings) }));
        }
        Ok(None)
    }

    fn position(&self) -> Position {
        self.rows.position()
    }

    fn row_text(&self) -> Option<Bytes> {
        self.rows.last_row()
    }
}

/// Explains what Python or a word processor has written outside the strings of a row, where JSON does not allow it.
fn foreign_syntax_remedy(text: &[u8]) -> Option<&'static str> {
    let start = find_unnested(text, |byte, _| matches!(byte, b'N' | b'I' | b'\'') || !byte.is_ascii())?;

    match &text[start..] {
        rest if rest.starts_with(b"NaN") || rest.starts_with(b"Infinity") => {
            Some("JSON has no NaN or Infinity, so write null or a string instead")
        }
        [b'\'', ..] => Some("keys and strings must be in double quotes"),
        [0x80..=0xff, ..] => {
            Some("remove any no-break space, typographic quote or byte order mark outside its strings")
        }
        _ => None,
    }
}

fn parse(text: &Bytes) -> Result<Json, String> {
    let json = Json::read(text).map_err(|error| format!("{} at byte {}", error.problem, error.offset + 1))?;
    // That parser is as lenient as Kafka's. In particular, it would silently drop a second value on the line.
    serde_json::from_slice::<&RawValue>(text).map_err(|error| {
        let message = error.to_string();
        format!("{} at byte {}", message.split(" at line ").next().unwrap_or_default(), error.column())
    })?;
    Ok(json.unwrap_or_default())
}

/// Converts like [`Json::into_value`], except for numbers that would be rounded or wrapped.
fn exact_value(json: Json, long_numbers_as_strings: bool) -> Value {
    let long_number = |number: Option<Decimal>, text: String| match number {
        Some(number) if !long_numbers_as_strings => Value::from(number),
        _ => Value::from(text),
    };
    match json {
        Json::BigInteger(ref number) => long_number(json.to_decimal(), number.to_string()),
        Json::Fraction(ref text) => match exact_double(text) {
            Some(number) => Value::Float64(number),
            None => long_number(json.to_decimal(), text.to_string()),
        },
        // Loops use less stack per nesting level than iterator adapters.
        Json::Array(items) => {
            let mut values = Vec::with_capacity(items.len());
            for item in items {
                values.push(exact_value(item, long_numbers_as_strings));
            }
            Value::from(values)
        }
        Json::Object(fields) => {
            let mut entries = Vec::with_capacity(fields.len());
            for (name, value) in fields {
                entries.push((Value::String(name), exact_value(value, long_numbers_as_strings)));
            }
            Value::from(entries)
        }
        other => other.into_value(),
    }
}

/// Returns the nearest double if printing it can yield the same digits again.
fn exact_double(text: &str) -> Option<f64> {
    let number: f64 = text.parse().ok().filter(|number: &f64| number.is_finite())?;
    if number.is_normal() && text.len() <= DOUBLE_DIGITS {
        return Some(number);
    }
    let digits = significant_digits(text);
    let is_exact = digits.is_empty()
        || significant_digits(&format!("{number:e}")) == digits
        || significant_digits(&format!("{number:.*e}", digits.len() - 1)) == digits;
    is_exact.then_some(number)
}

fn significant_digits(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    mantissa.replace(['-', '.'], "").trim_matches('0').to_owned()
}
