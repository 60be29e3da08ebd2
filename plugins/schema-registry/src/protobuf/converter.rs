//! Implements `io.confluent.connect.protobuf.ProtobufConverter`, which reads and writes Protobuf records whose schemas
//! are stored in a registry.

use std::sync::Arc;

use connect_api::{
    Bytes, ConfigDef, ConnectError, ParsedConfig, Plugin, Result, Schema, SchemaAndValue, SchemaRef, Value,
};

use super::compile::compile_encoder;
use super::losses::LossReporter;
use super::options::{self, Options};
use super::to_connect::{RecordDecoder, record_decoder};
use super::types::Types;
use super::write::Encoder;
use super::{from_connect, wire};
use crate::LruCache;
use crate::converter::{Format, RegistryConverter, incompatible_schema, unreadable_record, unusable_schema};
use crate::registry::settings::WriteMode;
use crate::registry::{self, NewSchema, Registry, SchemaId, SchemaKind, StoredSchema};

/// Confluent's class name.
pub const CLASS: &str = "io.confluent.connect.protobuf.ProtobufConverter";

/// The plugin descriptor of the Protobuf converter.
pub const PLUGIN: Plugin = Plugin::converter(CLASS, || Box::<ProtobufConverter>::default());

/// The Protobuf converter.
pub type ProtobufConverter = RegistryConverter<ProtobufFormat>;

/// The Protobuf format and its mapping options.
pub struct ProtobufFormat {
    options: Options,
    /// Parsed schemas by topic and id. A schema may define many messages, and the cache avoids parsing it again for
    /// each of them. The topic is part of the key because an id may refer to a different schema in another registry
    /// context.
    parsed_schemas: LruCache<(String, SchemaId), Arc<ParsedSchema>>,
}

type ParsedSchema = (StoredSchema, Arc<Types>);

/// Decodes the records of one topic and message.
pub struct Reader {
    decoder: RecordDecoder,
    topic: String,
    loss_reporter: LossReporter,
}

/// Serializes records with one schema.
pub struct Writer {
    id: u32,
    /// The message indexes that locate the message within the schema.
    indexes: Vec<usize>,
    encoder: Encoder,
}

impl Format for ProtobufFormat {
    const KIND: SchemaKind = SchemaKind::Protobuf;
    type Writer = Writer;
    type Reader = Reader;
    /// The message indexes.
    type TypeSelector = Vec<usize>;

    fn define(definition: ConfigDef) -> ConfigDef {
        options::define(definition)
    }

    fn new(config: &ParsedConfig, is_key: bool, cache_size: usize) -> Self {
        ProtobufFormat { options: Options::new(config, is_key), parsed_schemas: LruCache::new(cache_size) }
    }

    fn writer(&mut self, registry: &mut Registry, topic: &str, schema: Option<&SchemaRef>) -> Result<Writer> {
        let schema = schema.ok_or_else(|| {
            ConnectError::data(
                "Protobuf requires a schema, but the data is schemaless; read it with a converter that provides a \
                 schema",
            )
        })?;
        // A schema that is only looked up must stay the same as the one that somebody else has registered.
        let mut options = self.options;
        if registry.settings().write_mode == WriteMode::Register {
            options.optional_for_nullables = options.optional_when_registering;
        }

        let text = from_connect::schema_text(schema, &options)?;
        let generated = Types::new(&text, &[])?;
        let message = from_connect::message(schema, &generated)?;
        let name = generated.messages[message].name.as_str();
        let subject = registry.subject(topic, Some(name))?;
        let new_schema = NewSchema { kind: SchemaKind::Protobuf, text, references: Vec::new() };
        let chosen = registry.schema_for_writing(&subject, &new_schema)?;
        let Some((selected, strict)) = chosen.registered else {
            let strict = false;
            let encoder = compile_encoder(schema, &generated, message, &self.options, strict)?;
            return Ok(Writer { id: chosen.id, indexes: generated.messages[message].indexes.clone(), encoder });
        };
        let types = parse(registry, &selected).map_err(|error| unusable_schema(&selected, error))?;
        // An unnamed Connect schema has a generated message name, so fall back to the first message.
        let message = types.message_named(name).map_or_else(|| types.message_at(&[]), Ok)?;
        let encoder = compile_encoder(schema, &types, message, &self.options, strict);
        let encoder = encoder.map_err(|error| incompatible_schema(&selected, &subject, strict, &error))?;
        Ok(Writer { id: chosen.id, indexes: types.messages[message].indexes.clone(), encoder })
    }

    fn writes_null(&self, _schema: &Schema) -> Result<bool> {
        // As in Java, null is always a tombstone, even if it has a schema. Source connectors send a delete as a null
        // with the schema of the deleted value.
        Ok(false)
    }

    fn write(writer: &Writer, value: &Value) -> Result<Bytes> {
        let mut out = registry::wire::start_record(writer.id);
        wire::put_message_indexes(&mut out, &writer.indexes);
        writer.encoder.encode_record(&mut out, value)?;
        Ok(out.into())
    }

    fn read_selector(rest: &mut Bytes) -> Result<Vec<usize>> {
        wire::read_message_indexes(rest)
    }

    fn reader(&mut self, registry: &mut Registry, topic: &str, id: SchemaId, indexes: &Vec<usize>) -> Result<Reader> {
        let decoder = self.build_decoder(registry, topic, id, indexes)?;
        Ok(Reader { decoder, topic: topic.to_owned(), loss_reporter: LossReporter::default() })
    }

    fn read(reader: &Reader, id: SchemaId, data: Bytes) -> Result<SchemaAndValue> {
        let RecordDecoder { schema, root } = &reader.decoder;
        let (value, losses) = root.decode_record(schema, data).map_err(|error| unreadable_record(id, &error))?;
        reader.loss_reporter.report(losses, &reader.topic, id);
        Ok(SchemaAndValue::new(schema.clone(), value))
    }
}

impl ProtobufFormat {
    fn build_decoder(
        &mut self,
        registry: &mut Registry,
        topic: &str,
        id: SchemaId,
        indexes: &[usize],
    ) -> Result<RecordDecoder> {
        let mut parsed = self.parsed_schema(registry, topic, id)?;
        let (stored, types) = &*parsed;
        let subject = registry.subject(topic, Some(&types.messages[types.message_at(indexes)?].name))?;
        let refetched = registry.refetch_in_record_subject(stored, &subject)?;
        if let Some(other) = refetched {
            let types = parse(registry, &other)?;
            parsed = Arc::new((other, types));
        }
        let (stored, types) = &*parsed;
        let message = types.message_at(indexes)?;
        let name = types.messages[message].name.as_str();
        if registry.settings().reads_latest {
            let latest = registry.latest(&subject)?;
            if !latest.is_equivalent(stored) {
                // Fields are identified by number, so the latest version can read the bytes directly.
                let types = parse(registry, &latest).map_err(|error| unusable_schema(&latest, error))?;
                let message = types.message_named(name).ok_or_else(|| {
                    ConnectError::data(format!("the latest version of subject {subject} has no message {name}"))
                })?;
                let decoder = record_decoder(&types, message, latest.version, &self.options);
                return decoder.map_err(|error| unusable_schema(&latest, error));
            }
        }
        let version = registry.version(&subject, stored)?;
        record_decoder(types, message, version, &self.options)
    }

    fn parsed_schema(&mut self, registry: &mut Registry, topic: &str, id: SchemaId) -> Result<Arc<ParsedSchema>> {
        if let Some(known) = self.parsed_schemas.get(|(known_topic, known)| *known == id && known_topic == topic) {
            return known;
        }
        let parsed = registry.schema_for_reading(id).and_then(|stored| {
            let types = parse(registry, &stored)?;
            Ok(Arc::new((stored, types)))
        });
        self.parsed_schemas.store((topic.to_owned(), id), parsed, None)
    }
}

/// Parses the types of a registered schema and of the schemas that it references.
fn parse(registry: &mut Registry, stored: &StoredSchema) -> Result<Arc<Types>> {
    let referenced = registry.referenced(stored)?;
    let referenced = referenced.iter().map(|(name, schema)| (name.as_str(), schema.text.as_str()));
    Types::new(&stored.text, &referenced.collect::<Vec<(&str, &str)>>())
}
