//! Manages the partitions that a sink task reads: adding and removing them, seeking, and recovering from a "lost
//! position", which is a read position that is no longer in the partition's log.
//!
//! There are no rebalances. Adding or removing a partition does not interrupt the others.

use connect_api::TopicPartition;
use connect_api::sink::SinkRequests;
use connect_api::tables::{Difference, MarkCause, TableReporter};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

use super::backoff::BrokerBackoff;
use super::discovery::MISSING_TOPIC_INTERVAL;
use super::progress::SinkProgress;
use super::start_offsets::{LogBound, NO_RESET_HINT, OffsetReset, StartOffsetResolver};
use crate::control::Control;
use crate::failure::Failure;
use crate::phase::Phase;
use crate::task_partitions::PartitionSelector;
use connect_backend::{BackendError, ReadBatch, RecordReader, StartOffset};

/// The reason why nothing can be read yet.
#[derive(Debug)]
pub(super) enum ReadBlocker {
    /// The brokers did not respond.
    NoResponse(String),
    /// The request failed, possibly because a partition was deleted.
    MaybeDeleted(String),
    /// A position is no longer in the log.
    LostPosition,
    /// A lost position has resolved itself. The runner waits briefly, so that it cannot spin if the error recurs.
    BriefPause,
}

/// A position that is no longer in the log.
struct LostPosition {
    /// The reader's error.
    reason: String,
    /// Whether the reader reported an out-of-range offset. Only then is `auto.offset.reset` applied. After a
    /// truncation, other partitions may be out of range because they are truncated too. They must not be reset, but
    /// rewound to their own truncation points once the reader reports those.
    is_out_of_range: bool,
    /// Whether a topic discovery has finished since the error. If the cause was a recreated topic, the discovery closes
    /// its partitions, and no reset is needed.
    discovery_done: bool,
    /// When to check again. `None` means immediately.
    check_at: Option<Instant>,
}

/// The partitions that a sink task reads.
pub(super) struct AssignedPartitions {
    reader: Box<dyn RecordReader>,
    start_offsets: StartOffsetResolver,
    pub(super) progress: SinkProgress,
    lost_position: Option<LostPosition>,
    /// Truncations that the reader has reported but that have not been handled yet, with the truncation point if it is
    /// known.
    pending_truncations: BTreeMap<TopicPartition, Option<i64>>,
    /// Truncations that have been handled, each with the first offset whose record may have changed. The runner takes
    /// them and discards what it remembers about those records.
    truncation_points: Vec<(TopicPartition, i64)>,
    /// Where reading continues for each lost position. The runner passes them on to the task.
    pub(super) resets: Vec<(TopicPartition, i64)>,
    /// An error from prefetching, saved because the reader reports it only once.
    prefetch_error: Option<BackendError>,
    /// The offsets that resets have skipped. The runner reports them.
    pub(super) gaps: Vec<(TopicPartition, Range<i64>)>,
}

fn consume_failure(error: BackendError) -> Failure {
    Failure::new(Phase::Consume, &error)
}

/// Marks a partition whose records were deleted before the task read them. The mark stays until a user dismisses it.
pub(super) fn mark_gap(tables: &TableReporter, partition: &TopicPartition, gap: Range<i64>) {
    let message = format!(
        "the offsets {} to {} were skipped, because Kafka no longer had them when the sink got there. If retention \
         deleted them, raise it{}",
        gap.start,
        gap.end - 1,
        if gap.end - gap.start == 1 { ". A single offset may only have been the end of a transaction" } else { "" }
    );

    tables.mark_with_cause(&partition.to_string(), Difference::MissingRows, MarkCause::DeletedRecords, message);
}

impl AssignedPartitions {
    pub(super) fn new(reader: Box<dyn RecordReader>, start_offsets: StartOffsetResolver) -> Self {
        let (progress, pending_truncations, truncation_points) = Default::default();
        AssignedPartitions {
            reader,
            start_offsets,
            progress,
            lost_position: None,
            pending_truncations,
            truncation_points,
            resets: Vec::new(),
            prefetch_error: None,
            gaps: Vec::new(),
        }
    }

    /// Requests the group's offsets while the first topic discovery is still in flight. Only a connector's sole task
    /// does so, because the request covers all partitions of the group.
    pub(super) fn prefetch_offsets(&mut self, selection: &PartitionSelector) {
        if selection.is_single_task() {
            self.start_offsets.prefetch_offsets();
        }
    }

    /// Waits for records. Cancel-safe.
    pub(super) async fn read(
        &mut self,
        batch: &mut ReadBatch,
        max_records: usize,
        wait: Duration,
    ) -> Result<Option<ReadBlocker>, Failure> {
        let result = match self.prefetch_error.take() {
            Some(error) => Err(error),
            None => self.reader.read(batch, max_records, wait).await,
        };
        match result {
            Ok(()) => Ok(None),
            Err(BackendError::Retriable(reason)) => {
                tracing::warn!(reason, "read failed; retrying");
                Ok(Some(ReadBlocker::NoResponse(reason)))
            }
            Err(BackendError::UnknownPartition(reason)) => {
                tracing::info!(reason, "unknown partition; refreshing the topic list");
                Ok(Some(ReadBlocker::MaybeDeleted(reason)))
            }
            Err(BackendError::OffsetOutOfRange(reason)) => {
                self.lost_position =
                    Some(LostPosition { reason, is_out_of_range: true, discovery_done: false, check_at: None });
                Ok(Some(ReadBlocker::LostPosition))
            }
            Err(BackendError::LogTruncated { partition, offset, reason }) => {
                self.pending_truncations.insert(partition, offset);
                let is_out_of_range = self.lost_position.as_ref().is_some_and(|lost| lost.is_out_of_range);
                self.lost_position =
                    Some(LostPosition { reason, is_out_of_range, discovery_done: false, check_at: None });
                Ok(Some(ReadBlocker::LostPosition))
            }
            Err(error) => Err(consume_failure(error)),
        }
    }

    /// Reads the records that are already available. Returns `false` on an error, which the next
    /// [`AssignedPartitions::read`] reports. Cancel-safe.
    pub(super) async fn read_ahead(&mut self, batch: &mut ReadBatch, max_records: usize) -> bool {
        if self.prefetch_error.is_some() {
            return false;
        }
        let result = self.reader.read(batch, max_records, Duration::ZERO).await;
        self.prefetch_error = result.err();
        self.prefetch_error.is_none()
    }

    /// Returns the end offset of a partition, if the reader has seen it.
    pub(super) fn known_end(&self, partition: &TopicPartition) -> Option<i64> {
        self.reader.known_end(partition)
    }

    /// Adds partitions to the reader. Returns the partitions that were added. A partition is omitted if no broker
    /// responded to the request for its start offset.
    pub(super) async fn add(
        &mut self,
        partitions: Vec<TopicPartition>,
        control: &mut Control,
    ) -> Result<Vec<TopicPartition>, Failure> {
        control.phase.enter(Phase::Consume);
        let use_committed = self.progress.filter_not_recreated(&partitions);
        let start_offsets = self
            .start_offsets
            .resolve(partitions, use_committed, self.progress.topics(), &mut *self.reader, control)
            .await?;
        let start_offsets = self.progress.open_partitions(start_offsets);
        if start_offsets.is_empty() {
            return Ok(Vec::new());
        }
        let added = start_offsets.keys().cloned().collect();
        let start_offsets: Vec<_> =
            start_offsets.into_iter().map(|(partition, start)| (partition, StartOffset::At(start))).collect();
        self.reader.add(&start_offsets).map_err(consume_failure)?;
        Ok(added)
    }

    /// Removes partitions from the reader. Their progress is kept until the task has closed them.
    pub(super) fn remove(&mut self, removed: &[TopicPartition]) -> Result<(), Failure> {
        self.pending_truncations.retain(|partition, _| !removed.contains(partition));
        self.reader.remove(removed).map_err(consume_failure)
    }

    /// Applies the task's rewind, pause and resume requests. A rewind of a partition that is not open yet is deferred.
    pub(super) fn apply_requests(
        &mut self,
        requests: SinkRequests,
        selection: &PartitionSelector,
    ) -> Result<(), Failure> {
        for (partition, offset) in requests.rewinds {
            if offset < 0 {
                let message = format!(
                    "the task requested a rewind of {partition} to offset {offset}, but offsets cannot be negative"
                );
                return Err(Failure::from_message(Phase::Consume, message));
            }
            if self.progress.rewind(&partition, offset) {
                continue;
            }
            if !selection.owns(&partition) {
                let message = format!(
                    "the task requested a rewind of {partition} to offset {offset}, but that partition is not \
                     assigned to it"
                );
                return Err(Failure::from_message(Phase::Consume, message));
            }
            self.progress.defer_rewind(partition, offset);
        }
        let pause = self.filter_open(requests.pause);
        if !pause.is_empty() {
            self.reader.pause(&pause).map_err(consume_failure)?;
            self.progress.pause(pause);
        }
        let resume = self.filter_open(requests.resume);
        if !resume.is_empty() {
            self.reader.resume(&resume).map_err(consume_failure)?;
            self.progress.resume(&resume);
        }
        Ok(())
    }

    /// Resumes all partitions, because a replacement task instance does not expect any to be paused.
    pub(super) fn resume_all(&mut self) -> Result<(), Failure> {
        let paused = self.progress.paused();
        if !paused.is_empty() {
            self.reader.resume(&paused).map_err(consume_failure)?;
            self.progress.resume(&paused);
        }
        Ok(())
    }

    /// Keeps only the open partitions. A partition may have been closed since the task made its request.
    fn filter_open(&self, partitions: Vec<TopicPartition>) -> Vec<TopicPartition> {
        partitions.into_iter().filter(|partition| self.progress.is_open(partition)).collect()
    }

    /// Performs the pending seeks.
    pub(super) async fn seek(&mut self) -> Result<Option<ReadBlocker>, Failure> {
        match self.reader.seek(&self.progress.seeks()).await {
            Ok(()) => {
                self.progress.clear_seeks();
                Ok(None)
            }
            Err(BackendError::Retriable(reason) | BackendError::UnknownPartition(reason)) => {
                tracing::warn!(reason, "seek failed; retrying");
                Ok(Some(ReadBlocker::MaybeDeleted(reason)))
            }
            Err(error) => Err(consume_failure(error)),
        }
    }
}

// Lost positions.

impl AssignedPartitions {
    /// Records that a topic discovery has finished and that its assignment changes have been applied.
    pub(super) fn on_discovery_done(&mut self) {
        if let Some(lost_position) = &mut self.lost_position {
            lost_position.discovery_done = true;
        }
    }

    /// Returns when to check a lost position again.
    pub(super) fn next_check(&self) -> Option<Instant> {
        self.lost_position.as_ref().and_then(|lost| lost.check_at)
    }

    /// Resets partitions whose position is outside the log according to `auto.offset.reset`, as the Java consumer does.
    /// Records that retention deleted before they were read are lost, so a reset is logged as an error.
    pub(super) async fn reset_lost_positions(
        &mut self,
        control: &mut Control,
        backoff: &mut BrokerBackoff,
    ) -> Result<Option<ReadBlocker>, Failure> {
        let is_due = |lost: &mut LostPosition| lost.check_at.is_none_or(|check_at| Instant::now() >= check_at);
        let Some(mut lost_position) = self.lost_position.take_if(is_due) else { return Ok(None) };
        if self.start_offsets.reset == OffsetReset::None {
            return Err(Failure::from_message(Phase::Consume, format!("{}; {NO_RESET_HINT}", lost_position.reason))
                .with_setting("consumer.override.auto.offset.reset"));
        }
        // The error may also mean that the topic was deleted and recreated. Wait for a topic discovery, which detects
        // that case and reopens the partitions.
        if !lost_position.discovery_done {
            let reason = lost_position.reason.clone();
            self.lost_position = Some(lost_position);
            return Ok(Some(ReadBlocker::NoResponse(reason)));
        }
        control.phase.enter(Phase::Consume);
        let partitions = self.progress.partitions();
        let reader = &mut *self.reader;
        let log_starts =
            self.start_offsets.fetch_bounds(partitions.clone(), LogBound::Beginning, reader, control).await?;
        let log_ends = self
            .start_offsets
            .fetch_bounds(log_starts.keys().cloned().collect(), LogBound::End, reader, control)
            .await?;
        let resets = match self.start_offsets.reset {
            OffsetReset::Earliest | OffsetReset::None => log_starts.clone(),
            OffsetReset::Latest | OffsetReset::ByDuration(_) => {
                self.start_offsets.search_by_time(log_ends.clone(), control).await?
            }
        };
        if (log_ends.is_empty() || resets.is_empty()) && !partitions.is_empty() {
            self.lost_position = Some(lost_position);
            let reason = "no partition has a responsive leader";
            return Ok(Some(ReadBlocker::MaybeDeleted(reason.into())));
        }
        backoff.on_response();
        for (partition, end) in &log_ends {
            let log_start = log_starts.get(partition).copied().unwrap_or_default();
            match self.pending_truncations.remove(partition) {
                // Without a truncation point, only starting at the beginning guarantees that no record is missed.
                Some(offset) => self.rewind_truncated(partition, offset.unwrap_or(log_start).max(log_start)),
                None if lost_position.is_out_of_range => {
                    let reset = resets.get(partition).copied().unwrap_or(log_start);
                    self.reset_if_lost(partition, (log_start, *end), reset, &lost_position.reason)
                }
                None => {}
            }
        }
        if log_ends.len() < partitions.len() {
            // The lost position may be in a partition whose leader did not respond. The other partitions continue in
            // the meantime.
            lost_position.check_at = Some(Instant::now() + MISSING_TOPIC_INTERVAL);
            self.lost_position = Some(lost_position);
        } else if self.progress.is_positioned() {
            // The position is valid again, or its partition was closed. Seek anyway, because a reader may stay stuck
            // until it is repositioned.
            self.progress.schedule_seek(partitions);
            return Ok(Some(ReadBlocker::BriefPause));
        }
        Ok(None)
    }

    /// Returns the partitions found truncated since the last call, each with the first offset that may differ.
    pub(super) fn take_truncation_points(&mut self) -> Vec<(TopicPartition, i64)> {
        std::mem::take(&mut self.truncation_points)
    }

    /// Rewinds to the truncation point, as Kafka's consumer does, because the new leader has different records from
    /// there onward.
    fn rewind_truncated(&mut self, partition: &TopicPartition, truncated_at: i64) {
        let Some(position) = self.progress.current().get(partition).copied() else { return };
        if truncated_at >= position {
            return self.progress.schedule_seek([partition.clone()]);
        }
        tracing::warn!(
            %partition,
            position,
            truncated_at,
            "the log was truncated, as after an unclean leader election; reading resumes at the truncation point. The \
             sink has already received records that are no longer in the topic"
        );
        self.progress.rewind(partition, truncated_at);
        self.resets.push((partition.clone(), truncated_at));
        self.truncation_points.push((partition.clone(), truncated_at));
    }

    fn reset_if_lost(&mut self, partition: &TopicPartition, (log_start, end): (i64, i64), reset: i64, reason: &str) {
        let position = self.reader.position(partition).unwrap_or(log_start);
        if !(log_start..=end).contains(&position) {
            tracing::error!(
                %partition,
                position,
                log_start,
                end,
                reset,
                reason,
                "the position is outside the log; resetting it"
            );
            self.progress.reset(partition, reset);
            self.resets.push((partition.clone(), reset));

            if position > end {
                self.truncation_points.push((partition.clone(), end));
            } else {
                self.gaps.push((partition.clone(), position..reset));
            }
        }
    }
}
