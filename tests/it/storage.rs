//! Tests for the config, status and offset stores, which keep the worker's state in its internal topics. The tests run
//! on every backend, because the stores rely on the backend's transactions, isolation levels and end offsets.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use connect_api::FieldMap;
use connect_backend::{
    Backend, ClientSettings, Isolation, NewTopic, ProducerRecord, ReadBatch, RecordReader, StartOffset, TopicPartition,
};
use connect_cluster::{Incarnation, NO_SET, Nonce, OwnershipFields, OwnershipRecord, WorkerId};
use connect_storage::ClusterState;
use connect_storage::config_records::{ConfigRecord, MemberRecord};
use connect_storage::config_store::{ConfigStore, ConfigStoreSettings};
use connect_storage::config_writes;
use connect_storage::offset_fences::ChangeScope;
use connect_storage::offset_store::{OffsetStore, TopicOffsetStore};
use connect_storage::records::RawConfig;
use connect_storage::status_records::{StatusRecord, UnitId, UnitState};
use connect_storage::status_store::StatusStore;
use connect_storage::topic_log::{CheckedWriteError, LogError, LogSettings};
use connect_storage::topics::{InternalTopic, TopicPurpose, create_or_check};

use crate::support::broker::{Broker, BrokerOptions};
use crate::support::node::{Setup, WAIT_TIMEOUT, test_on_all_backends};
use crate::support::process::holds_within;
use crate::support::relay::Relay;
use crate::support::unique;

/// The longest time that an abandoned transaction may block a write. It is shorter than the one-minute timeout after
/// which brokers abort that transaction.
const BLOCKED_TIME_MAX: Duration = Duration::from_secs(30);

test_on_all_backends!(
    concurrent_writes_from_several_workers_are_not_lost,
    single_worker_reuses_its_writer,
    abandoned_transaction_does_not_block_writes,
    statuses_and_offsets_are_visible_to_other_workers,
    recreated_topic_is_detected,
);

/// The topics and the transactional id of one Connect cluster.
struct Cluster {
    backend: Arc<dyn Backend>,
    prefix: String,
}

impl Cluster {
    async fn new(setup: &Setup) -> Cluster {
        let cluster = Cluster { backend: setup.backend(), prefix: unique("storage") };
        for (purpose, suffix, partitions) in [
            (TopicPurpose::Config, "configs", 1),
            (TopicPurpose::Offset, "offsets", 25),
            (TopicPurpose::Status, "status", 5),
        ] {
            let topic = InternalTopic {
                purpose,
                name: cluster.topic(suffix),
                partitions,
                replication_factor: 1,
                config: Default::default(),
                may_create: true,
            };
            let found = create_or_check(&*cluster.backend.admin(), &topic).await.unwrap();
            assert_eq!((found.partitions, found.setting("cleanup.policy")), (partitions, Some("compact")));
        }
        cluster
    }

    fn topic(&self, suffix: &str) -> String {
        format!("{}-{suffix}", self.prefix)
    }

    fn transactional_id(&self) -> String {
        format!("connect-cluster-{}", self.prefix)
    }

    fn log_settings(&self, isolation: Isolation) -> LogSettings {
        LogSettings {
            reader: ClientSettings::new(),
            writer: ClientSettings::new(),
            writer_max_bytes: 1 << 20,
            isolation,
        }
    }

    async fn open_config_store(&self) -> ConfigStore {
        self.open_config_store_as(None).await
    }

    async fn open_config_store_as(&self, worker: Option<&str>) -> ConfigStore {
        let settings = ConfigStoreSettings {
            log: self.log_settings(Isolation::ReadCommitted),
            transactional_writer: ClientSettings::new(),
            transactional_id: self.transactional_id(),
            writer: worker.map(str::to_owned),
        };
        ConfigStore::open(self.backend.clone(), &self.topic("configs"), settings).await.unwrap()
    }
}

/// Returns a config with one setting, which the tests use as a counter.
fn config(counter: &str) -> RawConfig {
    RawConfig::from([("salt".to_owned(), Some(counter.to_owned()))])
}

fn member() -> MemberRecord {
    MemberRecord::for_tests(Nonce(1), "http://h/")
}

fn create_connector_records(state: &ClusterState, name: &str) -> Result<Vec<ConfigRecord>, String> {
    match state.connector(name) {
        Some(_) => Err(format!("{name} exists")),
        None => Ok(config_writes::put_connector(state, name, config("0"), None)),
    }
}

async fn concurrent_writes_from_several_workers_are_not_lost(setup: Setup) {
    const WORKERS: usize = 4;
    const WRITES: usize = 6;
    let cluster = Cluster::new(&setup).await;
    let first = cluster.open_config_store().await;
    first.put(|state| create_connector_records(state, "a")).await.unwrap();
    let mut workers = tokio::task::JoinSet::new();
    for _ in 0..WORKERS {
        let worker = unique("worker");
        let store = cluster.open_config_store_as(Some(&worker)).await;
        store.append(&config_writes::member_joined(&worker, member()), WAIT_TIMEOUT).await.unwrap();
        workers.spawn(async move {
            let mut latencies = Vec::new();
            for _ in 0..WRITES {
                let increment = |state: &ClusterState| {
                    let old =
                        state.connector("a").and_then(|entry| entry.config.get("salt")?.clone()).unwrap_or_default();
                    let next = old.parse::<usize>().unwrap() + 1;
                    Ok::<_, String>(config_writes::put_connector(state, "a", config(&next.to_string()), None))
                };
                let started_at = Instant::now();
                // On a busy machine, waiting for the write lock may time out.
                while let Err(error) = store.put(increment).await {
                    let can_retry =
                        matches!(error, CheckedWriteError::NotWritten(_)) && started_at.elapsed() < WAIT_TIMEOUT;
                    assert!(can_retry, "{error}");
                }
                latencies.push(started_at.elapsed());
            }
            latencies
        });
    }
    let mut latencies: Vec<_> = workers.join_all().await.into_iter().flatten().collect();
    latencies.sort_unstable();
    println!(
        "concurrent writes: median {:?}, worst {:?}",
        latencies[latencies.len() / 2],
        latencies[latencies.len() - 1]
    );
    first.log().read_to_end(WAIT_TIMEOUT).await.unwrap();
    assert_eq!(first.snapshot().connector("a").unwrap().config, config(&(WORKERS * WRITES).to_string()));
}

async fn single_worker_reuses_its_writer(setup: Setup) {
    let cluster = Cluster::new(&setup).await;
    let store = Arc::new(cluster.open_config_store().await);
    let started_at = Instant::now();
    store.put(|state| create_connector_records(state, "first")).await.unwrap();
    let first_latency = started_at.elapsed();
    let started_at = Instant::now();
    for number in 0..10 {
        store.put(move |state| create_connector_records(state, &format!("c{number}"))).await.unwrap();
    }
    let mean_latency = started_at.elapsed() / 10;
    let started_at = Instant::now();
    let mut writes = tokio::task::JoinSet::new();
    for number in 0..200 {
        let store = store.clone();
        writes
            .spawn(async move { store.put(move |state| create_connector_records(state, &format!("d{number}"))).await });
    }
    assert!(writes.join_all().await.iter().all(Result::is_ok));
    println!(
        "first write {first_latency:?}, later writes {mean_latency:?} each, 200 concurrent writes {:?}",
        started_at.elapsed()
    );
    let rejected = store.put(|state| create_connector_records(state, "d7")).await;
    assert!(matches!(rejected, Err(CheckedWriteError::Rejected(_))), "{rejected:?}");
    assert_eq!(cluster.open_config_store().await.snapshot(), store.snapshot());
}

async fn abandoned_transaction_does_not_block_writes(setup: Setup) {
    let cluster = Cluster::new(&setup).await;
    let store = cluster.open_config_store().await;
    let topic = cluster.topic("configs");
    let abandoned_writer = cluster
        .backend
        .transactional_writer(&ClientSettings::new(), &cluster.transactional_id(), WAIT_TIMEOUT)
        .await
        .unwrap();
    abandoned_writer.begin().unwrap();
    let uncommitted = |key| ProducerRecord::keyed(topic.as_str(), key, Some(r#"{"properties":{}}"#.into()));
    abandoned_writer.send(&[uncommitted("connector-half"), uncommitted("connector-a")]).await.unwrap();
    let started_at = Instant::now();
    store.append(&ConfigRecord::LoggerLevel("a".into(), "INFO".into()), WAIT_TIMEOUT).await.unwrap();
    println!("plain append after an open transaction: {:?}", started_at.elapsed());
    assert!(started_at.elapsed() < BLOCKED_TIME_MAX);
    store.put(|state| create_connector_records(state, "a")).await.unwrap();
    assert_eq!(store.snapshot().connectors().map(|(name, _)| name).collect::<Vec<_>>(), ["a"]);
    // The log ends with a transaction marker. A new reader must still reach the end offset.
    let fresh = cluster.open_config_store().await;
    assert_eq!(fresh.log().positions(), fresh.log().end_offsets(WAIT_TIMEOUT).await.unwrap().offsets);
    // The write fenced the abandoned writer and aborted its transaction, so connector-half has no committed record.
    assert_eq!(store.repair_aborted(WAIT_TIMEOUT).await.unwrap(), 1);
    let uncommitted_reader = cluster.backend.reader(&ClientSettings::new(), Isolation::ReadUncommitted).unwrap();
    assert!(last_value(uncommitted_reader, &topic, "connector-half").await.is_none());
    assert_eq!(store.repair_aborted(WAIT_TIMEOUT).await.unwrap(), 0);
}

/// Returns the value of the key's last record, including aborted ones, or `None` for a tombstone. Panics if the key has
/// no record.
async fn last_value(mut reader: Box<dyn RecordReader>, topic: &str, key: &str) -> Option<bytes::Bytes> {
    let partition = TopicPartition::new(topic, 0);
    let end = reader.end_offsets(std::slice::from_ref(&partition), WAIT_TIMEOUT).await.unwrap()[0];
    reader.assign(&[(partition.clone(), StartOffset::Beginning)]).unwrap();
    let (mut batch, mut last) = (ReadBatch::default(), None);
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while reader.position(&partition).is_none_or(|position| position < end) {
        assert!(Instant::now() < deadline, "timed out reading the topic to its end");
        reader.read(&mut batch, 1000, Duration::from_millis(100)).await.unwrap();
        let matching = batch.records.drain(..).filter(|record| record.key.as_deref() == Some(key.as_bytes()));
        last = matching.last().map(|record| record.value).or(last);
    }
    last.expect("the topic should have a record with this key")
}

async fn statuses_and_offsets_are_visible_to_other_workers(setup: Setup) {
    let cluster = Cluster::new(&setup).await;
    let open = async || {
        let settings = cluster.log_settings(Isolation::ReadUncommitted);
        StatusStore::open(cluster.backend.clone(), &cluster.topic("status"), settings).await.unwrap()
    };
    let (store, other) = (open().await, open().await);
    let unit = UnitId::Task("a".into(), 0);
    let (_, _, mut updates) = other.subscribe();
    let worker = WorkerId::from("h:1").digest();
    let ownership = OwnershipFields {
        incarnation: Incarnation(7),
        claim: 1,
        held: true,
        config_offset: 40,
        task_set: NO_SET,
        worker,
        home_worker: None,
    };
    let status = StatusRecord {
        state: UnitState::Running,
        trace: None,
        worker_id: "h:1".into(),
        generation: 0,
        version: None,
        ownership: Some(ownership),
        restart: None,
        stall: None,
        failure: None,
        skipped: None,
        runtime: None,
    };
    store.put(&unit, Some(status), WAIT_TIMEOUT).await.unwrap();
    let change = loop {
        let update = tokio::time::timeout(WAIT_TIMEOUT, updates.recv()).await.unwrap().unwrap();
        if let Some(change) = update.changes.into_iter().next() {
            break change;
        }
    };
    assert_eq!((change.unit, change.ownership), (unit.clone(), OwnershipRecord::ConnectNode(ownership)));
    let started_at = Instant::now();
    for _ in 0..20 {
        store.put(&unit, None, WAIT_TIMEOUT).await.unwrap();
    }
    println!("status write: {:?}", started_at.elapsed() / 20);

    let settings = cluster.log_settings(Isolation::ReadUncommitted);
    let offsets =
        TopicOffsetStore::open(cluster.backend.clone(), &cluster.topic("offsets"), settings.clone()).await.unwrap();
    let partition = Arc::new(FieldMap::new().with("zeta", 1).with("alpha", "x"));
    let offset = Arc::new(FieldMap::new().with("n", 3_i64));
    offsets.write("c", &[(partition.clone(), Some(offset.clone()))], WAIT_TIMEOUT).await.unwrap();
    let other = TopicOffsetStore::open(cluster.backend.clone(), &cluster.topic("offsets"), settings).await.unwrap();
    assert_eq!(other.read("c", std::slice::from_ref(&partition)).await.unwrap(), [Some(offset)]);
    let started_at = Instant::now();
    for _ in 0..20 {
        other.read("c", std::slice::from_ref(&partition)).await.unwrap();
    }
    println!("offset read: {:?}", started_at.elapsed() / 20);
}

async fn recreated_topic_is_detected(setup: Setup) {
    let cluster = Cluster::new(&setup).await;
    let store = cluster.open_config_store().await;
    for level in ["INFO", "WARN", "ERROR"] {
        store.append(&ConfigRecord::LoggerLevel("a".into(), level.into()), WAIT_TIMEOUT).await.unwrap();
    }
    let (admin, name) = (cluster.backend.admin(), cluster.topic("configs"));
    admin.delete_topic(&name).await.unwrap();
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let topic = InternalTopic {
        purpose: TopicPurpose::Config,
        name: name.clone(),
        partitions: 1,
        replication_factor: 1,
        config: Default::default(),
        may_create: true,
    };
    while admin.describe_topic(&name).await.unwrap().is_some() {
        assert!(Instant::now() < deadline);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    create_or_check(&*admin, &topic).await.unwrap();
    while !matches!(store.log().end_offsets(WAIT_TIMEOUT).await, Err(LogError::Lost { .. })) {
        assert!(Instant::now() < deadline);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    tokio::time::timeout(WAIT_TIMEOUT, store.log().lost()).await.unwrap();
}

/// The relay delivers the request that it holds, even though the sender has given up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts a broker"]
async fn commit_held_in_the_network_does_not_undo_a_reset() {
    const SHORT: Duration = Duration::from_millis(500);
    let relay = Relay::start().await;
    let (listeners, advertised) = (vec![("RELAYED", "PLAINTEXT")], vec![("RELAYED", relay.port())]);
    let broker = Broker::start_with(BrokerOptions { listeners, advertised, ..BrokerOptions::default() }).await;
    relay.set_target(broker.listener_port("RELAYED"));

    let cluster = Cluster::new(&Setup::on(broker.bootstrap())).await;
    let (topic, settings) = (cluster.topic("offsets"), cluster.log_settings(Isolation::ReadCommitted));
    let relayed = Setup::on(&format!("127.0.0.1:{}", relay.port())).backend();
    let cut_off = TopicOffsetStore::open(relayed, &topic, settings.clone()).await.unwrap();
    let other = TopicOffsetStore::open(cluster.backend.clone(), &topic, settings).await.unwrap();

    let partition = Arc::new(FieldMap::new().with("file", "a"));
    let at = |position: i64| [(partition.clone(), Some(Arc::new(FieldMap::new().with("position", position))))];
    let record_count = async || {
        other.log().read_to_end(WAIT_TIMEOUT).await.unwrap();
        other.log().positions().iter().sum::<i64>()
    };
    cut_off.commit("c", 0, &at(1), WAIT_TIMEOUT).await.unwrap();

    relay.cut();
    cut_off.commit("c", 0, &at(2), SHORT).await.unwrap_err();
    other.change("c", &[(partition.clone(), None)], ChangeScope::All, WAIT_TIMEOUT).await.unwrap();
    let count_after_reset = record_count().await;

    // This write follows the held commit, and shows that the client still works.
    relay.heal();
    cut_off.commit("d", 0, &at(4), WAIT_TIMEOUT).await.unwrap();
    assert_eq!(record_count().await, count_after_reset + 2);
    assert!(other.all("c").await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts a broker"]
async fn existing_topic_gets_the_brokers_clock_unless_it_has_its_own_setting() {
    const SETTING: &str = "message.timestamp.type";
    let broker = Broker::start().await;
    let admin = Setup::on(broker.bootstrap()).backend().admin();

    for (name, own_setting, expected) in [("own", Some("CreateTime"), "CreateTime"), ("java", None, "LogAppendTime")] {
        let mut config = BTreeMap::from([("cleanup.policy".to_owned(), "compact".to_owned())]);
        config.extend(own_setting.map(|value| (SETTING.to_owned(), value.to_owned())));
        admin
            .create_topic(&NewTopic { name: name.into(), partitions: 1, replication_factor: 1, config })
            .await
            .unwrap();

        let (purpose, config) = (TopicPurpose::Offset, BTreeMap::new());
        let topic = InternalTopic {
            purpose,
            name: name.into(),
            partitions: 1,
            replication_factor: 1,
            config,
            may_create: true,
        };
        create_or_check(&*admin, &topic).await.unwrap();

        let is_expected =
            async || admin.describe_topic(name).await.unwrap().unwrap().setting(SETTING) == Some(expected);
        assert!(holds_within(WAIT_TIMEOUT, is_expected).await, "{name}");
    }
    assert_eq!(admin.describe_topic("own").await.unwrap().unwrap().setting(SETTING), Some("CreateTime"));
}
