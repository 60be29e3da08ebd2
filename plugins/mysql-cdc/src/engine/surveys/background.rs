//! Reads the catalog for periodic surveys while the stream continues.
//!
//! It logs in at most once in a run, because repeated logins can lock the account or exceed its hourly limit.

use std::fmt::Display;
use std::sync::Arc;

use connect_sql::Result;
use tokio::task::JoinSet;

use super::CatalogState;
use crate::connection_test::server_problem;
use crate::session::{Endpoint, Session};
use crate::settings::Settings;
use crate::table::TableName;

pub(super) enum Outcome {
    Catalog(CatalogState),
    /// The server's settings make its log incomplete.
    ServerProblem(String),
}

#[derive(Default)]
pub(super) struct BackgroundReader {
    /// The read that is running, or whose result has not been taken.
    read: JoinSet<Result<(Session, Outcome)>>,
    /// The session between two reads.
    session: Option<Session>,
    is_outdated: bool,
    has_failed: bool,
}

impl BackgroundReader {
    /// After a failure, the caller reads the catalog itself.
    pub fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Starts a read, unless there is one.
    pub fn start(&mut self, endpoint: &Endpoint, settings: &Arc<Settings>, known: Vec<TableName>) {
        if self.read.is_empty() {
            self.is_outdated = false;
            self.read.spawn(read(self.session.take(), endpoint.clone(), settings.clone(), known));
        }
    }

    /// Discards the catalog that the current read finds. Cancelling the read would close its session.
    pub fn outdate(&mut self) {
        self.is_outdated = true;
    }

    pub fn take_outcome(&mut self) -> Option<Outcome> {
        match self.read.try_join_next()? {
            Ok(Ok((session, outcome))) => {
                self.session = Some(session);
                return self.unless_outdated(outcome);
            }
            Ok(Err(error)) => self.on_failure(&error),
            Err(error) => self.on_failure(&error),
        }
        None
    }

    /// A problem always counts, because the log has a gap even if the server has been corrected since.
    fn unless_outdated(&self, outcome: Outcome) -> Option<Outcome> {
        match outcome {
            Outcome::Catalog(_) if self.is_outdated => None,
            outcome => Some(outcome),
        }
    }

    fn on_failure(&mut self, error: &dyn Display) {
        tracing::warn!(%error, "cannot check the catalog on a separate connection; the stream will pause for checks");
        self.has_failed = true;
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
        None => Outcome::Catalog(CatalogState::read(&mut session, &settings, &known).await?),
    };
    Ok((session, outcome))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use connect_sql::{ErrorReason, SqlError};

    use super::*;
    use crate::engine::surveys::Surveys;

    fn catalog() -> Outcome {
        Outcome::Catalog(CatalogState { tables: BTreeMap::new(), logs_cascades: false, duration: Duration::ZERO })
    }

    #[test]
    fn only_periodic_surveys_with_blocks_use_the_background() {
        let mut surveys = Surveys::default();
        assert!(surveys.reads_in_background(true));
        assert!(!surveys.reads_in_background(false));

        surveys.request();
        assert!(!surveys.reads_in_background(true));
    }

    #[tokio::test]
    async fn failed_login_ends_the_use_of_the_background() {
        let mut surveys = Surveys::default();
        surveys.background.read.spawn(async { Err(SqlError::new(ErrorReason::Unreachable, "too many connections")) });

        while !surveys.background.read.is_empty() {
            assert!(surveys.background.take_outcome().is_none());
            tokio::task::yield_now().await;
        }
        assert!(!surveys.reads_in_background(true));
    }

    #[test]
    fn request_discards_the_catalog_but_not_a_server_problem() {
        let mut surveys = Surveys::default();
        assert!(surveys.background.unless_outdated(catalog()).is_some());

        surveys.request();
        assert!(surveys.background.unless_outdated(catalog()).is_none());

        let problem = Outcome::ServerProblem("binlog_format is STATEMENT".to_owned());
        assert!(matches!(surveys.background.unless_outdated(problem), Some(Outcome::ServerProblem(_))));
    }
}
