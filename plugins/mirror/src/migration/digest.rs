//! Reduces a record to the few numbers that are needed to compare it with another.

use std::hash::{DefaultHasher, Hash, Hasher};

use connect_backend::ConsumerRecord;

/// The hashes are valid only within this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Digest {
    pub offset: i64,
    pub timestamp: i64,
    pub key: u64,
    /// The hash of the value and the headers.
    pub content: u64,
    pub has_schema_id: bool,
    pub is_tombstone: bool,
}

impl Digest {
    pub fn of(record: &ConsumerRecord) -> Digest {
        Digest {
            offset: record.offset,
            // The producer cannot send the timestamp 0.
            timestamp: if record.timestamp == 0 { 1 } else { record.timestamp },
            key: hash(&record.key),
            content: hash((&record.value, &record.headers)),
            has_schema_id: has_schema_id(record),
            is_tombstone: record.value.is_none(),
        }
    }

    /// Returns a hash that a record shares with its copies.
    pub fn identity(&self) -> u64 {
        hash((self.key, self.content, self.timestamp))
    }
}

/// Returns whether a record looks like the output of Confluent's or Apicurio's serializers.
fn has_schema_id(record: &ConsumerRecord) -> bool {
    let is_id_header = |name: &str| {
        matches!(name, "__key_schema_id" | "__value_schema_id") || name.starts_with("apicurio.") && name.ends_with("Id")
    };
    // The ID has four bytes after a zero byte. No schema has the ID 0, but a small 64-bit number starts like that.
    let starts_with_id = |bytes: &[u8]| matches!(*bytes, [0, a, b, c, d, ..] if i32::from_be_bytes([a, b, c, d]) > 0);

    [&record.key, &record.value].into_iter().flatten().any(|bytes| starts_with_id(bytes))
        || record.headers.iter().any(|(name, _)| is_id_header(name))
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);

    hasher.finish()
}
