//! Defines the faults that the config write protocol must survive, and the deliberate defects that the checker must
//! detect. Writers need the write lock, and a requester is a worker that asks the lock holder to write for it.

use fastrand::Rng;

use crate::clock::{MS, Micros};

/// Fault probabilities of one run. Each kind is disabled in some runs, because frequent faults of one kind would
/// prevent rare interleavings of the others.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct FaultRates {
    /// The process crashes. This fault and the next four are drawn before and after each network call and each fetch.
    pub(super) crash: f64,
    /// The process freezes for up to three seconds.
    pub(super) freeze: f64,
    /// The process freezes for longer than the compaction lag.
    pub(super) long_freeze: f64,
    /// Another client takes the write lock.
    pub(super) fence: f64,
    /// The worker loses or regains transactions, in runs in which their availability changes.
    pub(super) access_change: f64,
    /// A request or a response is lost.
    pub(super) loss: f64,
    /// A message is delayed by up to two seconds.
    pub(super) delay: f64,
    /// The brokers reject an append, or abort a transaction instead of committing it.
    pub(super) rejection: f64,
    /// A reader stalls for up to ten seconds while the rest of its process keeps running.
    pub(super) reader_stall: f64,
    /// A fetch returns at most three offsets.
    pub(super) small_fetch: f64,
    /// The longest extra delay of every append and every commit. It widens the races between them.
    pub(super) max_write_delay: Micros,
}

impl FaultRates {
    pub(super) fn random(rng: &mut Rng) -> Self {
        let max_write_delay = [0, 30, 150][rng.usize(0..3)] * MS;
        let mut up_to = |max: f64| if rng.bool() { rng.f64() * max } else { 0.0 };
        FaultRates {
            crash: up_to(0.004),
            freeze: up_to(0.01),
            long_freeze: up_to(0.002),
            fence: up_to(0.02),
            access_change: 0.02,
            loss: up_to(0.03),
            delay: up_to(0.04),
            rejection: up_to(0.1),
            reader_stall: up_to(0.01),
            small_fetch: up_to(1.0),
            max_write_delay,
        }
    }
}

/// A way to disable one safety rule. Each defect falsifies an input of the production code, so the production code
/// needs no test switches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Defect {
    /// Taking the write lock does not fence the previous holder.
    NoFencing,
    /// A new lock holder does not read to the end of the log before it writes.
    NoCatchUp,
    /// A commit without a response is treated as aborted.
    UnknownCommitIsAbort,
    /// Readers drop the header that links a record to its request.
    NoRequestHeader,
    /// The requester waits for the lock holder forever.
    NoTimeout,
    /// The lock holder overlooks a connector that its own batch creates and deletes again.
    BatchComparedByState,
    /// The requester trusts a rejection although it has not yet read the log up to its own request record.
    RejectionBeforeRequest,
    /// The requester trusts what it reads after the compaction lag has passed.
    NoCompactionLimit,
    /// A failure to read a transaction back is also reported for the rejected writes of the batch.
    ReadErrorForWholeBatch,
    /// A worker ends another worker's lease without waiting for it to expire.
    NoTakeoverWait,
    /// A lease does not run out while its holder is frozen.
    LeaseClockStops,
    /// The producer delivers an append under a lease however late it is.
    NoDeliveryTimeout,
    /// A transaction commits without checking for leases that were requested before its records.
    NoLeaseCheckBeforeCommit,
    /// A new lease holder does not read the records that follow its request.
    NoCatchUpUnderLease,
    /// A worker that loses transactions after an unconfirmed commit writes the batch again under a lease.
    UnknownCommitIsRewritten,
}
