//! Holds the client back after an interruption, until the caller has checked that no topic was recreated meanwhile.

use super::Permission;
use crate::Event;

#[derive(Default)]
pub struct Interruption {
    /// Whether there was one since the last event. A check that is under way may have started too early for it.
    is_unreported: bool,
    awaits_check: bool,
}

impl Interruption {
    pub fn begin(&mut self) {
        self.is_unreported = true;
    }

    pub fn end_check(&mut self) {
        self.awaits_check = false;
    }

    /// Returns what the client may do, and asks for a check when only that is missing.
    pub fn limit(&mut self, permission: Permission, events: &mut Vec<Event>) -> Permission {
        if permission != Permission::Copy {
            self.begin();
            return permission;
        }

        if !self.awaits_check && std::mem::take(&mut self.is_unreported) {
            self.awaits_check = true;
            events.push(Event::Interrupted);
        }

        if self.awaits_check { Permission::Finish } else { Permission::Copy }
    }
}
