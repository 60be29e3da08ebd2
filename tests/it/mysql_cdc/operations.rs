//! Sets up, changes and ends a copy with the commands.

use serde_json::json;

use super::fixture::Pipeline;
use crate::commands::Finished;
use crate::support::copy_worker::{SOURCE, copy_command};
use crate::support::mariadb::is_mysql;

const TABLES: &str = "
    CREATE TABLE people (id int PRIMARY KEY, email varchar(20), phone text); INSERT INTO people VALUES (1, 'a@b', '123');
    CREATE TABLE notes (id int PRIMARY KEY); INSERT INTO notes VALUES (1)";

const TARGET_TABLES: &str =
    "SELECT schemaname, tablename FROM pg_tables WHERE tablename IN ('people', 'notes') ORDER BY 1, 2";

async fn replicate(pipeline: &Pipeline, options: &[&str]) -> Finished {
    let urls = [pipeline.shop.url("copier"), pipeline.target_url()];

    pipeline.copy.run(&[&[copy_command(), &urls[0], &urls[1], "--yes", "--name=copy"], options].concat()).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn printed_statements_make_the_server_qualify() {
    let options = ["--binlog-format=MIXED", "--binlog-row-metadata=MINIMAL", "--binlog-expire-logs-seconds=600"];
    let pipeline = Pipeline::new(&options).await;
    pipeline.shop.run(&format!("{TABLES}; REVOKE ALL ON *.* FROM copier@'127.0.0.1'"));

    let set = if is_mysql() { "SET PERSIST binlog_row_metadata" } else { "SET GLOBAL binlog_row_metadata" };
    let rejected = replicate(&pipeline, &[]).await.expect(3, &[set, "plugins install debezium-"]);

    for remedy in rejected.stdout.split("administrator run: ").skip(1) {
        pipeline.shop.run(remedy.split_once(';').unwrap().0);
    }

    let created = replicate(&pipeline, &[]).await.expect(0, &["2 tables has caught up"]);
    assert!(!created.stdout.contains("administrator"), "{created:?}");

    pipeline.shop.run("SET GLOBAL binlog_row_image = MINIMAL; CREATE TABLE later (id int PRIMARY KEY)");
    let names_the_fix =
        async || pipeline.copy.problem().await.is_some_and(|it| it.to_string().contains("image = 'FULL'"));
    assert!(pipeline.copy.reaches(names_the_fix).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn plan_names_what_it_cannot_do() {
    let pipeline = Pipeline::new(&[]).await;
    pipeline.shop.run(TABLES);

    for (option, expected) in [
        ("--tables=people,notse", "no table matches the entry"),
        ("--exclude-tables=notse", "matches no table"),
        ("--mask-columns=people.emial", "matches no column"),
        ("--source-setting=decimal.handling.mode=double", "plugins install debezium-"),
        ("--source-setting=connector.class=MySqlConnector", "is not installed"),
    ] {
        replicate(&pipeline, &[option]).await.expect(3, &[expected]);
    }

    pipeline.shop.run("CREATE TABLE calls (person int, FOREIGN KEY (person) REFERENCES people (id) ON DELETE CASCADE)");
    replicate(&pipeline, &["--print"]).await.expect(0, &["cannot resume: shop.calls", "after each: shop.calls"]);

    pipeline.shop.run("ALTER TABLE people ADD login text AS (lower(email))");
    let plan = replicate(&pipeline, &["--print", "--mask-columns=people.email"]).await;
    plan.expect(3, &["hidden ones: shop.people.login"]);

    pipeline.shop.run("CREATE DATABASE Shop; CREATE TABLE Shop.other (id int PRIMARY KEY)");
    replicate(&pipeline, &[]).await.expect(3, &["database.include.list=(?-i)shop"]);
    replicate(&pipeline, &["--print", "--source-setting=database.include.list=(?-i)shop"]).await.expect(0, &[]);

    assert_eq!(pipeline.copy.get("/connectors").await, json!([]));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn database_that_is_not_logged_is_rejected() {
    for filter in ["--binlog-ignore-db=shop", "--binlog-do-db=shop2"] {
        let pipeline = Pipeline::new(&[filter]).await;
        pipeline.shop.run(TABLES);

        replicate(&pipeline, &[]).await.expect(3, &["out of its log: shop"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn updates_reach_existing_rows_and_an_ended_name_is_free() {
    let pipeline = Pipeline::new(&[]).await;
    let Pipeline { copy, shop, .. } = &pipeline;
    shop.run(TABLES);

    replicate(&pipeline, &["--tables=people"]).await.expect(0, &["1 table has caught up"]);
    assert_eq!(copy.get(&format!("{SOURCE}/config?secrets=hidden")).await["database.password"], "[hidden]");

    // Each command waits for its effect.
    for (options, query, expected) in [
        (&["--tables="][..], "TABLE notes", "1"),
        (&["--mask-columns=*.email", "--exclude-columns=people.phone"], "TABLE people", "1|********"),
        (&["--mask-columns=", "--exclude-columns="], "TABLE people", "1|a@b|123"),
        (&["--exclude-tables=notes"], TARGET_TABLES, "public|people"),
        (&["--target-schema=hr"], TARGET_TABLES, "hr|people"),
    ] {
        replicate(&pipeline, &[&["--update"], options].concat()).await.expect(0, &["has caught up"]);
        assert_eq!(pipeline.on_target(query).as_deref(), Ok(expected), "{options:?}");
    }

    copy.run(&["delete", "copy", "--yes", "--drop-resources"]).await.expect(0, &[]);
    shop.run("UPDATE people SET id = 2");

    replicate(&pipeline, &["--target-schema=hr"]).await.expect(0, &["has caught up"]);
    assert_eq!(pipeline.on_target("TABLE hr.people").as_deref(), Ok("2|a@b|123"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn replicate_ends_without_a_snapshot_and_for_an_unreadable_table() {
    let pipeline = Pipeline::new(&[]).await;
    pipeline.shop.run(&format!("{TABLES}; CREATE TABLE keyless (n int) ENGINE MyISAM"));

    replicate(&pipeline, &["--source-setting=snapshot.mode=initial_only"]).await.expect(3, &["snapshot.mode"]);
    replicate(&pipeline, &["--source-setting=snapshot.mode=no_data"]).await.expect(0, &["has caught up"]);

    pipeline.shop.run("REVOKE LOCK TABLES ON *.* FROM copier@'127.0.0.1'");
    pipeline.copy.run(&["restart", "copy-source"]).await.expect(0, &[]);
    pipeline.copy.request_copy(&["keyless"]).await;
    replicate(&pipeline, &[]).await.expect(3, &["GRANT LOCK TABLES", "--exclude-tables"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: waits for two periodic catalog checks"]
async fn periodic_check_finds_an_unlogged_table_with_and_without_a_free_connection() {
    let pipeline = Pipeline::new(&[]).await;
    pipeline.shop.run(TABLES);
    pipeline.replicate(&[]).await;
    pipeline.await_healthy().await;

    for (table, connections_max) in [("beside", 0), ("within", 1)] {
        pipeline.shop.run(&format!(
            "SET sql_log_bin = 0; ALTER USER copier@'127.0.0.1' WITH MAX_USER_CONNECTIONS {connections_max}; \
             CREATE TABLE {table}_stream (id int PRIMARY KEY)"
        ));

        let query = format!("SELECT count(*) FROM pg_tables WHERE tablename = '{table}_stream'");
        pipeline.await_target(&query, "1").await;
    }
}
