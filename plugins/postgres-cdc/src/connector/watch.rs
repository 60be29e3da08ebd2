//! Monitors the publication while the task streams.
//!
//! The server sends nothing for a table or an operation that is not published, and reports no error. The task therefore
//! fails if a table or operation that it captures is removed. In `filtered` mode it also publishes new tables that
//! match its filters.
//!
//! The existing rows of a newly published table are read in a snapshot, which is called a backfill. The table is first
//! recorded in the offset, and published only once that offset is committed. Otherwise, a crash could leave the table
//! published with no record that its backfill is still due.

use std::collections::HashSet;
use std::time::Duration;

use connect_api::{ConnectError, Result};
use connect_jdbc::ErrorReason;
use tokio::time::Instant;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::filter::TableFilter;
use super::operations::Operations;
use super::publication::{AutocreateMode, ExistingPublication, Publication, TableName, table_list};
use super::session::{SqlSession, get};
use crate::stream::identifier;

/// The check interval is `status.update.interval.ms`, clamped to these limits.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(10);
/// With a huge catalog, the interval grows to this multiple of the time that a check takes.
const INTERVAL_PER_CHECK_DURATION: u32 = 20;

/// Lists each table with whether it is a partition, is published, has a replica identity, and is owned by the user.
const TABLES: &str = "\
    SELECT c.oid, n.nspname::text, c.relname::text, c.relispartition, p.tablename IS NOT NULL, \
    c.relreplident = 'f' OR EXISTS (SELECT FROM pg_catalog.pg_index i WHERE i.indrelid = c.oid \
    AND (c.relreplident = 'd' AND i.indisprimary OR c.relreplident = 'i' AND i.indisreplident)), \
    pg_catalog.pg_has_role(c.relowner, 'USAGE') \
    FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
    LEFT JOIN (SELECT schemaname, tablename FROM pg_catalog.pg_publication_tables WHERE pubname = $1 OFFSET 0) p \
    ON p.schemaname = n.nspname AND p.tablename = c.relname \
    WHERE (c.relkind = 'r' OR c.relkind = 'p' AND $2) AND c.relpersistence = 'p' ORDER BY 2, 3";

/// A table that the configuration can select.
#[derive(Debug, Clone)]
pub(super) struct SelectedTable {
    pub oid: u32,
    pub name: TableName,
    pub is_partition: bool,
    pub is_published: bool,
    pub has_identity: bool,
    pub is_owned: bool,
}

/// The new tables whose existing rows are still to be read.
#[derive(Default)]
pub(super) struct Backfill {
    /// The table names, as `schema.table`.
    pub tables: Vec<String>,
    /// Whether at least one of them has just been published.
    pub is_ready: bool,
}

/// Detects changes to the publication. Keeps the result of the last check across reconnects.
#[derive(Default)]
pub(super) struct PublicationWatcher {
    interval: Duration,
    next_check_at: Option<Instant>,
    operations: Option<Operations>,
    had_all_tables: bool,
    /// The tables that were published at the last check. Partitions are not tracked, because they legitimately leave a
    /// publication when they are detached.
    published: HashSet<(u32, TableName)>,
    /// The tables that still exist and were found published at any check.
    ever_published: HashSet<u32>,
    /// Selected tables that were found unpublished, so their rows must be read once they are published.
    awaiting_backfill: HashSet<u32>,
    /// Tables for which a failure to publish has been logged.
    warned_tables: HashSet<u32>,
}

impl PublicationWatcher {
    pub fn new(status_interval: Duration) -> PublicationWatcher {
        PublicationWatcher {
            interval: status_interval.clamp(INTERVAL_MIN, INTERVAL_MAX),
            ..PublicationWatcher::default()
        }
    }

    pub fn is_due(&self) -> bool {
        self.next_check_at.is_none_or(|due| Instant::now() >= due)
    }

    /// Checks the publication. `committed_backfill` holds the backfill tables of the committed offset. Returns `None`
    /// if the check is postponed.
    pub async fn check(
        &mut self,
        session: &SqlSession,
        publication: &Publication,
        filter: &TableFilter,
        committed_backfill: &[String],
    ) -> Result<Option<Backfill>> {
        let start = Instant::now();
        let loaded = load(session, publication, filter).await;
        self.next_check_at = Some(Instant::now() + self.interval.max(start.elapsed() * INTERVAL_PER_CHECK_DURATION));
        let (existing, tables) = match loaded {
            Ok(Some(loaded)) => loaded,
            Ok(None) => return Err(publication_changed_error(publication, "it was dropped")),
            Err(error) if error.reason() == ErrorReason::Unreachable => {
                self.next_check_at = None;
                return Err(error.into());
            }
            Err(error) => {
                tracing::warn!(%error, publication = publication.name, "cannot check the publication; will retry");
                return Ok(None);
            }
        };
        self.compare(publication, filter, &existing, &tables)?;
        if publication.autocreate_mode != AutocreateMode::Filtered {
            return Ok(Some(Backfill::default()));
        }
        Ok(Some(self.publish_new(session, publication, &existing, &tables, committed_backfill).await))
    }

    /// Fails if a required operation or table has been removed from the publication.
    fn compare(
        &mut self,
        publication: &Publication,
        filter: &TableFilter,
        existing: &ExistingPublication,
        tables: &[SelectedTable],
    ) -> Result<()> {
        let previous_operations = self.operations.replace(existing.operations).unwrap_or(existing.operations);
        // The needed operations that are missing now, except those that were already missing at the last check.
        let removed_operations = publication
            .operations
            .without(existing.operations)
            .without(publication.operations.without(previous_operations));
        if !removed_operations.is_empty() {
            return Err(publication_changed_error(
                publication,
                &format!("it no longer publishes {removed_operations}"),
            ));
        }
        let was_published =
            |table: &SelectedTable| self.had_all_tables || self.published.contains(&(table.oid, table.name.clone()));
        let removed = tables.iter().filter(|table| !table.is_published && !table.is_partition && was_published(table));
        let is_required = |name: &TableName| {
            publication.autocreate_mode == AutocreateMode::Filtered || filter.selects_explicitly(&name.0, &name.1)
        };
        let (required, others): (Vec<TableName>, Vec<TableName>) =
            removed.map(|table| table.name.clone()).partition(is_required);
        if !required.is_empty() {
            return Err(publication_changed_error(
                publication,
                &format!("it no longer contains {}", table_list(&required)),
            ));
        }
        if !others.is_empty() {
            tracing::warn!(
                tables = table_list(&others),
                "tables were removed from the publication and are not captured"
            );
        }
        let published = tables.iter().filter(|table| table.is_published && !table.is_partition);
        self.published = published.map(|table| (table.oid, table.name.clone())).collect();
        let ever_published =
            tables.iter().filter(|table| table.is_published || self.ever_published.contains(&table.oid));
        self.ever_published = ever_published.map(|table| table.oid).collect();
        self.had_all_tables = existing.has_all_tables;
        Ok(())
    }

    async fn publish_new(
        &mut self,
        session: &SqlSession,
        publication: &Publication,
        existing: &ExistingPublication,
        tables: &[SelectedTable],
        committed_backfill: &[String],
    ) -> Backfill {
        let (mut backfill, committed_backfill) =
            (Backfill::default(), committed_backfill.iter().collect::<HashSet<_>>());
        for table in tables {
            let is_missing = !self.ever_published.contains(&table.oid) && !existing.contains(&table.name);
            if !is_missing && !self.awaiting_backfill.contains(&table.oid) {
                continue;
            }
            let name = format!("{}.{}", table.name.0, table.name.1);
            self.awaiting_backfill.insert(table.oid);
            backfill.tables.push(name.clone());
            if is_missing && !committed_backfill.contains(&name) {
                continue;
            }
            if is_missing && let Err(reason) = publish(session, publication, existing, table).await {
                if self.warned_tables.insert(table.oid) {
                    tracing::warn!(table = name, reason, "cannot publish a new table yet; will retry");
                }
                continue;
            }
            self.awaiting_backfill.remove(&table.oid);
            backfill.is_ready = true;
        }
        backfill
    }
}

/// Loads the publication and the selected tables. For a `FOR ALL TABLES` publication, the tables are not loaded.
async fn load(
    session: &SqlSession,
    publication: &Publication,
    filter: &TableFilter,
) -> connect_jdbc::Result<Option<(ExistingPublication, Vec<SelectedTable>)>> {
    let Some(existing) = publication.find(session).await? else { return Ok(None) };
    if existing.has_all_tables {
        return Ok(Some((existing, vec![])));
    }
    let mut tables = list_tables(session, &publication.name).await?;
    tables.retain(|table| filter.includes(&table.name.0, &table.name.1));
    Ok(Some((existing, tables)))
}

/// Lists all tables that can be published, including those of the system.
pub(super) async fn list_tables(session: &SqlSession, publication: &str) -> connect_jdbc::Result<Vec<SelectedTable>> {
    let table = |row: &Row| {
        Ok(SelectedTable {
            oid: get(row, 0)?,
            name: (get(row, 1)?, get(row, 2)?),
            is_partition: get(row, 3)?,
            is_published: get(row, 4)?,
            has_identity: get(row, 5)?,
            is_owned: get(row, 6)?,
        })
    };
    let include_partitioned = session.version() >= 13;
    let rows = session.query(TABLES, &[(&publication, Type::TEXT), (&include_partitioned, Type::BOOL)]).await?;
    rows.iter().map(table).collect()
}

async fn publish(
    session: &SqlSession,
    publication: &Publication,
    existing: &ExistingPublication,
    table: &SelectedTable,
) -> std::result::Result<(), String> {
    if !table.has_identity && existing.operations.needs_replica_identity() {
        return Err("it needs a primary key or REPLICA IDENTITY FULL, or the server would reject updates".to_owned());
    }
    if !table.is_owned {
        return Err("only its owner can add it to the publication".to_owned());
    }
    // Taking the lock waits for open transactions that have written to the table. Without that wait, their rows would
    // be neither in the stream nor in the snapshot that follows.
    let (name, table) = (identifier(&publication.name), table_list(std::slice::from_ref(&table.name)));
    let statements = format!("LOCK TABLE {table} IN SHARE MODE; ALTER PUBLICATION {name} ADD TABLE ONLY {table}");
    session.execute(&statements).await.map_err(|error| error.to_string())
}

fn publication_changed_error(publication: &Publication, change: &str) -> ConnectError {
    ConnectError::fatal(format!(
        "the publication {} was changed while the task was running: {change}. The changes since then are missing. \
         Restore the publication or adjust the connector's configuration, restart the task, and take a new snapshot \
         of the affected tables. Give each connector its own publication.name",
        publication.name
    ))
    .with_setting("publication.name")
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: Operations = Operations([true; 4]);

    fn table(name: &str, is_published: bool) -> SelectedTable {
        let name = ("public".to_owned(), name.to_owned());
        SelectedTable { oid: 1, name, is_partition: false, is_published, has_identity: true, is_owned: true }
    }

    /// Returns the error of a second check, after a first check that found `before` fully published.
    fn second_check(
        filter: &TableFilter,
        before: SelectedTable,
        operations: Operations,
        after: &[SelectedTable],
    ) -> Option<String> {
        let publication = Publication::named("shop", AutocreateMode::Disabled);
        let mut watch = PublicationWatcher::default();
        watch.compare(&publication, filter, &ExistingPublication::empty(ALL), &[before]).unwrap();
        watch
            .compare(&publication, filter, &ExistingPublication::empty(operations), after)
            .err()
            .map(|error| error.to_string())
    }

    #[test]
    fn removal_of_a_listed_table_or_a_needed_operation_fails() {
        let filter = TableFilter::from_include_list("public.*").unwrap();
        let error = second_check(&filter, table("orders", true), ALL, &[table("orders", false)]).unwrap();
        assert!(error.contains("no longer contains \"public\".\"orders\""), "{error}");
        let error = second_check(&filter, table("orders", true), Operations([true, true, false, false]), &[]).unwrap();
        assert!(error.contains("no longer publishes delete."), "{error}");
    }

    #[test]
    fn dropped_detached_and_unlisted_tables_do_not_fail() {
        let filter = TableFilter::from_include_list("public.*").unwrap();
        assert_eq!(second_check(&filter, table("orders", true), ALL, &[]), None);
        let partition = SelectedTable { is_partition: true, ..table("orders", true) };
        assert_eq!(second_check(&filter, partition, ALL, &[table("orders", false)]), None);
        assert_eq!(second_check(&TableFilter::default(), table("orders", true), ALL, &[table("orders", false)]), None);
    }
}
