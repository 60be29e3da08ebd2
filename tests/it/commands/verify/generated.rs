//! Tests generated columns, whose values depend on the target's functions and collations.

use super::{Database, delete_connectors, run, verify};
use crate::support::node::{Setup, TestNode};
use crate::support::postgres::postgres;

/// Before PostgreSQL 18 the source cannot send `gross`, and from then on the target's own expression decides.
const PRICES: &str = "\
    CREATE TABLE prices (id int PRIMARY KEY, net int, gross numeric GENERATED ALWAYS AS (with_tax(net)) STORED, \
    hidden int GENERATED ALWAYS AS (with_tax(net)) STORED)";

const COLLATIONS: &str = "\
    SELECT string_agg(attname || ' ' || collname, ',' ORDER BY attname) FROM pg_attribute \
    JOIN pg_collation l ON l.oid = attcollation WHERE attrelid = 'words'::regclass AND NOT attisdropped";

fn tax(factor: u32) -> String {
    format!("CREATE OR REPLACE FUNCTION with_tax(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1 * {factor}'")
}

async fn copy_prices(node: &TestNode, options: &[&str]) -> [Database<'static>; 2] {
    let source =
        Database::create(postgres(), &format!("{}; {PRICES}; INSERT INTO prices VALUES (1, 1), (2, 2)", tax(2)));
    let target = Database::create(postgres(), &format!("{}; {PRICES}", tax(3)));

    let exclusion = "--source-setting=column.exclude.list=public.prices.hidden";
    source.replicate(&node.url, &target.url(), &[options, &[exclusion]].concat()).await;
    [source, target]
}

#[tokio::test(flavor = "multi_thread")]
async fn values_of_another_function_differ_until_it_is_replaced_from_postgres_12() {
    let node = Setup::memory().start().await;
    let [_source, target] = copy_prices(&node, &[]).await;

    node.wait_until_running("shop-sink", 1).await;
    verify(&node.url, &["--repair"]).await.expect(3, &["Columns that differ: gross\n", "generated columns"]);

    target.run(&tax(2));
    verify(&node.url, &["--repair"]).await.expect(0, &[]);
    assert_eq!(target.run("SELECT sum(gross) FROM prices"), "6");
    delete_connectors(&node.url).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn background_check_marks_generated_values_without_repairing_them_from_postgres_12() {
    let node = Setup::memory().start().await;
    let _databases = copy_prices(&node, &["--sink-setting=verify.interval.ms=2000"]).await;
    let result =
        async || node.get("/connectors/shop-sink/tables").await.body.json()["tables"][0]["verification"].clone();

    node.until("a check finds the rows", async || result().await["changed"] == 2).await;

    let history = node.get("/connectors/shop-source/history").await.body.json().to_string();
    assert!(!history.contains("to repair"), "{history}");
    delete_connectors(&node.url).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn columns_get_their_collations_unless_the_target_prevents_it() {
    let source = Database::create(
        postgres(),
        r#"CREATE COLLATION bytes FROM "C"; CREATE COLLATION pg_catalog.local FROM "C";
        CREATE TABLE words (id int PRIMARY KEY, word text COLLATE bytes, other text COLLATE pg_catalog.local,
            loud text COLLATE "POSIX" GENERATED ALWAYS AS (upper(word)) STORED);
        INSERT INTO words VALUES (1, 'é');
        CREATE TABLE adopted (id int PRIMARY KEY, word text COLLATE "C", loud text GENERATED ALWAYS AS (upper(word)) STORED);
        CREATE TABLE viewed (id int PRIMARY KEY, word text COLLATE "C"); INSERT INTO viewed VALUES (1, 'a')"#,
    );
    let target = Database::create(
        postgres(),
        "CREATE TABLE adopted (id int PRIMARY KEY, word text, loud text GENERATED ALWAYS AS (upper(word)) STORED); \
         CREATE TABLE viewed (id int PRIMARY KEY, word text); CREATE VIEW report AS TABLE viewed",
    );

    let node = Setup::memory().start().await;
    source.replicate(&node.url, &target.url(), &[]).await;
    node.wait_until_running("shop-sink", 1).await;
    verify(&node.url, &[]).await.expect(0, &["The copy of 3 tables is equal"]);

    assert_eq!(target.run(COLLATIONS), "loud POSIX,other default,word bytes");
    assert_eq!(target.run(&COLLATIONS.replace("words", "adopted")), "loud default,word C");
    assert_eq!(target.run("TABLE report"), "1|a");

    let conditions = ["lacks the collation pg_catalog.local", "public.viewed have other collations"];
    run(&node.url, &["describe", "shop-sink"]).await.expect(0, &conditions);
    delete_connectors(&node.url).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn key_that_stops_ignoring_case_keeps_its_rows_apart_from_postgres_12() {
    let source = Database::create(
        postgres(),
        "CREATE COLLATION loose (provider = icu, locale = 'und-u-ks-level2', deterministic = false); \
         CREATE TABLE words (word text COLLATE loose PRIMARY KEY); INSERT INTO words VALUES ('a')",
    );
    let target = Database::create(postgres(), "SELECT");

    let node = Setup::memory().start().await;
    source.replicate(&node.url, &target.url(), &[]).await;
    node.wait_until_running("shop-sink", 1).await;
    verify(&node.url, &[]).await.expect(0, &[]);
    assert_eq!(target.run(COLLATIONS), "word loose");

    source.run(r#"ALTER TABLE words ALTER word TYPE text COLLATE "default"; INSERT INTO words VALUES ('A')"#);
    node.until("both rows have arrived", async || target.run("SELECT count(*) FROM words") == "2").await;

    assert_eq!(target.run(COLLATIONS), "word default");
    delete_connectors(&node.url).await;
}

/// To the sink, a source of 0.5 looks the same as a table without collations.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn collation_stays_if_the_source_has_never_stated_one_from_postgres_12() {
    let source = Database::create(
        postgres(),
        "CREATE TABLE words (id int PRIMARY KEY, word text); INSERT INTO words VALUES (1, 'a')",
    );
    let target = Database::create(
        postgres(),
        "CREATE COLLATION loose (provider = icu, locale = 'und-u-ks-level2', deterministic = false); \
         CREATE TABLE words (id int PRIMARY KEY, word text COLLATE loose)",
    );

    let node = Setup::memory().start().await;
    source.replicate(&node.url, &target.url(), &[]).await;
    node.until("the row has arrived", async || target.run("SELECT count(*) FROM words") == "1").await;

    assert_eq!(target.run(COLLATIONS), "word loose");
    delete_connectors(&node.url).await;
}

/// To the sink, an upgraded source looks the same as one whose table has got a collation while it was stopped.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn collation_that_appears_at_a_restart_waits_for_the_next_backfill() {
    let source = Database::create(
        postgres(),
        "CREATE TABLE words (id int PRIMARY KEY, word text); INSERT INTO words VALUES (1, 'a')",
    );
    let target = Database::create(postgres(), "SELECT");

    let node = Setup::memory().start().await;
    source.replicate(&node.url, &target.url(), &[]).await;
    node.wait_until_running("shop-sink", 1).await;
    verify(&node.url, &[]).await.expect(0, &[]);

    run(&node.url, &["stop", "shop-source"]).await.expect(0, &[]);
    source.run(r#"ALTER TABLE words ALTER word TYPE text COLLATE "C"; INSERT INTO words VALUES (2, 'b')"#);
    run(&node.url, &["resume", "shop-source"]).await.expect(0, &[]);

    node.until("the row has arrived", async || target.run("SELECT count(*) FROM words") == "2").await;
    assert_eq!(target.run(COLLATIONS), "word default");
    run(&node.url, &["describe", "shop-sink"]).await.expect(0, &["at its next backfill"]);

    run(&node.url, &["snapshot", "shop-source", "public.words"]).await.expect(0, &[]);
    node.until("the column has its collation", async || target.run(COLLATIONS) == "word C").await;
    delete_connectors(&node.url).await;
}
