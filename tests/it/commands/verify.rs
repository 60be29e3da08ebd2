//! Tests `verify`.

#[cfg(feature = "slow-tests")]
mod access;
#[cfg(feature = "slow-tests")]
mod background;
#[cfg(feature = "slow-tests")]
mod exact;
mod generated;
mod marks;
#[cfg(feature = "slow-tests")]
mod pgbench;
#[cfg(feature = "slow-tests")]
mod values;

use serde_json::{Value, json};

use super::{Finished, run};
use crate::support::copy_worker::copy_command;
use crate::support::node::{Setup, until};
use crate::support::postgres::{Postgres, postgres};
use crate::support::unique;

/// A new database on a PostgreSQL server.
pub(super) struct Database<'a> {
    pub server: &'a Postgres,
    pub name: String,
}

impl<'a> Database<'a> {
    pub fn create(server: &'a Postgres, statements: &str) -> Self {
        let name = unique("verify").replace('-', "_");

        server.run(&format!("CREATE DATABASE {name}"));
        server.run_in(&name, statements);
        Database { server, name }
    }

    pub fn run(&self, statements: &str) -> String {
        self.server.run_in(&self.name, statements)
    }

    pub fn url(&self) -> String {
        format!("postgres://postgres:hunter2@127.0.0.1:{}/{}", self.server.port, self.name)
    }

    /// Creates `shop-source` and `shop-sink`, and waits until the source has tables.
    async fn replicate(&self, url: &str, target: &str, options: &[&str]) {
        let discovery = "--sink-setting=consumer.override.metadata.max.age.ms=200";
        let arguments = [copy_command(), &self.url(), target, "--name=shop", "--yes", "--wait=0", discovery];

        run(url, &[&arguments[..], options].concat()).await.expect(0, &[]);
        await_tables(url).await;
    }
}

async fn await_tables(url: &str) {
    until("the source has tables", async || run(url, &["tables", "shop-source"]).await.shows(0, &["public."])).await;
}

async fn verify(url: &str, options: &[&str]) -> Finished {
    run(url, &[&["verify", "shop-sink"], options].concat()).await
}

async fn delete_connectors(url: &str) {
    run(url, &["delete", "shop-*", "--yes", "--drop-resources"]).await.expect(0, &[]);
}

/// Returns the numbers of missing, extra and changed rows of each table that is not equal.
fn differences(result: &Value) -> Value {
    let tables = result["tables"].as_array().unwrap().iter().filter(|table| table["outcome"] != "equal");

    tables.map(|it| (it["name"].as_str().unwrap(), json!([it["missing"], it["extra"], it["changed"]]))).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn planted_rows_are_found_and_repaired_without_a_commit_interval() {
    let source = Database::create(
        postgres(),
        "CREATE TABLE orders (shop text, id int, total numeric, PRIMARY KEY (id, shop)); \
         INSERT INTO orders SELECT 'o''\\', n, 19.90 FROM generate_series(1, 5) n",
    );
    let node = Setup::memory().with("offset.flush.interval.ms", 3_600_000).start().await;
    let url = &node.url;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("copy.db");

    source.replicate(url, &format!("sqlite:{}", file.display()), &[]).await;
    node.wait_until_running("shop-sink", 1).await;
    verify(url, &[]).await.expect(0, &["The copy of 1 table is equal."]);
    verify(url, &["typo"]).await.expect(1, &["no table named typo"]);
    run(url, &["verify", "shop-source"]).await.expect(1, &["not a built-in JDBC sink"]);

    let copy = rusqlite::Connection::open(&file).unwrap();
    copy.execute_batch("UPDATE orders SET id = 9 WHERE id = 1; UPDATE orders SET total = 20 WHERE id = 2").unwrap();

    let repair = verify(url, &["orders", "--repair", "--json"]).await;
    let result = repair.expect(0, &["extra: id=9, shop=o'", "Columns that differ: total"]).json();
    assert_eq!(differences(&json!({"tables": result["before_repair"]})), json!({"public.orders": [1, 1, 1]}));
    run(url, &["tables", "shop-sink"]).await.expect(0, &["equal"]);

    let sum = copy.query_row("SELECT sum(id) FROM orders WHERE total + 0 = 19.9", [], |row| row.get::<_, i64>(0));
    assert_eq!(sum.unwrap(), 15);

    delete_connectors(url).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn table_that_was_just_created_is_compared() {
    let source = Database::create(postgres(), "CREATE TABLE t0 (id int PRIMARY KEY); INSERT INTO t0 VALUES (1)");
    let target = Database::create(postgres(), "SELECT");

    let node = Setup::memory().start().await;
    source.replicate(&node.url, &target.url(), &[]).await;
    node.wait_until_running("shop-sink", 1).await;

    for number in 1..4 {
        source.run(&format!("CREATE TABLE t{number} (id int PRIMARY KEY); INSERT INTO t{number} VALUES (1)"));
        verify(&node.url, &[]).await.expect(0, &[&format!("The copy of {} tables is equal", number + 1)]);
    }
    delete_connectors(&node.url).await;
}
