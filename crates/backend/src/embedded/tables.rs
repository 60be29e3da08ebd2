//! Defines the redb tables of the embedded store, writes effects (state changes) to them and loads the metadata at
//! startup. A row is a stored batch of records from one partition. A commit group is the set of effects that one redb
//! transaction (`db_transaction`) writes. Otherwise, "transaction" means a transaction of a record writer, as in Kafka.

use std::collections::BTreeSet;
use std::sync::Arc;

use connect_api::TopicPartition;
use redb::{Database, Durability, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};

use super::meta::{Effect, Meta, Partition, PartitionRef, Topic};
use super::wire::{PartitionValue, TopicValue, TransactionValue, WireError, decode_value, encode_value};

/// Rows by topic id, partition and base offset.
pub(super) const ROWS: TableDefinition<(u64, i32, i64), &[u8]> = TableDefinition::new("rows");
/// Topics by name.
const TOPICS: TableDefinition<&str, &[u8]> = TableDefinition::new("topics");
/// Partitions by topic ID and partition number. An empty partition may have no entry.
const PARTITIONS: TableDefinition<(u64, i32), &[u8]> = TableDefinition::new("partitions");
/// Open and aborted transactions by topic ID, partition and transaction ID.
const TRANSACTIONS: TableDefinition<(u64, i32, u64), &[u8]> = TableDefinition::new("transactions");
/// Committed offsets by group, topic and partition.
const OFFSETS: TableDefinition<(&str, &str, i32), i64> = TableDefinition::new("offsets");
/// IDs of deleted topics whose rows have not been removed yet.
const DELETED: TableDefinition<u64, ()> = TableDefinition::new("deleted");
/// Store-wide counters and identifiers.
const NUMBERS: TableDefinition<&str, u64> = TableDefinition::new("numbers");

/// The `NUMBERS` key of [`Meta::topic_id_prefix`].
const TOPIC_ID_PREFIX: &str = "topic id prefix";

/// The format version of these tables and their contents. Increment it on any format change, including a new version
/// byte in `wire`. An older release then rejects the store when it opens it, instead of failing later when it reads a
/// row.
const LAYOUT: u64 = 1;
pub(super) type StoreResult<T> = std::result::Result<T, StoreError>;

/// A storage error. All kinds of redb errors share one variant.
#[derive(Debug, thiserror::Error)]
pub(super) enum StoreError {
    #[error("{0}")]
    Redb(#[from] Box<redb::Error>),
    #[error("{what} is corrupt: {error}")]
    Corrupt { what: String, error: WireError },
    #[error(
        "it has layout version {0}, but this release supports only version {LAYOUT}; use the release that wrote it"
    )]
    Layout(u64),
    #[error("{0}")]
    Other(String),
}

impl StoreError {
    /// Returns whether this is an I/O error. redb is unusable after one, even if it occurred during a read.
    pub(super) fn is_io_error(&self) -> bool {
        matches!(self, StoreError::Redb(error) if matches!(**error, redb::Error::Io(_) | redb::Error::PreviousIo))
    }
}

macro_rules! impl_from_redb_error {
    ($($kind:ty),*) => {
        $(impl From<$kind> for StoreError {
            fn from(error: $kind) -> StoreError {
                StoreError::Redb(Box::new(error.into()))
            }
        })*
    };
}
impl_from_redb_error!(
    redb::StorageError,
    redb::TableError,
    redb::TransactionError,
    redb::CommitError,
    redb::DatabaseError
);

/// Returns a function for `map_err` that reports a decoding error as corruption of `what`.
pub(super) fn corrupt(what: String) -> impl FnOnce(WireError) -> StoreError {
    move |error| StoreError::Corrupt { what, error }
}

/// Returns the `NUMBERS` key that holds the remaining size of a deleted topic.
fn deleted_bytes_key(id: u64) -> String {
    format!("bytes of deleted {id}")
}

/// Creates any missing tables and returns the cluster ID.
pub(super) fn create_tables(database: &Database) -> StoreResult<u64> {
    let db_transaction = database.begin_write()?;
    let cluster_id = {
        let mut numbers = db_transaction.open_table(NUMBERS)?;
        let layout = numbers.get("layout")?.map(|value| value.value());
        match layout {
            Some(LAYOUT) => {}
            Some(other) => return Err(StoreError::Layout(other)),
            None => {
                numbers.insert("layout", LAYOUT)?;
                numbers.insert("cluster", fastrand::u64(..))?;
                numbers.insert(TOPIC_ID_PREFIX, u64::from(fastrand::u32(1..)))?;
            }
        }
        db_transaction.open_table(ROWS)?;
        db_transaction.open_table(TOPICS)?;
        db_transaction.open_table(PARTITIONS)?;
        db_transaction.open_table(TRANSACTIONS)?;
        db_transaction.open_table(OFFSETS)?;
        db_transaction.open_table(DELETED)?;
        numbers.get("cluster")?.map_or(0, |value| value.value())
    };
    db_transaction.commit()?;
    Ok(cluster_id)
}

/// Returns the number of the last stored commit.
pub(super) fn last_commit(database: &Database) -> StoreResult<u64> {
    let numbers = database.begin_read()?.open_table(NUMBERS)?;
    Ok(numbers.get("commits")?.map_or(0, |value| value.value()))
}

pub(super) fn load(database: &Database) -> StoreResult<Meta> {
    let db_transaction = database.begin_read()?;
    let mut meta = Meta::default();
    for entry in db_transaction.open_table(TOPICS)?.iter()? {
        let (name, value) = entry?;
        let name = name.value();
        let topic: TopicValue = decode_value(value.value()).map_err(corrupt(format!("topic {name}")))?;
        let mut partitions = Vec::new();
        for partition in 0..topic.partitions as i32 {
            partitions.push(load_partition(&db_transaction, topic.id, partition)?);
        }
        meta.last_id = meta.last_id.max(topic.id);
        meta.topics.insert(name.into(), Topic { id: topic.id, config: topic.config.into_iter().collect(), partitions });
    }
    for entry in db_transaction.open_table(OFFSETS)?.iter()? {
        let (key, offset) = entry?;
        let (group, topic, partition) = key.value();
        let offsets = meta.groups.entry(group.to_owned()).or_default();
        offsets.insert(TopicPartition::new(topic, partition), offset.value());
    }
    let numbers = db_transaction.open_table(NUMBERS)?;
    for entry in db_transaction.open_table(DELETED)?.iter()? {
        let id = entry?.0.value();
        let bytes = numbers.get(&*deleted_bytes_key(id))?.map_or(0, |value| value.value());
        meta.deleted.insert(id, bytes);
    }
    let last_id = numbers.get("last id")?.map_or(0, |value| value.value());
    meta.last_id = meta.last_id.max(last_id);
    meta.topic_id_prefix = numbers.get(TOPIC_ID_PREFIX)?.map_or(0, |value| value.value());
    Ok(meta)
}

fn load_partition(db_transaction: &redb::ReadTransaction, id: u64, number: i32) -> StoreResult<Partition> {
    let describe_partition = || format!("partition {number} of topic {id}");
    let mut partition = match db_transaction.open_table(PARTITIONS)?.get((id, number))? {
        None => Partition::default(),
        Some(value) => {
            let value: PartitionValue = decode_value(value.value()).map_err(corrupt(describe_partition()))?;
            let PartitionValue { start, end, bytes, cleaned, clean_bytes } = value;
            Partition { start, end, bytes, cleaned, clean_bytes, ..Partition::default() }
        }
    };
    for entry in db_transaction.open_table(TRANSACTIONS)?.range((id, number, 0)..=(id, number, u64::MAX))? {
        let (key, value) = entry?;
        let value: TransactionValue = decode_value(value.value()).map_err(corrupt(describe_partition()))?;
        let (_, _, transaction_id) = key.value();
        match value.aborted_at {
            None => drop(partition.open.insert(transaction_id, value.first)),
            Some(marker) => drop(partition.aborted.insert(transaction_id, (value.first, marker))),
        }
    }
    Ok(partition)
}

pub(super) fn write(database: &Database, effects: &[Effect], meta: &Meta, commit_number: u64) -> StoreResult<()> {
    let mut db_transaction = database.begin_write()?;
    db_transaction
        .set_durability(Durability::Immediate)
        .map_err(|error| StoreError::Other(format!("cannot set durability: {error}")))?;
    write_rows(&db_transaction, effects)?;
    write_topics(&db_transaction, effects, meta)?;
    write_partitions(&db_transaction, effects, meta)?;
    write_offsets(&db_transaction, effects)?;
    db_transaction.open_table(NUMBERS)?.insert("commits", commit_number)?;
    db_transaction.commit()?;
    Ok(())
}

fn write_rows(db_transaction: &WriteTransaction, effects: &[Effect]) -> StoreResult<()> {
    let mut rows = db_transaction.open_table(ROWS)?;
    for effect in effects {
        match effect {
            Effect::Appended { partition_ref, row } => {
                rows.insert((partition_ref.topic_id, partition_ref.partition, row.base), &*row.bytes)?;
            }
            Effect::Truncated { partition_ref, rows: removed, .. } => {
                for base in removed {
                    rows.remove((partition_ref.topic_id, partition_ref.partition, *base))?;
                }
            }
            Effect::Rewritten { partition_ref, removed, added, .. } => {
                for base in removed {
                    rows.remove((partition_ref.topic_id, partition_ref.partition, *base))?;
                }
                for row in added {
                    rows.insert((partition_ref.topic_id, partition_ref.partition, row.base), &*row.bytes)?;
                }
            }
            Effect::TopicPurged { id, rows: removed, .. } => {
                for (partition, base) in removed {
                    rows.remove((*id, *partition, *base))?;
                }
            }
            Effect::TopicCreated { .. }
            | Effect::TopicAltered { .. }
            | Effect::TopicDeleted { .. }
            | Effect::PartitionAddedToTransaction { .. }
            | Effect::OffsetsAddedToTransaction { .. }
            | Effect::Marker { .. }
            | Effect::TransactionEnded { .. }
            | Effect::EpochBumped { .. }
            | Effect::OffsetsCommitted { .. }
            | Effect::OffsetsDeleted { .. } => {}
        }
    }
    Ok(())
}

fn write_topics(db_transaction: &WriteTransaction, effects: &[Effect], meta: &Meta) -> StoreResult<()> {
    for effect in effects {
        match effect {
            Effect::TopicCreated { name, .. } | Effect::TopicAltered { name, .. } => {
                // The topic may have been deleted later in the same commit group.
                if let Some(topic) = meta.topics.get(name) {
                    let config = topic.config.clone().into_iter().collect();
                    let value = TopicValue { id: topic.id, partitions: topic.partitions.len() as u32, config };
                    db_transaction.open_table(TOPICS)?.insert(&**name, &*encode_value(&value))?;
                }
            }
            Effect::TopicDeleted { name, id } => {
                if !meta.topics.contains_key(name) {
                    db_transaction.open_table(TOPICS)?.remove(&**name)?;
                }
                write_deleted_topic(db_transaction, *id, meta)?;
                let mut partitions = db_transaction.open_table(PARTITIONS)?;
                partitions.retain_in((*id, i32::MIN)..=(*id, i32::MAX), |_, _| false)?;
                let mut transactions = db_transaction.open_table(TRANSACTIONS)?;
                transactions.retain_in((*id, i32::MIN, 0)..=(*id, i32::MAX, u64::MAX), |_, _| false)?;
            }
            Effect::TopicPurged { id, .. } => write_deleted_topic(db_transaction, *id, meta)?,
            Effect::Appended { .. }
            | Effect::PartitionAddedToTransaction { .. }
            | Effect::OffsetsAddedToTransaction { .. }
            | Effect::Marker { .. }
            | Effect::TransactionEnded { .. }
            | Effect::EpochBumped { .. }
            | Effect::OffsetsCommitted { .. }
            | Effect::OffsetsDeleted { .. }
            | Effect::Truncated { .. }
            | Effect::Rewritten { .. } => continue,
        }
        db_transaction.open_table(NUMBERS)?.insert("last id", meta.last_id)?;
    }
    Ok(())
}

/// Writes the remaining size of a deleted topic, as of the end of the commit group.
fn write_deleted_topic(db_transaction: &WriteTransaction, id: u64, meta: &Meta) -> StoreResult<()> {
    let mut deleted = db_transaction.open_table(DELETED)?;
    let mut numbers = db_transaction.open_table(NUMBERS)?;
    match meta.deleted.get(&id) {
        Some(bytes) => {
            deleted.insert(id, ())?;
            numbers.insert(&*deleted_bytes_key(id), *bytes)?;
        }
        None => {
            deleted.remove(id)?;
            numbers.remove(&*deleted_bytes_key(id))?;
        }
    }
    Ok(())
}

/// Writes the final state of each changed partition once.
fn write_partitions(db_transaction: &WriteTransaction, effects: &[Effect], meta: &Meta) -> StoreResult<()> {
    let mut changed: BTreeSet<(&Arc<str>, u64, i32)> = BTreeSet::new();
    for effect in effects {
        match effect {
            Effect::PartitionAddedToTransaction { partition_ref, transaction: transaction_id, .. }
            | Effect::Marker { partition_ref, transaction: transaction_id, .. } => {
                changed.insert((&partition_ref.topic, partition_ref.topic_id, partition_ref.partition));
                let mut transactions = db_transaction.open_table(TRANSACTIONS)?;
                let key = (partition_ref.topic_id, partition_ref.partition, *transaction_id);
                match meta.resolve(partition_ref).and_then(|partition| transaction_value(partition, *transaction_id)) {
                    Some(value) => drop(transactions.insert(key, &*encode_value(&value))?),
                    None => drop(transactions.remove(key)?),
                }
                db_transaction.open_table(NUMBERS)?.insert("last id", meta.last_id)?;
            }
            Effect::Truncated { partition_ref, .. } | Effect::Rewritten { partition_ref, .. } => {
                changed.insert((&partition_ref.topic, partition_ref.topic_id, partition_ref.partition));
                let range = (partition_ref.topic_id, partition_ref.partition, 0)
                    ..=(partition_ref.topic_id, partition_ref.partition, u64::MAX);
                let current = meta.resolve(partition_ref);
                let mut transactions = db_transaction.open_table(TRANSACTIONS)?;
                transactions.retain_in(range, |(_, _, transaction_id), _| {
                    current.is_some_and(|partition| transaction_value(partition, transaction_id).is_some())
                })?;
            }
            Effect::Appended { partition_ref, .. } => {
                changed.insert((&partition_ref.topic, partition_ref.topic_id, partition_ref.partition));
            }
            Effect::TopicCreated { .. }
            | Effect::TopicAltered { .. }
            | Effect::TopicDeleted { .. }
            | Effect::TopicPurged { .. }
            | Effect::OffsetsAddedToTransaction { .. }
            | Effect::TransactionEnded { .. }
            | Effect::EpochBumped { .. }
            | Effect::OffsetsCommitted { .. }
            | Effect::OffsetsDeleted { .. } => {}
        }
    }
    let mut partitions = db_transaction.open_table(PARTITIONS)?;
    for (topic, id, partition) in changed {
        let partition_ref = PartitionRef { topic: Arc::clone(topic), topic_id: id, partition };
        if let Some(partition) = meta.resolve(&partition_ref) {
            let Partition { start, end, bytes, cleaned, clean_bytes, .. } = *partition;
            let value = PartitionValue { start, end, bytes, cleaned, clean_bytes };
            partitions.insert((partition_ref.topic_id, partition_ref.partition), &*encode_value(&value))?;
        }
    }
    Ok(())
}

/// Returns what to store for a transaction, or `None` if the partition does not list it as open or aborted.
fn transaction_value(partition: &Partition, transaction_id: u64) -> Option<TransactionValue> {
    let open = partition.open.get(&transaction_id).map(|first| TransactionValue { first: *first, aborted_at: None });
    let aborted = || {
        partition
            .aborted
            .get(&transaction_id)
            .map(|(first, marker)| TransactionValue { first: *first, aborted_at: Some(*marker) })
    };
    open.or_else(aborted)
}

fn write_offsets(db_transaction: &WriteTransaction, effects: &[Effect]) -> StoreResult<()> {
    for effect in effects {
        match effect {
            Effect::OffsetsCommitted { group, offsets } => {
                let mut table = db_transaction.open_table(OFFSETS)?;
                for (partition, offset) in offsets {
                    table.insert((&**group, &*partition.topic, partition.partition), *offset)?;
                }
            }
            Effect::TransactionEnded { offsets, .. } => {
                let mut table = db_transaction.open_table(OFFSETS)?;
                for (group, partition, offset) in offsets {
                    table.insert((&**group, &*partition.topic, partition.partition), *offset)?;
                }
            }
            Effect::OffsetsDeleted { group, partitions } => {
                let mut table = db_transaction.open_table(OFFSETS)?;
                for partition in partitions {
                    table.remove((&**group, &*partition.topic, partition.partition))?;
                }
            }
            Effect::TopicCreated { .. }
            | Effect::TopicAltered { .. }
            | Effect::TopicDeleted { .. }
            | Effect::TopicPurged { .. }
            | Effect::Appended { .. }
            | Effect::PartitionAddedToTransaction { .. }
            | Effect::OffsetsAddedToTransaction { .. }
            | Effect::Marker { .. }
            | Effect::EpochBumped { .. }
            | Effect::Truncated { .. }
            | Effect::Rewritten { .. } => {}
        }
    }
    Ok(())
}
