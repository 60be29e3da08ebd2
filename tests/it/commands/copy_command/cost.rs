//! Tests that the cost of a small change does not grow with its table.

use super::*;

/// Returns how many bytes of WAL the source writes for the update of a counter beside a document of 50 kB.
async fn wal_bytes_for_counter(rows: usize) -> u64 {
    let shop = Shop::new().await;
    shop.source.run(&format!(
        "CREATE TABLE pages (id int PRIMARY KEY, views int, body text); \
         INSERT INTO pages SELECT id, 0, string_agg(md5(n::text), '') \
         FROM generate_series(1, {rows}) id, generate_series(1, 1600) n GROUP BY id"
    ));
    shop.start("copy", &[]).await.expect(0, &["has caught up"]);

    // The first update after a checkpoint logs whole pages.
    let update = |_| {
        let plan =
            shop.source.run("EXPLAIN (ANALYZE, WAL, FORMAT JSON) UPDATE pages SET views = views + 1 WHERE id = 1");

        serde_json::from_str::<Value>(&plan).unwrap()[0]["Plan"]["WAL Bytes"].as_u64().unwrap()
    };
    let bytes = (0..3).map(update).min().unwrap();

    let page = "SELECT views, length(body) FROM pages WHERE id = 1";
    until("the updates arrive", async || shop.target.run(page) == "3|51200").await;
    shop.end().await;
    bytes
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn updating_a_counter_does_not_log_the_document_beside_it() {
    let (small, large) = tokio::join!(wal_bytes_for_counter(20), wal_bytes_for_counter(200));

    assert!(small < 300 && large < 300, "{small} and {large} bytes");
}

/// Returns how many rows the target has written for the truncation of one partition.
async fn rows_written_for_truncation(other_rows: usize) -> u64 {
    let shop = Shop::new().await;
    for (table, key) in [("events", "PRIMARY KEY"), ("lines", "")] {
        shop.source.run(&format!(
            "CREATE TABLE {table} (id int {key}) PARTITION BY RANGE (id); \
             CREATE TABLE {table}_old PARTITION OF {table} FOR VALUES FROM (MINVALUE) TO (1); \
             CREATE TABLE {table}_new PARTITION OF {table} DEFAULT; \
             INSERT INTO {table} SELECT generate_series(-9, {other_rows})"
        ));
    }
    shop.start("copy", &[]).await.expect(0, &["has caught up"]);
    let first_id = shop.target.run("SELECT txid_current()");

    // The second truncation has the same shape as the first.
    for id in [-20, -30] {
        shop.source.run(&format!("TRUNCATE events_old, lines_old; INSERT INTO events VALUES ({id})"));

        let old_rows = "SELECT array_agg(id) FROM (TABLE events_old UNION ALL TABLE lines_old) old";
        until("the old rows are gone", async || shop.target.run(old_rows) == format!("{{{id}}}")).await;
        shop.run(&["verify", "shop"]).await.expect(0, &["is equal"]);
        shop.source.run("INSERT INTO lines VALUES (0)");

        // Until the read is committed, another truncation would have the table copied again.
        shop.start("copy", &[]).await.expect(0, &["has caught up"]);
        let is_committed =
            async || !shop.get("/connectors/shop-source/offsets").await.to_string().contains("read_parts");
        until("the read is committed", is_committed).await;
    }

    let written = shop.target.run(&format!(
        "SELECT count(*) FROM (SELECT xmin FROM events UNION ALL SELECT xmin FROM lines WHERE id > 0) r(id) \
         WHERE id::text::int8 > {first_id}"
    ));
    shop.end().await;
    written.parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn copy_that_skips_deletes_keeps_the_rows_of_a_truncated_partition() {
    let shop = Shop::new().await;
    shop.source.run(
        "CREATE TABLE events (id int PRIMARY KEY) PARTITION BY RANGE (id); \
         CREATE TABLE all_events PARTITION OF events DEFAULT; INSERT INTO events VALUES (1)",
    );
    shop.start("copy", &["--source-setting=skipped.operations=d"]).await.expect(0, &["has caught up"]);

    shop.source.run("TRUNCATE all_events");
    let is_marked = async || shop.get("/connectors/shop-source/tables").await.to_string().contains("was truncated");
    until("the table is marked", is_marked).await;

    assert_eq!(shop.target.run("SELECT id FROM events"), "1");
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn truncating_a_partition_touches_only_its_rows() {
    assert_eq!(tokio::join!(rows_written_for_truncation(1_000), rows_written_for_truncation(10_000)), (1, 1));
}
