//! Checks the table lists, the tables that they select, and the column rules.

use std::collections::{BTreeMap, BTreeSet};

use connect_api::tables::TableReporter;
use connect_api::{CapturedTable, CapturedTables};
use connect_capture::{NamePatterns, RuleAudit, RuleProblem, first_names};
use connect_copy::table_list::{literal, literal_name};
use connect_sql::{Product, Result, fingerprint_query};

use super::Checks;
use crate::catalog::{self, CatalogTable};
use crate::records::RecordFactory;
use crate::session::{Flavor, text};
use crate::settings::{
    CASCADE_COPY_MAX_ROWS, DATABASE_EXCLUDE_LIST, DATABASE_INCLUDE_LIST, DATABASE_USER, SNAPSHOT_AUTOMATIC,
    TABLE_EXCLUDE_LIST, TABLE_INCLUDE_LIST, TableFilter, is_shadow_table,
};
use crate::table::{TableDefinition, TableName, quote};

const TABLES: &str = "tables";
const SNAPSHOT: &str = "snapshot";
const FOREIGN_KEYS: &str = "foreign keys";

/// The maximum number of findings of one kind.
const FINDINGS_MAX: usize = 20;

/// A smaller table without a key is no cause for a warning.
const KEYLESS_ROWS_MAX: u64 = 100_000;

/// The server checks privileges before it looks for a table, so a statement about this one tests them harmlessly.
const ABSENT_TABLE: &str = "__connect_absent";
const DENIED_ERRORS: [u16; 2] = [1044, 1142];

type Tables = BTreeMap<TableName, CatalogTable>;

impl Checks<'_> {
    pub(super) async fn check_tables(&mut self) -> Result<()> {
        let filter = &self.settings.tables;
        let mut tables = catalog::catalog_check(&mut self.session, filter, &[]).await?;
        tables.retain(|name, _| !is_shadow_table(name));

        let mut unfiltered = TableFilter::default();
        unfiltered.databases.included = filter.databases.included.clone();
        let all = catalog::names(&mut self.session, &unfiltered).await?;

        self.check_include_lists(&tables, &all);
        self.check_spelling(&tables);
        self.check_definitions(&tables);
        self.check_keys(&tables);
        if !catalog::logs_cascades(&mut self.session).await? {
            self.check_cascades(&tables);
        }
        self.check_privileges(&tables).await?;

        let records = self.record_factory(&tables);
        let audit = self.audit(&records, &tables, &all);
        self.report_captured_tables(&records, &tables, &audit).await?;
        audit.report(self.test);
        Ok(())
    }

    /// A table may be created later, so these are only warnings.
    fn check_include_lists(&self, tables: &Tables, all: &BTreeSet<TableName>) {
        let filter = &self.settings.tables;
        let remedy = if all.is_empty() {
            format!(
                "Check that the database exists and has tables. If so, the user cannot see them. {}",
                self.select_remedy()
            )
        } else {
            format!("An entry must match DATABASE.TABLE, and not a view. The user can see {}.", list(all))
        };

        let excluded = all.iter().filter(|name| filter.tables.excluded.is_match(&name.to_string()));
        let entries = unmatched(&filter.tables.included, tables.keys().chain(excluded).map(ToString::to_string));
        for entry in entries.iter().take(FINDINGS_MAX) {
            self.test.warning(TABLES, TABLE_INCLUDE_LIST, format!("no table matches the entry {entry}"), &remedy);
        }

        if tables.is_empty() {
            if entries.is_empty() {
                self.test.warning(TABLES, TABLE_INCLUDE_LIST, "the filters match no table", remedy);
            }
            return;
        }

        self.test.passed(TABLES, format!("the filters match {}", list(tables.keys())));

        for entry in unmatched(&filter.databases.included, databases(all)).iter().take(FINDINGS_MAX) {
            let message = format!("no database with tables matches the entry {entry}");
            self.test.warning(TABLES, DATABASE_INCLUDE_LIST, message, "Correct it or remove it.");
        }
    }

    /// The lists ignore case, but the server may not. A copy would merge `shop` and `Shop`.
    fn check_spelling(&self, tables: &Tables) {
        let databases = databases(tables.keys());
        let Some(name) = self.only_database().filter(|_| databases.len() > 1) else { return };

        let message = format!("the name {name} matches several databases: {}", first_names(databases.into_iter()));
        let remedy = format!("Set {DATABASE_INCLUDE_LIST}=(?-i){} to match its case too.", literal(&name));
        self.test.failed(TABLES, DATABASE_INCLUDE_LIST, message, remedy);
    }

    fn only_database(&self) -> Option<String> {
        match self.settings.tables.databases.included.texts() {
            [only] => literal_name(only),
            _ => None,
        }
    }

    fn select_remedy(&self) -> String {
        let database = self.only_database().map(|name| quote(&name));

        self.grant_remedy("SELECT", &format!("{}.*", database.as_deref().unwrap_or("*")))
    }

    /// One table never stops the others, so these are only warnings.
    fn check_definitions(&self, tables: &Tables) {
        let problems = tables.iter().filter_map(|(name, table)| Some((name, table, table.definition.as_ref().err()?)));

        for (name, table, problem) in problems.take(FINDINGS_MAX) {
            if table.is_transient {
                self.test.skipped(TABLES, format!("{name} was not checked: {problem}"));
            } else {
                let message = format!("{name} cannot be captured: {problem}");
                self.test.warning(TABLES, TABLE_EXCLUDE_LIST, message, "Until then, the health names the table.");
            }
        }
    }

    fn check_keys(&self, tables: &Tables) {
        let names = keyless(tables);
        let listed = list(names.iter().copied());
        let message = format!("these tables have no key, so each is read in one pass that cannot resume: {listed}");

        if names.iter().any(|name| tables[name].estimated_rows > KEYLESS_ROWS_MAX) {
            self.test.warning(SNAPSHOT, TABLE_INCLUDE_LIST, message, "Give each large one a primary key.");
        } else if !names.is_empty() {
            self.test.passed(SNAPSHOT, message);
        }
    }

    fn check_cascades(&self, tables: &Tables) {
        let warnings: BTreeSet<&String> = tables.values().filter_map(|table| table.warning.as_ref()).collect();
        for warning in warnings.into_iter().take(FINDINGS_MAX) {
            self.test.warning(FOREIGN_KEYS, DATABASE_USER, warning, "Let the user read that table.");
        }

        let children = Vec::from_iter(tables.keys().filter(|name| !tables[name].ancestors.is_empty()));
        let is_large = |name: &&TableName| tables[name].estimated_rows > self.settings.cascade_rows_max;
        let (large, small): (Vec<_>, Vec<_>) = children.into_iter().partition(is_large);

        let describe = |effect: &str, names: Vec<&TableName>| {
            format!("the server does not log cascades, so these tables are {effect} after each: {}", list(names))
        };

        if !small.is_empty() && self.settings.copies_automatically {
            self.test.passed(FOREIGN_KEYS, describe("copied again", small));
        } else if !small.is_empty() {
            let remedy = format!("Set {SNAPSHOT_AUTOMATIC}=true to copy them again.");
            self.test.warning(FOREIGN_KEYS, SNAPSHOT_AUTOMATIC, describe("marked", small), remedy);
        }

        if !large.is_empty() {
            let remedy = "A copy then verifies and repairs them, which reads them in full. MySQL 9.6 logs cascades, \
                          unless it replicates an older server.";
            self.test.warning(FOREIGN_KEYS, CASCADE_COPY_MAX_ROWS, describe("marked", large), remedy);
        }
    }

    async fn check_privileges(&mut self, tables: &Tables) -> Result<()> {
        if self.settings.tables.tables.included.is_empty() {
            let statement = |table: String| format!("SELECT 1 FROM {table} LIMIT 0");
            let effect = "so tables that it cannot see are not copied";
            self.check_privilege("SELECT", databases(tables.keys()), statement, effect).await?;
        }

        // MariaDB's snapshots have a position.
        if self.session.server().flavor == Flavor::MySql {
            let statement = |table: String| format!("LOCK TABLES {table} READ");
            let effect = "so a table without a key can be copied only while the server is idle";
            self.check_privilege("LOCK TABLES", databases(keyless(tables)), statement, effect).await?;
        }
        Ok(())
    }

    async fn check_privilege(
        &mut self,
        privilege: &str,
        databases: BTreeSet<String>,
        statement: fn(String) -> String,
        effect: &str,
    ) -> Result<()> {
        for database in databases.iter().take(FINDINGS_MAX) {
            match self.session.execute(statement(TableName::new(database, ABSENT_TABLE).quoted())).await {
                Err(error) if error.number().is_some_and(|number| DENIED_ERRORS.contains(&number)) => {
                    let object = format!("{}.*", quote(database));
                    let message = format!("the user lacks {privilege} on {object}, {effect}");
                    self.test.warning(SNAPSHOT, DATABASE_USER, message, self.grant_remedy(privilege, &object));
                }
                Err(error) if error.number().is_none() => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    fn record_factory(&self, tables: &Tables) -> RecordFactory {
        let flavor = self.session.server().flavor;
        let mut records = RecordFactory::new(self.settings, flavor, &BTreeMap::new(), TableReporter::default());

        let is_complete = true;
        records.guard.prepare_test(self.props, self.test);
        records.guard_tables(tables, is_complete);

        tables.iter().for_each(|(name, table)| records.observe_generated(name, &table.generated_inputs));
        records
    }

    fn audit(&self, records: &RecordFactory, tables: &Tables, all: &BTreeSet<TableName>) -> RuleAudit {
        let mut audit = records.audit(&Vec::from_iter(definitions(tables)));

        // The audit already has the entries that lack their database.
        let names = all.iter().map(ToString::to_string).chain(definitions(tables).map(|it| it.name.name.clone()));
        let filter = &self.settings.tables;

        for (setting, entries) in [
            (TABLE_EXCLUDE_LIST, unmatched(&filter.tables.excluded, names)),
            (DATABASE_EXCLUDE_LIST, unmatched(&filter.databases.excluded, databases(all))),
        ] {
            let problem =
                |entry| RuleProblem::for_entry(setting, entry, "matches no table", "Correct it or remove it.");
            audit.problems.extend(entries.into_iter().map(problem));
        }
        audit
    }

    /// Reports the tables for the test of a copy's sink. A copy reads only one database.
    async fn report_captured_tables(
        &mut self,
        records: &RecordFactory,
        tables: &Tables,
        audit: &RuleAudit,
    ) -> Result<()> {
        let rows = self.session.query_text(fingerprint_query(Product::MySql)).await?;
        let fingerprint = rows.first().and_then(|row| text(row, 0));

        let database = tables.keys().next().map_or("", |name| &name.database);
        let unqualified = |name: &TableName| (None, name.name.clone());

        let mut captured =
            CapturedTables::new("mysql", database, fingerprint, tables.keys().map(unqualified).collect());
        captured.excluded_columns.clone_from(&audit.excluded);
        captured.masked_columns.clone_from(&audit.masked);
        captured.constant_columns.clone_from(&audit.constant);

        captured.definitions = definitions(tables).filter_map(|table| captured_table(records, table)).collect();

        self.test.set_captured_tables(captured);
        Ok(())
    }
}

/// Returns `None` if the table can have no records, which the task reports.
fn captured_table(factory: &RecordFactory, table: &TableDefinition) -> Option<CapturedTable> {
    let records = factory.table(table).ok()?;
    let columns = records.columns().iter().map(|sent| (table.columns[sent.index].name.clone(), sent.schema.clone()));

    Some(CapturedTable::new((None, table.name.name.clone()), columns.collect(), !table.key.is_empty()))
}

fn definitions(tables: &Tables) -> impl Iterator<Item = &TableDefinition> {
    tables.values().filter_map(|table| table.definition.as_ref().ok())
}

fn keyless(tables: &Tables) -> Vec<&TableName> {
    definitions(tables).filter(|table| table.key.is_empty()).map(|table| &table.name).collect()
}

fn databases<'a>(tables: impl IntoIterator<Item = &'a TableName>) -> BTreeSet<String> {
    tables.into_iter().map(|table| table.database.clone()).collect()
}

fn list<'a>(tables: impl IntoIterator<Item = &'a TableName>) -> String {
    first_names(tables.into_iter().map(ToString::to_string))
}

/// Returns the entries of a list that match none of the names.
fn unmatched(patterns: &NamePatterns, names: impl IntoIterator<Item = String>) -> Vec<&str> {
    let matched = patterns.matching_entries(&Vec::from_iter(names));
    let entries = patterns.texts().iter().enumerate();

    entries.filter(|(index, _)| !matched.contains(index)).map(|(_, entry)| entry.as_str()).collect()
}
