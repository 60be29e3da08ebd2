//! Tests what the JDBC sink and `promote` do for this source.

use serde_json::Value;

use super::fixture::Pipeline;
use crate::support::copy_worker::{SINK, copy_command};
use crate::support::mariadb::is_mysql;

const SCHEMA: &str = "
    SET sql_mode = '';
    CREATE TABLE users (id bigint unsigned AUTO_INCREMENT PRIMARY KEY, name varchar(20) NOT NULL UNIQUE,
        state enum('new', 'it''s') DEFAULT 'new', seen datetime NOT NULL DEFAULT '0000-00-00');
    CREATE TABLE posts (id int AUTO_INCREMENT PRIMARY KEY, author bigint unsigned, score int,
        doubled int AS (score * 2) VIRTUAL, CONSTRAINT positive CHECK (score > 0),
        CONSTRAINT wrote FOREIGN KEY (author) REFERENCES users (id));
    CREATE VIEW names AS SELECT name FROM users";

/// The query leaves an outdated counter in MySQL's cache.
const ROWS: &str = "
    INSERT INTO users (name, seen) VALUES ('a', '2024-01-01');
    INSERT INTO posts (author, score) VALUES (1, 4);
    SELECT AUTO_INCREMENT FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'shop';
    INSERT INTO posts (id) VALUES (99);
    DELETE FROM posts WHERE id = 99";

const TRIGGER: &str = "CREATE TRIGGER bonus BEFORE INSERT ON posts FOR EACH ROW SET NEW.score = NEW.score + 1";

/// Copies `shop` to the database `moved` of the same server.
async fn copy_to_mysql(pipeline: &Pipeline) {
    let source = pipeline.shop.url("admin");

    pipeline.copy.create_copy(&source, &source.replace("/shop", "/moved"), &[]).await;
    await_moved(pipeline, "SELECT doubled FROM posts JOIN users ON users.id = author", "8").await;
    pipeline.await_healthy().await;
}

async fn await_moved(pipeline: &Pipeline, query: &str, expected: &str) {
    let read = || pipeline.shop.try_run(&format!("USE moved; {query}"));

    assert!(pipeline.copy.reaches(async || read().is_ok_and(|rows| rows == expected)).await, "{:?}", read());
}

async fn await_mark(pipeline: &Pipeline, part: &str) {
    let tables = async || pipeline.copy.get(&format!("{SINK}/tables")).await.to_string();

    assert!(pipeline.copy.reaches(async || tables().await.contains(part)).await, "{}", tables().await);
}

/// Returns the statements of a rehearsal that has findings.
async fn lacking_statements(pipeline: &Pipeline) -> Vec<String> {
    let output = pipeline.copy.run(&["promote", "copy", "--rehearse", "--json"]).await;
    let promotion: Value = serde_json::from_str(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    output.expect(3, &[]);

    let statement = |finding: &Value| finding["statement"].as_str().unwrap_or_else(|| panic!("{finding}")).to_owned();
    promotion["findings"].as_array().unwrap().iter().map(statement).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn created_target_is_promoted_after_the_listed_statements() {
    let pipeline = Pipeline::new(&[]).await;
    let Pipeline { shop, copy, .. } = &pipeline;

    shop.run(&format!("{SCHEMA}; {ROWS}; {TRIGGER}; CREATE DATABASE moved"));
    if !is_mysql() {
        shop.run("CREATE SEQUENCE tickets CACHE 10; DO NEXTVAL(tickets)");
    }
    copy_to_mysql(&pipeline).await;

    let types = |database: &str| {
        shop.run(&format!(
            "SELECT COLUMN_TYPE FROM information_schema.COLUMNS \
             WHERE TABLE_SCHEMA = '{database}' AND TABLE_NAME = 'users' ORDER BY ORDINAL_POSITION"
        ))
    };
    assert_eq!(types("moved"), types("shop"));

    shop.run(&format!("USE moved; SET sql_mode = ''; {}", lacking_statements(&pipeline).await.join("; ")));
    copy.run(&["promote", "copy", "--yes"]).await.expect(0, &["can use the target now"]);

    let insert = "USE moved; INSERT INTO posts (score) VALUES (1); SELECT id, doubled FROM posts WHERE id > 1";
    assert_eq!(shop.run(insert), "100\t4");
    assert_eq!(shop.run("SELECT state FROM moved.__connect_positions"), "promoted");

    if !is_mysql() {
        assert_eq!(shop.run("SELECT NEXTVAL(moved.tickets)"), "11");
    }

    let source = shop.url("admin");
    let again = [copy_command(), &source, &source.replace("/shop", "/moved"), "--name=again", "--yes"];
    let output = copy.run(&again).await;
    assert!(output.stdout.contains("has been promoted"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn loaded_schema_is_kept_and_its_trigger_is_named() {
    let pipeline = Pipeline::new(&[]).await;
    let Pipeline { shop, copy, .. } = &pipeline;

    shop.run(&format!("{SCHEMA}; {ROWS}; {TRIGGER}; INSERT INTO users (name) VALUES ('draft')"));
    shop.run(&format!("CREATE DATABASE moved COLLATE utf8mb4_general_ci; USE moved; {SCHEMA}"));

    let source = shop.url("admin");
    let output =
        copy.run(&[copy_command(), &source, &source.replace("/shop", "/moved"), "--prepare-schema", "--yes"]).await;
    assert!(output.stdout.contains("--skip-triggers"), "{output:?}");

    copy_to_mysql(&pipeline).await;
    await_moved(&pipeline, "SELECT seen FROM users WHERE id = 2", "0000-00-00 00:00:00").await;

    let statements = lacking_statements(&pipeline).await;
    assert!(matches!(&statements[..], [only] if only.contains("bonus")), "{statements:?}");

    shop.run(&format!("USE moved; {TRIGGER}"));
    copy.run(&["promote", "copy", "--rehearse"]).await.expect(0, &["The target is ready", "another default database"]);

    shop.run("CREATE TABLE _prices_old AS SELECT 1 AS id");
    copy.run(&["promote", "copy", "--rehearse"]).await.expect(3, &["_prices_old", "not copied"]);

    copy.request_copy(&["posts"]).await;
    await_mark(&pipeline, "its trigger bonus").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn postgres_sequences_continue_the_counters() {
    let pipeline = Pipeline::new(&[]).await;
    pipeline.shop.run(&format!("{SCHEMA}; {ROWS}"));

    pipeline.replicate(&[]).await;
    pipeline.await_target("SELECT doubled FROM posts, users", "8").await;

    pipeline.on_target(&lacking_statements(&pipeline).await.join("; ")).unwrap();
    pipeline.copy.run(&["promote", "copy", "--yes"]).await.expect(0, &["advanced 2 sequences", "lacks PROCESS"]);

    pipeline.on_target("INSERT INTO posts DEFAULT VALUES").unwrap();
    assert_eq!(pipeline.on_target("SELECT max(id) FROM posts").unwrap(), "100");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn nul_neither_blocks_rows_nor_merges_keys() {
    let pipeline = Pipeline::new(&[]).await;
    let Pipeline { shop, copy, .. } = &pipeline;

    shop.run(
        "CREATE TABLE t (k varchar(9) COLLATE utf8mb4_bin PRIMARY KEY, v text);
         INSERT INTO t VALUES (x'61efbfbd', 'kept'), ('b', x'780079')",
    );
    pipeline.replicate(&[]).await;
    await_mark(&pipeline, "TYPE bytea").await;

    shop.run("INSERT INTO t VALUES (x'6100', 'skipped'), ('c', 'later')");
    pipeline.await_target("SELECT v FROM t ORDER BY k", "kept\nx\u{fffd}y\nlater").await;
    await_mark(&pipeline, "cannot hold").await;

    // Only a copy that reaches its end removes the stale row.
    pipeline.on_target("ALTER TABLE t ALTER v TYPE bytea USING NULL; INSERT INTO t VALUES ('stale')").unwrap();
    copy.request_copy(&["t"]).await;
    pipeline.await_target("SELECT length(v) FROM t ORDER BY k", "4\n3\n5").await;

    shop.run("DELETE FROM t WHERE v = 'skipped'");
    copy.request_copy(&["t"]).await;
    pipeline.await_healthy().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn copy_without_permissions_follows_unrelated_types_and_keys() {
    let pipeline = Pipeline::new(&[]).await;
    let Pipeline { shop, copy, .. } = &pipeline;

    shop.run(
        "CREATE DATABASE moved;
         CREATE TABLE t (id int PRIMARY KEY, name varchar(5) COLLATE utf8mb4_bin, due datetime);
         INSERT INTO t VALUES (1, 'a', '2024-01-01 10:00'), (2, 'A', '2024-01-01 10:00')",
    );
    copy.create_copy(&shop.url("copier"), &shop.url("admin").replace("/shop", "/moved"), &[]).await;
    await_moved(&pipeline, "SELECT count(*) FROM t", "2").await;

    shop.run("ALTER TABLE t DROP id, MODIFY due time");
    await_moved(&pipeline, "SELECT DISTINCT due FROM t", "10:00:00.000000").await;

    shop.run("DELETE FROM t WHERE name = 'A'");
    await_moved(&pipeline, "SELECT name FROM t", "a").await;

    shop.run("ALTER TABLE t ADD number int AUTO_INCREMENT PRIMARY KEY");
    await_moved(&pipeline, "SELECT number FROM t", "1").await;
    pipeline.await_healthy().await;
}
