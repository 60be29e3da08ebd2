//! Defines the REST bodies for reading, writing and managing topics through a worker.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{RecordData, RecordView};

/// The response to `GET /topics`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TopicList {
    /// The number of partitions of each topic.
    pub topics: BTreeMap<String, i32>,
}

/// The response to `GET /topics/{topic}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TopicInfo {
    /// The topic's name.
    pub name: String,
    /// The number of partitions.
    pub partitions: i32,
    /// The topic's settings, or null if the worker may not read them.
    pub config: Option<BTreeMap<String, String>>,
}

/// The body of `POST /topics`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CreateTopicRequest {
    /// The topic's name.
    pub name: String,
    /// The number of partitions. It defaults to the broker's setting.
    #[serde(default)]
    pub partitions: Option<i32>,
    /// The number of replicas. It defaults to the broker's setting.
    #[serde(default)]
    pub replication_factor: Option<i16>,
    /// The topic's settings.
    #[serde(default)]
    pub config: BTreeMap<String, String>,
}

/// The body of `PATCH /topics/{topic}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AlterTopicRequest {
    /// The new number of partitions. Only an embedded store supports this.
    #[serde(default)]
    pub partitions: Option<i32>,
    /// The settings to change.
    #[serde(default)]
    pub config: BTreeMap<String, String>,
}

/// The response to `GET /topics/{topic}/records`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TopicRecords {
    /// The raw records, in order within each partition.
    pub records: Vec<RecordView>,
    /// The offset at which to continue in each partition. Join them with commas to get `from` for the next request.
    pub next: Vec<i64>,
    /// The end offset of each partition at the start of the request.
    pub ends: Vec<i64>,
}

/// The body of `POST /topics/{topic}/records`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ProduceRequest {
    /// The records to append, in order.
    pub records: Vec<ProducedRecord>,
}

/// A record to append. Its key and value are strings, or `{"base64": "..."}` for other bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ProducedRecord {
    /// The key, which selects the partition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<RecordData>,
    /// The value. Null is a tombstone.
    #[serde(default)]
    pub value: Option<RecordData>,
}
