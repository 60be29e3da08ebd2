//! Implements a writer that divides its partitions among several other writers, its "lanes".
//!
//! librdkafka sends one Produce request per partition, and an idempotent producer has at most five requests in flight
//! to each broker. The round trips of one producer therefore limit a task that writes to many partitions.
//!
//! A partition never changes its lane while it has records in flight, which keeps its records in order. The call to
//! `send` that opens a lane takes a few milliseconds longer, because it creates a client.

mod assignment;
mod runs;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::{select_all, try_join_all};
use parking_lot::Mutex;
use tokio::sync::Notify;

use self::assignment::Assignment;
use self::runs::Runs;
use crate::{Ack, BackendError, ProducerRecord, RecordWriter, Result, SendPermit};

/// Opens the writer of the next lane.
pub(crate) type OpenLane = Box<dyn FnMut() -> Result<Arc<dyn RecordWriter>> + Send>;

/// Returns a writer that sends the records of `topics` through `other`, and the rest through `main`. Both must be new.
pub fn divert_topics(
    main: Arc<dyn RecordWriter>,
    topics: HashSet<String>,
    other: Arc<dyn RecordWriter>,
) -> Arc<dyn RecordWriter> {
    let no_more_lanes = Box::new(|| Err(BackendError::Rejected("the writer has all its lanes".into())));

    let mut state = State::new(no_more_lanes, 1);
    state.lanes.extend([main, other].map(|writer| Lane { writer, runs: Runs::default() }));
    state.diverted_topics = Some(topics);

    Arc::new(StripedWriter { state: Mutex::new(state), lane_opened: Notify::new(), max_bytes: usize::MAX })
}

/// A writer with up to `max_lanes` lanes, which it opens as it sees more partitions.
pub(crate) struct StripedWriter {
    state: Mutex<State>,
    /// Ends a wait that does not watch the new lane.
    lane_opened: Notify,
    /// The limit on the unacknowledged bytes of all lanes together.
    max_bytes: usize,
}

struct State {
    lanes: Vec<Lane>,
    open_lane: OpenLane,
    assignment: Assignment,
    /// If set, these topics take the second lane and all others the first, regardless of `assignment`.
    diverted_topics: Option<HashSet<String>>,
    next_sequence: u64,
    /// The failures of a lane whose client is broken. The caller responds by resending all unacknowledged records, so
    /// these are withheld until the other lanes have none that the resent ones could duplicate or overtake.
    withheld: Vec<Ack>,
    permit: Option<Arc<dyn SendPermit>>,
    is_purged: bool,
    is_revoked: bool,
}

struct Lane {
    writer: Arc<dyn RecordWriter>,
    runs: Runs,
}

impl StripedWriter {
    /// Creates a writer and opens its first lane.
    pub(crate) fn new(open_lane: OpenLane, max_lanes: usize, max_bytes: usize) -> Result<StripedWriter> {
        let mut state = State::new(open_lane, max_lanes);
        state.add_lane()?;

        Ok(StripedWriter { state: Mutex::new(state), lane_opened: Notify::new(), max_bytes })
    }

    fn writers(&self) -> Vec<Arc<dyn RecordWriter>> {
        self.state.lock().lanes.iter().map(|lane| Arc::clone(&lane.writer)).collect()
    }

    /// Sends records that all have the same topic and partition, and returns how many were accepted.
    fn send_run(&self, state: &mut State, records: &[ProducerRecord]) -> Result<usize> {
        let Some(index) = self.lane_for(state, &records[0]) else { return Ok(0) };

        let free_bytes = self.max_bytes.saturating_sub(state.lanes.iter().map(|lane| lane.runs.bytes()).sum());
        let fitting = count_fitting(records, free_bytes).max(usize::from(state.is_idle()));
        if fitting == 0 {
            return Ok(0);
        }

        let lane = &mut state.lanes[index];
        let accepted = lane.writer.send(&records[..fitting])?;

        let bytes = records[..accepted].iter().map(ProducerRecord::size).sum();
        lane.runs.push(state.next_sequence, accepted as u64, bytes);
        state.next_sequence += accepted as u64;

        Ok(accepted)
    }

    /// Returns the index of the record's lane, which is then open, or `None` if the record has to wait.
    fn lane_for(&self, state: &mut State, record: &ProducerRecord) -> Option<usize> {
        if let Some(topics) = &state.diverted_topics {
            return Some(usize::from(topics.contains(&*record.topic)));
        }

        let are_other_lanes_idle = state.lanes[1..].iter().all(|lane| lane.runs.is_empty());
        let index = state.assignment.lane_of(record, are_other_lanes_idle)?;

        if index < state.lanes.len() {
            return Some(index);
        }

        if let Err(error) = state.add_lane() {
            tracing::warn!(%error, "cannot open another producer; continuing with {index}");
            state.assignment.give_up_lane(index);
            return Some(0);
        }

        self.lane_opened.notify_one();
        Some(index)
    }
}

impl State {
    fn new(open_lane: OpenLane, max_lanes: usize) -> State {
        State {
            lanes: Vec::new(),
            open_lane,
            assignment: Assignment::new(max_lanes),
            diverted_topics: None,
            next_sequence: 0,
            withheld: Vec::new(),
            permit: None,
            is_purged: false,
            is_revoked: false,
        }
    }

    fn add_lane(&mut self) -> Result<()> {
        let writer = (self.open_lane)()?;

        if let Some(permit) = &self.permit {
            writer.set_permit(Arc::clone(permit));
        }

        self.lanes.push(Lane { writer, runs: Runs::default() });
        Ok(())
    }

    /// Purges the busy lanes after a client has broken, so that a record that cannot be stored does not delay the
    /// report indefinitely.
    fn purge_once(&mut self) {
        if !std::mem::replace(&mut self.is_purged, true) {
            self.lanes.iter().filter(|lane| !lane.runs.is_empty()).for_each(|lane| lane.writer.purge());
        }
    }

    /// Returns whether the acknowledgements of all records have been taken from the lanes.
    fn is_idle(&self) -> bool {
        self.lanes.iter().all(|lane| lane.runs.is_empty())
    }
}

/// Returns how many records from the front have a total size of at most `max_bytes`.
fn count_fitting(records: &[ProducerRecord], max_bytes: usize) -> usize {
    let totals = records.iter().scan(0, |total, record| {
        *total += record.size();
        Some(*total)
    });

    totals.take_while(|total| *total <= max_bytes).count()
}

fn is_client_broken(error: &BackendError) -> bool {
    matches!(error, BackendError::Fatal(_) | BackendError::Fenced(_))
}

#[async_trait]
impl RecordWriter for StripedWriter {
    fn send(&self, records: &[ProducerRecord]) -> Result<usize> {
        let mut state = self.state.lock();

        if state.is_revoked {
            return Err(BackendError::Revoked);
        }

        if !state.withheld.is_empty() {
            return Ok(0);
        }

        let mut taken = 0;

        for run in records.chunk_by(|one, next| one.partition == next.partition && one.topic == next.topic) {
            let accepted = match self.send_run(&mut state, run) {
                Ok(accepted) => accepted,
                // In these two cases, a later call gets the error again.
                Err(error) if is_client_broken(&error) && !state.is_idle() => {
                    state.purge_once();
                    0
                }
                Err(_) if taken > 0 => 0,
                Err(error) => return Err(error),
            };
            taken += accepted;

            if accepted < run.len() {
                break;
            }
        }

        Ok(taken)
    }

    fn take_acks(&self, acks: &mut Vec<Ack>) {
        let mut state = self.state.lock();
        let State { lanes, withheld, .. } = &mut *state;
        let mut lane_acks = Vec::new();

        for lane in lanes {
            lane.writer.take_acks(&mut lane_acks);

            for ack in lane_acks.drain(..) {
                let is_withheld = matches!(&ack, Ack::Failed { error, .. } if is_client_broken(error));
                lane.runs.translate(ack, if is_withheld { &mut *withheld } else { &mut *acks });
            }
        }

        if state.is_idle() {
            acks.append(&mut state.withheld);
        } else if !state.withheld.is_empty() {
            state.purge_once();
        }
    }

    async fn changed(&self) {
        let writers = self.writers();

        tokio::select! {
            _ = select_all(writers.iter().map(|writer| writer.changed())) => {}
            () = self.lane_opened.notified() => {}
        }
    }

    fn in_flight(&self) -> usize {
        self.state.lock().lanes.iter().map(|lane| lane.writer.in_flight()).sum()
    }

    fn authentication_error(&self) -> Option<BackendError> {
        // A later lane may have been opened during a brief failure, which a new client reports at once. If the failure
        // lasts, that lane's records stall and `stall_reason` names it.
        self.state.lock().lanes[0].writer.authentication_error()
    }

    fn batch_bytes(&self) -> Option<usize> {
        self.writers().iter().filter_map(|writer| writer.batch_bytes()).max()
    }

    fn with_smaller_batches(&self) -> Option<Result<Arc<dyn RecordWriter>>> {
        // The result replaces all lanes, so it has to suit the topics of each.
        let smallest = self.writers().into_iter().min_by_key(|writer| writer.batch_bytes())?;

        smallest.with_smaller_batches().or_else(|| self.writers()[0].with_smaller_batches())
    }

    fn stall_reason(&self) -> Option<String> {
        let state = self.state.lock();
        let oldest = state.lanes.iter().min_by_key(|lane| lane.runs.oldest_sequence().unwrap_or(u64::MAX))?;

        oldest.writer.stall_reason()
    }

    async fn flush(&self, timeout: Duration) -> Result<()> {
        let writers = self.writers();

        try_join_all(writers.iter().map(|writer| writer.flush(timeout))).await?;
        Ok(())
    }

    fn purge(&self) {
        self.writers().iter().for_each(|writer| writer.purge());
    }

    fn set_permit(&self, permit: Arc<dyn SendPermit>) {
        let mut state = self.state.lock();

        state.lanes.iter().for_each(|lane| lane.writer.set_permit(Arc::clone(&permit)));
        state.permit = Some(permit);
    }

    fn revoke(&self) {
        self.state.lock().is_revoked = true;

        self.writers().iter().for_each(|writer| writer.revoke());
    }
}
