//! Lets a source task define its own transaction boundaries when exactly-once delivery is enabled.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::errors::{ConnectError, Result};

/// How a transaction ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransactionEnd {
    /// The transaction's records become visible to `read_committed` consumers.
    Commit,
    /// The transaction's records are never visible to `read_committed` consumers. The task does not read them again,
    /// but continues with the next record.
    Abort,
}

/// Lets a source task commit and abort its own transactions (Java: `TransactionContext`). A record starts a transaction
/// if none is open. A transaction can span any number of batches, but must end within the producer's
/// `transaction.timeout.ms`.
///
/// Requests apply to the next batch that `poll` returns, so they should be made inside `poll`. A transaction that is
/// still open when the task stops or fails is aborted, and its records must be read again.
///
/// ```
/// # use connect_api::{Record, SchemaAndValue, SourceRecord, TransactionContext, TransactionEnd};
/// # let record = SourceRecord {
/// #     source_partition: Default::default(),
/// #     source_offset: Default::default(),
/// #     record: Record::new("t", SchemaAndValue::NULL),
/// # };
/// # let context = TransactionContext::default();
/// let mut batch = vec![record.clone(), record.clone()];
/// context.commit_transaction_behind(batch.len());
/// batch.push(record);
/// context.abort_transaction();
/// # let ends = context.take_ends(batch.len()).unwrap();
/// # assert!(ends.into_iter().eq([(2, TransactionEnd::Commit), (3, TransactionEnd::Abort)]));
/// ```
#[derive(Debug, Clone, Default)]
pub struct TransactionContext {
    requests: Arc<Mutex<Vec<BoundaryRequest>>>,
}

#[derive(Debug, Clone, Copy)]
struct BoundaryRequest {
    /// The boundary comes after this many records of the batch, or after the whole batch if `None`.
    after: Option<usize>,
    end: TransactionEnd,
}

impl TransactionContext {
    fn request(&self, after: Option<usize>, end: TransactionEnd) {
        self.lock().push(BoundaryRequest { after, end });
    }

    fn lock(&self) -> MutexGuard<'_, Vec<BoundaryRequest>> {
        // Each update is a single push or take, so a poisoned lock never holds inconsistent state.
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Commits the transaction after the next batch, even if that batch is empty.
    pub fn commit_transaction(&self) {
        self.request(None, TransactionEnd::Commit);
    }

    /// Commits the transaction after the first `records` records of the next batch. With 0, the transaction ends
    /// before that batch.
    pub fn commit_transaction_behind(&self, records: usize) {
        self.request(Some(records), TransactionEnd::Commit);
    }

    /// Aborts the transaction after the next batch, even if that batch is empty.
    pub fn abort_transaction(&self) {
        self.request(None, TransactionEnd::Abort);
    }

    /// Aborts the transaction after the first `records` records of the next batch. With 0, the transaction ends
    /// before that batch.
    pub fn abort_transaction_behind(&self, records: usize) {
        self.request(Some(records), TransactionEnd::Abort);
    }

    /// Runtime use only. Takes the transaction boundaries requested for a batch of `records` records, keyed by the
    /// number of records before each boundary.
    pub fn take_ends(&self, records: usize) -> Result<BTreeMap<usize, TransactionEnd>> {
        let mut ends = BTreeMap::new();
        for BoundaryRequest { after, end } in std::mem::take(&mut *self.lock()) {
            let after = after.unwrap_or(records);
            if after > records {
                let message =
                    format!("cannot end a transaction after {after} records, because the batch has only {records}");
                return Err(ConnectError::fatal(message));
            }
            if *ends.entry(after).or_insert(end) != end {
                return Err(ConnectError::fatal("cannot both commit and abort the same transaction"));
            }
        }
        Ok(ends)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requested_boundaries_are_merged_and_taken_once() {
        let context = TransactionContext::default();
        context.clone().commit_transaction();
        context.commit_transaction_behind(3);
        context.abort_transaction_behind(0);
        let ends = [(0, TransactionEnd::Abort), (3, TransactionEnd::Commit)];
        assert!(context.take_ends(3).unwrap().into_iter().eq(ends));
        assert!(context.take_ends(3).unwrap().is_empty());
    }

    #[test]
    fn invalid_boundaries_are_rejected() {
        let context = TransactionContext::default();
        context.commit_transaction_behind(4);
        assert!(context.take_ends(3).is_err(), "a boundary beyond the batch should be rejected");
        context.commit_transaction_behind(3);
        context.abort_transaction();
        assert!(context.take_ends(3).is_err(), "conflicting requests should be rejected");
        assert!(context.take_ends(3).unwrap().is_empty(), "rejected requests should be cleared");
    }
}
