//! Assigns partitions to sink tasks as a pure function of topic, partition and task count. There is no group membership
//! and no rebalance, so a new topic or partition never moves an existing one.

use std::collections::{BTreeMap, BTreeSet};

use connect_api::java_text::rust_pattern;
use connect_api::{ConnectError, Props, Result, TopicPartition};
use regex::Regex;

use crate::topic_filter::TopicFilter;
use connect_backend::FoundTopic;

/// Kafka's internal topics, which patterns never match (`exclude.internal.topics`).
const INTERNAL_TOPICS: [&str; 3] = ["__consumer_offsets", "__transaction_state", "__share_group_state"];

/// The topics of a sink connector.
#[derive(Debug, Clone)]
pub enum TopicSubscription {
    /// The topics listed in the `topics` setting.
    Listed(Vec<String>),
    /// `topics.regex`: all current and future topics whose whole name matches.
    Matching(Regex),
}

impl TopicSubscription {
    /// Parses `topics` and `topics.regex`, exactly one of which must be set (Java: `SinkConnectorConfig`).
    pub fn from_props(props: &Props) -> Result<TopicSubscription> {
        let text = |name: &str| props.get(name).map_or("", |text| text.trim());
        let listed = text("topics").split(',').map(str::trim).filter(|topic| !topic.is_empty());
        let listed: Vec<_> = listed.map(str::to_owned).collect();
        match (listed.is_empty(), text("topics.regex")) {
            (true, "") => Err(ConnectError::config("either topics or topics.regex is required").with_setting("topics")),
            (false, "") => Ok(TopicSubscription::Listed(listed)),
            (true, pattern) => Ok(TopicSubscription::Matching(compile_full_match(pattern)?)),
            (false, _) => {
                Err(ConnectError::config("only one of topics and topics.regex may be set").with_setting("topics.regex"))
            }
        }
    }

    /// Returns whether the sink reads this topic.
    pub fn includes(&self, topic: &str) -> bool {
        match self {
            TopicSubscription::Listed(names) => names.iter().any(|name| name == topic),
            TopicSubscription::Matching(pattern) => pattern.is_match(topic) && !INTERNAL_TOPICS.contains(&topic),
        }
    }
}

/// Compiles a pattern that must match the whole name. Matching takes linear time for any pattern.
fn compile_full_match(pattern: &str) -> Result<Regex> {
    let invalid = |reason: &str| {
        ConnectError::config(format!(
            "topics.regex is {pattern:?}, which cannot be used: {reason}. Patterns use the syntax of the Rust regex \
             crate, which is like Java's but without look-around, back references and possessive quantifiers; rewrite \
             the pattern, or list the names in topics instead"
        ))
        .with_setting("topics.regex")
    };
    let translated = rust_pattern(pattern).map_err(|reason| invalid(&reason))?;
    // Validate the pattern by itself first, because `a)|(b` would become valid inside the group.
    Regex::new(&translated).and_then(|_| Regex::new(&format!(r"\A(?:{translated})\z"))).map_err(|error| {
        let text = error.to_string();
        // The error text shows the pattern with a caret below it, and has the reason on its last line.
        invalid(text.lines().last().unwrap_or_default().trim_start_matches("error: "))
    })
}

/// Selects one task's share of a connector's topic partitions.
#[derive(Debug, Clone)]
pub struct PartitionSelector {
    topics: TopicSubscription,
    /// The topics that a pattern may match.
    readable: TopicFilter,
    task: u32,
    task_count: u32,
}

impl PartitionSelector {
    /// Creates the selector for task `task` out of `task_count`.
    pub fn new(topics: TopicSubscription, task: u32, task_count: u32) -> PartitionSelector {
        PartitionSelector { topics, readable: TopicFilter::default(), task, task_count: task_count.max(1) }
    }

    /// Makes a pattern skip all other topics. Listed topics are the caller's to check, and to report.
    #[must_use]
    pub fn matching_only(self, readable: TopicFilter) -> PartitionSelector {
        PartitionSelector { readable, ..self }
    }

    /// Returns whether the connector has only one task.
    pub(super) fn is_single_task(&self) -> bool {
        self.task_count == 1
    }

    /// Returns the topic names, unless a pattern is used.
    pub(super) fn listed(&self) -> Option<&[String]> {
        match &self.topics {
            TopicSubscription::Listed(names) => Some(names),
            TopicSubscription::Matching(_) => None,
        }
    }

    /// Returns whether the connector reads this topic.
    pub fn selects(&self, topic: &str) -> bool {
        match &self.topics {
            TopicSubscription::Listed(names) => names.iter().any(|name| name == topic),
            TopicSubscription::Matching(_) => self.topics.includes(topic) && self.readable.allows(topic),
        }
    }

    /// Returns whether this partition is assigned to this task, whether or not it exists yet.
    pub fn owns(&self, partition: &TopicPartition) -> bool {
        self.selects(&partition.topic) && task_of(&partition.topic, partition.partition, self.task_count) == self.task
    }

    /// Returns this task's partitions among the discovered topics.
    pub fn partitions(&self, found: &BTreeMap<String, FoundTopic>) -> BTreeSet<TopicPartition> {
        let partitions = found.iter().flat_map(|(topic, found)| {
            (0..found.partitions).map(move |partition| TopicPartition::new(topic.as_str(), partition))
        });
        partitions.filter(|partition| self.owns(partition)).collect()
    }

    /// Returns whether every listed topic exists or, for a pattern, at least one topic matches.
    pub(super) fn is_complete(&self, found: &BTreeMap<String, FoundTopic>) -> bool {
        match &self.topics {
            TopicSubscription::Listed(names) => names.iter().all(|name| found.contains_key(name)),
            TopicSubscription::Matching(_) => !found.is_empty(),
        }
    }

    /// Describes the missing topics. Each missing topic is reported by only one task, the one that would read its
    /// partition 0. `expected` returns the topics of empty tables, which are not missed.
    pub(super) fn missing(
        &self,
        found: &BTreeMap<String, FoundTopic>,
        expected: impl FnOnce() -> BTreeSet<String>,
    ) -> Option<String> {
        if self.is_complete(found) {
            return None;
        }

        let expected = expected();
        let TopicSubscription::Listed(names) = &self.topics else {
            let should_report = self.task == 0 && !expected.iter().any(|topic| self.selects(topic));
            let scope = if self.readable.allows_all() { "" } else { " among those that the connector may read" };
            return should_report
                .then(|| format!("no topic matches topics.regex{scope}; it must match the whole name"));
        };
        let should_report = |name: &&str| {
            !found.contains_key(*name) && !expected.contains(*name) && task_of(name, 0, self.task_count) == self.task
        };
        let missing: Vec<&str> = names.iter().map(String::as_str).filter(should_report).collect();
        (!missing.is_empty()).then(|| {
            format!("no topic is named {}, or the worker lacks permission to describe it", missing.join(" or "))
        })
    }

    /// Returns the setting that selects the topics.
    pub(super) fn setting(&self) -> &'static str {
        if matches!(self.topics, TopicSubscription::Listed(_)) { "topics" } else { "topics.regex" }
    }
}

/// Returns the task that reads a partition. A topic's partitions are assigned round-robin, starting at a task that
/// depends on the topic name. The hash is 64-bit FNV-1a over the UTF-8 name and must never change. Otherwise, during an
/// upgrade, tasks on old and new workers would read the same partitions.
pub(super) fn task_of(topic: &str, partition: i32, task_count: u32) -> u32 {
    let hash = topic
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3));
    // Partition numbers are never negative.
    (hash.wrapping_add(partition as u64) % u64::from(task_count)) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topics(settings: &[(&str, &str)]) -> Result<TopicSubscription> {
        TopicSubscription::from_props(
            &settings.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
        )
    }

    fn found(topics: &[(&str, i32)]) -> BTreeMap<String, FoundTopic> {
        topics
            .iter()
            .map(|(name, partitions)| (name.to_string(), FoundTopic { id: 0, partitions: *partitions }))
            .collect()
    }

    #[test]
    fn assignment_is_stable() {
        let tasks = |topic| (0..4).map(|partition| task_of(topic, partition, 3)).collect::<Vec<_>>();
        assert_eq!(tasks("orders"), [1, 2, 0, 1]);
        assert_eq!(tasks("größe"), [1, 2, 0, 1]);
    }

    #[test]
    fn every_partition_has_one_task_and_never_moves() {
        for setting in [("topics", "a,b, missing"), ("topics.regex", "a|b|miss.*")] {
            let topics = topics(&[setting]).unwrap();
            let before = found(&[("a", 7), ("b", 5)]);
            let after = found(&[("a", 9), ("b", 5), ("missing", 2)]);
            let mut seen = 0;
            for task in 0..4 {
                let selection = PartitionSelector::new(topics.clone(), task, 4);
                let old = selection.partitions(&before);
                let new = selection.partitions(&after);
                assert!(old.is_subset(&new));
                seen += new.len();
            }
            assert_eq!(seen, 16);
        }
    }

    #[test]
    fn pattern_matches_whole_names_and_excludes_internal_topics() {
        let selects = |pattern: &str, topic: &str| {
            PartitionSelector::new(topics(&[("topics.regex", pattern)]).unwrap(), 0, 1).selects(topic)
        };
        assert!(selects("orders-.*", "orders-eu") && !selects("orders-.*", "my-orders-eu"));
        assert!(selects("a|bc", "bc") && !selects("a|bc", "abc") && !selects("^a$|^b", "bc"));
        assert!(selects("(?i)ORDERS", "orders") && selects("[a-z&&[^x]]+", "abc") && !selects("[a-z&&[^x]]+", "axc"));
        assert!(selects(".*", "connect-status") && selects("__.*", "__mine"));
        assert!(selects(r"\Qa.\E[\w-.]+", "a.b-c.d") && !selects(r"\Qa.\E[\w-.]+", "a-b"));
        assert!(selects(r"\p{Alnum}+-\p{XDigit}{4}", "log-c0de") && !selects(r"\p{XDigit}+", "log"));
        for internal in INTERNAL_TOPICS {
            assert!(!selects(".*", internal));
        }
        // A backtracking engine would take exponential time.
        assert!(!selects("(a+)+b", &"a".repeat(249)));
    }

    #[test]
    fn requires_exactly_one_setting_and_a_valid_pattern() {
        let error = |settings: &[(&str, &str)]| topics(settings).unwrap_err().to_string();
        assert!(
            error(&[]).contains("is required")
                && error(&[("topics", " , "), ("topics.regex", "")]).contains("is required")
        );
        assert!(error(&[("topics", "a"), ("topics.regex", "b")]).contains("only one"));
        assert!(error(&[("topics.regex", "(?!a).*")]).contains("look-around"));
        assert!(error(&[("topics.regex", r"(a)\1")]).contains("backreferences"));
        assert!(error(&[("topics.regex", "a)|(b")]).contains("a)|(b"));
        assert!(error(&[("topics.regex", "((a{1000}){1000}){1000}")]).contains("exceeds size limit"));
    }

    #[test]
    fn missing_topics_are_reported() {
        let selection = |setting| PartitionSelector::new(topics(&[setting]).unwrap(), 0, 1);
        assert!(selection(("topics", "a")).is_complete(&found(&[("a", 1)])));
        assert!(!selection(("topics", "a,b")).is_complete(&found(&[("a", 1)])));
        assert!(!selection(("topics.regex", ".*")).is_complete(&found(&[])));
        let missing = |setting: (&str, &str), found: &BTreeMap<String, FoundTopic>| {
            let topics = topics(&[setting]).unwrap();
            let expected = || BTreeSet::from(["empty".to_owned()]);
            let messages =
                (0..3).filter_map(|task| PartitionSelector::new(topics.clone(), task, 3).missing(found, expected));
            messages.collect::<Vec<_>>().join("\n")
        };
        assert_eq!(missing(("topics", "a"), &found(&[("a", 1)])), "");
        assert_eq!(missing(("topics", "a,empty"), &found(&[("a", 1)])), "");
        assert_eq!(missing(("topics.regex", "e.*"), &found(&[])), "");
        let report = missing(("topics", "a,b,c,d"), &found(&[("a", 1)]));
        assert!(
            report.contains("named c,") && report.contains("named b or d,"),
            "each topic is reported by one task: {report}"
        );
        assert!(missing(("topics.regex", "a"), &found(&[])).starts_with("no topic matches"));
        let selection = PartitionSelector::new(topics(&[("topics", "t")]).unwrap(), 1, 2);
        let owned = |partition| selection.owns(&TopicPartition::new("t", partition));
        assert_ne!(owned(0), owned(1));
        assert!(!selection.owns(&TopicPartition::new("other", 0)) && !selection.owns(&TopicPartition::new("other", 1)));
    }
}
