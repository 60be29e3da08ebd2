//! Keeps track of the Kafka producers for one cluster. Each task writes through its own "handle", and handles with
//! identical settings share up to four producers. A shared producer is replaced after a fatal error.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use super::writer::Producer;
use super::{blocking, client_config};
use crate::{ClientSettings, Result};

/// The topic setting that limits the batch size.
const MAX_MESSAGE_BYTES_SETTING: &str = "max.message.bytes";
/// How long a helper thread keeps requesting metadata to make a new producer connect. Waiting longer is pointless,
/// because librdkafka connects by itself after one second.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The number of producers with the same settings that [`Producers::least_used`] chooses from.
pub(super) const SPREAD_PRODUCERS: usize = 4;

/// The slots of a [`ProducerGroup`] whose producers a caller does not use yet.
pub(super) struct FreeSlots(Vec<usize>);

impl FreeSlots {
    pub(super) fn all() -> FreeSlots {
        FreeSlots((0..SPREAD_PRODUCERS).collect())
    }
}

/// The shared producers that have the same settings.
#[derive(Default)]
struct ProducerGroup {
    slots: [Weak<Producer>; SPREAD_PRODUCERS],
    /// Whether one of them has failed because the brokers do not accept idempotent writes.
    lacks_idempotence: bool,
}

/// The registry of a cluster's producers and of the batch size limits learned so far.
pub(super) struct Producers {
    shared_producers: Mutex<HashMap<ClientSettings, ProducerGroup>>,
    /// A producer that is connecting in advance for the next writer of a transactional ID. It exists only while the
    /// caller of `prepare` holds it.
    prepared: Mutex<Weak<Producer>>,
    /// The smallest [`MAX_MESSAGE_BYTES_SETTING`] of all topics described so far. The worker's internal topics usually
    /// have the broker default, and are described before anything is written.
    topic_limit: AtomicUsize,
    /// The reduced batch size of each transactional ID whose batches a topic has rejected.
    reduced_batch_sizes: Mutex<HashMap<String, usize>>,
}

impl Producers {
    pub(super) fn new() -> Producers {
        Producers {
            shared_producers: Mutex::default(),
            prepared: Mutex::default(),
            topic_limit: AtomicUsize::new(usize::MAX),
            reduced_batch_sizes: Mutex::default(),
        }
    }

    /// Records the size limit in a topic's settings.
    pub(super) fn record_topic_limit(&self, settings: &BTreeMap<String, String>) {
        if let Some(bytes) = settings.get(MAX_MESSAGE_BYTES_SETTING).and_then(|text| text.trim().parse().ok()) {
            self.topic_limit.fetch_min(bytes, Ordering::Relaxed);
        }
    }

    /// Returns the settings with a batch size that the known topics accept, unless the user has set one.
    pub(super) fn fit_batch_size(&self, settings: ClientSettings) -> ClientSettings {
        client_config::fit_batch_size(settings, self.topic_limit.load(Ordering::Relaxed))
    }

    /// Like `fit_batch_size`, but also applies the reduced batch size of the transactional ID, which overrides a larger
    /// size set by the user.
    pub(super) fn fit_transactional_batch_size(
        &self,
        transactional_id: &str,
        settings: ClientSettings,
    ) -> ClientSettings {
        let settings = self.fit_batch_size(settings);
        match self.reduced_batch_sizes.lock().get(transactional_id) {
            Some(bytes) if *bytes < client_config::batch_bytes(&settings) => {
                client_config::with_batch_size(&settings, *bytes)
            }
            _ => settings,
        }
    }

    /// Reduces the batch size for the ID's next writer after a topic rejected a batch of up to `batch_bytes`. Returns
    /// `false` if the size is already the minimum.
    pub(super) fn shrink_batches(&self, transactional_id: &str, batch_bytes: usize) -> bool {
        let smaller = client_config::smaller_batch(batch_bytes);
        if let Some(bytes) = smaller {
            self.reduced_batch_sizes.lock().insert(transactional_id.to_owned(), bytes);
        }
        smaller.is_some()
    }

    /// Creates a producer in advance. [`Producers::dedicated`] returns it if it is still alive by then.
    pub(super) fn prepare(&self, settings: &ClientSettings) -> Result<Arc<Producer>> {
        let producer = start_and_connect(settings)?;
        *self.prepared.lock() = Arc::downgrade(&producer);
        Ok(producer)
    }

    /// Returns an unshared producer with these settings.
    pub(super) fn dedicated(&self, settings: &ClientSettings) -> Result<Arc<Producer>> {
        // The lock is released before a client is created, so that tasks starting concurrently do not wait for each
        // other.
        self.take_prepared(settings).map_or_else(|| Producer::start(settings), Ok)
    }

    fn take_prepared(&self, settings: &ClientSettings) -> Option<Arc<Producer>> {
        let mut prepared = self.prepared.lock();
        let producer = prepared.upgrade().filter(|producer| producer.has_settings(settings))?;
        *prepared = Weak::new();
        Some(producer)
    }

    /// Returns the shared producer for these settings, creating one if there is none or it has failed.
    pub(super) fn shared(&self, settings: &ClientSettings) -> Result<Arc<Producer>> {
        self.least_used(&mut FreeSlots(vec![0]), settings)
    }

    /// Like [`Producers::shared`], but takes the free slot whose producer has the fewest users.
    pub(super) fn least_used(&self, free_slots: &mut FreeSlots, settings: &ClientSettings) -> Result<Arc<Producer>> {
        let mut shared_producers = self.shared_producers.lock();
        shared_producers.retain(|_, group| group.slots.iter().any(|slot| slot.strong_count() > 0));

        let group = shared_producers.entry(settings.clone()).or_default();
        let index = free_slots.0.iter().copied().min_by_key(|index| group.slots[*index].strong_count()).unwrap_or(0);
        free_slots.0.retain(|free| *free != index);

        if let Some(producer) = group.slots[index].upgrade().filter(|producer| producer.fatal_error().is_none()) {
            return Ok(producer);
        }

        // Fall back to a non-idempotent producer, which is what Java's worker uses by default.
        let mut live = group.slots.iter().filter_map(Weak::upgrade);
        if !group.lacks_idempotence && live.any(|producer| producer.client().is_idempotence_unavailable()) {
            group.lacks_idempotence = true;
            tracing::warn!(
                "the brokers do not support idempotent writes or do not authorize them (before Kafka 2.8, they \
                 require an IdempotentWrite ACL on the cluster); falling back to one batch at a time, which may \
                 duplicate records if a response is lost"
            );
        }

        let producer = match group.lacks_idempotence {
            true => start_and_connect(&client_config::without_idempotence(settings))?,
            false => start_and_connect(settings)?,
        };
        group.slots[index] = Arc::downgrade(&producer);

        Ok(producer)
    }
}

/// Creates a producer and connects it eagerly. librdkafka disconnects from the bootstrap broker once it has the broker
/// list, and would otherwise reconnect only for the first record.
fn start_and_connect(settings: &ClientSettings) -> Result<Arc<Producer>> {
    let producer = Producer::start(settings)?;
    let client = producer.client().clone();
    let connect = move || drop(client.await_brokers_blocking(CONNECT_TIMEOUT));
    if let Err(error) = blocking::spawn(connect) {
        tracing::debug!(%error, "cannot spawn a thread to connect the producer");
    }
    Ok(producer)
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::kafka::mock::mock_cluster;

    #[test]
    fn users_are_spread_evenly_over_a_bounded_number_of_producers() {
        let (producers, cluster) = (Producers::new(), mock_cluster(1));
        let settings = ClientSettings::from([("bootstrap.servers".to_owned(), cluster.bootstrap_servers())]);

        let add_user = |_| producers.least_used(&mut FreeSlots::all(), &settings).unwrap();
        let users: Vec<_> = (0..3 * SPREAD_PRODUCERS).map(add_user).collect();

        for user in &users {
            assert_eq!(users.iter().filter(|other| Arc::ptr_eq(user, other)).count(), 3);
        }
    }

    #[test]
    fn one_user_gets_different_producers_however_busy_they_are() {
        let (producers, cluster) = (Producers::new(), mock_cluster(1));
        let settings = ClientSettings::from([("bootstrap.servers".to_owned(), cluster.bootstrap_servers())]);
        let other_users = [(); 5].map(|()| producers.shared(&settings).unwrap());

        let mut free_slots = FreeSlots::all();
        let taken = [(); SPREAD_PRODUCERS].map(|()| producers.least_used(&mut free_slots, &settings).unwrap());

        assert_eq!(taken.map(|producer| Arc::ptr_eq(&producer, &other_users[0])), [false, false, false, true]);
    }

    #[test]
    fn prepared_producer_is_used_once_and_dropped_if_unused() {
        let producers = Producers::new();
        let cluster = mock_cluster(1);
        let servers = ClientSettings::from([("bootstrap.servers".to_owned(), cluster.bootstrap_servers())]);
        let settings_for = |id: &str| client_config::transactional(&servers, id);
        let prepared = producers.prepare(&settings_for("mine")).unwrap();
        let unrelated = producers.dedicated(&settings_for("another")).unwrap();
        let [first, second] = [(); 2].map(|()| producers.dedicated(&settings_for("mine")).unwrap());
        let is_prepared = [unrelated, first, second].map(|producer| Arc::ptr_eq(&producer, &prepared));
        assert_eq!(is_prepared, [false, true, false]);
        drop(producers.prepare(&settings_for("mine")).unwrap());
        assert!(producers.prepared.lock().upgrade().is_none());
    }

    #[test]
    fn transactional_id_remembers_reduced_batch_size() {
        let producers = Producers::new();
        let size = |id: &str, user: &[(&str, &str)]| {
            let user = user.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            client_config::batch_bytes(&producers.fit_transactional_batch_size(id, user))
        };
        let (initial, mut sizes) = (size("a", &[]), Vec::new());
        while producers.shrink_batches("a", size("a", &[])) {
            sizes.push(size("a", &[]));
        }
        assert_eq!((initial, sizes), (1_000_000, vec![62_500, 3906, 244]));
        assert_eq!((size("a", &[("batch.size", "9000")]), size("a", &[("batch.size", "17")])), (244, 17));
        assert_eq!(size("b", &[]), initial, "other transactional IDs are unaffected");
    }
}
