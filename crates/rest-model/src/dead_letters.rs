//! Defines the REST bodies for dead letters and their replay. A dead letter is the copy of a bad record in a
//! connector's dead letter queue.

use serde::{Deserialize, Deserializer, Serialize};

use crate::{HeaderView, RecordData};

/// The response to `GET /connectors/{name}/dead-letters`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeadLetterSummary {
    /// The connector's name.
    pub connector: String,
    /// The queue's topic.
    pub topic: String,
    /// The number of the connector's records in the queue.
    pub records: u64,
    /// How many of them have not been replayed yet.
    pub not_replayed: u64,
    /// How many of those a replay has left out, because it selected only later ones.
    #[serde(default)]
    pub left_out: u64,
    /// The latest timestamp of a record. A sink's dead letter has the timestamp of the original record.
    pub newest: Option<i64>,
    /// Whether the queue was too long to be read in full. The totals are then extrapolated from its newest records, and
    /// the causes count only those.
    pub estimated: bool,
    /// The causes, starting with the one that has the most records left to replay.
    pub causes: Vec<DeadLetterCause>,
    /// The current or most recent replay.
    pub replay: Option<ReplayStatus>,
}

/// Dead letters that failed in the same way. Records without context headers form a cause without any details.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeadLetterCause {
    /// The stage that failed, such as `VALUE_CONVERTER`.
    pub stage: Option<String>,
    /// The class of the plugin that failed.
    pub class: Option<String>,
    /// The class of the exception.
    pub exception: Option<String>,
    /// The error message of one of the records. It may quote the record, so it requires the `records` grant.
    pub message: Option<String>,
    /// The number of records.
    pub records: u64,
    /// How many of them have not been replayed yet.
    pub not_replayed: u64,
    /// The earliest timestamp among them.
    pub oldest: Option<i64>,
    /// The latest timestamp among them.
    pub newest: Option<i64>,
}

/// The response to `GET /connectors/{name}/dead-letters/records`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeadLetterPage {
    /// The records. A page can be short or empty although more records follow.
    pub records: Vec<DeadLetter>,
    /// The `cursor` of the next page, or null at the end of the queue.
    pub next: Option<String>,
}

/// A dead letter and the reason why it failed. With its content, it is also a valid raw record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeadLetter {
    /// The queue's topic.
    pub topic: String,
    /// The partition of the queue.
    pub partition: i32,
    /// The offset in the queue.
    pub offset: i64,
    /// The record's timestamp.
    pub timestamp: Option<i64>,
    /// The original position of a sink record.
    pub original: Option<TopicPosition>,
    /// The original position of a source record. It requires the `records` grant.
    pub source: Option<SourcePosition>,
    /// The connector that rejected the record.
    pub connector: Option<String>,
    /// The number of the task that rejected the record.
    pub task: Option<String>,
    /// The stage that failed, such as `VALUE_CONVERTER`.
    pub stage: Option<String>,
    /// The class of the plugin that failed.
    pub class: Option<String>,
    /// The class of the exception.
    pub exception: Option<String>,
    /// The error message. It requires the `records` grant.
    pub message: Option<String>,
    /// The error with its causes. It requires the `records` grant.
    pub trace: Option<String>,
    /// Whether a replay has delivered this record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replayed: Option<bool>,
    /// Set if a replay has left this record out, and it has not been replayed since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub left_out: bool,
    /// The key, if the content was requested.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub key: Option<Option<RecordData>>,
    /// The value, if the content was requested.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub value: Option<Option<RecordData>>,
    /// The record's original headers, if the content was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub headers: Option<Vec<HeaderView>>,
    /// Set if the content is present. It is in the form of a raw record.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub raw: bool,
}

/// Distinguishes a field that is null from one that is absent.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Option<RecordData>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

/// A position in a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TopicPosition {
    /// The topic's name.
    pub topic: String,
    /// The partition number.
    pub partition: i32,
    /// The record's offset.
    pub offset: i64,
}

/// Where a source read a record, and where it was going to write it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SourcePosition {
    /// The source partition, as JSON text.
    pub partition: String,
    /// The source offset after the record, as JSON text.
    pub offset: String,
    /// The topic that the record was meant for.
    pub topic: String,
}

/// The body of `POST /connectors/{name}/dead-letters/replay`. By default, all records that have not been replayed yet
/// are selected.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReplayRequest {
    /// Start at this offset in each partition of the queue, even if the records have been replayed before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<i64>,
    /// Skip the records with an earlier timestamp.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<i64>,
    /// Select only the records that earlier replays have left out. It excludes `from`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub left_out: bool,
    /// The original topic of records that have no context headers. It defaults to the connector's topic, if the
    /// connector lists only one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
}

/// The response to `POST /connectors/{name}/dead-letters/replay`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReplayResponse {
    /// The queue's topic.
    pub topic: String,
    /// The number of selected records.
    pub records: u64,
    /// The number of records that have not been replayed yet and are not selected. They are left for a later replay.
    pub left_out: u64,
    /// Whether the queue was too long to be read in full, so that the numbers are extrapolated.
    pub estimated: bool,
    /// The replay that was started. It is null in a dry run, and if there is nothing to do.
    pub replay: Option<ReplayStatus>,
}

/// The progress of a replay, and the response to `GET` and `DELETE /connectors/{name}/dead-letters/replay`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReplayStatus {
    /// Distinguishes this replay from the connector's other replays.
    pub id: String,
    /// The state of the replay.
    pub state: ReplayState,
    /// Why the replay is waiting or has failed.
    pub reason: Option<String>,
    /// The worker that last ran the replay.
    pub worker_id: Option<String>,
    /// The time of the request.
    pub requested_ms: i64,
    /// The time at which the progress was last stored.
    pub updated_ms: Option<i64>,
    /// The number of records that were selected at the time of the request.
    pub records: u64,
    /// The number of records that the sink has accepted and made durable, or that a transformation has filtered out.
    pub written: u64,
    /// The number of records that failed again and were appended to the queue.
    pub rejected: u64,
    /// The number of records that were passed over because they are copies of an earlier one.
    pub duplicates: u64,
}

/// The state of a replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum ReplayState {
    /// The replay starts or continues once task 0 of the connector is running.
    Waiting,
    /// Records are being replayed.
    Running,
    /// Every selected record was written or rejected again.
    Completed,
    /// The replay ended with an error. The next one resumes after the records that were written.
    Failed,
    /// The replay was cancelled, or the connector was stopped. The next one resumes after the records that were written.
    Cancelled,
}

impl ReplayState {
    /// Returns whether the replay has ended.
    pub fn is_final(self) -> bool {
        !matches!(self, ReplayState::Waiting | ReplayState::Running)
    }
}
