//! Collects the changes of a table until they are published. A method that fails leaves the draft as it was.

use arrow_array::{BooleanArray, RecordBatch};
use arrow_select::filter::filter_record_batch;
use futures_util::TryStreamExt;

use super::changes::{Changes, Identity};
use super::key_ranges::KeyRanges;
use super::keys::{Key, KeyMap, Matcher, Removals, hash_rows};
use crate::error::Result;
use crate::files::Files;
use crate::snapshot::LiveFile;

#[derive(Default)]
pub(super) struct Draft {
    /// Whether it removes all published rows.
    pub replaces_rows: bool,
    identity: Identity,
    removals: Removals,
    /// Covers the removed keys.
    pub ranges: KeyRanges,
    /// The number of the last row. See [`Removals`].
    last_row: u64,
    /// The latest rows, which have no file yet.
    pub batches: Vec<RecordBatch>,
    pub batch_bytes: usize,
    pub files: Vec<DraftFile>,
    /// The keys whose rows lack an omitted value.
    pub incomplete: KeyMap<()>,
    /// The key that the last change has removed, while its row can still be found.
    pub last_removed: Option<Key>,
    /// Whether it may remove rows that the source has yet to send.
    pub may_miss_rows: bool,
}

#[derive(Clone)]
pub(super) struct DraftFile {
    pub file: LiveFile,
    /// Stands for the numbers of all its rows, because earlier removals were applied before it was written.
    last_row: u64,
    /// Whether it may have a key that has been removed since.
    needs_scan: bool,
}

impl DraftFile {
    fn new(file: LiveFile, last_row: u64) -> DraftFile {
        DraftFile { file, last_row, needs_scan: false }
    }
}

impl Draft {
    pub fn replacing() -> Draft {
        Draft { replaces_rows: true, ..Draft::default() }
    }

    pub fn has_rows(&self) -> bool {
        self.last_row > 0
    }

    pub fn key_bytes(&self) -> usize {
        self.removals.bytes() + self.ranges.bytes()
    }

    /// Returns false if it has changes that identify rows by other columns.
    pub fn accepts(&self, changes: &Changes) -> bool {
        self.ranges.is_empty() || self.identity == changes.identity
    }

    pub fn add(&mut self, changes: Changes) {
        self.identity = changes.identity;

        for draft_file in &mut self.files {
            draft_file.needs_scan |= changes.ranges.overlaps(&draft_file.file.data);
        }
        self.ranges.extend(changes.ranges);

        for change in changes.list {
            if let Some(key) = change.removed {
                self.removals.add(key, self.identity.is_unique, self.last_row);

                let was_complete = self.incomplete.remove(&key).is_none();
                self.last_removed = was_complete.then_some(key);

                if !change.omitted.is_empty() {
                    self.incomplete.insert(key, ());
                }
            }

            self.last_row += u64::from(change.adds_row);
        }

        if changes.rows.num_rows() > 0 {
            self.batch_bytes += changes.rows.get_array_memory_size();
            self.batches.push(changes.rows);
        }
    }

    /// Moves the rows from memory to data files, except those that later changes have removed.
    pub async fn spill(&mut self, files: &Files) -> Result<()> {
        let mut matcher = self.removals.matcher();
        let mut first_row = self.last_row + 1 - self.batches.iter().map(|batch| batch.num_rows() as u64).sum::<u64>();
        let mut kept = Vec::new();

        for batch in &self.batches {
            let keys = hash_rows(&self.identity.project(batch))?;
            let stays: Vec<bool> = (first_row..).zip(keys).map(|(row, key)| !matcher.removes(key, row)).collect();

            kept.push(filter_record_batch(batch, &BooleanArray::from(stays))?);
            first_row += batch.num_rows() as u64;

            tokio::task::consume_budget().await;
        }

        for data in files.write(&kept).await? {
            self.files.push(DraftFile::new(LiveFile::new(data), self.last_row));
        }

        let remaining = matcher.remaining;
        self.removals.keep(remaining);

        self.batches = Vec::new();
        self.batch_bytes = 0;
        self.last_removed = None;
        Ok(())
    }

    /// Turns the table's published files into those that it has with this spilled draft. Returns whether a table
    /// without a key lacks a row that it should have had.
    pub async fn apply_to(&self, published: &mut Vec<LiveFile>, files: &Files) -> Result<bool> {
        let mut matcher = self.removals.matcher();

        if self.replaces_rows {
            published.clear();
        }

        for file in published.iter_mut() {
            if self.ranges.overlaps(&file.data) {
                self.remove_rows(file, 0, files, &mut matcher).await?;
            }
        }

        for DraftFile { mut file, last_row, needs_scan } in self.files.iter().cloned() {
            if needs_scan {
                self.remove_rows(&mut file, last_row, files, &mut matcher).await?;
            }
            published.push(file);
        }
        Ok(!self.may_miss_rows && matcher.has_missed_rows())
    }

    /// Frees the memory of a spilled draft that replaces all rows, and so has no published files to scan.
    pub async fn release_keys(&mut self, files: &Files) -> Result<()> {
        let mut resolved = Vec::new();
        self.apply_to(&mut resolved, files).await?;

        self.files = resolved.into_iter().map(|file| DraftFile::new(file, 0)).collect();
        self.removals = Removals::default();
        self.ranges = KeyRanges::default();
        Ok(())
    }

    async fn remove_rows(&self, file: &mut LiveFile, row: u64, files: &Files, matcher: &mut Matcher<'_>) -> Result<()> {
        let mut stream = files.read(file, &self.identity.field_ids).await?;
        while let Some(rows) = stream.try_next().await? {
            let keys = hash_rows(rows.batch.columns())?;
            let removed = rows.positions.into_iter().zip(keys).filter(|(_, key)| matcher.removes(*key, row));

            file.removed.extend(removed.map(|(position, _)| position));
        }
        Ok(())
    }
}
