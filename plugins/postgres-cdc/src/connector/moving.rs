//! Moves an application from one PostgreSQL database to another.
//!
//! * `prepare` gives the target its schema. It runs `programs`, which log in as `libpq` describes.
//! * `completion` creates the schema in stages instead, for a copy of `connect-node copy`.
//! * `objects` compares the two schemas, and `relations` the rows that the connectors do not copy.
//! * `parameters` copies the settings of the database and its roles.
//! * `sequences` reads and advances sequences.
//! * `triggers` keeps the target's triggers from firing.

mod completion;
mod libpq;
mod objects;
mod parameters;
mod prepare;
mod programs;
mod relations;
mod sequences;
mod triggers;

use std::collections::{BTreeMap, BTreeSet};

use connect_api::{Props, Result, async_trait};
use connect_copy::ConnectionCheck;
use connect_copy::moving::{Activity, Comparison, Finding, Mover, SchemaBuilder};
use connect_sql::url::ServerConfig;
use connect_sql::{JdbcUrl, MoveTarget};
use tokio::try_join;
use tokio_postgres::types::Type;

use self::completion::{Builder, Record};
use super::catalog;
use super::session::{SqlSession, get};
use super::settings::ConnectorSettings;

/// Gives definitions and values the same text on both servers. Each version has other keywords to quote.
const LOCAL_SETTINGS: &str = "\
    SET LOCAL search_path = pg_catalog; SET LOCAL quote_all_identifiers = on; \
    SET LOCAL standard_conforming_strings = on; SET LOCAL TimeZone = 'UTC'; SET LOCAL DateStyle = 'ISO'; \
    SET LOCAL IntervalStyle = 'postgres'; SET LOCAL extra_float_digits = 3; SET LOCAL bytea_output = 'hex'; \
    SET LOCAL lc_monetary = 'C'; SET LOCAL row_security = off; SET LOCAL check_function_bodies = off; \
    SET LOCAL lock_timeout = '10s'; SET LOCAL statement_timeout = '60s'; \
    SELECT set_config(name, '0', true) FROM pg_settings \
    WHERE name IN ('jit', 'idle_in_transaction_session_timeout', 'transaction_timeout')";

/// Only a transaction that has written has an ID. Autovacuum has no user, and `$1` is our heartbeat.
const WRITING_TRANSACTIONS: &str = "\
    SELECT format('process %s of the user %s has uncommitted writes', pid, usename) FROM pg_stat_activity \
    WHERE datname = current_database() AND backend_xid IS NOT NULL AND usename IS NOT NULL \
    AND pid <> pg_backend_pid() AND query IS DISTINCT FROM $1 \
    UNION ALL SELECT format('the prepared transaction %L is neither committed nor rolled back', gid) \
    FROM pg_prepared_xacts WHERE database = current_database()";

const STANDBY_DATABASE: &str = "SELECT current_database()::text WHERE pg_is_in_recovery()";

/// Selects the tables of the publication `$1` that have a row filter or a column list.
const PARTLY_PUBLISHED: &str = "\
    SELECT prrelid FROM pg_publication_rel r JOIN pg_publication p ON p.oid = prpubid \
    WHERE pubname = $1::name AND coalesce(to_jsonb(r) ->> 'prqual', to_jsonb(r) ->> 'prattrs') IS NOT NULL";

const TABLE_RULES: [&str; 4] =
    ["table.include.list", "table.exclude.list", "schema.include.list", "schema.exclude.list"];

struct PostgresMover {
    settings: ConnectorSettings,
    target: ServerConfig,
    sink: MoveTarget,
    table_rule: Option<&'static str>,
}

/// See [`connect_copy::moving::OpenMover`]. The mover connects on demand.
pub fn open_mover(source: &Props, sink: &Props) -> Result<Option<Box<dyn Mover>>> {
    let table_rule = TABLE_RULES.into_iter().find(|rule| source.get(*rule).is_some_and(|it| !it.trim().is_empty()));

    let Some(sink) = MoveTarget::new(source, sink)? else { return Ok(None) };
    let JdbcUrl::Postgres(target) = sink.url().clone() else { return Ok(None) };

    let (settings, _) = ConnectorSettings::parse(source)?;
    Ok(Some(Box::new(PostgresMover { settings, target, sink, table_rule })))
}

impl PostgresMover {
    async fn open_source(&self) -> Result<SqlSession> {
        let session = SqlSession::open_for_check(&self.settings.server).await?;
        if let Some(statements) = &self.settings.statements {
            session.execute(statements).await?;
        }

        session.execute(LOCAL_SETTINGS).await?;
        Ok(session)
    }

    /// The session's transaction can write. It is rolled back unless the caller commits it.
    async fn open_target(&self) -> Result<SqlSession> {
        let session = SqlSession::open_for_check(&self.target).await?;

        session.execute("ROLLBACK; BEGIN").await?;
        session.execute(LOCAL_SETTINGS).await?;
        Ok(session)
    }

    /// Returns the OIDs and the names of the tables that are copied in full.
    async fn copied_tables(&self, source: &SqlSession) -> Result<(BTreeSet<u32>, Vec<String>)> {
        let publication = &self.settings.publication.name;

        let mut tables = catalog::tables(source, publication).await?;
        tables.retain(|table| self.settings.tables.should_snapshot(&table.schema, &table.name));

        for row in source.query(PARTLY_PUBLISHED, &[(publication, Type::TEXT)]).await? {
            let oid: u32 = get(&row, 0)?;
            tables.retain(|table| table.oid != oid);
        }

        Ok(tables.iter().map(|table| (table.oid, format!("{}.{}", table.schema, table.name))).unzip())
    }

    async fn compare_schemas(&self) -> Result<Comparison> {
        let (source, target) = try_join!(self.open_source(), self.open_target())?;
        let (wanted, present) = try_join!(objects::list(&source), objects::list(&target))?;
        source.end_check().await;

        let mut comparison = objects::compare(&wanted, &present, &target).await?;
        target.end_check().await;

        comparison.notes.push("Roles, owners and grants are not compared.".to_owned());
        Ok(comparison)
    }

    fn heartbeat_statement(&self) -> Option<&str> {
        self.settings.heartbeat.as_ref()?.statement.as_deref()
    }
}

#[async_trait]
impl Mover for PostgresMover {
    async fn prepare_schema(&self, is_dry_run: bool) -> Result<Vec<ConnectionCheck>> {
        self.prepare(is_dry_run).await
    }

    fn can_build_schema(&self) -> bool {
        self.sink.deviations.is_empty()
    }

    async fn schema_builder<'a>(&'a self, memos: BTreeMap<String, String>) -> Result<Box<dyn SchemaBuilder + 'a>> {
        Ok(Box::new(Builder::open(self, memos).await?))
    }

    async fn compare(&self) -> Result<Comparison> {
        let schemas = self.compare_schemas().await?;
        let data = self.compare_data().await?;

        let findings = [self.sink.deviations.clone(), schemas.findings, data.findings].concat();
        let notes = [schemas.notes, data.notes].concat();
        Ok(Comparison { findings, notes, ..data })
    }

    async fn compare_data(&self) -> Result<Comparison> {
        let (source, target) = try_join!(self.open_source(), self.open_target())?;
        let (copied, copied_tables) = self.copied_tables(&source).await?;

        let mut findings = Vec::new();
        for database in strings(&source, STANDBY_DATABASE).await? {
            let problem = "it is a standby, so the writes to its primary are unknown; copy from the primary";
            findings.push(Finding::new("source", &database, problem));
        }

        let rows = relations::compare(&source, &target, &copied).await?;
        let settings = parameters::copy(&source, &target).await?;
        source.end_check().await;
        target.end_check().await;

        let findings = [findings, settings.findings, rows].concat();
        Ok(Comparison { findings, notes: settings.notes, copied_tables })
    }

    async fn activity(&self) -> Result<Activity> {
        let source = self.open_source().await?;
        let mut activity = Activity::default();

        for row in source.query(WRITING_TRANSACTIONS, &[(&self.heartbeat_statement(), Type::TEXT)]).await? {
            activity.transactions.push(get(&row, 0)?);
        }

        let mut relations = relations::list(&source).await?;
        relations.retain(|_, it| !it.owning_table.as_ref().is_some_and(|table| self.is_heartbeat_table(table)));

        for (name, state) in sequences::read(&source, &relations).await? {
            activity.counters.push((format!("the sequence {}", unquoted(&name)), state.next().to_string()));
        }

        source.end_check().await;
        Ok(activity)
    }

    fn is_heartbeat_table(&self, table: &str) -> bool {
        self.heartbeat_statement().is_some_and(|statement| writes_to(statement, table))
    }

    async fn copy_counters(&self) -> Result<usize> {
        let (source, target) = try_join!(self.open_source(), self.open_target())?;

        let count = sequences::copy(&source, &target).await?;
        source.end_check().await;
        target.end_check().await;
        Ok(count)
    }

    async fn copy_settings(&self) -> Result<Vec<Finding>> {
        let (source, target) = try_join!(self.open_source(), self.open_target())?;

        let Comparison { findings, .. } = parameters::copy(&source, &target).await?;
        source.end_check().await;

        if findings.is_empty() {
            target.execute("SET LOCAL synchronous_commit = on; COMMIT").await?;
        } else {
            target.end_check().await;
        }
        Ok(findings)
    }

    async fn release_target(&self, sink: &str) -> Result<()> {
        self.sink.release(sink).await?;

        let target = self.open_target().await?;
        triggers::skip_event_triggers(&target).await?;
        Record::drop_table(&target).await?;
        Ok(target.execute("COMMIT").await?)
    }
}

/// Runs a query that returns one column of text.
async fn strings(session: &SqlSession, query: &str) -> connect_sql::Result<Vec<String>> {
    session.query(query, &[]).await?.iter().map(|row| get(row, 0)).collect()
}

/// Removes the quotes from the names in a message.
fn unquoted(text: &str) -> String {
    text.split("\"\"").map(|part| part.replace('"', "")).collect::<Vec<_>>().join("\"")
}

/// Returns whether a statement inserts into `SCHEMA.TABLE` or updates it.
fn writes_to(statement: &str, table: &str) -> bool {
    let statement = unquoted(statement).to_lowercase().replace('(', " ");
    let words: Vec<&str> = statement.split_whitespace().collect();

    let table = table.to_lowercase();
    let is_table = |word: &str| word == table || table.strip_prefix("public.") == Some(word);

    words.windows(2).any(|pair| matches!(pair[0], "into" | "update") && is_table(pair[1]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeat_table_is_the_one_that_its_statement_writes() {
        assert!(writes_to("INSERT INTO beats(at) SELECT max(at) FROM orders", "public.beats"));
        assert!(writes_to("update \"ops\".\"Beats\" set at = now()", "ops.Beats"));
        assert!(!writes_to("INSERT INTO beats(at) SELECT max(at) FROM orders", "public.orders"));
        assert!(!writes_to("UPDATE beats SET at = now()", "music.beats"));
    }
}
