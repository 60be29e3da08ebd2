//! Feeds numbered records to a sink, and checks its files while it runs.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use connect_backend::{Ack, Backend, ClientSettings, NewTopic, ProducerRecord, RecordWriter, TopicPartition};
use serde_json::{Value, json};

use super::destination::Destination;
use crate::kills::oracle::backend;
use crate::support::process::{WAIT_TIMEOUT, Worker, holds_within, sleep_for};
use crate::support::{broker, unique};

pub const JSON_CONVERTER: &str = "org.apache.kafka.connect.json.JsonConverter";
const WRITER_BYTES: usize = 16 << 20;
/// The interval at which [`Archive::watch`] adds a record to each partition.
const FEED_INTERVAL: Duration = Duration::from_millis(50);

/// Returns an unstarted worker that commits offsets often.
pub async fn new_worker() -> Worker {
    Worker::new(broker().await.bootstrap(), &WORKER_SETTINGS)
}

pub const WORKER_SETTINGS: [(&str, &str); 1] = [("offset.flush.interval.ms", "200")];

pub async fn start_worker() -> Worker {
    let mut worker = new_worker().await;
    worker.start();
    worker.ready().await;
    worker
}

/// Returns the value of the record at an offset.
pub fn record(partition: usize, offset: usize) -> Value {
    json!({"partition": partition, "offset": offset, "text": format!("record {offset} of partition {partition}")})
}

/// Returns the lines of a JSON file with the records at these offsets of partition 0.
pub fn records(offsets: std::ops::Range<usize>) -> Vec<Value> {
    offsets.map(|offset| record(0, offset)).collect()
}

/// Parses a file of JSON lines.
pub fn lines(path: &str, contents: &[u8]) -> Vec<Value> {
    let text = String::from_utf8_lossy(contents);
    let parse = |line| serde_json::from_str(line).unwrap_or_else(|_| panic!("{path} is incomplete: {text:?}"));
    assert!(!text.is_empty(), "{path} is empty");
    text.lines().map(parse).collect()
}

/// A topic and the sink that archives it. The topic and the connector have the same name.
pub struct Archive {
    pub name: String,
    pub destination: Destination,
    backend: Arc<dyn Backend>,
    writer: Arc<dyn RecordWriter>,
    partitions: usize,
    /// The number of records that [`Archive::feed`] has added to each partition.
    fed: Cell<usize>,
    is_feeding: Cell<bool>,
    /// The contents of each file when it was first listed.
    seen: RefCell<BTreeMap<String, Bytes>>,
    /// The file of each record that was seen, by partition and offset.
    locations: RefCell<BTreeMap<(usize, usize), String>>,
}

impl Archive {
    pub async fn new(destination: Destination, partitions: usize) -> Archive {
        let backend = backend(broker().await.bootstrap());
        let archive = Archive {
            name: unique("archive"),
            destination,
            writer: backend.writer(&ClientSettings::new(), WRITER_BYTES).unwrap(),
            backend,
            partitions,
            fed: Cell::new(0),
            is_feeding: Cell::new(true),
            seen: RefCell::default(),
            locations: RefCell::default(),
        };
        archive.create_topic().await;
        archive
    }

    pub async fn recreate_topic(&mut self) {
        self.backend.admin().delete_topic(&self.name).await.unwrap();
        // The old producer would continue its sequence numbers.
        self.backend = backend(broker().await.bootstrap());
        self.writer = self.backend.writer(&ClientSettings::new(), WRITER_BYTES).unwrap();
        self.create_topic().await;
    }

    async fn create_topic(&self) {
        let (name, partitions) = (self.name.clone(), self.partitions as i32);
        let topic = NewTopic { name, partitions, replication_factor: 1, config: BTreeMap::new() };
        self.backend.admin().create_topic(&topic).await.unwrap();
    }

    /// Creates or updates the sink, which reads JSON without schemas unless `settings` say otherwise.
    pub async fn configure(&self, worker: &Worker, settings: &[(&str, &str)]) {
        let mut config = vec![
            ("topics", self.name.as_str()),
            ("value.converter", JSON_CONVERTER),
            ("value.converter.schemas.enable", "false"),
        ];
        config.extend(self.destination.settings.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        worker.put_config(&self.name, &[&config, settings].concat()).await;
    }

    /// Creates a sink whose file boundaries depend only on the clock, so that a retry never produces the same files.
    pub async fn configure_by_clock(&self, worker: &Worker, tasks: usize) {
        let (tasks, rotation) = (tasks.to_string(), self.destination.rotation.as_millis().to_string());
        if self.destination.is_own_class() {
            // A file system then receives the first parts of a file while it is open.
            let settings = [("tasks.max", tasks.as_str()), ("file.max.age.ms", &rotation), ("part.size", "200")];
            return self.configure(worker, &settings).await;
        }
        let settings = [
            ("tasks.max", tasks.as_str()),
            ("flush.size", "1000000"),
            ("rotate.schedule.interval.ms", &rotation),
            ("partitioner.class", "io.confluent.connect.storage.partitioner.TimeBasedPartitioner"),
            ("timestamp.extractor", "Wallclock"),
            ("partition.duration.ms", "1000"),
            // Some commits then have files in several directories.
            ("path.format", "'second'=ss"),
            ("locale", "en-US"),
            ("timezone", "UTC"),
        ];
        self.configure(worker, &settings).await;
    }

    /// Writes values to partitions of the topic, and waits until they are stored.
    pub async fn produce(&self, values: impl IntoIterator<Item = (usize, Value)>) {
        let to_record = |(partition, value): (usize, Value)| ProducerRecord {
            partition: Some(partition as i32),
            ..ProducerRecord::keyed(self.name.clone(), "key", Some(value.to_string().into()))
        };
        let records: Vec<_> = values.into_iter().map(to_record).collect();
        assert_eq!(self.writer.send(&records).unwrap(), records.len());
        self.writer.flush(WAIT_TIMEOUT).await.unwrap();
        let mut acks = Vec::new();
        self.writer.take_acks(&mut acks);
        assert!(acks.iter().all(|ack| matches!(ack, Ack::Delivered { .. })), "{acks:?}");
    }

    /// Adds the next `count` numbered records to each partition.
    pub async fn feed(&self, count: usize) {
        let first = self.fed.replace(self.fed.get() + count);
        let offsets = first..first + count;
        let values = |partition| offsets.clone().map(move |offset| (partition, record(partition, offset)));
        self.produce((0..self.partitions).flat_map(values)).await;
    }

    /// Returns the sum of the offsets in the sink's consumer group.
    pub async fn committed(&self) -> usize {
        let offsets = self.backend.committed_offsets().all(&format!("connect-{}", self.name)).await.unwrap();
        offsets.iter().map(|(_, offset)| *offset as usize).sum()
    }

    /// Commits an offset of partition 0, as a Java worker would have.
    pub async fn commit(&self, offset: i64) {
        let (group, offsets) = (format!("connect-{}", self.name), [(TopicPartition::new(&*self.name, 0), offset)]);
        let is_done = async || self.backend.committed_offsets().commit(&group, &offsets).await.is_ok();
        assert!(holds_within(WAIT_TIMEOUT, is_done).await, "cannot commit an offset for {group}");
    }

    /// Waits until the sink has committed `count` records, and returns its files.
    pub async fn wait_for_files(&self, worker: &Worker, count: usize) -> BTreeMap<String, Bytes> {
        worker.eventually(&format!("{count} records are committed"), async || self.committed().await == count).await;
        self.destination.read_files().await
    }

    /// Waits until task 0 has failed, and returns its trace.
    pub async fn wait_for_failure(&self, worker: &Worker) -> String {
        worker
            .eventually("the task has failed", async || worker.states(&self.name).await == ["RUNNING", "FAILED"])
            .await;
        let status = worker.get(&format!("/connectors/{}/status", self.name)).await;
        status.body.json()["tasks"][0]["trace"].as_str().unwrap().to_owned()
    }

    /// Sends a request to a path below the connector, and asserts that it succeeds.
    pub async fn request(&self, worker: &Worker, method: &str, path: &str) {
        worker.call_ok(method, &format!("/connectors/{}/{path}", self.name)).await;
    }

    pub async fn stop(&self, worker: &Worker) {
        self.request(worker, "PUT", "stop").await;
        worker.eventually("the connector is stopped", async || worker.states(&self.name).await == ["STOPPED"]).await;
    }

    /// Runs `scenario` while records arrive. Panics as soon as a visible file is incomplete, changes or disappears, or
    /// a record is in two files. The scenario should end with [`Archive::finish`].
    pub async fn watch(&self, scenario: impl Future<Output = ()>) {
        let feed = async {
            loop {
                if self.is_feeding.get() {
                    self.feed(1).await;
                }
                sleep_for(FEED_INTERVAL).await;
            }
        };
        let inspect = async {
            loop {
                self.inspect().await;
                sleep_for(self.destination.rotation / 4).await;
            }
        };
        tokio::select! {
            () = scenario => {}
            () = feed => {}
            () = inspect => {}
        }
    }

    async fn inspect(&self) {
        let listed = self.destination.list_files().await;
        for (path, contents) in self.seen.borrow().iter() {
            assert_eq!(listed.get(path), Some(&(contents.len() as u64)), "{path} has changed or disappeared");
        }
        for (path, size) in listed {
            if self.seen.borrow().contains_key(&path) {
                continue;
            }
            let contents = self.destination.read(&path).await;
            assert!(contents.len() as u64 == size && contents.ends_with(b"\n"), "{path} was listed while incomplete");
            for line in lines(&path, &contents) {
                let number = |field: &str| line[field].as_u64().unwrap_or_else(|| panic!("{path} has {line}")) as usize;
                let position = (number("partition"), number("offset"));
                assert_eq!(line, record(position.0, position.1), "in {path}");
                if let Some(other) = self.locations.borrow_mut().insert(position, path.clone()) {
                    panic!("{line} is in both {other} and {path}");
                }
            }
            self.seen.borrow_mut().insert(path, contents);
        }
    }

    /// Waits until every partition has a record in a file that was not in the topic at the time of the call.
    pub async fn wait_for_progress(&self, worker: &Worker) {
        let next = self.fed.get();
        let has_next = |partition| self.locations.borrow().contains_key(&(partition, next));
        worker.eventually("new records are in files", async || (0..self.partitions).all(has_next)).await;
    }

    /// Stops the records, and checks that each is in exactly one file and that no upload is left.
    pub async fn finish(&self, worker: &Worker) {
        self.is_feeding.set(false);
        let total = self.fed.get() * self.partitions;
        let is_archived = async || self.locations.borrow().len() == total && self.committed().await == total;
        worker.eventually(&format!("all {total} records are in files and committed"), is_archived).await;
        let mut leftovers = Vec::new();
        let is_clean = async || {
            leftovers = self.destination.leftovers().await;
            leftovers.is_empty()
        };
        assert!(holds_within(WAIT_TIMEOUT, is_clean).await, "uploads remain: {leftovers:#?}\n{}", worker.log_tail());
        let files = self.destination.read_files().await;
        assert!(files == *self.seen.borrow(), "a file has changed, or has appeared after all records were archived");
        println!("{total} records, each exactly once, in {} files", files.len());
    }
}
