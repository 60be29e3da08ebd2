//! Chooses the replica identities for `replica.identity.automatic`.
//!
//! Even a table with a key gets `FULL`. A migration may drop the key and update the rows in one transaction, in which
//! the connector cannot intervene. It gives that up where `FULL` is expensive or impossible.

use std::collections::HashSet;

use super::Identity;
use crate::connector::publication::{AutocreateMode, ExistingPublication, Publication};
use crate::connector::settings::ConnectorSettings;
use crate::connector::watch::SelectedTable;

/// A table that needs another replica identity.
pub(in crate::connector) struct IdentityChange<'a> {
    pub table: &'a SelectedTable,
    pub identity: Identity,
}

impl IdentityChange<'_> {
    pub fn statement(&self) -> String {
        self.identity.statement(&self.table.name)
    }

    /// Returns whether the table can be copied before the change.
    pub fn can_wait(&self, publication: &Publication) -> bool {
        publication.prefers_keys && self.table.has_usable_key
    }
}

/// Returns the changes for the selected tables that are or will be published, and for their partitions.
pub(in crate::connector) fn needed_changes<'a>(
    settings: &ConnectorSettings,
    existing: Option<&ExistingPublication>,
    tables: &'a [SelectedTable],
) -> Vec<IdentityChange<'a>> {
    let publication = &settings.publication;
    let operations = existing.map_or(publication.operations, |existing| existing.operations);
    if !publication.sets_identities || !operations.needs_replica_identity() {
        return vec![];
    }

    let will_publish = match publication.autocreate_mode {
        AutocreateMode::AllTables if existing.is_none() => true,
        _ => publication.adds_tables(existing),
    };
    let is_captured = |table: &&SelectedTable| {
        (will_publish || table.is_published) && settings.tables.includes(&table.name.0, &table.name.1)
    };
    let captured: HashSet<u32> = tables.iter().filter(is_captured).map(|table| table.oid).collect();

    let mut changes = vec![];
    for table in tables.iter().filter(|table| table.with_ancestors().any(|oid| captured.contains(&oid))) {
        let configured = settings.identities.identity_for(&table.name.0, &table.name.1);
        let identity =
            choose(table, configured, publication.prefers_keys).filter(|identity| *identity != table.current_identity);

        changes.extend(identity.map(|identity| IdentityChange { table, identity }));
    }
    changes
}

/// Returns `None` if the table keeps the identity that it has.
fn choose(table: &SelectedTable, configured: Option<&Identity>, prefers_keys: bool) -> Option<Identity> {
    let allows_full = table.identity.allows_full();
    let uses_key = table.identity.index_has_stored_column.is_some();

    match configured {
        Some(identity) if allows_full || *identity != Identity::Full => Some(identity.clone()),
        _ if table.is_in_extension => None,
        _ if prefers_keys && table.has_usable_key && (table.is_full_expensive || !table.is_owned) => None,
        _ if table.is_full_expensive => table.key_identity.clone(),
        // With `FULL` on the root, the server would label the old key from a new partition as a complete row.
        _ if uses_key && (table.is_partitioned || !allows_full) => None,
        _ if allows_full => Some(Identity::Full),
        _ => table.key_identity.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usable_key_is_enough_for_a_table_with_another_owner_only_if_keys_are_preferred() {
        let mut table = SelectedTable::default();
        table.has_usable_key = true;
        assert_eq!(choose(&table, None, true), None);
        assert_eq!(choose(&table, None, false), Some(Identity::Full));

        table.is_owned = true;
        assert_eq!(choose(&table, None, true), Some(Identity::Full));
    }
}
