//! Tests that a worker which reads the three internal topics after log compaction reaches the same state as the other
//! workers.
//!
//! A pair is a file source and a file sink that copy numbered lines through one topic.

use std::sync::Arc;

use connect_backend::Backend;

use crate::failover::pairs::{PAIRS, PipelineGroup, UNITS};
use crate::kills::oracle::{TopicTail, backend};
use crate::scenarios::client::call_with_retry;
use crate::support::broker::{Broker, BrokerOptions};
use crate::support::group::WorkerGroup;
use crate::support::process::OFFSET_PARTITIONS;

/// Makes the log cleaner run as soon as the topic settings allow.
const SHORT_CLEANER_BACKOFF: &str = "log.cleaner.backoff.ms=100";
/// Topic settings that let the cleaner compact everything older than the longest time a worker waits for another
/// worker's lease.
const EAGER_COMPACTION: [(&str, &str); 4] = [
    ("segment.ms", "500"),
    ("min.cleanable.dirty.ratio", "0.001"),
    ("min.compaction.lag.ms", "2000"),
    ("delete.retention.ms", "100"),
];
/// For each internal topic: its setting, its partition count, and the prefix of a key that is written repeatedly.
const TOPICS: [(&str, i32, &str); 3] = [
    ("config.storage.topic", 1, "connector-edited"),
    ("status.storage.topic", 5, "status-connector-edited"),
    ("offset.storage.topic", OFFSET_PARTITIONS, "[\"source-0\""),
];
/// A connector that is created and deleted, along with its units, before compaction.
const DELETED_CONNECTOR: &str = "deleted";
/// The number of units (the connector and one task) of the connector that is repeatedly reconfigured.
const EDITED_UNITS: usize = 2;

/// Returns the offset of the oldest record for each key prefix in [`TOPICS`].
async fn oldest_offsets(backend: &Arc<dyn Backend>, group: &WorkerGroup) -> [Option<i64>; 3] {
    let mut oldest = [None; 3];
    for ((setting, partitions, key_prefix), oldest) in TOPICS.into_iter().zip(&mut oldest) {
        let mut tail = TopicTail::new(backend, &group.workers[0].setting(setting), partitions);
        tail.read(|record| {
            if record.key.as_deref().is_some_and(|key| key.starts_with(key_prefix.as_bytes())) {
                oldest.get_or_insert(record.offset);
            }
        })
        .await;
    }
    oldest
}

/// Writes a new config for the connector `edited`. `edit` makes the config differ from the previous ones.
async fn reconfigure_connector(group: &WorkerGroup, edit: usize) {
    let config = [("connector.class", "FileStreamSource"), ("file", "/nothing/to/read"), ("topic", "nothing")];
    group.workers[0].put_config("edited", &[&config[..], &[("edit", &edit.to_string())]].concat()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn new_worker_takes_over_from_compacted_topics() {
    let broker = Broker::start_with(BrokerOptions {
        properties: vec![SHORT_CLEANER_BACKOFF.into()],
        ..BrokerOptions::default()
    })
    .await;
    let frequent_flush = vec![("offset.flush.interval.ms", "200")];
    let group = WorkerGroup::start_on(broker.bootstrap(), &vec![frequent_flush; PAIRS], |_, _| {}).await;
    let (mut pairs, _) = PipelineGroup::start(group).await;
    let (backend, group) = (backend(broker.bootstrap()), &pairs.group);
    group.create_source(1, DELETED_CONNECTOR).await;
    let deleted =
        call_with_retry(group.workers[0].url(), "DELETE", &format!("/connectors/{DELETED_CONNECTOR}"), None).await;
    assert_eq!(deleted.status, 204, "{deleted:?}");
    reconfigure_connector(group, 0).await;
    let written = async || oldest_offsets(&backend, group).await.iter().all(Option::is_some);
    group.workers[0].eventually("all three keys are written", written).await;
    let offsets_before_compaction = oldest_offsets(&backend, group).await;
    for (topic, ..) in TOPICS {
        for (name, value) in EAGER_COMPACTION {
            backend.admin().set_topic_setting(&group.workers[0].setting(topic), name, value).await.unwrap();
        }
    }
    let mut edits = 0;
    let is_compacted = async || {
        // The cleaner skips the active segment, so keep writing.
        edits += 1;
        reconfigure_connector(group, edits).await;
        oldest_offsets(&backend, group).await.iter().zip(&offsets_before_compaction).all(|(now, before)| now > before)
    };
    group.workers[0].eventually("all three topics are compacted", is_compacted).await;

    let old_workers = pairs.group.all();
    let new_worker = pairs.group.add().await;
    let infos = async |index: usize| pairs.group.workers[index].get("/connectors?expand=info").await.body;
    assert_eq!(infos(new_worker).await, infos(0).await);
    let mut committed = Vec::new();
    for pair in 0..PAIRS {
        committed.push(pairs.snapshot(pair).await);
    }
    for worker in old_workers {
        pairs.group.workers[worker].kill().await;
    }
    let assignments = pairs.group.wait_until_settled(new_worker, UNITS + EDITED_UNITS, &[new_worker]).await;
    assert!(!assignments.keys().any(|unit| unit.starts_with(DELETED_CONNECTOR)), "{assignments:?}");
    pairs.wait_for_progress(new_worker, 0..PAIRS).await;
    let (_, written) = pairs.finish(new_worker).await;
    for (pair, written) in written.iter().enumerate() {
        written.check(pair, &committed[pair]);
    }
}
