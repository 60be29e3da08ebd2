//! Decides when a catalog check is due, and which tables it describes.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use crate::table::TableName;

/// The time between catalog checks that no statement has asked for. They find new privileges and unlogged changes.
const INTERVAL: Duration = Duration::from_secs(20);
/// The least time between two catalog checks, in multiples of the duration of one.
const REQUESTED_REST: u32 = 4;
const PERIODIC_REST: u32 = 100;
const PERIODIC_REST_MAX: Duration = Duration::from_secs(300);
const REQUESTED_REST_MAX: Duration = Duration::from_secs(15);
/// A request for more tables becomes one for all.
const REQUESTED_TABLES_MAX: usize = 10_000;

/// The tables that a catalog check describes.
#[derive(Debug, PartialEq)]
pub(super) enum Scope {
    All,
    Tables(BTreeSet<TableName>),
}

impl Scope {
    pub fn includes(&self, name: &TableName) -> bool {
        match self {
            Scope::All => true,
            Scope::Tables(names) => names.contains(name),
        }
    }
}

#[derive(Clone, Copy)]
struct Applied {
    at: Instant,
    duration: Duration,
}

impl Applied {
    fn allows_requested(self, now: Instant) -> bool {
        now >= self.at + (self.duration * REQUESTED_REST).min(REQUESTED_REST_MAX)
    }

    fn allows_periodic(self, now: Instant) -> bool {
        now >= self.at + (self.duration * PERIODIC_REST).clamp(INTERVAL, PERIODIC_REST_MAX)
    }
}

/// Checks of single tables have their own pauses, so they neither wait after one of all tables nor postpone the
/// next.
#[derive(Default)]
pub(super) struct Schedule {
    is_all_requested: bool,
    requested: BTreeSet<TableName>,
    last_of_all: Option<Applied>,
    last_of_tables: Option<Applied>,
}

impl Schedule {
    pub fn request_all(&mut self) {
        self.is_all_requested = true;
    }

    pub fn request(&mut self, name: &TableName) {
        if self.requested.len() < REQUESTED_TABLES_MAX {
            self.requested.insert(name.clone());
        } else {
            self.request_all();
        }
    }

    pub fn is_requested(&self) -> bool {
        self.is_all_requested || !self.requested.is_empty()
    }

    pub fn has_applied_one(&self) -> bool {
        self.last_of_all.is_some()
    }

    pub fn is_periodic_due(&self, now: Instant) -> bool {
        !self.is_all_requested && self.last_of_all.is_some_and(|last| last.allows_periodic(now))
    }

    /// Returns the requested catalog check that is due, and forgets the requests that it covers.
    pub fn take_due_request(&mut self, now: Instant) -> Option<Scope> {
        let last_of_all = self.last_of_all?;

        if self.is_all_requested && last_of_all.allows_requested(now) {
            self.is_all_requested = false;
            self.requested.clear();
            return Some(Scope::All);
        }

        let is_due = !self.requested.is_empty() && self.last_of_tables.is_none_or(|last| last.allows_requested(now));
        is_due.then(|| Scope::Tables(std::mem::take(&mut self.requested)))
    }

    pub fn on_applied(&mut self, scope: &Scope, duration: Duration, now: Instant) {
        let applied = Some(Applied { at: now, duration });

        match scope {
            Scope::All => self.last_of_all = applied,
            Scope::Tables(_) => self.last_of_tables = applied,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn orders() -> TableName {
        TableName::new("shop", "orders")
    }

    fn only_orders() -> Scope {
        Scope::Tables(BTreeSet::from([orders()]))
    }

    #[test]
    fn named_table_does_not_wait_after_a_slow_catalog_check_of_all() {
        let start = Instant::now();
        let mut schedule = Schedule::default();
        schedule.on_applied(&Scope::All, 3 * SECOND, start);

        schedule.request_all();
        schedule.request(&orders());
        assert_eq!(schedule.take_due_request(start), Some(only_orders()));
        assert_eq!(schedule.take_due_request(start), None);

        schedule.request(&orders());
        assert_eq!(schedule.take_due_request(start + 12 * SECOND), Some(Scope::All));
        assert!(!schedule.is_requested());
    }

    #[test]
    fn named_tables_pause_and_do_not_postpone_the_periodic_catalog_check() {
        let start = Instant::now();
        let mut schedule = Schedule::default();
        schedule.on_applied(&Scope::All, Duration::ZERO, start);
        schedule.on_applied(&only_orders(), SECOND, start + INTERVAL);

        schedule.request(&orders());
        assert!(schedule.is_periodic_due(start + INTERVAL));
        assert_eq!(schedule.take_due_request(start + INTERVAL), None);
        assert_eq!(schedule.take_due_request(start + INTERVAL + 4 * SECOND), Some(only_orders()));
    }

    #[test]
    fn too_many_names_request_all_tables() {
        let start = Instant::now();
        let mut schedule = Schedule::default();
        schedule.on_applied(&Scope::All, Duration::ZERO, start);

        for index in 0..=REQUESTED_TABLES_MAX {
            schedule.request(&TableName::new("shop", index.to_string()));
        }
        assert_eq!(schedule.take_due_request(start), Some(Scope::All));
    }
}
