//! Manages the connection to one unit in a JVM. The other end is the host.
//!
//! A callback is a method that the worker calls on the unit, such as `poll` or `put`. A background task owns the
//! socket, so callbacks can be cancelled at any time without losing a frame or leaving one half written. The background
//! task also serves offset requests, such as those that a plugin makes inside `stop`. If callbacks stop consuming
//! frames, the background task stops reading, the socket fills up and the plugin blocks.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use connect_api::{
    ConnectError, ConnectorContext, ErrantRecordReporter, OffsetStorageReader, Result, SourceOffset, SourcePartition,
};
use connect_tap::TaskTap;
use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::acks::AckQueue;
use super::debezium::{DebeziumHealth, DebeziumState};
use super::error::JvmError;
use super::frame_writer::FrameWriter;
use super::tap;
use super::wire::{Frame, FrameBuilder, FrameChunks, FrameReader, FromHost, Payload, ToHost, unexpected};
use super::worker_steps::{WorkerSteps, write_failure};

/// Capacity of the queue of received frames that no callback has consumed yet.
const READ_QUEUE_FRAMES: usize = 2;

/// Capacity of the outgoing frame queue.
const WRITE_QUEUE_FRAMES: usize = 4;

/// Number of attempts to read offsets before the read fails, and the delay between attempts.
const OFFSET_READ_ATTEMPTS: usize = 5;
const OFFSET_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Replaces the number of offsets in a response that contains an error.
const OFFSET_READ_FAILED: i32 = -1;

/// How long to wait, after a connection closes, for the JVM to exit and its last output to be read.
const EXIT_WAIT: Duration = Duration::from_secs(3);

/// A tokio task that is aborted when this handle is dropped.
pub struct AbortOnDrop(JoinHandle<()>);

impl AbortOnDrop {
    /// Spawns `task` on the current runtime.
    pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> Self {
        AbortOnDrop(tokio::spawn(connect_cpu::inherit(task.boxed()).boxed()))
    }
}

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// An accepted socket, split into a frame reader and a writer.
pub struct FramedSocket {
    pub frames: FrameReader<OwnedReadHalf>,
    pub writer: OwnedWriteHalf,
}

impl FramedSocket {
    pub fn new(stream: UnixStream) -> Self {
        let (reader, writer) = stream.into_split();
        FramedSocket { frames: FrameReader::new(reader), writer }
    }
}

/// Resolves to the cause of the JVM's exit.
pub type ExitFuture = Pin<Box<dyn Future<Output = JvmError> + Send>>;

/// Handlers for the requests and events that a plugin initiates.
#[derive(Default)]
pub struct EventHandlers {
    /// Serves a source's offset reads.
    pub offsets: Option<Arc<dyn OffsetStorageReader>>,
    /// Receives a connector's reconfiguration requests and errors.
    pub context: Option<ConnectorContext>,
    /// Receives the errant records that a sink task reports.
    pub reports: Option<ErrantRecordReporter>,
    /// Receives the records that a task's chain samples or rejects.
    pub tap: Option<TaskTap>,
    /// Receives the state of a source task, if it is Debezium's.
    pub debezium: Option<DebeziumHealth>,
}

pub struct UnitConnection {
    out: mpsc::Sender<Bytes>,
    writer: Arc<FrameWriter>,
    frames: mpsc::Receiver<std::result::Result<Frame, JvmError>>,
    /// Number of outstanding responses. It exceeds one if a callback was cancelled while waiting.
    pending_responses: usize,
    /// Why the connection closed, or `None` while it is open.
    close_error: Option<JvmError>,
    /// Whether `stop` has been called. From then on, errors that the plugin raises are ignored.
    is_stopping: Arc<AtomicBool>,
    stop_sent: bool,
    has_stopped: bool,
    /// Acknowledgements queued for a source task.
    pub acks: Arc<AckQueue>,
    /// The chain's plugins that run in the worker. The mutex is never locked; it only makes the connection `Sync`.
    worker_steps: Option<Box<Mutex<WorkerSteps>>>,
    /// Whether the host waits for the result of one of those plugins.
    owes_step_result: bool,
    _task: AbortOnDrop,
}

impl UnitConnection {
    pub fn new(socket: FramedSocket, handlers: EventHandlers, exit: ExitFuture) -> Self {
        let (out, outgoing) = mpsc::channel(WRITE_QUEUE_FRAMES);
        let (incoming, frames) = mpsc::channel(READ_QUEUE_FRAMES);
        let (is_stopping, acks) = (Arc::<AtomicBool>::default(), Arc::<AckQueue>::default());
        let background = BackgroundTask { handlers, incoming, out: out.clone(), is_stopping: is_stopping.clone() };
        let writer = Arc::new(FrameWriter::new(socket.writer));
        let task = AbortOnDrop::spawn(background.run(socket.frames, writer.clone(), outgoing, acks.clone(), exit));
        let (stop_sent, has_stopped) = (false, false);
        UnitConnection {
            out,
            writer,
            frames,
            pending_responses: 0,
            close_error: None,
            is_stopping,
            stop_sent,
            has_stopped,
            acks,
            worker_steps: None,
            owes_step_result: false,
            _task: task,
        }
    }

    /// Sets the plugins that the host may call while it handles a request.
    pub fn with_worker_steps(self, steps: Option<WorkerSteps>) -> Self {
        UnitConnection { worker_steps: steps.map(|steps| Box::new(Mutex::new(steps))), ..self }
    }

    /// Tells a chain that the next request does not continue the batch of the last one.
    pub async fn discard_queued(&self) {
        if self.worker_steps.is_some() {
            self.send(FrameBuilder::new(ToHost::DiscardQueued).finish()).await;
        }
    }

    /// Sends a frame that has no response.
    pub async fn send(&self, frame: Bytes) {
        // If the connection has closed, the next read reports the error.
        _ = self.out.send(frame).await;
    }

    /// Keeps the JVM informed of the tap's sampling rate, which it knows as `rate`, until the handle is dropped.
    pub fn spawn_tap_notifier(&self, tap: TaskTap, rate: u32) -> AbortOnDrop {
        AbortOnDrop::spawn(tap::forward_rate(tap, rate, self.out.clone()))
    }

    /// Sends a request without waiting for the response. Use [`UnitConnection::next_response`] to receive it.
    pub async fn send_request(&mut self, request: Bytes) {
        // There is no await between counting and sending, so cancellation cannot separate the two.
        if let Ok(permit) = self.out.reserve().await {
            self.pending_responses += 1;
            permit.send(request);
        }
    }

    /// Like [`Self::send_request`], but for sink records. Writes directly to the socket if it has capacity, because
    /// passing the request to the background task takes as long as processing a hundred records. The request may
    /// overtake frames queued by [`Self::send`], but never another request.
    pub async fn send_request_direct(&mut self, request: FrameChunks) {
        if self.pending_responses > 0 {
            return self.send_request(request.concat().into()).await;
        }
        let Ok(permit) = self.out.reserve().await else { return };
        self.pending_responses += 1;
        self.writer.push(request);
        if self.writer.try_flush().is_err() {
            // An empty frame wakes the background task, which writes the rest or detects that the JVM has exited.
            permit.send(Bytes::new());
        }
    }

    /// Receives the next frame. Meanwhile, it runs the plugins in the worker that the host calls. They run in the
    /// caller's future, so that its handling of panics, hangs and cancellation applies to them too.
    pub async fn next_frame(&mut self) -> Result<Frame> {
        loop {
            if self.owes_step_result
                && let Some(steps) = &mut self.worker_steps
            {
                let result = steps.get_mut().fail(&ConnectError::fatal("the batch was cancelled"));
                self.send_step_result(result).await;
            }

            let frame = self.receive().await?;
            let Some(steps) = self.worker_steps.as_mut().filter(|_| frame.kind == FromHost::RunStep) else {
                return Ok(frame);
            };
            self.owes_step_result = true;

            let is_for_latest_request = self.pending_responses == 1 && !self.stop_sent;
            if is_for_latest_request {
                let result = steps.get_mut().run(frame.payload).boxed().await;
                self.send_step_result(result).await;
            }
        }
    }

    async fn send_step_result(&mut self, result: Bytes) {
        self.send(result).await;
        self.owes_step_result = false;
    }

    async fn receive(&mut self) -> Result<Frame> {
        if let Some(close_error) = &self.close_error {
            return Err(close_error.to_connect_error());
        }
        let close_error = match self.frames.recv().await {
            Some(Ok(frame)) => return Ok(frame),
            Some(Err(reason)) => reason,
            None => {
                JvmError::fatal("the connection to the Java process was closed because the worker is shutting down")
            }
        };
        Err(self.close_error.insert(close_error).to_connect_error())
    }

    /// Returns the next response and whether it belongs to the latest request. Earlier responses belong to cancelled
    /// calls.
    ///
    /// Fails if the connection has closed, or if the latest call failed. After a failed call, the connection is still
    /// usable.
    pub async fn next_response(&mut self) -> Result<(Frame, bool)> {
        let mut frame = self.next_frame().await?;
        if frame.kind == FromHost::PutsSucceeded {
            // `PutsSucceeded` reports how many `put` calls succeeded. It precedes the response and is not a response
            // itself.
            return Ok((frame, false));
        }
        self.pending_responses = self.pending_responses.saturating_sub(1);
        match frame.kind {
            FromHost::Failed if self.pending_responses == 0 => {
                Err(frame.payload.failure()?.non_retriable().to_connect_error())
            }
            _ => Ok((frame, self.pending_responses == 0)),
        }
    }

    /// Returns the response to the latest request.
    pub async fn last_response(&mut self) -> Result<Frame> {
        loop {
            let (frame, is_latest) = self.next_response().await?;
            if is_latest {
                return Ok(frame);
            }
        }
    }

    /// Returns the payload of the response to the latest request, which must be of kind `expected`.
    pub async fn expect_response(&mut self, expected: FromHost) -> Result<Payload> {
        let response = self.last_response().await?;
        if response.kind == expected { Ok(response.payload) } else { Err(unexpected(response.kind)) }
    }

    /// Stops the connector or task. Frames received in the meantime are discarded, because the plugin may be blocked on
    /// sending them. A returned error was thrown either by the plugin's `stop` or by an earlier call that was
    /// cancelled.
    pub async fn stop(&mut self) -> Result<()> {
        if self.close_error.is_some() {
            // The connection has already closed.
            return Ok(());
        }
        self.is_stopping.store(true, Ordering::Relaxed);
        if !self.stop_sent
            && let Ok(permit) = self.out.reserve().await
        {
            permit.send(FrameBuilder::new(ToHost::Stop).finish());
            self.stop_sent = true;
        }
        let mut result = Ok(());
        while !self.has_stopped {
            match self.next_frame().await {
                Ok(Frame { kind: FromHost::Failed, mut payload }) => {
                    result = Err(payload.failure()?.to_connect_error())
                }
                Ok(frame) => self.has_stopped = frame.kind == FromHost::Stopped,
                Err(exit) => return result.and(Err(exit)),
            }
        }
        result
    }

    /// Returns whether the connector or task has confirmed that it stopped.
    pub fn has_stopped(&self) -> bool {
        self.has_stopped
    }

    /// Returns whether the connection was closed by the peer or by a protocol error.
    pub fn is_closed(&self) -> bool {
        self.close_error.is_some()
    }
}

/// The background task of a connection.
struct BackgroundTask {
    handlers: EventHandlers,
    incoming: mpsc::Sender<std::result::Result<Frame, JvmError>>,
    out: mpsc::Sender<Bytes>,
    is_stopping: Arc<AtomicBool>,
}

impl BackgroundTask {
    async fn run(
        self,
        mut frames: FrameReader<OwnedReadHalf>,
        writer: Arc<FrameWriter>,
        outgoing: mpsc::Receiver<Bytes>,
        acks: Arc<AckQueue>,
        exit: ExitFuture,
    ) {
        let reason = tokio::select! {
            reason = self.read_loop(&mut frames, exit) => reason,
            () = write_loop(&writer, outgoing, &acks) => return,
        };
        self.raise(&reason);
        _ = self.incoming.send(Err(reason)).await;
    }

    /// Handles frames until the connection closes, and returns the cause.
    async fn read_loop(&self, frames: &mut FrameReader<OwnedReadHalf>, exit: ExitFuture) -> JvmError {
        loop {
            let handled = match frames.next().await {
                Ok(Some(frame)) => self.handle_frame(frame).await,
                Ok(None) => return exit_error(exit).await,
                Err(bad_frame) => Err(bad_frame.into()),
            };
            if let Err(reason) = handled {
                return reason;
            }
        }
    }

    async fn handle_frame(&self, mut frame: Frame) -> std::result::Result<(), JvmError> {
        match frame.kind {
            FromHost::ReadOffsets => {
                let response = self.serve_offsets(frame.payload).await?;
                _ = self.out.send(response).await;
            }
            FromHost::ErrorRaised => self.raise(&frame.payload.failure()?),
            FromHost::Reconfigure => {
                if let Some(context) = &self.handlers.context {
                    context.request_task_reconfiguration();
                }
            }
            FromHost::ErrantRecord => {
                let (partition, offset) = (frame.payload.partition()?, frame.payload.i64()?);
                let error = frame.payload.failure()?.to_connect_error();
                if let Some(reports) = &self.handlers.reports {
                    // Ignore the error. It means that the connector tolerates no errors, and in that case the host has
                    // already thrown an exception in the task.
                    _ = reports.report_at(partition, offset, error);
                }
            }
            FromHost::Filtered => {
                let counts = tap::read_filtered(frame.payload)?;
                self.handlers.tap.iter().for_each(|tap| tap.report_filtered(&counts));
            }
            FromHost::Traced => match (&self.handlers.tap, tap::read_trace(frame.payload)?) {
                (Some(tap), (trace, true)) => tap.add_sample(trace),
                (Some(tap), (trace, false)) => tap.add_rejection(trace),
                (None, _) => {}
            },
            FromHost::DebeziumState => {
                let state = DebeziumState::read(frame.payload)?;
                self.handlers.debezium.iter().for_each(|health| health.update(&state));
            }
            FromHost::AwaitingErrantRecords => self.handlers.reports.iter().for_each(ErrantRecordReporter::hurry),
            // If the receiver was dropped, this task is about to be aborted.
            _ => _ = self.incoming.send(Ok(frame)).await,
        }
        Ok(())
    }

    /// Reports an error to the connector's context, because there may be no callback waiting for a frame.
    fn raise(&self, reason: &JvmError) {
        // Skip this once the connector is stopping, because the error would then fail the connector's next run.
        if let Some(context) = &self.handlers.context
            && !self.is_stopping.load(Ordering::Relaxed)
        {
            context.raise_error(reason.to_connect_error());
        }
    }

    /// A failed read becomes an exception in the plugin. Closing the connection instead would get the JVM killed with
    /// all its connectors, because the plugin could no longer confirm its stop.
    async fn serve_offsets(&self, mut request: Payload) -> Result<Bytes> {
        let request_id = request.i32()?;
        let min_partition_bytes = 4;
        let partitions = request.list(min_partition_bytes, Payload::shared_fields)?;

        let result = self.read_offsets(&partitions).await;
        let mut out = FrameBuilder::request(ToHost::Offsets);

        match result {
            Ok(offsets) => {
                out.count(offsets.len());
                for offset in &offsets {
                    out.fields(offset.as_deref())?;
                }
            }
            Err(error) => write_failure(out.i32(OFFSET_READ_FAILED), error.kind(), &error),
        }

        out.with_request_id(request_id).try_finish()
    }

    /// Reads source offsets, retrying after transient errors. A failed read is an error and never `None`, because a
    /// task that gets no offset would reread its source from the start.
    async fn read_offsets(&self, partitions: &[SourcePartition]) -> Result<Vec<Option<SourceOffset>>> {
        let Some(offsets) = &self.handlers.offsets else {
            return Err(ConnectError::fatal("a Java plugin that is not a source requested source offsets"));
        };
        for _ in 1..OFFSET_READ_ATTEMPTS {
            match offsets.offsets(partitions).await {
                Err(error) if error.is_retriable() => {
                    tracing::warn!(%error, "failed to read source offsets for a Java plugin; retrying");
                    sleep(OFFSET_RETRY_DELAY).await;
                }
                result => return result,
            }
        }
        offsets.offsets(partitions).await
    }
}

/// Waits briefly for the cause of the JVM's exit, and returns it. The wait is needed because a JVM's connections close
/// just before it exits.
pub async fn exit_error(exit: ExitFuture) -> JvmError {
    let closed = "the Java process closed the connection unexpectedly";
    timeout(EXIT_WAIT, exit).await.unwrap_or_else(|_| JvmError::fatal(closed))
}

/// Writes frames until all senders are dropped. Acknowledgements take priority, so a `stop` never overtakes queued
/// acknowledgements.
async fn write_loop(writer: &FrameWriter, mut outgoing: mpsc::Receiver<Bytes>, acks: &AckQueue) {
    loop {
        let frame = tokio::select! {
            biased;
            acks = acks.next() => acks,
            frame = outgoing.recv() => match frame {
                Some(frame) => frame,
                None => return,
            },
        };
        writer.push(vec![frame]);
        if writer.flush().await.is_err() {
            // The JVM has exited, but its last frames still have to be read.
            drop(outgoing);
            return std::future::pending().await;
        }
    }
}

#[cfg(test)]
pub mod tests;
