//! Implements the replication policies, which name the copy of a topic (the *remote topic*) and the internal topics.

/// The topic of heartbeats. Its name is the same under every policy.
pub const HEARTBEATS_TOPIC: &str = "heartbeats";

/// The naming rules for one direction of replication.
#[derive(Debug, Clone)]
pub struct ReplicationPolicy {
    pub source_alias: String,
    pub target_alias: String,
    /// Whether topics other than heartbeats keep their names.
    pub is_identity: bool,
    /// What follows an alias in the name of a remote topic. It may be empty, and so may the aliases.
    pub separator: String,
    /// The separator in the names of internal topics.
    pub internal_separator: String,
}

impl ReplicationPolicy {
    /// Returns the name of a source topic in the target cluster.
    pub fn remote_topic(&self, topic: &str) -> String {
        if self.keeps_name(topic) { topic.to_owned() } else { [&self.source_alias, &self.separator, topic].concat() }
    }

    /// Returns the source topic that a topic in the target cluster would be the copy of.
    pub fn source_topic<'a>(&self, remote: &'a str) -> Option<&'a str> {
        match self.keeps_name(remote) {
            true => Some(remote),
            false => remote.strip_prefix(&self.source_alias)?.strip_prefix(&self.separator),
        }
    }

    /// Returns the topic for offset syncs. It is named after the cluster that it is *not* in.
    pub fn offset_syncs_topic(&self, other_alias: &str) -> String {
        ["mm2-offset-syncs", other_alias, "internal"].join(&self.internal_separator)
    }

    pub fn checkpoints_topic(&self) -> String {
        [&self.source_alias, "checkpoints", "internal"].join(&self.internal_separator)
    }

    /// Returns whether a topic holds heartbeats, from this cluster or from one further upstream.
    /// As in Kafka, none does if the separator is empty. Heartbeats that keep their name would circle between clusters.
    pub fn is_heartbeats(&self, topic: &str) -> bool {
        let original = self.hops(topic).last().map_or(topic, |(_, original)| original);
        original == HEARTBEATS_TOPIC && !self.separator.is_empty()
    }

    /// Returns whether a topic belongs to Kafka or to MirrorMaker. Such a topic is never copied.
    pub fn is_internal(&self, topic: &str) -> bool {
        let ends_with = |words: &[&str]| topic.ends_with(&words.join(&self.internal_separator));
        topic.starts_with("__")
            || topic.starts_with('.')
            || topic.starts_with("mm2") && ends_with(&["", "internal"])
            || ends_with(&["", "checkpoints", "internal"])
    }

    /// Returns whether a topic's records have passed through the target cluster, so that copying them would be a loop.
    pub fn came_from_target(&self, topic: &str) -> bool {
        // Compare prefixes instead of single hops, because an alias such as `us.east` may contain the separator.
        let prefix = [self.target_alias.as_str(), &self.separator].concat();
        let mut names = std::iter::once(topic).chain(self.hops(topic).map(|(_, name)| name));
        let has_prefix = |name: &str| name.strip_prefix(&prefix).is_some_and(|rest| !rest.is_empty());
        !prefix.is_empty() && names.any(|name| !self.keeps_name(name) && has_prefix(name))
    }

    fn keeps_name(&self, topic: &str) -> bool {
        let has_empty_prefix = self.source_alias.is_empty() && self.separator.is_empty();
        has_empty_prefix || self.is_identity && !topic.ends_with(HEARTBEATS_TOPIC)
    }

    /// Returns the clusters that a topic's name says it came from, nearest first, each with the topic's name there.
    fn hops<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        let split = |topic: &'a str| {
            let can_split = !self.separator.is_empty() && !self.keeps_name(topic);
            topic.split_once(&self.separator).filter(|(_, rest)| can_split && !rest.is_empty())
        };
        std::iter::successors(split(topic), move |(_, rest)| split(rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(is_identity: bool, separator: &str, internal_separator: &str) -> ReplicationPolicy {
        let (separator, internal_separator) = (separator.into(), internal_separator.into());
        ReplicationPolicy {
            source_alias: "a".into(),
            target_alias: "b".into(),
            is_identity,
            separator,
            internal_separator,
        }
    }

    #[test]
    fn default_policy_prefixes_topics_and_detects_loops() {
        let policy = policy(false, ".", ".");
        assert_eq!(policy.remote_topic("c.orders"), "a.c.orders");
        for (topic, is_loop) in [("b.t", true), ("c.b.t", true), ("c.t", false), ("b", false), ("t.b", false)] {
            assert_eq!(policy.came_from_target(topic), is_loop, "{topic}");
        }
        assert!(!policy.came_from_target("bb.t") && !policy.came_from_target("b."));
        assert!(policy.is_heartbeats("heartbeats") && policy.is_heartbeats("c.d.heartbeats"));
        assert!(!policy.is_heartbeats("my-heartbeats") && !policy.is_heartbeats("heartbeats.x"));
    }

    #[test]
    fn loops_are_detected_if_an_alias_contains_the_separator() {
        for (is_identity, separator, alias) in [(false, ".", "us.east"), (false, "-", "us-east"), (true, ".", "b.c")] {
            let back = ReplicationPolicy { target_alias: alias.into(), ..policy(is_identity, separator, separator) };
            let forward = ReplicationPolicy { source_alias: alias.into(), target_alias: "a".into(), ..back.clone() };
            let remote = forward.remote_topic("heartbeats");
            assert!(back.came_from_target(&remote), "{remote}");
            assert!(back.came_from_target(&["c", &remote].join(separator)), "{remote} through a third cluster");
            assert!(!back.came_from_target(&format!("x{remote}")), "{remote}");
            assert_eq!(back.came_from_target(&[alias, "orders"].join(separator)), !is_identity);
        }
    }

    #[test]
    fn identity_policy_renames_only_heartbeats() {
        let policy = policy(true, ".", ".");
        assert_eq!(["b.t", "heartbeats"].map(|topic| policy.remote_topic(topic)), ["b.t", "a.heartbeats"]);
        assert!(!policy.came_from_target("b.t") && policy.came_from_target("c.b.heartbeats"));
    }

    #[test]
    fn empty_alias_and_separator_keep_all_names() {
        for target_alias in ["", "b"] {
            let (source_alias, target_alias) = (String::new(), target_alias.into());
            let policy = ReplicationPolicy { source_alias, target_alias, ..policy(false, "", "") };
            for topic in ["books", "heartbeats"] {
                assert_eq!((&*policy.remote_topic(topic), policy.source_topic(topic)), (topic, Some(topic)));
                assert!(!policy.came_from_target(topic) && !policy.is_heartbeats(topic) && !policy.is_internal(topic));
            }
            assert_eq!(policy.checkpoints_topic(), "checkpointsinternal");
            assert!(policy.is_internal("checkpointsinternal") && policy.is_internal(&policy.offset_syncs_topic("b")));
        }
    }

    #[test]
    fn loops_are_detected_by_the_alias_if_the_separator_is_empty() {
        let default = policy(false, "", "");
        assert_eq!(default.remote_topic("t"), "at");
        assert!(default.came_from_target("bt") && !default.came_from_target("tb"));
        assert!(!ReplicationPolicy { target_alias: String::new(), ..default }.came_from_target("t"));
        let identity = policy(true, "", "");
        assert!(identity.came_from_target("bheartbeats") && !identity.came_from_target("books"));
    }

    #[test]
    fn internal_topics_use_their_own_separator() {
        for (internal, syncs, checkpoints) in [
            ("__", "mm2-offset-syncs__b__internal", "a__checkpoints__internal"),
            (".", "mm2-offset-syncs.b.internal", "a.checkpoints.internal"),
        ] {
            let policy = policy(false, "__", internal);
            assert_eq!([policy.offset_syncs_topic("b"), policy.checkpoints_topic()], [syncs, checkpoints]);
            assert!([syncs, checkpoints, "__consumer_offsets", ".x"].iter().all(|topic| policy.is_internal(topic)));
            assert!(!policy.is_internal("orders.internal") && policy.came_from_target("b__t"));
        }
    }
}
