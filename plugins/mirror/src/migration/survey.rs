//! Gathers the facts about the selected topics and groups from both clusters.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use connect_api::{Result, TopicPartition};
use connect_backend::{GroupActivity, Isolation, OffsetAndMetadata};
use connect_rest_model::CheckpointView;
use futures_util::future::try_join_all;

use super::Migration;
use super::flow::{Flow, Offsets, remote_partition};
use super::history::{History, Located, Replica, Replicas};
use super::reading::Position;
use super::selection::{Omissions, Selection, SourceGroup, partitions_of};
use crate::background::CONCURRENT_REQUESTS;
use crate::translation::Unknown;

pub struct Survey {
    /// The partitions of each topic, in order.
    pub topics: BTreeMap<String, Vec<PartitionFacts>>,
    pub groups: BTreeMap<String, GroupFacts>,
    pub omissions: Omissions,
    /// The topics whose remote topics have more partitions.
    pub widened_topics: Vec<String>,
    pub copies_aborted_records: bool,
    /// The partitions whose last records cannot be copied before a transaction ends.
    pub held_back: BTreeSet<TopicPartition>,
    pub tolerates_errors: bool,
    /// Whether the records can be compared with their copies.
    pub keeps_content: bool,
    pub has_offset_syncs: bool,
    /// A status does not sample the records for this.
    pub topics_with_schema_ids: Result<BTreeSet<String>>,
    /// What happened in the source cluster while it was watched. A status does not watch it.
    pub activity: Activity,
}

pub enum PartitionFacts {
    NoRemotePartition,
    Unknown(Unknown),
    Copied(Replica, History),
}

#[derive(Default)]
pub struct Activity {
    /// If writes are allowed, the partitions that are copied at least as far as they reached at the beginning.
    pub followed: BTreeSet<TopicPartition>,
    /// The partitions that have grown or appeared.
    pub written: BTreeSet<TopicPartition>,
    pub open_transactions: BTreeSet<TopicPartition>,
    /// The groups that have appeared, or whose members or offsets have changed.
    pub changed_groups: BTreeSet<String>,
    /// The groups whose offsets an open transaction may change.
    pub unstable_groups: BTreeSet<String>,
}

#[derive(Default)]
pub struct GroupFacts {
    pub source: SourceGroup,
    pub is_active_in_target: bool,
    pub offsets: Vec<OffsetFacts>,
    /// The partitions of its topics that have records, but no offset of the group.
    pub unread_partitions: Vec<TopicPartition>,
    /// Whether the target cluster has a topic with the name of each changelog.
    pub has_changelogs_in_target: bool,
}

pub struct OffsetFacts {
    pub id: TopicPartition,
    /// `None` for an empty partition without an offset. The group gets one there too, or it could skip the records that
    /// arrive in the target before it starts.
    pub source: Option<OffsetAndMetadata>,
    pub located: Located,
    /// The offset in the target cluster.
    pub committed: Option<i64>,
    pub checkpoint: Option<CheckpointView>,
    /// Whether `committed` skips no record, although it is beyond the translation.
    pub has_harmless_lead: bool,
}

impl OffsetFacts {
    /// Returns by how many offsets the group is beyond its translation in the target cluster, unless that is harmless.
    pub fn lead(&self) -> u64 {
        let offsets = self.committed.zip(self.located.translation.offset()).filter(|_| !self.has_harmless_lead);

        offsets.map_or(0, |(committed, translated)| (committed - translated).max(0).unsigned_abs())
    }
}

impl Survey {
    pub fn replica(&self, id: &TopicPartition) -> Option<&Replica> {
        match self.topics.get(&*id.topic)?.get(usize::try_from(id.partition).ok()?)? {
            PartitionFacts::Copied(replica, _) => Some(replica),
            PartitionFacts::NoRemotePartition | PartitionFacts::Unknown(_) => None,
        }
    }
}

/// A group in the target cluster.
struct TargetGroup {
    is_active: bool,
    offsets: Offsets,
}

impl Migration {
    /// `search_time` limits each of the searches for the copies of records.
    pub(super) async fn survey(&mut self, selection: &Selection, search_time: Duration) -> Result<Survey> {
        self.first_in_source.forget_unused();
        self.first_in_target.forget_unused();

        // The groups come first, so that no running consumer seems to be beyond the end of its partition.
        let target_groups = self.flow.target_groups(selection).await?;

        let policy = self.flow.policy.clone();
        let remote_count = |topic: &str| selection.target_topics.get(&policy.remote_topic(topic)).copied().unwrap_or(0);

        let mut ids = selection.partitions();
        ids.retain(|id| id.partition < remote_count(&id.topic));
        let (mut replicas, mut unknown) = self.replicas(&ids, search_time).await?;
        self.check_restarts(&mut replicas).await?;
        let held_back = self.flow.held_back(&replicas).await?;
        let histories = self.check_histories(&replicas, search_time).await?;

        let mut facts = |id: TopicPartition| match replicas.get(&id) {
            Some(replica) => PartitionFacts::Copied(replica.clone(), histories[&id]),
            None => unknown.remove(&id).map_or(PartitionFacts::NoRemotePartition, PartitionFacts::Unknown),
        };
        let mut topics = BTreeMap::new();
        for (topic, count) in &selection.topics {
            topics.insert(topic.clone(), partitions_of(topic, *count).map(&mut facts).collect());
        }

        let mut groups = self.survey_groups(selection, target_groups, &replicas, search_time).await?;
        self.find_harmless_leads(&mut groups).await?;

        let widened_topics = selection.topics.iter().filter(|(topic, count)| remote_count(topic) > **count);
        Ok(Survey {
            topics,
            groups,
            omissions: selection.omissions.clone(),
            widened_topics: widened_topics.map(|(topic, _)| topic.clone()).collect(),
            copies_aborted_records: self.flow.source.isolation == Isolation::ReadUncommitted,
            held_back,
            tolerates_errors: self.flow.tolerates_errors,
            keeps_content: self.flow.keeps_content,
            has_offset_syncs: self.flow.has_offset_syncs,
            topics_with_schema_ids: Ok(BTreeSet::new()),
            activity: Activity::default(),
        })
    }

    /// Finds out how far these source partitions are copied, or why that is unknown. Their remote topics must exist.
    pub(super) async fn replicas(
        &mut self,
        ids: &[TopicPartition],
        search_time: Duration,
    ) -> Result<(Replicas, BTreeMap<TopicPartition, Unknown>)> {
        let mut topics: Vec<String> = ids.iter().map(|id| id.topic.to_string()).collect();
        topics.dedup();
        let rules = self.flow.topic_rules(&topics).await?;

        let mut replicas = Replicas::new();
        let mut unknown = BTreeMap::new();
        for (id, progress) in ids.iter().zip(self.translator.progress(ids, search_time).await?) {
            match progress {
                Ok(progress) => {
                    replicas.insert(id.clone(), Replica { progress, rules: rules[&*id.topic].clone() });
                }
                Err(reason) => {
                    unknown.insert(id.clone(), reason);
                }
            }
        }
        Ok((replicas, unknown))
    }

    async fn survey_groups(
        &mut self,
        selection: &Selection,
        target_groups: Vec<TargetGroup>,
        replicas: &Replicas,
        search_time: Duration,
    ) -> Result<BTreeMap<String, GroupFacts>> {
        let plans: Vec<_> = selection.groups.values().map(|group| positions(group, selection, replicas)).collect();
        let all: Vec<Position> = plans.iter().flat_map(|(positions, _)| positions.clone()).collect();
        let mut located = self.locate(&all, replicas, search_time).await?.into_iter();

        let mut groups = BTreeMap::new();
        for (((name, source), target), plan) in selection.groups.iter().zip(target_groups).zip(plans) {
            let (positions, unread_partitions) = plan;
            let facts = |((id, _), located): (Position, Located)| {
                let remote = remote_partition(&self.flow.policy, &id);
                let checkpoint = self.translator.last_checkpoint(name, &remote).map(|(checkpoint, time_ms)| {
                    CheckpointView { source_offset: checkpoint.upstream, target_offset: checkpoint.downstream, time_ms }
                });

                OffsetFacts {
                    source: source.offsets.get(&id).cloned(),
                    id,
                    located,
                    committed: target.offsets.get(&remote).map(|committed| committed.offset),
                    checkpoint,
                    has_harmless_lead: false,
                }
            };

            let offsets = positions.into_iter().zip(&mut located).map(facts).collect();
            let group = GroupFacts {
                source: source.clone(),
                is_active_in_target: target.is_active,
                offsets,
                unread_partitions,
                has_changelogs_in_target: source.changelogs.iter().all(|it| selection.target_topics.contains_key(it)),
            };
            groups.insert(name.clone(), group);
        }
        Ok(groups)
    }
}

/// Returns where a group continues in the partitions of its topics, and the partitions in which that is unknown.
fn positions(group: &SourceGroup, selection: &Selection, replicas: &Replicas) -> (Vec<Position>, Vec<TopicPartition>) {
    let mut positions = Vec::new();
    let mut unread = Vec::new();

    for id in group.topics().into_iter().flat_map(|topic| partitions_of(topic, selection.topics[topic])) {
        match (group.offsets.get(&id), replicas.get(&id).map(|replica| &replica.progress.source)) {
            (Some(committed), _) => positions.push((id, committed.offset)),
            (None, Some(log)) if log.is_empty() => positions.push((id, log.end)),
            (None, Some(_)) => unread.push(id),
            (None, None) => {}
        }
    }
    (positions, unread)
}

impl Flow {
    /// Returns the partitions that the source task cannot read to their end, because of an open transaction.
    async fn held_back(&self, replicas: &Replicas) -> Result<BTreeSet<TopicPartition>> {
        let behind = replicas.iter().filter(|(_, replica)| replica.progress.uncopied > 0);
        let ids: Vec<TopicPartition> = behind.map(|(id, _)| id.clone()).collect();
        if ids.is_empty() {
            return Ok(BTreeSet::new());
        }

        let readable_ends = self.source.end_offsets(&ids, self.source.isolation).await?;
        let held_back = ids.into_iter().zip(readable_ends).filter(|(id, end)| *end < replicas[id].progress.source.end);
        Ok(held_back.map(|(id, _)| id).collect())
    }

    /// Returns the selected groups as the target cluster has them, in order.
    async fn target_groups(&self, selection: &Selection) -> Result<Vec<TargetGroup>> {
        let listed = self.target.list_groups().await?;
        let names: Vec<&String> = selection.groups.keys().collect();

        let mut groups = Vec::new();
        for names in names.chunks(CONCURRENT_REQUESTS) {
            let reads: Vec<_> = names.iter().map(|name| self.target_group(name, &listed)).collect();
            groups.extend(try_join_all(reads).await?);
        }
        Ok(groups)
    }

    async fn target_group(&self, name: &str, listed: &BTreeMap<String, GroupActivity>) -> Result<TargetGroup> {
        // If the members are unknown, the brokers still reject a commit while there are any.
        let is_active = listed.get(name) == Some(&GroupActivity::Active);

        Ok(TargetGroup { is_active, offsets: self.target.offsets(name).await? })
    }
}
