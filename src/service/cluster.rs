//! Implements the cluster operations: health, the cluster view, manual evictions, and identity and reachability
//! requests from other workers.

use super::ConnectService;
use super::context::{BROKER_TIMEOUT, RequestContext};
use super::errors::{log_error, write_error};
use crate::actors::queries::{GetClusterView, GetHealth, GetIdentity, GetIncarnation, UnitsPage};
use crate::peers::probe;
use crate::peers::probe::{IndirectProbeResponse, WorkerIdentity};
use crate::service::herder_query::query_herder;
use crate::service::{HerderError, HerderResult};
use connect_cluster::{Incarnation, Nonce};
use connect_rest_model::{ClusterView, EvictedWorker};
use connect_storage::config_store::{ConfigStore, NotEvicted};
use connect_storage::topic_log::CheckedWriteError;

/// The maximum number of concurrent probes on behalf of other workers. Further requests are rejected, and the
/// requesting worker proceeds without this worker's result.
pub(crate) const INDIRECT_PROBES_MAX: usize = 64;

/// The eviction reason, stored in a header of the member's tombstone.
const MANUAL_EVICTION_REASON: &str = "asked for by an operator";

impl ConnectService {
    /// Checks the herder's health. Until the internal topics have been read, returns `Unavailable` with the reason.
    pub(super) async fn check_health(&self) -> HerderResult<String> {
        let context = self.context()?;
        let message = query_herder(&context.stores.herder, GetHealth).await?.map_err(HerderError::Unavailable)?;
        Ok(context.with_history_warning(message))
    }

    /// Returns this process's identity, which is available even before it joins the cluster. While the herder is
    /// restarting, this waits for the new herder.
    pub(super) async fn own_identity(&self) -> HerderResult<WorkerIdentity> {
        let mut herder_state = self.herder_state.clone();
        let wait_result = herder_state.wait_for(|state| state.herder.is_some()).await.map(|state| state.herder.clone());
        // The watch channel closes when the worker has shut down.
        let herder =
            wait_result.ok().flatten().ok_or_else(|| HerderError::Unavailable("the worker is stopping".into()))?;
        query_herder(&herder, GetIdentity).await
    }

    /// Probes a member on behalf of a worker that could not reach it.
    ///
    /// Only a known member with the given nonce is probed, and only at the address in its member record, so callers
    /// cannot make this worker contact arbitrary addresses. The request is not passed on to further workers.
    pub(super) async fn probe_member(&self, worker: &str, nonce: u64) -> HerderResult<IndirectProbeResponse> {
        let (context, nonce) = (self.context()?, Nonce(nonce));
        let member = context.state.member(worker).filter(|member| member.record.nonce == nonce).ok_or_else(|| {
            HerderError::NotFound(format!("this worker has no record of {worker:?} joining with this nonce"))
        })?;
        let _permit = self.probes.try_acquire().map_err(|_| {
            HerderError::Unavailable(format!(
                "this worker is already running {INDIRECT_PROBES_MAX} probes; try again later"
            ))
        })?;
        Ok(IndirectProbeResponse {
            reaches: probe::is_alive(&self.deps.tls_client, &member.record.rest_url, nonce).await,
        })
    }
}

impl RequestContext {
    pub(super) async fn cluster(&self, page: Option<UnitsPage>) -> HerderResult<ClusterView> {
        query_herder(&self.stores.herder, GetClusterView(page)).await
    }

    /// Evicts the current incarnation of another worker by writing its tombstone. Liveness is not checked, because a
    /// live worker simply rejoins.
    pub(super) async fn evict(&self, worker: String) -> HerderResult<EvictedWorker> {
        let own_id = &*self.stores.worker_id;
        if worker == own_id {
            let message = format!(
                "{own_id} cannot evict itself; send the request to another worker, or stop this one with SIGTERM"
            );
            return Err(HerderError::Conflict(message));
        }
        let own_incarnation = query_herder(&self.stores.herder, GetIncarnation).await?.ok_or_else(not_a_member)?;
        let victim_incarnation = find_member(&self.stores.config, &worker).await?;
        let written = self
            .stores
            .config
            .evict((own_id, own_incarnation), (&worker, victim_incarnation), MANUAL_EVICTION_REASON)
            .await;
        written.map_err(|error| eviction_error(error, &worker))?;
        Ok(EvictedWorker { worker_id: worker, incarnation: victim_incarnation.0 })
    }
}

/// Returns the current incarnation of a member. Reads the config topic to the end before reporting that the member does
/// not exist.
async fn find_member(store: &ConfigStore, worker: &str) -> HerderResult<Incarnation> {
    let find = || store.snapshot().member(worker).map(|member| member.incarnation());
    if let Some(incarnation) = find() {
        return Ok(incarnation);
    }
    store.log().read_to_end(BROKER_TIMEOUT).await.map_err(|error| log_error(&error))?;
    find().ok_or_else(|| {
        HerderError::NotFound(format!("there is no member {worker:?}; GET /cluster lists the members with their ids"))
    })
}

fn not_a_member() -> HerderError {
    HerderError::Unavailable(
        "this worker is not currently a cluster member; use another worker, or try again later".into(),
    )
}

fn eviction_error(error: CheckedWriteError<NotEvicted>, worker: &str) -> HerderError {
    match error {
        CheckedWriteError::Rejected(NotEvicted::VictimGone) => HerderError::Conflict(format!(
            "{worker} has left, rejoined or been evicted by another worker in the meantime"
        )),
        CheckedWriteError::Rejected(NotEvicted::EvictorGone) => not_a_member(),
        error => write_error(error),
    }
}

#[cfg(test)]
mod tests {
    use connect_storage::topic_log::LogError;

    use super::*;

    #[test]
    fn eviction_failures_map_to_distinct_errors() {
        let rejected = |reason| eviction_error(CheckedWriteError::Rejected(reason), "x:1");
        assert!(matches!(rejected(NotEvicted::VictimGone), HerderError::Conflict(_)));
        assert!(matches!(rejected(NotEvicted::EvictorGone), HerderError::Unavailable(_)));
        let lost = LogError::Lost { topic: "configs".into(), reason: "on purpose".into() };
        assert!(matches!(eviction_error(CheckedWriteError::Unknown(lost), "x:1"), HerderError::Internal(_)));
    }
}
