//! Decides which tables are copied, and in which order.
//!
//! Work is accepted only once the stream has reached a catalog check that was taken after it came up. The copy then
//! follows all changes from before the schema change that it repairs, and removes the mark for that change.

use std::collections::{BTreeMap, HashMap, HashSet};

use connect_api::CopyRequest;
use connect_api::tables::{TableState, TableStatus};
use connect_capture::Failures;
use connect_copy::backfill::{Pacer, Pause, PausePolicy, Phase, Progress, Repair, RepairQueue, is_requested};
use connect_sql::{ErrorReason, SqlError};
use tokio::time::Instant;

use crate::connector::ledger::{CatalogCheck, Shape};
use crate::connector::offset::{BackfillProgress, Offset};
use crate::connector::processor::ChangeProcessor;
use crate::connector::settings::ConnectorSettings;

/// The maximum number of request IDs in an offset.
const REQUESTS_MAX: usize = 32;

/// An automatic backfill waits twice as long as the table's last backfill took.
const PAUSE_POLICY: PausePolicy = PausePolicy::proportional(2);

/// What to do next.
pub(super) struct Work {
    pub oid: u32,
    pub name: String,
    /// The request's ID and keys, if only some rows are read.
    pub repair: Option<(String, Vec<Vec<String>>)>,
    /// Whether the last attempt failed in a way that fewer sessions may avoid.
    pub prefers_one_session: bool,
}

pub(super) struct CopyQueue {
    /// The captured tables at the last catalog check that the stream has reached, by OID.
    tables: BTreeMap<u32, Shape>,
    checked_at: Option<Instant>,
    /// The requests that are not in the offset yet, with the time at which each was first seen.
    requests: Vec<(CopyRequest, Instant)>,
    repairs: RepairQueue<u32>,
    failures: HashMap<u32, Failures>,
    pacer: Pacer,
    /// The pauses that no catalog check has found to be over.
    pauses: HashMap<u32, Pause>,
    /// The progress and the added tables in the committed offset, once they are known.
    committed: Option<(BackfillProgress, Vec<String>)>,
}

impl CopyQueue {
    pub fn new() -> CopyQueue {
        CopyQueue {
            tables: BTreeMap::new(),
            checked_at: None,
            requests: vec![],
            repairs: RepairQueue::default(),
            failures: HashMap::new(),
            pacer: Pacer::new(PAUSE_POLICY),
            pauses: HashMap::new(),
            committed: None,
        }
    }

    pub fn shape(&self, oid: u32) -> Option<&Shape> {
        self.tables.get(&oid)
    }

    /// Queues the added and the marked tables, and forgets those that are gone.
    pub fn on_catalog_check(
        &mut self,
        catalog_check: CatalogCheck,
        settings: &ConnectorSettings,
        processor: &mut ChangeProcessor,
    ) {
        self.checked_at = Some(catalog_check.taken_at);
        let earlier = std::mem::replace(&mut self.tables, catalog_check.into_shapes().map(|it| (it.oid, it)).collect());
        if settings.provides_shapes {
            self.follow_renames(&earlier);
        }

        self.repairs.retain_tables(|oid| self.tables.contains_key(oid));
        self.failures.retain(|oid, _| self.tables.contains_key(oid));
        self.pauses.retain(|_, pause| self.pacer.is_paused(pause, Instant::now()));

        let Offset { copies, backfill, .. } = processor.offset();
        let added_names: HashSet<&String> = backfill.iter().collect();
        // An unfinished initial snapshot has to cover the tables that were added or altered during its interruption.
        let is_automatic = settings.snapshot.is_automatic || !copies.initial.is_empty();
        let mut added = vec![];
        let mut marked = vec![];

        for (oid, shape) in self.tables.iter().filter(|(oid, _)| !copies.is_queued(**oid)) {
            let name = shape.table_name();
            let is_listed = settings.snapshot.tables.is_empty() || settings.snapshot.tables.is_match(&name);
            let progress = if copies.finished.contains(oid) { Progress::Sent } else { Progress::None };
            let is_paused = self.pauses.contains_key(oid);
            let phase = processor.ledger().phase(&name, progress, is_automatic && is_listed, is_paused);

            if added_names.contains(&name) {
                added.push(*oid);
            } else if phase == Phase::Due {
                marked.push(*oid);
            }
        }

        // A release that does not read split tables has listed these as new, and may have skipped their changes.
        let is_interrupted = |shape: &&Shape| {
            let is_listed = shape.is_split && added_names.contains(&shape.table_name());
            is_listed && copies.is_queued(shape.oid) && !copies.added.contains(&shape.oid)
        };
        let restarted: Vec<u32> = self.tables.values().filter(is_interrupted).map(|shape| shape.oid).collect();

        let known = copies.queued().chain(copies.finished.iter().copied());
        let gone: Vec<u32> = known.filter(|oid| !self.tables.contains_key(oid)).collect();

        processor.update_copies(|state| {
            state.cursors.retain(|oid, _| !restarted.contains(oid));
            state.added.extend(added.into_iter().chain(restarted));
            state.repeated.extend(marked);
            gone.into_iter().for_each(|oid| state.remove(oid));
        });
    }

    /// Redirects the waiting requests for names that their tables have left.
    fn follow_renames(&mut self, earlier: &BTreeMap<u32, Shape>) {
        for name in self.requests.iter_mut().filter_map(|(request, _)| request.table.as_mut()) {
            let named = self.tables.values().chain(earlier.values()).find(|shape| shape.table_name() == *name);

            if let Some(shape) = named.and_then(|shape| self.tables.get(&shape.oid)) {
                *name = shape.table_name();
            }
        }
    }

    /// Takes note of the unfinished requests.
    pub fn add_requests(&mut self, requests: Vec<CopyRequest>, offset: &Offset) {
        let waiting = self.requests.iter().map(|(request, _)| &request.id);
        let repairs = self.repairs.iter().map(|repair| &repair.id);
        let known: HashSet<String> = waiting.chain(repairs).chain(&offset.copies.requests).cloned().collect();

        let new = requests.into_iter().filter(|request| !known.contains(&request.id));
        self.requests.extend(new.map(|request| (request, Instant::now())));
    }

    /// Returns whether a copy is requested, unfinished, or due once its table has rested.
    pub fn has_work(&self, settings: &ConnectorSettings, processor: &ChangeProcessor) -> bool {
        let copies = &processor.offset().copies;
        let is_requested = !self.requests.is_empty() || !self.repairs.is_empty();
        let is_unfinished = copies.queued().next().is_some() || !copies.finished.is_empty();

        let mut resting = self.pauses.keys().filter_map(|oid| self.shape(*oid));
        let is_due =
            settings.snapshot.is_automatic && resting.any(|it| processor.ledger().needs_copy(&it.table_name()));

        is_requested || is_unfinished || is_due
    }

    pub fn needs_catalog_check(&self) -> bool {
        self.requests.last().is_some_and(|(_, seen_at)| self.checked_at < Some(*seen_at))
    }

    /// Accepts the requests that a catalog check has followed. Returns the tables that have to be read from their
    /// start.
    pub fn accept_requests(&mut self, processor: &mut ChangeProcessor) -> Vec<u32> {
        let mut restarted = vec![];

        while processor.offset().copies.requests.len() < REQUESTS_MAX
            && self.requests.first().is_some_and(|(_, seen_at)| self.checked_at >= Some(*seen_at))
        {
            let (request, _) = self.requests.remove(0);
            let shapes = self.tables.values().filter(|shape| is_requested(&request, &shape.table_name()));
            let tables: Vec<u32> = shapes.map(|shape| shape.oid).collect();

            let only_table = tables.first().copied().filter(|_| tables.len() == 1);
            let Some(request) = self.repairs.accept(request, only_table) else { continue };

            if tables.is_empty() {
                tracing::warn!(table = request.table, "ignoring a request to copy a table that is not captured");
            }

            self.copy_again(&tables, &request.id, processor);
            restarted.extend(tables);
        }
        restarted
    }

    /// Fulfils a request by copying whole tables.
    pub fn copy_again(&mut self, tables: &[u32], request: &str, processor: &mut ChangeProcessor) {
        self.end_repair(request);
        self.failures.retain(|oid, _| !tables.contains(oid));

        processor.update_copies(|state| {
            state.repeated.extend(tables);
            state.cursors.retain(|oid, _| !tables.contains(oid));
            state.requests.insert(request.to_owned());
        });
    }

    pub fn end_repair(&mut self, id: &str) {
        self.repairs.remove(id);
    }

    fn is_ready(&self, oid: u32) -> bool {
        self.tables.contains_key(&oid) && self.failures.get(&oid).is_none_or(Failures::is_ready)
    }

    pub fn next_repair(&self) -> Option<&Repair<u32>> {
        self.repairs.iter().find(|repair| self.is_ready(repair.table))
    }

    /// Returns a repair, or else a table that has been started, or else any table.
    pub fn next(&self, copies: &BackfillProgress) -> Option<Work> {
        // An offset must not show the end of an earlier copy while the ledger already tracks the next one.
        let is_settled = |oid: &u32| {
            !copies.finished.contains(oid) && self.committed.as_ref().is_none_or(|it| !it.0.finished.contains(oid))
        };
        // A request discards a table's cursor. Until that is committed, a crash would bring the old cursor back, and
        // its backfill would remove the marks that only the new one repairs.
        let unstarted = copies.queued().filter(|_| copies.requests.is_empty());
        let mut tables = copies.cursors.keys().copied().chain(unstarted).filter(is_settled);

        let (oid, repair) = match self.next_repair() {
            Some(repair) => (repair.table, Some((repair.id.clone(), repair.keys.clone()))),
            None => (tables.find(|oid| self.is_ready(*oid))?, None),
        };

        let prefers_one_session =
            self.failures.get(&oid).is_some_and(|it| it.last_reason() != Some(ErrorReason::Contention));
        Some(Work { oid, name: self.shape(oid)?.table_name(), repair, prefers_one_session })
    }

    pub fn on_failure(&mut self, oid: u32, error: SqlError) {
        let table = self.shape(oid).map(Shape::table_name);
        let failures = self.failures.entry(oid).or_default();
        let delay = failures.next_delay();

        tracing::info!(table, %error, ?delay, "cannot read the existing rows of a table now; will retry");
        failures.record(error);
    }

    pub fn on_progress(&mut self, oid: u32) {
        self.failures.remove(&oid);
    }

    pub fn on_copied(&mut self, oid: u32, started_at: Instant, rows: u64) {
        let pause = self.pauses.entry(oid).or_default();

        pause.on_begin(started_at);
        self.pacer.start_pause(pause, rows, Instant::now());
    }

    pub fn awaits_commit(&self, offset: &Offset) -> bool {
        let is_committed = self.committed.as_ref().is_some_and(|it| it.0 == offset.copies && it.1 == offset.backfill);

        !is_committed || !offset.copies.finished.is_empty() || !offset.copies.read_parts.is_empty()
    }

    /// Removes the marks and the requests whose work is durable.
    pub fn on_commit(&mut self, committed: &Offset, processor: &mut ChangeProcessor) {
        let copies = &processor.offset().copies;
        let finished = copies.finished.intersection(&committed.copies.finished);
        let finished: Vec<&Shape> = finished.filter_map(|oid| self.tables.get(oid)).collect();
        let requests = &copies.requests & &committed.copies.requests;

        let read_parts = &copies.read_parts & &committed.copies.read_parts;

        if !read_parts.is_empty() {
            processor.ledger().on_parts_read(&read_parts);
        }
        for shape in &finished {
            processor.ledger().end_backfill(&shape.table_name(), copies.is_queued(shape.oid));
        }
        for id in &requests {
            processor.ledger().reporter().finish_copy_request(id);
        }

        processor.update_copies(|state| {
            state.finished.retain(|oid| finished.iter().all(|shape| shape.oid != *oid));
            state.read_parts.retain(|oid| !read_parts.contains(oid));
            state.requests.retain(|id| !requests.contains(id));
        });
        self.committed = Some((committed.copies.clone(), committed.backfill.clone()));
    }

    /// Returns why a table keeps failing.
    pub fn problem(&self, oid: u32) -> Option<String> {
        self.failures.get(&oid)?.problem()
    }

    pub fn is_unreadable(&self, oid: u32) -> bool {
        self.failures.get(&oid).is_some_and(Failures::is_permanent)
    }

    /// Lists the tables that wait for their turn.
    pub fn report(&self, active: Option<u32>, processor: &ChangeProcessor) {
        let copies = &processor.offset().copies;
        let waiting = copies.queued().filter(|oid| Some(*oid) != active);

        for shape in waiting.filter_map(|oid| self.shape(oid)) {
            let topic = processor.record_factory().topic(&shape.schema, &shape.name);
            let rows = copies.cursors.get(&shape.oid).map_or(0, |cursor| cursor.rows);

            let mut status = TableStatus::new(TableState::Pending).with_topic(topic).with_progress(rows, None);
            status.problem = self.problem(shape.oid);
            status.is_unreadable = self.is_unreadable(shape.oid);
            processor.ledger().set_snapshot_status(&shape.table_name(), Some(status));
        }
    }
}

#[cfg(test)]
mod tests;
