//! Reads and writes the internal topics directly, bypassing the worker.
//!
//! Labels such as A1 or B1 refer to the list of checks in the parent module.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use connect_backend::partitioner;
use connect_backend::{
    Backend, ClientSettings, Isolation, ProducerRecord, ReadBatch, StartOffset, TopicPartition, open,
};
use serde_json::Value;

use crate::support::node::fetch_end_offsets;
use crate::support::process::{WAIT_TIMEOUT, Worker};

/// The settings that name the internal topics.
pub const SETTINGS: [&str; 3] = ["config.storage.topic", "offset.storage.topic", "status.storage.topic"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicRecord {
    pub partition: i32,
    pub offset: i64,
    pub key: Bytes,
    pub value: Option<Bytes>,
}

impl TopicRecord {
    pub fn key(&self) -> String {
        String::from_utf8_lossy(&self.key).into_owned()
    }

    pub fn json(&self) -> Value {
        self.value.as_ref().map_or(Value::Null, |value| serde_json::from_slice(value).unwrap_or(Value::Null))
    }
}

/// The internal topics of a worker.
pub struct InternalTopics {
    pub backend: Arc<dyn Backend>,
    names: [String; 3],
}

impl InternalTopics {
    pub fn of(worker: &Worker) -> InternalTopics {
        let backend = open(&worker.setting("bootstrap.servers"), &ClientSettings::new()).unwrap();
        InternalTopics { backend, names: SETTINGS.map(|setting| worker.setting(setting)) }
    }

    /// Returns the topic names in the order of [`SETTINGS`].
    pub fn names(&self) -> &[String; 3] {
        &self.names
    }

    pub fn config_topic(&self) -> &str {
        &self.names[0]
    }

    /// Reads the config topic including aborted records, as Java does without exactly-once support.
    pub async fn config_raw(&self) -> Vec<TopicRecord> {
        self.read(&self.names[0], Isolation::ReadUncommitted).await
    }

    pub async fn config(&self) -> Vec<TopicRecord> {
        self.read(&self.names[0], Isolation::ReadCommitted).await
    }

    pub async fn offsets(&self) -> Vec<TopicRecord> {
        self.read(&self.names[1], Isolation::ReadCommitted).await
    }

    pub async fn statuses(&self) -> Vec<TopicRecord> {
        self.read(&self.names[2], Isolation::ReadUncommitted).await
    }

    /// Returns all records of a topic, sorted by partition and offset.
    pub async fn read(&self, topic: &str, isolation: Isolation) -> Vec<TopicRecord> {
        let count = self.backend.admin().describe_topic(topic).await.unwrap().map_or(0, |topic| topic.partitions);
        let partitions: Vec<_> = (0..count).map(|partition| TopicPartition::new(topic, partition)).collect();
        let mut reader = self.backend.reader(&ClientSettings::new(), isolation).unwrap();
        let ends = fetch_end_offsets(&*reader, &partitions).await;
        let starts: Vec<_> = partitions.iter().map(|partition| (partition.clone(), StartOffset::At(0))).collect();
        reader.assign(&starts).unwrap();
        let (mut rows, mut batch) = (Vec::new(), ReadBatch::default());
        let read_to_end = async {
            while partitions.iter().zip(&ends).any(|(partition, end)| reader.position(partition).unwrap_or(0) < *end) {
                reader.read(&mut batch, 10_000, WAIT_TIMEOUT).await.unwrap();
                rows.extend(batch.records.iter().map(|record| TopicRecord {
                    partition: batch.partition(record).partition,
                    offset: record.offset,
                    key: record.key.clone().unwrap_or_default(),
                    value: record.value.clone(),
                }));
            }
        };
        tokio::time::timeout(WAIT_TIMEOUT, read_to_end).await.expect("the topic should be read to its end in time");
        rows.sort_by_key(|row| (row.partition, row.offset));
        rows
    }

    /// Writes records directly, bypassing the worker, and waits until they are stored. Records may specify a partition.
    pub async fn write(&self, records: &[ProducerRecord]) {
        let buffer_bytes = 64 << 20;
        let writer = self.backend.writer(&ClientSettings::new(), buffer_bytes).unwrap();
        let mut sent = 0;
        while sent < records.len() {
            sent += writer.send(&records[sent..]).unwrap();
            writer.flush(WAIT_TIMEOUT).await.unwrap();
        }
        let mut acks = Vec::new();
        writer.take_acks(&mut acks);
        for ack in acks {
            assert!(matches!(ack, connect_backend::Ack::Delivered { .. }), "{ack:?}");
        }
    }

    /// Writes records in a transaction with this ID and aborts it. Writers of the config topic share the ID
    /// `connect-cluster-<group.id>`.
    pub async fn write_aborted(&self, id: &str, records: &[ProducerRecord]) {
        let writer = self.backend.transactional_writer(&ClientSettings::new(), id, WAIT_TIMEOUT).await.unwrap();
        writer.begin().unwrap();
        writer.send(records).await.unwrap();
        writer.abort(WAIT_TIMEOUT).await.unwrap();
    }

    /// A8: returns the number of keys that each connector has in the offset topic.
    pub async fn offset_keys(&self) -> BTreeMap<String, usize> {
        let keys: BTreeSet<Bytes> = self.offsets().await.into_iter().map(|row| row.key).collect();
        let mut counts = BTreeMap::new();
        for key in keys {
            if let Some(name) = connector_name(&key) {
                *counts.entry(name).or_default() += 1;
            }
        }
        counts
    }

    /// A9: checks that every record in the three topics is in the partition for its key.
    pub async fn check_partitions(&self) {
        for name in &self.names {
            let count = self.backend.admin().describe_topic(name).await.unwrap().unwrap().partitions;
            for row in self.read(name, Isolation::ReadUncommitted).await {
                let expected = partitioner::partition_for_key(&row.key, count);
                assert_eq!(row.partition, expected, "A9: {name} has {} at offset {}", row.key(), row.offset);
            }
        }
    }

    /// A4: returns a connector's source offsets in the format of `GET /connectors/{name}/offsets`.
    pub async fn source_offsets(&self, connector: &str) -> Vec<Value> {
        let mut latest_by_key = BTreeMap::new();
        for row in self.offsets().await {
            latest_by_key.insert(row.key.clone(), row.json());
        }
        let mut offsets = Vec::new();
        for (key, offset) in latest_by_key {
            let key: Value = serde_json::from_slice(&key).unwrap_or(Value::Null);
            if key.as_array().is_some_and(|key| key.len() == 2) && key[0] == connector && !offset.is_null() {
                offsets.push(serde_json::json!({"partition": key[1], "offset": offset}));
            }
        }
        offsets
    }
}

/// Returns the connector name in an offset topic key.
pub fn connector_name(key: &[u8]) -> Option<String> {
    let key: Value = serde_json::from_slice(key).ok()?;
    let parts = key.as_array().filter(|parts| parts.len() == 2 && parts[1].is_object())?;
    parts[0].as_str().map(str::to_owned)
}

/// Returns the records appended between two reads of a single-partition topic.
pub fn appended<'a>(before: &[TopicRecord], after: &'a [TopicRecord]) -> &'a [TopicRecord] {
    let start = before.last().map_or(0, |row| row.offset + 1);
    let index = after.partition_point(|row| row.offset < start);
    &after[index..]
}

/// Returns whether this is a `worker-*` record, which only connect-node understands.
pub fn is_worker_record(row: &TopicRecord) -> bool {
    row.key.starts_with(b"worker-")
}
