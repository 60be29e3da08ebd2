//! Implements committed offsets, topic administration and consumer group descriptions for the in-memory backend, which
//! simulates Kafka for tests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use connect_api::TopicPartition;

use super::cluster::{Cluster, Group, State};
use super::faults::{HeldCommit, Request};
use crate::rules::with_defaults;
use crate::{
    BackendError, CommittedOffsets, FoundTopic, GroupActivity, GroupDescription, NewTopic, OffsetAndMetadata, Result,
    SettingSource, TopicAdmin, TopicDescription, TopicSetting, TopicSettings,
};

/// How long a request waits for a broker.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct MemoryAdmin {
    pub cluster: Arc<Cluster>,
}

impl MemoryAdmin {
    async fn request<T>(&self, what: &str, operation: impl FnMut(&mut State) -> Option<Result<T>>) -> Result<T> {
        self.cluster.wait_for(REQUEST_TIMEOUT, what, operation).await?
    }

    /// Runs a request into which tests can inject an error.
    async fn fallible_request<T>(
        &self,
        request: Request,
        what: &str,
        mut operation: impl FnMut(&mut State) -> Option<Result<T>>,
    ) -> Result<T> {
        self.request(what, |state| {
            state.faults.take_failure(request).map_or_else(|| operation(state), |error| Some(Err(error)))
        })
        .await
    }

    /// Queues a commit and waits until the test releases it.
    async fn commit_when_released(&self, group: &str, offsets: &[(TopicPartition, OffsetAndMetadata)]) -> Result<()> {
        let id = {
            let mut state = self.cluster.lock();
            let id = state.next_id();
            let (group, offsets) = (group.to_owned(), offsets.to_vec());
            state.faults.held_commits.push(HeldCommit { id, group, offsets });
            id
        };
        let is_held = |state: &State| state.faults.held_commits.iter().any(|held| held.id == id);
        self.request("committing offsets", |state| (!is_held(state)).then_some(Ok(()))).await
    }
}

fn check_no_members(name: &str, group: &Group) -> Result<()> {
    match &group.description {
        Some(description) if description.members > 0 => {
            let count = description.members;
            Err(BackendError::Rejected(format!(
                "cannot change the offsets of group {name}: it has {count} active members"
            )))
        }
        _ => Ok(()),
    }
}

#[async_trait]
impl CommittedOffsets for MemoryAdmin {
    fn can_change_externally(&self) -> bool {
        true
    }

    async fn committed(&self, group: &str, partitions: &[TopicPartition]) -> Result<Vec<Option<i64>>> {
        let offsets = self.committed_with_metadata(group, partitions).await?;
        Ok(offsets.into_iter().map(|committed| Some(committed?.offset)).collect())
    }

    async fn committed_with_metadata(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<Option<OffsetAndMetadata>>> {
        let query = |state: &mut State| {
            if state.has_pending_offsets(group) {
                return None;
            }
            let offsets = state.groups.get(group).map(|group| &group.offsets);
            Some(Ok(partitions.iter().map(|partition| offsets?.get(partition).cloned()).collect()))
        };
        self.fallible_request(Request::Committed, "reading committed offsets", query).await
    }

    async fn all(&self, group: &str) -> Result<Vec<(TopicPartition, i64)>> {
        let query = |state: &mut State| {
            if state.has_pending_offsets(group) {
                return None;
            }
            let offsets = state.groups.get(group).into_iter().flat_map(|group| &group.offsets);
            Some(Ok(offsets.map(|(partition, committed)| (partition.clone(), committed.offset)).collect()))
        };
        self.fallible_request(Request::Committed, "reading committed offsets", query).await
    }

    async fn last_committed(&self, group: &str) -> Result<Vec<(TopicPartition, OffsetAndMetadata)>> {
        let query = |state: &mut State| {
            let offsets = state.groups.get(group).into_iter().flat_map(|group| &group.offsets);
            Some(Ok(offsets.map(|(partition, committed)| (partition.clone(), committed.clone())).collect()))
        };
        self.fallible_request(Request::Committed, "reading committed offsets", query).await
    }

    async fn commit(&self, group: &str, offsets: &[(TopicPartition, i64)]) -> Result<()> {
        let with_empty_metadata = |(partition, offset): &(TopicPartition, i64)| (partition.clone(), (*offset).into());
        self.commit_with_metadata(group, &offsets.iter().map(with_empty_metadata).collect::<Vec<_>>()).await
    }

    async fn commit_with_metadata(&self, group: &str, offsets: &[(TopicPartition, OffsetAndMetadata)]) -> Result<()> {
        if self.cluster.lock().faults.hold_commits {
            return self.commit_when_released(group, offsets).await;
        }
        let operation = |state: &mut State| {
            if offsets.is_empty() {
                return Some(Ok(()));
            }
            let group_state = state.groups.entry(group.to_owned()).or_default();
            Some(check_no_members(group, group_state).map(|()| group_state.offsets.extend(offsets.iter().cloned())))
        };
        self.fallible_request(Request::Commit, "committing offsets", operation).await
    }

    async fn delete(&self, group: &str, partitions: &[TopicPartition]) -> Result<()> {
        let operation = |state: &mut State| {
            let Some(group_state) = state.groups.get_mut(group) else { return Some(Ok(())) };
            Some(check_no_members(group, group_state).map(|()| {
                group_state.offsets.retain(|partition, _| !partitions.contains(partition));
            }))
        };
        self.request("deleting offsets", operation).await
    }
}

#[async_trait]
impl TopicAdmin for MemoryAdmin {
    async fn cluster_id(&self) -> Result<String> {
        let name = self.cluster.name.clone();
        self.request("fetching the cluster ID", |_| Some(Ok(format!("memory-{name}")))).await
    }

    async fn describe_topic(&self, name: &str) -> Result<Option<TopicDescription>> {
        let query = |state: &mut State| {
            Some(Ok(state.topics.get(name).map(|topic| TopicDescription {
                name: name.to_owned(),
                partitions: topic.partitions.len() as i32,
                settings: Some(with_defaults(&topic.config)),
            })))
        };
        self.request("describing a topic", query).await
    }

    async fn find_topics(&self, names: &[String]) -> Result<BTreeMap<String, FoundTopic>> {
        let query = |state: &mut State| {
            if let Some(remaining) = state.faults.stale_lookups.checked_sub(1) {
                state.faults.stale_lookups = remaining;
                return Some(Ok(BTreeMap::new()));
            }
            let found = names.iter().filter_map(|name| {
                let topic = state.topics.get(name.as_str())?;
                let (id, partitions) = (topic.id.into(), topic.partitions.len() as i32);
                Some((name.clone(), FoundTopic { id, partitions }))
            });
            Some(Ok(found.collect()))
        };
        self.fallible_request(Request::Topics, "finding topics", query).await
    }

    async fn list_consumer_groups(&self) -> Result<Vec<String>> {
        self.request("listing consumer groups", |state| Some(Ok(state.groups.keys().cloned().collect()))).await
    }

    async fn list_topics(&self) -> Result<BTreeMap<String, i32>> {
        let query = |state: &mut State| {
            let topics = state.topics.iter();
            Some(Ok(topics.map(|(name, topic)| (name.to_string(), topic.partitions.len() as i32)).collect()))
        };
        self.fallible_request(Request::Topics, "listing topics", query).await
    }

    async fn create_topic(&self, topic: &NewTopic) -> Result<()> {
        let operation =
            |state: &mut State| Some(state.create_topic(&topic.name, topic.partitions, topic.config.clone()));
        self.request("creating a topic", operation).await?;
        self.cluster.lock().wake_all();
        Ok(())
    }

    async fn set_topic_setting(&self, name: &str, setting: &str, value: &str) -> Result<()> {
        let operation = |state: &mut State| {
            Some(match state.topics.get_mut(name) {
                Some(topic) => {
                    topic.config.insert(setting.to_owned(), value.to_owned());
                    Ok(())
                }
                None => Err(BackendError::Rejected(format!("topic {name} does not exist"))),
            })
        };
        self.request("altering a topic setting", operation).await
    }

    async fn change_topic_settings(&self, name: &str, changes: &BTreeMap<String, Option<String>>) -> Result<()> {
        let operation = |state: &mut State| {
            let Some(topic) = state.topics.get_mut(name) else {
                return Some(Err(BackendError::Rejected(format!("topic {name} does not exist"))));
            };

            topic.config.retain(|setting, _| !changes.contains_key(setting));
            topic.config.extend(changes.iter().filter_map(|(setting, value)| Some((setting.clone(), value.clone()?))));
            Some(Ok(()))
        };
        self.request("altering topic settings", operation).await
    }

    async fn topic_settings(&self, names: &[String]) -> Result<BTreeMap<String, Result<TopicSettings>>> {
        let describe = |state: &State, name: &str| {
            let missing = || BackendError::UnknownPartition(format!("topic {name} does not exist"));
            let config = &state.topics.get(name).ok_or_else(missing)?.config;

            let with_source = |(setting, value): (String, String)| {
                let source = if config.contains_key(&setting) { SettingSource::Topic } else { SettingSource::Default };
                (setting, TopicSetting { value, source })
            };
            Ok(with_defaults(config).into_iter().map(with_source).collect())
        };

        let query =
            |state: &mut State| Some(Ok(names.iter().map(|name| (name.clone(), describe(state, name))).collect()));
        self.request("reading topic settings", query).await
    }

    async fn group_activity(&self) -> Result<BTreeMap<String, GroupActivity>> {
        let activity = |group: &Group| match &group.description {
            Some(description) if description.protocol_type == "streams" => GroupActivity::Unknown,
            Some(description) if description.members > 0 => GroupActivity::Active,
            _ => GroupActivity::Idle,
        };
        let query = |state: &mut State| {
            Some(Ok(state.groups.iter().map(|(name, group)| (name.clone(), activity(group))).collect()))
        };

        self.request("listing consumer groups", query).await
    }

    async fn delete_topic(&self, name: &str) -> Result<()> {
        let operation = |state: &mut State| {
            state.topics.remove(name);
            // Delete the topic's committed offsets, as Kafka's group coordinator does.
            state.groups.values_mut().for_each(|group| group.offsets.retain(|partition, _| &*partition.topic != name));
            for open in state.transactional_ids.values_mut().filter_map(|id_state| id_state.open.as_mut()) {
                open.offsets.retain(|(_, partition, _)| &*partition.topic != name);
            }
            state.wake_all();
            Some(Ok(()))
        };
        self.request("deleting a topic", operation).await
    }

    async fn describe_group(&self, group: &str) -> Result<Option<GroupDescription>> {
        let query = |state: &mut State| {
            let empty = || GroupDescription { state: "Empty".into(), protocol_type: String::new(), members: 0 };
            Some(Ok(state.groups.get(group).map(|group| group.description.clone().unwrap_or_else(empty))))
        };
        self.request("describing a group", query).await
    }
}
