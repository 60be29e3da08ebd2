//! Tests for records that a Java chain rejects or that a Java sink reports. With error tolerance enabled, only the
//! affected record is skipped.
//!
//! A chain consists of a connector's converters, transformations and predicates. A `Probe` is a Java test connector
//! whose plugins log the calls that they receive to a file, the journal.

use std::fs;

use super::{Config, Probe, rows};
use crate::support::java_plugins::{CONVERTER, SINK, SOURCE, TRANSFORMATION};

const DATA_EXCEPTION: &str = "org.apache.kafka.connect.errors.DataException";
const SINK_TASK: &str = "org.apache.kafka.connect.sink.SinkTask";

/// Returns settings that retry transient errors, skip bad records, and copy them to the dead letter queue `queue`.
fn tolerance_settings(queue: &str) -> [(&str, &str); 5] {
    [
        ("errors.tolerance", "all"),
        ("errors.retry.timeout", "60000"),
        ("errors.deadletterqueue.topic.name", queue),
        ("errors.deadletterqueue.topic.replication.factor", "1"),
        ("errors.deadletterqueue.context.headers.enable", "true"),
    ]
}

/// Waits for `count` records in the dead letter queue. Returns each record's value, failed stage, failed class and
/// exception text.
async fn wait_for_dead_letters(probe: &Probe, queue: &str, count: usize) -> Vec<[String; 4]> {
    let have_arrived = async || probe.cluster().values(queue).await.len() == count;
    probe.worker.eventually(&format!("{count} records are in {queue}"), have_arrived).await;
    let summarize = |(_, value, headers): (String, String, Vec<(String, String)>)| {
        let error_header = |name: &str| {
            let name = format!("__connect.errors.{name}");
            headers.iter().find(|(found, _)| *found == name).map_or("missing", |(_, text)| text.as_str())
        };
        let exception = format!("{}: {}", error_header("exception.class.name"), error_header("exception.message"));
        assert!(error_header("exception.stacktrace").contains("at probe."), "{headers:?}");
        [value, error_header("stage").to_owned(), error_header("class.name").to_owned(), exception]
    };
    rows(&probe.worker, queue).await.into_iter().map(summarize).collect()
}

/// The values `report`, `await` and `look` make the test task report the record as bad. For the last two, the task also
/// waits until the record is in the dead letter queue.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
pub async fn sink_skips_rejected_and_reported_records() {
    let probe = Probe::new("tolerant-sink").await;
    let (queue, journal) = (format!("{}-letters", probe.name), probe.journal.0.display().to_string());
    probe.write(&["<v:a>", "raw", "<v:report>", "<v:await>", "<v:look>", "<v:b>"]).await;
    let fault = [(".fault.call", "Converter.toConnectData"), (".fault.kind", "retriable")];
    let config = Config::default()
        .with("", &tolerance_settings(&queue))
        .with("value.converter", &[("", CONVERTER), (".journal", &journal)])
        .with("value.converter", &fault);
    probe.put(SINK, &config.pairs()).await;
    probe.wait_for_journal("record 5 key: b").await;
    probe.wait_for_journal("copied await").await;
    probe.wait_for_journal("copied look").await;
    let reported =
        |value: &str| [value, "TASK_PUT", SINK_TASK, &format!("{DATA_EXCEPTION}: not wanted")].map(str::to_owned);
    let rejected =
        ["raw", "VALUE_CONVERTER", CONVERTER, &format!("{DATA_EXCEPTION}: without a mark: raw")].map(str::to_owned);
    let expected = [rejected, reported("<v:report>"), reported("<v:await>"), reported("<v:look>")];
    assert_eq!(wait_for_dead_letters(&probe, &queue, 4).await, expected);
    assert_eq!(
        probe.journal.entries("record"),
        ["0 key: a", "2 key: report", "3 key: await", "4 key: look", "5 key: b"]
    );
    assert_eq!(probe.journal.entries("Converter.toConnectData <v:a>").len(), 2, "the failed record should be retried");
    assert_eq!(probe.journal.entries("Converter.toConnectData <v:b>").len(), 1, "other records should not be retried");
    probe.request("DELETE", "").await;
}

/// Each time `put` fails, the task is replaced by a new one in the same JVM.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn sink_skips_record_that_fails_put() {
    let probe = Probe::new("tolerant-put").await;
    let (queue, journal) = (format!("{}-letters", probe.name), probe.journal.0.display().to_string());
    probe.write(&["<v:a>", "<v:fail>", "<v:b>"]).await;
    let config = Config::default()
        .with("", &tolerance_settings(&queue))
        .with("", &[("errors.put.tolerance", "all")])
        .with("value.converter", &[("", CONVERTER), (".journal", &journal)]);
    probe.put(SINK, &config.pairs()).await;
    probe.wait_for_journal(&format!("SinkTask.flush {}-0@3", probe.topic)).await;
    let failed = ["<v:fail>", "TASK_PUT", SINK_TASK, &format!("{DATA_EXCEPTION}: on purpose")].map(str::to_owned);
    assert_eq!(wait_for_dead_letters(&probe, &queue, 1).await, [failed]);
    probe.wait_for_states(&["RUNNING", "RUNNING"]).await;
    let starts = probe.journal.entries("SinkTask.start");
    assert_eq!(
        starts.len(),
        probe.journal.entries("SinkTask.stop").len() + 1,
        "each task should stop before the next one starts: {starts:?}"
    );
    // The first task receives this record with the whole batch, and the second task receives it alone.
    let converted = probe.journal.entries("Converter.toConnectData <v:a>").len();
    assert!(converted <= 2, "converted {converted} times by two tasks");
    probe.request("DELETE", "").await;
}

/// The test source's `poll` blocks until every record of the previous batch is acknowledged, so skipped records must be
/// acknowledged too. That happens immediately, or once the record is in the dead letter queue if there is one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn source_skips_rejected_records() {
    for has_queue in [false, true] {
        check_source_skips_rejected_records(has_queue).await;
    }
}

async fn check_source_skips_rejected_records(has_queue: bool) {
    let probe = Probe::new("tolerant-source").await;
    let (queue, journal) = (format!("{}-letters", probe.name), probe.journal.0.display().to_string());
    let with_queue = tolerance_settings(&queue);
    let without_queue = &with_queue[..2];
    // Both faults share one journal, so their occurrences are counted together.
    let transform_fault =
        [("fault.call", "Transformation.apply"), ("fault.kind", "data"), ("fault.after", "2"), ("fault.times", "2")];
    let converter_fault = [(".fault.call", "Converter.fromConnectData"), (".fault.kind", "retriable")];
    let config = Config::default()
        .with("", if has_queue { &with_queue[..] } else { without_queue })
        .with("", &[("count", "10"), ("waits", "confirmed"), ("transforms", "t")])
        .with("transforms.t.", &[("type", TRANSFORMATION), ("suffix", ""), ("journal", &journal)])
        .with("transforms.t.", &transform_fault)
        .with("value.converter", &[("", CONVERTER), (".journal", &journal)])
        .with("value.converter", &converter_fault);
    probe.put(SOURCE, &config.pairs()).await;
    probe.wait_for_journal("SourceTask.commitRecord 9").await;
    assert!(probe.journal.has("SourceTask.commitRecord 2 dropped"));
    let values: Vec<_> = probe.rows().await.into_iter().map(|(_, value, _)| value).collect();
    let others = (0..10).filter(|number| *number != 2).map(|number| format!("<v:{number}>"));
    assert_eq!(values, others.collect::<Vec<_>>());
    assert_eq!(probe.journal.entries("Converter.fromConnectData 0").len(), 2, "the failed record should be retried");
    assert_eq!(probe.journal.entries("Transformation.apply").len(), 10, "each record should be transformed once");
    if has_queue {
        let copy = r#"{"schema":{"type":"string","optional":false},"payload":"2"}"#;
        let rejected =
            [copy, "TRANSFORMATION", TRANSFORMATION, &format!("{DATA_EXCEPTION}: on purpose")].map(str::to_owned);
        assert_eq!(wait_for_dead_letters(&probe, &queue, 1).await, [rejected]);
    }
    probe.request("DELETE", "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn native_sink_skips_records_rejected_by_java_chain() {
    let probe = Probe::new("tolerant-lines").await;
    let queue = format!("{}-letters", probe.name);
    let output = probe.worker.directory().join(format!("{}.out", probe.name));
    probe.write(&["<v:a>", "raw", "<v:b>"]).await;
    let path = output.display().to_string();
    let base = [("connector.class", "FileStreamSink"), ("file", &*path), ("topics", &*probe.topic)];
    let config = [&base[..], &[("value.converter", CONVERTER)], &tolerance_settings(&queue)].concat();
    probe.worker.put_config(&probe.name, &config).await;
    let written = async || fs::read_to_string(&output).is_ok_and(|text| text == "a\nb\n");
    probe.worker.eventually("the other records are written", written).await;
    let rejected =
        ["raw", "VALUE_CONVERTER", CONVERTER, &format!("{DATA_EXCEPTION}: without a mark: raw")].map(str::to_owned);
    assert_eq!(wait_for_dead_letters(&probe, &queue, 1).await, [rejected]);
    probe.request("DELETE", "").await;
}

/// The test converter wraps the network error in a `DataException`, as schema registry converters do.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn network_error_in_a_converter_is_retried_and_skips_no_record() {
    let probe = Probe::new("converter-network").await;
    let (queue, journal) = (format!("{}-letters", probe.name), probe.journal.0.display().to_string());
    probe.write(&["<v:a>", "<v:b>"]).await;
    let config = Config::default()
        .with("", &tolerance_settings(&queue))
        .with("value.converter", &[("", CONVERTER), (".journal", &journal)])
        .with("value.converter.fault.", &[("call", "Converter.toConnectData"), ("kind", "network")]);
    probe.put(SINK, &config.pairs()).await;
    probe.wait_for_journal("record 1 key: b").await;
    assert_eq!(probe.journal.entries("record"), ["0 key: a", "1 key: b"]);
    probe.request("DELETE", "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn put_tolerance_does_not_cover_network_or_linkage_errors() {
    let fails_task = async |kind| {
        let probe = Probe::new("put-environment").await;
        let queue = format!("{}-letters", probe.name);
        probe.write(&["a"]).await;
        let fault = [("errors.put.tolerance", "all"), ("fault.call", "SinkTask.put"), ("fault.kind", kind)];
        probe.put(SINK, &[&tolerance_settings(&queue)[..], &fault].concat()).await;
        probe.wait_for_states(&["RUNNING", "FAILED"]).await;
        assert_eq!(
            probe.journal.entries("SinkTask.start").len(),
            1,
            "{kind}: the task should not search for a bad record"
        );
        assert!(probe.cluster().values(&queue).await.is_empty(), "{kind}");
        probe.request("DELETE", "").await;
    };
    futures_util::future::join_all(["network", "timeout", "error", "linkage"].map(fails_task)).await;
}
