//! Reorders mixed inserts, updates and deletes of a table in replicate mode, so that they need at most four statements.
//!
//! No row is dropped, because a row that is deleted later may still make its key column wider.

use std::collections::HashMap;
use std::ops::Range;
use std::ptr;

use connect_api::SchemaType;
use connect_sql::write::SortKey;

use super::batch::{Batch, BatchRows};
use super::layout::ColumnField;
use super::targets::SinkTarget;

/// The number of new rows from which a plain insert is worth a statement, and the risk of a conflict.
pub(super) const NEW_ROWS_MIN: usize = 100;

/// Returns the rows in an order that has the same result and longer runs.
pub(super) fn regroup(batch: Batch<'_>, rows: Range<usize>) -> BatchRows {
    let mut grouped = BatchRows::with_capacity(rows.len());
    let runs = batch.runs(rows, usize::MAX);

    let mut rest = &runs[..];
    while !rest.is_empty() {
        let (stretch, later) = rest.split_at(stretch_len(batch, rest));

        for group in groups(batch, stretch) {
            grouped.push_run(batch, &group);
        }
        rest = later;
    }
    grouped
}

/// Counts the leading runs that alternate between one target for upserts and one for deletes.
fn stretch_len(batch: Batch<'_>, runs: &[Range<usize>]) -> usize {
    let [first, second, ..] = runs else { return 1 };
    let one = batch.target(first.start);
    let other = batch.target(second.start);

    let is_pair = one.is_delete != other.is_delete && one.table == other.table && key(one) == key(other);
    if !(is_pair && can_move(one) && can_move(other)) {
        return 1;
    }

    let targets = runs.iter().map(|run| batch.target(run.start));
    targets.take_while(|target| ptr::eq(*target, one) || ptr::eq(*target, other)).count()
}

fn key(target: &SinkTarget) -> &[ColumnField] {
    &target.layout.fields[..target.layout.key_count()]
}

fn can_move(target: &SinkTarget) -> bool {
    let change = &target.change;
    let is_plain = change.omitted.is_empty() && !change.moves_row && !change.is_definition;
    let is_nested = |field: &ColumnField| {
        matches!(field.schema.schema_type(), SchemaType::Struct(_) | SchemaType::Array(_) | SchemaType::Map(..))
    };

    is_plain && !key(target).is_empty() && !key(target).iter().any(is_nested)
}

/// Splits runs into the rows that are deleted later, the deletes, the other upserts, and the new rows.
fn groups(batch: Batch<'_>, runs: &[Range<usize>]) -> Vec<Vec<usize>> {
    let rows = runs[0].start..runs[runs.len() - 1].end;
    let target = batch.target(rows.start);

    let new_count = rows.clone().filter(|row| batch.rows.is_new(*row)).count();
    let separates_new = new_count >= NEW_ROWS_MIN && new_count < rows.len();
    if runs.len() == 1 && !(separates_new && can_move(target)) {
        return vec![rows.collect()];
    }

    let key_values = |row: usize| batch.record(row).key_values();
    let keys: Vec<SortKey<'_>> = rows.clone().flat_map(key_values).map(SortKey::new).collect();
    let mut keys = keys.chunks(key(target).len()).rev();

    // For each key of the later rows, whether one of them deletes it.
    let mut later = HashMap::with_capacity(rows.len());
    let [mut doomed, mut deletes, mut upserts, mut inserts] = [const { Vec::new() }; 4];

    for run in runs.iter().rev() {
        let is_delete = batch.target(run.start).is_delete;

        for (row, key) in run.clone().rev().zip(&mut keys) {
            let mut is_last = true;
            let is_deleted = later.entry(key).and_modify(|_| is_last = false).or_insert(false);
            *is_deleted |= is_delete;

            match *is_deleted {
                true if is_delete => deletes.push(row),
                true => doomed.push(row),
                false if is_last && separates_new && batch.rows.is_new(row) => inserts.push(row),
                false => upserts.push(row),
            }
        }
    }

    let mut groups = vec![doomed, deletes, upserts, inserts];
    groups.iter_mut().for_each(|group| group.reverse());
    groups
}
