//! Finds the changes between two definitions of a table that may have changed its rows.

use std::collections::{BTreeMap, BTreeSet};

use connect_api::Value;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use super::column_types::ColumnTypes;
use crate::records::SentField;
use crate::statement::{ColumnChanges, Declaration};
use crate::table::{Column, TableDefinition};
use crate::values::Literal;

/// The number of column names that are remembered. Beyond it, every new column counts as reusing a name.
const NAMES_MAX: usize = 2000;

/// The fields of a table's events. Names are hashed, so that the widest table fits into a memo.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Layout {
    /// The [fingerprint](SentField::fingerprint) of each field, by its name.
    fields: BTreeMap<u32, u32>,
    key: Vec<u32>,
    /// The present and former fields, in lower case. A target may have values for all of them.
    used_names: BTreeSet<u32>,
    /// The columns that a statement has added with null, or with an initial value, in all rows.
    expected: BTreeSet<u32>,
    /// The constants that columns had in all rows when they were added. They stay while their columns are sent, because
    /// a crash can lose the first definition event that has one.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    initial_values: BTreeMap<u32, Literal>,
    #[serde(skip_serializing_if = "ColumnTypes::is_empty")]
    pub types: ColumnTypes,
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct LayoutChange {
    pub has_other_fields: bool,
    /// Why the rows that were sent may be wrong now.
    pub backfill_cause: Option<String>,
    /// The columns that still exist, but are no longer sent.
    pub excluded: Vec<String>,
    /// By the index of a column, the value for the rows of a target that lacks it.
    pub initial_values: Vec<(usize, Value)>,
}

impl Layout {
    pub fn is_known(&self) -> bool {
        !self.used_names.is_empty()
    }

    /// Notes the changes of a statement. The error says why the rows that were sent may be wrong now.
    pub fn alter(&mut self, changes: &ColumnChanges, states_initial_values: bool) -> Result<(), String> {
        let hides_conversion = changes.sets_default_charset && self.types.depends_on_default_charset();

        if hides_conversion || changes.converted_to.is_some_and(|charset| !self.types.convert(charset)) {
            return Err("another character set may have changed its values".to_owned());
        }
        if let Some((column, _)) = changes.redefined.iter().find(|(column, it)| !self.redefine(column, it)) {
            return Err(format!("the new definition of its column {column} may have changed values"));
        }

        for (column, value) in &changes.added {
            if value.is_some() && !states_initial_values {
                return Err(format!("its new column {column} has values without events"));
            }
            if !self.expect(column, value.as_ref()) {
                return Err(format!("its new column {column} has the name of an earlier one"));
            }
        }
        Ok(())
    }

    /// Returns whether a statement has redefined a column of the key since the last definition.
    pub fn has_redefined_key(&self) -> bool {
        self.key.iter().any(|name| self.types.is_redefined(*name))
    }

    /// Returns false if the column's values may have changed.
    fn redefine(&mut self, column: &str, declaration: &Declaration) -> bool {
        let name = hash(column);

        if self.expected.contains(&name) {
            return declaration.is_nullable && !self.initial_values.contains_key(&name);
        }
        self.types.redefine(name, declaration)
    }

    /// Notes a new column that has one value in all rows. Returns false if a target may have old values under its name.
    pub fn expect(&mut self, column: &str, value: Option<&Literal>) -> bool {
        let has_capacity = self.used_names.len() + self.expected.len() < NAMES_MAX;
        let is_unused = has_capacity && !self.used_names.contains(&hash(&column.to_lowercase()));

        if !is_unused {
            return false;
        }

        let name = hash(column);
        self.expected.insert(name);
        self.initial_values.remove(&name);
        self.initial_values.extend(value.map(|literal| (name, literal.clone())));
        true
    }

    /// Takes the next definition. See [`ColumnTypes::find_loss`] for `allows_new_formats`.
    pub fn update(
        &mut self,
        definition: &TableDefinition,
        fields: &[SentField],
        allows_new_formats: bool,
    ) -> LayoutChange {
        let name = |column: usize| definition.columns[column].name.as_str();
        let fingerprint = |field: &SentField| field.fingerprint(&definition.columns[field.column].column_type);

        let new_fields: BTreeMap<u32, u32> = fields.iter().map(|it| (hash(name(it.column)), fingerprint(it))).collect();
        let new_key: Vec<u32> = definition.key.iter().map(|&column| hash(name(column))).collect();

        let mut change = LayoutChange::default();
        if self.is_known() {
            let unexplained = fields.iter().find(|field| !self.has_values(field, &definition.columns[field.column]));
            let changed = unexplained.map(|field| field.column);
            let changed = changed.or_else(|| self.types.find_loss(definition, allows_new_formats));

            let is_excluded = |name: u32| self.fields.contains_key(&name) && !new_fields.contains_key(&name);
            let excluded = definition.columns.iter().filter(|column| is_excluded(hash(&column.name)));

            change.has_other_fields = new_fields != self.fields;
            change.excluded = excluded.map(|column| column.name.clone()).collect();
            change.backfill_cause = match changed {
                Some(column) => Some(format!("its column {} is new or has changed", name(column))),
                None => (new_key != self.key).then(|| "its key has changed".to_owned()),
            };
        }

        self.convert_initial_values(definition, fields, &mut change);

        for field in fields {
            if self.used_names.len() < NAMES_MAX {
                self.used_names.insert(hash(&name(field.column).to_lowercase()));
            }
        }

        // An expected column that is not sent may get values from now on.
        self.expected.clear();
        self.fields = new_fields;
        self.key = new_key;
        self.types.set_definition(definition);
        change
    }

    /// Keeps only the initial values that the definition's events can state.
    fn convert_initial_values(
        &mut self,
        definition: &TableDefinition,
        fields: &[SentField],
        change: &mut LayoutChange,
    ) {
        let mut earlier = std::mem::take(&mut self.initial_values);

        for field in fields {
            let Column { name, column_type, .. } = &definition.columns[field.column];
            let Some(literal) = earlier.remove(&hash(name)) else { continue };

            if let Some(value) = literal.value(column_type).filter(|_| field.rule.is_empty()) {
                self.initial_values.insert(hash(name), literal);
                change.initial_values.push((field.column, value));
            } else {
                change.backfill_cause.get_or_insert_with(|| format!("its column {name} has values without events"));
            }
        }
    }

    /// Returns whether a target has values for this field, with the same rule and a type that statements explain.
    fn has_values(&self, field: &SentField, column: &Column) -> bool {
        let name = hash(&column.name);
        let Some(&known) = self.fields.get(&name) else { return self.expected.contains(&name) };

        let earlier = self.types.type_before_redefinition(name).filter(|_| !field.is_hashed);
        known == field.fingerprint(&column.column_type) || earlier.is_some_and(|old| known == field.fingerprint(&old))
    }
}

pub(super) fn hash(name: &str) -> u32 {
    XxHash3_64::oneshot(name.as_bytes()) as u32
}
