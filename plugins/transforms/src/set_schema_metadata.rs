//! Sets the name or version of the key or value schema (Java: `SetSchemaMetadata`).
//!
//! The schema must be a struct schema. An empty name is allowed.

use connect_api::{
    ConfigDef, ConfigKey, ConnectError, Importance, Plugin, Props, Record, Result, Schema, SchemaAndValue,
    SchemaBuilder, SchemaRef, SchemaType, Transformation, Type, Value,
};

use crate::support::{
    NullPolicy, RecordPart, SchemaCache, build_struct, into_struct, into_values, replace_null_key,
    require_struct_with_schema,
};

/// The plugin descriptors.
pub const PLUGINS: &[Plugin] = &[
    Plugin::transformation("org.apache.kafka.connect.transforms.SetSchemaMetadata$Key", || {
        Box::new(SetSchemaMetadata::new(RecordPart::Key))
    }),
    Plugin::transformation("org.apache.kafka.connect.transforms.SetSchemaMetadata$Value", || {
        Box::new(SetSchemaMetadata::new(RecordPart::Value))
    }),
];

const NAME: &str = "schema.name";
const VERSION: &str = "schema.version";
const PURPOSE: &str = "updating schema metadata";

fn definition() -> ConfigDef {
    ConfigDef::new()
        .define(ConfigKey::new(NAME, Type::String, Importance::High, "The new name of the schema.").optional())
        .define(ConfigKey::new(VERSION, Type::Int, Importance::High, "The new version of the schema.").optional())
        .define(replace_null_key())
}

struct SetSchemaMetadata {
    part: RecordPart,
    name: Option<String>,
    version: Option<i32>,
    nulls: NullPolicy,
    schemas: SchemaCache<SchemaRef>,
}

impl SetSchemaMetadata {
    fn new(part: RecordPart) -> Self {
        SetSchemaMetadata { part, name: None, version: None, nulls: NullPolicy::default(), schemas: SchemaCache::new() }
    }

    fn update_metadata(&mut self, data: SchemaAndValue) -> Result<SchemaAndValue> {
        let Some(schema) = &data.schema else {
            if data.value.is_null() {
                return Ok(data);
            }
            return Err(ConnectError::data(format!("Schema required for [{PURPOSE}]")));
        };
        let new_schema = self
            .schemas
            .get_or_try_insert(schema, || schema_with_metadata(schema, self.name.as_deref(), self.version))?;
        if data.value.is_null() {
            return Ok(SchemaAndValue { schema: Some(new_schema), value: Value::Null });
        }
        require_struct_with_schema(schema, &data.value, PURPOSE)?;
        let values = into_values(into_struct(data.value, PURPOSE)?, self.nulls);
        let value = build_struct(&new_schema, values)?.into();
        Ok(SchemaAndValue { schema: Some(new_schema), value })
    }
}

impl Transformation for SetSchemaMetadata {
    fn config(&self) -> ConfigDef {
        definition()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        let config = definition().parse(props)?;
        self.name = config.opt_string(NAME).map(str::to_owned);
        self.version = config.opt_int(VERSION);
        self.nulls = self.part.null_policy(&config);
        if self.name.is_none() && self.version.is_none() {
            return Err(ConnectError::config(format!("nothing to change; set {NAME}, {VERSION} or both")));
        }
        Ok(())
    }

    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        let is_kept = self.apply_to(&mut record)?;
        Ok(is_kept.then_some(record))
    }

    fn apply_to(&mut self, record: &mut Record) -> Result<bool> {
        self.part.update(record, |data| self.update_metadata(data))
    }
}

fn schema_with_metadata(schema: &Schema, name: Option<&str>, version: Option<i32>) -> Result<SchemaRef> {
    if !matches!(schema.schema_type(), SchemaType::Struct(_)) {
        let found = schema.schema_type().name();
        return Err(ConnectError::data(format!("only STRUCT schemas can be renamed, but the schema is {found}")));
    }
    let mut builder = SchemaBuilder::like(schema);
    if schema.is_optional() {
        builder = builder.optional();
    }
    if let Some(name) = name {
        builder = builder.name(name);
    }
    if let Some(version) = version {
        builder = builder.version(version);
    }
    builder.try_build()
}

#[cfg(test)]
mod tests {
    use connect_api::schema;

    use super::*;

    #[test]
    fn other_schema_properties_are_preserved() {
        let old = SchemaBuilder::new_struct().field("a", schema::INT8.clone()).name("n").version(1).doc("d").optional();
        let old = old.build();
        let new = schema_with_metadata(&old, None, Some(2)).unwrap();
        assert_eq!((new.name(), new.version(), new.doc(), new.is_optional()), (Some("n"), Some(2), Some("d"), true));
        assert_eq!(new.fields(), old.fields());
        assert_eq!(schema_with_metadata(&old, Some(""), None).unwrap().name(), Some(""));
        assert!(schema_with_metadata(&schema::INT8, Some("n"), None).is_err());
    }
}
