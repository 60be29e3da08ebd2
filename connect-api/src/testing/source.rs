//! Provides helpers for testing source tasks without a worker.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;

use super::timer::Timer;
use crate::connector::Props;
use crate::errors::{ConnectError, Result};
use crate::metrics::{Metric, PluginMetrics};
use crate::offsets::{OffsetStorageReader, SourceOffset, SourcePartition};
use crate::record::SourceRecord;
use crate::source::{Acknowledgements, RecordMetadata, SourceTask, SourceTaskContext};
use crate::transactions::TransactionContext;

/// How long [`SourceRunner::poll_until`] waits for records.
const POLL_TIMEOUT: Duration = Duration::from_secs(10);

/// An in-memory store of committed source offsets. Clones share the store, so a restarted task sees the offsets of its
/// predecessor.
#[derive(Clone, Default)]
pub struct MemoryOffsets(Arc<Mutex<Vec<(SourcePartition, SourceOffset)>>>);

impl MemoryOffsets {
    /// Returns the committed offset of a partition.
    pub fn get(&self, partition: &SourcePartition) -> Option<SourceOffset> {
        self.lock().iter().find(|(known, _)| known == partition).map(|(_, offset)| offset.clone())
    }

    /// Sets the offset of a partition, as if an earlier task had committed it.
    pub fn set(&self, partition: SourcePartition, offset: SourceOffset) {
        let mut offsets = self.lock();
        offsets.retain(|(known, _)| *known != partition);
        offsets.push((partition, offset));
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(SourcePartition, SourceOffset)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[async_trait]
impl OffsetStorageReader for MemoryOffsets {
    async fn offsets(&self, partitions: &[SourcePartition]) -> Result<Vec<Option<SourceOffset>>> {
        Ok(partitions.iter().map(|partition| self.get(partition)).collect())
    }

    async fn all_offsets(&self) -> Result<Vec<(SourcePartition, SourceOffset)>> {
        Ok(self.lock().clone())
    }
}

/// Drives a source task in a test.
///
/// ```
/// use std::sync::Arc;
///
/// use connect_api::testing::{MemoryOffsets, SourceRunner, props};
/// use connect_api::{
///     FieldMap, Props, Record, Result, SchemaAndValue, SourceRecord, SourceTask, SourceTaskContext, async_trait,
/// };
///
/// /// Emits consecutive numbers, one per batch.
/// #[derive(Default)]
/// struct Counter(i64);
///
/// #[async_trait]
/// impl SourceTask for Counter {
///     async fn initialize(&mut self, context: SourceTaskContext) -> Result<()> {
///         let committed = context.offset_storage_reader().offset(&Arc::default()).await?;
///         self.0 = committed.and_then(|offset| offset.get("next")?.as_i64()).unwrap_or(0);
///         Ok(())
///     }
///     async fn start(&mut self, _props: Props) -> Result<()> {
///         Ok(())
///     }
///     async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
///         self.0 += 1;
///         let record = Record::new("numbers", SchemaAndValue::new(None, self.0 - 1));
///         let source_offset = Arc::new(FieldMap::new().with("next", self.0));
///         Ok(vec![SourceRecord { source_partition: Arc::default(), source_offset, record }])
///     }
///     async fn stop(&mut self) -> Result<()> {
///         Ok(())
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<()> {
/// let offsets = MemoryOffsets::default();
/// let mut runner = SourceRunner::start(Counter::default(), props([("topic", "numbers")]), &offsets).await?;
/// assert_eq!(runner.poll_until(|records| records.len() == 2).await?.len(), 2);
/// runner.commit().await?;
/// runner.poll_until(|records| records.len() == 3).await?;
/// // The third record was not committed, so it is delivered again.
/// let mut runner = runner.restart(Counter::default()).await?;
/// assert_eq!(runner.poll_until(|records| !records.is_empty()).await?[0].value.value.as_i64(), Some(2));
/// runner.stop().await?;
/// # Ok(())
/// # }
/// ```
pub struct SourceRunner<T> {
    task: T,
    /// The task's acknowledgement listener, if it has one.
    acknowledgements: Option<Arc<dyn Acknowledgements>>,
    metrics: Option<Arc<dyn PluginMetrics>>,
    context: SourceTaskContext,
    props: Props,
    offsets: MemoryOffsets,
    /// Records that have been polled but not committed.
    uncommitted: Vec<SourceRecord>,
    /// The uncommitted offsets in order, including those reported without a record.
    pending_offsets: Vec<(SourcePartition, SourceOffset)>,
    /// The number of records committed so far.
    committed_count: u64,
}

impl<T: SourceTask> SourceRunner<T> {
    /// Calls `initialize` and `start`. If either fails, the task is stopped.
    pub async fn start(task: T, props: Props, offsets: &MemoryOffsets) -> Result<Self> {
        let context = SourceTaskContext::new(Arc::new(offsets.clone()));
        SourceRunner::start_with(task, context, props, offsets.clone()).await
    }

    /// Like [`SourceRunner::start`], for a task that defines its own transaction boundaries. The test can read the
    /// boundaries by calling [`TransactionContext::take_ends`] on `transactions` after each `poll`, and must call
    /// [`SourceRunner::commit`] itself.
    pub async fn start_in_transactions(
        task: T,
        props: Props,
        offsets: &MemoryOffsets,
        transactions: &TransactionContext,
    ) -> Result<Self> {
        let context = SourceTaskContext::new(Arc::new(offsets.clone())).with_transactions(transactions.clone());
        SourceRunner::start_with(task, context, props, offsets.clone()).await
    }

    async fn start_with(mut task: T, context: SourceTaskContext, props: Props, offsets: MemoryOffsets) -> Result<Self> {
        let started = match task.initialize(context.clone()).await {
            Ok(()) => task.start(props.clone()).await,
            Err(error) => Err(error),
        };
        if let Err(error) = started {
            // The startup error is more useful than any error from `stop`.
            _ = task.stop().await;
            return Err(error);
        }
        let (acknowledgements, metrics) = (task.acknowledgements(), task.plugin_metrics());
        Ok(SourceRunner {
            task,
            acknowledgements,
            metrics,
            context,
            props,
            offsets,
            uncommitted: Vec::new(),
            pending_offsets: Vec::new(),
            committed_count: 0,
        })
    }

    /// Polls one batch, which may be empty. Kafka would store the batch shortly afterwards, regardless of commits, so
    /// the task's `acknowledgements` listener is notified before this method returns.
    pub async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let batch = self.task.poll().await?;
        if batch.is_empty() {
            self.pending_offsets.extend(self.task.reached());
        }
        Ok(self.store_batch(batch))
    }

    /// Simulates Kafka storing a batch.
    fn store_batch(&mut self, batch: Vec<SourceRecord>) -> Vec<SourceRecord> {
        if let Some(acknowledgements) = &self.acknowledgements
            && !batch.is_empty()
        {
            let first = self.committed_count + self.uncommitted.len() as u64;
            let numbered = (first..).zip(&batch);
            let stored: Vec<_> =
                numbered.map(|(number, record)| (number, simulated_metadata(number, record))).collect();
            acknowledgements.acknowledged(&stored);
        }
        self.pending_offsets
            .extend(batch.iter().map(|record| (record.source_partition.clone(), record.source_offset.clone())));
        self.uncommitted.extend_from_slice(&batch);
        batch
    }

    /// Returns the task's context. Use [`SourceTaskContext::health`] to inspect what the task reports.
    pub fn context(&self) -> &SourceTaskContext {
        &self.context
    }

    /// Returns the current values of the task's metrics.
    pub fn metrics(&self) -> Vec<Metric> {
        self.metrics.as_ref().map(|metrics| metrics.read()).unwrap_or_default()
    }

    /// Polls until `done` returns `true` for the records collected by this call, and returns them. As in a worker,
    /// polling continues after an empty batch or a retriable error. Fails after ten seconds.
    pub async fn poll_until(&mut self, mut done: impl FnMut(&[SourceRecord]) -> bool) -> Result<Vec<SourceRecord>> {
        let mut deadline = Timer::new(POLL_TIMEOUT);
        let (mut records, mut last_error) = (Vec::new(), None);
        while !done(&records) {
            if deadline.is_expired() {
                return Err(timeout_error(records.len(), last_error));
            }
            let batch = match deadline.timeout(self.poll()).await {
                Some(Err(error)) if error.is_retriable() => {
                    last_error = Some(error);
                    Vec::new()
                }
                Some(batch) => batch?,
                None => return Err(timeout_error(records.len(), last_error)),
            };
            if batch.is_empty() {
                let mut interval = Timer::new(self.task.poll_interval().min(POLL_TIMEOUT));
                // Wait for a change, the poll interval or the deadline, whichever is first. The top of the loop checks
                // the deadline.
                _ = deadline.timeout(interval.timeout(self.task.changed())).await;
            }
            records.extend(batch);
        }
        Ok(records)
    }

    /// Commits as a worker does once Kafka has stored all records: writes the offsets, calls `commit_record` for each
    /// record if the task opted in, and finally calls `commit`. All of these calls are made even if one fails, and the
    /// first error is returned.
    pub async fn commit(&mut self) -> Result<()> {
        let records = std::mem::take(&mut self.uncommitted);
        for (partition, offset) in self.pending_offsets.drain(..) {
            self.offsets.set(partition, offset);
        }
        let mut outcome = Ok(());
        for record in &records {
            let metadata = simulated_metadata(self.committed_count, record);
            self.committed_count += 1;
            if self.task.wants_commit_record() {
                outcome = outcome.and(self.task.commit_record(record, Some(metadata)).await);
            }
        }
        outcome.and(self.task.commit().await)
    }

    /// Stops the task and starts `task` with the same settings. Uncommitted records are delivered again, as after a
    /// crash.
    pub async fn restart(self, task: T) -> Result<Self> {
        let (context, props, offsets) = (self.context.clone(), self.props.clone(), self.offsets.clone());
        self.stop().await?;
        SourceRunner::start_with(task, context, props, offsets).await
    }

    /// Shuts the task down gracefully, as a worker does when time allows: commits everything, commits the remaining
    /// records from `drain` and stops the task. Returns the task and the drained records. `stop` is called even after
    /// an error, and the first error is returned.
    pub async fn finish(mut self) -> Result<(T, Vec<SourceRecord>)> {
        let mut outcome = self.commit().await;
        let mut drained = Vec::new();
        loop {
            match self.task.drain().await {
                Ok(batch) if batch.is_empty() => break,
                Ok(batch) => {
                    drained.extend(self.store_batch(batch));
                    outcome = outcome.and(self.commit().await);
                }
                Err(error) => {
                    outcome = outcome.and(Err(error));
                    break;
                }
            }
        }
        outcome = outcome.and(self.task.stop().await);
        outcome.map(|()| (self.task, drained))
    }

    /// Stops the task without committing, and returns it for inspection.
    pub async fn stop(mut self) -> Result<T> {
        self.task.stop().await?;
        Ok(self.task)
    }
}

/// Returns the simulated Kafka position of the record with this sequence number.
fn simulated_metadata(number: u64, record: &SourceRecord) -> RecordMetadata {
    RecordMetadata { partition: record.kafka_partition.unwrap_or(0), offset: number as i64 }
}

fn timeout_error(record_count: usize, last_error: Option<ConnectError>) -> ConnectError {
    let error = ConnectError::fatal(format!(
        "timed out waiting for the expected records: the task produced {record_count} records in {} s",
        POLL_TIMEOUT.as_secs()
    ));
    match last_error {
        Some(last_error) => error.caused_by(last_error),
        None => error,
    }
}
