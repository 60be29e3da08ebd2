//! Builds a table's change events.

mod block_rows;

use std::sync::{Arc, OnceLock};

use connect_api::{ConnectError, Record, Result, SchemaAndValue, SchemaBuilder, SchemaRef, Struct, Value};
use connect_capture::envelope::{CREATE, DELETE, Envelope, EventParts, READ, TRUNCATE, UPDATE};
use connect_capture::{BlockTable, SkippedOperations, now_nanos};
use connect_change_events::shape::ColumnShape;
use connect_change_events::{EventPart, InvalidDate, TableShape};

use super::RecordFactory;
use super::column::{RuledColumn, SentColumn, SentField, stable_hash, zero_value};
use super::integers::narrow;
use super::source::SourceBlocks;
use crate::log::Origin;
use crate::table::{Change, Row, TableDefinition};

/// Builds the records for one definition of a table. The records share their schemas.
pub(crate) struct TableRecords {
    table: TableDefinition,
    columns: Vec<SentColumn>,
    /// Whether the rules leave rows as they are.
    is_plain: bool,
    /// The columns whose integers get Debezium's types.
    narrowed: Vec<usize>,
    key_schema: Option<SchemaRef>,
    row_schema: SchemaRef,
    envelope: Envelope,
    source: SourceBlocks,
    block_table: OnceLock<Arc<BlockTable>>,
    skipped: SkippedOperations,
    skips_unchanged: bool,
    lists_invalid_dates: bool,
    /// The field of each column of the key.
    key_fields: Vec<String>,
}

impl TableRecords {
    pub(super) fn new(
        factory: &RecordFactory,
        table: &TableDefinition,
        defaults: &[(usize, Value)],
    ) -> Result<TableRecords> {
        let settings = &factory.settings;
        let topic = factory.topic(&table.name);
        let named = |part| SchemaBuilder::new_struct().name(settings.schema_names.schema(&format!("{topic}.{part}")));
        let invalid = |error: ConnectError| {
            let name = &table.name;
            ConnectError::config(format!("cannot build a schema for {name}: {error}. Exclude or rename the column"))
        };

        let is_narrowed = |index: &usize| settings.integers.schema(&table.columns[*index].column_type).is_some();
        let default = |index: usize| {
            let mut value = defaults.iter().find(|(column, _)| *column == index)?.1.clone();
            if is_narrowed(&index) {
                narrow(&mut value);
            }
            Some(value)
        };

        let ruled: Vec<RuledColumn<'_>> = factory.ruled_columns(table).collect();
        let included = ruled.iter().enumerate().filter(|(_, column)| column.is_included);
        let columns = included.map(|(index, column)| column.to_sent(index, settings.field_names, default(index)));
        let columns: Vec<SentColumn> = columns.collect::<Result<_>>().map_err(invalid)?;

        let row_schema = columns.iter().fold(named("Value"), |row, it| row.field(&*it.field, it.schema.clone()));
        let row_schema = row_schema.optional().try_build().map_err(invalid)?;

        // The rules do not apply to keys, because different rows would then share one.
        let key_columns = table.key.iter().map(|index| &ruled[*index]);
        let key_schema = key_columns
            .fold(named("Key"), |key, it| key.field(settings.field_names.field(&it.column.name), it.schema.clone()));
        let key_schema = (!table.key.is_empty()).then_some(key_schema.try_build().map_err(invalid)?);

        let has_tombstones = settings.emits_tombstones && key_schema.is_some();

        Ok(TableRecords {
            table: table.clone(),
            is_plain: columns.len() == ruled.len()
                && columns.iter().all(|it| !it.is_changed && it.schema.fields().is_empty()),
            columns,
            narrowed: (0..table.columns.len()).filter(is_narrowed).collect(),
            envelope: Envelope::new(&factory.envelope, &topic, named("Envelope"), &row_schema, has_tombstones),
            key_schema,
            row_schema,
            source: SourceBlocks::new(factory.source.clone(), &table.name),
            block_table: OnceLock::new(),
            skipped: factory.skipped.clone(),
            skips_unchanged: settings.skips_unchanged,
            lists_invalid_dates: settings.lists_invalid_dates,
            key_fields: table.key.iter().map(|index| settings.field_names.field(&table.columns[*index].name)).collect(),
        })
    }

    pub fn columns(&self) -> &[SentColumn] {
        &self.columns
    }

    pub fn fields(&self) -> Vec<SentField> {
        self.columns.iter().map(SentColumn::to_field).collect()
    }

    /// Returns the indexes that the sent columns have in the table's definition.
    pub fn sent_columns(&self) -> impl Iterator<Item = usize> + Clone {
        self.columns.iter().map(|column| column.index)
    }

    pub fn lists_invalid_dates(&self) -> bool {
        self.lists_invalid_dates
    }

    /// Returns a column whose value the consumers of a row may lose.
    pub fn lossy_column(&self, row: &Row) -> Option<usize> {
        let is_lost = |index: &usize| {
            let Some(column) = self.columns.iter().find(|column| column.index == *index) else { return false };

            !self.lists_invalid_dates || column.is_changed || row.invalid_date(*index).is_none()
        };

        row.lossy_columns.iter().copied().find(is_lost)
    }

    /// Appends the records of a change, unless the settings skip it. A key change becomes a delete and a create.
    pub fn append(&self, change: Change, origin: &Origin, out: &mut Vec<Record>) -> Result<()> {
        let event = match change {
            Change::Read(row) => {
                let event = self.event(READ, EventPart::After, row)?;
                return self.envelope.push(out, event, self.source.for_read(origin)?, Value::Null, now_nanos);
            }
            Change::Absent(mut row) => {
                // `ExtractNewRecordState` would take a delete without an old row for a truncation.
                for (value, column) in row.values.iter_mut().zip(&self.table.columns) {
                    if value.is_null() && !column.is_optional() {
                        *value = zero_value(&column.schema().build());
                    }
                }

                let event = self.event(DELETE, EventPart::Before, row)?;
                return self.push(event, self.source.for_read(origin)?, out);
            }
            Change::Update { before, after } => return self.append_update(before, after, origin, out),
            Change::Insert(row) => self.event(CREATE, EventPart::After, row)?,
            Change::Delete(row) => self.event(DELETE, EventPart::Before, row)?,
            Change::Truncate => EventParts::new(TRUNCATE, SchemaAndValue::NULL, Value::Null, Value::Null),
        };

        self.push(event, self.source.for_change(origin)?, out)
    }

    /// Builds an event that has no row, and only tells consumers the table's schema and key.
    pub fn definition(&self, origin: &Origin) -> Result<Record> {
        let event = EventParts::definition(self.key_schema.as_ref());

        self.envelope.wrap(event, self.source.for_definition(origin)?, Value::Null, now_nanos)
    }

    pub fn shape(&self, id: &str) -> TableShape {
        let key = self.table.key.iter().map(|index| self.table.columns[*index].name.clone()).collect();
        let mut shape = TableShape { id: id.to_owned(), key, ..TableShape::default() };
        let mut remaining = self.columns.iter().peekable();

        for (index, column) in self.table.columns.iter().enumerate() {
            let sent = remaining.next_if(|sent| sent.index == index);
            let is_key = self.table.key.contains(&index);
            if sent.is_none() && !is_key {
                continue;
            }

            shape.columns.push(ColumnShape {
                number: Some((stable_hash(&column.name) >> 1) as i32),
                name: column.name.clone(),
                sql_type: sent.is_none_or(|sent| !sent.is_changed).then(|| column.column_type.sql()),
                is_nullable: column.is_optional() && !is_key,
                generation: None,
            });
        }
        shape
    }

    /// Builds an event whose only row is `part`.
    #[inline]
    fn event(&self, operation: &'static str, part: EventPart, row: Row) -> Result<EventParts> {
        let dates = self.invalid_dates(&row, part);
        let key = self.key(&row)?;
        let row = self.row(row)?;

        let mut event = match part {
            EventPart::Before => EventParts::new(operation, key, row, Value::Null),
            _ => EventParts::new(operation, key, Value::Null, row),
        };
        event.headers.extend(InvalidDate::header(&dates));
        Ok(event)
    }

    /// Returns the dates to list for a row and its key. Excluded and masked columns stay hidden.
    fn invalid_dates(&self, row: &Row, part: EventPart) -> Vec<InvalidDate> {
        if !self.lists_invalid_dates || row.invalid_dates.is_empty() {
            return Vec::new();
        }

        let in_key = self.table.key.iter().zip(&self.key_fields).map(|(index, field)| (EventPart::Key, *index, field));
        let in_row = self.columns.iter().filter(|it| !it.is_changed).map(|it| (part, it.index, &it.field));

        let listed = |(part, index, field): (EventPart, usize, &String)| {
            Some(InvalidDate { part, text: row.invalid_date(index)?.to_string(), field: field.clone() })
        };
        in_key.chain(in_row).filter_map(listed).collect()
    }

    fn append_update(&self, before: Row, after: Row, origin: &Origin, out: &mut Vec<Record>) -> Result<()> {
        let mut old_dates = self.invalid_dates(&before, EventPart::Before);
        let mut new_dates = self.invalid_dates(&after, EventPart::After);

        let has_new_date = |index: usize| self.lists_invalid_dates && !before.has_same_value(&after, index);
        let is_new = |index: &usize| before.values.get(*index) != after.values.get(*index) || has_new_date(*index);
        let has_new_key = self.table.key.iter().any(is_new);
        let may_skip = self.skips_unchanged && !self.columns.iter().any(|it| !it.is_changed && has_new_date(it.index));

        let old_key = has_new_key.then(|| self.key(&before)).transpose()?;
        let key = self.key(&after)?;

        let (before, after) = (self.row(before)?, self.row(after)?);
        let source = self.source.for_change(origin)?;

        match old_key {
            Some(old_key) => {
                let [mut deletion, mut creation] = EventParts::key_change(old_key, key, before, after);
                deletion.headers.extend(InvalidDate::header(&old_dates));
                creation.headers.extend(InvalidDate::header(&new_dates));

                self.push(deletion, source.clone(), out)?;
                self.push(creation, source, out)
            }
            None if may_skip && before == after => Ok(()),
            None => {
                old_dates.retain(|date| date.part != EventPart::Key);
                new_dates.append(&mut old_dates);

                let mut event = EventParts::new(UPDATE, key, before, after);
                event.headers.extend(InvalidDate::header(&new_dates));
                self.push(event, source, out)
            }
        }
    }

    fn push(&self, event: EventParts, source: Value, out: &mut Vec<Record>) -> Result<()> {
        if self.skipped.has(event.operation) {
            return Ok(());
        }

        self.envelope.push(out, event, source, Value::Null, now_nanos)
    }

    fn key(&self, row: &Row) -> Result<SchemaAndValue> {
        let Some(schema) = &self.key_schema else { return Ok(SchemaAndValue::NULL) };
        let value = |index: &usize| {
            let mut value = row.values[*index].clone();
            if self.narrowed.contains(index) {
                narrow(&mut value);
            }
            value
        };
        let values = self.table.key.iter().map(value).collect();

        Ok(SchemaAndValue::new(schema.clone(), self.to_struct(schema, values)?))
    }

    fn row(&self, row: Row) -> Result<Value> {
        let mut values = row.values;
        self.narrowed.iter().for_each(|index| narrow(&mut values[*index]));

        if !self.is_plain {
            // A field never comes after its column, so the values can move in place.
            for (field, column) in self.columns.iter().enumerate() {
                let value = std::mem::take(&mut values[column.index]);

                values[field] = column.apply(value).map_err(|reason| {
                    ConnectError::data(format!("cannot mask {}.{}: {reason}", self.table.name, column.field))
                })?;
            }
            values.truncate(self.columns.len());
        }

        self.to_struct(&self.row_schema, values)
    }

    fn to_struct(&self, schema: &SchemaRef, values: Vec<Value>) -> Result<Value> {
        Struct::from_values(schema.clone(), values).map(Value::from).map_err(|error| {
            ConnectError::data(format!("a row of {} does not match its definition", self.table.name)).caused_by(error)
        })
    }
}
