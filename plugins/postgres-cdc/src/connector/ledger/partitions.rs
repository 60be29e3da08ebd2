//! Tracks which partitions of a table are published, and whether their earlier rows have been sent.

use std::collections::{BTreeSet, HashMap, HashSet};

use connect_api::tables::Difference::{ExtraRows, MissingRows};

use super::TableLedger;
use crate::{Datum, Relation, ReplicaIdentity};

impl TableLedger {
    /// Returns whether the table with this OID was captured at the last snapshot or survey, under any name.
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

    pub fn unpublished_parts(&self, name: &str) -> BTreeSet<u32> {
        self.with_table(name, |table| {
            let parts = table.memo.shape.iter().flat_map(|shape| &shape.parts);

            parts.filter(|(_, part)| part.is_unpublished).map(|(oid, _)| *oid).collect()
        })
    }

    /// If a crash loses this, the next survey finds the partitions published, and takes them for unread too.
    pub fn on_parts_published(&self, name: &str, parts: &BTreeSet<u32>) {
        self.with_table(name, |table| {
            let all_parts = table.memo.shape.iter_mut().flat_map(|shape| &mut shape.parts);
            for (_, part) in all_parts.filter(|(oid, _)| parts.contains(oid)) {
                part.is_unpublished = false;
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

            table.memo.unread_parts.retain(|oid| !parts.contains(oid));
            table.save();
        });
    }

    /// Forgets the partitions whose rows are durable.
    pub fn on_parts_read(&self, parts: &BTreeSet<u32>) {
        for table in self.state.lock().tables.values_mut().filter(|it| !it.memo.unread_parts.is_disjoint(parts)) {
            table.memo.unread_parts.retain(|oid| !parts.contains(oid));
            table.save();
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

    /// Returns whether the old row of an update or a delete of `table` may be incomplete.
    pub fn may_explain(&self, table: &Relation, old: Option<&[Datum]>) -> bool {
        let Some(old) = old else { return !self.0.is_empty() };

        old.contains(&Datum::Null)
            && self.0.values().any(|key| {
                let mut values = table.columns.iter().zip(old);
                values.all(|(column, value)| key.contains(&column.name) != (*value == Datum::Null))
            })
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
        assert!(identities.may_explain(&table, None));
        assert!(identities.may_explain(&table, Some(&key_only)));
        assert!(!identities.may_explain(&table, Some(&[value(), value(), Datum::Null])));

        identities.observe(&relation(ReplicaIdentity::Full));
        assert!(!identities.may_explain(&table, Some(&key_only)));
    }
}
