//! Converts default values, which Avro schemas store as JSON.

use std::collections::HashMap;
use std::sync::Arc;

use connect_api::schema::logical;
use connect_api::{ByteString, Schema, SchemaRef, SchemaType, Struct, Value};
use connect_json::number::float_text;
use connect_json::{Json, Object};

use super::from_connect::has_string_keys;
use super::names;
use super::options::Options;
use super::output::{END_OF_BLOCKS, put_bytes, put_count, put_long};
use super::schema::{AvroType, Document, Kind, MAX_DEPTH};

/// The maximum number of values and bytes in one default. A record default includes the defaults of the fields that it
/// omits, so a short schema can describe a huge or infinite value.
const MAX_DEFAULT_SIZE: usize = 1_000_000;

/// Converts a default value to JSON. Returns `None` if Avro cannot represent it.
pub fn to_json(schema: &Schema, value: &Value, options: &Options) -> Option<Json> {
    let inner = |schema: Option<&SchemaRef>, value: &Value| to_json(schema?, value, options);
    Some(match (schema.schema_type(), logical::to_physical(schema, value).ok()?) {
        (_, Value::Null) => Json::Null,
        (_, Value::Boolean(flag)) => flag.into(),
        (_, value @ (Value::Int8(_) | Value::Int16(_) | Value::Int32(_) | Value::Int64(_))) => value.as_i64()?.into(),
        (_, Value::Float32(number)) if number.is_finite() => Json::Fraction(float_text(number).into()),
        (_, Value::Float32(number)) => f64::from(number).into(),
        (_, Value::Float64(number)) => number.into(),
        (_, Value::String(text)) => text.into(),
        // In JSON, Avro represents each byte as one character.
        (_, Value::Bytes(bytes)) => bytes.iter().map(|byte| char::from(*byte)).collect::<String>().into(),
        (SchemaType::Array(items), Value::Array(values)) => {
            values.iter().map(|value| inner(items.as_ref(), value)).collect::<Option<Vec<Json>>>()?.into()
        }
        (SchemaType::Map(keys, values), Value::Map(entries)) if has_string_keys(keys.as_ref(), options) => {
            let mut object = Object::new();
            for (key, value) in entries.iter() {
                object.insert(key.as_str()?, inner(values.as_ref(), value)?);
            }
            object.into()
        }
        (SchemaType::Struct(fields), Value::Struct(data)) => {
            let mut object = Object::new();
            for (field, value) in fields.iter().zip(data.values()) {
                let name =
                    if options.scrub_invalid_names { names::scrubbed(&field.name).into() } else { field.name.clone() };
                object.insert(name, inner(Some(&field.schema), value)?);
            }
            object.into()
        }
        _ => return None,
    })
}

/// Converts a JSON default to a value of `schema`. The caller sets the result as the schema's default, so `schema` does
/// not have one yet. Returns `None` for null and for a value of the wrong type.
pub fn from_json(schema: &SchemaRef, json: &Json) -> Option<Value> {
    let physical = match (schema.schema_type(), json) {
        (SchemaType::Boolean, Json::Boolean(flag)) => Value::Boolean(*flag),
        (SchemaType::Int8, json) => Value::Int8(integer(json)?),
        (SchemaType::Int16, json) => Value::Int16(integer(json)?),
        (SchemaType::Int32, json) => Value::Int32(integer(json)?),
        (SchemaType::Int64, json) => Value::Int64(integer(json)?),
        (SchemaType::Float32, json) if json.is_number() => Value::Float32(json.to_f32()),
        (SchemaType::Float64, json) if json.is_number() => Value::Float64(json.to_f64()),
        (SchemaType::Float32, Json::String(text)) => Value::Float32(text.parse().ok()?),
        (SchemaType::Float64, Json::String(text)) => Value::Float64(text.parse().ok()?),
        (SchemaType::String, Json::String(text)) => Value::String(text.clone()),
        (SchemaType::Bytes, Json::String(text)) => Value::Bytes(bytes_from_text(text)?.into()),
        (SchemaType::Array(Some(items)), Json::Array(elements)) => {
            elements.iter().map(|json| nested_value(items, json)).collect::<Option<Vec<Value>>>()?.into()
        }
        (SchemaType::Map(_, Some(values)), Json::Object(fields)) => {
            let entry =
                |(name, json): (&ByteString, &Json)| Some((Value::String(name.clone()), nested_value(values, json)?));
            fields.iter().map(entry).collect::<Option<Vec<(Value, Value)>>>()?.into()
        }
        (SchemaType::Struct(fields), Json::Object(object)) => {
            let object: HashMap<_, _> = object.iter().collect();
            let field = |field: &connect_api::Field| match object.get(&field.name) {
                Some(json) => nested_value(&field.schema, json),
                None => Some(field.schema.default_value().cloned().unwrap_or_default()),
            };
            let values = fields.iter().map(field).collect::<Option<Vec<Value>>>()?;
            Value::Struct(Arc::new(Struct::from_values(schema.clone(), values).ok()?))
        }
        _ => return None,
    };
    logical::from_physical(schema, physical).ok()
}

/// Converts a nested value of a default, which may be null.
fn nested_value(schema: &SchemaRef, json: &Json) -> Option<Value> {
    if *json == Json::Null { Some(Value::Null) } else { from_json(schema, json) }
}

fn bytes_from_text(text: &str) -> Option<Vec<u8>> {
    text.chars().map(|c| u8::try_from(u32::from(c)).ok()).collect()
}

/// Returns the number if it is an integer that fits in `T`. Some schemas write integers as `1.0`.
pub fn integer<T: TryFrom<i64>>(json: &Json) -> Option<T> {
    let number = json.to_i64_wrapping();
    let is_exact = matches!(json, Json::Integer(_) | Json::Fraction(_)) && json.to_f64() == number as f64;
    T::try_from(number).ok().filter(|_| is_exact)
}

/// Returns the binary encoding of a default, or `None` if it is not a valid value of its type.
pub fn encode(document: &Document, avro: &Arc<AvroType>, json: &Json) -> Option<Vec<u8>> {
    let mut encoder = DefaultEncoder { document, out: Vec::new(), values: 0 };
    encoder.write(avro, json, 0)?;
    Some(encoder.out)
}

struct DefaultEncoder<'a> {
    document: &'a Document,
    out: Vec<u8>,
    values: usize,
}

impl DefaultEncoder<'_> {
    fn write(&mut self, avro: &Arc<AvroType>, json: &Json, depth: usize) -> Option<()> {
        self.values += 1;
        if depth > MAX_DEPTH || self.values + self.out.len() > MAX_DEFAULT_SIZE {
            return None;
        }
        let (document, out) = (self.document, &mut self.out);
        match (&document.resolve(avro).kind, json) {
            (Kind::Union(types), json) => {
                // The default belongs to the first branch that accepts it.
                let start = out.len();
                return types.iter().enumerate().find_map(|(branch, avro)| {
                    self.out.truncate(start);
                    put_count(&mut self.out, branch);
                    self.write(avro, json, depth)
                });
            }
            (Kind::Null, Json::Null) => {}
            (Kind::Boolean, Json::Boolean(flag)) => out.push((*flag).into()),
            (Kind::Int, Json::Integer(number)) => put_long(out, i32::try_from(*number).ok()?.into()),
            (Kind::Long, Json::Integer(number)) => put_long(out, *number),
            (Kind::Float, json) => out.extend_from_slice(&float::<f32>(json)?.to_le_bytes()),
            (Kind::Double, json) => out.extend_from_slice(&float::<f64>(json)?.to_le_bytes()),
            (Kind::String, Json::String(text)) => put_bytes(out, text.as_bytes()),
            (Kind::Bytes, Json::String(text)) => put_bytes(out, &bytes_from_text(text)?),
            (Kind::Fixed(size), Json::String(text)) => {
                out.extend_from_slice(&bytes_from_text(text).filter(|bytes| bytes.len() == *size)?);
            }
            (Kind::Enum(symbols, _), Json::String(text)) => put_count(out, symbols.index(text)?),
            (Kind::Array(items), Json::Array(elements)) => {
                if !elements.is_empty() {
                    put_count(out, elements.len());
                    elements.iter().try_for_each(|json| self.write(items, json, depth + 1))?;
                }
                self.out.push(END_OF_BLOCKS);
            }
            (Kind::Map(values), Json::Object(fields)) => {
                if !fields.is_empty() {
                    put_count(out, fields.len());
                    for (name, json) in fields.iter() {
                        put_bytes(&mut self.out, name.as_bytes());
                        self.write(values, json, depth + 1)?;
                    }
                }
                self.out.push(END_OF_BLOCKS);
            }
            (Kind::Record(fields), Json::Object(object)) => {
                let object: HashMap<_, _> = object.iter().collect();
                for field in fields {
                    let json = object.get(&field.name).copied().or(field.default.as_ref())?;
                    self.write(&field.schema, json, depth + 1)?;
                }
            }
            _ => return None,
        }
        Some(())
    }
}

/// Parses a `float` or `double` from a JSON number, or from the strings for NaN and the infinities. A number that
/// overflows the type is rejected.
pub fn float<T: std::str::FromStr + Copy + Into<f64>>(json: &Json) -> Option<T> {
    let number: T = match json {
        Json::String(text) if matches!(&**text, "NaN" | "Infinity" | "-Infinity") => return text.parse().ok(),
        Json::Integer(number) => number.to_string().parse().ok()?,
        Json::BigInteger(number) => number.to_string().parse().ok()?,
        Json::Fraction(text) => text.parse().ok()?,
        _ => return None,
    };
    number.into().is_finite().then_some(number)
}
