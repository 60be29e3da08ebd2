//! Simulates one worker process that writes to the config topic: its reader, its calls to the brokers, and its fault
//! injection points.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use connect_backend::{BackendError, ProducerRecord};
use connect_storage::ClusterState;
use connect_storage::delegated_writes::{DelegatedWrites, WriteCheck, WriteOutcome};
use connect_storage::fold::fold;
use connect_storage::topic_log::LogError;
use connect_storage::write_lease::{TAKEOVER_WAIT, WriteLeases};
use tokio::time::Instant;

use super::broker::COMPACTION_LAG;
use super::checker::RequestId;
use super::executor::{NEVER, Process};
use super::faults::Defect;
use super::world::World;
use super::{TOPIC, Transactions, transactional};
use crate::clock::{MS, Micros};

/// One of the worker's own writes that is waiting for the write lock.
pub(super) struct QueuedWrite {
    pub(super) request: RequestId,
    pub(super) check: WriteCheck,
    /// Receives the outcome. The reference cannot be upgraded once the caller has stopped waiting.
    pub(super) reply: Weak<RefCell<Option<WriteOutcome>>>,
}

pub(super) struct Worker {
    pub(super) world: Rc<World>,
    pub(super) name: String,
    pub(super) process: Rc<Process>,
    pub(super) delegated_writes: Arc<DelegatedWrites>,
    pub(super) leases: WriteLeases,
    /// Whether the brokers deny this worker the transactional id.
    pub(super) is_denied: Cell<bool>,
    /// The total time for which the process has been frozen.
    frozen_time: Cell<Micros>,
    pub(super) queue: RefCell<Vec<QueuedWrite>>,
    /// The requests that the worker has not completed yet.
    pub(super) requests: RefCell<BTreeSet<RequestId>>,
    /// Whether the worker has read the log once and accepts requests.
    pub(super) is_ready: Cell<bool>,
    /// Whether the worker believes that it holds the write lock.
    pub(super) holds_lock: Cell<bool>,
    state: RefCell<ClusterState>,
    /// The next offset to fetch.
    position: Cell<i64>,
    /// The offsets of all records that the worker has read.
    delivered: RefCell<BTreeSet<i64>>,
    /// When the worker's latest append reaches the brokers. A producer keeps its appends in order.
    last_append_at: Cell<Micros>,
}

pub(super) fn timed_out(operation: &'static str) -> LogError {
    LogError::Timeout { topic: TOPIC.into(), operation, timeout: Duration::ZERO }
}

impl Worker {
    /// Starts a process that reads the log from its beginning and then serves writes.
    pub(super) fn start(world: &Rc<World>, name: String) -> Rc<Worker> {
        let worker = Rc::new(Worker {
            world: world.clone(),
            name,
            process: Rc::default(),
            delegated_writes: Arc::default(),
            leases: WriteLeases::default(),
            is_denied: Cell::new(world.transactions == Transactions::Unavailable),
            frozen_time: Cell::default(),
            queue: RefCell::default(),
            requests: RefCell::default(),
            is_ready: Cell::default(),
            holds_lock: Cell::default(),
            state: RefCell::default(),
            position: Cell::default(),
            delivered: RefCell::default(),
            last_append_at: Cell::default(),
        });
        worker.trace(|| "starts".into());
        world.executor.spawn_in(&worker.process, worker.clone().follow_log());
        world.executor.spawn_in(&worker.process, worker.clone().serve());
        worker
    }

    async fn serve(self: Rc<Self>) {
        while self.read_to_end(self.world.now() + 5_000 * MS).await.is_err() {}
        self.delegated_writes.discard_pending();
        self.is_ready.set(true);
        transactional::serve_writes(&self).await;
    }

    /// Fetches records in batches of random size, so a batch may end inside a transaction.
    async fn follow_log(self: Rc<Self>) {
        let (world, executor) = (&self.world, &self.world.executor);
        let stable_offset = || world.broker.borrow().last_stable_offset();
        loop {
            executor.wait(NEVER, || stable_offset() > self.position.get()).await;
            self.fault_point().await;
            if world.chance(world.faults.get().reader_stall) {
                executor.sleep(world.random(MS..10_000 * MS)).await;
            }
            let size = if world.chance(world.faults.get().small_fetch) { world.random(1..4) as i64 } else { 500 };
            let end = stable_offset().min(self.position.get() + size);
            let mut records = world.broker.borrow().fetch(self.position.get()..end);
            executor.sleep(world.latency()).await;
            self.fault_point().await;
            if world.has_defect(Defect::NoRequestHeader) {
                records.iter_mut().for_each(|record| record.headers.retain(|(name, _)| &**name != "errand-of"));
            }
            self.delegated_writes.observe(&records, world.instant());
            let head_start = if world.has_defect(Defect::NoTakeoverWait) { TAKEOVER_WAIT } else { Duration::ZERO };
            self.leases.observe(&records, self.lease_clock() - head_start);
            self.state.replace(records.iter().fold(self.state.take(), |state, record| fold(state, record).0));
            self.delivered.borrow_mut().extend(records.iter().map(|record| record.offset));
            self.position.set(end);
            self.trace(|| format!("has read all offsets below {end}"));
            executor.notify();
        }
    }

    /// The time on the clock that measures write leases.
    pub(super) fn lease_clock(&self) -> Instant {
        let missed = if self.world.has_defect(Defect::LeaseClockStops) { self.frozen_time.get() } else { 0 };
        self.world.instant() - Duration::from_micros(missed)
    }

    pub(super) fn snapshot(&self) -> ClusterState {
        self.state.borrow().clone()
    }

    /// Whether the record at `offset` was committed, or `None` if the reader has not passed it yet.
    pub(super) fn was_committed(&self, offset: i64) -> Option<bool> {
        (self.position.get() > offset).then(|| self.delivered.borrow().contains(&offset))
    }

    pub(super) async fn wait_for_position(&self, position: i64, deadline: Micros) -> Result<(), LogError> {
        let is_reached = self.world.executor.wait(deadline, || self.position.get() >= position).await;
        is_reached.then_some(()).ok_or_else(|| timed_out("reading"))
    }

    pub(super) async fn read_to_end(&self, deadline: Micros) -> Result<(), LogError> {
        let end = self.call(deadline, |world| world.broker.borrow().last_stable_offset()).await;
        self.wait_for_position(end.ok_or_else(|| timed_out("fetching the end offset"))?, deadline).await
    }

    /// Appends a record outside of any transaction.
    pub(super) async fn append(&self, record: ProducerRecord, deadline: Micros) -> Result<i64, LogError> {
        let world = &self.world;
        self.fault_point().await;
        if world.chance(world.faults.get().rejection / 4.0) {
            return Err(LogError::Backend { topic: TOPIC.into(), error: BackendError::Rejected("injected".into()) });
        }
        let arrival = (world.now() + world.latency() + world.write_delay()).max(self.last_append_at.get() + 1);
        self.last_append_at.set(arrival);
        let append = |world: &World| {
            let offset = world.broker.borrow_mut().append(record, world.now());
            world.trace_records("append", offset..offset + 1);
            offset
        };
        self.exchange(arrival, deadline, append).await.ok_or_else(|| timed_out("an append"))
    }

    /// Runs `handler` on the brokers. If this returns `None`, the handler may have run, may still run, or may never
    /// run.
    pub(super) async fn call<T: 'static>(
        &self,
        deadline: Micros,
        handler: impl FnOnce(&World) -> T + 'static,
    ) -> Option<T> {
        self.fault_point().await;
        self.exchange(self.world.now() + self.world.latency(), deadline, handler).await
    }

    /// Like [`Worker::call`], for a request that has already been sent and reaches the brokers at `arrival`.
    pub(super) async fn exchange<T: 'static>(
        &self,
        arrival: Micros,
        deadline: Micros,
        handler: impl FnOnce(&World) -> T + 'static,
    ) -> Option<T> {
        // `None` while the call is in flight. `Some(None)` stands for a connection error after a lost message.
        let response = Rc::new(RefCell::new(None));
        let (world, response_slot) = (self.world.clone(), response.clone());
        self.world.executor.spawn(async move {
            let is_delivered = || !world.chance(world.faults.get().loss);
            world.executor.sleep_until(arrival).await;
            let result = is_delivered().then(|| handler(&world));
            world.executor.notify();
            world.executor.sleep(world.latency()).await;
            response_slot.replace(Some(result.filter(|_| is_delivered())));
            world.executor.notify();
        });
        self.world.executor.wait(deadline, || response.borrow().is_some()).await;
        let result = response.take().flatten();
        self.fault_point().await;
        result
    }

    /// May crash, freeze or fence this worker, or change its access to transactions.
    pub(super) async fn fault_point(&self) {
        let (world, faults) = (&self.world, self.world.faults.get());
        if world.transactions == Transactions::Changing && world.chance(faults.access_change) {
            self.is_denied.set(!self.is_denied.get());
            self.trace(|| format!("{} transactions", if self.is_denied.get() { "loses" } else { "regains" }));
        }
        if world.chance(faults.fence) {
            self.trace(|| "is fenced by another client".into());
            world.broker.borrow_mut().take_lock(world.now());
            world.executor.notify();
        }
        let resumes_at = if world.chance(faults.crash) {
            self.trace(|| "crashes".into());
            self.process.crashed.set(true);
            self.requests.take().into_iter().for_each(|id| world.checker.borrow_mut().abandoned(id));
            world.stats.borrow_mut().crashes += 1;
            NEVER
        } else if world.chance(faults.freeze) {
            self.freeze(world.random(MS..3_000 * MS))
        } else if world.chance(faults.long_freeze) {
            self.freeze(COMPACTION_LAG + world.random(0..20_000 * MS))
        } else {
            return;
        };
        world.executor.sleep_until(resumes_at).await;
    }

    /// Stops all tasks of the process, and returns the time when they resume.
    fn freeze(&self, duration: Micros) -> Micros {
        self.trace(|| format!("freezes for {} ms", duration / MS));
        self.world.stats.borrow_mut().freezes += 1;
        self.frozen_time.set(self.frozen_time.get() + duration);
        self.process.frozen_until.set(self.world.now() + duration);
        self.process.frozen_until.get()
    }

    pub(super) fn trace(&self, event: impl FnOnce() -> String) {
        self.world.trace(|| format!("{} {}", self.name, event()));
    }
}
