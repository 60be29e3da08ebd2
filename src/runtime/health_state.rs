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
    /// The outage that a standalone worker's latest probe of the brokers found.
    pub standalone_outage: Mutex<Option<String>>,
    pub rows: Mutex<RowTracker>,
    /// The secrets of connectors that had something to mask, with the offset of the configuration that they are from.
    pub secrets: Mutex<HashMap<String, (i64, Arc<SecretTexts>)>>,
}

impl Default for HealthState {
    fn default() -> Self {
        let (rates, lag_requested_at, standalone_outage, secrets) = Default::default();
        let rows = Mutex::new(RowTracker::new(fastrand::u64(..)));
        HealthState { rates, lag_requested_at, standalone_outage, rows, secrets }
    }
}
