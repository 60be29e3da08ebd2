//! Remembers which cluster a list of bootstrap servers first led to, so that clients can reject any other.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::client_config::normalize_addresses;
use crate::ClientSettings;

/// A client setting that is not passed to librdkafka. If it is present, the client obeys a [`ClusterPin`].
pub(super) const PINNED_SETTING: &str = "connect.node.pinned.cluster";

/// How long a rejection is reported if no client tries its address again.
const REJECTION_LIFETIME: Duration = Duration::from_secs(600);
/// How long an address that leads to another cluster is not asked again.
const RECHECK_DELAY: Duration = Duration::from_secs(2);
/// The number of brokers that are asked at once. Each lookup takes a client, which has a thread for every broker.
const CONCURRENT_LOOKUPS: usize = 8;

static PINS: Mutex<BTreeMap<String, Weak<ClusterPin>>> = Mutex::new(BTreeMap::new());

/// The cluster of all pinned clients in this process that have the same bootstrap servers. It is forgotten with the
/// last of them.
#[derive(Default)]
pub struct ClusterPin {
    id: OnceLock<String>,
    /// When and why each address was last rejected.
    rejections: Mutex<BTreeMap<String, (Instant, String)>>,
    /// The last successful lookup of each address. A lookup holds the lock while it runs.
    lookups: [Mutex<HashMap<String, Lookup>>; CONCURRENT_LOOKUPS],
}

struct Lookup {
    socket_address: Vec<u8>,
    started_at: Instant,
}

impl ClusterPin {
    /// Pins the client with these settings, or all clients of the backend with these settings.
    pub fn enable(settings: &mut ClientSettings) {
        settings.insert(PINNED_SETTING.into(), "true".into());
    }

    /// Returns the pin for a value of `bootstrap.servers`.
    pub fn of(bootstrap_servers: &str) -> Arc<ClusterPin> {
        let mut pins = PINS.lock();
        pins.retain(|_, pin| pin.strong_count() > 0);

        let entry = pins.entry(normalize_addresses(bootstrap_servers)).or_default();
        let pin = entry.upgrade().unwrap_or_default();
        *entry = Arc::downgrade(&pin);

        pin
    }

    pub(super) fn for_client(settings: &ClientSettings) -> Option<Arc<ClusterPin>> {
        let servers = settings.get("bootstrap.servers")?;

        settings.contains_key(PINNED_SETTING).then(|| ClusterPin::of(servers))
    }

    /// Checks the cluster ID that the broker at an address has reported. The first ID is pinned.
    pub fn check(&self, address: &str, id: Option<&str>) -> Result<(), String> {
        // Some services have no cluster ID.
        let id = id.filter(|id| !id.is_empty());
        let pinned = id.map(|id| self.id.get_or_init(|| id.to_owned())).or(self.id.get());

        let Some(pinned) = pinned.filter(|pinned| Some(pinned.as_str()) != id) else {
            self.rejections.lock().remove(address);
            return Ok(());
        };

        let id = id.unwrap_or("none");
        let reason = format!("{address} now leads to another cluster (ID {id:.64} instead of {pinned:.64})");
        let earlier = self.rejections.lock().insert(address.to_owned(), (Instant::now(), reason.clone()));
        if earlier.is_none() {
            tracing::error!("{reason}; rejecting it");
        }

        Err(reason)
    }

    /// Describes an address that was recently found to lead to another cluster.
    pub fn rejection(&self) -> Option<String> {
        let mut rejections = self.rejections.lock();
        rejections.retain(|_, (rejected_at, _)| rejected_at.elapsed() < REJECTION_LIFETIME);

        rejections.values().next().map(|(_, reason)| reason.clone())
    }

    /// Checks a connection that is already established, with a blocking lookup of its broker's cluster ID. Connections
    /// share a lookup only if it started after they were established, because the address may move at any time.
    pub(super) fn check_connection(
        &self,
        address: &str,
        socket_address: &[u8],
        look_up: impl FnOnce() -> Result<Option<String>, String>,
    ) -> Result<(), String> {
        let established_at = Instant::now();
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(address);
        let mut lookups = self.lookups[hash as usize % CONCURRENT_LOOKUPS].lock();

        if let Some((rejected_at, reason)) = self.rejections.lock().get(address)
            && rejected_at.elapsed() < RECHECK_DELAY
        {
            return Err(reason.clone());
        }

        let applies = |last: &Lookup| last.started_at > established_at && last.socket_address == socket_address;
        if lookups.get(address).is_some_and(applies) {
            return Ok(());
        }

        let started_at = Instant::now();
        let id = look_up().map_err(|cause| format!("cannot check the cluster ID at {address}: {cause}"))?;
        self.check(address, id.as_deref())?;

        lookups.insert(address.to_owned(), Lookup { socket_address: socket_address.to_vec(), started_at });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_cluster_id_is_pinned_while_the_pin_is_in_use() {
        let pin = ClusterPin::of("pinned:1");
        assert_eq!(pin.check("b:1", None), Ok(()));
        assert_eq!(pin.check("b:1", Some("old")), Ok(()));

        assert!(pin.check("b:1", None).is_err());
        assert!(ClusterPin::of("SSL://pinned:1").check("b:1", Some("new")).is_err());
        assert_eq!(pin.rejection().unwrap(), "b:1 now leads to another cluster (ID new instead of old)");

        assert_eq!(pin.check("b:1", Some("old")), Ok(()));
        assert_eq!(pin.rejection(), None);

        drop(pin);
        assert_eq!(ClusterPin::of("pinned:1").check("b:1", Some("new")), Ok(()));
    }

    #[test]
    fn earlier_lookup_does_not_vouch_for_a_new_connection() {
        let pin = ClusterPin::default();

        assert!(pin.check_connection("b:1", &[], || Ok(Some("old".into()))).is_ok());
        assert!(pin.check_connection("b:1", &[], || Err("timed out".into())).is_err());
        assert!(pin.check_connection("b:1", &[], || Ok(Some("new".into()))).is_err());
    }
}
