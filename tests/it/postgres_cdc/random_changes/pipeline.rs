//! Sets up a copy of a PostgreSQL database, by default into another one.

use tokio::process::Command;

use super::target::Target;
use crate::postgres_cdc::CdcDatabase;
use crate::support::copy_worker::CopyWorker;
use crate::support::postgres::{Postgres, dedicated_postgres};

/// Gives each page its own range, and leaves time for changes while the range is open.
const FAILPOINTS: &str = "backfill.small_ranges=return;backfill.range_read=return(30)";

/// An asynchronous commit is visible before it is streamed. A synchronous one is streamed, and stays invisible until
/// its wait for the standby is cancelled.
const SERVER_SETTINGS: &str = "\
    ALTER SYSTEM SET synchronous_commit = off; ALTER SYSTEM SET wal_writer_delay = '100ms'; \
    ALTER SYSTEM SET synchronous_standby_names = 'none'; ALTER SYSTEM SET autovacuum = off; SELECT pg_reload_conf()";

pub(super) struct Pipeline {
    pub(super) copy: CopyWorker,
    pub(super) source: CdcDatabase,
    pub(super) target: Target,
    pub(super) postgres: Postgres,
    pub(super) has_permissions: bool,
}

impl Pipeline {
    /// Starts a server and a worker, in which `failpoint` is set.
    pub(super) async fn new(failpoint: Option<&str>) -> Pipeline {
        let extra = failpoint.map(|name| format!(";{name}=return")).unwrap_or_default();
        let copy = CopyWorker::launch("public", &format!("{FAILPOINTS}{extra}"));

        let postgres = dedicated_postgres();
        let source = CdcDatabase::create_on(&postgres, &[]).await;
        let target = Target::Postgres(Box::new(CdcDatabase::create_on(&postgres, &[]).await));
        postgres.run(SERVER_SETTINGS);

        copy.worker.ready().await;
        Pipeline { copy, source, target, postgres, has_permissions: false }
    }

    /// Creates the connectors, without waiting for the copy.
    pub(super) async fn replicate(&self, options: &[String]) {
        let url = |it: &CdcDatabase| format!("postgres://postgres@127.0.0.1:{}/{}", it.port, it.name);
        let target_url = match &self.target {
            Target::Postgres(database) => url(database),
            Target::Iceberg(lake) => lake.url(),
        };

        let slot = format!("--source-setting=slot.name={}", self.source.name);
        let mut options: Vec<&str> = options.iter().chain([&slot]).map(String::as_str).collect();
        options.extend(if self.has_permissions { &[] } else { crate::support::copy_worker::WITHHELD });

        self.copy.create_copy(&url(&self.source), &target_url, &options).await;
    }

    /// Runs each statement in its own transaction on the source.
    pub(super) fn write(&self, statements: &str) {
        self.postgres.run_in(&self.source.name, statements);
    }

    pub(super) async fn signal_wal_sender(&self, signal: &str) {
        let pid = self.source.query_string("SELECT active_pid FROM pg_replication_slots").await;

        assert!(Command::new("kill").args(["-s", signal, &pid]).status().await.unwrap().success());
    }

    /// Waits until the target has at least `count` of `rows`, which is a table with an optional `WHERE` clause.
    pub(super) async fn await_rows(&self, count: u32, rows: &str) {
        let has_rows = async || self.target.count(rows).await >= count;

        assert!(self.copy.reaches(has_rows).await, "the target lacks {count} rows of {rows}");
    }
}
