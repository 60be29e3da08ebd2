//! Keeps the truncations that a change capture source sends by default from failing its task.
//!
//! A truncation has no key, so a compacted topic rejects it. Only the worker knows the topic after the transformations.
//! It withholds such a record, and marks the table instead.

use std::sync::Arc;

use connect_api::SourceRecord;
use connect_api::tables::{Difference, TableReporter};
use connect_backend::TopicAdmin;
use connect_change_events::{ChangeEvent, Operation};

use crate::outgoing::OutgoingRecord;

pub struct TruncationFilter {
    admin: Arc<dyn TopicAdmin>,
}

/// The index of a truncation in its batch, and its table.
pub(crate) type Truncation = (usize, String);

impl TruncationFilter {
    pub fn new(admin: Arc<dyn TopicAdmin>) -> TruncationFilter {
        TruncationFilter { admin }
    }

    pub(crate) fn find(records: &[SourceRecord]) -> Vec<Truncation> {
        let truncation = |(index, source): (usize, &SourceRecord)| {
            let event = ChangeEvent::read(&source.record).ok()??;

            (event.operation == Operation::Truncate).then(|| (index, event.table.to_string()))
        };

        records.iter().enumerate().filter(|(_, source)| source.key.value.is_null()).filter_map(truncation).collect()
    }

    /// Removes the truncations that their topics may reject, and marks the table of each that is not sent.
    pub(crate) async fn apply(
        &self,
        truncations: Vec<Truncation>,
        batch: &mut [Option<OutgoingRecord>],
        tables: &TableReporter,
    ) {
        for (index, table) in truncations {
            let Some(slot) = batch.get_mut(index) else { continue };

            let obstacle = match slot {
                None => Some("a transformation has dropped that event"),
                Some(outgoing) if outgoing.record.key.is_none() => self.obstacle(&outgoing.record.topic).await,
                Some(_) => None,
            };

            if let Some(obstacle) = obstacle {
                *slot = None;

                let message = format!("it was truncated, but {obstacle}. Empty its copies, and dismiss this mark");
                tracing::warn!(table, "{message}");
                tables.mark(&table, Difference::ExtraRows, message);
            }
        }

        if let Err(error) = tables.flush().await {
            tracing::warn!(%error, "cannot store the marks of truncated tables yet");
        }
    }

    async fn obstacle(&self, topic: &str) -> Option<&'static str> {
        const UNKNOWN: &str = "that event was withheld, because its topic may be compacted and cannot be described. \
                               Allow DescribeConfigs on the topic, or set skipped.operations=none";

        match self.admin.describe_topic(topic).await {
            Ok(None) => None,
            Ok(Some(description)) if description.settings.is_some() => description
                .setting("cleanup.policy")
                .is_some_and(|policy| policy.contains("compact"))
                .then_some("its topic is compacted, and accepts no event without a key"),
            Ok(Some(_)) | Err(_) => Some(UNKNOWN),
        }
    }
}
