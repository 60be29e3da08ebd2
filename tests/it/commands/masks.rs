//! Tests exclusions and masks in a copy, from its plan to its verification.

use super::run;
use crate::support::copy_worker::copy_command;
use crate::support::node::{Setup, until};
use crate::support::postgres::postgres;
use crate::support::unique;

#[tokio::test(flavor = "multi_thread")]
async fn hidden_columns_are_listed_and_stay_hidden_after_a_rename() {
    let server = tokio::task::spawn_blocking(postgres).await.unwrap();
    let names = ["staff", "copy"].map(|name| unique(name).replace('-', "_"));
    for name in &names {
        server.run(&format!("CREATE DATABASE {name}"));
    }
    server.run_in(
        &names[0],
        r#"CREATE TABLE t (id int PRIMARY KEY, ssn text, doc jsonb, mail text);
           INSERT INTO t VALUES (1, 'private', '"private"', 'private')"#,
    );

    let node = Setup::memory().start().await;
    let [source, target] =
        names.each_ref().map(|name| format!("postgres://postgres:hunter2@127.0.0.1:{}/{name}", server.port));
    let arguments = [
        copy_command(),
        &source,
        &target,
        "--name=staff",
        "--yes",
        "--source-setting=column.exclude.list=public.t.ssn",
        "--source-setting=column.mask.with.3.chars=public.t.doc",
        "--source-setting=column.mask.hash.v2.SHA-256.with.salt.pepper=public.t.mail",
        "--source-setting=max.bacth.size=9",
    ];
    let expected = ["exclude public.t.ssn", "mask public.t.doc, public.t.mail", "did you mean `max.batch.size`"];
    run(&node.url, &arguments).await.expect(0, &expected);

    server.run_in(&names[0], "ALTER TABLE t RENAME ssn TO tax; INSERT INTO t SELECT 2, tax, doc, mail FROM t");
    let hidden_rows = "SELECT count(*) FROM t WHERE doc = '***' AND t::text NOT LIKE '%private%'";
    until("both rows have arrived", async || server.run_in(&names[1], hidden_rows).trim() == "2").await;

    run(&node.url, &["verify", "staff-sink"]).await.expect(0, &[]);
    run(&node.url, &["delete", "staff-*", "--yes", "--drop-resources"]).await.expect(0, &["Dropped"]);
}
