//! Sends existing rows between the transactions of the stream.

use std::sync::Arc;

use connect_change_events::CascadeEvent;
use connect_copy::backfill::{RepairQueue, is_requested};
use connect_copy::cascades::{cause_of_request, event_after_request};
use connect_sql::{ErrorReason, SqlError};
use tokio::time::Instant;

use super::Result;
use super::cascades::ReadChildren;
use super::emitter::Version;
use super::run::{IDLE_TIMEOUT, Run};
use crate::log::{self, FilePosition};
use crate::reader::{ChunkReader, Scan, look_up};
use crate::table::{Change, TableName};

const KEYS_PER_QUERY: usize = 200;
/// If the same rows of a table without a key have changed during this many queries, it is copied again.
const CHILD_QUERIES_MAX: u32 = 20;

/// What the next step waits for.
enum Wait {
    Time(Instant),
    Position(FilePosition),
    /// The position of this snapshot of a table without a key.
    Scan(Arc<Version>, Box<Scan>),
    /// The position at which these rows were read for the table's next repair, which has this ID.
    Children(String, Box<ReadChildren>),
}

#[derive(Default)]
pub(super) struct Copies {
    wait: Option<Wait>,
    repairs: RepairQueue<TableName>,
    /// The reader of the last chunk, with the ID of its attempt. It has adapted to the size of the rows.
    reader: Option<(u64, Arc<Version>, ChunkReader)>,
    /// The number of queries in a row whose children have changed before they could be sent.
    outdated_queries: u32,
}

impl Copies {
    /// The repairs after cascades do not count, because there may always be some. The sink's tracker waits for them.
    pub fn has_requested_repairs(&self) -> bool {
        self.repairs.iter().any(|repair| cause_of_request(&repair.id).is_none())
    }

    pub fn sent_repairs(&self) -> impl Iterator<Item = String> {
        self.repairs.iter().filter(|repair| repair.keys.is_empty()).map(|repair| repair.id.clone())
    }

    pub fn end_repair(&mut self, id: &str) {
        self.repairs.remove(id);
    }

    pub fn on_changes(&mut self, table: &TableName, changes: &[Change]) {
        if let Some(Wait::Children(_, children)) = &mut self.wait
            && children.version.definition.name == *table
        {
            children.on_changes(changes);
        }
    }
}

impl Run<'_> {
    pub(super) async fn accept_requests(&mut self) -> Result<()> {
        let reporter = self.emitter.ledger.reporter().clone();

        // A table that is no longer captured is copied in full once it is.
        let ledger = &mut self.emitter.ledger;
        self.copies.repairs.retain_tables(|table| ledger.get(table).is_some_and(|entry| entry.is_captured()));

        let requests = reporter.copy_requests().await?;
        self.context.oversized.on_copy_requests(&requests);

        let mut accepted = Vec::new();
        for request in requests {
            let first = ledger.entries().find(|entry| is_requested(&request, entry.label()));
            let table = first.filter(|entry| entry.is_captured()).map(|entry| entry.name().clone());
            let Some(request) = self.copies.repairs.accept(request, table) else { continue };

            for entry in ledger.entries_mut().filter(|entry| is_requested(&request, entry.label())) {
                entry.request_copy();
            }
            accepted.push(request.id);
        }

        if !accepted.is_empty() {
            reporter.flush().await?;
            accepted.iter().for_each(|id| reporter.finish_copy_request(id));
        }
        Ok(())
    }

    pub(super) fn is_copy_step_due(&self) -> bool {
        match &self.copies.wait {
            None => true,
            Some(Wait::Time(time)) => !self.stream.is_in_transaction() && Instant::now() >= *time,
            Some(Wait::Position(position)) => self.stream.has_reached(position),
            Some(Wait::Scan(_, scan)) => self.stream.has_reached(scan.position()),
            Some(Wait::Children(_, children)) => self.stream.has_reached(&children.position),
        }
    }

    /// Alternates between noting the end of the log, and reading some rows once the stream is there.
    pub(super) async fn copy_step(&mut self) -> Result<()> {
        let has_caught_up = match self.copies.wait.take() {
            Some(Wait::Scan(version, scan)) => return self.on_scan_reached(version, scan),
            Some(Wait::Children(id, children)) => return self.on_children_reached(&id, *children).await,
            wait => matches!(wait, Some(Wait::Position(_))),
        };

        let Some(version) = self.next_table() else {
            self.copies.wait = Some(Wait::Time(Instant::now() + IDLE_TIMEOUT));
            return Ok(());
        };

        let name = &version.definition.name;
        if !has_caught_up {
            let _waiting = self.context.health.waiting_for_response();
            self.copies.wait = Some(Wait::Position(log::end(&mut self.session).await?));
            Ok(())
        } else if self.scan.as_ref().is_some_and(|scan| scan.table() == name) {
            self.continue_scan().await
        } else if self.has_prepared_changes(name) {
            self.on_read_failure(name, prepared_error())
        } else if self.copies.repairs.next_of(name).is_some() {
            self.send_repair(&version).await
        } else if version.definition.key.is_empty() {
            self.open_scan(version).await
        } else {
            self.send_chunk(version).await
        }
    }

    fn next_table(&self) -> Option<Arc<Version>> {
        let needs_repair =
            |name: &TableName| self.copies.repairs.iter().any(|it| it.table == *name && !it.keys.is_empty());

        let entries = self.emitter.ledger.entries();
        let ready = entries.filter(|entry| entry.is_ready() || (needs_repair(entry.name()) && entry.may_be_read()));
        let known = ready.filter(|entry| self.catalog_checks.knows(entry.name()));

        let entry = known.min_by_key(|entry| (!needs_repair(entry.name()), entry.rank()));

        // A scan keeps a transaction open, so only repairs interrupt it.
        match &self.scan {
            Some(scan) if entry.is_none_or(|entry| !needs_repair(entry.name())) => Some(scan.version.clone()),
            _ => self.emitter.version(entry?.name()).cloned(),
        }
    }

    async fn send_chunk(&mut self, version: Arc<Version>) -> Result<()> {
        let name = &version.definition.name;
        let attempt = self.emitter.entry(name).attempt().cloned();

        let mut reader = match (self.copies.reader.take(), &attempt) {
            (Some((id, known, reader)), Some(attempt)) if id == attempt.id && Arc::ptr_eq(&known, &version) => reader,
            _ => ChunkReader::new(version.definition.clone(), attempt.as_ref().and_then(|it| it.after.clone())),
        };

        let origin = self.present_origin();
        let attempt = match attempt {
            Some(attempt) => attempt,
            None => self.emitter.begin_copy(&version, &origin)?,
        };

        let waiting = self.context.health.waiting_for_response();
        let chunk = reader.next(&mut self.session, Some(self.stream.offset())).await;
        drop(waiting);

        self.copies.reader = Some((attempt.id, version.clone(), reader));
        let chunk = match chunk {
            Ok(chunk) => chunk,
            Err(error) => return self.on_read_failure(name, error),
        };

        let is_last = chunk.next.is_none();
        self.emitter.entry(name).on_rows(chunk.rows.len(), chunk.next);
        self.send_rows(&version, chunk.rows.into_iter().map(Change::Read).collect()).await?;

        if is_last {
            self.emitter.end_copy(&version, &origin)?;
        }
        Ok(())
    }

    async fn send_repair(&mut self, version: &Arc<Version>) -> Result<()> {
        let definition = &version.definition;
        let Some(repair) = self.copies.repairs.next_of(&definition.name) else { return Ok(()) };
        let start = repair.keys.len().saturating_sub(KEYS_PER_QUERY);

        if let Some(event) = event_after_request(&repair.id).filter(|event| event.replaces_rows) {
            let includes_nulls = event.includes_nulls && start == 0;
            let event = CascadeEvent { parents: repair.keys[start..].to_vec(), includes_nulls, ..event };

            let id = repair.id.clone();
            return Box::pin(self.query_children(version, id, event)).await;
        }

        let waiting = self.context.health.waiting_for_response();
        let changes = look_up(&mut self.session, definition, &repair.keys[start..], Some(self.stream.offset())).await;
        drop(waiting);

        match changes {
            Ok(changes) => {
                repair.keys.truncate(start);
                if repair.keys.is_empty() {
                    self.cascades.on_sent_repair(version, &repair.id);
                }

                let cause = cause_of_request(&repair.id);
                self.on_repaired_rows(definition, cause, &changes);
                self.emitter.entry(&definition.name).on_success();
                self.send_rows(version, changes).await
            }
            Err(error) => self.on_repair_failure(&definition.name, error),
        }
    }

    fn on_repair_failure(&mut self, name: &TableName, error: SqlError) -> Result<()> {
        if error.is_retriable() {
            return self.on_read_failure(name, error);
        }

        // The keys may not fit the table any more.
        self.emitter.entry(name).request_copy();
        self.skip_repair(name);
        Ok(())
    }

    /// Leaves the table's next repair to a backfill that has yet to begin.
    fn skip_repair(&mut self, name: &TableName) {
        if let Some(repair) = self.copies.repairs.next_of(name) {
            repair.keys.clear();
        }
    }

    async fn query_children(&mut self, version: &Arc<Version>, id: String, event: CascadeEvent) -> Result<()> {
        let name = &version.definition.name;
        let entry = self.emitter.entry(name);

        if self.copies.outdated_queries >= CHILD_QUERIES_MAX {
            self.copies.outdated_queries = 0;
            entry.request_copy();
        }

        // A first copy would duplicate the rows.
        if entry.awaits_rows() && entry.attempt().is_none() {
            self.skip_repair(name);
            return Ok(());
        }

        match self.read_children(version, event).await {
            Ok(children) => self.copies.wait = Some(Wait::Children(id, Box::new(children))),
            Err(error) => self.on_repair_failure(name, error)?,
        }
        Ok(())
    }

    async fn on_children_reached(&mut self, id: &str, children: ReadChildren) -> Result<()> {
        let version = children.version.clone();
        let name = &version.definition.name;
        let Some(repair) = self.copies.repairs.next_of(name).filter(|repair| repair.id == id) else { return Ok(()) };

        if children.has_changed || !self.emitter.is_current(&version) {
            self.copies.outdated_queries += 1;
            return Ok(());
        }

        repair.keys.truncate(repair.keys.len().saturating_sub(children.event.parents.len()));
        self.copies.outdated_queries = 0;

        self.emitter.entry(name).on_success();
        Box::pin(self.send_children(children)).await
    }

    async fn open_scan(&mut self, version: Arc<Version>) -> Result<()> {
        let _waiting = self.context.health.waiting_for_response();

        match Scan::open(&mut self.session, &version.definition, self.stream.offset()).await {
            Ok(scan) => self.copies.wait = Some(Wait::Scan(version, Box::new(scan))),
            Err(error) => self.on_read_failure(&version.definition.name, error)?,
        }
        Ok(())
    }

    fn on_scan_reached(&mut self, version: Arc<Version>, scan: Box<Scan>) -> Result<()> {
        let name = &version.definition.name;

        if !self.emitter.is_current(&version) {
            return Ok(());
        }
        if self.has_prepared_changes(name) {
            return self.on_read_failure(name, prepared_error());
        }

        self.begin_scan(version, scan)
    }

    pub(super) async fn send_rows(&mut self, version: &Version, changes: Vec<Change>) -> Result<()> {
        let origin = self.present_origin();

        for change in changes {
            if self.is_batch_full() {
                self.send_batch(None).await?;
            }
            self.emitter.push_change(version, change, &origin, None);
        }

        self.send_batch(None).await
    }

    /// Lets the other tables continue, unless the connection is lost.
    pub(super) fn on_read_failure(&mut self, name: &TableName, error: SqlError) -> Result<()> {
        self.emitter.entry(name).on_failure(error.clone());

        match error.reason() {
            ErrorReason::Unreachable => return Err(error.into()),
            ErrorReason::Contention => {}
            _ => self.catalog_checks.request(name),
        }
        Ok(())
    }
}

fn prepared_error() -> SqlError {
    SqlError::new(ErrorReason::Contention, "a prepared XA transaction has yet to end; see XA RECOVER")
}
