//! Paces the attempts to read a table, and decides when their failures become a problem.

use std::time::Duration;

use connect_jdbc::{ErrorReason, SqlError};
use tokio::time::Instant;

const RETRY_DELAY_MIN: Duration = Duration::from_millis(100);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);
/// Locks and schema changes pass, so a table has a problem only after this many failures in a row.
const SILENT_FAILURES_MAX: u32 = 5;

/// The consecutive failures to read one table.
#[derive(Default)]
pub struct Failures {
    count: u32,
    retry_at: Option<Instant>,
    last: Option<SqlError>,
}

impl Failures {
    /// Returns how long the next failure will delay the table.
    pub fn next_delay(&self) -> Duration {
        connect_backoff::exponential(RETRY_DELAY_MIN, self.count.min(16), RETRY_DELAY_MAX)
    }

    pub fn record(&mut self, error: SqlError) {
        self.retry_at = Some(Instant::now() + self.next_delay());
        self.count += 1;
        self.last = Some(error);
    }

    pub fn is_ready(&self) -> bool {
        self.retry_at.is_none_or(|time| time <= Instant::now())
    }

    pub fn last_reason(&self) -> Option<ErrorReason> {
        self.last.as_ref().map(SqlError::reason)
    }

    /// Returns why the table keeps failing.
    pub fn problem(&self) -> Option<String> {
        let error = self.last.as_ref().filter(|_| self.count > SILENT_FAILURES_MAX)?;

        // The message of a data error can quote a value.
        let reason = match error.reason() {
            ErrorReason::Data => format!("SQLSTATE {}", error.sqlstate()),
            _ => error.to_string(),
        };
        Some(format!("its existing rows cannot be read: {reason}. The task keeps retrying"))
    }
}
