//! Implements the task that sends the appends of many callers through one writer, and routes each acknowledgement back
//! to its caller.
//!
//! A record must not be stored long after its append has ended, because it could undo a newer change. When an append
//! times out or its caller is gone, the task therefore purges the writer, which also prevents retries. A purge affects
//! every log that shares the client, so each task resends the purged records whose callers are still waiting.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::{LogSettings, Shared};
use connect_backend::{Ack, Backend, BackendError, ProducerRecord, RecordWriter};

/// Maximum number of appends in progress. Additional appends wait in the queue.
const MAX_ACTIVE_APPENDS: usize = 256;

/// The error of an append that [`super::TopicLog::discard_unsent`] has ended.
pub(super) const DISCARDED: &str = "the write was discarded, because this worker lost its lease or was evicted";

type AppendResult = Result<Vec<(i32, i64)>, BackendError>;

pub(super) struct AppendRequest {
    /// The records of the current attempt. After a purge, these are the records that are not stored yet.
    records: Vec<ProducerRecord>,
    /// For each of `records`, its index in `locations`.
    indices: Vec<usize>,
    /// The number of `records` that the writer has accepted.
    sent: usize,
    /// The partition and offset of each of the caller's records, filled in as acknowledgements arrive.
    locations: Vec<Option<(i32, i64)>>,
    /// The number of `records` without an acknowledgement, whether or not they have been sent.
    unacknowledged: usize,
    error: Option<BackendError>,
    /// Whether a record of the current attempt was purged.
    is_purged: bool,
    /// Whether the writer has already been replaced for this request.
    has_new_writer: bool,
    /// When the caller stops waiting.
    deadline: Instant,
    /// The number of discards before this request was made.
    discards: u64,
    reply: oneshot::Sender<AppendResult>,
}

impl AppendRequest {
    pub(super) fn new(
        records: Vec<ProducerRecord>,
        deadline: Instant,
        discards: u64,
        reply: oneshot::Sender<AppendResult>,
    ) -> Self {
        let count = records.len();
        AppendRequest {
            records,
            indices: (0..count).collect(),
            sent: 0,
            locations: vec![None; count],
            unacknowledged: count,
            error: None,
            is_purged: false,
            has_new_writer: false,
            deadline,
            discards,
            reply,
        }
    }

    /// Checks the clock too, because after a freeze this task may run before the caller's timer does.
    fn is_expired(&self) -> bool {
        self.reply.is_closed() || Instant::now() >= self.deadline
    }

    /// Returns the number of records that were sent and have no acknowledgement yet.
    fn in_flight(&self) -> usize {
        self.unacknowledged - (self.records.len() - self.sent)
    }

    /// Starts another attempt with the records that are not stored. None may be in flight.
    fn restart(&mut self) {
        let records = std::mem::take(&mut self.records).into_iter().zip(std::mem::take(&mut self.indices));
        (self.records, self.indices) = records.filter(|(_, index)| self.locations[*index].is_none()).unzip();

        self.sent = 0;
        self.unacknowledged = self.records.len();
        self.is_purged = false;
    }

    /// Fails the request and drops its unsent records, so that nothing is sent after a rejected record.
    fn reject_unsent(&mut self, error: BackendError) {
        self.unacknowledged -= self.records.len() - self.sent;
        self.records.truncate(self.sent);
        self.error.get_or_insert(error);
    }

    fn is_sent(&self) -> bool {
        self.sent == self.records.len()
    }

    fn respond(self) {
        let result = match self.error {
            Some(error) => Err(error),
            None => Ok(self.locations.into_iter().flatten().collect()),
        };
        // The caller may have stopped waiting.
        _ = self.reply.send(result);
    }
}

/// The task that performs a log's appends. It runs until the queue is closed.
pub(super) struct Appender {
    backend: Arc<dyn Backend>,
    settings: LogSettings,
    shared: Arc<Shared>,
    writer: Arc<dyn RecordWriter>,
    queue: mpsc::Receiver<AppendRequest>,
    /// Counts the calls of [`super::TopicLog::discard_unsent`].
    discards: watch::Receiver<u64>,
    /// Appends in progress, keyed by request number, which increases in arrival order.
    active: BTreeMap<u64, AppendRequest>,
    /// The requests that still have unsent records.
    unsent: BTreeSet<u64>,
    next_request_number: u64,
    /// Maps a record's sequence number to its request number and its index in that request.
    in_flight: BTreeMap<u64, (u64, usize)>,
    next_sequence: u64,
    acks: Vec<Ack>,
}

impl Appender {
    pub(super) fn open(
        backend: Arc<dyn Backend>,
        settings: LogSettings,
        shared: Arc<Shared>,
        queue: mpsc::Receiver<AppendRequest>,
        discards: watch::Receiver<u64>,
    ) -> Result<Self, BackendError> {
        let writer = backend.writer(&settings.writer, settings.writer_max_bytes)?;
        Ok(Appender {
            backend,
            settings,
            shared,
            writer,
            queue,
            discards,
            active: BTreeMap::new(),
            unsent: BTreeSet::new(),
            next_request_number: 0,
            in_flight: BTreeMap::new(),
            next_sequence: 0,
            acks: Vec::new(),
        })
    }

    pub(super) async fn run(mut self) {
        loop {
            let writer = self.writer.clone();
            tokio::select! {
                request = self.queue.recv(), if self.active.len() < MAX_ACTIVE_APPENDS => match request {
                    Some(request) => self.accept(request),
                    None => return,
                },
                () = writer.changed(), if !self.active.is_empty() => {}
                () = any_abandoned(&mut self.active) => self.drop_abandoned(),
                Ok(()) = self.discards.changed() => self.purge_if_needed(),
            }
            self.take_acks();
            self.send();
        }
    }

    fn accept(&mut self, request: AppendRequest) {
        self.active.insert(self.next_request_number, request);
        self.unsent.insert(self.next_request_number);
        self.next_request_number += 1;
    }

    /// Drops the requests whose callers are gone, and purges their records.
    fn drop_abandoned(&mut self) {
        let abandoned = self.active.extract_if(.., |_, request| request.reply.is_closed());
        let in_flight: usize = abandoned.map(|(_, request)| request.in_flight()).sum();

        if in_flight > 0 {
            self.purge_if_needed();
        }
    }

    fn purge_if_needed(&self) {
        if self.writer.in_flight() > 0 {
            self.writer.purge();
        }
    }

    fn send(&mut self) {
        while let Some(&request_number) = self.unsent.first() {
            // A purged request returns to the queue once all its acknowledgements have arrived.
            let may_send = |request: &&mut AppendRequest| !request.is_purged && !request.is_expired();
            let Some(request) = self.active.get_mut(&request_number).filter(may_send) else {
                self.unsent.remove(&request_number);
                continue;
            };

            let is_discarded = request.discards < *self.discards.borrow();
            let sent = match is_discarded {
                true => Err(BackendError::Retriable(DISCARDED.into())),
                false => self.writer.send(&request.records[request.sent..]),
            };
            match sent {
                // The writer's buffer is full, or a purge is running. Continue when the writer has changed.
                Ok(0) => return,
                Ok(accepted) => {
                    for &index in &request.indices[request.sent..request.sent + accepted] {
                        self.in_flight.insert(self.next_sequence, (request_number, index));
                        self.next_sequence += 1;
                    }
                    request.sent += accepted;
                }
                // The shared client had already failed, for example because the brokers lack idempotence. Nothing of
                // this request was sent, so it gets one attempt with a new client.
                Err(error @ BackendError::Fatal(_)) if request.sent == 0 && !request.has_new_writer => {
                    request.has_new_writer = true;
                    self.replace_writer(&error);
                }
                Err(error) => {
                    let is_writer_unusable = leaves_writer_unusable(&error);
                    request.reject_unsent(error.clone());
                    if is_writer_unusable {
                        // This fails at least the current request, so the loop terminates.
                        self.replace_writer(&error);
                    }
                }
            }
            if self.active.get(&request_number).is_none_or(AppendRequest::is_sent) {
                self.unsent.remove(&request_number);
                self.respond_if_done(request_number);
            }
        }
    }

    fn take_acks(&mut self) {
        let mut acks = std::mem::take(&mut self.acks);
        self.writer.take_acks(&mut acks);
        let mut writer_failure = None;
        for ack in acks.drain(..) {
            match ack {
                Ack::Delivered { first, count, partition, offset } => {
                    for (sequence, offset) in (first..first.saturating_add(count)).zip(offset..) {
                        self.handle_ack(sequence, Ok((partition, offset)));
                    }
                }
                Ack::Failed { sequence, error, .. } => {
                    if leaves_writer_unusable(&error) {
                        writer_failure = Some(error.clone());
                    }
                    self.handle_ack(sequence, Err(error));
                }
            }
        }
        self.acks = acks;
        if let Some(error) = writer_failure {
            self.replace_writer(&error);
        }
    }

    fn handle_ack(&mut self, sequence: u64, outcome: Result<(i32, i64), BackendError>) {
        let Some((request_number, index)) = self.in_flight.remove(&sequence) else { return };
        let Some(request) = self.active.get_mut(&request_number) else { return };
        request.unacknowledged -= 1;
        match outcome {
            Ok(location) => request.locations[index] = Some(location),
            Err(BackendError::Purged) => request.is_purged = true,
            Err(error) => _ = request.error.get_or_insert(error),
        }

        if request.is_purged && request.in_flight() == 0 {
            match request.error.clone() {
                Some(error) => request.reject_unsent(error),
                None => {
                    request.restart();
                    self.unsent.insert(request_number);
                }
            }
        }
        self.respond_if_done(request_number);
    }

    fn respond_if_done(&mut self, request_number: u64) {
        if self.active.get(&request_number).is_some_and(|request| request.unacknowledged == 0)
            && let Some(request) = self.active.remove(&request_number)
        {
            request.respond();
        }
    }

    /// Replaces a failed writer and fails the requests that it had started to send. Unsent requests move to the new
    /// writer. If no new writer can be opened, all requests fail.
    fn replace_writer(&mut self, error: &BackendError) {
        tracing::warn!(topic = %self.shared.topic, %error, "the writer failed; replacing it");
        self.writer.revoke();
        self.in_flight.clear();
        self.next_sequence = 0;
        let new_writer = self.backend.writer(&self.settings.writer, self.settings.writer_max_bytes);
        let must_fail = |request: &AppendRequest| new_writer.is_err() || request.sent > 0 || request.error.is_some();
        for (_, mut request) in self.active.extract_if(.., |_, request| must_fail(request)) {
            request.error.get_or_insert(error.clone());
            request.respond();
        }
        match new_writer {
            Ok(writer) => self.writer = writer,
            Err(error) => tracing::error!(topic = %self.shared.topic, %error, "cannot open a new writer"),
        }
    }
}

impl Drop for Appender {
    /// Other logs may keep the client alive, and it would go on sending this log's records.
    fn drop(&mut self) {
        self.purge_if_needed();
    }
}

/// Waits until the caller of one of these requests is gone.
async fn any_abandoned(requests: &mut BTreeMap<u64, AppendRequest>) {
    poll_fn(|context| match requests.values_mut().any(|request| request.reply.poll_closed(context).is_ready()) {
        true => Poll::Ready(()),
        false => Poll::Pending,
    })
    .await;
}

fn leaves_writer_unusable(error: &BackendError) -> bool {
    matches!(error, BackendError::Fatal(_) | BackendError::Revoked | BackendError::Fenced(_))
}
