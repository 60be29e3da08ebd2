//! Follows tables that are renamed, dropped or deselected.
//!
//! A departure is stored in the memo of the old name before its event is sent, and stays there until an offset after it
//! is committed. A run that resumes earlier repeats the event at the same position.

use std::collections::HashSet;
use std::time::Duration;

use connect_api::Result;
use connect_api::tables::Difference::{MissingRows, WrongValues};
use connect_capture::new_uuid;
use connect_change_events::ShapeEvent;
use connect_change_events::shape::{QualifiedName, Rename};
use connect_copy::memo_keys::UNNAMED_PREFIX;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::entry::TableEntry;
use super::layout::{Layout, StreamPosition};
use super::{State, TableLedger};

const FLUSH_RETRY_DELAY: Duration = Duration::from_millis(200);

/// This is stored, so fields may only be added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::connector) struct Departure {
    pub oid: u32,
    /// The name that the table has left.
    pub name: QualifiedName,
    /// The changes up to this position have that name.
    pub position: StreamPosition,
    /// `None` if the table was dropped.
    pub rename_id: Option<String>,
    /// The rename that gave it that name, if a replay has to repeat it.
    pub arrival: Option<Rename>,
}

impl Departure {
    pub fn to_event(&self) -> ShapeEvent {
        let table_id = self.oid.to_string();

        match self.rename_id.clone() {
            Some(rename_id) => ShapeEvent::Renamed { table_id, rename_id },
            None => ShapeEvent::Dropped { table_id },
        }
    }
}

/// The changes of names and layouts that are not durable yet.
#[derive(Default)]
pub(super) struct Journal {
    /// The departures that this run has yet to send.
    unsent: Vec<Departure>,
    needs_flush: bool,
    /// The position of the last change, until a later one is committed.
    changed_at: Option<StreamPosition>,
    committed: StreamPosition,
    /// The streamed transactions that have changed a layout since the last catalog check.
    pub altering_transactions: HashSet<u32>,
}

impl Journal {
    pub fn on_change(&mut self, at: StreamPosition) {
        self.needs_flush = true;
        self.changed_at = self.changed_at.max(Some(at));
    }
}

pub(super) fn table_name(name: &QualifiedName) -> String {
    format!("{}.{}", name.schema, name.name)
}

impl TableEntry {
    pub fn oid(&self) -> Option<u32> {
        self.memo.layout.as_ref().map(|layout| layout.oid)
    }

    pub fn is_unnamed(&self) -> bool {
        self.name.starts_with(UNNAMED_PREFIX) && !self.name.contains('.')
    }
}

impl State {
    /// Returns the name under which the ledger has a table.
    pub fn name_of(&self, oid: u32, expected: &str) -> Option<String> {
        let mut tables = self.tables.get(expected).into_iter().chain(self.tables.values());

        tables.find(|table| table.oid() == Some(oid)).map(|table| table.name.clone())
    }

    /// Queues the stored departures for a new run.
    pub fn repeat_departures(&mut self) {
        let memos = self.tables.values().map(|table| &table.memo);
        let current = memos.clone().filter_map(|memo| memo.layout.as_ref()?.renamed.as_ref());
        let earlier = memos.flat_map(|memo| &memo.departures).filter_map(|it| it.arrival.as_ref());
        let arrivals: HashSet<String> = current.chain(earlier).map(|rename| rename.id.clone()).collect();

        self.journal = Journal::default();
        for table in self.tables.values_mut() {
            table.rename_stated_at = None;

            // A crash may have lost the memo of the new name. No shape would then claim the renamed table.
            for mut departure in table.memo.departures.clone() {
                departure.rename_id.take_if(|id| !arrivals.contains(id) && table.oid() != Some(departure.oid));

                self.journal.on_change(departure.position);
                self.journal.unsent.push(departure);
            }
        }
    }

    /// Moves later positions back to `now`, which no earlier run has passed. They belong to a lost part of the log.
    pub fn limit_positions(&mut self, now: StreamPosition) {
        for table in self.tables.values_mut() {
            let since = table.memo.layout.iter_mut().map(|layout| &mut layout.since);
            let positions = table.memo.departures.iter_mut().map(|it| &mut it.position).chain(since);
            let later: Vec<&mut StreamPosition> = positions.filter(|position| **position > now).collect();

            if !later.is_empty() {
                later.into_iter().for_each(|position| *position = now);
                table.save();
            }
        }

        self.journal.unsent.iter_mut().for_each(|it| it.position = it.position.min(now));
        self.journal.changed_at = self.journal.changed_at.min(Some(now));
    }
}

impl TableLedger {
    /// Gives a name to the table with this OID, and takes it from any other.
    pub(super) fn claim_name(&self, state: &mut State, oid: u32, name: &QualifiedName, at: StreamPosition) {
        let key = table_name(name);
        let holder = self.entry(state, &key);

        // The first change under this name may have marked it already.
        let was_marked = holder.memo.lifecycle.needs_backfill();
        match holder.oid() {
            Some(other) if other == oid => return,
            Some(other) => self.rename(state, &key, &format!("{UNNAMED_PREFIX}{other}"), at),
            None => {}
        }

        if let Some(former) = state.name_of(oid, &key) {
            self.rename(state, &former, &key, at);
        }

        let table = self.entry(state, &key);
        table.memo.departures.retain(|it| it.oid != oid || it.rename_id.is_some());
        table.memo.layout.get_or_insert_with(|| Layout { oid, ..Layout::default() }).name = name.clone();

        if let Some(shape) = &mut table.memo.shape {
            shape.schema.clone_from(&name.schema);
            shape.name.clone_from(&name.name);
        }

        let needs_backfill = table.memo.lifecycle.needs_backfill();
        if was_marked || needs_backfill || table.memo.has_wrong_values || table.layout().has_extra_rows {
            table.mark(WrongValues, "it was marked before it got its name");
        }

        table.save();
        state.journal.on_change(at);
    }

    fn rename(&self, state: &mut State, from: &str, to: &str, at: StreamPosition) {
        let table = self.entry(state, from);
        let overlap = table.overlap.take();
        let mut memo = table.vacate();

        let layout = memo.layout.get_or_insert_default();
        layout.version = layout.version.wrapping_add(1);

        // Sinks have not heard of the last name if no shape has had it.
        if !std::mem::replace(&mut layout.is_parked, true) {
            let id = new_uuid();
            let arrival = layout.renamed.replace(Rename { id: id.clone(), from: layout.name.clone() });

            let name = layout.name.clone();
            self.depart(state, Departure { oid: layout.oid, name, position: at, rename_id: Some(id), arrival });
        }
        self.entry(state, from).save();

        let table = self.entry(state, to);
        table.vacate();

        memo.departures = std::mem::take(&mut table.memo.departures);
        table.memo = memo;
        table.overlap = overlap;
        table.save();
    }

    pub(super) fn drop_table(&self, state: &mut State, key: &str, at: StreamPosition) {
        let Layout { oid, name, renamed, is_parked, .. } = self.entry(state, key).vacate().layout.unwrap_or_default();

        let (name, arrival) = match renamed {
            Some(rename) if is_parked => (rename.from, None),
            arrival => (name, arrival),
        };
        self.depart(state, Departure { oid, name, position: at, rename_id: None, arrival });

        self.entry(state, key).save();
        state.partitions.set(oid, vec![], &self.reporter());
    }

    fn depart(&self, state: &mut State, departure: Departure) {
        let name = table_name(&departure.name);
        tracing::info!(table = name, is_renamed = departure.rename_id.is_some(), "a table no longer has its name");

        let table = self.entry(state, &name);
        table.memo.departures.push(departure.clone());
        table.save();

        state.last_changes.remove(&name);
        state.journal.on_change(departure.position);
        state.journal.unsent.push(departure);
    }

    /// Handles a table whose changes are skipped. It may get a selected name back before a catalog check notices.
    pub fn on_unselected_table(&self, oid: u32) {
        if let Some(table) = self.state.lock().tables.values_mut().find(|table| table.oid() == Some(oid)) {
            table.mark(MissingRows, "it was changed while it had a name that is not selected");
            table.save();
        }
    }

    /// Returns the departures that precede the events after `position`.
    pub fn take_departures(&self, position: StreamPosition) -> Vec<Departure> {
        self.state.lock().journal.unsent.extract_if(.., |departure| departure.position <= position).collect()
    }

    /// Stores the memos that must precede the current batch. It retries, because stamped records cannot be discarded.
    pub async fn flush_layouts(&self) -> Result<()> {
        let needs_flush = std::mem::take(&mut self.state.lock().journal.needs_flush);

        while needs_flush && let Err(error) = self.reporter().flush().await {
            if !error.is_retriable() {
                return Err(error);
            }
            sleep(FLUSH_RETRY_DELAY).await;
        }
        Ok(())
    }

    /// Returns whether to commit `position` promptly, because a replay across a change of layout can cost a copy.
    pub fn awaits_commit(&self, position: StreamPosition) -> bool {
        let journal = &self.state.lock().journal;

        journal.changed_at.is_some() && journal.committed != position
    }

    /// Forgets the departures and renames whose events are durable.
    pub fn on_commit(&self, committed: StreamPosition) {
        let State { journal, tables, .. } = &mut *self.state.lock();
        journal.committed = committed;

        if journal.changed_at.is_none() || !journal.unsent.is_empty() {
            return;
        }
        journal.changed_at.take_if(|at| *at < committed);

        for table in tables.values_mut() {
            let has_departed = table.memo.departures.extract_if(.., |it| it.position < committed).count() > 0;
            let has_arrived = table.rename_stated_at.take_if(|at| *at < committed).is_some();

            if has_arrived {
                table.layout().renamed = None;
            }
            // A resent change may have marked the old name.
            if has_departed && table.oid().is_none() {
                table.unmark();
            }
            if has_departed || has_arrived {
                table.save();
            }
        }
    }
}
