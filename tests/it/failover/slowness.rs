//! Tests that slow brokers and slow workers neither stop nor move tasks.

use std::time::{Duration, Instant};

use crate::support::broker::Broker;
use crate::support::group::{WorkerGroup, count_moved};
use crate::support::node::{Setup, let_time_pass};
use crate::support::process::Worker;
use crate::support::relay::Relay;

use super::pairs::{PAIRS, PipelineGroup, UNITS, busiest_worker};

/// Returns the status code and the message of `/health`.
async fn health(worker: &Worker) -> (u16, String) {
    let reply = worker.get("/health").await;

    (reply.status, reply.body.json()["message"].as_str().unwrap_or_default().to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn tasks_run_through_slow_brokers_without_any_status_record() {
    let relay = Relay::start().await;
    let broker = Broker::start_behind(&relay).await;
    let servers = format!("127.0.0.1:{}", relay.port());
    let settings = vec![vec![("bootstrap.servers", &*servers)]; 3];
    let (mut pairs, before) =
        PipelineGroup::start(WorkerGroup::start_on(broker.bootstrap(), &settings, |_, _| {}).await).await;

    let (topics, status_topic) =
        (Setup::on(broker.bootstrap()), pairs.group.workers[0].setting("status.storage.topic"));
    let (incarnations, statuses) = (pairs.group.incarnations(0).await, topics.count(&status_topic).await);

    // A round trip then takes longer than the fence timeout.
    relay.delay(Duration::from_millis(600));

    for worker in &pairs.group.workers {
        let is_extended = async || health(worker).await.1.contains("keeps its tasks running");
        worker.eventually("the worker runs on an extended lease", is_extended).await;
    }

    pairs.wait_for_progress(0, 0..PAIRS).await;
    relay.delay(Duration::ZERO);

    let after = pairs.group.wait_until_settled(0, UNITS, &[0, 1, 2]).await;
    assert_eq!(count_moved(&before, &after), 0);
    assert_eq!(pairs.group.incarnations(0).await, incarnations);
    assert_eq!(topics.count(&status_topic).await, statuses);
    pairs.finish(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn tasks_run_through_slow_brokers_while_another_worker_is_silent() {
    let relay = Relay::start().await;
    let broker = Broker::start_behind(&relay).await;
    let servers = format!("127.0.0.1:{}", relay.port());
    let settings = vec![vec![("bootstrap.servers", &*servers), ("session.timeout.ms", "120000")]; 2];
    let (pairs, _) = PipelineGroup::start(WorkerGroup::start_on(broker.bootstrap(), &settings, |_, _| {}).await).await;
    let survivor = &pairs.group.workers[0];

    pairs.group.workers[1].signal("STOP").await;
    relay.delay(Duration::from_millis(600));

    let is_extended = async || health(survivor).await.1.contains("keeps its tasks running");
    survivor.eventually("a notice extends the lease", is_extended).await;

    pairs.group.workers[1].signal("CONT").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn lone_worker_is_suspended_once_its_lease_extension_ends() {
    let relay = Relay::start().await;
    let broker = Broker::start_behind(&relay).await;
    let servers = format!("127.0.0.1:{}", relay.port());
    let settings = [vec![("bootstrap.servers", &*servers), ("worker.lease.extension.ms", "5000")]];
    let group = WorkerGroup::start_on(broker.bootstrap(), &settings, |_, _| {}).await;
    let worker = &group.workers[0];

    relay.cut();
    let cut_at = Instant::now();
    worker.eventually("the worker is suspended", async || health(worker).await.0 == 503).await;

    let elapsed = cut_at.elapsed();
    assert!((Duration::from_secs(3)..Duration::from_secs(20)).contains(&elapsed), "{elapsed:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn frozen_worker_keeps_its_tasks_for_the_session_timeout() {
    let group = WorkerGroup::start_with(&vec![vec![("session.timeout.ms", "15000")]; 3]).await;
    let (pairs, before) = PipelineGroup::start(group).await;
    let victim = busiest_worker(&pairs.group, &before);
    let (worker, observer) = (&pairs.group.workers[victim], pairs.group.others(&[victim])[0]);
    let (incarnations, starts) = (pairs.group.incarnations(observer).await, pairs.group.start_count());

    worker.signal("STOP").await;
    let_time_pass(Duration::from_secs(4)).await;
    worker.signal("CONT").await;

    pairs.wait_for_progress(observer, 0..PAIRS).await;
    assert_eq!(pairs.group.incarnations(observer).await, incarnations);
    assert_eq!(pairs.group.start_count(), starts);

    worker.signal("STOP").await;
    let frozen_at = Instant::now();
    let is_evicted = async || pairs.group.incarnations(observer).await[victim].is_none();
    pairs.group.workers[observer].eventually("the frozen worker is evicted", is_evicted).await;

    assert!(frozen_at.elapsed() >= Duration::from_secs(15), "{:?}", frozen_at.elapsed());
    worker.signal("CONT").await;
}
