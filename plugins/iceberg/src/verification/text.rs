//! Formats stored values as text that a [`Form`](connect_copy::Form) can normalize.

use arrow_array::ArrayRef;
use connect_api::Value;
use connect_change_events::to_json;

use crate::columns::{hex, to_values};
use crate::error::{Error, Result};

/// Returns the text of each value, or `None` for a null.
pub(super) fn cells(column: &str, array: &ArrayRef) -> Result<Vec<Option<String>>> {
    let cells = to_values(array).and_then(|(field_type, values)| {
        values.iter().map(|value| field_type.to_plain(value).as_ref().map(to_text)).collect()
    });

    cells.ok_or_else(|| {
        let data_type = array.data_type();
        Error::other(format!("cannot compare the type {data_type} of the column {column}; copy the table again"))
    })
}

fn to_text(plain: &Value) -> Option<String> {
    Some(match plain {
        Value::Null => return None,
        Value::String(text) => String::from(&**text),
        Value::Bytes(bytes) => hex("\\x", bytes),
        Value::Float32(number) => number.to_string(),
        Value::Float64(number) => number.to_string(),
        other => to_json(other),
    })
}
