//! Decides whether a group can move, and which offsets it needs in the target cluster.

use std::collections::BTreeSet;

use connect_api::TopicPartition;
use connect_backend::{GroupActivity, OffsetAndMetadata};
use connect_rest_model::{GroupMigration, GroupOffset};

use super::{Assessor, kind_of};
use crate::migration::findings::{Kind, Subject, checklist, list};
use crate::migration::flow::{Offsets, remote_partition};
use crate::migration::survey::{GroupFacts, OffsetFacts};
use crate::translation::{Reason, Translation};

impl<'a> Assessor<'a> {
    pub(super) fn group(&mut self, name: &'a str, group: &'a GroupFacts) -> GroupMigration {
        let has_moved = self.request.moved_groups.iter().any(|moved| moved == name);
        self.check_source_group(name, group, has_moved);
        self.check_changelogs(name, group, has_moved);

        let mut commits = Offsets::new();
        let mut ahead = Vec::new();
        let mut may_repeat = 0;
        let mut reasons = BTreeSet::new();
        for facts in &group.offsets {
            self.check_translation(name, facts);
            self.check_lost_copies(name, facts, has_moved);
            if !has_moved || facts.committed.is_none() {
                commits.extend(self.commit_for(group, facts));
            }

            let lead = facts.lead();
            if lead > 0 && self.is_translation_final(name, group, facts) {
                self.check_lead(name, facts, has_moved);
                ahead.push(format!("{} by {lead}", facts.id));
            }
            if let Translation::Earlier { repeats, reason, .. } = &facts.located.translation
                && *repeats > lead
            {
                may_repeat += repeats - lead;
                reasons.insert(reason.to_string());
            }
        }

        let target = &self.policy.target_alias;
        if may_repeat > 0 {
            self.warn(format!("group {name} may repeat up to {may_repeat} records, because {}", list(reasons)));
        }
        if !ahead.is_empty() && has_moved {
            self.warn(format!(
                "group {name} is further in cluster {target}: {}. It skips those records unless it has read them there",
                list(&ahead)
            ));
        }
        if group.is_active_in_target && !commits.is_empty() {
            let message = format!(
                "group {name} already has members in cluster {target}, but not its offsets; stop them until the \
                 cut-over has succeeded"
            );
            self.findings.add(Subject::Group(name), Kind::Target, message);
        }

        let state = self.state_with_problems(name, group).unwrap_or(match (commits.is_empty(), ahead.is_empty()) {
            (false, _) => "ready",
            (true, true) => "committed",
            (true, false) => "ahead",
        });
        self.commits.extend((!commits.is_empty()).then(|| (name.to_owned(), commits)));

        let offsets = group.offsets.iter().map(group_offset).collect();
        GroupMigration { group: name.to_owned(), state: state.to_owned(), may_repeat, offsets }
    }

    fn check_source_group(&mut self, name: &'a str, group: &GroupFacts, has_moved: bool) {
        let subject = Subject::Group(name);
        let activity = &self.survey.activity;
        let source = &self.policy.source_alias;

        let sign_of_life = if group.source.activity == GroupActivity::Active {
            Some("it has members")
        } else if activity.changed_groups.contains(name) {
            Some("its offsets or members have just changed")
        } else {
            activity.unstable_groups.contains(name).then_some("an open transaction may change its offsets")
        };
        if let Some(sign) = sign_of_life {
            let message = format!("group {name} is still active in cluster {source}: {sign}; stop its consumers");
            self.findings.add(subject, Kind::Active, message);
        }

        if group.source.activity == GroupActivity::Unknown && !self.request.stopped_groups.iter().any(|it| it == name) {
            let message = format!(
                "the members of group {name} in cluster {source} cannot be listed, as with the Streams protocol; make \
                 sure that it has stopped, and pass --assume-stopped for it"
            );
            self.findings.add(subject, Kind::Unverified, message);
        }

        if group.source.offsets.is_empty() {
            let message = format!(
                "group {name} has no offsets in cluster {source} for a topic that the flow copies; check its name and \
                 the setting topics"
            );
            self.findings.add(subject, Kind::Selection, message);
        }

        if !group.source.other_topics.is_empty() {
            let topics = list(&group.source.other_topics);
            let message = format!("group {name} has offsets in topics that the flow does not copy: {topics}");

            if self.request.allow_other_topics || has_moved {
                self.warn(message);
            } else {
                let remedy =
                    "copy them too, or pass --allow-other-topics if it needs no offsets from this flow for them";
                self.findings.add(subject, Kind::Selection, format!("{message}; {remedy}"));
            }
        }
        if !group.unread_partitions.is_empty() {
            let partitions = list(&group.unread_partitions);
            self.warn(format!("group {name} has no offset for {partitions}, so its auto.offset.reset applies there"));
        }
    }

    /// Rejects a Kafka Streams application that would not find its state. It looks for the changelogs by name.
    fn check_changelogs(&mut self, name: &'a str, group: &GroupFacts, has_moved: bool) {
        let arrives = |topic: &str| self.survey.topics.contains_key(topic) && self.policy.remote_topic(topic) == topic;
        let missing: Vec<&String> = group.source.changelogs.iter().filter(|topic| !arrives(topic)).collect();
        if missing.is_empty() {
            return;
        }

        let message = format!(
            "group {name} has its Kafka Streams state in topics that the flow does not copy under the same name: {}",
            checklist(missing)
        );

        // Another flow may have moved them.
        if group.has_changelogs_in_target && (self.request.allow_other_topics || has_moved) {
            return self.warn(message);
        }

        let remedy = match self.policy.is_identity {
            true => "add them to the setting topics",
            false => "copy them with the IdentityReplicationPolicy",
        };
        self.findings.add(Subject::Group(name), Kind::Lost, format!("{message}; {remedy}"));
    }

    fn check_lost_copies(&mut self, name: &'a str, facts: &OffsetFacts, has_moved: bool) {
        let Some(end) = self.survey.replica(&facts.id).and_then(|replica| replica.progress.lost_before) else { return };

        if !has_moved && facts.source.as_ref().is_some_and(|source| source.offset < end) {
            let message = format!(
                "group {name} would skip records of {} whose copies were lost; let it read up to offset {end} in \
                 cluster {} first, or copy the topic again",
                facts.id, self.policy.source_alias
            );
            self.findings.add(Subject::Group(name), Kind::Lost, message);
        }
    }

    fn check_translation(&mut self, name: &'a str, facts: &OffsetFacts) {
        let id = &facts.id;
        let (kind, message) = match &facts.located.translation {
            // The topic has a problem that says why.
            _ if self.survey.replica(id).is_none() => return,
            Translation::Unknown(reason) => {
                (kind_of(reason), format!("cannot translate the offset of group {name} for {id}: {reason}"))
            }
            Translation::NotCopied { .. } => {
                (Kind::Copying, format!("group {name} has read records of {id} that are not copied yet"))
            }
            _ if facts.located.is_pending() => (
                Kind::Searching,
                format!("the search for the offset of group {name} in {id} has not finished; try again, or use --wait"),
            ),
            Translation::Earlier { reason: reason @ Reason::Unreadable(_), .. } => {
                (Kind::Unavailable, format!("cannot translate the offset of group {name} for {id}: {reason}"))
            }
            _ if facts.located.is_lost && facts.lead() == 0 => (
                Kind::Lost,
                format!(
                    "group {name} would skip records of {id} whose copies were deleted or never made; let it read them \
                     in cluster {} first, or copy the topic again",
                    self.policy.source_alias
                ),
            ),
            Translation::Exact { .. } | Translation::Earlier { .. } => return,
        };

        self.findings.add(Subject::Group(name), kind, message);
    }

    /// Returns whether a translation will stay as it is. Otherwise a checkpoint may just be newer than the survey.
    fn is_translation_final(&self, name: &str, group: &GroupFacts, facts: &OffsetFacts) -> bool {
        let is_moving =
            group.source.activity == GroupActivity::Active || self.survey.activity.changed_groups.contains(name);
        let is_provisional = matches!(
            facts.located.translation,
            Translation::NotCopied { .. }
                | Translation::Earlier { reason: Reason::Pending | Reason::Unreadable(_), .. }
        );

        !is_moving && !is_provisional
    }

    /// Rejects an offset in the target that is beyond its translation, unless the group has read that far.
    fn check_lead(&mut self, name: &'a str, facts: &OffsetFacts, has_moved: bool) {
        let Some(replica) = self.survey.replica(&facts.id) else { return };
        let remote = remote_partition(self.policy, &facts.id);
        let offset = format!("the offset of group {name} for {remote} in cluster {}", self.policy.target_alias);

        let message = if facts.committed > Some(replica.progress.remote.end) {
            format!("{offset} is beyond the end of the partition, so the group would skip records; delete that offset")
        } else if has_moved {
            return;
        } else {
            format!(
                "{offset} is {} beyond its translation, so the group would skip records; delete that offset, or pass \
                 --moved for the group if it has already moved and read them",
                facts.lead()
            )
        };
        self.findings.add(Subject::Group(name), Kind::Target, message);
    }

    /// Returns the offset to commit for a remote partition, unless the group has it already.
    fn commit_for(&self, group: &GroupFacts, facts: &OffsetFacts) -> Option<(TopicPartition, OffsetAndMetadata)> {
        let offset = facts.located.translation.offset().filter(|offset| facts.committed < Some(*offset))?;
        let metadata = match &facts.source {
            Some(source) => source.metadata.as_str(),
            // Running consumers have chosen their own start in an empty partition.
            None if group.is_active_in_target => return None,
            None => "",
        };

        Some((remote_partition(self.policy, &facts.id), OffsetAndMetadata::new(offset, metadata)))
    }

    /// Returns the state of a group if it or one of its topics has a problem.
    fn state_with_problems(&self, name: &'a str, group: &'a GroupFacts) -> Option<&'static str> {
        let subjects = group.source.needed_topics().map(Subject::Topic).chain([Subject::Group(name)]);
        let kinds: Vec<Kind> = subjects.flat_map(|subject| self.findings.kinds(subject)).collect();

        if kinds.contains(&Kind::Active) {
            Some("active")
        } else if kinds.iter().any(|kind| !kind.is_temporary()) {
            Some("blocked")
        } else {
            (!kinds.is_empty()).then_some("waiting")
        }
    }
}

fn group_offset(facts: &OffsetFacts) -> GroupOffset {
    GroupOffset {
        topic: facts.id.topic.to_string(),
        partition: facts.id.partition,
        source_offset: facts.source.as_ref().map(|source| source.offset),
        target_offset: facts.located.translation.offset(),
        committed_offset: facts.committed,
        checkpoint: facts.checkpoint,
    }
}
