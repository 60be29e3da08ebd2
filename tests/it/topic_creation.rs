//! Tests for topic creation by source connectors (KIP-158).

use std::collections::BTreeSet;

use crate::support::faulty::SOURCE;
use crate::support::node::{Setup, test_on_durable_backends};
use crate::support::unique;

/// Topics that start with `wide-` get four partitions and a retention limit. All others get two partitions.
const CREATION_SETTINGS: [(&str, &str); 6] = [
    ("topic.creation.default.partitions", "2"),
    ("topic.creation.default.replication.factor", "1"),
    ("topic.creation.groups", "wide"),
    ("topic.creation.wide.include", "wide-.*"),
    ("topic.creation.wide.partitions", "4"),
    ("topic.creation.wide.retention.ms", "86400000"),
];

test_on_durable_backends!(tasks_create_topic_once_with_group_settings);

/// Both tasks of each source write to the same topic, so they race to create it.
async fn tasks_create_topic_once_with_group_settings(setup: Setup) {
    let (wide, other, existing) = (unique("wide"), unique("other"), unique("wide-existing"));
    setup.create_topic(&existing, 1).await;
    let node = setup.start().await;
    for topic in [&wide, &other, &existing] {
        let source = [("connector.class", SOURCE), ("topic", &**topic), ("source.total", "20"), ("tasks.max", "2")];
        node.create(topic, &[&source[..], &CREATION_SETTINGS].concat()).await;
    }
    for (topic, partitions, has_retention) in [(&wide, 4, true), (&other, 2, false), (&existing, 1, false)] {
        // A broker may reject the first writes to a new partition, and the task then repeats some records.
        let distinct_count = async || BTreeSet::from_iter(setup.values(topic).await).len();
        node.until(&format!("{topic} has all records"), async || distinct_count().await >= 40).await;
        assert_eq!(distinct_count().await, 40, "{topic}");

        let description = setup.backend().admin().describe_topic(topic).await.unwrap().unwrap();
        assert_eq!(description.partitions, partitions, "{topic}");
        assert_eq!(description.setting("retention.ms") == Some("86400000"), has_retention, "{topic}: {description:?}");
    }
    node.stop().await;
}

#[tokio::test]
async fn disabled_topic_creation_uses_broker_defaults() {
    let setup = Setup::memory().with("topic.creation.enable", false);
    let (node, topic) = (setup.start().await, unique("wide"));
    let source = [("connector.class", SOURCE), ("topic", &*topic), ("source.total", "1")];
    node.create(&topic, &[&source[..], &CREATION_SETTINGS].concat()).await;
    node.until("the record has arrived", async || setup.values(&topic).await.len() == 1).await;
    assert_eq!(setup.backend().admin().describe_topic(&topic).await.unwrap().unwrap().partitions, 1);
    node.stop().await;
}

#[tokio::test]
async fn invalid_setting_is_rejected_by_name() {
    let node = Setup::memory().start().await;
    let missing = [("connector.class", SOURCE), ("topic.creation.default.partitions", "3")];
    let invalid_pattern = [("connector.class", SOURCE), ("topic.creation.wide.exclude", "[")];
    for (config, name) in [
        (missing.to_vec(), "topic.creation.default.replication.factor"),
        ([&invalid_pattern[..], &CREATION_SETTINGS].concat(), "topic.creation.wide.exclude"),
    ] {
        let reply = node.put_config("rejected", &config).await;
        let message = reply.body.json()["message"].to_string();
        assert!(reply.status == 400 && message.contains(name), "{} {message}", reply.status);
    }
    node.stop().await;
}
