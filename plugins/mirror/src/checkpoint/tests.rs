use std::time::Duration;

use bytes::Bytes;
use connect_api::testing::{MemoryOffsets, SourceRunner};
use connect_api::{Severity, SourceRecord, TopicPartition, Value};
use connect_backend::memory::{self, Request};
use connect_backend::{BackendError, GroupDescription, OffsetAndMetadata, ProducerRecord};

use super::*;
use crate::background::Discovery;
use crate::definition::CHECKPOINT;
use crate::formats::{Checkpoint, Gap, SyncDetails};
use crate::settings::Settings;
use crate::testing::conditions;
use crate::translation::testing::{Clusters, SYNCS, partition, records};

type Runner = SourceRunner<MirrorCheckpointTask>;

fn bytes(value: &Value) -> Bytes {
    let Value::Bytes(bytes) = value else { panic!("{value:?}") };
    bytes.clone()
}

impl Clusters {
    async fn start(&self) -> Runner {
        self.start_with_intervals("1", "1").await
    }

    async fn start_with_intervals(&self, emit_seconds: &str, sync_seconds: &str) -> Runner {
        let config = self.config([
            (ASSIGNED_GROUPS, "g"),
            ("emit.checkpoints.interval.seconds", emit_seconds),
            ("sync.group.offsets.enabled", "true"),
            ("sync.group.offsets.interval.seconds", sync_seconds),
        ]);

        SourceRunner::start(MirrorCheckpointTask::default(), config, &MemoryOffsets::default()).await.unwrap()
    }

    async fn commit_in_source(&self, group: &str, offset: i64) {
        let committed = [(partition(), OffsetAndMetadata::new(offset, "note"))];
        self.source.backend.committed_offsets().commit_with_metadata(group, &committed).await.unwrap();
    }

    async fn offset_in_target(&self, group: &str) -> Option<i64> {
        let synced = self.target.backend.committed_offsets().all(group).await.unwrap();
        synced.first().map(|(_, offset)| *offset)
    }

    /// Stores a checkpoint as the worker would, and returns its downstream offset.
    async fn store(&self, record: &SourceRecord) -> i64 {
        let key = bytes(&record.key.value);
        let value = bytes(&record.value.value);
        let checkpoint = Checkpoint::decode(&key, &value).unwrap();
        assert_eq!((&*checkpoint.partition.topic, &*checkpoint.metadata), ("a.t", "note"));

        let headers = record.headers.iter().map(|it| (it.key.clone(), Some(bytes(&it.value.value)))).collect();
        let stored = ProducerRecord { headers, ..ProducerRecord::keyed(record.topic.clone(), key, Some(value)) };
        self.target.write(&[stored]).await;

        checkpoint.downstream
    }

    /// Commits an offset in the source cluster. Returns the downstream offsets of the new checkpoints, and the group's
    /// offset in the target cluster.
    async fn commit(&self, runner: &mut Runner, offset: i64) -> (Vec<i64>, Option<i64>) {
        self.commit_in_source("g", offset).await;

        let mut downstream = Vec::new();
        for _ in 0..6 {
            for record in runner.poll().await.unwrap() {
                downstream.push(self.store(&record).await);
            }
        }

        (downstream, self.offset_in_target("g").await)
    }
}

#[tokio::test(start_paused = true)]
async fn checkpoints_follow_the_group_in_both_directions() {
    let clusters = Clusters::filtered().await;
    let mut runner = clusters.start().await;
    assert_eq!(clusters.commit(&mut runner, 250).await, (vec![25], Some(25)));
    assert_eq!(clusters.commit(&mut runner, 250).await, (vec![], Some(25)));
    assert_eq!(clusters.commit(&mut runner, 301).await, (vec![31], Some(31)));
    assert_eq!(clusters.commit(&mut runner, 100).await, (vec![10], Some(10)));
    assert_eq!(clusters.commit(&mut runner, 5).await, (vec![1], Some(1)));
}

#[tokio::test(start_paused = true)]
async fn rewind_is_exact_after_compaction_and_a_restart() {
    let clusters = Clusters::filtered().await;
    clusters.commit(&mut clusters.start().await, 250).await;
    clusters.source.hooks().compact(SYNCS);

    assert_eq!(clusters.commit(&mut clusters.start().await, 240).await, (vec![24], Some(24)));
}

#[tokio::test(start_paused = true)]
async fn previous_checkpoint_is_kept_only_while_it_is_safe() {
    let clusters = Clusters::filtered().await;
    clusters.commit(&mut clusters.start().await, 250).await;
    clusters.source.hooks().compact(SYNCS);
    memory::faults(&clusters.source.name).forbid_reading(Some("t"));

    assert_eq!(clusters.commit(&mut clusters.start().await, 260).await, (vec![25], Some(25)));

    let mut runner = clusters.start().await;
    assert_eq!(clusters.commit(&mut runner, 240).await, (vec![0], Some(0)));

    let (condition, _) = runner.context().health().report().conditions.remove(0);
    assert_eq!(condition.severity, Severity::Info);
    assert!(condition.message.contains("may repeat 30 records of t-0"), "{condition:?}");
}

#[tokio::test(start_paused = true)]
async fn offset_moves_back_after_a_restart_between_a_checkpoint_and_its_commit() {
    for (uncommitted, checkpoint) in [(100, 10), (301, 31)] {
        let clusters = Clusters::filtered().await;
        let mut runner = clusters.start_with_intervals("1", "3600").await;
        assert_eq!(clusters.commit(&mut runner, 250).await, (vec![25], Some(25)));
        assert_eq!(clusters.commit(&mut runner, uncommitted).await, (vec![checkpoint], Some(25)));
        assert_eq!(clusters.commit(&mut clusters.start().await, 100).await, (vec![10], Some(10)));
    }
}

#[tokio::test(start_paused = true)]
async fn checkpoints_continue_while_the_group_cannot_be_read_in_the_target() {
    let clusters = Clusters::filtered().await;
    assert_eq!(clusters.commit(&mut clusters.start().await, 250).await, (vec![25], Some(25)));
    let fail_reads = |count| {
        let error = BackendError::Retriable("the coordinator is not available".into());
        memory::faults(&clusters.target.name).fail_requests(Request::Committed, count, error);
    };
    clusters.commit_in_source("g", 100).await;
    fail_reads(usize::MAX);
    let mut runner = clusters.start().await;
    let mut checkpoints = 0;
    for _ in 0..6 {
        checkpoints += runner.poll().await.unwrap().len();
    }
    assert_eq!(checkpoints, 1);
    fail_reads(0);
    assert_eq!(clusters.commit(&mut runner, 100).await, (vec![], Some(10)));
}

#[tokio::test(start_paused = true)]
async fn checkpoints_follow_the_retention_of_the_remote_topic() {
    for (committed, before_retention) in [(5, 1), (120, 12)] {
        let clusters = Clusters::filtered().await;
        let mut runner = clusters.start().await;
        for (start, expected) in [(0, before_retention), (13, 13), (25, 25)] {
            clusters.target.hooks().truncate_before("a.t", 0, start);
            assert_eq!(clusters.commit(&mut runner, committed).await, (vec![expected], Some(expected)));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn offsets_of_consumers_in_the_target_are_not_moved_back() {
    let clusters = Clusters::filtered().await;
    let mut runner = clusters.start().await;
    let active = GroupDescription { state: "Stable".into(), protocol_type: "consumer".into(), members: 1 };
    clusters.target.hooks().set_group("g", Some(active));
    assert_eq!(clusters.commit(&mut runner, 150).await, (vec![15], None));
    clusters.target.hooks().set_group("g", None);
    clusters.target.backend.committed_offsets().commit("g", &[(TopicPartition::new("a.t", 0), 28)]).await.unwrap();
    assert_eq!(clusters.commit(&mut runner, 250).await, (vec![25], Some(28)));
    assert_eq!(clusters.commit(&mut clusters.start().await, 150).await, (vec![15], Some(28)));
}

#[tokio::test(start_paused = true)]
async fn empty_partition_gets_the_start_of_the_remote_partition() {
    for own_records in [0, 5] {
        let clusters = Clusters::new().await;
        clusters.target.write(&records("a.t", 0..own_records)).await;

        assert_eq!(clusters.commit(&mut clusters.start().await, 0).await, (vec![0], Some(0)));
    }
}

#[tokio::test(start_paused = true)]
async fn checkpoint_is_not_committed_in_a_recreated_remote_topic() {
    let clusters = Clusters::filtered().await;
    let mut runner = clusters.start_with_intervals("3600", "1").await;
    clusters.commit(&mut runner, 250).await;

    clusters.recreate_remote_topic().await;
    clusters.target.backend.committed_offsets().delete("g", &[TopicPartition::new("a.t", 0)]).await.unwrap();

    let (_, offset) = clusters.commit(&mut runner, 250).await;
    assert!(offset <= Some(0), "{offset:?}");
}

#[tokio::test(start_paused = true)]
async fn copies_in_another_topic_are_reported() {
    for (remote_exists, expected) in [(true, "the copies are not in partition a.t-0"), (false, "a.t-0 does not exist")]
    {
        let clusters = Clusters::new().await;
        clusters.source.write(&records("t", 0..50)).await;
        clusters.sync(49, 49, None).await;
        if !remote_exists {
            clusters.target.backend.admin().delete_topic("a.t").await.unwrap();
        }

        let mut runner = clusters.start().await;
        assert_eq!(clusters.commit(&mut runner, 50).await, (vec![], None));

        let (condition, _) = runner.context().health().report().conditions.remove(0);
        assert!(condition.severity == Severity::Blocked && condition.message.contains(expected), "{condition:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn copies_in_another_topic_are_reported_even_if_the_offset_has_a_translation() {
    // A transformation hides the ID of the topic that gets the copies, and another replication policy does not.
    for (remote_id, earlier_copies, offset) in [(0, 0, 0), (1 << 60, 50, 20)] {
        let clusters = Clusters::new().await;
        clusters.source.write(&records("t", 0..50)).await;
        clusters.target.write(&records("a.t", 0..earlier_copies)).await;

        let mut details = clusters.details(49).await;
        details.ids.remote = remote_id;
        clusters.sync(49, 49, Some(details)).await;

        let mut runner = clusters.start().await;
        assert_eq!(clusters.commit(&mut runner, offset).await, (vec![offset], Some(offset)));

        let (condition, _) = runner.context().health().report().conditions.remove(0);
        assert_eq!(condition.severity, Severity::Blocked);
        assert!(condition.message.contains("the copies are not in partition a.t-0"), "{condition:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn topic_that_is_not_copied_is_ignored() {
    let clusters = Clusters::new().await;
    clusters.target.backend.admin().delete_topic("a.t").await.unwrap();
    let mut runner = clusters.start().await;

    assert_eq!(clusters.commit(&mut runner, 0).await, (vec![], None));
    assert_eq!(conditions(runner.context().health()), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn group_stays_before_foreign_records_even_after_compaction_of_the_syncs() {
    let clusters = Clusters::new().await;
    clusters.copy(0..10).await;
    clusters.target.write(&records("a.t", 500..550)).await;
    clusters.copy(10..20).await;

    let gap = Some(Gap { upstream: 10, start: 10, end: 60 });
    clusters.sync(10, 60, Some(SyncDetails { gap, ..clusters.details(0).await })).await;
    clusters.sync(19, 69, Some(clusters.details(9).await)).await;

    for _ in 0..2 {
        let mut runner = clusters.start().await;
        assert_eq!(clusters.commit(&mut runner, 20).await, (vec![10], Some(10)));

        let (condition, _) = runner.context().health().report().conditions.remove(0);
        assert!(condition.severity == Severity::Warning && condition.message.contains("another producer"));

        clusters.source.hooks().compact(SYNCS);
    }
}

#[tokio::test(start_paused = true)]
async fn open_transaction_delays_neither_discovery_nor_translation() {
    let clusters = Clusters::filtered().await;
    clusters.commit_in_source("g", 100).await;
    clusters.commit_in_source("other", 200).await;

    let timeout = Duration::from_secs(600);
    let writer = clusters.source.backend.transactional_writer(&Default::default(), "id", timeout).await.unwrap();
    writer.begin().unwrap();
    writer.send_offsets("g", &[(partition(), 300)]).await.unwrap();

    let settings = Settings::parse(&CHECKPOINT, clusters.config([])).unwrap();
    let work = GroupDiscovery::new(&settings).unwrap().discover().await.unwrap();
    assert_eq!((work.items, work.problems), (vec!["g".to_owned(), "other".to_owned()], vec![]));

    assert_eq!(clusters.commit(&mut clusters.start().await, 100).await, (vec![10], Some(10)));
}

#[tokio::test(start_paused = true)]
async fn stop_translates_the_last_progress_and_new_groups_without_waiting_for_syncs() {
    let clusters = Clusters::filtered().await;
    let mut runner = clusters.start_with_intervals("60", "60").await;
    clusters.commit(&mut runner, 100).await;

    clusters.copy(301..310).await;
    clusters.commit_in_source("g", 310).await;
    clusters.commit_in_source("new", 250).await;
    let (_, checkpoints) = runner.finish().await.unwrap();

    assert_eq!(checkpoints.len(), 2);
    assert_eq!([clusters.offset_in_target("g").await, clusters.offset_in_target("new").await], [Some(40), Some(25)]);
}

#[tokio::test(start_paused = true)]
async fn paused_task_changes_nothing_when_it_stops() {
    let clusters = Clusters::filtered().await;
    let mut runner = clusters.start().await;
    clusters.commit(&mut runner, 100).await;

    clusters.commit_in_source("g", 200).await;
    tokio::time::advance(Duration::from_secs(60)).await;
    runner.finish().await.unwrap();

    assert_eq!(clusters.offset_in_target("g").await, Some(10));
}

#[tokio::test(start_paused = true)]
async fn connector_without_tasks_syncs_new_groups_when_it_stops() {
    let clusters = Clusters::filtered().await;
    clusters.commit_in_source("new", 250).await;

    let settings = Settings::parse(&CHECKPOINT, clusters.config([("sync.group.offsets.enabled", "true")])).unwrap();
    sync_new_groups(&settings).await.unwrap();

    assert_eq!(clusters.offset_in_target("new").await, Some(25));
}

#[tokio::test(start_paused = true)]
async fn metrics_show_both_offsets_and_the_last_sync() {
    let clusters = Clusters::filtered().await;
    let mut runner = clusters.start().await;
    clusters.commit(&mut runner, 250).await;

    let metrics = runner.metrics();
    let value = |name: &str| metrics.iter().find(|metric| metric.name.ends_with(name)).unwrap().value;

    assert_eq!(["source_offset", "target_offset", "repeated_records"].map(value), [250.0, 25.0, 0.0]);
    assert!((value("last_sync_timestamp_seconds") - crate::now_ms() as f64 / 1000.0).abs() < 60.0);
    assert!(metrics.iter().all(|metric| metric.labels.contains(&("group", "g".to_owned()))));
}

#[tokio::test(start_paused = true)]
async fn task_reports_an_outage_of_either_cluster() {
    let clusters = Clusters::filtered().await;
    let runner = clusters.start().await;

    for cluster in [&clusters.source, &clusters.target] {
        cluster.assert_outage_is_reported(runner.context().health()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn denied_group_is_reported_until_it_can_be_used() {
    let clusters = Clusters::filtered().await;

    for (cluster, request, expected) in [
        (&clusters.source, Request::Committed, "cannot translate offsets of group g: cluster a: denied"),
        (&clusters.target, Request::Commit, "cannot commit translated offsets of group g: cluster b: denied"),
    ] {
        let deny = |count| {
            memory::faults(&cluster.name).fail_requests(request, count, BackendError::Rejected("denied".into()))
        };
        let mut runner = clusters.start().await;
        let health = runner.context().health().clone();

        deny(usize::MAX);
        clusters.commit(&mut runner, 250).await;
        assert_eq!(conditions(&health), [expected]);

        deny(0);
        clusters.commit(&mut runner, 250).await;
        assert_eq!(conditions(&health), [""; 0]);
        assert!(health.report().caught_up.is_some());
    }
}
