//! Builds records in the format of Debezium's PostgreSQL connector: column schemas and values, keys, the envelope with
//! the `before` and `after` rows, and the `source` block.
//!
//! [`RecordFactory`] holds the state shared by all records of a connector. It creates a [`TableRecordBuilder`] for each
//! version of a table, which builds the schemas once and then converts changes to records. This module does no I/O.
//!
//! Values are parsed from the text output of a session with `DateStyle=ISO`, `IntervalStyle=postgres`,
//! `bytea_output=hex` and `lc_monetary=C`.
//!
//! # Differences from Debezium
//!
//! | Case | Debezium | This connector |
//! |---|---|---|
//! | the `name` type in streamed changes | null | the string value |
//! | `bit(n)[]` | null | an array |
//! | null in an enum array | the whole array is null | a null element, in a schema with optional elements |
//! | `numeric(3, -2)` | scale 2046 | scale 0 |
//! | 24:00 as ISO 8601 | `00:00:00Z` | `24:00:00Z` |
//! | 24:00 as a struct | null | hour 24 |
//! | masking `citext`, `json` and other non-`varchar` types | the value is not masked | the value is masked |
//! | a key change where the server sends only part of the old key | a delete with the partial key | an update |
//! | NULL in the unique index that replaces a primary key | a key that such rows share | no key |
//! | an interval with months, or a value of an unknown type | an average length, or omitted | an error, unless a setting asks for that |
//! | a delete where the server sends only part of the key | a tombstone with the partial key | no tombstone |
//!
//! - For a value that cannot be converted, Debezium sends null and logs a message. This connector fails with an error
//!   that names the table, column and type, unless `event.converting.failure.handling.mode` overrides it.
//! - For an unchanged TOAST value of a type without a placeholder, Debezium sends null. This connector sends the
//!   placeholder if the schema has a string or bytes field for it.

mod audit;
mod context;
mod defaults;
mod definition;
mod format;
mod history;
mod messages;
mod modes;
mod oid;
mod parse;
mod row;
mod settings;
mod source;
mod structured;
mod table;
#[cfg(test)]
mod tests;
mod types;
mod unavailable;
mod value_rules;

use std::collections::BTreeSet;
use std::sync::Arc;

use connect_api::{Bytes, Record};
use connect_capture::envelope::{EnvelopeFormat, run_headers};
use connect_capture::{ColumnName, RuleGuard};
use connect_java_compat::hash_order;
use parking_lot::{Mutex, MutexGuard};

use crate::{Column, Relation};
use format::ValueFormat;
pub(crate) use history::GeneratedColumn;
use history::NameHistory;
use messages::MessageSchemas;
use modes::IntervalMode;
use source::{CONNECTOR, SourceBlockBuilder};

pub use connect_capture::NamePatterns;
pub use context::{RecordContext, TransactionPosition};
pub(crate) use defaults::TYPES_WITH_DEFAULTS;
pub use definition::config_keys;
pub(crate) use definition::{EXACT_VALUES, INCLUDE_UNKNOWN_DATATYPES, INTERVAL_HANDLING_MODE};
pub use settings::RecordSettings;
pub use source::{SnapshotMarker, SourcePosition};
pub use table::{RowChange, TableRecordBuilder};
pub use types::TypeCatalog;
pub(crate) use value_rules::ValueRules;

/// The remedy for changes that lack old values.
pub(crate) const SET_FULL_IDENTITY: &str = "\
    Set REPLICA IDENTITY FULL on the table and its partitions, unless it has a column list or, from PostgreSQL 18, an \
    unpublished generated column: the server would then reject its updates";

/// What a column would lose in Debezium's default format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    Months,
    Omitted,
}

/// Creates the records of one connector.
pub struct RecordFactory(Arc<SharedRecordState>);

/// State shared by all records of a connector.
struct SharedRecordState {
    settings: RecordSettings,
    source: SourceBlockBuilder,
    format: Arc<EnvelopeFormat>,
    messages: MessageSchemas,
    history: Mutex<NameHistory>,
    /// The unknown types that may be omitted. Until a task has loaded them, all may.
    omitted_types: Mutex<Option<BTreeSet<u32>>>,
}

impl RecordFactory {
    /// Creates a factory. `database` is the database name. `run_id` identifies this run of the task in record headers.
    pub fn new(settings: RecordSettings, database: &str, run_id: &str) -> RecordFactory {
        let source = SourceBlockBuilder::new(&settings.topics.prefix, database, settings.is_compact);
        let headers =
            if settings.has_headers { run_headers(CONNECTOR, &settings.topics.prefix, run_id) } else { vec![] };
        let format = EnvelopeFormat::new(source.schema().clone(), headers, settings.is_compact);
        let messages = MessageSchemas::new(&settings, source.schema(), &format.transaction);
        let (history, omitted_types) = Default::default();
        RecordFactory(Arc::new(SharedRecordState { settings, source, format, messages, history, omitted_types }))
    }

    /// Creates the record builder for a table. Create a new one whenever the table's columns change.
    ///
    /// Fails with a `Config` error if the column names or defaults do not form a valid schema.
    pub fn table(&self, relation: &Relation, types: &TypeCatalog) -> connect_api::Result<TableRecordBuilder> {
        TableRecordBuilder::new(self.0.clone(), relation, types)
    }

    /// Returns the positions of the record key columns. Empty if the table's records have no key.
    pub fn key_positions(&self, relation: &Relation) -> Vec<usize> {
        table::key_positions(&self.0.settings, &format!("{}.{}", relation.schema, relation.name), relation)
    }

    pub(crate) fn topic(&self, schema: &str, name: &str) -> String {
        self.0.settings.topics.for_table(schema, name)
    }

    /// Returns whether the column filters keep a column of the table `SCHEMA.TABLE`.
    pub(crate) fn includes_column(&self, oid: u32, table: &str, name: &str) -> bool {
        let history = self.history();
        let origins = history.origins(oid, name);
        let rules = &self.0.settings.rules;

        rules.includes(ColumnName { table, name, type_name: "", origins }) && !history.is_derived(rules, oid, name)
    }

    /// Returns the loss that can fail the records of a column, because no setting accepts it.
    pub(crate) fn loss(&self, column: &Column, types: &TypeCatalog) -> Option<Loss> {
        let settings = &self.0.settings;

        match settings.value_format(column, types, None).0 {
            None => settings.rejects_omissions.then_some(Loss::Omitted),
            Some(ValueFormat::Interval(IntervalMode::Number)) => settings.rejects_months.then_some(Loss::Months),
            Some(_) => None,
        }
    }

    pub(crate) fn rejects_omissions(&self) -> bool {
        self.0.settings.rejects_omissions
    }

    pub(crate) fn set_omitted_types(&self, types: BTreeSet<u32>) {
        *self.0.omitted_types.lock() = Some(types);
    }

    pub(crate) fn guard(&self) -> &RuleGuard {
        &self.0.settings.guard
    }

    pub(crate) fn hides_columns(&self) -> bool {
        self.0.settings.rules.hides_columns()
    }

    /// Takes note of a generated column, after the names of its table and of the tables above that.
    pub(crate) fn observe_generated(&self, oid: u32, column: &GeneratedColumn) {
        self.history().observe_generated(&self.0.settings.rules, oid, column);
    }

    pub(crate) fn has_column_rules(&self) -> bool {
        self.0.settings.rules.lists().next().is_some()
    }

    pub(crate) fn skips_nullable_indexes(&self) -> bool {
        self.0.settings.skips_nullable_indexes
    }

    pub(crate) fn history(&self) -> MutexGuard<'_, NameHistory> {
        self.0.history.lock()
    }

    /// Takes note of the names that the catalog has for the table `SCHEMA.TABLE` and its column numbers. Call this
    /// before the rules are applied to the table.
    pub(crate) fn observe_names<'a>(&self, oid: u32, table: &str, columns: impl Iterator<Item = (i32, &'a str)>) {
        let rules = &self.0.settings.rules;

        if rules.hides_columns() {
            self.history().observe(rules, oid, table, &columns.collect::<Vec<_>>());
        }
    }

    /// Given the names of columns that the relation lacks, returns those that `message.key.columns` requires. Returns
    /// `None` if the setting does not apply to the table.
    pub(crate) fn absent_key_columns<'a>(&self, relation: &Relation, absent: &[&'a str]) -> Option<Vec<&'a str>> {
        let present: Vec<&str> = relation.columns.iter().map(|column| column.name.as_str()).collect();
        self.0.settings.rules.absent_key_columns(&format!("{}.{}", relation.schema, relation.name), &present, absent)
    }

    /// Returns whether `message.key.columns` names one of these columns of the table `SCHEMA.TABLE`.
    pub(crate) fn has_named_key(&self, table: &str, columns: &[&str]) -> bool {
        self.0.settings.rules.absent_key_columns(table, columns, &[]).is_some()
    }

    /// Builds a heartbeat record, which advances offsets while no table changes. `now_ms` is in milliseconds since the
    /// Unix epoch.
    pub fn heartbeat(&self, now_ms: i64) -> connect_api::Result<Record> {
        self.0.heartbeat(now_ms)
    }

    /// Builds the record for a `pg_logical_emit_message` message.
    pub fn message(&self, prefix: &str, content: Bytes, context: &RecordContext<'_>) -> connect_api::Result<Record> {
        self.0.message(prefix, content, context)
    }

    /// Builds a transaction's BEGIN record for `provide.transaction.metadata`. `id` is `ID:LSN`, and `time_ms` is the
    /// commit time in milliseconds since the Unix epoch.
    pub fn begin(&self, id: &str, time_ms: i64) -> connect_api::Result<Record> {
        self.0.transaction(id, None, time_ms)
    }

    /// Builds a transaction's END record, with the event count for each `SCHEMA.TABLE`.
    pub fn end(&self, id: &str, counts: &[(String, i64)], time_ms: i64) -> connect_api::Result<Record> {
        let mut counts = counts.to_vec();
        hash_order::sort(&mut counts, |(table, _)| table);
        self.0.transaction(id, Some(&counts), time_ms)
    }
}
