//! Tests a copy whose source fails over to a standby that synchronizes its slot.

use super::run;
use crate::support::copy_worker::copy_command;
use crate::support::node::{Setup, until};
use crate::support::postgres::{Postgres, dedicated_postgres, postgres};
use crate::support::unique;

const CHANGE: &str = "UPDATE counters SET n = n + 1 WHERE id = 1; INSERT INTO log VALUES (1)";
const CONTENTS: &str = "SELECT sum(n), (SELECT count(*) FROM log) FROM counters";
/// A repeated copy would write these rows again.
const OLD_ROW_VERSIONS: &str = "SELECT xmin FROM counters WHERE id = 2 UNION ALL SELECT xmin FROM log WHERE n = 0";
const IS_FAILOVER: &str = "SELECT failover FROM pg_replication_slots WHERE slot_type = 'logical'";

fn set(server: &Postgres, name: &str, value: &str) {
    server.run(&format!("ALTER SYSTEM SET {name} = '{value}'; SELECT pg_reload_conf()"));
}

/// The standby inherits a `synchronized_standby_slots` that would stall it after its promotion.
fn primary_and_standby() -> (Postgres, Postgres) {
    let primary = dedicated_postgres();
    primary.run(
        "CREATE TABLE counters (id int PRIMARY KEY, n int); INSERT INTO counters VALUES (1, 0), (2, 0); \
         CREATE TABLE log (n int); ALTER TABLE log REPLICA IDENTITY FULL; INSERT INTO log VALUES (0); \
         SELECT pg_create_physical_replication_slot('standby', true)",
    );
    set(&primary, "synchronized_standby_slots", "standby");

    let standby = primary.start_standby(primary.port);
    set(&standby, "primary_conninfo", &format!("host=127.0.0.1 port={} user=postgres dbname=postgres", primary.port));
    set(&standby, "primary_slot_name", "standby");
    set(&standby, "hot_standby_feedback", "on");
    set(&standby, "sync_replication_slots", "on");
    (primary, standby)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn copy_follows_a_promoted_standby_from_postgres_17() {
    let (primary, standby) = tokio::task::spawn_blocking(primary_and_standby).await.unwrap();
    let target = tokio::task::spawn_blocking(postgres).await.unwrap();
    let database = unique("copy").replace('-', "_");
    target.run(&format!("CREATE DATABASE {database}"));

    let node = Setup::memory().with("offset.flush.interval.ms", 500).start().await;
    let hosts = format!("127.0.0.1:{},127.0.0.1:{}", primary.port, standby.port);
    let from = format!("postgres://postgres:hunter2@{hosts}/postgres?target_session_attrs=read-write");
    let to = format!("postgres://postgres:hunter2@127.0.0.1:{}/{database}", target.port);
    let frequent_checks = "--source-setting=status.update.interval.ms=200";
    run(&node.url, &[copy_command(), &from, &to, "--name=shop", "--yes", frequent_checks])
        .await
        .expect(0, &["has caught up"]);

    let versions = target.run_in(&database, OLD_ROW_VERSIONS);
    let change_and_compare = async |source: &Postgres| {
        source.run(CHANGE);
        until("the copy is equal", async || target.run_in(&database, CONTENTS) == source.run(CONTENTS)).await;
    };

    until("the standby has the slot", async || {
        primary.run("SELECT pg_log_standby_snapshot()");
        standby.run("SELECT synced AND NOT temporary FROM pg_replication_slots") == "t"
    })
    .await;
    change_and_compare(&primary).await;

    drop(primary);
    standby.run("SELECT pg_promote()");
    change_and_compare(&standby).await;
    assert_eq!(standby.run(IS_FAILOVER), "f");

    // An explicit setting accepts the stall, which the health then explains.
    run(&node.url, &["set", "shop-source", "slot.failover=true", "--yes"]).await;
    until("the health names the standby", async || {
        run(&node.url, &["status", "shop-source"]).await.shows(3, &["gets no changes"])
    })
    .await;

    set(&standby, "synchronized_standby_slots", "");
    change_and_compare(&standby).await;
    until("the copy is healthy", async || run(&node.url, &["status"]).await.shows(0, &[])).await;

    assert_eq!(standby.run(IS_FAILOVER), "t");
    assert_eq!(target.run_in(&database, OLD_ROW_VERSIONS), versions);
}
