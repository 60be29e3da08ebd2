//! Applies random writes and schema changes while tables are copied, the worker is killed and the slot is lost. Every
//! table must end equal. A copy with both permissions needs no action, and any other only the one that the health proposes.
//!
//! Each seed has its own table, and the seeds of one run share a pipeline. The tables are compared after each stage,
//! because the next copy would hide a fault.

mod checks;
#[cfg(all(feature = "iceberg", feature = "slow-tests"))]
mod iceberg;
mod permitted;
mod pipeline;
mod target;
mod traffic;
mod workload;

use std::ops::Range;
use std::time::{Duration, Instant};

use connect_test_size::{is_full, rounds};
use fastrand::Rng;
use serde_json::json;

use self::checks::{ROW_LINES, check_order, compare_traffic, compare_workloads};
use self::pipeline::Pipeline;
use self::traffic::{HOT, LARGE, NEW_VERSION, PERMANENT, QUIET, TABLES, Traffic, create_tables, for_each_table};
use self::workload::Workload;
use crate::support::copy_worker::{CopyWorker, SOURCE};
use crate::support::process::holds_within;
use crate::support::random_changes::{RATE_LIMIT, RandomRun, STEPS_PER_ROUND, Verdict, change_in_rounds, seed_batches};
use crate::support::registry::FakeRegistry;

/// How long a copy gets to emit rows while it should be waiting.
const PREMATURE_ROWS_WAIT: Duration = Duration::from_secs(3);

/// Makes every row of a copy wrong, removes some and adds one.
const DAMAGE: &str = "\
    UPDATE @ SET version = 0, body = 'stale'; DELETE FROM @ WHERE id % 10 = 3; \
    INSERT INTO @ (id, version) VALUES (0, 0);";

/// What follows the first snapshot.
#[derive(Debug, Clone, Copy)]
enum Stage {
    SchemaChanges,
    RepeatedCopy,
    InvisibleCommit { restarts: bool },
    LostSlot,
}

struct Run {
    pipeline: Pipeline,
    workloads: Vec<Workload>,
    rng: Rng,
}

impl RandomRun for Run {
    fn copy(&mut self) -> &mut CopyWorker {
        &mut self.pipeline.copy
    }

    fn step(&mut self) {
        self.apply(Workload::step);
    }
}

impl Run {
    async fn new(seeds: Range<u64>, failpoint: Option<&str>) -> Run {
        let pipeline = Pipeline::new(failpoint).await;

        Run {
            pipeline,
            rng: Rng::with_seed(seeds.start),
            workloads: seeds.map(|seed| Workload::new(seed, false)).collect(),
        }
    }

    async fn permitted(seeds: Range<u64>) -> Run {
        let mut run = Run::new(seeds.clone(), None).await;

        run.pipeline.source.run(&[ROW_LINES]).await;
        run.pipeline.target.write(ROW_LINES).await;

        run.pipeline.has_permissions = true;
        run.workloads = seeds.map(|seed| Workload::new(seed, true)).collect();
        run
    }

    async fn with_blocks(seeds: Range<u64>) -> Run {
        let mut run = Run::permitted(seeds).await;

        run.pipeline.copy.use_blocks();
        for workload in &mut run.workloads {
            workload.prefers_keys = true;
        }
        run
    }

    async fn check(mut self, options: &[String], stages: &[Stage]) -> Verdict {
        let start = Instant::now();
        self.interrupt_first_snapshot(options).await?;

        for stage in stages {
            println!("{stage:?} begins after {:.1?}", start.elapsed());

            match *stage {
                Stage::SchemaChanges => self.change_schemas().await?,
                Stage::RepeatedCopy => self.repeat_copy().await?,
                Stage::InvisibleCommit { restarts } => self.copy_during_invisible_commit(restarts).await?,
                Stage::LostSlot => self.lose_slot().await?,
            }
        }
        Ok(())
    }

    async fn interrupt_first_snapshot(&mut self, options: &[String]) -> Verdict {
        self.apply(Workload::create);
        self.pipeline.write(&create_tables());

        let own_options = [
            format!("--source-setting={RATE_LIMIT}=100"),
            format!("--source-setting=post.processors.reselect.reselect.columns.exclude.list=public.{LARGE}:body"),
            "--source-setting=slot.retry.delay.ms=200".to_owned(),
        ];
        self.pipeline.replicate(&[options, &own_options[..]].concat()).await;

        let traffic = self.start_traffic();
        assert!(self.pipeline.copy.reaches(async || self.pipeline.copy.event_count(LARGE).await > 40).await);
        self.pipeline.copy.worker.kill().await;

        self.pipeline.write(&for_each_table("DELETE FROM @ WHERE id % 20 = 10;"));
        self.apply(Workload::step);
        self.pipeline.copy.start_worker().await;

        // This interrupts the snapshot once more.
        self.pipeline.copy.send("PATCH", &format!("{SOURCE}/config"), json!({ RATE_LIMIT: null })).await;
        self.finish_copy(traffic).await
    }

    async fn change_schemas(&mut self) -> Verdict {
        let (rng, seed_count) = (self.rng.fork(), self.workloads.len());
        change_in_rounds(self, rng, seed_count).await;

        compare_workloads(&self.pipeline, &self.workloads).await
    }

    async fn repeat_copy(&mut self) -> Verdict {
        // An update moves its row only if the page is full.
        self.pipeline.write(&format!("VACUUM FULL {LARGE}; VACUUM FULL {HOT}"));
        self.pipeline.target.write(&for_each_table(DAMAGE)).await;
        let first_offset = self.pipeline.copy.topic_end(HOT).await;

        self.pipeline.copy.request_copy(&TABLES).await;
        let traffic = self.start_traffic();

        self.await_partial_copy().await;
        self.move_unread_rows();

        self.finish_copy(traffic).await?;
        check_order(&self.pipeline, HOT, first_offset).await
    }

    /// Copies a table after a transaction has been streamed, but before other sessions can see it. While the copy waits
    /// for that, other transactions become visible before they are streamed.
    async fn copy_during_invisible_commit(&mut self, restarts: bool) -> Verdict {
        let id = self.pipeline.source.query_string(&format!("SELECT max(id) + 1 FROM {QUIET}")).await;
        let transaction = format!(
            "SET LOCAL synchronous_commit = on; UPDATE {QUIET} SET {NEW_VERSION} WHERE {PERMANENT}; \
             INSERT INTO {QUIET} VALUES ({id})"
        );

        let session = self.pipeline.source.new_session();
        let commit = tokio::spawn(async move { session.run(&[&transaction]).await });
        self.pipeline.await_rows(1, &format!("{QUIET} WHERE id = {id}")).await;

        if restarts {
            self.pipeline.copy.worker.terminate().await;
            self.pipeline.copy.start_worker().await;
        }

        let pipeline = &self.pipeline;
        let first_offset = pipeline.copy.topic_end(QUIET).await;
        let first_event = pipeline.copy.event_count(QUIET).await;
        let has_rows = async || pipeline.copy.event_count(QUIET).await > first_event + 30;

        pipeline.copy.request_copy(&[QUIET]).await;
        assert!(pipeline.copy.reaches(async || pipeline.copy.is_copying(QUIET).await || has_rows().await).await);
        holds_within(PREMATURE_ROWS_WAIT, &has_rows).await;
        assert!(!commit.is_finished());

        pipeline.signal_wal_sender("STOP").await;
        pipeline.write(&format!("UPDATE {QUIET} SET {NEW_VERSION} WHERE id % 10 = 1;").repeat(2));
        pipeline.write("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'");
        holds_within(PREMATURE_ROWS_WAIT, &has_rows).await;

        pipeline.signal_wal_sender("CONT").await;
        commit.await.unwrap();

        let traffic = self.start_traffic();
        self.finish_copy(traffic).await?;
        check_order(&self.pipeline, QUIET, first_offset).await
    }

    async fn lose_slot(&mut self) -> Verdict {
        let first_event = self.pipeline.copy.event_count(QUIET).await;

        self.pipeline.copy.worker.kill().await;
        self.pipeline.source.drop_slot().await;

        self.pipeline.target.write(&for_each_table(DAMAGE)).await;
        self.pipeline.write(&for_each_table("DELETE FROM @ WHERE id % 20 = 0;"));
        for _ in 0..STEPS_PER_ROUND {
            self.apply(Workload::step);
        }

        self.pipeline.copy.start_worker().await;
        let is_recovering = async || match self.pipeline.has_permissions {
            true => self.pipeline.copy.event_count(QUIET).await > first_event + 30,
            false => self.pipeline.copy.take_proposed_action().await,
        };
        assert!(self.pipeline.copy.reaches(is_recovering).await);

        let traffic = self.start_traffic();
        self.await_partial_copy().await;
        self.pipeline.copy.worker.kill().await;

        self.move_unread_rows();
        self.apply(Workload::step);
        self.pipeline.copy.start_worker().await;

        self.finish_copy(traffic).await
    }

    async fn await_partial_copy(&self) {
        let start = self.pipeline.copy.event_count(QUIET).await;
        let has_begun = async || {
            self.pipeline.copy.event_count(QUIET).await > start + 30 || self.pipeline.copy.is_only_streaming().await
        };

        assert!(self.pipeline.copy.reaches(has_begun).await, "the copy did not begin");
    }

    /// Rewrites a table so that rows move to pages that have been read.
    fn move_unread_rows(&self) {
        self.pipeline
            .write(&format!("DELETE FROM {QUIET} WHERE ctid < '(2,0)' AND NOT {PERMANENT}; VACUUM FULL {QUIET}"));
    }

    async fn finish_copy(&self, traffic: Traffic) -> Verdict {
        assert!(
            self.pipeline.copy.reaches(async || self.pipeline.copy.is_only_streaming().await).await,
            "the copy did not end"
        );
        traffic.stop().await?;

        compare_traffic(&self.pipeline).await?;
        compare_workloads(&self.pipeline, &self.workloads).await
    }

    fn start_traffic(&mut self) -> Traffic {
        Traffic::start(&self.pipeline.source, &self.pipeline.target, &mut self.rng)
    }

    fn apply(&mut self, statement: fn(&mut Workload) -> String) {
        self.pipeline.write(&self.workloads.iter_mut().map(statement).collect::<String>());
    }
}

async fn check_seeds(full_count: usize, options: &[String]) {
    let mut stages = vec![Stage::SchemaChanges];
    if is_full() {
        stages.extend([Stage::RepeatedCopy, Stage::LostSlot]);
        stages.extend([false, true].map(|restarts| Stage::InvisibleCommit { restarts }));
    }

    for seeds in seed_batches(rounds((4, full_count)) as u64) {
        Run::new(seeds, None).await.check(options, &stages).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_ends_equal_with_json() {
    check_seeds(200, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: repeats the test with another format"]
async fn copy_ends_equal_with_avro() {
    let registry = FakeRegistry::start();

    let settings = ["key", "value"].map(|part| {
        [
            format!("{part}.converter=io.confluent.connect.avro.AvroConverter"),
            format!("{part}.converter.schema.registry.url={}", registry.url()),
            format!("{part}.converter.ignore.default.for.nullables=true"),
            "schema.name.adjustment.mode=avro".to_owned(),
        ]
    });

    let for_both_connectors = |it| [format!("--source-setting={it}"), format!("--sink-setting={it}")];
    let options: Vec<String> = settings.concat().into_iter().flat_map(for_both_connectors).collect();

    check_seeds(50, &options).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: repeats the test with the queries for servers before version 14"]
async fn copy_ends_equal_without_range_scans() {
    let stages = [Stage::InvisibleCommit { restarts: true }, Stage::LostSlot];

    Run::new(0..0, Some("backfill.tid_list")).await.check(&[], &stages).await.unwrap();
}

/// Defines a test for each rule of the backfill, which expects wrong data from these stages without the rule.
macro_rules! removed_rules {
    ($($test:ident $failpoint:literal $stages:expr;)*) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        #[ignore = "slow: repeats the test without a rule"]
        async fn $test() {
            expect_wrong_data($failpoint, &$stages).await;
        }
    )*};
}

removed_rules! {
    fails_without_the_original_position "backfill.keep_position" [];
    fails_without_the_true_page_count "backfill.relation_size" [Stage::RepeatedCopy];
    fails_without_rereading "backfill.reread" [Stage::InvisibleCommit { restarts: false }];
    fails_without_dropping_changed_rows "backfill.drop_changed" [Stage::RepeatedCopy];
    fails_without_awaiting_the_stream "backfill.await_stream" [Stage::InvisibleCommit { restarts: false }];
    fails_without_reselecting "backfill.reselect" [Stage::RepeatedCopy];
    fails_without_checking_the_file_node "backfill.file_node" [Stage::RepeatedCopy];
}

async fn expect_wrong_data(failpoint: &str, stages: &[Stage]) {
    // Most rules prevent a race, which one run can miss.
    for seed in 0..5 {
        if let Err(fault) = Run::new(seed..seed, Some(failpoint)).await.check(&[], stages).await {
            return println!("seed {seed}: {fault}");
        }
    }

    panic!("the copy is right despite {failpoint}");
}
