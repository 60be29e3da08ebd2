//! Implements the connection test, which checks everything that the task's startup needs. It only reads, and opens a
//! replication connection that runs no command on a slot.

mod definitions;
mod hosting;
mod identities;
mod keys;
mod publication;
mod replication;
mod rules;
mod server;
mod tables;
mod values;

use connect_api::{ConnectError, ConnectionTest, Props, Result};
use connect_sql::{Dialect, JdbcUrl, Product, administrator_remedy};

use self::server::ServerFacts;
use super::catalog;
use super::definition::{DATABASE_HOSTNAME, DATABASE_INITIAL_STATEMENTS, PUBLICATION_NAME, TABLE_INCLUDE_LIST};
use super::plan::{ReplicationSlot, SnapshotMode};
use super::server::LOGIN;
use super::session::SqlSession;
use super::settings::ConnectorSettings;
use crate::records::RecordFactory;

/// Parts of the errors of statements that only the test cannot run, because they write or control transactions, or
/// because the user may not use PL/pgSQL.
const UNTESTABLE_ERRORS: [&str; 4] = ["(SQLSTATE 25006)", "(SQLSTATE 25001)", "(SQLSTATE 0A000)", "plpgsql"];

/// A connection test that has logged in.
struct Checks<'a> {
    test: &'a ConnectionTest,
    settings: &'a ConnectorSettings,
    session: &'a SqlSession,
    server: ServerFacts,
    slot: Option<ReplicationSlot>,
}

pub(super) async fn run(props: &Props, test: &ConnectionTest) {
    let (settings, record_settings) = match ConnectorSettings::parse(props) {
        Ok(parsed) => parsed,
        Err(error) => return test.skipped("login", error.message()),
    };

    settings.tables.guard.prepare_test(props, test);

    let url = JdbcUrl::Postgres(settings.server.clone());
    let Some(session) = LOGIN.test(test, &url, SqlSession::open_for_check(&settings.server)).await else { return };

    let include_list = props.get(TABLE_INCLUDE_LIST).map_or("", String::as_str);
    let records = RecordFactory::new(record_settings, &settings.rules.database, "");
    if let Err(error) = check_all(test, &settings, &session, &records, include_list).await {
        test.failed("catalog", DATABASE_HOSTNAME, error.message(), "Check the server, and test again.");
    }
    session.end_check().await;
}

async fn check_all(
    test: &ConnectionTest,
    settings: &ConnectorSettings,
    session: &SqlSession,
    records: &RecordFactory,
    include_list: &str,
) -> Result<()> {
    check_initial_statements(test, settings, session).await?;

    test.begin("reading the server's settings", DATABASE_HOSTNAME);
    let streams = settings.rules.mode != SnapshotMode::InitialOnly;
    let slot = if streams { catalog::slot(session, &settings.rules.slot).await? } else { None };
    let checks = Checks { test, settings, session, server: ServerFacts::load(session).await?, slot };

    if streams {
        checks.check_server();
        checks.check_replication().await?;
    }

    test.begin("listing the tables", TABLE_INCLUDE_LIST);
    let tables = checks.check_table_filters(include_list).await?;
    checks.report_captured_tables(&tables).await?;

    test.begin("checking the publication", PUBLICATION_NAME);
    let is_publication_final = streams && checks.check_publication(&tables).await?;

    if streams && settings.publication.is_for_copy {
        checks.check_unpublishable().await?;
    }

    test.begin("checking the privileges on the tables", TABLE_INCLUDE_LIST);
    checks.check_snapshot_privileges(&tables, is_publication_final).await?;

    test.begin("checking the columns", TABLE_INCLUDE_LIST);
    checks.check_keys(&tables, records).await?;
    checks.check_rules(records, is_publication_final).await?;
    checks.check_formats(records).await?;
    checks.report_definitions(&tables, records).await?;
    checks.check_values(&tables, records, streams).await
}

/// Runs the initial statements, because they may change the role whose privileges count.
async fn check_initial_statements(
    test: &ConnectionTest,
    settings: &ConnectorSettings,
    session: &SqlSession,
) -> Result<()> {
    let Some(statements) = &settings.statements else { return Ok(()) };
    test.begin("running the initial statements", DATABASE_INITIAL_STATEMENTS);

    session.execute("SAVEPOINT before_statements").await?;
    let result = session.execute(&in_code_block(statements)).await.map_err(|error| error.to_string());
    if result.is_err() {
        session.execute("ROLLBACK TO SAVEPOINT before_statements").await?;
    }

    let subject = "initial statements";
    match result {
        Ok(()) => test.passed(subject, "the server accepts the statements"),
        Err(error) if UNTESTABLE_ERRORS.iter().any(|part| error.contains(part)) => {
            test.skipped(subject, format!("they cannot run in the test's read-only transaction: {error}"));
        }
        Err(error) => test.failed(subject, DATABASE_INITIAL_STATEMENTS, error, "Correct the statements."),
    }
    Ok(())
}

/// Wraps statements in a block, in which a `COMMIT` is an error instead of the end of the test's transaction.
fn in_code_block(statements: &str) -> String {
    let dialect = Dialect::new(Product::Postgres);
    let block = format!("BEGIN EXECUTE {}; END", dialect.text_literal(statements));

    format!("DO {}", dialect.text_literal(&block))
}

impl Checks<'_> {
    /// Returns whether the task is certain to start without an offset.
    fn starts_anew(&self) -> bool {
        self.settings.rules.mode == SnapshotMode::Always || self.test.has_offsets() == Some(false)
    }

    /// Returns the remedy for a statement that must run in the captured database.
    fn ask_in_database(&self, statement: &str) -> String {
        administrator_remedy(Some(self.settings.rules.database.as_str()), statement)
    }

    /// Reports an error with which the task would fail. Its message has the form `SETTING: PROBLEM. REMEDY`.
    fn report_startup_error(&self, subject: &str, error: &ConnectError) {
        let (setting, rest) = error.message().split_once(": ").unwrap_or((DATABASE_HOSTNAME, error.message()));
        let (problem, remedy) = rest.split_once(". ").unwrap_or((rest, "Change the setting"));

        self.test.failed(subject, setting, problem, format!("{remedy}."));
    }
}

/// Returns the remedy for a statement that applies to the whole server.
fn ask_administrator(statement: &str) -> String {
    administrator_remedy(None, statement)
}
