//! Replays records from a dead letter queue to the sink that failed to process them.
//!
//! The task reads the queue instead of its topics. The converters, the transformations and the task see each record
//! with its original topic, partition, offset and headers. Commits and error reports use the record's position in the
//! queue, because that is where it was read. The same holds for any record whose topic a transformation has changed.

use std::collections::hash_map::DefaultHasher;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use connect_api::TopicPartition;
use connect_api::sink::Offsets;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::errors::{DeadLetterHeaders, Origin};
use super::failure::Failure;
use super::phase::Phase;
use connect_backend::{CommittedOffsets, ConsumerRecord, ReadBatch};
use connect_storage::replays::{QueueSpan, ReplayCounts};

/// The maximum number of records remembered for deduplication (about 40 MB).
const SEEN_MAX: usize = 1_000_000;

/// The maximum number of uncommitted records whose outcome is remembered. Beyond that, the oldest are counted early.
const UNCOMMITTED_MAX: usize = 1_000_000;

/// The state of one dead letter queue replay.
pub struct Replay {
    /// The dead letter topic.
    pub queue: String,
    /// The connector whose records are replayed.
    pub connector: String,
    /// The consumer group whose offsets track the replay's progress.
    pub group: String,
    /// Where the task commits, if not through its usual clients.
    pub group_offsets: Option<Arc<dyn CommittedOffsets>>,
    /// The topic to use for records whose headers do not name their origin. Such records keep the partition and offset
    /// they have in the queue.
    pub topic: Option<String>,
    /// Records with an earlier timestamp are skipped.
    since: Option<i64>,
    /// If this is set, the records outside these spans are skipped.
    spans: Option<Vec<QueueSpan>>,
    bounds: Mutex<ReplayBounds>,
    /// The partitions that still have records for the task's `put`.
    remaining: watch::Sender<BTreeSet<TopicPartition>>,
    /// Maps a record's hash to the partition number and offset of its first copy in the queue. A killed worker may
    /// leave duplicates in the queue, and only the first is replayed.
    seen: Mutex<HashMap<u64, (i32, i64)>>,
    outcomes: Mutex<Outcomes>,
}

/// What happened to a record that was selected for the replay.
#[derive(Clone, Copy)]
enum Outcome {
    Delivered,
    Rejected,
    Duplicate,
}

/// Counts records once their offsets are committed, so that a record that is read twice counts once.
#[derive(Default)]
struct Outcomes {
    /// Keyed by the partition number and offset in the queue.
    uncommitted: BTreeMap<(i32, i64), Outcome>,
    counts: ReplayCounts,
}

impl Outcomes {
    fn add(&mut self, position: (i32, i64), outcome: Outcome) {
        if self.uncommitted.len() >= UNCOMMITTED_MAX
            && let Some((_, oldest)) = self.uncommitted.pop_first()
        {
            oldest.count_in(&mut self.counts);
        }
        self.uncommitted.entry(position).or_insert(outcome);
    }
}

impl Outcome {
    fn count_in(self, counts: &mut ReplayCounts) {
        match self {
            Outcome::Delivered => counts.written += 1,
            Outcome::Rejected => counts.rejected += 1,
            Outcome::Duplicate => counts.duplicates += 1,
        }
    }
}

/// The offset range of a replay.
struct ReplayBounds {
    /// The end offset (exclusive) of each partition. Later records are left for the next replay.
    ends: Offsets,
    /// The offset after the last record read before the end offset.
    read: Offsets,
}

impl ReplayBounds {
    /// Returns whether `offset` is before the end offset, and if so marks it as read.
    fn admit(&mut self, partition: &TopicPartition, offset: i64) -> bool {
        let is_before = self.ends.get(partition).is_some_and(|end| offset < *end);
        if is_before {
            match self.read.get_mut(partition) {
                Some(read) => *read = offset + 1,
                None => _ = self.read.insert(partition.clone(), offset + 1),
            }
        }
        is_before
    }

    /// Marks a partition as fully read. Lowers its end offset, because retention or compaction may have removed the
    /// last records and the replay must not wait for them.
    fn finish_partition(&mut self, partition: &TopicPartition) {
        if let Some(end) = self.ends.get_mut(partition) {
            match self.read.get(partition) {
                Some(read) => *end = *read,
                None => _ = self.ends.remove(partition),
            }
        }
    }
}

impl Replay {
    /// Creates a replay of all records before `ends`.
    pub fn new(queue: String, connector: String, group: String, topic: Option<String>, ends: Offsets) -> Self {
        let remaining = watch::channel(ends.keys().cloned().collect()).0;
        let bounds = Mutex::new(ReplayBounds { ends, read: Offsets::new() });
        let (seen, outcomes) = Default::default();
        Replay {
            queue,
            connector,
            group,
            group_offsets: None,
            topic,
            since: None,
            spans: None,
            bounds,
            remaining,
            seen,
            outcomes,
        }
    }

    /// Skips the records whose timestamp is before `since`.
    #[must_use]
    pub fn since(self, since: Option<i64>) -> Self {
        Replay { since, ..self }
    }

    /// Skips the records outside these spans, if there are any.
    #[must_use]
    pub fn within(self, spans: Option<Vec<QueueSpan>>) -> Self {
        Replay { spans, ..self }
    }

    /// Makes the task commit through this handle.
    #[must_use]
    pub fn committing_to(self, group_offsets: Arc<dyn CommittedOffsets>) -> Self {
        Replay { group_offsets: Some(group_offsets), ..self }
    }

    /// Returns the outcomes of all records before the `committed` offsets.
    pub fn counts(&self, committed: &Offsets) -> ReplayCounts {
        let Outcomes { uncommitted, counts } = &mut *self.outcomes.lock();
        for (TopicPartition { partition, .. }, offset) in committed {
            let settled = uncommitted.extract_if((*partition, i64::MIN)..(*partition, *offset), |_, _| true);
            settled.for_each(|(_, outcome)| outcome.count_in(counts));
        }
        *counts
    }

    /// Records that the record at this position in the queue has failed again.
    pub(super) fn mark_rejected(&self, partition: &TopicPartition, offset: i64) {
        if let Some(outcome) = self.outcomes.lock().uncommitted.get_mut(&(partition.partition, offset)) {
            *outcome = Outcome::Rejected;
        }
    }

    /// Returns the end offset (exclusive) of each partition to replay. These are lower than the offsets passed to
    /// [`Replay::new`] if records have since been removed from the queue.
    pub fn ends(&self) -> Offsets {
        self.bounds().ends.clone()
    }

    fn bounds(&self) -> MutexGuard<'_, ReplayBounds> {
        self.bounds.lock()
    }

    /// Waits until the task's `put` has accepted all records. They may not be durable yet.
    pub async fn wait_until_put(&self) {
        // `self` owns the sender, so the wait can only end when the set is empty.
        let _ = self.remaining.subscribe().wait_for(BTreeSet::is_empty).await;
    }

    /// Records that the task has accepted everything before these offsets.
    pub(super) fn mark_put(&self, offsets: &Offsets) {
        let bounds = self.bounds();
        let is_remaining = |partition: &TopicPartition| offsets.get(partition) < bounds.ends.get(partition);
        self.remaining.send_if_modified(|remaining| {
            let before = remaining.len();
            remaining.retain(is_remaining);
            remaining.len() < before
        });
    }

    /// Removes records that were added to the queue after the replay started.
    pub(super) fn truncate_to_ends(&self, read: &mut ReadBatch) {
        let ReadBatch { partitions, records, ends, .. } = read;
        let mut bounds = self.bounds();
        let mut past_end = BTreeSet::new();
        records.retain(|record| {
            let is_before = bounds.admit(&partitions[record.partition_index as usize], record.offset);
            if !is_before {
                past_end.insert(record.partition_index);
            }
            is_before
        });
        past_end.into_iter().for_each(|index| bounds.finish_partition(&partitions[index as usize]));
        for (partition, position) in ends.iter() {
            if bounds.ends.get(partition).is_some_and(|end| *position >= *end) {
                bounds.finish_partition(partition);
            }
        }
    }

    /// Removes duplicates, records of other connectors and records that are not selected. Fails if the original topic
    /// of a record is unknown, because many sinks choose their table or file by the topic.
    pub(super) fn filter_records(&self, read: &mut ReadBatch) -> Result<(), Failure> {
        let ReadBatch { partitions, records, .. } = read;
        let (mut seen, mut outcomes) = (self.seen.lock(), self.outcomes.lock());
        let mut without_origin = None;
        records.retain(|record| {
            let dead_letter = DeadLetterHeaders::parse(&record.headers);
            let partition = &partitions[record.partition_index as usize];
            if !dead_letter.may_belong_to(&self.connector) || !self.selects(partition, record) {
                return false;
            }
            let position = (partition.partition, record.offset);
            if self.topic.is_none() && dead_letter.replay_origin().is_none() {
                without_origin.get_or_insert(position);
            }
            let is_first = is_first_copy(&mut seen, &self.origin(partition, record), record, position);
            outcomes.add(position, if is_first { Outcome::Delivered } else { Outcome::Duplicate });
            is_first
        });
        let Some((partition, offset)) = without_origin else { return Ok(()) };
        let message = format!(
            "the record at offset {offset} of {}-{partition} has no header with its original topic; if all such \
             records came from one topic, specify it for the replay",
            self.queue
        );
        Err(Failure::from_message(Phase::Consume, message))
    }

    fn selects(&self, partition: &TopicPartition, record: &ConsumerRecord) -> bool {
        let contains = |span: &QueueSpan| span.contains(partition.partition, record);

        self.since.is_none_or(|since| record.timestamp >= since)
            && self.spans.as_ref().is_none_or(|spans| spans.iter().any(contains))
    }

    /// Returns the position with which the sink sees a dead letter.
    pub(super) fn origin(&self, queue_partition: &TopicPartition, record: &ConsumerRecord) -> Origin {
        DeadLetterHeaders::parse(&record.headers).replay_origin().unwrap_or_else(|| {
            let topic = self.topic.as_deref().unwrap_or(&queue_partition.topic);
            let partition = TopicPartition::new(topic, queue_partition.partition);

            Origin { partition, offset: record.offset, is_queue_position: true }
        })
    }

    /// Returns the original partition and the original record.
    pub(super) fn restore(
        &self,
        queue_partition: &TopicPartition,
        record: &ConsumerRecord,
    ) -> (TopicPartition, ConsumerRecord) {
        let dead_letter = DeadLetterHeaders::parse(&record.headers);
        let Origin { partition: origin, offset, .. } = self.origin(queue_partition, record);
        let restored = ConsumerRecord {
            partition_index: record.partition_index,
            offset,
            timestamp: record.timestamp,
            timestamp_type: record.timestamp_type,
            key: record.key.clone(),
            value: record.value.clone(),
            headers: dead_letter.original_headers().to_vec(),
        };
        (origin, restored)
    }
}

/// Returns whether this is the first copy of the record. A record that is re-read at the same position still counts as
/// the first. The hash includes the content, because a recreated topic has different records at the same offsets.
fn is_first_copy(
    seen: &mut HashMap<u64, (i32, i64)>,
    origin: &Origin,
    record: &ConsumerRecord,
    position: (i32, i64),
) -> bool {
    let mut hasher = DefaultHasher::new();
    (&origin.partition, origin.offset, record.timestamp, &record.key, &record.value).hash(&mut hasher);
    if seen.len() >= SEEN_MAX {
        seen.clear();
    }
    *seen.entry(hasher.finish()).or_insert(position) == position
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use connect_api::TimestampType;
    use connect_backend::Header;

    use super::*;

    fn dlq_partition(partition: i32) -> TopicPartition {
        TopicPartition::new("dlq", partition)
    }

    fn own_header() -> Header {
        ("h".into(), None)
    }

    /// Returns a dead letter that `connector` wrote for the record at `original_offset` of `orders-3`.
    fn dead_letter(offset: i64, original_offset: i64, connector: &str) -> ConsumerRecord {
        let header = |name: &str, value: String| -> Header {
            (format!("__connect.errors.{name}").into(), Some(Bytes::from(value)))
        };
        let context = [
            ("topic", "orders".to_owned()),
            ("partition", "3".to_owned()),
            ("offset", original_offset.to_string()),
            ("connector.name", connector.to_owned()),
        ];
        ConsumerRecord {
            partition_index: 0,
            offset,
            timestamp: 99,
            timestamp_type: TimestampType::CreateTime,
            key: None,
            value: Some(Bytes::from_static(b"{broken")),
            headers: std::iter::once(own_header()).chain(context.map(|(name, value)| header(name, value))).collect(),
        }
    }

    fn replay(topic: Option<&str>) -> Replay {
        let ends = Offsets::from([(dlq_partition(0), 9), (dlq_partition(1), 2)]);
        Replay::new("dlq".into(), "sink".into(), "group".into(), topic.map(str::to_owned), ends)
    }

    #[test]
    fn restores_the_original_record() {
        let (origin, restored) = replay(None).restore(&dlq_partition(0), &dead_letter(5, 41, "sink"));
        assert_eq!((origin, restored.offset, restored.timestamp), (TopicPartition::new("orders", 3), 41, 99));
        assert_eq!((restored.headers, restored.value.as_deref()), (vec![own_header()], Some(&b"{broken"[..])));
        let without_context = ConsumerRecord { headers: Vec::new(), ..dead_letter(5, 41, "sink") };
        let (origin, restored) = replay(Some("orders")).restore(&dlq_partition(1), &without_context);
        assert_eq!((origin, restored), (TopicPartition::new("orders", 1), without_context));
    }

    #[test]
    fn replays_own_records_once_up_to_the_end_offset() {
        let replay = replay(None);
        let other_content = ConsumerRecord { value: None, ..dead_letter(6, 41, "sink") };
        let records = vec![
            dead_letter(3, 40, "sink"),
            dead_letter(4, 41, "other"),
            dead_letter(5, 41, "sink"),
            other_content,
            dead_letter(7, 41, "sink"),
            dead_letter(9, 42, "sink"),
        ];
        // A failed flush causes the records to be read again.
        for _ in 0..2 {
            let mut read =
                ReadBatch { partitions: vec![dlq_partition(0)], records: records.clone(), ..ReadBatch::default() };
            replay.truncate_to_ends(&mut read);
            assert_eq!(read.records.len(), 5);
            replay.filter_records(&mut read).unwrap();
            assert_eq!(read.records.iter().map(|record| record.offset).collect::<Vec<_>>(), [3, 5, 6]);
            replay.mark_rejected(&dlq_partition(0), 5);
        }
        let counts = |committed| replay.counts(&Offsets::from([(dlq_partition(0), committed)]));
        assert_eq!(counts(5), ReplayCounts { written: 1, rejected: 0, duplicates: 0 });
        assert_eq!(counts(9), ReplayCounts { written: 2, rejected: 1, duplicates: 1 });
    }

    #[test]
    fn older_records_are_left_out_and_an_unknown_origin_is_an_error() {
        let filter = |replay: &Replay| {
            let old = ConsumerRecord { timestamp: 98, ..dead_letter(3, 40, "sink") };
            let records = vec![old, ConsumerRecord { headers: Vec::new(), ..dead_letter(4, 41, "sink") }];
            let mut read = ReadBatch { partitions: vec![dlq_partition(0)], records, ..ReadBatch::default() };
            replay.filter_records(&mut read).map(|()| read.records.iter().map(|it| it.offset).collect::<Vec<_>>())
        };
        assert_eq!(filter(&replay(Some("orders")).since(Some(99))), Ok(vec![4]));
        assert!(filter(&replay(None)).unwrap_err().message.contains("offset 4 of dlq-0"));
    }

    #[tokio::test]
    async fn replay_ends_when_all_partitions_are_put() {
        let replay = replay(None);
        replay.mark_put(&Offsets::from([(dlq_partition(0), 9)]));
        replay.mark_put(&Offsets::from([(dlq_partition(1), 1)]));
        assert!(!replay.remaining.borrow().is_empty());
        replay.mark_put(&Offsets::from([(dlq_partition(1), 2)]));
        replay.wait_until_put().await;
    }

    #[tokio::test]
    async fn replay_does_not_wait_for_deleted_records() {
        let replay = replay(None);
        let read = |records: &[i64], end| {
            let records = records.iter().map(|offset| dead_letter(*offset, 41, "sink")).collect();
            replay.truncate_to_ends(&mut ReadBatch {
                partitions: vec![dlq_partition(0)],
                records,
                ends: vec![(dlq_partition(1), end)],
                ..ReadBatch::default()
            });
        };
        // The first fetch may not return all records.
        read(&[5], 1);
        assert_eq!(replay.ends(), Offsets::from([(dlq_partition(0), 9), (dlq_partition(1), 2)]));
        // One partition has lost its last record, and the other has lost all of them.
        read(&[6, 9], 2);
        assert_eq!(replay.ends(), Offsets::from([(dlq_partition(0), 7)]));
        replay.mark_put(&Offsets::from([(dlq_partition(0), 7), (dlq_partition(1), 0)]));
        replay.wait_until_put().await;
    }
}
