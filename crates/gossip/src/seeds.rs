//! Discovers other workers by contacting seeds, the addresses at which peers may be running. chitchat (the gossip
//! library) accepts seeds only at startup, so this task contacts them instead, and the list can change at any time.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chitchat::ChitchatHandle;
use tokio::net::lookup_host;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use super::pace::SMALL_GROUP_MAX;

/// The maximum number of seeds. Additional seeds are ignored. The limit is twice [`NODES_MAX`](super::NODES_MAX), to
/// cover all members plus as many configured seeds.
pub const SEEDS_MAX: usize = 2 * super::NODES_MAX;
/// Interval between attempts to contact seeds that are not live. When the list changes, up to
/// [`SMALL_GROUP_MAX`] of them are contacted immediately.
const SEED_INTERVAL: Duration = Duration::from_secs(1);
/// The number of randomly chosen seeds contacted in each periodic attempt.
const SEED_FANOUT: usize = 3;
/// How long a resolved address is cached.
const DNS_CACHE_TTL: Duration = Duration::from_secs(30);
/// The maximum number of concurrent DNS lookups.
const CONCURRENT_LOOKUPS_MAX: usize = 16;
/// Timeout for one DNS lookup.
pub const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);

/// Contacts seeds until the sender of the seed list is dropped.
pub async fn run(
    handle: Arc<ChitchatHandle>,
    own_address: SocketAddr,
    mut seeds: watch::Receiver<Vec<String>>,
    live: watch::Receiver<BTreeSet<SocketAddr>>,
) {
    let mut tick = interval(SEED_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut dns_cache = DnsCache::default();
    seeds.mark_changed();
    loop {
        let seeds_changed = tokio::select! {
            changed = seeds.changed() => match changed {
                Ok(()) => true,
                Err(_) => return,
            },
            _ = tick.tick() => false,
        };
        let seed_list = seeds.borrow_and_update().clone();
        dns_cache.refresh(&seed_list, Instant::now()).await;
        let is_missing = |address: &SocketAddr| *address != own_address && !live.borrow().contains(address);
        let missing: BTreeSet<SocketAddr> = dns_cache.addresses(&seed_list).filter(is_missing).collect();
        let fanout = if seeds_changed { SMALL_GROUP_MAX } else { SEED_FANOUT };
        for address in fastrand::choose_multiple(missing, fanout) {
            if handle.gossip(address).is_err() {
                // chitchat has stopped. The driver task logs the cause.
                return;
            }
        }
    }
}

/// The resolved addresses of the seeds that are host names.
#[derive(Debug, Default)]
struct DnsCache {
    entries: BTreeMap<String, (Instant, Vec<SocketAddr>)>,
}

impl DnsCache {
    async fn refresh(&mut self, seed_list: &[String], now: Instant) {
        let names: BTreeSet<&String> = seed_list.iter().collect();
        self.entries.retain(|name, _| names.contains(name));
        let is_expired = |name: &str| {
            self.entries.get(name).is_none_or(|(resolved_at, _)| now.duration_since(*resolved_at) >= DNS_CACHE_TTL)
        };
        let expired = seed_list
            .iter()
            .filter(|seed| seed.parse::<SocketAddr>().is_err() && is_expired(seed))
            .take(CONCURRENT_LOOKUPS_MAX);
        let lookups = expired.map(|name| async move { (name.clone(), resolve(name).await) });
        for (name, result) in futures_util::future::join_all(lookups).await {
            let (resolved_at, addresses) = self.entries.entry(name.clone()).or_insert((now, Vec::new()));
            *resolved_at = now;
            match result {
                Ok(resolved) => *addresses = resolved,
                Err(error) => tracing::warn!(seed = name, "{error:#}; keeping the seed's previous addresses"),
            }
        }
    }

    fn addresses<'a>(&'a self, seed_list: &'a [String]) -> impl Iterator<Item = SocketAddr> + 'a {
        seed_list.iter().flat_map(|seed| match seed.parse() {
            Ok(address) => vec![address],
            Err(_) => self.entries.get(seed).map(|(_, addresses)| addresses.clone()).unwrap_or_default(),
        })
    }
}

/// Resolves a `host:port` to at most [`SEED_FANOUT`] addresses.
pub async fn resolve(name: &str) -> anyhow::Result<Vec<SocketAddr>> {
    let addresses = timeout(RESOLVE_TIMEOUT, lookup_host(name)).await;
    let addresses =
        addresses.map_err(|_| anyhow::anyhow!("cannot resolve {name}: timed out after {RESOLVE_TIMEOUT:?}"))?;
    let addresses = addresses.map_err(|error| anyhow::anyhow!("cannot resolve {name}: {error}"))?;
    Ok(addresses.take(SEED_FANOUT).collect())
}
