//! Notes the ends of a sink task's partitions, and finds out when the task has written everything before them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use connect_api::TopicPartition;
use connect_api::sink::Offsets;
use connect_backend::{FoundTopic, TopicAdmin};
use connect_metrics::DurableOffsets;
use connect_pipeline::{PartitionSelector, TopicSubscription};
use connect_storage::records::non_null_settings;
use tokio::sync::Mutex;

use super::PublishBackoff;
use super::store::TaskKey;
use crate::runtime::limits::{TopicLimits, TopicUse};
use crate::runtime::task_spread;
use crate::runtime::wall_clock::wall_clock_ms;
use crate::service::copies::CopyContext;
use crate::service::copies::unwritten::{RecordFinder, RemainingOffsets};
use crate::service::reading::{self, OffsetRange};

/// With more checkpoints, every second one is dropped.
const CHECKPOINTS_MAX: usize = 16;

/// The partitions as they were after the sources had sent all changes from before `through_ms`.
pub(super) struct Checkpoint {
    pub through_ms: i64,
    pub noted_ms: i64,
    pub noted_at: Instant,
    topics: BTreeMap<String, FoundTopic>,
    ends: RemainingOffsets,
    /// Set if the task should publish as soon as it has these records.
    publishing: Option<PublishBackoff>,
}

impl Checkpoint {
    /// An offset does not count if it is from another topic of the same name.
    fn rest_after(&self, offsets: &Offsets, topic_ids: &BTreeMap<String, u128>) -> RemainingOffsets {
        self.ends.after(|partition| {
            let topic = &*partition.topic;
            let is_same_topic = topic_ids.get(topic) == self.topics.get(topic).map(|found| &found.id);

            offsets.get(partition).copied().filter(|_| is_same_topic)
        })
    }
}

pub(super) struct Checkpoints {
    admin: Arc<dyn TopicAdmin>,
    finder: Mutex<RecordFinder>,
    selector: PartitionSelector,
    /// The topics of the latest checkpoint.
    topics: BTreeMap<String, FoundTopic>,
    /// Oldest first.
    pub pending: Vec<Checkpoint>,
}

impl Checkpoints {
    /// Connects with the sink's own login.
    pub(super) async fn open(context: &CopyContext, (sink, task): &TaskKey) -> Result<Checkpoints> {
        let is_needed = |setting: &str| setting.starts_with("topics") || setting.starts_with("consumer.override.");
        let config = context.resolve_part(sink, context.sink_config(sink)?, is_needed).await?;

        let subscription = TopicSubscription::from_props(&config)?;
        let readable = TopicLimits::of(&context.deps.config, sink).into_filter(TopicUse::Read);

        let stored_task = context.state.tasks(sink).first().map(|task| non_null_settings(&**task)).unwrap_or_default();
        let is_in_layout = |setting: &str| setting == "topics" || setting == task_spread::RULE.0;
        let layout = context.resolve_part(sink, stored_task, is_in_layout).await?;

        Ok(Checkpoints {
            admin: context.consumer_backend(&config)?.admin(),
            finder: Mutex::new(RecordFinder::new(context.sink_reader(sink, &config)?)),
            selector: PartitionSelector::new(subscription, *task, context.followed_task_count(sink))
                .spreading(&task_spread::topics(&layout))
                .matching_only(readable),
            topics: BTreeMap::new(),
            pending: Vec::new(),
        })
    }

    pub(super) fn owns(&self, partition: &TopicPartition) -> bool {
        self.selector.owns(partition)
    }

    pub(super) async fn missing_topics(&self, mut topics: Vec<String>) -> Result<Vec<String>> {
        if !topics.is_empty() {
            let found = self.admin.find_topics(&topics).await?;
            topics.retain(|topic| !found.contains_key(topic));
        }
        Ok(topics)
    }

    /// Returns the offsets of the partitions whose topics exist.
    pub(super) async fn ranges(&mut self, mut partitions: Vec<TopicPartition>) -> Result<Vec<OffsetRange>> {
        let missing = self.missing_topics(partitions.iter().map(|it| it.topic.to_string()).collect()).await?;
        partitions.retain(|partition| !missing.iter().any(|topic| *topic == *partition.topic));

        if partitions.is_empty() {
            return Ok(Vec::new());
        }
        Ok(reading::partition_ranges(self.finder.get_mut().reader(), partitions).await?)
    }

    /// Adds a checkpoint, and returns its topics. The task may not have discovered all of them yet.
    pub(super) async fn note(&mut self, through_ms: i64) -> Result<BTreeSet<String>> {
        let names = self.admin.list_topics().await?.into_keys();
        let names: Vec<String> = names.filter(|topic| self.selector.selects(topic)).collect();
        let topics = self.admin.find_topics(&names).await?;

        let partitions = Vec::from_iter(self.selector.partitions(&topics));
        let ranges = reading::partition_ranges(self.finder.get_mut().reader(), partitions).await?;

        prune(&mut self.pending, &topics);

        if self.topics != topics {
            self.finder.get_mut().forget();
            self.topics.clone_from(&topics);
        }

        let existing = topics.keys().cloned().collect();
        self.pending.push(Checkpoint {
            through_ms,
            noted_ms: wall_clock_ms(),
            noted_at: Instant::now(),
            topics,
            ends: RemainingOffsets::new(ranges),
            publishing: None,
        });
        Ok(existing)
    }

    /// Notes that the pending checkpoints may not cover the changes after this time.
    pub(super) fn limit_to(&mut self, time_ms: i64) {
        for checkpoint in &mut self.pending {
            checkpoint.through_ms = checkpoint.through_ms.min(time_ms);
        }
    }

    /// Marks the first checkpoint that covers this time for publishing. Returns whether that has changed anything.
    pub(super) fn expedite(&mut self, time_ms: i64) -> bool {
        expedite(&mut self.pending, time_ms)
    }

    /// Returns whether the task has accepted all records of an expedited checkpoint, and should publish them now.
    pub(super) async fn should_publish(&mut self, durable: &DurableOffsets) -> Result<bool> {
        let Some(oldest) = self.pending.first_mut().filter(|it| it.publishing.is_some()) else { return Ok(false) };

        let unread = oldest.rest_after(&durable.accepted, &durable.topic_ids);
        let has_read_all = self.finder.get_mut().has_passed(&unread).await?;

        Ok(has_read_all && oldest.publishing.as_mut().is_some_and(PublishBackoff::admit))
    }

    /// Removes the checkpoints that the task has passed. Returns the time of the last one, and how long that took.
    pub(super) async fn pass(&mut self, durable: &DurableOffsets) -> Result<Option<(i64, Duration)>> {
        let mut passed = None;

        while let Some(oldest) = self.pending.first().filter(|it| it.noted_at <= durable.flushed_at)
            && self.finder.get_mut().has_passed(&oldest.rest_after(&durable.offsets, &durable.topic_ids)).await?
        {
            passed = Some((oldest.through_ms, durable.flushed_at - oldest.noted_at));
            self.pending.remove(0);
        }
        Ok(passed)
    }
}

/// Makes room for a new checkpoint, which has these topics.
fn prune(pending: &mut Vec<Checkpoint>, topics: &BTreeMap<String, FoundTopic>) {
    // The task will never reach the end of a deleted topic.
    pending.retain(|earlier| earlier.topics.iter().all(|(name, found)| topics.get(name) == Some(found)));

    if pending.len() >= CHECKPOINTS_MAX {
        *pending = pending.drain(..).step_by(2).collect();
    }
}

fn expedite(pending: &mut Vec<Checkpoint>, time_ms: i64) -> bool {
    let index = pending.iter().position(|it| it.through_ms >= time_ms);
    let Some(index) = index.filter(|index| pending[*index].publishing.is_none()) else { return false };

    // It takes the place of the oldest checkpoint, which is never dropped.
    pending[index].noted_ms = pending[0].noted_ms;
    pending[index].publishing = Some(PublishBackoff::default());
    pending.drain(..index);
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topics(ids: &[(&str, u128)]) -> BTreeMap<String, FoundTopic> {
        ids.iter().map(|&(name, id)| (name.to_owned(), FoundTopic { id, partitions: 1 })).collect()
    }

    /// Returns a checkpoint at offset 10 of the topic `orders`, whose ID is 1.
    fn checkpoint(through_ms: i64) -> Checkpoint {
        let range = OffsetRange { partition: TopicPartition::new("orders", 0), from: 0, to: 10 };

        Checkpoint {
            through_ms,
            noted_ms: through_ms + 1,
            noted_at: Instant::now(),
            topics: topics(&[("orders", 1)]),
            ends: RemainingOffsets::new(vec![range]),
            publishing: None,
        }
    }

    fn times(pending: &[Checkpoint]) -> Vec<i64> {
        pending.iter().map(|it| it.through_ms).collect()
    }

    #[test]
    fn offset_in_a_recreated_topic_does_not_pass_a_checkpoint() {
        let offsets = Offsets::from([(TopicPartition::new("orders", 0), 10)]);

        for (id, has_passed) in [(Some(1), true), (Some(2), false), (None, false)] {
            let topic_ids = BTreeMap::from_iter(id.map(|id| ("orders".to_owned(), id)));

            assert_eq!(checkpoint(0).rest_after(&offsets, &topic_ids).is_empty(), has_passed, "{id:?}");
        }
    }

    #[test]
    fn checkpoint_is_dropped_with_its_topic() {
        for (current, count) in
            [(topics(&[("orders", 1), ("items", 2)]), 1), (topics(&[("orders", 2)]), 0), (topics(&[]), 0)]
        {
            let mut pending = vec![checkpoint(0)];
            prune(&mut pending, &current);

            assert_eq!(pending.len(), count, "{current:?}");
        }
    }

    #[test]
    fn full_list_keeps_the_oldest_checkpoint_and_every_second_one() {
        let current = topics(&[("orders", 1)]);
        let mut pending: Vec<Checkpoint> = (0..15).map(checkpoint).collect();

        prune(&mut pending, &current);
        assert_eq!(pending.len(), 15);

        pending.push(checkpoint(15));
        prune(&mut pending, &current);
        assert_eq!(times(&pending), [0, 2, 4, 6, 8, 10, 12, 14]);
    }

    #[test]
    fn expedited_checkpoint_replaces_the_older_ones_and_keeps_their_wait() {
        let mut pending = Vec::from([10, 20, 30].map(checkpoint));

        assert!(!expedite(&mut pending, 31));
        assert_eq!(times(&pending), [10, 20, 30]);

        assert!(expedite(&mut pending, 20));
        assert_eq!(times(&pending), [20, 30]);
        assert_eq!(pending[0].noted_ms, 11);
        assert!(pending[0].publishing.is_some() && pending[1].publishing.is_none());

        assert!(!expedite(&mut pending, 15), "a repeated request must not reset the backoff");
    }
}
