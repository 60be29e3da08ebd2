//! Implements the task that fetches a log's end offsets for all callers, as the [`EndSchedule`] directs, and publishes
//! each partition's result as soon as it arrives.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::end_schedule::{EndSchedule, Lookup, Request, Ticket};
use super::{LogError, LogSettings, Shared};
use connect_backend::{Backend, BackendError, PartitionLeader, RecordReader, TopicPartition};

/// Timeout for an end offset request, regardless of how long its callers wait. The Kafka backend gives the leader half
/// of this time, and then closes the connection and tries again.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// The latest results for one partition.
#[derive(Debug, Clone, Default)]
pub struct PartitionEnd {
    /// The newest end offset, and the highest ticket that was issued before it was requested.
    pub answer: Option<(Ticket, i64)>,
    /// The newest error, unless a request with the same or a higher ticket has succeeded.
    pub failure: Option<(Ticket, BackendError)>,
}

impl PartitionEnd {
    /// Returns the end offset if it was requested after `ticket` was issued.
    pub(super) fn offset_since(&self, ticket: Ticket) -> Option<i64> {
        self.answer.filter(|(answered, _)| *answered >= ticket).map(|(_, offset)| offset)
    }

    /// Returns the error if its request was sent after `ticket` was issued.
    pub(super) fn failure_since(&self, ticket: Ticket) -> Option<&BackendError> {
        self.failure.as_ref().filter(|(failed, _)| *failed >= ticket).map(|(_, error)| error)
    }

    fn record(&mut self, ticket: Ticket, result: Result<i64, &BackendError>) {
        if self.offset_since(ticket).is_some() {
            return;
        }

        match result {
            Ok(offset) => {
                self.answer = Some((ticket, offset));
                self.failure.take_if(|(failed, _)| *failed <= ticket);
            }
            Err(_) if self.failure.as_ref().is_some_and(|(failed, _)| *failed > ticket) => {}
            Err(error) => self.failure = Some((ticket, error.clone())),
        }
    }
}

/// What callers are waiting for.
#[derive(Clone, Copy, Default)]
pub(super) struct Demand {
    ticket: Ticket,
    /// When the last caller gives up. Nothing is sent after that.
    until: Option<Instant>,
}

impl Shared {
    pub(super) fn request_end_offsets(&self, timeout: Duration) -> Ticket {
        let mut ticket = Ticket::default();
        self.end_demand.send_modify(|demand| {
            ticket = Ticket(demand.ticket.0 + 1);
            *demand = Demand { ticket, until: demand.until.max(Some(Instant::now() + timeout)) };
        });
        ticket
    }

    /// Waits until every partition has an end offset for `ticket`. Transient errors are retried until `timeout`.
    pub(super) async fn await_end_offsets(&self, ticket: Ticket, timeout: Duration) -> Result<Vec<i64>, LogError> {
        let deadline = Instant::now() + timeout;
        let mut ends = self.ends.subscribe();

        loop {
            self.check_not_lost(&self.progress.borrow())?;
            if let Some(outcome) = outcome(&ends.borrow_and_update(), ticket) {
                return outcome.map_err(|error| self.backend_error(error));
            }

            if timeout_at(deadline, ends.changed()).await.is_err() {
                let failure = ends.borrow().iter().find_map(|end| end.failure_since(ticket).cloned());
                return Err(match failure {
                    Some(error) => self.backend_error(error),
                    None => self.timeout_error("fetching the end offsets", timeout),
                });
            }
        }
    }
}

/// Returns the end offsets for `ticket` or a permanent error, or `None` if the caller has to wait.
fn outcome(ends: &[PartitionEnd], ticket: Ticket) -> Option<Result<Vec<i64>, BackendError>> {
    let offsets: Option<Vec<i64>> = ends.iter().map(|end| end.offset_since(ticket)).collect();
    let mut failures = ends.iter().filter_map(|end| end.failure_since(ticket));
    offsets.map(Ok).or_else(|| failures.find(|error| !error.is_retriable()).cloned().map(Err))
}

enum Completed {
    /// The request, the log's positions before it was sent, and the result.
    Request(Request, Vec<i64>, Result<Vec<i64>, BackendError>),
    Lookup(Lookup, Result<Vec<PartitionLeader>, BackendError>),
}

/// A call in flight. It returns its reader, unless none could be opened.
type Call = BoxFuture<'static, (Option<Box<dyn RecordReader>>, Completed)>;

pub(super) struct EndPoller {
    backend: Arc<dyn Backend>,
    settings: LogSettings,
    partitions: Vec<TopicPartition>,
    shared: Arc<Shared>,
    /// Makes the monitor check whether the topic still exists.
    topic_check: Arc<Notify>,
    schedule: EndSchedule,
    /// A reader makes one call at a time. These have no partitions assigned, and so no connections of their own.
    idle_readers: Vec<Box<dyn RecordReader>>,
}

impl EndPoller {
    pub(super) fn new(
        backend: Arc<dyn Backend>,
        settings: LogSettings,
        partitions: Vec<TopicPartition>,
        shared: Arc<Shared>,
        topic_check: Arc<Notify>,
    ) -> EndPoller {
        let schedule = EndSchedule::new(partitions.len());
        EndPoller { backend, settings, partitions, shared, topic_check, schedule, idle_readers: Vec::new() }
    }

    pub(super) async fn run(mut self) {
        let mut demand: watch::Receiver<Demand> = self.shared.end_demand.subscribe();
        let mut calls = FuturesUnordered::new();

        loop {
            let (Demand { ticket, until }, now) = (*demand.borrow_and_update(), Instant::now());
            let mut wake_at = None;
            if until.is_some_and(|until| now < until) {
                let plan = self.schedule.plan(ticket, now);
                calls.extend(plan.requests.into_iter().map(|request| self.send(request)));
                calls.extend(plan.lookup.map(|lookup| self.look_up(lookup)));
                wake_at = plan.wake_at;
            }

            tokio::select! {
                biased;
                Some((reader, completed)) = calls.next() => {
                    self.idle_readers.extend(reader);
                    self.complete(completed);
                }
                // Cannot fail, because `shared` keeps the sender alive.
                _ = demand.changed() => {}
                () = sleep_until(wake_at.unwrap_or(now)), if wake_at.is_some() => {}
            }
        }
    }

    fn reader(&mut self) -> Result<Box<dyn RecordReader>, BackendError> {
        match self.idle_readers.pop() {
            Some(reader) => Ok(reader),
            None => self.backend.reader(&self.settings.reader, self.settings.isolation),
        }
    }

    fn send(&mut self, request: Request) -> Call {
        let positions = self.shared.progress.borrow().positions.clone();
        let partitions: Vec<_> = request.partitions.iter().map(|index| self.partitions[*index].clone()).collect();
        let reader = self.reader();

        let call = async move {
            let reader = match reader {
                Ok(reader) => reader,
                Err(error) => return (None, Completed::Request(request, positions, Err(error))),
            };
            let response = reader.end_offsets(&partitions, REQUEST_TIMEOUT);
            let result = response.await;
            (Some(reader), Completed::Request(request, positions, result))
        };
        call.boxed()
    }

    fn look_up(&mut self, lookup: Lookup) -> Call {
        let (reader, topic) = (self.reader(), self.shared.topic.clone());

        let call = async move {
            let mut reader = match reader {
                Ok(reader) => reader,
                Err(error) => return (None, Completed::Lookup(lookup, Err(error))),
            };
            let result = reader.partition_leaders(&topic, lookup.broker, LOOKUP_TIMEOUT).await;
            (Some(reader), Completed::Lookup(lookup, result))
        };
        call.boxed()
    }

    fn complete(&mut self, completed: Completed) {
        match completed {
            Completed::Request(request, positions, result) => {
                self.schedule.complete(&request, result.is_ok(), Instant::now());
                match &result {
                    Ok(offsets) => self.check_offsets(&request, &positions, offsets),
                    Err(BackendError::UnknownPartition(_)) => self.topic_check.notify_one(),
                    Err(_) => {}
                }
                self.publish(&request, &result);
            }
            Completed::Lookup(lookup, result) => {
                if let Err(error) = &result {
                    tracing::debug!(topic = %self.shared.topic, %error, "cannot look up the partition leaders");
                }
                self.schedule.complete_lookup(lookup, &result.unwrap_or_default());
            }
        }
    }

    /// Marks the log as lost if it has shrunk, and makes the reader aim for the new end offsets.
    fn check_offsets(&self, request: &Request, positions: &[i64], offsets: &[i64]) {
        let ends = request.partitions.iter().copied().zip(offsets.iter().copied());
        if let Some((index, end)) = ends.clone().find(|(index, end)| *end < positions[*index]) {
            let position = positions[index];
            let reason = format!("partition {index} was read up to offset {position}, but now ends at {end}");
            self.shared.mark_lost(&reason);
        }

        self.shared.register_awaited_ends(ends);
    }

    /// Publishes a result. For a lost log, this only wakes the callers, because its end offsets must not renew a lease.
    fn publish(&self, request: &Request, result: &Result<Vec<i64>, BackendError>) {
        let is_lost = self.shared.progress.borrow().lost.is_some();
        self.shared.ends.send_modify(|ends| {
            for (position, index) in request.partitions.iter().enumerate().filter(|_| !is_lost) {
                ends[*index].record(request.ticket, result.as_ref().map(|offsets| offsets[position]));
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_results_do_not_replace_newer_ones() {
        let (mut end, error) = (PartitionEnd::default(), BackendError::Retriable("no leader".into()));
        end.record(Ticket(5), Ok(50));
        end.record(Ticket(3), Ok(30));
        end.record(Ticket(4), Err(&error));
        assert_eq!((end.offset_since(Ticket(5)), end.offset_since(Ticket(6))), (Some(50), None));
        assert!(end.failure.is_none());

        end.record(Ticket(7), Err(&error));
        end.record(Ticket(6), Ok(60));
        assert!(end.failure_since(Ticket(7)).is_some() && end.offset_since(Ticket(6)) == Some(60));

        end.record(Ticket(7), Ok(70));
        assert!(end.failure.is_none());
    }
}
