//! Implements the Kafka backend's transactional writer on top of a producer that is not shared with other writers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use connect_api::TopicPartition;

use super::client_config;
use super::native::Client;
use super::producers::Producers;
use super::writer::KafkaWriter;
use crate::transaction::TransactionState;
use crate::{Ack, BackendError, ClientSettings, ProducerRecord, RecordWriter, Result, TransactionalWriter};

/// Maximum bytes in flight for a transaction.
const MAX_BYTES: usize = 16 << 20;
/// Timeout for adding offsets to a transaction.
const OFFSETS_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum wait for a record's acknowledgement. librdkafka fails the record after `transaction.timeout.ms`, which
/// defaults to one minute.
const ACK_TIMEOUT: Duration = Duration::from_secs(900);
/// Timeout of the first `init_transactions` attempt.
const FIRST_INIT_TIMEOUT: Duration = Duration::from_millis(50);
/// Timeouts of the following attempts. A final attempt uses all the remaining time.
const INIT_RETRY_TIMEOUTS: [Duration; 3] = [FIRST_INIT_TIMEOUT, Duration::from_millis(100), Duration::from_millis(200)];

pub(super) struct KafkaTransactionalWriter {
    writer: KafkaWriter,
    transaction: TransactionState,
    /// Serializes `send` calls, because they share one acknowledgement queue.
    send_lock: tokio::sync::Mutex<()>,
    time_limit: Duration,
    /// The maximum batch size.
    batch_bytes: usize,
    /// The registry that creates the next writer for this ID.
    producers: Arc<Producers>,
}

impl KafkaTransactionalWriter {
    pub(super) async fn open(
        producers: &Arc<Producers>,
        settings: &ClientSettings,
        transactional_id: &str,
        timeout: Duration,
    ) -> Result<KafkaTransactionalWriter> {
        let writer = KafkaWriter::new(producers.dedicated(settings)?, MAX_BYTES)?;
        let opened = KafkaTransactionalWriter {
            writer,
            transaction: TransactionState::new(transactional_id),
            send_lock: tokio::sync::Mutex::default(),
            time_limit: client_config::transaction_timeout(settings),
            batch_bytes: client_config::batch_bytes(settings),
            producers: Arc::clone(producers),
        };
        opened.blocking(move |client| init(client, timeout)).await?;
        Ok(opened)
    }

    /// Runs a blocking client call on tokio's blocking pool.
    async fn blocking<T: Send + 'static>(&self, call: impl FnOnce(&Client) -> Result<T> + Send + 'static) -> Result<T> {
        let client = self.writer.producer().client().clone();
        let joined = tokio::task::spawn_blocking(move || call(&client)).await;
        joined.map_err(|error| BackendError::Retriable(format!("a Kafka client call was interrupted: {error}")))?
    }

    async fn send_all(&self, records: &[ProducerRecord]) -> Result<Vec<(i32, i64)>> {
        let _send_guard = self.send_lock.lock().await;
        let first_sequence = self.writer.next_sequence();
        let mut positions = vec![(-1, -1); records.len()];
        let (mut sent, mut acks, mut first_error) = (0, Vec::new(), None);
        while sent < records.len() || self.writer.in_flight() > 0 {
            if sent < records.len() {
                match self.writer.send(&records[sent..]) {
                    Ok(taken) => sent += taken,
                    // Stop sending, but wait for the records in flight so that the client is idle when the transaction
                    // is aborted.
                    Err(error) => (sent, first_error) = (records.len(), Some(error)),
                }
            }
            if sent == records.len() {
                // The last batch is complete, so flush it instead of waiting for `linger.ms`.
                self.writer.flush(ACK_TIMEOUT).await?;
            } else if self.writer.in_flight() > 0 {
                let acked = tokio::time::timeout(ACK_TIMEOUT, self.writer.changed()).await;
                acked.map_err(|_| {
                    BackendError::Retriable("timed out waiting for a transactional record to be acknowledged".into())
                })?;
            }
            self.writer.take_acks(&mut acks);
            acks.drain(..).for_each(|ack| apply_ack(ack, first_sequence, &mut positions, &mut first_error));
        }
        self.writer.take_acks(&mut acks);
        acks.drain(..).for_each(|ack| apply_ack(ack, first_sequence, &mut positions, &mut first_error));
        let first_error = first_error.map(|error| match error {
            BackendError::Purged => self.purge_reason(records),
            error => error,
        });
        match first_error {
            None => Ok(positions),
            // Report the error as permanent. This writer's batch size is fixed, so a retry would fail the same way.
            Some(BackendError::BatchTooLarge(reason)) => Err(BackendError::Rejected(reason)),
            Some(error) => Err(error),
        }
    }

    /// Returns the reason why the client purged these records. librdkafka's error names no topic, so this adds the
    /// records' topics (usually just one).
    fn purge_reason(&self, records: &[ProducerRecord]) -> BackendError {
        let topics: BTreeSet<&str> = records.iter().map(|record| &*record.topic).collect();
        let what = format!("writing to {} in a transaction", topics.into_iter().collect::<Vec<_>>().join(", "));
        self.writer.producer().client().transaction_error(&what).unwrap_or(BackendError::Purged)
    }
}

/// Initializes transactions, fencing all other writers of the ID. Connects first, because librdkafka looks up the
/// coordinator immediately and waits 500 ms before retrying if no broker is connected yet.
///
/// If the fenced writer has an open transaction, the coordinator aborts it first and returns a retriable error. The
/// abort takes tens of milliseconds, but librdkafka backs off for 500 ms. Short attempts avoid that delay: a call that
/// times out has no effect, and the next call makes librdkafka retry immediately.
fn init(client: &Client, timeout: Duration) -> Result<()> {
    let started_at = Instant::now();
    client.await_brokers_blocking(timeout)?;
    let call = |wait: Duration| client.init_transactions(wait.min(timeout.saturating_sub(started_at.elapsed())));
    let should_retry =
        |result: &Result<()>| matches!(result, Err(BackendError::Fenced(_) | BackendError::Retriable(_)));
    let first_result = call(FIRST_INIT_TIMEOUT);
    if !should_retry(&first_result) {
        return first_result;
    }
    let retry_result = INIT_RETRY_TIMEOUTS.into_iter().map(call).find(|result| !should_retry(result));
    retry_result.unwrap_or_else(|| call(timeout))?;
    // If the response arrived just as a call started, the client may not be ready yet. One more call completes the
    // initialization, and fails harmlessly if it was already complete.
    _ = call(timeout);
    Ok(())
}

/// Stores the partition and offset of delivered records, or the first failure. A cancelled `send` in the same
/// transaction may have left acknowledgements with a sequence number below `first_sequence`. Of those, deliveries are
/// ignored, but failures still count.
fn apply_ack(ack: Ack, first_sequence: u64, positions: &mut [(i32, i64)], first_error: &mut Option<BackendError>) {
    match ack {
        Ack::Delivered { first, count, partition, offset } => {
            for i in 0..count {
                let slot = (first + i).checked_sub(first_sequence).and_then(|index| positions.get_mut(index as usize));
                if let Some(position) = slot {
                    *position = (partition, offset + i as i64);
                }
            }
        }
        Ack::Failed { error, .. } => {
            first_error.get_or_insert(error);
        }
    }
}

#[async_trait]
impl TransactionalWriter for KafkaTransactionalWriter {
    fn begin(&self) -> Result<()> {
        self.transaction.begin(|| self.writer.producer().client().begin_transaction())
    }

    async fn send(&self, records: &[ProducerRecord]) -> Result<Vec<(i32, i64)>> {
        self.transaction.check_begun()?;
        let sent = self.send_all(records).await;
        self.transaction.track_result(sent)
    }

    async fn send_offsets(&self, group: &str, offsets: &[(TopicPartition, i64)]) -> Result<()> {
        self.transaction.check_begun()?;
        if offsets.is_empty() {
            return Ok(());
        }
        let (group, offsets) = (group.to_owned(), offsets.to_vec());
        let added = self.blocking(move |client| client.send_offsets_to_transaction(&group, &offsets, OFFSETS_TIMEOUT));
        self.transaction.track_result(added.await)
    }

    async fn commit(&self, timeout: Duration) -> Result<()> {
        self.transaction.check_begun()?;
        let committed = self.blocking(move |client| client.commit_transaction(timeout)).await;
        self.transaction.track_end(committed)
    }

    async fn abort(&self, timeout: Duration) -> Result<()> {
        if !self.transaction.check_open()? {
            return Ok(());
        }
        let aborted = self.blocking(move |client| client.abort_transaction(timeout)).await;
        // Discard acknowledgements left by a cancelled `send`, which the next `send` would mistake for its own.
        self.writer.take_acks(&mut Vec::new());
        self.transaction.track_end(aborted)
    }

    fn record_writer(&self, max_bytes: usize) -> Option<Result<Arc<dyn RecordWriter>>> {
        Some(self.writer.sibling_handle(max_bytes).map(|writer| Arc::new(writer) as Arc<dyn RecordWriter>))
    }

    fn time_limit(&self) -> Option<Duration> {
        Some(self.time_limit)
    }

    fn abort_reason(&self) -> Option<BackendError> {
        self.writer.producer().client().transaction_error("writing in a transaction")
    }

    fn shrink_batches(&self) -> bool {
        self.producers.shrink_batches(self.transaction.id(), self.batch_bytes)
    }
}
