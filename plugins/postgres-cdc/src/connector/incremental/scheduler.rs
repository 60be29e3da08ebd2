//! Implements the state machine that drives an incremental snapshot one chunk of rows at a time.
//!
//! The connector writes a watermark row to the signal table before and after it reads a chunk. The chunk's window holds
//! its rows until the closing watermark arrives in the change stream.

use std::collections::VecDeque;
use std::time::Duration;

use super::super::offset::{ChunkRequest, IncrementalProgress};
use super::watermark::Watermark;
use super::window::{Chunk, ChunkWindow, matches_relation};
use crate::Relation;
use crate::records::RowChange;
use crate::stream::Lsn;

/// The number of recently streamed (transaction, table) pairs to remember. They are used to detect a chunk whose query
/// could not yet see a transaction that has already been streamed.
const RECENT_CHANGES_MAX: usize = 4096;
/// The limits of the retry delay, which doubles with each failure.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// An operation for the chunk reader to run on the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::connector) enum SnapshotStep {
    /// Writes the opening watermark and reads a chunk.
    Read(ChunkRequest),
    /// Waits until the reader can connect, neither this table nor the signal table is locked, and the last watermark is
    /// confirmed.
    WaitForLock(String),
    /// Writes the closing watermark.
    Close(Watermark),
    /// Waits before a failed chunk is retried.
    Backoff(Duration),
}

/// The outcome of a step.
pub(in crate::connector) enum StepOutcome {
    Chunk(Box<Chunk>),
    /// The closing watermark was written. Holds the end of the WAL after the write.
    Closed(Option<Lsn>),
    /// Another session has locked the table or the signal table.
    Locked,
    /// The reader could not connect. Holds the reason.
    ConnectFailed(String),
    /// The opening watermark is waiting for a synchronous standby, which may be this connector.
    Unconfirmed,
    /// The wait is over: the tables are unlocked and no watermark is pending.
    Ready,
    /// The table is gone or the signal is invalid for it, so the table is skipped.
    Unreadable(String),
    /// The chunk failed for another reason, such as a missing privilege or a full disk, and is retried.
    Failed(String),
}

/// Tracks the current chunk and decides the next step.
#[derive(Default)]
pub(in crate::connector) struct ChunkScheduler {
    state: ChunkState,
    /// The most recent transaction in the stream.
    transaction: u32,
    /// Recently streamed (transaction ID, table OID) pairs.
    recent_changes: VecDeque<(u32, u32)>,
    /// The last delay before a retry. Zero after a successful chunk.
    backoff: Duration,
    /// Why the last chunk failed. `None` after a successful chunk.
    failure: Option<String>,
}

#[derive(Default)]
enum ChunkState {
    #[default]
    Idle,
    /// A chunk of this table is being read. The name is `None` if the table's snapshot was stopped during the read.
    Reading(Option<String>),
    /// The reader must [wait](SnapshotStep::WaitForLock) before this table can be read.
    Blocked(String),
    /// The last chunk failed, so the next step is a [delay](SnapshotStep::Backoff).
    Failed,
    /// A step that waits for a lock or for a retry delay is running.
    Waiting,
    /// The closing watermark has not arrived yet, and may not have been written yet.
    WindowOpen {
        window: Box<ChunkWindow>,
        is_close_requested: bool,
        /// The end of the WAL after the closing watermark was written.
        closed_at: Option<Lsn>,
    },
    /// The closing watermark has arrived, so the remaining rows can be emitted.
    WindowClosed(Box<ChunkWindow>),
}

impl ChunkScheduler {
    /// Returns the next step, if one is due. The step must be [completed](ChunkScheduler::complete_step) before the
    /// next call.
    pub fn next_step(&mut self, progress: &mut IncrementalProgress) -> Option<SnapshotStep> {
        match &mut self.state {
            ChunkState::Idle => {
                let request = progress.next_chunk()?;
                self.state = ChunkState::Reading(Some(request.requested.table.clone()));
                Some(SnapshotStep::Read(request))
            }
            ChunkState::Blocked(table) => {
                let table = std::mem::take(table);
                self.state = ChunkState::Waiting;
                Some(SnapshotStep::WaitForLock(table))
            }
            ChunkState::Failed => {
                self.state = ChunkState::Waiting;
                self.backoff = (self.backoff * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
                Some(SnapshotStep::Backoff(self.backoff))
            }
            ChunkState::WindowOpen { window, is_close_requested, .. } if !*is_close_requested => {
                *is_close_requested = true;
                Some(SnapshotStep::Close(window.watermark.clone()))
            }
            ChunkState::Reading(_)
            | ChunkState::Waiting
            | ChunkState::WindowOpen { .. }
            | ChunkState::WindowClosed(_) => None,
        }
    }

    /// Applies the outcome of a step.
    pub fn complete_step(&mut self, outcome: StepOutcome, progress: &mut IncrementalProgress) {
        // `None` if this step was not a read, or if the snapshot of the table has been stopped.
        let table = match &self.state {
            ChunkState::Reading(table) => table.clone(),
            ChunkState::Idle
            | ChunkState::Blocked(_)
            | ChunkState::Failed
            | ChunkState::Waiting
            | ChunkState::WindowOpen { .. }
            | ChunkState::WindowClosed(_) => None,
        };
        match outcome {
            StepOutcome::Chunk(chunk) => {
                // The chunk is stale if changes were already streamed that its query could not see yet.
                let is_invisible_change = |(transaction, table): &(u32, u32)| {
                    *table == chunk.table_oid && !chunk.visibility.is_visible(*transaction)
                };
                let is_stale = self.recent_changes.iter().any(is_invisible_change);
                if let Some(max_key) = chunk.max_key.as_ref().filter(|_| table.is_some()) {
                    progress.set_max_key(max_key);
                }
                let mut window = Box::new(ChunkWindow::new(*chunk));
                if is_stale || table.is_none() {
                    window.discard();
                }
                self.state = ChunkState::WindowOpen { window, is_close_requested: false, closed_at: None };
            }
            StepOutcome::Closed(lsn) => {
                if let ChunkState::WindowOpen { closed_at, .. } = &mut self.state {
                    *closed_at = lsn;
                }
            }
            StepOutcome::Locked => {
                tracing::info!(
                    table,
                    "the incremental snapshot is waiting because this table or the signal table is locked"
                );
                self.state = table.map_or(ChunkState::Idle, ChunkState::Blocked);
            }
            StepOutcome::ConnectFailed(reason) => {
                tracing::warn!(
                    table,
                    reason,
                    "the incremental snapshot is waiting because it cannot open its own connection"
                );
                self.failure = Some(reason);
                self.state = table.map_or(ChunkState::Idle, ChunkState::Blocked);
            }
            StepOutcome::Unconfirmed => {
                tracing::warn!(
                    table,
                    "the incremental snapshot is waiting because the server has not confirmed its watermark: \
                     synchronous_standby_names contains * or this connector's name, so the server treats the \
                     connector as a standby. List only real standbys in that setting"
                );
                self.failure = Some("synchronous_standby_names makes its watermarks wait for the connector".to_owned());
                self.state = table.map_or(ChunkState::Idle, ChunkState::Blocked);
            }
            StepOutcome::Ready => self.state = ChunkState::Idle,
            StepOutcome::Unreadable(reason) => {
                if let Some(table) = table {
                    tracing::warn!(table, reason, "the incremental snapshot is skipping this table");
                    progress.advance_to_next_table();
                    self.failure = None;
                }
                self.state = ChunkState::Idle;
            }
            StepOutcome::Failed(reason) => self.retry(table.as_deref(), &reason),
        }
    }

    /// Discards the chunk. The progress is unchanged, so the same rows are read again.
    fn retry(&mut self, table: Option<&str>, reason: &str) {
        tracing::warn!(table, reason, "incremental snapshot failed; will retry. Fix the cause, or send stop-snapshot");
        self.state = ChunkState::Failed;
        self.failure = Some(reason.to_owned());
    }

    /// Returns why chunks are being retried.
    pub fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    /// Returns whether changes to this table must wait, because a chunk of possibly older rows is being read.
    pub fn defers_changes_to(&self, relation: &Relation) -> bool {
        matches!(&self.state, ChunkState::Reading(Some(table)) if matches_relation(table, relation))
    }

    /// Returns the window that is waiting for its closing watermark.
    pub fn open_window(&mut self) -> Option<&mut ChunkWindow> {
        match &mut self.state {
            ChunkState::WindowOpen { window, .. } => Some(window),
            _ => None,
        }
    }

    /// Handles a streamed change.
    pub fn on_change(&mut self, relation: &Relation, change: RowChange<'_>) {
        let entry = (self.transaction, relation.id);
        if self.recent_changes.back() != Some(&entry) {
            if self.recent_changes.len() == RECENT_CHANGES_MAX {
                self.recent_changes.pop_front();
            }
            self.recent_changes.push_back(entry);
        }
        if let ChunkState::WindowOpen { window, .. } = &mut self.state {
            window.remove_changed_rows(relation, change);
        }
    }

    /// Handles the start of a streamed transaction.
    pub fn on_begin(&mut self, transaction: u32) {
        self.transaction = transaction;
    }

    /// Closes the current chunk's window if this closing watermark belongs to it. Other watermarks, such as those
    /// written before the task restarted, are ignored.
    pub fn on_closing_watermark(&mut self, id: &str) {
        self.state = match std::mem::take(&mut self.state) {
            ChunkState::WindowOpen { window, .. } if window.watermark.matches_id(id) => {
                ChunkState::WindowClosed(window)
            }
            other => other,
        };
    }

    /// Records that all transactions up to `lsn` have been streamed. If the closing watermark should have been among
    /// them, it will never arrive, so the chunk is retried.
    pub fn advance_to(&mut self, lsn: Lsn) {
        let ChunkState::WindowOpen { closed_at: Some(closed_at), .. } = &self.state else { return };
        if *closed_at <= lsn {
            self.retry(None, "the publication must include all rows and operations of signal.data.collection");
        }
    }

    /// Discards the rows of the current chunk.
    pub fn discard(&mut self) {
        self.failure = None;
        match &mut self.state {
            ChunkState::Idle | ChunkState::Blocked(_) | ChunkState::Failed | ChunkState::Waiting => {}
            ChunkState::Reading(table) => *table = None,
            ChunkState::WindowOpen { window, .. } | ChunkState::WindowClosed(window) => window.discard(),
        }
    }

    /// Takes the window whose closing watermark has just arrived. Every change that its rows reflect has already been
    /// streamed.
    pub fn take_closed_window(&mut self) -> Option<ChunkWindow> {
        match std::mem::take(&mut self.state) {
            ChunkState::WindowClosed(window) => {
                (self.backoff, self.failure) = (Duration::ZERO, None);
                Some(*window)
            }
            other => {
                self.state = other;
                None
            }
        }
    }
}
