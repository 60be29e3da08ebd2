//! Replaces a change event with the affected row (Debezium: `ExtractNewRecordState`).
//!
//! Differences from Debezium: `add.fields` and `add.headers` also accept whole structs such as `source`, whereas
//! Debezium fails on them. With `replace.null.with.default=false`, nulls are also preserved in rows from which fields
//! are dropped.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytestring::ByteString;
use connect_api::tables::{Difference, TableReporter};
use connect_api::{
    ConfigDef, ConfigKey, ConnectError, Field, Header, HealthReporter, Importance, ParsedConfig, ParsedValue, Props,
    Record, Result, Schema, SchemaAndValue, SchemaBuilder, SchemaRef, SchemaType, Struct, Transformation, Type,
    Validator, Value, schema,
};

use super::{change_event, choice_key, field, intern_schema, missing_field_error, parse_choice, typed_field};
use crate::support::{
    NullPolicy, RecordPart, SchemaCache, build_struct, copy_metadata, replace_null_key, require_struct, split_at_colons,
};

const DELETE_MODE: &str = "delete.tombstone.handling.mode";
/// This setting and `drop.tombstones` controlled deletes before Debezium 3.2. They apply only if [`DELETE_MODE`] is not
/// set.
const LEGACY_DELETE_MODE: &str = "delete.handling.mode";
const LEGACY_DROP_TOMBSTONES: &str = "drop.tombstones";
const ROUTE_BY: &str = "route.by.field";
const FIELDS: &str = "add.fields";
const FIELDS_PREFIX: &str = "add.fields.prefix";
const HEADERS: &str = "add.headers";
const HEADERS_PREFIX: &str = "add.headers.prefix";
const DROP_HEADER: &str = "drop.fields.header.name";
const DROP_FROM_KEY: &str = "drop.fields.from.key";
const KEEP_SCHEMA_COMPATIBLE: &str = "drop.fields.keep.schema.compatible";
const PURPOSE: &str = "extracting the row from a change event";
/// The event field that holds the type of operation.
const OPERATION: &str = "op";
/// The field that marks whether a row was deleted.
const DELETED: &str = "__deleted";

/// How to handle a delete event and the tombstone that Debezium sends after it.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum DeleteHandling {
    /// Drop both the delete and the tombstone.
    Drop,
    /// Replace the delete with a null that has the row schema, and drop the tombstone.
    #[default]
    Tombstone,
    /// Replace the delete with the old row, marked as deleted, and drop the tombstone.
    Rewrite,
    /// Like `Rewrite`, but keep the tombstone.
    RewriteWithTombstone,
    /// Replace the delete with a schemaless null, and drop the tombstone.
    DeleteToTombstone,
}

const MODES: &[(&str, DeleteHandling)] = &[
    ("tombstone", DeleteHandling::Tombstone),
    ("drop", DeleteHandling::Drop),
    ("rewrite", DeleteHandling::Rewrite),
    ("rewrite-with-tombstone", DeleteHandling::RewriteWithTombstone),
    ("delete-to-tombstone", DeleteHandling::DeleteToTombstone),
];

const LEGACY_MODES: &[(&str, DeleteHandling)] =
    &[("drop", DeleteHandling::Drop), ("none", DeleteHandling::Tombstone), ("rewrite", DeleteHandling::Rewrite)];

impl DeleteHandling {
    /// Returns the configured delete handling and whether tombstones are kept.
    fn from_config(config: &ParsedConfig, props: &Props) -> (DeleteHandling, bool) {
        let is_set = |name: &str| props.contains_key(name);
        if !is_set(DELETE_MODE) && (is_set(LEGACY_DELETE_MODE) || is_set(LEGACY_DROP_TOMBSTONES)) {
            return (parse_choice(config, LEGACY_DELETE_MODE, LEGACY_MODES), !config.bool(LEGACY_DROP_TOMBSTONES));
        }
        let delete_handling = parse_choice(config, DELETE_MODE, MODES);
        (delete_handling, delete_handling == DeleteHandling::RewriteWithTombstone)
    }

    fn adds_deleted_field(self) -> bool {
        matches!(self, DeleteHandling::Rewrite | DeleteHandling::RewriteWithTombstone)
    }
}

/// An event field to add to the row or the headers (Debezium: `FieldReference`).
#[derive(Debug, PartialEq, Eq)]
struct FieldReference {
    /// The struct in the event that contains the field.
    parent: Option<String>,
    field: String,
    /// The name of the added field or header.
    name: ByteString,
}

impl FieldReference {
    fn parse_all(specs: &[String], prefix: &str) -> std::result::Result<Vec<FieldReference>, String> {
        specs.iter().filter(|text| !text.is_empty()).map(|text| FieldReference::parse(text, prefix)).collect()
    }

    fn parse(text: &str, prefix: &str) -> std::result::Result<FieldReference, String> {
        let invalid = || format!("{text:?} is not a valid event field such as op, source.ts_ms or table:TABLE");
        let (path, new_name) = match split_at_colons(text)[..] {
            [path] => (path, None),
            [path, new_name] => (path, Some(new_name)),
            _ => return Err(invalid()),
        };
        let (first, rest) = path.split_once('.').unwrap_or((path, ""));
        // Anything after a second dot is ignored.
        let second = rest.split('.').next().unwrap_or_default();
        let (parent, field, default_name) = match (first, second) {
            ("", _) => return Err(invalid()),
            (field, "") => (default_parent(field), field, field.to_owned()),
            (parent, field) => (Some(parent), field, format!("{parent}_{field}")),
        };
        let name = format!("{prefix}{}", new_name.unwrap_or(&default_name));
        Ok(FieldReference { parent: parent.map(str::to_owned), field: field.to_owned(), name: name.into() })
    }
}

/// Returns the struct that an unqualified field name refers to.
fn default_parent(field: &str) -> Option<&'static str> {
    match field {
        "id" | "total_order" | "data_collection_order" => Some("transaction"),
        OPERATION | "ts_ms" | "ts_us" | "ts_ns" => None,
        "updateDescription" => Some("updateDescription"),
        _ => Some("source"),
    }
}

/// A [`FieldReference`] resolved against an event schema.
struct ResolvedField {
    name: ByteString,
    schema: SchemaRef,
    /// The index of the struct that contains the field, or `None` for a top-level field.
    parent: Option<usize>,
    index: usize,
}

impl ResolvedField {
    /// Resolves the references. A missing field is skipped, but a missing parent struct is an error.
    fn resolve_all(additions: &[FieldReference], event: &Schema) -> Result<Vec<ResolvedField>> {
        let mut resolved = Vec::with_capacity(additions.len());
        for FieldReference { parent, field, name } in additions {
            let parent = parent.as_ref().map(|parent| event.field(parent).ok_or_else(|| missing_field_error(parent)));
            let nested = parent.transpose()?.and_then(|(parent_index, parent)| {
                let (index, field) = parent.schema.field(field)?;
                Some((Some(parent_index), index, field))
            });
            // Another transformation may have added the field at the top level.
            let top_level = || event.field(field).map(|(index, field)| (None, index, field));
            if let Some((parent, index, field)) = nested.or_else(top_level) {
                let schema = match field.schema.schema_type() {
                    // A struct is only valid for its exact schema, so the schema cannot be made optional.
                    SchemaType::Struct(_) => field.schema.clone(),
                    _ => SchemaBuilder::like(&field.schema).optional().try_build()?,
                };
                resolved.push(ResolvedField { name: name.clone(), schema, parent, index });
            }
        }
        Ok(resolved)
    }

    fn value(&self, event: &Struct) -> Value {
        let Some(parent) = self.parent else { return event.values()[self.index].clone() };
        match &event.values()[parent] {
            Value::Struct(parent) => parent.values()[self.index].clone(),
            // The parent struct is null. For example, events from a snapshot have no `transaction` struct.
            _ => Value::Null,
        }
    }
}

/// The output schema and added fields, computed once per event schema.
struct RowPlan {
    schema: SchemaRef,
    /// The fields appended to the row.
    additions: Vec<ResolvedField>,
}

impl RowPlan {
    fn new(event: &Schema, row: &Schema, additions: &[FieldReference], has_deleted_field: bool) -> Result<RowPlan> {
        let additions = ResolvedField::resolve_all(additions, event)?;
        let mut builder = copy_metadata(row, SchemaBuilder::new_struct());
        for field in row.fields() {
            builder = builder.field(field.name.clone(), field.schema.clone());
        }
        if has_deleted_field {
            builder = builder.field(DELETED, schema::OPTIONAL_STRING.clone());
        }
        for resolved in &additions {
            builder = builder.field(resolved.name.clone(), resolved.schema.clone());
        }
        Ok(RowPlan { schema: builder.try_build()?, additions })
    }
}

/// The row extracted from a change event.
struct ExtractedRow {
    data: SchemaAndValue,
    /// The row from which `route.by.field` is read.
    routing_row: Value,
    /// The number of trailing fields that are kept even if the `drop.fields.header.name` header lists them.
    protected_field_count: usize,
}

#[derive(Default)]
pub struct ExtractNewRecordState {
    delete_handling: DeleteHandling,
    keeps_tombstones: bool,
    nulls: NullPolicy,
    /// The row field that contains the target topic. If empty, the topic is not changed.
    route_by: String,
    fields: Vec<FieldReference>,
    headers: Vec<FieldReference>,
    /// The header that lists the fields to drop. If empty, no fields are dropped.
    drop_header: String,
    drop_from_key: bool,
    drops_only_optional: bool,
    resolved_headers: SchemaCache<Arc<Vec<ResolvedField>>>,
    row_plans: SchemaCache<Arc<RowPlan>>,
    deleted_row_plans: SchemaCache<Arc<RowPlan>>,
    reduced_schemas: SchemaCache<SchemaRef>,
    tables: TableReporter,
}

impl ExtractNewRecordState {
    /// Handles a tombstone. The only header that can be added is the operation, which is always a delete.
    fn tombstone(&self, mut record: Record) -> Option<Record> {
        if !self.keeps_tombstones {
            return None;
        }
        let operations = self.headers.iter().filter(|header| header.field == OPERATION);
        record.headers.extend(operations.map(|header| Header {
            key: header.name.clone(),
            value: SchemaAndValue::new(schema::STRING.clone(), "d"),
        }));
        Some(record)
    }

    /// Marks the table if the dropped event is a truncation, unless the settings drop deletes too.
    fn report_dropped_event(&self, topic: &str, event: &Struct) {
        if event.get(OPERATION).and_then(Value::as_str) != Some("t") || self.delete_handling == DeleteHandling::Drop {
            return;
        }

        let origin = |name: &str| match event.get("source") {
            Some(Value::Struct(source)) => source.get(name).and_then(Value::as_str),
            _ => None,
        };
        let table = match (origin("schema").or_else(|| origin("db")), origin("table")) {
            (Some(schema), Some(table)) => format!("{schema}.{table}"),
            _ => topic.to_owned(),
        };

        let message = "it was truncated, but ExtractNewRecordState drops that event. Delete the earlier rows from the \
                       copy, and dismiss this mark. The JDBC sink applies truncations with insert.mode=replicate";
        self.tables.mark(&table, Difference::ExtraRows, message);
    }

    fn add_headers(&mut self, record: &mut Record, event: &Struct) -> Result<()> {
        if self.headers.is_empty() {
            return Ok(());
        }
        let find = || ResolvedField::resolve_all(&self.headers, event.schema()).map(Arc::new);
        let resolved = self.resolved_headers.get_or_try_insert(event.schema(), find)?;
        record.headers.extend(resolved.iter().map(|resolved| Header {
            key: resolved.name.clone(),
            value: SchemaAndValue::new(resolved.schema.clone(), resolved.value(event)),
        }));
        Ok(())
    }

    /// Extracts the row, or returns `None` if the event is dropped.
    fn extract_row(&mut self, event: &Struct) -> Result<Option<ExtractedRow>> {
        let (schema, after) = field(event, "after")?;
        if !after.is_null() {
            let is_deleted = false;
            let (data, _) = self.build_row(event, after, is_deleted)?;
            return Ok(Some(ExtractedRow { routing_row: data.value.clone(), data, protected_field_count: 0 }));
        }
        let (_, before) = field(event, "before")?;
        let is_deleted = true;
        let (data, protected_field_count) = match self.delete_handling {
            // An event with neither `before` nor `after` means that the table was truncated.
            _ if before.is_null() => return Ok(None),
            DeleteHandling::Drop => return Ok(None),
            DeleteHandling::Tombstone => (SchemaAndValue::new(schema.clone(), Value::Null), 0),
            DeleteHandling::DeleteToTombstone => (SchemaAndValue::NULL, 0),
            DeleteHandling::Rewrite | DeleteHandling::RewriteWithTombstone => {
                self.build_row(event, before, is_deleted)?
            }
        };
        Ok(Some(ExtractedRow { data, routing_row: before.clone(), protected_field_count }))
    }

    /// Returns the row with all added fields, and the number of fields that come from `add.fields`.
    fn build_row(&mut self, event: &Struct, row: &Value, is_deleted: bool) -> Result<(SchemaAndValue, usize)> {
        let row = require_struct(row, PURPOSE)?;
        let has_deleted_field = self.delete_handling.adds_deleted_field();
        let make = || RowPlan::new(event.schema(), row.schema(), &self.fields, has_deleted_field).map(Arc::new);
        let plans = if is_deleted { &mut self.deleted_row_plans } else { &mut self.row_plans };
        let plan = plans.get_or_try_insert(event.schema(), make)?;
        let nulls = if has_deleted_field { self.nulls } else { NullPolicy::Keep };
        let mut values = Vec::with_capacity(plan.schema.fields().len());
        let fields = row.schema().fields().iter().zip(row.values());
        values.extend(fields.map(|(field, value)| nulls.apply(&field.schema, value).clone()));
        if has_deleted_field {
            values.push(Value::text(ByteString::from_static(if is_deleted { "true" } else { "false" })));
        }
        values.extend(plan.additions.iter().map(|resolved| resolved.value(event)));
        let value = build_struct(&plan.schema, values)?;
        Ok((SchemaAndValue::new(plan.schema.clone(), value), plan.additions.len()))
    }

    fn route(&self, record: &mut Record, row: &Value) -> Result<()> {
        if self.route_by.is_empty() {
            return Ok(());
        }
        let topic = typed_field(require_struct(row, ROUTE_BY)?, &self.route_by, &SchemaType::String)?;
        if let Value::String(topic) = topic
            && !topic.trim().is_empty()
        {
            record.topic = topic.clone();
        }
        Ok(())
    }

    /// Returns the field names listed in the header that `drop.fields.header.name` selects.
    fn fields_to_drop(&self, record: &Record) -> Result<Arc<Vec<Value>>> {
        let is_drop_header = |header: &&Header| !self.drop_header.is_empty() && *header.key == *self.drop_header;
        match record.headers.iter().find(is_drop_header).map(|header| &header.value.value) {
            None | Some(Value::Null) => Ok(Arc::default()),
            Some(Value::Array(names)) => Ok(names.clone()),
            Some(other) => {
                let (name, found) = (&self.drop_header, other.type_name());
                Err(ConnectError::data(format!("the header {name} is {found}, but must be an ARRAY of field names")))
            }
        }
    }

    /// Removes the named fields from a key or row, except for the last `protected_field_count` fields.
    fn drop_fields(
        &mut self,
        names: &[Value],
        data: SchemaAndValue,
        protected_field_count: usize,
        nulls: NullPolicy,
    ) -> Result<SchemaAndValue> {
        let Value::Struct(row) = &data.value else { return Ok(data) };
        let fields = row.schema().fields();
        let is_droppable = |index: usize, field: &Field| {
            index + protected_field_count < fields.len() && (field.schema.is_optional() || !self.drops_only_optional)
        };
        let listed_names: BTreeSet<&str> = names.iter().filter_map(Value::as_str).collect();
        let is_listed = |field: &Field| listed_names.contains(&*field.name);
        let is_kept = |index: &usize| !(is_droppable(*index, &fields[*index]) && is_listed(&fields[*index]));
        let kept_indexes: Vec<usize> = (0..fields.len()).filter(is_kept).collect();
        // If required fields may be dropped, the row is rebuilt even if no listed name matches. That can replace nulls
        // with defaults.
        if names.is_empty() || (self.drops_only_optional && kept_indexes.len() == fields.len()) {
            return Ok(data);
        }
        let mut builder = copy_metadata(row.schema(), SchemaBuilder::new_struct());
        for index in &kept_indexes {
            builder = builder.field(fields[*index].name.clone(), fields[*index].schema.clone());
        }
        let schema = intern_schema(&mut self.reduced_schemas, builder.try_build()?)?;
        let value = |index: &usize| nulls.apply(&fields[*index].schema, &row.values()[*index]).clone();
        let value = build_struct(&schema, kept_indexes.iter().map(value).collect())?;
        Ok(SchemaAndValue::new(schema, value))
    }
}

fn definition() -> ConfigDef {
    let key = |name: &str, kind: Type, documentation: &str| ConfigKey::new(name, kind, Importance::Low, documentation);
    let additions = |name: &str, documentation: &str| {
        let validator =
            Validator::new("a list of fields such as op,source.ts_ms,table:TABLE", |_, value| match value {
                Some(ParsedValue::List(fields)) => FieldReference::parse_all(fields, "").map(drop),
                _ => Ok(()),
            });
        key(name, Type::List, documentation).default_value("").validator(validator)
    };
    let prefix = |name: &str, documentation: &str| key(name, Type::String, documentation).default_value("__");
    let from_key = "Whether the listed fields are also dropped from the key.";
    let keep_compatible = "Whether only optional fields are dropped, so that the schema stays compatible.";
    ConfigDef::new()
        .define(choice_key(DELETE_MODE, Importance::Medium, "How to handle delete events and tombstones.", MODES))
        .define(choice_key(
            LEGACY_DELETE_MODE,
            Importance::Low,
            "How to handle delete events. This is a legacy alternative to delete.tombstone.handling.mode.",
            LEGACY_MODES,
        ))
        .define(
            key(
                LEGACY_DROP_TOMBSTONES,
                Type::Boolean,
                "Whether to drop tombstones. This is a legacy alternative to delete.tombstone.handling.mode.",
            )
            .default_value(true),
        )
        .define(key(ROUTE_BY, Type::String, "The field of the row that contains the target topic.").default_value(""))
        .define(prefix(FIELDS_PREFIX, "The prefix for the names of added fields."))
        .define(additions(FIELDS, "The change event fields to add to the row."))
        .define(prefix(HEADERS_PREFIX, "The prefix for the names of added headers."))
        .define(additions(HEADERS, "The change event fields to add as headers."))
        .define(key(DROP_HEADER, Type::String, "The header that lists the names of the fields to drop.").optional())
        .define(key(DROP_FROM_KEY, Type::Boolean, from_key).default_value(false))
        .define(key(KEEP_SCHEMA_COMPATIBLE, Type::Boolean, keep_compatible).default_value(true))
        .define(replace_null_key())
}

impl Transformation for ExtractNewRecordState {
    fn config(&self) -> ConfigDef {
        definition()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        let config = definition().parse(props)?;
        let additions = |list: &str, prefix: &str| {
            FieldReference::parse_all(config.list(list), config.string(prefix)).map_err(ConnectError::config)
        };
        (self.delete_handling, self.keeps_tombstones) = DeleteHandling::from_config(&config, props);
        self.nulls = RecordPart::Value.null_policy(&config);
        self.route_by = config.string(ROUTE_BY).to_owned();
        self.fields = additions(FIELDS, FIELDS_PREFIX)?;
        self.headers = additions(HEADERS, HEADERS_PREFIX)?;
        self.drop_header = config.opt_string(DROP_HEADER).unwrap_or_default().to_owned();
        self.drop_from_key = config.bool(DROP_FROM_KEY);
        self.drops_only_optional = config.bool(KEEP_SCHEMA_COMPATIBLE);
        Ok(())
    }

    fn set_health(&mut self, health: HealthReporter) {
        self.tables = health.tables();
    }

    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        if record.value.value.is_null() {
            return Ok(self.tombstone(record));
        }
        let Some(event) = change_event(&record.value)? else { return Ok(Some(record)) };
        self.add_headers(&mut record, &event)?;
        let Some(ExtractedRow { data, routing_row, protected_field_count }) = self.extract_row(&event)? else {
            self.report_dropped_event(&record.topic, &event);
            return Ok(None);
        };
        self.route(&mut record, &routing_row)?;
        let dropped = self.fields_to_drop(&record)?;
        if self.drop_from_key {
            let key = std::mem::take(&mut record.key);
            let protected_field_count = 0;
            record.key = self.drop_fields(&dropped, key, protected_field_count, self.nulls.outside_data())?;
        }
        record.value = self.drop_fields(&dropped, data, protected_field_count, self.nulls)?;
        Ok(Some(record))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn legacy_delete_settings_are_supported() {
        let read = |settings: &[(&str, &str)]| {
            let props: Props = settings.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect();
            DeleteHandling::from_config(&definition().parse(&props).unwrap(), &props)
        };
        assert_eq!(read(&[]), (DeleteHandling::Tombstone, false));
        assert_eq!(
            read(&[(LEGACY_DELETE_MODE, "rewrite"), (LEGACY_DROP_TOMBSTONES, "false")]),
            (DeleteHandling::Rewrite, true)
        );
        assert_eq!(read(&[(LEGACY_DELETE_MODE, "none")]), (DeleteHandling::Tombstone, false));
        assert_eq!(read(&[(LEGACY_DROP_TOMBSTONES, "false")]), (DeleteHandling::Drop, true));
        assert_eq!(read(&[(LEGACY_DELETE_MODE, "rewrite"), (DELETE_MODE, "drop")]), (DeleteHandling::Drop, false));
        assert_eq!(read(&[(DELETE_MODE, "rewrite-with-tombstone")]), (DeleteHandling::RewriteWithTombstone, true));
    }

    #[test]
    fn field_references_are_parsed_like_debezium() {
        for (text, parent, field, name) in [
            ("op", None, "op", "p_op"),
            ("table", Some("source"), "table", "p_table"),
            ("id", Some("transaction"), "id", "p_id"),
            ("source.ts_ms", Some("source"), "ts_ms", "p_source_ts_ms"),
            ("source.ts_ms.x", Some("source"), "ts_ms", "p_source_ts_ms"),
            ("lsn:L", Some("source"), "lsn", "p_L"),
            ("op:", None, "op", "p_op"),
        ] {
            let addition =
                FieldReference { parent: parent.map(str::to_owned), field: field.to_owned(), name: name.into() };
            assert_eq!(FieldReference::parse(text, "p_"), Ok(addition), "{text}");
        }
        for text in ["a:b:c", ":", ".", ".op"] {
            assert!(FieldReference::parse(text, "").is_err(), "{text}");
        }
    }
}
