//! Finds the changes that may cascade into a table.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use connect_sql::Result;
use connect_sql::binlog_check::constraint_actions;
use serde::{Deserialize, Serialize};

use super::description::Description;
use crate::table::{TableName, quote};

/// A table whose changes may change another table, or its own other rows, without events.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ancestor {
    pub table: TableName,
    pub on_delete: bool,
    /// The columns whose changes cascade. Their case may differ from the definition's.
    pub on_update: Vec<String>,
}

#[derive(Debug, Default)]
pub(super) struct ForeignKey {
    pub name: String,
    pub parent: TableName,
    pub columns: Vec<String>,
    pub parent_columns: Vec<String>,
    pub actions: Actions,
}

/// A foreign key that changes the rows of its table. This is a stored format, so a new field needs a default.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CascadingKey {
    pub parent: TableName,
    /// The case of these names may differ from the definitions'.
    pub columns: Vec<String>,
    pub parent_columns: Vec<String>,
    pub actions: Actions,
    /// Whether each child has exactly the values of its parent, so that any target can find it.
    pub is_exact: bool,
}

/// Returns the foreign keys of a table in an order that does not depend on their names.
pub(super) fn cascading_keys(table: &Description) -> Vec<CascadingKey> {
    let is_exact = |name: &String| {
        table.columns.iter().any(|column| column.name.eq_ignore_ascii_case(name) && column.is_compared_exactly())
    };
    let cascading_key = |key: &ForeignKey| CascadingKey {
        parent: key.parent.clone(),
        columns: key.columns.clone(),
        parent_columns: key.parent_columns.clone(),
        actions: key.actions,
        is_exact: key.columns.iter().all(is_exact),
    };

    let mut keys: Vec<CascadingKey> = table.foreign_keys.iter().map(cascading_key).collect();
    keys.sort();
    keys
}

/// What a change of a parent does to its children.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Actions {
    pub deletes_on_delete: bool,
    pub updates_on_delete: bool,
    pub updates_on_update: bool,
}

impl Actions {
    /// Finds a foreign key in the result of `SHOW CREATE TABLE`. One that is not found may do anything.
    pub fn parse(create_table: &str, name: &str) -> Actions {
        let start = format!("CONSTRAINT {} FOREIGN KEY", quote(name));
        let found = constraint_actions(create_table).find(|(constraint, _)| constraint.starts_with(&start));
        let has = |action: &str| found.is_none_or(|(_, actions)| actions.contains(action));

        Actions {
            deletes_on_delete: has("ON DELETE CASCADE"),
            updates_on_delete: has("ON DELETE SET"),
            updates_on_update: has("ON UPDATE CASCADE") || has("ON UPDATE SET"),
        }
    }

    pub fn is_empty(self) -> bool {
        self == Actions::default()
    }
}

/// The foreign keys of each child table.
pub(super) type ForeignKeys = HashMap<TableName, Result<Vec<ForeignKey>>>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Effect<'a> {
    Delete,
    /// An update of this column, or of any.
    Update(Option<&'a str>),
}

impl ForeignKey {
    /// Returns the changes of the parent that have this effect on the child.
    fn causes_of(&self, effect: Effect<'_>) -> Vec<Effect<'_>> {
        let has_column = |name: &str| self.columns.iter().any(|column| column.to_lowercase() == name.to_lowercase());
        let mut causes = Vec::new();

        match effect {
            Effect::Delete if self.actions.deletes_on_delete => causes.push(Effect::Delete),
            Effect::Update(column) if column.is_none_or(has_column) => {
                if self.actions.updates_on_delete {
                    causes.push(Effect::Delete);
                }
                if self.actions.updates_on_update {
                    causes.extend(self.parent_columns.iter().map(|column| Effect::Update(Some(column))));
                }
            }
            _ => {}
        }
        causes
    }
}

pub(super) fn ancestors(table: &TableName, foreign_keys: &ForeignKeys) -> Vec<Ancestor> {
    let mut pending = vec![(table, Effect::Delete), (table, Effect::Update(None))];
    let mut causes = BTreeSet::new();

    while let Some((child, effect)) = pending.pop() {
        let Some(Ok(keys)) = foreign_keys.get(child) else { continue };

        for key in keys {
            let found = key.causes_of(effect).into_iter().map(|cause| (&key.parent, cause));
            pending.extend(found.filter(|cause| causes.insert(*cause)));
        }
    }

    let mut ancestors = BTreeMap::new();
    for (table, cause) in causes {
        let ancestor =
            ancestors.entry(table).or_insert_with(|| Ancestor { table: table.clone(), ..Ancestor::default() });

        match cause {
            Effect::Delete => ancestor.on_delete = true,
            Effect::Update(column) => ancestor.on_update.extend(column.map(str::to_owned)),
        }
    }
    ancestors.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the ancestors of `c`. Each key has a child, its column, a parent whose `id` it references, and actions.
    fn check(keys: &[[&str; 4]]) -> Vec<String> {
        let entry = |[child, column, parent, actions]: &[&str; 4]| {
            let key = ForeignKey {
                name: "k".into(),
                parent: TableName::new("d", *parent),
                columns: vec![column.to_string()],
                parent_columns: vec!["id".into()],
                actions: Actions::parse(&format!("  CONSTRAINT `k` FOREIGN KEY (a) REFERENCES p (id) {actions}"), "k"),
            };
            (TableName::new("d", *child), Ok(vec![key]))
        };

        let found = ancestors(&TableName::new("d", "c"), &keys.iter().map(entry).collect());
        found.iter().map(|it| format!("{} {} [{}]", it.table.name, it.on_delete, it.on_update.join(","))).collect()
    }

    #[test]
    fn follows_only_the_actions_that_reach_the_table() {
        let (delete, set_null, update) = ("ON DELETE CASCADE", "ON DELETE SET NULL", "ON UPDATE CASCADE");

        assert!(check(&[["c", "p", "b", "ON DELETE NO ACTION"], ["b", "p", "a", delete]]).is_empty());
        assert_eq!(check(&[["c", "p", "b", set_null], ["b", "p", "a", delete]]), ["a true []", "b true []"]);
        assert_eq!(check(&[["c", "p", "b", delete], ["b", "p", "a", set_null]]), ["b true []"]);
        assert_eq!(check(&[["c", "p", "b", update], ["b", "p", "a", update]]), ["b false [id]"]);
        assert_eq!(check(&[["c", "p", "b", update], ["b", "ID", "a", set_null]]), ["a true []", "b false [id]"]);
        assert_eq!(check(&[["c", "p", "c", delete]]), ["c true []"]);
    }
}
