//! Parses single events. Each parser returns `None` for a malformed event.

use std::borrow::Cow;
use std::io::Read;

use bytes::{Buf, Bytes};
use connect_api::ByteString;
use flate2::bufread::ZlibDecoder;
use mysql_async::binlog::events::{BinlogEventHeader, Event, GtidEvent};
use mysql_async::binlog::{BinlogChecksumAlg, EventFlags};
use uuid::Uuid;

use super::gtid::{Gtid, GtidSource, MariaDbGtid};
use crate::session::Flavor;
use crate::table::TableName;

/// The type codes of events. MariaDB's own start at 160.
pub(super) mod code {
    pub const QUERY: u8 = 2;
    pub const STOP: u8 = 3;
    pub const ROTATE: u8 = 4;
    pub const INTVAR: u8 = 5;
    pub const APPEND_BLOCK: u8 = 9;
    pub const DELETE_FILE: u8 = 11;
    pub const RAND: u8 = 13;
    pub const USER_VAR: u8 = 14;
    pub const FORMAT_DESCRIPTION: u8 = 15;
    pub const XID: u8 = 16;
    pub const BEGIN_LOAD_QUERY: u8 = 17;
    pub const EXECUTE_LOAD_QUERY: u8 = 18;
    pub const TABLE_MAP: u8 = 19;
    pub const WRITE_ROWS_V1: u8 = 23;
    pub const INCIDENT: u8 = 26;
    pub const HEARTBEAT: u8 = 27;
    pub const IGNORABLE: u8 = 28;
    pub const ROWS_QUERY: u8 = 29;
    pub const WRITE_ROWS: u8 = 30;
    pub const GTID: u8 = 33;
    pub const ANONYMOUS_GTID: u8 = 34;
    pub const PREVIOUS_GTIDS: u8 = 35;
    pub const TRANSACTION_CONTEXT: u8 = 36;
    pub const VIEW_CHANGE: u8 = 37;
    pub const XA_PREPARE: u8 = 38;
    pub const PARTIAL_UPDATE_ROWS: u8 = 39;
    pub const TRANSACTION_PAYLOAD: u8 = 40;
    pub const TAGGED_GTID: u8 = 42;
    pub const ANNOTATE_ROWS: u8 = 160;
    pub const CHECKPOINT: u8 = 161;
    pub const MARIADB_GTID: u8 = 162;
    pub const GTID_LIST: u8 = 163;
    pub const START_ENCRYPTION: u8 = 164;
    pub const COMPRESSED_QUERY: u8 = 165;
    pub const COMPRESSED_WRITE_ROWS_V1: u8 = 166;
    pub const COMPRESSED_WRITE_ROWS: u8 = 169;

    /// Events that change no rows by themselves.
    pub const INFORMATIONAL: &[u8] = &[
        STOP,
        INTVAR,
        APPEND_BLOCK,
        DELETE_FILE,
        RAND,
        USER_VAR,
        BEGIN_LOAD_QUERY,
        HEARTBEAT,
        IGNORABLE,
        ROWS_QUERY,
        TRANSACTION_CONTEXT,
        VIEW_CHANGE,
        ANNOTATE_ROWS,
        CHECKPOINT,
        GTID_LIST,
        START_ENCRYPTION,
    ];
}

const EVENT_BYTES_MAX: u64 = 1 << 30;
const TABLE_ID_BYTES: usize = 6;
/// The table ID and the flags.
const TABLE_HEADER_BYTES: usize = 8;

/// Describes the table of the row events that follow.
#[derive(Debug)]
pub(crate) struct MapEvent {
    pub table_id: u64,
    pub event: Event,
}

impl MapEvent {
    pub(super) fn parse(event: Event) -> Option<MapEvent> {
        Some(MapEvent { table_id: event.data().try_get_uint_le(TABLE_ID_BYTES).ok()?, event })
    }

    /// Returns the bytes after the table ID and the flags.
    pub fn body(&self) -> &[u8] {
        self.event.data().get(TABLE_HEADER_BYTES..).unwrap_or_default()
    }

    pub fn name(&self) -> Option<TableName> {
        let mut input = self.body();
        let mut next_name = || {
            let length = usize::from(input.try_get_u8().ok()?);
            str::from_utf8(input.split_off(..length + 1)?.strip_suffix(b"\0")?).ok()
        };

        Some(TableName::new(next_name()?, next_name()?))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RowsKind {
    Insert,
    Update,
    PartialUpdate,
    Delete,
}

#[derive(Debug, Clone)]
pub(crate) struct RowsEvent {
    pub table_id: u64,
    pub kind: RowsKind,
    pub flags: u16,
    /// The column count, the column bitmaps and the uncompressed rows.
    pub body: Bytes,
}

impl RowsEvent {
    /// Returns whether foreign keys may have changed other rows, for which the log has no events.
    pub fn may_hide_cascades(&self, flavor: Flavor) -> bool {
        const NO_FOREIGN_KEY_CHECKS: u16 = 1 << 1;
        /// MySQL sets it if its SQL layer has applied the foreign keys instead of InnoDB, and so has logged their rows.
        const USE_SQL_FOREIGN_KEY: u16 = 1 << 4;

        let checks_foreign_keys = self.flags & NO_FOREIGN_KEY_CHECKS == 0;
        let logs_cascades = flavor == Flavor::MySql && self.flags & USE_SQL_FOREIGN_KEY != 0;

        self.kind != RowsKind::Insert && checks_foreign_keys && !logs_cascades
    }
}

/// The layout of a row event.
pub(super) struct RowsFormat {
    kind: RowsKind,
    has_extra_data: bool,
    is_compressed: bool,
}

impl RowsFormat {
    /// Returns `None` for the type codes of other events.
    pub fn of(type_code: u8) -> Option<RowsFormat> {
        /// Each layout has three consecutive codes.
        const KINDS: &[RowsKind] = &[RowsKind::Insert, RowsKind::Update, RowsKind::Delete];

        let (first_code, kinds, has_extra_data) = match type_code {
            code::COMPRESSED_WRITE_ROWS.. => (code::COMPRESSED_WRITE_ROWS, KINDS, true),
            code::COMPRESSED_WRITE_ROWS_V1.. => (code::COMPRESSED_WRITE_ROWS_V1, KINDS, false),
            code::PARTIAL_UPDATE_ROWS => (type_code, &[RowsKind::PartialUpdate][..], true),
            code::WRITE_ROWS.. => (code::WRITE_ROWS, KINDS, true),
            _ => (code::WRITE_ROWS_V1, KINDS, false),
        };
        let kind = *kinds.get(usize::from(type_code.checked_sub(first_code)?))?;

        Some(RowsFormat { kind, has_extra_data, is_compressed: type_code >= code::COMPRESSED_WRITE_ROWS_V1 })
    }

    pub fn parse(&self, event: Event) -> Option<RowsEvent> {
        let mut input = event.data();
        let table_id = input.try_get_uint_le(TABLE_ID_BYTES).ok()?;
        let flags = input.try_get_u16_le().ok()?;

        if self.has_extra_data {
            let length = input.try_get_u16_le().ok()?.checked_sub(2)?;
            input = input.get(usize::from(length)..)?;
        }

        let body = if self.is_compressed {
            Bytes::from(self.decompress(input)?)
        } else {
            Bytes::from_owner(EventTail { start: event.data().len() - input.len(), event })
        };

        Some(RowsEvent { table_id, kind: self.kind, flags, body })
    }

    /// The column count and the bitmaps are not compressed.
    fn decompress(&self, body: &[u8]) -> Option<Vec<u8>> {
        let (count_bytes, columns) = match *body {
            [count @ ..=250, ..] => (1, u16::from(count)),
            [252, low, high, ..] => (3, u16::from_le_bytes([low, high])),
            _ => return None,
        };
        let bitmaps = if self.kind == RowsKind::Update { 2 } else { 1 };
        let (prefix, rows) = body.split_at_checked(count_bytes + bitmaps * usize::from(columns).div_ceil(8))?;

        inflate(rows, prefix.to_vec())
    }
}

/// Lends the rows of an event without copying them.
struct EventTail {
    start: usize,
    event: Event,
}

impl AsRef<[u8]> for EventTail {
    fn as_ref(&self) -> &[u8] {
        &self.event.data()[self.start..]
    }
}

/// Appends MariaDB's compressed data to `output`. It has the size of its length, the length, and a zlib stream.
fn inflate(mut input: &[u8], mut output: Vec<u8>) -> Option<Vec<u8>> {
    let header = input.try_get_u8().ok().filter(|header| (0x81..=0x84).contains(header))?;
    let length = input.try_get_uint(usize::from(header & 7)).ok().filter(|length| *length <= EVENT_BYTES_MAX)?;
    let inflated = ZlibDecoder::new(input).take(length + 1).read_to_end(&mut output).ok()?;

    (inflated as u64 == length).then_some(output)
}

#[derive(Debug, Clone, Default)]
pub(crate) struct QueryEvent {
    /// The session's default database, or an empty string.
    pub database: String,
    /// The statement, in the client's character set.
    pub text: Vec<u8>,
    pub sql_mode: u64,
    pub client_collation: Option<u32>,
    /// Whether the statement has failed, or may refer to a temporary table.
    pub is_uncertain: bool,
}

/// The parts of a query event. Most are just `BEGIN`, and need no further parsing.
pub(super) struct RawQuery<'a> {
    variables: &'a [u8],
    database: &'a [u8],
    is_uncertain: bool,
    pub text: Cow<'a, [u8]>,
}

impl RawQuery<'_> {
    pub fn parse(event: &Event) -> Option<RawQuery<'_>> {
        let type_code = event.header().event_type_raw();
        let header_bytes = if type_code == code::EXECUTE_LOAD_QUERY { 26 } else { 13 };
        let (header, mut input) = event.data().split_at_checked(header_bytes)?;

        let variables = input.split_off(..usize::from(u16::from_le_bytes([header[11], header[12]])))?;
        let database = input.split_off(..usize::from(header[8]))?;
        let text = input.strip_prefix(b"\0")?;
        let text = if type_code == code::COMPRESSED_QUERY { inflate(text, vec![])?.into() } else { text.into() };

        let has_failed = header[9..11] != [0, 0];
        let is_uncertain = has_failed || event.header().flags().contains(EventFlags::LOG_EVENT_THREAD_SPECIFIC_F);

        Some(RawQuery { variables, database, is_uncertain, text })
    }

    pub fn into_event(self) -> Option<QueryEvent> {
        const FLAGS: u8 = 0;
        const SQL_MODE: u8 = 1;
        const AUTO_INCREMENT: u8 = 3;
        const CHARSET: u8 = 4;
        const CATALOG: u8 = 6;

        let database = String::from_utf8_lossy(self.database).into_owned();
        let mut query = QueryEvent {
            database,
            text: self.text.into_owned(),
            is_uncertain: self.is_uncertain,
            ..QueryEvent::default()
        };

        // Both products write these variables first, and the character set last among them.
        let mut input = self.variables;
        while query.client_collation.is_none() {
            match input.try_get_u8() {
                Ok(FLAGS | AUTO_INCREMENT) => input = input.get(4..)?,
                Ok(SQL_MODE) => query.sql_mode = input.try_get_u64_le().ok()?,
                Ok(CATALOG) => input = input.get(1 + usize::from(*input.first()?)..)?,
                Ok(CHARSET) => query.client_collation = Some(input.try_get_u16_le().ok()?.into()),
                _ => break,
            }
        }

        Some(query)
    }
}

/// The event that starts a transaction.
#[derive(Default)]
pub(super) struct TransactionStart {
    pub gtid: Option<Gtid>,
    pub commit_micros: Option<i64>,
    /// Whether the event also stands for `BEGIN`.
    pub needs_commit: bool,
    /// Whether this is the start or the rollback of a two-phase `ALTER`. Only its commit changes the table.
    pub has_no_effect: bool,
}

impl TransactionStart {
    pub fn parse(event: &Event) -> Option<TransactionStart> {
        let (source, number, micros) = match event.header().event_type_raw() {
            code::MARIADB_GTID => return TransactionStart::parse_mariadb(event),
            code::TAGGED_GTID => {
                let event = event.read_event::<GtidEvent>().ok()?;
                let source =
                    GtidSource { uuid: Uuid::from_bytes(event.sid()), tag: event.tag().map(ToString::to_string) };

                (source, event.gno(), Some(event.immediate_commit_timestamp()))
            }
            // The driver's parser rejects trailing fields, such as Group Replication's commit ticket.
            _ => {
                let mut input = event.data().get(1..)?;
                let uuid = Uuid::from_u128(input.try_get_u128().ok()?);
                let number = input.try_get_u64_le().ok()?;

                // The time follows the logical clock, and its top bit is a flag.
                let micros = input.get(17..24).map(|mut time| time.get_uint_le(7) & !(1 << 55));

                (GtidSource { uuid, tag: None }, number, micros)
            }
        };

        Some(TransactionStart {
            gtid: (number != 0).then_some(Gtid::MySql(source, number)),
            commit_micros: micros.filter(|micros| *micros != 0).map(|micros| micros as i64),
            ..TransactionStart::default()
        })
    }

    fn parse_mariadb(event: &Event) -> Option<TransactionStart> {
        const STANDALONE: u8 = 1;
        const HAS_COMMIT_ID: u8 = 2;
        const HAS_XID: u8 = 64 | 128;
        const START_OR_ROLLBACK_ALTER: u8 = 2 | 8;

        let mut input = event.data();
        let sequence = input.try_get_u64_le().ok()?;
        let domain = input.try_get_u32_le().ok()?;
        let flags = input.try_get_u8().ok()?;
        let extra_flags = input.get(if flags & HAS_COMMIT_ID == 0 { 0 } else { 8 }).filter(|_| flags & HAS_XID == 0);

        Some(TransactionStart {
            gtid: Some(Gtid::MariaDb(MariaDbGtid { domain, server: event.header().server_id(), sequence })),
            commit_micros: None,
            needs_commit: flags & STANDALONE == 0,
            has_no_effect: extra_flags.is_some_and(|flags| flags & START_OR_ROLLBACK_ALTER != 0),
        })
    }
}

/// Returns the XID of a prepare event, as the server spells it in `XA COMMIT`.
pub(super) fn prepared_xid(event: &Event) -> Option<String> {
    let mut input = event.data().get(1..)?;
    let format = input.try_get_u32_le().ok()?;
    let global_length = input.try_get_u32_le().ok()? as usize;
    let branch_length = input.try_get_u32_le().ok()? as usize;

    let mut hex = |length| input.split_off(..length).map(hex::encode);
    Some(format!("X'{}',X'{}',{format}", hex(global_length)?, hex(branch_length)?))
}

/// Returns the file that a rotation leads to.
pub(super) fn next_file(event: &Event) -> Option<ByteString> {
    // The driver cannot know whether the first event of a connection has a checksum, and leaves it in the data.
    let data = match event.data().split_last_chunk() {
        Some((data, tail)) if checksum(event.header(), data) == *tail => data,
        _ => event.data(),
    };

    str::from_utf8(data.get(8..)?).ok().map(ByteString::from)
}

/// Returns whether the driver has unpacked the event from a compressed transaction.
pub(super) fn is_unpacked(event: &Event) -> bool {
    !event.footer().get_checksum_enabled()
}

/// Returns false if the event has a checksum that does not match.
pub(super) fn is_intact(event: &Event) -> bool {
    let expected = match event.footer().get_checksum_alg() {
        Err(_) => return false,
        Ok(None | Some(BinlogChecksumAlg::BINLOG_CHECKSUM_ALG_OFF)) => return true,
        Ok(_) if is_unpacked(event) => return true,
        Ok(Some(algorithm)) if event.header().event_type_raw() == code::FORMAT_DESCRIPTION => {
            event.calc_checksum(algorithm).to_le_bytes()
        }
        Ok(_) => checksum(event.header(), event.data()),
    };

    event.checksum() == Some(expected)
}

/// Unlike the driver's method, this does not allocate.
fn checksum(header: BinlogEventHeader, data: &[u8]) -> [u8; 4] {
    let mut bytes = [0; BinlogEventHeader::LEN];
    bytes[..4].copy_from_slice(&header.timestamp().to_le_bytes());
    bytes[4] = header.event_type_raw();
    bytes[5..9].copy_from_slice(&header.server_id().to_le_bytes());
    bytes[9..13].copy_from_slice(&header.event_size().to_le_bytes());
    bytes[13..17].copy_from_slice(&header.log_pos().to_le_bytes());
    bytes[17..].copy_from_slice(&header.flags_raw().to_le_bytes());

    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&bytes);
    hasher.update(data);
    hasher.finalize().to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_tell_whether_cascades_are_logged() {
        for (kind, flags, flavor, expected) in [
            (RowsKind::Delete, 0x01, Flavor::MySql, true),
            (RowsKind::Update, 0x00, Flavor::MySql, true),
            (RowsKind::Delete, 0x11, Flavor::MySql, false),
            (RowsKind::Delete, 0x11, Flavor::MariaDb, true),
            (RowsKind::Delete, 0x03, Flavor::MariaDb, false),
            (RowsKind::Insert, 0x01, Flavor::MySql, false),
        ] {
            let event = RowsEvent { table_id: 1, kind, flags, body: Bytes::new() };

            assert_eq!(event.may_hide_cascades(flavor), expected, "{event:?} on {flavor:?}");
        }
    }
}
