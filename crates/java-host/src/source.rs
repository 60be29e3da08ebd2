//! Implements the worker-side proxy for a Java source task. Each call is sent as a request to the JVM that runs the
//! task.

use std::sync::Arc;
use std::time::Duration;

use connect_api::source::Acknowledgements;
use connect_api::{
    HealthReporter, OffsetStorageReader, Props, Record, Result, SourceRecord, SourceTask, SourceTaskContext,
    TransactionContext, async_trait,
};
use tokio::time::{sleep, timeout};

use super::JavaRuntime;
use super::batches::{self, BatchDecoder};
use super::connection::{EventHandlers, UnitConnection};
use super::debezium::DebeziumHealth;
use super::rejection::{ChainResult, expect_payload, read_entries, shift_index};
use super::shared_task::{SharedTask, TaskState};
use super::unit::{StartSpec, not_started};
use super::wire::{BadFrame, FrameBuilder, FromHost, ToHost, unexpected};

/// How long `poll` waits for a batch. The wait is bounded because the runner can call `commit` only between polls.
const POLL_WAIT: Duration = Duration::from_millis(500);

/// A Java source task. The JVM calls `poll` only on request and never prefetches, because many plugins release the
/// previous poll's records on the next call.
pub struct JavaSourceTask {
    java: Arc<JavaRuntime>,
    spec: StartSpec,
    offsets: Option<Arc<dyn OffsetStorageReader>>,
    health: HealthReporter,
    /// Set if the plugin defines its own transaction boundaries.
    transactions: Option<TransactionContext>,
    shared: SharedTask,
    /// Set if the plugin overrides `commitRecord`.
    acks: Option<Arc<dyn Acknowledgements>>,
    /// How long the final `poll` may run before the JVM interrupts it.
    final_poll_timeout: Duration,
}

/// Tracks the task's `poll` calls in the JVM, which run one at a time. One Java call may return many batches, and the
/// worker may poll this proxy several times before that call ends.
#[derive(Default)]
pub struct SourcePolls {
    batches: BatchDecoder,
    /// Whether a Java `poll` call is in progress.
    is_polling: bool,
    /// Number of records from the last call that await conversion through a `JavaChain`.
    unconverted: usize,
    transactions: Option<TransactionContext>,
    /// Set if the transaction ends after the next batch: `true` to commit, `false` to abort.
    wants_commit: Option<bool>,
}

impl JavaSourceTask {
    pub(super) fn new(java: Arc<JavaRuntime>, spec: StartSpec) -> Self {
        let (shared, final_poll_timeout) = (SharedTask::default(), Duration::ZERO);
        JavaSourceTask {
            java,
            spec,
            offsets: None,
            health: HealthReporter::default(),
            transactions: None,
            shared,
            acks: None,
            final_poll_timeout,
        }
    }

    /// Sets the graceful shutdown timeout. The final `poll` gets a third of it, because the runner waits only half of
    /// the timeout, and the records must also be sent and acknowledged in that time.
    pub fn with_stop_timeout(self, stop_timeout: Duration) -> Self {
        JavaSourceTask { final_poll_timeout: stop_timeout / 3, ..self }
    }

    /// Connects the task's converters and transformations to a tap.
    pub fn with_tap(mut self, tap: Option<connect_tap::TaskTap>) -> Self {
        self.spec.tap = tap;
        self
    }

    /// Defers conversion until the [`JavaChain`](super::JavaChain) for `shared` requests it. With
    /// `has_dead_letter_queue`, a skipped record is acknowledged to the task once it has been written to that queue.
    pub fn with_shared_state(mut self, shared: &SharedTask, has_dead_letter_queue: bool) -> Self {
        self.shared = shared.clone();
        let skip_policy = if has_dead_letter_queue { "kept" } else { "dropped" };
        self.spec.host_props.insert("asks".to_owned(), skip_policy.to_owned());
        self
    }
}

#[async_trait]
impl SourceTask for JavaSourceTask {
    /// Kafka Connect commits each batch before the next poll, and many plugins release its records in that poll.
    fn allows_poll_ahead(&self) -> bool {
        false
    }

    async fn initialize(&mut self, context: SourceTaskContext) -> Result<()> {
        self.offsets = Some(context.offset_storage_reader().clone());
        self.health = context.health().clone();
        self.transactions = context.transaction_context().cloned();
        Ok(())
    }

    async fn start(&mut self, props: Props) -> Result<()> {
        if self.transactions.is_some() {
            self.spec.host_props.insert("transactions".to_owned(), "task".to_owned());
        }

        let debezium = Some(DebeziumHealth::new(&props, self.health.clone()));
        let handlers = EventHandlers { offsets: self.offsets.clone(), debezium, ..EventHandlers::default() };
        let (unit, mut response) = self.java.start(&self.spec, ToHost::StartSource, &props, handlers).await?;
        let acks: Arc<dyn Acknowledgements> = unit.connection.acks.clone();
        let polls = SourcePolls { transactions: self.transactions.clone(), ..SourcePolls::default() };
        *self.shared.lock().await = TaskState { unit: Some(unit), polls, ..TaskState::default() };
        let needs_acks = response.u8()? == 1;
        self.acks = needs_acks.then_some(acks);
        Ok(())
    }

    fn acknowledgements(&self) -> Option<Arc<dyn Acknowledgements>> {
        self.acks.clone()
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let TaskState { unit, polls, .. } = &mut *self.shared.lock().await;
        let unit = unit.as_mut().ok_or_else(not_started)?;
        polls.poll(&mut unit.connection).await
    }

    fn poll_interval(&self) -> Duration {
        Duration::ZERO
    }

    async fn drain(&mut self) -> Result<Vec<SourceRecord>> {
        let TaskState { unit, polls, .. } = &mut *self.shared.lock().await;
        match unit {
            Some(unit) => polls.drain(&mut unit.connection, self.final_poll_timeout).await,
            None => Ok(Vec::new()),
        }
    }

    async fn commit(&mut self) -> Result<()> {
        if let Some(unit) = &self.shared.lock().await.unit {
            unit.connection.send(FrameBuilder::new(ToHost::Commit).finish()).await;
        }
        Ok(())
    }

    async fn stop(&mut self) -> Result<()> {
        self.shared.stop().await
    }
}

impl SourcePolls {
    /// Returns the next batch, or no records after [`POLL_WAIT`]. Starts a Java `poll` call unless one is in progress.
    async fn poll(&mut self, connection: &mut UnitConnection) -> Result<Vec<SourceRecord>> {
        if !self.is_polling {
            if connection.acks.is_full() {
                // The JVM is not reading its acknowledgements. More records would only add to them.
                sleep(POLL_WAIT).await;
                return Ok(Vec::new());
            }
            connection.send(FrameBuilder::new(ToHost::Poll).finish()).await;
            self.is_polling = true;
        }
        // `timeout` returns a frame that has already arrived, even if the deadline has passed.
        timeout(POLL_WAIT, self.next_batch(connection)).await.unwrap_or_else(|_| Ok(Vec::new()))
    }

    /// Returns the next batch of the call in progress, or no records if no call is in progress. A call that takes
    /// longer than `wait` is interrupted.
    async fn drain(&mut self, connection: &mut UnitConnection, wait: Duration) -> Result<Vec<SourceRecord>> {
        if !self.is_polling {
            return Ok(Vec::new());
        }
        if let Ok(next) = timeout(wait, self.next_batch(connection)).await {
            return next;
        }
        connection.send(FrameBuilder::new(ToHost::EndPoll).finish()).await;
        self.next_batch(connection).await
    }

    /// Waits for the next batch of the call in progress. Any other frame ends the call.
    async fn next_batch(&mut self, connection: &mut UnitConnection) -> Result<Vec<SourceRecord>> {
        let mut frame = connection.next_frame().await?;
        while frame.kind == FromHost::TransactionEnds {
            // Store this in `self`, because the future may be cancelled before the batch arrives.
            self.wants_commit = Some(frame.payload.u8()? == 0);
            frame = connection.next_frame().await?;
        }
        match (&self.transactions, self.wants_commit.take()) {
            (Some(transactions), Some(true)) => transactions.commit_transaction(),
            (Some(transactions), Some(false)) => transactions.abort_transaction(),
            (None, _) | (_, None) => {}
        }
        if frame.kind == FromHost::Batch {
            return Ok(self.batches.read(frame.payload)?);
        }
        self.is_polling = false;
        match frame.kind {
            FromHost::Polled => Ok(Vec::new()),
            FromHost::Unconverted => {
                let records = batches::read_unconverted(frame.payload)?;
                self.unconverted = records.len();
                Ok(records)
            }
            FromHost::RetriableError => Err(frame.payload.failure()?.to_connect_error()),
            FromHost::Failed => Err(frame.payload.failure()?.non_retriable().to_connect_error()),
            kind => Err(unexpected(kind)),
        }
    }

    /// Converts the last `remaining` records of the latest poll, and stops at the first rejection. If `remaining` is
    /// zero, this only notifies the JVM that the last record was skipped.
    pub async fn convert(
        &mut self,
        connection: &mut UnitConnection,
        remaining: usize,
        resume: bool,
        converted: &mut Vec<Option<Record>>,
    ) -> ChainResult<()> {
        let (first, mut converted_count) = (self.unconverted.saturating_sub(remaining), 0);
        loop {
            let mut request = FrameBuilder::new(ToHost::ConvertPolled);
            request.count(first + converted_count).u8((resume && converted_count == 0).into());
            connection.send_request(request.finish()).await;
            let response = expect_payload(connection.last_response().await?, FromHost::Converted)?;
            let count = read_entries(response, remaining - converted_count, |record, _| {
                converted.push(record.map(batches::read_converted).transpose()?);
                Ok(())
            });
            let count = count.map_err(|failure| shift_index(converted_count, failure))?;
            converted_count += count;
            match count {
                _ if converted_count == remaining => return Ok(()),
                0 => return Err(BadFrame("none of the requested records").into()),
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests;
