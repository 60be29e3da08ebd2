//! Upgrades a group from the previous release, one worker at a time, while its connectors are busy.

mod copy;
mod kinds;
mod records;

use std::process::{Command, Stdio};
use std::time::Duration;

use connect_node::plugins::VERSION;
use serde_json::{Value, json};

use self::copy::DatabaseCopy;
use self::records::RecordPipelines;
use crate::support::group::WorkerGroup;
use crate::support::process::{LONG_SHUTDOWN_TIMEOUTS, binary, holds_within, sleep_for};
use crate::support::{broker, java_plugins};

const WORKERS: usize = 3;

/// Unoptimized workers that share their cores with other tests need minutes for a backfill.
const TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Returns the path of the previous release's binary, and builds it first if it is not cached.
fn previous_release() -> String {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/.ci/previous-release");
    let output = Command::new(script).stderr(Stdio::inherit()).output().unwrap();
    assert!(output.status.success(), "cannot build the previous release");

    String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
}

async fn start_group(program: &str) -> WorkerGroup {
    let java = java_plugins::settings(&[&java_plugins::jars().probe]);
    let mut settings: Vec<(&str, &str)> = java.iter().map(|(name, value)| (*name, value.as_str())).collect();
    settings.extend(LONG_SHUTDOWN_TIMEOUTS);

    let bootstrap = broker().await.bootstrap();
    let settings = vec![settings; WORKERS];
    WorkerGroup::start_on(bootstrap, &settings, |_, worker| worker.set_program(&[program, "distributed"])).await
}

/// Waits for a condition. A failure shows the health of the connectors, and the log of each worker.
async fn wait_until(group: &WorkerGroup, what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let paced = async || {
        sleep_for(POLL_INTERVAL).await;
        condition().await
    };
    if holds_within(TIMEOUT, paced).await {
        return;
    }

    let status = crate::commands::run(group.workers[0].url(), &["status"]).await.stdout;
    let logs: Vec<String> = group.workers.iter().map(|worker| worker.log_tail()).collect();
    panic!("timed out waiting until {what}\n{status}\n{}", logs.join("\n"));
}

/// Waits until all workers have their share of the tasks, and `upgraded` of them have the current version.
async fn wait_for_members(group: &WorkerGroup, upgraded: usize) {
    let is_settled = async || {
        let reply = group.workers[0].get("/cluster").await;
        let members = reply.body.json()["members"].as_array().cloned().unwrap_or_default();

        let settled = members.iter().filter(|member| member["settled"] == true).count();
        let current = members.iter().filter(|member| member["version"] == VERSION).count();
        settled == WORKERS && current == upgraded
    };

    wait_until(group, &format!("the group is settled with {upgraded} upgraded workers"), is_settled).await;
}

/// Follows the steps of the upgrade guide.
async fn replace_worker(group: &mut WorkerGroup, index: usize) {
    let worker = &mut group.workers[index];
    let status = worker.terminate().await;
    assert!(status.success(), "{status}\n{}", worker.log_tail());

    worker.set_program(&[&binary(), "distributed"]);
    worker.start();
    worker.ready().await;

    wait_for_members(group, index + 1).await;
}

/// Moves all source tasks to one worker, and all sink tasks to another.
async fn move_tasks(group: &WorkerGroup, sources_to: usize, sinks_to: usize) {
    let via = &group.workers[0];
    let reply = via.call_ok("GET", "/connectors?expand=info").await;
    let connectors = reply.body.json().as_object().unwrap();

    let destination = |connector: &Value| {
        let index = if connector["info"]["type"] == "source" { sources_to } else { sinks_to };
        group.workers[index].id()
    };
    let to_move = |(name, connector)| json!({"connector": name, "task": 0, "to": destination(connector)});
    let moves: Vec<Value> = connectors.iter().map(to_move).collect();

    let reply = via.call("POST", "/cluster/moves", Some(&json!({ "moves": moves }))).await.unwrap();
    assert!(reply.status < 300, "{reply:?}");

    for (name, connector) in connectors {
        let expected = (destination(connector).to_owned(), "RUNNING".to_owned());
        let has_moved = async || group.placement(0).await.get(&format!("{name}/0")) == Some(&expected);

        wait_until(group, &format!("the task of {name} has moved"), has_moved).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: builds the previous release"]
async fn rolling_upgrade_keeps_every_record_and_row() {
    let previous = previous_release();
    let mut group = start_group(&previous).await;
    wait_for_members(&group, 0).await;

    let records = RecordPipelines::start(&group).await;
    let copy = DatabaseCopy::start(&group, &previous).await;
    records.wait_for_progress(&group).await;

    let wait_for_progress = async |group: &WorkerGroup| {
        records.wait_for_progress(group).await;
        copy.wait_for_progress(group).await;
    };

    // Beside older workers, a sink can be of another version than its source, and a task can return to an older worker.
    replace_worker(&mut group, 0).await;
    for (sources_to, sinks_to) in [(0, 1), (2, 0)] {
        move_tasks(&group, sources_to, sinks_to).await;
        wait_for_progress(&group).await;
    }

    copy.convert(&group).await;
    wait_for_progress(&group).await;

    for index in 1..WORKERS {
        replace_worker(&mut group, index).await;
        wait_for_progress(&group).await;
    }

    records.check(&group).await;
    copy.check(&group).await;
}
