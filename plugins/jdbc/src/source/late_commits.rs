//! Prevents rows from transactions that commit late from being skipped.
//!
//! A transaction may get an incrementing value or a timestamp for a row, but commit that row only after rows with
//! greater values have become visible. A reader that has moved past those rows would never see the late row. Each query
//! therefore has an upper bound, and waits for the transactions that were running when the bound was chosen. Rows from
//! later transactions sort after the bound.
//!
//! PostgreSQL lets any user list all transactions and their locks. A transaction that holds a write lock on the table
//! may have written a row, so the reader waits for it indefinitely. A transaction without such a lock may still write a
//! row that carries the transaction's start time. Most such transactions, for example a dump, never write a row, so the
//! wait for them has a timeout.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use connect_api::Value;
use connect_sql::{Dialect, Param, Row};

use super::definition::TRANSACTION_WAIT_MAX_MS;
use super::query::SourceInput;

/// The delay between checks of the running transactions is the time waited so far divided by
/// [`CHECK_INTERVAL_DIVISOR`], within these bounds.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(10);
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_INTERVAL_DIVISOR: u32 = 4;

/// Lists the running transactions. `$1` is the quoted table name, or null. A query or a view may read any table. A
/// transaction holds its write locks until it ends, including the lock on any sequence that it has used. Prepared
/// transactions, which have no process id, are included. Autovacuum, which has no user, is excluded because it writes
/// no rows.
pub(super) const RUNNING_TRANSACTIONS: &str = "\
    WITH RECURSIVE tables(id) AS (\
    SELECT pg_catalog.to_regclass($1::text)::oid \
    UNION ALL SELECT i.inhrelid FROM pg_catalog.pg_inherits i JOIN tables t ON i.inhparent = t.id) \
    SELECT l.virtualtransaction, max(l.pid), bool_or(l.locktype = 'relation') AS has_written, \
    bool_or(l.locktype = 'relation' AND (l.relation IN (SELECT id FROM tables) OR NOT EXISTS (\
    SELECT FROM pg_catalog.pg_class c WHERE c.oid = pg_catalog.to_regclass($1::text) AND c.relkind <> 'v'))) \
    AS has_written_here \
    FROM pg_catalog.pg_locks l \
    WHERE l.granted AND l.pid IS DISTINCT FROM pg_catalog.pg_backend_pid() \
    AND (l.locktype = 'virtualxid' AND l.mode = 'ExclusiveLock' \
    OR l.locktype = 'relation' AND l.mode = 'RowExclusiveLock' \
    AND l.database = (SELECT d.oid FROM pg_catalog.pg_database d WHERE d.datname = current_database())) \
    AND (l.pid IS NULL OR l.pid IN (SELECT a.pid FROM pg_catalog.pg_stat_activity a \
    WHERE a.datname = current_database() AND a.usesysid IS NOT NULL)) \
    GROUP BY l.virtualtransaction";

/// Returns the parameter of [`RUNNING_TRANSACTIONS`]. It is null for a custom query, whose tables are unknown.
pub(super) fn table_param(input: &SourceInput, dialect: Dialect) -> Param {
    Param::Value(match input {
        SourceInput::Table(table) => Value::from(dialect.quote_table(table)),
        SourceInput::Query(_) => Value::Null,
    })
}

/// A running transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Transaction {
    id: String,
    /// The id of the backend process.
    pid: Option<i64>,
    /// Whether the transaction may have written to any table or used any sequence.
    has_written: bool,
    /// Whether the transaction may have written to the table being read.
    has_written_table: bool,
}

impl Transaction {
    /// Parses a row of [`RUNNING_TRANSACTIONS`].
    pub fn from_row(row: &Row) -> Option<Transaction> {
        let [id, pid, has_written, has_written_table] = &row.values[..] else { return None };
        Some(Transaction {
            id: id.as_str()?.to_owned(),
            pid: pid.as_i64(),
            has_written: *has_written == Value::Boolean(true),
            has_written_table: *has_written_table == Value::Boolean(true),
        })
    }
}

/// The transactions for which the wait has timed out.
#[derive(Debug, Default)]
pub(super) struct TimedOutTransactions(BTreeSet<String>);

/// A query's wait for the transactions that were running when its upper bound was chosen.
#[derive(Debug)]
pub(super) struct TransactionWait {
    started_at: Instant,
    awaited_ids: BTreeSet<String>,
    /// Whether the warning about a long wait has been logged.
    has_warned: bool,
}

impl TransactionWait {
    /// Starts the wait. Two kinds of transaction are ignored, unless they have written to the table: those in
    /// `timed_out`, and, in incrementing mode, those that have neither written anything nor used a sequence.
    pub fn new(
        running: &[Transaction],
        is_incrementing_only: bool,
        timed_out: &TimedOutTransactions,
        now: Instant,
    ) -> TransactionWait {
        let is_awaited = |transaction: &&Transaction| {
            transaction.has_written_table
                || (!timed_out.0.contains(&transaction.id) && (transaction.has_written || !is_incrementing_only))
        };
        let awaited_ids = running.iter().filter(is_awaited).map(|transaction| transaction.id.clone()).collect();
        TransactionWait { started_at: now, awaited_ids, has_warned: false }
    }

    /// Returns true if there is nothing to wait for.
    pub fn is_empty(&self) -> bool {
        self.awaited_ids.is_empty()
    }

    /// Returns true if a transaction that has written to the table has outlasted the timeout.
    pub fn is_overdue(&self) -> bool {
        self.has_warned
    }

    /// Updates the wait with the currently running transactions, and returns true if none of them is still awaited.
    pub fn check_finished(
        &mut self,
        running: &[Transaction],
        timed_out: &mut TimedOutTransactions,
        timeout: Duration,
        now: Instant,
        input: &SourceInput,
    ) -> bool {
        timed_out.0.retain(|id| running.iter().any(|transaction| transaction.id == *id));
        let is_expired = now.duration_since(self.started_at) >= timeout;
        let mut awaited_ids = BTreeSet::new();
        for Transaction { id, pid, has_written_table, .. } in running {
            if !self.awaited_ids.contains(id) {
                continue;
            }
            if *has_written_table || !is_expired {
                awaited_ids.insert(id.clone());
            } else if timed_out.0.insert(id.clone()) {
                tracing::warn!(%input, pid, "a transaction that has not written to this table has exceeded \
                                             {TRANSACTION_WAIT_MAX_MS}; no longer waiting for it, so rows that it \
                                             writes later may be skipped");
            }
            if *has_written_table && is_expired && !std::mem::replace(&mut self.has_warned, true) {
                tracing::warn!(%input, pid, "new rows are delayed by an open transaction that has written to this \
                                             table. If it was abandoned, end it with pg_terminate_backend, or with \
                                             ROLLBACK PREPARED if it has no process id");
            }
        }
        self.awaited_ids = awaited_ids;
        self.awaited_ids.is_empty()
    }

    /// Returns the delay before the next check.
    pub fn check_interval(&self, now: Instant) -> Duration {
        (now.duration_since(self.started_at) / CHECK_INTERVAL_DIVISOR).clamp(MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// Values of `is_incrementing_only`.
    const INCREMENTING_MODE: bool = true;
    const TIMESTAMP_MODE: bool = false;

    fn read_only(id: &str) -> Transaction {
        Transaction { id: id.into(), pid: Some(1), has_written: false, has_written_table: false }
    }

    fn wrote_elsewhere(id: &str) -> Transaction {
        Transaction { has_written: true, ..read_only(id) }
    }

    fn wrote_to_table(id: &str) -> Transaction {
        Transaction { has_written_table: true, ..wrote_elsewhere(id) }
    }

    fn running() -> Vec<Transaction> {
        vec![read_only("2/1"), wrote_elsewhere("3/1"), wrote_to_table("4/1")]
    }

    fn awaited_ids(wait: &TransactionWait) -> Vec<&str> {
        wait.awaited_ids.iter().map(String::as_str).collect()
    }

    struct Clock(Instant);

    impl Clock {
        fn at(&self, seconds: u64) -> Instant {
            self.0 + Duration::from_secs(seconds)
        }
    }

    fn check(
        wait: &mut TransactionWait,
        running: &[Transaction],
        timed_out: &mut TimedOutTransactions,
        now: Instant,
    ) -> bool {
        wait.check_finished(running, timed_out, TIMEOUT, now, &SourceInput::Query("".into()))
    }

    #[test]
    fn query_waits_only_for_transactions_running_at_its_start() {
        let (clock, mut timed_out) = (Clock(Instant::now()), TimedOutTransactions::default());
        let mut wait = TransactionWait::new(&running(), TIMESTAMP_MODE, &timed_out, clock.at(0));
        assert_eq!(awaited_ids(&wait), ["2/1", "3/1", "4/1"]);
        let later = [read_only("2/1"), wrote_to_table("2/2")];
        assert!(!check(&mut wait, &later, &mut timed_out, clock.at(1)));
        assert!(
            check(&mut wait, &later[1..], &mut timed_out, clock.at(2)),
            "a transaction that started later must not be awaited"
        );
        assert!(check(
            &mut TransactionWait::new(&[], TIMESTAMP_MODE, &timed_out, clock.at(2)),
            &[],
            &mut timed_out,
            clock.at(2)
        ));
    }

    #[test]
    fn incrementing_mode_ignores_read_only_transactions() {
        let wait =
            TransactionWait::new(&running(), INCREMENTING_MODE, &TimedOutTransactions::default(), Instant::now());
        assert_eq!(awaited_ids(&wait), ["3/1", "4/1"]);
    }

    #[test]
    fn wait_times_out_only_for_transactions_without_table_writes() {
        let (clock, mut timed_out) = (Clock(Instant::now()), TimedOutTransactions::default());
        let mut wait = TransactionWait::new(&running(), TIMESTAMP_MODE, &timed_out, clock.at(0));
        assert!(!check(&mut wait, &running(), &mut timed_out, clock.at(59)));
        assert!(!check(&mut wait, &running(), &mut timed_out, clock.at(60)));
        assert_eq!(awaited_ids(&wait), ["4/1"]);
        assert!(
            !check(&mut wait, &running(), &mut timed_out, clock.at(100_000)),
            "the transaction still has an uncommitted row"
        );
        let next = TransactionWait::new(&running(), TIMESTAMP_MODE, &timed_out, clock.at(100_000));
        assert_eq!(awaited_ids(&next), ["4/1"], "timed-out transactions must not be awaited again");
        let written = [wrote_to_table("2/1")];
        assert_eq!(
            awaited_ids(&TransactionWait::new(&written, TIMESTAMP_MODE, &timed_out, clock.at(100_000))),
            ["2/1"]
        );
        assert!(check(&mut wait, &[], &mut timed_out, clock.at(100_001)));
        assert!(timed_out.0.is_empty(), "finished transactions must be removed");
    }

    #[test]
    fn check_interval_grows_with_wait_time() {
        let clock = Clock(Instant::now());
        let wait = TransactionWait::new(&running(), TIMESTAMP_MODE, &TimedOutTransactions::default(), clock.at(0));
        let intervals = [0, 2, 100].map(|second| wait.check_interval(clock.at(second)).as_millis());
        assert_eq!(intervals, [10, 500, 1000]);
    }
}
