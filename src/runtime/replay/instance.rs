//! Starts and stops the task instance that reads the dead letter queue during a replay.

use std::sync::Arc;

use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep_until};

use super::parent::ParentTask;
use super::{REPLAY_OVERRIDES, ReplayHost, check_accepts_old_records};
use crate::runtime::commit_target::CommitTarget;
use crate::runtime::executor::{self, RunnerHandle, RunnerResult};
use crate::runtime::prepared::{PreparedRunner, UnitChannels};
use crate::runtime::task_runner::{self, TaskInputs};
use crate::runtime::zombies::Zombie;
use connect_config::WorkerConfig;
use connect_config::providers::hide_for;
use connect_pipeline::{
    Control, Directive, Failure, GroupSharing, Phase, PhaseCell, Replay, StallThresholds, TopicTracker, stall,
};
use connect_rest_model::ConnectorTaskId;
use connect_storage::offset_store::ConnectorOffsets;
use connect_storage::status_records::UnitId;

/// A running task instance. Dropping it abandons the instance, which then can no longer write or commit.
pub(super) struct ReplayInstance {
    unit: UnitId,
    directive: watch::Sender<Directive>,
    phase: Arc<PhaseCell>,
    commit: Option<CommitTarget>,
    channels: UnitChannels,
    runner: RunnerHandle,
    /// `None` once the result has been returned.
    exit: Option<oneshot::Receiver<RunnerResult>>,
}

impl ReplayInstance {
    pub(super) fn start(host: &ReplayHost, replay: Arc<Replay>, initial: Directive) -> Result<Self, Failure> {
        check_accepts_old_records(&host.deps.registry(), &host.connector_props)
            .map_err(|message| Failure::from_message(Phase::Configure, message))?;

        let mut connector_props = host.connector_props.clone();
        connector_props.extend(REPLAY_OVERRIDES.map(|(name, value)| (name.to_owned(), value.to_owned())));

        let inputs = TaskInputs {
            id: ConnectorTaskId { connector: host.connector.clone(), task: 0 },
            props: host.props.clone(),
            connector_props,
            task_count: 1,
            topics: TopicTracker::disabled(),
            sharing: GroupSharing::new(|| None),
            task_set: None,
            replay: Some(replay),
        };
        let (directive, phase, lease) = (watch::channel(initial).0, Arc::<PhaseCell>::default(), host.lease.clone());
        let lease_left = Box::new(move || lease.remaining());
        let control = Control::new(directive.subscribe(), phase.clone(), lease_left, Box::new(drop));
        let (offsets, lease) = (ConnectorOffsets::new(host.store.clone(), &*host.connector), host.lease.clone());
        let offsets = Arc::new(offsets.with_lease(move || lease.remaining()));
        let PreparedRunner { threading, run, channels, commit, .. } =
            task_runner::prepare(inputs, &host.deps, offsets, &host.lease, control)?;
        let (exited, exit) = oneshot::channel();
        let (name, on_exit) = (format!("{}-replay", host.connector), move |result| drop(exited.send(result)));
        let runner = executor::start(&host.deps.executor, threading, &name, phase.clone(), run, on_exit)
            .map_err(|error| Failure::from_message(Phase::Configure, format!("cannot start a thread: {error}")))?;
        let unit = UnitId::Task(host.connector.clone(), 0);
        Ok(ReplayInstance { unit, directive, phase, commit, channels, runner, exit: Some(exit) })
    }

    pub(super) fn follow(&self, directive: Directive) {
        self.directive.send_if_modified(|current| std::mem::replace(current, directive) != directive);
    }

    pub(super) fn request_commit(&self) {
        if let Some(CommitTarget::Sink(signal)) = &self.commit {
            signal.raise();
        }
    }

    /// Fails if a callback has exceeded its timeout. Otherwise returns why the instance is stalled, if it is.
    pub(super) fn check(&self, config: &WorkerConfig) -> Result<Option<String>, Failure> {
        let ((phase, elapsed), now) = (self.phase.current(), Instant::now());
        if self.phase.is_overdue(config.task_callback_timeout) {
            let message = format!("the callback did not return within {} ms", config.task_callback_timeout.as_millis());
            return Err(self.phase.failure().unwrap_or_else(|| Failure::from_message(phase, message)));
        }
        let thresholds = StallThresholds { after: config.task_stall_report, flush_interval: Default::default() };
        let stall = stall((phase, now - elapsed), self.phase.stall_reasons.list(), now, thresholds);
        Ok(stall.map(|stall| {
            let detail = stall.redacted_detail(|text| hide_for(self.unit.connector(), text));
            let detail = detail.map(|detail| format!(": {detail}")).unwrap_or_default();
            format!("{}{detail}", stall.cause.description())
        }))
    }

    /// Waits until the instance has ended, and returns its result. Cancel safe.
    pub(super) async fn exited(&mut self) -> RunnerResult {
        let Some(exit) = &mut self.exit else { return Ok(()) };
        let result = exit.await;
        self.exit = None;
        result.unwrap_or_else(|_| Err(Failure::from_message(Phase::Idle, "the task instance was lost")))
    }

    /// Lets the instance flush and commit until `deadline`, or until task 0 must have stopped.
    pub(super) async fn stop(mut self, deadline: Instant, parent: &mut ParentTask) -> RunnerResult {
        loop {
            let deadline = match parent.directive() {
                Directive::Stop { commit: false, .. } => return Ok(()),
                Directive::Stop { deadline: parent_deadline, .. } => deadline.min(parent_deadline),
                _ => deadline,
            };
            self.follow(Directive::Stop { deadline, commit: true });
            tokio::select! {
                result = self.exited() => return result,
                () = sleep_until(deadline) => return Ok(()),
                () = parent.changed() => {}
            }
        }
    }
}

impl Drop for ReplayInstance {
    fn drop(&mut self) {
        self.follow(Directive::Stop { deadline: Instant::now(), commit: false });
        self.channels.close();
        if self.exit.is_some() {
            let (phase, elapsed) = self.phase.current();
            self.runner.abandon(Zombie::new(self.unit.clone(), phase, elapsed));
        }
    }
}
