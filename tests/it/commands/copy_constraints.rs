//! Tests copies of tables with the constraints that PostgreSQL 18 has added.

use super::replicate_urls::databases;
use super::run;
use crate::support::copy_worker::copy_command;
use crate::support::node::{Setup, until};

#[tokio::test(flavor = "multi_thread")]
async fn unvalidated_nulls_and_temporal_keys_are_copied_from_postgres_18() {
    const PRICES: &str = "CREATE TABLE prices (id int4range, during daterange, price int, \
                          PRIMARY KEY (id, during WITHOUT OVERLAPS))";

    let (server, name) = databases().await;
    let copy = format!("{name}_copy");

    server.run_in(&copy, PRICES);
    server.run_in(&name, PRICES);
    server.run_in(
        &name,
        "INSERT INTO prices VALUES ('[1,2)', '[2026-01-01,2027-01-01)', 10); \
         CREATE TABLE stock (code text UNIQUE, n int); INSERT INTO stock VALUES (NULL, NULL), (NULL, 2); \
         ALTER TABLE stock ADD NOT NULL code NOT VALID, ADD NOT NULL n NOT VALID",
    );

    let node = Setup::memory().start().await;
    let source = format!("postgres://postgres@127.0.0.1:{}/{name}", server.port);
    run(&node.url, &[copy_command(), &source, &format!("{source}_copy"), "--yes"]).await.expect(0, &["Created"]);

    assert_eq!(server.run_in(&copy, "SELECT count(*) || ' ' || count(code) || ' ' || count(n) FROM stock"), "2 0 1");

    server.run_in(&name, "UPDATE prices SET price = 11");
    until("the update arrives", async || server.run_in(&copy, "SELECT price FROM prices") == "11").await;

    run(&node.url, &["delete", "*", "--yes", "--drop-resources"]).await.expect(0, &[]);
}
