//! Implements the status actor, which writes records to the status topic. The records of each unit are written one at a
//! time and in order, so that its last record always reflects its latest state. The actor stops with its herder.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use futures_util::stream::{self, Stream, StreamExt};
use tokio::sync::mpsc;

use super::supervision::backoff;
use crate::runtime::lease;
use connect_cluster::{Millis, Token};
use connect_failpoints::Failpoint;
use connect_storage::status_records::{StatusRecord, UnitId};
use connect_storage::status_store::StatusStore;
use connect_storage::topic_log::LogError;
use connect_storage::warn_limit::WarnLimit;
use connect_storage::warn_or_debug;

/// Timeout for one status write.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of concurrent writes, each for a different unit. Further writes are queued.
const WRITES_MAX: usize = 256;

/// The purpose of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WritePurpose {
    /// An ownership record, which claims or releases a unit. The control plane waits for the result.
    Ownership(Token),
    /// The state of a unit. A queued state write is replaced by a newer one, and a failed state write is retried.
    State,
}

/// Herder to status actor: write a status record.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct WriteStatus {
    pub unit: UnitId,
    /// The record; `None` for a tombstone.
    pub record: Option<StatusRecord>,
    pub purpose: WritePurpose,
}

/// Herder to status actor: drop the unit's queued state writes, and respond once it has no write in flight.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct SealUnit {
    pub unit: UnitId,
    /// The number of the unit's claim, which is echoed in the response.
    pub claim: u64,
}

/// Herder to status actor: hold back the unit's state writes while it has no lease, or let them continue. Another
/// worker may have claimed the unit, and a state would replace that claim.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct HoldStates {
    pub unit: UnitId,
    pub is_held: bool,
}

/// Herder to status actor: the stored state of a unit that has a lease is wrong. The record is written unless the unit
/// has a pending write, so that slow brokers do not cause more writes.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct RepairStatus {
    pub unit: UnitId,
    pub record: StatusRecord,
}

/// Status actor to herder.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub enum StatusResponse {
    /// An ownership record write has finished.
    Written(Token, Result<(), LogError>),
    /// A state write for this unit, started at the given time, failed without an acknowledgement.
    Unacknowledged(UnitId, Millis),
    /// The response to [`SealUnit`], with its claim number: the unit has no write in flight.
    Sealed(UnitId, u64),
}

#[derive(Default)]
struct UnitWriteQueue {
    waiting: VecDeque<(Option<StatusRecord>, WritePurpose)>,
    /// The write in flight.
    writing: Option<(Option<StatusRecord>, WritePurpose)>,
    /// When the write in flight started.
    started_at: Millis,
    failures: u32,
    /// Whether a failed state write is waiting for a retry. Ownership records and seals do not wait for the backoff.
    in_backoff: bool,
    /// The claim of a pending [`SealUnit`] request, which is answered once no write is in flight.
    sealing: Option<u64>,
}

pub struct StatusActor {
    store: Arc<StatusStore>,
    herder: Recipient<StatusResponse>,
    queues: HashMap<UnitId, UnitWriteQueue>,
    /// The units whose state writes are held back; see [`HoldStates`].
    held: HashSet<UnitId>,
    /// Feeds the single stream that executes all writes. One stream is used because an actor polls all of its futures
    /// on every wakeup. The channel holds at most one write per unit, so it needs no bound.
    writes: mpsc::UnboundedSender<Write>,
    /// The receiver for `writes`, until the actor has started.
    write_receiver: Option<mpsc::UnboundedReceiver<Write>>,
    /// Limits the warnings about failed writes. All units share one limit, because an outage fails the writes of all of
    /// them.
    warnings: WarnLimit,
}

/// A write that waits for one of the [`WRITES_MAX`] slots.
struct Write {
    unit: UnitId,
    record: Option<StatusRecord>,
    /// Fails if the worker has lost its lease or was evicted during the wait.
    discard_check: Box<dyn FnOnce() -> Result<(), LogError> + Send>,
}

impl Write {
    fn new(store: &StatusStore, unit: UnitId, record: Option<StatusRecord>) -> Self {
        Write { unit, record, discard_check: Box::new(store.log().discard_check()) }
    }
}

/// The result of a finished write.
struct Written {
    unit: UnitId,
    result: Result<(), LogError>,
}

impl StatusActor {
    /// Creates an actor that writes to `store` and sends its responses to `herder`.
    pub fn new(store: Arc<StatusStore>, herder: Recipient<StatusResponse>) -> Self {
        let (writes, write_receiver) = mpsc::unbounded_channel();
        StatusActor {
            store,
            herder,
            queues: HashMap::new(),
            held: HashSet::new(),
            writes,
            write_receiver: Some(write_receiver),
            warnings: WarnLimit::default(),
        }
    }

    #[cfg(test)]
    pub(super) fn has_failed(&self, unit: &UnitId) -> bool {
        self.queues.get(unit).is_some_and(|queue| queue.failures > 0)
    }

    #[cfg(test)]
    pub(super) fn is_held(&self, unit: &UnitId) -> bool {
        self.held.contains(unit)
    }

    fn start_next_write(&mut self, unit: UnitId, context: &mut Context<Self>) {
        if !self.herder.connected() {
            // The herder has crashed and its claims are void. A later write could be mistaken for a write of the next
            // herder.
            return context.stop();
        }
        let Some(queue) = self.queues.get_mut(&unit) else { return };
        if queue.writing.is_some() {
            return;
        }
        let in_backoff = queue.in_backoff;
        if let Some(claim) = queue.sealing.take() {
            self.herder.do_send(StatusResponse::Sealed(unit.clone(), claim));
        }
        let states_must_wait = in_backoff || self.held.contains(&unit);
        if states_must_wait && queue.waiting.front().is_some_and(|(_, purpose)| *purpose == WritePurpose::State) {
            return;
        }
        let Some((record, purpose)) = queue.waiting.pop_front() else {
            if !in_backoff {
                self.queues.remove(&unit);
            }
            return;
        };
        queue.writing = Some((record.clone(), purpose));
        queue.started_at = lease::now();
        // The receiver is only dropped with this actor.
        _ = self.writes.send(Write::new(&self.store, unit, record));
    }

    /// Executes writes concurrently and yields their results.
    fn execute_writes(
        store: Arc<StatusStore>,
        mut writes: mpsc::UnboundedReceiver<Write>,
    ) -> impl Stream<Item = Written> + use<> {
        let write = move |Write { unit, record, discard_check }| {
            let store = store.clone();
            async move {
                let result = match discard_check() {
                    Ok(()) => store.put(&unit, record, WRITE_TIMEOUT).await.map(drop),
                    discarded => discarded,
                };
                Written { unit, result }
            }
        };
        stream::poll_fn(move |context| writes.poll_recv(context)).map(write).buffer_unordered(WRITES_MAX)
    }

    fn on_written(&mut self, unit: UnitId, result: Result<(), LogError>, context: &mut Context<Self>) {
        let Some(queue) = self.queues.get_mut(&unit) else { return };
        let Some((record, purpose)) = queue.writing.take() else { return };
        let started_at = queue.started_at;
        match (&result, purpose) {
            (Ok(()), _) => queue.failures = 0,
            (Err(error), WritePurpose::State) => {
                let should_warn = self.warnings.allows(error.is_retriable());
                warn_or_debug!(should_warn, %unit, %error, "failed to write a status; retrying");
                queue.failures += 1;
                // After a retriable error, the record may or may not have been stored, so tell the herder. Any other
                // error is a definite rejection by the partition leader.
                if error.is_retriable() {
                    self.herder.do_send(StatusResponse::Unacknowledged(unit.clone(), started_at));
                }
                if queue.sealing.is_none() && queue.waiting.is_empty() {
                    queue.waiting.push_back((record, purpose));
                    queue.in_backoff = true;
                    let retried_unit = unit.clone();
                    context.run_later(backoff(queue.failures - 1), move |actor, context| {
                        if let Some(queue) = actor.queues.get_mut(&retried_unit) {
                            queue.in_backoff = false;
                        }
                        actor.start_next_write(retried_unit, context);
                    });
                }
            }
            (Err(_), WritePurpose::Ownership(_)) => {}
        }
        if let WritePurpose::Ownership(token) = purpose {
            self.herder.do_send(StatusResponse::Written(token, result));
        }
        self.start_next_write(unit, context);
    }
}

impl Actor for StatusActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        if let Some(writes) = self.write_receiver.take() {
            context.add_stream(StatusActor::execute_writes(self.store.clone(), writes));
        }
    }
}

impl StreamHandler<Written> for StatusActor {
    fn handle(&mut self, Written { unit, result }: Written, context: &mut Context<Self>) {
        self.on_written(unit, result, context);
    }

    /// Overrides the default, which would stop the actor. The stream ends only when the actor itself stops.
    fn finished(&mut self, _: &mut Context<Self>) {}
}

impl Handler<WriteStatus> for StatusActor {
    type Result = ();
    fn handle(&mut self, WriteStatus { unit, record, purpose }: WriteStatus, context: &mut Context<Self>) {
        Failpoint::StatusActor.hit();
        let queue = self.queues.entry(unit.clone()).or_default();
        if let WritePurpose::Ownership(_) = purpose {
            // Drop the queued states, because the ownership record supersedes them.
            queue.waiting.retain(|(_, purpose)| *purpose != WritePurpose::State);
            queue.in_backoff = false;
        }
        match queue.waiting.back_mut() {
            Some(last) if last.1 == WritePurpose::State && purpose == WritePurpose::State => *last = (record, purpose),
            _ => queue.waiting.push_back((record, purpose)),
        }
        self.start_next_write(unit, context);
    }
}

impl Handler<HoldStates> for StatusActor {
    type Result = ();
    fn handle(&mut self, HoldStates { unit, is_held }: HoldStates, context: &mut Context<Self>) {
        if is_held {
            self.held.insert(unit);
        } else {
            self.held.remove(&unit);
            self.start_next_write(unit, context);
        }
    }
}

impl Handler<RepairStatus> for StatusActor {
    type Result = ();
    fn handle(&mut self, RepairStatus { unit, record }: RepairStatus, context: &mut Context<Self>) {
        self.held.remove(&unit);

        let queue = self.queues.entry(unit.clone()).or_default();
        if queue.writing.is_none() && queue.waiting.is_empty() {
            tracing::info!(%unit, "the stored status is out of date; writing it again");
            queue.waiting.push_back((Some(record), WritePurpose::State));
        }

        self.start_next_write(unit, context);
    }
}

impl Handler<SealUnit> for StatusActor {
    type Result = ();
    fn handle(&mut self, SealUnit { unit, claim }: SealUnit, context: &mut Context<Self>) {
        self.held.remove(&unit);
        let queue = self.queues.entry(unit.clone()).or_default();
        queue.waiting.retain(|(_, purpose)| *purpose != WritePurpose::State);
        queue.in_backoff = false;
        // Failed state writes are no longer retried.
        queue.failures = 0;
        queue.sealing = Some(claim);
        self.start_next_write(unit, context);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use connect_backend::{ClientSettings, Isolation, NewTopic, memory};
    use connect_storage::status_records::UnitState;
    use connect_storage::topic_log::LogSettings;

    async fn open_store(name: &str) -> StatusStore {
        let backend = memory::open(name);
        let topic =
            NewTopic { name: "status".into(), partitions: 5, replication_factor: 1, config: Default::default() };
        backend.admin().create_topic(&topic).await.unwrap();
        let (reader, writer) = (ClientSettings::new(), ClientSettings::new());
        let settings = LogSettings { reader, writer, writer_max_bytes: 1 << 20, isolation: Isolation::ReadUncommitted };

        StatusStore::open(backend, "status", settings).await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn discard_fails_the_writes_that_wait_for_a_slot() {
        let store = open_store("statuses-discarded").await;
        let (writes, write_receiver) = mpsc::unbounded_channel();

        writes.send(Write::new(&store, UnitId::Task("c".into(), 0), None)).unwrap();
        store.log().discard_unsent();
        writes.send(Write::new(&store, UnitId::Task("c".into(), 1), None)).unwrap();
        drop(writes);

        let written: Vec<Written> = StatusActor::execute_writes(Arc::new(store), write_receiver).collect().await;
        let stored: Vec<_> = written.into_iter().filter(|it| it.result.is_ok()).map(|it| it.unit).collect();
        assert_eq!(stored, [UnitId::Task("c".into(), 1)]);
    }

    /// Each acknowledgement takes a second, so sequential writes would take minutes.
    #[tokio::test(start_paused = true)]
    async fn statuses_of_different_units_are_written_concurrently() {
        const NAME: &str = "statuses-together";
        let store = open_store(NAME).await;
        memory::faults(NAME).delay_acks(Duration::from_secs(1));
        let state = UnitState::Running;
        let record = StatusRecord {
            state,
            trace: None,
            worker_id: "w".into(),
            generation: 0,
            version: None,
            ownership: None,
            restart: None,
            stall: None,
            failure: None,
            skipped: None,
            runtime: None,
        };
        let (writes, write_receiver) = mpsc::unbounded_channel();
        for task in 0..2 * WRITES_MAX as u32 {
            writes.send(Write::new(&store, UnitId::Task("c".into(), task), Some(record.clone()))).unwrap();
        }
        drop(writes);
        let started_at = tokio::time::Instant::now();
        let written: Vec<Written> = StatusActor::execute_writes(Arc::new(store), write_receiver).collect().await;
        assert_eq!(written.iter().filter(|written| written.result.is_ok()).count(), 2 * WRITES_MAX);
        assert!(started_at.elapsed() < Duration::from_secs(4), "{:?}", started_at.elapsed());
    }
}
