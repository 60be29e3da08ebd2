//! Applies random writes and schema changes while the worker is killed, and checks that each table's copy is equal or
//! that the health names the table. Each seed has its own table, and the seeds of one run share a pipeline.

mod workload;

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use tokio::process::Command;

use self::workload::Workload;
use crate::support::postgres::postgres;
use crate::support::process::{Worker, binary, holds_within, sleep_for};
use crate::support::registry::FakeRegistry;
use crate::support::unique;

const SEEDS_PER_RUN: u64 = 50;
const ROUNDS: usize = 6;
const STEPS_PER_ROUND: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(90);

/// Returns a line for each row of these tables. It has the source's columns that are not NULL, so a copy may keep a
/// dropped column.
fn rows(database: &str, workloads: &[Workload]) -> BTreeSet<String> {
    let existing = postgres().run_in(database, "SELECT tablename FROM pg_tables WHERE schemaname = 'public'");
    let workloads = workloads.iter().filter(|it| existing.lines().any(|table| table == it.table));

    let selects = workloads.map(|workload| {
        let columns: Vec<&str> = workload.columns.iter().map(|(name, _)| name.as_str()).collect();

        format!(
            "SELECT '{}', (SELECT jsonb_object_agg(key, CASE WHEN length(value::text) > 99 THEN md5(value::text) \
             WHEN jsonb_typeof(value) = 'number' THEN trim_scale(value::numeric)::text ELSE value::text END) \
             FROM jsonb_each(to_jsonb(t)) WHERE value <> 'null' AND key = ANY('{{id,{}}}')) FROM {} t;",
            workload.table,
            columns.join(","),
            workload.quoted()
        )
    });

    postgres().run_in(database, &selects.collect::<String>()).lines().map(str::to_owned).collect()
}

struct Run {
    worker: Worker,
    source: String,
    target: String,
    workloads: Vec<Workload>,
}

/// The state of all tables at one time.
#[derive(Debug, Default)]
struct Outcome {
    equal: usize,
    equal_but_named: usize,
    only_named: usize,
    violations: Vec<String>,
}

impl Run {
    async fn replicate(&self, settings: &[String]) {
        let url = |database| format!("postgres://postgres@127.0.0.1:{}/{database}", postgres().port);
        let settings = settings.iter().flat_map(|it| ["--source-setting", it, "--sink-setting", it]);

        let mut command = Command::new(binary());
        command.args(["replicate", &url(&self.source), &url(&self.target), "--yes", "--wait=2m"]);
        command.args(["--name", &self.source, "--url", self.worker.url()]).args(settings);

        let output = command.output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    fn apply(&mut self, statement: fn(&mut Workload) -> String) {
        postgres().run_in(&self.source, &self.workloads.iter_mut().map(statement).collect::<String>());
    }

    /// Returns the conditions of the connectors that are not healthy.
    async fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();

        for connector in ["source", "sink"] {
            let reply = self.worker.get(&format!("/connectors/{}-{connector}/health", self.source)).await;
            let summary = &reply.body.json()["summary"];

            if summary["health"] != "healthy" {
                let conditions = summary["conditions"].as_array().into_iter().flatten();
                problems.extend(conditions.filter_map(|it| it["message"].as_str()).map(str::to_owned));
            }
        }

        problems
    }

    async fn outcome(&self) -> Outcome {
        let [source, target] = [&self.source, &self.target].map(|database| rows(database, &self.workloads));
        let problems = self.problems().await;
        let mut outcome = Outcome::default();

        for Workload { table, may_differ, history, .. } in &self.workloads {
            let missing = source.difference(&target).find(|row| row.starts_with(table));
            let extra = target.difference(&source).find(|row| row.starts_with(table));
            let problem = problems.iter().find(|problem| problem.contains(table));

            match (missing.or(extra), problem) {
                (None, None) => outcome.equal += 1,
                (None, Some(_)) => outcome.equal_but_named += 1,
                (Some(_), Some(_)) if *may_differ => outcome.only_named += 1,
                _ => outcome.violations.push(format!(
                    "{table}\n  missing: {missing:?}\n  extra: {extra:?}\n  problem: {problem:?}\n  {}",
                    history.join("; ")
                )),
            }
        }

        outcome
    }
}

async fn check(seeds: Range<u64>, settings: &[String]) -> Outcome {
    let [source, target] = ["source", "target"].map(|name| unique(name).replace('-', "_"));
    postgres().run(&format!("CREATE DATABASE {source}; CREATE DATABASE {target}"));

    let store = tempfile::tempdir().unwrap();
    let mut worker =
        Worker::new(&format!("embedded:{}", store.path().display()), &[("offset.flush.interval.ms", "1000")]);
    worker.start();
    worker.ready().await;

    let mut rng = fastrand::Rng::with_seed(seeds.start);
    let mut run = Run { worker, source, target, workloads: seeds.clone().map(Workload::new).collect() };
    run.apply(Workload::create);
    run.replicate(settings).await;

    for round in 0..ROUNDS {
        let is_down = round % 3 == 1;
        if is_down {
            run.worker.kill().await;
        }

        for _ in 0..STEPS_PER_ROUND {
            run.apply(Workload::step);
        }

        if is_down {
            run.worker.start();
            run.worker.ready().await;
        }

        // Varies how far the connectors get before the next round.
        sleep_for(Duration::from_millis(rng.u64(..40) * (seeds.end - seeds.start))).await;
    }

    let mut outcome = Outcome::default();
    let rule_holds = async || {
        sleep_for(Duration::from_millis(500)).await;
        outcome = run.outcome().await;
        outcome.violations.is_empty()
    };
    if !holds_within(TIMEOUT, rule_holds).await {
        println!("{}", run.worker.log_tail());
    }

    run.worker.call_ok("DELETE", &format!("/connectors/{}-source?dropResources=true", run.source)).await;

    let Outcome { equal, equal_but_named, only_named, .. } = outcome;
    println!("seeds {seeds:?}: {equal} equal, {equal_but_named} equal but named, {only_named} only named");
    outcome
}

async fn check_all(seeds: Range<u64>, settings: &[String]) {
    for first in seeds.clone().step_by(SEEDS_PER_RUN as usize) {
        let outcome = check(first..seeds.end.min(first + SEEDS_PER_RUN), settings).await;

        assert!(outcome.violations.is_empty(), "{}", outcome.violations.join("\n"));
    }
}

#[tokio::test]
async fn copy_is_equal_or_named_with_json() {
    check_all(0..connect_test_size::rounds((6, 200)) as u64, &[]).await;
}

#[tokio::test]
#[ignore = "slow: repeats the test with another format"]
async fn copy_is_equal_or_named_with_avro() {
    let registry = FakeRegistry::start();

    let settings = ["key", "value"].map(|part| {
        [
            format!("{part}.converter=io.confluent.connect.avro.AvroConverter"),
            format!("{part}.converter.schema.registry.url={}", registry.url()),
            format!("{part}.converter.ignore.default.for.nullables=true"),
            "schema.name.adjustment.mode=avro".to_owned(),
        ]
    });

    check_all(0..connect_test_size::rounds((6, 200)) as u64, &settings.concat()).await;
}
