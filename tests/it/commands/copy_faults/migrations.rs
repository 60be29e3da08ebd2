//! Tests that a copy follows migrations, and that it copies only the tables whose rows have changed.

use super::{Database, await_equal, await_healthy, await_recovery};
use crate::commands::run;
use crate::support::copy_worker::copy_command;
use crate::support::postgres::dedicated_postgres;
use crate::support::process::Worker;

const PLAIN_TABLES: &str = "idle busy moved east west live next gone rekeyed swapped secret copied_ambiguous";

const SCHEMA: &str = "
    CREATE SCHEMA archive;
    CREATE TYPE mood AS ENUM ('calm');
    CREATE TABLE typed (id int PRIMARY KEY, moods mood[], twice int GENERATED ALWAYS AS (id * 2) STORED);
    CREATE TABLE events (id int PRIMARY KEY) PARTITION BY RANGE (id);
    CREATE TABLE events_0 PARTITION OF events FOR VALUES FROM (0) TO (10);
    CREATE TABLE events_1 PARTITION OF events FOR VALUES FROM (10) TO (20);
    CREATE TABLE events_rest PARTITION OF events DEFAULT;
    INSERT INTO events VALUES (1), (11), (99);
    CREATE TABLE copied_refilled (id int PRIMARY KEY) PARTITION BY LIST (id);
    CREATE TABLE refilled_0 PARTITION OF copied_refilled FOR VALUES IN (1, 2);
    CREATE TABLE refilled_rest PARTITION OF copied_refilled DEFAULT;
    INSERT INTO copied_refilled VALUES (1), (9)";

/// Each is one transaction. Only the tables whose names begin with `copied` may be copied again.
const MIGRATIONS: [&str; 14] = [
    "ALTER TABLE idle RENAME TO resting",
    "DELETE FROM busy WHERE id = 1; ALTER TABLE busy RENAME TO brief; DELETE FROM brief WHERE id = 2;
     ALTER TABLE brief RENAME TO working; DELETE FROM working WHERE id = 3",
    "ALTER TABLE moved SET SCHEMA archive",
    "ALTER TABLE east RENAME TO spare; ALTER TABLE west RENAME TO east; ALTER TABLE spare RENAME TO west;
     DELETE FROM east WHERE id = 1",
    "DROP TABLE live; ALTER TABLE next RENAME TO live; DELETE FROM live WHERE id = 1",
    "UPDATE gone SET a = 'last'; DROP TABLE gone",
    "UPDATE rekeyed SET a = 'x' WHERE id = 1; ALTER TABLE rekeyed RENAME id TO number; ALTER TABLE rekeyed ADD c int;
     UPDATE rekeyed SET c = 1 WHERE number = 2",
    "UPDATE swapped SET a = 'x' WHERE id = 1; ALTER TABLE swapped RENAME a TO c; ALTER TABLE swapped RENAME b TO a;
     ALTER TABLE swapped RENAME c TO b; UPDATE swapped SET a = 'y' WHERE id = 2",
    "ALTER TABLE secret RENAME a TO c; ALTER TABLE secret RENAME TO hidden; INSERT INTO hidden VALUES (0, 'secret')",
    "ALTER TYPE mood ADD VALUE 'glad'",
    "INSERT INTO typed VALUES (1, '{glad}'); ALTER TABLE typed RENAME id TO number",
    "INSERT INTO events VALUES (2); DROP TABLE events_0;
     CREATE TABLE events_2 PARTITION OF events FOR VALUES FROM (20) TO (30); INSERT INTO events VALUES (21)",
    "DROP TABLE refilled_0; INSERT INTO copied_refilled VALUES (2)",
    "ALTER TABLE copied_ambiguous DROP b, ADD b text; UPDATE copied_ambiguous SET b = 'x' WHERE id = 1",
];

const COLUMNS: &str = "
    SELECT table_schema, table_name, column_name, udt_name, generation_expression FROM information_schema.columns
    WHERE table_schema IN ('public', 'archive') AND table_name <> '__connect_positions'
    AND (table_name, column_name) <> ('hidden', 'c') ORDER BY 1, 2, 3";

const FINAL_TABLES: &str =
    "resting working archive.moved east west live rekeyed swapped typed events copied_refilled copied_ambiguous";

async fn follow_migrations(stops_worker: bool) {
    let server = dedicated_postgres();
    let source = Database::create(&server, SCHEMA);
    let target = Database::create(&server, "SELECT");

    for name in PLAIN_TABLES.split(' ') {
        source.run(&format!(
            "CREATE TABLE {name} (id int PRIMARY KEY, a text, b text);
             INSERT INTO {name} SELECT g, '{name}', g FROM generate_series(1, 20) g"
        ));
    }

    let directory = tempfile::tempdir().unwrap();
    let mut worker = Worker::new(&format!("embedded:{}", directory.path().join("topics").display()), &[]);
    worker.start();
    worker.ready().await;

    let (source_url, target_url) = (source.url(), target.url());
    let options = ["--name=shop", "--yes", "--exclude-columns=secret.a"];
    let replicate = [&[copy_command(), &source_url, &target_url], &options[..]].concat();
    run(worker.url(), &replicate).await.expect(0, &[]);

    if stops_worker {
        worker.terminate().await;
    }
    for migration in MIGRATIONS {
        source.run(&format!("BEGIN; {migration}; COMMIT"));
    }
    if stops_worker {
        worker.start();
        worker.ready().await;
    }

    await_recovery(&worker, "the columns are equal", async || target.run(COLUMNS) == source.run(COLUMNS)).await;
    await_equal(&worker, &source, &target, &FINAL_TABLES.split(' ').collect::<Vec<_>>()).await;
    await_healthy(&worker).await;

    assert_eq!(target.run("SELECT count(*) FROM hidden t WHERE t::text NOT LIKE '%secret%'"), "21");
    assert!(!run(worker.url(), &["tables", "shop-source"]).await.stdout.contains("public.gone"));

    let log = worker.log();
    let copies: Vec<&str> = log.lines().filter(|line| line.contains("reading the existing rows of a table")).collect();
    assert!(!copies.is_empty() && copies.iter().all(|line| line.contains("public.copied_")), "{copies:#?}");

    // The sink's connection test also samples the topics of the former names.
    run(worker.url(), &replicate).await.expect(0, &["has caught up"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn renames_and_drops_send_no_rows_again() {
    follow_migrations(false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn renames_and_drops_during_an_outage_send_no_rows_again() {
    follow_migrations(true).await;
}
