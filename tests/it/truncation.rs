//! Tests that consumers handle log truncation on a real broker. The broker restarts without the tail of its log and
//! becomes leader in a new epoch, as after an unclean leader election.

use std::fs;
use std::ops::Range;
use std::time::Duration;

use connect_backend::{
    BackendError, ClientSettings, Isolation, ProducerRecord, ReadBatch, RecordReader, StartOffset, TopicPartition,
};

use crate::support::broker::Broker;
use crate::support::node::{Setup, WAIT_TIMEOUT, lines};

const TOPIC: &str = "truncated";
pub const SEGMENT: &str = "00000000000000000000.log";

fn values(prefix: &str, offsets: Range<i64>) -> Vec<String> {
    offsets.map(|offset| format!("{prefix}{offset}")).collect()
}

async fn write(setup: &Setup, values: Vec<String>) {
    let record = |value: String| ProducerRecord::keyed(TOPIC, "k", Some(value.into()));
    setup.write(&values.into_iter().map(record).collect::<Vec<_>>()).await;
}

/// Restarts the broker with only the first `bytes` of the topic's log.
pub async fn truncate(broker: &Broker, topic: &str, bytes: u64) {
    broker.stop();
    for entry in fs::read_dir(broker.log_directory(topic)).unwrap() {
        let path = entry.unwrap().path();
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("log") => fs::File::options().write(true).open(path).unwrap().set_len(bytes).unwrap(),
            Some("index" | "timeindex" | "snapshot") => fs::remove_file(path).unwrap(),
            _ => {}
        }
    }
    broker.restart().await;
}

/// Reads until the position is at least `offset`, or an error occurs.
async fn read_to(reader: &mut dyn RecordReader, partition: &TopicPartition, offset: i64) -> Result<(), BackendError> {
    let read = async {
        while reader.position(partition) < Some(offset) {
            reader.read(&mut ReadBatch::default(), 100, Duration::from_millis(100)).await?;
        }
        Ok(())
    };
    tokio::time::timeout(WAIT_TIMEOUT, read).await.expect("records or an error arrive")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn sink_rewinds_to_truncation_point_after_log_regrows() {
    let broker = Broker::start().await;
    let setup = Setup::on(broker.bootstrap()).with("offset.flush.interval.ms", 200);
    setup.create_topic(TOPIC, 1).await;
    write(&setup, values("old", 0..5)).await;
    let surviving_bytes = fs::metadata(broker.log_directory(TOPIC).join(SEGMENT)).unwrap().len();
    write(&setup, values("old", 5..10)).await;

    // Use two sinks, because sinks of one topic share their fetch requests.
    let (node, directory) = (setup.start().await, tempfile::tempdir().unwrap());
    let sinks = ["one", "two"].map(|name| (name, directory.path().join(name)));
    for (name, file) in &sinks {
        let converter = "org.apache.kafka.connect.storage.StringConverter";
        let config = [("connector.class", "FileStreamSink"), ("topics", TOPIC), ("file", file.to_str().unwrap())];
        node.create(name, &[&config[..], &[("key.converter", converter), ("value.converter", converter)]].concat())
            .await;
        node.until("the old records arrive", async || lines(file).len() == 10).await;
        // Pause the sink, so that it does not fetch while the log is shorter than its position.
        node.change_state(name, "pause").await;
        node.wait_for_state(name, Some(0), "PAUSED").await;
    }
    let (backend, partition) = (setup.backend(), TopicPartition::new(TOPIC, 0));
    let mut readers = [(); 2].map(|()| backend.reader(&ClientSettings::new(), Isolation::ReadUncommitted).unwrap());
    for reader in &mut readers {
        reader.assign(&[(partition.clone(), StartOffset::At(0))]).unwrap();
        read_to(&mut **reader, &partition, 10).await.unwrap();
    }

    truncate(&broker, TOPIC, surviving_bytes).await;
    // Both readers are at offset 10. The first finds a log that ends before it, and the second one that ends after it.
    for (reader, offsets) in readers.iter_mut().zip([5..7, 7..15]) {
        write(&setup, values("new", offsets)).await;
        // A seek reassigns the partition, which discards any truncation that the client has already detected.
        reader.seek(&[(partition.clone(), 10)]).await.unwrap();
        let error = read_to(&mut **reader, &partition, 11).await.unwrap_err();
        assert!(matches!(error, BackendError::LogTruncated { offset: Some(5), .. }), "{error:?}");
    }

    for (name, file) in &sinks {
        let resumed = async || node.call("PUT", &format!("/connectors/{name}/resume"), None).await.status == 202;
        node.until("the worker accepts requests again", resumed).await;
        node.until("the last record arrives", async || lines(file).last().is_some_and(|line| line == "new14")).await;
        let new_lines: Vec<_> = lines(file).into_iter().filter(|line| line.starts_with("new")).collect();
        assert_eq!(new_lines, values("new", 5..15));
    }
}
