//! Decides in which publication each partitioned table and partition belongs. This module does no I/O.

use std::collections::{HashMap, HashSet};

use super::obstacle::Obstacle;
use crate::connector::publication::ExistingPublication;
use crate::connector::settings::ConnectorSettings;
use crate::connector::watch::SelectedTable;

/// A change to how a published table is published. Neither leaves a gap.
pub(super) enum Move<'a> {
    /// Takes the table, and any table below it, out of the main publication.
    Split { table: &'a SelectedTable, unsafe_partitions: Vec<u32> },
    /// Returns the table to the main publication.
    Join(&'a SelectedTable),
}

impl Move<'_> {
    pub fn table(&self) -> &SelectedTable {
        match self {
            Move::Split { table, .. } | Move::Join(table) => table,
        }
    }

    pub fn is_split(&self) -> bool {
        matches!(self, Move::Split { .. })
    }
}

/// Returns whether the table should be split.
pub(in crate::connector) fn can_split(
    settings: &ConnectorSettings,
    existing: &ExistingPublication,
    table: &SelectedTable,
) -> bool {
    // Otherwise a user has to repair an interrupted read of a partition. That is worth it only to protect an application.
    let repairs_itself =
        settings.snapshot.is_automatic && !settings.snapshot.queries.contains_key(&table.qualified_name());

    table.is_partitioned
        && (repairs_itself || !table.has_safe_new_partitions())
        && lasting_obstacle(settings, existing, table).is_none()
}

/// Returns why the settings or the catalog do not allow splitting the table.
pub(super) fn lasting_obstacle(
    settings: &ConnectorSettings,
    existing: &ExistingPublication,
    table: &SelectedTable,
) -> Option<Obstacle> {
    let is_own_publication = settings.publication.is_dedicated() && existing.is_private && !existing.has_schemas();

    let obstacles = [
        (!is_own_publication, Obstacle::ForeignPublication),
        (!existing.is_via_root, Obstacle::PartitionNames),
        (!settings.flushes_lsn, Obstacle::ManualFlush),
        // The server takes a row filter only from a publication that has both the table and the operation. Releases that
        // read only the main publication would publish the table again without its column list.
        (table.is_restricted, Obstacle::Restriction),
        (!table.is_owned || table.has_unowned_partition, Obstacle::Ownership),
        (settings.tables.signal_table() == Some(&table.name), Obstacle::SignalTable),
    ];

    obstacles.into_iter().find(|(applies, _)| *applies).map(|(_, obstacle)| obstacle)
}

/// Returns the highest tables of the main publication on which a new partition can make updates and deletes fail.
pub(super) fn tables_at_risk<'a>(
    settings: &ConnectorSettings,
    existing: &ExistingPublication,
    tables: &'a [SelectedTable],
) -> Vec<&'a SelectedTable> {
    let is_whole = |table: &&SelectedTable| table.is_partitioned && !table.is_split() && existing.contains(&table.name);
    let is_ours =
        |table: &&SelectedTable| existing.is_private || settings.tables.includes(&table.name.0, &table.name.1);

    let mut at_risk: Vec<&SelectedTable> = tables.iter().filter(is_whole).filter(is_ours).collect();
    at_risk.retain(|table| existing.operations.needs_replica_identity() && !table.has_safe_new_partitions());

    let oids: HashSet<u32> = at_risk.iter().map(|table| table.oid).collect();
    at_risk.retain(|table| table.with_ancestors().all(|oid| oid == table.oid || !oids.contains(&oid)));
    at_risk
}

/// All tables of the database, as of one check.
pub(super) struct Hierarchy<'a> {
    settings: &'a ConnectorSettings,
    existing: &'a ExistingPublication,
    tables: &'a [SelectedTable],
    by_oid: HashMap<u32, &'a SelectedTable>,
}

impl<'a> Hierarchy<'a> {
    pub fn new(
        settings: &'a ConnectorSettings,
        existing: &'a ExistingPublication,
        tables: &'a [SelectedTable],
    ) -> Hierarchy<'a> {
        Hierarchy { settings, existing, tables, by_oid: tables.iter().map(|table| (table.oid, table)).collect() }
    }

    fn is_selected(&self, table: &SelectedTable) -> bool {
        self.settings.tables.includes(&table.name.0, &table.name.1)
    }

    fn is_to_be_added(&self, table: &SelectedTable) -> bool {
        self.is_selected(table) && table.is_missing_from(self.existing) && table.is_safe()
    }

    pub fn has_table_to_add(&self) -> bool {
        self.tables.iter().any(|table| can_split(self.settings, self.existing, table) && self.is_to_be_added(table))
    }

    /// Includes unselected tables, because their new partitions affect the application all the same.
    pub fn moves(&self) -> Vec<Move<'a>> {
        let roots = self.tables.iter().filter(|table| table.is_partitioned && table.is_published);

        roots.filter_map(|table| self.move_of(table)).collect()
    }

    fn move_of(&self, table: &'a SelectedTable) -> Option<Move<'a>> {
        let partitions = || table.partitions.iter().filter_map(|oid| self.by_oid.get(oid).copied());
        let unsafe_partitions: Vec<u32> =
            partitions().filter(|it| !it.is_partitioned && !it.is_safe()).map(|it| it.oid).collect();

        if !can_split(self.settings, self.existing, table) {
            let is_in_roots = self.existing.split.roots.contains(&table.name);
            return (is_in_roots && unsafe_partitions.is_empty()).then_some(Move::Join(table));
        }

        let has_member = partitions().chain([table]).any(|it| self.existing.tables.contains(&it.name));
        (has_member && table.identity.hazard().is_none()).then_some(Move::Split { table, unsafe_partitions })
    }

    /// Returns the members of the publication of partitions that are unsafe, or no longer belong to a split table.
    ///
    /// A detached partition stays until it is published in its own right, so that its changes have no gap.
    pub fn unwanted_partitions(&self) -> impl Iterator<Item = &'a SelectedTable> {
        let is_needed = |table: &SelectedTable| {
            let mut owners = table.with_ancestors().filter_map(|oid| self.by_oid.get(&oid));

            table.is_safe() && owners.any(|owner| owner.is_split() || self.is_to_be_added(owner))
        };

        self.tables.iter().filter(move |table| table.is_in_parts && !is_needed(table))
    }
}
