//! Implements the task that sends the appends of many callers through one writer, and routes each acknowledgement back
//! to its caller.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};

use super::{LogSettings, Shared};
use connect_backend::{Ack, Backend, BackendError, ProducerRecord, RecordWriter};

/// Maximum number of appends in progress. Additional appends wait in the queue.
const MAX_ACTIVE_APPENDS: usize = 256;

type AppendResult = Result<Vec<(i32, i64)>, BackendError>;

pub(super) struct AppendRequest {
    records: Vec<ProducerRecord>,
    /// The number of `records` that the writer has accepted.
    sent: usize,
    /// The partition and offset of each record, filled in as acknowledgements arrive.
    locations: Vec<Option<(i32, i64)>>,
    unacknowledged: usize,
    error: Option<BackendError>,
    /// Whether the writer has already been replaced for this request.
    has_new_writer: bool,
    reply: oneshot::Sender<AppendResult>,
}

impl AppendRequest {
    pub(super) fn new(records: Vec<ProducerRecord>, reply: oneshot::Sender<AppendResult>) -> Self {
        let count = records.len();
        let locations = vec![None; count];
        AppendRequest { records, sent: 0, locations, unacknowledged: count, error: None, has_new_writer: false, reply }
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
    /// Appends in progress, keyed by request number, which increases in arrival order.
    active: BTreeMap<u64, AppendRequest>,
    /// The requests that still have unsent records, in arrival order.
    unsent: VecDeque<u64>,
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
    ) -> Result<Self, BackendError> {
        let writer = backend.writer(&settings.writer, settings.writer_max_bytes)?;
        Ok(Appender {
            backend,
            settings,
            shared,
            writer,
            queue,
            active: BTreeMap::new(),
            unsent: VecDeque::new(),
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
            }
            self.take_acks();
            self.send();
        }
    }

    fn accept(&mut self, request: AppendRequest) {
        self.active.insert(self.next_request_number, request);
        self.unsent.push_back(self.next_request_number);
        self.next_request_number += 1;
    }

    fn send(&mut self) {
        while let Some(&request_number) = self.unsent.front() {
            let Some(request) = self.active.get_mut(&request_number) else {
                self.unsent.pop_front();
                continue;
            };
            match self.writer.send(&request.records[request.sent..]) {
                Ok(0) if self.in_flight.is_empty() => {
                    // The record does not fit even in an empty buffer.
                    request.reject_unsent(BackendError::Rejected("a record is larger than the writer's buffer".into()));
                }
                // The writer's buffer is full. Continue after the next acknowledgement.
                Ok(0) => return,
                Ok(accepted) => {
                    for index in request.sent..request.sent + accepted {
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
                self.unsent.pop_front();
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
                Ack::Failed { sequence, error } => {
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
            Err(error) => _ = request.error.get_or_insert(error),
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

fn leaves_writer_unusable(error: &BackendError) -> bool {
    matches!(error, BackendError::Fatal(_) | BackendError::Revoked | BackendError::Fenced(_))
}
