//! Tests for the CDC connector with partitioned tables, primary keys whose columns are not all published, and databases
//! without an encoding.

use connect_api::testing::MemoryOffsets;

use super::{CdcDatabase, ORDERS, await_failure, await_streaming, events, next_events};
use crate::support::postgres::postgres;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn included_partitioned_table_is_captured_under_root_name() {
    let partitioned = format!("{ORDERS} PARTITION BY HASH (id)");
    let part = "CREATE TABLE part PARTITION OF orders FOR VALUES WITH (MODULUS 1, REMAINDER 0)";
    let db = CdcDatabase::new(&[&partitioned, part, "INSERT INTO orders VALUES (1, 'a')"]).await;
    let include_orders = ("table.include.list", "public.orders");
    for mode in ["initial_only", "initial"] {
        let mut source = db.start_source(&[include_orders, ("snapshot.mode", mode)], &MemoryOffsets::default()).await;
        assert_eq!(next_events(&mut source, 1).await, events("r", 1..=1), "{mode}");
        source.stop().await.unwrap();
    }
    db.run(&["ALTER PUBLICATION dbz_publication SET (publish_via_partition_root = false)"]).await;
    let error = await_failure(db.start_source(&[include_orders], &MemoryOffsets::default()).await).await;
    assert!(error.contains("publish_via_partition_root"), "{error}");
    db.drop_slot().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partly_published_key_fails_the_task() {
    let tables = "CREATE TABLE computed (a int, b int, c int GENERATED ALWAYS AS (b * 2) STORED, PRIMARY KEY (a, c)); \
                  CREATE TABLE listed (a int, c int, PRIMARY KEY (a, c)); INSERT INTO computed VALUES (1, 2); \
                  CREATE PUBLICATION dbz_publication FOR TABLE computed, listed (a)";
    let db = CdcDatabase::new(&[tables]).await;
    let include_computed = ("table.include.list", "public.computed");
    let error = await_failure(db.start_source(&[include_computed], &MemoryOffsets::default()).await).await;
    assert!(error.contains("key of public.computed includes c,"), "{error}");
    for (remedy, key) in [
        (("message.key.columns", "public.computed:a,b"), "Struct{a=1,b=2}"),
        (("snapshot.mode", "initial_only"), "Struct{a=1,c=4}"),
    ] {
        let mut source = db.start_source(&[include_computed, remedy], &MemoryOffsets::default()).await;
        let records = source.poll_until(|records| !records.is_empty()).await.unwrap();
        assert_eq!(records[0].key.value.to_string(), key);
        source.stop().await.unwrap();
    }
    let mut source = db.start_source(&[("snapshot.mode", "no_data")], &MemoryOffsets::default()).await;
    await_streaming(&mut source).await;
    db.run(&["INSERT INTO listed VALUES (1, 2)"]).await;
    let error = await_failure(source).await;
    assert!(error.contains("key of public.listed includes c,"), "{error}");
    db.drop_slot().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_utf8_is_reported_with_its_column() {
    let server = tokio::task::spawn_blocking(postgres).await.unwrap();
    let name = crate::support::unique("ascii").replace('-', "_");
    server.run(&format!("CREATE DATABASE {name} ENCODING SQL_ASCII LOCALE 'C' TEMPLATE template0"));
    let db = CdcDatabase::connect(server.port, name);
    db.run(&[ORDERS]).await;
    let offsets = MemoryOffsets::default();
    let mut source = db.start_source(&[], &offsets).await;
    await_streaming(&mut source).await;
    source.commit().await.unwrap();
    db.run(&[r"INSERT INTO orders VALUES (1, E'\xe9')"]).await;
    let error = await_failure(source).await;
    assert!(error.contains("column note of the table public.orders") && error.contains("mode=warn"), "{error}");
    let mut source = db.start_source(&[("event.converting.failure.handling.mode", "warn")], &offsets).await;
    assert_eq!(next_events(&mut source, 1).await, ["c Struct{id=1}"]);
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nullable_unique_index_is_the_key_unless_it_is_skipped() {
    let tables = "CREATE TABLE one (a int UNIQUE); INSERT INTO one VALUES (1); \
                  CREATE TABLE two (a int UNIQUE, b int NOT NULL, c int NOT NULL, UNIQUE (c, b)); \
                  INSERT INTO two VALUES (1, 2, 3)";
    let db = CdcDatabase::new(&[tables]).await;

    for (skips, expected) in [("false", ["Struct{a=1}", "Struct{a=1}"]), ("true", ["null", "Struct{c=3,b=2}"])] {
        let settings = [("snapshot.mode", "initial_only"), ("message.key.skip.nullable.indexes", skips)];
        let mut source = db.start_source(&settings, &MemoryOffsets::default()).await;

        let records = source.poll_until(|records| records.len() >= 2).await.unwrap();

        let keys: Vec<String> = records.iter().map(|record| record.key.value.to_string()).collect();
        assert_eq!(keys, expected);
        source.stop().await.unwrap();
    }
}
