//! Reads offset ranges of topics, up to their current end offsets.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use connect_backend::{ConsumerRecord, ReadBatch, RecordReader, StartOffset, TopicAdmin, TopicPartition};

/// Maximum number of records per read.
const MAX_RECORDS_PER_READ: usize = 1000;
/// Maximum wait of one read.
const READ_WAIT: Duration = Duration::from_secs(1);
/// How long to wait for any response from the brokers.
const BROKER_TIMEOUT: Duration = Duration::from_secs(30);

/// The half-open offset range `from..to` of a partition.
#[derive(Debug)]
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
    reader: &dyn RecordReader,
    topic: &str,
) -> Result<Option<Vec<OffsetRange>>> {
    let Some(description) = admin.find_topics(&[topic.to_owned()]).await?.remove(topic) else { return Ok(None) };
    let partitions: Vec<_> =
        (0..description.partitions).map(|partition| TopicPartition::new(topic, partition)).collect();
    let beginnings = reader.beginning_offsets(&partitions, BROKER_TIMEOUT).await?;
    let ends = reader.end_offsets(&partitions, BROKER_TIMEOUT).await?;
    let bounds = beginnings.into_iter().zip(ends);
    Ok(Some(
        partitions.into_iter().zip(bounds).map(|(partition, (from, to))| OffsetRange { partition, from, to }).collect(),
    ))
}

/// Passes the records in `ranges` to `visit` until it returns `false`.
pub async fn read(
    reader: &mut dyn RecordReader,
    ranges: &[OffsetRange],
    mut visit: impl FnMut(&TopicPartition, &ConsumerRecord) -> Result<bool>,
) -> Result<()> {
    let ranges = || ranges.iter().filter(|range| range.from < range.to);
    let starts: Vec<_> = ranges().map(|range| (range.partition.clone(), StartOffset::At(range.from))).collect();
    let mut remaining: BTreeMap<_, _> = ranges().map(|range| (range.partition.clone(), range.to)).collect();
    reader.assign(&starts)?;
    let (mut batch, mut last_response_at) = (ReadBatch::default(), Instant::now());
    while !remaining.is_empty() {
        reader.read(&mut batch, MAX_RECORDS_PER_READ, READ_WAIT).await?;
        if !batch.records.is_empty() || !batch.ends.is_empty() {
            last_response_at = Instant::now();
        }
        ensure!(
            last_response_at.elapsed() < BROKER_TIMEOUT,
            "no response from any broker for {} s",
            BROKER_TIMEOUT.as_secs()
        );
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
