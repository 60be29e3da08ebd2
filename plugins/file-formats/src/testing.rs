//! Helpers for the tests of the text and Avro formats.

use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use connect_api::{SchemaAndValue, Value};
use proptest::test_runner::{Config, RngSeed};

use crate::{Compression, FileReader, Input, Position, ReadError, WriterFactory};

pub(crate) const COMPRESSIONS: [Compression; 4] =
    [Compression::None, Compression::GZIP, Compression::Snappy, Compression::ZSTD];

pub(crate) type Opened = Result<Box<dyn FileReader>, ReadError>;

pub(crate) fn seeded(cases: u32) -> Config {
    Config { cases, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() }
}

pub(crate) fn schemaless(value: impl Into<Value>) -> SchemaAndValue {
    SchemaAndValue { schema: None, value: value.into() }
}

pub(crate) fn object<const N: usize>(entries: [(&str, Value); N]) -> Value {
    Value::from(entries.map(|(name, value)| (Value::from(name), value)).to_vec())
}

pub(crate) fn input(file: &[u8]) -> Arc<dyn Input> {
    Arc::new(Bytes::copy_from_slice(file))
}

/// Writes a file in one piece.
pub(crate) fn write(mut factory: Box<dyn WriterFactory>, rows: &[SchemaAndValue]) -> Vec<u8> {
    let mut writer = factory.create();
    rows.iter().for_each(|row| writer.write(row).unwrap());
    writer.finish().unwrap()
}

/// Writes a file with every other operation between the rows.
pub(crate) fn write_in_pieces(mut factory: Box<dyn WriterFactory>, rows: &[SchemaAndValue]) -> Vec<u8> {
    let (mut writer, mut file) = (factory.create(), Vec::new());
    for (index, row) in rows.iter().enumerate() {
        writer.write(row).unwrap();
        writer.undo();
        writer.write(row).unwrap();
        if index % 3 == 1 {
            writer.flush().unwrap();
        }
        let len = writer.output_len();
        assert!(writer.memory() >= len);
        let output = writer.take_output();
        assert_eq!(output.len(), len);
        file.extend(output);
    }
    file.extend(writer.finish().unwrap());
    file
}

/// What one call of a reader produced. An error starts with `row: `, `file: ` or `input: `.
pub(crate) type Outcome = Result<SchemaAndValue, String>;

fn describe(error: &ReadError) -> String {
    match error {
        ReadError::InvalidRow(message) => format!("row: {message}"),
        ReadError::InvalidFile(message) => format!("file: {message}"),
        ReadError::Input(error) => format!("input: {error}"),
    }
}

/// Reads to the end or to the first fatal error. Also returns the position after each row and at the end.
pub(crate) fn drain(opened: Opened) -> (Vec<Outcome>, Vec<Position>) {
    let (mut outcomes, mut positions) = (Vec::new(), Vec::new());
    let mut reader = match opened {
        Ok(reader) => reader,
        Err(error) => return (vec![Err(describe(&error))], positions),
    };
    loop {
        let row = reader.next_row();
        if matches!(row, Ok(_) | Err(ReadError::InvalidRow(_))) {
            positions.push(reader.position());
        }
        let continues = matches!(row, Ok(Some(_)) | Err(ReadError::InvalidRow(_)));
        outcomes.extend(row.map_err(|error| describe(&error)).transpose());
        if !continues {
            return (outcomes, positions);
        }
    }
}

/// Reads a file, and checks that resuming after any row, with or without a byte offset, gives exactly the rest.
pub(crate) fn read_resuming(open: impl Fn(Position) -> Opened) -> Vec<Outcome> {
    let (outcomes, positions) = drain(open(Position::default()));
    for (index, position) in positions.into_iter().enumerate() {
        let rest = outcomes.get(index + 1..).unwrap_or_default();
        for position in [position, Position { row: position.row, ..Position::default() }] {
            assert_eq!(drain(open(position)).0, rest, "{position:?}");
        }
    }
    outcomes
}

/// Returns each value as text, or the message of its error.
pub(crate) fn texts(outcomes: Vec<Outcome>) -> Vec<String> {
    outcomes.into_iter().map(|outcome| outcome.map_or_else(|message| message, |row| row.value.to_string())).collect()
}

/// Checks that each text starts with the expected one.
#[track_caller]
pub(crate) fn assert_prefixes(actual: &[String], expected: &[&str]) {
    let matches = actual.iter().zip(expected).all(|(text, prefix)| text.starts_with(prefix));
    assert!(matches && actual.len() == expected.len(), "{actual:#?} instead of {expected:#?}");
}

/// An input that records where its requests start, and fails those that start at or after `fails_from`.
pub(crate) struct WatchedInput {
    pub(crate) file: Bytes,
    pub(crate) fails_from: u64,
    pub(crate) starts: Mutex<Vec<u64>>,
}

impl WatchedInput {
    pub(crate) fn new(file: Vec<u8>, fails_from: u64) -> Arc<WatchedInput> {
        Arc::new(WatchedInput { file: file.into(), fails_from, starts: Mutex::default() })
    }
}

impl Input for WatchedInput {
    fn size(&self) -> u64 {
        self.file.size()
    }

    fn read(&self, range: Range<u64>) -> io::Result<Bytes> {
        self.starts.lock().unwrap().push(range.start);
        if range.start >= self.fails_from { Err(io::Error::other("timed out")) } else { self.file.read(range) }
    }
}
