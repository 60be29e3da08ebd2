//! Tests for the callbacks of Java sink tasks and for the sink task context.
//!
//! A `Probe` is a Java test connector whose plugins log the calls that they receive to a file, the journal. The test
//! sink treats record values such as `retry`, `pause` and `rewind` as commands, and logs them as `order` entries. The
//! host is connect-node's Java program that runs plugins inside a JVM.

use std::sync::Arc;

use bytes::Bytes;
use connect_backend::ProducerRecord;

use super::{Config, Probe, jars, start_worker};
use crate::scenarios::client::Body;
use crate::support::java_plugins::{SINK, TRANSFORMATION};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
pub async fn sink_receives_records_and_commits_offsets() {
    let probe = Probe::new("sink").await;
    probe.write(&["a", "b"]).await;
    probe.put(SINK, &[]).await;
    probe.wait_for_journal("record 1 key: b").await;
    assert_eq!(probe.journal.entries("record"), ["0 key: a", "1 key: b"]);
    assert_eq!(
        probe.journal.entries("SinkTask.open"),
        [format!("[{}-0] true", probe.topic)],
        "the partition should be in the assignment"
    );
    let commit_position = format!("{}-0@2", probe.topic);
    probe.wait_for_journal(&format!("SinkTask.preCommit {commit_position}")).await;
    probe.wait_for_journal(&format!("SinkTask.flush {commit_position}")).await;
    let group = format!("connect-{}", probe.name);
    let committed = async || {
        let offsets = probe.cluster().backend().committed_offsets().all(&group).await.unwrap();
        offsets.iter().any(|(_, offset)| *offset == 2)
    };
    probe.worker.eventually("the offsets are committed", committed).await;
    assert!(
        probe.journal.entries("SinkTask.start")[0].ends_with(" true"),
        "context.configs() should return the task's settings"
    );
    assert_eq!(probe.journal.entries("errantRecordReporter"), ["null"], "no dead letter queue is configured");
    assert_eq!(probe.journal.entries("pluginMetrics"), ["true"]);
    assert_eq!(probe.journal.entries("configs are copies"), ["true"]);
    assert_eq!(probe.journal.entries("partitions are a set"), ["true"]);
    probe.request("DELETE", "").await;
    for call in ["SinkTask.close", "SinkTask.stop", "SinkConnector.stop"] {
        probe.wait_for_journal(call).await;
    }
}

/// In this test, offsets are committed only when the task requests it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
pub async fn sink_context_controls_consumption() {
    let jars = jars().await;
    let worker = start_worker(&[&jars.probe], &[("offset.flush.interval.ms", "600000")]).await;
    let probe = Probe::on(&Arc::new(worker), "steering");
    let wait_for_deliveries = async |record: &str, count: usize| {
        let delivered = async || probe.journal.entries(&format!("record {record}")).len() == count;
        probe.worker.eventually(&format!("{record:?} was delivered {count} times"), delivered).await;
    };
    probe.write(&["first", "rewind"]).await;
    probe.put(SINK, &[]).await;
    wait_for_deliveries("0 key: first", 2).await;
    wait_for_deliveries("1 key: rewind", 2).await;
    probe.write(&["rewind all"]).await;
    wait_for_deliveries("0 key: first", 3).await;
    wait_for_deliveries("2 key: rewind all", 2).await;
    probe.write(&["retry"]).await;
    wait_for_deliveries("3 key: retry", 2).await;
    // The task resumes the partition in an empty `put`, which is called when its `timeout` expires.
    probe.write(&["pause"]).await;
    probe.wait_for_journal("order pause").await;
    probe.wait_for_journal("SinkTask.put 0").await;
    probe.write(&["commit"]).await;
    wait_for_deliveries("5 key: commit", 1).await;
    probe.wait_for_journal(&format!("SinkTask.preCommit {}-0@6", probe.topic)).await;
    probe.write(&["commit and rewind"]).await;
    wait_for_deliveries("0 key: first", 4).await;
    let lines = probe.journal.lines();
    let mut after = lines.iter().skip_while(|line| *line != "rewinds in preCommit");
    let next = after.find(|line| line.starts_with("record ") || line.starts_with("SinkTask.put "));
    assert_eq!(
        next.map(String::as_str),
        Some("record 0 key: first"),
        "nothing should be put between the rewind and the redelivery: {lines:?}"
    );
}

/// With this many records, the next batch is fetched during `put`, and both batches are in shared memory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn sink_context_controls_consumption_with_backlog() {
    let jars = jars().await;
    // Disable periodic commits, because a commit would release the shared memory.
    let worker = start_worker(&[&jars.probe], &[("offset.flush.interval.ms", "600000")]).await;
    let probe = Probe::on(&Arc::new(worker), "behind");
    let mut values: Vec<String> = (0..4000).map(|number| format!("{number:0100}")).collect();
    for (offset, command) in [(700, "retry"), (1700, "pause"), (2700, "rewind")] {
        values[offset] = command.to_owned();
    }
    probe.write(&values.iter().map(String::as_str).collect::<Vec<_>>()).await;
    probe.put(SINK, &[]).await;
    probe.wait_for_journal("record 3999").await;

    // Replay the journal: a failed batch does not count, and a rewind discards everything put so far.
    let (mut delivered, mut batch_start, mut previous_batch_start) = (Vec::new(), 0, 0);
    let expected: Vec<_> = values.iter().enumerate().map(|(offset, it)| format!("record {offset} key: {it}")).collect();
    for line in probe.journal.lines() {
        if line.starts_with("record ") {
            assert_eq!(line, expected[delivered.len()]);
            delivered.push(line);
        } else if line.starts_with("SinkTask.put ") {
            previous_batch_start = std::mem::replace(&mut batch_start, delivered.len());
        } else if line == "order retry" || line == "order rewind" {
            batch_start = if line == "order retry" { previous_batch_start } else { 0 };
            delivered.truncate(batch_start);
        }
    }
    assert_eq!((delivered.len(), probe.journal.entries("order").len()), (4000, 3));

    let start_entry = probe.journal.entries("SinkTask.start").remove(0);
    let jvm_pid = start_entry.split(' ').next().unwrap();
    let is_buffer_used = || {
        let maps = std::fs::read_to_string(format!("/proc/{jvm_pid}/smaps")).unwrap();
        let (_, buffer) = maps.split_once("memfd:connect-node").expect("the JVM should have mapped the shared buffer");
        buffer.lines().find_map(|line| line.strip_prefix("Rss:")).unwrap().trim() != "0 kB"
    };
    // Keep writing until the buffer is seen in use. An empty `put` also releases the memory, and an empty `put` can
    // follow any batch at the end of a partition.
    let write_and_check = async || {
        probe.write(&[&"x".repeat(100_000)]).await;
        is_buffer_used()
    };
    probe.worker.eventually("records are read through the shared buffer", write_and_check).await;
    probe.write(&["commit"]).await;
    probe.worker.eventually("the shared memory is released", async || !is_buffer_used()).await;
}

/// The host reads records through a 64 KiB array, whose boundary can fall anywhere in a record.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn records_of_all_sizes_arrive_intact() {
    let probe = Probe::new("sizes").await;
    probe.write(&[]).await;
    let mut random = fastrand::Rng::with_seed(1);
    let mut text = |size: usize| format!("é{}", (2..size).map(|_| random.lowercase()).collect::<String>());
    let test_sizes = [0, 9, 1000, 4090, 30_000, 65_535, 65_536, 65_537, 70_000];
    let sizes = test_sizes.iter().flat_map(|value| test_sizes.map(|header| (*value, header)));
    let parts: Vec<_> = sizes.map(|(value, header)| (text(value), text(header))).collect();
    let record = |(value, header): &(String, String)| ProducerRecord {
        headers: vec![("h".into(), Some(header.clone().into()))],
        ..ProducerRecord::keyed(probe.topic.clone(), "key", Some(value.clone().into()))
    };
    probe.cluster().write(&parts.iter().map(record).collect::<Vec<_>>()).await;
    probe.put(SINK, &[]).await;
    probe.wait_for_journal(&format!("record {}", parts.len() - 1)).await;
    let expected =
        parts.iter().enumerate().map(|(offset, (value, header))| format!("{offset} key: {value} h={header}"));
    assert!(probe.journal.entries("record").into_iter().eq(expected));
    probe.request("DELETE", "").await;
}

/// The host makes several `put` calls per worker request, but stops after a call that fails or makes a context request.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn fast_sink_requests_apply_after_each_batch() {
    const COUNT: usize = 60_000;
    const FAILING_OFFSET: usize = COUNT - 4000;
    let jars = jars().await;
    let worker = start_worker(&[&jars.probe], &[("offset.flush.interval.ms", "600000")]).await;
    let probe = Probe::on(&Arc::new(worker), "quick");
    let mut values = vec!["a value with which a batch is shared"; COUNT];
    // Place the commands late, when the JVM has warmed up.
    for (offset, command) in [(31_100, "retry"), (41_300, "pause"), (46_400, "rewind")] {
        values[offset] = command;
    }
    values[FAILING_OFFSET] = "fail";
    probe.write(&values).await;
    probe.put(SINK, &[("brief", "")]).await;
    probe.wait_for_states(&["RUNNING", "FAILED"]).await;

    let lines = probe.journal.lines();
    let (mut batch_start, mut batch_end, mut is_paused) = (0, 0, false);
    for line in &lines {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["batch", first, end] => {
                assert_eq!((first.parse(), is_paused), (Ok(batch_end), false), "{lines:?}");
                (batch_start, batch_end) = (batch_end, end.parse().unwrap());
                assert!(batch_end - batch_start <= 500, "{line}");
            }
            ["order", "retry"] => batch_end = batch_start,
            ["order", "rewind"] => batch_end = 0,
            ["order", "pause"] => is_paused = true,
            ["SinkTask.put", "0"] => is_paused = false,
            _ => {}
        }
    }
    assert!(
        probe.journal.entries("order").len() == 3 && (batch_start..batch_end).contains(&FAILING_OFFSET),
        "{lines:?}"
    );
    let committed = probe.cluster().backend().committed_offsets().all(&format!("connect-{}", probe.name)).await;
    assert_eq!(committed.unwrap()[0].1, batch_start as i64, "everything before the failed batch should be committed");
}

/// The worker may lose its claim on the task during a slow `put`. The host must therefore respond after each slow
/// `put` and wait for the next request, instead of continuing with the next batch.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn slow_sink_responds_after_each_batch() {
    let jars = jars().await;
    let probe = Probe::on(&Arc::new(start_worker(&[&jars.probe], &[]).await), "slow");
    probe.write(&vec!["a value with which a batch is shared"; 5000]).await;
    // Writing 500 records to the journal makes each `put` slow enough.
    probe.put(SINK, &[("fault.call", "SinkTask.put"), ("fault.kind", "hang"), ("fault.after", "4")]).await;
    probe.wait_for_journal("fault in").await;
    let sizes = probe.journal.entries("SinkTask.put").into_iter().map(|size| size.parse::<usize>().unwrap());
    let expected_suffix = format!(" {}", sizes.filter(|size| *size > 0).take(4).sum::<usize>());
    let Body::Other(metrics) = probe.worker.get("/metrics").await.body else { panic!("expected plain-text metrics") };
    let sent = metrics.lines().find(|line| line.contains("sink_record_send_total{"));
    assert!(
        sent.is_some_and(|line| line.ends_with(&expected_suffix)),
        "got {sent:?}, expected a line ending in{expected_suffix}"
    );
}

/// The transformation drops a record, so the batch that the host keeps for the retry is smaller than the batch that the
/// worker sent.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn retried_batch_excludes_dropped_records() {
    let probe = Probe::new("dropped").await;
    probe.write(&["a", "retry", "b"]).await;
    let journal = probe.journal.0.display().to_string();
    let dropping_transform = [("type", TRANSFORMATION), ("drop", "a"), ("suffix", ""), ("journal", &journal)];
    let config = Config::default().with("", &[("transforms", "t")]).with("transforms.t.", &dropping_transform);
    probe.put(SINK, &config.pairs()).await;
    probe.wait_for_journal(&format!("SinkTask.preCommit {}-0@3", probe.topic)).await;
    assert_eq!(probe.journal.entries("record"), ["1 key: retry", "2 key: b", "1 key: retry", "2 key: b"]);
    assert_eq!(probe.journal.entries("Transformation.apply"), ["a", "retry", "b"]);
    probe.request("DELETE", "").await;
}

/// The host decodes `StringConverter` values itself unless an encoding is configured.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn string_fast_path_matches_string_converter() {
    let first = Probe::new("texts").await;
    let values = [Some("Grüße".into()), Some(vec![b'a', 0xff, 0xc3]), Some(vec![]), None, Some(vec![b'x'; 20_000])];
    let record = |value: Option<Vec<u8>>| ProducerRecord::keyed(first.topic.clone(), "ü", value.map(Bytes::from));
    first.write(&[]).await;
    first.cluster().write(&values.map(record)).await;
    let read = async |encoding: &[(&str, &str)]| {
        let probe = Probe { topic: first.topic.clone(), ..Probe::on(&first.worker, "texts") };
        probe.put(SINK, &[&[("value.converter", "StringConverter")], encoding].concat()).await;
        probe.wait_for_journal(&format!("SinkTask.preCommit {}-0@5", probe.topic)).await;
        probe.request("DELETE", "").await;
        probe.journal.entries("record")
    };
    let default_encoding = read(&[]).await;
    assert_eq!(default_encoding[..2], ["0 ü: Grüße", "1 ü: a\u{fffd}\u{fffd}"]);
    assert_eq!(default_encoding, read(&[("value.converter.converter.encoding", "UTF-8")]).await);
    assert_eq!(read(&[("value.converter.converter.encoding", "ISO-8859-1")]).await[1], "1 ü: aÿÃ");
}

/// Tasks commit and report by the original position, even if a transformation has replaced the record.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn sink_records_keep_original_position() {
    let probe = Probe::new("routed").await;
    probe.write(&["a"]).await;
    let route = [("transforms", "t"), ("transforms.t.type", TRANSFORMATION), ("transforms.t.route", "elsewhere")];
    probe.put(SINK, &route).await;
    probe.wait_for_journal(&format!("read at {}-0", probe.topic)).await;
    probe.wait_for_journal("class").await;
    assert_eq!(probe.journal.entries("class"), ["InternalSinkRecord"]);
    probe.request("DELETE", "").await;
}

/// When `put` fails, the earlier records are flushed and committed, and the partition is closed. Periodic commits are
/// disabled in this test.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn failed_sink_commits_earlier_records() {
    let jars = jars().await;
    let worker = start_worker(&[&jars.probe], &[("offset.flush.interval.ms", "600000")]).await;
    let probe = Probe::on(&Arc::new(worker), "failing-sink");
    probe.write(&["a"]).await;
    probe.put(SINK, &[("fault.call", "SinkTask.put"), ("fault.kind", "throw"), ("fault.after", "1")]).await;
    probe.wait_for_journal("SinkTask.put 1").await;
    probe.write(&["b"]).await;
    probe.wait_for_states(&["RUNNING", "FAILED"]).await;
    let lines = probe.journal.lines();
    let after: Vec<_> = lines.iter().skip_while(|line| !line.starts_with("fault in")).skip(1).collect();
    let partition = format!("{}-0", probe.topic);
    let expected = [
        format!("SinkTask.preCommit {partition}@1"),
        format!("SinkTask.flush {partition}@1"),
        format!("SinkTask.close [{partition}]"),
        "SinkTask.stop".to_owned(),
    ];
    assert_eq!(after, expected.iter().collect::<Vec<_>>());
    let committed = probe.cluster().backend().committed_offsets().all(&format!("connect-{}", probe.name)).await;
    assert_eq!(committed.unwrap().iter().map(|(_, offset)| *offset).collect::<Vec<_>>(), [1]);
}
