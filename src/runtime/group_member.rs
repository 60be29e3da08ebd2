//! Gives the task of a JAR sink a member in its consumer group. Apache Iceberg's sink always has one, and commits by
//! itself. Other sinks ask for one with `consumer.group.member`, and the worker commits through it.

use std::sync::Arc;

use async_trait::async_trait;
use connect_api::{ConnectError, Props, Result, TopicPartition};
use connect_backend::{BackendError, CommittedOffsets, OffsetAndMetadata};
use connect_config::WorkerConfig;
use connect_config::client_settings::ClientKind;
use connect_config::connector::group_member;
use connect_java_host::{DiscoveredPlugin, GroupMembership, JavaPluginKind, SharedTask, Subscription};
use connect_pipeline::TopicSubscription;
use connect_rest_model::ConnectorTaskId;

use crate::runtime::iceberg;
use crate::runtime::sink_groups::consumer_group;

/// Consumer settings that do not apply to a member that reads no records and uses the classic group protocol.
const NOT_FOR_MEMBERS: [&str; 4] =
    ["auto.offset.reset", "interceptor.classes", "metric.reporters", "group.remote.assignor"];

/// Consumer settings on which the membership depends.
const MEMBER_SETTINGS: [(&str, &str); 3] =
    [("group.protocol", "classic"), ("enable.auto.commit", "false"), ("allow.auto.create.topics", "false")];

/// The default of the member's `metadata.max.age.ms`. It matches the interval at which the worker looks for new
/// partitions, because the task waits until the group has them too.
const METADATA_MAX_AGE_MS: &str = "30000";

/// Returns the membership of a task in its consumer group, if its plugin gets one.
pub fn membership(
    plugin: &DiscoveredPlugin,
    worker: &WorkerConfig,
    id: &ConnectorTaskId,
    task_count: u32,
    connector: &Props,
) -> Result<Option<GroupMembership>> {
    if plugin.task_class.as_deref() == Some(iceberg::TASK_CLASS) {
        let membership = describe(worker, id, task_count, connector)?;
        let task_defaults = iceberg::task_defaults(worker, connector);

        return Ok(Some(GroupMembership { task_defaults, task_commits_offsets: true, ..membership }));
    }

    let is_requested = plugin.kind == JavaPluginKind::Sink && group_member::is_requested(&plugin.class, connector);
    is_requested.then(|| describe(worker, id, task_count, connector)).transpose()
}

fn describe(
    worker: &WorkerConfig,
    id: &ConnectorTaskId,
    task_count: u32,
    connector: &Props,
) -> Result<GroupMembership> {
    if connect_backend::is_single_process(&worker.bootstrap_servers) {
        return Err(ConnectError::config(
            "the sink joins its consumer group, so it cannot run without brokers; set the worker's bootstrap.servers \
             to a Kafka cluster",
        ));
    }

    let subscription = match TopicSubscription::from_props(connector)? {
        TopicSubscription::Listed(topics) => Subscription::Topics(topics),
        TopicSubscription::Matching(_) => {
            Subscription::Pattern(connector.get("topics.regex").map_or("", |pattern| pattern.trim()).to_owned())
        }
    };

    let ConnectorTaskId { connector: name, task } = id;
    let mut consumer = worker.client_props_of(ClientKind::Consumer, connector);
    consumer.retain(|name, _| !NOT_FOR_MEMBERS.contains(&name.as_str()));
    consumer.extend(MEMBER_SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned())));
    consumer.entry("metadata.max.age.ms".into()).or_insert_with(|| METADATA_MAX_AGE_MS.into());
    consumer.entry("client.id".into()).or_insert_with(|| format!("connector-consumer-{name}-{task}"));

    Ok(GroupMembership {
        group: consumer_group(worker, name, connector),
        subscription,
        task_count,
        consumer,
        task_defaults: Props::new(),
        task_commits_offsets: false,
        spreads_topics: false,
    })
}

/// The offsets of a group in which a task has a member. The brokers accept commits only from members then.
pub struct MemberOffsets {
    /// Serves everything but commits.
    pub group: Arc<dyn CommittedOffsets>,
    pub task: SharedTask,
}

#[async_trait]
impl CommittedOffsets for MemberOffsets {
    fn can_change_externally(&self) -> bool {
        self.group.can_change_externally()
    }

    async fn committed(&self, group: &str, partitions: &[TopicPartition]) -> connect_backend::Result<Vec<Option<i64>>> {
        self.group.committed(group, partitions).await
    }

    async fn committed_with_metadata(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> connect_backend::Result<Vec<Option<OffsetAndMetadata>>> {
        self.group.committed_with_metadata(group, partitions).await
    }

    async fn all(&self, group: &str) -> connect_backend::Result<Vec<(TopicPartition, i64)>> {
        self.group.all(group).await
    }

    async fn commit(&self, group: &str, offsets: &[(TopicPartition, i64)]) -> connect_backend::Result<()> {
        let offsets: Vec<_> = offsets.iter().map(|(partition, offset)| (partition.clone(), (*offset).into())).collect();

        self.commit_with_metadata(group, &offsets).await
    }

    async fn commit_with_metadata(
        &self,
        _group: &str,
        offsets: &[(TopicPartition, OffsetAndMetadata)],
    ) -> connect_backend::Result<()> {
        let offsets: Vec<_> =
            offsets.iter().map(|(partition, it)| (partition, it.offset, it.metadata.as_str())).collect();

        // A failure of the JVM or of the membership also fails the task's next callback.
        self.task.commit(&offsets).await.map_err(|error| BackendError::Retriable(error.message().to_owned()))
    }

    async fn delete(&self, group: &str, partitions: &[TopicPartition]) -> connect_backend::Result<()> {
        self.group.delete(group, partitions).await
    }
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;
    use crate::runtime::limits::tests::worker;

    fn task(task: u32) -> ConnectorTaskId {
        ConnectorTaskId { connector: "orders".to_owned(), task }
    }

    #[test]
    fn member_uses_the_consumer_settings_but_never_commits() {
        let worker = worker(&[("consumer.session.timeout.ms", "9000"), ("consumer.group.protocol", "consumer")]);
        let connector = props([
            ("topics", "a, b"),
            ("consumer.override.group.id", "lake"),
            ("consumer.override.enable.auto.commit", "true"),
        ]);
        let member = describe(&worker, &task(1), 2, &connector).unwrap();
        assert_eq!(member.group, "lake");
        assert!(matches!(&member.subscription, Subscription::Topics(topics) if topics == &["a", "b"]));
        for (name, value) in [
            ("bootstrap.servers", "b:1"),
            ("session.timeout.ms", "9000"),
            ("group.protocol", "classic"),
            ("enable.auto.commit", "false"),
            ("client.id", "connector-consumer-orders-1"),
        ] {
            assert_eq!(member.consumer[name], value, "{name}");
        }
    }

    #[test]
    fn pattern_keeps_its_java_syntax() {
        let member = describe(&worker(&[]), &task(0), 1, &props([("topics.regex", r" \Qa.b\E.* ")])).unwrap();
        assert_eq!(member.group, "connect-orders");
        assert!(matches!(&member.subscription, Subscription::Pattern(pattern) if pattern == r"\Qa.b\E.*"));
    }

    #[test]
    fn backend_without_brokers_is_rejected() {
        let worker = worker(&[("bootstrap.servers", "memory:iceberg")]);
        let error = describe(&worker, &task(0), 1, &props([("topics", "a")])).err().unwrap();
        assert!(error.message().contains("bootstrap.servers"), "{error}");
    }
}
