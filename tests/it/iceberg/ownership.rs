//! Tests tables that exist before a copy writes them.

use serde_json::json;

use super::fixture::{ORDERS, Pipeline};
use crate::support::copy_worker::SINK;
use crate::support::lake::FREQUENT_COMMITS;

const TAKE_OVER: &str = "iceberg.tables.take-over";

const OTHER_TABLES: &str = "
    CREATE TABLE orders (id int PRIMARY KEY, owner text); INSERT INTO orders VALUES (1, 'other'), (99, 'other');
    CREATE TABLE notes (id int PRIMARY KEY, owner text);";

/// Copies another database of the same server to the lake.
async fn copy_other_database(pipeline: &Pipeline, name: &str) {
    pipeline.source.run("CREATE DATABASE other");
    pipeline.source.run_in("other", OTHER_TABLES);

    let url = format!("postgres://postgres@127.0.0.1:{}/other", pipeline.source.port);
    let command = ["replicate", &url, &pipeline.lake.url(), "--name", name, "--managed", "--yes", FREQUENT_COMMITS];
    pipeline.copy.run(&command).await.expect(0, &["has caught up"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn tables_of_another_copy_wait_until_they_are_handed_over() {
    let own_tables = "CREATE TABLE notes (id int PRIMARY KEY); CREATE TABLE leads AS SELECT 1 id;";
    let pipeline = Pipeline::new(&[ORDERS, own_tables, "ALTER TABLE leads ADD PRIMARY KEY (id)"]).await;
    let Pipeline { copy, lake, .. } = &pipeline;

    copy_other_database(&pipeline, "other").await;
    let before = ["orders", "notes"].map(|table| pipeline.metadata(table));

    let plan = copy.run(&["replicate", &pipeline.source_url(), &lake.url(), "--name=copy"]).await;
    for expected in [&format!("{TAKE_OVER}=public.orders"), "these belong to the sink other-sink: public.notes"] {
        assert!(format!("{plan:?}").contains(expected), "{plan:?}");
    }

    pipeline.replicate(&["--managed"]).await;
    pipeline.await_target("SELECT * FROM leads", "1").await;
    pipeline.await_report("notes", TAKE_OVER).await;
    assert!(copy.reaches(async || pipeline.status("orders").await["setting"] == TAKE_OVER).await);
    assert_eq!(["orders", "notes"].map(|table| pipeline.metadata(table)), before);

    copy.send("PATCH", &format!("{SINK}/config"), json!({ TAKE_OVER: "public.orders, public.notes" })).await;
    pipeline.await_equal().await;

    // Now the former owner waits.
    pipeline.source.run_in("other", "UPDATE orders SET owner = 'changed'");
    let waits = async || {
        let list = copy.get("/connectors/other-sink/tables").await;
        list["tables"].as_array().unwrap().iter().filter(|table| table.to_string().contains(TAKE_OVER)).count() == 2
    };
    assert!(copy.reaches(waits).await);

    pipeline.compare().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn table_of_an_ended_copy_of_another_database_waits_until_it_is_dropped() {
    let pipeline = Pipeline::new(&[ORDERS]).await;

    copy_other_database(&pipeline, "copy").await;
    pipeline.copy.run(&["delete", "copy", "--yes", "--drop-resources"]).await.expect(0, &[]);
    let before = pipeline.metadata("orders");

    pipeline.replicate(&[]).await;
    pipeline.await_report("orders", TAKE_OVER).await;
    assert_eq!(pipeline.metadata("orders"), before);

    pipeline.lake.execute("DROP TABLE orders; DROP TABLE notes").unwrap();
    pipeline.await_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn sink_that_merges_rows_does_not_wait() {
    let pipeline = Pipeline::new(&[ORDERS]).await;
    copy_other_database(&pipeline, "other").await;

    pipeline.replicate(&["--sink-setting=delete.stale.rows=false"]).await;

    pipeline.await_target("SELECT count(*) FROM orders", "10").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn sink_with_another_name_continues_the_tables_of_its_topics() {
    let pipeline = Pipeline::new(&[ORDERS]).await;
    pipeline.replicate(&[]).await;
    pipeline.await_equal().await;

    let mut config = pipeline.copy.get(&format!("{SINK}/config")).await;
    config["name"] = "renamed".into();
    pipeline.copy.worker.call_ok("DELETE", SINK).await;
    pipeline.copy.send("PUT", "/connectors/renamed/config", config).await;

    pipeline.source.run("UPDATE orders SET note = 'changed' WHERE id = 1");

    pipeline.await_target("SELECT note FROM orders WHERE id = 1", "changed").await;
}
