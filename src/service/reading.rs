//! Reads offset ranges of topics, up to their current end offsets.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use connect_backend::{BackendError, ConsumerRecord, ReadBatch, RecordReader, StartOffset, TopicAdmin, TopicPartition};

/// Maximum number of records per read.
const MAX_RECORDS_PER_READ: usize = 1000;
/// Maximum wait of one read.
const READ_WAIT: Duration = Duration::from_secs(1);
/// How long to wait for any response from the brokers.
pub const BROKER_TIMEOUT: Duration = Duration::from_secs(30);

/// The half-open offset range `from..to` of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetRange {
    pub partition: TopicPartition,
    pub from: i64,
    pub to: i64,
}

impl OffsetRange {
    /// Returns the part of the range that starts at `offset`.
    pub fn starting_at(self, offset: i64) -> OffsetRange {
        OffsetRange { from: self.from.max(offset), ..self }
    }
}

/// Returns the full offset range of each partition, or `None` if the topic does not exist.
pub async fn topic_ranges(
    admin: &dyn TopicAdmin,
    reader: &mut dyn RecordReader,
    topic: &str,
) -> Result<Option<Vec<OffsetRange>>, BackendError> {
    let Some(found) = admin.find_topics(&[topic.to_owned()]).await?.remove(topic) else { return Ok(None) };
    partition_ranges(reader, partitions_of(topic, found.partitions).collect()).await.map(Some)
}

pub fn partitions_of(topic: &str, count: i32) -> impl Iterator<Item = TopicPartition> {
    (0..count).map(move |partition| TopicPartition::new(topic, partition))
}

/// Returns the full offset range of each partition.
pub async fn partition_ranges(
    reader: &mut dyn RecordReader,
    partitions: Vec<TopicPartition>,
) -> Result<Vec<OffsetRange>, BackendError> {
    let beginnings = reader.beginning_offsets(&partitions, BROKER_TIMEOUT).await?;
    let ends = reader.end_offsets(&partitions, BROKER_TIMEOUT).await?;
    let bounds = beginnings.into_iter().zip(ends);
    Ok(partitions.into_iter().zip(bounds).map(|(partition, (from, to))| OffsetRange { partition, from, to }).collect())
}

/// Passes the records in `ranges` to `visit` until it returns `false`.
pub async fn read<E: From<BackendError>>(
    reader: &mut dyn RecordReader,
    ranges: &[OffsetRange],
    mut visit: impl FnMut(&TopicPartition, &ConsumerRecord) -> Result<bool, E>,
) -> Result<(), E> {
    let (mut starts, mut remaining) = (Vec::new(), BTreeMap::new());
    for OffsetRange { partition, from, to } in ranges.iter().filter(|range| range.from < range.to) {
        starts.push((partition.clone(), StartOffset::At(*from)));
        remaining.insert(partition.clone(), *to);
    }
    reader.assign(&starts)?;
    let (mut batch, mut last_response_at) = (ReadBatch::default(), Instant::now());
    while !remaining.is_empty() {
        reader.read(&mut batch, MAX_RECORDS_PER_READ, READ_WAIT).await?;
        if !batch.records.is_empty() || !batch.ends.is_empty() {
            last_response_at = Instant::now();
        }
        if last_response_at.elapsed() >= BROKER_TIMEOUT {
            let reason = format!("no response from any broker for {} s", BROKER_TIMEOUT.as_secs());
            return Err(BackendError::Retriable(reason).into());
        }
        for record in &batch.records {
            let partition = batch.partition(record);
            if remaining.get(partition).is_some_and(|end| record.offset < *end) && !visit(partition, record)? {
                return Ok(());
            }
        }
        remaining.retain(|partition, end| {
            // Check the reader's position rather than the last record's offset, because a transaction marker may follow
            // the last record.
            let is_at_end = batch.ends.iter().any(|(ended, _)| ended == partition);
            !is_at_end && reader.position(partition).is_none_or(|position| position < *end)
        });
    }
    Ok(())
}
