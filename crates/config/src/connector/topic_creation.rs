//! Parses the `topic.creation.*` settings, which control how a source's missing topics are created (KIP-158; Java:
//! `SourceConnectorConfig`, `TopicCreationConfig`, `TopicCreationGroup`).
//!
//! Java's validation ignores these settings, so an invalid setting fails the connector at startup. Here, the validation
//! response ignores them too, but a request to create a connector with an invalid setting is rejected.

use std::str::FromStr;

use connect_api::config_def::parse_type;
use connect_api::java_text::whole_pattern;
use connect_api::{ConnectError, ParsedValue, Props, Result, Type};
use fancy_regex::Regex;

use super::limits::{ALIASES_MAX, too_many_aliases};
use super::nested::aliases;
use crate::worker::with_prefix;

const GROUPS: &str = "topic.creation.groups";

/// The group for topics that match no other group. It exists even if `topic.creation.groups` does not list it.
const DEFAULT_GROUP: &str = "default";

const INCLUDE: &str = "include";
const EXCLUDE: &str = "exclude";
const PARTITIONS: &str = "partitions";
const REPLICATION_FACTOR: &str = "replication.factor";

/// The settings used to create the topics of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicCreationGroup {
    /// The group name.
    pub name: String,
    /// The number of partitions, or -1 for the broker default.
    pub partitions: i32,
    /// The replication factor, or -1 for the broker default.
    pub replication_factor: i16,
    /// Topic-level settings, such as `cleanup.policy`.
    pub settings: Props,
}

/// A group that is selected by include and exclude patterns.
#[derive(Debug, Clone)]
struct PatternGroup {
    include: Regex,
    exclude: Regex,
    group: TopicCreationGroup,
}

/// A source's topic groups, in the order of `topic.creation.groups`.
#[derive(Debug, Clone)]
pub struct TopicCreationGroups {
    by_pattern: Vec<PatternGroup>,
    default: TopicCreationGroup,
}

impl TopicCreationGroups {
    /// Parses a source's topic groups. Returns `None` if topic creation is left to the brokers. Errors name the invalid
    /// setting.
    pub fn from_props(props: &Props) -> Result<Option<TopicCreationGroups>> {
        let names = aliases(props, GROUPS);
        if names.is_empty() && !props.keys().any(|name| name.starts_with("topic.creation.") && name != GROUPS) {
            return Ok(None);
        }
        if names.len() > ALIASES_MAX {
            return Err(ConnectError::config(format!("{GROUPS}: {}", too_many_aliases(names.len()))));
        }
        // The default group ignores include and exclude patterns.
        let default = parse_group(props, DEFAULT_GROUP, None)?;
        let mut by_pattern = Vec::new();
        for name in names.iter().filter(|name| *name != DEFAULT_GROUP) {
            let (include, exclude) = (
                compile_patterns(props, &setting_name(name, INCLUDE))?,
                compile_patterns(props, &setting_name(name, EXCLUDE))?,
            );
            by_pattern.push(PatternGroup { include, exclude, group: parse_group(props, name, Some(&default))? });
        }
        Ok(Some(TopicCreationGroups { by_pattern, default }))
    }

    /// Returns the first group that includes the topic and does not exclude it, or else the default group.
    pub fn group_for(&self, topic: &str) -> &TopicCreationGroup {
        // A pattern that takes too long to evaluate does not match.
        let matches = |pattern: &Regex| pattern.is_match(topic).unwrap_or(false);
        let matching =
            self.by_pattern.iter().find(|by_pattern| matches(&by_pattern.include) && !matches(&by_pattern.exclude));
        matching.map_or(&self.default, |by_pattern| &by_pattern.group)
    }
}

/// Returns the full name of a group's setting.
fn setting_name(group: &str, name: &str) -> String {
    format!("topic.creation.{group}.{name}")
}

/// Parses a group. The partition count and replication factor fall back to `default`. Pass `None` to parse the
/// default group itself, which must set both.
fn parse_group(props: &Props, name: &str, default: Option<&TopicCreationGroup>) -> Result<TopicCreationGroup> {
    let mut settings = with_prefix(props, &setting_name(name, ""));
    settings.retain(|name, _| ![INCLUDE, EXCLUDE, PARTITIONS, REPLICATION_FACTOR].contains(&name.as_str()));
    Ok(TopicCreationGroup {
        name: name.to_owned(),
        partitions: parse_count(props, &setting_name(name, PARTITIONS), default.map(|default| default.partitions))?,
        replication_factor: parse_count(
            props,
            &setting_name(name, REPLICATION_FACTOR),
            default.map(|default| default.replication_factor),
        )?,
        settings,
    })
}

/// Parses a partition count or replication factor.
fn parse_count<T: FromStr + PartialOrd + From<i8>>(props: &Props, setting: &str, default: Option<T>) -> Result<T> {
    let Some(text) = props.get(setting) else {
        return default.ok_or_else(|| {
            ConnectError::config(format!(
                "{setting} is missing; it is required when a connector has topic.creation settings"
            ))
        });
    };
    let count: Option<T> = text.trim().parse().ok();
    count.filter(|count| *count >= T::from(1_i8) || *count == T::from(-1_i8)).ok_or_else(|| {
        ConnectError::config(format!(
            "{setting} is {text:?}, but must be a positive number, or -1 for the broker default"
        ))
    })
}

/// Compiles a list of patterns into one regex that matches a whole topic name against any of them.
fn compile_patterns(props: &Props, setting: &str) -> Result<Regex> {
    let invalid_pattern =
        |pattern: &str, reason: &str| ConnectError::config(format!("{setting}: invalid pattern {pattern:?}: {reason}"));
    let java_patterns = match props.get(setting).map(|text| parse_type(Type::List, text)) {
        Some(Ok(ParsedValue::List(java_patterns))) => java_patterns,
        _ => Vec::new(),
    };
    // Each pattern is checked by itself, so that an error names it.
    for pattern in &java_patterns {
        if pattern.rfind('{').is_some_and(|open| !pattern[open..].contains('}')) {
            return Err(invalid_pattern(
                pattern,
                "the pattern has a { without its }, because commas separate patterns",
            ));
        }
        whole_pattern(pattern, Regex::new).map_err(|reason| invalid_pattern(pattern, &reason))?;
    }
    let combined = java_patterns.join("|");
    whole_pattern(&combined, Regex::new).map_err(|reason| invalid_pattern(&combined, &reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULT_PARTITIONS: (&str, &str) = ("topic.creation.default.partitions", "3");
    const DEFAULT_REPLICAS: (&str, &str) = ("topic.creation.default.replication.factor", "-1");

    fn groups(settings: &[(&str, &str)]) -> Result<Option<TopicCreationGroups>> {
        TopicCreationGroups::from_props(&props(settings))
    }

    fn props(settings: &[(&str, &str)]) -> Props {
        settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn topic_belongs_to_first_matching_group() {
        let groups = groups(&[
            DEFAULT_PARTITIONS,
            DEFAULT_REPLICAS,
            ("topic.creation.default.include", "["),
            ("topic.creation.default.exclude", ".*"),
            ("topic.creation.groups", "compacted, default, wide, none, dotted.name"),
            ("topic.creation.compacted.include", r"orders\..*, (?!tmp-)[a-z]+-state"),
            ("topic.creation.compacted.exclude", r".*\.log, orders\.\d+"),
            ("topic.creation.wide.include", "orders.*,a|b"),
            ("topic.creation.dotted.name.include", r"x|[\w-.]+\.raw"),
        ]);
        let groups = groups.unwrap().unwrap();
        for (topic, group) in [
            ("orders.eu", "compacted"),
            ("shop-state", "compacted"),
            ("tmp-state", "default"),
            ("orders.eu.log", "wide"),
            ("orders.17", "wide"),
            ("orders", "wide"),
            ("a", "wide"),
            ("b", "wide"),
            // The whole name has to match.
            ("my-orders.eu", "default"),
            ("ab", "default"),
            ("x", "dotted.name"),
            ("a-b.c.raw", "dotted.name"),
            ("lines", "default"),
        ] {
            assert_eq!(groups.group_for(topic).name, group, "{topic}");
        }
    }

    #[test]
    fn group_falls_back_to_default_group() {
        let groups = groups(&[
            DEFAULT_PARTITIONS,
            DEFAULT_REPLICAS,
            ("topic.creation.default.retention.ms", "1000"),
            ("topic.creation.groups", "one,two"),
            ("topic.creation.one.include", "one"),
            ("topic.creation.one.partitions", " 1 "),
            ("topic.creation.one.cleanup.policy", "compact"),
            ("topic.creation.two.include", "two"),
            ("topic.creation.two.exclude", "none"),
            ("topic.creation.two.replication.factor", "2"),
            ("topic.creation.unlisted.partitions", "0"),
        ]);
        let groups = groups.unwrap().unwrap();
        for (topic, partitions, replication_factor, settings) in [
            ("one", 1, -1, &[("cleanup.policy", "compact")][..]),
            // As in Java, topic-level settings are not inherited from the default group.
            ("two", 3, 2, &[]),
            ("other", 3, -1, &[("retention.ms", "1000")]),
        ] {
            let group = groups.group_for(topic);
            assert_eq!((group.partitions, group.replication_factor), (partitions, replication_factor), "{topic}");
            assert_eq!(group.settings, props(settings), "{topic}");
        }
    }

    #[test]
    fn too_many_groups_are_rejected_before_their_patterns_are_compiled() {
        let names = (0..=ALIASES_MAX).map(|number| format!("g{number}")).collect::<Vec<_>>().join(",");
        let error = groups(&[DEFAULT_PARTITIONS, DEFAULT_REPLICAS, (GROUPS, &names)]).unwrap_err();
        assert!(error.message().starts_with(GROUPS), "{error}");
    }

    #[test]
    fn source_without_groups_leaves_creation_to_brokers() {
        for settings in [&[][..], &[("topic.creation.groups", " ")]] {
            assert!(groups(settings).unwrap().is_none(), "{settings:?}");
        }
    }

    #[test]
    fn errors_name_invalid_setting() {
        let both = [DEFAULT_PARTITIONS, DEFAULT_REPLICAS];
        let with = |more: &[(&'static str, &'static str)]| [&both[..], more].concat();
        let in_group = |setting, value| with(&[("topic.creation.groups", "g"), (setting, value)]);
        for (settings, invalid_setting) in [
            (vec![DEFAULT_PARTITIONS], "topic.creation.default.replication.factor"),
            (vec![("topic.creation.unlisted.partitions", "3")], "topic.creation.default.partitions"),
            (vec![DEFAULT_REPLICAS], "topic.creation.default.partitions"),
            (vec![("topic.creation.groups", "default")], "topic.creation.default.partitions"),
            (with(&[("topic.creation.default.partitions", "0")]), "topic.creation.default.partitions"),
            (with(&[("topic.creation.default.partitions", "many")]), "topic.creation.default.partitions"),
            (with(&[("topic.creation.default.replication.factor", "-2")]), "topic.creation.default.replication.factor"),
            (in_group("topic.creation.g.replication.factor", "32768"), "topic.creation.g.replication.factor"),
            (in_group("topic.creation.g.partitions", ""), "topic.creation.g.partitions"),
            (in_group("topic.creation.g.include", "["), "topic.creation.g.include"),
            (in_group("topic.creation.g.exclude", "a)|(b"), "topic.creation.g.exclude"),
            // The comma splits this into two patterns, and the first is invalid.
            (in_group("topic.creation.g.include", r"orders-\d{1,3}"), "topic.creation.g.include"),
        ] {
            let error = groups(&settings).err().unwrap_or_else(|| panic!("{settings:?} was accepted"));
            assert!(error.message().starts_with(invalid_setting), "{settings:?}: {error}");
        }
    }
}
