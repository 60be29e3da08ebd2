//! Tests for PostgreSQL publications that are shared with other clients, limited to some operations, or changed while
//! the CDC task runs. To backfill a table is to read the rows that it had before it was published.

use std::time::Instant;

use connect_api::testing::MemoryOffsets;

use super::{CdcDatabase, ORDERS, await_failure, await_streaming, events, next_events, partition};
use crate::support::node::WAIT_TIMEOUT;

const FILTERED: (&str, &str) = ("publication.autocreate.mode", "filtered");
const LIST_PUBLISHED_TABLES: &str = "SELECT string_agg(tablename, ' ' ORDER BY tablename) FROM pg_publication_tables";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn filtered_mode_keeps_other_tables_and_fails_if_captured_table_is_removed() {
    let create_other_publication =
        "CREATE TABLE users (id int PRIMARY KEY); CREATE PUBLICATION dbz_publication FOR TABLE users";
    let db = CdcDatabase::new(&[ORDERS, create_other_publication]).await;
    let mut source =
        db.start_source(&[FILTERED, ("table.include.list", "public.orders")], &MemoryOffsets::default()).await;
    await_streaming(&mut source).await;
    assert_eq!(db.query_string(LIST_PUBLISHED_TABLES).await, "orders users");
    db.run(&["ALTER PUBLICATION dbz_publication SET TABLE users"]).await;
    let error = await_failure(source).await;
    assert!(error.contains("no longer contains \"public\".\"orders\""), "{error}");
    db.drop_slot().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_table_is_published_and_backfilled_across_a_restart() {
    let db = CdcDatabase::new(&[ORDERS, "CREATE PUBLICATION dbz_publication"]).await;
    let (settings, offsets) = ([FILTERED, ("max.batch.size", "1")], MemoryOffsets::default());
    let mut source = db.start_source(&settings, &offsets).await;
    await_streaming(&mut source).await;
    db.run(&["CREATE TABLE keyless (id int); CREATE TABLE late (LIKE orders INCLUDING ALL); \
                INSERT INTO late VALUES (1, 'a'), (2, 'a')"])
        .await;
    let backfill_tables =
        || offsets.get(&partition()).and_then(|offset| offset.get("backfill_tables").map(ToString::to_string));
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while backfill_tables().is_none() {
        assert!(Instant::now() < deadline, "the new tables were not detected");
        assert!(source.poll().await.unwrap().is_empty());
        assert_eq!(
            db.query_string(LIST_PUBLISHED_TABLES).await,
            "orders",
            "the offset must be committed before the publication changes"
        );
        source.commit().await.unwrap();
    }
    assert_eq!(next_events(&mut source, 1).await, events("r", 1..=1));
    assert_eq!(db.query_string(LIST_PUBLISHED_TABLES).await, "late orders");
    source.commit().await.unwrap();
    source.stop().await.unwrap();

    let mut source = db.start_source(&settings, &offsets).await;
    assert_eq!(next_events(&mut source, 2).await, events("r", 1..=2));
    source.commit().await.unwrap();
    assert_eq!(backfill_tables().unwrap(), r#"["public.keyless"]"#);
    db.run(&["INSERT INTO late VALUES (3, 'a')"]).await;
    assert_eq!(next_events(&mut source, 1).await, events("c", 3..=3));
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn skipped_operations_limit_the_publication_until_they_are_needed() {
    let db = CdcDatabase::new(&["CREATE TABLE outbox (id int)"]).await;
    let offsets = MemoryOffsets::default();
    let mut source = db.start_source(&[("skipped.operations", "u,d,t")], &offsets).await;
    await_streaming(&mut source).await;
    db.run(&["INSERT INTO outbox VALUES (1)", "DELETE FROM outbox"]).await;
    assert_eq!(next_events(&mut source, 1).await, ["c Struct{id=1}"]);
    source.commit().await.unwrap();
    source.stop().await.unwrap();

    let error = await_failure(db.start_source(&[], &offsets).await).await;
    assert!(error.contains("does not publish update, delete") && error.contains("outbox"), "{error}");
    db.run(&["ALTER TABLE outbox ADD PRIMARY KEY (id)"]).await;
    let mut source = db.start_source(&[], &offsets).await;
    await_streaming(&mut source).await;
    assert_eq!(
        db.query_string("SELECT pubupdate AND pubdelete FROM pg_publication WHERE pubname = 'dbz_publication'").await,
        "true"
    );
    db.tear_down(source).await;
}
