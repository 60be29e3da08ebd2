//! Tracks ownership records whose writers had applied (*folded*) more of the config topic than this worker has.
//!
//! An ownership record contains the config topic offset that its writer had reached.
//!
//! The worker normally catches up within milliseconds. It never does if the status topic was kept while the config
//! topic was recreated or copied from another cluster. A record is therefore considered *foreign* (written for another
//! config topic) if its offset is still beyond the end of the config topic, according to an end offset requested at
//! least [`AHEAD_TIMEOUT_MS`] after the record was read. The delay gives gossip time to expose a stale leader, whose
//! end offset would be too low.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::member::{Millis, OwnershipRecord};

/// How long an ownership record may stay ahead before it is considered foreign. This is longer than gossip takes to
/// travel between members.
const AHEAD_TIMEOUT_MS: u64 = 2_000;

#[derive(Default)]
pub(super) struct RecordsAhead {
    /// For each unit with records that are ahead: the highest config topic offset in them, and when the latest one was
    /// read.
    records: BTreeMap<Arc<str>, (i64, Millis)>,
    /// Ownership records that are ignored because they appear to come from another cluster.
    ignored: BTreeMap<Arc<str>, OwnershipRecord>,
}

impl RecordsAhead {
    /// Notes a record that was just read. Returns the unit's previous record if it was being ignored as foreign.
    pub(super) fn observe(
        &mut self,
        unit: &Arc<str>,
        ownership: OwnershipRecord,
        position: i64,
        now: Millis,
    ) -> Option<OwnershipRecord> {
        if let Some(offset) = writer_offset(ownership).filter(|offset| *offset >= position) {
            let (highest, read_at) = self.records.entry(unit.clone()).or_insert((offset, now));
            (*highest, *read_at) = (offset.max(*highest), now);
        }
        self.ignored.remove(unit)
    }

    /// Marks the ownership record of this unit as coming from another cluster.
    pub(super) fn ignore(&mut self, unit: &Arc<str>, ownership: OwnershipRecord) {
        self.ignored.insert(unit.clone(), ownership);
    }

    /// Removes and returns the ignored records that are valid after all, because the config topic has reached their
    /// offset.
    pub(super) fn take_valid(&mut self, position: i64) -> Vec<(Arc<str>, OwnershipRecord)> {
        self.ignored.extract_if(.., |_, ownership| writer_offset(*ownership).is_none_or(|at| at < position)).collect()
    }

    /// Returns whether this worker has folded at least as far as the writer of every tracked record.
    pub(super) fn is_caught_up(&self, position: i64) -> bool {
        self.records.values().all(|(at, _)| *at < position)
    }

    /// Drops the entries that this worker has caught up with, then removes and returns the entries that cannot have
    /// been written in this cluster. `caught_up_at` is the caught-up time of the config topic (see `lease`).
    pub(super) fn take_foreign(&mut self, position: i64, caught_up_at: Option<Millis>) -> Vec<(Arc<str>, i64)> {
        let mut foreign = Vec::new();
        self.records.retain(|unit, (offset, read_at)| {
            let is_ahead = *offset >= position;
            let is_foreign =
                is_ahead && caught_up_at.is_some_and(|caught_up_at| caught_up_at >= read_at.plus(AHEAD_TIMEOUT_MS));
            if is_foreign {
                foreign.push((unit.clone(), *offset));
            }
            is_ahead && !is_foreign
        });
        foreign
    }
}

/// Returns the last config topic offset that the record's writer had folded.
fn writer_offset(ownership: OwnershipRecord) -> Option<i64> {
    match ownership {
        OwnershipRecord::ConnectNode(fields) => Some(fields.config_offset),
        OwnershipRecord::Empty | OwnershipRecord::Java => None,
    }
}
