//! Follows hidden tables and columns through renames, so that their rules keep applying.
//!
//! The server identifies both only by name, so the history attaches former names to each name. Rules are also matched
//! against those, and removing a rule releases what it hid. A name keeps its history when its table is dropped or
//! renamed: an online migration gives it to a copy of the same data, and a restart can repeat older changes.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use connect_api::tables::{MEMO_BYTES_MAX, TableReporter};
use connect_capture::{ColumnRules, Origins};
use connect_copy::memo_keys::MYSQL_NAMES_PREFIX;
use serde::{Deserialize, Serialize};

use crate::catalog::GeneratedInputs;
use crate::settings::{TableFilter, is_shadow_table};
use crate::table::{TableDefinition, TableName};

type Names = BTreeSet<String>;

#[derive(Default)]
pub(super) struct NameHistory {
    reporter: TableReporter,
    /// Only the tables that have a hidden column or a rename.
    tables: HashMap<String, TableHistory>,
    empty: TableHistory,
}

/// This is stored as JSON, so fields may only be added. Column names are in lower case.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct TableHistory {
    /// The latest columns, if any of them is hidden.
    columns: Names,
    /// As `DATABASE.TABLE`.
    former_tables: Names,
    former_columns: BTreeMap<String, Names>,
    /// The columns that appeared when a hidden one vanished, without a statement that explains it.
    guessed: Names,
    /// The former names that an exclude list has spelled out.
    pub excluded_as: BTreeSet<TableName>,
    /// The hidden columns from which each generated column is computed, also through other generated columns.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    hidden_inputs: BTreeMap<String, Names>,
}

impl NameHistory {
    /// Reads the history from a connector's memos. Later changes are stored with `reporter`.
    pub fn restore(memos: &BTreeMap<String, String>, reporter: TableReporter) -> NameHistory {
        let mut history = NameHistory { reporter, ..NameHistory::default() };

        for (key, json) in memos {
            let Some(table) = key.strip_prefix(MYSQL_NAMES_PREFIX) else { continue };

            match serde_json::from_str(json) {
                Ok(stored) => _ = history.tables.insert(table.to_owned(), stored),
                Err(error) => tracing::warn!(table, %error, "cannot read the former names of a table and its columns"),
            }
        }
        history
    }

    pub fn get(&self, table: &TableName) -> &TableHistory {
        self.tables.get(&table.to_string()).unwrap_or(&self.empty)
    }

    pub fn observe(&mut self, rules: &ColumnRules, definition: &TableDefinition) {
        let columns = definition.columns.iter().map(|column| column.name.to_lowercase()).collect();

        self.update(rules, &definition.name, |history, table| {
            history.replace_columns(rules, table, columns);
            history.forget_redundant_tables(rules, table);
        });
    }

    pub fn observe_generated(&mut self, rules: &ColumnRules, table: &TableName, generated: &GeneratedInputs) {
        // A generated column can only refer to the generated columns before it.
        self.update(rules, table, |history, table| {
            for (column, inputs) in generated {
                let direct: Names = inputs.iter().map(|input| input.to_lowercase()).collect();
                let indirect: Names = direct.iter().flat_map(|input| history.hidden_inputs_of(input)).collect();

                let mut hidden = &direct | &indirect;
                hidden.retain(|input| rules.is_private(&history.origins(rules, table, input)));

                if !hidden.is_empty() {
                    history.hidden_inputs.entry(column.to_lowercase()).or_default().extend(hidden);
                }
            }
        });
    }

    pub fn rename_columns(&mut self, rules: &ColumnRules, table: &TableName, renames: &[(String, String)]) {
        let renames = renames.iter().map(|(old, new)| (old.to_lowercase(), new.to_lowercase()));
        let renames: BTreeMap<String, String> = renames.filter(|(old, new)| old != new).collect();

        // The renames of one statement take effect together.
        let before = self.get(table).clone();
        self.update(rules, table, |history, _| {
            history.columns = before.columns.iter().map(|name| renames.get(name).unwrap_or(name).clone()).collect();

            for (old, new) in &renames {
                history.add_former_columns(new, before.names_of(old));
                history.guessed.extend(before.guessed.contains(old).then(|| new.clone()));
            }
        });
    }

    pub fn rename_table(&mut self, rules: &ColumnRules, filter: &TableFilter, from: &TableName, to: &TableName) {
        let mut moved = self.get(from).clone();

        if rules.hides_columns() {
            moved.former_tables.insert(from.to_string());
        }
        if filter.excludes_by_name(from) && !is_shadow_table(from) {
            moved.excluded_as.insert(from.clone());
        }

        self.update(rules, to, |history, table| history.merge(rules, table, moved));
    }

    fn update(&mut self, rules: &ColumnRules, name: &TableName, change: impl FnOnce(&mut TableHistory, &str)) {
        let table = name.to_string();
        let mut history = self.get(name).clone();
        change(&mut history, &table);

        if !history.columns.iter().any(|column| history.is_hidden(rules, &table, column)) {
            history.columns.clear();
        }
        if history == *self.get(name) {
            return;
        }

        let key = format!("{MYSQL_NAMES_PREFIX}{table}");
        if history == self.empty {
            self.reporter.set_memo(&key, None);
            self.tables.remove(&table);
            return;
        }

        // An outdated memo hides more than none. The audit reports that case.
        if let Some(memo) = history.to_memo() {
            self.reporter.set_memo(&key, Some(memo));
        }
        self.tables.insert(table, history);
    }
}

impl TableHistory {
    /// Returns `None` if the history is too large.
    pub fn to_memo(&self) -> Option<String> {
        serde_json::to_string(self).ok().filter(|json| json.len() <= MEMO_BYTES_MAX)
    }

    /// Returns the present and former names under which a rule hides a column.
    pub fn origins(&self, rules: &ColumnRules, table: &str, column: &str) -> Origins {
        let columns = self.names_of(&column.to_lowercase());

        self.qualify(table, &columns).filter(|name| rules.hides(name)).collect()
    }

    /// Returns whether a column is hidden only under another column name.
    pub fn is_hidden_by_rename(&self, rules: &ColumnRules, table: &str, column: &str) -> bool {
        let own_name = Names::from([column.to_owned()]);

        self.is_hidden(rules, table, column) && !self.qualify(table, &own_name).any(|name| rules.hides(&name))
    }

    /// Returns whether a column is, or once was, computed from one that an exclusion or a mask matches.
    pub fn is_derived(&self, rules: &ColumnRules, table: &str, column: &str) -> bool {
        let is_private = |input: String| rules.is_private(&self.origins(rules, table, &input));

        !self.hidden_inputs.is_empty() && self.hidden_inputs_of(&column.to_lowercase()).any(is_private)
    }

    fn hidden_inputs_of(&self, column: &str) -> impl Iterator<Item = String> {
        self.names_of(column).into_iter().filter_map(|name| self.hidden_inputs.get(&name)).flatten().cloned()
    }

    pub fn is_guessed(&self, column: &str) -> bool {
        self.guessed.contains(&column.to_lowercase())
    }

    fn is_hidden(&self, rules: &ColumnRules, table: &str, column: &str) -> bool {
        !self.origins(rules, table, column).is_empty()
    }

    /// Combines the columns with each of the table's names.
    fn qualify<'a>(&'a self, table: &'a str, columns: &'a Names) -> impl Iterator<Item = String> {
        let tables = self.former_tables.iter().map(String::as_str).chain([table]);

        tables.flat_map(move |table| columns.iter().map(move |column| format!("{table}.{column}")))
    }

    fn names_of(&self, column: &str) -> Names {
        self.former_columns.get(column).into_iter().flatten().cloned().chain([column.to_owned()]).collect()
    }

    fn add_former_columns(&mut self, column: &str, names: Names) {
        self.former_columns.entry(column.to_owned()).or_default().extend(names);
    }

    /// Gives each new column the names of the hidden columns that have vanished, unless their successors are known.
    fn replace_columns(&mut self, rules: &ColumnRules, table: &str, columns: Names) {
        let appeared = &columns - &self.columns;
        let mut unexplained = Names::new();

        for vanished in &self.columns - &columns {
            if !self.is_hidden(rules, table, &vanished) {
                continue;
            }

            // Repeated changes show a known rename in reverse.
            let names = self.names_of(&vanished);
            let successors: Vec<&String> =
                appeared.iter().filter(|new| !self.names_of(new).is_disjoint(&names)).collect();

            for successor in &successors {
                self.add_former_columns(successor, names.clone());
            }
            if successors.is_empty() {
                unexplained.extend(names);
            }
        }

        for column in appeared.into_iter().filter(|_| !unexplained.is_empty()) {
            self.add_former_columns(&column, unexplained.clone());
            self.guessed.insert(column);
        }
        self.columns = columns;
    }

    /// Keeps a former table name only if it makes another entry of a rule match a column. A daily swap would otherwise
    /// let the history grow without limit.
    fn forget_redundant_tables(&mut self, rules: &ColumnRules, table: &str) {
        let columns: Names = self.columns.iter().flat_map(|column| self.names_of(column)).collect();
        let mut matches = BTreeSet::new();

        let mut adds_match = |table: &str| {
            let known = matches.len();

            for (rule, patterns) in rules.hiding_patterns().enumerate() {
                for column in &columns {
                    let entries = patterns.matching_entries([&format!("{table}.{column}")]);
                    matches.extend(entries.into_iter().map(|entry| (rule, entry, column)));
                }
            }
            matches.len() > known
        };

        adds_match(table);
        self.former_tables.retain(|former| adds_match(former));
    }

    /// Adds the history of a table that takes this name.
    fn merge(&mut self, rules: &ColumnRules, table: &str, other: TableHistory) {
        self.former_tables.extend(other.former_tables);
        self.guessed.extend(other.guessed);
        self.excluded_as.extend(other.excluded_as);

        for (column, inputs) in other.hidden_inputs {
            self.hidden_inputs.entry(column).or_default().extend(inputs);
        }
        for (column, names) in other.former_columns {
            self.add_former_columns(&column, names);
        }

        // A visible column must still count as new, because it may replace a hidden one of the previous table.
        let is_known = |column: &String| self.columns.is_empty() || self.is_hidden(rules, table, column);
        let known: Names = other.columns.into_iter().filter(is_known).collect();
        self.columns.extend(known);
    }
}
