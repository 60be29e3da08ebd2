//! Implements the Kafka backend. This is the only module that uses the Kafka client, librdkafka.
//!
//! * `client_config`: default and enforced client settings.
//! * `producers`, `writer`: shared producers, and each task's handle to one. `linger` decides when to skip `linger.ms`.
//! * `transactional`: the transactional producer.
//! * `reader`: reads from a `message_source`, which is either a dedicated consumer or `attachments` to the consumers of
//!   a `pool`. `catch_up` decides when a reader leaves the pool.
//! * `shared`: pooled readers. Those at the same position subscribe to one `shared_fetch` and read from its
//!   `fetch_buffer`.
//! * `offset_fetcher`: fetches start and end offsets from partition leaders.
//! * `login`: OAUTHBEARER tokens and Kerberos tickets, shared by the clients of a login.
//! * `admin`: topics, groups and committed offsets.
//! * `cluster_pin`: keeps clients from following an address to another cluster.
//! * `blocking`: threads for blocking client calls. `background_drop`: closes clients on a separate thread.
//! * `native`: wrappers around the C library, including all `unsafe` code.
//!
//! # Constraints imposed by librdkafka
//!
//! * Batching dominates performance. One call per batch moves five times as many records as one call per record, and a
//!   future per produced record costs most of the throughput. The traits therefore work on batches and acknowledge
//!   records by sequence number.
//! * Two functions in version 2.16.0 have a use-after-free bug and must not be called. `native::offsets` lists them and
//!   describes the alternative.
//!
//! # Build
//!
//! The features `ssl`, `zstd`, `libz-static` and `tokio` provide TLS, PLAIN, SCRAM, OAUTHBEARER with caller-supplied
//! tokens, and gzip, snappy, lz4 and zstd compression. The `kerberos` feature adds GSSAPI and libsasl2. The
//! `cmake-build` feature is off, so that the build uses the library's `configure` script and does not need cmake.
//! A fresh Debian 12 needs `gcc`, `g++` (required only by `configure`), `make`, `pkg-config` and `libssl-dev`. The
//! binary links dynamically to libssl 3, libcrypto 3 and libc, and statically to zlib, zstd and lz4.

mod admin;
mod attachments;
mod background_drop;
mod blocking;
#[cfg(test)]
mod broker_error_tests;
mod budget;
mod catch_up;
mod client_config;
mod cluster_pin;
mod copy;
mod epoch;
mod fetch_buffer;
mod group_activity;
mod linger;
pub mod login;
mod message_source;
#[cfg(test)]
pub(crate) mod mock;
mod native;
mod offset_fetcher;
mod pool;
mod producers;
mod reader;
mod shared;
mod shared_fetch;
mod topic_lookups;
mod transactional;
mod turns;
mod writer;

use std::any::Any;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use self::admin::KafkaAdmin;
use self::background_drop::BackgroundDrop;
pub use self::cluster_pin::ClusterPin;
pub use self::native::expiry::EXPIRING_CONNECTIONS_SETTING;
pub use self::native::traffic::{ClientTraffic, CountedSocket, Traffic, traffic};
use self::native::{Client, ClientKind};
use self::offset_fetcher::{MAX_CONCURRENT_OFFSET_REQUESTS, OffsetFetcher};
use self::pool::ConsumerPool;
use self::producers::{FreeSlots, Producers, SPREAD_PRODUCERS};
use self::reader::KafkaReader;
use self::shared::SharedReader;
use self::topic_lookups::TopicLookups;
use self::transactional::KafkaTransactionalWriter;
use self::writer::KafkaWriter;
use super::striped::{OpenLane, StripedWriter};
use super::{
    Backend, BackendError, ClientSettings, CommittedOffsets, FoundTopic, Isolation, RecordReader, RecordWriter, Result,
    TopicAdmin, TransactionalWriter,
};

/// The internal topic in which brokers store transaction state.
const TRANSACTIONS_TOPIC: &str = "__transaction_state";
/// Timeout for checking whether that topic exists. It is short because the check runs only after opening a
/// transactional writer has already failed, usually by timing out.
const TOPIC_CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// The broker setting that determines how many brokers that topic needs.
const TRANSACTIONS_REPLICAS_SETTING: &str = "transaction.state.log.replication.factor";
/// Timeout for reading that setting.
const SETTING_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Number of clients for consumer group offset requests. A broker handles the requests on a connection one at a time,
/// so with a single client the final commits of many sinks would queue up when a worker shuts down.
const GROUP_CLIENTS: usize = 3;

/// How often a request checks whether the brokers have rejected its client's credentials.
const LOGIN_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Opens a backend that connects to the brokers lazily. `settings` apply to all clients unless a call overrides them.
pub fn open(bootstrap_servers: &str, settings: &ClientSettings) -> Result<Arc<dyn Backend>> {
    Ok(Arc::new(KafkaBackend::new(bootstrap_servers, settings)))
}

/// A client for admin and offset requests. It has its own connections, so fetches cannot delay those requests.
struct AdminClient {
    settings: ClientSettings,
    client: Mutex<Option<Client>>,
    /// The brokers that the previous client was connected to. The configured ones may be those that have stopped.
    last_brokers: Mutex<Vec<String>>,
    /// Keeps the pin alive while there is no client.
    _pin: Option<Arc<ClusterPin>>,
    /// Whether the client is closed when its last handle is dropped rather than at process exit. It is then closed in
    /// the background, so that the caller is not blocked.
    is_temporary: bool,
    /// Whether rejected credentials fail a lookup. This ends with the first response, because a broker that has just
    /// restarted may reject valid ones.
    is_login_unproven: AtomicBool,
    described_topics: TopicLookups<FoundTopic>,
    listed_topics: TopicLookups<i32>,
}

impl AdminClient {
    /// Creates an admin client that connects on its first request. `settings` are the settings common to all clients.
    fn new(settings: &ClientSettings, isolation: Isolation) -> Arc<AdminClient> {
        let is_temporary = false;
        AdminClient::create(settings, isolation, is_temporary)
    }

    /// Like `new`, but for a client that is only needed temporarily.
    fn temporary(settings: &ClientSettings, isolation: Isolation) -> Arc<AdminClient> {
        let is_temporary = true;
        AdminClient::create(settings, isolation, is_temporary)
    }

    /// Like `temporary`, for credentials that may be wrong.
    fn for_login(settings: &ClientSettings, isolation: Isolation) -> Arc<AdminClient> {
        let client = AdminClient::temporary(settings, isolation);
        client.is_login_unproven.store(true, Ordering::Relaxed);
        client
    }

    fn create(settings: &ClientSettings, isolation: Isolation, is_temporary: bool) -> Arc<AdminClient> {
        let settings = client_config::admin(settings, isolation);
        let (described_topics, listed_topics) = (TopicLookups::new(), TopicLookups::new());
        Arc::new(AdminClient {
            _pin: ClusterPin::for_client(&settings),
            settings,
            client: Mutex::default(),
            last_brokers: Mutex::default(),
            is_temporary,
            is_login_unproven: AtomicBool::new(false),
            described_topics,
            listed_topics,
        })
    }

    /// Runs a request that changes nothing, and gives up if credentials that have never worked are rejected. librdkafka
    /// would retry until the request times out.
    async fn unless_login_fails<T>(&self, request: impl Future<Output = Result<T>>) -> Result<T> {
        let mut request = std::pin::pin!(request);

        while self.is_login_unproven.load(Ordering::Relaxed) {
            if let Ok(result) = tokio::time::timeout(LOGIN_CHECK_INTERVAL, &mut request).await {
                self.is_login_unproven.fetch_and(result.is_err(), Ordering::Relaxed);
                return result;
            }

            if let Some(rejection) = self.get()?.login_rejection() {
                return Err(rejection);
            }
        }

        request.await
    }

    fn bootstrap_servers(&self) -> &str {
        self.settings.get("bootstrap.servers").map_or("", String::as_str)
    }

    /// Returns the client, creating a new one if there is none or the current one is stuck.
    fn get(&self) -> Result<Client> {
        let mut current = self.client.lock();
        self.close_if_stuck(&mut current);
        if let Some(client) = &*current {
            return Ok(client.clone());
        }

        let client = Client::new(ClientKind::Admin, &self.settings)?;
        for address in &*self.last_brokers.lock() {
            client.add_bootstrap_server(address)?;
        }

        Ok(current.insert(client).clone())
    }

    fn close_if_stuck(&self, current: &mut Option<Client>) {
        if let Some(stuck) = current.take_if(|client| client.is_stuck()) {
            // Even an empty list replaces the old one, whose addresses may belong to another cluster by now.
            *self.last_brokers.lock() = stuck.connected_brokers();
        }
    }

    /// Runs a blocking client call on a separate thread.
    async fn blocking<T: Send + 'static>(&self, call: impl FnOnce(&Client) -> Result<T> + Send + 'static) -> Result<T> {
        let client = self.get()?;
        let caller = client.clone();
        let handle = blocking::spawn(move || call(&caller))?;

        let joined = client.while_refreshing(handle).await;
        joined.map_err(|_| BackendError::Retriable("a Kafka client call was interrupted".into()))?
    }
}

impl Drop for AdminClient {
    fn drop(&mut self) {
        if self.is_temporary {
            drop(self.client.lock().take().map(BackgroundDrop::new));
        }
    }
}

/// A constructor for a backend's admin clients.
type MakeAdminClient = fn(&ClientSettings, Isolation) -> Arc<AdminClient>;

type BackendCache = Mutex<HashMap<ClientSettings, Weak<KafkaBackend>>>;

/// The backend for one Kafka cluster.
struct KafkaBackend {
    settings: ClientSettings,
    producers: Arc<Producers>,
    pools: Mutex<HashMap<ClientSettings, Weak<ConsumerPool>>>,
    /// Used for admin requests and for `read_committed` end offsets.
    admin: Arc<AdminClient>,
    /// Used for consumer group offsets. The first entry is `admin`.
    group_clients: [Arc<AdminClient>; GROUP_CLIENTS],
    /// Used for `read_uncommitted` end offsets, because the isolation level is set per client rather than per request.
    uncommitted_admin: Arc<AdminClient>,
    /// Admin clients with custom settings.
    custom_admins: Mutex<HashMap<ClientSettings, Weak<AdminClient>>>,
    /// Backends for other clusters that are currently in use.
    other_clusters: BackendCache,
    /// Backends for other credentials that are currently in use.
    other_logins: BackendCache,
    /// Limits the number of concurrent offset requests from pooled readers.
    offset_request_permits: Arc<Semaphore>,
    /// The cap on `transaction.timeout.ms`, set once the brokers have rejected a longer timeout.
    transaction_timeout_cap: Mutex<Option<&'static str>>,
}

impl KafkaBackend {
    fn new(bootstrap_servers: &str, settings: &ClientSettings) -> KafkaBackend {
        let mut settings = settings.clone();
        settings.insert("bootstrap.servers".into(), bootstrap_servers.into());
        KafkaBackend::from_parts(settings, Arc::new(Producers::new()), AdminClient::new)
    }

    fn from_parts(
        settings: ClientSettings,
        producers: Arc<Producers>,
        make_admin_client: MakeAdminClient,
    ) -> KafkaBackend {
        let admin = make_admin_client(&settings, Isolation::ReadCommitted);
        let uncommitted_admin = make_admin_client(&settings, Isolation::ReadUncommitted);
        let group_clients = std::array::from_fn(|index| match index {
            0 => Arc::clone(&admin),
            _ => make_admin_client(&settings, Isolation::ReadCommitted),
        });
        let offset_request_permits = Arc::new(Semaphore::new(MAX_CONCURRENT_OFFSET_REQUESTS));
        KafkaBackend {
            settings,
            producers,
            pools: Mutex::default(),
            admin,
            group_clients,
            uncommitted_admin,
            custom_admins: Mutex::default(),
            other_clusters: Mutex::default(),
            other_logins: Mutex::default(),
            offset_request_permits,
            transaction_timeout_cap: Mutex::default(),
        }
    }

    /// Returns the backend for these settings from `cache`, and creates it if none is in use.
    fn cached(&self, cache: &BackendCache, settings: &ClientSettings, make: MakeAdminClient) -> Arc<dyn Backend> {
        let mut backends = cache.lock();
        backends.retain(|_, other| other.strong_count() > 0);

        let backend: Arc<KafkaBackend> = backends.get(settings).and_then(Weak::upgrade).unwrap_or_else(|| {
            // Share `producers`, which remembers the batch sizes that the brokers rejected for each transactional ID.
            // That information must outlive this temporary backend.
            let other = Arc::new(KafkaBackend::from_parts(settings.clone(), Arc::clone(&self.producers), make));
            backends.insert(settings.clone(), Arc::downgrade(&other));
            other
        });

        backend
    }

    /// Returns an offset fetcher for the isolation level. `permits` limits its concurrent requests.
    fn offset_fetcher(&self, isolation: Isolation, permits: Arc<Semaphore>) -> OffsetFetcher {
        let client = match isolation {
            Isolation::ReadCommitted => &self.admin,
            Isolation::ReadUncommitted => &self.uncommitted_admin,
        };
        OffsetFetcher::new(Arc::clone(client), permits)
    }

    /// Returns the common client settings, overridden by `settings`.
    fn merged_settings(&self, settings: &ClientSettings) -> ClientSettings {
        client_config::with_overrides(&self.settings, settings)
    }

    /// Returns the producer settings for a transactional ID, adjusted for batch sizes and timeouts that the brokers
    /// have rejected.
    fn transactional_settings(&self, settings: &ClientSettings, transactional_id: &str) -> ClientSettings {
        let settings = client_config::transactional(&self.merged_settings(settings), transactional_id);
        let settings = self.producers.fit_transactional_batch_size(transactional_id, settings);
        client_config::cap_transaction_timeout(&settings, *self.transaction_timeout_cap.lock())
    }

    /// Looks up the transaction state topic. The brokers normally create it for the first transaction.
    async fn has_transaction_topic(&self) -> Result<bool> {
        let topic = [TRANSACTIONS_TOPIC.to_owned()];
        let topics = tokio::time::timeout(TOPIC_CHECK_TIMEOUT, self.admin().find_topics(&topic)).await;
        let topics = topics.map_err(|_| BackendError::Retriable("the brokers did not respond".into()))??;
        Ok(!topics.is_empty())
    }

    /// Returns whether the brokers' settings require more replicas for that topic than there are brokers.
    async fn has_too_few_brokers(&self) -> Result<bool> {
        let brokers = self.admin.blocking(|client| client.broker_ids_blocking(SETTING_CHECK_TIMEOUT)).await?;
        let Some(broker) = brokers.first() else { return Ok(false) };

        let settings = self.admin.get()?.broker_settings(*broker, SETTING_CHECK_TIMEOUT).await?;
        let replicas = settings.get(TRANSACTIONS_REPLICAS_SETTING).and_then(|text| text.parse::<usize>().ok());
        Ok(replicas.is_some_and(|replicas| replicas > brokers.len()))
    }

    /// Returns whether the brokers' responses show that they cannot create the transaction state topic. A timeout shows
    /// nothing, and neither does a missing topic by itself, because some services hide it. `is_refused` tells whether
    /// the brokers keep responding that they have no coordinator.
    async fn lacks_transaction_log(&self, is_refused: bool) -> bool {
        match self.has_transaction_topic().await {
            Ok(true) => false,
            Ok(false) => is_refused || self.has_too_few_brokers().await.unwrap_or(false),
            Err(error) => is_refused && !error.is_retriable(),
        }
    }

    /// Returns the consumer pool for these settings, which include the isolation level.
    fn pool(&self, settings: ClientSettings) -> Arc<ConsumerPool> {
        let mut pools = self.pools.lock();
        pools.retain(|_, pool| pool.strong_count() > 0);
        if let Some(pool) = pools.get(&settings).and_then(Weak::upgrade) {
            return pool;
        }
        let pool = Arc::new(ConsumerPool::new(settings.clone()));
        pools.insert(settings, Arc::downgrade(&pool));
        pool
    }
}

#[async_trait]
impl Backend for KafkaBackend {
    fn writer(&self, settings: &ClientSettings, max_bytes: usize) -> Result<Arc<dyn RecordWriter>> {
        let settings = self.producers.fit_batch_size(client_config::producer(&self.merged_settings(settings)));
        Ok(Arc::new(KafkaWriter::shared(&self.producers, &settings, max_bytes)?))
    }

    fn spread_writer(&self, settings: &ClientSettings, max_bytes: usize) -> Result<Arc<dyn RecordWriter>> {
        let settings = self.producers.fit_batch_size(client_config::producer(&self.merged_settings(settings)));
        Ok(Arc::new(KafkaWriter::spread(&self.producers, &mut FreeSlots::all(), &settings, max_bytes)?))
    }

    fn striped_writer(&self, settings: &ClientSettings, max_bytes: usize) -> Result<Arc<dyn RecordWriter>> {
        let settings = self.producers.fit_batch_size(client_config::producer(&self.merged_settings(settings)));

        let (producers, mut free_slots) = (Arc::clone(&self.producers), FreeSlots::all());
        let open_lane: OpenLane =
            Box::new(move || Ok(Arc::new(KafkaWriter::spread(&producers, &mut free_slots, &settings, max_bytes)?)));

        Ok(Arc::new(StripedWriter::new(open_lane, SPREAD_PRODUCERS, max_bytes)?))
    }

    fn single_attempt_writer(
        &self,
        settings: &ClientSettings,
        max_bytes: usize,
        delivery_timeout: Duration,
    ) -> Result<Arc<dyn RecordWriter>> {
        let settings = client_config::single_attempt(&self.merged_settings(settings), delivery_timeout);
        let producer = self.producers.dedicated(&self.producers.fit_batch_size(settings))?;
        Ok(Arc::new(KafkaWriter::new(producer, max_bytes)?))
    }

    async fn transactional_writer(
        &self,
        settings: &ClientSettings,
        transactional_id: &str,
        timeout: Duration,
    ) -> Result<Arc<dyn TransactionalWriter>> {
        let started_at = Instant::now();
        loop {
            let settings = self.transactional_settings(settings, transactional_id);
            let remaining = timeout.saturating_sub(started_at.elapsed());
            let opened = KafkaTransactionalWriter::open(&self.producers, &settings, transactional_id, remaining).await;
            let error = match opened {
                Ok(writer) => return Ok(Arc::new(writer)),
                Err(error) => error,
            };
            match (error, client_config::shorter_transaction_timeout(&settings)) {
                (BackendError::TransactionTimeout(reason), Some(shorter)) => {
                    tracing::info!(reason, "limiting the transaction timeout to {shorter} ms");
                    *self.transaction_timeout_cap.lock() = Some(shorter);
                }
                (error @ (BackendError::Retriable(_) | BackendError::NoTransactionCoordinator(_)), _) => {
                    let is_refused = matches!(error, BackendError::NoTransactionCoordinator(_));
                    return Err(match self.lacks_transaction_log(is_refused).await {
                        true => BackendError::NoTransactionCoordinator(error.to_string()),
                        false => BackendError::Retriable(error.to_string()),
                    });
                }
                (error, _) => return Err(error),
            }
        }
    }

    fn prepare_transactions(&self, settings: &ClientSettings, transactional_id: &str) -> Option<Box<dyn Any + Send>> {
        let prepared = self.producers.prepare(&self.transactional_settings(settings, transactional_id));
        // Ignore errors here, because opening the writer later reports the same error.
        Some(Box::new(prepared.ok()?))
    }

    fn reader(&self, settings: &ClientSettings, isolation: Isolation) -> Result<Box<dyn RecordReader>> {
        let settings = client_config::consumer(&self.merged_settings(settings), isolation);
        // Each dedicated reader gets its own permit. There are few of them, and their offset requests must not wait for
        // other readers. The worker needs these requests to renew its lease.
        let offset_fetcher = self.offset_fetcher(isolation, Arc::new(Semaphore::new(1)));
        Ok(Box::new(KafkaReader::new(settings, offset_fetcher)))
    }

    fn shared_reader(&self, settings: &ClientSettings, isolation: Isolation) -> Result<Box<dyn RecordReader>> {
        let pool = self.pool(client_config::shared_consumer(&self.merged_settings(settings), isolation));
        let offset_fetcher = self.offset_fetcher(isolation, Arc::clone(&self.offset_request_permits));
        Ok(Box::new(SharedReader::new(pool, offset_fetcher)?))
    }

    fn committed_offsets(&self) -> Arc<dyn CommittedOffsets> {
        Arc::new(KafkaAdmin::new(&self.admin, &self.producers).with_group_clients(&self.group_clients))
    }

    fn admin(&self) -> Arc<dyn TopicAdmin> {
        Arc::new(KafkaAdmin::new(&self.admin, &self.producers))
    }

    fn admin_with(&self, settings: &ClientSettings) -> Arc<dyn TopicAdmin> {
        let settings = self.merged_settings(settings);
        let mut admins = self.custom_admins.lock();
        admins.retain(|_, client| client.strong_count() > 0);
        let client = admins.get(&settings).and_then(Weak::upgrade).unwrap_or_else(|| {
            let client = AdminClient::temporary(&settings, Isolation::ReadCommitted);
            admins.insert(settings, Arc::downgrade(&client));
            client
        });
        Arc::new(KafkaAdmin::new(&client, &self.producers))
    }

    fn other_cluster(&self, settings: &ClientSettings) -> Option<Arc<dyn Backend>> {
        Some(self.cached(&self.other_clusters, settings, AdminClient::temporary))
    }

    fn other_login(&self, settings: &ClientSettings) -> Option<Arc<dyn Backend>> {
        Some(self.cached(&self.other_logins, settings, AdminClient::for_login))
    }
}

#[cfg(test)]
mod tests {
    use rdkafka::bindings::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_COORDINATOR_NOT_AVAILABLE;
    use rdkafka::types::RDKafkaApiKey;

    use super::mock::mock_cluster;
    use super::*;

    /// Opens the writer directly, because the backend's lookup of the transaction state topic needs a real broker.
    #[tokio::test]
    #[ignore = "slow: runs in .ci/full"]
    async fn only_persistent_refusals_show_that_there_is_no_coordinator() {
        let cluster = mock_cluster(1);
        let backend = KafkaBackend::new(&cluster.bootstrap_servers(), &ClientSettings::new());
        let settings = ClientSettings::from([("debug".into(), "eos".into())]);
        let settings = backend.transactional_settings(&settings, "id");
        let open = async |seconds| {
            KafkaTransactionalWriter::open(&backend.producers, &settings, "id", Duration::from_secs(seconds)).await
        };
        cluster.request_errors(RDKafkaApiKey::FindCoordinator, &[RD_KAFKA_RESP_ERR_COORDINATOR_NOT_AVAILABLE; 500]);

        let brief = open(1).await.err();
        assert!(matches!(brief, Some(BackendError::Retriable(_))), "{brief:?}");

        let persistent = open(5).await.err();
        assert!(matches!(persistent, Some(BackendError::NoTransactionCoordinator(_))), "{persistent:?}");
    }
}
