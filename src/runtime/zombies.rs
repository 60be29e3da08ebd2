//! Tracks *zombies*: threads that are still blocked in plugin code after the worker has given up waiting for that code
//! (*abandoned* it). Operators use the list to identify the plugin. An entry is removed if the code eventually returns.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use connect_metrics::Metrics;
use connect_pipeline::Phase;
use connect_storage::status_records::UnitId;
use parking_lot::{Mutex, MutexGuard};

/// Maximum number of zombies listed for an operator, oldest first. The count includes all of them.
pub const ZOMBIES_SHOWN_MAX: usize = 100;

/// A thread that is unusable until the abandoned code returns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Zombie {
    /// The connector or task that owns the code. If the call had no connector, as when it lists a plugin's settings,
    /// the plugin class serves as the connector name.
    pub unit: UnitId,
    /// The callback that has not returned.
    pub phase: Phase,
    /// When the callback was entered.
    pub since: SystemTime,
}

impl Zombie {
    /// Creates a zombie whose callback has been running for `elapsed`.
    pub fn new(unit: UnitId, phase: Phase, elapsed: Duration) -> Self {
        let now = SystemTime::now();
        Zombie { unit, phase, since: now.checked_sub(elapsed).unwrap_or(now) }
    }
}

/// All zombies of a worker. Clones share them.
#[derive(Clone)]
pub struct Zombies(Arc<Shared>);

struct Shared {
    metrics: Metrics,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    next_id: u64,
    /// The zombies by id, and therefore in order of abandonment.
    zombies: BTreeMap<u64, Zombie>,
}

impl Zombies {
    /// Creates an empty set whose size is exported in `metrics`.
    pub fn new(metrics: Metrics) -> Self {
        Zombies(Arc::new(Shared { metrics, state: Mutex::default() }))
    }

    pub fn count(&self) -> usize {
        self.0.lock().zombies.len()
    }

    /// Counts the zombies left by connectors and tasks. Config validation calls are excluded, because they have their
    /// own limit.
    pub fn count_from_units(&self) -> usize {
        self.0.lock().zombies.values().filter(|zombie| zombie.phase != Phase::Validate).count()
    }

    /// Returns up to `limit` zombies, in order of abandonment.
    pub fn oldest(&self, limit: usize) -> Vec<Zombie> {
        self.0.lock().zombies.values().take(limit).cloned().collect()
    }

    /// Adds a zombie until the returned entry is dropped.
    pub fn add(&self, zombie: Zombie) -> ZombieEntry {
        let Zombie { unit, phase, .. } = &zombie;
        tracing::warn!(%unit, %phase, "an abandoned plugin is still blocking a thread; it can no longer write");
        let mut state = self.0.lock();
        let id = state.next_id;
        state.next_id += 1;
        state.zombies.insert(id, zombie);
        self.0.update_metric(&state.zombies);
        ZombieEntry { shared: self.0.clone(), id }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn update_metric(&self, zombies: &BTreeMap<u64, Zombie>) {
        self.metrics.worker().zombie_threads.store(zombies.len() as u64, Ordering::Relaxed);
    }
}

/// Keeps a zombie in the list. It is dropped when the plugin code returns.
pub struct ZombieEntry {
    shared: Arc<Shared>,
    id: u64,
}

impl Drop for ZombieEntry {
    fn drop(&mut self) {
        let mut state = self.shared.lock();
        let zombie = state.zombies.remove(&self.id);
        self.shared.update_metric(&state.zombies);
        drop(state);
        if let Some(Zombie { unit, phase, since }) = zombie {
            let after = since.elapsed().unwrap_or_default();
            tracing::info!(%unit, %phase, ?after, "an abandoned plugin has returned and released its thread");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unit(task: u32) -> UnitId {
        UnitId::Task("c".into(), task)
    }

    fn zombie(task: u32) -> Zombie {
        Zombie::new(unit(task), Phase::Put, Duration::from_secs(1))
    }

    #[test]
    fn zombies_are_counted_and_listed_oldest_first() {
        let metrics = Metrics::new();
        let zombies = Zombies::new(metrics.clone());
        let entries: Vec<_> = (0..3).map(|task| zombies.add(zombie(task))).collect();
        let units = |limit| zombies.oldest(limit).iter().map(|one| one.unit.clone()).collect::<Vec<_>>();
        assert_eq!((zombies.count(), units(2)), (3, vec![unit(0), unit(1)]));
        assert_eq!(metrics.worker().zombie_threads.load(Ordering::Relaxed), 3);
        assert!(zombies.oldest(1)[0].since < SystemTime::now() - Duration::from_millis(900));
        let mut entries = entries.into_iter();
        drop(entries.next());
        assert_eq!((zombies.count(), units(9)), (2, vec![unit(1), unit(2)]));
        drop(entries);
        assert_eq!((zombies.count(), metrics.worker().zombie_threads.load(Ordering::Relaxed)), (0, 0));
    }
}
