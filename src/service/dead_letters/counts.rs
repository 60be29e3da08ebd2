//! Counts the dead letters that connectors have not replayed yet, for health and metrics.
//!
//! The count is derived from the queue and the replay's consumer group, so it does not depend on where the tasks run or
//! when they started. Counts are refreshed only on demand, and a refresh reads only the records that are new.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use connect_api::Props;
use connect_config::providers::SecretScope;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::sample::{self, Counter};
use super::{Queue, unvisited};
use crate::runtime::connector_logins::{has_separate_queue, is_producer_login};
use crate::runtime::replay::DLQ_TOPIC_SETTING;
use crate::service::reading::{OffsetRange, partition_ranges, partitions_of};
use crate::service::{HerderResult, RequestContext};
use connect_pipeline::DeadLetterHeaders;
use connect_storage::replays::QueueSpan;

/// How long a count is used without asking the brokers again.
const MAX_AGE: Duration = Duration::from_secs(5);

/// Each connector can take several requests to count, so a request for many connectors accepts older counts.
const MAX_AGE_PER_CONNECTOR: Duration = Duration::from_millis(100);
const MAX_AGE_OF_MANY: Duration = Duration::from_secs(60);

/// How long a count is used while its refresh has not finished.
const STALE_AGE_MAX: Duration = Duration::from_secs(300);

const REFRESH_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of queues that are counted concurrently.
const CONCURRENCY: usize = 8;

/// The number of offsets of each queue that one refresh reads at most.
const OFFSETS_MAX: i64 = 20_000;

/// The latest counts of one worker.
#[derive(Default)]
pub struct DeadLetterCounts {
    counts: Mutex<HashMap<String, Count>>,
    /// Held during a refresh.
    refreshing: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Clone)]
struct Count {
    checked_at: Instant,
    /// `None` if the queue could not be read.
    records: Option<u64>,
    topic_id: u128,
    /// The offsets that `records` covers.
    ranges: Vec<OffsetRange>,
    /// The earlier records that replays have left out, and their number.
    left_out: (Vec<QueueSpan>, u64),
}

impl Count {
    /// Returns the part of `pending` that is left to count, and the number of records in the other part.
    fn remaining(&self, topic_id: u128, pending: &[OffsetRange]) -> Option<(Vec<OffsetRange>, u64)> {
        let pairs = || self.ranges.iter().zip(pending);
        let has_only_grown = self.topic_id == topic_id
            && self.ranges.len() == pending.len()
            && pairs().all(|(old, new)| old.partition == new.partition && old.from == new.from && old.to <= new.to);
        let records = self.records.filter(|_| has_only_grown)?;
        Some((pairs().map(|(old, new)| new.clone().starting_at(old.to)).collect(), records))
    }
}

impl RequestContext {
    /// Returns the number of dead letters that each of these connectors has not replayed. Outdated counts are refreshed
    /// in the background, for which this waits at most `wait`. Connectors without a queue or a known count are omitted.
    pub(in crate::service) async fn unreplayed_dead_letters(
        &self,
        mut connectors: Vec<String>,
        wait: Duration,
    ) -> BTreeMap<String, u64> {
        connectors
            .retain(|name| self.state.connector(name).is_some_and(|it| it.config.get(DLQ_TOPIC_SETTING).is_some()));
        let cache = &self.dead_letter_counts;
        let max_age = (MAX_AGE_PER_CONNECTOR * connectors.len() as u32).clamp(MAX_AGE, MAX_AGE_OF_MANY);
        let refresh = async {
            let turn = cache.refreshing.clone().lock_owned().await;
            let outdated: Vec<String> = {
                let counts = cache.counts.lock();
                let is_outdated = |name: &&String| counts.get(*name).is_none_or(|it| it.checked_at.elapsed() > max_age);
                connectors.iter().filter(is_outdated).cloned().collect()
            };
            if !outdated.is_empty() {
                let context = self.clone();
                let refresh = async move {
                    context.refresh_counts(outdated).await;
                    drop(turn);
                };
                drop(tokio::spawn(SecretScope::for_request().wrap(refresh).boxed()).await);
            }
        };
        // The refresh continues after a timeout, and the next call gets its result.
        _ = timeout(wait, refresh).await;
        let counts = cache.counts.lock();
        let count = |name: &str| {
            let count = counts.get(name).filter(|count| count.checked_at.elapsed() < STALE_AGE_MAX)?;
            Some(count.records? + count.left_out.1)
        };
        connectors.into_iter().filter_map(|name| count(&name).map(|records| (name, records))).collect()
    }

    async fn refresh_counts(&self, connectors: Vec<String>) {
        let started_at = Instant::now();
        _ = timeout(REFRESH_TIMEOUT, self.count_connectors(&connectors)).await;
        let mut counts = self.dead_letter_counts.counts.lock();
        counts.retain(|name, _| self.state.connector(name).is_some());
        for name in connectors {
            if counts.get(&name).is_none_or(|count| count.checked_at < started_at) {
                let (ranges, left_out) = Default::default();
                counts.insert(name, Count { checked_at: Instant::now(), records: None, topic_id: 0, ranges, left_out });
            }
        }
    }

    /// Counts the connectors in groups that have the same client settings, because each group needs its own requests.
    async fn count_connectors(&self, connectors: &[String]) {
        let mut groups = BTreeMap::<Props, BTreeMap<String, Vec<String>>>::new();
        for name in connectors {
            if let Ok(Queue { connector, topic, mut settings }) = self.find_queue(name).await {
                // Only a team's login depends on the name.
                let needs_name = self.deps.config.teams.login_of(&settings).is_some();
                let needs_producer = has_separate_queue(&self.deps.config, &settings);
                settings.retain(|name, _| match name.as_str() {
                    "name" => needs_name,
                    "producer.override.bootstrap.servers" => true,
                    name => name.starts_with("consumer.override.") || (needs_producer && is_producer_login(name)),
                });
                groups.entry(settings).or_default().entry(topic).or_default().push(connector);
            }
        }
        let counted = groups.iter().map(|(settings, queues)| self.count_group(settings, queues).boxed()).collect();
        run_all(counted).await;
    }

    /// `queues` holds the connectors of each topic.
    async fn count_group(&self, settings: &Props, queues: &BTreeMap<String, Vec<String>>) -> HerderResult<()> {
        let backend = self.reachable_queue_backend(settings).await?;
        let found = self.find_topics(&*backend, queues.keys().cloned().collect()).await?;
        let partitions = found.iter().flat_map(|(topic, found)| partitions_of(topic, found.partitions)).collect();
        let mut reader = self.queue_reader(settings)?;
        // A queue that this login may not read fails this request. Each queue is then tried by itself.
        let mut all = partition_ranges(&mut *reader, partitions).await.ok().map(|ranges| {
            let mut by_topic = BTreeMap::<String, Vec<OffsetRange>>::new();
            ranges.into_iter().for_each(|it| by_topic.entry(it.partition.topic.to_string()).or_default().push(it));
            by_topic
        });
        let mut counted = Vec::new();
        for (topic, connectors) in queues {
            let ranges = all.as_mut().map(|all| all.remove(topic).unwrap_or_default());
            let (topic_id, partitions) = found.get(topic).map_or((0, 0), |found| (found.id, found.partitions));
            let count = async move {
                let ranges = match ranges {
                    Some(ranges) => ranges,
                    None => {
                        let (mut reader, partitions) =
                            (self.queue_reader(settings)?, partitions_of(topic, partitions).collect());
                        self.read_topic(topic, Box::pin(partition_ranges(&mut *reader, partitions))).await?
                    }
                };
                self.count_queue(settings, topic_id, ranges, connectors).await
            };
            counted.push(count.boxed());
        }
        run_all(counted).await;
        Ok(())
    }

    /// Counts the connectors that share a queue in one pass.
    async fn count_queue(
        &self,
        settings: &Props,
        topic_id: u128,
        ranges: Vec<OffsetRange>,
        connectors: &[String],
    ) -> HerderResult<()> {
        let mut to_read: Vec<_> = ranges.iter().map(|range| range.clone().starting_at(range.to)).collect();
        let mut counters = Vec::new();
        for connector in connectors {
            let unreplayed = self.not_replayed(connector, settings, topic_id, &ranges).await?;
            let pending = unvisited(&ranges, &unreplayed);
            let last = self.dead_letter_counts.counts.lock().get(connector).cloned();

            let left_out = match last.as_ref().map(|last| &last.left_out) {
                _ if unreplayed.left_out.is_empty() => 0,
                Some((spans, records)) if *spans == unreplayed.left_out => *records,
                _ => {
                    let mut reader = self.queue_reader(settings)?;
                    self.count_left_out(&mut *reader, connector, &ranges, &unreplayed, |_| true).await?.records
                }
            };

            let known = last.and_then(|last| last.remaining(topic_id, &pending));
            let (new, known) = known.unwrap_or_else(|| (pending.clone(), 0));
            to_read.iter_mut().zip(&new).for_each(|(range, new)| range.from = range.from.min(new.from));
            counters.push((connector, pending, known, (unreplayed.left_out, left_out), Counter::new(&new)));
        }
        let sample = match to_read.iter().find(|range| range.from < range.to) {
            None => Default::default(),
            Some(first) => {
                let mut reader = self.queue_reader(settings)?;
                let read = sample::read(&mut *reader, &to_read, OFFSETS_MAX, |partition, record| {
                    let sender = DeadLetterHeaders::parse(&record.headers).context_value("connector.name");
                    for (connector, .., counter) in &mut counters {
                        if sender.as_ref().is_none_or(|sender| sender == *connector) {
                            counter.add(partition, record.offset);
                        }
                    }
                });
                self.read_topic(&first.partition.topic, Box::pin(read)).await?
            }
        };
        let mut counts = self.dead_letter_counts.counts.lock();
        for (connector, ranges, known, left_out, counter) in counters {
            let records = Some(known + counter.total(&sample));
            counts.insert(connector.clone(), Count { checked_at: Instant::now(), records, topic_id, ranges, left_out });
        }
        Ok(())
    }
}

async fn run_all(counts: Vec<BoxFuture<'_, HerderResult<()>>>) {
    let mut results = stream::iter(counts).buffer_unordered(CONCURRENCY);
    while let Some(result) = results.next().await {
        if let Err(error) = result {
            tracing::debug!(%error, "cannot count dead letters");
        }
    }
}
