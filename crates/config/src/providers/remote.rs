//! Defines the providers that get their values from another process: the Kubernetes API server or a JVM. Unlike local
//! providers, they can fail temporarily, and their values can expire.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::{Duration, Instant};

use connect_api::{ConnectError, Result};

/// The delays before the retries of a call that failed temporarily.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(1)];

/// A call is not retried once it has taken this long, because a REST client may be waiting for it.
const RETRY_WINDOW: Duration = Duration::from_secs(5);

/// The values at one path of a provider. It does not implement `Debug`, because the values may be secret.
pub struct ConfigData {
    /// The values of the keys that exist.
    pub values: BTreeMap<String, String>,
    /// How long the values are valid, if they expire.
    pub ttl: Option<Duration>,
}

impl From<BTreeMap<String, String>> for ConfigData {
    fn from(values: BTreeMap<String, String>) -> Self {
        ConfigData { values, ttl: None }
    }
}

/// A config provider outside this process.
pub trait RemoteProvider: Send + Sync {
    /// Returns the values of `keys`. It blocks for a bounded time. An error is retriable if the failure is temporary.
    fn get(&self, path: &str, keys: &BTreeSet<&str>) -> Result<ConfigData>;
}

impl RemoteProvider for connect_kubernetes::Reader {
    fn get(&self, path: &str, keys: &BTreeSet<&str>) -> Result<ConfigData> {
        match connect_kubernetes::Reader::get(self, path, keys) {
            Ok(values) => Ok(values.into()),
            Err(error) if error.is_retriable => Err(ConnectError::retriable(error.message)),
            Err(error) => Err(ConnectError::config(error.message)),
        }
    }
}

/// Calls a provider, and retries quick temporary failures such as a reset connection.
pub(super) fn get_with_retries(provider: &dyn RemoteProvider, path: &str, keys: &BTreeSet<&str>) -> Result<ConfigData> {
    let started_at = Instant::now();
    for delay in RETRY_DELAYS {
        match provider.get(path, keys) {
            Err(error) if error.is_retriable() && started_at.elapsed() < RETRY_WINDOW => thread::sleep(delay),
            result => return result,
        }
    }
    provider.get(path, keys)
}
