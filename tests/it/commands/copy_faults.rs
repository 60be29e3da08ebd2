//! Tests that a copy with the default settings of `replicate` stays equal through faults, without an operator.

mod late_key;
mod migrations;
mod passwords;
mod standby;
mod workers;

use std::time::Duration;

use super::run;
use super::verify::Database;
use crate::support::copy_worker::copy_command;
use crate::support::process::{Worker, holds_within, sleep_for};

const CONNECTORS: [&str; 2] = ["shop-source", "shop-sink"];

/// Allows for a commit interval and a repeated copy.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

async fn replicate(worker: &Worker, source: &str, target: &str) {
    run(worker.url(), &[copy_command(), source, target, "--name=shop", "--yes", "--wait=0"]).await.expect(0, &[]);
}

/// Waits for a condition that is expensive to check. A failure shows the status of the cluster.
async fn await_recovery(worker: &Worker, what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let paced = async || {
        sleep_for(POLL_INTERVAL).await;
        condition().await
    };

    if !holds_within(RECOVERY_TIMEOUT, paced).await {
        let status = run(worker.url(), &["status"]).await.stdout;
        panic!("timed out waiting until {what}\n{status}\n{}", worker.log_tail());
    }
}

/// Sums up a table in the server, which shares no code with the connectors.
fn checksum(database: &Database<'_>, table: &str) -> Result<String, String> {
    database.server.psql(&database.name, &format!("SELECT count(*), sum(hashtextextended(t::text, 0)) FROM {table} t"))
}

async fn await_equal(worker: &Worker, source: &Database<'_>, target: &Database<'_>, tables: &[&str]) {
    for table in tables {
        let is_equal = async || checksum(target, table) == Ok(checksum(source, table).unwrap());

        await_recovery(worker, &format!("{table} is equal"), is_equal).await;
    }
}

async fn await_healthy(worker: &Worker) {
    await_recovery(worker, "both are healthy", async || run(worker.url(), &["status"]).await.shows(0, &["2 healthy"]))
        .await;
}

/// Counts the copies of a table that the worker has begun after the initial snapshot.
fn repeated_copies(worker: &Worker) -> usize {
    let is_begin = |line: &&str| line.contains("reading the existing rows of a table") && !line.contains("finished");

    worker.log().lines().filter(is_begin).count()
}
