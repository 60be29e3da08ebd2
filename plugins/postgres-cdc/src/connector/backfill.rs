//! Reads the existing rows of tables while streaming continues, without writing to the database. This finishes an
//! interrupted snapshot, and copies added, marked and requested tables, and new [partitions].
//!
//! 1. The table is divided into ranges of pages by its current size. Rows on later pages arrive in the stream.
//! 2. Each range is read in a short transaction, which must see all changes that have been streamed before.
//! 3. A row is dropped from its range if the stream has sent a change to it that the transaction could not see.
//! 4. The other rows are emitted once the stream has sent all changes that the transaction could see.
//! 5. An update can move a row to a page that has been read, so its omitted values are always reselected.
//! 6. A table or partition starts over if it gets a new file.

mod changes;
mod partitions;
mod plan;
mod queue;
mod streamed;
mod table_copy;

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use connect_api::tables::{TableState, TableStatus};
use connect_api::{Condition, Result, SourceRecord};
use connect_sql::{ErrorReason, SqlError};
use tokio::time::Instant;

use self::changes::Change;
use self::partitions::{PartitionQueue, PartitionWork, unread_parts};
use self::plan::CopyPlan;
pub(super) use self::plan::SentChanges;
use self::queue::{CopyQueue, Work};
use self::streamed::StreamedTransactions;
use self::table_copy::{Purpose, TableCopy};
use super::altered::CurrentCatalog;
use super::incremental::MvccSnapshot;
use super::ledger::CatalogCheck;
use super::offset::Offset;
use super::processor::ChangeProcessor;
use super::scan::{PartFilter, Readers};
use super::session::SqlSession;
use super::settings::ConnectorSettings;
use super::split::NewPartitions;
use crate::Relation;
use crate::stream::Event;

const REQUEST_POLL_INTERVAL: Duration = Duration::from_millis(400);
/// How long the copy of a table runs before it makes way for new partitions.
const TURN_DURATION: Duration = Duration::from_secs(5);

/// The backfill of one connection. What must outlast the connection is in the offset.
pub(super) struct Backfill {
    queue: CopyQueue,
    partitions: PartitionQueue,
    /// Whether partitions were read last. Tables go next then, so that neither can starve the other.
    was_partition_turn: bool,
    active: Option<TableCopy>,
    readers: Readers,
    streamed: StreamedTransactions,
    /// The transaction that is being streamed.
    transaction: u32,
    /// A snapshot whose transactions have all been streamed.
    passed: Option<MvccSnapshot>,
    /// The partitions that the committed offset lists as read.
    committed_read_parts: BTreeSet<u32>,
    next_request_poll_at: Instant,
}

impl Backfill {
    /// After a lost connection, `committed` may be older than the offset at which the stream continues.
    pub async fn new(session: &SqlSession, committed: Option<&Offset>) -> Result<Backfill> {
        Ok(Backfill {
            queue: CopyQueue::new(),
            partitions: PartitionQueue::default(),
            was_partition_turn: false,
            active: None,
            readers: Readers::default(),
            streamed: StreamedTransactions::load(session).await?,
            transaction: 0,
            passed: None,
            committed_read_parts: committed.map(|offset| offset.copies.read_parts.clone()).unwrap_or_default(),
            next_request_poll_at: Instant::now(),
        })
    }

    fn active_table(&self) -> Option<u32> {
        self.active.as_ref().map(TableCopy::oid)
    }

    /// Returns whether an update of this table may be the only event that its row gets.
    pub fn needs_complete_rows(&self, table: u32, offset: &Offset) -> bool {
        (offset.copies.is_queued(table) || self.active_table() == Some(table))
            && !connect_failpoints::is_set("backfill.reselect")
    }

    pub fn has_work(&self, settings: &ConnectorSettings, processor: &ChangeProcessor) -> bool {
        self.queue.has_work(settings, processor)
    }

    pub fn is_reading(&self) -> bool {
        self.active.is_some()
    }

    pub fn set_new_partitions(&mut self, partitions: NewPartitions) {
        self.partitions.set_new(partitions);
    }

    pub fn awaits_partitions(&self) -> bool {
        !self.partitions.is_empty() || self.active.as_ref().is_some_and(TableCopy::reads_partitions)
    }

    pub fn describe_partitions(&self, table: u32, status: &mut TableStatus) {
        self.partitions.describe(table, self.active_table(), status);
    }

    pub fn needs_catalog_check(&self) -> bool {
        self.queue.needs_catalog_check()
    }

    pub fn awaits_commit(&self, offset: &Offset) -> bool {
        self.queue.awaits_commit(offset)
    }

    /// Returns the partitions that this offset or the committed one lists as read.
    pub fn read_parts(&self, offset: &Offset) -> BTreeSet<u32> {
        &offset.copies.read_parts | &self.committed_read_parts
    }

    pub fn on_commit(&mut self, committed: &Offset, processor: &mut ChangeProcessor) {
        self.committed_read_parts.clone_from(&committed.copies.read_parts);
        self.queue.on_commit(committed, processor);
    }

    /// Handles a catalog check that the stream has reached.
    pub fn on_catalog_check(
        &mut self,
        catalog_check: CatalogCheck,
        settings: &ConnectorSettings,
        processor: &mut ChangeProcessor,
    ) {
        let active = self.active_table();
        let definition =
            |queue: &CopyQueue| queue.shape(active?).map(|shape| (shape.table_name(), shape.columns.clone()));

        let before = definition(&self.queue);
        self.queue.on_catalog_check(catalog_check, settings, processor);
        self.partitions.on_catalog_check(&self.queue, processor);

        // Rows with the old columns must not follow the new definition.
        if definition(&self.queue) != before {
            self.interrupt();
        }
        self.streamed.expire();
        self.report(processor);
    }

    /// Forgets the streamed transactions that `snapshot` sees.
    pub fn forget_visible(&mut self, snapshot: &MvccSnapshot) {
        self.streamed.forget_visible(snapshot);
    }

    /// Lists the tables that wait for their turn.
    fn report(&self, processor: &ChangeProcessor) {
        let copied = self.active.as_ref().filter(|copy| !copy.reads_partitions());

        self.queue.report(copied.map(TableCopy::oid), processor);
    }

    /// Returns whether the event has to wait for the rows of its table.
    pub fn holds_back(&mut self, event: &Event) -> bool {
        let Some(copy) = &mut self.active else { return false };

        changed_tables(event).iter().any(|table| table.id == copy.oid()) && copy.holds_back(event, self.transaction)
    }

    /// Follows the stream. If the event is emitted, pass the result to [`Backfill::on_emitted`].
    pub fn observe(&mut self, event: &Event) -> Option<Change> {
        if let Event::Begin { transaction, .. } = event {
            self.transaction = *transaction;
        }

        let tables = changed_tables(event);
        tables.iter().for_each(|table| self.streamed.add(self.transaction, table.id));

        let copy = self.active.as_ref().filter(|copy| tables.iter().any(|table| table.id == copy.oid()))?;
        Some(Change::new(event, copy.plan.scan.records.relation(), &copy.plan.key))
    }

    pub fn on_emitted(&mut self, change: &Change) {
        if let Some(copy) = &mut self.active {
            copy.on_change(self.transaction, change);
        }
    }

    /// Releases the readers' locks, because the stream waits for a lock on `table`. A migration may be waiting for the
    /// readers, which in turn wait for the stream.
    pub fn on_locked_table(&mut self, table: u32, processor: &mut ChangeProcessor) {
        if let Some(copy) = self.active.take_if(|copy| copy.oid() == table || !copy.is_in_single_pass()) {
            let error = SqlError::new(ErrorReason::Contention, "the stream is waiting for a locked table");
            let purpose = if copy.reads_partitions() { &copy.purpose } else { &Purpose::Table };
            self.fail(copy.oid(), purpose, error, processor);
        }
    }

    /// Waits until [`Backfill::advance`] has work to do. This method is cancel safe.
    pub async fn wait(&mut self) {
        match &mut self.active {
            Some(copy) => copy.wait().await,
            None => pending().await,
        }
    }

    /// Fills the rest of a batch with the rows that are due, and keeps the readers busy. `has_survey` says whether one
    /// is pending.
    pub async fn advance(
        &mut self,
        session: &SqlSession,
        settings: &ConnectorSettings,
        has_catalog_check: bool,
        processor: &mut ChangeProcessor,
        out: &mut Vec<SourceRecord>,
    ) -> Result<()> {
        self.streamed.prune(session).await?;
        self.take_requests(processor).await?;

        if self.active.as_ref().is_some_and(|copy| copy.is_outdated(processor)) {
            self.interrupt();
        }

        if let Some(mut copy) = self.active.take() {
            match copy.update(session, processor.offset().resume_lsn(), &mut self.passed).await {
                Ok(()) => self.emit(copy, settings, processor, out)?,
                Err(error) => self.fail(copy.oid(), &copy.purpose, error, processor),
            }
        }

        // Publishing the partitions of a table with a key leaves their rows to the next round.
        while let Some(work) = self.next_partitions(processor, has_catalog_check) {
            Box::pin(self.open_partitions(work, session, settings, processor, out)).await?;
            self.was_partition_turn = self.active.is_some();
        }

        if self.active.is_none() {
            self.was_partition_turn = false;

            match self.queue.next(&processor.offset().copies) {
                Some(work) => Box::pin(self.open(work, session, settings, processor, out)).await?,
                None if self.readers.count() > 0 => self.interrupt(),
                None => {}
            }
        }

        if let Some(copy) = &mut self.active {
            copy.start_ranges(&mut self.readers, &self.streamed);
        }
        Ok(())
    }

    fn next_partitions(&mut self, processor: &ChangeProcessor, has_catalog_check: bool) -> Option<PartitionWork> {
        let is_their_turn = match &self.active {
            _ if self.partitions.is_empty() => false,
            Some(copy) => copy.can_resume_later() && copy.started_at.elapsed() >= TURN_DURATION,
            None => !self.was_partition_turn || self.queue.next(&processor.offset().copies).is_none(),
        };

        is_their_turn.then(|| self.partitions.next(&self.queue, processor, !has_catalog_check)).flatten()
    }

    async fn take_requests(&mut self, processor: &mut ChangeProcessor) -> Result<()> {
        if Instant::now() >= self.next_request_poll_at {
            self.next_request_poll_at = Instant::now() + REQUEST_POLL_INTERVAL;

            let reporter = processor.ledger().reporter();
            let requests = reporter.copy_requests().await?;
            processor.ledger().oversized.on_copy_requests(&requests);
            self.queue.add_requests(requests, processor.offset());
        }

        let restarted = self.queue.accept_requests(processor);
        let is_displaced = self.active.as_ref().filter(|copy| !copy.reads_partitions()).is_some_and(|copy| {
            restarted.contains(&copy.oid()) || (copy.plan.scan.is_paged() && self.queue.next_repair().is_some())
        });

        if is_displaced {
            self.interrupt();
        }
        if is_displaced || !restarted.is_empty() {
            self.report(processor);
        }
        Ok(())
    }

    async fn open(
        &mut self,
        work: Work,
        session: &SqlSession,
        settings: &ConnectorSettings,
        processor: &mut ChangeProcessor,
        out: &mut Vec<SourceRecord>,
    ) -> Result<()> {
        let (request, keys) = work.repair.unzip();
        let purpose = request.map_or(Purpose::Table, Purpose::Repair);
        let planning = async {
            // Such a writer could delete a row after this read, without an event.
            self.partitions.check_writers(session, &unread_parts(&work.name, processor)).await?;

            let filter = PartFilter::Published(&settings.publication.name);
            let mut plan = CopyPlan::load(session, settings, processor, work.oid, &work.name, filter).await?;

            if let Some(keys) = &keys {
                plan.select_keys(session, keys).await?;
            }
            Ok::<_, SqlError>(plan)
        };

        let copy = match planning.await {
            Ok(plan) => TableCopy::open(plan, purpose, settings, processor, out)?,
            Err(error) => {
                self.fail(work.oid, &purpose, error, processor);
                return Ok(());
            }
        };

        let sessions_max = if work.prefers_one_session { 1 } else { settings.snapshot.sessions };
        self.add_readers(settings, &copy, sessions_max);

        self.active = Some(copy);
        Ok(())
    }

    fn add_readers(&mut self, settings: &ConnectorSettings, copy: &TableCopy, sessions_max: usize) {
        while self.readers.count() < sessions_max.min(copy.plan.scan.range_count()) {
            self.readers.add(CurrentCatalog::new(settings), None);
        }
    }

    fn emit(
        &mut self,
        mut copy: TableCopy,
        settings: &ConnectorSettings,
        processor: &mut ChangeProcessor,
        out: &mut Vec<SourceRecord>,
    ) -> Result<()> {
        let start = copy.cursor.next;
        copy.emit(processor, settings.max_batch_size, out)?;

        if !copy.reads_partitions() && (copy.is_finished() || copy.cursor.next != start) {
            self.queue.on_progress(copy.oid());
        }

        if copy.purpose == Purpose::Table {
            let rows = copy.cursor.rows;
            let total = if copy.is_finished() { Some(rows) } else { copy.plan.estimated_rows.map(|it| it.max(rows)) };

            let mut status = TableStatus::new(TableState::Copying).with_topic(copy.plan.scan.records.topic());
            status.problem = self.queue.problem(copy.oid());
            status.is_unreadable = self.queue.is_unreadable(copy.oid());
            processor.ledger().set_snapshot_status(copy.name(), Some(status.with_progress(rows, total)));
        }

        match &copy.purpose {
            _ if !copy.is_finished() => self.active = Some(copy),
            Purpose::Table => self.queue.on_copied(copy.oid(), copy.started_at, copy.cursor.rows),
            Purpose::Repair(request) => self.queue.end_repair(request),
            Purpose::Partitions(_) => self.partitions.on_success(copy.oid()),
        }
        Ok(())
    }

    /// Postpones a table. A repair whose keys do not fit the table becomes a copy of it.
    fn fail(&mut self, table: u32, purpose: &Purpose, error: SqlError, processor: &mut ChangeProcessor) {
        let is_hopeless = error.reason() == ErrorReason::Data || self.queue.problem(table).is_some();
        self.interrupt();

        match purpose {
            Purpose::Repair(request) if is_hopeless => self.queue.copy_again(&[table], request, processor),
            Purpose::Table | Purpose::Repair(_) => self.queue.on_failure(table, error),
            Purpose::Partitions(parts) => {
                if self.partitions.on_interruption(table, error)
                    && let Some(shape) = self.queue.shape(table)
                {
                    let may_have_rows = true;
                    processor.ledger().abandon_parts(&shape.table_name(), parts, may_have_rows);
                }
            }
        }
        self.report(processor);
    }

    /// Abandons the open ranges and closes their sessions. The table resumes at the cursor in the offset.
    fn interrupt(&mut self) {
        self.active = None;
        self.readers = Readers::default();
    }

    /// Describes the backfill, if one is in progress.
    pub fn progress(&self, offset: &Offset) -> Option<Condition> {
        let tables = Some(offset.copies.queued().count()).filter(|count| *count > 0)?;
        let Some(copy) = &self.active else { return Some(Condition::info(format!("snapshot: tables left: {tables}"))) };

        let rows = copy.cursor.rows;
        let message = format!("snapshot: {rows} rows of {} done, tables left: {tables}", copy.name());

        let mut condition = Condition::info(message);
        condition.progress = copy.plan.estimated_rows.map(|total| (rows, total.max(rows)));
        Some(condition)
    }
}

pub(super) fn changed_tables(event: &Event) -> &[Arc<Relation>] {
    match event {
        Event::Insert { relation, .. } | Event::Update { relation, .. } | Event::Delete { relation, .. } => {
            std::slice::from_ref(relation)
        }
        Event::Truncate { relations, .. } => relations,
        _ => &[],
    }
}
