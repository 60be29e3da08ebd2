//! Simulates client requests, and connects the production code for delegated writes to a simulated worker. A write is
//! delegated if the worker that holds the write lock performs it for another worker.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use connect_backend::ProducerRecord;
use connect_storage::config_records::{ConfigRecord, TargetState};
use connect_storage::delegated_writes::{ConfigLog, DelegatedWrites, WriteOutcome, WriteResult, write_connector};
use connect_storage::records::RawConfig;
use connect_storage::topic_log::{CheckedWriteError, LogError};
use connect_storage::{ClusterState, config_writes};
use tokio::time::Instant;

use super::checker::RequestId;
use super::executor::NEVER;
use super::faults::Defect;
use super::worker::{QueuedWrite, Worker, timed_out};
use super::{TOPIC, leased};
use crate::clock::{MS, Micros};

/// The setting that [`Operation::Increment`] changes.
pub(super) const COUNTER: &str = "counter";

/// How long a caller waits for a direct write, including its time in the queue.
const WRITE_TIMEOUT: Micros = 30_000 * MS;

/// A change to one connector, modelled on the REST API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    /// `POST`: requires that the name is free.
    Create,
    /// `PUT`: has no precondition.
    Put,
    /// `PUT` with `If-Match`: requires that the configuration is the one at this offset.
    PutIfMatch(i64),
    /// `PATCH`: derives the new configuration from the current one.
    Increment,
    Stop,
    Delete,
}

#[derive(Debug)]
pub(super) struct PreconditionFailed;

pub(super) fn parse_counter(setting: Option<&Option<String>>) -> u64 {
    setting.and_then(|value| value.as_ref()?.parse().ok()).unwrap_or_default()
}

impl Operation {
    fn plan(self, state: &ClusterState, name: &str) -> Result<Vec<ConfigRecord>, PreconditionFailed> {
        let put = |counter: u64| {
            config_writes::put_connector(
                state,
                name,
                RawConfig::from([(COUNTER.to_owned(), Some(counter.to_string()))]),
                None,
            )
        };
        match (self, state.connector(name)) {
            (Operation::Put, _) | (Operation::Create, None) => Ok(put(0)),
            (Operation::PutIfMatch(offset), Some(current)) if current.offset == offset => Ok(put(0)),
            (Operation::Increment, Some(current)) => Ok(put(parse_counter(current.config.get(COUNTER)) + 1)),
            (Operation::Stop, Some(_)) => Ok(config_writes::put_target_state(state, name, TargetState::Stopped)),
            (Operation::Delete, Some(_)) => Ok(config_writes::delete_connector(name)),
            _ => Err(PreconditionFailed),
        }
    }
}

/// Sends one request to a worker and reports its result to the checker.
pub(super) async fn submit(
    worker: Rc<Worker>,
    connector: &'static str,
    operation: Operation,
) -> WriteResult<PreconditionFailed> {
    let world = &worker.world;
    let id = world.checker.borrow_mut().submitted(connector, operation, world.broker.borrow().last_stable_offset());
    world.stats.borrow_mut().requests += 1;
    worker.trace(|| format!("receives request {id}: {operation:?} {connector}"));
    worker.requests.borrow_mut().insert(id);
    let request = Request { worker: &worker, id, was_delegated: Cell::new(false) };
    let result = write_connector(&request, connector, move |state| operation.plan(state, connector)).await;
    worker.requests.borrow_mut().remove(&id);
    worker.trace(|| format!("completes request {id}: {result:?}"));
    match result {
        Err(CheckedWriteError::Rejected(_)) => world.stats.borrow_mut().rejected += 1,
        Err(CheckedWriteError::Unknown(_)) => world.stats.borrow_mut().unknown += 1,
        _ => {}
    }
    world.enforce(world.checker.borrow_mut().completed(id, &result));
    result
}

/// Gives the production code access to the simulated worker for the duration of one request.
struct Request<'a> {
    worker: &'a Worker,
    id: RequestId,
    was_delegated: Cell<bool>,
}

impl Request<'_> {
    fn deadline(&self, limit: Duration) -> Micros {
        self.worker.world.now() + limit.as_micros() as Micros
    }
}

impl ConfigLog for Request<'_> {
    fn topic(&self) -> &str {
        TOPIC
    }

    fn delegated_writes(&self) -> &Arc<DelegatedWrites> {
        &self.worker.delegated_writes
    }

    fn requester_id(&self) -> Option<&str> {
        // A real worker uses the write lock queue to guess whether another worker holds the lock. Safety must not
        // depend on that guess, so the simulation often guesses wrong on purpose.
        let probability = if self.worker.holds_lock.get() { 0.3 } else { 0.9 };
        self.worker.world.chance(probability).then_some(&self.worker.name)
    }

    fn new_request_number(&self) -> i64 {
        self.id as i64
    }

    fn snapshot(&self) -> ClusterState {
        self.worker.snapshot()
    }

    async fn wait_for_state(&self, condition: impl Fn(&ClusterState) -> bool + Send, limit: Duration) -> bool {
        let world = &self.worker.world;
        let deadline = if world.has_defect(Defect::NoTimeout) { NEVER } else { self.deadline(limit) };
        let is_met = world.executor.wait(deadline, || condition(&self.worker.snapshot())).await;
        self.worker.fault_point().await;
        is_met
    }

    async fn read_to_end(&self, limit: Duration) -> Result<(), LogError> {
        self.worker.read_to_end(self.deadline(limit)).await
    }

    async fn wait_until_read(&self, offset: i64, limit: Duration) -> Result<(), LogError> {
        self.worker.wait_for_position(offset + 1, self.deadline(limit)).await
    }

    async fn append_unchecked(&self, record: ProducerRecord, limit: Duration) -> Result<i64, LogError> {
        self.was_delegated.set(true);
        let offset = self.worker.append(record, self.deadline(limit)).await?;
        // With an offset of -1, the requester believes that it has already read its own request record.
        Ok(if self.worker.world.has_defect(Defect::RejectionBeforeRequest) { -1 } else { offset })
    }

    async fn write_directly<E: Send + 'static>(
        &self,
        mut check: impl FnMut(&ClusterState) -> Result<Vec<ConfigRecord>, E> + Send + 'static,
    ) -> WriteResult<E> {
        let world = &self.worker.world;
        let (id, (rejection_sender, rejections)) = (self.id, mpsc::channel());
        let check = Box::new(move |state: &ClusterState| {
            let records = check(state).map_err(|rejection| rejection_sender.send(rejection)).ok()?;
            Some(records.iter().map(|record| leased::with_request_id(record.encode(TOPIC), id)).collect())
        });
        let reply = Rc::new(RefCell::new(None));
        self.worker.queue.borrow_mut().push(QueuedWrite { request: self.id, check, reply: Rc::downgrade(&reply) });
        world.executor.notify();
        world.executor.wait(world.now() + WRITE_TIMEOUT, || reply.borrow().is_some()).await;
        match reply.take() {
            Some(WriteOutcome::Written(offsets)) => {
                world.stats.borrow_mut().fallbacks += u64::from(self.was_delegated.get() && !offsets.is_empty());
                Ok(offsets)
            }
            Some(WriteOutcome::Rejected) => {
                Err(CheckedWriteError::Rejected(rejections.try_iter().last().expect("a failed check sends its reason")))
            }
            Some(WriteOutcome::Failed(error)) => Err(error.widen()),
            None => Err(CheckedWriteError::Unknown(timed_out("a direct write"))),
        }
    }

    fn now(&self) -> Instant {
        let world = &self.worker.world;
        // With a start time in the future, the request never appears old enough to have been compacted.
        let skew = if world.has_defect(Defect::NoCompactionLimit) { Duration::from_secs(3600) } else { Duration::ZERO };
        world.instant() + skew
    }
}
