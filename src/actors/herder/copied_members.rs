//! Removes members whose records were copied from another Kafka cluster, as in a migration or a recovery drill. Their
//! workers may be alive and respond to probes, but they follow the original topics and would never run a unit here.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;

use super::{Herder, wanted};
use connect_cluster::{Incarnation, Member};
use connect_storage::ClusterState;
use connect_storage::topic_log::CheckedWriteError;

/// The eviction reason, stored in a header of the member's tombstone.
const REASON: &str = "its record was copied from another Kafka cluster or topic";

const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The copied members among the records that existed at startup, with the offsets of their records. A worker that
/// writes a record later evidently uses this topic.
#[derive(Default)]
pub(super) struct CopiedMembers(Vec<(Arc<str>, Incarnation, i64)>);

impl CopiedMembers {
    pub(super) fn find(state: &ClusterState, own_origin: &str) -> Self {
        let is_copied = |origin: &str| !origin.is_empty() && origin != own_origin;
        let copied = state.members().filter(|(_, member)| is_copied(&member.record.origin));

        CopiedMembers(copied.map(|(id, member)| (id.into(), member.incarnation(), member.offset)).collect())
    }

    /// Returns the members of this cluster.
    pub(super) fn real_members(&self, state: &ClusterState) -> Arc<[Member]> {
        wanted::members(state, |offset| self.0.iter().all(|(_, _, copied_at)| *copied_at != offset))
    }

    /// Returns their incarnations, none of which has ever run a unit here.
    pub(super) fn incarnations(&self) -> impl Iterator<Item = Incarnation> {
        self.0.iter().map(|(_, incarnation, _)| *incarnation)
    }
}

impl Herder {
    /// Identifies the config topic that this worker uses.
    pub(super) fn origin(&self) -> String {
        let cluster_id = self.stores.as_ref().map_or("", |stores| &*stores.cluster_id);

        format!("{cluster_id}/{}", self.deps.config.config_storage.name)
    }

    pub(super) fn remove_copied_members(&self, context: &mut Context<Self>) {
        let Some(config) = self.stores.as_ref().map(|stores| stores.config.clone()) else { return };
        let (own_id, copied) = (self.shared.identity.worker_id.clone(), self.copied_members.0.clone());

        let remove = async move {
            for (worker, incarnation, offset) in copied {
                while config.snapshot().member(&worker).is_some_and(|member| member.offset == offset) {
                    match config.evict((&own_id, None), (&worker, incarnation), REASON).await {
                        Ok(()) => tracing::warn!(worker = &*worker, %incarnation, "removed a member: {REASON}"),
                        Err(CheckedWriteError::Rejected(_)) => break,
                        Err(error) => {
                            tracing::debug!(worker = &*worker, %error, "failed to remove a copied member; retrying");
                            tokio::time::sleep(RETRY_INTERVAL).await;
                        }
                    }
                }
            }
        };

        context.spawn(remove.into_actor(self));
    }
}
