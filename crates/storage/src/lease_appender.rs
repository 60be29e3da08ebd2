//! Connects the write lease protocol to the config topic. Records written under a lease use a producer of their own,
//! because the log's shared producer resends records, and may hold them for longer than a lease lasts.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::cluster_state::ClusterState;
use super::topic_log::{LogError, LogSettings, TopicLog};
use super::write_lease::{AppendError, DELIVERY_TIMEOUT, LeaseId, LeaseLog, WriteLeases};
use connect_backend::{Ack, Backend, BackendError, ClientSettings, ProducerRecord, RecordWriter};

/// The config topic's only partition.
const PARTITION: i32 = 0;

pub(super) struct LeaseAppender {
    backend: Arc<dyn Backend>,
    settings: ClientSettings,
    max_bytes: usize,
    log: Arc<TopicLog>,
    state: watch::Receiver<ClusterState>,
    leases: Arc<WriteLeases>,
    /// Empty for a subcommand, which executes no delegated writes.
    worker_id: String,
    /// Opened on first use. It is taken out during an append, so that an abandoned append is revoked.
    writer: Option<Writer>,
}

/// A writer that discards its unsent records when it is dropped.
struct Writer {
    inner: Arc<dyn RecordWriter>,
    next_sequence: u64,
}

impl Drop for Writer {
    fn drop(&mut self) {
        if self.inner.in_flight() > 0 {
            self.inner.revoke();
        }
    }
}

impl LeaseAppender {
    pub fn new(
        backend: Arc<dyn Backend>,
        log_settings: &LogSettings,
        log: Arc<TopicLog>,
        state: watch::Receiver<ClusterState>,
        leases: Arc<WriteLeases>,
        worker_id: Option<String>,
    ) -> LeaseAppender {
        let mut settings = log_settings.writer.clone();
        settings.entry("client.id".into()).or_default().push_str("-lease");
        let (max_bytes, worker_id) = (log_settings.writer_max_bytes, worker_id.unwrap_or_default());
        LeaseAppender { backend, settings, max_bytes, log, state, leases, worker_id, writer: None }
    }

    /// Returns whether other workers delegate their writes to this one.
    pub fn is_last_writer(&self) -> bool {
        self.leases.last_writer().is_some_and(|worker| *worker == *self.worker_id)
    }

    /// Converts an error. `is_nothing_stored` tells whether the records were certainly not stored.
    fn append_error(&self, error: BackendError, is_nothing_stored: bool) -> AppendError {
        let topic = self.log.topic().into();
        match rejection_reason(&error).filter(|_| is_nothing_stored) {
            // A transaction reports oversized records in the same way.
            Some(reason) => {
                AppendError::Rejected(LogError::Backend { topic, error: BackendError::Rejected(reason.into()) })
            }
            None => AppendError::Unconfirmed(LogError::Backend { topic, error }),
        }
    }

    /// Returns the offsets of `count` records from their acknowledgements.
    fn offsets(&self, acks: &[Ack], first_sequence: u64, count: usize) -> Result<Vec<i64>, AppendError> {
        let is_rejection = |ack: &Ack| matches!(ack, Ack::Failed { error, .. } if rejection_reason(error).is_some());
        let mut offsets = vec![-1; count];
        for ack in acks {
            match ack {
                Ack::Delivered { first, count, offset, .. } => {
                    let slots = offsets.iter_mut().skip((first - first_sequence) as usize).take(*count as usize);
                    slots.zip(*offset..).for_each(|(slot, offset)| *slot = offset);
                }
                Ack::Failed { error, .. } => {
                    return Err(self.append_error(error.clone(), acks.iter().all(is_rejection)));
                }
            }
        }
        Ok(offsets)
    }
}

/// Returns the message of an error after which the record was certainly not stored.
fn rejection_reason(error: &BackendError) -> Option<&str> {
    match error {
        BackendError::Rejected(reason) | BackendError::RecordTooLarge(reason) | BackendError::BatchTooLarge(reason) => {
            Some(reason)
        }
        _ => None,
    }
}

impl LeaseLog for LeaseAppender {
    fn topic(&self) -> &str {
        self.log.topic()
    }

    fn worker_id(&self) -> &str {
        &self.worker_id
    }

    fn leases(&self) -> &WriteLeases {
        &self.leases
    }

    fn new_lease_id(&self) -> LeaseId {
        fastrand::u64(..)
    }

    fn snapshot(&self) -> ClusterState {
        self.state.borrow().clone()
    }

    fn now(&self) -> Instant {
        Instant::now()
    }

    async fn wait_until(&self, condition: impl Fn(&WriteLeases) -> bool + Send, timeout: Duration) {
        let (mut states, leases, deadline) = (self.state.clone(), &*self.leases, Instant::now() + timeout);
        let is_closed =
            matches!(tokio::time::timeout_at(deadline, states.wait_for(move |_| condition(leases))).await, Ok(Err(_)));
        if is_closed {
            tokio::time::sleep_until(deadline).await;
        }
    }

    async fn read_to_end(&self, timeout: Duration) -> Result<(), LogError> {
        self.log.read_to_end(timeout).await
    }

    async fn wait_until_read(&self, offset: i64, timeout: Duration) -> Result<(), LogError> {
        self.log.wait_until_folded(PARTITION, offset, timeout).await
    }

    async fn append_once(&mut self, records: &[ProducerRecord], timeout: Duration) -> Result<Vec<i64>, AppendError> {
        let mut writer = match self.writer.take() {
            Some(writer) => writer,
            None => match self.backend.single_attempt_writer(&self.settings, self.max_bytes, DELIVERY_TIMEOUT) {
                Ok(inner) => Writer { inner, next_sequence: 0 },
                Err(error) => return Err(self.append_error(error, true)),
            },
        };
        let (first_sequence, mut sent) = (writer.next_sequence, 0);
        while sent < records.len() {
            match writer.inner.send(&records[sent..]) {
                Ok(0) => return Err(self.append_error(BackendError::Retriable("the producer is full".into()), false)),
                Ok(accepted) => sent += accepted,
                Err(error) => return Err(self.append_error(error, sent == 0)),
            }
        }
        writer.next_sequence += sent as u64;
        writer.inner.flush(timeout).await.map_err(|error| self.append_error(error, false))?;
        let mut acks = Vec::new();
        writer.inner.take_acks(&mut acks);
        if !acks.iter().any(|ack| matches!(ack, Ack::Failed { error: BackendError::Fatal(_), .. })) {
            self.writer = Some(writer);
        }
        self.offsets(&acks, first_sequence, sent)
    }

    async fn append_with_retries(&self, records: Vec<ProducerRecord>, timeout: Duration) -> Result<i64, LogError> {
        Ok(self.log.append(records, timeout).await?.last().map_or(-1, |(_, offset)| *offset))
    }
}
