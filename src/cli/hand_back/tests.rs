//! Tests for handing the internal topics back to Java workers.

use connect_api::{FieldMap, SourceOffset, SourcePartition};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;
use connect_backend::{GroupDescription, Isolation, NewTopic, TopicPartition, memory};
use connect_storage::config_records::{ConfigRecord, MemberRecord, TargetState};
use connect_storage::config_store::{ConfigStep, ConfigStoreSettings};
use connect_storage::config_writes;
use connect_storage::offset_store::OffsetStore;
use connect_storage::records::RawConfig;
use connect_storage::sink_positions::SinkOffsets;
use connect_storage::topic_log::LogSettings;
use connect_storage::topics::{InternalTopic, TopicPurpose, create_or_check};

const TIMEOUT: Duration = Duration::from_secs(10);

struct TestCluster {
    name: &'static str,
    backend: Arc<dyn Backend>,
    config: WorkerConfig,
}

impl TestCluster {
    async fn new(name: &'static str) -> TestCluster {
        let converter = "org.apache.kafka.connect.json.JsonConverter";
        let props = [
            ("bootstrap.servers", "memory:unused"),
            ("group.id", "workers"),
            ("config.storage.topic", "configs"),
            ("offset.storage.topic", "offsets"),
            ("status.storage.topic", "status"),
            ("key.converter", converter),
            ("value.converter", converter),
        ];
        let props = props.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let (backend, config) = (memory::open(name), WorkerConfig::from_props(props).unwrap());
        let cluster = TestCluster { name, backend, config };
        cluster.make_topic(TopicPurpose::Config, "configs").await;
        cluster
    }

    async fn make_topic(&self, purpose: TopicPurpose, name: &str) {
        let (name, config) = (name.to_owned(), Default::default());
        let topic = InternalTopic { purpose, name, partitions: 1, replication_factor: 1, config, may_create: true };
        create_or_check(&*self.backend.admin(), &topic).await.unwrap();
    }

    async fn store(&self) -> ConfigStore {
        let settings = clients::config_store(&self.config, None).unwrap();
        ConfigStore::open(self.backend.clone(), "configs", settings).await.unwrap()
    }

    async fn hand_back(&self) -> (Vec<String>, Result<()>) {
        let mut messages = Vec::new();
        let result = hand_back(self.backend.clone(), &self.config, &mut |message| messages.push(message)).await;
        (messages, result)
    }

    async fn join(&self, id: &str, url: &str, nonce: u64) {
        let record = MemberRecord::for_tests(Nonce(nonce), url);
        self.store().await.append(&config_writes::member_joined(id, record), TIMEOUT).await.unwrap();
    }
}

/// Starts a fake worker that responds with `nonce` for the rest of the test, and returns its URL.
async fn live_worker_url(nonce: u64) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let body = format!(r#"{{"worker_id":"h:1","nonce":"{nonce}"}}"#);
    let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = [0; 1024];
            _ = stream.read(&mut request).await;
            _ = stream.write_all(response.as_bytes()).await;
        }
    });
    url
}

/// Returns a URL on which nothing is listening.
async fn closed_port_url() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    format!("http://{}/", listener.local_addr().unwrap())
}

fn config(salt: &str) -> RawConfig {
    RawConfig::from([("salt".to_owned(), Some(salt.to_owned()))])
}

#[tokio::test]
async fn clean_shutdown_leaves_nothing_to_do() {
    let cluster = TestCluster::new("hand-back-clean").await;
    let store = cluster.store().await;
    cluster.join("h:1", &closed_port_url().await, 7).await;
    store.append(&config_writes::member_tombstone("h:1"), TIMEOUT).await.unwrap();
    let (messages, result) = cluster.hand_back().await;
    result.unwrap();
    assert!(messages.iter().any(|message| message.contains("no worker records remain")), "{messages:?}");
    assert!(messages.iter().any(|message| message.contains("no aborted record")), "{messages:?}");
    store.log().read_to_end(TIMEOUT).await.unwrap();
    assert_eq!(store.position(), 2, "nothing should be written");
}

#[tokio::test]
async fn connectors_with_expressions_are_named() {
    let cluster = TestCluster::new("hand-back-expressions").await;
    let store = cluster.store().await;
    for (name, class) in [("plain", "Filter"), ("scripted", "Expression")] {
        let settings = [("transforms", "a"), ("transforms.a.type", class)];
        let config: RawConfig = settings.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).into();
        let write = move |state: &_| Ok::<_, String>(config_writes::put_connector(state, name, config.clone(), None));
        store.put(write).await.unwrap();
    }

    let (messages, result) = cluster.hand_back().await;
    result.unwrap();

    let warnings: Vec<_> = messages.iter().filter(|message| message.starts_with("warning:")).collect();
    assert!(warnings.len() == 1 && warnings[0].contains("connector scripted will fail"), "{messages:?}");
    assert!(messages.last().unwrap().starts_with("checked:"), "{messages:?}");
}

#[tokio::test]
async fn crash_leftovers_are_cleaned_up_once() {
    let cluster = TestCluster::new("hand-back-crash").await;
    let store = cluster.store().await;
    let write = |state: &_| Ok::<_, String>(config_writes::put_connector(state, "a", config("0"), None));
    store.put(write).await.unwrap();
    store.put(|state| Ok::<_, String>(config_writes::put_tasks(state, "a", vec![config("t")]))).await.unwrap();
    let settings = clients::config_store(&cluster.config, None).unwrap();
    let id = settings.transactional_id;
    // Another process, with a different nonce, now responds at the worker's address.
    cluster.join("h:1", &live_worker_url(8).await, 7).await;
    let dying_writer =
        cluster.backend.transactional_writer(&settings.transactional_writer, &id, TIMEOUT).await.unwrap();
    dying_writer.begin().unwrap();
    let stop = config_writes::put_target_state(&store.snapshot(), "a", TargetState::Stopped);
    dying_writer.send(&stop.iter().map(|record| record.encode("configs")).collect::<Vec<_>>()).await.unwrap();
    // This record is hidden by the open transaction.
    let hidden_member =
        ConfigRecord::Member("h:2".into(), store.snapshot().member("h:1").map(|entry| entry.record.clone()));
    let plain_writer = cluster.backend.writer(&settings.transactional_writer, 1 << 20).unwrap();
    assert_eq!(plain_writer.send(&[hidden_member.encode("configs")]).unwrap(), 1);
    plain_writer.flush(TIMEOUT).await.unwrap();

    let (messages, result) = cluster.hand_back().await;
    result.unwrap();
    for part in
        ["its transaction was aborted", "worker h:1 had", "worker h:2 had", "commit-a, target-state-a", "1 task "]
    {
        assert!(messages.iter().any(|message| message.contains(part)), "{part}: {messages:?}");
    }
    store.log().read_to_end(TIMEOUT).await.unwrap();
    let state = store.snapshot();
    assert_eq!((state.members().len(), state.tasks("a").len()), (0, 1));
    assert_eq!(state.target_state("a"), TargetState::Started);
    let position = store.position();
    cluster.hand_back().await.1.unwrap();
    store.log().read_to_end(TIMEOUT).await.unwrap();
    assert_eq!(store.position(), position, "a second run should write nothing");

    // A worker died while waiting in the write lock queue, and its member record is already gone.
    store.append(&ConfigRecord::WriteLock("h:1".into(), true), TIMEOUT).await.unwrap();
    cluster.hand_back().await.1.unwrap();
    store.log().read_to_end(TIMEOUT).await.unwrap();
    assert!(!store.snapshot().has_write_lock_waiters());
}

#[tokio::test]
async fn drains_are_removed() {
    let cluster = TestCluster::new("hand-back-drains").await;
    let store = cluster.store().await;
    let placement = PlacementRecord { drains: ["a".to_owned()].into(), ..PlacementRecord::default() };
    store.append(&placement.into_record(), TIMEOUT).await.unwrap();

    cluster.hand_back().await.1.unwrap();

    store.log().read_to_end(TIMEOUT).await.unwrap();
    assert!(store.snapshot().placement().drains.is_empty());
}

#[tokio::test]
async fn live_workers_are_reported_and_nothing_is_changed() {
    let cluster = TestCluster::new("hand-back-living").await;
    let store = cluster.store().await;
    cluster.join("h:1", &live_worker_url(7).await, 7).await;
    cluster.join("h:2", &closed_port_url().await, 9).await;
    let error = cluster.hand_back().await.1.unwrap_err().to_string();
    assert!(error.contains("h:1 (http://127.0.0.1:") && !error.contains("h:2"), "{error}");
    let java = GroupDescription { state: "Stable".into(), protocol_type: "connect".into(), members: 2 };
    memory::hooks(cluster.name).set_group("workers", Some(java));
    let error = cluster.hand_back().await.1.unwrap_err().to_string();
    assert!(error.contains("group workers has 2 Java workers (state Stable)"), "{error}");
    store.log().read_to_end(TIMEOUT).await.unwrap();
    assert_eq!((store.position(), store.snapshot().members().len()), (2, 2));
}

/// The worker's address may be unreachable from here.
#[tokio::test]
async fn worker_responding_only_via_topic_counts_as_alive() {
    let cluster = TestCluster::new("hand-back-sign").await;
    let store = cluster.store().await;
    cluster.join("h:1", &closed_port_url().await, 7).await;
    let (_, _, mut updates) = store.subscribe();
    let worker = async {
        let checked_incarnation = |step: &ConfigStep| match step.liveness {
            Some(LivenessMessage::Probe(incarnation)) => Some(incarnation),
            _ => None,
        };
        let incarnation = loop {
            let update = updates.recv().await.unwrap();
            if let Some(incarnation) = update.steps.iter().find_map(checked_incarnation) {
                break incarnation;
            }
        };
        drop(updates);
        store.append(&LivenessMessage::Reply(incarnation).record(), TIMEOUT).await.unwrap();
    };
    let ((_, result), ()) = tokio::join!(cluster.hand_back(), worker);
    let error = result.unwrap_err().to_string();
    assert!(error.contains("still alive: h:1") && error.contains("SIGTERM"), "{error}");
    store.log().read_to_end(TIMEOUT).await.unwrap();
    assert_eq!(store.snapshot().members().len(), 1);
}

/// A worker may die while writing offsets in a transaction, as it does when altering them.
#[tokio::test]
async fn aborted_offsets_are_superseded() {
    let cluster = TestCluster::new("hand-back-offsets").await;
    cluster.make_topic(TopicPurpose::Offset, "offsets").await;
    let ConfigStoreSettings { log, transactional_writer, .. } = clients::config_store(&cluster.config, None).unwrap();
    let store = TopicOffsetStore::open(cluster.backend.clone(), "offsets", log.clone()).await.unwrap();
    let partition = |name: &str| -> SourcePartition { Arc::new(FieldMap::new().with("filename", name)) };
    let at = |position: i64| -> SourceOffset { Arc::new(FieldMap::new().with("position", position)) };
    store.write("a", &[(partition("f"), Some(at(5)))], TIMEOUT).await.unwrap();
    let dying_writer = cluster.backend.transactional_writer(&transactional_writer, "dying", TIMEOUT).await.unwrap();
    dying_writer.begin().unwrap();
    let aborted = store.records("a", &[(partition("f"), Some(at(9))), (partition("g"), Some(at(9)))]).unwrap();
    dying_writer.send(&aborted).await.unwrap();
    dying_writer.abort(TIMEOUT).await.unwrap();
    for expected_reports in [1, 0] {
        let (messages, result) = cluster.hand_back().await;
        result.unwrap();
        assert_eq!(
            messages.iter().filter(|message| message.contains("aborted offsets")).count(),
            expected_reports,
            "{messages:?}"
        );
    }
    let java_log_settings = LogSettings { isolation: Isolation::ReadUncommitted, ..log };
    let java_view = TopicOffsetStore::open(cluster.backend.clone(), "offsets", java_log_settings).await.unwrap();
    assert_eq!(java_view.all("a").await.unwrap(), [(partition("f"), at(5))]);
}

/// Brokers expire the offsets of a stopped sink, and Java workers have no other copy.
#[tokio::test]
async fn expired_group_offsets_are_restored() {
    let cluster = TestCluster::new("hand-back-positions").await;
    cluster.make_topic(TopicPurpose::Offset, "offsets").await;
    let topic = NewTopic { name: "t".into(), partitions: 2, replication_factor: 1, config: Default::default() };
    cluster.backend.admin().create_topic(&topic).await.unwrap();
    let write = |state: &_| {
        let named = RawConfig::from([("name".to_owned(), Some("a".to_owned()))]);
        Ok::<_, String>(config_writes::put_connector(state, "a", named, None))
    };
    cluster.store().await.put(write).await.unwrap();
    let (committed, group) = (cluster.backend.committed_offsets(), "connect-a");
    let at = |partition, offset: i64| (TopicPartition::new("t", partition), offset);
    committed.commit(group, &[at(0, 5), at(1, 7)]).await.unwrap();
    let log = clients::config_store(&cluster.config, None).unwrap().log;
    let store = TopicOffsetStore::open(cluster.backend.clone(), "offsets", log).await.unwrap();
    let clients = connect_storage::sink_positions::GroupClients::of(&cluster.backend);
    let sink = SinkOffsets { clients, store: &store, connector: "a", group };
    assert_eq!(sink.sync_backups(TIMEOUT).await.unwrap().len(), 2);
    committed.delete(group, &[at(0, 5).0]).await.unwrap();
    committed.commit(group, &[at(1, 8)]).await.unwrap();

    for expected_reports in [1, 0] {
        let (messages, result) = cluster.hand_back().await;
        result.unwrap();
        let matching = messages.iter().filter(|message| message.contains("group connect-a had lost"));
        assert_eq!(matching.count(), expected_reports, "{messages:?}");
        assert_eq!(committed.all(group).await.unwrap(), [at(0, 5), at(1, 8)]);
    }
}
