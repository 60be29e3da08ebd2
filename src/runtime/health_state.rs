//! Holds what a worker remembers between requests for health and rates.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Instant;

use connect_access::secrets::SecretTexts;
use connect_health::rates::RateLog;
use connect_health::{RowTracker, SeenProblems};
use parking_lot::Mutex;

use super::broker_watch::BrokerProbes;

/// Values by name, each with the version of the inputs that it was computed from.
type Cache<Version, T> = Mutex<HashMap<String, (Version, Arc<T>)>>;

/// The latest search for sinks that get the same records.
#[derive(Default)]
pub struct OverlappingSinks {
    /// The end of the config topic that was searched, and the time of the search.
    pub checked: Option<(i64, Instant)>,
    /// The message for each of these sinks, and when it was first found.
    pub messages: BTreeMap<String, (String, Instant)>,
}

pub struct HealthState {
    pub rates: Mutex<RateLog>,
    /// The last time that a client or a scrape had the lag refreshed.
    pub lag_requested_at: Mutex<Option<Instant>>,
    /// The outage that a standalone worker's latest probe of the brokers found.
    pub standalone_outage: Mutex<Option<String>>,
    /// The probes of the other brokers that sinks read.
    pub other_brokers: BrokerProbes,
    pub rows: Mutex<RowTracker>,
    /// The secrets of connectors that had something to mask, with the offset of the configuration and the generation of
    /// the registry that they are from.
    pub secrets: Cache<(i64, u64), SecretTexts>,
    /// The names of the settings that each connector class defines, for the classes that have had a problem, with the
    /// generation of the registry.
    pub defined_settings: Cache<u64, BTreeSet<String>>,
    /// For connectors with a problem after a change: the time of that change, and the latest earlier version that ran.
    pub rollback_versions: Mutex<HashMap<String, (i64, Option<u64>)>>,
    pub seen_problems: Mutex<SeenProblems>,
    pub overlapping_sinks: Mutex<OverlappingSinks>,
}

impl Default for HealthState {
    fn default() -> Self {
        let (rates, lag_requested_at, standalone_outage, secrets, defined_settings, rollback_versions) =
            Default::default();
        let rows = Mutex::new(RowTracker::new(fastrand::u64(..)));
        HealthState {
            rates,
            lag_requested_at,
            standalone_outage,
            other_brokers: BrokerProbes::default(),
            rows,
            secrets,
            defined_settings,
            rollback_versions,
            seen_problems: Mutex::default(),
            overlapping_sinks: Mutex::default(),
        }
    }
}
