//! Remembers the streamed transactions that other sessions may not see yet, because they wait for a standby.

use connect_sql::Result;

use crate::connector::commit_wait::current_snapshot;
use crate::connector::incremental::MvccSnapshot;
use crate::connector::session::{SqlSession, get};

/// How many entries are added between two checks for those that have become visible.
const PRUNE_INTERVAL: usize = 4096;

/// Lists the transactions that wait for a standby. Without `pg_read_all_stats`, any open one of another user may.
const WAITING_TRANSACTIONS: &str = "\
    SELECT a.backend_xid::text::oid FROM pg_catalog.pg_stat_activity a \
    WHERE current_setting('synchronous_standby_names') <> '' AND a.datname = current_database() \
    AND a.backend_xid IS NOT NULL AND (a.wait_event = 'SyncRep' OR a.state IS NULL)";

pub(super) struct StreamedTransactions {
    /// Each transaction with a table that it has changed. `None` stands for any table.
    entries: Vec<(u32, Option<u32>)>,
    prune_at: usize,
}

impl StreamedTransactions {
    /// Starts with the transactions that an earlier connection may have streamed.
    pub async fn load(session: &SqlSession) -> Result<StreamedTransactions> {
        let rows = session.query(WAITING_TRANSACTIONS, &[]).await?;
        let entries = rows.iter().map(|row| Ok((get(row, 0)?, None))).collect::<Result<_>>()?;

        Ok(StreamedTransactions { entries, prune_at: PRUNE_INTERVAL })
    }

    pub fn add(&mut self, transaction: u32, table: u32) {
        let mut same_transaction = self.entries.iter().rev().take_while(|entry| entry.0 == transaction);

        if !same_transaction.any(|entry| entry.1 == Some(table)) {
            self.entries.push((transaction, Some(table)));
        }
    }

    pub fn of_table(&self, table: u32) -> Vec<u32> {
        self.entries.iter().filter(|entry| entry.1.is_none_or(|oid| oid == table)).map(|entry| entry.0).collect()
    }

    /// Makes the next call of [`StreamedTransactions::prune`] check all entries, long before their IDs wrap around.
    pub fn expire(&mut self) {
        self.prune_at = 1;
    }

    pub async fn prune(&mut self, session: &SqlSession) -> Result<()> {
        if self.entries.len() >= self.prune_at {
            let snapshot = current_snapshot(session).await?;
            self.forget_visible(&snapshot);
        }
        Ok(())
    }

    pub fn forget_visible(&mut self, snapshot: &MvccSnapshot) {
        self.entries.retain(|entry| !snapshot.is_visible(entry.0));
        self.prune_at = self.entries.len() + PRUNE_INTERVAL;
    }
}
