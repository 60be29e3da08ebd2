//! Implements `org.apache.kafka.connect.json.JsonConverter`, which reads and writes JSON with or without schemas.
//!
//! With `schemas.enable`, each record is an envelope `{"schema":..,"payload":..}`. Without that setting, a record is
//! only the payload, and type information is lost. A value that does not fit its type is an error. With `strict=false`,
//! the converter changes it as Java does: out-of-range numbers wrap around, and a string in place of a number becomes 0.

use connect_api::converter::RawHeader;
use connect_api::{
    Bytes, ConfigDef, ConfigKey, ConnectError, Converter, Header, Importance, Plugin, Props, Result, Schema,
    SchemaAndValue, SchemaRef, Type, Validator, Value, Width,
};

use super::json_encoding::to_utf8;
use super::json_repeats::StructWriteCache;
use super::json_schema::SchemaReader;
use super::json_writer::{self, SchemaWriter};
use super::nulls::{NullPolicy, REPLACE_NULL};
use super::{json_reader, json_strict, settings};
use connect_change_events::block;
use connect_json::writer::write_value_cached;
use connect_json::{Json, NameCache, Parser, ReadError};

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
/// Whether null is replaced with the schema's default value. See [`NullPolicy`].
pub const REPLACE_NULL_WITH_DEFAULT_CONFIG: &str = REPLACE_NULL;
/// A Connect schema, in JSON, for all deserialized records, which then contain only the payload (KIP-1054). Requires
/// `schemas.enable`.
pub const SCHEMA_CONTENT_CONFIG: &str = "schema.content";
/// Whether a value that does not fit its type is an error. Defaults to `true`. Java does not have this setting.
pub const STRICT_CONFIG: &str = "strict";
/// Whether schemas are written compressed, which Java cannot read. Defaults to `false`. Both forms can always be read.
pub const SCHEMAS_COMPRESS_CONFIG: &str = "schemas.compress";
/// Whether strings and names above Java's length limits can be read. Defaults to `false`.
pub const ALLOW_LONG_STRINGS_CONFIG: &str = "allow.long.strings";

/// The number of objects around the schema and the payload.
pub(super) const DEPTH_IN_ENVELOPE: usize = 1;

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
    pub(super) nulls: NullPolicy,
    /// Whether to reject data that Java would change silently.
    pub(super) strict: bool,
    pub(super) compress_schemas: bool,
    pub(super) allow_long_strings: bool,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            numeric_decimals: false,
            nulls: NullPolicy::default(),
            strict: true,
            compress_schemas: false,
            allow_long_strings: false,
        }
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
    struct_cache: StructWriteCache,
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
            struct_cache: StructWriteCache::default(),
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
    settings::definition()
        .define(schemas(enable.default_value(true), 0, "Schemas in records"))
        .define(schemas(cache.default_value(DEFAULT_CACHE_SIZE), 1, "Schemas remembered"))
        .define(schemas(content.optional(), 2, "Schema of all records"))
        .define(serialization(
            decimals.default_value(BASE64).validator(Validator::one_of_ignoring_case(&[NUMERIC, BASE64])),
            0,
            "Decimals",
        ))
        .define(serialization(NullPolicy::key(Low), 1, "Defaults for nulls"))
}

/// Adds the settings that Java does not have, which the converter does not list.
fn extended_definition() -> ConfigDef {
    let flag = |name: &str, documentation: &str| {
        ConfigKey::new(name, Type::Boolean, Importance::Low, documentation).default_value(false)
    };

    definition()
        .define(flag(STRICT_CONFIG, "Whether a value that does not fit its type is an error.").default_value(true))
        .define(flag(SCHEMAS_COMPRESS_CONFIG, "Whether the schema in each record is compressed."))
        .define(flag(ALLOW_LONG_STRINGS_CONFIG, "Whether strings of any length can be read."))
}

impl JsonConverter {
    fn write(&mut self, schema: Option<&Schema>, value: &Value) -> Result<Option<Bytes>> {
        if schema.is_none() && value.is_null() {
            return Ok(None);
        }
        if block::of_value(schema, value).is_some() {
            return Err(block_write_error());
        }

        let options = self.options;
        let mut out = std::mem::take(&mut self.scratch);
        out.reserve(SCRATCH_BYTES);
        if self.schemas_enable {
            out.extend_from_slice(br#"{"schema":"#);
            match schema {
                Some(schema) => self.schema_writer.write(&mut out, schema, value, options)?,
                None => out.extend_from_slice(b"null"),
            }

            out.extend_from_slice(br#","payload":"#);
            json_writer::write_payload(&mut out, schema, value, options, DEPTH_IN_ENVELOPE, &mut self.struct_cache)?;
            out.push(b'}');
        } else if schema.is_none() {
            let output = write_value_cached(&mut out, value, self.write_name_cache.get_or_insert_default());
            output.map_err(json_writer::Error::from).map_err(ConnectError::from)?;
        } else {
            json_writer::write_payload(&mut out, schema, value, options, 0, &mut self.struct_cache)?;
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
        if block::row_count(bytes).is_some() {
            return Err(block_read_error());
        }

        let text = to_utf8(bytes)?;

        if !self.schemas_enable {
            let strict = self.options.strict;
            let value = self.parser(&text).reject_overflow(strict).into_value().map_err(invalid_json_error)?;
            return Ok(SchemaAndValue { schema: None, value: value.unwrap_or_default() });
        }
        if let schema @ Some(_) = self.fixed_schema.clone() {
            let payload = self.parser(&text).into_json().map_err(invalid_json_error)?;
            return convert(schema, payload.unwrap_or_default(), self.options);
        }
        if let Some(result) = self.read_with_cached_prefix(&text) {
            return result;
        }

        let (schema, payload) = self.read_envelope(&text)?;
        convert(schema, payload, self.options)
    }

    fn parser<'a>(&'a mut self, text: &'a Bytes) -> Parser<'a> {
        let names = self.read_name_cache.get_or_insert_default();

        Parser::new(text, Some(names)).allow_long_strings(self.options.allow_long_strings)
    }

    /// Reads an envelope that has the same prefix as the last one, and that ends after its payload.
    fn read_with_cached_prefix(&mut self, text: &Bytes) -> Option<Result<SchemaAndValue>> {
        let prefix = self.schema_reader.cached_prefix(text)?;
        let names = self.read_name_cache.get_or_insert_default();
        let mut parser = Parser::new(text, Some(names)).allow_long_strings(self.options.allow_long_strings);

        parser.seek(prefix.bytes.len());
        if prefix.is_canonical
            && let Some(schema) = &prefix.schema
            && let Some(value) =
                json_reader::read_canonical(schema, &mut parser, self.options, &mut prefix.source_cache)
        {
            parser.token(b'}')?;
            return Some(Ok(SchemaAndValue { schema: Some(schema.clone()), value }));
        }
        prefix.is_canonical = false;

        parser.seek(prefix.bytes.len());
        let payload = parser.value(DEPTH_IN_ENVELOPE)?;
        parser.token(b'}')?;

        Some(convert(prefix.schema.clone(), payload, self.options))
    }

    fn read_envelope(&mut self, text: &Bytes) -> Result<(Option<SchemaRef>, Json)> {
        // The names in a schema would only disturb the name cache.
        let parser = Parser::new(text, None).allow_long_strings(self.options.allow_long_strings);
        let Some(mut fields) = parser.into_fields().map_err(invalid_json_error)? else {
            // Report a syntax error, if there is one, rather than the missing envelope.
            self.parser(text).into_json().map_err(invalid_json_error)?;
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

/// Appends the payload that the converter writes for a value with a schema, without an intermediate buffer.
/// `numeric_decimals` corresponds to [`DECIMAL_FORMAT_CONFIG`]. After an error, `out` may end with a part of the value.
pub fn append_payload(
    out: &mut Vec<u8>,
    schema: &Schema,
    value: &Value,
    numeric_decimals: bool,
    nulls: NullPolicy,
) -> Result<()> {
    let options = Options { numeric_decimals, nulls, ..Options::default() };
    Ok(json_writer::write_value(out, Some(schema), value, options, 0)?)
}

/// Parses a document, treating empty input as null.
fn read_json(bytes: &Bytes) -> Result<Json> {
    match Json::read(&*to_utf8(bytes)?) {
        Ok(json) => Ok(json.unwrap_or_default()),
        Err(error) => Err(invalid_json_error(error)),
    }
}

fn convert(schema: Option<SchemaRef>, payload: Json, options: Options) -> Result<SchemaAndValue> {
    if schema.is_none() && options.strict {
        json_strict::check_numbers(&payload)?;
    }

    let value = match &schema {
        Some(schema) => json_reader::read_value(schema, payload, options)?,
        None => payload.into_value(),
    };
    Ok(SchemaAndValue { schema, value })
}

fn invalid_json_error(error: ReadError) -> ConnectError {
    if error.is_overflow() {
        return json_strict::overflow_error();
    }
    if error.is_long_string() {
        let message = format!("a string in the record is too long; to read it, set {ALLOW_LONG_STRINGS_CONFIG}=true");
        return ConnectError::data(message).with_setting(ALLOW_LONG_STRINGS_CONFIG).caused_by(error);
    }

    ConnectError::data("the record is not valid JSON").caused_by(error)
}

#[cold]
fn block_write_error() -> ConnectError {
    ConnectError::config(format!(
        "a block of rows cannot be written as JSON; set value.converter={}",
        super::block::CLASS
    ))
}

#[cold]
fn block_read_error() -> ConnectError {
    ConnectError::config(
        "the record is a block of rows, not JSON: its topic belongs to `connect-node copy`, and is only for the sink of \
         that copy. For change events that other programs can read, use `connect-node replicate`",
    )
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
        let config = settings::parse(&extended_definition(), props, is_key)?;
        self.schemas_enable = config.bool(SCHEMAS_ENABLE_CONFIG);
        let cache_size = usize::try_from(config.int(SCHEMAS_CACHE_SIZE_CONFIG)).unwrap_or(0);
        self.options = Options {
            numeric_decimals: config.string(DECIMAL_FORMAT_CONFIG).eq_ignore_ascii_case(NUMERIC),
            nulls: NullPolicy::from_config(&config, is_key),
            strict: config.bool(STRICT_CONFIG),
            compress_schemas: config.bool(SCHEMAS_COMPRESS_CONFIG),
            allow_long_strings: config.bool(ALLOW_LONG_STRINGS_CONFIG),
        };
        self.schema_reader = SchemaReader::new(cache_size);
        self.schema_writer = SchemaWriter::new(cache_size);
        self.struct_cache = StructWriteCache::default();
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
mod tests;
