//! Decides whether a sink's listed topics are spread evenly over its tasks, instead of being placed by their hash.
//!
//! Tasks that disagree would read some partitions twice and others never. The connector's holder therefore decides, and
//! stores its decision in the task configurations, which all workers apply together.

use std::collections::BTreeSet;

use connect_api::Props;
use connect_config::{ClientKind, WorkerConfig};
use connect_storage::records::RawConfig;

/// The key in a task configuration, and its only value.
pub const RULE: (&str, &str) = ("connect.node.task.assignment", "spread");

/// Kafka's assignors that balance across topics.
const BALANCING_ASSIGNORS: [&str; 3] = [
    "org.apache.kafka.clients.consumer.RoundRobinAssignor",
    "org.apache.kafka.clients.consumer.StickyAssignor",
    "org.apache.kafka.clients.consumer.CooperativeStickyAssignor",
];

/// Returns whether a sink lists several topics, and its preferred assignor would balance them in a Java worker.
pub fn is_requested(worker: &WorkerConfig, connector: &Props) -> bool {
    let has_several_topics = connector.get("topics").is_some_and(|topics| topics.contains([',', '$']));
    if !has_several_topics {
        return false;
    }

    let consumer = worker.client_props_of(ClientKind::Consumer, connector);
    let preferred = consumer.get("partition.assignment.strategy").and_then(|list| list.split(',').next());

    preferred.is_some_and(|class| BALANCING_ASSIGNORS.contains(&class.trim()))
}

/// Stores the decision in task configurations. It replaces what a plugin has copied from the connector's settings.
pub fn store(tasks: &mut [RawConfig], spreads: bool) {
    for task in tasks {
        if spreads {
            task.insert(RULE.0.to_owned(), Some(RULE.1.to_owned()));
        } else {
            task.remove(RULE.0);
        }
    }
}

/// Returns the topics to spread. They come from the task's configuration, because the connector's may be newer.
pub fn topics(task: &Props) -> BTreeSet<&str> {
    let spreads = task.get(RULE.0).is_some_and(|rule| rule == RULE.1);
    let listed = task.get("topics").filter(|_| spreads).map_or("", String::as_str);

    listed.split(',').map(str::trim).filter(|topic| !topic.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;
    use connect_storage::records::non_null_settings;

    use super::*;
    use crate::runtime::limits::tests::worker;

    const STRATEGY: &str = "consumer.override.partition.assignment.strategy";

    #[test]
    fn only_the_preferred_assignor_counts() {
        let round_robin = BALANCING_ASSIGNORS[0];
        let range_first = format!("org.apache.kafka.clients.consumer.RangeAssignor, {round_robin}");
        let requests = |list| is_requested(&worker(&[]), &props([("topics", "a,b"), (STRATEGY, list)]));

        assert!(requests(round_robin) && !requests(&range_first));
        assert!(!is_requested(&worker(&[]), &props([("topics.regex", "a|b"), (STRATEGY, round_robin)])));

        let inheriting = worker(&[("consumer.partition.assignment.strategy", round_robin)]);
        assert!(is_requested(&inheriting, &props([("topics", "a,b")])));
    }

    #[test]
    fn tasks_follow_the_stored_decision() {
        let mut tasks = [RawConfig::from([("topics".to_owned(), Some("b, a,b".to_owned()))])];

        store(&mut tasks, true);
        assert_eq!(topics(&non_null_settings(&tasks[0])), BTreeSet::from(["a", "b"]));

        store(&mut tasks, false);
        assert_eq!(topics(&non_null_settings(&tasks[0])), BTreeSet::new());
    }
}
