//! Implements a PostgreSQL logical replication client. An LSN is a position in the server's write-ahead log (WAL).
//!
//! A [`ReplicationSession`] creates a replication slot, in which the server retains changes until they are
//! acknowledged, and then streams from it. [`ChangeStream`] yields [`Message`]s and reports to the server which of them
//! are durable:
//!
//! ```no_run
//! use connect_postgres_cdc::stream::{ChangeStream, Event, ReplicationSession, Result, StreamOptions};
//! # use connect_sql::url::ServerConfig;
//!
//! async fn follow(server: &ServerConfig) -> Result<()> {
//!     let mut session = ReplicationSession::open(server).await?;
//!     let slot = session.create_slot("orders").await?;
//!     // At this point, other connections can read the tables using `slot.snapshot`.
//!     let options = StreamOptions { from: slot.start, ..StreamOptions::new("orders", ["orders_publication"]) };
//!     let mut changes: ChangeStream = session.stream(&options).await?;
//!     loop {
//!         let message = changes.next().await?;
//!         match message.event {
//!             Event::Insert { relation, new } => println!("{}: {new:?}", relation.name),
//!             Event::Commit { end, .. } => changes.acknowledge(end),
//!             Event::Keepalive => changes.acknowledge(message.lsn),
//!             _ => {}
//!         }
//!     }
//! }
//! ```

mod auth;
mod commands;
mod cursor;
mod driver;
mod error;
mod error_response;
mod event;
mod frame;
mod lsn;
mod parser;
mod pgoutput;
mod queue;
mod session;
mod socket;
mod status;
#[cfg(test)]
mod tests;
mod wire;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{oneshot, watch};
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::Instant;
use tracing::Instrument;

use driver::{SiblingConnection, StreamDriver};
use parser::StreamParser;
use queue::{QueueLimits, QueueReceiver};
use status::StatusSchedule;
use wire::WireConnection;

pub(crate) use commands::{FAILOVER_MIN_VERSION, SET_VALUE_FORMATS, identifier};
pub use error::{Result, StreamError, StreamErrorKind};
pub use event::{Event, Message, OldTuple};
pub use lsn::{Lsn, ParseLsnError};
pub use parser::decode;
pub use session::{CreatedSlot, ReplicationSession, SystemIdentity, TimelineFork};

/// How long to wait for the server to close the connection at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Selects the changes to stream and configures their delivery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamOptions {
    /// The slot to read. Only one connection can use a slot at a time.
    pub slot: String,
    /// The publications whose tables are streamed.
    pub publications: Vec<String>,
    /// Transactions that committed before this LSN are skipped. The server never sends changes that the slot has
    /// released, so the default `0/0` means the start of the slot.
    pub from: Lsn,
    /// Additional pgoutput options, such as `("origin", "none")`.
    pub options: Vec<(String, String)>,
    /// `status.update.interval.ms`: how often to report the flushed LSN.
    pub status_interval: Duration,
    /// Maximum number of queued messages. The limit is approximate: the last read from the socket may exceed it. The
    /// consumer may also hold up to the same number of messages that it has already dequeued.
    pub max_queued_messages: usize,
    /// The corresponding limit for the memory used by queued messages.
    pub max_queued_bytes: usize,
    /// Whether to let messages accumulate once all have been read. The server sends each one by itself, and waking up
    /// for it costs more than processing it.
    pub pauses_reads: bool,
}

impl StreamOptions {
    /// Creates options that stream a slot from its start, with Debezium's defaults where they exist.
    pub fn new<'a>(slot: impl Into<String>, publications: impl IntoIterator<Item = &'a str>) -> Self {
        StreamOptions {
            slot: slot.into(),
            publications: publications.into_iter().map(str::to_owned).collect(),
            from: Lsn::default(),
            options: vec![],
            status_interval: Duration::from_secs(10),
            max_queued_messages: 8192,
            max_queued_bytes: 16 << 20,
            pauses_reads: false,
        }
    }
}

/// The changes of a replication slot. The stream continues until the server ends it or this value is dropped.
///
/// Status updates are sent to the server even while no messages are being consumed.
pub struct ChangeStream {
    receiver: QueueReceiver,
    flushed: Arc<AtomicU64>,
    driver: JoinHandle<()>,
    shutdown: Option<oneshot::Sender<()>>,
    sibling: SiblingConnection,
    last_received_at: watch::Receiver<Instant>,
}

impl Drop for ChangeStream {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl ChangeStream {
    fn spawn(wire: WireConnection, options: &StreamOptions) -> Self {
        let limits =
            QueueLimits { messages: options.max_queued_messages.max(1), bytes: options.max_queued_bytes.max(1) };
        let (sender, receiver) = queue::queue(limits);
        let (shutdown, shutdown_rx) = oneshot::channel();
        let (flushed, sibling) = (Arc::new(AtomicU64::default()), SiblingConnection::default());
        let (received_tx, last_received_at) = watch::channel(Instant::now());
        let driver = StreamDriver {
            connection: wire,
            parser: StreamParser::default(),
            sender,
            pauses_reads: options.pauses_reads,
            schedule: StatusSchedule::new(options.status_interval, Instant::now()),
            flushed: flushed.clone(),
            shutdown: shutdown_rx,
            sibling: sibling.clone(),
            last_received_at: received_tx,
        };
        let driver = tokio::spawn(connect_cpu::inherit(driver.run().in_current_span()));
        ChangeStream { receiver, flushed, driver, shutdown: Some(shutdown), sibling, last_received_at }
    }

    /// Returns how long the server has sent nothing. An idle server is pinged, so a long silence means that it is
    /// either busy decoding or unreachable.
    pub(crate) fn time_since_last_receive(&self) -> Duration {
        self.last_received_at.borrow().elapsed()
    }

    /// Ends the stream soon after another connection to the same server closes. `connection` is the I/O task of that
    /// connection. A server that shuts down closes ordinary connections first, so this keeps a paused connector from
    /// blocking a server shutdown.
    pub(crate) fn end_when_connection_closes(&self, connection: AbortHandle) {
        self.sibling.set(connection);
    }

    /// Returns the next message. An error is returned after all earlier messages, and again on every later call. This
    /// method is cancel safe.
    pub async fn next(&mut self) -> Result<Message> {
        self.receiver.next().await
    }

    /// Returns the next message if one is already buffered.
    pub fn try_recv(&mut self) -> Option<Message> {
        self.receiver.try_recv()
    }

    /// Returns whether the server sent the latest transaction long after its commit, by its own clock.
    pub(crate) fn has_backlog(&self) -> bool {
        self.receiver.has_backlog
    }

    /// Marks everything up to `flushed` as durable. [`Event::Commit`] provides the LSN after a transaction, and
    /// [`Event::Keepalive`] the LSN after WAL without changes. The LSN is sent with the next status update, after which
    /// the server may discard older changes and never resends them. An LSN lower than a previous one is ignored.
    ///
    /// A server that is shutting down waits until all of its WAL is acknowledged, and requests that through keepalives.
    pub fn acknowledge(&self, flushed: Lsn) {
        self.flushed.fetch_max(flushed.0, Ordering::Relaxed);
    }

    /// Sends a final status update and closes the connection. When this returns, the slot is free for the next reader,
    /// unless the server took more than a few seconds to close.
    pub async fn close(mut self) {
        if let Some(shutdown) = self.shutdown.take() {
            // The send fails if the stream has already ended.
            let _ = shutdown.send(());
        }
        // If the task does not finish in time, `Drop` aborts it.
        let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, &mut self.driver).await;
    }
}
