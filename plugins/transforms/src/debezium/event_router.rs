//! Turns the rows of an outbox table into messages, so that a service can write its data and a message in one
//! transaction (Debezium: `EventRouter`).
//!
//! A route is the value of a row's `route.by.field` column, from which the message's topic is derived.
//!
//! Differences from Debezium:
//!
//! * A message's schema is always named after its own route, not after the route of an earlier message with the same
//!   payload or version.
//! * The transformation also works in sinks.
//! * `table.field.event.timestamp` also accepts Kafka's Timestamp type.
//! * The `tracing.*` settings have no effect.

use bytestring::ByteString;
use connect_api::{
    ConfigDef, ConfigKey, ConnectError, Header, Importance, ParsedValue, Props, Record, Result, Schema, SchemaAndValue,
    SchemaBuilder, SchemaRef, SchemaType, Struct, Transformation, Type, Validator, Value, Width,
};

use super::json_payload::JsonExpander;
use super::name_adjustment::ADJUSTMENTS;
use super::{TopicCache, change_event, choice_key, field, intern_schema, parse_choice, typed_field};
use crate::regex_router::{RenameRule, valid_regex};
use crate::support::{
    NullPolicy, RecordPart, SchemaCache, build_struct, replace_null_key, require_struct, split_at_colons,
};

const ID: &str = "table.field.event.id";
const KEY: &str = "table.field.event.key";
const EVENT_TYPE: &str = "table.field.event.type";
const PAYLOAD: &str = "table.field.event.payload";
const TIMESTAMP: &str = "table.field.event.timestamp";
const VERSION: &str = "table.field.event.schema.version";
const PLACEMENTS: &str = "table.fields.additional.placement";
const MISSING_COLUMN_BEHAVIOR: &str = "table.field.additional.missing";
const UPDATE_BEHAVIOR: &str = "table.op.invalid.behavior";
const EXPAND: &str = "table.expand.json.payload";
const NULL_BEHAVIOR: &str = "table.json.payload.null.behavior";
const EMPTY_ARRAY_BEHAVIOR: &str = "table.json.payload.empty.array.behavior";
const FIELD_NAMES: &str = "field.name.adjustment.mode";
const ROUTE_BY: &str = "route.by.field";
const REGEX: &str = "route.topic.regex";
const REPLACEMENT: &str = "route.topic.replacement";
const TOMBSTONES: &str = "route.tombstone.on.empty.payload";
const NO_TRACING_DOC: &str = "This setting has no effect, because tracing spans are not supported.";
/// The event field that holds the time at which Debezium read the change, in milliseconds since 1970.
const EVENT_TIME_FIELD: &str = "ts_ms";

/// How to handle updates, which are unexpected because outbox rows are only inserted and deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum UpdateBehavior {
    Warn,
    Error,
    Fail,
}

const UPDATE_CHOICES: &[(&str, UpdateBehavior)] =
    &[("warn", UpdateBehavior::Warn), ("error", UpdateBehavior::Error), ("fatal", UpdateBehavior::Fail)];
/// Whether to skip additional columns that are missing from a row.
const MISSING_CHOICES: &[(&str, bool)] = &[("error", false), ("ignore", true)];
/// Whether an expanded JSON payload keeps its nulls.
const NULL_CHOICES: &[(&str, bool)] = &[("ignore", false), ("optional_bytes", true)];
/// Whether an expanded JSON payload keeps its empty arrays.
const EMPTY_ARRAY_CHOICES: &[(&str, bool)] = &[("ignore", false), ("optional_string", true)];

/// Where an additional column is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PlacementTarget {
    Header,
    /// In the message envelope, next to the payload.
    Envelope,
    /// The column supplies the partition number.
    Partition,
}

const PLACEMENT_TARGETS: &[(&str, PlacementTarget)] = &[
    ("header", PlacementTarget::Header),
    ("envelope", PlacementTarget::Envelope),
    ("partition", PlacementTarget::Partition),
];

/// An additional column, where to write it, and the name to write it under.
#[derive(Debug, PartialEq, Eq)]
struct Placement {
    column: String,
    target: PlacementTarget,
    name: ByteString,
}

impl Placement {
    fn parse_all(specs: &[String]) -> std::result::Result<Vec<Placement>, String> {
        let trimmed_len = specs.iter().rposition(|text| !text.is_empty()).map_or(0, |last| last + 1);
        specs[..trimmed_len].iter().map(|text| Placement::parse(text)).collect()
    }

    fn parse(text: &str) -> std::result::Result<Placement, String> {
        let invalid =
            || format!("{text:?} is not a valid column placement such as type:header or type:envelope:eventType");
        let parts: Vec<&str> = split_at_colons(text).into_iter().map(str::trim).collect();
        let (column, target, name) = match parts[..] {
            [column, target] => (column, target, column),
            [column, target, name] => (column, target, name),
            _ => return Err(invalid()),
        };
        let target =
            PLACEMENT_TARGETS.iter().find(|(known, _)| known.eq_ignore_ascii_case(target)).ok_or_else(invalid)?.1;
        Ok(Placement { column: column.to_owned(), target, name: name.into() })
    }
}

struct EventRouterConfig {
    id_column: String,
    key_column: String,
    payload_column: String,
    timestamp_column: Option<String>,
    version_column: Option<String>,
    placements: Vec<Placement>,
    skips_missing_columns: bool,
    update_behavior: UpdateBehavior,
    json: Option<JsonExpander>,
    route_by: String,
    rule: RenameRule,
    tombstone_on_empty_payload: bool,
    nulls: NullPolicy,
}

impl EventRouterConfig {
    /// Returns the additional column placements that apply to a row.
    fn placements_in<'a>(&'a self, row: &'a Struct) -> impl Iterator<Item = &'a Placement> {
        let has_column = move |column: &str| row.schema().field(column).is_some();
        self.placements.iter().filter(move |placement| !self.skips_missing_columns || has_column(&placement.column))
    }

    fn route<'a>(&self, row: &'a Struct) -> Result<&'a ByteString> {
        match typed_field(row, &self.route_by, &SchemaType::String)? {
            Value::String(route) => Ok(route),
            _ => Err(ConnectError::data(format!(
                "cannot route the message, because its column {} is null",
                self.route_by
            ))),
        }
    }

    fn topic(&self, route: &str) -> Result<ByteString> {
        Ok(self.rule.rename(route)?.unwrap_or_else(|| route.into()))
    }

    fn handle_update(&self, topic: &str) -> Result<()> {
        const MESSAGE: &str = "updates to the outbox table do not produce messages; insert a new row for each message";
        match self.update_behavior {
            UpdateBehavior::Warn => tracing::warn!(topic, "{MESSAGE}"),
            UpdateBehavior::Error => tracing::error!(topic, "{MESSAGE}"),
            UpdateBehavior::Fail => return Err(ConnectError::data(MESSAGE)),
        }
        Ok(())
    }

    /// Returns the message timestamp in milliseconds since 1970.
    fn timestamp(&self, event: &Struct, row: &Struct) -> Result<Option<i64>> {
        let event_time = typed_field(event, EVENT_TIME_FIELD, &SchemaType::Int64)?.as_i64();
        let Some(column) = &self.timestamp_column else { return Ok(event_time) };
        let time = match typed_field(row, column, &SchemaType::Int64)? {
            Value::Null => return Ok(event_time),
            Value::Timestamp(millis) => return Ok(Some(*millis)),
            other => other.as_i64(),
        };
        let units_per_ms = match field(row, column)?.0.name() {
            Some("io.debezium.time.Timestamp") => 1,
            Some("io.debezium.time.MicroTimestamp") => 1_000,
            Some("io.debezium.time.NanoTimestamp") => 1_000_000,
            _ => {
                return Err(ConnectError::data(format!(
                    "the column {column} set in {TIMESTAMP} does not have a timestamp type"
                ))
                .with_setting(TIMESTAMP));
            }
        };
        Ok(time.map(|time| time / units_per_ms))
    }

    /// Returns the payload, expanded from JSON if that is enabled and succeeds.
    fn payload(
        &self,
        row: &Struct,
        topic: &str,
        schema_cache: &mut SchemaCache<SchemaRef>,
    ) -> Result<(SchemaRef, Value)> {
        let (schema, payload) = field(row, &self.payload_column)?;
        let payload = self.nulls.apply(schema, payload);
        let expanded = match (&self.json, payload) {
            (None, _) | (_, Value::Null) => return Ok((schema.clone(), payload.clone())),
            (Some(json), Value::String(text)) => json.read(&self.payload_column, text, schema_cache),
            (Some(_), other) => Err(ConnectError::data(format!("the payload is {}, not a string", other.type_name()))),
        };
        match expanded {
            Ok(data) => Ok((data.schema().clone(), data.into())),
            Err(error) => {
                tracing::warn!(topic, %error, "cannot expand the payload as JSON ({EXPAND}); leaving it unchanged");
                Ok((schema.clone(), payload.clone()))
            }
        }
    }

    /// Builds the message value: the payload, wrapped in an envelope if any columns are placed there.
    fn value(
        &self,
        row: &Struct,
        route: &str,
        payload: (SchemaRef, Value),
        schema_cache: &mut SchemaCache<SchemaRef>,
    ) -> Result<SchemaAndValue> {
        let (schema, payload) = payload;
        if self.tombstone_on_empty_payload && is_blank(&payload) {
            return Ok(SchemaAndValue::NULL);
        }
        if !self.placements.iter().any(|placement| placement.target == PlacementTarget::Envelope) {
            return Ok(SchemaAndValue::new(schema, payload));
        }
        let mut builder = SchemaBuilder::new_struct().name(envelope_name(row.schema(), route)).field("payload", schema);
        let mut values = vec![payload];
        if let Some(column) = &self.version_column
            && let Value::Int32(version) = typed_field(row, column, &SchemaType::Int32)?
        {
            builder = builder.version(*version);
        }
        for placement in self.placements_in(row).filter(|placement| placement.target == PlacementTarget::Envelope) {
            let (schema, value) = field(row, &placement.column)?;
            builder = builder.field(placement.name.clone(), schema.clone());
            values.push(self.nulls.apply(schema, value).clone());
        }
        let schema = intern_schema(schema_cache, builder.try_build()?)?;
        let value = build_struct(&schema, values)?;
        Ok(SchemaAndValue::new(schema, value))
    }

    /// Adds the headers and sets the partition.
    fn apply_placements(&self, record: &mut Record, row: &Struct) -> Result<()> {
        record
            .headers
            .push(Header { key: ByteString::from_static("id"), value: column(row, &self.id_column, self.nulls)? });
        // The partition in the outbox topic is meaningless in the new topic. Sink records keep it anyway, because they
        // must have a partition.
        let is_source_record = record.kafka_offset.is_none();
        if is_source_record {
            record.kafka_partition = None;
        }
        for placement in self.placements_in(row) {
            match placement.target {
                PlacementTarget::Header => {
                    let value = column(row, &placement.column, self.nulls)?;
                    record.headers.push(Header { key: placement.name.clone(), value });
                }
                PlacementTarget::Partition => {
                    if let Value::Int32(partition) = typed_field(row, &placement.column, &SchemaType::Int32)? {
                        record.kafka_partition = Some(*partition);
                    }
                }
                PlacementTarget::Envelope => {}
            }
        }
        Ok(())
    }
}

fn column(row: &Struct, name: &str, nulls: NullPolicy) -> Result<SchemaAndValue> {
    let (schema, value) = field(row, name)?;
    Ok(SchemaAndValue::new(schema.clone(), nulls.apply(schema, value).clone()))
}

/// Returns the name of the row schema with the route inserted before its last segment.
fn envelope_name(row: &Schema, route: &str) -> String {
    match row.name().map(|name| name.rsplit_once('.').unwrap_or(("", name))) {
        Some(("", name)) => format!("{route}.{name}"),
        Some((prefix, name)) => format!("{prefix}.{route}.{name}"),
        None => route.to_owned(),
    }
}

/// Returns whether a payload is null or blank, as in a delete message.
fn is_blank(payload: &Value) -> bool {
    match payload {
        Value::Null => true,
        Value::String(text) => text.chars().all(|char| char <= ' '),
        _ => false,
    }
}

#[derive(Default)]
pub struct EventRouter {
    /// Set by `configure`.
    settings: Option<EventRouterConfig>,
    /// The cached topic for each route.
    topics: TopicCache<ByteString>,
    schemas: SchemaCache<SchemaRef>,
}

fn definition() -> ConfigDef {
    use Importance::{High, Low, Medium};
    let text = |name: &str, importance: Importance, documentation: &str| {
        ConfigKey::new(name, Type::String, importance, documentation)
    };
    let flag = |name: &str, importance: Importance, documentation: &str| {
        ConfigKey::new(name, Type::Boolean, importance, documentation).default_value(false)
    };
    let placements =
        "Additional columns and where to put them, such as type:header,version:envelope:schemaVersion,shard:partition.";
    let validator = Validator::new("a list of column placements such as type:header", |_, value| match value {
        Some(ParsedValue::List(specs)) => Placement::parse_all(specs).map(drop),
        _ => Ok(()),
    });
    let table = [
        text(ID, Low, "The column that contains the message ID, which is written to the id header.")
            .default_value("id"),
        text(KEY, Low, "The column that contains the message key.").default_value("aggregateid"),
        text(EVENT_TYPE, Low, "This setting has no effect, as in Debezium.").default_value("type"),
        text(PAYLOAD, Low, "The column that contains the payload.").default_value("payload"),
        text(
            TIMESTAMP,
            Medium,
            "The column that contains the message timestamp. By default, the time of the change event is used.",
        )
        .optional(),
        ConfigKey::new(PLACEMENTS, Type::List, High, placements).optional().validator(validator),
        choice_key(
            MISSING_COLUMN_BEHAVIOR,
            Medium,
            "Whether a missing additional column is an error or is ignored.",
            MISSING_CHOICES,
        ),
        text(
            VERSION,
            Low,
            "The column that contains the schema version. It is only used if the message has an envelope.",
        )
        .optional(),
        choice_key(
            UPDATE_BEHAVIOR,
            Medium,
            "Whether an update to the outbox table is logged as a warning, is logged as an error, or fails the \
             record.",
            UPDATE_CHOICES,
        ),
        flag(EXPAND, Medium, "Whether to expand a JSON payload into structured data with a schema."),
        choice_key(NULL_BEHAVIOR, Medium, "How to handle nulls when expanding a JSON payload.", NULL_CHOICES),
        choice_key(
            EMPTY_ARRAY_BEHAVIOR,
            Medium,
            "How to handle empty arrays when expanding a JSON payload.",
            EMPTY_ARRAY_CHOICES,
        ),
        choice_key(
            FIELD_NAMES,
            Low,
            "How to adjust the field names of an expanded JSON payload for Avro compatibility.",
            ADJUSTMENTS,
        ),
    ];
    let router = [
        text(ROUTE_BY, High, "The column whose value determines the topic of a message.")
            .default_value("aggregatetype"),
        text(REGEX, Low, "The regular expression that is matched against the value of the route.by.field column.")
            .default_value("(?<routedByValue>.*)")
            .validator(valid_regex()),
        text(REPLACEMENT, High, "The name of the target topic. It can refer to groups captured by route.topic.regex.")
            .default_value("outbox.event.${routedByValue}"),
        flag(TOMBSTONES, High, "Whether a message with an empty payload becomes a tombstone."),
    ];
    let tracing_keys = [
        text("tracing.span.context.field", High, NO_TRACING_DOC).default_value("tracingspancontext"),
        text("tracing.operation.name", High, NO_TRACING_DOC).default_value("debezium-read"),
        flag("tracing.with.context.field.only", High, NO_TRACING_DOC),
    ];
    in_group(in_group(in_group(ConfigDef::new(), "Table", table), "Router", router), "Tracing", tracing_keys)
}

fn in_group(definition: ConfigDef, group: &str, keys: impl IntoIterator<Item = ConfigKey>) -> ConfigDef {
    (1..).zip(keys).fold(definition, |definition, (order, key)| {
        let name = key.name.clone();
        definition.define(key.group(group, order, Width::Medium, &name))
    })
}

impl Transformation for EventRouter {
    fn config(&self) -> ConfigDef {
        definition()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        let config = definition().define(replace_null_key()).parse(props)?;
        let text = |name: &str| config.string(name).to_owned();
        let json = JsonExpander {
            keeps_nulls: parse_choice(&config, NULL_BEHAVIOR, NULL_CHOICES),
            keeps_empty_arrays: parse_choice(&config, EMPTY_ARRAY_BEHAVIOR, EMPTY_ARRAY_CHOICES),
            adjustment: parse_choice(&config, FIELD_NAMES, ADJUSTMENTS),
        };
        self.settings = Some(EventRouterConfig {
            id_column: text(ID),
            key_column: text(KEY),
            payload_column: text(PAYLOAD),
            timestamp_column: config.opt_string(TIMESTAMP).map(str::to_owned),
            version_column: config.opt_string(VERSION).map(str::to_owned),
            placements: Placement::parse_all(config.opt_list(PLACEMENTS).unwrap_or_default())
                .map_err(ConnectError::config)?,
            skips_missing_columns: parse_choice(&config, MISSING_COLUMN_BEHAVIOR, MISSING_CHOICES),
            update_behavior: parse_choice(&config, UPDATE_BEHAVIOR, UPDATE_CHOICES),
            json: config.bool(EXPAND).then_some(json),
            route_by: text(ROUTE_BY),
            rule: RenameRule::new(config.string(REGEX), config.string(REPLACEMENT))?,
            tombstone_on_empty_payload: config.bool(TOMBSTONES),
            nulls: RecordPart::Value.null_policy(&config),
        });
        Ok(())
    }

    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        let Some(settings) = &self.settings else {
            return Err(ConnectError::fatal("the router has not been configured"));
        };
        if record.value.value.is_null() {
            return Ok(None);
        }
        let Some(event) = change_event(&record.value)? else { return Ok(Some(record)) };
        match typed_field(&event, "op", &SchemaType::String)?.as_str() {
            Some("d") => return Ok(None),
            Some("u") => return settings.handle_update(&record.topic).map(|()| None),
            Some(_) => {}
            None => return Err(ConnectError::data("the change event has no operation")),
        }
        let row = require_struct(field(&event, "after")?.1, "reading an outbox row")?;
        let route = settings.route(row)?;
        let payload = settings.payload(row, &record.topic, &mut self.schemas)?;
        record.timestamp = settings.timestamp(&event, row)?;
        settings.apply_placements(&mut record, row)?;
        record.key = column(row, &settings.key_column, settings.nulls.outside_data())?;
        record.value = settings.value(row, route, payload, &mut self.schemas)?;
        record.topic = self.topics.get_or_try_insert(route, || settings.topic(route))?.clone();
        Ok(Some(record))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placements_are_parsed() {
        let all = |text: &str| Placement::parse_all(&text.split(',').map(str::to_owned).collect::<Vec<_>>());
        let placement = |column: &str, target: PlacementTarget, name: &str| Placement {
            column: column.to_owned(),
            target,
            name: name.into(),
        };
        let expected =
            vec![placement("a", PlacementTarget::Header, "a"), placement("b", PlacementTarget::Envelope, "c")];
        assert_eq!(all("a:header, b : Envelope : c,"), Ok(expected));
        assert_eq!(all(""), Ok(vec![]));
        for text in ["a", "a:body", "a:header:b:c", "a:header,,b:header", "a::b"] {
            assert!(all(text).is_err(), "{text}");
        }
    }

    #[test]
    fn envelope_name_includes_route() {
        for (name, expected) in [("srv.outbox.Value", "srv.outbox.r.Value"), ("Value", "r.Value"), ("a.", "a.r.")] {
            assert_eq!(envelope_name(&SchemaBuilder::new_struct().name(name).build(), "r"), expected);
        }
        assert_eq!(envelope_name(&SchemaBuilder::new_struct().build(), "r"), "r");
    }
}
