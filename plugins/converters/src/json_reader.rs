//! Converts JSON to Connect data according to a schema.

use std::cell::Cell;
use std::collections::HashMap;
use std::collections::hash_map::Entry;

use connect_api::schema::logical;
use connect_api::{ConnectError, Decimal, Result, Schema, SchemaRef, SchemaType, Struct, Value};

use super::json::{DEPTH_IN_ENVELOPE, Options};
use super::json_repeats::StructReadCache;
use super::json_strict;
use super::nulls::NullPolicy;
use connect_json::{Json, Parser};

const DAY_MS: i32 = 24 * 60 * 60 * 1000;
/// The maximum total number of struct fields that a record may omit. Omitted fields still take memory, so a few bytes
/// of input could otherwise cause a huge allocation.
const MISSING_FIELDS_MAX: usize = 5_000_000;

/// Converts a JSON value according to `schema`. Unless `options.strict` is set, values of the wrong JSON type become 0,
/// false or null wherever Java allows it.
pub(super) fn read_value(schema: &SchemaRef, json: Json, options: Options) -> Result<Value> {
    read(schema, json, &ReadContext::new(schema, options))
}

/// Parses and converts a payload in one pass, with the same result as [`read_value`]. Returns `None` unless the payload
/// is valid and laid out as the converter writes it: with all fields in order, and without whitespace.
pub(super) fn read_canonical(
    schema: &SchemaRef,
    parser: &mut Parser<'_>,
    options: Options,
    source_cache: &mut StructReadCache,
) -> Option<Value> {
    let context = &ReadContext::new(schema, options);
    if !is_struct_next(schema, parser) {
        return parse(schema, parser, context, DEPTH_IN_ENVELOPE);
    }

    let depth = DEPTH_IN_ENVELOPE + 1;
    parse_fields(schema, parser, |name, schema, parser| {
        if name == "source" && is_struct_next(schema, parser) {
            source_cache.read(parser, |parser| parse_struct(schema, parser, context, depth))
        } else {
            parse(schema, parser, context, depth)
        }
    })
}

fn is_struct_next(schema: &Schema, parser: &Parser<'_>) -> bool {
    matches!((schema.logical(), schema.schema_type(), parser.peek()), (None, SchemaType::Struct(_), Some(b'{')))
}

#[inline(always)]
fn parse(schema: &SchemaRef, parser: &mut Parser<'_>, context: &ReadContext, depth: usize) -> Option<Value> {
    match (schema.logical(), schema.schema_type(), parser.peek()?) {
        (None, SchemaType::String, b'"') => parser.string().map(Value::String),
        (None, SchemaType::Int64, b'-' | b'0'..=b'9') => parser.integer().map(Value::Int64),
        (None, SchemaType::Int32, b'-' | b'0'..=b'9') => parser.integer()?.try_into().ok().map(Value::Int32),
        (None, SchemaType::Struct(_), b'{') => parse_struct(schema, parser, context, depth),
        (_, _, b'n') if schema.is_optional() && schema.default_value().is_none() => {
            parser.skip(b"null").then_some(Value::Null)
        }
        _ => {
            let value = read(schema, parser.value(depth)?, context).ok()?;
            check_nulls(schema, &value).is_ok().then_some(value)
        }
    }
}

fn parse_struct(schema: &SchemaRef, parser: &mut Parser<'_>, context: &ReadContext, depth: usize) -> Option<Value> {
    parse_fields(schema, parser, |_, schema, parser| parse(schema, parser, context, depth + 1))
}

fn parse_fields(
    schema: &SchemaRef,
    parser: &mut Parser<'_>,
    mut parse_value: impl FnMut(&str, &SchemaRef, &mut Parser<'_>) -> Option<Value>,
) -> Option<Value> {
    let mut values = Vec::with_capacity(schema.fields().len());

    parser.token(b'{')?;
    for field in schema.fields() {
        if !values.is_empty() {
            parser.token(b',')?;
        }
        parser.name(&field.name)?;
        values.push(parse_value(&field.name, &field.schema, parser)?);
    }
    parser.token(b'}')?;

    Struct::from_values(schema.clone(), values).ok().map(Value::from)
}

/// State shared by all nested values of one record.
struct ReadContext {
    options: Options,
    is_change_event: bool,
    /// How many more fields the record may omit.
    missing_fields_left: Cell<usize>,
}

impl ReadContext {
    fn new(schema: &Schema, options: Options) -> Self {
        let name = schema.name().unwrap_or_default();
        let is_change_event = [".Envelope", ".Key", ".Value"].into_iter().any(|suffix| name.ends_with(suffix));

        ReadContext { options, is_change_event, missing_fields_left: Cell::new(MISSING_FIELDS_MAX) }
    }
}

/// Java writes NaN and the infinities as strings, but reads those as zero. That would damage the copy of a database, so
/// change events keep them even without `strict`.
fn not_finite(json: &Json, context: &ReadContext) -> Option<f32> {
    json_strict::not_finite(json).filter(|_| context.options.strict || context.is_change_event)
}

fn read_null(schema: &Schema, nulls: NullPolicy) -> Result<Value> {
    match nulls.replacement(schema) {
        Some(default) => Ok(default.clone()),
        None if schema.is_optional() => Ok(Value::Null),
        None => Err(ConnectError::data(format!("found null where {} is required", describe(schema)))),
    }
}

fn read(schema: &SchemaRef, json: Json, context: &ReadContext) -> Result<Value> {
    if matches!(json, Json::Null) {
        return read_null(schema, context.options.nulls);
    }
    if context.options.strict {
        json_strict::check(schema, &json)?;
    }
    if let Some(logical) = read_logical(schema, &json) {
        return logical;
    }
    Ok(match schema.schema_type() {
        SchemaType::Boolean => Value::Boolean(matches!(json, Json::Boolean(true))),
        SchemaType::Int8 => Value::Int8(json.to_i64_wrapping() as i8),
        SchemaType::Int16 => Value::Int16(json.to_i64_wrapping() as i16),
        SchemaType::Int32 => Value::Int32(json.to_i64_wrapping() as i32),
        SchemaType::Int64 => Value::Int64(json.to_i64_wrapping()),
        SchemaType::Float32 => Value::Float32(not_finite(&json, context).unwrap_or_else(|| json.to_f32())),
        SchemaType::Float64 => Value::Float64(not_finite(&json, context).map_or_else(|| json.to_f64(), f64::from)),
        SchemaType::String => match json {
            Json::String(text) => Value::String(text),
            _ => Value::Null,
        },
        SchemaType::Bytes => match json {
            Json::String(text) => Value::Bytes(decode_base64(&text)?.into()),
            _ => Value::Null,
        },
        SchemaType::Array(Some(items)) => read_array(items, json, context)?,
        SchemaType::Map(Some(keys), Some(values)) => read_map(keys, values, json, context)?,
        SchemaType::Array(_) | SchemaType::Map(..) => {
            return Err(ConnectError::data(format!(
                "the schema {} does not specify its element types",
                describe(schema)
            )));
        }
        SchemaType::Struct(_) => read_struct(schema, json, context)?,
    })
}

/// Reads a logical value, or returns `None` if the schema name is not a logical type. As in Java, the schema's name
/// alone identifies a logical type.
fn read_logical(schema: &Schema, json: &Json) -> Option<Result<Value>> {
    Some(match schema.name()? {
        logical::DECIMAL => read_decimal(schema, json),
        logical::DATE => read_i32(json, "Date").map(Value::Date),
        logical::TIME => read_i32(json, "Time").and_then(|millis| match millis {
            0..=DAY_MS => Ok(Value::Time(millis)),
            _ => Err(ConnectError::data(format!("a Time must be between 0 and {DAY_MS} ms, but is {millis}"))),
        }),
        logical::TIMESTAMP => match json {
            Json::Integer(_) | Json::BigInteger(_) => Ok(Value::Timestamp(json.to_i64_wrapping())),
            other => Err(type_error("an integer for a Timestamp", other)),
        },
        _ => return None,
    })
}

fn read_i32(json: &Json, type_name: &str) -> Result<i32> {
    match json {
        Json::Integer(number) => i32::try_from(*number).ok(),
        _ => None,
    }
    .ok_or_else(|| type_error(&format!("a 32-bit integer for a {type_name}"), json))
}

fn read_decimal(schema: &Schema, json: &Json) -> Result<Value> {
    if let Some(number) = json.to_decimal() {
        return Ok(number.into());
    }
    let Json::String(text) = json else { return Err(type_error("a number or base64 for a Decimal", json)) };
    let bytes = decode_base64(text)?;
    Ok(Decimal::from_bytes(&bytes, logical::scale_of(schema)?)?.into())
}

/// Reads an array. An object yields its values, and any other JSON value yields an empty array.
fn read_array(item_schema: &SchemaRef, json: Json, context: &ReadContext) -> Result<Value> {
    let values: Result<Vec<Value>> = match json {
        Json::Array(elements) => elements.into_iter().map(|element| read(item_schema, element, context)).collect(),
        Json::Object(fields) => fields.into_iter().map(|(_, element)| read(item_schema, element, context)).collect(),
        _ => Ok(Vec::new()),
    };
    values.map(Value::from)
}

fn read_map(key_schema: &SchemaRef, value_schema: &SchemaRef, json: Json, context: &ReadContext) -> Result<Value> {
    if *key_schema.schema_type() == SchemaType::String {
        let Json::Object(fields) = json else { return Err(type_error("an object for a map with STRING keys", &json)) };
        let entry = |(name, value)| Ok((Value::String(name), read(value_schema, value, context)?));
        return fields.into_iter().map(entry).collect::<Result<Vec<_>>>().map(Value::from);
    }
    let Json::Array(pairs) = json else { return Err(type_error("an array of pairs for a map", &json)) };
    let mut entries = Vec::with_capacity(pairs.len());
    for pair in pairs {
        let Json::Array(pair) = pair else {
            return Err(type_error("a [key, value] array for a map entry", &pair));
        };
        let [key, value] = <[Json; 2]>::try_from(pair).map_err(|pair| {
            let found = pair.len();
            ConnectError::data(format!("a map entry must be a [key, value] array, but has {found} elements"))
        })?;
        entries.push((read(key_schema, key, context)?, read(value_schema, value, context)?));
    }
    Ok(dedup_keys(entries).into())
}

/// Removes duplicate keys. The last value wins.
pub(super) fn dedup_keys(entries: Vec<(Value, Value)>) -> Vec<(Value, Value)> {
    let mut positions: HashMap<Value, usize> = HashMap::with_capacity(entries.len());
    let mut unique: Vec<(Value, Value)> = Vec::with_capacity(entries.len());
    for (key, value) in entries {
        match positions.entry(key) {
            Entry::Occupied(slot) => unique[*slot.get()].1 = value,
            Entry::Vacant(slot) => {
                unique.push((slot.key().clone(), value));
                slot.insert(unique.len() - 1);
            }
        }
    }
    unique
}

/// Reads a struct. Fields that are not in the schema are ignored, and absent fields get their defaults.
fn read_struct(schema: &SchemaRef, json: Json, context: &ReadContext) -> Result<Value> {
    let Json::Object(mut object) = json else { return Err(type_error("an object for a struct", &json)) };
    let missing = schema.fields().len().saturating_sub(object.len());
    let remaining = context.missing_fields_left.get().checked_sub(missing).ok_or_else(|| {
        ConnectError::data(format!(
            "the structs in the record omit more than {MISSING_FIELDS_MAX} fields of their schemas"
        ))
    })?;
    context.missing_fields_left.set(remaining);
    let mut values = Vec::with_capacity(schema.fields().len());
    for (index, field) in schema.fields().iter().enumerate() {
        let add_field_name =
            |error: ConnectError| ConnectError::new(error.kind(), format!("field {}: {error}", field.name));
        let value = match object.take_with_hint(index, &field.name) {
            Some(json) => read(&field.schema, json, context),
            None => read_null(&field.schema, context.options.nulls.outside_data()),
        };
        let value = value.map_err(add_field_name)?;
        check_nulls(&field.schema, &value).map_err(add_field_name)?;
        values.push(value);
    }
    Ok(Struct::from_values(schema.clone(), values)?.into())
}

/// Rejects nulls where the schema requires a value. `read` can produce one from a value of the wrong JSON type. As in
/// Java, this check applies only to struct fields and default values. No other checks are needed, because `read` only
/// produces values of the right type.
pub(super) fn check_nulls(schema: &Schema, value: &Value) -> Result<()> {
    match (value, schema.schema_type()) {
        (Value::Null, _) if !schema.is_optional() => {
            Err(ConnectError::data(format!("found null where {} is required", describe(schema))))
        }
        (Value::Array(items), SchemaType::Array(Some(schema))) => {
            items.iter().try_for_each(|item| check_nulls(schema, item))
        }
        (Value::Map(entries), SchemaType::Map(Some(keys), Some(values))) => {
            entries.iter().try_for_each(|(key, value)| {
                check_nulls(keys, key)?;
                check_nulls(values, value)
            })
        }
        _ => Ok(()),
    }
}

/// Decodes base64 like Jackson's default decoder: padding is required, whitespace is allowed between groups of four,
/// and data may continue after padding.
fn decode_base64(text: &str) -> Result<Vec<u8>> {
    let error = || ConnectError::data("the string is not valid base64");
    let digit = |byte: u8| {
        Some(u32::from(match byte {
            b'A'..=b'Z' => byte - b'A',
            b'a'..=b'z' => byte - b'a' + 26,
            b'0'..=b'9' => byte - b'0' + 52,
            b'+' => 62,
            b'/' => 63,
            _ => return None,
        }))
    };
    let mut out = Vec::with_capacity(text.len() / 4 * 3);
    let mut rest = text.as_bytes();
    loop {
        while let [0..=b' ', tail @ ..] = rest {
            rest = tail;
        }
        let (group, tail) = match rest {
            [] => return Ok(out),
            [first, second, third, fourth, tail @ ..] => ([*first, *second, *third, *fourth], tail),
            _ => return Err(error()),
        };
        rest = tail;
        let high = digit(group[0]).zip(digit(group[1])).map(|(first, second)| first << 18 | second << 12);
        let high = high.ok_or_else(error)?;
        match (group[2], group[3]) {
            (b'=', b'=') => out.push((high >> 16) as u8),
            (third, b'=') => {
                let bits = high | digit(third).ok_or_else(error)? << 6;
                out.extend_from_slice(&bits.to_be_bytes()[1..3]);
            }
            (third, fourth) => {
                let low = digit(third).zip(digit(fourth)).map(|(third, fourth)| third << 6 | fourth);
                out.extend_from_slice(&(high | low.ok_or_else(error)?).to_be_bytes()[1..]);
            }
        }
    }
}

/// Describes a schema for error messages.
pub(super) fn describe(schema: &Schema) -> String {
    let kind = schema.schema_type().name();
    match schema.name() {
        Some(name) => format!("{kind} ({name})"),
        None => kind.to_owned(),
    }
}

/// Builds a type mismatch error. The message omits the value, because errors are logged and the value may be
/// confidential.
fn type_error(expected: &str, found: &Json) -> ConnectError {
    let found = match found {
        Json::Null => "null",
        Json::Boolean(_) => "a boolean",
        Json::Integer(_) | Json::BigInteger(_) => "an integer",
        Json::Fraction(_) => "a decimal number",
        Json::String(_) => "a string",
        Json::Array(_) => "an array",
        Json::Object(_) => "an object",
    };
    ConnectError::data(format!("expected {expected} in JSON, but found {found}"))
}

#[cfg(test)]
mod tests {
    use connect_api::schema::OPTIONAL_INT32;
    use connect_api::{Bytes, SchemaBuilder};

    use super::*;

    #[test]
    fn number_of_missing_fields_is_limited() {
        let fields = ["a", "b"].into_iter().map(|name| (name, OPTIONAL_INT32.clone()));
        let item = fields.fold(SchemaBuilder::new_struct(), |builder, (name, schema)| builder.field(name, schema));
        let schema = SchemaBuilder::array(item.build()).build();
        let json = Json::read(&Bytes::from_static(br#"[{},{"a":1},{"a":1,"b":2}]"#)).unwrap().unwrap();
        let options = Options::default();
        let read = |limit| {
            read(
                &schema,
                json.clone(),
                &ReadContext { options, is_change_event: false, missing_fields_left: Cell::new(limit) },
            )
        };
        assert!(read(3).is_ok());
        assert!(read(2).unwrap_err().message().contains("omit more than"));
    }

    #[test]
    fn change_events_keep_infinite_floats_without_strict() {
        for (name, expected) in [("shop.t.Value", f64::NEG_INFINITY), ("other", 0.0)] {
            let schema = SchemaBuilder::new(SchemaType::Float64).name(name).build();
            let value =
                read_value(&schema, Json::String("-Infinity".into()), Options { strict: false, ..Options::default() });

            assert_eq!(value.unwrap(), Value::Float64(expected));
        }
    }
}
