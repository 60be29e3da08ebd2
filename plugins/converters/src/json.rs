//! Implements `org.apache.kafka.connect.json.JsonConverter`, which reads and writes JSON with or without schemas.
//!
//! With `schemas.enable`, each record is an envelope `{"schema":..,"payload":..}`. Without that setting, a record is
//! only the payload, and type information is lost. The converter reproduces Java's leniencies: out-of-range numbers
//! wrap around, a string in place of a number becomes 0, and trailing bytes are ignored. The `strict` setting, which
//! Java does not have, turns such silent changes to a value into errors.

use connect_api::converter::RawHeader;
use connect_api::{
    Bytes, ConfigDef, ConfigKey, ConnectError, Converter, Header, Importance, Plugin, Props, Result, Schema,
    SchemaAndValue, SchemaRef, Type, Validator, Value, Width,
};

use super::json_encoding::to_utf8;
use super::json_schema::SchemaReader;
use super::json_writer::{self, SchemaWriter};
use super::{json_reader, json_strict, settings};
use connect_json::writer::{write_name, write_object, write_value_cached};
use connect_json::{Json, NameCache, ReadError};

/// The Java class name.
pub const CLASS: &str = "org.apache.kafka.connect.json.JsonConverter";

/// The plugin descriptor.
pub const PLUGIN: Plugin = Plugin::converter(CLASS, || Box::<JsonConverter>::default());

/// Whether records are envelopes that include a schema. Defaults to `true`.
pub const SCHEMAS_ENABLE_CONFIG: &str = "schemas.enable";
/// The number of schemas cached in each direction. Defaults to 1000; 0 or less disables the cache.
pub const SCHEMAS_CACHE_SIZE_CONFIG: &str = "schemas.cache.size";
/// How decimals are serialized: `BASE64` (default) or `NUMERIC`, case-insensitive. Both formats can always be read.
pub const DECIMAL_FORMAT_CONFIG: &str = "decimal.format";
/// Whether null is replaced with the schema's default value. Defaults to `true`.
pub const REPLACE_NULL_WITH_DEFAULT_CONFIG: &str = "replace.null.with.default";
/// A Connect schema, in JSON, for all deserialized records, which then contain only the payload (KIP-1054). Requires
/// `schemas.enable`.
pub const SCHEMA_CONTENT_CONFIG: &str = "schema.content";
/// Whether a value that does not fit its type is an error. Defaults to `false`. Java does not have this setting.
pub const STRICT_CONFIG: &str = "strict";

const DEFAULT_CACHE_SIZE: i32 = 1000;
const BASE64: &str = "BASE64";
const NUMERIC: &str = "NUMERIC";
const SCHEMA: &str = "schema";
const PAYLOAD: &str = "payload";
/// Records up to this size are copied out of the scratch buffer. Larger records take ownership of the buffer.
const SCRATCH_BYTES: usize = 4 << 10;

/// The settings shared by serialization and deserialization.
#[derive(Debug, Clone, Copy)]
pub(super) struct Options {
    pub(super) numeric_decimals: bool,
    pub(super) replace_null_with_default: bool,
    /// Whether to reject data that Java would change silently.
    pub(super) strict: bool,
}

impl Default for Options {
    fn default() -> Self {
        Options { numeric_decimals: false, replace_null_with_default: true, strict: false }
    }
}

/// Converts between Connect data and JSON.
#[derive(Debug)]
pub struct JsonConverter {
    schemas_enable: bool,
    options: Options,
    /// The schema from `schema.content`.
    fixed_schema: Option<SchemaRef>,
    schema_reader: SchemaReader,
    schema_writer: SchemaWriter,
    /// Caches of the field names in payloads.
    read_name_cache: Option<NameCache>,
    write_name_cache: Option<NameCache>,
    /// A scratch buffer for serializing records before they are copied to an allocation of the exact size.
    scratch: Vec<u8>,
}

impl Default for JsonConverter {
    fn default() -> Self {
        JsonConverter {
            schemas_enable: true,
            options: Options::default(),
            fixed_schema: None,
            schema_reader: SchemaReader::new(DEFAULT_CACHE_SIZE as usize),
            schema_writer: SchemaWriter::new(DEFAULT_CACHE_SIZE as usize),
            read_name_cache: None,
            write_name_cache: None,
            scratch: Vec::new(),
        }
    }
}

/// Defines the converter's settings (Java: `JsonConverterConfig`).
fn definition() -> ConfigDef {
    use Importance::{High, Low};
    let key = ConfigKey::new;
    let schemas = |key: ConfigKey, order, display: &str| key.group("Schemas", order, Width::Medium, display);
    let serialization =
        |key: ConfigKey, order, display: &str| key.group("Serialization", order, Width::Medium, display);
    let enable = key(SCHEMAS_ENABLE_CONFIG, Type::Boolean, High, "Whether each record includes its schema.");
    let cache = key(
        SCHEMAS_CACHE_SIZE_CONFIG,
        Type::Int,
        High,
        "The maximum number of schemas to cache for reading and for writing.",
    );
    let content =
        key(SCHEMA_CONTENT_CONFIG, Type::String, High, "The schema, in JSON, to use for all records that are read.");
    let decimals =
        key(DECIMAL_FORMAT_CONFIG, Type::String, Low, "Whether decimals are written as base64 strings or as numbers.");
    let replace = key(
        REPLACE_NULL_WITH_DEFAULT_CONFIG,
        Type::Boolean,
        Low,
        "Whether null values are replaced with the default value of their schema.",
    );
    settings::definition()
        .define(schemas(enable.default_value(true), 0, "Schemas in records"))
        .define(schemas(cache.default_value(DEFAULT_CACHE_SIZE), 1, "Schemas remembered"))
        .define(schemas(content.optional(), 2, "Schema of all records"))
        .define(serialization(
            decimals.default_value(BASE64).validator(Validator::one_of_ignoring_case(&[NUMERIC, BASE64])),
            0,
            "Decimals",
        ))
        .define(serialization(replace.default_value(true), 1, "Defaults for nulls"))
}

impl JsonConverter {
    fn write(&mut self, schema: Option<&Schema>, value: &Value) -> Result<Option<Bytes>> {
        if schema.is_none() && value.is_null() {
            return Ok(None);
        }
        let options = self.options;
        let mut out = std::mem::take(&mut self.scratch);
        out.reserve(SCRATCH_BYTES);
        if self.schemas_enable {
            let schema_json = match schema {
                Some(schema) => self.schema_writer.json(schema, value, options)?,
                None => Bytes::from_static(b"null"),
            };
            write_object(&mut out, 0, [SCHEMA, PAYLOAD], |out, name, depth| {
                write_name(out, name);
                if name == SCHEMA {
                    out.extend_from_slice(&schema_json);
                    return Ok(());
                }
                json_writer::write_value(out, schema, value, options, depth)
            })
            .map_err(ConnectError::from)?;
        } else if schema.is_none() {
            let output = write_value_cached(&mut out, value, self.write_name_cache.get_or_insert_default());
            output.map_err(json_writer::Error::from).map_err(ConnectError::from)?;
        } else {
            json_writer::write_value(&mut out, schema, value, options, 0).map_err(ConnectError::from)?;
        }
        if out.len() > SCRATCH_BYTES {
            return Ok(Some(out.into()));
        }
        let output = Bytes::copy_from_slice(&out);
        out.clear();
        self.scratch = out;
        Ok(Some(output))
    }

    fn read(&mut self, bytes: Option<&Bytes>) -> Result<SchemaAndValue> {
        let Some(bytes) = bytes else { return Ok(SchemaAndValue::NULL) };
        if !self.schemas_enable && self.options.strict {
            return Ok(SchemaAndValue { schema: None, value: strict_value(read_json(bytes)?)? });
        }
        if !self.schemas_enable {
            let value = Json::read_value(&*to_utf8(bytes)?, self.read_name_cache.get_or_insert_default())
                .map_err(invalid_json_error)?;
            return Ok(SchemaAndValue { schema: None, value: value.unwrap_or_default() });
        }
        let (schema, payload) = match &self.fixed_schema {
            Some(schema) => {
                let json = Json::read_cached(&*to_utf8(bytes)?, self.read_name_cache.get_or_insert_default());
                (Some(schema.clone()), json.map_err(invalid_json_error)?.unwrap_or_default())
            }
            None => self.read_envelope(&*to_utf8(bytes)?)?,
        };
        let value = match &schema {
            Some(schema) => json_reader::read_value(schema, payload, self.options)?,
            None if self.options.strict => strict_value(payload)?,
            None => payload.into_value(),
        };
        Ok(SchemaAndValue { schema, value })
    }

    fn read_envelope(&mut self, text: &Bytes) -> Result<(Option<SchemaRef>, Json)> {
        if let Some(envelope) =
            self.schema_reader.read_with_cached_prefix(text, self.read_name_cache.get_or_insert_default())
        {
            return Ok(envelope);
        }
        let Some(mut fields) = Json::read_fields(text).map_err(invalid_json_error)? else {
            // Report a syntax error, if there is one, rather than the missing envelope.
            read_json(text)?;
            return Err(invalid_envelope_error());
        };
        if fields.iter().any(|(name, ..)| !matches!(&**name, SCHEMA | PAYLOAD)) {
            return Err(invalid_envelope_error());
        }
        // If a name is repeated, the last value wins.
        let position_of = |target: &str| fields.iter().rposition(|(name, ..)| &**name == target);
        let (Some(schema_index), Some(payload_index)) = (position_of(SCHEMA), position_of(PAYLOAD)) else {
            return Err(invalid_envelope_error());
        };
        let (_, _, schema_json) = &fields[schema_index];
        let schema = self.schema_reader.schema(schema_json, self.options)?;
        let (_, payload_start, json) = fields.swap_remove(payload_index);
        let is_schema_then_payload = payload_index == 1 && fields.len() == 1;
        if is_schema_then_payload {
            self.schema_reader.cache_prefix(&text[..payload_start], schema.as_ref());
        }
        Ok((schema, json))
    }
}

/// Appends the payload that the converter writes for a value with a schema, without an intermediate buffer. The flags
/// correspond to [`DECIMAL_FORMAT_CONFIG`] and [`REPLACE_NULL_WITH_DEFAULT_CONFIG`]. After an error, `out` may end with
/// a part of the value.
pub fn append_payload(
    out: &mut Vec<u8>,
    schema: &Schema,
    value: &Value,
    numeric_decimals: bool,
    replace_null_with_default: bool,
) -> Result<()> {
    let options = Options { numeric_decimals, replace_null_with_default, strict: true };
    Ok(json_writer::write_value(out, Some(schema), value, options, 0)?)
}

/// Parses a document, treating empty input as null.
fn read_json(bytes: &Bytes) -> Result<Json> {
    match Json::read(&*to_utf8(bytes)?) {
        Ok(json) => Ok(json.unwrap_or_default()),
        Err(error) => Err(invalid_json_error(error)),
    }
}

fn strict_value(json: Json) -> Result<Value> {
    json_strict::check_numbers(&json)?;
    Ok(json.into_value())
}

fn invalid_json_error(error: ReadError) -> ConnectError {
    ConnectError::data("the record is not valid JSON").caused_by(error)
}

fn invalid_envelope_error() -> ConnectError {
    ConnectError::data(format!(
        "with {SCHEMAS_ENABLE_CONFIG}, a record must be an object with exactly the fields '{SCHEMA}' and \
         '{PAYLOAD}'; for JSON without schemas, set {SCHEMAS_ENABLE_CONFIG}=false (in a connector configuration, \
         also set the converter class there)"
    ))
    .with_setting(SCHEMAS_ENABLE_CONFIG)
}

impl Converter for JsonConverter {
    fn config(&self) -> ConfigDef {
        definition()
    }

    fn configure(&mut self, props: &Props, is_key: bool) -> Result<()> {
        // `strict` is not in `definition()`, which lists only the settings that Java has.
        let documentation = "Whether a value that does not fit its type is an error.";
        let strict = ConfigKey::new(STRICT_CONFIG, Type::Boolean, Importance::Low, documentation).default_value(false);
        let config = settings::parse(&definition().define(strict), props, is_key)?;
        self.schemas_enable = config.bool(SCHEMAS_ENABLE_CONFIG);
        let cache_size = usize::try_from(config.int(SCHEMAS_CACHE_SIZE_CONFIG)).unwrap_or(0);
        self.options = Options {
            numeric_decimals: config.string(DECIMAL_FORMAT_CONFIG).eq_ignore_ascii_case(NUMERIC),
            replace_null_with_default: config.bool(REPLACE_NULL_WITH_DEFAULT_CONFIG),
            strict: config.bool(STRICT_CONFIG),
        };
        self.schema_reader = SchemaReader::new(cache_size);
        self.schema_writer = SchemaWriter::new(cache_size);
        self.fixed_schema = match config.opt_string(SCHEMA_CONTENT_CONFIG).filter(|text| !text.is_empty()) {
            Some(text) => {
                let json = read_json(&Bytes::copy_from_slice(text.as_bytes())).map_err(|error| {
                    ConnectError::data(format!("{SCHEMA_CONTENT_CONFIG} is not valid JSON"))
                        .with_setting(SCHEMA_CONTENT_CONFIG)
                        .caused_by(error)
                })?;
                self.schema_reader.schema(&json, self.options)?
            }
            None => None,
        };
        Ok(())
    }

    fn from_connect_data(
        &mut self,
        _topic: &str,
        _headers: &[Header],
        schema: Option<&Schema>,
        value: &Value,
    ) -> Result<Option<Bytes>> {
        self.write(schema, value)
    }

    fn to_connect_data(
        &mut self,
        _topic: &str,
        _headers: &[RawHeader],
        bytes: Option<&Bytes>,
    ) -> Result<SchemaAndValue> {
        self.read(bytes)
    }
}

#[cfg(test)]
mod tests {
    use connect_api::{ErrorKind, SchemaBuilder, SchemaType, schema};

    use super::super::json_schema::MAX_SCHEMA_DEPTH;
    use super::*;

    fn converter(settings: &[(&str, &str)]) -> JsonConverter {
        let mut converter = JsonConverter::default();
        converter
            .configure(&settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(), false)
            .unwrap();
        converter
    }

    fn nested(depth: usize, open: &str, inner: &str, close: &str) -> String {
        format!("{}{inner}{}", open.repeat(depth), close.repeat(depth))
    }

    /// A record must not be able to overflow the stack, which would abort the process.
    #[test]
    fn deepest_documents_fit_in_task_runner_stack() {
        const STACK_BYTES: usize = 2 * 1024 * 1024;
        let check = || {
            let depth = MAX_SCHEMA_DEPTH - 1;
            let mut converter = converter(&[]);
            let schema = nested(depth, r#"{"type":"array","items":"#, r#"{"type":"int8"}"#, "}");
            let arrays = format!("{{\"schema\":{schema},\"payload\":{}}}", nested(depth, "[", "1", "]"));
            let schema =
                nested(depth, r#"{"type":"struct","field":"f","fields":["#, r#"{"type":"int8","field":"f"}"#, "]}");
            let structs = format!("{{\"schema\":{schema},\"payload\":{}}}", nested(depth, "{\"f\":", "1", "}"));
            for envelope in [arrays, structs] {
                let read = converter.read(Some(&envelope.into())).unwrap();
                assert!(converter.write(read.schema.as_deref(), &read.value).unwrap().is_some());
            }
            let deeper = nested(depth + 1, r#"{"type":"array","items":"#, r#"{"type":"int8"}"#, "}");
            assert!(converter.read(Some(&format!("{{\"schema\":{deeper},\"payload\":[]}}").into())).is_err());
            // The envelope adds one level of nesting.
            let payload = nested(connect_json::MAX_DEPTH - 1, "[", "1", "]");
            let schemaless = format!("{{\"schema\":null,\"payload\":{payload}}}");
            let read = converter.read(Some(&schemaless.clone().into())).unwrap();
            assert_eq!(converter.write(None, &read.value).unwrap().unwrap(), schemaless);
        };
        std::thread::Builder::new().stack_size(STACK_BYTES).spawn(check).unwrap().join().unwrap();
    }

    #[test]
    fn equal_schemas_are_read_once_and_shared() {
        let mut converter = converter(&[(SCHEMAS_CACHE_SIZE_CONFIG, "1")]);
        let int_envelope = Bytes::from_static(br#"{"schema":{"type":"int32"},"payload":1}"#);
        let string_envelope = Bytes::from_static(br#"{"schema":{"type":"string"},"payload":"x"}"#);
        let first = converter.read(Some(&int_envelope)).unwrap().schema.unwrap();
        assert!(SchemaRef::ptr_eq(&first, &converter.read(Some(&int_envelope)).unwrap().schema.unwrap()));
        converter.read(Some(&string_envelope)).unwrap();
        assert!(!SchemaRef::ptr_eq(&first, &converter.read(Some(&int_envelope)).unwrap().schema.unwrap()));
    }

    #[test]
    fn envelope_with_cached_prefix_is_fully_validated() {
        let mut converter = converter(&[]);
        let mut read = |text: &str| converter.read(Some(&text.to_owned().into())).map(|data| data.value);
        for _ in 0..2 {
            for (payload, value) in [("1}", 1i32), (" 2 } 3", 2), ("3,\"payload\":4}", 4), ("\"x\"}", 0)] {
                let envelope = format!("{{\"schema\":{{\"type\":\"int32\"}},\"payload\":{payload}");
                assert_eq!(read(&envelope).unwrap(), Value::Int32(value), "{payload}");
            }
            for payload in ["", "}", "5", "5]", "5,}", "5,\"more\":6}", "5 6}"] {
                let envelope = format!("{{\"schema\":{{\"type\":\"int32\"}},\"payload\":{payload}");
                assert!(read(&envelope).is_err(), "{payload}");
            }
            // Here the effective schema comes after the payload.
            for envelope in [
                r#"{"schema":{"type":"int32"},"payload":7,"schema":{"type":"int8"}}"#,
                r#"{"payload":7,"schema":{"type":"int8"}}"#,
            ] {
                assert_eq!(read(envelope).unwrap(), Value::Int8(7), "{envelope}");
            }
        }
    }

    #[test]
    fn strings_are_not_copied() {
        let bytes = Bytes::from_static(br#"{"name":"a value"}"#);
        let read = converter(&[(SCHEMAS_ENABLE_CONFIG, "false")]).read(Some(&bytes)).unwrap();
        let Value::Map(entries) = read.value else { panic!() };
        assert_eq!(entries[0].1.as_str().unwrap().as_ptr(), bytes[9..].as_ptr());
    }

    #[test]
    fn dates_outside_int32_wrap_around() {
        const DAY_MS: i64 = 86_400_000;
        let schema = SchemaBuilder::new(SchemaType::Int32).name(schema::logical::DATE).build();
        let last = Value::Timestamp(i64::MAX - i64::MAX % DAY_MS);
        let written = converter(&[(SCHEMAS_ENABLE_CONFIG, "false")]).write(Some(&schema), &last).unwrap();
        assert_eq!(written.unwrap(), "-622191233");
        assert!(converter(&[(STRICT_CONFIG, "true")]).write(Some(&schema), &last).is_err());
    }

    #[test]
    fn strict_mode_rejects_lossy_conversions() {
        let overflowing_field =
            r#"{"schema":{"type":"struct","fields":[{"field":"n","type":"int8"}]},"payload":{"n":300}}"#;
        let overflowing_default = r#"{"schema":{"type":"int8","default":300},"payload":null}"#;
        let schemaless_overflow = r#"{"schema":null,"payload":18446744073709551617}"#;
        for (envelope, java_result) in
            [(overflowing_field, "Struct{n=44}"), (overflowing_default, "44"), (schemaless_overflow, "1")]
        {
            let read = |strict| converter(&[(STRICT_CONFIG, strict)]).read(Some(&Bytes::from(envelope)));
            assert_eq!(read("false").unwrap().value.to_string(), java_result);
            assert_eq!(read("true").unwrap_err().kind(), ErrorKind::Data, "{envelope}");
        }
        let error = converter(&[(STRICT_CONFIG, "true")]).read(Some(&Bytes::from(overflowing_field))).unwrap_err();
        assert_eq!(error.message(), "field n: the JSON value is not a valid INT8");
        let mut schemaless_converter = converter(&[(STRICT_CONFIG, "true"), (SCHEMAS_ENABLE_CONFIG, "false")]);
        assert!(schemaless_converter.read(Some(&Bytes::from("[18446744073709551617]"))).is_err());
        assert_eq!(schemaless_converter.read(Some(&Bytes::from("[1.5]"))).unwrap().value.to_string(), "[1.5]");
    }

    #[test]
    fn null_key_collides_with_key_named_null() {
        let map = SchemaBuilder::map(schema::OPTIONAL_STRING.clone(), schema::INT8.clone()).build();
        let entries = [(Value::Null, 1i8), (Value::text("a"), 2), (Value::text("null"), 3)];
        let entries = Value::from(entries.map(|(key, value)| (key, Value::Int8(value))).to_vec());
        let written = converter(&[(SCHEMAS_ENABLE_CONFIG, "false")]).write(Some(&map), &entries);
        assert_eq!(written.unwrap().unwrap(), r#"{"null":3,"a":2}"#);
        assert!(converter(&[(STRICT_CONFIG, "true")]).write(Some(&map), &entries).is_err());
    }

    #[test]
    fn invalid_schema_default_is_rejected() {
        let keys = r#"{"type":"string","name":"org.apache.kafka.connect.data.Date"}"#;
        let schema = format!(r#"{{"type":"map","keys":{keys},"values":{{"type":"int8"}},"default":{{"a":1}}}}"#);
        let error = converter(&[]).read(Some(&format!(r#"{{"schema":{schema},"payload":{{}}}}"#).into())).unwrap_err();
        assert!(error.message().contains("invalid default value"), "{error}");
    }

    #[test]
    fn errors_do_not_show_the_record() {
        let mut converter = converter(&[]);
        for record in [r#"{"schema":{"type":"struct","fields":[]},"payload":"secret"}"#, r#"{"secret":1}"#, "secret"] {
            let error = converter.read(Some(&Bytes::from(record))).unwrap_err();
            assert!(!format!("{error:?}").contains("secret"), "{error:?}");
        }
        let schema = SchemaBuilder::new(SchemaType::Int8).build();
        let error = converter.write(Some(&schema), &Value::text("secret")).unwrap_err();
        assert!(!format!("{error:?}").contains("secret"), "{error:?}");
    }
}
