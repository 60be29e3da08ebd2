//! Converts the server's values to Debezium's. The log and queries share these conversions, so their rows are equal.

mod charset;
mod literal;
mod query;
mod schema;
mod strings;
pub(crate) mod temporal;
mod widening;

use bytes::Bytes;
use connect_api::{Decimal, Value};

use self::temporal::DateTime;
use crate::table::{Column, Row};

pub(crate) use charset::{Charset, Collations};
pub(crate) use literal::Literal;
pub(crate) use query::{read_row, read_value, select_expression};
pub(crate) use strings::{from_bytes, text};

/// Why a value has no exact equivalent.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ValueError {
    /// The server accepts the value, but an event can hold only this substitute.
    Lossy(Value),
    /// The server accepts the date, but no calendar has it. An event has a null instead.
    InvalidDate(DateTime),
    /// The input is not a value of the column's type.
    Malformed,
}

pub(crate) type Converted = Result<Value, ValueError>;

impl Row {
    pub fn with_capacity(columns: usize) -> Row {
        Row { values: Vec::with_capacity(columns), ..Row::default() }
    }

    /// Appends the value of the next column.
    #[inline]
    pub fn push(&mut self, column: &Column, converted: Converted) -> Result<(), String> {
        match converted {
            Ok(value) => self.values.push(value),
            Err(ValueError::Lossy(substitute)) => {
                self.lossy_columns.push(self.values.len());
                self.values.push(substitute);
            }
            Err(ValueError::InvalidDate(date)) => {
                if !date.is_zero() {
                    self.lossy_columns.push(self.values.len());
                }
                self.invalid_dates.push((self.values.len(), date));
                self.values.push(Value::Null);
            }
            Err(ValueError::Malformed) => return Err(malformed(column)),
        }

        Ok(())
    }

    pub fn invalid_date(&self, column: usize) -> Option<DateTime> {
        self.invalid_dates.iter().find(|(index, _)| *index == column).map(|(_, date)| *date)
    }

    /// Returns whether two rows have the same value in a column, even if that is an invalid date.
    pub fn has_same_value(&self, other: &Row, column: usize) -> bool {
        self.values.get(column) == other.values.get(column) && self.invalid_date(column) == other.invalid_date(column)
    }

    /// Marks the zero dates in the key as lossy, because a null does not identify a row.
    pub fn mark_null_keys(&mut self, key: &[usize]) {
        for index in key {
            if self.values.get(*index).is_some_and(Value::is_null) && !self.lossy_columns.contains(index) {
                self.lossy_columns.push(*index);
            }
        }
    }
}

#[cold]
fn malformed(column: &Column) -> String {
    format!("a value of the column `{}` does not match its type, {}", column.name, column.column_type.sql())
}

/// Converts an integer to the narrowest type that holds all values of its column.
#[inline]
pub(crate) fn integer(number: i128, bytes: u8, is_unsigned: bool) -> Converted {
    let value = match bytes + u8::from(is_unsigned) {
        ..=2 => number.try_into().map(Value::Int16),
        3..=4 => number.try_into().map(Value::Int32),
        5..=8 => number.try_into().map(Value::Int64),
        _ => u64::try_from(number).map(|number| Decimal::new(number, 0).into()),
    };

    value.map_err(|_| ValueError::Malformed)
}

/// Converts a `BIT(1)` to a boolean, and a longer one to little-endian bytes.
pub(crate) fn bit_string(number: u64, bits: u8) -> Converted {
    if number.unbounded_shr(bits.into()) != 0 {
        return Err(ValueError::Malformed);
    }

    if bits == 1 {
        return Ok(Value::Boolean(number == 1));
    }

    let bytes: Bytes = number.to_le_bytes().into_iter().take(bits.div_ceil(8).into()).collect();
    Ok(Value::Bytes(bytes))
}

#[cfg(test)]
mod tests;
