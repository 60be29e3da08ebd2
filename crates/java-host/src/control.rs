//! Manages a JVM's control connection, which carries log levels and requests that do not belong to a running connector
//! or task. Any number of requests may be in flight. The JVM exits when this connection closes.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use connect_api::Props;
use parking_lot::{Mutex, MutexGuard};
use tokio::io::AsyncWriteExt;
use tokio::sync::{mpsc, oneshot, watch};

use super::connection::{AbortOnDrop, ExitFuture, FramedSocket, exit_error};
use super::error::JvmError;
use super::process::Process;
use super::wire::{Frame, FrameBuilder, FromHost, Payload, ToHost};

/// Capacity of the outgoing frame queue.
const WRITE_QUEUE_FRAMES: usize = 16;

pub struct ControlConnection {
    out: mpsc::Sender<Bytes>,
    requests: Arc<PendingRequests>,
    process: Arc<Process>,
    _task: AbortOnDrop,
}

/// Requests that await a response, by request ID. `None` once the connection has closed.
struct PendingRequests(Mutex<Option<PendingState>>);

#[derive(Default)]
struct PendingState {
    last_id: i32,
    senders: HashMap<i32, oneshot::Sender<Payload>>,
}

impl PendingRequests {
    fn lock(&self) -> MutexGuard<'_, Option<PendingState>> {
        self.0.lock()
    }

    /// Registers a request and returns its ID and the receiver for its response.
    fn add(&self) -> (i32, oneshot::Receiver<Payload>) {
        let (sender, response) = oneshot::channel();
        let mut pending = self.lock();
        // If the connection has closed, `sender` is dropped. The receiver then fails at once, so any ID will do.
        let Some(pending) = pending.as_mut() else { return (0, response) };
        // Drop cancelled requests.
        pending.senders.retain(|_, sender| !sender.is_closed());
        pending.last_id = pending.last_id.wrapping_add(1);
        pending.senders.insert(pending.last_id, sender);
        (pending.last_id, response)
    }

    fn complete(&self, mut frame: Frame) -> Result<(), JvmError> {
        if !matches!(
            frame.kind,
            FromHost::Validated | FromHost::Metrics | FromHost::OffsetsAltered | FromHost::ConfigData | FromHost::Done
        ) {
            return Err(JvmError::fatal(format!(
                "it sent an unexpected {:?} frame on its control connection",
                frame.kind
            )));
        }
        let id = frame.payload.i32()?;
        let sender = self.lock().as_mut().and_then(|pending| pending.senders.remove(&id));
        if let Some(sender) = sender {
            _ = sender.send(frame.payload);
        }
        Ok(())
    }
}

impl ControlConnection {
    /// Starts the connection's background task, which sends the current log levels to the JVM and then every change to
    /// them.
    pub fn new(socket: FramedSocket, process: Arc<Process>, mut levels: watch::Receiver<Props>) -> Self {
        levels.mark_changed();
        let (out, outgoing) = mpsc::channel(WRITE_QUEUE_FRAMES);
        let requests = Arc::new(PendingRequests(Mutex::new(Some(PendingState::default()))));
        let task = AbortOnDrop::spawn(run(socket, outgoing, levels, requests.clone(), process.clone()));
        ControlConnection { out, requests, process, _task: task }
    }

    /// Sends a frame that has no response.
    pub async fn send(&self, frame: Bytes) {
        // If the JVM has exited, the error is reported to callers that await a response.
        _ = self.out.send(frame).await;
    }

    /// Sends a request and waits for the response. An error means that the JVM has exited, not necessarily because of
    /// this request.
    pub async fn request(&self, request: &FrameBuilder) -> Result<Payload, JvmError> {
        let (id, response) = self.requests.add();
        self.send(request.clone().with_request_id(id).try_finish()?).await;
        match response.await {
            Ok(response) => Ok(response),
            Err(_) => {
                let process = self.process.clone();
                let exit: ExitFuture = Box::pin(async move { process.wait_for_exit().await.to_error() });
                Err(exit_error(exit).await)
            }
        }
    }
}

async fn run(
    socket: FramedSocket,
    mut outgoing: mpsc::Receiver<Bytes>,
    mut levels: watch::Receiver<Props>,
    requests: Arc<PendingRequests>,
    process: Arc<Process>,
) {
    let FramedSocket { mut frames, mut writer } = socket;
    let read = async {
        while let Some(frame) = frames.next().await? {
            requests.complete(frame)?;
        }
        Ok::<(), JvmError>(())
    };
    let write = async {
        while let Some(frame) = next_frame(&mut outgoing, &mut levels).await {
            if writer.write_all(&frame).await.is_err() {
                return;
            }
        }
    };
    let result = tokio::select! {
        result = read => result,
        () = write => Ok(()),
    };
    *requests.lock() = None;
    if let Err(reason) = result {
        process.kill(reason.to_connect_error().message());
    }
}

/// Returns the next frame to send. Changed log levels take priority.
async fn next_frame(outgoing: &mut mpsc::Receiver<Bytes>, levels: &mut watch::Receiver<Props>) -> Option<Bytes> {
    tokio::select! {
        biased;
        Ok(()) = levels.changed() => {
            let mut frame = FrameBuilder::new(ToHost::SetLogLevels);
            frame.props(&levels.borrow_and_update());
            Some(frame.finish())
        }
        frame = outgoing.recv() => frame,
    }
}
