//! Reads the settings that decide which records a topic and its copy keep, and finds those that differ.

use std::collections::BTreeMap;

use connect_api::{ConnectError, Result};
use connect_backend::{SettingSource, TopicAdmin, TopicSettings};

use super::flow::{Flow, Side};
use crate::clients::in_cluster;
use crate::source::replicas::count_replicas;
use crate::source::retention;

/// The settings that describe the brokers of one cluster, and so are expected to differ.
const CLUSTER_SETTINGS: [&str; 3] =
    ["follower.replication.throttled.replicas", "leader.replication.throttled.replicas", "message.format.version"];

/// What explains a difference between a source topic and its remote topic.
#[derive(Debug, Clone, Default)]
pub struct TopicRules {
    /// The age at which the source may delete a record.
    pub retention_ms: Option<i64>,
    /// Whether the remote topic deletes records because of their total size.
    pub has_size_limit: bool,
    pub source_compacts: bool,
    pub remote_compacts: bool,
    /// Whether the target cluster replaces the timestamps of the copies.
    pub replaces_timestamps: bool,
    /// In what way the remote topic keeps less than the source topic.
    pub shortfall: Option<String>,
    /// The other settings that differ, each as in `min.insync.replicas is 1 instead of 2`.
    pub changes: Vec<String>,
}

/// A topic in one of the clusters.
struct Description {
    settings: TopicSettings,
    replication_factor: Option<usize>,
}

impl TopicRules {
    fn new(source: &Description, remote: &Description) -> TopicRules {
        let shortfall = retention::shortfall(&source.settings, &remote.settings);
        let mut changes = changes(source, remote);
        changes.retain(|change| Some(change) != shortfall.as_ref());

        let source = &source.settings;
        let remote = &remote.settings;
        TopicRules {
            retention_ms: retention_limit(source, "retention.ms"),
            has_size_limit: retention_limit(remote, "retention.bytes").is_some(),
            source_compacts: has_word(source, "cleanup.policy", "compact"),
            remote_compacts: has_word(remote, "cleanup.policy", "compact"),
            replaces_timestamps: has_word(remote, "message.timestamp.type", "LogAppendTime"),
            shortfall,
            changes,
        }
    }
}

fn changes(source: &Description, remote: &Description) -> Vec<String> {
    let mut changes = Vec::new();

    for (name, setting) in source.settings.iter().filter(|(name, _)| !CLUSTER_SETTINGS.contains(&name.as_str())) {
        let old = setting.value.trim();
        let new = match remote.settings.get(name) {
            Some(setting) => setting.value.trim(),
            None if setting.source == SettingSource::Topic => "not set",
            None => continue,
        };

        if new != old {
            changes.push(format!("{name} is {new} instead of {old}"));
        }
    }

    if let Some((old, new)) = source.replication_factor.zip(remote.replication_factor).filter(|(old, new)| new < old) {
        changes.push(format!("replication.factor is {new} instead of {old}"));
    }
    changes
}

fn retention_limit(settings: &TopicSettings, name: &str) -> Option<i64> {
    let limit: i64 = settings.get(name)?.value.trim().parse().ok()?;

    (limit >= 0 && has_word(settings, "cleanup.policy", "delete")).then_some(limit)
}

fn has_word(settings: &TopicSettings, name: &str, word: &str) -> bool {
    settings.get(name).is_some_and(|setting| setting.value.contains(word))
}

impl Flow {
    /// Returns the rules of these source topics, whose remote topics must exist.
    pub async fn topic_rules(&self, topics: &[String]) -> Result<BTreeMap<String, TopicRules>> {
        let remote_topics: Vec<String> = topics.iter().map(|topic| self.policy.remote_topic(topic)).collect();

        let (source, remote) = tokio::try_join!(
            describe(&*self.replication.source, &self.source, topics),
            describe(&*self.replication.target, &self.target, &remote_topics),
        )?;

        let rules = source.iter().zip(&remote).map(|(source, remote)| TopicRules::new(source, remote));
        Ok(topics.iter().cloned().zip(rules).collect())
    }
}

/// Describes each topic, in order.
async fn describe(admin: &dyn TopicAdmin, side: &Side, topics: &[String]) -> Result<Vec<Description>> {
    let settings = settings(admin, &side.alias, topics).await?;

    let factors = count_replicas(side.cluster(), topics).await.map_err(in_cluster(&side.alias))?;

    let described = settings.into_iter().zip(factors);
    Ok(described.map(|(settings, replication_factor)| Description { settings, replication_factor }).collect())
}

/// Returns the settings of each topic, in order.
async fn settings(admin: &dyn TopicAdmin, alias: &str, topics: &[String]) -> Result<Vec<TopicSettings>> {
    let mut described = admin.topic_settings(topics).await.map_err(in_cluster(alias))?;

    let take = |topic: &String| match described.remove(topic) {
        Some(settings) => settings.map_err(in_cluster(alias)),
        None => Err(ConnectError::retriable(format!("cluster {alias} did not describe topic {topic}"))),
    };
    topics.iter().map(take).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lower_replication_factor_is_reported() {
        let topic = |factor| Description { settings: TopicSettings::new(), replication_factor: Some(factor) };

        assert_eq!(changes(&topic(3), &topic(2)), ["replication.factor is 2 instead of 3"]);
        assert_eq!(changes(&topic(2), &topic(3)), [""; 0]);
    }
}
