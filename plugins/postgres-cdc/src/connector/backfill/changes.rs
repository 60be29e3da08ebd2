//! Tracks the streamed changes that are newer than the rows of a range. This module does no I/O.

use std::collections::HashSet;
use std::hash::{BuildHasher, Hash, Hasher, RandomState};
use std::sync::LazyLock;

use crate::connector::incremental::MvccSnapshot;
use crate::stream::Event;
use crate::{Column, Datum, Relation, ReplicaIdentity};

/// Keys are kept as 128-bit keyed hashes, so that their size does not matter.
static HASHERS: LazyLock<[RandomState; 2]> = LazyLock::new(Default::default);

/// The rows that an event affects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::connector) enum Change {
    /// The rows that have one of these keys at these column positions.
    Rows { positions: Vec<usize>, keys: Vec<u128> },
    /// Any row. The table was truncated or altered.
    Unknown,
}

impl Change {
    /// Identifies the rows of an event. `planned` describes the rows of the ranges, and `key` is unique among them.
    pub fn new(event: &Event, planned: &Relation, key: &[usize]) -> Change {
        let (relation, old, new) = match event {
            Event::Insert { relation, new } => (relation, None, Some(new)),
            Event::Update { relation, old, new } => (relation, old.as_ref().map(|old| old.values()), Some(new)),
            Event::Delete { relation, old } => (relation, Some(old.values()), None),
            _ => return Change::Unknown,
        };

        let is_same = |(a, b): (&Column, &Column)| a.name == b.name && a.type_oid == b.type_oid;
        let columns = &relation.columns;
        if columns.len() != planned.columns.len() || !columns.iter().zip(&planned.columns).all(is_same) {
            return Change::Unknown;
        }

        // An old row has only the columns of the replica identity.
        let mut positions: Vec<usize> = (0..columns.len()).filter(|position| columns[*position].is_key).collect();
        if positions.is_empty() || relation.identity == ReplicaIdentity::Full {
            positions = key.to_vec();
        }

        let old_row = old.map_or(&[][..], Vec::as_slice);
        let keys: Option<Vec<u128>> = old.into_iter().chain(new).map(|row| hash(&positions, row, old_row)).collect();
        keys.map_or(Change::Unknown, |keys| Change::Rows { positions, keys })
    }
}

/// Hashes the values at `positions`, taking omitted ones from `old`.
fn hash(positions: &[usize], row: &[Datum], old: &[Datum]) -> Option<u128> {
    let mut hashers = HASHERS.each_ref().map(RandomState::build_hasher);

    for position in positions {
        let sent = row.get(*position).filter(|datum| **datum != Datum::Unchanged);
        let value = match sent.or(old.get(*position))? {
            Datum::Text(text) => Some(text),
            Datum::Null => None,
            Datum::Unchanged => return None,
        };
        hashers.iter_mut().for_each(|hasher| value.hash(hasher));
    }

    Some((u128::from(hashers[0].finish()) << 64) | u128::from(hashers[1].finish()))
}

/// The changes that were streamed since a range was started, and that its snapshot cannot see.
#[derive(Default)]
pub(super) struct NewerChanges {
    /// Changes that arrived before the range's snapshot was known, with their transactions.
    undecided: Vec<(u32, Change)>,
    positions: Option<Vec<usize>>,
    keys: HashSet<u128>,
    /// Whether the changes cannot be matched with rows, so that the range has to be read again.
    pub is_unknown: bool,
}

impl NewerChanges {
    /// Creates the set for a range whose rows may have values only at these positions.
    pub fn identified_by(positions: &[usize]) -> NewerChanges {
        NewerChanges { positions: Some(positions.to_vec()), ..NewerChanges::default() }
    }

    pub fn count(&self) -> usize {
        self.undecided.len() + self.keys.len()
    }

    pub fn add(&mut self, transaction: u32, change: &Change, snapshot: Option<&MvccSnapshot>) {
        match (snapshot, change) {
            (None, _) => self.undecided.push((transaction, change.clone())),
            (Some(snapshot), _) if snapshot.is_visible(transaction) => {}
            (_, Change::Unknown) => self.is_unknown = true,
            (_, Change::Rows { positions, keys }) => {
                self.is_unknown |= *self.positions.get_or_insert_with(|| positions.clone()) != *positions;
                self.keys.extend(keys);
            }
        }
    }

    pub fn decide(&mut self, snapshot: &MvccSnapshot) {
        for (transaction, change) in std::mem::take(&mut self.undecided) {
            self.add(transaction, &change, Some(snapshot));
        }
    }

    /// Returns whether the stream has sent a newer version of the row, or its deletion.
    pub fn supersede(&self, row: &[Datum]) -> bool {
        let Some(positions) = &self.positions else { return false };

        hash(positions, row, &[]).is_some_and(|key| self.keys.contains(&key))
            && !connect_failpoints::is_set("backfill.drop_changed")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::stream::OldTuple;

    fn table(names: [&str; 2], identity_column: &str) -> Arc<Relation> {
        let column = |name: &str| Column {
            name: name.into(),
            type_oid: 25,
            modifier: -1,
            is_key: name == identity_column,
            details: None,
        };

        let columns = names.map(column).into();
        Arc::new(Relation { id: 1, schema: "a".into(), name: "b".into(), identity: ReplicaIdentity::Index, columns })
    }

    fn row(id: &'static str, code: &'static str) -> Vec<Datum> {
        vec![Datum::Text(id.into()), Datum::Text(code.into())]
    }

    /// Streams events before the snapshot is known. It sees the transactions up to 12, except for 11.
    fn streamed(events: &[(u32, Event)]) -> NewerChanges {
        let mut changes = NewerChanges::default();
        for (transaction, event) in events {
            changes.add(*transaction, &Change::new(event, &table(["id", "code"], "id"), &[0]), None);
        }

        changes.decide(&MvccSnapshot::parse("11:13:11").unwrap());
        changes
    }

    #[test]
    fn only_invisible_changes_supersede_their_old_and_new_rows() {
        let update = |old, new| Event::Update {
            relation: table(["id", "code"], "id"),
            old: Some(OldTuple::Key(row(old, ""))),
            new: row(new, ""),
        };
        let changes = streamed(&[(11, update("1", "2")), (12, update("3", "4"))]);

        assert_eq!(["1", "2", "3", "4"].map(|id| changes.supersede(&row(id, "x"))), [true, true, false, false]);
        assert!(!changes.is_unknown);
    }

    #[test]
    fn rows_are_matched_by_the_replica_identity() {
        let delete = Event::Delete { relation: table(["id", "code"], "code"), old: OldTuple::Key(row("", "x")) };

        assert!(streamed(&[(13, delete)]).supersede(&row("1", "x")));
    }

    #[test]
    fn newer_truncation_or_definition_invalidates_the_range() {
        let truncate = Event::Truncate { relations: vec![], cascades: false, restarts_identities: false };
        let renamed = Event::Insert { relation: table(["id", "name"], "id"), new: row("1", "") };

        for event in [truncate, renamed] {
            assert!(!streamed(&[(12, event.clone())]).is_unknown);
            assert!(streamed(&[(13, event)]).is_unknown);
        }
    }
}
