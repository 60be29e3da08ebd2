//! Handles column values that cannot be converted to their Connect type.

use connect_api::{SchemaRef, Value};

use crate::error::{Result, SqlError};
use crate::rows::Loss;

/// The result of converting a column value.
pub(crate) type ConversionResult = std::result::Result<Value, ConversionError>;

/// The reason why a value cannot be converted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConversionError {
    /// The value is replaced with null if the column is nullable, which the row reports as a [`Loss`].
    UseNull(&'static str),
    /// The value is the database's own substitute for null, so replacing it with null loses nothing.
    MeansNull(&'static str),
    /// An unsigned number of 2^63 or more. It is replaced with this negative one, which the row reports as a [`Loss`].
    Wrapped(i64),
    /// The value must not be replaced with null, because a different setting or query would preserve it.
    Fatal(&'static str),
}

impl From<&'static str> for ConversionError {
    fn from(reason: &'static str) -> ConversionError {
        ConversionError::UseNull(reason)
    }
}

/// The error for a value that does not fit `ConnectType::WholeDecimal`.
pub(crate) const NOT_WHOLE_DECIMAL: ConversionError = ConversionError::Fatal(
    "the value is not an integer, but the column has no declared scale and is mapped to a decimal with scale 0; set \
     numeric.mapping=text to read such columns as strings",
);

/// The error for a value that does not fit `ConnectType::WideDecimal`.
pub(crate) const NOT_WIDE_DECIMAL: ConversionError = ConversionError::Fatal(
    "the value is not a finite number with at most 127 decimal places; set numeric.mapping=text to read such columns \
     as strings",
);

/// Replaces unconvertible values, and remembers the first one of each row.
#[derive(Default)]
pub(crate) struct ConversionErrorHandler {
    loss: Option<Box<Loss>>,
}

impl ConversionErrorHandler {
    /// Returns the value for the column at `index`. Fails if the conversion failed and the value cannot be replaced
    /// with null.
    #[inline]
    pub fn resolve(&mut self, schema: &SchemaRef, index: usize, converted: ConversionResult) -> Result<Value> {
        converted.or_else(|error| self.null_or_error(schema, index, error))
    }

    /// Ends a row, and returns its first value that was replaced with a different one.
    pub fn take_loss(&mut self) -> Option<Box<Loss>> {
        self.loss.take()
    }

    #[cold]
    fn null_or_error(&mut self, schema: &SchemaRef, index: usize, error: ConversionError) -> Result<Value> {
        let field = &schema.fields()[index];
        let (table, column) = (schema.name().unwrap_or("the query"), &*field.name);

        let (value, reason) = match error {
            ConversionError::Fatal(reason) => {
                return Err(SqlError::data(format!("column {column} of {table}: {reason}")));
            }
            ConversionError::UseNull(reason) | ConversionError::MeansNull(reason) if !field.schema.is_optional() => {
                return Err(SqlError::data(format!(
                    "column {column} of {table}: {reason}. Use a query that casts the column to text"
                )));
            }
            ConversionError::MeansNull(_) => return Ok(Value::Null),
            ConversionError::UseNull(reason) => (Value::Null, reason),
            ConversionError::Wrapped(number) => (Value::Int64(number), "the number is too large for INT64"),
        };

        self.loss.get_or_insert_with(|| Box::new(Loss { column: index, reason }));
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use connect_api::{SchemaBuilder, schema};

    use super::*;

    #[test]
    fn unconvertible_value_becomes_null_or_error() {
        let columns = SchemaBuilder::new_struct().name("t");
        let columns = columns.field("a", schema::OPTIONAL_INT32.clone()).field("b", schema::INT32.clone()).build();
        let mut handler = ConversionErrorHandler::default();
        assert_eq!(handler.resolve(&columns, 0, Ok(Value::Int32(1))), Ok(Value::Int32(1)));
        assert_eq!(handler.resolve(&columns, 0, Err("too large".into())), Ok(Value::Null));
        assert_eq!(handler.take_loss().as_deref(), Some(&Loss { column: 0, reason: "too large" }));
        assert_eq!(handler.resolve(&columns, 0, Err(ConversionError::MeansNull("zero"))), Ok(Value::Null));
        assert_eq!(handler.take_loss(), None);
        let error = handler.resolve(&columns, 1, Err("too large".into())).unwrap_err();
        assert!(error.to_string().starts_with("column b of t: too large"), "{error}");
        let error = handler.resolve(&columns, 0, Err(NOT_WHOLE_DECIMAL)).unwrap_err().to_string();
        assert!(error.starts_with("column a of t: ") && error.contains("numeric.mapping=text"), "{error}");
    }
}
