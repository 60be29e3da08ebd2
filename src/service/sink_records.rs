//! Reads a few records from a sink's topics with the sink's own client settings, for the tap and for dry runs. No offset
//! is committed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use connect_api::{Props, Record, SchemaAndValue, TopicPartition, Value};
use tokio::time::{Instant, timeout};

use super::context::BROKER_TIMEOUT;
use super::errors::{broker_error, redact_secrets};
use super::{HerderError, HerderResult, RequestContext};
use crate::runtime::clients;
use crate::runtime::limits::{TopicLimits, TopicUse};
use connect_backend::{Backend, BackendError, ConsumerRecord, ReadBatch, RecordReader, StartOffset};
use connect_pipeline::{BlockRows, TopicSubscription, consumed_record};

/// The number of partitions that are searched for records.
const PARTITIONS_MAX: usize = 1000;

/// The number of records per read.
const RECORDS_PER_READ: usize = 100;

/// The size of the records that are kept from one read of a topic's ends.
const RECORDS_BYTES_MAX: usize = 32 << 20;

/// The number of rows at the end of a block that stand for it.
const ROWS_PER_BLOCK: usize = 20;

/// The time limit for finding and reading the newest records.
const NEWEST_TIMEOUT: Duration = Duration::from_secs(8);

/// The number of topics whose ACLs are checked if there are no records.
const RIGHTS_CHECKS_MAX: usize = 20;

/// How far from its end a topic is searched for a sample. Its last offsets may be tombstones and transaction markers.
const SAMPLE_OFFSETS: i64 = 8;

/// The number of samples of each topic. The newest one may be a delete event, which shows no columns.
const SAMPLES_PER_TOPIC: usize = 2;

/// The offsets to read from each partition.
pub(super) type OffsetRanges = BTreeMap<TopicPartition, Range<i64>>;

impl RequestContext {
    /// Opens a reader like the one that a sink's tasks use. References in `connector` must be resolved.
    pub(super) fn sink_reader(&self, name: &str, connector: &Props) -> HerderResult<Box<dyn RecordReader>> {
        let invalid = |error: String| redact_secrets(HerderError::BadRequest(error));
        let consumer = clients::sink_consumer(&self.deps.config, name, connector);
        let consumer = consumer.map_err(|error| invalid(error.to_string()))?;
        let reader = self.consumer_backend(connector)?.shared_reader(&consumer.settings, consumer.isolation);
        reader.map_err(|error| invalid(format!("cannot create a consumer: {error}")))
    }

    /// Returns up to `limit` raw records from the ends of a sink's partitions, oldest first.
    pub(super) async fn newest_records(
        &self,
        name: &str,
        connector: &Props,
        limit: usize,
    ) -> HerderResult<Vec<Record>> {
        self.sample_records(name, connector, limit, 0).await
    }

    /// Like [`Self::newest_records`], but adds samples of each of the first `topics_max` topics that have records.
    pub(super) async fn sample_records(
        &self,
        name: &str,
        connector: &Props,
        limit: usize,
        topics_max: usize,
    ) -> HerderResult<Vec<Record>> {
        let topics = TopicSubscription::from_props(connector);
        let topics = topics.map_err(|error| redact_secrets(HerderError::BadRequest(error.to_string())))?;
        let listed = if let TopicSubscription::Listed(names) = &topics { names.as_slice() } else { &[] };
        let limits = TopicLimits::of(&self.deps.config, name);
        listed.iter().try_for_each(|topic| limits.check(topic, TopicUse::Read))?;
        let backend = self.reachable_consumer_backend(connector).await?;
        let mut reader = self.sink_reader(name, connector)?;
        let mut records = Vec::new();
        let read = async {
            let topics = self.subscribed_topics(name, &*backend, &topics).await?;
            let partitions =
                topics.iter().flat_map(|(topic, count)| (0..*count).map(|at| TopicPartition::new(&**topic, at)));
            let mut partitions: Vec<_> = partitions.collect();
            // A topic with many partitions must not crowd out the others.
            partitions.sort_by_key(|partition| partition.partition);
            partitions.truncate(PARTITIONS_MAX);
            if partitions.is_empty() {
                return Ok(());
            }
            let beginnings = reader.beginning_offsets(&partitions, BROKER_TIMEOUT).await?;
            let ends = reader.end_offsets(&partitions, BROKER_TIMEOUT).await?;
            let logs = partitions.into_iter().zip(beginnings.into_iter().zip(ends).map(|(first, end)| first..end));
            let ranges = sample_ranges(logs.collect(), limit, topics_max);
            read_ranges(&mut *reader, ranges, BROKER_TIMEOUT, &mut records).await?;
            if records.is_empty() { check_read_rights(&*backend, listed).await } else { Ok(()) }
        };
        match timeout(NEWEST_TIMEOUT, read).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                return Err(redact_secrets(match broker_error(&error, "cannot read the connector's topics") {
                    // For example, the connector's login may not read them.
                    HerderError::Internal(message) => HerderError::BadRequest(message),
                    transient => transient,
                }));
            }
            Err(_) => return Err(HerderError::Unavailable("timed out reading the connector's topics".to_owned())),
        }

        Ok(keep_newest(records, limit, if topics_max > 0 { SAMPLES_PER_TOPIC } else { 0 }))
    }
}

/// Fails if the principal may not read a topic. Nothing else shows that for a topic without records.
async fn check_read_rights(backend: &dyn Backend, topics: &[String]) -> Result<(), BackendError> {
    for topic in topics.iter().take(RIGHTS_CHECKS_MAX) {
        if backend.admin().topic_rights(topic).await.is_ok_and(|rights| rights.is_some_and(|rights| !rights.read)) {
            return Err(BackendError::Rejected(format!("the principal needs an ACL that allows Read on {topic}")));
        }
    }

    Ok(())
}

/// Spreads `limit` records over the ends of the partitions that have any.
fn newest_ranges(mut logs: OffsetRanges, limit: usize) -> OffsetRanges {
    logs.retain(|_, offsets| !offsets.is_empty());
    // Read twice as many offsets, because every other one may be a transaction marker.
    let share = 2 * limit.div_ceil(logs.len().max(1)) as i64;
    logs.into_iter().take(limit).map(|(partition, log)| (partition, log.start.max(log.end - share)..log.end)).collect()
}

/// Extends [`newest_ranges`] by the end of one partition of each of the first `topics_max` topics that have records.
fn sample_ranges(logs: OffsetRanges, limit: usize, topics_max: usize) -> OffsetRanges {
    let mut ranges = newest_ranges(logs.clone(), limit);

    let mut topics = BTreeSet::new();
    let sampled = logs.into_iter().filter(|(partition, log)| !log.is_empty() && topics.insert(partition.topic.clone()));

    for (partition, log) in sampled.take(topics_max) {
        let start = log.start.max(log.end - SAMPLE_OFFSETS);
        let range = ranges.entry(partition).or_insert(start..log.end);
        range.start = range.start.min(start);
    }

    ranges
}

/// Returns the newest `limit` records, and each topic's newest `per_topic` records that have a value, oldest first.
fn keep_newest(mut records: Vec<Record>, limit: usize, per_topic: usize) -> Vec<Record> {
    records.sort_by_key(|record| record.timestamp);

    let mut values_by_topic = BTreeMap::new();
    let mut kept = Vec::new();

    for record in records.into_iter().rev() {
        let has_value = !matches!(record.value.value, Value::Null);
        let values = values_by_topic.entry(record.topic.clone()).or_insert(0_usize);
        *values += usize::from(has_value);

        if kept.len() < limit || (has_value && *values <= per_topic) {
            kept.push(record);
        }
    }

    kept.reverse();
    kept
}

/// Appends the raw records in these ranges to `records`, as far as they arrive within `wait`. If they are too large,
/// the first ones are dropped.
pub(super) async fn read_ranges(
    reader: &mut dyn RecordReader,
    mut ranges: OffsetRanges,
    wait: Duration,
    records: &mut Vec<Record>,
) -> Result<(), BackendError> {
    let starts = ranges.iter().map(|(partition, offsets)| (partition.clone(), StartOffset::At(offsets.start)));
    reader.assign(&starts.collect::<Vec<_>>())?;
    let (deadline, mut batch) = (Instant::now() + wait, ReadBatch::default());
    while !ranges.is_empty() && Instant::now() < deadline {
        reader.read(&mut batch, RECORDS_PER_READ, deadline.saturating_duration_since(Instant::now())).await?;
        for record in &batch.records {
            let partition = batch.partition(record);
            if ranges.get(partition).is_some_and(|offsets| offsets.contains(&record.offset)) {
                let rows = last_rows(partition, record);
                let shown = rows.as_deref().unwrap_or(std::slice::from_ref(record));
                records.extend(shown.iter().map(|record| consumed_record(partition, record)));
            }
        }
        drop_excess(records, RECORDS_BYTES_MAX);
        let is_done = |partition: &TopicPartition, offsets: &mut Range<i64>| {
            reader.position(partition).is_some_and(|position| position >= offsets.end)
        };
        let done: Vec<_> = ranges.extract_if(.., is_done).map(|(partition, _)| partition).collect();
        if !done.is_empty() {
            reader.remove(&done)?;
        }
    }
    Ok(())
}

/// Returns the last rows of a block as events, or `None` if the record is not an intact block.
fn last_rows(partition: &TopicPartition, record: &ConsumerRecord) -> Option<Vec<ConsumerRecord>> {
    let mut rows = BlockRows::of_consumed(partition, record)?.ok()?;

    rows.serialize_from(rows.count().saturating_sub(ROWS_PER_BLOCK), RECORDS_BYTES_MAX)
}

/// Drops raw records from the front until the rest has at most `bytes_max` bytes. The last one always stays.
fn drop_excess(records: &mut Vec<Record>, bytes_max: usize) {
    let size = |data: &SchemaAndValue| match &data.value {
        Value::Bytes(bytes) => bytes.len(),
        _ => 0,
    };

    let mut bytes = 0;
    let fitting = records.iter().rev().take_while(|record| {
        let headers = record.headers.iter().map(|header| &header.value);
        bytes += [&record.key, &record.value].into_iter().chain(headers).map(size).sum::<usize>();
        bytes <= bytes_max
    });

    let excess = records.len().saturating_sub(fitting.count().max(1));
    records.drain(..excess);
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn every_topic_is_sampled() {
        let logs = [("a", 0, 0), ("b", 0, 30), ("b", 1, 30), ("c", 0, 0), ("c", 1, 3), ("d", 0, 30)];
        let logs = logs.map(|(topic, partition, end)| (TopicPartition::new(topic, partition), 0..end));
        let expected = [(TopicPartition::new("b", 0), 22..30), (TopicPartition::new("c", 1), 0..3)];
        assert_eq!(sample_ranges(logs.into(), 1, 2), OffsetRanges::from(expected));

        let record = |topic: &str| Record::new(topic, SchemaAndValue::new(None, Bytes::from_static(b"1")));
        let mut records = Vec::from(["a", "a", "b", "b", "b"].map(record));
        records.insert(2, Record::new("a", SchemaAndValue::NULL));
        assert_eq!(keep_newest(records, 2, 1), ["a", "b", "b"].map(record));
    }

    #[test]
    fn newest_records_that_fit_are_kept() {
        let record = |topic: &str| Record::new(topic, SchemaAndValue::new(None, Bytes::from_static(b"12345")));

        for (bytes_max, kept) in [(15, "abc"), (14, "bc"), (1, "c")] {
            let mut records = Vec::from(["a", "b", "c"].map(record));
            drop_excess(&mut records, bytes_max);

            assert_eq!(records.iter().map(|record| &*record.topic).collect::<String>(), kept);
        }
    }
}
