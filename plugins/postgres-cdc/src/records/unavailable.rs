//! Builds placeholders for unchanged TOAST values: large values that the server omits from an update that did not
//! change them. This module converts `unavailable.value.placeholder` to a value that matches the column's schema.

use connect_api::{Bytes, Decimal, Field, Logical, Schema, SchemaRef, SchemaType, Value};
use connect_capture::name_based_uuid;

use super::format::{UUID, ValueFormat};
use super::parse::build_struct;

impl ValueFormat {
    /// Returns the placeholder value, or `None` for types that are never TOASTed. A type that [lacks a
    /// placeholder](Self::lacks_placeholder) gets null if its schema is optional.
    pub fn unavailable(&self, schema: &SchemaRef, placeholder: &Bytes) -> Option<Value> {
        let text = String::from_utf8_lossy(placeholder);
        match (self, schema.schema_type()) {
            _ if self.lacks_placeholder() && schema.is_optional() => Some(Value::Null),
            (_, SchemaType::Array(_)) if self.lacks_placeholder() => Some(Value::from(Vec::<Value>::new())),
            (ValueFormat::Hstore(_), _) => {
                let escaped = text.replace('\\', "\\\\").replace('"', "\\\"");
                self.parse(schema, &format!("\"{escaped}\"=>\"{escaped}\"").into()).ok()
            }
            (ValueFormat::Decimal { scale, .. }, _) => Decimal::from_bytes(placeholder, *scale).ok().map(Value::from),
            (ValueFormat::VariableDecimal, _) => {
                build_struct(schema, vec![Value::Int32(0), Value::Bytes(placeholder.clone())]).ok()
            }
            // The placeholder has zero dimensions, which no real vector has.
            (ValueFormat::SparseVector, _) => {
                build_struct(schema, vec![Value::Int16(0), Value::from(Vec::<(Value, Value)>::new())]).ok()
            }
            // A temporal value is never TOASTed itself, but an array of them can be.
            (ValueFormat::Structured(..), _) => {
                let is_text = |field: &Field| &*field.name == "specialValue";
                let part = |field: &Field| if is_text(field) { Value::text(&*text) } else { Value::Null };
                build_struct(schema, schema.fields().iter().map(part).collect()).ok()
            }
            (ValueFormat::Array(elements), SchemaType::Array(Some(items))) => {
                elements.array_placeholder(items, placeholder)
            }
            (_, SchemaType::String) => Some(Value::text(&*text)),
            (_, SchemaType::Bytes) => Some(Value::Bytes(placeholder.clone())),
            (ValueFormat::Shape(_) | ValueFormat::Geometry | ValueFormat::Geography, SchemaType::Struct(fields)) => {
                let mut values = vec![Value::Null; fields.len()];
                values[0] = Value::Bytes(placeholder.clone());
                build_struct(schema, values).ok()
            }
            _ => None,
        }
    }

    /// Returns whether the type has no placeholder. That is the case if any placeholder would look like real data.
    /// Arrays of `integer`, `bigint` and `date` are an exception: they have a placeholder, because consumers of
    /// Debezium's records expect it.
    pub fn lacks_placeholder(&self) -> bool {
        match self {
            ValueFormat::Vector
            | ValueFormat::HalfVector
            | ValueFormat::Decimal { .. }
            | ValueFormat::VariableDecimal => true,
            ValueFormat::Array(elements)
                if matches!(**elements, ValueFormat::Int32 | ValueFormat::Int64 | ValueFormat::Date(_)) =>
            {
                false
            }
            ValueFormat::Array(elements) => {
                let schema = elements.schema().build();
                let can_hold_placeholder = matches!(
                    schema.schema_type(),
                    SchemaType::String | SchemaType::Bytes | SchemaType::Struct(_) | SchemaType::Map(..)
                );
                !can_hold_placeholder || elements.lacks_placeholder()
            }
            _ => false,
        }
    }

    /// Returns a single-element array or, for numeric elements, one element per placeholder byte.
    fn array_placeholder(&self, schema: &SchemaRef, placeholder: &Bytes) -> Option<Value> {
        if *self == ValueFormat::NamedString(UUID) {
            return Some(Value::from(vec![Value::from(name_based_uuid(placeholder)?)]));
        }
        numbers(schema, placeholder).or_else(|| Some(Value::from(vec![self.unavailable(schema, placeholder)?])))
    }
}

fn numbers(schema: &Schema, placeholder: &[u8]) -> Option<Value> {
    let numbers: Option<Vec<Value>> = placeholder.iter().map(|byte| number(schema, *byte)).collect();
    numbers.map(Value::from)
}

fn number(schema: &Schema, byte: u8) -> Option<Value> {
    match (schema.logical(), schema.schema_type()) {
        (Some(Logical::Date), _) => Some(Value::Date(byte.into())),
        (None, SchemaType::Int32) => Some(Value::Int32(byte.into())),
        (None, SchemaType::Int64) => Some(Value::Int64(byte.into())),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::modes::{HstoreMode, TimeUnit};
    use crate::records::structured::TemporalKind;

    fn unavailable(value_format: &ValueFormat) -> Option<Value> {
        value_format.unavailable(&value_format.schema().build(), &Bytes::from_static(b"gone"))
    }

    #[test]
    fn placeholder_matches_schema() {
        let array = |elements| ValueFormat::Array(Box::new(elements));
        let numbers = |make: fn(u8) -> Value| Some(Value::from(b"gone".map(make).to_vec()));
        for (value_format, expected) in [
            (ValueFormat::Text, Some(Value::text("gone"))),
            (ValueFormat::Bits(9), Some(Value::Bytes(Bytes::from_static(b"gone")))),
            (ValueFormat::Hstore(HstoreMode::Json), Some(Value::text(r#"{"gone":"gone"}"#))),
            (array(ValueFormat::Text), Some(Value::from(vec![Value::text("gone")]))),
            (array(ValueFormat::Int32), numbers(|byte| Value::Int32(byte.into()))),
            (array(ValueFormat::Date(TimeUnit::Connect)), numbers(|byte| Value::Date(byte.into()))),
            // An integer is never TOASTed.
            (ValueFormat::Int32, None),
        ] {
            assert_eq!(unavailable(&value_format), expected, "{value_format:?}");
        }
    }

    #[test]
    fn structs_contain_placeholder() {
        let date = ValueFormat::Structured(TemporalKind::Date, 0);
        for value_format in [
            ValueFormat::VariableDecimal,
            ValueFormat::Geometry,
            ValueFormat::Geography,
            ValueFormat::SparseVector,
            date,
        ] {
            let Some(Value::Struct(value)) = unavailable(&value_format) else {
                panic!("the placeholder for {value_format:?} is not a struct")
            };
            assert!(value.validate().is_ok(), "{value_format:?}");
        }
    }

    #[test]
    fn numeric_and_boolean_arrays_have_no_placeholder() {
        let decimal = ValueFormat::Decimal { precision: 5, scale: 2 };
        let elements = [
            ValueFormat::Float64,
            ValueFormat::Boolean,
            ValueFormat::Int16,
            ValueFormat::Timestamp(TimeUnit::Microseconds),
            decimal,
        ];
        let arrays = elements.map(|elements| ValueFormat::Array(Box::new(elements)));
        for value_format in arrays.into_iter().chain([ValueFormat::Vector, ValueFormat::HalfVector]) {
            let optional =
                value_format.unavailable(&value_format.schema().optional().build(), &Bytes::from_static(b"gone"));
            assert_eq!(optional, Some(Value::Null), "{value_format:?}");
            assert_eq!(unavailable(&value_format), Some(Value::from(Vec::<Value>::new())), "{value_format:?}");
        }
    }
}
