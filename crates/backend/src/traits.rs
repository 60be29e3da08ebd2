//! Defines the traits that every backend implements, and their parameter and result types. A backend is the storage for
//! topics and committed offsets: Kafka, the embedded store or memory. A "handle" is one caller's writer or admin
//! interface on top of a client that may be shared.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use connect_api::TopicPartition;

use super::error::{BackendError, Result};
use super::packed::BlockAllocator;
use super::record::{Ack, ProducerRecord, ReadBatch};

/// Client settings under librdkafka's names, after all prefixes and overrides have been resolved. Identical settings
/// share a client.
pub type ClientSettings = BTreeMap<String, String>;

/// Opens readers and writers for one Kafka cluster or its embedded or in-memory substitute.
#[async_trait]
pub trait Backend: Send + Sync {
    /// Opens a writer handle. Handles with identical settings share one client, but each has its own limit of
    /// `max_bytes` of unacknowledged keys, values and headers. A single larger record is accepted when nothing else is
    /// in flight.
    fn writer(&self, settings: &ClientSettings, max_bytes: usize) -> Result<Arc<dyn RecordWriter>>;

    /// Like [`Backend::writer`], but spreads the handles over a few clients. A broker handles one request of a
    /// connection at a time, so a write that waits for a slow replica delays everything else on its client.
    fn spread_writer(&self, settings: &ClientSettings, max_bytes: usize) -> Result<Arc<dyn RecordWriter>> {
        self.writer(settings, max_bytes)
    }

    /// Like [`Backend::spread_writer`], but divides the handle's partitions among those clients. This is for records
    /// that name their partition, and saves round trips if there are many partitions.
    fn striped_writer(&self, settings: &ClientSettings, max_bytes: usize) -> Result<Arc<dyn RecordWriter>> {
        self.spread_writer(settings, max_bytes)
    }

    /// Opens a writer for records that must not be stored late or twice. It never resends a record, and fails any
    /// record that it could not deliver within `delivery_timeout`. The caller must flush, and the records of one flush
    /// share a batch if they fit. The default implementation suits backends without a network.
    fn single_attempt_writer(
        &self,
        settings: &ClientSettings,
        max_bytes: usize,
        _delivery_timeout: Duration,
    ) -> Result<Arc<dyn RecordWriter>> {
        self.writer(settings, max_bytes)
    }

    /// Opens a dedicated writer for a transactional ID. Fences all other writers of that ID before returning.
    async fn transactional_writer(
        &self,
        settings: &ClientSettings,
        transactional_id: &str,
        timeout: Duration,
    ) -> Result<Arc<dyn TransactionalWriter>>;

    /// Starts connecting in advance for the next writer of this transactional ID with these settings, without fencing
    /// any writer. Dropping the returned value closes the connection unless it is in use by then. Returns `None` if
    /// nothing was prepared.
    fn prepare_transactions(&self, _settings: &ClientSettings, _transactional_id: &str) -> Option<Box<dyn Any + Send>> {
        None
    }

    /// Opens a reader with manual partition assignment that joins no group.
    fn reader(&self, settings: &ClientSettings, isolation: Isolation) -> Result<Box<dyn RecordReader>>;

    /// Like [`Backend::reader`], but readers with identical settings share clients if the backend has any. Each reader
    /// has its own prefetch limit, so a stalled reader does not block the others.
    fn shared_reader(&self, settings: &ClientSettings, isolation: Isolation) -> Result<Box<dyn RecordReader>> {
        self.reader(settings, isolation)
    }

    /// Returns the interface to the committed offsets of consumer groups.
    fn committed_offsets(&self) -> Arc<dyn CommittedOffsets>;

    /// Returns the admin interface for topics, groups and the cluster.
    fn admin(&self) -> Arc<dyn TopicAdmin>;

    /// Like [`Backend::admin`], but with custom settings, which may point to other brokers. Handles with identical
    /// settings share a client.
    fn admin_with(&self, _settings: &ClientSettings) -> Arc<dyn TopicAdmin> {
        self.admin()
    }

    /// Returns the backend for the other cluster that these settings point to. Callers with identical settings share
    /// it, and its clients are closed when the last reference is dropped. Returns `None` if this backend cannot reach
    /// other clusters. Callers then keep using this backend.
    fn other_cluster(&self, _settings: &ClientSettings) -> Option<Arc<dyn Backend>> {
        None
    }

    /// Like [`Backend::other_cluster`], for other credentials in the same cluster. If the brokers reject them from the
    /// start, lookups of topics and offsets fail instead of timing out.
    fn other_login(&self, _settings: &ClientSettings) -> Option<Arc<dyn Backend>> {
        None
    }
}

/// Determines which records a reader sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Isolation {
    /// All records, including records of open and aborted transactions. The end offset is the high watermark.
    ReadUncommitted,
    /// Only non-transactional and committed records. The end offset is the last stable offset.
    ReadCommitted,
}

/// Limits when the records of a writer may be sent. The methods are called from any thread, including the client's own,
/// and must not block.
pub trait SendPermit: Send + Sync {
    /// Returns whether new records may be passed to the writer. The caller of [`RecordWriter::send`] checks this.
    fn is_valid(&self) -> bool;

    /// Returns whether the records that the writer has already accepted must be discarded. Both this and
    /// [`SendPermit::is_valid`] are false during a short lapse. An expired permit can become valid again.
    fn has_expired(&self) -> bool;
}

/// Writes records in batches. Writes are acknowledged by all in-sync replicas, and are idempotent if the brokers allow
/// it. Keyed records are partitioned with Java's murmur2 hash.
///
/// Each accepted record gets this handle's next sequence number, starting at 0, and exactly one [`Ack`]. Order is
/// preserved within a partition. All calls are cheap and never block a thread.
#[async_trait]
pub trait RecordWriter: Send + Sync {
    /// Queues records from the front of `records` until a limit is reached, and returns how many were accepted. `Ok(0)`
    /// means that the queue is full; wait for [`RecordWriter::changed`].
    ///
    /// An error always refers to the first record, and means that none was accepted. If a later record is invalid, the
    /// call accepts the records before it. The next call starts with that record and returns the error.
    fn send(&self, records: &[ProducerRecord]) -> Result<usize>;

    /// Moves all acknowledgements that have arrived into `acks`. Deliveries are in order within a partition. Failures,
    /// including purges, can be out of order, so sort them by sequence number before resending.
    fn take_acks(&self, acks: &mut Vec<Ack>);

    /// Waits until acknowledgements may be available. Returns immediately if one has arrived since the last
    /// `take_acks`. Cancel safe. Only one task may wait at a time.
    async fn changed(&self);

    /// Like [`RecordWriter::changed`], for callers that only care about failed records. Successful deliveries may or
    /// may not end the wait.
    async fn wait_for_failure(&self) {
        self.changed().await;
    }

    /// Returns the number of accepted records without an acknowledgement. A record is no longer counted once its
    /// acknowledgement has arrived, even before `take_acks`.
    fn in_flight(&self) -> usize;

    /// Returns the error if the brokers have rejected the client's credentials since this handle was opened. The client
    /// keeps retrying and fails no records, so a caller that wants to stop on wrong credentials must call this method.
    /// For a client that has authenticated before, failures are reported only after 20 s.
    fn authentication_error(&self) -> Option<BackendError> {
        None
    }

    /// Returns the most bytes that a batch of several records has, or `None` if no topic can reject a batch.
    fn batch_bytes(&self) -> Option<usize> {
        None
    }

    /// Returns a writer with the same settings but smaller batches, for records that failed with
    /// [`BackendError::BatchTooLarge`]. Returns `None` if batches cannot be made smaller.
    fn with_smaller_batches(&self) -> Option<Result<Arc<dyn RecordWriter>>> {
        None
    }

    /// Describes why records may be stalled. This is the client's last connection error, unless a record has been
    /// stored since then. Without such an error, it is a hint on what to check.
    fn stall_reason(&self) -> Option<String> {
        None
    }

    /// Asks the brokers for a topic's partitions, or returns `None` if the backend has no brokers. A missing topic is
    /// reported as [`BackendError::UnknownPartition`], and the brokers may then create it, as they would for a record.
    async fn partition_leaders(&self, _topic: &str, _timeout: Duration) -> Option<Result<Vec<PartitionLeader>>> {
        None
    }

    /// Sends the queued records immediately, without waiting for `linger.ms`, and waits until nothing is in flight.
    async fn flush(&self, timeout: Duration) -> Result<()>;

    /// Removes queued records that have not been sent yet and fails them with [`BackendError::Purged`]. On a shared
    /// client, this affects all handles. The purge takes effect shortly after the call returns, so records sent in
    /// between may also be purged. A record never overtakes an earlier purged record of the same partition.
    fn purge(&self);

    /// Makes the client purge its queue and close its connections if this handle has records in flight when `permit`
    /// expires. Those records may or may not have been stored by then. The default implementation suits backends that
    /// no other process can write to.
    fn set_permit(&self, _permit: Arc<dyn SendPermit>) {}

    /// Closes this handle permanently. May be called from any thread. Unsent records are purged, and every later `send`
    /// fails with [`BackendError::Revoked`]. If records that were already sent get no response within a quarter of a
    /// second, the client closes its connections, so that they cannot arrive much later.
    fn revoke(&self);
}

/// Writes records in transactions, one transaction at a time. Nothing can be sent outside a transaction. If `send` or
/// `send_offsets` fails, or `send` is cancelled, the transaction must be aborted.
#[async_trait]
pub trait TransactionalWriter: Send + Sync {
    /// Begins a transaction.
    fn begin(&self) -> Result<()>;

    /// Sends all the records in the transaction, waiting for capacity as needed. Returns each record's partition and
    /// offset once all are acknowledged.
    async fn send(&self, records: &[ProducerRecord]) -> Result<Vec<(i32, i64)>>;

    /// Adds consumer offsets of a group to the transaction.
    async fn send_offsets(&self, group: &str, offsets: &[(TopicPartition, i64)]) -> Result<()>;

    /// Commits the transaction. [`BackendError::Fenced`] means that another writer took over the ID and nothing was
    /// committed. After [`BackendError::Retriable`] the call may be repeated; after [`BackendError::Abortable`] the
    /// transaction must be aborted. An empty transaction never reaches the broker, so its commit succeeds even for a
    /// fenced writer and does not prove ownership.
    async fn commit(&self, timeout: Duration) -> Result<()>;

    /// Purges queued records and aborts the transaction. Does nothing if no transaction is open.
    async fn abort(&self, timeout: Duration) -> Result<()>;

    /// Returns a [`RecordWriter`] that sends in this writer's transactions, if the backend provides one itself. Used by
    /// [`pipelined_writer()`](crate::pipelined_writer()).
    fn record_writer(&self, _max_bytes: usize) -> Option<Result<Arc<dyn RecordWriter>>> {
        None
    }

    /// Returns the timeout after which brokers abort a transaction, or `None` if a transaction lasts as long as its
    /// writer.
    fn time_limit(&self) -> Option<Duration> {
        None
    }

    /// Returns the reason why the open transaction must be aborted. Use it after records have failed with
    /// [`BackendError::Purged`], which carries no reason.
    fn abort_reason(&self) -> Option<BackendError> {
        None
    }

    /// Makes the next writer of this ID use smaller batches, after a [`BackendError::BatchTooLarge`]. Returns `false`
    /// if that is not possible, in which case the same records would fail again.
    fn shrink_batches(&self) -> bool {
        false
    }

    /// Returns [`BackendError::RecordTooLarge`] if `send` would reject this record for its size, and so lose the
    /// transaction. Only a backend without a [`record_writer`](Self::record_writer) needs this.
    fn check_size(&self, _record: &ProducerRecord) -> Result<()> {
        Ok(())
    }
}

/// Where to start reading a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartOffset {
    /// At the oldest available record.
    Beginning,
    /// After the newest record.
    End,
    /// At this offset.
    At(i64),
}

/// The brokers that hold a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionLeader {
    pub partition: i32,
    /// `None` while the partition has no leader.
    pub leader: Option<i32>,
    /// The leader's advertised host and port.
    pub address: Option<String>,
    pub replicas: Vec<i32>,
}

/// Reads assigned partitions in batches. Joins no group and commits nothing.
#[async_trait]
pub trait RecordReader: Send {
    /// Replaces the assignment with these partitions.
    fn assign(&mut self, partitions: &[(TopicPartition, StartOffset)]) -> Result<()>;

    /// Adds partitions without disturbing the others.
    fn add(&mut self, partitions: &[(TopicPartition, StartOffset)]) -> Result<()>;

    /// Stops reading these partitions without disturbing the others.
    fn remove(&mut self, partitions: &[TopicPartition]) -> Result<()>;

    /// Stops delivering records from these partitions until they are resumed. No records are lost.
    fn pause(&mut self, partitions: &[TopicPartition]) -> Result<()>;

    /// Resumes delivery from paused partitions.
    fn resume(&mut self, partitions: &[TopicPartition]) -> Result<()>;

    /// Continues reading at these offsets and discards prefetched records. Also works on paused partitions.
    async fn seek(&mut self, offsets: &[(TopicPartition, i64)]) -> Result<()>;

    /// Clears `batch` and fills it with up to `max_records` available records, waiting up to `max_wait` for the first
    /// record or event. It also stops at the batch's [limit](ReadBatch::limit). Cancel safe.
    ///
    /// Returns [`BackendError::OffsetOutOfRange`] if the position is not in the log (it is never reset silently),
    /// [`BackendError::LogTruncated`] if the log diverges before the position, [`BackendError::Damaged`] if the next
    /// records are corrupt, and [`BackendError::UnknownPartition`] if a partition does not exist. The other partitions
    /// remain readable.
    async fn read(&mut self, batch: &mut ReadBatch, max_records: usize, max_wait: Duration) -> Result<()>;

    /// Allows later reads to put the errors of single partitions into [`ReadBatch::errors`] instead of returning them.
    fn enable_partition_errors(&mut self) {}

    /// Allows later reads to fill [`ReadBatch::packed`] instead of [`ReadBatch::records`] when that is cheaper.
    fn enable_packing(&mut self, _blocks: Arc<dyn BlockAllocator>) {}

    /// Returns the offset after the last record that [`RecordReader::read`] delivered from the partition. Before the
    /// first record, this is the offset at which reading started. If the log ends with a transaction marker, the
    /// position moves past it only with the end-of-partition event.
    fn position(&self, partition: &TopicPartition) -> Option<i64>;

    /// Returns the leader epoch of the last record that was read from the partition, if the backend has epochs.
    fn leader_epoch(&self, _partition: &TopicPartition) -> Option<i32> {
        None
    }

    /// Sets the leader epoch of the record before the offset at which the partition was just assigned. The reader then
    /// also detects a truncation that happened before the assignment, even if the log has grown again.
    fn restore_leader_epoch(&mut self, _partition: &TopicPartition, _epoch: i32) {}

    /// Returns the partition's end offset as of the last read, without sending a request.
    fn known_end(&self, _partition: &TopicPartition) -> Option<i64> {
        None
    }

    /// Fetches the end offsets at this reader's isolation level from the leaders. Never uses a cache.
    async fn end_offsets(&self, partitions: &[TopicPartition], timeout: Duration) -> Result<Vec<i64>>;

    /// Asks `broker`, or any broker if that is `None`, for the leaders of a topic. Later offset requests go to these
    /// leaders. The result is empty if the backend has no leaders.
    async fn partition_leaders(
        &mut self,
        _topic: &str,
        _broker: Option<i32>,
        _timeout: Duration,
    ) -> Result<Vec<PartitionLeader>> {
        Ok(Vec::new())
    }

    /// Fetches the log start offsets from the leaders.
    async fn beginning_offsets(&self, partitions: &[TopicPartition], timeout: Duration) -> Result<Vec<i64>>;

    /// Returns the offset of each partition's first record with this timestamp or a later one, if there is such a
    /// record. May replace the assignment: the default implementation, for backends without a time index, reads the
    /// partitions.
    async fn offsets_for_time(
        &mut self,
        partitions: &[TopicPartition],
        timestamp: i64,
        timeout: Duration,
    ) -> Result<Vec<Option<i64>>> {
        const RECORDS_PER_READ: usize = 10_000;
        let deadline = Instant::now() + timeout;
        let (mut offsets, mut batch) = (Vec::new(), ReadBatch::default());
        for partition in partitions {
            self.assign(&[(partition.clone(), StartOffset::Beginning)])?;
            offsets.push(loop {
                let time_left = deadline.saturating_duration_since(Instant::now());
                if time_left.is_zero() {
                    return Err(BackendError::Retriable(format!("searching {partition} for a timestamp timed out")));
                }
                self.read(&mut batch, RECORDS_PER_READ, time_left).await?;
                let found = batch.records.iter().find(|record| record.timestamp >= timestamp);
                if found.is_some() || !batch.ends.is_empty() {
                    break found.map(|record| record.offset);
                }
            });
        }
        Ok(offsets)
    }
}

/// A committed offset and its metadata string.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct OffsetAndMetadata {
    pub offset: i64,
    /// Empty if none was committed, which is the case with most tools.
    pub metadata: String,
}

impl OffsetAndMetadata {
    pub fn new(offset: i64, metadata: impl Into<String>) -> Self {
        OffsetAndMetadata { offset, metadata: metadata.into() }
    }
}

impl From<i64> for OffsetAndMetadata {
    fn from(offset: i64) -> Self {
        OffsetAndMetadata::new(offset, "")
    }
}

/// Offsets of consumer groups, read and written without being a member.
#[async_trait]
pub trait CommittedOffsets: Send + Sync {
    /// Returns whether committed offsets can expire or be changed by other clients.
    fn can_change_externally(&self) -> bool {
        false
    }

    /// Returns the committed offset of each partition, or `None` for a partition without one. If an open transaction
    /// will change these offsets, waits until it has ended.
    async fn committed(&self, group: &str, partitions: &[TopicPartition]) -> Result<Vec<Option<i64>>>;

    /// Like [`CommittedOffsets::committed`], but includes the metadata. The default implementation returns empty
    /// metadata.
    async fn committed_with_metadata(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<Option<OffsetAndMetadata>>> {
        let offsets = self.committed(group, partitions).await?;
        Ok(offsets.into_iter().map(|offset| offset.map(OffsetAndMetadata::from)).collect())
    }

    /// Returns all committed offsets of the group.
    async fn all(&self, group: &str) -> Result<Vec<(TopicPartition, i64)>>;

    /// Returns all committed offsets of the group with their metadata. Unlike the other methods, it does not wait for
    /// open transactions, and returns the offsets from before them. The default implementation suits backends whose
    /// reads never wait.
    async fn last_committed(&self, group: &str) -> Result<Vec<(TopicPartition, OffsetAndMetadata)>> {
        let offsets = self.all(group).await?;

        Ok(offsets.into_iter().map(|(partition, offset)| (partition, offset.into())).collect())
    }

    /// Commits offsets. The commit is rejected while the group has active members.
    async fn commit(&self, group: &str, offsets: &[(TopicPartition, i64)]) -> Result<()>;

    /// Like [`CommittedOffsets::commit`], but stores metadata with each offset. The default implementation discards the
    /// metadata.
    async fn commit_with_metadata(&self, group: &str, offsets: &[(TopicPartition, OffsetAndMetadata)]) -> Result<()> {
        let offsets: Vec<_> =
            offsets.iter().map(|(partition, committed)| (partition.clone(), committed.offset)).collect();
        self.commit(group, &offsets).await
    }

    /// Deletes the committed offsets of these partitions.
    async fn delete(&self, group: &str, partitions: &[TopicPartition]) -> Result<()>;
}

/// A topic's partition count and settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicDescription {
    pub name: String,
    /// The number of partitions.
    pub partitions: i32,
    /// The settings, including the defaults known to the backend. `None` if describing them is not authorized.
    pub settings: Option<BTreeMap<String, String>>,
}

impl TopicDescription {
    /// Returns a setting's value, or `None` if it is not set or could not be described.
    pub fn setting(&self, name: &str) -> Option<&str> {
        self.settings.as_ref()?.get(name).map(|value| value.trim())
    }
}

/// A topic's unique ID and partition count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundTopic {
    /// Changes when the topic is deleted and recreated.
    pub id: u128,
    /// The number of partitions.
    pub partitions: i32,
}

/// A topic to create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewTopic {
    pub name: String,
    /// -1 selects the broker's default.
    pub partitions: i32,
    /// -1 selects the broker's default.
    pub replication_factor: i16,
    /// Topic settings.
    pub config: BTreeMap<String, String>,
}

/// The description of a consumer group or Connect group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupDescription {
    /// `Empty`, `Stable`, `PreparingRebalance`, `Dead` and so on.
    pub state: String,
    /// `connect` for a group of Java Connect workers.
    pub protocol_type: String,
    /// The number of members.
    pub members: usize,
}

/// Whether a group has members.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum GroupActivity {
    #[default]
    Idle,
    Active,
    /// The client cannot ask for the members of Streams groups and share groups.
    Unknown,
}

/// The running brokers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokersDescription {
    pub count: usize,
    /// The settings of one broker. `None` if it does not reveal them.
    pub settings: Option<BTreeMap<String, String>>,
}

/// What the client's principal may do with a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicRights {
    pub read: bool,
    pub write: bool,
    pub alter_configs: bool,
}

/// The value of one topic setting, and where it comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicSetting {
    pub value: String,
    pub source: SettingSource,
}

/// Where the value of a topic setting comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SettingSource {
    /// It is set on the topic.
    Topic,
    /// It was set on a broker, or on all brokers, while they were running.
    DynamicBroker,
    /// It is in the broker's properties file.
    StaticBroker,
    /// It is Kafka's default.
    Default,
}

/// The settings of a topic that can be read and changed, by name.
pub type TopicSettings = BTreeMap<String, TopicSetting>;

/// An access control entry for topics.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TopicAcl {
    pub topic: String,
    /// Whether the entry applies to all topics whose names start with `topic`.
    pub is_prefix: bool,
    pub principal: String,
    pub host: String,
    pub operation: TopicOperation,
    /// Whether the entry allows the operation or denies it.
    pub allows: bool,
}

/// An operation on a topic that an ACL can allow or deny.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicOperation {
    All,
    Read,
    Write,
    Create,
    Delete,
    Alter,
    Describe,
    DescribeConfigs,
    AlterConfigs,
}

fn needs_kafka<T>(what: &str) -> Result<T> {
    Err(BackendError::Rejected(format!("{what} is supported only with Kafka")))
}

/// Admin operations on topics, groups and the cluster.
#[async_trait]
pub trait TopicAdmin: Send + Sync {
    /// Returns the cluster ID. Also serves as the initial connectivity check.
    async fn cluster_id(&self) -> Result<String>;

    /// Describes a topic. Returns `None` if it does not exist.
    async fn describe_topic(&self, name: &str) -> Result<Option<TopicDescription>>;

    /// Looks up the named topics and returns the ones that exist. Always queries the brokers and never creates a topic.
    async fn find_topics(&self, names: &[String]) -> Result<BTreeMap<String, FoundTopic>>;

    /// Returns the partition counts of all visible topics.
    async fn list_topics(&self) -> Result<BTreeMap<String, i32>>;

    /// Creates a topic. Succeeds if it already exists.
    async fn create_topic(&self, topic: &NewTopic) -> Result<()>;

    /// Rejects options that `create_topic` would silently ignore, so that a user who creates a topic manually gets an
    /// error. `create_topic` itself must be lenient, because a worker config that was written for Kafka should also
    /// work on other backends. The default implementation accepts everything, since brokers do their own validation.
    fn check_new_topic(&self, _topic: &NewTopic) -> Result<()> {
        Ok(())
    }

    /// Changes one topic setting and leaves the others unchanged.
    async fn set_topic_setting(&self, name: &str, setting: &str, value: &str) -> Result<()>;

    /// Applies these topic settings and increases the partition count to `partitions`, if given.
    async fn alter_topic(&self, name: &str, partitions: Option<i32>, config: &BTreeMap<String, String>) -> Result<()> {
        if partitions.is_some() {
            return Err(BackendError::Rejected(format!(
                "topic {name}: adding partitions is supported only with the embedded backend; for Kafka, use \
                 kafka-topics.sh --alter --partitions"
            )));
        }
        for (setting, value) in config {
            self.set_topic_setting(name, setting, value).await?;
        }
        Ok(())
    }

    /// Deletes a topic. Succeeds if it does not exist.
    async fn delete_topic(&self, name: &str) -> Result<()>;

    /// Describes a group. Returns `None` if it does not exist.
    async fn describe_group(&self, group: &str) -> Result<Option<GroupDescription>>;

    /// Describes the brokers. Returns `None` if the backend has none.
    async fn describe_brokers(&self) -> Result<Option<BrokersDescription>> {
        Ok(None)
    }

    /// Returns the rights on a topic without using them. Returns `None` if the topic does not exist, or if the backend
    /// does not report rights.
    async fn topic_rights(&self, _name: &str) -> Result<Option<TopicRights>> {
        Ok(None)
    }

    /// Returns the error that [`TopicAdmin::create_topic`] would return, and creates nothing.
    async fn dry_run_create_topic(&self, _topic: &NewTopic) -> Result<()> {
        Ok(())
    }

    /// Returns the settings of these topics with their sources. Each topic has its own result.
    async fn topic_settings(&self, _names: &[String]) -> Result<BTreeMap<String, Result<TopicSettings>>> {
        needs_kafka("reading the sources of topic settings")
    }

    /// Changes these settings of a topic and leaves the others unchanged. `None` restores the default.
    async fn change_topic_settings(&self, _name: &str, _changes: &BTreeMap<String, Option<String>>) -> Result<()> {
        needs_kafka("restoring the defaults of topic settings")
    }

    /// Increases a topic's partition count to `total`.
    async fn add_partitions(&self, name: &str, total: i32) -> Result<()> {
        self.alter_topic(name, Some(total), &BTreeMap::new()).await
    }

    /// Returns the names of all visible consumer groups.
    async fn list_consumer_groups(&self) -> Result<Vec<String>> {
        needs_kafka("listing consumer groups")
    }

    /// Returns all visible groups that may read topics. Unlike [`TopicAdmin::describe_group`], this also covers the
    /// group protocols of Kafka 4.
    async fn group_activity(&self) -> Result<BTreeMap<String, GroupActivity>> {
        needs_kafka("listing consumer groups")
    }

    /// Returns the ACLs of all topics. The result is also empty if the brokers have no authorizer or deny the request,
    /// because the Kafka client discards those errors.
    async fn topic_acls(&self) -> Result<Vec<TopicAcl>> {
        needs_kafka("listing ACLs")
    }

    /// Creates ACLs. If some cannot be created, the others still are.
    async fn create_topic_acls(&self, _acls: &[TopicAcl]) -> Result<()> {
        needs_kafka("creating ACLs")
    }
}
