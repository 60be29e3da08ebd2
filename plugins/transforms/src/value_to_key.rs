//! Builds the key from fields of the value (Java: `ValueToKey`). A null value is an error, as is a struct that lacks
//! one of the fields.

use bytestring::ByteString;
use connect_api::{
    ConfigDef, ConfigKey, ConnectError, Importance, Plugin, Props, Record, Result, SchemaAndValue, SchemaBuilder,
    SchemaRef, Transformation, Type, Validator, Value,
};

use crate::support::{
    FieldPath, FieldSyntax, NullPolicy, RecordPart, SchemaCache, build_struct, dedup_list_settings, replace_null_key,
    require_map, require_struct,
};

/// The plugin descriptor.
pub const PLUGINS: &[Plugin] =
    &[Plugin::transformation("org.apache.kafka.connect.transforms.ValueToKey", || Box::<ValueToKey>::default())];

const FIELDS: &str = "fields";
const PURPOSE: &str = "copying fields from value to key";

fn definition() -> ConfigDef {
    let fields = ConfigKey::new(FIELDS, Type::List, Importance::High, "The fields of the value that form the key.");

    ConfigDef::new()
        .define(fields.validator(Validator::non_empty_list()))
        .define(replace_null_key())
        .define(FieldSyntax::key())
}

/// A field of the key.
struct KeyField {
    /// The path as it is configured, even if it leads to a nested field.
    name: ByteString,
    /// The field's location in the value.
    path: FieldPath,
}

impl KeyField {
    fn value_from(&self, value: &Value, nulls: NullPolicy) -> Result<Value> {
        let found = self.path.find(value, nulls)?;
        Ok(found.cloned().unwrap_or(Value::Null))
    }
}

fn key_schema(value_schema: &SchemaRef, fields: &[KeyField]) -> Result<SchemaRef> {
    let mut builder = SchemaBuilder::new_struct();

    for KeyField { name, path } in fields {
        let Some(schema) = path.schema_from(value_schema)? else {
            return Err(ConnectError::data(format!("cannot build the key, because the value has no field {name}")));
        };
        builder = builder.field(name.clone(), schema.clone());
    }

    builder.try_build()
}

#[derive(Default)]
struct ValueToKey {
    fields: Vec<KeyField>,
    nulls: NullPolicy,
    key_schemas: SchemaCache<SchemaRef>,
}

impl ValueToKey {
    fn key_without_schema(&self, value: &Value) -> Result<SchemaAndValue> {
        require_map(value, PURPOSE)?;

        let mut entries = Vec::with_capacity(self.fields.len());
        for field in &self.fields {
            entries.push((Value::String(field.name.clone()), field.value_from(value, self.nulls)?));
        }

        Ok(SchemaAndValue { schema: None, value: entries.into() })
    }

    fn key_with_schema(&mut self, value: &Value) -> Result<SchemaAndValue> {
        let value_schema = require_struct(value, PURPOSE)?.schema();
        let schema = self.key_schemas.get_or_try_insert(value_schema, || key_schema(value_schema, &self.fields))?;

        let mut values = Vec::with_capacity(self.fields.len());
        for field in &self.fields {
            values.push(field.value_from(value, self.nulls)?);
        }

        let key = build_struct(&schema, values)?;
        Ok(SchemaAndValue { schema: Some(schema), value: key.into() })
    }
}

impl Transformation for ValueToKey {
    fn config(&self) -> ConfigDef {
        definition()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        let config = definition().parse(&dedup_list_settings(props, &[FIELDS]))?;
        let syntax = FieldSyntax::from_config(&config);

        let parse_field =
            |name: &String| Ok(KeyField { name: name.as_str().into(), path: FieldPath::parse(name, syntax)? });
        self.fields = config.list(FIELDS).iter().map(parse_field).collect::<Result<_>>()?;
        self.nulls = RecordPart::Key.null_policy(&config);
        Ok(())
    }

    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        let is_kept = self.apply_to(&mut record)?;
        Ok(is_kept.then_some(record))
    }

    fn apply_to(&mut self, record: &mut Record) -> Result<bool> {
        let SchemaAndValue { schema, value } = &record.value;
        record.key = match schema {
            Some(_) => self.key_with_schema(value)?,
            None => self.key_without_schema(value)?,
        };
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;
    use connect_api::{ErrorKind, Struct, schema};

    use super::*;

    fn key(fields: &str, syntax: &str, value: &SchemaAndValue) -> Result<SchemaAndValue> {
        let mut transformation = ValueToKey::default();
        transformation.configure(&props([(FIELDS, fields), ("field.syntax.version", syntax)]))?;

        let record = transformation.apply(Record::new("t", value.clone()))?;
        Ok(record.unwrap().key)
    }

    #[test]
    fn nested_field_of_map_is_named_after_its_path() {
        let inner = Value::from(vec![(Value::text("id"), Value::Int8(7))]);
        let value = SchemaAndValue::new(None, Value::from(vec![(Value::text("user"), inner)]));

        assert_eq!(key("user.id,no.id", "V2", &value).unwrap().value.to_string(), "{user.id=7, no.id=null}");
        assert_eq!(key("user.id", "V1", &value).unwrap().value.to_string(), "{user.id=null}");
    }

    #[test]
    fn nested_field_of_struct_keeps_its_schema() {
        let inner = SchemaBuilder::new_struct().field("id", schema::INT8.clone()).build();
        let outer = SchemaBuilder::new_struct().field("user", inner.clone()).build();
        let user = Struct::new(inner).with("id", 7i8).unwrap();
        let value = SchemaAndValue::new(outer.clone(), Struct::new(outer).with("user", user).unwrap());

        let key_schema = SchemaBuilder::new_struct().field("user.id", schema::INT8.clone()).build();
        let expected = Struct::new(key_schema.clone()).with("user.id", 7i8).unwrap();
        assert_eq!(key("user.id", "V2", &value).unwrap(), SchemaAndValue::new(key_schema, expected));

        assert_eq!(key("user.id", "V1", &value).unwrap_err().kind(), ErrorKind::Data);
        assert_eq!(key("user.name", "V2", &value).unwrap_err().kind(), ErrorKind::Data);
        assert_eq!(key("`user.id", "V2", &value).unwrap_err().kind(), ErrorKind::Config);
    }

    #[test]
    fn duplicate_key_fields_are_ignored() {
        let mut transformation = ValueToKey::default();
        transformation.configure(&[(FIELDS.to_owned(), "b, a,b".to_owned())].into()).unwrap();
        let value = Value::from(vec![(Value::text("a"), Value::Int8(1))]);
        let record = transformation.apply(Record::new("t", SchemaAndValue::new(None, value))).unwrap().unwrap();
        assert_eq!(record.key.value.to_string(), "{b=null, a=1}");
        let error = transformation.apply(Record::new("t", SchemaAndValue::NULL)).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Data);
    }
}
