//! Implements the worker actor, which supervises all other actors. It owns their factories, so every restart builds a
//! fresh actor. The herder actor, not the worker actor, decides which units run.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use actix::WeakAddr;
use actix::prelude::*;
use tokio::sync::broadcast;
use tokio::time::Instant;

use super::dropped_records::DroppedRecords;
use super::herder::{Herder, HerderShared, WorkerMailbox};
use super::messages::{
    Child, ChildEnded, ControlUnit, RunId, StartCommitter, StartUnit, UnitCommand, UnitEvent, UnitReport,
};
use super::offset_committer::{CommitNow, OffsetCommitter, StopCommitter};
use super::supervision::{self, RestartCounter};
use super::unit::{ApplyCommand, CallbackOverdue, RecordsSkipped, StallChanged, UnitActor};
use crate::runtime::commit_target::CommitTarget;
use crate::runtime::deps::Deps;
use crate::runtime::lease::Lease;
use crate::runtime::panics::Panic;
use connect_failpoints::Failpoint;
use connect_metrics::{TaskKind, TaskRegistration, TaskState};
use connect_pipeline::{Delivery, Phase, PhaseCell, Stall, StallCause, StallThresholds, stall};
use connect_storage::status_records::UnitId;

/// Minimum interval between checks for hung callbacks and stalled tasks. Also used while any unit is stalled, so that
/// recovery is detected quickly.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Maximum interval between checks for hung callbacks and stalled tasks.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Number of checks per timeout period, so a timeout is detected at most a tenth of its length late.
const CHECKS_PER_TIMEOUT: u32 = 10;

/// Returns the delay until the next check. `timeout` is the shortest timeout being monitored.
fn check_interval(timeout: Duration, any_stalled: bool) -> Duration {
    let longest = if any_stalled { MIN_CHECK_INTERVAL } else { MAX_CHECK_INTERVAL };
    (timeout / CHECKS_PER_TIMEOUT).clamp(MIN_CHECK_INTERVAL, longest)
}

pub struct Worker {
    deps: Arc<Deps>,
    herder_shared: HerderShared,
    pub(super) herder: Option<Addr<Herder>>,
    /// Number of herders started so far, including the current one.
    herder_count: u64,
    units: HashMap<RunId, SupervisedUnit>,
    /// Keeps a task whose actor crashed in the metrics, as failed, until the herder stops that run.
    crashed: HashMap<RunId, TaskRegistration>,
    pub(super) herder_restarts: RestartCounter,
}

struct SupervisedUnit {
    actor: Addr<UnitActor>,
    /// The runner's current activity.
    phase: Arc<PhaseCell>,
    /// Only set for tasks.
    committer: Option<Box<SupervisedCommitter>>,
    /// Whether a stop was requested. If so, the end must be reported even if the actor crashes.
    stopping: bool,
    /// The last reported stall reason.
    stalled: Option<StallCause>,
    /// The detail of that stall if it names missing topics, some of which may appear while it lasts.
    missing_topics: Option<String>,
    /// The unit needs no check before this time.
    idle_until: Instant,
    /// How many skipped records were last reported, and when.
    skipped: Option<(u64, Instant)>,
    dropped: DroppedRecords,
}

/// The shortest time between two reports of a task's skipped records. Each one is written to the status topic.
const SKIPPED_REPORT_INTERVAL: Duration = Duration::from_secs(60);

impl SupervisedUnit {
    /// Returns the in-flight records and the lease of a source task.
    fn delivery(&self) -> Option<(&Delivery, &Lease)> {
        match &self.committer.as_ref()?.target {
            CommitTarget::Source { delivery, lease, .. } => Some((delivery, lease)),
            CommitTarget::Sink(_) => None,
        }
    }

    /// Returns whether the unit is only waiting for work, so that no stall or slow callback can have begun yet.
    fn is_idle(&self) -> bool {
        self.phase.is_quiescent() && self.delivery().is_none_or(|(delivery, _)| delivery.is_quiescent())
    }

    /// Makes the unit report its skipped records, if there are new ones and a report is due.
    fn report_skipped(&mut self, now: Instant) {
        let Some(summary) = self.phase.skipped.summary() else { return };
        if self
            .skipped
            .is_none_or(|(count, reported_at)| count != summary.count && now >= reported_at + SKIPPED_REPORT_INTERVAL)
        {
            self.skipped = Some((summary.count, now));
            self.actor.do_send(RecordsSkipped(summary));
        }
    }

    /// Returns the stall, if the unit has made no progress for too long.
    fn stall(&self, now: Instant, thresholds: StallThresholds) -> Option<Stall> {
        // A stopping unit already has its own deadline.
        if self.stopping || self.phase.failure().is_some() {
            return None;
        }
        let mut stall_reasons = self.phase.stall_reasons.list();
        if let Some((delivery, _)) = self.delivery().filter(|(_, lease)| lease.is_valid()) {
            stall_reasons.extend(delivery.stall_reasons(now, thresholds.after));
        }

        // A wait that ends in a blocking condition is one stall, and must not leave a gap in the status.
        let blocked = stall_reasons.iter().find(|reason| reason.cause == StallCause::Blocked);
        let continued = blocked.filter(|_| self.stalled.is_some()).cloned();

        let (phase, time) = self.phase.current();
        let is_paused = phase == Phase::Paused;
        let found = stall((phase, now - time), stall_reasons, now, thresholds);

        found.into_iter().chain(continued.filter(|_| !is_paused)).min_by_key(|stall| stall.cause)
    }
}

struct SupervisedCommitter {
    actor: Addr<OffsetCommitter>,
    target: CommitTarget,
    restarts: RestartCounter,
}

/// Returns a callback that notifies the worker when a child has ended. The address is weak to save memory; see
/// [`UnitActor`].
fn exit_notifier(
    run: RunId,
    child: impl FnOnce(RunId) -> Child,
    worker: WeakAddr<Worker>,
) -> impl FnOnce(Option<Panic>) {
    move |panic| {
        if let Some(worker) = worker.upgrade() {
            worker.do_send(ChildEnded { child: child(run), panic });
        }
    }
}

impl Worker {
    /// Creates a worker with no units. It starts its herder when the actor starts.
    pub fn new(deps: Arc<Deps>, herder_shared: HerderShared) -> Self {
        Worker {
            deps,
            herder_shared,
            herder: None,
            herder_count: 0,
            units: HashMap::new(),
            crashed: HashMap::new(),
            herder_restarts: RestartCounter::new(),
        }
    }

    fn start_herder(&mut self, context: &mut Context<Self>) {
        let address = context.address();
        self.herder_count += 1;
        let number = self.herder_count;
        let (shared, deps) = (self.herder_shared.clone(), self.deps.clone());
        let mailbox = WorkerMailbox { start: address.clone().recipient(), control: address.clone().recipient() };
        self.herder = Some(supervision::start_supervised(
            move |context| Herder::new(number, shared, deps, mailbox, &context.address()),
            move |panic| address.do_send(ChildEnded { child: Child::Herder, panic }),
        ));
    }

    fn start_committer(
        &mut self,
        run: RunId,
        target: CommitTarget,
        restarts: RestartCounter,
        context: &mut Context<Self>,
    ) {
        let Some(running) = self.units.get_mut(&run) else { return };
        let (unit_id, actor_target) = (run.unit.clone(), target.clone());
        let actor = supervision::start_supervised(
            move |_| OffsetCommitter::new(unit_id, actor_target),
            exit_notifier(run, Child::Committer, context.address().downgrade()),
        );
        running.committer = Some(Box::new(SupervisedCommitter { actor, target, restarts }));
    }

    fn forward_commit_requests(&self, mut requests: broadcast::Receiver<String>, context: &mut Context<Self>) {
        let next = async move { (requests.recv().await.ok(), requests) };

        context.spawn(next.into_actor(self).map(|(connector, requests), worker, context| {
            let units = worker.units.iter().filter(|(run, _)| Some(run.unit.connector()) == connector.as_deref());
            for committer in units.filter_map(|(_, running)| running.committer.as_ref()) {
                committer.actor.do_send(CommitNow);
            }

            worker.forward_commit_requests(requests, context);
        }));
    }

    /// Detects hung callbacks and stalled tasks. One timer covers all units, because a timer per unit would cost more
    /// than most units' actual work. There may be tens of thousands of idle units, so an idle unit is not checked again
    /// until the shortest timeout has passed. An idle unit cannot time out any earlier than that.
    fn check_units(&mut self, context: &mut Context<Self>) {
        self.deps.executor.rescue_stuck_runners();
        let config = &self.deps.config;
        let thresholds =
            StallThresholds { after: config.task_stall_report, flush_interval: config.offset_flush_interval };
        let now = Instant::now();
        let idle_until = now + self.shortest_timeout();
        let history = (&self.deps.history, &*self.herder_shared.identity.worker_id);
        for (run, unit) in self.units.iter_mut().filter(|(_, unit)| unit.idle_until <= now) {
            unit.report_skipped(now);
            unit.dropped.record((&run.unit, &unit.phase.skipped), false, history);
            if unit.is_idle() && unit.stalled.is_none() {
                unit.idle_until = idle_until;
                continue;
            }
            if unit.phase.is_overdue(config.task_callback_timeout) {
                unit.actor.do_send(CallbackOverdue);
            }
            let stall = unit.stall(now, thresholds);
            let cause = stall.as_ref().map(|stall| stall.cause);
            let missing_topics = stall
                .as_ref()
                .filter(|it| it.cause == StallCause::MissingInput && it.diagnosis.setting.as_deref() == Some("topics"))
                .and_then(|stall| stall.detail.clone());

            // Each report is written to the status topic, so only report changes.
            if cause != unit.stalled || missing_topics != unit.missing_topics {
                unit.missing_topics = missing_topics;
                let before = std::mem::replace(&mut unit.stalled, cause);
                unit.actor.do_send(StallChanged { before, stall });
            }
        }
        self.schedule_check(context);
    }

    fn schedule_check(&self, context: &mut Context<Self>) {
        let any_stalled = self.units.values().any(|unit| unit.stalled.is_some());
        context.run_later(check_interval(self.shortest_timeout(), any_stalled), Worker::check_units);
    }

    /// Returns the shorter of the stall threshold and the callback timeout.
    fn shortest_timeout(&self) -> Duration {
        self.deps.config.task_stall_report.min(self.deps.config.task_callback_timeout)
    }

    fn report_to_herder(&self, report: UnitReport) {
        // Without a herder, all units are being hard-stopped, and the next herder has no record of their runs.
        if let Some(herder) = &self.herder {
            herder.do_send(report);
        }
    }

    fn remove_unit(&mut self, run: &RunId) {
        let Some(mut unit) = self.units.remove(run) else { return };

        let history = (&self.deps.history, &*self.herder_shared.identity.worker_id);
        unit.dropped.record((&run.unit, &unit.phase.skipped), true, history);

        if let Some(committer) = unit.committer {
            committer.actor.do_send(StopCommitter);
        }
    }

    /// Registers a crashed task as failed in the metrics. Its original metrics were dropped with its actor, so alerts
    /// would otherwise miss the failure.
    fn register_crashed_task(&mut self, run: &RunId) {
        // Skip the runs of an earlier herder. Nothing would ever stop them and remove the registration.
        if let UnitId::Task(connector, task) = &run.unit
            && self.herder.is_some()
            && run.herder == self.herder_count
        {
            let registration = self.deps.metrics.register_task(connector, *task, TaskKind::Uninstantiated);
            registration.set_state(TaskState::Failed);
            self.crashed.insert(run.clone(), registration);
        }
    }

    /// Handles the herder's exit. Without a herder, leases are not renewed and ownership records are not read, so all
    /// units stop without committing. A new herder then rejoins the group.
    fn herder_ended(&mut self, panic: Option<Panic>, context: &mut Context<Self>) {
        self.herder = None;
        self.crashed.clear();
        let is_rebuild = panic.is_none()
            && self.herder_shared.stopped.get().is_none()
            && self.herder_shared.rebuild.reason().is_some();
        match (panic, self.herder_shared.identity.with_next_id()) {
            (Some(panic), _) => {
                tracing::error!(message = panic.message, "herder crashed; starting a new herder to rejoin the cluster")
            }
            // The herder stopped because its view of the internal topics has expired.
            (None, _) if is_rebuild => {}
            // The herder stopped because another running process uses this worker id, so continue with the next id.
            (None, Some(identity)) if self.herder_shared.stopped.get().is_none() => {
                // Record the new id in the span. Log lines then show it next to the previous id.
                tracing::Span::current().record("worker", &*identity.worker_id);
                self.herder_shared.identity = identity;
            }
            // The herder left the group gracefully, or has set a stop reason.
            (None, _) => return context.stop(),
        }
        let deadline = Instant::now();
        for unit in self.units.values() {
            unit.actor.do_send(ApplyCommand(UnitCommand::Stop { deadline, hard: true }));
        }
        let wait = if is_rebuild { Duration::ZERO } else { self.herder_restarts.next_backoff() };
        let shutdown = self.herder_shared.shutdown.clone();
        // Skip the backoff during shutdown, so that the next herder can stop the process.
        let wait = async move { tokio::time::timeout(wait, shutdown.requested()).await };
        context.spawn(wait.into_actor(self).map(|_, worker, context| worker.start_herder(context)));
    }
}

impl Actor for Worker {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        self.schedule_check(context);
        self.forward_commit_requests(self.deps.commit_requests.subscribe(), context);
        self.start_herder(context);
    }
}

impl Handler<StartUnit> for Worker {
    type Result = ();
    fn handle(&mut self, start: StartUnit, context: &mut Context<Self>) {
        let run = start.run.clone();
        let worker = context.address().downgrade();
        let on_exit = exit_notifier(run.clone(), Child::Unit, worker.clone());
        let deps = self.deps.clone();
        let phase = Arc::<PhaseCell>::default();
        let shared_phase = phase.clone();
        let actor = supervision::start_supervised(move |_| UnitActor::new(start, deps, worker, phase), on_exit);
        self.units.insert(
            run,
            SupervisedUnit {
                actor,
                phase: shared_phase,
                committer: None,
                stopping: false,
                stalled: None,
                missing_topics: None,
                idle_until: Instant::now(),
                skipped: None,
                dropped: DroppedRecords::default(),
            },
        );
    }
}

impl Handler<ControlUnit> for Worker {
    type Result = ();
    fn handle(&mut self, ControlUnit { run, command }: ControlUnit, _: &mut Context<Self>) {
        match self.units.get_mut(&run) {
            Some(running) => {
                running.stopping |= matches!(command, UnitCommand::Stop { .. });
                running.actor.do_send(ApplyCommand(command));
            }
            // The unit crashed and was reported as FAILED, so nothing is left that could write.
            None => {
                if let UnitCommand::Stop { .. } = command {
                    self.crashed.remove(&run);
                    self.report_to_herder(UnitReport { run, event: UnitEvent::Ended });
                }
            }
        }
    }
}

impl Handler<UnitReport> for Worker {
    type Result = ();
    fn handle(&mut self, report: UnitReport, _: &mut Context<Self>) {
        Failpoint::WorkerActor.hit();
        if let UnitEvent::Ended = report.event {
            self.remove_unit(&report.run);
        }
        self.report_to_herder(report);
    }
}

impl Handler<StartCommitter> for Worker {
    type Result = ();
    fn handle(&mut self, StartCommitter { run, target }: StartCommitter, context: &mut Context<Self>) {
        self.start_committer(run, target, RestartCounter::new(), context);
    }
}

/// Worker to itself: restart a committer whose backoff has expired.
#[derive(Message)]
#[rtype(result = "()")]
struct RestartCommitter(RunId, CommitTarget, RestartCounter);

impl Handler<RestartCommitter> for Worker {
    type Result = ();
    fn handle(&mut self, RestartCommitter(run, target, restarts): RestartCommitter, context: &mut Context<Self>) {
        self.start_committer(run, target, restarts, context);
    }
}

impl Handler<ChildEnded> for Worker {
    type Result = ();
    fn handle(&mut self, ChildEnded { child, panic }: ChildEnded, context: &mut Context<Self>) {
        match child {
            Child::Herder => self.herder_ended(panic, context),
            Child::Committer(run) => {
                let committer = self.units.get_mut(&run).and_then(|running| running.committer.take());
                let (Some(committer), Some(panic)) = (committer, panic) else { return };
                tracing::error!(unit = %run.unit, message = panic.message, "offset committer crashed; restarting it");
                let SupervisedCommitter { target, mut restarts, .. } = *committer;
                let wait = restarts.next_backoff();
                context.notify_later(RestartCommitter(run, target, restarts), wait);
            }
            Child::Unit(run) => {
                let Some(panic) = panic else { return };
                // Dropping the actor has closed its runner's channels.
                let stopping = self.units.get(&run).is_some_and(|running| running.stopping);
                self.remove_unit(&run);
                if !stopping {
                    self.register_crashed_task(&run);
                }
                let failure = panic.into_failure(Phase::Idle);
                tracing::error!(unit = %run.unit, message = failure.message, "the actor of a unit crashed");
                self.report_to_herder(UnitReport { run: run.clone(), event: UnitEvent::Failed(failure) });
                if stopping {
                    self.report_to_herder(UnitReport { run, event: UnitEvent::Ended });
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_interval_depends_on_timeout_and_stalls() {
        let ms = Duration::from_millis;
        for (timeout_ms, any_stalled, expected_ms) in
            [(60_000, false, 2000), (10_000, false, 1000), (10_000, true, 250), (5_000, false, 500), (400, true, 250)]
        {
            assert_eq!(check_interval(ms(timeout_ms), any_stalled), ms(expected_ms), "{timeout_ms}");
        }
    }
}
