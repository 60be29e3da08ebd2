//! Tests for the persistent connections to other workers. They use real sockets and fake workers that close connections
//! on purpose.

use tokio::sync::mpsc;
use tokio::time::timeout;

use super::*;
use crate::peers::probe::test_worker::{ALWAYS_RESPOND, AfterResponses, Script, TestWorker, WAIT_TIMEOUT, identity};

const NONCE: Nonce = Nonce(99);

/// Limits under which nothing times out and each worker is suspected at most once.
const LIMITS: Limits = Limits {
    connections_max: CONNECTIONS_MAX,
    probe_timeout: WAIT_TIMEOUT,
    hedge_delay: WAIT_TIMEOUT,
    suspicion_interval: Duration::from_secs(3600),
};

impl ProbeOutcome {
    fn is_expected_worker(&self) -> bool {
        matches!(self, ProbeOutcome::Expected(_))
    }
}

fn peers(limits: Limits) -> (PeerConnections, mpsc::UnboundedReceiver<Nonce>) {
    let (suspect, suspected) = mpsc::unbounded_channel();
    (
        PeerConnections::with_limits(limits, TlsClient::default(), move |nonce| {
            suspect.send(nonce).expect("the receiver is open")
        }),
        suspected,
    )
}

async fn worker(script: Script) -> TestWorker {
    TestWorker::start(identity(NONCE.0, ""), script).await
}

/// Drops the pool and returns all suspicions that it reported.
async fn drain_suspicions(peers: PeerConnections, mut suspected: mpsc::UnboundedReceiver<Nonce>) -> Vec<Nonce> {
    drop(peers);
    let mut found = Vec::new();
    while let Some(nonce) = timeout(WAIT_TIMEOUT, suspected.recv()).await.expect("the suspicion callback is dropped") {
        found.push(nonce);
    }
    found
}

#[tokio::test]
async fn one_connection_serves_all_probes() {
    let (peers, suspected) = peers(LIMITS);
    let worker = worker(ALWAYS_RESPOND).await;
    for _ in 0..5 {
        assert!(peers.probe(worker.url.clone(), NONCE).await.is_expected_worker());
    }
    assert_eq!((worker.accepted(), worker.responses_sent()), (1, 5));
    assert_eq!(drain_suspicions(peers, suspected).await, []);
}

#[tokio::test]
async fn dead_process_is_suspected_immediately_and_fails_next_probe() {
    let (peers, mut suspected) = peers(LIMITS);
    let worker = worker(ALWAYS_RESPOND).await;
    let url = worker.url.clone();
    assert!(peers.probe(url.clone(), NONCE).await.is_expected_worker());
    drop(worker);
    let nonce = timeout(WAIT_TIMEOUT, suspected.recv()).await.expect("the worker is suspected without a probe");
    assert_eq!(nonce, Some(NONCE));
    assert_eq!(peers.probe(url, NONCE).await, ProbeOutcome::Refused);
    assert_eq!(drain_suspicions(peers, suspected).await, []);
}

#[tokio::test]
async fn probe_reconnects_if_connection_breaks() {
    let (peers, suspected) = peers(LIMITS);
    let worker = worker(
        |connection| if connection == 0 { (1, AfterResponses::CloseOnRequest) } else { ALWAYS_RESPOND(connection) },
    )
    .await;
    assert!(peers.probe(worker.url.clone(), NONCE).await.is_expected_worker());
    assert!(peers.probe(worker.url.clone(), NONCE).await.is_expected_worker(), "the probe uses a new connection");
    assert!(peers.probe(worker.url.clone(), NONCE).await.is_expected_worker(), "the new connection is reused");
    assert_eq!((worker.accepted(), worker.responses_sent()), (2, 3));
    assert_eq!(drain_suspicions(peers, suspected).await, []);
}

#[tokio::test]
async fn probe_reconnects_if_connection_is_silent() {
    let (peers, suspected) = peers(Limits { hedge_delay: Duration::from_millis(1), ..LIMITS });
    let mut worker =
        worker(|connection| if connection == 0 { (1, AfterResponses::StaySilent) } else { ALWAYS_RESPOND(connection) })
            .await;
    assert!(peers.probe(worker.url.clone(), NONCE).await.is_expected_worker());
    assert!(peers.probe(worker.url.clone(), NONCE).await.is_expected_worker(), "the probe uses a new connection");
    assert_eq!(worker.next_closed_index().await, 0, "the silent connection is closed");
    assert_eq!(drain_suspicions(peers, suspected).await, []);
}

#[tokio::test]
async fn probe_of_silent_worker_times_out() {
    let (peers, suspected) = peers(Limits { probe_timeout: Duration::from_millis(500), ..LIMITS });
    let mut worker = worker(|_| (0, AfterResponses::StaySilent)).await;
    assert_eq!(peers.probe(worker.url.clone(), NONCE).await, ProbeOutcome::NoWorker);
    assert_eq!(worker.next_closed_index().await, 0);
    assert_eq!(drain_suspicions(peers, suspected).await, []);
}

#[tokio::test]
async fn other_incarnation_at_same_address_is_detected() {
    let (peers, suspected) = peers(LIMITS);
    let mut worker = worker(ALWAYS_RESPOND).await;
    let found = peers.probe(worker.url.clone(), Nonce(98)).await;
    assert!(matches!(&found, ProbeOutcome::OtherWorker(other) if other.worker_id == "x:1"), "{found:?}");
    assert_eq!(worker.next_closed_index().await, 0, "the connection is not kept");
    assert_eq!(drain_suspicions(peers, suspected).await, []);
}

#[tokio::test]
async fn suspicions_are_rate_limited() {
    let (peers, mut suspected) = peers(LIMITS);
    let worker = worker(|_| (1, AfterResponses::Close)).await;
    assert!(peers.probe(worker.url.clone(), NONCE).await.is_expected_worker());
    assert_eq!(timeout(WAIT_TIMEOUT, suspected.recv()).await.expect("the worker is suspected"), Some(NONCE));
    for _ in 0..20 {
        assert!(peers.probe(worker.url.clone(), NONCE).await.is_expected_worker());
    }
    assert_eq!(drain_suspicions(peers, suspected).await, []);
}

#[tokio::test]
async fn least_recently_used_connection_is_closed_at_limit() {
    let (peers, suspected) = peers(Limits { connections_max: 2, ..LIMITS });
    let mut workers = Vec::new();
    for nonce in 0..3 {
        let worker = TestWorker::start(identity(nonce, ""), ALWAYS_RESPOND).await;
        assert!(peers.probe(worker.url.clone(), Nonce(nonce)).await.is_expected_worker());
        workers.push(worker);
    }
    assert_eq!(workers[0].next_closed_index().await, 0);
    for (nonce, worker) in (1..).zip(&workers[1..]) {
        assert!(peers.probe(worker.url.clone(), Nonce(nonce)).await.is_expected_worker());
        assert_eq!(worker.accepted(), 1, "the other connections are kept");
    }
    assert_eq!(drain_suspicions(peers, suspected).await, []);
}

#[tokio::test]
async fn connections_close_when_pool_is_dropped() {
    let (peers, suspected) = peers(LIMITS);
    let mut worker = worker(ALWAYS_RESPOND).await;
    assert!(peers.probe(worker.url.clone(), NONCE).await.is_expected_worker());
    let outliving_probe = peers.probe(worker.url.clone(), NONCE);
    assert_eq!(drain_suspicions(peers, suspected).await, []);
    assert_eq!(worker.next_closed_index().await, 0);
    assert!(outliving_probe.await.is_expected_worker(), "a probe can outlive the pool, and then keeps no connection");
    assert_eq!(worker.next_closed_index().await, 1);
}
