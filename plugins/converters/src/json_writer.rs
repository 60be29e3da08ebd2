//! Serializes Connect data and schemas as JSON.

use connect_api::schema::logical;
use connect_api::{Bytes, ConnectError, Result, Schema, SchemaRef, SchemaType, Struct, Value};

use super::json::{DEPTH_IN_ENVELOPE, Options};
use super::json_compression::compress;
use super::json_reader::{dedup_keys, describe};
use super::json_repeats::StructWriteCache;
use super::json_schema::LruCache;
use connect_json::WriteError;
use connect_json::writer::{
    write_array, write_base64, write_bool, write_f32, write_f64, write_i64, write_name, write_object, write_string,
    write_value_at,
};

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// The reason that a value cannot be serialized.
#[derive(Debug)]
pub(super) enum Error {
    Json(WriteError),
    Data(ConnectError),
}

impl From<WriteError> for Error {
    fn from(error: WriteError) -> Self {
        Error::Json(error)
    }
}

impl From<ConnectError> for Error {
    fn from(error: ConnectError) -> Self {
        Error::Data(error)
    }
}

impl From<Error> for ConnectError {
    fn from(error: Error) -> Self {
        match error {
            Error::Json(error) => ConnectError::data("the value cannot be serialized as JSON").caused_by(error),
            Error::Data(error) => error,
        }
    }
}

/// Serializes schemas and caches the results.
#[derive(Debug)]
pub(super) struct SchemaWriter {
    cache: LruCache<SchemaRef, Bytes>,
}

impl SchemaWriter {
    pub(super) fn new(size: usize) -> Self {
        SchemaWriter { cache: LruCache::new(size) }
    }

    /// Appends the JSON for the schema of `value` to an envelope.
    pub(super) fn write(&mut self, out: &mut Vec<u8>, schema: &Schema, value: &Value, options: Options) -> Result<()> {
        let instance = match value {
            Value::Struct(data) if std::ptr::eq(&**data.schema(), schema) => Some(data.schema()),
            _ => None,
        };

        // The schemas of many tables differ in their names, but only deep within their fields.
        let is_equal = |known: &SchemaRef| known.name() == schema.name() && **known == *schema;

        // Records usually share one schema instance, and comparing two equal structs' schemas is slow.
        let is_match = |known: &SchemaRef| match instance {
            Some(instance) => SchemaRef::ptr_eq(known, instance),
            None => is_equal(known),
        };
        if let Some(json) = self.cache.get(is_match) {
            out.extend_from_slice(json);
            return Ok(());
        }

        // A new instance takes over the entry of an equal schema.
        let json = match self.cache.remove(is_equal) {
            Some((_, json)) => json,
            None => serialize_schema(schema, options)?,
        };
        out.extend_from_slice(&json);

        self.cache.insert(instance.cloned().unwrap_or_else(|| SchemaRef::new(schema.clone())), json);
        Ok(())
    }
}

fn serialize_schema(schema: &Schema, options: Options) -> Result<Bytes> {
    let mut json = Vec::new();
    write_schema(&mut json, schema, None, options, DEPTH_IN_ENVELOPE)?;

    let compressed = if options.compress_schemas { compress(&json) } else { None };
    Ok(compressed.unwrap_or(json).into())
}

/// The properties of a serialized schema, in the order in which Java writes them.
enum SchemaProperty<'a> {
    Type(&'static str),
    Inner(&'static str, Option<&'a Schema>),
    Fields,
    Optional,
    Name(&'a str),
    Version(i32),
    Doc(&'a str),
    Parameters,
    Default(&'a Value),
    Field(&'a str),
}

fn write_schema(
    out: &mut Vec<u8>,
    schema: &Schema,
    field_name: Option<&str>,
    options: Options,
    depth: usize,
) -> std::result::Result<(), Error> {
    let mut properties = Vec::with_capacity(8);
    properties.push(SchemaProperty::Type(type_name(schema.schema_type())));
    match schema.schema_type() {
        SchemaType::Array(items) => properties.push(SchemaProperty::Inner("items", items.as_deref())),
        SchemaType::Map(keys, values) => {
            properties.extend([
                SchemaProperty::Inner("keys", keys.as_deref()),
                SchemaProperty::Inner("values", values.as_deref()),
            ]);
        }
        SchemaType::Struct(_) => properties.push(SchemaProperty::Fields),
        _ => {}
    }
    properties.push(SchemaProperty::Optional);
    properties.extend(schema.name().map(SchemaProperty::Name));
    properties.extend(schema.version().map(SchemaProperty::Version));
    properties.extend(schema.doc().map(SchemaProperty::Doc));
    if !schema.parameters().is_empty() {
        properties.push(SchemaProperty::Parameters);
    }
    properties.extend(schema.default_value().map(SchemaProperty::Default));
    properties.extend(field_name.map(SchemaProperty::Field));
    write_object(out, depth, properties, |out, property, depth| write_property(out, schema, property, options, depth))
}

fn write_property(
    out: &mut Vec<u8>,
    schema: &Schema,
    property: SchemaProperty<'_>,
    options: Options,
    depth: usize,
) -> std::result::Result<(), Error> {
    fn write_text(out: &mut Vec<u8>, name: &str, text: &str) {
        write_name(out, name);
        write_string(out, text);
    }
    match property {
        SchemaProperty::Type(name) => write_text(out, "type", name),
        SchemaProperty::Inner(name, inner) => {
            write_name(out, name);
            match inner {
                Some(inner) => write_schema(out, inner, None, options, depth)?,
                None => out.extend_from_slice(b"null"),
            }
        }
        SchemaProperty::Fields => {
            write_name(out, "fields");
            write_array(out, depth, schema.fields(), |out, field, depth| {
                write_schema(out, &field.schema, Some(&field.name), options, depth)
            })?;
        }
        SchemaProperty::Optional => {
            write_name(out, "optional");
            write_bool(out, schema.is_optional());
        }
        SchemaProperty::Name(name) => write_text(out, "name", name),
        SchemaProperty::Version(version) => {
            write_name(out, "version");
            write_i64(out, version.into());
        }
        SchemaProperty::Doc(doc) => write_text(out, "doc", doc),
        SchemaProperty::Parameters => {
            write_name(out, "parameters");
            write_object(out, depth, schema.parameters_in_order(), |out, (name, value), _| {
                write_text(out, name, value);
                Ok::<(), Error>(())
            })?;
        }
        SchemaProperty::Default(value) => {
            write_name(out, "default");
            write_value(out, Some(schema), value, options, depth)?;
        }
        SchemaProperty::Field(name) => write_text(out, "field", name),
    }
    Ok(())
}

fn type_name(schema_type: &SchemaType) -> &'static str {
    match schema_type {
        SchemaType::Int8 => "int8",
        SchemaType::Int16 => "int16",
        SchemaType::Int32 => "int32",
        SchemaType::Int64 => "int64",
        SchemaType::Float32 => "float",
        SchemaType::Float64 => "double",
        SchemaType::Boolean => "boolean",
        SchemaType::String => "string",
        SchemaType::Bytes => "bytes",
        SchemaType::Array(_) => "array",
        SchemaType::Map(..) => "map",
        SchemaType::Struct(_) => "struct",
    }
}

/// Like [`write_value`], for the whole value of a record. A cache is only valid for one depth and set of options.
pub(super) fn write_payload(
    out: &mut Vec<u8>,
    schema: Option<&Schema>,
    value: &Value,
    options: Options,
    depth: usize,
    cache: &mut StructWriteCache,
) -> std::result::Result<(), Error> {
    match (schema, value) {
        (Some(schema), Value::Struct(data))
            if matches!((schema.logical(), schema.schema_type()), (None, SchemaType::Struct(_))) =>
        {
            write_struct(out, schema, data, options, depth, Some(cache))
        }
        _ => write_value(out, schema, value, options, depth),
    }
}

/// Appends the JSON for a value that is nested in `depth` arrays and objects.
pub(super) fn write_value(
    out: &mut Vec<u8>,
    schema: Option<&Schema>,
    value: &Value,
    options: Options,
    depth: usize,
) -> std::result::Result<(), Error> {
    let Some(schema) = schema else { return Ok(write_value_at(out, value, depth)?) };
    if value.is_null() {
        return match options.nulls.replacement(schema) {
            Some(default) if !default.is_null() => write_value(out, Some(schema), default, options, depth),
            _ if schema.is_optional() => {
                out.extend_from_slice(b"null");
                Ok(())
            }
            _ => Err(ConnectError::data(format!("found null where {} is required", describe(schema))).into()),
        };
    }
    if let Some(written) = write_logical(out, schema, value, options) {
        return Ok(written?);
    }
    match (schema.schema_type(), value) {
        (SchemaType::Boolean, Value::Boolean(_))
        | (SchemaType::Int8, Value::Int8(_))
        | (SchemaType::Int16, Value::Int16(_))
        | (SchemaType::Int32, Value::Int32(_))
        | (SchemaType::Int64, Value::Int64(_))
        | (SchemaType::String, Value::String(_)) => Ok(write_value_at(out, value, depth)?),
        (SchemaType::Float32, Value::Float32(number)) => {
            write_f32(out, *number);
            Ok(())
        }
        (SchemaType::Float64, Value::Float64(number)) => {
            write_f64(out, *number);
            Ok(())
        }
        (SchemaType::Bytes, Value::Bytes(bytes)) => {
            write_base64(out, bytes);
            Ok(())
        }
        (SchemaType::Array(schema), Value::Array(items)) => {
            write_array(out, depth, items.iter(), |out, item, depth| {
                write_value(out, schema.as_deref(), item, options, depth)
            })
        }
        (SchemaType::Map(Some(keys), values), Value::Map(entries)) => {
            write_map(out, keys, values.as_deref(), entries, options, depth)
        }
        // Java also fails here, because it checks the key type even if the map is empty.
        (SchemaType::Map(None, _), Value::Map(_)) => {
            Err(ConnectError::data("the map schema does not specify a key type").into())
        }
        (SchemaType::Struct(_), Value::Struct(data)) => write_struct(out, schema, data, options, depth, None),
        _ => Err(type_mismatch_error(schema, value).into()),
    }
}

fn write_map(
    out: &mut Vec<u8>,
    key_schema: &Schema,
    value_schema: Option<&Schema>,
    entries: &[(Value, Value)],
    options: Options,
    depth: usize,
) -> std::result::Result<(), Error> {
    if *key_schema.schema_type() != SchemaType::String {
        return write_array(out, depth, entries, |out, (key, value), depth| {
            write_array(out, depth, [(Some(key_schema), key), (value_schema, value)], |out, (schema, value), depth| {
                write_value(out, schema, value, options, depth)
            })
        });
    }
    if let Some(merged_entries) = merge_null_key(key_schema, entries, options) {
        if options.strict {
            return Err(ConnectError::data("the null key of a map collides with another key in JSON").into());
        }
        return write_map(out, key_schema, value_schema, &merged_entries, options, depth);
    }
    write_object(out, depth, entries, |out, (key, value), depth| {
        let key = options.nulls.apply(key_schema, key);
        // If the key schema is a STRING with the name of a logical type, no string key matches it.
        let is_logical =
            matches!(key_schema.name(), Some(logical::DECIMAL | logical::DATE | logical::TIME | logical::TIMESTAMP));
        match key {
            Value::String(_) if is_logical => return Err(type_mismatch_error(key_schema, key).into()),
            Value::String(text) => write_name(out, text),
            // Java writes a null key as the string "null".
            Value::Null if key_schema.is_optional() => write_name(out, "null"),
            other => return Err(type_mismatch_error(key_schema, other).into()),
        }
        write_value(out, value_schema, value, options, depth)
    })
}

/// If a null key would be serialized with the same name as another key, returns the entries with those two keys merged
/// into one entry, which has the later value. Returns `None` for all other maps.
fn merge_null_key(key_schema: &Schema, entries: &[(Value, Value)], options: Options) -> Option<Vec<(Value, Value)>> {
    if !entries.iter().any(|(key, _)| key.is_null()) {
        return None;
    }
    let default = options.nulls.replacement(key_schema).filter(|default| !default.is_null());
    let name = match default {
        Some(default) => default.clone(),
        None if key_schema.is_optional() => Value::text("null"),
        None => return None,
    };
    if !entries.iter().any(|(key, _)| *key == name) {
        return None;
    }
    let replace_null_key =
        |(key, value): &(Value, Value)| (if key.is_null() { name.clone() } else { key.clone() }, value.clone());
    Some(dedup_keys(entries.iter().map(replace_null_key).collect()))
}

fn write_struct(
    out: &mut Vec<u8>,
    schema: &Schema,
    data: &Struct,
    options: Options,
    depth: usize,
    mut cache: Option<&mut StructWriteCache>,
) -> std::result::Result<(), Error> {
    if !std::ptr::eq(&**data.schema(), schema) && **data.schema() != *schema {
        return Err(ConnectError::data(format!(
            "the struct's schema differs from the expected schema {}",
            describe(schema)
        ))
        .into());
    }
    write_object(out, depth, schema.fields().iter().zip(data.values()), |out, (field, value), depth| {
        write_name(out, &field.name);

        // Fast paths for the most common fields.
        match (field.schema.logical(), field.schema.schema_type(), value) {
            (None, SchemaType::String, Value::String(text)) => write_string(out, text),
            (None, SchemaType::Int64, Value::Int64(number)) => write_i64(out, *number),
            (None, SchemaType::Int32, Value::Int32(number)) => write_i64(out, (*number).into()),
            (None, SchemaType::Struct(_), Value::Struct(nested)) => {
                let write = |out: &mut Vec<u8>| write_struct(out, &field.schema, nested, options, depth, None);
                match &mut cache {
                    Some(cache) => cache.write(out, nested, write)?,
                    None => write(out)?,
                }
            }
            _ => write_value(out, Some(&field.schema), value, options, depth)?,
        }
        Ok(())
    })
}

/// Writes a logical value, or returns `None` if the schema name is not a logical type. As in Java, the schema's name
/// alone identifies a logical type.
fn write_logical(out: &mut Vec<u8>, schema: &Schema, value: &Value, options: Options) -> Option<Result<()>> {
    Some(match schema.name()? {
        logical::DECIMAL => write_decimal(out, schema, value, options),
        logical::DATE => epoch_millis(schema, value).and_then(|millis| match millis % DAY_MS {
            0 if options.strict && i32::try_from(millis / DAY_MS).is_err() => {
                Err(ConnectError::data("the number of days in a Date does not fit in INT32"))
            }
            0 => {
                // Days beyond the range of an INT32 wrap around, as in Java.
                write_i64(out, ((millis / DAY_MS) as i32).into());
                Ok(())
            }
            _ => Err(ConnectError::data("a Date must not have a time of day")),
        }),
        logical::TIME => epoch_millis(schema, value).and_then(|millis| match millis {
            0..=DAY_MS => {
                write_i64(out, millis);
                Ok(())
            }
            _ => Err(ConnectError::data(format!("a Time must be between 0 and {DAY_MS} ms, but is {millis}"))),
        }),
        logical::TIMESTAMP => epoch_millis(schema, value).map(|millis| write_i64(out, millis)),
        _ => return None,
    })
}

/// Returns the milliseconds since 1970 of a Date, Time or Timestamp. Java represents all three as `java.util.Date`.
fn epoch_millis(schema: &Schema, value: &Value) -> Result<i64> {
    match value {
        Value::Date(days) => Ok(i64::from(*days) * DAY_MS),
        Value::Time(millis) => Ok((*millis).into()),
        Value::Timestamp(millis) => Ok(*millis),
        other => Err(type_mismatch_error(schema, other)),
    }
}

fn write_decimal(out: &mut Vec<u8>, schema: &Schema, value: &Value, options: Options) -> Result<()> {
    let Value::Decimal(number) = value else { return Err(type_mismatch_error(schema, value)) };
    if options.numeric_decimals {
        out.extend_from_slice(number.to_string().as_bytes());
        return Ok(());
    }
    let scale = logical::scale_of(schema)?;
    if number.scale != scale {
        return Err(ConnectError::data(format!(
            "the Decimal has scale {}, but its schema has scale {scale}",
            number.scale
        )));
    }
    write_base64(out, &number.unscaled.to_signed_bytes_be());
    Ok(())
}

/// Builds a type mismatch error. The message omits the value, because errors are logged and the value may be
/// confidential.
fn type_mismatch_error(schema: &Schema, value: &Value) -> ConnectError {
    let found = value.type_name();
    ConnectError::data(format!("the schema type is {}, but the value is {found}", describe(schema)))
}
