//! Tests that a worker reports the missing ACL, and writes without transactions, if its principal has every permission
//! except writing with the shared transactional ID. This file also provides the shared broker with ACLs enabled.

#[cfg(feature = "slow-tests")]
mod own_principal;

use std::fs::{self, File};
use std::io::Write;

use serde_json::json;
use tokio::sync::OnceCell;

use crate::scenarios::client::{Reply, call_with_retry};
use crate::support::broker::{Broker, BrokerOptions, run_kafka_tool};
use crate::support::process::Worker;
use crate::support::unique;

const USER: &str = "bob";
/// The users that can authenticate with the broker.
const USERS: [&str; 6] = [USER, "carol", "dave", "nobody", "worker", "connector"];
const PASSWORD: &str = "secret";
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";

/// Returns the shared broker with ACLs enabled. Clients of its unauthenticated listener are super users.
pub async fn broker() -> &'static Broker {
    static SHARED: OnceCell<Broker> = OnceCell::const_new();
    SHARED.get_or_init(|| Broker::shared("kafka-acl", security)).await
}

fn security() -> BrokerOptions {
    let users: String = USERS.map(|user| format!(" user_{user}=\"{PASSWORD}\"")).concat();
    let properties = [
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned(),
        "super.users=User:ANONYMOUS".to_owned(),
        "listener.name.saslplain.sasl.enabled.mechanisms=PLAIN".to_owned(),
        format!("listener.name.saslplain.plain.sasl.jaas.config={PLAIN} required{users};"),
    ];
    let listeners = vec![("SASLPLAIN", "SASL_PLAINTEXT")];
    BrokerOptions { listeners, properties: properties.into(), ..BrokerOptions::default() }
}

/// Adds or removes a user's ACL with Kafka's `AclCommand`. `action` is `--add` or `--remove`, and `rule` is `allow` or
/// `deny`.
pub async fn change(broker: &Broker, action: &str, rule: &str, user: &str, acl_args: &[&str]) {
    let (rule, principal) = (format!("--{rule}-principal"), format!("User:{user}"));
    let arguments = [&[action, &rule, &principal], acl_args].concat();
    run_kafka_tool(broker.bootstrap(), "org.apache.kafka.tools.AclCommand", &arguments).await;
}

async fn allow(broker: &Broker, acl_args: &[&str]) {
    change(broker, "--add", "allow", USER, acl_args).await;
}

/// Returns the JAAS config that authenticates `user` on the `SASLPLAIN` listener.
pub fn login(user: &str) -> String {
    format!("{PLAIN} required username=\"{user}\" password=\"{PASSWORD}\";")
}

/// Sends a request to create a connector whose input file does not exist.
async fn create(worker: &Worker, name: &str) -> Reply {
    let file = worker.directory().join("nothing").display().to_string();
    let body = json!({"name": name, "config": {"connector.class": "FileStreamSource", "topic": "t", "file": file}});
    call_with_retry(worker.url(), "POST", "/connectors", Some(&body)).await
}

/// Returns the message from `/health`, and asserts that the worker is healthy: its connectors and tasks must keep
/// running.
async fn health_message(worker: &Worker) -> String {
    let reply = call_with_retry(worker.url(), "GET", "/health", None).await;
    assert_eq!(reply.status, 200, "{reply:?}");
    reply.body.json()["message"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn missing_transactional_id_acl_is_reported_until_granted() {
    let broker = broker().await;
    allow(broker, &["--operation", "All", "--topic", "*", "--group", "*", "--cluster"]).await;
    let mut privileged_worker = Worker::new(broker.bootstrap(), &[]);
    let (input, output) = (privileged_worker.directory().join("input"), privileged_worker.directory().join("output"));
    fs::write(&input, "first\n").unwrap();
    privileged_worker.start();
    privileged_worker.ready().await;
    assert!(!health_message(&privileged_worker).await.contains("ACL"));
    let (file, copy, topic) = (input.display().to_string(), output.display().to_string(), unique("acl"));
    privileged_worker
        .put_config("lines", &[("connector.class", "FileStreamSource"), ("file", &file), ("topic", &topic)])
        .await;
    privileged_worker
        .put_config("copy", &[("connector.class", "FileStreamSink"), ("file", &copy), ("topics", &topic)])
        .await;
    let copied = async |lines: &str| fs::read_to_string(&output).is_ok_and(|text| text == lines);
    privileged_worker.eventually("the first line is copied", async || copied("first\n").await).await;
    assert!(privileged_worker.terminate().await.success(), "{}", privileged_worker.log_tail());

    let login = login(USER);
    let settings =
        [("security.protocol", "SASL_PLAINTEXT"), ("sasl.mechanism", "PLAIN"), ("sasl.jaas.config", &*login)];
    let mut worker = privileged_worker.new_peer(&broker.listener("SASLPLAIN"), &settings);
    let id = format!("connect-cluster-{}", worker.setting("group.id"));
    let acl = format!("Write and Describe on TransactionalId {id}");
    worker.start();
    worker.ready().await;
    worker.eventually("/health reports the missing ACL", async || health_message(&worker).await.contains(&acl)).await;
    let warnings = || worker.log().lines().filter(|line| line.contains("WARN") && line.contains(&acl)).count();
    worker.eventually("the log reports the missing ACL", async || warnings() == 1).await;

    writeln!(File::options().append(true).open(&input).unwrap(), "second").unwrap();
    worker.eventually("the second line is copied", async || copied("first\nsecond\n").await).await;
    assert_eq!(worker.get("/connectors").await.body.json().as_array().map(Vec::len), Some(2));

    assert_eq!(create(&worker, "leased").await.status, 201);
    assert_eq!(warnings(), 1, "the warning must be logged once\n{}", worker.log_tail());
    assert!(!worker.log().contains("ERROR"), "{}", worker.log_tail());

    allow(broker, &["--operation", "Write", "--transactional-id", &id]).await;
    worker.eventually("the worker uses transactions", async || !health_message(&worker).await.contains("ACL")).await;
    assert_eq!(create(&worker, "created").await.status, 201);
    for name in ["leased", "created"] {
        worker.eventually("the new connector is running", async || worker.states(name).await == ["RUNNING"; 2]).await;
    }
    assert!(worker.terminate().await.success(), "{}", worker.log_tail());
}
