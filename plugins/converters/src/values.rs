//! Converts strings to values with inferred types and back, like Java's `Values.parseString` and
//! `Values.convertToString` in the UTC time zone.

use std::borrow::Cow;
use std::fmt::Write;
use std::mem::discriminant;
use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect_api::java_text::calendar::{civil_date, days_from_civil};
use connect_api::schema::{self, logical};
use connect_api::{ConnectError, Decimal, Schema, SchemaAndValue, SchemaBuilder, SchemaRef, SchemaType, Value};
use num_bigint::BigInt;

use super::json_reader::dedup_keys;
use super::nulls::NullPolicy;
use connect_json::number::parse_decimal;

/// Arrays and maps nested deeper than this are treated as strings. Java has no limit and overflows its stack.
const MAX_DEPTH: usize = 500;
/// Longer tokens are not parsed as numbers, because parsing takes quadratic time. Java has no limit.
const MAX_NUMBER_CHARACTERS: usize = 10_000;
const DAY_MS: i64 = 24 * 60 * 60 * 1000;

static DATE: LazyLock<SchemaRef> = LazyLock::new(|| logical_schema(SchemaType::Int32, logical::DATE).build());
static TIME: LazyLock<SchemaRef> = LazyLock::new(|| logical_schema(SchemaType::Int32, logical::TIME).build());
static TIMESTAMP: LazyLock<SchemaRef> = LazyLock::new(|| logical_schema(SchemaType::Int64, logical::TIMESTAMP).build());

fn logical_schema(schema_type: SchemaType, name: &'static str) -> SchemaBuilder {
    SchemaBuilder::new(schema_type).name(name).version(1)
}

/// A parsed schema and value, or `None` for null.
type Parsed = Option<(SchemaRef, Value)>;

/// The input is not a valid array or map, so the parser backtracks and tries another type.
#[derive(Debug)]
struct NoMatch;

/// Infers a schema and value from a string. Input that matches no other type is returned as a string.
///
/// The accepted syntax, which is tested against recorded results of Java's `Values.parseString`:
///
/// ```text
/// input   = keyword | (array | map | scalar) ignored-suffix
/// element = keyword | array | map | scalar | quoted
/// keyword = "null" | "true" | "false"
/// array   = "[" (element ("," element)* ","?)? "]"
/// map     = "{" (element ":" element ","?)* "}"
/// scalar  = date | time | timestamp | number
/// ```
pub fn parse_string(text: &str) -> SchemaAndValue {
    let parsed = keyword(trim(text)).unwrap_or_else(|| {
        if after_punctuation(text, '[').or_else(|| after_punctuation(text, '{')).is_none() {
            return scalar(text).map(|(scalar, _)| scalar).or_else(|| with_schema(&schema::STRING, Value::text(text)));
        }
        element(text, 0).map(|(collection, _)| collection).unwrap_or_else(|NoMatch| {
            // For a malformed collection after whitespace, Java returns only the whitespace.
            let leading_whitespace = &text[..text.len() - skip_padding(text).len()];
            with_schema(
                &schema::STRING,
                Value::text(if leading_whitespace.is_empty() { text } else { leading_whitespace }),
            )
        })
    });
    parsed.map_or(SchemaAndValue::NULL, |(schema, value)| SchemaAndValue { schema: Some(schema), value })
}

/// Like [`parse_string`], but returns a string unless the inferred value is formatted as exactly `text` again.
pub fn parse_losslessly(text: &str) -> SchemaAndValue {
    let inferred = parse_string(text);
    let round_trips = convert_to_string(&inferred.value).is_ok_and(|written| written.as_deref() == Some(text));

    if round_trips { inferred } else { SchemaAndValue::new(schema::STRING.clone(), Value::text(text)) }
}

/// Returns whether the start of `text` already shows that [`parse_string`] would return it as a string.
pub(super) fn is_plain_text(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphabetic()) && keyword(trim(text)).is_none()
}

/// Characters that end a segment unless a backslash escapes them.
const PUNCTUATION: [char; 7] = ['[', ']', '{', '}', ',', ':', '"'];

/// Splits off one punctuation character, or everything up to the next unescaped one.
fn split_segment(input: &str) -> (&str, &str) {
    let is_escaped = |index: usize| input[..index].bytes().rev().take_while(|&byte| byte == b'\\').count() % 2 == 1;
    let end = input.match_indices(PUNCTUATION).map(|(index, _)| index).find(|&index| !is_escaped(index));
    input.split_at(end.map_or(input.len(), |index| index.max(1)))
}

/// Skips leading whitespace if punctuation follows it.
fn skip_padding(input: &str) -> &str {
    let trimmed = input.trim_start_matches(|char| char <= ' ');
    if trimmed.starts_with(PUNCTUATION) { trimmed } else { input }
}

/// Returns the input after `punctuation`, if that comes next.
fn after_punctuation(input: &str, punctuation: char) -> Option<&str> {
    skip_padding(input).strip_prefix(punctuation)
}

/// Removes spaces and control characters from both ends, like `String.trim`.
fn trim(text: &str) -> &str {
    text.trim_matches(|char| char <= ' ')
}

/// Parses `null`, `true` or `false`. Returns `Some(None)` for `null`, and `None` for any other word.
fn keyword(word: &str) -> Option<Parsed> {
    if word == "null" {
        Some(None)
    } else {
        word.parse().ok().map(|flag| with_schema(&schema::BOOLEAN, Value::Boolean(flag)))
    }
}

/// Parses the element at the start of `input` and returns it with the remaining input.
fn element(input: &str, depth: usize) -> Result<(Parsed, &str), NoMatch> {
    let (segment, rest) = split_segment(skip_padding(input));
    match segment {
        "[" if depth < MAX_DEPTH => array(rest, depth + 1),
        "{" if depth < MAX_DEPTH => map(rest, depth + 1),
        "\"" => parse_quoted(rest),
        _ => match keyword(trim(segment)) {
            Some(parsed) => Ok((parsed, rest)),
            None => scalar(input).map(|(scalar, rest)| (Some(scalar), rest)).ok_or(NoMatch),
        },
    }
}

fn scalar(input: &str) -> Option<((SchemaRef, Value), &str)> {
    let (head, rest) = split_segment(input);
    let head = trim(head);
    if head.starts_with(|char| to_ascii_digit(char).is_some()) {
        // A time such as `12:34:56.789Z` is five segments: `head`, a colon, the minutes, a colon and the rest.
        let after_time = (0..4).try_fold(rest, |rest, _| (!rest.is_empty()).then(|| split_segment(rest).1));
        let time =
            after_time.and_then(|end| Some((parse_temporal(&[head, &rest[..rest.len() - end.len()]].concat())?, end)));
        time.or_else(|| Some((parse_temporal(head).or_else(|| number(&ascii_digits(head)))?, rest)))
    } else if head.starts_with(['+', '-']) {
        Some((number(&ascii_digits(head))?, rest))
    } else {
        None
    }
}

/// Parses the rest of a quoted string. As in Java, escapes are kept and whitespace between punctuation is lost.
fn parse_quoted(mut input: &str) -> Result<(Parsed, &str), NoMatch> {
    let mut content = String::new();
    loop {
        match split_segment(skip_padding(input)) {
            ("", _) => return Err(NoMatch),
            ("\"", rest) => {
                return Ok((
                    parse_temporal(&content).or_else(|| with_schema(&schema::STRING, Value::text(content))),
                    rest,
                ));
            }
            (segment, rest) => {
                content.push_str(segment);
                input = rest;
            }
        }
    }
}

fn array(mut input: &str, depth: usize) -> Result<(Parsed, &str), NoMatch> {
    let mut items = Vec::new();
    while after_punctuation(input, ']').is_none() {
        let (item, rest) = element(input, depth)?;
        items.push(item);
        input = match after_punctuation(rest, ',') {
            Some(next) => next,
            None => after_punctuation(rest, ']').map(|_| rest).ok_or(NoMatch)?,
        };
    }
    let schema = common_schema(&items);
    let items = items.into_iter().map(|item| coerce(schema.as_ref(), value_of(item))).collect::<Result<Vec<_>, _>>()?;
    Ok((Some((SchemaBuilder::array(schema).build(), items.into())), after_punctuation(input, ']').ok_or(NoMatch)?))
}

fn map(mut input: &str, depth: usize) -> Result<(Parsed, &str), NoMatch> {
    let (mut keys, mut values) = (Vec::new(), Vec::new());
    while after_punctuation(input, '}').is_none() {
        // A key must not be null.
        let (key @ Some(_), rest) = element(input, depth)? else { return Err(NoMatch) };
        let (value, rest) = element(after_punctuation(rest, ':').ok_or(NoMatch)?, depth)?;
        keys.push(key);
        values.push(value);
        input = after_punctuation(rest, ',').unwrap_or(rest);
    }
    let key_schema = common_schema(&keys);
    let value_schema = key_schema.as_ref().and_then(|_| common_schema(&values));
    let entries = keys.into_iter().zip(values).map(|(key, value)| (value_of(key), value_of(value))).collect();
    let coerce_entry = |(key, value)| Ok((coerce(key_schema.as_ref(), key)?, coerce(value_schema.as_ref(), value)?));
    // Deduplicate twice: overwritten values must not be coerced, and coercion can make distinct keys equal.
    let entries = dedup_keys(entries).into_iter().map(coerce_entry).collect::<Result<Vec<_>, NoMatch>>()?;
    let schema = SchemaBuilder::map(key_schema, value_schema).build();
    Ok((Some((schema, dedup_keys(entries).into())), after_punctuation(input, '}').ok_or(NoMatch)?))
}

fn value_of(parsed: Parsed) -> Value {
    parsed.map_or(Value::Null, |(_, value)| value)
}

fn coerce(schema: Option<&SchemaRef>, value: Value) -> Result<Value, NoMatch> {
    match schema {
        Some(schema) => convert(schema, value),
        None => Ok(value),
    }
}

fn with_schema(schema: &LazyLock<SchemaRef>, value: Value) -> Parsed {
    Some((LazyLock::force(schema).clone(), value))
}

/// Returns the schema shared by the non-null elements: the last element's schema if all have the same type, or the
/// schema of the widest type if all are numeric. Among equally wide schemas, the last is used.
fn common_schema(elements: &[Parsed]) -> Option<SchemaRef> {
    let schemas = || elements.iter().flatten().map(|(schema, _)| schema);
    let last = schemas().next_back()?;
    if schemas().all(|schema| discriminant(schema.schema_type()) == discriminant(last.schema_type())) {
        Some(last.clone())
    } else if schemas().all(|schema| numeric_rank(schema).is_some()) {
        schemas().max_by_key(|schema| numeric_rank(schema)).cloned()
    } else {
        None
    }
}

/// Ranks numeric types from narrowest to widest. Dates and times rank as their physical type.
fn numeric_rank(schema: &Schema) -> Option<u8> {
    match schema.schema_type() {
        SchemaType::Int8 => Some(0),
        SchemaType::Int16 => Some(1),
        SchemaType::Int32 => Some(2),
        SchemaType::Int64 => Some(3),
        SchemaType::Float32 => Some(4),
        SchemaType::Float64 => Some(5),
        _ => None,
    }
}

/// Converts a value to the common schema.
fn convert(schema: &Schema, value: Value) -> Result<Value, NoMatch> {
    let is_temporal = matches!(value, Value::Date(_) | Value::Time(_) | Value::Timestamp(_));
    match schema.name() {
        Some(logical::DATE | logical::TIME | logical::TIMESTAMP) if is_temporal => return Ok(value),
        Some(logical::DATE) => return integer(&value).map(|days| Value::Date(days as i32)),
        Some(logical::TIME) => {
            return match i64::from(integer(&value)? as i32) {
                millis @ 0..=DAY_MS => Ok(Value::Time(millis as i32)),
                _ => Err(NoMatch),
            };
        }
        Some(logical::TIMESTAMP) => return integer(&value).map(Value::Timestamp),
        _ => {}
    }
    Ok(match (schema.schema_type(), value) {
        (_, Value::Null) => return Err(NoMatch),
        (SchemaType::Int8, value) => Value::Int8(integer(&value)? as i8),
        (SchemaType::Int16, value) => Value::Int16(integer(&value)? as i16),
        (SchemaType::Int32, value) => Value::Int32(integer(&value)? as i32),
        (SchemaType::Int64, value) => Value::Int64(integer(&value)?),
        (SchemaType::Float32, value @ Value::Float32(_)) => value,
        (SchemaType::Float32, value) => Value::Float32(integer(&value)? as f64 as f32),
        (SchemaType::Float64, Value::Float32(number)) => Value::Float64(number.into()),
        (SchemaType::Float64, value @ Value::Float64(_)) => value,
        (SchemaType::Float64, value) => Value::Float64(integer(&value)? as f64),
        (_, value) => value,
    })
}

/// The code point of the digit zero in each non-ASCII script whose digits Java accepts in numbers. Java accepts the
/// digits of its Unicode version that fit in one UTF-16 unit. Digits 1 to 9 follow each zero.
const UNICODE_ZERO_DIGITS: [u32; 36] = [
    0x0660, 0x06f0, 0x07c0, 0x0966, 0x09e6, 0x0a66, 0x0ae6, 0x0b66, 0x0be6, 0x0c66, 0x0ce6, 0x0d66, 0x0de6, 0x0e50,
    0x0ed0, 0x0f20, 0x1040, 0x1090, 0x17e0, 0x1810, 0x1946, 0x19d0, 0x1a80, 0x1a90, 0x1b50, 0x1bb0, 0x1c40, 0x1c50,
    0xa620, 0xa8d0, 0xa900, 0xa9d0, 0xa9f0, 0xaa50, 0xabf0, 0xff10,
];

/// Returns the ASCII equivalent of a Unicode digit (Java: `Character.digit`).
fn to_ascii_digit(char: char) -> Option<char> {
    if char.is_ascii() {
        return Some(char).filter(char::is_ascii_digit);
    }
    let code = u32::from(char);
    let zero = UNICODE_ZERO_DIGITS.iter().rev().find(|zero| **zero <= code)?;
    char::from_digit(code - zero, 10)
}

/// Replaces Unicode digits with ASCII digits, since Java accepts both in numbers.
pub fn ascii_digits(text: &str) -> Cow<'_, str> {
    if text.is_ascii() {
        return text.into();
    }
    text.chars().map(|char| to_ascii_digit(char).unwrap_or(char)).collect::<String>().into()
}

fn integer(value: &Value) -> Result<i64, NoMatch> {
    value.as_i64().ok_or(NoMatch)
}

/// Parses a number. Integers get the smallest integer type that holds them. Other numbers get FLOAT32 if they are
/// finite in that type, or else FLOAT64. A number that is too large for both, or has scale 0 and exceeds 64 bits,
/// becomes a Decimal.
fn number(token: &str) -> Option<(SchemaRef, Value)> {
    if token.len() > MAX_NUMBER_CHARACTERS {
        return None;
    }
    let decimal = parse_decimal(token)?;
    if let Some(number) = exact_i64(&decimal) {
        return if let Ok(number) = i8::try_from(number) {
            with_schema(&schema::INT8, number.into())
        } else if let Ok(number) = i16::try_from(number) {
            with_schema(&schema::INT16, number.into())
        } else if let Ok(number) = i32::try_from(number) {
            with_schema(&schema::INT32, number.into())
        } else {
            with_schema(&schema::INT64, number.into())
        };
    }
    match (token.parse::<f32>(), token.parse::<f64>()) {
        (Ok(float), _) if float.is_finite() && decimal.scale != 0 => with_schema(&schema::FLOAT32, float.into()),
        (_, Ok(double)) if double.is_finite() && decimal.scale != 0 => with_schema(&schema::FLOAT64, double.into()),
        _ => {
            let schema = logical_schema(SchemaType::Bytes, logical::DECIMAL);
            let schema = schema.parameter(logical::SCALE, decimal.scale.to_string()).build();
            Some((schema, decimal.into()))
        }
    }
}

/// Returns the number if it is an integer that fits in 64 bits.
fn exact_i64(decimal: &Decimal) -> Option<i64> {
    const DIGITS_MAX: i64 = 20;
    let digits = decimal.unscaled.magnitude().to_string();
    if digits == "0" {
        return Some(0);
    }
    let trailing_zeros = digits.len() - digits.trim_end_matches('0').len();
    let scale = i64::from(decimal.scale);
    if digits.len() as i64 - scale > DIGITS_MAX || scale > trailing_zeros as i64 {
        return None;
    }
    let whole = match usize::try_from(scale) {
        Ok(scale) => &decimal.unscaled / BigInt::from(10).pow(scale as u32),
        Err(_) => &decimal.unscaled * BigInt::from(10).pow(decimal.scale.unsigned_abs()),
    };
    i64::try_from(whole).ok()
}

/// Parses a date, time or timestamp. The length alone determines which format is tried.
fn parse_temporal(text: &str) -> Option<(SchemaRef, Value)> {
    const DATE_LENGTH: usize = "2017-01-03".len();
    const TIME_LENGTH: usize = "12:34:56.789Z".len();
    const TIMESTAMP_LENGTH: usize = "2017-01-03T12:34:56.789Z".len();
    let text = ascii_digits(text).replace("\\:", ":");
    let mut fields = DateParser { rest: &text };
    match text.encode_utf16().count() {
        DATE_LENGTH => {
            let days = fields.date()?;
            with_schema(&DATE, Value::Date(i32::try_from(days).ok()?))
        }
        TIME_LENGTH => {
            let millis = fields.time()?;
            with_schema(&TIME, i32::try_from(millis).map_or(Value::Timestamp(millis), Value::Time))
        }
        TIMESTAMP_LENGTH => {
            let days = fields.date()?;
            fields.literal("T")?;
            with_schema(&TIMESTAMP, Value::Timestamp(days.checked_mul(DAY_MS)?.checked_add(fields.time()?)?))
        }
        _ => None,
    }
}

/// Parses date fields like a lenient `SimpleDateFormat`: numbers may have any length and leading whitespace, and month
/// 13 is January of the next year.
struct DateParser<'a> {
    rest: &'a str,
}

impl DateParser<'_> {
    fn date(&mut self) -> Option<i64> {
        let year = self.number()?;
        self.literal("-")?;
        let month = self.number()?;
        self.literal("-")?;
        Some(days_from_civil(year, month, self.number()?))
    }

    fn time(&mut self) -> Option<i64> {
        let hours = self.number()?;
        self.literal(":")?;
        let minutes = self.number()?;
        self.literal(":")?;
        let seconds = self.number()?;
        self.literal(".")?;
        let millis = self.number()?;
        self.literal("Z")?;
        Some(((hours * 60 + minutes) * 60 + seconds) * 1000 + millis)
    }

    /// Parses one numeric field. The input has at most 24 characters. A number that exceeds 32 bits is not part of a
    /// valid date.
    fn number(&mut self) -> Option<i64> {
        let text = self.rest.trim_start_matches([' ', '\t']);
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let digits = unsigned.len() - unsigned.trim_start_matches(|char: char| char.is_ascii_digit()).len();
        let (number, rest) = text.split_at(text.len() - unsigned.len() + digits);
        self.rest = rest;
        number.parse::<i32>().ok().map(i64::from)
    }

    fn literal(&mut self, literal: &str) -> Option<()> {
        self.rest = self.rest.strip_prefix(literal)?;
        Some(())
    }
}

/// Formats a value as a string, or returns `None` for null.
pub fn convert_to_string(value: &Value) -> connect_api::Result<Option<String>> {
    format(value, NullPolicy::Replace)
}

/// Like [`convert_to_string`], but keeps the nulls in a struct, and the date of an instant before 1970.
pub fn format_losslessly(value: &Value) -> connect_api::Result<Option<String>> {
    match *value {
        Value::Date(days @ ..=0) => Ok(Some(format_instant(i64::from(days) * DAY_MS))),
        Value::Timestamp(millis @ ..0) => Ok(Some(format_instant(millis))),
        _ => format(value, NullPolicy::KeepInData),
    }
}

fn format(value: &Value, nulls: NullPolicy) -> connect_api::Result<Option<String>> {
    if value.is_null() {
        return Ok(None);
    }
    let mut out = String::new();
    append(&mut out, value, nulls, 0)?;
    Ok(Some(out))
}

fn append(out: &mut String, value: &Value, nulls: NullPolicy, depth: usize) -> connect_api::Result<()> {
    if depth > MAX_DEPTH {
        return Err(ConnectError::data(format!("the value is nested deeper than {MAX_DEPTH} levels")));
    }
    let is_nested = depth > 0;
    match value {
        Value::String(text) if is_nested => append_quoted(out, text),
        Value::String(text) => out.push_str(text),
        Value::Bytes(bytes) if is_nested => append_quoted(out, &STANDARD.encode(bytes)),
        Value::Bytes(bytes) => out.push_str(&STANDARD.encode(bytes)),
        Value::Array(items) => {
            append_all(out, ['[', ']'], items.iter(), |out, item| append(out, item, nulls, depth + 1))?
        }
        Value::Map(entries) => append_all(out, ['{', '}'], entries.iter(), |out, (key, value)| {
            append(out, key, nulls, depth + 1)?;
            out.push(':');
            append(out, value, nulls, depth + 1)
        })?,
        Value::Struct(data) => {
            let fields = data.schema().fields().iter().zip(data.values());
            append_all(out, ['{', '}'], fields, |out, (field, value)| {
                append_quoted(out, &field.name);
                out.push(':');
                append(out, nulls.apply(&field.schema, value), nulls, depth + 1)
            })?;
        }
        Value::Date(days) => append_temporal(out, i64::from(*days) * DAY_MS),
        Value::Time(millis) => append_temporal(out, (*millis).into()),
        Value::Timestamp(millis) => append_temporal(out, *millis),
        // Writing to a `String` cannot fail. For the remaining types, `Display` already matches Java.
        plain => drop(write!(out, "{plain}")),
    }
    Ok(())
}

fn append_all<T>(
    out: &mut String,
    [open, close]: [char; 2],
    items: impl Iterator<Item = T>,
    mut append: impl FnMut(&mut String, T) -> connect_api::Result<()>,
) -> connect_api::Result<()> {
    out.push(open);
    for (index, item) in items.enumerate() {
        if index > 0 {
            out.push(',');
        }
        append(out, item)?;
    }
    out.push(close);
    Ok(())
}

fn append_quoted(out: &mut String, text: &str) {
    out.push('"');
    for char in text.chars() {
        if matches!(char, '"' | '\\') {
            out.push('\\');
        }
        out.push(char);
    }
    out.push('"');
}

/// Formats milliseconds since the epoch. A value below one day, even a negative value, is formatted as a time.
fn append_temporal(out: &mut String, millis: i64) {
    out.push_str(&if millis < DAY_MS { format_time(millis) } else { format_instant(millis) });
}

/// Formats a whole number of days as a date, and anything else as a timestamp.
fn format_instant(millis: i64) -> String {
    let (year, month, day) = civil_date(millis.div_euclid(DAY_MS));
    // Java has no year 0 or negative years: it prints year 0 as 1 (BC), year -1 as 2, and so on.
    let year = if year <= 0 { 1 - year } else { year };
    let date = format!("{year:04}-{month:02}-{day:02}");

    if millis % DAY_MS == 0 { date } else { format!("{date}T{}", format_time(millis)) }
}

fn format_time(millis: i64) -> String {
    let millis = millis.rem_euclid(DAY_MS);
    let seconds = millis / 1000;

    format!("{:02}:{:02}:{:02}.{:03}Z", seconds / 3600, seconds / 60 % 60, seconds % 60, millis % 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_round_trip_through_strings() {
        let values: Vec<Value> = vec![
            Value::Int8(-3),
            Value::Float32(1.5),
            Value::Boolean(true),
            Value::Date(20_000),
            Value::Time(1),
            Value::Timestamp(1_483_425_001_864),
            vec![Value::text("a"), Value::text("b")].into(),
            vec![(Value::text("k"), Value::Int16(300))].into(),
        ];
        for value in values {
            assert_eq!(parse_string(&convert_to_string(&value).unwrap().unwrap()).value, value);
        }
    }

    #[test]
    fn unicode_digits_are_parsed() {
        assert_eq!(parse_string("١２٣").value, Value::Int8(123));
        assert_eq!(parse_string("-१.५").value, Value::Float32(-1.5));
        assert_eq!(parse_string("٢٠٢٠-٠١-٠٢").value, Value::Date(18_263));
        assert_eq!(parse_string("[１]").value, vec![Value::Int8(1)].into());
        for text in ["²", "½", "𝟏", "ⅷ", "１x", "\u{0fff}"] {
            assert_eq!(parse_string(text).value, Value::text(text));
        }
    }

    #[test]
    fn mixed_collections_have_no_element_schema() {
        let schema = |text: &str| parse_string(text).schema.unwrap();
        assert_eq!(schema("[1,\"a\"]"), SchemaBuilder::array(None::<SchemaRef>).build());
        assert_eq!(schema("[[],[1]]"), SchemaBuilder::array(schema("[1]")).build());
        assert_eq!(schema("{\"a\":1,\"b\":[]}"), SchemaBuilder::map(schema::STRING.clone(), None::<SchemaRef>).build());
        assert_eq!(schema("{}"), SchemaBuilder::map(None::<SchemaRef>, None::<SchemaRef>).build());
        let inferred = parse_string("[1,\"a\",null,{\"b\":[]}]");
        inferred.schema.unwrap().validate(&inferred.value).unwrap();
    }

    #[test]
    #[ignore = "slow: runs in .ci/full"]
    fn depth_and_number_length_are_limited() {
        let deep = "[".repeat(100_000);
        assert_eq!(parse_string(&deep).value, Value::text(deep.as_str()));
        let long = "1".repeat(1_000_000);
        assert_eq!(parse_string(&long).value, Value::text(long.as_str()));
        let value = (0..2000).fold(Value::Int8(1), |value, _| vec![value].into());
        assert!(convert_to_string(&value).is_err());
    }

    #[test]
    fn large_exponents_are_not_expanded() {
        assert_eq!(parse_string("1e-2147483647").value, Value::Float32(0.0));
        assert_eq!(parse_string("0e2147483647").value, Value::Int8(0));
        assert!(matches!(parse_string("1e2147483647").value, Value::Decimal(_)));
    }

    #[test]
    fn out_of_range_timestamp_stays_a_string() {
        let text = "2147483647-1-1T1:1:1.11Z";
        assert_eq!(parse_string(text).value, Value::text(text));
    }
}
