//! Compares the catalog with the ledger while the task streams.
//!
//! A catalog check is applied only when the stream has reached the position at which it was taken. The ledger then
//! knows exactly which rows were sent before a table was altered.

use std::collections::{BTreeSet, HashMap, HashSet};

use connect_api::tables::Difference;
use connect_sql::{ErrorReason, Result};
use tokio::time::Instant;
use tokio_postgres::types::Type;

use super::TableLedger;
use super::compare::{Finding, Scope, compare};
use super::inventory::Inventory;
use super::shape::{Shape, load_shapes};
use crate::connector::catalog::{self, CatalogTable};
use crate::connector::commit_wait::current_snapshot;
use crate::connector::incremental::MvccSnapshot;
use crate::connector::offset::Offset;
use crate::connector::plan::SnapshotMode;
use crate::connector::session::{SqlSession, get};
use crate::connector::settings::ConnectorSettings;
use crate::records::RecordFactory;
use crate::stream::Lsn;

/// Keeps the sampling of rows from delaying the stream, or a migration that waits for the table.
const BEGIN_PROBE: &str = "\
    BEGIN READ ONLY; SET LOCAL statement_timeout = '2s'; SET LOCAL lock_timeout = '100ms'; \
    SET LOCAL row_security = off; SET LOCAL synchronize_seqscans = off";

const EMPTY_TABLES: &str = "SELECT t FROM pg_catalog.unnest($1) t WHERE pg_catalog.pg_relation_size(t) = 0";

/// The captured tables at one position of the WAL.
pub(in crate::connector) struct CatalogCheck {
    pub lsn: Lsn,
    pub taken_at: Instant,
    streamed: MvccSnapshot,
    publishes_truncate: bool,
    shapes: HashMap<String, Shape>,
    /// Set if the connector states shapes.
    inventory: Option<Inventory>,
}

impl CatalogCheck {
    pub async fn take(
        session: &SqlSession,
        settings: &ConnectorSettings,
        records: &RecordFactory,
        ledger: &TableLedger,
        tables: &[&CatalogTable],
        publishes_truncate: bool,
    ) -> Result<CatalogCheck> {
        let streamed = current_snapshot(session).await?;
        let shapes = load_shapes(session, tables, &settings.publication.name, records).await?;
        let inventory = match settings.provides_shapes {
            true => Some(Box::pin(Inventory::take(session, settings, ledger, tables, &shapes)).await?),
            false => None,
        };
        let lsn = catalog::wal_end(session).await?.unwrap_or_default();

        let shapes = shapes.into_iter().map(|shape| (shape.table_name(), shape)).collect();
        Ok(CatalogCheck { lsn, taken_at: Instant::now(), streamed, publishes_truncate, shapes, inventory })
    }

    /// Returns a catalog check that has just found these tables.
    #[cfg(test)]
    pub fn of(shapes: &[Shape]) -> CatalogCheck {
        CatalogCheck {
            lsn: Lsn::default(),
            taken_at: Instant::now(),
            streamed: MvccSnapshot::parse("50:50:").unwrap(),
            publishes_truncate: true,
            shapes: shapes.iter().map(|shape| (shape.table_name(), shape.clone())).collect(),
            inventory: None,
        }
    }

    /// Returns whether the catalog check has to be discarded, because a table was altered while it was taken.
    pub fn is_outdated(&self, ledger: &TableLedger) -> bool {
        self.inventory.as_ref().is_some_and(|inventory| inventory.is_outdated(ledger, &self.streamed))
    }

    pub fn shapes(&self) -> impl Iterator<Item = &Shape> {
        self.shapes.values()
    }

    pub fn into_shapes(self) -> impl Iterator<Item = Shape> {
        self.shapes.into_values()
    }

    /// Marks the tables whose rows have changed without events. Returns false if a locked table has to wait.
    /// `read_parts` has the partitions that the current or the committed offset lists as read.
    pub async fn apply(
        &self,
        session: &SqlSession,
        settings: &ConnectorSettings,
        ledger: &TableLedger,
        offset: &Offset,
        read_parts: &BTreeSet<u32>,
    ) -> Result<bool> {
        if let Some(inventory) = &self.inventory {
            inventory.apply(ledger, &settings.tables, &self.shapes, offset.stream_position());
        }

        self.adopt_unknown_tables(session, ledger).await;
        let sent = ledger.sent_oids();
        self.forget_absent_tables(settings, ledger);

        let mut locked = None;
        for (name, shape) in &self.shapes {
            let listed = &settings.snapshot.tables;
            let scope = Scope {
                publishes_truncate: self.publishes_truncate,
                wants_old_rows: settings.rules.mode != SnapshotMode::Never
                    && (listed.is_empty() || listed.is_match(name))
                    && !offset.awaits_rows(shape.oid, name),
                streamed: &self.streamed,
            };

            let removed = self.inventory.as_ref().and_then(|inventory| inventory.removed_partitions.get(&shape.oid));
            let compared = ledger.with_table(name, |table| {
                let memo = &table.memo;
                let is_current = memo.shape.as_ref() == Some(shape)
                    && removed.is_none()
                    && memo.first_row.is_none()
                    && memo.covered_commits.is_none()
                    && memo.filled_parts.iter().all(|oid| shape.parts.contains_key(oid));

                let mut memo = (!is_current).then(|| memo.clone())?;
                memo.filled_parts.retain(|oid| removed.is_none_or(|ids| !ids.contains(&u64::from(*oid))));

                let findings = compare(&mut memo, &table.samples, shape, &scope);
                Some((memo, findings))
            });
            let Some((memo, mut findings)) = compared else { continue };

            for id in removed.into_iter().flatten() {
                let key = memo.layout.as_ref().and_then(|layout| layout.partition_key.as_deref());
                findings.push(ledger.state.lock().partitions.check_removal(shape, key, *id));
            }

            let Some(findings) = confirm(session, findings).await? else {
                locked = Some(name.as_str());
                continue;
            };

            // An earlier read would count for this truncation too, if only after a crash.
            let can_read_again = |part: &u32| {
                let is_being_read = memo.unread_parts.contains(part) || read_parts.contains(part);

                !is_being_read && ledger.can_empty_partition(shape.oid, *part)
            };
            let truncated: BTreeSet<u32> =
                findings.iter().filter_map(|it| it.truncated_part).filter(can_read_again).collect();

            ledger.with_table(name, |table| {
                let is_same =
                    |old: &Shape| old.columns == shape.columns && old.generated_columns == shape.generated_columns;
                table.is_defined &= table.memo.shape.as_ref().is_some_and(is_same) && removed.is_none();

                let awaited_before = std::mem::replace(&mut table.memo, memo).awaited_columns;
                table.memo.changed_at = self.lsn.0;

                if table.memo.awaited_columns != awaited_before {
                    table.report_awaited_columns();
                }
                for finding in findings {
                    if finding.is_unsent && settings.snapshot.reads_unsent_tables && !sent.contains(&shape.oid) {
                        table.memo.lifecycle.require();
                    }

                    match finding.truncated_part.filter(|part| truncated.contains(part)) {
                        Some(part) => table.on_truncated_part(part),
                        None => table.mark(finding.difference, &finding.cause),
                    }
                }
                table.save();
            });

            if let Some(ids) = removed {
                ledger.state.lock().partitions.remove(shape.oid, ids, &ledger.reporter());
            }
        }

        ledger.report_locked_table(locked);
        Ok(locked.is_none())
    }

    /// Returns the tables that are due for a definition event, with the most recently changed first.
    pub fn undefined_tables(&self, ledger: &TableLedger) -> Vec<&Shape> {
        let mut shapes = vec![];

        for table in ledger.state.lock().tables.values().filter(|table| !table.is_defined) {
            let shape = self.shapes.get(&table.name).filter(|shape| table.memo.shape.as_ref() == Some(*shape));
            shapes.extend(shape.map(|shape| (table.memo.changed_at, shape)));
        }

        shapes.sort_by_key(|(changed_at, _)| *changed_at);
        shapes.into_iter().rev().map(|(_, shape)| shape).collect()
    }

    /// Takes the tables as they are if nothing is known about their past, as after an upgrade. If a copy has lost
    /// that knowledge, they are marked.
    async fn adopt_unknown_tables(&self, session: &SqlSession, ledger: &TableLedger) {
        let has_history = std::mem::replace(&mut ledger.state.lock().has_history, true);
        let has_lost_memos = ledger.state.lock().has_lost_memos;
        let is_unknown = |name: &str| {
            ledger.with_table(name, |table| table.memo.is_lost || (!has_history && table.memo.shape.is_none()))
        };
        let unknown: Vec<&Shape> = self.shapes.iter().filter(|(name, _)| is_unknown(name)).map(|it| it.1).collect();

        let filled = filled_parts(session, &unknown).await;
        for shape in unknown {
            ledger.with_table(&shape.table_name(), |table| {
                if table.memo.lost_shape.is_some_and(|fingerprint| fingerprint != shape.fingerprint()) {
                    let cause = "it was altered around a restart, and has too many columns or partitions to tell how";
                    table.mark(Difference::WrongValues, cause);
                }

                let is_unreadable = table.memo.is_lost && table.memo.lost_shape.is_none();
                if has_lost_memos || (is_unreadable && ledger.options.is_for_copy) {
                    let cause = "what the connector had stored about it is lost, so it may have been altered unnoticed";

                    // The remedy depends on the table's key.
                    table.memo.shape = Some(shape.clone());
                    table.mark(Difference::WrongValues, cause);
                }

                table.memo.has_rows |= shape.parts.keys().any(|oid| filled.contains(oid));
                table.adopt(shape, &filled);
            });
        }
    }

    fn forget_absent_tables(&self, settings: &ConnectorSettings, ledger: &TableLedger) {
        let mut state = ledger.state.lock();

        for table in state.tables.values_mut().filter(|table| !self.shapes.contains_key(&table.name)) {
            let Some(shape) = table.memo.shape.take() else { continue };
            (table.position, table.memo.first_row) = (self.lsn, None);

            if !settings.tables.includes(&shape.schema, &shape.name) {
                table.unmark();
            } else if table.memo.has_rows {
                let cause =
                    "it was dropped, renamed or removed from the publication, and its rows got no delete events";
                table.mark(Difference::ExtraRows, cause);
            }
            table.save();
        }

        state.tables.retain(|_, table| table.needs_memo() || table.status.is_some());
    }
}

impl TableLedger {
    /// Returns the captured tables and their partitions. Their rows are not new after a rename or a detachment.
    fn sent_oids(&self) -> HashSet<u32> {
        let state = self.state.lock();
        let shapes = state.tables.values().filter_map(|table| table.memo.shape.as_ref());

        shapes.flat_map(|shape| shape.parts.keys().copied().chain([shape.oid])).collect()
    }

    /// Returns whether a table has changed since [`TableLedger::forget_changes`], or has the status of a snapshot.
    pub fn has_changed(&self) -> bool {
        self.state.lock().tables.values().any(|table| table.has_changed.get() || table.snapshot_status.is_some())
    }

    pub fn forget_changes(&self) {
        self.state.lock().tables.values().for_each(|table| table.has_changed.set(false));
    }

    /// Returns whether a definition is due, or the stream has altered a table in a way that no catalog check has seen.
    pub fn awaits_catalog_check(&self) -> bool {
        let state = self.state.lock();
        let has_undefined_table = state.tables.values().any(|table| !table.is_defined && table.memo.shape.is_some());

        (self.options.is_for_copy && has_undefined_table) || !state.journal.altering_transactions.is_empty()
    }
}

/// Returns the parts of these tables that may have rows.
pub(in crate::connector) async fn filled_parts(session: &SqlSession, shapes: &[&Shape]) -> HashSet<u32> {
    let parts: Vec<u32> = shapes.iter().flat_map(|shape| shape.parts.keys().copied()).collect();
    if parts.is_empty() {
        return HashSet::new();
    }

    // The query fails if one of the tables is locked. All of them then count as filled.
    let rows = session.query(EMPTY_TABLES, &[(&parts, Type::OID_ARRAY)]).await.unwrap_or_default();
    let empty: HashSet<u32> = rows.iter().filter_map(|row| get(row, 0).ok()).collect();

    parts.into_iter().filter(|oid| !empty.contains(oid)).collect()
}

/// Keeps the findings that the rows do not refute. Returns `None` if the table is being altered again, so that the next
/// catalog check has to decide.
async fn confirm(session: &SqlSession, findings: Vec<Finding>) -> Result<Option<Vec<Finding>>> {
    const LOCK_NOT_AVAILABLE: &str = "55P03";

    let mut confirmed = vec![];
    for finding in findings {
        let Some(condition) = &finding.condition else {
            confirmed.push(finding);
            continue;
        };

        session.execute(BEGIN_PROBE).await?;
        let rows = session.query(&format!("SELECT WHERE {condition}"), &[]).await;
        session.execute("ROLLBACK").await?;

        match rows {
            Ok(rows) if rows.is_empty() => {}
            Ok(_) => confirmed.push(finding),
            Err(error) if error.sqlstate() == LOCK_NOT_AVAILABLE => return Ok(None),
            Err(error) => {
                // The server's message could quote a value.
                let reason =
                    if error.reason() == ErrorReason::Missing { "was altered again" } else { "was unreadable" };
                let cause =
                    format!("{} (unconfirmed: the table {reason}, SQLSTATE {})", finding.cause, error.sqlstate());
                confirmed.push(Finding { cause, truncated_part: None, ..finding });
            }
        }
    }
    Ok(Some(confirmed))
}
