//! Implements `scheduled.rebalance.max.delay.ms`, the time for which the units of a lost worker wait for it to return.
//! The default is five minutes in Kafka Connect and 0 here.
//!
//! A unit waits only if it is still held by an incarnation that has ended. A unit that was released is free
//! immediately. All waits end when any worker joins, and the new worker fills its share from the waiting units first
//! (as in Java's `IncrementalCooperativeAssignor.handleLostAssignments`). A worker that has just joined therefore never
//! waits, and does not need to know how long a member has been gone. The deadlines of the other workers differ only by
//! the time that a record takes to reach them.

use std::collections::{BTreeMap, BTreeSet};

use super::member::{Incarnation, Member, MemberState, Millis};

#[derive(Debug, Clone, Copy)]
struct LostHolder {
    seen_at: Millis,
    /// The newest incarnation when the loss was noticed. A member with a higher incarnation has joined since.
    newest: Incarnation,
}

#[derive(Default)]
pub(super) struct RebalanceDelay {
    delay_ms: u64,
    lost: BTreeMap<Incarnation, LostHolder>,
    /// When the next wait ends.
    next_expiry: Option<Millis>,
}

impl RebalanceDelay {
    pub(super) fn new(delay_ms: u64) -> Self {
        RebalanceDelay { delay_ms, ..RebalanceDelay::default() }
    }

    /// Updates the waits from the current holders of wanted units. Returns the ended incarnations that are still being
    /// waited for.
    pub(super) fn update(
        &mut self,
        holders: impl Iterator<Item = Incarnation>,
        members: &[Member],
        now: Millis,
    ) -> BTreeSet<Incarnation> {
        if self.delay_ms == 0 {
            return BTreeSet::new();
        }
        let is_member = |incarnation: Incarnation| members.iter().any(|member| member.incarnation == incarnation);
        let ended: BTreeSet<Incarnation> = holders.filter(|incarnation| !is_member(*incarnation)).collect();
        self.lost.retain(|incarnation, _| ended.contains(incarnation));
        let newest = members.iter().map(|member| member.incarnation).max().unwrap_or(Incarnation(-1));
        for incarnation in &ended {
            self.lost.entry(*incarnation).or_insert(LostHolder { seen_at: now, newest });
        }
        let deadlines =
            ended.into_iter().filter_map(|incarnation| Some((incarnation, self.until(incarnation, members)?)));
        let awaited: BTreeMap<Incarnation, Millis> = deadlines.filter(|(_, until)| now < *until).collect();
        self.next_expiry = awaited.values().min().copied();
        awaited.into_keys().collect()
    }

    /// Returns the time until which this incarnation's units wait, or `None` if the incarnation is not lost or a worker
    /// has joined since.
    pub(super) fn until(&self, incarnation: Incarnation, members: &[Member]) -> Option<Millis> {
        let lost = self.lost.get(&incarnation)?;
        let has_joined_since =
            |member: &Member| member.state == MemberState::Joined && member.incarnation > lost.newest;
        (!members.iter().any(has_joined_since)).then(|| lost.seen_at.plus(self.delay_ms))
    }

    /// Returns when the next wait ends. The time may be in the past if `update` has not run since.
    pub(super) fn next_expiry(&self) -> Option<Millis> {
        self.next_expiry
    }

    /// Returns the number of tracked incarnations, which is at most the number of holders.
    pub(super) fn count(&self) -> usize {
        self.lost.len()
    }
}
