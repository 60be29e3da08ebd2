//! Announces the [expected topics](connect_storage::expected_topics) of the source tasks on this worker.

use std::collections::{BTreeMap, BTreeSet};

use connect_api::tables::TableReport;
use connect_metrics::TaskKind;
use connect_storage::destinations;
use connect_storage::expected_topics::{self, Announcement};
use connect_storage::offset_store::OffsetError;
use connect_storage::records::non_null_settings;

use crate::runtime::wall_clock::wall_clock_ms;
use crate::service::RequestContext;
use crate::service::connection_test::routing::routed_names;

impl RequestContext {
    /// Stores the announcements that have changed, and removes them for deleted and reconfigured connectors. Also
    /// removes the destinations that deleted sinks have announced.
    pub(super) async fn announce_expected_topics(&self) -> Result<(), OffsetError> {
        let store = &*self.stores.offsets;
        let mut stored = expected_topics::announcements(store);

        for (connector, task, metrics) in self.deps.metrics.tasks() {
            if metrics.kind() != TaskKind::Source {
                continue;
            }

            // A task that has yet to list its tables keeps its announcement.
            let tables = metrics.health().tables().report();
            if tables.is_empty() {
                continue;
            }

            let current = self.announcement(&connector, tables).await;
            let key = (connector, task);
            if stored.remove(&key) != current {
                expected_topics::put(store, &key, current).await?;
            }
        }

        for (key, announcement) in stored {
            if self.state.connector(&key.0).is_none_or(|entry| entry.change.time > announcement.change_ms) {
                expected_topics::put(store, &key, None).await?;
            }
        }

        destinations::prune(store, |connector| self.state.connector(connector).is_some(), wall_clock_ms()).await
    }

    async fn announcement(&self, connector: &str, tables: BTreeMap<String, TableReport>) -> Option<Announcement> {
        let entry = self.state.connector(connector)?;
        let config = non_null_settings(&entry.config);
        let registry = self.deps.registry();

        let topics: Vec<String> = tables.into_values().filter_map(unused_topic).collect();
        let routed = tokio::task::spawn_blocking(move || routed_names(&registry, &config, &topics).ok().flatten());
        let mut topics = routed.await.ok().flatten()?;

        // If a sink cannot find a topic that an earlier run has written to, it was deleted or an ACL hides it.
        let used: BTreeSet<&str> = self.statuses.topics(connector).map(|(topic, _)| topic).collect();
        topics.retain(|topic| !used.contains(topic.as_str()));

        Announcement::new(entry.change.time, &topics)
    }
}

/// Returns the topic of a table from which the task has read no row.
fn unused_topic(table: TableReport) -> Option<String> {
    let has_rows = table.last_change.is_some() || table.status.progress.is_some_and(|(done, _)| done > 0);

    table.status.topic.filter(|_| !has_rows)
}
