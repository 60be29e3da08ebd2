//! Converts the change stream to source records and tracks the offset after each event.

mod backfill;
mod blocks;
mod incremental;
mod shapes;
mod stamps;

use std::sync::Arc;

use connect_api::{ByteString, Bytes, ConnectError, Record, Result, SourceOffset, SourcePartition, SourceRecord};
use connect_capture::{BlockBuilder, FastMap, NameFilter, RunTracker, SkippedOperations};
use connect_change_events::CopyMarker;

use self::shapes::SentShapes;
use super::dedup::DeliveredPrefix;
use super::incremental::{ChunkScheduler, SignalSettings};
use super::ledger::TableLedger;
use super::offset::{EventKind, Lineage, Offset, SnapshotState, TransactionCounts};
use super::progress::IncrementalCount;
use crate::Relation;
use crate::records::{
    RecordContext, RecordFactory, RowChange, SourcePosition, TableRecordBuilder, TransactionPosition, TypeCatalog,
};
use crate::stream::{self, Lsn, Message};

/// The pseudo table name under which logical decoding messages are counted in transaction metadata.
const MESSAGES_PSEUDO_TABLE: &str = "LOGICAL_DECODING_MESSAGE";
const MICROS_PER_MILLI: i64 = 1000;
const NANOS_PER_MICRO: i64 = 1000;
const NANOS_PER_MILLI: i64 = 1_000_000;

/// Settings that control which events become records.
#[derive(Debug, Clone)]
pub(super) struct EventSettings {
    pub skipped: SkippedOperations,
    /// Filter for the prefixes of logical decoding messages.
    pub messages: NameFilter,
    /// `provide.transaction.metadata`
    pub provides_transaction_metadata: bool,
    /// `None` if signals are disabled.
    pub signals: Option<SignalSettings>,
}

/// Converts the messages of a replication slot to records and offsets.
pub(super) struct ChangeProcessor {
    records: Arc<RecordFactory>,
    events: EventSettings,
    partition: SourcePartition,
    /// Tables by OID. `None` marks a table that is not captured.
    tables: FastMap<u32, Option<Arc<TableRecordBuilder>>>,
    shapes: SentShapes,
    ledger: Arc<TableLedger>,
    /// `None` unless events have positions.
    runs: Option<Arc<RunTracker>>,
    /// The offset after the last event, whether or not the event produced a record.
    offset: Offset,
    /// The offset of the last record.
    last_record_offset: SourceOffset,
    /// Whether `offset` has moved past the offset of the last record. If so, it must be committed without a record.
    has_unreported_offset: bool,
    /// The part of the next transaction that is already in Kafka.
    dedup: Option<DeliveredPrefix>,
    /// The end of the WAL when the stream started. All resent events come before this LSN.
    wal_end: Lsn,
    /// The ID of the current transaction, or `None` between transactions.
    transaction: Option<u32>,
    /// The replication origin of the current transaction, if it has one: the origin's name and its commit LSN.
    origin: Option<(ByteString, u64)>,
    /// The end LSN of the last transaction seen, for the `source` block of records.
    last_commit: Option<u64>,
    /// Buffer for the records of the current event.
    pending: Vec<Record>,
    /// The rows that `offset` has passed, and that are not in a record yet.
    blocks: BlockBuilder,
    /// The number of changes that have got an event or a row in a block.
    sent_changes: u64,
    /// State of the current incremental snapshot chunk.
    chunks: ChunkScheduler,
    incremental_count: IncrementalCount,
    /// The tables available to incremental snapshots, as of the last signal.
    readable_tables: Vec<String>,
}

impl ChangeProcessor {
    /// Creates a processor that resumes after `offset`. `wal_end` is the server's current end of WAL.
    pub fn new(
        records: Arc<RecordFactory>,
        events: EventSettings,
        partition: SourcePartition,
        mut offset: Offset,
        wal_end: Lsn,
    ) -> ChangeProcessor {
        let dedup = DeliveredPrefix::from_offset(&offset);
        let last_commit = offset.event.and(offset.commit).map(|commit| commit.0);
        if offset.event.is_none() {
            offset.commit = Some(offset.lsn);
        }
        if dedup.is_none() || !events.provides_transaction_metadata {
            offset.counts = None;
        }
        offset.snapshot = SnapshotState::None;
        if !offset.incremental.is_finished() {
            let has_signals = events.signals.is_some();
            tracing::info!(
                has_signals,
                "an incremental snapshot is in progress; it will resume if signals are enabled"
            );
        }
        ChangeProcessor {
            records,
            events,
            partition,
            tables: FastMap::default(),
            shapes: SentShapes::default(),
            ledger: Arc::default(),
            runs: None,
            last_record_offset: Arc::new(offset.fields()),
            has_unreported_offset: offset.event.is_none(),
            offset,
            dedup,
            wal_end,
            transaction: None,
            origin: None,
            last_commit,
            pending: vec![],
            blocks: BlockBuilder::default(),
            sent_changes: 0,
            chunks: ChunkScheduler::default(),
            incremental_count: IncrementalCount::default(),
            readable_tables: vec![],
        }
    }

    pub fn with_ledger(self, ledger: Arc<TableLedger>) -> ChangeProcessor {
        ChangeProcessor { ledger, ..self }
    }

    pub fn ledger(&self) -> &TableLedger {
        &self.ledger
    }

    /// Returns the record builder of a captured table.
    pub fn table(&self, oid: u32) -> Option<&TableRecordBuilder> {
        self.tables.get(&oid)?.as_deref()
    }

    pub fn record_factory(&self) -> &RecordFactory {
        &self.records
    }

    /// Returns the offset after the last event.
    pub fn offset(&self) -> &Offset {
        &self.offset
    }

    /// Ties all later offsets to the current server, and ensures that the next offset is committed even if there are no
    /// changes.
    pub fn adopt_lineage(&mut self, current: Lineage) {
        match &mut self.offset.lineage {
            Some(lineage) if lineage.server == current.server => return,
            Some(lineage) => lineage.server = current.server,
            None => self.offset.lineage = Some(current),
        }
        (self.last_record_offset, self.has_unreported_offset) = (Arc::new(self.offset.fields()), true);
    }

    /// Records that the server's WAL is not the one that the offset belongs to.
    pub fn mark_diverged(&mut self) {
        if let Some(lineage) = &mut self.offset.lineage {
            lineage.has_diverged = true;
        }
    }

    /// Registers the table definition that applies to subsequent changes.
    pub fn register_table(&mut self, relation: &Relation, types: &TypeCatalog) -> Result<()> {
        let records = self.records.table(relation, types)?;
        warn_about_omitted_columns(records.name(), &records);

        self.tables.insert(relation.id, Some(Arc::new(records)));
        self.shapes.expire(relation.id);
        Ok(())
    }

    /// Returns an enum label in the changed row that the table's schema does not list yet.
    pub fn unknown_enum_label<'a>(&self, event: &'a stream::Event) -> Option<(&'a Arc<Relation>, &'a str)> {
        let (stream::Event::Insert { relation, new } | stream::Event::Update { relation, new, .. }) = event else {
            return None;
        };
        Some((relation, self.table(relation.id)?.unknown_enum_label(new)?))
    }

    /// Marks a table as not captured, so that its changes produce no records.
    pub fn skip_table(&mut self, relation: &Relation) {
        self.tables.insert(relation.id, None);

        if self.ledger.states_shapes() {
            self.ledger.on_unselected_table(relation.id);
        }
    }

    pub fn sent_changes(&self) -> u64 {
        self.sent_changes
    }

    /// Processes a message and appends any resulting records to `out`. A row may stay in a block until
    /// [`ChangeProcessor::end_batch`]. `now` is in nanoseconds since the Unix epoch.
    pub fn process(&mut self, message: Message, now: i64, out: &mut Vec<SourceRecord>) -> Result<()> {
        let Message { lsn, event } = message;
        self.ledger.observe(&event);

        match event {
            stream::Event::Begin { transaction, commit, committed_at } => {
                self.begin(lsn, transaction, committed_at)?;
                self.offset.pending_commit = self.runs.is_some().then_some(commit);
            }
            stream::Event::Commit { end, .. } => self.commit(end, out)?,
            stream::Event::Insert { relation, new } => {
                self.change(lsn, EventKind::Insert, &[relation], RowChange::Insert(&new), now)?;
            }
            stream::Event::Update { relation, old, new } => {
                let old = old.as_ref().map(|old| &old.values()[..]);
                self.change(lsn, EventKind::Update, &[relation], RowChange::Update { old, new: &new }, now)?;
            }
            stream::Event::Delete { relation, old } => {
                self.change(lsn, EventKind::Delete, &[relation], RowChange::Delete(old.values()), now)?;
            }
            stream::Event::Truncate { relations, .. } => {
                self.change(lsn, EventKind::Truncate, &relations, RowChange::Truncate, now)?;
            }
            stream::Event::LogicalMessage { is_transactional, prefix, content } => {
                self.logical_message(lsn, is_transactional, &prefix, content, now)?;
            }
            stream::Event::Origin { name, commit } => self.origin = Some((name.into(), commit.0)),
            stream::Event::Keepalive => self.handle_keepalive(lsn),
            // The caller has already looked these up in the catalog.
            stream::Event::Relation(_) | stream::Event::Type { .. } => {}
        }
        self.append_departures(now)?;
        self.emit_pending(out);
        self.chunks.advance_to(self.offset.resume_lsn());
        match self.chunks.take_closed_window() {
            Some(window) => self.emit_chunk_rows(window, now, out),
            None => Ok(()),
        }
    }

    fn begin(&mut self, lsn: Lsn, transaction: u32, time: i64) -> Result<()> {
        (self.transaction, self.origin) = (Some(transaction), None);
        self.chunks.on_begin(transaction);
        let is_resent = self.dedup.as_ref().is_some_and(|dedup| dedup.is_for_transaction(self.transaction));
        if !is_resent {
            self.offset.begin(lsn, transaction, time);
        }
        if self.events.provides_transaction_metadata && (!is_resent || self.offset.counts.is_none()) {
            self.offset.counts = Some(TransactionCounts { transaction, tables: vec![] });
            self.pending.push(self.records.begin(&transaction_event_id(transaction, lsn), time / MICROS_PER_MILLI)?);
        }
        Ok(())
    }

    fn commit(&mut self, end: Lsn, out: &mut Vec<SourceRecord>) -> Result<()> {
        (self.transaction, self.dedup) = (None, None);
        self.offset.commit(end);
        if let Some(TransactionCounts { transaction, tables }) = &self.offset.counts {
            let time = self.offset.time / MICROS_PER_MILLI;
            self.pending.push(self.records.end(&transaction_event_id(*transaction, end), tables, time)?);
            self.emit_pending(out);
            self.offset.counts = None;
        }
        self.last_commit = Some(end.0);
        self.has_unreported_offset = true;
        Ok(())
    }

    /// Handles a change to one table, or a truncation of several tables.
    fn change(
        &mut self,
        lsn: Lsn,
        event: EventKind,
        relations: &[Arc<Relation>],
        change: RowChange<'_>,
        now: i64,
    ) -> Result<()> {
        relations.iter().for_each(|relation| self.chunks.on_change(relation, change));
        if self.is_duplicate(lsn, relations.len()) {
            return Ok(());
        }
        for relation in relations {
            self.offset.advance_past_change(lsn, event);
            self.handle_signal_change(relation, change);
            if event != EventKind::Truncate || !self.events.skipped.has_truncate() {
                self.build_records(lsn, relation, change, now)?;
            } else if let Some(records) = self.table(relation.id) {
                self.ledger.on_skipped_truncate(records.name());
            }
        }
        Ok(())
    }

    fn build_records(&mut self, lsn: Lsn, relation: &Relation, change: RowChange<'_>, now: i64) -> Result<()> {
        let records = &match self.tables.get(&relation.id) {
            Some(Some(records)) if self.ledger.is_covered_by_snapshot(records, change) => return Ok(()),
            Some(Some(records)) => records.clone(),
            Some(None) => return Ok(()),
            None => {
                let Relation { schema, name, .. } = relation;
                return Err(ConnectError::fatal(format!(
                    "received a change for {schema}.{name} before its Relation message"
                )));
            }
        };

        // The table may have been dropped or renamed before the run began.
        self.announce(records, now)?;

        if !self.append_to_block(records, change, now)? && !self.append_events(lsn, records, change, now)? {
            return Ok(());
        }

        self.sent_changes += 1;
        if !self.is_signal_table(relation) && !self.shapes.is_superseded(relation.id) {
            self.ledger.on_change(records, change);
        }
        Ok(())
    }

    /// Returns whether the change has any events.
    fn append_events(
        &mut self,
        lsn: Lsn,
        records: &TableRecordBuilder,
        change: RowChange<'_>,
        now: i64,
    ) -> Result<bool> {
        let name = records.name();
        let position = self.position(lsn);
        let transaction_position = self.offset.counts.as_ref().map(|counts| TransactionPosition {
            skips_deletions: self.events.skipped.has_delete(),
            ..counts.next_position(name, lsn)
        });
        let context = RecordContext { position: &position, transaction: transaction_position.as_ref(), now };

        let mut start = self.pending.len();
        let events = self.ledger.append(records, &mut self.pending, change, &context)?;
        let emitted_events = events - self.events.skipped.remove_from(&mut self.pending);
        if emitted_events > 0 && self.ledger.states_shapes() {
            start = self.state_change(records, start, now)?;
        }
        self.stamp(start, name, Some(self.offset.position()));

        if let Some(counts) = &mut self.offset.counts
            && emitted_events > 0
        {
            counts.add(name, emitted_events);
        }
        Ok(emitted_events > 0)
    }

    fn logical_message(
        &mut self,
        lsn: Lsn,
        is_transactional: bool,
        prefix: &str,
        content: Bytes,
        now: i64,
    ) -> Result<()> {
        // A message has the LSN of the next WAL record, and is not among the rows that an offset counts there.
        if self.is_duplicate(lsn, usize::from(!self.offset.is_after_change())) {
            return Ok(());
        }
        self.offset.advance_past_message(lsn, is_transactional);
        // Only transactions carry a timestamp. If no transaction has been seen yet, use the current time.
        if self.offset.time == 0 {
            self.offset.time = now / NANOS_PER_MICRO;
        }
        if !is_transactional {
            (self.last_commit, self.has_unreported_offset) = (Some(lsn.0), true);
        }
        if self.events.messages.includes(prefix) {
            let position = self.position(lsn);
            let counts = self.offset.counts.as_mut().filter(|_| is_transactional);
            let transaction_position = counts.map(|counts| {
                let transaction_position = counts.next_position(MESSAGES_PSEUDO_TABLE, lsn);
                counts.add(MESSAGES_PSEUDO_TABLE, 1);
                transaction_position
            });
            let context = RecordContext { position: &position, transaction: transaction_position.as_ref(), now };
            self.pending.push(self.records.message(prefix, content, &context)?);
        }
        Ok(())
    }

    /// Handles a keepalive, which means that the server has nothing more to send up to `lsn`.
    fn handle_keepalive(&mut self, lsn: Lsn) {
        // If the partly delivered transaction has not been resent by now, it never will be, because none of its changes
        // are still published.
        if self.transaction.is_none() && lsn >= self.wal_end && self.dedup.take().is_some() {
            self.offset.counts = None;
        }
        let is_between_transactions = self.transaction.is_none() && self.dedup.is_none();
        if is_between_transactions && lsn > self.offset.resume_lsn() {
            self.offset.commit(lsn);
            self.has_unreported_offset = true;
        }
    }

    /// Returns whether this many events at `lsn` are already in Kafka.
    fn is_duplicate(&mut self, lsn: Lsn, events: usize) -> bool {
        let transaction = self.transaction;
        self.dedup.as_mut().is_some_and(|dedup| dedup.is_duplicate(transaction, lsn, events as u64))
    }

    fn position(&self, lsn: Lsn) -> SourcePosition {
        SourcePosition {
            time: self.offset.time,
            transaction: self.offset.transaction,
            lsn: Some(lsn.0),
            last_commit: self.last_commit,
            origin: self.origin.clone(),
            ..SourcePosition::default()
        }
    }

    /// Moves the buffered records to `out`. Only the last record of an event carries the new offset. If an earlier
    /// record carried it, a crash after that record would lose the remaining ones. For the same reason, any open blocks
    /// go with them.
    pub fn emit_pending(&mut self, out: &mut Vec<SourceRecord>) {
        if self.pending.is_empty() {
            return;
        }
        self.blocks.close(self.runs.as_deref(), &mut self.pending);

        let offset: SourceOffset = Arc::new(self.offset.fields());
        let last = self.pending.len() - 1;
        for (ordinal, record) in self.pending.drain(..).enumerate() {
            let source_offset = if ordinal == last { offset.clone() } else { self.last_record_offset.clone() };
            out.push(SourceRecord { source_partition: self.partition.clone(), source_offset, record });
        }
        (self.last_record_offset, self.has_unreported_offset) = (offset, false);
    }

    /// Emits a table's definition event with the offset after the last event.
    pub fn emit_definition(
        &mut self,
        records: &TableRecordBuilder,
        marker: Option<CopyMarker>,
        now: i64,
        out: &mut Vec<SourceRecord>,
    ) -> Result<()> {
        if matches!(marker, Some(CopyMarker::Begin(_))) {
            self.repeat_shape(records, now)?;
        }
        self.append_definition(records, now)?;

        if let (Some(marker), Some(record)) = (marker, self.pending.last_mut()) {
            marker.attach(record);
        }

        self.ledger.on_definition(records);
        self.emit_pending(out);
        Ok(())
    }

    /// Makes the table's definition event the last buffered record.
    fn append_definition(&mut self, records: &TableRecordBuilder, now: i64) -> Result<()> {
        let position = SourcePosition { time: now / NANOS_PER_MICRO, ..self.position(self.offset.lsn) };
        let context = RecordContext { position: &position, transaction: None, now };

        let start = self.pending.len();
        records.append_definition(&mut self.pending, &self.ledger.generated_columns(records.name()), &context)?;

        self.stamp(start, records.name(), None);
        Ok(())
    }

    /// Emits a heartbeat record with the offset after the last event.
    pub fn heartbeat(&mut self, now: i64, out: &mut Vec<SourceRecord>) -> Result<()> {
        self.pending.push(self.records.heartbeat(now / NANOS_PER_MILLI)?);
        self.emit_pending(out);
        Ok(())
    }

    /// Returns the current offset if it has advanced without producing a record.
    pub fn take_advanced_offset(&mut self) -> Option<(SourcePartition, SourceOffset)> {
        if self.blocks.has_open_blocks() || !std::mem::take(&mut self.has_unreported_offset) {
            return None;
        }
        self.last_record_offset = Arc::new(self.offset.fields());
        Some((self.partition.clone(), self.last_record_offset.clone()))
    }
}

impl TransactionCounts {
    /// Returns the transaction metadata for the next event of `table`.
    fn next_position(&self, table: &str, lsn: Lsn) -> TransactionPosition {
        TransactionPosition {
            id: transaction_event_id(self.transaction, lsn).into(),
            total_order: self.total() + 1,
            table_order: self.for_table(table) + 1,
            skips_deletions: false,
        }
    }
}

/// Formats the `ID:LSN` string that identifies a transaction in Debezium's events.
fn transaction_event_id(transaction: u32, lsn: Lsn) -> String {
    format!("{transaction}:{}", lsn.0)
}

/// Logs a warning about columns that are omitted because their types are unknown.
pub(super) fn warn_about_omitted_columns(table: &str, records: &TableRecordBuilder) {
    let columns = records.omitted_columns();
    if !columns.is_empty() {
        tracing::warn!(
            table,
            ?columns,
            "omitting columns with unknown types from records; set include.unknown.datatypes=true to include them \
             as bytes"
        );
    }
}

#[cfg(test)]
mod tests;
