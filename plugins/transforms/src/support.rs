//! Provides the helpers that the transformations share for selecting the key or value of a record, accessing struct and
//! map fields, and deriving schemas.

mod constant;
mod field_path;
mod schema_cache;
mod shape_cache;
#[cfg(test)]
pub mod testing;

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytestring::ByteString;
use connect_api::config_def::parse_type;
use connect_api::{
    ConfigKey, ConnectError, Importance, ParsedConfig, ParsedValue, Props, Record, Result, Schema, SchemaAndValue,
    SchemaBuilder, SchemaRef, SchemaType, Struct, Type, Value,
};

pub use connect_converters::nulls::{NullPolicy, REPLACE_NULL};
pub use constant::ConstantString;
pub use field_path::{FieldPath, FieldSyntax};
pub use schema_cache::SchemaCache;
pub use shape_cache::MapShapeCache;

/// The setting with which `false` selects Java's lossy conversions. Java does not have it, so it is not listed.
pub const STRICT: &str = "strict";
/// The largest map that is searched linearly for duplicate keys. For small maps, that is cheaper than hashing.
const SMALL_MAP_ENTRIES: usize = 16;

/// The part of a record that a transformation operates on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordPart {
    /// The key, for classes that end with `$Key`.
    Key,
    /// The value, for classes that end with `$Value`.
    Value,
}

impl RecordPart {
    /// Returns this part of a record.
    pub fn select(self, record: &Record) -> &SchemaAndValue {
        match self {
            RecordPart::Key => &record.key,
            RecordPart::Value => &record.value,
        }
    }

    /// Replaces this part of a record with the result of `change`. The data is moved into the closure, so it can be
    /// modified without copying. On success this always returns `true`, which tells the caller of `apply_to` to keep
    /// the record.
    pub fn update(
        self,
        record: &mut Record,
        change: impl FnOnce(SchemaAndValue) -> Result<SchemaAndValue>,
    ) -> Result<bool> {
        let slot = self.select_mut(record);
        *slot = change(std::mem::take(slot))?;
        Ok(true)
    }

    /// Reads the [`REPLACE_NULL`] setting for this part.
    pub fn null_policy(self, config: &ParsedConfig) -> NullPolicy {
        NullPolicy::from_config(config, self == RecordPart::Key)
    }

    /// Returns "key" or "value".
    pub fn name(self) -> &'static str {
        match self {
            RecordPart::Key => "key",
            RecordPart::Value => "value",
        }
    }

    /// Returns a mutable reference to this part of a record.
    pub fn select_mut(self, record: &mut Record) -> &mut SchemaAndValue {
        match self {
            RecordPart::Key => &mut record.key,
            RecordPart::Value => &mut record.value,
        }
    }
}

/// Defines the [`REPLACE_NULL`] setting.
pub fn replace_null_key() -> ConfigKey {
    NullPolicy::key(Importance::Medium)
}

/// Defines the [`STRICT`] setting.
pub fn strict_key() -> ConfigKey {
    ConfigKey::new(STRICT, Type::Boolean, Importance::Low, "Whether values are protected from silent changes.")
        .optional()
}

/// Returns the settings with duplicates removed from the given lists. Only `configure` uses this. As in Java,
/// validation thus rejects duplicates in a new configuration, but an existing one still starts.
pub fn dedup_list_settings(props: &Props, lists: &[&str]) -> Props {
    let mut props = props.clone();
    for list in lists {
        let Some(text) = props.get_mut(*list) else { continue };
        if let Ok(ParsedValue::List(elements)) = parse_type(Type::List, text) {
            let mut seen = HashSet::new();
            let unique_elements: Vec<&str> =
                elements.iter().map(String::as_str).filter(|element| seen.insert(*element)).collect();
            *text = unique_elements.join(",");
        }
    }
    props
}

/// Splits a string at colons and drops trailing empty parts (Java: `String.split`).
pub fn split_at_colons(text: &str) -> Vec<&str> {
    let mut parts: Vec<&str> = text.split(':').collect();
    while parts.len() > 1 && parts.last() == Some(&"") {
        parts.pop();
    }
    parts
}

/// Returns the struct in `value`, or a `Data` error that mentions `purpose`.
pub fn require_struct<'a>(value: &'a Value, purpose: &str) -> Result<&'a Arc<Struct>> {
    match value {
        Value::Struct(data) => Ok(data),
        other => Err(not_a_struct_error(other, purpose)),
    }
}

/// Like [`require_struct`], but also requires the struct to have the record's schema, so that field indexes agree.
pub fn require_struct_with_schema<'a>(schema: &SchemaRef, value: &'a Value, purpose: &str) -> Result<&'a Arc<Struct>> {
    let data = require_struct(value, purpose)?;
    if data.schema() == schema {
        return Ok(data);
    }
    let message = format!("the struct's schema differs from the record's schema, for [{purpose}]");
    Err(ConnectError::data(message))
}

/// Like [`require_struct`], but takes ownership, so that the [values](into_values) can be reused.
pub fn into_struct(value: Value, purpose: &str) -> Result<Arc<Struct>> {
    match value {
        Value::Struct(data) => Ok(data),
        other => Err(not_a_struct_error(&other, purpose)),
    }
}

fn not_a_struct_error(found: &Value, purpose: &str) -> ConnectError {
    let found = found.type_name();
    ConnectError::data(format!("Only Struct objects supported for [{purpose}], found: {found}"))
}

/// Returns the map in schemaless data, or a `Data` error that mentions `purpose`.
pub fn require_map<'a>(value: &'a Value, purpose: &str) -> Result<&'a Arc<Vec<(Value, Value)>>> {
    match value {
        Value::Map(map) => Ok(map),
        other => Err(not_a_map_error(other, purpose)),
    }
}

/// Like [`require_map`], but returns a mutable reference. The map is cloned only if it is shared.
pub fn map_mut<'a>(value: &'a mut Value, purpose: &str) -> Result<&'a mut Vec<(Value, Value)>> {
    match value {
        Value::Map(map) => Ok(Arc::make_mut(map)),
        other => Err(not_a_map_error(other, purpose)),
    }
}

fn not_a_map_error(found: &Value, purpose: &str) -> ConnectError {
    let found = found.type_name();
    let message = format!("Only Map objects supported in absence of schema for [{purpose}], found: {found}");
    ConnectError::data(message)
}

/// Looks up a field of a schemaless map by name.
pub fn map_get<'a>(map: &'a [(Value, Value)], name: &str) -> Option<&'a Value> {
    map.iter().find(|(key, _)| key.as_str() == Some(name)).map(|(_, value)| value)
}

/// Returns a mutable reference to a field of a schemaless map, inserting a null if the field is missing.
pub fn map_entry<'a>(map: &'a mut Vec<(Value, Value)>, name: &ByteString) -> &'a mut Value {
    let index = map_position(map, name).unwrap_or(map.len());
    if index == map.len() {
        map.push((Value::String(name.clone()), Value::Null));
    }
    &mut map[index].1
}

/// Returns the index of a field in a schemaless map.
pub fn map_position(map: &[(Value, Value)], name: &str) -> Option<usize> {
    map.iter().position(|(key, _)| key.as_str() == Some(name))
}

/// Returns a key of a schemaless map as a field name. The key must be a string.
pub fn field_name(key: &Value) -> Result<&ByteString> {
    match key {
        Value::String(name) => Ok(name),
        other => {
            let found = other.type_name();
            Err(ConnectError::data(format!("field names in schemaless data must be STRING, but found {found}")))
        }
    }
}

/// Removes duplicate keys. The last value wins, and takes the position of the first (Java: `LinkedHashMap.put`).
pub fn dedup_keys(entries: Vec<(Value, Value)>) -> Vec<(Value, Value)> {
    if has_distinct_keys(&entries) {
        return entries;
    }
    let mut positions: HashMap<Value, usize> = HashMap::with_capacity(entries.len());
    let mut unique: Vec<(Value, Value)> = Vec::with_capacity(entries.len());
    for (key, value) in entries {
        match positions.entry(key) {
            Entry::Occupied(slot) => unique[*slot.get()].1 = value,
            Entry::Vacant(slot) => {
                unique.push((slot.key().clone(), value));
                slot.insert(unique.len() - 1);
            }
        }
    }
    unique
}

fn has_distinct_keys(entries: &[(Value, Value)]) -> bool {
    if entries.len() <= SMALL_MAP_ENTRIES {
        let is_new =
            |(index, (key, _)): (usize, &(Value, Value))| entries[..index].iter().all(|(known, _)| known != key);
        return entries.iter().enumerate().all(is_new);
    }
    let mut seen = HashSet::with_capacity(entries.len());
    entries.iter().all(|(key, _)| seen.insert(key))
}

/// Returns the values of a struct, with nulls replaced as the policy says. The values are cloned only if the struct is
/// shared.
pub fn into_values(data: Arc<Struct>, nulls: NullPolicy) -> Vec<Value> {
    let (schema, mut values) = Arc::unwrap_or_clone(data).into_parts();

    for (field, value) in schema.fields().iter().zip(&mut values).filter(|(_, value)| value.is_null()) {
        if let Some(default) = nulls.replacement(&field.schema) {
            *value = default.clone();
        }
    }
    values
}

/// Builds a struct from one value per field, following the rules of Java's `Struct.put`: null is only allowed in
/// optional fields. [`Struct::from_values`] also allows it in fields with a default.
pub fn build_struct(schema: &SchemaRef, values: Vec<Value>) -> Result<Struct> {
    let mut nulls = schema.fields().iter().zip(&values).filter(|(_, value)| value.is_null());
    if let Some((field, _)) = nulls.find(|(field, _)| !field.schema.is_optional()) {
        return Err(ConnectError::data(format!("the field {} is required, but null", field.name)));
    }
    Struct::from_values(schema.clone(), values)
}

/// Prefixes an error with the name of the field that caused it.
pub fn with_field_name(name: &str, error: ConnectError) -> ConnectError {
    ConnectError::new(error.kind(), format!("field {name}: {error}"))
}

/// Starts a schema with the type, name, version, documentation, parameters, optionality and default of `schema`. The
/// fields of a struct are not copied. Most Java transformations copy only the attributes that [`copy_metadata`] copies.
pub fn copy_without_fields(schema: &Schema) -> SchemaBuilder {
    let same_type = match schema.schema_type() {
        SchemaType::Struct(_) => SchemaType::Struct(Vec::new()),
        other => other.clone(),
    };
    let mut builder = copy_metadata(schema, SchemaBuilder::new(same_type));
    if schema.is_optional() {
        builder = builder.optional();
    }
    match schema.default_value() {
        Some(default) => builder.default_value(default.clone()),
        None => builder,
    }
}

/// Copies the name, version, documentation and parameters of `schema` to `builder`, but not its optionality or default
/// (Java: `SchemaUtil.copySchemaBasics`). For a struct, `builder` is usually `SchemaBuilder::new_struct()`.
pub fn copy_metadata(schema: &Schema, mut builder: SchemaBuilder) -> SchemaBuilder {
    if let Some(name) = schema.name() {
        builder = builder.name(name);
    }
    if let Some(version) = schema.version() {
        builder = builder.version(version);
    }
    if let Some(doc) = schema.doc() {
        builder = builder.doc(doc);
    }
    schema.parameters_in_order().fold(builder, |builder, (name, value)| builder.parameter(name, value))
}

#[cfg(test)]
mod tests;
