//! Tests `replicate --prepare-schema` and `promote`.

mod completion;

use serde_json::{Value, json};

use super::verify::Database;
use super::{Finished, run};
use crate::support::copy_worker::copy_command;
use crate::support::node::until;
use crate::support::postgres::{Postgres, postgres};
use crate::support::process::{Worker, binary};
use crate::support::unique;

const SCHEMA: &str = concat!(r"\i '", env!("CARGO_MANIFEST_DIR"), "/tests/it/commands/promote/schema.sql'");
const ORDERS: &str = "CREATE TABLE orders (id serial PRIMARY KEY, item text); INSERT INTO orders VALUES (DEFAULT)";

/// A worker, and two databases whose owner is no superuser.
struct Move<'a> {
    worker: Worker,
    url: String,
    user: String,
    source: Database<'a>,
    target: Database<'a>,
}

impl<'a> Move<'a> {
    async fn new(schema: &str, settings: &[(&str, &str)]) -> Self {
        Move::between([postgres(); 2], schema, settings).await
    }

    async fn between(servers: [&'a Postgres; 2], schema: &str, settings: &[(&str, &str)]) -> Self {
        let user = unique("mover").replace('-', "_");
        for server in &servers[..if servers[0].port == servers[1].port { 1 } else { 2 }] {
            server.run(&format!("CREATE ROLE {user} LOGIN REPLICATION"));
        }

        let extension = format!(
            "CREATE SCHEMA tools; COMMENT ON SCHEMA tools IS 'shared'; GRANT USAGE ON SCHEMA tools TO {user}; \
             CREATE EXTENSION pg_buffercache SCHEMA tools"
        );
        let [source, target] = servers.map(|server| Database::create(server, &extension));
        for database in [&source, &target] {
            database.run(&format!("ALTER DATABASE {} OWNER TO {user}", database.name));
        }
        source.run(&format!("SET ROLE {user};{schema}"));

        // `pg_dump` would fail if it inherited the service.
        let programs = source.run("SELECT setting FROM pg_config WHERE name = 'BINDIR'");
        let mut worker = Worker::new("memory:a", settings);
        worker.set_program(&["env", &format!("PATH={programs}"), "PGSERVICE=absent", &binary(), "distributed"]);
        worker.start();
        worker.ready().await;

        Move { url: worker.url().to_owned(), worker, user, source, target }
    }

    fn urls(&self) -> [String; 2] {
        let login = format!("//{}:", self.user);

        [&self.source, &self.target].map(|it| it.url().replace("//postgres:", &login))
    }

    async fn replicate(&self, options: &[&str]) -> Finished {
        let [source, target] = self.urls();
        let arguments = [copy_command(), &source, &target, "--name=shop", "--prepare-schema", "--yes"];

        run(&self.url, &[&arguments, options].concat()).await
    }

    async fn promote(&self, option: &str) -> Finished {
        run(&self.url, &["promote", "shop", "--json", option]).await
    }

    async fn post(&self, query: &str, body: Value) -> Value {
        let reply = self.worker.call("POST", &format!("/replications/shop/promotion{query}"), Some(&body)).await;

        reply.unwrap().body.json().clone()
    }

    async fn end(&self) {
        run(&self.url, &["delete", "shop", "--yes", "--drop-resources"]).await.expect(0, &[]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn prepared_target_is_promoted_once_it_lacks_nothing() {
    let shop = Move::new(SCHEMA, &[]).await;
    let Move { source, target, user, url, .. } = &shop;

    shop.replicate(&["--tables=orders"]).await.expect(3, &["only a whole and unchanged database"]);
    shop.replicate(&[]).await.expect(0, &[]);
    shop.replicate(&["--wait=0"]).await.expect(0, &["the target's schema stays as it is"]);
    shop.promote("--rehearse").await.expect(0, &[]);
    assert_eq!(target.run("SELECT is_called FROM orders_id_seq"), "f");

    let uncopied = format!("SET ROLE {user}; INSERT INTO cache VALUES (1); SELECT lo_from_bytea(77, 'a')");
    source.run(&format!("{uncopied}; REFRESH MATERIALIZED VIEW totals"));
    target.run("DROP INDEX open_orders; CREATE UNIQUE INDEX own ON orders (amount)");

    let result = shop.promote("--yes").await.expect(3, &[]).json();
    assert!(result["findings"].as_array().unwrap().iter().any(|finding| finding["kind"] == "unique index"), "{result}");

    target.run(&format!("{uncopied}; DROP INDEX own"));
    shop.promote("--yes").await.expect(0, &["retains WAL"]);

    let next = "SELECT nextval(oid) FROM pg_class WHERE relkind = 'S' ORDER BY relname";
    assert_eq!(target.run(next), "-8\n2\n3\n50");
    for option in ["--yes", "--rehearse"] {
        assert_eq!(shop.promote(option).await.expect(3, &["promoted earlier"]).json()["promoted"], true);
    }
    assert_eq!(target.run(next), "-9\n3\n4\n51");
    assert_eq!(target.run("SELECT state FROM __connect.__connect_positions"), "promoted");
    run(url, &["describe", "shop"]).await.expect(0, &["Promoted:"]);

    run(url, &["resume", "shop-sink"]).await;
    until("the sink fails", async || run(url, &["describe", "shop-sink"]).await.shows(0, &["has been promoted"])).await;

    run(url, &["set", "shop-sink", "target.promoted=false", "--yes"]).await;
    until("the guard holds", async || run(url, &["describe", "shop-sink"]).await.shows(0, &["DELETE FROM"])).await;
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn late_writes_and_wrong_rows_prevent_a_promotion_but_heartbeats_do_not() {
    let shop = Move::new(&format!("{ORDERS}; CREATE TABLE beats (id serial PRIMARY KEY)"), &[]).await;
    let heartbeat = "--source-setting=heartbeat.action.query=INSERT INTO beats VALUES (DEFAULT)";
    shop.replicate(&[heartbeat, "--source-setting=heartbeat.interval.ms=500"]).await.expect(0, &[]);
    shop.promote("--rehearse").await.expect(0, &[]);

    let request = json!({"checkpoint": shop.post("?dryRun=true", json!({})).await["checkpoint"]});
    assert_eq!(shop.post("", json!({})).await["error_code"], 400);
    assert_eq!(shop.post("", request.clone()).await["error_code"], 409);

    run(&shop.url, &["verify", "shop", "beats"]).await.expect(0, &[]);
    let result = shop.post("", request.clone()).await;
    let is_uncovered = |finding: &Value| finding["problem"] == "not covered by the verification";
    assert!(result["findings"].as_array().unwrap().iter().any(is_uncovered), "{result}");
    assert_eq!(result["writes"], json!([]));

    run(&shop.url, &["verify", "shop"]).await.expect(0, &[]);
    shop.source.run("UPDATE orders SET item = 'late'");
    assert_eq!(shop.post("", request).await["writes"], json!(["the source has changed since the promotion began"]));

    shop.target.run("INSERT INTO orders VALUES (9)");
    shop.promote("--yes").await.expect(3, &["1 extra"]);

    shop.target.run("DELETE FROM orders WHERE id = 9");
    shop.promote("--yes").await.expect(0, &[]);
    assert_eq!(shop.target.run("SELECT item FROM orders"), "late");
    shop.end().await;

    let other = [copy_command(), &shop.source.url(), &shop.target.url(), "--name=other", "--yes"];
    run(&shop.url, &other).await.expect(3, &["has been promoted", "WHERE id = 'promoted:shop-sink'"]);

    shop.target.run("DELETE FROM __connect.__connect_positions WHERE id = 'promoted:shop-sink'");
    shop.replicate(&[]).await.expect(3, &["rows that this copy has not written"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn settings_are_copied_to_the_target_database_once_nothing_prevents_that() {
    let shop = Move::new(ORDERS, &[]).await;
    let Move { source, target, user, .. } = &shop;
    let settings = |database: &Database| {
        database.run(
            "SELECT setrole::regrole, lower(setting) FROM pg_db_role_setting, pg_database d, unnest(setconfig) setting \
             WHERE d.oid = setdatabase AND datname = current_database() AND setting !~ 'read_only' ORDER BY 1, 2",
        )
    };
    shop.copy(&["--prepare-schema"]).await.expect(0, &[]);

    let [old, new] = [&source.name, &target.name];
    source.run(&format!(
        r#"CREATE ROLE {user}_web; ALTER ROLE {user}_web IN DATABASE {old} SET statement_timeout = '7s';
           ALTER ROLE {user} IN DATABASE {old} SET search_path = "$user", "A, b", public;
           ALTER DATABASE {old} SET DateStyle = ISO, DMY; ALTER DATABASE {old} SET timezone = 'Asia/Tokyo';
           ALTER DATABASE {old} SET app.key = 'planted-s3cret'; ALTER DATABASE {new} SET timezone = 'UTC';
           ALTER DATABASE {old} SET default_transaction_read_only = on"#
    ));

    for option in ["--rehearse", "--yes"] {
        let finished = shop.promote(option).await.expect(3, &["search_path of the role", "another value"]);
        assert!(!format!("{finished:?}").contains("planted-s3cret"), "{finished:#?}");
        assert_eq!(settings(target), "-|timezone=utc");
    }

    let result = shop.promote("--rehearse").await.json();
    let findings = result["findings"].as_array().unwrap();
    let names: Vec<&str> = findings.iter().map(|finding| finding["name"].as_str().unwrap()).collect();
    let timeout = format!("statement_timeout of the role {user}_web");
    assert_eq!(names, ["app.key of the database", "timezone of the database", &timeout]);

    for statement in findings.iter().filter_map(|finding| finding["statement"].as_str()) {
        target.run(statement);
    }
    target.run(&format!("ALTER DATABASE {new} SET app.key = 'planted-s3cret'"));

    shop.promote("--yes").await.expect(0, &["default_transaction_read_only of the database: not copied"]);
    assert_eq!(settings(target), settings(source));
    assert_eq!(target.run("SHOW default_transaction_read_only"), "off");

    target.run(&format!("ALTER DATABASE {old} RESET default_transaction_read_only"));
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn moving_needs_the_role_edit_on_both_connectors_and_is_audited() {
    let directory = tempfile::tempdir().unwrap();
    let [users, roles] = ["users", "roles"].map(|name| directory.path().join(name).display().to_string());
    std::fs::write(&users, "ann=a\nbob=a\n").unwrap();
    std::fs::write(&roles, "anonymous=view\nann=edit shop-*\nbob=edit shop-sink, operate shop-source\n").unwrap();

    let mut shop = Move::new(ORDERS, &[("access.users.file", &users), ("access.file", &roles)]).await;
    let [ann, bob] = ["ann", "bob"].map(|user| shop.url.replace("://", &format!("://{user}:a@")));

    shop.url.clone_from(&bob);
    shop.replicate(&[]).await.expect(1, &["role edit"]);
    assert_eq!(shop.target.run("SELECT to_regclass('orders')"), "");

    shop.url = ann;
    shop.replicate(&[]).await.expect(0, &[]);
    for option in ["--yes", "--rehearse"] {
        run(&bob, &["promote", "shop", option]).await.expect(1, &["role edit"]);
    }

    shop.target.run("ALTER TABLE __connect.__connect_positions ADD CHECK (state <> 'promoted')");
    shop.promote("--yes").await.expect(0, &["The cleanup has failed"]);
    run(&shop.url, &["history", "shop-sink", "--diff"]).await.expect(0, &["ann", "target.promoted"]);

    let log = shop.worker.log();
    for (user, status) in [("ann", "200"), ("bob", "403")] {
        let parts = ["audit", "/replications/shop/promotion", user, status];
        assert!(log.lines().any(|line| parts.iter().all(|part| line.contains(part))), "{log}");
    }
    assert!(!log.contains("hunter2"));
    shop.end().await;
}
