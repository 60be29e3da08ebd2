//! Tests that each setting in docs/reference/worker-config.md affects a running worker, in distributed and standalone
//! mode. `table.rs` maps each setting to its test. The config crate's unit tests check that each setting is parsed into
//! the right field.

mod modes;
mod page;
mod table;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use connect_backend::{
    Backend, BackendError, ClientSettings, CommittedOffsets, Isolation, ReadBatch, RecordReader, RecordWriter,
    StartOffset, TopicAdmin, TopicPartition, TransactionalWriter,
};
use connect_node::plugins::{Plugin, Registry};
use tokio::net::UdpSocket;
use tokio::time::timeout;

use crate::support::faulty::{self, BLOCKING_SOURCE, SOURCE};
use crate::support::log;
use crate::support::node::{Setup, TestNode, WAIT_TIMEOUT, until};
use crate::support::process::free_port;
use crate::support::unique;

/// Returns the key, value and first header of the first record in a single-partition topic.
async fn first_record(setup: &Setup, topic: &str) -> [String; 3] {
    let backend = setup.backend();
    let mut reader = backend.reader(&ClientSettings::new(), Isolation::ReadCommitted).unwrap();
    reader.assign(&[(TopicPartition::new(topic, 0), StartOffset::Beginning)]).unwrap();
    let (mut batch, deadline) = (ReadBatch::default(), Instant::now() + WAIT_TIMEOUT);
    while batch.records.is_empty() {
        assert!(Instant::now() < deadline, "{topic} has no record");
        reader.read(&mut batch, 1, Duration::from_millis(100)).await.unwrap();
    }
    let record = &batch.records[0];
    let parts = [&record.key, &record.value, &record.headers[0].1];
    parts.map(|part| String::from_utf8_lossy(part.as_deref().unwrap_or_default()).into_owned())
}

/// Covers `key.converter.plugin.version` and the related settings. The converter has two versions, and only the newer
/// one writes JSON.
#[tokio::test]
async fn worker_converters_use_configured_version() {
    const CONVERTER_CLASS: &str = "com.example.OwnConverter";
    let versions = [("1", "StringConverter"), ("2", "JsonConverter")];
    let plugins = versions.map(|(version, class)| {
        let registry = Registry::built_in();
        Plugin { class: CONVERTER_CLASS, version, ..*registry.find_converter(class).unwrap() }
    });
    let mut setup = Setup::memory();
    for converter in ["key.converter", "value.converter", "header.converter"] {
        setup = setup.with(converter, CONVERTER_CLASS).with(&format!("{converter}.plugin.version"), "1");
    }
    let node = setup.launch_with(Registry::built_in().with(faulty::plugins()).with(plugins));
    node.ready().await;
    let topic = unique("versions");
    let source = [("connector.class", SOURCE), ("topic", &*topic), ("source.total", "1"), ("source.header", "yes")];
    let key = [
        ("transforms", "key"),
        ("transforms.key.type", "org.apache.kafka.connect.transforms.ValueToKey"),
        ("transforms.key.fields", "seq"),
    ];
    node.create(&topic, &[&source[..], &key].concat()).await;
    node.until("the record is written", async || !setup.values(&topic).await.is_empty()).await;
    assert_eq!(first_record(&setup, &topic).await, ["{seq=0}", "{task=0, seq=0}", "0"]);
    node.stop().await;
}

/// A backend that records the `client.id` of each client.
struct ClientIdRecorder {
    inner: Arc<dyn Backend>,
    client_ids: Arc<Mutex<BTreeSet<String>>>,
}

impl ClientIdRecorder {
    fn record_client_id(&self, settings: &ClientSettings) {
        self.client_ids.lock().unwrap().extend(settings.get("client.id").cloned());
    }
}

#[async_trait]
impl Backend for ClientIdRecorder {
    fn writer(&self, settings: &ClientSettings, max_bytes: usize) -> Result<Arc<dyn RecordWriter>, BackendError> {
        self.record_client_id(settings);
        self.inner.writer(settings, max_bytes)
    }

    async fn transactional_writer(
        &self,
        settings: &ClientSettings,
        transactional_id: &str,
        timeout: Duration,
    ) -> Result<Arc<dyn TransactionalWriter>, BackendError> {
        self.record_client_id(settings);
        self.inner.transactional_writer(settings, transactional_id, timeout).await
    }

    fn reader(&self, settings: &ClientSettings, isolation: Isolation) -> Result<Box<dyn RecordReader>, BackendError> {
        self.record_client_id(settings);
        self.inner.reader(settings, isolation)
    }

    fn committed_offsets(&self) -> Arc<dyn CommittedOffsets> {
        self.inner.committed_offsets()
    }

    fn admin(&self) -> Arc<dyn TopicAdmin> {
        self.inner.admin()
    }
}

/// Gossip runs only if the bootstrap address is a Kafka address. This worker has such an address, but an injected
/// in-memory backend.
#[tokio::test]
async fn client_id_and_gossip_addresses_are_applied() {
    let seed = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let (seed_address, listener) = (seed.local_addr().unwrap(), SocketAddr::from(([127, 0, 0, 1], free_port())));
    let setup = Setup::on(&seed_address.to_string())
        .with("client.id", "of-worker")
        .with("cluster.listener", listener)
        .with("cluster.seeds", seed_address)
        .with("cluster.secret", "a secret unique to this worker");
    let client_ids = Arc::default();
    let recorder = ClientIdRecorder { inner: Setup::memory().backend(), client_ids: Arc::clone(&client_ids) };
    let node = setup.launch_on(Arc::new(recorder));
    node.ready().await;
    let expected = format!("{}-of-worker-internal", setup.get("group.id"));
    assert!(client_ids.lock().unwrap().contains(&expected), "{client_ids:?}");
    let received =
        timeout(WAIT_TIMEOUT, seed.recv_from(&mut [0])).await.expect("the seed receives gossip from the worker");
    assert_eq!(received.unwrap().1, listener);
    node.stop().await;
}

#[tokio::test]
async fn flush_and_callback_timeouts_are_applied() {
    /// An acknowledgement delay that is longer than the flush timeout.
    const ACK_DELAY: Duration = Duration::from_millis(250);
    let setup = Setup::memory().with("offset.flush.timeout.ms", 123).with("task.callback.timeout.ms", 987);
    let node = setup.start().await;
    let (writing_source, hanging_source) = (unique("writes"), unique("hangs"));
    let source = [("connector.class", SOURCE), ("source.rate", "200")];
    node.create(&writing_source, &[&source[..], &[("topic", &*writing_source)]].concat()).await;
    node.wait_until_running(&writing_source, 1).await;
    setup.faults().delay_acks(ACK_DELAY);
    let has_timed_out =
        async || log::has_line_with(&[&writing_source, "failed to write offsets", "took longer than 123 ms"]);
    node.until("a flush times out", has_timed_out).await;
    setup.faults().delay_acks(Duration::ZERO);
    let fault = [("topic", &*hanging_source), ("fault.phase", "poll"), ("fault.kind", "block")];
    node.create(&hanging_source, &[&source[..], &fault].concat()).await;
    let failed = node.wait_for_state(&hanging_source, Some(0), "FAILED").await;
    assert!(failed["trace"].to_string().contains("did not return within 987 ms"), "{failed}");
    node.stop().await;
}

/// Starts shutting down a worker whose only task blocks in `stop`. Returns the worker and the connector name.
async fn start_blocked_shutdown(graceful_ms: u64) -> (TestNode, String) {
    let node = Setup::memory().with("task.shutdown.graceful.timeout.ms", graceful_ms).start().await;
    let name = unique("does-not-stop");
    let fault = [("fault.phase", "stop"), ("fault.kind", "block")];
    let source = [("connector.class", BLOCKING_SOURCE), ("topic", &*name), ("source.rate", "10")];
    node.create(&name, &[&source[..], &fault].concat()).await;
    node.wait_until_running(&name, 1).await;
    node.request_shutdown();
    until("the task's stop method is called", async || faulty::calls(&name, "stop") == 1).await;
    (node, name)
}

#[tokio::test]
async fn graceful_shutdown_timeout_is_applied() {
    let (long_timeout_node, awaited) = start_blocked_shutdown(600_000).await;
    let (short_timeout_node, abandoned) = start_blocked_shutdown(100).await;
    short_timeout_node.stop().await;
    assert!(long_timeout_node.is_running(), "the worker with the longer timeout must still be waiting");
    faulty::release(&awaited);
    faulty::release(&abandoned);
    long_timeout_node.stop().await;
}

#[tokio::test]
async fn worker_with_mismatched_fence_timeout_exits() {
    let setup = Setup::memory();
    let node = setup.start().await;
    let other = setup.clone().with("worker.fence.timeout.ms", 2000).launch();
    until("the second worker exits", async || !other.is_running()).await;
    let reason = other.try_stop().await.1.unwrap_err();
    assert!(reason.contains("worker.fence.timeout.ms=1000, but this worker has 2000"), "{reason}");
    node.stop().await;
}
