//! Holds what a worker remembers between requests for health and rates.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use connect_access::secrets::SecretTexts;
use connect_health::RowTracker;
use connect_health::rates::RateLog;
use parking_lot::Mutex;

pub struct HealthState {
    pub rates: Mutex<RateLog>,
    /// The last time that a client or a scrape had the lag refreshed.
    pub lag_requested_at: Mutex<Option<Instant>>,
    pub rows: Mutex<RowTracker>,
    /// The secrets of connectors that had something to mask, with the offset of the configuration that they are from.
    pub secrets: Mutex<HashMap<String, (i64, Arc<SecretTexts>)>>,
}

impl Default for HealthState {
    fn default() -> Self {
        let (rates, lag_requested_at, secrets) = Default::default();
        HealthState { rates, lag_requested_at, rows: Mutex::new(RowTracker::new(fastrand::u64(..))), secrets }
    }
}
