//! Defines the connector's source offset, in the format that Debezium writes to the offset topic. An LSN is a position
//! in PostgreSQL's write-ahead log (WAL).
//!
//! Either connector can resume from an offset written by the other.
//!
//! | Field | Content |
//! |---|---|
//! | `lsn` | the LSN of the last event, or the end of the last transaction |
//! | `lsn_commit` | the end of the last complete transaction |
//! | `lsn_proc` | like `lsn`, but only for events that Debezium counts as completely processed |
//! | `lsn_events_processed` | the number of row changes seen at `lsn`; one statement can write many rows at one LSN |
//! | `messageType` | the type of the last event |
//! | `txId`, `ts_usec` | the transaction ID and its commit time |
//! | `snapshot`, `last_snapshot_record`, `snapshot_completed` | set during a snapshot; the last two mark its last row |
//! | `transaction_id`, `transaction_data_collection_order_TABLE` | event counts for the current transaction |
//! | `incremental_snapshot_...` | the [progress] of an incremental snapshot |
//! | `server_id`, `max_commit_usec` | the [lineage] (server and history) of the LSNs; not written by Debezium |
//! | `backfill_tables` | new tables whose rows are still to be read; not written by Debezium |
//! | `backfill_progress` | the unread tables and pages of a snapshot or [backfill]; not written by Debezium |
//! | `lsn_pending_commit` | inside a transaction, the LSN of its commit; only with `provide.positions` |

mod backfill;
mod key;
mod lineage;
mod position;
mod progress;

use connect_api::{ByteString, FieldMap, Value};
use connect_java_compat::hash_order;

use crate::stream::Lsn;

pub(super) use backfill::{BackfillProgress, BackfillState, Cursor, PagePosition};
#[doc(hidden)]
pub use key::decode_key;
pub(super) use key::{KeyValue, RowKey};
pub(super) use lineage::{Lineage, ServerId};
pub(super) use progress::{ChunkRequest, IncrementalProgress, RequestedTable};

const LSN: &str = "lsn";
const LSN_COMMIT: &str = "lsn_commit";
const LSN_PENDING_COMMIT: &str = "lsn_pending_commit";
const LSN_PROC: &str = "lsn_proc";
const LSN_EVENTS_PROCESSED: &str = "lsn_events_processed";
const MESSAGE_TYPE: &str = "messageType";
const TX_ID: &str = "txId";
const TS_USEC: &str = "ts_usec";
const SNAPSHOT: &str = "snapshot";
const SNAPSHOT_COMPLETED: &str = "snapshot_completed";
const LAST_SNAPSHOT_RECORD: &str = "last_snapshot_record";
const TRANSACTION_ID: &str = "transaction_id";
const TRANSACTION_TABLE: &str = "transaction_data_collection_order_";
const BACKFILL_TABLES: &str = "backfill_tables";

/// The value of the [`SNAPSHOT`] field during a snapshot. Older Debezium versions write `true`.
const INITIAL: &str = "INITIAL";
/// The [`MESSAGE_TYPE`] that older Debezium versions write for a row change that they skipped.
const NOOP: &str = "NOOP";

/// The number of fields with fixed names, which is used to preallocate the field list.
const FIELDS_MAX: usize = 15;

/// The position after the last processed event, and the state needed to resume there.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Offset {
    /// The event's LSN. If no event has been streamed yet, the LSN at which streaming starts.
    pub lsn: Lsn,
    /// The end of the last complete transaction, or the LSN at which streaming starts.
    pub commit: Option<Lsn>,
    /// The LSN of the current transaction's commit record. Set only if events have positions.
    pub pending_commit: Option<Lsn>,
    /// The event's transaction ID.
    pub transaction: Option<u32>,
    /// The commit time or snapshot time, in microseconds since the Unix epoch.
    pub time: i64,
    /// The event's type, or `None` if there has been no event yet.
    pub event: Option<EventKind>,
    pub snapshot: SnapshotState,
    /// Event counts for the current transaction, if `provide.transaction.metadata` is set.
    pub counts: Option<TransactionCounts>,
    pub incremental: IncrementalProgress,
    /// `None` for an offset written by Debezium or by an older release.
    pub lineage: Option<Lineage>,
    /// Tables that appeared while streaming and whose existing rows are still to be read, as `schema.table`.
    pub backfill: Vec<String>,
    pub copies: BackfillProgress,
    /// The last LSN that Debezium counts as completely processed (`lsn_proc`).
    last_processed_lsn: Option<Lsn>,
    /// The number of row changes seen at `lsn`.
    rows: u64,
}

/// Debezium's `messageType` values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EventKind {
    Begin,
    Commit,
    Insert,
    Update,
    Delete,
    Truncate,
    Message,
}

/// Whether the offset belongs to a snapshot row.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum SnapshotState {
    #[default]
    None,
    /// More rows follow, and it is unknown which, so a restart repeats the whole snapshot.
    InProgress,
    /// This is the last row of the snapshot.
    Completed,
}

/// Event counts for a transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct TransactionCounts {
    pub transaction: u32,
    /// The count for each table.
    pub tables: Vec<(String, i64)>,
}

impl EventKind {
    const ALL: [(EventKind, &'static str); 7] = [
        (EventKind::Begin, "BEGIN"),
        (EventKind::Commit, "COMMIT"),
        (EventKind::Insert, "INSERT"),
        (EventKind::Update, "UPDATE"),
        (EventKind::Delete, "DELETE"),
        (EventKind::Truncate, "TRUNCATE"),
        (EventKind::Message, "MESSAGE"),
    ];

    fn as_str(self) -> &'static str {
        EventKind::ALL.iter().find(|(event, _)| *event == self).map_or("", |(_, word)| *word)
    }

    fn from_name(name: &str) -> Option<EventKind> {
        if name == NOOP {
            return Some(EventKind::Insert);
        }
        EventKind::ALL.iter().find(|(_, known)| *known == name).map(|(event, _)| *event)
    }

    fn is_row_change(self) -> bool {
        matches!(self, EventKind::Insert | EventKind::Update | EventKind::Delete | EventKind::Truncate)
    }
}

impl TransactionCounts {
    pub fn total(&self) -> i64 {
        self.tables.iter().map(|(_, events)| events).sum()
    }

    pub fn for_table(&self, table: &str) -> i64 {
        self.tables.iter().find(|(name, _)| name == table).map_or(0, |(_, events)| *events)
    }

    pub fn add(&mut self, table: &str, events: usize) {
        let events = events as i64;
        match self.tables.iter_mut().find(|(name, _)| name == table) {
            Some((_, count)) => *count += events,
            None => self.tables.push((table.to_owned(), events)),
        }
    }
}

impl Offset {
    /// Creates an offset from which streaming starts at `lsn`.
    pub fn starting_at(lsn: Lsn) -> Offset {
        Offset { lsn, commit: Some(lsn), ..Offset::default() }
    }

    /// Rewinds the offset for a WAL that diverges at the given LSN. Any partly delivered transaction is forgotten.
    pub fn rewind_to_fork(&self, fork_lsn: Lsn) -> Offset {
        Offset { lineage: self.lineage.clone(), ..self.restart_at(self.resume_lsn().min(fork_lsn)) }
    }

    /// Returns a new offset at an unrelated LSN. Incremental snapshots continue, and backfills start their tables over.
    pub fn restart_at(&self, lsn: Lsn) -> Offset {
        let mut copies = self.copies.clone();
        copies.update(|state| state.cursors.clear());

        let backfill = self.backfill.clone();
        Offset { incremental: self.incremental.clone(), backfill, copies, ..Offset::starting_at(lsn) }
    }

    /// Returns whether the existing rows of a table are still to be read.
    pub fn awaits_rows(&self, oid: u32, name: &str) -> bool {
        self.copies.is_queued(oid) || self.backfill.iter().any(|table| table == name)
    }

    /// Advances the offset to the slot's confirmed LSN, which is ahead of it. If a partly delivered transaction commits
    /// after that LSN, its delivered events are still recognized as duplicates.
    pub fn catch_up(&mut self, confirmed: Lsn) {
        if matches!(self.event, None | Some(EventKind::Commit)) {
            self.lsn = confirmed;
        }
        self.commit = Some(confirmed);
    }

    /// Returns the server that the LSNs belong to, if known.
    pub fn server(&self) -> Option<&ServerId> {
        self.lineage.as_ref().map(|lineage| &lineage.server)
    }

    /// Creates the offset of a snapshot row. Streaming starts at `lsn` after the snapshot.
    pub fn for_snapshot(lsn: Lsn, transaction: u32, time: i64, snapshot: SnapshotState) -> Offset {
        Offset { lsn, transaction: Some(transaction), time, snapshot, ..Offset::default() }
    }

    pub fn begin(&mut self, lsn: Lsn, transaction: u32, time: i64) {
        self.advance(lsn, EventKind::Begin);
        self.pending_commit = None;
        (self.transaction, self.time, self.rows) = (Some(transaction), time, 0);
        if let Some(lineage) = &mut self.lineage {
            lineage.max_commit_time = lineage.max_commit_time.max(time);
        }
    }

    /// Advances past a row change or a truncation.
    pub fn advance_past_change(&mut self, lsn: Lsn, event: EventKind) {
        let is_same_lsn = self.lsn == lsn && self.is_after_change();
        self.rows = if is_same_lsn { self.rows + 1 } else { 1 };
        self.advance(lsn, event);
        self.last_processed_lsn = Some(lsn);
    }

    /// Advances past a logical decoding message. A non-transactional message counts as its own transaction.
    pub fn advance_past_message(&mut self, lsn: Lsn, is_transactional: bool) {
        self.advance(lsn, EventKind::Message);
        if !is_transactional {
            self.pending_commit = None;
            (self.transaction, self.commit, self.last_processed_lsn, self.rows) = (None, Some(lsn), Some(lsn), 0);
        }
    }

    /// Advances to the end of a transaction, or past WAL that has no changes.
    pub fn commit(&mut self, end: Lsn) {
        self.advance(end, EventKind::Commit);
        self.pending_commit = None;
        (self.commit, self.last_processed_lsn, self.rows) = (Some(end), Some(end), 0);
    }

    fn advance(&mut self, lsn: Lsn, event: EventKind) {
        (self.lsn, self.event, self.snapshot) = (lsn, Some(event), SnapshotState::None);
    }

    /// Returns the LSN to request from the server, which only sends whole transactions. `0/0` means the start of the
    /// slot.
    pub fn resume_lsn(&self) -> Lsn {
        let start_lsn = if self.event.is_none() { self.lsn } else { Lsn::default() };
        self.commit.unwrap_or(start_lsn)
    }

    /// Returns the LSN that can be confirmed to the server once this offset is durable.
    pub fn flushable_lsn(&self) -> Lsn {
        if self.snapshot == SnapshotState::InProgress { Lsn::default() } else { self.resume_lsn() }
    }

    /// Returns the highest LSN that the connector has seen. A slot that starts after it has lost changes.
    pub fn max_lsn(&self) -> Lsn {
        self.lsn.max(self.resume_lsn())
    }

    pub fn is_after_change(&self) -> bool {
        self.event.is_some_and(EventKind::is_row_change)
    }

    /// Returns the number of row changes at the last event's LSN, including that event.
    pub fn rows_at_lsn(&self) -> u64 {
        self.rows
    }

    /// Encodes the offset for the offset topic.
    pub fn fields(&self) -> FieldMap {
        // Debezium and older releases cannot finish an interrupted snapshot, and so have to repeat it.
        let is_in_snapshot = self.snapshot != SnapshotState::None || !self.copies.initial.is_empty();

        let position = |lsn: Lsn| Value::Int64(lsn.0 as i64);
        let mut fields: Vec<(&'static str, Option<Value>)> = Vec::with_capacity(FIELDS_MAX);
        fields.extend([
            (LSN_PROC, self.last_processed_lsn.map(position)),
            (LSN_EVENTS_PROCESSED, (self.rows > 0).then_some(Value::Int64(self.rows as i64))),
        ]);
        if is_in_snapshot {
            fields.push((LAST_SNAPSHOT_RECORD, Some(Value::Boolean(self.snapshot == SnapshotState::Completed))));
        }
        let event = self.event.map(|event| Value::String(ByteString::from_static(event.as_str())));
        let commit = self.commit.filter(|_| self.event.is_some());
        fields.extend([
            (MESSAGE_TYPE, event),
            (LSN_COMMIT, commit.map(position)),
            (LSN, Some(position(self.lsn))),
            (TX_ID, self.transaction.map(|transaction| Value::Int64(transaction.into()))),
            (TS_USEC, Some(Value::Int64(self.time))),
        ]);
        if is_in_snapshot {
            fields.push((SNAPSHOT, Some(Value::String(ByteString::from_static(INITIAL)))));
            fields.push((SNAPSHOT_COMPLETED, Some(Value::Boolean(self.snapshot == SnapshotState::Completed))));
        }
        fields.extend(self.lineage.iter().flat_map(Lineage::fields));
        fields.push(self.copies.field());
        fields.push((LSN_PENDING_COMMIT, self.pending_commit.map(position)));
        if !self.backfill.is_empty() {
            let tables = serde_json::Value::from(self.backfill.clone());
            fields.push((BACKFILL_TABLES, Some(Value::text(tables.to_string()))));
        }

        // Every change has an offset. With an exact count, the map is allocated once.
        fields.retain(|(_, value)| value.is_some());
        let fields = fields.into_iter().map(|(name, value)| (ByteString::from_static(name), value.unwrap_or_default()));

        if self.counts.is_none() && self.incremental.is_finished() {
            return fields.collect();
        }
        let counts = self.counts.iter().flat_map(TransactionCounts::fields);
        let mut fields: Vec<_> = fields.chain(counts).chain(self.incremental.fields()).collect();
        hash_order::sort(&mut fields, |(name, _)| name);
        fields.into_iter().collect()
    }

    /// Decodes an offset written by this connector or by any version of Debezium.
    pub fn read(fields: &FieldMap) -> Result<Offset, String> {
        let number = |name: &str| fields.get(name).and_then(Value::as_i64);
        let position = |name: &str| number(name).map(|lsn| Lsn(lsn as u64));
        let is_true = |name: &str| match fields.get(name) {
            Some(Value::Boolean(flag)) => *flag,
            Some(Value::String(text)) => matches!(&**text, "true" | INITIAL),
            _ => false,
        };
        let event = match fields.get(MESSAGE_TYPE).and_then(Value::as_str) {
            Some(word) => Some(EventKind::from_name(word).ok_or_else(|| format!("unknown {MESSAGE_TYPE} {word:?}"))?),
            None => None,
        };
        let is_completed = is_true(SNAPSHOT_COMPLETED) || is_true(LAST_SNAPSHOT_RECORD);
        let copies = BackfillProgress::read(fields)?;

        Ok(Offset {
            lsn: position(LSN).ok_or_else(|| {
                format!(
                    "it has no {LSN} field, so it belongs to a different kind of database. Use a different \
                     connector name"
                )
            })?,
            commit: position(LSN_COMMIT),
            pending_commit: position(LSN_PENDING_COMMIT),
            transaction: number(TX_ID).map(|transaction| transaction as u32),
            time: number(TS_USEC).unwrap_or_default(),
            event,
            snapshot: match (is_true(SNAPSHOT) && copies.initial.is_empty(), is_completed) {
                (false, _) => SnapshotState::None,
                (true, false) => SnapshotState::InProgress,
                (true, true) => SnapshotState::Completed,
            },
            counts: TransactionCounts::read(fields),
            incremental: IncrementalProgress::read(fields)?,
            last_processed_lsn: position(LSN_PROC),
            rows: number(LSN_EVENTS_PROCESSED).map_or(0, |rows| rows as u64),
            lineage: Lineage::read(fields),
            copies,
            backfill: match fields.get(BACKFILL_TABLES).and_then(Value::as_str) {
                Some(tables) => serde_json::from_str(tables).map_err(|error| format!("{BACKFILL_TABLES}: {error}"))?,
                None => vec![],
            },
        })
    }
}

impl TransactionCounts {
    fn fields(&self) -> impl Iterator<Item = (ByteString, Value)> {
        let transaction = (ByteString::from_static(TRANSACTION_ID), Value::text(self.transaction.to_string()));
        let table = |(name, events): &(String, i64)| {
            (ByteString::from(format!("{TRANSACTION_TABLE}{name}")), Value::Int64(*events))
        };
        std::iter::once(transaction).chain(self.tables.iter().map(table))
    }

    fn read(fields: &FieldMap) -> Option<TransactionCounts> {
        let transaction = fields.get(TRANSACTION_ID)?.as_str()?.parse().ok()?;
        let table =
            |(name, events): (&str, &Value)| Some((name.strip_prefix(TRANSACTION_TABLE)?.to_owned(), events.as_i64()?));
        Some(TransactionCounts { transaction, tables: fields.iter().filter_map(table).collect() })
    }
}

#[cfg(test)]
mod tests;
