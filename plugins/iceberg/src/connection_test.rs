//! Tries the catalog, and checks the tables that the sink would write. It creates nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use connect_api::{CapturedTables, ConnectionTest, Props, SinkRecord};
use connect_change_events::{ChangeEvent, Operation, SourceTable, generated_columns};
use connect_copy::name_format::{self, TOPIC_PLACEHOLDER};
use connect_positions::{Claim, ExistingTables, TargetName, report_unchecked};
use tokio::time::{Instant, timeout_at};

use crate::catalog::{self, Catalog};
use crate::columns::check_collisions;
use crate::error::{Error, Result};
use crate::ownership::{Ownership, has_rows};
use crate::position;
use crate::settings::{CatalogSettings, LOWERCASE_NAMES, Settings, URI, WAREHOUSE, value};
use crate::spelling::Spelling;

const CATALOG: &str = "catalog";
const TABLES: &str = "tables";
const RECORDS: &str = "records";

/// How long to inspect tables, so that a large database does not make the test time out.
const TIME_MAX: Duration = Duration::from_secs(8);

/// The number of tables that a finding names.
const NAMES_MAX: usize = 20;

/// Tables by namespace and name.
type TableNames = BTreeSet<(Option<String>, String)>;

enum TableState {
    Missing,
    Empty,
    Used {
        is_own: bool,
        /// The sinks whose positions it has.
        sinks: Vec<String>,
    },
    Unchecked,
}

struct SinkTest<'a> {
    settings: Settings,
    test: &'a ConnectionTest,
    /// The setting that locates the catalog.
    address: &'static str,
}

pub(crate) async fn run(props: &Props, test: &ConnectionTest) {
    let settings = match Settings::parse(props) {
        Ok(settings) => settings,
        Err(error) => return test.skipped(CATALOG, error.message()),
    };

    let address = if matches!(settings.catalog, CatalogSettings::Rest(_)) { URI } else { WAREHOUSE };
    let sink_test = SinkTest { settings, test, address };

    match sink_test.open_catalog().await {
        Ok(catalog) => sink_test.check_tables(&*catalog).await.unwrap_or_else(|error| sink_test.fail(TABLES, error)),
        Err(error) => sink_test.fail(CATALOG, error),
    }
}

impl SinkTest<'_> {
    async fn open_catalog(&self) -> Result<Arc<dyn Catalog>> {
        self.test.begin("opening the catalog", self.address);

        let catalog = catalog::open(&self.settings)?;
        catalog.check().await?;

        let message = match &self.settings.catalog {
            CatalogSettings::Directory(path) => format!("the worker can write to {}", path.display()),
            CatalogSettings::Rest(rest) => format!("connected to {}; writing was not tried", rest.uri),
        };

        self.test.passed(CATALOG, message);
        Ok(catalog)
    }

    /// Most messages end with their remedy, after a semicolon.
    fn fail(&self, subject: &str, error: Error) {
        let setting = error.setting.unwrap_or(self.address);
        let remedy = if error.message.contains("; ") { String::new() } else { format!("Check {setting}.") };

        self.test.failed(subject, setting, error.message, remedy);
    }

    async fn check_tables(&self, catalog: &dyn Catalog) -> Result<()> {
        let planned = self.test.captured_tables();
        let sampled = self.check_samples()?;
        let names = planned.as_ref().map_or(Ok(sampled), |source| self.planned_names(source))?;

        if let Some(source) = &planned {
            self.check_column_names(source);
        }

        let database = planned.as_ref().map(|source| &*source.database);
        let deadline = Instant::now() + TIME_MAX;
        let replica = &self.settings.replica;

        let mut used = ExistingTables::new(self.test, &replica.take_over, replica.deletes_stale_rows);
        let [mut missing, mut empty] = [const { Vec::new() }; 2];
        let mut unchecked = BTreeSet::new();

        for (schema, name) in names {
            let name = TargetName { schema, name };

            match self.inspect(catalog, &name, database, deadline).await? {
                TableState::Missing => missing.push(name.to_string()),
                TableState::Empty => empty.push(name.to_string()),
                TableState::Used { is_own, sinks } => used.add(&name, sinks.iter().map(String::as_str), Some(is_own)),
                TableState::Unchecked => _ = unchecked.insert(name.to_string()),
            }
        }

        for (state, tables) in [("will be created", missing), ("exist and are empty", empty)] {
            if !tables.is_empty() {
                self.test.passed(TABLES, format!("these {state}: {}", list(&tables)));
            }
        }

        used.report();
        report_unchecked(self.test, &replica.take_over, &unchecked);
        Ok(())
    }

    /// Returns the tables of the sampled records.
    fn check_samples(&self) -> Result<TableNames> {
        let mut names = TableNames::new();
        let mut other_topics = BTreeSet::new();
        let mut definitions = Vec::new();

        for record in self.test.samples() {
            let event = match ChangeEvent::read(record) {
                Ok(Some(event)) => event,
                Ok(None) => continue,
                Err(_) => {
                    other_topics.insert(record.original.topic.to_string());
                    continue;
                }
            };

            let table = self.settings.names.table(&record.topic, event.table)?;
            names.insert((table.schema, table.name));
            definitions.extend((event.operation == Operation::Define).then_some((event.table, record)));
        }

        if !other_topics.is_empty() {
            let message = format!("these topics have no change events: {}", list(&Vec::from_iter(other_topics)));
            let remedy =
                "Keep the schemas and the envelope of a CDC source. Apache's IcebergSink appends other records.";
            self.test.failed(RECORDS, "value.converter", message, remedy);
        }

        self.check_generated_columns(definitions);
        Ok(names)
    }

    /// Only a table's latest definition counts, because the user may have excluded its columns since.
    fn check_generated_columns(&self, mut definitions: Vec<(SourceTable<'_>, &SinkRecord)>) {
        definitions.sort_by_key(|(_, record)| record.original_offset);
        let latest = BTreeMap::from_iter(definitions.into_iter().map(|(table, record)| (table.to_string(), record)));

        let mut columns = Vec::new();
        for (table, record) in latest {
            columns.extend(generated_columns(record).iter().flatten().map(|column| format!("{table}.{column}")));
        }

        if !columns.is_empty() {
            let message = format!("PostgreSQL does not publish these generated columns: {}", list(&columns));
            let remedy = "Compute them in your queries, and exclude them in the source.";
            self.test.warning(RECORDS, self.address, message, remedy);
        }
    }

    /// Returns no names if they depend on the topics, which do not exist yet.
    fn planned_names(&self, source: &CapturedTables) -> Result<TableNames> {
        let mut names = TableNames::new();
        if value(&self.settings.props, name_format::SETTING).is_some_and(|format| format.contains(TOPIC_PLACEHOLDER)) {
            return Ok(names);
        }

        let CapturedTables { connector, database, tables, skipped_tables, .. } = source;
        let target = |(schema, name): &(Option<String>, String)| {
            self.settings.names.table("", SourceTable { connector, database, schema: schema.as_deref(), name })
        };

        for table in tables {
            let table = target(table)?;

            if !names.insert((table.schema.clone(), table.name.clone())) {
                self.report_collision(&table);
            }
        }

        for table in skipped_tables {
            let table = target(table)?;
            names.remove(&(table.schema, table.name));
        }
        Ok(names)
    }

    fn report_collision(&self, table: &TargetName) {
        let message = format!("several source tables would be written to {table}");
        let remedy = match self.settings.names.spelling {
            Spelling::Source => "Change the format, or copy only one of them.".to_owned(),
            Spelling::Lowercase => format!(
                "Change the format, or copy only one of them. If their names differ only in case or punctuation, you \
                 can also set {LOWERCASE_NAMES}=false."
            ),
        };

        self.test.failed(TABLES, name_format::SETTING, message, remedy);
    }

    fn check_column_names(&self, source: &CapturedTables) {
        for table in source.definitions.iter().filter(|table| !source.skipped_tables.contains(&table.name)) {
            let names = table.columns.iter().map(|(name, _)| name.as_str());

            if let Err(error) = check_collisions(names, self.settings.names.spelling) {
                let message = format!("in the table {}, {error}", table.name.1);
                self.fail(TABLES, Error { message, ..error });
            }
        }
    }

    async fn inspect(
        &self,
        catalog: &dyn Catalog,
        name: &TargetName,
        database: Option<&str>,
        deadline: Instant,
    ) -> Result<TableState> {
        if Instant::now() >= deadline {
            return Ok(TableState::Unchecked);
        }

        let Ok(loaded) = timeout_at(deadline, catalog.load(name)).await else { return Ok(TableState::Unchecked) };
        let Some(table) = loaded? else { return Ok(TableState::Missing) };
        table.check_writable()?;

        let has_rows = has_rows(&table.metadata);
        let sinks = position::rows(&table.metadata).into_iter().map(|row| row.connector);
        let sinks = sinks.filter(|sink| *sink != self.settings.replica.connector).collect();

        // Only events identify their server.
        let may_be_own = |claim: &Claim| {
            let has_other_database = database.zip(claim.source.as_ref()).is_some_and(|(name, it)| it.name != name);
            claim.connector == self.settings.replica.connector && !has_other_database
        };
        let ownership = Ownership::of(&table, &self.settings, |claims| claims.iter().any(may_be_own));

        Ok(match ownership {
            Ownership::Own | Ownership::Vacant | Ownership::Merged if !has_rows => TableState::Empty,
            _ => TableState::Used { is_own: ownership == Ownership::Own, sinks },
        })
    }
}

fn list(names: &[String]) -> String {
    match names.split_at(names.len().min(NAMES_MAX)) {
        (all, []) => all.join(", "),
        (first, others) => format!("{} and {} others", first.join(", "), others.len()),
    }
}
