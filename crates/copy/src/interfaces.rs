//! Defines what a verification needs from the two plugins and from the worker.

use connect_api::tables::Difference;
use connect_api::{FieldMap, Record, Result, SchemaRef, SinkRecord, Value, async_trait};
use connect_change_events::FieldType;
use connect_rest_model::VerifiedTable;

use crate::column_rule::{ColumnRule, ColumnType};
use crate::findings::Repair;
use crate::normal_form::Form;
use crate::rows::{Row, RowBatch};

/// The values of a row's key columns, in normal form.
pub type Key = Vec<String>;

/// A position in a source's log, such as an LSN or a GTID set. Only that source interprets the text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogPosition(pub String);

/// The result of a query. Dropping it ends the query.
#[async_trait]
pub trait RowStream: Send {
    /// Returns a batch of bounded size, or `None` after the last one.
    async fn next(&mut self) -> Result<Option<RowBatch>>;
}

/// The database of a source connector.
#[async_trait]
pub trait Source: Send + Sync {
    /// Makes the reads put little load on the database, and fail rather than delay its other users.
    fn set_background(&mut self) {}

    /// Returns the names of the captured tables.
    async fn tables(&mut self) -> Result<Vec<String>>;

    /// Returns whether the settings select further tables, which the connector may be about to capture.
    async fn has_further_tables(&self) -> Result<bool> {
        Ok(false)
    }

    async fn open(&self, table: &str) -> Result<Box<dyn SourceTable>>;

    /// Returns a position in the log that follows every change that a query has seen so far.
    async fn position(&self) -> Result<LogPosition>;

    /// Returns whether a committed offset covers the existing rows of a table, and all changes before `position`.
    fn has_sent(&self, offset: &FieldMap, table: &str, position: &LogPosition) -> bool;

    /// Like [`Source::has_sent`], for a source that also has to query its database.
    async fn has_caught_up(&self, offset: &FieldMap, table: &str, position: &LogPosition) -> Result<bool> {
        Ok(self.has_sent(offset, table, position))
    }
}

/// The definition of a source table. Its numbers are positions in `columns`.
#[derive(Debug, Default)]
pub struct SourceShape {
    pub columns: Vec<SourceColumn>,
    /// The column of each field of the record key.
    pub key: Vec<usize>,
    /// The column of each field of the row in a change event.
    pub fields: Vec<usize>,
    /// The columns that the target has to compute.
    pub generated_columns: Vec<String>,
    /// The ones that the source states in its shapes.
    pub stated_generated_columns: Vec<SourceColumn>,
    /// The ones for which a target should compute the same values, each with the type that its field would have.
    pub comparable_generated_columns: Vec<(usize, FieldType)>,
    /// Changes whenever the table is altered or rewritten.
    pub version: Option<String>,
    /// Why the copy cannot be equal, even if the compared values are.
    pub omission: Option<String>,
    pub estimated_rows: Option<u64>,
    /// Whether a repeated copy tells the sink where it begins and ends.
    pub has_copy_markers: bool,
    /// The differences that the source's settings ask for, as by skipping deletes.
    pub intended_differences: Vec<Difference>,
}

#[derive(Debug)]
pub struct SourceColumn {
    pub name: String,
    pub column_type: ColumnType,
}

/// Two events for the same row that differ in everything else: their operation, time and position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventKind {
    Read,
    LaterUpdate,
}

#[async_trait]
pub trait SourceTable: Send + Sync {
    fn shape(&self) -> &SourceShape;

    /// Builds the change event for a row.
    fn event(&self, row: Row<'_>, kind: EventKind) -> Result<Record>;

    /// Appends the normal form of a value from [`SourceTable::read`].
    fn normalize(&self, _column: usize, form: &Form, text: &[u8], out: &mut Vec<u8>) {
        form.write(text, out);
    }

    /// Reads all rows, or at least those with these keys, in a format of the source's choice. After its columns, a row
    /// has a version that changes with every update. That cell is null if the source has no versions, and confirming a
    /// difference then takes more reads.
    async fn read(&self, keys: Option<&[Key]>) -> Result<Box<dyn RowStream>>;

    /// Reads all rows to find suspects. A row that changes meanwhile may be absent or repeated.
    async fn scan(&self) -> Result<Box<dyn RowStream>> {
        self.read(None).await
    }
}

/// The database of a sink connector.
#[async_trait]
pub trait Target: Send {
    /// See [`Source::set_background`].
    fn set_background(&mut self) {}

    /// Passes the keys of the sink's memos, on which the names of its tables may depend.
    fn set_memo_keys(&mut self, _keys: Vec<String>) {}

    /// Returns whether the sink replaces a table's rows with those between the markers of a repeated copy.
    fn applies_copy_markers(&self) -> bool;

    /// Returns the differences that the sink's settings ask for, as by ignoring deletes.
    fn intended_differences(&self) -> Vec<Difference> {
        Vec::new()
    }

    /// Returns where the sink writes a record.
    fn layout(&mut self, record: &SinkRecord) -> Result<TargetLayout>;

    /// Returns a value for each field of the record's layout.
    fn values(&mut self, record: &SinkRecord) -> Result<Vec<Value>>;

    /// Opens the table of a record. Its rows will have a column for each of `fields`.
    async fn open(&mut self, record: &SinkRecord, fields: &[ComparedField]) -> Result<Box<dyn TargetTable>>;
}

#[derive(Debug)]
pub struct TargetLayout {
    pub table: String,
    /// The name and schema of each field, starting with the key fields.
    pub fields: Vec<(String, SchemaRef)>,
    pub key_count: usize,
}

#[derive(Debug)]
pub struct ComparedField {
    /// The position in [`TargetLayout::fields`].
    pub position: usize,
    /// The type in the source, unless a transformation has produced the field.
    pub source_type: Option<ColumnType>,
}

#[async_trait]
pub trait TargetTable: Send + Sync {
    /// Returns whether the table and all columns exist. A missing table has no rows, and a missing column is null.
    fn is_complete(&self) -> bool;

    /// If the sink follows shapes, returns the columns that lack their [stated type](ColumnType::stated), and those of
    /// `generated` that the table does not compute.
    fn mismatched_columns(&self, _fields: &[ComparedField], _generated: &[SourceColumn]) -> Vec<String> {
        Vec::new()
    }

    /// Returns the names that a column gets if the database cannot have its own.
    fn substitute_names(&self, _column: &str) -> Vec<String> {
        Vec::new()
    }

    /// Returns the table's columns that get no field of the records, or `None` if the target cannot tell.
    fn other_columns(&self) -> Option<Vec<String>> {
        None
    }

    /// Returns whether one of [those columns](TargetTable::other_columns) has a value that is not null.
    async fn has_values(&self, _column: &str) -> Result<bool> {
        Ok(true)
    }

    /// Returns the result of [`ColumnRule::new`] for a column.
    fn rule(&self, column: usize) -> &ColumnRule;

    /// Adds a column without a field to the end of the rows. Returns false if the table has none to compare with it.
    fn add_generated_column(&mut self, _column: &SourceColumn, _field_type: &FieldType) -> bool {
        false
    }

    /// Returns whether the database computes a column.
    fn is_generated(&self, _column: usize) -> bool {
        false
    }

    /// Returns whether [`TargetTable::read`] accepts keys.
    fn can_look_up(&self) -> bool;

    /// Formats a record's value as the sink would write it, for [`Form::write`].
    fn format(&self, column: usize, value: &Value) -> Result<String>;

    /// Appends the normal form of a value from [`TargetTable::read`].
    fn normalize(&self, column: usize, text: &[u8], out: &mut Vec<u8>) {
        self.rule(column).form.write(text, out);
    }

    /// Reads all rows, or at least those with these keys.
    async fn read(&self, keys: Option<&[Key]>) -> Result<Box<dyn RowStream>>;

    /// See [`SourceTable::scan`].
    async fn scan(&self) -> Result<Box<dyn RowStream>> {
        self.read(None).await
    }
}

/// The two running connectors.
#[async_trait]
pub trait Pipeline: Send + Sync {
    /// Returns whether the sink reads a topic.
    fn reads(&self, topic: &str) -> bool;

    /// Returns the tables that the sink would get if the source could capture them, each with the reason.
    fn uncaptured_tables(&self) -> Vec<(String, String)>;

    /// Returns whether another sink writes to a table of the target.
    fn is_shared(&self, target: &str) -> bool;

    /// Returns whether a background verification should compare a table now.
    fn is_due(&self, table: &VerifiedTable) -> bool;

    /// Gives the source some time to notice the schema changes so far, which its log does not show.
    async fn await_schema_changes(&self);

    /// Reads the source's list of tables again.
    async fn reload_tables(&mut self) -> Result<()>;

    /// Called before a table is read. Returns whether the connectors must catch up first, as during a repair.
    fn begin(&mut self, table: &VerifiedTable) -> bool;

    /// Returns the columns of that table which the source has marked, because it had sent them before their exclusion.
    fn marked_columns(&self, table: &VerifiedTable) -> Vec<String>;

    /// Removes the marks of such columns, whose values an equal table no longer has.
    async fn unmark_columns(&mut self, table: &VerifiedTable, columns: &[String]) -> Result<()>;

    /// Waits until the sink has written what the source table had at the time of the call.
    async fn catch_up(&self, source: &dyn Source, table: &VerifiedTable, topic: &str) -> Result<()>;

    /// Stores the result of a table. `faults` are the kinds of its differences that no setting asks for. There is
    /// no `repair` if it would undo a difference that is intended.
    async fn finish(&mut self, table: &VerifiedTable, faults: &[Difference], repair: Option<&Repair>) -> Result<()>;
}
