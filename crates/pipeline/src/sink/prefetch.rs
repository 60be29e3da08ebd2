//! Reads and converts a sink's next batch while `put` is waiting, typically for a server. "Packed" records are still
//! serialized, for a task that converts them itself in another process.
//!
//! The task's offsets advance only for records that have been put, so prefetched records can be dropped at any time as
//! long as the reader delivers them again. The reader's position is after the prefetched batches:
//!
//! * A rewind, a failed flush or a lost position makes the reader seek and redeliver those partitions. Their prefetched
//!   records are dropped first; see [`Prefetcher::forget`].
//! * The records of closed partitions are dropped in the same way.
//! * A partition paused by the task, or a record that cannot be converted, invalidates the batch. The reader seeks back
//!   for the whole batch, but only when that batch is next. An earlier seek would discard the current batch, which may
//!   be waiting for a retry with the same records.
//!
//! A sink prefetches only if all of these hold:
//!
//! * It has no rate limit and no consumer interceptors.
//! * It does not send its records to another process just to convert or transform them.
//! * The first bad record fails its task. Other sinks handle records individually and filter out those they have
//!   already skipped.
//!
//! Several batches of packed records may be prefetched, because a round trip to the task's process takes longer than a
//! fast `put`; see [`PackedPut`](super::PackedPut).

use std::collections::VecDeque;
use std::pin::pin;

use connect_api::{SinkTaskContext, TopicPartition};
use futures_util::FutureExt;

use super::batch_records::BatchRecords;
use super::batch_stats::BatchStats;
use super::partitions::AssignedPartitions;
use super::progress::SinkProgress;
use crate::control::{Control, Directive};
use crate::convert::SinkConverter;
use crate::remote_chain::Chain;
use crate::yielding::yield_stealable;
use connect_backend::{PackedRecords, ReadBatch, WeightLimit};

/// A packed `put` is "offered" extra batches, which it may put in the same round trip as the current one. These are
/// their maximum number and total size. Twice as much is prefetched, so that the next `put` can be offered the same
/// amount.
const OFFERED_BATCHES_MAX: usize = 8;
const OFFERED_BYTES_MAX: usize = 512 << 10;

/// Reads and holds the prefetched batches of a sink task.
#[derive(Default)]
pub(super) struct Prefetcher {
    /// The maximum number of records per batch. `None` disables prefetching.
    max_records: Option<usize>,
    /// Whether to prefetch during the current batch's `put`.
    is_due: bool,
    /// Whether the last prefetched batch had to be read again. If so, prefetching is skipped for one batch, because
    /// seeking back repeatedly would cost more than prefetching saves.
    was_discarded: bool,
    read: ReadBatch,
    batches: VecDeque<PrefetchedBatch>,
    /// The last records put, whose allocations are reused.
    spare: BatchRecords,
    /// Is told about each converted batch.
    context: Option<SinkTaskContext>,
}

/// A prefetched batch.
struct PrefetchedBatch {
    stats: BatchStats,
    contents: BatchRecords,
    /// Whether this batch and all later ones must be read again when it is next.
    is_invalid: bool,
}

impl PrefetchedBatch {
    fn can_be_offered(&self) -> bool {
        !self.is_invalid && !self.contents.packed.is_empty()
    }
}

impl Prefetcher {
    pub(super) fn new(max_records: Option<usize>) -> Self {
        Prefetcher { max_records, ..Prefetcher::default() }
    }

    /// Sets the batch that reads fill, and with it their limit.
    pub(super) fn reading_into(self, read: ReadBatch) -> Self {
        Prefetcher { read, ..self }
    }

    pub(super) fn limit(&mut self) -> &mut Option<WeightLimit> {
        &mut self.read.limit
    }

    pub(super) fn notifying(self, context: SinkTaskContext) -> Self {
        Prefetcher { context: Some(context), ..self }
    }

    /// Decides whether to prefetch during the `put` of a new current batch.
    pub(super) fn on_new_batch(&mut self, stats: &BatchStats) {
        let was_discarded = std::mem::take(&mut self.was_discarded);
        self.is_due = self.is_lagging(stats) && !was_discarded;
    }

    /// Returns whether a batch is at least half full, which suggests that the sink is lagging. For a sink that keeps
    /// up, prefetching would only add latency and produce more batches.
    fn is_lagging(&self, stats: &BatchStats) -> bool {
        self.max_records.is_some_and(|max| stats.is_heavy || stats.records >= max.div_ceil(2))
    }

    /// Returns the batches that may be put immediately after the current one.
    pub(super) fn ready_packed_batches(&self) -> Vec<Vec<PackedRecords>> {
        let mut bytes = 0;
        let fits = |batch: &&PrefetchedBatch| {
            bytes += batch.contents.packed_bytes();
            batch.can_be_offered() && bytes <= OFFERED_BYTES_MAX
        };
        self.batches
            .iter()
            .take(OFFERED_BATCHES_MAX)
            .take_while(fits)
            .map(|batch| batch.contents.packed.clone())
            .collect()
    }

    /// Returns whether prefetching another batch is worthwhile.
    fn should_prefetch_more(&self) -> bool {
        let Some(last) = self.batches.back() else { return true };
        let bytes: usize = self.batches.iter().map(|batch| batch.contents.packed_bytes()).sum();
        self.batches.iter().all(PrefetchedBatch::can_be_offered)
            && self.is_lagging(&last.stats)
            && self.batches.len() < 2 * OFFERED_BATCHES_MAX
            && bytes < 2 * OFFERED_BYTES_MAX
    }

    /// Awaits `put`, prefetching the next batches concurrently if it does not complete immediately.
    pub(super) async fn prefetch_during<T>(
        &mut self,
        put: impl Future<Output = T>,
        converter: &mut Chain<SinkConverter>,
        partitions: &mut AssignedPartitions,
        control: &Control,
    ) -> T {
        let mut put = pin!(put);
        // Prefetch only once per batch. When `put` is retried, the next batch is already available.
        if std::mem::take(&mut self.is_due) {
            tokio::select! {
                biased;
                output = &mut put => return output,
                () = self.fill_batches(converter, partitions, control) => {}
            }
        }
        put.await
    }

    /// Prefetches batches from the records that are already available. Cancel-safe.
    async fn fill_batches(
        &mut self,
        converter: &mut Chain<SinkConverter>,
        partitions: &mut AssignedPartitions,
        control: &Control,
    ) {
        let Some(max_records) = self.max_records else { return };
        match converter {
            Chain::Local(local) if local.takes_batches() => return,
            // Let the request to the server go out first. The future that sends it may be in this thread's LIFO slot,
            // which other Tokio threads cannot steal from.
            Chain::Local(_) => yield_stealable().await,
            // No yield is needed, because this task's `put` writes to its process directly.
            Chain::InTask => {}
            Chain::Remote(_) => return,
        }
        while self.should_prefetch_more() {
            if control.directive() != Directive::Run || !partitions.read_ahead(&mut self.read, max_records).await {
                return;
            }
            let stats = BatchStats::from_batch(&self.read, |partition| partitions.known_end(partition));
            if stats.is_empty() {
                return self.drop_spare();
            }
            let (phase, mut contents) = (&control.phase, std::mem::take(&mut self.spare));
            // Conversion is synchronous for the two kinds of converter that get here, so one poll completes it.
            let converted = phase.run_nested(|| contents.fill(converter, &mut self.read, phase).now_or_never());
            // After a conversion error, the batch is read again without prefetching, which reports the error unless it
            // was transient.
            let is_invalid = !matches!(converted, Some(Ok(())));
            if let Some(context) = self.context.as_ref().filter(|_| !is_invalid) {
                context.notify_prefetch(&contents.records);
            }
            self.batches.push_back(PrefetchedBatch { stats, contents, is_invalid });
        }
    }

    /// Clears the spare records, which would otherwise pin their payloads while the sink is idle.
    pub(super) fn drop_spare(&mut self) {
        self.spare.clear();
    }

    pub(super) fn has_batch(&self) -> bool {
        !self.batches.is_empty()
    }

    /// Moves the first prefetched batch into `contents`, replacing the records that were put. Returns `None` if the
    /// batches must be read again.
    pub(super) fn take_batch(
        &mut self,
        contents: &mut BatchRecords,
        progress: &mut SinkProgress,
    ) -> Option<BatchStats> {
        if let Some(next) = self.batches.pop_front_if(|next| !next.is_invalid) {
            self.spare = std::mem::replace(contents, next.contents);
            return Some(next.stats);
        }
        self.was_discarded = true;
        contents.clear();
        for PrefetchedBatch { stats, .. } in self.batches.drain(..) {
            progress.schedule_seek(stats.offsets.into_keys().chain(stats.ends.into_keys()));
        }
        None
    }

    /// Invalidates the batches that contain records of partitions paused by the task.
    pub(super) fn pause(&mut self, partitions: &[TopicPartition]) {
        for batch in &mut self.batches {
            batch.is_invalid |= partitions.iter().any(|partition| batch.stats.offsets.contains_key(partition));
        }
    }

    /// Drops the records of partitions that were closed or repositioned.
    pub(super) fn forget(&mut self, partitions: &[TopicPartition]) {
        self.batches.retain_mut(|PrefetchedBatch { stats, contents, .. }| {
            stats.forget(partitions);
            contents.forget(partitions);
            !stats.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefetch_is_limited_by_count_and_size() {
        let prefetched_and_offered = |bytes: usize| {
            let mut prefetcher = Prefetcher::new(Some(1));
            let partition = TopicPartition::new("t", 0);
            let run = PackedRecords { partition, offsets: 0..=0, count: 1, size: bytes, block: vec![0; bytes].into() };
            while prefetcher.should_prefetch_more() {
                let contents = BatchRecords { packed: vec![run.clone()], ..BatchRecords::default() };
                let stats = BatchStats { records: 1, ..BatchStats::default() };
                prefetcher.batches.push_back(PrefetchedBatch { stats, contents, is_invalid: false });
            }
            (prefetcher.batches.len(), prefetcher.ready_packed_batches().len())
        };
        assert_eq!([1, 200 << 10, 512 << 10, 8 << 20].map(prefetched_and_offered), [(16, 8), (6, 2), (2, 1), (1, 0)]);
    }

    #[test]
    fn sink_without_lag_does_not_prefetch() {
        let is_due = |max_records, count| {
            let mut prefetcher = Prefetcher::new(max_records);
            prefetcher.on_new_batch(&BatchStats { records: count, ..BatchStats::default() });
            prefetcher.is_due
        };
        assert_eq!([0, 1, 249, 250, 500].map(|count| is_due(Some(500), count)), [false, false, false, true, true]);
        assert_eq!([0, 1].map(|count| is_due(Some(1), count)), [false, true]);
        assert!(!is_due(None, 500));
    }
}
