//! Simulates a large group without random faults, to measure its cost and to check that it makes progress.
//!
//! Every control plane stores the state of all units, so one process cannot hold 500 of them with 50,000 tasks. Only
//! some workers therefore run a real control plane (`worker`), and the others follow a model (`model`).
//! `docs/internals/simulator.md` describes both.

mod group;
mod model;
mod topics;
mod worker;

use std::time::Instant;

use group::{Counts, Group};
use worker::SESSION_MS;

/// The number of tasks of each connector.
const TASKS_PER_CONNECTOR: usize = 10;

/// The connectors are created in this many batches, one per second.
const CREATION_BATCHES: usize = 10;

const IDLE_MS: u64 = 20_000;
const OUTAGE_MS: u64 = 30_000;

#[derive(Debug, Clone, Copy)]
struct Size {
    workers: usize,
    /// How many of the workers run a real control plane. At least 6.
    real_workers: usize,
    connectors: usize,
}

/// Returns the CPU time of this thread in seconds, or `None` if the system does not report it.
fn thread_cpu_seconds() -> Option<f64> {
    let statistics = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    let nanoseconds: f64 = statistics.split(' ').next()?.parse().ok()?;

    Some(nanoseconds / 1e9)
}

/// Returns the resident memory of this process in MiB, or `None` if the system does not report it.
fn resident_mib() -> Option<f64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: f64 = line.split_whitespace().next()?.parse().ok()?;

    Some(kib / 1024.0)
}

/// Runs one phase, prints its row of the table and returns its counts.
fn phase(group: &mut Group, name: &str, run: impl FnOnce(&mut Group)) -> Counts {
    let (began_at, records_before) = (group.now, group.topics.record_count());
    let (started_at, cpu_before) = (Instant::now(), thread_cpu_seconds());

    run(group);

    let mut counts = std::mem::take(&mut group.counts);
    counts.records = group.topics.record_count() - records_before;

    // Steps are timed with the wall clock, so leave out the share of the time in which other programs ran.
    let cpu_seconds = thread_cpu_seconds().zip(cpu_before).map(|(after, before)| after - before);
    let cpu_share = cpu_seconds.map_or(1.0, |seconds| (seconds / started_at.elapsed().as_secs_f64()).min(1.0));
    let (seconds, real_workers) = (group.now.since(began_at) as f64 / 1e3, group.real_worker_count() as f64);

    println!(
        "| {name} | {seconds:.1} | {} | {} | {:.1} | {:.1} | {:.0} | {:.0} |",
        counts.starts,
        counts.records,
        counts.broker_requests as f64 / real_workers / seconds,
        counts.peer_requests as f64 / real_workers / seconds,
        counts.step_time.as_secs_f64() * cpu_share * 1e3 / real_workers,
        counts.longest_step.as_secs_f64() * cpu_share * 1e3,
    );

    counts
}

/// Changes the members, and checks that at most twice the necessary units move. `change` returns that number.
fn check_moves(group: &mut Group, name: &str, change: impl FnOnce(&mut Group) -> usize) -> Counts {
    let mut needed = 0;
    let counts = phase(group, name, |group| {
        needed = change(group);
        group.run_until_steady();
    });

    assert!(needed > 0, "{name}: no unit had to move");
    assert!((needed..=2 * needed).contains(&counts.starts), "{name}: {} starts for {needed} units", counts.starts);

    counts
}

fn simulate(size: Size) {
    println!("{size:?}");
    println!(
        "| Phase | Seconds | Starts | Records | Broker requests/s | Peer requests/s | CPU, ms | Longest step, ms |"
    );

    let (mut group, memory_before) = (Group::new(size), resident_mib());
    let mut phases = Vec::new();

    phases.push(phase(&mut group, "Workers join", |group| group.form(size)));

    phases.push(phase(&mut group, "Connectors are created", |group| {
        let connectors: Vec<usize> = (0..size.connectors).collect();
        for batch in connectors.chunks(size.connectors.div_ceil(CREATION_BATCHES)) {
            group.topics.create_connectors(batch, group.now);
            group.run_for(1_000);
        }

        group.run_until_steady();
    }));

    let memory_mib = resident_mib().zip(memory_before).map(|(after, before)| after - before);
    let memory_mib = memory_mib.map(|mib| (mib / group.plane_count() as f64).ceil());

    let idle = phase(&mut group, "Idle", |group| group.run_for(IDLE_MS));
    assert_eq!((idle.records, idle.starts), (0, 0), "an idle group writes and starts nothing");
    phases.push(idle);

    phases.push(check_moves(&mut group, "Join", Group::add_worker));
    phases.push(check_moves(&mut group, "Leave", |group| group.shut_down(5)));

    let crash = check_moves(&mut group, "Crash", |group| group.crash(3));
    assert_eq!((crash.evictions, crash.suspensions), (1, 0));

    // Workers wait for a lost member to return before they check their shares.
    let evening = phase(&mut group, "The load evens out", |group| {
        group.run_for(3 * SESSION_MS);
        group.run_until_steady();
    });
    assert!(evening.starts <= crash.starts, "{evening:?}");
    phases.push(evening);

    let outage = phase(&mut group, "Broker outage", |group| {
        group.are_brokers_down = true;
        group.run_for(OUTAGE_MS);
        group.are_brokers_down = false;
    });
    let recovery = phase(&mut group, "Recovery", Group::run_until_steady);
    assert!(outage.peer_requests > 0, "the units need promises to keep running");
    assert_eq!(outage.starts + recovery.starts, 0, "an outage moves no unit");
    phases.extend([outage, recovery]);

    for (number, counts) in phases.iter().enumerate() {
        assert_eq!((counts.evictions, counts.suspensions), (0, 0), "phase {number}");
    }

    println!("Memory per control plane, MiB: {memory_mib:?}");
}

#[test]
fn small_group_of_real_workers_is_stable() {
    simulate(Size { workers: 12, real_workers: 12, connectors: 20 });
}

#[test]
fn tripling_the_group_stops_few_units_at_a_time() {
    let size = Size { workers: 3, real_workers: 3, connectors: 30 };
    let mut group = Group::new(size);
    group.form(size);
    group.topics.create_connectors(&Vec::from_iter(0..size.connectors), group.now);
    phase(&mut group, "Connectors are created", Group::run_until_steady);

    let tasks = size.connectors * TASKS_PER_CONNECTOR;
    let growth = check_moves(&mut group, "Growth", |group| {
        for _ in 0..2 * size.workers {
            group.add_worker();
        }

        tasks * 2 / 3
    });

    assert!(growth.most_stopped <= tasks / 20, "{growth:?}");
}

#[test]
fn small_group_with_modelled_workers_is_stable() {
    simulate(Size { workers: 40, real_workers: 6, connectors: 40 });
}

#[test]
#[ignore = "manual: prints a table for the docs"]
fn five_hundred_workers_with_fifty_thousand_tasks() {
    simulate(Size { workers: 500, real_workers: 10, connectors: 5_000 });
}

#[test]
#[ignore = "manual: prints a table for the docs"]
fn two_hundred_real_workers_with_a_thousand_tasks() {
    simulate(Size { workers: 200, real_workers: 200, connectors: 100 });
}
