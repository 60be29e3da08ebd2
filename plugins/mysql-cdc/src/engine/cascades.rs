//! Turns the changes of parents into [cascade events](CascadeEvent) for their children.
//!
//! The sink requests the rows that an event selects. Each that turns out to be deleted is a parent for the next events.
//! If a foreign key allows no event, its table and all further descendants are marked as a whole.
//!
//! A dropped or truncated partition is repaired in the same way, with an event that has its range.

mod inserts;
mod keyless;
mod parents;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use connect_change_events::{CascadeCause, CascadeEvent, RowRange};
use connect_copy::Key;
use connect_copy::cascades::{event_after_request, paginate};
use tokio::time::Instant;

use self::inserts::RecentInserts;
pub(super) use self::keyless::ReadChildren;
use self::parents::{changed_parents, may_change, new_parents, parent_keys};
use super::emitter::Version;
use super::run::Run;
use crate::catalog::Ancestor;
use crate::ledger::{Child, EmptiedRanges};
use crate::offset::now_micros;
use crate::table::{Change, TableDefinition, TableName};

/// InnoDB rejects a deeper cascade. The limit also ends the repairs of rows that refer to each other.
const LEVELS_MAX: u8 = 15;

/// The size of the parents' keys in one event.
const EVENT_BYTES_MAX: usize = 16 << 10;
/// A batch ends once its events have this many parents.
const BATCH_PARENTS_MAX: usize = 10_000;
/// Each event costs the sink a query and a transaction, so a batch that follows one waits this long for more parents.
const LINGER: Duration = Duration::from_millis(200);

/// What has happened to some rows of a table.
#[derive(Clone, Copy)]
struct ParentChange<'a> {
    table: &'a TableName,
    is_delete: bool,
    /// `None` if they cannot be read.
    rows: Option<(&'a TableDefinition, &'a [Change])>,
    cause: CascadeCause,
}

impl ParentChange<'_> {
    fn reaches(&self, ancestor: &Ancestor) -> bool {
        if self.is_delete { ancestor.on_delete } else { self.may_change_any(&ancestor.on_update) }
    }

    fn may_change_any(&self, columns: &[String]) -> bool {
        columns.iter().any(|column| self.rows.is_none_or(|(definition, rows)| may_change(column, definition, rows)))
    }
}

/// An event that is yet to be sent.
pub(super) struct UnsentEvent {
    version: Arc<Version>,
    event: CascadeEvent,
}

/// The table, the fields, the levels and the range of an event.
type EventId = (TableName, Vec<String>, u8, Option<RowRange>);

pub(super) struct Cascades {
    /// The events of the current batch.
    batch: BTreeMap<EventId, UnsentEvent>,
    parent_count: usize,
    /// The events that follow repairs. A repair may be ahead of the stream, so they wait for the next checkpoint.
    pub after_repairs: Vec<UnsentEvent>,
    inserts: RecentInserts,
    sent_at: Option<Instant>,
}

impl Cascades {
    pub fn new() -> Cascades {
        let inserts = RecentInserts::new((now_micros() / 1000) as i64);

        Cascades { batch: BTreeMap::new(), parent_count: 0, after_repairs: Vec::new(), inserts, sent_at: None }
    }

    fn add(&mut self, events: Vec<UnsentEvent>) {
        for mut new in events {
            self.parent_count += new.event.parents.len();

            let CascadeEvent { fields, cause, range, .. } = &new.event;
            let id = (new.version.definition.name.clone(), fields.clone(), cause.levels, range.clone());

            if let Some(mut earlier) = self.batch.remove(&id) {
                earlier.event.parents.append(&mut new.event.parents);
                new.event.parents = earlier.event.parents;
                new.event.includes_nulls |= earlier.event.includes_nulls;
                new.event.cause.since_ms = new.event.cause.since_ms.min(earlier.event.cause.since_ms);
            }
            self.batch.insert(id, new);
        }
    }

    /// Takes the ID of a request whose rows have been sent. It may ask for the event for the rest of a range.
    pub fn on_sent_repair(&mut self, version: &Arc<Version>, id: &str) {
        if let Some(event) = event_after_request(id) {
            self.after_repairs.push(UnsentEvent { version: version.clone(), event });
        }
    }

    pub fn is_empty(&self) -> bool {
        self.batch.is_empty()
    }

    pub fn is_batch_full(&self) -> bool {
        self.parent_count >= BATCH_PARENTS_MAX
    }

    /// Returns until when the batch may wait for the next change.
    pub fn linger_deadline(&self) -> Option<Instant> {
        let deadline = self.sent_at.filter(|_| !self.is_empty())? + LINGER;

        (Instant::now() < deadline).then_some(deadline)
    }

    /// Removes the events of one table, or of all.
    fn take(&mut self, table: Option<&TableName>) -> Vec<UnsentEvent> {
        let is_taken = |(name, ..): &EventId| table.is_none_or(|table| table == name);
        let taken: Vec<UnsentEvent> = self.batch.extract_if(.., |id, _| is_taken(id)).map(|(_, it)| it).collect();

        for unsent in &taken {
            self.parent_count -= unsent.event.parents.len();
            self.sent_at = Some(Instant::now());
        }
        taken
    }
}

impl Run<'_> {
    /// Handles the deletes or updates of a row event. Returns whether they may have cascaded.
    pub(super) fn on_parent_rows(
        &mut self,
        table: &TableName,
        is_delete: bool,
        rows: Option<(&TableDefinition, &[Change])>,
    ) -> bool {
        let change = ParentChange { table, is_delete, rows, cause: self.new_cause() };
        if !self.emitter.ledger.cascade_rows(table, |ancestor| change.reaches(ancestor)) {
            return false;
        }

        let events = self.child_events(change);
        self.cascades.add(events);
        true
    }

    /// Has the sink ask for its rows in these ranges. A partitioned table has no foreign keys, and so no children.
    pub(super) fn on_emptied_ranges(&mut self, table: &TableName, emptied: EmptiedRanges) {
        let version = self.emitter.last_version(table).filter(|it| !it.definition.key.is_empty()).cloned();
        let searched = version.as_ref().and_then(|version| version.searched_fields(&[emptied.column]));

        let entry = self.emitter.entry(table);
        let is_sent = entry.is_captured() && entry.was_defined();
        let (Some(version), Some((_, fields)), true) = (version, searched, is_sent) else {
            return entry.on_emptied_partition("no sink can look up its rows by their key");
        };

        let cause = CascadeCause { levels: 0, ..self.new_cause() };
        for range in emptied.ranges {
            let event = CascadeEvent { fields: fields.clone(), range: Some(range), cause, ..CascadeEvent::default() };

            self.cascades.add(vec![UnsentEvent { version: version.clone(), event }]);
        }
    }

    /// Handles the inserts or updates of a row event, before they are sent. A new row may replace one that a cascade has
    /// deleted, and whose children are yet to be found.
    pub(super) fn before_new_rows(&mut self, table: &Arc<TableName>, rows: Option<(&TableDefinition, &[Change])>) {
        self.push_cascades(Some(table));

        if let Some((definition, changes)) = rows.filter(|_| self.emitter.ledger.gets_late_events(table)) {
            let since_ms = self.new_cause().since_ms;

            self.cascades.inserts.add(table, &definition.key, changes, since_ms);
        }
    }

    /// Adds the events that follow repairs to the batch. A row that was inserted since their cause counts as deleted too,
    /// because they cannot find a row that it has replaced.
    pub(super) fn add_late_events(&mut self, mut events: Vec<UnsentEvent>) {
        while let Some(unsent) = events.pop() {
            let definition = &unsent.version.definition;
            let cause = unsent.event.cause;

            if cause.levels > 0 && self.emitter.ledger.has_descendants(&definition.name) {
                events.extend(self.events_for_inserts(definition, CascadeCause { levels: cause.levels - 1, ..cause }));
            }
            self.cascades.add(vec![unsent]);
        }
    }

    fn events_for_inserts(&mut self, definition: &TableDefinition, cause: CascadeCause) -> Vec<UnsentEvent> {
        let table = &definition.name;

        match self.cascades.inserts.take(definition, cause.since_ms) {
            Some((_, deletes)) if deletes.is_empty() => Vec::new(),
            Some((keys, deletes)) => {
                self.child_events(ParentChange { table, is_delete: true, rows: Some((&keys, &deletes[..])), cause })
            }
            None => {
                self.emitter.ledger.check_descendants(table);
                Vec::new()
            }
        }
    }

    /// Takes the result of a repair, and its cause if a cascade event has led to it.
    pub(super) fn on_repaired_rows(
        &mut self,
        definition: &TableDefinition,
        cause: Option<CascadeCause>,
        rows: &[Change],
    ) {
        let table = &definition.name;
        if !self.emitter.ledger.has_descendants(table) || !self.emitter.entry(table).may_have_lost_rows() {
            return;
        }

        let (cause, deleted) = match cause {
            Some(cause @ CascadeCause { levels: 1.., .. }) => {
                (CascadeCause { levels: cause.levels - 1, ..cause }, rows.to_vec())
            }
            _ => {
                let since_ms = cause.unwrap_or(self.new_cause()).since_ms;
                let absent = rows.iter().filter(|row| matches!(row, Change::Absent(_)));

                (CascadeCause { since_ms, levels: LEVELS_MAX }, absent.cloned().collect())
            }
        };

        if !deleted.is_empty() {
            let change = ParentChange { table, is_delete: true, rows: Some((definition, &deleted[..])), cause };
            let events = self.child_events(change);

            self.cascades.after_repairs.extend(events);
        }
    }

    /// Adds the batch's events for one table, or for all, to its records.
    pub(super) fn push_cascades(&mut self, table: Option<&TableName>) {
        for UnsentEvent { version, mut event } in self.cascades.take(table) {
            let name = &version.definition.name;
            if self.emitter.ledger.get(name).is_none_or(|entry| entry.is_gone()) {
                continue;
            }

            let pages = match event.range {
                Some(_) => vec![Vec::new()],
                None => paginate(std::mem::take(&mut event.parents), EVENT_BYTES_MAX),
            };

            let origin = self.present_origin();
            for parents in pages {
                let page = CascadeEvent { parents, ..event.clone() };

                if let Err(error) = self.emitter.push_cascade(&version, &page, &origin) {
                    self.emitter.ledger.mark_for_backfill(name, &format!("a cascade into it cannot be sent: {error}"));
                }
            }
        }
    }

    fn new_cause(&self) -> CascadeCause {
        let since_epoch = self.checkpoints.reached().and_then(|time| time.duration_since(UNIX_EPOCH).ok());

        // The server's clock must not make a transaction count as one from this run's first checkpoint on.
        let logged_ms = (self.stream.origin().time_micros / 1000).min(self.cascades.inserts.complete_since_ms - 1);
        let since_ms = since_epoch.map_or(logged_ms, |it| it.as_millis() as i64);

        CascadeCause { since_ms, levels: LEVELS_MAX }
    }

    /// Also marks the tables that no event covers.
    fn child_events(&mut self, change: ParentChange<'_>) -> Vec<UnsentEvent> {
        let mut events = Vec::new();

        for child in self.emitter.ledger.children(change.table) {
            let actions = child.key.actions;
            let deletes = change.is_delete && actions.deletes_on_delete;
            let updates = match change.is_delete {
                true => actions.updates_on_delete,
                false => actions.updates_on_update && change.may_change_any(&child.key.parent_columns),
            };
            if !deletes && !updates {
                continue;
            }

            let event = self.child_event(change, &child);
            let ledger = &mut self.emitter.ledger;

            if event.is_none()
                && let Some(entry) = ledger.get(&child.table).filter(|entry| !entry.is_gone())
            {
                entry.on_cascade();
            }

            // A repair shows which rows are gone, but not the former values of the others.
            let is_updated = |column: &String| child.key.columns.iter().any(|it| it.eq_ignore_ascii_case(column));
            ledger.cascade(&child.table, |ancestor| {
                (deletes && event.is_none() && ancestor.on_delete)
                    || (updates && ancestor.on_update.iter().any(is_updated))
            });

            events.extend(event.filter(|unsent| !unsent.event.parents.is_empty()));
        }
        events
    }

    fn child_event(&mut self, change: ParentChange<'_>, child: &Child) -> Option<UnsentEvent> {
        let entry = self.emitter.ledger.get(&child.table)?;
        if !(child.key.is_exact && entry.is_captured() && entry.was_defined()) {
            return None;
        }

        let version = self.emitter.last_version(&child.table)?.clone();
        let (columns, fields) = version.searched_fields(&child.key.columns)?;

        // A repair would not find a row under its new key.
        let is_in_key = |name: &String| version.definition.key_position(name).is_some();
        if !change.is_delete && child.key.columns.iter().any(is_in_key) {
            return None;
        }

        // Its repair does not show which rows are gone.
        let lacks_key = version.definition.key.is_empty();
        if lacks_key && self.emitter.ledger.has_descendants(&child.table) {
            return None;
        }

        let (definition, rows) = change.rows?;
        let (positions, mut changed) = changed_parents(&child.key.parent_columns, definition, rows)?;

        // Without a key, a changed row is only found by the values that it has now.
        let mut includes_nulls = false;
        if lacks_key && (!change.is_delete || child.key.actions.updates_on_delete) {
            changed.extend(new_parents(&positions, rows));
            includes_nulls = version.columns_of(&fields)?.iter().all(|it| version.definition.columns[*it].is_nullable);
        }

        let parents: Vec<Key> = parent_keys(&changed, &positions, &columns)?;
        let cause = CascadeCause { levels: if child.may_be_deleted { change.cause.levels } else { 0 }, ..change.cause };

        let event = CascadeEvent { fields, parents, cause, includes_nulls, ..CascadeEvent::default() };
        Some(UnsentEvent { version, event })
    }
}
