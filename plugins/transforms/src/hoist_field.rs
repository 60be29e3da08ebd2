//! Wraps the key or value in a single-field struct, or in a map if it has no schema (Java: `HoistField`).

use bytestring::ByteString;
use connect_api::{
    ConfigDef, ConfigKey, Importance, Plugin, Props, Record, Result, SchemaAndValue, SchemaBuilder, SchemaRef, Struct,
    Transformation, Type, Value,
};

use crate::support::{RecordPart, SchemaCache};

/// The plugin descriptors.
pub const PLUGINS: &[Plugin] = &[
    Plugin::transformation("org.apache.kafka.connect.transforms.HoistField$Key", || {
        Box::new(HoistField::new(RecordPart::Key))
    }),
    Plugin::transformation("org.apache.kafka.connect.transforms.HoistField$Value", || {
        Box::new(HoistField::new(RecordPart::Value))
    }),
];

const FIELD: &str = "field";

fn definition() -> ConfigDef {
    ConfigDef::new().define(ConfigKey::new(FIELD, Type::String, Importance::Medium, "The name of the new field."))
}

struct HoistField {
    part: RecordPart,
    field: ByteString,
    schemas: SchemaCache<SchemaRef>,
}

impl HoistField {
    fn new(part: RecordPart) -> Self {
        HoistField { part, field: ByteString::new(), schemas: SchemaCache::new() }
    }

    fn wrap(&mut self, data: SchemaAndValue) -> Result<SchemaAndValue> {
        let Some(schema) = data.schema else {
            let map = vec![(Value::String(self.field.clone()), data.value)];
            return Ok(SchemaAndValue { schema: None, value: map.into() });
        };
        let make = || SchemaBuilder::new_struct().field(self.field.clone(), schema.clone()).try_build();
        let outer = self.schemas.get_or_try_insert(&schema, make)?;
        let value = Struct::new(outer.clone()).with(&self.field, data.value)?;
        Ok(SchemaAndValue { schema: Some(outer), value: value.into() })
    }
}

impl Transformation for HoistField {
    fn config(&self) -> ConfigDef {
        definition()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        self.field = definition().parse(props)?.string(FIELD).into();
        Ok(())
    }

    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        let is_kept = self.apply_to(&mut record)?;
        Ok(is_kept.then_some(record))
    }

    fn apply_to(&mut self, record: &mut Record) -> Result<bool> {
        self.part.update(record, |data| self.wrap(data))
    }
}

#[cfg(test)]
mod tests {
    use connect_api::schema;

    use super::*;
    use crate::support::testing::transform_value;

    #[test]
    fn null_requires_optional_schema() {
        let hoist = |schema: &SchemaRef| {
            let data = SchemaAndValue::new(schema.clone(), Value::Null);
            transform_value(HoistField::new(RecordPart::Value), &[("field", "f")], data)
        };
        assert!(hoist(&schema::INT8).is_err());
        let Value::Struct(data) = hoist(&schema::OPTIONAL_INT8).unwrap().value else { panic!("expected a struct") };
        assert_eq!(data.get("f"), Some(&Value::Null));
    }
}
