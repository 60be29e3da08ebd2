//! Tests names that PostgreSQL cannot have, and tables that the target rejects.

use super::*;
use crate::support::copy_worker::{CopyWorker, copy_command};
use crate::support::mariadb::{dedicated_mariadb, is_mysql};

fn long_name(end: char) -> &'static str {
    format!("{}{end}", "n".repeat(63)).leak()
}

#[tokio::test]
async fn system_and_long_column_names_are_mapped() {
    let mut replica = Replica::new(Product::Postgres).await;
    let long = long_name('1');
    let row = |op, key, value| event_of("t", op, &[int("xmin", key)], &[int("ctid", value), int(long, value)]);

    replica.put(&[row("c", 1, 1), row("c", 2, 2), row("u", 1, 3), row("d", 2, 2)]).await;

    replica.assert_rows(&format!("xmin_, ctid_, {long}"), &["1|3|3"]).await;
}

#[tokio::test]
async fn colliding_columns_keep_their_names_when_one_is_dropped() {
    let mut replica = Replica::new(Product::Postgres).await;
    let [one, two] = ['1', '2'].map(long_name);

    replica.put(&[event("c", 1, &[int("xmin", 2), int("xmin_", 3), int(one, 4), int(two, 5)])]).await;
    replica.put(&[event("c", 2, &[int("xmin", 6), int(two, 7)])]).await;

    replica.assert_rows("t::text", &["(1,2,3,4,5)", "(2,6,,,7)"]).await;
    assert!(replica.tables().marks().is_empty());
}

#[tokio::test]
async fn later_collision_marks_the_table() {
    let mut replica = Replica::new(Product::Postgres).await;

    replica.put(&[event("c", 1, &[int("xmin", 2)])]).await;
    replica.put(&[event("c", 2, &[int("xmin", 3), int("xmin_", 4)])]).await;

    let marks = format!("{:?}", replica.tables().marks());
    assert!(marks.contains("several columns would be named xmin_"), "{marks}");
}

#[tokio::test]
async fn rejected_statement_is_not_its_own_remedy() {
    let mut replica = Replica::new(Product::Postgres).await;
    let columns: Vec<Cell> = (0..1600).map(|index| int(format!("c{index}").leak(), 0)).collect();

    replica.put(&[event("c", 1, &columns)]).await;

    let status = replica.tables().status("public.t").unwrap();
    assert!(status.problem.unwrap().contains("1600 columns"));
    assert_eq!(status.statement, None);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn server_that_requires_primary_keys_is_named_in_the_plan_and_the_health() {
    let variable = if is_mysql() { "sql_require_primary_key" } else { "innodb_force_primary_key" };
    let server = dedicated_mariadb(&[]);
    server.run(&format!("CREATE DATABASE copy; SET GLOBAL {variable} = ON"));

    let name = unique("keyless").replace('-', "_");
    postgres().run(&format!("CREATE DATABASE {name}"));
    postgres()
        .run_in(&name, "CREATE TABLE log (n int); INSERT INTO log VALUES (7); CREATE TABLE keyed (id int PRIMARY KEY)");

    let copy = CopyWorker::launch("public", "");
    copy.worker.ready().await;

    let source = format!("postgres://postgres@127.0.0.1:{}/{name}", postgres().port);
    let target = format!("mysql://root@127.0.0.1:{}/copy", server.port);
    let plan = copy.run(&[copy_command(), &source, &target, "--yes", "--wait=0s", "--name=copy"]).await;
    plan.expect(0, &[&format!("{variable}=ON prevents their creation: log")]);

    let tables = async || copy.get("/connectors/copy-sink/tables").await.to_string();

    assert!(copy.reaches(async || tables().await.contains(variable)).await);
    assert!(!tables().await.contains("CREATE TABLE"), "{}", tables().await);

    server.run("CREATE TABLE copy.log (n int, own bigint AUTO_INCREMENT PRIMARY KEY)");
    assert!(copy.reaches(async || server.run("SELECT n FROM copy.log") == "7").await);
    copy.run(&["delete", "copy-*", "--yes", "--drop-resources"]).await.expect(0, &[]);
}
