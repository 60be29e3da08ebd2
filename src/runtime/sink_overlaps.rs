//! Finds sinks that read the same topic with the same consumer group. Java workers divide the partitions between such
//! sinks. Here a task knows only the tasks of its own connector, so each of the sinks would get every record.
//! Only one of them may run.

use std::collections::{BTreeMap, BTreeSet};

use connect_api::Props;
use connect_config::worker::brokers;
use connect_config::{ClientKind, WorkerConfig};
use connect_health::checks::list;
use connect_pipeline::TopicSubscription;
use connect_storage::ClusterState;
use connect_storage::config_records::TargetState;
use connect_storage::records::non_null_settings;

use super::sink_groups::{GROUP_OVERRIDE, consumer_group, may_be_sink};
use crate::plugins::Registry;

pub const REMEDY: &str = "keep one sink and raise its tasks.max, or give each its own group if all need every record";

/// The sinks of each consumer group that has more than one.
pub struct SharedGroups(BTreeMap<String, Vec<(String, TopicSubscription)>>);

/// Two or more sinks that get the same records.
#[derive(Debug, PartialEq, Eq)]
pub struct Overlap {
    pub group: String,
    pub sinks: Vec<String>,
    /// One topic that all of them read, or `None` if they have the same pattern and no known topic matches it.
    pub topic: Option<String>,
}

impl SharedGroups {
    /// Groups connectors, given by name and stored settings. References are compared as text.
    pub fn new<'a>(
        worker: &WorkerConfig,
        registry: &Registry,
        connectors: impl Iterator<Item = (&'a str, Props)>,
    ) -> SharedGroups {
        let mut groups: BTreeMap<String, Vec<(&str, Props)>> = BTreeMap::new();
        for (name, settings) in connectors {
            groups.entry(consumer_group(worker, name, &settings)).or_default().push((name, settings));
        }

        let mut shared = BTreeMap::new();
        for (group, connectors) in groups.into_iter().filter(|(_, connectors)| connectors.len() > 1) {
            // A sink with an invalid subscription reads nothing.
            let sinks = connectors.into_iter().filter(|(_, settings)| may_be_sink(registry, settings));
            let sinks = sinks
                .filter_map(|(name, settings)| Some((name.to_owned(), TopicSubscription::from_props(&settings).ok()?)));
            shared.insert(group, sinks.collect());
        }

        SharedGroups(shared)
    }

    /// Returns whether [`SharedGroups::overlaps`] needs to know the topics.
    pub fn has_patterns(&self) -> bool {
        self.0.values().flatten().any(|(_, subscription)| matches!(subscription, TopicSubscription::Matching(_)))
    }

    /// Patterns are compared by their text, and by whether they match `topics` or a topic that another sink lists.
    pub fn overlaps(&self, topics: &BTreeSet<&str>) -> Vec<Overlap> {
        self.0.iter().flat_map(|(group, sinks)| overlaps_in(group, sinks, topics)).collect()
    }
}

impl Overlap {
    /// Describes the overlap, with the names of the sinks if the reader may see all of them.
    pub fn describe(&self, shows_names: bool) -> String {
        let sinks = if shows_names { format!("the sinks {}", list(&self.sinks)) } else { "several sinks".to_owned() };
        let input = self.topic.as_ref().map_or("the same topics.regex".to_owned(), |topic| format!("topic {topic}"));

        format!(
            "{sinks} read {input} with the consumer group {}, so each would get every record, whereas Java workers \
             divide the partitions between them",
            self.group
        )
    }
}

/// Decides whether a sink may run beside the others of its consumer group.
pub struct OverlapCheck<'a> {
    pub worker: &'a WorkerConfig,
    pub registry: &'a Registry,
    pub state: &'a ClusterState,
    /// Whether the message may name the other sinks.
    pub shows_names: bool,
}

impl OverlapCheck<'_> {
    /// Checks a sink that is about to be written or resumed. `topics` returns the topics that another sink has read.
    pub fn for_request<'t>(
        &self,
        name: &str,
        settings: Props,
        topics: impl Fn(&str) -> Vec<&'t str>,
    ) -> Result<(), String> {
        self.against(name, settings, |_| true, topics)
    }

    /// Checks a stored sink, which another worker may have accepted. The sink that has the group by default may run,
    /// and otherwise the one that was written first.
    pub fn for_task(&self, name: &str) -> Result<(), String> {
        let rank = |name: &str| {
            self.state.connector(name).map(|entry| (entry.config.get(GROUP_OVERRIDE).is_some(), entry.offset))
        };
        let own_rank = rank(name);
        let may_share = own_rank.is_some_and(|(chose, _)| chose || self.worker.consumer.contains_key("group.id"));

        match self.state.connector(name).filter(|_| may_share) {
            Some(entry) => self.against(name, non_null_settings(&entry.config), |it| rank(it) < own_rank, |_| vec![]),
            None => Ok(()),
        }
    }

    fn against<'t>(
        &self,
        name: &str,
        settings: Props,
        has_precedence: impl Fn(&str) -> bool,
        topics: impl Fn(&str) -> Vec<&'t str>,
    ) -> Result<(), String> {
        let group = consumer_group(self.worker, name, &settings);
        let default_group = self.worker.consumer.get("group.id").map(|group| group.trim());
        let consumer = self.worker.client_props_of(ClientKind::Consumer, &settings);
        let mut sinks = vec![(name, settings)];
        let mut known_topics = BTreeSet::new();

        // This loop copies only the settings of connectors that are in the group.
        for (other, entry) in self.state.connectors().filter(|(other, _)| *other != name) {
            let is_in_group = match entry.config.get(GROUP_OVERRIDE).and_then(|it| it.as_deref()).or(default_group) {
                Some(chosen) => chosen.trim() == group,
                None => group.strip_prefix("connect-") == Some(other),
            };

            if !is_in_group || self.state.target_state(other) == TargetState::Stopped || !has_precedence(other) {
                continue;
            }

            // Without a common address, the sinks may read different clusters, and only get a notice.
            let other_settings = non_null_settings(&entry.config);
            let other_consumer = self.worker.client_props_of(ClientKind::Consumer, &other_settings);
            if !brokers(&consumer).is_disjoint(&brokers(&other_consumer)) {
                sinks.push((other, other_settings));
                known_topics.extend(topics(other));
            }
        }

        let overlaps = SharedGroups::new(self.worker, self.registry, sinks.into_iter()).overlaps(&known_topics);
        let Some(overlap) = overlaps.iter().find(|overlap| overlap.sinks.iter().any(|sink| sink == name)) else {
            return Ok(());
        };

        Err(format!("{}. Only one of them may run; {REMEDY}", overlap.describe(self.shows_names)))
    }
}

fn overlaps_in(group: &str, sinks: &[(String, TopicSubscription)], topics: &BTreeSet<&str>) -> Vec<Overlap> {
    let mut by_topic: BTreeMap<&str, BTreeSet<&str>> = topics.iter().map(|topic| (*topic, BTreeSet::new())).collect();
    let mut by_pattern: BTreeMap<&str, (&TopicSubscription, BTreeSet<&str>)> = BTreeMap::new();

    for (name, subscription) in sinks {
        match subscription {
            TopicSubscription::Listed(listed) => {
                for topic in listed {
                    by_topic.entry(topic).or_default().insert(name);
                }
            }
            TopicSubscription::Matching(pattern) => {
                by_pattern.entry(pattern.as_str()).or_insert((subscription, BTreeSet::new())).1.insert(name);
            }
        }
    }

    for (subscription, names) in by_pattern.values() {
        for (_, readers) in by_topic.iter_mut().filter(|(topic, _)| subscription.includes(topic)) {
            readers.extend(names);
        }
    }

    let of_topics = by_topic.into_iter().map(|(topic, readers)| (readers, Some(topic)));
    let of_patterns = by_pattern.into_values().map(|(_, readers)| (readers, None));
    let mut first_topics = BTreeMap::new();
    for (readers, topic) in of_topics.chain(of_patterns).filter(|(readers, _)| readers.len() > 1) {
        first_topics.entry(readers).or_insert(topic);
    }

    let overlaps = first_topics.into_iter().map(|(readers, topic)| Overlap {
        group: group.to_owned(),
        sinks: readers.into_iter().map(str::to_owned).collect(),
        topic: topic.map(str::to_owned),
    });
    overlaps.collect()
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;
    use crate::runtime::limits::tests::worker;
    use crate::runtime::sink_groups::GROUP_OVERRIDE;

    #[test]
    fn sinks_overlap_only_with_the_same_group_and_a_common_topic() {
        for (first, second, group, expected) in [
            (("topics", "x,y,z"), ("topics", "y, z"), "connect-a", Some(Some("y"))),
            (("topics", "x"), ("topics", "x"), "other", None),
            (("topics", "x,x"), ("topics", "y"), "connect-a", None),
            (("topics", "x1"), ("topics.regex", "x.*"), "connect-a", Some(Some("x1"))),
            (("topics.regex", "k.*"), ("topics.regex", ".*n"), "connect-a", Some(Some("known"))),
            (("topics.regex", "x.*"), ("topics.regex", "x.*"), "connect-a", Some(None)),
            (("topics.regex", "x.*"), ("topics.regex", "k.*"), "connect-a", None),
        ] {
            let class = ("connector.class", "FileStreamSink");
            let source = props([("connector.class", "FileStreamSource"), first, (GROUP_OVERRIDE, "connect-a")]);
            let connectors =
                [("a", props([class, first])), ("b", props([class, second, (GROUP_OVERRIDE, group)])), ("c", source)];

            let groups = SharedGroups::new(&worker(&[]), &Registry::built_in(), connectors.into_iter());

            let expected = expected.map(|topic| Overlap {
                group: group.to_owned(),
                sinks: vec!["a".to_owned(), "b".to_owned()],
                topic: topic.map(str::to_owned),
            });
            assert_eq!(groups.overlaps(&BTreeSet::from(["known"])), Vec::from_iter(expected), "{first:?} {second:?}");
        }
    }
}
