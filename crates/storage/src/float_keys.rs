//! Recognizes offset keys whose floats have a legacy spelling, that is, an older text representation.
//!
//! Java before 19 and connect-node 0.1 print some floats with more digits than the current format. The bytes of a key
//! are its identity in the offset topic, so one source partition can have two keys:
//!
//! | Type | Legacy | Current | Read back as `f64` |
//! |---|---|---|---|
//! | `f64` | `1.9999999999999998E23` | `2.0E23` | equal |
//! | `f32` | `1.23456792E8` | `1.2345679E8` | different |
//!
//! A key does not record the width of a float, and the two spellings in the table's last row could also belong to two
//! distinct `f64` partitions. Such keys therefore match only when a task supplies an `f32`.

use bytes::Bytes;
use connect_api::java_text::java_double;
use connect_api::{FieldMap, Value};
use connect_json::Json;

use super::offset_records::canonical_bytes;

/// Returns whether the encoded key contains a float that the current format would print differently as an `f64`.
pub(super) fn has_legacy_double(key: &Bytes) -> bool {
    let Ok(Some(Json::Array(parts))) = Json::read(key) else { return false };
    let Some(Json::Object(fields)) = parts.get(1) else { return false };
    fields.iter().any(|(_, value)| match value {
        Json::Fraction(text) => text.parse().is_ok_and(|number| java_double(number) != **text),
        _ => false,
    })
}

/// Returns an index key that all spellings of a partition share, or `None` if the partition has no float. Distinct
/// partitions can have the same index key, so check the candidates with [`floats_match`].
pub(super) fn rounded_index_key(partition: &FieldMap) -> Option<Bytes> {
    if !partition.iter().any(|(_, value)| matches!(value, Value::Float32(_) | Value::Float64(_))) {
        return None;
    }
    let round = |value: &Value| match value {
        Value::Float64(number) => Value::Float32(*number as f32),
        other => other.clone(),
    };
    canonical_bytes(&partition.iter().map(|(name, value)| (name, round(value))).collect()).ok()
}

/// Returns whether each float in `stored`, which was decoded from a key, is a spelling of the corresponding float in
/// `requested`.
pub(super) fn floats_match(requested: &FieldMap, stored: &FieldMap) -> bool {
    requested.iter().all(|(name, value)| match (value, stored.get(name)) {
        (Value::Float64(requested), Some(Value::Float64(stored))) => requested == stored,
        (Value::Float32(requested), Some(Value::Float64(stored))) => {
            // No spelling of an `f32` has more than nine significant digits.
            *requested == *stored as f32 && format!("{stored:.8e}").parse() == Ok(*stored)
        }
        _ => true,
    })
}
