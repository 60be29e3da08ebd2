//! Acquires the transactional ids of source tasks early. After this worker claims a task, it must wait for the previous
//! holder's lease to expire before it starts the task. Acquiring the id during that wait fences the previous holder's
//! producer sooner. See [`exactly_once`].

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use connect_api::Props;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use super::{Herder, wanted};
use crate::plugins::PluginFactory;
use crate::runtime::connector_plugin;
use crate::runtime::deps::Deps;
use crate::runtime::exactly_once::{self, TaskSetRef};
use crate::runtime::lease;
use crate::runtime::limits;
use connect_config::providers::SecretScope;
use connect_pipeline::InitTransactionsError;
use connect_rest_model::ConnectorTaskId;
use connect_storage::config_records::TargetState;
use connect_storage::records::non_null_settings;
use connect_storage::status_records::UnitId;

/// Maximum number of ids acquired concurrently. A dead worker may leave hundreds, and each needs a temporary client.
const MAX_CONCURRENT: usize = 32;

/// The id is not acquired early if the task may start in less than this time. Creating a client and aborting a
/// transaction takes about this long.
const MIN_REMAINING_MS: u64 = 50;

impl Herder {
    /// Queues the early id acquisition for a unit that is claimed but is not allowed to start yet.
    pub(super) fn prepare_unit(&mut self, unit: Arc<str>, claim: u64, context: &mut Context<Self>) {
        let (state, id) = (&self.topic_state.state, wanted::parse_unit_name(&unit));
        let settings = state.connector(id.connector()).map(|connector| non_null_settings(&connector.config));

        // A source that is fenced by default has a task count record if it has got transactions.
        if settings.is_some_and(|settings| self.deps.config.is_exactly_once(&settings))
            || state.task_count_record(id.connector()).is_some() && !state.is_fencing_pending(id.connector())
        {
            self.background.early_ids.waiting.push_back((unit, claim));
            self.acquire_early_ids(context);
        }
    }

    /// Acquires queued ids up to the concurrency limit. A task that starts while still queued acquires its id as usual.
    fn acquire_early_ids(&mut self, context: &mut Context<Self>) {
        while self.background.early_ids.in_flight < MAX_CONCURRENT
            && let Some((unit, claim)) = self.background.early_ids.waiting.pop_front()
        {
            // Another worker may have claimed the unit in the meantime, or this worker may be leaving.
            let remaining = self
                .plane
                .remaining_takeover_wait(&unit, claim, lease::now())
                .filter(|remaining| *remaining >= MIN_REMAINING_MS);
            let Some(acquisition) =
                remaining.and_then(|remaining| self.acquire_early_id(&wanted::parse_unit_name(&unit), remaining))
            else {
                continue;
            };
            self.background.early_ids.in_flight += 1;
            context.spawn(acquisition.into_actor(self).map(|_, herder, context| {
                herder.background.early_ids.in_flight -= 1;
                herder.acquire_early_ids(context);
            }));
        }
    }

    /// Starts acquiring the id of a source task that is supposed to run. Returns `None` for any other unit.
    fn acquire_early_id(&self, unit: &UnitId, remaining_ms: u64) -> Option<JoinHandle<()>> {
        let (UnitId::Task(connector, task), Some(stores)) = (unit, &self.stores) else { return None };
        let state = &self.topic_state.state;
        let settings = non_null_settings(&state.connector(connector)?.config);
        let registry = self.deps.registry();
        let plugin = connector_plugin::find(&registry, &settings).ok()?;
        if !matches!(plugin.factory, PluginFactory::Source(..)) || state.target_state(connector) != TargetState::Started
        {
            return None;
        }
        let task_set = TaskSetRef::new(stores.config.clone(), state.task_set(connector)?.commit_offset);
        let id = ConnectorTaskId { connector: connector.clone(), task: *task };
        let deadline = Instant::now() + Duration::from_millis(remaining_ms);
        let acquisition = acquire_id(self.deps.clone(), id, settings, task_set, deadline);
        Some(self.deps.executor.spawn(SecretScope::for_connector(connector).wrap(acquisition)))
    }
}

/// Tries to acquire a task's id before `deadline`, which is the time at which the task may start. A later attempt could
/// fence the running task. On failure, the task acquires the id itself.
async fn acquire_id(deps: Arc<Deps>, id: ConnectorTaskId, settings: Props, task_set: TaskSetRef, deadline: Instant) {
    let acquisition = async {
        let values = limits::resolve(&deps, &id.connector, settings).await;
        let values = values.map_err(|error| InitTransactionsError::transient(error.to_string()))?;
        let remaining = deadline.saturating_duration_since(Instant::now());
        exactly_once::fence_early(&deps, &id, values.settings(), task_set, remaining).await
    };
    let timed_out = |_| Err(InitTransactionsError::transient("timed out"));
    if let Err(InitTransactionsError { reason, .. }) = timeout_at(deadline, acquisition).await.unwrap_or_else(timed_out)
    {
        let ConnectorTaskId { connector, task } = &id;
        tracing::debug!(
            connector,
            task,
            reason,
            "could not acquire the transactional id early; the task will acquire it when it starts"
        );
    }
}
