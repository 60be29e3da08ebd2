//! Handles ownership records that refer to offsets beyond the end of the config topic. Such *foreign* records were not
//! written for this config topic: either the topic was recreated, or the records came from another cluster.
//!
//! A unit's ownership record names its holder and says how far that worker had read the config topic.
//!
//! A worker ignores foreign records. But a valid record looks foreign too if the config topic is read from a stale
//! leader (a broker that has lost the leadership), and gossip does not reveal that. Two rules keep a wrong diagnosis
//! safe:
//!
//! * An ignored record is restored if the config topic later reaches its offset. Otherwise this worker would disagree
//!   with the others about the holder until the unit's next status record.
//! * A claim that replaces an ignored claim still waits for that holder's lease as usual, so the holder has time to
//!   read the replacement and stop.

use super::super::member::{Millis, OwnershipRecord};
use super::super::protocol::Action;
use super::{Arc, ControlPlane, LeaseScope};

impl ControlPlane {
    /// Ignores ownership records that cannot have been written in this cluster, and restores ignored records that
    /// turned out to be valid.
    pub(super) fn ignore_foreign_records(&mut self, now: Millis, actions: &mut Vec<Action>) {
        for (unit, ownership) in self.records_ahead.take_valid(self.position) {
            self.substitute_record(&unit, ownership, now, actions);
        }
        // Require a lease, because a process that was paused may be acting on outdated end offsets.
        let caught_up_at = self.lease.config_caught_up_at().filter(|_| self.has_lease(LeaseScope::Config, now));
        let foreign = self.records_ahead.take_foreign(self.position, caught_up_at);
        if let Some((unit, config_offset)) = foreign.first().cloned() {
            actions.push(Action::ForeignOwnershipRecords { unit, config_offset, units: foreign.len() });
        }
        for (unit, _) in foreign {
            // A newer, valid record may have replaced the foreign one.
            let foreign_record = self
                .units
                .get(&unit)
                .filter(|state| !state.is_writer_offset_folded(self.position))
                .map(|state| state.record);
            if let Some(foreign_record) = foreign_record {
                self.records_ahead.ignore(&unit, foreign_record);
                // Substitute a Java worker's record, which leaves the unit free. If the foreign record names a holder,
                // this worker still waits for that holder's lease to expire.
                self.substitute_record(&unit, OwnershipRecord::Java, now, actions);
            }
        }
    }

    /// Restores an ignored record just before a new record replaces it. Its holder may belong to this cluster after
    /// all, so the new claim must wait for that holder's lease.
    pub(super) fn restore_ignored(&mut self, unit: &Arc<str>, ignored: OwnershipRecord) {
        self.units.change(unit, |state| state.record = ignored);
    }

    fn substitute_record(
        &mut self,
        unit: &Arc<str>,
        ownership: OwnershipRecord,
        now: Millis,
        actions: &mut Vec<Action>,
    ) {
        let (own_incarnation, until) = (self.membership.incarnation(), self.holder_runs_until(unit, now));
        let stopped = self.units.change(unit, |state| state.apply_record(ownership, own_incarnation, until));
        if let Some(Some(claim)) = stopped {
            actions.push(Action::StopUnit { unit: unit.clone(), claim, hard: true });
        }
    }
}
