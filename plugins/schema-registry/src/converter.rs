//! Implements the parts that the Avro, JSON Schema and Protobuf converters share: settings, null handling, and the
//! cache of writers and readers per topic and schema.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use connect_api::converter::RawHeader;
use connect_api::{
    Bytes, ConfigDef, ConfigKey, ConnectError, ConnectionTest, Converter, Header, Importance, ParsedConfig, Props,
    Result, Schema, SchemaAndValue, SchemaRef, Type, Value,
};
use connect_converters::nulls::NullPolicy;

use crate::LruCache;
use crate::registry::settings::{self, WriteMode};
use crate::registry::{Lookup, Registry, SchemaId, SchemaKind, StoredSchema, wire};

/// The names of the cache size setting. Kafka's own converters use the second one.
const CACHE_SIZE_SETTINGS: [&str; 2] = ["schemas.cache.config", "schemas.cache.size"];
const IGNORE_DEFAULT: &str = "ignore.default.for.nullables";

/// Defines the setting that selects the [`NullPolicy`].
pub fn ignore_default_key() -> ConfigKey {
    let description = "Whether to keep a null instead of replacing it with the field's default. If this is not set, \
                       it is kept in the optional fields of values. Confluent's default is false.";

    ConfigKey::new(IGNORE_DEFAULT, Type::Boolean, Importance::Medium, description).optional()
}

pub fn null_policy(config: &ParsedConfig, is_key: bool) -> NullPolicy {
    NullPolicy::new(config.opt_bool(IGNORE_DEFAULT).map(|ignores| !ignores), is_key)
}

/// A serialization format whose schemas are stored in a registry.
pub trait Format: Send + Sized {
    /// The schema type in the registry.
    const KIND: SchemaKind;
    /// Serializes records with one schema.
    type Writer: Send + Sync;
    /// Deserializes records that were written with one schema.
    type Reader: Send + Sync;
    /// Identifies a record's type within its schema. On the wire, the selector follows the schema id. Protobuf's
    /// message indexes are an example.
    type TypeSelector: PartialEq + Send;

    /// Adds the format's own settings.
    fn define(definition: ConfigDef) -> ConfigDef;

    /// Creates the format. It may cache up to `cache_size` schemas.
    fn new(config: &ParsedConfig, is_key: bool, cache_size: usize) -> Self;

    /// Returns the format's own metrics.
    fn plugin_metrics(&self) -> Option<Arc<dyn connect_api::PluginMetrics>> {
        None
    }

    /// Builds the writer for a Connect schema.
    fn writer(&mut self, registry: &mut Registry, topic: &str, schema: Option<&SchemaRef>) -> Result<Self::Writer>;

    /// Returns whether a null value with this schema is serialized to bytes, rather than left null as a tombstone.
    fn writes_null(&self, schema: &Schema) -> Result<bool>;

    /// Serializes a value, prefixed with the schema id.
    fn write(writer: &Self::Writer, value: &Value) -> Result<Bytes>;

    /// Consumes the type selector from the bytes after the schema id.
    fn read_selector(rest: &mut Bytes) -> Result<Self::TypeSelector>;

    /// Builds the reader for records with this schema id.
    fn reader(
        &mut self,
        registry: &mut Registry,
        topic: &str,
        id: SchemaId,
        selector: &Self::TypeSelector,
    ) -> Result<Self::Reader>;

    /// Deserializes the payload of a record with this schema id.
    fn read(reader: &Self::Reader, id: SchemaId, data: Bytes) -> Result<SchemaAndValue>;
}

/// A schema registry converter for the format `F`.
pub struct RegistryConverter<F: Format>(Option<Configured<F>>);

impl<F: Format> Default for RegistryConverter<F> {
    fn default() -> Self {
        RegistryConverter(None)
    }
}

struct Configured<F: Format> {
    registry: Registry,
    format: F,
    is_key: bool,
    /// Cached writers by topic and schema.
    writers: LruCache<(String, Option<SchemaRef>), Arc<F::Writer>>,
    /// Cached readers by topic, schema id and type selector.
    readers: LruCache<(String, SchemaId, F::TypeSelector), Arc<F::Reader>>,
}

impl<F: Format> Configured<F> {
    fn writer(&mut self, topic: &str, schema: Option<&Schema>, value: &Value) -> Result<Arc<F::Writer>> {
        let is_match = |(known_topic, known): &(String, Option<SchemaRef>)| {
            *known_topic == topic
                && match (known, schema) {
                    // Pointer equality is the common case.
                    (Some(known), Some(schema)) => std::ptr::eq(&**known, schema) || **known == *schema,
                    (known, schema) => known.is_none() && schema.is_none(),
                }
        };
        if let Some(known) = self.writers.get(is_match) {
            return known;
        }
        // Share the struct's own schema if possible, so that later records match by pointer.
        let schema_ref = schema.map(|schema| match value {
            Value::Struct(data) if std::ptr::eq(&**data.schema(), schema) => data.schema().clone(),
            _ => Arc::new(schema.clone()),
        });
        let lookup = self.registry.lookup(topic, |registry| self.format.writer(registry, topic, schema_ref.as_ref()));
        let settings = self.registry.settings();
        let lifetime = settings.latest_lifetime.filter(|_| matches!(settings.write_mode, WriteMode::Latest { .. }));
        store(&mut self.writers, (topic.to_owned(), schema_ref), lookup, lifetime)
    }

    fn reader(&mut self, topic: &str, id: SchemaId, selector: F::TypeSelector) -> Result<Arc<F::Reader>> {
        let is_match = |(known_topic, known_id, known): &(String, SchemaId, F::TypeSelector)| {
            *known_id == id && *known == selector && *known_topic == topic
        };
        if let Some(known) = self.readers.get(is_match) {
            return known;
        }
        let lookup = self.registry.lookup(topic, |registry| self.format.reader(registry, topic, id, &selector));
        let settings = self.registry.settings();
        let lifetime = settings.latest_lifetime.filter(|_| settings.reads_latest);
        store(&mut self.readers, (topic.to_owned(), id, selector), lookup, lifetime)
    }
}

/// Caches a successful lookup or a permanent error. Other errors are not cached, because the next lookup may succeed.
fn store<K, V>(
    cache: &mut LruCache<K, Arc<V>>,
    key: K,
    lookup: Lookup<V>,
    lifetime: Option<Duration>,
) -> Result<Arc<V>> {
    match lookup.result {
        Err(error) if lookup.is_permanent_error => {
            cache.store_error(key, &error);
            Err(error)
        }
        result => cache.store(key, result.map(Arc::new), lifetime),
    }
}

impl<F: Format> RegistryConverter<F> {
    fn configured(&mut self) -> Result<&mut Configured<F>> {
        self.0.as_mut().ok_or_else(|| ConnectError::config(format!("{} was not configured", F::KIND.converter())))
    }
}

impl<F: Format> Converter for RegistryConverter<F> {
    fn config(&self) -> ConfigDef {
        let description = "Sets the size of the schema caches, like max.schemas.per.subject.";
        let sizes =
            CACHE_SIZE_SETTINGS.map(|name| ConfigKey::new(name, Type::Int, Importance::Low, description).optional());
        F::define(sizes.into_iter().fold(settings::definition(), ConfigDef::define))
    }

    fn configure(&mut self, props: &Props, is_key: bool) -> Result<()> {
        let mut props = props.clone();
        // The worker's `is_key` overrides any configured value.
        props.insert("converter.type".to_owned(), if is_key { "key" } else { "value" }.to_owned());
        let config = self.config().parse(&props)?;
        let registry = Registry::new(&config, &props, is_key, F::KIND)?;
        let size = CACHE_SIZE_SETTINGS.iter().find_map(|name| config.opt_int(name));
        let size = size.map_or(registry.settings().max_schemas, |size| usize::try_from(size).unwrap_or(0));
        let (writers, readers) = (LruCache::new(size), LruCache::new(size));
        self.0 = Some(Configured { registry, format: F::new(&config, is_key, size), is_key, writers, readers });
        Ok(())
    }

    fn test_connection(&mut self, test: &ConnectionTest) {
        if let Some(configured) = &mut self.0 {
            configured.registry.test_connection(test);
        }
    }

    fn from_connect_data(
        &mut self,
        topic: &str,
        _headers: &[Header],
        schema: Option<&Schema>,
        value: &Value,
    ) -> Result<Option<Bytes>> {
        let configured = self.configured()?;
        let has_payload = match schema {
            Some(schema) if value.is_null() => configured.format.writes_null(schema)?,
            _ => !value.is_null(),
        };
        match has_payload {
            true => F::write(&*configured.writer(topic, schema, value)?, value).map(Some),
            false => Ok(None),
        }
    }

    fn to_connect_data(&mut self, topic: &str, headers: &[RawHeader], bytes: Option<&Bytes>) -> Result<SchemaAndValue> {
        let configured = self.configured()?;
        let Some(bytes) = bytes else { return Ok(SchemaAndValue::NULL) };
        let (id, selector, data) = wire::split(bytes, headers, configured.is_key, F::read_selector)?;
        F::read(&*configured.reader(topic, id, selector)?, id, data)
    }

    fn plugin_metrics(&self) -> Option<Arc<dyn connect_api::PluginMetrics>> {
        self.0.as_ref()?.format.plugin_metrics()
    }

    fn set_health(&mut self, health: connect_api::HealthReporter) {
        if let Some(configured) = &mut self.0 {
            configured.registry.set_health(health);
        }
    }
}

/// Returns the error for an unusable schema that the settings selected. A data error becomes a config error, because no
/// record is at fault.
pub fn unusable_schema(selected: &StoredSchema, error: ConnectError) -> ConnectError {
    match error.kind() {
        connect_api::ErrorKind::Data => ConnectError::config(format!(
            "use.latest.version or use.schema.id selects the schema with {}: {error}",
            selected.id
        )),
        _ => error,
    }
}

/// Returns the error for data that is incompatible with the schema that the settings selected.
pub fn incompatible_schema(selected: &StoredSchema, subject: &str, strict: bool, error: &ConnectError) -> ConnectError {
    let remedy =
        if strict { "; set *.compatibility.strict=false to reject only the values that are incompatible" } else { "" };
    let id = selected.id;
    ConnectError::data(format!(
        "the data is incompatible with the schema with {id} in subject {subject}: {error}{remedy}"
    ))
}

/// Returns the error for a record that does not match its own schema.
pub fn unreadable_record(id: SchemaId, error: &ConnectError) -> ConnectError {
    ConnectError::data(format!("cannot read the record with its schema ({id}): {error}"))
}
