//! Implements the reader of the in-memory backend, which simulates Kafka for tests.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use connect_api::{TimestampType, TopicPartition};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::cluster::{Cluster, State};
use super::faults::Request;
use super::log::PartitionLog;
use crate::rules::{
    already_assigned_error, not_assigned_error, out_of_range_error, topic_recreated_error, unknown_partition_error,
};
use crate::{
    BackendError, BlockAllocator, ConsumerRecord, Isolation, PartitionLeader, ReadBatch, RecordReader, Result,
    StartOffset,
};

/// The state of one partition of a reader.
struct AssignedPartition {
    partition: TopicPartition,
    start: StartOffset,
    /// `None` until the topic exists.
    position: Option<i64>,
    /// The ID of the topic that `position` refers to.
    topic_id: u64,
    paused: bool,
    /// Whether the reader has stopped at a damaged record, and has reported that.
    is_damaged: bool,
    /// The last end offset reported.
    reported_end: Option<i64>,
    /// Whether the unknown-partition error has been reported. It is reported only once.
    reported_unknown: bool,
    /// Whether the out-of-range error has been reported. As in Kafka's client, the partition then stays idle and does
    /// not block other partitions.
    reported_out_of_range: bool,
    /// Whether the authorization error has been reported. Reset when reads are allowed again.
    reported_unauthorized: bool,
}

pub(super) struct MemoryReader {
    cluster: Arc<Cluster>,
    isolation: Isolation,
    assigned: Vec<AssignedPartition>,
    index: HashMap<TopicPartition, usize>,
    /// Index of the partition that the next read serves first.
    next_partition: usize,
    wake: Arc<Notify>,
    /// The allocator for packed records, which are copied into one contiguous block. Packing has no benefit here, but
    /// lets tests receive records in the same form as from Kafka.
    blocks: Option<Arc<dyn BlockAllocator>>,
    /// Whether errors go into [`ReadBatch::errors`].
    has_partition_errors: bool,
}

impl MemoryReader {
    pub(super) fn new(cluster: Arc<Cluster>, isolation: Isolation) -> MemoryReader {
        MemoryReader {
            cluster,
            isolation,
            assigned: Vec::new(),
            index: HashMap::new(),
            next_partition: 0,
            wake: Arc::new(Notify::new()),
            blocks: None,
            has_partition_errors: false,
        }
    }

    fn reindex(&mut self) {
        self.index = self.assigned.iter().enumerate().map(|(index, entry)| (entry.partition.clone(), index)).collect();
    }

    fn update_partitions(
        &mut self,
        partitions: &[TopicPartition],
        change: impl Fn(&mut AssignedPartition),
    ) -> Result<()> {
        for partition in partitions {
            let index = *self.index.get(partition).ok_or_else(|| not_assigned_error(partition))?;
            change(&mut self.assigned[index]);
        }
        self.wake.notify_one();
        Ok(())
    }

    /// Fills the batch with the available records. Returns an error only if nothing was delivered.
    fn fill(&mut self, batch: &mut ReadBatch, max_records: usize) -> Result<()> {
        let cluster = Arc::clone(&self.cluster);
        let state = cluster.lock();
        if state.faults.down {
            return Ok(());
        }
        let count = self.assigned.len();
        for step in 0..count {
            let (index, capacity) = ((self.next_partition + step) % count, batch.room(max_records));
            let assigned = &mut self.assigned[index];
            if let Err(error) = assigned.fill(&state, self.isolation, batch, capacity) {
                if self.has_partition_errors {
                    batch.errors.push((assigned.partition.clone(), error));
                    continue;
                }
                if batch.records.is_empty() && batch.ends.is_empty() {
                    return Err(error);
                }
                // Deliver the records read so far. Mark the error as unreported, so that the next read returns it.
                (assigned.reported_unknown, assigned.reported_out_of_range) = (false, false);
                assigned.reported_unauthorized = false;
                assigned.is_damaged = false;
                self.wake.notify_one();
                break;
            }
            if batch.is_full() {
                self.next_partition = index;
                break;
            }
        }
        self.next_partition = self.next_partition.wrapping_add(1) % count.max(1);
        Ok(())
    }

    /// Returns the start or end offset of each partition, as selected by `select_offset`.
    async fn fetch_offsets(
        &self,
        partitions: &[TopicPartition],
        timeout: Duration,
        what: &str,
        select_offset: impl Fn(&PartitionLog) -> i64 + Send + Sync,
    ) -> Result<Vec<i64>> {
        let query = |state: &mut State| {
            let failure = state.faults.take_bounds_failure(partitions);
            let offset_of = |partition: &TopicPartition| {
                state.log(partition).map(&select_offset).ok_or_else(|| unknown_partition_error(partition))
            };
            Some(failure.map_or_else(|| partitions.iter().map(offset_of).collect(), Err))
        };
        self.cluster.wait_for(timeout, what, query).await?
    }
}

impl AssignedPartition {
    fn new(partition: &TopicPartition, start: StartOffset) -> AssignedPartition {
        AssignedPartition {
            partition: partition.clone(),
            start,
            position: None,
            topic_id: 0,
            paused: false,
            is_damaged: false,
            reported_end: None,
            reported_unknown: false,
            reported_out_of_range: false,
            reported_unauthorized: false,
        }
    }

    /// Resolves the start offset as soon as the partition exists.
    fn resolve_start(&mut self, state: &State, isolation: Isolation) {
        if self.position.is_none()
            && let (Some(topic), Some(log)) = (state.topics.get(&self.partition.topic), state.log(&self.partition))
        {
            self.topic_id = topic.id;
            self.position = Some(match self.start {
                StartOffset::Beginning => log.start(),
                StartOffset::End => log.end(isolation),
                StartOffset::At(offset) => offset,
            });
        }
    }

    fn fill(&mut self, state: &State, isolation: Isolation, batch: &mut ReadBatch, capacity: usize) -> Result<()> {
        self.resolve_start(state, isolation);
        if self.paused || self.is_damaged {
            return Ok(());
        }
        let is_denied = state.faults.unreadable.as_ref() == Some(&self.partition.topic);
        let was_reported = std::mem::replace(&mut self.reported_unauthorized, is_denied);
        if is_denied && was_reported {
            return Ok(());
        }
        if is_denied {
            return Err(BackendError::Rejected(format!(
                "consuming {}: not authorized; no ACL allows Read on the topic",
                self.partition
            )));
        }
        let (Some(topic), Some(log)) = (state.topics.get(&self.partition.topic), state.log(&self.partition)) else {
            return match std::mem::replace(&mut self.reported_unknown, true) {
                true => Ok(()),
                false => Err(unknown_partition_error(&self.partition)),
            };
        };
        let Some(position) = self.position else { return Ok(()) };
        let (start, end) = (log.start(), log.end(Isolation::ReadUncommitted));
        let partition = &self.partition;
        let recreated = topic.id != self.topic_id;
        if recreated || !(start..=end).contains(&position) {
            return match std::mem::replace(&mut self.reported_out_of_range, true) {
                true => Ok(()),
                false if recreated => Err(topic_recreated_error(partition)),
                false => Err(out_of_range_error(partition, start, end, position)),
            };
        }
        let mut partition_index = None;
        let mut position = position;
        let mut delivered = 0;
        for stored in log.read(position, isolation).take(capacity) {
            if state.faults.damaged.as_ref().is_some_and(|(id, offset)| id == partition && *offset == stored.offset) {
                self.position = Some(position);
                self.is_damaged = true;

                let reason = format!("the records at offset {} of {partition} are damaged", stored.offset);
                return Err(BackendError::Damaged { partition: partition.clone(), reason });
            }

            let partition_index = *partition_index.get_or_insert_with(|| batch.partition_index(partition));
            batch.push(ConsumerRecord {
                partition_index,
                offset: stored.offset,
                timestamp: stored.timestamp,
                timestamp_type: TimestampType::CreateTime,
                key: stored.key.clone(),
                value: stored.value.clone(),
                headers: stored.headers.clone(),
            });
            position = stored.offset + 1;
            delivered += 1;
            if batch.is_full() {
                break;
            }
        }
        let end = log.end(isolation);
        if (delivered < capacity && !batch.is_full()) || position >= end {
            position = position.max(end);
            if self.reported_end != Some(position) {
                self.reported_end = Some(position);
                batch.ends.push((partition.clone(), position));
            }
        }
        self.position = Some(position);
        Ok(())
    }
}

#[async_trait]
impl RecordReader for MemoryReader {
    fn assign(&mut self, partitions: &[(TopicPartition, StartOffset)]) -> Result<()> {
        self.assigned.clear();
        self.index.clear();
        self.add(partitions)
    }

    fn add(&mut self, partitions: &[(TopicPartition, StartOffset)]) -> Result<()> {
        if let Some((partition, _)) = partitions.iter().find(|(partition, _)| self.index.contains_key(partition)) {
            return Err(already_assigned_error(partition));
        }
        let cluster = Arc::clone(&self.cluster);
        let mut state = cluster.lock();
        for (partition, start) in partitions {
            let mut assigned = AssignedPartition::new(partition, *start);
            assigned.resolve_start(&state, self.isolation);
            state.watch(partition, &self.wake);
            self.assigned.push(assigned);
        }
        drop(state);
        self.reindex();
        self.wake.notify_one();
        Ok(())
    }

    fn remove(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        if let Some(partition) = partitions.iter().find(|partition| !self.index.contains_key(partition)) {
            return Err(not_assigned_error(partition));
        }
        self.assigned.retain(|assigned| !partitions.contains(&assigned.partition));
        self.reindex();
        Ok(())
    }

    fn pause(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.update_partitions(partitions, |assigned| assigned.paused = true)
    }

    fn resume(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.update_partitions(partitions, |assigned| assigned.paused = false)
    }

    async fn seek(&mut self, offsets: &[(TopicPartition, i64)]) -> Result<()> {
        let cluster = Arc::clone(&self.cluster);
        let mut state = cluster.lock();
        if let Some(error) = state.faults.take_failure(Request::Seek) {
            return Err(error);
        }
        for (partition, offset) in offsets {
            let index = *self.index.get(partition).ok_or_else(|| not_assigned_error(partition))?;
            let topic_id = state.topics.get(&partition.topic).ok_or_else(|| unknown_partition_error(partition))?.id;
            let assigned = &mut self.assigned[index];
            assigned.position = Some(*offset);
            assigned.topic_id = topic_id;
            assigned.reported_end = None;
            assigned.reported_out_of_range = false;
            assigned.is_damaged = false;
        }
        drop(state);
        self.wake.notify_one();
        Ok(())
    }

    async fn read(&mut self, batch: &mut ReadBatch, max_records: usize, max_wait: Duration) -> Result<()> {
        batch.clear();
        let deadline = Instant::now() + max_wait;
        loop {
            self.fill(batch, max_records)?;
            if !batch.is_empty() {
                self.blocks.iter().for_each(|blocks| batch.pack(&**blocks));
                return Ok(());
            }
            // Also wait for an outage to end. That is signalled on `cluster.changed`, not on this reader's `wake`.
            let changed = self.cluster.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            let is_down = self.cluster.lock().faults.down;
            tokio::select! {
                () = self.wake.notified() => {}
                () = changed, if is_down => {}
                () = tokio::time::sleep_until(deadline) => return Ok(()),
            }
        }
    }

    fn enable_partition_errors(&mut self) {
        self.has_partition_errors = true;
    }

    fn enable_packing(&mut self, blocks: Arc<dyn BlockAllocator>) {
        self.blocks = Some(blocks);
    }

    fn position(&self, partition: &TopicPartition) -> Option<i64> {
        self.assigned[*self.index.get(partition)?].position
    }

    fn known_end(&self, partition: &TopicPartition) -> Option<i64> {
        self.cluster.lock().log(partition).map(|log| log.end(self.isolation))
    }

    async fn end_offsets(&self, partitions: &[TopicPartition], timeout: Duration) -> Result<Vec<i64>> {
        let isolation = self.isolation;
        self.fetch_offsets(partitions, timeout, "fetching end offsets", |log| log.end(isolation)).await
    }

    async fn partition_leaders(
        &mut self,
        topic: &str,
        _broker: Option<i32>,
        timeout: Duration,
    ) -> Result<Vec<PartitionLeader>> {
        let query = |state: &mut State| {
            let count = state.topics.get(topic).map_or(0, |topic| topic.partitions.len() as i32);
            let describe = |partition| {
                let has_leader = state.faults.leaderless != Some(TopicPartition::new(topic, partition));
                let address = has_leader.then(|| format!("memory:{}", self.cluster.name));
                PartitionLeader { partition, leader: has_leader.then_some(0), address, replicas: vec![0] }
            };
            Some((0..count).map(describe).collect())
        };
        self.cluster.wait_for(timeout, "looking up leaders", query).await
    }

    async fn beginning_offsets(&self, partitions: &[TopicPartition], timeout: Duration) -> Result<Vec<i64>> {
        self.fetch_offsets(partitions, timeout, "fetching beginning offsets", PartitionLog::start).await
    }
}
