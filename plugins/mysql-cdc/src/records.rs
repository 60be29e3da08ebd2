//! Builds records in the format of Debezium's connectors for MySQL and MariaDB. This module does no I/O.

mod audit;
mod column;
mod history;
mod integers;
mod source;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use connect_api::tables::TableReporter;
use connect_api::{Result, Value};
use connect_capture::envelope::{EnvelopeFormat, run_headers};
use connect_capture::{GuardedTable, RuleGuard, SkippedOperations};

use self::column::RuledColumn;
pub(crate) use self::column::{SentField, zero_value};
use self::history::NameHistory;
pub(crate) use self::integers::{BigintMode, IntegerDifference, IntegerModes, TinyintMode};
use self::source::SourceFormat;
pub(crate) use self::table::TableRecords;
use crate::catalog::{CatalogTable, Description, GeneratedInputs};
use crate::session::Flavor;
use crate::settings::{RecordSettings, Settings, TableFilter, is_shadow_table};
use crate::table::{TableDefinition, TableName};

/// Why a [withheld](RecordFactory::is_withheld) table is not captured.
pub(crate) const WITHHELD: &str = "it was renamed from a name in table.exclude.list or database.exclude.list. Exclude \
                                   its new name, or remove the old one to capture it";

/// Creates the records of one task.
pub(crate) struct RecordFactory {
    /// Determines the schemas. The caller converts the values.
    pub modes: IntegerModes,
    pub guard: RuleGuard,
    settings: Arc<RecordSettings>,
    filter: TableFilter,
    skipped: SkippedOperations,
    source: Arc<SourceFormat>,
    envelope: Arc<EnvelopeFormat>,
    history: NameHistory,
}

impl RecordFactory {
    pub fn new(
        settings: &Settings,
        flavor: Flavor,
        memos: &BTreeMap<String, String>,
        reporter: TableReporter,
    ) -> RecordFactory {
        let RecordSettings { has_headers, is_compact, .. } = *settings.records;
        let connector = match flavor {
            Flavor::MySql => "mysql",
            Flavor::MariaDb => "mariadb",
        };

        let run_id = connect_capture::new_uuid();
        let headers = if has_headers { run_headers(connector, &settings.topic_prefix, &run_id) } else { vec![] };
        let source = SourceFormat::new(connector, &settings.topic_prefix, is_compact);

        RecordFactory {
            modes: settings.records.integers,
            guard: RuleGuard::new(&settings.records.rules, &settings.tables.tables.excluded),
            settings: settings.records.clone(),
            filter: settings.tables.clone(),
            skipped: settings.skipped.clone(),
            envelope: EnvelopeFormat::new(source.schema.clone(), headers, is_compact),
            source: Arc::new(source),
            history: NameHistory::restore(memos, reporter),
        }
    }

    pub fn topic(&self, table: &TableName) -> String {
        self.settings.topics.for_table(&table.database, &table.name)
    }

    /// Creates the builder for an [observed](RecordFactory::observe) definition. A rename makes it obsolete.
    pub fn table(&self, definition: &TableDefinition) -> Result<TableRecords> {
        self.table_with_defaults(definition, &[])
    }

    /// Like [`RecordFactory::table`], with a default in the fields of the columns that have these indexes.
    pub fn table_with_defaults(
        &self,
        definition: &TableDefinition,
        defaults: &[(usize, Value)],
    ) -> Result<TableRecords> {
        TableRecords::new(self, definition, defaults)
    }

    /// Records a table's columns. Definitions and renames must be reported in the order of the log.
    pub fn observe(&mut self, definition: &TableDefinition) {
        if self.settings.rules.hides_columns() {
            self.history.observe(&self.settings.rules, definition);
        }
    }

    /// Records the generated columns of a table, before its definition is used.
    pub fn observe_generated(&mut self, table: &TableName, generated: &GeneratedInputs) {
        if !generated.is_empty() && self.settings.rules.hides_columns() {
            self.history.observe_generated(&self.settings.rules, table, generated);
        }
    }

    /// Shows the guard what a catalog check has found. `is_complete` says that it covers all tables.
    pub fn guard_tables(&self, tables: &BTreeMap<TableName, CatalogTable>, is_complete: bool) {
        let definitions = tables.values().filter_map(|table| table.definition.as_ref().ok());
        let guarded: Vec<GuardedTable<'_>> = definitions.filter(|_| self.guard.is_waiting()).map(guarded).collect();

        if is_complete { self.guard.observe_all(&guarded) } else { self.guard.observe(&guarded) }
    }

    /// Returns whether a new definition from the log needs [`RecordFactory::observe_logged`].
    pub fn has_hiding_rules(&self) -> bool {
        self.guard.has_entries()
    }

    /// Prepares the rules for a definition from the log. `current` is the table in the catalog, which may be newer.
    pub fn observe_logged(&mut self, definition: &TableDefinition, current: Option<&Description>) {
        let mut table = guarded(definition);
        table.columns.extend(current.into_iter().flat_map(Description::column_names));
        self.guard.observe(&[table]);

        if let Some(current) = current {
            self.observe_generated(&definition.name, &current.generated_inputs());
        }
    }

    pub fn is_held_back(&self, table: &TableName) -> bool {
        self.guard.holds(&table.database, &table.name)
    }

    /// Records the old and new column names of one statement, even if the table is not captured.
    pub fn on_column_renames(&mut self, table: &TableName, renames: &[(String, String)]) {
        if self.settings.rules.hides_columns() {
            self.history.rename_columns(&self.settings.rules, table, renames);
        }
    }

    /// Records a table's rename, even if neither name is captured.
    pub fn on_rename(&mut self, from: &TableName, to: &TableName) {
        self.history.rename_table(&self.settings.rules, &self.filter, from, to);
    }

    /// Returns whether the table is excluded under a former name.
    pub fn is_withheld(&self, table: &TableName) -> bool {
        self.history.get(table).excluded_as.iter().any(|name| self.filter.excludes_by_name(name))
    }

    fn ruled_columns<'a>(&'a self, table: &'a TableDefinition) -> impl Iterator<Item = RuledColumn<'a>> {
        let history = self.history.get(&table.name);
        let rules = &self.settings.rules;

        table.columns.iter().map(move |column| RuledColumn::new(rules, self.modes, history, &table.name, column))
    }
}

fn guarded(table: &TableDefinition) -> GuardedTable<'_> {
    GuardedTable {
        names: vec![(&table.name.database, &table.name.name)],
        columns: table.columns.iter().map(|column| column.name.as_str()).collect(),
        is_selected: !is_shadow_table(&table.name),
    }
}
