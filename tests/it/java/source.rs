//! Tests for the callbacks of Java source tasks and for the source task context.
//!
//! A `Probe` is a Java test connector whose plugins log the calls that they receive to a file, the journal. Its
//! source produces the numbers from 0 to `count - 1`. `ProbeSourceTask.java` describes its other settings.

use std::sync::Arc;

use super::{Config, Probe, jars, numbers, start_worker};
use crate::support::java_plugins::{SOURCE, TRANSFORMATION};

/// The test source imitates real connectors. Its `poll` blocks until the previous batch is acknowledged, as in message
/// queue connectors. Its `commit` and `stop` read offsets, as in Debezium. Its batches contain nulls, which some
/// connectors return for skipped records.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
pub async fn source_gets_acks_and_reads_offsets_in_all_callbacks() {
    let probe = Probe::new("source").await;
    probe.put(SOURCE, &[("count", "20"), ("waits", "confirmed"), ("nulls", "true")]).await;
    probe.wait_for_journal("SourceTask.commitRecord 19").await;
    let expected_acks: Vec<_> = (0..20).map(|number| format!("{number} {}-0@{number}", probe.topic)).collect();
    assert_eq!(probe.journal.entries("SourceTask.commitRecord"), expected_acks);
    probe.wait_for_journal("offset in SourceTask.commit 20").await;
    probe.request("PUT", "/stop").await;
    probe.wait_for_states(&["STOPPED"]).await;
    // A stopped connector lists no tasks, even while they are still stopping.
    probe.wait_for_journal("offset in SourceTask.stop 20").await;
    assert_eq!(probe.journal.entries("offset in SourceTask.stop"), ["20"]);
    probe.request("PUT", "/resume").await;
    probe.wait_for_journal("offset in SourceTask.start 20").await;
    // Each entry is the PID of the JVM, followed by whether `context.configs()` equals the settings of the task.
    let starts = probe.journal.entries("SourceTask.start");
    assert!(
        starts.iter().all(|start| start.ends_with(" true")),
        "context.configs() should return the task's settings: {starts:?}"
    );
    // `transactionContext` is the last entry that a starting task writes to the journal.
    let both_started = async || probe.journal.entries("transactionContext").len() == 2;
    probe.worker.eventually("both tasks have recorded their transaction context", both_started).await;
    assert_eq!(
        probe.journal.entries("transactionContext"),
        ["null", "null"],
        "at-least-once sources have no transaction context"
    );
    probe.request("DELETE", "").await;
}

/// Covers both conversion modes. Normally, records are converted as they are polled. If the connector tolerates errors,
/// the worker requests them one by one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
pub async fn source_defines_transaction_boundaries() {
    let jars = jars().await;
    let worker = Arc::new(start_worker(&[&jars.probe], &[("exactly.once.source.support", "enabled")]).await);
    // With these settings, the source ends each transaction after a batch instead of after a given record.
    const WHOLE_BATCHES: &[(&str, &str)] = &[("whole", ""), ("batch", "4")];
    for (tolerance, batch_settings) in
        [("none", &[][..]), ("all", &[]), ("none", WHOLE_BATCHES), ("all", WHOLE_BATCHES)]
    {
        let probe = Probe::on(&worker, "transactions");
        let boundary = [("transaction.boundary", "connector"), ("errors.tolerance", tolerance), ("count", "20")];
        probe.put(SOURCE, &[&boundary, batch_settings].concat()).await;
        // Each transaction has four records, and the source aborts every second transaction.
        let committed: Vec<usize> = (0..20).filter(|number| number / 4 % 2 == 0).collect();
        let is_committed = async || numbers(&worker, &probe.topic).await.len() == committed.len();
        worker.eventually("the last transaction is committed", is_committed).await;
        assert_eq!(numbers(&worker, &probe.topic).await, committed, "errors.tolerance={tolerance}, {batch_settings:?}");
        probe.request("DELETE", "").await;
    }
}

/// Records are acknowledged only after their transaction ends, so nothing may wait for acknowledgements before that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn source_can_commit_large_transaction() {
    let jars = jars().await;
    let worker = Arc::new(start_worker(&[&jars.probe], &[("exactly.once.source.support", "enabled")]).await);
    let probe = Probe::on(&worker, "large");
    let one_large_transaction =
        [("transaction.boundary", "connector"), ("count", "30"), ("ends", "30"), ("padding", "900000")];
    probe.put(SOURCE, &one_large_transaction).await;
    probe.wait_for_journal("SourceTask.commitRecord 29").await;
    probe.request("DELETE", "").await;
}

/// The task clears the list that it returned from `poll` once the records are acknowledged. With error tolerance, the
/// worker requests the records of that list one by one, so it must have finished before then.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn source_can_clear_acknowledged_batch() {
    let probe = Probe::new("emptied").await;
    let config = [("count", "5"), ("waits", "confirmed"), ("empties", "true"), ("errors.tolerance", "all")];
    probe.put(SOURCE, &config).await;
    let is_polled_again = async || probe.journal.entries("SourceTask.poll without records").len() > 1;
    probe.worker.eventually("the task keeps being polled", is_polled_again).await;
    probe.request("DELETE", "").await;
}

/// The worker must not read a linked list by index, because that would take quadratic time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn source_can_return_linked_list() {
    let probe = Probe::new("linked").await;
    probe.put(SOURCE, &[("count", "5"), ("linked", "true"), ("errors.tolerance", "all")]).await;
    probe.wait_for_journal("SourceTask.commitRecord 4").await;
    probe.request("DELETE", "").await;
}

/// A blocking `poll` returns when another thread calls `stop`, so the JVM does not have to be killed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
pub async fn poll_can_block_until_stop() {
    let probe = Probe::new("waiting").await;
    probe.put(SOURCE, &[("count", "5"), ("waits", "stop")]).await;
    probe.wait_for_journal("SourceTask.commitRecord 4").await;
    probe.request("POST", "/tasks/0/restart").await;
    let restarted = async || probe.journal.entries("SourceTask.start").len() == 2;
    probe.worker.eventually("the task starts again", restarted).await;
    assert_eq!(probe.journal.entries("SourceTask.stop").len(), 1);
    let starts = probe.journal.entries("SourceTask.start");
    assert_eq!(starts[0], starts[1], "the task should restart in the same JVM");
    probe.request("DELETE", "").await;
}

/// Records from an interrupted `poll` are still produced, after the offsets of all earlier records are committed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn interrupted_poll_can_return_records() {
    let probe = Probe::new("last").await;
    probe.put(SOURCE, &[("count", "5"), ("waits", "last")]).await;
    probe.wait_for_journal("SourceTask.commitRecord 4").await;
    probe.request("PUT", "/stop").await;
    probe.wait_for_states(&["STOPPED"]).await;
    assert_eq!(numbers(&probe.worker, &probe.topic).await, (0..10).collect::<Vec<_>>());
    assert_eq!(
        probe.journal.entries("offset in SourceTask.stop"),
        ["5"],
        "the first records should be committed before the stop"
    );
    probe.request("PUT", "/resume").await;
    probe.wait_for_journal("offset in SourceTask.start 10").await;
    probe.request("DELETE", "").await;
}

/// This models a source that waits on a message queue, which would redeliver unacknowledged messages.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn slow_final_poll_is_acknowledged() {
    let probe = Probe::new("long").await;
    // Each `poll` takes three seconds.
    probe.put(SOURCE, &[("rests", "3000")]).await;
    probe.wait_for_journal("SourceTask.poll").await;
    probe.request("PUT", "/stop").await;
    probe.wait_for_states(&["STOPPED"]).await;
    probe.wait_for_journal("SourceTask.stop").await;
    let (sent, acknowledged) =
        (numbers(&probe.worker, &probe.topic).await, probe.journal.entries("SourceTask.commitRecord"));
    assert!(!sent.is_empty() && sent.len() == acknowledged.len(), "{:?}", probe.journal.lines());
    probe.request("DELETE", "").await;
}

/// This models a source that moves files or removes messages from a queue. Records are produced continuously.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn non_replayable_source_loses_nothing_on_stop() {
    const ACTION_SEQUENCES: [&[&str]; 4] = [&["stop"], &["pause", "stop"], &["pause", "resume", "stop"], &["stop"]];
    let probe = Probe::new("once").await;
    let upstream = probe.journal.0.with_extension("upstream").display().to_string();
    probe.put(SOURCE, &[("upstream", &upstream)]).await;
    let sent = async || numbers(&probe.worker, &probe.topic).await;
    for actions in ACTION_SEQUENCES {
        let before = sent().await.len();
        let has_progressed = async || sent().await.len() > before + 20;
        probe.worker.eventually("records flow", has_progressed).await;
        for action in actions {
            probe.request("PUT", &format!("/{action}")).await;
            let states: &[&str] = match *action {
                "stop" => &["STOPPED"],
                "pause" => &["PAUSED", "PAUSED"],
                _ => &["RUNNING", "RUNNING"],
            };
            probe.wait_for_states(states).await;
        }
        let produced = sent().await;
        assert_eq!(produced, (0..produced.len()).collect::<Vec<_>>(), "after {actions:?}");
        probe.request("PUT", "/resume").await;
    }
    probe.request("DELETE", "").await;
}

/// When a task fails, it is notified of the records sent before the failure, their offsets are committed, and then it
/// is stopped. If `poll` failed, the task is notified through both `commitRecord` and `commit`. If a polled record
/// failed, `commit` is skipped, because many tasks take it to mean that all polled records were delivered.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn failed_task_commits_sent_records_before_stop() {
    for (prefix, call) in [("", "SourceTask.poll"), ("transforms.t.", "Transformation.apply")] {
        let probe = Probe::new("failing").await;
        let journal = probe.journal.0.display().to_string();
        let fault = [("fault.call", call), ("fault.kind", "throw"), ("fault.after", "3"), ("journal", &journal)];
        let config = Config::default()
            .with("", &[("batch", "1"), ("transforms", "t"), ("transforms.t.type", TRANSFORMATION)])
            .with(prefix, &fault);
        probe.put(SOURCE, &config.pairs()).await;
        probe.wait_for_states(&["RUNNING", "FAILED"]).await;
        assert_eq!(probe.journal.entries("offset in SourceTask.stop"), ["3"], "{call}");
        let lines = probe.journal.lines();
        let after_fault: Vec<_> = lines.iter().skip_while(|line| !line.starts_with("fault in")).collect();
        let position = |call: &str| after_fault.iter().position(|line| *line == call);
        assert_eq!(position("SourceTask.commit").is_some(), call == "SourceTask.poll", "{lines:?}");
        assert!(position("SourceTask.commit") < position("SourceTask.stop"), "{lines:?}");
        assert_eq!(probe.journal.entries("SourceTask.commitRecord").len(), 3, "{lines:?}");
        probe.request("DELETE", "").await;
    }
}

/// The test source's `commitRecord` is slow, so all offsets are stored long before the last call returns. `commit` must
/// still wait for that call.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn commit_waits_for_commit_record_calls() {
    let probe = Probe::new("slow").await;
    probe.put(SOURCE, &[("count", "5"), ("slow", "400")]).await;
    probe.wait_for_journal("offset in SourceTask.commit 5").await;
    let lines = probe.journal.lines();
    let position = |prefix: &str| lines.iter().position(|line| line.starts_with(prefix));
    assert!(position("SourceTask.commitRecord 4 ").is_some(), "{lines:?}");
    assert!(position("SourceTask.commitRecord 4 ") < position("offset in SourceTask.commit 5"), "{lines:?}");
    probe.request("DELETE", "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn batches_fit_the_limit_of_the_topic() {
    let probe = Probe::new("small").await;
    let settings = [
        ("topic.creation.default.partitions", "1"),
        ("topic.creation.default.replication.factor", "1"),
        ("topic.creation.default.max.message.bytes", "4000"),
        ("count", "201"),
        ("batch", "50"),
        ("padding", "500"),
    ];
    probe.put(SOURCE, &settings).await;
    probe.wait_for_journal("SourceTask.commitRecord 200").await;

    assert_eq!(numbers(&probe.worker, &probe.topic).await, Vec::from_iter(0..201));
    assert!(!probe.worker.log().contains("switching to smaller batches"), "{}", probe.worker.log_tail());
    probe.request("DELETE", "").await;
}

/// Topic creation works the same for Java sources as for native ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn source_uses_topic_creation_settings() {
    let probe = Probe::new("created").await;
    let creation = [
        ("topic.creation.default.partitions", "3"),
        ("topic.creation.default.replication.factor", "1"),
        ("count", "5"),
    ];
    probe.put(SOURCE, &creation).await;
    probe.wait_for_journal("SourceTask.commitRecord 4").await;
    let topic = probe.cluster().backend().admin().describe_topic(&probe.topic).await.unwrap();
    assert_eq!(topic.unwrap().partitions, 3);
    probe.request("DELETE", "").await;
}
