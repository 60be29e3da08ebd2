//! Reads the rows of a prepared statement. The session must use UTC and `character_set_results=NULL`, and must not
//! pad `CHAR` values.

use connect_api::{Decimal, Value};
use mysql_async::Value as SqlValue;
use num_bigint::BigInt;

use super::ValueError::Malformed;
use super::temporal::{self, DateTime, total_micros};
use super::{Charset, Converted, bit_string, from_bytes, integer, text};
use crate::table::{Column, ColumnType, Row, TableDefinition, quote};

/// Returns the expression whose result [`read_row`] expects for a column.
pub(crate) fn select_expression(column: &Column) -> String {
    let name = quote(&column.name);

    match column.column_type {
        // The catalog misprints some labels, so the number of a label is not enough.
        ColumnType::Enum { .. } | ColumnType::Set { .. } => {
            format!(
                "IF(CHARSET({name}) = 'binary', CAST({name} AS BINARY), CAST(CONVERT({name} USING utf8mb4) AS BINARY))"
            )
        }
        ColumnType::Bit { .. } => format!("CAST({name} AS UNSIGNED)"),
        // MariaDB's `YEAR(2)` stores a century, but does not print it.
        ColumnType::Year => format!("/*M! YEAR*/({name})"),
        ColumnType::Uuid | ColumnType::Inet4 | ColumnType::Inet6 => format!("CAST({name} AS BINARY)"),
        _ => name,
    }
}

pub(crate) fn read_row(definition: &TableDefinition, values: Vec<SqlValue>) -> Result<Row, String> {
    if values.len() != definition.columns.len() {
        return Err(format!("the query returned {} columns instead of {}", values.len(), definition.columns.len()));
    }

    let mut row = Row::with_capacity(values.len());
    for (column, value) in definition.columns.iter().zip(values) {
        row.push(column, read_value(column, value))?;
    }

    row.mark_null_keys(&definition.key);
    Ok(row)
}

pub(crate) fn read_value(column: &Column, value: SqlValue) -> Converted {
    match (value, &column.column_type) {
        (SqlValue::NULL, _) if column.is_optional() => Ok(Value::Null),
        (SqlValue::Int(number), column_type) => read_number(column_type, number.into()),
        (SqlValue::UInt(number), column_type) => read_number(column_type, number.into()),
        (SqlValue::Float(number), ColumnType::Float) => Ok(number.into()),
        (SqlValue::Double(number), ColumnType::Double) => Ok(number.into()),
        (SqlValue::Bytes(digits), ColumnType::Decimal { scale, .. }) => read_decimal(&digits, *scale),
        (SqlValue::Bytes(bytes), ColumnType::Enum { .. } | ColumnType::Set { .. } | ColumnType::Json) => {
            text(Charset::Utf8Mb4, bytes.into())
        }
        (SqlValue::Bytes(bytes), column_type) => from_bytes(column_type, bytes.into()),
        (SqlValue::Time(is_negative, days @ ..=35, hours, minutes, seconds, micros), ColumnType::Time { .. }) => {
            let hours = u64::from(days) * 24 + u64::from(hours);
            Ok(temporal::time(is_negative, total_micros(hours, minutes.into(), seconds.into(), micros.into())))
        }
        (SqlValue::Date(year, month, day, hours, minutes, seconds, micros), column_type) => {
            let micros = total_micros(hours.into(), minutes.into(), seconds.into(), micros.into());
            let stored = DateTime { year: year.into(), month: month.into(), day: day.into(), micros };

            match *column_type {
                ColumnType::Date => stored.to_date(),
                ColumnType::DateTime { precision } => stored.to_datetime(precision),
                ColumnType::Timestamp { precision } => stored.to_timestamp(precision),
                _ => Err(Malformed),
            }
        }
        _ => Err(Malformed),
    }
}

fn read_number(column_type: &ColumnType, number: i128) -> Converted {
    match *column_type {
        ColumnType::Integer { bytes, is_unsigned } => integer(number, bytes, is_unsigned),
        ColumnType::Year => number.try_into().map(Value::Int32).map_err(|_| Malformed),
        ColumnType::Bit { bits } => bit_string(number.try_into().map_err(|_| Malformed)?, bits),
        _ => Err(Malformed),
    }
}

fn read_decimal(text: &[u8], scale: u8) -> Converted {
    let magnitude = text.strip_prefix(b"-").unwrap_or(text);
    let mut parts = magnitude.splitn(2, |byte| *byte == b'.');
    let whole = parts.next().unwrap_or_default();
    let fraction = parts.next().unwrap_or_default();

    let padding = usize::from(scale).checked_sub(fraction.len()).ok_or(Malformed)?;
    if whole.is_empty() || !whole.iter().chain(fraction).all(u8::is_ascii_digit) {
        return Err(Malformed);
    }

    let digits = whole.iter().chain(fraction).map(|digit| digit - b'0').chain(std::iter::repeat_n(0, padding));
    let small = digits.clone().try_fold(0_u64, |number, digit| number.checked_mul(10)?.checked_add(digit.into()));
    let unscaled =
        small.map_or_else(|| digits.fold(BigInt::ZERO, |number, digit| number * 10_u8 + digit), BigInt::from);

    let is_negative = magnitude.len() < text.len();
    Ok(Decimal::new(if is_negative { -unscaled } else { unscaled }, scale.into()).into())
}
