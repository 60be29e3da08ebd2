//! Holds the state that a running Java task shares with its chain (its converters and transformations). The worker
//! calls the task and the chain separately, but both use the same connection to the JVM.

use std::sync::Arc;

use connect_api::{Record, Result, SinkRecord};
use tokio::sync::{Mutex, MutexGuard};

use super::connection::AbortOnDrop;
use super::rejection::ChainResult;
use super::sink::{RecordRun, SinkCalls};
use super::source::SourcePolls;
use super::unit::{StartedUnit, not_started};

/// A shared handle to a task that runs in a JVM. A task that replaces an earlier one reuses the handle.
#[derive(Clone, Default)]
pub struct SharedTask(Arc<Mutex<TaskState>>);

/// The state behind a [`SharedTask`].
#[derive(Default)]
pub struct TaskState {
    /// The task's connection and JVM, or `None` if the task is not running.
    pub unit: Option<StartedUnit>,
    /// State of a source task's calls.
    pub polls: SourcePolls,
    /// State of a sink task's calls.
    pub calls: SinkCalls,
    /// Notifies the JVM when errant records have been written to the dead letter queue.
    pub errant_notifier: Option<AbortOnDrop>,
}

impl SharedTask {
    /// Locks the state. The lock is uncontended in practice, because the task and its chain are called sequentially.
    pub(super) async fn lock(&self) -> MutexGuard<'_, TaskState> {
        self.0.lock().await
    }

    pub(super) async fn stop(&self) -> Result<()> {
        let mut state = self.lock().await;
        let Some(unit) = &mut state.unit else { return Ok(()) };
        let stopped = unit.stop().await;
        (state.errant_notifier, state.unit) = (None, None);
        stopped
    }

    /// Implements [`JavaChain::convert`](super::JavaChain::convert) for the last `remaining` records of the latest
    /// `poll`.
    pub(super) async fn convert(
        &self,
        remaining: usize,
        resume: bool,
        converted: &mut Vec<Option<Record>>,
    ) -> ChainResult<()> {
        let TaskState { unit, polls, .. } = &mut *self.lock().await;
        let unit = unit.as_mut().ok_or_else(not_started)?;
        polls.convert(&mut unit.connection, remaining, resume, converted).await
    }

    /// Calls a sink task's `put` with records that are already in wire format. The JVM calls `put` once per batch. It
    /// always processes the first batch, but may stop before any later one.
    ///
    /// Returns the index of the last batch that was attempted, and its result. All earlier batches succeeded.
    pub async fn put(&self, batches: &[Vec<RecordRun<'_>>]) -> (usize, Result<()>) {
        let TaskState { unit, calls, .. } = &mut *self.lock().await;
        let Some(unit) = unit else { return (0, Err(not_started())) };
        calls.put_runs(&mut unit.connection, batches).await
    }

    /// Implements [`JavaChain::convert_sink_records`](super::JavaChain::convert_sink_records).
    pub(super) async fn prepare(
        &self,
        records: &[SinkRecord],
        resume: bool,
        prepared: &mut Vec<SinkRecord>,
    ) -> ChainResult<()> {
        let TaskState { unit, calls, .. } = &mut *self.lock().await;
        let unit = unit.as_mut().ok_or_else(not_started)?;
        calls.prepare(&mut unit.connection, records, resume, prepared).await
    }
}
