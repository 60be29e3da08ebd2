//! Defines the changes by which a target's table follows the shapes that its source states.

use std::collections::BTreeMap;
use std::ops::Not;
use std::sync::Arc;

use connect_change_events::shape::{ColumnShape, CustomType, TableShape, TypeDefinition};
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use crate::state::TargetName;

/// The number of a column that the source no longer states.
const REMOVED_COLUMN: i32 = -1;

/// A change to a table that the copy owns. A store that cannot make it within the transaction must expect it again.
pub enum Alteration {
    Reshape(Reshape),
    /// `to` may be in another schema.
    Rename {
        from: TargetName,
        to: TargetName,
    },
    /// The table may not exist.
    Drop(TargetName),
    /// Builds a [deferred](Reshape::defers_key) key, unless the table has one or does not exist.
    AddKey {
        table: TargetName,
        /// The source's names of the columns.
        key: Vec<String>,
    },
}

/// Creates a table, or makes it match a shape. The work's first record is the definition event.
pub struct Reshape {
    pub table: TargetName,
    pub shape: Box<TableShape>,
    pub previous: Option<Arc<AppliedShape>>,
    /// Whether the table will be copied again, so that this change may leave its rows wrong or remove them.
    pub may_lose_rows: bool,
    /// Whether the table is new, and may be created without its key. An [`Alteration::AddKey`] follows its first rows.
    pub defers_key: bool,
    /// Whether existing columns keep their collations for now, because changing them locks the table.
    pub defers_collations: bool,
}

/// What the target remembers of the last shape. The copy owns these columns and constraints, and no others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AppliedShape {
    pub id: String,
    /// Each column's number and name.
    pub columns: Vec<(Option<i32>, String)>,
    /// A hash of each column's type.
    pub column_types: Vec<u32>,
    pub key: Vec<String>,
    pub enums: Vec<CustomType>,
    /// The names, by ID.
    pub constraints: BTreeMap<u64, String>,
    pub partitions: Vec<u64>,
    /// Whether this shape or an earlier one has stated a collation. A source before 0.6 states none.
    #[serde(skip_serializing_if = "Not::not")]
    pub has_collations: bool,
    /// A hash of the ID, the key, and the names and types of the columns.
    pub layout: u64,
    /// A hash of the whole shape.
    pub fingerprint: u64,
}

impl AppliedShape {
    pub fn new(shape: &TableShape, previous: Option<&AppliedShape>) -> AppliedShape {
        let constraints = match &shape.constraints {
            Some(constraints) => constraints.iter().map(|it| (it.id, it.name.clone())).collect(),
            None => previous.map(|previous| previous.constraints.clone()).unwrap_or_default(),
        };

        let columns: Vec<_> = shape.columns.iter().map(|it| (it.number, &it.name, &it.sql_type)).collect();
        let enums = shape.types.iter().filter(|it| matches!(it.definition, TypeDefinition::Enum { .. }));

        AppliedShape {
            id: shape.id.clone(),
            columns: shape.columns.iter().map(|column| (column.number, column.name.clone())).collect(),
            column_types: shape.columns.iter().map(type_hash).collect(),
            key: shape.key.clone(),
            enums: enums.cloned().collect(),
            constraints,
            partitions: shape.partitions.iter().map(|partition| partition.id).collect(),
            has_collations: !shape.collations.is_empty() || previous.is_some_and(|it| it.has_collations),
            layout: hash(&(&shape.id, &shape.key, columns)),
            fingerprint: hash(shape),
        }
    }

    /// Returns the index that each of these columns of `next` had in this shape. `names` must be in the table's order.
    pub fn find_columns<'a>(&self, next: &TableShape, names: impl Iterator<Item = &'a str>) -> Vec<Option<usize>> {
        let numbers: Vec<i32> = next.columns.iter().filter_map(|column| column.number).collect();
        let mut last_index = None;

        let find = |name: &str| {
            let stated = next.columns.iter().find(|column| column.name == name);
            let number = stated.and_then(|stated| stated.number);

            let mut index = self.columns.iter().position(|(old_number, old_name)| match (*old_number, number) {
                (Some(old), Some(new)) => old == new,
                (old, _) => old_name == name && old.is_none_or(|old| !numbers.contains(&old)),
            });

            // Columns keep their order, so one that has moved was dropped and added again.
            let is_unnumbered = self.id == next.id && stated.is_some() && number.is_none();
            index.take_if(|index| is_unnumbered && Some(*index) < last_index);
            last_index = last_index.max(index);
            index
        };
        names.map(find).collect()
    }

    /// Returns whether the column at `index` had the type of `column`.
    pub fn has_type(&self, index: usize, column: &ColumnShape) -> bool {
        self.column_types.get(index) == Some(&type_hash(column))
    }

    /// Returns whether the source expects its sinks to change existing rows without events.
    pub(crate) fn has_renamed_or_removed_data(&self, next: &AppliedShape) -> bool {
        let is_renamed = |(number, name): &(Option<i32>, String)| {
            let mut numbered = next.columns.iter().filter(|column| column.0.is_some() && number.is_some());
            numbered.any(|column| (column.0 == *number) != (column.1 == *name))
        };

        self.columns.iter().any(is_renamed) || self.partitions.iter().any(|id| !next.partitions.contains(id))
    }

    /// Adds the columns that only `previous` has, for a table that keeps them. Returns their names.
    pub(crate) fn keep_columns<'a>(&mut self, previous: &'a AppliedShape) -> Vec<&'a str> {
        let names = previous.columns.iter().map(|(_, name)| name.as_str());
        let kept: Vec<&str> = names.filter(|name| self.columns.iter().all(|column| column.1 != *name)).collect();

        self.columns.extend(kept.iter().map(|name| (Some(REMOVED_COLUMN), (*name).to_owned())));
        kept
    }
}

fn type_hash(column: &ColumnShape) -> u32 {
    hash(&column.sql_type) as u32
}

fn hash(value: &impl Serialize) -> u64 {
    XxHash3_64::oneshot(&serde_json::to_vec(value).expect("all map keys are strings"))
}
