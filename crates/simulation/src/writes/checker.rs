//! Checks that the results reported to simulated clients agree with the records committed to the config topic.
//!
//! The checker has its own model of the connectors and shares only the record decoder with the code under test. It
//! does not know how a write reached the log.

use std::collections::BTreeMap;

use connect_backend::ConsumerRecord;
use connect_storage::ClusterState;
use connect_storage::config_records::ConfigRecord;
use connect_storage::delegated_writes::WriteResult;
use connect_storage::topic_log::CheckedWriteError;

use super::client::{COUNTER, Operation, PreconditionFailed, parse_counter};

/// The index of a request in submission order. If another worker is asked to perform the write, the index also serves
/// as the request number.
pub(super) type RequestId = usize;

/// The result of a check. `Err` describes the violated invariant.
pub(super) type Verdict = Result<(), String>;

/// The current configuration of a connector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Version {
    offset: i64,
    counter: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    Pending,
    /// The client was told that the request had no effect.
    ReportedNoEffect,
    /// The client got any other result, or lost its worker.
    Finished,
}

struct Request {
    connector: &'static str,
    operation: Operation,
    progress: Progress,
    /// Whether the precondition was false at any time since the request was submitted.
    may_be_rejected: bool,
    /// The offsets of the request's committed records, or `None` if it has not taken effect.
    committed_offsets: Option<Vec<i64>>,
}

#[derive(Default)]
pub(super) struct Checker {
    connectors: BTreeMap<&'static str, Version>,
    requests: Vec<Request>,
    /// The first offset of each change, its connector, and the version that it replaced.
    changes: Vec<(i64, &'static str, Option<Version>)>,
}

fn precondition_holds(operation: Operation, current: Option<Version>) -> bool {
    match operation {
        Operation::Put => true,
        Operation::Create => current.is_none(),
        Operation::Increment | Operation::Stop | Operation::Delete => current.is_some(),
        Operation::PutIfMatch(offset) => current.is_some_and(|current| current.offset == offset),
    }
}

impl Checker {
    /// Registers a request. An open transaction hides the records from `stable_offset` on. A change that was appended
    /// there under a lease cannot have been read or acknowledged yet, so the request may be ordered before it.
    pub(super) fn submitted(&mut self, connector: &'static str, operation: Operation, stable_offset: i64) -> RequestId {
        let hidden = self.changes.iter().filter(|(offset, name, _)| *offset >= stable_offset && *name == connector);
        let mut versions = hidden.map(|(.., before)| *before).chain([self.connectors.get(connector).copied()]);
        let may_be_rejected = versions.any(|version| !precondition_holds(operation, version));
        let progress = Progress::Pending;
        self.requests.push(Request { connector, operation, progress, may_be_rejected, committed_offsets: None });
        self.requests.len() - 1
    }

    /// Applies a request's committed records to the model. Calls must be in log order.
    pub(super) fn committed(&mut self, id: RequestId, records: &[ConsumerRecord]) -> Verdict {
        let request = &mut self.requests[id];
        let (connector, operation) = (request.connector, request.operation);
        let before = self.connectors.get(connector).copied();
        if request.committed_offsets.replace(records.iter().map(|record| record.offset).collect()).is_some() {
            return Err(format!("request {id} took effect twice"));
        }
        if request.progress == Progress::ReportedNoEffect {
            return Err(format!("request {id} took effect after its client was told that it had not"));
        }
        if !precondition_holds(operation, before) {
            return Err(format!("request {id} ({operation:?}) took effect although its precondition was false"));
        }
        self.changes.extend(records.first().map(|first| (first.offset, connector, before)));
        let mut after = before;
        for ConsumerRecord { offset, key, value, .. } in records {
            let record = ConfigRecord::decode(*offset, key.as_ref(), value.as_ref());
            if let ConfigRecord::Connector(_, config) = record.map_err(|error| error.to_string())? {
                after = config.map(|config| Version { offset: *offset, counter: parse_counter(config.get(COUNTER)) });
            }
        }
        if operation == Operation::Increment && after.map(|new| new.counter) != before.map(|old| old.counter + 1) {
            return Err(format!("request {id} lost an update: it incremented {before:?} to {after:?}"));
        }
        match after {
            Some(version) => self.connectors.insert(connector, version),
            None => self.connectors.remove(connector),
        };
        for other in self.requests.iter_mut().filter(|other| other.connector == connector) {
            other.may_be_rejected |= !precondition_holds(other.operation, after);
        }
        Ok(())
    }

    /// Checks the result that the client received.
    pub(super) fn completed(&mut self, id: RequestId, result: &WriteResult<PreconditionFailed>) -> Verdict {
        let request = &mut self.requests[id];
        let reports_no_effect =
            matches!(result, Err(CheckedWriteError::Rejected(_) | CheckedWriteError::NotWritten(_)));
        request.progress = if reports_no_effect { Progress::ReportedNoEffect } else { Progress::Finished };
        match (result, &request.committed_offsets) {
            (Ok(_) | Err(CheckedWriteError::NotReadBack(_)), None) => {
                Err(format!("request {id} succeeded but had no effect"))
            }
            (Ok(reported), Some(actual)) if reported != actual => {
                Err(format!("request {id} reported the offsets {reported:?} instead of {actual:?}"))
            }
            (_, Some(_)) if reports_no_effect => {
                Err(format!("request {id} took effect but its client was told it had not"))
            }
            (Err(CheckedWriteError::Rejected(_)), None) if !request.may_be_rejected => {
                Err(format!("request {id} was rejected although its precondition was always true"))
            }
            _ => Ok(()),
        }
    }

    /// Marks a request as finished without a result, because the worker that handled it has crashed.
    pub(super) fn abandoned(&mut self, id: RequestId) {
        self.requests[id].progress = Progress::Finished;
    }

    pub(super) fn first_pending(&self) -> Option<RequestId> {
        self.requests.iter().position(|request| request.progress == Progress::Pending)
    }

    /// Compares the model with the state of a worker that has read the whole log.
    pub(super) fn check_state(&self, worker: &str, state: &ClusterState) -> Verdict {
        let actual = state.connectors().map(|(name, entry)| {
            (name, Version { offset: entry.offset, counter: parse_counter(entry.config.get(COUNTER)) })
        });
        let actual: BTreeMap<_, _> = actual.collect();
        if actual == self.connectors {
            return Ok(());
        }
        Err(format!("{worker} lost an update: it has {actual:?} instead of {:?}", self.connectors))
    }
}
