//! Gives columns the collations that a shape states. A column does without a collation that the target cannot have.

use connect_change_events::shape::{Collation, QualifiedName};

use super::catalog::{Catalog, ExistingColumn};
use super::{Planner, SQL, create_schema, quote};
use crate::sink::shapes::Script;
use crate::sink::shapes::columns::PlannedColumn;

impl<'a> Planner<'a> {
    /// Returns the stated collations that no column of the table has yet.
    pub fn unproven_collations(&self) -> Vec<&'a Collation> {
        let columns = || self.catalog.table.iter().flat_map(|table| &table.columns);
        let mut unproven: Vec<&Collation> = Vec::new();

        for collation in self.change.shape.collations.values().filter(|_| self.shares_dialect()) {
            let is_used = columns().any(|column| column.collation.as_ref() == Some(&collation.name));

            if !is_used && !unproven.contains(&collation) {
                unproven.push(collation);
            }
        }
        unproven
    }

    fn collation(&self, column: &PlannedColumn<'_>) -> Option<&'a QualifiedName> {
        let name = &self.change.shape.collations.get(&column.stated?.name)?.name;

        (self.shares_dialect() && !self.missing_collations.contains(&name)).then_some(name)
    }

    pub(super) fn collate_clause(&self, column: &PlannedColumn<'_>) -> String {
        self.collation(column).map(|name| format!(" COLLATE {}", quote(name))).unwrap_or_default()
    }

    /// An older source states no collations, so a missing statement does not mean the default one.
    fn source_states_collations(&self) -> bool {
        let has_stated = self.change.previous.is_some_and(|previous| previous.has_collations);

        self.shares_dialect() && (has_stated || !self.change.shape.collations.is_empty())
    }

    /// A column without a stated collation may have another, unless that merges rows which the source tells apart.
    pub(super) fn lacks_collation(&self, column: &PlannedColumn<'_>, existing: &ExistingColumn) -> bool {
        match self.collation(column) {
            Some(name) => existing.collation.as_ref() != Some(name),
            None => existing.is_nondeterministic && self.source_states_collations(),
        }
    }

    /// Returns a column that compares strings as equal although its source may not.
    pub fn merging_column(&self) -> Option<&'a str> {
        let columns = self.change.columns();
        let merges = |existing: &&ExistingColumn| {
            let planned = columns.iter().find(|column| column.name == existing.name);

            existing.is_nondeterministic && planned.is_some_and(|column| self.lacks_collation(column, existing))
        };

        self.catalog.table.as_ref()?.columns.iter().find(merges).map(|column| column.name.as_str())
    }
}

/// Returns a statement that fails unless the target can use a collation.
pub(in crate::sink) fn probe(collation: &Collation) -> String {
    format!("SELECT 'a' < 'b' COLLATE {}", quote(&collation.name))
}

/// Returns `None` for a built-in collation, which only the server's installation can provide.
pub(in crate::sink) fn creation(catalog: &Catalog, collation: &Collation) -> Option<Script> {
    if collation.options.is_empty() {
        return None;
    }

    let option = |(name, value): (&String, &String)| format!("{} = {}", SQL.quote(name), SQL.text_literal(value));
    let options: Vec<String> = collation.options.iter().map(option).collect();

    let mut script = Script::default();
    create_schema(catalog, &collation.name.schema, &mut script);
    script.push(format!("CREATE COLLATION IF NOT EXISTS {} ({})", quote(&collation.name), options.join(", ")));
    script.push(probe(collation));
    Some(script)
}
