//! Tests that the JDBC connectors detect a database connection that stays open but stops responding. While a query
//! waits, they probe the server to tell a dead connection from a slow query.

use std::time::Duration;

use connect_sql::{Database, ErrorReason, JdbcUrl, Result, Select, Settings};

use crate::support::mariadb::mariadb;
use crate::support::postgres::postgres;
use crate::support::relay::Relay;
use crate::support::unique;

const PROBE_INTERVAL: Duration = Duration::from_millis(300);

async fn run_query(database: &Database, sql: &str) -> Result<()> {
    let mut rows = database.select(&Select { sql: sql.to_owned(), ..Select::default() }).await?;
    while rows.next().await?.is_some() {}
    Ok(())
}

/// Checks that a query on a dead connection fails, but that `slow_query` succeeds. `url` must contain `PORT` as a
/// placeholder. `slow_query` must take longer than detecting a dead connection does.
async fn check_dead_connection_detection(url: &str, port: u16, slow_query: &str) {
    let relay = Relay::start().await;
    relay.set_target(port);
    let url = JdbcUrl::parse(&url.replace("PORT", &relay.port().to_string()), None, None).unwrap();
    let database = Database::new(Settings { probe_interval: PROBE_INTERVAL, ..Settings::new(url.clone()) });
    database.connect().await.unwrap();
    // Once the connection has been idle, the relay discards its traffic. It still forwards the probes.
    relay.set_idle_timeout(PROBE_INTERVAL);
    crate::support::node::let_time_pass(2 * PROBE_INTERVAL).await;
    let error = run_query(&database, "SELECT 1").await.unwrap_err();
    assert!(error.reason() == ErrorReason::Unreachable && error.to_string().contains("stopped responding"), "{error}");

    let keep_idle_connections = Duration::ZERO;
    relay.set_idle_timeout(keep_idle_connections);
    // Use a longer interval, so that a slow login on a busy machine is not mistaken for a dead server.
    let database = Database::new(Settings { probe_interval: 3 * PROBE_INTERVAL, ..Settings::new(url) });
    run_query(&database, slow_query).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn postgres_dead_connection_fails_but_slow_query_does_not() {
    let server = tokio::task::spawn_blocking(postgres).await.unwrap();
    let url = format!("jdbc:postgresql://127.0.0.1:PORT/?user=postgres&ApplicationName={}", unique("dead"));
    check_dead_connection_detection(&url, server.port, "SELECT 1 FROM pg_sleep(3.5)").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn mariadb_dead_connection_fails_but_slow_query_does_not() {
    let server = tokio::task::spawn_blocking(mariadb).await.unwrap();
    check_dead_connection_detection("jdbc:mariadb://127.0.0.1:PORT/?user=root", server.port, "SELECT SLEEP(3.5)").await;
}
