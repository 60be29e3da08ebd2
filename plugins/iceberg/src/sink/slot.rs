//! Lends a partition's writer to background jobs, so that one table cannot hold up the others.

use std::sync::Arc;
use std::time::Duration;

use connect_api::TopicPartition;
use connect_api::tables::TableState;
use connect_positions::{Row, TargetName};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::Instrument;

use super::block_rows::BlockRows;
use super::reports::waiting_status;
use super::writer::{Job, Shared, Unpublished, Writer};
use crate::error::ErrorKind;

/// How long the task waits for a job before it pauses the partition.
pub(super) const PATIENCE: Duration = Duration::from_secs(2);

const FIRST_DELAY: Duration = Duration::from_millis(200);
const DELAY_MAX: Duration = Duration::from_secs(15);
/// A delay is at least this multiple of the failed attempt's duration, up to [`SLOW_DELAY_MAX`].
const DELAY_FACTOR: u32 = 2;
const SLOW_DELAY_MAX: Duration = Duration::from_secs(60);
/// This many conflicts in a row are not reported, because other engines may commit too.
const QUIET_CONFLICTS: u32 = 3;

/// How often snapshots expire while a job fails, because they may fill the disk or exceed a limit of the catalog.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);
/// The same while the catalog or the store seems to be down or overloaded.
const OUTAGE_EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Slot {
    shared: Arc<Shared>,
    pub partition: TopicPartition,
    state: State,
    /// The offset after the last work that was offered, whether or not its draft still exists.
    pub accepted_offset: i64,
    /// The records before this offset are to be published without waiting for the interval.
    pub requested_offset: i64,
    pub block_rows: BlockRows,
}

enum State {
    Idle(Box<Writer>),
    Busy(Box<RunningJob>),
}

pub(super) struct RunningJob {
    /// Aborts the job when it is dropped.
    task: JoinSet<Box<Writer>>,
    has_failed: watch::Receiver<bool>,
    pub started: Instant,
    pub is_upkeep: bool,
    /// The writer as it was at the start.
    position: Option<Row>,
    table: Option<TargetName>,
    progress: Progress,
}

#[derive(Clone, Copy)]
pub(super) struct Progress {
    /// `None` if no valid position is stored.
    pub durable_offset: Option<i64>,
    pub unpublished: Option<Unpublished>,
    pub bytes: usize,
}

impl Slot {
    pub fn new(shared: Arc<Shared>, partition: TopicPartition, writer: Writer) -> Slot {
        Slot {
            shared,
            partition,
            state: State::Idle(Box::new(writer)),
            accepted_offset: 0,
            requested_offset: 0,
            block_rows: BlockRows::default(),
        }
    }

    /// Returns `None` during a job.
    pub fn writer(&mut self) -> Option<&mut Writer> {
        if let State::Idle(writer) = &mut self.state { Some(writer) } else { None }
    }

    pub fn job(&self) -> Option<&RunningJob> {
        if let State::Busy(job) = &self.state { Some(job) } else { None }
    }

    pub fn is_failing(&self) -> bool {
        self.job().is_some_and(|job| *job.has_failed.borrow())
    }

    pub fn position(&self) -> Option<&Row> {
        match &self.state {
            State::Idle(writer) => writer.position.as_ref(),
            State::Busy(job) => job.position.as_ref(),
        }
    }

    pub fn table(&self) -> Option<&TargetName> {
        match &self.state {
            State::Idle(writer) => writer.table(),
            State::Busy(job) => job.table.as_ref(),
        }
    }

    pub fn progress(&self) -> Progress {
        match &self.state {
            State::Idle(writer) => Progress {
                durable_offset: writer.durable_position().filter(|it| !it.state.is_empty()).map(|it| it.next_offset),
                unpublished: writer.schedule.unpublished,
                bytes: writer.draft.batch_bytes + writer.draft.key_bytes(),
            },
            State::Busy(job) => job.progress,
        }
    }

    /// Starts a job in an idle slot.
    pub fn start(&mut self, job: Job) {
        let (failed, has_failed) = watch::channel(false);
        let running = RunningJob {
            task: JoinSet::new(),
            has_failed,
            started: Instant::now(),
            is_upkeep: matches!(job, Job::Upkeep),
            position: self.position().cloned(),
            table: job.table().or(self.table()).cloned(),
            progress: self.progress(),
        };

        let previous = std::mem::replace(&mut self.state, State::Busy(Box::new(running)));
        let (State::Idle(writer), State::Busy(running)) = (previous, &mut self.state) else {
            panic!("a partition has two jobs");
        };

        let attempts = run(writer, job, self.shared.clone(), self.partition.clone(), failed);
        running.task.spawn(connect_cpu::inherit(attempts).in_current_span());
    }

    /// Takes the writer back if its job has ended.
    pub fn collect(&mut self) {
        if let State::Busy(job) = &mut self.state
            && let Some(result) = job.task.try_join_next()
        {
            self.finish(result);
        }
    }

    /// Returns the number of accepted events that readers cannot see yet.
    pub fn backlog(&mut self) -> u64 {
        let durable_offset = self.progress().durable_offset.unwrap_or(0);
        self.block_rows.remove_before(durable_offset);

        (self.accepted_offset - durable_offset).max(0) as u64 + self.block_rows.count()
    }

    /// Waits until the job has ended or failed, or until the deadline.
    pub async fn wait_until(&mut self, deadline: Instant) {
        let State::Busy(job) = &mut self.state else { return };

        let result = tokio::select! {
            biased;
            Some(result) = job.task.join_next() => result,
            true = async { job.has_failed.wait_for(|has_failed| *has_failed).await.is_ok() } => return,
            () = sleep_until(deadline) => return,
        };
        self.finish(result);
    }

    /// Returns the writer, unless its job fails or takes long.
    pub async fn wait_for_writer(&mut self) -> Option<&mut Writer> {
        if let Some(job) = self.job() {
            self.wait_until(job.started + PATIENCE).await;
        }

        self.writer()
    }

    fn finish(&mut self, result: Result<Box<Writer>, JoinError>) {
        let writer = match result.map_err(JoinError::try_into_panic) {
            Ok(writer) => writer,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down.
            Err(Err(_)) => return,
        };

        let was_failing = self.is_failing();
        let durable_offset = self.progress().durable_offset;
        self.state = State::Idle(writer);

        if was_failing || durable_offset != self.progress().durable_offset {
            self.shared.context.request_commit();
        }
    }
}

/// Repeats a job until it succeeds. Meanwhile, the table is reported as waiting, and its snapshots still expire.
async fn run(
    mut writer: Box<Writer>,
    job: Job,
    shared: Arc<Shared>,
    partition: TopicPartition,
    failed: watch::Sender<bool>,
) -> Box<Writer> {
    let reports = &shared.reports;
    let table = job.table().or(writer.table()).map_or_else(|| partition.topic.to_string(), TargetName::to_string);
    let earlier_status = reports.tables.status(&table);
    let mut expired_at = Instant::now();

    for attempt in 0.. {
        let rewrite_permit = if job.rewrites_table() { Some(shared.rewrite_permit.acquire().await) } else { None };
        let permit = shared.permits.acquire().await;
        let started = Instant::now();

        let Err(error) = Box::pin(writer.run(&job)).await else { break };
        drop((permit, rewrite_permit));

        let delay = connect_backoff::exponential(FIRST_DELAY, attempt, DELAY_MAX);
        if error.kind == ErrorKind::Conflict && attempt < QUIET_CONFLICTS {
            sleep(delay).await;
            continue;
        }

        if !failed.send_replace(true) {
            tracing::warn!(table, %partition, %error, "cannot write the table; its records wait");
        }

        reports.tables.set(&table, waiting_status(&error).with_topic(&*partition.topic));
        sleep(delay.max((started.elapsed() * DELAY_FACTOR).min(SLOW_DELAY_MAX))).await;

        let interval = if error.kind == ErrorKind::Unreachable { OUTAGE_EXPIRY_INTERVAL } else { EXPIRY_INTERVAL };
        if expired_at.elapsed() >= interval {
            let _permit = shared.permits.acquire().await;

            if let Err(error) = Box::pin(writer.expire_snapshots()).await {
                tracing::debug!(table, %error, "cannot expire the snapshots of a waiting table");
            }
            expired_at = Instant::now();
        }
    }

    if *failed.borrow() {
        tracing::info!(table, "the table no longer waits");

        let state = earlier_status.map(|status| status.state).filter(|state| *state != TableState::Waiting);
        let status = reports.status(&table, state.unwrap_or(TableState::Streaming), &partition.topic);

        match writer.table() {
            Some(_) => reports.tables.set(&table, status),
            None => reports.tables.remove(&table),
        }
    }
    writer
}
