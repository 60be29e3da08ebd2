//! Tests for the list of tables, their marks, and the topics of empty tables.

use std::time::Duration;

use connect_api::{
    Difference, MarkCause, Props, Result, SourceRecord, SourceTask, SourceTaskContext, TableReporter, TableState,
    TableStatus, async_trait,
};
use connect_basic::file_source::FileStreamSourceConnector;
use connect_node::plugins::{InstalledPlugin, Registry};
use serde_json::{Value, json};

use crate::support::node::{Setup, TestNode, let_time_pass};

const MARKED: &str = "public.größe \"1.5\"";
const SOURCE: [(&str, &str); 4] =
    [("connector.class", "test.Tables"), ("file", "/none"), ("topic", "t"), ("db.password", "hunter2-planted")];

/// Reports 1,000 empty tables, and marks another one in its very first run.
#[derive(Default)]
struct TablesTask(TableReporter);

#[async_trait]
impl SourceTask for TablesTask {
    async fn initialize(&mut self, context: SourceTaskContext) -> Result<()> {
        self.0 = context.health().tables();
        Ok(())
    }

    async fn start(&mut self, _: Props) -> Result<()> {
        if self.0.memos().await?.is_empty() {
            self.0.mark_with_cause(
                MARKED,
                Difference::ExtraRows,
                MarkCause::EarlierRows,
                "truncated by hunter2-planted",
            );
            self.0.set_memo(MARKED, Some("seen".to_owned()));
            self.0.flush().await?;
        }

        for number in 0..1000 {
            let status = TableStatus::new(TableState::Streaming).with_topic(format!("shop.t{number}"));
            self.0.set(&format!("public.t{number}"), status);
        }

        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let_time_pass(Duration::from_millis(50)).await;
        Ok(Vec::new())
    }

    async fn stop(&mut self) -> Result<()> {
        Ok(())
    }
}

async fn start(setup: &Setup) -> TestNode {
    let plugin = InstalledPlugin::source(
        "test.Tables",
        || Ok(Box::<FileStreamSourceConnector>::default()),
        "test.TablesTask",
        || Ok(Box::<TablesTask>::default()),
    );

    let node = setup.launch_with(Registry::built_in().with_installed([plugin]));
    node.ready().await;
    node
}

async fn get(node: &TestNode, path: &str) -> Value {
    node.get(&format!("/connectors/{path}")).await.body.json().clone()
}

async fn wait_for_tables(node: &TestNode, count: usize) {
    let has_count = async || get(node, "shop/tables").await["tables"].as_array().map(Vec::len) == Some(count);

    node.until(&format!("{count} tables are listed"), has_count).await;
}

async fn check_marks(setup: Setup) {
    let first = start(&setup).await;
    first.create("shop", &SOURCE).await;
    first.wait_until_running("shop", 1).await;

    let node = start(&setup).await;
    wait_for_tables(&node, 1001).await;
    node.until("it is at risk", async || get(&node, "shop/health").await["summary"]["health"] == "at_risk").await;
    assert_eq!(get(&node, "shop/offsets").await, json!({"offsets": []}));

    let marked = async || get(&node, "shop/history?action=marked").await["entries"][0]["summary"].clone();
    node.until("the history has the mark", async || marked().await.is_string()).await;
    assert_eq!(marked().await, format!("marked {MARKED}: truncated by [hidden]"));

    node.change_state("shop", "stop").await;
    first.stop().await;
    wait_for_tables(&node, 1).await;
    let is_reset = async || node.call("DELETE", "/connectors/shop/offsets", None).await.status == 200;
    node.until("the offsets are reset", is_reset).await;

    let health = get(&node, "shop/health").await;
    assert!(health["summary"]["conditions"][0]["message"].as_str().unwrap().contains(MARKED), "{health}");
    assert!(!format!("{health} {}", get(&node, "shop/tables").await).contains("hunter2"));
    assert_eq!(get(&node, "shop/tables").await["tables"][0]["marks"][0]["cause"], "earlier_rows");

    let dismiss =
        async |body: Value| node.call("POST", "/connectors/shop/tables/dismiss", Some(body.to_string())).await;
    assert_eq!(dismiss(json!({})).await.status, 400);
    assert_eq!(dismiss(json!({"tables": [MARKED, "other"]})).await.body.json()["dismissed"], json!([MARKED]));
    assert!(get(&node, "shop/history").await.to_string().contains("marks_dismissed"));

    // The memo keeps the task from marking the table again.
    node.change_state("shop", "resume").await;
    wait_for_tables(&node, 1000).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mark_outlives_its_worker_and_an_offset_reset_until_it_is_dismissed() {
    check_marks(Setup::memory().with("cluster.secret", "lets the workers query each other")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_setting_neither_hides_marks_nor_stops_a_connector() {
    let node = start(&Setup::memory()).await;
    node.create("shop", &[&SOURCE[..], &[("health.marks.enable", "false")]].concat()).await;
    node.wait_until_running("shop", 1).await;
    wait_for_tables(&node, 1001).await;

    let is_reported = async || get(&node, "shop/health").await["summary"]["health"] == "at_risk";
    node.until("the marks affect the health", is_reported).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: repeats a test on Kafka"]
async fn marks_are_stored_on_kafka_with_exactly_once() {
    check_marks(Setup::kafka().await.with("exactly.once.source.support", "enabled")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: topics are announced every five seconds"]
async fn sink_misses_the_topic_of_an_empty_table_only_without_its_source() {
    let node = start(&Setup::memory().with("task.stall.report.ms", 1000)).await;
    for (name, topics) in [("listed", ("topics", "shop.t1,shop.typo")), ("pattern", ("topics.regex", "shop.*"))] {
        node.create(name, &[("connector.class", "FileStreamSink"), topics]).await;
    }

    let stall = async |name: &str| node.state(name, Some(0)).await["stall"].to_string();
    node.until("the pattern is reported", async || stall("pattern").await.contains("no topic matches")).await;

    node.create("shop", &SOURCE).await;
    node.until("only the typo is reported", async || stall("listed").await.contains("named shop.typo,")).await;
    node.until("the pattern is accepted", async || stall("pattern").await == "null").await;

    node.delete("shop").await;
    node.until("the pattern is reported again", async || stall("pattern").await.contains("no topic matches")).await;
    node.stop().await;
}
