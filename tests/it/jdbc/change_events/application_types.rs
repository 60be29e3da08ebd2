//! Tests copies into tables that the application's own migrations have created in another product.

use crate::mysql_cdc::fixture::Pipeline;
use crate::support::copy_worker::{CopyWorker, copy_command};
use crate::support::mariadb::mariadb;
use crate::support::postgres::postgres;
use crate::support::unique;

const SOURCE: &str = r#"
    CREATE TABLE t (id bigint unsigned AUTO_INCREMENT PRIMARY KEY, active tinyint(1) NOT NULL, token char(36),
        compact char(32), raw binary(16), seen datetime(3) NOT NULL, state enum('new', 'old'), extra longtext,
        address char(39), name varchar(20), doubled int AS (active * 2), wait bigint);
    INSERT INTO t VALUES (1, 1, '6ccd780c-baba-1026-9564-5b8c656024db', '6CCD780CBABA102695645B8C656024DB',
        x'6ccd780cbaba102695645b8c656024db', '2024-01-01 10:00:00', 'new', '{"b":1, "a":2}', '10.0.0.1', 'a', DEFAULT, 5)"#;

const TARGET: &str = "
    CREATE TYPE state AS ENUM ('new', 'old');
    CREATE TABLE t (id bigserial PRIMARY KEY, active boolean NOT NULL DEFAULT false, token uuid, compact uuid, raw uuid,
        seen timestamptz NOT NULL, state state, extra jsonb, address inet, name text,
        doubled int GENERATED ALWAYS AS (id * 2) STORED, wait interval)";

const TYPES: &str = "SELECT string_agg(atttypid::regtype::text, ',' ORDER BY attnum) FROM pg_attribute \
                     WHERE attrelid = 't'::regclass AND attnum > 0";
const KEPT_TYPES: &str = "bigint,boolean,uuid,uuid,uuid,timestamp with time zone,state,jsonb,inet,text,integer,bigint";

async fn start() -> Pipeline {
    let pipeline = Pipeline::new(&[]).await;

    pipeline.shop.run(SOURCE);
    pipeline.on_target(TARGET).unwrap();
    pipeline
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn columns_keep_their_types_and_the_others_are_named() {
    let pipeline = start().await;
    let Pipeline { shop, copy, .. } = &pipeline;

    let source = shop.url("copier");
    let target = pipeline.target_url();
    let plan = copy.run(&[copy_command(), &source, &target, "--yes", "--wait=0s", "--name=copy"]).await;
    plan.expect(0, &["t.active (boolean)", "t.wait from interval to bigint"]);

    let row = "SELECT active, token = compact AND token = raw, seen = '2024-01-01 10:00Z', extra -> 'a' FROM t";
    pipeline.await_target(row, "t|t|t|2").await;
    assert_eq!(pipeline.on_target(TYPES).unwrap(), KEPT_TYPES);

    let untouched = "SELECT attname FROM pg_attribute WHERE attrelid = 't'::regclass AND attnum > 2 \
                     AND (attnotnull OR attgenerated <> '') ORDER BY attnum";
    assert_eq!(pipeline.on_target(untouched).unwrap(), "seen\ndoubled");

    shop.run(
        "ALTER TABLE t MODIFY token varchar(64), MODIFY seen datetime(6) NOT NULL, MODIFY name varchar(30),
             MODIFY state enum('new', 'old', 'gone');
         UPDATE t SET state = 'gone'",
    );
    pipeline.await_target("SELECT state FROM t", "gone").await;
    pipeline.await_healthy().await;
    assert_eq!(pipeline.on_target(TYPES).unwrap(), KEPT_TYPES);

    copy.run(&["verify", "copy"]).await.expect(0, &["is equal"]);
    copy.run(&["promote", "copy", "--rehearse"]).await.expect(0, &["wait of t from interval to bigint"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn column_is_widened_for_a_value_that_it_does_not_hold() {
    let pipeline = start().await;
    let Pipeline { shop, copy, .. } = &pipeline;

    shop.run("UPDATE t SET token = upper(token)");
    pipeline.replicate(&[]).await;
    pipeline.await_target("SELECT active FROM t", "t").await;

    shop.run("INSERT INTO t (id, active, token, seen, address) VALUES (2, 2, 'none', '2024-01-01', 'unknown')");
    let rows = "1|6CCD780C-BABA-1026-9564-5B8C656024DB|10.0.0.1\n2|none|unknown";
    pipeline.await_target("SELECT active, token, address FROM t ORDER BY id", rows).await;
    pipeline.await_healthy().await;

    let notes = ["active of t from boolean to smallint", "token of t from uuid to text"];
    copy.run(&["promote", "copy", "--rehearse"]).await.expect(0, &notes);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn created_columns_follow_their_source_and_keys_of_another_notation_are_repaired() {
    let pipeline = Pipeline::new(&[]).await;
    let Pipeline { shop, copy, .. } = &pipeline;

    shop.run(
        "CREATE TABLE t (id bigint PRIMARY KEY, seen timestamp NULL, note text, state enum('new', 'old'));
         INSERT INTO t (id) VALUES (1);
         CREATE TABLE u (id char(32) PRIMARY KEY, n int); INSERT INTO u VALUES (md5('a'), 1)",
    );
    pipeline.on_target("CREATE TABLE u (id uuid PRIMARY KEY, n int)").unwrap();
    pipeline.replicate(&[]).await;
    pipeline.await_target("SELECT n FROM t, u", "1").await;

    shop.run("ALTER TABLE t MODIFY id int, MODIFY seen datetime, MODIFY note varchar(9), MODIFY state varchar(9)");
    pipeline.await_target(TYPES, "integer,timestamp without time zone,character varying,character varying").await;

    pipeline.on_target("UPDATE u SET n = 2").unwrap();
    copy.run(&["verify", "copy", "--repair"]).await.expect(0, &["Columns that differ: n"]);
    assert_eq!(pipeline.on_target("SELECT n FROM u").unwrap(), "1");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn mysql_target_keeps_its_types_too() {
    let name = unique("adopted").replace('-', "_");
    postgres().run(&format!("CREATE DATABASE {name}"));
    postgres().run_in(
        &name,
        "CREATE TABLE t (id bigint PRIMARY KEY, name text, seen timestamp, data bytea); \
         INSERT INTO t VALUES (1, 'ann', '2024-01-01', 'a')",
    );
    mariadb().run(&format!(
        "CREATE DATABASE {name}; CREATE TABLE {name}.t (id int PRIMARY KEY, name varchar(9), seen datetime, data int)"
    ));

    let copy = CopyWorker::launch("public", "");
    copy.worker.ready().await;

    let source = format!("postgres://postgres@127.0.0.1:{}/{name}", postgres().port);
    let target = format!("mysql://root@127.0.0.1:{}/{name}", mariadb().port);
    let plan = copy.run(&[copy_command(), &source, &target, "--yes", "--wait=0s", "--name=copy"]).await;
    plan.expect(0, &["t.name (varchar(9))", "t.data from int"]);

    assert!(copy.reaches(async || mariadb().run(&format!("SELECT data FROM {name}.t")) == "a").await);

    let types = mariadb().run(&format!(
        "SELECT DATA_TYPE FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = '{name}' AND TABLE_NAME = 't' \
         ORDER BY ORDINAL_POSITION"
    ));
    assert_eq!(types, "int\nvarchar\ndatetime\nlongblob");

    copy.run(&["verify", "copy"]).await.expect(0, &["is equal"]);
    copy.run(&["delete", "copy-*", "--yes", "--drop-resources"]).await.expect(0, &[]);
}
