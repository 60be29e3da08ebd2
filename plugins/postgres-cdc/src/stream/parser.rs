//! Parses the bytes of a replication stream into messages.

use bytes::{Bytes, BytesMut};
use postgres_protocol::message::backend::{
    COMMAND_COMPLETE_TAG, COPY_DATA_TAG, COPY_DONE_TAG, ERROR_RESPONSE_TAG, NOTICE_RESPONSE_TAG, PARAMETER_STATUS_TAG,
};

use super::Lsn;
use super::cursor::{Cursor, DecodeResult, Malformed};
use super::error::{ProtocolPhase, Result, StreamError, StreamErrorKind};
use super::error_response::ErrorResponse;
use super::event::{Event, Message};
use super::frame::{FRAME_BYTES_MAX, Frame};
use super::pgoutput::{EPOCH_MICROS, PgOutputDecoder};
use super::queue::Batch;
use crate::table::Datum;

/// The types of CopyData messages from the server.
const WAL_DATA: u8 = b'w';
const KEEPALIVE: u8 = b'k';

/// A server that sends a transaction this long after its commit has a backlog.
const BACKLOG_MICROS: i64 = 100_000;

/// Incremental parser for a replication stream.
#[derive(Default)]
pub(super) struct StreamParser {
    decoder: PgOutputDecoder,
    /// The LSN of the last keepalive that was forwarded. Used to drop duplicates, which a server sends endlessly while
    /// shutting down.
    last_keepalive_lsn: Lsn,
    /// Whether the server has requested a status update.
    pub is_reply_requested: bool,
    pub has_backlog: bool,
}

impl StreamParser {
    /// Parses all complete messages. If it fails, `batch` contains the messages that preceded the error.
    pub fn read(&mut self, incoming: &mut BytesMut, batch: &mut Batch) -> Result<()> {
        while let Some(frame) = Frame::parse(incoming, FRAME_BYTES_MAX)? {
            match frame.tag {
                COPY_DATA_TAG => {
                    let bytes = frame.body.len();
                    if let Some(message) = self.message(frame.body)? {
                        let values = message.event.value_count();
                        batch.bytes += bytes + size_of::<Message>() + values * size_of::<Datum>();
                        batch.has_backlog = self.has_backlog;
                        batch.messages.push(message);
                    }
                }
                NOTICE_RESPONSE_TAG => check_notice(&ErrorResponse::parse(&frame.body))?,
                // A server setting has changed.
                PARAMETER_STATUS_TAG => {}
                ERROR_RESPONSE_TAG => {
                    return Err(StreamError::from_server(&ErrorResponse::parse(&frame.body), ProtocolPhase::Stream));
                }
                COPY_DONE_TAG | COMMAND_COMPLETE_TAG => return Err(StreamError::stopped()),
                _ => return Err(Malformed("unexpected message type during streaming").into()),
            }
        }
        Ok(())
    }

    /// Decodes a CopyData frame. Returns `None` for a duplicate keepalive.
    fn message(&mut self, body: Bytes) -> DecodeResult<Option<Message>> {
        let mut cursor = Cursor::new(body);
        match cursor.u8()? {
            WAL_DATA => {
                let lsn = cursor.lsn()?;
                // Skip the end of WAL, which equals `lsn` in logical replication.
                cursor.lsn()?;
                let sent_at = cursor.i64()?.saturating_add(EPOCH_MICROS);

                let event = self.decoder.decode(cursor)?;
                if let Event::Begin { committed_at, .. } = event {
                    self.has_backlog = sent_at.saturating_sub(committed_at) >= BACKLOG_MICROS;
                }
                Ok(Some(Message { lsn, event }))
            }
            KEEPALIVE => {
                let lsn = cursor.lsn()?;
                // Skip the server time.
                cursor.i64()?;
                self.is_reply_requested |= cursor.u8()? != 0;
                cursor.expect_end()?;
                let is_new = lsn > self.last_keepalive_lsn;
                self.last_keepalive_lsn = self.last_keepalive_lsn.max(lsn);
                Ok(is_new.then_some(Message { lsn, event: Event::Keepalive }))
            }
            _ => Err(Malformed("expected WAL data or a keepalive")),
        }
    }
}

/// Fails if the notice reports a missing publication. Since version 18, the server only warns about a missing
/// publication and skips the changes.
fn check_notice(notice: &ErrorResponse) -> Result<()> {
    let error = StreamError::from_server(notice, ProtocolPhase::Stream);
    if error.kind() == StreamErrorKind::PublicationMissing {
        return Err(error);
    }
    tracing::warn!(code = %notice.code, "notice from PostgreSQL: {}", notice.message);
    Ok(())
}

/// Decodes the messages at the start of a recorded stream. Use [`ChangeStream`](super::ChangeStream) to read from a
/// server.
pub fn decode(sent: &[u8]) -> Result<Vec<Message>> {
    let (mut incoming, mut batch) = (BytesMut::from(sent), Batch::default());
    StreamParser::default().read(&mut incoming, &mut batch)?;
    Ok(batch.messages)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stream::tests::{frame, keepalive, message};

    const BEGIN: &[u8] = b"B\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\0\x05\0\0\x03\0";

    /// Returns the LSNs of the parsed messages, and the parser's result.
    fn read(parser: &mut StreamParser, sent: &[Vec<u8>]) -> (Vec<Lsn>, Result<()>) {
        let mut batch = Batch::default();
        let result = parser.read(&mut BytesMut::from(&sent.concat()[..]), &mut batch);
        (batch.messages.iter().map(|message| message.lsn).collect(), result)
    }

    #[test]
    fn message_is_parsed_once_complete() {
        let sent = message(0x100, BEGIN);
        let (mut parser, mut incoming, mut batch) = (StreamParser::default(), BytesMut::new(), Batch::default());
        for byte in &sent {
            assert!(batch.messages.is_empty());
            incoming.extend_from_slice(&[*byte]);
            parser.read(&mut incoming, &mut batch).unwrap();
        }
        assert_eq!((batch.messages.len(), incoming.len()), (1, 0));
        assert!(batch.bytes > sent.len());
    }

    #[test]
    fn late_transaction_shows_a_backlog() {
        let mut parser = StreamParser::default();

        for (sent_at, has_backlog) in [(2 * BACKLOG_MICROS, true), (BACKLOG_MICROS / 2, false)] {
            let head = [0x100, 0x100, sent_at].map(i64::to_be_bytes).concat();
            let sent = frame(b'd', &[&b"w"[..], &head, BEGIN].concat());

            let mut batch = Batch::default();
            parser.read(&mut BytesMut::from(&sent[..]), &mut batch).unwrap();
            assert_eq!(batch.has_backlog, has_backlog);
        }
    }

    #[test]
    fn duplicate_keepalives_are_dropped() {
        let mut parser = StreamParser::default();
        let (lsns, result) = read(&mut parser, &[keepalive(5, false), keepalive(5, false), keepalive(6, false)]);
        assert_eq!((lsns, result, parser.is_reply_requested), (vec![Lsn(5), Lsn(6)], Ok(()), false));
        assert_eq!(read(&mut parser, &[keepalive(6, true)]), (vec![], Ok(())));
        assert!(parser.is_reply_requested);
    }

    #[test]
    fn messages_before_error_are_kept() {
        let error = frame(b'E', b"VERROR\0C57P01\0Mterminating\0\0");
        let missing = frame(b'N', b"VWARNING\0C55000\0Mskipped\0DNot there.\0HCreate it.\0RLoadPublications\0\0");
        let other = frame(b'N', b"VWARNING\0C01000\0Mlook\0\0");
        let stopped = frame(b'C', b"COPY 0\0");
        for (last, kind) in [
            (error, StreamErrorKind::ServerStopped),
            (missing, StreamErrorKind::PublicationMissing),
            (stopped, StreamErrorKind::ServerStopped),
            (frame(b'?', b""), StreamErrorKind::Other),
            (frame(b'd', b"x"), StreamErrorKind::Other),
            (b"d\0\0\0\x03".to_vec(), StreamErrorKind::Other),
        ] {
            let (lsns, result) = read(&mut StreamParser::default(), &[message(0x100, BEGIN), other.clone(), last]);
            assert_eq!((lsns, result.unwrap_err().kind()), (vec![Lsn(0x100)], kind));
        }
    }
}
