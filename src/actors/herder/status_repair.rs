//! Writes a unit's status again if the stored one differs from what this worker knows, whatever the reason.
//!
//! Only a status under the unit's current claim is repaired. Any other record is a matter for the control plane.

use std::collections::HashSet;
use std::time::Duration;

use connect_storage::status_records::UnitId;

use super::Herder;
use crate::actors::status::RepairStatus;
use crate::runtime::lease;

/// The interval between checks. A status is repaired if two checks in a row find the same wrong record, which gives an
/// ordinary write time to be read back.
pub(super) const INTERVAL: Duration = Duration::from_secs(5);

/// The units whose stored status is wrong, each with the offset of that record.
pub(super) type WrongStatuses = HashSet<(UnitId, i64)>;

impl Herder {
    pub(super) fn repair_statuses(&mut self) {
        let earlier = std::mem::take(&mut self.background.wrong_statuses);

        // A worker that lags has not read its own writes yet, and more of them would only slow it down.
        if !self.plane.is_following_log(lease::now()) {
            return;
        }

        for wrong in self.find_wrong_statuses() {
            if earlier.contains(&wrong) {
                self.repair_status(wrong.0);
            } else {
                self.background.wrong_statuses.insert(wrong);
            }
        }
    }

    fn find_wrong_statuses(&self) -> WrongStatuses {
        let wrong = self.units.running.iter().filter_map(|(unit, running)| {
            let stored = self.topic_state.statuses.unit(unit)?;
            let is_wrong = running.has_status_to_report() && !running.is_described_by(&stored.reported);
            let may_write = || {
                !running.stopping
                    && !self.units.suspended.contains(unit)
                    && !self.writes.is_sealed(unit, running.run.claim)
            };

            (is_wrong && may_write()).then(|| (unit.clone(), stored.offset))
        });

        wrong.collect()
    }

    fn repair_status(&self, unit: UnitId) {
        let Some(writer) = &self.writes.writer else { return };
        let Some(record) = self.units.state_record(&unit, &self.plane, &self.topic_state) else { return };

        // The stored statuses may include another worker's claim that the control plane has not processed yet.
        let stored_claim = self.topic_state.statuses.unit(&unit).and_then(|stored| stored.reported.ownership);
        if stored_claim.zip(record.ownership).is_some_and(|(stored, own)| stored.same_claim(&own)) {
            writer.do_send(RepairStatus { unit, record });
        }
    }
}
