//! Expires the snapshots that no branch or tag retains.
//!
//! A snapshot's age counts from the commit that replaced it. Otherwise, the first change to a table that was idle for
//! long would delete the files under running queries. Branches and tags themselves never expire here.

use std::collections::{HashMap, HashSet};

use iceberg::spec::{
    SnapshotRef, SnapshotReference, SnapshotRetention, TableMetadata, TableMetadataRef, TableProperties,
};
use iceberg::util::snapshot::ancestors_of;
use iceberg::{TableRequirement, TableUpdate};
use serde::Deserialize;

use super::{DAY_MS, is_gc_enabled, unused};
use crate::catalog::{Catalog, Table};
use crate::error::{Error, Result};

/// The most snapshots that one commit expires.
pub(super) const BATCH_SNAPSHOTS: usize = 200;

/// Without a configured age, a branch keeps one day, but at most this many snapshots. Every commit and every query
/// processes all of them.
const DEFAULT_SNAPSHOTS_MAX: usize = 2000;

/// Also limits the metadata of those snapshots, because some catalogs reject more than 1 MB. Up to half a batch is added
/// between two expiries.
pub(crate) const HISTORY_BYTES_PROPERTY: &str = "connect.history.max-bytes";

/// The JSON of a snapshot without its path and summary, and of its entry in the snapshot log.
const SNAPSHOT_OVERHEAD_BYTES: usize = 260;

const INTERVAL_MS_MIN: i64 = 5000;

type References = HashMap<String, SnapshotReference>;

/// Returns the time between two expiries.
pub(super) fn interval_ms(metadata: &TableMetadata) -> i64 {
    // `expire` reports an invalid age.
    let age_ms = configured_age_ms(metadata).unwrap_or(Some(0)).unwrap_or(DAY_MS);

    (age_ms / 10).clamp(INTERVAL_MS_MIN, DAY_MS)
}

/// Expires a batch of snapshots, and deletes the files that only they used. Returns the number of snapshots.
pub(crate) async fn expire(catalog: &dyn Catalog, table: &Table, now_ms: i64) -> Result<usize> {
    let metadata = &table.metadata;
    if !is_gc_enabled(metadata) {
        return Ok(0);
    }

    let references = references(metadata)?;
    let expired = expired_snapshots(metadata, &references, now_ms)?;
    if expired.is_empty() {
        return Ok(0);
    }

    let mut requirements = vec![TableRequirement::UuidMatch { uuid: metadata.uuid() }];
    for (name, SnapshotReference { snapshot_id, .. }) in references {
        requirements.push(TableRequirement::RefSnapshotIdMatch { r#ref: name, snapshot_id: Some(snapshot_id) });
    }

    let mut updates = Vec::new();
    for snapshot in &expired {
        let snapshot_id = snapshot.snapshot_id();
        if metadata.statistics_for_snapshot(snapshot_id).is_some() {
            updates.push(TableUpdate::RemoveStatistics { snapshot_id });
        }
        if metadata.partition_statistics_for_snapshot(snapshot_id).is_some() {
            updates.push(TableUpdate::RemovePartitionStatistics { snapshot_id });
        }

        // Older Java catalogs accept only one ID in each update.
        updates.push(TableUpdate::RemoveSnapshots { snapshot_ids: vec![snapshot_id] });
    }

    let table = catalog.commit(table, requirements, updates).await?;
    unused::delete_expired(&table, &expired).await?;

    Ok(expired.len())
}

/// Returns the oldest snapshots that are no longer retained.
fn expired_snapshots(metadata: &TableMetadataRef, references: &References, now_ms: i64) -> Result<Vec<SnapshotRef>> {
    let table_age_ms = configured_age_ms(metadata)?;
    let table_count_min = metadata.table_properties().min_snapshots_to_keep()?;
    let table_bytes_max = configured_bytes(metadata).unwrap_or(usize::MAX);
    let is_recent = |time_ms: i64, age_ms: Option<i64>| now_ms - time_ms <= age_ms.unwrap_or(DAY_MS);

    let mut retained: HashSet<i64> = metadata.current_snapshot_id().into_iter().collect();
    let mut on_branches = HashSet::new();
    for reference in references.values() {
        retained.insert(reference.snapshot_id);

        let SnapshotRetention::Branch { min_snapshots_to_keep, max_snapshot_age_ms, .. } = reference.retention else {
            continue;
        };
        let age_ms = max_snapshot_age_ms.or(table_age_ms);
        let count_min = min_snapshots_to_keep.map_or(table_count_min, |count| count as usize);

        let mut replaced_at_ms = now_ms;
        let mut bytes = 0;
        for (depth, snapshot) in ancestors_of(metadata, reference.snapshot_id).enumerate() {
            on_branches.insert(snapshot.snapshot_id());
            bytes += metadata_bytes(&snapshot);

            let is_within_limits = age_ms.is_some() || (depth < DEFAULT_SNAPSHOTS_MAX && bytes <= table_bytes_max);
            if depth < count_min || (is_within_limits && is_recent(replaced_at_ms, age_ms)) {
                retained.insert(snapshot.snapshot_id());
            }
            replaced_at_ms = snapshot.timestamp_ms();
        }
    }

    // A snapshot outside of all branches is staged or was rolled back.
    let is_expired = |snapshot: &&SnapshotRef| {
        let id = snapshot.snapshot_id();
        !retained.contains(&id) && (on_branches.contains(&id) || !is_recent(snapshot.timestamp_ms(), table_age_ms))
    };

    let mut expired: Vec<SnapshotRef> = metadata.snapshots().filter(is_expired).cloned().collect();
    expired.sort_by_key(|snapshot| snapshot.sequence_number());
    expired.truncate(BATCH_SNAPSHOTS);

    Ok(expired)
}

/// Estimates what a snapshot adds to the table's metadata.
fn metadata_bytes(snapshot: &SnapshotRef) -> usize {
    let summary = snapshot.summary().additional_properties.iter();
    let summary_bytes: usize = summary.map(|(name, value)| name.len() + value.len() + r#""":"","#.len()).sum();

    SNAPSHOT_OVERHEAD_BYTES + snapshot.manifest_list().len() + summary_bytes
}

/// An invalid value sets no limit, so that it deletes nothing.
fn configured_bytes(metadata: &TableMetadata) -> Option<usize> {
    metadata.properties().get(HISTORY_BYTES_PROPERTY)?.parse().ok()
}

fn configured_age_ms(metadata: &TableMetadata) -> Result<Option<i64>> {
    let age_ms = metadata.table_properties().max_snapshot_age_ms()?;

    Ok(metadata.properties().contains_key(TableProperties::PROPERTY_MAX_SNAPSHOT_AGE_MS).then_some(age_ms))
}

/// Returns the branches and tags, which the library exposes only through serialization.
fn references(metadata: &TableMetadata) -> Result<References> {
    #[derive(Deserialize)]
    struct Serialized {
        refs: References,
    }

    let parsed = serde_json::to_vec(metadata).and_then(|json| serde_json::from_slice::<Serialized>(&json));
    let parsed = parsed.map_err(|error| Error::other(format!("cannot list the table's branches and tags: {error}")))?;

    Ok(parsed.refs)
}
