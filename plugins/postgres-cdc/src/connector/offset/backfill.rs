//! Defines the part of the offset that records which existing rows are still to be read.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::ops::Deref;
use std::sync::Arc;

use connect_api::{ByteString, FieldMap, Value};
use serde::{Deserialize, Serialize};

const BACKFILL_PROGRESS: &str = "backfill_progress";

/// The unfinished work, by table OID. This is stored as JSON, so fields may only be added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::connector) struct BackfillState {
    /// The tables that the initial snapshot has not finished.
    #[serde(with = "deltas", skip_serializing_if = "BTreeSet::is_empty")]
    pub initial: BTreeSet<u32>,
    /// The tables that the connector has added to its publication.
    #[serde(with = "deltas", skip_serializing_if = "BTreeSet::is_empty")]
    pub added: BTreeSet<u32>,
    /// The tables to copy again.
    #[serde(with = "deltas", skip_serializing_if = "BTreeSet::is_empty")]
    pub repeated: BTreeSet<u32>,
    /// The copied tables whose marks are removed once this offset is committed.
    #[serde(with = "deltas", skip_serializing_if = "BTreeSet::is_empty")]
    pub finished: BTreeSet<u32>,
    /// The new partitions whose rows have been read, which the ledger learns once this offset is committed.
    #[serde(with = "deltas", skip_serializing_if = "BTreeSet::is_empty")]
    pub read_parts: BTreeSet<u32>,
    /// The copy requests that are removed once this offset is committed.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub requests: BTreeSet<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub cursors: BTreeMap<u32, Cursor>,
}

/// How far a table has been read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::connector) struct Cursor {
    /// The table's name and key columns. The copy starts over if they change.
    pub table: String,
    /// The first unfinished page.
    pub next: PagePosition,
    pub rows: u64,
    /// The ID in the copy's markers, if it has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// With shapes, how often the table had been altered when the copy began. The copy starts over if that changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<NonZeroU32>,
}

/// A page of a table, or of one of its partitions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::connector) struct PagePosition {
    pub part: u32,
    pub file: u32,
    pub page: u32,
}

impl BackfillState {
    pub fn queued(&self) -> impl Iterator<Item = u32> {
        self.initial.iter().chain(&self.added).chain(&self.repeated).copied()
    }

    pub fn is_queued(&self, table: u32) -> bool {
        self.initial.contains(&table) || self.added.contains(&table) || self.repeated.contains(&table)
    }

    pub fn remove(&mut self, table: u32) {
        for tables in [&mut self.initial, &mut self.added, &mut self.repeated, &mut self.finished] {
            tables.remove(&table);
        }
        self.cursors.remove(&table);
    }
}

/// A [`BackfillState`] with its encoding, which every record's offset shares.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::connector) struct BackfillProgress {
    state: Arc<BackfillState>,
    json: Option<ByteString>,
}

impl Deref for BackfillProgress {
    type Target = BackfillState;

    fn deref(&self) -> &BackfillState {
        &self.state
    }
}

impl BackfillProgress {
    /// Changes the state, and returns whether it differs afterwards.
    pub fn update(&mut self, change: impl FnOnce(&mut BackfillState)) -> bool {
        change(Arc::make_mut(&mut self.state));

        let json = serde_json::to_string(&*self.state).ok().filter(|json| json != "{}").map(ByteString::from);
        std::mem::replace(&mut self.json, json) != self.json
    }

    pub(super) fn field(&self) -> (&'static str, Option<Value>) {
        (BACKFILL_PROGRESS, self.json.clone().map(Value::String))
    }

    pub(super) fn read(fields: &FieldMap) -> Result<BackfillProgress, String> {
        let mut progress = BackfillProgress::default();

        if let Some(json) = fields.get(BACKFILL_PROGRESS).and_then(Value::as_str) {
            let stored = serde_json::from_str(json).map_err(|error| format!("{BACKFILL_PROGRESS}: {error}"))?;
            progress.update(|state| *state = stored);
        }
        Ok(progress)
    }
}

/// Stores each OID as its distance from the previous one, which usually has one or two digits.
mod deltas {
    use std::collections::BTreeSet;

    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(oids: &BTreeSet<u32>, serializer: S) -> Result<S::Ok, S::Error> {
        let previous = std::iter::once(&0).chain(oids);

        serializer.collect_seq(oids.iter().zip(previous).map(|(oid, previous)| oid - previous))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeSet<u32>, D::Error> {
        let add = |oid: &mut u32, delta: u32| {
            *oid = oid.saturating_add(delta);
            Some(*oid)
        };

        Ok(Vec::<u32>::deserialize(deserializer)?.into_iter().scan(0, add).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Offset, SnapshotState};
    use super::*;
    use crate::stream::Lsn;

    #[test]
    fn unfinished_snapshot_is_small_and_restarts_in_other_connectors() {
        let mut offset = Offset::starting_at(Lsn(5));
        offset.commit(Lsn(9));
        offset.copies.update(|state| {
            state.initial = (0..1000).map(|table| 4_000_000_000 + table * 7).collect();
            state.cursors.insert(4_000_000_000, Cursor { rows: 3, ..Cursor::default() });
        });

        let fields = offset.fields();
        assert!(fields.get(BACKFILL_PROGRESS).unwrap().as_str().unwrap().len() < 2200);
        assert_eq!(Offset::read(&fields).unwrap(), offset);

        let known = fields.iter().filter(|(name, _)| *name != BACKFILL_PROGRESS);
        let known: FieldMap = known.map(|(name, value)| (ByteString::from(name), value.clone())).collect();
        assert_eq!(Offset::read(&known).unwrap().snapshot, SnapshotState::InProgress);
    }
}
