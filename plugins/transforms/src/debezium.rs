//! Native implementations of Debezium's common transformations, usable with any connector and without a JVM. Their
//! names, settings and results match Debezium 3.7:
//!
//! * `ExtractNewRecordState` replaces a change event with the affected row.
//! * `ToLogicalTopicRouter`, formerly `ByLogicalTableRouter`, routes several tables to one topic.
//! * `EventRouter` turns the rows of an outbox table into messages.
//!
//! Records that are not change events, such as heartbeats, pass through unchanged. Invalid settings are rejected when
//! the connector is created, whereas Debezium fails the task. Whitespace around setting values is ignored. Each module
//! lists its other differences from Debezium.

mod event_router;
mod extract_new_record_state;
mod json_payload;
mod logical_topic_router;
mod name_adjustment;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;

use bytestring::ByteString;
use connect_api::{
    ConfigKey, ConnectError, Importance, ParsedConfig, Plugin, Result, SchemaAndValue, SchemaRef, SchemaType, Struct,
    Transformation, Type, Validator, Value,
};

use crate::support::{SchemaCache, require_struct_with_schema};
use event_router::EventRouter;
use extract_new_record_state::ExtractNewRecordState;
use logical_topic_router::LogicalTopicRouter;

/// The plugin descriptors.
pub const PLUGINS: &[Plugin] = &[
    plugin("io.debezium.transforms.ExtractNewRecordState", || Box::<ExtractNewRecordState>::default()),
    plugin("io.debezium.transforms.ByLogicalTableRouter", || {
        Box::new(LogicalTopicRouter::new("__dbz__physicalTableIdentifier"))
    }),
    plugin("io.debezium.transforms.ToLogicalTopicRouter", || {
        Box::new(LogicalTopicRouter::new("__dbz__sourceIdentifier"))
    }),
    plugin("io.debezium.transforms.outbox.EventRouter", || Box::<EventRouter>::default()),
];

const fn plugin(class: &'static str, make: fn() -> Box<dyn Transformation>) -> Plugin {
    Plugin::transformation(class, make).version("3.7.1.Final")
}

/// The maximum number of entries in a [`TopicCache`]. Topic names can come from row data, so the cache must be bounded.
const MAX_TOPICS: usize = 10_000;

/// A cache keyed by topic name. It is cleared when it is full.
struct TopicCache<T>(HashMap<ByteString, T>);

impl<T> Default for TopicCache<T> {
    fn default() -> Self {
        TopicCache(HashMap::new())
    }
}

impl<T> TopicCache<T> {
    /// Returns the cached entry for a topic, computing it with `make` on a miss. Errors are not cached.
    fn get_or_try_insert(&mut self, topic: &ByteString, make: impl FnOnce() -> Result<T>) -> Result<&mut T> {
        if !self.0.contains_key(topic) {
            let entry = make()?;
            if self.0.len() >= MAX_TOPICS {
                self.0.clear();
            }
            // Copy the name, because it may be a slice that would keep a large message alive.
            self.0.insert(ByteString::from(&**topic), entry);
        }
        Ok(self.0.get_mut(topic).expect("the entry was just inserted"))
    }
}

/// Defines a setting that takes one of the given choices. The first choice is the default.
fn choice_key<T>(name: &str, importance: Importance, documentation: &str, choices: &[(&str, T)]) -> ConfigKey {
    let names: Vec<&str> = choices.iter().map(|(text, _)| *text).collect();
    let validator = Validator::one_of_ignoring_case(&names);
    ConfigKey::new(name, Type::String, importance, documentation).default_value(names[0]).validator(validator)
}

/// Returns the selected value of a setting defined with [`choice_key`].
fn parse_choice<T: Copy>(config: &ParsedConfig, name: &str, choices: &[(&str, T)]) -> T {
    let text = config.string(name);
    // The validator guarantees that one of the choices matches.
    choices.iter().find(|(known, _)| known.eq_ignore_ascii_case(text)).unwrap_or(&choices[0]).1
}

/// Returns the change event in `data`, or `None` if it is not a change event (Debezium: `SmtManager.isValidEnvelope`).
fn change_event(data: &SchemaAndValue) -> Result<Option<Arc<Struct>>> {
    match &data.schema {
        Some(schema) if schema.name().is_some_and(|name| name.ends_with(".Envelope")) => {
            require_struct_with_schema(schema, &data.value, "reading a change event").cloned().map(Some)
        }
        _ => Ok(None),
    }
}

/// Returns the schema and value of a field, without applying its default.
fn field<'a>(data: &'a Struct, name: &str) -> Result<(&'a SchemaRef, &'a Value)> {
    let (index, field) = data.schema().field(name).ok_or_else(|| missing_field_error(name))?;
    Ok((&field.schema, &data.values()[index]))
}

/// Returns the value of a field that must have the given type, without applying its default (Java: `Struct.getString`
/// and similar methods).
fn typed_field<'a>(data: &'a Struct, name: &str, expected: &SchemaType) -> Result<&'a Value> {
    let (index, field) = data.schema().field(name).ok_or_else(|| missing_field_error(name))?;
    let actual_type = field.schema.schema_type();
    if actual_type != expected {
        let message =
            format!("the field {name} has type {}, but must have type {}", actual_type.name(), expected.name());
        return Err(ConnectError::data(message));
    }
    Ok(&data.values()[index])
}

fn missing_field_error(name: &str) -> ConnectError {
    ConnectError::data(format!("the record has no field {name:?}, which the transformation's settings require"))
}

/// Returns the cached schema that equals `schema`, so that later stages can compare schemas by pointer.
fn intern_schema(schema_cache: &mut SchemaCache<SchemaRef>, schema: SchemaRef) -> Result<SchemaRef> {
    schema_cache.get_or_try_insert(&schema, || Ok(schema.clone()))
}
