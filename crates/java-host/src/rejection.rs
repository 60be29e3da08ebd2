//! Decodes the JVM's response for records that were sent through a chain (a task's converters and transformations),
//! including the details of a record that the chain rejected.
//!
//! A response has one entry per record, in order. Each entry starts with a `u8`: 0 if the record was dropped, 1 if it
//! passed (optionally followed by the result), or 2 if it was rejected. A rejection ends the response, and the
//! remaining records must be sent again. A rejection entry continues with:
//!
//! * an `i32` for the part that failed: a transformation index, or -1 record, -2 key, -3 value, -4 headers
//! * the Java exception, encoded as a `failure` (see `wire.rs`)
//! * a `u8` 0, or a `u8` 1 followed by the record in the format of `data.rs`

use connect_api::{ConnectError, ErrorKind, Record, Result};

use super::data::DataDecoder;
use super::wire::{BadFrame, Frame, FromHost, Payload, unexpected};

/// Entry tags for records that did not pass.
const DROPPED: u8 = 0;
const REJECTED: u8 = 2;

/// An error from passing records through a chain.
#[derive(Debug)]
pub enum ChainFailure {
    /// The chain has failed and cannot process any more records.
    Fatal(ConnectError),
    /// One record was rejected. Other records can still be processed.
    Rejected(Box<RecordRejection>),
}

/// Details of a rejected record.
#[derive(Debug)]
pub struct RecordRejection {
    /// The record's index in the input.
    pub index: usize,
    /// The part that failed.
    pub part: ChainPart,
    pub error: ConnectError,
    /// The record as it entered the chain, if only the JVM had a copy of it.
    pub record: Option<Record>,
}

/// The part of a record or chain that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChainPart {
    /// The record as a whole.
    Record,
    /// The key.
    Key,
    /// The value.
    Value,
    /// The headers.
    Header,
    /// A transformation or its predicate, by index in the chain.
    Transformation(usize),
}

impl From<ConnectError> for ChainFailure {
    fn from(error: ConnectError) -> Self {
        ChainFailure::Fatal(error)
    }
}

impl From<BadFrame> for ChainFailure {
    fn from(bad_frame: BadFrame) -> Self {
        ChainFailure::Fatal(bad_frame.into())
    }
}

pub type ChainResult<T> = std::result::Result<T, ChainFailure>;

/// Limits the number of records per frame. Each rejection forces the later records in the frame to be resent, so the
/// limit drops to one after a rejection and doubles with each successful frame.
pub struct BatchLimit(usize);

impl Default for BatchLimit {
    fn default() -> Self {
        BatchLimit(usize::MAX)
    }
}

impl BatchLimit {
    /// Returns the leading records that fit within the limit.
    pub fn apply<'a, T>(&self, records: &'a [T]) -> &'a [T] {
        &records[..records.len().min(self.0)]
    }

    /// Doubles the limit after a successful frame.
    pub fn on_success(&mut self) {
        self.0 = self.0.saturating_mul(2);
    }

    /// Resets the limit to one, and returns `failure` adjusted by [`shift_index`].
    pub fn on_failure(&mut self, first: usize, failure: ChainFailure) -> ChainFailure {
        self.0 = 1;
        shift_index(first, failure)
    }
}

/// Converts a rejection's index from frame-relative to input-relative. `first` is the index of the frame's first
/// record.
pub fn shift_index(first: usize, mut failure: ChainFailure) -> ChainFailure {
    if let ChainFailure::Rejected(rejection) = &mut failure {
        rejection.index += first;
    }
    failure
}

/// Returns the payload of a response, which must be of kind `expected`.
pub fn expect_payload(Frame { kind, payload }: Frame, expected: FromHost) -> Result<Payload> {
    if kind == expected { Ok(payload) } else { Err(unexpected(kind)) }
}

/// Calls `visit` with each entry of a response and its index, passing `None` for a dropped record. Returns the number
/// of entries, which must not exceed `max`.
pub fn read_entries(
    mut response: Payload,
    max: usize,
    mut visit: impl FnMut(Option<&mut Payload>, usize) -> ChainResult<()>,
) -> ChainResult<usize> {
    let mut index = 0;
    while !response.is_exhausted() {
        if index == max {
            return Err(BadFrame("more records than were requested").into());
        }
        match response.u8()? {
            DROPPED => visit(None, index)?,
            REJECTED => return Err(read_rejection(&mut response, index)?),
            _ => visit(Some(&mut response), index)?,
        }
        index += 1;
    }
    Ok(index)
}

/// Like [`read_entries`], but requires exactly `count` entries.
pub fn read_all_entries(
    response: Payload,
    count: usize,
    visit: impl FnMut(Option<&mut Payload>, usize) -> ChainResult<()>,
) -> ChainResult<()> {
    match read_entries(response, count, visit)? {
        entries if entries == count => Ok(()),
        _ => Err(BadFrame("fewer records than were requested").into()),
    }
}

fn read_rejection(response: &mut Payload, index: usize) -> std::result::Result<ChainFailure, BadFrame> {
    let part = match response.i32()? {
        -2 => ChainPart::Key,
        -3 => ChainPart::Value,
        -4 => ChainPart::Header,
        code => usize::try_from(code).map_or(ChainPart::Record, ChainPart::Transformation),
    };
    let error = response.failure()?.to_connect_error();
    // The record is only used for display, so ignore decoding errors.
    let record = if response.u8()? == 0 { None } else { DataDecoder::default().record(response).ok() };
    Ok(ChainFailure::Rejected(Box::new(RecordRejection { index, part, error, record })))
}

/// Creates the failure for a record that cannot be encoded or decoded. Errors of any kind other than `Data` are fatal
/// for the chain.
pub fn record_failure(index: usize, part: ChainPart, error: ConnectError) -> ChainFailure {
    match error.kind() {
        ErrorKind::Data => ChainFailure::Rejected(Box::new(RecordRejection { index, part, error, record: None })),
        _ => ChainFailure::Fatal(error),
    }
}
