//! Tests for `connect-node dlq` on Kafka. They list and show a dead letter (a record in a dead letter queue), and
//! replay it to its sink after the cause of the failure is fixed.

use std::fs;

use connect_backend::ProducerRecord;
use serde_json::{Value, json};

use crate::support::node::Setup;
use crate::support::process::Worker;
use crate::support::{broker, unique};

/// Runs `connect-node dlq` with the worker's settings and returns its output.
async fn dlq(worker: &Worker, arguments: &[&str]) -> String {
    let output = worker.run_command(&[&["dlq"][..], arguments].concat()).await;
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Runs `connect-node dlq` with `--json` and parses each output line.
async fn dlq_json(worker: &Worker, arguments: &[&str]) -> Vec<Value> {
    let text = dlq(worker, &[arguments, &["--json"][..]].concat()).await;
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Returns the number of dead letters of a connector, and how many of them have not been replayed.
async fn dead_letter_counts(worker: &Worker, connector: &str) -> (Value, Value) {
    let found = dlq_json(worker, &["list"]).await.into_iter().find(|line| line["connector"] == connector);
    let found = found.unwrap_or_else(|| panic!("{connector} is not listed"));
    (found["records"].clone(), found["not_replayed"].clone())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replay_delivers_bad_record_once_after_fix() {
    let (setup, topic, sink, dlq_topic) = (Setup::kafka().await, unique("orders"), unique("sink"), unique("letters"));
    let mut worker = Worker::new(broker().await.bootstrap(), &[("offset.flush.interval.ms", "200")]);
    let output = worker.directory().join("output");
    let file = output.display().to_string();
    let read_output = || fs::read_to_string(&output).unwrap_or_default();
    setup.create_topic(&topic, 2).await;
    let record = |value: &'static str| ProducerRecord {
        partition: Some(1),
        headers: vec![("h".into(), Some("1".into()))],
        ..ProducerRecord::keyed(topic.clone(), "k", Some(value.into()))
    };
    setup.write(&[record("7"), record("{broken\u{1b}")]).await;
    let config = |converter: &'static str| {
        [
            ("connector.class", "FileStreamSink"),
            ("file", &*file),
            ("topics", &*topic),
            ("value.converter", converter),
            ("value.converter.schemas.enable", "false"),
            ("transforms", "line,place"),
            ("transforms.line.type", "org.apache.kafka.connect.transforms.HoistField$Value"),
            ("transforms.line.field", "line"),
            ("transforms.place.type", "org.apache.kafka.connect.transforms.InsertField$Value"),
            ("transforms.place.topic.field", "topic"),
            ("transforms.place.partition.field", "partition"),
            ("transforms.place.offset.field", "offset"),
            ("errors.tolerance", "all"),
            ("errors.deadletterqueue.topic.name", &*dlq_topic),
            ("errors.deadletterqueue.topic.replication.factor", "1"),
            ("errors.deadletterqueue.context.headers.enable", "true"),
        ]
    };
    worker.start();
    worker.ready().await;
    worker.put_config(&sink, &config("org.apache.kafka.connect.json.JsonConverter")).await;
    let in_queue = async || dead_letter_counts(&worker, &sink).await == (1.into(), 1.into());
    worker.eventually("the bad record is in the queue", in_queue).await;
    worker.eventually("the good record has arrived", async || read_output().lines().count() == 1).await;

    let text = dlq(&worker, &["show", "--connector", &sink, "--content"]).await;
    assert!(text.contains("VALUE_CONVERTER") && text.contains("{broken\\u{1b}") && !text.contains('\u{1b}'), "{text}");
    let shown = dlq_json(&worker, &["show", "--topic", &dlq_topic, "--content"]).await;
    let [dead_letter] = &shown[..] else { panic!("{shown:?}") };
    assert_eq!(dead_letter["original"], json!({"topic": topic, "partition": 1, "offset": 1}));
    let original_record = json!(["k", "{broken\u{1b}", [{"key": "h", "value": "1"}]]);
    assert_eq!(json!([dead_letter["key"], dead_letter["value"], dead_letter["headers"]]), original_record);

    // The cause is not fixed yet, so the record returns to the queue and the replay still terminates.
    let rejected = worker.run_command(&["dlq", "replay", &sink]).await;
    assert_eq!(rejected.status.code(), Some(3), "{rejected:?}");
    assert_eq!(dead_letter_counts(&worker, &sink).await, (2.into(), 1.into()));
    let shown = dlq_json(&worker, &["show", "--topic", &dlq_topic, "--from", "1"]).await;
    assert_eq!(
        shown.iter().map(|dead_letter| &dead_letter["original"]).collect::<Vec<_>>(),
        [&dead_letter["original"]]
    );
    assert_eq!(read_output().lines().count(), 1, "{}", read_output());

    worker.put_config(&sink, &config("org.apache.kafka.connect.storage.StringConverter")).await;
    // The second replay must not deliver the record again.
    for _ in 0..2 {
        dlq(&worker, &["replay", "--connector", &sink]).await;
        assert_eq!(dead_letter_counts(&worker, &sink).await, (2.into(), 0.into()));
        let lines = read_output();
        let [_, replayed] = lines.lines().collect::<Vec<_>>()[..] else {
            panic!("the record was lost or duplicated: {lines}")
        };
        let parts = ["{broken\u{1b}", &format!("topic={topic}"), "partition=1", "offset=1"];
        assert!(parts.iter().all(|part| replayed.contains(part)), "{replayed}");
    }
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connector_without_dead_letter_queue_is_reported() {
    let mut worker = Worker::new(broker().await.bootstrap(), &[]);
    let replay_error = async |worker: &Worker| {
        let output = worker.run_command(&["dlq", "replay", "--connector", "orders"]).await;
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    let stderr = replay_error(&worker).await;
    assert!(stderr.contains("config.storage.topic"), "the cluster does not exist yet: {stderr}");
    worker.start();
    worker.ready().await;
    let stderr = replay_error(&worker).await;
    assert!(stderr.contains("connector orders does not exist or has no dead letter queue"), "{stderr}");
    assert!(dlq(&worker, &["list"]).await.contains("no connector has a dead letter queue"));
    worker.terminate().await;
}
