//! Tracks this worker's unacknowledged appends in order to detect stale leaders. A stale leader still returns end
//! offsets, but cannot acknowledge a write.
//!
//! The lease for a partition expires a fixed time after the oldest unacknowledged append to it began (see `lease`).
//! Appends are tracked per partition, because one status partition that rejects writes must not stop the units of the
//! others. An append is *abandoned* if it fails without a response. It still counts as unacknowledged until a later
//! append to the same partition is acknowledged.
//!
//! A worker without a lease writes no status records, so a suspect partition is tested with a *write check*: a record
//! that has no effect. A partition becomes suspect in three cases:
//!
//! * An append to it was abandoned.
//! * A compare-and-append (a conditional write to the config topic) is slow. Such a write also waits for the write lock
//!   and the transaction coordinator, so its delay does not count against the lease. It only triggers a write check of
//!   the config topic.
//! * Another member's gossip heartbeats stop. This worker may be the one that is cut off, and would not notice if it
//!   had nothing to write, so all partitions are checked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::member::Millis;
use super::protocol::Token;

/// How long after the start of an abandoned or stuck write its partition gets a write check. This is shorter than the
/// timeout that ends the lease.
const SUSPECT_AFTER_MS: u64 = 1_000;

/// Minimum interval between write checks of one partition.
const WRITE_CHECK_INTERVAL_MS: u64 = 2_000;

/// A partition of the status topic, or `None` for the config topic.
pub(super) type Partition = Option<i32>;

/// The only partition of the config topic.
pub(super) const CONFIG_PARTITION: Partition = None;

/// An append that is in flight.
struct PendingAppend {
    since: Millis,
    partition: Partition,
    /// The unit whose status is written, or `None` for a membership record or write check.
    unit: Option<Arc<str>>,
}

#[derive(Default)]
pub(super) struct PendingAppends {
    /// Unconditional appends. Tokens increase over time, so the first entry is the oldest.
    unconditional: BTreeMap<Token, PendingAppend>,
    /// The tokens in `unconditional`, indexed by partition.
    by_partition: BTreeMap<Partition, BTreeSet<Token>>,
    /// The start time of each compare-and-append.
    conditional: BTreeMap<Token, Millis>,
    /// Start time of the first abandoned append to each partition. Cleared when a later append to that partition is
    /// acknowledged.
    abandoned_since: BTreeMap<Partition, Millis>,
    /// When the last write check of each partition began.
    last_check: BTreeMap<Partition, Millis>,
}

/// The kind of record that a completed append wrote.
pub(super) enum AppendKind {
    /// A status record of this unit.
    Unit(Arc<str>),
    /// A membership record or write check.
    Member,
}

impl PendingAppends {
    /// Tracks a new append. `unit` is set for status records.
    pub(super) fn add(&mut self, token: Token, partition: Partition, unit: Option<Arc<str>>, now: Millis) {
        self.by_partition.entry(partition).or_default().insert(token);
        self.unconditional.insert(token, PendingAppend { since: now, partition, unit });
    }

    /// Tracks a write check of a suspect partition.
    pub(super) fn add_write_check(&mut self, token: Token, partition: Partition, now: Millis) {
        self.last_check.insert(partition, now);
        self.add(token, partition, None, now);
    }

    /// Tracks a compare-and-append on the config topic.
    pub(super) fn add_conditional(&mut self, token: Token, now: Millis) {
        self.conditional.insert(token, now);
    }

    /// Completes an append that was stored. Returns its kind, or `None` if the token is unknown.
    pub(super) fn acknowledged(&mut self, token: Token) -> Option<AppendKind> {
        let (partition, since, kind) = self.take(token)?;
        if self.abandoned_since.get(&partition).is_some_and(|abandoned| since >= *abandoned) {
            self.abandoned_since.remove(&partition);
        }
        Some(kind)
    }

    /// Completes an append that failed. `is_unacknowledged` means that no response arrived, as opposed to an explicit
    /// rejection.
    pub(super) fn failed(&mut self, token: Token, is_unacknowledged: bool) -> Option<AppendKind> {
        let is_unconditional = self.unconditional.contains_key(&token);
        let (partition, since, kind) = self.take(token)?;
        if is_unconditional && is_unacknowledged {
            self.mark_abandoned(partition, since);
        }
        Some(kind)
    }

    /// Marks the partition's leader as suspect and makes a write check due immediately. The entry is backdated to about
    /// when the lost member was last seen, because the leader may have been stale since then.
    pub(super) fn suspect(&mut self, partition: Partition, now: Millis) {
        self.mark_abandoned(partition, Millis(now.0.saturating_sub(SUSPECT_AFTER_MS)));
    }

    /// Records that a write that began at `since` was abandoned.
    pub(super) fn mark_abandoned(&mut self, partition: Partition, since: Millis) {
        self.abandoned_since.entry(partition).or_insert(since);
    }

    /// Clears all abandoned appends. Called while this worker is not a member: it holds no units, and it needs a lease
    /// in order to join.
    pub(super) fn clear_abandoned(&mut self) {
        self.abandoned_since.clear();
        self.last_check.clear();
    }

    fn take(&mut self, token: Token) -> Option<(Partition, Millis, AppendKind)> {
        if let Some(since) = self.conditional.remove(&token) {
            return Some((CONFIG_PARTITION, since, AppendKind::Member));
        }
        let PendingAppend { since, partition, unit } = self.unconditional.remove(&token)?;
        if let Some(tokens) = self.by_partition.get_mut(&partition) {
            tokens.remove(&token);
            if tokens.is_empty() {
                self.by_partition.remove(&partition);
            }
        }
        Some((partition, since, unit.map_or(AppendKind::Member, AppendKind::Unit)))
    }

    /// Returns the number of appends in flight.
    pub(super) fn count(&self) -> usize {
        self.unconditional.len() + self.conditional.len()
    }

    /// Returns the start time of the oldest append that counts against this partition's lease.
    pub(super) fn oldest_in(&self, partition: Partition) -> Option<Millis> {
        let first = self.by_partition.get(&partition).and_then(BTreeSet::first);
        let in_flight = first.and_then(|token| self.unconditional.get(token)).map(|append| append.since);
        in_flight.into_iter().chain(self.abandoned_since.get(&partition).copied()).min()
    }

    /// Returns the start time of the oldest append that counts against any partition's lease.
    pub(super) fn oldest(&self) -> Option<Millis> {
        let in_flight = self.unconditional.first_key_value().map(|(_, append)| append.since);
        in_flight.into_iter().chain(self.abandoned_since.values().copied()).min()
    }

    /// Returns the suspect partitions that need a write check, because they have no append in flight and were not
    /// checked recently.
    pub(super) fn partitions_to_check(&self, now: Millis) -> Vec<Partition> {
        let abandoned_since = self.abandoned_since.iter().map(|(partition, since)| (*partition, *since));
        let stuck = self.conditional.first_key_value().map(|(_, since)| (CONFIG_PARTITION, *since));
        let due = abandoned_since.chain(stuck).filter(|(_, since)| now.since(*since) >= SUSPECT_AFTER_MS);
        let due: BTreeSet<Partition> = due.map(|(partition, _)| partition).collect();
        let is_being_checked = |partition: &Partition| {
            let is_recent = self.last_check.get(partition).is_some_and(|at| now.since(*at) < WRITE_CHECK_INTERVAL_MS);
            is_recent || self.by_partition.contains_key(partition)
        };
        due.into_iter().filter(|partition| !is_being_checked(partition)).collect()
    }
}
