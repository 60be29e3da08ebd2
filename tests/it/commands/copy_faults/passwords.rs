//! Rotates a password that both connectors read from a file.

use std::fs;
use std::time::Duration;

use super::{CONNECTORS, Database, await_equal, await_recovery};
use crate::commands::{Finished, command, run};
use crate::support::broker::Broker;
use crate::support::copy_worker::copy_command;
use crate::support::postgres::{Postgres, dedicated_postgres};
use crate::support::process::{Worker, sleep_for};

/// Longer than the interval at which a worker reads a rejected secret again.
const FILE_DELAY: Duration = Duration::from_secs(12);

const PROVIDER: [(&str, &str); 2] = [
    ("config.providers", "file"),
    ("config.providers.file.class", "org.apache.kafka.common.config.provider.FileConfigProvider"),
];

fn server_with_password() -> Postgres {
    let server = dedicated_postgres();
    let rules = "host all postgres 127.0.0.1/32 trust\nhost all app 127.0.0.1/32 md5\n";

    fs::write(server.run("SHOW hba_file"), rules).unwrap();
    server.run("CREATE ROLE app LOGIN SUPERUSER PASSWORD 'first-hunter2'; SELECT pg_reload_conf()");
    server
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn rotated_password_is_read_again_after_a_rejected_login() {
    let server = server_with_password();
    let source = Database::create(&server, "CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1)");
    let target = Database::create(&server, "SELECT");

    let broker = Broker::start().await;
    let mut worker = Worker::new(broker.bootstrap(), &PROVIDER);
    let file = worker.directory().join("secrets.properties");
    fs::write(&file, "password=first-hunter2").unwrap();
    worker.start();
    worker.ready().await;

    let [from, to] = [&source, &target].map(|database| database.url().replace("postgres:hunter2", "app"));
    let reference = format!("${{file:{}:password}}", file.display());
    let mut replicate = command(worker.url(), &[copy_command(), &from, &to, "--name=shop", "--yes", "--wait=0"]);
    replicate.env("CONNECT_NODE_SOURCE_PASSWORD", &reference).env("CONNECT_NODE_TARGET_PASSWORD", &reference);
    Finished::of(&mut replicate).await.expect(0, &[]);
    await_equal(&worker, &source, &target, &["orders"]).await;

    // Each task loses its sessions before the file has the new password.
    server.run("ALTER ROLE app PASSWORD 'second-hunter2'");
    for (connector, database) in [("shop-sink", &target), ("shop-source", &source)] {
        database.run(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
             WHERE usename = 'app' AND datname = current_database()",
        );
        source.run("INSERT INTO orders SELECT max(id) + 1 FROM orders");
        worker.eventually(connector, async || worker.states(connector).await == ["RUNNING", "FAILED"]).await;
    }

    sleep_for(FILE_DELAY).await;
    assert!(!worker.log().contains("restarting, because"), "the secret is unchanged");
    assert!(!run(worker.url(), &["status", "--json"]).await.stdout.contains("hunter2"));

    fs::write(&file, "password=second-hunter2").unwrap();
    await_equal(&worker, &source, &target, &["orders"]).await;

    // The stream stays open, but a repeated copy needs another session.
    server.run("ALTER ROLE app PASSWORD 'third-hunter2'");
    fs::write(&file, "password=third-hunter2").unwrap();
    target.run("DELETE FROM orders");
    run(worker.url(), &["snapshot", "shop-source", "public.orders"]).await.expect(0, &[]);
    await_equal(&worker, &source, &target, &["orders"]).await;

    for connector in CONNECTORS {
        await_recovery(&worker, "it runs", async || worker.states(connector).await == ["RUNNING"; 2]).await;
    }
    assert!(worker.log().contains("restarting, because"));
    assert!(!worker.log().contains("hunter2"));
}
