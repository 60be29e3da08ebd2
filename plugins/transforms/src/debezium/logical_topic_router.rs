//! Routes the change events of several tables to one topic (Debezium: `ToLogicalTopicRouter`, formerly
//! `ByLogicalTableRouter`).
//!
//! Schemas are always named after the record's target topic, whereas Debezium may reuse a name from another topic if
//! two tables have equal schemas. `logical.destination.cache.size` has no effect.

use std::sync::Arc;

use bytestring::ByteString;
use connect_api::{
    ConfigDef, ConfigKey, ConnectError, Importance, Props, Record, Result, Schema, SchemaAndValue, SchemaBuilder,
    SchemaRef, SchemaType, Struct, Transformation, Type, Validator, Value, schema,
};

use super::name_adjustment::{ADJUSTMENTS, NameAdjustment};
use super::{TopicCache, change_event, choice_key, parse_choice};
use crate::regex_router::{RenameRule, valid_regex};
use crate::support::{NullPolicy, SchemaCache, build_struct, copy_metadata, require_struct};

const TOPIC_REGEX: &str = "topic.regex";
const TOPIC_REPLACEMENT: &str = "topic.replacement";
const UNIQUE_KEYS: &str = "key.enforce.uniqueness";
const KEY_REGEX: &str = "key.field.regex";
const KEY_REPLACEMENT: &str = "key.field.replacement";
const KEY_NAME: &str = "key.field.name";
const ADJUSTMENT: &str = "schema.name.adjustment.mode";
const CACHE_SIZE: &str = "logical.destination.cache.size";
const PURPOSE: &str = "renaming a table schema";

/// The parsed settings.
struct RoutingRules {
    topic: RenameRule,
    /// The key field that identifies the source table, if key uniqueness is enforced.
    key_field: Option<ByteString>,
    /// Derives the value of the key field from the original topic. If `None`, the value is the original topic.
    identifier_rule: Option<RenameRule>,
    adjustment: NameAdjustment,
}

impl RoutingRules {
    /// Returns the route for a topic, or `None` if the topic is not renamed.
    fn route(&self, topic: &ByteString) -> Result<Option<Route>> {
        let Some(name) = self.topic.rename(topic)? else { return Ok(None) };
        if name.is_empty() {
            tracing::warn!(
                topic = &**topic,
                "{TOPIC_REPLACEMENT} produces an empty topic name; keeping the original topic"
            );
            return Ok(None);
        }
        let identifier = match &self.identifier_rule {
            Some(rule) => rule.rename(topic)?,
            None => None,
        };
        let identifier = identifier.unwrap_or_else(|| ByteString::from(&**topic));
        Ok(Some(Route { topic: name, identifier, key_schemas: SchemaCache::new(), event_plans: SchemaCache::new() }))
    }

    /// Copies a schema and names it after the new topic.
    fn renamed_schema(&self, schema: &Schema, topic: &str, suffix: &str) -> SchemaBuilder {
        let builder = SchemaBuilder::like(schema).name(self.adjustment.adjust_schema_name(format!("{topic}.{suffix}")));
        if schema.is_optional() { builder.optional() } else { builder }
    }

    fn key_schema(&self, old: &Schema, topic: &str) -> Result<SchemaRef> {
        let builder = self.renamed_schema(old, topic, "Key");
        match &self.key_field {
            Some(name) => builder.field(name.clone(), schema::STRING.clone()).try_build(),
            None => builder.try_build(),
        }
    }

    fn build_plan(&self, old: &SchemaRef, topic: &str) -> Result<EventPlan> {
        let row = match old.field("before").or_else(|| old.field("after")) {
            Some((_, row)) if matches!(row.schema.schema_type(), SchemaType::Struct(_)) => {
                Some((row.schema.clone(), self.renamed_schema(&row.schema, topic, "Value").try_build()?))
            }
            Some(_) => return Err(ConnectError::data("the rows in the change event are not structs")),
            None => None,
        };
        let name = self.adjustment.adjust_schema_name(format!("{topic}.Envelope"));
        let mut builder = copy_metadata(old, SchemaBuilder::new_struct()).name(name);
        if old.is_optional() {
            builder = builder.optional();
        }
        for field in old.fields() {
            let schema = match &row {
                Some((_, new)) if is_row_field(&field.name) => new,
                _ => &field.schema,
            };
            builder = builder.field(field.name.clone(), schema.clone());
        }
        Ok(EventPlan { schema: builder.try_build()?, row })
    }
}

fn is_row_field(field: &str) -> bool {
    matches!(field, "before" | "after")
}

/// The output schemas, computed once per event schema.
struct EventPlan {
    schema: SchemaRef,
    /// The original and the renamed row schema.
    row: Option<(SchemaRef, SchemaRef)>,
}

impl EventPlan {
    fn rewrite_event(&self, original: &Struct) -> Result<SchemaAndValue> {
        let mut values = Vec::with_capacity(original.values().len());
        for (field, value) in original.schema().fields().iter().zip(original.values()) {
            values.push(match (&self.row, value) {
                (Some((old, new)), Value::Struct(row)) if is_row_field(&field.name) => {
                    converted_row(row, old, new)?.into()
                }
                _ => NullPolicy::Replace.apply(&field.schema, value).clone(),
            });
        }
        let value = build_struct(&self.schema, values)?;
        Ok(SchemaAndValue::new(self.schema.clone(), value))
    }
}

/// Copies a row to the renamed schema.
fn converted_row(row: &Struct, old: &SchemaRef, new: &SchemaRef) -> Result<Struct> {
    if row.schema() == old {
        return build_struct(new, row.values().to_vec());
    }
    // The `after` row may lack columns that the `before` row has.
    let mut converted_row = Struct::new(new.clone());
    for (field, value) in row.schema().fields().iter().zip(row.values()) {
        converted_row.put(&field.name, value.clone())?;
    }
    Ok(converted_row)
}

/// The target topic and cached schemas for the records of one original topic.
struct Route {
    topic: ByteString,
    /// The value of the key field that identifies the source table.
    identifier: ByteString,
    key_schemas: SchemaCache<SchemaRef>,
    event_plans: SchemaCache<Arc<EventPlan>>,
}

impl Route {
    fn rewrite_key(&mut self, key: &Value, rules: &RoutingRules) -> Result<SchemaAndValue> {
        let old = require_struct(key, PURPOSE)?;
        let schema =
            self.key_schemas.get_or_try_insert(old.schema(), || rules.key_schema(old.schema(), &self.topic))?;
        let identifier = rules.key_field.as_ref().map(|_| Value::String(self.identifier.clone()));
        let value = build_struct(&schema, old.values().iter().cloned().chain(identifier).collect())?;
        Ok(SchemaAndValue::new(schema, value))
    }

    fn rewrite_event(&mut self, event: &Struct, rules: &RoutingRules) -> Result<SchemaAndValue> {
        let make = || rules.build_plan(event.schema(), &self.topic).map(Arc::new);
        self.event_plans.get_or_try_insert(event.schema(), make)?.rewrite_event(event)
    }
}

pub struct LogicalTopicRouter {
    /// The default of `key.field.name`.
    default_key_field: &'static str,
    /// Set by `configure`.
    rules: Option<RoutingRules>,
    routes: TopicCache<Option<Route>>,
}

impl LogicalTopicRouter {
    pub fn new(default_key_field: &'static str) -> Self {
        LogicalTopicRouter { default_key_field, rules: None, routes: TopicCache::default() }
    }

    fn definition(&self) -> ConfigDef {
        let key =
            |name: &str, kind: Type, documentation: &str| ConfigKey::new(name, kind, Importance::Low, documentation);
        let regex = "The regular expression that selects the topics to rename. It must match the whole topic name.";
        let replacement = "The new topic name, in which $1 refers to the first group captured by topic.regex.";
        let unique = "Whether to add a field to the key that identifies the source table.";
        let key_regex = "The regular expression that, with key.field.replacement, derives the value of the added key \
                         field from the original topic. By default, the value is the original topic.";
        let optional_regex = Validator::new("a regular expression", |name, value| match value {
            Some(_) => valid_regex().ensure_valid(name, value),
            None => Ok(()),
        });
        let size = "This setting has no effect. In Debezium, it is the size of the schema cache.";
        ConfigDef::new()
            .define(key(TOPIC_REGEX, Type::String, regex).validator(valid_regex().and(Validator::non_empty())))
            .define(key(TOPIC_REPLACEMENT, Type::String, replacement).validator(Validator::non_empty()))
            .define(key(UNIQUE_KEYS, Type::Boolean, unique).default_value(true))
            .define(key(KEY_REGEX, Type::String, key_regex).optional().validator(optional_regex))
            .define(
                key(
                    KEY_REPLACEMENT,
                    Type::String,
                    "The value of the added key field, in the same syntax as topic.replacement.",
                )
                .optional(),
            )
            .define(
                key(KEY_NAME, Type::String, "The name of the added key field.").default_value(self.default_key_field),
            )
            .define(choice_key(
                ADJUSTMENT,
                Importance::Low,
                "How to adjust schema names for Avro compatibility.",
                ADJUSTMENTS,
            ))
            .define(key(CACHE_SIZE, Type::Int, size).default_value(16))
    }
}

impl Transformation for LogicalTopicRouter {
    fn config(&self) -> ConfigDef {
        self.definition()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        let config = self.definition().parse(props)?;
        let adds_key_field = config.bool(UNIQUE_KEYS);
        let regex = config.opt_string(KEY_REGEX).filter(|regex| !regex.is_empty());
        let replacement = config.opt_string(KEY_REPLACEMENT).filter(|replacement| !replacement.is_empty());
        let identifier_rule = match (regex, replacement) {
            (Some(_), None) => {
                return Err(ConnectError::config(format!("{KEY_REGEX} requires {KEY_REPLACEMENT} to be set"))
                    .with_setting(KEY_REPLACEMENT));
            }
            (Some(regex), Some(replacement)) if adds_key_field => Some(RenameRule::new(regex, replacement)?),
            _ => None,
        };
        self.rules = Some(RoutingRules {
            topic: RenameRule::new(config.string(TOPIC_REGEX), config.string(TOPIC_REPLACEMENT))?,
            key_field: adds_key_field.then(|| config.string(KEY_NAME).into()),
            identifier_rule,
            adjustment: parse_choice(&config, ADJUSTMENT, ADJUSTMENTS),
        });
        Ok(())
    }

    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        let Some(rules) = &self.rules else { return Err(ConnectError::fatal("the router has not been configured")) };
        let Some(route) = self.routes.get_or_try_insert(&record.topic, || rules.route(&record.topic))? else {
            return Ok(Some(record));
        };
        record.key = match &record.key.value {
            Value::Null => SchemaAndValue::NULL,
            key => route.rewrite_key(key, rules)?,
        };
        if !record.value.value.is_null()
            && let Some(event) = change_event(&record.value)?
        {
            record.value = route.rewrite_event(&event, rules)?;
        }
        record.topic = route.topic.clone();
        Ok(Some(record))
    }
}
