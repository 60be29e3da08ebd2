//! Reads, writes and manages topics for `connect-node topics --url`.
//!
//! The worker uses the credentials that it gives to connectors, so reading and writing allow nothing that a new
//! connector could not do. Internal topics are never reachable: they hold passwords and the key that workers trust, and
//! a stray record in them changes the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use connect_api::Props;
use futures_util::future::BoxFuture;
use tokio::time::timeout;

use super::context::RequestContext;
use super::dead_letters::content_of;
use super::errors::topic_error;
use super::outage::read_from_kafka;
use super::reading::{self, BROKER_TIMEOUT, OffsetRange, partition_ranges, partitions_of};
use super::{HerderError, HerderResult};
use crate::runtime::clients;
use crate::runtime::limits::internal_topics;
use connect_backend::{
    Ack, BackendError, ConsumerRecord, NewTopic, ProducerRecord, ReadBatch, RecordReader, RecordWriter, StartOffset,
    TopicAdmin, TopicDescription, TopicPartition,
};
use connect_change_events::block;
use connect_config::WorkerConfig;
use connect_pipeline::BlockRows;
use connect_rest_model::{
    AlterTopicRequest, CreateTopicRequest, ProduceRequest, RecordData, TopicInfo, TopicList, TopicRecords,
};
use connect_storage::topic_classifier::TopicClassifier;

pub const TOPIC_RECORDS_MAX: usize = 5000;

/// The longest wait for records.
pub const TOPIC_WAIT_MAX: Duration = Duration::from_secs(8);

/// A response ends with the record that exceeds this size.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// A block whose rows exceed this size as JSON is returned as it is.
const EXPANDED_BYTES_MAX: usize = 32 << 20;

const KAFKA_INTERNAL_TOPICS: [&str; 4] =
    ["__consumer_offsets", "__transaction_state", "__share_group_state", "__cluster_metadata"];

const NAME_BYTES_MAX: usize = 249;

/// More partitions are almost certainly a mistake, and would keep the brokers busy for a long time.
const PARTITIONS_MAX: i32 = 1000;

/// The number of offsets per partition that are read to recognize an internal topic of another cluster.
const CLASSIFIED_OFFSETS: i64 = 200;

/// Where to start reading a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TopicStart {
    Earliest,
    Latest,
    /// One offset per partition. Further partitions are read from their beginning.
    Offsets(Vec<i64>),
}

/// Selects records of a topic.
#[derive(Debug, Clone)]
pub struct TopicQuery {
    pub start: TopicStart,
    pub limit: usize,
    /// How long to wait if there are no records yet.
    pub wait: Duration,
}

impl RequestContext {
    pub(super) async fn list_topics(&self) -> HerderResult<TopicList> {
        let topics = self.read_topic("metadata", self.topic_admin()?.list_topics()).await?;
        Ok(TopicList { topics })
    }

    pub(super) async fn topic_info(&self, name: &str) -> HerderResult<TopicInfo> {
        let TopicDescription { name, partitions, settings } = self.describe_topic(name).await?;
        Ok(TopicInfo { name, partitions, config: settings })
    }

    pub(super) async fn create_topic(&self, request: CreateTopicRequest) -> HerderResult<()> {
        let CreateTopicRequest { name, partitions, replication_factor, config } = request;
        self.check_topic_name(&name)?;
        self.check_topic_creation(&name)?;
        check_partitions(partitions)?;
        if replication_factor.is_some_and(|replicas| replicas < 1) {
            return Err(HerderError::BadRequest("the replication factor must be at least 1".into()));
        }
        let (admin, failed) = (self.topic_admin()?, |error| topic_error(&error, "cannot create the topic"));
        // -1 selects the broker's default.
        let (partitions, replication_factor) = (partitions.unwrap_or(-1), replication_factor.unwrap_or(-1));
        let topic = NewTopic { name, partitions, replication_factor, config };
        admin.check_new_topic(&topic).map_err(failed)?;
        if !self.read_topic(&topic.name, admin.find_topics(std::slice::from_ref(&topic.name))).await?.is_empty() {
            return Err(HerderError::Conflict(format!("topic {} already exists", topic.name)));
        }
        admin.create_topic(&topic).await.map_err(failed)
    }

    pub(super) async fn alter_topic(&self, name: &str, change: AlterTopicRequest) -> HerderResult<()> {
        check_partitions(change.partitions)?;
        self.accessible_topic(name).await?;
        let altered = self.topic_admin()?.alter_topic(name, change.partitions, &change.config).await;
        altered.map_err(|error| topic_error(&error, "cannot change the topic"))
    }

    pub(super) async fn delete_topic(&self, name: &str) -> HerderResult<()> {
        self.accessible_topic(name).await?;
        self.topic_admin()?.delete_topic(name).await.map_err(|error| topic_error(&error, "cannot delete the topic"))
    }

    pub(super) async fn topic_records(&self, name: &str, query: &TopicQuery) -> HerderResult<TopicRecords> {
        let partitions = partitions_of(name, self.accessible_topic(name).await?.partitions).collect();
        let mut reader = self.reader(&Props::new())?;
        let read = async {
            let ranges = partition_ranges(&mut *reader, partitions).await?;
            read_records(&mut *reader, ranges, query).await
        };
        self.read_topic(name, Box::pin(read)).await
    }

    /// Appends records, and creates the topic if it does not exist.
    pub(super) async fn produce(&self, name: &str, request: ProduceRequest) -> HerderResult<()> {
        let mut records = Vec::new();
        for record in request.records {
            let (key, value) = (to_bytes(record.key)?, to_bytes(record.value)?);
            records.push(ProducerRecord { key, ..ProducerRecord::keyed(name, "", value) });
        }
        match self.accessible_topic(name).await {
            Err(HerderError::NotFound(_)) => {
                self.check_topic_creation(name)?;
                let topic =
                    NewTopic { name: name.into(), partitions: -1, replication_factor: -1, config: BTreeMap::new() };
                let created = self.topic_admin()?.create_topic(&topic).await;
                created.map_err(|error| topic_error(&error, "cannot create the topic"))?;
            }
            found => drop(found?),
        }
        let client = clients::source_producer(&self.deps.config, &Props::new()).map_err(bad_settings)?;
        let writer = self.deps.backend.writer(&client.settings, client.max_bytes);
        let writer = writer.map_err(|error| topic_error(&error, "cannot create a producer"))?;
        let timed_out = |_| Err(BackendError::Retriable(format!("no response within {} s", BROKER_TIMEOUT.as_secs())));
        let sent = timeout(BROKER_TIMEOUT, send_all(&*writer, &records)).await.unwrap_or_else(timed_out);
        sent.map_err(|error| topic_error(&error, "not all records were stored"))
    }

    /// Runs a read of `topic`, and gives up if the brokers are unreachable.
    pub(super) async fn read_topic<T: Send>(
        &self,
        topic: &str,
        read: BoxFuture<'_, Result<T, BackendError>>,
    ) -> HerderResult<T> {
        let read = async { read.await.map_err(|error| topic_error(&error, &format!("cannot read {topic}"))) };
        read_from_kafka(&self.deps, Box::pin(read)).await
    }

    /// Fails if `name` is invalid, or is an internal topic of this cluster or of Kafka.
    pub(super) fn check_topic_name(&self, name: &str) -> HerderResult<()> {
        check_syntax(name)?;
        let is_own = internal_topics(&self.deps.config).contains(&name);
        if is_own || KAFKA_INTERNAL_TOPICS.contains(&name) { Err(internal_topic(name)) } else { Ok(()) }
    }

    /// Fails if sources may not create topics, and clients have no more permissions than sources do.
    fn check_topic_creation(&self, name: &str) -> HerderResult<()> {
        let config = &self.deps.config;
        if config.topic_creation_enable || allows_topic_changes(config, true) {
            return Ok(());
        }
        Err(HerderError::Forbidden(format!(
            "cannot create topic {name}, because topic.creation.enable is false and access.file is not set; use \
             `connect-node topics --bootstrap-servers`"
        )))
    }

    fn topic_admin(&self) -> HerderResult<Arc<dyn TopicAdmin>> {
        clients::target_topic_admin(&self.deps, &Props::new()).map_err(bad_settings)
    }

    async fn describe_topic(&self, name: &str) -> HerderResult<TopicDescription> {
        check_syntax(name)?;
        let described = self.read_topic(name, self.topic_admin()?.describe_topic(name)).await?;
        described.ok_or_else(|| HerderError::NotFound(format!("topic {name} does not exist")))
    }

    /// Describes a topic, unless it is an internal one. Other clusters' internal topics and per-connector offset
    /// topics are recognized by their records.
    async fn accessible_topic(&self, name: &str) -> HerderResult<TopicDescription> {
        self.check_topic_name(name)?;
        let topic = self.describe_topic(name).await?;
        if topic.setting("cleanup.policy").is_some_and(|policy| !policy.contains("compact")) {
            return Ok(topic);
        }
        let (mut reader, mut classifier) = (self.reader(&Props::new())?, TopicClassifier::default());
        let classify = async {
            let mut ranges = partition_ranges(&mut *reader, partitions_of(name, topic.partitions).collect()).await?;
            ranges.retain(|range| range.from < range.to);
            // Compaction leaves the fewest gaps among the newest records.
            ranges.iter_mut().for_each(|range| range.from = range.from.max(range.to - CLASSIFIED_OFFSETS));
            let visit = |_: &TopicPartition, record: &ConsumerRecord| -> Result<bool, BackendError> {
                record.key.iter().for_each(|key| classifier.add(key, record.value.as_ref()));
                Ok(!classifier.is_foreign())
            };
            reading::read(&mut *reader, &ranges, visit).await
        };
        self.read_topic(name, Box::pin(classify)).await?;
        if classifier.purpose().is_some() { Err(internal_topic(name)) } else { Ok(topic) }
    }
}

/// Returns whether a client may do more to topics than a connector can.
pub(super) fn allows_topic_changes(config: &WorkerConfig, is_signed_in: bool) -> bool {
    connect_backend::is_single_process(&config.bootstrap_servers) || (is_signed_in && config.rest.access.file.is_some())
}

/// Returns as soon as there are records.
async fn read_records(
    reader: &mut dyn RecordReader,
    ranges: Vec<OffsetRange>,
    query: &TopicQuery,
) -> Result<TopicRecords, BackendError> {
    let start = |(index, range): (usize, &OffsetRange)| match &query.start {
        TopicStart::Earliest => range.from,
        TopicStart::Latest => range.to,
        TopicStart::Offsets(offsets) => offsets.get(index).map_or(range.from, |it| range.from.max(range.to.min(*it))),
    };
    let (next, ends) = (ranges.iter().enumerate().map(start).collect(), ranges.iter().map(|it| it.to).collect());
    let mut page = TopicRecords { records: Vec::new(), next, ends };
    let is_at_end = |page: &TopicRecords| page.next.iter().zip(&page.ends).all(|(next, end)| next >= end);
    let starts = ranges.into_iter().zip(&page.next).map(|(range, next)| (range.partition, StartOffset::At(*next)));
    reader.assign(&starts.collect::<Vec<_>>())?;
    let (started_at, mut batch, mut bytes) = (Instant::now(), ReadBatch::default(), 0);
    while page.records.is_empty() {
        let wait = if is_at_end(&page) { query.wait } else { TOPIC_WAIT_MAX }.saturating_sub(started_at.elapsed());
        if wait.is_zero() {
            break;
        }
        reader.read(&mut batch, query.limit, wait).await?;
        for record in &batch.records {
            // A client continues at an offset, so a page has all rows of a block or none.
            let rows = record.value.as_deref().and_then(block::row_count);
            let exceeds_limit = !page.records.is_empty() && page.records.len() + rows.unwrap_or(1) > query.limit;
            if bytes >= RESPONSE_BYTES_MAX || exceeds_limit {
                return Ok(page);
            }

            let partition = batch.partition(record);
            let events = if rows.is_some() { expand_block(partition, record).await } else { None };
            for shown in events.as_deref().unwrap_or(std::slice::from_ref(record)) {
                let headers = shown.headers.iter().map(|(_, value)| value);
                bytes += [&shown.key, &shown.value].into_iter().chain(headers).flatten().map(Bytes::len).sum::<usize>();
                page.records.push(content_of(partition, shown, &shown.headers));
            }
            page.next[partition.partition as usize] = record.offset + 1;
        }
        // Transaction markers may follow the last record.
        for (partition, end) in &batch.ends {
            let next = &mut page.next[partition.partition as usize];
            *next = (*next).max(*end);
        }
    }
    Ok(page)
}

/// Returns the rows of a block as events, or `None` if it is damaged or too large.
async fn expand_block(partition: &TopicPartition, record: &ConsumerRecord) -> Option<Vec<ConsumerRecord>> {
    let (partition, record) = (partition.clone(), record.clone());
    let expand = move || BlockRows::of_consumed(&partition, &record)?.ok()?.serialize_from(0, EXPANDED_BYTES_MAX);

    tokio::task::spawn_blocking(expand).await.ok()?
}

async fn send_all(writer: &dyn RecordWriter, mut records: &[ProducerRecord]) -> Result<(), BackendError> {
    let mut acks = Vec::new();
    while !records.is_empty() {
        let accepted = writer.send(records)?;
        records = &records[accepted..];
        if accepted == 0 {
            writer.changed().await;
            writer.take_acks(&mut acks);
        }
    }
    writer.flush(BROKER_TIMEOUT).await?;
    writer.take_acks(&mut acks);
    acks.into_iter().try_for_each(|ack| match ack {
        Ack::Failed { error, .. } => Err(error),
        Ack::Delivered { .. } => Ok(()),
    })
}

fn to_bytes(data: Option<RecordData>) -> HerderResult<Option<Bytes>> {
    let invalid = || HerderError::BadRequest(r#"a key or value must be a string, null or {"base64": ".."}"#.into());
    data.map(|data| data.to_bytes().map(Bytes::from).ok_or_else(invalid)).transpose()
}

fn check_syntax(name: &str) -> HerderResult<()> {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if name.len() <= NAME_BYTES_MAX && name.bytes().all(is_legal) && !["", ".", ".."].contains(&name) {
        return Ok(());
    }
    Err(HerderError::BadRequest(format!(
        "{name:.300} is not a topic name, which has up to {NAME_BYTES_MAX} letters, digits, dots, dashes and underscores"
    )))
}

fn check_partitions(partitions: Option<i32>) -> HerderResult<()> {
    match partitions {
        None | Some(1..=PARTITIONS_MAX) => Ok(()),
        Some(_) => {
            Err(HerderError::BadRequest(format!("the number of partitions must be between 1 and {PARTITIONS_MAX}")))
        }
    }
}

fn internal_topic(name: &str) -> HerderError {
    HerderError::Forbidden(format!(
        "{name} is an internal topic, which the REST API does not expose; use `connect-node topics --bootstrap-servers`"
    ))
}

fn bad_settings(error: connect_api::ConnectError) -> HerderError {
    HerderError::BadRequest(format!("the worker's client settings are invalid: {error}"))
}

#[cfg(test)]
mod tests {
    use connect_api::{SchemaBuilder, Value, schema};
    use connect_backend::{ClientSettings, Isolation};
    use connect_change_events::block::{BlockWriter, Layout, RowHeader, SnapshotPart};
    use connect_change_events::{Operation, SourceTable};

    use super::*;

    #[test]
    fn kafka_topics_are_changed_only_for_users_with_roles() {
        let with_roles = crate::runtime::limits::tests::worker(&[]);
        let embedded = WorkerConfig { bootstrap_servers: "embedded:data".into(), ..with_roles.clone() };

        assert!(allows_topic_changes(&with_roles, true) && !allows_topic_changes(&with_roles, false));
        assert!(allows_topic_changes(&embedded, false));
    }

    fn block_of(rows: i64) -> Bytes {
        let table = SourceTable { connector: "postgresql", database: "shop", schema: None, name: "orders" };
        let row = SchemaBuilder::new_struct().field("id", schema::INT64.clone()).build();
        let header =
            RowHeader { operation: Operation::Read, snapshot: SnapshotPart::Middle, position: None, has_before: false };

        let mut writer = BlockWriter::new(Arc::new(Layout::new(table, None, row)), 0);
        for id in 0..rows {
            let pushed = writer.push_row(&header, &[], |cells| {
                cells.push(&Value::from(id));
                Ok(())
            });
            pushed.unwrap();
        }
        writer.finish()
    }

    #[tokio::test]
    async fn page_has_the_rows_of_whole_blocks() {
        let backend = connect_backend::open("memory:pages-of-blocks", &ClientSettings::new()).unwrap();
        let topic = NewTopic { name: "t".into(), partitions: 1, replication_factor: 1, config: BTreeMap::new() };
        backend.admin().create_topic(&topic).await.unwrap();

        let values = [block_of(3), "{}".into(), block_of(2), block_of(2).slice(..12)];
        let writer = backend.writer(&ClientSettings::new(), usize::MAX).unwrap();
        send_all(&*writer, &values.map(|value| ProducerRecord::keyed("t", "", Some(value)))).await.unwrap();

        for (limit, offsets, next) in [(1, &[0, 0, 0][..], 1), (5, &[0, 0, 0, 1], 2), (50, &[0, 0, 0, 1, 2, 2, 3], 4)] {
            let mut reader = backend.reader(&ClientSettings::new(), Isolation::ReadCommitted).unwrap();
            let ranges = vec![OffsetRange { partition: TopicPartition::new("t", 0), from: 0, to: 4 }];
            let query = TopicQuery { start: TopicStart::Earliest, limit, wait: Duration::ZERO };

            let page = read_records(&mut *reader, ranges, &query).await.unwrap();

            assert_eq!(Vec::from_iter(page.records.iter().filter_map(|record| record.offset)), offsets);
            assert_eq!(page.next, [next]);
        }
    }
}
