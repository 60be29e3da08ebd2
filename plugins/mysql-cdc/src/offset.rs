//! Defines the connector's offset. This is a stored format; see `docs/internals/formats.md`.

use std::collections::BTreeSet;
use std::time::SystemTime;

use connect_api::{ConnectError, FieldMap, Result, Value};
use connect_change_events::Position;
use twox_hash::XxHash3_64;

use crate::log::{DebeziumOffset, LogOffset};

const TRANSACTIONS: &str = "transactions";
const HISTORY: &str = "history";
const EVENTS: &str = "events";
const ROWS: &str = "rows";
const PREPARED: &str = "prepared";
const AWAITED: &str = "awaited";
const BATCH: &str = "batch";

/// The number of awaited tables that an offset lists. With more, it has [`ALL_TABLES`].
const AWAITED_TABLES_MAX: usize = 100;
const ALL_TABLES: u64 = 0;

#[derive(Clone, PartialEq)]
pub(crate) struct Offset {
    pub log: LogOffset,
    /// Counts the transactions before `log`. It starts at the clock, so it also grows when a position is replaced.
    pub transactions: u64,
    /// The sum of their IDs.
    pub history: u64,
    /// How many row events of the next transaction have been sent.
    pub events: u64,
    /// How many rows of the row event after those Debezium has sent.
    pub rows: u64,
    /// Set until such an offset is translated. `log` may then be inside a transaction.
    pub debezium: Option<DebeziumOffset>,
    /// The XA transactions whose rows have been sent, but whose outcome is open.
    pub prepared: BTreeSet<u64>,
    /// Numbers the batches, so that the task can tell which ones are committed.
    pub batch: u64,
    /// The hashes of the tables whose existing rows are yet to be sent.
    awaited: BTreeSet<u64>,
}

impl Offset {
    pub fn new(log: LogOffset) -> Offset {
        Offset {
            log,
            transactions: now_micros(),
            history: 0,
            events: 0,
            rows: 0,
            debezium: None,
            prepared: BTreeSet::new(),
            batch: 0,
            awaited: BTreeSet::new(),
        }
    }

    pub fn read(fields: &FieldMap) -> Result<Offset> {
        let number = |name| read_numbers(fields, name).map(|numbers| numbers.first().copied());

        Ok(Offset {
            log: LogOffset::read(fields).map_err(|cause| invalid(&cause))?,
            transactions: number(TRANSACTIONS)?.unwrap_or_else(now_micros),
            history: number(HISTORY)?.unwrap_or_default(),
            events: number(EVENTS)?.unwrap_or_default(),
            rows: number(ROWS)?.unwrap_or_default(),
            debezium: DebeziumOffset::read(fields).map_err(|cause| invalid(&cause))?,
            prepared: read_numbers(fields, PREPARED)?,
            batch: number(BATCH)?.unwrap_or_default(),
            awaited: read_numbers(fields, AWAITED)?,
        })
    }

    pub fn to_fields(&self) -> FieldMap {
        if let Some(debezium) = &self.debezium {
            return debezium.fields.clone();
        }

        let fields = self
            .log
            .to_fields()
            .with(TRANSACTIONS, write_numbers([&self.transactions]))
            .with(HISTORY, write_numbers([&self.history]))
            .with(EVENTS, write_numbers([&self.events]))
            .with(PREPARED, write_numbers(&self.prepared))
            .with(BATCH, write_numbers([&self.batch]))
            .with(AWAITED, write_numbers(&self.awaited));

        if self.rows == 0 { fields } else { fields.with(ROWS, write_numbers([&self.rows])) }
    }

    /// Returns the position of a table's event in the next transaction, which has this ID.
    pub fn position(&self, id: u64, index: u64) -> Position {
        Position { commit: self.transactions.wrapping_add(1), index, time: self.history.wrapping_add(id) }
    }

    pub fn end_transaction(&mut self, id: u64) {
        let position = self.position(id, 0);

        self.transactions = position.commit;
        self.history = position.time;
        self.restart_transaction();
    }

    /// Forgets which part of the next transaction has been sent.
    pub fn restart_transaction(&mut self) {
        self.events = 0;
        self.rows = 0;
    }

    pub fn awaits_rows(&self, table: &str) -> bool {
        self.awaited.contains(&ALL_TABLES) || self.awaited.contains(&hash(table))
    }

    pub fn await_all_tables(&mut self) {
        self.awaited = BTreeSet::from([ALL_TABLES]);
    }

    pub fn set_awaited<'a>(&mut self, tables: impl Iterator<Item = &'a str>) {
        self.awaited = tables.take(AWAITED_TABLES_MAX + 1).map(hash).collect();

        if self.awaited.len() > AWAITED_TABLES_MAX {
            self.await_all_tables();
        }
    }
}

pub(crate) fn now_micros() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64
}

fn hash(table: &str) -> u64 {
    XxHash3_64::oneshot(table.as_bytes())
}

/// Uses a string, because many JSON tools round large numbers.
fn write_numbers<'a>(numbers: impl IntoIterator<Item = &'a u64>) -> String {
    numbers.into_iter().map(|number| format!("{number:x}")).collect::<Vec<_>>().join(",")
}

fn read_numbers(fields: &FieldMap, name: &str) -> Result<BTreeSet<u64>> {
    let parse = |text: &str| text.split_terminator(',').map(|it| u64::from_str_radix(it, 16).ok()).collect();
    let numbers = fields.get(name).map_or(Some(""), Value::as_str).and_then(parse);

    numbers.ok_or_else(|| invalid(&format!("{name} must be a string of hexadecimal numbers")))
}

fn invalid(cause: &str) -> ConnectError {
    ConnectError::fatal(format!("invalid offset: {cause}. Correct or reset the offsets, or use another connector name"))
}
