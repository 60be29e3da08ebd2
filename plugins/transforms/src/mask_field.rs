//! Replaces fields of the key or value with the zero value of their type, or with a configured replacement (Java:
//! `MaskField`).

use std::collections::BTreeSet;
use std::sync::Arc;

use bytestring::ByteString;
use connect_api::{
    ConfigDef, ConfigKey, ConnectError, Decimal, Importance, Plugin, Props, Record, Result, SchemaAndValue, Struct,
    Transformation, Type, Validator, Value,
};
use connect_json::Json;
use connect_json::number::parse_decimal;

use crate::insert_header::non_null;
use crate::support::{
    NullPolicy, RecordPart, SchemaCache, build_struct, dedup_list_settings, into_struct, into_values, map_entry,
    map_mut, replace_null_key, with_field_name,
};

/// The plugin descriptors.
pub const PLUGINS: &[Plugin] = &[
    Plugin::transformation("org.apache.kafka.connect.transforms.MaskField$Key", || {
        Box::new(MaskField::new(RecordPart::Key))
    }),
    Plugin::transformation("org.apache.kafka.connect.transforms.MaskField$Value", || {
        Box::new(MaskField::new(RecordPart::Value))
    }),
];

const FIELDS: &str = "fields";
const REPLACEMENT: &str = "replacement";
const PURPOSE: &str = "mask fields";

fn definition() -> ConfigDef {
    let fields = "The fields to mask.";
    let replacement = "The replacement for string and numeric values. By default, they become an empty string and 0.";
    ConfigDef::new()
        .define(
            ConfigKey::new(FIELDS, Type::List, Importance::High, fields)
                .validator(non_null().and(Validator::non_empty_list())),
        )
        .define(
            ConfigKey::new(REPLACEMENT, Type::String, Importance::Low, replacement)
                .optional()
                .validator(Validator::non_empty()),
        )
        .define(replace_null_key())
}

/// The configured replacement value.
struct Replacement {
    text: ByteString,
    /// The replacement parsed as a number, if it is numeric.
    number: Option<NumericReplacement>,
}

struct NumericReplacement {
    /// The low 64 bits of the integer part. Java truncates values that are too large for the field.
    integer: i64,
    float: f64,
    decimal: Decimal,
}

impl Replacement {
    fn new(text: &str) -> Self {
        let number = parse_decimal(text).map(|decimal| {
            let json = Json::Fraction(text.into());
            NumericReplacement { integer: json.to_i64_wrapping(), float: json.to_f64(), decimal }
        });
        Replacement { text: text.into(), number }
    }

    /// Converts the replacement to the type of `value`. Returns `None` if that type does not support replacement.
    fn for_value(&self, value: &Value) -> Result<Option<Value>> {
        let not_numeric = || {
            let field_type = value.type_name();
            ConnectError::data(format!(
                "{REPLACEMENT} is not a number, so it cannot replace a value of type {field_type}"
            ))
        };
        let number = || self.number.as_ref().ok_or_else(not_numeric);
        Ok(Some(match value {
            Value::String(_) => Value::String(self.text.clone()),
            Value::Int8(_) => Value::Int8(number()?.integer as i8),
            Value::Int16(_) => Value::Int16(number()?.integer as i16),
            Value::Int32(_) => Value::Int32(number()?.integer as i32),
            Value::Int64(_) => Value::Int64(number()?.integer),
            Value::Float32(_) => Value::Float32(number()?.float as f32),
            Value::Float64(_) => Value::Float64(number()?.float),
            Value::Decimal(_) => number()?.decimal.clone().into(),
            _ => return Ok(None),
        }))
    }
}

/// Returns the zero or empty value for the type of `value`, or `None` if the type has none.
fn zero_value(value: &Value) -> Option<Value> {
    Some(match value {
        Value::Boolean(_) => Value::Boolean(false),
        Value::Int8(_) => Value::Int8(0),
        Value::Int16(_) => Value::Int16(0),
        Value::Int32(_) => Value::Int32(0),
        Value::Int64(_) => Value::Int64(0),
        Value::Float32(_) => Value::Float32(0.0),
        Value::Float64(_) => Value::Float64(0.0),
        Value::String(_) => Value::String(ByteString::new()),
        Value::Decimal(_) => Decimal::new(0, 0).into(),
        Value::Date(_) => Value::Date(0),
        Value::Time(_) => Value::Time(0),
        Value::Timestamp(_) => Value::Timestamp(0),
        Value::Array(_) => Value::Array(Arc::default()),
        Value::Map(_) => Value::Map(Arc::default()),
        Value::Null | Value::Bytes(_) | Value::Struct(_) => return None,
    })
}

struct MaskField {
    part: RecordPart,
    fields: Vec<ByteString>,
    replacement: Option<Replacement>,
    nulls: NullPolicy,
    /// The indexes of the masked fields, cached per schema.
    field_indexes: SchemaCache<Arc<[usize]>>,
}

impl MaskField {
    fn new(part: RecordPart) -> Self {
        MaskField {
            part,
            fields: Vec::new(),
            replacement: None,
            nulls: NullPolicy::default(),
            field_indexes: SchemaCache::new(),
        }
    }

    fn mask(&mut self, data: &mut SchemaAndValue) -> Result<()> {
        if data.schema.is_some() {
            let masked = self.masked_struct(into_struct(std::mem::take(&mut data.value), PURPOSE)?)?;
            data.value = Value::Struct(masked);
            return Ok(());
        }
        let map = map_mut(&mut data.value, PURPOSE)?;
        for name in &self.fields {
            // A missing field is added with a null value.
            let value = map_entry(map, name);
            *value = self.masked_value(name, value)?;
        }
        Ok(())
    }

    fn masked_struct(&mut self, mut data: Arc<Struct>) -> Result<Arc<Struct>> {
        let (schema, names) = (data.schema().clone(), &self.fields);
        let find_indexes = || {
            let indexes: BTreeSet<usize> = names.iter().filter_map(|name| Some(schema.field(name)?.0)).collect();
            Ok(indexes.into_iter().collect())
        };
        let field_indexes = self.field_indexes.get_or_try_insert(&schema, find_indexes)?;
        let has_defaults = schema.fields().iter().any(|field| field.schema.default_value().is_some());
        if !has_defaults && data.validate().is_ok() {
            // Fast path: update the struct in place. The unmasked fields are unchanged, so they need no further
            // validation.
            let unshared = Arc::make_mut(&mut data);
            for &index in field_indexes.iter() {
                unshared.put_at(index, self.masked_value(&schema.fields()[index].name, &unshared.values()[index])?)?;
            }
            return Ok(data);
        }
        let mut values = into_values(data, self.nulls);
        for &index in field_indexes.iter() {
            values[index] = self.masked_value(&schema.fields()[index].name, &values[index])?;
        }
        build_struct(&schema, values).map(Arc::new)
    }

    fn masked_value(&self, name: &str, value: &Value) -> Result<Value> {
        if value.is_null() {
            return Ok(Value::Null);
        }
        let masked = match &self.replacement {
            Some(replacement) => replacement.for_value(value).map_err(|error| with_field_name(name, error))?,
            None => zero_value(value),
        };
        masked.ok_or_else(|| {
            let action = if self.replacement.is_some() { "replaced" } else { "masked" };
            with_field_name(
                name,
                ConnectError::data(format!("a value of type {} cannot be {action}", value.type_name())),
            )
        })
    }
}

impl Transformation for MaskField {
    fn config(&self) -> ConfigDef {
        definition()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        let config = definition().parse(&dedup_list_settings(props, &[FIELDS]))?;
        self.fields = config.list(FIELDS).iter().map(|name| name.as_str().into()).collect();
        self.replacement = config.opt_string(REPLACEMENT).map(Replacement::new);
        self.nulls = self.part.null_policy(&config);
        Ok(())
    }

    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        let is_kept = self.apply_to(&mut record)?;
        Ok(is_kept.then_some(record))
    }

    fn apply_to(&mut self, record: &mut Record) -> Result<bool> {
        self.mask(self.part.select_mut(record))?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use connect_api::ErrorKind;

    use super::*;
    use crate::support::testing::transform_value;

    /// Masks a field that has the given value and returns the result.
    fn masked(value: impl Into<Value>, replacement: &[(&str, &str)]) -> Result<Value> {
        let settings = [&[(FIELDS, "a")][..], replacement].concat();
        let data = Value::from(vec![(Value::text("a"), value.into())]);
        let mut data = transform_value(MaskField::new(RecordPart::Value), &settings, SchemaAndValue::new(None, data))?;
        Ok(map_mut(&mut data.value, "a test")?.remove(0).1)
    }

    #[test]
    fn each_type_is_masked_with_its_zero_value() {
        for (value, zero) in [
            (Value::from(true), Value::from(false)),
            (7i64.into(), 0i64.into()),
            (7.5.into(), 0.0.into()),
            ("secret".into(), "".into()),
            (Decimal::new(4242, 2).into(), Decimal::new(0, 0).into()),
            (Value::Date(1), Value::Date(0)),
            (vec![Value::Int8(1)].into(), Value::Array(Arc::default())),
            (Value::Null, Value::Null),
        ] {
            assert_eq!(masked(value, &[]).unwrap(), zero);
        }
        assert_eq!(masked(connect_api::Bytes::new(), &[]).unwrap_err().kind(), ErrorKind::Data);
    }

    #[test]
    fn replacement_is_converted_to_field_type() {
        let with = |value: Value, text: &str| masked(value, &[(REPLACEMENT, text)]);
        for (value, text, expected) in [
            (Value::text("secret"), "***", Value::text("***")),
            (Value::Int8(1), "300", Value::Int8(44)),
            (Value::Int32(1), "-1.9", Value::Int32(-1)),
            (Value::Float32(1.0), "1.5", Value::Float32(1.5)),
            (Decimal::new(1, 0).into(), "1.50", Decimal::new(150, 2).into()),
        ] {
            assert_eq!(with(value, text).unwrap(), expected);
        }
        for value in [Value::Int8(1), Value::Boolean(true), Value::Date(1)] {
            assert_eq!(with(value, "***").unwrap_err().kind(), ErrorKind::Data);
        }
    }
}
