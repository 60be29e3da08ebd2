//! Bounds the load of tables that are doubted again and again.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A copy counts as recurring if its doubt arises within this time after the previous rest.
const RECURRENCE: Duration = Duration::from_secs(60);
/// A table rests for this multiple of the cost of a copy.
const REST_PER_COST: u32 = 10;
/// The least cost of a row, since a sink may be much slower than the source.
const ROW_COST: Duration = Duration::from_micros(20);
/// Even an empty table rests this long, doubled with each recurrence.
const DELAY_MIN: Duration = Duration::from_millis(500);
const DELAY_MAX: Duration = Duration::from_secs(20);
/// How much shared rest may be owed, so that the children of one cascade need not wait for each other.
const DEBT_MAX: Duration = Duration::from_secs(20);

/// When the rests of all tables would end if they followed one another.
#[derive(Default)]
pub(super) struct SharedRest(Mutex<Option<Instant>>);

#[derive(Default)]
pub(super) struct Rest {
    /// When the running copy began, if doubt has caused it.
    began_at: Option<Instant>,
    recurrences: u32,
    until: Option<Instant>,
}

impl Rest {
    pub fn until(&self) -> Option<Instant> {
        self.until
    }

    pub fn is_over(&self, shared: &SharedRest) -> bool {
        let now = Instant::now();

        self.until.is_none_or(|until| until <= now && *shared.0.lock() <= Some(now + DEBT_MAX))
    }

    pub fn on_doubt(&mut self) {
        self.until.take_if(|until| self.began_at.is_none() && until.elapsed() >= RECURRENCE);
    }

    pub fn begin(&mut self, is_doubted: bool) {
        self.recurrences = if self.until.is_some() { self.recurrences.saturating_add(1) } else { 0 };
        self.began_at = is_doubted.then(Instant::now);
    }

    pub fn end(&mut self, rows: u64, shared: &SharedRest) {
        let Some(began_at) = self.began_at.take() else { return };
        let now = Instant::now();

        let cost = (now - began_at).max(ROW_COST * u32::try_from(rows).unwrap_or(u32::MAX));
        let delay = connect_backoff::exponential(DELAY_MIN, self.recurrences.min(16), DELAY_MAX);

        // A second migration of a large table should not wait for hours.
        let rest = if self.recurrences == 0 { cost } else { cost * REST_PER_COST };

        self.until = Some(now + rest.max(delay));

        let mut shared_end = shared.0.lock();
        *shared_end = Some(shared_end.unwrap_or(now).max(now) + rest.min(DELAY_MAX));
    }
}
