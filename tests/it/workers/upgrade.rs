//! Tests for a rolling upgrade, with workers of this version alongside one that writes records as a future version
//! might.
//!
//! The future version is simulated by running this version on [`FutureVersionBackend`], which adds unknown fields to
//! every record. It still reads like this version, so it must also tolerate its own records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use bytestring::ByteString;
use connect_backend::{
    Ack, Backend, BackendError, ClientSettings, CommittedOffsets, Isolation, ProducerRecord, RecordReader,
    RecordWriter, TopicAdmin, TopicPartition, TransactionalWriter,
};
use connect_node::config::WorkerConfig;
use connect_node::node::Node;
use connect_node::plugins::Registry;
use serde_json::Value;

use super::*;
use crate::kills::oracle::{TopicTail, backend};
use crate::support::process::{PROPERTIES_VARIABLE, WAIT_TIMEOUT, Worker};

/// Number of connectors. Each has one task, giving two units.
const CONNECTORS: usize = 6;
const UNITS: usize = 2 * CONNECTORS;

/// The record format version written by the future worker.
const FUTURE_FORMAT_VERSION: i64 = 99;

/// Keys of record types that a future version might add to the config and status topics.
const UNKNOWN_KEYS: [&str; 4] = ["zone-b", "workers", "status-zone-b", "lease-connect-0"];

type Result<T> = std::result::Result<T, BackendError>;

/// A backend wrapper that rewrites the records of some topics as a future version might write them.
struct FutureVersionBackend {
    cluster: Arc<dyn Backend>,
    topics: Arc<[String]>,
}

/// Adds data that this version does not recognize: leading and trailing fields, a header, a higher version and new
/// states.
fn to_future_record(topics: &[String], record: &ProducerRecord) -> ProducerRecord {
    let mut record = record.clone();
    if !topics.iter().any(|topic| *topic == *record.topic) {
        return record;
    }
    record.headers.push((ByteString::from_static("zone"), Some(Bytes::from_static(b"b"))));
    let Some(value) = &record.value else { return record };
    let mut fields = serde_json::Map::from_iter([("epoch".to_owned(), json!({"number": 7, "of": [1, null]}))]);
    let Value::Object(original_fields) = serde_json::from_slice(value).unwrap() else {
        panic!("{value:?} is not a JSON object")
    };
    fields.extend(original_fields);
    fields.extend([("v".to_owned(), json!(FUTURE_FORMAT_VERSION)), ("zone".to_owned(), json!("b"))]);
    for (field, from, to) in [
        ("node_version", env!("CARGO_PKG_VERSION"), "99.0.0"),
        ("state", "draining", "leaving"),
        ("state", "UNASSIGNED", "WARMING"),
    ] {
        if fields.get(field).is_some_and(|value| value == from) {
            fields.insert(field.to_owned(), json!(to));
        }
    }
    record.value = Some(serde_json::to_vec(&fields).unwrap().into());
    record
}

#[async_trait]
impl Backend for FutureVersionBackend {
    fn writer(&self, settings: &ClientSettings, max_bytes: usize) -> Result<Arc<dyn RecordWriter>> {
        let writer = self.cluster.writer(settings, max_bytes)?;
        Ok(Arc::new(FutureVersionWriter { writer, topics: self.topics.clone() }))
    }

    async fn transactional_writer(
        &self,
        settings: &ClientSettings,
        transactional_id: &str,
        timeout: Duration,
    ) -> Result<Arc<dyn TransactionalWriter>> {
        let writer = self.cluster.transactional_writer(settings, transactional_id, timeout).await?;
        Ok(Arc::new(FutureVersionWriter { writer, topics: self.topics.clone() }))
    }

    fn reader(&self, settings: &ClientSettings, isolation: Isolation) -> Result<Box<dyn RecordReader>> {
        self.cluster.reader(settings, isolation)
    }

    fn shared_reader(&self, settings: &ClientSettings, isolation: Isolation) -> Result<Box<dyn RecordReader>> {
        self.cluster.shared_reader(settings, isolation)
    }

    fn committed_offsets(&self) -> Arc<dyn CommittedOffsets> {
        self.cluster.committed_offsets()
    }

    fn admin(&self) -> Arc<dyn TopicAdmin> {
        self.cluster.admin()
    }
}

struct FutureVersionWriter<W: ?Sized> {
    writer: Arc<W>,
    topics: Arc<[String]>,
}

impl<W: ?Sized> FutureVersionWriter<W> {
    fn to_future_records(&self, records: &[ProducerRecord]) -> Vec<ProducerRecord> {
        records.iter().map(|record| to_future_record(&self.topics, record)).collect()
    }
}

#[async_trait]
impl RecordWriter for FutureVersionWriter<dyn RecordWriter> {
    fn send(&self, records: &[ProducerRecord]) -> Result<usize> {
        self.writer.send(&self.to_future_records(records))
    }

    fn take_acks(&self, acks: &mut Vec<Ack>) {
        self.writer.take_acks(acks);
    }

    async fn changed(&self) {
        self.writer.changed().await;
    }

    fn in_flight(&self) -> usize {
        self.writer.in_flight()
    }

    fn authentication_error(&self) -> Option<BackendError> {
        self.writer.authentication_error()
    }

    async fn flush(&self, timeout: Duration) -> Result<()> {
        self.writer.flush(timeout).await
    }

    fn purge(&self) {
        self.writer.purge();
    }

    fn revoke(&self) {
        self.writer.revoke();
    }
}

#[async_trait]
impl TransactionalWriter for FutureVersionWriter<dyn TransactionalWriter> {
    fn begin(&self) -> Result<()> {
        self.writer.begin()
    }

    async fn send(&self, records: &[ProducerRecord]) -> Result<Vec<(i32, i64)>> {
        self.writer.send(&self.to_future_records(records)).await
    }

    async fn send_offsets(&self, group: &str, offsets: &[(TopicPartition, i64)]) -> Result<()> {
        self.writer.send_offsets(group, offsets).await
    }

    async fn commit(&self, timeout: Duration) -> Result<()> {
        self.writer.commit(timeout).await
    }

    async fn abort(&self, timeout: Duration) -> Result<()> {
        self.writer.abort(timeout).await
    }
}

/// The entry point of the worker process that simulates the future version.
#[test]
#[ignore = "helper: another test runs this in a child process"]
fn run_future_worker() {
    let properties = std::env::var_os(PROPERTIES_VARIABLE).expect("the parent test sets this variable");
    let config = WorkerConfig::read(properties.as_ref()).unwrap();
    connect_node::logging::init(Some("info")).unwrap();
    let cluster = connect_backend::open(&config.bootstrap_servers, &ClientSettings::new()).unwrap();
    let topics = [config.config_storage.name.clone(), config.status_storage.name.clone()].into();
    let registry = Registry::built_in();
    Node::start_on(Arc::new(FutureVersionBackend { cluster, topics }), config, registry)
        .unwrap()
        .run_until_signal()
        .unwrap();
}

impl WorkerGroup {
    /// Adds a worker of the future version and returns its index.
    async fn add_future_worker(&mut self) -> usize {
        let names = ["group.id", "config.storage.topic", "offset.storage.topic", "status.storage.topic"];
        let shared_settings = names.map(|name| (name, self.workers[0].setting(name)));
        let shared_settings: Vec<_> = shared_settings.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let test = concat!(module_path!(), "::run_future_worker").split_once("::").unwrap().1;
        self.workers.push(Worker::from_test_binary(&self.bootstrap, &shared_settings, test));
        let index = self.workers.len() - 1;
        self.start_worker(index).await;
        index
    }

    async fn start_worker(&mut self, index: usize) {
        self.workers[index].start();
        self.workers[index].ready().await;
    }

    /// Writes records of unknown types to the config and status topics.
    async fn write_unknown_records(&self) {
        let writer = backend(&self.bootstrap).writer(&ClientSettings::new(), 1 << 20).unwrap();
        let topics = ["config.storage.topic", "status.storage.topic"].map(|name| self.workers[0].setting(name));
        let record = |topic: &String, key: &'static str| {
            ProducerRecord::keyed(topic.as_str(), key, Some(Bytes::from_static(br#"{"v":99,"zone":"b"}"#)))
        };
        let records: Vec<_> = topics.iter().flat_map(|topic| UNKNOWN_KEYS.map(|key| record(topic, key))).collect();
        assert_eq!(writer.send(&records).unwrap(), records.len());
        writer.flush(WAIT_TIMEOUT).await.unwrap();
    }

    /// Returns the latest value of each key in the config topic.
    async fn config_records(&self) -> BTreeMap<String, Option<Value>> {
        let mut tail = TopicTail::new(&backend(&self.bootstrap), &self.workers[0].setting("config.storage.topic"), 1);
        let mut last = BTreeMap::new();
        tail.read(|record| {
            let value = record.value.as_deref().map(|value| serde_json::from_slice(value).unwrap());
            last.insert(String::from_utf8_lossy(record.key.as_deref().unwrap()).into_owned(), value);
        })
        .await;
        last
    }

    /// Waits until a worker has its share of the units and nothing is moving, and returns the placement. The load is
    /// checked too, because the worker may have settled before the last connector was created.
    async fn wait_for_share(&self, worker: usize, expected_workers: &[usize]) -> Placement {
        let mut placement = Placement::new();
        self.workers[worker]
            .eventually("the worker has its share", async || {
                let cluster = self.workers[worker].get("/cluster").await;
                let members = cluster.body.json()["members"].as_array().cloned().unwrap_or_default();
                placement = self.wait_until_settled(worker, UNITS, expected_workers).await;
                members.iter().all(|member| member["settled"] == true)
                    && self.loads(&placement)[worker] >= (UNITS - 2) / expected_workers.len()
            })
            .await;
        placement
    }

    /// Shuts a worker down gracefully and checks that only its units move.
    async fn stop_worker(&mut self, index: usize, before: &Placement, remaining: &[usize]) -> Placement {
        let status = self.workers[index].terminate().await;
        assert_eq!(status.code(), Some(0), "{}", self.workers[index].log_tail());
        let after = self.wait_until_settled(remaining[0], UNITS, remaining).await;
        assert_eq!(
            count_moved(before, &after),
            self.loads(before)[index],
            "only the stopped worker's units should move"
        );
        after
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn mixed_version_workers_share_units_and_fail_over() {
    let mut group = WorkerGroup::start(2).await;
    group.write_unknown_records().await;
    let names: Vec<String> = (0..CONNECTORS).map(|number| format!("c{number}")).collect();
    for name in &names[1..] {
        group.create_source(0, name).await;
    }
    let mut lines = LineWriter::start(names.iter().map(|name| group.file(name)).collect());
    let future_worker = group.add_future_worker().await;
    // Have the future worker write the config record of one connector.
    group.create_source(future_worker, &names[0]).await;
    let initial = group.wait_for_share(future_worker, &[0, 1, future_worker]).await;

    // The future worker's records must stay unchanged after an older worker has read them and written related records.
    for verb in ["pause", "resume"] {
        let path = format!("/connectors/{}/{verb}", names[0]);
        let reply = call_with_retry(group.workers[1].url(), "PUT", &path, None).await;
        assert_eq!(reply.status, 202);
    }
    let records = group.config_records().await;
    let worker_key = format!("worker-{}", id(&group.workers[future_worker]));
    for key in [worker_key.as_str(), "connector-c0"].into_iter().chain(UNKNOWN_KEYS) {
        let value = records[key].as_ref().unwrap_or_else(|| panic!("{key} was removed"));
        assert_eq!((&value["v"], &value["zone"]), (&json!(FUTURE_FORMAT_VERSION), &json!("b")), "{key}");
    }

    // Each version takes over the units of a killed worker of the other version.
    let before = group.wait_until_settled(0, UNITS, &[0, 1, future_worker]).await;
    assert_eq!(count_moved(&initial, &before), 0, "pausing and resuming should move no units");
    group.workers[future_worker].kill().await;
    let after = group.wait_until_settled(0, UNITS, &[0, 1]).await;
    assert_eq!(
        count_moved(&before, &after),
        group.loads(&before)[future_worker],
        "only the killed worker's units should move"
    );
    group.start_worker(future_worker).await;
    let before = group.wait_for_share(future_worker, &[0, 1, future_worker]).await;
    group.workers[1].kill().await;
    let after = group.wait_until_settled(future_worker, UNITS, &[0, future_worker]).await;
    assert_eq!(count_moved(&before, &after), group.loads(&before)[1], "only the killed worker's units should move");

    // A worker that restarts before its upgrade starts from records written only by the future one.
    group.stop_worker(0, &after, &[future_worker]).await;
    group.start_worker(0).await;
    let before = group.wait_for_share(0, &[0, future_worker]).await;
    group.stop_worker(future_worker, &before, &[0]).await;

    let count = lines.stop().await;
    for name in &names {
        let found: BTreeSet<usize> = wait_for_topic_lines(&group, 0, name, count).await.into_iter().collect();
        assert_eq!(found, (0..count).collect(), "{name}: no line should be lost");
    }
    assert_eq!(group.workers[0].terminate().await.code(), Some(0), "{}", group.workers[0].log_tail());
}
