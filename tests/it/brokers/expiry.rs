//! Tests that connectors survive the expiry of idle broker state. The broker is configured to expire this state within
//! a minute instead of a week: offsets of empty groups, transactional IDs and producer IDs. A *simulated week* is the
//! wait for that expiry. With `CONNECT_NODE_TESTS=full`, some connectors are taken over from a Java worker. All offsets
//! of such a consumer group expire together.

use std::time::{Duration, Instant};

use connect_test_size::{is_full, rounds};

use super::pipeline::{BackgroundLoad, FilePipeline};
use super::{FAST_COMMITS, change_state, check_never_failed};
use crate::support::broker::{Broker, BrokerOptions};
use crate::support::group::WorkerGroup;
use crate::support::java_worker::{SwitchableWorker, WorkerKind};
use crate::support::process::{Worker, holds_within, sleep_for};

/// Retains offsets for one minute (the minimum) and all other state for less.
const SHORT_EXPIRY: [&str; 6] = [
    "offsets.retention.minutes=1",
    "offsets.retention.check.interval.ms=1000",
    "transactional.id.expiration.ms=20000",
    "transaction.remove.expired.transaction.cleanup.interval.ms=5000",
    "producer.id.expiration.ms=10000",
    "producer.id.expiration.check.interval.ms=3000",
];
/// Even shorter expiry settings for the default run.
const SHORTER_EXPIRY: [&str; 2] =
    ["transactional.id.expiration.ms=1000", "transaction.remove.expired.transaction.cleanup.interval.ms=200"];
/// The simulated week of the default run. It is longer than the expiry times in `SHORTER_EXPIRY`.
const SHORT_WEEK: Duration = Duration::from_secs(3);
/// The first pipeline gets lines only at the end of each simulated week, the second also at its start, and the third
/// continuously.
const PIPELINES: [&str; 3] = ["quiet", "stopped", "busy"];
/// Number of simulated weeks, as (default run, full run). In a full run the broker expires both the state left by the
/// Java worker and the state left by connect-node.
const WEEKS: (usize, usize) = (1, 2);
/// Maximum duration of a simulated week on a busy machine.
const WEEK_MAX: Duration = Duration::from_secs(180);
/// A long shutdown timeout, so that a graceful shutdown causes no duplicates even if the broker is slow to acknowledge
/// the last records.
const LONG_SHUTDOWN_TIMEOUT: (&str, &str) = ("task.shutdown.graceful.timeout.ms", "30000");
/// Lines written after a quiet week.
const LINES: usize = 100;

/// Starts three workers that replace the Java worker and use its internal topics.
async fn take_over(broker: &Broker, java: &Worker) -> WorkerGroup {
    let names = ["group.id", "config.storage.topic", "offset.storage.topic", "status.storage.topic"];
    let java_settings = names.map(|name| (name, java.setting(name)));
    let first: Vec<(&str, &str)> = java_settings
        .iter()
        .map(|(name, value)| (*name, &**value))
        .chain([FAST_COMMITS, LONG_SHUTDOWN_TIMEOUT])
        .collect();
    let others = vec![FAST_COMMITS, LONG_SHUTDOWN_TIMEOUT];
    WorkerGroup::start_on(broker.bootstrap(), &[first, others.clone(), others], |_, _| {}).await
}

async fn restart(worker: &mut Worker) {
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
    worker.start();
    worker.ready().await;
}

/// Waits for the broker to expire idle state. Offsets cannot expire in less than a minute, so the default run deletes
/// them instead.
async fn simulate_week(quiet: &FilePipeline, stopped: &FilePipeline) {
    if is_full() {
        let has_expired = holds_within(WEEK_MAX, async || stopped.offset().await.is_none()).await;
        assert!(has_expired, "the broker did not expire the offset of the stopped sink");
    } else {
        sleep_for(SHORT_WEEK).await;
        quiet.delete_offset().await;
        stopped.delete_offset().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn expired_broker_state_and_restarts_cause_no_loss_or_duplicates() {
    let shorter_expiry: &[&str] = if is_full() { &[] } else { &SHORTER_EXPIRY };
    let properties = SHORT_EXPIRY.iter().chain(shorter_expiry).map(|line| (*line).to_owned()).collect();
    let broker = Broker::start_with(BrokerOptions { properties, ..BrokerOptions::default() }).await;
    let mut java = SwitchableWorker::new(broker.bootstrap(), &[]);
    let mut pipelines = Vec::new();
    // Use the Java worker only in a full run: it is slow to start, and its groups behave differently only when the
    // broker itself expires the offsets.
    let (created_by_java, others) = PIPELINES.split_at(if is_full() { 2 } else { 0 });
    if !created_by_java.is_empty() {
        java.start(WorkerKind::Java).await;
        for name in created_by_java {
            pipelines.push(FilePipeline::start(broker.bootstrap(), &java.worker, name).await);
        }
        java.stop(WorkerKind::Java).await;
    }
    let mut group = take_over(&broker, &java.worker).await;
    for name in others {
        pipelines.push(FilePipeline::start(broker.bootstrap(), &group.workers[0], name).await);
    }
    let (quiet, stopped) = (pipelines[0].clone(), pipelines[1].clone());
    let load = BackgroundLoad::start(pipelines[2..].to_vec());

    for week in 1..=rounds(WEEKS) {
        let started_at = Instant::now();
        // Write to the `stopped` pipeline now, so that it commits after the `quiet` one. When its offset has expired,
        // the `quiet` pipeline's has therefore expired too.
        stopped.append(LINES);
        stopped.wait_for_lines(&group.workers[0], stopped.written()).await;
        change_state(&group.workers[1], &stopped.sink(), "stop", &["STOPPED"]).await;
        simulate_week(&quiet, &stopped).await;
        println!("week {week}: {:?}", started_at.elapsed());

        change_state(&group.workers[1], &stopped.sink(), "resume", &["RUNNING", "RUNNING"]).await;
        for worker in &mut group.workers {
            restart(worker).await;
        }
        quiet.append(LINES);
        stopped.append(LINES);
        for pipeline in &pipelines {
            pipeline.wait_for_lines(&group.workers[0], pipeline.written()).await;
        }
    }
    load.stop().await;
    for pipeline in &pipelines {
        pipeline.wait_for_lines(&group.workers[0], pipeline.written()).await;
        let no_snapshots = [];
        let (topic_duplicates, file_duplicates) = pipeline.check(&no_snapshots).await;
        assert_eq!(topic_duplicates, 0, "the source {} duplicated lines", pipeline.source());
        assert_eq!(file_duplicates, 0, "the sink {} duplicated lines", pipeline.sink());
    }
    check_never_failed(&group).await;
}
