//! Gives values the types of their schemas. A language with one kind of integer, and with maps instead of structs, can
//! then send its values as they are.

use std::sync::Arc;

use connect_api::schema::logical::scale_of;
use connect_api::{
    ConnectError, Decimal, Logical, Record, Remedy, Result, SchemaAndValue, SchemaRef, SchemaType, Struct, Value,
};

/// The maximum number of digits by which the scale of a decimal is changed.
const RESCALE_DIGITS_MAX: u32 = 1000;

/// Conforms the key, the value and the headers. The error is a `Data` error that does not quote the record.
/// The record is then incomplete.
pub fn conform_record(record: &mut Record) -> Result<()> {
    conform_part(&mut record.key).map_err(|error| within("the key", &error))?;
    conform_part(&mut record.value).map_err(|error| within("the value", &error))?;

    record.headers.iter_mut().try_for_each(|header| {
        conform_part(&mut header.value).map_err(|error| within(&format!("the header {}", header.key), &error))
    })
}

#[inline]
fn conform_part(SchemaAndValue { schema, value }: &mut SchemaAndValue) -> Result<()> {
    if value.is_null() {
        // A tombstone. Converters would reject it for its schema.
        schema.take_if(|schema| !schema.is_optional() && schema.default_value().is_none());
    } else if let Some(schema) = schema {
        *value = conform(schema, std::mem::take(value))?;
    }
    Ok(())
}

fn within(location: &str, error: &ConnectError) -> ConnectError {
    ConnectError::data(format!("{location}: {error}")).with_remedy(Remedy::Unknown)
}

/// A null is accepted for any schema, as in a tombstone. The enclosing struct or the converter checks it.
pub(super) fn conform(schema: &SchemaRef, value: Value) -> Result<Value> {
    let conform_optional = |schema: &Option<SchemaRef>, value| match schema {
        Some(schema) => conform(schema, value),
        None => Ok(value),
    };

    match (schema.schema_type(), value) {
        (_, value @ Value::Null) | (SchemaType::Struct(_), value @ Value::Struct(_)) => Ok(value),
        (_, Value::Int64(number)) => conform_integer(schema, number),
        (_, Value::Decimal(decimal)) if schema.logical() == Some(Logical::Decimal) => {
            rescale(decimal, scale_of(schema)?)
        }
        (SchemaType::Float32, Value::Float64(number)) => Ok(Value::Float32(number as f32)),
        (SchemaType::Struct(_), Value::Map(entries)) => to_struct(schema, Arc::unwrap_or_clone(entries)),
        (SchemaType::Array(element), Value::Array(values)) => {
            let values = Arc::unwrap_or_clone(values).into_iter().map(|value| conform_optional(element, value));
            Ok(Value::Array(Arc::new(values.collect::<Result<_>>()?)))
        }
        (SchemaType::Map(keys, values), Value::Map(entries)) => {
            let entry = |(key, value)| Ok((conform_optional(keys, key)?, conform_optional(values, value)?));
            Ok(Value::Map(Arc::new(Arc::unwrap_or_clone(entries).into_iter().map(entry).collect::<Result<_>>()?)))
        }
        (_, value) => schema.validate(&value).map(|()| value),
    }
}

fn conform_integer(schema: &SchemaRef, number: i64) -> Result<Value> {
    let exact = match (schema.logical(), schema.schema_type()) {
        (Some(Logical::Decimal), _) => return rescale(Arc::new(Decimal::new(number, 0)), scale_of(schema)?),
        (Some(Logical::Date), _) => number.try_into().ok().map(Value::Date),
        (Some(Logical::Time), _) => number.try_into().ok().map(Value::Time),
        (Some(Logical::Timestamp), _) => Some(Value::Timestamp(number)),
        (None, SchemaType::Int8) => number.try_into().ok().map(Value::Int8),
        (None, SchemaType::Int16) => number.try_into().ok().map(Value::Int16),
        (None, SchemaType::Int32) => number.try_into().ok().map(Value::Int32),
        (None, SchemaType::Float32) => {
            (number as f32 as i128 == number.into()).then_some(Value::Float32(number as f32))
        }
        (None, SchemaType::Float64) => {
            (number as f64 as i128 == number.into()).then_some(Value::Float64(number as f64))
        }
        (None, _) => return schema.validate(&Value::Int64(number)).map(|()| Value::Int64(number)),
    };

    exact.ok_or_else(|| ConnectError::data(format!("the number does not fit into {}", schema.schema_type().name())))
}

/// Changes the scale of a decimal, unless that would round it.
fn rescale(decimal: Arc<Decimal>, scale: i32) -> Result<Value> {
    if decimal.scale == scale {
        return Ok(Value::Decimal(decimal));
    }
    let mismatch = || ConnectError::data(format!("the decimal cannot be written exactly with the scale {scale}"));

    let digits = decimal.scale.abs_diff(scale);
    if digits > RESCALE_DIGITS_MAX {
        return Err(mismatch());
    }
    let factor = Decimal::new(10, 0).unscaled.pow(digits);

    if decimal.scale < scale {
        return Ok(Decimal::new(&decimal.unscaled * factor, scale).into());
    }
    let is_exact = (&decimal.unscaled % &factor).bits() == 0;
    is_exact.then(|| Decimal::new(&decimal.unscaled / factor, scale).into()).ok_or_else(mismatch)
}

/// Builds a struct from one value for each field. A value that is valid for its field stays as it is, because the
/// worker's own structs reach a program this way too.
pub(super) fn conform_fields(schema: SchemaRef, mut values: Vec<Value>) -> Result<Value> {
    for (field, value) in schema.fields().iter().zip(&mut values) {
        if !value.is_null() && field.schema.validate(value).is_err() {
            *value = conform(&field.schema, std::mem::take(value)).map_err(|error| within(&field.name, &error))?;
        }
    }

    Ok(Struct::from_values(schema, values)?.into())
}

fn to_struct(schema: &SchemaRef, entries: Vec<(Value, Value)>) -> Result<Value> {
    let mut values = vec![Value::Null; schema.fields().len()];

    for (key, value) in entries {
        let name = key.as_str().ok_or_else(|| ConnectError::data("the name of a field is not a string"))?;
        let unknown = || ConnectError::data(format!("the schema has no field named {name}; add it, or set no schema"));

        let (index, field) = schema.field(name).ok_or_else(unknown)?;
        values[index] = conform(&field.schema, value).map_err(|error| within(name, &error))?;
    }

    Ok(Struct::from_values(schema.clone(), values)?.into())
}
