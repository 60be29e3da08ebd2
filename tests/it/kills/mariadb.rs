//! Tests that the JDBC source delivers every MariaDB row while the worker and the database are killed at random times.
//! The test uses a single writer, so that rows commit in ID order. On MariaDB only `timestamp.delay.interval.ms`
//! protects against rows that commit late, and a busy machine can exceed any fixed delay.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use connect_sql::{Database, JdbcUrl, Settings};
use connect_test_size::rounds;
use serde_json::Value;

use super::transfer::random;
use crate::support::mariadb::dedicated_mariadb;
use crate::support::node::{Setup, let_time_pass};
use crate::support::process::{Worker, sleep_for};
use crate::support::unique;

/// Number of times that the worker and the database are each killed, as (default run, full run).
const ROUNDS: (usize, usize) = (2, 8);
/// Pause between the writer's transactions.
const PAUSE: Duration = Duration::from_millis(10);
/// Maximum delay before a kill.
const MAX_KILL_DELAY_MS: u64 = 1_000;
const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";

/// Inserts rows in short and long transactions, and deletes some of them.
async fn run_writer(session: Database, mut random: fastrand::Rng, should_stop: Arc<AtomicBool>) {
    while !should_stop.load(Ordering::Relaxed) {
        let statement = match random.u8(..10) {
            0 => "INSERT INTO orders (slept) VALUES (0), (SLEEP(0.2)), (0)",
            1 => "DELETE FROM orders ORDER BY id LIMIT 1",
            _ => "INSERT INTO orders (slept) VALUES (0), (0), (0)",
        };
        // Errors are ignored, because the test compares with the table's final contents.
        _ = session.execute(&[statement.to_owned()]).await;
        let_time_pass(PAUSE).await;
    }
}

async fn ids_in(setup: &Setup, topic: &str) -> BTreeSet<i64> {
    let id = |value: &[u8]| serde_json::from_slice::<Value>(value).unwrap()["id"].as_i64().unwrap();
    setup.values(topic).await.iter().map(|value| id(value.as_deref().unwrap())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn every_row_survives_worker_and_database_kills() {
    let mut server = tokio::task::spawn_blocking(|| dedicated_mariadb(&[])).await.unwrap();
    server.run("CREATE DATABASE shop; CREATE TABLE shop.orders (id bigint AUTO_INCREMENT PRIMARY KEY, slept int)");
    let (setup, mut random) = (Setup::kafka().await, random("mariadb"));
    let (url, prefix) = (format!("jdbc:mariadb://127.0.0.1:{}/shop?user=root", server.port), unique("shop"));
    let topic = format!("{prefix}orders");
    setup.create_topic(&topic, 1).await;
    let settings =
        [("value.converter", JSON), ("value.converter.schemas.enable", "false"), ("offset.flush.interval.ms", "200")];
    let mut worker = Worker::new(&setup.bootstrap, &settings);
    worker.start();
    worker.ready().await;
    let source_config = [
        ("connector.class", "io.confluent.connect.jdbc.JdbcSourceConnector"),
        ("connection.url", &url),
        ("connection.attempts", "1000"),
        ("connection.backoff.ms", "100"),
        ("mode", "incrementing"),
        ("incrementing.column.name", "id"),
        ("topic.prefix", &prefix),
        ("poll.interval.ms", "50"),
    ];
    worker.put_config("rows", &source_config).await;

    let session = Database::new(Settings::new(JdbcUrl::parse(&url, None, None).unwrap()));
    let should_stop = Arc::<AtomicBool>::default();
    let writer = tokio::spawn(run_writer(session, random.fork(), should_stop.clone()));
    for kill in 0..2 * rounds(ROUNDS) {
        // Make sure that the connector is active before each kill.
        let before = ids_in(&setup, &topic).await.len();
        worker.eventually("more rows arrive", async || ids_in(&setup, &topic).await.len() > before).await;
        sleep_for(Duration::from_millis(random.u64(..MAX_KILL_DELAY_MS))).await;
        if kill % 2 == 0 {
            worker.kill().await;
            worker.start();
        } else {
            tokio::task::block_in_place(|| server.kill_and_restart());
        }
    }
    should_stop.store(true, Ordering::Relaxed);
    writer.await.unwrap();
    // Only a connection opened after the last kill can read this row.
    server.run("INSERT INTO shop.orders (slept) VALUES (0)");
    let remaining: BTreeSet<i64> =
        server.run("SELECT id FROM shop.orders").lines().map(|id| id.parse().unwrap()).collect();
    worker.eventually("every row has arrived", async || ids_in(&setup, &topic).await.is_superset(&remaining)).await;
}
