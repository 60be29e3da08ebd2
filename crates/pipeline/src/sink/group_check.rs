//! Fetches a consumer group's offsets in the background, so that a slow coordinator does not hold up a sink's records.

use connect_api::TopicPartition;
use futures_util::future::poll_immediate;
use tokio::task::{JoinSet, unconstrained};
use tokio::time::Instant;
use tracing::Instrument;

use super::group::{ConsumerGroup, FetchedOffsets};
use crate::delivery::with_deadline;

/// A request for the offsets of a group. It is cancelled when this is dropped.
pub(super) struct GroupCheck {
    /// Empty once the request has ended.
    request: JoinSet<Option<FetchedOffsets>>,
    fetched: Option<FetchedOffsets>,
}

impl GroupCheck {
    /// Sends the request, which ends at `deadline` at the latest.
    pub(super) async fn start(group: ConsumerGroup, partitions: Vec<TopicPartition>, deadline: Instant) -> GroupCheck {
        let fetch = async move { with_deadline(deadline, group.fetch_offsets(partitions)).await?.ok() };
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

    /// Returns the offsets, or `None` if the request has failed or has not ended.
    pub(super) fn into_offsets(self) -> Option<FetchedOffsets> {
        self.fetched
    }
}
