//! Holds the state of one named in-memory cluster, which simulates Kafka for tests. All clients that open the same name
//! share this state.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use connect_api::TopicPartition;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::faults::{FaultState, HeldCommit};
use super::log::{PartitionLog, StoredRecord, TransactionId};
use crate::inbox::Inbox;
use crate::rules::{
    AUTO_CREATED_PARTITIONS, choose_partition, is_compacted, missing_key_error, now_ms, validate_topic,
};
use crate::{BackendError, ClientSettings, GroupDescription, OffsetAndMetadata, ProducerRecord, Result};

pub(super) struct Topic {
    /// The topic ID. It is never reused, so that readers can detect a recreated topic.
    pub id: u64,
    pub config: BTreeMap<String, String>,
    pub partitions: Vec<PartitionLog>,
}

impl Topic {
    fn compacted(&self) -> bool {
        is_compacted(&self.config)
    }
}

/// A simulated producer. Writers with identical settings share one, so a fatal error breaks all of them.
#[derive(Default)]
pub(super) struct Client {
    pub broken: AtomicBool,
}

/// A record in a client's send queue.
pub(super) struct QueuedRecord {
    pub client: Arc<Client>,
    pub inbox: Arc<Inbox>,
    pub sequence: u64,
    pub partition: i32,
    pub record: ProducerRecord,
    pub due: Instant,
}

/// An acknowledgement that has not been delivered yet.
struct PendingAck {
    inbox: Arc<Inbox>,
    sequence: u64,
    size: usize,
    /// The record's partition and offset, or the error.
    result: Result<(i32, i64)>,
    due: Instant,
}

/// The state of a transactional id.
#[derive(Default)]
pub(super) struct TransactionalId {
    /// Incremented each time a new writer takes over the ID.
    pub epoch: u64,
    pub open: Option<OpenTransaction>,
}

/// A transaction that is neither committed nor aborted.
pub(super) struct OpenTransaction {
    pub id: TransactionId,
    pub partitions: Vec<TopicPartition>,
    /// The offsets to commit, each with its group and partition.
    pub offsets: Vec<(String, TopicPartition, i64)>,
}

/// A consumer group.
#[derive(Default)]
pub(super) struct Group {
    pub offsets: BTreeMap<TopicPartition, OffsetAndMetadata>,
    /// The description set by a test, if any.
    pub description: Option<GroupDescription>,
}

/// The state protected by a [`Cluster`]'s lock.
#[derive(Default)]
pub(super) struct State {
    pub topics: BTreeMap<Arc<str>, Topic>,
    pub groups: BTreeMap<String, Group>,
    pub transactional_ids: HashMap<String, TransactionalId>,
    pub clients: HashMap<ClientSettings, Weak<Client>>,
    pub faults: FaultState,
    pub queue: VecDeque<QueuedRecord>,
    pending_acks: VecDeque<PendingAck>,
    /// Readers to wake, by topic and partition. The topic need not exist.
    watchers: HashMap<Arc<str>, HashMap<i32, Vec<Weak<Notify>>>>,
    round_robin: u64,
    no_auto_create: bool,
}

/// One named cluster.
pub(super) struct Cluster {
    pub name: String,
    state: Mutex<State>,
    /// Notified when faults change or a transaction ends.
    pub changed: Notify,
}

fn wake_and_prune(watchers: &mut Vec<Weak<Notify>>) {
    watchers.retain(|watcher| watcher.upgrade().inspect(|notify| notify.notify_one()).is_some());
}

impl State {
    /// Like Kafka's topic IDs, the result is unique across clusters.
    pub(super) fn next_id(&self) -> u64 {
        static NEXT_ID: AtomicU64 = AtomicU64::new(1);

        NEXT_ID.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn set_auto_create(&mut self, on: bool) {
        self.no_auto_create = !on;
    }

    /// Creates a topic unless it already exists.
    pub(super) fn create_topic(&mut self, name: &str, partitions: i32, config: BTreeMap<String, String>) -> Result<()> {
        let partitions = validate_topic(name, partitions)?;
        if !self.topics.contains_key(name) {
            let id = self.next_id();
            let partitions = (0..partitions).map(|_| PartitionLog::default()).collect();
            self.topics.insert(name.into(), Topic { id, config, partitions });
        }
        Ok(())
    }

    pub(super) fn log(&self, partition: &TopicPartition) -> Option<&PartitionLog> {
        self.topics.get(&partition.topic)?.partitions.get(usize::try_from(partition.partition).ok()?)
    }

    pub(super) fn log_mut(&mut self, partition: &TopicPartition) -> Option<&mut PartitionLog> {
        self.topics.get_mut(&partition.topic)?.partitions.get_mut(usize::try_from(partition.partition).ok()?)
    }

    /// Chooses a record's partition: the explicit one, by key, or round-robin. Auto-creates the topic if necessary.
    pub(super) fn select_partition(&mut self, record: &ProducerRecord) -> Result<i32> {
        let name: &str = &record.topic;
        if !self.topics.contains_key(name) {
            if self.no_auto_create {
                return Err(BackendError::Rejected(format!("topic {name} does not exist")));
            }
            self.create_topic(name, AUTO_CREATED_PARTITIONS, BTreeMap::new())?;
        }
        choose_partition(record, self.topics[name].partitions.len() as i32, &mut self.round_robin)
    }

    /// Stores a record and returns its partition and offset, or the error that a broker would return.
    pub(super) fn append(
        &mut self,
        record: &ProducerRecord,
        partition: i32,
        transaction: Option<TransactionId>,
    ) -> Result<(i32, i64)> {
        if let Some((remaining, error)) = &mut self.faults.reject_appends {
            let error = error.clone();
            *remaining -= 1;
            if *remaining == 0 {
                self.faults.reject_appends = None;
            }
            return Err(error);
        }
        let name: &str = &record.topic;
        let missing_partition =
            || BackendError::Rejected(format!("partition {partition} of topic {name} does not exist"));
        let topic = self.topics.get_mut(name).ok_or_else(missing_partition)?;
        if topic.compacted() && record.key.is_none() {
            return Err(missing_key_error(name));
        }
        let log = topic.partitions.get_mut(partition as usize).ok_or_else(missing_partition)?;
        let offset = log.append(StoredRecord {
            offset: -1,
            timestamp: record.timestamp.unwrap_or_else(now_ms),
            key: record.key.clone(),
            value: record.value.clone(),
            headers: record.headers.clone(),
            transaction,
        });
        self.wake(name, partition);
        Ok((partition, offset))
    }

    /// Wakes `notify` on every change to the partition, until `notify` is dropped.
    pub(super) fn watch(&mut self, partition: &TopicPartition, notify: &Arc<Notify>) {
        let watchers = self.watchers.entry(Arc::clone(&partition.topic)).or_default();
        let watchers = watchers.entry(partition.partition).or_default();
        watchers.retain(|watcher| watcher.upgrade().is_some_and(|other| !Arc::ptr_eq(&other, notify)));
        watchers.push(Arc::downgrade(notify));
    }

    /// Wakes the readers of a partition.
    pub(super) fn wake(&mut self, topic: &str, partition: i32) {
        if let Some(watchers) = self.watchers.get_mut(topic).and_then(|watchers| watchers.get_mut(&partition)) {
            wake_and_prune(watchers);
        }
    }

    /// Wakes the readers of all partitions.
    pub(super) fn wake_all(&mut self) {
        self.watchers.values_mut().flat_map(HashMap::values_mut).for_each(wake_and_prune);
    }

    /// Ends the open transaction of `transactional_id`, if there is one.
    pub(super) fn end_transaction(&mut self, transactional_id: &str, commit: bool) {
        let open = self.transactional_ids.get_mut(transactional_id).and_then(|id| id.open.take());
        let Some(open) = open else { return };
        for partition in &open.partitions {
            if let Some(log) = self.log_mut(partition) {
                log.end_transaction(open.id, commit);
            }
            self.wake(&partition.topic, partition.partition);
        }
        if commit {
            for (group, partition, offset) in open.offsets {
                self.groups.entry(group).or_default().offsets.insert(partition, offset.into());
            }
        }
    }

    /// Applies all held commits.
    pub(super) fn release_commits(&mut self) {
        for HeldCommit { group, offsets, .. } in std::mem::take(&mut self.faults.held_commits) {
            self.groups.entry(group).or_default().offsets.extend(offsets);
        }
    }

    /// Returns whether an open transaction will change offsets of `group`.
    pub(super) fn has_pending_offsets(&self, group: &str) -> bool {
        let open = self.transactional_ids.values().filter_map(|id| id.open.as_ref());
        open.flat_map(|open| &open.offsets).any(|(name, _, _)| name == group)
    }

    /// Removes the queued records that match `predicate` and fails them with `error`.
    pub(super) fn fail_queued(&mut self, predicate: impl Fn(&QueuedRecord) -> bool, error: &BackendError) {
        let queue = std::mem::take(&mut self.queue);
        for queued in queue {
            if predicate(&queued) {
                let size = queued.record.size();
                queued.inbox.update(|state| state.mark_failed(queued.sequence, size, error.clone()));
            } else {
                self.queue.push_back(queued);
            }
        }
    }

    /// Stores a queued record and schedules its acknowledgement.
    fn deliver(&mut self, queued: QueuedRecord) {
        let mut result = self.append(&queued.record, queued.partition, None);
        if let Err(error @ BackendError::Fatal(_)) = &result {
            queued.client.broken.store(true, Ordering::SeqCst);
            let error = error.clone();
            self.fail_queued(|other| Arc::ptr_eq(&other.client, &queued.client), &error);
        }
        if result.is_ok() && self.faults.lose_acks > 0 {
            self.faults.lose_acks -= 1;
            result = Err(BackendError::Retriable("the append timed out; the record may have been stored".into()));
        }
        let due = Instant::now() + self.faults.ack_delay;
        let size = queued.record.size();
        self.pending_acks.push_back(PendingAck { inbox: queued.inbox, sequence: queued.sequence, size, result, due });
    }

    /// Processes the appends and acknowledgements that are due, and returns when the next one is due.
    fn process_due(&mut self) -> Option<Instant> {
        if self.faults.down {
            return None;
        }
        let now = Instant::now();
        let mut next = None;
        while !self.faults.hold_appends
            && let Some(queued) = self.queue.pop_front()
        {
            if queued.due > now {
                next = Some(queued.due);
                self.queue.push_front(queued);
                break;
            }

            if queued.inbox.has_expired_records() {
                let client = Arc::clone(&queued.client);
                self.queue.push_front(queued);
                self.fail_queued(|queued| Arc::ptr_eq(&queued.client, &client), &BackendError::Purged);
                continue;
            }

            self.deliver(queued);
        }
        while !self.faults.hold_acks
            && let Some(ack) = self.pending_acks.pop_front()
        {
            if ack.due > now {
                next = Some(next.map_or(ack.due, |next: Instant| next.min(ack.due)));
                self.pending_acks.push_front(ack);
                break;
            }
            let PendingAck { inbox, sequence, size, result, .. } = ack;
            inbox.update(|state| match result {
                Ok((partition, offset)) => state.mark_delivered(sequence, size, partition, offset),
                Err(error) => state.mark_failed(sequence, size, error),
            });
        }
        next
    }
}

impl Cluster {
    pub(super) fn new(name: &str) -> Cluster {
        Cluster { name: name.to_owned(), state: Mutex::default(), changed: Notify::new() }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Processes the appends and acknowledgements that are due. If some are delayed, schedules a timer for them on the
    /// current runtime.
    pub(super) fn process_due(self: &Arc<Self>) {
        let next = self.lock().process_due();
        let Some(next) = next else { return };
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let cluster = Arc::clone(self);
            runtime.spawn(async move {
                tokio::time::sleep_until(next).await;
                cluster.process_due();
            });
        }
    }

    /// Waits until the cluster is up and `check` returns a value, or until `timeout` elapses.
    pub(super) async fn wait_for<T>(
        &self,
        timeout: Duration,
        what: &str,
        mut check: impl FnMut(&mut State) -> Option<T>,
    ) -> Result<T> {
        let wait = async {
            loop {
                let changed = self.changed.notified();
                tokio::pin!(changed);
                changed.as_mut().enable();
                {
                    let mut state = self.lock();
                    if !state.faults.down
                        && let Some(value) = check(&mut state)
                    {
                        return value;
                    }
                }
                changed.await;
            }
        };
        tokio::time::timeout(timeout, wait).await.map_err(|_| {
            let message = format!("cluster {}: {what} timed out after {} ms", self.name, timeout.as_millis());
            BackendError::Retriable(message)
        })
    }
}
