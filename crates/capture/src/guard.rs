//! Holds back a table while an exclusion or a mask that is meant for it has never matched.
//!
//! Such an entry is probably mistyped, and the table would send what the entry should hide. An entry is *accepted* once
//! it has matched, so it may outlive its column. An entry for a table that does not exist yet holds back nothing.

use std::collections::{BTreeMap, BTreeSet};

use connect_api::tables::{MEMO_BYTES_MAX, TableReporter};
use connect_api::{ConnectionTest, Props};
use connect_copy::memo_keys::ACCEPTED_RULES_KEY;
use parking_lot::Mutex;

use crate::audit::RuleProblem;
use crate::definition::TABLE_EXCLUDE_LIST;
use crate::patterns::NamePatterns;
use crate::rules::ColumnRules;

/// In a connection test, the worker sets this to the entries that the stored configuration has, separated by commas.
const STORED_RULES: &str = "internal.stored.rules";

/// A pattern that matches this name is meant for all tables, and says nothing about the columns of any one.
const ARBITRARY_NAME: &str = "zqxjkvw";

/// A shorter name of a column differs by one letter from too many others.
const TYPO_LENGTH_MIN: usize = 5;

/// A table as the catalog or the log shows it.
pub struct GuardedTable<'a> {
    /// Its schema and name, followed by its partitioned ancestors' names.
    pub names: Vec<(&'a str, &'a str)>,
    pub columns: Vec<&'a str>,
    /// Whether the table filters select it.
    pub is_selected: bool,
}

#[derive(Debug, Default)]
pub struct RuleGuard {
    /// The exclusions and masks of columns.
    lists: Vec<NamePatterns>,
    entries: Vec<Entry>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct Entry {
    setting: String,
    text: String,
    target: Target,
}

#[derive(Debug)]
enum Target {
    /// `table` is the part of the entry before the column's.
    Column { whole: NamePatterns, table: Option<NamePatterns> },
    /// A table's name without its schema, which `table.exclude.list` can never match.
    UnqualifiedTable,
}

#[derive(Default)]
struct State {
    accepted: BTreeSet<String>,
    /// Whether the tables were sent before any entry was recorded. Their entries may have matched in the past.
    is_inheriting: bool,
    /// The cause, by `SCHEMA.TABLE`.
    held: BTreeMap<String, RuleProblem>,
    has_released: bool,
    reporter: TableReporter,
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("State").field("accepted", &self.accepted).field("held", &self.held).finish_non_exhaustive()
    }
}

impl RuleGuard {
    /// It holds back nothing before [`RuleGuard::restore`] or [`RuleGuard::prepare_test`].
    pub fn new(rules: &ColumnRules, excluded_tables: &NamePatterns) -> RuleGuard {
        let mut guard = RuleGuard::default();
        let compile = |text: &str| NamePatterns::from_expressions(&[text.to_owned()]).ok();

        for (setting, patterns, _) in rules.lists().filter(|(.., kind)| kind.is_for_privacy()) {
            guard.lists.push(patterns.clone());

            for text in patterns.texts() {
                let whole = compile(text).unwrap_or_default();
                let target = Target::Column { whole, table: table_part(text).and_then(compile) };

                guard.entries.push(Entry { setting: setting.to_owned(), text: text.clone(), target });
            }
        }

        let is_plain_name = |text: &&String| text.chars().all(|ch| ch.is_alphanumeric() || ch == '_');
        for text in excluded_tables.texts().iter().filter(is_plain_name) {
            let setting = TABLE_EXCLUDE_LIST.to_owned();

            guard.entries.push(Entry { setting, text: text.clone(), target: Target::UnqualifiedTable });
        }

        guard.state.get_mut().is_inheriting = true;
        guard
    }

    pub fn has_entries(&self) -> bool {
        !self.entries.is_empty()
    }

    /// Reads the accepted entries from a connector's memos. Later changes are stored with `reporter`, which must be
    /// flushed before the first offset.
    pub fn restore(&self, memos: &BTreeMap<String, String>, has_offsets: bool, reporter: TableReporter) {
        let state = &mut *self.state.lock();
        let stored = memos.get(ACCEPTED_RULES_KEY);
        let lines: BTreeSet<&str> = stored.iter().flat_map(|memo| memo.lines()).collect();

        state.accepted = self.texts().filter(|text| lines.contains(text.as_str())).cloned().collect();
        state.is_inheriting = has_offsets && stored.is_none() && self.has_entries();
        state.reporter = reporter;

        if self.has_entries() || stored.is_some() {
            state.store();
        }
    }

    /// Accepts the entries that the connector under test already runs with.
    pub fn prepare_test(&self, props: &Props, test: &ConnectionTest) {
        let state = &mut *self.state.lock();
        let stored = props.get(STORED_RULES);

        state.accepted.extend(stored.into_iter().flat_map(|list| NamePatterns::entries(list)));
        state.is_inheriting = stored.is_none() && test.has_offsets() == Some(true);
    }

    /// Returns whether an entry has yet to match.
    pub fn is_waiting(&self) -> bool {
        let state = self.state.lock();

        self.texts().any(|text| !state.accepted.contains(text))
    }

    /// Decides about these tables. Call this before anything of them is sent.
    pub fn observe(&self, tables: &[GuardedTable<'_>]) {
        self.update(tables, false);
    }

    /// Like [`RuleGuard::observe`], for all tables that exist.
    pub fn observe_all(&self, tables: &[GuardedTable<'_>]) {
        self.update(tables, true);
    }

    pub fn holds(&self, schema: &str, name: &str) -> bool {
        self.has_entries() && self.state.lock().held.contains_key(&format!("{schema}.{name}"))
    }

    /// Returns why each table is held back, by `SCHEMA.TABLE`.
    pub fn held_tables(&self) -> BTreeMap<String, RuleProblem> {
        self.state.lock().held.clone()
    }

    /// Returns whether a table has been released since the last call.
    pub fn take_release(&self) -> bool {
        std::mem::take(&mut self.state.lock().has_released)
    }

    fn texts(&self) -> impl Iterator<Item = &String> {
        self.entries.iter().map(|entry| &entry.text)
    }

    fn update(&self, tables: &[GuardedTable<'_>], is_complete: bool) {
        let is_waiting = self.is_waiting();
        let state = &mut *self.state.lock();
        let (accepted_before, was_inheriting) = (state.accepted.len(), state.is_inheriting);
        let held_before: Vec<String> = state.held.keys().cloned().collect();

        for name in tables.iter().filter(|_| is_waiting).flat_map(GuardedTable::qualified_columns) {
            for patterns in &self.lists {
                state.accepted.extend(patterns.matches(&name).map(|index| patterns.texts()[index].clone()));
            }
        }

        let waiting: Vec<&Entry> = self.entries.iter().filter(|it| !state.accepted.contains(&it.text)).collect();
        state.held.retain(|_, problem| !is_complete && waiting.iter().any(|entry| problem.entry == entry.text));

        for table in tables.iter().filter(|table| table.is_selected && !waiting.is_empty()) {
            let mut problems = waiting.iter().filter_map(|entry| self.problem(entry, table));

            if state.is_inheriting {
                state.accepted.extend(problems.map(|problem| problem.entry));
            } else if let Some(problem) = problems.next() {
                state.held.insert(table.name(), problem);
            }
        }

        state.has_released |= held_before.iter().any(|name| !state.held.contains_key(name));
        state.is_inheriting &= !is_complete;

        if (state.accepted.len(), state.is_inheriting) != (accepted_before, was_inheriting) {
            state.store();
        }
    }

    /// Returns a problem if an entry that matches nothing is meant for this table.
    fn problem(&self, entry: &Entry, table: &GuardedTable<'_>) -> Option<RuleProblem> {
        let (finding, remedy) = match &entry.target {
            Target::UnqualifiedTable => {
                let (schema, name) = table.names.iter().find(|(_, name)| name.eq_ignore_ascii_case(&entry.text))?;

                ("matches no table", format!("An entry must match SCHEMA.TABLE: write {schema}.{name}."))
            }
            Target::Column { whole, table: table_part } => {
                let meant = table.columns_without_schema(whole);

                let remedy = match meant.iter().find(|name| !self.hides(name)) {
                    Some(name) => format!("An entry must match SCHEMA.TABLE.COLUMN, as in {name}."),
                    None if meant.is_empty() && table_part.as_ref().is_some_and(|part| table.is_named_by(part)) => {
                        "Correct or remove it, or add the column first.".to_owned()
                    }
                    None => format!("Correct it, as in {}.", self.misspelled_column(&entry.text, table)?),
                };
                ("matches no column", remedy)
            }
        };

        let finding = format!("{finding}, so {} is held back", table.name());
        Some(RuleProblem {
            is_exposing: true,
            ..RuleProblem::for_entry(&entry.setting, &entry.text, &finding, &remedy)
        })
    }

    /// Returns a column that no rule hides, and that the entry would spell out but for one typo.
    fn misspelled_column(&self, entry: &str, table: &GuardedTable<'_>) -> Option<String> {
        let entry = entry.replace('\\', "").to_lowercase();
        let (written_table, written_column) = entry.rsplit_once('.')?;

        // Names that differ only in a number are usually of one series.
        let digits = |name: &str| String::from_iter(name.chars().filter(char::is_ascii_digit));
        let is_typo =
            |name: &str, written: &str| digits(name) == digits(written) && strsim::osa_distance(name, written) == 1;

        let is_meant = |(table, column): (&str, &str)| match written_table {
            ".*" | ".+" => written_column.len() >= TYPO_LENGTH_MIN && is_typo(column, written_column),
            _ => column == written_column && is_typo(table, written_table),
        };
        table
            .qualified_columns()
            .find(|name| name.to_lowercase().rsplit_once('.').is_some_and(is_meant) && !self.hides(name))
    }

    fn hides(&self, column: &str) -> bool {
        self.lists.iter().any(|patterns| patterns.is_match(column))
    }
}

impl State {
    /// Without a memo, the next task inherits the entries of the tables that exist. That also covers a memo that would
    /// be too large.
    fn store(&self) {
        let memo: String = self.accepted.iter().flat_map(|text| [text.as_str(), "\n"]).chain(["\n"]).collect();
        let is_stored = !self.is_inheriting && memo.len() <= MEMO_BYTES_MAX;

        self.reporter.set_memo(ACCEPTED_RULES_KEY, is_stored.then_some(memo));
    }
}

impl GuardedTable<'_> {
    fn name(&self) -> String {
        self.names.first().map(|(schema, name)| format!("{schema}.{name}")).unwrap_or_default()
    }

    fn qualified_columns(&self) -> impl Iterator<Item = String> {
        let of_table = |(schema, name): &(&str, &str)| format!("{schema}.{name}");

        self.names.iter().map(of_table).flat_map(|table| self.columns.iter().map(move |it| format!("{table}.{it}")))
    }

    /// Returns the qualified names of the columns that a pattern matches as `TABLE.COLUMN` or `COLUMN`.
    fn columns_without_schema(&self, pattern: &NamePatterns) -> Vec<String> {
        let mut found = vec![];

        for (schema, name) in &self.names {
            let is_meant = |column: &&&str| pattern.is_match(column) || pattern.is_match(&format!("{name}.{column}"));

            found.extend(self.columns.iter().filter(is_meant).map(|column| format!("{schema}.{name}.{column}")));
        }
        found
    }

    fn is_named_by(&self, pattern: &NamePatterns) -> bool {
        let matches =
            |schema: &str, name: &str| pattern.is_match(name) || pattern.is_match(&format!("{schema}.{name}"));

        self.names.iter().any(|(schema, name)| matches(schema, name) && !matches(schema, ARBITRARY_NAME))
    }
}

/// Returns what precedes the last dot that separates two names. Users write it with or without a backslash.
fn table_part(entry: &str) -> Option<&str> {
    let (mut depth, mut end) = (0, None);
    let mut characters = entry.char_indices().peekable();

    while let Some((index, character)) = characters.next() {
        let is_dot = match character {
            '\\' => characters.next().is_some_and(|(_, escaped)| escaped == '.'),
            other => other == '.',
        };
        let is_repeated = characters.peek().is_some_and(|(_, next)| "*+?{".contains(*next));

        match character {
            '(' | '[' => depth += 1,
            ')' | ']' => depth -= 1,
            _ if is_dot && !is_repeated && depth == 0 => end = Some(index),
            _ => {}
        }
    }
    end.map(|end| &entry[..end])
}

#[cfg(test)]
mod tests {
    use connect_api::ConfigDef;
    use connect_api::testing::props;

    use super::*;
    use crate::definition::columns;

    fn guard(setting: &str, list: &str) -> RuleGuard {
        let props = props([(setting, list)]);
        let definition = columns().into_iter().fold(ConfigDef::new(), ConfigDef::define);
        let rules = ColumnRules::new(&definition.parse(&props).unwrap(), &props).unwrap();
        let tables = NamePatterns::new(if setting == TABLE_EXCLUDE_LIST { list } else { "" }).unwrap();
        let guard = RuleGuard::new(&rules, &tables);

        guard.restore(&BTreeMap::new(), false, TableReporter::default());
        guard
    }

    fn excluding(list: &str) -> RuleGuard {
        guard("column.exclude.list", list)
    }

    fn people(columns: &str) -> [GuardedTable<'_>; 1] {
        [GuardedTable { names: vec![("public", "people")], columns: columns.split(' ').collect(), is_selected: true }]
    }

    fn holds(guard: &RuleGuard, columns: &str) -> bool {
        guard.observe_all(&people(columns));
        guard.holds("public", "people")
    }

    #[test]
    fn entry_that_is_meant_for_a_table_must_match() {
        for list in [
            "public.people.snn",
            r"public\.people\.(snn|phnoe)",
            r".*\.people\..*_snn",
            "public.people.ssn,public.people.phnoe",
            "public.poeple.ssn",
            r".*\.phnoe",
            r"pubic\.people\.ssn",
            "people.ssn",
            "people.snn",
            "ssn",
        ] {
            assert!(holds(&excluding(list), "id ssn phone"), "{list}");
            assert!(holds(&guard("column.mask.with.3.chars", list), "id ssn phone"), "{list}");
        }
        assert!(holds(&guard(TABLE_EXCLUDE_LIST, "people"), "id"));
    }

    #[test]
    fn entry_for_another_table_or_for_all_tables_holds_nothing() {
        for list in [
            "public.later.ssn",
            "public.people2.ssn",
            r".*\.password",
            r".*\.isn",
            r"public\.\w+\.pin",
            ".*_ssn",
            "ssn,public.people.ssn",
        ] {
            assert!(!holds(&excluding(list), "id ssn"), "{list}");
        }
        assert!(!holds(&guard("column.truncate.to.3.chars", "public.people.snn"), "id ssn"));
        assert!(!holds(&guard(TABLE_EXCLUDE_LIST, "public.later,peo.*"), "id"));
    }

    #[test]
    fn partition_is_held_for_an_entry_of_its_table() {
        let guard = excluding("public.people.snn");
        let names = vec![("public", "part"), ("public", "people")];

        guard.observe(&[GuardedTable { names, columns: vec!["ssn"], is_selected: true }]);
        assert!(guard.holds("public", "part"));
    }

    #[tokio::test]
    async fn table_is_released_by_a_match_which_outlasts_its_column_and_a_restart() {
        let (first, reporter) = (excluding("public.people.ssn"), TableReporter::default());
        first.restore(&BTreeMap::new(), false, reporter.clone());
        assert!(holds(&first, "id") && !first.take_release());

        let second = excluding("public.people.ssn");
        second.restore(&reporter.memos().await.unwrap(), true, reporter.clone());
        assert!(holds(&second, "id"));
        assert!(!holds(&second, "id ssn") && second.take_release());

        for (list, is_held) in [("public.people.ssn", false), ("public.people.ssn,public.people.phnoe", true)] {
            let later = excluding(list);
            later.restore(&reporter.memos().await.unwrap(), true, reporter.clone());

            assert_eq!(holds(&later, "id phone"), is_held, "{list}");
        }
    }

    #[test]
    fn connector_with_offsets_inherits_only_the_entries_of_existing_tables() {
        let guard = excluding("public.people.dropped");
        guard.restore(&BTreeMap::new(), true, TableReporter::default());
        assert!(!holds(&guard, "id"));

        let guard = excluding("public.people.snn");
        guard.restore(&BTreeMap::new(), true, TableReporter::default());
        guard.observe_all(&[]);
        assert!(holds(&guard, "id ssn"));
    }

    #[test]
    fn connection_test_accepts_only_the_stored_entries() {
        let test = ConnectionTest::default().with_offsets(Some(true));

        for (list, is_held) in [("public.people.dropped", false), ("public.people.dropped,public.people.snn", true)] {
            let guard = excluding(list);
            guard.prepare_test(&props([(STORED_RULES, "public.people.dropped")]), &test);

            assert_eq!(holds(&guard, "id ssn"), is_held, "{list}");
        }
    }
}
