//! Converts the infinities that releases up to 0.5.0 have stored, which are DuckDB's `±i32::MAX` and `±i64::MAX`.
//!
//! Every read passes through here. A stored key therefore matches its events, and a rewritten file has the new values.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{Date32Type, TimestampMicrosecondType};
use arrow_array::{Array, ArrayRef, ListArray};
use arrow_schema::{DataType, TimeUnit};
use connect_api::Value;
use connect_change_events::FieldType;
use iceberg::spec::{Datum, PrimitiveLiteral, PrimitiveType};

use crate::error::Result;

pub(crate) fn replace_former_infinities(array: ArrayRef) -> Result<ArrayRef> {
    Ok(match array.data_type() {
        DataType::Date32 => Arc::new(array.as_primitive::<Date32Type>().unary::<_, Date32Type>(current_day)),
        DataType::Timestamp(TimeUnit::Microsecond, zone) => {
            let stored = array.as_primitive::<TimestampMicrosecondType>();
            let current = stored.unary::<_, TimestampMicrosecondType>(current_micros);

            Arc::new(current.with_timezone_opt(zone.clone()))
        }
        DataType::List(_) => {
            let (field, offsets, elements, validity) = array.as_list::<i32>().clone().into_parts();

            Arc::new(ListArray::try_new(field, offsets, replace_former_infinities(elements)?, validity)?)
        }
        _ => array,
    })
}

/// Returns whether a bound of a file is such a value.
pub(crate) fn is_former_infinity(bound: &Datum) -> bool {
    match (bound.data_type(), bound.literal()) {
        (PrimitiveType::Date, PrimitiveLiteral::Int(day)) => current_day(*day) != *day,
        (PrimitiveType::Timestamp | PrimitiveType::Timestamptz, PrimitiveLiteral::Long(micros)) => {
            current_micros(*micros) != *micros
        }
        _ => false,
    }
}

fn current_day(day: i32) -> i32 {
    if day.saturating_abs() < i32::MAX {
        return day;
    }

    FieldType::Date.to_epoch_day(&Value::Int32(day)).unwrap_or(day)
}

fn current_micros(micros: i64) -> i64 {
    if micros.saturating_abs() < i64::MAX {
        return micros;
    }

    FieldType::ZonedTimestamp.to_epoch_micros(&Value::Int64(micros)).unwrap_or(micros)
}
