//! Keeps the truncations that a change capture source sends by default from failing its task.
//!
//! A truncation has no key, so a compacted topic rejects it. Only the worker knows the topic after the transformations.
//! It withholds such a record, and marks the table instead.

use std::sync::Arc;
use std::time::Duration;

use connect_api::SourceRecord;
use connect_api::tables::{Difference, TableReporter};
use connect_backend::TopicAdmin;
use connect_change_events::{ChangeEvent, Operation};

use crate::outgoing::OutgoingRecord;

const RETRY_DELAY: Duration = Duration::from_secs(1);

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
    }

    async fn obstacle(&self, topic: &str) -> Option<&'static str> {
        const UNKNOWN: &str = "that event was withheld, because its topic may be compacted and cannot be described. \
                               Allow DescribeConfigs on the topic, or set skipped.operations=none";

        // An outage says nothing about the topic, and must not cost the event.
        let description = loop {
            match self.admin.describe_topic(topic).await {
                Err(error) if error.is_retriable() => tokio::time::sleep(RETRY_DELAY).await,
                result => break result,
            }
        };

        match description {
            Ok(None) => None,
            Ok(Some(description)) if description.settings.is_some() => description
                .setting("cleanup.policy")
                .is_some_and(|policy| policy.contains("compact"))
                .then_some("its topic is compacted, and accepts no event without a key"),
            Ok(Some(_)) | Err(_) => Some(UNKNOWN),
        }
    }
}

#[cfg(test)]
mod tests {
    use connect_backend::memory;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn outage_delays_a_truncation_and_does_not_withhold_it() {
        const CLUSTER: &str = "truncation-outage";
        let filter = TruncationFilter::new(memory::open(CLUSTER).admin());

        memory::faults(CLUSTER).set_down(true);
        let recover = async {
            tokio::time::sleep(Duration::from_mins(10)).await;
            memory::faults(CLUSTER).set_down(false);
        };

        assert_eq!(tokio::join!(filter.obstacle("orders"), recover).0, None);
    }
}
