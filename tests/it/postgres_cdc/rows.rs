//! Tests for the CDC connector's initial snapshots and streamed row changes.

use std::time::{Duration, Instant};

use connect_api::testing::MemoryOffsets;
use connect_postgres_cdc::connector::PostgresConnectorTask;

use super::{ALL_TABLES, CdcDatabase, ORDERS, Runner, await_failure, events, format_events, next_events, partition};
use crate::support::log;
use crate::support::node::WAIT_TIMEOUT;
use crate::support::postgres::postgres;

const THREE_ROWS: &str = "INSERT INTO orders VALUES (1, 'a'), (2, 'a'), (3, 'a')";

/// The snapshot reads one row per poll while the table is being changed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_is_followed_by_streaming() {
    let db = CdcDatabase::new(&[ORDERS, "CREATE TABLE empty (id int)", THREE_ROWS]).await;
    let mut source = db.start_source(&[("max.batch.size", "1")], &MemoryOffsets::default()).await;
    let mut read = next_events(&mut source, 1).await;
    db.run(&["INSERT INTO orders VALUES (4, 'a')", "DELETE FROM orders WHERE id = 2"]).await;
    read.extend(next_events(&mut source, 2).await);
    assert_eq!(read, events("r", 1..=3), "the snapshot must reflect a single point in time");
    db.run(&["UPDATE orders SET note = 'b' WHERE id = 1", "UPDATE orders SET id = 5 WHERE id = 3"]).await;
    let changes = [
        "c Struct{id=4,note=a}",
        "d Struct{id=2}",
        "-",
        "u Struct{id=1,note=b}",
        "d Struct{id=3}",
        "-",
        "c Struct{id=5,note=a}",
    ];
    assert_eq!(next_events(&mut source, changes.len()).await, changes);
    db.tear_down(source).await;
}

/// The server omits an unchanged TOAST value from a change, unless the replica identity is FULL.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unchanged_toast_value_requires_replica_identity_full() {
    let table = "CREATE TABLE orders (id int PRIMARY KEY, state int, note text); \
                 ALTER TABLE orders ALTER note SET STORAGE EXTERNAL; \
                 INSERT INTO orders VALUES (1, 0, repeat('a', 5000))";
    let db = CdcDatabase::new(&[table]).await;
    let mut source = db.start_source(&[], &MemoryOffsets::default()).await;
    let row = |operation: &str, state: u8, note: &str| format!("{operation} Struct{{id=1,state={state},note={note}}}");
    assert_eq!(next_events(&mut source, 1).await, [row("r", 0, &"a".repeat(5000))]);
    db.run(&["UPDATE orders SET state = 1", "ALTER TABLE orders REPLICA IDENTITY FULL", "UPDATE orders SET state = 2"])
        .await;
    let changes = [row("u", 1, "__debezium_unavailable_value"), row("u", 2, &"a".repeat(5000))];
    assert_eq!(next_events(&mut source, 2).await, changes);
    db.tear_down(source).await;
}

/// The server rejects UPDATE and DELETE on a published table without a replica identity, even if no client reads its
/// changes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logs_published_tables_without_replica_identity() {
    log::start_capture();
    let others =
        "CREATE TABLE keyless_4711 (id int); CREATE TABLE whole (id int); ALTER TABLE whole REPLICA IDENTITY FULL";
    let db = CdcDatabase::new(&[ORDERS, THREE_ROWS, others]).await;
    let settings = [("table.include.list", "public.orders"), ALL_TABLES];
    let mut source = db.start_source(&settings, &MemoryOffsets::default()).await;
    next_events(&mut source, 3).await;
    assert!(log::has_line_with(&["rejects UPDATE and DELETE", r#"tables="\"public\".\"keyless_4711\"" "#]));
    assert!(db.try_run(&["UPDATE keyless_4711 SET id = 1"]).await.is_err());
    db.tear_down(source).await;
}

/// The order matters when tables reference each other, or when some are needed sooner.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_follows_include_list_order() {
    let others = "CREATE TABLE items AS SELECT 8 AS id; CREATE TABLE users AS SELECT 9 AS id";
    let db = CdcDatabase::new(&[ORDERS, THREE_ROWS, others]).await;
    let settings = [("table.include.list", "public.users,public.orders,public.*")];
    let mut source = db.start_source(&settings, &MemoryOffsets::default()).await;
    let rows = [vec!["r Struct{id=9}".to_owned()], events("r", 1..=3), vec!["r Struct{id=8}".to_owned()]].concat();
    assert_eq!(next_events(&mut source, 5).await, rows);
    db.tear_down(source).await;
}

/// The server sends the row, but no notification that the enum type has changed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_enum_value_appears_in_schema() {
    let table = "CREATE TYPE mood AS ENUM ('ok'); CREATE TABLE moods (id int PRIMARY KEY, mood mood)";
    let db = CdcDatabase::new(&[table, "INSERT INTO moods VALUES (1, 'ok')"]).await;
    let mut source = db.start_source(&[], &MemoryOffsets::default()).await;
    assert_eq!(next_events(&mut source, 1).await, ["r Struct{id=1,mood=ok}"]);
    db.run(&["INSERT INTO moods VALUES (2, 'ok')"]).await;
    assert_eq!(next_events(&mut source, 1).await, ["c Struct{id=2,mood=ok}"]);
    db.run(&["ALTER TYPE mood ADD VALUE 'sad'"]).await;
    db.run(&["INSERT INTO moods VALUES (3, 'sad')"]).await;
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let records = loop {
        let records = source.poll().await.unwrap();
        if !records.is_empty() {
            break records;
        }
        assert!(Instant::now() < deadline, "the row did not arrive");
    };
    let row = &records[0].value.schema.as_ref().unwrap().field("after").unwrap().1.schema;
    assert_eq!(row.field("mood").unwrap().1.schema.parameters()["allowed"], "ok,sad");
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_snapshot_repeats_its_open_range() {
    let db = CdcDatabase::new(&[ORDERS, THREE_ROWS]).await;
    let offsets = MemoryOffsets::default();
    let mut source = db.start_source(&[("max.batch.size", "1")], &offsets).await;
    next_events(&mut source, 1).await;
    source.commit().await.unwrap();
    db.run(&["INSERT INTO orders VALUES (4, 'a')"]).await;
    let mut source = source.restart(PostgresConnectorTask::default()).await.unwrap();
    assert_eq!(next_events(&mut source, 5).await, [events("c", 4..=4), events("r", 1..=4)].concat());
    source.commit().await.unwrap();
    db.run(&["INSERT INTO orders VALUES (5, 'a')"]).await;
    let mut source = source.restart(PostgresConnectorTask::default()).await.unwrap();
    assert_eq!(next_events(&mut source, 1).await, events("c", 5..=5), "the finished snapshot must not be repeated");
    db.tear_down(source).await;
}

/// The snapshot delay is useful when workers start one after another. Each new worker may cause the task to move, which
/// would restart a snapshot that is already running.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn snapshot_and_streaming_delays_are_applied() {
    let db = CdcDatabase::new(&[ORDERS, THREE_ROWS]).await;
    let (settings, started_at) = ([("snapshot.delay.ms", "600"), ("streaming.delay.ms", "600")], Instant::now());
    let mut source = db.start_source(&settings, &MemoryOffsets::default()).await;
    assert_eq!(next_events(&mut source, 3).await, events("r", 1..=3));
    assert!(started_at.elapsed() >= Duration::from_millis(600), "{started_at:?}");
    db.run(&["INSERT INTO orders VALUES (4, 'a')"]).await;
    assert_eq!(next_events(&mut source, 1).await, events("c", 4..=4));
    assert!(started_at.elapsed() >= Duration::from_millis(1200), "{started_at:?}");
    db.tear_down(source).await;
}

/// The connector checks permissions up front. Without that check, the snapshot would fail only on reaching the table
/// `closed`, and would silently miss rows of the table `ruled`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreadable_tables_are_reported_before_snapshot() {
    let others = "CREATE TABLE closed (id int); CREATE TABLE ruled (id int); \
                  ALTER TABLE ruled ENABLE ROW LEVEL SECURITY; CREATE PUBLICATION dbz_publication FOR ALL TABLES";
    let db = CdcDatabase::new(&[ORDERS, THREE_ROWS, others]).await;
    let user = db.name.as_str();
    let grant = format!("CREATE ROLE {user} LOGIN REPLICATION; GRANT SELECT ON orders, ruled TO {user}");
    db.run(&[&grant]).await;
    let error = await_failure(db.start_source(&[("database.user", user)], &MemoryOffsets::default()).await).await;
    assert!(error.contains("lacks permission to read \"public\".\"closed\": GRANT"), "{error}");
    assert!(error.contains("hides rows of \"public\".\"ruled\" from"), "{error}");
    assert_eq!(
        db.query_string("SELECT count(*) FROM pg_replication_slots WHERE database = current_database()").await,
        "0"
    );

    db.run(&[&format!("ALTER ROLE {user} BYPASSRLS; GRANT SELECT ON closed TO {user}")]).await;
    let mut source = db.start_source(&[("database.user", user)], &MemoryOffsets::default()).await;
    assert_eq!(next_events(&mut source, 3).await, events("r", 1..=3));
    db.tear_down(source).await;
}

/// Changing a column can rewrite the table, and the snapshot's older transaction then sees no rows in it. The snapshot
/// must start again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn snapshot_handles_altered_and_dropped_tables() {
    let other_tables = "CREATE TABLE parts AS SELECT 1 AS id; \
                 CREATE TABLE users AS SELECT generate_series(1, 2) AS number, 'a'::text AS note";
    for (change, users) in [
        ("ALTER number TYPE bigint", ["number=1,note=a", "number=2,note=a"]),
        ("ALTER number TYPE int USING number + 1", ["number=2,note=a", "number=3,note=a"]),
        ("DROP note", ["number=1", "number=2"]),
        ("RENAME note TO called", ["number=1,called=a", "number=2,called=a"]),
    ] {
        let db = CdcDatabase::new(&[ORDERS, THREE_ROWS, other_tables]).await;
        let mut source = db.start_source(&[("max.batch.size", "1")], &MemoryOffsets::default()).await;
        assert_eq!(next_events(&mut source, 1).await, events("r", 1..=1));
        db.run(&["DROP TABLE parts", &format!("ALTER TABLE users {change}")]).await;
        let (mut rows, deadline) = (vec![], Instant::now() + WAIT_TIMEOUT);
        while rows.iter().filter(|row: &&String| row.contains("number")).count() < 2 {
            assert!(Instant::now() < deadline, "{change}: received only {rows:?}");
            match source.poll().await {
                Ok(records) => rows.extend(format_events(&records)),
                Err(error) => assert!(error.is_retriable(), "{change}: {error}"),
            }
        }
        let repeated_snapshot = [events("r", 1..=3), users.map(|user| format!("r Struct{{{user}}}")).to_vec()].concat();
        assert!(rows.ends_with(&repeated_snapshot), "{change}: {rows:?}");
        db.tear_down(source).await;
    }
}

/// Changing the access method rewrites the table even though its columns stay the same.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_handles_access_method_change() {
    let other_tables = "CREATE ACCESS METHOD other TYPE TABLE HANDLER heap_tableam_handler; \
                 CREATE TABLE users AS SELECT generate_series(4, 5) AS id";
    let db = CdcDatabase::new(&[ORDERS, THREE_ROWS, other_tables]).await;
    let mut source = db.start_source(&[("max.batch.size", "1")], &MemoryOffsets::default()).await;
    assert_eq!(next_events(&mut source, 1).await, events("r", 1..=1));
    db.run(&["ALTER TABLE users SET ACCESS METHOD other"]).await;
    let repeated_snapshot =
        [events("r", 1..=3), vec!["r Struct{id=4}".to_owned(), "r Struct{id=5}".to_owned()]].concat();
    let (mut rows, deadline) = (vec![], Instant::now() + WAIT_TIMEOUT);
    while !rows.ends_with(&repeated_snapshot) {
        assert!(Instant::now() < deadline, "received only {rows:?}");
        rows.extend(source.poll().await.map(|records| format_events(&records)).unwrap_or_default());
    }
    db.tear_down(source).await;
}

/// `TRUNCATE` and `VACUUM FULL` move a table to new files, but neither hides rows that the snapshot should read.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_continues_after_truncate_and_vacuum_full() {
    let other_tables =
        "CREATE TABLE passing AS SELECT 1 AS id; CREATE TABLE tidied AS SELECT generate_series(4, 5) AS id";
    let db = CdcDatabase::new(&[ORDERS, THREE_ROWS, other_tables]).await;
    let mut source = db.start_source(&[("max.batch.size", "1")], &MemoryOffsets::default()).await;
    assert_eq!(next_events(&mut source, 1).await, events("r", 1..=1));
    db.run(&["TRUNCATE passing"]).await;
    // VACUUM cannot run in a transaction block, which `CdcDatabase::run` opens for each statement.
    postgres().run_in(&db.name, "VACUUM FULL tidied");
    let rest = [events("r", 2..=3), vec!["r Struct{id=4}".to_owned(), "r Struct{id=5}".to_owned()]].concat();
    assert_eq!(next_events(&mut source, 4).await, rest, "the snapshot must continue");
    db.tear_down(source).await;
}

/// The snapshot postpones a locked table instead of waiting or restarting. A lock can be held for hours, and a restart
/// would resend the rows of all other tables.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_reads_locked_table_last() {
    let other_tables = "CREATE TABLE parts AS SELECT 4 AS id; CREATE TABLE users AS SELECT generate_series(5, 6) AS id";
    let db = CdcDatabase::new(&[ORDERS, THREE_ROWS, other_tables]).await;
    let settings = [("max.batch.size", "1"), ("snapshot.lock.timeout.ms", "10")];
    let mut source = db.start_source(&settings, &MemoryOffsets::default()).await;
    assert_eq!(next_events(&mut source, 1).await, events("r", 1..=1));
    let lock_holder = db.new_session();
    lock_holder.run(&["BEGIN", "LOCK TABLE parts"]).await;
    let unlocked_rows = [events("r", 2..=3), vec!["r Struct{id=5}".to_owned()]].concat();
    assert_eq!(next_events(&mut source, 3).await, unlocked_rows);
    lock_holder.run(&["COMMIT"]).await;
    assert_eq!(next_events(&mut source, 2).await, ["r Struct{id=6}", "r Struct{id=4}"]);
    db.tear_down(source).await;
}

/// The snapshot must not keep its locks, because they block column changes and use up the lock table that all sessions
/// share.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_releases_locks_of_finished_tables() {
    let other_tables = "CREATE TABLE users AS SELECT generate_series(4, 5) AS id";
    let db = CdcDatabase::new(&[ORDERS, THREE_ROWS, other_tables]).await;
    let mut source = db.start_source(&[("max.batch.size", "1")], &MemoryOffsets::default()).await;
    assert_eq!(next_events(&mut source, 3).await, events("r", 1..=3));
    for (table, is_unlocked) in [("orders", "true"), ("orders_pkey", "true"), ("users", "false")] {
        let locks = format!("FROM pg_locks WHERE relation = '{table}'::regclass AND pid <> pg_backend_pid()");
        assert_eq!(db.query_string(&format!("SELECT count(*) = 0 {locks}")).await, is_unlocked, "{table}");
    }
    db.tear_down(source).await;
}

/// The error must not be retriable, because each retry would resend the rows of all other tables.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn query_exceeding_server_resources_fails_task() {
    let rows = "INSERT INTO orders SELECT id, repeat('a', 200) FROM generate_series(1, 100000) AS id";
    // This function fails before the first row, like a query that exhausts the lock table.
    let locks = "CREATE FUNCTION locks() RETURNS boolean IMMUTABLE LANGUAGE plpgsql AS \
                 $$BEGIN RAISE 'no locks' USING ERRCODE = '53200', HINT = 'raise the limit'; END$$";
    let db = CdcDatabase::new(&[ORDERS, rows, locks]).await;
    db.run(&[&format!("ALTER DATABASE {} SET temp_file_limit = '1MB'", db.name)]).await;
    for (query, reason) in [
        ("SELECT * FROM orders ORDER BY note, id DESC", "temp_file_limit"),
        ("SELECT * FROM orders WHERE locks()", "no locks (SQLSTATE 53200): raise the limit"),
    ] {
        let settings = [
            ("snapshot.select.statement.overrides", "public.orders"),
            ("snapshot.select.statement.overrides.public.orders", query),
        ];
        let mut source = db.start_source(&settings, &MemoryOffsets::default()).await;
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let error = loop {
            match source.poll().await {
                Err(error) => break error,
                Ok(records) => assert!(records.is_empty() && Instant::now() < deadline, "the task did not fail"),
            }
        };
        assert!(!error.is_retriable() && error.message().starts_with("table public.orders: "), "{error}");
        assert!(error.message().contains(reason), "{error}");
        source.stop().await.unwrap();
    }
    db.drop_slot().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_resumes_in_middle_of_transaction() {
    const ROWS: u32 = 5000;
    let db = CdcDatabase::new(&[ORDERS]).await;
    let offsets = MemoryOffsets::default();
    let settings = [("snapshot.mode", "no_data"), ("max.batch.size", "100")];
    let mut source = db.start_source(&settings, &offsets).await;
    // Wait until the slot exists and its start position is committed.
    while offsets.get(&partition()).is_none() {
        assert!(source.poll().await.unwrap().is_empty());
        source.commit().await.unwrap();
    }
    db.run(&[&format!("INSERT INTO orders SELECT id, 'a' FROM generate_series(1, {ROWS}) AS id")]).await;
    let mut found = vec![];
    while found.len() < ROWS as usize {
        found.extend(next_events(&mut source, 700.min(ROWS as usize - found.len())).await);
        source.commit().await.unwrap();
        source = source.restart(PostgresConnectorTask::default()).await.unwrap();
    }
    assert!(found == events("c", 1..=ROWS), "each row must arrive once and in order");
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streaming_follows_added_and_dropped_columns() {
    let db = CdcDatabase::new(&[ORDERS, "INSERT INTO orders VALUES (1, 'a')"]).await;
    let mut source = db.start_source(&[ALL_TABLES], &MemoryOffsets::default()).await;
    next_events(&mut source, 1).await;
    db.run(&[
        "INSERT INTO orders VALUES (2, 'a')",
        "ALTER TABLE orders ADD COLUMN price int NOT NULL DEFAULT 7",
        "INSERT INTO orders VALUES (3, 'a', 8)",
        "ALTER TABLE orders DROP COLUMN note",
        "CREATE TABLE users (id int PRIMARY KEY, name text)",
        "INSERT INTO orders VALUES (4, 9)",
        "INSERT INTO users VALUES (1, 'me')",
    ])
    .await;
    let changes =
        ["c Struct{id=2,note=a}", "c Struct{id=3,note=a,price=8}", "c Struct{id=4,price=9}", "c Struct{id=1,name=me}"];
    assert_eq!(next_events(&mut source, 4).await, changes);
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn filter_settings_select_captured_data() {
    let others = "CREATE TABLE users AS SELECT 1 AS id; CREATE TABLE items AS SELECT 1 AS id";
    let db = CdcDatabase::new(&[ORDERS, THREE_ROWS, others]).await;
    let settings = [
        ("publication.autocreate.mode", "filtered"),
        ("table.exclude.list", "public.items"),
        ("snapshot.include.collection.list", "public.orders"),
        ("snapshot.select.statement.overrides", "public.orders"),
        ("snapshot.select.statement.overrides.public.orders", "SELECT id, note FROM orders WHERE id > 1;"),
        ("skipped.operations", "none"),
        ("message.prefix.include.list", "audit"),
    ];
    let mut source = db.start_source(&settings, &MemoryOffsets::default()).await;
    assert_eq!(next_events(&mut source, 2).await, events("r", 2..=3));
    db.run(&[
        "INSERT INTO items VALUES (2)",
        "INSERT INTO users VALUES (2)",
        "SELECT pg_logical_emit_message(false, 'other', 'a'), pg_logical_emit_message(true, 'audit', 'a')",
        "TRUNCATE orders",
    ])
    .await;
    // `m` is a logical decoding message and `t` is a truncation.
    assert_eq!(next_events(&mut source, 3).await, ["c Struct{id=2}", "m ", "t "]);
    db.tear_down(source).await;
}

/// The connector must wait instead of failing, because autovacuum often holds such a lock and releases it after a
/// second.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn publication_creation_waits_for_table_locks() {
    let db = CdcDatabase::new(&[ORDERS, THREE_ROWS]).await;
    let lock_holder = db.new_session();
    lock_holder.run(&["BEGIN", "LOCK TABLE orders IN SHARE UPDATE EXCLUSIVE MODE"]).await;
    let settings = [("publication.autocreate.mode", "filtered")];
    let mut source = db.start_source(&settings, &MemoryOffsets::default()).await;
    let is_waiting = "SELECT count(*) > 0 FROM pg_stat_activity WHERE datname = current_database() \
                   AND wait_event_type = 'Lock' AND now() - query_start > interval '1.5 s'";
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while db.query_string(is_waiting).await != "true" {
        assert!(Instant::now() < deadline, "no session is waiting for the lock");
        assert!(source.poll().await.unwrap().is_empty());
    }
    lock_holder.run(&["COMMIT"]).await;
    assert_eq!(next_events(&mut source, 3).await, events("r", 1..=3));
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn initial_only_mode_does_not_stream() {
    let db = CdcDatabase::new(&[ORDERS, THREE_ROWS]).await;
    let offsets = MemoryOffsets::default();
    let mut source = db.start_source(&[("snapshot.mode", "initial_only")], &offsets).await;
    assert_eq!(next_events(&mut source, 3).await, events("r", 1..=3));
    source.commit().await.unwrap();
    db.run(&["INSERT INTO orders VALUES (4, 'a')"]).await;
    let mut source = source.restart(PostgresConnectorTask::default()).await.unwrap();
    for _ in 0..2 {
        assert_eq!(format_events(&source.poll().await.unwrap()), Vec::<String>::new());
    }
    source.stop().await.unwrap();
    let slots = "SELECT count(*) FROM pg_replication_slots WHERE database = current_database()";
    assert_eq!(db.query_string(slots).await, "0");
}

/// Polls until a metric satisfies `predicate`, and asserts that no records arrive in the meantime.
async fn await_metric(source: &mut Runner, name: &str, predicate: impl Fn(f64) -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let find_metric = |source: &Runner| source.metrics().into_iter().find(|metric| metric.name.ends_with(name));
    while !find_metric(source).is_some_and(|metric| predicate(metric.value)) {
        assert!(Instant::now() < deadline, "{name}: {:?}", source.metrics());
        assert_eq!(format_events(&source.poll().await.unwrap()), Vec::<String>::new());
        source.commit().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lag_metrics_use_debezium_names() {
    let db = CdcDatabase::new(&[ORDERS]).await;
    let mut source = db.start_source(&[("snapshot.mode", "no_data")], &MemoryOffsets::default()).await;
    await_metric(&mut source, "_Connected", |connected| connected == 1.0).await;
    db.run(&["INSERT INTO orders VALUES (1, 'a')"]).await;
    assert_eq!(next_events(&mut source, 1).await, events("c", 1..=1));
    await_metric(&mut source, "_MilliSecondsBehindSource", |ms| ms == 0.0).await;
    await_metric(&mut source, "_slot_bytes", |bytes| bytes == 0.0).await;
    db.tear_down(source).await;
}
