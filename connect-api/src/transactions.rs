//! Transactions that a source task ends itself.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::errors::{ConnectError, Result};

/// The fate of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransactionEnd {
    /// Readers of committed records get its records.
    Commit,
    /// Readers of committed records never get its records. The task goes on behind these all the same.
    Abort,
}

/// Ends the transactions of a source task (Java: `TransactionContext`). A record begins one where none is open, and it
/// goes on over as many batches as the task likes, but not longer than `transaction.timeout.ms` of its producer.
///
/// A request is about the batch that `poll` returns next, so that `poll` itself makes it. A transaction that is open
/// when the task ends or fails is aborted, and its records have to be read again.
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
    requests: Arc<Mutex<Vec<Request>>>,
}

#[derive(Debug, Clone, Copy)]
struct Request {
    /// How many records of the batch come before; `None`: all.
    behind: Option<usize>,
    end: TransactionEnd,
}

impl TransactionContext {
    fn request(&self, behind: Option<usize>, end: TransactionEnd) {
        self.lock().push(Request { behind, end });
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Request>> {
        // A request is there or not, so a panic elsewhere leaves nothing half done.
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Commits behind the next batch, also where that is empty.
    pub fn commit_transaction(&self) {
        self.request(None, TransactionEnd::Commit);
    }

    /// Commits behind so many records of the next batch. With 0, these begin another transaction.
    pub fn commit_transaction_behind(&self, records: usize) {
        self.request(Some(records), TransactionEnd::Commit);
    }

    /// Aborts behind the next batch, also where that is empty.
    pub fn abort_transaction(&self) {
        self.request(None, TransactionEnd::Abort);
    }

    /// Aborts behind so many records of the next batch. With 0, these begin another transaction.
    pub fn abort_transaction_behind(&self, records: usize) {
        self.request(Some(records), TransactionEnd::Abort);
    }

    /// For the runtime: where transactions end in a batch of so many records, by the number of records in front.
    pub fn take_ends(&self, records: usize) -> Result<BTreeMap<usize, TransactionEnd>> {
        let mut ends = BTreeMap::new();
        for Request { behind, end } in std::mem::take(&mut *self.lock()) {
            let behind = behind.unwrap_or(records);
            if behind > records {
                let message = format!("a transaction is to end behind {behind} records of a batch that has {records}");
                return Err(ConnectError::fatal(message));
            }
            if *ends.entry(behind).or_insert(end) != end {
                return Err(ConnectError::fatal("a transaction is to be committed and to be aborted"));
            }
        }
        Ok(ends)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transactions_end_where_somebody_wants_it_once() {
        let context = TransactionContext::default();
        context.clone().commit_transaction();
        context.commit_transaction_behind(3);
        context.abort_transaction_behind(0);
        let ends = [(0, TransactionEnd::Abort), (3, TransactionEnd::Commit)];
        assert!(context.take_ends(3).unwrap().into_iter().eq(ends));
        assert!(context.take_ends(3).unwrap().is_empty());
    }

    #[test]
    fn what_cannot_be_is_an_error() {
        let context = TransactionContext::default();
        context.commit_transaction_behind(4);
        assert!(context.take_ends(3).is_err(), "there is no such record");
        context.commit_transaction_behind(3);
        context.abort_transaction();
        assert!(context.take_ends(3).is_err(), "it is one or the other");
        assert!(context.take_ends(3).unwrap().is_empty(), "nothing is left of them");
    }
}
