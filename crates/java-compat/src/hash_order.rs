//! Reproduces the iteration order of `java.util.HashMap`.
//!
//! Kafka Connect, Debezium and Confluent's converters serialize hash maps in iteration order. That order becomes part
//! of offset keys, record keys and registered schemas, so it has to be reproduced.

/// The capacity of a map created with `new HashMap<>()`.
pub const DEFAULT_CAPACITY: usize = 16;

/// Sorts items as a default `HashMap` with string keys would iterate over them.
pub fn sort<T>(items: &mut [T], key: impl Fn(&T) -> &str) {
    sort_by_hash(items, DEFAULT_CAPACITY, |item| string_hash(key(item)));
}

/// Sorts items as a `HashMap` would iterate over them. `hash` returns the `hashCode` of an item's key, and
/// `initial_capacity` must be a power of two. Items in the same bucket keep their order.
pub fn sort_by_hash<T>(items: &mut [T], initial_capacity: usize, hash: impl Fn(&T) -> u32) {
    // The table doubles whenever it is more than three quarters full.
    let capacity = (items.len() * 4).div_ceil(3).next_power_of_two().max(initial_capacity);
    items.sort_by_cached_key(|item| {
        let hash = hash(item);
        (hash ^ (hash >> 16)) as usize & (capacity - 1)
    });
}

/// Returns the entries in the order of a default `HashMap`. If `hash` returns `None` for any key, all entries keep
/// their original order.
pub fn entries<K, V>(entries: &[(K, V)], hash: impl Fn(&K) -> Option<u32>) -> Vec<&(K, V)> {
    let hashed: Option<Vec<_>> = entries.iter().map(|entry| Some((hash(&entry.0)?, entry))).collect();
    let Some(mut hashed) = hashed else { return entries.iter().collect() };
    sort_by_hash(&mut hashed, DEFAULT_CAPACITY, |(hash, _)| *hash);
    hashed.into_iter().map(|(_, entry)| entry).collect()
}

/// Computes `String.hashCode`.
#[inline]
pub fn string_hash(text: &str) -> u32 {
    text.encode_utf16().fold(0, |hash: u32, unit| hash.wrapping_mul(31).wrapping_add(unit.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn string_hash_matches_java() {
        assert_eq!(string_hash("lsn"), 107_463);
    }

    #[test]
    fn order_matches_java() {
        for (names, expected) in [
            ("registertime userid regionid gender", "registertime gender regionid userid"),
            ("key value", "value key"),
            ("before after source op ts_ms transaction", "op before after source ts_ms transaction"),
        ] {
            let mut names: Vec<&str> = names.split(' ').collect();
            sort(&mut names, |name| name);
            assert_eq!(names.join(" "), expected);
        }
        let mut many: Vec<String> = (0..13).map(|number| format!("f{number}")).collect();
        sort(&mut many, |name| name);
        assert_eq!(many[0], "f10", "13 keys need 32 buckets");
    }
}
