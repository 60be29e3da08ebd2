//! Converts the result of an expression to Connect data. A conversion that would lose information is an error.

use std::sync::Arc;

use connect_api::schema::logical;
use connect_api::{Logical, Schema, SchemaRef, SchemaType, Struct, Value};

use crate::budget::{Budget, descend};
use crate::decimal::{self, PRECISION, VARIABLE_SCALE};
use crate::error::{Result, fail, failure};
use crate::functions::{library, time};
use crate::operators::{Comparison, is_number};
use crate::temporal::{TEXT_TIMESTAMPS, Temporal};
use crate::val::{Val, element_schema, widen};

/// Converts a result to a value of this schema, or to schemaless data.
pub fn store(val: &Val, schema: Option<&SchemaRef>, budget: &Budget) -> Result<Value> {
    convert(val, schema, budget, 0)
}

/// Pays for the full size of the result, because a converter later writes out every part that it shares in memory.
fn convert(val: &Val, schema: Option<&SchemaRef>, budget: &Budget, depth: usize) -> Result<Value> {
    budget.spend_items(1)?;
    budget.spend_bytes(val.as_bytes().map_or(0, <[u8]>::len))?;

    match (val, schema) {
        (Val::Null, Some(schema)) if !schema.is_optional() => {
            fail!("the result is null, but the field is required; give a default with orValue()")
        }
        (Val::Null, _) => Ok(Value::Null),
        (Val::Data(data), _) if data.schema.as_ref() == schema => {
            spend_for_copy(&data.value, budget, depth)?;
            Ok(data.value.clone())
        }
        (Val::List(_) | Val::Map(_) | Val::Data(_), _) => container(val, schema, budget, descend(depth)?),
        (_, Some(schema)) => scalar(val, schema, budget),
        (_, None) => schemaless_scalar(val, budget),
    }
}

fn spend_for_copy(value: &Value, budget: &Budget, depth: usize) -> Result<()> {
    budget.spend_items(1)?;

    let spend = |part: &Value| spend_for_copy(part, budget, descend(depth)?);
    match value {
        Value::String(text) => budget.spend_bytes(text.len()),
        Value::Bytes(bytes) => budget.spend_bytes(bytes.len()),
        Value::Decimal(number) => budget.spend_bytes(number.unscaled.bits() as usize),
        Value::Array(elements) => elements.iter().try_for_each(spend),
        Value::Map(entries) => entries.iter().try_for_each(|(key, value)| spend(key).and_then(|()| spend(value))),
        Value::Struct(fields) => fields.values().iter().try_for_each(spend),
        _ => Ok(()),
    }
}

fn container(val: &Val, schema: Option<&SchemaRef>, budget: &Budget, depth: usize) -> Result<Value> {
    let schema_type = schema.map(|schema| schema.schema_type());
    let values = element_schema(schema);

    if matches!(schema_type, None | Some(SchemaType::Array(_)))
        && let Some(elements) = val.elements(budget)?
    {
        let mut converted = Vec::with_capacity(elements.len());
        for element in elements.iter() {
            converted.push(convert(element, values, budget, depth)?);
        }
        return Ok(converted.into());
    }

    match (val.entries(budget)?, schema) {
        (Some(entries), Some(schema)) if matches!(schema_type, Some(SchemaType::Struct(_))) => {
            structure(&entries, schema, budget, depth)
        }
        (Some(entries), _) if matches!(schema_type, None | Some(SchemaType::Map(..))) => {
            let keys = schema.and_then(|schema| schema.key_schema());
            let mut converted = Vec::with_capacity(entries.len());
            for (key, value) in entries.iter() {
                converted.push((convert(key, keys, budget, depth)?, convert(value, values, budget, depth)?));
            }
            Ok(converted.into())
        }
        _ => wrong_type(val, schema_type.map_or("schemaless data", SchemaType::name)),
    }
}

fn structure(entries: &[(Val, Val)], schema: &SchemaRef, budget: &Budget, depth: usize) -> Result<Value> {
    budget.spend_items(schema.fields().len())?;

    let mut values = vec![Value::Null; schema.fields().len()];
    for (key, val) in entries {
        let Some((index, field)) = key.as_str().and_then(|name| schema.field(name)) else {
            return fail!("the map has a key that is not a field of the struct; remove it, or declare it in the type");
        };
        values[index] = convert(val, Some(&field.schema), budget, depth).map_err(|error| error.at(&field.name))?;
    }

    Ok(Struct::from_values(schema.clone(), values)?.into())
}

/// Uses only the types of JSON, because Kafka's JSON converter rejects logical types without a schema.
fn schemaless_scalar(val: &Val, budget: &Budget) -> Result<Value> {
    Ok(match val {
        Val::Bool(flag) => Value::Boolean(*flag),
        Val::Int(number) => Value::Int64(*number),
        Val::Double(number) => Value::Float64(*number),
        Val::String(text) => Value::String(text.clone()),
        Val::Bytes(bytes) => Value::Bytes(bytes.clone()),
        Val::Decimal(number) if number.scale <= 0 => Value::Int64(exact_integer(val, "INT64", budget)?),
        Val::Decimal(_) => Value::Float64(exact_double(val, budget)?),
        _ => library::call("string", std::slice::from_ref(val), budget)?.as_str().into(),
    })
}

fn scalar(val: &Val, schema: &SchemaRef, budget: &Budget) -> Result<Value> {
    let schema_type = schema.schema_type();
    let type_name = schema_type.name();

    if let Some(temporal) = Temporal::of(schema) {
        let count = match val {
            Val::String(text) if temporal.is_timestamp => {
                temporal.count(&Val::Timestamp(time::read_timestamp(text)?))?
            }
            Val::String(text) => temporal.count(&time::read_duration(text, budget)?)?,
            _ => temporal.count(val)?,
        };
        let physical = match schema_type {
            SchemaType::Int32 => Value::Int32(narrow(count, type_name)?),
            _ => Value::Int64(narrow(count, type_name)?),
        };
        return logical::from_physical(schema, physical).map_err(|_| failure!("the time is not within one day"));
    }

    Ok(match (schema_type, val) {
        (SchemaType::Bytes, _) if schema.logical() == Some(Logical::Decimal) => fixed_decimal(val, schema, budget)?,
        (SchemaType::Struct(_), _) if schema.name() == Some(VARIABLE_SCALE) => {
            let number = decimal::of(val, budget)?;
            Struct::from_values(schema.clone(), vec![number.scale.into(), number.to_bytes().into()])?.into()
        }
        (SchemaType::Int8, _) if is_number(val) => Value::Int8(exact_integer(val, type_name, budget)?),
        (SchemaType::Int16, _) if is_number(val) => Value::Int16(exact_integer(val, type_name, budget)?),
        (SchemaType::Int32, _) if is_number(val) => Value::Int32(exact_integer(val, type_name, budget)?),
        (SchemaType::Int64, _) if is_number(val) => Value::Int64(exact_integer(val, type_name, budget)?),
        (SchemaType::Float32, _) if is_number(val) => Value::Float32(exact_float(val, budget)?),
        (SchemaType::Float64, _) if is_number(val) => Value::Float64(exact_double(val, budget)?),
        (SchemaType::Boolean, Val::Bool(_))
        | (SchemaType::String, Val::String(_))
        | (SchemaType::Bytes, Val::Bytes(_)) => schemaless_scalar(val, budget)?,
        (SchemaType::String, Val::Timestamp(_)) if TEXT_TIMESTAMPS.contains(&schema.name().unwrap_or_default()) => {
            schemaless_scalar(val, budget)?
        }
        _ => return wrong_type(val, type_name),
    })
}

fn wrong_type<T>(val: &Val, type_name: &str) -> Result<T> {
    fail!("cannot store {} as {type_name}; convert the result, or declare another type", val.type_name())
}

fn narrow<T: TryFrom<i128>>(number: i128, type_name: &str) -> Result<T> {
    T::try_from(number).map_err(|_| failure!("the result is out of the range of {type_name}; declare a wider type"))
}

fn exact_integer<T: TryFrom<i128>>(val: &Val, type_name: &str, budget: &Budget) -> Result<T> {
    if let Val::Int(number) = val {
        return narrow((*number).into(), type_name);
    }

    match decimal::rescale(&*decimal::of(val, budget)?, 0, budget)? {
        Some(whole) => narrow(i128::try_from(whole.unscaled).unwrap_or(i128::MAX), type_name),
        None => fail!("the result has a fraction, which {type_name} cannot hold; use round(), or declare another type"),
    }
}

/// Converts a number to a double that has the same decimal digits.
pub fn exact_double(val: &Val, budget: &Budget) -> Result<f64> {
    let double = match val {
        Val::Double(number) => return Ok(*number),
        Val::Int(number) => *number as f64,
        _ => decimal::to_double(&*decimal::of(val, budget)?),
    };

    if Comparison::Equal.apply(val, &Val::Double(double), budget)? {
        Ok(double)
    } else {
        fail!("the {} has more digits than a double; use double() to round it, or string() to keep it", val.type_name())
    }
}

fn exact_float(val: &Val, budget: &Budget) -> Result<f32> {
    let double = exact_double(val, budget)?;
    let float = double as f32;

    if double.is_nan() || f64::from(float) == double || widen(float) == double {
        Ok(float)
    } else {
        fail!("the result has more digits than FLOAT32; use round(), or declare the type float64")
    }
}

fn fixed_decimal(val: &Val, schema: &Schema, budget: &Budget) -> Result<Value> {
    let scale = logical::scale_of(schema)?;
    let Some(number) = decimal::rescale(&*decimal::of(val, budget)?, scale, budget)? else {
        return fail!(
            "the result has more than {scale} decimal places; use round(x, {scale}), or declare another type"
        );
    };

    if let Some(precision) = schema.parameters().get(PRECISION).and_then(|text| text.parse().ok())
        && decimal::digit_count(&number) > precision
    {
        return fail!("the result has more than {precision} digits; declare a decimal with a higher precision");
    }

    Ok(Value::Decimal(Arc::new(number)))
}
