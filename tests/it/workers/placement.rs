//! Tests labels, drains and moves with worker processes.

use serde_json::Value;

use super::*;
use crate::failover::pairs::{PAIRS, PipelineGroup, UNITS, numbers};
use crate::support::process::Worker;

async fn send(worker: &Worker, method: &str, path: &str, body: Option<&Value>) -> (u16, Value) {
    let reply = call_with_retry(worker.url(), method, path, body).await;

    (reply.status, reply.body.json().clone())
}

/// Waits until the connector is stalled for a reason that contains this text.
async fn wait_until_stalled(worker: &Worker, connector: &str, text: &str) {
    let is_stalled = async || {
        let overview = worker.get("/overview").await;
        let mut rows = overview.body.json()["connectors"].as_array().into_iter().flatten();

        rows.any(|row| {
            row["name"] == connector && row["health"] == "stalled" && row["reason"].to_string().contains(text)
        })
    };

    worker.eventually(&format!("{connector} is stalled because of {text:?}"), is_stalled).await;
}

/// Waits until a unit, named as in [`Placement`], runs on a worker.
async fn wait_until_on(group: &WorkerGroup, unit: &str, worker: usize) {
    let expected = (id(&group.workers[worker]).to_owned(), "RUNNING".to_owned());
    let has_arrived = async || group.placement(worker).await.get(unit) == Some(&expected);

    group.workers[worker].eventually(&format!("{unit} runs on worker {worker}"), has_arrived).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn drain_loses_and_repeats_nothing_and_outlasts_restarts() {
    let name = ("worker.name", "first");
    let (mut pairs, before) = PipelineGroup::start(WorkerGroup::start_with(&[vec![name], vec![], vec![]]).await).await;
    let group = &pairs.group;
    assert!(group.loads(&before)[0] > 0, "{before:?}");

    let (status, drain) = send(&group.workers[1], "PUT", "/cluster/members/first/drain", None).await;
    assert_eq!((status, drain), (200, json!({"name": "first", "drained": true, "stranded": []})));

    let after = group.wait_until_settled(0, UNITS, &[1, 2]).await;
    assert_eq!(count_moved(&before, &after), group.loads(&before)[0], "only the drained worker's units should move");
    pairs.wait_for_progress(0, 0..PAIRS).await;

    // The whole cluster restarts. The drained worker comes back first, and at another address.
    let group = &mut pairs.group;
    for worker in &mut group.workers {
        assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
    }

    let mut replacement = group.workers[0].new_peer(&group.bootstrap, &[name]);
    replacement.start();
    replacement.ready().await;
    wait_until_stalled(&replacement, "source-0", "undo the drain of first").await;
    group.workers.push(replacement);

    // Workers that join at the same moment may claim the same task, which repeats its first records.
    group.workers[1].start();
    group.wait_until_settled(3, UNITS, &[1]).await;

    group.workers[2].start();
    group.wait_until_settled(3, UNITS, &[1, 2]).await;
    assert_eq!(group.start_count_on(3), 0);

    assert_eq!(send(&group.workers[3], "DELETE", "/cluster/members/first/drain", None).await.0, 200);
    let has_share = async || group.loads(&group.wait_until_settled(3, UNITS, &[1, 2, 3]).await)[3] == UNITS / 3;
    group.workers[3].eventually("the worker has its share again", has_share).await;

    let (count, outputs) = pairs.finish(3).await;
    let expected: Vec<usize> = (0..count).collect();
    for output in outputs {
        assert_eq!((&output.topic, &numbers(&output.file)), (&expected, &expected));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn connector_waits_for_a_worker_with_its_labels() {
    let mut group = WorkerGroup::start(1).await;
    let (file, topic) = (group.file("heavy"), group.topic_of("heavy"));
    std::fs::write(&file, "").unwrap();

    let file = file.display().to_string();
    let config = [
        ("connector.class", "FileStreamSource"),
        ("file", &file),
        ("topic", &topic),
        ("worker.selector", "pool=large"),
    ];
    group.workers[0].put_config("heavy", &config).await;

    wait_until_stalled(&group.workers[0], "heavy", "no worker has the labels pool=large").await;
    assert_eq!(group.workers[0].states("heavy").await, ["UNASSIGNED"]);

    let mut large = group.workers[0].new_peer(&group.bootstrap, &[("worker.labels", "pool=large,zone=a")]);
    large.start();
    group.workers.push(large);
    group.wait_until_settled(0, 2, &[1]).await;

    let drain = format!("/cluster/members/{}/drain", id(&group.workers[1]));
    let (status, error) = send(&group.workers[0], "PUT", &drain, None).await;
    assert!(status == 409 && error["message"].to_string().contains("can run heavy"), "{error}");

    group.workers[1].kill().await;
    wait_until_stalled(&group.workers[0], "heavy", "no worker has the labels pool=large").await;
    assert_eq!(group.start_count_on(0), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn connectors_of_a_team_run_only_on_its_workers() {
    let team = vec![
        ("access.team.shop.connectors", "shop-*"),
        ("access.team.shop.topics", "*"),
        ("access.team.shop.paths", "/"),
        ("access.team.shop.workers", "pool=shop"),
    ];
    let mut group = WorkerGroup::start_with(std::slice::from_ref(&team)).await;

    group.create_source(0, "shop-a").await;
    wait_until_stalled(&group.workers[0], "shop-a", "no worker of its team").await;

    let settings = [&team[..], &[("worker.labels", "pool=shop")]].concat();
    let mut own = group.workers[0].new_peer(&group.bootstrap, &settings);
    own.start();
    group.workers.push(own);
    group.wait_until_settled(0, 2, &[1]).await;

    let moves = json!({"moves": [{"connector": "shop-a", "task": 0, "to": id(&group.workers[0])}]});
    let (status, error) = send(&group.workers[0], "POST", "/cluster/moves", Some(&moves)).await;
    assert_eq!(status, 409, "{error}");

    let drain = format!("/cluster/members/{}/drain?force=true", id(&group.workers[1]));
    let (status, drained) = send(&group.workers[0], "PUT", &drain, None).await;
    assert_eq!((status, &drained["stranded"]), (200, &json!(["shop-a"])), "{drained}");

    wait_until_stalled(&group.workers[0], "shop-a", "undo the drain").await;
    assert_eq!(group.start_count_on(0), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn moved_tasks_stay_when_a_worker_joins_and_return_after_a_failover() {
    let mut group = WorkerGroup::start(2).await;
    let names = ["a", "b", "c"];
    for name in names {
        group.create_source(0, name).await;
    }
    group.wait_until_settled(0, 6, &[0, 1]).await;

    let moves = names.map(|name| json!({"connector": name, "task": 0, "to": id(&group.workers[1])}));
    let (status, pins) = send(&group.workers[0], "POST", "/cluster/moves", Some(&json!({"moves": moves}))).await;
    assert_eq!((status, pins), (200, json!({"changed": 3, "pins": 3})));

    let tasks = names.map(|name| format!("{name}/0"));
    for task in &tasks {
        wait_until_on(&group, task, 1).await;
    }

    group.add().await;
    let placement = group.wait_until_settled(2, 6, &[0, 1, 2]).await;
    assert!(tasks.iter().all(|task| placement[task].0 == id(&group.workers[1])), "{placement:?}");

    group.workers[1].kill().await;
    group.wait_until_settled(0, 6, &[0, 2]).await;

    group.workers[1].start();
    for task in &tasks {
        wait_until_on(&group, task, 1).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn pin_passes_to_the_replacement_of_its_worker() {
    let deployment = ("worker.deployment", "pods");
    let mut group = WorkerGroup::start_with(&[vec![deployment], vec![deployment]]).await;
    group.create_source(0, "a").await;
    group.wait_until_settled(0, 2, &[0, 1]).await;

    let moves = json!({"moves": [{"connector": "a", "task": 0, "to": id(&group.workers[1])}]});
    assert_eq!(send(&group.workers[0], "POST", "/cluster/moves", Some(&moves)).await.0, 200);

    group.workers[1].terminate().await;
    wait_until_on(&group, "a/0", 0).await;

    let mut replacement = group.workers[0].new_peer(&group.bootstrap, &[deployment]);
    replacement.start();
    replacement.ready().await;

    let has_pin = async || {
        let (_, placement) = send(&replacement, "GET", "/cluster/placement", None).await;

        placement["connectors"][0]["tasks"][0]["pinned_to"] == id(&replacement)
    };
    replacement.eventually("the pin has passed to the replacement", has_pin).await;

    group.workers.push(replacement);
    wait_until_on(&group, "a/0", 2).await;
}
