//! Builds Arrow arrays from the values of change events. Rows are matched by their bytes, so each value has one form.

use std::borrow::Cow;
use std::sync::Arc;

use arrow_array::builder::{BooleanBuilder, LargeBinaryBuilder, StringBuilder};
use arrow_array::types::{
    Date32Type, Decimal128Type, Float32Type, Float64Type, Int32Type, Int64Type, TimestampMicrosecondType,
};
use arrow_array::{ArrayRef, ArrowPrimitiveType, ListArray, PrimitiveArray};
use arrow_buffer::{NullBufferBuilder, OffsetBuffer};
use arrow_schema::{DataType, FieldRef, TimeUnit};
use connect_api::Value;
use connect_change_events::{FieldType, to_json};

/// Returns `None` unless the array holds each value exactly.
pub(super) fn to_array(field_type: &FieldType, values: &[&Value], data_type: &DataType) -> Option<ArrayRef> {
    let mut array = match data_type {
        DataType::Boolean => booleans(values),
        DataType::Int32 => numbers::<Int32Type>(values, data_type, |value| value.as_i64()?.try_into().ok()),
        DataType::Int64 => numbers::<Int64Type>(values, data_type, Value::as_i64),
        DataType::Float32 => numbers::<Float32Type>(values, data_type, float),
        DataType::Float64 => numbers::<Float64Type>(values, data_type, double),
        DataType::Decimal128(precision, scale) => {
            let limit = 10u128.checked_pow((*precision).into())?;
            let convert = |value: &Value| unscaled(field_type, value, *scale).filter(|it| it.unsigned_abs() < limit);

            numbers::<Decimal128Type>(values, data_type, convert)
        }
        DataType::Date32 => numbers::<Date32Type>(values, data_type, |value| field_type.to_epoch_day(value)),
        DataType::Timestamp(TimeUnit::Microsecond, _) => {
            numbers::<TimestampMicrosecondType>(values, data_type, |value| field_type.to_epoch_micros(value))
        }
        DataType::Utf8 => strings(field_type, values),
        DataType::LargeBinary => binaries(values),
        DataType::List(element) => lists(field_type, values, element),
        _ => None,
    }?;

    Arc::get_mut(&mut array)?.shrink_to_fit();
    Some(array)
}

fn booleans(values: &[&Value]) -> Option<ArrayRef> {
    let mut builder = BooleanBuilder::with_capacity(values.len());

    for value in values {
        match value {
            Value::Null => builder.append_null(),
            Value::Boolean(flag) => builder.append_value(*flag),
            _ => return None,
        }
    }
    Some(Arc::new(builder.finish()))
}

fn numbers<T: ArrowPrimitiveType>(
    values: &[&Value],
    data_type: &DataType,
    convert: impl Fn(&Value) -> Option<T::Native>,
) -> Option<ArrayRef> {
    let mut numbers = Vec::with_capacity(values.len());
    let mut nulls = NullBufferBuilder::new(values.len());

    for value in values {
        numbers.push(if value.is_null() { T::Native::default() } else { convert(value)? });
        nulls.append(!value.is_null());
    }

    let array = PrimitiveArray::<T>::new(numbers.into(), nulls.finish());
    Some(Arc::new(array.with_data_type(data_type.clone())))
}

fn float(value: &Value) -> Option<f32> {
    if let Value::Float32(number) = value { Some(*number) } else { None }
}

fn double(value: &Value) -> Option<f64> {
    match *value {
        Value::Float64(number) => Some(number),
        Value::Float32(number) => Some(number.into()),
        _ => i32::try_from(value.as_i64()?).ok().map(f64::from),
    }
}

fn unscaled(field_type: &FieldType, value: &Value, scale: i8) -> Option<i128> {
    let (digits, own_scale) = match (field_type, value) {
        (_, Value::Decimal(number)) => (i128::try_from(&number.unscaled).ok()?, number.scale),
        (FieldType::UnsignedInt64, Value::Int64(number)) => (number.cast_unsigned().into(), 0),
        _ => (value.as_i64()?.into(), 0),
    };

    match i32::from(scale).checked_sub(own_scale)? {
        0 => Some(digits),
        zeros => digits.checked_mul(10i128.checked_pow(zeros.try_into().ok()?)?),
    }
}

fn strings(field_type: &FieldType, values: &[&Value]) -> Option<ArrayRef> {
    let size = values.iter().filter_map(|value| value.as_str()).map(str::len).sum();
    let mut builder = StringBuilder::with_capacity(values.len(), size);

    let is_verbatim = matches!(field_type, FieldType::Text | FieldType::Json | FieldType::Uuid);
    for value in values {
        let text = match value {
            Value::Null => {
                builder.append_null();
                continue;
            }
            Value::String(text) if is_verbatim => Cow::Borrowed(&**text),
            _ => Cow::Owned(to_text(field_type, value)?),
        };

        // The builder would panic if its offsets overflowed.
        i32::try_from(builder.values_slice().len() + text.len()).ok()?;
        builder.append_value(text);
    }
    Some(Arc::new(builder.finish()))
}

/// The text stays the same if a column gets another scale or becomes a domain, for which the source sends no rows.
fn to_text(field_type: &FieldType, value: &Value) -> Option<String> {
    if let (FieldType::Geometry, Value::Struct(shape)) = (field_type, value)
        && shape.get("srid").and_then(Value::as_i64).unwrap_or(0) == 0
        && let Some(text) = FieldType::shape_text(value)
    {
        return Some(text);
    }

    let field_type = if *field_type == FieldType::Bytes { &FieldType::Opaque } else { field_type };
    let plain = field_type.to_plain(value)?;

    Some(match &plain {
        Value::String(text) => String::from(&**text),
        Value::Bytes(wkb) if *field_type == FieldType::Geometry => hex("", wkb).to_ascii_uppercase(),
        Value::Bytes(bytes) => hex("\\x", bytes),
        Value::Decimal(_) => without_trailing_zeros(to_json(&plain)),
        Value::Array(_) => to_json(&plain),
        other => other.to_string(),
    })
}

fn without_trailing_zeros(mut number: String) -> String {
    if number.contains('.') {
        number.truncate(number.trim_end_matches('0').trim_end_matches('.').len());
    }
    number
}

pub(crate) fn hex(prefix: &str, bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);

    prefix.chars().chain(digits.filter_map(|digit| char::from_digit(digit.into(), 16))).collect()
}

fn binaries(values: &[&Value]) -> Option<ArrayRef> {
    let size = values.iter().map(|value| if let Value::Bytes(bytes) = value { bytes.len() } else { 0 }).sum();
    let mut builder = LargeBinaryBuilder::with_capacity(values.len(), size);

    for value in values {
        match value {
            Value::Null => builder.append_null(),
            Value::Bytes(bytes) => builder.append_value(bytes),
            _ => return None,
        }
    }
    Some(Arc::new(builder.finish()))
}

fn lists(field_type: &FieldType, values: &[&Value], element: &FieldRef) -> Option<ArrayRef> {
    let FieldType::Array(element_type) = field_type else { return None };

    let mut elements: Vec<&Value> = Vec::new();
    let mut offsets = vec![0];
    let mut nulls = NullBufferBuilder::new(values.len());

    for value in values {
        match value {
            Value::Null => {}
            Value::Array(own) => elements.extend(own.iter()),
            _ => return None,
        }

        offsets.push(i32::try_from(elements.len()).ok()?);
        nulls.append(!value.is_null());
    }

    let elements = to_array(element_type, &elements, element.data_type())?;
    let lists = ListArray::try_new(element.clone(), OffsetBuffer::new(offsets.into()), elements, nulls.finish());
    Some(Arc::new(lists.ok()?))
}
