//! Tracks the units that run on this worker, and starts, stops and restarts them for the herder.
//!
//! The topic state and the control plane are owned by the herder and passed in with each call.
//!
//! Sealing a stopped unit blocks further status writes and waits for those in flight. A hard stop commits no offsets
//! and writes no status, because another worker may already hold the unit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use actix::prelude::*;
use tokio::time::Instant;

use super::restart_schedule::RestartSchedule;
use super::restart_state::{DueAction, restart_settings};
use super::running::{ReportedFailure, RunningUnit};
use super::topic_state::TopicState;
use super::wanted::{last_task_change_offset, lost_tasks, parse_unit_name, unit_name};
use super::writes::StatusWrites;
use crate::actors::messages::{ControlUnit, RunId, StartUnit, TopicsUsed, UnitCommand};
use crate::actors::status::WritePurpose;
use crate::open_files;
use crate::runtime::connector_plugin;
use crate::runtime::deps::Deps;
use crate::runtime::exactly_once::TaskSetRef;
use crate::runtime::lease::{Lease, PartitionLease};
use crate::runtime::plugin_runtime::LoadedPlugin;
use crate::runtime::references::redact_failure;
use crate::runtime::sink_groups::other_sinks;
use crate::runtime::unit_spec::UnitSpec;
use connect_cluster::{ControlPlane, Incarnation, Millis, OwnershipFields, Unit};
use connect_failpoints::Failpoint;
use connect_metrics::{ConnectorLabels, FailedUnitCounts, StartCounters};
use connect_pipeline::{Failure, GroupSharing, Phase, SkippedSummary, Stall, TopicTracker};
use connect_rest_model::ConnectorTaskId;
use connect_storage::config_store::ConfigStore;
use connect_storage::config_writes;
use connect_storage::offset_store::OffsetStore;
use connect_storage::records::non_null_settings;
use connect_storage::status_records::{StatusRecord, UnitId, UnitState};

/// Maximum size of a trace in a status record. The record must fit into one batch, which is limited to 1 MB by default.
const TRACE_MAX_BYTES: usize = 64 * 1024;

/// The limit on zombie threads, which are threads stuck in plugin callbacks. At this limit, a unit whose callback hung
/// is not restarted. Units that are already running may still add one zombie each.
const ZOMBIE_THREADS_MAX: usize = 32;

pub(super) struct RunningUnits {
    /// The herder's sequence number within this process, starting at 1. Used to ignore messages that belong to an
    /// earlier herder.
    pub(super) herder_number: u64,
    pub(super) deps: Arc<Deps>,
    worker: WorkerMailbox,
    /// Receives the topics that tasks use. Shared by all tasks.
    topics: Arc<Recipient<TopicsUsed>>,
    /// Advertised host:port, for statuses.
    worker_id: String,
    /// The values are boxed, because the map allocates up to twice the space that it needs.
    pub(super) running: BTreeMap<UnitId, Box<RunningUnit>>,
    /// The running units that are suspended.
    pub(super) suspended: BTreeSet<UnitId>,
    /// The leases, keyed by status partition.
    leases: BTreeMap<i32, PartitionLease>,
    /// Failed units with a scheduled restart.
    pub(super) restart_schedule: RestartSchedule,
    /// Restart requests up to this config topic offset have been handled.
    restarts_seen: i64,
}

/// The addresses for sending commands to the worker actor.
pub struct WorkerMailbox {
    /// Starts a unit.
    pub start: Recipient<StartUnit>,
    /// Controls a running unit.
    pub control: Recipient<ControlUnit>,
}

/// The herder state that [`RunningUnits`] borrows for each call.
pub(super) struct UnitContext<'a> {
    pub(super) topic_state: &'a TopicState,
    pub(super) plane: &'a ControlPlane,
    pub(super) writes: &'a mut StatusWrites,
    /// The source offset store, once the topics are open.
    pub(super) offsets: Option<&'a Arc<dyn OffsetStore>>,
    /// The config topic, which running units query.
    pub(super) config: Option<&'a Arc<ConfigStore>>,
    /// Counts the resets of active topics.
    pub(super) topic_resets: Option<Arc<AtomicU64>>,
}

impl RunningUnits {
    pub(super) fn new(
        herder_number: u64,
        deps: Arc<Deps>,
        worker: WorkerMailbox,
        topics: Recipient<TopicsUsed>,
        worker_id: String,
    ) -> Self {
        RunningUnits {
            herder_number,
            deps,
            worker,
            topics: Arc::new(topics),
            worker_id,
            running: BTreeMap::new(),
            suspended: BTreeSet::new(),
            leases: BTreeMap::new(),
            restart_schedule: RestartSchedule::default(),
            restarts_seen: -1,
        }
    }

    /// Updates the lease expiry that the runners see.
    pub(super) fn renew_leases(&self, plane: &ControlPlane) {
        for (partition, lease) in &self.leases {
            lease.set(plane.lease_deadline(*partition));
        }
    }

    /// Starts a unit once its claim has been read back and the previous holder's lease has expired.
    pub(super) fn start_claimed(&mut self, unit: &Unit, claim: u64, context: &mut UnitContext<'_>) {
        Failpoint::ClaimRun.hit();
        let partition_lease = self.leases.entry(unit.status_partition).or_default();
        partition_lease.set(context.plane.lease_deadline(unit.status_partition));
        let lease = partition_lease.unit_lease();
        self.start(
            RunId { unit: parse_unit_name(&unit.name), herder: self.herder_number, claim, start: 0 },
            lease,
            context,
        );
    }

    fn start(&mut self, run: RunId, lease: Lease, context: &mut UnitContext<'_>) {
        let (unit, state) = (run.unit.clone(), &context.topic_state.state);
        // The wanted units are derived from the same state, so the connector exists.
        let Some(connector) = state.connector(unit.connector()) else { return };
        let target = state.target_state(unit.connector());
        let tasks_requested_at = last_task_change_offset(state, unit.connector());
        let mut running = RunningUnit::new(run.clone(), lease.clone(), connector.offset, target, tasks_requested_at);
        let mut suspended = false;
        self.start_counters(&unit).attempts.fetch_add(1, Relaxed);
        match self.running.remove(&unit) {
            Some(old) if old.run.claim == run.claim => {
                suspended = self.suspended.contains(&unit);
                running.restart_state = old.restart_state.for_next_run();
            }
            Some(_) => {}
            None => self.count_added_connector(&unit),
        }
        self.running.insert(unit.clone(), Box::new(running));
        self.update_connector_metrics(&unit, context.topic_state);
        if !suspended {
            self.suspended.remove(&unit);
        }
        let Some(offsets) = context.offsets.cloned() else { return };
        match self.spec(&run, context) {
            Ok(spec) => {
                self.worker.start.do_send(StartUnit { run: run.clone(), spec, target, lease, offsets });
                if suspended {
                    self.worker.control.do_send(ControlUnit { run, command: UnitCommand::Suspend });
                }
            }
            Err(failure) => self.on_failed(&unit, &failure, context),
        }
    }

    fn start_counters(&self, unit: &UnitId) -> &StartCounters {
        match unit {
            UnitId::Connector(_) => &self.deps.metrics.worker().connector_starts,
            UnitId::Task(..) => &self.deps.metrics.worker().task_starts,
        }
    }

    fn count_added_connector(&self, unit: &UnitId) {
        if let UnitId::Connector(_) = unit {
            self.deps.metrics.worker().connectors.fetch_add(1, Relaxed);
        }
    }

    fn count_removed_connector(&self, unit: &UnitId) {
        if let UnitId::Connector(name) = unit {
            self.deps.metrics.worker().connectors.fetch_sub(1, Relaxed);
            self.deps.metrics.forget_connector(name);
        }
    }

    /// Updates a connector's state in the metrics. Tasks update their own metrics.
    fn update_connector_metrics(&self, unit: &UnitId, topic_state: &TopicState) {
        let (UnitId::Connector(name), Some(running)) = (unit, self.running.get(unit)) else { return };
        let props =
            topic_state.state.connector(name).map(|connector| non_null_settings(&connector.config)).unwrap_or_default();
        let mut labels = ConnectorLabels {
            status: running.state.0.as_str().to_lowercase(),
            class: props.get("connector.class").cloned().unwrap_or_default(),
            kind: "unknown".to_owned(),
            version: "unknown".to_owned(),
        };
        if let Ok(plugin) = connector_plugin::find(&self.deps.registry(), &props) {
            labels.class = plugin.class.to_string();
            labels.kind = plugin.factory.as_str().to_owned();
            labels.version = running.plugin.as_ref().map_or(&plugin.version, |loaded| &loaded.version).to_string();
        }
        self.deps.metrics.set_connector(name, labels);
    }

    fn spec(&self, run: &RunId, context: &UnitContext<'_>) -> Result<UnitSpec, Failure> {
        let (unit, state) = (&run.unit, &context.topic_state.state);
        let missing =
            |what: &str| Failure::from_message(Phase::Configure, format!("{what} is not in the config topic"));
        let connector = state.connector(unit.connector()).ok_or_else(|| missing("the connector"))?;
        let connector_props = non_null_settings(&connector.config);
        match unit {
            UnitId::Connector(name) => {
                for setting in self.deps.config.providers.unknown_provider_settings(&connector_props) {
                    tracing::warn!(
                        connector = name,
                        setting,
                        "using the value literally, because it refers to a provider that is not listed in \
                         config.providers"
                    );
                }
                Ok(UnitSpec::Connector { name: name.clone(), config: connector_props.into() })
            }
            UnitId::Task(name, task) => {
                let tasks = state.tasks(name);
                let config = tasks.get(*task as usize).ok_or_else(|| missing("the task"))?;
                let set = context.config.zip(state.task_set(name));
                Ok(UnitSpec::Task {
                    id: ConnectorTaskId { connector: name.clone(), task: *task },
                    props: non_null_settings(&**config),
                    connector_props,
                    task_count: tasks.len() as u32,
                    topics: self.topic_tracker(run, context.topic_resets.clone()),
                    sharing: self.group_sharing(name, context),
                    task_set: set.map(|(config, set)| TaskSetRef::new(config.clone(), set.commit_offset)),
                })
            }
        }
    }

    /// Creates the tracker that reports a task's active topics to the herder.
    fn topic_tracker(&self, run: &RunId, resets: Option<Arc<AtomicU64>>) -> TopicTracker {
        let Some(resets) = resets.filter(|_| self.deps.config.topic_tracking_enable) else {
            return TopicTracker::disabled();
        };
        let (herder, run) = (self.topics.clone(), run.clone());
        // There is at most one message per batch, and each topic is reported once, so no extra bound on the mailbox is
        // needed.
        let report = move |topics| herder.do_send(TopicsUsed { run: run.clone(), topics, attempt: 0 });
        TopicTracker::new(report, resets)
    }

    /// Creates a callback that finds another sink with the same consumer group as this connector.
    fn group_sharing(&self, connector: &str, context: &UnitContext<'_>) -> GroupSharing {
        let states = context.config.map(|config| config.snapshots());
        let (deps, connector) = (self.deps.clone(), connector.to_owned());
        GroupSharing::new(move || {
            let state = states.as_ref()?.borrow().clone();
            let other = other_sinks(&state, &deps.config, &deps.registry(), &connector).into_iter().next()?;
            // The name is logged for this connector, whose viewers may have no role on the other.
            Some(if deps.access.has_roles() { connect_access::secrets::HIDDEN.to_owned() } else { other })
        })
    }

    /// Returns whether `run` is the unit's current run. Reports from earlier runs must be ignored.
    pub(super) fn is_current_run(&self, run: &RunId) -> bool {
        self.running.get(&run.unit).is_some_and(|running| running.run == *run)
    }

    /// Stops a unit for the control plane. Returns false if the unit is not running under this claim.
    pub(super) fn stop(&mut self, unit: &UnitId, claim: u64, hard: bool) -> bool {
        let Some(running) = self.running.get_mut(unit).filter(|running| running.run.claim == claim) else {
            return false;
        };
        running.stopping = true;
        running.restart_state.cancel_restart(unit, &mut self.restart_schedule);
        if hard {
            running.hard_stop = true;
            running.lease.revoke();
        }
        let run = running.run.clone();
        self.send_stop(run, hard);
        true
    }

    /// Stops a unit and starts it again under the same claim, with the configuration that is current at that time.
    /// Returns false if the unit is not running or is already being stopped for the control plane.
    fn restart(&mut self, unit: &UnitId) -> bool {
        let Some(running) = self.running.get_mut(unit).filter(|running| !running.stopping) else { return false };
        if !running.restart_after_stop {
            running.restart_after_stop = true;
            running.restart_state.cancel_restart(unit, &mut self.restart_schedule);
            let run = running.run.clone();
            let hard = false;
            self.send_stop(run, hard);
        }
        true
    }

    fn send_stop(&self, run: RunId, hard: bool) {
        let graceful = if hard { Duration::ZERO } else { self.deps.config.task_shutdown_graceful_timeout };
        let deadline = Instant::now() + graceful;
        self.worker.control.do_send(ControlUnit { run, command: UnitCommand::Stop { deadline, hard } });
    }

    pub(super) fn suspend(&mut self, unit: &UnitId, claim: u64, suspend: bool, context: &mut UnitContext<'_>) {
        if suspend { Failpoint::LeaseLost } else { Failpoint::LeaseBack }.hit();
        let Some(running) = self.running.get_mut(unit).filter(|running| running.run.claim == claim) else { return };
        let has_unwritten_status = !suspend && std::mem::take(&mut running.has_unwritten_status);
        let command = if suspend { UnitCommand::Suspend } else { UnitCommand::Unsuspend };
        self.worker.control.do_send(ControlUnit { run: running.run.clone(), command });
        if suspend {
            self.suspended.insert(unit.clone());
        } else {
            running.clear_lease_stall();
            self.suspended.remove(unit);
        }
        self.update_suspended_metric();
        if has_unwritten_status {
            self.write_state(unit, context);
        }
    }

    /// Updates the suspended gauge. Must also be called when a suspended unit stops.
    pub(super) fn update_suspended_metric(&self) {
        self.deps.metrics.worker().suspended.store(!self.suspended.is_empty(), Relaxed);
    }

    /// Returns the running units of a connector: the connector itself, then its tasks in order.
    fn connector_units(&self, connector: &str) -> Vec<UnitId> {
        let (first, last) = (UnitId::Task(connector.to_owned(), 0), UnitId::Task(connector.to_owned(), u32::MAX));
        let connector_unit = self.running.get_key_value(&UnitId::Connector(connector.to_owned()));
        connector_unit.into_iter().chain(self.running.range(first..=last)).map(|(unit, _)| unit.clone()).collect()
    }

    /// Applies a connector's latest config topic records to its running units, by changing their target state or
    /// restarting them.
    pub(super) fn apply_connector_change(&mut self, connector: &str, context: &mut UnitContext<'_>) {
        let target = context.topic_state.state.target_state(connector);
        let offset = context.topic_state.state.connector(connector).map(|connector| connector.offset);
        for unit in self.connector_units(connector) {
            let Some(running) = self.running.get_mut(&unit).filter(|running| !running.stopping) else { continue };
            let changed = running.target != target
                || offset.is_some_and(|offset| running.restart_state.has_config_changed(offset));
            let was_stopped_after_failure = running.is_stopped_connector() && running.restart_state.has_failed();
            if running.target != target {
                running.target = target;
                self.worker
                    .control
                    .do_send(ControlUnit { run: running.run.clone(), command: UnitCommand::SetTargetState(target) });
            }

            // A failed connector has no runner that could report the stop, or continue after it.
            let is_stopped_after_failure = running.is_stopped_connector() && running.restart_state.has_failed();
            let is_resumed_after_failure = was_stopped_after_failure && !is_stopped_after_failure;

            let is_connector = matches!(unit, UnitId::Connector(_));
            let has_new_config = offset.is_some_and(|offset| offset != running.config_offset);
            // Only the connector restarts here. Tasks keep running unless their task set changes.
            if is_connector && (has_new_config || is_resumed_after_failure) {
                self.restart(&unit);
            }
            if changed {
                self.reevaluate_restart(&unit, context);
            }
            if is_stopped_after_failure && !was_stopped_after_failure {
                self.set_state(&unit, UnitState::Stopped, None, context);
            }
        }
        self.act_on_restart_request(connector, context);
        self.deps.replay_hosts.notify(connector);
    }

    /// Skips the restart requests from before this worker joined, which applied to the units that were running then. An
    /// incarnation is the config topic offset of the `joined` record.
    pub(super) fn on_joined(&mut self, incarnation: Incarnation) {
        self.restarts_seen = self.restarts_seen.max(incarnation.0);
    }

    /// Restarts the local units selected by the connector's latest restart request. Even a request that this worker
    /// wrote takes effect only when it is read back. Acting on the write as well would restart the units twice.
    fn act_on_restart_request(&mut self, connector: &str, context: &mut UnitContext<'_>) {
        let Some(request) =
            context.topic_state.state.restart(connector).filter(|request| request.offset > self.restarts_seen)
        else {
            return;
        };
        // Ignore a request that arrives while this worker is not a member. It applies only to the units that were
        // running at that time, on other workers.
        if context.plane.incarnation().is_none() {
            return;
        }
        self.restarts_seen = request.offset;
        for unit in config_writes::units_to_restart(
            &context.topic_state.state,
            &context.topic_state.statuses,
            connector,
            request.value,
        ) {
            self.reset_failures(&unit);
            self.set_state(&unit, UnitState::Restarting, None, context);
            self.restart(&unit);
        }
    }

    /// Makes a connector regenerate its task configurations if the current ones were lost. Call this only after a whole
    /// batch of records, because stopping a connector takes several records, and the configurations appear lost until
    /// all of them are read.
    pub(super) fn regenerate_lost_tasks(&mut self, connector: String, topic_state: &TopicState) {
        let unit = UnitId::Connector(connector);
        let Some(running) =
            self.running.get_mut(&unit).filter(|running| !running.stopping && !running.restart_after_stop)
        else {
            return;
        };
        let Some(change_offset) = lost_tasks(&topic_state.state, unit.connector(), running.tasks_requested_at) else {
            return;
        };
        running.tasks_requested_at = Some(change_offset);
        self.worker.control.do_send(ControlUnit { run: running.run.clone(), command: UnitCommand::Reconfigure });
    }

    /// Records a state that a unit has reported: running, paused or stopped. Failures go to `on_failed`.
    pub(super) fn on_state_reported(&mut self, unit: &UnitId, state: UnitState, context: &mut UnitContext<'_>) {
        if let Some(running) = self.running.get_mut(unit) {
            let was_waiting = running.restart_state.is_waiting();
            running.restart_state.on_running(unit, &mut self.restart_schedule);
            if was_waiting {
                self.update_restart_metrics(unit.connector());
            }
        }
        self.set_state(unit, state, None, context);
    }

    /// Records that a unit has failed.
    pub(super) fn on_failed(&mut self, unit: &UnitId, failure: &Failure, context: &mut UnitContext<'_>) {
        let failure = &redact_failure(unit.connector(), failure);
        if let Some(running) = self.running.get(unit) {
            let is_stopping = running.restart_after_stop || running.stopping;
            if running.state.0 == UnitState::Unassigned {
                self.start_counters(unit).failures.fetch_add(1, Relaxed);
            }
            // The restart policy does not apply to a run that is stopping anyway.
            if !is_stopping
                && self.running.get_mut(unit).is_some_and(|running| running.restart_state.record_failure(failure))
            {
                self.decide_restart(unit, context);
            }
        }

        // The worker recovers from the loss of a shared JVM by itself, so operators and alerts must not see a failure.
        if failure.is_restart_exempt && self.running.get(unit).is_some_and(|it| it.restart_state.is_waiting()) {
            return self.set_state(unit, UnitState::Restarting, None, context);
        }

        // The unit has logged the failure. If its cause remains, the connector fails again when it is resumed.
        if self.running.get(unit).is_some_and(|running| running.is_stopped_connector()) {
            return self.set_state(unit, UnitState::Stopped, None, context);
        }

        let trace = open_files::with_open_files_hint(&failure.trace()).into_owned();
        self.set_state(unit, UnitState::Failed, Some((truncate_trace(trace), failure.status())), context);
    }

    /// Sets or clears a unit's stall. The stall is written to the status record, so that any worker can report it.
    pub(super) fn on_stall_changed(&mut self, unit: &UnitId, stall: Option<&Stall>, context: &mut UnitContext<'_>) {
        if self.running.get_mut(unit).is_some_and(|running| running.set_stall(stall)) {
            self.write_state(unit, context);
        }
    }

    /// Records that a task has skipped more records.
    pub(super) fn on_records_skipped(&mut self, unit: &UnitId, summary: SkippedSummary, context: &mut UnitContext<'_>) {
        if let Some(running) = self.running.get_mut(unit) {
            running.set_skipped(summary);
            self.publish(unit, context);
        }
    }

    /// Restarts a unit whose config provider values have changed, or whose missing plugins have been installed. This
    /// includes a failed unit, because the cause of its failure may be gone.
    pub(super) fn on_inputs_changed(&mut self, unit: &UnitId, context: &mut UnitContext<'_>) {
        if self.restart(unit) {
            self.reset_failures(unit);
            self.set_state(unit, UnitState::Restarting, None, context);
        }
    }

    /// Records which plugin implementation a unit uses. It is included in the unit's next status.
    pub(super) fn on_plugin_loaded(&mut self, unit: &UnitId, plugin: LoadedPlugin) {
        if let Some(running) = self.running.get_mut(unit) {
            running.plugin = Some(Box::new(plugin));
        }
    }

    fn set_state(
        &mut self,
        unit: &UnitId,
        state: UnitState,
        failure: Option<ReportedFailure>,
        context: &mut UnitContext<'_>,
    ) {
        let Some(running) = self.running.get_mut(unit) else { return };
        // Ignore late reports from a run that is being restarted, because they would be mistaken for the state of the
        // next run.
        if !running.restart_after_stop || state == UnitState::Restarting {
            running.set_state(state, failure);
            self.update_connector_metrics(unit, context.topic_state);
            self.publish(unit, context);
        }
    }

    /// Writes the state of a unit, unless it would add nothing to the claim, which is also a status record.
    pub(super) fn publish(&mut self, unit: &UnitId, context: &mut UnitContext<'_>) {
        if self.running.get(unit).is_some_and(|running| running.has_status_to_report()) {
            self.write_state(unit, context);
        }
    }

    /// Writes the state of a unit, provided that its claim is still valid.
    fn write_state(&mut self, unit: &UnitId, context: &mut UnitContext<'_>) {
        let Some(running) = self.running.get_mut(unit).filter(|running| !running.hard_stop) else { return };
        running.has_unwritten_status = self.suspended.contains(unit);

        if running.has_unwritten_status || context.writes.is_sealed(unit, running.run.claim) {
            return;
        }

        if let Some(record) = self.state_record(unit, context.plane, context.topic_state) {
            context.writes.write(unit.clone(), Some(record), WritePurpose::State);
        }
    }

    /// Builds the record of a running unit's current state. Returns `None` if its claim is no longer valid.
    pub(super) fn state_record(
        &self,
        unit: &UnitId,
        plane: &ControlPlane,
        topic_state: &TopicState,
    ) -> Option<StatusRecord> {
        let running = self.running.get(unit)?;
        let fields = plane.ownership_fields(&unit_name(unit))?;
        let (state, failure) = (running.recorded_state(), running.state.1.clone());
        let restart = running.restart_state.status().cloned().map(Box::new);
        let stall = running.recorded_stall().cloned().map(Box::new);
        let skipped = running.skipped.clone();
        let mut record =
            StatusRecord { restart, stall, skipped, ..self.record(state, failure, unit, fields, topic_state) };
        if let Some(plugin) = &running.plugin {
            (record.version, record.runtime) = (Some(plugin.version.to_string()), Some(plugin.runtime.into()));
        }

        Some(record)
    }

    /// Builds a unit's status record.
    pub(super) fn record(
        &self,
        state: UnitState,
        failure: Option<ReportedFailure>,
        unit: &UnitId,
        ownership: OwnershipFields,
        topic_state: &TopicState,
    ) -> StatusRecord {
        let props = topic_state.state.connector(unit.connector()).map(|connector| non_null_settings(&connector.config));
        let registry = self.deps.registry();
        let plugin = props.and_then(|props| connector_plugin::find(&registry, &props).ok());
        let (trace, failure) = failure.unzip();

        StatusRecord {
            state,
            trace,
            failure,
            worker_id: self.worker_id.clone(),
            generation: 0,
            version: plugin.map(|plugin| plugin.version.to_string()),
            ownership: Some(ownership),
            restart: None,
            stall: None,
            skipped: None,
            runtime: None,
        }
    }

    /// Handles a run that has stopped and can no longer write. Restarts the unit if a restart was requested; otherwise
    /// returns the claim to seal.
    pub(super) fn on_ended(&mut self, unit: &UnitId, context: &mut UnitContext<'_>) -> Option<u64> {
        let running = self.running.get(unit)?;
        if !running.restart_after_stop || running.stopping {
            return Some(running.run.claim);
        }
        let (run, lease) = (running.run.clone(), running.lease.clone());
        self.start_counters(unit).restarts.fetch_add(1, Relaxed);
        self.start(RunId { start: run.start + 1, ..run }, lease, context);
        None
    }

    /// Removes a unit once none of its status writes are in flight.
    pub(super) fn on_sealed(&mut self, unit: &UnitId, claim: u64) {
        if self.running.get(unit).is_none_or(|running| running.run.claim != claim) {
            return;
        }
        if let Some(mut removed) = self.running.remove(unit) {
            removed.restart_state.cancel_restart(unit, &mut self.restart_schedule);
            // Revoke the lease, so that no write that the unit has already requested can happen after its claim is
            // released.
            removed.lease.revoke();
        }
        self.count_removed_connector(unit);
        self.suspended.remove(unit);
        self.update_suspended_metric();
        self.update_restart_metrics(unit.connector());
    }

    fn decide_restart(&mut self, unit: &UnitId, context: &UnitContext<'_>) {
        let settings = restart_settings(&context.topic_state.state, unit);
        let Some(running) = self.running.get_mut(unit) else { return };
        let had_restart_status = running.restart_state.status().is_some();
        running.restart_state.decide(&settings, unit, &mut self.restart_schedule);
        if had_restart_status || running.restart_state.status().is_some() {
            self.update_restart_metrics(unit.connector());
        }
    }

    /// Clears a unit's failure history, as for a manual restart.
    fn reset_failures(&mut self, unit: &UnitId) {
        let Some(running) = self.running.get_mut(unit) else { return };
        let had_restart_status = running.restart_state.status().is_some();
        running.restart_state.reset(unit, &mut self.restart_schedule);
        if had_restart_status {
            self.update_restart_metrics(unit.connector());
        }
    }

    /// Re-evaluates the restart policy after the connector's configuration or target state has changed. The change may
    /// fix the failure or rule out a restart. A failed unit is not restarted at once but after the initial backoff, so
    /// that the connector has time to replace its outdated tasks.
    pub(super) fn reevaluate_restart(&mut self, unit: &UnitId, context: &mut UnitContext<'_>) {
        let Some(running) = self.running.get_mut(unit) else { return };
        if let Some(connector) = context.topic_state.state.connector(unit.connector()) {
            running.restart_state.set_config_offset(connector.offset);
        }
        let (is_restarting, had_restart_status) =
            (running.restart_after_stop, running.restart_state.status().is_some());
        let failed = running.restart_state.has_failed();
        self.reset_failures(unit);
        if is_restarting {
            return;
        }
        if failed {
            self.decide_restart(unit, context);
        }
        if had_restart_status || self.running.get(unit).is_some_and(|running| running.restart_state.status().is_some())
        {
            self.publish(unit, context);
        }
    }

    /// Restarts the units whose backoff has expired.
    pub(super) fn restart_due_units(&mut self, now: Millis, context: &mut UnitContext<'_>) {
        let abandoned = self.deps.executor.zombies().count_from_units();
        while let Some(unit) = self.restart_schedule.take_due(now) {
            let settings = restart_settings(&context.topic_state.state, &unit);
            let Some(running) = self.running.get_mut(&unit) else { continue };
            let too_many_zombies = abandoned >= ZOMBIE_THREADS_MAX;
            match running.restart_state.on_backoff_expired(
                &settings,
                too_many_zombies,
                now,
                &unit,
                &mut self.restart_schedule,
            ) {
                DueAction::Nothing => continue,
                DueAction::KeepWaiting => {
                    tracing::warn!(%unit, connector = unit.connector(), abandoned, "restart postponed: too many threads are blocked in hung plugins");
                    self.publish(&unit, context);
                    continue;
                }
                DueAction::Restart(phase) => self.deps.metrics.count_automatic_restart(unit.connector(), phase.name()),
            }
            tracing::info!(%unit, connector = unit.connector(), "restarting after a failure");
            if self.restart(&unit) {
                self.set_state(&unit, UnitState::Restarting, None, context);
            }
            self.update_restart_metrics(unit.connector());
        }
    }

    /// Updates the metrics for a connector's scheduled restarts, and for the units whose circuit breaker is open
    /// because they failed too often.
    fn update_restart_metrics(&self, connector: &str) {
        let mut counts: Option<FailedUnitCounts> = None;
        let units = self.connector_units(connector);
        let running = units.iter().filter_map(|unit| self.running.get(unit)).filter(|running| !running.stopping);
        for running in running {
            let counts = counts.get_or_insert_default();
            counts.waiting += u64::from(running.restart_state.is_waiting());
            counts.open += u64::from(running.restart_state.status().is_some_and(|status| status.breaker_open));
        }
        self.deps.metrics.set_failed_unit_counts(connector, counts);
    }
}

impl Drop for RunningUnits {
    /// Ends all leases, which may still have a long time to run. Without the herder, nothing would revoke them.
    fn drop(&mut self) {
        self.leases.values().for_each(|lease| lease.set(None));
    }
}

/// Truncates a trace to fit into a status record.
fn truncate_trace(mut trace: String) -> String {
    if trace.len() > TRACE_MAX_BYTES {
        trace.truncate(trace.floor_char_boundary(TRACE_MAX_BYTES));
        trace.push_str("\n... cut");
    }
    trace
}
