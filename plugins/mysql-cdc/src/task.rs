//! Implements the source task. The [engine](crate::engine) runs beside it, so reading overlaps with conversion.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use connect_api::{
    ConnectError, FieldMap, Props, Result, SourceOffset, SourcePartition, SourceRecord, SourceTask, SourceTaskContext,
    async_trait,
};
use connect_capture::OversizedEvents;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tracing::Instrument;

use crate::engine::{Batch, Commits, Engine, Output};
use crate::offset::Offset;
use crate::settings::Settings;

const QUEUED_BATCHES_MAX: usize = 4;
const POLL_TIMEOUT: Duration = Duration::from_millis(250);
/// How often offsets are written while the progress of a copy waits for them.
const AWAITED_FLUSH_INTERVAL: Duration = Duration::from_millis(250);
/// How often they are written otherwise. A verification waits for them.
const FLUSH_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct MySqlSourceTask {
    context: Option<SourceTaskContext>,
    running: Option<RunningTask>,
}

struct RunningTask {
    context: SourceTaskContext,
    partition: SourcePartition,
    /// Aborts the engine when it is dropped.
    engine: JoinSet<()>,
    batches: mpsc::Receiver<Result<Batch>>,
    commits: Arc<Commits>,
    /// Set only for a copy. Other connectors leave large events to the worker's error handling.
    oversized: Option<Arc<OversizedEvents>>,
    /// The number of the last batch that `poll` has returned.
    polled: u64,
    reached: Option<SourceOffset>,
    flushed_at: Instant,
}

#[async_trait]
impl SourceTask for MySqlSourceTask {
    fn allows_poll_ahead(&self) -> bool {
        true
    }

    async fn initialize(&mut self, context: SourceTaskContext) -> Result<()> {
        self.context = Some(context);
        Ok(())
    }

    async fn start(&mut self, props: Props) -> Result<()> {
        let context = self.context.clone().ok_or_else(|| ConnectError::fatal("the task is not initialized"))?;
        let settings = Settings::parse(&props)?;
        let partition = Arc::new(FieldMap::new().with("server", settings.topic_prefix.as_str()));

        let offset = stored_offset(&context, &partition).await?;
        let memos = context.health().tables().memos().await?;

        let (sender, batches) = mpsc::channel(QUEUED_BATCHES_MAX);
        let output = Output::new(sender, partition.clone(), offset);
        let commits = output.commits.clone();

        let avoids_oversized_events = settings.avoids_oversized_events;
        let reader = Engine::new(settings, context.health().clone(), output, memos);
        let oversized = avoids_oversized_events.then(|| reader.oversized_events());

        let work = reader.run();
        let mut engine = JoinSet::new();
        engine.spawn(connect_cpu::inherit(Box::pin(work.in_current_span())));

        let flushed_at = Instant::now();
        self.running = Some(RunningTask {
            context,
            partition,
            engine,
            batches,
            commits,
            oversized,
            polled: 0,
            reached: None,
            flushed_at,
        });
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let running = self.running.as_mut().ok_or_else(|| ConnectError::fatal("the task is not started"))?;

        let Ok(received) = timeout(POLL_TIMEOUT, running.batches.recv()).await else { return Ok(Vec::new()) };
        let batch = received.ok_or_else(|| ConnectError::fatal("the reader has panicked; see the worker's log"))??;

        if let Some((time, interval)) = batch.read_through {
            running.context.health().tables().confirm_read_through(time, interval);
        }

        if batch.number > running.polled {
            running.polled = batch.number;
            running.reached = batch.records.is_empty().then_some(batch.offset);
        }

        if let Some(oversized) = &running.oversized {
            oversized.on_poll(&batch.records);
        }
        Ok(batch.records)
    }

    fn avoids_oversized_records(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.oversized.is_some())
    }

    async fn avoid_oversized_record(&mut self, number: u64, reason: &str) -> Result<bool> {
        match self.running.as_ref().and_then(|running| running.oversized.as_ref()) {
            Some(oversized) => oversized.avoid(number, reason).await,
            None => Ok(false),
        }
    }

    /// Zero, because `poll` itself waits for changes.
    fn poll_interval(&self) -> Duration {
        Duration::ZERO
    }

    fn reached(&mut self) -> Option<(SourcePartition, SourceOffset)> {
        let running = self.running.as_mut()?;

        Some((running.partition.clone(), running.reached.take()?))
    }

    fn take_flush_request(&mut self) -> bool {
        let Some(running) = &mut self.running else { return false };

        let committed = running.commits.committed.load(Ordering::Relaxed);
        let is_awaited = committed < running.commits.awaited.load(Ordering::Relaxed);
        let interval = if is_awaited { AWAITED_FLUSH_INTERVAL } else { FLUSH_INTERVAL };

        let is_due = committed < running.polled && running.flushed_at.elapsed() >= interval;
        if is_due {
            running.flushed_at = Instant::now();
        }
        is_due
    }

    async fn commit(&mut self) -> Result<()> {
        let Some(RunningTask { context, partition, commits, polled, .. }) = &mut self.running else { return Ok(()) };

        if commits.committed.load(Ordering::Relaxed) < *polled
            && let Some(offset) = stored_offset(context, partition).await?
            && offset.batch <= *polled
        {
            commits.committed.store(offset.batch, Ordering::Relaxed);
        }
        Ok(())
    }

    async fn stop(&mut self) -> Result<()> {
        if let Some(mut running) = self.running.take() {
            running.engine.shutdown().await;
        }
        Ok(())
    }
}

async fn stored_offset(context: &SourceTaskContext, partition: &SourcePartition) -> Result<Option<Offset>> {
    let fields = context.offset_storage_reader().offset(partition).await?;

    fields.map(|fields| Offset::read(&fields)).transpose()
}
