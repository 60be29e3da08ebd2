//! Gives a partitioned table the partitions of its shape. They are matched by their bounds.

use std::collections::HashMap;

use connect_change_events::shape::QualifiedName;

use super::catalog::{ExistingPartition, ExistingTable};
use super::{Planner, aside, ignoring, make_way, partition_clause, quote, relocate, rename, sibling, stand_in};
use crate::sink::shapes::{Conversion, Script, fragments};

const OTHER_PARTITIONS: &str = "the target had other partitions than the source";

/// The partitions that stay, by their ID in the shape.
pub(super) type Kept<'t> = HashMap<u64, &'t ExistingPartition>;

impl Planner<'_> {
    /// Drops the partitions that the shape omits, and empties the truncated ones.
    pub(super) fn drop_partitions<'t>(&self, table: &'t ExistingTable, script: &mut Script) -> Kept<'t> {
        let removed = self.change.removed_partitions();

        let by_bounds = |it: &'t ExistingPartition| ((it.parent, fragments::words(&it.bounds), it.is_partitioned), it);
        let mut unmatched: HashMap<_, _> = table.partitions.iter().map(by_bounds).collect();
        let mut kept = Kept::new();

        for partition in &self.change.shape.partitions {
            // A new partition may have the bounds of a removed one, whose rows have to go.
            let is_known = self.change.previous.is_some_and(|previous| previous.partitions.contains(&partition.id));
            if !is_known && removed > 0 {
                continue;
            }

            let parent = partition.parent.map_or(table.oid, |id| kept.get(&id).map_or(0, |parent| parent.oid));
            match unmatched.remove(&(parent, fragments::words(&partition.bounds), partition.partition_key.is_some())) {
                Some(existing) => _ = kept.insert(partition.id, existing),
                None if is_known => script.mark_for_backfill(OTHER_PARTITIONS),
                None => {}
            }
        }

        if unmatched.len() != removed {
            script.mark_for_backfill(OTHER_PARTITIONS);
        }

        // Unlike `TRUNCATE`, this blocks no reader, and works if a foreign key refers to the table.
        for id in &self.change.shape.truncated_partitions {
            match kept.get(id) {
                Some(partition) => script.push(format!("DELETE FROM ONLY {}", quote(&partition.name))),
                None => script.mark_for_backfill(OTHER_PARTITIONS),
            }
        }

        let mut remaining: HashMap<u64, &QualifiedName> = kept.values().map(|it| (it.oid, &it.name)).collect();
        remaining.insert(table.oid, self.name);

        for partition in table.partitions.iter().filter(|it| !remaining.contains_key(&it.oid)) {
            let Some(parent) = remaining.get(&partition.parent) else { continue };

            // A foreign key to the table would prevent dropping an attached partition.
            script.push(format!("ALTER TABLE {} DETACH PARTITION {}", quote(parent), quote(&partition.name)));
            script.push(format!("DROP TABLE {}", quote(&partition.name)));
        }
        kept
    }

    /// Renames the partitions that stay, and creates the others.
    pub(super) fn add_partitions(&self, kept: &Kept<'_>, conversion: Conversion, script: &mut Script) {
        let partitions = &self.change.shape.partitions;
        let mut names = HashMap::new();

        for (partition, wanted) in partitions.iter().zip(self.partition_names) {
            let name = self.claim_name(wanted, script);

            if let Some(existing) = kept.get(&partition.id).filter(|existing| existing.name != name) {
                script.push(rename(&existing.name, &aside(existing.oid)));
            }
            names.insert(partition.id, name);
        }

        for partition in partitions {
            let name = &names[&partition.id];

            if let Some(existing) = kept.get(&partition.id) {
                let temporary = sibling(&existing.name, aside(existing.oid));
                script.statements.extend((existing.name != *name).then(|| relocate(&temporary, name)));
                continue;
            }

            let parent = quote(partition.parent.map_or(self.name, |id| &names[&id]));
            let key = partition_clause(partition.partition_key.as_deref());
            let create = format!("CREATE TABLE {} PARTITION OF {parent} {}{key}", quote(name), partition.bounds);

            // A shape may still list a dropped partition that overlaps a new one.
            script.push(match conversion.loses_values() {
                true => ignoring("invalid_object_definition OR undefined_table", &create),
                false => create,
            });
        }
    }

    /// Returns another name if a table has this one, as it does for a while when that table becomes a partition.
    fn claim_name(&self, name: &QualifiedName, script: &mut Script) -> QualifiedName {
        let is_taken =
            self.catalog.occupant(name).is_some_and(|it| !it.is_type && !self.catalog.is_copied_partition(name));
        if is_taken {
            return stand_in(name);
        }

        if self.catalog.occupant(name).is_none_or(|occupant| occupant.root.as_ref() != Some(self.name)) {
            make_way(self.catalog, name, script);
        }
        name.clone()
    }
}
