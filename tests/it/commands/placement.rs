//! Tests the CPU load that workers report, and `rebalance`, `drain`, `undrain` and `workers` on a group of workers.

use std::collections::BTreeSet;

use connect_rest_model::{ConnectorHealth, Overview};
use serde_json::json;

use super::{run, start_with_sources};
use crate::support::group::{Placement, WorkerGroup, count_moved, id};

const BUSY: [&str; 3] = ["busy-0", "busy-1", "busy-2"];
const IDLE_COUNT: usize = 20;

/// Generates records as fast as it can. They are then dropped, so that the broker is not what limits it.
const BUSY_SOURCE: [(&str, &str); 6] = [
    ("connector.class", "DatagenSource"),
    ("template", "orders"),
    ("topic", "unused"),
    ("rate", "0"),
    ("transforms", "drop"),
    ("transforms.drop.type", "org.apache.kafka.connect.transforms.Filter"),
];

fn busy_workers(placement: &Placement) -> BTreeSet<&str> {
    BUSY.iter().map(|name| &*placement[&format!("{name}/0")].0).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_connector_that_works_has_a_cpu_load() {
    let node = start_with_sources(&["idle"]).await;
    node.create("busy", &BUSY_SOURCE).await;

    let shows_load = async || {
        let overview: Overview = serde_json::from_value(node.get("/overview").await.body.json().clone()).unwrap();
        let [busy, idle] = [0, 1].map(|row| overview.connectors[row].cpu_cores);
        let dominates = busy.zip(idle).is_some_and(|(busy, idle)| busy > 0.01 && busy > 10.0 * idle);

        dominates && overview.workers[0].cpu_cores > Some(0.0)
    };
    node.until("the overview shows the load", shows_load).await;

    let task_shows_load = async || {
        let health = node.get("/connectors/busy/health").await.body.json().clone();
        let health: ConnectorHealth = serde_json::from_value(health).unwrap();
        health.tasks[0].cpu_cores > health.connector.cpu_cores
    };
    node.until("the task has the load", task_shows_load).await;

    run(&node.url, &["ls", "--sort", "cpu"]).await.expect(0, &["CPU  RECORDS/S", "%"]);
    run(&node.url, &["workers"]).await.expect(0, &["joined", "CPU", "%"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn one_rebalance_leaves_one_busy_connector_on_each_worker() {
    let mut group = WorkerGroup::start(1).await;
    for number in 0..IDLE_COUNT {
        group.create_source(0, &format!("idle-{number}")).await;
    }
    for name in BUSY {
        group.workers[0].put_config(name, &BUSY_SOURCE).await;
    }
    let units = 2 * (IDLE_COUNT + BUSY.len());
    group.wait_until_settled(0, units, &[0]).await;

    group.add().await;
    group.add().await;
    let url = group.workers[1].url();

    // The hashes decide how the new workers find the busy tasks, so the second round starts from the worst case.
    for is_crowded in [false, true] {
        if is_crowded {
            let moves = BUSY.map(|name| json!({"connector": name, "task": 0, "to": id(&group.workers[0])}));
            let body = json!({"moves": moves});
            assert_eq!(group.workers[0].call("POST", "/cluster/moves", Some(&body)).await.unwrap().status, 200);

            let are_together = async || busy_workers(&group.placement(1).await) == [id(&group.workers[0])].into();
            group.workers[1].eventually("the busy tasks share a worker", are_together).await;
        }
        let before = group.wait_until_settled(1, units, &group.all()).await;

        let report = run(url, &["rebalance", "--yes", "--json"]).await.expect(0, &[]).json();

        let after = group.placement(1).await;
        assert_eq!(busy_workers(&after).len(), 3, "{report:#}");
        assert_eq!(count_moved(&before, &after), 3 - busy_workers(&before).len(), "{report:#}");
        run(url, &["rebalance"]).await.expect(0, &["Nothing to move"]);
    }

    run(url, &["rebalance", "--unpin", "--yes"]).await.expect(0, &["Unpinned 3 tasks."]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn drain_and_undrain_return_when_the_tasks_have_moved() {
    let named = vec![("worker.name", "second"), ("worker.labels", "zone=b")];
    let group = WorkerGroup::start_with(&[Vec::new(), named]).await;
    for number in 0..4 {
        group.create_source(0, &format!("lines-{number}")).await;
    }
    group.wait_until_settled(0, 8, &group.all()).await;
    let (url, first) = (group.workers[0].url(), id(&group.workers[0]));

    run(url, &["drain", "third"]).await.expect(1, &["third"]);
    run(url, &["drain", "second"]).await.expect(0, &["Drained second."]);
    assert!(group.placement(0).await.values().all(|(worker, _)| worker == first));
    run(url, &["workers"]).await.expect(0, &["second  drained      0", "zone=b"]);
    run(url, &["drain", first]).await.expect(1, &["--force"]);

    let report = run(url, &["undrain", "second", "--json"]).await.expect(0, &[]).json();
    assert!(report["done"] == true && report["worker"]["tasks"].as_u64() > Some(0), "{report:#}");
}
