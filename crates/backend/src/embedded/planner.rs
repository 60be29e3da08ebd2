//! Decides what each command of the embedded store does, without any I/O. A command becomes a list of effects (state
//! changes) and a reply. The writer thread stores the effects of several commands together, as one "commit group".
//! Records are stored in rows, and each row is a batch of records from one partition.
//!
//! Effects are applied immediately to the planner's own [`Meta`], so later commands in the same commit group see them.
//! If the group cannot be stored, the planner is reset to the durable state.

use std::collections::BTreeMap;
use std::sync::Arc;

use connect_api::TopicPartition;
use tokio::sync::oneshot;

use super::meta::{Effect, Meta, NO_TRANSACTION, PartitionRef, Topic, TransactionId};
use super::policy::{CleanupPolicy, NO_DELETE_HORIZON};
use super::wire::{Row, RowBuilder};
use crate::rules::{AUTO_CREATED_PARTITIONS, is_compacted, missing_key_error, raised_partition_count, validate_topic};
use crate::{BackendError, Result};

/// The reply channel of a command.
pub(super) type Reply<T = ()> = oneshot::Sender<Result<T>>;

/// Sends a command's reply once the outcome of its commit group is known.
pub(super) type Responder = Box<dyn FnOnce(&Result<()>) + Send>;

/// Records of one partition that become one row.
#[derive(Debug)]
pub(super) struct NewRow {
    pub topic: Arc<str>,
    pub partition: i32,
    /// Whether at least one record has no key.
    pub keyless: bool,
    pub records: RowBuilder,
}

/// An operation other than a non-transactional append.
pub(super) enum Command {
    CreateTopic {
        name: String,
        partitions: i32,
        config: BTreeMap<String, String>,
        reply: Reply,
    },
    AlterTopic {
        name: String,
        /// The new partition count.
        partitions: Option<i32>,
        /// The settings to change.
        config: BTreeMap<String, String>,
        reply: Reply,
    },
    DeleteTopic {
        name: String,
        reply: Reply,
    },
    CommitOffsets {
        group: String,
        offsets: Vec<(TopicPartition, i64)>,
        reply: Reply,
    },
    DeleteOffsets {
        group: String,
        partitions: Vec<TopicPartition>,
        reply: Reply,
    },
    /// Aborts the open transaction of the ID's previous writer and replies with the new writer's epoch.
    InitTransactions {
        transactional_id: String,
        reply: Reply<u64>,
    },
    /// Replies with the base offset of each row.
    AppendInTransaction {
        transactional_id: String,
        epoch: u64,
        rows: Vec<NewRow>,
        reply: Reply<Vec<i64>>,
    },
    AddOffsets {
        transactional_id: String,
        epoch: u64,
        group: String,
        offsets: Vec<(TopicPartition, i64)>,
        reply: Reply,
    },
    EndTransaction {
        transactional_id: String,
        epoch: u64,
        commit: bool,
        reply: Reply,
    },
    /// An effect computed by the log cleaner. Ignored if the topic no longer exists.
    Cleanup {
        effect: Effect,
        reply: Reply,
    },
}

impl Command {
    /// Returns the size of the rows that the command adds.
    pub(super) fn row_bytes(&self) -> usize {
        match self {
            Command::AppendInTransaction { rows, .. } => rows.iter().map(|row| row.records.byte_count()).sum(),
            Command::Cleanup { effect: Effect::Rewritten { added, .. }, .. } => {
                added.iter().map(|row| row.bytes.len()).sum()
            }
            _ => 0,
        }
    }
}

pub(super) struct Planner {
    pub meta: Meta,
    pub effects: Vec<Effect>,
    /// The effects of a commit that failed with an I/O error and may or may not have been stored.
    pub in_doubt: Vec<Effect>,
    /// Whether the changes of [`Planner::recover_previous_state`] have yet to be stored.
    pub needs_recovery: bool,
}

fn make_responder<T: Send + 'static>(reply: Reply<T>, planned: Result<T>) -> Responder {
    Box::new(move |stored| {
        let result = match (planned, stored) {
            (Ok(_), Err(error)) => Err(error.clone()),
            (planned, _) => planned,
        };
        // The caller may have stopped waiting. The command still takes effect.
        drop(reply.send(result));
    })
}

impl Planner {
    pub(super) fn new(meta: Meta) -> Planner {
        Planner { meta, effects: Vec::new(), in_doubt: Vec::new(), needs_recovery: true }
    }

    fn emit(&mut self, effect: Effect) {
        self.meta.apply(&effect);
        self.effects.push(effect);
    }

    /// Plans one command. `disk_space` is the result of the disk space check for the rows that it adds.
    pub(super) fn plan(&mut self, command: Command, disk_space: Result<()>) -> Responder {
        match command {
            Command::CreateTopic { name, partitions, config, reply } => {
                make_responder(reply, self.create_topic(&name, partitions, config))
            }
            Command::AlterTopic { name, partitions, config, reply } => {
                make_responder(reply, self.alter_topic(&name, partitions, config))
            }
            Command::DeleteTopic { name, reply } => make_responder(reply, self.delete_topic(&name)),
            Command::CommitOffsets { group, offsets, reply } => {
                self.emit(Effect::OffsetsCommitted { group, offsets });
                make_responder(reply, Ok(()))
            }
            Command::DeleteOffsets { group, partitions, reply } => {
                if self.meta.groups.contains_key(&group) {
                    self.emit(Effect::OffsetsDeleted { group, partitions });
                }
                make_responder(reply, Ok(()))
            }
            Command::InitTransactions { transactional_id, reply } => {
                make_responder(reply, Ok(self.bump_epoch(transactional_id)))
            }
            Command::AppendInTransaction { transactional_id, epoch, rows, reply } => make_responder(
                reply,
                disk_space.and_then(|()| self.append_in_transaction(&transactional_id, epoch, rows)),
            ),
            Command::AddOffsets { transactional_id, epoch, group, offsets, reply } => {
                let added = self.current_transaction_id(&transactional_id, epoch).map(|transaction| {
                    self.emit(Effect::OffsetsAddedToTransaction { transactional_id, transaction, group, offsets });
                });
                make_responder(reply, added)
            }
            Command::EndTransaction { transactional_id, epoch, commit, reply } => {
                let epoch_check = self.check_epoch(&transactional_id, epoch);
                make_responder(reply, epoch_check.map(|()| self.end_transaction(&transactional_id, commit)))
            }
            Command::Cleanup { effect, reply } => {
                let target = match &effect {
                    Effect::Truncated { partition_ref, .. } | Effect::Rewritten { partition_ref, .. } => {
                        Some(partition_ref)
                    }
                    _ => None,
                };
                // Drop the effect if its topic was deleted after the cleaner read it, so that no rows are written back.
                if disk_space.is_ok() && target.is_none_or(|partition_ref| self.meta.resolve(partition_ref).is_some()) {
                    self.emit(effect);
                }
                make_responder(reply, disk_space)
            }
        }
    }

    fn create_topic(&mut self, name: &str, partitions: i32, config: BTreeMap<String, String>) -> Result<()> {
        let partitions = validate_topic(name, partitions)?;
        CleanupPolicy::parse(name, &config)?;
        if !self.meta.topics.contains_key(name) {
            // A store that was restored from a backup must not repeat the IDs that it has assigned after that backup.
            let id = self.meta.last_id + u64::from(fastrand::u32(1..));
            self.emit(Effect::TopicCreated { name: name.into(), id, partitions, config });
        }
        Ok(())
    }

    fn alter_topic(
        &mut self,
        name: &str,
        partitions: Option<i32>,
        new_settings: BTreeMap<String, String>,
    ) -> Result<()> {
        let Some((name, topic)) = self.meta.topics.get_key_value(name) else {
            return Err(BackendError::Rejected(format!("topic {name} does not exist")));
        };
        let (name, mut config) = (Arc::clone(name), topic.config.clone());
        config.extend(new_settings);
        CleanupPolicy::parse(&name, &config)?;
        let count = topic.partitions.len() as i32;
        let partitions = partitions.map_or(Ok(count), |requested| raised_partition_count(&name, count, requested))?;
        self.emit(Effect::TopicAltered { name, partitions, config });
        Ok(())
    }

    fn delete_topic(&mut self, name: &str) -> Result<()> {
        if let Some((name, topic)) = self.meta.topics.get_key_value(name) {
            let (name, id) = (Arc::clone(name), topic.id);
            self.delete_topic_offsets(&name);
            self.emit(Effect::TopicDeleted { name, id });
        }
        Ok(())
    }

    /// Deletes all committed offsets for the topic, as Kafka's group coordinator does, so that a recreated topic starts
    /// without any.
    fn delete_topic_offsets(&mut self, topic: &str) {
        let deletion_for_group = |(group, offsets): (&String, &BTreeMap<TopicPartition, i64>)| {
            let partitions: Vec<_> = offsets.keys().filter(|partition| &*partition.topic == topic).cloned().collect();
            (!partitions.is_empty()).then(|| Effect::OffsetsDeleted { group: group.clone(), partitions })
        };
        let effects: Vec<_> = self.meta.groups.iter().filter_map(deletion_for_group).collect();
        effects.into_iter().for_each(|effect| self.emit(effect));
    }

    /// Appends a row and returns its base offset. Creates the topic if it does not exist.
    pub(super) fn append(&mut self, row: NewRow) -> Result<i64> {
        let partition_ref = self.resolve_or_create_partition(&row)?;
        self.append_at(partition_ref, row.records, NO_TRANSACTION)
    }

    /// Returns the partition to which a row is appended, or an error if the row is rejected.
    fn resolve_or_create_partition(&mut self, row: &NewRow) -> Result<PartitionRef> {
        if !self.meta.topics.contains_key(&row.topic) && row.partition < AUTO_CREATED_PARTITIONS {
            self.create_topic(&row.topic, AUTO_CREATED_PARTITIONS, BTreeMap::new())?;
        }
        let has_partition =
            |topic: &&Topic| usize::try_from(row.partition).is_ok_and(|index| index < topic.partitions.len());
        let topic = self.meta.topics.get(&row.topic).filter(has_partition);
        let topic = topic.ok_or_else(|| {
            BackendError::Rejected(format!("partition {} of topic {} does not exist", row.partition, row.topic))
        })?;
        if row.keyless && is_compacted(&topic.config) {
            return Err(missing_key_error(&row.topic));
        }
        Ok(PartitionRef { topic: Arc::clone(&row.topic), topic_id: topic.id, partition: row.partition })
    }

    fn append_at(
        &mut self,
        partition_ref: PartitionRef,
        records: RowBuilder,
        transaction: TransactionId,
    ) -> Result<i64> {
        let base = self.meta.resolve(&partition_ref).map_or(0, |partition| partition.end);
        let row =
            Row::without_checksum_check(base, records.finish(transaction, NO_DELETE_HORIZON)).map_err(|error| {
                BackendError::Rejected(format!("cannot build a row for {}: {error}", partition_ref.name()))
            })?;
        self.emit(Effect::Appended { partition_ref, row });
        Ok(base)
    }

    fn bump_epoch(&mut self, transactional_id: String) -> u64 {
        let commit = false;
        self.end_transaction(&transactional_id, commit);
        let epoch = self.meta.transactional_ids.get(&transactional_id).map_or(0, |id_state| id_state.epoch) + 1;
        self.emit(Effect::EpochBumped { transactional_id, epoch });
        epoch
    }

    fn check_epoch(&self, transactional_id: &str, epoch: u64) -> Result<()> {
        match self.meta.transactional_ids.get(transactional_id) {
            Some(id_state) if id_state.epoch == epoch => Ok(()),
            _ => Err(BackendError::Fenced(transactional_id.to_owned())),
        }
    }

    /// Returns the ID of the writer's open transaction, or the ID that its next transaction will get.
    fn current_transaction_id(&self, transactional_id: &str, epoch: u64) -> Result<TransactionId> {
        self.check_epoch(transactional_id, epoch)?;
        let open = self.meta.transactional_ids.get(transactional_id).and_then(|id_state| id_state.open.as_ref());
        Ok(open.map_or(self.meta.last_id + 1, |open| open.id))
    }

    fn append_in_transaction(&mut self, transactional_id: &str, epoch: u64, rows: Vec<NewRow>) -> Result<Vec<i64>> {
        self.check_epoch(transactional_id, epoch)?;
        // Validate all rows before appending the first, so that a failed call appends nothing.
        let targets = rows.iter().map(|row| self.resolve_or_create_partition(row)).collect::<Result<Vec<_>>>()?;
        let mut offsets = Vec::with_capacity(rows.len());
        for (partition_ref, row) in targets.into_iter().zip(rows) {
            let transaction = self.current_transaction_id(transactional_id, epoch)?;
            if !self.meta.resolve(&partition_ref).is_some_and(|partition| partition.open.contains_key(&transaction)) {
                let (partition_ref, transactional_id) = (partition_ref.clone(), transactional_id.to_owned());
                self.emit(Effect::PartitionAddedToTransaction { partition_ref, transactional_id, transaction });
            }
            offsets.push(self.append_at(partition_ref, row.records, transaction)?);
        }
        Ok(offsets)
    }

    /// Ends the open transaction of `transactional_id`, if there is one.
    fn end_transaction(&mut self, transactional_id: &str, commit: bool) {
        let open = self.meta.transactional_ids.get(transactional_id).and_then(|id_state| id_state.open.clone());
        let Some(open) = open else { return };
        for topic_partition in &open.partitions {
            if let Some(topic) = self.meta.topics.get(&topic_partition.topic) {
                let partition_ref = PartitionRef {
                    topic: Arc::clone(&topic_partition.topic),
                    topic_id: topic.id,
                    partition: topic_partition.partition,
                };
                self.emit(Effect::Marker { partition_ref, transaction: open.id, commit });
            }
        }
        let offsets = if commit { open.offsets } else { Vec::new() };
        self.emit(Effect::TransactionEnded { transactional_id: transactional_id.to_owned(), offsets });
    }

    /// Repairs the state left by the previous process. The repair is planned again with every commit group until a
    /// group is stored successfully. Until then, every open transaction belongs to the previous process and can safely
    /// be aborted.
    pub(super) fn recover_previous_state(&mut self) {
        if self.needs_recovery {
            self.abort_orphaned_transactions();
        }
    }

    /// Aborts the transactions that were open when the previous process exited, since their writers are gone.
    fn abort_orphaned_transactions(&mut self) {
        let open_transactions_of = |(name, topic): (&Arc<str>, &Topic)| {
            let (name, topic_id) = (Arc::clone(name), topic.id);
            let numbered = topic.partitions.iter().enumerate();
            let open = numbered.flat_map(|(index, partition)| partition.open.keys().map(move |id| (index as i32, *id)));
            open.map(|(partition, transaction)| {
                (PartitionRef { topic: Arc::clone(&name), topic_id, partition }, transaction)
            })
            .collect::<Vec<_>>()
        };
        let open: Vec<_> = self.meta.topics.iter().flat_map(open_transactions_of).collect();
        for (partition_ref, transaction) in open {
            self.emit(Effect::Marker { partition_ref, transaction, commit: false });
        }
    }
}
