//! Tests that two sources do not share a slot by accident.

use serde_json::json;

use crate::scenarios::client::call_with_retry;
use crate::support::node::Setup;

#[tokio::test(flavor = "multi_thread")]
async fn second_source_cannot_have_the_default_slot_of_the_same_server() {
    let node = Setup::memory().start().await;
    let create = async |name: &str, port: &str, slot: Option<&str>| {
        let mut config = json!({
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            "database.hostname": "127.0.0.1",
            "database.port": port,
            "database.user": "app",
            "database.dbname": name,
            "topic.prefix": name,
        });
        if let Some(slot) = slot {
            config["slot.name"] = slot.into();
        }

        let request = json!({ "name": name, "config": config, "initial_state": "STOPPED" });
        call_with_retry(&node.url, "POST", "/connectors", Some(&request)).await.status
    };

    assert_eq!(create("first", "1", None).await, 201);
    assert_eq!(create("second", "1", None).await, 400);
    assert_eq!(create("elsewhere", "2", None).await, 201);
    assert_eq!(create("successor", "1", Some("debezium")).await, 201);
}
