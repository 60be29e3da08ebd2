//! Implements `io.confluent.connect.avro.AvroConverter`, which converts records to and from Avro with a schema
//! registry.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use connect_api::{
    Bytes, ConfigDef, ConnectError, ParsedConfig, Plugin, Result, Schema, SchemaAndValue, SchemaRef, Value,
};

use super::compile::{CompiledEncoder, Mode, compile_encoder};
use super::from_connect;
use super::input::Input;
use super::options::{self, Options};
use super::resolve::Resolution;
use super::schema::{Document, Kind, Parser};
use super::to_connect::{RecordDecoder, record_decoder};
use super::write::Encoder;
use crate::converter::{Format, RegistryConverter, incompatible_schema, unreadable_record, unusable_schema};
use crate::registry::settings::WriteMode;
use crate::registry::{NewSchema, Registry, SchemaId, SchemaKind, StoredSchema, wire};

/// Confluent's class name.
pub const CLASS: &str = "io.confluent.connect.avro.AvroConverter";

/// The maximum number of field names in one log message.
const LOGGED_FIELDS_MAX: usize = 20;

/// The plugin descriptor of the Avro converter.
pub const PLUGIN: Plugin = Plugin::converter(CLASS, || Box::<AvroConverter>::default());

/// The Avro converter.
pub type AvroConverter = RegistryConverter<AvroFormat>;

/// The Avro format and its mapping options.
pub struct AvroFormat(Options);

/// Serializes records with one schema.
pub struct Writer {
    id: u32,
    encoder: Encoder,
    schema: Option<SchemaRef>,
}

/// Deserializes records that were written with one schema.
pub struct Reader {
    /// The decoder for the subject's latest schema version if `latest` is set, and for the writer's schema otherwise.
    decoder: RecordDecoder,
    /// Converts records to the latest version, with `use.latest.version`.
    latest: Option<LatestVersion>,
    /// One bit for each kind of warning that has been logged.
    warned: AtomicU8,
}

struct LatestVersion {
    subject: String,
    resolution: Resolution,
}

impl Format for AvroFormat {
    const KIND: SchemaKind = SchemaKind::Avro;
    type Writer = Writer;
    type Reader = Reader;
    type TypeSelector = ();

    fn define(definition: ConfigDef) -> ConfigDef {
        options::define(definition)
    }

    fn new(config: &ParsedConfig, is_key: bool, _cache_size: usize) -> Self {
        AvroFormat(Options::new(config, is_key))
    }

    fn writer(&mut self, registry: &mut Registry, topic: &str, schema: Option<&SchemaRef>) -> Result<Writer> {
        let (schema_ref, schema) = (schema.cloned(), schema.map(|schema| &**schema));
        // If the settings select a registered schema, the Connect schema does not need a valid Avro form.
        let uses_registered_schema =
            matches!(registry.settings().write_mode, WriteMode::Latest { .. } | WriteMode::Id { .. });
        let text = if uses_registered_schema { String::new() } else { from_connect::schema_text(schema, &self.0)? };
        let generated = if uses_registered_schema { None } else { Some(Parser::validating_names().parse(&text)?) };
        let subject = registry.subject(topic, from_connect::record_name(schema, &self.0).as_deref())?;
        let new_schema = NewSchema { kind: SchemaKind::Avro, text, references: Vec::new() };
        let chosen = registry.schema_for_writing(&subject, &new_schema)?;
        let Some((selected, strict)) = chosen.registered else {
            let generated = generated.ok_or_else(|| {
                ConnectError::config("the settings select a registered Avro schema, but none was found")
            })?;
            return Ok(Writer {
                id: chosen.id,
                encoder: compile_encoder(schema, &generated, &self.0, Mode::FromConnectSchema)?.encoder,
                schema: schema_ref,
            });
        };
        let mode = if strict { Mode::Strict } else { Mode::Lenient };
        let compiled = compile_encoder(
            schema,
            &parse(registry, &selected).map_err(|error| unusable_schema(&selected, error))?,
            &self.0,
            mode,
        );
        let CompiledEncoder { encoder, skipped } =
            compiled.map_err(|error| incompatible_schema(&selected, &subject, strict, &error))?;
        if !skipped.is_empty() {
            tracing::warn!(
                "the Avro schema with {} in subject {subject} lacks {} record field(s), which are not written: {}. \
                 Register a version that includes them, or remove them with ReplaceField",
                selected.id,
                skipped.len(),
                skipped[..skipped.len().min(LOGGED_FIELDS_MAX)].join(", ")
            );
        }
        Ok(Writer { id: chosen.id, encoder, schema: schema_ref })
    }

    fn writes_null(&self, schema: &Schema) -> Result<bool> {
        match schema.is_optional() {
            true => Ok(false),
            false => Err(ConnectError::data("the value is null, but its schema is not optional")),
        }
    }

    fn write(writer: &Writer, value: &Value) -> Result<Bytes> {
        // Fields are written by position, so a struct with other fields would have its values written under the wrong
        // names.
        if let (Some(schema), Value::Struct(data)) = (&writer.schema, value)
            && !Arc::ptr_eq(schema, data.schema())
            && !schema.fields().iter().map(|field| &field.name).eq(data
                .schema()
                .fields()
                .iter()
                .map(|field| &field.name))
        {
            return Err(ConnectError::data("the struct has different fields than the schema of its record"));
        }
        let mut out = wire::start_record(writer.id);
        writer.encoder.encode_record(&mut out, value)?;
        Ok(out.into())
    }

    fn read_selector(_rest: &mut Bytes) -> Result<()> {
        Ok(())
    }

    fn reader(&mut self, registry: &mut Registry, topic: &str, id: SchemaId, _selector: &()) -> Result<Reader> {
        let stored = registry.schema_for_reading(id)?;
        let avro = parse(registry, &stored)?;
        let subject = registry.subject(topic, record_name(&avro));
        let version = match &subject {
            Ok(subject) => registry.version(subject, &stored)?,
            Err(_) => None,
        };
        if registry.settings().reads_latest {
            let subject = subject?;
            let latest = registry.latest(&subject)?;
            if !latest.is_equivalent(&stored) {
                let target = parse(registry, &latest).map_err(|error| unusable_schema(&latest, error))?;
                let decoder = record_decoder(&target, latest.version, &self.0)
                    .map_err(|error| unusable_schema(&latest, error))?;
                let latest = Some(LatestVersion { subject, resolution: Resolution::new(&avro, &target)? });
                return Ok(Reader { decoder, latest, warned: AtomicU8::new(0) });
            }
        }
        Ok(Reader { decoder: record_decoder(&avro, version, &self.0)?, latest: None, warned: AtomicU8::new(0) })
    }

    fn read(reader: &Reader, id: SchemaId, data: Bytes) -> Result<SchemaAndValue> {
        let mut input = Input::new(data);
        let data = match &reader.latest {
            None => reader.decoder.decode(&mut input).map_err(|error| unreadable_record(id, &error))?,
            Some(LatestVersion { subject, resolution }) => decode_resolved(resolution, &reader.decoder, &mut input)
                .map_err(|error| {
                    ConnectError::data(format!(
                        "cannot read the record (schema {id}) with the latest version of subject {subject}: \
                         {error}; set use.latest.version=false to read records with the writer's schema"
                    ))
                    .with_setting("use.latest.version")
                })?,
        };
        for warning in input.warnings {
            let bit = 1 << warning as u8;
            if reader.warned.fetch_or(bit, Ordering::Relaxed) & bit == 0 {
                tracing::warn!("Avro record with schema {id}: {} (logged once per schema)", warning.message());
            }
        }
        Ok(data)
    }
}

/// Converts a record to the reader's schema and decodes it.
fn decode_resolved(resolution: &Resolution, decoder: &RecordDecoder, input: &mut Input) -> Result<SchemaAndValue> {
    let mut converted = Input::new(resolution.convert(input)?.into());
    let value = decoder.root.read(decoder.schema.as_ref(), &mut converted)?;
    converted.warnings.into_iter().for_each(|warning| input.warn(warning));
    Ok(SchemaAndValue { schema: decoder.schema.clone(), value })
}

/// Parses a registered schema and the schemas that it references.
fn parse(registry: &mut Registry, stored: &StoredSchema) -> Result<Arc<Document>> {
    let mut parser = Parser::default();
    for (_, referenced) in registry.referenced(stored)? {
        parser.add(&referenced.text)?;
    }
    parser.parse(&stored.text)
}

/// Returns the record name used by the record-based subject name strategies.
fn record_name(document: &Document) -> Option<&str> {
    let avro = &document.root;
    avro.name.as_deref().filter(|_| matches!(avro.kind, Kind::Record(_) | Kind::Schemaless))
}
