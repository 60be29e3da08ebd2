//! Applies random writes and migrations to a copy, while the worker, its connections and the log are lost.
//! Every table must end equal and healthy without any action.
//!
//! Each seed has its own tables, and the seeds of one run share a pipeline. The tables are compared after each stage,
//! because the next copy would hide a fault.

mod checks;
#[cfg(feature = "iceberg")]
mod iceberg;
mod table;
mod traffic;
mod workload;

use std::ops::Range;
use std::time::Instant;

use connect_test_size::rounds;
use fastrand::Rng;
use serde_json::json;

use self::traffic::{KEYED, KEYLESS, Traffic};
use self::workload::Workload;
use super::fixture::{Pipeline, Target};
use crate::support::copy_worker::{CopyWorker, SOURCE};
use crate::support::mariadb::is_mysql;
use crate::support::random_changes::{RATE_LIMIT, RandomRun, change_in_rounds, seed_batches};

#[derive(Debug, Clone, Copy)]
enum Stage {
    FirstCopy,
    Writes,
    Migrations,
    RepeatedCopy,
    LostConnections,
    PreparedTransactions,
    LoggedStatements,
    PurgedLog,
}

const STAGES: [Stage; 8] = [
    Stage::FirstCopy,
    Stage::Writes,
    Stage::Migrations,
    Stage::RepeatedCopy,
    Stage::LostConnections,
    Stage::PreparedTransactions,
    Stage::LoggedStatements,
    Stage::PurgedLog,
];

struct Run {
    pipeline: Pipeline,
    workloads: Vec<Workload>,
    /// Generates the statements of a step.
    generator: fn(&mut Workload) -> String,
    rng: Rng,
}

impl RandomRun for Run {
    fn copy(&mut self) -> &mut CopyWorker {
        &mut self.pipeline.copy
    }

    fn step(&mut self) {
        self.apply(self.generator);
    }
}

impl Run {
    async fn new(seeds: Range<u64>, server_options: &[&str], target: Target) -> Run {
        Run {
            pipeline: Pipeline::with_target(server_options, target).await,
            generator: Workload::step,
            rng: Rng::with_seed(seeds.start),
            workloads: seeds.map(Workload::new).collect(),
        }
    }

    async fn check(mut self) {
        let start = Instant::now();

        for stage in STAGES {
            println!("{stage:?} begins after {:.1?}", start.elapsed());

            match stage {
                Stage::FirstCopy => self.interrupt_first_copy().await,
                Stage::Writes => self.change(Workload::transaction).await,
                Stage::Migrations => self.change(Workload::step).await,
                Stage::RepeatedCopy => self.repeat_copy().await,
                Stage::LostConnections => self.lose_connections().await,
                Stage::PreparedTransactions => self.copy_during_prepared_transactions().await,
                Stage::LoggedStatements => self.log_statements(),
                Stage::PurgedLog => self.purge_log().await,
            }

            checks::await_equal(&self.pipeline, &self.workloads).await;
            self.workloads.iter_mut().for_each(|workload| workload.history.push(format!("-- equal after {stage:?}")));
        }
    }

    async fn interrupt_first_copy(&mut self) {
        self.apply(Workload::create);
        self.pipeline.shop.run(&traffic::create_tables());

        // Small batches keep the reader from running ahead, which leaves time for writes between its chunks.
        let rate_limit = format!("--source-setting={RATE_LIMIT}=300");
        self.pipeline.replicate(&[&rate_limit, "--source-setting=max.batch.size=20"]).await;

        let traffic = self.start_traffic();
        self.kill_during_copy(0).await;

        // This interrupts the copy once more.
        self.pipeline.copy.send("PATCH", &format!("{SOURCE}/config"), json!({ RATE_LIMIT: null })).await;
        self.finish_copy(traffic).await;
    }

    async fn change(&mut self, generator: fn(&mut Workload) -> String) {
        self.generator = generator;

        let (rng, seed_count) = (self.rng.fork(), self.workloads.len());
        change_in_rounds(self, rng, seed_count).await;
    }

    async fn repeat_copy(&mut self) {
        self.pipeline.on_target(&traffic::damage()).unwrap();

        let fault = checks::comparison(&self.pipeline, &self.workloads)().unwrap_err();
        assert!(fault.contains("has the extra rows [\"keyed|"), "{fault}");

        let traffic = self.start_traffic();
        self.pipeline.copy.request_copy(&[KEYED, KEYLESS]).await;

        self.apply(Workload::transaction);
        self.finish_copy(traffic).await;
    }

    async fn lose_connections(&mut self) {
        const SESSIONS: &str = "SELECT id FROM information_schema.processlist WHERE user = 'copier'";
        let traffic = self.start_traffic();

        for _ in 0..3 {
            self.pipeline.copy.request_copy(&[KEYED]).await;
            self.await_events(self.pipeline.copy.event_count(KEYED).await + 10).await;
            self.step();

            for id in self.pipeline.shop.run(SESSIONS).lines() {
                // The session may have ended meanwhile.
                let _ = self.pipeline.shop.try_run(&format!("KILL {id}"));
            }
        }
        traffic.stop().await;

        self.pipeline.shop.server.kill_and_restart();
        self.step();
    }

    /// The rows of a prepared transaction are in the log, but no query sees them.
    async fn copy_during_prepared_transactions(&mut self) {
        let Pipeline { copy, shop, .. } = &mut self.pipeline;

        for workload in &mut self.workloads {
            shop.run(&workload.prepare());
        }

        let tables: Vec<&str> = self.workloads.iter().step_by(2).flat_map(Workload::table_names).collect();
        copy.request_copy(&tables).await;

        // A restart must remember the transactions that the offset has passed.
        let offsets = format!("{SOURCE}/offsets");
        shop.run("FLUSH BINARY LOGS");
        let file = self.newest_log_file();

        let copy = &mut self.pipeline.copy;
        assert!(copy.reaches(async || copy.get(&offsets).await["offsets"][0]["offset"]["file"] == file).await);

        copy.worker.kill().await;
        copy.start_worker().await;
        self.apply(Workload::resolve);
    }

    /// This has its own stage, because it marks the whole database.
    fn log_statements(&mut self) {
        self.apply(Workload::write_as_statement);
        self.step();
    }

    async fn purge_log(&mut self) {
        let first_event = self.pipeline.copy.event_count(KEYED).await;
        self.pipeline.copy.worker.kill().await;

        self.pipeline.on_target(&traffic::damage()).unwrap();
        (0..3).for_each(|_| self.step());

        // The server keeps a file until its last reader has noticed the lost connection.
        let shop = &self.pipeline.shop;
        shop.run("FLUSH BINARY LOGS");

        let purge = format!("FLUSH ENGINE LOGS; PURGE BINARY LOGS TO '{}'; SHOW BINARY LOGS", self.newest_log_file());
        self.pipeline.copy.worker.eventually("the log is purged", async || shop.run(&purge).lines().count() == 1).await;

        self.pipeline.copy.start_worker().await;
        let traffic = self.start_traffic();

        self.kill_during_copy(first_event).await;
        self.finish_copy(traffic).await;
    }

    async fn kill_during_copy(&mut self, first_event: u64) {
        self.await_events(first_event + traffic::ROWS / 3).await;
        self.pipeline.copy.worker.kill().await;

        self.step();
        self.pipeline.copy.start_worker().await;
    }

    async fn await_events(&self, count: u64) {
        let copy = &self.pipeline.copy;

        assert!(copy.reaches(async || copy.event_count(KEYED).await >= count).await, "the source sends nothing");
    }

    async fn finish_copy(&self, traffic: Traffic) {
        let copy = &self.pipeline.copy;

        assert!(copy.reaches(async || copy.is_only_streaming().await).await, "the copy did not end");
        traffic.stop().await;
    }

    fn newest_log_file(&self) -> String {
        let files = self.pipeline.shop.run("SHOW BINARY LOGS");

        files.lines().last().and_then(|line| line.split('\t').next()).unwrap().to_owned()
    }

    fn start_traffic(&mut self) -> Traffic {
        Traffic::start(&self.pipeline.shop, self.rng.fork())
    }

    fn apply(&mut self, statements: fn(&mut Workload) -> String) {
        // The statements of all seeds might not fit into one argument of the client.
        for workloads in self.workloads.chunks_mut(10) {
            self.pipeline.shop.run(&workloads.iter_mut().map(statements).collect::<String>());
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn copy_ends_equal_and_healthy() {
    check_seeds(100, Target::postgres, Format::Events).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn copy_with_blocks_ends_equal_and_healthy() {
    check_seeds(100, Target::postgres, Format::Blocks).await;
}

#[derive(Clone, Copy, PartialEq)]
enum Format {
    Events,
    Blocks,
}

async fn check_seeds(full_count: usize, target: fn() -> Target, format: Format) {
    let other_log = match is_mysql() {
        true => ["--gtid-mode=OFF", "--binlog-transaction-compression=ON"],
        false => ["--log-bin-compress=ON", "--binlog-checksum=NONE"],
    };

    for seeds in seed_batches(rounds((8, full_count)) as u64) {
        let options = if seeds.start == 0 { &[][..] } else { &other_log };

        println!("checking the seeds {seeds:?}");
        let mut run = Run::new(seeds, options, target()).await;
        match format {
            Format::Events => run.pipeline.copy.use_events(),
            Format::Blocks => run.pipeline.copy.use_blocks(),
        }
        run.check().await;
    }
}
