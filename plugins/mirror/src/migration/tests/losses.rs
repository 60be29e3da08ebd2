use std::time::Duration;

use connect_api::HealthReporter;
use connect_api::testing::{MemoryOffsets, SourceRunner};

use super::cut_over::{all, assert_rejection};
use super::*;
use crate::definition::SOURCE;
use crate::formats::{SyncKind, SyncRecord, TopicIds};
use crate::settings::Settings;
use crate::source::{ASSIGNED_PARTITIONS, MirrorSourceTask, lost_copies};
use crate::testing::conditions;
use crate::translation::testing::{SYNCS, partition};
use crate::translation::{Reports, Sampler};

const LOSS: &str = "cluster b has lost copies of t-0 before source offset 70";

impl Fixture {
    /// Has 100 records, of which a task has copied 70. The target has then lost the copies from 50 on.
    async fn truncated() -> (Fixture, Sampler) {
        let fixture = Fixture::empty().await;
        fixture.write(0..100).await;
        commit(&fixture.source, "g", "t", 30).await;

        let mut task = Sampler::default();
        fixture.copy_with_syncs(&mut task, 0..70, 0).await;
        fixture.target.hooks().truncate_from("a.t", 0, 50);

        (fixture, task)
    }

    async fn copy_with_syncs(&self, sampler: &mut Sampler, numbers: Range<i64>, remote_end: i64) {
        let source = self.source.backend.admin().find_topics(&["t".into()]).await.unwrap();
        let target = self.target.backend.admin().find_topics(&["a.t".into()]).await.unwrap();
        let ids = TopicIds::new(Some(source["t"].id), Some(target["a.t"].id));
        self.copy(numbers.clone()).await;

        let mut syncs = Vec::new();
        for (upstream, downstream) in numbers.zip(remote_end..) {
            if sampler.add(OffsetSync { upstream, downstream }, ids, &mut Reports::default(), 100) {
                syncs.extend(sampler.take_syncs());
            }
        }
        syncs.extend(sampler.take_syncs());

        let records: Vec<_> = syncs.iter().map(|sync| sync.encode(&partition(), &SYNCS.into())).collect();
        self.source.write(&records).await;
    }

    /// Runs a new connector's check for a while, and then compacts the offset syncs. Returns its conditions.
    async fn watch_and_compact(&self) -> Vec<String> {
        let settings = Settings::parse(&SOURCE, config(&self.source, &self.target, [])).unwrap();
        let health = HealthReporter::default();
        let _job = lost_copies::watch(&settings, health.clone()).unwrap();

        tokio::time::sleep(Duration::from_secs(12)).await;
        self.source.hooks().compact_tombstones(SYNCS);
        conditions(&health)
    }
}

#[tokio::test(start_paused = true)]
async fn lost_copies_are_reported_through_restarts_and_compaction() {
    for restarts in [false, true] {
        let (fixture, mut task) = Fixture::truncated().await;
        if restarts {
            task = Sampler::default();
        } else {
            // A running task does not depend on its earlier offset syncs.
            fixture.source.hooks().truncate_from(SYNCS, 0, 1);
        }
        fixture.copy_with_syncs(&mut task, 70..100, 50).await;

        for _ in 0..2 {
            fixture.assert_rejected(&all(), "lost", LOSS).await;

            let found = fixture.watch_and_compact().await;
            assert!(matches!(&found[..], [only] if only.starts_with(LOSS)), "{found:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn lost_copies_can_be_accepted_only_if_no_group_needs_them() {
    let (fixture, mut task) = Fixture::truncated().await;
    fixture.copy_with_syncs(&mut task, 70..100, 50).await;

    let accepting = CutOverRequest { accept_less_history: true, ..all() };
    fixture.assert_rejected(&accepting, "lost", "group g would skip records of t-0").await;

    commit(&fixture.source, "g", "t", 70).await;
    assert_eq!(fixture.assert_safe(&accepting).await.status.topics[0].state, "incomplete");
}

#[tokio::test(start_paused = true)]
async fn loss_ends_when_the_records_are_copied_again_or_expire() {
    for repair in ["recreate", "rewind", "expire"] {
        let (fixture, mut task) = Fixture::truncated().await;
        fixture.copy_with_syncs(&mut task, 70..100, 50).await;
        fixture.watch_and_compact().await;

        match repair {
            "recreate" => {
                fixture.target.backend.admin().delete_topic("a.t").await.unwrap();
                fixture.target.create("a.t", 1).await;
                fixture.copy_with_syncs(&mut task, 0..100, 0).await;
            }
            "rewind" => {
                fixture.copy_with_syncs(&mut task, 0..80, 80).await;
                fixture.assert_rejected(&all(), "lost", LOSS).await;
                fixture.copy_with_syncs(&mut task, 80..100, 160).await;
            }
            _ => {
                fixture.source.hooks().truncate_before("t", 0, 70);
                commit(&fixture.source, "g", "t", 70).await;
            }
        }

        for _ in 0..2 {
            fixture.assert_safe(&all()).await;
            assert_eq!(fixture.watch_and_compact().await, [""; 0], "{repair}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_lost_if_the_task_resumes_before_the_truncation() {
    let (fixture, _) = Fixture::truncated().await;
    fixture.copy_with_syncs(&mut Sampler::default(), 50..80, 50).await;
    fixture.copy_with_syncs(&mut Sampler::default(), 80..100, 80).await;

    fixture.assert_safe(&all()).await;
}

#[tokio::test(start_paused = true)]
async fn loss_is_found_if_a_crashed_task_has_filled_its_place() {
    let (fixture, _) = Fixture::truncated().await;
    fixture.copy(70..95).await;
    fixture.copy_with_syncs(&mut Sampler::default(), 70..100, 75).await;

    fixture.assert_rejected(&all(), "lost", LOSS).await;
}

#[tokio::test(start_paused = true)]
async fn suspended_partition_is_a_lasting_problem_until_it_is_copied() {
    let fixture = Fixture::empty().await;
    let offsets = MemoryOffsets::default();
    let run_task = async || {
        let config = config(&fixture.source, &fixture.target, [(ASSIGNED_PARTITIONS, "t-0")]);
        let mut runner = SourceRunner::start(MirrorSourceTask::default(), config, &offsets).await.unwrap();
        for _ in 0..15 {
            runner.poll().await.unwrap();
        }
        runner.commit().await.unwrap();
    };

    fixture.write(0..10).await;
    fixture.copy(0..10).await;
    run_task().await;

    fixture.write(10..30).await;
    fixture.source.hooks().truncate_before("t", 0, 20);
    run_task().await;

    let status = fixture.migration().status(&[]).await;
    assert!(status.topics[0].state == "suspended" && !status.problems[0].temporary, "{status:#?}");

    fixture.copy_with_syncs(&mut Sampler::default(), 20..25, 10).await;
    assert_eq!(fixture.migration().status(&[]).await.topics[0].state, "copying");
}

#[tokio::test(start_paused = true)]
async fn connector_that_tolerates_errors_needs_a_comparison() {
    let fixture = Fixture::with_group().await;
    let allowed = CutOverRequest { allow_skipped_records: true, ..all() };

    for (transforms, kind) in [("", "uncompared"), ("mask", "unverified")] {
        let settings = [("errors.tolerance", "all"), ("transforms", transforms)];
        let mut migration = Migration::new(&config(&fixture.source, &fixture.target, settings), None).unwrap();

        assert_rejection(&migration.cut_over(&all(), false).await, kind, "may have skipped records of t");
        assert!(migration.cut_over(&allowed, true).await.safe);

        let status = migration.status(&[]).await;
        assert!(status.problems.is_empty() && status.warnings.iter().any(|it| it.contains("errors.tolerance=all")));
    }
}

#[tokio::test(start_paused = true)]
async fn record_that_was_skipped_under_earlier_settings_needs_a_comparison_until_it_expires() {
    let fixture = Fixture::with_group().await;
    let sync = OffsetSync { upstream: 20, downstream: 0 };
    let skip = SyncRecord { sync, details: None, kind: SyncKind::Skip };
    fixture.source.write(&[skip.encode(&partition(), &SYNCS.into())]).await;
    fixture.assert_rejected(&all(), "uncompared", "has skipped records of t").await;

    fixture.source.hooks().truncate_before("t", 0, 21);
    fixture.assert_safe(&all()).await;
}

#[tokio::test(start_paused = true)]
async fn offset_that_was_moved_past_a_record_needs_a_comparison() {
    for resumed_at in [50, 51] {
        let fixture = Fixture::empty().await;
        fixture.write(0..100).await;
        commit(&fixture.source, "g", "t", 30).await;
        fixture.copy_with_syncs(&mut Sampler::default(), 0..50, 0).await;
        fixture.copy_with_syncs(&mut Sampler::default(), resumed_at..100, 50).await;

        match resumed_at {
            50 => drop(fixture.assert_safe(&all()).await),
            _ => fixture.assert_rejected(&all(), "uncompared", "has skipped records of t").await,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn transaction_after_copies_with_read_uncommitted_delays_the_move_only_while_it_is_open() {
    let fixture = Fixture::empty().await;
    fixture.write(0..10).await;
    fixture.copy_with_syncs(&mut Sampler::default(), 0..10, 0).await;

    let timeout = Duration::from_secs(900);
    let writer = fixture.source.backend.transactional_writer(&Default::default(), "app", timeout).await.unwrap();
    writer.begin().unwrap();
    writer.send(&[fixture.record("t", 10)]).await.unwrap();

    let status = fixture.migration().status(&[]).await;
    assert_eq!(status.topics[0].state, "copying");
    assert!(status.warnings.iter().any(|it| it.ends_with("holds back the last records of t-0")), "{status:#?}");

    writer.abort(timeout).await.unwrap();
    assert_eq!(fixture.migration().status(&[]).await.topics[0].state, "complete");
}
