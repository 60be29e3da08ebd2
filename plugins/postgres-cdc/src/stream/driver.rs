//! Implements the background task that reads from the replication connection and sends status updates. It keeps the
//! stream alive whether or not its messages are being consumed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use bytes::BytesMut;
use parking_lot::{Mutex, MutexGuard};
use postgres_protocol::message::frontend;
use tokio::sync::{oneshot, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

use super::Lsn;
use super::error::{Result, StreamError};
use super::parser::StreamParser;
use super::queue::{Batch, QueueSender};
use super::status::{StatusSchedule, status_update};
use super::wire::WireConnection;

/// This is well below the time for which a block waits for more rows anyway.
const READ_PAUSE: Duration = Duration::from_millis(1);
/// In this time, the server's kernel starts to combine messages into large packets. That saves the server about 40 % of
/// its CPU time. A batch of blocks outlasts this pause.
const BACKLOG_READ_PAUSE: Duration = Duration::from_millis(20);

/// Drives a replication connection in streaming mode.
pub(super) struct StreamDriver {
    pub connection: WireConnection,
    pub parser: StreamParser,
    pub sender: QueueSender,
    /// See [`StreamOptions::pauses_reads`](super::StreamOptions::pauses_reads).
    pub pauses_reads: bool,
    pub schedule: StatusSchedule,
    /// The LSN that the connector has acknowledged.
    pub flushed: Arc<AtomicU64>,
    /// Signals that the connector is closing the stream.
    pub shutdown: oneshot::Receiver<()>,
    pub sibling: SiblingConnection,
    /// When the server last sent anything. Time under backpressure does not count as silence.
    pub last_received_at: watch::Sender<Instant>,
}

/// The I/O task of another connection to the same server, if there is one.
///
/// A server that is shutting down closes ordinary connections first. It then waits until all changes are acknowledged,
/// which a paused connector would delay indefinitely. The driver therefore ends the stream when the other connection
/// closes.
#[derive(Clone, Default)]
pub(super) struct SiblingConnection(Arc<Mutex<Option<AbortHandle>>>);

impl SiblingConnection {
    pub fn set(&self, connection: AbortHandle) {
        *self.lock() = Some(connection);
    }

    fn has_ended(&self) -> bool {
        self.lock().as_ref().is_some_and(AbortHandle::is_finished)
    }

    fn lock(&self) -> MutexGuard<'_, Option<AbortHandle>> {
        self.0.lock()
    }
}

impl StreamDriver {
    /// Runs until the connector closes the stream or an error occurs.
    pub async fn run(mut self) {
        if let Err(error) = self.drive().await {
            self.sender.close_with(error);
        }
    }

    async fn drive(&mut self) -> Result<()> {
        // The first messages may have arrived together with the response to the command.
        self.process_incoming()?;
        loop {
            let can_read = self.sender.has_capacity();
            let due = self.schedule.due(can_read).min(self.schedule.ping_due(*self.last_received_at.borrow()));
            let pause = read_pause(self.pauses_reads, self.parser.has_backlog);

            tokio::select! {
                biased;
                _ = &mut self.shutdown => return self.terminate().await,
                () = sleep_until(due) => {
                    if self.sibling.has_ended() {
                        return Err(StreamError::disconnected("the server closed the connector's other connection"));
                    }
                    self.send_status_update().await?;
                }
                () = self.sender.wait_for_dequeue(), if !can_read => {}
                received = self.connection.receive_with_pause(pause), if can_read => {
                    received?;
                    self.last_received_at.send_replace(Instant::now());
                    self.process_incoming()?;
                }
            }
            // Time under backpressure does not count as silence.
            if !can_read {
                self.last_received_at.send_replace(Instant::now());
            }
        }
    }

    fn process_incoming(&mut self) -> Result<()> {
        let mut batch = Batch::default();
        let result = self.parser.read(&mut self.connection.incoming, &mut batch);
        self.sender.push(batch);
        if std::mem::take(&mut self.parser.is_reply_requested) {
            self.schedule.on_reply_requested();
        }
        result
    }

    async fn send_status_update(&mut self) -> Result<()> {
        let flushed = Lsn(self.flushed.load(Ordering::Relaxed));
        let silence = self.last_received_at.borrow().elapsed();
        self.connection.send(&status_update(flushed, SystemTime::now(), silence)).await?;
        self.schedule.record_sent(Instant::now());
        Ok(())
    }

    /// Sends Terminate and waits for the server to close the connection, at which point the slot is released.
    async fn terminate(&mut self) -> Result<()> {
        self.send_status_update().await?;
        let mut message = BytesMut::new();
        frontend::terminate(&mut message);
        self.connection.send(&message).await?;
        loop {
            self.connection.incoming.clear();
            self.connection.receive().await?;
        }
    }
}

fn read_pause(pauses_reads: bool, has_backlog: bool) -> Duration {
    match (pauses_reads, has_backlog) {
        (false, _) => Duration::ZERO,
        (true, false) => READ_PAUSE,
        (true, true) => BACKLOG_READ_PAUSE,
    }
}
