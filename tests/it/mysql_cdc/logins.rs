//! Tests MariaDB's own authentication methods with every connector that logs in to it.

use super::fixture::Pipeline;
use crate::support::copy_worker::copy_command;
use crate::support::mariadb::is_mysql;

const JDBC_SOURCE: &str = "io.confluent.connect.jdbc.JdbcSourceConnector";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn every_connector_logs_in_with_ed25519_and_a_missing_method_is_explained() {
    if is_mysql() {
        return;
    }

    let pipeline = Pipeline::new(&["--plugin-load-add=auth_ed25519", "--plugin-load-add=auth_pam_v1"]).await;
    let Pipeline { shop, copy, .. } = &pipeline;
    shop.run(
        "ALTER USER admin@'127.0.0.1' IDENTIFIED VIA ed25519 USING PASSWORD('secret');
         ALTER USER copier@'127.0.0.1' IDENTIFIED VIA pam;
         CREATE DATABASE moved; CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)",
    );
    let target = shop.url("admin").replace("/shop", "/moved");

    let rejected = copy.run(&[copy_command(), &shop.url("copier"), &target, "--name", "other"]).await;
    let output = format!("{}{}", rejected.stdout, rejected.stderr);
    assert!(output.contains("the method dialog") && output.contains("a single supported method"), "{output}");

    // This tests both connections, and then starts the sink and the source.
    copy.create_copy(&shop.url("admin"), &target, &[]).await;
    let has_rows = |ids: &str| shop.try_run("SELECT id FROM moved.t ORDER BY id").is_ok_and(|rows| rows == ids);
    assert!(copy.reaches(async || has_rows("1")).await);

    shop.run("INSERT INTO t VALUES (2)");
    assert!(copy.reaches(async || has_rows("1\n2")).await);

    let url = format!("jdbc:mariadb://127.0.0.1:{}/shop", shop.server.port);
    let settings = [
        ("connector.class", JDBC_SOURCE),
        ("connection.url", &url),
        ("connection.user", "admin"),
        ("connection.password", "secret"),
        ("mode", "incrementing"),
        ("incrementing.column.name", "id"),
        ("table.whitelist", "t"),
        ("topic.prefix", "polled_"),
    ];
    copy.worker.put_config("polling", &settings).await;
    assert!(copy.reaches(async || copy.get("/topics/polled_t/records?limit=1").await["ends"][0] == 2).await);
}
