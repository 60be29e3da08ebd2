//! Stores the requests for dead letter replays, and their progress.
//!
//! A request is a header of the connector's target state record, so Java workers and older releases see only an
//! unchanged target state. As always, the last record wins: one without the header withdraws the request.
//!
//! The worker that runs the replay never writes to the config topic, where it could overwrite a concurrent pause. It
//! stores its progress like a [savepoint](super::savepoints), as the offset of a pseudo-connector.

mod unreplayed;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use connect_api::sink::Offsets;
use connect_api::{FieldMap, SourcePartition, TopicPartition};
use serde::{Deserialize, Serialize};

use super::cluster_state::{ClusterState, Inner, WithOffset};
use super::config_records::{ConfigRecord, TargetState};
use super::offset_store::{OffsetError, OffsetStore};
use super::records::FORMAT_VERSION;
use super::sink_positions::{GroupClients, PositionError, SinkOffsets};
use connect_backend::{Backend, ConsumerRecord};
pub use unreplayed::{QueueSpan, Unreplayed};

const REQUEST_HEADER: &str = "replay";
const PROGRESS_FIELD: &str = "progress";

/// An offset for each partition number of a queue.
pub type QueueOffsets = BTreeMap<i32, i64>;

/// A request to replay part of a connector's dead letter queue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestedReplay {
    pub id: String,
    pub requested_ms: i64,
    /// The queue's topic.
    pub queue: String,
    /// The id of that topic, in hexadecimal.
    pub queue_id: String,
    pub starts: QueueOffsets,
    /// The end offsets, exclusive.
    pub ends: QueueOffsets,
    /// Records with an earlier timestamp are skipped.
    pub since: Option<i64>,
    /// The original topic of records that have no context headers.
    pub topic: Option<String>,
    /// The number of selected records.
    pub records: u64,
    pub is_cancelled: bool,
    /// The records before `ends` that had not been replayed at the time of the request. Without it, the records before
    /// the positions count as replayed, and no others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreplayed: Option<Vec<QueueSpan>>,
    /// Whether the records outside `unreplayed` are skipped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skips_replayed: bool,
}

/// A request in the config topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplayEntry {
    pub request: RequestedReplay,
    /// The target state before the record with the request. Pausing takes no lock, so the writer of the request uses
    /// this to find out whether it has overwritten a pause. Compaction can change it, so it means nothing to others.
    pub previous_state: TargetState,
}

/// The outcomes of the records that a replay has committed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayCounts {
    pub written: u64,
    pub rejected: u64,
    pub duplicates: u64,
}

/// How a replay ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReplayOutcome {
    Completed,
    Failed,
    Cancelled,
}

/// The progress of a connector's latest replay.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayProgress {
    pub request: RequestedReplay,
    /// Every selected record before these offsets is in the target system, or in the queue again.
    pub positions: QueueOffsets,
    /// The outcomes of the records before `positions`.
    pub counts: ReplayCounts,
    /// `None` until the replay has ended.
    pub outcome: Option<ReplayOutcome>,
    /// Why the replay has failed or is stalled.
    pub reason: Option<String>,
    pub updated_ms: i64,
}

impl RequestedReplay {
    /// Returns the record that sets the connector's target state and carries this request.
    pub fn record(&self, connector: &str, state: TargetState) -> ConfigRecord {
        #[derive(Serialize)]
        struct Versioned<'a> {
            v: i64,
            #[serde(flatten)]
            request: &'a RequestedReplay,
        }
        let json = serde_json::to_vec(&Versioned { v: FORMAT_VERSION, request: self });
        let json = json.expect("the request has only strings, numbers and maps of numbers");
        ConfigRecord::TargetState(connector.to_owned(), Some(state)).with_header(REQUEST_HEADER, json.into())
    }

    /// Qualifies `offsets` with the queue's topic.
    pub fn qualify(&self, offsets: &QueueOffsets) -> Offsets {
        offsets.iter().map(|(partition, offset)| (TopicPartition::new(&*self.queue, *partition), *offset)).collect()
    }
}

impl ReplayProgress {
    /// Returns `None` if `json` is not a stored progress.
    pub fn decode(json: &str) -> Option<ReplayProgress> {
        serde_json::from_str(json).ok()
    }

    fn encode(&self) -> String {
        serde_json::to_string(self).expect("the progress has only strings, numbers and maps of numbers")
    }
}

impl ClusterState {
    /// Returns the connector's latest replay request. It stays in place after the replay has ended.
    pub fn replay(&self, connector: &str) -> Option<&WithOffset<Arc<ReplayEntry>>> {
        self.inner.replays.get(connector)
    }
}

/// Returns the record that pauses or resumes a connector, and keeps its replay request in place.
pub fn pause_or_resume(state: &ClusterState, connector: &str, target: TargetState) -> ConfigRecord {
    match state.replay(connector) {
        Some(entry) => entry.value.request.record(connector, target),
        None => ConfigRecord::TargetState(connector.to_owned(), Some(target)),
    }
}

/// Applies the header of a target state record. Must be called before the target state itself is applied.
pub(super) fn apply_header(state: &mut Inner, connector: &str, record: &ConsumerRecord) {
    let header = record.headers.iter().find(|(name, _)| name == REQUEST_HEADER);
    match header.and_then(|(_, json)| serde_json::from_slice(json.as_ref()?).ok()) {
        Some(request) => {
            let previous_state = state.target_states.get(connector).map(|it| it.value).unwrap_or_default();
            let value = Arc::new(ReplayEntry { request, previous_state });
            state.replays.insert(connector.into(), WithOffset { value, offset: record.offset });
        }
        None => state.replays.remove(connector),
    }
}

/// Returns the consumer group that holds the offsets at which a connector's next replay starts. The name only collides
/// with a sink's own group if a user deliberately chooses it.
pub fn replay_group(connector: &str) -> String {
    format!("connect-{connector}-dlq-replay")
}

/// Formats a topic id for [`RequestedReplay::queue_id`].
pub fn queue_id(topic_id: u128) -> String {
    format!("{topic_id:032x}")
}

/// Returns the progress of the connector's latest replay.
pub async fn progress(store: &dyn OffsetStore, connector: &str) -> Result<Option<ReplayProgress>, OffsetError> {
    let stored = store.read(&pseudo_connector_name(connector), &[progress_key()]).await?.pop().flatten();
    Ok(stored.and_then(|fields| ReplayProgress::decode(fields.get(PROGRESS_FIELD)?.as_str()?)))
}

pub async fn put_progress(
    store: &dyn OffsetStore,
    connector: &str,
    progress: &ReplayProgress,
    timeout: Duration,
) -> Result<(), OffsetError> {
    let value = FieldMap::new().with("v", FORMAT_VERSION).with(PROGRESS_FIELD, progress.encode().as_str());
    store.write(&pseudo_connector_name(connector), &[(progress_key(), Some(Arc::new(value)))], timeout).await
}

/// Returns the offsets that the [replay group](replay_group) had in the topic `queue`, for use after the brokers have
/// expired them.
pub async fn backed_up_positions(
    clients: GroupClients,
    store: &dyn OffsetStore,
    connector: &str,
    queue: &str,
) -> Result<Offsets, PositionError> {
    let mut positions = stored_positions(&*clients.backend, store, connector, queue).await?;
    let backups = SinkOffsets { clients, store, connector, group: &replay_group(connector) }.expired().await?;
    positions.extend(backups.into_iter().filter(|(partition, _)| &*partition.topic == queue));
    Ok(positions)
}

/// Returns the positions in the topic `queue` that the latest replay has stored with its progress.
pub async fn stored_positions(
    backend: &dyn Backend,
    store: &dyn OffsetStore,
    connector: &str,
    queue: &str,
) -> Result<Offsets, PositionError> {
    let Some(latest) = progress(store, connector).await?.filter(|latest| latest.request.queue == queue) else {
        return Ok(Offsets::new());
    };

    let found = backend.admin().find_topics(&[queue.to_owned()]).await?;
    let is_same = found.get(queue).is_some_and(|topic| topic.id != 0 && queue_id(topic.id) == latest.request.queue_id);

    Ok(if is_same { latest.request.qualify(&latest.positions) } else { Offsets::new() })
}

/// Returns the progress of the connector's latest replay, if it was in this queue. The id of a topic is 0 if it is unknown.
pub async fn progress_in(
    store: &dyn OffsetStore,
    connector: &str,
    queue: &str,
    topic_id: u128,
) -> Result<Option<ReplayProgress>, OffsetError> {
    let is_same = |request: &RequestedReplay| {
        request.queue == queue && (topic_id == 0 || [topic_id, 0].map(queue_id).contains(&request.queue_id))
    };

    Ok(progress(store, connector).await?.filter(|latest| is_same(&latest.request)))
}

fn pseudo_connector_name(connector: &str) -> String {
    format!("{connector}\nreplays")
}

fn progress_key() -> SourcePartition {
    Arc::new(FieldMap::new().with("replay", "latest"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fold::fold_pending;

    fn apply(state: ClusterState, record: &ConfigRecord) -> ClusterState {
        fold_pending(state, &record.encode("configs"))
    }

    /// Workers of other versions read these formats, so they must not change.
    #[test]
    fn formats_are_stable() {
        let request = concat!(
            r#""id":"1f","requested_ms":5,"queue":"q","queue_id":"0a","starts":{"0":2},"ends":{"0":9},"since":3,"#,
            r#""topic":"t","records":7,"is_cancelled":false"#
        );
        let rest = concat!(
            r#""positions":{"0":8},"counts":{"written":3,"rejected":2,"duplicates":1},"outcome":"failed","#,
            r#""reason":"r","updated_ms":6"#
        );
        let stored = format!(r#"{{"request":{{{request}}},{rest}}}"#);
        let progress = ReplayProgress::decode(&stored).unwrap();
        assert_eq!(progress.encode(), stored);
        let record = progress.request.record("a", TargetState::Started);
        assert_eq!(record.headers(), [("replay".into(), Some(format!(r#"{{"v":1,{request}}}"#).into()))]);

        let newer = ConfigRecord::TargetState("a".into(), Some(TargetState::Started))
            .with_header(REQUEST_HEADER, format!(r#"{{"v":2,{request},"rate":9}}"#).into());
        assert_eq!(apply(ClusterState::default(), &newer).replay("a").unwrap().value.request, progress.request);
    }

    #[test]
    fn request_changes_only_a_header_and_survives_a_pause() {
        let request = RequestedReplay { id: "1".into(), ends: [(0, 9)].into(), ..RequestedReplay::default() };
        let plain = ConfigRecord::TargetState("a".into(), Some(TargetState::Started));
        let record = request.record("a", TargetState::Started);
        assert_eq!((record.key(), record.value()), (plain.key(), plain.value()));

        let state = apply(ClusterState::default(), &record);
        let paused = apply(state.clone(), &pause_or_resume(&state, "a", TargetState::Paused));
        assert_eq!(paused.target_state("a"), TargetState::Paused);
        assert_eq!(paused.restricted_to("a").replay("a").unwrap().value.request, request);
        assert_eq!(apply(paused.clone(), &record).replay("a").unwrap().value.previous_state, TargetState::Paused);

        for withdrawal in [plain.clone(), ConfigRecord::TargetState("a".into(), None)] {
            assert_eq!(apply(paused.clone(), &withdrawal).replay("a"), None);
        }
        assert_eq!(apply(paused, &plain.with_header(REQUEST_HEADER, "{".into())).replay("a"), None);
    }
}
