//! Restores archives and loads files with the object store source, in a real worker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use connect_backend::{Backend, ClientSettings, NewTopic, ProducerRecord};

use crate::kills::oracle::{TopicTail, backend};
use crate::support::process::{WAIT_TIMEOUT, Worker};
use crate::support::{broker, unique};

const PARTITIONS: i32 = 2;
const RAW: [(&str, &str); 3] = [
    ("key.converter", "ByteArrayConverter"),
    ("value.converter", "ByteArrayConverter"),
    ("header.converter", "ByteArrayConverter"),
];

async fn create_topic(backend: &Arc<dyn Backend>, name: &str, partitions: i32) {
    let topic = NewTopic { name: name.to_owned(), partitions, replication_factor: 1, config: BTreeMap::new() };
    backend.admin().create_topic(&topic).await.unwrap();
}

/// Returns records with every combination of null, empty and binary keys and values, and with awkward headers.
fn awkward_records(topic: &str, partition: i32) -> Vec<ProducerRecord> {
    let data = [None, Some(Bytes::new()), Some(Bytes::from_iter(0..=255)), Some(Bytes::from("=1,\"a\"\r\n"))];
    // The broker would delete records with old timestamps.
    let now = UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let record = |number: usize| ProducerRecord {
        topic: topic.into(),
        partition: Some(partition),
        key: data[number / data.len()].clone(),
        value: data[number % data.len()].clone(),
        headers: data.iter().take(number % 5).map(|value| ("repeated é".into(), value.clone())).collect(),
        timestamp: Some(now - number as i64 * 1001 - i64::from(partition) * 60_000),
    };
    (0..data.len() * data.len()).map(record).collect()
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn archive_and_restore_give_the_original_records_in_every_format() {
    let bootstrap = broker().await.bootstrap();
    let mut worker = Worker::new(bootstrap, &[("offset.flush.interval.ms", "200")]);
    worker.start();
    let (backend, topic, directory) = (backend(bootstrap), unique("original"), tempfile::tempdir().unwrap());
    create_topic(&backend, &topic, PARTITIONS).await;
    let original: Vec<_> = (0..PARTITIONS).flat_map(|partition| awkward_records(&topic, partition)).collect();
    let writer = backend.writer(&ClientSettings::new(), 1 << 20).unwrap();
    assert_eq!(writer.send(&original).unwrap(), original.len());
    writer.flush(WAIT_TIMEOUT).await.unwrap();
    worker.ready().await;

    let formats = ["jsonl", "csv", "avro", "parquet"];
    for format in formats {
        create_topic(&backend, &format!("{topic}.{format}"), PARTITIONS).await;
        let url = directory.path().join(format).display().to_string();
        let shared = [&RAW[..], &[("store.url", &url), ("file.content", "records")]].concat();
        let sink =
            [("connector.class", "ObjectStoreSink"), ("topics", &topic), ("format", format), ("file.max.records", "8")];
        worker
            .put_config(
                &format!("{topic}-archive-{format}"),
                &[&shared[..], &sink, &[("file.max.age.ms", "200")]].concat(),
            )
            .await;
    }
    for format in formats {
        let (url, target) = (directory.path().join(format).display().to_string(), format!("${{topic}}.{format}"));
        // A scan that overlaps the sink's commits could find a file before its predecessor.
        let group = format!("connect-{topic}-archive-{format}");
        let is_archived = async || {
            let offsets = backend.committed_offsets().all(&group).await.unwrap_or_default();
            offsets.iter().map(|(_, offset)| *offset as usize).sum::<usize>() == original.len()
        };
        worker.eventually("the topic is archived", is_archived).await;
        let source = [
            ("connector.class", "ObjectStoreSource"),
            ("store.url", &url),
            ("file.content", "records"),
            ("topic", &target),
            ("tasks.max", "2"),
        ];
        worker.put_config(&format!("{topic}-restore-{format}"), &[&RAW[..], &source].concat()).await;
    }
    for format in formats {
        let mut tail = TopicTail::new(&backend, &format!("{topic}.{format}"), PARTITIONS);
        let mut restored = BTreeMap::<_, Vec<_>>::new();
        let is_restored = async || {
            tail.read(|record| restored.entry(record.partition_index).or_default().push(record.clone())).await;
            restored.values().map(Vec::len).sum::<usize>() >= original.len()
        };
        worker.eventually(&format!("the {format} archive is restored"), is_restored).await;
        let mut partitions: Vec<_> = restored.into_values().collect();
        let mut first = Vec::new();
        TopicTail::new(&backend, &format!("{topic}.{format}"), 1).read(|record| first.push(record.timestamp)).await;
        // The reader numbers the partitions in the order of their arrival.
        partitions.sort_by_key(|records| first.first() != Some(&records[0].timestamp));
        assert_eq!(partitions.len(), PARTITIONS as usize, "{format}");
        for (partition, records) in (0..).zip(partitions) {
            let expected = original.iter().filter(|record| record.partition == Some(partition));
            let expected: Vec<_> = expected.map(|r| (&r.key, &r.value, &r.headers, r.timestamp)).collect();
            let actual: Vec<_> = records.iter().map(|r| (&r.key, &r.value, &r.headers, Some(r.timestamp))).collect();
            assert_eq!(actual, expected, "partition {partition} from {format}");
        }
    }
}

#[cfg(feature = "failpoints")]
#[tokio::test]
async fn a_killed_task_resumes_inside_a_file_exactly_once() {
    const ROWS: usize = 100;
    let bootstrap = broker().await.bootstrap();
    let mut worker = Worker::new(bootstrap, &[("exactly.once.source.support", "enabled")]);
    worker.environment = vec![("FAILPOINTS", "source.commit=2*off->return".to_owned())];
    worker.start();
    let (backend, topic, directory) = (backend(bootstrap), unique("loaded"), tempfile::tempdir().unwrap());
    create_topic(&backend, &topic, 1).await;
    worker.ready().await;
    let config = [
        ("connector.class", "ObjectStoreSource"),
        ("store.url", directory.path().to_str().unwrap()),
        ("topic", &topic),
        ("batch.size", "10"),
        ("scan.interval.ms", "50"),
        ("exactly.once.support", "required"),
        ("value.converter", "JsonConverter"),
        ("value.converter.schemas.enable", "false"),
    ];
    worker.put_config(&topic, &config).await;
    let expected: Vec<_> = (0..ROWS).map(|number| format!("{{\"number\":{number}}}")).collect();
    std::fs::write(directory.path().join(".new"), expected.join("\n")).unwrap();
    std::fs::rename(directory.path().join(".new"), directory.path().join("numbers.jsonl")).unwrap();
    worker.wait_for_exit(WAIT_TIMEOUT).await;

    let (mut tail, mut values) = (TopicTail::new(&backend, &topic, 1), Vec::new());
    tail.read(|record| values.push(record.value.clone().unwrap())).await;
    assert!((1..ROWS).contains(&values.len()), "{} rows were committed before the kill", values.len());
    worker.environment.clear();
    worker.start();
    let is_loaded = async || {
        tail.read(|record| values.push(record.value.clone().unwrap())).await;
        values.len() >= ROWS
    };
    worker.eventually("the file is loaded", is_loaded).await;
    assert_eq!(values, expected);
}
