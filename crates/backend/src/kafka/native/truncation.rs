//! Recognizes log truncation (KIP-320) in librdkafka's errors.
//!
//! With `auto.offset.reset=error`, the client reports truncation with the same code as an offset that is out of range.
//! The truncation point appears only in the error string. `tests/it/truncation.rs` checks that string against a real
//! broker, so an upgrade of the library cannot change it unnoticed.

use connect_api::TopicPartition;

use crate::BackendError;

/// Turns an out-of-range error into [`BackendError::LogTruncated`] if that is what it describes.
pub(super) fn detect_log_truncation(error: BackendError, partition: Option<TopicPartition>) -> BackendError {
    match (error, partition) {
        (BackendError::OffsetOutOfRange(reason), Some(partition)) if reason.contains("log truncation detected") => {
            BackendError::LogTruncated { partition, offset: truncation_point(&reason), reason }
        }
        (error, _) => error,
    }
}

/// Parses the truncation point from the error string. It is the offset at which the reader's leader epoch ends on the
/// new leader. Returns `None` if the leader does not know the epoch and reported -1.
fn truncation_point(reason: &str) -> Option<i64> {
    let (_, rest) = reason.split_once("broker end offset is ")?;
    rest.split(' ').next()?.parse().ok().filter(|offset| *offset >= 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn classify(reason: &str) -> BackendError {
        detect_log_truncation(BackendError::OffsetOutOfRange(reason.into()), Some(TopicPartition::new("orders", 0)))
    }

    #[test]
    fn truncation_point_is_read_from_the_error() {
        let known = "Partition log truncation detected at offset 10 (leader epoch 0): broker end offset is 5 (offset \
                     leader epoch 0)";
        assert!(matches!(classify(known), BackendError::LogTruncated { offset: Some(5), .. }));
        let unknown = "broker end offset is -1 (offset leader epoch -1): Local: Partition log truncation detected";
        assert!(matches!(classify(unknown), BackendError::LogTruncated { offset: None, .. }));
        assert!(matches!(classify("Broker: Offset out of range"), BackendError::OffsetOutOfRange(_)));
    }
}
