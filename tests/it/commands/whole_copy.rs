//! Tests the commands that take a copy's name, and the reuse of an ended copy's name.

use std::fs;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::{Finished, run};
use crate::scenarios::client::call;
use crate::support::broker::{Broker, BrokerOptions, broker};
use crate::support::postgres::{Postgres, postgres};
use crate::support::process::Worker;
use crate::support::unique;

const ROWS: &str = "SELECT string_agg(id || note, ',' ORDER BY id) FROM orders";

/// A worker, a source database, and the targets `a` and `b`. The default name of a copy is the source's name.
struct Fixture {
    worker: Worker,
    /// The URL for commands.
    url: String,
    server: &'static Postgres,
    name: String,
}

impl Fixture {
    async fn start(bootstrap: &str, settings: &[(&str, &str)]) -> Fixture {
        let server = tokio::task::spawn_blocking(postgres).await.unwrap();
        let name = unique("w").replace('-', "_");
        for suffix in ["", "a", "b"] {
            server.run(&format!("CREATE DATABASE {name}{suffix}"));
        }
        server.run_in(
            &name,
            "CREATE TABLE orders (id int PRIMARY KEY, note text); CREATE TABLE \"no rows\" (id int PRIMARY KEY); \
             INSERT INTO orders SELECT generate_series(1, 9), 'x'",
        );

        let mut worker = Worker::new(bootstrap, settings);
        worker.start();
        worker.ready().await;
        Fixture { url: worker.url().to_owned(), worker, server, name }
    }

    /// Runs a command line in which `@` stands for the default name.
    async fn run(&self, line: &str) -> Finished {
        run(&self.url, &line.replace('@', &self.name).split(' ').collect::<Vec<_>>()).await
    }

    async fn replicate(&self, target: &str, option: &str) -> Finished {
        let source = format!("postgres://postgres:hunter2@127.0.0.1:{}/{}", self.server.port, self.name);
        let line = format!("replicate {source} {source}{target} --yes {}", option.replace('@', &self.name));

        run(&self.url, &line.split(' ').collect::<Vec<_>>()).await
    }

    /// Changes the source, and checks that a new copy has exactly its rows.
    async fn copy_anew(&self, target: &str, option: &str) -> Finished {
        self.sql(
            "",
            "DELETE FROM orders WHERE id = (SELECT min(id) FROM orders); UPDATE orders SET note = note || 'y'",
        );

        let finished = self.replicate(target, option).await.expect(0, &["Created the connectors", "has caught up"]);
        assert_eq!(self.sql(target, ROWS), self.sql("", ROWS));
        finished
    }

    fn sql(&self, target: &str, statement: &str) -> String {
        self.server.run_in(&format!("{}{target}", self.name), statement).trim().to_owned()
    }

    fn slots(&self) -> String {
        self.sql("", "SELECT count(*) FROM pg_replication_slots WHERE database = current_database()")
    }

    async fn has_topic(&self, suffix: &str) -> bool {
        self.worker.get(&format!("/topics/{}.{suffix}", self.name)).await.status == 200
    }
}

fn embedded(directory: &tempfile::TempDir) -> String {
    format!("embedded:{}/data", directory.path().display())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn commands_take_the_name_of_a_copy_unless_a_connector_has_it() {
    let directory = tempfile::tempdir().unwrap();
    let copy = Fixture::start(&embedded(&directory), &[]).await;
    copy.copy_anew("a", "--name=shop").await;

    let described = copy.run("describe shop").await.expect(0, &[&format!("/{}a\n", copy.name), "public.orders"]);
    assert!(!described.stdout.contains("hunter2"), "{described:#?}");
    assert_eq!(copy.run("describe shop --json").await.json()["tables"].as_array().unwrap().len(), 2);
    copy.run("describe sho").await.expect(1, &["no connector is named sho;"]);

    copy.sql("a", "DELETE FROM orders WHERE id = 5");
    copy.run("verify shop").await.expect(3, &["connect-node verify shop --repair"]);
    copy.run("tables shop").await.expect(0, &["tables shop --dismiss=public.orders"]);
    copy.run("tables shop --dismiss=public.orders").await.expect(0, &["the marks of 1 table"]);
    copy.run("tables shop --dismiss=public.orders").await.expect(1, &["no marked table"]);

    copy.run("snapshot shop public.orders").await.expect(0, &["connect-node tables shop\n"]);
    copy.worker.eventually("the row is back", async || copy.sql("a", ROWS) == copy.sql("", ROWS)).await;

    copy.run("pause shop shop-sink").await.expect(0, &["Paused 2 connectors."]);
    assert_eq!(copy.run("describe shop --json").await.json()["health"], "paused");
    copy.run("resume shop").await.expect(0, &["2 tasks running"]);

    let namesake = [("connector.class", "DatagenSource"), ("template", "orders"), ("topic", "t"), ("count", "1")];
    copy.worker.put_config("shop", &namesake).await;
    copy.run("delete shop --yes").await.expect(0, &["Deleted shop.\n"]);

    copy.run("delete shop").await.expect(2, &["This deletes 2 topics", "--yes"]);
    copy.run("delete shop --dry-run").await.expect(0, &["Would delete 2 topics", "Would drop the replication slot"]);

    copy.run("delete shop-sink --yes").await.expect(0, &[]);
    copy.run("verify shop").await.expect(1, &["lacks its connector shop-sink"]);
    copy.run("describe shop").await.expect(0, &["shop: failed"]);

    let ended = copy.run("delete shop --yes --json").await.expect(0, &["Dropped"]).json();
    assert_eq!(ended[0]["copy"]["topics"], json!(["shop.public.no_rows-480195be9c0a724f", "shop.public.orders"]));
    assert_eq!(copy.slots(), "0");
    assert_eq!(copy.sql("a", ROWS), copy.sql("", ROWS));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn copy_that_keeps_other_rows_is_announced_and_healthy() {
    let copy = Fixture::start("memory:a", &[]).await;

    let created = copy.copy_anew("a", "--sink-setting=delete.stale.rows=false").await;
    assert!(!created.expect(0, &["neither checks itself nor follows"]).stdout.contains("once a day"));
    assert_ne!(copy.run("describe @ --json").await.json()["health"], "at_risk");

    copy.run("delete @ --yes --drop-resources").await.expect(0, &[]);
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_from_elsewhere_are_replaced_only_once_they_are_taken_over() {
    let copy = Fixture::start("memory:a", &[]).await;
    copy.sql("a", "CREATE TABLE orders (id int PRIMARY KEY, note text); INSERT INTO orders VALUES (1, 'a'), (99, 'b')");

    copy.replicate("a", "--name=@").await.expect(3, &["--take-over public.orders", "Nothing was changed"]);
    assert_eq!((copy.sql("a", ROWS), copy.slots()), ("1a,99b".to_owned(), "0".to_owned()));

    copy.replicate("a", "--name=@ --take-over=orders").await.expect(0, &["has caught up"]);
    assert_eq!(copy.sql("a", ROWS), copy.sql("", ROWS));

    let second = copy.replicate("a", "--name=@b --take-over=*").await;
    second.expect(3, &[&format!("whose sink is {}-sink: public.no rows, public.orders", copy.name)]);

    copy.run("delete @ --yes").await.expect(0, &["Dropped the replication slot"]);
    assert_eq!(copy.slots(), "0");

    copy.replicate("a", "--name=@ --print").await.expect(0, &["this copy's own rows: public.orders"]);
    copy.replicate("a", "--name=@b --print").await.expect(3, &["has not written: public.orders"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn key_that_works_is_kept_and_a_later_null_marks_its_table() {
    const SEATS: &str = "CREATE TABLE seats (n int UNIQUE, place int, CONSTRAINT z UNIQUE (place) DEFERRABLE)";

    let copy = Fixture::start("memory:a", &[]).await;
    copy.sql("", &format!("{SEATS}; INSERT INTO seats VALUES (1, 1)"));

    copy.sql("", "ALTER TABLE seats REPLICA IDENTITY FULL");
    copy.sql("", "CREATE TABLE pairs (a int NOT NULL UNIQUE, b int NOT NULL UNIQUE)");
    copy.sql("", "ALTER TABLE pairs REPLICA IDENTITY USING INDEX pairs_b_key");

    copy.replicate("a", &format!("--name=@ {EARLIER_KEYS}")).await.expect(0, &["has caught up"]);
    assert_eq!(copy.sql("a", "SELECT count(*) FROM seats"), "1");

    copy.sql("", "INSERT INTO seats VALUES (NULL, 2); DELETE FROM seats WHERE place = 2");
    let is_marked = async || copy.run("tables @ --json").await.stdout.contains("NULL in its key");
    copy.worker.eventually("the table is marked", is_marked).await;

    copy.run("delete @ --yes --drop-resources").await.expect(0, &[]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn named_key_keeps_other_keys_and_an_unsafe_key_change_marks_its_table() {
    let copy = Fixture::start("memory:a", &[]).await;
    for (table, columns, rows) in [
        ("named", "n int, id int NOT NULL, UNIQUE (id, n) DEFERRABLE", "(NULL, 1), (NULL, 2)"),
        ("nullable", "n int UNIQUE", "(1)"),
        ("pairs", "id int PRIMARY KEY, place int NOT NULL UNIQUE DEFERRABLE", "(1, 1), (2, 2)"),
        ("ranks", "id int PRIMARY KEY, place int NOT NULL UNIQUE DEFERRABLE", "(1, 1), (2, 2)"),
        ("seats", "place int NOT NULL UNIQUE DEFERRABLE", "(1), (2)"),
        ("essays", "body text NOT NULL UNIQUE DEFERRABLE, n int", "('a', 1)"),
    ] {
        copy.sql("", &format!("CREATE TABLE {table} ({columns}); INSERT INTO {table} VALUES {rows}"));
        copy.sql("", &format!("ALTER TABLE {table} REPLICA IDENTITY FULL"));
    }

    // This key is stored out of line, so the new row of an update of another column does not have it.
    copy.sql("", "ALTER TABLE essays ALTER body SET STORAGE EXTERNAL; UPDATE essays SET body = repeat('a', 2300)");

    // With the default replica identity, an update of this table does not have the old value of the named key.
    copy.sql("", "CREATE TABLE codes (id int PRIMARY KEY, code int NOT NULL UNIQUE); INSERT INTO codes VALUES (1, 1)");

    let options = "--name=@ --source-setting=snapshot.automatic=false --source-setting=message.key.columns=\
                   public.named:id;public.ranks:place;public.pairs:id,place;public.codes:code";
    copy.replicate("a", &format!("{options} {EARLIER_KEYS}")).await.expect(0, &["has caught up"]);
    assert_eq!(copy.sql("a", "SELECT count(*) FROM pg_index WHERE indrelid = 'nullable'::regclass"), "1");

    copy.sql("", "UPDATE essays SET n = 2");
    copy.sql("", "UPDATE named SET id = id + 10; UPDATE pairs SET place = 3 - place; UPDATE codes SET code = 2");
    copy.sql("", "UPDATE ranks SET place = 3 - place; UPDATE seats SET place = 3 - place");

    for (table, cause) in [("ranks", DEFERRED_KEY), ("seats", DEFERRED_KEY), ("codes", PARTIAL_KEY)] {
        copy.worker.eventually("the table is marked", async || has_mark(&copy, table, cause).await).await;
    }
    for table in ["named", "pairs", "essays"] {
        assert!(!has_mark(&copy, table, DEFERRED_KEY).await && !has_mark(&copy, table, PARTIAL_KEY).await, "{table}");
    }

    copy.run("delete @ --yes --drop-resources").await.expect(0, &[]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn named_key_of_a_partitioned_table_is_judged_by_the_old_row_of_its_partition() {
    let copy = Fixture::start("memory:a", &[]).await;

    // The name of a table says which part of it has REPLICA IDENTITY FULL, and what its record key is.
    let tables = [
        ("leaf_code", "leaf_code_all", "code", "n = 2"),
        ("root_id", "root_id", "id", "code = 2"),
        ("leaf_new_code", "leaf_new_code_all", "code", "code = 2"),
        ("root_new_code", "root_new_code", "code", "code = 2"),
    ];
    for (table, with_full_identity, ..) in tables {
        let create = format!(
            "CREATE TABLE {table} (id int PRIMARY KEY, code int NOT NULL, n int) PARTITION BY RANGE (id); \
             CREATE TABLE {table}_all PARTITION OF {table} DEFAULT; \
             ALTER TABLE {with_full_identity} REPLICA IDENTITY FULL; \
             INSERT INTO {table} VALUES (1, 1, 1)"
        );
        copy.sql("", &create);
    }

    let keys = tables.map(|(table, _, key, _)| format!("public.{table}:{key}")).join(";");
    let options =
        format!("--name=@ --source-setting=snapshot.automatic=false --source-setting=message.key.columns={keys}");
    copy.replicate("a", &format!("{options} {EARLIER_KEYS}")).await.expect(0, &["has caught up"]);

    for (table, .., assignment) in tables {
        copy.sql("", &format!("UPDATE {table} SET {assignment}"));
    }

    for table in ["leaf_new_code", "root_new_code"] {
        copy.worker.eventually("the table is marked", async || has_mark(&copy, table, PARTIAL_KEY).await).await;
    }
    for table in ["leaf_code", "root_id"] {
        assert!(!has_mark(&copy, table, PARTIAL_KEY).await, "{table}");
    }

    copy.run("delete @ --yes --drop-resources").await.expect(0, &[]);
}

/// Keeps the keys and the replica identities that `replicate` of version 0.6 had.
const EARLIER_KEYS: &str =
    "--alter-source=false --drop-in-target=false --source-setting=message.key.skip.nullable.indexes=false";

const DEFERRED_KEY: &str = "its deferrable key";
const PARTIAL_KEY: &str = "lacked its old key";

async fn has_mark(copy: &Fixture, table: &str, cause: &str) -> bool {
    let tables = copy.worker.get(&format!("/connectors/{}-source/tables", copy.name)).await;
    let tables = tables.body.json()["tables"].as_array().unwrap().clone();

    tables.iter().any(|it| it["name"] == format!("public.{table}") && it.to_string().contains(cause))
}

async fn check_reuse(bootstrap: &str) {
    let copy = Fixture::start(bootstrap, &[]).await;
    copy.copy_anew("a", "--name=@").await;

    // This leaves a mark and a result, and then a slot.
    copy.sql("a", "DELETE FROM orders WHERE id = 9");
    copy.run("verify @").await.expect(3, &[]);
    copy.run("delete @ --yes --keep-resources").await.expect(0, &["has left the replication slot"]);
    assert!(!copy.has_topic("public.orders").await);

    assert!(!copy.copy_anew("a", "--tables=orders").await.stdout.contains("marks of the ended copy"));
    let tables = copy.run("tables @ --json").await.json()["tables"].take();
    assert!(tables[1].is_null() && tables[0]["verification"].is_null() && tables[0]["marks"] == json!([]), "{tables}");
    assert_eq!(copy.worker.get(&format!("/connectors/{}-sink/verification", copy.name)).await.status, 404);

    copy.run("delete @-source @-sink --yes --drop-resources").await.expect(0, &[]);
    assert_eq!(copy.replicate("b", "--print").await.json()[0]["name"], format!("{}_2-source", copy.name));

    copy.copy_anew("b", "--name=@").await.expect(0, &["deletes the offsets and marks of the ended copy"]);

    copy.run("delete @-source --yes --drop-resources").await.expect(0, &[]);
    copy.replicate("b", "--name=@").await.expect(1, &["end that copy"]);
    copy.run("delete @ --yes").await.expect(0, &["Deleted 2 topics", "SELECT pg_drop_replication_slot("]);
    assert_eq!(copy.slots(), "0");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn name_is_reused_in_the_embedded_store() {
    check_reuse(&embedded(&tempfile::tempdir().unwrap())).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn name_is_reused_on_kafka() {
    check_reuse(broker().await.bootstrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn name_stays_taken_if_kafka_forbids_deleting_topics() {
    let properties = vec!["delete.topic.enable=false".to_owned()];
    let broker = Broker::start_with(BrokerOptions { properties, ..BrokerOptions::default() }).await;
    let copy = Fixture::start(broker.bootstrap(), &[]).await;
    copy.copy_anew("a", "--name=@").await;

    copy.run("delete @ --yes --drop-resources").await.expect(0, &["Topics remain", "delete.topic.enable"]);
    copy.replicate("b", "--name=@").await.expect(1, &["is taken", "delete.topic.enable"]);

    assert_eq!(*copy.worker.get("/connectors").await.body.json(), json!([]));
    assert_eq!(copy.slots(), "0");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn foreign_and_shared_topics_remain() {
    let directory = tempfile::tempdir().unwrap();
    let copy = Fixture::start(&embedded(&directory), &[]).await;
    copy.copy_anew("a", "--name=@").await;

    let orders = format!("{}.public.orders", copy.name);
    let file = directory.path().join("out").display().to_string();
    copy.worker.put_config("out", &[("connector.class", "FileStreamSink"), ("topics", &orders), ("file", &file)]).await;

    let path = format!("/topics/{}.web.clicks/records", copy.name);
    copy.worker.call("POST", &path, Some(&json!({"records": [{"value": "{}"}]}))).await.unwrap();

    let causes = ["another connector uses", "is not known to have created"];
    copy.run("delete @ --yes --drop-resources").await.expect(0, &causes);

    let event = json!({"payload": {"source": {"connector": "postgresql", "table": "leads"}}}).to_string();
    let path = format!("/topics/{}.crm.leads/records", copy.name);
    copy.worker.call("POST", &path, Some(&json!({"records": [{"value": event}]}))).await.unwrap();
    copy.replicate("b", "--name=@").await.expect(1, &causes).expect(1, &["crm.leads"]);

    for (topic, remains) in [("public.orders", true), ("web.clicks", true), ("public.no_rows", false)] {
        assert_eq!(copy.has_topic(topic).await, remains, "{topic}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn team_reuses_its_name_and_others_need_the_role_on_both_connectors() {
    let directory = tempfile::tempdir().unwrap();
    let [access, users] = ["access", "users"].map(|name| directory.path().join(name).display().to_string());
    fs::write(&access, "anonymous=probe\nann=edit shop-*\nhalf=edit shop-sink\n").unwrap();
    fs::write(&users, "ann=secret\nhalf=secret\n").unwrap();

    let settings = [
        ("access.file", &*access),
        ("access.users.file", &*users),
        ("access.team.shop.connectors", "shop-*"),
        ("access.team.shop.topics", "shop.*"),
    ];
    let mut copy = Fixture::start(&embedded(&directory), &settings).await;
    copy.url = copy.url.replace("://", "://ann:secret@");

    copy.replicate("a", "--name=shop-2").await.expect(3, &["access.team.shop.topics", "Nothing was changed"]);
    assert_eq!(copy.slots(), "0");

    copy.copy_anew("a", "--name=shop").await;
    copy.run("delete shop-* --yes --drop-resources").await.expect(0, &[]);
    copy.copy_anew("b", "--name=shop").await;

    let headers = [
        ("Authorization".to_owned(), format!("Basic {}", STANDARD.encode("half:secret"))),
        ("Content-Type".to_owned(), "application/json".to_owned()),
    ];
    for (method, path) in [("GET", ""), ("GET", "/tables"), ("POST", "/tables/dismiss"), ("DELETE", "")] {
        let body = (method == "POST").then(|| r#"{"all": true}"#.to_owned());
        let reply = call(copy.worker.url(), method, &format!("/replications/shop{path}"), &headers, body).await;
        assert_eq!(reply.unwrap().status, 403, "{method} {path}");
    }
    assert_eq!(*call(copy.worker.url(), "GET", "/replications", &headers, None).await.unwrap().body.json(), json!([]));

    copy.run("delete shop --yes --drop-resources").await.expect(0, &["Deleted the copy shop."]);
    let parts = [" audit: ", "ann", "DELETE", "/replications/shop", "connector=\"shop\""];
    let is_audited = |line: &str| parts.iter().all(|part| line.contains(part)) && !line.contains("dry_run");
    copy.worker.eventually("the end is audited", async || copy.worker.log().lines().any(is_audited)).await;
}
