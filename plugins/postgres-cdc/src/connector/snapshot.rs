//! Takes the initial snapshot, which reads tables as of one position (LSN) in the write-ahead log. Streaming then
//! continues from that position.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use connect_api::tables::{self, TableStatus};
use connect_api::{Condition, ConnectError, Record, Result, SourceOffset, SourcePartition, SourceRecord};
use connect_jdbc::{ErrorReason, SqlError};
use tokio::time::{Instant, sleep};

use super::altered::{CurrentCatalog, RELEASE_LOCKS, TableState, check_table};
use super::catalog::{CatalogColumn, CatalogTable, columns, describe};
use super::clock::now_nanos;
use super::copy;
use super::ledger::TableLedger;
use super::liveness::{self, RESPONSE_TIMEOUT, SILENCE_MAX};
use super::offset::{Lineage, Offset, SnapshotState};
use super::processor::warn_about_omitted_columns;
use super::progress::SnapshotProgress;
use super::session::{CopyPoll, CopyStream, SqlSession};
use crate::records::{
    RecordContext, RecordFactory, RowChange, SnapshotMarker, SourcePosition, TableRecordBuilder, TypeCatalog,
};
use crate::stream::{Lsn, identifier};
use crate::{Column, Relation, ReplicaIdentity, Tuple};

/// Approximate memory limit for a batch of rows.
const BATCH_BYTES_MAX: usize = 16 << 20;
/// How long each poll waits for a row.
const ROW_POLL_TIMEOUT: Duration = Duration::from_millis(500);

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
    /// The offset of all rows but the last.
    in_progress: SourceOffset,
    last_row: SourceOffset,
    /// Where streaming starts afterwards.
    end: Offset,
}

/// A table to read, with its custom query if it has one.
pub(super) type PendingTable = (CatalogTable, Option<String>);

/// Reads tables one after another in a single transaction.
pub(super) struct SnapshotReader {
    session: SqlSession,
    current_catalog: CurrentCatalog,
    records: Arc<RecordFactory>,
    partition: SourcePartition,
    point: SnapshotPoint,
    pending: VecDeque<PendingTable>,
    current_table: Option<CurrentTable>,
    /// The most recent row. It is held back because its offset and snapshot marker depend on whether more rows follow.
    held_row: Option<HeldRow>,
    is_finished: bool,
    offsets: SnapshotOffsets,
    /// When the task started waiting for the next row.
    waiting_since: Option<Instant>,
    /// A failed liveness check. The error is returned only if the next read times out too, since rows may have arrived
    /// meanwhile.
    liveness_error: Option<ConnectError>,
    /// Buffer for the current row's record.
    record_buffer: Vec<Record>,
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
    rows: CopyStream,
    columns: usize,
    records: Arc<TableRecordBuilder>,
    row_count: u64,
    estimated_rows: Option<u64>,
}

impl CurrentTable {
    fn report(&self, ledger: &TableLedger, state: tables::TableState, total: Option<u64>) {
        let status = TableStatus::new(state).with_topic(self.records.topic());

        ledger.set_snapshot_status(&self.name, Some(status.with_progress(self.row_count, total)));
    }
}

struct HeldRow {
    row: Tuple,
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
    /// Creates a reader. `session` must be in a transaction that sees the tables as of `point`, and must have set the
    /// [savepoint](super::altered::BEFORE_TABLE).
    pub fn new(
        session: SqlSession,
        current_catalog: CurrentCatalog,
        records: Arc<RecordFactory>,
        partition: SourcePartition,
        point: SnapshotPoint,
        offsets: SnapshotOffsets,
        pending: Vec<PendingTable>,
    ) -> SnapshotReader {
        SnapshotReader {
            session,
            current_catalog,
            records,
            partition,
            progress: SnapshotProgress { table_count: pending.len(), ..SnapshotProgress::default() },
            pending: pending.into(),
            current_table: None,
            held_row: None,
            is_finished: false,
            offsets,
            waiting_since: None,
            liveness_error: None,
            point,
            record_buffer: vec![],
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

    fn close_table(&mut self, out: &mut Vec<SourceRecord>) -> Result<()> {
        let Some(table) = self.current_table.take() else { return Ok(()) };

        if self.provides_definitions {
            let position = self.position(SnapshotMarker::Middle);
            let context = RecordContext { position: &position, transaction: None, now: now_nanos() };

            let generated_columns = self.ledger.generated_columns(&table.name);
            table.records.append_definition(&mut self.record_buffer, generated_columns, &context)?;
            self.hand_over(self.offsets.in_progress.clone(), out);
        }

        self.read_tables.push(table);
        Ok(())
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
        let (mut out, mut bytes) = (vec![], 0);
        while !self.is_finished && out.len() < rows_max && bytes < BATCH_BYTES_MAX {
            let Some(current_table) = &mut self.current_table else {
                let can_continue = match self.pending.pop_front() {
                    Some(pending) => self.open_table(pending).await?,
                    None => self.finish(&mut out).map(|()| true)?,
                };
                if can_continue {
                    continue;
                }
                break;
            };
            match current_table
                .rows
                .next(ROW_POLL_TIMEOUT)
                .await
                .map_err(|error| table_error(error, &current_table.name))?
            {
                CopyPoll::Row(line) => {
                    (self.waiting_since, self.liveness_error) = (None, None);
                    bytes += line.len();
                    self.progress.rows_read += 1;
                    let row = copy::parse_row(&line, current_table.columns);
                    let row =
                        row.map_err(|reason| ConnectError::fatal(format!("table {}: {reason}", current_table.name)))?;
                    self.push_row(row, &mut out)?;
                }
                CopyPoll::End => {
                    self.close_table(&mut out)?;
                    (self.waiting_since, self.liveness_error) = (None, None);
                }
                CopyPoll::TimedOut => {
                    self.check_silence().await?;
                    break;
                }
            }
        }

        if let Some(table) = &self.current_table {
            let total = table.estimated_rows.map(|rows| rows.max(table.row_count));
            table.report(&self.ledger, tables::TableState::Copying, total);
        }
        Ok(out)
    }

    async fn check_silence(&mut self) -> Result<()> {
        if let Some(error) = self.liveness_error.take() {
            return Err(error);
        }
        if self.waiting_since.get_or_insert_with(Instant::now).elapsed() < SILENCE_MAX {
            return Ok(());
        }
        self.waiting_since = None;
        // Do not abandon the snapshot just because the server has no free connection.
        let Ok(probe) = liveness::with_response_timeout(SqlSession::open(&self.current_catalog.server, None)).await
        else {
            return Ok(());
        };
        self.liveness_error =
            liveness::check(&probe.with_timeout(RESPONSE_TIMEOUT), self.session.backend()).await.err();
        Ok(())
    }

    /// Starts reading a table, unless it has been dropped. Returns `false` if the table is locked. A locked table moves
    /// to the end of the queue, because failing and restarting the snapshot would resend all rows read so far.
    async fn open_table(&mut self, pending: PendingTable) -> Result<bool> {
        let name = format!("{}.{}", pending.0.schema, pending.0.name);
        let (relation, types, rows) =
            match start_copy(&self.session, &self.current_catalog, &self.records, &pending).await {
                Ok(Some(started)) => started,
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
        let records = self.records.table(&relation, &types)?;
        warn_about_omitted_columns(&name, &records);
        tracing::info!(table = name, left = self.pending.len(), "snapshotting table");
        let (columns, records) = (relation.columns.len(), Arc::new(records));
        let estimated_rows = self.estimated_rows.get(&relation.id).copied();
        self.current_table = Some(CurrentTable { name, rows, columns, records, row_count: 0, estimated_rows });
        Ok(true)
    }

    /// Holds back this row and emits the previous one.
    fn push_row(&mut self, row: Tuple, out: &mut Vec<SourceRecord>) -> Result<()> {
        let Some(current_table) = &mut self.current_table else { return Ok(()) };
        current_table.row_count += 1;
        let is_first_of_table = current_table.row_count == 1;
        let next = HeldRow {
            row,
            records: current_table.records.clone(),
            is_first: self.held_row.is_none(),
            is_first_of_table,
        };
        let followed_by = if is_first_of_table { FollowedBy::Table } else { FollowedBy::Row };
        if let Some(held_row) = self.held_row.replace(next) {
            self.emit(&held_row, followed_by, out)?;
        }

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
        let position = self.position(held_row.snapshot_marker(followed_by));
        let context = RecordContext { position: &position, transaction: None, now: now_nanos() };
        held_row.records.append(&mut self.record_buffer, RowChange::Read(&held_row.row), &context)?;
        self.ledger.on_change(&held_row.records, RowChange::Read(&held_row.row));
        let offset = match followed_by {
            FollowedBy::Nothing => self.offsets.last_row.clone(),
            FollowedBy::Row | FollowedBy::Table => self.offsets.in_progress.clone(),
        };
        self.hand_over(offset, out);
        Ok(())
    }

    fn hand_over(&mut self, offset: SourceOffset, out: &mut Vec<SourceRecord>) {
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
            in_progress: fields(SnapshotState::InProgress),
            last_row: fields(SnapshotState::Completed),
            end: offset(SnapshotState::None),
        }
    }

    /// Creates the offsets for a snapshot of these [`Offset::backfill`] tables. These are newly published tables whose
    /// existing rows are read while streaming is paused.
    pub fn backfill(mut offset: Offset, tables: &HashSet<String>) -> SnapshotOffsets {
        let in_progress = Arc::new(offset.fields());
        offset.backfill.retain(|table| !tables.contains(table));
        SnapshotOffsets { in_progress, last_row: Arc::new(offset.fields()), end: offset }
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

/// Describes a table and starts copying its rows. Returns `None` if the table has been dropped.
async fn start_copy(
    session: &SqlSession,
    current_catalog: &CurrentCatalog,
    records: &RecordFactory,
    (table, custom_query): &PendingTable,
) -> connect_jdbc::Result<Option<(Relation, TypeCatalog, CopyStream)>> {
    session.execute(RELEASE_LOCKS).await?;
    let catalog_columns = columns(session, table.oid).await?;
    match check_table(session, current_catalog, table, &catalog_columns).await? {
        TableState::Readable => {}
        TableState::Dropped => return Ok(None),
        TableState::Altered => {
            let reason = "the table was altered after the snapshot started and its rows are no longer visible; \
                          restarting the snapshot";
            return Err(SqlError::new(ErrorReason::Unreachable, reason));
        }
    }
    let relation = relation(table, &catalog_columns);
    let names: Vec<&str> = relation.columns.iter().map(|column| column.name.as_str()).collect();
    let query = match custom_query {
        Some(custom_query) => {
            let custom_query = custom_query.trim_end_matches([';', ' ', '\n', '\r']);
            wrap_custom_query(custom_query, &names, &session.columns(custom_query).await?)
        }
        None => table_query(table, &names),
    };
    let (relation, types) = describe(session, &relation, records).await?;
    Ok(Some((relation, types, session.copy(&query).await?)))
}

/// Makes resource exhaustion fatal. A retry would fail at the same table, and every retry would resend the rows of all
/// earlier tables.
fn table_error(error: SqlError, table: &str) -> ConnectError {
    let is_permanent = error.reason() == ErrorReason::Exhausted;
    let error = error.with_context(format_args!("table {table}"));
    if !is_permanent {
        return error.into();
    }
    ConnectError::fatal(format!("{error}. Restart the task once the server has enough resources to read the table"))
}

/// Builds the relation as the change stream will describe it, with only the published columns.
pub(super) fn relation(table: &CatalogTable, columns: &[CatalogColumn]) -> Relation {
    let is_published = |column: &&CatalogColumn| {
        table.columns.as_ref().map_or(!column.is_generated, |published| published.contains(&column.name))
    };
    let column = |column: &CatalogColumn| Column {
        name: column.name.clone(),
        type_oid: column.type_oid,
        modifier: column.modifier,
        is_key: false,
        details: None,
    };
    Relation {
        id: table.oid,
        schema: table.schema.clone(),
        name: table.name.clone(),
        identity: ReplicaIdentity::Default,
        columns: columns.iter().filter(is_published).map(column).collect(),
    }
}

/// Builds the query for a table. It includes partitions but not other child tables, which are read separately.
fn table_query(table: &CatalogTable, columns: &[&str]) -> String {
    let columns: Vec<String> = columns.iter().map(|name| identifier(name)).collect();
    let only = if table.has_partitions { "" } else { "ONLY " };
    let condition = table.row_filter.as_ref().map_or_else(String::new, |rows| format!(" WHERE {rows}"));
    let (schema, name) = (identifier(&table.schema), identifier(&table.name));
    format!("SELECT {} FROM {only}{schema}.{name}{condition}", columns.join(", "))
}

/// Wraps a custom query so that it returns `columns` in order. Columns that it does not select are null.
fn wrap_custom_query(query: &str, columns: &[&str], selected: &[String]) -> String {
    let column = |name: &&str| {
        if selected.iter().any(|column| column == name) { format!("q.{}", identifier(name)) } else { "NULL".to_owned() }
    };
    let columns: Vec<String> = columns.iter().map(column).collect();
    format!("SELECT {} FROM (\n{query}\n) AS q", columns.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> CatalogTable {
        CatalogTable {
            oid: 1,
            schema: "public".to_owned(),
            name: "orders".to_owned(),
            has_partitions: false,
            columns: None,
            row_filter: None,
        }
    }

    #[test]
    fn queries_read_published_columns_and_rows() {
        let columns = ["id", "my \"note\""];
        let all = "SELECT \"id\", \"my \"\"note\"\"\" FROM ONLY \"public\".\"orders\"";
        assert_eq!(table_query(&table(), &columns), all);
        let filtered = CatalogTable { has_partitions: true, row_filter: Some("(id > 5)".to_owned()), ..table() };
        assert_eq!(table_query(&filtered, &columns[..1]), "SELECT \"id\" FROM \"public\".\"orders\" WHERE (id > 5)");
        let custom_query = wrap_custom_query("SELECT id FROM orders -- few", &columns, &["id".to_owned()]);
        assert_eq!(custom_query, "SELECT q.\"id\", NULL FROM (\nSELECT id FROM orders -- few\n) AS q");
    }

    /// Retrying would resend the rows of all earlier tables indefinitely.
    #[test]
    fn resource_exhaustion_fails_task() {
        for (reason, is_retriable) in [(ErrorReason::Exhausted, false), (ErrorReason::Unreachable, true)] {
            let error = table_error(SqlError::new(reason, "out of shared memory"), "public.orders");
            assert!(error.message().starts_with("table public.orders: out of shared memory"), "{error}");
            assert_eq!(error.is_retriable(), is_retriable, "{error}");
        }
    }

    #[test]
    fn snapshot_columns_match_streamed_columns() {
        let column = |name: &str, is_generated| CatalogColumn {
            name: name.to_owned(),
            type_oid: 23,
            modifier: -1,
            is_nullable: true,
            default: None,
            is_generated,
            key_position: None,
        };
        let columns = [column("id", false), column("sum", true), column("secret", false)];
        let names = |table: &CatalogTable| -> Vec<String> {
            relation(table, &columns).columns.into_iter().map(|column| column.name).collect()
        };
        assert_eq!(names(&table()), ["id", "secret"]);
        assert_eq!(names(&CatalogTable { columns: Some(vec!["id".to_owned()]), ..table() }), ["id"]);
        let generated = CatalogTable { columns: Some(vec!["id".to_owned(), "sum".to_owned()]), ..table() };
        assert_eq!(names(&generated), ["id", "sum"], "PostgreSQL 18 can publish generated columns");
    }
}
