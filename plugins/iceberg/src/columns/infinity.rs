//! Replaces the infinities with the ends of the years 1 to 9999, in tables with [`FINITE_TIMES_PROPERTY`]. Other tables
//! have DuckDB's `±i32::MAX` and `±i64::MAX`, which Trino and ClickHouse cannot read.
//!
//! A table may get the property later, so reads are converted too. A stored key therefore matches its events, and a
//! rewritten file has the finite values.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{Date32Type, TimestampMicrosecondType};
use arrow_array::{Array, ArrayRef, ListArray, RecordBatch, RecordBatchOptions};
use arrow_schema::{DataType, TimeUnit};
use connect_change_events::FieldType;
use iceberg::spec::{Datum, PrimitiveLiteral, PrimitiveType, TableMetadata};

use crate::error::Result;

pub(crate) const FINITE_TIMES_PROPERTY: &str = "connect.finite-times";

pub(crate) fn has_finite_times(metadata: &TableMetadata) -> bool {
    metadata.properties().get(FINITE_TIMES_PROPERTY).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

pub(crate) fn replace_infinities_in_batch(batch: &RecordBatch) -> Result<RecordBatch> {
    let columns = batch.columns().iter().cloned().map(replace_infinities).collect::<Result<Vec<_>>>()?;
    let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));

    Ok(RecordBatch::try_new_with_options(batch.schema(), columns, &options)?)
}

pub(super) fn replace_infinities(array: ArrayRef) -> Result<ArrayRef> {
    Ok(match array.data_type() {
        DataType::Date32 => Arc::new(array.as_primitive::<Date32Type>().unary::<_, Date32Type>(finite_day)),
        DataType::Timestamp(TimeUnit::Microsecond, zone) => {
            let stored = array.as_primitive::<TimestampMicrosecondType>();
            let finite = stored.unary::<_, TimestampMicrosecondType>(finite_micros);

            Arc::new(finite.with_timezone_opt(zone.clone()))
        }
        DataType::List(_) => {
            let (field, offsets, elements, validity) = array.as_list::<i32>().clone().into_parts();

            Arc::new(ListArray::try_new(field, offsets, replace_infinities(elements)?, validity)?)
        }
        _ => array,
    })
}

/// Returns whether a bound of a file is an infinity.
pub(crate) fn is_infinity(bound: &Datum) -> bool {
    match (bound.data_type(), bound.literal()) {
        (PrimitiveType::Date, PrimitiveLiteral::Int(day)) => finite_day(*day) != *day,
        (PrimitiveType::Timestamp | PrimitiveType::Timestamptz, PrimitiveLiteral::Long(micros)) => {
            finite_micros(*micros) != *micros
        }
        _ => false,
    }
}

fn finite_day(day: i32) -> i32 {
    if day.saturating_abs() < i32::MAX {
        return day;
    }

    FieldType::END_DAYS[usize::from(day > 0)]
}

fn finite_micros(micros: i64) -> i64 {
    if micros.saturating_abs() < i64::MAX {
        return micros;
    }

    FieldType::END_MICROS[usize::from(micros > 0)]
}
