//! Names the source partitions in which an open transaction holds back records.

use std::collections::BTreeMap;
use std::time::Duration;

use connect_api::{Condition, TopicPartition};
use tokio::time::Instant;

use crate::background::summarize;

/// How long a transaction must be open before it is named. A busy producer nearly always has a younger one.
const NOTE_AFTER: Duration = Duration::from_secs(4);
/// The brokers' default `transaction.max.timeout.ms`. An older transaction is unlikely to end by itself.
const BLOCKED_AFTER: Duration = Duration::from_secs(15 * 60);

/// For each partition's index, the first offset of its oldest open transaction, and when that was first seen.
#[derive(Default)]
pub struct OpenTransactions(BTreeMap<usize, (i64, Instant)>);

impl OpenTransactions {
    /// Sets the first offset of the partition's oldest open transaction, if it has one.
    pub fn set(&mut self, partition: usize, first_offset: Option<i64>, now: Instant) {
        let known = self.0.remove(&partition).filter(|(offset, _)| Some(*offset) == first_offset);

        if let Some(offset) = first_offset {
            self.0.insert(partition, known.unwrap_or((offset, now)));
        }
    }

    /// Forgets the partitions that are not among these sorted indexes.
    pub fn retain(&mut self, partitions: &[usize]) {
        self.0.retain(|partition, _| partitions.binary_search(partition).is_ok());
    }

    pub fn condition(&self, ids: &[TopicPartition], alias: &str, now: Instant) -> Option<Condition> {
        let mut open: Vec<_> = self.0.iter().map(|(index, (offset, since))| (*since, &ids[*index], offset)).collect();
        open.retain(|(since, ..)| now - *since >= NOTE_AFTER);
        open.sort();

        let positions: Vec<String> = open.iter().map(|(_, id, offset)| format!("{id} from offset {offset}")).collect();
        let delay =
            format!("an open transaction in cluster {alias} holds back the records of {}", summarize(&positions)?);

        Some(match now - open[0].0 < BLOCKED_AFTER {
            true => Condition::info(format!("{delay}; they are copied when it ends")),
            false => Condition::blocked(format!(
                "{delay} for more than 15 minutes; end it in its producer, or find and abort it with \
                 kafka-transactions.sh"
            )),
        })
    }
}

#[cfg(test)]
mod tests {
    use connect_api::Severity;

    use super::*;

    #[test]
    fn severity_follows_the_age_of_one_transaction() {
        let ids = [TopicPartition::new("t", 0)];
        let start = Instant::now();
        let mut open = OpenTransactions::default();

        for (seconds, first_offset, expected) in [
            (0, Some(3), None),
            (5, Some(8), None),
            (10, Some(8), Some(Severity::Info)),
            (1000, Some(8), Some(Severity::Blocked)),
            (1005, None, None),
        ] {
            let now = start + Duration::from_secs(seconds);
            open.set(0, first_offset, now);

            assert_eq!(open.condition(&ids, "a", now).map(|it| it.severity), expected, "{seconds}");
        }
    }
}
