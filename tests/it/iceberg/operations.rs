//! Tests what the worker checks and rejects for an Iceberg target.

use serde_json::json;

use super::fixture::{ORDERS, Pipeline};
use crate::support::copy_worker::{SINK, copy_command};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn plan_names_shared_tables_and_unsupported_operations_are_rejected() {
    let pipeline = Pipeline::new(&[ORDERS, "CREATE SCHEMA eu; CREATE TABLE eu.orders (id int PRIMARY KEY)"]).await;
    let Pipeline { copy, lake, .. } = &pipeline;

    pipeline.replicate(&["--tables=orders", "--sink-setting=errors.deadletterqueue.topic.name=dead"]).await;
    pipeline.await_target("SELECT count(*) FROM orders", "9").await;

    let empty = crate::support::lake::Lake::create();
    for (lake, option, expected) in [
        (lake, "--yes", "whose sink is copy-sink: public.orders"),
        (lake, "--target-schema=raw", "several source tables would be written to raw.orders"),
        (&empty, "--prepare-schema", "the source and the target must both be PostgreSQL"),
    ] {
        let output = copy.run(&[copy_command(), &pipeline.source_url(), &lake.url(), "--name=other", option]).await;

        assert!(format!("{output:?}").contains(expected), "{output:?}");
    }

    for (path, expected) in [
        ("/replications/copy/promotion?dryRun=true", "cannot be promoted"),
        (&format!("{SINK}/dead-letters/replay"), "copy their tables again"),
    ] {
        let reply = copy.worker.call("POST", path, Some(&json!({}))).await.unwrap();

        assert!(reply.status == 400 && reply.body.json().to_string().contains(expected), "{reply:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn copy_ends_while_its_catalog_does_not_respond() {
    let pipeline = Pipeline::copied(&[ORDERS]).await;
    let copy = &pipeline.copy;

    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let uri = format!("http://{}", silent.local_addr().unwrap());

    copy.send("PATCH", &format!("{SINK}/config"), json!({"iceberg.catalog.type": "rest", "iceberg.catalog.uri": uri}))
        .await;
    pipeline.source.run("DELETE FROM orders");
    let _request = silent.accept().await.unwrap();

    let reply = copy.worker.call("DELETE", "/replications/copy", None).await.unwrap();
    assert_eq!(copy.get("/connectors").await, json!([]), "{reply:?}");
    assert_eq!(pipeline.lake.execute("SELECT count(*) FROM orders").unwrap(), "9");
}
