//! Connects a reader to pooled consumers, which are librdkafka consumers that several readers share.
//!
//! An "attachment" is the link between one reader and one consumer. It has a queue that receives all of that consumer's
//! messages for the reader's partitions. The consumer's prefetch limits apply to each such queue, so a slow reader
//! stalls only its own partitions. Most readers have a single attachment.

use std::collections::HashSet;
use std::sync::Arc;

use connect_api::TopicPartition;
use tokio::sync::Notify;

use super::message_source::{list_with_offsets, list_without_offsets};
use super::native::{Consumer, Message, MessageQueue};
use super::pool::{ConsumerPool, SharedConsumer};
use crate::{BackendError, Result};

/// One reader's partitions on the consumers of a pool.
pub(super) struct PoolAttachments {
    /// Never empty, even with no partitions assigned, so that a consumer stays open.
    attachments: Vec<Attachment>,
    /// An index into `attachments`, modulo its length. It advances on every poll, so that no attachment is starved.
    first_to_poll: usize,
    wake: Arc<Notify>,
    pool: Arc<ConsumerPool>,
    /// Whether the only attachment is to a dedicated consumer.
    dedicated: bool,
}

struct Attachment {
    /// Must be dropped before `client`.
    messages: MessageQueue,
    partitions: HashSet<TopicPartition>,
    /// The number of the consumer's failures that this reader has seen.
    seen_failures: u64,
    client: Arc<SharedConsumer>,
}

impl Attachment {
    fn new(client: Arc<SharedConsumer>, wake: &Arc<Notify>) -> Result<Attachment> {
        let mut messages = client.consumer().new_queue()?;
        messages.enable_wake(wake);
        Ok(Attachment {
            messages,
            partitions: HashSet::new(),
            seen_failures: client.consumer().client().failure_count(),
            client,
        })
    }

    /// Starts reading these partitions. The consumer may not have metadata for their topics yet.
    fn add(&mut self, partitions: &[(TopicPartition, i64)]) -> Result<()> {
        let topics = partitions.iter().map(|(partition, _)| &*partition.topic).collect();
        // Request metadata first. Once a topic is assigned, librdkafka treats it as known and sends no request.
        let _topic_handles = self.client.consumer().request_metadata(&topics)?;
        self.add_without_metadata_request(partitions)
    }

    fn add_without_metadata_request(&mut self, partitions: &[(TopicPartition, i64)]) -> Result<()> {
        if partitions.is_empty() {
            return Ok(());
        }
        self.client.consumer().add_into(&list_with_offsets(partitions)?, &self.messages)?;
        self.partitions.extend(partitions.iter().map(|(partition, _)| partition.clone()));
        Ok(())
    }

    fn remove(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        if partitions.is_empty() {
            return Ok(());
        }
        self.client.consumer().remove(&list_without_offsets(partitions)?)?;
        self.partitions.retain(|partition| !partitions.contains(partition));
        Ok(())
    }

    /// Returns the subset of `partitions` that this attachment reads.
    fn assigned_subset(&self, partitions: &[TopicPartition]) -> Vec<TopicPartition> {
        partitions.iter().filter(|partition| self.partitions.contains(*partition)).cloned().collect()
    }
}

/// Returns the entries of `offsets` whose partition is in `partitions`.
fn select_offsets(offsets: &[(TopicPartition, i64)], partitions: &[TopicPartition]) -> Vec<(TopicPartition, i64)> {
    offsets.iter().filter(|(partition, _)| partitions.contains(partition)).cloned().collect()
}

impl PoolAttachments {
    /// Attaches to one of the pool's consumers, with no partitions.
    pub(super) fn new(pool: Arc<ConsumerPool>, wake: &Arc<Notify>) -> Result<PoolAttachments> {
        let attachment = Attachment::new(pool.any_consumer()?, wake)?;
        Ok(PoolAttachments {
            attachments: vec![attachment],
            first_to_poll: 0,
            wake: Arc::clone(wake),
            pool,
            dedicated: false,
        })
    }

    /// Replaces the assignment with these partitions.
    pub(super) fn assign(&mut self, partitions: &[(TopicPartition, i64)]) -> Result<()> {
        let assigned: Vec<TopicPartition> =
            self.attachments.iter().flat_map(|attachment| attachment.partitions.iter().cloned()).collect();
        self.remove(&assigned)?;
        self.add(partitions)
    }

    pub(super) fn add(&mut self, partitions: &[(TopicPartition, i64)]) -> Result<()> {
        if self.dedicated {
            return self.attachments.iter_mut().try_for_each(|attachment| attachment.add(partitions));
        }
        let topic_partitions: Vec<TopicPartition> = partitions.iter().map(|(partition, _)| partition.clone()).collect();
        let allocations = self.pool.allocate(&topic_partitions)?;
        let mut outcome = Ok(());
        for (client, allocated) in allocations {
            // After a failure, release this allocation and all remaining ones.
            if outcome.is_ok() {
                outcome = self.add_to_consumer(&client, &select_offsets(partitions, &allocated));
            }
            if outcome.is_err() {
                self.pool.release(&client, &allocated);
            }
        }
        self.drop_empty_attachments();
        outcome
    }

    fn add_to_consumer(&mut self, client: &Arc<SharedConsumer>, partitions: &[(TopicPartition, i64)]) -> Result<()> {
        match self.attachments.iter_mut().find(|attachment| Arc::ptr_eq(&attachment.client, client)) {
            Some(attachment) => attachment.add(partitions),
            None => {
                let mut attachment = Attachment::new(Arc::clone(client), &self.wake)?;
                attachment.add(partitions)?;
                self.attachments.push(attachment);
                Ok(())
            }
        }
    }

    /// Drops attachments without partitions, always keeping at least one.
    fn drop_empty_attachments(&mut self) {
        if self.attachments.iter().any(|attachment| !attachment.partitions.is_empty()) {
            self.attachments.retain(|attachment| !attachment.partitions.is_empty());
        } else {
            self.attachments.truncate(1);
        }
    }

    /// Releases these partitions to the pool. The caller must first resume any that are paused, because the next reader
    /// would inherit the pause.
    pub(super) fn remove(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.attachments.iter_mut().try_for_each(|attachment| {
            let subset = attachment.assigned_subset(partitions);
            attachment.remove(&subset)?;
            self.pool.release(&attachment.client, &subset);
            Ok(())
        })
    }

    /// Continues reading at these offsets without releasing the partitions to the pool.
    pub(super) fn reassign_at(&mut self, offsets: &[(TopicPartition, i64)]) -> Result<()> {
        let topic_partitions: Vec<TopicPartition> = offsets.iter().map(|(partition, _)| partition.clone()).collect();
        self.attachments.iter_mut().try_for_each(|attachment| {
            let subset = attachment.assigned_subset(&topic_partitions);
            attachment.remove(&subset)?;
            attachment
                .add_without_metadata_request(&select_offsets(offsets, &subset))
                .inspect_err(|_| self.pool.release(&attachment.client, &subset))
        })
    }

    pub(super) fn pause(&self, partitions: &[TopicPartition]) -> Result<()> {
        self.attachments.iter().try_for_each(|attachment| {
            attachment.client.consumer().pause(&list_without_offsets(&attachment.assigned_subset(partitions))?)
        })
    }

    pub(super) fn resume(&self, partitions: &[TopicPartition]) -> Result<()> {
        self.attachments.iter().try_for_each(|attachment| {
            attachment.client.consumer().resume(&list_without_offsets(&attachment.assigned_subset(partitions))?)
        })
    }

    /// Returns the consumer that reads this partition.
    pub(super) fn consumer_for(&self, partition: &TopicPartition) -> Option<&Consumer> {
        self.attachments
            .iter()
            .find(|attachment| attachment.partitions.contains(partition))
            .map(|attachment| attachment.client.consumer())
    }

    /// Passes up to `max` available messages to `on_messages`, without waiting. Returns how many there were.
    pub(super) fn take(&mut self, max: usize, mut on_messages: impl FnMut(&[Message<'_>])) -> usize {
        let mut taken = 0;
        for step in 0..self.attachments.len() {
            let index = (self.first_to_poll + step) % self.attachments.len();
            if taken < max {
                let Attachment { messages, client, .. } = &mut self.attachments[index];
                let received = messages.take(max - taken, &mut on_messages);
                if received > 0 {
                    client.consumer().client().record_response();
                }
                taken += received;
            }
        }
        self.first_to_poll = self.first_to_poll.wrapping_add(1);
        taken
    }

    /// Returns a new client-level error, which affects all readers of that consumer.
    pub(super) fn poll_error(&mut self) -> Option<BackendError> {
        self.attachments.iter_mut().find_map(|attachment| attachment.client.poll_error(&mut attachment.seen_failures))
    }

    /// Returns whether this reader has a dedicated consumer.
    pub(super) fn is_dedicated(&self) -> bool {
        self.dedicated
    }

    /// Returns whether other readers have partitions on any of this reader's consumers.
    pub(super) fn shares_consumer(&self) -> bool {
        self.attachments.iter().any(|attachment| self.pool.is_shared(&attachment.client, attachment.partitions.len()))
    }

    /// Moves to a dedicated consumer. `offsets` must cover all assigned partitions.
    pub(super) fn move_to_dedicated(&mut self, offsets: &[(TopicPartition, i64)]) -> Result<()> {
        let client = self.pool.dedicated()?;
        let mut attachment = Attachment::new(client, &self.wake)?;
        attachment.add(offsets)?;
        self.release_all();
        (self.attachments, self.dedicated) = (vec![attachment], true);
        Ok(())
    }

    /// Moves back to the pooled consumers. `offsets` must cover all assigned partitions.
    pub(super) fn move_to_pool(&mut self, offsets: &[(TopicPartition, i64)]) -> Result<()> {
        let mut shared = PoolAttachments::new(Arc::clone(&self.pool), &self.wake)?;
        shared.add(offsets)?;
        *self = shared;
        Ok(())
    }

    /// Releases all partitions.
    fn release_all(&mut self) {
        for attachment in &mut self.attachments {
            let assigned: Vec<TopicPartition> = attachment.partitions.iter().cloned().collect();
            match attachment.remove(&assigned) {
                Ok(()) => self.pool.release(&attachment.client, &assigned),
                // Do not return the partitions to the pool, because they are still assigned to the consumer.
                Err(error) => tracing::warn!(%error, "cannot release partitions of a shared consumer"),
            }
        }
    }
}

impl Drop for PoolAttachments {
    fn drop(&mut self) {
        if !self.dedicated {
            self.release_all();
        }
    }
}
