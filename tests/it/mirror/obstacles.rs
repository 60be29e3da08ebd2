//! Tests that records are copied despite the limits of topics and producers, or else that their partition is named.

use std::time::UNIX_EPOCH;

use connect_backend::{ClientSettings, ProducerRecord};

use super::Flow;
use crate::damaged_records::damage;
use crate::support::broker::{Broker, BrokerOptions, broker};
use crate::support::node::Setup;
use crate::support::process::{WAIT_TIMEOUT, Worker};

const IDENTITY: (&str, &str) =
    ("replication.policy.class", "org.apache.kafka.connect.mirror.IdentityReplicationPolicy");

/// Waits until the source connector has this health, and a condition with this text.
async fn wait_for_health(worker: &Worker, health: &str, text: &str) {
    let is_reported = async || {
        let reply = worker.get("/connectors/Source/health").await;
        let summary = &reply.body.json()["summary"];
        summary["health"] == health && summary.to_string().contains(text)
    };

    worker.eventually(&format!("the connector is {health}: {text}"), is_reported).await;
}

async fn set(setup: &Setup, topic: &str, name: &str, value: &str) {
    let admin = setup.backend().admin();
    admin.set_topic_setting(topic, name, value).await.unwrap();

    let is_visible = async || admin.describe_topic(topic).await.unwrap().unwrap().setting(name) == Some(value);
    crate::support::node::until("the setting applies", is_visible).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn large_and_old_records_are_copied() {
    let flow = Flow::on_shared_broker(1).await;
    set(&flow.source, &flow.topic, "max.message.bytes", "5000000").await;

    let mut records = flow.records(0..2);
    records[0].timestamp = Some(UNIX_EPOCH.elapsed().unwrap().as_millis() as i64 - 3_600_000);
    records[1].key = Some(vec![0; 2_000_000].into());
    let settings = ClientSettings::from([("message.max.bytes".into(), "5000000".into())]);
    let writer = flow.source.backend().writer(&settings, usize::MAX).unwrap();
    for record in records {
        assert_eq!(writer.send(&[record]).unwrap(), 1);
        writer.flush(WAIT_TIMEOUT).await.unwrap();
    }
    set(&flow.source, &flow.topic, "message.timestamp.before.max.ms", "20000").await;

    let worker = flow.start_worker(&[]).await;
    flow.put(&worker, "Source", &[]).await;

    assert_eq!(flow.wait_for_copies(&worker, 0..2).await, [0, 1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn record_that_fits_only_compressed_is_copied_record_by_record() {
    for exactly_once in ["disabled", "enabled"] {
        let flow = Flow::on_shared_broker(1).await;
        set(&flow.source, &flow.topic, "max.message.bytes", "10000").await;

        let mut records = flow.records(0..3);
        records[1].key = Some(vec![0; 200_000].into());
        let settings = ClientSettings::from([("compression.type".into(), "gzip".into())]);
        let writer = flow.source.backend().writer(&settings, usize::MAX).unwrap();
        assert_eq!(writer.send(&records).unwrap(), 3);
        writer.flush(WAIT_TIMEOUT).await.unwrap();

        let worker = flow.start_worker(&[("exactly.once.source.support", exactly_once)]).await;
        flow.put(&worker, "Source", &[("copy.batches.enabled", "false")]).await;
        assert_eq!(flow.wait_for_copies(&worker, 0..3).await, [0, 1, 2]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn rejected_record_suspends_its_partition_until_the_topic_accepts_it() {
    for exactly_once in ["disabled", "enabled"] {
        let flow = Flow::on_shared_broker(2).await;
        let remote = flow.remote_topic();
        flow.target.create_topic(&remote, 2).await;
        set(&flow.target, &remote, "max.message.bytes", "10000").await;

        let mut records = flow.records(0..6);
        let incompressible = std::iter::repeat_with(|| fastrand::u8(..)).take(20_000).collect();
        records[2] = ProducerRecord { key: Some(incompressible), ..records[2].clone() };
        flow.source.write(&records).await;

        let worker = flow.start_worker(&[("exactly.once.source.support", exactly_once)]).await;
        flow.put(&worker, "Source", &[("tasks.max", "1"), ("sync.topic.configs.enabled", "false")]).await;
        wait_for_health(&worker, "stalled", &format!("partition {}-0 is suspended: offset 1", flow.topic)).await;
        flow.wait_for_copies(&worker, 0..1).await;
        assert_eq!(flow.wait_for_copies(&worker, 5..6).await, [0, 1, 3, 5]);

        set(&flow.target, &remote, "max.message.bytes", "100000").await;
        assert_eq!(flow.wait_for_copies(&worker, 0..6).await, [0, 2, 4, 1, 3, 5]);
        wait_for_health(&worker, "healthy", "").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts a broker"]
async fn second_cluster_with_longer_retention_and_a_damaged_record() {
    let properties = vec!["log.retention.ms=-1".to_owned()];
    let source = Broker::start_with(BrokerOptions { properties, ..Default::default() }).await;
    let flow = Flow::new(source.bootstrap(), broker().await.bootstrap(), 2).await;
    flow.write(0..2).await;

    // This worker's producer writes to the source cluster.
    let misplaced = Flow { target: flow.source.clone(), ..flow.clone() }.start_worker(&[]).await;
    flow.put(&misplaced, "Source", &[IDENTITY]).await;
    wait_for_health(&misplaced, "stalled", "the worker's producer does not write to").await;
    assert_eq!(flow.source.count(&flow.topic).await, 2);
    drop(misplaced);

    let worker = flow.start_worker(&[]).await;
    let refresh = ("refresh.topics.interval.seconds", "1");
    flow.put(&worker, "Source", &[refresh, ("sync.topic.configs.enabled", "false")]).await;
    flow.wait_for_copies(&worker, 0..2).await;

    let (admin, remote) = (flow.target.backend().admin(), flow.remote_topic());
    let keeps_all =
        async || admin.describe_topic(&remote).await.unwrap().unwrap().setting("retention.ms") == Some("-1");
    assert!(keeps_all().await);

    admin.set_topic_setting(&remote, "retention.ms", "86400000").await.unwrap();
    wait_for_health(&worker, "at_risk", "keeps less than its source: retention.ms").await;

    worker.call_ok("PUT", "/connectors/Source/stop").await;
    worker.eventually("the connector stops", async || worker.states("Source").await == ["STOPPED"]).await;
    flow.write(1234..1236).await;
    flow.write(1236..1238).await;
    damage(&source, &flow.topic, b"1234", b"9234");

    flow.put(&worker, "Source", &[refresh, ("tasks.max", "1")]).await;
    worker.call_ok("PUT", "/connectors/Source/resume").await;
    wait_for_health(&worker, "stalled", &format!("offset 1 of {}-0 are damaged", flow.topic)).await;
    assert_eq!(flow.wait_for_copies(&worker, 1237..1238).await, [0, 1, 1235, 1237]);

    worker.eventually("the remote topic has the retention of the source brokers", keeps_all).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn internal_topics_of_the_worker_are_skipped() {
    let flow = Flow::on_shared_broker(1).await;
    let worker = flow.start_worker(&[("status.storage.topic", &flow.remote_topic())]).await;

    flow.put(&worker, "Source", &[]).await;

    let skipped = format!("topic {} is skipped, because this worker", flow.topic);
    let is_reported = async || worker.get("/connectors/Source/health").await.body.json().to_string().contains(&skipped);
    worker.eventually("the topic is reported as skipped", is_reported).await;
    assert_eq!(worker.states("Source").await, ["RUNNING"]);
}
