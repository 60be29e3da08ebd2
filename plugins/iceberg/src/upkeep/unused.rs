//! Deletes files that no snapshot needs. If a manifest cannot be read, it deletes nothing.

use std::collections::{HashMap, HashSet};

use futures_util::future::try_join_all;
use iceberg::spec::SnapshotRef;

use super::{DAY_MS, is_gc_enabled, reload};
use crate::catalog::{Catalog, Table};
use crate::error::Result;
use crate::files::{Layout, file_name};
use crate::snapshot::manifests::{CONCURRENT_READS, read_entries, read_list};

/// A younger file may belong to a commit in progress on another worker.
const ORPHAN_AGE_MS: i64 = 3 * DAY_MS;

/// Paths by file name. Names are compared because engines spell a location differently, such as `s3:` and `s3a:`.
type Candidates = HashMap<String, String>;

/// Deletes the files that only the `expired` snapshots used. `table` is the result of the commit that removed them.
pub(super) async fn delete_expired(table: &Table, expired: &[SnapshotRef]) -> Result<()> {
    let metadata = &table.metadata;
    let layout = Layout::new(metadata)?;

    let mut candidates = Candidates::new();
    let mut seen = HashSet::new();
    for snapshots in expired.chunks(CONCURRENT_READS) {
        for path in used_paths(table, snapshots, &mut seen).await? {
            candidates.insert(file_name(&path).to_owned(), path);
        }
    }

    // The sink adds only new files. If its snapshot is newer than all expired ones, it can therefore use a candidate
    // only if its parent does. Usually, that leaves one snapshot to read.
    let last_expired = expired.iter().map(|snapshot| snapshot.sequence_number()).max();
    let is_covered_by_parent = |snapshot: &SnapshotRef| {
        layout.is_own(snapshot.manifest_list())
            && Some(snapshot.sequence_number()) > last_expired
            && snapshot.parent_snapshot_id().is_some_and(|parent| metadata.snapshot_by_id(parent).is_some())
    };
    let retained = metadata.snapshots().filter(|snapshot| !is_covered_by_parent(snapshot)).cloned().collect();

    delete_unless_used(table, candidates, retained).await
}

/// Deletes the sink's old files that are in no snapshot. Lost drafts and failed commits leave such files.
pub(super) async fn delete_orphans(catalog: &dyn Catalog, table: &Table, now_ms: i64) -> Result<()> {
    if !is_gc_enabled(&table.metadata) {
        return Ok(());
    }

    let layout = Layout::new(&table.metadata)?;
    let mut candidates = Candidates::new();
    for directory in [&layout.data_directory, &layout.metadata_directory] {
        for file in table.storage.list_if_allowed(directory).await? {
            if layout.is_own(&file.path) && now_ms - file.modified > ORPHAN_AGE_MS {
                candidates.insert(file_name(&file.path).to_owned(), file.path);
            }
        }
    }
    if candidates.is_empty() {
        return Ok(());
    }

    // The snapshots must be newer than the listing.
    let table = reload(catalog, table).await?;
    let retained = table.metadata.snapshots().cloned().collect();

    delete_unless_used(&table, candidates, retained).await
}

async fn delete_unless_used(table: &Table, mut candidates: Candidates, mut retained: Vec<SnapshotRef>) -> Result<()> {
    if !is_gc_enabled(&table.metadata) {
        return Ok(());
    }

    // The candidates are old, so the oldest snapshots are the most likely to end the search.
    retained.sort_by_key(|snapshot| snapshot.sequence_number());

    let mut seen = HashSet::new();
    for snapshots in retained.chunks(CONCURRENT_READS) {
        for path in used_paths(table, snapshots, &mut seen).await? {
            candidates.remove(file_name(&path));
        }
        if candidates.is_empty() {
            return Ok(());
        }
    }

    let paths: Vec<String> = candidates.into_values().collect();
    table.storage.delete(&paths).await
}

/// Returns the paths of all files that `snapshots` use. It skips the manifests in `seen`, and adds the others to it.
async fn used_paths(table: &Table, snapshots: &[SnapshotRef], seen: &mut HashSet<String>) -> Result<Vec<String>> {
    let mut manifests = try_join_all(snapshots.iter().map(|snapshot| read_list(table, snapshot))).await?.concat();
    manifests.retain(|manifest| seen.insert(manifest.manifest_path.clone()));

    let mut paths: Vec<String> = snapshots.iter().map(|snapshot| snapshot.manifest_list().to_owned()).collect();
    paths.extend(manifests.iter().map(|manifest| manifest.manifest_path.clone()));

    for chunk in manifests.chunks(CONCURRENT_READS) {
        let entries = try_join_all(chunk.iter().map(|manifest| read_entries(table, manifest))).await?;
        paths.extend(entries.iter().flatten().map(|entry| entry.file.file_path().to_owned()));
    }

    Ok(paths)
}
