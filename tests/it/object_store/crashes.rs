//! Tests that kills cause no lost or duplicate records, no partial files and no abandoned uploads.

use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use connect_failpoints::Failpoint;

use super::archive::{Archive, WORKER_SETTINGS, start_worker};
use super::destination::{Destination, Storage, test_on_stores};
use crate::kills::transfer::random;
use crate::support::group::WorkerGroup;
use crate::support::process::{WAIT_TIMEOUT, sleep_for};

const PARTITIONS: usize = 2;
/// How often a worker passes a failpoint before it is killed there. With 0 it dies while it recovers from the previous
/// kill, or in its first commit. With the other value it has recovered all partitions.
const PASSES: [usize; 2] = [2 * PARTITIONS, 0];
const RANDOM_KILLS: usize = 20;
/// The longest time between the restart of one worker and the next kill.
const KILL_DELAY_MAX: Duration = Duration::from_millis(1500);

/// Returns the failpoints of a file commit, and those around the offset commit that follows it.
pub fn commit_steps() -> Vec<Failpoint> {
    use Failpoint::*;
    let of_files = Failpoint::ALL.iter().copied().filter(|failpoint| failpoint.name().starts_with("file."));
    of_files.chain([SinkFlushed, SinkCommit, SinkCommitted]).collect()
}

/// Returns whether a task reaches a failpoint only when it opens a partition.
pub fn is_claim(failpoint: Failpoint) -> bool {
    matches!(failpoint, Failpoint::FileClaim | Failpoint::FileClaimed)
}

/// Kills one worker at each of the failpoints in turn, after the given number of passes.
async fn kill_at(storage: Storage, kills: Vec<(Failpoint, usize)>) {
    let archive = Archive::new(Destination::confluent(storage), PARTITIONS).await;
    let mut worker = start_worker().await;
    archive.configure_by_clock(&worker, 1).await;
    let scenario = async {
        archive.wait_for_progress(&worker).await;
        worker.kill().await;
        for (failpoint, passes) in kills {
            let action = format!("{}={passes}*off->return", failpoint.name());
            println!("{action}");
            worker.environment = vec![("FAILPOINTS", action)];
            worker.start();
            let status = worker.wait_for_exit(WAIT_TIMEOUT).await;
            assert_eq!(status.signal(), Some(9), "{status}\n{}", worker.log_tail());
        }
        worker.environment.clear();
        worker.start();
        archive.wait_for_progress(&worker).await;
        archive.finish(&worker).await;
    };
    archive.watch(scenario).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "failpoints"), ignore = "needs --features failpoints")]
async fn kills_around_publishing_leave_each_record_once() {
    let steps = [Failpoint::FileCommitted, Failpoint::FilePublished];
    kill_at(Storage::local().await, steps.map(|failpoint| (failpoint, PARTITIONS)).to_vec()).await;
}

test_on_stores!(kill_at_every_step: local, seaweedfs, moto, hdfs, azurite);

async fn kill_at_every_step(storage: Storage) {
    let kills = commit_steps().into_iter().flat_map(|failpoint| {
        PASSES.map(|passes| (failpoint, if is_claim(failpoint) { passes.min(PARTITIONS - 1) } else { passes }))
    });
    kill_at(storage, kills.collect()).await;
}

test_on_stores!(random_kills_among_three_workers: local, seaweedfs, moto, hdfs, azurite);

async fn random_kills_among_three_workers(storage: Storage) {
    let mut random = random("object store");
    let archive = Archive::new(Destination::own(storage), 3).await;
    let mut group = WorkerGroup::start_with(&vec![WORKER_SETTINGS.to_vec(); 3]).await;
    archive.configure_by_clock(&group.workers[0], 3).await;
    let scenario = async {
        for kill in 0..RANDOM_KILLS {
            // Every other kill may hit a worker that is still recovering from the previous one.
            if kill % 2 == 0 {
                archive.wait_for_progress(&group.workers[0]).await;
            }
            sleep_for(KILL_DELAY_MAX.mul_f64(random.f64())).await;
            // Rebalancing may leave a worker without tasks for a while, and killing it would show nothing.
            let placement = group.placement(0).await;
            let task = format!("{}/{}", archive.name, random.usize(..3));
            let owner = placement.get(&task).and_then(|(id, _)| group.workers.iter().position(|it| it.id() == id));
            let victim = &mut group.workers[owner.unwrap_or_else(|| random.usize(..3))];
            victim.kill().await;
            victim.start();
            victim.ready().await;
        }
        archive.wait_for_progress(&group.workers[0]).await;
        archive.finish(&group.workers[0]).await;
    };
    archive.watch(scenario).await;
}
