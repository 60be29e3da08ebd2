//! Tests that the CDC connector's events keep a copy equal, or that it names the table for which they do not.

use std::collections::BTreeSet;
use std::time::Instant;

use connect_api::tables::{TableReporter, TableState};
use connect_api::testing::MemoryOffsets;
use connect_api::{Connector, Value};
use connect_postgres_cdc::connector::{NULL_REMEDY, PostgresConnector, PostgresConnectorTask};

use super::{CdcDatabase, ORDERS, Runner, await_streaming, events, next_events};
use crate::support::node::{WAIT_TIMEOUT, until};
use crate::support::postgres::{dedicated_postgres, postgres};

const FILTERED: (&str, &str) = ("publication.autocreate.mode", "filtered");
/// The comment of a publication that an earlier release has created, without a second one for inserts.
const OWN_PUBLICATION: &str = "created by a Kafka Connect connector for the replication slot of the same name";
const TWO_ROWS: &str = "INSERT INTO orders VALUES (1, 'a'), (2, 'a')";

/// In these statements, `@` stands for the name of a table.
const EMPTY: &str = "CREATE TABLE @ (id int PRIMARY KEY, item varchar(9), price int)";
const PLAIN: &str = "\
    CREATE TABLE @ (id int PRIMARY KEY, item varchar(9), price int); INSERT INTO @ VALUES (1, 'pen', 1), (2, 'cup', 4)";
const LONG: &str =
    "CREATE TABLE @ (id int PRIMARY KEY, n int); INSERT INTO @ SELECT n, n FROM generate_series(1, 20) n";
const WIDE: &str = "\
    DO $$ BEGIN EXECUTE (SELECT 'CREATE TABLE @ (id int PRIMARY KEY' || string_agg(', c' || n || ' int', '') || ')' \
    FROM generate_series(1, 600) n); END $$; INSERT INTO @ VALUES (1, 1)";
const WITH_ENUM: &str =
    "CREATE TYPE @_e AS ENUM ('a'); CREATE TABLE @ (id int PRIMARY KEY, e @_e); INSERT INTO @ VALUES (1, 'a')";
const PARTITIONED: &str = "\
    CREATE TABLE @ (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE parts.@_1 PARTITION OF @ \
    FOR VALUES IN (1); CREATE TABLE parts.@_2 PARTITION OF @ FOR VALUES IN (2); INSERT INTO @ VALUES (1)";

/// A table, its definition, and the statements that follow its snapshot.
type Change = (&'static str, &'static str, &'static str);

const HARMFUL: &[Change] = &[
    ("renamed_column", PLAIN, "ALTER TABLE @ RENAME item TO product"),
    ("replaced_column", PLAIN, "ALTER TABLE @ DROP item; ALTER TABLE @ ADD item text"),
    ("rewritten", PLAIN, "ALTER TABLE @ ALTER price TYPE int USING price * 100"),
    ("widened_using", PLAIN, "ALTER TABLE @ ALTER price TYPE bigint USING price * 100"),
    ("unsampled_using", LONG, "ALTER TABLE @ ALTER n TYPE bigint USING least(n, 19)"),
    ("wide_renamed", WIDE, "ALTER TABLE @ RENAME c1 TO other"),
    ("volatile_default", PLAIN, "ALTER TABLE @ ADD r float8 DEFAULT random()"),
    ("stable_default", PLAIN, "ALTER TABLE @ ADD t timestamptz DEFAULT now(); INSERT INTO @ VALUES (3)"),
    ("unsent_default", PLAIN, "ALTER TABLE @ ADD n int DEFAULT 7"),
    ("late_default", PLAIN, "ALTER TABLE @ ADD n int; ALTER TABLE @ ALTER n SET DEFAULT 7; INSERT INTO @ VALUES (3)"),
    ("brief_name", PLAIN, "ALTER TABLE @ ADD a int; UPDATE @ SET a = 1; ALTER TABLE @ RENAME a TO b"),
    ("new_key", PLAIN, "ALTER TABLE @ DROP CONSTRAINT @_pkey, ADD PRIMARY KEY (price)"),
    ("moved", PLAIN, "ALTER TABLE @ SET SCHEMA parts"),
    ("recreated", PLAIN, "DROP TABLE @; CREATE TABLE @ (id int PRIMARY KEY)"),
    ("not_a_number", "CREATE TABLE @ (id int PRIMARY KEY, n numeric)", "INSERT INTO @ VALUES (1, 'NaN')"),
    ("array_bounds", "CREATE TABLE @ (id int PRIMARY KEY, a int[])", "INSERT INTO @ VALUES (1, '[0:0]={1}')"),
    (
        "deferred_key",
        "CREATE TABLE @ (id int PRIMARY KEY DEFERRABLE); ALTER TABLE @ REPLICA IDENTITY FULL",
        "INSERT INTO @ VALUES (1), (2); UPDATE @ SET id = id + 1",
    ),
    (
        "other_identity",
        "CREATE TABLE @ (id int PRIMARY KEY, n int NOT NULL UNIQUE); INSERT INTO @ VALUES (1, 1)",
        "ALTER TABLE @ REPLICA IDENTITY USING INDEX @_n_key; UPDATE @ SET id = 2",
    ),
    ("truncated", PLAIN, "TRUNCATE @"),
    ("filled_first", EMPTY, "INSERT INTO @ VALUES (1, 'a'); ALTER TABLE @ RENAME item TO product"),
    ("renamed_label", WITH_ENUM, "ALTER TYPE @_e RENAME VALUE 'a' TO 'b'"),
    ("detached", PARTITIONED, "ALTER TABLE @ DETACH PARTITION parts.@_1"),
    ("dropped_part", PARTITIONED, "INSERT INTO @ VALUES (2); DROP TABLE parts.@_2"),
    ("truncated_part", PARTITIONED, "TRUNCATE parts.@_1; INSERT INTO @ VALUES (1)"),
    (
        "attached",
        PARTITIONED,
        "CREATE TABLE parts.@_3 (LIKE @); INSERT INTO parts.@_3 VALUES (3); \
         ALTER TABLE @ ATTACH PARTITION parts.@_3 FOR VALUES IN (3)",
    ),
];

const HARMLESS: &[Change] = &[
    ("maintained", PLAIN, "CREATE INDEX ON @ (item); VACUUM FULL @; ALTER TABLE @ ADD n int; UPDATE @ SET n = 1"),
    ("longer_text", PLAIN, "ALTER TABLE @ ALTER item TYPE text; ALTER TABLE @ DROP price"),
    ("constant_default", PLAIN, "ALTER TABLE @ ADD region text NOT NULL DEFAULT 'e''u'; INSERT INTO @ VALUES (3)"),
    ("altered_first", EMPTY, "TRUNCATE @; ALTER TABLE @ RENAME item TO product; INSERT INTO @ VALUES (1, 'a')"),
    ("key_first", EMPTY, "ALTER TABLE @ DROP id, ADD PRIMARY KEY (item); INSERT INTO @ VALUES ('a')"),
    ("added_label", WITH_ENUM, "ALTER TYPE @_e ADD VALUE 'b'"),
    ("wide", WIDE, "UPDATE @ SET c1 = 2"),
    ("created", "SELECT", PLAIN),
    ("empty_part", PARTITIONED, "DROP TABLE parts.@_2; VACUUM FULL @"),
    ("new_part", PARTITIONED, "CREATE TABLE parts.@_3 PARTITION OF @ FOR VALUES IN (3); INSERT INTO @ VALUES (3)"),
];

pub(super) fn tables(source: &Runner) -> TableReporter {
    source.context().health().tables()
}

pub(super) fn marked_tables(source: &Runner) -> BTreeSet<String> {
    tables(source).marks().into_iter().map(|(table, ..)| table.replace("public.", "")).collect()
}

pub(super) async fn poll_until(source: &mut Runner, is_done: impl Fn(&Runner) -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;

    while !is_done(source) {
        assert!(Instant::now() < deadline, "{:#?} {:#?}", tables(source).marks(), tables(source).report());
        source.poll().await.unwrap();
        source.commit().await.unwrap();
    }
}

pub(super) fn is_streaming(source: &Runner) -> bool {
    source.metrics().iter().any(|metric| metric.name.ends_with("_Connected") && metric.value == 1.0)
}

async fn check_marks(harmful: &[Change], harmless: &[Change], restarts: bool) {
    let db = CdcDatabase::new(&["CREATE SCHEMA parts"]).await;
    for (table, definition, _) in harmful.iter().chain(harmless) {
        db.run(&[&definition.replace('@', table)]).await;
    }

    let settings = [
        ("schema.include.list", "public"),
        ("publish.via.partition.root", "true"),
        ("skipped.operations", "t"),
        ("event.converting.failure.handling.mode", "warn"),
    ];
    let mut source = db.start_source(&settings, &MemoryOffsets::default()).await;
    poll_until(&mut source, is_streaming).await;

    for (table, _, statements) in harmful.iter().chain(harmless) {
        for statement in statements.replace('@', table).split("; ") {
            // The test's own session runs every statement in a transaction.
            if statement.starts_with("VACUUM") {
                postgres().run_in(&db.name, statement);
            } else {
                db.run(&[statement]).await;
            }
        }
    }
    if restarts {
        source = source.restart(PostgresConnectorTask::default()).await.unwrap();
    }

    poll_until(&mut source, |source| marked_tables(source).contains("renamed_column")).await;
    let expected: BTreeSet<String> = harmful.iter().map(|(table, ..)| (*table).to_owned()).collect();
    assert_eq!(marked_tables(&source), expected, "{:#?}", tables(&source).marks());
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_without_events_are_marked_after_a_restart() {
    check_marks(HARMFUL, HARMLESS, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn changes_without_events_are_marked_while_streaming() {
    let widened = [
        ("widened", PLAIN, "UPDATE @ SET price = 9 WHERE id = 1; ALTER TABLE @ ALTER price TYPE numeric(12, 2)"),
        ("widened_key", PLAIN, "ALTER TABLE @ ALTER id TYPE bigint"),
    ];

    check_marks(HARMFUL, &[HARMLESS, &widened[..]].concat(), false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_backfills_new_tables_and_leaves_keyless_ones_unpublished() {
    let db = CdcDatabase::new(&[ORDERS, "CREATE TABLE log (n int)"]).await;
    db.run(&[&format!("CREATE PUBLICATION {0}; COMMENT ON PUBLICATION {0} IS '{OWN_PUBLICATION}'", db.name)]).await;
    let settings = [FILTERED, ("snapshot.automatic", "true"), ("publication.name", db.name.as_str())];
    let mut source = db.start_source(&settings, &MemoryOffsets::default()).await;
    poll_until(&mut source, is_streaming).await;

    db.run(&["CREATE TABLE counters (n int PRIMARY KEY DEFERRABLE)", &PLAIN.replace('@', "late")]).await;
    let mut source = source.restart(PostgresConnectorTask::default()).await.unwrap();
    poll_until(&mut source, is_streaming).await;

    assert_eq!(next_events(&mut source, 2).await[0], "r Struct{id=1,item=pen,price=1}");
    db.run(&["UPDATE counters SET n = 1", "DELETE FROM log"]).await;
    assert_eq!(tables(&source).status("public.counters").unwrap().state, TableState::NotCaptured);
    assert_eq!(tables(&source).status("public.orders").unwrap().topic.unwrap(), "shop.public.orders");

    db.run(&["ALTER TABLE late DROP CONSTRAINT late_pkey"]).await;
    let is_uncaptured =
        |it: &Runner| tables(it).status("public.late").is_some_and(|it| it.state == TableState::NotCaptured);
    poll_until(&mut source, is_uncaptured).await;

    db.run(&["DELETE FROM late WHERE id = 1", "ALTER TABLE late ADD PRIMARY KEY (id)"]).await;
    poll_until(&mut source, |it| !is_uncaptured(it)).await;
    assert!(next_events(&mut source, 1).await[0].starts_with("r Struct{id=2"));
    let may_have_extra_rows = |it: &Runner| {
        tables(it).marks().iter().any(|(table, difference, ..)| {
            table == "public.late" && *difference == connect_api::tables::Difference::ExtraRows
        })
    };
    poll_until(&mut source, may_have_extra_rows).await;

    source.stop().await.unwrap();
    PostgresConnector::default().drop_external_resources(&db.props(&settings)).await.unwrap();
    assert_eq!(db.query_string("SELECT count(*) FROM pg_publication").await, "0");
    assert!(db.verdicts(&settings, true).await.contains(&"Failed snapshot.mode".to_owned()), "the slot is gone");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_snapshot_resumes_with_the_deletes_since_its_first_attempt() {
    let db = CdcDatabase::new(&[ORDERS, TWO_ROWS]).await;
    let mut source = db.start_source(&[("max.batch.size", "1")], &MemoryOffsets::default()).await;
    next_events(&mut source, 1).await;
    source.commit().await.unwrap();

    db.run(&["DELETE FROM orders", "INSERT INTO orders VALUES (2, 'a')"]).await;
    let mut source = source.restart(PostgresConnectorTask::default()).await.unwrap();

    let expected = ["d Struct{id=1}", "-", "d Struct{id=2}", "-", "c Struct{id=2,note=a}", "r Struct{id=2,note=a}"];
    assert_eq!(next_events(&mut source, 6).await, expected);
    assert_eq!(tables(&source).marks(), []);
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaced_null_is_reported_until_a_snapshot_repairs_it() {
    let db = CdcDatabase::new(&[ORDERS, "ALTER TABLE orders ALTER note SET DEFAULT 'a'"]).await;
    db.run(&["INSERT INTO orders VALUES (1, NULL)"]).await;
    let settings = [(NULL_REMEDY, "a=b"), ("snapshot.mode", "always")];
    let differences = |source: &Runner| tables(source).marks().iter().map(|mark| mark.1.name()).collect::<Vec<_>>();
    assert_eq!(db.verdicts(&settings, false).await, ["Warning value.converter"]);

    let mut source = db.start_source(&settings, &MemoryOffsets::default()).await;
    next_events(&mut source, 1).await;
    assert_eq!(differences(&source), ["wrong_values"]);

    db.run(&["UPDATE orders SET note = 'a'"]).await;
    let mut source = source.restart(PostgresConnectorTask::default()).await.unwrap();
    assert_eq!(next_events(&mut source, 1).await, events("r", 1..=1));
    assert_eq!(differences(&source), ["extra_rows"], "a new snapshot has no deletes");
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_and_altered_tables_get_definition_events() {
    let db = CdcDatabase::new(&[ORDERS, TWO_ROWS, &EMPTY.replace('@', "empty")]).await;
    let mut source = db.start_source(&[("provide.table.definitions", "true")], &MemoryOffsets::default()).await;
    assert_eq!(next_events(&mut source, 4).await, ["s ", "r Struct{id=1,note=a}", "s ", "r Struct{id=2,note=a}"]);

    db.run(&["ALTER TABLE orders ADD n int DEFAULT 7"]).await;

    assert_eq!(next_events(&mut source, 1).await, ["s "]);
    assert_eq!(tables(&source).marks(), []);
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn omitted_values_are_reselected() {
    let rows = "INSERT INTO orders SELECT n, repeat(n::text, 5000) FROM generate_series(1, 4) n";
    let db = CdcDatabase::new(&[ORDERS, "ALTER TABLE orders ALTER note SET STORAGE EXTERNAL", rows]).await;
    let class = "io.debezium.processors.reselect.ReselectColumnsPostProcessor";
    let settings = [("post.processors", "r"), ("post.processors.r.type", class)];
    assert_eq!(db.verdicts(&[("post.processors", "")], false).await, ["Warning post.processors"]);
    assert!(db.verdicts(&settings, false).await.is_empty());

    let mut source = db.start_source(&settings, &MemoryOffsets::default()).await;
    let snapshot = next_events(&mut source, 4).await;
    db.run(&["UPDATE orders SET id = CASE id WHEN 4 THEN 9 ELSE id END"]).await;

    let changes = next_events(&mut source, 6).await;
    assert!((0..3).all(|row| changes[row][1..] == snapshot[row][1..]), "{changes:?}");
    assert_eq!(changes[5], format!("c Struct{{id=9,note={}}}", "4".repeat(5000)));
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn migration_is_awaited_unless_it_waits_for_the_connector() {
    let postgres = tokio::task::spawn_blocking(dedicated_postgres).await.unwrap();
    let db = CdcDatabase::create_on(&postgres, &[ORDERS, TWO_ROWS]).await;
    let mut source = db.start_source(&[], &MemoryOffsets::default()).await;
    next_events(&mut source, 2).await;
    await_streaming(&mut source).await;

    let set_standby = async |name: &str| {
        postgres.run(&format!("ALTER SYSTEM SET synchronous_standby_names = '{name}'"));
        postgres.run("SELECT pg_reload_conf()");

        let current = "SELECT current_setting('synchronous_standby_names')";
        until("the setting applies", async || db.query_string(current).await == name).await;
        // The checkpointer is the process that makes commits wait.
        db.run(&["CHECKPOINT"]).await;
    };
    let migrate = |column: &str| {
        let sql = format!("ALTER TABLE orders ADD {column} int DEFAULT 7; UPDATE orders SET note = 'b' WHERE id = 1");
        let session = db.new_session();
        tokio::spawn(async move { session.run(&[&sql]).await })
    };

    set_standby("absent").await;
    migrate("a");
    let is_waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    until("the commit waits", async || db.query_string(is_waiting).await == "1").await;
    for _ in 0..10 {
        assert!(source.poll().await.unwrap().is_empty());
    }

    set_standby("").await;
    let mut records = vec![];
    while records.is_empty() {
        records = source.poll().await.unwrap();
    }
    let row = &records[0].value.schema.as_ref().unwrap().field("after").unwrap().1.schema;
    assert_eq!(row.field("a").unwrap().1.schema.default_value(), Some(&Value::Int32(7)));
    assert_eq!(tables(&source).marks(), []);

    set_standby("*").await;
    let migration = migrate("b");
    poll_until(&mut source, |source| migration.is_finished() && marked_tables(source).contains("orders")).await;
    source.stop().await.unwrap();
}
