//! Supplies a Kafka reader with messages, either from a consumer of its own ("dedicated") or from a pool of consumers
//! that it shares with other readers.

use std::sync::Arc;

use connect_api::TopicPartition;
use tokio::sync::Notify;

use super::attachments::PoolAttachments;
use super::background_drop::BackgroundDrop;
use super::native::{Consumer, Message, MessageQueue, PartitionList};
use super::pool::ConsumerPool;
use crate::{BackendError, ClientSettings, Result};

pub(super) enum MessageSource {
    /// A dedicated consumer that is created when the first partition is assigned. Many readers never need one, because
    /// they only fetch end offsets, and a different client sends those requests.
    Unopened(ClientSettings, Arc<Notify>),
    Dedicated(BackgroundDrop<Dedicated>),
    Shared(PoolAttachments),
}

pub(super) struct Dedicated {
    messages: MessageQueue,
    consumer: Consumer,
}

pub(super) fn list_with_offsets(partitions: &[(TopicPartition, i64)]) -> Result<PartitionList> {
    PartitionList::new(partitions.iter().map(|(partition, offset)| (partition, *offset)))
}

pub(super) fn list_without_offsets(partitions: &[TopicPartition]) -> Result<PartitionList> {
    let unused_offset = 0;
    PartitionList::new(partitions.iter().map(|partition| (partition, unused_offset)))
}

impl MessageSource {
    /// Returns a source that creates a dedicated consumer on first use. `wake` is notified when messages are available.
    pub(super) fn dedicated(settings: ClientSettings, wake: &Arc<Notify>) -> MessageSource {
        MessageSource::Unopened(settings, Arc::clone(wake))
    }

    fn open_if_needed(&mut self) -> Result<()> {
        if let MessageSource::Unopened(settings, wake) = self {
            let consumer = Consumer::new(settings)?;
            let mut messages = consumer.main_queue()?;
            messages.enable_wake(wake);
            *self = MessageSource::Dedicated(BackgroundDrop::new(Dedicated { messages, consumer }));
        }
        Ok(())
    }

    /// Returns a source that uses the pool's consumers. `wake` is notified when messages are available.
    pub(super) fn shared(pool: Arc<ConsumerPool>, wake: &Arc<Notify>) -> Result<MessageSource> {
        Ok(MessageSource::Shared(PoolAttachments::new(pool, wake)?))
    }

    /// Replaces the assignment with these partitions.
    pub(super) fn assign(&mut self, partitions: &[(TopicPartition, i64)]) -> Result<()> {
        if !partitions.is_empty() {
            self.open_if_needed()?;
        }
        match self {
            MessageSource::Unopened(..) => Ok(()),
            MessageSource::Dedicated(dedicated) => dedicated.consumer.assign(&list_with_offsets(partitions)?),
            MessageSource::Shared(attachments) => attachments.assign(partitions),
        }
    }

    pub(super) fn add(&mut self, partitions: &[(TopicPartition, i64)]) -> Result<()> {
        if !partitions.is_empty() {
            self.open_if_needed()?;
        }
        match self {
            MessageSource::Unopened(..) => Ok(()),
            MessageSource::Dedicated(dedicated) => dedicated.consumer.add(&list_with_offsets(partitions)?),
            MessageSource::Shared(attachments) => attachments.add(partitions),
        }
    }

    pub(super) fn remove(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        match self {
            MessageSource::Unopened(..) => Ok(()),
            MessageSource::Dedicated(dedicated) => dedicated.consumer.remove(&list_without_offsets(partitions)?),
            MessageSource::Shared(attachments) => attachments.remove(partitions),
        }
    }

    /// Continues reading at these offsets.
    pub(super) fn reassign_at(&mut self, offsets: &[(TopicPartition, i64)]) -> Result<()> {
        match self {
            MessageSource::Unopened(..) => Ok(()),
            // librdkafka's seek fails on a partition that it has not started fetching, whereas reassigning always
            // works.
            MessageSource::Dedicated(dedicated) => {
                let list = list_with_offsets(offsets)?;
                dedicated.consumer.remove(&list)?;
                dedicated.consumer.add(&list)
            }
            MessageSource::Shared(attachments) => attachments.reassign_at(offsets),
        }
    }

    pub(super) fn pause(&self, partitions: &[TopicPartition]) -> Result<()> {
        match self {
            MessageSource::Unopened(..) => Ok(()),
            MessageSource::Dedicated(dedicated) => dedicated.consumer.pause(&list_without_offsets(partitions)?),
            MessageSource::Shared(attachments) => attachments.pause(partitions),
        }
    }

    pub(super) fn resume(&self, partitions: &[TopicPartition]) -> Result<()> {
        match self {
            MessageSource::Unopened(..) => Ok(()),
            MessageSource::Dedicated(dedicated) => dedicated.consumer.resume(&list_without_offsets(partitions)?),
            MessageSource::Shared(attachments) => attachments.resume(partitions),
        }
    }

    /// Returns the consumer that reads this partition.
    pub(super) fn consumer_for(&self, partition: &TopicPartition) -> Option<&Consumer> {
        match self {
            MessageSource::Unopened(..) => None,
            MessageSource::Dedicated(dedicated) => Some(&dedicated.consumer),
            MessageSource::Shared(attachments) => attachments.consumer_for(partition),
        }
    }

    /// Passes up to `max` available messages to `on_messages`, without waiting. Returns how many there were.
    pub(super) fn take(&mut self, max: usize, on_messages: impl FnMut(&[Message<'_>])) -> usize {
        match self {
            MessageSource::Unopened(..) => 0,
            MessageSource::Dedicated(dedicated) => dedicated.messages.take(max, on_messages),
            MessageSource::Shared(attachments) => attachments.take(max, on_messages),
        }
    }

    /// Returns a client-level error of a pooled consumer. A dedicated consumer delivers such errors as messages.
    pub(super) fn poll_error(&mut self) -> Option<BackendError> {
        match self {
            MessageSource::Unopened(..) | MessageSource::Dedicated(_) => None,
            MessageSource::Shared(attachments) => attachments.poll_error(),
        }
    }
}
