//! Decides in which publication each partitioned table and partition belongs. This module does no I/O.

use std::collections::HashMap;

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
///
/// A custom query or an incremental snapshot would read the partitions that are not published yet. Without automatic
/// copies, nothing would repair an interrupted read of a partition.
pub(in crate::connector) fn can_split(
    settings: &ConnectorSettings,
    existing: &ExistingPublication,
    table: &SelectedTable,
) -> bool {
    let is_own_publication = settings.publication.is_dedicated() && existing.is_private && !existing.has_schemas();
    let reads_partitions = settings.snapshot.is_automatic
        && settings.events.signals.is_none()
        && !settings.snapshot.queries.contains_key(&table.qualified_name());

    table.is_partitioned
        && table.is_owned
        && !table.is_restricted
        && !table.has_unowned_partition
        && is_own_publication
        && existing.is_via_root
        && settings.flushes_lsn
        && reads_partitions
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

    pub fn moves(&self) -> Vec<Move<'a>> {
        let roots = self.tables.iter().filter(|table| table.is_partitioned && table.is_published);

        roots.filter(|table| self.is_selected(table)).filter_map(|table| self.move_of(table)).collect()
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
