//! Requests and cancels replays, and reports their progress. The holder of the connector's task 0 runs them; see
//! [`crate::runtime::replay`].

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::runtime::replay::DLQ_TOPIC_SETTING;
use crate::service::context::BROKER_TIMEOUT;
use crate::service::errors::{catch_up_error, checked_write_error, connector_not_found, execution_error};
use crate::service::outage::read_from_kafka;
use crate::service::writes::require_connector;
use crate::service::{HerderError, HerderResult, RequestContext};
use connect_history::Action;
use connect_rest_model::{ReplayRequest, ReplayResponse, ReplayState, ReplayStatus};
use connect_storage::ClusterState;
use connect_storage::cluster_state::ConnectorEntry;
use connect_storage::config_records::TargetState;
use connect_storage::records::non_null_settings;
use connect_storage::replays::{self, ReplayOutcome, ReplayProgress, RequestedReplay};
use connect_storage::status_records::{UnitId, UnitState};

/// How long a cancellation waits for the final numbers of a running replay.
const CANCEL_WAIT: Duration = Duration::from_secs(5);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl RequestContext {
    pub(in crate::service) async fn replay(
        &self,
        name: &str,
        request: ReplayRequest,
        is_dry_run: bool,
    ) -> HerderResult<ReplayResponse> {
        self.find_or_catch_up(|state, _| require_connector(state, name)).await?;
        let state = self.stores.config.snapshot();
        let config = non_null_settings(&state.connector(name).ok_or_else(|| connector_not_found(name))?.config);
        let previous = state.replay(name).map(|entry| entry.value.request.id.clone());
        let (requested, mut response) = self.plan_replay(name, config, &request).await?;
        if is_dry_run || (response.records == 0 && !response.estimated) {
            return Ok(response);
        }
        let entry = self.begin_entry().await?;
        let connector = name.to_owned();
        let check = move |state: &ClusterState| {
            require_started(state, &connector)?;
            let is_unchanged = state.replay(&connector).map(|entry| &entry.value.request.id) == previous.as_ref();
            if is_unchanged { Ok(()) } else { Err(already_replaying(&connector)) }
        };
        self.write_request(name, requested.clone(), check).await?;
        let left_out = Some(response.left_out).filter(|it| *it > 0).map(|it| format!(", leaving out {it}"));
        let summary = format!("replayed {} dead letters{}", response.records, left_out.unwrap_or_default());
        entry.record(name, Action::Replayed, &summary).await;
        response.replay = replay_status(Some(&requested), None, self.task_zero(name));
        Ok(response)
    }

    /// Adds `request` to the connector's target state record, if `check` accepts the state.
    async fn write_request(
        &self,
        name: &str,
        request: RequestedReplay,
        check: impl Fn(&ClusterState) -> HerderResult<()> + Send + 'static,
    ) -> HerderResult<()> {
        let connector = name.to_owned();
        let build = move |state: &ClusterState| {
            check(state)?;
            Ok(vec![request.record(&connector, state.target_state(&connector))])
        };
        let offsets = self.stores.config.put_for_connector(name, build).await.map_err(checked_write_error)?;
        // Pausing and resuming take no lock, so such a record may have arrived between the check and the write.
        let state = self.stores.config.snapshot();
        match state.replay(name).filter(|entry| offsets.contains(&entry.offset)).map(|it| it.value.previous_state) {
            Some(previous) if previous != state.target_state(name) => {
                self.set_target_state(name.into(), previous).await
            }
            _ => Ok(()),
        }
    }

    pub(in crate::service) async fn cancel_replay(&self, name: &str) -> HerderResult<ReplayStatus> {
        let status = self.replay_progress(name).await?;
        let requested = self.stores.config.snapshot().replay(name).map(|entry| entry.value.request.clone());
        let Some(requested) = requested.filter(|it| it.id == status.id && !status.state.is_final()) else {
            return Ok(status);
        };
        let entry = self.begin_entry().await?;
        let (connector, id) = (name.to_owned(), status.id.clone());
        let check = move |state: &ClusterState| match state.replay(&connector) {
            Some(entry) if entry.value.request.id == id => Ok(()),
            _ => Err(HerderError::Conflict(format!("the replay of connector {connector} has changed; try again"))),
        };
        self.write_request(name, RequestedReplay { is_cancelled: true, ..requested }, check).await?;
        entry.record(name, Action::Replayed, "cancelled the replay of dead letters").await;
        let deadline = Instant::now() + CANCEL_WAIT;
        while status.state == ReplayState::Running
            && Instant::now() < deadline
            && self.stored_progress(name).await?.is_some_and(|progress| progress.outcome.is_none())
        {
            sleep(POLL_INTERVAL).await;
        }
        self.replay_progress(name).await
    }

    pub(in crate::service) async fn replay_progress(&self, name: &str) -> HerderResult<ReplayStatus> {
        self.find_or_catch_up(|state, _| require_connector(state, name)).await?;
        let never = || HerderError::NotFound(format!("no replay has been requested for connector {name}"));
        self.latest_replay(name).await?.ok_or_else(never)
    }

    pub(super) async fn latest_replay(&self, name: &str) -> HerderResult<Option<ReplayStatus>> {
        let progress = self.stored_progress(name).await?;
        // The progress may belong to a request that this worker has not read yet, and would then look withdrawn.
        let is_requested = |state: &ClusterState, progress: &ReplayProgress| {
            progress.outcome.is_some()
                || state.replay(name).is_some_and(|it| it.value.request.id == progress.request.id)
        };
        if progress.as_ref().is_some_and(|progress| !is_requested(&self.stores.config.snapshot(), progress)) {
            let read = self.stores.config.log().read_to_end(BROKER_TIMEOUT).await;
            read.map_err(|error| catch_up_error(&error))?;
        }
        let state = self.stores.config.snapshot();
        Ok(replay_status(state.replay(name).map(|entry| &entry.value.request), progress, self.task_zero(name)))
    }

    async fn stored_progress(&self, name: &str) -> HerderResult<Option<ReplayProgress>> {
        let read = async {
            replays::progress(&*self.stores.offsets, name).await.map_err(|error| {
                execution_error(format!("the progress of the replay could not be read: {error}"), error.is_retriable())
            })
        };
        read_from_kafka(&self.deps, Box::pin(read)).await
    }

    /// Returns the worker that runs task 0, or the reason why no worker can run a replay now.
    fn task_zero(&self, name: &str) -> Result<String, String> {
        let statuses = self.stores.status.snapshot();
        let status = &statuses.unit(&UnitId::Task(name.to_owned(), 0)).ok_or("task 0 has not started")?.reported;
        let worker = status.worker_id.to_string();
        if status.state != UnitState::Running {
            return Err(format!("task 0 is {}", status.state.as_str()));
        }
        let fingerprint = self.state.connector(name).map(|connector| connector.fingerprint);
        if self.state.task_set(name).is_none_or(|set| set.applied != fingerprint) {
            return Err("task 0 does not have the connector's latest configuration yet".into());
        }
        if self.state.connector(name).is_some_and(|connector| queue_of(connector).is_none()) {
            return Err(format!("{DLQ_TOPIC_SETTING} is no longer set; set it again, or cancel the replay"));
        }
        match self.state.member(&worker) {
            None => Err(format!("task 0 is moving away from {worker}")),
            Some(_) => Ok(worker),
        }
    }
}

/// Returns the unresolved name of a connector's queue.
pub(super) fn queue_of(connector: &ConnectorEntry) -> Option<&str> {
    Some(connector.config.get(DLQ_TOPIC_SETTING)?.as_deref()?.trim()).filter(|queue| !queue.is_empty())
}

/// Combines the request in the config topic with the stored progress, which may belong to an earlier request.
fn replay_status(
    requested: Option<&RequestedReplay>,
    progress: Option<ReplayProgress>,
    task_zero: Result<String, String>,
) -> Option<ReplayStatus> {
    let progress = progress.filter(|progress| requested.is_none_or(|requested| requested.id == progress.request.id));
    let request = requested.or(progress.as_ref().map(|progress| &progress.request))?;
    let reason = progress.as_ref().and_then(|progress| progress.reason.clone());
    let (state, reason, worker_id) = match (progress.as_ref().map(|progress| progress.outcome), task_zero) {
        (Some(Some(ReplayOutcome::Completed)), _) => (ReplayState::Completed, None, None),
        (Some(Some(ReplayOutcome::Failed)), _) => (ReplayState::Failed, reason, None),
        (Some(Some(ReplayOutcome::Cancelled)), _) => (ReplayState::Cancelled, None, None),
        _ if requested.is_none_or(|requested| requested.is_cancelled) => (ReplayState::Cancelled, None, None),
        (_, Err(reason)) => (ReplayState::Waiting, Some(reason), None),
        (None, Ok(worker)) => (ReplayState::Waiting, None, Some(worker)),
        (Some(None), Ok(worker)) => (ReplayState::Running, reason, Some(worker)),
    };
    let counts = progress.as_ref().map(|progress| progress.counts).unwrap_or_default();
    Some(ReplayStatus {
        id: request.id.clone(),
        state,
        reason,
        worker_id,
        requested_ms: request.requested_ms,
        updated_ms: progress.as_ref().map(|progress| progress.updated_ms),
        records: request.records,
        written: counts.written,
        rejected: counts.rejected,
        duplicates: counts.duplicates,
    })
}

/// Fails unless the connector exists and is neither paused nor stopped.
pub(in crate::service) fn require_started(state: &ClusterState, name: &str) -> HerderResult<()> {
    require_connector(state, name)?;
    match state.target_state(name) {
        TargetState::Started => Ok(()),
        other => Err(HerderError::Conflict(format!("Connector {name} is {}; resume it first", other.as_str()))),
    }
}

pub(super) fn already_replaying(name: &str) -> HerderError {
    HerderError::Conflict(format!(
        "Connector {name} is already replaying its dead letters; wait for that replay or cancel it"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_follows_from_the_request_the_progress_and_task_zero() {
        use ReplayState::{Cancelled, Completed, Running, Waiting};
        let request = |id: &str, is_cancelled| RequestedReplay { id: id.into(), is_cancelled, ..Default::default() };
        let progress =
            |id, outcome| Some(ReplayProgress { request: request(id, false), outcome, ..Default::default() });
        let (active, cancelled, done) = (request("b", false), request("b", true), Some(ReplayOutcome::Completed));
        for (requested, progress, is_running, expected) in [
            (None, None, true, None),
            (Some(&active), None, true, Some(Waiting)),
            (Some(&active), progress("a", done), true, Some(Waiting)),
            (Some(&active), progress("b", None), true, Some(Running)),
            (Some(&active), progress("b", None), false, Some(Waiting)),
            (Some(&active), progress("b", done), false, Some(Completed)),
            (Some(&cancelled), None, true, Some(Cancelled)),
            (Some(&cancelled), progress("b", done), true, Some(Completed)),
            (None, progress("b", None), true, Some(Cancelled)),
        ] {
            let task_zero = if is_running { Ok("a:1".into()) } else { Err("task 0 is PAUSED".into()) };
            let status = replay_status(requested, progress.clone(), task_zero);
            assert_eq!(status.map(|status| status.state), expected, "{requested:?} {progress:?}");
        }
    }
}
