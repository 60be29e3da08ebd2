//! Chooses the replication factor of a remote topic, if the connector has none.

use connect_backend::{Backend, BackendError, BrokersDescription, ClientSettings, Isolation, Result, TopicAdmin};
use futures_util::future::try_join_all;

use super::monitor::REQUEST_TIMEOUT;
use crate::background::CONCURRENT_REQUESTS;

/// Selects the brokers' default.
const DEFAULT_FACTOR: i16 = -1;

/// Returns the factor for the remote topic of each of these source topics, in order.
pub async fn for_remote_topics(source: &dyn Backend, target: &dyn TopicAdmin, topics: &[String]) -> Result<Vec<i16>> {
    if topics.is_empty() {
        return Ok(Vec::new());
    }

    let counts = count_replicas(source, topics).await?;
    // The login needs no access to the brokers' settings.
    let brokers = target.describe_brokers().await.ok().flatten();

    Ok(counts.into_iter().map(|count| factor(count, brokers.as_ref())).collect())
}

/// Returns the replication factor of each topic, if the cluster tells it. That is the lowest among its partitions,
/// because a reassignment adds replicas for a while.
pub async fn count_replicas(cluster: &dyn Backend, topics: &[String]) -> Result<Vec<Option<usize>>> {
    let mut counts = Vec::new();

    for topics in topics.chunks(CONCURRENT_REQUESTS) {
        let requests: Vec<_> = topics.iter().map(|topic| replicas_of(cluster, topic)).collect();
        counts.extend(try_join_all(requests).await?);
    }
    Ok(counts)
}

async fn replicas_of(cluster: &dyn Backend, topic: &str) -> Result<Option<usize>> {
    let mut reader = cluster.reader(&ClientSettings::new(), Isolation::ReadUncommitted)?;

    match reader.partition_leaders(topic, None, REQUEST_TIMEOUT).await {
        Ok(partitions) => Ok(partitions.iter().map(|partition| partition.replicas.len()).min()),
        Err(BackendError::Rejected(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// With fewer replicas than the target's `min.insync.replicas`, a remote topic could reject every copy.
fn factor(source_replicas: Option<usize>, target: Option<&BrokersDescription>) -> i16 {
    let in_sync_min = target.and_then(|brokers| brokers.settings.as_ref()?.get("min.insync.replicas")?.parse().ok());

    match source_replicas.and_then(|count| i16::try_from(count).ok()) {
        Some(count @ 1..) => count.max(in_sync_min.unwrap_or(1)),
        _ => DEFAULT_FACTOR,
    }
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    #[test]
    fn remote_topic_gets_the_replicas_of_its_source_and_enough_to_accept_copies() {
        let target = BrokersDescription { count: 5, settings: Some(props([("min.insync.replicas", "2")])) };

        assert_eq!([Some(3), Some(1), Some(0), None].map(|count| factor(count, Some(&target))), [3, 2, -1, -1]);
        assert_eq!(factor(Some(1), None), 1);
    }
}
