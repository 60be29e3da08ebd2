//! Follows excluded and masked columns through renames, so that their rules keep applying.
//!
//! Rules match names, but the catalog identifies a column by its table's OID and its number. The history remembers the
//! *origins* of each column: the qualified names under which a rule has hidden it. Rules are also matched against
//! those, so removing a rule still releases the column.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::RangeInclusive;

use connect_api::tables::{MEMO_BYTES_MAX, TableReporter};
use connect_capture::{ColumnRules, Origins};
use connect_copy::memo_keys::POSTGRES_NAMES_PREFIX;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::Relation;

/// The number of names that are kept to recognize one column in old changes.
const COLUMN_NAMES_MAX: usize = 16;

/// What the history knows about the columns of a relation.
#[derive(Default)]
pub(super) struct Resolution {
    /// The origins by position. Empty if no rule hides columns.
    pub origins: Vec<Origins>,
    /// A column that is hidden, although it may be one that no rule is meant for.
    pub doubtful_column: Option<String>,
}

/// A stored generated column in the catalog.
pub(crate) struct GeneratedColumn {
    pub number: i32,
    pub name: String,
    /// Whether a mask can replace its values.
    pub is_string: bool,
    pub inputs: Vec<String>,
}

/// A generated column that reveals hidden ones. This is stored as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct DerivedColumn {
    /// The origins of its inputs.
    inputs: Origins,
    is_string: bool,
}

#[derive(Default)]
pub(crate) struct NameHistory {
    reporter: TableReporter,
    server: Option<i64>,
    tables: HashMap<u32, TableHistory>,
    /// The origins in each table that has had a rename, by its name. A table that is recreated or restored from a dump
    /// takes them over.
    inherited: HashMap<String, BTreeMap<String, Origins>>,
    dropped_at: HashMap<u32, Instant>,
}

/// This is stored as JSON, so fields may only be added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct TableHistory {
    /// The system identifier of the server on which the table has its OID.
    server: Option<i64>,
    /// The latest name, as `SCHEMA.TABLE`.
    name: String,
    /// The names that the catalog has shown for each column number, with the latest one last.
    columns: BTreeMap<i32, Vec<String>>,
    /// The origins by column name.
    origins: BTreeMap<String, Origins>,
    /// The name under which `table.exclude.list` has excluded the table.
    excluded_as: Option<String>,
    /// Whether it gets origins from the partitioned tables above it.
    is_attached: bool,
    /// By column number. A column stays here when it is dropped or loses its expression, because its values remain.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    derived: BTreeMap<i32, DerivedColumn>,
}

impl NameHistory {
    /// Reads the history from a connector's memos. Later changes are stored with `reporter`.
    pub fn restore(&mut self, memos: &BTreeMap<String, String>, reporter: TableReporter) {
        self.reporter = reporter;

        for (key, json) in memos {
            let Some(oid) = key.strip_prefix(POSTGRES_NAMES_PREFIX).and_then(|oid| oid.parse().ok()) else { continue };

            match serde_json::from_str(json) {
                Ok(table) => self.insert(oid, table),
                Err(error) => tracing::warn!(oid, %error, "cannot read the former column names of a table"),
            }
        }
    }

    /// Forgets the OIDs of other servers, where they belong to unrelated tables.
    pub fn set_server(&mut self, server: i64) {
        self.server = Some(server);
        self.tables.retain(|_, table| table.server.is_none_or(|known| known == server));
    }

    fn insert(&mut self, oid: u32, table: TableHistory) {
        if table.has_renames() {
            merge(self.inherited.entry(table.name.clone()).or_default(), &table.origins);
        }
        self.tables.insert(oid, table);
    }

    fn update(&mut self, oid: u32, change: impl FnOnce(&mut TableHistory)) {
        let before = self.tables.remove(&oid).unwrap_or_default();
        let mut table = TableHistory { server: self.server, ..before.clone() };
        change(&mut table);

        if table != before && (table.is_stored() || before.is_stored()) {
            let memo = table.is_stored().then(|| table.to_memo());
            self.reporter.set_memo(&format!("{POSTGRES_NAMES_PREFIX}{oid}"), memo);
        }
        self.insert(oid, table);
    }

    /// Takes note of the names that the catalog has for a table and its column numbers.
    pub(super) fn observe(&mut self, rules: &ColumnRules, oid: u32, name: &str, columns: &[(i32, &str)]) {
        let inherited = self.inherited.get(name).cloned().unwrap_or_default();

        self.update(oid, |table| {
            table.observe(rules, name, columns);
            merge(&mut table.origins, &inherited);
        });
    }

    pub(super) fn observe_generated(&mut self, rules: &ColumnRules, oid: u32, column: &GeneratedColumn) {
        let inputs: Origins = column.inputs.iter().filter_map(|it| self.origins(oid, it)).flatten().cloned().collect();

        if rules.is_private(&inputs) {
            self.update(oid, |table| {
                let derived = table.derived.entry(column.number).or_default();

                derived.inputs.extend(inputs);
                derived.is_string = column.is_string;
                table.columns.entry(column.number).or_insert_with(|| vec![column.name.clone()]);
            });
        }
    }

    /// Returns whether a column has to be omitted, because it is computed from a hidden one and has no mask of its own.
    pub(super) fn is_derived(&self, rules: &ColumnRules, oid: u32, column: &str) -> bool {
        let Some(table) = self.tables.get(&oid) else { return false };
        let is_masked = || table.origins.get(column).is_some_and(|origins| rules.masks(origins));

        table.derived.iter().any(|(number, derived)| {
            table.columns.get(number).is_some_and(|names| names.iter().any(|name| name == column))
                && rules.is_private(&derived.inputs)
                && !(derived.is_string && is_masked())
        })
    }

    /// Gives a partition the origins of the tables above it. It keeps them when it is detached.
    pub fn set_ancestors(&mut self, oid: u32, ancestors: &[u32]) {
        let mut origins = BTreeMap::new();
        for ancestor in ancestors.iter().filter_map(|oid| self.tables.get(oid)) {
            merge(&mut origins, &ancestor.origins);
        }

        self.update(oid, |table| {
            table.is_attached = !origins.is_empty();
            merge(&mut table.origins, &origins);
        });
    }

    /// Returns whether a table is a partition of one that has hidden columns.
    pub(super) fn is_attached(&self, oid: u32) -> bool {
        self.tables.get(&oid).is_some_and(|table| table.is_attached)
    }

    /// Returns the origins of a column that has been observed.
    pub(super) fn origins(&self, oid: u32, column: &str) -> Option<&Origins> {
        self.tables.get(&oid)?.origins.get(column)
    }

    /// Returns the origins of each column of a relation, which may be older than the catalog and has no numbers.
    pub(super) fn resolve(&mut self, rules: &ColumnRules, relation: &Relation) -> Resolution {
        let name = format!("{}.{}", relation.schema, relation.name);
        let columns: Vec<&str> = relation.columns.iter().map(|column| column.name.as_str()).collect();
        let mut resolved = Resolution::default();

        if rules.hides_columns() {
            self.update(relation.id, |table| resolved = table.resolve(rules, &name, &columns));
        }
        resolved
    }

    pub fn set_excluded_as(&mut self, oid: u32, name: Option<String>) {
        self.update(oid, |table| table.excluded_as = name);
    }

    pub fn excluded_as(&self, oid: u32) -> Option<String> {
        self.tables.get(&oid)?.excluded_as.clone()
    }

    /// Takes note that only these tables exist.
    pub fn set_existing(&mut self, oids: &HashSet<u32>) {
        self.dropped_at.retain(|oid, _| !oids.contains(oid));

        for (oid, _) in self.tables.iter().filter(|(oid, table)| !oids.contains(oid) && !table.has_renames()) {
            self.dropped_at.entry(*oid).or_insert_with(Instant::now);
        }
    }

    /// Forgets the tables that were dropped before a moment which the stream has reached. Those with renames are kept,
    /// because they may be recreated, and a crash repeats their changes.
    pub fn forget_dropped(&mut self, reached: Instant) {
        for (oid, _) in self.dropped_at.extract_if(|_, dropped_at| *dropped_at < reached) {
            if self.tables.remove(&oid).is_some_and(|table| table.is_stored()) {
                self.reporter.set_memo(&format!("{POSTGRES_NAMES_PREFIX}{oid}"), None);
            }
        }
    }
}

impl TableHistory {
    fn is_stored(&self) -> bool {
        !self.origins.is_empty() || self.excluded_as.is_some()
    }

    fn has_renames(&self) -> bool {
        !self.is_attached
            && self
                .origins
                .iter()
                .any(|(column, origins)| origins.iter().any(|it| *it != format!("{}.{column}", self.name)))
    }

    fn to_memo(&self) -> String {
        let json = serde_json::to_string(self).unwrap_or_default();
        if json.len() <= MEMO_BYTES_MAX {
            return json;
        }

        // The other columns only help to place the names in old changes.
        let mut essential = self.clone();
        essential
            .columns
            .retain(|number, _| self.latest_origins(*number).next().is_some() || self.derived.contains_key(number));

        let json = serde_json::to_string(&essential).unwrap_or_default();
        if json.len() > MEMO_BYTES_MAX {
            tracing::warn!(table = self.name, "too many columns are hidden to follow their renames across a restart");
        }
        json
    }

    fn latest_name(&self, number: i32) -> Option<&String> {
        self.columns.get(&number)?.last()
    }

    fn latest_origins(&self, number: i32) -> impl Iterator<Item = String> {
        self.latest_name(number).and_then(|name| self.origins.get(name)).into_iter().flatten().cloned()
    }

    fn observe(&mut self, rules: &ColumnRules, name: &str, columns: &[(i32, &str)]) {
        let mut found = BTreeMap::new();

        for &(number, column) in columns {
            let mut origins: Origins = self.latest_origins(number).collect();

            // A rule may have been added for the last known name while the task was stopped.
            let former = self.latest_name(number).map(|former| format!("{}.{former}", self.name));
            let names: Origins = former.into_iter().chain([format!("{name}.{column}")]).collect();
            origins.extend(names.into_iter().filter(|name| rules.hides(name)));

            if !origins.is_empty() {
                found.insert(column.to_owned(), origins);
            }

            let names = self.columns.entry(number).or_default();
            names.retain(|name| name != column);
            names.push(column.to_owned());
            names.drain(..names.len().saturating_sub(COLUMN_NAMES_MAX));
        }

        merge(&mut self.origins, &found);
        name.clone_into(&mut self.name);
    }

    fn resolve(&mut self, rules: &ColumnRules, name: &str, columns: &[&str]) -> Resolution {
        let known = self.known_numbers(columns);
        let mut resolved = Resolution::default();

        for (position, column) in columns.iter().enumerate() {
            let mut origins = self.origins.get(*column).cloned().unwrap_or_default();

            let number = match known[position][..] {
                [number] => Some(number),
                // The catalog has never shown this name, so it gets the rules of every column that it may stand for.
                [] => {
                    let range = possible_numbers(&known, position);
                    let is_free = |number: &i32| range.contains(number) && !known.iter().any(|it| *it == [*number]);

                    let is_hidden = |number: i32| self.latest_origins(number).any(|origin| rules.hides(&origin));
                    let (hidden, visible): (Vec<i32>, Vec<i32>) =
                        self.columns.keys().copied().filter(is_free).partition(|number| is_hidden(*number));

                    if !hidden.is_empty() && !visible.is_empty() {
                        resolved.doubtful_column = Some((*column).to_owned());
                    }
                    origins.extend(hidden.into_iter().flat_map(|number| self.latest_origins(number)));
                    Some(*range.start()).filter(is_free)
                }
                _ => None,
            };

            if let Some(number) = number {
                // The rule may have been changed to the column's new name, while older changes are still to be read.
                if !origins.is_empty() {
                    origins.extend(self.latest_origins(number));
                }

                // Only the stream may have had the name that a rule matches.
                let qualified = format!("{name}.{column}");
                if let Some(latest) = self.latest_name(number).filter(|_| rules.hides(&qualified)).cloned() {
                    self.origins.entry(latest).or_default().insert(qualified);
                }
            }
            resolved.origins.push(origins);
        }
        resolved
    }

    /// Returns the numbers of the columns that have had each name, in ascending order.
    fn known_numbers(&self, columns: &[&str]) -> Vec<Vec<i32>> {
        let mut numbers: HashMap<&str, Vec<i32>> = HashMap::new();
        for (number, names) in &self.columns {
            for name in names {
                numbers.entry(name).or_default().push(*number);
            }
        }

        columns.iter().map(|column| numbers.remove(column).unwrap_or_default()).collect()
    }
}

/// Returns the numbers that fit between a column's known neighbors. The server sends columns in the order of their
/// numbers.
fn possible_numbers(known: &[Vec<i32>], position: usize) -> RangeInclusive<i32> {
    let lowest_before = known[..position].iter().fold(0, |last, it| it.first().copied().unwrap_or(0).max(last + 1));

    let following = known[position + 1..].iter().rev();
    let highest_after = following.fold(i32::MAX, |next, it| it.last().copied().unwrap_or(next).min(next - 1));

    lowest_before + 1..=highest_after - 1
}

fn merge(into: &mut BTreeMap<String, Origins>, from: &BTreeMap<String, Origins>) {
    for (column, origins) in from {
        into.entry(column.clone()).or_default().extend(origins.iter().cloned());
    }
}

#[cfg(test)]
mod tests {
    use connect_api::ConfigDef;
    use connect_api::testing::props;

    use super::*;

    fn excluding(list: &str) -> ColumnRules {
        let props = props([("column.exclude.list", list)]);
        let definition = connect_capture::definition::columns().into_iter().fold(ConfigDef::new(), ConfigDef::define);

        ColumnRules::new(&definition.parse(&props).unwrap(), &props).unwrap()
    }

    /// Numbers the columns. A hyphen is a dropped one.
    fn numbered(columns: &str) -> Vec<(i32, &str)> {
        (1..).zip(columns.split(' ')).filter(|(_, name)| *name != "-").collect()
    }

    #[test]
    fn rule_follows_its_column_and_no_other() {
        let rules = excluding("s.t.ssn");

        // The states of the catalog, the relations in the stream, and what is sent of the last one.
        for (catalogs, relations, expected) in [
            ("id ssn a,id tax a", "id tax a", "id a"),
            ("id ssn a,id tax a", "id brief a", "id a"),
            ("id ssn a,id - a", "id brief a", "id a"),
            ("id ssn a,id - a b", "id a b", "id a b"),
            ("id a ssn,id - tax a", "id a brief", "id a"),
            ("id ssn a,id a ssn", "id a ssn", "id"),
            ("id ssn a,id tax a ssn", "id brief a ssn", "id a"),
            ("id ssn a,id ssn b", "id ssn brief", "id brief"),
            ("id a,id ssn a", "id ssn a", "id a"),
            ("id tax a", "id ssn,id tax a", "id a"),
            ("id - a", "id ssn,id a", "id a"),
        ] {
            let mut table = TableHistory::default();
            for columns in catalogs.split(',') {
                table.observe(&rules, "s.t", &numbered(columns));
            }

            let mut sent = vec![];
            for relation in relations.split(',') {
                let columns: Vec<&str> = relation.split(' ').collect();
                let origins = table.resolve(&rules, "s.t", &columns).origins;
                sent = columns.into_iter().zip(origins).filter(|it| it.1.is_empty()).map(|it| it.0).collect();
            }

            assert_eq!(sent.join(" "), expected, "{catalogs}: {relations}");
        }
    }

    #[test]
    fn name_that_fits_a_visible_column_too_is_doubtful() {
        let rules = excluding("s.t.ssn");
        let mut table = TableHistory::default();
        table.observe(&rules, "s.t", &numbered("id ssn"));
        table.observe(&rules, "s.t", &numbered("id - city"));

        assert_eq!(table.resolve(&rules, "s.t", &["id", "brief", "city"]).doubtful_column, None);
        assert_eq!(table.resolve(&rules, "s.t", &["id", "brief"]).doubtful_column.as_deref(), Some("brief"));
    }

    #[tokio::test]
    async fn restored_database_is_matched_by_names_and_not_by_oids() {
        let rules = excluding("s.t.ssn");
        let mut old = NameHistory::default();
        old.set_server(1);
        old.observe(&rules, 7, "s.t", &numbered("id ssn"));
        old.observe(&rules, 7, "s.t", &numbered("id tax"));

        let mut new = NameHistory::default();
        new.restore(&old.reporter.memos().await.unwrap(), TableReporter::default());
        new.set_server(2);
        new.observe(&rules, 7, "s.other", &numbered("id note"));
        new.observe(&rules, 8, "s.t", &numbered("id tax"));

        assert_eq!(new.origins(7, "note"), None);
        assert_eq!(new.origins(8, "tax"), Some(&Origins::from(["s.t.ssn".to_owned()])));
    }

    #[test]
    fn generated_column_stays_hidden_with_its_input() {
        let rules = excluding("s.t.ssn");
        let generated = |number, name: &str, input: &str| GeneratedColumn {
            number,
            name: name.to_owned(),
            is_string: true,
            inputs: vec![input.to_owned()],
        };

        let mut history = NameHistory::default();
        history.observe(&rules, 7, "s.t", &numbered("id ssn digits twice"));
        history.observe_generated(&rules, 7, &generated(3, "digits", "ssn"));
        history.observe_generated(&rules, 7, &generated(4, "twice", "id"));
        history.observe(&rules, 7, "s.t", &numbered("id - renamed twice"));

        let derived = |rules| ["digits", "renamed", "twice"].map(|column| history.is_derived(rules, 7, column));
        assert_eq!(derived(&rules), [true, true, false]);
        assert_eq!(derived(&excluding("s.t.other")), [false; 3]);
    }
}
