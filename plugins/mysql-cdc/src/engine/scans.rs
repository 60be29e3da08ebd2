//! Sends the rows of a table without a key, while the other tables stream.
//!
//! The rows belong to one position of the log. An update or a delete after it could precede its row, so it is deferred
//! until the last row is sent, and so are all later changes of the table. A crash loses those, but also repeats
//! the copy.

use std::sync::Arc;

use connect_change_events::Position;

use super::Result;
use super::emitter::Version;
use super::run::Run;
use crate::log::{Origin, RowsEvent, RowsKind};
use crate::reader::Scan;
use crate::table::{Change, TableName};

/// The size in the log of the changes that may be deferred. Beyond it, the stream waits for the remaining rows.
const DEFERRED_BYTES_MAX: usize = 8 << 20;

pub(super) struct RunningScan {
    pub version: Arc<Version>,
    attempt_id: u64,
    rows: Box<Scan>,
    deferred: Vec<DeferredChange>,
    /// How many further bytes of row events may be deferred.
    capacity: usize,
}

pub(super) struct DeferredChange {
    pub version: Arc<Version>,
    pub change: Change,
    pub origin: Origin,
    pub position: Position,
}

impl RunningScan {
    pub fn table(&self) -> &TableName {
        &self.version.definition.name
    }

    /// Returns whether a change of its table has to follow the remaining rows.
    pub fn precedes(&self, is_insert: bool) -> bool {
        !is_insert || !self.deferred.is_empty()
    }

    pub fn defer(&mut self, change: DeferredChange) {
        self.deferred.push(change);
    }

    /// Returns false if the changes of this event for its table can be neither sent nor deferred.
    pub fn admit(&mut self, event: &RowsEvent) -> bool {
        let bytes = if self.precedes(event.kind == RowsKind::Insert) { event.body.len() } else { 0 };
        let Some(capacity) = self.capacity.checked_sub(bytes) else { return false };

        self.capacity = capacity;
        true
    }
}

impl Run<'_> {
    /// Takes a scan whose position the stream has just reached.
    pub(super) fn begin_scan(&mut self, version: Arc<Version>, rows: Box<Scan>) -> Result<()> {
        let origin = self.present_origin();
        let attempt_id = self.emitter.begin_copy(&version, &origin)?.id;

        // Other consumers must get each change, even if a copy of the table follows.
        let settings = &self.context.settings;
        let may_defer = settings.writes_blocks && settings.has_copy_markers;
        let capacity = if may_defer { DEFERRED_BYTES_MAX } else { 0 };

        self.scan = Some(RunningScan { version, attempt_id, rows, deferred: Vec::new(), capacity });
        Ok(())
    }

    /// Sends the next rows. The scan ends after the last ones, or an error.
    pub(super) async fn continue_scan(&mut self) -> Result<()> {
        let Some(scan) = &mut self.scan else { return Ok(()) };
        let version = scan.version.clone();
        let name = &version.definition.name;

        let waiting = self.context.health.waiting_for_response();
        let rows = scan.rows.next().await;
        drop(waiting);

        match rows {
            Ok(Some(rows)) => {
                self.emitter.entry(name).on_rows(rows.len(), None);
                self.send_rows(&version, rows.into_iter().map(Change::Read).collect()).await
            }
            Ok(None) => {
                let origin = self.present_origin();

                self.emitter.end_copy(&version, &origin)?;
                self.end_scan().await
            }
            Err(error) => {
                self.abandon_scan().await?;
                self.on_read_failure(name, error)
            }
        }
    }

    /// Holds the stream until all rows are sent.
    pub(super) async fn finish_scan(&mut self) -> Result<()> {
        while self.scan.is_some() {
            self.continue_scan().await?;
        }
        Ok(())
    }

    /// Returns whether the table's copy has started over, or its definition has changed.
    pub(super) fn is_scan_outdated(&mut self) -> bool {
        let Some(scan) = &self.scan else { return false };
        let attempt_id = self.emitter.ledger.get(scan.table()).and_then(|entry| Some(entry.attempt()?.id));

        // A catalog check may have defined the table again in the same way.
        let is_same = self.emitter.version(scan.table()).is_some_and(|it| it.definition == scan.version.definition);

        attempt_id != Some(scan.attempt_id) || !is_same
    }

    /// Makes the copy of a running scan start over.
    pub(super) async fn abandon_scan(&mut self) -> Result<()> {
        if let Some(entry) = self.scan.as_ref().and_then(|scan| self.emitter.ledger.get(scan.table())) {
            entry.abandon_copy();
        }

        self.end_scan().await
    }

    async fn end_scan(&mut self) -> Result<()> {
        let Some(RunningScan { deferred, version, .. }) = self.scan.take() else { return Ok(()) };
        if self.emitter.ledger.get(&version.definition.name).is_none_or(|entry| entry.is_gone()) {
            return Ok(());
        }

        for DeferredChange { version, change, origin, position } in deferred {
            if self.is_batch_full() {
                self.send_batch(None).await?;
            }
            self.emitter.push_change(&version, change, &origin, Some(position));
        }
        Ok(())
    }
}
