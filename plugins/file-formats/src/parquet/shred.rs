//! Splits a row into the levels and values of its columns.

use connect_api::schema::logical;
use connect_api::{Schema, Value};

use super::column::Column;
use super::debezium;
use super::node::{FieldError, FieldResult, Kind, Leaf, Node};
use crate::infer;

/// Appends a value to the columns of `node`. After an error, the columns hold a part of it.
///
/// If `INFERRED` is set, the value has no schema, and this function accepts what [`infer::conform`] accepts.
#[inline]
pub(super) fn shred<const INFERRED: bool>(
    node: &Node,
    value: &Value,
    repetition: u8,
    columns: &mut [Column],
) -> FieldResult<()> {
    match &node.kind {
        _ if value.is_null() => shred_null(node, repetition, columns),
        Kind::Leaf(leaf) => {
            let column = &mut columns[node.columns.start];
            column.push_levels(node.definition, repetition);
            match (leaf, value) {
                (Leaf::String, Value::String(text)) => column.push_bytes(text.as_bytes()),
                (Leaf::Int64, Value::Int64(number)) => column.push_fixed(&number.to_le_bytes()),
                _ => push_value::<INFERRED>(leaf, &node.schema, value, column),
            }
        }
        _ => shred_group::<INFERRED>(node, value, repetition, columns),
    }
}

#[inline(never)]
fn shred_null(node: &Node, repetition: u8, columns: &mut [Column]) -> FieldResult<()> {
    match node.schema.default_value() {
        _ if node.optional => push_absent(node, node.definition - 1, repetition, columns),
        Some(default) if !node.schema.is_optional() && !default.is_null() => {
            shred::<false>(node, default, repetition, columns)
        }
        _ if node.schema.is_optional() => {
            Err(FieldError::new("has a null map key, which Parquet cannot hold. Use another format"))
        }
        _ => Err(FieldError::new("is null, but is required and has no default. Make it optional in the schema")),
    }
}

fn push_absent(node: &Node, definition: u8, repetition: u8, columns: &mut [Column]) -> FieldResult<()> {
    columns[node.columns.clone()].iter_mut().for_each(|column| column.push_levels(definition, repetition));
    Ok(())
}

fn shred_group<const INFERRED: bool>(
    node: &Node,
    value: &Value,
    mut repetition: u8,
    columns: &mut [Column],
) -> FieldResult<()> {
    match (&node.kind, value) {
        (Kind::Struct(fields), Value::Struct(value))
            if fields.len() == value.values().len()
                && (!INFERRED || infer::same_struct(&node.schema, value.schema())) =>
        {
            for (index, (field, value)) in fields.iter().zip(value.values()).enumerate() {
                shred::<false>(field, value, repetition, columns)
                    .map_err(|error| error.within(&node.schema.fields()[index].name))?;
            }
        }
        (Kind::Struct(fields), Value::Map(entries)) if INFERRED && fields.len() <= MAX_OBJECT_FIELDS => {
            shred_object(&node.schema, fields, entries, repetition, columns)?;
        }
        (Kind::List { .. }, Value::Array(values)) if values.is_empty() => {
            push_absent(node, node.definition, repetition, columns)?;
        }
        (Kind::Map { .. }, Value::Map(entries)) if entries.is_empty() => {
            push_absent(node, node.definition, repetition, columns)?;
        }
        (Kind::List { repetition: next, element }, Value::Array(values)) => {
            for value in values.iter() {
                shred::<INFERRED>(element, value, repetition, columns)?;
                repetition = *next;
            }
        }
        (Kind::Map { repetition: next, key, value }, Value::Map(entries)) if !INFERRED => {
            for entry in entries.iter() {
                shred::<false>(key, &entry.0, repetition, columns)?;
                shred::<false>(value, &entry.1, repetition, columns)?;
                repetition = *next;
            }
        }
        _ => return Err(mismatch(&node.schema, value)),
    }
    Ok(())
}

/// No inferred struct has more fields.
const MAX_OBJECT_FIELDS: usize = infer::MAX_COLUMNS;

fn shred_object(
    schema: &Schema,
    fields: &[Node],
    entries: &[(Value, Value)],
    repetition: u8,
    columns: &mut [Column],
) -> FieldResult<()> {
    let mut seen = [0u64; MAX_OBJECT_FIELDS.div_ceil(64)];
    // Objects usually have their keys in the same order.
    let mut expected = 0;
    for (key, value) in entries {
        let index = key.as_str().and_then(|name| match schema.fields().get(expected) {
            Some(field) if *field.name == *name => Some(expected),
            _ => schema.field(name).map(|(index, _)| index),
        });
        let Some(index) = index.filter(|index| seen[index / 64] >> (index % 64) & 1 == 0) else {
            return Err(FieldError::new("has a key twice, or a key that is not in its schema. Correct the record"));
        };
        seen[index / 64] |= 1 << (index % 64);
        shred::<true>(&fields[index], value, repetition, columns)
            .map_err(|error| error.within(&schema.fields()[index].name))?;
        expected = index + 1;
    }
    if entries.len() < fields.len() {
        for (_, field) in fields.iter().enumerate().filter(|(index, _)| seen[index / 64] >> (index % 64) & 1 == 0) {
            shred_null(field, repetition, columns)?;
        }
    }
    Ok(())
}

fn push_value<const INFERRED: bool>(
    leaf: &Leaf,
    schema: &Schema,
    value: &Value,
    column: &mut Column,
) -> FieldResult<()> {
    let invalid = |expected: &str| {
        FieldError::new(format!("is not {expected}. Correct the value, or store Debezium's types as they are"))
    };
    match (leaf, value) {
        (Leaf::Boolean, Value::Boolean(value)) => column.push_fixed(&[u8::from(*value)]),
        (Leaf::Int8, Value::Int8(number)) => column.push_fixed(&i32::from(*number).to_le_bytes()),
        (Leaf::Int16, Value::Int16(number)) => column.push_fixed(&i32::from(*number).to_le_bytes()),
        (Leaf::Int32, Value::Int32(number)) | (Leaf::Date, Value::Date(number)) | (Leaf::Time, Value::Time(number)) => {
            column.push_fixed(&number.to_le_bytes())
        }
        (Leaf::Timestamp, Value::Timestamp(number)) => column.push_fixed(&number.to_le_bytes()),
        (Leaf::Float32, Value::Float32(number)) => column.push_fixed(&number.to_le_bytes()),
        (Leaf::Float64, Value::Float64(number)) => column.push_fixed(&number.to_le_bytes()),
        (Leaf::Bytes, Value::Bytes(bytes)) => column.push_bytes(bytes),
        (Leaf::Int64, _) if INFERRED => {
            column.push_fixed(&value.as_i64().ok_or_else(|| mismatch(schema, value))?.to_le_bytes())
        }
        (Leaf::Float64, _) if INFERRED => {
            column.push_fixed(&infer::exact_f64(value).ok_or_else(|| mismatch(schema, value))?.to_le_bytes())
        }
        (Leaf::AnyAsJson, _) => column.push_with(|data| infer::write_json(value, data)),
        (Leaf::Decimal(decimal), Value::Decimal(value)) => decimal.write(value, column),
        // As in Java, each of these schemas accepts the values of the other two.
        (Leaf::Date | Leaf::Time | Leaf::Timestamp, Value::Date(_) | Value::Time(_) | Value::Timestamp(_))
            if !INFERRED =>
        {
            match logical::to_physical(schema, value) {
                Ok(Value::Int32(number)) => column.push_fixed(&number.to_le_bytes()),
                Ok(Value::Int64(number)) => column.push_fixed(&number.to_le_bytes()),
                _ => Err(mismatch(schema, value)),
            }
        }
        (Leaf::Temporal32(infinities), Value::Int32(number)) => {
            column.push_fixed(&(infinities.swap((*number).into()) as i32).to_le_bytes())
        }
        (Leaf::Temporal64(infinities), Value::Int64(number)) => {
            column.push_fixed(&infinities.swap(*number).to_le_bytes())
        }
        (Leaf::JsonString, Value::String(text)) => column.push_bytes(debezium::to_valid_json(text).as_bytes()),
        (Leaf::Uuid, Value::String(text)) => {
            column.push_fixed(&debezium::parse_uuid(text).ok_or_else(|| invalid("a UUID"))?)
        }
        (Leaf::ZonedTimestamp, Value::String(text)) => {
            let micros = debezium::parse_zoned_timestamp(text)
                .ok_or_else(|| invalid("an ISO 8601 timestamp with an offset, in whole microseconds, up to 9999"))?;
            column.push_fixed(&micros.to_le_bytes())
        }
        (Leaf::VariableScaleDecimal, Value::Struct(value)) => {
            let text = debezium::format_variable_decimal(value).ok_or_else(|| invalid("a decimal"))?;
            column.push_bytes(text.as_bytes())
        }
        _ => Err(mismatch(schema, value)),
    }
}

#[cold]
pub(super) fn mismatch(schema: &Schema, value: &Value) -> Box<FieldError> {
    FieldError::new(format!(
        "has a value of type {} that does not match its schema {}. Check the converter and the transformations",
        value.type_name(),
        schema.name().unwrap_or(schema.schema_type().name())
    ))
}
