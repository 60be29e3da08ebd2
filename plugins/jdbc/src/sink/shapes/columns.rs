//! Matches the columns and the key of a shape with the target's table.

use connect_change_events::has_computed_default;
use connect_change_events::shape::{ColumnShape, Generation};
use connect_positions::AppliedShape;
use connect_sql::dialect::postgres_names::{hashed, renamed_columns};
use connect_sql::table::is_same_key;
use connect_sql::{Dialect, Result};

use super::{Conversion, Script, ShapeChange};
use crate::sink::layout::ColumnField;
use crate::sink::tables::comparable_name;

/// A column that the table should have.
pub(super) struct PlannedColumn<'a> {
    /// Its name in the target.
    pub name: &'a str,
    /// `None` if a transformation has added the field.
    pub stated: Option<&'a ColumnShape>,
    pub field: Option<&'a ColumnField>,
    /// Its index in the previous shape.
    pub previous: Option<usize>,
    /// Its present name in the table.
    pub existing: Option<&'a str>,
}

impl<'a> PlannedColumn<'a> {
    fn source_name(&self) -> &'a str {
        self.field.map_or(self.name, ColumnField::source_name)
    }

    pub fn is_key(&self) -> bool {
        self.field.is_some_and(|field| field.is_key)
    }

    /// The sink always writes the key, so the target must not compute it.
    pub fn generation(&self) -> Option<&'a Generation> {
        self.stated?.generation.as_ref().filter(|_| !self.is_key())
    }
}

pub(super) struct ColumnMatch<'a> {
    pub columns: Vec<PlannedColumn<'a>>,
    /// The copy's columns that have no successor.
    pub dropped: Vec<&'a str>,
}

/// What happens to the primary key.
#[derive(Clone, Copy)]
pub(super) struct KeyPlan {
    pub drops: bool,
    pub adds: bool,
}

impl<'a> ShapeChange<'a> {
    /// Returns the columns of a new table.
    pub(super) fn columns(&self) -> Vec<PlannedColumn<'a>> {
        let fields = &self.evolution.target.layout.fields;
        let planned = |name: &'a str, stated| {
            let field = fields.iter().find(|field| field.source_name() == name);
            let name = field.map_or(name, |field| &field.name);

            PlannedColumn { name, stated, field, previous: None, existing: None }
        };

        let stated = self.shape.columns.iter().map(|column| planned(&column.name, Some(column)));
        let unstated = fields.iter().filter(|field| self.shape.columns.iter().all(|it| it.name != field.source_name()));

        stated.chain(unstated.map(|field| planned(field.source_name(), None))).collect()
    }

    pub(super) fn match_columns(&self, existing: &[&'a str], script: &mut Script) -> ColumnMatch<'a> {
        let product = self.evolution.dialect.product;
        let comparable: Vec<String> = existing.iter().map(|name| comparable_name(product, name)).collect();
        let find = |name: &str| {
            let name = comparable_name(product, name);
            comparable.iter().position(|it| *it == name).map(|index| existing[index])
        };

        let previous = self.previous.map_or(&[][..], |previous| &previous.columns);
        let previous: Vec<&str> = previous.iter().map(|(_, name)| name.as_str()).collect();

        let renamed = renamed_columns(self.evolution.dialect, &previous);
        let find_previous = |name: &str| match renamed.get(name) {
            Some(new_name) => find(&hashed(name)).or_else(|| find(new_name)),
            None => find(name),
        };
        let mut owned: Vec<&str> = previous.iter().filter_map(|name| find_previous(name)).collect();

        let mut columns = self.columns();
        let names = columns.iter().map(PlannedColumn::source_name);
        let indexes = self.previous.map(|previous| previous.find_columns(self.shape, names)).unwrap_or_default();

        for (position, column) in columns.iter_mut().enumerate() {
            column.previous = indexes.get(position).copied().flatten();

            let adopted = find(column.name).filter(|name| !owned.contains(name));
            column.existing = adopted.or_else(|| find_previous(previous[column.previous?]));

            if adopted.is_some() && self.previous.is_some() && column.stated.is_some() && column.field.is_some() {
                script.mark_for_backfill(format!("the target already had a column {}", column.name));
            }
        }

        owned.retain(|name| columns.iter().all(|column| column.existing != Some(name)));
        ColumnMatch { columns, dropped: owned }
    }

    /// The table cannot tell this, because the sink widens a column for values such as the date `infinity`.
    pub(super) fn has_new_type(&self, column: &PlannedColumn<'_>) -> Option<bool> {
        let Some(stated) = column.stated else { return Some(false) };

        Some(!self.previous?.has_type(column.previous?, stated))
    }

    /// Returns the expression that gives a new column its value in the existing rows.
    pub(super) fn initial_value(
        &self,
        column: &PlannedColumn<'_>,
        type_name: &str,
        conversion: Conversion,
        script: &mut Script,
    ) -> Result<Option<String>> {
        let default = match column.field.filter(|_| !conversion.loses_values()) {
            Some(field) => self.evolution.default_expression(field, type_name)?,
            None => None,
        };

        // A default that looks computed may be a real constant, for which the source does not mark the table.
        let omits_default = column.field.is_some_and(|field| has_computed_default(&field.schema));
        let lacks_key = column.is_key() && default.is_none();

        if column.previous.is_some() || column.generation().is_some() || lacks_key || omits_default {
            script.mark_for_backfill(format!("its rows lack the values of the column {}", column.name));
        }
        Ok(default)
    }

    /// Takes the table's primary key and the unique keys that remain, with the present names of their columns.
    pub(super) fn plan_key(&self, matched: &ColumnMatch<'_>, primary: &[String], unique: &[Vec<String>]) -> KeyPlan {
        let key = self.key();
        let serves = |columns: &[String]| {
            let renamed: Option<Vec<String>> = columns.iter().map(|it| Some(matched.new_name(it)?.into())).collect();
            renamed.is_some_and(|renamed| !key.is_empty() && is_same_key(&renamed, &key))
        };

        let is_dropped = |name: &String| matched.dropped.contains(&name.as_str());
        let adds = !key.is_empty() && !serves(primary) && !unique.iter().any(|columns| serves(columns));
        let is_obsolete = adds
            || primary.iter().any(is_dropped)
            || self.previous.is_some_and(|previous| is_same_key(&self.previous_key(previous), primary))
            || (key.is_empty() && primary.iter().all(|name| matched.new_name(name).is_some()));

        KeyPlan { drops: !primary.is_empty() && !serves(primary) && is_obsolete, adds }
    }

    /// Returns the target's names for the columns of the previous key.
    fn previous_key(&self, previous: &AppliedShape) -> Vec<String> {
        let names: Vec<&str> = previous.columns.iter().map(|(_, name)| name.as_str()).collect();
        let renamed = renamed_columns(self.evolution.dialect, &names);

        previous.key.iter().map(|name| renamed.get(name.as_str()).unwrap_or(name).clone()).collect()
    }
}

impl<'a> ColumnMatch<'a> {
    pub fn new_name(&self, existing: &str) -> Option<&'a str> {
        self.columns.iter().find(|column| column.existing == Some(existing)).map(|column| column.name)
    }

    /// Returns the old and the new name of each renamed column.
    pub fn renames(&self) -> Vec<(&'a str, &'a str)> {
        let pairs = self.columns.iter().filter_map(|column| Some((column.existing?, column.name)));

        pairs.filter(|(old, new)| old != new).collect()
    }
}

/// Returns the clauses that rename columns one at a time. Temporary names let them swap names.
pub(super) fn rename_clauses(dialect: Dialect, renames: &[(&str, &str)]) -> Vec<String> {
    let clause = |old: &str, new: &str| format!("RENAME COLUMN {} TO {}", dialect.quote(old), dialect.quote(new));
    let mut first = Vec::new();
    let mut second = Vec::new();

    for (index, (old, new)) in renames.iter().enumerate() {
        if renames.iter().any(|(taken, _)| taken.eq_ignore_ascii_case(new)) {
            let temporary = format!("__connect_renamed_{index}");
            first.push(clause(old, &temporary));
            second.push(clause(&temporary, new));
        } else {
            first.push(clause(old, new));
        }
    }

    [first, second].concat()
}

pub(super) fn default_clause(expression: Option<&str>) -> String {
    expression.map(|sql| format!(" DEFAULT {sql}")).unwrap_or_default()
}
