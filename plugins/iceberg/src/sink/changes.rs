//! Converts change events with the same schemas to Arrow.

use std::borrow::Cow;
use std::sync::Arc;

use arrow_array::{ArrayRef, RecordBatch};
use connect_api::{ConnectError, SchemaRef, Value};
use connect_change_events::{ChangeEvent, Entry, Fields, InvalidDate, KeyChange, Operation, Placeholder};
use connect_positions::{Failure, FailureKind};
use iceberg::spec::Schema;

use super::key_ranges::KeyRanges;
use super::keys::{Key, hash_rows};
use crate::columns::Encoder;
use crate::error::Error;

/// A batch holds all its omitted values in memory, and they are large.
const OMITTED_VALUES_MAX: usize = 200;

pub(super) struct Event<'a> {
    /// The index among the work's records.
    index: usize,
    pub record: &'a Entry<'a>,
    pub change: ChangeEvent<'a>,
    pub row_schema: Option<&'a SchemaRef>,
}

impl<'a> Event<'a> {
    /// Reads the records at these indexes. Asks for a split where their schemas change.
    pub fn read_all(records: &'a [Entry<'a>], indexes: &[usize]) -> Result<Vec<Event<'a>>, Failure> {
        let mut events: Vec<Event<'a>> = Vec::with_capacity(indexes.len());

        for &index in indexes {
            let Some(event) = Event::read(index, &records[index])? else { continue };

            if events.last().is_some_and(|last| !last.has_same_schemas(&event)) {
                return Err(event.split());
            }
            events.push(event);
        }
        Ok(events)
    }

    fn read(index: usize, record: &'a Entry<'a>) -> Result<Option<Event<'a>>, Failure> {
        let change = record.event().map_err(|error| {
            let message = format!("{}; this sink needs change events with schemas, not unwrapped", error.message());
            Failure::new(FailureKind::BadRecord, ConnectError::data(message))
        })?;
        let Some(change) = change else { return Ok(None) };

        if change.key.is_none() && record.has_key() {
            return Err(blocked("the record key is not a struct; use a key converter that provides schemas"));
        }

        let row_schema = change.after.or(change.before).map(Fields::schema).or_else(|| change.row_schema());
        Ok(Some(Event { index, record, change, row_schema }))
    }

    fn split(&self) -> Failure {
        Failure::new(FailureKind::Split(self.index), ConnectError::retriable("an event needs a batch of its own"))
    }

    pub fn is_definition(&self) -> bool {
        self.change.operation == Operation::Define
    }

    fn has_same_schemas(&self, other: &Event<'_>) -> bool {
        self.is_definition() == other.is_definition()
            && is_same(self.row_schema, other.row_schema)
            && is_same(self.change.key.map(Fields::schema), other.change.key.map(Fields::schema))
    }

    /// A row with a key always replaces any earlier one.
    fn removes_row(&self) -> bool {
        self.change.key.is_some() || matches!(self.change.operation, Operation::Update | Operation::Delete)
    }
}

/// Describes a date of MySQL that no calendar has, and that one of the new rows therefore lacks.
pub(super) fn invalid_date_loss(events: &[Event<'_>]) -> Option<String> {
    events.iter().filter(|event| event.change.after.is_some()).find_map(|event| InvalidDate::loss(event.record))
}

pub(super) fn is_same(one: Option<&SchemaRef>, other: Option<&SchemaRef>) -> bool {
    one.map(Arc::as_ptr) == other.map(Arc::as_ptr) || one == other
}

pub(super) fn blocked(message: impl Into<String>) -> Failure {
    Failure::new(FailureKind::Blocked, ConnectError::retriable(message.into()))
}

fn unstorable(error: Error) -> Failure {
    let mut failure = Failure::new(FailureKind::BadRecord, ConnectError::data(error.message));
    failure.is_unstorable = true;
    failure
}

/// The columns that identify a row: its key, or else all that the source sends.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Identity {
    /// The indexes in a batch with all columns.
    pub columns: Vec<usize>,
    pub field_ids: Vec<i32>,
    pub is_unique: bool,
}

impl Identity {
    pub fn project(&self, batch: &RecordBatch) -> Vec<ArrayRef> {
        self.columns.iter().map(|column| batch.column(*column).clone()).collect()
    }
}

/// What one event does.
#[derive(Clone)]
pub(super) struct Change {
    pub removed: Option<Key>,
    pub adds_row: bool,
    /// Whether its row had the key that the change before it has removed.
    pub is_moved: bool,
    /// The columns whose values the new row lacks.
    pub omitted: Vec<usize>,
}

#[derive(Clone)]
pub(super) struct Changes {
    pub identity: Identity,
    pub list: Vec<Change>,
    /// The added rows, in order.
    pub rows: RecordBatch,
    /// Covers the removed keys.
    pub ranges: KeyRanges,
}

impl Changes {
    /// Takes at least one event. Each changes a row that has `row_schema`.
    pub fn new(
        events: &[Event<'_>],
        row_schema: &SchemaRef,
        schema: &Schema,
        encoder: &Encoder,
        placeholder: &Placeholder,
    ) -> Result<Changes, Failure> {
        let fields = identifying_fields(row_schema, events[0].change.key)?;
        let key_columns = removed_keys(events, &fields, encoder)?;
        let mut keys = hash_rows(&key_columns)?.into_iter();

        let mut list = Vec::with_capacity(events.len());
        let mut rows = Vec::with_capacity(events.len());
        let mut omitted_cells = Vec::new();

        for event in events {
            if omitted_cells.len() >= OMITTED_VALUES_MAX {
                return Err(event.split());
            }

            let ChangeEvent { operation, table, after, .. } = event.change;
            let is_moved = operation == Operation::Create && KeyChange::of(event.record).is_some();

            let has_whole_rows = matches!(table.connector, "mysql" | "mariadb");
            let may_omit = (is_moved || operation == Operation::Update) && !has_whole_rows;
            let omitted = if may_omit { event.change.omitted(placeholder) } else { Cow::default() };

            omitted_cells.extend(omitted.iter().map(|field| (rows.len(), *field)));
            rows.extend(after.map(Fields::values));

            list.push(Change {
                removed: if event.removes_row() { keys.next() } else { None },
                adds_row: after.is_some(),
                is_moved,
                omitted: omitted.iter().map(|field| encoder.column_of(*field)).collect(),
            });
        }

        let columns: Vec<usize> = fields.iter().map(|field| encoder.column_of(*field)).collect();
        let field_ids: Vec<i32> = columns.iter().map(|column| schema.as_struct().fields()[*column].id).collect();
        let ranges = KeyRanges::of(&key_columns, &field_ids);

        Ok(Changes {
            identity: Identity { columns, field_ids, is_unique: events[0].change.key.is_some() },
            list,
            rows: encoder.encode(&rows, &omitted_cells).map_err(unstorable)?,
            ranges,
        })
    }

    pub fn has_omitted_values(&self) -> bool {
        self.list.iter().any(|change| !change.omitted.is_empty())
    }
}

/// Returns positions in the row.
fn identifying_fields(row_schema: &SchemaRef, key: Option<Fields<'_>>) -> Result<Vec<usize>, Failure> {
    let fields = key.map_or(row_schema, Fields::schema).fields();
    if fields.is_empty() {
        return Err(blocked("its events have no columns; exclude the table from the copy"));
    }

    let missing = |name: &str| blocked(format!("its rows lack the key column {name}; do not exclude or rename it"));
    fields.iter().map(|field| Ok(row_schema.field(&field.name).ok_or_else(|| missing(&field.name))?.0)).collect()
}

/// Returns a column for each of `fields`, with a row for each event that removes one.
fn removed_keys(events: &[Event<'_>], fields: &[usize], encoder: &Encoder) -> Result<Vec<ArrayRef>, Failure> {
    let mut keys = Vec::with_capacity(events.len());

    for event in events.iter().filter(|event| event.removes_row()) {
        if let Some((key, row)) = event.change.key.zip(event.change.after) {
            check_key(key, row, fields)?;
        }

        let unidentified = || blocked("a change has neither a key nor its old row; give the source's table a key");
        keys.push(event.change.key.or(event.change.before).ok_or_else(unidentified)?);
    }

    let encode = |(index, field): (usize, &usize)| {
        let values: Vec<&Value> = keys.iter().map(|key| &key.values()[index]).collect();
        encoder.encode_field(*field, &values).map_err(unstorable)
    };
    fields.iter().enumerate().map(encode).collect()
}

/// A later change would not find a row whose values differ from its key.
fn check_key(key: Fields<'_>, row: Fields<'_>, fields: &[usize]) -> Result<(), Failure> {
    for (in_key, field) in key.values().iter().zip(fields) {
        let in_row = &row.values()[*field];

        if in_key != in_row && in_key.to_string() != in_row.to_string() {
            let name = &row.schema().fields()[*field].name;
            return Err(blocked(format!("column {name} differs between key and row; do not mask or transform it")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use connect_api::{
        Record, SchemaAndValue, SchemaBuilder, SinkRecord, Struct, TimestampType, TopicPartition, schema,
    };
    use connect_change_events::EventPart;

    use super::*;

    fn strings(fields: &[(&str, &str)]) -> Struct {
        let add_field = |builder: SchemaBuilder, (name, _): &(&str, &str)| builder.field(*name, schema::STRING.clone());
        let schema = fields.iter().fold(SchemaBuilder::new_struct(), add_field).optional().build();

        Struct::from_values(schema, fields.iter().map(|(_, value)| Value::text(*value)).collect()).unwrap()
    }

    /// `row_field` is `before` or `after`.
    fn event_with_invalid_key(operation: &str, row_field: &str) -> SinkRecord {
        let row = strings(&[("day", "")]);
        let source = strings(&[("connector", "mysql"), ("db", "shop"), ("table", "days")]);

        let envelope = SchemaBuilder::new_struct()
            .name("shop.days.Envelope")
            .field("before", row.schema().clone())
            .field("after", row.schema().clone())
            .field("source", source.schema().clone())
            .field("op", schema::STRING.clone())
            .build();
        let row_in = |field: &str| if field == row_field { row.clone().into() } else { Value::Null };
        let values = vec![row_in("before"), row_in("after"), source.into(), Value::text(operation)];
        let value = Struct::from_values(envelope.clone(), values).unwrap();

        let mut record = Record::new("days", SchemaAndValue::new(envelope, value));
        let date = InvalidDate { part: EventPart::Key, field: "day".to_owned(), text: "2024-02-30".to_owned() };
        record.headers.extend(InvalidDate::header(&[date]));

        let original = TopicPartition::new("days", 0);
        SinkRecord { record, timestamp_type: TimestampType::NoTimestamp, original, original_offset: 0 }
    }

    #[test]
    fn invalid_date_is_a_loss_unless_its_row_is_deleted() {
        let records = [event_with_invalid_key("d", "before"), event_with_invalid_key("c", "after")];
        let records = Entry::all(&records);
        let loss = |indexes: &[usize]| invalid_date_loss(&Event::read_all(&records, indexes).unwrap());

        assert_eq!(loss(&[0]), None);
        assert!(loss(&[0, 1]).unwrap().contains("column day"));
    }
}
