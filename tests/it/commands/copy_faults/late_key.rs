//! Tests a table that gets its primary key after the rows of its initial snapshot.

use super::{Database, await_equal, await_recovery};
use crate::support::copy_worker::{CopyWorker, SINK};
use crate::support::postgres::postgres;
use crate::support::process::WAIT_TIMEOUT;

const TABLES: [&str; 2] = ["large", "small"];

/// The source goes by the server's estimate, so the table need not be as large.
const SOURCE_TABLES: &str = "\
    CREATE TABLE large (id int PRIMARY KEY, note text) WITH (autovacuum_enabled = false); \
    INSERT INTO large SELECT n, 'note ' || n FROM generate_series(1, 5000) n; \
    UPDATE pg_class SET reltuples = 1000000 WHERE oid = 'large'::regclass; \
    CREATE TABLE small (id int PRIMARY KEY); INSERT INTO small VALUES (1)";

/// Makes the statement that builds a key take a second, and fail while `obstacles` has a row.
const HINDER_KEYS: &str = "\
    CREATE TABLE obstacles AS SELECT; \
    CREATE FUNCTION hinder() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN \
    IF current_query() LIKE '%ADD PRIMARY KEY%' THEN PERFORM pg_sleep(1); \
    IF EXISTS (TABLE public.obstacles) THEN RAISE 'no keys today'; END IF; END IF; END $$; \
    CREATE EVENT TRIGGER hinder ON ddl_command_start EXECUTE FUNCTION hinder(); \
    ALTER EVENT TRIGGER hinder ENABLE ALWAYS";

struct Fixture {
    source: Database<'static>,
    target: Database<'static>,
    copy: CopyWorker,
}

impl Fixture {
    async fn new(failpoints: &str) -> Fixture {
        let source = Database::create(postgres(), SOURCE_TABLES);
        let target = Database::create(postgres(), "SELECT");

        let copy = CopyWorker::launch("public", failpoints);
        copy.worker.ready().await;
        Fixture { source, target, copy }
    }

    /// The outcome is not checked, because a failpoint may kill the worker before the command ends.
    async fn create_copy(&self) {
        let discovery = "--sink-setting=consumer.override.metadata.max.age.ms=200";
        let (source, target) = (self.source.url(), self.target.url());

        self.copy.run(&["copy", &source, &target, "--yes", "--wait=0s", "--name=copy", discovery]).await;
    }

    fn has_key(&self, table: &str) -> bool {
        let keys =
            format!("SELECT count(*) FROM pg_constraint WHERE conrelid = to_regclass('{table}') AND contype = 'p'");

        self.target.run(&keys) == "1"
    }

    async fn await_complete(&self) {
        self.source.run("UPDATE large SET note = 'changed' WHERE id <= 10");
        await_equal(&self.copy.worker, &self.source, &self.target, &TABLES).await;

        assert_eq!(TABLES.map(|table| self.has_key(table)), [true; 2]);
        assert!(self.copy.reaches(async || self.copy.is_healthy().await).await);
    }
}

async fn check_kill(failpoint: &str, has_key: bool) {
    let mut fixture = Fixture::new(&format!("{failpoint}=return")).await;
    fixture.create_copy().await;

    assert_eq!(fixture.copy.worker.wait_for_exit(WAIT_TIMEOUT).await.code(), None);
    assert_eq!(fixture.target.run("SELECT count(*) FROM large"), "5000");
    assert_eq!(fixture.has_key("large"), has_key);

    fixture.copy.worker.environment.clear();
    fixture.copy.start_worker().await;
    fixture.await_complete().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kill_before_the_key_is_built_ends_with_the_key_and_no_duplicates() {
    check_kill("key.build", false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn kill_after_the_key_is_built_ends_with_the_key_and_no_duplicates() {
    check_kill("key.built", true).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn key_that_cannot_be_built_is_reported_and_stops_no_other_table() {
    let fixture = Fixture::new("").await;
    let Fixture { source, target, copy } = &fixture;

    postgres().run_script(&target.name, HINDER_KEYS).unwrap();
    target.run(&format!("ALTER DATABASE {} SET statement_timeout = '900ms'", target.name));
    fixture.create_copy().await;

    let is_reported = async || {
        let tables = copy.get(&format!("{SINK}/tables")).await.to_string();
        tables.contains("cannot build its primary key: no keys today")
    };
    await_recovery(&copy.worker, "the table waits", is_reported).await;

    source.run("INSERT INTO small VALUES (2)");
    await_equal(&copy.worker, source, target, &["small"]).await;
    assert!(!fixture.has_key("large"));

    target.run("DELETE FROM obstacles");
    fixture.await_complete().await;
}
