//! Tests that the CDC connector never skips changes when its stored offset does not match the replication slot or the
//! server.

use std::sync::Arc;

use connect_api::testing::MemoryOffsets;
use connect_api::{ByteString, Value};

use super::{CdcDatabase, ORDERS, await_failure, await_streaming, events, next_events, partition};
use crate::support::node::until;

const NO_SNAPSHOT: (&str, &str) = ("snapshot.mode", "no_data");
/// A setting that stops the connector from confirming its offset to the server. The slot then lags behind the offset,
/// as it does after a crash.
const NO_CONFIRMATION: (&str, &str) = ("lsn.flush.mode", "manual");

/// Streams row 1, commits its offset, and stops.
async fn deliver_first_row(db: &CdcDatabase, settings: &[(&str, &str)]) -> MemoryOffsets {
    let offsets = MemoryOffsets::default();
    let mut source = db.start_source(settings, &offsets).await;
    await_streaming(&mut source).await;
    db.run(&["INSERT INTO orders VALUES (1, 'a')"]).await;
    assert_eq!(next_events(&mut source, 1).await, events("c", 1..=1));
    assert!(source.poll().await.unwrap().is_empty());
    source.commit().await.unwrap();
    source.stop().await.unwrap();
    offsets
}

fn set_offset_field(offsets: &MemoryOffsets, name: &str, value: &Value) {
    let stored = offsets.get(&partition()).unwrap();
    assert!(stored.get(name).is_some(), "the offset has no {name}");
    let field = |(key, old): (&str, &Value)| (ByteString::from(key), if key == name { value } else { old }.clone());
    offsets.set(partition(), Arc::new(stored.iter().map(field).collect()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn offset_is_verified_against_the_server() {
    let db = CdcDatabase::new(&[ORDERS]).await;
    let offsets = deliver_first_row(&db, &[NO_SNAPSHOT, NO_CONFIRMATION]).await;
    db.run(&["INSERT INTO orders VALUES (2, 'a')"]).await;

    // `server_id` starts with the system identifier, so this offset seems to come from another server.
    set_offset_field(&offsets, "server_id", &Value::text("1:1:1"));
    let error = await_failure(db.start_source(&[NO_SNAPSHOT], &offsets).await).await;
    assert!(error.contains("system identifier"), "{error}");

    // The same system identifier with a different start time means that the server restarted.
    let system_identifier = db.query_string("SELECT system_identifier::text FROM pg_control_system()").await;
    set_offset_field(&offsets, "server_id", &Value::text(format!("{system_identifier}:1:1")));
    let mut source = db.start_source(&[NO_SNAPSHOT], &offsets).await;
    assert_eq!(next_events(&mut source, 1).await, events("c", 2..=2));
    source.stop().await.unwrap();

    // The offset now claims an earlier commit time than row 1 has. The row therefore seems to have been written
    // after the server was restored from a backup.
    set_offset_field(&offsets, "max_commit_usec", &Value::Int64(1));
    let error = await_failure(db.start_source(&[NO_SNAPSHOT], &offsets).await).await;
    assert!(error.contains("restored"), "{error}");
    let mut source = db.start_source(&[NO_SNAPSHOT, ("offset.mismatch.strategy", "trust_slot")], &offsets).await;
    let rows = source.poll_until(|records| records.len() == 2).await.unwrap();
    assert_eq!(super::format_events(&rows), events("c", 1..=2));
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slot_advanced_by_another_client_fails_the_task() {
    let db = CdcDatabase::new(&[ORDERS]).await;
    let offsets = deliver_first_row(&db, &[NO_SNAPSHOT]).await;
    db.run(&["INSERT INTO orders VALUES (2, 'a')"]).await;
    let advance = format!("SELECT pg_replication_slot_advance('{}', pg_current_wal_lsn())", db.name);
    until("the slot is advanced", async || db.try_run(&[&advance]).await.is_ok()).await;
    let error = await_failure(db.start_source(&[NO_SNAPSHOT], &offsets).await).await;
    assert!(error.contains(&db.name) && error.contains("trust_slot"), "{error}");
    db.drop_slot().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn new_connector_rejects_a_slot_that_is_in_use() {
    let db = CdcDatabase::new(&[ORDERS]).await;
    let mut first = db.start_source(&[NO_SNAPSHOT], &MemoryOffsets::default()).await;
    await_streaming(&mut first).await;
    let error = await_failure(db.start_source(&[], &MemoryOffsets::default()).await).await;
    assert!(error.starts_with("slot.name") && error.contains("in use"), "{error}");
    db.tear_down(first).await;
}
