//! Builds the primary key of a PostgreSQL table after its initial snapshot, while the other tables continue.

use std::collections::HashMap;
use std::sync::Arc;

use connect_failpoints::Failpoint;
use connect_positions::{Work, retry_delay};
use connect_sql::database::{DDL_LOGGER, SINK_LOCK_TIMEOUT};
use connect_sql::write::Prelude;
use connect_sql::{Database, ErrorReason, Result, SqlError, TableName};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

use super::SqlStore;
use crate::sink::work_table::{Sweep, read_table};

/// Each build has a connection, and the server's memory for a sort.
const CONCURRENT_BUILDS_MAX: usize = 2;

/// The time for a large table has nothing to do with the limits for ordinary statements. Only some versions have both.
const NO_TIMEOUTS: &str = "SELECT pg_catalog.set_config(name, '0', true) FROM pg_catalog.pg_settings \
                           WHERE name IN ('statement_timeout', 'transaction_timeout')";

/// Limits the load that the builds of one task put on the server.
#[derive(Clone)]
pub(super) struct KeyBuilds {
    permits: Arc<Semaphore>,
    /// When a failed build may be repeated, by the ID of its stored row.
    retries: Arc<parking_lot::Mutex<HashMap<String, Instant>>>,
}

impl Default for KeyBuilds {
    fn default() -> Self {
        KeyBuilds { permits: Arc::new(Semaphore::new(CONCURRENT_BUILDS_MAX)), retries: Arc::default() }
    }
}

impl KeyBuilds {
    /// Runs a statement in the transaction that the prelude guards.
    async fn run(self, id: String, database: Database, mut prelude: Prelude, statement: String) -> Result<()> {
        let retry_at = self.retries.lock().remove(&id);
        if let Some(retry_at) = retry_at {
            sleep_until(retry_at).await;
        }

        let _permit = self.permits.acquire().await;
        let started = Instant::now();
        prelude.statements = vec![NO_TIMEOUTS.to_owned(), statement.clone()];

        Failpoint::KeyBuild.hit();
        if let Err(error) = Box::pin(database.write_after(&prelude, &[])).await {
            let delay = retry_delay(started.elapsed(), 1, SINK_LOCK_TIMEOUT);
            self.retries.lock().insert(id, Instant::now() + delay);

            return Err(explain(error));
        }
        Failpoint::KeyBuilt.hit();

        tracing::info!(target: DDL_LOGGER, statement, "changed the schema");
        Ok(())
    }
}

fn explain(error: SqlError) -> SqlError {
    let context = match error.reason() {
        ErrorReason::Contention => "cannot build its primary key while another transaction has the table open",
        ErrorReason::Exhausted => "cannot build its primary key without more disk space or a higher temp_file_limit",
        _ => "cannot build its primary key",
    };

    error.with_context(context)
}

impl SqlStore {
    /// Starts the transaction that builds the key and stores the position. Until it has ended, the store is busy.
    pub(super) async fn add_key(&mut self, work: &Work<'_>, name: &TableName, key: &[String]) -> Result<()> {
        let id = &work.row.id;
        let last_attempt = match self.sweeps.remove(id) {
            Some(sweep) => sweep.result().await,
            None => Ok(()),
        };

        let dialect = self.writer.database.dialect();
        let guard = self.position_table().await?.guard(dialect, &[(work.expected_token, work.row.clone())]);
        let prelude = Prelude { guard: Some(guard), statements: Vec::new() };

        self.writer.tables.reset(name);
        let database = &self.writer.database;

        // A user may have built the key, or dropped the table.
        let Some(table) = read_table(database, name).await?.filter(|table| table.primary_key.is_empty()) else {
            return Box::pin(database.write_after(&prelude, &[])).await;
        };
        last_attempt?;

        let statement =
            format!("ALTER TABLE {} ADD PRIMARY KEY ({})", dialect.quote_table(&table.name), dialect.quote_all(key));
        let database = Database::new(database.settings().clone());

        let build = self.key_builds.clone().run(id.clone(), database, prelude, statement);
        self.sweeps.insert(id.clone(), Sweep::start(build));
        Err(SqlError::fenced())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_build_names_its_remedy() {
        let message = |reason| explain(SqlError::new(reason, "it failed")).to_string();

        assert!(message(ErrorReason::Contention).contains("another transaction"));
        assert!(message(ErrorReason::Exhausted).contains("temp_file_limit"));
    }
}
