//! Handles signals, and interleaves the rows of incremental snapshots with streamed changes.
//!
//! A signal is a row that a user inserts into the signal table. An incremental snapshot reads a table in chunks, and
//! brackets each chunk with two watermarks, which are rows that the connector writes to the signal table.

use connect_api::tables::{TableState, TableStatus};
use connect_api::{Condition, Result, SourceRecord};

use super::super::incremental::{ChunkWindow, Signal, SnapshotStep, StepOutcome};
use super::super::progress::IncrementalCount;
use super::{ChangeProcessor, EventSettings};
use crate::Relation;
use crate::records::{RecordContext, RowChange, SnapshotMarker, SourcePosition};
use crate::stream::Event;

const NANOS_PER_MICRO: i64 = 1000;

impl EventSettings {
    /// Disables signals on a standby. Watermarks cannot be written to a standby, and each attempt would interrupt the
    /// stream.
    pub fn for_server(mut self, is_standby: bool) -> EventSettings {
        if is_standby && self.signals.take().is_some() {
            tracing::warn!(
                "signals are ignored because the server is a read-only standby; connect to the primary to use them"
            );
        }
        self
    }
}

impl ChangeProcessor {
    /// Returns whether this event is an `execute-snapshot` signal. If so, call [`ChangeProcessor::set_readable_tables`]
    /// before processing it.
    pub fn is_snapshot_request(&self, event: &Event) -> bool {
        matches!(event, Event::Insert { relation, new } if self.is_signal_table(relation) && Signal::is_execute(new))
    }

    /// Sets the names of the tables that incremental snapshots can read.
    pub fn set_readable_tables(&mut self, tables: Vec<String>) {
        self.readable_tables = tables;
    }

    /// Returns the next snapshot step, if one is due. The step must be [completed](ChangeProcessor::complete_step)
    /// before the next call.
    pub fn next_step(&mut self) -> Option<SnapshotStep> {
        if self.is_resuming() {
            return None;
        }

        // Without a signal table for the watermarks, a snapshot in progress stays paused.
        let step = self.events.signals.as_ref().and_then(|_| self.chunks.next_step(&mut self.offset.incremental))?;

        if let SnapshotStep::Read(request) = &step
            && request.after.is_none()
        {
            self.incremental_count.table_rows = 0;
            self.ledger.begin_copy(&request.requested.table, request.requested.condition.is_none());
        }
        Some(step)
    }

    /// Applies the outcome of a snapshot step.
    pub fn complete_step(&mut self, outcome: StepOutcome) {
        self.chunks.complete_step(outcome, &mut self.offset.incremental);
        self.chunks.advance_to(self.offset.resume_lsn());
    }

    /// Returns whether no incremental snapshot is in progress.
    pub fn is_incremental_snapshot_finished(&self) -> bool {
        self.offset.incremental.is_finished()
    }

    /// Describes the incremental snapshot, if one is in progress.
    pub fn incremental_progress(&self) -> Option<Condition> {
        self.incremental_count.condition(&self.offset.incremental, self.chunks.failure())
    }

    /// Returns whether the event must wait for the chunk being read, whose rows may be older than the event.
    pub fn must_wait_for_chunk(&self, event: &Event) -> bool {
        match event {
            Event::Insert { relation, .. } | Event::Update { relation, .. } | Event::Delete { relation, .. } => {
                self.chunks.defers_changes_to(relation)
            }
            Event::Truncate { relations, .. } => {
                relations.iter().any(|relation| self.chunks.defers_changes_to(relation))
            }
            Event::Begin { .. }
            | Event::Commit { .. }
            | Event::Relation(_)
            | Event::LogicalMessage { .. }
            | Event::Type { .. }
            | Event::Origin { .. }
            | Event::Keepalive => false,
        }
    }

    /// Fills in the values that an update omits, if the current chunk has its row.
    pub fn fill_from_chunk(&mut self, event: &mut Event) {
        let (Some(window), Event::Update { relation, old, new }) = (self.chunks.open_window(), event) else { return };

        // An update that has been delivered before produces no record that could carry the values.
        if self.dedup.is_some() {
            return window.discard();
        }
        window.fill_omitted_values(relation, old.as_ref().map(|old| &old.values()[..]), new);
    }

    pub(super) fn is_signal_table(&self, relation: &Relation) -> bool {
        let is_same = |(schema, name): &(String, String)| *schema == relation.schema && *name == relation.name;
        self.events.signals.as_ref().is_some_and(|signals| is_same(&signals.table))
    }

    /// Executes the signal, if the change is to the signal table.
    pub(super) fn handle_signal_change(&mut self, relation: &Relation, change: RowChange<'_>) {
        if !self.is_signal_table(relation) {
            return;
        }
        let deletes_watermarks = self.events.signals.as_ref().is_some_and(|signals| signals.deletes_watermarks);
        let signal = match change {
            RowChange::Insert(row) => Signal::read(row),
            RowChange::Delete(row) if deletes_watermarks => Ok(Some(Signal::from_deleted_row(row))),
            RowChange::Read(_) | RowChange::Update { .. } | RowChange::Delete(_) | RowChange::Truncate => Ok(None),
        };
        match signal {
            Ok(Some(signal)) => self.apply_signal(signal),
            Ok(None) => {}
            Err(reason) => tracing::warn!("{reason}"),
        }
    }

    fn apply_signal(&mut self, signal: Signal) {
        let progress = &mut self.offset.incremental;
        match signal {
            Signal::Execute(execute) => {
                let tables = execute.matching_tables(&self.readable_tables);
                let names: Vec<&str> = tables.iter().map(|requested| requested.table.as_str()).collect();
                tracing::info!(
                    signal = execute.id,
                    tables = ?names,
                    "received a signal to start an incremental snapshot"
                );
                if progress.is_finished() {
                    self.incremental_count = IncrementalCount::default();
                }
                progress.add(tables, &execute.id);
            }
            Signal::Stop(tables) => {
                tracing::info!("received a signal to stop the incremental snapshot or remove tables from it");
                if progress.stop(tables.as_ref()) {
                    self.chunks.discard();
                }
            }
            Signal::Pause => progress.set_paused(true),
            Signal::Resume => progress.set_paused(false),
            Signal::Log(text) => {
                let text = text.replace("{}", &self.offset.lsn.to_string());
                tracing::info!(text, "received a log signal");
            }
            Signal::Close(id) => self.chunks.on_closing_watermark(&id),
        }
    }

    /// Emits a record for each remaining row of a chunk, with the offset after that row.
    pub(super) fn emit_chunk_rows(&mut self, window: ChunkWindow, now: i64, out: &mut Vec<SourceRecord>) -> Result<()> {
        let Some((records, remaining)) = window.finish() else { return Ok(()) };
        let position = SourcePosition {
            snapshot: SnapshotMarker::Incremental,
            time: now / NANOS_PER_MICRO,
            origin: None,
            ..self.position(self.offset.lsn)
        };
        let context = RecordContext { position: &position, transaction: None, now };
        let mut row_count = 0;
        for (row, key) in remaining.rows {
            row_count += 1;
            self.offset.incremental.set_last_key(&key);
            self.append_queried_row(&records, RowChange::Read(&row), &context)?;
            self.emit_pending(out);
        }
        // Continue after the chunk's last key, even if a change has removed that row from the window.
        let last_key = remaining.last_key.filter(|_| !remaining.is_last);
        self.incremental_count.add_chunk(row_count, last_key.is_none());

        let status = TableStatus::new(TableState::Copying).with_topic(records.topic());
        let status = status.with_progress(self.incremental_count.table_rows, None);
        self.ledger.set_snapshot_status(records.name(), last_key.is_some().then_some(status));

        match last_key {
            Some(last) => self.offset.incremental.set_last_key(&last),
            None => {
                self.ledger.end_copy(records.name());
                self.offset.incremental.advance_to_next_table();
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
