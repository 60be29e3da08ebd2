//! Takes the initial snapshot, which reads tables as of one position (LSN) in the write-ahead log. Streaming then
//! continues from that position. The offsets record the unread pages, which the [backfill](super::backfill) reads after
//! an interruption.

mod sessions;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use connect_api::tables::{self, TableStatus};
use connect_api::{Condition, ConnectError, Record, Result, SourceOffset, SourcePartition, SourceRecord};
use connect_capture::{BlockBuilder, now_nanos};
use connect_change_events::ShapeEvent;
use connect_change_events::shape::announce_large_snapshot;
use connect_sql::{ErrorReason, SqlError};
use tokio::time::{Instant, sleep, timeout_at};

pub(super) use self::sessions::SnapshotSessions;
use super::altered::{TableState, check_table};
use super::catalog::{CatalogTable, columns};
use super::ledger::TableLedger;
use super::offset::{BackfillState, Cursor, Lineage, Offset, PagePosition, SnapshotState};
use super::processor::warn_about_omitted_columns;
use super::progress::SnapshotProgress;
use super::scan::{PartFilter, Range, RangeRows, Readers, TableScan, relation};
use super::structure::Structure;
use crate::Tuple;
use crate::records::{RecordContext, RecordFactory, RowChange, SnapshotMarker, SourcePosition, TableRecordBuilder};
use crate::stream::Lsn;

/// Approximate memory limit for a batch of rows.
const BATCH_BYTES_MAX: usize = 16 << 20;
/// From this estimated number of rows, a sink gains time by building a table's key after its rows.
const LARGE_TABLE_ROWS_MIN: u64 = 100_000;
/// How long each poll waits for a row.
const ROW_POLL_TIMEOUT: Duration = Duration::from_millis(500);

/// Compiling a catalog query takes longer than running it. Older servers lack the setting.
const DISABLE_JIT: &str = "\
    SELECT pg_catalog.set_config('jit', 'off', true) WHERE pg_catalog.current_setting('jit', true) IS NOT NULL";

/// The point in the WAL at which a snapshot is taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SnapshotPoint {
    /// The snapshot excludes changes from this LSN on.
    pub lsn: Lsn,
    pub transaction: u32,
    /// Microseconds since the Unix epoch.
    pub time: i64,
}

/// The offsets of a snapshot's records.
pub(super) struct SnapshotOffsets {
    current: Offset,
    /// The encoding of `current`, which all rows of a range share.
    in_progress: SourceOffset,
    last_row: SourceOffset,
    /// Where streaming starts afterwards.
    end: Offset,
}

/// A table to read, with its custom query if it has one.
pub(super) type PendingTable = (CatalogTable, Option<String>);

/// Reads tables one after another, each on as many sessions as it can keep busy.
pub(super) struct SnapshotReader {
    sessions: SnapshotSessions,
    records: Arc<RecordFactory>,
    partition: SourcePartition,
    point: SnapshotPoint,
    pending: VecDeque<PendingTable>,
    current_table: Option<CurrentTable>,
    /// The most recent row. It is held back because its offset and snapshot marker depend on whether more rows follow.
    held_row: Option<HeldRow>,
    is_finished: bool,
    offsets: SnapshotOffsets,
    /// Buffer for the current row's record.
    record_buffer: Vec<Record>,
    /// Has at most one open block, with the rows just before the held one.
    blocks: BlockBuilder,
    progress: SnapshotProgress,
    ledger: Arc<TableLedger>,
    /// Whether each table gets a definition event. `replicate` counts on exactly one.
    provides_definitions: bool,
    /// The server's estimates, by table OID.
    estimated_rows: HashMap<u32, u64>,
    /// The tables that have been read, but whose last row may still be held back.
    read_tables: Vec<CurrentTable>,
}

/// The table that is currently being read.
struct CurrentTable {
    name: String,
    scan: TableScan,
    readers: Readers,
    /// The ranges that have been started, each with its end.
    ranges: VecDeque<(RangeRows, PagePosition)>,
    row_count: u64,
    estimated_rows: Option<u64>,
}

impl CurrentTable {
    fn start_ranges(&mut self) {
        while self.ranges.len() < self.readers.open_ranges_max()
            && let Some(Range { query, end, .. }) = self.scan.next_range()
        {
            self.ranges.push_back((self.readers.start(query, None), end));
        }
    }

    fn report(&self, ledger: &TableLedger, state: tables::TableState, total: Option<u64>) {
        let status = TableStatus::new(state).with_topic(self.scan.records.topic());

        ledger.set_snapshot_status(&self.name, Some(status.with_progress(self.row_count, total)));
    }
}

struct HeldRow {
    row: Tuple,
    offset: SourceOffset,
    records: Arc<TableRecordBuilder>,
    is_first: bool,
    is_first_of_table: bool,
}

/// The item that follows a snapshot row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FollowedBy {
    Row,
    Table,
    Nothing,
}

impl SnapshotReader {
    /// Creates a reader. The main session must see the tables as of `point`, and must have set the
    /// [savepoint](super::altered::BEFORE_TABLE).
    pub fn new(
        sessions: SnapshotSessions,
        records: Arc<RecordFactory>,
        partition: SourcePartition,
        point: SnapshotPoint,
        mut offsets: SnapshotOffsets,
        pending: Vec<PendingTable>,
    ) -> SnapshotReader {
        offsets.update(|state| state.initial = pending.iter().map(|(table, _)| table.oid).collect());

        SnapshotReader {
            sessions,
            records,
            partition,
            progress: SnapshotProgress { table_count: pending.len(), ..SnapshotProgress::default() },
            pending: pending.into(),
            current_table: None,
            held_row: None,
            is_finished: false,
            offsets,
            point,
            record_buffer: vec![],
            blocks: BlockBuilder::default(),
            ledger: Arc::default(),
            provides_definitions: false,
            estimated_rows: HashMap::new(),
            read_tables: vec![],
        }
    }

    /// Lists the tables in the ledger, and sets the totals that their progress is compared with.
    pub fn reporting_to(mut self, ledger: Arc<TableLedger>, estimated_rows: HashMap<u32, u64>) -> SnapshotReader {
        for (CatalogTable { oid, schema, name, .. }, _) in &self.pending {
            let status = TableStatus::new(tables::TableState::Pending).with_topic(self.records.topic(schema, name));
            let status = status.with_progress(0, estimated_rows.get(oid).copied());
            ledger.set_snapshot_status(&format!("{schema}.{name}"), Some(status));
        }

        self.progress.estimated_rows = estimated_rows.values().sum();
        SnapshotReader { ledger, estimated_rows, ..self }
    }

    pub fn with_definitions(self, provides_definitions: bool) -> SnapshotReader {
        SnapshotReader { provides_definitions, ..self }
    }

    pub fn with_blocks(self, blocks: BlockBuilder) -> SnapshotReader {
        SnapshotReader { blocks, ..self }
    }

    fn close_table(&mut self, out: &mut Vec<SourceRecord>) -> Result<()> {
        let Some(table) = self.current_table.take() else { return Ok(()) };

        if self.provides_definitions && !self.ledger.states_shapes() {
            self.emit_definition(&table.scan, None, out)?;
        }

        self.offsets.update(|state| state.remove(table.scan.table.oid));
        self.read_tables.push(table);
        Ok(())
    }

    fn emit_definition(
        &mut self,
        scan: &TableScan,
        shape: Option<ShapeEvent>,
        out: &mut Vec<SourceRecord>,
    ) -> Result<()> {
        let records = &scan.records;
        let position = self.position(SnapshotMarker::Middle);
        let context = RecordContext { position: &position, transaction: None, now: now_nanos() };

        self.blocks.close(None, &mut self.record_buffer);

        let generated_columns = self.ledger.generated_columns(records.name());
        records.append_definition(&mut self.record_buffer, &generated_columns, &context)?;

        if let (Some(shape), Some(definition)) = (shape, self.record_buffer.last_mut()) {
            shape.attach(definition);

            // Only topics with blocks are private, so others keep their headers. The sink then builds the key after the
            // rows, which could fail forever for a named key that repeats or is null.
            let is_large = self.estimated_rows.get(&scan.table.oid).is_some_and(|rows| *rows >= LARGE_TABLE_ROWS_MIN);
            if is_large && self.blocks.is_enabled() && records.is_keyed_by_primary_key() {
                announce_large_snapshot(definition);
            }
        }

        // This event overtakes the held row, so its offset must not be past that row.
        self.hand_over(&self.offset_before_held_row(), out);
        Ok(())
    }

    fn offset_before_held_row(&self) -> SourceOffset {
        self.held_row.as_ref().map_or(&self.offsets.in_progress, |row| &row.offset).clone()
    }

    fn position(&self, snapshot: SnapshotMarker) -> SourcePosition {
        SourcePosition {
            snapshot,
            time: self.point.time,
            transaction: Some(self.point.transaction),
            lsn: Some(self.point.lsn.0),
            ..SourcePosition::default()
        }
    }

    /// Reports the tables whose rows have all been emitted.
    fn complete_tables(&mut self) {
        for table in self.read_tables.drain(..) {
            self.ledger.end_copy(&table.name);
            table.report(&self.ledger, tables::TableState::Streaming, Some(table.row_count));
        }
    }

    /// Describes how far the snapshot has come.
    pub fn progress(&self) -> Condition {
        let tables_left = self.pending.len() + usize::from(self.current_table.is_some());
        let progress = SnapshotProgress { tables_done: self.progress.table_count - tables_left, ..self.progress };

        progress.condition(self.current_table.as_ref().map(|table| table.name.as_str()))
    }

    /// Returns the offset at which streaming starts, once all rows have been emitted.
    pub fn end_offset(&self) -> Option<Offset> {
        self.is_finished.then(|| self.offsets.end.clone())
    }

    /// Reads the next batch of rows. The batch is empty if no row arrives in time.
    pub async fn read(&mut self, rows_max: usize) -> Result<Vec<SourceRecord>> {
        let deadline = Instant::now() + ROW_POLL_TIMEOUT;
        let mut out = vec![];
        let mut bytes = 0;

        while !self.is_finished && out.len() < rows_max && bytes < BATCH_BYTES_MAX && !self.blocks.is_batch_full() {
            let Some(current_table) = &mut self.current_table else {
                let can_continue = match self.pending.pop_front() {
                    Some(pending) => self.open_table(pending, &mut out).await?,
                    None => self.finish(&mut out).map(|()| true)?,
                };
                if can_continue {
                    continue;
                }
                break;
            };
            let Some((rows, _)) = current_table.ranges.front_mut() else {
                self.close_table(&mut out)?;
                continue;
            };

            if let Some(line) = rows.next_line() {
                bytes += line.len();
                self.progress.rows_read += 1;

                let row = current_table.scan.parse(&line, 0)?;
                self.push_row(row, &mut out)?;
            } else if let Some(error) = rows.error() {
                return Err(table_error(error.clone(), &current_table.name));
            } else if rows.is_finished() {
                self.close_range();
            } else if timeout_at(deadline, rows.wait()).await.is_err() {
                break;
            }
        }

        self.blocks.end_batch(None, &mut self.record_buffer);
        self.hand_over(&self.offset_before_held_row(), &mut out);

        if let Some(table) = &self.current_table {
            let total = table.estimated_rows.map(|rows| rows.max(table.row_count));
            table.report(&self.ledger, tables::TableState::Copying, total);
        }
        Ok(out)
    }

    fn close_range(&mut self) {
        let Some(table) = &mut self.current_table else { return };
        let Some((_, next)) = table.ranges.pop_front() else { return };
        table.start_ranges();

        if !table.ranges.is_empty() {
            let cursor = Cursor { next, rows: table.row_count, ..table.scan.start() };
            self.offsets.update(|state| state.cursors = [(table.scan.table.oid, cursor)].into());
        }
    }

    /// Starts reading a table, unless it has been dropped. Returns `false` if the table is locked. A locked table moves
    /// to the end of the queue.
    async fn open_table(&mut self, pending: PendingTable, out: &mut Vec<SourceRecord>) -> Result<bool> {
        let name = format!("{}.{}", pending.0.schema, pending.0.name);

        let scan = match Box::pin(plan_scan(&mut self.sessions, &self.records, &pending)).await {
            Ok(Some(scan)) => scan,
            Ok(None) => {
                tracing::info!(table = name, "skipping a table that was dropped before the snapshot reached it");
                return Ok(true);
            }
            Err(error) if error.reason() == ErrorReason::Contention => {
                tracing::warn!(table = name, %error, "the table is locked; it will be read after the other tables");
                self.pending.push_back(pending);
                sleep(ROW_POLL_TIMEOUT).await;
                return Ok(false);
            }
            Err(error) => return Err(table_error(error, &name)),
        };

        warn_about_omitted_columns(&name, &scan.records);
        tracing::info!(table = name, left = self.pending.len(), "snapshotting table");

        if self.ledger.states_shapes() {
            self.sessions.main.execute(DISABLE_JIT).await?;

            let structure = Box::pin(Structure::load(&self.sessions.main, &self.records, &scan.records)).await;
            let structure = structure.map_err(|error| table_error(error, &name))?;

            let statement = self.ledger.state_table(&scan.records, &structure, self.offsets.end.stream_position());
            self.emit_definition(&scan, Some(statement.to_event(false)), out)?;
        }

        let readers = Box::pin(self.sessions.readers(&scan)).await;
        let estimated_rows = self.estimated_rows.get(&scan.table.oid).copied();
        let table = CurrentTable { name, scan, readers, ranges: VecDeque::new(), row_count: 0, estimated_rows };

        self.current_table.insert(table).start_ranges();
        Ok(true)
    }

    /// Holds back this row and emits the previous one.
    fn push_row(&mut self, row: Tuple, out: &mut Vec<SourceRecord>) -> Result<()> {
        let Some(current_table) = &mut self.current_table else { return Ok(()) };
        current_table.row_count += 1;
        let is_first_of_table = current_table.row_count == 1;
        let records = is_first_of_table.then(|| current_table.scan.records.clone());

        let previous = self.held_row.take();
        if let Some(previous) = &previous {
            self.emit(previous, if is_first_of_table { FollowedBy::Table } else { FollowedBy::Row }, out)?;
        }

        // Most rows take over the table and the offset of the previous one, which spares their reference counts.
        let is_first = previous.is_none();
        let (previous_records, previous_offset) = previous.map(|row| (row.records, row.offset)).unzip();
        let offset = previous_offset.filter(|offset| Arc::ptr_eq(offset, &self.offsets.in_progress));
        let offset = offset.unwrap_or_else(|| self.offsets.in_progress.clone());

        self.held_row =
            records.or(previous_records).map(|records| HeldRow { row, offset, records, is_first, is_first_of_table });

        self.complete_tables();
        Ok(())
    }

    fn finish(&mut self, out: &mut Vec<SourceRecord>) -> Result<()> {
        self.is_finished = true;
        if let Some(held_row) = self.held_row.take() {
            self.emit(&held_row, FollowedBy::Nothing, out)?;
        }

        self.complete_tables();
        Ok(())
    }

    fn emit(&mut self, held_row: &HeldRow, followed_by: FollowedBy, out: &mut Vec<SourceRecord>) -> Result<()> {
        let HeldRow { row, offset, records, .. } = held_row;
        let change = RowChange::Read(row);
        let marker = held_row.snapshot_marker(followed_by);

        let is_in_block = self.blocks.is_enabled()
            && records
                .block_row(change, marker, None)
                .is_some_and(|row| self.blocks.push(&row, None, &mut self.record_buffer));

        if !is_in_block {
            self.blocks.close(None, &mut self.record_buffer);
            self.hand_over(offset, out);

            let position = self.position(marker);
            let context = RecordContext { position: &position, transaction: None, now: now_nanos() };
            self.ledger.append(records, &mut self.record_buffer, change, &context)?;
        }
        self.ledger.on_change(records, change);

        if followed_by != FollowedBy::Row {
            self.blocks.close(None, &mut self.record_buffer);
        }
        match followed_by {
            FollowedBy::Nothing => self.hand_over(&self.offsets.last_row.clone(), out),
            FollowedBy::Row | FollowedBy::Table => self.hand_over(offset, out),
        }
        Ok(())
    }

    fn hand_over(&mut self, offset: &SourceOffset, out: &mut Vec<SourceRecord>) {
        if self.record_buffer.is_empty() {
            return;
        }

        out.extend(self.record_buffer.drain(..).map(|record| SourceRecord {
            source_partition: self.partition.clone(),
            source_offset: offset.clone(),
            record,
        }));
    }
}

impl SnapshotOffsets {
    /// Creates the offsets for a full snapshot, after which streaming starts at `point`.
    pub fn initial(point: SnapshotPoint, lineage: Option<&Lineage>) -> SnapshotOffsets {
        let offset = |state| {
            let mut offset = Offset::for_snapshot(point.lsn, point.transaction, point.time, state);
            offset.lineage = lineage.map(|lineage| Lineage::new(lineage.server.clone(), point.time));
            offset
        };
        let fields = |state| Arc::new(offset(state).fields());
        SnapshotOffsets {
            current: offset(SnapshotState::InProgress),
            in_progress: fields(SnapshotState::InProgress),
            last_row: fields(SnapshotState::Completed),
            end: offset(SnapshotState::None),
        }
    }

    /// Records progress, unless the snapshot has no slot. It could not be resumed without the changes since its start.
    fn update(&mut self, change: impl FnOnce(&mut BackfillState)) {
        if self.current.lineage.is_some() {
            self.current.copies.update(change);
            self.in_progress = Arc::new(self.current.fields());
        }
    }
}

impl HeldRow {
    /// Returns the row's `source.snapshot` marker. A row that is both first and last is marked as last.
    fn snapshot_marker(&self, followed_by: FollowedBy) -> SnapshotMarker {
        match followed_by {
            FollowedBy::Nothing => SnapshotMarker::Last,
            _ if self.is_first => SnapshotMarker::First,
            FollowedBy::Table => SnapshotMarker::LastOfTable,
            FollowedBy::Row if self.is_first_of_table => SnapshotMarker::FirstOfTable,
            FollowedBy::Row => SnapshotMarker::Middle,
        }
    }
}

/// Locks a table and divides it into ranges. Returns `None` if the table has been dropped.
async fn plan_scan(
    sessions: &mut SnapshotSessions,
    records: &RecordFactory,
    (table, custom_query): &PendingTable,
) -> connect_sql::Result<Option<TableScan>> {
    sessions.release_locks().await?;

    let session = &*sessions.main;
    let catalog_columns = columns(session, table.oid).await?;
    match check_table(session, &sessions.source, table, &catalog_columns).await? {
        TableState::Readable => {}
        TableState::Dropped => return Ok(None),
        TableState::Altered => {
            let reason = "the table was altered after the snapshot started and its rows are no longer visible; \
                          reading it in a new transaction";
            return Err(SqlError::new(ErrorReason::Unreachable, reason));
        }
    }

    let relation = relation(table, &catalog_columns);
    let filter = sessions.publication.as_deref().map_or(PartFilter::All, PartFilter::Published);

    TableScan::plan(session, records, table, &relation, custom_query.as_deref(), filter).await.map(Some)
}

/// Makes resource exhaustion fatal, because a retry would fail at the same table.
fn table_error(error: SqlError, table: &str) -> ConnectError {
    let is_permanent = error.reason() == ErrorReason::Exhausted;
    let error = error.with_context(format_args!("table {table}"));
    if !is_permanent {
        return error.into();
    }
    ConnectError::fatal(format!("{error}. Restart the task once the server has enough resources to read the table"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resource_exhaustion_fails_task() {
        for (reason, is_retriable) in [(ErrorReason::Exhausted, false), (ErrorReason::Unreachable, true)] {
            let error = table_error(SqlError::new(reason, "out of shared memory"), "public.orders");
            assert!(error.message().starts_with("table public.orders: out of shared memory"), "{error}");
            assert_eq!(error.is_retriable(), is_retriable, "{error}");
        }
    }
}
