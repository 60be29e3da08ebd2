//! Implements the actor for one unit. The actor starts the unit's runner, forwards commands to the runner and handles
//! its exit. Connectors, source tasks and sink tasks share this lifecycle and differ only in their runner.
//!
//! A runner that does not return in time is abandoned: it can no longer write, and its thread counts as a zombie until
//! it returns.

mod fencing;
mod plugins;
mod provided_values;
mod stop_timer;

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use actix::WeakAddr;
use actix::prelude::*;
use connect_api::Props;
use connect_java_host::KillHandle;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{Instrument, Span};

use self::provided_values::is_about_login;
use self::stop_timer::{MAX_POSTPONEMENT, StopDecision, StopTimer, StoppingUnit};
use super::messages::{RunId, StartCommitter, StartUnit, UnitCommand, UnitEvent, UnitReport};
use super::worker::Worker;
use crate::plugins::Registry;
use crate::runtime::connector_offsets;
use crate::runtime::connector_runner;
use crate::runtime::deps::Deps;
use crate::runtime::executor::{self, RunnerHandle, RunnerResult};
use crate::runtime::lease::Lease;
use crate::runtime::limits::UnitLimits;
use crate::runtime::prepared::{PreparedRunner, UnitChannels};
use crate::runtime::references;
use crate::runtime::replay;
use crate::runtime::task_runner::TaskInputs;
use crate::runtime::unit_spec::UnitSpec;
use crate::runtime::zombies::Zombie;
use connect_config::providers::{SecretScope, hide_for};
use connect_cpu::Meter;
use connect_failpoints::Failpoint;
use connect_metrics::{
    CpuRegistration, JvmLocator, JvmThread, ReporterRegistration, ReporterRole, TaskKind, TaskRegistration, TaskState,
};
use connect_pipeline::{
    Control, Directive, Failure, Phase, PhaseCell, Report, SkippedSummary, Stall, StallCause, WaitingOffsetReader,
};
use connect_program_host::UnitPrograms;
use connect_storage::config_records::TargetState;
use connect_storage::offset_store::{ConnectorOffsets, OffsetStore};
use connect_storage::status_records::UnitId;

/// Grace period after a stop deadline, which gives the runner time to notice the deadline before it is abandoned.
const ABANDON_GRACE: Duration = Duration::from_millis(500);

/// How often a unit with a JVM is checked while it stops.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The actor for one connector or task.
///
/// A worker may have tens of thousands of these, so the actor is kept small. Data that is only needed at startup is
/// boxed. The actor and its runner hold only weak addresses, because actix makes two allocations for each strong
/// address. The worker holds the strong address that keeps the actor alive.
pub struct UnitActor {
    run: RunId,
    deps: Arc<Deps>,
    worker: WeakAddr<Worker>,
    /// Taken when the runner starts.
    startup: Option<Box<UnitStartup>>,
    target: TargetState,
    suspended: bool,
    directive: watch::Sender<Directive>,
    phase: Arc<PhaseCell>,
    /// Set while the runner is active.
    runner: Option<ActiveRunner>,
    /// The metrics registration, if the unit is a task.
    registration: Option<TaskRegistration>,
    /// Makes the conditions of a connector instance visible.
    reporter: Option<Box<ReporterRegistration>>,
    /// The last reported state. It is kept while the unit is suspended.
    reported_state: TaskState,
    /// Whether a stop was requested. The end is reported once the unit can no longer write.
    stopping: bool,
    /// The connector's settings, if they name a plugin that was missing at the start and the unit has not run yet.
    lacks_plugins_for: Option<Props>,
    /// Whether the unit has failed or is stalled because of a rejected login.
    is_blocked_by_login: bool,
    /// The secrets of this run.
    secrets: SecretScope,
    span: Span,
}

/// The data that is only needed to start the runner.
struct UnitStartup {
    spec: UnitSpec,
    resources: UnitResources,
}

/// The startup data other than the unit's configuration.
#[derive(Clone)]
struct UnitResources {
    lease: Lease,
    /// The worker's source offset store.
    offsets: Arc<dyn OffsetStore>,
}

struct ActiveRunner {
    runner: RunnerHandle,
    channels: UnitChannels,
    /// Set if the plugin runs in a JVM.
    kill_handle: Option<KillHandle>,
    programs: UnitPrograms,
    _cpu: CpuRegistration,
}

/// An abandoned runner whose JVM or programs still have to be killed.
struct AbandonedRunner {
    runner: RunnerHandle,
    zombie: Zombie,
    kill_handle: Option<KillHandle>,
    programs: UnitPrograms,
}

impl AbandonedRunner {
    /// Kills the processes and waits for them to exit.
    fn kill(self) {
        let AbandonedRunner { runner, zombie, kill_handle, programs } = self;
        let elapsed = zombie.since.elapsed().unwrap_or_default().as_millis();
        let reason = format!("{} was abandoned after {elapsed} ms in {}", zombie.unit, zombie.phase);

        if let Some(kill_handle) = kill_handle {
            kill_handle.kill(&reason);
        }
        programs.kill(&reason);

        // Abort the runner only after the kill, because dropping a task may release its JVM.
        runner.abandon(zombie);
    }
}

/// The runner has exited.
#[derive(Message)]
#[rtype(result = "()")]
struct RunnerEnded(RunnerResult);

/// A report from the runner.
#[derive(Message)]
#[rtype(result = "()")]
struct RunnerReported(Report);

impl UnitActor {
    /// Creates the actor without starting the unit. The runner records in `phase` what it is doing, such as which
    /// callback it is in.
    pub fn new(start: StartUnit, deps: Arc<Deps>, worker: WeakAddr<Worker>, phase: Arc<PhaseCell>) -> Self {
        let StartUnit { run, spec, target, lease, offsets } = start;
        // Use the error level, so that the span still identifies the unit when only errors are logged.
        let span = match &spec {
            UnitSpec::Connector { name, .. } => tracing::error_span!("connector", connector = name),
            UnitSpec::Task { id, .. } => tracing::error_span!("task", connector = id.connector, task = id.task),
        };
        UnitActor {
            secrets: SecretScope::for_connector(run.unit.connector()),
            run,
            deps,
            worker,
            startup: Some(Box::new(UnitStartup { spec, resources: UnitResources { lease, offsets } })),
            target,
            suspended: false,
            directive: watch::channel(directive_for(target, false)).0,
            phase,
            runner: None,
            registration: None,
            reporter: None,
            reported_state: TaskState::Unassigned,
            stopping: false,
            lacks_plugins_for: None,
            is_blocked_by_login: false,
            span,
        }
    }

    fn report(&self, event: UnitEvent) {
        if let Some(worker) = self.worker.upgrade() {
            worker.do_send(UnitReport { run: self.run.clone(), event });
        }
    }

    fn start_runner(&mut self, context: &mut Context<Self>) {
        let Some(startup) = self.startup.take() else { return };
        let UnitStartup { spec, resources } = *startup;
        self.note_missing_plugins(&spec);
        let limits = match UnitLimits::new(&self.deps, &spec) {
            Ok(limits) => limits,
            Err(failure) => return self.on_failed(failure, context),
        };
        let providers = &self.deps.config.providers;
        if !references::has_references(&spec, providers) && !limits.has_slow_checks() {
            return self.start_resolved(limits.check(&spec).map(|()| spec), &resources, context);
        }
        // Resolve asynchronously, so that the unit can be stopped in the meantime.
        let (worker, run) = (self.worker.clone(), self.run.clone());
        let report_stall = move |stall| {
            if let Some(worker) = worker.upgrade() {
                worker.do_send(UnitReport { run: run.clone(), event: UnitEvent::Stalled(stall) });
            }
        };
        let resolved = references::resolve_unit(spec, providers.clone(), report_stall).instrument(self.span.clone());
        let resolved = async move {
            let resolved = resolved.await?;
            limits.check_fully(&resolved.0).await.map(|()| resolved)
        };
        context.spawn(self.secrets.clone().wrap(resolved).into_actor(self).map(move |resolved, unit, context| {
            let _entered = unit.span.clone().entered();
            let spec = resolved.map(|(spec, provided)| {
                if let Some(values) = provided {
                    unit.restart_on_change(values, context);
                }
                spec
            });
            unit.start_resolved(spec, &resources, context);
        }));
    }

    fn start_resolved(
        &mut self,
        spec: Result<UnitSpec, Failure>,
        resources: &UnitResources,
        context: &mut Context<Self>,
    ) {
        // The unit may fail before it has a runner.
        if let Ok(spec) = &spec {
            self.secrets.clone().enter(|| Registry::redact_evident_secrets_of(spec.connector_settings()));
            self.note_missing_plugins(spec);
        }

        match spec {
            Ok(spec) => self.start_fenced_if_possible(spec, resources, context),
            Err(failure) => self.on_failed(failure, context),
        }
    }

    fn launch(&mut self, spec: UnitSpec, resources: &UnitResources, context: &mut Context<Self>) {
        match self.try_start_runner(spec, resources, context.address().downgrade()) {
            Ok(active) => self.runner = Some(active),
            Err(failure) => self.on_failed(failure, context),
        }
    }

    fn try_start_runner(
        &mut self,
        spec: UnitSpec,
        resources: &UnitResources,
        unit: WeakAddr<Self>,
    ) -> Result<ActiveRunner, Failure> {
        // The connector may have its own offset topic.
        let store = connector_offsets::offset_store(&self.deps, spec.connector_settings(), &resources.offsets);
        let store = store.map_err(|error| Failure::new(Phase::Configure, &error))?;
        let lease = resources.lease.clone();
        let reporting_unit = unit.clone();
        let control = Control::new(
            self.directive.subscribe(),
            self.phase.clone(),
            Box::new(move || lease.remaining()),
            Box::new(move |report| {
                if let Some(unit) = reporting_unit.upgrade() {
                    unit.do_send(RunnerReported(report));
                }
            }),
        );
        let (deps, settings) = (self.deps.clone(), spec.connector_settings().clone());
        let PreparedRunner { threading, run, channels, commit, registration, kill_handle, plugin } = match spec {
            UnitSpec::Connector { name, config } => {
                let reporter = self.deps.metrics.register_reporter(&name, ReporterRole::Instance);
                self.phase.stall_reasons.follow(&reporter);
                self.reporter = Some(Box::new(reporter));

                let offsets = Arc::new(ConnectorOffsets::new(store, name));
                let offsets = Arc::new(WaitingOffsetReader::new(offsets, &control));
                connector_runner::prepare(config, &self.deps.registry(), &self.deps.config, offsets, control)?
            }
            UnitSpec::Task { id, props, connector_props, task_count, topics, sharing, task_set } => {
                let tap = self.deps.taps.register(&id.connector, id.task);
                self.phase.set_tap(tap.with_sample_guard(self.secrets.clone()));
                let replay = self.deps.replay.clone();
                let inputs = TaskInputs { id, props, connector_props, task_count, topics, sharing, task_set, replay };
                let (offsets, lease) = (ConnectorOffsets::new(store, &*inputs.id.connector), resources.lease.clone());
                let offsets = offsets.with_notes_in(resources.offsets.clone());
                let offsets = Arc::new(offsets.with_lease(move || lease.remaining()));
                replay::prepare_task(inputs, &self.deps, (&resources.offsets, offsets), &resources.lease, control)?
            }
        };
        // Finding the secrets may call plugin code, so the runner does it, before its first callback.
        let run = Box::pin(self.secrets.clone().wrap(async move {
            deps.registry().redact_secrets_of(&settings);
            drop((deps, settings));
            run.await
        }));
        self.registration = registration;

        let meter = Meter::default();
        let programs = UnitPrograms::new(self.deps.config.task_callback_timeout);
        let cpu = self.register_cpu(meter.clone(), kill_handle.clone(), programs.clone());
        let run = meter.measure(programs.clone().scope(run));

        if let Some(plugin) = plugin {
            self.report(UnitEvent::PluginLoaded(plugin));
        }
        let on_exit = move |end| {
            if let Some(unit) = unit.upgrade() {
                unit.do_send(RunnerEnded(end));
            }
        };
        let runner = executor::start(
            &self.deps.executor,
            threading,
            &self.run.unit.to_string(),
            self.phase.clone(),
            run,
            on_exit,
        )
        .map_err(|error| {
            Failure::from_message(Phase::Configure, format!("cannot start a thread for the plugin: {error}"))
        })?;
        if let Some((target, worker)) = commit.zip(self.worker.upgrade()) {
            worker.do_send(StartCommitter { run: self.run.clone(), target });
        }
        Ok(ActiveRunner { runner, channels, kill_handle, programs, _cpu: cpu })
    }

    fn register_cpu(&self, meter: Meter, kill_handle: Option<KillHandle>, programs: UnitPrograms) -> CpuRegistration {
        let task = match &self.run.unit {
            UnitId::Task(_, task) => self.registration.as_ref().map(|registration| (*task, registration.metrics())),
            UnitId::Connector(_) => None,
        };
        let locate_jvm = kill_handle.map(|handle| -> JvmLocator {
            Box::new(move || handle.process_and_thread_id().map(|(pid, thread_id)| JvmThread { pid, thread_id }))
        });

        let registration = self.deps.metrics.register_cpu(self.run.unit.connector(), task, meter, locate_jvm);
        registration.with_programs(Box::new(move || programs.process_ids()))
    }

    fn update_state_metric(&self) {
        if let Some(registration) = &self.registration {
            registration.set_state(metric_state(self.reported_state, self.suspended));
        }
    }

    fn on_failed(&mut self, failure: Failure, context: &mut Context<Self>) {
        self.update_stall_metric(None);
        self.reporter = None;
        self.span.in_scope(|| tracing::error!(phase = %failure.phase, message = failure.message, "failed"));
        // Alerts count failed tasks, including those that could not be created.
        if self.registration.is_none()
            && let UnitId::Task(connector, task) = &self.run.unit
        {
            self.registration = Some(self.deps.metrics.register_task(connector, *task, TaskKind::Uninstantiated));
        }
        self.reported_state = TaskState::Failed;
        self.is_blocked_by_login = is_about_login(&failure.status().diagnosis, Some(&failure.message));
        self.update_state_metric();
        self.report(UnitEvent::Failed(failure));
        self.restart_once_installed(context);
    }

    fn update_stall_metric(&self, stall: Option<&Stall>) {
        if let Some(registration) = &self.registration {
            registration.set_stall(stall.map(|stall| (stall.cause.label(), stall.since.into_std())));
        }
    }

    /// Logs and reports a stall that has started, changed its cause or ended.
    fn on_stall_changed(&mut self, before: Option<StallCause>, stall: Option<Stall>) {
        if self.runner.is_none() || self.stopping {
            return;
        }
        self.is_blocked_by_login = stall.as_ref().is_some_and(|it| is_about_login(&it.diagnosis, it.detail.as_deref()));
        self.update_stall_metric(stall.as_ref());
        self.span.in_scope(|| match &stall {
            // A lost lease affects all units at once, and the worker logs it.
            Some(Stall { cause: StallCause::Lease, .. }) => {}
            None if before == Some(StallCause::Lease) => {}
            Some(stall) => {
                let seconds = stall.since.elapsed().as_secs();
                let detail = stall.redacted_detail(|text| hide_for(self.run.unit.connector(), text));
                tracing::warn!(seconds, detail, "no progress: {}", stall.cause.description());
            }
            None => tracing::info!("making progress again"),
        });
        self.report(UnitEvent::Stalled(stall));
    }

    fn set_directive(&self) {
        self.directive.send_if_modified(|directive| {
            let new_directive = directive_for(self.target, self.suspended);
            let changed = !matches!(directive, Directive::Stop { .. }) && *directive != new_directive;
            if changed {
                *directive = new_directive;
            }
            changed
        });
    }

    fn stop(&mut self, deadline: Instant, hard: bool, context: &mut Context<Self>) {
        self.stopping = true;
        if self.runner.is_none() {
            return self.end(context);
        }
        if hard && let Some(active) = &self.runner {
            active.channels.close();
            active.kill_handle.iter().for_each(KillHandle::cancel_start);
        }
        self.directive.send_replace(Directive::Stop { deadline, commit: !hard });
        if self.may_postpone_kill(hard) {
            let timer = StopTimer::new(deadline, self.deps.config.task_shutdown_graceful_timeout);
            return self.check_stop(timer, hard, context);
        }
        let timeout = deadline.saturating_duration_since(Instant::now()) + ABANDON_GRACE;
        context.run_later(timeout, UnitActor::abandon_after_stop_timeout);
    }

    /// Returns whether the unit has a JVM that may outlive the stop deadline. After a hard stop another worker may run
    /// the unit, so a task that has started must end at once.
    fn may_postpone_kill(&self, hard: bool) -> bool {
        let Some(active) = self.runner.as_ref().filter(|active| active.kill_handle.is_some()) else { return false };
        let is_starting = matches!(self.phase.current().0, Phase::Configure | Phase::Initialize | Phase::Start);

        !hard || is_starting || matches!(active.channels, UnitChannels::Connector(_))
    }

    /// Monitors the stop of a unit that has a JVM.
    fn check_stop(&mut self, mut timer: StopTimer, hard: bool, context: &mut Context<Self>) {
        let Some(kill_handle) = self.runner.as_ref().and_then(|active| active.kill_handle.as_ref()) else { return };
        // A hard stop has taken over, and has its own timer.
        if !hard && !matches!(*self.directive.borrow(), Directive::Stop { commit: true, .. }) {
            return;
        }
        let (now, (phase, _)) = (Instant::now(), self.phase.current());
        let is_late = timer.is_late(now);
        let became_late = is_late && kill_handle.mark_stop_overdue();
        let has_neighbors = is_late && kill_handle.is_jvm_needed_by_other_connectors();
        let is_jvm_needed = has_neighbors || (is_late && !hard && kill_handle.is_jvm_needed_by_others());
        let observed = StoppingUnit {
            phase,
            is_callback_overdue: self.phase.is_overdue(self.deps.config.task_callback_timeout),
            // If the unit is stuck in a built-in plugin, abandoning it does not kill the JVM that runs its converters
            // and transformations, so there is no reason to wait.
            is_jvm_needed: is_jvm_needed && !self.phase.is_outside_remote_chain(),
            has_neighbors,
            was_jvm_killed_recently: kill_handle.was_jvm_killed_recently(),
        };
        match timer.decide(now, observed) {
            StopDecision::Kill => return self.abandon_after_stop_timeout(context),
            StopDecision::Extend(deadline) if !hard => {
                self.directive.send_replace(Directive::Stop { deadline, commit: true });
            }
            StopDecision::Extend(_) | StopDecision::Wait => {}
        }
        if became_late {
            self.report_slow_stop();
        }
        context.run_later(STOP_CHECK_INTERVAL, move |unit, context| unit.check_stop(timer, hard, context));
    }

    fn report_slow_stop(&self) {
        let _entered = self.span.enter();
        let (phase, elapsed) = self.phase.current();
        tracing::warn!(%phase, "has not stopped yet; waiting longer because other connectors or tasks use its JVM");

        let minutes = MAX_POSTPONEMENT.as_secs() / 60;
        let detail = format!("waiting up to {minutes} minutes for it to stop, because others use its JVM");
        let mut stall = Stall::new(StallCause::Callback(phase), Instant::now() - elapsed, Some(&detail));
        stall.diagnosis.remedy = Some(connect_api::Remedy::Wait.name().to_owned());

        self.update_stall_metric(Some(&stall));
        self.report(UnitEvent::Stalled(Some(stall)));
    }

    fn abandon_after_stop_timeout(&mut self, context: &mut Context<Self>) {
        let (phase, time) = self.phase.current();
        if self.runner.is_some() {
            let unit = &self.run.unit;
            tracing::warn!(%unit, %phase, ?time, "did not stop in time and was abandoned; it can no longer write");
            self.abandon_then(context, UnitActor::end);
        }
    }

    /// Closes the runner's channels and detaches it. If a runner is returned, the caller must kill its processes.
    fn abandon(&mut self) -> Option<AbandonedRunner> {
        let ActiveRunner { runner, channels, kill_handle, programs, .. } = self.runner.take()?;
        // A callback that returns later sees the stop and commits nothing.
        self.directive.send_replace(Directive::Stop { deadline: Instant::now(), commit: false });
        channels.close();
        let (phase, elapsed) = self.phase.current();
        let zombie = Zombie::new(self.run.unit.clone(), phase, elapsed);
        // If the unit is stuck in a built-in plugin, killing the JVM of its converters would not help.
        let kill_handle = kill_handle.filter(|_| !self.phase.is_outside_remote_chain());
        if kill_handle.is_none() && !programs.revoke() {
            runner.abandon(zombie);
            return None;
        }
        Some(AbandonedRunner { runner, zombie, kill_handle, programs })
    }

    /// Abandons the runner and calls `next` once its processes have exited. The actor handles no messages until then,
    /// so the end is never reported early.
    fn abandon_then(
        &mut self,
        context: &mut Context<Self>,
        next: impl FnOnce(&mut Self, &mut Context<Self>) + 'static,
    ) {
        let Some(abandoned) = self.abandon() else { return next(self, context) };
        // Use a blocking thread, because the actor thread must not block.
        let killed = tokio::task::spawn_blocking(move || abandoned.kill());
        context.wait(killed.into_actor(self).map(|_, unit, context| next(unit, context)));
    }

    /// Logs the number of skipped records if there are several. The task itself has warned about the first one.
    fn warn_about_skipped(&self, SkippedSummary { count, dead_letter_topic, .. }: &SkippedSummary) {
        if *count > 1 {
            self.span
                .in_scope(|| tracing::warn!(count, dead_letter_topic, "bad records skipped since the task started"));
        }
    }

    fn end(&mut self, context: &mut Context<Self>) {
        self.phase.skipped.summary().inspect(|summary| self.warn_about_skipped(summary));
        self.span.in_scope(|| tracing::info!("ended"));
        self.report(UnitEvent::Ended);
        context.stop();
    }

    /// Fails the unit if a callback has exceeded its timeout.
    fn on_callback_overdue(&mut self, context: &mut Context<Self>) {
        let (phase, _) = self.phase.current();
        let timeout = self.deps.config.task_callback_timeout;
        let Some(active) = &self.runner else { return };
        if !self.stopping && self.phase.is_overdue(timeout) {
            // `hung` means that a zombie thread remains. A callback in a JVM leaves none, because the JVM is killed.
            let hung = active.kill_handle.is_none() || self.phase.is_outside_remote_chain();
            let message = format!("the callback did not return within {} ms and was abandoned", timeout.as_millis());
            let hang = Failure::from_message(phase, message).with_remedy(connect_api::Remedy::Wait);
            // If the runner had already failed and hung during cleanup, report the original failure.
            let earlier_failure =
                self.phase.failure().inspect(|_| tracing::warn!(%phase, hang.message, "hung after an earlier failure"));
            let kill_handle = active.kill_handle.clone().filter(|_| !hung);
            kill_handle.iter().for_each(KillHandle::mark_at_fault);
            let kill_handle = kill_handle.filter(|_| earlier_failure.is_none());
            let programs = active.programs.clone();
            let mut failure = Failure { hung: hung && !programs.is_in_call(), ..earlier_failure.unwrap_or(hang) };
            self.abandon_then(context, move |unit, context| {
                failure.backtrace = failure.backtrace.take().or_else(|| programs.take_hang_report());
                // A unit that hung in a shared JVM starts again in its own.
                if let Some(cause) = kill_handle.as_ref().and_then(KillHandle::restart_cause_after_hang) {
                    failure = Failure { restartable_cause: Some(cause), is_restart_exempt: true, ..failure };
                }
                unit.on_failed(failure, context);
            });
        }
    }
}

/// Returns the directive, which tells the runner what to do, for a target state and suspension.
fn directive_for(target: TargetState, suspended: bool) -> Directive {
    match target {
        _ if suspended => Directive::Suspend,
        TargetState::Started => Directive::Run,
        TargetState::Paused => Directive::Pause,
        TargetState::Stopped => Directive::TargetStopped,
    }
}

/// Returns the task state to export as a metric. Only a running task is shown as suspended, so that alerts on failed
/// tasks do not clear during a broker outage.
fn metric_state(reported: TaskState, suspended: bool) -> TaskState {
    if suspended && reported == TaskState::Running { TaskState::Suspended } else { reported }
}

impl Actor for UnitActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        let span = self.span.clone();
        let _entered = span.enter();
        self.start_with_current_plugins(context);
    }
}

impl Drop for UnitActor {
    /// Abandons the runner, so that it cannot write without its actor. This also runs after a crash.
    fn drop(&mut self) {
        if let Some(abandoned) = self.abandon() {
            // Kill the JVM on a detached thread, because no actor is left to wait for the result.
            let spawned = thread::Builder::new().name("kill".into()).spawn(move || abandoned.kill());
            if let Err(error) = spawned {
                tracing::error!(unit = %self.run.unit, %error, "cannot start a thread to kill the plugin's JVM");
            }
        }
    }
}

impl Handler<RunnerReported> for UnitActor {
    type Result = ();
    fn handle(&mut self, RunnerReported(report): RunnerReported, _: &mut Context<Self>) {
        if self.runner.is_some() && !self.stopping {
            if matches!(report, Report::Running) {
                self.lacks_plugins_for = None;
            }
            match report {
                Report::Running => self.reported_state = TaskState::Running,
                Report::Paused => self.reported_state = TaskState::Paused,
                Report::TargetStopped | Report::TaskConfigs(_) => {}
            }
            self.update_state_metric();
            self.span.in_scope(|| match report {
                Report::Running => tracing::info!("running"),
                Report::Paused => tracing::info!("paused"),
                Report::TargetStopped => tracing::info!("stopped"),
                Report::TaskConfigs(_) => {}
            });
            self.report(match report {
                Report::Running => UnitEvent::Running,
                Report::Paused => UnitEvent::Paused,
                Report::TargetStopped => UnitEvent::Stopped,
                Report::TaskConfigs(configs) => UnitEvent::TaskConfigs(configs),
            });
        }
    }
}

impl Handler<RunnerEnded> for UnitActor {
    type Result = ();
    fn handle(&mut self, RunnerEnded(end): RunnerEnded, context: &mut Context<Self>) {
        // A plugin that is still attached to its JVM was never stopped, because of a panic or a broken connection. Kill
        // the JVM first, and then handle this message again.
        let kill_handle = self.runner.as_ref().and_then(|active| active.kill_handle.clone());
        if let Some(kill_handle) = kill_handle.filter(KillHandle::is_attached) {
            let reason = format!("{} ended without stopping its plugin", self.run.unit);
            kill_handle.mark_at_fault();
            let killed = tokio::task::spawn_blocking(move || kill_handle.kill(&reason));
            context.wait(killed.into_actor(self).map(|_, unit, context| unit.handle(RunnerEnded(end), context)));
            return;
        }
        // Without a runner, there is nothing to do: it has already been abandoned.
        let Some(active) = self.runner.take() else { return };
        let _entered = self.span.clone().entered();
        // Close the channels here, in case the runner panicked during cleanup before it closed them.
        active.channels.close();
        match end {
            Err(failure) if self.stopping => {
                tracing::warn!(phase = %failure.phase, message = failure.message, "failed while stopping");
                self.end(context);
            }
            Err(failure) => {
                let restartable_cause = active.kill_handle.as_ref().and_then(KillHandle::lost_jvm);
                let is_restart_exempt = restartable_cause.is_some()
                    && active.kill_handle.as_ref().is_some_and(KillHandle::is_in_shared_jvm);
                let is_restart_exempt = is_restart_exempt || failure.is_restart_exempt;
                let restartable_cause = restartable_cause.or_else(|| failure.restartable_cause.clone());
                self.on_failed(Failure { restartable_cause, is_restart_exempt, ..failure }, context);
            }
            // A runner only exits successfully after a stop request.
            Ok(()) if self.stopping => self.end(context),
            Ok(()) => {}
        }
    }
}

/// Worker to unit: the runner's current callback has timed out.
#[derive(Message)]
#[rtype(result = "()")]
pub struct CallbackOverdue;

impl Handler<CallbackOverdue> for UnitActor {
    type Result = ();
    fn handle(&mut self, CallbackOverdue: CallbackOverdue, context: &mut Context<Self>) {
        self.on_callback_overdue(context);
    }
}

/// Worker to unit: the stall reason has changed.
#[derive(Message)]
#[rtype(result = "()")]
pub struct StallChanged {
    /// The previous stall reason.
    pub before: Option<StallCause>,
    /// The current stall.
    pub stall: Option<Stall>,
}

impl Handler<StallChanged> for UnitActor {
    type Result = ();
    fn handle(&mut self, StallChanged { before, stall }: StallChanged, _: &mut Context<Self>) {
        self.on_stall_changed(before, stall);
    }
}

/// Worker to unit: its task has skipped more records.
#[derive(Message)]
#[rtype(result = "()")]
pub struct RecordsSkipped(pub SkippedSummary);

impl Handler<RecordsSkipped> for UnitActor {
    type Result = ();
    fn handle(&mut self, RecordsSkipped(summary): RecordsSkipped, _: &mut Context<Self>) {
        if !self.stopping {
            self.warn_about_skipped(&summary);
            self.report(UnitEvent::RecordsSkipped(summary));
        }
    }
}

/// Worker to unit: a command from the herder.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ApplyCommand(pub UnitCommand);

impl Handler<ApplyCommand> for UnitActor {
    type Result = ();
    fn handle(&mut self, ApplyCommand(command): ApplyCommand, context: &mut Context<Self>) {
        let _entered = self.span.clone().entered();
        match command {
            UnitCommand::SetTargetState(target) => {
                match self.run.unit {
                    UnitId::Connector(_) => Failpoint::ConnectorActor.hit(),
                    UnitId::Task(..) => Failpoint::TaskActor.hit(),
                }
                self.target = target;
            }
            UnitCommand::Suspend => {
                self.suspended = true;
                self.update_state_metric();
                // A suspension affects all units at once, and the worker logs it at a higher level.
                tracing::debug!("suspended");
            }
            UnitCommand::Unsuspend => {
                self.suspended = false;
                self.update_state_metric();
                tracing::debug!("resumed");
            }
            UnitCommand::Reconfigure => {
                if let Some(active) = &self.runner {
                    active.channels.reconfigure();
                }
            }
            UnitCommand::Stop { deadline, hard } => return self.stop(deadline, hard, context),
        }
        self.set_directive();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_running_tasks_are_shown_as_suspended() {
        for state in [TaskState::Unassigned, TaskState::Running, TaskState::Paused, TaskState::Failed] {
            assert_eq!(metric_state(state, false), state);
            let expected = if state == TaskState::Running { TaskState::Suspended } else { state };
            assert_eq!(metric_state(state, true), expected);
        }
    }
}
