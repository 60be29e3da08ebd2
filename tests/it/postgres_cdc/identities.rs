//! Tests `replica.identity.automatic`.

use std::time::{Duration, Instant};

use connect_api::Connector;
use connect_api::tables::TableState;
use connect_api::testing::MemoryOffsets;
use connect_postgres_cdc::connector::PostgresConnector;

use super::copies::{is_streaming, poll_until, tables};
use super::own_publication::{MEMBERS, await_state};
use super::{CdcDatabase, ORDERS, Runner, next_events};
use crate::support::node::WAIT_TIMEOUT;

const AUTOMATIC: &[(&str, &str)] = &[("replica.identity.automatic", "true"), ("publish.via.partition.root", "true")];

const IDENTITIES: &str = "\
    SELECT string_agg(concat(relname, ':', relreplident), ' ' ORDER BY relname) FROM pg_class \
    WHERE relkind IN ('r', 'p') AND relnamespace = 'public'::regnamespace";

async fn start(db: &CdcDatabase) -> Runner {
    let mut source = db.start_source(&db.copy_settings(AUTOMATIC), &MemoryOffsets::default()).await;

    poll_until(&mut source, is_streaming).await;
    source
}

async fn await_identities(db: &CdcDatabase, source: &mut Runner, expected: &str) {
    let deadline = Instant::now() + WAIT_TIMEOUT;

    while db.query_string(IDENTITIES).await != expected {
        assert!(Instant::now() < deadline, "{}", db.query_string(IDENTITIES).await);
        source.poll().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn identities_are_restored_unless_changed_since_or_still_needed() {
    let db = CdcDatabase::new(&[
        ORDERS,
        r#"CREATE TABLE "a'$$""\" (n int); CREATE TABLE chosen (n int); CREATE TABLE shared (n int);
           CREATE TABLE indexed (n int NOT NULL UNIQUE); CREATE UNLOGGED TABLE scratch (n int);
           ALTER TABLE indexed REPLICA IDENTITY USING INDEX indexed_n_key"#,
    ])
    .await;

    let mut source = start(&db).await;
    assert_eq!(db.query_string(IDENTITIES).await, r#"a'$$"\:f chosen:f indexed:f orders:f scratch:d shared:f"#);

    await_state(&mut source, "public.scratch", TableState::Unsupported).await;
    assert!(tables(&source).report().values().all(|table| table.status.severity().is_none()));

    let memos = tables(&source).memos().await.unwrap();
    source.stop().await.unwrap();
    db.run(&["ALTER TABLE chosen REPLICA IDENTITY NOTHING; ALTER TABLE orders RENAME TO renamed; \
              CREATE PUBLICATION other FOR TABLE shared, renamed"])
        .await;

    let props = db.props(&db.copy_settings(AUTOMATIC));
    PostgresConnector::default().drop_external_resources(&props).await.unwrap();
    PostgresConnector::default().undo_external_changes(&props, &memos).await.unwrap();

    assert_eq!(db.query_string(IDENTITIES).await, r#"a'$$"\:d chosen:n indexed:i renamed:d scratch:d shared:f"#);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn identities_follow_migrations_from_postgres_18() {
    let db = CdcDatabase::new(&[
        ORDERS,
        "CREATE TABLE events (n int) PARTITION BY LIST (n); CREATE TABLE reset (n int); \
         CREATE TABLE users (n int NOT NULL UNIQUE)",
    ])
    .await;
    assert!(db.verdicts(&db.copy_settings(AUTOMATIC), false).await.is_empty());

    let mut source = start(&db).await;
    db.run(&["ALTER TABLE orders DROP CONSTRAINT orders_pkey, ADD n bigint GENERATED ALWAYS AS (id) STORED; \
              UPDATE orders SET note = ''; CREATE TABLE events1 PARTITION OF events DEFAULT; \
              ALTER TABLE reset REPLICA IDENTITY DEFAULT; \
              ALTER TABLE users ADD m int GENERATED ALWAYS AS (n) VIRTUAL"])
        .await;
    await_identities(&db, &mut source, "events:f events1:f orders:f reset:f users:i").await;

    db.run(&["DELETE FROM events; DELETE FROM orders; DELETE FROM reset; DELETE FROM users"]).await;
    let is_published = async || db.query_string(MEMBERS).await.contains("events1");
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !is_published().await {
        assert!(Instant::now() < deadline, "the new partition was not published");
        source.poll().await.unwrap();
    }
    assert_eq!(db.query_string(MEMBERS).await, "events events1 orders reset users");
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn table_with_a_preferred_key_is_copied_while_a_reader_delays_its_identity() {
    let db = CdcDatabase::new(&[ORDERS, "INSERT INTO orders VALUES (1, 'a')"]).await;
    let reader = db.new_session();
    reader.run(&["BEGIN", "SELECT FROM orders"]).await;

    let mut source = db.start_source(&db.copy_settings(AUTOMATIC), &MemoryOffsets::default()).await;
    assert_eq!(next_events(&mut source, 2).await[..2].iter().filter(|event| event.starts_with("r ")).count(), 1);
    await_state(&mut source, "public.orders", TableState::Streaming).await;

    // After the watcher's first attempt, the application's queries never queue up behind another one.
    let attempted = "SELECT count(*) FROM pg_locks WHERE relation = 'orders'::regclass AND NOT granted";
    poll_until(&mut source, is_streaming).await;
    source.poll().await.unwrap();

    let end = Instant::now() + Duration::from_secs(3);
    let poll = async {
        while Instant::now() < end {
            source.poll().await.unwrap();
        }
    };
    let watch_locks = async {
        while Instant::now() < end {
            assert_eq!(db.query_string(attempted).await, "0");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::join!(poll, watch_locks);
    assert_eq!(tables(&source).status("public.orders").unwrap().problem, None);

    reader.run(&["COMMIT"]).await;
    await_identities(&db, &mut source, "orders:f").await;
    db.tear_down(source).await;
}

/// Starts a source that prefers keys.
async fn start_with_keys(db: &CdcDatabase) -> Runner {
    let mut source = db.start_source(&db.copy_settings(AUTOMATIC), &MemoryOffsets::default()).await;

    poll_until(&mut source, is_streaming).await;
    source
}

/// Stores a value that does not compress, and lets the server's statistics show it.
async fn insert_document(db: &CdcDatabase, table: &str, bytes: usize) {
    let body = format!("string_agg(md5(g::text), '') FROM generate_series(1, {}) g", bytes / 32);

    db.run(&[&format!("INSERT INTO {table} SELECT 1, 0, {body}"), "SELECT pg_stat_force_next_flush()"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn update_beside_a_large_value_writes_little_wal_from_postgres_15() {
    let db = CdcDatabase::new(&[
        ORDERS,
        "CREATE TABLE long (id int PRIMARY KEY, views int, body text); \
         CREATE TABLE longer (id int NOT NULL UNIQUE, views int, body text)",
    ])
    .await;
    insert_document(&db, "long", 50_000).await;
    insert_document(&db, "longer", 500_000).await;

    let mut source = start_with_keys(&db).await;
    await_identities(&db, &mut source, "long:d longer:i orders:f").await;

    db.run(&["CREATE FUNCTION wal_bytes(statement text) RETURNS int LANGUAGE plpgsql AS $$ DECLARE plan json; \
              BEGIN EXECUTE 'EXPLAIN (ANALYZE, WAL, FORMAT JSON) ' || statement INTO plan; \
              RETURN plan -> 0 -> 'Plan' ->> 'WAL Bytes'; END $$"])
        .await;
    for table in ["long", "longer"] {
        await_state(&mut source, &format!("public.{table}"), TableState::Streaming).await;

        // The limit allows for a full-page image after a checkpoint.
        let bytes = db.query_string(&format!("SELECT wal_bytes('UPDATE {table} SET views = 1')::text")).await;
        assert!(bytes.parse::<u32>().unwrap() < 10_000, "{table}: {bytes}");
    }
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_is_taken_back_after_a_large_value_unless_needed_from_postgres_15() {
    let db = CdcDatabase::new(&[
        "CREATE TABLE pages (id int PRIMARY KEY, views int, body text); CREATE TABLE keyless (LIKE pages); \
         CREATE TABLE chosen (LIKE pages INCLUDING ALL); CREATE TABLE shared (LIKE pages INCLUDING ALL); \
         ALTER TABLE chosen REPLICA IDENTITY FULL; CREATE PUBLICATION other FOR TABLE shared",
    ])
    .await;

    let mut source = start_with_keys(&db).await;
    await_identities(&db, &mut source, "chosen:f keyless:f pages:f shared:f").await;

    for table in ["chosen", "keyless", "shared", "pages"] {
        insert_document(&db, table, 50_000).await;
    }
    await_identities(&db, &mut source, "chosen:f keyless:f pages:d shared:f").await;
    db.tear_down(source).await;
}

/// Dropping a key does not rewrite the table's row in `pg_class`, and neither does setting `FULL` again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_is_not_taken_back_while_a_migration_drops_the_key_from_postgres_15() {
    const VERSION: &str = "SELECT xmin::text FROM pg_class WHERE oid = 'pages'::regclass";
    const AWAIT_CONNECTOR: &str = "\
        DO $$ BEGIN FOR attempt IN 1..2000 LOOP \
        EXIT WHEN EXISTS (SELECT FROM pg_locks WHERE relation = 'pages'::regclass AND NOT granted); \
        PERFORM pg_sleep(0.005); END LOOP; END $$";

    let db = CdcDatabase::new(&["CREATE TABLE pages (id int PRIMARY KEY, views int, body text)"]).await;
    let mut source = start_with_keys(&db).await;
    await_identities(&db, &mut source, "pages:f").await;
    let version = db.query_string(VERSION).await;

    let migration = db.new_session();
    migration.run(&["BEGIN", "LOCK TABLE pages IN ACCESS SHARE MODE"]).await;
    insert_document(&db, "pages", 50_000).await;

    let drop_key = "ALTER TABLE pages REPLICA IDENTITY FULL, DROP CONSTRAINT pages_pkey";
    let statements = format!("{AWAIT_CONNECTOR}; {drop_key}; COMMIT; CREATE TABLE later (n int)");
    let migrate = async { migration.run(&[&statements]).await };
    tokio::join!(migrate, await_identities(&db, &mut source, "later:f pages:f"));

    assert_eq!(db.query_string(VERSION).await, version, "the table was without a replica identity for a while");
    db.tear_down(source).await;
}

#[cfg(feature = "slow-tests")]
mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "slow: runs in .ci/full"]
    async fn locked_table_without_a_key_is_not_published_before_it_has_a_full_identity() {
        let db = CdcDatabase::new(&[ORDERS, "CREATE TABLE busy (id int)"]).await;
        let reader = db.new_session();
        reader.run(&["BEGIN", "LOCK TABLE busy IN ACCESS SHARE MODE"]).await;

        let mut source = start(&db).await;
        await_state(&mut source, "public.busy", TableState::NotCaptured).await;
        assert_eq!(db.query_string(MEMBERS).await, "orders");

        reader.run(&["COMMIT"]).await;
        await_state(&mut source, "public.busy", TableState::Streaming).await;
        assert_eq!(db.query_string(IDENTITIES).await, "busy:f orders:f");
        db.tear_down(source).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "slow: runs in .ci/full"]
    async fn locked_partition_is_named_while_other_tables_continue() {
        let db = CdcDatabase::new(&[
            ORDERS,
            "CREATE TABLE events (n int) PARTITION BY LIST (n); CREATE TABLE busy PARTITION OF events DEFAULT; \
             CREATE TABLE idle PARTITION OF events FOR VALUES IN (1)",
        ])
        .await;
        let reader = db.new_session();
        reader.run(&["BEGIN", "LOCK TABLE busy IN ACCESS SHARE MODE"]).await;

        let mut source = start(&db).await;
        await_state(&mut source, "public.events", TableState::NotCaptured).await;

        let statement = tables(&source).status("public.events").unwrap().statement.unwrap();
        assert_eq!(statement, r#"ALTER TABLE "public"."busy" REPLICA IDENTITY FULL"#);
        assert_eq!(db.query_string(MEMBERS).await, "orders");

        reader.run(&["DELETE FROM events", "COMMIT"]).await;
        await_state(&mut source, "public.events", TableState::Streaming).await;
        db.tear_down(source).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "slow: runs in .ci/full"]
    async fn row_filter_gets_a_full_identity_but_column_list_does_not_from_postgres_18() {
        let db = CdcDatabase::new(&[ORDERS, "CREATE TABLE users (id int PRIMARY KEY, secret text)"]).await;
        db.run(&[&format!("CREATE PUBLICATION {} FOR TABLE orders WHERE (note = 'a'), users (id)", db.name)]).await;
        assert_eq!(db.verdicts(&db.copy_settings(&[]), false).await, ["Warning publication.name"]);

        let source = start(&db).await;
        assert_eq!(db.query_string(IDENTITIES).await, "orders:f users:d");

        db.run(&["DELETE FROM orders; DELETE FROM users"]).await;
        db.tear_down(source).await;
    }
}
