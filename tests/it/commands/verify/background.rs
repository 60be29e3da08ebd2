//! Tests `verify.interval.ms`.

use serde_json::Value;

use super::{Database, delete_connectors, run, verify};
use crate::support::broker::Broker;
use crate::support::node::{Setup, TestNode};
use crate::support::postgres::postgres;

const ORDERS: &str = "CREATE TABLE orders (id int PRIMARY KEY, total int); INSERT INTO orders VALUES (1, 1), (2, 2)";
const ROWS: &str = "SELECT * FROM orders ORDER BY id";

async fn copy(node: &TestNode, tables: &str) -> [Database<'static>; 2] {
    let [source, target] = [tables, "SELECT"].map(|statements| Database::create(postgres(), statements));

    source.replicate(&node.url, &target.url(), &["--sink-setting=verify.interval.ms=2000"]).await;
    [source, target]
}

async fn table(node: &TestNode) -> Value {
    node.get("/connectors/shop-sink/tables").await.body.json()["tables"][0].clone()
}

/// Waits for a new result with this outcome.
async fn await_check(node: &TestNode, outcome: &str) {
    let earlier = table(node).await["verification"]["time_ms"].clone();
    let is_met = |result: &Value| result["time_ms"] != earlier && result["outcome"] == outcome;

    node.until(&format!("a check ends as {outcome}"), async || is_met(&table(node).await["verification"])).await;
}

async fn has_warning(node: &TestNode, text: &str) -> bool {
    run(&node.url, &["describe", "shop-sink"]).await.stdout.contains(text)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn rows_changed_by_hand_are_reported_and_stay_until_a_repair() {
    let node = Setup::memory().start().await;
    let [_source, target] = copy(&node, ORDERS).await;
    await_check(&node, "equal").await;

    for edit in [
        "UPDATE orders SET total = 0",
        "DELETE FROM orders WHERE id = 1",
        "INSERT INTO orders VALUES (3, 3)",
        "TRUNCATE orders",
    ] {
        target.run(edit);
        let edited = target.run(ROWS);

        for _ in 0..2 {
            await_check(&node, "differs").await;
        }
        assert!(has_warning(&node, "a verification found").await);
        assert_eq!(target.run(ROWS), edited);

        verify(&node.url, &["--repair"]).await.expect(0, &[]);
        assert_eq!(target.run(ROWS), "1|1\n2|2");
    }

    delete_connectors(&node.url).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn sink_of_another_team_is_not_verified_and_says_so() {
    let setup = Setup::memory().with("access.team.bi.connectors", "shop-sink").with("access.team.bi.topics", "shop.*");
    let node = setup.start().await;
    let _databases = copy(&node, ORDERS).await;

    node.until("the health has the reason", async || has_warning(&node, "not in the sink's team").await).await;

    assert!(table(&node).await["verification"].is_null());
    delete_connectors(&node.url).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn scan_of_a_large_table_yields_to_a_migration() {
    let tables = "\
        CREATE TABLE orders (id int PRIMARY KEY, note text) WITH (fillfactor = 10); \
        INSERT INTO orders SELECT n, repeat('x', 500) FROM generate_series(1, 2500) n";
    let node = Setup::memory().start().await;
    let [source, _target] = copy(&node, tables).await;

    await_check(&node, "equal").await;
    assert_eq!(table(&node).await["verification"]["rows"], 2500);

    // The limit keeps a scan open.
    run(&node.url, &["set", "shop-sink", "rate.limit.records.per.second=1", "--yes"]).await.expect(0, &[]);
    let scans = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND query LIKE 'COPY%' \
                 AND xact_start < now() - interval '2 s'";
    node.until("a scan has the lock", async || source.run(scans) == "1").await;

    source.run("SET lock_timeout = '10s'; ALTER TABLE orders DROP note");
    run(&node.url, &["set", "shop-sink", "rate.limit.records.per.second=0", "--yes"]).await.expect(0, &[]);

    await_check(&node, "equal").await;
    delete_connectors(&node.url).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn checks_continue_after_a_failover() {
    // Another test has a copy named `shop` on the shared broker.
    let broker = Broker::start().await;
    let setup = Setup::on(broker.bootstrap()).with("scheduled.rebalance.max.delay.ms", 0);
    let mut nodes = vec![setup.start().await, setup.start().await];
    let [_source, target] = copy(&nodes[0], ORDERS).await;
    await_check(&nodes[0], "equal").await;

    let task = nodes[0].state("shop-sink", Some(0)).await;
    let owner = nodes.iter().position(|node| node.url.ends_with(task["worker_id"].as_str().unwrap()));
    nodes.remove(owner.unwrap()).stop().await;

    target.run("UPDATE orders SET total = 0");
    await_check(&nodes[0], "differs").await;
    delete_connectors(&nodes[0].url).await;
}
