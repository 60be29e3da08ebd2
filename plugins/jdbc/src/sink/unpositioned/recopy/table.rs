//! Follows the repeated copy of one table from marker to marker.

use std::time::{Duration, Instant};

use connect_api::tables::{Difference, TableState};
use connect_api::{SinkRecord, Value};
use connect_change_events::{Entry, Operation};
use connect_sql::{Database, ErrorReason, Result, SqlError, Write, WriteAction};

use super::attempt::Attempt;
use super::work::WorkTables;
use super::{Outcome, Sink, mark_stale};
use crate::sink::batch::{Batch, BatchRows};
use crate::sink::claims::check_sole_writer;
use crate::sink::memos::store_error;
use crate::sink::settings::DELETE_STALE_ROWS;
use crate::sink::targets::read_event;
use crate::sink::work_table::{self, Sweep, copied_columns, copied_fields, explain_denial, names};

/// How long a copy may send only changes before the table is reported. Its source may never end it.
const SILENCE_MAX: Duration = Duration::from_secs(300);
const SILENT_COPY: &str = "the source has stopped in the middle of a repeated copy. Until it continues, stale rows \
    remain, and a table without a key gets no changes. Copy the table again";

pub(super) struct Recopy {
    pub attempt: Attempt,
    /// `None` once the attempt has ended or was abandoned.
    work: Option<WorkTables>,
    /// Whether `work` is known to match the database.
    is_open: bool,
    /// The offset of the end marker, and the removal that runs in the background for it.
    sweep: Option<(i64, Sweep)>,
    last_read: Instant,
}

impl Recopy {
    pub fn new(attempt: Attempt) -> Self {
        Recopy { attempt, work: None, is_open: false, sweep: None, last_read: Instant::now() }
    }

    pub fn is_active(&self) -> bool {
        self.work.is_some()
    }

    pub fn is_sweeping(&self) -> bool {
        self.sweep.as_ref().is_some_and(|(_, sweep)| sweep.is_running())
    }

    /// Checks that no record is missing before or among these, and stages them if the table has no key. The task has
    /// received every record from the offset `complete_from` on.
    pub async fn before_write(
        &mut self,
        sink: &mut Sink<'_>,
        records: &[SinkRecord],
        complete_from: i64,
    ) -> Result<()> {
        if !self.is_open {
            self.work = WorkTables::open(&sink.writer.database, &self.attempt).await?;
            self.is_open = true;
        }

        // After any other record, the removal has to be repeated.
        self.sweep.take_if(|(offset, _)| *offset != records[0].original_offset);

        // A replay can bring back stale rows from before the copy. Only those may be deleted this time.
        let is_replay = self.attempt.end.is_some() && records[0].original_offset <= self.attempt.begin;
        if is_replay && self.attempt.has_key && !self.attempt.is_abandoned {
            self.begin(sink).await?;
        }

        let Some(work) = &self.work else { return Ok(()) };
        if let Some(offset) = first_gap(work.next_offset, records).filter(|gap| *gap < complete_from) {
            return Err(SqlError::data(format!("the sink did not get offset {offset} of {}", records[0].original)));
        }

        if records.iter().filter_map(|record| read_event(record).ok()?).any(|event| event.operation == Operation::Read)
        {
            self.last_read = Instant::now();
        }

        if self.attempt.has_key { Ok(()) } else { Box::pin(self.stage(sink, records)).await }
    }

    /// Returns whether a record must not be written to the target, because the copy replaces the whole table.
    pub fn withholds(&self, sink: &Sink<'_>, record: &SinkRecord) -> bool {
        if self.attempt.has_key || !self.attempt.covers(record.original_offset) {
            return false;
        }

        let is_staged = match read_event(record).ok().flatten().map(|event| event.operation) {
            None | Some(Operation::Define) => false,
            Some(Operation::Read) => true,
            Some(_) => self.is_active(),
        };
        is_staged && sink.targets.table_of_event(record).as_ref() == Some(&self.attempt.table)
    }

    async fn stage(&mut self, sink: &mut Sink<'_>, records: &[SinkRecord]) -> Result<()> {
        let Some(work) = &mut self.work else { return Ok(()) };
        let records = &records[records.partition_point(|record| record.original_offset < work.next_offset)..];
        let Some(last) = records.last() else { return Ok(()) };

        let rows = copied_rows(&self.attempt, sink, records)?;
        let entries = Entry::all(records);
        let batch = Batch { rows: &rows, records: &entries };
        let statements = sink.writer.statements(batch).await?;

        let values: Vec<_> = statements.iter().map(|rows| rows.values()).collect();
        let writes: Vec<_> =
            statements.iter().zip(&values).map(|(it, values)| it.as_write(it.action, values)).collect();
        work.follow(&sink.writer.database, &self.attempt).await?;
        work.write(&sink.writer.database, &writes, last.original_offset + 1).await?;

        if let Some(row) = rows.len().checked_sub(1) {
            sink.writer.reports.written(batch.target(row), batch.record(row));
        }
        Ok(())
    }

    /// Records the keys of these records, including those that the sink has skipped or set aside.
    pub async fn record_keys(&mut self, sink: &mut Sink<'_>, records: &[SinkRecord]) -> Result<()> {
        let Some(work) = self.work.as_mut().filter(|_| self.attempt.has_key) else { return Ok(()) };
        let records = &records[records.partition_point(|record| record.original_offset < self.attempt.begin)..];
        let Some(last) = records.last() else { return Ok(()) };

        let rows = copied_rows(&self.attempt, sink, records)?;
        let entries = Entry::all(records);
        let batch = Batch { rows: &rows, records: &entries };
        let database = &sink.writer.database;
        let product = database.dialect().product;
        let table = work.follow(database, &self.attempt).await?;
        let columns = copied_columns(&table, &self.attempt.fields, true)?;

        let keys = work_table::keys(product, batch, &columns)?;
        let values: Vec<&Value> = keys.iter().map(|key| &**key).collect();
        let names = names(&columns);
        let write = Write { table: &table, action: WriteAction::Insert, keys: &names, non_keys: &[], values: &values };
        work.write(database, &[write], last.original_offset + 1).await
    }

    /// Shows the table as copying until the end marker, unless it waits.
    pub fn report_state(&self, sink: &Sink<'_>) {
        let name = self.attempt.table.to_string();

        if let Some(mut status) = sink.tables().status(&name).filter(|status| status.state != TableState::Waiting) {
            status.state = if self.is_active() { TableState::Copying } else { TableState::Streaming };
            status.problem.take_if(|problem| problem.as_str() == SILENT_COPY);

            if self.is_active() && self.last_read.elapsed() > SILENCE_MAX {
                status.problem = Some(SILENT_COPY.to_owned());
            }
            sink.tables().set(&name, status);
        }
    }

    /// Notes a mark that the end of the copy must not remove.
    pub fn keep_mark(&mut self, sink: &Sink<'_>, difference: Difference) {
        // Staging duplicates no rows.
        let is_repaired = !self.attempt.has_key && difference == Difference::ExtraRows;

        if !is_repaired && self.attempt.end.is_none() && self.attempt.marks.iter().all(|name| name != difference.name())
        {
            self.attempt.marks.push(difference.name().to_owned());
            self.save(sink);
        }
    }

    /// Creates the work tables, unless they exist.
    pub async fn begin(&mut self, sink: &Sink<'_>) -> Result<()> {
        if self.is_active() {
            return Ok(());
        }

        // Only the memo lets a later task find the tables and drop them.
        self.save(sink);
        sink.tables().flush().await.map_err(store_error)?;

        self.work = match Box::pin(WorkTables::create(&sink.writer.database, &self.attempt)).await {
            Err(error) if error.is_denied() => {
                let name = self.attempt.work_table("");
                return Err(Box::pin(explain_denial(&sink.writer.database, &name, self.attempt.has_key, error)).await);
            }
            result => result?,
        };
        self.is_open = true;

        self.report_state(sink);
        Ok(())
    }

    /// Handles the end marker. `can_defer` says that the caller can deliver it again, without any earlier record.
    pub async fn end(&mut self, sink: &mut Sink<'_>, offset: i64, can_defer: bool) -> Result<Outcome> {
        let is_first = self.attempt.end.is_none();
        if !self.is_active() && (self.attempt.is_abandoned || !is_first) {
            return Ok(Outcome::Unchanged);
        }

        if let Some((_, sweep)) = self.sweep.take() {
            sweep.result().await?;
        } else {
            let work = self.complete_work(sink, offset).await?;
            let database = &sink.writer.database;

            if can_defer && Sweep::is_worthwhile(database, offset - self.attempt.begin) {
                let database = Database::new(database.settings().clone());
                let attempt = self.attempt.clone();

                self.sweep = Some((offset, Sweep::start(async move { work.apply(&database, &attempt).await })));
                return Ok(Outcome::Sweeping);
            }
            Box::pin(work.apply(database, &self.attempt)).await?;
        }
        tracing::info!(table = %self.attempt.table, "removed the rows that the repeated copy did not send");

        if is_first {
            sink.writer.reports.replaced(&self.attempt.table, &self.attempt.marks);
        }
        Ok(Outcome::Swept { begin: self.attempt.begin })
    }

    /// Returns the work tables if they account for every row that has to stay.
    async fn complete_work(&self, sink: &Sink<'_>, offset: i64) -> Result<WorkTables> {
        // Read the offset again, in case the target has failed over or the tables were truncated.
        let work = WorkTables::open(&sink.writer.database, &self.attempt).await?;
        let Some(work) = work.filter(|work| work.next_offset > offset) else {
            return Err(SqlError::data("the sink's work tables are missing or incomplete"));
        };

        check_sole_writer(sink.writer.database.settings(), &self.attempt.table).await?;
        Ok(work)
    }

    /// Stores that the end marker has been handled, and drops the work tables.
    pub async fn finish(&mut self, sink: &Sink<'_>, offset: i64) -> Result<()> {
        self.attempt.end = self.attempt.end.max(Some(offset));
        self.save(sink);
        sink.tables().flush().await.map_err(store_error)?;

        self.remove_work(sink).await
    }

    pub async fn remove_work(&mut self, sink: &Sink<'_>) -> Result<()> {
        match WorkTables::remove(&sink.writer.database, &self.attempt).await {
            Err(error) if self.is_active() || error.is_retriable() => return Err(error),
            _ => self.work = None,
        }

        self.report_state(sink);
        Ok(())
    }

    /// Passes on an error for which the table should wait. Abandons the attempt after any other.
    pub async fn settle<T: Default>(&mut self, sink: &mut Sink<'_>, result: Result<T>) -> Result<T> {
        let Err(error) = &result else { return result };

        if error.is_retriable() || error.is_denied() || error.reason() == ErrorReason::Settings {
            // The failed transaction may have been committed, or the target may come back with fewer.
            self.is_open = false;
            return result;
        }

        mark_stale(sink, &self.attempt, error);
        self.attempt.is_abandoned = true;
        self.save(sink);

        self.remove_work(sink).await?;
        Ok(T::default())
    }

    fn save(&self, sink: &Sink<'_>) {
        sink.tables().set_memo(&self.attempt.memo_key(), Some(self.attempt.to_memo()));
    }
}

/// Returns the rows that the work table needs. Fails if they no longer match it.
fn copied_rows(attempt: &Attempt, sink: &mut Sink<'_>, records: &[SinkRecord]) -> Result<BatchRows> {
    let mut rows = BatchRows::with_capacity(records.len());

    for (index, record) in records.iter().enumerate() {
        let Some(event) = read_event(record)?.filter(|event| event.operation != Operation::Define) else { continue };

        for target in sink.targets.targets_for_event(record, &event)?.iter().flatten() {
            if target.table != attempt.table || target.is_delete && attempt.has_key {
                continue;
            }
            if event.table.database != attempt.source_database {
                return Err(SqlError::data("its rows come from several databases").with_setting(DELETE_STALE_ROWS));
            }

            let has_key = target.layout.key_count() > 0;
            if has_key != attempt.has_key || !copied_fields(target).eq(&attempt.fields) {
                return Err(SqlError::data("the source table was altered or truncated during the copy"));
            }
            rows.push(index, record, target);
        }
    }
    Ok(rows)
}

/// Returns the first offset from `next` on that the records pass over.
fn first_gap(mut next: i64, records: &[SinkRecord]) -> Option<i64> {
    for record in records {
        if record.original_offset > next {
            return Some(next);
        }
        next = next.max(record.original_offset + 1);
    }
    None
}
