//! Warns of what a move leaves behind: topics, groups, topic settings and schemas.

use std::collections::{BTreeMap, BTreeSet};

use connect_api::TopicPartition;

use super::Assessor;
use crate::migration::findings::checklist;

const REPLACED_TIMESTAMPS: &str = "message.timestamp.type=LogAppendTime has replaced the timestamps of the records";
const PREFIXED_NAME: &str = "the name has a prefix, because it ends in heartbeats";

impl Assessor<'_> {
    pub(super) fn warn_of_leftovers(&mut self) {
        let omissions = &self.survey.omissions;
        let source = &self.policy.source_alias;

        for (names, text) in [
            (&omissions.unmatched_patterns, "these names in the setting topics match nothing in"),
            (&omissions.unmoved_topics, "these topics do not move, and stay in"),
            (&omissions.unmoved_groups, "these groups read none of the moving topics, and stay in"),
        ] {
            if !names.is_empty() {
                self.warn(format!("{text} cluster {source}: {}", checklist(names)));
            }
        }

        self.warn_of_changed_topics();
        self.warn_of_schema_ids();
    }

    /// Adds one warning for each change, because a different default affects all topics.
    fn warn_of_changed_topics(&mut self) {
        let mut topics_by_change: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();

        for topic in self.survey.topics.keys() {
            let Some(replica) = self.survey.replica(&TopicPartition::new(&**topic, 0)) else { continue };
            let remote_topic = self.policy.remote_topic(topic);

            let mut changes: Vec<&str> = replica.rules.changes.iter().map(String::as_str).collect();
            changes.extend(replica.rules.replaces_timestamps.then_some(REPLACED_TIMESTAMPS));
            changes.extend((self.policy.is_identity && remote_topic != *topic).then_some(PREFIXED_NAME));

            for change in changes {
                topics_by_change.entry(change).or_default().insert(remote_topic.clone());
            }
        }

        for (change, topics) in topics_by_change {
            self.warn(format!("in cluster {}, {change}: {}", self.policy.target_alias, checklist(topics)));
        }
    }

    fn warn_of_schema_ids(&mut self) {
        match &self.survey.topics_with_schema_ids {
            Ok(topics) if topics.is_empty() => {}
            Ok(topics) => self.warn(format!(
                "records of these topics seem to carry schema IDs, so their consumers in cluster {} need a schema \
                 registry with the same IDs: {}",
                self.policy.target_alias,
                checklist(topics)
            )),
            Err(error) => self.warn(format!("cannot check whether the records carry schema IDs: {error}")),
        }
    }
}
