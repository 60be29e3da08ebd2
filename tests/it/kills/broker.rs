//! Tests that a running worker reports broker outages and recovers from them.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use super::oracle::LINE_BYTES;
use super::transfer::{SINK, SOURCE, Transfer};
use crate::support::broker::Broker;
use crate::support::process::{Worker, free_port, sleep_for};

/// Lines written before the outage. `MORE_LINES` are added during it, in case all earlier lines have already been
/// transferred.
const LINES: usize = 100_000;
const MORE_LINES: usize = 1_000;
/// Minimum duration of a short outage.
const SHORT_OUTAGE: Duration = Duration::from_secs(3);
/// The duration of an outage that exceeds the worker's longest request timeout (30 s). The broker's startup adds to it,
/// and the sum must stay below the 60 s after which a worker starts over without committing.
const LONG_OUTAGE: Duration = Duration::from_secs(31);
/// The maximum size of a produce request (the producer's `message.max.bytes`). A request whose response was lost may be
/// stored twice, so this limits the duplicates.
const IN_FLIGHT_BYTES: usize = 1 << 20;
/// Maximum REST response time regardless of Kafka's state. Shorter than the worker's Kafka request timeouts, but longer
/// than typical scheduling delays on a busy machine.
const REST_RESPONSE_LIMIT: Duration = Duration::from_secs(4);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn recovers_from_broker_restart() {
    restart_broker(SHORT_OUTAGE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn recovers_from_outage_longer_than_request_timeout() {
    restart_broker(LONG_OUTAGE).await;
}

async fn restart_broker(outage: Duration) {
    let broker = Broker::start().await;
    let started_at = Instant::now();
    let mut transfer = Transfer::new(broker.bootstrap()).await;
    transfer.append_up_to(LINES);
    transfer.wait_for_output_bytes(LINES / 4 * LINE_BYTES).await;
    tokio::task::block_in_place(|| broker.stop());
    let stopped_at = Instant::now();
    transfer.append_up_to(LINES + MORE_LINES);
    transfer
        .worker
        .eventually("/health reports that Kafka is unreachable", async || {
            let requested_at = Instant::now();
            let reply = transfer.worker.get("/health").await;
            assert!(requested_at.elapsed() < REST_RESPONSE_LIMIT, "{:?}", requested_at.elapsed());
            let message = reply.body.json()["message"].as_str().unwrap_or_default().to_owned();
            reply.status == 503 && message.contains(broker.bootstrap())
        })
        .await;
    let detected_in = stopped_at.elapsed();
    let requested_at = Instant::now();
    assert_eq!(
        transfer.worker.states(SINK).await,
        ["RUNNING", "RUNNING"],
        "the last known states should be reported during the outage"
    );
    assert!(requested_at.elapsed() < REST_RESPONSE_LIMIT, "{:?}", requested_at.elapsed());
    sleep_for(outage.saturating_sub(stopped_at.elapsed())).await;
    let written = transfer.written();
    broker.restart().await;
    let restarted_at = Instant::now();
    transfer.worker.ready().await;
    let healthy_in = restarted_at.elapsed();
    transfer.wait_for_output_bytes(written + 1).await;
    let resumed_in = restarted_at.elapsed();
    transfer.wait_until_committed().await;
    for connector in [SOURCE, SINK] {
        assert_eq!(transfer.worker.states(connector).await, ["RUNNING", "RUNNING"]);
    }
    let status = transfer.worker.terminate().await;
    assert_eq!(status.code(), Some(0), "{}", transfer.worker.log_tail());
    let snapshot = transfer.snapshot().await;
    // The worker never crashed, so duplicates can only result from a request whose response was lost.
    let (in_topic, in_file) = transfer.check_with_max_duplicates(IN_FLIGHT_BYTES / LINE_BYTES);
    assert_eq!(in_file, 0);
    println!(
        "broker down for {outage:?}: {LINES} lines, {:.1} s; detected after {detected_in:?}; once the broker was back, \
         healthy after {healthy_in:?} and transferring after {resumed_in:?}; {in_topic} duplicates in the topic; \
         {snapshot:?}",
        started_at.elapsed().as_secs_f64()
    );
}

/// Sends requests for the duration of `SHORT_OUTAGE` and checks that each promptly returns 503 with the broker address.
async fn assert_reports_unreachable_broker(worker: &Worker, bootstrap: &str) {
    let listening = async || worker.call("GET", "/health", None).await.is_ok();
    worker.eventually("the REST server is listening", listening).await;
    let since = Instant::now();
    while since.elapsed() < SHORT_OUTAGE {
        for path in ["/connectors", "/health", "/"] {
            let requested_at = Instant::now();
            let reply = worker.get(path).await;
            let text = reply.body.json()["message"].as_str().unwrap_or_default().to_owned();
            assert_eq!(reply.status, 503, "{path}: {text}");
            assert!(text.contains(bootstrap), "{path}: {text}");
            assert!(requested_at.elapsed() < REST_RESPONSE_LIMIT, "{path}: {:?}", requested_at.elapsed());
        }
        sleep_for(Duration::from_millis(fastrand::u64(10..200))).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn worker_waits_for_broker_at_startup() {
    let broker = Broker::start().await;
    tokio::task::block_in_place(|| broker.stop());
    let mut worker = Worker::new(broker.bootstrap(), &[]);
    worker.start();
    assert_reports_unreachable_broker(&worker, broker.bootstrap()).await;
    broker.restart().await;
    let restarted_at = Instant::now();
    worker.ready().await;
    println!(
        "late broker start: the worker was ready {:?} after the broker accepted connections",
        restarted_at.elapsed()
    );
    assert_eq!(worker.get("/connectors").await.status, 200);
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn worker_with_wrong_broker_address_reports_it_and_can_be_stopped() {
    let unresponsive_listener = TcpListener::bind(("127.0.0.1", free_port())).unwrap();
    for bootstrap in [format!("127.0.0.1:{}", free_port()), unresponsive_listener.local_addr().unwrap().to_string()] {
        let mut worker = Worker::new(&bootstrap, &[]);
        worker.start();
        assert_reports_unreachable_broker(&worker, &bootstrap).await;
        let requested_at = Instant::now();
        assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
        println!("a worker waiting for a broker exited {:?} after SIGTERM", requested_at.elapsed());
    }
}
