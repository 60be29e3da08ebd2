//! Alters replica identities without disturbing the application, and retries the tables that are locked.

use std::collections::HashMap;
use std::time::Duration;

use connect_api::Result;
use connect_api::tables::{TableReporter, TableState, TableStatus};
use connect_sql::{Dialect, ErrorReason, Product};
use tokio::time::Instant;

use super::plan::IdentityChange;
use super::{Identity, originals};
use crate::connector::incremental::qualified;
use crate::connector::publication::Publication;
use crate::connector::session::SqlSession;

/// All other users of a table queue up behind a waiting `ALTER TABLE`. This is also well below `deadlock_timeout`, so
/// the connector gives up before the server would abort the application's transaction.
pub(in crate::connector) const LOCK_TIMEOUT_MS: u32 = 200;

/// After this many failures in one pass, the other tables are altered only if they are free. A dump locks all tables.
const WAITS_MAX: usize = 5;

const RETRY_DELAY_MIN: Duration = Duration::from_millis(500);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);

/// A locked table affects the health from this attempt on.
const REPORTED_ATTEMPT: u32 = 3;

/// The condition that the table `c` has a primary key. Dropping one does not change the table's version.
const HAS_PRIMARY_KEY: &str = "EXISTS (SELECT FROM pg_catalog.pg_index i WHERE i.indrelid = c.oid AND i.indisprimary)";

/// Applies identity changes, with a backoff for each table.
#[derive(Default)]
pub(in crate::connector) struct IdentitySetter {
    attempts: HashMap<u32, Attempt>,
}

/// The last attempt at a table that still needs its change.
struct Attempt {
    number: u32,
    retry_at: Instant,
    problem: Option<String>,
}

impl IdentitySetter {
    pub fn has_retries(&self) -> bool {
        !self.attempts.is_empty()
    }

    /// Attempts the changes that are due. Returns whether any has succeeded.
    pub async fn apply(
        &mut self,
        session: &SqlSession,
        reporter: &TableReporter,
        publication: &Publication,
        changes: &[IdentityChange<'_>],
    ) -> Result<bool> {
        self.attempts = changes.iter().filter_map(|change| self.attempts.remove_entry(&change.table.oid)).collect();

        let is_due = |oid: u32| self.attempts.get(&oid).is_none_or(|attempt| attempt.retry_at <= Instant::now());
        let mut due: Vec<_> = changes.iter().filter(|it| it.table.is_owned && is_due(it.table.oid)).collect();
        if due.is_empty() {
            return Ok(false);
        }

        originals::remember(session, reporter, &due).await?;

        // Unsafe tables may be rejecting writes. Among equals, a random order lets each one wait at some time.
        fastrand::shuffle(&mut due);
        due.sort_by_key(|change| (change.table.is_partitioned, change.table.is_safe()));

        let mut failures = 0;
        for change in &due {
            // A table that is copied anyway is worth only one wait.
            let can_wait = change.can_wait(publication);
            let is_retry = self.attempts.contains_key(&change.table.oid);
            let result = alter(session, change, if can_wait && is_retry { WAITS_MAX } else { failures }).await;

            failures += usize::from(result.is_err());
            self.record(change.table.oid, can_wait, result);
        }
        Ok(failures < due.len())
    }

    /// A success also backs off, in case an event trigger or another connector reverts it.
    fn record(&mut self, oid: u32, can_wait: bool, result: connect_sql::Result<()>) {
        let earlier = self.attempts.get(&oid).map_or(0, |attempt| attempt.number);
        let number = earlier.saturating_add(1);
        let retry_at = Instant::now() + connect_backoff::exponential(RETRY_DELAY_MIN, earlier, RETRY_DELAY_MAX);

        let problem = match result {
            Err(error) if error.reason() != ErrorReason::Contention => Some(error.to_string()),
            _ if number < REPORTED_ATTEMPT => None,
            Err(_) if can_wait => None,
            Err(_) => Some("another session holds a lock on it, and the connector keeps trying".to_owned()),
            Ok(()) => Some("another client keeps changing it".to_owned()),
        };
        self.attempts.insert(oid, Attempt { number, retry_at, problem });
    }

    /// Returns the status of a table that waits for this change.
    pub fn status(&self, change: &IdentityChange<'_>) -> TableStatus {
        let cause = if change.table.is_owned {
            self.attempts.get(&change.table.oid).and_then(|attempt| attempt.problem.as_deref())
        } else {
            Some("only its owner can alter it")
        };
        let Some(cause) = cause else { return TableStatus::new(TableState::Pending) };

        TableStatus::new(TableState::NotCaptured)
            .with_problem(format!("its replica identity cannot be set: {cause}"))
            .with_statement(change.statement())
    }
}

/// Alters one table in a transaction of its own, unless a migration has changed it since it was listed. That takes a
/// single request, so a frozen worker cannot keep the lock. `failures` counts the earlier ones in this pass.
pub(super) async fn alter(
    session: &SqlSession,
    change: &IdentityChange<'_>,
    failures: usize,
) -> connect_sql::Result<()> {
    let wait = if failures < WAITS_MAX { "" } else { " NOWAIT" };
    let dialect = Dialect::new(Product::Postgres);
    let name = qualified(&change.table.name);
    let statement = change.statement();

    let needs_primary_key = change.identity == Identity::Default && change.table.has_primary_key();
    let key_condition = if needs_primary_key { HAS_PRIMARY_KEY } else { "true" };

    let guard = format!(
        "BEGIN IF NOT EXISTS (SELECT FROM pg_catalog.pg_class c WHERE c.oid = {} AND c.oid = {}::regclass \
         AND c.xmin::text::int8 = {} AND {key_condition}) \
         THEN RAISE lock_not_available USING MESSAGE = 'the table was just altered'; END IF; END",
        change.table.oid,
        dialect.text_literal(&name),
        change.table.version,
    );
    let guard = dialect.text_literal(&guard);

    let request =
        format!("SET LOCAL lock_timeout = {LOCK_TIMEOUT_MS}; LOCK TABLE ONLY {name}{wait}; DO {guard}; {statement}");
    session.execute(&request).await?;

    tracing::info!(statement, "changed the table's replica identity");
    Ok(())
}
