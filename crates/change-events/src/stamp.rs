//! Writes and reads the header that places an event in its source's log. See `docs/internals/copies.md`.

use std::collections::HashMap;
use std::fmt::{self, Write as _};
use std::str::FromStr;

use connect_api::{ByteString, Header, Record, SchemaAndValue, schema};

const HEADER: &str = "__position";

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
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}.{:x}.{:x}", self.commit, self.index, self.time)
    }
}

impl FromStr for Position {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Position, Self::Err> {
        let mut numbers = text.splitn(3, '.');
        let mut next = || numbers.next().and_then(hex).ok_or("expected three hexadecimal numbers");

        Ok(Position { commit: next()?, index: next()?, time: next()? })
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

    /// Later versions may append fields.
    fn parse(text: &str) -> Option<Stamp> {
        let mut fields = text.split('/');

        let is_filtered = match fields.next()? {
            "v1" => false,
            "v1f" => true,
            _ => return None,
        };
        let run = hex(fields.next()?)?;
        let sequence = hex(fields.next()?)?;

        let phase = match fields.next()? {
            "s" => Phase::Snapshot,
            "" => Phase::Current,
            position => Phase::Resumed(position.parse().ok()?),
        };
        let position = match fields.next()? {
            "" => None,
            position => Some(position.parse().ok()?),
        };

        Some(Stamp { run, sequence, is_filtered, phase, position })
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let version = if self.is_filtered { "v1f" } else { "v1" };
        write!(f, "{version}/{:x}/{:x}/", self.run, self.sequence)?;

        match self.phase {
            Phase::Snapshot => f.write_str("s/")?,
            Phase::Resumed(position) => write!(f, "{position}/")?,
            Phase::Current => f.write_str("/")?,
        }

        self.position.map_or(Ok(()), |position| position.fmt(f))
    }
}

/// Stamps the events of one run. Every stamped event must be sent, in the order of the calls.
#[derive(Debug, Clone)]
pub struct Stamper {
    pub phase: Phase,
    run: u64,
    is_filtered: bool,
    sequences: HashMap<String, u64>,
}

impl Stamper {
    pub fn new(run: u64, phase: Phase, is_filtered: bool) -> Stamper {
        Stamper { phase, run, is_filtered, sequences: HashMap::new() }
    }

    pub fn run(&self) -> u64 {
        self.run
    }

    /// Stamps a change event or a definition event. Other records, such as tombstones, get no stamp.
    pub fn stamp(&mut self, record: &mut Record, table: &str, position: Option<Position>) {
        let next = match self.sequences.get_mut(table) {
            Some(next) => next,
            None => self.sequences.entry(table.to_owned()).or_default(),
        };

        let Stamper { run, is_filtered, phase, .. } = *self;
        let stamp = Stamp { run, sequence: *next, is_filtered, phase, position };
        *next += 1;

        let mut text = String::with_capacity(64);
        _ = write!(text, "{stamp}");

        let value = SchemaAndValue::new(schema::STRING.clone(), text);
        record.headers.push(Header { key: ByteString::from_static(HEADER), value });
    }
}

fn hex(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok()
}
