//! Replaces the key or value with one of its fields (Java: `ExtractField`).
//!
//! A missing field is an error if the data has a schema, and yields null otherwise.

use connect_api::{
    ConfigDef, ConfigKey, ConnectError, Importance, Plugin, Props, Record, Result, SchemaAndValue, Transformation,
    Type, Value,
};

use crate::support::{FieldPath, FieldSyntax, NullPolicy, RecordPart, replace_null_key, require_map, require_struct};

/// The plugin descriptors.
pub const PLUGINS: &[Plugin] = &[
    Plugin::transformation("org.apache.kafka.connect.transforms.ExtractField$Key", || {
        Box::new(ExtractField::new(RecordPart::Key))
    }),
    Plugin::transformation("org.apache.kafka.connect.transforms.ExtractField$Value", || {
        Box::new(ExtractField::new(RecordPart::Value))
    }),
];

const FIELD: &str = "field";
const PURPOSE: &str = "field extraction";

fn definition() -> ConfigDef {
    ConfigDef::new()
        .define(ConfigKey::new(FIELD, Type::String, Importance::Medium, "The name of the field to extract."))
        .define(replace_null_key())
        .define(FieldSyntax::key())
}

struct ExtractField {
    part: RecordPart,
    /// Set by `configure`.
    path: Option<FieldPath>,
    nulls: NullPolicy,
}

impl ExtractField {
    fn new(part: RecordPart) -> Self {
        ExtractField { part, path: None, nulls: NullPolicy::default() }
    }
}

impl Transformation for ExtractField {
    fn config(&self) -> ConfigDef {
        definition()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        let config = definition().parse(props)?;
        self.path = Some(FieldPath::parse(config.string(FIELD), FieldSyntax::from_config(&config))?);
        self.nulls = self.part.null_policy(&config);
        Ok(())
    }

    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        let is_kept = self.apply_to(&mut record)?;
        Ok(is_kept.then_some(record))
    }

    fn apply_to(&mut self, record: &mut Record) -> Result<bool> {
        let Some(path) = &self.path else { return Err(ConnectError::fatal("ExtractField has not been configured")) };
        self.part.update(record, |data| extract_field(path, &data, self.nulls))
    }
}

fn extract_field(path: &FieldPath, data: &SchemaAndValue, nulls: NullPolicy) -> Result<SchemaAndValue> {
    let SchemaAndValue { schema, value } = data;
    match schema {
        _ if value.is_null() => {}
        Some(_) => require_struct(value, PURPOSE).map(drop)?,
        None => require_map(value, PURPOSE).map(drop)?,
    }
    let schema = match schema {
        Some(schema) => Some(path.schema_from(schema)?.cloned().ok_or_else(|| {
            ConnectError::data(format!("the schema has no field {path}; check the `{FIELD}` setting"))
        })?),
        None => None,
    };
    let found = if value.is_null() { None } else { path.find(value, nulls)? };
    Ok(SchemaAndValue { schema, value: found.cloned().unwrap_or(Value::Null) })
}

#[cfg(test)]
mod tests {
    use connect_api::{SchemaBuilder, Struct, schema};

    use super::*;
    use crate::support::testing::transform_value;

    #[test]
    fn field_replaces_the_whole_value() {
        let inner = SchemaBuilder::new_struct().field("x", schema::INT8.clone()).build();
        let outer = SchemaBuilder::new_struct().field("in", inner.clone()).field("a.b", schema::INT8.clone()).build();
        let data = Struct::new(outer.clone())
            .with("in", Struct::new(inner).with("x", 7i8).unwrap())
            .and_then(|data| data.with("a.b", 8i8))
            .unwrap();
        let data = SchemaAndValue::new(outer.clone(), data);
        let extract = |path: &str, syntax: &str, data: &SchemaAndValue| {
            let settings = [("field", path), ("field.syntax.version", syntax)];
            transform_value(ExtractField::new(RecordPart::Value), &settings, data.clone())
        };
        let number = |number: i8| SchemaAndValue::new(schema::INT8.clone(), number);
        assert_eq!(extract("in.x", "v2", &data).unwrap(), number(7));
        assert_eq!(extract("a.b", "V1", &data).unwrap(), number(8));
        assert!(extract("a.b", "V2", &data).is_err());
        let null = SchemaAndValue::new(outer, Value::Null);
        assert_eq!(extract("in.x", "V2", &null).unwrap(), SchemaAndValue::new(schema::INT8.clone(), Value::Null));
        assert!(extract("in.x", "V1", &null).is_err());
    }
}
