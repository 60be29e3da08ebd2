//! Implements the connection test. It reads the catalog and opens the log, but locks and changes nothing.

mod log_settings;
mod server;
mod tables;

use connect_api::{ConnectionTest, Props};
use connect_sql::{JdbcUrl, Result, administrator_remedy};

use self::log_settings::LogSettings;
use crate::catalog;
use crate::session::Session;
use crate::settings::{DATABASE_HOSTNAME, LOGIN, Settings, TABLE_INCLUDE_LIST, TableFilter};

/// A connection test that has logged in.
struct Checks<'a> {
    test: &'a ConnectionTest,
    props: &'a Props,
    settings: &'a Settings,
    session: Session,
    /// The user, as in a `GRANT` statement.
    account: String,
}

pub(crate) async fn run(props: &Props, test: &ConnectionTest) {
    let settings = match Settings::parse(props) {
        Ok(settings) => settings,
        Err(error) => return test.skipped("login", error.message()),
    };

    let url = JdbcUrl::MySql(settings.server.clone());
    let Some(session) = LOGIN.test(test, &url, Session::open(&settings.server)).await else { return };

    if let Err(error) = Box::pin(check_all(test, props, &settings, session)).await {
        test.failed("catalog", DATABASE_HOSTNAME, error.to_string(), "Check the server, and test again.");
    }
}

/// Returns why the log lacks changes of the captured tables, and how to fix that.
pub(crate) async fn server_problem(session: &mut Session, filter: &TableFilter) -> Result<Option<String>> {
    let faults = LogSettings::load(session, filter).await?.faults();

    Ok(faults.first().map(|fault| format!("{}. {}", fault.message, fault.remedy)))
}

async fn check_all(test: &ConnectionTest, props: &Props, settings: &Settings, mut session: Session) -> Result<()> {
    test.begin("reading the server's settings", DATABASE_HOSTNAME);
    let account = catalog::account(&mut session).await?;
    let mut checks = Checks { test, props, settings, session, account };

    let log = LogSettings::load(&mut checks.session, &settings.tables).await?;
    checks.check_encryption().await?;
    checks.check_log_settings(&log);
    if !log.is_supported() {
        return Ok(());
    }

    test.begin("opening the binary log", DATABASE_HOSTNAME);
    checks.check_replication(log.facts).await?;

    test.begin("listing the tables", TABLE_INCLUDE_LIST);
    checks.check_tables().await
}

impl Checks<'_> {
    fn grant_remedy(&self, privileges: &str, object: &str) -> String {
        administrator_remedy(None, &format!("GRANT {privileges} ON {object} TO {}", self.account))
    }
}
