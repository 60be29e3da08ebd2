//! Acts on the statements in the log.

use std::sync::Arc;

use connect_api::tables::Difference;

use super::run::Run;
use crate::log::QueryEvent;
use crate::statement::{PartitionChange, Statement, renamed_columns};
use crate::table::{Change, TableName};

impl Run<'_> {
    pub(super) fn on_statement(&mut self, event: &QueryEvent, statement: Statement) {
        if let Some((table, pairs)) = renamed_columns(event, self.session.server()) {
            self.emitter.factory.on_column_renames(&table, &pairs);
        }

        match statement {
            Statement::Harmless => {}
            Statement::Truncate(table) => self.on_truncate(table),
            Statement::Ensure(table) => {
                if self.emitter.selects(&table) && !self.catalog_checks.knows(&table) {
                    self.catalog_checks.request(&table);
                }
            }
            Statement::Alter { table, columns, partitions, drops_constraint } => {
                self.outdate(&table);
                if drops_constraint {
                    self.outdate_descendants(&table);
                }

                if let Some(entry) = self.emitter.ledger.get(&table) {
                    entry.on_alter(&columns);
                }
                if let Some(change) = partitions {
                    self.on_partition_change(&table, &change);
                }
            }
            Statement::Change { tables, keeps_rows, adds_cascade } => {
                let difference = if keeps_rows { Difference::MissingRows } else { Difference::ExtraRows };

                for table in &tables {
                    self.on_rewrite(table, difference, "a statement may have changed its rows without events");
                    self.emitter.ledger.cascade(table, |_| adds_cascade);
                }
            }
            Statement::Rename(pairs) => pairs.iter().for_each(|(from, to)| self.on_rename(from, to)),
            Statement::Write { databases } => {
                let cause = "the log has a statement instead of the rows that it changed. Every session needs \
                             binlog_format=ROW";
                self.emitter.ledger.mark_databases_for_backfill(&databases, cause);

                if databases.iter().any(|database| self.context.settings.tables.includes_database(database)) {
                    self.catalog_checks.request_all();
                }
            }
            Statement::Unreadable => {
                self.emitter.ledger.mark_all_for_backfill("the binary log has a statement that cannot be read");
                self.catalog_checks.request_all();
            }
        }
    }

    fn on_truncate(&mut self, table: TableName) {
        let has_events = self.emitter.ledger.get(&table).is_some_and(|it| it.was_defined() || it.is_inherited());
        if !has_events || !self.emitter.selects(&table) {
            return;
        }

        // The sink can no longer find the rows that an earlier cascade has deleted.
        self.emitter.ledger.check_descendants(&table);

        match self.emitter.any_version(&table, self.stream.origin()) {
            Ok(version) => self.push_changes(Arc::new(table), &version, vec![Change::Truncate]),
            Err(error) => {
                self.emitter.ledger.mark_for_backfill(&table, &format!("its truncation cannot be sent: {error}"))
            }
        }
    }

    fn on_partition_change(&mut self, table: &TableName, change: &PartitionChange) {
        let Some(entry) = self.emitter.ledger.get(table) else { return };

        if let Some(emptied) = entry.on_partition_change(change, self.offset.transactions) {
            self.on_emptied_ranges(table, emptied);
        }
    }

    fn on_rename(&mut self, from: &TableName, to: &TableName) {
        self.emitter.factory.on_rename(from, to);

        self.on_rewrite(from, Difference::ExtraRows, "it was renamed");
        self.on_rewrite(to, Difference::ExtraRows, "another table has taken its name");

        // Its deletes under the new name are not recognized until the next catalog check.
        self.emitter.ledger.cascade(from, |_| true);
    }

    fn on_rewrite(&mut self, table: &TableName, difference: Difference, cause: &str) {
        self.outdate(table);
        self.outdate_descendants(table);

        if let Some(entry) = self.emitter.ledger.get(table) {
            entry.on_rewrite(difference, cause);
        }
    }

    fn outdate(&mut self, table: &TableName) {
        if self.context.settings.tables.includes(table) || self.emitter.ledger.has_descendants(table) {
            self.catalog_checks.outdate(table);
            self.changes.forget_mappings(table);
            self.emitter.outdate(table);
        }
    }

    /// Their cascades may go unnoticed until the next catalog check, so a copy has to follow it.
    fn outdate_descendants(&mut self, table: &TableName) {
        self.emitter.ledger.descendants(table).for_each(|descendant| self.catalog_checks.outdate(descendant));
    }
}
