//! Opens and closes the redb database of the embedded backend, commits effects (state changes) to it and reads rows
//! from it. A row is a stored batch of records from one partition.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;
use redb::{Database, ReadableDatabase, ReadableTable};

use super::disk::{BoxedStorage, Disk};
use super::meta::{Effect, Meta};
use super::tables::{ROWS, StoreError, StoreResult, corrupt, create_tables, last_commit, load, write};
use super::wire::{Row, decode_header};
use crate::{BackendError, Result};

/// Size of redb's page cache. Half of it is used for pages that have not been written yet.
pub(super) const CACHE_BYTES: usize = 32 << 20;
/// Disk space that is kept free so that deletions can still be written.
const RESERVED_BYTES: u64 = 4 << 20;

/// The metadata of a row, without its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RowInfo {
    pub base: i64,
    /// The offset after its last record.
    pub next_offset: i64,
    pub max_timestamp: i64,
    pub bytes: u64,
}

/// The database. Any thread may read, but only one thread may commit.
#[derive(Debug)]
pub(super) struct Store {
    disk: Box<dyn Disk>,
    /// `None` after an I/O error, until the database is reopened.
    database: RwLock<Option<Database>>,
    /// How many times the database has been reopened. Updated under the `database` lock.
    reopen_count: AtomicU64,
    cluster_id: u64,
    /// The number of the last commit known to be on disk. Commits are numbered consecutively.
    last_commit_number: AtomicU64,
}

impl Store {
    /// Opens or creates the store and loads its metadata.
    pub(super) fn open(disk: Box<dyn Disk>) -> Result<(Store, Meta)> {
        let (database, reopen_count, last_commit_number) = (RwLock::new(None), AtomicU64::new(0), AtomicU64::new(0));
        let mut store = Store { disk, database, reopen_count, cluster_id: 0, last_commit_number };
        let opened = store.open_database().and_then(|database| {
            store.cluster_id = create_tables(&database)?;
            *store.last_commit_number.get_mut() = last_commit(&database)?;
            let meta = load(&database)?;
            *store.database.get_mut() = Some(database);
            Ok(meta)
        });
        let meta = opened.map_err(|error| store.with_context("cannot be opened", &error))?;
        Ok((store, meta))
    }

    fn open_database(&self) -> StoreResult<Database> {
        let file = self.disk.open().map_err(|error| StoreError::Other(error.to_string()))?;
        Ok(Database::builder().set_cache_size(CACHE_BYTES).create_with_backend(BoxedStorage(file))?)
    }

    /// Returns the cluster ID that was generated when the store was created.
    pub(super) fn cluster_id(&self) -> String {
        format!("embedded-{:016x}", self.cluster_id)
    }

    pub(super) fn path(&self) -> &std::path::Path {
        self.disk.path()
    }

    fn retriable_error(&self, problem: &str, error: &dyn std::fmt::Display) -> BackendError {
        BackendError::Retriable(format!("store {} {problem}: {error}", self.disk.path().display()))
    }

    /// Adds context to a store error. Corruption and an unsupported layout are not retriable; all other errors are.
    fn with_context(&self, problem: &str, error: &StoreError) -> BackendError {
        match error {
            StoreError::Corrupt { .. } | StoreError::Layout(_) => {
                BackendError::Rejected(format!("store {} {problem}: {error}", self.disk.path().display()))
            }
            error => self.retriable_error(problem, error),
        }
    }

    /// Writes the effects in one transaction and returns once they are durable. `meta` is the state after the effects.
    /// On error, either all or none of them are stored, and [`Store::reopen`] reports which.
    pub(super) fn commit(&self, effects: &[Effect], meta: &Meta) -> Result<()> {
        let commit_number = self.last_commit_number.load(Ordering::Relaxed) + 1;
        let database = self.database.read();
        let Some(open) = database.as_ref() else { return Err(self.closed_error()) };
        let written = write(open, effects, meta, commit_number);
        drop(database);
        match written {
            Ok(()) => self.last_commit_number.store(commit_number, Ordering::Relaxed),
            Err(error) => {
                // redb is unusable after an I/O error. Committed data is available again once the store is reopened.
                self.close();
                return Err(self.retriable_error("cannot be written", &error));
            }
        }
        Ok(())
    }

    /// Checks that there is space for `row_bytes`, either on the disk or in freed pages of the file. This is checked in
    /// advance because recovering from a partial write requires reading the whole file.
    pub(super) fn check_disk_space(&self, row_bytes: usize, meta: &Meta) -> Result<()> {
        if row_bytes == 0 {
            return Ok(());
        }
        let or_retriable = |result: std::io::Result<u64>| {
            result.map_err(|error| self.retriable_error("cannot determine its available disk space", &error))
        };
        // Allow twice the size, because redb rounds each allocation up to a power of two and also copies the parent
        // pages in its B-tree.
        let needed = 2 * row_bytes as u64 + RESERVED_BYTES;
        let free = or_retriable(self.disk.free_bytes())?;
        if free >= needed {
            return Ok(());
        }
        let partitions = meta.topics.values().flat_map(|topic| &topic.partitions);
        let stored_bytes =
            partitions.map(|partition| partition.bytes).sum::<u64>() + meta.deleted.values().sum::<u64>();
        // Estimate the used part of the file with the same factor. The rest consists of freed pages.
        let used = 2 * stored_bytes;
        if or_retriable(self.disk.file_bytes())?.saturating_sub(used) >= needed {
            return Ok(());
        }
        let problem = format!("cannot grow: {free} bytes are free on disk but {needed} are needed");
        let reason =
            "No space left on device; free disk space, or limit topic sizes with retention.ms or retention.bytes";
        Err(self.retriable_error(&problem, &reason))
    }

    /// Reopens the store if an I/O error closed it. Returns whether the failed commit was stored anyway.
    pub(super) fn reopen(&self) -> Result<bool> {
        let mut database = self.database.write();
        if database.is_some() {
            return Ok(false);
        }
        let opened = self.open_database().and_then(|open| Ok((last_commit(&open)?, open)));
        let (stored_commit, open) = opened.map_err(|error| self.retriable_error("cannot be reopened", &error))?;
        *database = Some(open);
        self.reopen_count.fetch_add(1, Ordering::Relaxed);
        Ok(stored_commit > self.last_commit_number.swap(stored_commit, Ordering::Relaxed))
    }

    pub(super) fn is_open(&self) -> bool {
        self.database.read().is_some()
    }

    fn closed_error(&self) -> BackendError {
        self.retriable_error("is closed", &"an I/O error occurred; it will be reopened shortly")
    }

    /// Closes the file. Unless an error occurred, redb records a clean shutdown, so the next open does not have to
    /// check the whole file.
    pub(super) fn close(&self) {
        *self.database.write() = None;
    }

    /// Runs a read. An I/O error closes the store, as it does for a commit, because redb keeps failing until it is
    /// reopened.
    fn read<T>(&self, read: impl FnOnce(&Database) -> StoreResult<T>) -> Result<T> {
        let database = self.database.read();
        let Some(open) = database.as_ref() else { return Err(self.closed_error()) };
        let (result, reopen_count) = (read(open), self.reopen_count.load(Ordering::Relaxed));
        drop(database);
        result.map_err(|error| {
            if error.is_io_error() {
                let mut database = self.database.write();
                // Do not close a database that has been reopened in the meantime.
                database.take_if(|_| self.reopen_count.load(Ordering::Relaxed) == reopen_count);
            }
            self.with_context("cannot be read", &error)
        })
    }

    /// Returns about `max_bytes` of the rows that cover offsets `from..to`, and at least one row if any exists.
    pub(super) fn rows(&self, topic_id: u64, partition: i32, from: i64, to: i64, max_bytes: usize) -> Result<Vec<Row>> {
        self.read(|database| {
            let table = database.begin_read()?.open_table(ROWS)?;
            // The preceding row may contain `from`.
            let preceding =
                table.range((topic_id, partition, i64::MIN)..(topic_id, partition, from))?.next_back().transpose()?;
            let following = table.range((topic_id, partition, from)..(topic_id, partition, to))?;
            let (mut rows, mut bytes) = (Vec::new(), 0);
            for entry in preceding.into_iter().map(Ok).chain(following) {
                let (key, value) = entry?;
                let (_, _, base) = key.value();
                let describe_row = || format!("the row of topic {topic_id}, partition {partition}, at offset {base}");
                let header = decode_header(value.value()).map_err(corrupt(describe_row()))?;
                if base.saturating_add(i64::from(header.last_delta)) < from {
                    continue;
                }
                let row = Row::parse(base, Bytes::copy_from_slice(value.value())).map_err(corrupt(describe_row()))?;
                bytes += row.bytes.len();
                rows.push(row);
                if bytes >= max_bytes {
                    break;
                }
            }
            Ok(rows)
        })
    }

    /// Returns the metadata of up to `max` rows whose base offset is in `from..to`.
    pub(super) fn row_infos(
        &self,
        topic_id: u64,
        partition: i32,
        from: i64,
        to: i64,
        max: usize,
    ) -> Result<Vec<RowInfo>> {
        self.read(|database| {
            let table = database.begin_read()?.open_table(ROWS)?;
            let range = table.range((topic_id, partition, from)..(topic_id, partition, to))?;
            let to_row_info = |entry: std::result::Result<(redb::AccessGuard<_>, redb::AccessGuard<&[u8]>), _>| {
                let (key, value) = entry?;
                let (_, _, base): (u64, i32, i64) = key.value();
                let describe_row = || format!("the row of topic {topic_id}, partition {partition}, at offset {base}");
                let header = decode_header(value.value()).map_err(corrupt(describe_row()))?;
                let next_offset = base.saturating_add(i64::from(header.last_delta) + 1);
                let bytes = value.value().len() as u64;
                Ok(RowInfo { base, next_offset, max_timestamp: header.max_timestamp, bytes })
            };
            range.take(max).map(to_row_info).collect()
        })
    }

    /// Returns the partition and base offset of up to `max` remaining rows of a deleted topic, and their total size.
    pub(super) fn remaining_rows(&self, topic_id: u64, max: usize) -> Result<(Vec<(i32, i64)>, u64)> {
        self.read(|database| {
            let table = database.begin_read()?.open_table(ROWS)?;
            let (mut rows, mut bytes) = (Vec::new(), 0);
            for entry in table.range((topic_id, i32::MIN, i64::MIN)..(topic_id + 1, i32::MIN, i64::MIN))?.take(max) {
                let (key, value) = entry?;
                let (_, partition, base) = key.value();
                rows.push((partition, base));
                bytes += value.value().len() as u64;
            }
            Ok((rows, bytes))
        })
    }
}
