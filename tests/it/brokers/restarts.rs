//! Tests that a rolling restart of three brokers under continuous load fails no task and loses no data.

use std::time::Instant;

use connect_test_size::{rounds, subset};

use super::pipeline::{BackgroundLoad, FilePipeline};
use super::{FAST_COMMITS, check_never_failed, wait_for_progress};
use crate::support::broker::{Cluster, NODES};
use crate::support::group::WorkerGroup;

/// Number of broker restarts, as (default run, full run). A full run restarts each broker once.
const RESTARTS: (usize, usize) = (1, NODES.len());
/// Number of pipelines in the default run. A full run has three.
const QUICK_PIPELINES: usize = 1;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn rolling_broker_restart_fails_no_task_and_loses_no_data() {
    let cluster = Cluster::start_three_nodes().await;
    let replicas = ["config", "offset", "status"].map(|topic| format!("{topic}.storage.replication.factor"));
    let settings: Vec<(&str, &str)> = replicas.iter().map(|name| (&**name, "3")).chain([FAST_COMMITS]).collect();
    let group = WorkerGroup::start_on(cluster.bootstrap(), &vec![settings; 3], |_, _| {}).await;
    let mut pipelines = Vec::new();
    for (worker, name) in group.workers.iter().zip(subset(["one", "two", "three"], QUICK_PIPELINES)) {
        pipelines.push(FilePipeline::start(cluster.bootstrap(), worker, name).await);
    }
    let load = BackgroundLoad::start(pipelines.clone());
    let mut snapshots = vec![Vec::new(); pipelines.len()];
    for restart in 0..rounds(RESTARTS) {
        let (round, index) = (restart / NODES.len(), restart % NODES.len());
        let id = NODES[index];
        // Wait for in-sync replicas first, as an operator would.
        cluster.wait_until_in_sync().await;
        for (pipeline, snapshots) in pipelines.iter().zip(&mut snapshots) {
            snapshots.push(pipeline.snapshot(&group.workers[0]).await);
        }
        // A round restarts each broker once: one is killed, and the other two shut down gracefully. The default run
        // ends before the first kill. Larger test sizes add rounds, which kill a different broker each.
        let is_killed = (round + index) % NODES.len() == 1;
        let stopped_at = Instant::now();
        if is_killed {
            cluster.stop(id);
        } else {
            cluster.shut_down(id);
        }
        wait_for_progress(&group, &pipelines).await;
        println!(
            "round {round}: broker {id} down (killed: {is_killed}), pipelines resumed after {:?}",
            stopped_at.elapsed()
        );
        cluster.restart(id);
    }
    wait_for_progress(&group, &pipelines).await;
    load.stop().await;
    for (pipeline, snapshots) in pipelines.iter().zip(&snapshots) {
        pipeline.wait_for_lines(&group.workers[0], pipeline.written()).await;
        let (in_topic, in_file) = pipeline.check(snapshots).await;
        let (lines, source) = (pipeline.written(), pipeline.source());
        println!("{source}: {lines} lines, none lost; {in_topic} duplicates in the topic, {in_file} in the file");
    }
    check_never_failed(&group).await;
}
