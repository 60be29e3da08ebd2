//! Implements a sink's dead letter queue: a topic that receives a copy (a dead letter) of each record that the sink
//! cannot process.
//!
//! Dead letters are sent through a [`Delivery`], like source records, so they are retried until Kafka stores them. The
//! sink commits no offset until all dead letters are acknowledged.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use connect_api::{SourcePartition, TopicPartition};
use tokio::time::{Instant, timeout_at};

use super::dead_letter::{add_sink_context, to_dead_letter};
use super::topic::{self, DeadLetterSettings};
use crate::delivery::Delivery;
use crate::failure::Failure;
use crate::hooks::{ConsumerHooks, HookedSender, SinkHooks};
use crate::outgoing::OutgoingRecord;
use connect_backend::{BackendError, ConsumerRecord, Header, ReadBatch, RecordReader, StartOffset, TopicAdmin};
use connect_failpoints::Failpoint;

/// The batch size and poll timeout for re-reading records from their original topic.
const REREAD_MAX_RECORDS: usize = 500;
const REREAD_POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// Opens a reader for the sink's input topics.
pub type ReaderFactory = Box<dyn Fn() -> Result<Box<dyn RecordReader>, BackendError> + Send + Sync>;

/// The dead letter queue of one sink task.
pub struct DeadLetterQueue {
    settings: DeadLetterSettings,
    /// Used to create the topic.
    admin: Arc<dyn TopicAdmin>,
    delivery: Arc<Delivery>,
    make_reader: ReaderFactory,
    /// A [`Delivery`] requires a source partition and offset for each record. All dead letters use this empty
    /// placeholder for both.
    placeholder_position: SourcePartition,
    /// Whether any dead letter was sent since the last time all were acknowledged.
    may_have_unacked: AtomicBool,
    /// Set if the producer has hooks. Dead letters then reach `delivery` through it.
    hooked: Option<HookedSender>,
    consumer_hooks: Option<Arc<ConsumerHooks>>,
}

impl DeadLetterQueue {
    /// Creates a queue that sends its records through `delivery`.
    pub fn new(
        settings: DeadLetterSettings,
        admin: Arc<dyn TopicAdmin>,
        delivery: Arc<Delivery>,
        make_reader: ReaderFactory,
    ) -> Self {
        let (placeholder_position, may_have_unacked) = (SourcePartition::default(), AtomicBool::new(false));
        DeadLetterQueue {
            settings,
            admin,
            delivery,
            make_reader,
            placeholder_position,
            may_have_unacked,
            hooked: None,
            consumer_hooks: None,
        }
    }

    /// Must be called before the first dead letter is sent.
    pub(crate) fn set_hooks(&mut self, hooks: &SinkHooks) {
        let sender = |producer| HookedSender::new(producer, hooks.writable_topics.clone(), self.delivery.clone());

        self.hooked = hooks.producer.clone().map(sender);
        self.consumer_hooks = hooks.consumer.clone();
    }

    /// Returns the queue's delivery, so that the caller can revoke it.
    pub fn delivery(&self) -> Arc<Delivery> {
        self.delivery.clone()
    }

    pub(super) fn topic(&self) -> &str {
        &self.settings.topic
    }

    /// Creates the topic if it does not exist.
    pub(crate) async fn ensure_topic(&self) -> Result<(), BackendError> {
        topic::create_if_missing(&self.settings, &*self.admin).await
    }

    /// Returns the task failure for a topic that cannot be created, including the remedy.
    pub(crate) fn creation_failure(&self, error: &BackendError) -> Failure {
        topic::creation_failure(&self.settings, error)
    }

    /// Sends a copy of a record, with its context headers.
    pub(super) fn send(
        &self,
        record: &ConsumerRecord,
        context: impl FnOnce(&DeadLetterSettings) -> Vec<Header>,
    ) -> Result<(), Failure> {
        let mut dead_letter = to_dead_letter(record, &self.settings.topic);
        add_sink_context(&mut dead_letter, context(&self.settings));
        Failpoint::DeadLetterWrite.hit();
        self.may_have_unacked.store(true, Ordering::Release);
        let (source_partition, source_offset) = (self.placeholder_position.clone(), self.placeholder_position.clone());
        // `is_dead_letter` is only for a dead letter that replaces a source record.
        let outgoing = OutgoingRecord { record: dead_letter, source_partition, source_offset, is_dead_letter: false };
        match &self.hooked {
            Some(hooked) => hooked.send(outgoing),
            None => self.delivery.submit(vec![Some(outgoing)]).map_err(|failure| self.with_queue_name(failure))?,
        }
        Failpoint::DeadLetterSent.hit();
        Ok(())
    }

    /// Returns whether more dead letters can be sent. If not, wait for [`DeadLetterQueue::changed`].
    pub(crate) fn has_capacity(&self) -> Result<bool, Failure> {
        if !self.may_have_unacked.load(Ordering::Acquire) {
            return Ok(true);
        }
        if let Some(hooked) = &self.hooked
            && !hooked.is_drained().map_err(|failure| self.with_queue_name(failure))?
        {
            return Ok(false);
        }
        Ok(self.delivery.process_acks_and_send().map_err(|failure| self.with_queue_name(failure))? == 0)
    }

    /// Returns whether a dead letter was sent since the last successful [`DeadLetterQueue::wait_for_acks`].
    pub(crate) fn may_have_unacked(&self) -> bool {
        self.may_have_unacked.load(Ordering::Acquire)
    }

    /// Waits until capacity may be available.
    pub(crate) async fn changed(&self) {
        match &self.hooked {
            // `has_capacity` reports the error.
            Some(hooked) if hooked.is_drained() == Ok(false) => _ = hooked.drained().await,
            _ => self.delivery.changed().await,
        }
    }

    /// Waits until all dead letters are acknowledged or `deadline` passes. Returns whether they were.
    pub(crate) async fn wait_for_acks(&self, deadline: Instant) -> Result<bool, Failure> {
        if !self.may_have_unacked.load(Ordering::Acquire) {
            return Ok(true);
        }
        if let Some(hooked) = &self.hooked {
            let Ok(drained) = timeout_at(deadline, hooked.drained()).await else { return Ok(false) };
            drained.map_err(|failure| self.with_queue_name(failure))?;
        }
        let all_acked = self.delivery.wait_for_acks(deadline).await.map_err(|failure| self.with_queue_name(failure))?;
        if all_acked {
            Failpoint::DeadLetterWritten.hit();
            self.may_have_unacked.store(false, Ordering::Release);
        }
        Ok(all_acked)
    }

    /// Prevents any further sends.
    pub(crate) fn revoke(&self) {
        // The runner closes the hooks.
        drop(self.delivery.take_hooks());
        self.delivery.revoke();
    }

    /// Reads one batch of records from a partition, starting at `offset`. Because of retention and compaction, the
    /// batch may start at a later offset or be empty. Cancel-safe.
    pub(crate) async fn reread(
        &self,
        partition: &TopicPartition,
        offset: i64,
    ) -> Result<Vec<ConsumerRecord>, BackendError> {
        let mut reader = (self.make_reader)()?;
        reader.assign(&[(partition.clone(), StartOffset::At(offset))])?;
        let mut batch = ReadBatch::default();
        loop {
            match reader.read(&mut batch, REREAD_MAX_RECORDS, REREAD_POLL_TIMEOUT).await {
                Ok(()) if batch.records.is_empty() && batch.ends.is_empty() => {}
                Ok(()) => return Ok(batch.records),
                Err(BackendError::OffsetOutOfRange(_) | BackendError::LogTruncated { .. }) => return Ok(Vec::new()),
                Err(error) => return Err(error),
            }
        }
    }

    /// Passes the wanted ones of the re-read records through the consumer's interceptors, so that a dead letter shows
    /// what the task received. Cancel-safe.
    pub(crate) async fn as_delivered(
        &self,
        partition: &TopicPartition,
        records: Vec<ConsumerRecord>,
        is_wanted: impl Fn(i64) -> bool,
    ) -> Result<Vec<ConsumerRecord>, Failure> {
        let Some(hooks) = &self.consumer_hooks else { return Ok(records) };

        let wanted = records.into_iter().filter(|record| is_wanted(record.offset));
        let records = wanted.map(|record| ConsumerRecord { partition_index: 0, ..record }).collect();
        let mut batch = ReadBatch { partitions: vec![partition.clone()], records, ..ReadBatch::default() };
        Box::pin(hooks.intercept(&mut batch)).await?;

        Ok(batch.records)
    }

    fn with_queue_name(&self, failure: Failure) -> Failure {
        let message = format!("cannot write to the dead letter queue {}: {}", self.settings.topic, failure.message);
        Failure { message, ..failure }
    }
}
