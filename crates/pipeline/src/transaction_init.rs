//! Defines the hook with which a source task initializes its transactions. The actor that manages the task supplies the
//! hook, because the actor knows the transactional id and decides which producers to fence.

use std::pin::Pin;
use std::sync::Arc;

use connect_backend::{BackendError, TransactionalWriter};
use connect_storage::offset_store::OffsetError;
use connect_storage::topic_log::LogError;

/// Acquires a task's transactional id, which prevents any previous holder from committing. May be called repeatedly.
pub type InitTransactions = Box<dyn Fn() -> InitTransactionsFuture + Send + Sync>;

/// One attempt to initialize transactions.
pub type InitTransactionsFuture =
    Pin<Box<dyn Future<Output = Result<Arc<dyn TransactionalWriter>, InitTransactionsError>> + Send>>;

/// An error that prevents a task from starting transactions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitTransactionsError {
    /// The cause and its remedy.
    pub reason: String,
    /// Whether the next attempt may succeed.
    pub is_transient: bool,
}

impl InitTransactionsError {
    /// Creates an error that a retry may resolve.
    pub fn transient(reason: impl Into<String>) -> Self {
        InitTransactionsError { reason: reason.into(), is_transient: true }
    }

    /// Creates an error that requires operator action.
    pub fn permanent(reason: impl Into<String>) -> Self {
        InitTransactionsError { reason: reason.into(), is_transient: false }
    }

    /// Creates the error for a failure to read the offsets committed under the transactional id. A lost offsets topic
    /// counts as transient, because the next attempt reads the topic again.
    pub(super) fn from_offset_error(error: &OffsetError) -> Self {
        let is_lost = matches!(error, OffsetError::Log(LogError::Lost { .. }));
        InitTransactionsError { reason: error.to_string(), is_transient: is_lost || error.is_retriable() }
    }

    /// Creates the error for a failure to install the transactional writer in the task's delivery, the component that
    /// sends its records to Kafka. The error is permanent if the delivery was revoked, because a retry would only fence
    /// the task's new holder.
    pub(super) fn from_delivery_error(error: &BackendError) -> Self {
        InitTransactionsError { reason: error.to_string(), is_transient: !matches!(error, BackendError::Revoked) }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use connect_storage::topics::TopicError;

    use super::*;

    #[test]
    fn errors_that_need_operator_action_are_permanent() {
        let topic = || Arc::<str>::from("offsets");
        let policy =
            TopicError::Policy { name: "offsets".into(), setting: "offsets.storage.topic", found: "delete".into() };
        let rejected = BackendError::Rejected("Describe is missing".into());
        for (error, is_transient) in [
            (OffsetError::from(policy), false),
            (LogError::Backend { topic: topic(), error: rejected }.into(), false),
            (LogError::Lost { topic: topic(), reason: "it was recreated".into() }.into(), true),
            (LogError::Timeout { topic: topic(), operation: "a read", timeout: Duration::ZERO }.into(), true),
        ] {
            assert_eq!(InitTransactionsError::from_offset_error(&error).is_transient, is_transient, "{error}");
        }
    }
}
