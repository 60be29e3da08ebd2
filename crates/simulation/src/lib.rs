//! Implements `connect-node simulate`, a deterministic simulation of a cluster, with fault injection. Each seed
//! produces one reproducible execution, called a *history*.
//!
//! Every simulated worker runs the real [`ControlPlane`](connect_cluster::ControlPlane). Everything around it is
//! simulated: drifting clocks, compacted topics, lagging readers, slow and lost messages, workers that crash, freeze,
//! leave and join, and connectors that are created, changed and deleted. docs/internals/simulator.md lists what is
//! checked and what is not simulated.
//!
//! A *slot* is the index of a partition in arrays that cover both topics: 0 is the config topic, and the status
//! partitions follow. A *stale leader* is a broker that has lost the leadership of a partition but still serves reads.

mod actions;
mod checks;
mod clock;
mod command;
mod delivery;
mod evictions;
mod fault_profile;
mod faults;
mod fold;
mod gossip;
mod hidden_takeover;
mod history;
#[cfg(test)]
mod large;
mod leader_faults;
mod lifecycle;
mod log;
mod messages;
mod names;
mod notices;
mod observations;
mod operator;
mod peer_table;
mod phase;
mod phase_driver;
mod placement;
mod probes;
mod process;
mod progress;
mod queue;
mod readers;
mod rules;
mod setup;
mod slowness;
mod stale_leaders;
mod transactions;
mod wait_reasons;
mod world;
mod writes;

use std::sync::atomic::{AtomicU64, Ordering};

pub use command::{SimulateArgs, run};
pub use history::SimulationStats;
use history::Violation;
use rules::RuleSwitches;
use setup::SimulationSetup;
use world::World;

#[cfg(test)]
mod tests;

/// Runs one history and returns its statistics and outcome.
fn simulate(seed: u64, setup: SimulationSetup, switches: RuleSwitches) -> (SimulationStats, Result<(), Violation>) {
    let logs_events = false;
    let mut world = World::new(seed, setup, switches, logs_events);
    let result = world.run();
    (world.stats, result)
}

/// Runs one history and returns its event log.
fn render_history(seed: u64, setup: SimulationSetup, switches: RuleSwitches) -> String {
    let logs_events = true;
    let mut world = World::new(seed, setup, switches, logs_events);
    // Ignore the outcome, which the caller already knows from the run without logging.
    let _ = world.run();
    world.history.map(history::EventLog::into_text).unwrap_or_default()
}

/// Runs consecutive seeds on `threads` threads, and stops at the first failure that `is_relevant` accepts. If several
/// seeds fail, returns the lowest.
fn simulate_many(
    first_seed: u64,
    seed_count: u64,
    threads: usize,
    setup: SimulationSetup,
    switches: RuleSwitches,
    is_relevant: impl Fn(&Violation) -> bool + Sync,
) -> (SimulationStats, Result<(), (u64, Violation)>) {
    search(first_seed, seed_count, threads, SimulationStats::add, |seed| {
        let (stats, result) = simulate(seed, setup, switches);
        (stats, result.err().filter(&is_relevant))
    })
}

/// Runs consecutive seeds on `threads` threads and sums their statistics with `add`. Stops at a failure and
/// returns the lowest failing seed.
fn search<S: Default + Send>(
    first_seed: u64,
    seed_count: u64,
    threads: usize,
    add: fn(&mut S, &S),
    run: impl Fn(u64) -> (S, Option<Violation>) + Sync,
) -> (S, Result<(), (u64, Violation)>) {
    let (next, lowest_failed_seed) = (AtomicU64::new(first_seed), AtomicU64::new(u64::MAX));
    let work = || {
        let (mut stats, mut failures) = (S::default(), Vec::new());
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed - first_seed >= seed_count || seed > lowest_failed_seed.load(Ordering::Relaxed) {
                return (stats, failures);
            }
            let (seed_stats, failure) = run(seed);
            add(&mut stats, &seed_stats);
            if let Some(failure) = failure {
                lowest_failed_seed.fetch_min(seed, Ordering::Relaxed);
                failures.push((seed, failure));
            }
        }
    };
    let (mut stats, mut failures) = (S::default(), Vec::new());
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        for thread in threads {
            match thread.join() {
                Ok((thread_stats, thread_failures)) => {
                    add(&mut stats, &thread_stats);
                    failures.extend(thread_failures);
                }
                Err(panic) => std::panic::resume_unwind(panic),
            }
        }
    });
    let lowest_failure = failures.into_iter().min_by_key(|(seed, _)| *seed);
    (stats, lowest_failure.map_or(Ok(()), Err))
}
