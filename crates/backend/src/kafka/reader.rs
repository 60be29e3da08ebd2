//! Implements the Kafka backend's reader. Waiting for records blocks no thread, because librdkafka's queue wakes the
//! reading task. A reader uses either a consumer of its own ("dedicated") or consumers from a shared pool. "Packed"
//! records are copied into one contiguous block, for a caller that only forwards them to another process.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use connect_api::TopicPartition;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::catch_up::{CatchUpDetector, Migration};
use super::copy;
use super::epoch::LeaderEpoch;
use super::message_source::MessageSource;
use super::native::{Message, MessageKind, OffsetSpec};
use super::offset_fetcher::OffsetFetcher;
use super::pool::ConsumerPool;
use super::turns::Turns;
use crate::{
    BackendError, BlockAllocator, ClientSettings, PackedRecords, PartitionLeader, ReadBatch, RecordReader, Result,
    StartOffset,
};

/// Maximum number of messages per poll, regardless of how many the caller requests.
const MAX_MESSAGES: usize = 10_000;
/// librdkafka's special offsets for the start and end of a log.
const BEGINNING: i64 = -2;
const END: i64 = -1;
/// How long a read waits for the other partitions before it resumes the deferred ones.
const DEFERRAL_IDLE_MAX: Duration = Duration::from_millis(100);

/// The state of one partition of a reader.
#[derive(Debug, Clone, Copy)]
struct AssignedPartition {
    /// The next offset to read. For a reader that starts at the beginning or the end of the log, this is `None` until
    /// the first message arrives.
    position: Option<i64>,
    paused: bool,
    /// Whether the client has reported an error and delivers nothing more until a seek. The partition must not be
    /// reassigned in this state, because that would repeat the error.
    failed: bool,
    /// Whether the next records are damaged. The client would skip them, so its messages are discarded until a seek.
    /// The partition is also paused in the client, which might otherwise fetch the same bytes in a busy loop.
    is_damaged: bool,
    epoch: LeaderEpoch,
    /// The partition's index in the last batch that had its records. It saves a search through all partitions.
    batch_index: u32,
}

/// What to do with a partition after a poll. Its remaining messages in the batch are discarded.
enum FollowUp {
    /// Fetch from the beginning. This is a step in truncation detection; see [`LeaderEpoch`].
    Probe,
    /// Have the leader confirm this position, given the leader epoch of the record before it.
    Validate { offset: i64, epoch: i32 },
    /// Stop fetching, because the next records are damaged.
    Pause,
}

impl AssignedPartition {
    fn starting_at(start: StartOffset) -> AssignedPartition {
        let position = match start {
            StartOffset::At(offset) => Some(offset),
            StartOffset::Beginning | StartOffset::End => None,
        };
        AssignedPartition {
            position,
            paused: false,
            failed: false,
            is_damaged: false,
            epoch: LeaderEpoch::Unknown,
            batch_index: 0,
        }
    }
}

/// Errors that are waiting to be returned to the caller. They must be kept, because librdkafka reports each only once.
/// In general one error of each kind is enough, because the caller reacts by checking all of its partitions. Truncation
/// and damage are the exceptions: all are kept, because each carries its own partition's offset.
#[derive(Default)]
struct PendingErrors(VecDeque<BackendError>);

impl PendingErrors {
    fn add(&mut self, error: BackendError) {
        let has_same_kind =
            self.0.iter().any(|pending| std::mem::discriminant(pending) == std::mem::discriminant(&error));
        if !has_same_kind || matches!(error, BackendError::LogTruncated { .. } | BackendError::Damaged { .. }) {
            self.0.push_back(error);
        }
    }
}

pub(super) struct KafkaReader {
    message_source: MessageSource,
    wake: Arc<Notify>,
    offset_fetcher: OffsetFetcher,
    assigned: HashMap<TopicPartition, AssignedPartition>,
    /// Errors that followed records in the same batch and are returned by a later read.
    pending_errors: PendingErrors,
    /// Decides whether a pooled reader should move to a dedicated consumer.
    catch_up: CatchUpDetector,
    /// Used only for batches with a limit on their weight, which a database copy has.
    turns: Turns,
    /// The allocator for packed records, or `None` if packing is disabled.
    blocks: Option<Arc<dyn BlockAllocator>>,
    /// Whether the errors of single partitions stay in [`ReadBatch::errors`].
    has_partition_errors: bool,
}

impl KafkaReader {
    /// Creates a reader with a dedicated consumer.
    pub(super) fn new(settings: ClientSettings, offset_fetcher: OffsetFetcher) -> KafkaReader {
        let wake = Arc::<Notify>::default();
        let message_source = MessageSource::dedicated(settings, &wake);
        KafkaReader::from_source(message_source, wake, offset_fetcher)
    }

    /// Creates a reader that uses pooled consumers. The pool and the offset fetcher must have the same isolation level.
    pub(super) fn pooled(pool: Arc<ConsumerPool>, offset_fetcher: OffsetFetcher) -> Result<KafkaReader> {
        let wake = Arc::<Notify>::default();
        let message_source = MessageSource::shared(pool, &wake)?;
        Ok(KafkaReader::from_source(message_source, wake, offset_fetcher))
    }

    fn from_source(message_source: MessageSource, wake: Arc<Notify>, offset_fetcher: OffsetFetcher) -> KafkaReader {
        KafkaReader {
            message_source,
            wake,
            offset_fetcher,
            assigned: HashMap::new(),
            pending_errors: PendingErrors::default(),
            catch_up: CatchUpDetector::new(Instant::now()),
            turns: Turns::new(Instant::now()),
            blocks: None,
            has_partition_errors: false,
        }
    }

    fn check_assigned<'a>(&self, partitions: impl IntoIterator<Item = &'a TopicPartition>) -> Result<()> {
        match partitions.into_iter().find(|partition| !self.assigned.contains_key(*partition)) {
            Some(partition) => Err(BackendError::Rejected(format!("{partition} is not assigned to this reader"))),
            None => Ok(()),
        }
    }

    fn set_paused(&mut self, partitions: &[TopicPartition], paused: bool) {
        for partition in partitions {
            if let Some(assigned) = self.assigned.get_mut(partition) {
                assigned.paused = paused;
            }
            self.turns.deferred.remove(partition);
        }
    }

    /// Starts the next turn if one is due.
    fn take_turns(&mut self) -> Result<()> {
        let now = Instant::now();
        if !self.turns.is_over(now) {
            return Ok(());
        }

        let backlogs = if self.turns.is_contended() { self.backlogs() } else { Vec::new() };
        let deferred = self.turns.next(&backlogs, now);
        self.defer(deferred)
    }

    /// Returns the numbers of unread records, except for the partitions that the caller has paused.
    fn backlogs(&self) -> Vec<(TopicPartition, i64)> {
        let backlog = |(partition, assigned): (&TopicPartition, &AssignedPartition)| {
            let is_wanted = !assigned.failed && (!assigned.paused || self.turns.deferred.contains(partition));
            let position = assigned.position.filter(|_| is_wanted)?;
            let count = self.known_end(partition)? - position;

            (count > 0).then(|| (partition.clone(), count))
        };
        self.assigned.iter().filter_map(backlog).collect()
    }

    /// Pauses these partitions, and resumes those that were deferred before.
    fn defer(&mut self, deferred: HashSet<TopicPartition>) -> Result<()> {
        let to_resume: Vec<_> = self.turns.deferred.difference(&deferred).cloned().collect();
        let to_pause: Vec<_> = deferred.difference(&self.turns.deferred).cloned().collect();

        if !to_resume.is_empty() {
            self.resume(&to_resume)?;
        }
        if !to_pause.is_empty() {
            self.pause(&to_pause)?;
        }
        self.turns.deferred = deferred;
        Ok(())
    }

    /// Resumes the paused partitions that match `filter` and returns them. librdkafka keeps a pause after the
    /// assignment ends, so the partition's next reader would otherwise wait forever.
    fn resume_matching(&self, filter: impl Fn(&TopicPartition) -> bool) -> Result<Vec<TopicPartition>> {
        let paused = self.assigned.iter().filter(|(_, assigned)| assigned.paused || assigned.is_damaged);
        let paused = paused.filter(|(partition, _)| filter(partition));
        let paused: Vec<TopicPartition> = paused.map(|(partition, _)| partition.clone()).collect();
        if !paused.is_empty() {
            self.message_source.resume(&paused)?;
        }
        Ok(paused)
    }

    /// Moves to a dedicated consumer or back to the pool if that is beneficial and all positions are known. If the move
    /// fails, the reader stays on its current consumer.
    fn migrate_if_beneficial(&mut self) {
        let MessageSource::Shared(attachments) = &self.message_source else { return };
        let now = Instant::now();
        let dedicated = match self.catch_up.decide(now) {
            Migration::Stay => return,
            // The reader already has its pooled consumers to itself, so a move would gain nothing.
            Migration::ToDedicated if !attachments.shares_consumer() => {
                let is_dedicated = false;
                return self.catch_up.reset(is_dedicated, now);
            }
            Migration::ToDedicated => true,
            Migration::ToPool => false,
        };
        let current_offset = |(partition, assigned): (&TopicPartition, &AssignedPartition)| {
            let position = assigned.position.filter(|_| !assigned.failed)?;
            Some((partition.clone(), position))
        };
        let Some(offsets) = self.assigned.iter().map(current_offset).collect::<Option<Vec<_>>>() else { return };
        if let Err(error) = self.move_to(dedicated, &offsets) {
            tracing::debug!(%error, dedicated, "cannot move the reader to another consumer");
        }
        if let MessageSource::Shared(attachments) = &self.message_source {
            self.catch_up.reset(attachments.is_dedicated(), now);
        }
    }

    fn move_to(&mut self, dedicated: bool, offsets: &[(TopicPartition, i64)]) -> Result<()> {
        let paused = self.resume_matching(|_| true)?;
        let MessageSource::Shared(attachments) = &mut self.message_source else { return Ok(()) };
        let moved = if dedicated { attachments.move_to_dedicated(offsets) } else { attachments.move_to_pool(offsets) };
        self.assigned.values_mut().for_each(|assigned| assigned.epoch.detach());
        // Pause the partitions again, whether or not the move succeeded.
        if !paused.is_empty() {
            self.message_source.pause(&paused)?;
        }
        moved
    }

    /// Returns the `Notify` that signals when messages may be available.
    pub(super) fn wake(&self) -> Arc<Notify> {
        Arc::clone(&self.wake)
    }

    pub(super) fn is_unassigned(&self) -> bool {
        self.assigned.is_empty()
    }

    /// Returns the positions of all partitions, or `None` if any is paused, has failed or has no position yet.
    pub(super) fn positions(&self) -> Option<BTreeMap<TopicPartition, i64>> {
        let offset = |(partition, assigned): (&TopicPartition, &AssignedPartition)| {
            let offset = assigned.position.filter(|_| !assigned.paused && !assigned.failed)?;
            Some((partition.clone(), offset))
        };
        self.assigned.iter().map(offset).collect()
    }

    /// Inherits the leader epochs from the previous reader of these partitions.
    pub(super) fn inherit_epochs(&mut self, epoch_of: impl Fn(&TopicPartition) -> Option<i32>) {
        for (partition, assigned) in &mut self.assigned {
            assigned.epoch = epoch_of(partition).map_or(LeaderEpoch::Unknown, LeaderEpoch::Detached);
        }
    }

    /// Fills the batch with the available records, without waiting, and returns whether there were any. If there were
    /// none, the reader may move to another consumer.
    pub(super) fn try_read(&mut self, batch: &mut ReadBatch, max_records: usize) -> Result<bool> {
        batch.clear();
        let max = max_records.clamp(1, MAX_MESSAGES);
        while self.fill(batch, max)? {
            if !batch.is_empty() {
                self.catch_up.record_read(batch.count(), batch.size(), max, Instant::now());
                return Ok(true);
            }
        }
        self.migrate_if_beneficial();
        Ok(false)
    }

    /// Polls the available messages and returns whether there were any. The batch may still be empty, because some
    /// messages are discarded.
    fn fill(&mut self, batch: &mut ReadBatch, max: usize) -> Result<bool> {
        // The records that preceded these errors were delivered by the previous call.
        if let Some(error) = self.pending_errors.0.pop_front() {
            return Err(error);
        }
        let (assigned, pending_errors) = (&mut self.assigned, &mut self.pending_errors);
        let (blocks, mut follow_ups) = (self.blocks.as_deref(), Vec::new());
        let taken = take_into(&mut self.message_source, batch, max, |messages, batch| {
            deliver(messages, batch, blocks, assigned, pending_errors, &mut follow_ups);
        });
        if !self.has_partition_errors {
            batch.errors.drain(..).for_each(|(_, error)| self.pending_errors.add(error));
        }
        for (partition, follow_up) in follow_ups {
            let started = match follow_up {
                FollowUp::Probe => self.message_source.reassign_at(&[(partition.clone(), BEGINNING)]),
                FollowUp::Validate { offset, epoch } => self
                    .message_source
                    .consumer_for(&partition)
                    .map_or(Ok(()), |consumer| consumer.seek_if_not_truncated(&partition, offset, epoch)),
                FollowUp::Pause => {
                    if let Err(error) = self.message_source.pause(std::slice::from_ref(&partition)) {
                        tracing::debug!(%partition, %error, "cannot pause a damaged partition");
                    }
                    Ok(())
                }
            };
            if let Err(error) = started {
                // Records were discarded pending this check. Continuing would skip them, so fail the reader.
                self.pending_errors
                    .add(BackendError::Fatal(format!("cannot validate the position in {partition}: {error}")));
            }
        }
        if let Some(error) = self.message_source.poll_error() {
            self.pending_errors.add(error);
        }
        match self.pending_errors.0.pop_front_if(|_| batch.is_empty()) {
            Some(error) => Err(error),
            None => Ok(taken > 0),
        }
    }
}

/// Passes available messages to `deliver` until the batch is full. Returns how many there were.
fn take_into(
    source: &mut MessageSource,
    batch: &mut ReadBatch,
    max: usize,
    mut deliver: impl FnMut(&[Message<'_>], &mut ReadBatch),
) -> usize {
    if batch.limit.is_none() {
        return source.take(max, |messages| deliver(messages, batch));
    }

    // A message cannot be put back, so each is weighed before the next is taken.
    let mut taken = 0;
    while taken < max && !batch.is_full() {
        let weighed = batch.records.len();
        if source.take(1, |messages| deliver(messages, batch)) == 0 {
            break;
        }

        batch.weigh_from(weighed);
        taken += 1;
    }
    taken
}

fn to_native_offset(start: StartOffset) -> i64 {
    match start {
        StartOffset::Beginning => BEGINNING,
        StartOffset::End => END,
        StartOffset::At(offset) => offset,
    }
}

/// Converts start positions to librdkafka offsets.
fn to_native_offsets(partitions: &[(TopicPartition, StartOffset)]) -> Vec<(TopicPartition, i64)> {
    partitions.iter().map(|(partition, start)| (partition.clone(), to_native_offset(*start))).collect()
}

/// Copies messages into the batch and advances the positions.
fn deliver(
    messages: &[Message<'_>],
    batch: &mut ReadBatch,
    blocks: Option<&dyn BlockAllocator>,
    assigned: &mut HashMap<TopicPartition, AssignedPartition>,
    errors: &mut PendingErrors,
    follow_ups: &mut Vec<(TopicPartition, FollowUp)>,
) {
    // Each run is either records of one partition or a single non-record message.
    for run in messages.chunk_by(|one, next| {
        one.partition_identity() == next.partition_identity() && one.is_record() && next.is_record()
    }) {
        let (first, last) = (&run[0], &run[run.len() - 1]);
        let partition = first.partition();
        if follow_ups.iter().any(|(interrupted, _)| Some(interrupted) == partition.as_ref()) {
            continue;
        }
        let is_client_level = partition.is_none();
        let state = partition.and_then(|partition| Some((assigned.get_mut(&partition)?, partition)));
        match (first.kind(), state) {
            (_, Some((state, _))) if state.is_damaged => {}
            (MessageKind::Record, Some((state, partition))) => {
                let unvalidated_epoch = state.epoch.observe(first.leader_epoch(), last.leader_epoch());
                if let Some((epoch, offset)) = unvalidated_epoch.zip(state.position) {
                    follow_ups.push((partition, FollowUp::Validate { offset, epoch }));
                    continue;
                }

                let intact_count = run.iter().position(Message::has_malformed_headers).unwrap_or(run.len());
                let (intact, rest) = run.split_at(intact_count);
                if let Some(malformed) = rest.first() {
                    batch.errors.push(mark_damaged(state, &partition, malformed.offset(), "malformed headers"));
                    follow_ups.push((partition.clone(), FollowUp::Pause));
                }

                let Some(last) = intact.last() else { continue };
                state.position = Some(last.offset() + 1);
                let partition_index = batch.cached_partition_index(&partition, &mut state.batch_index);
                match blocks {
                    Some(blocks) => batch.packed.push(PackedRecords::pack(intact, partition, blocks)),
                    None => copy::append_records(intact, partition_index, batch),
                }
            }
            (MessageKind::EndOfPartition, Some((state, partition))) => {
                if let Some((epoch, offset)) = state.epoch.end_probe().zip(state.position) {
                    follow_ups.push((partition, FollowUp::Validate { offset, epoch }));
                    continue;
                }
                state.position = Some(first.offset());
                batch.ends.push((partition, first.offset()));
            }
            (MessageKind::Damaged(cause), Some((state, partition))) => {
                batch.errors.push(mark_damaged(state, &partition, first.offset(), &cause));
                follow_ups.push((partition, FollowUp::Pause));
            }
            // A connection error, from which librdkafka recovers automatically.
            (MessageKind::Error(BackendError::Retriable(reason)), _) => tracing::debug!("{reason}"),
            (MessageKind::Error(error), Some((state, partition))) => {
                if matches!(error, BackendError::OffsetOutOfRange(_)) && state.epoch.start_probe() {
                    follow_ups.push((partition, FollowUp::Probe));
                    continue;
                }
                state.failed = true;
                batch.errors.push((partition, error));
            }
            (MessageKind::Error(error), None) if is_client_level => errors.add(error),
            // A prefetched error for a partition that has since been removed.
            (MessageKind::Error(error), None) => tracing::debug!("{error}"),
            (MessageKind::Record | MessageKind::EndOfPartition | MessageKind::Damaged(_), None) => {}
        }
    }
}

/// Stops a partition before the damaged records at `offset`, and returns its error.
fn mark_damaged(
    state: &mut AssignedPartition,
    partition: &TopicPartition,
    offset: i64,
    cause: &str,
) -> (TopicPartition, BackendError) {
    state.failed = true;
    state.is_damaged = true;

    (partition.clone(), BackendError::damaged(partition.clone(), offset, cause))
}

#[async_trait]
impl RecordReader for KafkaReader {
    fn assign(&mut self, partitions: &[(TopicPartition, StartOffset)]) -> Result<()> {
        self.resume_matching(|_| true)?;
        self.message_source.assign(&to_native_offsets(partitions))?;
        self.pending_errors = PendingErrors::default();
        self.turns = Turns::new(Instant::now());
        self.assigned = partitions
            .iter()
            .map(|(partition, start)| (partition.clone(), AssignedPartition::starting_at(*start)))
            .collect();
        Ok(())
    }

    fn add(&mut self, partitions: &[(TopicPartition, StartOffset)]) -> Result<()> {
        if let Some((partition, _)) = partitions.iter().find(|(partition, _)| self.assigned.contains_key(partition)) {
            return Err(BackendError::Rejected(format!("{partition} is already assigned to this reader")));
        }
        self.message_source.add(&to_native_offsets(partitions))?;
        for (partition, start) in partitions {
            self.assigned.insert(partition.clone(), AssignedPartition::starting_at(*start));
        }
        Ok(())
    }

    fn remove(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.check_assigned(partitions)?;
        self.resume_matching(|partition| partitions.contains(partition))?;
        self.message_source.remove(partitions)?;
        for partition in partitions {
            self.assigned.remove(partition);
            self.turns.deferred.remove(partition);
        }
        Ok(())
    }

    fn pause(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.check_assigned(partitions)?;
        self.message_source.pause(partitions)?;
        self.set_paused(partitions, true);
        Ok(())
    }

    fn resume(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.check_assigned(partitions)?;
        // Reassign the partitions at explicit offsets. librdkafka would resume after the last message that was polled,
        // but a truncation check discards messages.
        let paused = |partition: &&TopicPartition| {
            self.assigned.get(*partition).is_some_and(|state| state.paused && !state.failed)
        };
        let position = |partition: &TopicPartition| Some((partition.clone(), self.position(partition)?));
        let positions: Vec<_> = partitions.iter().filter(paused).filter_map(position).collect();
        self.message_source.reassign_at(&positions)?;
        for (partition, _) in &positions {
            if let Some(assigned) = self.assigned.get_mut(partition) {
                assigned.epoch.detach();
            }
        }
        self.message_source.resume(partitions)?;
        self.set_paused(partitions, false);
        Ok(())
    }

    async fn seek(&mut self, offsets: &[(TopicPartition, i64)]) -> Result<()> {
        self.check_assigned(offsets.iter().map(|(partition, _)| partition))?;
        self.message_source.reassign_at(offsets)?;

        let is_damaged = |partition: &TopicPartition| self.assigned.get(partition).is_some_and(|it| it.is_damaged);
        let damaged: Vec<_> = offsets.iter().map(|(partition, _)| partition).filter(|it| is_damaged(it)).collect();
        self.resume_matching(|partition| damaged.contains(&partition))?;

        let mut paused = Vec::new();
        for (partition, offset) in offsets {
            if let Some(assigned) = self.assigned.get_mut(partition) {
                match !assigned.failed && assigned.position >= Some(*offset) {
                    true => assigned.epoch.detach(),
                    // The epoch does not apply to records that were never read, or to a log that was replaced.
                    false => assigned.epoch = LeaderEpoch::Unknown,
                }
                (assigned.position, assigned.failed) = (Some(*offset), false);
                assigned.is_damaged = false;
                if assigned.paused {
                    paused.push(partition.clone());
                }
            }
        }
        if paused.is_empty() { Ok(()) } else { self.message_source.pause(&paused) }
    }

    async fn read(&mut self, batch: &mut ReadBatch, max_records: usize, max_wait: Duration) -> Result<()> {
        let deadline = Instant::now() + max_wait;
        let takes_turns = batch.limit.is_some();
        if takes_turns {
            self.take_turns()?;
        }

        while !self.try_read(batch, max_records)? {
            let resumes_at = (!self.turns.deferred.is_empty()).then(|| Instant::now() + DEFERRAL_IDLE_MAX);
            let resumes_at = resumes_at.filter(|at| *at < deadline);

            match tokio::time::timeout_at(resumes_at.unwrap_or(deadline), self.wake.notified()).await {
                Ok(()) => {}
                Err(_) if resumes_at.is_some() => self.defer(HashSet::new())?,
                Err(_) => return Ok(()),
            }
        }

        if takes_turns {
            self.turns.record_read(batch);
        }
        Ok(())
    }

    fn enable_partition_errors(&mut self) {
        self.has_partition_errors = true;
    }

    fn enable_packing(&mut self, blocks: Arc<dyn BlockAllocator>) {
        self.blocks = Some(blocks);
    }

    fn position(&self, partition: &TopicPartition) -> Option<i64> {
        self.assigned.get(partition)?.position
    }

    fn leader_epoch(&self, partition: &TopicPartition) -> Option<i32> {
        self.assigned.get(partition)?.epoch.get()
    }

    fn restore_leader_epoch(&mut self, partition: &TopicPartition, epoch: i32) {
        if let Some(assigned) = self.assigned.get_mut(partition) {
            assigned.epoch = LeaderEpoch::Detached(epoch);
        }
    }

    fn known_end(&self, partition: &TopicPartition) -> Option<i64> {
        self.message_source.consumer_for(partition)?.known_end(partition)
    }

    async fn end_offsets(&self, partitions: &[TopicPartition], timeout: Duration) -> Result<Vec<i64>> {
        self.offset_fetcher.fetch(partitions, OffsetSpec::End, timeout).await
    }

    async fn partition_leaders(
        &mut self,
        topic: &str,
        broker: Option<i32>,
        timeout: Duration,
    ) -> Result<Vec<PartitionLeader>> {
        self.offset_fetcher.leaders(topic, broker, timeout).await
    }

    async fn beginning_offsets(&self, partitions: &[TopicPartition], timeout: Duration) -> Result<Vec<i64>> {
        self.offset_fetcher.fetch(partitions, OffsetSpec::Beginning, timeout).await
    }

    async fn offsets_for_time(
        &mut self,
        partitions: &[TopicPartition],
        timestamp: i64,
        timeout: Duration,
    ) -> Result<Vec<Option<i64>>> {
        let offsets = self.offset_fetcher.fetch(partitions, OffsetSpec::Time(timestamp), timeout).await?;
        Ok(offsets.into_iter().map(|offset| Some(offset).filter(|offset| *offset != OffsetSpec::NO_RECORD)).collect())
    }
}

impl Drop for KafkaReader {
    fn drop(&mut self) {
        if matches!(self.message_source, MessageSource::Shared(_))
            && let Err(error) = self.resume_matching(|_| true)
        {
            tracing::debug!(%error, "cannot resume a paused partition");
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::Semaphore;

    use super::*;
    use crate::Isolation;
    use crate::kafka::AdminClient;

    #[test]
    fn reader_without_partitions_creates_no_consumer() {
        // The invalid setting causes an error only when a client is created.
        let settings = ClientSettings::from([("no.such.setting".into(), "1".into())]);
        let admin_client = AdminClient::new(&ClientSettings::new(), Isolation::ReadCommitted);
        let mut reader = KafkaReader::new(settings, OffsetFetcher::new(admin_client, Arc::new(Semaphore::new(1))));
        reader.assign(&[]).unwrap();
        reader.add(&[]).unwrap();
        assert!(reader.assign(&[(TopicPartition::new("t", 0), StartOffset::Beginning)]).is_err());
    }

    #[test]
    fn pending_errors_keep_one_of_each_kind() {
        let mut errors = PendingErrors::default();
        errors.add(BackendError::OffsetOutOfRange("q".into()));
        errors.add(BackendError::UnknownPartition("p".into()));
        errors.add(BackendError::UnknownPartition("r".into()));
        assert!(matches!(
            errors.0.make_contiguous(),
            [BackendError::OffsetOutOfRange(_), BackendError::UnknownPartition(_)]
        ));
    }
}
