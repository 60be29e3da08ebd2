//! Checks the target of a new copy against the tables that its source would read.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use connect_api::{CapturedTable, CapturedTables};
use connect_change_events::SourceTable;
use connect_sql::dialect::postgres_names::{hashed, truncated};
use connect_sql::grants::Privilege;
use connect_sql::login::JDBC_LOGIN;
use connect_sql::target_settings::TABLE_NAME_FORMAT;
use connect_sql::{Database, Product, Result, Select, TableName, fingerprint_query};

use super::SinkTest;
use super::columns::{ColumnFindings, names_in_plan};
use crate::sink::moving::{PROMOTED_TARGET, promotion_remedy};
use crate::sink::names::TOPIC_PLACEHOLDER;

const SUBJECT: &str = "tables";

/// The definitions of the source's tables, by their names in the target.
type Definitions<'a> = BTreeMap<TableName, &'a CapturedTable>;

/// How long to inspect tables, so that a large database does not make the test time out.
const TIME_MAX: Duration = Duration::from_secs(8);

/// The number of tables that a finding names.
const NAMES_MAX: usize = 20;

impl SinkTest<'_> {
    pub(super) async fn check_planned(&self, source: &CapturedTables, is_new_file: bool) -> Result<()> {
        let sources = self.target_names(source)?;
        let names: BTreeSet<TableName> = sources.keys().cloned().collect();
        let definitions = self.definitions(source, &names)?;

        self.report_long_names(&names);

        match &self.database {
            Some(database) if is_source(database, source).await? => {
                let message = "the target is the source database itself";
                self.test.failed(SUBJECT, JDBC_LOGIN.address, message, "Choose another database.");
            }
            Some(database) => {
                self.check_masks(database, source).await?;
                self.check_planned_tables(database, &sources, &definitions, &source.connector).await?;
            }
            None if is_new_file => self.report_tables("will be created", &names),
            None => {}
        }
        Ok(())
    }

    pub(super) fn names_tables_by_topic(&self) -> bool {
        let mapper = &self.settings.names;

        mapper.format.contains(TOPIC_PLACEHOLDER) || !mapper.topic_to_table.is_empty()
    }

    /// Returns each table's source, or nothing if the names depend on the topics, which do not exist yet.
    fn target_names<'a>(&self, source: &'a CapturedTables) -> Result<BTreeMap<TableName, SourceTable<'a>>> {
        let mapper = &self.settings.names;
        let mut names = BTreeMap::new();
        if self.names_tables_by_topic() {
            return Ok(names);
        }

        let CapturedTables { connector, database, tables, .. } = source;
        for (schema, name) in tables {
            let table = SourceTable { connector, database, schema: schema.as_deref(), name };
            let target = mapper.table_for_source("", table)?;

            if names.insert(target.clone(), table).is_some() {
                let message = format!("several source tables would be written to {target}");
                self.test.failed(SUBJECT, TABLE_NAME_FORMAT, message, "Change the format, or copy only one of them.");
            }
        }

        for (schema, name) in &source.skipped_tables {
            let table = SourceTable { connector, database, schema: schema.as_deref(), name };
            names.remove(&mapper.table_for_source("", table)?);
        }
        Ok(names)
    }

    fn definitions<'a>(&self, source: &'a CapturedTables, names: &BTreeSet<TableName>) -> Result<Definitions<'a>> {
        let CapturedTables { connector, database, .. } = source;
        let mut definitions = Definitions::new();

        for definition in source.definitions.iter().filter(|_| !names.is_empty()) {
            let (schema, name) = &definition.name;
            let table = SourceTable { connector, database, schema: schema.as_deref(), name };

            definitions.insert(self.settings.names.table_for_source("", table)?, definition);
        }

        definitions.retain(|name, _| names.contains(name));
        Ok(definitions)
    }

    /// Lists the tables that PostgreSQL gives other names.
    fn report_long_names(&self, names: &BTreeSet<TableName>) {
        if self.settings.names.dialect.product != Product::Postgres {
            return;
        }

        let short = |table: &TableName| TableName::new(table.schema.as_deref(), truncated(&table.name));
        let mut counts: BTreeMap<TableName, usize> = BTreeMap::new();
        for name in names {
            *counts.entry(short(name)).or_default() += 1;
        }

        let describe = |table: &TableName| match short(table) {
            new if counts[&new] > 1 => {
                Some(format!("{table} becomes {} if it arrives first, and otherwise {}", new.name, hashed(&table.name)))
            }
            new if new != *table => Some(format!("{table} becomes {}", new.name)),
            _ => None,
        };

        let renamed: Vec<String> = names.iter().filter_map(describe).collect();
        if !renamed.is_empty() {
            self.test.passed(SUBJECT, format!("PostgreSQL's names have at most 63 bytes: {}", names_in_plan(&renamed)));
        }
    }

    async fn check_planned_tables(
        &self,
        database: &Database,
        sources: &BTreeMap<TableName, SourceTable<'_>>,
        definitions: &Definitions<'_>,
        connector: &str,
    ) -> Result<()> {
        let mut columns = ColumnFindings::new(&self.settings, connector);
        for (name, definition) in definitions {
            columns.add_names(name, definition);
        }

        let mut names: BTreeSet<TableName> = sources.keys().cloned().collect();
        self.check_row_security(&Vec::from_iter(names.iter().cloned())).await?;

        let started = Instant::now();
        let [mut missing, mut empty, mut filled] = [const { BTreeSet::new() }; 3];
        let mut checked_schemas = BTreeSet::new();

        while started.elapsed() < TIME_MAX
            && let Some(name) = names.pop_first()
        {
            let mut needed = self.write_privileges();

            let Some(table) = database.table(&name).await? else {
                if checked_schemas.insert(name.schema.clone()) {
                    needed.push(Privilege::Create);
                    self.check_privileges(&name, &needed).await?;
                }
                missing.insert(name);
                continue;
            };

            if let Some(definition) = definitions.get(&name).filter(|_| columns.compares_types()) {
                columns.add_types(&name, definition, &table, &database.table_details(&table).await?);
            }

            self.check_constraints(&table).await?;
            if self.check_privileges(&table.name, &needed).await? {
                let group = if database.has_rows(&table.name).await? { &mut filled } else { &mut empty };
                group.insert(name);
            }
        }

        self.report_tables("will be created", &missing);
        self.report_tables("exist and are empty", &empty);
        columns.report(self.test);

        missing.retain(|name| definitions.get(name).is_some_and(|definition| !definition.has_key));
        self.check_required_keys(&missing).await?;

        let may_have_rows = !filled.is_empty() || !names.is_empty();
        let is_guarded = |sink: &str| may_have_rows || sink == self.settings.name;
        if let Some(remedy) = promotion_remedy(database, is_guarded).await? {
            self.test.failed(SUBJECT, JDBC_LOGIN.address, PROMOTED_TARGET, remedy);
        }

        connect_positions::report_unchecked(self.test, &self.settings.take_over, &names);
        self.check_ownership(database, [&empty, &filled], sources).await
    }

    fn report_tables(&self, state: &str, tables: &BTreeSet<TableName>) {
        if !tables.is_empty() {
            self.test.passed(SUBJECT, format!("these {state}: {}", list(tables)));
        }
    }
}

async fn is_source(database: &Database, source: &CapturedTables) -> Result<bool> {
    let sql = fingerprint_query(database.dialect().product).to_owned();
    let rows = database.fetch_all(&Select { sql, ..Select::default() }).await?;

    let found = rows.iter().flat_map(|row| &row.values).map(|value| value.as_str());
    Ok(found.eq([source.fingerprint.as_deref(), Some(source.database.as_str())]))
}

pub(super) fn list(tables: &BTreeSet<TableName>) -> String {
    let first: Vec<String> = tables.iter().take(NAMES_MAX).map(TableName::to_string).collect();

    match tables.len() - first.len() {
        0 => first.join(", "),
        omitted => format!("{} and {omitted} others", first.join(", ")),
    }
}
