//! Adds fields that hold record metadata or a configured static value (Java: `InsertField`).
//!
//! A field name can end with `!` to make the field required, or with `?` to make it optional, which is the default. A
//! required partition or timestamp field is an error if the record has no such value. Java leaves the required field
//! null instead, and the converter then rejects the struct.

use connect_api::schema::{self, logical};
use connect_api::{
    ConfigDef, ConfigKey, ConnectError, Importance, Plugin, Props, Record, Result, Schema, SchemaAndValue,
    SchemaBuilder, SchemaRef, Transformation, Type, Value,
};

use crate::support::{
    ConstantString, NullPolicy, RecordPart, SchemaCache, build_struct, copy_metadata, into_struct, into_values,
    map_mut, map_position, replace_null_key,
};

/// The plugin descriptors.
pub const PLUGINS: &[Plugin] = &[
    Plugin::transformation("org.apache.kafka.connect.transforms.InsertField$Key", || {
        Box::new(InsertField::new(RecordPart::Key))
    }),
    Plugin::transformation("org.apache.kafka.connect.transforms.InsertField$Value", || {
        Box::new(InsertField::new(RecordPart::Value))
    }),
];

const STATIC_VALUE: &str = "static.value";
const PURPOSE: &str = "field insertion";

/// The settings that name a field to insert, in insertion order.
const SETTINGS: [(&str, ValueSource, &str); 5] = [
    ("topic.field", ValueSource::Topic, "The name of the field that receives the topic."),
    ("partition.field", ValueSource::Partition, "The name of the field that receives the partition."),
    ("offset.field", ValueSource::Offset, "The name of the field that receives the offset (sink connectors only)."),
    ("timestamp.field", ValueSource::Timestamp, "The name of the field that receives the timestamp."),
    ("static.field", ValueSource::Static, "The name of the field that receives static.value."),
];

/// The source of an inserted value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ValueSource {
    Topic,
    Partition,
    Offset,
    Timestamp,
    /// The `static.value` setting.
    Static,
}

impl ValueSource {
    /// Returns the value to insert into data with a schema, or null if the record does not have it.
    fn value(self, record: &Record, static_value: &ConstantString) -> Result<Value> {
        Ok(match self {
            ValueSource::Topic => record.topic.clone().into(),
            ValueSource::Partition => record.kafka_partition.into(),
            ValueSource::Offset => offset_of(record)?.into(),
            ValueSource::Timestamp => record.timestamp.map_or(Value::Null, Value::Timestamp),
            ValueSource::Static => static_value.text().into(),
        })
    }

    fn schema(self, is_optional: bool) -> SchemaRef {
        let (required, optional) = match self {
            ValueSource::Topic | ValueSource::Static => (&schema::STRING, &schema::OPTIONAL_STRING),
            ValueSource::Partition => (&schema::INT32, &schema::OPTIONAL_INT32),
            ValueSource::Offset => (&schema::INT64, &schema::OPTIONAL_INT64),
            ValueSource::Timestamp => (&logical::TIMESTAMP_SCHEMA, &logical::OPTIONAL_TIMESTAMP_SCHEMA),
        };
        let chosen = if is_optional { optional } else { required };
        SchemaRef::clone(chosen)
    }
}

fn offset_of(record: &Record) -> Result<i64> {
    let message = "offset.field can only be used in sink connectors, because source records have no offset";
    record.kafka_offset.ok_or_else(|| ConnectError::data(message))
}

/// A field to insert.
#[derive(Debug, PartialEq, Eq)]
struct Insertion {
    name: ConstantString,
    is_optional: bool,
    source: ValueSource,
}

impl Insertion {
    fn parse(text: &str, source: ValueSource) -> Insertion {
        let (name, is_optional) = match (text.strip_suffix('?'), text.strip_suffix('!')) {
            (None, Some(name)) => (name, false),
            (name, _) => (name.unwrap_or(text), true),
        };
        Insertion { name: ConstantString::new(name), is_optional, source }
    }
}

fn definition() -> ConfigDef {
    let key = |name: &str, documentation: &str| {
        ConfigKey::new(name, Type::String, Importance::Medium, documentation).optional()
    };
    let fields = SETTINGS.into_iter().fold(ConfigDef::new(), |definition, (setting, _, documentation)| {
        definition.define(key(setting, &format!("{documentation} Add the suffix ! to make the field required.")))
    });
    fields
        .define(key(STATIC_VALUE, "The value to insert into the field named by static.field."))
        .define(replace_null_key())
}

struct InsertField {
    part: RecordPart,
    insertions: Vec<Insertion>,
    static_value: ConstantString,
    nulls: NullPolicy,
    schemas: SchemaCache<SchemaRef>,
}

impl InsertField {
    fn new(part: RecordPart) -> Self {
        let (insertions, static_value) = (Vec::new(), ConstantString::default());
        InsertField { part, insertions, static_value, nulls: NullPolicy::default(), schemas: SchemaCache::new() }
    }

    fn insert_in_struct(&mut self, value: Value, record: &Record) -> Result<SchemaAndValue> {
        let data = into_struct(value, PURPOSE)?;
        let schema =
            self.schemas.get_or_try_insert(data.schema(), || extended_schema(data.schema(), &self.insertions))?;
        let mut values = into_values(data, self.nulls);
        values.reserve_exact(self.insertions.len());
        for insertion in &self.insertions {
            values.push(insertion.source.value(record, &self.static_value)?);
        }
        let value = build_struct(&schema, values)?.into();
        Ok(SchemaAndValue { schema: Some(schema), value })
    }

    /// Inserts the fields into schemaless data, skipping metadata that the record does not have.
    fn insert_in_map(&self, value: &mut Value, record: &Record) -> Result<()> {
        let map = map_mut(value, PURPOSE)?;
        for Insertion { name, source, .. } in &self.insertions {
            match source {
                ValueSource::Topic => insert(map, name, record.topic.clone()),
                ValueSource::Partition => insert_if_present(map, name, record.kafka_partition),
                ValueSource::Offset => insert(map, name, offset_of(record)?),
                ValueSource::Timestamp => insert_if_present(map, name, record.timestamp),
                ValueSource::Static => insert(map, name, self.static_value.text()),
            }
        }
        Ok(())
    }
}

fn insert_if_present(map: &mut Vec<(Value, Value)>, name: &ConstantString, value: Option<impl Into<Value>>) {
    if let Some(value) = value {
        insert(map, name, value);
    }
}

/// Sets a field of a schemaless map. The function is generic for speed: each caller then builds a known variant of
/// `Value` in registers and writes it directly to the map. Passing a `Value` would build it in memory first, and
/// reloading it from there stalls the CPU.
#[inline]
fn insert(map: &mut Vec<(Value, Value)>, name: &ConstantString, value: impl Into<Value>) {
    match map_position(map, name) {
        Some(index) => map[index].1 = value.into(),
        None => map.push((name.text().into(), value.into())),
    }
}

impl Transformation for InsertField {
    fn config(&self) -> ConfigDef {
        definition()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        let config = definition().parse(props)?;
        self.insertions = SETTINGS
            .into_iter()
            .filter_map(|(setting, source, _)| Some(Insertion::parse(config.opt_string(setting)?, source)))
            .collect();
        if self.insertions.is_empty() {
            let settings = SETTINGS.map(|(setting, ..)| setting).join(", ");
            return Err(ConnectError::config(format!("no field to insert; set one of {settings}")));
        }
        let static_value = config.opt_string(STATIC_VALUE);
        if static_value.is_none() && self.insertions.iter().any(|insertion| insertion.source == ValueSource::Static) {
            return Err(ConnectError::config(format!("static.field requires {STATIC_VALUE} to be set"))
                .with_setting(STATIC_VALUE));
        }
        self.static_value = ConstantString::new(static_value.unwrap_or_default());
        self.nulls = self.part.null_policy(&config);
        Ok(())
    }

    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        let is_kept = self.apply_to(&mut record)?;
        Ok(is_kept.then_some(record))
    }

    fn apply_to(&mut self, record: &mut Record) -> Result<bool> {
        if self.part.select(record).value.is_null() {
            return Ok(true);
        }
        let data = self.part.select_mut(record);
        let (has_schema, mut value) = (data.schema.is_some(), std::mem::take(&mut data.value));
        if has_schema {
            *self.part.select_mut(record) = self.insert_in_struct(value, record)?;
        } else {
            self.insert_in_map(&mut value, record)?;
            self.part.select_mut(record).value = value;
        }
        Ok(true)
    }
}

/// Returns the schema with the inserted fields appended.
fn extended_schema(schema: &Schema, insertions: &[Insertion]) -> Result<SchemaRef> {
    let mut builder = copy_metadata(schema, SchemaBuilder::new_struct());
    for field in schema.fields() {
        builder = builder.field(field.name.clone(), field.schema.clone());
    }
    for Insertion { name, is_optional, source } in insertions {
        builder = builder.field(name.text(), source.schema(*is_optional));
    }
    builder.try_build()
}

#[cfg(test)]
mod tests {
    use connect_api::Struct;

    use super::*;

    #[test]
    fn name_suffix_controls_optionality() {
        for (text, name, is_optional) in [
            ("f", "f", true),
            ("f?", "f", true),
            ("f!", "f", false),
            ("f!?", "f!", true),
            ("f?!", "f?", false),
            ("!", "", false),
        ] {
            let expected = Insertion { name: ConstantString::new(name), is_optional, source: ValueSource::Topic };
            assert_eq!(Insertion::parse(text, ValueSource::Topic), expected);
        }
    }

    #[test]
    fn missing_required_metadata_is_an_error() {
        let schema = SchemaBuilder::new_struct().build();
        let mut record = Record::new("t", SchemaAndValue::new(schema.clone(), Struct::new(schema)));
        let insert = |setting: &str, name: &str, record: &Record| {
            let mut transformation = InsertField::new(RecordPart::Value);
            transformation.configure(&[(setting.to_owned(), name.to_owned())].into()).unwrap();
            let value =
                transformation.apply(record.clone())?.expect("InsertField should never drop a record").value.value;
            let Value::Struct(data) = value else { panic!("expected a struct") };
            Ok::<Value, ConnectError>(data.values()[0].clone())
        };
        assert_eq!(insert("timestamp.field", "f", &record).unwrap(), Value::Null);
        assert!(insert("timestamp.field", "f!", &record).is_err());
        assert!(insert("offset.field", "f", &record).is_err());
        record.timestamp = Some(5);
        record.kafka_offset = Some(6);
        assert_eq!(insert("timestamp.field", "f!", &record).unwrap(), Value::Timestamp(5));
        assert_eq!(insert("offset.field", "f", &record).unwrap(), Value::Int64(6));
    }
}
