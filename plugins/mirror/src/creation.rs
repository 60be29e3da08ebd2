//! Creates remote topics and MirrorMaker's own topics, as far as the cluster supports their replicas and settings.

use std::collections::BTreeMap;
use std::sync::Arc;

use connect_api::Result;
use connect_backend::{BackendError, NewTopic, TopicAdmin};

use crate::clients::{Cluster, in_cluster};
use crate::settings::Settings;
use crate::source::leave_out_rejected;

/// A topic to create.
#[derive(Debug, Clone)]
pub struct WantedTopic {
    pub topic: NewTopic,
    /// Whether the user has set the replication factor. Any other is lowered if there are too few brokers.
    pub has_fixed_replicas: bool,
}

impl WantedTopic {
    /// Creates the topic. A dry run creates nothing.
    pub async fn create(mut self, admin: &dyn TopicAdmin, is_dry_run: bool) -> connect_backend::Result<()> {
        loop {
            let created = match is_dry_run {
                true => admin.dry_run_create_topic(&self.topic).await,
                false => admin.create_topic(&self.topic).await,
            };

            if !created.as_ref().is_err_and(|error| self.adapt_to(error)) {
                return created;
            }
        }
    }

    /// Gives up what the cluster has rejected. Returns `false` if that is not allowed.
    fn adapt_to(&mut self, error: &BackendError) -> bool {
        let NewTopic { name, replication_factor, config, .. } = &mut self.topic;

        match error {
            BackendError::TooFewBrokers(_) if !self.has_fixed_replicas && *replication_factor > 1 => {
                tracing::warn!(
                    topic = name,
                    "the cluster has fewer than {replication_factor} brokers; trying fewer replicas"
                );
                *replication_factor -= 1;
                true
            }
            _ => leave_out_rejected(name, config, error),
        }
    }
}

/// One of MirrorMaker's own topics, which are compacted and have one partition.
pub struct InternalTopic {
    admin: Arc<dyn TopicAdmin>,
    cluster_alias: String,
    pub wanted: WantedTopic,
    /// The name of the setting for the replication factor.
    pub setting: &'static str,
}

impl InternalTopic {
    pub fn new(settings: &Settings, cluster: Cluster, name: String, setting: &'static str) -> Result<InternalTopic> {
        let config = BTreeMap::from([("cleanup.policy".to_owned(), "compact".to_owned())]);
        let topic = NewTopic { name, partitions: 1, replication_factor: settings.parsed.short(setting), config };

        Ok(InternalTopic {
            admin: settings.clients().admin(cluster)?.admin(),
            cluster_alias: settings.alias(cluster).to_owned(),
            wanted: WantedTopic { topic, has_fixed_replicas: settings.props.contains_key(setting) },
            setting,
        })
    }

    /// Creates the topic unless it exists, and returns the problem if that fails.
    pub async fn ensure(&self) -> Option<String> {
        let ensured = async {
            // This request fails sooner than the others, and says why the brokers are unreachable.
            self.admin.cluster_id().await?;
            if !self.admin.find_topics(std::slice::from_ref(&self.wanted.topic.name)).await?.is_empty() {
                return Ok(());
            }

            let is_dry_run = false;
            self.wanted.clone().create(&*self.admin, is_dry_run).await
        };

        ensured.await.err().map(|error| creation_problem(&self.cluster_alias, error, self.setting))
    }
}

/// Describes why a topic could not be created. `setting` is the one for its replication factor.
pub fn creation_problem(cluster_alias: &str, error: BackendError, setting: &str) -> String {
    let has_too_few_brokers = matches!(error, BackendError::TooFewBrokers(_));
    let error = in_cluster(cluster_alias)(error);
    if has_too_few_brokers { format!("{setting} is too high for {error}") } else { error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_replication_factor_that_the_user_did_not_set_is_lowered() {
        for (has_fixed_replicas, expected) in [(false, &[2, 1][..]), (true, &[])] {
            let topic = NewTopic { name: "t".into(), partitions: 1, replication_factor: 3, config: BTreeMap::new() };
            let mut wanted = WantedTopic { topic, has_fixed_replicas };

            let mut tried = Vec::new();
            while wanted.adapt_to(&BackendError::TooFewBrokers(String::new())) {
                tried.push(wanted.topic.replication_factor);
            }
            assert_eq!(tried, expected);
        }
    }
}
