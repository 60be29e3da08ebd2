//! Samples the source topics for records that refer to a schema registry, which a move does not include.

use std::collections::BTreeSet;
use std::time::Duration;

use connect_api::{ConnectError, Result, TopicPartition};

use super::flow::Flow;
use super::reading::{FirstRecords, Position};
use super::survey::{PartitionFacts, Survey};

/// The number of partitions with records that are sampled in each topic.
const PARTITIONS_PER_TOPIC: usize = 3;
const SAMPLING_TIMEOUT: Duration = Duration::from_secs(10);

impl Flow {
    /// Returns the topics in which the oldest or one of the newest records has a schema ID.
    pub async fn topics_with_schema_ids(&self, survey: &Survey) -> Result<BTreeSet<String>> {
        let mut positions = sample_positions(survey);

        let mut samples = FirstRecords::default();
        let fetched = tokio::time::timeout(SAMPLING_TIMEOUT, samples.fetch(&self.source, positions.clone())).await;
        fetched.map_err(|_| ConnectError::retriable("reading the samples timed out"))??;

        positions.retain(|position| samples.get(position).is_some_and(|record| record.has_schema_id));
        Ok(positions.into_iter().map(|(id, _)| id.topic.to_string()).collect())
    }
}

fn sample_positions(survey: &Survey) -> BTreeSet<Position> {
    let mut positions = BTreeSet::new();

    for (topic, partitions) in &survey.topics {
        let logs = (0..).zip(partitions).filter_map(|(number, facts)| match facts {
            PartitionFacts::Copied(replica, _) => Some((number, &replica.progress.source)),
            PartitionFacts::NoRemotePartition | PartitionFacts::Unknown(_) => None,
        });

        for (number, log) in logs.filter(|(_, log)| !log.is_empty()).take(PARTITIONS_PER_TOPIC) {
            // The last offset may hold a transaction marker.
            for offset in [log.start, log.end - 2, log.end - 1] {
                positions.insert((TopicPartition::new(&**topic, number), offset.max(log.start)));
            }
        }
    }
    positions
}
