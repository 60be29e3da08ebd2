//! Connects the production write lease protocol to a simulated worker, and models the producer that appends under a
//! lease.

use std::convert::Infallible;
use std::time::Duration;

use connect_backend::{BackendError, ProducerRecord};
use connect_storage::ClusterState;
use connect_storage::delegated_writes::WriteOutcome;
use connect_storage::topic_log::{CheckedWriteError, LogError};
use connect_storage::write_lease::{AppendError, DELIVERY_TIMEOUT, LeaseId, LeaseLog, WriteLeases, write_under_lease};
use tokio::time::Instant;

use super::TOPIC;
use super::checker::RequestId;
use super::faults::Defect;
use super::transactional::request_of_record;
use super::worker::{QueuedWrite, Worker, timed_out};
use super::world::World;
use crate::clock::{MS, Micros};

/// Writes the batch under a lease, together with the pending delegated writes.
pub(super) async fn write(
    worker: &Worker,
    writes: &mut [QueuedWrite],
) -> Result<Vec<WriteOutcome>, CheckedWriteError<Infallible>> {
    worker.world.stats.borrow_mut().leased += 1;
    let mut checks: Vec<_> = writes.iter_mut().map(|write| &mut write.check).collect();
    write_under_lease(&mut Access(worker), &mut checks, Some(&worker.delegated_writes)).await
}

pub(super) fn is_last_writer(worker: &Worker) -> bool {
    worker.leases.last_writer().is_some_and(|name| *name == *worker.name)
}

/// Labels a record of a direct write, so that the checker can attribute it when the brokers store it.
pub(super) fn with_request_id(record: ProducerRecord, id: RequestId) -> ProducerRecord {
    ProducerRecord { headers: vec![("request".into(), Some(id.to_string().into()))], ..record }
}

/// Handles an append on the brokers, and reports each request in it to the checker.
fn store(world: &World, records: &[ProducerRecord]) -> Vec<i64> {
    let mut offsets = Vec::new();
    for group in records.chunk_by(|a, b| request_of_record(a) == request_of_record(b)) {
        let append = |record: &ProducerRecord| world.broker.borrow_mut().append(record.clone(), world.now());
        offsets.extend(group.iter().map(append));
        let end = offsets.last().map_or(0, |last| last + 1);
        let stored = end - group.len() as i64..end;
        world.trace_records("lease append", stored.clone());
        if let Some(request) = request_of_record(&group[0]) {
            world.stats.borrow_mut().delegated += u64::from(group[0].headers[0].0 != "request");
            let stored = world.broker.borrow().fetch(stored);
            world.enforce(world.checker.borrow_mut().committed(request, &stored));
        }
    }
    offsets
}

/// Gives the production code access to the simulated worker.
struct Access<'a>(&'a Worker);

impl Access<'_> {
    fn deadline(&self, timeout: Duration) -> Micros {
        self.0.world.now() + timeout.as_micros() as Micros
    }
}

impl LeaseLog for Access<'_> {
    fn topic(&self) -> &str {
        TOPIC
    }

    fn worker_id(&self) -> &str {
        &self.0.name
    }

    fn leases(&self) -> &WriteLeases {
        &self.0.leases
    }

    fn new_lease_id(&self) -> LeaseId {
        self.0.world.random(0..u64::MAX)
    }

    fn snapshot(&self) -> ClusterState {
        self.0.snapshot()
    }

    fn now(&self) -> Instant {
        self.0.lease_clock()
    }

    async fn wait_until(&self, condition: impl Fn(&WriteLeases) -> bool + Send, timeout: Duration) {
        self.0.world.executor.wait(self.deadline(timeout), || condition(&self.0.leases)).await;
        self.0.fault_point().await;
    }

    async fn read_to_end(&self, timeout: Duration) -> Result<(), LogError> {
        if self.0.world.has_defect(Defect::NoCatchUpUnderLease) {
            return Ok(());
        }
        self.0.read_to_end(self.deadline(timeout)).await
    }

    async fn wait_until_read(&self, offset: i64, timeout: Duration) -> Result<(), LogError> {
        let read = self.0.wait_for_position(offset + 1, self.deadline(timeout)).await;
        self.0.fault_point().await;
        read
    }

    async fn append_once(&mut self, records: &[ProducerRecord], timeout: Duration) -> Result<Vec<i64>, AppendError> {
        let (world, faults) = (&self.0.world, self.0.world.faults.get());
        if world.chance(faults.rejection / 4.0) {
            let error = BackendError::Rejected("injected".into());
            return Err(AppendError::Rejected(LogError::Backend { topic: TOPIC.into(), error }));
        }
        let queue_time = if world.chance(faults.delay) { world.random(0..10_000 * MS) } else { 0 };
        let arrival = world.now() + queue_time + world.latency() + world.write_delay();
        let is_expired = arrival > self.deadline(DELIVERY_TIMEOUT) && !world.has_defect(Defect::NoDeliveryTimeout);
        let (mut records, count) = (records.to_vec(), records.len());
        if is_expired {
            records.clear();
        } else if count > 1 && world.chance(faults.loss * 4.0) {
            // The producer split the records into two batches, and only the first one arrives.
            records.truncate(world.random(1..count as u64) as usize);
            world.stats.borrow_mut().partial_appends += 1;
        }
        let stored = self.0.exchange(arrival, self.deadline(timeout), move |world| store(world, &records)).await;
        stored.filter(|offsets| offsets.len() == count).ok_or_else(|| AppendError::Unconfirmed(timed_out("an append")))
    }

    async fn append_with_retries(&self, records: Vec<ProducerRecord>, timeout: Duration) -> Result<i64, LogError> {
        let (deadline, mut last_offset) = (self.deadline(timeout), -1);
        for record in records {
            last_offset = self.0.append(record, deadline).await?;
        }
        Ok(last_offset)
    }
}
