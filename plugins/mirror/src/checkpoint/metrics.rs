//! Publishes where each group of a task stands in both clusters.

use std::collections::BTreeMap;

use connect_api::{Metric, PluginMetrics, TopicPartition};
use parking_lot::Mutex;

use crate::now_ms;
use crate::policy::ReplicationPolicy;

// Each metric is a name and a help text.
const SOURCE_OFFSET: (&str, &str) = (
    "kafka_connect_mirror_group_source_offset",
    "The group's committed offset in the source partition, as of its last translation.",
);
const TARGET_OFFSET: (&str, &str) = (
    "kafka_connect_mirror_group_target_offset",
    "The offset at which the group continues in the remote partition. Absent if the offset has no translation.",
);
const REPEATS: (&str, &str) = (
    "kafka_connect_mirror_group_repeated_records",
    "The most records that the group repeats from its target offset, besides those that were copied twice. It is 0 \
     for an exact offset, and absent while the group has read records that are not copied yet.",
);
const TRANSLATED_AT: (&str, &str) = (
    "kafka_connect_mirror_group_last_translation_timestamp_seconds",
    "When the group's offsets were last translated, in seconds since the epoch.",
);
const SYNCED_AT: (&str, &str) = (
    "kafka_connect_mirror_group_last_sync_timestamp_seconds",
    "When the group's offsets in the target cluster were last brought up to date, in seconds since the epoch. It \
     needs sync.group.offsets.enabled, and stands still while the group has members there.",
);

/// Where a group stands in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Standing {
    /// The source partition.
    pub partition: TopicPartition,
    pub source_offset: i64,
    /// `None` if the offset has no translation.
    pub target_offset: Option<i64>,
    /// `None` if there is no known limit.
    pub repeats: Option<u64>,
}

#[derive(Default)]
struct GroupState {
    partitions: Vec<Standing>,
    translated_ms: Option<i64>,
    synced_ms: Option<i64>,
}

pub struct GroupMetrics {
    policy: ReplicationPolicy,
    groups: Mutex<BTreeMap<String, GroupState>>,
}

impl GroupMetrics {
    pub fn new(policy: ReplicationPolicy) -> GroupMetrics {
        GroupMetrics { policy, groups: Mutex::default() }
    }

    pub fn record_translation(&self, group: &str, partitions: Vec<Standing>, is_complete: bool) {
        let mut groups = self.groups.lock();
        let state = groups.entry(group.to_owned()).or_default();

        state.partitions = partitions;
        if is_complete {
            state.translated_ms = Some(now_ms());
        }
    }

    pub fn record_sync(&self, group: &str) {
        self.groups.lock().entry(group.to_owned()).or_default().synced_ms = Some(now_ms());
    }
}

impl GroupState {
    fn metrics(&self) -> Vec<Metric> {
        let gauge = |(name, help), value: f64| Metric::gauge(name, help, value);
        let time = |(metric, time_ms): (_, Option<i64>)| Some(gauge(metric, time_ms? as f64 / 1000.0));

        let times = [(TRANSLATED_AT, self.translated_ms), (SYNCED_AT, self.synced_ms)];
        let mut metrics: Vec<_> = times.into_iter().filter_map(time).collect();

        for Standing { partition: id, source_offset, target_offset, repeats } in &self.partitions {
            let values = [
                Some(gauge(SOURCE_OFFSET, *source_offset as f64)),
                target_offset.map(|offset| gauge(TARGET_OFFSET, offset as f64)),
                repeats.map(|repeats| gauge(REPEATS, repeats as f64)),
            ];
            let with_labels =
                |metric: Metric| metric.with("topic", &*id.topic).with("partition", id.partition.to_string());
            metrics.extend(values.into_iter().flatten().map(with_labels));
        }

        metrics
    }
}

impl PluginMetrics for GroupMetrics {
    fn read(&self) -> Vec<Metric> {
        let ReplicationPolicy { source_alias, target_alias, .. } = &self.policy;

        let mut metrics = Vec::new();
        for (group, state) in self.groups.lock().iter() {
            let with_labels =
                |metric: Metric| metric.with("group", group).with("source", source_alias).with("target", target_alias);
            metrics.extend(state.metrics().into_iter().map(with_labels));
        }

        metrics
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documentation_lists_every_metric() {
        let partition = TopicPartition::new("orders", 0);
        let standing = Standing { partition, source_offset: 1, target_offset: Some(1), repeats: Some(0) };
        let state = GroupState { partitions: vec![standing], translated_ms: Some(0), synced_ms: Some(0) };

        connect_test_docs::metrics::assert_plugin_documented("mirror-checkpoints", &state.metrics());
    }
}
