//! Tests connectors that have a principal of their own, beside a worker that has rights only on its internal topics.

use std::fs::{self, File};
use std::io::Write;

use serde_json::{Value, json};

use super::{broker, change, login};
use crate::scenarios::client::{Body, Reply};
use crate::support::node::Setup;
use crate::support::process::Worker;
use crate::support::unique;

const OVERRIDES: [&str; 3] =
    ["producer.override.sasl.jaas.config", "consumer.override.sasl.jaas.config", "admin.override.sasl.jaas.config"];

/// A worker, and the unique prefix of its connectors and their topics.
struct Cluster {
    worker: Worker,
    prefix: String,
}

impl Cluster {
    /// Creates the topics and starts the worker. With `is_team`, the connectors get their login from a team.
    async fn start(topics: &[&str], is_team: bool) -> Cluster {
        Cluster::start_with(topics, is_team, &[]).await
    }

    /// Like `start`, with further worker settings.
    async fn start_with(topics: &[&str], is_team: bool, more: &[(&str, &str)]) -> Cluster {
        let broker = broker().await;
        let prefix = unique("own");

        for topic in topics {
            Setup::on(broker.bootstrap()).create_topic(&format!("{prefix}-{topic}"), 1).await;
        }

        let logins = [login("worker"), login("connector")];
        let pattern = format!("{prefix}-*");
        let settings = [
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", "PLAIN"),
            ("sasl.jaas.config", &logins[0]),
            ("offset.flush.interval.ms", "200"),
        ];
        let team = [
            ("access.team.a.connectors", &*pattern),
            ("access.team.a.topics", &pattern),
            ("access.team.a.paths", "/"),
            ("access.team.a.kafka.sasl.jaas.config", &logins[1]),
        ];
        let settings = [&settings[..], more, if is_team { &team[..] } else { &[] }].concat();
        let mut worker = Worker::new(&broker.listener("SASLPLAIN"), &settings);

        let group = worker.setting("group.id");
        let internal = format!("--topic {group}- --transactional-id connect-cluster-{group}");
        allow("worker", &format!("--operation All --resource-pattern-type prefixed {internal}")).await;

        worker.start();
        worker.ready().await;
        Cluster { worker, prefix }
    }

    /// Puts the prefix in place of each `~`.
    fn expand(&self, text: &str) -> String {
        text.replace('~', &self.prefix)
    }

    async fn allow(&self, user: &str, arguments: &str) {
        allow(user, &self.expand(arguments)).await;
    }

    fn file(&self, name: &str) -> String {
        self.worker.directory().join(name).display().to_string()
    }

    fn append(&self, line: &str) {
        writeln!(File::options().create(true).append(true).open(self.file("in")).unwrap(), "{line}").unwrap();
    }

    /// Stores a connector, with the login of `connector` unless a team provides it.
    async fn put(&self, name: &str, settings: &[(&str, &str)]) {
        let has_team = fs::read_to_string(self.worker.properties()).unwrap().contains("access.team.");
        let logins = OVERRIDES.into_iter().filter(|_| !has_team).map(|name| (name, login("connector")));

        let all: Vec<_> = settings.iter().map(|(name, value)| (*name, self.expand(value))).chain(logins).collect();
        let all: Vec<_> = all.iter().map(|(name, value)| (*name, value.as_str())).collect();
        self.worker.put_config(&self.expand(name), &all).await;
    }

    async fn put_source(&self) {
        let settings = [
            ("connector.class", "FileStreamSource"),
            ("file", &*self.file("in")),
            ("topic", "~-data"),
            ("offsets.storage.topic", "~-offsets"),
        ];
        self.put("~-source", &settings).await;
    }

    async fn put_sink(&self, name: &str, more: &[(&str, &str)]) {
        let file = self.file("out");
        let settings = [("connector.class", "FileStreamSink"), ("file", &file), ("topics", "~-data")];
        self.put(name, &[&settings[..], more].concat()).await;
    }

    async fn send(&self, method: &str, path: &str, body: Value) -> Reply {
        let body = (!body.is_null()).then(|| serde_json::from_str::<Value>(&self.expand(&body.to_string())).unwrap());

        self.worker.call(method, &self.expand(path), body.as_ref()).await.unwrap()
    }

    async fn send_ok(&self, method: &str, path: &str, body: Value) {
        let reply = self.send(method, path, body).await;

        assert!(reply.status < 300, "{method} {path}: {reply:?}\n{}", self.worker.log_tail());
    }

    /// Waits until the response to a GET request contains `expected`.
    async fn wait_for(&self, path: &str, expected: &str) {
        let is_shown = async || match self.send("GET", path, Value::Null).await.body {
            Body::Other(text) => text.contains(&self.expand(expected)),
            body => body.json().to_string().contains(&self.expand(expected)),
        };

        self.worker.eventually(&format!("{path} shows {expected}"), is_shown).await;
    }

    async fn wait_for_output(&self, expected: &str) {
        let is_written = async || fs::read_to_string(self.file("out")).is_ok_and(|text| text == expected);

        self.worker.eventually(&format!("the sink has written {expected:?}"), is_written).await;
    }
}

async fn allow(user: &str, arguments: &str) {
    change(broker().await, "--add", "allow", user, &arguments.split(' ').collect::<Vec<_>>()).await;
}

/// Uses every feature that touches Kafka on behalf of a connector.
async fn check_with_the_acls_of_java(is_team: bool) {
    let cluster = Cluster::start(&["data", "dlq", "secret"], is_team).await;
    cluster
        .allow("connector", "--operation Read --operation Write --topic ~-data --topic ~-dlq --topic ~-offsets")
        .await;
    cluster.allow("connector", "--operation Create --operation DescribeConfigs --topic ~-offsets").await;
    cluster.allow("connector", "--operation Read --operation Delete --group connect-~-sink").await;

    cluster.append("1");
    cluster.append("bad{");
    cluster.put_source().await;

    let queue = [
        ("errors.tolerance", "all"),
        ("errors.deadletterqueue.topic.name", "~-dlq"),
        ("errors.deadletterqueue.context.headers.enable", "true"),
    ];
    let json = [("value.converter", "JsonConverter"), ("value.converter.schemas.enable", "false")];
    cluster.put_sink("~-sink", &[&queue[..], &json].concat()).await;

    cluster.wait_for_output("1\n").await;
    cluster.wait_for("/connectors/~-sink/offsets", r#""kafka_offset":2"#).await;
    cluster.wait_for("/connectors/~-source/offsets", r#""position":7"#).await;

    // A replay has no ACL for a group of its own.
    cluster.wait_for("/connectors/~-sink/dead-letters", r#""not_replayed":1"#).await;
    cluster.put_sink("~-sink", &queue).await;
    cluster.send_ok("POST", "/connectors/~-sink/dead-letters/replay", json!({})).await;
    cluster.wait_for("/connectors/~-sink/dead-letters/replay", "completed").await;
    cluster.wait_for("/connectors/~-sink/dead-letters", r#""not_replayed":0"#).await;
    cluster.wait_for_output("1\nbad{\n").await;

    cluster.send_ok("PUT", "/connectors/~-sink/pause", Value::Null).await;
    cluster.wait_for("/connectors/~-sink/tasks/0/status", "PAUSED").await;
    cluster.append("3");
    cluster.wait_for("/metrics", r#"records_lag{connector="~-sink",task="0",topic="~-data",partition="0"} 1"#).await;

    let denied = cluster.send("POST", "/connectors/~-sink/trial", json!({"patch": {"topics": "~-secret"}})).await;
    assert_eq!(denied.status, 400, "{denied:?}");
    let allowed = cluster.send("POST", "/connectors/~-sink/trial", json!({})).await;
    assert_eq!(allowed.body.json()["results"].as_array().map(Vec::len), Some(3), "{allowed:?}");

    check_offset_changes(&cluster).await;
}

async fn check_offset_changes(cluster: &Cluster) {
    for name in ["~-sink", "~-source"] {
        cluster.send_ok("PUT", &format!("/connectors/{name}/stop"), Value::Null).await;
        cluster.send_ok("POST", &format!("/connectors/{name}/savepoints"), json!({"name": "before"})).await;

        cluster.send_ok("DELETE", &format!("/connectors/{name}/offsets?dryRun=true"), Value::Null).await;
        cluster.send_ok("DELETE", &format!("/connectors/{name}/offsets"), Value::Null).await;
        cluster.wait_for(&format!("/connectors/{name}/offsets"), r#""offsets":[]"#).await;

        cluster.send_ok("POST", &format!("/connectors/{name}/savepoints/before/restore"), Value::Null).await;
    }
    cluster.wait_for("/connectors/~-sink/offsets", r#""kafka_offset":2"#).await;
    cluster.wait_for("/connectors/~-source/offsets", r#""position":9"#).await;

    let offset = json!({"partition": {"kafka_topic": "~-data", "kafka_partition": 0}, "offset": {"kafka_offset": 1}});
    cluster.send_ok("PATCH", "/connectors/~-sink/offsets", json!({"offsets": [offset]})).await;
    cluster.wait_for("/connectors/~-sink/offsets/lookup?at=latest", r#""kafka_offset":3"#).await;

    cluster.send_ok("PUT", "/connectors/~-sink/resume", Value::Null).await;
    cluster.wait_for_output("1\nbad{\nbad{\n3\n").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn connectors_with_their_own_principal_need_only_the_acls_of_java() {
    check_with_the_acls_of_java(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn all_clients_of_a_team_use_its_login() {
    check_with_the_acls_of_java(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn denied_connector_does_not_borrow_the_rights_of_the_worker() {
    let cluster = Cluster::start(&["data"], false).await;
    cluster.allow("connector", "--operation Read --operation Write --topic ~-data").await;
    cluster.allow("worker", "--operation All --resource-pattern-type prefixed --topic ~- --group connect-~-").await;

    cluster.append("1");
    cluster.put_source().await;
    cluster.put_sink("~-sink", &[]).await;

    cluster.wait_for("/connectors/~-source/status", "uthoriz").await;
    cluster.wait_for("/connectors/~-sink/tasks/0/status", "Group authorization failed").await;

    let offsets = cluster.send("GET", "/connectors/~-sink/offsets", Value::Null).await;
    assert!(offsets.status >= 400, "{offsets:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn worker_fences_previous_tasks_with_the_login_of_the_admin_client() {
    let settings = [("exactly.once.source.support", "enabled")];
    let cluster = Cluster::start_with(&["data"], false, &settings).await;
    let group = cluster.worker.setting("group.id");
    let transactions = format!("--transactional-id {group}-~-source");
    let prefixed = "--operation All --resource-pattern-type prefixed";
    cluster.allow("connector", &format!("{prefixed} --topic ~-data --topic {group}-offsets {transactions}")).await;

    let (name, file) = (cluster.expand("~-source"), cluster.file("in"));
    let (topic, producer, admin) = (cluster.expand("~-data"), login("connector"), login("dave"));
    let put = async |class: &str, tasks: &str| {
        let config = [
            ("connector.class", class),
            ("tasks.max", tasks),
            ("file", &file),
            ("topic", &topic),
            ("throughput", "1"),
            ("producer.override.sasl.jaas.config", &producer),
            ("admin.override.sasl.jaas.config", &admin),
        ];
        cluster.worker.put_config(&name, &config).await;
    };

    // The first tasks have no predecessors.
    put("VerifiableSource", "2").await;
    cluster.worker.eventually("both tasks run", async || cluster.worker.states(&name).await == ["RUNNING"; 3]).await;

    cluster.append("1");
    put("FileStreamSource", "1").await;
    cluster.wait_for("/connectors/~-source/status", "the principal of the admin client needs an ACL").await;

    cluster.allow("dave", &format!("{prefixed} {transactions}")).await;
    cluster.send_ok("POST", "/connectors/~-source/restart?includeTasks=true", Value::Null).await;
    cluster.wait_for("/connectors/~-source/offsets", r#""position":2"#).await;
}
