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
    /// The current offset.
    pub from: Option<Box<RawValue>>,
    /// The offset after the change.
    pub to: Option<Box<RawValue>>,
    /// The number of offsets that a sink would read again. Absent for sources.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_again: Option<u64>,
    /// The number of offsets that a sink would skip. Absent for sources.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub left_out: Option<u64>,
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
