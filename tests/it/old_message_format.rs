//! Tests that sinks read topics that were written before Kafka 0.11. Current brokers cannot write that format, but
//! serve existing segments unchanged.

use std::fs;

use crate::support::broker::Broker;
use crate::support::node::{Setup, lines};
use crate::truncation::{SEGMENT, truncate};

const TOPIC: &str = "old-format";
const STRING_CONVERTER: &str = "org.apache.kafka.connect.storage.StringConverter";

/// Encodes a log entry in message format 0 or 1, without a key or compression.
fn log_entry(magic: u8, offset: i64, value: &str) -> Vec<u8> {
    let attributes = 0;
    let mut message = vec![magic, attributes];
    if magic == 1 {
        // Far enough in the future that retention does not delete the segment.
        message.extend(4_102_444_800_000i64.to_be_bytes());
    }
    message.extend((-1i32).to_be_bytes());
    message.extend((value.len() as i32).to_be_bytes());
    message.extend(value.as_bytes());

    let mut crc = flate2::Crc::new();
    crc.update(&message);
    let checked_message = [&crc.sum().to_be_bytes()[..], &message].concat();

    [&offset.to_be_bytes()[..], &(checked_message.len() as i32).to_be_bytes(), &checked_message].concat()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn sink_reads_message_formats_0_and_1() {
    let broker = Broker::start().await;
    let setup = Setup::on(broker.bootstrap());
    setup.create_topic(TOPIC, 1).await;
    assert_eq!(setup.count(TOPIC).await, 0);

    let values = ["zero", "one", "two", "three"];
    let mut segment = Vec::new();
    for (offset, value) in (0..).zip(values) {
        let magic = if offset < 2 { 0 } else { 1 };
        segment.extend(log_entry(magic, offset, value));
    }

    broker.stop();
    fs::write(broker.log_directory(TOPIC).join(SEGMENT), &segment).unwrap();
    // Removes the indexes, so that the broker rebuilds them from the segment.
    truncate(&broker, TOPIC, segment.len() as u64).await;

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("output");
    let config = [
        ("connector.class", "FileStreamSink"),
        ("topics", TOPIC),
        ("file", file.to_str().unwrap()),
        ("value.converter", STRING_CONVERTER),
    ];
    let node = setup.start().await;
    node.create("copy", &config).await;

    node.until("all records arrive", async || lines(&file).len() >= values.len()).await;
    assert_eq!(lines(&file), values);
    node.stop().await;
}
