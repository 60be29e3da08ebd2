//! Measures the age of database copies, turns the requests of their sinks into copy requests, and schedules their
//! checks.
//!
//! Each task of a copy has a *tracker* on its worker. Trackers exchange small records through the offset store, so
//! workers need no connections to each other. `docs/internals/copies.md` describes the steps.

mod age;
mod checker;
mod checkpoints;
mod forwarding;
mod open_requests;
mod publishing;
mod repairs;
mod restored_store;
mod sink;
mod sink_requests;
mod source;
mod store;
mod task_progress;
mod warning;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use connect_api::Condition;
use connect_config::connector::verification::INTERVAL;
use connect_metrics::TaskMetrics;
use connect_storage::status_records::{UnitId, UnitState};
use futures_util::FutureExt;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::Instrument;

use self::checker::{Checker, RoundPermits, WantingSources};
pub(in crate::service) use self::publishing::{PublishBackoff, PublishQuery};
pub(in crate::service::copies) use self::repairs::open_repairs;
use self::sink::SinkTracker;
use self::source::SourceTracker;
use self::store::TaskKey;
use self::warning::FailureWarning;
use crate::service::ConnectService;
use crate::service::copies::CopyContext;

/// How often the connectors are scanned for tasks to follow.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);

/// The time between two steps of a tracker grows with the number of its tables, as their cost does.
const STEP_INTERVAL: Duration = Duration::from_millis(250);
const STEP_INTERVAL_PER_TABLE: Duration = Duration::from_micros(250);

const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// How long a tracker may fail before the health says so.
const FAILURE_TOLERANCE: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq)]
enum CopyRole {
    Source { states_positions: bool, copies_automatically: bool },
    Sink,
}

impl CopyRole {
    /// A copy without positions works without trackers, so it stays healthy. Its sink has none.
    fn tracker_failure(self, message: String) -> Condition {
        match self {
            CopyRole::Source { states_positions: false, .. } => Condition::info(message),
            _ => Condition::warning(message),
        }
    }
}

/// The connectors that can be the sink of a copy, with the offsets of their configurations.
type Targets = BTreeMap<String, i64>;

/// One run of a task on this worker.
#[derive(Clone)]
struct LocalTask {
    key: TaskKey,
    metrics: Arc<TaskMetrics>,
    config_offset: i64,
}

trait Tracker: Send + 'static {
    fn step(&mut self, context: &CopyContext) -> impl Future<Output = anyhow::Result<()>> + Send;

    fn table_count(&self) -> usize;
}

/// The trackers of a worker.
#[derive(Default)]
struct Trackers {
    /// By the offset of a connector's configuration.
    roles: HashMap<i64, Option<CopyRole>>,
    targets: watch::Sender<Targets>,
    wanting_sources: watch::Sender<WantingSources>,
    /// Dropping a set stops its work.
    running: BTreeMap<(TaskKey, Duty), (LocalTask, JoinSet<()>)>,
    permits: RoundPermits,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Duty {
    Follow,
    Verify,
    CheckWanted,
}

impl ConnectService {
    /// Starts and stops trackers until the worker stops.
    pub async fn follow_copies(self) {
        let mut trackers = Trackers::default();

        loop {
            sleep(SCAN_INTERVAL).await;
            let Ok(context) = self.copy_context() else { continue };

            trackers.update(&self, &context);

            if let Err(error) = store::prune(&context).await {
                tracing::debug!(%error, "failed to remove the progress of deleted connectors; retrying");
            }
        }
    }

    async fn keep_following(self, task: LocalTask, role: CopyRole, mut tracker: impl Tracker) {
        let mut warning = FailureWarning::new(&task, "tracker", FAILURE_TOLERANCE);

        loop {
            let result = match self.copy_context() {
                Ok(context) if context.runs_here(&task.key) => tracker.step(&context).await,
                _ => Ok(()),
            };

            if let Err(error) = &result {
                warning.fail(role.tracker_failure(format!(
                    "cannot follow the progress of the copy, so its age and automatic copies are delayed: {error}"
                )));
                sleep(RETRY_INTERVAL).await;
            } else {
                warning.clear();
            }

            sleep(STEP_INTERVAL + STEP_INTERVAL_PER_TABLE * tracker.table_count() as u32).await;
        }
    }
}

impl Trackers {
    fn update(&mut self, service: &ConnectService, context: &CopyContext) {
        let connectors = self.find_connectors(context);

        let sinks = connectors.iter().filter(|(.., role)| *role == CopyRole::Sink);
        self.targets.send_replace(sinks.map(|(name, offset, _)| ((*name).to_owned(), *offset)).collect());

        let sources = connectors.iter().filter(|(.., role)| *role != CopyRole::Sink);
        let wanted = sources.map(|(name, ..)| ((*name).to_owned(), context.wanted_checks(name)));
        self.wanting_sources.send_replace(wanted.filter(|(_, tables)| !tables.is_empty()).collect());

        let progress = context.copy_progress();
        let mut earlier = std::mem::take(&mut self.running);

        for (name, config_offset, role) in connectors {
            let is_followed = role != CopyRole::Sink || !progress.sources_of(name).is_empty();
            let is_verified = role == CopyRole::Sink
                && context.state.connector(name).is_some_and(|entry| entry.config.get(INTERVAL).is_some());
            let may_be_wanted = role == CopyRole::Sink && !self.wanting_sources.borrow().is_empty();

            for (number, metrics) in context.deps.metrics.tasks_of(name) {
                let task = LocalTask { key: (name.to_owned(), number), metrics, config_offset };
                let duties = [
                    is_followed.then_some(Duty::Follow),
                    (is_verified && number == 0).then_some(Duty::Verify),
                    (may_be_wanted && number == 0).then_some(Duty::CheckWanted),
                ];

                for duty in duties.into_iter().flatten() {
                    let key = (task.key.clone(), duty);
                    let current = earlier.remove(&key).filter(|(known, _)| {
                        Arc::ptr_eq(&known.metrics, &task.metrics) && known.config_offset == config_offset
                    });

                    let work =
                        current.unwrap_or_else(|| (task.clone(), self.start(service.clone(), &task, role, duty)));
                    self.running.insert(key, work);
                }
            }
        }
    }

    fn find_connectors<'a>(&mut self, context: &'a CopyContext) -> Vec<(&'a str, i64, CopyRole)> {
        let known = std::mem::take(&mut self.roles);
        let mut connectors = Vec::new();

        for (name, entry) in context.state.connectors() {
            let role = known.get(&entry.offset).copied().unwrap_or_else(|| context.copy_role(name));

            self.roles.insert(entry.offset, role);
            connectors.extend(role.map(|role| (name, entry.offset, role)));
        }
        connectors
    }

    fn start(&self, service: ConnectService, task: &LocalTask, role: CopyRole, duty: Duty) -> JoinSet<()> {
        let span = tracing::error_span!("connector", connector = task.key.0);
        let checker = |service| Checker { service, task: task.clone(), permits: self.permits.clone() };

        let following = match role {
            _ if duty == Duty::Verify => checker(service).run().boxed(),
            _ if duty == Duty::CheckWanted => checker(service).run_wanted(self.wanting_sources.subscribe()).boxed(),
            CopyRole::Sink => service.keep_following(task.clone(), role, SinkTracker::new(task.clone())).boxed(),
            CopyRole::Source { states_positions, copies_automatically } => {
                let forwarder =
                    forwarding::Forwarder::new(task.clone(), copies_automatically, self.targets.subscribe());
                let tracker = SourceTracker::new(task.clone(), states_positions, forwarder);

                service.keep_following(task.clone(), role, tracker).boxed()
            }
        };

        JoinSet::from_iter([following.instrument(span)])
    }
}

impl CopyContext {
    fn copy_role(&self, name: &str) -> Option<CopyRole> {
        let Some(source) = self.copy_source(name) else { return self.copy_target(name).map(|_| CopyRole::Sink) };

        let config = self.stored_settings(name)?;
        let states_positions = source.states_positions(&config);
        let copies_automatically = source.copies_automatically(&config);

        (states_positions || copies_automatically)
            .then_some(CopyRole::Source { states_positions, copies_automatically })
    }

    /// Returns whether a source lets its tables be repaired without a user's request.
    fn repairs_from(&self, source: &str) -> bool {
        matches!(self.copy_role(source), Some(CopyRole::Source { copies_automatically: true, .. }))
    }

    /// A team that may only read a topic must not put load on another team's database.
    fn may_load(&self, sink: &str, source: &str) -> bool {
        let team_of = |connector: &str| self.deps.config.teams.of(connector).map(|team| &team.name);

        team_of(sink).is_none_or(|team| team_of(source) == Some(team))
    }

    fn runs_here(&self, (connector, task): &TaskKey) -> bool {
        let status = self.statuses.unit(&UnitId::Task(connector.clone(), *task));

        status
            .is_some_and(|it| it.reported.state == UnitState::Running && it.reported.worker_id == self.stores.worker_id)
    }

    /// A stopped connector has no tasks, but the progress of its first one still gives it an age.
    fn followed_task_count(&self, connector: &str) -> u32 {
        self.state.task_set(connector).map_or(0, |set| set.configs.len() as u32).max(1)
    }
}
