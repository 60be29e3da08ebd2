//! Encodes and decodes the records of the status topic. The format is Kafka Connect's (`KafkaStatusBackingStore`), with
//! additional fields that Java ignores.
//!
//! A unit's last status doubles as its ownership record.

use bytes::Bytes;

use super::failure_records::{Diagnosis, FailureStatus, text};
use super::records::{
    FORMAT_VERSION, NO_RECORD_OFFSET, Reason, RecordError, count_field, int_field, optional_int, optional_string,
    parse_value, split_task, string_field, to_bytes,
};
use connect_backend::ProducerRecord;
use connect_cluster::{Incarnation, NO_SET, OwnershipFields, WorkerId};
use connect_json::{Json, Object};

const TASK: &str = "status-task-";
const CONNECTOR: &str = "status-connector-";
const TOPIC: &str = "status-topic-";
const CONNECTOR_SEPARATOR: &str = ":connector-";

/// Identifies a unit: a connector or a task. Assignments, claims and statuses are all per unit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum UnitId {
    Connector(String),
    /// Connector name and task number.
    Task(String, u32),
}

impl UnitId {
    /// Returns the name of the connector that the unit belongs to.
    pub fn connector(&self) -> &str {
        match self {
            UnitId::Connector(name) | UnitId::Task(name, _) => name,
        }
    }

    /// Returns the key of the unit's status record.
    pub fn key(&self) -> Bytes {
        Bytes::from(match self {
            UnitId::Connector(name) => format!("{CONNECTOR}{name}"),
            UnitId::Task(name, task) => format!("{TASK}{name}-{task}"),
        })
    }
}

/// Formats a connector as `orders` and a task as `orders-3`.
impl std::fmt::Display for UnitId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            UnitId::Connector(name) => f.write_str(name),
            UnitId::Task(name, task) => write!(f, "{name}-{task}"),
        }
    }
}

/// The state of a unit (Java: `AbstractStatus.State`). Java's DESTROYED has no variant, because it is stored as a
/// tombstone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum UnitState {
    /// Not running on any worker.
    Unassigned,
    Running,
    Paused,
    /// Failed, and stays failed until it is restarted.
    Failed,
    /// About to be restarted.
    Restarting,
    /// Connectors only: stopped, without tasks.
    Stopped,
}

impl UnitState {
    /// Returns the name used in the topic and in REST responses.
    pub fn as_str(self) -> &'static str {
        match self {
            UnitState::Unassigned => "UNASSIGNED",
            UnitState::Running => "RUNNING",
            UnitState::Paused => "PAUSED",
            UnitState::Failed => "FAILED",
            UnitState::Restarting => "RESTARTING",
            UnitState::Stopped => "STOPPED",
        }
    }

    fn parse(name: &str) -> Result<UnitState, Reason> {
        use UnitState::{Failed, Paused, Restarting, Running, Stopped, Unassigned};
        let known = [Unassigned, Running, Paused, Failed, Restarting, Stopped];
        known.into_iter().find(|state| state.as_str() == name).ok_or_else(|| format!("unknown unit state {name:?}"))
    }
}

/// The status of a unit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatusRecord {
    pub state: UnitState,
    /// The error trace, if the unit failed.
    pub trace: Option<String>,
    /// The same failure as data. Java workers and versions before 0.4.0 write only the trace.
    pub failure: Option<Box<FailureStatus>>,
    /// The `host:port` of the worker that wrote the record.
    pub worker_id: String,
    /// The generation of the Java worker group. connect-node writes 0, so that its records never outrank a Java
    /// worker's after a rollback.
    pub generation: i64,
    /// The plugin version, if known.
    pub version: Option<String>,
    /// The fields that make a unit's last status its ownership record. `None` in records written by Java.
    pub ownership: Option<OwnershipFields>,
    /// The restart policy's decision, if the unit failed recently and its connector has a policy. Boxed because it is
    /// rarely set.
    pub restart: Option<Box<RestartStatus>>,
    /// The reason why the unit is making no progress, if it is stalled. Boxed because it is rarely set.
    pub stall: Option<Box<StallStatus>>,
    /// The records that this run of a task has skipped, if any.
    pub skipped: Option<Box<SkippedStatus>>,
    /// Whether the plugin is built in or loaded from a jar. Set only on workers that support both.
    pub runtime: Option<Box<str>>,
}

/// The records that a task has skipped under `errors.tolerance=all`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SkippedStatus {
    pub count: i64,
    /// The time of the latest skip, in milliseconds since the Unix epoch.
    pub last_ms: i64,
    /// The topic that received the skipped records, if there is one.
    pub dead_letter_topic: Option<String>,
}

/// Describes why a unit is making no progress. Written only when the stall starts, changes or ends; readers compute its
/// duration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StallStatus {
    /// The start of the stall, in milliseconds since the Unix epoch.
    pub since_ms: i64,
    /// A clause to which a duration can be appended, such as "put() has not returned".
    pub cause: String,
    /// Additional detail, such as the last error.
    pub detail: Option<String>,
    /// The cause as a stable name, such as `retries`. Versions before 0.4.0 write none.
    pub kind: Option<String>,
    /// The callback that hangs or keeps failing.
    pub phase: Option<String>,
    pub diagnosis: Diagnosis,
}

/// The decision of `restart.policy` for a failed unit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestartStatus {
    /// The unit has failed too often and will not be restarted automatically.
    pub breaker_open: bool,
    /// The number of the latest failure within the restart policy's time window, starting at 1.
    pub attempt: u32,
    /// The time of the latest failure, in milliseconds since the Unix epoch. If the breaker is open, it opened at this
    /// time.
    pub since_ms: i64,
    /// The time of the next restart, in milliseconds since the Unix epoch, or `None` if no restart is scheduled.
    pub next_at_ms: Option<i64>,
    /// A one-sentence explanation.
    pub reason: String,
}

/// The name of the open breaker state in the topic and in REST responses.
const BREAKER_OPEN: &str = "open";

impl RestartStatus {
    /// Returns the breaker state as it appears in the topic and in REST responses.
    pub fn breaker(&self) -> &'static str {
        if self.breaker_open { BREAKER_OPEN } else { "closed" }
    }
}

impl StatusRecord {
    /// Returns a placeholder for a unit that has no readable status.
    pub(super) fn unknown() -> StatusRecord {
        StatusRecord {
            state: UnitState::Unassigned,
            trace: None,
            worker_id: String::new(),
            generation: 0,
            version: None,
            ownership: None,
            restart: None,
            stall: None,
            failure: None,
            skipped: None,
            runtime: None,
        }
    }
}

/// The value of `status-topic-TOPIC:connector-NAME`, which records that a connector used a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicUse {
    /// The task that first used the topic.
    pub task: u32,
    /// The time of first use, in milliseconds since the Unix epoch.
    pub discovered_at: i64,
    /// The config topic offset at which the task's configuration was committed. It is used to detect records from a
    /// deleted connector with the same name. Absent in Java's records.
    pub task_set: Option<i64>,
}

/// A status topic record. A `None` value is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StatusTopicRecord {
    /// `status-connector-NAME` or `status-task-NAME-N`.
    Status(UnitId, Option<StatusRecord>),
    /// `status-topic-TOPIC:connector-NAME`.
    TopicUse {
        topic: String,
        connector: String,
        /// The first use of the topic. A tombstone removes the topic from the connector's list.
        value: Option<TopicUse>,
    },
}

impl StatusTopicRecord {
    /// Decodes a record. Returns an error for any record that Java would discard.
    pub fn decode(offset: i64, key: Option<&Bytes>, value: Option<&Bytes>) -> Result<StatusTopicRecord, RecordError> {
        let key = String::from_utf8_lossy(key.map_or(&[], |key| &key[..]));
        Self::decode_parts(&key, value).map_err(|reason| RecordError { key: key.into_owned(), offset, reason })
    }

    /// Returns the unit that a record key refers to.
    pub fn unit_from_key(key: Option<&Bytes>) -> Option<UnitId> {
        match Self::decode(NO_RECORD_OFFSET, key, None) {
            Ok(StatusTopicRecord::Status(unit, _)) => Some(unit),
            _ => None,
        }
    }

    fn decode_parts(key: &str, value: Option<&Bytes>) -> Result<StatusTopicRecord, Reason> {
        let status = || parse_value(value)?.map(|value| decode_status(&value)).transpose();
        if let Some(name) = key.strip_prefix(CONNECTOR) {
            Ok(StatusTopicRecord::Status(UnitId::Connector(name.to_owned()), status()?))
        } else if let Some(rest) = key.strip_prefix(TASK) {
            let (name, task) = split_task(rest)?;
            Ok(StatusTopicRecord::Status(UnitId::Task(name, task), status()?))
        } else if let Some(rest) = key.strip_prefix(TOPIC) {
            // A topic name cannot contain a colon.
            let (topic, connector) = rest
                .find(':')
                .and_then(|colon| Some((&rest[..colon], rest[colon..].strip_prefix(CONNECTOR_SEPARATOR)?)))
                .ok_or_else(|| format!("the key must have the form {TOPIC}TOPIC{CONNECTOR_SEPARATOR}NAME"))?;
            let value = parse_value(value)?.map(|value| decode_topic_use(&value)).transpose()?;
            Ok(StatusTopicRecord::TopicUse { topic: topic.to_owned(), connector: connector.to_owned(), value })
        } else {
            Err("the key does not match any known record type".to_owned())
        }
    }

    pub fn key(&self) -> Bytes {
        match self {
            StatusTopicRecord::Status(unit, _) => unit.key(),
            StatusTopicRecord::TopicUse { topic, connector, .. } => {
                Bytes::from(format!("{TOPIC}{topic}{CONNECTOR_SEPARATOR}{connector}"))
            }
        }
    }

    /// Encodes the value, or returns `None` for a tombstone.
    pub fn value(&self) -> Option<Bytes> {
        let value = match self {
            StatusTopicRecord::Status(_, status) => status_value(status.as_ref()?),
            StatusTopicRecord::TopicUse { topic, connector, value } => {
                topic_use_value(topic, connector, value.as_ref()?)
            }
        };
        Some(to_bytes(value))
    }

    pub fn encode(&self, topic: &str) -> ProducerRecord {
        ProducerRecord::keyed(topic, self.key(), self.value())
    }
}

fn decode_status(value: &Object) -> Result<StatusRecord, Reason> {
    let ownership = decode_ownership(value)?;
    let state = match (UnitState::parse(&string_field(value, "state")?), ownership) {
        // A newer version may add states. The ownership fields must still be honoured, because a worker that ignored
        // the claim could run a unit that is already running elsewhere.
        (Err(_), Some(_)) => UnitState::Unassigned,
        (state, _) => state?,
    };
    Ok(StatusRecord {
        state,
        trace: optional_string(value, "trace")?,
        failure: FailureStatus::decode(value),
        worker_id: optional_string(value, "worker_id")?.unwrap_or_default(),
        generation: int_field(value, "generation")?,
        version: optional_string(value, "version")?,
        ownership,
        restart: decode_restart(value),
        stall: decode_stall(value),
        skipped: decode_skipped(value),
        runtime: value.get("runtime").and_then(Json::as_str).map(Box::from),
    })
}

/// Decodes the `restart` field, which is only informational. A malformed value is treated as absent, so that the
/// ownership fields still apply.
fn decode_restart(value: &Object) -> Option<Box<RestartStatus>> {
    let restart = value.get("restart")?.as_object()?;
    Some(Box::new(RestartStatus {
        breaker_open: restart.get("breaker")?.as_str()? == BREAKER_OPEN,
        attempt: count_field(restart, "attempt").ok()?,
        since_ms: int_field(restart, "since_ms").ok()?,
        next_at_ms: optional_int(restart, "next_at_ms").ok()?,
        reason: string_field(restart, "reason").ok()?,
    }))
}

/// A malformed value is treated as absent, as in [`decode_restart`].
fn decode_stall(value: &Object) -> Option<Box<StallStatus>> {
    let stall = value.get("stall")?.as_object()?;
    Some(Box::new(StallStatus {
        since_ms: int_field(stall, "since_ms").ok()?,
        cause: string_field(stall, "cause").ok()?,
        detail: optional_string(stall, "detail").ok()?,
        kind: text(stall, "kind"),
        phase: text(stall, "phase"),
        diagnosis: Diagnosis::decode(stall),
    }))
}

/// A malformed value is treated as absent, as in [`decode_restart`].
fn decode_skipped(value: &Object) -> Option<Box<SkippedStatus>> {
    let skipped = value.get("skipped")?.as_object()?;
    Some(Box::new(SkippedStatus {
        count: int_field(skipped, "count").ok()?,
        last_ms: int_field(skipped, "last_ms").ok()?,
        dead_letter_topic: optional_string(skipped, "dead_letter_topic").ok()?,
    }))
}

fn skipped_value(skipped: &SkippedStatus) -> Object {
    Object::new()
        .with("count", skipped.count)
        .with("last_ms", skipped.last_ms)
        .with("dead_letter_topic", skipped.dead_letter_topic.clone())
}

fn stall_value(stall: &StallStatus) -> Object {
    let mut value = Object::new()
        .with("since_ms", stall.since_ms)
        .with("cause", stall.cause.as_str())
        .with("detail", stall.detail.clone());

    if let Some(kind) = &stall.kind {
        value = value.with("kind", kind.as_str()).with("phase", stall.phase.clone());
    }

    stall.diagnosis.add_to(value)
}

fn restart_value(restart: &RestartStatus) -> Object {
    Object::new()
        .with("breaker", restart.breaker())
        .with("attempt", i64::from(restart.attempt))
        .with("since_ms", restart.since_ms)
        .with("next_at_ms", restart.next_at_ms)
        .with("reason", restart.reason.as_str())
}

/// Decodes the ownership fields, or returns `None` if there are none. Malformed fields are an error. The store then
/// treats the record as unreadable: it claims nothing, but still replaces the previous record.
fn decode_ownership(value: &Object) -> Result<Option<OwnershipFields>, Reason> {
    let Some(incarnation) = optional_int(value, "incarnation")? else { return Ok(None) };
    let claim = int_field(value, "claim")?;
    Ok(Some(OwnershipFields {
        incarnation: Incarnation(incarnation),
        claim: u64::try_from(claim).map_err(|_| format!("field \"claim\" must not be negative, but is {claim}"))?,
        held: match value.get("held") {
            Some(Json::Boolean(held)) => *held,
            _ => return Err("field \"held\" must be true or false".to_owned()),
        },
        config_offset: int_field(value, "at")?,
        task_set: optional_int(value, "set")?.unwrap_or(NO_SET),
        worker: WorkerId::from(&*optional_string(value, "worker_id")?.unwrap_or_default()).digest(),
        // A malformed value is ignored, because `home` is only a hint about the worker to which the unit should move
        // back.
        home_worker: value
            .get("home")
            .and_then(Json::as_str)
            .and_then(|home_worker| u64::from_str_radix(home_worker, 16).ok()),
    }))
}

fn with_ownership(value: Object, ownership: &OwnershipFields) -> Object {
    let value = value
        .with("v", FORMAT_VERSION)
        .with("incarnation", ownership.incarnation.0)
        // One process counts its own claims, so the number never reaches 2^63.
        .with("claim", i64::try_from(ownership.claim).unwrap_or(i64::MAX))
        .with("held", ownership.held)
        .with("at", ownership.config_offset)
        .with("set", ownership.task_set);
    match ownership.home_worker {
        None => value,
        // Written as a string because it does not fit in a signed 64-bit integer.
        Some(home_worker) => value.with("home", format!("{home_worker:016x}")),
    }
}

fn status_value(status: &StatusRecord) -> Object {
    let value = Object::new()
        .with("state", status.state.as_str())
        .with("trace", status.trace.clone())
        .with("worker_id", status.worker_id.as_str())
        .with("generation", status.generation)
        .with("version", status.version.clone());
    let mut value = match &status.ownership {
        None => value,
        Some(ownership) => with_ownership(value, ownership),
    };
    if let Some(failure) = &status.failure {
        value = value.with("failure", failure.encode());
    }
    if let Some(restart) = &status.restart {
        value = value.with("restart", restart_value(restart));
    }
    if let Some(stall) = &status.stall {
        value = value.with("stall", stall_value(stall));
    }
    if let Some(skipped) = &status.skipped {
        value = value.with("skipped", skipped_value(skipped));
    }
    if let Some(runtime) = &status.runtime {
        value = value.with("runtime", &**runtime);
    }
    value
}

fn decode_topic_use(value: &Object) -> Result<TopicUse, Reason> {
    let Some(Json::Object(topic)) = value.get("topic") else {
        return Err("field \"topic\" should be an object".to_owned());
    };
    Ok(TopicUse {
        task: count_field(topic, "task")?,
        discovered_at: int_field(topic, "discoverTimestamp")?,
        task_set: optional_int(topic, "set").unwrap_or_default(),
    })
}

fn topic_use_value(topic: &str, connector: &str, value: &TopicUse) -> Object {
    let fields = Object::new()
        .with("name", topic)
        .with("connector", connector)
        .with("task", i64::from(value.task))
        .with("discoverTimestamp", value.discovered_at);
    let fields = match value.task_set {
        None => fields,
        Some(task_set) => fields.with("v", FORMAT_VERSION).with("set", task_set),
    };
    Object::new().with("topic", fields)
}
