//! Tests the truncations that a source sends by default.

use serde_json::json;

use super::defaults::await_row;
use super::fixture::Pipeline;

#[tokio::test(flavor = "multi_thread")]
async fn truncation_is_sent_unless_its_topic_is_compacted() {
    let pipeline = Pipeline::new(&[]).await;
    pipeline.shop.run("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE compacted LIKE t; INSERT INTO t VALUES (1)");

    let settings = [
        ("topic.creation.default.partitions", "1"),
        ("topic.creation.default.replication.factor", "1"),
        ("topic.creation.groups", "keyed"),
        ("topic.creation.keyed.include", ".*compacted"),
        ("topic.creation.keyed.cleanup.policy", "compact"),
    ];
    pipeline.create_source(&settings).await;
    await_row(&pipeline, "t", json!({"id": 1})).await;

    pipeline.shop.run("INSERT INTO compacted VALUES (1)");
    await_row(&pipeline, "compacted", json!({"id": 1})).await;

    pipeline.shop.run("TRUNCATE t; TRUNCATE compacted; INSERT INTO compacted VALUES (2)");
    await_row(&pipeline, "compacted", json!({"id": 2})).await;
    assert!(pipeline.copy.reaches(async || pipeline.copy.topic_end("t").await >= 2).await);
    assert_eq!(pipeline.copy.events("t", 0).await[1]["payload"]["op"], "t");

    let copy = &pipeline.copy;
    let is_marked = async || copy.get("/connectors/copy-source/tables").await.to_string().contains("is compacted");
    assert!(copy.reaches(is_marked).await);
}
