//! Provides helpers for testing sink tasks without a worker.

use bytestring::ByteString;

use crate::connector::Props;
use crate::errors::Result;
use crate::record::{Record, SchemaAndValue, SinkRecord, TimestampType, TopicPartition};
use crate::sink::{Offsets, SinkTask, SinkTaskContext};
use crate::value::Value;

/// Builds schemaless records from `values`, with consecutive offsets in `partition` starting at `first_offset`.
pub fn sink_records<V: Into<Value>>(
    partition: &TopicPartition,
    first_offset: i64,
    values: impl IntoIterator<Item = V>,
) -> Vec<SinkRecord> {
    let topic = ByteString::from(&*partition.topic);
    let record = |(offset, value): (i64, V)| SinkRecord {
        record: Record {
            kafka_partition: Some(partition.partition),
            kafka_offset: Some(offset),
            ..Record::new(topic.clone(), SchemaAndValue::new(None, value))
        },
        timestamp_type: TimestampType::NoTimestamp,
        original: partition.clone(),
        original_offset: offset,
    };
    (first_offset..).zip(values).map(record).collect()
}

/// Drives a sink task in a test.
///
/// ```
/// use connect_api::sink::Offsets;
/// use connect_api::testing::{SinkRunner, props, sink_records};
/// use connect_api::{Props, Result, SinkRecord, SinkTask, SinkTaskContext, TopicPartition, async_trait};
///
/// /// Buffers values until they are flushed.
/// #[derive(Default)]
/// struct BufferingSink {
///     buffered: Vec<String>,
///     flushed: Vec<String>,
/// }
///
/// #[async_trait]
/// impl SinkTask for BufferingSink {
///     async fn initialize(&mut self, _context: SinkTaskContext) -> Result<()> {
///         Ok(())
///     }
///     async fn start(&mut self, _props: Props) -> Result<()> {
///         Ok(())
///     }
///     async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
///         self.buffered.extend(records.iter().map(|record| record.value.value.to_string()));
///         Ok(())
///     }
///     async fn flush(&mut self, _offsets: &Offsets) -> Result<()> {
///         self.flushed.append(&mut self.buffered);
///         Ok(())
///     }
///     async fn stop(&mut self) -> Result<()> {
///         Ok(())
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<()> {
/// let partition = TopicPartition::new("words", 0);
/// let mut runner = SinkRunner::start(BufferingSink::default(), props([]), &[partition.clone()]).await?;
/// runner.put(&sink_records(&partition, 5, ["one", "two"])).await?;
/// assert_eq!(runner.flush().await?, Offsets::from([(partition, 7)]));
/// assert_eq!(runner.stop().await?.flushed, ["one", "two"]);
/// # Ok(())
/// # }
/// ```
pub struct SinkRunner<T> {
    task: T,
    context: SinkTaskContext,
    /// For each assigned partition, the offset after the last record accepted by `put`.
    accepted: Offsets,
    /// The committed offset of each partition.
    committed: Offsets,
}

impl<T: SinkTask> SinkRunner<T> {
    /// Calls `initialize`, `start` and, unless `partitions` is empty, `open`. If one of them fails, the task is stopped
    /// as in [`SinkRunner::stop`].
    ///
    /// As in a worker, errant record reporting is controlled by the connector settings
    /// `errors.deadletterqueue.topic.name`, `errors.log.enable` and `errors.tolerance`.
    pub async fn start(task: T, props: Props, partitions: &[TopicPartition]) -> Result<Self> {
        let (accepted, committed) = (Offsets::new(), Offsets::new());
        let mut runner = SinkRunner { task, context: SinkTaskContext::default(), accepted, committed };
        if let Err(error) = runner.start_task(props, partitions).await {
            // The startup error is more useful than any error from `stop`.
            _ = runner.stop().await;
            return Err(error);
        }
        Ok(runner)
    }

    async fn start_task(&mut self, props: Props, partitions: &[TopicPartition]) -> Result<()> {
        let setting = |name: &str| props.get(name).map_or("", |text| text.trim());
        if !setting("errors.deadletterqueue.topic.name").is_empty()
            || setting("errors.log.enable").eq_ignore_ascii_case("true")
        {
            let tolerates = setting("errors.tolerance") == "all";
            self.context.accept_errant_records(tolerates);
        }
        self.task.initialize(self.context.clone()).await?;
        self.task.start(props).await?;
        if partitions.is_empty() {
            return Ok(());
        }
        // Partitions are only assigned after the task has started. They have no committed offsets, so they start at
        // offset 0.
        self.accepted = partitions.iter().map(|partition| (partition.clone(), 0)).collect();
        self.committed = self.accepted.clone();
        self.context.set_assignment(partitions.to_vec());
        self.task.open(partitions).await
    }

    /// Passes a batch to the task once. A worker would pass the same batch again after a retriable error.
    pub async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        self.task.put(records).await?;
        for record in records {
            self.accepted.insert(record.original.clone(), record.original_offset + 1);
        }
        Ok(())
    }

    /// If the task has uncommitted records, calls its `pre_commit`, which by default calls its `flush`. Returns the
    /// offsets that a worker would commit.
    ///
    /// After an error, a worker would redeliver the records since the last commit, so the runner forgets that they were
    /// put. The runner ignores seeks that the task requests through its context.
    pub async fn flush(&mut self) -> Result<Offsets> {
        if self.accepted == self.committed {
            return Ok(Offsets::new());
        }
        let result = self.task.pre_commit(&self.accepted).await;
        let mut durable = result.inspect_err(|_| self.accepted.clone_from(&self.committed))?;
        // A worker ignores offsets beyond the records that it has delivered, and never commits the same offset twice.
        durable.retain(|partition, offset| {
            let is_in_range = self.accepted.get(partition).is_some_and(|accepted| *offset <= *accepted);
            is_in_range && self.committed.get(partition) != Some(offset)
        });
        self.committed.extend(durable.clone());
        Ok(durable)
    }

    /// Returns the task's context. Use [`SinkTaskContext::take_requests`] to inspect the task's requests and
    /// [`SinkTaskContext::take_errant_records`] to get the records that it could not write.
    pub fn context(&self) -> &SinkTaskContext {
        &self.context
    }

    /// Flushes the task, closes its partitions and stops it. All three calls are made even if one fails. Returns the
    /// first error, or else the task for inspection.
    pub async fn stop(mut self) -> Result<T> {
        let flushed = self.flush().await;
        let partitions = self.context.assignment();
        let closed = if partitions.is_empty() { Ok(()) } else { self.task.close(&partitions).await };
        let stopped = self.task.stop().await;
        flushed.and(closed).and(stopped).map(|()| self.task)
    }
}
