//! Purges the queue of a shared producer without reordering records.
//!
//! A purge removes queued records, but not those that are already on their way to a broker. With an idempotent
//! producer, purged records leave a gap in Kafka's sequence numbers. The producer then waits for its requests in
//! flight, bumps its epoch and continues (see tests/it/kafka_client.rs). If the caller resends the purged records in
//! their original order, each appears in the log exactly once and in order. Purge reports arrive in no particular
//! order.
//!
//! Two races could still reorder records:
//!
//! * The client's threads purge asynchronously. A late thread could purge the first records of the next batch and let
//!   the later ones through.
//! * A batch in flight that fails (such as the first batch after a gap) returns to the queue and is purged. The batches
//!   after it return later, and could be resent before the next purge.
//!
//! A purge therefore repeats until nothing is in flight, and nothing is sent in the meantime: the handles are blocked,
//! and every partition seen in a delivery report is paused.
//!
//! # Records that must not arrive late
//!
//! Another worker may take over the task of a handle that is revoked, or whose permit has expired. The purge then also
//! cuts the connections (`native::connections`), which returns the requests in flight to the queue. A broker may have
//! stored them already, so resending them can duplicate the records of any handle. A revoked handle's requests
//! therefore get [`REVOKED_RESPONSE_WAIT`] to complete first. The permits of a worker's tasks expire together, and only
//! after seconds, so an expiry cuts the connections at once.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use connect_api::TopicPartition;

use super::ProducerState;
use crate::inbox::Inbox;
use crate::kafka::native::{Operation, PartitionList};

/// How often a running purge removes records that have returned to the queue.
pub(in crate::kafka::writer) const PURGE_INTERVAL: Duration = Duration::from_millis(10);
/// How long a purge waits for the responses to a revoked handle's records before it cuts the connections. A takeover
/// takes at least twice as long by default.
const REVOKED_RESPONSE_WAIT: Duration = Duration::from_millis(250);

/// The partitions that are paused during a purge.
#[derive(Default)]
pub(in crate::kafka::writer) struct PausedPartitions {
    /// The list most recently passed to librdkafka. It includes all partitions that were paused before.
    list: Option<PartitionList>,
    pub(in crate::kafka::writer) count: usize,
}

impl ProducerState {
    /// Purges on a separate thread, because the client's threads may be blocked for a long time, for example on DNS.
    pub(in crate::kafka::writer) fn purge(self: &Arc<Self>) {
        // The existing purge thread also handles this request.
        if self.purge_requests.fetch_add(1, Ordering::SeqCst) > 0 {
            return;
        }
        let shared = Arc::clone(self);
        let thread = std::thread::Builder::new().name("kafka-purge".into()).spawn(move || shared.purge_blocking());
        if let Err(error) = thread {
            tracing::warn!(%error, "cannot spawn the purge thread; purging synchronously");
            self.purge_blocking();
        }
    }

    pub(in crate::kafka::writer) fn purge_blocking(&self) {
        loop {
            let requested = self.purge_requests.load(Ordering::SeqCst);
            {
                let _purge_guard = self.purge_gate.write();
                let cut_at = Instant::now() + REVOKED_RESPONSE_WAIT;
                let mut paused = PausedPartitions::default();
                self.pause(&mut paused);
                self.client.purge_queue();
                while self.has_records_in_flight() && !self.is_shutting_down.load(Ordering::SeqCst) {
                    std::thread::sleep(PURGE_INTERVAL);

                    if Instant::now() >= cut_at && self.has_unfenced_revoked_records() {
                        self.client.connections().cut();
                    }

                    // New reports may have added more partitions.
                    self.pause(&mut paused);
                    self.client.purge_queue();
                }
                // If the producer is shutting down, leave it paused so that the remaining records are not sent.
                if !self.is_shutting_down.load(Ordering::SeqCst) {
                    self.client.connections().restore();
                    self.resume(&paused);
                }
            }
            self.wake_blocked_handles();
            if self.purge_requests.compare_exchange(requested, 0, Ordering::SeqCst, Ordering::SeqCst).is_ok() {
                return;
            }
        }
    }

    /// Pauses sending to all partitions seen so far.
    pub(in crate::kafka::writer) fn pause(&self, paused: &mut PausedPartitions) {
        let partitions: Vec<TopicPartition> = {
            let partitions = self.partitions.lock();
            let topic_partitions = |(topic, numbers): (&String, &HashSet<i32>)| {
                numbers.iter().map(|number| TopicPartition::new(topic.as_str(), *number)).collect::<Vec<_>>()
            };
            partitions.iter().flat_map(topic_partitions).collect()
        };
        if partitions.len() == paused.count {
            return;
        }
        paused.count = partitions.len();
        let list = PartitionList::new(partitions.iter().map(|partition| (partition, 0)))
            .and_then(|list| self.client.pause_sending(&list).map(|()| list));
        match list {
            Ok(list) => paused.list = Some(list),
            Err(error) => {
                tracing::warn!(%error, "cannot pause partitions during a purge; resent records may be reordered")
            }
        }
    }

    pub(in crate::kafka::writer) fn resume(&self, paused: &PausedPartitions) {
        let Some(list) = &paused.list else { return };
        if let Err(error) = self.client.resume_sending(list) {
            tracing::error!(%error, "cannot resume the producer after a purge; restart the worker");
        }
    }

    /// Returns whether a revoked handle's records could still become visible. Those of a transaction cannot.
    fn has_unfenced_revoked_records(&self) -> bool {
        matches!(self.operation, Operation::Produce) && self.handles.read().any(Inbox::has_revoked_records)
    }
}
