//! Applies retention and compaction to the embedded store, and removes the data of deleted topics. The unit of storage
//! is a row, which is a batch of records from one partition.
//!
//! The work is split into small steps. Each step reads on the cleanup thread and submits the resulting change (an
//! [`Effect`]) to the writer thread, so an append waits for at most one step.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::engine::Engine;
use super::meta::{Effect, Partition, PartitionRef};
use super::planner::Command;
use super::policy::{CleanupPolicy, OffsetMap, compact_rows};
use super::wire::{Row, WireError};
use crate::rules::now_ms;
use crate::{BackendError, Isolation, Result};

/// How often all partitions are checked. Matches Kafka's `log.cleaner.backoff.ms`.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(15);
/// Maximum number of rows removed in one retention or purge step.
const STEP_ROWS: usize = 64;
/// Bytes of rows that one compaction step reads and writes.
const STEP_BYTES: usize = 1 << 20;
/// Maximum size of the offset map in one compaction pass. Additional keys are handled in further passes.
const MAX_OFFSET_MAP_BYTES: usize = 32 << 20;

/// Determines when a partition is compacted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CompactionMode {
    /// Compact when the uncompacted share of the partition reaches `min.cleanable.dirty.ratio`.
    AsConfigured,
    /// Compact whenever the partition has any uncompacted data.
    Forced,
}

/// Runs the cleanup of one store.
#[derive(Debug, Default)]
pub(super) struct LogCleaner {
    stopping: Mutex<bool>,
    stop_requested: Condvar,
    /// Held during a cleanup run, so that runs do not overlap.
    run_lock: Mutex<()>,
}

impl LogCleaner {
    /// Signals the thread to exit after the current step.
    pub(super) fn stop(&self) {
        *self.stopping.lock() = true;
        self.stop_requested.notify_all();
    }

    fn is_stopping(&self) -> bool {
        *self.stopping.lock()
    }

    /// The main loop of the cleanup thread.
    pub(super) fn run_until_stopped(&self, engine: &Engine) {
        let mut stopping = self.stopping.lock();
        while !*stopping {
            if self.stop_requested.wait_for(&mut stopping, CLEANUP_INTERVAL).timed_out() {
                drop(stopping);
                if let Err(error) = self.run(engine, now_ms(), CompactionMode::AsConfigured) {
                    tracing::warn!("log cleanup failed; retrying in {} s: {error}", CLEANUP_INTERVAL.as_secs());
                }
                stopping = self.stopping.lock();
            }
        }
    }

    /// Cleans every partition once. A failure in one partition does not stop the others. Returns the first error.
    pub(super) fn run(&self, engine: &Engine, now: i64, mode: CompactionMode) -> Result<()> {
        let _run_guard = self.run_lock.lock();
        let mut outcome = Ok(());
        for (partition_ref, config) in all_partitions(engine) {
            outcome = outcome.and(self.clean_partition(engine, &partition_ref, &config, now, mode));
        }
        let deleted_topic_ids: Vec<u64> = engine.view().meta.deleted.keys().copied().collect();
        for id in deleted_topic_ids {
            outcome = outcome.and(self.purge_deleted_topic(engine, id));
        }
        outcome
    }

    fn clean_partition(
        &self,
        engine: &Engine,
        partition_ref: &PartitionRef,
        config: &BTreeMap<String, String>,
        now: i64,
        mode: CompactionMode,
    ) -> Result<()> {
        let policy = CleanupPolicy::parse(&partition_ref.topic, config)?;
        self.apply_retention(engine, partition_ref, &policy, now)?;
        self.compact(engine, partition_ref, &policy, now, mode)
    }

    /// Removes the oldest rows until none is left that exceeds the retention limits.
    fn apply_retention(
        &self,
        engine: &Engine,
        partition_ref: &PartitionRef,
        policy: &CleanupPolicy,
        now: i64,
    ) -> Result<()> {
        // Read only one row at first: if the oldest row has not expired, there is no work.
        let mut max_rows = 1;
        while !self.is_stopping() {
            let Some(partition) = partition_snapshot(engine, partition_ref) else { return Ok(()) };
            let row_infos = engine.read(|store| {
                store.row_infos(
                    partition_ref.topic_id,
                    partition_ref.partition,
                    partition.start,
                    partition.end,
                    max_rows,
                )
            })?;
            let consumed = if policy.consumed_retention_ms < 0 { 0 } else { consumed_offset(engine, partition_ref) };
            let expired = &row_infos[..policy.count_expired_rows(&partition, &row_infos, consumed, now)];
            let Some(last_expired) = expired.last() else { return Ok(()) };
            let bytes = expired.iter().map(|info| info.bytes).sum();
            let rows = expired.iter().map(|info| info.base).collect();
            self.submit(
                engine,
                Effect::Truncated {
                    partition_ref: partition_ref.clone(),
                    start: last_expired.next_offset,
                    rows,
                    bytes,
                },
            )?;
            max_rows = STEP_ROWS;
        }
        Ok(())
    }

    /// Runs compaction passes until nothing more can be compacted.
    fn compact(
        &self,
        engine: &Engine,
        partition_ref: &PartitionRef,
        policy: &CleanupPolicy,
        now: i64,
        mode: CompactionMode,
    ) -> Result<()> {
        while policy.compact && !self.is_stopping() {
            let Some(partition) = partition_snapshot(engine, partition_ref) else { return Ok(()) };
            let should_compact = policy.is_dirty(&partition) || mode == CompactionMode::Forced;
            if !should_compact || partition.cleaned >= partition.end(Isolation::ReadCommitted) {
                return Ok(());
            }
            let (offset_map, pass_end) = self.build_offset_map(engine, partition_ref, &partition, policy, now)?;
            if pass_end <= partition.cleaned {
                return Ok(());
            }
            self.rewrite(engine, partition_ref, &partition, policy, now, &offset_map, pass_end)?;
        }
        Ok(())
    }

    /// Scans the uncompacted rows and returns the latest offset of each key, along with the offset where the scan
    /// stopped. The scan stops at the first row within the compaction lag, at the last stable offset, or when the map
    /// is full.
    fn build_offset_map(
        &self,
        engine: &Engine,
        partition_ref: &PartitionRef,
        partition: &Partition,
        policy: &CleanupPolicy,
        now: i64,
    ) -> Result<(OffsetMap, i64)> {
        let (mut offset_map, mut pass_end) = (OffsetMap::default(), partition.cleaned);
        let last_stable_offset = partition.end(Isolation::ReadCommitted);
        while !self.is_stopping() {
            let rows = engine.read(|store| {
                store.rows(partition_ref.topic_id, partition_ref.partition, pass_end, last_stable_offset, STEP_BYTES)
            })?;
            if rows.is_empty() {
                return Ok((offset_map, last_stable_offset));
            }
            for row in rows {
                let is_full = offset_map.bytes() >= MAX_OFFSET_MAP_BYTES;
                if is_full || policy.is_within_compaction_lag(row.header.max_timestamp, now) {
                    return Ok((offset_map, pass_end));
                }
                if !partition.hides_transaction(row.header.transaction, Isolation::ReadCommitted) {
                    offset_map.add_row(&row).map_err(|error| corrupt_row_error(partition_ref, &row, &error))?;
                }
                pass_end = row.next_offset();
            }
        }
        Ok((offset_map, partition.cleaned))
    }

    /// Replaces all rows below `pass_end` with their compacted form.
    #[allow(clippy::too_many_arguments)] // a parameter struct for a single call site would only repeat these names
    fn rewrite(
        &self,
        engine: &Engine,
        partition_ref: &PartitionRef,
        partition: &Partition,
        policy: &CleanupPolicy,
        now: i64,
        offset_map: &OffsetMap,
        pass_end: i64,
    ) -> Result<()> {
        let (mut from, mut clean_bytes) = (partition.start, 0);
        loop {
            if self.is_stopping() {
                return Ok(());
            }
            let rows = engine.read(|store| {
                store.rows(partition_ref.topic_id, partition_ref.partition, from, pass_end, STEP_BYTES)
            })?;
            let Some(newest) = rows.last() else { break };
            from = newest.next_offset();
            let compacted = compact_rows(&rows, partition, offset_map, policy, now);
            let compacted = compacted.map_err(|error| corrupt_row_error(partition_ref, &rows[0], &error))?;
            let size = |rows: &[Row]| rows.iter().map(|row| row.bytes.len() as u64).sum::<u64>();
            clean_bytes += compacted.as_deref().map_or(size(&rows), size);
            if let Some(added) = compacted {
                let removed_bytes = size(&rows);
                let removed = rows.iter().map(|row| row.base).collect();
                let effect = Effect::Rewritten {
                    partition_ref: partition_ref.clone(),
                    removed,
                    removed_bytes,
                    added,
                    cleaned: None,
                };
                self.submit(engine, effect)?;
            }
        }
        // A final effect changes no rows and only records how far the pass got.
        let cleaned = Some((pass_end, clean_bytes));
        let (removed, added) = (Vec::new(), Vec::new());
        self.submit(
            engine,
            Effect::Rewritten { partition_ref: partition_ref.clone(), removed, removed_bytes: 0, added, cleaned },
        )
    }

    /// Removes the rows of a deleted topic.
    fn purge_deleted_topic(&self, engine: &Engine, id: u64) -> Result<()> {
        while !self.is_stopping() {
            let (rows, bytes) = engine.read(|store| store.remaining_rows(id, STEP_ROWS))?;
            let last = rows.len() < STEP_ROWS;
            self.submit(engine, Effect::TopicPurged { id, rows, bytes, last })?;
            if last {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Submits an effect to the writer thread and waits until it is stored.
    fn submit(&self, engine: &Engine, effect: Effect) -> Result<()> {
        let stored = engine.queue_command(|reply| Command::Cleanup { effect, reply })?.blocking_recv();
        stored.unwrap_or_else(|_| Err(BackendError::Fatal("the store's writer thread has exited".into())))
    }
}

fn all_partitions(engine: &Engine) -> Vec<(PartitionRef, BTreeMap<String, String>)> {
    let view = engine.view();
    let mut all_partitions = Vec::new();
    for (name, topic) in &view.meta.topics {
        for partition in 0..topic.partitions.len() as i32 {
            all_partitions
                .push((PartitionRef { topic: Arc::clone(name), topic_id: topic.id, partition }, topic.config.clone()));
        }
    }
    all_partitions
}

fn partition_snapshot(engine: &Engine, partition_ref: &PartitionRef) -> Option<Partition> {
    engine.view().meta.resolve(partition_ref).cloned()
}

/// Returns the lowest offset that a group has committed in the partition, or 0 if there is none.
fn consumed_offset(engine: &Engine, partition_ref: &PartitionRef) -> i64 {
    let name = partition_ref.name();

    engine.view().meta.groups.values().filter_map(|offsets| offsets.get(&name).copied()).min().unwrap_or(0)
}

fn corrupt_row_error(partition_ref: &PartitionRef, row: &Row, error: &WireError) -> BackendError {
    BackendError::Rejected(format!(
        "the stored records of {} are corrupt starting at offset {}: {error}",
        partition_ref.name(),
        row.base
    ))
}
