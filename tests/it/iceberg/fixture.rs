//! Provides a copy from PostgreSQL to Iceberg tables in a directory.

use serde_json::Value;

use crate::support::copy_worker::{CopyWorker, SINK};
use crate::support::lake::{FREQUENT_COMMITS, Lake};
use crate::support::postgres::{Postgres, dedicated_postgres};
use crate::support::random_changes::{Verdict, compare_table};

pub const ORDERS: &str = "
    CREATE TABLE orders (id int PRIMARY KEY, note text);
    INSERT INTO orders SELECT generate_series(1, 9), 'new';";

/// Has no key, so a change that is applied twice shows.
pub const VISITS: &str = "
    CREATE TABLE visits (page int, note text);
    ALTER TABLE visits REPLICA IDENTITY FULL;
    INSERT INTO visits SELECT n % 3, 'new' FROM generate_series(1, 30) n;";

pub struct Pipeline {
    pub copy: CopyWorker,
    pub source: Postgres,
    pub lake: Lake,
}

impl Pipeline {
    /// Starts a worker and a server, and runs the statements on it.
    pub async fn new(statements: &[&str]) -> Pipeline {
        let copy = CopyWorker::launch("public", "");
        let lake = Lake::create();

        let source = dedicated_postgres();
        source.run(&statements.concat());

        copy.worker.ready().await;
        Pipeline { copy, source, lake }
    }

    /// Also creates a copy, and waits for its rows.
    pub async fn copied(statements: &[&str]) -> Pipeline {
        let pipeline = Pipeline::new(statements).await;

        pipeline.replicate(&[]).await;
        pipeline.await_equal().await;
        pipeline
    }

    pub fn source_url(&self) -> String {
        format!("postgres://postgres@127.0.0.1:{}/postgres", self.source.port)
    }

    /// Creates a copy that commits frequently, without waiting for its rows.
    pub async fn replicate(&self, options: &[&str]) {
        let options = [&[FREQUENT_COMMITS], options].concat();

        self.copy.create_copy(&self.source_url(), &self.lake.url(), &options).await;
    }

    /// Checks that both sides have the same tables, columns and rows.
    pub fn compare(&self) -> Verdict {
        let [source, target] = self.lake.lines_of_copy(&self.source, "postgres", true)?;

        compare_table("", &source, &target)
    }

    /// Waits until the copy is equal and healthy.
    pub async fn await_equal(&self) {
        let is_settled = async || self.copy.is_healthy().await && self.compare().is_ok();

        assert!(self.copy.reaches(is_settled).await, "the copy did not settle; its comparison: {:?}", self.compare());
    }

    /// Waits until a query of the target returns `expected`.
    pub async fn await_target(&self, query: &str, expected: &str) {
        let is_expected = async || self.lake.execute(query).is_ok_and(|rows| rows == expected);

        assert!(self.copy.reaches(is_expected).await, "{query}: {:?} is not {expected:?}", self.lake.execute(query));
    }

    /// Waits until the sink's health names a table, and the table's status contains `reason`.
    pub async fn await_report(&self, table: &str, reason: &str) {
        let is_reported = async || {
            let is_named = self.copy.sink_problem().await.is_some_and(|problem| problem.to_string().contains(table));

            is_named && self.status(table).await.to_string().contains(reason)
        };

        assert!(self.copy.reaches(is_reported).await, "the sink does not report {reason:?} for {table}");
    }

    /// Counts the rows that the source has sent in all copies of a table. An unexpected copy could hide a fault.
    pub async fn copied_rows(&self, table: &str) -> usize {
        let events = self.copy.events(table, 0).await;

        events.iter().filter(|event| event["payload"]["op"] == "r").count()
    }

    /// Returns the current metadata of a table.
    pub fn metadata(&self, table: &str) -> Value {
        let directory = self.lake.path.join("public").join(table).join("metadata");
        let version = std::fs::read_to_string(directory.join("version-hint.text")).unwrap();

        serde_json::from_slice(&std::fs::read(directory.join(format!("v{version}.metadata.json"))).unwrap()).unwrap()
    }

    /// Returns a table's entry in the sink's list, or null.
    pub async fn status(&self, table: &str) -> Value {
        let list = self.copy.get(&format!("{SINK}/tables")).await;
        let mut entries = list["tables"].as_array().into_iter().flatten();

        entries.find(|entry| entry["name"] == format!("public.{table}")).cloned().unwrap_or_default()
    }
}
