//! Tests for `scheduled.rebalance.max.delay.ms`, which reserves a dead worker's units for a while in case the worker
//! returns.
//!
//! A pair is a file source and a file sink that copy numbered lines through one topic. The victim is the worker that a
//! test makes fail.

use crate::support::group::{Placement, WorkerGroup, id};

use super::FAST_COMMITS;
use super::pairs::{PAIRS, PipelineGroup, UNITS, check_single_writer, numbers, sink, source};

/// A rebalance delay that is longer than any test, so that only the worker's return ends it.
const DELAY: (&str, &str) = ("scheduled.rebalance.max.delay.ms", "600000");

/// Returns the most loaded worker among those with at most their fair share. A rejoining worker gets its fair share
/// back first, but units above that share may be assigned elsewhere.
fn busiest_within_fair_share(group: &WorkerGroup, placement: &Placement) -> usize {
    let loads = group.loads(placement);
    let is_within_share = |worker: &usize| loads[*worker] <= UNITS / loads.len();
    let found = group.all().into_iter().filter(is_within_share).max_by_key(|worker| loads[*worker]);
    found.expect("at least one worker has no more than the mean load")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn worker_returning_within_delay_gets_its_units_back() {
    let (mut pairs, before) =
        PipelineGroup::start(WorkerGroup::start_with(&vec![vec![FAST_COMMITS, DELAY]; 3]).await).await;
    let victim = busiest_within_fair_share(&pairs.group, &before);
    let (others, victim_units) = (pairs.group.others(&[victim]), pairs.group.loads(&before)[victim]);
    let starts: Vec<usize> = pairs.group.all().iter().map(|worker| pairs.group.start_count_on(*worker)).collect();
    let old_incarnation = pairs.group.incarnations(others[0]).await[victim];
    pairs.group.workers[victim].kill().await;
    let failover_line = pairs.lines.lines_started();

    let group = &pairs.group;
    let all_units_wait = async || {
        let statuses = group.statuses(others[0]).await;
        let waiting_units = statuses.values().filter(|status| {
            let waiting = status["waiting"].as_str().unwrap_or_default();
            status["worker_id"] == id(&group.workers[victim]) && waiting.starts_with("its last holder vanished")
        });
        waiting_units.count() == victim_units
    };
    group.workers[others[0]].eventually("the victim's units are waiting for it to return", all_units_wait).await;
    pairs.group.workers[victim].start();
    pairs.group.wait_for_rejoin(victim, old_incarnation, others[0]).await;
    let group = &pairs.group;
    let has_restarted_units = async || group.start_count_on(victim) >= starts[victim] + victim_units;
    group.workers[victim].eventually("the victim runs its previous units", has_restarted_units).await;
    pairs.wait_for_progress(victim, 0..PAIRS).await;

    let after = group.wait_until_settled(victim, UNITS, &group.all()).await;
    let previous_units = before.iter().filter(|(_, (worker, _))| worker == id(&group.workers[victim]));
    previous_units.for_each(|(unit, (worker, _))| assert_eq!(after[unit].0, *worker, "{unit}: {before:?}, {after:?}"));
    for other in others {
        assert_eq!(group.start_count_on(other), starts[other], "number of unit starts on worker {other}");
    }
    let (_, written) = pairs.finish(victim).await;
    for (pair, written) in written.iter().enumerate() {
        check_single_writer(&source(pair), &written.topic, failover_line);
        check_single_writer(&sink(pair), &numbers(&written.file), failover_line);
    }
}
