//! Tests that a partition which cannot be copied is reported, and holds up no other.

use std::sync::Arc;

use super::*;
use crate::offsets::{resume_position, source_partition};

fn in_topic(topic: &str, numbers: Range<i64>) -> Vec<ProducerRecord> {
    records(numbers).into_iter().map(|record| ProducerRecord { topic: topic.into(), ..record }).collect()
}

impl Fixture {
    /// Starts a task for `t` and a new topic `u`, on a worker whose producer writes to this cluster.
    async fn start_on(&self, cluster: &TestCluster) -> (Runner, Arc<Gate>) {
        self.source.create("u", 1).await;

        let (task, gate) = MirrorSourceTask::on_worker(Worker {
            connector: self.source.name.clone(),
            internal_topics: vec!["connect-configs".into()],
            producer_admin: cluster.backend.admin(),
            is_transactional: false,
            compresses: false,
        });
        let settings = [(ASSIGNED_PARTITIONS, "t-0,u-0")];
        let config = config(&self.source, &self.target, settings);

        (SourceRunner::start(task, config, &self.offsets).await.unwrap(), gate)
    }

    async fn assert_other_topic_is_copied(&self, runner: &mut Runner) {
        self.source.write(&in_topic("u", 500..503)).await;

        assert_eq!(values(runner).await.unwrap(), [500, 501, 502]);
    }

    async fn recreate_remote_topic(&self) {
        self.target.backend.admin().delete_topic("a.t").await.unwrap();
        self.target.create("a.t", 1).await;
    }
}

/// Polls for longer than the longest delay between retries.
async fn values_after_retry(runner: &mut Runner) -> Vec<i64> {
    let mut copied = Vec::new();
    for _ in 0..6 {
        copied.extend(values(runner).await.unwrap());
    }

    copied
}

fn backlog(runner: &Runner) -> Option<u64> {
    runner.context().health().report().backlog?.records
}

#[tokio::test(start_paused = true)]
async fn nothing_is_copied_unless_the_producer_writes_to_the_target() {
    let (fixture, _) = Fixture::copied().await;
    fixture.source.write(&records(10..13)).await;

    let (mut runner, _) = fixture.start_on(&fixture.source).await;
    assert_eq!(values(&mut runner).await.unwrap(), [0; 0]);
    assert!(conditions(runner.context().health())[0].contains("producer does not write to cluster b"));

    let (mut runner, _) = fixture.start_on(&fixture.target).await;
    assert_eq!(values(&mut runner).await.unwrap(), [10, 11, 12]);
}

#[tokio::test(start_paused = true)]
async fn purged_partition_holds_up_no_other() {
    let (fixture, _) = Fixture::copied().await;
    fixture.source.write(&records(10..20)).await;
    fixture.source.hooks().truncate_before("t", 0, 15);

    let (mut runner, _) = fixture.start_on(&fixture.target).await;

    fixture.assert_other_topic_is_copied(&mut runner).await;
    assert_eq!(values_after_retry(&mut runner).await, [0; 0]);
    assert_suspended(&mut runner, "lost offsets 10 to 14").await;
    assert_eq!(metric(&runner, "kafka_connect_mirror_data_losses_total"), 1.0);
}

#[tokio::test(start_paused = true)]
async fn unreadable_partition_counts_as_lag_and_resumes_once_it_can_be_read() {
    let (mut fixture, _) = Fixture::copied().await;
    fixture.offsets = MemoryOffsets::default();
    memory::faults(&fixture.source.name).forbid_reading(Some("t"));

    let (mut runner, _) = fixture.start_on(&fixture.target).await;
    fixture.assert_other_topic_is_copied(&mut runner).await;
    assert_suspended(&mut runner, "no ACL allows Read").await;
    assert_eq!(backlog(&runner), Some(10));

    memory::faults(&fixture.source.name).forbid_reading(None);
    assert_eq!(values_after_retry(&mut runner).await, Vec::from_iter(0..10));
    assert_eq!(conditions(runner.context().health()), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn damaged_record_stops_its_partition_until_it_is_intact() {
    let (fixture, _) = Fixture::copied().await;
    let faults = memory::faults(&fixture.source.name);
    fixture.source.write(&records(10..14)).await;
    faults.set_damaged(Some((TopicPartition::new("t", 0), 12)));

    let (mut runner, _) = fixture.start_on(&fixture.target).await;
    assert_eq!(values_after_retry(&mut runner).await, [10, 11]);
    fixture.assert_other_topic_is_copied(&mut runner).await;
    assert_suspended(&mut runner, "offset 12 of t-0 are damaged").await;

    faults.set_damaged(None);
    assert_eq!(values_after_retry(&mut runner).await, [12, 13]);
    assert_eq!(conditions(runner.context().health()), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn rejected_record_is_read_again_after_the_gate_is_reopened() {
    let (fixture, _) = Fixture::copied().await;
    let (mut runner, gate) = fixture.start_on(&fixture.target).await;
    fixture.source.write(&records(10..14)).await;
    let batch = poll(&mut runner).await.unwrap();
    let SourceRecord { source_partition, source_offset, .. } = &batch[2];

    gate.close(source_partition, source_offset, "too large");
    assert!(runner.poll().await.unwrap().is_empty() && gate.is_closed(source_partition));
    let expected = "partition t-0 is suspended: offset 12 cannot be written to cluster b: too large";
    assert_eq!(conditions(runner.context().health()), [expected]);

    assert_eq!(values(&mut runner).await.unwrap(), [12, 13]);
    assert!(!gate.is_closed(source_partition) && gate.take_reopened(source_partition));
    assert_eq!(conditions(runner.context().health()), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn partition_that_aborted_a_transaction_is_suspended_in_the_next_run() {
    let (fixture, _) = Fixture::copied().await;
    fixture.source.write(&records(10..11)).await;
    let (_, gate) = fixture.start_on(&fixture.target).await;
    gate.blame(&source_partition("a", &TopicPartition::new("t", 0)), "too large");

    let (mut runner, _) = fixture.start_on(&fixture.target).await;
    fixture.assert_other_topic_is_copied(&mut runner).await;
    assert_suspended(&mut runner, "aborted a transaction: too large").await;

    tokio::time::advance(Duration::from_secs(300)).await;
    assert_eq!(values(&mut runner).await.unwrap(), [10]);
}

#[tokio::test(start_paused = true)]
async fn gate_refuses_the_topics_of_the_worker() {
    let (fixture, _) = Fixture::copied().await;
    let (_, gate) = fixture.start_on(&fixture.target).await;

    let verdict = gate.rules("connect-configs").unwrap().check(&records(0..1)[0], 0);

    assert!(matches!(verdict, connect_backend::Verdict::Refused(reason) if reason.contains("internal topic")));
}

#[tokio::test(start_paused = true)]
async fn recreated_remote_topic_is_filled_from_the_start() {
    let (fixture, mut running) = Fixture::copied().await;

    fixture.target.backend.admin().delete_topic("a.t").await.unwrap();
    assert_suspended(&mut running, "topic a.t was deleted in cluster b").await;

    fixture.target.create("a.t", 1).await;
    assert_eq!(values(&mut running).await.unwrap(), Vec::from_iter(0..10));
    assert_eq!(conditions(running.context().health()), [""; 0]);

    fixture.recreate_remote_topic().await;
    assert_eq!(values(&mut fixture.start("fail").await).await.unwrap(), Vec::from_iter(0..10));
    assert_eq!(values(&mut fixture.start("fail").await).await.unwrap(), [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn remote_topic_that_appears_after_its_first_copies_is_remembered() {
    let (mut fixture, _) = Fixture::copied().await;
    fixture.offsets = MemoryOffsets::default();
    memory::faults(&fixture.target.name).miss_topics(1);

    let mut runner = fixture.start("fail").await;
    assert_eq!(values_after_retry(&mut runner).await, Vec::from_iter(0..10));
    drop(runner);

    fixture.recreate_remote_topic().await;
    assert_eq!(values(&mut fixture.start("fail").await).await.unwrap(), Vec::from_iter(0..10));
}

#[tokio::test(start_paused = true)]
async fn offsets_name_the_remote_topic_only_without_transformations() {
    let (fixture, _) = Fixture::copied().await;

    for (number, transforms, has_id) in [(10, "", true), (11, "route", false)] {
        fixture.source.write(&records(number..number + 1)).await;
        let config =
            config(&fixture.source, &fixture.target, [(ASSIGNED_PARTITIONS, "t-0"), ("transforms", transforms)]);
        let mut runner = SourceRunner::start(MirrorSourceTask::default(), config, &fixture.offsets).await.unwrap();

        let copies = poll(&mut runner).await.unwrap();

        let (_, log) = resume_position(&copies[0].source_offset);
        assert_eq!(log.remote_topic_id.is_some(), has_id);
    }
}

#[tokio::test(start_paused = true)]
async fn recreated_remote_topic_with_records_needs_a_decision() {
    let (fixture, _) = Fixture::copied().await;
    fixture.recreate_remote_topic().await;
    fixture.target.write(&in_topic("a.t", 7..8)).await;

    assert_suspended(&mut fixture.start("fail").await, "was recreated in cluster b and is not empty").await;
    assert_eq!(values(&mut fixture.start("warn").await).await.unwrap(), Vec::from_iter(0..10));
}

#[tokio::test(start_paused = true)]
async fn records_behind_an_open_transaction_count_as_lag() {
    let (fixture, _) = Fixture::copied().await;
    let timeout = Duration::from_secs(1);
    let writer = fixture.source.backend.transactional_writer(&Default::default(), "id", timeout).await.unwrap();
    writer.begin().unwrap();
    writer.send(&records(10..11)).await.unwrap();
    fixture.source.write(&records(11..15)).await;

    let (mut runner, _) = fixture.start_on(&fixture.target).await;

    assert_eq!(values(&mut runner).await.unwrap(), [0; 0]);
    assert_eq!(backlog(&runner), Some(5));
}

#[tokio::test(start_paused = true)]
async fn failing_leader_is_named_and_does_not_hide_the_lag_of_other_partitions() {
    let (fixture, _) = Fixture::copied().await;
    let (mut runner, _) = fixture.start_on(&fixture.target).await;
    poll(&mut runner).await.unwrap();
    let faults = memory::faults(&fixture.source.name);

    faults.set_leaderless(Some(TopicPartition::new("t", 0)));
    fixture.source.write(&in_topic("u", 0..3)).await;
    tokio::time::sleep(Duration::from_secs(16)).await;
    assert!(conditions(runner.context().health())[0].contains("partition t-0 has no leader"));
    assert_eq!(backlog(&runner), Some(3));

    faults.set_leaderless(None);
    faults.fail_requests(memory::Request::Bounds, usize::MAX, BackendError::Retriable("timed out".into()));
    tokio::time::sleep(Duration::from_secs(6)).await;
    let expected = format!("t-0 (and 1 more) at memory:{} does not respond", fixture.source.name);
    assert!(conditions(runner.context().health())[0].contains(&expected));
}

#[tokio::test(start_paused = true)]
async fn topic_is_not_copied_into_itself() {
    let (fixture, _) = Fixture::copied().await;
    fixture.source.create("u", 1).await;
    fixture.source.write(&in_topic("u", 0..3)).await;

    let settings = [(ASSIGNED_PARTITIONS, "u-0"), ("replication.policy.class", crate::definition::IDENTITY_POLICY)];
    let config = config(&fixture.source, &fixture.source, settings);
    let mut runner = SourceRunner::start(MirrorSourceTask::default(), config, &fixture.offsets).await.unwrap();

    assert!(values(&mut runner).await.unwrap().is_empty());
    assert!(format!("{:?}", runner.context().health().report()).contains("copied into itself"));
}
