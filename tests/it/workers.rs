//! Tests that worker processes on a real broker share connectors, hand them over and take over from each other.

#[cfg(feature = "slow-tests")]
mod addresses;
#[cfg(feature = "slow-tests")]
mod placement;
#[cfg(feature = "slow-tests")]
mod upgrade;

use serde_json::json;

use crate::scenarios::client::call_with_retry;
use crate::support::group::{LineWriter, Placement, WorkerGroup, count_moved, id, wait_for_topic_lines};
use crate::support::process::LONG_SHUTDOWN_TIMEOUTS;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_worker_takes_its_share_and_leaving_worker_loses_nothing() {
    let mut group = WorkerGroup::start_with(&vec![LONG_SHUTDOWN_TIMEOUTS.to_vec(); 3]).await;
    // Wait until all workers have settled. Otherwise a unit could still be moving without the status showing it.
    group.wait_until_settled(0, 0, &[0, 1, 2]).await;
    let names: Vec<String> = (0..12).map(|number| format!("c{number}")).collect();
    for (index, name) in names.iter().enumerate() {
        group.create_source(index % 3, name).await;
    }
    let mut lines = LineWriter::start(names.iter().map(|name| group.file(name)).collect());
    let units = 2 * names.len();
    let before = group.wait_until_settled(0, units, &[0, 1, 2]).await;
    let loads = group.loads(&before);
    assert!(loads.iter().all(|load| (6..=9).contains(load)), "{loads:?}");

    let starts = before.keys().map(|unit| group.unit_start_count(unit)).collect::<Vec<_>>();
    assert!(!starts.contains(&0), "every unit should have logged its start:\n{}", group.start_log_lines());

    let fourth = group.add().await;
    let mut after_join = Placement::new();
    group.workers[fourth]
        .eventually("the fourth worker has its share", async || {
            after_join = group.wait_until_settled(fourth, units, &[0, 1, 2, 3]).await;
            group.loads(&after_join)[fourth] == 6
        })
        .await;
    assert_eq!(
        count_moved(&before, &after_join),
        6,
        "only the new worker's share of {loads:?} should move:\n{}",
        group.start_log_lines()
    );
    assert_eq!(group.start_count_on(fourth), 6, "each unit should arrive once:\n{}", group.start_log_lines());

    // A unit that moves may restart on its old worker first, which reclaims it if the new one is slow.
    for (unit, earlier_starts) in before.keys().zip(starts) {
        let has_moved = before[unit] != after_join[unit];
        let allowed = if has_moved { 1 + group.unit_reclaim_count(unit) } else { 0 };

        let starts = group.unit_start_count(unit) - earlier_starts;
        assert!(starts <= allowed, "{unit} started {starts} times instead of {allowed}:\n{}", group.start_log_lines());
    }

    let stopped_worker_units = group.loads(&after_join)[0];
    assert_eq!(group.workers[0].terminate().await.code(), Some(0), "{}", group.workers[0].log_tail());
    let after_leave = group.wait_until_settled(1, units, &[1, 2, 3]).await;
    assert_eq!(
        count_moved(&after_join, &after_leave),
        stopped_worker_units,
        "only the stopped worker's units should move"
    );
    let count = lines.stop().await;
    for name in &names {
        let found = wait_for_topic_lines(&group, 1, name, count).await;
        assert_eq!(found, (0..count).collect::<Vec<_>>(), "{name}: no line should be lost or duplicated");
    }
    for worker in &mut group.workers[1..] {
        assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn only_one_concurrent_create_of_same_name_succeeds() {
    let group = WorkerGroup::start(3).await;
    let config =
        json!({"connector.class": "FileStreamSource", "topic": "t", "file": group.file("x").display().to_string()});
    for round in 0..10 {
        let body = json!({"name": format!("same-{round}"), "config": config});
        let create = |worker: usize| call_with_retry(group.workers[worker].url(), "POST", "/connectors", Some(&body));
        let (one, two, three) = tokio::join!(create(0), create(1), create(2));
        let mut statuses: Vec<u16> = [one, two, three].map(|reply| reply.status).into();
        statuses.sort_unstable();
        assert_eq!(statuses, [201, 409, 409], "round {round}");
    }
    group.wait_until_settled(0, 20, &[0, 1, 2]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_worker_can_restart_pause_and_delete_remote_units() {
    let group = WorkerGroup::start(2).await;
    for number in 0..4 {
        group.create_source(0, &format!("c{number}")).await;
    }
    let placement = group.wait_until_settled(1, 8, &[0, 1]).await;
    let non_owner_of = |name: &str| {
        let (task_owner, _) = &placement[&format!("{name}/0")];
        if task_owner.as_str() == id(&group.workers[0]) { &group.workers[1] } else { &group.workers[0] }
    };
    let names: Vec<String> = (0..4).map(|number| format!("c{number}")).collect();
    for name in &names {
        let worker = non_owner_of(name);
        let starts = group.task_start_count(name, 0);
        let reply = worker.call("POST", &format!("/connectors/{name}/tasks/0/restart"), None).await.unwrap();
        assert_eq!(reply.status, 204, "{reply:?}");
        assert_eq!(
            group.task_start_count(name, 0) - starts,
            1,
            "the task should have restarted once by the time of the response"
        );
        let reply = call_with_retry(worker.url(), "PUT", &format!("/connectors/{name}/pause"), None).await;
        assert_eq!(reply.status, 202);
        worker.eventually("the connector is paused", async || worker.states(name).await == ["PAUSED", "PAUSED"]).await;
    }
    // Delete last, because deleting rebalances the remaining units and restarts some of them elsewhere.
    for name in &names {
        let worker = non_owner_of(name);
        let reply = call_with_retry(worker.url(), "DELETE", &format!("/connectors/{name}"), None).await;
        assert_eq!(reply.status, 204);
        let listed = worker.get("/connectors").await;
        assert!(
            !listed.body.json().as_array().unwrap().contains(&json!(name)),
            "the worker still lists the connector that it deleted: {listed:?}"
        );
    }
    for worker in &group.workers {
        // Each worker sees the other's deletions only after it has read them from the topic.
        let empty = async || *worker.get("/connectors?expand=status").await.body.json() == json!({});
        worker.eventually("no connectors remain", empty).await;
    }
}
