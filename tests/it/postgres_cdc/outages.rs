//! Tests that the CDC connector delivers every change in order despite connection failures and server crashes during
//! concurrent writes.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use connect_api::testing::MemoryOffsets;
use connect_api::{SourceRecord, Value};
use connect_postgres_cdc::connector::PostgresConnectorTask;
use connect_test_size::rounds;

use super::CdcDatabase;
use crate::support::node::{WAIT_TIMEOUT, let_time_pass};
use crate::support::postgres::dedicated_postgres;

const ROW_COUNT: i64 = 4;
/// The number of updates per row, as (default run, full run).
const CHANGES: (usize, usize) = (60, 300);
/// The maximum number of injected faults.
const MAX_FAULTS: usize = 6;
/// The delay between write attempts while the server is down.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Updates every row repeatedly with increasing numbers. An update that may not have been applied is retried.
async fn write_changes(db: &CdcDatabase, changes: i64) {
    for number in 1..=changes {
        for key in 1..=ROW_COUNT {
            let update = format!("UPDATE orders SET number = {number} WHERE id = {key}");
            while db.try_run(&[&update]).await.is_err() {
                let_time_pass(RETRY_DELAY).await;
            }
        }
    }
}

/// Terminates the source's connection, or crashes the server by killing that backend process, which makes PostgreSQL
/// restart. Returns `false` if the slot is not active, such as during a restart.
async fn inject_fault(db: &CdcDatabase, crash_server: bool) -> bool {
    let from_active_slot = format!("FROM pg_replication_slots WHERE slot_name = '{}' AND active", db.name);
    if !crash_server {
        let ended = db.try_query_string(&format!("SELECT pg_terminate_backend(active_pid) {from_active_slot}")).await;
        return ended.is_ok_and(|ended| ended == "true");
    }
    let pid = db.try_query_string(&format!("SELECT active_pid {from_active_slot}")).await.unwrap_or_default();
    if pid.is_empty() {
        return false;
    }
    tokio::process::Command::new("kill").args(["-9", &pid]).status().await.unwrap().success()
}

/// Tracks the number of each row and asserts that none is skipped. Numbers may repeat after a restart.
fn check_sequence(last_numbers: &mut BTreeMap<i64, i64>, records: &[SourceRecord]) {
    for record in records {
        let Value::Struct(event) = &record.value.value else { panic!("unexpected tombstone") };
        let Some(Value::Struct(row)) = event.get("after") else { panic!("{event:?} has no row") };
        let field = |name: &str| row.get(name).and_then(Value::as_i64).unwrap();
        let (key, number) = (field("id"), field("number"));
        let last = last_numbers.insert(key, number).unwrap_or(number);
        assert!(number <= last + 1, "row {key}: {number} arrived after {last}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn changes_arrive_in_order_per_key_despite_outages() {
    let postgres = tokio::task::spawn_blocking(dedicated_postgres).await.unwrap();
    let table = "CREATE TABLE orders (id int PRIMARY KEY, number int)";
    let rows = format!("INSERT INTO orders SELECT id, 0 FROM generate_series(1, {ROW_COUNT}) AS id");
    let db = CdcDatabase::create_on(&postgres, &[table, &rows]).await;
    let (writer, changes) = (db.new_session(), rounds(CHANGES) as i64);
    let mut source = db.start_source(&[("max.batch.size", "7")], &MemoryOffsets::default()).await;
    let mut last_numbers = BTreeMap::new();
    while last_numbers.len() < ROW_COUNT as usize {
        check_sequence(&mut last_numbers, &source.poll().await.unwrap());
    }
    // Commit the finished snapshot. Otherwise a restart would repeat it and skip the changes in between.
    source.commit().await.unwrap();
    let writing = tokio::spawn(async move { write_changes(&writer, changes).await });
    let (mut polls, mut faults, mut deadline) = (0, 0, Instant::now() + WAIT_TIMEOUT);
    while last_numbers.values().any(|number| *number < changes) {
        assert!(Instant::now() < deadline, "reached only {last_numbers:?} of {changes}");
        match source.poll().await {
            Ok(records) if records.is_empty() => {}
            Ok(records) => {
                check_sequence(&mut last_numbers, &records);
                deadline = Instant::now() + WAIT_TIMEOUT;
            }
            Err(error) => assert!(error.is_retriable(), "{error}"),
        }
        polls += 1;
        if polls % 5 == 0 {
            source.commit().await.unwrap();
        }
        if polls % 12 == 0 {
            source = source.restart(PostgresConnectorTask::default()).await.unwrap();
        }
        let crash_server = faults % 2 == 1;
        if polls % 7 == 0 && faults < MAX_FAULTS && inject_fault(&db, crash_server).await {
            faults += 1;
        }
    }
    writing.await.unwrap();
    source.stop().await.unwrap();
    assert!(faults > 1, "the server was never crashed");
}
