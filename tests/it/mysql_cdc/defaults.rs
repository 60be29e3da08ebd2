//! Tests that hiding fails closed.

use serde_json::{Value, json};

use super::fixture::Pipeline;

/// Waits for an event with this row, and checks that no event of the table has a secret.
pub(super) async fn await_row(pipeline: &Pipeline, table: &str, row: Value) {
    let has_row = async || {
        let events = pipeline.copy.events(table, 0).await;
        assert!(!json!(events).to_string().contains("secret"), "{events:?}");

        events.iter().any(|event| event["payload"]["after"] == row)
    };

    assert!(pipeline.copy.reaches(has_row).await, "{table}: {row}");
}

#[tokio::test(flavor = "multi_thread")]
async fn hidden_values_leave_neither_through_generated_columns_nor_through_a_mistyped_rule() {
    let pipeline = Pipeline::new(&[]).await;
    pipeline.shop.run(
        "CREATE TABLE t (id int PRIMARY KEY, ssn text, a text AS (lower(ssn)) STORED, twice int AS (id * 2) STORED);
         INSERT INTO t (id, ssn) VALUES (1, 'secret')",
    );

    pipeline.create_source(&[("column.exclude.list", "shop.t.ssn,shop.later.ssn")]).await;
    await_row(&pipeline, "t", json!({"id": 1, "twice": 2})).await;

    pipeline.shop.run(
        "CREATE TABLE later (id int PRIMARY KEY, snn text); INSERT INTO later VALUES (1, 'secret');
         ALTER TABLE t ADD b text AS (concat(a, '!')) STORED; INSERT INTO t (id, ssn) VALUES (2, 'secret')",
    );
    await_row(&pipeline, "t", json!({"id": 2, "twice": 4})).await;

    let copy = &pipeline.copy;
    let is_named =
        async || copy.get("/connectors/copy-source/health").await.to_string().contains("shop.later is held back");
    assert!(copy.reaches(is_named).await);

    pipeline.shop.run("ALTER TABLE later CHANGE snn ssn text");
    await_row(&pipeline, "later", json!({"id": 1})).await;
}
