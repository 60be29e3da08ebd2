//! Tracks which of a task's records the target cluster has stored. This yields the offset syncs and the metrics.
//!
//! Records are tracked in *runs* of consecutive offsets from one partition, so the cost per record is a few additions.
//! A task that copies whole batches has no runs in flight: its position moves only when a batch is stored.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, UNIX_EPOCH};

use connect_api::{Acknowledgements, Backlog, Metric, PluginMetrics, RecordMetadata, TopicPartition};
use connect_backend::ConsumerRecord;
use parking_lot::{Mutex, MutexGuard};

use crate::formats::{OffsetSync, SyncDetails, SyncKind, SyncRecord, TopicIds};
use crate::now_ms;
use crate::policy::ReplicationPolicy;
use crate::translation::{Reports, Sampler};

/// The maximum number of runs. The worker never reports a record that a transformation dropped, so some runs never end.
/// Forgetting a run can only cost an offset sync.
const RUNS_MAX: usize = 1 << 16;
/// The maximum number of offset syncs that wait for the producer. Beyond it, only each partition's latest is kept.
const QUEUED_SYNCS_MAX: usize = 10_000;

// Each metric is a name and a help text.
const TASK_LAG_RECORDS: (&str, &str) =
    ("kafka_connect_source_task_lag_records", "Offsets in the source partitions that the task has not copied yet.");
const TASK_LAG_SECONDS: (&str, &str) = (
    "kafka_connect_source_task_lag_seconds",
    "Approximate age of the oldest record that the task has not copied, or 0 if there is none.",
);
const DATA_LOSSES: (&str, &str) = (
    "kafka_connect_mirror_data_losses_total",
    "Times that a source partition was found truncated, deleted or recreated.",
);
const LAG_RECORDS: (&str, &str) = (
    "kafka_connect_mirror_lag_records",
    "Offsets in the source partition that the target has not stored. The end offsets are refreshed every 5 s. With \
     transformations or errors.tolerance=all, a record counts as stored once it has been read.",
);
const RECORDS: (&str, &str) = ("kafka_connect_mirror_records_total", "Records that the target cluster has stored.");
const LATENCY: (&str, &str) = (
    "kafka_connect_mirror_replication_latency_ms",
    "Time from the timestamp of a recent record until the target cluster stored it, in milliseconds.",
);

struct Run {
    /// The sequence number of the first record, as in [`Acknowledgements`].
    first_number: u64,
    first_offset: i64,
    /// The timestamp of the first record.
    timestamp: i64,
    partition: usize,
    ids: TopicIds,
    length: u32,
    unacknowledged: u32,
}

#[derive(Default)]
struct PartitionProgress {
    /// The next offset to read.
    next: Option<i64>,
    /// The end offset in the source cluster.
    end: Option<i64>,
    /// The approximate timestamp of the record at `next`, if there is known to be one.
    next_timestamp: Option<i64>,
    in_flight: u64,
    stored: u64,
    latency_ms: Option<i64>,
    /// The topics that the next records are read from and meant for.
    ids: TopicIds,
    sampler: Sampler,
    /// The value of `stored` when a suspension was last queued.
    stored_at_suspension: Option<u64>,
}

pub struct Progress {
    partitions: Vec<PartitionProgress>,
    /// The runs in the order of their numbers, from the oldest that has an unacknowledged record.
    runs: VecDeque<Run>,
    next_number: u64,
    /// The number of records between offset syncs, or `None` if offset syncs are disabled.
    sync_spacing: Option<i64>,
    /// The offset syncs to write, each after the index of its partition.
    pub syncs: VecDeque<(usize, SyncRecord)>,
    reports: Reports,
    /// Whether the offset syncs topic is told about skipped records.
    pub records_skips: bool,
    pub data_losses: u64,
}

impl Progress {
    /// Registers records of one partition, in the order in which the task returns them.
    pub fn add(&mut self, partition: usize, records: &[ConsumerRecord]) {
        let state = &mut self.partitions[partition];
        for run in records.chunk_by(|one, next| one.offset + 1 == next.offset) {
            let (first, last, length) = (&run[0], &run[run.len() - 1], run.len() as u32);
            let (first_number, first_offset, timestamp) = (self.next_number, first.offset, first.timestamp);
            self.runs.push_back(Run {
                first_number,
                first_offset,
                timestamp,
                partition,
                ids: state.ids,
                length,
                unacknowledged: length,
            });
            self.next_number += u64::from(length);
            state.in_flight += u64::from(length);
            (state.next, state.next_timestamp) = (Some(last.offset + 1), Some(last.timestamp));
        }
        for run in self.runs.drain(..self.runs.len().saturating_sub(RUNS_MAX)) {
            self.partitions[run.partition].in_flight -= u64::from(run.unacknowledged);
        }
    }

    /// Notes that the batches with these offsets were read. `oldest_timestamp` is from the first unstored batch.
    pub fn add_fetched(&mut self, partition: usize, offsets: Range<i64>, oldest_timestamp: i64) {
        let state = &mut self.partitions[partition];

        state.next.get_or_insert(offsets.start);
        state.end = state.end.max(Some(offsets.end));
        state.next_timestamp = Some(oldest_timestamp);
    }

    /// Registers a stored batch. Its records have the source offsets in `runs`, and consecutive remote offsets.
    pub fn add_stored(
        &mut self,
        partition: usize,
        runs: &[Range<i64>],
        remote_offset: Option<i64>,
        timestamp: i64,
        now_ms: i64,
    ) {
        let state = &mut self.partitions[partition];
        state.stored += runs.iter().map(|run| run.start.abs_diff(run.end)).sum::<u64>();
        state.latency_ms = (timestamp >= 0).then(|| now_ms - timestamp);
        state.next = runs.last().map(|run| run.end).or(state.next);
        state.next_timestamp = Some(timestamp);

        let Some((spacing, remote_offset)) = self.sync_spacing.zip(remote_offset) else { return };
        self.reports.begin_next();
        for (upstream, downstream) in runs.iter().cloned().flatten().zip(remote_offset..) {
            let is_due = state.sampler.add(OffsetSync { upstream, downstream }, state.ids, &mut self.reports, spacing);
            if is_due && self.syncs.len() < QUEUED_SYNCS_MAX {
                self.syncs.extend(state.sampler.take_syncs().map(|sync| (partition, sync)));
            }
        }
    }

    /// Sets the topic IDs for the offset syncs of the records that are added from now on.
    pub fn set_topic_ids(&mut self, partition: usize, ids: TopicIds) {
        self.partitions[partition].ids = ids;
    }

    /// Sets the offset at which the remote partition ended when the task started.
    pub fn set_remote_end(&mut self, partition: usize, end: i64) {
        self.partitions[partition].sampler.set_remote_end(end);
    }

    /// Returns the [position](SyncKind::Position) of a partition that the task has read beyond its last copy.
    pub fn position(&self, partition: usize) -> Option<SyncRecord> {
        let state = &self.partitions[partition];
        let has_read = state.stored > 0 || state.in_flight > 0;

        state.sampler.position(state.next.filter(|_| has_read)?, state.ids)
    }

    /// Sets the position of a partition whose next record is not known.
    pub fn set_position(&mut self, partition: usize, next: Option<i64>) {
        let state = &mut self.partitions[partition];
        (state.next, state.next_timestamp) = (next, None);
    }

    pub fn set_end(&mut self, partition: usize, end: Option<i64>, now_ms: i64) {
        let state = &mut self.partitions[partition];
        state.end = end;
        if end > state.next {
            state.next_timestamp.get_or_insert(now_ms);
        }
    }

    /// Returns how many records of a partition the target cluster has stored in this run of the task.
    pub fn stored(&self, partition: usize) -> u64 {
        self.partitions[partition].stored
    }

    /// Returns how many offsets of a partition were known to exist and have not been read.
    pub fn unread(&self, partition: usize) -> Option<u64> {
        let state = &self.partitions[partition];
        Some(state.end?.saturating_sub(state.next?).max(0).unsigned_abs())
    }

    /// Queues an offset sync for the last stored record of each partition, so that a group which has consumed
    /// everything is translated to the end.
    pub fn queue_pending_syncs(&mut self) {
        for (index, state) in self.partitions.iter_mut().enumerate() {
            if self.syncs.len() < QUEUED_SYNCS_MAX {
                self.syncs.extend(state.sampler.take_syncs().map(|sync| (index, sync)));
            }
        }
    }

    /// Queues the record which states that a partition is suspended, unless the last one still holds.
    pub fn queue_suspension(&mut self, partition: usize) {
        let state = &mut self.partitions[partition];
        if state.stored_at_suspension.replace(state.stored) == Some(state.stored) {
            return;
        }

        let sync = OffsetSync { upstream: state.next.unwrap_or_default(), downstream: 0 };
        let suspension = SyncRecord { sync, details: None, kind: SyncKind::Suspension };

        // A pending offset sync goes first, because it would end the suspension.
        let records = state.sampler.take_syncs().chain([suspension]);
        self.syncs.extend(records.map(|record| (partition, record)));
    }

    /// Ends the tracking of records with increasing numbers. A record without metadata was skipped.
    fn finish(
        &mut self,
        records: impl Iterator<Item = (u64, Option<RecordMetadata>)>,
        ids: &[TopicPartition],
        now_ms: i64,
    ) {
        let contains = |run: &Run, number: u64| number.wrapping_sub(run.first_number) < u64::from(run.length);
        let mut index = 0;
        let mut last_skips = BTreeMap::new();
        self.reports.begin_next();
        for (number, metadata) in records {
            if !self.runs.get(index).is_some_and(|run| contains(run, number)) {
                index = self.runs.partition_point(|run| run.first_number <= number).saturating_sub(1);
            }
            let Some(run) = self.runs.get_mut(index).filter(|run| contains(run, number)) else { continue };
            let state = &mut self.partitions[run.partition];
            run.unacknowledged -= 1;
            state.in_flight -= 1;
            let upstream = run.first_offset + (number - run.first_number) as i64;
            let Some(metadata) = metadata else {
                last_skips.insert(run.partition, (upstream, run.ids));
                continue;
            };
            state.stored += 1;
            state.latency_ms = (run.timestamp >= 0).then(|| now_ms - run.timestamp);
            // An offset in another partition, where a transformation has sent the record, would be mistranslated.
            let is_usable = metadata.partition == ids[run.partition].partition && metadata.offset >= 0;
            let Some(spacing) = self.sync_spacing.filter(|_| is_usable) else { continue };
            let copy = OffsetSync { upstream, downstream: metadata.offset };
            let is_due = state.sampler.add(copy, run.ids, &mut self.reports, spacing);
            if is_due && self.syncs.len() < QUEUED_SYNCS_MAX {
                self.syncs.extend(state.sampler.take_syncs().map(|sync| (run.partition, sync)));
            }
        }
        while self.runs.pop_front_if(|run| run.unacknowledged == 0).is_some() {}

        if self.records_skips && self.syncs.len() < QUEUED_SYNCS_MAX {
            self.syncs.extend(last_skips.into_iter().map(|(partition, (upstream, ids))| {
                let (sync, details) =
                    (OffsetSync { upstream, downstream: 0 }, SyncDetails { ids, ..Default::default() });
                (partition, SyncRecord { sync, details: Some(details), kind: SyncKind::Skip })
            }));
        }
    }
}

/// The progress of a task, shared with the worker and with the task's monitor.
pub struct SharedProgress {
    /// The task's partitions, sorted. Everything else refers to a partition by its index in this list.
    pub ids: Vec<TopicPartition>,
    pub policy: ReplicationPolicy,
    /// Whether the worker reports every record. If not, a record counts as copied once it has been read.
    reports_all: bool,
    progress: Mutex<Progress>,
}

impl SharedProgress {
    pub fn new(
        ids: Vec<TopicPartition>,
        policy: ReplicationPolicy,
        sync_spacing: Option<i64>,
        reports_all: bool,
    ) -> Self {
        let partitions = ids.iter().map(|_| PartitionProgress::default()).collect();
        let (runs, syncs, reports) = Default::default();
        let progress = Progress {
            partitions,
            runs,
            next_number: 0,
            sync_spacing,
            syncs,
            reports,
            records_skips: false,
            data_losses: 0,
        };
        SharedProgress { ids, policy, reports_all, progress: Mutex::new(progress) }
    }

    pub fn lock(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock()
    }

    /// Returns the records that have not been copied, once that is known for some partition.
    pub fn backlog(&self) -> Option<Backlog> {
        let (records, oldest) = self.task_lag(&self.lock())?;
        let backlog = Backlog::default().with_records(records);

        Some(oldest.map_or(backlog, |at| backlog.with_oldest(UNIX_EPOCH + Duration::from_millis(at.unsigned_abs()))))
    }

    fn partition_lag(&self, progress: &Progress, index: usize) -> Option<u64> {
        let in_flight = if self.reports_all { progress.partitions[index].in_flight } else { 0 };

        Some(progress.unread(index)? + in_flight)
    }

    /// Returns the number of records that have not been copied, and the timestamp of the oldest.
    fn task_lag(&self, progress: &Progress) -> Option<(u64, Option<i64>)> {
        let lags = (0..self.ids.len()).filter_map(|index| self.partition_lag(progress, index));
        let records = lags.reduce(u64::saturating_add)?;

        let in_flight = progress.runs.front().filter(|_| self.reports_all).map(|run| run.timestamp);
        let behind = progress.partitions.iter().enumerate().filter(|(index, _)| progress.unread(*index) > Some(0));
        let timestamps = behind.filter_map(|(_, state)| state.next_timestamp).chain(in_flight);

        Some((records, timestamps.filter(|at| *at >= 0).min()))
    }

    fn metrics(&self, now_ms: i64) -> Vec<Metric> {
        let gauge = |(name, help), value: f64| Metric::gauge(name, help, value);
        let counter = |(name, help), value: u64| Metric::counter(name, help, value as f64);
        let progress = self.lock();
        let mut metrics = vec![counter(DATA_LOSSES, progress.data_losses)];
        for (index, (id, state)) in self.ids.iter().zip(&progress.partitions).enumerate() {
            let values = [
                self.partition_lag(&progress, index).map(|lag| gauge(LAG_RECORDS, lag as f64)),
                Some(counter(RECORDS, state.stored)),
                state.latency_ms.map(|latency| gauge(LATENCY, latency.max(0) as f64)),
            ];
            let with_labels =
                |metric: Metric| metric.with("topic", &*id.topic).with("partition", id.partition.to_string());
            metrics.extend(values.into_iter().flatten().map(with_labels));
        }
        let task_lag = self.task_lag(&progress);
        drop(progress);

        if let Some((total, oldest)) = task_lag {
            let age_ms = oldest.map_or(0, |timestamp| (now_ms - timestamp).max(0));
            metrics.extend([gauge(TASK_LAG_RECORDS, total as f64), gauge(TASK_LAG_SECONDS, age_ms as f64 / 1000.0)]);
        }
        let (source, target) = (&self.policy.source_alias, &self.policy.target_alias);
        metrics.into_iter().map(|metric| metric.with("source", source).with("target", target)).collect()
    }
}

impl Acknowledgements for SharedProgress {
    fn acknowledged(&self, records: &[(u64, RecordMetadata)]) {
        self.lock().finish(records.iter().map(|(number, metadata)| (*number, Some(*metadata))), &self.ids, now_ms());
    }

    fn left_out(&self, records: &[u64]) {
        self.lock().finish(records.iter().map(|number| (*number, None)), &self.ids, now_ms());
    }
}

impl PluginMetrics for SharedProgress {
    fn read(&self) -> Vec<Metric> {
        self.metrics(now_ms())
    }
}

#[cfg(test)]
mod tests;
