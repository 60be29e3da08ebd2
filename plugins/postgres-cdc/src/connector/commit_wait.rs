//! Waits until other sessions can see a streamed transaction.
//!
//! The server streams a transaction once its commit is in the WAL, but shows it to other sessions only when the
//! synchronous standbys have confirmed it. If the connector is one of those, waiting would block both forever.

use std::time::Duration;

use connect_sql::{ErrorReason, Result, SqlError};
use tokio::time::Instant;
use tokio_postgres::types::Type;

use super::incremental::MvccSnapshot;
use super::session::{SqlSession, get};
use super::standby::may_be_standby;

/// How long to wait if it is unknown whether the commit waits for the connector.
const DOUBTFUL_WAIT_MAX: Duration = Duration::from_secs(2);
/// The limits of the delay between two checks, which grows with the time waited.
const DELAY_MIN: Duration = Duration::from_millis(1);
const DELAY_MAX: Duration = Duration::from_millis(200);

/// The state is null for a user without `pg_read_all_stats`.
const SYNC_STATE: &str = "SELECT r.sync_state FROM pg_catalog.pg_stat_replication r WHERE r.pid = $1";

/// A transaction that creates or alters a table, or gives it an index, holds such a lock until it is visible.
const DEFINITION_LOCKS: &str = "\
    SELECT FROM pg_catalog.pg_locks l WHERE l.relation = $1 AND l.granted \
    AND l.mode IN ('AccessExclusiveLock', 'ShareLock')";

/// Tracks the visibility of the transaction that is being streamed.
#[derive(Default)]
pub(super) struct CommitWait {
    transaction: u32,
    /// The last snapshot taken during this transaction.
    snapshot: Option<MvccSnapshot>,
    waiting_since: Option<Instant>,
}

impl CommitWait {
    pub fn new(transaction: u32) -> CommitWait {
        CommitWait { transaction, ..CommitWait::default() }
    }

    pub fn transaction(&self) -> u32 {
        self.transaction
    }

    /// Returns whether the last check found this or another transaction visible.
    pub fn has_seen(&self, transaction: u32) -> bool {
        self.snapshot.as_ref().is_some_and(|snapshot| snapshot.is_visible(transaction))
    }

    pub async fn is_visible(&mut self, session: &SqlSession) -> Result<bool> {
        if !self.has_seen(self.transaction) {
            self.snapshot = Some(current_snapshot(session).await?);
        }
        Ok(self.has_seen(self.transaction))
    }

    /// Returns whether the catalog shows all that the transaction has done to the definition of a table.
    pub async fn is_definition_visible(&mut self, session: &SqlSession, table: u32) -> Result<bool> {
        Ok(self.is_visible(session).await? || session.query(DEFINITION_LOCKS, &[(&table, Type::OID)]).await?.is_empty())
    }

    /// Returns whether the connector can continue waiting for other sessions, without those waiting for the connector.
    pub async fn can_wait(&mut self, session: &SqlSession, wal_sender: i32) -> Result<bool> {
        let waited = self.waiting_since.get_or_insert_with(Instant::now).elapsed();
        if !may_be_standby(session).await? {
            return Ok(true);
        }

        let rows = session.query(SYNC_STATE, &[(&wal_sender, Type::INT4)]).await?;
        Ok(match rows.first().map(|row| get::<Option<&str>>(row, 0)).transpose()?.flatten() {
            Some("sync") => false,
            _ => waited < DOUBTFUL_WAIT_MAX,
        })
    }

    /// Returns the time until the next check.
    pub fn delay(&self) -> Duration {
        self.waiting_since.map_or(DELAY_MIN, |since| since.elapsed().clamp(DELAY_MIN, DELAY_MAX))
    }
}

/// Returns the transactions that the session can see.
pub(super) async fn current_snapshot(session: &SqlSession) -> Result<MvccSnapshot> {
    let rows = session.query("SELECT pg_catalog.txid_current_snapshot()::text", &[]).await?;
    let text = rows.first().map(|row| get::<&str>(row, 0)).transpose()?;

    text.and_then(MvccSnapshot::parse)
        .ok_or_else(|| SqlError::new(ErrorReason::Rejected, "txid_current_snapshot() did not return a valid snapshot"))
}
