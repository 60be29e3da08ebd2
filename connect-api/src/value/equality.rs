//! Implements equality and hashing for values, following Java's `equals` and `hashCode`.
//!
//! `Value` implements `Eq` so that it can be a map key, and because `Arc<T>` then compares pointers before contents,
//! which is fast for shared schemas and lists.

use std::hash::{DefaultHasher, Hash, Hasher};

use super::Value;

/// The largest map that is compared by a linear search for each key. Up to this size, that is cheaper than building a
/// hash map.
const SMALL_MAP_ENTRIES: usize = 16;

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Value::Null, Value::Null) => true,
            (Value::Boolean(a), Value::Boolean(b)) => a == b,
            (Value::Int8(a), Value::Int8(b)) => a == b,
            (Value::Int16(a), Value::Int16(b)) => a == b,
            (Value::Int32(a), Value::Int32(b)) => a == b,
            (Value::Int64(a), Value::Int64(b)) => a == b,
            (Value::Float32(a), Value::Float32(b)) => canonical_f32_bits(*a) == canonical_f32_bits(*b),
            (Value::Float64(a), Value::Float64(b)) => canonical_f64_bits(*a) == canonical_f64_bits(*b),
            (Value::String(a), Value::String(b)) => a == b,
            (Value::Bytes(a), Value::Bytes(b)) => a == b,
            (Value::Array(a), Value::Array(b)) => a == b,
            (Value::Map(a), Value::Map(b)) => std::sync::Arc::ptr_eq(a, b) || maps_equal(a, b),
            (Value::Struct(a), Value::Struct(b)) => a == b,
            (Value::Decimal(a), Value::Decimal(b)) => a == b,
            (Value::Date(a), Value::Date(b)) => a == b,
            (Value::Time(a), Value::Time(b)) => a == b,
            (Value::Timestamp(a), Value::Timestamp(b)) => a == b,
            _ => false,
        }
    }
}

impl Eq for Value {}

impl Hash for Value {
    fn hash<H: Hasher>(&self, state: &mut H) {
        std::mem::discriminant(self).hash(state);
        match self {
            Value::Null => {}
            Value::Boolean(value) => value.hash(state),
            Value::Int8(value) => value.hash(state),
            Value::Int16(value) => value.hash(state),
            Value::Int32(value) | Value::Date(value) | Value::Time(value) => value.hash(state),
            Value::Int64(value) | Value::Timestamp(value) => value.hash(state),
            Value::Float32(value) => canonical_f32_bits(*value).hash(state),
            Value::Float64(value) => canonical_f64_bits(*value).hash(state),
            Value::String(value) => value.hash(state),
            Value::Bytes(value) => value.hash(state),
            Value::Array(value) => value.hash(state),
            // Sum the hashes of the entries, so that their order does not matter.
            Value::Map(entries) => {
                let sum = entries.iter().fold(0u64, |sum, entry| sum.wrapping_add(hash_one(entry)));
                (entries.len(), sum).hash(state);
            }
            // Hash only the values: equal structs have equal values, and hashing the schema every time would be slow.
            Value::Struct(value) => value.values().hash(state),
            Value::Decimal(value) => value.hash(state),
        }
    }
}

fn hash_one(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Like Java's `floatToIntBits`, maps every NaN to the same bits.
fn canonical_f32_bits(value: f32) -> u32 {
    if value.is_nan() { f32::NAN.to_bits() } else { value.to_bits() }
}

/// Like Java's `doubleToLongBits`, maps every NaN to the same bits.
fn canonical_f64_bits(value: f64) -> u64 {
    if value.is_nan() { f64::NAN.to_bits() } else { value.to_bits() }
}

fn maps_equal(a: &[(Value, Value)], b: &[(Value, Value)]) -> bool {
    if a.len() != b.len() {
        return false;
    }
    if a.len() <= SMALL_MAP_ENTRIES {
        return a.iter().all(|entry| b.contains(entry));
    }
    let others: std::collections::HashMap<&Value, &Value> = b.iter().map(|(key, value)| (key, value)).collect();
    a.iter().all(|(key, value)| others.get(key) == Some(&value))
}
