//! Tests that an event which is too large to be sent affects only its table.

use super::CdcDatabase;
use crate::support::broker::Broker;
use crate::support::copy_worker::{CopyWorker, SOURCE};
use crate::support::postgres::dedicated_postgres;

const EXACTLY_ONCE: (&str, &str) = ("exactly.once.source.support", "enabled");

const REQUEST_BYTES: usize = 100_000;
const REQUEST_LIMIT: &str = "--source-setting=producer.override.max.request.size=100000";

/// Just above Kafka's default.
const TOPIC_BYTES: usize = 1_100_000;
const TOPIC_LIMIT: &str = "--source-setting=topic.creation.default.max.message.bytes=1100000";

const TABLES: &str = "
    CREATE TABLE pages (id int PRIMARY KEY, views int NOT NULL, body text NOT NULL);
    CREATE TABLE keyless (id int, views int NOT NULL, body text NOT NULL);
    ALTER TABLE pages REPLICA IDENTITY FULL;
    ALTER TABLE keyless REPLICA IDENTITY FULL";

const ROWS: &str = "\
    SELECT string_agg(id || ':' || views, ' ' ORDER BY id) FROM (TABLE pages UNION ALL TABLE keyless) AS every_row";

/// Returns an expression for a string that lz4 cannot compress.
fn random_text(bytes: usize) -> String {
    format!("(SELECT string_agg(md5(random()::text), '') FROM generate_series(1, {bytes} / 32))")
}

async fn copy_large_rows(copy: CopyWorker, limit: usize, options: &[&str]) {
    let postgres = dedicated_postgres();
    let source = CdcDatabase::create_on(&postgres, &[]).await;
    let target = CdcDatabase::create_on(&postgres, &[]).await;

    let url = |it: &CdcDatabase| format!("postgres://postgres@127.0.0.1:{}/{}", it.port, it.name);
    let write = |sql: &str| postgres.run_in(&source.name, sql);
    let await_rows = async |expected: &str| {
        let rows = || postgres.psql(&target.name, ROWS);

        copy.reaches(async || rows().as_deref() == Ok(expected)).await;
        assert_eq!(rows().as_deref(), Ok(expected));
    };

    let fits_once = random_text(limit * 6 / 10);
    let too_large = random_text(limit * 2);
    write(TABLES);
    write(&format!("INSERT INTO pages VALUES (1, 0, {fits_once}), (2, 0, {too_large}), (3, 0, '')"));
    write(&format!("INSERT INTO keyless VALUES (9, 0, {fits_once})"));

    copy.worker.ready().await;
    copy.create_copy(&url(&source), &url(&target), options).await;
    await_rows("1:0 3:0 9:0").await;

    let names_table = |problem: String| problem.contains("public.pages") && problem.contains("too large for Kafka");
    assert!(copy.reaches(async || copy.problem().await.is_some_and(|it| names_table(it.to_string()))).await);

    // These updates have their row twice.
    write("UPDATE pages SET views = 1 WHERE id = 1; UPDATE keyless SET views = 1");
    write(&format!("INSERT INTO pages VALUES (4, 0, {too_large} || 'x'), (5, 0, '')"));
    await_rows("1:1 3:0 5:0 9:1").await;

    write("UPDATE pages SET body = '' WHERE id = 2; DELETE FROM pages WHERE id = 4");
    await_rows("1:1 2:0 3:0 5:0 9:1").await;

    assert!(copy.reaches(async || copy.is_healthy().await).await, "{}", copy.get(&format!("{SOURCE}/health")).await);
    copy.run(&["verify", "copy-sink"]).await.expect(0, &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_rows_are_skipped_with_a_transformation() {
    let options = [
        REQUEST_LIMIT,
        "--source-setting=transforms=tag",
        "--source-setting=transforms.tag.type=org.apache.kafka.connect.transforms.InsertHeader",
        "--source-setting=transforms.tag.header=origin",
        "--source-setting=transforms.tag.value.literal=shop",
    ];

    copy_large_rows(CopyWorker::launch("public", ""), REQUEST_BYTES, &options).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn large_rows_are_skipped_in_transactions() {
    let copy = CopyWorker::launch_with("public", None, &[EXACTLY_ONCE], "");

    copy_large_rows(copy, REQUEST_BYTES, &[REQUEST_LIMIT]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn rows_that_a_broker_rejects_are_skipped() {
    let broker = Broker::start().await;
    let copy = CopyWorker::launch_with("public", Some(broker.bootstrap()), &[], "");

    copy_large_rows(copy, TOPIC_BYTES, &[TOPIC_LIMIT]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn rows_that_a_broker_rejects_are_skipped_in_transactions() {
    let broker = Broker::start().await;
    let copy = CopyWorker::launch_with("public", Some(broker.bootstrap()), &[EXACTLY_ONCE], "");

    copy_large_rows(copy, TOPIC_BYTES, &[TOPIC_LIMIT]).await;
}
