//! Encodes and decodes the records of MirrorMaker's internal topics. Integers are big-endian, and a string is UTF-8
//! after a 16-bit length.

mod details;

use bytes::{Buf, BufMut, Bytes};
use connect_api::TopicPartition;

pub use details::{CheckpointDetails, DETAILS_HEADER, Gap, SyncDetails, SyncKind, SyncRecord, TopicIds, details_of};

/// The version at the start of checkpoint and heartbeat values.
const VERSION: i16 = 0;

/// The key and value of a record.
pub type KeyAndValue = (Bytes, Bytes);

/// States that the record at `upstream` in a source partition was copied to `downstream` in the target partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetSync {
    pub upstream: i64,
    pub downstream: i64,
}

impl OffsetSync {
    /// Encodes the offset sync of a source partition.
    pub fn encode(self, partition: &TopicPartition) -> KeyAndValue {
        let mut key = Vec::with_capacity(partition.topic.len() + 6);
        put_partition(&mut key, partition);
        (key.into(), [self.upstream.to_be_bytes(), self.downstream.to_be_bytes()].concat().into())
    }

    /// Returns `None` if the record is malformed.
    pub fn decode(mut key: &[u8], mut value: &[u8]) -> Option<(TopicPartition, OffsetSync)> {
        let sync = OffsetSync { upstream: get_offset(&mut value)?, downstream: get_offset(&mut value)? };
        Some((get_partition(&mut key)?, sync))
    }
}

/// States that a group whose offset in the source cluster is `upstream` can continue at `downstream` in the target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkpoint {
    pub group: String,
    /// The partition in the target cluster.
    pub partition: TopicPartition,
    pub upstream: i64,
    pub downstream: i64,
    /// The metadata that the group committed with its offset.
    pub metadata: String,
}

impl Checkpoint {
    pub fn encode(&self) -> KeyAndValue {
        let (mut key, mut value) = (Vec::new(), Vec::new());
        put_string(&mut key, &self.group);
        put_partition(&mut key, &self.partition);
        value.put_i16(VERSION);
        value.put_i64(self.upstream);
        value.put_i64(self.downstream);
        put_string(&mut value, &self.metadata);
        (key.into(), value.into())
    }

    /// Returns `None` if the record is malformed or has an unknown version.
    pub fn decode(mut key: &[u8], mut value: &[u8]) -> Option<Checkpoint> {
        value.try_get_i16().ok().filter(|version| *version == VERSION)?;
        Some(Checkpoint {
            group: get_string(&mut key)?.to_owned(),
            partition: get_partition(&mut key)?,
            upstream: get_offset(&mut value)?,
            downstream: get_offset(&mut value)?,
            metadata: get_string(&mut value)?.to_owned(),
        })
    }
}

pub fn encode_heartbeat(source_alias: &str, target_alias: &str, timestamp_ms: i64) -> KeyAndValue {
    let (mut key, mut value) = (Vec::new(), Vec::new());
    put_string(&mut key, source_alias);
    put_string(&mut key, target_alias);
    value.put_i16(VERSION);
    value.put_i64(timestamp_ms);
    (key.into(), value.into())
}

/// Aliases are validated, and all other strings arrive in the Kafka protocol, which has the same length limit.
fn put_string(buffer: &mut Vec<u8>, text: &str) {
    let text = &text[..text.floor_char_boundary(i16::MAX as usize)];
    buffer.put_i16(text.len() as i16);
    buffer.put_slice(text.as_bytes());
}

fn put_partition(buffer: &mut Vec<u8>, partition: &TopicPartition) {
    put_string(buffer, &partition.topic);
    buffer.put_i32(partition.partition);
}

fn get_string<'a>(bytes: &mut &'a [u8]) -> Option<&'a str> {
    let length = usize::try_from(bytes.try_get_i16().ok()?).ok()?;
    str::from_utf8(bytes.split_off(..length)?).ok()
}

fn get_partition(bytes: &mut &[u8]) -> Option<TopicPartition> {
    Some(TopicPartition::new(get_string(bytes)?, bytes.try_get_i32().ok()?))
}

/// Accepts only offsets that have a successor, so that arithmetic on them cannot overflow.
fn get_offset(bytes: &mut &[u8]) -> Option<i64> {
    bytes.try_get_i64().ok().filter(|offset| (0..i64::MAX).contains(offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hex((key, value): &KeyAndValue) -> [String; 2] {
        [key, value].map(|bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect())
    }

    fn checkpoint() -> Checkpoint {
        let partition = TopicPartition::new("a.mmt", 0);
        Checkpoint { group: "g1".into(), partition, upstream: 300, downstream: 300, metadata: String::new() }
    }

    #[test]
    fn records_match_those_of_kafka() {
        let sync = OffsetSync { upstream: 299, downstream: 299 }.encode(&TopicPartition::new("mmt", 0));
        assert_eq!(hex(&sync), ["00036d6d7400000000", "000000000000012b000000000000012b"]);
        assert_eq!(
            hex(&checkpoint().encode()),
            ["000267310005612e6d6d7400000000", "0000000000000000012c000000000000012c0000"]
        );
        assert_eq!(hex(&encode_heartbeat("a", "b", 0x01a2_9756_1142)), ["000161000162", "0000000001a297561142"]);
    }

    #[test]
    fn records_round_trip_and_truncated_ones_are_rejected() {
        let (partition, sync) = (TopicPartition::new("t", 7), OffsetSync { upstream: 5, downstream: 1 << 40 });
        let (key, value) = sync.encode(&partition);
        assert_eq!(OffsetSync::decode(&key, &value), Some((partition.clone(), sync)));
        assert!((0..key.len()).all(|length| OffsetSync::decode(&key[..length], &value).is_none()));
        assert!((0..value.len()).all(|length| OffsetSync::decode(&key, &value[..length]).is_none()));
        assert_eq!(OffsetSync::decode(&key, &[0xff; 16]), None);

        let checkpoint = Checkpoint { partition, downstream: 2, metadata: "é".into(), ..checkpoint() };
        let (key, value) = checkpoint.encode();
        assert_eq!(Checkpoint::decode(&key, &value), Some(checkpoint));
        assert!((0..key.len()).all(|length| Checkpoint::decode(&key[..length], &value).is_none()));
        assert!((0..value.len()).all(|length| Checkpoint::decode(&key, &value[..length]).is_none()));
        assert_eq!(Checkpoint::decode(&key, &[&[0, 1], &value[2..]].concat()), None);
    }
}
