//! Tests that readers stop before records that are damaged on a broker's disk. The Kafka client would skip them.

use std::fs;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use connect_backend::{
    BackendError, ClientSettings, Isolation, ProducerRecord, ReadBatch, RecordReader, StartOffset, TopicPartition,
};

use crate::support::broker::Broker;
use crate::support::node::{Setup, WAIT_TIMEOUT, lines};
use crate::truncation::SEGMENT;

const READ_WAIT: Duration = Duration::from_millis(100);

/// Overwrites the first occurrence of some bytes in partition 0 of a topic.
pub fn damage(broker: &Broker, topic: &str, old: &[u8], new: &[u8]) {
    let path = broker.log_directory(topic).join(SEGMENT);
    let position = fs::read(&path).unwrap().windows(old.len()).position(|bytes| bytes == old).unwrap();

    fs::File::options().write(true).open(path).unwrap().write_all_at(new, position as u64).unwrap();
}

/// Creates a topic with three batches of one record each.
async fn fill(setup: &Setup, topic: &str, compression: &str) {
    setup.create_topic(topic, 1).await;
    let settings = ClientSettings::from([("compression.type".into(), compression.into())]);
    let writer = setup.backend().writer(&settings, usize::MAX).unwrap();

    for number in 0..3 {
        // The padding makes compression worthwhile.
        let value = format!("value-{number}{}", " ".repeat(200));
        let record = ProducerRecord {
            headers: vec![(format!("header-{number}").into(), None)],
            ..ProducerRecord::keyed(topic, format!("key-{number}"), Some(value.into()))
        };
        assert_eq!(writer.send(&[record]).unwrap(), 1);
        writer.flush(WAIT_TIMEOUT).await.unwrap();
    }
}

/// Returns the offsets of the records up to the end of the partition or an error.
async fn read_all(reader: &mut dyn RecordReader) -> (Vec<i64>, Option<BackendError>) {
    let read = async {
        let (mut offsets, mut batch) = (Vec::new(), ReadBatch::default());
        loop {
            let error = reader.read(&mut batch, 100, READ_WAIT).await.err();
            offsets.extend(batch.records.iter().map(|record| record.offset));

            if error.is_some() || !batch.ends.is_empty() {
                return (offsets, error);
            }
        }
    };

    tokio::time::timeout(WAIT_TIMEOUT, read).await.expect("the end or an error arrives")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts a broker"]
async fn readers_and_sinks_stop_before_damaged_records() {
    let broker = Broker::start().await;
    let setup = Setup::on(broker.bootstrap());

    // The byte before a header's name is twice its length.
    for (topic, compression, check_crcs, old, new, is_detected) in [
        ("value", "none", None, "value-1", "value-9", true),
        ("key", "none", None, "key-1", "key-9", true),
        ("compressed", "lz4", None, "value-1", "value-9", true),
        ("header", "none", Some("false"), "\x10header-1", "\x7eheader-1", true),
        ("unchecked", "none", Some("false"), "value-1", "value-9", false),
    ] {
        fill(&setup, topic, compression).await;
        damage(&broker, topic, old.as_bytes(), new.as_bytes());

        let settings = ClientSettings::from_iter(check_crcs.map(|value| ("check.crcs".into(), value.into())));
        let mut reader = setup.backend().reader(&settings, Isolation::ReadUncommitted).unwrap();
        let partition = TopicPartition::new(topic, 0);
        reader.assign(&[(partition.clone(), StartOffset::At(0))]).unwrap();

        let (offsets, error) = read_all(&mut *reader).await;
        if !is_detected {
            assert!(offsets == [0, 1, 2] && error.is_none(), "{offsets:?}, {error:?}");
            continue;
        }
        let location = format!("offset 1 of {partition}");
        assert!(
            matches!(&error, Some(BackendError::Damaged { reason, .. }) if reason.contains(&location)),
            "{error:?}"
        );
        assert_eq!(offsets, [0], "{topic}");

        let mut batch = ReadBatch::default();
        reader.read(&mut batch, 100, READ_WAIT).await.unwrap();
        assert!(batch.is_empty() && reader.position(&partition) == Some(1), "{topic}: {batch:?}");

        reader.seek(&[(partition, 2)]).await.unwrap();
        assert_eq!(read_all(&mut *reader).await.0, [2], "{topic}");
    }

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("output");
    let config = [
        ("connector.class", "FileStreamSink"),
        ("topics", "value"),
        ("file", file.to_str().unwrap()),
        ("key.converter", "org.apache.kafka.connect.storage.StringConverter"),
        ("value.converter", "org.apache.kafka.connect.storage.StringConverter"),
    ];
    let node = setup.start().await;
    node.create("sink", &config).await;

    let status = node.wait_for_state("sink", Some(0), "FAILED").await;
    assert!(status.to_string().contains("offset 1 of value-0 are damaged"), "{status}");
    assert!(lines(&file).iter().all(|line| line.starts_with("value-0")));
    let committed = setup.backend().committed_offsets().all("connect-sink").await.unwrap();
    assert!(committed.iter().all(|(_, offset)| *offset <= 1), "{committed:?}");
    node.stop().await;
}
