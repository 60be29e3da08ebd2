//! Tests that `replicate` reads a URL as the database's own client does.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use super::{Finished, command, run};
use crate::support::mariadb::mariadb;
use crate::support::node::{Setup, until};
use crate::support::postgres::{Postgres, postgres};
use crate::support::unique;

/// Creates a database with one row, and an empty one whose name also has `_copy`.
pub(super) async fn databases() -> (&'static Postgres, String) {
    let server = tokio::task::spawn_blocking(postgres).await.unwrap();
    let name = unique("urls").replace('-', "_");

    server.run(&format!("CREATE DATABASE {name}"));
    server.run(&format!("CREATE DATABASE {name}_copy"));
    server.run_in(&name, "CREATE TABLE people (id int PRIMARY KEY); INSERT INTO people VALUES (1)");
    (server, name)
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_uses_a_socket_a_schema_and_the_environment_of_the_command() {
    let (server, name) = databases().await;
    let node = Setup::memory().start().await;

    let home = tempfile::tempdir().unwrap();
    let file = home.path().join(".pgpass");
    fs::write(&file, format!("*:*:{name}:postgres:hunter2")).unwrap();
    fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();

    let socket = server.run("SHOW unix_socket_directories");
    let source = format!("host={socket} port={} dbname={name} application_name={name}", server.port);
    let target = format!("postgresql+psycopg2:///{name}_copy?host={socket}&port={}&schema=Reports", server.port);

    let mut plain = command(&node.url, &["replicate", &source, &target, "--print"]);
    plain.env("HOME", home.path()).env("PGUSER", "postgres");
    Finished::of(&mut plain).await.expect(0, &["Reports.people"]);

    let mut replicate = command(&node.url, &["replicate", &source, &target, "--name=shop", "--yes", "--wait=0"]);
    replicate.env("HOME", home.path()).env("PGUSER", "postgres").env_remove("PGPASSWORD");
    Finished::of(&mut replicate).await.expect(0, &["Using PGUSER", "Created"]);

    let tables = "SELECT schemaname FROM pg_tables WHERE tablename = 'people'";
    until("the table exists", async || server.run_in(&format!("{name}_copy"), tables) == "Reports").await;

    let ports = format!("SELECT client_port FROM pg_stat_replication WHERE application_name = '{name}'");
    until("the source streams through the socket", async || server.run(&ports) == "-1").await;
    assert_eq!(node.get("/connectors/shop-source/config").await.body.json()["database.password"], "hunter2");

    let repeated = Finished::of(&mut replicate).await.expect(0, &["exists already"]);
    assert!(!repeated.stdout.contains("was not applied"), "{repeated:#?}");

    replicate.env("PGPASSWORD", "new").env("PGSSLMODE", "require");
    Finished::of(&mut replicate).await.expect(0, &["database.password", "database.sslmode", "was not applied"]);

    run(&node.url, &["delete", "shop-*", "--yes", "--drop-resources"]).await.expect(0, &["Dropped"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn schema_of_the_target_does_not_merge_those_of_the_source() {
    let (server, name) = databases().await;
    server.run_in(&name, "CREATE SCHEMA sales; CREATE TABLE sales.people (id int PRIMARY KEY)");

    let node = Setup::memory().start().await;
    let source = format!("postgres://postgres@127.0.0.1:{}/{name}", server.port);
    let target = format!("{source}_copy?currentSchema=reports");

    let planned = run(&node.url, &["replicate", &source, &target, "--print"]).await;
    planned.expect(0, &["several schemas", "public.people, sales.people"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn demand_for_tls_fails_a_new_copy_and_is_named_for_an_existing_one() {
    let (server, name) = databases().await;
    let node = Setup::memory().start().await;

    let source = format!("postgres://postgres@127.0.0.1:{}/{name}", server.port);
    let target = format!("{source}_copy");
    let replicate = async |source: &str, target: &str, option: &str| {
        run(&node.url, &["replicate", source, target, "--wait=0", "--yes", option]).await
    };

    let bound_source = format!("{source}?channel_binding=require");
    replicate(&bound_source, &target, "--print").await.expect(3, &["channel binding"]);
    replicate(&source, &format!("{target}?ssl_mode=require"), "--print").await.expect(3, &["TLS"]);

    let mut with_variable = command(&node.url, &["replicate", &source, &target, "--print"]);
    Finished::of(with_variable.env("PGSSLMODE", "verify-full")).await.expect(3, &["Using PGSSLMODE", "TLS"]);

    replicate(&source, &target, "--source-setting=tasks.max=1").await.expect(0, &["Created"]);

    let other_target = format!("{target}?schema=reports&sslmod=require");
    let repeated = replicate(&bound_source, &other_target, "--sink-setting=tasks.max=1").await;
    repeated.expect(0, &["exists already", "database.channelBinding", "tables stay", "sslmod "]);
    assert_eq!(node.get("/connectors").await.body.json().as_array().unwrap().len(), 2);

    run(&node.url, &["delete", "*", "--yes", "--drop-resources"]).await.expect(0, &[]);
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_target_follows_its_socket_and_its_demand_for_tls() {
    let (server, name) = databases().await;
    let target = tokio::task::spawn_blocking(mariadb).await.unwrap();
    target.run(&format!("CREATE DATABASE {name}"));

    let node = Setup::memory().start().await;
    let source = format!("postgres://postgres@127.0.0.1:{}/{name}", server.port);
    let plan = async |target: String| run(&node.url, &["replicate", &source, &target, "--print"]).await;

    let socket = target.run("SELECT @@socket");
    let url = format!("mysql://root@localhost:{}/{name}", target.port);
    plan(format!("{url}?socket={socket}")).await.expect(0, &["will be created"]);
    plan(format!("{url}?socket={socket}.missing")).await.expect(3, &["No such file"]);
    plan(format!("{url}?host=127.0.0.1&ssl=true")).await.expect(3, &["cannot connect"]);
}
