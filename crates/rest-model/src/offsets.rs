//! Defines the REST bodies for connector offsets and savepoints.
//!
//! Partitions and offsets are defined by the connector. They are kept as raw JSON so that numbers keep their exact
//! formatting, which matters because a source partition is part of a record key.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// The response to `GET /connectors/{name}/offsets`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConnectorOffsets {
    pub offsets: Vec<ConnectorOffset>,
}

/// The offset of a source partition, or the committed offset of a sink in a Kafka partition.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConnectorOffset {
    pub partition: Box<RawValue>,
    pub offset: Box<RawValue>,
}

/// The body of `PATCH /connectors/{name}/offsets`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AlterOffsetsRequest {
    /// The changes to make. The worker rejects a missing or empty list.
    pub offsets: Option<Vec<OffsetChange>>,
}

/// A new offset for one partition, in the format of [`ConnectorOffset`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct OffsetChange {
    pub partition: Option<Box<RawValue>>,
    /// The new offset, or `None` to remove the offset.
    pub offset: Option<Box<RawValue>>,
}

/// The response to an offset change with `?dryRun=true`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OffsetsPreview {
    pub offsets: Vec<PartitionPreview>,
}

/// How an offset change would affect one partition.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PartitionPreview {
    pub partition: Box<RawValue>,
    /// The current offset. For a running or paused sink, it is the task's position, which may not be committed yet.
    pub from: Option<Box<RawValue>>,
    /// The offset after the change.
    pub to: Option<Box<RawValue>>,
    /// The number of offsets that a sink would read again. Absent for sources, and if a task does not report its
    /// position.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_again: Option<u64>,
    /// The number of offsets that a sink would skip. Absent in the same cases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub left_out: Option<u64>,
}

/// The body of `POST /connectors/{name}/offsets/move`. Exactly one field must be set.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MoveOffsetsRequest {
    /// A position in a sink's topics: `earliest`, `latest` or a time in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
    /// New offsets. Partitions that are not listed are unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offsets: Option<Vec<OffsetChange>>,
    /// If `true`, all offsets are removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reset: Option<bool>,
    /// The savepoint to restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub savepoint: Option<String>,
    /// The records to skip. Each must be the next one that the sink would read from its partition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skip: Option<Vec<IsolatedRecord>>,
}

/// A record that makes a sink task fail, as its health names it after `POST /connectors/{name}/isolate-failure`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct IsolatedRecord {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
    /// The offset after the record before it. It is lower than `offset` if the offsets in between hold no records.
    pub position: i64,
    /// Where the task failed, such as `convert` or `put`. It selects the advice if the record cannot be skipped.
    #[serde(default)]
    pub phase: String,
}

/// The response to `POST /connectors/{name}/offsets/move`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MoveOffsetsResponse {
    pub offsets: Vec<PartitionPreview>,
    /// The savepoint that undoes the move. A dry run makes none.
    pub savepoint: Option<String>,
    /// The state that the connector was left in, or would be: `RUNNING`, `PAUSED` or `STOPPED`.
    pub state: String,
}

/// The body of `POST /connectors/{name}/savepoints`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CreateSavepointRequest {
    pub name: String,
}

/// The response to `GET /connectors/{name}/savepoints`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SavepointList {
    pub savepoints: Vec<SavepointSummary>,
}

/// A savepoint without its offsets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SavepointSummary {
    pub name: String,
    /// The creation time.
    pub saved_ms: i64,
}

/// A named snapshot of a connector's offsets.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SavepointInfo {
    pub name: String,
    /// The creation time.
    pub saved_ms: i64,
    /// A JSON array of [`ConnectorOffset`], exactly as stored.
    pub offsets: Box<RawValue>,
}
