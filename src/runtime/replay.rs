//! Runs the dead letter replays that are requested through the config topic.
//!
//! Task 0 of every sink with a dead letter queue has a *replay host* beside it. For a request, the host starts a second
//! instance of the task that reads the queue. That instance shares the lease of task 0, and task 0 does not end before
//! it. A connector therefore has at most one replay running in the cluster, and the replay moves with the task.
//!
//! The host stores the replay's progress about once a second. It stores only offsets that the instance has committed,
//! and the next host starts from those, so a failover can repeat records but cannot lose one.

mod instance;
mod parent;
mod session;

use std::collections::HashMap;
use std::sync::Arc;

use connect_api::Props;
use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::Instrument;

use crate::plugins::Registry;
use crate::runtime::connector_plugin;
use crate::runtime::deps::Deps;
use crate::runtime::exactly_once::TaskSetRef;
use crate::runtime::lease::Lease;
use crate::runtime::prepared::{PreparedRunner, UnitChannels};
use crate::runtime::task_runner::{self, TaskInputs};
use connect_pipeline::{Control, Failure};
use connect_storage::offset_store::{ConnectorOffsets, OffsetStore};
use connect_storage::replays::RequestedReplay;
use parent::ParentTask;

/// The setting that enables a connector's dead letter queue.
pub const DLQ_TOPIC_SETTING: &str = "errors.deadletterqueue.topic.name";

/// Connector settings that are overridden during a replay. A record that fails again does not block the others, and
/// returns to the queue with its original position in the headers.
pub const REPLAY_OVERRIDES: [(&str, &str); 2] = [("tasks.max", "1"), ("errors.tolerance", "all")];

/// Rejects a sink that would take the replayed records for repetitions, and skip them.
pub(crate) fn check_accepts_old_records(registry: &Registry, config: &Props) -> Result<(), String> {
    let target = connector_plugin::find(registry, config).ok().and_then(|plugin| registry.copy_target(plugin));
    let Some(target) = target.filter(|target| target.applies_changes(config)) else { return Ok(()) };

    Err(format!(
        "{} applies changes only in order, so its dead letters cannot be replayed; copy their tables again",
        target.title()
    ))
}

/// The replay hosts of this worker, by connector. It lets a change to one connector wake only that connector's host.
#[derive(Default)]
pub struct ReplayHosts(Mutex<HashMap<String, Arc<HostSlot>>>);

#[derive(Default)]
struct HostSlot {
    changed: watch::Sender<()>,
    /// Held during a replay. After a panic in task 0, its host may still be stopping when the next one starts.
    turn: tokio::sync::Mutex<()>,
}

impl ReplayHosts {
    /// Makes the connector's host, if it is on this worker, check the config topic again.
    pub fn notify(&self, connector: &str) {
        if let Some(slot) = self.0.lock().get(connector) {
            slot.changed.send_replace(());
        }
    }
}

/// What a host needs to run replays.
struct ReplayHost {
    deps: Arc<Deps>,
    connector: String,
    props: Props,
    connector_props: Props,
    task_set: TaskSetRef,
    /// The worker's offset store.
    store: Arc<dyn OffsetStore>,
    lease: Lease,
    slot: Arc<HostSlot>,
}

/// Prepares a task like [`task_runner::prepare`], and adds a replay host if the task needs one. `store` is the worker's
/// offset store.
pub fn prepare_task(
    inputs: TaskInputs,
    deps: &Arc<Deps>,
    (store, offsets): (&Arc<dyn OffsetStore>, Arc<ConnectorOffsets>),
    lease: &Lease,
    control: Control,
) -> Result<PreparedRunner, Failure> {
    let host = ReplayHost::for_task(&inputs, deps, store, lease);
    let directives = control.directives();
    let prepared = task_runner::prepare(inputs, deps, offsets.clone(), lease, control)?;

    // A replay worker must not change the memos of the connector, which keeps running in the cluster.
    if deps.replay.is_none() {
        crate::runtime::table_store::attach(&prepared, offsets, deps);
    }

    let Some(host) = host.filter(|_| matches!(prepared.channels, UnitChannels::Sink(Some(_)))) else {
        return Ok(prepared);
    };
    let (task, executor) = (prepared.run, deps.executor.clone());
    let (alive, parent) = ParentTask::new(directives, deps.config.task_shutdown_graceful_timeout);
    let run = async move {
        // The host has its own tokio task, because a blocking plugin would keep it from noticing a stop.
        let host = executor.spawn(host.run(parent).in_current_span().boxed());
        let result = task.await;
        drop(alive);
        if let Err(error) = host.await {
            tracing::error!(%error, "the replay host crashed");
        }
        result
    };
    Ok(PreparedRunner { run: Box::pin(run), ..prepared })
}

impl ReplayHost {
    fn for_task(inputs: &TaskInputs, deps: &Arc<Deps>, store: &Arc<dyn OffsetStore>, lease: &Lease) -> Option<Self> {
        let has_queue = inputs.connector_props.get(DLQ_TOPIC_SETTING).is_some_and(|topic| !topic.trim().is_empty());
        if inputs.id.task != 0 || inputs.replay.is_some() || !has_queue {
            return None;
        }
        let (task_set, connector) = (inputs.task_set.clone()?, inputs.id.connector.clone());
        let slot = deps.replay_hosts.0.lock().entry(connector.clone()).or_default().clone();
        Some(ReplayHost {
            deps: deps.clone(),
            connector,
            props: inputs.props.clone(),
            connector_props: inputs.connector_props.clone(),
            task_set,
            store: store.clone(),
            lease: lease.clone(),
            slot,
        })
    }

    /// Runs each requested replay, until task 0 stops.
    async fn run(self, mut parent: ParentTask) {
        let (mut changed, mut handled) = (self.slot.changed.subscribe(), None);
        while !parent.is_stopping() {
            let request = self.request();
            // A withdrawn request comes back if a concurrent pause repeats it.
            handled = handled.filter(|_| request.is_some());
            match request.filter(|request| Some(&request.id) != handled.as_ref() && self.is_up_to_date()) {
                Some(request) => {
                    handled = Some(request.id.clone());
                    // Boxed, because thousands of hosts may be idle.
                    Box::pin(session::run(&self, request, &mut parent)).await;
                }
                None => tokio::select! {
                    _ = changed.changed() => {}
                    () = parent.changed() => {}
                },
            }
        }
    }

    /// Returns the connector's replay request, unless it was cancelled.
    fn request(&self) -> Option<RequestedReplay> {
        let state = self.task_set.state();
        Some(state.replay(&self.connector)?.value.request.clone()).filter(|request| !request.is_cancelled)
    }

    /// Returns whether this task has the connector's latest configuration. Users fix a setting and replay right away,
    /// and the task that is about to be replaced would reject the records again.
    fn is_up_to_date(&self) -> bool {
        let state = self.task_set.state();
        state.task_set(&self.connector).zip(state.connector(&self.connector)).is_some_and(|(set, connector)| {
            set.commit_offset == self.task_set.commit_offset() && set.applied == Some(connector.fingerprint)
        })
    }
}

impl Drop for ReplayHost {
    fn drop(&mut self) {
        let mut hosts = self.deps.replay_hosts.0.lock();
        // References are only created under the lock. These two are the map's and this host's.
        if Arc::strong_count(&self.slot) == 2 {
            hosts.remove(&self.connector);
        }
    }
}
