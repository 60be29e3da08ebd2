//! Derives the columns of a record from its schemas and the settings, and extracts the record's values in column order.

use connect_api::{SchemaAndValue, SchemaRef, SchemaType, SinkRecord, Value, schema};
use connect_change_events::{Entry, EventPart, FieldType, SourceColumn, encoding_loss};
use connect_converters::nulls::NullPolicy;
use connect_sql::dialect::postgres_names::renamed_columns;
use connect_sql::{Dialect, NewColumn, Result, SqlError};

use super::epoch_fields::{EpochFields, EpochFormat};

/// The default key column names for `pk.mode=kafka`.
const KAFKA_KEYS: [&str; 3] = ["__connect_topic", "__connect_partition", "__connect_offset"];

/// The hint in errors about records without a schema.
const SCHEMA_HINT: &str = "use a converter that provides schemas, such as JsonConverter with schemas.enable=true";

/// The source of the key columns: `pk.mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyMode {
    /// No key columns.
    None,
    /// Topic, partition and offset of the record.
    Kafka,
    /// The record key, or some of its fields.
    RecordKey,
    /// Fields of the record value.
    RecordValue,
}

impl KeyMode {
    /// Parses an already validated value of `pk.mode`.
    pub fn from_name(name: &str) -> KeyMode {
        match name.to_ascii_lowercase().as_str() {
            "kafka" => KeyMode::Kafka,
            "record_key" => KeyMode::RecordKey,
            "record_value" => KeyMode::RecordValue,
            _ => KeyMode::None,
        }
    }
}

/// The settings that map records to rows.
#[derive(Clone)]
pub(super) struct RecordMapping {
    /// `pk.mode`.
    pub key_mode: KeyMode,
    /// `pk.fields`.
    pub key_names: Vec<String>,
    /// `fields.whitelist`. An empty list selects all fields.
    pub included_fields: Vec<String>,
    /// `delete.enabled`.
    pub delete_enabled: bool,
    /// `replace.null.with.default`.
    pub nulls: NullPolicy,
    /// `string.output.value.column.name`: the column for record values that are plain strings.
    pub string_column: String,
    /// `timestamp.fields.list` and `timestamp.precision.mode`.
    pub epoch_fields: EpochFields,
}

/// The schemas that determine a record's columns.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct RecordSchemas<'a> {
    /// The key schema, if the key columns come from the record key.
    pub key: Option<&'a SchemaRef>,
    /// The value schema, or `None` if the record deletes a row.
    pub value: Option<&'a SchemaRef>,
}

impl RecordMapping {
    /// Returns whether `fields.whitelist` selects a field of the value.
    pub fn includes(&self, field: &str) -> bool {
        self.included_fields.is_empty() || self.included_fields.iter().any(|included| included == field)
    }

    /// Returns the schemas of a record, or an error if the record cannot be converted to a row.
    pub fn schemas<'a>(&self, record: &'a SinkRecord) -> Result<RecordSchemas<'a>> {
        let value = match (&record.value.value, &record.value.schema) {
            (Value::Struct(value), _) => Some(value.schema()),
            (Value::String(_), Some(schema)) => Some(schema),
            (Value::Null, _) if self.delete_enabled => None,
            (Value::Null, _) => {
                let reason = "the record has no value; to treat such records as deletes, set pk.mode=record_key and \
                     delete.enabled=true";
                return Err(SqlError::data(reason));
            }
            (other, _) => {
                let type_name = other.type_name();
                return Err(SqlError::data(format!(
                    "the record value is a {type_name}, not a struct with a schema; {SCHEMA_HINT}"
                ))
                .with_setting("value.converter"));
            }
        };
        let key = match self.key_mode {
            KeyMode::RecordKey => Some(key_schema(&record.key)?),
            KeyMode::None | KeyMode::Kafka | KeyMode::RecordValue => None,
        };
        Ok(RecordSchemas { key, value })
    }
}

fn key_schema(key: &SchemaAndValue) -> Result<&SchemaRef> {
    match (&key.value, &key.schema) {
        (Value::Struct(key), _) => Ok(key.schema()),
        (Value::Null, _) => {
            Err(SqlError::data("the record has no key, which pk.mode=record_key requires").with_setting("pk.mode"))
        }
        (Value::Array(_) | Value::Map(_), _) | (_, None) => {
            let type_name = key.value.type_name();
            Err(SqlError::data(format!(
                "the record key is a {type_name} without a schema that maps to a column; {SCHEMA_HINT}"
            ))
            .with_setting("key.converter"))
        }
        (_, Some(schema)) => Ok(schema),
    }
}

/// Topic, partition and offset of a record.
pub(super) type KafkaCoordinates = [Value; 3];

/// The part of a record that supplies a column's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ValueSource {
    KafkaCoordinate(usize),
    Key,
    Value,
    KeyField(usize),
    ValueField(usize),
}

/// What a [`ValueSource`] refers to. The value of a change event is its old or its new row.
struct RecordParts<'a> {
    key: &'a Value,
    value: &'a Value,
    key_fields: &'a [Value],
    value_fields: &'a [Value],
}

/// A part of a record that is written to a column.
#[derive(Debug, PartialEq)]
pub(super) struct ColumnField {
    /// The column name. The table may spell it in a different case.
    pub name: String,
    /// The column's name in the source, if the target cannot have that name.
    pub renamed_from: Option<String>,
    pub schema: SchemaRef,
    pub field_type: FieldType,
    /// Whether the column is part of the key.
    pub is_key: bool,
    /// Set if the values count the time since 1970. `schema` then describes the column instead of the values.
    pub epoch_format: Option<EpochFormat>,
    source: ValueSource,
}

impl ColumnField {
    fn new(name: &str, schema: &SchemaRef, is_key: bool, source: ValueSource) -> ColumnField {
        let field_type = FieldType::of(schema);

        ColumnField {
            name: name.to_owned(),
            renamed_from: None,
            schema: schema.clone(),
            field_type,
            is_key,
            epoch_format: None,
            source,
        }
    }

    fn apply_epoch_fields(&mut self, epoch_fields: &EpochFields) {
        if let Some(format) = epoch_fields.format_of(&self.name, &self.schema) {
            self.schema = format.column_schema(&self.schema);
            self.field_type = FieldType::of(&self.schema);
            self.epoch_format = Some(format.clone());
        }
    }

    /// Describes a column of the source without a record, so the field has no values.
    pub fn described(name: &str, schema: &SchemaRef) -> ColumnField {
        let is_key = false;

        ColumnField::new(name, schema, is_key, ValueSource::Value)
    }

    pub fn source_name(&self) -> &str {
        self.renamed_from.as_ref().unwrap_or(&self.name)
    }

    pub fn rename(&mut self, name: String) {
        self.renamed_from = Some(std::mem::replace(&mut self.name, name));
    }

    /// Returns the definition of the column to create for this field.
    pub fn new_column(&self) -> NewColumn {
        NewColumn { name: self.name.clone(), schema: self.schema.clone(), is_key: self.is_key }
    }

    /// Returns true if this field is the whole record value, which is a string.
    pub fn is_string_value(&self) -> bool {
        self.source == ValueSource::Value
    }

    /// Returns the position among the fields of the record's value, or of the row in a change event.
    pub fn position_in_row(&self) -> Option<usize> {
        if let ValueSource::ValueField(position) = self.source { Some(position) } else { None }
    }

    /// Returns true for one of Debezium's own types for dates and times.
    pub fn is_debezium_temporal(&self) -> bool {
        self.schema.name().and_then(|name| name.strip_prefix("io.debezium.time.")).is_some_and(|name| name != "Year")
    }

    pub fn is_nullable_with_default(&self) -> bool {
        self.schema.is_optional() && self.schema.default_value().is_some_and(|default| !default.is_null())
    }

    pub fn encoding_loss(&self) -> Option<String> {
        encoding_loss(&self.name, &self.schema, &self.field_type)
    }

    /// Returns true if the column can be added to a table that already has rows.
    pub fn can_be_added(&self) -> bool {
        let has_default = self.schema.default_value().is_some_and(|default| !default.is_null());
        has_default || self.schema.is_optional() && !self.is_key
    }
}

/// The columns of all records that have the same schemas.
#[derive(Debug, Default, PartialEq)]
pub(super) struct RowLayout {
    /// The fields, with the key fields first.
    pub fields: Vec<ColumnField>,
    /// Indexes into `fields`, in the column order of a new table.
    creation_order: Vec<usize>,
    nulls: NullPolicy,
    /// The field of a change event that holds the row, or `None` if the value is the row.
    image: Option<EventPart>,
}

impl RowLayout {
    /// Builds the layout, or fails if the schemas cannot be mapped to columns.
    pub fn new(mapping: &RecordMapping, schemas: RecordSchemas<'_>) -> Result<RowLayout> {
        let mut fields = key_fields(mapping, schemas)?;
        match schemas.value {
            Some(value) if *value.schema_type() == SchemaType::String => {
                fields.push(string_value_field(mapping, &fields)?)
            }
            Some(value) => {
                let key_count = fields.len();
                for (position, field) in value.fields().iter().enumerate() {
                    let is_key = fields[..key_count].iter().any(|key| *key.name == *field.name);
                    if !is_key && mapping.includes(&field.name) {
                        fields.push(column_field(field, is_key, ValueSource::ValueField(position)));
                    }
                }
            }
            None => {}
        }
        if fields.is_empty() {
            return Err(SqlError::data("the record has no fields to write"));
        }
        for field in &mut fields {
            field.apply_epoch_fields(&mapping.epoch_fields);
        }

        let mut creation_order: Vec<usize> = (0..fields.len()).collect();
        creation_order.sort_by_key(|position| column_sort_key(&fields[*position], schemas.value));
        Ok(RowLayout { fields, creation_order, nulls: mapping.nulls, image: None })
    }

    /// Builds the layout for the row that change events delete or write. A truncation's layout has no fields.
    pub fn for_event(
        mapping: &RecordMapping,
        dialect: Dialect,
        schemas: RecordSchemas<'_>,
        is_delete: bool,
    ) -> Result<RowLayout> {
        if schemas.key.is_none() && schemas.value.is_none() {
            return Ok(RowLayout::default());
        }

        let image = if is_delete { EventPart::Before } else { EventPart::After };
        let mut layout = RowLayout { image: Some(image), ..RowLayout::new(mapping, schemas)? };
        for field in &mut layout.fields {
            // Only the row's fields describe their columns in the source.
            if let Some((_, in_row)) = schemas.value.and_then(|row| row.field(&field.name)) {
                let name = SourceColumn::of(&in_row.schema).name.unwrap_or(&in_row.name);
                *field = ColumnField::new(name, &in_row.schema, field.is_key, field.source);
            }
        }

        let names: Vec<&str> = layout.fields.iter().map(|field| field.name.as_str()).collect();
        let mut renamed = renamed_columns(dialect, &names);
        let new_names: Vec<Option<String>> = names.iter().map(|name| renamed.remove(name)).collect();

        for (field, name) in layout.fields.iter_mut().zip(new_names) {
            if let Some(name) = name {
                field.rename(name);
            }
        }

        if is_delete && schemas.key.is_some() {
            layout.fields.retain(|field| field.is_key);
            layout.creation_order.clear();
        }
        Ok(layout)
    }

    pub fn key_count(&self) -> usize {
        self.fields.iter().take_while(|field| field.is_key).count()
    }

    /// Returns a field in which `replace.null.with.default` replaces a null of these records.
    pub fn replaced_null<'a>(&self, records: impl Iterator<Item = &'a Entry<'a>> + Clone) -> Option<&ColumnField> {
        let has_null = |position: usize| {
            records
                .clone()
                .any(|record| self.parts_of_entry(record).value_fields.get(position).is_some_and(Value::is_null))
        };

        let mut fields = self.fields.iter().filter(|_| self.nulls == NullPolicy::Replace);
        fields.find(|field| field.is_nullable_with_default() && field.position_in_row().is_some_and(has_null))
    }

    fn parts_of<'a>(&self, record: &'a SinkRecord) -> RecordParts<'a> {
        let key = &record.key.value;
        let value = match (&record.value.value, self.image) {
            (Value::Struct(envelope), Some(image)) => envelope.get(image.name()).unwrap_or(&Value::Null),
            (value, _) => value,
        };

        RecordParts { key, value, key_fields: struct_values(key), value_fields: struct_values(value) }
    }

    #[inline]
    fn parts_of_entry<'a>(&self, entry: &'a Entry<'_>) -> RecordParts<'a> {
        let Some(row) = entry.block_row() else { return self.parts_of(entry) };
        let image = if self.image == Some(EventPart::Before) { row.before } else { row.after };

        RecordParts {
            key: &Value::Null,
            value: &Value::Null,
            key_fields: row.key,
            value_fields: image.unwrap_or_default(),
        }
    }

    /// Returns the columns of a new table.
    pub fn new_columns(&self) -> Vec<NewColumn> {
        self.creation_order.iter().map(|position| self.fields[*position].new_column()).collect()
    }

    /// Returns the record's topic, partition and offset if they form the key. Uses the original topic, because a
    /// transformation may map several topics to one name.
    pub fn kafka_coordinates(&self, record: &SinkRecord) -> Option<KafkaCoordinates> {
        // Either all key columns are Kafka coordinates, or none is.
        let has_kafka_key =
            matches!(self.fields.first(), Some(ColumnField { source: ValueSource::KafkaCoordinate(_), .. }));
        let (original, offset) = (&record.original, record.original_offset);
        has_kafka_key.then(|| [Value::text(&*original.topic), Value::Int32(original.partition), Value::Int64(offset)])
    }

    /// Returns the values of a record in the order of `fields`.
    pub fn row<'a>(
        &'a self,
        record: &'a SinkRecord,
        kafka_coordinates: Option<&'a KafkaCoordinates>,
    ) -> impl Iterator<Item = &'a Value> {
        self.values(self.parts_of(record), kafka_coordinates)
    }

    /// Like [`RowLayout::row`], but also takes the row of a block.
    #[inline]
    pub fn entry_row<'a>(
        &'a self,
        entry: &'a Entry<'a>,
        kafka_coordinates: Option<&'a KafkaCoordinates>,
    ) -> impl Iterator<Item = &'a Value> {
        self.values(self.parts_of_entry(entry), kafka_coordinates)
    }

    #[inline]
    fn values<'a>(
        &'a self,
        RecordParts { key, value, key_fields, value_fields }: RecordParts<'a>,
        kafka_coordinates: Option<&'a KafkaCoordinates>,
    ) -> impl Iterator<Item = &'a Value> {
        self.fields.iter().map(move |field| {
            let field_value = match field.source {
                ValueSource::KafkaCoordinate(part) => kafka_coordinates.map(|parts| &parts[part]),
                ValueSource::Key => Some(key),
                ValueSource::Value => Some(value),
                ValueSource::KeyField(position) => key_fields.get(position),
                ValueSource::ValueField(position) => value_fields.get(position),
            };
            match field_value {
                None | Some(Value::Null) => {
                    let nulls = if field.is_key { self.nulls.outside_data() } else { self.nulls };
                    nulls.replacement(&field.schema).unwrap_or(&Value::Null)
                }
                Some(field_value) => field_value,
            }
        })
    }
}

fn struct_values(value: &Value) -> &[Value] {
    if let Value::Struct(value) = value { value.values() } else { &[] }
}

/// Returns the sort key that orders the columns of a new table as Java's connectors do: the columns in [`KAFKA_KEYS`]
/// first, then the fields of the value in schema order, then all other columns by name.
fn column_sort_key<'a>(field: &'a ColumnField, value: Option<&SchemaRef>) -> (usize, usize, &'a str) {
    let kafka_coordinates = KAFKA_KEYS.iter().position(|name| *name == field.name);
    let in_value = value.and_then(|value| value.field(&field.name)).map(|(position, _)| position);
    match (kafka_coordinates, in_value) {
        (Some(position), _) => (0, position, ""),
        (None, Some(position)) => (1, position, ""),
        (None, None) => (2, 0, field.name.as_str()),
    }
}

fn column_field(field: &schema::Field, is_key: bool, source: ValueSource) -> ColumnField {
    ColumnField::new(&field.name, &field.schema, is_key, source)
}

/// Returns the field for a record value that is a plain string. Fails if a setting requires the value to have fields.
fn string_value_field(mapping: &RecordMapping, keys: &[ColumnField]) -> Result<ColumnField> {
    let name = &mapping.string_column;
    let reject = |reason: &str| Err(SqlError::data(format!("the record value is a string without fields, {reason}")));
    if mapping.key_mode == KeyMode::RecordValue {
        return reject("but pk.mode=record_value requires fields");
    }
    if !mapping.included_fields.is_empty() {
        return reject("but fields.whitelist lists fields");
    }
    if keys.iter().any(|key| key.name == *name) {
        return reject("and its column name is used by a key column; change string.output.value.column.name");
    }
    Ok(ColumnField::new(name, &schema::OPTIONAL_STRING, false, ValueSource::Value))
}

fn key_fields(mapping: &RecordMapping, schemas: RecordSchemas<'_>) -> Result<Vec<ColumnField>> {
    let names = &mapping.key_names;
    match (mapping.key_mode, schemas) {
        (KeyMode::Kafka, _) => Ok(kafka_fields(names)),
        (KeyMode::RecordKey, RecordSchemas { key: Some(key), .. }) => match (key.schema_type(), &names[..]) {
            (SchemaType::Struct(_), _) => named_fields(key, names, "key", ValueSource::KeyField),
            (_, [name]) => Ok(vec![ColumnField::new(name, key, true, ValueSource::Key)]),
            (single, _) => {
                let type_name = single.name();
                Err(SqlError::data(format!(
                    "the record key is a {type_name}, so pk.fields must list exactly one column"
                ))
                .with_setting("pk.fields"))
            }
        },
        (KeyMode::RecordValue, RecordSchemas { value: Some(value), .. }) => {
            named_fields(value, names, "value", ValueSource::ValueField)
        }
        (KeyMode::None | KeyMode::RecordKey | KeyMode::RecordValue, _) => Ok(vec![]),
    }
}

fn kafka_fields(names: &[String]) -> Vec<ColumnField> {
    let schemas = [&*schema::STRING, &*schema::INT32, &*schema::INT64].into_iter().enumerate();
    let field = |(part, schema): (usize, &SchemaRef)| {
        let name = names.get(part).map_or(KAFKA_KEYS[part], String::as_str);
        ColumnField::new(name, schema, true, ValueSource::KafkaCoordinate(part))
    };
    schemas.map(field).collect()
}

/// Returns the key columns for the struct fields in `names`, or for all fields if `names` is empty. `part` is `key` or
/// `value`, for error messages.
fn named_fields(
    schema: &SchemaRef,
    names: &[String],
    part: &str,
    source_for: fn(usize) -> ValueSource,
) -> Result<Vec<ColumnField>> {
    let is_key = true;
    if names.is_empty() {
        let fields = schema.fields().iter().enumerate();
        return Ok(fields.map(|(index, field)| column_field(field, is_key, source_for(index))).collect());
    }
    let field = |name: &String| match schema.field(name) {
        Some((index, field)) => Ok(column_field(field, is_key, source_for(index))),
        None => Err(SqlError::data(format!("the record {part} has no field {name}, which is listed in pk.fields"))
            .with_setting("pk.fields")),
    };
    names.iter().map(field).collect()
}

#[cfg(test)]
mod tests {
    use connect_api::testing::sink_records;
    use connect_api::{SchemaBuilder, Struct, TopicPartition};

    use super::*;

    fn mapping(key_mode: KeyMode, key_names: &[&str]) -> RecordMapping {
        let key_names = key_names.iter().map(|name| (*name).to_owned()).collect();
        let string_column = "text".to_owned();
        RecordMapping {
            key_mode,
            key_names,
            included_fields: vec![],
            delete_enabled: false,
            nulls: NullPolicy::Replace,
            string_column,
            epoch_fields: EpochFields::default(),
        }
    }

    fn order() -> Value {
        let size = SchemaBuilder::new(SchemaType::Int32).optional().default_value(7).build();
        let order = SchemaBuilder::new_struct().field("id", schema::INT64.clone());
        let order = order.field("name", schema::OPTIONAL_STRING.clone()).field("size", size).build();
        Struct::from_values(order, vec![Value::Int64(1), Value::text("pen"), Value::Null]).unwrap().into()
    }

    fn record(key: SchemaAndValue, value: Value) -> SinkRecord {
        let mut record = sink_records(&TopicPartition::new("orders", 2), 5, [value]).remove(0);
        record.key = key;
        record
    }

    fn string_key() -> SchemaAndValue {
        SchemaAndValue::new(schema::OPTIONAL_STRING.clone(), "k")
    }

    /// Returns the column names, with `*` appended to key columns, and the row values.
    fn columns(mapping: &RecordMapping, record: &SinkRecord) -> Result<(String, Vec<Value>)> {
        let layout = RowLayout::new(mapping, mapping.schemas(record)?)?;
        let names = layout.fields.iter().map(|field| format!("{}{}", field.name, if field.is_key { "*" } else { "" }));
        let kafka_coordinates = layout.kafka_coordinates(record);
        Ok((names.collect::<Vec<_>>().join(" "), layout.row(record, kafka_coordinates.as_ref()).cloned().collect()))
    }

    #[test]
    fn key_columns_follow_pk_mode() {
        let (id, name, size) = (Value::Int64(1), Value::text("pen"), Value::Int32(7));
        let position = [Value::text("orders"), Value::Int32(2), Value::Int64(5)];
        let all = [id.clone(), name.clone(), size.clone()];
        let coordinates_and_fields = [&position[..], &all[..]].concat();
        for (key_mode, key_names, names, row) in [
            (KeyMode::None, &[][..], "id name size", all.to_vec()),
            (KeyMode::RecordKey, &["k"], "k* id name size", [&[Value::text("k")], &all[..]].concat()),
            (KeyMode::RecordKey, &["id"], "id* name size", vec![Value::text("k"), name.clone(), size.clone()]),
            (KeyMode::RecordValue, &["name"], "name* id size", vec![name, id, size]),
            (KeyMode::RecordValue, &[], "id* name* size*", all.to_vec()),
            (KeyMode::Kafka, &["t", "p", "o"], "t* p* o* id name size", coordinates_and_fields.clone()),
            (
                KeyMode::Kafka,
                &[],
                "__connect_topic* __connect_partition* __connect_offset* id name size",
                coordinates_and_fields,
            ),
        ] {
            let found = columns(&mapping(key_mode, key_names), &record(string_key(), order()));
            assert_eq!(found, Ok((names.to_owned(), row)), "{key_mode:?} {key_names:?}");
        }
    }

    #[test]
    fn new_table_columns_follow_value_field_order() {
        for (key_mode, key_names, names) in [
            (KeyMode::RecordValue, &["name"][..], "id name size"),
            (KeyMode::RecordKey, &["k"], "id name size k"),
            (KeyMode::Kafka, &[], "__connect_topic __connect_partition __connect_offset id name size"),
            (KeyMode::Kafka, &["t", "p", "o"], "id name size o p t"),
        ] {
            let (mapping, record) = (mapping(key_mode, key_names), record(string_key(), order()));
            let layout = RowLayout::new(&mapping, mapping.schemas(&record).unwrap()).unwrap();
            let columns: Vec<String> = layout.new_columns().into_iter().map(|column| column.name).collect();
            assert_eq!(columns.join(" "), names, "{key_mode:?} {key_names:?}");
        }
    }

    #[test]
    fn kafka_key_uses_original_topic() {
        let mut renamed = record(string_key(), order());
        renamed.topic = "all".into();
        let (_, row) = columns(&mapping(KeyMode::Kafka, &[]), &renamed).unwrap();
        assert_eq!(row[0], Value::text("orders"));
    }

    #[test]
    fn whitelist_and_default_settings_are_applied() {
        let included_fields = vec!["size".to_owned()];
        let mapping =
            RecordMapping { included_fields, nulls: NullPolicy::Keep, ..mapping(KeyMode::RecordValue, &["id"]) };
        let found = columns(&mapping, &record(string_key(), order()));
        assert_eq!(found, Ok(("id* size".to_owned(), vec![Value::Int64(1), Value::Null])));
    }

    #[test]
    fn null_stays_null_by_default_except_in_a_key_column() {
        let row = |key: &[&str]| {
            let mapping = RecordMapping { nulls: NullPolicy::default(), ..mapping(KeyMode::RecordValue, key) };
            columns(&mapping, &record(string_key(), order())).unwrap()
        };

        let (names, values) = row(&["id"]);
        assert!(values[names.split(' ').position(|name| name == "size").unwrap()].is_null());
        assert!(!row(&["size"]).1[0].is_null());
    }

    #[test]
    fn string_value_is_written_to_dedicated_column() {
        let mut string_record = record(string_key(), Value::text("hello"));
        string_record.value.schema = Some(schema::OPTIONAL_STRING.clone());
        let (key, text) = (Value::text("k"), Value::text("hello"));
        assert_eq!(columns(&mapping(KeyMode::None, &[]), &string_record), Ok(("text".to_owned(), vec![text.clone()])));
        assert_eq!(
            columns(&mapping(KeyMode::RecordKey, &["k"]), &string_record),
            Ok(("k* text".to_owned(), vec![key, text]))
        );
        let included_fields = RecordMapping { included_fields: vec!["id".to_owned()], ..mapping(KeyMode::None, &[]) };
        for (mapping, setting) in [
            (mapping(KeyMode::RecordValue, &[]), "pk.mode"),
            (mapping(KeyMode::RecordKey, &["text"]), "string.output.value.column.name"),
            (included_fields, "fields.whitelist"),
        ] {
            let error = columns(&mapping, &string_record).unwrap_err().to_string();
            assert!(error.contains(setting), "{error}");
        }
    }

    #[test]
    fn tombstone_is_rejected_unless_deletes_are_enabled() {
        let mut mapping = mapping(KeyMode::RecordKey, &["id"]);
        let tombstone = record(string_key(), Value::Null);
        assert!(columns(&mapping, &tombstone).unwrap_err().to_string().contains("delete.enabled"));
        mapping.delete_enabled = true;
        assert_eq!(columns(&mapping, &tombstone), Ok(("id*".to_owned(), vec![Value::text("k")])));
    }

    #[test]
    fn unconvertible_record_error_gives_cause() {
        let by_key = mapping(KeyMode::RecordKey, &[]);
        for (mapping, key, value, reason) in [
            (&by_key, string_key(), order(), "pk.fields"),
            (&by_key, SchemaAndValue::NULL, order(), "no key"),
            (&by_key, SchemaAndValue::new(None, "k"), order(), "without a schema"),
            (&by_key, string_key(), Value::text("{}"), "STRING"),
            (&by_key, string_key(), Value::from(Vec::<(Value, Value)>::new()), "schemas.enable=true"),
            (&mapping(KeyMode::RecordValue, &["at"]), string_key(), order(), "no field at"),
        ] {
            let error = columns(mapping, &record(key, value)).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
