//! Implements `io.confluent.connect.json.JsonSchemaConverter`, which reads and writes JSON records whose schemas are
//! stored in a registry.

use std::sync::Arc;

use connect_api::{
    Bytes, ConfigDef, ConnectError, ParsedConfig, Plugin, PluginMetrics, Result, Schema, SchemaAndValue, SchemaRef,
    Value,
};
use connect_json::Json;

use super::compile::compile_encoder;
use super::documents::{Documents, parse_error};
use super::dropped::DropReporter;
use super::mapped_type::MappedType;
use super::options::{self, Options};
use super::validate::Validator;
use super::write::Encoder;
use super::{from_connect, to_connect};
use crate::converter::{Format, RegistryConverter, incompatible_schema, unreadable_record};
use crate::registry::{NewSchema, Registry, SchemaId, SchemaKind, StoredSchema, wire};

/// Confluent's class name.
pub const CLASS: &str = "io.confluent.connect.json.JsonSchemaConverter";

/// The plugin descriptor of the JSON Schema converter.
pub const PLUGIN: Plugin = Plugin::converter(CLASS, || Box::<JsonSchemaConverter>::default());

/// The JSON Schema converter.
pub type JsonSchemaConverter = RegistryConverter<JsonSchemaFormat>;

/// The JSON Schema format and its mapping options.
pub struct JsonSchemaFormat {
    options: Options,
    drop_reporter: Arc<DropReporter>,
}

/// Serializes records with one schema.
pub struct Writer {
    id: u32,
    encoder: Encoder,
    /// Set if every record must be validated.
    validator: Option<Validator>,
}

/// Deserializes records that were written with one schema.
pub struct Reader {
    mapped: MappedType,
    /// The subject to name in warnings, or the topic if the subject cannot be determined.
    subject: String,
    drop_reporter: Arc<DropReporter>,
    /// Set if every record must be validated.
    validator: Option<Validator>,
}

impl Format for JsonSchemaFormat {
    const KIND: SchemaKind = SchemaKind::Json;
    type Writer = Writer;
    type Reader = Reader;
    type TypeSelector = ();

    fn define(definition: ConfigDef) -> ConfigDef {
        options::define(definition)
    }

    fn new(config: &ParsedConfig, is_key: bool, _cache_size: usize) -> Self {
        JsonSchemaFormat { options: Options::new(config, is_key), drop_reporter: Arc::default() }
    }

    fn plugin_metrics(&self) -> Option<Arc<dyn PluginMetrics>> {
        Some(self.drop_reporter.clone())
    }

    fn writer(&mut self, registry: &mut Registry, topic: &str, schema: Option<&SchemaRef>) -> Result<Writer> {
        let text = from_connect::schema_text(schema, &self.options)?;
        let subject = registry.subject(topic, schema.and_then(|schema| schema.name()))?;
        let new_schema = NewSchema { kind: SchemaKind::Json, text, references: Vec::new() };
        let chosen = registry.schema_for_writing(&subject, &new_schema)?;
        let Some((selected, strict)) = chosen.registered else {
            let (target, strict) = (None, false);
            let encoder = compile_encoder(schema, target, &self.options, strict)?;
            return Ok(Writer { id: chosen.id, encoder, validator: None });
        };
        let documents = load_documents(registry, &selected)?;
        let with_subject = |error: ConnectError| incompatible_schema(&selected, &subject, strict, &error);
        let mapped = match to_connect::mapped_type(&documents, &self.options) {
            Err(error) if strict => return Err(unusable_schema(&selected, &subject, &error)),
            // JSON can be written even with a schema that has no Connect mapping.
            mapped => mapped.ok(),
        };
        let encoder = compile_encoder(schema, mapped.as_ref(), &self.options, strict).map_err(with_subject)?;
        let validator = match Validator::new(&documents) {
            Err(error) if error.is_retriable() => return Err(error),
            // Strict mode has already checked the types, so writing can continue even if the schema cannot be
            // evaluated.
            compiled if strict && !self.options.validate_records => validator_if_usable(compiled, &subject),
            compiled => Some(compiled.map_err(|error| unusable_schema(&selected, &subject, &error))?),
        };
        Ok(Writer { id: chosen.id, encoder, validator })
    }

    fn writes_null(&self, schema: &Schema) -> Result<bool> {
        // JSON `null` is a value, and Java consumers distinguish it from a tombstone.
        Ok(schema.is_optional() || self.options.nulls.replacement(schema).is_some())
    }

    fn write(writer: &Writer, value: &Value) -> Result<Bytes> {
        let mut out = wire::start_record(writer.id);
        let payload_start = out.len();
        writer.encoder.write(&mut out, value, 0)?;
        let record = Bytes::from(out);
        if let Some(validator) = &writer.validator {
            let with_schema_id = |error: ConnectError| {
                let message = format!("the schema with id {} rejects the record: {error}", writer.id);
                ConnectError::new(error.kind(), message)
            };
            read_json(&record.slice(payload_start..))
                .and_then(|json| validator.check(&json))
                .map_err(with_schema_id)?;
        }
        Ok(record)
    }

    fn read_selector(_rest: &mut Bytes) -> Result<()> {
        Ok(())
    }

    fn reader(&mut self, registry: &mut Registry, topic: &str, id: SchemaId, _selector: &()) -> Result<Reader> {
        let stored = registry.schema_for_reading(id)?;
        let writer_documents = load_documents(registry, &stored)?;
        let mut mapped = to_connect::mapped_type(&writer_documents, &self.options);
        let name = mapped.as_ref().map_or(writer_documents.root().get_str("title"), MappedType::name);
        let subject = registry.subject(topic, name);
        let subject_or_topic = subject.as_deref().unwrap_or(topic).to_owned();
        let mut version = match &subject {
            Ok(subject) => registry.version(subject, &stored)?,
            Err(_) => None,
        };
        if registry.settings().reads_latest {
            let latest = registry.latest(&subject?)?;
            if !latest.is_equivalent(&stored) {
                // JSON fields are identified by name, so any version can read the fields that it declares.
                let latest_type = to_connect::mapped_type(&load_documents(registry, &latest)?, &self.options);
                let mut latest_type =
                    latest_type.map_err(|error| unusable_schema(&latest, &subject_or_topic, &error))?;
                if let Ok(writer_type) = &mapped {
                    latest_type.set_writer_type(writer_type);
                }
                mapped = Ok(latest_type);
                version = latest.version;
            }
        }
        let mut mapped = mapped?;
        mapped.set_version(version)?;
        let validator = self.options.validate_records.then(|| Validator::new(&writer_documents)).transpose()?;
        Ok(Reader { mapped, subject: subject_or_topic, drop_reporter: self.drop_reporter.clone(), validator })
    }

    fn read(reader: &Reader, id: SchemaId, data: Bytes) -> Result<SchemaAndValue> {
        let json = read_json(&data)?;
        if let Some(validator) = &reader.validator {
            validator
                .check(&json)
                .map_err(|error| if error.is_retriable() { error } else { unreadable_record(id, &error) })?;
        }
        let (value, dropped) = reader.mapped.read_record(&json).map_err(|error| unreadable_record(id, &error))?;
        reader.drop_reporter.report(&reader.subject, &dropped);
        Ok(SchemaAndValue { schema: reader.mapped.schema.clone(), value })
    }
}

/// Loads a registered schema and the schemas that it references.
fn load_documents(registry: &mut Registry, stored: &StoredSchema) -> Result<Documents> {
    let referenced = registry.referenced(stored)?;
    Documents::new(stored.text.clone(), referenced.into_iter().map(|(name, schema)| (name, schema.text)).collect())
}

/// Returns the error for a selected schema that cannot be used. It is a config error, because the settings selected the
/// schema and no record is at fault.
fn unusable_schema(schema: &StoredSchema, subject: &str, error: &ConnectError) -> ConnectError {
    ConnectError::config(format!(
        "cannot use the schema with {} in subject {subject}: {error}; register a corrected version",
        schema.id
    ))
}

/// Returns the validator, or logs a warning and returns `None` if part of its schema cannot be evaluated.
fn validator_if_usable(compiled: Result<Validator>, subject: &str) -> Option<Validator> {
    let reason = match &compiled {
        Ok(validator) => validator.defect().map(str::to_owned),
        Err(error) => Some(error.to_string()),
    };
    let Some(reason) = reason else { return compiled.ok() };
    tracing::warn!(subject, reason, "cannot evaluate the selected JSON schema; checking only the types of records");
    None
}

/// Parses a payload. An empty payload is treated as null.
fn read_json(bytes: &Bytes) -> Result<Json> {
    let json = Json::read(bytes);
    json.map(Option::unwrap_or_default).map_err(|error| parse_error("the record", &error))
}
