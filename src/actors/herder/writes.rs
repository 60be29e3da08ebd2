//! Tracks the status topic writes that were sent to the status actor and have not completed yet.
//!
//! A unit that has stopped is *sealed* until its in-flight writes have finished, and may write no more statuses. The
//! herder then removes the unit, so the seal is no longer needed.

use std::collections::{BTreeSet, HashSet};

use actix::prelude::*;

use crate::actors::status::{HoldStates, SealUnit, StatusActor, WritePurpose, WriteStatus};
use crate::actors::supervision::RestartCounter;
use connect_cluster::Token;
use connect_storage::status_records::{StatusRecord, UnitId};

#[derive(Default)]
pub(super) struct StatusWrites {
    /// The status actor, once the topics are open.
    pub(super) writer: Option<Addr<StatusActor>>,
    /// The restart count of the status actor.
    pub(super) restarts: RestartCounter,
    /// The ownership record writes that the control plane is waiting for.
    ownership_writes: BTreeSet<Token>,
    /// The sealed units, each with the number of its claim.
    pub(super) seals: HashSet<(UnitId, u64)>,
}

impl StatusWrites {
    /// Writes the status of a unit, or its tombstone.
    pub(super) fn write(&mut self, unit: UnitId, record: Option<StatusRecord>, purpose: WritePurpose) {
        let Some(writer) = &self.writer else { return };
        if let WritePurpose::Ownership(token) = purpose {
            self.ownership_writes.insert(token);
        }
        writer.do_send(WriteStatus { unit, record, purpose });
    }

    /// Holds back the state writes of a suspended unit, including retries, or lets them continue.
    pub(super) fn hold_states(&self, unit: &UnitId, is_held: bool) {
        if let Some(writer) = &self.writer {
            writer.do_send(HoldStates { unit: unit.clone(), is_held });
        }
    }

    /// Blocks further status writes for a unit and requests a notification once none are in flight. Returns false if
    /// there is no status actor, in which case nothing can be in flight.
    pub(super) fn seal(&mut self, unit: UnitId, claim: u64) -> bool {
        let Some(writer) = &self.writer else { return false };
        self.seals.insert((unit.clone(), claim));
        writer.do_send(SealUnit { unit, claim });
        true
    }

    /// Returns whether the unit is sealed: it has stopped under this claim and is waiting for its in-flight writes to
    /// finish.
    pub(super) fn is_sealed(&self, unit: &UnitId, claim: u64) -> bool {
        self.seals.contains(&(unit.clone(), claim))
    }

    /// Records that an ownership record write has finished.
    pub(super) fn on_ownership_write_finished(&mut self, token: Token) {
        self.ownership_writes.remove(&token);
    }

    /// Drops the seal of a unit that has no more writes in flight. The caller removes the unit.
    pub(super) fn on_seal_finished(&mut self, unit: &UnitId, claim: u64) {
        self.seals.remove(&(unit.clone(), claim));
    }

    /// Takes the ownership record writes and seals that were pending in a crashed status actor.
    pub(super) fn take_lost(&mut self) -> (BTreeSet<Token>, HashSet<(UnitId, u64)>) {
        (std::mem::take(&mut self.ownership_writes), std::mem::take(&mut self.seals))
    }
}
