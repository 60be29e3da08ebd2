//! Follows the only partition of an internal topic from its beginning.

use std::sync::Arc;
use std::time::Duration;

use connect_api::TopicPartition;
use connect_backend::{BackendError, Isolation, ReadBatch, RecordReader, StartOffset, TopicAdmin};

use crate::clients::Client;

const RECORDS_PER_READ: usize = 10_000;

pub struct TopicReader {
    admin: Arc<dyn TopicAdmin>,
    reader: Box<dyn RecordReader>,
    batch: ReadBatch,
    pub topic: String,
    is_assigned: bool,
    /// Whether the end of the topic has been reached at least once.
    pub has_caught_up: bool,
}

impl TopicReader {
    pub fn new(consumer: &Client, topic: String) -> connect_api::Result<Self> {
        let (admin, reader) = (consumer.backend.admin(), consumer.reader(Isolation::ReadCommitted)?);
        Ok(TopicReader { admin, reader, batch: ReadBatch::default(), topic, is_assigned: false, has_caught_up: false })
    }

    /// Passes the keys and values of the next records to `on_record`. After an error, reading starts over. That
    /// includes [`BackendError::UnknownPartition`] if the topic does not exist.
    pub async fn read(
        &mut self,
        wait: Duration,
        mut on_record: impl FnMut(&[u8], &[u8]) + Send,
    ) -> connect_backend::Result<()> {
        if !self.is_assigned {
            // A consumer takes much longer to report a missing topic, and to notice its creation.
            if self.admin.find_topics(std::slice::from_ref(&self.topic)).await?.is_empty() {
                return Err(BackendError::UnknownPartition(format!("topic {} does not exist", self.topic)));
            }
            self.reader.assign(&[(TopicPartition::new(&*self.topic, 0), StartOffset::Beginning)])?;
            self.is_assigned = true;
        }
        if let Err(error) = self.reader.read(&mut self.batch, RECORDS_PER_READ, wait).await {
            (self.is_assigned, self.has_caught_up) = (false, false);
            self.reader.assign(&[])?;
            return Err(match error {
                BackendError::OffsetOutOfRange(reason) | BackendError::LogTruncated { reason, .. } => {
                    BackendError::Retriable(reason)
                }
                error => error,
            });
        }
        for record in self.batch.records.drain(..) {
            if let (Some(key), Some(value)) = (record.key, record.value) {
                on_record(&key, &value);
            }
        }
        self.has_caught_up |= !self.batch.ends.is_empty();
        Ok(())
    }
}
