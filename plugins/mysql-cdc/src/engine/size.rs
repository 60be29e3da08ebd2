//! Recognizes a change whose event the worker could not send, which would stop all tables.

use connect_api::Value;

use crate::table::Change;

/// The length of `\u0000`.
const ESCAPE_BYTES_MAX: usize = 6;
/// The part of the limit that is left for the schema, the key and the small values.
const OVERHEAD_DIVISOR: usize = 32;

/// Assumes JSON, the largest format. `columns` has the indexes of the columns that are sent.
pub(super) fn exceeds(change: &Change, columns: &(impl Iterator<Item = usize> + Clone), limit: usize) -> bool {
    let rows = match change {
        Change::Read(row) | Change::Insert(row) | Change::Delete(row) => [Some(row), None],
        Change::Update { before, after } => [Some(before), Some(after)],
        Change::Absent(_) | Change::Truncate => return false,
    };

    let exceeds_with = |text_size: fn(&str) -> usize| {
        let values = rows.iter().flatten().flat_map(|row| columns.clone().map(|column| &row.values[column]));

        values.map(|value| size(value, text_size)).sum::<usize>() > limit - limit / OVERHEAD_DIVISOR
    };

    // The first test rules out most rows without reading their strings.
    exceeds_with(|text| text.len() * ESCAPE_BYTES_MAX) && exceeds_with(|text| text.bytes().map(escaped_size).sum())
}

fn size(value: &Value, text_size: fn(&str) -> usize) -> usize {
    match value {
        Value::String(text) => text_size(text),
        Value::Bytes(bytes) => bytes.len().div_ceil(3) * 4,
        Value::Struct(geometry) => geometry.values().iter().map(|value| size(value, text_size)).sum(),
        _ => 0,
    }
}

fn escaped_size(byte: u8) -> usize {
    match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 2,
        ..b' ' => ESCAPE_BYTES_MAX,
        _ => 1,
    }
}
