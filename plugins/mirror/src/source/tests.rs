mod suspensions;

use std::ops::Range;
use std::time::Duration;

use connect_api::testing::{ConnectorRequests, MemoryOffsets, SourceRunner};
use connect_api::{FieldMap, Result, SourceRecord, TopicPartition, Value};
use connect_backend::{BackendError, ProducerRecord, memory};

use super::*;
use crate::definition::SOURCE;
use crate::settings::Settings;
use crate::testing::{TestCluster, conditions, config};

struct Fixture {
    source: TestCluster,
    target: TestCluster,
    offsets: MemoryOffsets,
}

type Runner = SourceRunner<MirrorSourceTask>;

fn records(numbers: Range<i64>) -> Vec<ProducerRecord> {
    numbers.map(|number| ProducerRecord::keyed("t", "key", Some(number.to_string().into()))).collect()
}

impl Fixture {
    /// Creates the topic `t` with ten records, and copies them.
    async fn copied() -> (Fixture, Runner) {
        let fixture =
            Fixture { source: TestCluster::new(), target: TestCluster::new(), offsets: MemoryOffsets::default() };
        fixture.target.create("a.t", 1).await;
        fixture.source.create("t", 1).await;
        fixture.source.write(&records(0..10)).await;
        let mut runner = fixture.start("fail").await;
        assert_eq!(values(&mut runner).await.unwrap(), Vec::from_iter(0..10));
        (fixture, runner)
    }

    async fn start(&self, on_data_loss: &str) -> Runner {
        let settings = [(ASSIGNED_PARTITIONS, "t-0"), ("behavior.on.data.loss", on_data_loss)];
        let config = config(&self.source, &self.target, settings);
        SourceRunner::start(MirrorSourceTask::default(), config, &self.offsets).await.unwrap()
    }

    async fn recreate(&self, numbers: Range<i64>) {
        self.source.backend.admin().delete_topic("t").await.unwrap();
        self.source.create("t", 1).await;
        self.source.write(&records(numbers)).await;
    }

    /// Checks that a new task suspends the partition with this message, and copies these values once it may.
    async fn assert_loss(&self, message: &str, remaining: Range<i64>) {
        assert_suspended(&mut self.start("fail").await, message).await;
        let mut runner = self.start("warn").await;
        assert_eq!(values(&mut runner).await.unwrap(), Vec::from_iter(remaining));
        assert_eq!(metric(&runner, "kafka_connect_mirror_data_losses_total"), 1.0);
        assert!(values(&mut self.start("fail").await).await.unwrap().is_empty());
    }
}

/// Polls for longer than the monitor's interval, and commits.
async fn poll(runner: &mut Runner) -> Result<Vec<SourceRecord>> {
    let mut records = Vec::new();
    for _ in 0..15 {
        records.extend(runner.poll().await?);
    }
    runner.commit().await.map(|()| records)
}

async fn values(runner: &mut Runner) -> Result<Vec<i64>> {
    let number = |record: &SourceRecord| match &record.value.value {
        Value::Bytes(bytes) => str::from_utf8(bytes).unwrap().parse().unwrap(),
        other => panic!("{other:?}"),
    };
    Ok(poll(runner).await?.iter().map(number).collect())
}

/// Checks that the task copies nothing, and that its only condition gives this reason for partition `t-0`.
async fn assert_suspended(runner: &mut Runner, reason: &str) {
    assert_eq!(values(runner).await.unwrap(), [0; 0]);

    let found = conditions(runner.context().health());
    let is_expected = |message: &str| message.starts_with("partition t-0 is suspended: ") && message.contains(reason);
    assert!(matches!(&found[..], [only] if is_expected(only)), "{found:?}");
}

fn metric(runner: &Runner, name: &str) -> f64 {
    runner.metrics().iter().find(|metric| metric.name == name).unwrap().value
}

#[tokio::test(start_paused = true)]
async fn records_keep_their_content_and_a_new_task_resumes() {
    let (fixture, _) = Fixture::copied().await;
    let headers = vec![("h".into(), Some("1".into())), ("h".into(), None)];
    let tombstone = ProducerRecord { headers, timestamp: Some(7), ..ProducerRecord::keyed("t", "", None) };
    fixture.source.write(&[tombstone]).await;
    let mut runner = fixture.start("fail").await;
    let [record] = &poll(&mut runner).await.unwrap()[..] else { panic!("expected one record") };
    assert_eq!((&*record.topic, record.kafka_partition, record.timestamp), ("a.t", Some(0), Some(7)));
    assert_eq!((&record.key.value, &record.value.value), (&Value::Bytes("".into()), &Value::Null));
    let headers: Vec<_> = record.headers.iter().map(|header| header.value.value.clone()).collect();
    assert_eq!(headers, [Value::Bytes("1".into()), Value::Null]);
    assert_eq!(record.source_offset.get("offset"), Some(&Value::Int64(10)));
    assert_eq!(metric(&runner, "kafka_connect_source_task_lag_records"), 0.0);
}

#[tokio::test(start_paused = true)]
async fn open_transaction_is_named_and_its_aborted_records_are_not_copied() {
    let (fixture, mut runner) = Fixture::copied().await;
    let timeout = Duration::from_secs(900);
    let writer = fixture.source.backend.transactional_writer(&Default::default(), "id", timeout).await.unwrap();
    writer.begin().unwrap();
    writer.send(&records(10..12)).await.unwrap();
    fixture.source.write(&records(12..13)).await;

    assert_eq!(values(&mut runner).await.unwrap(), [0; 0]);
    let note = "an open transaction in cluster a holds back the records of t-0 from offset 10";
    assert!(matches!(&conditions(runner.context().health())[..], [only] if only.starts_with(note)));
    assert_eq!(metric(&runner, "kafka_connect_source_task_lag_records"), 3.0);

    writer.abort(timeout).await.unwrap();
    assert_eq!(values(&mut runner).await.unwrap(), [12]);
    assert_eq!(conditions(runner.context().health()), [""; 0]);
    assert_eq!(metric(&runner, "kafka_connect_source_task_lag_records"), 0.0);
}

#[tokio::test(start_paused = true)]
async fn retention_of_uncopied_records_is_reported() {
    let (fixture, _) = Fixture::copied().await;
    fixture.source.write(&records(10..20)).await;
    fixture.source.hooks().truncate_before("t", 0, 15);
    fixture.assert_loss("in cluster a, it lost offsets 10 to 14", 15..20).await;
}

#[tokio::test(start_paused = true)]
async fn one_expired_offset_is_tolerated_only_after_an_offset_from_java() {
    let from_java = FieldMap::new().with("offset", 9_i64);
    let from_old_broker = from_java.clone().with("private.leader.epoch", 0);
    for (replacement, start, fails) in [
        (Some(&from_java), 11, false),
        (Some(&from_java), 12, true),
        (Some(&from_old_broker), 11, true),
        (None, 11, true),
    ] {
        let (fixture, _) = Fixture::copied().await;
        if let Some(offset) = replacement {
            let partition = crate::offsets::source_partition("a", &TopicPartition::new("t", 0));
            fixture.offsets.set(partition, offset.clone().into());
        }
        fixture.source.write(&records(10..13)).await;
        fixture.source.hooks().truncate_before("t", 0, start);
        if fails {
            fixture.assert_loss("lost offsets 10 to", start..13).await;
        } else {
            let mut runner = fixture.start("fail").await;
            assert_eq!(values(&mut runner).await.unwrap(), [11, 12]);
            assert_eq!(metric(&runner, "kafka_connect_mirror_data_losses_total"), 1.0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn partition_is_read_again_after_a_broker_wrongly_reported_it_missing() {
    let (fixture, _) = Fixture::copied().await;
    let mut runner = fixture.start("warn").await;
    assert!(values(&mut runner).await.unwrap().is_empty());
    // The retention makes the task look up its topics, between two checks of its monitor.
    fixture.source.write(&records(10..20)).await;
    fixture.source.hooks().truncate_before("t", 0, 15);
    memory::faults(&fixture.source.name).miss_topics(1);
    assert_eq!(values(&mut runner).await.unwrap(), Vec::from_iter(15..20));
}

#[tokio::test(start_paused = true)]
async fn shortened_log_is_reported() {
    let (fixture, _) = Fixture::copied().await;
    fixture.source.hooks().truncate_from("t", 0, 4);
    fixture.assert_loss("was truncated or recreated", 0..4).await;
}

#[tokio::test(start_paused = true)]
async fn recreated_topic_is_reported_even_if_it_is_longer() {
    let (fixture, mut running) = Fixture::copied().await;
    fixture.recreate(100..130).await;
    assert_suspended(&mut running, "deleted and recreated").await;
    fixture.assert_loss("deleted and recreated", 100..130).await;
}

#[tokio::test(start_paused = true)]
async fn deleted_topic_is_counted_without_failing_the_task() {
    let (fixture, mut runner) = Fixture::copied().await;
    fixture.source.backend.admin().delete_topic("t").await.unwrap();
    assert!(values(&mut runner).await.unwrap().is_empty());
    assert_eq!(metric(&runner, "kafka_connect_mirror_data_losses_total"), 1.0);
    fixture.recreate(100..103).await;
    assert_suspended(&mut runner, "deleted and recreated").await;
}

#[tokio::test(start_paused = true)]
async fn new_connector_finds_the_topics_that_were_deleted_after_being_copied() {
    let (fixture, _) = Fixture::copied().await;
    let settings = Settings::parse(&SOURCE, config(&fixture.source, &TestCluster::new(), [])).unwrap();
    let offsets = ConnectorRequests::new(&fixture.offsets).context().offset_storage_reader();
    let discovery = TopicDiscovery::new(&settings, offsets).unwrap();
    let target = [("a.t".into(), 2), ("a.never-copied".into(), 1), ("t".into(), 1)].into();
    assert_eq!(discovery.deleted_topics(&[].into(), &target).await.unwrap(), ["t"]);
    assert!(discovery.deleted_topics(&[("t".into(), 1)].into(), &target).await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn compaction_and_expired_transaction_markers_are_no_loss() {
    let (fixture, _) = Fixture::copied().await;
    fixture.source.write(&records(10..20)).await;
    fixture.source.hooks().compact("t");
    let timeout = Duration::from_secs(1);
    let writer = fixture.source.backend.transactional_writer(&Default::default(), "id", timeout).await.unwrap();
    writer.begin().unwrap();
    writer.send(&records(20..21)).await.unwrap();
    writer.commit(timeout).await.unwrap();
    assert_eq!(values(&mut fixture.start("fail").await).await.unwrap(), [19, 20]);

    // The marker has offset 21.
    fixture.source.write(&records(22..23)).await;
    fixture.source.hooks().truncate_before("t", 0, 22);
    assert_eq!(values(&mut fixture.start("fail").await).await.unwrap(), [22]);
}

#[tokio::test(start_paused = true)]
async fn task_reports_an_outage_of_the_source_cluster() {
    let (fixture, runner) = Fixture::copied().await;

    fixture.source.assert_outage_is_reported(runner.context().health()).await;
}

#[tokio::test(start_paused = true)]
async fn single_failed_check_is_not_reported_but_a_lasting_denial_is() {
    let (fixture, runner) = Fixture::copied().await;
    let (faults, health) = (memory::faults(&fixture.source.name), runner.context().health());

    for (failures, expected) in [(1, false), (usize::MAX, true)] {
        faults.fail_requests(memory::Request::Bounds, failures, BackendError::Rejected("not authorized".into()));

        let mut is_reported = false;
        for _ in 0..15 {
            tokio::time::sleep(Duration::from_secs(1)).await;
            is_reported |= conditions(health).iter().any(|message| message.ends_with("not authorized"));
        }
        assert_eq!(is_reported, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn task_is_caught_up_only_without_a_backlog() {
    let (fixture, mut runner) = Fixture::copied().await;
    let health = runner.context().health().clone();
    let backlog = || health.report().backlog.and_then(|backlog| backlog.records);
    assert!(health.report().caught_up.is_some());

    health.reset();
    fixture.source.write(&records(10..17)).await;
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert_eq!((backlog(), health.report().caught_up), (Some(7), None));

    poll(&mut runner).await.unwrap();
    assert_eq!(backlog(), Some(0));
    assert!(health.report().caught_up.is_some());
}
