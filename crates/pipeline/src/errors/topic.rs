//! Defines the settings and size limit of a dead letter topic, and creates the topic if it is missing.

use std::collections::BTreeMap;

use bytes::Bytes;
use bytestring::ByteString;

use crate::failure::Failure;
use crate::phase::Phase;
use connect_backend::{BackendError, Header, NewTopic, TopicAdmin};

/// The partition count of a new dead letter topic, the same as in Java.
const PARTITIONS: i32 = 1;

/// The record size that a topic accepts with default settings, in bytes. A sink's dead letter gets shorter context
/// headers if they would push it over this limit.
pub(super) const DEAD_LETTER_MAX_BYTES: usize = 1_000_000;

/// A connector's `errors.deadletterqueue.*` settings, and the task that writes to the queue.
#[derive(Debug, Clone)]
pub struct DeadLetterSettings {
    pub topic: ByteString,
    /// The replication factor used if the topic has to be created.
    pub replication_factor: i16,
    /// Whether the headers with the record's origin and the error have Kafka's names.
    pub context_headers_enabled: bool,
    pub connector: String,
    /// The task id.
    pub task: u32,
    /// Removes a connector's secrets from a plugin's error message.
    pub redact: fn(connector: &str, message: &str) -> String,
}

pub(super) async fn create_if_missing(
    settings: &DeadLetterSettings,
    admin: &dyn TopicAdmin,
) -> Result<(), BackendError> {
    let name = settings.topic.to_string();
    // Check first, because a user who may write to the topic may lack permission to create it.
    if admin.find_topics(std::slice::from_ref(&name)).await?.contains_key(&name) {
        return Ok(());
    }
    tracing::info!(topic = name, "creating the dead letter queue topic");
    let (replication_factor, config) = (settings.replication_factor, BTreeMap::new());
    admin.create_topic(&NewTopic { name, partitions: PARTITIONS, replication_factor, config }).await
}

pub(super) fn creation_failure(DeadLetterSettings { topic, .. }: &DeadLetterSettings, error: &BackendError) -> Failure {
    Failure::from_message(
        Phase::Configure,
        format!(
            "the dead letter queue {topic} does not exist and cannot be created: {error}; create it manually, or \
             check errors.deadletterqueue.topic.replication.factor"
        ),
    )
    .with_setting("errors.deadletterqueue.topic.replication.factor")
}

pub(super) fn headers_size(headers: &[Header]) -> usize {
    headers.iter().map(|(name, value)| name.len() + value.as_ref().map_or(0, Bytes::len)).sum()
}
