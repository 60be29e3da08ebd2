//! Removes duplicate keys from Connect maps, and orders their entries as Java does.

use std::collections::HashSet;

use connect_api::Value;
use connect_java_compat::hash_order;

/// Removes duplicate keys, keeping the last value of each.
pub fn dedup_keys(mut entries: Vec<(Value, Value)>) -> Vec<(Value, Value)> {
    let has_duplicates = {
        let mut seen = HashSet::with_capacity(entries.len());
        !entries.iter().all(|(key, _)| seen.insert(key))
    };
    if has_duplicates {
        let mut seen = HashSet::with_capacity(entries.len());
        entries.reverse();
        entries.retain(|(key, _)| seen.insert(key.clone()));
        entries.reverse();
    }
    entries
}

/// Returns the entries in the order in which Java writes them. Equal maps then serialize to equal bytes. This matters
/// for record keys, because partitioning and compaction use the key bytes. The order is unchanged if any key has a type
/// that [`hash_code`] does not support.
pub fn in_java_order(entries: &[(Value, Value)]) -> Vec<&(Value, Value)> {
    hash_order::entries(entries, hash_code)
}

/// Computes the Java `hashCode` of a null, boolean, integer or string key.
fn hash_code(key: &Value) -> Option<u32> {
    Some(match key {
        Value::Null => 0,
        Value::Boolean(true) => 1231,
        Value::Boolean(false) => 1237,
        Value::Int64(number) => (*number ^ (*number >> 32)) as u32,
        Value::String(text) => hash_order::string_hash(text),
        other => other.as_i64()? as u32,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_order_matches_java() {
        let text = |words: &str| words.split(' ').map(Value::text).collect::<Vec<Value>>();
        for (keys, expected) in [
            (text("registertime userid regionid gender"), text("registertime gender regionid userid")),
            (
                vec![Value::Int32(20), Value::Int32(3), Value::Int32(-1)],
                vec![Value::Int32(-1), Value::Int32(3), Value::Int32(20)],
            ),
            (vec![Value::Int64(1 << 32), Value::Int64(0)], vec![Value::Int64(0), Value::Int64(1 << 32)]),
            (vec![Value::Float64(2.0), Value::Float64(1.0)], vec![Value::Float64(2.0), Value::Float64(1.0)]),
        ] {
            let entries: Vec<(Value, Value)> = keys.into_iter().map(|key| (key, Value::Null)).collect();
            let ordered: Vec<Value> = in_java_order(&entries).into_iter().map(|(key, _)| key.clone()).collect();
            assert_eq!(ordered, expected);
        }
    }
}
