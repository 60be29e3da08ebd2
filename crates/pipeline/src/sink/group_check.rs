//! Fetches a consumer group's offsets in the background, so that a slow coordinator does not hold up a sink's records.

use std::time::Duration;

use connect_api::TopicPartition;
use futures_util::future::poll_immediate;
use tokio::task::{JoinSet, unconstrained};
use tokio::time::Instant;
use tracing::Instrument;

use super::group::{ConsumerGroup, FetchedOffsets};
use crate::delivery::with_deadline;

/// How long fetched offsets are good for a commit.
const RESULT_LIFETIME: Duration = Duration::from_secs(1);

/// A request for the offsets of a group. It is cancelled when this is dropped.
pub(super) struct GroupCheck {
    /// Empty once the request has ended.
    request: JoinSet<Option<(FetchedOffsets, Instant)>>,
    /// The offsets, and when they arrived.
    fetched: Option<(FetchedOffsets, Instant)>,
}

impl GroupCheck {
    /// Sends the request, which ends at `deadline` at the latest.
    pub(super) async fn start(group: ConsumerGroup, partitions: Vec<TopicPartition>, deadline: Instant) -> GroupCheck {
        let fetch = async move {
            let fetched = with_deadline(deadline, group.fetch_offsets(partitions)).await?.ok()?;
            Some((fetched, Instant::now()))
        };
        let mut fetch = Box::pin(fetch.in_current_span());
        let mut check = GroupCheck { request: JoinSet::new(), fetched: None };

        match unconstrained(poll_immediate(&mut fetch)).await {
            Some(fetched) => check.fetched = fetched,
            None => _ = check.request.spawn(fetch),
        }

        check
    }

    /// Waits until the request has ended. Cancel-safe.
    pub(super) async fn wait(&mut self) {
        if let Some(joined) = self.request.join_next().await {
            self.fetched = joined.ok().flatten();
        }
    }

    pub(super) fn has_ended(&mut self) -> bool {
        if let Some(joined) = self.request.try_join_next() {
            self.fetched = joined.ok().flatten();
        }

        self.request.is_empty()
    }

    /// Returns whether the offsets arrived so long ago that somebody may have changed them since.
    pub(super) fn is_outdated(&self) -> bool {
        self.fetched.as_ref().is_some_and(|(_, arrived_at)| arrived_at.elapsed() > RESULT_LIFETIME)
    }

    /// Returns the offsets, or `None` if the request has failed or has not ended.
    pub(super) fn into_offsets(self) -> Option<FetchedOffsets> {
        self.fetched.map(|(fetched, _)| fetched)
    }
}
