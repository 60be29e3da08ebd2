//! Tracks the current set of tables, and chooses the names under which they appear in task configurations.
//!
//! The names matter if the connector moves to a Java worker, which starts the existing task configurations before it
//! generates its own. Java's task looks up its offset only by the table name in its configuration, and would re-read
//! the table from the start if the name differed. A name therefore starts with the database, as in
//! `shop.public.orders`, if the name in the stored offset does. This connector's tasks find their offsets under either
//! name.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use connect_api::OffsetStorageReader;
use connect_sql::{Dialect, TableName};
use parking_lot::{Mutex, MutexGuard};

use super::offsets::load_offsets;
use super::query::SourceInput;
use super::selection::format_task_table;

/// If the offsets cannot be read within this time, tables are assigned without checking them.
pub(super) const OFFSET_READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The table list, shared between the connector and its table monitor.
pub(super) struct MonitoredTables {
    dialect: Dialect,
    /// The database name, if the table names in stored offsets may start with it.
    catalog: Option<String>,
    offsets: Arc<dyn OffsetStorageReader>,
    state: Mutex<TableState>,
}

#[derive(Default)]
struct TableState {
    /// The tables from the most recent listing.
    tables: Vec<TableName>,
    /// The tables whose offsets had the database prefix when they were last read.
    database_qualified: BTreeSet<TableName>,
    /// Whether the names were assigned to tasks without checking the offsets.
    is_unverified: bool,
}

impl MonitoredTables {
    pub(super) fn new(
        tables: Vec<TableName>,
        dialect: Dialect,
        catalog: Option<&str>,
        offsets: Arc<dyn OffsetStorageReader>,
    ) -> Self {
        let state = Mutex::new(TableState { tables, ..TableState::default() });
        MonitoredTables { dialect, catalog: catalog.map(str::to_owned), offsets, state }
    }

    /// Returns the table names for the task configurations. While the offsets are unreadable, the previous names are
    /// kept, because a change would restart the tasks.
    pub(super) async fn names(&self) -> Vec<String> {
        let tables = self.lock().tables.clone();
        let qualified_tables = self.database_qualified(&tables).await;
        let mut state = self.lock();
        state.is_unverified = qualified_tables.is_none();
        match qualified_tables {
            Some(qualified_tables) => state.database_qualified = qualified_tables,
            None => tracing::warn!(
                "cannot read the stored offsets; the table names in the task configurations will be checked later"
            ),
        }
        let catalog = |table| self.catalog.as_deref().filter(|_| state.database_qualified.contains(table));
        tables.iter().map(|table| format_task_table(catalog(table), table, self.dialect)).collect()
    }

    /// Returns true if the last names were returned without checking the offsets.
    pub(super) fn are_names_unverified(&self) -> bool {
        self.lock().is_unverified
    }

    /// Returns the tables that the tasks read.
    pub(super) fn tables(&self) -> Vec<TableName> {
        self.lock().tables.clone()
    }

    /// Replaces the table list, and returns true if it changed.
    pub(super) fn replace(&self, tables: &[TableName]) -> bool {
        std::mem::replace(&mut self.lock().tables, tables.to_vec()) != tables
    }

    /// Returns the tables whose offsets have the database prefix, or `None` if the offsets cannot be read.
    async fn database_qualified(&self, tables: &[TableName]) -> Option<BTreeSet<TableName>> {
        let Some(catalog) = &self.catalog else { return Some(BTreeSet::new()) };
        let inputs: Vec<SourceInput> = tables.iter().cloned().map(SourceInput::Table).collect();
        let load = load_offsets(&inputs, Some(catalog), &*self.offsets);
        let stored = tokio::time::timeout(OFFSET_READ_TIMEOUT, load).await.ok()?.ok()?;
        let qualified_tables = tables.iter().zip(stored).filter(|(_, stored)| stored.has_database);
        Some(qualified_tables.map(|(table, _)| table.clone()).collect())
    }

    /// Locks the table state.
    fn lock(&self) -> MutexGuard<'_, TableState> {
        self.state.lock()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    use connect_api::testing::MemoryOffsets;
    use connect_api::{FieldMap, Result, SourceOffset, SourcePartition, async_trait};
    use connect_sql::Product;

    use super::*;

    /// An offset reader that can simulate unresponsive brokers.
    #[derive(Default)]
    struct StallingOffsets {
        stored: MemoryOffsets,
        is_stalled: AtomicBool,
    }

    #[async_trait]
    impl OffsetStorageReader for StallingOffsets {
        async fn offsets(&self, partitions: &[SourcePartition]) -> Result<Vec<Option<SourceOffset>>> {
            if self.is_stalled.load(Relaxed) {
                std::future::pending::<()>().await;
            }
            self.stored.offsets(partitions).await
        }
    }

    #[tokio::test(start_paused = true)]
    async fn names_are_stable_while_offsets_are_unreadable() {
        const SHORT: &str = r#""public"."orders""#;
        const LONG: &str = r#""shop"."public"."orders""#;
        let offsets = Arc::new(StallingOffsets::default());
        let partition = FieldMap::new().with("protocol", "1").with("table", "shop.public.orders");
        offsets.stored.set(Arc::new(partition), Arc::new(FieldMap::new().with("incrementing", 1i64)));
        let tables = vec![TableName::new(Some("public"), "orders")];
        let dialect = Dialect { product: Product::Postgres, quote_identifiers: true };
        let monitored = MonitoredTables::new(tables, dialect, Some("shop"), offsets.clone());
        for (is_stalled, name) in [(true, SHORT), (false, LONG), (true, LONG), (false, LONG)] {
            offsets.is_stalled.store(is_stalled, Relaxed);
            assert_eq!(monitored.names().await, [name]);
            assert_eq!(monitored.are_names_unverified(), is_stalled);
        }
    }
}
