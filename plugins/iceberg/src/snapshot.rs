//! Turns an edited list of a table's files into a snapshot.
//!
//! In the sink's snapshots, a data file has at most one delete file, which applies to no other data file.

pub(crate) mod manifests;
mod prepared;
mod request;
pub(crate) mod summary;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::mem::take;
use std::sync::Arc;

use futures_util::future::try_join_all;
use iceberg::spec::{DataFile, Operation, SchemaRef, TableMetadata, TableProperties};
use roaring::RoaringTreemap;
use tokio::time::Instant;
use uuid::Uuid;

use self::manifests::Manifests;
use self::prepared::{Parent, PreparedCommit};
pub(crate) use self::prepared::{PendingCommit, TRUSTED_AGE};
use self::request::Request;
use crate::catalog::{Catalog, Table};
use crate::columns::Evolution;
use crate::error::{Error, Result};
use crate::files::{Deletes, Files};

/// A data file up to this size is rewritten instead of getting a delete file, which would slow down each scan.
const SMALL_FILE_BYTES: u64 = 256 << 10;

/// The default of `write.target-file-size-bytes`. Iceberg's 512 MiB would delay a table's changes during a rewrite.
const TARGET_FILE_BYTES: u64 = 64 << 20;

const CONCURRENT_DELETE_FILES: usize = 4;

/// A data file with its deleted rows.
#[derive(Clone)]
pub(crate) struct LiveFile {
    pub data: DataFile,
    /// The positions of the rows whose deletion is not committed yet.
    pub removed: RoaringTreemap,
    pub deletes: Arc<Deletes>,
    /// Whether the file is in no snapshot yet.
    is_new: bool,
}

impl LiveFile {
    /// Wraps a file that no snapshot has ever contained. Expiry relies on that.
    pub fn new(data: DataFile) -> LiveFile {
        LiveFile { data, removed: RoaringTreemap::new(), deletes: Arc::default(), is_new: true }
    }
}

/// The next snapshot of a table. It starts with the files of the current one.
pub(crate) struct Edit {
    /// The oldest file comes first.
    pub files: Vec<LiveFile>,
    pub schema: Option<SchemaRef>,
    pub properties: HashMap<String, String>,
    pub removed_properties: Vec<String>,
    pub summary: HashMap<String, String>,
    table: Table,
    manifests: Manifests,
    /// New files that were rewritten before they entered a snapshot.
    superseded: Vec<String>,
    is_compaction: bool,
}

impl Edit {
    pub async fn load(table: &Table) -> Result<Edit> {
        let manifests = Manifests::load(table).await?;

        Ok(Edit {
            files: manifests.live_files(),
            schema: None,
            properties: HashMap::new(),
            removed_properties: Vec::new(),
            summary: HashMap::new(),
            table: Table { storage: table.storage.tracking_writes(), ..table.clone() },
            manifests,
            superseded: Vec::new(),
            is_compaction: false,
        })
    }

    /// Converts all files to the schema of `evolution`, and makes that the table's schema.
    pub async fn rewrite_all(&mut self, evolution: &Evolution) -> Result<()> {
        self.rewrite(&(0..self.files.len()).collect(), Some(evolution)).await?;
        self.schema = Some(evolution.schema.clone());

        Ok(())
    }

    /// Rewrites the files with the given indexes, and marks the snapshot as changing no rows.
    pub async fn compact(&mut self, indexes: &HashSet<usize>) -> Result<()> {
        self.is_compaction = true;

        self.rewrite(indexes, None).await
    }

    /// Adds one snapshot, on the condition that the table's snapshot and schema have not changed. A caller that tries
    /// again needs a [`PendingCommit`].
    pub async fn commit(self, catalog: &dyn Catalog) -> Result<Table> {
        let table = self.table.clone();

        self.prepare().await?.send(catalog, &table).await
    }

    /// Writes the snapshot's remaining files. After an error, none of the edit's files are left.
    async fn prepare(mut self) -> Result<PreparedCommit> {
        let written = match self.store_deletes().await {
            Ok(()) => self.write_snapshot().await,
            Err(error) => Err(error),
        };

        match written {
            Ok(commit) => Ok(commit),
            Err(error) => Err(self.abort(error).await),
        }
    }

    /// Deletes the files that this edit has written. It cannot be used afterwards.
    async fn abort(&self, error: Error) -> Error {
        self.table.storage.delete_written().await;
        error
    }

    pub fn current_schema(&self) -> &SchemaRef {
        self.schema.as_ref().unwrap_or(self.table.metadata.current_schema())
    }

    /// Applies the removed positions, through a new delete file or a rewrite.
    async fn store_deletes(&mut self) -> Result<()> {
        let files = Files::new(&self.table, self.current_schema().clone())?;
        let is_copy_on_write = is_copy_on_write(&self.table.metadata);
        let mut to_rewrite = HashSet::new();
        let mut to_mask = Vec::new();

        for (index, file) in self.files.iter_mut().enumerate() {
            if file.removed.is_empty() && file.deletes.count().is_some() {
                continue;
            }

            file.removed = files.deleted_positions(file).await?;
            file.deletes = Arc::default();
            if file.removed.is_empty() {
                continue;
            }

            if is_copy_on_write || is_wholly_removed(file) || file.data.file_size_in_bytes() <= SMALL_FILE_BYTES {
                to_rewrite.insert(index);
            } else {
                to_mask.push(file);
            }
        }

        for chunk in to_mask.chunks_mut(CONCURRENT_DELETE_FILES) {
            try_join_all(chunk.iter_mut().map(|file| write_delete_file(&files, file))).await?;
        }

        self.rewrite(&to_rewrite, None).await
    }

    /// Replaces some files with ones that lack their deleted rows. It merges neighbours, which keeps the ranges of
    /// sequential keys narrow.
    async fn rewrite(&mut self, indexes: &HashSet<usize>, evolution: Option<&Evolution>) -> Result<()> {
        let files = Files::new(&self.table, self.current_schema().clone())?;
        let target_bytes = target_file_bytes(&self.table.metadata)?;

        let chosen = self.files.iter().enumerate().filter(|(index, _)| indexes.contains(index));
        let groups = group(chosen.map(|(_, file)| file).filter(|file| !is_wholly_removed(file)), target_bytes);

        let mut outputs = Vec::new();
        for inputs in groups {
            match files.rewrite(&inputs, evolution).await {
                Ok(output) => outputs.extend(output.map(LiveFile::new)),
                Err(error) => return Err(self.abort(error).await),
            }
        }

        for (index, file) in take(&mut self.files).into_iter().enumerate() {
            if !indexes.contains(&index) {
                self.files.push(file);
            } else if file.is_new {
                self.superseded.push(file.data.file_path().to_owned());
            }
        }
        self.files.extend(outputs);

        Ok(())
    }

    async fn write_snapshot(&self) -> Result<PreparedCommit> {
        self.table.check_writable()?;

        let metadata = &self.table.metadata;
        let (high, low) = Uuid::now_v7().as_u64_pair();
        let snapshot_id = ((high ^ low) >> 1) as i64;

        // Manifests state the ID of their schema.
        let numbered_schema = Request::new(metadata).set_schema(self.current_schema())?;

        let difference = self.manifests.difference(&self.files);
        let manifest_list = self.manifests.write(&self.table, &numbered_schema, snapshot_id, &difference).await?;

        let mut summary = summary::summarize(metadata, &difference);
        summary.additional_properties.extend(self.summary.clone());
        if self.is_compaction {
            summary.operation = Operation::Replace;
        }

        Ok(PreparedCommit {
            parent: Parent::of(metadata),
            snapshot_id,
            manifest_list,
            summary,
            schema: self.current_schema().clone(),
            properties: self.properties.clone(),
            removed_properties: self.removed_properties.clone(),
            storage: self.table.storage.clone(),
            superseded: self.superseded.clone(),
            prepared_at: Instant::now(),
        })
    }
}

async fn write_delete_file(files: &Files, file: &mut LiveFile) -> Result<()> {
    let delete_file = files.write_deletes(file.data.file_path(), &take(&mut file.removed)).await?;
    file.deletes = Deletes::new(Vec::from_iter(delete_file.map(Arc::new)));

    Ok(())
}

fn is_wholly_removed(file: &LiveFile) -> bool {
    file.removed.len() == file.data.record_count()
}

/// Splits `files` into runs of at most `target_bytes`. A larger file is a run of its own.
fn group<'a>(files: impl Iterator<Item = &'a LiveFile>, target_bytes: u64) -> Vec<Vec<LiveFile>> {
    let mut groups: Vec<Vec<LiveFile>> = Vec::new();
    let mut bytes = 0;

    for file in files {
        bytes += file.data.file_size_in_bytes();

        match groups.last_mut() {
            Some(group) if bytes <= target_bytes => group.push(file.clone()),
            _ => {
                groups.push(vec![file.clone()]);
                bytes = file.data.file_size_in_bytes();
            }
        }
    }

    groups
}

pub(crate) fn is_copy_on_write(metadata: &TableMetadata) -> bool {
    metadata.properties().get("write.delete.mode").is_some_and(|mode| mode.eq_ignore_ascii_case("copy-on-write"))
}

/// Returns the size up to which files are merged.
pub(crate) fn target_file_bytes(metadata: &TableMetadata) -> Result<u64> {
    if !metadata.properties().contains_key(TableProperties::PROPERTY_WRITE_TARGET_FILE_SIZE_BYTES) {
        return Ok(TARGET_FILE_BYTES);
    }

    Ok(metadata.table_properties().write_target_file_size_bytes()? as u64)
}
