//! Tests for the requests to copy tables again, with a source that needs no database.

use connect_api::{
    ConfigDef, ConnectError, Connector, ConnectorContext, Props, Remedy, Result, SourceConnector, SourceRecord,
    SourceTask, SourceTaskContext, TableReporter, TableState, TableStatus, async_trait,
};
use connect_node::plugins::{InstalledPlugin, Registry};
use serde_json::{Value, json};

use crate::support::node::{Setup, TestNode};

const TABLE: &str = "public.größe \"1.5\"";

struct CopyingConnector;

#[async_trait]
impl Connector for CopyingConnector {
    fn config(&self) -> ConfigDef {
        ConfigDef::new()
    }

    async fn start(&mut self, _: ConnectorContext, _: Props) -> Result<()> {
        Ok(())
    }

    async fn task_configs(&mut self, _: usize) -> Result<Vec<Props>> {
        Ok(vec![Props::new()])
    }

    async fn stop(&mut self) -> Result<()> {
        Ok(())
    }
}

impl SourceConnector for CopyingConnector {
    fn accepts_copy_requests(&self) -> bool {
        true
    }
}

/// Starts only with a request, and reports the number of its requests as copied rows.
#[derive(Default)]
struct CopyingTask {
    tables: TableReporter,
    copies: u64,
}

#[async_trait]
impl SourceTask for CopyingTask {
    async fn initialize(&mut self, context: SourceTaskContext) -> Result<()> {
        self.tables = context.health().tables();
        Ok(())
    }

    async fn start(&mut self, _: Props) -> Result<()> {
        if self.tables.copy_requests().await?.is_empty() {
            return Err(ConnectError::fatal("the position is lost").with_remedy(Remedy::CopyTables));
        }

        self.tables.set_memo(TABLE, Some("seen".to_owned()));
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        for request in self.tables.copy_requests().await? {
            self.copies += 1;
            self.tables.set(TABLE, TableStatus::new(TableState::Streaming).with_progress(self.copies, None));
            self.tables.finish_copy_request(&request.id);
        }

        Ok(Vec::new())
    }

    async fn stop(&mut self) -> Result<()> {
        Ok(())
    }
}

async fn start(setup: &Setup) -> TestNode {
    let plugin = InstalledPlugin::source(
        "test.Copying",
        || Ok(Box::new(CopyingConnector)),
        "test.CopyingTask",
        || Ok(Box::<CopyingTask>::default()),
    );

    let node = setup.launch_with(Registry::built_in().with_installed([plugin]));
    node.ready().await;
    node
}

async fn get(node: &TestNode, resource: &str) -> Value {
    node.get(&format!("/connectors/shop/{resource}")).await.body.json().clone()
}

async fn request(node: &TestNode, connector: &str, body: Value) -> Value {
    let path = format!("/connectors/{connector}/tables/copy");

    node.call("POST", &path, Some(body.to_string())).await.body.json().clone()
}

async fn wait_for_copies(node: &TestNode, count: u64) {
    let is_finished = async || {
        let table = &get(node, "tables").await["tables"][0];
        table["rows_done"] == count && table["copy_requested_ms"].is_null()
    };

    node.until("the requests are finished", is_finished).await;
}

async fn check_requests(setup: Setup) {
    let node = start(&setup).await;
    node.create("shop", &[("connector.class", "test.Copying")]).await;
    node.create("sink", &[("connector.class", "FileStreamSink"), ("topics", "t")]).await;
    node.wait_for_state("shop", Some(0), "FAILED").await;
    assert_eq!(get(&node, "health").await["problem"]["action"], "copy_tables");

    assert_eq!(request(&node, "shop", json!({})).await, json!({"tables": null, "waiting": null}));
    wait_for_copies(&node, 1).await;

    for (connector, body, status) in [
        ("shop", json!({"tables": []}), 400),
        ("shop", json!({"table": TABLE}), 400),
        ("shop", json!({"tables": [TABLE, "typo"]}), 400),
        ("sink", json!({}), 400),
        ("none", json!({}), 404),
    ] {
        assert_eq!(request(&node, connector, body.clone()).await["error_code"], status, "{connector} {body}");
    }

    assert_eq!(request(&node, "shop", json!({"tables": [TABLE, TABLE]})).await["tables"], json!([TABLE]));
    wait_for_copies(&node, 2).await;
    assert!(get(&node, "history").await.to_string().contains("copy_requested"));

    node.change_state("shop", "stop").await;
    node.until("the task has stopped", async || get(&node, "status").await["tasks"] == json!([])).await;
    assert!(request(&node, "shop", json!({"tables": [TABLE]})).await["waiting"].is_string());
    node.stop().await;

    let node = start(&setup).await;
    assert!(get(&node, "tables").await["tables"][0]["copy_requested_ms"].is_i64());

    node.change_state("shop", "resume").await;
    wait_for_copies(&node, 1).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_request_recovers_a_failed_source_and_outlives_its_worker() {
    check_requests(Setup::memory()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: repeats a test on Kafka"]
async fn copy_requests_are_stored_on_kafka_with_exactly_once() {
    check_requests(Setup::kafka().await.with("exactly.once.source.support", "enabled")).await;
}
