//! Tests copies through a small REST catalog that rejects commits and renames tables.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::fixture::{ORDERS, Pipeline};
use super::publishing::Writes;
use super::renames::check_swap;
use crate::support::lake::FREQUENT_COMMITS;
use crate::support::object_stores::install;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/object-stores/catalog.py");

pub struct RestCatalog {
    python: Child,
    address: String,
    directory: TempDir,
}

impl RestCatalog {
    pub fn launch(pipeline: &Pipeline) -> RestCatalog {
        let directory = tempfile::tempdir().unwrap();
        let rules = directory.path().join("rules");
        fs::write(&rules, "{}").unwrap();

        let mut command = Command::new(install("pyiceberg").join("bin/python"));
        command.args(["-I", SCRIPT]).arg(&pipeline.lake.path).arg(rules);
        let mut python = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();

        let mut port = String::new();
        BufReader::new(python.stdout.as_mut().unwrap()).read_line(&mut port).unwrap();

        RestCatalog { python, address: format!("127.0.0.1:{}", port.trim()), directory }
    }

    pub fn url(&self, pipeline: &Pipeline) -> String {
        format!("iceberg:http://{}?warehouse={}", self.address, pipeline.lake.path.display())
    }

    /// Also creates a copy through it, and waits for its rows.
    async fn start(pipeline: &Pipeline, options: &[&str]) -> RestCatalog {
        let catalog = RestCatalog::launch(pipeline);

        let options = [&[FREQUENT_COMMITS], options].concat();
        pipeline.copy.create_copy(&pipeline.source_url(), &catalog.url(pipeline), &options).await;

        pipeline.await_equal().await;
        catalog
    }

    /// The script lists the rules.
    fn set_rules(&self, rules: Value) {
        let staged = self.directory.path().join("staged");

        fs::write(&staged, rules.to_string()).unwrap();
        fs::rename(staged, self.directory.path().join("rules")).unwrap();
    }

    /// Drops a table as another engine would.
    fn drop_table(&self, table: &str) {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        write!(stream, "DELETE /v1/namespaces/public/tables/{table}?purgeRequested=true HTTP/1.0\r\n\r\n").unwrap();

        let response = std::io::read_to_string(stream).unwrap();
        assert!(response.starts_with("HTTP/1.0 200"), "{response}");
    }

    /// Returns the status and the URL of each request.
    fn requests(&self) -> Vec<String> {
        let log = fs::read_to_string(self.directory.path().join("rules.requests")).unwrap();

        log.lines().map(str::to_owned).collect()
    }

    fn rejections(&self) -> usize {
        fs::read_to_string(self.directory.path().join("rules.rejections")).unwrap_or_default().lines().count()
    }
}

impl Drop for RestCatalog {
    fn drop(&mut self) {
        // This closes the script's input, which ends it.
        _ = self.python.wait();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn expiry_frees_a_table_whose_metadata_is_too_large() {
    let pipeline = Pipeline::new(&[ORDERS]).await;
    let age = "--sink-setting=iceberg.tables.auto-create-props.history.expire.max-snapshot-age-ms=15000";
    let catalog = RestCatalog::start(&pipeline, &[age]).await;

    catalog.set_rules(json!({"metadata_bytes_max": 8000}));
    let writes = Writes::start(&pipeline.source, "UPDATE orders SET note = random() WHERE id = 1;");
    pipeline.await_report("orders", "BadRequestException").await;
    drop(writes);

    pipeline.await_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn idle_table_is_checked_conditionally_and_returns_after_a_drop() {
    let pipeline = Pipeline::new(&[ORDERS]).await;
    let catalog = RestCatalog::start(&pipeline, &[]).await;

    let is_check = |request: &String| request == "304 /v1/namespaces/public/tables/orders?snapshots=refs";
    let only_checks = async || catalog.requests().iter().rev().take(2).all(is_check);
    assert!(pipeline.copy.reaches(only_checks).await, "{:?}", catalog.requests());

    let uuid = pipeline.metadata("orders")["table-uuid"].clone();
    catalog.drop_table("orders");

    pipeline.await_equal().await;
    assert_ne!(pipeline.metadata("orders")["table-uuid"], uuid);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn rejected_schema_change_is_written_once() {
    let pipeline = Pipeline::new(&[ORDERS]).await;
    let catalog = RestCatalog::start(&pipeline, &[]).await;
    let data_files = || pipeline.lake.path.join("public/orders/data").read_dir().unwrap().count();
    let before = data_files();

    catalog.set_rules(json!({"forbidden_column": "price"}));
    pipeline.source.run("ALTER TABLE orders ADD price int DEFAULT 7; INSERT INTO orders VALUES (0, 'late', 1)");

    assert!(pipeline.copy.reaches(async || catalog.rejections() >= 4).await);
    assert_eq!(data_files(), before + 1);

    catalog.set_rules(json!({}));
    pipeline.await_equal().await;
    assert_eq!(pipeline.copied_rows("orders").await, 9);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn renamed_table_keeps_its_history_unless_the_catalog_refuses() {
    let pipeline = Pipeline::new(&[ORDERS]).await;
    let catalog = RestCatalog::start(&pipeline, &[]).await;
    let uuid = pipeline.metadata("orders")["table-uuid"].clone();

    pipeline.source.run(
        "DELETE FROM orders WHERE id = 1; ALTER TABLE orders RENAME TO sales; UPDATE sales SET note = 'paid' WHERE id = 2",
    );
    pipeline.await_equal().await;

    assert_eq!(pipeline.metadata("sales")["table-uuid"], uuid);
    assert_eq!(pipeline.copied_rows("sales").await, 0);

    // The new table gets the location that the renamed one still has, and must not take its files along.
    pipeline.source.run(ORDERS);
    pipeline.await_equal().await;
    pipeline.source.run("DROP TABLE orders; DELETE FROM sales WHERE id = 3");
    pipeline.await_equal().await;

    pipeline.source.run("DELETE FROM sales WHERE id = 4");
    pipeline.await_equal().await;

    catalog.set_rules(json!({"can_rename": false}));
    pipeline.source.run("ALTER TABLE sales RENAME TO deals; DELETE FROM deals WHERE id = 5");
    pipeline.await_equal().await;

    assert_ne!(pipeline.metadata("deals")["table-uuid"], uuid);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn table_stays_readable_through_a_swap() {
    let pipeline = Pipeline::new(&[ORDERS]).await;
    let _catalog = RestCatalog::start(&pipeline, &[]).await;

    check_swap(&pipeline).await;
}
