//! Writes and reads the header that places an event in its source's log. See `docs/internals/copies.md`.

mod text;

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::str::FromStr;

use bytes::BytesMut;
use connect_api::{ByteString, Header, Record, SchemaAndValue, SchemaBuilder, SchemaRef, SchemaType};

use self::text::StampText;
use crate::definition::text_header;
use crate::source_id::SourceId;

const HEADER: &str = "__position";
/// The stamps of consecutive events share a buffer of this size.
const BUFFER_BYTES: usize = 8192;
const STAMP_BYTES_MAX: usize = 192;

/// The place of a change in the source's log. Every run gives a change the same position.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Position {
    /// Grows with each transaction.
    pub commit: u64,
    /// Grows with each event of a transaction, and is at least 1. Index 0 is the place just before the transaction.
    pub index: u64,
    /// The commit time. It distinguishes the transactions of two servers that have used the same `commit`.
    pub time: u64,
}

impl Position {
    pub fn is_before(&self, other: &Position) -> bool {
        (self.commit, self.index) < (other.commit, other.index)
    }

    fn parse(text: &[u8]) -> Option<Position> {
        let mut numbers = text.splitn(3, |byte| *byte == b'.');
        let mut next = || hex(numbers.next()?);

        Some(Position { commit: next()?, index: next()?, time: next()? })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}.{:x}.{:x}", self.commit, self.index, self.time)
    }
}

impl FromStr for Position {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Position, Self::Err> {
        Position::parse(text.as_bytes()).ok_or("expected three hexadecimal numbers")
    }
}

/// What a run is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// It sends all rows, without markers.
    Snapshot,
    /// It sends every change after this position, and an earlier run may have sent some of them.
    Resumed(Position),
    /// It has passed every change that an earlier run can have sent.
    Current,
}

/// Where an event belongs among the events of its table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    /// Identifies an uninterrupted reading of the log. A later one has a higher number.
    pub run: u64,
    /// Counts the table's events in the run, from 0.
    pub sequence: u64,
    /// Whether the source may drop events on purpose, which leaves gaps in the sequence.
    pub is_filtered: bool,
    /// Whether the table is one of the source's [`PartialTables`].
    pub is_partial: bool,
    /// Whether the source copies a table again when a sink asks for that, and sends markers around the copy.
    pub copies_automatically: bool,
    /// `None` for a source of version 0.5.
    pub source_id: Option<SourceId>,
    pub phase: Phase,
    /// `None` unless the event comes from the log.
    pub position: Option<Position>,
}

impl Stamp {
    /// Returns `None` if the record has no stamp that this version can read.
    pub fn of(record: &Record) -> Option<Stamp> {
        let header = record.headers.iter().find(|header| &*header.key == HEADER)?;

        Stamp::parse(header.value.value.as_str()?)
    }

    /// Returns whether a definition event with this stamp only announces its run. Changes with an older shape may
    /// follow it.
    pub fn is_announcement(&self) -> bool {
        self.sequence == 0 && matches!(self.phase, Phase::Resumed(_))
    }

    /// Returns the stamp of the row at this index, given its block's stamp.
    #[inline]
    pub fn of_row(&self, index: usize, position: Option<Position>) -> Stamp {
        Stamp { sequence: self.sequence.saturating_add(index as u64), position, ..*self }
    }

    pub fn header(&self) -> Header {
        text_header(HEADER, &self.to_string())
    }

    /// Later versions may append fields.
    fn parse(text: &str) -> Option<Stamp> {
        let mut fields = text.as_bytes().split(|byte| *byte == b'/');

        let is_filtered = match fields.next()? {
            b"v1" => false,
            b"v1f" => true,
            _ => return None,
        };
        let run = hex(fields.next()?)?;
        let sequence = hex(fields.next()?)?;

        let phase = match fields.next()? {
            b"s" => Phase::Snapshot,
            b"" => Phase::Current,
            position => Phase::Resumed(Position::parse(position)?),
        };
        let position = match fields.next()? {
            b"" => None,
            position => Some(Position::parse(position)?),
        };

        let flags = fields.next().unwrap_or_default();
        let is_partial = flags.contains(&b'p');
        let copies_automatically = flags.contains(&b'a');
        let source_id = fields.next().and_then(SourceId::parse);

        Some(Stamp { run, sequence, is_filtered, is_partial, copies_automatically, source_id, phase, position })
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(StampText::of(self).as_bytes()))
    }
}

/// The tables whose rows or changes a source omits on purpose, because of a custom query or skipped operations. Their
/// copies differ from them, and a repeated copy may have no markers.
#[derive(Debug, Clone, Default)]
pub enum PartialTables {
    #[default]
    None,
    Named(HashSet<String>),
    All,
}

impl PartialTables {
    fn contains(&self, table: &str) -> bool {
        match self {
            PartialTables::None => false,
            PartialTables::Named(tables) => tables.contains(table),
            PartialTables::All => true,
        }
    }
}

/// Stamps the events of one run. Every stamped event must be sent, in the order of the calls.
#[derive(Debug, Clone)]
pub struct Stamper {
    pub phase: Phase,
    pub partial_tables: PartialTables,
    pub copies_automatically: bool,
    pub source_id: Option<SourceId>,
    run: u64,
    is_filtered: bool,
    sequences: HashMap<String, u64>,
    /// A sink's thread would contend for the reference count of the shared string schema.
    schema: SchemaRef,
    buffer: BytesMut,
}

impl Stamper {
    pub fn new(run: u64, phase: Phase, is_filtered: bool) -> Stamper {
        let schema = SchemaBuilder::new(SchemaType::String).build();
        let buffer = BytesMut::with_capacity(BUFFER_BYTES);

        Stamper {
            phase,
            partial_tables: PartialTables::None,
            copies_automatically: false,
            source_id: None,
            run,
            is_filtered,
            sequences: HashMap::new(),
            schema,
            buffer,
        }
    }

    pub fn run(&self) -> u64 {
        self.run
    }

    /// Stamps a change event or a definition event. Other records, such as tombstones, get no stamp.
    pub fn stamp(&mut self, record: &mut Record, table: &str, position: Option<Position>) {
        self.attach(record, table, 1, self.phase, position);
    }

    /// Stamps a block, whose rows each count as an event. `phase` is its first row's phase.
    pub fn stamp_block(&mut self, record: &mut Record, table: &str, rows: usize, phase: Phase) {
        self.attach(record, table, rows as u64, phase, None);
    }

    fn attach(&mut self, record: &mut Record, table: &str, events: u64, phase: Phase, position: Option<Position>) {
        let next = match self.sequences.get_mut(table) {
            Some(next) => next,
            None => self.sequences.entry(table.to_owned()).or_default(),
        };

        let Stamper { run, is_filtered, copies_automatically, source_id, .. } = *self;
        let is_partial = self.partial_tables.contains(table);
        let stamp =
            Stamp { run, sequence: *next, is_filtered, is_partial, copies_automatically, source_id, phase, position };
        *next += events;

        self.buffer.reserve(STAMP_BYTES_MAX);
        self.buffer.extend_from_slice(StampText::of(&stamp).as_bytes());

        let text = ByteString::try_from(self.buffer.split()).expect("a stamp is ASCII");
        let value = SchemaAndValue::new(self.schema.clone(), text);

        record.headers.reserve_exact(1);
        record.headers.push(Header { key: ByteString::from_static(HEADER), value });
    }
}

pub(crate) fn hex(digits: &[u8]) -> Option<u64> {
    let append = |number: u64, digit: &u8| Some(number << 4 | u64::from(char::from(*digit).to_digit(16)?));

    if (1..=16).contains(&digits.len()) { digits.iter().try_fold(0, append) } else { None }
}
