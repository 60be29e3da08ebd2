//! Encodes and decodes the records of the config topic. Kafka Connect's own record types (`KafkaConfigBackingStore`)
//! are byte-for-byte compatible with Java. connect-node adds `worker-<id>` for cluster membership, `turn-<id>` for the
//! queue of workers that wait for the write lock (the transactional id that all workers share), and `placement` for
//! drains and pins.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::placement::{PlacementRecord, decode_profile, profile_value};
use super::records::{
    FORMAT_VERSION, RawConfig, Reason, RecordError, count_field, int_field, optional_int, optional_string, parse_value,
    properties, properties_value, split_task, string_field, to_bytes,
};
use connect_backend::{Header, ProducerRecord};
use connect_cluster::{Incarnation, MemberState, Nonce, WorkerProfile};
use connect_json::{Json, Object};

const TARGET_STATE: &str = "target-state-";
const CONNECTOR: &str = "connector-";
pub(super) const TASK: &str = "task-";
const COMMIT: &str = "commit-";
const RESTART: &str = "restart-connector-";
pub(super) const TASK_COUNT: &str = "tasks-fencing-";
const SESSION_KEY: &str = "session-key";
const LOGGER: &str = "logger-cluster-";
pub(super) const WORKER: &str = "worker-";
const WRITE_LOCK: &str = "turn-";
const PLACEMENT: &str = "placement";

/// The major and minor version of the oldest release that can share a group with this one.
const OLDEST_PEER_RELEASE: (u32, u32) = (0, 6);

/// The state that an operator requested for a connector (Java: `TargetState`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum TargetState {
    /// The connector runs. This is the default if there is no record.
    #[default]
    Started,
    /// The connector and its tasks stay open but process no records.
    Paused,
    /// The connector is stopped and has no tasks.
    Stopped,
}

impl TargetState {
    /// Returns the name stored in the topic.
    pub fn as_str(self) -> &'static str {
        match self {
            TargetState::Started => "STARTED",
            TargetState::Paused => "PAUSED",
            TargetState::Stopped => "STOPPED",
        }
    }

    fn parse(name: &str) -> Result<TargetState, Reason> {
        match name {
            "STARTED" => Ok(TargetState::Started),
            "PAUSED" => Ok(TargetState::Paused),
            "STOPPED" => Ok(TargetState::Stopped),
            _ => Err(format!("unknown target state {name:?}; expected STARTED, PAUSED or STOPPED")),
        }
    }
}

/// The 64-bit FNV-1a hash of a configuration. It shows whether task configs were generated from the current connector
/// config, even if compaction has left only some of the older records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Fingerprint(pub u64);

impl Fingerprint {
    /// Computes the fingerprint of a configuration. The order of the properties does not matter.
    pub fn from_config(config: &RawConfig) -> Fingerprint {
        let mut hash = 0xcbf2_9ce4_8422_2325_u64;
        let mut feed = |bytes: &[u8]| {
            for byte in bytes {
                hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
            }
        };
        for (name, value) in config {
            feed(&(name.len() as u64).to_le_bytes());
            feed(name.as_bytes());
            match value {
                None => feed(&[0]),
                Some(text) => {
                    feed(&[1]);
                    feed(&(text.len() as u64).to_le_bytes());
                    feed(text.as_bytes());
                }
            }
        }
        Fingerprint(hash)
    }
}

/// A commit record, which marks the preceding task records as a complete set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Commit {
    /// The number of tasks in the set.
    pub tasks: u32,
    /// The fingerprint of the connector config that the set was generated from. Absent in Java's records.
    pub config: Option<Fingerprint>,
    /// The offset of the last commit of a deleted connector with the same name. Every commit of the current connector
    /// repeats this offset, because compaction keeps only the last commit. Absent in Java's records.
    pub predecessor_commit: Option<i64>,
}

/// A request to restart a connector, optionally with its tasks, or a single task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RestartRequest {
    /// Also restart the tasks.
    pub include_tasks: bool,
    /// Restart only units that are FAILED.
    pub only_failed: bool,
    /// Restart only this task. Absent in Java's records.
    pub task: Option<u32>,
}

/// The key that Java workers use to sign internal requests. connect-node does not use it, but must preserve it.
#[derive(Clone, PartialEq, Eq)]
pub struct SessionKey {
    /// The key in base64.
    pub key: String,
    /// For example `HmacSHA256`.
    pub algorithm: String,
    /// Milliseconds since the Unix epoch.
    pub creation_timestamp: i64,
}

/// Omits the key, which is a secret.
impl std::fmt::Debug for SessionKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SessionKey")
            .field("algorithm", &self.algorithm)
            .field("creation_timestamp", &self.creation_timestamp)
            .finish_non_exhaustive()
    }
}

/// The value of `worker-<id>`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberRecord {
    pub state: MemberState,
    /// A random value that is generated for each join, so that a worker can recognize its own record.
    pub nonce: Nonce,
    /// The member's incarnation. `None` in the initial `joined` record, whose own offset is the incarnation.
    pub incarnation: Option<Incarnation>,
    /// The worker's `group.id`, or empty if not recorded.
    pub group_id: String,
    /// The advertised URL of the worker's REST API.
    pub rest_url: String,
    /// The worker's gossip address as `host:port`, or empty if gossip is disabled.
    pub gossip_address: String,
    /// Identifies the machine, network namespace and address of the worker's listener, whatever it advertises.
    /// Only one process can listen there, so if another process reports the same value, it has replaced this worker.
    /// Empty if not recorded.
    pub listens_at: String,
    /// Whether the worker has held its full share of units at least once since it joined.
    pub settled: bool,
    /// The worker's `worker.fence.timeout.ms`, if recorded.
    pub fence_ms: Option<u64>,
    /// The worker's advertised lease duration in milliseconds, if recorded.
    pub lease_ms: Option<u64>,
    /// The worker's `worker.lease.extension.ms`.
    pub extension_ms: u64,
    /// As in [`connect_cluster::Member::isolation_ms`].
    pub isolation_ms: u64,
    /// The Kafka cluster id and the config topic that the worker uses, as `ID/TOPIC`. It shows whether the record is a
    /// copy. Empty if not recorded.
    pub origin: String,
    /// The connector class names and aliases that the worker can resolve, if recorded.
    pub plugins: Option<Arc<BTreeSet<String>>>,
    /// The converter, transformation and predicate names that the worker can resolve, each prefixed with its kind, if
    /// recorded.
    pub chain_plugins: Option<Arc<BTreeSet<String>>>,
    /// The worker's name, labels and exclusions, if recorded.
    pub profile: Option<Arc<WorkerProfile>>,
    /// The worker's connect-node version.
    pub node_version: String,
}

impl MemberRecord {
    /// Creates the join record of a worker in the group `workers`, without any of the optional fields.
    #[doc(hidden)]
    pub fn for_tests(nonce: Nonce, rest_url: &str) -> MemberRecord {
        MemberRecord {
            state: MemberState::Joined,
            nonce,
            incarnation: None,
            group_id: "workers".to_owned(),
            rest_url: rest_url.to_owned(),
            gossip_address: String::new(),
            listens_at: String::new(),
            settled: false,
            fence_ms: None,
            lease_ms: None,
            extension_ms: 0,
            isolation_ms: 0,
            origin: String::new(),
            plugins: None,
            chain_plugins: None,
            profile: None,
            node_version: env!("CARGO_PKG_VERSION").to_owned(),
        }
    }

    /// Returns `listens_at`, if it is recorded.
    pub fn address(&self) -> Option<Arc<str>> {
        (!self.listens_at.is_empty()).then(|| self.listens_at.as_str().into())
    }

    /// Returns whether the worker's version is too old to share a group with this one.
    pub fn is_outdated(&self) -> bool {
        let mut numbers = self.node_version.split('.').map(|number| number.parse::<u32>().ok());
        let release = numbers.next().flatten().zip(numbers.next().flatten());

        release.is_none_or(|release| release < OLDEST_PEER_RELEASE)
    }
}

/// A config topic record. A `None` value is a tombstone.
#[derive(Debug, Clone, PartialEq)]
pub enum ConfigRecord {
    /// `connector-NAME`: the connector's configuration. A tombstone deletes the connector.
    Connector(String, Option<RawConfig>),
    /// `target-state-NAME`. A tombstone means STARTED.
    TargetState(String, Option<TargetState>),
    /// `task-NAME-N`: a task config, which takes effect with the next commit.
    Task(String, u32, RawConfig),
    /// `commit-NAME`.
    Commit(String, Commit),
    /// `tasks-fencing-NAME`: the task count of an exactly-once source when its old producers were last fenced.
    TaskCount(String, u32),
    /// `restart-connector-NAME`.
    Restart(String, RestartRequest),
    /// `session-key`.
    SessionKey(SessionKey),
    /// `logger-cluster-NAMESPACE`: the log level.
    LoggerLevel(String, String),
    /// `worker-ID`: a cluster member. A tombstone removes the member.
    Member(String, Option<MemberRecord>),
    /// `turn-ID`: whether the worker is waiting in the write lock queue. `false` is stored as a tombstone.
    WriteLock(String, bool),
    /// `placement`: the drains of workers and the pins of tasks. A tombstone means that there are none.
    Placement(Option<PlacementRecord>),
    /// A record to be written with a header, whose value must be UTF-8. Decoding never returns this variant.
    WithHeader(Box<ConfigRecord>, &'static str, Bytes),
}

impl ConfigRecord {
    /// Decodes a record. Returns an error for any record that Java would discard.
    pub fn decode(offset: i64, key: Option<&Bytes>, value: Option<&Bytes>) -> Result<ConfigRecord, RecordError> {
        let key = String::from_utf8_lossy(key.map_or(&[], |key| &key[..]));
        Self::decode_parts(&key, value).map_err(|reason| RecordError { key: key.into_owned(), offset, reason })
    }

    /// Tests the key prefixes in the same order as Java.
    fn decode_parts(key: &str, value: Option<&Bytes>) -> Result<ConfigRecord, Reason> {
        if key == PLACEMENT {
            return value.map(PlacementRecord::decode).transpose().map(ConfigRecord::Placement);
        }

        let value = || parse_value(value);
        let required = || value()?.ok_or_else(|| "a tombstone is not valid for this key".to_owned());
        if let Some(name) = key.strip_prefix(TARGET_STATE) {
            let state = value()?.map(|value| decode_target_state(&value)).transpose()?;
            Ok(ConfigRecord::TargetState(name.to_owned(), state))
        } else if let Some(name) = key.strip_prefix(CONNECTOR) {
            let config = value()?.map(|value| properties(&value)).transpose()?;
            Ok(ConfigRecord::Connector(name.to_owned(), config))
        } else if let Some(rest) = key.strip_prefix(TASK) {
            let (name, task) = split_task(rest)?;
            Ok(ConfigRecord::Task(name, task, properties(&required()?)?))
        } else if let Some(name) = key.strip_prefix(COMMIT) {
            Ok(ConfigRecord::Commit(name.to_owned(), decode_commit(&required()?)?))
        } else if let Some(name) = key.strip_prefix(RESTART) {
            Ok(ConfigRecord::Restart(name.to_owned(), decode_restart(&required()?)?))
        } else if let Some(name) = key.strip_prefix(TASK_COUNT) {
            Ok(ConfigRecord::TaskCount(name.to_owned(), count_field(&required()?, "task-count")?))
        } else if key == SESSION_KEY {
            decode_session_key(&required()?).map(ConfigRecord::SessionKey)
        } else if let Some(namespace) = key.strip_prefix(LOGGER) {
            Ok(ConfigRecord::LoggerLevel(namespace.to_owned(), string_field(&required()?, "level")?))
        } else if let Some(id) = key.strip_prefix(WORKER) {
            let member = value()?.map(|value| decode_member(&value)).transpose()?;
            Ok(ConfigRecord::Member(id.to_owned(), member))
        } else if let Some(id) = key.strip_prefix(WRITE_LOCK) {
            Ok(ConfigRecord::WriteLock(id.to_owned(), value()?.is_some()))
        } else {
            Err("the key does not match any known record type".to_owned())
        }
    }

    pub fn key(&self) -> Bytes {
        let key = match self {
            ConfigRecord::Connector(name, _) => connector_key(name),
            ConfigRecord::TargetState(name, _) => format!("{TARGET_STATE}{name}"),
            ConfigRecord::Task(name, task, _) => task_key(name, *task),
            ConfigRecord::Commit(name, _) => commit_key(name),
            ConfigRecord::TaskCount(name, _) => format!("{TASK_COUNT}{name}"),
            ConfigRecord::Restart(name, _) => format!("{RESTART}{name}"),
            ConfigRecord::SessionKey(_) => SESSION_KEY.to_owned(),
            ConfigRecord::LoggerLevel(namespace, _) => format!("{LOGGER}{namespace}"),
            ConfigRecord::Member(id, _) => format!("{WORKER}{id}"),
            ConfigRecord::WriteLock(id, _) => format!("{WRITE_LOCK}{id}"),
            ConfigRecord::Placement(_) => PLACEMENT.to_owned(),
            ConfigRecord::WithHeader(record, ..) => return record.key(),
        };
        Bytes::from(key)
    }

    /// Encodes the value, or returns `None` for a tombstone.
    pub fn value(&self) -> Option<Bytes> {
        let value = match self {
            ConfigRecord::Connector(_, config) => properties_value(config.as_ref()?),
            ConfigRecord::TargetState(_, state) => target_state_value((*state)?),
            ConfigRecord::Task(_, _, config) => properties_value(config),
            ConfigRecord::Commit(_, commit) => commit_value(*commit),
            ConfigRecord::TaskCount(_, count) => Object::new().with("task-count", i64::from(*count)),
            ConfigRecord::Restart(_, request) => restart_value(*request),
            ConfigRecord::SessionKey(key) => session_key_value(key),
            ConfigRecord::LoggerLevel(_, level) => Object::new().with("level", level.as_str()),
            ConfigRecord::Member(_, member) => member_value(member.as_ref()?),
            ConfigRecord::WriteLock(_, is_waiting) => is_waiting.then(|| Object::new().with("v", FORMAT_VERSION))?,
            ConfigRecord::Placement(placement) => return placement.as_ref().map(PlacementRecord::encode),
            ConfigRecord::WithHeader(record, ..) => return record.value(),
        };
        Some(to_bytes(value))
    }

    pub fn encode(&self, topic: &str) -> ProducerRecord {
        ProducerRecord { headers: self.headers(), ..ProducerRecord::keyed(topic, self.key(), self.value()) }
    }

    /// Adds a header with a UTF-8 value. Unlike a record with a new key, a header does not disturb Java workers.
    pub fn with_header(self, name: &'static str, value: Bytes) -> ConfigRecord {
        ConfigRecord::WithHeader(Box::new(self), name, value)
    }

    pub(super) fn headers(&self) -> Vec<Header> {
        let ConfigRecord::WithHeader(record, name, value) = self else { return Vec::new() };
        let mut headers = record.headers();
        headers.push(((*name).into(), Some(value.clone())));
        headers
    }
}

/// Returns whether this is the key of a write lock record. These records affect only performance, never correctness.
pub(super) fn is_write_lock_key(key: &[u8]) -> bool {
    key.starts_with(WRITE_LOCK.as_bytes())
}

/// Returns whether this is the key of a member record. Only the member itself and the worker that evicts it write this
/// key.
pub(super) fn is_member_key(key: &[u8]) -> bool {
    key.starts_with(WORKER.as_bytes())
}

/// Returns the connector whose state is changed by a record with this key. Task records yield `None`, because they
/// change nothing until their `commit-NAME` record.
pub(super) fn affected_connector(key: &[u8]) -> Option<String> {
    let key = String::from_utf8_lossy(key);
    let kinds = [TARGET_STATE, CONNECTOR, COMMIT, RESTART];
    kinds.iter().find_map(|kind| key.strip_prefix(kind)).map(ToOwned::to_owned)
}

pub(super) fn connector_key(name: &str) -> String {
    format!("{CONNECTOR}{name}")
}

pub(super) fn task_key(name: &str, task: u32) -> String {
    format!("{TASK}{name}-{task}")
}

pub(super) fn commit_key(name: &str) -> String {
    format!("{COMMIT}{name}")
}

/// Uses `state.v2` if it is a string, and otherwise `state`, the only field that workers before Kafka 3.5 write.
fn decode_target_state(value: &Object) -> Result<TargetState, Reason> {
    match value.get("state.v2") {
        Some(Json::String(name)) => TargetState::parse(name),
        _ => TargetState::parse(&string_field(value, "state")?),
    }
}

fn target_state_value(state: TargetState) -> Object {
    let legacy_state = if state == TargetState::Stopped { TargetState::Paused } else { state };
    Object::new().with("state", legacy_state.as_str()).with("state.v2", state.as_str())
}

fn decode_commit(value: &Object) -> Result<Commit, Reason> {
    let tasks = count_field(value, "tasks")?;
    let config = match value.get("config") {
        Some(Json::String(text)) => u64::from_str_radix(text, 16).ok().map(Fingerprint),
        _ => None,
    };
    Ok(Commit { tasks, config, predecessor_commit: optional_int(value, "former").unwrap_or_default() })
}

fn commit_value(commit: Commit) -> Object {
    let mut value = Object::new().with("tasks", i64::from(commit.tasks));
    if let Some(Fingerprint(hash)) = commit.config {
        value = value.with("v", FORMAT_VERSION).with("config", format!("{hash:016x}"));
    }
    if let Some(offset) = commit.predecessor_commit {
        value = value.with("v", FORMAT_VERSION).with("former", offset);
    }
    value
}

/// Decodes a restart request. A missing or malformed flag is treated as false.
fn decode_restart(value: &Object) -> Result<RestartRequest, Reason> {
    let flag = |name: &str| value.get(name) == Some(&Json::Boolean(true));
    let task = match value.get("task") {
        None | Some(Json::Null) => None,
        Some(_) => Some(count_field(value, "task")?),
    };
    Ok(RestartRequest { include_tasks: flag("include-tasks"), only_failed: flag("only-failed"), task })
}

fn restart_value(request: RestartRequest) -> Object {
    let value = Object::new().with("include-tasks", request.include_tasks).with("only-failed", request.only_failed);
    match request.task {
        None => value,
        Some(task) => value.with("v", FORMAT_VERSION).with("task", i64::from(task)),
    }
}

fn decode_session_key(value: &Object) -> Result<SessionKey, Reason> {
    Ok(SessionKey {
        key: string_field(value, "key")?,
        algorithm: string_field(value, "algorithm")?,
        creation_timestamp: int_field(value, "creation-timestamp")?,
    })
}

fn session_key_value(key: &SessionKey) -> Object {
    Object::new()
        .with("key", key.key.as_str())
        .with("algorithm", key.algorithm.as_str())
        .with("creation-timestamp", key.creation_timestamp)
}

fn decode_member(value: &Object) -> Result<MemberRecord, Reason> {
    let state = match string_field(value, "state")?.as_str() {
        "joined" => MemberState::Joined,
        "drained" => MemberState::Drained,
        // An unknown state from a newer version is also treated as draining: the member keeps its units but is assigned
        // no new ones. Skipping the record would make membership depend on earlier records, which compaction may have
        // removed for some readers.
        _ => MemberState::Draining,
    };
    let duration = |field| optional_int(value, field).map(|ms| ms.and_then(|ms| u64::try_from(ms).ok()));
    let extension_ms = duration("extension_ms")?.unwrap_or_default();

    Ok(MemberRecord {
        state,
        nonce: decode_nonce(&string_field(value, "nonce")?)?,
        incarnation: optional_int(value, "incarnation")?.map(Incarnation),
        group_id: optional_string(value, "group_id")?.unwrap_or_default(),
        rest_url: string_field(value, "rest_url")?,
        gossip_address: optional_string(value, "gossip_address")?.unwrap_or_default(),
        listens_at: optional_string(value, "listens_at")?.unwrap_or_default(),
        settled: value.get("settled") == Some(&Json::Boolean(true)),
        fence_ms: duration("fence_ms")?,
        lease_ms: duration("lease_ms")?,
        extension_ms,
        isolation_ms: duration("isolation_ms")?.unwrap_or(extension_ms),
        origin: optional_string(value, "origin")?.unwrap_or_default(),
        plugins: decode_plugins(value.get("plugins")),
        chain_plugins: decode_plugins(value.get("chain")),
        profile: value.get("profile").and_then(decode_profile).map(Arc::new),
        node_version: optional_string(value, "node_version")?.unwrap_or_default(),
    })
}

fn decode_nonce(text: &str) -> Result<Nonce, Reason> {
    u64::from_str_radix(text, 16).map(Nonce).map_err(|_| "field \"nonce\" must be a hexadecimal number".to_owned())
}

/// Decodes a set of plugin names. Returns `None` for an unrecognized format, which a newer version may write.
fn decode_plugins(value: Option<&Json>) -> Option<Arc<BTreeSet<String>>> {
    let Some(Json::Array(names)) = value else { return None };
    let name = |name: &Json| if let Json::String(name) = name { Some(name.to_string()) } else { None };
    names.iter().map(name).collect::<Option<BTreeSet<String>>>().map(Arc::new)
}

fn member_value(member: &MemberRecord) -> Object {
    let state = member.state.as_str();
    // The nonce is written as a string because it does not fit in a signed 64-bit integer.
    let mut value =
        Object::new().with("v", FORMAT_VERSION).with("state", state).with("nonce", format!("{:016x}", member.nonce.0));
    if let Some(Incarnation(offset)) = member.incarnation {
        value.insert("incarnation", offset);
    }
    for (field, names) in [("plugins", &member.plugins), ("chain", &member.chain_plugins)] {
        if let Some(names) = names {
            value.insert(field, names.iter().map(|name| Json::from(name.as_str())).collect::<Vec<Json>>());
        }
    }
    let durations = [
        ("fence_ms", member.fence_ms),
        ("lease_ms", member.lease_ms),
        ("extension_ms", Some(member.extension_ms)),
        ("isolation_ms", Some(member.isolation_ms)),
    ];

    for (field, ms) in durations {
        if let Some(ms) = ms {
            value.insert(field, i64::try_from(ms).unwrap_or(i64::MAX));
        }
    }
    if let Some(profile) = &member.profile {
        value.insert("profile", profile_value(profile));
    }
    // Version 0.6.0 neither delegates writes to a member without this field, nor uses write leases beside it.
    value.insert("write_leases", true);
    for (field, text) in [("listens_at", &member.listens_at), ("origin", &member.origin)] {
        if !text.is_empty() {
            value.insert(field, text.as_str());
        }
    }

    value
        .with("group_id", member.group_id.as_str())
        .with("rest_url", member.rest_url.as_str())
        .with("gossip_address", member.gossip_address.as_str())
        .with("settled", member.settled)
        .with("node_version", member.node_version.as_str())
}
