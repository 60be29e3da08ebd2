//! Simulates writes to the config topic deterministically. A worker either writes directly while it holds the write
//! lock, or delegates the write by asking the lock holder to make it.
//!
//! Every decision about a delegated write is made by production code from [`connect_storage::delegated_writes`], on
//! real records. This module supplies the environment:
//!
//! * `executor` runs futures in virtual time, and `world` holds what they share.
//! * `broker` is the config topic, with transactions, fencing and compaction.
//! * `worker` is a process with its reader and its network calls. `faults` decides what goes wrong there.
//! * `transactional` models the write lock. Without transactions, `leased` runs the production write lease protocol.
//! * `client` submits requests, and `checker` compares their results with the committed records.

mod broker;
mod checker;
mod client;
mod executor;
mod faults;
mod leased;
#[cfg(test)]
mod tests;
mod transactional;
mod worker;
mod world;

use std::fmt;

use super::history::{EventLog, Violation};
use super::search;
use faults::Defect;
use world::World;

const TOPIC: &str = "configs";

#[derive(Debug, Clone, Copy)]
pub(super) struct Options {
    pub(super) workers: usize,
    /// A safety rule to break on purpose. Only tests set this.
    pub(super) defect: Option<Defect>,
    /// `None` lets the seed decide.
    pub(super) transactions: Option<Transactions>,
}

/// Whether the brokers provide transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Transactions {
    Available,
    Unavailable,
    /// Each worker loses and regains transactions at random, so workers use both modes at the same time.
    Changing,
}

/// Event counts, which show whether a run reached the interesting cases.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Stats {
    requests: u64,
    /// Requests that took effect through a delegated write.
    delegated: u64,
    /// Requests that were delegated, but took effect through the requester's own write.
    fallbacks: u64,
    rejected: u64,
    /// Requests whose client was told that the outcome is unknown.
    unknown: u64,
    crashes: u64,
    freezes: u64,
    /// Aborted transactions.
    aborted: u64,
    unknown_commits: u64,
    /// Records removed by compaction.
    compacted: u64,
    /// Batches written under a write lease.
    leased: u64,
    /// Appends under a lease of which only the first records were stored.
    partial_appends: u64,
    /// Transactions that were given up because another worker had requested a lease.
    lease_conflicts: u64,
}

impl Stats {
    fn add(&mut self, other: &Stats) {
        self.requests += other.requests;
        self.delegated += other.delegated;
        self.fallbacks += other.fallbacks;
        self.rejected += other.rejected;
        self.unknown += other.unknown;
        self.crashes += other.crashes;
        self.freezes += other.freezes;
        self.aborted += other.aborted;
        self.unknown_commits += other.unknown_commits;
        self.compacted += other.compacted;
        self.leased += other.leased;
        self.partial_appends += other.partial_appends;
        self.lease_conflicts += other.lease_conflicts;
    }
}

impl fmt::Display for Stats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Stats { requests, delegated, fallbacks, rejected, unknown, .. } = self;
        let Stats { crashes, freezes, aborted, unknown_commits, compacted, .. } = self;
        let Stats { leased, partial_appends, lease_conflicts, .. } = self;
        writeln!(
            f,
            "config writes: {requests} requests ({delegated} delegated, {fallbacks} written after a fallback, \
             {rejected} rejected, {unknown} with unknown outcome)"
        )?;
        writeln!(
            f,
            "write leases: {leased} batches, {partial_appends} partial appends, {lease_conflicts} conflicts with \
             transactions"
        )?;
        write!(
            f,
            "config write faults: {crashes} crashes, {freezes} freezes, {aborted} aborted transactions, \
             {unknown_commits} unconfirmed commits, {compacted} compacted records"
        )
    }
}

/// Runs consecutive seeds until one ends in a failure that `is_relevant` accepts.
pub(super) fn run_many(
    first_seed: u64,
    seed_count: u64,
    threads: usize,
    options: Options,
    is_relevant: impl Fn(&Violation) -> bool + Sync,
) -> (Stats, Result<(), (u64, Violation)>) {
    search(first_seed, seed_count, threads, Stats::add, |seed| {
        let world = World::run(seed, options, None);
        (world.stats.take(), world.failure.take().filter(&is_relevant))
    })
}

/// Runs one seed and returns its events, one per line.
pub(super) fn trace(seed: u64, options: Options) -> String {
    World::run(seed, options, Some(EventLog::default())).history.take().map(EventLog::into_text).unwrap_or_default()
}
