//! Tells the worker through which time the task has read the database, for the age of a copy.
//!
//! A catalog check has the tables and the end of the WAL at one time. Once the stream has reached it, and no rows are
//! left to copy, the records cover all earlier commits, including new tables and schema changes. A background check
//! that finds the catalog unchanged extends the last catalog check to a later end of the WAL.

use std::time::{Duration, SystemTime};

use connect_api::tables::TableState;

use super::startup::SourceOpener;
use super::streaming::StreamReader;
use crate::stream::Lsn;

/// A catalog check that the stream has yet to reach.
pub(super) struct PendingCatalogCheck {
    /// A time before the check of the publication that led to the catalog check.
    pub started_at: SystemTime,
    /// The time from then to the next check.
    pub interval: Duration,
    /// The end of the WAL, if a background check has extended the last catalog check instead of taking one.
    pub extended_to: Option<Lsn>,
}

impl PendingCatalogCheck {
    pub fn is_reached(&self, streaming: &StreamReader) -> bool {
        let is_behind = self.extended_to.is_some_and(|end| streaming.offset().resume_lsn() < end);

        !is_behind && !streaming.has_catalog_check() && !streaming.awaits_partitions()
    }

    /// Returns whether the stream has since read something that the extended catalog check does not cover.
    pub fn is_outdated(&self, opener: &SourceOpener, streaming: &StreamReader) -> bool {
        self.extended_to.is_some() && streaming.needs_full_check(&opener.settings)
    }

    /// Must be called once the stream has reached the catalog check.
    pub fn confirm(self, opener: &SourceOpener, streaming: &StreamReader) {
        let reporter = opener.ledger.reporter();
        let is_applied = streaming.catalog().is_some() && streaming.is_catalog_check_complete;

        if is_applied && !streaming.has_rows_to_copy(&opener.settings) && !reporter.has_state(TableState::awaits_rows) {
            reporter.confirm_read_through(self.started_at, self.interval);
        }
    }
}
