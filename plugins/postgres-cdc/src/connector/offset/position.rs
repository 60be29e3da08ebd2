//! Derives the position of a change from the offset after it.
//!
//! The index does not count the changes of a transaction, because that would depend on the publication. Its high bits
//! grow as the change's WAL record gets closer to the commit, and its low bits number the events of that record.

use connect_change_events::Position;

use super::Offset;

/// A WAL record has the rows of one page, or the tables of one truncation.
const EVENT_BITS: u32 = 20;
/// A transaction can span 8 TiB of WAL.
const DISTANCE_MAX: u64 = (1 << 43) - 1;
/// A changed key becomes a delete and a create.
const EVENTS_PER_ROW: u64 = 2;

impl Offset {
    /// Returns the parts of [`Offset::position`] that order it.
    pub fn stream_position(&self) -> (u64, u64) {
        let Position { commit, index, .. } = self.position();

        (commit, index)
    }

    /// Returns the position after which a stream resumes. After a change, this is the position of its last event.
    pub fn position(&self) -> Position {
        let Some(commit) = self.pending_commit else {
            return Position { commit: self.resume_lsn().0, index: 0, time: 0 };
        };

        let distance = commit.0.saturating_sub(self.lsn.0);
        let record = DISTANCE_MAX.saturating_sub(distance) << EVENT_BITS;
        let rows = if self.is_after_change() { self.rows } else { 0 };
        let index = record.saturating_add(rows.saturating_mul(EVENTS_PER_ROW));

        Position { commit: commit.0, index, time: self.time.unsigned_abs() }
    }
}
