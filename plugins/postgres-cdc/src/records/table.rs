//! Builds a table's change events, each with the row before and after the change.

mod block_rows;

use std::sync::{Arc, OnceLock};

use connect_api::{ByteString, ConnectError, Header, Record, SchemaAndValue, SchemaBuilder, Value};
use connect_capture::envelope::{CREATE, DELETE, Envelope, EventParts, READ, TRUNCATE, UPDATE};
use connect_capture::{BlockTable, ColumnName};
use connect_change_events::generated_columns_header;
use parking_lot::Mutex;

use super::context::RecordContext;
use super::definition::{COLUMN_EXCLUDE_LIST, INCLUDE_UNKNOWN_DATATYPES};
use super::history::Resolution;
use super::row::{ColumnReader, RowReader, column_name};
use super::source::{SnapshotMarker, SourcePosition};
use super::types::TypeCatalog;
use super::{RecordSettings, SharedRecordState, ValueRules};
use crate::{Column, Datum, Relation, ReplicaIdentity};

/// A change to one row, or a truncation.
#[derive(Debug, Clone, Copy)]
pub enum RowChange<'a> {
    /// A row read by a snapshot.
    Read(&'a [Datum]),
    /// An inserted row.
    Insert(&'a [Datum]),
    /// An updated row.
    Update {
        /// The old row or its key, if the server sent it.
        old: Option<&'a [Datum]>,
        /// The new row.
        new: &'a [Datum],
    },
    /// A deleted row, or its key.
    Delete(&'a [Datum]),
    /// The table was truncated.
    Truncate,
}

/// Builds the records for one version of a table. The records share their schemas.
pub struct TableRecordBuilder {
    shared: Arc<SharedRecordState>,
    /// The table's schema and name.
    table: (ByteString, ByteString),
    /// The name as `SCHEMA.TABLE`.
    name: String,
    relation: Arc<Relation>,
    key_positions: Vec<usize>,
    key: Option<RowReader>,
    value: RowReader,
    envelope: Envelope,
    block_table: OnceLock<Arc<BlockTable>>,
    /// The `source` block of the last row that a snapshot has read.
    snapshot_source: Mutex<Option<(SourcePosition, Value)>>,
    /// Whether the server sends all key columns of the old row.
    has_full_old_keys: bool,
    has_named_key: bool,
    omitted_columns: Vec<String>,
    /// The positions of the omitted columns in which a value fails its record.
    unsendable_columns: Vec<usize>,
    doubtful_column: Option<String>,
    /// Builds the records of rows with a null in an enum array, which the regular schema does not allow.
    with_null_elements: Option<Box<TableRecordBuilder>>,
}

/// The events of one change: none, one, or two if the row's key changes.
type ChangeEvents = [Option<EventParts>; 2];

impl TableRecordBuilder {
    pub(super) fn new(
        shared: Arc<SharedRecordState>,
        relation: &Relation,
        types: &TypeCatalog,
    ) -> connect_api::Result<TableRecordBuilder> {
        let allows_null_elements = false;
        let mut records = TableRecordBuilder::build(shared.clone(), relation, types, allows_null_elements)?;
        if records.readers().any(RowReader::has_enum_arrays) {
            let allows_null_elements = true;
            records.with_null_elements =
                Some(Box::new(TableRecordBuilder::build(shared, relation, types, allows_null_elements)?));
        }
        Ok(records)
    }

    fn build(
        shared: Arc<SharedRecordState>,
        relation: &Relation,
        types: &TypeCatalog,
        allows_null_elements: bool,
    ) -> connect_api::Result<TableRecordBuilder> {
        let settings = &shared.settings;
        let table = format!("{}.{}", relation.schema, relation.name);
        let topic = settings.topics.for_table(&relation.schema, &relation.name);
        let named_struct =
            |part: &str| SchemaBuilder::new_struct().name(settings.schema_names.schema(&format!("{topic}.{part}")));

        let Resolution { origins, doubtful_column } = shared.history.lock().resolve(&settings.rules, relation);

        let may_omit =
            |column: &Column| shared.omitted_types.lock().as_ref().is_none_or(|it| it.contains(&column.type_oid));
        let (mut columns, mut omitted_columns, mut unsendable_columns) = (vec![], vec![], vec![]);
        for (position, column) in relation.columns.iter().enumerate() {
            let name = ColumnName { origins: origins.get(position), ..column_name(&table, column) };
            let is_derived = shared.history.lock().is_derived(&settings.rules, relation.id, &column.name);

            if settings.rules.includes(name) && !is_derived {
                let is_in_key = false;
                match ColumnReader::new(settings, types, name, (position, column), is_in_key, allows_null_elements)? {
                    Some(reader) => columns.push(reader),
                    None if may_omit(column) => omitted_columns.push(column.name.clone()),
                    None => unsendable_columns.push(position),
                }
            }
        }
        let value = RowReader::new(&table, named_struct("Value").optional(), columns)?;

        let (mut key_columns, mut has_full_old_keys) = (vec![], true);
        let has_named_key = !named_key_positions(settings, &table, relation).is_empty();
        let key_positions = key_positions(settings, &table, relation);
        for &position in &key_positions {
            let column = &relation.columns[position];
            let is_in_key = true;
            key_columns.extend(ColumnReader::new(
                settings,
                types,
                column_name(&table, column),
                (position, column),
                is_in_key,
                allows_null_elements,
            )?);
            has_full_old_keys &= column.is_key || relation.identity == ReplicaIdentity::Full;
        }
        let key =
            if key_columns.is_empty() { None } else { Some(RowReader::new(&table, named_struct("Key"), key_columns)?) };

        // A tombstone with a partial key could delete a different row.
        let has_tombstones = settings.emits_tombstones && has_full_old_keys;
        let envelope = Envelope::new(&shared.format, &topic, named_struct("Envelope"), value.schema(), has_tombstones);

        Ok(TableRecordBuilder {
            table: (relation.schema.as_str().into(), relation.name.as_str().into()),
            name: table,
            relation: Arc::new(relation.clone()),
            key_positions,
            key,
            value,
            envelope,
            block_table: OnceLock::new(),
            snapshot_source: Mutex::default(),
            has_full_old_keys,
            has_named_key,
            omitted_columns,
            unsendable_columns,
            doubtful_column,
            with_null_elements: None,
            shared,
        })
    }

    fn readers(&self) -> impl Iterator<Item = &RowReader> {
        self.key.iter().chain([&self.value])
    }

    fn has_null_element(&self, change: RowChange<'_>) -> bool {
        let rows = match change {
            RowChange::Read(row) | RowChange::Insert(row) | RowChange::Delete(row) => [Some(row), None],
            RowChange::Update { old, new } => [old, Some(new)],
            RowChange::Truncate => [None, None],
        };
        rows.into_iter().flatten().any(|row| self.readers().any(|reader| reader.has_null_element(row)))
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn topic(&self) -> &str {
        self.envelope.topic()
    }

    pub(crate) fn relation(&self) -> &Arc<Relation> {
        &self.relation
    }

    pub(crate) fn key_positions(&self) -> &[usize] {
        &self.key_positions
    }

    /// Returns the columns that the records have.
    pub(crate) fn column_names(&self) -> impl Iterator<Item = &str> {
        self.value.columns().iter().map(|reader| reader.column.as_str())
    }

    /// Describes the settings that determine the values in the records.
    /// Returns the schema that has a field for each of [`Self::column_names`].
    pub(crate) fn row_schema(&self) -> &connect_api::SchemaRef {
        self.value.schema()
    }

    pub(crate) fn value_rules(&self) -> ValueRules {
        ValueRules::new(&self.shared.settings, self.value.columns())
    }

    /// Returns whether the default in a column's schema is this value, which is in PostgreSQL's text format.
    pub(crate) fn has_default(&self, column: &str, text: Option<&str>) -> bool {
        self.value.columns().iter().any(|reader| reader.column == column && reader.has_default(text))
    }

    /// Returns a column that is null in this row, and whose schema has a default.
    pub(crate) fn null_with_default(&self, row: &[Datum]) -> Option<&str> {
        self.value.columns().iter().find(|reader| reader.is_null_with_default(row)).map(|reader| reader.column.as_str())
    }

    /// Returns a column whose value is not intact in the record that was appended for this row.
    pub(crate) fn lossy_column(&self, row: &[Datum]) -> Option<&str> {
        match self.value.columns().iter().find(|reader| reader.has_lost_value(row)) {
            Some(reader) => Some(reader.column.as_str()),
            None => self.with_null_elements.as_ref()?.lossy_column(row),
        }
    }

    /// Returns the column at this position of a row and whether its type has a placeholder, if the records have it.
    pub(crate) fn placeholder_of(&self, position: usize) -> Option<(&str, bool)> {
        let reader = self.value.columns().iter().find(|reader| reader.index == position)?;

        Some((&reader.column, reader.has_placeholder()))
    }

    /// Returns the columns that are omitted because their types are unknown.
    pub fn omitted_columns(&self) -> &[String] {
        &self.omitted_columns
    }

    /// See [`Resolution::doubtful_column`].
    pub(crate) fn doubtful_column(&self) -> Option<&str> {
        self.doubtful_column.as_deref()
    }

    /// Returns whether delete events have the complete key. They do not if the server sends only some of the key
    /// columns.
    pub fn has_full_old_keys(&self) -> bool {
        self.has_full_old_keys
    }

    /// Returns whether the two rows of an update have different keys.
    pub(crate) fn changes_key(&self, old: &[Datum], new: &[Datum]) -> bool {
        let mut values = self.key_positions.iter().map(|position| (old.get(*position), new.get(*position)));

        values.any(|(old, new)| new != old && new != Some(&Datum::Unchanged))
    }

    pub(crate) fn has_null_in_key(&self, row: &[Datum]) -> bool {
        self.key_positions.iter().any(|position| row.get(*position) == Some(&Datum::Null))
    }

    /// Returns whether the key comes from `message.key.columns`.
    pub fn has_named_key(&self) -> bool {
        self.has_named_key
    }

    /// Returns whether the key is the table's primary key, and so is unique and never null.
    pub(crate) fn is_keyed_by_primary_key(&self) -> bool {
        let mut details = self.relation.columns.iter().filter_map(|column| column.details.as_ref());

        !self.has_named_key && details.any(|details| details.primary_key_position.is_some())
    }

    /// Returns an enum label in the row that did not exist when the table was described. The server sends no
    /// notification when a label is added.
    pub fn unknown_enum_label<'a>(&self, row: &'a [Datum]) -> Option<&'a str> {
        self.value.unknown_enum_label(row)
    }

    /// Appends the records of a change and returns the number of events, not counting tombstones. A key change produces
    /// two events: a delete and a create.
    ///
    /// Only the last of these records may carry the offset after the change. If an earlier record carried it, a crash
    /// after that record would lose the remaining ones.
    pub fn append(
        &self,
        out: &mut Vec<Record>,
        change: RowChange<'_>,
        context: &RecordContext<'_>,
    ) -> connect_api::Result<usize> {
        if let Some(records) = self.with_null_elements.as_ref().filter(|_| self.has_null_element(change)) {
            return records.append(out, change, context);
        }
        if let RowChange::Read(row) | RowChange::Insert(row) | RowChange::Update { new: row, .. } = change {
            self.reject_unsendable_values(row)?;
        }

        let events = match change {
            RowChange::Read(row) => single_event(self.event(READ, row)?),
            RowChange::Insert(row) => single_event(self.event(CREATE, row)?),
            RowChange::Update { old: None, new } => single_event(self.event(UPDATE, new)?),
            RowChange::Update { old: Some(old), new } => self.update(old, new)?,
            RowChange::Delete(row) => {
                single_event(EventParts::new(DELETE, self.key(row, None)?, self.value.read(row, None)?, Value::Null))
            }
            RowChange::Truncate => {
                single_event(EventParts::new(TRUNCATE, SchemaAndValue::NULL, Value::Null, Value::Null))
            }
        };
        let mut count = 0;
        for mut event in events.into_iter().flatten() {
            event.headers.extend(self.literal_header(change, &event.after));
            self.push(out, event, context, count)?;
            count += 1;
        }
        Ok(count)
    }

    #[inline]
    fn reject_unsendable_values(&self, row: &[Datum]) -> connect_api::Result<()> {
        let has_value = |position: &&usize| row.get(**position).is_some_and(|datum| *datum != Datum::Null);
        let Some(position) = self.unsendable_columns.iter().find(has_value) else { return Ok(()) };

        let ColumnName { table, name, type_name, .. } = column_name(&self.name, &self.relation.columns[*position]);
        let error = ConnectError::data(format!(
            "the column {name} of the table {table} has the type {type_name}, which has no format in events. Set \
             {INCLUDE_UNKNOWN_DATATYPES}=true to send unknown types as bytes, set it to false to omit them, or add the \
             column to {COLUMN_EXCLUDE_LIST}"
        ));
        Err(error.with_setting(INCLUDE_UNKNOWN_DATATYPES))
    }

    /// Appends an event that has no row, and only tells consumers the table's schema, key and unsent columns.
    pub(crate) fn append_definition(
        &self,
        out: &mut Vec<Record>,
        generated_columns: &[String],
        context: &RecordContext<'_>,
    ) -> connect_api::Result<()> {
        let mut event = EventParts::definition(self.key.as_ref().map(RowReader::schema));
        event.headers.extend(generated_columns_header(generated_columns));

        self.push(out, event, context, 0)
    }

    fn literal_header(&self, change: RowChange<'_>, after: &Value) -> Option<Header> {
        let settings = &self.shared.settings;

        match (change, after) {
            (RowChange::Update { old, new }, Value::Struct(row)) if settings.is_exact => {
                settings.placeholder_forms.literal_header(row, |field| self.value.columns()[field].is_omitted(new, old))
            }
            _ => None,
        }
    }

    /// Builds an event without a `before` row.
    fn event(&self, operation: &'static str, row: &[Datum]) -> connect_api::Result<EventParts> {
        Ok(EventParts::new(operation, self.key(row, None)?, Value::Null, self.value.read(row, None)?))
    }

    fn update(&self, old: &[Datum], new: &[Datum]) -> connect_api::Result<ChangeEvents> {
        let (before, after) = (self.value.read(old, None)?, self.value.read(new, Some(old))?);
        if self.shared.settings.skips_unchanged && before == after {
            return Ok([None, None]);
        }
        let (old_key, new_key) = (self.key(old, None)?, self.key(new, Some(old))?);
        if !self.has_full_old_keys || old_key.value == new_key.value {
            return Ok(single_event(EventParts::new(UPDATE, new_key, before, after)));
        }
        Ok(EventParts::key_change(old_key, new_key, before, after).map(Some))
    }

    fn key(&self, row: &[Datum], before: Option<&[Datum]>) -> connect_api::Result<SchemaAndValue> {
        let Some(key) = &self.key else { return Ok(SchemaAndValue::NULL) };
        let value = key.read(row, before)?;

        // A unique index allows many rows with NULL, and consumers would take those for one row.
        let has_null = matches!(&value, Value::Struct(fields) if fields.values().iter().any(Value::is_null));
        if has_null && self.shared.settings.omits_null_keys && !self.has_named_key {
            return Ok(SchemaAndValue::NULL);
        }
        Ok(SchemaAndValue::new(key.schema().clone(), value))
    }

    /// The rows of a snapshot share their block, so that converters need to serialize it only once.
    fn source_block(&self, position: &SourcePosition) -> connect_api::Result<Value> {
        let (schema, table) = &self.table;
        let build = || self.shared.source.block(position, schema, table);
        if position.snapshot == SnapshotMarker::Streamed {
            return build();
        }

        let mut cached = self.snapshot_source.lock();
        if let Some((_, block)) = cached.as_ref().filter(|(known, _)| known == position) {
            return Ok(block.clone());
        }

        let block = build()?;
        *cached = Some((position.clone(), block.clone()));
        Ok(block)
    }

    /// Appends an event and its tombstone, if any. `earlier_events` is the number of earlier events from the same
    /// change.
    fn push(
        &self,
        out: &mut Vec<Record>,
        event: EventParts,
        context: &RecordContext<'_>,
        earlier_events: usize,
    ) -> connect_api::Result<()> {
        let source = self.source_block(context.position)?;
        let transaction = context.transaction_block(&self.shared.format.transaction, earlier_events)?;

        self.envelope.push(out, event, source, transaction, || context.now)
    }
}

fn single_event(event: EventParts) -> ChangeEvents {
    [Some(event), None]
}

fn named_key_positions(settings: &RecordSettings, table: &str, relation: &Relation) -> Vec<usize> {
    let names: Vec<ColumnName<'_>> = relation.columns.iter().map(|column| column_name(table, column)).collect();

    settings.rules.key_columns(&names)
}

/// Returns the positions of the record key columns: those in `message.key.columns`, or else the primary key, or else
/// the replica identity.
pub(super) fn key_positions(settings: &RecordSettings, table: &str, relation: &Relation) -> Vec<usize> {
    let positions = named_key_positions(settings, table, relation);
    if !positions.is_empty() {
        return positions;
    }
    let columns = relation.columns.iter().enumerate();
    let primary_key = columns
        .clone()
        .filter_map(|(position, column)| Some((column.details.as_ref()?.primary_key_position?, position)));
    let mut primary_key: Vec<(usize, usize)> = primary_key.collect();
    primary_key.sort_unstable();
    if !primary_key.is_empty() {
        return primary_key.into_iter().map(|(_, position)| position).collect();
    }
    // With REPLICA IDENTITY FULL, every column is flagged as a key, so the flags do not define a record key.
    let has_key = relation.identity != ReplicaIdentity::Full;
    columns.filter(|(_, column)| has_key && column.is_key).map(|(position, _)| position).collect()
}
