//! Chooses a partition for a key in the same way as Java's `BuiltInPartitioner.partitionForKey`, so that keyed records
//! go to the same partition as with the Java client.

/// The seed of Java's `Utils.murmur2`.
const SEED: u32 = 0x9747_b28c;
/// The multiplier of murmur2.
const MULTIPLIER: u32 = 0x5bd1_e995;

/// Computes Java's `org.apache.kafka.common.utils.Utils.murmur2`, including its sign.
pub fn murmur2(key: &[u8]) -> i32 {
    // Java uses an `int` length. Keys cannot be longer, because protocol lengths are 32-bit too.
    let mut hash = SEED ^ key.len() as u32;
    let (words, rest) = key.as_chunks();
    for word in words {
        let mut word = u32::from_le_bytes(*word).wrapping_mul(MULTIPLIER);
        word ^= word >> 24;
        hash = hash.wrapping_mul(MULTIPLIER) ^ word.wrapping_mul(MULTIPLIER);
    }
    if !rest.is_empty() {
        for (index, byte) in rest.iter().enumerate() {
            hash ^= u32::from(*byte) << (8 * index);
        }
        hash = hash.wrapping_mul(MULTIPLIER);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(MULTIPLIER);
    (hash ^ (hash >> 15)) as i32
}

/// Returns the partition for a key in a topic with `partitions` partitions, or 0 if there are none.
pub fn partition_for_key(key: &[u8], partitions: i32) -> i32 {
    // Java makes the hash positive by clearing the sign bit, not by taking the absolute value.
    (murmur2(key) & i32::MAX) % partitions.max(1)
}
