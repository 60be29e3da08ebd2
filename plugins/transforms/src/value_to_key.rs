//! Builds the key from fields of the value (Java: `ValueToKey`). A null value is an error, as is a struct that lacks
//! one of the fields.

use std::sync::Arc;

use bytestring::ByteString;
use connect_api::{
    ConfigDef, ConfigKey, ConnectError, Importance, Plugin, Props, Record, Result, Schema, SchemaAndValue,
    SchemaBuilder, SchemaRef, Transformation, Type, Validator, Value,
};

use crate::support::{
    REPLACE_NULL, SchemaCache, build_struct, dedup_list_settings, map_get, or_default, replace_null_key, require_map,
    require_struct,
};

/// The plugin descriptor.
pub const PLUGINS: &[Plugin] =
    &[Plugin::transformation("org.apache.kafka.connect.transforms.ValueToKey", || Box::<ValueToKey>::default())];

const FIELDS: &str = "fields";
const PURPOSE: &str = "copying fields from value to key";

fn definition() -> ConfigDef {
    let fields = ConfigKey::new(FIELDS, Type::List, Importance::High, "The fields of the value that form the key.");
    ConfigDef::new().define(fields.validator(Validator::non_empty_list())).define(replace_null_key())
}

/// The key schema and field mapping, computed once per value schema.
struct KeyPlan {
    schema: SchemaRef,
    /// The index of each key field in the value.
    source_indexes: Vec<usize>,
}

impl KeyPlan {
    fn new(value: &Schema, fields: &[ByteString]) -> Result<KeyPlan> {
        let mut builder = SchemaBuilder::new_struct();
        let mut source_indexes = Vec::with_capacity(fields.len());
        for name in fields {
            let Some((index, field)) = value.field(name) else {
                return Err(ConnectError::data(format!("cannot build the key, because the value has no field {name}")));
            };
            builder = builder.field(name.clone(), field.schema.clone());
            source_indexes.push(index);
        }
        Ok(KeyPlan { schema: builder.try_build()?, source_indexes })
    }
}

#[derive(Default)]
struct ValueToKey {
    fields: Vec<ByteString>,
    replace_null: bool,
    plans: SchemaCache<Arc<KeyPlan>>,
}

impl ValueToKey {
    fn key(&mut self, value: &SchemaAndValue) -> Result<SchemaAndValue> {
        if value.schema.is_none() {
            let map = require_map(&value.value, PURPOSE)?;
            let field = |name: &ByteString| {
                let value = map_get(map, name).cloned().unwrap_or(Value::Null);
                (Value::String(name.clone()), value)
            };
            let key: Vec<(Value, Value)> = self.fields.iter().map(field).collect();
            return Ok(SchemaAndValue { schema: None, value: key.into() });
        }
        let data = require_struct(&value.value, PURPOSE)?;
        let plan =
            self.plans.get_or_try_insert(data.schema(), || KeyPlan::new(data.schema(), &self.fields).map(Arc::new))?;
        let value = |index: &usize| {
            or_default(&data.schema().fields()[*index], &data.values()[*index], self.replace_null).clone()
        };
        let key = build_struct(&plan.schema, plan.source_indexes.iter().map(value).collect())?;
        Ok(SchemaAndValue { schema: Some(plan.schema.clone()), value: key.into() })
    }
}

impl Transformation for ValueToKey {
    fn config(&self) -> ConfigDef {
        definition()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        let config = definition().parse(&dedup_list_settings(props, &[FIELDS]))?;
        self.fields = config.list(FIELDS).iter().map(|name| name.as_str().into()).collect();
        self.replace_null = config.bool(REPLACE_NULL);
        Ok(())
    }

    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        let is_kept = self.apply_to(&mut record)?;
        Ok(is_kept.then_some(record))
    }

    fn apply_to(&mut self, record: &mut Record) -> Result<bool> {
        record.key = self.key(&record.value)?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use connect_api::ErrorKind;

    use super::*;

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
