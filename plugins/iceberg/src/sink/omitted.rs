//! Takes the large values that updates omit from the earlier versions of their rows.

use std::collections::BTreeMap;

use arrow_array::{Array, RecordBatch, UInt32Array};
use arrow_select::interleave::interleave;
use arrow_select::take::take_record_batch;
use futures_util::TryStreamExt;

use super::changes::{Change, Changes, Identity};
use super::draft::Draft;
use super::keys::{Key, KeyMap, hash_rows};
use crate::error::Result;
use crate::files::Files;
use crate::snapshot::LiveFile;

/// The index of a batch, and of a row in it. Batch 0 has the rows to fill.
type Place = (usize, usize);

/// Returns the changes with the values that were found. The other values remain omitted.
pub(super) async fn fill(changes: &Changes, draft: &Draft, published: &[LiveFile], files: &Files) -> Result<Changes> {
    let earlier_keys = earlier_keys(&changes.list, draft.last_removed);
    let wanted = earlier_keys.iter().flatten().filter(|key| !draft.incomplete.contains_key(key));

    let mut search = Search {
        identity: &changes.identity,
        wanted: wanted.map(|key| (*key, ())).collect(),
        found: KeyMap::default(),
        batches: vec![changes.rows.clone()],
    };

    // The latest version is wanted, even if a change of its key has just removed it.
    for batch in draft.batches.iter().rev() {
        search.visit_batch(batch)?;
    }

    // The former key of a moved row is among the draft's if an earlier batch has removed it.
    let continues_move = changes.list.first().is_some_and(|change| change.is_moved);
    let mut candidates: Vec<&LiveFile> = draft.files.iter().rev().map(|it| &it.file).chain(published).collect();
    candidates.retain(|it| changes.ranges.overlaps(&it.data) || (continues_move && draft.ranges.overlaps(&it.data)));

    for file in candidates {
        search.visit_file(file, files).await?;
    }

    copy_values(changes.clone(), &earlier_keys, search.found, &search.batches)
}

/// Returns the key of the row's earlier version, for each change that omits values.
fn earlier_keys(changes: &[Change], mut last_removed: Option<Key>) -> Vec<Option<Key>> {
    let earlier_key = |change: &Change| {
        let previous = std::mem::replace(&mut last_removed, change.removed);
        let key = if change.is_moved { previous } else { change.removed };

        key.filter(|_| !change.omitted.is_empty())
    };

    changes.iter().map(earlier_key).collect()
}

fn copy_values(
    mut changes: Changes,
    earlier_keys: &[Option<Key>],
    mut latest: KeyMap<Place>,
    batches: &[RecordBatch],
) -> Result<Changes> {
    let own_places = || (0..batches[0].num_rows()).map(|row| (0, row)).collect();
    let mut origins: BTreeMap<usize, Vec<Place>> = BTreeMap::new();

    let additions = changes.list.iter_mut().zip(earlier_keys).filter(|(change, _)| change.adds_row);
    for (row, (change, earlier_key)) in additions.enumerate() {
        if let Some(&(batch, earlier_row)) = earlier_key.and_then(|key| latest.get(&key)) {
            for column in change.omitted.drain(..) {
                let places = origins.entry(column).or_insert_with(own_places);
                places[row] = if batch == 0 { places[earlier_row] } else { (batch, earlier_row) };
            }
        }

        match change.removed {
            Some(key) if change.omitted.is_empty() => latest.insert(key, (0, row)),
            Some(key) => latest.remove(&key),
            None => None,
        };
    }

    let mut columns = changes.rows.columns().to_vec();
    for (column, places) in origins {
        let arrays: Vec<&dyn Array> = batches.iter().map(|batch| batch.column(column).as_ref()).collect();
        columns[column] = interleave(&arrays, &places)?;
    }

    changes.rows = RecordBatch::try_new(changes.rows.schema(), columns)?;
    Ok(changes)
}

struct Search<'a> {
    identity: &'a Identity,
    wanted: KeyMap<()>,
    found: KeyMap<Place>,
    batches: Vec<RecordBatch>,
}

impl Search<'_> {
    fn visit_batch(&mut self, batch: &RecordBatch) -> Result<()> {
        let mut rows = Vec::new();

        for (row, key) in hash_rows(&self.identity.project(batch))?.into_iter().enumerate().rev() {
            if self.wanted.remove(&key).is_some() {
                self.found.insert(key, (self.batches.len(), rows.len()));
                rows.push(row as u32);
            }
        }

        if !rows.is_empty() {
            self.batches.push(take_record_batch(batch, &UInt32Array::from(rows))?);
        }
        Ok(())
    }

    async fn visit_file(&mut self, file: &LiveFile, files: &Files) -> Result<()> {
        if self.wanted.is_empty() || !self.has_wanted_key(file, files).await? {
            return Ok(());
        }

        let field_ids: Vec<i32> = files.schema().as_struct().fields().iter().map(|field| field.id).collect();
        let mut stream = files.read(file, &field_ids).await?;

        while let Some(rows) = stream.try_next().await?.filter(|_| !self.wanted.is_empty()) {
            self.visit_batch(&rows.batch)?;
        }
        Ok(())
    }

    async fn has_wanted_key(&self, file: &LiveFile, files: &Files) -> Result<bool> {
        let mut stream = files.read(file, &self.identity.field_ids).await?;

        while let Some(rows) = stream.try_next().await? {
            if hash_rows(rows.batch.columns())?.iter().any(|key| self.wanted.contains_key(key)) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
