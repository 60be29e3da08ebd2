//! Tests that no data is lost when the worker is killed before or after any durable step (a step that writes persistent
//! state), and that only records after the last commit are duplicated.
//!
//! The default run tests a subset of the failpoints, with at least one for each trigger. Set `CONNECT_NODE_KILL_AT` to
//! test a single failpoint.
//!
//! A failpoint is a named place in the code where a test can inject a fault. `passes` is the number of times that the
//! worker gets past the failpoint before it is killed there. A transfer copies numbered lines from a file through a
//! topic to another file.

use std::fs::File;
use std::os::unix::process::ExitStatusExt;
use std::time::{Duration, Instant};

use connect_failpoints::Failpoint;
use connect_test_size::{rounds, subset};
use futures_util::{StreamExt, stream};
use serde_json::json;

use super::transfer::{Transfer, random};
use crate::support::broker;
use crate::support::docs::assert_generated;
use crate::support::process::{WAIT_TIMEOUT, Worker, holds_within, sleep_for};

/// Number of kills at each failpoint, as (default run, full run).
const ROUNDS: (usize, usize) = (1, 2);
/// The triggers tested here, each with the number of its failpoints tested in the default run.
const TRIGGERS: [(FailpointTrigger, usize); 5] = [
    (FailpointTrigger::Processing, 3),
    (FailpointTrigger::ConfigChange, 1),
    (FailpointTrigger::Shutdown, 1),
    (FailpointTrigger::Freeze, 1),
    (FailpointTrigger::PeerDeath, 1),
];
/// Number of concurrent transfers.
const CONCURRENCY: usize = 4;
/// Lines per append while waiting for the worker to die. `LINES_MAX` limits the total.
const LINES_PER_APPEND: usize = 200;
const LINES_MAX: usize = 60_000;
/// Interval between checks on a worker that is expected to die.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long the worker is frozen. This is longer than its lease.
const FREEZE_DURATION: Duration = Duration::from_millis(2500);
/// An extra connector that is reconfigured repeatedly.
const SPARE_CONNECTOR: &str = "spare";

/// The activity that makes a worker reach a failpoint.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum FailpointTrigger {
    /// The worker starts and processes records.
    Processing,
    /// A connector config is updated.
    ConfigChange,
    /// The worker shuts down gracefully.
    Shutdown,
    /// The worker is frozen and resumes after its lease has expired.
    Freeze,
    /// Another worker dies.
    PeerDeath,
    /// A sink or source skips bad records; see [`dead_letters`](super::dead_letters).
    BadRecords,
    /// A sink's `put` fails on bad records.
    FailedPuts,
    /// A source writes in transactions; see [`exactly_once`](super::exactly_once).
    ExactlyOnce,
    /// A sink's offsets are altered; see [`offset_changes`](super::offset_changes).
    OffsetChange,
}

/// Returns `(max_passes, trigger)`: the upper limit for `passes`, and the activity that makes the worker reach the
/// failpoint. Returns `None` for actor crash failpoints, which are not durable steps.
pub fn kill_plan(failpoint: Failpoint) -> Option<(u32, FailpointTrigger)> {
    use Failpoint::*;
    let kill_plan = match failpoint {
        RecordsSend | RecordsSent | AcksTake | AcksTaken | SinkPut | SinkPutDone => (20, FailpointTrigger::Processing),
        OffsetsWrite | OffsetsWritten | UpstreamCommit | UpstreamCommitted => (5, FailpointTrigger::Processing),
        SinkFlush | SinkFlushed | SinkCommit | SinkCommitted => (5, FailpointTrigger::Processing),
        SourceCommit => (5, FailpointTrigger::ExactlyOnce),
        GroupChange | GroupChanged => (0, FailpointTrigger::OffsetChange),
        DeadLetterWrite | DeadLetterSent => (50, FailpointTrigger::BadRecords),
        DeadLetterWritten => (2, FailpointTrigger::BadRecords),
        SinkPutFailed | SinkRenewed => (20, FailpointTrigger::FailedPuts),
        StatusWrite | StatusWritten => (6, FailpointTrigger::Processing),
        ClaimWrite | ClaimRun => (3, FailpointTrigger::Processing),
        LogAppend | LogAppended => (1, FailpointTrigger::Processing),
        TransactionSend | TransactionCommit | TransactionCommitted => (2, FailpointTrigger::ConfigChange),
        HistoryWrite => (2, FailpointTrigger::ConfigChange),
        ReleaseWrite | ReleaseWritten => (3, FailpointTrigger::Shutdown),
        LeaseLost | LeaseBack => (2, FailpointTrigger::Freeze),
        EvictWrite | EvictWritten => (0, FailpointTrigger::PeerDeath),
        // The tests in `object_store` kill a worker at each of these.
        FileClaim | FileClaimed | FileStage | FileStaged | FileCommit | FileCommitted | FilePublish | FilePublished
        | FileCleanup => return None,
        // So do the tests in `iceberg`.
        IcebergCommit | IcebergCommitted => return None,
        // And those in `commands::copy_faults::late_key`.
        KeyBuild | KeyBuilt => return None,
        WorkerActor | Herder | ConnectorActor | TaskActor | OffsetCommitter | StatusActor | ClusterActor
        | RestHandler => return None,
    };
    Some(kill_plan)
}

/// The worker under test with its transfer, the state of the spare connector, and an optional second worker.
struct Victim {
    transfer: Transfer,
    other: Option<Worker>,
    /// The highest `batch.size` sent for the spare connector.
    last_sent: usize,
    /// The highest `batch.size` that the worker confirmed.
    last_accepted: usize,
}

impl Victim {
    async fn new(bootstrap: &str, trigger: FailpointTrigger) -> Victim {
        let mut transfer = Transfer::new(bootstrap).await;
        transfer.append_up_to(LINES_PER_APPEND);
        transfer.wait_until_committed().await;
        let mut victim = Victim { transfer, other: None, last_sent: 0, last_accepted: 0 };
        if trigger == FailpointTrigger::ConfigChange {
            // On a busy machine the worker may report at first that it cannot write.
            let changed = holds_within(WAIT_TIMEOUT, async || victim.update_config().await.is_ok()).await;
            assert!(changed, "{}", victim.transfer.worker.log_tail());
        }
        let worker = &mut victim.transfer.worker;
        assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());

        if trigger == FailpointTrigger::Freeze {
            // A lone worker would otherwise extend its lease beyond the freeze.
            let properties = std::fs::read_to_string(worker.properties()).unwrap();
            std::fs::write(worker.properties(), properties + "worker.lease.extension.ms=0\n").unwrap();
        }

        victim
    }

    /// Updates the spare connector's config. Returns an error if the worker did not confirm the update.
    async fn update_config(&mut self) -> Result<(), String> {
        self.last_sent += 1;
        let file = self.transfer.worker.directory().join("spare");
        File::options().create(true).append(true).open(&file).unwrap();
        let config = json!({
            "connector.class": "FileStreamSource", "topic": self.transfer.topic, "file": file,
            "batch.size": self.last_sent.to_string(),
        });
        let path = format!("/connectors/{SPARE_CONNECTOR}/config");
        let reply = self.transfer.worker.call("PUT", &path, Some(&config)).await?;
        if !matches!(reply.status, 200 | 201) {
            return Err(format!("{reply:?}"));
        }
        self.last_accepted = self.last_sent;
        Ok(())
    }

    /// Waits until records are flowing. Returns `false` if the worker dies first.
    async fn wait_for_progress(&mut self) -> bool {
        let (written, started_at) = (self.transfer.written(), Instant::now());
        self.transfer.append_up_to(self.transfer.appended + LINES_PER_APPEND);
        while self.transfer.written() == written && !self.transfer.worker.has_exited() {
            assert!(started_at.elapsed() < WAIT_TIMEOUT, "no records are flowing\n{}", self.transfer.worker.log_tail());
            sleep_for(POLL_INTERVAL).await;
        }
        !self.transfer.worker.has_exited()
    }

    /// Runs the worker until it dies at the failpoint.
    async fn run_until_killed(&mut self, failpoint: Failpoint, passes: u32, trigger: FailpointTrigger) {
        let worker = &mut self.transfer.worker;
        worker.environment = vec![("FAILPOINTS", format!("{}={passes}*off->return", failpoint.name()))];
        worker.start();
        match trigger {
            FailpointTrigger::Processing
            | FailpointTrigger::ConfigChange
            | FailpointTrigger::BadRecords
            | FailpointTrigger::FailedPuts
            | FailpointTrigger::ExactlyOnce
            | FailpointTrigger::OffsetChange => {}
            // The remaining triggers need flowing records. Skip them if the worker dies at the failpoint before that.
            _ if !self.wait_for_progress().await => {}
            FailpointTrigger::Shutdown => self.transfer.worker.signal("TERM").await,
            FailpointTrigger::Freeze => {
                self.transfer.worker.signal("STOP").await;
                sleep_for(FREEZE_DURATION).await;
                self.transfer.worker.signal("CONT").await;
            }
            FailpointTrigger::PeerDeath => {
                let mut other = self.transfer.worker.new_peer(broker().await.bootstrap(), &[]);
                other.start();
                other.ready().await;
                other.kill().await;
                self.other = Some(other);
            }
        }
        let started_at = Instant::now();
        while !self.transfer.worker.has_exited() {
            assert!(
                started_at.elapsed() < WAIT_TIMEOUT,
                "{}: the worker did not die\n{}",
                failpoint.name(),
                self.transfer.worker.log_tail()
            );
            if trigger == FailpointTrigger::ConfigChange {
                // The worker dies while handling one of these requests.
                _ = self.update_config().await;
            }
            self.transfer.append_up_to((self.transfer.appended + LINES_PER_APPEND).min(LINES_MAX));
            sleep_for(POLL_INTERVAL).await;
        }
        let status = self.transfer.worker.wait_for_exit(WAIT_TIMEOUT).await;
        assert_eq!(status.signal(), Some(9), "{}: {status}\n{}", failpoint.name(), self.transfer.worker.log_tail());
    }

    /// Restarts the worker and checks that nothing was lost. Returns the number of duplicates in the topic and in the
    /// file.
    async fn restart_and_check(mut self, trigger: FailpointTrigger) -> (usize, usize) {
        let transfer = &mut self.transfer;
        let snapshot = transfer.snapshot().await;
        transfer.worker.environment.clear();
        transfer.worker.start();
        transfer.worker.ready().await;
        if trigger == FailpointTrigger::ConfigChange {
            let worker = &transfer.worker;
            let config = worker.get(&format!("/connectors/{SPARE_CONNECTOR}/config")).await;
            let batch_size = config.body.json()["batch.size"].as_str().and_then(|text| text.parse().ok());
            let (last_accepted, last_sent) = (self.last_accepted, self.last_sent);
            assert!(
                batch_size.is_some_and(|batch_size| (last_accepted..=last_sent).contains(&batch_size)),
                "batch.size is {batch_size:?}, expected {last_accepted} to {last_sent}"
            );
            let running = async || worker.states(SPARE_CONNECTOR).await == ["RUNNING", "RUNNING"];
            worker.eventually("the spare connector is running", running).await;
        }
        transfer.append_up_to(transfer.appended + LINES_PER_APPEND);
        transfer.wait_until_committed().await;
        assert_eq!(transfer.worker.terminate().await.code(), Some(0), "{}", transfer.worker.log_tail());
        transfer.snapshot().await;
        transfer.check(&[snapshot])
    }
}

#[test]
fn documentation_lists_every_failpoint() {
    let mut table = String::from("| Failpoint | Step | Triggered when |\n| --- | --- | --- |\n");
    for (failpoint, (_, trigger)) in
        Failpoint::ALL.iter().filter_map(|failpoint| Some((failpoint, kill_plan(*failpoint)?)))
    {
        let trigger = match trigger {
            FailpointTrigger::Processing => "the worker starts or processes records",
            FailpointTrigger::ConfigChange => "a connector config changes",
            FailpointTrigger::Shutdown => "the worker shuts down",
            FailpointTrigger::Freeze => "the worker was suspended for longer than its lease",
            FailpointTrigger::PeerDeath => "another worker dies",
            FailpointTrigger::BadRecords => "a sink or source skips bad records",
            FailpointTrigger::FailedPuts => "`put` fails on bad records",
            FailpointTrigger::ExactlyOnce => "an exactly-once source processes records",
            FailpointTrigger::OffsetChange => "the offsets of a stopped sink are altered",
        };
        table.push_str(&format!("| `{}` | {} | {trigger} |\n", failpoint.name(), failpoint.meaning()));
    }
    assert_generated("docs/internals/test-matrices.md", "steps", &table);
}

async fn run_round(failpoint: Failpoint, passes: u32, trigger: FailpointTrigger) -> (usize, usize) {
    let mut victim = Victim::new(broker().await.bootstrap(), trigger).await;
    victim.run_until_killed(failpoint, passes, trigger).await;
    victim.restart_and_check(trigger).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full; needs --features failpoints"]
async fn kill_at_any_durable_step_loses_nothing() {
    let mut random = random("failpoints");
    let selected_name = std::env::var("CONNECT_NODE_KILL_AT").ok();
    let failpoints = Failpoint::ALL
        .iter()
        .filter(|failpoint| selected_name.as_ref().is_none_or(|selected_name| failpoint.name() == selected_name));
    let failpoints: Vec<_> = failpoints.filter_map(|failpoint| Some((*failpoint, kill_plan(*failpoint)?))).collect();
    let started_at = Instant::now();
    let mut cases = Vec::new();
    for (trigger, default_count) in TRIGGERS {
        for (failpoint, (max_passes, _)) in
            subset(failpoints.iter().filter(|(_, (_, required))| *required == trigger), default_count)
        {
            let random_case = |_| (*failpoint, random.u32(0..=*max_passes), trigger);
            cases.extend((0..rounds(ROUNDS)).map(random_case));
        }
    }
    let run = async |(failpoint, passes, trigger): (Failpoint, u32, FailpointTrigger)| {
        (failpoint, passes, run_round(failpoint, passes, trigger).await)
    };
    let mut results: Vec<_> = stream::iter(cases).map(run).buffer_unordered(CONCURRENCY).collect().await;
    results.sort_by_key(|(failpoint, passes, _)| (failpoint.name(), *passes));
    for (failpoint, passes, (topic, file)) in &results {
        println!(
            "{} after {passes} passes: no lines lost; {topic} duplicates in the topic, {file} in the file",
            failpoint.name()
        );
    }
    println!("failpoints: {} kills, {:.1} s", results.len(), started_at.elapsed().as_secs_f64());
    assert!(!results.is_empty(), "no failpoint is named {selected_name:?}");
}
