//! Implements delegated writes: config topic writes that one worker performs for another. All workers share one
//! transactional id, which serves as the write lock, and its current holder performs these writes.
//!
//! Taking over the id costs a few hundred milliseconds, so passing it around for every write is slow. Instead, a worker
//! that changes a single connector appends a request to the config topic. The request holds the records to write and
//! the version of the connector that they were checked against. The holder of the id writes the records in its next
//! transaction if the version is unchanged. The requester's precondition check saw only that connector, so the result
//! of the check is still valid.
//!
//! Every reader treats a request as closed once it reads the next record for that connector, whether that record was
//! written for the request or for a conflicting change. A request is therefore executed at most once, and may not be
//! executed at all. After a timeout the requester takes over the id itself, and cancels the request so that it cannot
//! be executed after the client has received a response.
//!
//! A request is stored in a header of a tombstone with the key `worker-ID asks`. To readers of any version, that looks
//! like the removal of a member that does not exist, so it changes no state. A second tombstone, the closing record,
//! marks the request as executed or cancelled. It has the same key but does not repeat the request. The next compaction
//! therefore removes the request and any outdated password in it, just as it removes the connector's older records.

mod batch;
mod requester;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use bytestring::ByteString;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::cluster_state::{ClusterState, ConnectorVersion};
use super::config_records::{ConfigRecord, TASK, WORKER, affected_connector, is_member_key};
use super::config_writes;
use super::records::{
    FORMAT_VERSION, int_field, optional_int, optional_string, parse_value, split_task, string_field, to_bytes,
};
use super::topics::COMPACTION_LAG_MS;
use connect_backend::{ConsumerRecord, ProducerRecord};
use connect_json::{Json, Object};

pub use batch::{CheckedBatch, WriteCheck, WriteOutcome};
pub use requester::{ConfigLog, WriteResult, write_connector};

const KEY_SUFFIX: &str = " asks";

/// The header that holds the request.
const REQUEST_HEADER: &str = "errand";

/// The header that holds the request id. It is set on each record written for the request and on the closing record.
const REQUEST_ID_HEADER: &str = "errand-of";

/// The JSON fields that hold the connector version.
const VERSION_FIELDS: [&str; 3] = ["config", "target_state", "commit"];

/// The JSON field that holds the records.
const RECORDS_FIELD: &str = "records";

/// The field that version 0.6.0 writes instead if a record has headers.
const RECORDS_WITH_HEADERS_FIELD: &str = "records_with_headers";

/// Maximum number of pending requests. Additional requests are ignored, and their senders write directly.
const MAX_PENDING: usize = 1024;

const MAX_PER_TRANSACTION: usize = 64;

/// The lower bound of [`TrackerState::request_ttl`].
const MIN_REQUEST_TTL: Duration = Duration::from_secs(4);

/// How long the log is guaranteed to show the outcome of a request. After that, compaction may have removed the
/// request's records. The margin allows for the clock skew between workers and brokers.
const RELIABLE_READ_WINDOW: Duration = Duration::from_millis(COMPACTION_LAG_MS * 3 / 4);

/// A request to write records for one connector. Does not implement `Debug`, because configurations may contain
/// secrets.
#[derive(PartialEq)]
struct DelegatedWrite {
    id: i64,
    /// The requesting worker.
    worker: String,
    connector: String,
    version: ConnectorVersion,
    records: Vec<RequestedRecord>,
}

/// A record that a request asks to be written.
#[derive(PartialEq)]
struct RequestedRecord {
    key: String,
    value: Option<String>,
    headers: Vec<(String, String)>,
}

impl RequestedRecord {
    fn new(record: &ConfigRecord) -> RequestedRecord {
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let headers = record.headers().into_iter().filter_map(|(name, value)| Some((name.into(), text(&value?))));
        RequestedRecord {
            key: text(&record.key()),
            value: record.value().as_ref().map(text),
            headers: headers.collect(),
        }
    }

    fn connector(&self) -> Option<String> {
        match self.key.strip_prefix(TASK) {
            Some(suffix) => split_task(suffix).ok().map(|(connector, _)| connector),
            None => affected_connector(self.key.as_bytes()),
        }
    }

    fn to_json(&self) -> Json {
        let mut record = Object::new().with("key", self.key.as_str()).with("value", self.value.clone());
        if !self.headers.is_empty() {
            let add = |headers: Object, (name, value): &(String, String)| headers.with(name.as_str(), value.as_str());
            record.insert("headers", self.headers.iter().fold(Object::new(), add));
        }
        record.into()
    }

    fn from_json(record: &Json) -> Option<RequestedRecord> {
        let record = record.as_object()?;
        let mut headers = Vec::new();
        if let Some(fields) = record.get("headers") {
            let fields = fields.as_object()?;
            for (name, _) in fields.iter() {
                headers.push((name.to_string(), string_field(fields, name).ok()?));
            }
        }
        let (key, value) = (string_field(record, "key").ok()?, optional_string(record, "value").ok()?);
        Some(RequestedRecord { key, value, headers })
    }

    fn encode(&self, topic: &str) -> ProducerRecord {
        let header = |(name, value): &(String, String)| (name.as_str().into(), Some(Bytes::from(value.clone())));
        let record = ProducerRecord::keyed(topic, self.key.clone(), self.value.clone().map(Bytes::from));
        ProducerRecord { headers: self.headers.iter().map(header).collect(), ..record }
    }
}

/// Tracks the delegated writes that a worker has read from the topic, including its own.
#[derive(Default)]
pub struct DelegatedWrites(Mutex<TrackerState>);

#[derive(Default)]
struct TrackerState {
    /// Requests that have not been executed yet, in log order.
    pending: VecDeque<PendingWrite>,
    /// The progress of this worker's own requests, by request id.
    own_requests: BTreeMap<i64, WriteProgress>,
    group_size: usize,
}

struct PendingWrite {
    request: DelegatedWrite,
    offset: i64,
    expires_at: Instant,
}

struct WriteProgress {
    requested_at: Instant,
    /// Set when records are read after [`RELIABLE_READ_WINDOW`]. From then on, `offsets` and `is_complete` do not
    /// change.
    may_be_compacted: bool,
    /// The offsets of the records read so far.
    offsets: Vec<i64>,
    is_complete: bool,
}

/// A request made by this worker. The records written for it are tracked until the handle is dropped.
struct DelegationHandle {
    request: DelegatedWrite,
    delegated_writes: Arc<DelegatedWrites>,
}

impl DelegatedWrite {
    /// Creates a request. Returns `None` if `records` is empty or contains a record that does not belong to
    /// `connector`.
    pub fn new(
        id: i64,
        worker: &str,
        state: &ClusterState,
        connector: &str,
        records: &[ConfigRecord],
    ) -> Option<DelegatedWrite> {
        let records = records.iter().map(RequestedRecord::new).collect();
        let version = state.connector_version(connector);
        DelegatedWrite { id, worker: worker.to_owned(), connector: connector.to_owned(), version, records }.validated()
    }

    /// Rejects records for other connectors, which would bypass the version check.
    fn validated(self) -> Option<DelegatedWrite> {
        let belongs_to_connector = |record: &RequestedRecord| record.connector().as_ref() == Some(&self.connector);
        let is_valid = !self.records.is_empty() && self.records.iter().all(belongs_to_connector);
        is_valid.then_some(self)
    }

    /// Returns the record that publishes the request.
    fn request_record(&self, topic: &str) -> ProducerRecord {
        let mut request =
            Object::new().with("v", FORMAT_VERSION).with("number", self.id).with("connector", self.connector.as_str());
        for (name, offset) in VERSION_FIELDS.into_iter().zip(self.version) {
            request.insert(name, offset);
        }
        let request =
            request.with(RECORDS_FIELD, self.records.iter().map(RequestedRecord::to_json).collect::<Vec<_>>());
        self.tombstone(topic, REQUEST_HEADER, to_bytes(request))
    }

    /// Returns the record that closes the request.
    fn closing_record(&self, topic: &str) -> ProducerRecord {
        self.tombstone(topic, REQUEST_ID_HEADER, self.id.to_string().into())
    }

    fn tombstone(&self, topic: &str, header: &'static str, value: Bytes) -> ProducerRecord {
        let mut tombstone = config_writes::member_tombstone(&format!("{}{KEY_SUFFIX}", self.worker)).encode(topic);
        tombstone.headers = vec![(ByteString::from_static(header), Some(value))];
        tombstone
    }

    /// Decodes the request in a record. Unrecognized formats are ignored and left to newer workers.
    fn decode(record: &ConsumerRecord) -> Option<DelegatedWrite> {
        let request = parse_value(Some(header(record, REQUEST_HEADER)?)).ok()??;
        let key = std::str::from_utf8(record.key.as_deref()?).ok()?;
        let worker = key.strip_prefix(WORKER)?.strip_suffix(KEY_SUFFIX)?.to_owned();
        let mut version = ConnectorVersion::default();
        for (name, offset) in VERSION_FIELDS.into_iter().zip(&mut version) {
            *offset = optional_int(&request, name).ok()?;
        }
        let records = request.get(RECORDS_FIELD).or_else(|| request.get(RECORDS_WITH_HEADERS_FIELD))?;
        let records = records.as_array()?.iter().map(RequestedRecord::from_json).collect::<Option<_>>()?;
        let (id, connector) = (int_field(&request, "number").ok()?, string_field(&request, "connector").ok()?);
        DelegatedWrite { id, worker, connector, version, records }.validated()
    }

    /// Returns the requested records, followed by the closing record.
    fn records_to_write(&self, topic: &str) -> Vec<ProducerRecord> {
        let id = Bytes::from(self.id.to_string());
        let record = |requested: &RequestedRecord| {
            let mut record = requested.encode(topic);
            record.headers.push((ByteString::from_static(REQUEST_ID_HEADER), Some(id.clone())));
            record
        };
        self.records.iter().map(record).chain([self.closing_record(topic)]).collect()
    }
}

impl DelegatedWrites {
    /// Sets the number of members, which determines when later requests expire.
    pub(crate) fn set_group_size(&self, members: usize) {
        self.0.lock().group_size = members;
    }

    /// Processes records read from the topic. Must be called before the resulting state is published.
    pub fn observe(&self, records: &[ConsumerRecord], now: Instant) {
        let mut tracker = self.0.lock();
        for progress in tracker.own_requests.values_mut() {
            progress.may_be_compacted |= now.duration_since(progress.requested_at) >= RELIABLE_READ_WINDOW;
        }
        records.iter().for_each(|record| tracker.observe(record, now));
    }

    /// Returns whether any unexpired request is waiting to be executed.
    pub fn has_pending(&self, now: Instant) -> bool {
        let mut tracker = self.0.lock();
        tracker.pending.retain(|pending_write| pending_write.is_unexpired(now));
        !tracker.pending.is_empty()
    }

    /// Returns the records of the delegated writes that the lock holder may append after `preceding`, the holder's own
    /// records for the same transaction. `state` is the state before the transaction. Discards invalid requests.
    fn records_to_execute(
        &self,
        state: &ClusterState,
        preceding: &[ProducerRecord],
        topic: &str,
        now: Instant,
    ) -> Vec<ProducerRecord> {
        let preceding = preceding.iter().filter(|record| *record.topic == *topic);
        let mut changed_connectors: BTreeSet<_> =
            preceding.filter_map(|record| affected_connector(record.key.as_deref()?)).collect();
        let (mut records, mut count) = (Vec::new(), 0);
        self.0.lock().pending.retain(|pending_write| {
            // Keep the request for later if `state` does not include it yet, or the transaction is full.
            if pending_write.offset >= state.next_offset() || count == MAX_PER_TRANSACTION {
                return true;
            }
            let DelegatedWrite { connector, version, .. } = &pending_write.request;
            // Any earlier record for the connector in this transaction closes the request, even if a later one restores
            // the old state.
            let is_executable = pending_write.is_unexpired(now)
                && state.connector_version(connector) == *version
                && pending_write.is_requester_allowed(state)
                && changed_connectors.insert(connector.clone());
            if is_executable {
                records.extend(pending_write.request.records_to_write(topic));
                count += 1;
            }
            is_executable
        });
        records
    }

    /// Discards all pending requests, so that their senders write directly. Returns whether there were any.
    pub fn discard_pending(&self) -> bool {
        let mut tracker = self.0.lock();
        let had_pending = !tracker.pending.is_empty();
        tracker.pending.clear();
        had_pending
    }

    /// Starts tracking the records written for one of this worker's own requests.
    fn track(self: &Arc<Self>, request: DelegatedWrite, now: Instant) -> DelegationHandle {
        let progress =
            WriteProgress { requested_at: now, may_be_compacted: false, offsets: Vec::new(), is_complete: false };
        self.0.lock().own_requests.insert(request.id, progress);
        DelegationHandle { request, delegated_writes: self.clone() }
    }
}

impl TrackerState {
    /// Returns how long a request may be executed after it was read. It outlasts the requester's wait, so that the
    /// first worker to fall back executes the requests of all others. After that the requester has written directly or
    /// died, and a client without a response will have retried elsewhere.
    fn request_ttl(&self) -> Duration {
        (2 * requester::holder_timeout_for(self.group_size)).max(MIN_REQUEST_TTL)
    }

    fn observe(&mut self, record: &ConsumerRecord, now: Instant) {
        if !self.pending.is_empty()
            && let Some(connector) = record.key.as_deref().and_then(affected_connector)
        {
            self.pending.retain(|pending_write| pending_write.request.connector != connector);
        }
        if let Some(id) = request_id(record) {
            self.pending.retain(|pending_write| pending_write.request.id != id);
            if let Some(progress) = self.own_requests.get_mut(&id).filter(|progress| !progress.may_be_compacted) {
                if record.key.as_deref().is_some_and(is_member_key) {
                    progress.is_complete = true;
                } else {
                    progress.offsets.push(record.offset);
                }
            }
        }
        if let Some(request) = DelegatedWrite::decode(record) {
            self.pending.retain(|pending_write| pending_write.is_unexpired(now));
            if self.pending.len() < MAX_PENDING {
                let expires_at = now + self.request_ttl();
                self.pending.push_back(PendingWrite { request, offset: record.offset, expires_at });
            }
        }
    }
}

impl PendingWrite {
    fn is_unexpired(&self, now: Instant) -> bool {
        now < self.expires_at
    }

    /// Task configs come from a run of the connector, which ends with the requester's incarnation.
    fn is_requester_allowed(&self, state: &ClusterState) -> bool {
        let has_tasks = self.request.records.iter().any(|record| record.key.starts_with(TASK));

        !has_tasks || state.member(&self.request.worker).is_some_and(|member| member.incarnation().0 < self.offset)
    }
}

impl DelegationHandle {
    /// Returns the record that publishes the request.
    pub fn request_record(&self, topic: &str) -> ProducerRecord {
        self.request.request_record(topic)
    }

    /// Returns the record that cancels the request.
    pub fn closing_record(&self, topic: &str) -> ProducerRecord {
        self.request.closing_record(topic)
    }

    /// Returns whether the request was executed. Its last records may not have been read yet, because a fetched batch
    /// can end between them.
    pub fn is_written(&self) -> bool {
        let tracker = self.delegated_writes.0.lock();
        tracker
            .own_requests
            .get(&self.request.id)
            .is_some_and(|progress| progress.is_complete || !progress.offsets.is_empty())
    }

    /// Returns whether the reader lagged so much that compaction may have removed the records that were written for the
    /// request.
    fn may_be_compacted(&self) -> bool {
        self.delegated_writes
            .0
            .lock()
            .own_requests
            .get(&self.request.id)
            .is_some_and(|progress| progress.may_be_compacted)
    }

    /// Returns the offsets of the records written for the request, once all of them have been read.
    pub fn written_offsets(&self) -> Option<Vec<i64>> {
        let tracker = self.delegated_writes.0.lock();
        let progress = tracker.own_requests.get(&self.request.id)?;
        progress.is_complete.then(|| progress.offsets.clone())
    }

    /// Returns whether the outcome of the request is known: either all its records have been read, or `state` shows
    /// that another record has changed the connector.
    pub fn is_resolved(&self, state: &ClusterState) -> bool {
        let tracker = self.delegated_writes.0.lock();
        let Some(progress) = tracker.own_requests.get(&self.request.id) else { return true };
        // The tracker is updated before the state, so the request's own records are never mistaken for a conflicting
        // change.
        progress.is_complete
            || (progress.offsets.is_empty() && state.connector_version(&self.request.connector) != self.request.version)
    }
}

impl Drop for DelegationHandle {
    fn drop(&mut self) {
        self.delegated_writes.0.lock().own_requests.remove(&self.request.id);
    }
}

/// Returns whether this is the key of a request or a closing record.
pub(crate) fn is_request_key(key: &[u8]) -> bool {
    is_member_key(key) && key.ends_with(KEY_SUFFIX.as_bytes())
}

/// Returns the id of the request that a record was written for or closes.
fn request_id(record: &ConsumerRecord) -> Option<i64> {
    std::str::from_utf8(header(record, REQUEST_ID_HEADER)?).ok()?.parse().ok()
}

pub(crate) fn header<'a>(record: &'a ConsumerRecord, name: &str) -> Option<&'a Bytes> {
    record.headers.iter().find(|(known, _)| &**known == name)?.1.as_ref()
}

#[cfg(test)]
mod tests {
    use connect_api::TimestampType;

    use super::super::fold::{fold, fold_pending};
    use super::super::records::RawConfig;
    use super::*;

    const TOPIC: &str = "configs";

    fn create(state: &ClusterState, name: &str) -> Vec<ConfigRecord> {
        config_writes::put_connector(state, name, RawConfig::new(), None)
    }

    fn request(id: i64, name: &str) -> DelegatedWrite {
        let state = ClusterState::default();
        DelegatedWrite::new(id, "w", &state, name, &create(&state, name)).unwrap()
    }

    fn read(record: ProducerRecord, offset: i64) -> ConsumerRecord {
        let ProducerRecord { key, value, headers, .. } = record;
        let timestamp_type = TimestampType::CreateTime;
        ConsumerRecord { partition_index: 0, offset, timestamp: 0, timestamp_type, key, value, headers }
    }

    /// Returns a request to create a connector. The record's offset equals the request id.
    fn request_record(id: i64, name: &str) -> ConsumerRecord {
        read(request(id, name).request_record(TOPIC), id)
    }

    /// Advances `state` to `offset` without changing anything else.
    fn read_up_to(offset: i64, state: ClusterState) -> ClusterState {
        fold(state, &read(config_writes::member_tombstone("nobody").encode(TOPIC), offset - 1)).0
    }

    /// Counts the delegated writes that the lock holder would add to a transaction. `state` is what the lock holder has
    /// read, and `preceding` holds the records that are already in the transaction.
    fn count_executed(delegated_writes: &DelegatedWrites, state: &ClusterState, preceding: &[ConfigRecord]) -> usize {
        let preceding: Vec<_> = preceding.iter().map(|record| record.encode(TOPIC)).collect();
        delegated_writes
            .records_to_execute(state, &preceding, TOPIC, Instant::now())
            .iter()
            .filter(|record| record.value.is_some())
            .count()
    }

    /// Workers of other versions read this format, so it must not change.
    #[test]
    fn request_format_is_stable_and_round_trips() {
        let delegation = request(7, "a").request_record(TOPIC);
        assert_eq!((delegation.key.as_deref(), &delegation.value), (Some(&b"worker-w asks"[..]), &None));
        let [(name, Some(value))] = &delegation.headers[..] else { panic!("{delegation:?}") };
        let expected = concat!(
            r#"{"v":1,"number":7,"connector":"a","config":null,"target_state":null,"commit":null,"#,
            r#""records":[{"key":"connector-a","value":"{\"properties\":{}}"}]}"#
        );
        assert_eq!((&**name, std::str::from_utf8(value).unwrap()), ("errand", expected));
        let (key, plain) = (delegation.key.clone(), create(&ClusterState::default(), "a")[0].encode(TOPIC));
        assert!(DelegatedWrite::decode(&read(delegation, 0)) == Some(request(7, "a")));

        let records = request(7, "a").records_to_write(TOPIC);
        let [written, closing] = &records[..] else { panic!("{records:?}") };
        let id = [(ByteString::from_static("errand-of"), Some(Bytes::from_static(b"7")))];
        assert_eq!((&written.headers[..], &closing.headers[..]), (&id[..], &id[..]));
        assert_eq!((&written.key, &written.value), (&plain.key, &plain.value));
        assert_eq!(
            (&closing.key, &closing.value),
            (&key, &None),
            "the closing record must share the request's key so that compaction removes the request"
        );
    }

    #[test]
    fn headers_are_delegated_in_either_field() {
        let records = [ConfigRecord::Connector("a".into(), None).with_header("h", "x".into())];
        let request = DelegatedWrite::new(7, "w", &ClusterState::default(), "a", &records).unwrap();
        let mut published = read(request.request_record(TOPIC), 0);
        let json = String::from_utf8(header(&published, REQUEST_HEADER).unwrap().to_vec()).unwrap();
        assert!(json.ends_with(r#""records":[{"key":"connector-a","value":null,"headers":{"h":"x"}}]}"#), "{json}");

        for field in [RECORDS_FIELD, RECORDS_WITH_HEADERS_FIELD] {
            published.headers[0].1 = Some(json.replace(RECORDS_FIELD, field).into());

            let written = DelegatedWrite::decode(&published).unwrap().records_to_write(TOPIC).remove(0);
            assert_eq!(written.headers, [("h".into(), Some("x".into())), ("errand-of".into(), Some("7".into()))]);
        }
    }

    #[test]
    fn request_must_affect_only_its_connector() {
        let state = ClusterState::default();
        for others in [create(&state, "b"), vec![ConfigRecord::Task("a-1".into(), 0, RawConfig::new())], Vec::new()] {
            assert!(DelegatedWrite::new(1, "w", &state, "a", &others).is_none(), "{others:?}");
        }
    }

    #[test]
    fn tasks_are_written_only_for_the_incarnation_that_requested_them() {
        let empty = ClusterState::default();
        let records = config_writes::put_tasks(&empty, "a", vec![RawConfig::new()]);
        let request = DelegatedWrite::new(1, "w", &empty, "a", &records).unwrap();
        let joined = config_writes::member_joined("w", crate::tests::member(1));
        let joined_at = |offset| fold(empty.clone(), &read(joined.encode(TOPIC), offset)).0;

        for (state, expected) in [(joined_at(4), records.len()), (empty.clone(), 0), (joined_at(6), 0)] {
            let delegated_writes = DelegatedWrites::default();
            delegated_writes.observe(&[read(request.request_record(TOPIC), 5)], Instant::now());

            assert_eq!(count_executed(&delegated_writes, &read_up_to(8, state), &[]), expected);
        }
    }

    #[test]
    fn request_runs_once_and_only_if_version_matches() {
        let delegated_writes = DelegatedWrites::default();
        let empty_state_at = |offset| read_up_to(offset, ClusterState::default());
        delegated_writes
            .observe(&[request_record(1, "a"), request_record(2, "a"), request_record(3, "b")], Instant::now());
        assert_eq!(
            count_executed(&delegated_writes, &empty_state_at(1), &[]),
            0,
            "the state does not include the first request yet"
        );
        assert_eq!(count_executed(&delegated_writes, &empty_state_at(2), &[]), 1);
        assert_eq!(
            count_executed(&delegated_writes, &empty_state_at(4), &[]),
            2,
            "only one of two requests to create the same name is executed"
        );
        assert_eq!(
            count_executed(&delegated_writes, &empty_state_at(4), &create(&empty_state_at(4), "b")),
            1,
            "the other name already exists"
        );
        assert!(delegated_writes.has_pending(Instant::now()), "the request is pending until its records are read");
        delegated_writes.observe(&[read(request(1, "a").records_to_write(TOPIC).remove(0), 4)], Instant::now());
        assert!(!delegated_writes.has_pending(Instant::now()));
    }

    #[test]
    fn delegated_create_stays_rejected_if_name_is_freed_in_same_transaction() {
        let delegated_writes = DelegatedWrites::default();
        let taken = fold_pending(ClusterState::default(), &create(&ClusterState::default(), "a")[0].encode(TOPIC));
        let taken = read_up_to(2, taken);
        for preceding in [config_writes::delete_connector("a"), Vec::new()] {
            delegated_writes.observe(&[request_record(1, "a")], Instant::now());
            assert_eq!(count_executed(&delegated_writes, &taken, &preceding), 0);
            assert!(!delegated_writes.has_pending(Instant::now()));
        }
    }

    /// The requester itself may have created the connector after its request timed out. Executing the request would
    /// then create the connector twice.
    #[test]
    fn delegated_create_is_dropped_if_the_transaction_creates_and_deletes_the_connector() {
        let (delegated_writes, empty) = (DelegatedWrites::default(), read_up_to(2, ClusterState::default()));
        delegated_writes.observe(&[request_record(1, "a")], Instant::now());
        assert_eq!(
            count_executed(
                &delegated_writes,
                &empty,
                &[create(&empty, "a"), config_writes::delete_connector("a")].concat()
            ),
            0
        );
    }

    #[test]
    fn outcome_is_unknown_if_it_is_read_after_the_compaction_lag() {
        let (delegated_writes, start) = (Arc::<DelegatedWrites>::default(), Instant::now());
        let handle = delegated_writes.track(request(1, "a"), start);
        // Compaction has removed the connector record and kept the closing record.
        delegated_writes.observe(
            &[read(request(1, "a").closing_record(TOPIC), 6)],
            start + Duration::from_millis(COMPACTION_LAG_MS),
        );
        assert!(handle.may_be_compacted());
        assert_eq!(handle.written_offsets(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn cancelled_or_expired_request_is_not_executed() {
        let delegated_writes = DelegatedWrites::default();
        delegated_writes.observe(&[request_record(1, "a")], Instant::now());
        assert!(delegated_writes.has_pending(Instant::now()));
        delegated_writes.observe(&[read(request(1, "a").closing_record(TOPIC), 2)], Instant::now());
        assert!(!delegated_writes.has_pending(Instant::now()));
        delegated_writes.observe(&[request_record(3, "a")], Instant::now());
        tokio::time::advance(MIN_REQUEST_TTL).await;
        assert_eq!(count_executed(&delegated_writes, &read_up_to(4, ClusterState::default()), &[]), 0);
    }

    #[test]
    fn requester_gets_offsets_only_after_all_records_are_read() {
        let (delegated_writes, before) = (Arc::<DelegatedWrites>::default(), ClusterState::default());
        let delegation = delegated_writes.track(request(1, "a"), Instant::now());
        assert!(!delegation.is_resolved(&before) && !delegation.is_written());
        let records = request(1, "a").records_to_write(TOPIC);
        let after = fold_pending(before.clone(), &records[0]);
        for (offset, record, is_resolved) in [(5, &records[0], false), (6, &records[1], true)] {
            delegated_writes.observe(&[read(record.clone(), offset)], Instant::now());
            assert!(delegation.is_written(), "the request counts as written after its first record");
            assert_eq!(
                (delegation.is_resolved(&after), delegation.written_offsets()),
                (is_resolved, is_resolved.then(|| vec![5]))
            );
        }
        let other = delegated_writes.track(request(2, "a"), Instant::now());
        assert!(!other.is_resolved(&before) && other.is_resolved(&after), "a conflicting write resolves the request");
    }
}
