//! Tests a source that continues from an offset of Debezium's connector.

use serde_json::{Value, json};

use super::fixture::{Pipeline, Shop};
use crate::support::copy_worker::SOURCE;
use crate::support::mariadb::is_mysql;

/// Debezium's types for the key.
const SAME_KEYS: &[(&str, &str)] = &[("bigint.unsigned.handling.mode", "long"), ("tinyint.handling.mode", "int8")];

/// Returns the offset that Debezium stores after the first row of the last transaction's second statement.
fn offset_in_last_transaction(shop: &Shop) -> Value {
    let status = shop.run(if is_mysql() { "SHOW BINARY LOG STATUS" } else { "SHOW MASTER STATUS" });
    let file = status.split('\t').next().unwrap();

    let events = shop.run(&format!("SHOW BINLOG EVENTS IN '{file}'"));
    let begin = events.lines().rfind(|event| event.contains("\tBEGIN")).unwrap();
    let position: u64 = begin.split('\t').nth(1).unwrap().parse().unwrap();

    json!({ "ts_sec": 1_700_000_000, "file": file, "pos": position, "event": 4, "row": 1, "server_id": 1 })
}

async fn await_ids(pipeline: &Pipeline, expected: &str) -> Vec<Value> {
    let count = expected.split(' ').count() as u64;
    assert!(pipeline.copy.reaches(async || pipeline.copy.topic_end("t").await >= count).await);

    let events = pipeline.copy.events("t", 0).await;
    let numbers: Vec<String> = events.iter().map(|event| event["payload"]["after"]["n"].to_string()).collect();
    assert_eq!(numbers.join(" "), expected);
    events
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn source_continues_inside_a_transaction_and_warns_of_other_keys() {
    let mut pipeline = Pipeline::new(&[]).await;
    let insert = |numbers: &[u32]| {
        let rows: Vec<String> = numbers.iter().map(|number| format!("({number}, {number})")).collect();
        format!("INSERT INTO t VALUES {}", rows.join(", "))
    };

    pipeline
        .shop
        .run(&format!("CREATE TABLE t (id bigint unsigned, n tinyint, PRIMARY KEY (id, n)); {}", insert(&[1])));
    pipeline.shop.run(&format!("BEGIN; {}; {}; {}; COMMIT", insert(&[2, 3]), insert(&[4, 5]), insert(&[6])));
    let offset = offset_in_last_transaction(&pipeline.shop);
    pipeline.shop.run(&insert(&[7]));

    // A source without a server stores neither an offset nor anything about tables.
    let copy = &pipeline.copy;
    pipeline.create_source(&[("database.port", "1")]).await;
    copy.run(&["stop", "copy-source"]).await.expect(0, &[]);

    let offsets = json!({ "offsets": [{ "partition": { "server": "copy" }, "offset": offset }] });
    copy.send("PATCH", &format!("{SOURCE}/offsets"), offsets).await;
    pipeline.create_source(&[]).await;
    copy.run(&["resume", "copy-source"]).await.expect(0, &[]);
    await_ids(&pipeline, "5 6 7").await;

    // The warning outlasts Debezium's offset.
    pipeline.copy.worker.terminate().await;
    pipeline.copy.start_worker().await;

    let copy = &pipeline.copy;
    let health = async || copy.get(&format!("{SOURCE}/health")).await.to_string();
    for (setting, mode) in SAME_KEYS {
        assert!(copy.reaches(async || health().await.contains(&format!("{setting}={mode}"))).await);
    }

    pipeline.create_source(SAME_KEYS).await;
    assert!(copy.reaches(async || copy.is_only_streaming().await && copy.problem().await.is_none()).await);

    pipeline.shop.run("INSERT INTO t VALUES (18446744073709551615, -128)");
    let events = await_ids(&pipeline, "5 6 7 -128").await;
    let fields = &events[3]["schema"]["fields"][1]["fields"];
    assert_eq!(json!([fields[0]["type"], fields[1]["type"]]), json!(["int64", "int8"]));
    assert_eq!(events[3]["payload"]["after"]["id"], -1);
}
