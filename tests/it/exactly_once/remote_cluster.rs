//! Tests for sources whose producer writes to a different Kafka cluster than the worker's. The records of such a source
//! must be stored on that remote cluster, and with exactly-once delivery so must its offsets.

use connect_backend::BackendError;
use serde_json::{Value, json};

use super::{counting_config, exactly_once, numbers, stop, wait_for_progress, zombie_producer};
use crate::acl;
use crate::scenarios::client::call_with_retry;
use crate::support::node::{Setup, WAIT_TIMEOUT, until};
use crate::support::unique;

const PRODUCER_BOOTSTRAP: &str = "producer.override.bootstrap.servers";

/// Checks exactly-once delivery and offset changes through REST. `name` names both the connector and its topic.
/// `settings` point the connector at the cluster `remote`.
async fn assert_exactly_once_on_remote(setup: Setup, remote: Setup, name: &str, settings: &[(&str, &str)]) {
    let setup = exactly_once(setup);
    let remote = remote.with("group.id", setup.get("group.id"));
    remote.create_topic(name, 1).await;
    let node = setup.start().await;
    node.create(name, &[&counting_config(name, "2")[..], settings].concat()).await;
    wait_for_progress(&remote, name, 2, 20).await;
    node.stop().await;
    let node = setup.start().await;
    wait_for_progress(&remote, name, 2, 20).await;
    stop(&node, name).await;
    let offsets_topic = setup.get("offset.storage.topic");
    assert!(remote.count(offsets_topic).await > 0);
    assert!(setup.count(offsets_topic).await > 0, "the worker's cluster has copies of the offsets");
    assert_eq!(setup.count(name).await, 0, "no record may be written to the worker's cluster");

    let path = |suffix: &str| format!("/connectors/{name}/{suffix}");
    let request = async |method: &str, suffix: &str, body: Option<&Value>| {
        let reply = call_with_retry(&node.url, method, &path(suffix), body).await;
        assert!((200..300).contains(&reply.status), "{method} {suffix}: {}", reply.body.json());
    };
    let current_offsets = async || node.get(&path("offsets")).await.body.json()["offsets"].clone();
    let saved_offsets = current_offsets().await;
    assert_eq!(saved_offsets.as_array().map(Vec::len), Some(2), "{saved_offsets}");
    request("POST", "savepoints", Some(&json!({"name": "here"}))).await;
    let zombie = zombie_producer(&remote, name, 1, name).await;
    request("DELETE", "offsets", None).await;
    let committed = zombie.commit(WAIT_TIMEOUT).await;
    assert!(matches!(committed, Err(BackendError::Fenced(_))), "{committed:?}");
    assert_eq!(current_offsets().await, json!([]));
    request("POST", "savepoints/here/restore", None).await;
    assert_eq!(current_offsets().await, saved_offsets);
    node.change_state(name, "resume").await;
    wait_for_progress(&remote, name, 2, 20).await;
    node.stop().await;
    for (task, numbers) in numbers(&remote, name).await {
        assert!(numbers.iter().copied().eq(0..numbers.len() as i64), "task {task}: {numbers:?}");
    }
}

#[tokio::test]
async fn exactly_once_in_memory() {
    let remote = Setup::memory();
    let brokers = remote.bootstrap.clone();
    assert_exactly_once_on_remote(Setup::memory(), remote, &unique("elsewhere"), &[(PRODUCER_BOOTSTRAP, &brokers)])
        .await;
}

/// The producer's principal has permissions only for its own topics and transactional IDs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn exactly_once_with_remote_credentials() {
    let (setup, broker, name, user) = (Setup::kafka().await, acl::broker().await, unique("elsewhere"), "carol");
    let (offsets, group) = (setup.get("offset.storage.topic").to_owned(), setup.get("group.id").to_owned());
    let resources = ["--topic", &name, "--topic", &offsets, "--transactional-id", &group];
    let permissions = ["--operation", "All", "--resource-pattern-type", "prefixed"];
    acl::change(broker, "--add", "allow", user, &[&permissions[..], &resources].concat()).await;
    let (brokers, login) = (broker.listener("SASLPLAIN"), acl::login(user));
    let settings = [
        (PRODUCER_BOOTSTRAP, &*brokers),
        ("producer.override.security.protocol", "SASL_PLAINTEXT"),
        ("producer.override.sasl.mechanism", "PLAIN"),
        ("producer.override.sasl.jaas.config", &*login),
    ];
    assert_exactly_once_on_remote(setup, Setup::on(broker.bootstrap()), &name, &settings).await;
}

/// Java reads a connector's offsets topic through the source's consumer, so the consumer's bootstrap servers are
/// overridden too.
#[tokio::test]
async fn non_transactional_offsets_are_remote_only_with_own_offsets_topic() {
    let (setup, remote) = (Setup::memory(), Setup::memory());
    let (worker_topic, own_topic) = (setup.get("offset.storage.topic"), unique("own-offsets"));
    let node = setup.start().await;
    let brokers =
        [(PRODUCER_BOOTSTRAP, &*remote.bootstrap), ("consumer.override.bootstrap.servers", &*remote.bootstrap)];
    for (topic_override, cluster, topic) in [(None, &setup, worker_topic), (Some(&*own_topic), &remote, &*own_topic)] {
        let name = unique("plain");
        remote.create_topic(&name, 1).await;
        let topic_override: Vec<_> = topic_override.map(|topic| ("offsets.storage.topic", topic)).into_iter().collect();
        node.create(&name, &[&counting_config(&name, "1")[..], &brokers, &topic_override[..]].concat()).await;
        until("records reach the remote cluster", async || !remote.values(&name).await.is_empty()).await;
        until("offsets are committed", async || cluster.count(topic).await > 0).await;
        node.delete(&name).await;
    }
    node.stop().await;
}
