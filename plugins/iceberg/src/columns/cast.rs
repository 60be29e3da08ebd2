//! Converts stored values to another type.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{
    Date32Type, Decimal128Type, Float32Type, Float64Type, Int32Type, Int64Type, TimestampMicrosecondType,
};
use arrow_array::{Array, ArrayRef, ArrowPrimitiveType, ListArray, new_null_array};
use arrow_schema::DataType::{self, Date32, List, Timestamp, Utf8};
use connect_api::{Bytes, Decimal, Value};
use connect_change_events::{FieldType, TimeUnit};

use super::values::to_array;
use crate::error::{Error, Result};

/// Returns false if [`cast`] would turn every value into null.
pub(super) fn can_cast(from: &DataType, to: &DataType) -> bool {
    match (from, to) {
        (_, Utf8) | (Date32 | Timestamp(..) | Utf8, Date32 | Timestamp(..)) => true,
        (List(from), List(to)) => can_cast(from.data_type(), to.data_type()),
        (List(_) | Date32 | Timestamp(..), _) | (_, List(_) | Date32 | Timestamp(..)) => false,
        _ => arrow_cast::can_cast_types(from, to),
    }
}

/// A value that the type cannot hold is rounded, or becomes null.
pub(super) fn cast(array: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    let nulls = || new_null_array(to, array.len());

    Ok(match (array.data_type(), to) {
        (from, _) if from == to => array.clone(),
        (from, _) if !can_cast(from, to) => nulls(),
        (List(_), List(element)) => {
            let (_, offsets, elements, validity) = array.as_list::<i32>().clone().into_parts();
            let elements = cast(&elements, element.data_type())?;

            Arc::new(ListArray::try_new(element.clone(), offsets, elements, validity)?)
        }
        // Arrow formats values differently, overflows in distant years, and does not know the infinities.
        (from, Utf8) | (from @ (Date32 | Timestamp(..)), _) => {
            encode_again(array, to).ok_or_else(|| Error::other(format!("cannot convert {from} to {to}")))?
        }
        _ => arrow_cast::cast(array, to).unwrap_or_else(|_| nulls()),
    })
}

fn encode_again(array: &dyn Array, to: &DataType) -> Option<ArrayRef> {
    let (field_type, values) = to_values(array)?;

    let fits = |value: &Value| !matches!(to, Timestamp(..)) || field_type.to_epoch_micros(value).is_some();
    let values: Vec<&Value> = values.iter().map(|value| if fits(value) { value } else { &Value::Null }).collect();

    to_array(&field_type, &values, to)
}

/// Returns values and their type, from which [`to_array`] would build this array.
pub(crate) fn to_values(array: &dyn Array) -> Option<(FieldType, Vec<Value>)> {
    Some(match array.data_type() {
        DataType::Boolean => (FieldType::Boolean, array.as_boolean().iter().map(Value::from).collect()),
        DataType::Int32 => (FieldType::Int32, numbers::<Int32Type>(array, Value::Int32)?),
        DataType::Int64 => (FieldType::Int64, numbers::<Int64Type>(array, Value::Int64)?),
        DataType::Float32 => (FieldType::Float32, numbers::<Float32Type>(array, Value::Float32)?),
        DataType::Float64 => (FieldType::Float64, numbers::<Float64Type>(array, Value::Float64)?),
        DataType::Decimal128(_, scale) => {
            let decimal = |digits: i128| Decimal::new(digits, (*scale).into()).into();
            (FieldType::Decimal(None), numbers::<Decimal128Type>(array, decimal)?)
        }
        Date32 => (FieldType::Date, numbers::<Date32Type>(array, Value::Int32)?),
        Timestamp(_, zone) => {
            let field_type =
                if zone.is_some() { FieldType::ZonedTimestamp } else { FieldType::Timestamp(TimeUnit::Micros) };
            (field_type, numbers::<TimestampMicrosecondType>(array, Value::Int64)?)
        }
        Utf8 => (FieldType::Text, array.as_string::<i32>().iter().map(Value::from).collect()),
        DataType::LargeBinary => {
            let values = array.as_binary::<i64>().iter().map(|bytes| bytes.map(Bytes::copy_from_slice).into());
            (FieldType::Bytes, values.collect())
        }
        List(_) => {
            let lists = array.as_list::<i32>();
            let (element_type, elements) = to_values(lists.values())?;

            let values = lists.offsets().windows(2).enumerate().map(|(row, ends)| {
                lists.is_valid(row).then(|| elements[ends[0] as usize..ends[1] as usize].to_vec()).into()
            });
            (FieldType::Array(Box::new(element_type)), values.collect())
        }
        _ => return None,
    })
}

fn numbers<T: ArrowPrimitiveType>(array: &dyn Array, convert: impl Fn(T::Native) -> Value) -> Option<Vec<Value>> {
    Some(array.as_primitive_opt::<T>()?.iter().map(|number| number.map_or(Value::Null, &convert)).collect())
}
