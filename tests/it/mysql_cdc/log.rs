//! Tests how the source reads and resumes the binary log. It mostly runs alone, so no repeated copy can hide a gap.

use std::fs;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};
use tokio::io::{self, AsyncReadExt};
use tokio::net::{TcpListener, TcpStream};

use super::fixture::{Pipeline, Shop, Target};
use crate::support::broker::{Broker, run_kafka_tool};
use crate::support::copy_worker::{CopyWorker, SOURCE};
use crate::support::mariadb::is_mysql;
use crate::support::relay::Relay;

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, v longtext); INSERT INTO t VALUES (1, '')";

fn by_product<T>(mysql: T, mariadb: T) -> T {
    if is_mysql() { mysql } else { mariadb }
}

fn insert(shop: &Shop, id: u32) {
    shop.run(&format!("INSERT INTO t VALUES ({id}, REPEAT('a', 500))"));
}

fn log_end(shop: &Shop) -> (String, u64) {
    let status = shop.run(by_product("SHOW BINARY LOG STATUS", "SHOW MASTER STATUS"));
    let fields: Vec<&str> = status.split('\t').collect();

    (fields[0].to_owned(), fields[1].parse().unwrap())
}

fn open_log_file(shop: &Shop, name: &str) -> fs::File {
    fs::File::options().write(true).open(shop.run("SELECT @@datadir") + name).unwrap()
}

/// Starts a replica, and promotes it once it has caught up.
fn promoted_replica(primary: &Shop) -> Shop {
    let replica = Shop::start(&["--server-id=2", "--log-slave-updates", "--log-bin=other"]);
    let login = format!(
        "SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {}, SOURCE_USER = 'copier', SOURCE_PASSWORD = 'secret'",
        primary.server.port
    );

    replica.run(&by_product(
        format!("CHANGE REPLICATION SOURCE TO {login}, SOURCE_AUTO_POSITION = 1, GET_SOURCE_PUBLIC_KEY = 1"),
        format!("CHANGE MASTER TO {}, MASTER_USE_GTID = slave_pos", login.replace("SOURCE", "MASTER")),
    ));

    let gtids = primary.run(by_product("SELECT @@gtid_executed", "SELECT @@gtid_binlog_pos"));
    let wait = by_product("WAIT_FOR_EXECUTED_GTID_SET", "MASTER_GTID_WAIT");
    assert_eq!(
        replica.run(&format!("START REPLICA; SELECT {wait}('{gtids}', 60); STOP REPLICA; RESET REPLICA ALL")),
        "0"
    );

    replica
}

/// A source that has copied the row 1, and reaches its server through a relay.
struct Source {
    pipeline: Pipeline,
    relay: Relay,
}

impl Source {
    async fn start() -> Source {
        let (pipeline, relay) = (Pipeline::new(&[]).await, Relay::start().await);
        relay.set_target(pipeline.shop.server.port);

        pipeline.shop.run(TABLE);
        pipeline.create_source(&[("database.port", &relay.port().to_string())]).await;
        await_events(&pipeline, "r1").await;
        assert!(pipeline.copy.reaches(async || pipeline.copy.is_only_streaming().await).await);

        Source { pipeline, relay }
    }
}

/// Waits for exactly these events, each given by its operation and key.
async fn await_events(pipeline: &Pipeline, expected: &str) {
    let describe = |event: &Value| {
        Some(format!("{}{}", event["payload"]["op"].as_str()?, event["payload"]["after"]["id"].as_u64()?))
    };
    let events = async || pipeline.copy.events("t", 0).await.iter().filter_map(describe).collect::<Vec<_>>().join(" ");

    pipeline.copy.reaches(async || events().await.len() >= expected.len()).await;
    assert_eq!(events().await, expected);
}

async fn await_problem(pipeline: &Pipeline, phrase: &str) {
    let is_named = async || pipeline.copy.problem().await.is_some_and(|problem| problem.to_string().contains(phrase));

    assert!(pipeline.copy.reaches(is_named).await, "the health does not mention {phrase:?}");
}

async fn await_offset_at_end(pipeline: &Pipeline, shop: &Shop) {
    let is_at_end = async || {
        let offsets = pipeline.copy.get(&format!("{SOURCE}/offsets")).await;
        let offset = &offsets["offsets"][0]["offset"];

        json!([offset["file"], offset["pos"]]) == json!(log_end(shop))
    };

    assert!(pipeline.copy.reaches(is_at_end).await);
}

async fn stop_at_end(pipeline: &mut Pipeline) {
    await_offset_at_end(pipeline, &pipeline.shop).await;
    pipeline.copy.worker.terminate().await;
}

/// Starts a proxy, and returns its port. The first connection to receive `limit` bytes then stays open and silent, as
/// it does while the server's TCP waits for a window probe.
async fn stalling_proxy(server_port: u16, limit: u64) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let has_stalled = Arc::new(AtomicBool::new(false));

    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut server = TcpStream::connect(("127.0.0.1", server_port)).await.unwrap();
            let has_stalled = has_stalled.clone();

            tokio::spawn(async move {
                let (mut requests, mut to_client) = client.split();
                let (mut responses, mut to_server) = server.split();

                let respond = async {
                    let forwarded = io::copy(&mut (&mut responses).take(limit), &mut to_client).await?;
                    if forwarded == limit && !has_stalled.swap(true, Ordering::SeqCst) {
                        std::future::pending::<()>().await;
                    }
                    io::copy(&mut responses, &mut to_client).await
                };

                tokio::select! {
                    _ = respond => {}
                    _ = io::copy(&mut requests, &mut to_server) => {}
                }
            });
        }
    });
    port
}

/// Each statement inserts one row, and is a transaction unless `first` begins one.
async fn stall_after_a_pause(first: &str) {
    const ROWS: u32 = 30;
    const ROW_BYTES: u64 = 400_000;

    let pipeline = Pipeline::new(&[]).await;
    let Pipeline { shop, copy, .. } = &pipeline;
    let port = stalling_proxy(shop.server.port, 25 * ROW_BYTES).await;

    shop.run(TABLE);
    pipeline.create_source(&[("database.port", &port.to_string())]).await;
    await_events(&pipeline, "r1").await;
    await_offset_at_end(&pipeline, shop).await;

    // These rows fill the task's queue, and the rest waits for twice as long as a backlog must last.
    copy.run(&["pause", "copy-source"]).await.expect(0, &[]);
    let insert = |id| format!("INSERT INTO t VALUES ({id}, REPEAT('a', {ROW_BYTES}));");
    shop.run(&format!("{first} {} COMMIT; DO SLEEP(6)", (2..=ROWS + 1).map(insert).collect::<String>()));
    copy.run(&["resume", "copy-source"]).await.expect(0, &[]);

    let created: String = (2..=ROWS + 1).map(|id| format!(" c{id}")).collect();
    await_events(&pipeline, &format!("r1{created}")).await;

    let log = copy.worker.log();
    assert!(log.contains("replacing the log connection") && !log.contains("will retry"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn connection_that_stalls_after_a_pause_is_replaced() {
    stall_after_a_pause("").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn connection_that_stalls_within_a_transaction_is_replaced_without_repeats() {
    stall_after_a_pause("BEGIN;").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn tls_verifies_the_server() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();

    for name in ["own", "other"] {
        let arguments =
            format!("req -x509 -newkey rsa:2048 -nodes -subj /CN={name} -keyout {name}.key -out {name}.pem");
        let output = Command::new("openssl").args(arguments.split(' ')).current_dir(&dir).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    // The server runs as another user.
    fs::set_permissions(&dir, fs::Permissions::from_mode(0o755)).unwrap();
    fs::set_permissions(path("own.key"), fs::Permissions::from_mode(0o644)).unwrap();

    let (certificate, key) = (format!("--ssl-cert={}", path("own.pem")), format!("--ssl-key={}", path("own.key")));
    let pipeline = Pipeline::new(&[&certificate, &key]).await;
    pipeline.shop.run(&format!("ALTER USER copier@'127.0.0.1' REQUIRE SSL; {TABLE}"));

    let trust = async |name| {
        pipeline.create_source(&[("database.ssl.mode", "verify_ca"), ("database.ssl.truststore", &path(name))]).await;
    };

    trust("other.pem").await;
    await_problem(&pipeline, "certificate").await;

    trust("own.pem").await;
    await_events(&pipeline, "r1").await;

    insert(&pipeline.shop, 2);
    await_events(&pipeline, "r1 c2").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn reads_compressed_and_xa_transactions_with_and_without_checksums() {
    let Source { mut pipeline, relay: _relay } = Source::start().await;
    let compression = by_product("binlog_transaction_compression", "log_bin_compress");
    let xa = |id, end| format!("XA START 'x'; INSERT INTO t VALUES ({id}, ''); XA END 'x'; {end}");

    pipeline.shop.run(&format!("SET GLOBAL {compression} = ON"));
    insert(&pipeline.shop, 2);
    pipeline.shop.run(&xa(3, "XA PREPARE 'x'; XA COMMIT 'x'"));
    pipeline.shop.run("SET GLOBAL binlog_checksum = NONE");
    pipeline.shop.run(&xa(4, "XA COMMIT 'x' ONE PHASE"));
    stop_at_end(&mut pipeline).await;

    insert(&pipeline.shop, 5);
    pipeline.shop.run("SET GLOBAL binlog_checksum = CRC32");
    insert(&pipeline.shop, 6);

    pipeline.copy.start_worker().await;
    await_events(&pipeline, "r1 c2 c3 c4 c5 c6").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn failover_neither_loses_nor_repeats_transactions() {
    let Source { pipeline, relay } = Source::start().await;

    let other_series = by_product("SET gtid_next = 'AUTOMATIC:batch'", "SET gtid_domain_id = 7");
    pipeline.shop.run(&format!("{other_series}; INSERT INTO t VALUES (2, '')"));
    await_events(&pipeline, "r1 c2").await;

    let replica = promoted_replica(&pipeline.shop);
    insert(&replica, 3);
    relay.redirect(replica.server.port);
    await_offset_at_end(&pipeline, &replica).await;

    // This reconnection uses the replica's own file position.
    relay.redirect(replica.server.port);
    insert(&replica, 4);
    await_events(&pipeline, "r1 c2 c3 c4").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn server_without_delivered_transactions_is_rejected() {
    let Source { pipeline, relay } = Source::start().await;
    let replica = promoted_replica(&pipeline.shop);

    // On MariaDB, both get the same sequence number.
    insert(&pipeline.shop, 2);
    insert(&replica, 9);
    await_offset_at_end(&pipeline, &pipeline.shop).await;

    relay.redirect(replica.server.port);
    await_problem(&pipeline, "lacks transactions").await;

    relay.redirect(pipeline.shop.server.port);
    insert(&pipeline.shop, 3);
    await_events(&pipeline, "r1 c2 c3").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn log_that_was_reset_and_has_grown_again_is_rejected() {
    let Source { mut pipeline, relay: _relay } = Source::start().await;
    stop_at_end(&mut pipeline).await;

    pipeline.shop.run(by_product("RESET BINARY LOGS AND GTIDS", "RESET MASTER"));
    pipeline.shop.run(&format!("SET sql_log_bin = 0; DROP TABLE t; SET sql_log_bin = 1; {TABLE}"));
    insert(&pipeline.shop, 2);

    pipeline.copy.start_worker().await;
    await_problem(&pipeline, "not the file that was read before").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn damaged_event_stalls_the_task_until_all_tables_are_copied_again() {
    let Source { mut pipeline, relay: _relay } = Source::start().await;
    stop_at_end(&mut pipeline).await;

    insert(&pipeline.shop, 2);
    let (file, end) = log_end(&pipeline.shop);
    open_log_file(&pipeline.shop, &file).write_all_at(b"b", end - 100).unwrap();
    insert(&pipeline.shop, 3);

    pipeline.copy.start_worker().await;
    await_problem(&pipeline, "wrong checksum").await;

    pipeline.copy.send("POST", &format!("{SOURCE}/tables/copy"), json!({})).await;
    await_events(&pipeline, "r1 r1 r2 r3").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn missing_retention_is_reported_until_it_is_set() {
    let Source { pipeline, relay: _relay } = Source::start().await;

    pipeline.shop.run("CREATE TABLE mysql.rds_configuration (name varchar(100), value varchar(100))");
    pipeline.shop.run("INSERT INTO mysql.rds_configuration VALUES ('binlog retention hours', NULL)");
    await_problem(&pipeline, "rds_set_configuration").await;

    pipeline.shop.run("UPDATE mysql.rds_configuration SET value = '168'");
    assert!(pipeline.copy.reaches(async || pipeline.copy.problem().await.is_none()).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn paused_source_warns_before_the_log_expires() {
    let Source { pipeline, relay: _relay } = Source::start().await;
    let warns = async || pipeline.copy.get(&format!("{SOURCE}/health")).await.to_string().contains("retention is 8 s");

    pipeline.shop.run("SET GLOBAL binlog_expire_logs_seconds = 8");
    pipeline.copy.send("PUT", &format!("{SOURCE}/pause"), Value::Null).await;
    insert(&pipeline.shop, 2);
    assert!(pipeline.copy.reaches(async || warns().await).await);

    pipeline.copy.send("PUT", &format!("{SOURCE}/resume"), Value::Null).await;
    assert!(pipeline.copy.reaches(async || !warns().await).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn oversized_row_names_its_table_and_stops_no_other_row() {
    const IDS: &str = "SELECT id FROM t ORDER BY id";

    let pipeline = Pipeline::new(&[]).await;
    pipeline.shop.run(TABLE);
    pipeline.replicate(&["--source-setting", "producer.override.max.request.size=1000000"]).await;
    pipeline.await_target(IDS, "1").await;

    pipeline.shop.run("INSERT INTO t VALUES (2, REPEAT(CHAR(1), 200000)), (3, REPEAT('a', 900000))");
    pipeline.await_target(IDS, "1\n3").await;
    await_problem(&pipeline, "a row was skipped").await;

    pipeline.shop.run("UPDATE t SET v = '' WHERE id = 2");
    pipeline.await_target(IDS, "1\n2\n3").await;
    pipeline.await_healthy().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn row_that_a_broker_rejects_is_skipped_until_the_limit_is_raised() {
    const IDS: &str = "SELECT id FROM t ORDER BY id";
    const RANDOM_TEXT: &str = "(WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r WHERE n < 900) \
                               SELECT GROUP_CONCAT(SHA2(n, 512)) FROM r)";

    let broker = Broker::start().await;
    let copy = CopyWorker::launch_with("shop", Some(broker.bootstrap()), &[], "");
    let pipeline =
        Pipeline { copy, shop: Shop::start(&["--group-concat-max-len=1000000"]), target: Target::postgres() };
    pipeline.copy.worker.ready().await;

    pipeline.shop.run(TABLE);
    let limit = "--source-setting=topic.creation.default.max.message.bytes=50000";
    pipeline.replicate(&[limit]).await;
    pipeline.await_target(IDS, "1").await;

    // The larger row fits, because it is compressed.
    pipeline.shop.run(&format!("INSERT INTO t VALUES (2, {RANDOM_TEXT}), (3, REPEAT('a', 900000))"));
    pipeline.await_target(IDS, "1\n3").await;
    await_problem(&pipeline, "a row was skipped").await;

    let raise = ["--alter", "--topic", "copy.shop.t", "--add-config", "max.message.bytes=1000000"];
    run_kafka_tool(broker.bootstrap(), "org.apache.kafka.tools.ConfigCommand", &raise).await;
    pipeline.copy.request_copy(&["t"]).await;

    pipeline.await_target(IDS, "1\n2\n3").await;
    pipeline.await_healthy().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn oversized_update_has_its_table_copied_again_despite_a_dead_letter_queue() {
    const LENGTH: &str = "SELECT length(v) FROM t WHERE id = 2";

    let options = [
        "--source-setting=producer.override.max.request.size=1000000",
        "--source-setting=errors.tolerance=all",
        "--source-setting=errors.deadletterqueue.topic.name=copy.shop.rejected",
    ];

    let pipeline = Pipeline::new(&[]).await;
    pipeline.shop.run(TABLE);
    pipeline.shop.run("INSERT INTO t VALUES (2, REPEAT('a', 600000))");
    pipeline.replicate(&options).await;
    pipeline.await_target(LENGTH, "600000").await;

    pipeline.shop.run("UPDATE t SET v = REPEAT('b', 550000) WHERE id = 2");

    pipeline.await_target(LENGTH, "550000").await;
}
