//! Tests that a worker that wakes up after another has taken its task adds no duplicates and replaces no file.

use std::fs;
use std::time::{Duration, Instant};

use connect_failpoints::Failpoint;
use futures_util::{StreamExt, stream};

use super::archive::{Archive, WORKER_SETTINGS, new_worker};
use super::crashes::{commit_steps, is_claim};
use super::destination::{Destination, Storage, test_on_stores};
use crate::support::broker;
use crate::support::process::{Worker, sleep_for};

/// The duration of the freeze at an arbitrary moment. The others last until a successor has written files.
const LONG_FREEZE: Duration = Duration::from_secs(20);
/// How often the owner passes a failpoint before it freezes there. The first pass may be part of its recovery.
const PASSES: usize = 2;
/// The number of cases that run at once. Each of them mostly waits.
const CONCURRENCY: usize = 3;

fn is_frozen(worker: &Worker) -> bool {
    let stat = fs::read_to_string(format!("/proc/{}/stat", worker.pid())).unwrap();
    stat.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with('T'))
}

/// Freezes the owner of a task at a failpoint, or at an arbitrary moment.
async fn freeze_at(storage: Storage, failpoint: Option<Failpoint>) {
    let archive = Archive::new(Destination::confluent(storage), 1).await;
    let mut owner = new_worker().await;
    if let Some(failpoint) = failpoint {
        let passes = if is_claim(failpoint) { 0 } else { PASSES };
        owner.environment = vec![("FAILPOINTS", format!("{}={passes}*off->1*return(freeze)", failpoint.name()))];
    }
    let mut successor = owner.new_peer(broker().await.bootstrap(), &WORKER_SETTINGS);
    owner.start();
    owner.ready().await;
    let scenario = async {
        let freezes = async {
            if failpoint.is_none() {
                archive.wait_for_progress(&owner).await;
                owner.signal("STOP").await;
            }
            owner.eventually("the owner is frozen", async || is_frozen(&owner)).await;
        };
        // The owner may freeze before it has sent its response.
        let configures = async {
            archive.configure_by_clock(&owner, 1).await;
            std::future::pending().await
        };
        tokio::select! {
            () = freezes => {}
            () = configures => {}
        }
        let frozen_at = Instant::now();
        successor.start();
        archive.wait_for_progress(&successor).await;
        if failpoint.is_none() {
            sleep_for(LONG_FREEZE.saturating_sub(frozen_at.elapsed())).await;
        }
        owner.signal("CONT").await;
        owner.ready().await;
        // Two rounds of files give the former owner time to finish whatever it had begun.
        archive.wait_for_progress(&successor).await;
        archive.wait_for_progress(&successor).await;
        archive.finish(&successor).await;
    };
    archive.watch(scenario).await;
    println!("passed with a freeze at {}", failpoint.map_or("an arbitrary moment", Failpoint::name));
}

test_on_stores!(frozen_owner_is_fenced: local, seaweedfs, moto, hdfs, azurite);

async fn frozen_owner_is_fenced(storage: Storage) {
    // After these steps, the owner has nothing left to do that another step does not cover.
    let is_redundant = |failpoint: &Failpoint| matches!(failpoint, Failpoint::SinkFlushed | Failpoint::SinkCommitted);
    let steps = commit_steps().into_iter().filter(|failpoint| !is_redundant(failpoint));
    let cases = stream::iter([None].into_iter().chain(steps.map(Some)));
    cases.for_each_concurrent(CONCURRENCY, |failpoint| freeze_at(storage.clone(), failpoint)).await;
}
