//! Writes and reads blocks. A block is one record with consecutive row events of one table, which share their schemas,
//! run and phase. This is a stored format; see `docs/internals/formats.md`.
//!
//! The record's [`Stamp`] has the sequence of the first row. Anything that a block cannot express, such as a truncation
//! or a change that needs a header, is sent as an ordinary event in the same topic.

mod cells;
mod expansion;
mod input;
mod layout;
mod reader;
#[cfg(test)]
mod tests;
mod writer;

use std::sync::LazyLock;

use connect_api::{ByteString, Bytes, Record, Schema, SchemaAndValue, SchemaBuilder, SchemaRef, SchemaType, Value};

pub use self::cells::CellWriter;
pub use self::layout::Layout;
pub use self::reader::{Block, BlockDecoder, BlockRow};
pub use self::writer::BlockWriter;
#[cfg(doc)]
use crate::Stamp;
use crate::{Operation, Position};

/// No JSON text starts with these bytes.
const MAGIC: &[u8] = b"\0CNB";
const VERSION: u8 = 1;
/// The magic bytes, the version and the row count.
const PREFIX_BYTES: usize = MAGIC.len() + 1 + size_of::<u32>();

pub const ROWS_MAX: usize = 65_536;
pub const BYTES_MAX: usize = 4 << 20;
/// The maximum nesting of a schema or a value.
const DEPTH_MAX: usize = 32;

const SCHEMA_NAME: &str = "connect.node.Block";

/// The schema of a record's value that is an encoded block.
pub static SCHEMA: LazyLock<SchemaRef> =
    LazyLock::new(|| SchemaBuilder::new(SchemaType::Bytes).name(SCHEMA_NAME).build());

/// Returns the record for an encoded block. It has no stamp yet.
pub fn record(topic: impl Into<ByteString>, block: Bytes) -> Record {
    Record::new(topic, SchemaAndValue::new(SCHEMA.clone(), block))
}

/// Returns the encoded block if the record is one.
#[inline]
pub fn of(record: &Record) -> Option<&Bytes> {
    of_value(record.value.schema.as_deref(), &record.value.value)
}

/// Returns the encoded block if a record's value is one.
#[inline]
pub fn of_value<'a>(schema: Option<&Schema>, value: &'a Value) -> Option<&'a Bytes> {
    match value {
        Value::Bytes(bytes) if schema?.name() == Some(SCHEMA_NAME) => Some(bytes),
        _ => None,
    }
}

/// Returns the number of rows if the bytes start like a block of any version.
#[inline]
pub fn row_count(bytes: &[u8]) -> Option<usize> {
    let count = bytes.strip_prefix(MAGIC)?.get(1..)?.first_chunk()?;

    Some(u32::from_le_bytes(*count) as usize)
}

/// Where a row belongs in a snapshot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SnapshotPart {
    /// The row comes from the log.
    #[default]
    None,
    /// It is the first row of its table.
    First,
    /// More rows of its table are known to follow.
    Middle,
    Last,
    /// It was read outside the table's first copy.
    Incremental,
}

impl SnapshotPart {
    const ALL: [SnapshotPart; 5] =
        [SnapshotPart::None, SnapshotPart::First, SnapshotPart::Middle, SnapshotPart::Last, SnapshotPart::Incremental];

    /// Reads an event's field `source.snapshot`.
    pub fn from_label(label: &str) -> SnapshotPart {
        match label {
            "first" | "first_in_data_collection" => SnapshotPart::First,
            "true" => SnapshotPart::Middle,
            "last" | "last_in_data_collection" => SnapshotPart::Last,
            "incremental" => SnapshotPart::Incremental,
            _ => SnapshotPart::None,
        }
    }

    fn label(self) -> &'static str {
        match self {
            SnapshotPart::None => "false",
            SnapshotPart::First => "first_in_data_collection",
            SnapshotPart::Middle => "true",
            SnapshotPart::Last => "last_in_data_collection",
            SnapshotPart::Incremental => "incremental",
        }
    }
}

/// What precedes the cells of a row. The cells hold the key, the old row and the new row, in this order. A
/// delete has no new row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RowHeader {
    /// A read, a create, an update or a delete.
    pub operation: Operation,
    pub snapshot: SnapshotPart,
    /// `None` unless the row comes from the log.
    pub position: Option<Position>,
    /// Whether the old row is included. Only a table without a key needs it.
    pub has_before: bool,
}

impl RowHeader {
    fn has_after(&self) -> bool {
        self.operation != Operation::Delete
    }
}

/// The bits of a row's first byte.
mod flags {
    use crate::Operation;

    /// The two lowest bits are an index of this list.
    pub const OPERATIONS: [Operation; 4] = [Operation::Read, Operation::Create, Operation::Update, Operation::Delete];
    pub const OPERATION_MASK: u8 = 0b11;
    pub const HAS_BEFORE: u8 = 1 << 2;
    pub const HAS_POSITION: u8 = 1 << 3;
    pub const HAS_OMITTED: u8 = 1 << 4;
    /// The remaining bits are an index of `SnapshotPart::ALL`.
    pub const SNAPSHOT_SHIFT: u32 = 5;
}
