//! Reads the catalog for periodic catalog checks while the stream continues.
//!
//! It logs in at most once in a run, because repeated logins can lock the account or exceed its hourly limit.

use std::collections::HashSet;
use std::fmt::Display;
use std::sync::Arc;

use connect_sql::Result;
use tokio::task::JoinSet;

use super::CatalogState;
use super::schedule::Scope;
use crate::connection_test::server_problem;
use crate::session::{Endpoint, Session};
use crate::settings::Settings;
use crate::table::TableName;

pub(super) enum Outcome {
    Catalog {
        catalog: CatalogState,
        /// The tables that have been requested since the read began. The catalog may be older than their last catalog
        /// check.
        outdated: HashSet<TableName>,
    },
    /// The server's settings make its log incomplete.
    ServerProblem(String),
}

#[derive(Default)]
pub(super) struct BackgroundReader {
    /// The read that is running, or whose result has not been taken.
    read: JoinSet<Result<(Session, Outcome)>>,
    /// The session between two reads.
    session: Option<Session>,
    /// See [`Outcome::Catalog`]. It is `None` unless a catalog is awaited.
    outdated: Option<HashSet<TableName>>,
    is_disabled: bool,
}

impl BackgroundReader {
    /// Returns whether the caller has to read the catalog itself, as after a failure.
    pub fn is_disabled(&self) -> bool {
        self.is_disabled
    }

    pub fn disable(&mut self) {
        self.is_disabled = true;
    }

    /// Starts a read, unless there is one.
    pub fn start(&mut self, endpoint: &Endpoint, settings: &Arc<Settings>, known: Vec<TableName>) {
        if self.read.is_empty() {
            self.outdated = Some(HashSet::new());
            self.read.spawn(read(self.session.take(), endpoint.clone(), settings.clone(), known));
        }
    }

    /// Discards the catalog that the current read finds. Cancelling the read would close its session.
    pub fn discard(&mut self) {
        self.outdated = None;
    }

    /// Discards what the current read finds about one table.
    pub fn outdate(&mut self, name: &TableName) {
        if let Some(outdated) = &mut self.outdated {
            outdated.insert(name.clone());
        }
    }

    pub fn take_outcome(&mut self) -> Option<Outcome> {
        match self.read.try_join_next()? {
            Ok(Ok((session, outcome))) => {
                self.session = Some(session);
                return self.unless_discarded(outcome);
            }
            Ok(Err(error)) => self.on_failure(&error),
            Err(error) => self.on_failure(&error),
        }
        None
    }

    /// A problem always counts, because the log has a gap even if the server has been corrected since.
    fn unless_discarded(&mut self, outcome: Outcome) -> Option<Outcome> {
        let outdated = self.outdated.take();

        match outcome {
            Outcome::Catalog { catalog, .. } => Some(Outcome::Catalog { catalog, outdated: outdated? }),
            problem @ Outcome::ServerProblem(_) => Some(problem),
        }
    }

    fn on_failure(&mut self, error: &dyn Display) {
        tracing::warn!(%error, "cannot check the catalog on a separate connection; the stream will pause for checks");
        self.discard();
        self.disable();
    }
}

async fn read(
    session: Option<Session>,
    endpoint: Endpoint,
    settings: Arc<Settings>,
    known: Vec<TableName>,
) -> Result<(Session, Outcome)> {
    let mut session = match session {
        Some(session) => session,
        None => endpoint.open().await?,
    };

    let outcome = match server_problem(&mut session, &settings.tables).await? {
        Some(problem) => Outcome::ServerProblem(problem),
        None => {
            let catalog = CatalogState::read(&mut session, &settings, Scope::All, &known).await?;
            Outcome::Catalog { catalog, outdated: HashSet::new() }
        }
    };
    Ok((session, outcome))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use connect_sql::{ErrorReason, SqlError};

    use super::*;
    use crate::engine::catalog_checks::CatalogChecks;

    fn catalog() -> Outcome {
        let catalog =
            CatalogState { scope: Scope::All, tables: BTreeMap::new(), logs_cascades: false, duration: Duration::ZERO };

        Outcome::Catalog { catalog, outdated: HashSet::new() }
    }

    fn reading() -> CatalogChecks {
        let mut catalog_checks = CatalogChecks::default();
        catalog_checks.background.outdated = Some(HashSet::new());
        catalog_checks
    }

    #[tokio::test]
    async fn failed_login_ends_the_use_of_the_background() {
        let mut background = BackgroundReader::default();
        background.read.spawn(async { Err(SqlError::new(ErrorReason::Unreachable, "too many connections")) });

        while !background.read.is_empty() {
            assert!(background.take_outcome().is_none());
            tokio::task::yield_now().await;
        }
        assert!(background.is_disabled());
    }

    #[test]
    fn request_for_a_table_outdates_only_that_table() {
        let name = TableName::new("shop", "orders");
        let mut catalog_checks = reading();
        catalog_checks.request(&name);

        let outcome = catalog_checks.background.unless_discarded(catalog());
        assert!(matches!(outcome, Some(Outcome::Catalog { outdated, .. }) if outdated == HashSet::from([name])));
    }

    #[test]
    fn request_for_all_tables_discards_the_catalog_but_not_a_server_problem() {
        let mut catalog_checks = reading();
        catalog_checks.request_all();
        assert!(catalog_checks.background.unless_discarded(catalog()).is_none());

        let problem = Outcome::ServerProblem("binlog_format is STATEMENT".to_owned());
        assert!(matches!(catalog_checks.background.unless_discarded(problem), Some(Outcome::ServerProblem(_))));
    }
}
