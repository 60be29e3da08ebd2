//! Tests for workers on brokers without transactions, which write to the config topic under a lease. `acl.rs` covers a
//! missing ACL.

use std::collections::BTreeSet;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use connect_backend::{
    Backend, BackendError, ClientSettings, CommittedOffsets, Isolation, NewTopic, RecordReader, RecordWriter,
    TopicAdmin, TransactionalWriter,
};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::failover::pairs::{PAIRS, PipelineGroup, UNITS, check_single_writer, numbers, sink, source};
use crate::kills::oracle::{TopicTail, backend};
use crate::scenarios::client::call;
use crate::support::broker::{Broker, BrokerOptions};
use crate::support::group::WorkerGroup;
use crate::support::java_worker::{SwitchableWorker, WorkerKind};
use crate::support::node::{Setup, TestNode, WAIT_TIMEOUT, settings};
use crate::support::process::{Worker, sleep_for};
use crate::support::unique;

const REPLICATION_FACTOR: &str = "transaction.state.log.replication.factor";
/// The connector that all clients patch.
const SHARED: &str = "shared";

/// A backend that does not implement transactions.
pub struct WithoutTransactions(pub Arc<dyn Backend>);

#[async_trait]
impl Backend for WithoutTransactions {
    fn writer(&self, settings: &ClientSettings, max_bytes: usize) -> Result<Arc<dyn RecordWriter>, BackendError> {
        self.0.writer(settings, max_bytes)
    }

    async fn transactional_writer(
        &self,
        _: &ClientSettings,
        _: &str,
        _: Duration,
    ) -> Result<Arc<dyn TransactionalWriter>, BackendError> {
        Err(BackendError::TransactionsUnsupported("InitProducerId is not offered".into()))
    }

    fn reader(&self, settings: &ClientSettings, isolation: Isolation) -> Result<Box<dyn RecordReader>, BackendError> {
        self.0.reader(settings, isolation)
    }

    fn committed_offsets(&self) -> Arc<dyn CommittedOffsets> {
        self.0.committed_offsets()
    }

    fn admin(&self) -> Arc<dyn TopicAdmin> {
        self.0.admin()
    }
}

async fn start_node(setup: &Setup) -> TestNode {
    let node = setup.launch_on(Arc::new(WithoutTransactions(setup.backend())));
    node.ready().await;
    let reports_cause = async || node.get("/health").await.body.json().to_string().contains("without transactions");
    node.until("/health reports the missing transactions", reports_cause).await;
    node
}

#[tokio::test]
async fn single_worker_manages_connectors_and_rejects_exactly_once() {
    let (setup, directory, topic) = (Setup::memory(), tempfile::tempdir().unwrap(), unique("lines"));
    let file = directory.path().join("input").display().to_string();
    fs::write(&file, "one\n").unwrap();
    let source = [("connector.class", "FileStreamSource"), ("file", &*file), ("topic", &*topic)];
    let node = start_node(&setup).await;
    node.create("lines", &source).await;
    node.until("the line is written", async || setup.values(&topic).await.len() == 1).await;
    node.change_state("lines", "stop").await;
    node.wait_for_state("lines", None, "STOPPED").await;
    let reset = node.call("DELETE", "/connectors/lines/offsets", None).await;
    assert_eq!(reset.status, 200, "{reset:?}");
    node.change_state("lines", "resume").await;
    node.until("the line is written again", async || setup.values(&topic).await.len() == 2).await;
    node.stop().await;

    let setup = setup.with("exactly.once.source.support", "enabled");
    let node = start_node(&setup).await;
    let failed = node.wait_for_state("lines", Some(0), "FAILED").await;
    let rejected = node.put_config("other", &source).await;
    assert_eq!(rejected.status, 400, "{rejected:?}");
    for message in [&failed, rejected.body.json()].map(Value::to_string) {
        assert!(
            message.contains("exactly-once sources need transactions, but the brokers do not support"),
            "{message}"
        );
    }
    node.delete("lines").await;
    node.create("copy", &[("connector.class", "FileStreamSink"), ("file", "/dev/null"), ("topics", &topic)]).await;
    node.wait_until_running("copy", 1).await;
    node.stop().await;
}

/// Starts a single broker that cannot create the transaction state log, as with Kafka's default settings.
pub async fn start_broker() -> Broker {
    let properties = vec![format!("{REPLICATION_FACTOR}=3")];
    Broker::start_with(BrokerOptions { properties, ..BrokerOptions::default() }).await
}

async fn send(url: &str, method: &str, path: &str, body: Value) -> Option<u16> {
    let headers = [("Content-Type".to_owned(), "application/json".to_owned())];
    call(url, method, path, &headers, Some(body.to_string())).await.ok().map(|reply| reply.status)
}

/// Creates a connector that does not run, and returns the response status.
async fn create_stopped(url: &str, name: &str) -> Option<u16> {
    let config = settings(&[("connector.class", "FileStreamSink"), ("file", "/dev/null"), ("topics", "unused")]);
    send(url, "POST", "/connectors", json!({"name": name, "config": config, "initial_state": "STOPPED"})).await
}

/// The changes that a client saw succeed.
#[derive(Default)]
struct Acknowledged {
    connectors: Vec<String>,
    /// The settings added to [`SHARED`].
    settings: Vec<String>,
}

/// Until `stop` is set or the worker dies, adds settings to one connector and races the other clients to create more.
async fn run_client(url: String, client: usize, stop: Arc<AtomicBool>) -> Acknowledged {
    let mut acknowledged = Acknowledged::default();
    for round in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let (name, setting) = (format!("raced-{round}"), format!("mark.{client}.{round}"));
        let Some(created) = create_stopped(&url, &name).await else { break };
        acknowledged.connectors.extend((created == 201).then_some(name));
        let patched = send(&url, "PATCH", &format!("/connectors/{SHARED}/config"), json!({&setting: "x"})).await;
        acknowledged.settings.extend((patched == Some(200)).then_some(setting));
        sleep_for(Duration::from_millis(10)).await;
    }
    acknowledged
}

/// Follows the write leases in the config topic.
struct LeaseTail {
    tail: TopicTail,
    /// The key and the worker of each lease that has not ended, in log order.
    open: Vec<(Vec<u8>, String)>,
    requests: usize,
}

impl LeaseTail {
    /// Returns the worker that holds the lease now.
    async fn holder(&mut self) -> Option<String> {
        let LeaseTail { tail, open, requests } = self;
        tail.read(|record| {
            let key = record.key.as_deref().unwrap_or_default();
            match record.headers.iter().find(|(name, _)| name == "write-lease") {
                Some((_, worker)) => {
                    open.push((key.to_vec(), String::from_utf8_lossy(worker.as_ref().unwrap()).into_owned()));
                    *requests += 1;
                }
                None => open.retain(|(open_key, _)| open_key != key),
            }
        })
        .await;
        open.first().map(|(_, worker)| worker.clone())
    }

    async fn wait_for_more_leases(&mut self, observer: &Worker, count: usize) {
        self.holder().await;
        let target = self.requests + count;
        let is_reached = async || {
            self.holder().await;
            self.requests >= target
        };
        observer.eventually("more write leases are used", is_reached).await;
    }

    /// Kills a worker while it holds the lease, and returns its index.
    async fn kill_holder(&mut self, group: &mut WorkerGroup) -> usize {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            assert!(Instant::now() < deadline, "no worker was caught holding the lease");
            let holder = self.holder().await;
            let Some(index) = group.workers.iter().position(|worker| Some(worker.id()) == holder.as_deref()) else {
                continue;
            };
            group.workers[index].signal("STOP").await;
            if self.holder().await == holder {
                group.workers[index].kill().await;
                return index;
            }
            group.workers[index].signal("CONT").await;
        }
    }
}

async fn assert_changes_are_kept(worker: &Worker, clients: &[Acknowledged]) {
    let created: Vec<_> = clients.iter().flat_map(|client| &client.connectors).collect();
    assert_eq!(created.iter().collect::<BTreeSet<_>>().len(), created.len(), "a name was created twice");
    let has_all_changes = async || {
        let (names, config) =
            (worker.get("/connectors").await, worker.get(&format!("/connectors/{SHARED}/config")).await);
        let names = names.body.json().as_array().cloned().unwrap_or_default();
        created.iter().all(|name| names.contains(&json!(name)))
            && clients.iter().flat_map(|client| &client.settings).all(|setting| config.body.json()[setting] == "x")
    };
    worker.eventually("the worker has every acknowledged change", has_all_changes).await;
}

/// Waits until the pipelines' connectors and tasks run on workers other than `victim`.
async fn wait_for_failover(group: &WorkerGroup, observer: usize, victim: usize) {
    let has_failed_over = async || {
        let placement = group.placement(observer).await;
        let survivors =
            placement.values().filter(|(worker, state)| state == "RUNNING" && worker != group.workers[victim].id());
        survivors.count() == UNITS
    };
    group.workers[observer].eventually("the victim's units have moved", has_failed_over).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts a broker and three workers"]
async fn killing_the_writer_loses_no_acknowledged_change_and_runs_no_task_twice() {
    let broker = start_broker().await;
    let settings = vec![vec![("offset.flush.interval.ms", "200")]; 3];
    let (mut pairs, _) =
        PipelineGroup::start(WorkerGroup::start_on(broker.bootstrap(), &settings, |_, _| {}).await).await;
    let first = &pairs.group.workers[0];
    assert_eq!(create_stopped(first.url(), SHARED).await, Some(201));
    let tail = TopicTail::new(&backend(broker.bootstrap()), &first.setting("config.storage.topic"), 1);
    let (mut leases, stop) = (LeaseTail { tail, open: Vec::new(), requests: 0 }, Arc::new(AtomicBool::new(false)));
    let mut clients = JoinSet::new();
    for (client, worker) in pairs.group.workers.iter().cycle().take(6).enumerate() {
        clients.spawn(run_client(worker.url().to_owned(), client, stop.clone()));
    }
    leases.wait_for_more_leases(first, 50).await;

    let victim = leases.kill_holder(&mut pairs.group).await;
    let (killed_at, failover_line) = (Instant::now(), pairs.lines.lines_started());
    let observer = pairs.group.others(&[victim])[0];
    wait_for_failover(&pairs.group, observer, victim).await;
    let failover_time = killed_at.elapsed();
    leases.wait_for_more_leases(&pairs.group.workers[observer], 50).await;
    stop.store(true, Ordering::Relaxed);
    let clients = clients.join_all().await;
    let count: usize = clients.iter().map(|client| client.connectors.len() + client.settings.len()).sum();
    println!("{count} acknowledged changes under {} leases; failover took {failover_time:?}", leases.requests);
    assert!(count >= 50, "only {count} changes were acknowledged");

    pairs.wait_for_progress(observer, 0..PAIRS).await;
    let (_, written) = pairs.finish(observer).await;
    for (pair, written) in written.iter().enumerate() {
        check_single_writer(&source(pair), &written.topic, failover_line);
        check_single_writer(&sink(pair), &numbers(&written.file), failover_line);
    }
    // The victim also has to find every change when it rejoins, and the group has to survive a broker crash.
    pairs.group.workers[victim].start();
    broker.restart().await;
    for (index, worker) in pairs.group.workers.iter().enumerate() {
        worker.ready().await;
        let name = format!("after-restart-{index}");
        let is_created = async || matches!(create_stopped(worker.url(), &name).await, Some(201 | 409));
        worker.eventually("the worker can write again", is_created).await;
        assert_changes_are_kept(worker, &clients).await;
        assert!(!worker.log().contains("after its write lease had ended"), "{}", worker.log_tail());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts a broker and a Java worker"]
async fn cause_is_reported_once_and_java_takes_over_after_a_crash() {
    let broker = start_broker().await;
    let mut cluster = SwitchableWorker::new(broker.bootstrap(), &[]);
    cluster.start(WorkerKind::ConnectNode).await;
    let (worker, topic, started_at) = (&cluster.worker, unique("lines"), Instant::now());
    let file = worker.directory().join("input").display().to_string();
    fs::write(&file, "").unwrap();
    let new_topic = NewTopic { name: topic.clone(), partitions: 1, replication_factor: 1, config: Default::default() };
    backend(broker.bootstrap()).admin().create_topic(&new_topic).await.unwrap();
    let config = settings(&[("connector.class", "FileStreamSource"), ("file", &file), ("topic", &topic)]);
    assert_eq!(send(worker.url(), "PUT", "/connectors/lines/config", config).await, Some(201), "{}", worker.log_tail());
    println!("the first connector was created after {:?}", started_at.elapsed());
    worker.eventually("the task runs", async || worker.states("lines").await == ["RUNNING"; 2]).await;
    assert!(worker.get("/health").await.body.json()["message"].as_str().unwrap().contains(REPLICATION_FACTOR));
    assert_eq!(
        worker.log().lines().filter(|line| line.contains(REPLICATION_FACTOR)).count(),
        1,
        "{}",
        worker.log_tail()
    );

    cluster.worker.kill().await;
    let output = cluster.hand_back().await;
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    cluster.start(WorkerKind::Java).await;
    fs::write(&file, "one\n").unwrap();
    let (mut tail, mut lines) = (TopicTail::new(&backend(broker.bootstrap()), &topic, 1), 0);
    let has_line = async || {
        tail.read(|_| lines += 1).await;
        lines == 1
    };
    cluster.worker.eventually("Java copies the line", has_line).await;
    assert_eq!(create_stopped(cluster.worker.url(), "from-java").await, Some(201));
}

/// Forwards a connection to the broker, but removes InitProducerId from the API versions in the first response.
async fn forward_without_producer_ids(mut client: TcpStream, broker_port: u16) -> std::io::Result<()> {
    const INIT_PRODUCER_ID: [u8; 2] = 22_i16.to_be_bytes();
    /// In version 3 of the response, the API list follows the correlation ID, the error code and the list's length.
    const LIST_START: usize = 7;
    const ENTRY_BYTES: usize = 7;
    let mut broker = TcpStream::connect(("127.0.0.1", broker_port)).await?;
    client.set_nodelay(true).and(broker.set_nodelay(true))?;
    let read_message = async |stream: &mut TcpStream| {
        let mut message = vec![0; stream.read_u32().await? as usize];
        stream.read_exact(&mut message).await.map(|_| message)
    };
    let framed = |message: &[u8]| [&(message.len() as u32).to_be_bytes(), message].concat();
    broker.write_all(&framed(&read_message(&mut client).await?)).await?;
    let mut response = read_message(&mut broker).await?;
    let index = response[LIST_START..].chunks(ENTRY_BYTES).position(|entry| entry.starts_with(&INIT_PRODUCER_ID));
    let start = LIST_START + index.expect("the broker should offer InitProducerId") * ENTRY_BYTES;
    response.drain(start..start + ENTRY_BYTES);
    response[LIST_START - 1] -= 1;
    client.write_all(&framed(&response)).await?;
    tokio::io::copy_bidirectional(&mut client, &mut broker).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts a broker"]
async fn worker_copies_lines_and_commits_offsets_without_idempotent_producers() {
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = proxy.local_addr().unwrap();
    let (listeners, advertised) = (vec![("PROXIED", "PLAINTEXT")], vec![("PROXIED", address.port())]);
    let broker = Broker::start_with(BrokerOptions { listeners, advertised, ..BrokerOptions::default() }).await;
    let broker_port = broker.listener_port("PROXIED");
    tokio::spawn(async move {
        while let Ok((client, _)) = proxy.accept().await {
            tokio::spawn(forward_without_producer_ids(client, broker_port));
        }
    });
    // The offsets are committed only at shutdown, which is then the first write to the offset topic.
    let mut worker = Worker::new(&address.to_string(), &[("offset.flush.interval.ms", "3600000")]);
    worker.start();
    worker.ready().await;
    let [input, output] = ["input", "output"].map(|name| worker.directory().join(name).display().to_string());
    let (topic, lines) = (unique("lines"), (0..5000).map(|number| format!("{number}\n")).collect::<String>());
    fs::write(&input, &lines).unwrap();
    worker.put_config("in", &[("connector.class", "FileStreamSource"), ("file", &input), ("topic", &topic)]).await;
    worker.put_config("out", &[("connector.class", "FileStreamSink"), ("file", &output), ("topics", &topic)]).await;
    let is_copied = async || fs::read_to_string(&output).is_ok_and(|copy| copy == lines);
    worker.eventually("each line is copied once, in order", is_copied).await;
    let health = worker.get("/health").await.body.json().to_string();
    assert!(health.contains("the brokers do not support transactions"), "{health}");
    assert!(worker.terminate().await.success(), "{}", worker.log_tail());
    assert!(worker.log().contains("falling back to one batch at a time"), "{}", worker.log_tail());

    worker.start();
    worker.ready().await;
    let offsets = worker.call_ok("GET", "/connectors/in/offsets").await;
    assert_eq!(offsets.body.json()["offsets"][0]["offset"]["position"], lines.len(), "{offsets:?}");
}
