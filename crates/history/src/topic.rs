//! Creates, writes and reads the history topic. Its clients are its own, so that a missing ACL or a full buffer cannot
//! affect the other internal topics, and they are open only while they are in use.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use connect_backend::{
    Ack, Backend, BackendError, ClientSettings, Isolation, NewTopic, ProducerRecord, ReadBatch, RecordReader,
    RecordWriter, Result, StartOffset, TopicPartition,
};

/// The only partition that is used, even if the topic was created with more.
const PARTITION: i32 = 0;

/// The settings that override those inherited from the config topic. Entries are deleted after 365 days.
const RETENTION: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("retention.ms", "31536000000"), ("retention.bytes", "-1")];

/// The time after which an append has failed.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The size of the writer's buffer. It exceeds the size of a batch, except for one that consists of a single record.
const WRITER_BYTES_MAX: usize = 4 << 20;

const OFFSET_REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

/// Limits how long the broker delays an empty fetch response. The next request of the reader has to wait for it.
const FETCH_WAIT: (&str, &str) = ("fetch.wait.max.ms", "40");

const READ_WAIT: Duration = Duration::from_millis(500);

/// The maximum number of records per read.
const READ_RECORDS_MAX: usize = 500;

/// How to create and reach the history topic.
#[derive(Clone)]
pub struct TopicSettings {
    pub name: String,
    /// The replication factor at creation, or -1 for the broker default.
    pub replication_factor: i16,
    /// Topic settings at creation. The cleanup policy and the retention are overridden.
    pub config: BTreeMap<String, String>,
    /// Whether the topic is created if it is missing.
    pub may_create: bool,
    pub reader: ClientSettings,
    pub writer: ClientSettings,
}

pub(crate) struct Topic {
    pub backend: Arc<dyn Backend>,
    pub settings: TopicSettings,
}

/// A writer that discards its unsent records when it is dropped.
pub(crate) struct Writer(Arc<dyn RecordWriter>);

/// Reads the topic incrementally.
#[derive(Default)]
pub(crate) struct Reader {
    client: Option<Box<dyn RecordReader>>,
    /// The next offset to read.
    position: i64,
}

impl Topic {
    /// Creates the topic unless it exists, or fails if that is not allowed. Writing to a missing topic could make the
    /// brokers create it with their default retention.
    pub async fn create_if_missing(&self) -> Result<()> {
        let admin = self.backend.admin();
        let TopicSettings { name, replication_factor, config, may_create, .. } = &self.settings;

        if admin.describe_topic(name).await?.is_some() {
            return Ok(());
        }

        if !may_create {
            let reason = "it does not exist, and internal.topics.automatic.creation.enable is false";
            return Err(BackendError::Rejected(reason.into()));
        }

        let mut config = config.clone();
        config.extend(RETENTION.map(|(setting, value)| (setting.to_owned(), value.to_owned())));
        let topic = NewTopic { name: name.clone(), partitions: 1, replication_factor: *replication_factor, config };
        match admin.create_topic(&topic).await {
            // The config topic exists, so it was created by hand and its replication factor setting was never used.
            Err(BackendError::TooFewBrokers(_)) => {
                admin.create_topic(&NewTopic { replication_factor: -1, ..topic }).await?
            }
            created => created?,
        }
        tracing::info!(topic = name, "created the history topic");
        Ok(())
    }

    pub async fn open_writer(&self) -> Result<Writer> {
        self.create_if_missing().await?;
        let settings = with_own_client_id(&self.settings.writer);
        // Readers ignore duplicates, so the writer needs no producer id, which takes half a second to get.
        self.backend.single_attempt_writer(&settings, WRITER_BYTES_MAX, DELIVERY_TIMEOUT).map(Writer)
    }

    /// Appends records with these keys and values. After an error, some of them may have been stored, and the writer
    /// must be dropped.
    pub async fn append(&self, Writer(writer): &Writer, records: &[(Bytes, Bytes)]) -> Result<()> {
        let record = |(key, value): &(Bytes, Bytes)| ProducerRecord {
            partition: Some(PARTITION),
            ..ProducerRecord::keyed(self.settings.name.as_str(), key.clone(), Some(value.clone()))
        };
        let (records, mut sent) = (records.iter().map(record).collect::<Vec<_>>(), 0);
        while sent < records.len() {
            match writer.send(&records[sent..])? {
                0 => return Err(BackendError::BatchTooLarge("the entries do not fit in the producer's buffer".into())),
                accepted => sent += accepted,
            }
        }
        writer.flush(DELIVERY_TIMEOUT + Duration::from_secs(1)).await?;
        let mut acks = Vec::new();
        writer.take_acks(&mut acks);
        acks.into_iter().try_for_each(|ack| match ack {
            Ack::Delivered { .. } => Ok(()),
            Ack::Failed { error, .. } => Err(error),
        })
    }

    /// Passes the values of the records that `reader` has not seen yet to `consume`, up to the current end of the
    /// topic. If the future is dropped, the next call continues where this one stopped.
    pub async fn read_to_end(&self, reader: &mut Reader, mut consume: impl FnMut(&[u8])) -> Result<()> {
        // The client is put back only on success. One that was denied access would not report that a second time.
        let mut client = match reader.client.take() {
            Some(client) => client,
            None => {
                let mut settings = with_own_client_id(&self.settings.reader);
                settings.insert(FETCH_WAIT.0.to_owned(), FETCH_WAIT.1.to_owned());
                self.backend.reader(&settings, Isolation::ReadUncommitted)?
            }
        };
        let partitions = [TopicPartition { topic: self.settings.name.as_str().into(), partition: PARTITION }];
        let first = |offsets: Vec<i64>| offsets.first().copied().unwrap_or_default();
        let end = first(client.end_offsets(&partitions, OFFSET_REQUEST_TIMEOUT).await?);
        if end < reader.position {
            // The topic has been recreated.
            reader.position = 0;
        }
        if reader.position < end {
            let beginning = first(client.beginning_offsets(&partitions, OFFSET_REQUEST_TIMEOUT).await?);
            reader.position = reader.position.max(beginning);
            client.assign(&[(partitions[0].clone(), StartOffset::At(reader.position))])?;
            let mut batch = ReadBatch::default();
            while reader.position < end {
                client.read(&mut batch, READ_RECORDS_MAX, READ_WAIT).await?;
                batch.records.iter().filter_map(|record| record.value.as_deref()).for_each(&mut consume);
                reader.position = client.position(&partitions[0]).unwrap_or(reader.position);
                // A long topic must not monopolize the thread, or keep a timeout from firing.
                tokio::task::yield_now().await;
            }
            client.assign(&[])?;
        }
        reader.client = Some(client);
        Ok(())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if self.0.in_flight() > 0 {
            self.0.revoke();
        }
    }
}

/// Clients with equal settings may be shared, so this topic must not use the other internal topics' client id.
fn with_own_client_id(settings: &ClientSettings) -> ClientSettings {
    let mut settings = settings.clone();
    settings.entry("client.id".into()).or_default().push_str("-history");
    settings
}
