//! Tests tables that exist before a copy writes them.

use serde_json::json;

use super::fixture::{ORDERS, Pipeline, VISITS};
use crate::support::copy_worker::{CopyWorker, SINK, SOURCE, copy_command};
use crate::support::lake::{FREQUENT_COMMITS, Lake};
use crate::support::mariadb::logging_server;
use crate::support::postgres::dedicated_postgres;

const TAKE_OVER: &str = "iceberg.tables.take-over";

const OTHER_TABLES: &str = "
    CREATE TABLE orders (id int PRIMARY KEY, owner text); INSERT INTO orders VALUES (1, 'other'), (99, 'other');
    CREATE TABLE notes (id int PRIMARY KEY, owner text);";

/// Copies another database of the same server to the lake.
async fn copy_other_database(pipeline: &Pipeline, name: &str) {
    pipeline.source.run("CREATE DATABASE other");
    pipeline.source.run_in("other", OTHER_TABLES);

    let url = format!("postgres://postgres@127.0.0.1:{}/other", pipeline.source.port);
    let command = [copy_command(), &url, &pipeline.lake.url(), "--name", name, "--yes", FREQUENT_COMMITS];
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

    let plan = copy.run(&[copy_command(), &pipeline.source_url(), &lake.url(), "--name=copy", "--take-over=*"]).await;
    plan.expect(3, &["whose sink is other-sink: public.notes, public.orders"]);

    // The plan cannot know the tables that join a copy later.
    pipeline.replicate(&["--tables=leads"]).await;
    copy.send("PATCH", &format!("{SOURCE}/config"), json!({ "table.include.list": null })).await;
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
async fn table_of_an_ended_copy_of_another_database_fails_the_plan_until_it_is_dropped() {
    let pipeline = Pipeline::new(&[ORDERS]).await;

    copy_other_database(&pipeline, "copy").await;
    pipeline.copy.run(&["delete", "copy", "--yes", "--drop-resources"]).await.expect(0, &[]);
    let before = pipeline.metadata("orders");

    let plan = pipeline.copy.run(&[copy_command(), &pipeline.source_url(), &pipeline.lake.url(), "--name=copy"]).await;
    plan.expect(3, &["--take-over public.orders", "To merge the rows"]);
    assert_eq!(pipeline.metadata("orders"), before);

    pipeline.lake.execute("DROP TABLE orders; DROP TABLE notes").unwrap();
    pipeline.replicate(&[]).await;
    pipeline.await_equal().await;
}

/// Copies the orders under another name, ends that copy, and then replaces an order in the source.
async fn pipeline_after_an_ended_copy() -> Pipeline {
    let pipeline = Pipeline::new(&[ORDERS]).await;
    let Pipeline { copy, lake, .. } = &pipeline;

    let command = [copy_command(), &pipeline.source_url(), &lake.url(), "--name=first", "--yes", FREQUENT_COMMITS];
    copy.run(&command).await.expect(0, &["has caught up"]);
    copy.run(&["delete", "first", "--yes", "--drop-resources"]).await.expect(0, &[]);

    pipeline.source.run("UPDATE orders SET id = 100 WHERE id = 1");
    pipeline
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn handover_replaces_the_rows_of_a_copy_of_the_same_table() {
    let pipeline = pipeline_after_an_ended_copy().await;

    let plan = pipeline.copy.run(&["copy", &pipeline.source_url(), &pipeline.lake.url(), "--name=copy"]).await;
    plan.expect(3, &["has not written: public.orders"]);

    pipeline.replicate(&["--take-over=orders"]).await;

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
async fn sink_with_another_name_waits_until_it_may_take_over_the_tables_of_its_topics() {
    let pipeline = Pipeline::new(&[ORDERS, VISITS]).await;
    pipeline.replicate(&[]).await;
    pipeline.await_equal().await;

    let mut config = pipeline.copy.get(&format!("{SINK}/config")).await;
    config["name"] = "renamed".into();
    pipeline.copy.worker.call_ok("DELETE", SINK).await;
    pipeline.copy.send("PUT", "/connectors/renamed/config", config).await;

    pipeline.source.run("UPDATE orders SET note = 'changed' WHERE id = 1");

    let waits = async || pipeline.copy.get("/connectors/renamed/tables").await.to_string().contains(TAKE_OVER);
    assert!(pipeline.copy.reaches(waits).await);

    pipeline.copy.send("PATCH", "/connectors/renamed/config", json!({ TAKE_OVER: "orders,visits" })).await;
    assert!(pipeline.copy.reaches(async || pipeline.compare().is_ok()).await);
}

/// Creates a copy in a new cluster.
async fn start_copy(source_url: &str, lake: &Lake, options: &[&str]) -> CopyWorker {
    let copy = CopyWorker::launch("public", "");
    copy.worker.ready().await;

    copy.create_copy(source_url, &lake.url(), &[&[FREQUENT_COMMITS], options].concat()).await;
    copy
}

async fn waits_for_handover(copy: &CopyWorker) -> bool {
    copy.reaches(async || copy.get(&format!("{SINK}/tables")).await.to_string().contains("another database or server"))
        .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn copy_of_another_server_with_the_same_names_leaves_the_table_untouched() {
    let production = Pipeline::copied(&[ORDERS]).await;
    let position = || production.metadata("orders")["properties"].to_string();

    let server = dedicated_postgres();
    server.run(OTHER_TABLES);

    let url = format!("postgres://postgres@127.0.0.1:{}/postgres", server.port);
    let staging = start_copy(&url, &production.lake, &["--tables=orders"]).await;
    assert!(waits_for_handover(&staging).await);

    // Moving the offsets empties the state in a sink's own positions.
    production.copy.run(&["stop", "copy-sink"]).await.expect(0, &[]);
    let before = position();

    staging.run(&["offsets", "copy-sink", "--to", "latest", "--yes"]).await.expect(0, &[]);
    assert_eq!(position(), before);

    production.copy.run(&["offsets", "copy-sink", "--to", "latest", "--yes"]).await.expect(0, &[]);
    let emptied = position();
    assert_ne!(emptied, before);

    server.run("UPDATE orders SET owner = 'changed'");
    staging.run(&["restart", "copy-sink"]).await.expect(0, &[]);
    assert!(waits_for_handover(&staging).await);

    assert_eq!(position(), emptied);
    production.compare().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn copy_continues_its_table_after_it_loses_both_its_store_and_its_primary() {
    let Pipeline { mut copy, source, lake } = Pipeline::copied(&[ORDERS]).await;
    let standby = source.start_standby(source.port);

    copy.worker.kill().await;
    standby.run("SELECT pg_promote()");
    drop(source);
    standby.run("DELETE FROM orders WHERE id < 3");

    let url = format!("postgres://postgres@127.0.0.1:{}/postgres", standby.port);
    let copy = start_copy(&url, &lake, &[]).await;

    Pipeline { copy, source: standby, lake }.await_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn mysql_servers_with_the_same_server_id_are_told_apart() {
    let lake = Lake::create();
    let servers = ["production", "staging"].map(|note| {
        let server = logging_server(&[]);
        server.run("CREATE USER copier@'%' IDENTIFIED BY 'secret'; GRANT ALL ON *.* TO copier@'%'");
        server.run("CREATE DATABASE shop; CREATE TABLE shop.orders (id int PRIMARY KEY, note varchar(20))");
        server.run(&format!("INSERT INTO shop.orders VALUES (1, '{note}'), (2, '{note}')"));
        server
    });

    let urls = servers.each_ref().map(|server| format!("mysql://copier:secret@127.0.0.1:{}/shop", server.port));
    let options = ["--target-schema=public"];
    let has_rows = |rows: &str| lake.execute("SELECT * FROM orders ORDER BY id").is_ok_and(|found| found == rows);

    let mut production = start_copy(&urls[0], &lake, &options).await;
    assert!(production.reaches(async || has_rows("1|production\n2|production")).await);
    production.worker.kill().await;

    let staging = start_copy(&urls[1], &lake, &options).await;
    assert!(waits_for_handover(&staging).await);

    // The first copy has lost its store.
    servers[0].run("DELETE FROM shop.orders WHERE id = 1");
    let production = start_copy(&urls[0], &lake, &options).await;
    assert!(production.reaches(async || has_rows("2|production")).await);
}
