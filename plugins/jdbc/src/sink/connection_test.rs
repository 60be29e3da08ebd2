//! Implements the connection test of the sink. The server checks the statements for the sample records, but runs none
//! of them, because even a write that is rolled back fires triggers and advances sequences.

mod changes;
mod columns;
mod masks;
mod ownership;
mod planned;
mod records;
mod replica;
mod required_keys;
mod sqlite_file;
mod triggers;
mod values;

use std::collections::BTreeSet;
use std::sync::Arc;

use connect_api::{ConnectionTest, Props, SinkRecord, Value};
use connect_change_events::is_change_record;
use connect_sql::grants::{self, Grant, Privilege};
use connect_sql::login::JDBC_LOGIN;
use connect_sql::target_settings::{INSERT_MODE, TABLE_NAME_FORMAT};
use connect_sql::{Column, Database, ErrorReason, JdbcUrl, Product, Result, SqlError, Table, TableName, WriteAction};

use self::records::{JSON_KEY, JSON_KEY_REMEDY, RecordProblems, unwritable_field};
use self::values::{has_json_key, postgres_rejection};
use super::layout::{KeyMode, RowLayout};
use super::names::TOPIC_PLACEHOLDER;
use super::settings::{AUTO_CREATE, AUTO_EVOLVE, DELETE_ENABLED, SinkSettings};
use super::statement::StatementRows;
use super::tables::{PrepareStep, ResolvedTarget, plan_step};
use super::targets::{SinkTarget, TargetCache};
use super::writer::with_remedy;

/// The maximum number of topics whose tables are checked.
const TOPICS_MAX: usize = 50;

/// Unlike the last part of a topic, a normalized name cannot be that of a captured table in the same database.
const NAMING_REMEDY: &str = "Set table.name.normalize=true, which replaces the dots with underscores. Or name a table \
                             in table.name.format, but not the one that the records come from.";

struct SinkTest<'a> {
    test: &'a ConnectionTest,
    settings: SinkSettings,
    /// `None` if the login has failed, or if the database is a SQLite file that the task will create.
    database: Option<Database>,
    /// Whether the task skips the records that it cannot write.
    skips_bad_records: bool,
}

/// What is known about the table of a topic.
enum Destination {
    /// The name is invalid, or the database cannot be asked.
    Unknown,
    Missing(TableName),
    Existing(Arc<Table>),
}

pub(super) async fn run(props: &Props, test: &ConnectionTest) {
    let settings = match SinkSettings::parse(props) {
        Ok(settings) => settings,
        Err(error) => return test.skipped("login", error.message()),
    };

    let is_new_file = match &settings.database.url {
        JdbcUrl::Sqlite(file) => sqlite_file::check(file, test).await,
        JdbcUrl::Postgres(_) | JdbcUrl::MySql(_) => false,
    };
    let database = if is_new_file { None } else { log_in(&settings, test).await };

    let sink = SinkTest { test, settings, database, skips_bad_records: skips_bad_records(props) };
    if let Err(error) = sink.check_topics(is_new_file).await {
        test.failed("tables", JDBC_LOGIN.address, error.to_string(), "Check the database, and test again.");
    }
}

async fn log_in(settings: &SinkSettings, test: &ConnectionTest) -> Option<Database> {
    let database = Database::for_connection_test(&settings.database);
    JDBC_LOGIN.test(test, &settings.database.url, database.log_in()).await?;

    if database.is_read_only().await == Ok(true) {
        let remedy = "Connect to a primary server, or to a file that the worker may write.";
        test.failed("login", JDBC_LOGIN.address, format!("{} is read-only", settings.database.url), remedy);
    }
    Some(database)
}

fn skips_bad_records(props: &Props) -> bool {
    let setting = |name: &str| props.get(name).map_or("", |value| value.trim());
    let is_reported = !setting("errors.deadletterqueue.topic.name").is_empty()
        || setting("errors.log.enable").eq_ignore_ascii_case("true");

    setting("errors.tolerance").eq_ignore_ascii_case("all") && is_reported
}

impl SinkTest<'_> {
    async fn check_topics(&self, is_new_file: bool) -> Result<()> {
        Box::pin(self.check_position_table()).await?;

        if let Some(source) = self.test.captured_tables() {
            return Box::pin(self.check_planned(&source, is_new_file)).await;
        }

        let sampled_topics = self.test.samples().iter().map(|record| &*record.topic);
        let topics: BTreeSet<&str> = self.test.topics().iter().map(String::as_str).chain(sampled_topics).collect();

        if topics.len() > TOPICS_MAX {
            self.test.skipped("tables", format!("only the tables of the first {TOPICS_MAX} topics were checked"));
        }
        if topics.is_empty() && (self.settings.replicates() || self.settings.names.format.contains(TOPIC_PLACEHOLDER)) {
            self.test.skipped("tables", "no topic is known yet, so the tables are not known either");
        } else if topics.is_empty() {
            self.check_destination("", is_new_file).await?;
        }

        for topic in topics.into_iter().take(TOPICS_MAX) {
            self.test.begin(format!("checking the table for {topic}"), TABLE_NAME_FORMAT);

            if self.settings.replicates() {
                Box::pin(self.check_events(topic, is_new_file)).await?;
                continue;
            }

            let destination = self.check_destination(topic, is_new_file).await?;
            self.check_samples(topic, &destination).await?;
        }
        Ok(())
    }

    /// Checks the name of a topic's table, and the table.
    async fn check_destination(&self, topic: &str, is_new_file: bool) -> Result<Destination> {
        let Ok(name) = self.settings.names.table_for(topic) else {
            let message = format!("the table name for the topic {topic} is neither TABLE nor SCHEMA.TABLE");
            self.test.failed("table name", TABLE_NAME_FORMAT, message, NAMING_REMEDY);
            return Ok(Destination::Unknown);
        };

        self.check_table(name, is_new_file).await
    }

    /// Checks that a table exists or can be created, and the privileges on it.
    async fn check_table(&self, name: TableName, is_new_file: bool) -> Result<Destination> {
        let table = match &self.database {
            None if !is_new_file => return Ok(Destination::Unknown),
            None => None,
            // On PostgreSQL, the lookup itself needs a privilege on the schema.
            Some(database) => match database.table(&name).await {
                Err(error) if error.is_denied() => {
                    let mut needed = self.write_privileges();
                    needed.extend(self.settings.ddl_policy.auto_create.then_some(Privilege::Create));
                    self.check_privileges(&name, &needed).await?;
                    return Ok(Destination::Unknown);
                }
                table => table?,
            },
        };

        match table {
            Some(table) => {
                self.check_existing_table(&table).await?;
                Ok(Destination::Existing(Arc::new(table)))
            }
            None => {
                self.check_missing_table(&name).await?;
                Ok(Destination::Missing(name))
            }
        }
    }

    async fn check_missing_table(&self, name: &TableName) -> Result<()> {
        let (subject, auto_create) = (format!("table {name}"), self.settings.ddl_policy.auto_create);

        if !auto_create {
            let message = format!("the table {name} does not exist, or the user cannot see it");
            let remedy = format!("Set {AUTO_CREATE}=true, create the table, or name another in {TABLE_NAME_FORMAT}.");
            self.test.failed(&subject, AUTO_CREATE, message, remedy);
        }

        let mut needed = self.write_privileges();
        needed.extend(auto_create.then_some(Privilege::Create));
        if self.check_privileges(&self.folded(name), &needed).await? && auto_create {
            self.test.passed(&subject, "the table will be created for the first record");
        }
        Ok(())
    }

    async fn check_existing_table(&self, table: &Table) -> Result<()> {
        let subject = format!("table {}", table.name);

        if self.check_privileges(&table.name, &self.write_privileges()).await? {
            self.test.passed(&subject, "the table exists, and the user may write to it");
        }

        if self.settings.ddl_policy.auto_evolve {
            for grant in self.missing_grants(&table.name, &[Privilege::Alter]).await? {
                let message = format!("columns cannot be added for new fields: {}", grant.problem);
                self.test.warning(&subject, AUTO_EVOLVE, message, grant.remedy(&self.settings.database.url));
            }
        }

        if self.settings.action == WriteAction::Upsert && table.primary_key.is_empty() && !self.settings.replicates() {
            let remedy = "Add a primary key, unless the table has a unique index on exactly the key columns.";
            self.test.warning(&subject, INSERT_MODE, "the table has no primary key for upserts", remedy);
        }

        Box::pin(self.check_row_security(std::slice::from_ref(&table.name))).await?;
        self.check_constraints(table).await
    }

    /// Returns the privileges for the configured writes. A statement that finds rows by key also reads them.
    fn write_privileges(&self) -> Vec<Privilege> {
        let (action, deletes) = (self.settings.action, self.settings.mapping.delete_enabled);
        let privileges = [
            (Privilege::Select, action != WriteAction::Insert || deletes),
            (Privilege::Insert, action != WriteAction::Update),
            (Privilege::Update, action != WriteAction::Insert),
            (Privilege::Delete, deletes),
        ];

        privileges.into_iter().filter(|(_, is_needed)| *is_needed).map(|(privilege, _)| privilege).collect()
    }

    /// Returns the name under which the database will store a new table.
    fn folded(&self, name: &TableName) -> TableName {
        let dialect = self.settings.database.dialect();
        let fold = |part: &str| {
            let is_folded = dialect.product == Product::Postgres && dialect.quote(part) == part;
            if is_folded { part.to_ascii_lowercase() } else { part.to_owned() }
        };

        TableName { schema: name.schema.as_deref().map(fold), name: fold(&name.name) }
    }

    /// Reports the missing privileges, and returns whether the user has all of them.
    async fn check_privileges(&self, table: &TableName, needed: &[Privilege]) -> Result<bool> {
        let grants = self.missing_grants(table, needed).await?;

        self.report_grants(table, &grants);
        Ok(grants.is_empty())
    }

    async fn missing_grants(&self, table: &TableName, needed: &[Privilege]) -> Result<Vec<Grant>> {
        match &self.database {
            Some(database) => grants::missing(database, table, needed).await,
            None => Ok(vec![]),
        }
    }

    fn report_grants(&self, table: &TableName, grants: &[Grant]) {
        for grant in grants {
            self.test.failed(
                &format!("table {table}"),
                JDBC_LOGIN.user,
                &*grant.problem,
                grant.remedy(&self.settings.database.url),
            );
        }
    }

    async fn check_samples(&self, topic: &str, destination: &Destination) -> Result<()> {
        let subject = format!("records of {topic}");
        let samples: Vec<&SinkRecord> = self.test.samples().iter().filter(|record| &*record.topic == topic).collect();
        if samples.is_empty() {
            self.test.skipped(&subject, "no record is available to check");
            return Ok(());
        }

        let mut problems = RecordProblems::default();
        let mut checked_layouts = vec![];
        for record in &samples {
            problems.add(self.record_errors(record, destination, &mut checked_layouts).await?);
        }

        if problems.is_empty() && !matches!(destination, Destination::Unknown) {
            let message = format!("{} recent records have the table's columns; no write was tried", samples.len());
            self.test.passed(&subject, message);
        }
        problems.report(self.test, &subject, self.skips_bad_records);

        let mapping = &self.settings.mapping;
        let has_one_key_column = mapping.key_mode == KeyMode::RecordKey && mapping.key_names.len() == 1;
        if has_one_key_column && samples.iter().copied().any(has_json_key) {
            let message = format!("{JSON_KEY}, so the key column would get the whole JSON text");
            self.test.warning(&subject, "key.converter", message, JSON_KEY_REMEDY);
        }

        let applies_changes = self.settings.action != WriteAction::Insert && self.settings.mapping.delete_enabled;
        if !applies_changes && samples.iter().any(|record| is_change_record(record)) {
            let message = "the records are database changes, but the sink does not apply both updates and deletes";
            let remedy = "To keep a copy of the table, set insert.mode=replicate, and do not unwrap the events. \
                          Without delete.enabled, a tombstone fails the task.";
            let setting = if self.settings.action == WriteAction::Insert { INSERT_MODE } else { DELETE_ENABLED };
            self.test.warning(&subject, setting, message, remedy);
        }
        Ok(())
    }

    /// Returns why a record cannot be written. What depends only on its layout is checked once per layout.
    async fn record_errors(
        &self,
        record: &SinkRecord,
        destination: &Destination,
        checked_layouts: &mut Vec<RowLayout>,
    ) -> Result<Vec<SqlError>> {
        let (mapping, dialect) = (&self.settings.mapping, self.settings.database.dialect());
        let (name, table) = match destination {
            Destination::Unknown => (None, None),
            Destination::Missing(name) => (Some(name), None),
            Destination::Existing(table) => (Some(&table.name), Some(table)),
        };

        let mut errors = Vec::from_iter(unwritable_field(record, mapping, dialect, table.map(|table| &**table)));
        let layout = mapping.schemas(record).and_then(|schemas| RowLayout::new(mapping, schemas));

        match (layout, name) {
            (Err(error), _) if has_json_key(record) && error.to_string().contains("pk.fields must list") => {
                errors.push(SqlError::data(JSON_KEY));
            }
            (Err(error), _) => errors.push(error),
            (Ok(layout), Some(_)) if errors.is_empty() => {
                let is_new_layout = !checked_layouts.contains(&layout);
                let target = TargetCache::new(&self.settings).target_for(record)?;

                match self.check_target(record, &target, table, is_new_layout).await {
                    Err(error) if error.reason() == ErrorReason::Unreachable => return Err(error),
                    // A lock is no problem of the configuration.
                    result => errors.extend(result.err().filter(|error| !error.is_retriable())),
                }
                checked_layouts.extend(is_new_layout.then_some(layout));
            }
            (Ok(_), _) => {}
        }
        Ok(errors)
    }

    /// Takes the step that the task would take for this record, without changing anything.
    async fn check_target(
        &self,
        record: &SinkRecord,
        target: &SinkTarget,
        table: Option<&Arc<Table>>,
        is_new_layout: bool,
    ) -> Result<()> {
        let (dialect, zone) = (self.settings.database.dialect(), &self.settings.database.zone);

        if is_new_layout && target.change.is_captured && !target.is_delete {
            self.check_fidelity(target, table.map(|table| &**table));
        }

        // A missing table has been reported already, so look for what would fail next.
        let mut ddl_policy = self.settings.ddl_policy;
        ddl_policy.auto_create = true;

        if is_new_layout && table.is_none() && !target.is_delete && target.layout.key_count() == 0 {
            Box::pin(self.check_required_keys(&BTreeSet::from([target.table.clone()]))).await?;
        }

        match plan_step(dialect.product, table, target, ddl_policy)? {
            PrepareStep::Skip => Ok(()),
            // Every field has a native type.
            PrepareStep::CreateTable(_) | PrepareStep::AddColumns(_) if self.settings.replicates() => Ok(()),
            PrepareStep::CreateTable(columns) => dialect.create_table(&target.table, &columns, zone, None).map(drop),
            PrepareStep::AddColumns(columns) => {
                // MySQL does not reveal the privileges of roles, so there the earlier warning has to do.
                if is_new_layout && dialect.product == Product::Postgres {
                    self.check_privileges(table.map_or(&target.table, |table| &table.name), &[Privilege::Alter])
                        .await?;
                }
                dialect.add_columns(&target.table, &columns, zone).map(drop)
            }
            PrepareStep::Write(resolved) => Box::pin(self.check_write(record, target, resolved, is_new_layout)).await,
        }
    }

    async fn check_write(
        &self,
        record: &SinkRecord,
        target: &SinkTarget,
        resolved: ResolvedTarget,
        is_new_layout: bool,
    ) -> Result<()> {
        let Some(database) = &self.database else { return Ok(()) };
        let action = target.action(self.settings.action);
        let filled = [&resolved.keys[..], &resolved.non_keys[..]].concat();

        let coordinates = target.layout.kafka_coordinates(record);
        let values: Vec<&Value> = target.layout.row(record, coordinates.as_ref()).collect();
        let rows = StatementRows::new(database.dialect().product, action, target, resolved, &values)?;
        let table = &rows.table;

        let will_alter =
            target.change.is_captured && self.check_alterations(database, target, &rows, is_new_layout).await?;
        if will_alter || self.settings.replicates() {
            return Ok(());
        }

        let inserts = matches!(action, WriteAction::Insert | WriteAction::Upsert);
        if inserts {
            let written: Vec<&String> = filled.iter().collect();
            if is_new_layout {
                self.report_grants(&table.name, &grants::missing_on_sequences(database, &table.name, &written).await?);
            }
            if let Some(column) = required_column(table, &written) {
                let message = format!("column {} is NOT NULL and has no default, but no field fills it", column.name);
                if !triggers::may_fill_columns(database, &table.name).await? {
                    return Err(SqlError::data(message));
                }
                if is_new_layout {
                    let message = format!("{message}, so inserts fail unless a trigger does");
                    let remedy = "If no BEFORE INSERT trigger sets the column, give it a default.";
                    self.test.warning(&format!("table {}", table.name), TABLE_NAME_FORMAT, message, remedy);
                }
            }
        }

        let values = rows.values();
        let write = rows.as_write(action, &values);

        database.check_write(&write).await.map_err(with_remedy)?;

        // Other databases may coerce a value, and an update or a delete may not store it.
        if database.dialect().product != Product::Postgres || !inserts {
            return Ok(());
        }

        let mut cells = rows.columns.iter().zip(values.iter());
        let rejection = cells.find_map(|(name, value)| postgres_rejection(table.column(name)?, value));
        rejection.map_or(Ok(()), Err)
    }
}

/// Returns a column that an insert must fill, but that is not among those written.
fn required_column<'a>(table: &'a Table, written: &[&String]) -> Option<&'a Column> {
    table.columns.iter().find(|column| column.is_required() && !written.contains(&&column.name))
}
