//! Defines the heads of frames. The documentation of a message names its body, if it has one.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;

use connect_api::sink::Offsets;
use connect_api::{ConnectError, ErrorKind, Props, Remedy, Severity, TestOutcome, TopicPartition};
use serde::{Deserialize, Serialize};

use super::{Setting, SettingResult};

/// A message from the worker. It is either a request, which gets exactly one response, or a notice.
///
/// This type has no `Debug`, because settings contain secrets.
#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum ToProgram {
    Hello {
        protocol: u32,
        callback_timeout_ms: Option<u64>,
    },
    Describe,
    Validate(Instance),
    /// With a batch of sink records.
    TestConnection {
        plugin: Instance,
        topics: Vec<String>,
        has_offsets: Option<bool>,
    },
    /// With an array of alternating source partitions and offsets.
    AlterSourceOffsets(Instance),
    AlterSinkOffsets {
        plugin: Instance,
        offsets: Vec<(Partition, Option<i64>)>,
    },
    StartConnector(Instance),
    TaskConfigs {
        tasks_max: usize,
    },
    StartSource {
        plugin: Instance,
        defines_transactions: bool,
        /// Whether the worker reads [`Polled::failed`].
        #[serde(default)]
        accepts_failed: bool,
    },
    Poll,
    Drain,
    /// With a batch of source records.
    CommitRecords {
        positions: Vec<Option<(i32, i64)>>,
    },
    Commit,
    StartSink {
        plugin: Instance,
        /// `None` if the task cannot report errant records.
        tolerates_errors: Option<bool>,
    },
    Open {
        partitions: Vec<Partition>,
        /// In hexadecimal.
        topic_ids: BTreeMap<String, String>,
    },
    /// With a batch of sink records.
    Put,
    PreCommit {
        offsets: Vec<(Partition, i64)>,
    },
    PublishBuffered,
    Close {
        partitions: Vec<Partition>,
    },
    StartTransformation(Instance),
    /// With a batch of records.
    Transform,
    Stop,

    // The notices.
    LogLevel {
        level: String,
    },
    CancelPoll,
    /// With an array of source offsets, unless there is an error.
    StoredOffsets {
        id: u64,
        error: Option<ErrorReport>,
    },
    Acknowledged {
        /// The sequence number of each record, with its partition and offset in Kafka.
        stored: Vec<(u64, i32, i64)>,
        left_out: Vec<u64>,
    },
}

/// A plugin and its settings.
#[derive(Serialize, Deserialize)]
pub struct Instance {
    pub class: String,
    pub settings: Props,
}

/// A message from a program.
#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum FromProgram {
    Ok,
    Error(ErrorReport),
    Hello {
        protocol: u32,
    },
    Plugins {
        plugins: Vec<PluginDescription>,
    },
    Validation(Validation),
    Findings {
        findings: Vec<Finding>,
    },
    Altered {
        handled: bool,
    },
    TaskConfigs {
        configs: Vec<Props>,
    },
    SourceStarted {
        #[serde(default)]
        wants_commit_records: bool,
        #[serde(default)]
        wants_acknowledgements: bool,
        allows_poll_ahead: Option<bool>,
    },
    /// With a batch of source records, or no body if there are none.
    Records(Polled),
    Offsets {
        offsets: Vec<(Partition, i64)>,
    },
    /// With a batch of the records that were neither dropped nor failed.
    Transformed {
        #[serde(default)]
        dropped: Vec<usize>,
        #[serde(default)]
        failed: Vec<(usize, ErrorReport)>,
    },

    // The events.
    Health(Health),
    CaughtUp {
        next_check_ms: u64,
    },
    /// With an array of source partitions.
    ReadOffsets {
        id: u64,
    },
    Changed,
    /// With an array of a source partition and its offset.
    Reached,
    Reconfigure,
    Failed(ErrorReport),
    MissingInput {
        description: Option<String>,
    },
    SinkRequests(SinkRequests),
    ErrantRecord {
        partition: Partition,
        offset: i64,
        error: ErrorReport,
    },
}

/// A topic and the number of a partition.
#[derive(Serialize, Deserialize)]
pub struct Partition(String, i32);

impl From<&TopicPartition> for Partition {
    fn from(partition: &TopicPartition) -> Self {
        Partition(partition.topic.to_string(), partition.partition)
    }
}

impl From<Partition> for TopicPartition {
    fn from(Partition(topic, partition): Partition) -> Self {
        TopicPartition::new(topic, partition)
    }
}

pub fn to_partitions(partitions: &[TopicPartition]) -> Vec<Partition> {
    partitions.iter().map(Partition::from).collect()
}

pub fn from_partitions(partitions: Vec<Partition>) -> Vec<TopicPartition> {
    partitions.into_iter().map(TopicPartition::from).collect()
}

pub fn to_offsets<T: Copy>(offsets: &BTreeMap<TopicPartition, T>) -> Vec<(Partition, T)> {
    offsets.iter().map(|(partition, offset)| (partition.into(), *offset)).collect()
}

pub fn from_offsets<T>(offsets: Vec<(Partition, T)>) -> BTreeMap<TopicPartition, T> {
    offsets.into_iter().map(|(partition, offset)| (partition.into(), offset)).collect()
}

#[derive(Serialize, Deserialize)]
pub struct PluginDescription {
    pub kind: Kind,
    pub class: String,
    pub task_class: Option<String>,
    pub version: Option<String>,
    pub settings: Vec<Setting>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    Source,
    Sink,
    Transformation,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Validation {
    pub settings: Vec<SettingResult>,
    /// `None` if the connector does not say.
    pub exactly_once: Option<bool>,
    pub defines_transactions: bool,
}

#[derive(Serialize, Deserialize)]
pub struct Finding {
    pub subject: String,
    #[serde(with = "TestOutcomeNames")]
    pub outcome: TestOutcome,
    pub message: String,
    pub setting: Option<String>,
    #[serde(default)]
    pub remedy: String,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "TestOutcome", rename_all = "snake_case")]
enum TestOutcomeNames {
    Passed,
    Skipped,
    Warning,
    Failed,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Polled {
    pub next_poll_ms: u64,
    pub missing_input: Option<String>,
    /// The number of records before each commit and each abort of a transaction.
    pub commits: Vec<usize>,
    pub aborts: Vec<usize>,
    /// The records of the batch that must not be sent, by index.
    pub failed: Vec<(usize, ErrorReport)>,
}

/// Everything that a plugin reports about its health, except that it has caught up.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    pub conditions: BTreeMap<String, ConditionReport>,
    /// What the oldest wait is for, and a number that distinguishes it from earlier waits.
    pub waiting_for: Option<(String, u64)>,
    pub backlog: Option<BacklogReport>,
    pub input_setting: Option<String>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct ConditionReport {
    #[serde(with = "SeverityNames")]
    pub severity: Severity,
    pub message: String,
    pub setting: Option<String>,
    pub remedy: Option<String>,
    pub progress: Option<(u64, u64)>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Severity", rename_all = "snake_case")]
enum SeverityNames {
    Info,
    Warning,
    Blocked,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct BacklogReport {
    pub records: Option<u64>,
    pub bytes: Option<u64>,
    pub oldest_ms: Option<u64>,
    pub retained_bytes: Option<u64>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SinkRequests {
    pub rewinds: Vec<(Partition, i64)>,
    pub timeout_ms: Option<u64>,
    pub commit: bool,
    pub pause: Vec<Partition>,
    pub resume: Vec<Partition>,
}

impl SinkRequests {
    /// Returns `None` if the task has requested nothing.
    pub fn of(requests: connect_api::sink::SinkRequests) -> Option<Self> {
        let connect_api::sink::SinkRequests { rewinds, timeout, commit, pause, resume } = requests;
        let is_empty = Offsets::is_empty(&rewinds) && timeout.is_none() && pause.is_empty() && resume.is_empty();

        (commit || !is_empty).then(|| SinkRequests {
            rewinds: to_offsets(&rewinds),
            timeout_ms: timeout.map(to_millis),
            commit,
            pause: to_partitions(&pause),
            resume: to_partitions(&resume),
        })
    }
}

/// Rounds up, so that a short wait does not become a busy loop.
pub fn to_millis(duration: std::time::Duration) -> u64 {
    duration.as_micros().div_ceil(1000).try_into().unwrap_or(u64::MAX)
}

#[derive(Serialize, Deserialize)]
pub struct ErrorReport {
    #[serde(with = "ErrorKindNames")]
    kind: ErrorKind,
    message: String,
    /// The causes, or a stack trace.
    trace: Option<String>,
    /// Whether the cause is outside the record, such as the network, so that the record must not be skipped.
    #[serde(default)]
    external: bool,
    remedy: Option<String>,
    setting: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "ErrorKind", rename_all = "snake_case")]
enum ErrorKindNames {
    Retriable,
    Config,
    Data,
    Fatal,
}

impl From<&ConnectError> for ErrorReport {
    fn from(error: &ConnectError) -> Self {
        let causes = || std::iter::successors(error.source(), |cause| (*cause).source());
        let trace: Vec<String> = causes().map(ToString::to_string).collect();
        let errors = || std::iter::once(error).chain(causes().filter_map(|cause| cause.downcast_ref()));

        ErrorReport {
            kind: error.kind(),
            message: error.message().to_owned(),
            trace: (!trace.is_empty()).then(|| trace.join("\nCaused by: ")),
            external: causes().any(is_external),
            remedy: errors().find_map(ConnectError::remedy).map(|remedy| remedy.name().to_owned()),
            setting: errors().find_map(ConnectError::setting).map(str::to_owned),
        }
    }
}

fn is_external(cause: &(dyn Error + 'static)) -> bool {
    use io::ErrorKind::{InvalidData, InvalidInput, NotFound, Other, UnexpectedEof};
    let may_be_about_record = |kind| matches!(kind, InvalidData | InvalidInput | NotFound | Other | UnexpectedEof);

    cause.downcast_ref().is_some_and(ConnectError::is_retriable)
        || cause.downcast_ref::<io::Error>().is_some_and(|error| !may_be_about_record(error.kind()))
}

impl From<ErrorReport> for ConnectError {
    fn from(ErrorReport { kind, message, trace, external, remedy, setting }: ErrorReport) -> Self {
        let remedy = remedy.as_deref().and_then(Remedy::from_name);
        let error = ConnectError::new(kind, message);

        let error = match setting {
            Some(setting) => error.with_setting(setting).with_remedy(remedy.unwrap_or(Remedy::EditConfig)),
            None => error.with_remedy(remedy.unwrap_or(Remedy::Guess)),
        };

        match (trace, external) {
            (trace, true) => error.caused_by(external_cause(trace.unwrap_or_else(|| "an external failure".to_owned()))),
            (Some(trace), false) => error.caused_by(trace),
            (None, false) => error,
        }
    }
}

/// Returns a cause for which the worker does not blame the record.
pub fn external_cause(description: String) -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, description)
}
