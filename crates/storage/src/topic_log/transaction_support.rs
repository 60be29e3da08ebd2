//! Decides whether this worker can write to the config topic in transactions. If it cannot, it writes under a lease;
//! see [`crate::write_lease`].
//!
//! Transactions and leases exclude each other, so workers need not agree on this decision. A lease has weaker
//! guarantees, though, so only a response from the brokers makes a worker give up transactions. A timeout never does.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use connect_backend::BackendError;

/// Timeout for this worker's first attempt to obtain the id. Brokers that cannot create the transaction state log
/// never reject the request, so their problem is diagnosed only after a timeout.
const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long transactions must keep being rejected for an unknown reason before a worker that has never committed one
/// gives up.
const UNEXPLAINED_FAILURE_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why a worker cannot use transactions.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct NoTransactions {
    /// The cause and the remedy.
    pub reason: Arc<str>,
    /// Whether the cause may disappear without an operator, for example once more brokers have started.
    pub may_be_temporary: bool,
}

pub(crate) struct TransactionSupport {
    transactional_id: String,
    unavailable: watch::Sender<Option<NoTransactions>>,
    has_tried: AtomicBool,
    has_committed: AtomicBool,
    /// When a write first failed for an unknown reason.
    failing_since: Mutex<Option<Instant>>,
}

impl TransactionSupport {
    pub(super) fn new(transactional_id: &str) -> TransactionSupport {
        TransactionSupport {
            transactional_id: transactional_id.to_owned(),
            unavailable: watch::Sender::default(),
            has_tried: AtomicBool::default(),
            has_committed: AtomicBool::default(),
            failing_since: Mutex::default(),
        }
    }

    /// Returns why transactions are unavailable, or `None` if they are available or have not been tried yet.
    pub fn unavailable(&self) -> Option<NoTransactions> {
        self.unavailable.borrow().clone()
    }

    pub fn is_unavailable(&self) -> bool {
        self.unavailable.borrow().is_some()
    }

    pub(super) async fn wait_until_unavailable(&self) {
        // Cannot fail, because `self` owns the sender.
        _ = self.unavailable.subscribe().wait_for(Option::is_some).await;
    }

    /// Returns the timeout for an attempt to obtain the id.
    pub(super) fn limit_first_attempt(&self, timeout: Duration) -> Duration {
        if self.has_tried.swap(true, Ordering::Relaxed) { timeout } else { timeout.min(FIRST_ATTEMPT_TIMEOUT) }
    }

    /// Gives up transactions if the error shows that the brokers do not provide them.
    pub(super) fn record_open_failure(&self, error: &BackendError) {
        let id = &self.transactional_id;
        let cause = match error {
            BackendError::TransactionalIdAuthorization(_) => {
                format!("this worker's principal has no ACL that allows Write and Describe on TransactionalId {id}")
            }
            BackendError::TransactionTimeout(_) => "transaction.max.timeout.ms is below 1000 on the brokers".into(),
            BackendError::TransactionsUnsupported(_) => "the brokers do not support transactions".into(),
            // Brokers that have committed a transaction have the log, even if one that is starting denies it.
            BackendError::NoTransactionCoordinator(_) if !self.has_committed.load(Ordering::Relaxed) => {
                "the brokers have no transaction state log. Kafka creates it only if \
                 transaction.state.log.replication.factor (3 by default) does not exceed the number of brokers"
                    .into()
            }
            _ => return,
        };
        self.give_up(format!("{cause} ({error})"), error.is_retriable());
    }

    /// Returns whether failures without a known cause count against transactions.
    pub fn is_unproven(&self) -> bool {
        !self.has_committed.load(Ordering::Relaxed) && !self.is_unavailable()
    }

    /// Records a write that failed for an unknown reason although the topic was readable. Some services grant the id
    /// and then reject the transaction.
    pub fn record_unexplained_failure(&self, error: &BackendError) {
        if !is_rejection(error) {
            return;
        }

        let failing_since = *self.failing_since.lock().get_or_insert_with(Instant::now);
        if failing_since.elapsed() >= UNEXPLAINED_FAILURE_TIMEOUT {
            let reason = format!(
                "transactions keep failing although the brokers respond; check that the brokers support them, and that \
                 transaction.state.log.replication.factor and transaction.state.log.min.isr do not exceed the number \
                 of brokers ({error})"
            );
            let may_be_temporary = true;
            self.give_up(reason, may_be_temporary);
        }
    }

    /// Records an attempt that did not fail, even if it had nothing to commit.
    pub fn record_success(&self) {
        *self.failing_since.lock() = None;
    }

    pub fn record_commit(&self) {
        self.has_committed.store(true, Ordering::Relaxed);
        if self.unavailable.send_if_modified(|unavailable| unavailable.take().is_some()) {
            tracing::info!(transactional_id = self.transactional_id, "this worker can now use transactions");
        }
    }

    fn give_up(&self, reason: String, may_be_temporary: bool) {
        let cause = NoTransactions { reason: reason.as_str().into(), may_be_temporary };
        if self.unavailable.send_replace(Some(cause)).is_none() {
            tracing::warn!(
                "writing to the config topic without transactions, so exactly-once sources are unavailable: {reason}"
            );
        }
    }
}

/// Returns whether the brokers have rejected a transaction. The client reports timeouts as retriable or abortable.
fn is_rejection(error: &BackendError) -> bool {
    matches!(
        error,
        BackendError::Fatal(_)
            | BackendError::TransactionsUnsupported(_)
            | BackendError::TransactionalIdAuthorization(_)
    )
}
