//! Flattens nested structs or maps into a single level, with field names such as `a.b` (Java: `Flatten`).
//!
//! Arrays are left unchanged. A map inside a struct is an error, as is a date, decimal or struct inside schemaless
//! data.

use bytestring::ByteString;
use connect_api::{
    ConfigDef, ConfigKey, ConnectError, Importance, Plugin, Props, Record, Result, Schema, SchemaAndValue,
    SchemaBuilder, SchemaRef, SchemaType, Transformation, Type, Value,
};

use crate::support::{
    NullPolicy, RecordPart, SchemaCache, build_struct, copy_metadata, copy_without_fields, dedup_keys, field_name,
    replace_null_key, require_map, require_struct_with_schema,
};

/// The plugin descriptors.
pub const PLUGINS: &[Plugin] = &[
    Plugin::transformation("org.apache.kafka.connect.transforms.Flatten$Key", || {
        Box::new(Flatten::new(RecordPart::Key))
    }),
    Plugin::transformation("org.apache.kafka.connect.transforms.Flatten$Value", || {
        Box::new(Flatten::new(RecordPart::Value))
    }),
];

const DELIMITER: &str = "delimiter";
const PURPOSE: &str = "flattening";

fn definition() -> ConfigDef {
    let documentation = "The delimiter inserted between the names of nested fields.";
    ConfigDef::new()
        .define(ConfigKey::new(DELIMITER, Type::String, Importance::Medium, documentation).default_value("."))
}

struct Flatten {
    part: RecordPart,
    delimiter: String,
    nulls: NullPolicy,
    schemas: SchemaCache<SchemaRef>,
}

impl Flatten {
    fn new(part: RecordPart) -> Self {
        Flatten { part, delimiter: ".".to_owned(), nulls: NullPolicy::default(), schemas: SchemaCache::new() }
    }

    fn flatten_data(&mut self, data: SchemaAndValue) -> Result<SchemaAndValue> {
        if data.value.is_null() {
            return Ok(data);
        }
        let Some(schema) = data.schema else {
            let mut entries = Vec::new();
            flatten_map(require_map(&data.value, PURPOSE)?, "", &self.delimiter, &mut entries)?;
            return Ok(SchemaAndValue { schema: None, value: dedup_keys(entries).into() });
        };
        let flat = self.schemas.get_or_try_insert(&schema, || flat_schema(&schema, &self.delimiter))?;
        let data = require_struct_with_schema(&schema, &data.value, PURPOSE)?;
        let mut values = Vec::with_capacity(flat.fields().len());
        flatten_values(&schema, Some(data.values()), self.nulls, &mut values);
        let value = build_struct(&flat, values)?.into();
        Ok(SchemaAndValue { schema: Some(flat), value })
    }
}

impl Transformation for Flatten {
    fn config(&self) -> ConfigDef {
        definition()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        let config = definition().define(replace_null_key()).parse(props)?;
        self.delimiter = config.string(DELIMITER).to_owned();
        self.nulls = self.part.null_policy(&config);
        Ok(())
    }

    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        let is_kept = self.apply_to(&mut record)?;
        Ok(is_kept.then_some(record))
    }

    fn apply_to(&mut self, record: &mut Record) -> Result<bool> {
        self.part.update(record, |data| self.flatten_data(data))
    }
}

/// Returns the flattened name of a nested field. `parent` is empty at the top level.
fn flattened_name(parent: &str, name: &ByteString, delimiter: &str) -> ByteString {
    if parent.is_empty() { name.clone() } else { format!("{parent}{delimiter}{name}").into() }
}

fn flat_schema(schema: &Schema, delimiter: &str) -> Result<SchemaRef> {
    let builder = copy_metadata(schema, SchemaBuilder::new_struct());
    add_fields(builder, schema, "", delimiter, schema.is_optional())?.try_build()
}

/// Adds the fields of a struct. The fields become optional if the struct or any enclosing struct is optional.
fn add_fields(
    mut builder: SchemaBuilder,
    schema: &Schema,
    parent: &str,
    delimiter: &str,
    in_optional_struct: bool,
) -> Result<SchemaBuilder> {
    for field in schema.fields() {
        let name = flattened_name(parent, &field.name, delimiter);
        builder = match field.schema.schema_type() {
            SchemaType::Struct(_) => {
                let in_optional_struct = in_optional_struct || field.schema.is_optional();
                add_fields(builder, &field.schema, &name, delimiter, in_optional_struct)?
            }
            SchemaType::Map(..) => {
                let message = format!("the field {name} is a MAP, which cannot be flattened within a struct");
                return Err(ConnectError::data(message));
            }
            _ if in_optional_struct && !field.schema.is_optional() => {
                builder.field(name, copy_without_fields(&field.schema).optional().try_build()?)
            }
            _ => builder.field(name, field.schema.clone()),
        };
    }
    Ok(builder)
}

/// Appends the values of a struct in the order of [`add_fields`], or nulls if the struct is null. Structs cannot have
/// defaults, so defaults only apply to the other fields.
fn flatten_values(schema: &Schema, values: Option<&[Value]>, nulls: NullPolicy, flat: &mut Vec<Value>) {
    for (index, field) in schema.fields().iter().enumerate() {
        let value = values.map(|values| nulls.apply(&field.schema, &values[index]));
        match (field.schema.schema_type(), value) {
            (SchemaType::Struct(_), Some(Value::Struct(inner))) => {
                flatten_values(&field.schema, Some(inner.values()), nulls, flat)
            }
            (SchemaType::Struct(_), _) => flatten_values(&field.schema, None, nulls, flat),
            (_, value) => flat.push(value.cloned().unwrap_or(Value::Null)),
        }
    }
}

fn flatten_map(map: &[(Value, Value)], parent: &str, delimiter: &str, flat: &mut Vec<(Value, Value)>) -> Result<()> {
    for (key, value) in map {
        let name = flattened_name(parent, field_name(key)?, delimiter);
        match value {
            Value::Map(inner) => flatten_map(inner, &name, delimiter, flat)?,
            Value::Struct(_) | Value::Decimal(_) | Value::Date(_) | Value::Time(_) | Value::Timestamp(_) => {
                let found = value.type_name();
                let message = format!("the field {name} is a {found}, which cannot be flattened without a schema");
                return Err(ConnectError::data(message));
            }
            other => flat.push((Value::String(name), other.clone())),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use connect_api::{Struct, schema};

    use super::*;
    use crate::support::testing::transform_value;

    #[test]
    fn fields_of_optional_structs_become_optional() {
        let number = SchemaBuilder::new(SchemaType::Int32).default_value(9i32).build();
        let inner =
            SchemaBuilder::new_struct().field("d", number).field("s", schema::STRING.clone()).optional().build();
        let outer = SchemaBuilder::new_struct().name("n").field("o", inner.clone()).field("k", schema::INT8.clone());
        let outer = outer.build();
        let flat = |inner: Value| {
            let data = Struct::from_values(outer.clone(), vec![inner, 1i8.into()]).unwrap();
            let flat = transform_value(Flatten::new(RecordPart::Value), &[], SchemaAndValue::new(outer.clone(), data))
                .unwrap();
            let Value::Struct(data) = flat.value else { panic!("expected a struct") };
            assert_eq!(flat.schema.as_ref(), Some(data.schema()));
            data
        };
        let missing = flat(Value::Null);
        let fields: Vec<_> = missing
            .schema()
            .fields()
            .iter()
            .map(|field| (field.name.to_string(), field.schema.is_optional()))
            .collect();
        assert_eq!(fields, [("o.d".to_owned(), true), ("o.s".to_owned(), true), ("k".to_owned(), false)]);
        assert_eq!(missing.values(), [Value::Null, Value::Null, Value::Int8(1)]);
        let present = flat(Struct::from_values(inner.clone(), vec![Value::Null, "x".into()]).unwrap().into());
        assert_eq!(present.values(), [Value::Int32(9), Value::text("x"), Value::Int8(1)]);
    }

    #[test]
    fn nested_maps_are_flattened() {
        let map = |entries: Vec<(&str, Value)>| -> Value {
            entries.into_iter().map(|(name, value)| (Value::text(name), value)).collect::<Vec<_>>().into()
        };
        let flat = |value: Value| {
            transform_value(Flatten::new(RecordPart::Value), &[("delimiter", "_")], SchemaAndValue::new(None, value))
                .map(|data| data.value)
        };
        let nested = map(vec![("a", map(vec![("b", Value::Int8(1)), ("c", Value::Null)])), ("a_b", Value::Int8(2))]);
        assert_eq!(flat(nested).unwrap(), map(vec![("a_b", Value::Int8(2)), ("a_c", Value::Null)]));
        assert!(flat(map(vec![("a", Value::Date(1))])).is_err());
        assert!(flat(vec![(Value::Int8(1), Value::Null)].into()).is_err());
    }
}
