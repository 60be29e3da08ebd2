//! Tests for `schema.follow`. Each script sets up a source and changes it in steps. After each step, the target must
//! become equal and healthy with no action.

use std::time::Duration;

use tempfile::TempDir;
use tokio::process::Command;

use crate::support::copy_worker::copy_command;
use crate::support::mariadb::mariadb;
use crate::support::postgres::{Postgres, dedicated_postgres};
use crate::support::process::{Worker, binary, holds_within, sleep_for};
use crate::support::unique;

const TYPES: &str = include_str!("followed_schemas/types.sql");
const COLUMNS: &str = include_str!("followed_schemas/columns.sql");
const STRUCTURE: &str = include_str!("followed_schemas/structure.sql");
const DESCRIBE: &str = include_str!("followed_schemas/describe.sql");

const CONSTRAINTS: &str = "\
    SELECT conrelid::regclass::text, replace(pg_get_constraintdef(oid), ' NOT VALID', '') FROM pg_constraint \
    WHERE connamespace = 'public'::regnamespace ORDER BY 1, 2";

const TIMEOUT: Duration = Duration::from_secs(150);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct FollowingCopy {
    pub worker: Worker,
    pub postgres: Postgres,
    directory: TempDir,
}

impl FollowingCopy {
    pub async fn new(setup: &str) -> FollowingCopy {
        let directory = tempfile::tempdir().unwrap();
        let store = format!("embedded:{}/store", directory.path().display());

        let mut worker = Worker::new(&store, &[("offset.flush.interval.ms", "1000")]);
        worker.start();

        let postgres = dedicated_postgres();
        postgres.run("CREATE DATABASE source; CREATE DATABASE target");
        postgres.run_script("source", setup).unwrap();

        worker.ready().await;
        FollowingCopy { worker, postgres, directory }
    }

    pub fn url(&self, database: &str) -> String {
        format!("postgres://postgres@127.0.0.1:{}/{database}", self.postgres.port)
    }

    pub async fn replicate(&self, target: &str) {
        self.replicate_with(target, &[]).await;
    }

    pub async fn replicate_with(&self, target: &str, options: &[&str]) {
        let mut command = Command::new(binary());
        command.args([copy_command(), &self.url("source"), target, "--yes", "--wait=0s", "--name=copy"]).args(options);

        let output = command.args(["--url", self.worker.url()]).output().await.unwrap();
        assert_eq!(self.worker.get("/connectors/copy-sink").await.status, 200, "{output:?}");
    }

    async fn sink(&self, route: &str) -> serde_json::Value {
        self.worker.get(&format!("/connectors/copy-sink/{route}")).await.body.json().clone()
    }

    async fn await_healthy(&self, expected: &str, read_target: impl Fn() -> Result<String, String>) {
        let is_settled = async || {
            sleep_for(POLL_INTERVAL).await;
            read_target().as_deref() == Ok(expected) && self.sink("health").await["problem"].is_null()
        };

        if !holds_within(TIMEOUT, is_settled).await {
            let actual = read_target().unwrap_or_else(|error| error);
            panic!("expected:\n{expected}\nactual:\n{actual}\n{}", self.sink("tables").await);
        }
    }

    pub async fn await_equal(&self, query: &str) {
        let expected = self.postgres.run_script("source", query).unwrap();

        self.await_healthy(&expected, || self.postgres.run_script("target", query)).await;
    }

    async fn await_report(&self, text: &str) {
        let is_reported = async || self.sink("tables").await.to_string().contains(text);

        assert!(holds_within(TIMEOUT, is_reported).await, "{text}: {}", self.sink("tables").await);
    }
}

/// Returns the setup and the steps, of which the first changes nothing.
fn split(script: &str) -> (&str, Vec<String>) {
    let mut parts = script.split("-- Step:");
    let setup = parts.next().unwrap();

    (setup, std::iter::once("").chain(parts).map(|step| format!("--{step}")).collect())
}

async fn follow_in_postgres(script: &str, is_prepared: bool) {
    let (setup, steps) = split(script);
    let copy = FollowingCopy::new(setup).await;

    if is_prepared {
        copy.postgres.run_in("target", setup.split("INSERT").next().unwrap());
    }
    copy.replicate(&copy.url("target")).await;

    for step in steps {
        copy.postgres.run_script("source", &step).unwrap();
        copy.await_equal(&format!("{DESCRIBE}{}", if is_prepared { CONSTRAINTS } else { "" })).await;
    }
}

/// `query` returns the single column of its result, with one row on each line.
async fn follow_elsewhere(copy: &FollowingCopy, list_tables: &str, query: impl Fn(&str) -> Result<String, String>) {
    let source = |sql: &str| copy.postgres.run_script("source", sql).unwrap();
    let tables =
        "pg_class c WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'p') AND NOT relispartition";

    for step in split(COLUMNS).1 {
        source(&step);

        let rows = source(&format!(
            "SELECT string_agg(format('SELECT concat_ws(''|'', %L, %s) FROM %1$s', relname, (SELECT string_agg(attname, \
             ',') FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped)), ' UNION ALL ') \
             FROM {tables}"
        ));
        let sorted = |text: String| {
            let mut lines: Vec<&str> = text.lines().collect();
            lines.sort_unstable();
            lines.join("\n")
        };

        let expected = sorted(source(&format!("{rows} UNION ALL SELECT relname FROM {tables}")));
        copy.await_healthy(&expected, || Ok(sorted(format!("{}\n{}", query(&rows)?.trim(), query(list_tables)?))))
            .await;
    }

    assert!(query("SELECT concat(id) FROM retyped").is_err(), "the dropped column remains");
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn postgres_follows_types() {
    follow_in_postgres(TYPES, false).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn postgres_follows_columns_and_keys() {
    follow_in_postgres(COLUMNS, false).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn postgres_follows_partitions_and_generated_columns() {
    follow_in_postgres(STRUCTURE, false).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn prepared_target_keeps_the_constraints_that_the_source_keeps() {
    follow_in_postgres(STRUCTURE, true).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn mariadb_follows_columns_and_keys() {
    let name = unique("follow").replace('-', "_");
    mariadb().run(&format!("CREATE DATABASE {name}"));

    let copy = FollowingCopy::new(split(COLUMNS).0).await;
    copy.replicate(&format!("mysql://root@127.0.0.1:{}/{name}", mariadb().port)).await;

    // A union would mix collations.
    let query = |sql: &str| mariadb().try_run(&format!("USE {name}; {}", sql.replace(" UNION ALL", ";")));

    let tables = format!("SHOW TABLES WHERE Tables_in_{name} <> '__connect_positions'");
    follow_elsewhere(&copy, &tables, query).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn sqlite_follows_columns_and_keys() {
    let copy = FollowingCopy::new(split(COLUMNS).0).await;
    let file = copy.directory.path().join("target.db");
    copy.replicate(&format!("sqlite:{}", file.display())).await;

    let query = |sql: &str| -> rusqlite::Result<Vec<String>> {
        rusqlite::Connection::open(&file)?.prepare(sql)?.query_map([], |row| row.get(0))?.collect()
    };

    let tables = "SELECT name FROM sqlite_schema WHERE type = 'table' AND name <> '__connect_positions'";
    follow_elsewhere(&copy, tables, |sql| query(sql).map(|rows| rows.join("\n")).map_err(|it| it.to_string())).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn objects_outside_the_copy_are_named_and_never_dropped() {
    let function = "CREATE FUNCTION twice(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1 * 2'";
    let tables = "CREATE TABLE orders (id int PRIMARY KEY, n int); CREATE TABLE old (id int PRIMARY KEY)";

    let copy = FollowingCopy::new(&format!("{function}; {tables}; INSERT INTO orders VALUES (1, 2)")).await;
    let source = |sql: &str| copy.postgres.run_script("source", sql).unwrap();
    let target = |sql: &str| copy.postgres.run_in("target", sql);

    copy.replicate(&copy.url("target")).await;
    copy.await_equal(DESCRIBE).await;

    target("CREATE VIEW report AS SELECT n FROM orders; CREATE TABLE notes (id int REFERENCES old)");
    target("ALTER TABLE orders ADD own text; UPDATE orders SET own = 'kept'");
    source("ALTER TABLE orders ALTER n TYPE bigint; DROP TABLE old");

    for statement in ["DROP VIEW public.report", "ALTER TABLE public.notes DROP CONSTRAINT notes_id_fkey"] {
        copy.await_report(statement).await;
        target(statement);
    }
    copy.await_equal("SELECT n, pg_typeof(n), to_regclass('old') FROM orders").await;

    source("ALTER TABLE orders ADD doubled int GENERATED ALWAYS AS (twice(id)) STORED; INSERT INTO orders VALUES (2)");
    match copy.postgres.version() {
        ..18 => copy.await_report("it lacks generated columns").await,
        _ => copy.await_equal("SELECT id, doubled FROM orders ORDER BY id").await,
    }

    target(function);
    copy.worker.call("POST", "/connectors/copy-source/tables/copy", Some(&serde_json::json!({}))).await.unwrap();
    copy.await_equal("SELECT id, doubled, pg_get_expr(adbin, adrelid) FROM orders, pg_attrdef ORDER BY id").await;

    assert_eq!(target("SELECT own FROM orders WHERE id = 1").trim(), "kept");
}
