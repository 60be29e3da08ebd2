//! Finds the topics and the groups to move, as the source cluster has them now.

use std::collections::{BTreeMap, BTreeSet};

use connect_api::{Result, TopicPartition};
use connect_backend::GroupActivity;
use futures_util::future::join_all;

use super::flow::{Flow, Offsets};
use crate::background::CONCURRENT_REQUESTS;
use crate::clients::in_cluster;
use crate::policy::HEARTBEATS_TOPIC;
use crate::source::Topics;

/// The topics that each cluster has for itself.
const BROKER_TOPICS: [&str; 4] =
    ["__consumer_offsets", "__transaction_state", "__share_group_state", "__remote_log_metadata"];

pub struct Selection {
    pub topics: Topics,
    /// All topics of the target cluster.
    pub target_topics: Topics,
    pub groups: BTreeMap<String, SourceGroup>,
    pub omissions: Omissions,
}

/// What may belong to the move, but is not selected.
#[derive(Clone, Default)]
pub struct Omissions {
    /// The groups that have offsets in the selected topics.
    pub other_groups: Vec<String>,
    /// The groups of the flow that may have members but have no offsets, so that their topics are unknown.
    pub groups_without_offsets: BTreeMap<String, GroupActivity>,
    /// The topics of the flow that the connector skips, because other flows would copy them back.
    pub circular_topics: Vec<String>,
    /// The topics of the source cluster that the flow does not move.
    pub unmoved_topics: Vec<String>,
    /// The groups that have offsets only in those topics.
    pub unmoved_groups: Vec<String>,
    /// The elements of the setting `topics` that match no topic.
    pub unmatched_patterns: Vec<String>,
}

/// A selected group in the source cluster. Only a group that was selected by name can be without offsets.
#[derive(Clone, Default, PartialEq)]
pub struct SourceGroup {
    pub activity: GroupActivity,
    /// Its offsets in the topics of the flow.
    pub offsets: Offsets,
    /// The other topics in which it has offsets.
    pub other_topics: BTreeSet<String>,
    /// The topics that hold its state, if it is a Kafka Streams application. It has no offsets in them.
    pub changelogs: BTreeSet<String>,
}

impl Selection {
    pub fn partitions(&self) -> Vec<TopicPartition> {
        self.topics.iter().flat_map(|(topic, count)| partitions_of(topic, *count)).collect()
    }

    /// Returns the changelog topics of each group. Kafka Streams names them `GROUP-STORE-changelog`. If several groups
    /// fit, as `app` and `app-v2` may, the one with the longest name is the owner.
    fn changelogs(&self, groups: &BTreeMap<String, GroupActivity>) -> BTreeMap<String, BTreeSet<String>> {
        let mut changelogs: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();

        for topic in self.topics.keys().chain(&self.omissions.unmoved_topics) {
            let Some(stem) = topic.strip_suffix("-changelog") else { continue };
            let mut prefixes = stem.rmatch_indices('-').map(|(end, _)| &stem[..end]);

            if let Some(owner) = prefixes.find(|prefix| groups.contains_key(*prefix)) {
                changelogs.entry(owner.to_owned()).or_default().insert(topic.clone());
            }
        }
        changelogs
    }

    fn add_group(&mut self, name: String, group: SourceGroup, is_named: bool) {
        if is_named || !group.offsets.is_empty() {
            self.groups.insert(name, group);
        } else if group.activity != GroupActivity::Idle && group.other_topics.is_empty() {
            self.omissions.groups_without_offsets.insert(name, group.activity);
        }
    }
}

pub fn partitions_of(topic: &str, count: i32) -> impl Iterator<Item = TopicPartition> {
    (0..count).map(move |partition| TopicPartition::new(topic, partition))
}

impl SourceGroup {
    pub fn topics(&self) -> BTreeSet<&str> {
        self.offsets.keys().map(|id| &*id.topic).collect()
    }

    /// Returns the topics whose copies must be complete before the group can move.
    pub fn needed_topics(&self) -> impl Iterator<Item = &str> {
        self.topics().into_iter().chain(self.changelogs.iter().map(String::as_str))
    }
}

impl Flow {
    /// Selects the `named` groups and their topics, or the whole flow if there are none.
    pub async fn select(&self, named: &[String]) -> Result<Selection> {
        let (source, target) = tokio::join!(self.source.probe(), self.target.probe());
        source.and(target)?;
        tokio::try_join!(self.source.check_group_clients(), self.target.check_group_clients())?;

        let mut selection = self.select_topics().await?;

        let mut listed = self.source.list_groups().await?;
        let named: BTreeSet<&String> = named.iter().collect();
        for name in &named {
            listed.entry((*name).clone()).or_default();
        }

        let mut changelogs = selection.changelogs(&listed);
        let mut unselected = Vec::new();
        for (name, group) in self.read_groups(listed, &selection.topics).await? {
            let is_selected = if named.is_empty() { self.group_filter.selects(&name) } else { named.contains(&name) };

            if group.as_ref().is_ok_and(|group| group.offsets.is_empty() && !group.other_topics.is_empty()) {
                selection.omissions.unmoved_groups.push(self.shown_name(&name));
            }

            if is_selected {
                let group = SourceGroup { changelogs: changelogs.remove(&name).unwrap_or_default(), ..group? };
                selection.add_group(name, group, !named.is_empty());
            } else {
                // Such a group only earns a warning, so it does not have to be readable.
                unselected.extend(group.ok().map(|group| (name, group)));
            }
        }

        if !named.is_empty() {
            let read: BTreeSet<&str> = selection.groups.values().flat_map(SourceGroup::needed_topics).collect();
            selection.topics.retain(|topic, _| read.contains(topic.as_str()));
            selection.omissions.circular_topics.clear();
        }

        unselected.retain(|(_, group)| group.topics().iter().any(|topic| selection.topics.contains_key(*topic)));
        selection.omissions.other_groups = unselected.iter().map(|(name, _)| self.shown_name(name)).collect();
        Ok(selection)
    }

    fn shown_name(&self, group: &str) -> String {
        if self.hidden_groups.contains(group) { "[hidden]".to_owned() } else { group.to_owned() }
    }

    /// Selects all topics that take part in a move.
    async fn select_topics(&self) -> Result<Selection> {
        let all = self.replication.source.list_topics().await.map_err(in_cluster(&self.source.alias))?;

        let (mut topics, target_topics) = self.replication.list_selected_topics().await?;
        topics.retain(|topic, _| !self.policy.is_heartbeats(topic));
        let circular_topics = topics.keys().filter(|topic| self.replication.is_circular(topic)).cloned().collect();

        topics.retain(|topic, _| self.moves(topic));
        let own_copies = self.replication.own_copies(&topics, &target_topics).await?;

        // A topic that would be copied into itself stays, so that the move is refused.
        topics.retain(|topic, _| !own_copies.contains(topic) || self.policy.remote_topic(topic) == *topic);

        let unmoved = all.keys().filter(|topic| !topics.contains_key(*topic) && self.may_have_user_data(topic));
        let unmatched = self.topic_patterns.iter().filter(|(_, it)| !all.keys().any(|topic| it.matches(topic)));

        let omissions = Omissions {
            circular_topics,
            unmoved_topics: unmoved.cloned().collect(),
            unmatched_patterns: unmatched.map(|(text, _)| text.clone()).collect(),
            ..Omissions::default()
        };
        Ok(Selection { topics, target_topics, groups: BTreeMap::new(), omissions })
    }

    /// Returns whether a topic may belong to an application. Those can have names that count as internal too.
    fn may_have_user_data(&self, topic: &str) -> bool {
        match topic.starts_with("__") || topic.starts_with('.') {
            true => !BROKER_TOPICS.contains(&topic),
            false => !self.policy.is_internal(topic),
        }
    }

    /// Returns whether a topic has the heartbeats of one of the two clusters, unlike `device.heartbeats`.
    fn has_own_heartbeats(&self, topic: &str) -> bool {
        self.policy.is_heartbeats(topic) && (topic == HEARTBEATS_TOPIC || self.policy.came_from_target(topic))
    }

    /// Fails at the first timeout, because in an outage each of the remaining requests would take as long.
    async fn read_groups(
        &self,
        listed: BTreeMap<String, GroupActivity>,
        topics: &Topics,
    ) -> Result<Vec<(String, Result<SourceGroup>)>> {
        let listed: Vec<(String, GroupActivity)> = listed.into_iter().collect();

        let mut groups = Vec::new();
        for listed in listed.chunks(CONCURRENT_REQUESTS) {
            let reads: Vec<_> =
                listed.iter().map(|(name, activity)| self.read_group(name, *activity, topics)).collect();

            for ((name, _), group) in listed.iter().zip(join_all(reads).await) {
                match group {
                    Err(error) if error.is_retriable() && !self.hidden_groups.contains(name) => return Err(error),
                    group => groups.push((name.clone(), group)),
                }
            }
        }
        Ok(groups)
    }

    async fn read_group(&self, name: &str, activity: GroupActivity, topics: &Topics) -> Result<SourceGroup> {
        let mut group = SourceGroup { activity, ..SourceGroup::default() };

        for (id, offset) in self.source.offsets(name).await? {
            if topics.get(&*id.topic).is_some_and(|count| id.partition < *count) {
                group.offsets.insert(id, offset);
            } else if !self.has_own_heartbeats(&id.topic) {
                group.other_topics.insert(id.topic.to_string());
            }
        }
        Ok(group)
    }
}
