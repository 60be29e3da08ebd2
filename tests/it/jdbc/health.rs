//! Tests that the JDBC connectors report a database that hangs or denies access, and that they recover.

use std::time::{Duration, Instant};

use connect_api::testing::{ConnectorRequests, MemoryOffsets, SinkRunner, SourceRunner, task_configs};
use connect_api::{Connector, Props, TopicPartition};
use connect_jdbc::JdbcSinkTask;
use connect_jdbc::source::{JdbcSourceConnector, JdbcSourceTask};
use connect_sql::Product;

use super::connection_test::{Shop, order};
use super::reports::{await_caught_up, check_hang, keep_polling, stall};
use crate::support::node::{let_time_pass, until};
use crate::support::relay::Relay;

/// Returns a database with a readable table, and a relay in front of it.
async fn relayed_shop(product: Product) -> (Shop, Relay) {
    let (mut shop, relay) = (Shop::new(product).await, Relay::start().await);
    shop.run("CREATE TABLE orders (id int PRIMARY KEY, name text); GRANT ALL ON orders TO USER_NAME");

    relay.set_target(shop.port);
    shop.port = relay.port();
    (shop, relay)
}

async fn start_source(settings: Props) -> SourceRunner<JdbcSourceTask> {
    let configs = task_configs(JdbcSourceConnector::default(), settings, 1).await.unwrap();

    SourceRunner::start(JdbcSourceTask::default(), configs[0].clone(), &MemoryOffsets::default()).await.unwrap()
}

async fn check_hang_between_rare_polls(product: Product) {
    let (shop, relay) = relayed_shop(product).await;
    let source = start_source(shop.props(&[("mode", "bulk"), ("poll.interval.ms", "3600000")])).await;
    let (health, _polling) = keep_polling(source);

    await_caught_up(&health).await;
    check_hang(&relay, &health).await;
    await_caught_up(&health).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn source_reports_a_hang_despite_a_long_poll_interval() {
    tokio::join!(check_hang_between_rare_polls(Product::Postgres), check_hang_between_rare_polls(Product::MySql));
}

async fn check_slow_query(product: Product, query: &str) {
    let shop = Shop::new(product).await;
    let (health, _polling) = keep_polling(start_source(shop.props(&[("mode", "bulk"), ("query", query)])).await);
    until("the task has connected", async || stall(&health).is_none()).await;

    let deadline = Instant::now() + Duration::from_secs(60);
    while health.report().caught_up.is_none() {
        assert!(Instant::now() < deadline && stall(&health).is_none(), "{:?}", health.report());
        let_time_pass(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn slow_query_is_no_stall() {
    tokio::join!(
        check_slow_query(Product::Postgres, "SELECT 1 AS one FROM pg_sleep(18)"),
        check_slow_query(Product::MySql, "SELECT SLEEP(18) AS one"),
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn source_reports_a_table_that_it_may_no_longer_read() {
    let (shop, _relay) = relayed_shop(Product::Postgres).await;
    let settings = [("mode", "bulk"), ("poll.interval.ms", "10"), ("table.poll.interval.ms", "10")];
    let (health, _polling) = keep_polling(start_source(shop.props(&settings)).await);
    await_caught_up(&health).await;

    shop.run("REVOKE ALL ON orders FROM USER_NAME");
    until("the denial is reported", async || stall(&health).is_some()).await;
    let reason = stall(&health).unwrap();
    assert!(reason.contains("permission denied") && reason.contains("PostgreSQL at 127.0.0.1"), "{reason}");

    shop.run("GRANT SELECT ON orders TO USER_NAME");
    await_caught_up(&health).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connector_reports_that_it_cannot_list_the_tables() {
    let (shop, _relay) = relayed_shop(Product::Postgres).await;
    let (mut connector, context) = (JdbcSourceConnector::default(), ConnectorRequests::default().context());
    connector.start(context.clone(), shop.props(&[("mode", "bulk"), ("table.poll.interval.ms", "10")])).await.unwrap();
    assert_eq!(stall(&context.health()), None);

    shop.run(
        "ALTER ROLE USER_NAME NOLOGIN; \
         SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'USER_NAME'",
    );
    until("the denial is reported", async || {
        stall(&context.health()).is_some_and(|why| why.contains("connection.user"))
    })
    .await;

    shop.run("ALTER ROLE USER_NAME LOGIN");
    until("the stall has ended", async || stall(&context.health()).is_none()).await;
    connector.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plain_sink_writes_without_the_right_to_call_set_config() {
    let (shop, _relay) = relayed_shop(Product::Postgres).await;
    shop.run("REVOKE EXECUTE ON FUNCTION set_config FROM PUBLIC");

    let partitions = [TopicPartition::new("orders", 0)];
    let mut sink = SinkRunner::start(JdbcSinkTask::default(), shop.props(&[]), &partitions).await.unwrap();
    sink.put(&[order("orders")]).await.unwrap();
    sink.flush().await.unwrap();

    assert_eq!(shop.run("SELECT count(*) FROM orders"), "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sink_is_blocked_from_a_lost_connection_until_a_write_succeeds() {
    let (shop, relay) = relayed_shop(Product::Postgres).await;
    let partitions = [TopicPartition::new("orders", 0)];
    let mut sink = SinkRunner::start(JdbcSinkTask::default(), shop.props(&[]), &partitions).await.unwrap();
    let health = sink.context().health().clone();
    assert_eq!(stall(&health), None);

    // Nothing can listen on port 0, so the relay closes every new connection.
    relay.set_target(0);
    shop.run("SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename = 'USER_NAME'");
    for _ in 0..3 {
        assert!(sink.put(&[order("orders")]).await.unwrap_err().is_retriable());
        assert!(stall(&health).unwrap().contains("PostgreSQL at 127.0.0.1"));
    }

    relay.set_target(crate::support::postgres::postgres().port);
    sink.put(&[order("orders")]).await.unwrap();
    assert_eq!(stall(&health), None);
}

async fn check_sink_hang(product: Product) {
    let (shop, relay) = relayed_shop(product).await;
    let partitions = [TopicPartition::new("orders", 0)];
    let mut sink = SinkRunner::start(JdbcSinkTask::default(), shop.props(&[]), &partitions).await.unwrap();
    let (health, records) = (sink.context().health().clone(), [order("orders")]);

    relay.cut();
    let (written, ()) = tokio::join!(sink.put(&records), check_hang(&relay, &health));

    written.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn sink_reports_a_hang() {
    tokio::join!(check_sink_hang(Product::Postgres), check_sink_hang(Product::MySql));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn slow_write_is_not_reported_as_a_missing_response() {
    let (shop, _relay) = relayed_shop(Product::Postgres).await;
    shop.run("ALTER TABLE orders ADD COLUMN slow text DEFAULT pg_sleep(14)::text");
    let partitions = [TopicPartition::new("orders", 0)];
    let mut sink = SinkRunner::start(JdbcSinkTask::default(), shop.props(&[]), &partitions).await.unwrap();
    let (health, records) = (sink.context().health().clone(), [order("orders")]);

    let stalled = async {
        while stall(&health).is_none() {
            let_time_pass(Duration::from_millis(50)).await;
        }
    };

    tokio::select! {
        written = sink.put(&records) => assert!(written.is_ok(), "{written:?}"),
        () = stalled => panic!("{:?}", health.report()),
    }
}
