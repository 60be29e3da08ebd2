//! Periodically looks up the topics that a sink task should read, and their partitions. Reading continues while a
//! lookup (a "discovery") is in progress.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tokio::time::Instant;

use super::backoff::{BrokerBackoff, ResponseFuture};
use super::progress::DiscoveredTopics;
use crate::failure::Failure;
use crate::phase::Phase;
use crate::task_partitions::PartitionSelector;
use connect_backend::{BackendError, TopicAdmin};

/// The discovery interval while a listed topic is missing or no topic matches the pattern.
pub(super) const MISSING_TOPIC_INTERVAL: Duration = Duration::from_secs(1);
/// The first such interval if a topic is about to be created. Each later one is a quarter longer.
const IMMINENT_TOPIC_INTERVAL: Duration = Duration::from_millis(40);

/// Periodically finds the topics that a sink task should read.
pub(super) struct TopicDiscovery {
    admin: Arc<dyn TopicAdmin>,
    /// Selects the partitions assigned to this task.
    pub(super) selection: Arc<PartitionSelector>,
    refresh_interval: Duration,
    missing_topic_interval: Duration,
    in_flight: Option<ResponseFuture<DiscoveredTopics>>,
    /// When the next discovery is due. `None` means immediately.
    next_due: Option<Instant>,
    /// The latest result, until the runner takes it.
    discovered: Option<DiscoveredTopics>,
}

impl TopicDiscovery {
    pub(super) fn new(
        admin: Arc<dyn TopicAdmin>,
        selection: Arc<PartitionSelector>,
        refresh_interval: Duration,
    ) -> Self {
        TopicDiscovery {
            admin,
            selection,
            refresh_interval,
            missing_topic_interval: MISSING_TOPIC_INTERVAL,
            in_flight: None,
            next_due: None,
            discovered: None,
        }
    }

    /// Looks for a missing topic more often at first, for a sink that is started together with its source.
    pub(super) fn expect_topic_soon(&mut self) {
        self.missing_topic_interval = IMMINENT_TOPIC_INTERVAL;
    }

    /// Starts a discovery if one is due. Returns the result of the previous discovery if it has not been returned yet.
    pub(super) fn poll_topics(&mut self) -> Option<DiscoveredTopics> {
        let is_due = self.next_due.is_none_or(|due_at| Instant::now() >= due_at);
        if is_due && self.in_flight.is_none() && self.discovered.is_none() {
            self.in_flight = Some(Box::pin(discover_topics(self.admin.clone(), self.selection.clone())));
        }
        self.discovered.take()
    }

    /// Waits for the in-flight discovery. Never completes if there is none.
    pub(super) async fn wait_for_response(&mut self) -> Result<DiscoveredTopics, BackendError> {
        let Some(response) = &mut self.in_flight else { return std::future::pending().await };
        let response = response.await;
        self.in_flight = None;
        response
    }

    /// Stores the result of a discovery and schedules the next one.
    pub(super) fn handle_response(
        &mut self,
        discovered: Result<DiscoveredTopics, BackendError>,
        backoff: &mut BrokerBackoff,
    ) -> Result<(), Failure> {
        let wait = match discovered {
            Ok(discovered) => {
                backoff.on_response();
                let complete = self.selection.is_complete(&discovered);
                self.discovered = Some(discovered);
                let longest_wait = if complete { Duration::MAX } else { self.missing_topic_interval };
                self.missing_topic_interval = (self.missing_topic_interval * 5 / 4).min(MISSING_TOPIC_INTERVAL);
                until_shared_tick(Instant::now(), self.refresh_interval.min(longest_wait))
            }
            Err(BackendError::Retriable(reason) | BackendError::UnknownPartition(reason)) => {
                tracing::warn!(reason, "topic discovery failed; retrying");
                backoff.on_no_response(&reason)
            }
            Err(error) => return Err(Failure::new(Phase::Consume, &error)),
        };
        self.schedule_after(wait);
        Ok(())
    }

    pub(super) fn schedule_after(&mut self, wait: Duration) {
        self.next_due = Some(Instant::now() + wait);
    }

    pub(super) fn schedule_now(&mut self) {
        self.next_due = None;
    }

    /// Schedules an immediate discovery and cancels any in flight, whose result may be stale.
    pub(super) fn restart(&mut self) {
        (self.in_flight, self.next_due) = (None, None);
    }

    /// Returns when the next discovery is scheduled, or `None` if one is in flight or is due immediately.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.next_due.filter(|_| self.in_flight.is_none())
    }
}

/// Returns the time until the next multiple of `interval`. All tasks of a worker count from the same origin, so their
/// discoveries coincide and the backend can combine them into one request.
fn until_shared_tick(now: Instant, interval: Duration) -> Duration {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    let past_tick = now.saturating_duration_since(*ORIGIN).as_nanos().checked_rem(interval.as_nanos()).unwrap_or(0);

    interval - Duration::from_nanos(past_tick as u64)
}

async fn discover_topics(
    admin: Arc<dyn TopicAdmin>,
    selection: Arc<PartitionSelector>,
) -> Result<DiscoveredTopics, BackendError> {
    if let Some(names) = selection.listed() {
        return admin.find_topics(names).await;
    }

    let mut names = Vec::new();
    for topic in admin.list_topics().await?.into_keys() {
        // Skipping a topic that may match would lose its records.
        if selection.try_selects(&topic).map_err(|error| BackendError::Rejected(error.message().to_owned()))? {
            names.push(topic);
        }
    }

    admin.find_topics(&names).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task_partitions::TopicSubscription;
    use connect_backend::{NewTopic, memory};

    #[test]
    fn discoveries_of_all_tasks_coincide() {
        let interval = Duration::from_secs(30);
        let tick = Instant::now() + interval;
        let tick = tick + until_shared_tick(tick, interval);

        for finished_at in (0..30).map(|seconds| tick + Duration::from_secs(seconds)) {
            assert_eq!(finished_at + until_shared_tick(finished_at, interval), tick + interval);
        }
    }

    #[tokio::test]
    async fn topic_on_which_the_pattern_gives_up_fails_the_task() {
        let backend = memory::open("sink-topic-backtracking");
        let topic = NewTopic { name: "a".repeat(99), partitions: 1, replication_factor: 1, config: Default::default() };
        backend.admin().create_topic(&topic).await.unwrap();
        let pattern = connect_api::Props::from([("topics.regex".to_owned(), "((?!b)a+)+(?=c)c".to_owned())]);
        let selection = PartitionSelector::new(TopicSubscription::from_props(&pattern).unwrap(), 0, 1);
        let mut discovery = TopicDiscovery::new(backend.admin(), Arc::new(selection), Duration::MAX);

        discovery.poll_topics();
        let response = discovery.wait_for_response().await;
        let failure = discovery.handle_response(response, &mut BrokerBackoff::new(Arc::default())).unwrap_err();

        assert!(failure.message.contains("topics.regex") && failure.message.contains(&topic.name), "{failure:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn imminent_topic_is_looked_for_often_only_at_first() {
        let selection = Arc::new(PartitionSelector::new(TopicSubscription::Listed(vec!["t".into()]), 0, 1));
        let mut discovery = TopicDiscovery::new(memory::open("sink-topic-soon").admin(), selection, Duration::MAX);
        discovery.expect_topic_soon();

        let mut waits = Vec::new();
        while waits.len() < 20 {
            discovery.poll_topics();
            let response = discovery.wait_for_response().await;
            discovery.handle_response(response, &mut BrokerBackoff::new(Arc::default())).unwrap();
            discovery.poll_topics();

            let wait = discovery.next_due().unwrap() - Instant::now();
            waits.push(wait);
            tokio::time::advance(wait).await;
        }

        assert!(waits[..5].iter().all(|wait| *wait < Duration::from_millis(100)), "{waits:?}");
        assert_eq!(waits[19], MISSING_TOPIC_INTERVAL);
    }

    #[tokio::test(start_paused = true)]
    async fn missing_topic_shortens_the_discovery_interval() {
        let backend = memory::open("sink-topic-search");
        let selection = Arc::new(PartitionSelector::new(TopicSubscription::Listed(vec!["t".into()]), 0, 1));
        let refresh_interval = Duration::from_secs(300);
        let mut discovery = TopicDiscovery::new(backend.admin(), selection, refresh_interval);
        let mut backoff = BrokerBackoff::new(Arc::default());
        for (topic_count, wait) in [(0, MISSING_TOPIC_INTERVAL), (1, refresh_interval)] {
            assert_eq!((discovery.poll_topics(), discovery.next_due()), (None, None), "a discovery is in flight");
            let response = discovery.wait_for_response().await;
            discovery.handle_response(response, &mut backoff).unwrap();
            assert_eq!(discovery.next_due(), Some(Instant::now() + until_shared_tick(Instant::now(), wait)));
            assert_eq!(discovery.poll_topics().map(|topics| topics.len()), Some(topic_count));
            assert_eq!(discovery.poll_topics(), None, "the result is returned once, and the next discovery is not due");
            let topic = NewTopic { name: "t".into(), partitions: 1, replication_factor: 1, config: Default::default() };
            _ = backend.admin().create_topic(&topic).await;
            tokio::time::advance(wait).await;
        }
    }
}
