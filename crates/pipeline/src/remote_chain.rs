//! Calls a task's chain (its transformations and converters) when it runs in a separate process, such as a JVM. Records
//! are passed one batch at a time.
//!
//! Failures produce the same messages as in [`convert`](super::convert), and failing records are handled the same way;
//! see [`errors`](super::errors). When the task is stopping, the conversion of a slow batch may be cancelled at any
//! await. No record of that batch has reached Kafka or the sink task at that point, and the task's next run reads them
//! again.

use async_trait::async_trait;
use connect_api::{ConnectError, Record, SinkRecord, SourceRecord};

use super::convert::{RetryOptions, SinkConverter};
use super::failure::Failure;
use super::outgoing::OutgoingRecord;
use super::phase::Phase;
use super::phase_cell::PhaseCell;
use super::raw;
use super::record_error::{ChainStep, RecordError};
use super::transform_chain::TransformChain;
use connect_backend::ReadBatch;

/// A task's transformations and converters in another process. Any call may be cancelled at an await.
#[async_trait]
pub trait RemoteChain: Send {
    /// Returns whether the task runs in the same process as the chain. If so, starting or stopping the task does the
    /// same to the chain, and `start` and `stop` are not called.
    fn is_colocated_with_task(&self) -> bool {
        false
    }

    /// Starts the chain. This is called once, before the first batch. It is not called for a task that never runs.
    async fn start(&mut self) -> connect_api::Result<()>;

    /// Announces a new batch. The chain must discard any records that it has kept after an earlier failure.
    fn begin_batch(&mut self) {}

    /// Transforms and serializes source records, stopping at the first failure. Appends one entry per record to
    /// `converted`: the record with its key, value and headers serialized to bytes, or `None` if a transformation
    /// dropped it. If `resume` is set, the first record failed in the previous call and resumes at the step that
    /// failed.
    async fn convert(
        &mut self,
        records: &[SourceRecord],
        resume: bool,
        converted: &mut Vec<Option<Record>>,
    ) -> Result<(), RemoteError>;

    /// Deserializes and transforms raw sink records, stopping at the first failure. Appends the results to `decoded`,
    /// omitting dropped records. `decoded` may already hold records of the same batch.
    async fn decode(
        &mut self,
        records: &[SinkRecord],
        resume: bool,
        decoded: &mut Vec<SinkRecord>,
    ) -> Result<(), RemoteError>;

    /// Stops the chain. This is called once at shutdown, even after an error.
    async fn stop(&mut self) -> connect_api::Result<()>;
}

/// An error from a remote chain.
#[derive(Debug)]
pub enum RemoteError {
    /// The chain has failed permanently, regardless of the records.
    Fatal(ConnectError),
    /// One record failed.
    Rejected(Box<RejectedRecord>),
}

/// A record that failed in a remote chain.
#[derive(Debug)]
pub struct RejectedRecord {
    /// The record's index in the batch.
    pub index: usize,
    /// The step that failed.
    pub step: ChainStep,
    pub error: ConnectError,
    /// The full source record, if its data stayed in the task's process and the worker has only a placeholder.
    pub record: Option<Record>,
}

/// Where a task's chain runs. `T` is the in-process implementation.
pub enum Chain<T> {
    Local(T),
    /// In another process.
    Remote(Box<dyn RemoteChain>),
    /// Inside the task's own `poll` or `put`, so the worker sees only serialized records.
    InTask,
}

impl<T> From<T> for Chain<T> {
    fn from(local: T) -> Self {
        Chain::Local(local)
    }
}

impl<T> Chain<T> {
    /// Returns whether the chain runs in the same external process as its task.
    pub(super) fn is_colocated_with_task(&self) -> bool {
        matches!(self, Chain::Remote(chain) if chain.is_colocated_with_task())
    }

    /// Starts the remote chain, if there is one.
    pub(super) async fn start(&mut self, phase: &PhaseCell) -> Result<(), Failure> {
        let Chain::Remote(chain) = self else { return Ok(()) };
        if chain.is_colocated_with_task() {
            return Ok(());
        }
        phase.set_chain_remote();
        phase.enter(Phase::Configure);
        chain.start().await.map_err(|error| Failure::new(Phase::Configure, &error))
    }

    /// Stops the remote chain. This runs in [`Phase::Convert`], so a hang is reported as a converter that has not
    /// returned.
    pub(super) async fn stop(&mut self, phase: &PhaseCell) {
        let Chain::Remote(chain) = self else { return };
        if chain.is_colocated_with_task() {
            return;
        }
        phase.enter(Phase::Convert);
        if let Err(error) = chain.stop().await {
            tracing::warn!(%error, "failed to stop the converters and transformations");
        }
        phase.enter(Phase::Idle);
    }
}

impl<T: AsMut<TransformChain>> Chain<T> {
    /// Announces a new batch. Without this, a chain assumes that the call after a failure continues the same batch.
    pub(super) fn begin_batch(&mut self) {
        match self {
            Chain::Local(local) => local.as_mut().clear_queue(),
            Chain::Remote(chain) => chain.begin_batch(),
            Chain::InTask => {}
        }
    }
}

impl Chain<SinkConverter> {
    /// Empties `records`, keeping them for reuse if possible.
    pub(super) fn recycle(&mut self, records: &mut Vec<SinkRecord>) {
        match self {
            Chain::Local(local) => local.recycle(records),
            Chain::Remote(_) | Chain::InTask => records.clear(),
        }
    }

    /// Converts the fetched batch into `records`, omitting records that a transformation dropped.
    pub(super) async fn convert(
        &mut self,
        fetched: &mut ReadBatch,
        records: &mut Vec<SinkRecord>,
        phase: &PhaseCell,
    ) -> Result<(), Failure> {
        match self {
            // Boxing keeps this future small for other chains.
            Chain::Local(local) if local.takes_batches() => {
                Box::pin(local.convert_batch(fetched, records, phase)).await
            }
            Chain::Local(local) => local.convert(fetched, records, phase),
            Chain::Remote(chain) => {
                phase.enter(Phase::Convert);
                decode(&mut **chain, fetched, records).await
            }
            Chain::InTask => {
                records.clear();
                pass_through(fetched, records);
                Ok(())
            }
        }
    }

    /// Like [`SinkConverter::convert_until_error`]. The outer `Err` means that the chain has failed permanently, and
    /// the inner `Err` that one record has failed.
    pub(super) async fn convert_until_error(
        &mut self,
        fetched: &mut ReadBatch,
        records: &mut Vec<SinkRecord>,
        phase: &PhaseCell,
        retry: RetryOptions,
    ) -> Result<Result<(), RecordError>, Failure> {
        match self {
            Chain::Local(local) if local.takes_batches() => {
                Box::pin(local.convert_batch_until_error(fetched, records, phase, retry.resume)).await
            }
            Chain::Local(local) => Ok(local.convert_until_error(fetched, records, phase, retry)),
            Chain::Remote(chain) => {
                phase.enter(Phase::Convert);
                decode_until_error(&mut **chain, fetched, records, retry).await
            }
            Chain::InTask => {
                pass_through(fetched, records);
                Ok(Ok(()))
            }
        }
    }
}

/// Appends the fetched records unconverted, for a task that converts them itself.
fn pass_through(fetched: &mut ReadBatch, records: &mut Vec<SinkRecord>) {
    records.extend(raw::to_sink_records(&fetched.partitions, fetched.records.drain(..)));
}

/// Appends one entry per source record to `converted`, stopping at the first failure. An entry is `None` if a
/// transformation dropped the record. The outer `Err` means that the chain has failed permanently, and the inner `Err`
/// that one record has failed.
pub(super) async fn convert_until_error(
    chain: &mut dyn RemoteChain,
    records: &mut [SourceRecord],
    converted: &mut Vec<Option<OutgoingRecord>>,
    retry: RetryOptions,
) -> Result<Result<(), RecordError>, Failure> {
    let mut serialized = Vec::with_capacity(records.len());
    let result = chain.convert(records, retry.resume, &mut serialized).await;
    let to_outgoing = |(source, record): (&SourceRecord, Option<Record>)| {
        let (source_partition, source_offset) = (source.source_partition.clone(), source.source_offset.clone());
        Some(raw::to_outgoing_record(SourceRecord { source_partition, source_offset, record: record? }))
    };
    converted.extend(records.iter().zip(serialized).map(to_outgoing));
    match result {
        Ok(()) => Ok(Ok(())),
        Err(RemoteError::Fatal(error)) => Err(Failure::new(Phase::Convert, &error)),
        Err(RemoteError::Rejected(rejected)) => {
            let RejectedRecord { index, step, error, record } = *rejected;
            if let (Some(placeholder), Some(record)) = (records.get_mut(index), record) {
                placeholder.record = record;
            }
            Ok(Err(RecordError { step, error }))
        }
    }
}

async fn decode(
    chain: &mut dyn RemoteChain,
    fetched: &mut ReadBatch,
    records: &mut Vec<SinkRecord>,
) -> Result<(), Failure> {
    records.clear();
    if fetched.records.is_empty() {
        return Ok(());
    }
    let raw_records: Vec<_> = raw::to_sink_records(&fetched.partitions, fetched.records.drain(..)).collect();
    let resume = false;
    chain.decode(&raw_records, resume, records).await.map_err(|error| match error {
        RemoteError::Fatal(error) => Failure::new(Phase::Convert, &error),
        RemoteError::Rejected(rejected) => sink_failure(*rejected, &raw_records),
    })
}

/// Like [`decode`], but stops at a failing record and leaves it as the first record in `fetched`.
async fn decode_until_error(
    chain: &mut dyn RemoteChain,
    fetched: &mut ReadBatch,
    records: &mut Vec<SinkRecord>,
    retry: RetryOptions,
) -> Result<Result<(), RecordError>, Failure> {
    if fetched.records.is_empty() {
        return Ok(Ok(()));
    }
    let raw_records: Vec<_> = raw::to_sink_records(&fetched.partitions, fetched.records.iter().cloned()).collect();
    match chain.decode(&raw_records, retry.resume, records).await {
        Ok(()) => {
            fetched.records.clear();
            Ok(Ok(()))
        }
        Err(RemoteError::Fatal(error)) => Err(Failure::new(Phase::Convert, &error)),
        Err(RemoteError::Rejected(rejected)) => {
            let RejectedRecord { index, step, error, .. } = *rejected;
            // The caller expects the failed record to remain in the batch, so clamp an out-of-range index from the
            // remote process.
            fetched.records.drain(..index.min(raw_records.len() - 1));
            Ok(Err(RecordError { step, error }))
        }
    }
}

fn sink_failure(rejected: RejectedRecord, batch: &[SinkRecord]) -> Failure {
    let RejectedRecord { index, step, error, .. } = rejected;
    let Some(record) = batch.get(index) else { return Failure::new(Phase::Convert, &error) };
    RecordError { step, error }.into_sink_failure(&record.original, record.original_offset, &batch[..index])
}

#[cfg(test)]
mod tests {
    use connect_api::TopicPartition;
    use connect_api::testing::sink_records;

    use super::*;

    fn rejected(index: usize, step: ChainStep) -> RejectedRecord {
        RejectedRecord { index, step, error: ConnectError::data("it is bad"), record: None }
    }

    #[test]
    fn remote_failures_match_local_failure_messages() {
        let transformation_a = || ChainStep::Transformation(1, "a".to_owned());
        let transformation = "transformation 'a' (number 2 of the chain) failed\nCaused by: it is bad";
        for (step, trace) in [
            (ChainStep::Converter("value"), "convert: the value of a record for topic orders: it is bad".to_owned()),
            (ChainStep::Converter("record"), "convert: a record for topic orders: it is bad".to_owned()),
            (transformation_a(), format!("transform: {transformation}")),
        ] {
            let record_error = RecordError { step, error: ConnectError::data("it is bad") };
            assert_eq!(record_error.into_source_failure("orders").trace(), format!("failed in {trace}"));
        }
        let batch = sink_records(&TopicPartition::new("orders", 2), 5, ["x", "y", "z"]);
        let others = "\nThe records of orders-2 from offset 5 onward were not written either";
        for (index, step, trace) in [
            (0, ChainStep::Converter("key"), "convert: the key of orders-2 at offset 5: it is bad".to_owned()),
            (
                1,
                ChainStep::Converter("header"),
                format!("convert: the header of orders-2 at offset 6: it is bad{others}"),
            ),
            (2, transformation_a(), format!("transform: the record of orders-2 at offset 7: {transformation}{others}")),
        ] {
            assert_eq!(sink_failure(rejected(index, step), &batch).trace(), format!("failed in {trace}"));
        }
    }
}
