//! Writes a task's offset syncs. A lost offset sync only makes the translation less precise, so nothing waits for one.

use std::sync::Arc;
use std::time::Duration;

use connect_api::{ByteString, Result};
use connect_backend::{Ack, BackendError, ProducerRecord, RecordWriter};

use super::progress::SharedProgress;
use crate::settings::Settings;

/// The limit on unacknowledged offset syncs, which take about 50 bytes each.
const BUFFER_BYTES: usize = 256 << 10;
/// How long a stopping task waits for its last offset syncs.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

pub struct SyncWriter {
    writer: Arc<dyn RecordWriter>,
    topic: ByteString,
    /// The records that the writer has not accepted yet.
    unsent: Vec<ProducerRecord>,
    acks: Vec<Ack>,
    /// Why the last offset sync failed, unless a later one was stored.
    failure: Option<String>,
}

impl SyncWriter {
    pub fn new(settings: &Settings) -> Result<Self> {
        let (cluster, topic) = settings.offset_syncs_topic();
        let writer = settings.clients().writer(cluster, BUFFER_BYTES)?;
        Ok(SyncWriter { writer, topic: topic.into(), unsent: Vec::new(), acks: Vec::new(), failure: None })
    }

    /// Passes the queued offset syncs to the producer, without waiting.
    pub fn send(&mut self, progress: &SharedProgress) {
        self.writer.take_acks(&mut self.acks);
        match self.acks.pop() {
            Some(Ack::Delivered { .. }) => self.failure = None,
            Some(Ack::Failed { error, .. }) => self.fail(&error),
            None => {}
        }
        self.acks.clear();
        if self.unsent.is_empty() {
            self.unsent.extend(progress.lock().syncs.drain(..).map(|(partition, sync)| {
                let (key, value) = sync.encode(&progress.ids[partition]);
                ProducerRecord { partition: Some(0), ..ProducerRecord::keyed(self.topic.clone(), key, Some(value)) }
            }));
        }
        if self.unsent.is_empty() {
            return;
        }
        match self.writer.send(&self.unsent) {
            Ok(accepted) => drop(self.unsent.drain(..accepted)),
            Err(error) if error.is_retriable() => self.fail(&error),
            Err(error) => {
                self.fail(&error);
                self.unsent.clear();
            }
        }
    }

    pub fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    pub async fn flush(&self) {
        if let Err(error) = self.writer.flush(FLUSH_TIMEOUT).await {
            tracing::debug!(%error, "the last offset syncs were not written");
        }
    }

    fn fail(&mut self, error: &BackendError) {
        let failure = format!(
            "cannot write offset syncs, so group offsets are not translated: {error}; allow writes to topic {}, or \
             change offset-syncs.topic.location",
            self.topic
        );
        if self.failure.is_none() {
            tracing::warn!("{failure}");
        }
        self.failure = Some(failure);
    }
}
