//! Tests a source that is a replica of another version. It needs `CONNECT_NODE_TEST_NEWEST_MYSQL`.

use super::fixture::{Pipeline, Shop, Target};
use crate::support::copy_worker::CopyWorker;
use crate::support::mariadb::newest_mysql;

const FAMILY: &str = "
    CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent VALUES (1), (2), (3);
    CREATE TABLE child (id int PRIMARY KEY, p int, FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE);
    INSERT INTO child VALUES (11, 1), (21, 2), (31, 3)";

const CHILDREN: &str = "SELECT id FROM child ORDER BY id";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn newer_replica_is_copied_again_only_after_the_cascades_that_it_does_not_log() {
    let Some(server) = newest_mysql(&["--server-id=2"]) else { return };
    let primary = Shop::start(&[]);
    let pipeline =
        Pipeline { copy: CopyWorker::launch("shop", ""), shop: Shop::on(server), target: Target::postgres() };
    let replica = &pipeline.shop;

    primary.run(FAMILY);
    replica.run(&format!(
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {}, SOURCE_USER = 'copier',
             SOURCE_PASSWORD = 'secret', SOURCE_AUTO_POSITION = 1, GET_SOURCE_PUBLIC_KEY = 1;
         START REPLICA; DO WAIT_FOR_EXECUTED_GTID_SET('{}', 60)",
        primary.server.port,
        primary.run("SELECT @@gtid_executed")
    ));

    pipeline.copy.worker.ready().await;
    pipeline.replicate(&[]).await;
    pipeline.await_target(CHILDREN, "11\n21\n31").await;
    pipeline.await_healthy().await;

    // The replica logs the cascades of its own statements.
    let first_copy_end = pipeline.copy.topic_end("child").await;
    replica.run("DELETE FROM parent WHERE id = 3");
    pipeline.await_target(CHILDREN, "11\n21").await;
    pipeline.await_healthy().await;

    let events = pipeline.copy.events("child", first_copy_end).await;
    assert!(events.iter().all(|event| event["payload"]["op"] != "r"), "{events:?}");

    primary.run("DELETE FROM parent WHERE id = 1");
    pipeline.await_target(CHILDREN, "21").await;
    pipeline.await_healthy().await;
}
