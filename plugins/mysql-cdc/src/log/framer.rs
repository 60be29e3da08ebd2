//! Groups events into transactions, and tracks the offset between them. This module does no I/O.

#[cfg(test)]
mod tests;

use std::fmt::Write;
use std::mem;

use bytes::BytesMut;
use connect_api::ByteString;
use mysql_async::binlog::EventFlags;
use mysql_async::binlog::events::Event;
use twox_hash::XxHash3_64;

use super::events::{self, RawQuery, RowsFormat, TransactionStart, code};
use super::gtid::{Gtid, GtidSet};
use super::position::FILE_START;
use super::{FilePosition, LogError, LogEvent, LogOffset, MapEvent, Origin};

/// The GTIDs of many transactions share one allocation of this size.
const GTID_BUFFER_BYTES: usize = 4096;
const GTID_BYTES_MAX: usize = 96;

/// `None` stands for an event that the caller need not see.
type Framed = Result<Option<LogEvent>, LogError>;

#[derive(Debug, Clone, Copy, Default, PartialEq)]
enum State {
    #[default]
    Idle,
    /// The next statement is the whole transaction, unless it is `BEGIN`.
    AwaitingStatement,
    AwaitingCommit,
    /// The transaction is complete, and its `End` is due.
    Complete,
    /// The transaction's `End` is due, but its GTID does not count, since the server will reuse it.
    Cut,
}

#[derive(Default)]
pub(super) struct Framer {
    state: State,
    offset: LogOffset,
    /// The end of the last event.
    position: FilePosition,
    file_time: u32,
    next_file: Option<ByteString>,
    /// The end of the log when the stream was opened. The server skips no transaction after it.
    exact_from: FilePosition,
    /// The GTIDs before this file, from which tracking starts when GTIDs are switched on.
    previous_gtids: Option<GtidSet>,
    transaction: TransactionStart,
    is_compressed: bool,
    origin: Origin,
    gtid_buffer: BytesMut,
    /// The start of a transaction, which has to wait for the `End` of the previous one.
    deferred: Option<Event>,
    has_logged_ignorable: bool,
}

impl Framer {
    /// Continues from `offset`, with the events after `start`.
    pub fn new(offset: LogOffset, start: FilePosition, file_time: u32, log_end: FilePosition) -> Framer {
        let mut framer = Framer { offset, position: start, file_time, exact_from: log_end, ..Framer::default() };
        framer.advance_offset();
        framer
    }

    pub fn offset(&self) -> &LogOffset {
        &self.offset
    }

    pub fn position(&self) -> &FilePosition {
        &self.position
    }

    pub fn origin(&self) -> &Origin {
        &self.origin
    }

    pub fn is_in_transaction(&self) -> bool {
        self.state != State::Idle
    }

    /// Returns whether the events come from a compressed transaction, at whose end the position already is.
    pub fn is_unpacking(&self) -> bool {
        self.is_compressed
    }

    /// Returns an event that is due without further input. Call it until it returns `None` before each `push`.
    pub fn pop(&mut self) -> Framed {
        if matches!(self.state, State::Complete | State::Cut) {
            return Ok(Some(self.end()));
        }

        self.deferred.take().map_or(Ok(None), |event| self.push(event))
    }

    pub fn push(&mut self, event: Event) -> Framed {
        if !events::is_intact(&event) {
            return Err(LogError::Damaged("an event has a wrong checksum".into()));
        }

        // The driver yields no events for a payload that it cannot decompress.
        if self.is_compressed && !events::is_unpacked(&event) {
            return Err(LogError::Damaged("a compressed transaction cannot be unpacked up to its commit".into()));
        }

        let type_code = event.header().event_type_raw();
        match type_code {
            code::GTID | code::ANONYMOUS_GTID | code::TAGGED_GTID | code::MARIADB_GTID => self.begin(event).map(Some),
            code::ROTATE => {
                self.next_file = Some(events::next_file(&event).ok_or_else(|| malformed(type_code))?);
                Ok(None)
            }
            code::FORMAT_DESCRIPTION => self.enter_file(&event).map(Some),
            _ => {
                self.advance_position(&event);
                let framed = self.read(event)?;

                if self.is_in_transaction() {
                    return Ok(framed);
                }

                self.advance_offset();
                Ok(framed.or(Some(LogEvent::Progress)))
            }
        }
    }

    fn enter_file(&mut self, event: &Event) -> Result<LogEvent, LogError> {
        let file = self.next_file.take().ok_or_else(|| malformed(code::FORMAT_DESCRIPTION))?;
        let start = FilePosition { file, offset: FILE_START };
        let file_time = event.header().timestamp();

        if start <= self.position {
            return Err(LogError::Lost(format!("the binary log was reset after {}", self.position)));
        }

        if self.is_in_transaction() {
            return Ok(self.leave_cut_file(start, file_time));
        }

        (self.position, self.file_time) = (start, file_time);
        self.advance_offset();
        Ok(LogEvent::Progress)
    }

    /// Continues in the next file. The tables may or may not have the changes that the crash has cut from the log.
    pub fn leave_cut_file(&mut self, start: FilePosition, file_time: u32) -> LogEvent {
        let cut = mem::replace(&mut self.position, start);
        self.file_time = file_time;

        if self.is_in_transaction() {
            self.state = State::Cut;
        }

        LogEvent::Unknown(format!("a crash of the server has cut the binary log at {cut}"))
    }

    /// Headers have only the low 32 bits of a position, and the server omits some events.
    fn advance_position(&mut self, event: &Event) {
        let header = event.header();
        let (type_code, low_bits, old) = (header.event_type_raw(), header.log_pos(), self.position.offset);

        if events::is_unpacked(event)
            || (type_code == code::HEARTBEAT && event.data() != &self.position.file.as_bytes()[..])
        {
            return;
        }

        self.position.offset = match type_code {
            // These can be sent out of sequence.
            code::HEARTBEAT | code::GTID_LIST | code::START_ENCRYPTION => {
                old.max((old >> 32 << 32) | u64::from(low_bits))
            }
            // Since MariaDB 11.4, the events inside a transaction have no position.
            _ if low_bits == 0 => old + u64::from(header.event_size()),
            _ => old + u64::from(low_bits.wrapping_sub(old as u32)),
        };
    }

    /// Never moves back, although a server that seeks by GTID starts at the beginning of a file.
    fn advance_offset(&mut self) {
        let offset = &mut self.offset;

        if offset.position.file == self.position.file {
            offset.position.offset = offset.position.offset.max(self.position.offset);
        } else if offset.position < self.position {
            offset.position = self.position.clone();
        } else {
            return;
        }

        offset.file_time = Some(self.file_time);
        offset.by_gtid = offset.by_gtid && self.position < self.exact_from;
    }

    fn begin(&mut self, event: Event) -> Result<LogEvent, LogError> {
        if self.is_in_transaction() {
            self.deferred = Some(event);
            self.state = State::Complete;
            return Ok(LogEvent::Unknown(format!("the transaction before {} has no commit", self.position)));
        }

        let header = event.header();
        let start = TransactionStart::parse(&event).ok_or_else(|| malformed(header.event_type_raw()))?;
        self.advance_position(&event);

        self.origin.server_id = header.server_id();
        self.origin.gtid = start.gtid.as_ref().map(|gtid| self.gtid_text(gtid));
        self.origin.position = self.position.offset.saturating_sub(header.event_size().into());
        self.origin.time_micros = start.commit_micros.unwrap_or(i64::from(header.timestamp()) * 1_000_000);
        if self.origin.file != self.position.file {
            self.origin.file = self.position.file.clone();
        }

        self.state = if start.needs_commit { State::AwaitingCommit } else { State::AwaitingStatement };
        self.transaction = start;

        let id = match &self.origin.gtid {
            Some(gtid) => XxHash3_64::oneshot(gtid.as_bytes()),
            None => XxHash3_64::oneshot(
                [self.origin.position.to_le_bytes(), self.origin.time_micros.to_le_bytes()].as_flattened(),
            ),
        };
        Ok(LogEvent::Begin { id })
    }

    fn gtid_text(&mut self, gtid: &Gtid) -> ByteString {
        if self.gtid_buffer.capacity() < GTID_BYTES_MAX {
            self.gtid_buffer = BytesMut::with_capacity(GTID_BUFFER_BYTES);
        }

        write!(self.gtid_buffer, "{gtid}").expect("the buffer can grow");
        ByteString::try_from(self.gtid_buffer.split().freeze()).expect("formatted text is UTF-8")
    }

    fn end(&mut self) -> LogEvent {
        if self.state != State::Cut {
            self.record_gtid();
        }

        self.state = State::Idle;
        self.is_compressed = false;
        self.advance_offset();
        LogEvent::End
    }

    fn record_gtid(&mut self) {
        let previous = self.previous_gtids.take();

        let Some(gtid) = self.transaction.gtid.take() else {
            self.offset.gtids = None;
            return;
        };

        if self.offset.gtids.is_none() {
            self.offset.gtids = previous;
        }

        if let Some(gtids) = &mut self.offset.gtids {
            gtids.insert(gtid);
        }
    }

    fn read(&mut self, event: Event) -> Framed {
        let type_code = event.header().event_type_raw();
        let malformed = || malformed(type_code);

        if let Some(format) = RowsFormat::of(type_code) {
            self.require_transaction()?;
            return Ok(Some(LogEvent::Rows(format.parse(event).ok_or_else(malformed)?)));
        }

        match type_code {
            code::TABLE_MAP => Ok(Some(LogEvent::Map(MapEvent::parse(event).ok_or_else(malformed)?))),
            code::QUERY | code::COMPRESSED_QUERY | code::EXECUTE_LOAD_QUERY => {
                self.read_query(RawQuery::parse(&event).ok_or_else(malformed)?)
            }
            code::XID => self.complete(None),
            // MySQL logs a one-phase commit as a prepare event with this flag.
            code::XA_PREPARE if event.data().first() == Some(&1) => self.complete(None),
            code::XA_PREPARE => {
                let xid = events::prepared_xid(&event).ok_or_else(malformed)?;
                self.complete(Some(LogEvent::XaPrepare(hash_xid(xid.as_bytes()))))
            }
            code::TRANSACTION_PAYLOAD => {
                self.require_transaction()?;
                self.is_compressed = true;
                Ok(None)
            }
            code::PREVIOUS_GTIDS => {
                // Without them, tracking just starts in a later file.
                self.previous_gtids = GtidSet::decode(event.data());
                Ok(None)
            }
            code::INCIDENT => {
                let cause = format!("the server has failed to log some changes before {}", self.position);
                self.statement(Some(LogEvent::Unknown(cause)))
            }
            _ if code::INFORMATIONAL.contains(&type_code) => Ok(None),
            _ => Ok(self.read_unknown(&event)),
        }
    }

    fn read_unknown(&mut self, event: &Event) -> Option<LogEvent> {
        let header = event.header();
        let cause = || {
            format!("the binary log has an event of unknown type {} before {}", header.event_type_raw(), self.position)
        };

        if !header.flags().contains(EventFlags::LOG_EVENT_IGNORABLE_F) {
            return Some(LogEvent::Unknown(cause()));
        }

        if !mem::replace(&mut self.has_logged_ignorable, true) {
            tracing::warn!("{}; skipping such events, because the server marks them as ignorable", cause());
        }
        None
    }

    /// The server writes transaction control in its own spelling, whatever the client has sent.
    fn read_query(&mut self, query: RawQuery<'_>) -> Framed {
        self.require_transaction()?;
        let text = &*query.text;
        let has_rows = self.state == State::AwaitingCommit;

        if text == b"BEGIN" || text.starts_with(b"XA START ") {
            self.state = State::AwaitingCommit;
            Ok(None)
        } else if text == b"COMMIT" {
            self.complete(None)
        } else if text == b"ROLLBACK" {
            self.complete(Some(LogEvent::Rollback))
        } else if text.starts_with(b"ROLLBACK TO ") {
            self.statement(Some(LogEvent::Rollback))
        } else if let Some(xid) = text.strip_prefix(b"XA COMMIT ") {
            self.complete((!has_rows).then(|| LogEvent::XaCommit(hash_xid(xid))))
        } else if let Some(xid) = text.strip_prefix(b"XA ROLLBACK ") {
            self.complete(Some(if has_rows { LogEvent::Rollback } else { LogEvent::XaRollback(hash_xid(xid)) }))
        } else if text.starts_with(b"SAVEPOINT ") || text.starts_with(b"XA END ") || self.transaction.has_no_effect {
            self.statement(None)
        } else {
            let query = query.into_event().ok_or_else(|| malformed(code::QUERY))?;
            self.statement(Some(LogEvent::Query(query)))
        }
    }

    fn statement(&mut self, event: Option<LogEvent>) -> Framed {
        if self.state == State::AwaitingStatement { self.complete(event) } else { Ok(event) }
    }

    fn complete(&mut self, last_event: Option<LogEvent>) -> Framed {
        self.require_transaction()?;
        self.state = State::Complete;

        Ok(last_event)
    }

    fn require_transaction(&self) -> Result<(), LogError> {
        if self.is_in_transaction() { Ok(()) } else { Err(LogError::Damaged("a transaction has no start".into())) }
    }
}

fn hash_xid(xid: &[u8]) -> u64 {
    XxHash3_64::oneshot(&xid.to_ascii_lowercase())
}

fn malformed(type_code: u8) -> LogError {
    LogError::Damaged(format!("an event of type {type_code} is malformed"))
}
