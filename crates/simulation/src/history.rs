//! Defines the output of the simulation: the event log of one history, and statistics over many histories.

use std::fmt::{self, Write};

use super::clock::{MS, Micros};

/// The event log of one history.
#[derive(Default)]
pub(super) struct EventLog {
    text: String,
}

impl EventLog {
    pub(super) fn add(&mut self, at: Micros, line: String) {
        // Writing to a `String` cannot fail.
        let _ = writeln!(self.text, "{:>6}.{:03} {line}", at / MS, at % MS);
    }

    pub(super) fn into_text(self) -> String {
        self.text
    }
}

/// A violated invariant.
#[derive(Debug, Clone)]
pub(super) struct Violation {
    /// The true time of the violation.
    pub(super) at_ms: u64,
    pub(super) text: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (after {} ms)", self.text, self.at_ms)
    }
}

/// Statistics of one or more histories. Durations are in true time.
#[derive(Debug, Clone, Copy, Default)]
pub struct SimulationStats {
    /// Events delivered to control planes.
    pub steps: u64,
    /// Records written.
    pub records: usize,
    /// Records removed by compaction.
    pub compacted: usize,
    /// Transactions committed.
    pub transactions: usize,
    /// Transaction attempts that were fenced.
    pub fenced: usize,
    /// Faults injected.
    pub faults: usize,
    /// Processes started.
    pub boots: usize,
    /// Members evicted.
    pub evictions: usize,
    /// Units started.
    pub starts: usize,
    /// Unit stops requested.
    pub stops: usize,
    /// Units suspended.
    pub suspensions: usize,
    /// Promises granted.
    pub promises: usize,
    /// Deliberate changes, such as a new worker, made after the cluster has recovered from the faults.
    pub changes: usize,
    /// Changes in which a unit was started more than once, because two workers with different views claimed it.
    pub conflicting_claims: usize,
    /// Requests for drains, pins and labels.
    pub placement_requests: usize,
    /// Deliberate changes after which a worker had less than its share.
    pub rebalances: usize,
    /// Control plane reports whose wait reasons were checked.
    pub reason_checks: u64,
    /// Waiting units found in those reports.
    pub waits: usize,
    /// The time until every unit was running exactly once. It counts from when the effects of the last fault had worn
    /// off, which is several seconds after that fault.
    pub units_healed_ms: u64,
    /// The time from the same instant until every worker was also a settled member.
    pub healed_ms: u64,
}

impl SimulationStats {
    /// Adds another history's counts, and keeps the maximum of each duration.
    pub(super) fn add(&mut self, other: &SimulationStats) {
        self.steps += other.steps;
        self.records += other.records;
        self.compacted += other.compacted;
        self.transactions += other.transactions;
        self.fenced += other.fenced;
        self.faults += other.faults;
        self.boots += other.boots;
        self.evictions += other.evictions;
        self.starts += other.starts;
        self.stops += other.stops;
        self.suspensions += other.suspensions;
        self.promises += other.promises;
        self.changes += other.changes;
        self.conflicting_claims += other.conflicting_claims;
        self.placement_requests += other.placement_requests;
        self.rebalances += other.rebalances;
        self.reason_checks += other.reason_checks;
        self.waits += other.waits;
        self.units_healed_ms = self.units_healed_ms.max(other.units_healed_ms);
        self.healed_ms = self.healed_ms.max(other.healed_ms);
    }
}

impl fmt::Display for SimulationStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SimulationStats { steps, records, compacted, transactions, fenced, faults, boots, evictions, .. } = self;
        let SimulationStats {
            starts,
            stops,
            suspensions,
            changes,
            conflicting_claims,
            reason_checks,
            waits,
            units_healed_ms,
            healed_ms,
            ..
        } = self;
        writeln!(f, "{steps} events; {faults} faults, {boots} worker starts, {evictions} evictions")?;
        writeln!(f, "{records} records ({compacted} compacted), {transactions} transactions ({fenced} fenced)")?;
        writeln!(
            f,
            "{starts} unit starts, {stops} stops, {suspensions} suspensions; {changes} changes after healing \
             ({conflicting_claims} with conflicting claims)"
        )?;
        writeln!(f, "{waits} wait reasons verified in {reason_checks} reports")?;
        write!(
            f,
            "once the effects of the faults had ended, all units were running within {units_healed_ms} ms, and all \
             workers were settled within {healed_ms} ms"
        )
    }
}
