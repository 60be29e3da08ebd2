//! Tests for several workers dying at the same time, and for a worker dying right after it joins.
//!
//! A pair is a file source and a file sink that copy numbered lines through one topic. A victim is a worker that a test
//! kills.

use crate::support::group::{WorkerGroup, count_moved, id};

use super::pairs::{PAIRS, PipelineGroup, UNITS, check_single_writer, numbers, sink, source};
use super::{FAST_COMMITS, start_three_workers};

/// How many times the new worker is killed.
const ROUNDS: usize = 2;

/// Returns two workers that are adjacent in the ring of sorted worker IDs. That ring decides who monitors whom, so this
/// is the hard case: one survivor has to detect both failures, and it asks one dead worker to confirm that the other is
/// unreachable.
fn neighbours(group: &WorkerGroup) -> [usize; 2] {
    let mut ring = group.all();
    ring.sort_by_key(|worker| id(&group.workers[*worker]));
    [ring[0], ring[1]]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn killing_two_of_four_workers_loses_nothing() {
    let (mut pairs, before) = PipelineGroup::start(WorkerGroup::start_with(&vec![vec![FAST_COMMITS]; 4]).await).await;
    let victims = neighbours(&pairs.group);
    let (others, starts) = (pairs.group.others(&victims), pairs.group.start_count());
    let mut incarnations = pairs.group.incarnations(others[0]).await;
    let [one, other] = pairs.group.workers.get_disjoint_mut(victims).expect("the victims are two distinct workers");
    tokio::join!(one.kill(), other.kill());
    let failover_line = pairs.lines.lines_started();

    let after = pairs.group.wait_until_settled(others[0], UNITS, &others).await;
    let victim_units: usize = victims.iter().map(|victim| pairs.group.loads(&before)[*victim]).sum();
    assert_eq!(count_moved(&before, &after), victim_units, "only the victims' units should move");
    assert_eq!(pairs.group.start_count() - starts, victim_units, "units that did not move should not restart");
    victims.iter().for_each(|victim| incarnations[*victim] = None);
    let only_victims_evicted = async || pairs.group.incarnations(others[0]).await == incarnations;
    pairs.group.workers[others[0]].eventually("only the victims are evicted", only_victims_evicted).await;
    pairs.wait_for_progress(others[0], 0..PAIRS).await;
    let (_, written) = pairs.finish(others[0]).await;
    for (pair, written) in written.iter().enumerate() {
        check_single_writer(&source(pair), &written.topic, failover_line);
        check_single_writer(&sink(pair), &numbers(&written.file), failover_line);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn killing_worker_right_after_join_loses_nothing() {
    let (mut pairs, _) = PipelineGroup::start(start_three_workers().await).await;
    let incarnations = pairs.group.incarnations(0).await;
    let newcomer = pairs.group.launch();
    for round in 0..ROUNDS {
        if round > 0 {
            pairs.group.workers[newcomer].start();
        }
        let group = &pairs.group;
        // The first round kills the worker as soon as its member record exists, the second once it owns a unit.
        let joined = async || group.incarnations(0).await[newcomer].is_some();
        group.workers[newcomer].eventually("the new worker has joined", joined).await;
        let owns_unit =
            async || group.placement(0).await.values().any(|(owner, _)| owner == id(&group.workers[newcomer]));
        if round > 0 {
            group.workers[newcomer].eventually("the new worker owns a unit", owns_unit).await;
        }
        pairs.group.workers[newcomer].kill().await;

        let evicted = async || pairs.group.incarnations(0).await[newcomer].is_none();
        pairs.group.workers[0].eventually("the new worker is evicted", evicted).await;
        pairs.group.wait_until_settled(0, UNITS, &[0, 1, 2]).await;
        pairs.wait_for_progress(0, 0..PAIRS).await;
    }
    assert_eq!(pairs.group.incarnations(0).await[..3], incarnations, "no other worker should be evicted");
    let failover_line = pairs.lines.lines_started();
    let (_, written) = pairs.finish(0).await;
    for (pair, written) in written.iter().enumerate() {
        check_single_writer(&source(pair), &written.topic, failover_line);
        check_single_writer(&sink(pair), &numbers(&written.file), failover_line);
    }
}
