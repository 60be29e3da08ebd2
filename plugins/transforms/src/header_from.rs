//! Moves or copies fields of the key or value into headers (Java: `HeaderFrom`).

use std::collections::HashSet;
use std::sync::Arc;

use bytestring::ByteString;
use connect_api::{
    ConfigDef, ConfigKey, ConnectError, Header, Headers, Importance, ParsedValue, Plugin, Props, Record, Result,
    Schema, SchemaAndValue, SchemaBuilder, SchemaRef, Transformation, Type, Validator, Value,
};

use crate::support::{
    NullPolicy, RecordPart, SchemaCache, build_struct, copy_metadata, map_get, map_mut, replace_null_key,
    require_struct,
};

/// The plugin descriptors.
pub const PLUGINS: &[Plugin] = &[
    Plugin::transformation("org.apache.kafka.connect.transforms.HeaderFrom$Key", || {
        Box::new(HeaderFrom::new(RecordPart::Key))
    }),
    Plugin::transformation("org.apache.kafka.connect.transforms.HeaderFrom$Value", || {
        Box::new(HeaderFrom::new(RecordPart::Value))
    }),
];

const FIELDS: &str = "fields";
const HEADERS: &str = "headers";
const OPERATION: &str = "operation";
const MOVE: &str = "move";
const COPY: &str = "copy";

fn definition() -> ConfigDef {
    // A field can be written to several headers, so duplicates are allowed.
    let non_empty = Validator::new("a list of at least one name", |_, value| match value {
        Some(ParsedValue::List(names)) if !names.is_empty() => Ok(()),
        _ => Err("at least one name is required".to_owned()),
    });
    let fields = "The fields to move or copy to headers.";
    let headers = "The header names, in the same order as the fields.";
    let operation = "Either move, which removes the fields from the key or value, or copy, which keeps them.";
    ConfigDef::new()
        .define(ConfigKey::new(FIELDS, Type::List, Importance::High, fields).validator(non_empty.clone()))
        .define(ConfigKey::new(HEADERS, Type::List, Importance::High, headers).validator(non_empty))
        .define(
            ConfigKey::new(OPERATION, Type::String, Importance::High, operation)
                .validator(Validator::one_of(&[MOVE, COPY])),
        )
        .define(replace_null_key())
}

/// The field indexes and output schema, computed once per input schema.
struct HeaderPlan {
    /// The indexes of the fields that are written to headers.
    header_indexes: Vec<usize>,
    /// The schema and indexes of the fields that remain after a move, or `None` for a copy.
    remaining: Option<(SchemaRef, Vec<usize>)>,
}

impl HeaderPlan {
    fn new(schema: &Schema, names: &[ByteString], is_move: bool) -> Result<HeaderPlan> {
        let index_of = |name: &ByteString| match schema.field(name) {
            Some((index, _)) => Ok(index),
            None => Err(ConnectError::data(format!(
                "cannot create a header from field {name}, because the field does not exist"
            ))),
        };
        let header_indexes = names.iter().map(index_of).collect::<Result<Vec<_>>>()?;
        if !is_move {
            return Ok(HeaderPlan { header_indexes, remaining: None });
        }
        let moved: HashSet<&usize> = header_indexes.iter().collect();
        let kept_indexes: Vec<usize> = (0..schema.fields().len()).filter(|index| !moved.contains(index)).collect();
        let builder =
            kept_indexes.iter().fold(copy_metadata(schema, SchemaBuilder::new_struct()), |builder, &index| {
                let field = &schema.fields()[index];
                builder.field(field.name.clone(), field.schema.clone())
            });
        Ok(HeaderPlan { header_indexes, remaining: Some((builder.try_build()?, kept_indexes)) })
    }
}

struct HeaderFrom {
    part: RecordPart,
    fields: Vec<ByteString>,
    headers: Vec<ByteString>,
    is_move: bool,
    nulls: NullPolicy,
    plans: SchemaCache<Arc<HeaderPlan>>,
}

impl HeaderFrom {
    fn new(part: RecordPart) -> Self {
        let (fields, headers) = (Vec::new(), Vec::new());
        HeaderFrom { part, fields, headers, is_move: false, nulls: NullPolicy::default(), plans: SchemaCache::new() }
    }

    fn purpose(&self) -> &'static str {
        if self.is_move { "header move" } else { "header copy" }
    }

    /// Adds the headers from a struct and returns the remaining data.
    fn apply_to_struct(&mut self, data: SchemaAndValue, headers: &mut Headers) -> Result<SchemaAndValue> {
        let source_struct = require_struct(&data.value, self.purpose())?;
        let schema = source_struct.schema();
        let plan = self
            .plans
            .get_or_try_insert(schema, || HeaderPlan::new(schema, &self.fields, self.is_move).map(Arc::new))?;
        let value =
            |index: usize| self.nulls.apply(&schema.fields()[index].schema, &source_struct.values()[index]).clone();
        for (name, &index) in self.headers.iter().zip(&plan.header_indexes) {
            let (field, value) = (&schema.fields()[index], value(index));
            // Unlike a struct field, a header cannot fall back to a default value.
            if value.is_null() && !field.schema.is_optional() {
                return Err(ConnectError::data(format!("the field {} is required, but null", field.name)));
            }
            let value = SchemaAndValue { schema: Some(field.schema.clone()), value };
            headers.push(Header { key: name.clone(), value });
        }
        let Some((schema, kept_indexes)) = &plan.remaining else { return Ok(data) };
        let rest = build_struct(schema, kept_indexes.iter().map(|&index| value(index)).collect())?;
        Ok(SchemaAndValue { schema: Some(schema.clone()), value: rest.into() })
    }

    /// Adds the headers from schemaless data and returns the remaining data. A missing field produces a null header.
    fn apply_to_map(&self, mut data: Value, headers: &mut Headers) -> Result<SchemaAndValue> {
        let map = map_mut(&mut data, self.purpose())?;
        headers.extend(self.headers.iter().zip(&self.fields).map(|(name, field)| {
            let value = map_get(map, field).cloned().unwrap_or(Value::Null);
            Header { key: name.clone(), value: SchemaAndValue { schema: None, value } }
        }));
        if self.is_move {
            map.retain(|(key, _)| !self.fields.iter().any(|field| key.as_str() == Some(&**field)));
        }
        Ok(SchemaAndValue { schema: None, value: data })
    }
}

impl Transformation for HeaderFrom {
    fn config(&self) -> ConfigDef {
        definition()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        let config = definition().parse(props)?;
        let names = |setting: &str| -> Vec<ByteString> {
            config.list(setting).iter().map(|name| name.as_str().into()).collect()
        };
        (self.fields, self.headers) = (names(FIELDS), names(HEADERS));
        if self.fields.len() != self.headers.len() {
            let (fields, headers) = (self.fields.len(), self.headers.len());
            let message = format!("{FIELDS} has {fields} names and {HEADERS} has {headers}: each field needs a header");
            return Err(ConnectError::config(message));
        }
        self.is_move = config.string(OPERATION) == MOVE;
        self.nulls = self.part.null_policy(&config);
        Ok(())
    }

    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        let is_kept = self.apply_to(&mut record)?;
        Ok(is_kept.then_some(record))
    }

    fn apply_to(&mut self, record: &mut Record) -> Result<bool> {
        let data = std::mem::take(self.part.select_mut(record));
        *self.part.select_mut(record) = match data.schema {
            Some(_) => self.apply_to_struct(data, &mut record.headers)?,
            None => self.apply_to_map(data.value, &mut record.headers)?,
        };
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use connect_api::{ErrorKind, SchemaType, Struct};

    use super::*;

    fn configured(settings: [(&str, &str); 3]) -> Result<HeaderFrom> {
        let mut transformation = HeaderFrom::new(RecordPart::Value);
        let props = settings.map(|(name, text)| (name.to_owned(), text.to_owned())).into();
        transformation.configure(&props)?;
        Ok(transformation)
    }

    #[test]
    fn move_removes_the_field_and_copy_keeps_it() {
        let data = Value::from(vec![(Value::text("a"), Value::Int8(1)), (Value::text("b"), Value::Int8(2))]);
        for (operation, rest) in [(MOVE, "{b=2}"), (COPY, "{a=1, b=2}")] {
            let mut transformation = configured([(FIELDS, "a,a"), (HEADERS, "x,y"), (OPERATION, operation)]).unwrap();
            let record = Record::new("t", SchemaAndValue::new(None, data.clone()));
            let record = transformation.apply(record).unwrap().unwrap();
            assert_eq!(record.value.value.to_string(), rest);
            let headers: Vec<_> = record.headers.iter().map(|header| (&*header.key, &header.value.value)).collect();
            assert_eq!(headers, [("x", &Value::Int8(1)), ("y", &Value::Int8(1))]);
        }
    }

    #[test]
    fn required_null_field_needs_default_replacement() {
        let schema = SchemaBuilder::new(SchemaType::Int8).default_value(1i8).build();
        let schema = SchemaBuilder::new_struct().field("a", schema).build();
        let data = Struct::from_values(schema.clone(), vec![Value::Null]).unwrap();
        let record = Record::new("t", SchemaAndValue::new(schema, data));
        let mut transformation = configured([(FIELDS, "a"), (HEADERS, "x"), (OPERATION, COPY)]).unwrap();
        assert_eq!(transformation.apply(record.clone()).unwrap().unwrap().headers[0].value.value, Value::Int8(1));
        transformation.nulls = NullPolicy::Keep;
        assert_eq!(transformation.apply(record).unwrap_err().kind(), ErrorKind::Data);
    }

    #[test]
    fn each_field_needs_a_header() {
        let error = configured([(FIELDS, "a,b"), (HEADERS, "x"), (OPERATION, COPY)]).err().unwrap();
        assert_eq!(error.kind(), ErrorKind::Config);
    }
}
