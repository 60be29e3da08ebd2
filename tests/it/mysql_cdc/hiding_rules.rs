//! Tests that the worker rejects a rule which would hide nothing.

use serde_json::json;

use super::fixture::Pipeline;

#[tokio::test(flavor = "multi_thread")]
async fn new_rule_without_a_match_is_rejected_and_an_old_one_may_outlive_its_column() {
    let pipeline = Pipeline::new(&[]).await;
    pipeline.shop.run("CREATE TABLE t (id int PRIMARY KEY, ssn text, pin text)");
    pipeline.create_source(&[("column.exclude.list", "shop.t.ssn,shop.later.ssn")]).await;
    pipeline.shop.run("ALTER TABLE t DROP ssn");

    for (list, status) in [("shop.t.ssn,shop.t.pni", 400), ("shop.t.ssn,t.pin", 400), ("shop.t.ssn,shop.t.pin", 200)] {
        let change = json!({"column.exclude.list": list});
        let reply = pipeline.copy.worker.call("PATCH", "/connectors/copy-source/config", Some(&change)).await.unwrap();

        assert_eq!(reply.status, status, "{list}: {}", reply.body.json());
    }
}
