//! Holds the rows of a `put` in record order. Each row refers to its record, which keeps the values, and has a target:
//! the table and columns to which the row is written.

use std::ops::Range;
use std::sync::Arc;

use connect_api::{SinkRecord, Value};
use connect_change_events::Entry;
use connect_sql::TableName;

use super::layout::KafkaCoordinates;
use super::targets::SinkTarget;

/// The records of a `put` that were converted to rows, and their targets.
pub(super) struct BatchRows {
    rows: Vec<RowRef>,
    /// Each run of consecutive rows with the same target, as the target and the run's end index. A row whose key
    /// changes is a run of its own.
    target_runs: Vec<(Arc<SinkTarget>, usize)>,
}

#[derive(Clone)]
struct RowRef {
    /// The index of the record in the `put`.
    record_index: usize,
    kafka_coordinates: Option<Box<KafkaCoordinates>>,
    /// Whether the table is not expected to have the row yet.
    is_new: bool,
}

impl BatchRows {
    pub fn with_capacity(records: usize) -> Self {
        BatchRows { rows: Vec::with_capacity(records), target_runs: Vec::new() }
    }

    pub fn push(&mut self, index: usize, record: &SinkRecord, target: &Arc<SinkTarget>) {
        self.push_change(index, record, target, false);
    }

    pub fn push_change(&mut self, index: usize, record: &SinkRecord, target: &Arc<SinkTarget>, is_new: bool) {
        self.rows.push(RowRef {
            record_index: index,
            kafka_coordinates: target.layout.kafka_coordinates(record).map(Box::new),
            is_new,
        });
        let end = self.rows.len();
        match self.target_runs.last_mut() {
            Some((last, last_end)) if Arc::ptr_eq(last, target) && !target.change.moves_row => *last_end = end,
            _ => self.target_runs.push((target.clone(), end)),
        }
    }

    /// Appends a run of rows from another batch, which have the same target.
    pub fn push_run(&mut self, batch: Batch<'_>, rows: &[usize]) {
        let Some(first) = rows.first() else { return };

        self.rows.extend(rows.iter().map(|row| batch.rows.rows[*row].clone()));
        self.target_runs.push((batch.shared_target(*first).clone(), self.rows.len()));
    }

    pub fn is_new(&self, row: usize) -> bool {
        self.rows[row].is_new
    }

    pub fn len(&self) -> usize {
        self.rows.len()
    }

    pub fn record_index(&self, row: usize) -> usize {
        self.rows[row].record_index
    }

    pub fn tables(&self) -> impl Iterator<Item = &TableName> {
        self.target_runs.iter().map(|(target, _)| &target.table)
    }

    fn target_and_run_end(&self, row: usize) -> &(Arc<SinkTarget>, usize) {
        &self.target_runs[self.target_runs.partition_point(|(_, end)| *end <= row)]
    }
}

/// Rows together with the records that hold their values.
#[derive(Clone, Copy)]
pub(super) struct Batch<'a> {
    pub rows: &'a BatchRows,
    /// All records of the `put`. Each row of a block counts as one.
    pub records: &'a [Entry<'a>],
}

impl<'a> Batch<'a> {
    /// Returns the record that a row was built from.
    pub fn record(self, row: usize) -> &'a Entry<'a> {
        &self.records[self.rows.rows[row].record_index]
    }

    pub fn target(self, row: usize) -> &'a SinkTarget {
        self.shared_target(row)
    }

    pub fn shared_target(self, row: usize) -> &'a Arc<SinkTarget> {
        let (target, _) = self.rows.target_and_run_end(row);
        target
    }

    /// Returns the values of a run of rows with the same target, in row-major order.
    pub fn values(self, run: Range<usize>) -> Vec<&'a Value> {
        let layout = &self.target(run.start).layout;
        let mut values = Vec::with_capacity(run.len() * layout.fields.len());
        for row in &self.rows.rows[run] {
            values.extend(layout.entry_row(&self.records[row.record_index], row.kafka_coordinates.as_deref()));
        }
        values
    }

    /// Splits `rows` into runs of at most `max_rows` consecutive rows that can share a statement. Rows are never
    /// reordered, because order matters for rows with the same key and for foreign keys.
    pub fn runs(self, rows: Range<usize>, max_rows: usize) -> Vec<Range<usize>> {
        let (mut runs, mut start) = (Vec::new(), rows.start);
        while start < rows.end {
            let (_, run_end) = self.rows.target_and_run_end(start);
            let end = (*run_end).min(rows.end).min(start.saturating_add(max_rows.max(1)));
            runs.push(start..end);
            start = end;
        }
        runs
    }
}

#[cfg(test)]
mod tests {
    use connect_api::testing::sink_records;
    use connect_api::{TopicPartition, schema};

    use super::super::layout::{KeyMode, RecordMapping, RecordSchemas, RowLayout};
    use super::*;

    fn target(table: &str, key_mode: KeyMode) -> Arc<SinkTarget> {
        let mapping = RecordMapping {
            key_mode,
            key_names: vec!["id".to_owned()],
            included_fields: vec![],
            delete_enabled: true,
            nulls: Default::default(),
            string_column: "text".to_owned(),
            epoch_fields: Default::default(),
        };
        let schemas = RecordSchemas { key: Some(&schema::INT32), value: Some(&schema::STRING) };
        let layout = RowLayout::new(&mapping, schemas).unwrap();
        Arc::new(SinkTarget {
            table: TableName::new(None, table),
            layout,
            is_delete: false,
            change: Default::default(),
        })
    }

    #[test]
    fn consecutive_rows_with_same_target_form_a_run() {
        let (a, b) = (target("a", KeyMode::None), target("b", KeyMode::Kafka));
        let records = sink_records(&TopicPartition::new("letters", 7), 10, ["0", "1", "no row", "3", "4", "5"]);
        let mut rows = BatchRows::with_capacity(records.len());
        for (index, target) in [(0, &a), (1, &a), (3, &a), (4, &b), (5, &a)] {
            rows.push(index, &records[index], target);
        }
        let entries = Entry::all(&records);
        let batch = Batch { rows: &rows, records: &entries };
        assert_eq!(batch.runs(0..5, 100), [0..3, 3..4, 4..5]);
        assert_eq!(batch.runs(1..4, 100), [1..3, 3..4]);
        assert_eq!(batch.runs(0..5, 2), [0..2, 2..3, 3..4, 4..5]);
        assert_eq!((batch.record(3).original_offset, batch.target(3)), (14, &*b));
        assert_eq!(batch.values(1..3), [&Value::text("1"), &Value::text("3")]);
        let kafka_coordinates = [Value::text("letters"), Value::Int32(7), Value::Int64(14), Value::text("4")];
        assert_eq!(batch.values(3..4), kafka_coordinates.iter().collect::<Vec<_>>());
    }
}
