//! Tests for REST responses while Kafka or another worker is unreachable.

use std::time::{Duration, Instant};

use crate::support::group::WorkerGroup;
use crate::support::node::Setup;

/// The time limit for a request that fails fast. It is well below the timeouts of the Kafka clients, with a margin for
/// a busy machine.
const FAIL_FAST_TIMEOUT: Duration = Duration::from_secs(15);

#[tokio::test]
async fn without_kafka_statuses_are_stale_and_other_requests_fail_quickly() {
    let setup = Setup::memory();
    let node = setup.start().await;
    node.create("a", &[("connector.class", "FileStreamSink"), ("file", "/dev/null"), ("topics", "t")]).await;
    node.wait_until_running("a", 1).await;
    setup.faults().set_down(true);
    node.until("the status is marked as stale", async || node.state("a", Some(0)).await["stale"].is_string()).await;
    let listed = node.get("/connectors?expand=status").await.body.json().clone();
    for unit in [&listed["a"]["status"]["connector"], &listed["a"]["status"]["tasks"][0]] {
        assert!(unit["state"] == "RUNNING" && unit["stale"].as_str().unwrap().contains("Kafka at"), "{unit}");
    }
    let requests =
        [("GET", "/offsets"), ("GET", "/savepoints"), ("PUT", "/pause"), ("POST", "/restart"), ("DELETE", "")];
    let calls = requests.map(async |(method, path)| node.call(method, &format!("/connectors/a{path}"), None).await);
    let started_at = Instant::now();
    for response in futures_util::future::join_all(calls).await {
        let error = response.body.json().to_string();
        assert!(
            response.status == 503 && error.contains("Kafka at") && error.contains("nothing was changed"),
            "{error}"
        );
    }
    assert!(started_at.elapsed() < FAIL_FAST_TIMEOUT, "{:?}", started_at.elapsed());
    setup.faults().set_down(false);
    node.until("the status is no longer stale", async || node.state("a", Some(0)).await.get("stale").is_none()).await;
    assert_eq!(node.get("/connectors/a/offsets").await.status, 200);
}

#[tokio::test]
async fn outdated_view_is_marked_and_does_not_report_connectors_as_missing() {
    let setup = Setup::memory();
    let node = setup.start().await;
    node.create("a", &[("connector.class", "FileStreamSink"), ("file", "/dev/null"), ("topics", "t")]).await;
    let view_age_ms = async |path: &str| {
        let reply = node.get(path).await;
        (reply.status, reply.view_age_ms)
    };
    assert_eq!(view_age_ms("/connectors/a/config").await, (200, None));

    setup.faults().set_down(true);
    let is_marked = async || matches!(view_age_ms("/connectors/a/config").await, (200, Some(1000..)));
    node.until("the configuration is marked as outdated", is_marked).await;

    let missing = node.get("/connectors/b").await;
    let error = missing.body.json().to_string();
    assert!(missing.status == 503 && error.contains("Kafka at") && error.contains("another worker"), "{error}");
    assert!(missing.view_age_ms.is_some());
    for path in ["/cluster", "/connector-plugins"] {
        assert_eq!(view_age_ms(path).await, (200, None), "{path}");
    }

    setup.faults().set_down(false);
    node.until("the view is current", async || view_age_ms("/connectors/b").await == (404, None)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statuses_from_a_silent_worker_are_stale() {
    // With different secrets the workers receive no gossip from each other, and both keep their tasks.
    let secrets = ["the secret of the first worker", "the secret of the second worker"];
    let group = WorkerGroup::start_with(&secrets.map(|secret| vec![("cluster.secret", secret)])).await;
    for name in ["a", "b"] {
        group.create_source(0, name).await;
    }
    let worker = &group.workers[0];
    let only_remote_statuses_are_stale = async || {
        let statuses = group.statuses(0).await;
        let (own, others): (Vec<_>, Vec<_>) = statuses.values().partition(|status| status["worker_id"] == worker.id());
        let is_silent =
            |status: &&serde_json::Value| status["stale"].as_str().is_some_and(|reason| reason.contains("silent"));
        own.iter().all(|status| status.get("stale").is_none()) && !others.is_empty() && others.iter().all(is_silent)
    };
    worker.eventually("only the other worker's statuses are stale", only_remote_statuses_are_stale).await;
}
