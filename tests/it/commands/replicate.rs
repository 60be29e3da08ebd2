//! Tests `replicate`, and the removal of its slot.

use super::run;
use crate::support::copy_worker::copy_command;
use crate::support::node::Setup;
use crate::support::postgres::postgres;
use crate::support::unique;

#[tokio::test(flavor = "multi_thread")]
async fn postgres_is_copied_to_sqlite_and_the_slot_is_dropped() {
    let server = tokio::task::spawn_blocking(postgres).await.unwrap();
    let name = unique("shop").replace('-', "_");
    server.run(&format!("CREATE DATABASE {name}"));
    server.run_in(
        &name,
        "CREATE TABLE orders (id int PRIMARY KEY, note text, paid boolean DEFAULT true); \
         INSERT INTO orders VALUES (1, repeat('x', 1100000), NULL)",
    );

    let node = Setup::memory().start().await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("copy.db");
    let source = format!("postgres://postgres:hunter2@127.0.0.1:{}/{name}", server.port);
    let target = format!("sqlite:{}", file.display());

    let replicate = async |target: &str, option: &str| {
        let finished = run(&node.url, &[copy_command(), &source, target, "--name=shop", option]).await;
        assert!(!format!("{finished:?}").contains("hunter2"), "{finished:#?}");
        finished
    };

    replicate(&source.replace("127.0.0.1", "localhost"), "--yes").await.expect(3, &["the source database itself"]);
    replicate(&target, "--tables=orders,typo").await.expect(3, &["typo"]);
    let output = ["Will create the replication slot", "-roots and copy_shop_", "has caught up"];
    replicate(&target, "--yes").await.expect(0, &output);

    let copy = rusqlite::Connection::open(&file).unwrap();
    let length = copy.query_row("SELECT length(note) FROM orders WHERE paid IS NULL", [], |row| row.get::<_, i64>(0));
    assert_eq!(length.unwrap(), 1_100_000);

    let printed = replicate(&target, "--print").await.expect(0, &["shop-source exists already", "[hidden]"]).json();
    assert_eq!(printed[0]["config"]["provide.positions"], "true");

    run(&node.url, &[copy_command(), &source, &target, "--print"]).await.expect(3, &["whose sink is shop-sink"]);

    run(&node.url, &["delete", "shop-*", "--yes", "--drop-resources"])
        .await
        .expect(0, &["Dropped the replication slot"]);
    assert_eq!(server.run(&format!("SELECT count(*) FROM pg_replication_slots WHERE database = '{name}'")).trim(), "0");

    replicate(&target, "--print").await.expect(0, &["deletes the offsets and marks of the ended copy"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn missing_generated_column_is_named_unless_it_is_excluded() {
    let server = tokio::task::spawn_blocking(postgres).await.unwrap();
    let name = unique("sums").replace('-', "_");
    server.run(&format!("CREATE DATABASE {name}"));
    server.run_in(
        &name,
        "CREATE TABLE t (id int PRIMARY KEY, twice int GENERATED ALWAYS AS (id * 2) STORED, \
         unwanted int GENERATED ALWAYS AS (id * 3) STORED); INSERT INTO t VALUES (1), (2)",
    );

    let node = Setup::memory().start().await;
    let directory = tempfile::tempdir().unwrap();
    let source = format!("postgres://postgres:hunter2@127.0.0.1:{}/{name}", server.port);
    let target = format!("sqlite:{}", directory.path().join("copy.db").display());
    let exclusion = "--source-setting=column.exclude.list=public.t.unwanted";

    let finished = run(&node.url, &[copy_command(), &source, &target, "--name=sums", "--yes", exclusion]).await;
    if server.version() >= 18 {
        finished.expect(0, &["has caught up"]);
    } else {
        finished.expect(3, &["does not publish: twice. Add"]);
    }

    run(&node.url, &["delete", "sums-*", "--yes", "--drop-resources"]).await.expect(0, &["Dropped"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn values_near_the_record_size_limit_are_copied_through_kafka() {
    let server = tokio::task::spawn_blocking(postgres).await.unwrap();
    let name = unique("large").replace('-', "_");
    server.run(&format!("CREATE DATABASE {name}"));
    server.run_in(
        &name,
        "CREATE TABLE t (id int PRIMARY KEY, note text, image bytea); \
         INSERT INTO t VALUES (1, E'\\n' || repeat('x', 40000000), repeat('y', 16000000)::bytea)",
    );

    let node = Setup::kafka().await.start().await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("copy.db");
    let source = format!("postgres://postgres:hunter2@127.0.0.1:{}/{name}", server.port);
    let target = format!("sqlite:{}", file.display());

    run(&node.url, &[copy_command(), &source, &target, "--yes"]).await.expect(0, &["has caught up"]);

    let copy = rusqlite::Connection::open(&file).unwrap();
    let length = copy.query_row("SELECT length(note) + length(image) FROM t", [], |row| row.get::<_, i64>(0));
    assert_eq!(length.unwrap(), 56_000_001);

    run(&node.url, &["delete", "*", "--yes", "--drop-resources"]).await.expect(0, &["Dropped"]);
}
