//! Classifies the brokers' error codes. No code, known or not, moves a position: the request is repeated, or the
//! partition ends with a failure.

use std::sync::Arc;

use kafka_protocol::ResponseError::{self, *};

use crate::Failure;

/// Returns the failure for an error about a source partition, or `None` to ask again with fresh metadata.
pub fn read_failure(error: ResponseError) -> Option<Failure> {
    match error {
        OffsetOutOfRange => Some(Failure::OutOfRange),
        // The protocol calls it retriable, but in a fetch it means that the log is damaged.
        CorruptMessage => Some(Failure::Unreadable("the broker reports that its log is damaged".into())),
        TopicAuthorizationFailed => Some(Failure::Unreadable(
            "the login is not authorized; the principal needs an ACL that allows Read on the topic".into(),
        )),
        error if error.is_retriable() => None,
        error => Some(Failure::Unreadable(format!("the broker responds with {error}"))),
    }
}

/// Returns whether this response to a request for a producer ID means that the client will not get one.
pub fn rules_out_idempotence(error: ResponseError) -> bool {
    matches!(error, ClusterAuthorizationFailed | UnsupportedVersion | UnsupportedForMessageFormat)
}

/// What to do about a batch that was not acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Remedy {
    /// Send it again with the same sequence number, because it may have been stored.
    Retry,
    /// The same, but only for a while.
    RetryBriefly,
    /// The broker has lost track of the producer. Continue in a new epoch.
    NewEpoch,
    /// Split it, and keep later batches smaller too.
    Shrink,
    /// Split it to find the record that the broker rejects.
    Bisect,
    GiveUp,
    /// The topic does not accept batches of an idempotent producer, or their codec.
    Unsupported,
}

impl Remedy {
    /// Returns whether the failed attempt is known not to have stored the batch.
    pub fn follows_rejection(self) -> bool {
        !matches!(self, Remedy::Retry | Remedy::RetryBriefly)
    }
}

#[derive(Debug, Clone)]
pub struct WriteError {
    pub remedy: Remedy,
    pub cause: Arc<str>,
}

impl WriteError {
    pub fn new(error: ResponseError) -> WriteError {
        let (remedy, advice) = match error {
            // A new topic takes a moment to reach all brokers.
            UnknownTopicOrPartition => (Remedy::RetryBriefly, "; the topic or the partition does not exist"),
            OutOfOrderSequenceNumber | UnknownProducerId | InvalidProducerEpoch => (Remedy::NewEpoch, ""),
            MessageTooLarge => (
                Remedy::Shrink,
                "; the record is too large, so raise the topic's max.message.bytes or set \
                 producer.override.compression.type",
            ),
            RecordListTooLarge => (Remedy::Shrink, "; the record is too large, so raise the topic's segment.bytes"),
            InvalidTimestamp => (
                Remedy::Bisect,
                "; check the topic's message.timestamp.before.max.ms and message.timestamp.after.max.ms",
            ),
            // Old brokers use the second code for a missing key.
            InvalidRecord | CorruptMessage => {
                (Remedy::Bisect, "; note that cleanup.policy=compact rejects records without a key")
            }
            TopicAuthorizationFailed => {
                (Remedy::GiveUp, "; the producer is not authorized, so add an ACL that allows Write on the topic")
            }
            UnsupportedForMessageFormat | UnsupportedCompressionType | ClusterAuthorizationFailed => {
                (Remedy::Unsupported, "")
            }
            error if error.is_retriable() => (Remedy::Retry, ""),
            _ => (Remedy::RetryBriefly, ""),
        };

        WriteError { remedy, cause: format!("the broker responds with {error}{advice}").into() }
    }
}
