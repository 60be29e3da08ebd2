//! Implements the non-transactional writer of the in-memory backend, which simulates Kafka for tests.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::Instant;

use super::cluster::{Client, Cluster, QueuedRecord};
use crate::inbox::Inbox;
use crate::rules::record_error;
use crate::{Ack, BackendError, ProducerRecord, RecordWriter, Result, SendPermit};

/// One task's writer. Writers with identical settings share a simulated producer (`client`).
pub(super) struct MemoryWriter {
    pub cluster: Arc<Cluster>,
    pub client: Arc<Client>,
    pub inbox: Arc<Inbox>,
    pub max_record_bytes: usize,
}

#[async_trait]
impl RecordWriter for MemoryWriter {
    fn send(&self, records: &[ProducerRecord]) -> Result<usize> {
        let mut accepted = 0;
        let mut rejection = None;
        {
            let mut state = self.cluster.lock();
            let mut inbox = self.inbox.lock();
            if inbox.is_revoked() {
                return Err(BackendError::Revoked);
            }
            if self.client.broken.load(Ordering::SeqCst) {
                return Err(BackendError::Fatal("an earlier append failed permanently".into()));
            }
            let due = Instant::now() + state.faults.append_delay;
            for record in records {
                if let Some(error) = record_error(record, self.max_record_bytes) {
                    rejection = Some(error);
                    break;
                }
                if !inbox.has_capacity(record.size(), self.inbox.max_bytes()) {
                    break;
                }
                let partition = match state.select_partition(record) {
                    Ok(partition) => partition,
                    Err(error) => {
                        rejection = Some(error);
                        break;
                    }
                };
                state.queue.push_back(QueuedRecord {
                    client: Arc::clone(&self.client),
                    inbox: Arc::clone(&self.inbox),
                    sequence: inbox.reserve(record.size()),
                    partition,
                    record: record.clone(),
                    due,
                });
                accepted += 1;
            }
        }
        self.cluster.process_due();
        match rejection {
            Some(error) if accepted == 0 => Err(error),
            _ => Ok(accepted),
        }
    }

    fn take_acks(&self, acks: &mut Vec<Ack>) {
        self.inbox.take_acks(acks);
    }

    async fn changed(&self) {
        self.inbox.changed().await;
    }

    async fn wait_for_failure(&self) {
        self.inbox.wait_for_failure().await;
    }

    fn in_flight(&self) -> usize {
        self.inbox.in_flight()
    }

    async fn flush(&self, timeout: Duration) -> Result<()> {
        self.inbox.wait_until_drained(timeout).await
    }

    fn purge(&self) {
        let mut state = self.cluster.lock();
        state.fail_queued(|queued| Arc::ptr_eq(&queued.client, &self.client), &BackendError::Purged);
    }

    fn set_permit(&self, permit: Arc<dyn SendPermit>) {
        self.inbox.set_permit(permit);
    }

    fn revoke(&self) {
        self.inbox.revoke();
        self.purge();
    }
}
