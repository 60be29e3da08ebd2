//! Defines the fault types, and chooses their frequency and severity for one history.

use super::clock::{MS, Micros};
use super::setup::{FaultFocus, SimulationSetup};

#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    Crash,
    CrashAll,
    /// A process is paused and later resumes with outdated state.
    Freeze,
    /// A reader lags.
    Stall,
    /// A one-way network partition between two workers.
    Cut,
    /// A partition has no leader for a while.
    NoLeader,
    /// A leader is replaced but keeps serving reads to some workers.
    StaleLeader,
    /// Connections to a live process are lost.
    Disconnect,
    /// A graceful shutdown.
    Leave,
    Compact,
    /// A second process starts for a worker whose first process is frozen.
    SecondProcess,
    /// A Java worker writes a status record.
    Java,
    /// A unit writes another status.
    Status,
    /// A unit ends without a stop request.
    UnitExit,
    /// A worker advertises a random lease duration.
    LeaseDuration,
    /// A worker is cut off, reads the config topic from a stale leader, and advertises a random lease duration.
    Isolate,
    /// A worker is evicted and restored by a late record, without reading the eviction.
    Return,
    /// Workers cannot reach partitions, and their queued writes arrive afterwards.
    Outage,
    SlowBrokers,
    /// Processes get CPU time only now and then.
    SlowProcesses,
    /// A live member is evicted.
    Evict,
    /// A worker cannot read the log while others start, leave and take its units.
    HiddenTakeover,
    Create,
    Delete,
    Put,
    /// A change in the external system alters the number of tasks that a connector needs.
    ExternalChange,
    /// Two task sets are committed in quick succession, while a reader lags and a worker restarts.
    RapidTaskSets,
    Stop,
    Resume,
}

/// All faults, with their relative weights.
const FAULTS: [(Fault, u32); 29] = [
    (Fault::Crash, 4),
    (Fault::CrashAll, 1),
    (Fault::Freeze, 10),
    (Fault::Stall, 12),
    (Fault::Cut, 10),
    (Fault::NoLeader, 4),
    (Fault::StaleLeader, 6),
    (Fault::Disconnect, 4),
    (Fault::Leave, 4),
    (Fault::Compact, 8),
    (Fault::SecondProcess, 1),
    (Fault::Java, 3),
    (Fault::Status, 8),
    (Fault::UnitExit, 2),
    (Fault::LeaseDuration, 6),
    (Fault::Isolate, 1),
    (Fault::Return, 1),
    (Fault::Outage, 5),
    (Fault::SlowBrokers, 2),
    (Fault::SlowProcesses, 2),
    (Fault::Evict, 2),
    (Fault::HiddenTakeover, 1),
    (Fault::Create, 6),
    (Fault::Delete, 4),
    (Fault::Put, 8),
    (Fault::ExternalChange, 10),
    (Fault::RapidTaskSets, 4),
    (Fault::Stop, 3),
    (Fault::Resume, 4),
];

impl Fault {
    /// Returns the fault's relative weight under [`FaultFocus::Leases`].
    fn lease_focus_weight(self) -> u32 {
        match self {
            Fault::Isolate => 10,
            Fault::Return => 5,
            Fault::Stall => 40,
            Fault::Freeze => 5,
            Fault::LeaseDuration => 10,
            Fault::Compact => 5,
            _ => 0,
        }
    }

    /// Returns the fault's relative weight under [`FaultFocus::Outages`].
    fn outage_focus_weight(self) -> u32 {
        match self {
            Fault::HiddenTakeover => 12,
            Fault::Leave => 8,
            Fault::Outage | Fault::Java | Fault::Crash | Fault::Evict => 3,
            Fault::Cut | Fault::Stall | Fault::ExternalChange | Fault::LeaseDuration => 2,
            Fault::SlowBrokers | Fault::SlowProcesses | Fault::Freeze | Fault::Compact | Fault::SecondProcess => 1,
            _ => 0,
        }
    }

    /// Returns the fault's relative weight under [`FaultFocus::TaskSets`].
    fn task_set_focus_weight(self) -> u32 {
        match self {
            Fault::RapidTaskSets => 40,
            Fault::Stall => 10,
            Fault::Compact => 2,
            Fault::ExternalChange => 5,
            Fault::NoLeader => 3,
            _ => 0,
        }
    }
}

/// The lease extension in the histories that have one, in fence timeouts.
const EXTENSION_FENCE_TIMEOUTS: u64 = 8;

/// The usual isolation limit, in fence timeouts. It is longer than the outage that must do no harm.
const ISOLATION_FENCE_TIMEOUTS: u64 = 7;

/// The longest session timeout, in fence timeouts. It is the ratio of the default settings. Other histories have
/// shorter timeouts, so that they contain many evictions.
const LONG_SESSION_FENCE_TIMEOUTS: u64 = 10;

/// The fault rates of one history. Each history draws its own rates, because rare combinations of a few faults do not
/// occur when every rate is at its maximum.
pub(super) struct FaultProfile {
    /// The maximum delay of a normal message.
    pub(super) normal_delay: Micros,
    /// Messages per thousand that are much slower.
    pub(super) slow_message_rate: u32,
    /// Appends per thousand that fail or appear to fail.
    pub(super) append_failure_rate: u32,
    /// Probes per thousand that are reported as failed even if the target responded.
    pub(super) probe_loss_rate: u32,
    /// Failed probes per thousand for which no result is delivered at all.
    pub(super) probe_hang_rate: u32,
    /// Gossip messages per thousand that are lost.
    pub(super) gossip_loss_rate: u32,
    /// How long the units of a lost worker wait for it to return.
    pub(super) return_delay: Micros,
    /// `worker.lease.extension.ms`.
    pub(super) extension_ms: u64,
    /// The isolation limit.
    pub(super) isolation_ms: u64,
    /// Whether every notice is lost.
    pub(super) loses_notices: bool,
    /// The duration of a promise.
    pub(super) promise_ms: u64,
    /// The longest time until a worker that has exited starts again.
    pub(super) restart_delay: Micros,
    /// `session.timeout.ms`.
    pub(super) session_ms: u64,
    /// The mean time between two faults.
    mean_fault_interval: Micros,
    weights: [u32; FAULTS.len()],
}

impl FaultProfile {
    pub(super) fn random(rng: &mut fastrand::Rng, setup: &SimulationSetup) -> Self {
        fn one_of<T: Copy>(rng: &mut fastrand::Rng, values: &[T]) -> T {
            values[rng.usize(0..values.len())]
        }
        let extension_ms = EXTENSION_FENCE_TIMEOUTS * setup.fence_ms;
        let long_session_ms = LONG_SESSION_FENCE_TIMEOUTS * setup.fence_ms;
        let isolation_ms = ISOLATION_FENCE_TIMEOUTS * setup.fence_ms;

        if setup.focus == FaultFocus::KafkaOnly {
            let mut outages = FaultProfile::random(rng, &SimulationSetup { focus: FaultFocus::Outages, ..*setup });

            // Most histories are calm between takeovers, so that notices are in force when one begins.
            if rng.u8(0..4) > 0 {
                outages.mean_fault_interval = 3_500 * MS;
                outages.weights = FAULTS.map(|(fault, _)| u32::from(matches!(fault, Fault::HiddenTakeover)));
            }

            return FaultProfile {
                extension_ms,
                isolation_ms: one_of(rng, &[3 * setup.fence_ms, isolation_ms]),
                loses_notices: false,
                ..outages
            };
        }

        if setup.focus == FaultFocus::Outages {
            return FaultProfile {
                normal_delay: one_of(rng, &[2, 10]) * setup.fence_ms * MS / 400,
                slow_message_rate: one_of(rng, &[0, 0, 20]),
                append_failure_rate: one_of(rng, &[0, 0, 40]),
                probe_loss_rate: 0,
                probe_hang_rate: 0,
                gossip_loss_rate: 0,
                return_delay: 0,
                extension_ms: if rng.u8(0..4) == 0 { 0 } else { extension_ms },
                isolation_ms: extension_ms,
                loses_notices: true,
                promise_ms: one_of(rng, &[1, 4]) * setup.fence_ms,
                restart_delay: one_of(rng, &[4, 20]) * setup.fence_timeout(),
                session_ms: one_of(rng, &[setup.fence_ms, long_session_ms]),
                mean_fault_interval: one_of(rng, &[300, 800, 1_500]) * MS,
                weights: FAULTS.map(|(fault, _)| fault.outage_focus_weight() * one_of(rng, &[0, 1, 1, 3])),
            };
        }

        if setup.focus == FaultFocus::Leases {
            return FaultProfile {
                normal_delay: one_of(rng, &[2, 10]) * setup.fence_ms * MS / 400,
                slow_message_rate: one_of(rng, &[0, 60]),
                append_failure_rate: one_of(rng, &[0, 80, 300]),
                probe_loss_rate: 0,
                probe_hang_rate: 0,
                gossip_loss_rate: 0,
                return_delay: one_of(rng, &[0, 4]) * setup.fence_ms * MS,
                extension_ms: 0,
                isolation_ms,
                loses_notices: false,
                promise_ms: setup.fence_ms,
                restart_delay: 4 * setup.fence_timeout(),
                session_ms: 0,
                mean_fault_interval: 100 * MS,
                weights: FAULTS.map(|(fault, _)| fault.lease_focus_weight()),
            };
        }
        if setup.focus == FaultFocus::TaskSets || rng.u8(0..8) == 0 {
            return FaultProfile {
                normal_delay: 2 * setup.fence_ms * MS / 400,
                slow_message_rate: one_of(rng, &[60, 120, 200]),
                append_failure_rate: one_of(rng, &[0, 80]),
                probe_loss_rate: 0,
                probe_hang_rate: 0,
                gossip_loss_rate: 0,
                return_delay: 0,
                extension_ms: 0,
                isolation_ms,
                loses_notices: false,
                promise_ms: setup.fence_ms,
                restart_delay: 4 * setup.fence_timeout(),
                session_ms: 0,
                mean_fault_interval: 150 * MS,
                weights: FAULTS.map(|(fault, _)| fault.task_set_focus_weight()),
            };
        }
        let weights = FAULTS.map(|(_, weight)| weight * one_of(rng, &[0, 1, 1, 3]));
        FaultProfile {
            normal_delay: one_of(rng, &[2, 10, 30]) * setup.fence_ms * MS / 400,
            slow_message_rate: one_of(rng, &[0, 10, 60, 120]),
            append_failure_rate: one_of(rng, &[0, 20, 80]),
            probe_loss_rate: one_of(rng, &[0, 50, 600]),
            probe_hang_rate: one_of(rng, &[0, 100]),
            gossip_loss_rate: one_of(rng, &[0, 300, 1000]),
            return_delay: one_of(rng, &[0, 0, 0, 4]) * setup.fence_ms * MS,
            extension_ms: one_of(rng, &[0, extension_ms]),
            isolation_ms,
            loses_notices: false,
            promise_ms: one_of(rng, &[1, 4]) * setup.fence_ms,
            restart_delay: 4 * setup.fence_timeout(),
            session_ms: one_of(rng, &[0, setup.fence_ms, long_session_ms]),
            mean_fault_interval: one_of(rng, &[80, 150, 400]) * MS,
            weights,
        }
    }

    /// Returns whether the settings are those with which slowness must do no harm.
    pub(super) fn tolerates_slowness(&self, setup: &SimulationSetup) -> bool {
        self.extension_ms > 0
            && self.isolation_ms >= ISOLATION_FENCE_TIMEOUTS * setup.fence_ms
            && self.session_ms == LONG_SESSION_FENCE_TIMEOUTS * setup.fence_ms
    }

    /// Returns a random delay until the next fault.
    pub(super) fn next_fault_delay(&self, rng: &mut fastrand::Rng) -> Micros {
        rng.u64(0..2 * self.mean_fault_interval)
    }

    /// Draws a random fault according to the weights.
    pub(super) fn random_fault(&self, rng: &mut fastrand::Rng) -> Option<Fault> {
        let all: u32 = self.weights.iter().sum();
        let mut pick = rng.u32(0..all.max(1));
        FAULTS.iter().zip(self.weights).find_map(|((fault, _), weight)| {
            let is_picked = pick < weight;
            pick = pick.saturating_sub(weight);
            is_picked.then_some(*fault)
        })
    }
}
