//! Finds the partitioned tables whose application leaves the replica identities of new partitions to the connector.

use std::collections::HashSet;

use connect_api::Result;
use connect_copy::memo_keys::IDENTITY_PREFIX;

use super::SelectedTable;
use crate::connector::identity::Identity;
use crate::connector::startup::SourceOpener;

/// Caches the OIDs of the tables whose identities the connector has set.
#[derive(Default)]
pub(super) struct AssignedIdentities(Option<HashSet<u32>>);

impl AssignedIdentities {
    /// Sets [`SelectedTable::has_assigned_identities`] wherever it can decide whether a table is split.
    pub async fn apply(&mut self, opener: &SourceOpener, tables: &mut [SelectedTable]) -> Result<()> {
        let settings = &opener.settings;
        let may_decide = settings.publication.sets_identities && settings.splits_tables.is_none();
        if !may_decide || !tables.iter().any(is_undecided) {
            return Ok(());
        }

        let assigned = match &mut self.0 {
            Some(assigned) => assigned,
            empty => {
                let memos = opener.ledger.reporter().memos().await?;
                let oids = memos.keys().filter_map(|key| key.strip_prefix(IDENTITY_PREFIX)?.parse().ok());

                empty.insert(oids.collect())
            }
        };

        mark_tables(tables, assigned);
        Ok(())
    }
}

fn is_undecided(table: &SelectedTable) -> bool {
    table.is_partitioned && !table.is_split() && !table.has_safe_new_partitions()
}

/// Only the latest partition counts, because an application may have started to set the identities itself. One that
/// still waits for its identity says nothing yet, and a table without partitions is judged by its own.
fn mark_tables(tables: &mut [SelectedTable], assigned: &HashSet<u32>) {
    let is_full_leaf = |table: &&SelectedTable| !table.is_partitioned && table.current_identity == Identity::Full;
    let full_leaves: HashSet<u32> = tables.iter().filter(is_full_leaf).map(|table| table.oid).collect();

    for table in tables.iter_mut().filter(|table| is_undecided(table)) {
        let latest = table.partitions.iter().filter(|oid| full_leaves.contains(oid)).max();

        table.has_assigned_identities = assigned.contains(latest.unwrap_or(&table.oid));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latest_partition_with_an_identity_decides() {
        let is_marked = |partitions: &[(u32, Identity)], assigned: &[u32]| {
            let oids = partitions.iter().map(|(oid, _)| *oid).collect();
            let root = SelectedTable { oid: 1, is_partitioned: true, partitions: oids, ..SelectedTable::default() };

            let mut tables = vec![root];
            for (oid, current_identity) in partitions.iter().cloned() {
                tables.push(SelectedTable { oid, current_identity, ..SelectedTable::default() });
            }

            mark_tables(&mut tables, &assigned.iter().copied().collect());
            tables[0].has_assigned_identities
        };

        assert!(is_marked(&[(2, Identity::Full), (3, Identity::Full)], &[3]));
        assert!(!is_marked(&[(2, Identity::Full), (3, Identity::Full)], &[1, 2]));
        assert!(is_marked(&[(2, Identity::Full), (3, Identity::Default)], &[2]));
        assert!(is_marked(&[], &[1]));
        assert!(!is_marked(&[], &[]));
    }
}
