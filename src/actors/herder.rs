//! Implements the herder, the actor that starts and stops this worker's units. It feeds events to the control plane,
//! the state machine that decides which worker runs each unit.
//!
//! All decisions are made by the pure [`ControlPlane`]. The herder only passes it the records read from the internal
//! topics and executes the resulting actions. It does not handle REST requests, apart from the queries that need its
//! state (`queries.rs`). All durable state is in the topics, so after a crash a new herder rereads them and rejoins the
//! cluster.
//!
//! The state is split by concern: [`TopicState`] holds what has been read, [`RunningUnits`] the running units,
//! [`StatusWrites`] and [`InFlightAppends`] the writes in flight, and [`GossipState`] the information about other
//! workers.

mod actions;
mod active_topics;
mod appends;
mod copied_members;
mod early_fencing;
mod end_offset_tokens;
mod end_offsets;
mod gossip;
mod gossip_state;
mod kafka_replies;
mod liveness;
mod offer;
mod offset_cleanup;
mod offset_copies;
mod open;
mod preloading;
mod promises;
mod queries;
mod reports;
mod restart_schedule;
mod restart_state;
mod running;
mod shared;
mod status_repair;
mod stores;
mod task_configs;
#[cfg(test)]
pub(crate) mod tests;
mod topic_state;
mod units;
mod view;
mod view_age;
pub(crate) mod wanted;
mod warnings;
mod writes;

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;

use super::shutdown::UNCLEAN_SHUTDOWN_NOTE;
use crate::peers::connections::PeerConnections;
use crate::runtime::deps::Deps;
use crate::runtime::lease;
use connect_cluster::{ControlPlane, ControlPlaneSettings, Event, HARD_STOP_MARGIN_MS, Millis, MoveLimits, Offer};
use connect_failpoints::Failpoint;
use connect_gossip::nodes_max;
use connect_storage::ClusterState;
use connect_storage::config_store::{ConfigStep, ConfigUpdate};
use connect_storage::status_store::StatusUpdate;
use connect_storage::topic_log::LogError;

use appends::InFlightAppends;
use copied_members::CopiedMembers;
use end_offsets::EndOffsetState;
use gossip_state::GossipState;
use offset_copies::OffsetBackupSchedule;
pub use shared::{HerderShared, StopReason, StopReasonCell};
use stores::Stores;
use topic_state::TopicState;
pub use units::WorkerMailbox;
use units::{RunningUnits, UnitContext};
pub use view::SharedView;
use view::ViewState;
use warnings::Warnings;
use writes::StatusWrites;

/// Timeout for a broker request made on behalf of the control plane.
const BROKER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a worker that is shutting down waits for unresponsive brokers, so that a brief stall does not cause
/// duplicates. After that, its tasks get a short time to stop without committing.
const SHUTDOWN_OUTAGE_TIMEOUT: Duration = Duration::from_secs(4);

/// How long a worker with JVMs hands its units over a few at a time when it shuts down. Java tasks that start together
/// compete for the receiver's CPU. This is less than [`BROKER_TIMEOUT`], so the last units still have their full time to
/// stop, and a shutdown with default settings ends within Docker's 10 s.
const SHUTDOWN_PACING_MS: u64 = 4_000;

pub struct Herder {
    shared: HerderShared,
    deps: Arc<Deps>,
    plane: ControlPlane,
    /// The timer for the control plane's next deadline.
    timer: Option<(Millis, SpawnHandle)>,
    /// The internal topics, once they are open.
    stores: Option<Stores>,
    topic_state: TopicState,
    copied_members: CopiedMembers,
    units: RunningUnits,
    writes: StatusWrites,
    appends: InFlightAppends,
    background: BackgroundWork,
    view: ViewState,
    end_offsets: EndOffsetState,
    /// Set while an end offset request for the internal topics has failed or is overdue.
    end_offsets_error: Option<LogError>,
    /// The timer that forces the shutdown to finish during a broker outage, unless an end offset request succeeds
    /// first.
    forced_shutdown: Option<SpawnHandle>,
    warnings: Warnings,
    gossip_state: GossipState,
    /// Connections to the workers that this worker monitors.
    peers: PeerConnections,
}

/// The state of background work that the herder does for connectors.
#[derive(Default)]
struct BackgroundWork {
    cleanups: PendingCleanups,
    offset_backups: OffsetBackupSchedule,
    early_ids: EarlyIdQueue,
    preloading: preloading::Preloading,
    wrong_statuses: status_repair::WrongStatuses,
    /// Whether the config topic's transactional id has been acquired or is being acquired.
    is_transactional_id_requested: bool,
}

/// Cleanups in progress for deleted connectors.
#[derive(Default)]
struct PendingCleanups {
    /// Connectors whose active topics are being removed.
    topics: HashSet<String>,
    /// Sinks whose offset backups (copies of their consumer offsets in the offsets topic) are being removed. The value
    /// says whether another removal pass is needed afterwards.
    offset_backups: HashMap<String, bool>,
}

/// The transactional ids to acquire in advance. They belong to tasks that this worker has claimed, but cannot start
/// until the previous holder's lease expires.
#[derive(Default)]
struct EarlyIdQueue {
    /// Queued units and their claims.
    waiting: VecDeque<(Arc<str>, u64)>,
    /// Number of ids currently being acquired.
    in_flight: usize,
}

impl Herder {
    /// Creates a herder with empty state. `herder_number` is its sequence number within this process, starting at 1.
    pub fn new(
        herder_number: u64,
        shared: HerderShared,
        deps: Arc<Deps>,
        worker: WorkerMailbox,
        address: &Addr<Herder>,
    ) -> Self {
        let worker_id = shared.identity.worker_id.clone();
        let settings = ControlPlaneSettings {
            worker_id: (&*worker_id).into(),
            group_id: deps.config.group_id.as_str().into(),
            fence_ms: deps.config.worker_fence_timeout.as_millis() as u64,
            extension_ms: lease_extension_ms(&deps, &shared),
            isolation_ms: promises::isolation_ms(&deps.config),
            session_ms: deps.config.session_timeout.as_millis() as u64,
            address: Some(shared.identity.listens_at.as_str()).filter(|address| !address.is_empty()).map(Into::into),
            return_delay_ms: deps.config.scheduled_rebalance_max_delay.as_millis() as u64,
            members_max: nodes_max(&worker_id),
            nonce_seed: fastrand::u64(..),
        };

        let mut plane = ControlPlane::new(settings);
        plane.pace_moves(MoveLimits::DEFAULT);
        plane.set_offer(Offer { profile: offer::own_profile(&deps, &worker_id), ..Offer::default() });

        // Reset the metrics left by a previous herder.
        deps.metrics.worker().connectors.store(0, std::sync::atomic::Ordering::Relaxed);
        deps.metrics.forget_all_connectors();
        let (client, on_suspected) = (deps.tls_client.clone(), address.clone().recipient());
        Herder {
            shared,
            plane,
            timer: None,
            stores: None,
            topic_state: TopicState::default(),
            copied_members: CopiedMembers::default(),
            units: RunningUnits::new(herder_number, deps.clone(), worker, address.clone().recipient(), worker_id),
            deps,
            writes: StatusWrites::default(),
            appends: InFlightAppends::default(),
            background: BackgroundWork::default(),
            view: ViewState::default(),
            end_offsets: EndOffsetState::default(),
            end_offsets_error: None,
            forced_shutdown: None,
            warnings: Warnings::default(),
            gossip_state: GossipState::default(),
            peers: PeerConnections::new(client, move |nonce| on_suspected.do_send(gossip_state::PeerSuspected(nonce))),
        }
    }

    /// Passes an event to the control plane, executes the resulting actions and renews the units' leases.
    fn step(&mut self, event: Event, context: &mut Context<Self>) {
        Failpoint::Herder.hit();
        if !self.check_view(context) {
            return;
        }

        let (mut actions, previous_incarnation) = (Vec::new(), self.plane.incarnation());
        self.plane.step(event, lease::now(), &mut actions);
        let evicted_incarnation = previous_incarnation
            .filter(|_| self.plane.incarnation().is_none() && self.shared.shutdown.requested_at().is_none());
        if let Some(incarnation) = evicted_incarnation {
            self.gossip_state.reachability.clear();
            self.view.shared.set_evicted(true);
            tracing::warn!(%incarnation, "this worker was evicted; stopping all units and rejoining once another \
                                          member responds");
        }
        if evicted_incarnation.is_some() || actions.iter().any(actions::is_suspension) {
            self.discard_unsent_records(evicted_incarnation.is_some());
        }
        // A `joined` record among the actions must already have the result.
        self.update_offered_link();
        for action in actions {
            self.execute_action(action, context);
        }
        self.renew_leases();
        self.advance_preloading(context);
        self.set_timer(context);
        self.set_restart_timer(context);
    }

    /// Borrows the units separately from the herder state that they need.
    fn split(&mut self) -> (&mut RunningUnits, UnitContext<'_>) {
        let offsets = self.stores.as_ref().map(|stores| &stores.offsets);
        let config = self.stores.as_ref().map(|stores| &stores.config);
        let topic_resets = self.stores.as_ref().map(|stores| stores.status.topic_resets());
        let (topic_state, plane, writes) = (&self.topic_state, &self.plane, &mut self.writes);
        let unit_context = UnitContext { topic_state, plane, writes, offsets, config, topic_resets };
        (&mut self.units, unit_context)
    }

    fn renew_leases(&self) {
        if self.plane.is_leased(lease::now()) {
            self.deps.metrics.worker().record_lease_renewal();
        }
        self.units.renew_leases(&self.plane);
    }

    fn set_timer(&mut self, context: &mut Context<Self>) {
        let next = self.plane.next_deadline(lease::now());
        reschedule(&mut self.timer, next, context, |herder, context| {
            herder.timer = None;
            herder.step(Event::Tick, context);
        });
    }

    /// Sets the restart timer to the next scheduled restart. Must be called after anything that may schedule or cancel
    /// a restart.
    fn set_restart_timer(&mut self, context: &mut Context<Self>) {
        let next = self.units.restart_schedule.next();
        reschedule(&mut self.units.restart_schedule.timer, next, context, |herder, context| {
            herder.units.restart_schedule.timer = None;
            herder.restart_due_units(lease::now());
            herder.set_restart_timer(context);
        });
    }

    fn restart_due_units(&mut self, now: Millis) {
        let (units, mut unit_context) = self.split();
        units.restart_due_units(now, &mut unit_context);
    }

    /// Applies a new config topic state. Only the listed connectors may have changed.
    fn apply_config_state(&mut self, state: ClusterState, connectors: &[String], context: &mut Context<Self>) {
        let position = state.next_offset();
        let before = std::mem::replace(&mut self.topic_state.state, state);
        let status_partition_count = self.topic_state.status_positions.len();

        let mut changed = wanted::connectors_with_changed_pins(&before, &self.topic_state.state);
        changed.extend(connectors.iter().map(String::as_str));

        let changes = |name| wanted::changes(&before, &self.topic_state.state, name, status_partition_count);
        let changes = changed.into_iter().flat_map(changes).collect();

        self.update_offer();
        if !wanted::have_same_members(&before, &self.topic_state.state) {
            self.topic_state.members = self.copied_members.real_members(&self.topic_state.state);
            self.gossip_state.reachability.retain(&self.topic_state.members);
            self.gossip_state.have_members_changed = true;
            self.update_offered_plugins();
            if let Some(stores) = &self.stores {
                // A newly joined worker may already see, and write to, more partitions than this worker reads.
                stores.status.log().request_partition_check();
            }
        }
        let (members, departures) = (self.topic_state.members.clone(), self.topic_state.state.departures().clone());
        self.step(Event::Folded { position, members, departures, changes }, context);
        let (units, mut unit_context) = self.split();
        for connector in connectors {
            units.apply_connector_change(connector, &mut unit_context);
        }
        self.set_restart_timer(context);
    }

    /// Reports that all records before the current positions have been passed to the control plane.
    fn report_progress(&mut self, context: &mut Context<Self>) {
        self.update_view_age();
        let (config, status) = (self.topic_state.config_position, self.topic_state.status_positions.clone());
        self.step(Event::Progress { config, status }, context);
    }

    /// Advances the shutdown, if one was requested. This is called again whenever an end offset request fails, so that
    /// a broker outage is noticed.
    fn shut_down(&mut self, context: &mut Context<Self>) {
        let Some(requested_at) = self.shared.shutdown.requested_at() else { return };
        if self.stores.is_none() {
            // This herder has not joined, so it runs no units. Unless it is the first herder of the process, an earlier
            // one may have left without releasing its units.
            let stop = match self.units.herder_number {
                1 => StopReason::Requested,
                _ => StopReason::Failed(format!(
                    "the herder crashed, changed its worker id or had to read the internal topics again, and shutdown \
                     was requested before it had rejoined. {UNCLEAN_SHUTDOWN_NOTE}"
                )),
            };
            return self.stop_process(stop, context);
        }
        if self.is_cut_off() && self.forced_shutdown.is_none() {
            // Giving up on the brokers shortens the shutdown deadline, and that cannot be undone. So first give the
            // brokers time to recover.
            let give_up = |herder: &mut Herder, context: &mut Context<Self>| {
                herder.step(Event::Shutdown { deadline: lease::now().plus(HARD_STOP_MARGIN_MS) }, context);
            };
            self.forced_shutdown = Some(context.run_later(SHUTDOWN_OUTAGE_TIMEOUT, give_up));
        }
        if self.deps.registry().java().is_some_and(|java| java.has_running_units()) {
            self.plane.pace_shutdown_until(requested_at.plus(SHUTDOWN_PACING_MS));
        }

        let shutdown_timeout = self.deps.config.task_shutdown_graceful_timeout + BROKER_TIMEOUT;
        self.step(Event::Shutdown { deadline: requested_at.plus(shutdown_timeout.as_millis() as u64) }, context);
    }

    /// Returns whether a broker outage has outlasted the ordinary lease, so that nothing can be written or committed.
    fn is_cut_off(&self) -> bool {
        self.end_offsets_error.is_some() && !self.plane.is_following_log(lease::now())
    }

    /// Stops the process and logs the reason if it is a failure.
    fn stop_process(&mut self, stop: StopReason, context: &mut Context<Self>) {
        if let StopReason::Failed(reason) = &stop {
            tracing::error!(reason, "the worker is stopping because of an error");
        }
        self.shared.stopped.set(stop);
        context.stop();
    }
}

/// Returns the lease extension. It is 0 for a worker without gossip, which keeps the internal topics itself.
fn lease_extension_ms(deps: &Deps, shared: &HerderShared) -> u64 {
    shared.identity.gossip.as_ref().map_or(0, |_| deps.config.lease_extension.as_millis() as u64)
}

/// Reschedules `timer` if its deadline has changed.
fn reschedule(
    timer: &mut Option<(Millis, SpawnHandle)>,
    next: Option<Millis>,
    context: &mut Context<Herder>,
    on_expiry: fn(&mut Herder, &mut Context<Herder>),
) {
    if timer.map(|(deadline, _)| deadline) == next {
        return;
    }
    if let Some((_, handle)) = timer.take() {
        context.cancel_future(handle);
    }
    *timer = next.map(|next| {
        let wait = Duration::from_millis(next.since(lease::now()));
        (next, context.run_later(wait, on_expiry))
    });
}

impl Actor for Herder {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        let shutdown = self.shared.shutdown.clone();
        let requested = async move { shutdown.requested().await };
        context.spawn(requested.into_actor(self).map(|(), herder, context| herder.shut_down(context)));
        // A previous herder may have left the suspended gauge set.
        self.units.update_suspended_metric();
        self.schedule_offset_backups(context);
        context.run_interval(status_repair::INTERVAL, |herder, _| herder.repair_statuses());
        self.follow_plugins(self.deps.plugins.clone(), context);
        self.start_opening(context);
    }
}

impl StreamHandler<ConfigUpdate> for Herder {
    fn handle(&mut self, ConfigUpdate { steps, position }: ConfigUpdate, context: &mut Context<Self>) {
        let (mut changed_connectors, mut liveness_records) = (BTreeSet::new(), Vec::new());
        for ConfigStep { state, connector, liveness, notice } in steps {
            if let Some(notice) = notice {
                self.step(Event::NoticeRead(notice), context);
            }

            self.apply_config_state(state, connector.as_slice(), context);
            changed_connectors.extend(connector);
            liveness_records.extend(liveness);
        }
        for connector in changed_connectors {
            self.units.regenerate_lost_tasks(connector, &self.topic_state);
        }
        self.topic_state.config_position = position;
        self.report_progress(context);
        for liveness in liveness_records {
            self.gossip_state.kafka_replies.observe(liveness, lease::now());
            self.on_liveness_record(liveness, context);
        }
    }

    /// Overrides the default, which would stop the actor. The stream ends only when the herder drops its store.
    fn finished(&mut self, _: &mut Context<Self>) {}
}

impl StreamHandler<StatusUpdate> for Herder {
    fn handle(&mut self, StatusUpdate { changes, positions }: StatusUpdate, context: &mut Context<Self>) {
        self.check_status_gaps(&positions, context);
        if let Some(stores) = &self.stores {
            self.topic_state.statuses = stores.status.snapshot();
        }
        for change in changes {
            if change.is_noop() {
                self.step(Event::WriteCheckRead, context);
            }

            let (unit, parent_connector) = (wanted::unit_name(&change.unit), wanted::connector_of_task(&change.unit));
            let (partition, ownership) = (change.partition, change.ownership);
            self.step(Event::StatusRead { unit, parent_connector, partition, ownership }, context);
        }
        self.topic_state.status_positions = positions;
        self.report_progress(context);
    }

    /// Overrides the default, which would stop the actor. The stream ends only when the herder drops its store.
    fn finished(&mut self, _: &mut Context<Self>) {}
}
