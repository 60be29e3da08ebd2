//! Decides from a table's stored result when it is verified in the background.

use connect_rest_model::{LastVerification, VerifiedTable};

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;

/// All times are in milliseconds.
#[derive(Debug, Clone, Copy)]
pub struct Schedule {
    pub interval_ms: i64,
    /// When the sink's configuration was last changed.
    pub configured_ms: i64,
}

impl Schedule {
    /// Returns the time between two checks of a table, which leaves a part of the interval for the work.
    pub fn period_ms(self) -> i64 {
        self.interval_ms - (self.interval_ms / 10).max(MINUTE_MS).min(self.interval_ms / 2)
    }

    /// Returns how much earlier a table may be checked, so that the tables share a round.
    pub fn slack_ms(self) -> i64 {
        self.period_ms() / 10
    }

    /// Returns how long checks may fail without a warning, and the longest time between two attempts.
    pub fn tolerance_ms(self) -> i64 {
        self.interval_ms.min(HOUR_MS)
    }

    pub fn due_ms(self, last: Option<&LastVerification>) -> i64 {
        match last.filter(|last| last.outcome != VerifiedTable::SKIPPED) {
            None => self.configured_ms.saturating_add(self.period_ms().min(HOUR_MS)),
            Some(last) => last.time_ms.saturating_add(self.period_ms()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_is_checked_within_an_hour_and_then_within_each_interval() {
        let daily = Schedule { interval_ms: 24 * HOUR_MS, configured_ms: 0 };
        let result = |outcome: &str| LastVerification { outcome: outcome.to_owned(), time_ms: 0, ..Default::default() };
        let due_hour = |last: Option<LastVerification>| daily.due_ms(last.as_ref()) / HOUR_MS;

        assert_eq!([None, Some(result(VerifiedTable::SKIPPED))].map(due_hour), [1, 1]);
        assert_eq!([VerifiedTable::EQUAL, VerifiedTable::DIFFERS].map(result).map(Some).map(due_hour), [21, 21]);
    }
}
