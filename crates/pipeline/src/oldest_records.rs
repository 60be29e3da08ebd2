//! Reads the timestamp of the oldest unwritten record of lagging sinks, for their lag in seconds.
//!
//! The records are read with the sinks' own consumer settings, because the worker itself may not be allowed to read
//! their topics. The reader is not shared with running tasks, so it cannot slow them down. A read that ends
//! before the end of its partition has met an open transaction.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use connect_api::sink::Offsets;
use connect_api::{Condition, TopicPartition};
use futures_util::{StreamExt, stream};
use tokio::time::Instant;

use crate::delivery::{time_left, with_deadline};
use connect_backend::{Backend, BackendError, ClientSettings, Isolation, ReadBatch, RecordReader, StartOffset};
use connect_metrics::{OldestRecord, TaskMetrics};

/// How long all reads of one refresh may take. The next refresh starts with other partitions.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(6);

/// How long to wait for the partitions that are read together.
const ROUND_TIMEOUT: Duration = Duration::from_secs(3);

/// The maximum number of readers that are open at a time.
const READERS_MAX: usize = 4;

/// The maximum number of records per read.
const READ_RECORDS_MAX: usize = 1000;

/// Only the first record is needed, so fetch little and do not read ahead.
const READER_SETTINGS: [(&str, &str); 5] = [
    ("max.partition.fetch.bytes", "65536"),
    ("fetch.min.bytes", "1"),
    ("fetch.wait.max.ms", "50"),
    ("fetch.queue.backoff.ms", "20"),
    ("queued.min.messages", "1"),
];

/// The key of the condition that names the partitions with an open transaction.
const OPEN_TRANSACTION: &str = "worker.open transaction";

/// How many partitions that condition names.
const NAMED_PARTITIONS_MAX: usize = 5;

/// The settings with which a sink reads its topics.
pub type SinkReaderSettings = (Arc<ClientSettings>, Isolation);

/// For each partition and offset to read from, the tasks that want the result.
type Lookups = BTreeMap<TopicPartition, BTreeMap<i64, Vec<Arc<TaskMetrics>>>>;

/// Reads the records whose age the tasks need to know, and reports them to the tasks' metrics. `ends` are the high
/// watermarks from before this call.
pub(super) async fn date_unwritten_records(
    backend: &dyn Backend,
    tasks: Vec<(SinkReaderSettings, Arc<TaskMetrics>)>,
    ends: &Offsets,
) {
    let mut groups: Vec<(SinkReaderSettings, Lookups)> = Vec::new();
    let mut undated = Vec::new();
    for (settings, task) in tasks {
        let partitions = task.undated_records();
        undated.push((task.clone(), Vec::from_iter(partitions.iter().map(|(partition, _)| partition.clone()))));
        for (partition, from) in partitions {
            let index = groups.iter().position(|(known, _)| *known == settings).unwrap_or_else(|| {
                groups.push((settings.clone(), Lookups::new()));
                groups.len() - 1
            });
            groups[index].1.entry(partition).or_default().entry(from).or_default().push(task.clone());
        }
    }
    // If time runs out, it must not always be the same sinks that miss their turn.
    fastrand::shuffle(&mut groups);
    let deadline = Instant::now() + TOTAL_TIMEOUT;
    let mut reads = Vec::new();
    for (settings, lookups) in groups {
        reads.push(async move {
            if let Some(Err(error)) = with_deadline(deadline, read_all(backend, settings, lookups, deadline)).await {
                tracing::debug!(%error, "cannot read the timestamps of unwritten records");
            }
        });
    }
    stream::iter(reads).buffer_unordered(READERS_MAX).collect::<()>().await;

    for (task, partitions) in undated {
        let held_back = partitions.into_iter().filter_map(|partition| {
            let oldest = task.oldest_record(&partition).filter(|oldest| oldest.timestamp.is_none())?;
            (oldest.offset < *ends.get(&partition)?).then_some((partition, oldest.offset))
        });

        match open_transaction_condition(held_back.collect()) {
            Some(condition) => task.health().set(OPEN_TRANSACTION, condition),
            None => task.health().clear(OPEN_TRANSACTION),
        }
    }
}

/// `held_back` has the first offset of each partition's oldest open transaction.
fn open_transaction_condition(held_back: Offsets) -> Option<Condition> {
    let named =
        held_back.iter().take(NAMED_PARTITIONS_MAX).map(|(partition, at)| format!("{partition} from offset {at}"));
    let named = named.collect::<Vec<_>>().join(", ");
    let others = if held_back.len() > NAMED_PARTITIONS_MAX { " and of other partitions" } else { "" };

    (!held_back.is_empty()).then(|| {
        Condition::info(format!(
            "an open transaction holds back the records of {named}{others}; they are read when it ends. If it hangs, \
             find and abort it with kafka-transactions.sh"
        ))
    })
}

/// A reader has one position in each partition, so sinks at different offsets of a partition take turns.
async fn read_all(
    backend: &dyn Backend,
    (settings, isolation): SinkReaderSettings,
    mut lookups: Lookups,
    deadline: Instant,
) -> Result<(), BackendError> {
    if Instant::now() >= deadline {
        return Ok(());
    }
    let mut settings = ClientSettings::clone(&settings);
    settings.extend(READER_SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let mut reader = backend.reader(&settings, isolation)?;
    while !lookups.is_empty() {
        let mut round = BTreeMap::new();
        lookups.retain(|partition, offsets| {
            let next = offsets.keys().nth(fastrand::usize(..offsets.len())).copied();
            round.extend(next.and_then(|from| offsets.remove_entry(&from)).map(|lookup| (partition.clone(), lookup)));
            !offsets.is_empty()
        });
        read_round(&mut *reader, round).await?;
    }
    Ok(())
}

/// Reads the first record of each partition.
async fn read_round(
    reader: &mut dyn RecordReader,
    mut pending: BTreeMap<TopicPartition, (i64, Vec<Arc<TaskMetrics>>)>,
) -> Result<(), BackendError> {
    let starts: Vec<_> =
        pending.iter().map(|(partition, (from, _))| (partition.clone(), StartOffset::At(*from))).collect();
    reader.assign(&starts)?;
    let (deadline, mut batch) = (Instant::now() + ROUND_TIMEOUT, ReadBatch::default());
    while !pending.is_empty() && Instant::now() < deadline {
        match reader.read(&mut batch, READ_RECORDS_MAX, time_left(deadline)).await {
            Ok(()) => {}
            // Retention has deleted records that a sink never wrote. Its oldest record is the first one that is left.
            Err(BackendError::OffsetOutOfRange(_)) => {
                let partitions: Vec<_> = pending.keys().cloned().collect();
                let beginnings = reader.beginning_offsets(&partitions, time_left(deadline)).await?;
                let starts = pending.iter().zip(beginnings);
                let starts = starts.map(|((partition, (from, _)), first)| (partition.clone(), first.max(*from)));
                reader.seek(&starts.collect::<Vec<_>>()).await?;
                continue;
            }
            Err(error) => return Err(error),
        }
        let records =
            batch.records.iter().map(|record| (batch.partition(record), record.offset, Some(record.timestamp)));
        let ends = batch.ends.iter().map(|(partition, end)| (partition, *end, None));
        let mut done = Vec::new();
        for (partition, offset, timestamp) in records.chain(ends) {
            let Some((from, tasks)) = pending.remove(partition) else { continue };
            tasks.iter().for_each(|task| task.set_oldest_record(partition, OldestRecord { from, offset, timestamp }));
            done.push(partition.clone());
        }
        if !done.is_empty() {
            reader.remove(&done)?;
        }
    }
    Ok(())
}
