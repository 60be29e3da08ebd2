//! Implements committed offsets, topic administration and consumer group descriptions for the embedded backend, which
//! stores topics in a local directory instead of Kafka.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use connect_api::TopicPartition;

use super::open_store::OpenStore;
use super::planner::Command;
use crate::rules::{check_setting_names, with_defaults};
use crate::{
    BackendError, CommittedOffsets, FoundTopic, GroupDescription, NewTopic, Result, TopicAdmin, TopicDescription,
};

/// How long a request waits for the disk or for an open transaction to end.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct EmbeddedAdmin {
    pub store: Arc<OpenStore>,
}

impl EmbeddedAdmin {
    /// Waits until no open transaction has offsets pending for `group`, then passes the group's offsets to `extract`.
    async fn read_stable_offsets<T>(
        &self,
        group: &str,
        extract: impl Fn(Option<&BTreeMap<TopicPartition, i64>>) -> T,
    ) -> Result<T> {
        let stable_offsets = |view: &super::view::View| {
            let has_pending_offsets = view.meta.has_pending_offsets(group);
            (!has_pending_offsets).then(|| extract(view.meta.groups.get(group)))
        };
        self.store.wait_for(REQUEST_TIMEOUT, "reading committed offsets", stable_offsets).await
    }
}

#[async_trait]
impl CommittedOffsets for EmbeddedAdmin {
    async fn committed(&self, group: &str, partitions: &[TopicPartition]) -> Result<Vec<Option<i64>>> {
        let select_offsets = |offsets: Option<&BTreeMap<TopicPartition, i64>>| {
            partitions.iter().map(|partition| offsets?.get(partition).copied()).collect()
        };
        self.read_stable_offsets(group, select_offsets).await
    }

    async fn all(&self, group: &str) -> Result<Vec<(TopicPartition, i64)>> {
        self.read_stable_offsets(group, |offsets| offsets.cloned().unwrap_or_default().into_iter().collect()).await
    }

    async fn commit(&self, group: &str, offsets: &[(TopicPartition, i64)]) -> Result<()> {
        if offsets.is_empty() {
            return Ok(());
        }
        let (group, offsets) = (group.to_owned(), offsets.to_vec());
        let commit = |reply| Command::CommitOffsets { group, offsets, reply };
        self.store.request(REQUEST_TIMEOUT, "committing offsets", commit).await
    }

    async fn delete(&self, group: &str, partitions: &[TopicPartition]) -> Result<()> {
        let (group, partitions) = (group.to_owned(), partitions.to_vec());
        let delete = |reply| Command::DeleteOffsets { group, partitions, reply };
        self.store.request(REQUEST_TIMEOUT, "deleting offsets", delete).await
    }
}

#[async_trait]
impl TopicAdmin for EmbeddedAdmin {
    async fn cluster_id(&self) -> Result<String> {
        Ok(self.store.engine.store.cluster_id())
    }

    async fn describe_topic(&self, name: &str) -> Result<Option<TopicDescription>> {
        let view = self.store.view();
        Ok(view.meta.topics.get(name).map(|topic| TopicDescription {
            name: name.to_owned(),
            partitions: topic.partitions.len() as i32,
            settings: Some(with_defaults(&topic.config)),
        }))
    }

    async fn find_topics(&self, names: &[String]) -> Result<BTreeMap<String, FoundTopic>> {
        let view = self.store.view();
        let found = names.iter().filter_map(|name| {
            let topic = view.meta.topics.get(name.as_str())?;
            Some((
                name.clone(),
                FoundTopic { id: view.meta.public_id(topic), partitions: topic.partitions.len() as i32 },
            ))
        });
        Ok(found.collect())
    }

    async fn list_topics(&self) -> Result<BTreeMap<String, i32>> {
        let view = self.store.view();
        let topics = view.meta.topics.iter();
        Ok(topics.map(|(name, topic)| (name.to_string(), topic.partitions.len() as i32)).collect())
    }

    async fn create_topic(&self, topic: &NewTopic) -> Result<()> {
        let NewTopic { name, partitions, config, .. } = topic.clone();
        let create = |reply| Command::CreateTopic { name, partitions, config, reply };
        self.store.request(REQUEST_TIMEOUT, "creating a topic", create).await
    }

    fn check_new_topic(&self, topic: &NewTopic) -> Result<()> {
        let NewTopic { name, replication_factor, config, .. } = topic;
        if *replication_factor > 1 {
            return Err(BackendError::Rejected(format!(
                "topic {name} cannot have {replication_factor} replicas: the embedded backend keeps only one copy"
            )));
        }
        check_setting_names(name, config)
    }

    async fn set_topic_setting(&self, name: &str, setting: &str, value: &str) -> Result<()> {
        self.alter_topic(name, None, &BTreeMap::from([(setting.to_owned(), value.to_owned())])).await
    }

    /// Applies the changes atomically.
    async fn alter_topic(&self, name: &str, partitions: Option<i32>, config: &BTreeMap<String, String>) -> Result<()> {
        check_setting_names(name, config)?;
        let (name, config) = (name.to_owned(), config.clone());
        let alter = |reply| Command::AlterTopic { name, partitions, config, reply };
        self.store.request(REQUEST_TIMEOUT, "altering a topic", alter).await
    }

    async fn delete_topic(&self, name: &str) -> Result<()> {
        let name = name.to_owned();
        let delete = |reply| Command::DeleteTopic { name, reply };
        self.store.request(REQUEST_TIMEOUT, "deleting a topic", delete).await
    }

    async fn describe_group(&self, group: &str) -> Result<Option<GroupDescription>> {
        let empty = |_| GroupDescription { state: "Empty".into(), protocol_type: String::new(), members: 0 };
        Ok(self.store.view().meta.groups.get(group).map(empty))
    }
}
