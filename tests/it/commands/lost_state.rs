//! Tests copies that lose their embedded store, a topic or a position, and what becomes of their excluded columns.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use tempfile::TempDir;

use super::{Finished, run};
use crate::support::copy_worker::{SINK, SOURCE, WITHHELD, copy_command, note_earlier_rows};
use crate::support::lake::{FREQUENT_COMMITS, Lake};
use crate::support::postgres::{Postgres, dedicated_postgres};
use crate::support::process::Worker;

const TABLES: &str = "
    CREATE TABLE orders (id int PRIMARY KEY, note text, card text);
    INSERT INTO orders SELECT generate_series(1, 5), 'new', 'secret';
    CREATE TABLE visits (id int, note text);
    ALTER TABLE visits REPLICA IDENTITY FULL;
    INSERT INTO visits SELECT generate_series(1, 5), 'new'";

const ROWS: &str =
    "SELECT 'order', id, note FROM orders UNION ALL SELECT 'visit', id, note FROM visits ORDER BY 1, 2, 3";

#[derive(Clone, Copy)]
enum Target {
    Postgres,
    #[cfg(feature = "iceberg")]
    Iceberg,
}

/// A copy named `copy`. A target in PostgreSQL is the database `target` of the source's server.
struct Fixture {
    worker: Worker,
    store: TempDir,
    server: Postgres,
    lake: Option<Lake>,
    options: &'static [&'static str],
}

impl Fixture {
    async fn start(target: Target, options: &'static [&'static str]) -> Fixture {
        let store = tempfile::tempdir().unwrap();
        let mut worker = Worker::new(&format!("embedded:{}", store.path().display()), &[]);
        worker.start();

        let server = tokio::task::spawn_blocking(dedicated_postgres).await.unwrap();
        server.run("CREATE DATABASE target");
        server.run(TABLES);

        let lake = (!matches!(target, Target::Postgres)).then(Lake::create);
        worker.ready().await;

        Fixture { worker, store, server, lake, options }
    }

    async fn copied(target: Target, options: &'static [&'static str]) -> Fixture {
        let copy = Fixture::start(target, options).await;

        copy.replicate().await.expect(0, &["has caught up"]);
        copy
    }

    async fn run(&self, line: &str) -> Finished {
        run(self.worker.url(), &line.split(' ').collect::<Vec<_>>()).await
    }

    async fn replicate(&self) -> Finished {
        let url = |database| format!("postgres://postgres@127.0.0.1:{}/{database}", self.server.port);
        let source = url("postgres");
        let target = self.lake.as_ref().map_or_else(|| url("target"), Lake::url);

        let mut arguments = vec![copy_command(), &source, &target, "--name=copy", "--yes"];
        arguments.extend(self.options);
        arguments.extend(self.lake.is_some().then_some(FREQUENT_COMMITS));

        run(self.worker.url(), &arguments).await
    }

    fn query_target(&self, sql: &str) -> Result<String, String> {
        let rows = match &self.lake {
            Some(lake) => lake.execute(sql),
            None => self.server.psql("target", sql),
        };

        rows.map(|rows| rows.trim().to_owned())
    }

    /// Changes each table in a way that another snapshot alone does not repair.
    fn change_rows(&self, id: i32) {
        for table in ["orders", "visits"] {
            self.server.run(&format!("UPDATE {table} SET note = 'v{id}' WHERE id = 5"));
            self.server.run(&format!("DELETE FROM {table} WHERE id = {id}"));
        }
    }

    async fn await_equal(&self) {
        let is_equal = async || self.query_target(ROWS).is_ok_and(|rows| rows == self.server.run(ROWS).trim());
        self.worker.eventually("the tables are equal", is_equal).await;

        let is_healthy = async || self.run("status").await.code == Some(0);
        self.worker.eventually("the copy is healthy", is_healthy).await;
    }

    fn store_file(&self) -> PathBuf {
        self.store.path().join("store.redb")
    }

    async fn start_worker(&mut self) {
        self.worker.start();
        self.worker.ready().await;
    }

    /// Checks that the health names the remedy, and that the worker does not apply it.
    async fn check_source_stays_failed(&self) {
        let names_remedy = async || {
            let health = self.worker.get(&format!("{SOURCE}/health")).await.body.json().to_string();
            health.contains("restored from a backup") && health.contains("snapshot copy-source --all")
        };
        self.worker.eventually("the health names the remedy", names_remedy).await;

        // The sink's tracker looks for a restore every second.
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert!(names_remedy().await && !self.worker.log().contains("copying all tables again"));
    }

    async fn exclude_card(&self) {
        let update = "replicate --update --copy=copy --exclude-columns=orders.card --yes --wait=0";
        self.run(update).await.expect(0, &[]);
    }

    async fn has_column_mark(&self) -> bool {
        self.run("tables copy-source --json").await.stdout.contains("public.orders.card")
    }
}

async fn check_lost_store(target: Target, options: &'static [&'static str]) {
    let mut copy = Fixture::copied(target, options).await;

    copy.worker.kill().await;
    fs::remove_file(copy.store_file()).unwrap();
    copy.change_rows(1);

    copy.start_worker().await;
    copy.replicate().await.expect(0, &["Created the connectors", "has caught up"]);
    assert_eq!(copy.query_target("SELECT note FROM orders WHERE id = 5").unwrap(), "v1");

    copy.await_equal().await;
}

async fn check_restored_store(target: Target, options: &'static [&'static str]) {
    let mut copy = Fixture::copied(target, options).await;

    copy.worker.terminate().await;
    let backup = fs::read(copy.store_file()).unwrap();

    copy.start_worker().await;
    copy.change_rows(1);
    copy.await_equal().await;

    copy.worker.terminate().await;
    fs::write(copy.store_file(), backup).unwrap();
    copy.change_rows(2);

    copy.start_worker().await;
    copy.await_equal().await;
    assert!(copy.worker.log().contains("reused offsets"), "{}", copy.worker.log_tail());
}

/// The sink never gets the first shape without the column.
async fn check_missed_exclusion(target: Target, loses_topic: bool) {
    let copy = Fixture::copied(target, &[]).await;
    let topic_end = async || {
        let reply = copy.worker.get("/topics/copy.public.orders/records?limit=1").await;
        reply.body.json()["ends"][0].as_u64()
    };

    copy.run(if loses_topic { "pause copy-sink" } else { "stop copy-sink" }).await.expect(0, &[]);
    let end = topic_end().await;

    copy.exclude_card().await;
    copy.worker.eventually("the source has stated the shape", async || topic_end().await > end.map(|it| it + 1)).await;

    match loses_topic {
        true => _ = copy.worker.call_ok("DELETE", "/topics/copy.public.orders").await,
        false => _ = copy.run("offsets copy-sink --to latest --yes").await.expect(0, &[]),
    }
    copy.run("resume copy-sink").await.expect(0, &[]);

    let has_column = || copy.query_target("SELECT * FROM orders").is_ok_and(|rows| rows.contains("secret"));
    copy.worker.eventually("the column is gone", async || !has_column()).await;
    copy.await_equal().await;
}

async fn check_missing_row(target: Target) {
    let copy = Fixture::copied(target, WITHHELD).await;

    copy.change_rows(1);
    copy.await_equal().await;
    assert!(!copy.worker.log().contains("reading the existing rows of a table"), "the copy was right");

    copy.query_target("UPDATE visits SET note = 'wrong' WHERE id < 4").unwrap();
    copy.change_rows(2);
    copy.await_equal().await;
    assert!(copy.worker.log().contains("reading the existing rows of a table"));
}

async fn check_column_mark(target: Target, remedy: &str) {
    // With shapes, the sink marks the table instead.
    let options = &["--drop-in-target=false", "--source-setting=provide.table.shapes=false"];
    let copy = Fixture::copied(target, options).await;

    copy.exclude_card().await;
    copy.worker.eventually("the column is marked", async || copy.has_column_mark().await).await;

    copy.run("verify copy").await.expect(0, &[]);
    assert!(copy.has_column_mark().await);

    copy.query_target(remedy).unwrap();
    copy.run("verify copy").await.expect(0, &[]);
    copy.await_equal().await;
    assert!(!copy.has_column_mark().await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn copy_without_permissions_ends_equal_after_its_store_is_lost() {
    check_lost_store(Target::Postgres, WITHHELD).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn copy_ends_equal_after_its_store_is_lost() {
    check_lost_store(Target::Postgres, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn copy_ends_equal_after_its_store_is_restored() {
    check_restored_store(Target::Postgres, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn copy_without_permissions_ends_equal_after_its_store_is_restored() {
    check_restored_store(Target::Postgres, WITHHELD).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn earlier_row_outlasts_a_restored_and_a_lost_store() {
    let options = &["--alter-source=false", "--drop-in-target=false", "--source-setting=slot.replace.automatic=false"];
    let mut copy = Fixture::copied(Target::Postgres, options).await;

    copy.run("stop copy-sink").await.expect(0, &[]);
    copy.query_target("INSERT INTO orders VALUES (99, 'old')").unwrap();
    copy.query_target(&note_earlier_rows("__connect.__connect_positions", "orders")).unwrap();
    copy.run("resume copy-sink").await.expect(0, &[]);
    copy.replicate().await.expect(0, &["has caught up"]);

    copy.worker.terminate().await;
    let backup = fs::read(copy.store_file()).unwrap();

    copy.start_worker().await;
    copy.change_rows(1);
    let has_arrived = async || copy.query_target("SELECT count(*) FROM orders WHERE id = 1").unwrap() == "0";
    copy.worker.eventually("the delete has arrived", has_arrived).await;

    copy.worker.terminate().await;
    fs::write(copy.store_file(), backup).unwrap();
    copy.start_worker().await;
    copy.check_source_stays_failed().await;

    copy.worker.kill().await;
    fs::remove_file(copy.store_file()).unwrap();
    copy.change_rows(2);

    copy.start_worker().await;
    copy.replicate().await.expect(3, &["has not written: public.orders."]);
    assert_eq!(copy.query_target("SELECT note FROM orders WHERE id = 99").unwrap(), "old");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn slot_that_another_client_has_advanced_is_not_taken_for_a_restore() {
    let mut copy = Fixture::copied(Target::Postgres, &["--source-setting=slot.replace.automatic=false"]).await;

    copy.worker.terminate().await;
    copy.change_rows(1);

    let advance = "SELECT pg_replication_slot_advance(slot_name, pg_current_wal_lsn()) FROM pg_replication_slots";
    copy.worker.eventually("the slot is advanced", async || copy.server.try_run(advance).is_ok()).await;

    copy.start_worker().await;
    copy.check_source_stays_failed().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn excluded_column_is_dropped_although_its_topic_was_deleted() {
    check_missed_exclusion(Target::Postgres, true).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn excluded_column_is_dropped_although_its_shape_was_skipped() {
    check_missed_exclusion(Target::Postgres, false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn verification_removes_the_mark_of_an_excluded_column_without_values() {
    check_column_mark(Target::Postgres, "UPDATE orders SET card = NULL").await;
    check_column_mark(Target::Postgres, "ALTER TABLE orders DROP card").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn table_without_a_key_is_copied_again_if_a_delete_finds_no_row() {
    check_missing_row(Target::Postgres).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn row_policy_of_the_target_needs_attention_and_its_publication_does_not() {
    let copy =
        Fixture::start(Target::Postgres, &["--sink-setting=connection.user=copier", "--drop-in-target=false"]).await;
    let setup = "
        CREATE ROLE copier LOGIN; GRANT CREATE ON DATABASE target TO copier; GRANT CREATE ON SCHEMA public TO copier;
        CREATE TABLE visits (id int, note text); ALTER TABLE visits OWNER TO copier, REPLICA IDENTITY FULL;
        CREATE TABLE orders (id int PRIMARY KEY, note text, card text); GRANT ALL ON orders TO copier;
        ALTER TABLE orders ENABLE ROW LEVEL SECURITY; CREATE POLICY small ON orders USING (id < 1000);
        CREATE PUBLICATION everything FOR ALL TABLES";
    copy.query_target(setup).unwrap();

    let plan = "Will create the table __connect.__connect_positions";
    copy.replicate().await.expect(3, &[plan, "publication everything", "row security can silently", "needs attention"]);
    copy.run("status").await.expect(3, &[]);

    copy.query_target("ALTER ROLE copier BYPASSRLS").unwrap();
    copy.run("restart copy-sink").await.expect(0, &[]);
    copy.await_equal().await;

    let has_note = async || {
        let conditions =
            copy.worker.get(&format!("{SINK}/health")).await.body.json()["summary"]["conditions"].to_string();
        !conditions.contains("row security") && conditions.contains("CREATE TABLE")
    };
    copy.worker.eventually("only the note about the publication remains", has_note).await;
    copy.run("status").await.expect(0, &[]);
}

#[cfg(feature = "iceberg")]
mod iceberg {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: runs in .ci/full"]
    async fn copy_ends_equal_after_its_store_is_lost() {
        check_lost_store(Target::Iceberg, WITHHELD).await;
        check_lost_store(Target::Iceberg, &[]).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: runs in .ci/full"]
    async fn copy_ends_equal_after_its_store_is_restored() {
        check_restored_store(Target::Iceberg, &[]).await;
        check_restored_store(Target::Iceberg, WITHHELD).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: runs in .ci/full"]
    async fn excluded_column_is_dropped_although_its_topic_was_deleted() {
        check_missed_exclusion(Target::Iceberg, true).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: runs in .ci/full"]
    async fn verification_removes_the_mark_of_an_excluded_column_without_values() {
        check_column_mark(Target::Iceberg, "UPDATE orders SET card = NULL").await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: runs in .ci/full"]
    async fn table_without_a_key_is_copied_again_if_a_delete_finds_no_row() {
        check_missing_row(Target::Iceberg).await;
    }
}
