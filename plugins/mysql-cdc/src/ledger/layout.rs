//! Finds the changes between two definitions of a table that may have changed its rows.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use crate::table::TableDefinition;

/// The number of column names that are remembered. Beyond it, every new column counts as reusing a name.
const NAMES_MAX: usize = 2000;

/// The fields of a table's events. Names are hashed, so that the widest table fits into a memo.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Layout {
    /// The type of each field, by its name.
    fields: BTreeMap<u32, u32>,
    key: Vec<u32>,
    /// The present and former fields, in lower case. A target may have values for all of them.
    used_names: BTreeSet<u32>,
    /// The columns that a statement has added with null in all rows.
    expected: BTreeSet<u32>,
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct LayoutChange {
    pub has_other_fields: bool,
    /// Why the rows that were sent may be wrong now.
    pub doubt: Option<String>,
    /// The columns that still exist, but are no longer sent.
    pub excluded: Vec<String>,
}

impl Layout {
    pub fn is_known(&self) -> bool {
        !self.used_names.is_empty()
    }

    /// Notes a new column that is null in all rows. Returns false if a target may have old values under its name.
    pub fn expect(&mut self, column: &str) -> bool {
        let has_capacity = self.used_names.len() + self.expected.len() < NAMES_MAX;
        let is_unused = has_capacity && !self.used_names.contains(&hash(&column.to_lowercase()));

        self.expected.extend(is_unused.then(|| hash(column)));
        is_unused
    }

    /// `fields` has the index and the type of each column that is sent.
    pub fn update(&mut self, definition: &TableDefinition, fields: &[(usize, u32)]) -> LayoutChange {
        let name = |column: usize| definition.columns[column].name.as_str();

        let new_fields: BTreeMap<u32, u32> = fields.iter().map(|&(column, kind)| (hash(name(column)), kind)).collect();
        let new_key: Vec<u32> = definition.key.iter().map(|&column| hash(name(column))).collect();

        let mut change = LayoutChange::default();
        if self.is_known() {
            let changed = fields.iter().find(|&&(column, kind)| !self.has_values(name(column), kind));
            let is_excluded = |name: u32| self.fields.contains_key(&name) && !new_fields.contains_key(&name);
            let excluded = definition.columns.iter().filter(|column| is_excluded(hash(&column.name)));

            change.has_other_fields = new_fields != self.fields;
            change.excluded = excluded.map(|column| column.name.clone()).collect();
            change.doubt = match changed {
                Some(&(column, _)) => Some(format!("its column {} is new or has changed", name(column))),
                None => (new_key != self.key).then(|| "its key has changed".to_owned()),
            };
        }

        for &(column, _) in fields {
            if self.used_names.len() < NAMES_MAX {
                self.used_names.insert(hash(&name(column).to_lowercase()));
            }
        }

        // An expected column that is not sent may get values from now on.
        self.expected.clear();
        self.fields = new_fields;
        self.key = new_key;
        change
    }

    /// Returns whether a target has the right values for this field.
    fn has_values(&self, name: &str, kind: u32) -> bool {
        self.fields.get(&hash(name)).map_or_else(|| self.expected.contains(&hash(name)), |known| *known == kind)
    }
}

fn hash(name: &str) -> u32 {
    XxHash3_64::oneshot(name.as_bytes()) as u32
}
