//! Stops one of three brokers, which admin clients have cached as their controller or coordinator.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use connect_backend::{Backend, ClientSettings, NewTopic, TopicPartition};
use futures_util::future::join_all;

use super::Flow;
use crate::support::broker::{BrokerOptions, Cluster};
use crate::support::process::{Worker, holds_within};

/// How long the loss of a broker may delay anything.
const DELAY_MAX: Duration = Duration::from_secs(30);
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// After a crash, partitions have no leader for long enough to stall a task. Its status must recover within this time.
const RECOVERY_TIME: Duration = Duration::from_secs(10);

/// The controller that a client of this process has last cached.
static CACHED_CONTROLLER: AtomicU32 = AtomicU32::new(0);

/// Reads [`CACHED_CONTROLLER`] from librdkafka's debug log.
struct ControllerLog;

impl Write for ControllerLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let line = String::from_utf8_lossy(bytes);

        if line.contains("ControllerId update") {
            let id = line.split_whitespace().last().and_then(|id| id.parse().ok());
            CACHED_CONTROLLER.store(id.unwrap_or(0), Ordering::SeqCst);
        }

        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns a backend whose only bootstrap server and cached controller is broker 1.
async fn relying_on_first_broker(cluster: &Cluster) -> Arc<dyn Backend> {
    let first = cluster.bootstrap().split(',').next().unwrap();
    let backend = connect_backend::open(first, &ClientSettings::from([("debug".into(), "broker".into())])).unwrap();

    // Each new connection fetches metadata, which names a random broker. This request uses all of them.
    backend.admin().list_consumer_groups().await.unwrap();
    while CACHED_CONTROLLER.load(Ordering::SeqCst) != 1 {
        backend.admin().cluster_id().await.unwrap();
    }

    backend
}

fn replicated(name: &str) -> NewTopic {
    NewTopic { name: name.into(), partitions: 3, replication_factor: 3, config: BTreeMap::new() }
}

/// The brokers have Kafka's default session timeout, for which the metadata still lists one that has crashed.
async fn start_cluster() -> Cluster {
    let properties = vec!["broker.session.timeout.ms=9000".to_owned()];

    Cluster::start_three_nodes_with(BrokerOptions { properties, ..BrokerOptions::default() }).await
}

async fn create_topic(flow: &Flow) {
    flow.source.backend().admin().create_topic(&replicated(&flow.topic)).await.unwrap();
    flow.source.count(&flow.topic).await;
}

async fn wait_for_new_leaders(cluster: &Cluster, stopped: u32) {
    let have_moved = async || {
        let partitions = cluster.partitions().await;
        !partitions.is_empty() && partitions.iter().all(|it| it.leader.is_some_and(|leader| leader != stopped))
    };

    assert!(holds_within(2 * DELAY_MAX, have_moved).await, "some partitions have no leader");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn admin_requests_succeed_without_their_cached_controller() {
    tracing_subscriber::fmt().with_max_level(tracing::Level::DEBUG).with_writer(|| ControllerLog).init();
    let cluster = start_cluster().await;

    // These groups cover all partitions of the offsets topic, so broker 1 coordinates some of them.
    let groups = ["a", "b", "c", "d", "e"];
    let partition = TopicPartition::new("kept", 0);
    let first = cluster.bootstrap().split(',').next().unwrap();
    let [writer, reader] = [(); 2].map(|()| connect_backend::open(first, &ClientSettings::new()).unwrap());
    for name in ["kept", "deleted"] {
        writer.admin().create_topic(&replicated(name)).await.unwrap();
    }
    for group in groups {
        let offsets = [(partition.clone(), 1)];
        assert!(
            holds_within(DELAY_MAX, async || writer.committed_offsets().commit(group, &offsets).await.is_ok()).await
        );
        reader.committed_offsets().all(group).await.unwrap();
    }
    cluster.wait_until_in_sync().await;

    // Each request has its own client, because any one of them would update the controller for the others.
    let mut admins = Vec::new();
    for _ in 0..10 {
        admins.push(relying_on_first_broker(&cluster).await.admin());
    }

    cluster.stop(1);
    wait_for_new_leaders(&cluster, 1).await;
    let started_at = Instant::now();

    admins[0].cluster_id().await.unwrap();
    admins[1].create_topic(&replicated("new")).await.unwrap();
    admins[2].describe_topic("kept").await.unwrap().unwrap();
    admins[3].topic_settings(&["kept".into()]).await.unwrap();
    admins[4].set_topic_setting("kept", "retention.ms", "86400000").await.unwrap();
    admins[5].add_partitions("kept", 4).await.unwrap();
    admins[6].delete_topic("deleted").await.unwrap();

    let move_group = async |group| {
        assert_eq!(reader.committed_offsets().all(group).await.unwrap(), [(partition.clone(), 1)]);
        writer.committed_offsets().commit(group, &[(partition.clone(), 2)]).await.unwrap();
    };
    join_all(groups.map(move_group)).await;

    assert_eq!(admins[7].list_consumer_groups().await.unwrap(), groups);
    assert_eq!(admins[8].group_activity().await.unwrap().len(), groups.len());
    assert!(admins[9].describe_group("a").await.unwrap().is_some());
    assert!(started_at.elapsed() < DELAY_MAX, "{:?}", started_at.elapsed());
}

/// Returns the health of a connector that is stalled or has failed.
async fn find_stalled(worker: &Worker, connectors: &[String]) -> Option<String> {
    for connector in connectors {
        let health = worker.get(&format!("/connectors/{connector}/health")).await.body.json().to_string();
        if health.contains(":\"stalled\"") || health.contains(":\"failed\"") {
            return Some(health);
        }
    }

    None
}

/// One cluster is the source, the target and the worker's own. The controller of each of the worker's admin clients is
/// random, so there are enough connectors that some of them have the stopped broker.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn connectors_do_not_stall_and_new_topics_are_copied() {
    let cluster = start_cluster().await;
    let mut flow = Flow::new(cluster.bootstrap(), cluster.bootstrap(), 3).await;
    flow.source.backend().admin().delete_topic(&flow.topic).await.unwrap();
    flow.topic = "orders-0".into();
    create_topic(&flow).await;
    flow.write(0..30).await;

    let factors = ["config", "offset", "status"].map(|kind| format!("{kind}.storage.replication.factor"));
    let worker = flow.start_worker(&factors.each_ref().map(|setting| (setting.as_str(), "3"))).await;
    let interval = REFRESH_INTERVAL.as_secs().to_string();
    let settings = [
        ("topics", "orders-.*"),
        ("tasks.max", "1"),
        ("refresh.topics.interval.seconds", &interval),
        ("replication.factor", "3"),
        ("offset-syncs.topic.replication.factor", "3"),
        ("heartbeats.topic.replication.factor", "3"),
        ("checkpoints.topic.replication.factor", "3"),
    ];

    let mut connectors = Vec::new();
    for (number, kind) in ["Source", "Checkpoint"].into_iter().chain(["Heartbeat"; 8]).enumerate() {
        let name = format!("{kind}-{number}");
        let class = format!("Mirror{kind}Connector");

        worker.put_config(&name, &[&flow.config(&class)[..], &settings].concat()).await;
        connectors.push(name);
    }
    flow.wait_for_copies(&worker, 0..30).await;

    for (broker, stop) in [(1, Cluster::shut_down as fn(&Cluster, u32)), (2, Cluster::stop)] {
        cluster.wait_until_in_sync().await;
        worker.eventually("nothing is stalled", async || find_stalled(&worker, &connectors).await.is_none()).await;

        stop(&cluster, broker);
        wait_for_new_leaders(&cluster, broker).await;

        let recovered_at = Instant::now() + RECOVERY_TIME;
        let observed_until = Instant::now() + DELAY_MAX;
        while Instant::now() < observed_until {
            let stalled = find_stalled(&worker, &connectors).await.filter(|_| Instant::now() >= recovered_at);
            assert_eq!(stalled, None, "broker {broker}\n{}", worker.log_tail());

            tokio::time::sleep(Duration::from_millis(500)).await;
        }

        flow.topic = format!("orders-{broker}");
        create_topic(&flow).await;
        let created_at = Instant::now();
        flow.write(0..30).await;
        flow.wait_for_copies(&worker, 0..30).await;
        assert!(created_at.elapsed() < REFRESH_INTERVAL + DELAY_MAX, "{:?}", created_at.elapsed());

        flow.commit("readers", 4).await;
        flow.wait_for_translation(&worker, "readers", 4..5).await;

        cluster.restart(broker);
    }
}
