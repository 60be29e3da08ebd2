//! Remembers the partitions that shapes have listed.
//!
//! A sink drops a partition that a shape omits. A dropped partition therefore stays in the shapes until a catalog check
//! shows that the stream has passed its last row.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::iter::successors;

use connect_api::tables::Difference::ExtraRows;
use connect_api::tables::TableReporter;
use connect_change_events::TableShape;
use connect_change_events::shape::Partition;
use connect_copy::memo_keys::PARTITIONS_PREFIX;

use super::compare::{Finding, source};
use super::layout::Layout;
use super::shape::Shape;
use crate::connector::structure::bounds_condition;

const PARTITIONS_PER_MEMO: usize = 100;

#[derive(Default)]
pub(super) struct StatedPartitions {
    tables: HashMap<u32, Vec<Partition>>,
    /// The partitions of each table that its next shape has to omit.
    removed: HashMap<u32, HashSet<u64>>,
}

impl StatedPartitions {
    /// An unreadable memo is safe to skip, because the removal of an unknown partition marks its table.
    pub fn restore(memos: &BTreeMap<String, String>) -> StatedPartitions {
        let mut stated = StatedPartitions::default();

        for (key, json) in memos {
            if let Some(oid) = key.strip_prefix(PARTITIONS_PREFIX).and_then(|rest| rest.split(':').next()?.parse().ok())
            {
                let page: Vec<Partition> = serde_json::from_str(json).unwrap_or_default();
                stated.tables.entry(oid).or_default().extend(page);
            }
        }
        stated
    }

    pub fn of(&self, table: u32) -> &[Partition] {
        self.tables.get(&table).map_or(&[], Vec::as_slice)
    }

    pub fn set(&mut self, table: u32, partitions: Vec<Partition>, reporter: &TableReporter) {
        let old: Vec<&[Partition]> = self.of(table).chunks(PARTITIONS_PER_MEMO).collect();
        let new: Vec<&[Partition]> = partitions.chunks(PARTITIONS_PER_MEMO).collect();

        for page in (0..old.len().max(new.len())).filter(|page| old.get(*page) != new.get(*page)) {
            let json = new.get(page).and_then(|partitions| serde_json::to_string(partitions).ok());
            reporter.set_memo(&format!("{PARTITIONS_PREFIX}{table}:{page:04}"), json);
        }

        self.tables.remove(&table);
        if !partitions.is_empty() {
            self.tables.insert(table, partitions);
        }
    }

    pub fn remove(&mut self, table: u32, ids: &HashSet<u64>, reporter: &TableReporter) {
        let rest = self.of(table).iter().filter(|partition| !ids.contains(&partition.id)).cloned().collect();

        self.set(table, rest, reporter);
        self.removed.entry(table).or_default().extend(ids);
    }

    /// Adds the stated partitions that the catalog no longer has. Returns false if one was replaced or has returned.
    pub fn add_missing(&mut self, layout: &Layout, table_exists: bool, shape: &mut TableShape) -> bool {
        if !table_exists {
            shape.partition_key.clone_from(&layout.partition_key);
        }

        let mut listed: HashSet<u64> = shape.partitions.iter().map(|partition| partition.id).collect();
        let mut is_complete = self.removed.remove(&layout.oid).is_none_or(|removed| removed.is_disjoint(&listed));

        for old in self.of(layout.oid) {
            if listed.contains(&old.id) {
                continue;
            }

            let replaces =
                |new: &Partition| new.name == old.name || (new.parent, &new.bounds) == (old.parent, &old.bounds);
            let has_parent = old.parent.map_or(shape.partition_key.is_some(), |parent| listed.contains(&parent));

            if has_parent && !shape.partitions.iter().any(replaces) {
                listed.insert(old.id);
                shape.partitions.push(old.clone());
            } else {
                is_complete = false;
            }
        }
        is_complete
    }

    /// A sink routes rows by the stated bounds, so it drops all rows within them, wherever the source has those.
    pub fn check_removal(&self, table: &Shape, table_key: Option<&str>, id: u64) -> Finding {
        let find = |id: u64| self.of(table.oid).iter().find(|partition| partition.id == id);
        let condition = |partition: &Partition| {
            let key = partition.parent.map_or(table_key, |parent| find(parent)?.partition_key.as_deref())?;
            Some(bounds_condition(key, &partition.bounds))
        };

        let conditions: Option<Vec<String>> = successors(find(id), |it| find(it.parent?)).map(condition).collect();
        let has_rows = |all: Vec<String>| format!("EXISTS (SELECT FROM {} WHERE {})", source(table), all.join(" AND "));

        Finding {
            is_unsent: false,
            difference: ExtraRows,
            cause: "a partition was detached or dropped, and other rows may be within its bounds".to_owned(),
            condition: conditions.filter(|all| !all.is_empty()).map(has_rows),
            truncated_part: None,
        }
    }
}
