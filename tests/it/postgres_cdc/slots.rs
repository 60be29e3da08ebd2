//! Tests for the CDC connector's replication slot, which makes the server retain the write-ahead log (WAL) until the
//! connector has confirmed it.

use std::collections::BTreeSet;
use std::time::Instant;

use connect_api::testing::MemoryOffsets;
use connect_postgres_cdc::connector::PostgresConnectorTask;

use super::{CdcDatabase, ORDERS, await_failure, events, next_events};
use crate::support::node::{WAIT_TIMEOUT, until};

const ONE_ROW: &str = "INSERT INTO orders VALUES (1, 'a')";

/// A change that was made while no slot existed cannot be recovered.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn missing_or_recreated_slot_is_reported() {
    let db = CdcDatabase::new(&[ORDERS, ONE_ROW]).await;
    let offsets = MemoryOffsets::default();
    let mut source = db.start_source(&[], &offsets).await;
    next_events(&mut source, 1).await;
    db.run(&["INSERT INTO orders VALUES (2, 'a')"]).await;
    assert_eq!(next_events(&mut source, 1).await, events("c", 2..=2));
    source.commit().await.unwrap();
    source.stop().await.unwrap();
    db.drop_slot().await;
    db.run(&["INSERT INTO orders VALUES (3, 'a')"]).await;
    let name = db.name.clone();
    let error = await_failure(db.start_source(&[], &offsets).await).await;
    assert!(error.contains(&name) && error.contains("no longer exists"), "{error}");

    db.run(&[&format!("SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')")]).await;
    let error = await_failure(db.start_source(&[], &offsets).await).await;
    assert!(error.contains(&name) && error.contains("dropped and recreated"), "{error}");

    let mut resnapshotting_source = db.start_source(&[("snapshot.mode", "when_needed")], &offsets).await;
    assert_eq!(next_events(&mut resnapshotting_source, 3).await, events("r", 1..=3));
    db.tear_down(resnapshotting_source).await;
}

/// All tables of a server share one WAL, so the slot must advance even if only tables that are not captured change.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_table_does_not_retain_wal() {
    let db = CdcDatabase::new(&[ORDERS, ONE_ROW, "CREATE TABLE busy (id int)"]).await;
    let settings = [("publication.autocreate.mode", "filtered"), ("table.include.list", "public.orders")];
    let mut source = db.start_source(&settings, &MemoryOffsets::default()).await;
    next_events(&mut source, 1).await;
    db.run(&["INSERT INTO busy SELECT * FROM generate_series(1, 10000)"]).await;
    let written_lsn = db.query_string("SELECT pg_current_wal_lsn()::text").await;
    let is_released = format!(
        "SELECT confirmed_flush_lsn >= '{written_lsn}'::pg_lsn FROM pg_replication_slots WHERE slot_name = '{}'",
        db.name
    );
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while db.query_string(&is_released).await != "true" {
        assert!(Instant::now() < deadline, "the slot still retains the WAL");
        assert!(source.poll().await.unwrap().is_empty(), "changes to other tables must not produce records");
        source.commit().await.unwrap();
        // The server reports the end of its WAL only after a write.
        db.run(&["INSERT INTO busy VALUES (0)"]).await;
    }
    let mut source = source.restart(PostgresConnectorTask::default()).await.unwrap();
    db.run(&["INSERT INTO orders VALUES (2, 'a')"]).await;
    assert_eq!(next_events(&mut source, 1).await, events("c", 2..=2), "streaming must resume after the offset");
    db.tear_down(source).await;
}

/// With the default replica identity, the server sends only the key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_identity_autoset_gives_full_row_on_delete() {
    let db = CdcDatabase::new(&[ORDERS, ONE_ROW]).await;
    let settings = [("replica.identity.autoset.values", r"public\..*:FULL")];
    let mut source = db.start_source(&settings, &MemoryOffsets::default()).await;
    next_events(&mut source, 1).await;
    db.run(&["DELETE FROM orders"]).await;
    assert_eq!(next_events(&mut source, 2).await, ["d Struct{id=1,note=a}", "-"]);
    db.tear_down(source).await;
}

/// The server must retain a change until its offset is committed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uncommitted_changes_are_redelivered() {
    let db = CdcDatabase::new(&[ORDERS, ONE_ROW]).await;
    let mut source = db.start_source(&[], &MemoryOffsets::default()).await;
    next_events(&mut source, 1).await;
    source.commit().await.unwrap();
    for _ in 0..3 {
        db.run(&["INSERT INTO orders SELECT max(id) + 1, 'a' FROM orders"]).await;
        next_events(&mut source, 1).await;
    }
    let mut source = source.restart(PostgresConnectorTask::default()).await.unwrap();
    assert_eq!(next_events(&mut source, 3).await, events("c", 2..=4));
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slot_is_dropped_on_stop_if_configured() {
    let db = CdcDatabase::new(&[ORDERS, ONE_ROW]).await;
    let mut source = db.start_source(&[("slot.drop.on.stop", "true")], &MemoryOffsets::default()).await;
    next_events(&mut source, 1).await;
    let count_slots = format!("SELECT count(*) FROM pg_replication_slots WHERE slot_name = '{}'", db.name);
    assert_eq!(db.query_string(&count_slots).await, "1");
    source.stop().await.unwrap();
    until("the slot is dropped", async || db.query_string(&count_slots).await == "0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_run_action_query() {
    let beats = "CREATE SCHEMA own; CREATE TABLE own.beats (id serial PRIMARY KEY, note text)";
    let db = CdcDatabase::new(&[ORDERS, ONE_ROW, beats]).await;
    let settings = [
        ("database.currentSchema", "own"),
        ("heartbeat.interval.ms", "10"),
        ("heartbeat.action.query", "INSERT INTO beats (note) VALUES ('a')"),
        ("snapshot.include.collection.list", "public.orders"),
    ];
    let mut source = db.start_source(&settings, &MemoryOffsets::default()).await;
    let (mut topics, deadline) = (BTreeSet::new(), Instant::now() + WAIT_TIMEOUT);
    while topics.len() < 3 {
        assert!(Instant::now() < deadline, "received only {topics:?}");
        topics.extend(source.poll().await.unwrap().iter().map(|record| record.topic.to_string()));
    }
    let expected = ["__debezium-heartbeat.shop", "shop.own.beats", "shop.public.orders"];
    assert_eq!(topics.into_iter().collect::<Vec<_>>(), expected);
    db.tear_down(source).await;
}
