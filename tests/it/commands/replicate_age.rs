//! Tests the age of a copy, and the copies that its sink asks for.

use std::net::TcpListener;

use regex::Regex;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::run;
use crate::support::copy_worker::{WITHHELD, copy_command, note_earlier_rows};
use crate::support::node::{Setup, TestNode};
use crate::support::postgres::postgres;
use crate::support::process::free_port;
use crate::support::prometheus::Prometheus;
use crate::support::unique;

const RULES: &str = include_str!("../../../packaging/monitoring/alerts.yml");

/// A copy of two tables from PostgreSQL to SQLite.
struct Shop {
    node: TestNode,
    name: String,
    source_url: String,
    /// Runs SQL in the source database.
    source: Box<dyn Fn(&str)>,
    directory: TempDir,
    command: &'static str,
}

impl Shop {
    async fn new(node: TestNode) -> Shop {
        let server = tokio::task::spawn_blocking(postgres).await.unwrap();
        let name = unique("age").replace('-', "_");
        server.run(&format!("CREATE DATABASE {name}"));

        let source_url = format!("postgres://postgres:hunter2@127.0.0.1:{}/{name}", server.port);
        let database = name.clone();
        let source = Box::new(move |sql: &str| _ = server.run_in(&database, sql));
        source(
            "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE u (LIKE t INCLUDING ALL); INSERT INTO t VALUES (1), (2)",
        );

        Shop { node, name, source_url, source, directory: tempfile::tempdir().unwrap(), command: copy_command() }
    }

    async fn copy(node: TestNode, options: &[&str]) -> Shop {
        let shop = Shop::new(node).await;

        shop.replicate(options, 0, "has caught up").await;
        assert_eq!(shop.rows(), 2);
        shop
    }

    async fn replicate(&self, options: &[&str], code: i32, text: &str) {
        let target = format!("sqlite:{}", self.directory.path().join("copy.db").display());
        let arguments = [self.command, &self.source_url, &target, "--name", &self.name, "--yes", "--wait=50s"];

        run(&self.node.url, &[&arguments, options].concat()).await.expect(code, &[text]);
    }

    /// Returns a copy whose table `t` had a row before version 0.6 began to write it.
    async fn with_earlier_row(node: TestNode) -> Shop {
        let shop = Shop::copy(node, WITHHELD).await;
        let sink = shop.connector("sink");

        run(&shop.node.url, &["stop", &sink]).await.expect(0, &[]);
        shop.target().execute_batch("INSERT INTO t VALUES (9)").unwrap();
        shop.target().execute_batch(&note_earlier_rows("__connect_positions", "t")).unwrap();
        run(&shop.node.url, &["resume", &sink]).await.expect(0, &[]);

        shop.catch_up().await;
        shop
    }

    async fn catch_up(&self) {
        self.replicate(&[], 0, "has caught up").await;
    }

    fn target(&self) -> rusqlite::Connection {
        rusqlite::Connection::open(self.directory.path().join("copy.db")).unwrap()
    }

    fn rows(&self) -> i64 {
        self.target().query_row("SELECT count(*) FROM t", [], |row| row.get(0)).unwrap()
    }

    fn connector(&self, side: &str) -> String {
        format!("{}-{side}", self.name)
    }

    async fn age(&self, node: &TestNode) -> Value {
        node.get(&format!("/connectors/{}-sink/age", self.name)).await.body.json().clone()
    }

    async fn wait_for(&self, node: &TestNode, state: &str, age_min_ms: u64) {
        let is_met = |age: Value| age["state"] == state && age["age_ms"].as_u64() >= Some(age_min_ms);

        node.until(&format!("the copy is {state}"), async || is_met(self.age(node).await)).await;
    }

    async fn requested_copies(&self) -> usize {
        let history = self.node.get(&format!("/connectors/{}-source/history", self.name)).await;

        history.body.json().to_string().matches("requested a copy of public.t for a sink").count()
    }

    async fn delete(self) {
        run(&self.node.url, &["delete", "*", "--yes", "--drop-resources"]).await.expect(0, &["Dropped"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn replicate_waits_until_a_table_that_the_target_has_lost_is_copied_again() {
    let shop = Shop::copy(Setup::memory().start().await, &[]).await;

    shop.target().execute_batch("DROP TABLE t").unwrap();
    shop.catch_up().await;

    assert_eq!((shop.rows(), shop.requested_copies().await), (2, 1));
    shop.delete().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn dead_letters_are_not_replayed_and_a_backfill_repairs_their_table() {
    let options = [
        "--sink-setting=errors.tolerance=all",
        "--sink-setting=errors.deadletterqueue.topic.name=dead",
        "--sink-setting=errors.deadletterqueue.context.headers.enable=true",
        "--sink-setting=errors.deadletterqueue.topic.replication.factor=1",
    ];
    let shop = Shop::copy(Setup::memory().start().await, &options).await;

    shop.target().execute_batch("CREATE TRIGGER no BEFORE INSERT ON t BEGIN SELECT RAISE(ABORT, 'no'); END").unwrap();
    (shop.source)("INSERT INTO t VALUES (3)");
    shop.replicate(&[], 3, "was skipped").await;

    shop.target().execute_batch("DROP TRIGGER no").unwrap();
    run(&shop.node.url, &["dlq", "replay", &shop.connector("sink")]).await.expect(1, &["copy their tables again"]);

    run(&shop.node.url, &["snapshot", &shop.connector("source"), "public.t"]).await.expect(0, &[]);
    shop.node.until("the skipped row has arrived", async || shop.rows() == 3).await;
    shop.delete().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn deleted_topic_is_copied_once_and_a_table_dropped_on_both_sides_keeps_no_mark() {
    let setup = Setup::memory();
    let mut shop = Shop::copy(setup.start().await, &[]).await;
    let (sink, topic) = (shop.connector("sink"), format!("{}.public.t", shop.name));

    shop.node.change_state(&sink, "stop").await;
    shop.node.wait_for_state(&sink, None, "STOPPED").await;
    let count = setup.count(&topic).await;
    (shop.source)("INSERT INTO t VALUES (3)");
    shop.node.until("the row is in the topic", async || setup.count(&topic).await > count).await;

    setup.backend().admin().delete_topic(&topic).await.unwrap();
    shop.node.change_state(&sink, "resume").await;
    shop.node.wait_until_running(&sink, 1).await;
    shop.catch_up().await;
    assert_eq!(shop.rows(), 3);

    let copies = shop.requested_copies().await;
    shop.node.stop().await;
    shop.node = setup.start().await;
    shop.catch_up().await;

    (shop.source)("DROP TABLE u");
    shop.target().execute_batch("DROP TABLE u").unwrap();
    shop.catch_up().await;

    assert_eq!(shop.requested_copies().await, copies);
    shop.delete().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn verification_does_not_hold_back_the_age_of_a_table_with_earlier_rows() {
    let shop = Shop::with_earlier_row(Setup::memory().start().await).await;
    let sink = shop.connector("sink");

    shop.target().execute_batch("DELETE FROM t WHERE id = 1").unwrap();
    run(&shop.node.url, &["verify", &sink]).await.expect(3, &[]);

    let tables = async || shop.node.get(&format!("/connectors/{sink}/tables")).await.body.json().to_string();
    shop.node.until("the table is marked", async || tables().await.contains("found missing rows")).await;

    // This verdict is only given to a copy that has caught up.
    shop.replicate(&[], 3, "The copy needs attention").await;
    shop.delete().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn deleted_topic_is_not_copied_over_earlier_rows() {
    let setup = Setup::memory();
    let shop = Shop::with_earlier_row(setup.start().await).await;
    let (sink, topic) = (shop.connector("sink"), format!("{}.public.t", shop.name));

    shop.node.change_state(&sink, "stop").await;
    shop.node.wait_for_state(&sink, None, "STOPPED").await;
    setup.backend().admin().delete_topic(&topic).await.unwrap();
    shop.node.change_state(&sink, "resume").await;

    let tables = async || shop.node.get(&format!("/connectors/{sink}/tables")).await.body.json().to_string();
    shop.node.until("the topic is marked", async || tables().await.contains("this topic was deleted")).await;
    shop.wait_for(&shop.node, "needs_copy", 0).await;
    shop.replicate(&[], 3, "has not caught up").await;
    assert_eq!((shop.rows(), shop.requested_copies().await), (3, 0));

    run(&shop.node.url, &["snapshot", &shop.connector("source"), "public.t"]).await.expect(0, &[]);
    shop.catch_up().await;

    assert_eq!(shop.rows(), 2);
    shop.delete().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn dropped_records_fail_the_command() {
    let shop = Shop { command: "replicate", ..Shop::new(Setup::memory().start().await).await };

    (shop.source)("INSERT INTO u VALUES (1)");

    let reject_table_u = [
        "--sink-setting=errors.tolerance=all",
        "--sink-setting=transforms=bad",
        "--sink-setting=transforms.bad.type=org.apache.kafka.connect.transforms.ExtractField$Value",
        "--sink-setting=transforms.bad.field=absent",
        "--sink-setting=transforms.bad.predicate=u",
        "--sink-setting=predicates=u",
        "--sink-setting=predicates.u.type=org.apache.kafka.connect.transforms.predicates.TopicNameMatches",
        "--sink-setting=predicates.u.pattern=.*[.]u",
    ];

    shop.replicate(&reject_table_u, 3, "is dropping records").await;
    shop.delete().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn source_without_automatic_copies_leaves_the_request_to_the_user() {
    let shop = Shop::copy(Setup::memory().start().await, &["--source-setting=snapshot.automatic=false"]).await;

    shop.target().execute_batch("DROP TABLE t").unwrap();
    shop.replicate(&[], 3, "has not caught up").await;
    assert_eq!(shop.age(&shop.node).await["state"], "needs_copy");

    let path = format!("/connectors/{}-source/tables/copy", shop.name);
    assert_eq!(shop.node.call("POST", &path, Some("{}".to_owned())).await.status, 200);
    shop.catch_up().await;

    assert_eq!((shop.rows(), shop.requested_copies().await), (2, 0));
    shop.delete().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn age_grows_and_alerts_while_a_table_waits() {
    let shop = Shop::copy(Setup::memory().start().await, WITHHELD).await;

    let rules = Regex::new(r"(?m)^( +for:) \w+$").unwrap().replace_all(RULES, "$1 1s");
    let rules = rules.replace("caught_up == 1) > 300", "caught_up == 1) > 5");
    let targets = json!({"targets": [shop.node.url.trim_start_matches("http://")]});
    let prometheus = Prometheus::start(json!({"job_name": "connect-node", "static_configs": [targets]}), &rules).await;
    let wait_for_series = async |query| shop.node.until(query, async || prometheus.query(query).await.len() == 1).await;
    wait_for_series("kafka_connect_copy_caught_up == 1 and kafka_connect_copy_age_seconds < 5").await;

    shop.target().execute_batch("CREATE TRIGGER no BEFORE INSERT ON t BEGIN SELECT RAISE(ABORT, 'no'); END").unwrap();
    (shop.source)("INSERT INTO t VALUES (3)");
    shop.wait_for(&shop.node, "waiting", 0).await;
    wait_for_series(r#"ALERTS{alertstate="firing", alertname="ConnectCopyBehind"}"#).await;
    run(&shop.node.url, &["describe", &shop.connector("sink")]).await.expect(0, &["behind: the sink cannot write"]);

    shop.target().execute_batch("DROP TRIGGER no").unwrap();
    shop.wait_for(&shop.node, "caught_up", 0).await;
    assert_eq!(shop.rows(), 3);
    shop.delete().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn workers_that_cannot_reach_each_other_know_the_age_of_an_exactly_once_copy() {
    let setup = Setup::kafka().await.with("exactly.once.source.support", "enabled");

    // Each worker advertises a port that never responds.
    let silent = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let start = async |index: usize| {
        let port = silent[index].local_addr().unwrap().port();
        let setup = setup.clone().with("rest.advertised.host.name", "127.0.0.1").with("rest.advertised.port", port);

        let url = format!("http://127.0.0.1:{}", free_port());
        let mut node = setup.with("worker.labels", format!("side={index}")).with("listeners", &url).launch();
        node.url = url;

        node.ready().await;
        node
    };
    let (first, second) = (start(0).await, start(1).await);

    let options = ["--source-setting=worker.selector=side=0", "--sink-setting=worker.selector=side=1"];
    let shop = Shop::copy(first, &options).await;
    let unreachable = silent[1].local_addr().unwrap().to_string();
    run(&shop.node.url, &["tables", &shop.connector("sink")]).await.expect(0, &[&unreachable, "are unknown"]);
    run(&shop.node.url, &["verify", &shop.connector("sink")]).await.expect(1, &[&unreachable]);

    shop.node.change_state(&shop.connector("source"), "pause").await;
    for node in [&shop.node, &second] {
        shop.wait_for(node, "not_running", 6000).await;
    }

    (shop.source)("INSERT INTO t VALUES (3)");
    shop.target().execute_batch("DROP TABLE t").unwrap();
    shop.node.change_state(&shop.connector("source"), "resume").await;
    shop.node.wait_until_running(&shop.connector("source"), 1).await;
    shop.catch_up().await;
    assert_eq!(shop.rows(), 3);

    for node in [&shop.node, &second] {
        shop.wait_for(node, "caught_up", 0).await;
    }
    shop.delete().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn replicate_ends_after_the_snapshot_of_a_source_that_does_not_stream() {
    let shop = Shop::new(Setup::memory().start().await).await;

    shop.replicate(&["--source-setting=snapshot.mode=initial_only"], 0, "no further changes").await;
    assert_eq!(shop.rows(), 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn replicate_gives_up_on_an_unreadable_table_until_it_can_be_read() {
    let mut shop = Shop::new(Setup::memory().start().await).await;
    let user = shop.name.clone();
    (shop.source)(&format!(
        "CREATE ROLE {user} LOGIN REPLICATION; ALTER DATABASE {user} OWNER TO {user}; \
         ALTER TABLE t OWNER TO {user}; ALTER TABLE u OWNER TO {user}"
    ));
    shop.source_url = shop.source_url.replace("//postgres:", &format!("//{user}:"));

    let arguments = [copy_command(), &shop.source_url, &format!("sqlite:{}/copy.db", shop.directory.path().display())];
    let arguments = [&arguments[..], &["--name", &shop.name, "--yes"]].concat();
    run(&shop.node.url, &arguments).await.expect(0, &["has caught up"]);

    (shop.source)("ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY");
    run(&shop.node.url, &["snapshot", &shop.connector("source"), "public.t"]).await.expect(0, &[]);
    run(&shop.node.url, &arguments).await.expect(3, &["public.t in", "row-level security", "--exclude-tables"]);

    (shop.source)("ALTER TABLE t NO FORCE ROW LEVEL SECURITY");
    run(&shop.node.url, &arguments).await.expect(0, &["has caught up"]);
    shop.delete().await;
}
