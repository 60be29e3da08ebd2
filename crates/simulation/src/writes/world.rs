//! Holds the state that all tasks of the config write simulation share, and scripts a run: load with faults, then
//! recovery, then final checks.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use connect_storage::config_records::{ConfigRecord, TargetState};
use connect_storage::write_lease::TAKEOVER_WAIT;
use fastrand::Rng;
use tokio::time::Instant;

use super::broker::Broker;
use super::checker::{Checker, Verdict};
use super::client::{Operation, submit};
use super::executor::Executor;
use super::faults::{Defect, FaultRates};
use super::worker::Worker;
use super::{Options, Stats, TOPIC, Transactions};
use crate::clock::{MS, Micros};
use crate::history::{EventLog, Violation};

/// The connector names. There are only a few, so that requests conflict.
pub(super) const CONNECTORS: [&str; 3] = ["red", "green", "blue"];

/// The number of client actions while faults are injected.
const ACTIONS: usize = 80;

/// All requests must complete within this time after the last fault. It is the sum of their timeouts, rounded up.
const RECOVERY_TIME: Micros = 45_000 * MS;

pub(super) struct World {
    pub(super) executor: Executor,
    pub(super) broker: RefCell<Broker>,
    pub(super) checker: RefCell<Checker>,
    pub(super) faults: Cell<FaultRates>,
    pub(super) stats: RefCell<Stats>,
    pub(super) history: RefCell<Option<EventLog>>,
    /// The first violation, which ends the run.
    pub(super) failure: RefCell<Option<Violation>>,
    pub(super) transactions: Transactions,
    defect: Option<Defect>,
    rng: RefCell<Rng>,
    /// Virtual time zero. Only differences from it matter.
    origin: Instant,
    workers: RefCell<Vec<Rc<Worker>>>,
    is_finished: Cell<bool>,
}

impl World {
    /// Runs one seed to its end or to its first violation.
    pub(super) fn run(seed: u64, options: Options, history: Option<EventLog>) -> Rc<World> {
        let mut rng = Rng::with_seed(seed);
        let transactions =
            [Transactions::Available, Transactions::Unavailable, Transactions::Changing][(seed % 3) as usize];
        let world = Rc::new(World {
            executor: Executor::default(),
            broker: RefCell::default(),
            checker: RefCell::default(),
            faults: Cell::new(FaultRates::random(&mut rng)),
            stats: RefCell::default(),
            history: RefCell::new(history),
            failure: RefCell::default(),
            transactions: options.transactions.unwrap_or(transactions),
            defect: options.defect,
            rng: RefCell::new(rng),
            // Leave room for defects that turn a clock back.
            origin: Instant::now() + Duration::from_secs(60),
            workers: RefCell::default(),
            is_finished: Cell::default(),
        });
        world.broker.borrow_mut().fencing_disabled = world.has_defect(Defect::NoFencing);
        world.workers.replace((0..options.workers).map(|index| Worker::start(&world, format!("w{index}"))).collect());
        world.executor.spawn(world.clone().maintain());
        world.executor.spawn(world.clone().script());
        world.executor.run(|| world.is_finished.get());
        // Drop the workers. They refer to the world, and that cycle would leak memory.
        world.workers.take();
        world.stats.borrow_mut().aborted = world.broker.borrow().aborted;
        world.stats.borrow_mut().compacted = world.broker.borrow().compacted;
        world
    }

    /// Restarts crashed workers, expires transactions and compacts the log.
    async fn maintain(self: Rc<Self>) {
        loop {
            self.executor.sleep(self.random(MS..2_000 * MS)).await;
            for worker in self.workers.borrow_mut().iter_mut().filter(|worker| worker.process.crashed.get()) {
                *worker = Worker::start(&self, worker.name.clone());
            }
            self.broker.borrow_mut().abort_expired(self.now());
            self.broker.borrow_mut().compact(self.now());
            self.executor.notify();
        }
    }

    async fn script(self: Rc<Self>) {
        self.generate_load().await;
        self.faults.set(FaultRates::default());
        self.trace(|| "-- no more faults".into());
        let last_freeze_end = self.workers.borrow().iter().map(|worker| worker.process.frozen_until.get()).max();
        self.executor.sleep_until(last_freeze_end.unwrap_or_default().max(self.now()) + RECOVERY_TIME).await;
        self.enforce(self.check_recovered().await);
        self.is_finished.set(true);
    }

    async fn generate_load(&self) {
        let connector_count = self.random(1..CONNECTORS.len() as u64 + 1);
        let longest_gap = [10, 60, 300][self.random(0..3) as usize] * MS;
        // Each run uses only the first 2, 5 or 7 operations of the match below, so some runs never stop or pause a
        // connector. Only then does a deletion restore the initial state.
        let operation_kinds = [2, 5, 7][self.random(0..3) as usize];
        for _ in 0..ACTIONS {
            self.executor.sleep(self.random(0..longest_gap)).await;
            let index = self.random(0..self.workers.borrow().len() as u64) as usize;
            let worker = self.workers.borrow()[index].clone();
            if !worker.is_ready.get() {
                continue;
            }
            let connector = CONNECTORS[self.random(0..connector_count) as usize];
            let version = worker.snapshot().connector(connector).map_or(-1, |entry| entry.offset);
            let operation = match self.random(0..operation_kinds) {
                0 => Some(Operation::Create),
                1 => Some(Operation::Delete),
                2 => Some(Operation::Increment),
                3 => Some(Operation::PutIfMatch(version)),
                4 => Some(Operation::Put),
                5 => Some(Operation::Stop),
                _ => None,
            };
            self.executor.spawn_in(&worker.process.clone(), async move {
                match operation {
                    Some(operation) => drop(submit(worker, connector, operation).await),
                    None => {
                        // A pause bypasses the write lock, but still invalidates delegated writes.
                        let pause = ConfigRecord::TargetState(connector.into(), Some(TargetState::Paused));
                        drop(worker.append(pause.encode(TOPIC), worker.world.now() + 1_000 * MS).await);
                    }
                }
            });
        }
    }

    /// Checks that no request is stuck, that every worker can write, and that every worker has the right state.
    async fn check_recovered(&self) -> Verdict {
        self.check_none_pending()?;
        let workers = self.workers.borrow().clone();
        for worker in workers {
            let world = worker.world.clone();
            let writer = worker.clone();
            self.executor.spawn_in(&worker.process, async move {
                let result = submit(writer, CONNECTORS[0], Operation::Put).await;
                world.enforce(result.map(drop).map_err(|error| format!("a write failed without faults: {error:?}")));
            });
            // The write may have to wait for the lease of a crashed worker.
            self.executor.sleep(TAKEOVER_WAIT.as_micros() as Micros + 2_000 * MS).await;
            self.check_none_pending()?;
            self.checker.borrow().check_state(&worker.name, &worker.snapshot())?;
        }
        Ok(())
    }

    fn check_none_pending(&self) -> Verdict {
        self.checker.borrow().first_pending().map_or(Ok(()), |id| Err(format!("request {id} never completed")))
    }

    /// Ends the run if an invariant is violated.
    pub(super) fn enforce(&self, verdict: Verdict) {
        if let Err(text) = verdict {
            self.trace(|| format!("-- violation: {text}"));
            self.failure.borrow_mut().get_or_insert(Violation { at_ms: self.now() / MS, text });
            self.is_finished.set(true);
        }
    }

    pub(super) fn has_defect(&self, defect: Defect) -> bool {
        self.defect == Some(defect)
    }

    pub(super) fn now(&self) -> Micros {
        self.executor.now()
    }

    /// The virtual time in the type that production code uses.
    pub(super) fn instant(&self) -> Instant {
        self.origin + Duration::from_micros(self.now())
    }

    pub(super) fn random(&self, range: Range<u64>) -> u64 {
        self.rng.borrow_mut().u64(range)
    }

    pub(super) fn chance(&self, probability: f64) -> bool {
        self.rng.borrow_mut().f64() < probability
    }

    /// The one-way delay of a message.
    pub(super) fn latency(&self) -> Micros {
        self.random(if self.chance(self.faults.get().delay) { MS..2_000 * MS } else { 100..8 * MS })
    }

    /// The extra delay of an append or a commit.
    pub(super) fn write_delay(&self) -> Micros {
        self.random(0..self.faults.get().max_write_delay + 1)
    }

    pub(super) fn trace(&self, event: impl FnOnce() -> String) {
        if let Some(history) = &mut *self.history.borrow_mut() {
            history.add(self.now(), event());
        }
    }

    pub(super) fn trace_records(&self, event: &str, offsets: Range<i64>) {
        if self.history.borrow().is_none() {
            return;
        }
        for record in self.broker.borrow().fetch(offsets) {
            let (key, value) = (record.key.unwrap_or_default(), record.value);
            self.trace(|| format!("{event} offset {}: {key:?} = {value:?} {:?}", record.offset, record.headers));
        }
    }
}
