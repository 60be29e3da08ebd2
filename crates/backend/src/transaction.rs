//! Tracks whether a transactional writer has an open, failed or fenced transaction. All backends use this module.

use parking_lot::Mutex;

use super::{BackendError, Result};

/// The state of a transactional writer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Idle,
    Begun,
    /// A record or offset was not stored, so the transaction must be aborted.
    Failed,
    /// Another writer holds the transactional ID.
    Fenced,
}

/// Tracks the transaction phase of one transactional writer.
pub(super) struct TransactionState {
    id: String,
    phase: Mutex<Phase>,
}

impl TransactionState {
    pub(super) fn new(id: &str) -> TransactionState {
        TransactionState { id: id.to_owned(), phase: Mutex::new(Phase::Idle) }
    }

    pub(super) fn id(&self) -> &str {
        &self.id
    }

    fn phase_error(&self, phase: Phase) -> BackendError {
        let id = &self.id;
        match phase {
            Phase::Idle => BackendError::Rejected(format!("transactional ID {id} has no open transaction")),
            Phase::Begun => BackendError::Rejected(format!("transactional ID {id} already has an open transaction")),
            Phase::Failed => BackendError::Rejected(format!("the transaction of {id} failed and can only be aborted")),
            Phase::Fenced => BackendError::Fenced(id.clone()),
        }
    }

    /// Begins a transaction. `start` begins it in the underlying client, if there is one.
    pub(super) fn begin(&self, start: impl FnOnce() -> Result<()>) -> Result<()> {
        let mut phase = self.phase.lock();
        if *phase != Phase::Idle {
            return Err(self.phase_error(*phase));
        }
        start()?;
        *phase = Phase::Begun;
        Ok(())
    }

    /// Returns an error unless records may be sent and the transaction may be committed.
    pub(super) fn check_begun(&self) -> Result<()> {
        match *self.phase.lock() {
            Phase::Begun => Ok(()),
            phase => Err(self.phase_error(phase)),
        }
    }

    /// Returns whether there is a transaction to abort, or an error if the writer is known to be fenced.
    pub(super) fn check_open(&self) -> Result<bool> {
        match *self.phase.lock() {
            Phase::Fenced => Err(self.phase_error(Phase::Fenced)),
            phase => Ok(phase != Phase::Idle),
        }
    }

    /// Updates the phase from the result of an operation inside the transaction.
    pub(super) fn track_result<T>(&self, result: Result<T>) -> Result<T> {
        // Callers may skip a record after `RecordTooLarge`, but a record cannot be skipped inside a transaction. Report
        // `Rejected` instead.
        let result = result.map_err(|error| match error {
            BackendError::RecordTooLarge(reason) => BackendError::Rejected(reason),
            error => error,
        });
        match &result {
            Ok(_) => {}
            Err(BackendError::Fenced(_)) => *self.phase.lock() = Phase::Fenced,
            Err(_) => *self.phase.lock() = Phase::Failed,
        }
        result
    }

    /// Updates the phase from the result of a commit or abort. After [`BackendError::Retriable`] the call may be
    /// repeated.
    pub(super) fn track_end(&self, result: Result<()>) -> Result<()> {
        match &result {
            Ok(()) => *self.phase.lock() = Phase::Idle,
            Err(BackendError::Retriable(_)) => {}
            Err(_) => return self.track_result(result),
        }
        result
    }
}
