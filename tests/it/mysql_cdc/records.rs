//! Tests the format of the events, and the rules that hide data.

use serde_json::{Value, json};

use super::defaults::await_row;
use super::fixture::Pipeline;
use crate::support::mariadb::is_mysql;

/// Waits for a table's first `count` records, including tombstones, and returns the events.
async fn await_events(pipeline: &Pipeline, table: &str, count: u64) -> Vec<Value> {
    assert!(pipeline.copy.reaches(async || pipeline.copy.topic_end(table).await >= count).await, "{table}");

    pipeline.copy.events(table, 0).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn source_alone_sends_debezium_envelopes() {
    let pipeline = Pipeline::new(&[]).await;
    pipeline.shop.run("CREATE TABLE `a-b` (id int PRIMARY KEY, `2nd` varchar(9)); INSERT INTO `a-b` VALUES (1, 'a')");

    let settings = [
        ("schema.name.adjustment.mode", "avro"),
        ("field.name.adjustment.mode", "avro"),
        ("column.propagate.source.type", ".*"),
    ];
    pipeline.create_source(&settings).await;
    await_events(&pipeline, "a-b", 1).await;

    pipeline.shop.run("BEGIN; UPDATE `a-b` SET `2nd` = 'b'; UPDATE `a-b` SET id = 2; DELETE FROM `a-b`; COMMIT");
    let events = await_events(&pipeline, "a-b", 7).await;

    let payloads = events.iter().map(|event| &event["payload"]);
    let changes: Value = payloads.map(|it| json!([it["op"], it["before"], it["after"], it["source"]["row"]])).collect();
    let row = |id, text| json!({"id": id, "_2nd": text});
    let expected = json!([
        ["r", null, row(1, "a"), 0],
        ["u", row(1, "a"), row(1, "b"), 0],
        ["d", row(1, "b"), null, 1],
        ["c", null, row(2, "b"), 1],
        ["d", row(2, "b"), null, 2],
    ]);
    assert_eq!(changes, expected);

    let connector = if is_mysql() { "mysql" } else { "mariadb" };
    let source = &events[1]["payload"]["source"];
    let fields = ["connector", "name", "db", "table", "snapshot", "server_id"].map(|field| &source[field]);
    assert_eq!(json!(fields), json!([connector, "copy", "shop", "a-b", "false", 1]));
    assert!(source["gtid"].is_string() && source["pos"].as_u64() > Some(4), "{source}");

    let schema = &events[1]["schema"];
    assert_eq!(schema["name"], "copy.shop.a_b.Envelope");
    assert_eq!(schema["fields"][2]["name"], format!("io.debezium.connector.{connector}.Source"));

    let parameters = &schema["fields"][1]["fields"][1]["parameters"];
    let parameters = ["type", "length", "name"].map(|name| &parameters[format!("__debezium.source.column.{name}")]);
    assert_eq!(parameters, ["VARCHAR", "9", "2nd"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn compact_envelopes_can_be_unwrapped() {
    let pipeline = Pipeline::new(&[]).await;
    pipeline.shop.run("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)");

    let settings = [
        ("compact.envelope", "true"),
        ("transforms", "unwrap"),
        ("transforms.unwrap.type", "io.debezium.transforms.ExtractNewRecordState"),
        ("transforms.unwrap.add.fields", "table"),
        ("transforms.unwrap.delete.tombstone.handling.mode", "rewrite"),
    ];
    pipeline.create_source(&settings).await;
    await_events(&pipeline, "t", 1).await;

    pipeline.shop.run("DELETE FROM t");
    let events = await_events(&pipeline, "t", 2).await;

    assert_eq!(events[0]["payload"], json!({"id": 1, "__table": "t", "__deleted": "false"}));
    assert_eq!(events[1]["payload"], json!({"id": 1, "__table": "t", "__deleted": "true"}));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn renames_expose_nothing_that_a_rule_hid() {
    let mut pipeline = Pipeline::new(&[]).await;
    pipeline.shop.run(
        "CREATE TABLE t (id int PRIMARY KEY, ssn text, pin text); INSERT INTO t VALUES (1, 'secret', 'secret');
         CREATE TABLE pay (id int PRIMARY KEY, v text); INSERT INTO pay VALUES (1, 'secret')",
    );

    let rules = [
        ("column.mask.with.3.chars", "shop.t.ssn"),
        ("column.exclude.list", "shop.t.pin"),
        ("table.exclude.list", "shop.pay"),
    ];
    pipeline.create_source(&rules).await;
    await_row(&pipeline, "t", json!({"id": 1, "ssn": "***"})).await;

    pipeline
        .shop
        .run("ALTER TABLE t CHANGE ssn tax text, ADD ssn text, ADD n int DEFAULT 5; RENAME TABLE pay TO wages");
    await_row(&pipeline, "t", json!({"id": 1, "tax": "***", "ssn": "***", "n": 5})).await;

    pipeline.copy.worker.kill().await;
    pipeline.shop.run(
        "CREATE TABLE _t_new LIKE t; ALTER TABLE _t_new RENAME COLUMN pin TO code; INSERT INTO _t_new SELECT * FROM t;
         RENAME TABLE t TO _t_old, _t_new TO t; DROP TABLE _t_old; UPDATE t SET n = 6;
         RENAME TABLE t TO u; INSERT INTO wages VALUES (2, 'secret')",
    );
    pipeline.copy.start_worker().await;

    for table in ["t", "u"] {
        await_row(&pipeline, table, json!({"id": 1, "tax": "***", "ssn": "***", "n": 6})).await;
    }

    // No statement tells which of the new columns is the hidden one.
    pipeline.shop.run(
        "CREATE TABLE _u_gho (id int PRIMARY KEY, a text, b text, code text);
         INSERT INTO _u_gho SELECT id, tax, 'open', code FROM u; RENAME TABLE u TO _u_del, _u_gho TO u",
    );
    await_row(&pipeline, "u", json!({"id": 1, "a": "***", "b": "***"})).await;

    let copy = &pipeline.copy;
    let is_named = async || {
        copy.get("/connectors/copy-source/health").await.to_string().contains("are hidden: shop.u.a, shop.u.b")
    };
    assert!(copy.reaches(is_named).await);

    pipeline.create_source(&[("column.mask.with.3.chars", "shop.u.a"), rules[1], rules[2]]).await;
    await_row(&pipeline, "u", json!({"id": 1, "a": "***", "b": "open"})).await;

    for table in ["pay", "wages", "_t_new", "_t_old", "_u_gho", "_u_del"] {
        assert_eq!(copy.topic_end(table).await, 0, "{table}");
    }
}
