//! Tests for incremental snapshots, which read a table in chunks while changes keep streaming.
//!
//! A signal is a row in the `signals` table that starts a snapshot. Watermarks are rows that the connector writes to
//! that table before and after each chunk.

use std::collections::BTreeMap;
use std::time::Instant;

use connect_api::testing::MemoryOffsets;
use connect_api::{SourceRecord, Value};
use connect_postgres_cdc::connector::PostgresConnectorTask;
use connect_test_size::rounds;

use super::{CdcDatabase, Runner, format_events, next_events, partition};
use crate::support::log;
use crate::support::node::{WAIT_TIMEOUT, until};
use crate::support::postgres::dedicated_postgres;

const SIGNALS: &str =
    "CREATE TABLE signals (id varchar(42) PRIMARY KEY, type varchar(32) NOT NULL, data varchar(2048))";
const ORDERS: &str = "CREATE TABLE orders (id bigint PRIMARY KEY, number int NOT NULL)";
/// Creates the only table that the initial snapshot reads. All other tables need an incremental snapshot.
const OTHER_TABLE: &str = "CREATE TABLE other AS SELECT 1 AS id";
const ROWS: usize = 500;
/// The number of concurrent changes to the table, as (default run, full run).
const CHANGES: (usize, usize) = (400, 2_000);
const RESTARTS: usize = 6;

fn signal_sql(id: &str, kind: &str, data: &str) -> String {
    format!("INSERT INTO signals VALUES ('{id}', '{kind}', '{data}')")
}

/// Starts a source that is streaming and has not read the tables under test.
async fn start_streaming(db: &CdcDatabase, settings: &[(&str, &str)], offsets: &MemoryOffsets) -> Runner {
    let defaults = [("signal.data.collection", "public.signals"), ("snapshot.include.collection.list", "public.other")];
    let mut source = db.start_source(&[&defaults[..], settings].concat(), offsets).await;
    assert_eq!(next_events(&mut source, 1).await, ["r Struct{id=1}"]);
    source.commit().await.unwrap();
    source
}

/// Returns whether the committed offset records an unfinished incremental snapshot.
fn snapshot_in_progress(offsets: &MemoryOffsets) -> bool {
    offsets.get(&partition()).unwrap().get("incremental_snapshot_collections").is_some()
}

/// Polls until the log reports a failed chunk of the table.
async fn await_retry(source: &mut Runner, table: &str, reason: &str) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !log::has_line_with(&[table, "will retry", reason]) {
        assert!(Instant::now() < deadline, "{:?}", log::lines(table));
        source.poll().await.unwrap();
    }
}

/// Polls until the incremental snapshot finishes. Streaming continues in the meantime.
async fn await_snapshot_end(source: &mut Runner, offsets: &MemoryOffsets) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    source.commit().await.unwrap();
    while snapshot_in_progress(offsets) {
        assert!(Instant::now() < deadline, "the snapshot did not finish");
        source.poll().await.unwrap();
        source.commit().await.unwrap();
    }
}

async fn write_changes(db: &CdcDatabase, changes: usize) {
    for change in 0..changes {
        let id = change * 7 % ROWS + 1;
        let statement = match change % 10 {
            3 => format!("DELETE FROM orders WHERE id = {id}"),
            7 => format!("INSERT INTO orders VALUES ({}, {change})", ROWS + 1 + change),
            9 => format!("UPDATE orders SET id = -{change} WHERE id = {id}"),
            _ => format!("UPDATE orders SET number = {change} WHERE id = {id}"),
        };
        db.run(&[&statement]).await;
    }
}

/// Applies a change event to a local copy of the `orders` table.
fn apply_event(received: &mut BTreeMap<i64, i64>, record: &SourceRecord) {
    let Value::Struct(event) = &record.value.value else { return };
    if &*record.topic != "shop.public.orders" {
        return;
    }
    let field = |row: &str, name: &str| match event.get(row) {
        Some(Value::Struct(row)) => row.get(name).and_then(Value::as_i64),
        _ => None,
    };
    match (field("after", "id"), field("after", "number")) {
        (Some(id), Some(number)) => received.insert(id, number),
        _ => received.remove(&field("before", "id").unwrap()),
    };
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn snapshot_is_consistent_under_concurrent_writes() {
    let rows = format!("INSERT INTO orders SELECT id, 0 FROM generate_series(1, {ROWS}) AS id");
    let db = CdcDatabase::new(&[ORDERS, &rows, OTHER_TABLE, SIGNALS]).await;
    let offsets = MemoryOffsets::default();
    let mut source = start_streaming(&db, &[("incremental.snapshot.chunk.size", "20")], &offsets).await;
    db.run(&[&signal_sql("1", "execute-snapshot", r#"{"data-collections": ["public.orders"]}"#)]).await;
    let (writer, changes) = (db.new_session(), rounds(CHANGES));
    let writing = tokio::spawn(async move { write_changes(&writer, changes).await });
    let select_contents = "SELECT string_agg(id || '=' || number, ' ' ORDER BY id) FROM orders";
    let (mut received, mut polls, mut restarts) = (BTreeMap::new(), 0, 0);
    let mut deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        assert!(Instant::now() < deadline, "received only {} rows", received.len());
        for record in source.poll().await.unwrap() {
            apply_event(&mut received, &record);
            deadline = Instant::now() + WAIT_TIMEOUT;
        }
        polls += 1;
        if polls % 5 == 0 {
            source.commit().await.unwrap();
        }
        if polls % 12 == 0 && snapshot_in_progress(&offsets) && restarts < RESTARTS {
            source = source.restart(PostgresConnectorTask::default()).await.unwrap();
            restarts += 1;
        }
        if writing.is_finished() && !snapshot_in_progress(&offsets) {
            let received: Vec<String> = received.iter().map(|(id, number)| format!("{id}={number}")).collect();
            if received.join(" ") == db.query_string(select_contents).await {
                break;
            }
        }
    }
    writing.await.unwrap();
    assert!(restarts > 0, "no restart happened during the snapshot");
    db.tear_down(source).await;
}

/// Polls for the next `count` events of a table and formats them.
async fn next_events_for(source: &mut Runner, table: &str, count: usize) -> Vec<String> {
    let (mut records, topic, deadline) = (vec![], format!("shop.public.{table}"), Instant::now() + WAIT_TIMEOUT);
    while records.len() < count {
        assert!(Instant::now() < deadline, "received only {:?}", format_events(&records));
        records.extend(source.poll().await.unwrap().into_iter().filter(|record| *record.topic == *topic));
    }
    format_events(&records)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn signals_control_row_filter_and_order() {
    let notes = "CREATE TABLE notes (rank int, note text); \
                 INSERT INTO notes VALUES (2, 'c'), (1, 'b'), (NULL, 'd'), (1, 'a')";
    let keys = "CREATE TABLE keys (id uuid, name text, PRIMARY KEY (name, id)); \
                INSERT INTO keys SELECT gen_random_uuid(), 'it''s \\' || n % 3 FROM generate_series(1, 7) AS n";
    let rows = "INSERT INTO orders SELECT id, 0 FROM generate_series(1, 9) AS id";
    let db = CdcDatabase::new(&[ORDERS, rows, OTHER_TABLE, SIGNALS, notes, keys]).await;
    let settings =
        [("incremental.snapshot.chunk.size", "1"), ("incremental.snapshot.watermarking.strategy", "insert_delete")];
    let offsets = MemoryOffsets::default();
    let mut source = start_streaming(&db, &settings, &offsets).await;

    let filtered = r#"{"data-collections": ["public.ord.*"], "additional-conditions":
        [{"data-collection": "public.orders", "filter": "id > 8 OR id = 1"}]}"#;
    db.run(&[&signal_sql("1", "execute-snapshot", filtered)]).await;
    let orders = ["r Struct{id=1,number=0}", "r Struct{id=9,number=0}"];
    assert_eq!(next_events_for(&mut source, "orders", 2).await, orders);

    let by_rank = r#"{"data-collections": ["public.notes"], "surrogate-key": "rank"}"#;
    db.run(&[&signal_sql("2", "execute-snapshot", by_rank)]).await;
    let mut found = next_events_for(&mut source, "notes", 4).await;
    // The order of rows with the same rank is unspecified.
    found[..2].sort();
    let sorted_by_rank =
        ["r Struct{rank=1,note=a}", "r Struct{rank=1,note=b}", "r Struct{rank=2,note=c}", "r Struct{note=d}"];
    assert_eq!(found, sorted_by_rank);

    db.run(&[&signal_sql("3", "execute-snapshot", r#"{"data-collections": ["public.keys"]}"#)]).await;
    assert_eq!(next_events_for(&mut source, "keys", 7).await.len(), 7);
    await_snapshot_end(&mut source, &offsets).await;
    assert_eq!(
        db.query_string("SELECT count(*) FROM signals").await,
        "3",
        "the connector must delete its watermark rows"
    );
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn dropped_or_recreated_table_is_skipped_and_logged() {
    log::start_capture();
    for (is_recreated, reason) in [(false, "the table was dropped or renamed"), (true, "dropped and recreated")] {
        let db = CdcDatabase::new(&[OTHER_TABLE, SIGNALS]).await;
        // The database name is unique, so no other test has a table with this name.
        let table = &db.name;
        let create = format!("CREATE TABLE {table} (id int PRIMARY KEY)");
        db.run(&[&create, &format!("INSERT INTO {table} SELECT generate_series(1, {ROWS})")]).await;
        let offsets = MemoryOffsets::default();
        let mut source = start_streaming(&db, &[("incremental.snapshot.chunk.size", "1")], &offsets).await;
        db.run(&[&signal_sql("1", "execute-snapshot", &format!(r#"{{"data-collections": ["public.{table}"]}}"#))])
            .await;
        assert_eq!(next_events_for(&mut source, table, 1).await, ["r Struct{id=1}"]);
        let drop = format!("DROP TABLE {table}; {}", if is_recreated { create.as_str() } else { "" });
        db.run(&[&drop]).await;
        await_snapshot_end(&mut source, &offsets).await;
        assert!(log::has_line_with(&[table, "is skipping this table", reason]), "{:?}", log::lines(table));
        db.tear_down(source).await;
    }
}

/// The connector must not read only the rows that the policy allows, because such a partial snapshot would be
/// indistinguishable from a complete one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn table_with_row_level_security_is_retried_until_readable() {
    log::start_capture();
    let db = CdcDatabase::new(&[OTHER_TABLE, SIGNALS, "CREATE PUBLICATION dbz_publication FOR ALL TABLES"]).await;
    // The user and the table are named after the database, because that name is unique.
    let name = db.name.as_str();
    let create = format!("CREATE TABLE {name} AS SELECT 1 AS id; ALTER TABLE {name} ENABLE ROW LEVEL SECURITY");
    let grant = format!("CREATE ROLE {name} LOGIN REPLICATION; GRANT ALL ON other, signals, {name} TO {name}");
    db.run(&[&create, &grant]).await;
    let offsets = MemoryOffsets::default();
    let mut source = start_streaming(&db, &[("database.user", name)], &offsets).await;
    let data = format!(r#"{{"data-collections": ["public.{name}"], "surrogate-key": "id"}}"#);
    db.run(&[&signal_sql("1", "execute-snapshot", &data)]).await;
    next_events_for(&mut source, "signals", 1).await;
    await_retry(&mut source, name, "row-level security").await;
    db.run(&[&format!("ALTER ROLE {name} BYPASSRLS")]).await;
    assert_eq!(next_events_for(&mut source, name, 1).await, ["r Struct{id=1}"]);
    db.tear_down(source).await;
}

/// The failed sort must not end the replication stream, or streaming would restart in a loop.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn table_that_the_server_cannot_sort_is_retried_while_changes_continue() {
    log::start_capture();
    let db = CdcDatabase::new(&[OTHER_TABLE, SIGNALS]).await;
    let table = &db.name;
    let rows = "SELECT id, repeat('a', 200) AS note FROM generate_series(1, 100000) AS id";
    let set_limit = format!("ALTER DATABASE {table} SET temp_file_limit = '1MB'");
    db.run(&[&format!("CREATE TABLE {table} AS {rows}"), &set_limit]).await;
    let offsets = MemoryOffsets::default();
    let mut source = start_streaming(&db, &[], &offsets).await;
    let data = format!(r#"{{"data-collections": ["public.{table}"], "surrogate-key": "id"}}"#);
    db.run(&[&signal_sql("1", "execute-snapshot", &data)]).await;
    next_events_for(&mut source, "signals", 1).await;
    await_retry(&mut source, table, "an index on (id)").await;
    db.run(&["INSERT INTO other VALUES (2)"]).await;
    assert_eq!(next_events_for(&mut source, "other", 1).await, ["c Struct{id=2}"]);
    source.commit().await.unwrap();
    assert!(snapshot_in_progress(&offsets));
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streaming_continues_at_connection_limit() {
    let publication = "CREATE PUBLICATION dbz_publication FOR ALL TABLES";
    let db = CdcDatabase::new(&[ORDERS, "INSERT INTO orders VALUES (1, 0)", OTHER_TABLE, SIGNALS, publication]).await;
    let user = db.name.as_str();
    db.run(&[&format!("CREATE ROLE {user} LOGIN REPLICATION; GRANT ALL ON orders, other, signals TO {user}")]).await;
    let mut source = start_streaming(&db, &[("database.user", user)], &MemoryOffsets::default()).await;
    db.run(&["INSERT INTO other VALUES (2)"]).await;
    assert_eq!(next_events_for(&mut source, "other", 1).await, ["c Struct{id=2}"]);
    // The replication stream uses the only allowed connection.
    db.run(&[&format!("ALTER ROLE {user} CONNECTION LIMIT 1")]).await;
    db.run(&[&signal_sql("1", "execute-snapshot", r#"{"data-collections": ["public.orders"]}"#)]).await;
    next_events_for(&mut source, "signals", 1).await;
    db.run(&["INSERT INTO orders VALUES (2, 0)"]).await;
    assert_eq!(next_events_for(&mut source, "orders", 1).await, ["c Struct{id=2,number=0}"]);
    db.run(&[&format!("ALTER ROLE {user} CONNECTION LIMIT -1")]).await;
    assert_eq!(next_events_for(&mut source, "orders", 2).await, ["r Struct{id=1,number=0}", "r Struct{id=2,number=0}"]);
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn streaming_continues_while_signal_table_is_locked() {
    let db = CdcDatabase::new(&[ORDERS, "INSERT INTO orders VALUES (1, 0)", OTHER_TABLE, SIGNALS]).await;
    // Each poll returns after one record, so the change arrives after the snapshot has started.
    let mut source = start_streaming(&db, &[("max.batch.size", "1")], &MemoryOffsets::default()).await;
    db.run(&[&signal_sql("1", "execute-snapshot", r#"{"data-collections": ["public.orders"]}"#)]).await;
    let other = db.new_session();
    other.run(&["BEGIN", "LOCK TABLE signals IN SHARE MODE"]).await;
    db.run(&["INSERT INTO orders VALUES (2, 0)"]).await;
    assert_eq!(next_events_for(&mut source, "orders", 1).await, ["c Struct{id=2,number=0}"]);
    other.run(&["COMMIT"]).await;
    assert_eq!(next_events_for(&mut source, "orders", 2).await, ["r Struct{id=1,number=0}", "r Struct{id=2,number=0}"]);
    db.tear_down(source).await;
}

/// If the connector is a synchronous standby, every commit on the server waits for it. The connector must therefore not
/// block on its own watermark or heartbeat writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn streaming_continues_when_connector_is_synchronous_standby() {
    log::start_capture();
    let postgres = tokio::task::spawn_blocking(dedicated_postgres).await.unwrap();
    let db =
        CdcDatabase::create_on(&postgres, &[ORDERS, "INSERT INTO orders VALUES (1, 0)", OTHER_TABLE, SIGNALS]).await;
    // The test's own commits must not wait for a standby.
    let local_commits = format!("ALTER DATABASE {} SET synchronous_commit = local", db.name);
    db.run(&[&local_commits, "SET synchronous_commit = local"]).await;
    let settings = [
        ("database.options", "-c synchronous_commit=on"),
        ("heartbeat.interval.ms", "50"),
        ("heartbeat.action.query", "INSERT INTO other VALUES (2)"),
    ];
    let mut source = start_streaming(&db, &settings, &MemoryOffsets::default()).await;
    next_events_for(&mut source, "other", 1).await;
    source.commit().await.unwrap();
    postgres.run("ALTER SYSTEM SET synchronous_standby_names = '*'; SELECT pg_reload_conf()");
    let state = "SELECT sync_state FROM pg_stat_replication";
    until("the connector is a synchronous standby", async || db.query_string(state).await == "sync").await;

    db.run(&[&signal_sql("1", "execute-snapshot", r#"{"data-collections": ["public.orders"]}"#)]).await;
    let progress = async {
        // Wait for two events: the signal, and the watermark before the first chunk.
        next_events_for(&mut source, "signals", 2).await;
        db.run(&["INSERT INTO orders VALUES (2, 0)"]).await;
        let mut received: Vec<String> = vec![];
        for expected in ["c Struct{id=2,number=0}", "r Struct{id=1,number=0}"] {
            while !received.iter().any(|event| event == expected) {
                received.extend(next_events_for(&mut source, "orders", 1).await);
            }
            postgres.run("ALTER SYSTEM RESET synchronous_standby_names; SELECT pg_reload_conf()");
        }
    };
    tokio::time::timeout(2 * WAIT_TIMEOUT, progress).await.expect("the connector must not deadlock on its own commits");
    assert!(log::has_line_with(&["the incremental snapshot is waiting", "synchronous_standby_names"]));
    source.stop().await.unwrap();
}
