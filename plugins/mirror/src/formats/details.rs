//! Encodes what the built-in connectors add to offset syncs and checkpoints. It is in a record header, which Kafka's
//! MirrorMaker and earlier releases ignore.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use connect_api::{ByteString, TopicPartition};
use connect_backend::{ConsumerRecord, ProducerRecord};

use super::{OffsetSync, get_offset};

/// The name of the header.
pub const DETAILS_HEADER: &str = "mirror";
/// The first byte of the header. A header with another version counts as absent.
const VERSION: u8 = 1;
/// What follows the topic in the key of a record that is not an offset sync. No topic has such a name, so other readers
/// never use the record.
const SUFFIXES: [(SyncKind, &str); 4] = [
    (SyncKind::Position, ":position"),
    (SyncKind::Suspension, ":suspended"),
    (SyncKind::Loss, ":lost"),
    (SyncKind::Skip, ":skipped"),
];

// The flags of an offset sync.
const IS_FIRST: u8 = 1;
const IS_TRANSFORMED: u8 = 2;
const READS_COMMITTED: u8 = 4;
const HAS_GAP: u8 = 8;

/// The shortened IDs of a source topic and its remote topic. An unknown ID is 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TopicIds {
    pub source: u64,
    pub remote: u64,
}

impl TopicIds {
    pub fn new(source: Option<u128>, remote: Option<u128>) -> TopicIds {
        let shorten = |id: u128| id as u64 ^ (id >> 64) as u64;

        TopicIds { source: source.map_or(0, shorten), remote: remote.map_or(0, shorten) }
    }

    pub fn are_known(self) -> bool {
        self.source != 0 && self.remote != 0
    }

    /// Returns whether one of the topics is known to be a different one.
    pub fn contradict(self, other: TopicIds) -> bool {
        let differ = |one: u64, other: u64| one != 0 && other != 0 && one != other;

        differ(self.source, other.source) || differ(self.remote, other.remote)
    }

    fn put(self, buffer: &mut Vec<u8>) {
        buffer.put_u64(self.source);
        buffer.put_u64(self.remote);
    }

    fn get(bytes: &mut &[u8]) -> Option<TopicIds> {
        Some(TopicIds { source: bytes.try_get_u64().ok()?, remote: bytes.try_get_u64().ok()? })
    }
}

/// The remote offsets from `start` to before `end`, which lie between two successive copies of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gap {
    /// The source offset of the copy at `end`.
    pub upstream: i64,
    pub start: i64,
    pub end: i64,
}

/// What a source task knows about an offset sync.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SyncDetails {
    pub ids: TopicIds,
    /// The number of records directly before this one whose offsets are consecutive in both partitions.
    pub run: i64,
    /// Whether this is the task's first offset sync for the partition.
    pub is_first: bool,
    /// Whether transformations or converters may have changed the records.
    pub is_transformed: bool,
    pub reads_committed: bool,
    /// The first gap since the previous offset sync, or else the task's first, which compaction must not remove.
    pub gap: Option<Gap>,
}

impl SyncDetails {
    fn encode(&self) -> Bytes {
        let flags = [
            (self.is_first, IS_FIRST),
            (self.is_transformed, IS_TRANSFORMED),
            (self.reads_committed, READS_COMMITTED),
            (self.gap.is_some(), HAS_GAP),
        ];
        let flags = flags.iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).sum();

        let mut buffer = vec![VERSION, flags];
        self.ids.put(&mut buffer);
        buffer.put_i64(self.run);
        for offset in self.gap.iter().flat_map(|gap| [gap.upstream, gap.start, gap.end]) {
            buffer.put_i64(offset);
        }

        buffer.into()
    }

    /// Returns `None` if the header is malformed or has an unknown version.
    pub fn decode(mut bytes: &[u8]) -> Option<SyncDetails> {
        bytes.try_get_u8().ok().filter(|version| *version == VERSION)?;
        let flags = bytes.try_get_u8().ok()?;
        let ids = TopicIds::get(&mut bytes)?;
        let run = get_offset(&mut bytes)?;

        let mut gap = None;
        if flags & HAS_GAP != 0 {
            let upstream = get_offset(&mut bytes)?;
            let Range { start, end } = get_range(&mut bytes)?;
            gap = Some(Gap { upstream, start, end });
        }

        Some(SyncDetails {
            ids,
            run,
            is_first: flags & IS_FIRST != 0,
            is_transformed: flags & IS_TRANSFORMED != 0,
            reads_committed: flags & READS_COMMITTED != 0,
            gap,
        })
    }
}

/// What a record of the offset syncs topic states about a source partition. Compaction keeps the last of each kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncKind {
    /// The record at `upstream` has a copy at `downstream`.
    OffsetSync,
    /// Nothing is left to copy before `upstream`. `downstream` is the offset after the task's last copy, or 0 if it has
    /// made none.
    Position,
    /// The task has suspended the partition at `upstream`. This holds until the next offset sync.
    Suspension,
    /// The target has lost copies of the `run` offsets before `upstream`. A run of 0 means that they were copied again.
    Loss,
    /// The record at `upstream` could not be written, and `errors.tolerance=all` has skipped it.
    Skip,
}

/// A record of the offset syncs topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SyncRecord {
    pub sync: OffsetSync,
    /// `None` if Kafka's MirrorMaker or an earlier release wrote the record.
    pub details: Option<SyncDetails>,
    pub kind: SyncKind,
}

impl SyncRecord {
    /// Encodes the record of a source partition for the offset syncs topic with this name.
    pub fn encode(&self, partition: &TopicPartition, topic: &ByteString) -> ProducerRecord {
        let (key, value) = match SUFFIXES.into_iter().find(|(kind, _)| *kind == self.kind) {
            Some((_, suffix)) => {
                let name = [&partition.topic, suffix].concat();
                self.sync.encode(&TopicPartition::new(name, partition.partition))
            }
            None => self.sync.encode(partition),
        };
        let header = self.details.map(|details| (ByteString::from_static(DETAILS_HEADER), Some(details.encode())));

        ProducerRecord {
            partition: Some(0),
            headers: header.into_iter().collect(),
            ..ProducerRecord::keyed(topic.clone(), key, Some(value))
        }
    }

    /// Returns `None` if the key or the value is malformed.
    pub fn decode(key: &[u8], value: &[u8], details: &[u8]) -> Option<(TopicPartition, SyncRecord)> {
        let (partition, sync) = OffsetSync::decode(key, value)?;
        let details = SyncDetails::decode(details);

        for (kind, suffix) in SUFFIXES {
            if let Some(topic) = partition.topic.strip_suffix(suffix) {
                return Some((TopicPartition::new(topic, partition.partition), SyncRecord { sync, details, kind }));
            }
        }

        Some((partition, SyncRecord { sync, details, kind: SyncKind::OffsetSync }))
    }
}

/// What a checkpoint task knows about a checkpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CheckpointDetails {
    pub ids: TopicIds,
    /// The remote offsets from the first to the last record that another producer has written between two copies.
    pub foreign: Option<Range<i64>>,
}

impl CheckpointDetails {
    pub fn encode(&self) -> Bytes {
        let mut buffer = vec![VERSION];
        self.ids.put(&mut buffer);

        let foreign = self.foreign.clone().unwrap_or_default();
        buffer.put_i64(foreign.start);
        buffer.put_i64(foreign.end);

        buffer.into()
    }

    /// Returns `None` if the header is malformed or has an unknown version.
    pub fn decode(mut bytes: &[u8]) -> Option<CheckpointDetails> {
        bytes.try_get_u8().ok().filter(|version| *version == VERSION)?;

        Some(CheckpointDetails { ids: TopicIds::get(&mut bytes)?, foreign: get_range(&mut bytes) })
    }
}

/// Returns the value of a record's details header, which is empty if there is none.
pub fn details_of(record: &ConsumerRecord) -> &[u8] {
    let header = record.headers.iter().find(|(name, _)| &**name == DETAILS_HEADER);

    header.and_then(|(_, value)| value.as_deref()).unwrap_or_default()
}

/// Accepts only a range that is not empty.
fn get_range(bytes: &mut &[u8]) -> Option<Range<i64>> {
    Some(get_offset(bytes)?..get_offset(bytes)?).filter(|range| !range.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDS: TopicIds = TopicIds { source: 7, remote: u64::MAX };

    #[test]
    fn sync_records_round_trip_and_keep_the_key_and_value_of_kafka() {
        let partition = TopicPartition::new("t", 3);
        let sync = OffsetSync { upstream: 5, downstream: 9 };
        let gap = Some(Gap { upstream: 4, start: 6, end: 8 });
        let details =
            SyncDetails { ids: IDS, run: 1, is_first: true, reads_committed: true, gap, is_transformed: false };

        for kind in [SyncKind::OffsetSync, SyncKind::Position, SyncKind::Suspension, SyncKind::Loss] {
            let record = SyncRecord { sync, details: Some(details), kind };
            let encoded = record.encode(&partition, &"syncs".into());
            let key = encoded.key.unwrap();
            let value = encoded.value.unwrap();
            let header = encoded.headers[0].1.clone().unwrap();

            assert_eq!(SyncRecord::decode(&key, &value, &header), Some((partition.clone(), record)));
            assert!((0..header.len()).all(|length| SyncDetails::decode(&header[..length]).is_none()));
            assert_eq!(SyncDetails::decode(&[&[2], &header[1..]].concat()), None);
            assert_eq!((key, value) == sync.encode(&partition), kind == SyncKind::OffsetSync);
        }
    }

    #[test]
    fn checkpoint_details_round_trip() {
        for foreign in [None, Some(3..9)] {
            let details = CheckpointDetails { ids: IDS, foreign };

            assert_eq!(CheckpointDetails::decode(&details.encode()), Some(details));
        }
    }
}
