//! Accesses a sink's topics and group on behalf of a request, with the sink's login and within its limits.

use std::collections::BTreeMap;
use std::sync::Arc;

use connect_api::{ConnectError, Props};

use super::errors::redact_secrets;
use super::{HerderError, HerderResult, RequestContext};
use crate::runtime::clients::writes_to_other_cluster;
use crate::runtime::connector_logins::{GroupUser, cluster_of, group_clients, queue_clients, queue_cluster};
use crate::runtime::limits::{TopicLimits, TopicUse};
use connect_backend::{Backend, BackendError};
use connect_config::ClientKind;
use connect_pipeline::TopicSubscription;
use connect_storage::sink_positions::GroupClients;

impl RequestContext {
    /// Returns the cluster as the consumer of a connector with these resolved settings sees it.
    pub(super) fn consumer_backend(&self, connector: &Props) -> HerderResult<Arc<dyn Backend>> {
        cluster_of(&self.deps.backend, &self.deps.config, ClientKind::Consumer, connector).map_err(invalid_settings)
    }

    /// Like [`Self::consumer_backend`], but fails early if the sink reads other brokers and they do not respond.
    pub(super) async fn reachable_consumer_backend(&self, connector: &Props) -> HerderResult<Arc<dyn Backend>> {
        let backend = self.consumer_backend(connector)?;

        if self.deps.config.consumes_from_other_brokers(connector) {
            self.require_response(&backend, "that the sink reads").await?;
        }

        Ok(backend)
    }

    /// Like [`Self::group_clients`], with the check of [`Self::reachable_consumer_backend`].
    pub(super) async fn reachable_group_clients(&self, connector: &Props) -> HerderResult<GroupClients> {
        let clients = self.group_clients(connector)?;
        self.reachable_consumer_backend(connector).await?;

        Ok(clients)
    }

    /// Returns the cluster of a connector's dead letter queue, with the login that reads it.
    pub(super) fn queue_backend(&self, connector: &Props) -> HerderResult<Arc<dyn Backend>> {
        queue_cluster(&self.deps.backend, &self.deps.config, connector).map_err(invalid_settings)
    }

    /// Like [`Self::queue_backend`], but fails early if the queue is on other brokers and they do not respond.
    pub(super) async fn reachable_queue_backend(&self, connector: &Props) -> HerderResult<Arc<dyn Backend>> {
        let backend = self.queue_backend(connector)?;

        if writes_to_other_cluster(&self.deps.config, connector) {
            self.require_response(&backend, "of the dead letter queue").await?;
        }

        Ok(backend)
    }

    /// Returns the clients for the group of a connector's replays.
    pub(super) fn replay_clients(&self, connector: &Props) -> HerderResult<GroupClients> {
        queue_clients(&self.deps.backend, &self.deps.config, connector, GroupUser::Request).map_err(invalid_settings)
    }

    async fn require_response(&self, backend: &Arc<dyn Backend>, which: &str) -> HerderResult<()> {
        let probed = self.deps.health.other_brokers.check(backend).await;

        probed.map_err(|cause| {
            redact_secrets(HerderError::Unavailable(format!(
                "the brokers {which} do not respond: {cause}; retry later"
            )))
        })
    }

    /// Returns the clients for a group of a connector with these resolved settings.
    pub(super) fn group_clients(&self, connector: &Props) -> HerderResult<GroupClients> {
        group_clients(&self.deps.backend, &self.deps.config, connector, GroupUser::Request).map_err(invalid_settings)
    }

    /// Returns the partition count of each existing topic that the sink `name` would read. Listed topics must have been
    /// checked against its limits.
    pub(super) async fn subscribed_topics(
        &self,
        name: &str,
        backend: &dyn Backend,
        subscription: &TopicSubscription,
    ) -> Result<BTreeMap<String, i32>, BackendError> {
        // Unlike a list of all topics, a lookup reports the topics that the principal may not describe.
        if let TopicSubscription::Listed(names) = subscription {
            let found = backend.admin().find_topics(names).await?;
            return Ok(found.into_iter().map(|(name, topic)| (name, topic.partitions)).collect());
        }

        let limits = TopicLimits::of(&self.deps.config, name);
        let mut topics = backend.admin().list_topics().await?;
        topics.retain(|topic, _| subscription.includes(topic) && limits.allows(topic, TopicUse::Read));

        Ok(topics)
    }
}

fn invalid_settings(error: ConnectError) -> HerderError {
    redact_secrets(HerderError::BadRequest(error.to_string()))
}
