//! Tracks which partitions of a table are published, and whether their earlier rows have been sent.

use std::collections::{BTreeSet, HashMap, HashSet};

use connect_api::tables::Difference::{ExtraRows, MissingRows};

use super::TableLedger;
use super::entry::{RowFault, TableEntry};
use crate::records::TableRecordBuilder;
use crate::{Datum, Relation, ReplicaIdentity};

impl TableLedger {
    /// Returns whether the table with this OID was captured at the last snapshot or catalog check, under any name.
    pub fn has_table(&self, name: &str, oid: u32) -> bool {
        let state = self.state.lock();
        let mut tables = state.tables.get(name).into_iter().chain(state.tables.values());

        tables.any(|table| table.memo.shape.as_ref().is_some_and(|shape| shape.oid == oid))
    }

    /// Returns whether a copy may have rows of the table.
    pub fn has_rows(&self, name: &str) -> bool {
        self.with_table(name, |table| table.memo.has_rows)
    }

    pub fn tables_with_unread_parts(&self) -> Vec<u32> {
        let state = self.state.lock();
        let memos = state.tables.values().map(|table| &table.memo).filter(|memo| !memo.unread_parts.is_empty());

        memos.filter_map(|memo| Some(memo.shape.as_ref()?.oid)).collect()
    }

    pub fn unread_parts(&self, name: &str) -> BTreeSet<u32> {
        self.with_table(name, |table| table.memo.unread_parts.clone())
    }

    pub fn truncated_parts(&self, name: &str) -> BTreeSet<u32> {
        self.with_table(name, |table| table.memo.truncated_parts.clone())
    }

    /// Returns whether sinks know this partition, and empty it when a shape says so.
    pub(super) fn can_empty_partition(&self, table: u32, part: u32) -> bool {
        let is_stated = self.state.lock().partitions.of(table).iter().any(|it| it.id == u64::from(part));

        is_stated && self.options.sinks_empty_partitions && self.options.is_automatic
    }

    pub fn unpublished_parts(&self, name: &str) -> BTreeSet<u32> {
        self.with_table(name, |table| {
            let parts = table.memo.shape.iter().flat_map(|shape| &shape.parts);

            parts.filter(|(_, part)| part.is_unpublished).map(|(oid, _)| *oid).collect()
        })
    }

    /// If a crash loses this, the next catalog check finds the partitions published, and takes them for unread too.
    /// `entries` has the OIDs of their entries in the publication.
    pub fn on_parts_published(&self, name: &str, parts: &BTreeSet<u32>, entries: &HashMap<u32, u32>) {
        self.with_table(name, |table| {
            let all_parts = table.memo.shape.iter_mut().flat_map(|shape| &mut shape.parts);
            for (oid, part) in all_parts.filter(|(oid, _)| parts.contains(oid)) {
                part.is_unpublished = false;
                part.entry = entries.get(oid).copied();
            }

            if !table.memo.filled_parts.is_disjoint(parts) {
                table.mark(ExtraRows, "a partition was not published for a while, so it may have lost rows");
            }

            table.memo.unread_parts.extend(parts);
            table.save();
        });
    }

    /// Leaves these partitions to a copy of the whole table.
    pub fn abandon_parts(&self, name: &str, parts: &BTreeSet<u32>, may_have_rows: bool) {
        self.with_table(name, |table| {
            if may_have_rows {
                table.mark(MissingRows, "the earlier rows of a new partition may not have been sent");
            }

            if !table.memo.truncated_parts.is_disjoint(parts) {
                table.mark(ExtraRows, "a partition was truncated, and its rows got no delete events");
            }

            table.forget_unread_parts(parts);
        });
    }

    /// Forgets the partitions whose rows are durable.
    pub fn on_parts_read(&self, parts: &BTreeSet<u32>) {
        for table in self.state.lock().tables.values_mut().filter(|it| !it.memo.unread_parts.is_disjoint(parts)) {
            table.forget_unread_parts(parts);
        }
    }

    /// Returns the tables whose changes have lacked the old row, with the partitions that may have sent those.
    pub fn partial_parts(&self) -> Vec<(String, BTreeSet<u32>)> {
        let state = self.state.lock();
        let tables = state.tables.values().filter(|table| !table.memo.partial_parts.is_empty());

        tables.map(|table| (table.name.clone(), table.memo.partial_parts.clone())).collect()
    }

    /// Makes a table due for a copy, because its [partial parts](TableLedger::partial_parts) are fixed or gone.
    pub fn on_identities_fixed(&self, name: &str) {
        self.with_table(name, |table| {
            // The stream describes a partition again only when it changes, which a dropped one never does.
            for oid in std::mem::take(&mut table.memo.partial_parts) {
                table.partial_identities.0.remove(&oid);
            }

            if table.memo.shape.is_some() {
                table.mark(ExtraRows, "earlier changes to one of its partitions lacked the old row");
            }
            table.save();
        });
    }
}

impl TableEntry {
    /// Has the partition emptied in sinks, and then read like a new one. The caller saves the memo.
    pub fn on_truncated_part(&mut self, oid: u32) {
        tracing::info!(table = self.name, partition = oid, "a partition was truncated; reading it again");

        self.memo.unread_parts.insert(oid);
        self.memo.truncated_parts.insert(oid);
    }

    fn forget_unread_parts(&mut self, parts: &BTreeSet<u32>) {
        self.memo.unread_parts.retain(|oid| !parts.contains(oid));
        self.memo.truncated_parts.retain(|oid| !parts.contains(oid));
        self.save();
    }

    /// Marks the table if a partition may have logged too little of the old row for a copy to find it.
    ///
    /// Only the first such change leads to an automatic copy. More copies would not help until the partitions are fixed.
    pub fn check_partial_row(&mut self, records: &TableRecordBuilder, old: Option<&[Datum]>) {
        const CAUSE: &str = "a change to one of its partitions lacked the old row. Set REPLICA IDENTITY FULL on them";

        // `may_leave_old_key` judges a named key.
        if records.has_named_key() {
            return;
        }

        let suspects = self.partial_identities.suspects(records.relation(), records.key_positions(), old);
        if suspects.is_empty() {
            return;
        }

        if self.memo.partial_parts.is_empty() {
            self.mark(ExtraRows, CAUSE);
        } else {
            self.mark_fault(RowFault::PartialRow, ExtraRows, || CAUSE.to_owned());
        }

        if !suspects.is_subset(&self.memo.partial_parts) {
            self.memo.partial_parts.extend(suspects);
            self.save();
        }
    }
}

/// The partitions of one table whose old rows have only a key, with the columns of that key.
///
/// The server labels an old row by the identity of the table under whose name it is sent, but each partition logs it by
/// its own.
#[derive(Default)]
pub(super) struct PartialIdentities(HashMap<u32, HashSet<String>>);

impl PartialIdentities {
    /// Takes note of a partition as the stream describes it.
    pub fn observe(&mut self, partition: &Relation) {
        if partition.identity == ReplicaIdentity::Full {
            self.0.remove(&partition.id);
        } else {
            let key = partition.columns.iter().filter(|column| column.is_key);
            self.0.insert(partition.id, key.map(|column| column.name.clone()).collect());
        }
    }

    /// Returns the partitions that could have logged this old row of `table`, and whose identity lacks a column of its
    /// key. Without a key, `key_positions` is empty and all columns are needed.
    fn suspects(&self, table: &Relation, key_positions: &[usize], old: Option<&[Datum]>) -> BTreeSet<u32> {
        // This avoids scanning the partitions for most rows.
        if old.is_some_and(|old| !old.contains(&Datum::Null)) {
            return BTreeSet::new();
        }

        let has_key = |identity: &HashSet<String>| {
            let mut key = key_positions.iter().map(|position| &table.columns[*position].name);
            !key_positions.is_empty() && key.all(|name| identity.contains(name))
        };
        let has_logged = |identity: &HashSet<String>, old: &[Datum]| {
            let mut values = table.columns.iter().zip(old);
            values.all(|(column, value)| identity.contains(&column.name) != (*value == Datum::Null))
        };

        let insufficient = self.0.iter().filter(|(_, identity)| !has_key(identity));
        let suspects = insufficient.filter(|(_, identity)| old.is_none_or(|old| has_logged(identity, old)));
        suspects.map(|(oid, _)| *oid).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Column;

    fn relation(identity: ReplicaIdentity) -> Relation {
        let column =
            |name: &str| Column { name: name.into(), type_oid: 25, modifier: -1, is_key: name == "id", details: None };

        Relation { id: 1, schema: "a".into(), name: "b".into(), identity, columns: ["id", "x", "y"].map(column).into() }
    }

    #[test]
    fn only_rows_that_have_just_the_key_of_a_partition_are_doubted() {
        let table = relation(ReplicaIdentity::Full);
        let value = || Datum::Text("1".into());
        let key_only = [value(), Datum::Null, Datum::Null];

        let mut identities = PartialIdentities::default();
        identities.observe(&relation(ReplicaIdentity::Default));
        assert_eq!(identities.suspects(&table, &[], None), [1].into());
        assert_eq!(identities.suspects(&table, &[], Some(&key_only)), [1].into());
        assert!(identities.suspects(&table, &[], Some(&[value(), value(), Datum::Null])).is_empty());

        identities.observe(&relation(ReplicaIdentity::Full));
        assert!(identities.suspects(&table, &[], Some(&key_only)).is_empty());
    }

    #[test]
    fn identity_of_a_partition_has_to_include_the_key_of_its_table() {
        let table = relation(ReplicaIdentity::Full);

        let mut identities = PartialIdentities::default();
        identities.observe(&relation(ReplicaIdentity::Default));

        assert!(identities.suspects(&table, &[0], None).is_empty());
        assert_eq!(identities.suspects(&table, &[0, 1], None), [1].into());
    }
}
