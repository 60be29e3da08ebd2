//! Records what a simulated process has read and written. The simulation uses these observations to verify the reasons
//! that the control plane gives for units that are not running.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use super::names::UnitNumber;
use connect_cluster::{Event, Incarnation, Member, Millis, Token};

/// The observations of one process.
#[derive(Default)]
pub(super) struct Observations {
    /// Ownership record writes in flight.
    pub(super) writing: BTreeMap<Token, UnitNumber>,
    /// Units whose last ownership record write failed.
    pub(super) failed: BTreeSet<UnitNumber>,
    /// The last claim number of each unit.
    pub(super) claims: BTreeMap<UnitNumber, u64>,
    /// For each unit, the range of times at which its contested period may end. A unit is contested after a record has
    /// replaced a claim, for as long as the previous holder may still run it. The range is normally a single instant.
    /// It starts earlier if that holder is no longer a member and had advertised a lease shorter than the fence
    /// timeout, and ends later if the process has made that holder a promise.
    pub(super) contested: BTreeMap<UnitNumber, RangeInclusive<Millis>>,
    /// The shortest lease duration that each incarnation has advertised, if it is below the fence timeout.
    pub(super) advertised: BTreeMap<Incarnation, u64>,
    /// When the promises to each incarnation have expired.
    pub(super) promised: BTreeMap<Incarnation, Millis>,
    /// The highest config topic offset that the writer of any ownership record had reached, among the records read so
    /// far.
    pub(super) max_writer_offset: Option<i64>,
}

impl Observations {
    pub(super) fn record_write(&mut self, unit: UnitNumber, token: Token) {
        self.writing.insert(token, unit);
        self.failed.remove(&unit);
    }

    pub(super) fn record_claim(&mut self, unit: UnitNumber, claim: u64) {
        self.claims.insert(unit, claim);
    }

    pub(super) fn read_members(&mut self, members: &[Member], fence_ms: u64) {
        for member in members {
            if let Some(lease_ms) = member.lease_ms.filter(|lease_ms| *lease_ms < fence_ms) {
                let shortest = self.advertised.entry(member.incarnation).or_insert(lease_ms);
                *shortest = lease_ms.min(*shortest);
            }
        }
    }

    /// Removes a write from `writing` if the event reports its result.
    pub(super) fn observe_event(&mut self, event: &Event) {
        match event {
            Event::Appended { token } => _ = self.writing.remove(token),
            Event::AppendFailed { token, .. } => self.failed.extend(self.writing.remove(token)),
            _ => {}
        }
    }
}
