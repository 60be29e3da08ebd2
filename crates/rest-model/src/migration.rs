//! Defines the REST bodies for moving to another Kafka cluster: the status of a MirrorMaker flow, the cut-over of its
//! consumer groups, and the comparison of a partition with its copy.

use serde::{Deserialize, Serialize};

/// The response to `GET /connectors/{name}/migration`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MigrationStatus {
    /// The alias of the source cluster.
    pub source: String,
    /// The alias of the target cluster.
    pub target: String,
    /// When the status was determined.
    pub time_ms: i64,
    pub topics: Vec<TopicMigration>,
    pub groups: Vec<GroupMigration>,
    /// What prevents a cut-over.
    pub problems: Vec<MigrationProblem>,
    /// What does not prevent a cut-over, but should be known before one.
    pub warnings: Vec<String>,
}

/// How far a topic is copied.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TopicMigration {
    pub topic: String,
    /// The name of the copy in the target cluster.
    pub remote_topic: String,
    pub partitions: i32,
    /// `complete`, `copying`, `suspended`, `incomplete` if records are missing in the copy, or `unknown`.
    pub state: String,
    /// The number of offsets at the ends of the partitions that have no copy yet, if that is known.
    pub uncopied: Option<u64>,
    /// Why a topic in the state `copying` does not catch up: its connector or task is `paused`, `stopped`, `failed`,
    /// `unassigned` or `unreachable`. It is omitted otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror_state: Option<String>,
}

impl TopicMigration {
    /// Returns whether the copy only lacks records that a running mirror would add.
    pub fn is_behind(&self) -> bool {
        self.state == "copying"
    }
}

/// Where a consumer group is in both clusters.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GroupMigration {
    pub group: String,
    /// `active` in the source cluster, `waiting` for a temporary problem, `blocked` by another one, `ready` for the
    /// cut-over, `committed` in the target cluster, or `ahead` of its translated offsets there.
    pub state: String,
    /// The maximum number of records that the group reads again because a translation is not exact.
    pub may_repeat: u64,
    pub offsets: Vec<GroupOffset>,
}

/// A group's offsets for one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GroupOffset {
    /// The topic in the source cluster.
    pub topic: String,
    pub partition: i32,
    /// The committed offset in the source cluster. It is null for an empty partition without one.
    pub source_offset: Option<i64>,
    /// The translation of the source offset at the time of the status, if there is one.
    pub target_offset: Option<i64>,
    /// The committed offset in the target cluster.
    pub committed_offset: Option<i64>,
    /// The last translation that the checkpoint connector has stored. It is what remains if the source is lost.
    pub checkpoint: Option<CheckpointView>,
}

/// A stored translation of a group's offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CheckpointView {
    pub source_offset: i64,
    pub target_offset: i64,
    /// When it was written. A checkpoint is written only if it has changed.
    pub time_ms: i64,
}

/// A reason why a cut-over is not safe.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MigrationProblem {
    /// `unavailable`, `undiscovered`, `copying`, `writing`, `active`, `searching`, `lost`, `retention`,
    /// `suspended`, `untranslatable`, `target`, `selection`, `unverified`, `uncompared` or `different`.
    pub kind: String,
    /// Whether waiting may solve it.
    pub temporary: bool,
    /// The source topic that it is about.
    pub topic: Option<String>,
    /// The group that it is about.
    pub group: Option<String>,
    /// The cause and the remedy.
    pub message: String,
}

impl MigrationProblem {
    /// The kind for a failed request to a cluster.
    pub const UNAVAILABLE: &str = "unavailable";
    /// The kind for a partition that the source connector may not know yet.
    pub const UNDISCOVERED: &str = "undiscovered";
    /// The kind for a connector that may have skipped records. Compare the partitions, and then allow skipped records.
    pub const UNCOMPARED: &str = "uncompared";
    /// The kind for a partition that differs from its copy.
    pub const DIFFERENT: &str = "different";
}

/// The body of `POST /connectors/{name}/migration/cutover`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct CutOverRequest {
    /// Moves only these groups, and checks only their topics. The default is the whole flow.
    pub groups: Vec<String>,
    /// The groups whose consumers have already run in the target cluster. They keep their offsets there.
    pub moved_groups: Vec<String>,
    /// The groups that count as stopped if their members cannot be listed.
    pub stopped_groups: Vec<String>,
    /// Accepts groups that also have offsets in topics which the flow does not copy.
    pub allow_other_topics: bool,
    /// Accepts that producers still write to the source cluster.
    pub allow_writes: bool,
    /// Accepts a shorter retention in the target cluster, and missing old records that no moving group has yet to read.
    pub accept_less_history: bool,
    /// Accepts that the connector may have skipped records, for example because a comparison has found none missing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_skipped_records: bool,
    /// How long to watch for writes and commits in the source cluster: 6000 by default, and at most 30000.
    pub quiet_ms: Option<u64>,
}

impl CutOverRequest {
    /// Longer than the interval at which consumers commit by default.
    pub const DEFAULT_QUIET_MS: u64 = 6000;
    /// Leaves time for the other checks within the timeout of a request.
    pub const QUIET_MS_MAX: u64 = 30_000;
}

/// The response to `POST /connectors/{name}/migration/cutover`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CutOverResponse {
    /// Whether there is no problem. Unless this is a dry run, the groups may then start in the target cluster.
    pub safe: bool,
    /// The groups whose offsets this request has changed.
    pub changed_groups: Vec<String>,
    pub status: MigrationStatus,
}

/// The body of `POST /connectors/{name}/migration/comparison`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ComparisonRequest {
    /// A number that the client chooses. Repeating a request continues its comparison.
    pub id: u64,
    /// The topic in the source cluster.
    pub topic: String,
    pub partition: i32,
    /// Counts missing records before the first one that has a copy as expired.
    #[serde(default)]
    pub accept_less_history: bool,
}

/// The response to `POST /connectors/{name}/migration/comparison`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ComparisonProgress {
    /// The number of the current pass over the partition, from 1. Equal partitions need only one.
    pub pass: u32,
    /// How much of that pass is done, from 0 to 100.
    pub percent: u32,
    /// Null until the comparison has ended.
    pub result: Option<PartitionComparison>,
}

/// How a partition differs from its copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PartitionComparison {
    /// The topic in the source cluster.
    pub topic: String,
    pub partition: i32,
    /// The number of source records that were compared.
    pub records: u64,
    /// Source records without a copy.
    pub missing: u64,
    /// Records in the target that are no copies.
    pub extra: u64,
    /// Copies whose key, content or timestamp differs.
    pub changed: u64,
    /// Further copies of records that were sent more than once. They are no difference.
    pub repeated: u64,
    /// Records that compaction has removed on one side only. They are no difference.
    pub compacted: u64,
    /// Old records that one side no longer has, as far as they were read. They are no difference.
    pub expired: u64,
    /// The source offset of the first missing record.
    pub first_missing: Option<i64>,
    /// The target offset of the first extra record.
    pub first_extra: Option<i64>,
    /// The source offset of the first changed record.
    pub first_changed: Option<i64>,
    /// Whether there were so many differences that only a part of them was counted.
    pub partial: bool,
}

impl PartitionComparison {
    pub fn differences(&self) -> u64 {
        self.missing + self.extra + self.changed
    }
}
