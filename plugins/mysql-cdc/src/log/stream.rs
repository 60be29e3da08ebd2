//! Feeds the events of a connection to the framer.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::dump::Dump;
use super::framer::Framer;
use super::resume::{Resumed, is_direct, resume, skip_cut_event};
use super::{FilePosition, LogError, LogEvent, LogOffset, Origin, status};
use crate::session::{Endpoint, ServerInfo, Session};

/// While nothing reads the socket, its receive window closes, and the server's TCP probes it at doubling intervals. If
/// the window reopens by less than a segment, the server waits for its next probe, which can take as long as the pause
/// did. A new connection is faster after a pause of this length.
const PAUSE_MAX: Duration = Duration::from_secs(5);

enum Input {
    Open(Box<Dump>),
    /// The mutex only makes the stream `Sync`.
    Reopening(Mutex<BoxFuture<'static, Result<Dump, LogError>>>),
    Failed(LogError),
}

pub(crate) struct LogStream {
    input: Input,
    framer: Framer,
    /// The offset up to which events were delivered before, while the framer reads them again.
    replay_end: Option<LogOffset>,
    endpoint: Endpoint,
    server_id: u32,
    read_at: Instant,
    /// Whether the connection was ever left unread for [`PAUSE_MAX`].
    was_paused: bool,
}

impl LogStream {
    /// Opens its own connection to the server of `session`.
    pub async fn open(session: &mut Session, server_id: u32, offset: &LogOffset) -> Result<LogStream, LogError> {
        let Resumed { dump, mut offset, replays_file } = Box::pin(resume(session, server_id, offset)).await?;
        let log_end = status::end(session).await?;

        let replay_end = replays_file.then(|| offset.clone());
        if replays_file {
            offset.position = dump.start.clone();
        }

        let framer = Framer::new(offset, dump.start.clone(), dump.file_time, log_end);
        let endpoint = session.endpoint().clone();
        let input = Input::Open(Box::new(dump));
        Ok(LogStream { input, framer, replay_end, endpoint, server_id, read_at: Instant::now(), was_paused: false })
    }

    /// Returns whether the caller should now replace the stream with one that starts at its offset.
    pub fn should_reopen(&self, server: &ServerInfo) -> bool {
        self.was_paused && !self.is_in_transaction() && is_direct(self.offset(), server)
    }

    /// Closes the connection. The offset stays available.
    pub fn close(&mut self) {
        self.input = Input::Failed(LogError::unreachable("the connection to the binary log was closed"));
    }

    /// Returns the last point between two transactions.
    pub fn offset(&self) -> &LogOffset {
        self.replay_end.as_ref().unwrap_or(self.framer.offset())
    }

    pub fn is_in_transaction(&self) -> bool {
        self.replay_end.is_none() && self.framer.is_in_transaction()
    }

    /// Returns whether it is between two transactions, and has delivered all that precede `position`.
    pub fn has_reached(&self, position: &FilePosition) -> bool {
        // After a start by GTID, the offset's position can be ahead of the first transaction.
        !self.is_in_transaction() && self.offset().position >= *position && self.framer.position() >= position
    }

    /// Describes the open transaction, or else the last one.
    pub fn origin(&self) -> &Origin {
        self.framer.origin()
    }

    /// Is cancel safe. After an error, every call returns that error.
    pub async fn next(&mut self) -> Result<LogEvent, LogError> {
        let now = Instant::now();
        self.was_paused |= now - self.read_at >= PAUSE_MAX;
        self.read_at = now;

        match poll_fn(|context| self.poll_next(context)).await {
            Err(mut error) if !matches!(self.input, Input::Failed(_)) => {
                if let LogError::Damaged(cause) = &mut error {
                    *cause = format!("the binary log is damaged near {}: {cause}", self.framer.position());
                }

                self.input = Input::Failed(error.clone());
                Err(error)
            }
            result => result,
        }
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<LogEvent, LogError>> {
        loop {
            let reached = &self.framer.offset().position;
            if let Some(end) = &self.replay_end
                && *reached > end.position
            {
                return Poll::Ready(Err(LogError::Lost(format!("no transaction starts at {}", end.position))));
            }
            self.replay_end.take_if(|end| end.position == *reached);

            let event = match self.framer.pop()? {
                Some(event) => Some(event),
                None => ready!(self.poll_input(context))?,
            };

            if let Some(event) = event.filter(|_| self.replay_end.is_none()) {
                return Poll::Ready(Ok(event));
            }
        }
    }

    fn poll_input(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<LogEvent>, LogError>> {
        Poll::Ready(match &mut self.input {
            Input::Open(dump) => match ready!(dump.poll_next(context)) {
                Ok(event) => self.framer.push(event),
                Err(error) if error.is_truncation() => {
                    let (endpoint, server_id, offset) = (self.endpoint.clone(), self.server_id, self.offset().clone());
                    let reopen = async move { skip_cut_event(&endpoint, server_id, &offset).await?.ok_or(error) };

                    self.input = Input::Reopening(Mutex::new(reopen.boxed()));
                    Ok(None)
                }
                Err(error) => Err(error),
            },
            Input::Reopening(reopen) => {
                let dump = ready!(reopen.get_mut().poll_unpin(context))?;
                let event = self.framer.leave_cut_file(dump.start.clone(), dump.file_time);

                self.input = Input::Open(Box::new(dump));
                Ok(Some(event))
            }
            Input::Failed(error) => Err(error.clone()),
        })
    }
}
