//! Defines the on-disk encoding of the embedded store's rows and metadata values. Each row or metadata value starts
//! with a version byte and is decoded under a size limit.
//!
//! A row is one batch of records for one partition: a fixed-width header followed by the records. Record offsets and
//! timestamps are stored as deltas from the row's base offset and base timestamp. Decoding arbitrary bytes returns
//! either a value or a [`WireError`], and never allocates memory based on a length field before checking that the input
//! is that long.
//!
//! bincode 2 is unmaintained (RUSTSEC-2025-0141), and its 3.0.0 release is empty. Replacing it remains possible,
//! because all bincode data follows a version byte, both here and in gossip frames. The data is always decoded from
//! slices and under a size limit.

use bincode::config::{Configuration, Fixint, Limit, LittleEndian, Varint};
use bincode::{BorrowDecode, Decode, Encode};
use bytes::Bytes;
use bytestring::ByteString;

use crate::{Header, ProducerRecord};

/// The version byte of rows and metadata values. Changing it also requires a new layout version in `tables`.
const VERSION: u8 = 1;
/// Maximum combined size of a record's key, value and headers, regardless of `message.max.bytes`.
pub(super) const MAX_RECORD_BYTES: usize = 64 << 20;
/// Maximum size of a metadata value, such as a topic's settings.
const MAX_METADATA_BYTES: usize = 1 << 20;
/// Size of the row header, excluding the version byte.
const HEADER_BYTES: usize = 44;
/// The position of the first record in a row.
const RECORDS_START: usize = 1 + HEADER_BYTES;
/// The start of the checksummed range, which follows the version byte and the checksum.
const CHECKSUMMED_START: usize = 5;
/// The size at which a row is full. redb rounds allocations up to a power of two, so a row plus redb's overhead must
/// stay just below a power of two.
pub(super) const ROW_BYTES: usize = (128 << 10) - 256;

const ROW_HEADER_ENCODING: Configuration<LittleEndian, Fixint, Limit<HEADER_BYTES>> =
    bincode::config::standard().with_fixed_int_encoding().with_limit::<HEADER_BYTES>();
const RECORD_ENCODING: Configuration<LittleEndian, Varint, Limit<{ MAX_RECORD_BYTES + 64 }>> =
    bincode::config::standard().with_limit::<{ MAX_RECORD_BYTES + 64 }>();
const METADATA_ENCODING: Configuration<LittleEndian, Varint, Limit<MAX_METADATA_BYTES>> =
    bincode::config::standard().with_limit::<MAX_METADATA_BYTES>();

/// An error from decoding stored bytes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum WireError {
    #[error("unknown format version {0}; this release writes version {VERSION}")]
    Version(u8),
    #[error("the data is truncated ({0} bytes)")]
    Short(usize),
    #[error("the checksum does not match")]
    Checksum,
    #[error("{0}")]
    Malformed(String),
}

/// The header of a row, which describes its records.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct RowHeader {
    checksum: u32,
    /// The number of records, at least one.
    pub count: u32,
    /// The offset of the last record, relative to the row's base offset.
    pub last_delta: u32,
    pub base_timestamp: i64,
    pub max_timestamp: i64,
    /// The transaction that all records belong to, or 0 for none.
    pub transaction: u64,
    /// The time, in milliseconds since the epoch, from which compaction may remove the row's tombstones. 0 if not set
    /// yet.
    pub delete_horizon: i64,
}

/// A record without its headers, which are encoded after it.
#[derive(Encode, BorrowDecode)]
struct WireRecord<'a> {
    offset_delta: u32,
    timestamp_delta: i64,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
    header_count: u32,
}

#[derive(Encode, BorrowDecode)]
struct WireRecordHeader<'a> {
    name: &'a [u8],
    value: Option<&'a [u8]>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RowRecord {
    pub offset: i64,
    pub timestamp: i64,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<Header>,
}

/// Encodes records into a row.
#[derive(Debug, Default)]
pub(super) struct RowBuilder {
    bytes: Vec<u8>,
    count: u32,
    last_delta: u32,
    base_timestamp: i64,
    max_timestamp: i64,
}

fn append_encoded<T: Encode>(bytes: &mut Vec<u8>, value: T) {
    // Writing to a vector never fails, and every value of these types is encodable.
    bincode::encode_into_std_write(value, bytes, RECORD_ENCODING).expect("encoding into a vector cannot fail");
}

impl RowBuilder {
    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the encoded size so far.
    pub(super) fn byte_count(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the number of records.
    pub(super) fn count(&self) -> u32 {
        self.count
    }

    /// Returns whether the row has reached its size limit.
    pub(super) fn is_full(&self) -> bool {
        self.bytes.len() >= ROW_BYTES
    }

    /// Returns whether adding a record of `size` bytes would exceed the size limit.
    pub(super) fn would_overflow(&self, size: usize) -> bool {
        // Approximate overhead for lengths and deltas. A slightly oversized row is harmless.
        const FRAMING: usize = 24;
        self.count > 0 && self.bytes.len() + size + FRAMING > ROW_BYTES
    }

    /// Appends a record whose offset is `delta` after the row's base offset.
    pub(super) fn push(
        &mut self,
        delta: u32,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[Header],
    ) {
        if self.count == 0 {
            self.bytes.resize(RECORDS_START, 0);
            (self.base_timestamp, self.max_timestamp) = (timestamp, timestamp);
        }
        self.max_timestamp = self.max_timestamp.max(timestamp);
        self.last_delta = delta;
        self.count += 1;
        let timestamp_delta = timestamp.wrapping_sub(self.base_timestamp);
        let record =
            WireRecord { offset_delta: delta, timestamp_delta, key, value, header_count: headers.len() as u32 };
        append_encoded(&mut self.bytes, record);
        for (name, value) in headers {
            append_encoded(&mut self.bytes, WireRecordHeader { name: name.as_bytes(), value: value.as_deref() });
        }
    }

    /// Writes the header and returns the encoded row.
    pub(super) fn finish(mut self, transaction: u64, delete_horizon: i64) -> Bytes {
        let mut header = RowHeader {
            checksum: 0,
            count: self.count,
            last_delta: self.last_delta,
            base_timestamp: self.base_timestamp,
            max_timestamp: self.max_timestamp,
            transaction,
            delete_horizon,
        };
        self.bytes[0] = VERSION;
        // The checksum covers the other header fields, so the header is written twice.
        write_header(&mut self.bytes, &header);
        header.checksum = crc32fast::hash(&self.bytes[CHECKSUMMED_START..]);
        write_header(&mut self.bytes, &header);
        Bytes::from(self.bytes)
    }
}

fn write_header(bytes: &mut [u8], header: &RowHeader) {
    // The header's integers have a fixed width that adds up to exactly this size, which a test verifies.
    bincode::encode_into_slice(header, &mut bytes[1..RECORDS_START], ROW_HEADER_ENCODING)
        .expect("the header has a fixed width");
}

/// An encoded batch of records in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Row {
    /// The base offset, to which record offsets are relative.
    pub base: i64,
    pub header: RowHeader,
    pub bytes: Bytes,
}

impl Row {
    /// Validates the version, checksum and header. Use [`Row::record_decoder`] to decode the records.
    pub(super) fn parse(base: i64, bytes: Bytes) -> Result<Row, WireError> {
        let row = Row::without_checksum_check(base, bytes)?;
        match crc32fast::hash(&row.bytes[CHECKSUMMED_START..]) == row.header.checksum {
            true => Ok(row),
            false => Err(WireError::Checksum),
        }
    }

    /// Wraps bytes that this process just encoded, without verifying the checksum.
    pub(super) fn without_checksum_check(base: i64, bytes: Bytes) -> Result<Row, WireError> {
        let header = decode_header(&bytes)?;
        if base.checked_add(i64::from(header.last_delta) + 1).is_none() {
            return Err(WireError::Malformed(format!("offsets overflow from base offset {base}")));
        }
        Ok(Row { base, header, bytes })
    }

    /// Returns the offset after the last record.
    pub(super) fn next_offset(&self) -> i64 {
        self.base + i64::from(self.header.last_delta) + 1
    }

    /// Returns a decoder for the records, in order.
    pub(super) fn record_decoder(&self) -> RecordDecoder {
        RecordDecoder { row: self.clone(), position: RECORDS_START, remaining: self.header.count }
    }
}

/// Checks a row's version and decodes only its header.
pub(super) fn decode_header(bytes: &[u8]) -> Result<RowHeader, WireError> {
    match bytes.first() {
        None => return Err(WireError::Short(0)),
        Some(&VERSION) => {}
        Some(&version) => return Err(WireError::Version(version)),
    }
    let header = bytes.get(1..RECORDS_START).ok_or(WireError::Short(bytes.len()))?;
    let (header, _): (RowHeader, usize) = bincode::decode_from_slice(header, ROW_HEADER_ENCODING)
        .map_err(|error| WireError::Malformed(error.to_string()))?;
    Ok(header)
}

/// Reads the records of a row.
#[derive(Debug)]
pub(super) struct RecordDecoder {
    row: Row,
    position: usize,
    remaining: u32,
}

impl RecordDecoder {
    /// Returns whether all records have been read.
    pub(super) fn is_done(&self) -> bool {
        self.remaining == 0
    }

    /// Returns the offset after the last record of the row.
    pub(super) fn next_offset(&self) -> i64 {
        self.row.next_offset()
    }

    /// Decodes the next record. No further records can be read after an error.
    // This is not an `Iterator`, because an error ends the iteration and callers must handle it.
    #[allow(clippy::should_implement_trait)]
    pub(super) fn next(&mut self) -> Result<Option<RowRecord>, WireError> {
        if self.remaining == 0 {
            return Ok(None);
        }
        let record = self.read_record()?;
        self.remaining -= 1;
        Ok(Some(record))
    }

    fn read<'a, T: BorrowDecode<'a, ()>>(bytes: &'a [u8], position: &mut usize) -> Result<T, WireError> {
        let malformed = |position: usize, error| WireError::Malformed(format!("at byte {position}: {error}"));
        let rest = bytes.get(*position..).unwrap_or_default();
        let (value, length) =
            bincode::borrow_decode_from_slice(rest, RECORD_ENCODING).map_err(|error| malformed(*position, error))?;
        *position += length;
        Ok(value)
    }

    fn read_record(&mut self) -> Result<RowRecord, WireError> {
        let bytes = &self.row.bytes;
        let mut position = self.position;
        let record: WireRecord = Self::read(bytes, &mut position)?;
        if record.offset_delta > self.row.header.last_delta {
            let (delta, last) = (record.offset_delta, self.row.header.last_delta);
            return Err(WireError::Malformed(format!(
                "record offset delta {delta} exceeds the row's last delta {last}"
            )));
        }
        let mut headers = Vec::new();
        for _ in 0..record.header_count {
            let header: WireRecordHeader = Self::read(bytes, &mut position)?;
            let name = ByteString::try_from(bytes.slice_ref(header.name))
                .map_err(|error| WireError::Malformed(format!("at byte {position}: invalid header name: {error}")))?;
            headers.push((name, header.value.map(|value| bytes.slice_ref(value))));
        }
        let decoded = RowRecord {
            offset: self.row.base + i64::from(record.offset_delta),
            timestamp: self.row.header.base_timestamp.wrapping_add(record.timestamp_delta),
            key: record.key.map(|key| bytes.slice_ref(key)),
            value: record.value.map(|value| bytes.slice_ref(value)),
            headers,
        };
        self.position = position;
        Ok(decoded)
    }
}

/// The stored form of a topic, keyed by its name.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct TopicValue {
    pub id: u64,
    pub partitions: u32,
    pub config: Vec<(String, String)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct PartitionValue {
    pub start: i64,
    pub end: i64,
    pub bytes: u64,
    pub cleaned: i64,
    pub clean_bytes: u64,
}

/// The stored form of an open or aborted transaction in one partition.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct TransactionValue {
    pub first: i64,
    /// The offset of the marker that aborted it; `None` while it is open.
    pub aborted_at: Option<i64>,
}

/// Encodes a metadata value.
pub(super) fn encode_value<T: Encode>(value: &T) -> Vec<u8> {
    let mut bytes = vec![VERSION];
    append_encoded(&mut bytes, value);
    bytes
}

/// Decodes a metadata value, rejecting trailing bytes.
pub(super) fn decode_value<T: Decode<()>>(bytes: &[u8]) -> Result<T, WireError> {
    match bytes.split_first() {
        None => Err(WireError::Short(0)),
        Some((&VERSION, rest)) => {
            let (value, length) = bincode::decode_from_slice(rest, METADATA_ENCODING)
                .map_err(|error: bincode::error::DecodeError| WireError::Malformed(error.to_string()))?;
            match length == rest.len() {
                true => Ok(value),
                false => Err(WireError::Malformed(format!("{} trailing bytes", rest.len() - length))),
            }
        }
        Some((&version, _)) => Err(WireError::Version(version)),
    }
}

// ---- Entry points for fuzz tests, which need no store ----

/// Encodes the records as a row.
pub fn encode_row(records: &[ProducerRecord]) -> Bytes {
    let mut row = RowBuilder::default();
    for (delta, record) in (0..).zip(records) {
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        row.push(delta, record.timestamp.unwrap_or_default(), key, value, &record.headers);
    }
    let (no_transaction, no_delete_horizon) = (0, 0);
    row.finish(no_transaction, no_delete_horizon)
}

/// Decodes a row, ignoring its checksum, and returns the number of records.
pub fn decode_row(bytes: &Bytes) -> Result<usize, String> {
    // Metadata values start with the same version byte, so exercise their decoders too.
    _ = decode_value::<TopicValue>(bytes);
    _ = decode_value::<PartitionValue>(bytes);
    _ = decode_value::<TransactionValue>(bytes);
    let row = Row::without_checksum_check(0, bytes.clone()).map_err(|error| error.to_string())?;
    let (mut records, mut count) = (row.record_decoder(), 0);
    while records.next().map_err(|error| error.to_string())?.is_some() {
        count += 1;
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn build(records: &[RowRecord]) -> Bytes {
        let mut builder = RowBuilder::default();
        for record in records {
            let (key, value) = (record.key.as_deref(), record.value.as_deref());
            builder.push(record.offset as u32, record.timestamp, key, value, &record.headers);
        }
        builder.finish(7, 0)
    }

    fn read_all(row: &Row) -> Result<Vec<RowRecord>, WireError> {
        let (mut records, mut all) = (row.record_decoder(), Vec::new());
        while let Some(record) = records.next()? {
            all.push(record);
        }
        Ok(all)
    }

    fn optional_bytes() -> impl Strategy<Value = Option<Bytes>> {
        proptest::option::of(proptest::collection::vec(any::<u8>(), 0..40).prop_map(Bytes::from))
    }

    fn records() -> impl Strategy<Value = Vec<RowRecord>> {
        let headers = proptest::collection::vec(("[a-zü]{0,4}".prop_map(ByteString::from), optional_bytes()), 0..3);
        let record = (0..5u32, any::<i64>(), optional_bytes(), optional_bytes(), headers);
        proptest::collection::vec(record, 1..20).prop_map(|records| {
            let mut offset = 0;
            let assign_offset = |(gap, timestamp, key, value, headers)| {
                let record = RowRecord { offset: offset + i64::from(gap), timestamp, key, value, headers };
                offset = record.offset + 1;
                record
            };
            records.into_iter().map(assign_offset).collect()
        })
    }

    proptest! {
        #[test]
        fn rows_round_trip(records in records()) {
            let row = Row::parse(0, build(&records)).unwrap();
            prop_assert_eq!(row.next_offset(), records.last().unwrap().offset + 1);
            prop_assert_eq!(row.header.max_timestamp, records.iter().map(|record| record.timestamp).max().unwrap());
            prop_assert_eq!(read_all(&row).unwrap(), records);
        }

        #[test]
        fn corrupt_rows_are_detected_and_never_panic(
            records in records(),
            at in any::<prop::sample::Index>(),
            flip in 1..=255u8,
            cut in any::<prop::sample::Index>(),
        ) {
            let mut bytes = build(&records).to_vec();
            let (at, cut) = (at.index(bytes.len()), cut.index(bytes.len()));
            prop_assert!(Row::parse(0, Bytes::copy_from_slice(&bytes[..cut])).is_err());
            bytes[at] ^= flip;
            let bytes = Bytes::from(bytes);
            prop_assert!(Row::parse(0, bytes.clone()).is_err());
            for bytes in [bytes.clone(), bytes.slice(..cut)] {
                if let Ok(row) = Row::without_checksum_check(0, bytes) {
                    let _ = read_all(&row);
                }
            }
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let bytes = [&[VERSION][..], &bytes].concat();
            let _ = decode_value::<TopicValue>(&bytes);
            let _ = decode_value::<TransactionValue>(&bytes);
            if let Ok(row) = Row::without_checksum_check(i64::MAX / 2, Bytes::from(bytes)) {
                let _ = read_all(&row);
            }
        }
    }

    #[test]
    fn oversized_lengths_do_not_allocate() {
        let mut builder = RowBuilder::default();
        builder.push(0, 0, None, None, &[]);
        let mut bytes = builder.finish(0, 0).to_vec();
        bytes.truncate(RECORDS_START);
        // The first record claims a key of 2^60 bytes, and the second claims four billion headers. In bincode, the byte
        // 253 precedes a `u64` and 252 precedes a `u32`.
        let hostile = [
            [&[0, 0, 1, 253][..], &(1u64 << 60).to_le_bytes()].concat(),
            [&[0, 0, 0, 0, 252][..], &u32::MAX.to_le_bytes()].concat(),
        ];
        for record in hostile {
            let row = Row::without_checksum_check(0, Bytes::from([&bytes[..], &record].concat())).unwrap();
            assert!(matches!(read_all(&row), Err(WireError::Malformed(_))));
        }
        let value = [&[VERSION, 1, 1, 253][..], &(1u64 << 60).to_le_bytes()].concat();
        assert!(matches!(decode_value::<TopicValue>(&value), Err(WireError::Malformed(_))));
    }

    #[test]
    fn unknown_versions_and_trailing_bytes_are_rejected() {
        let value = TransactionValue { first: 3, aborted_at: Some(9) };
        let mut bytes = encode_value(&value);
        assert_eq!(decode_value::<TransactionValue>(&bytes).unwrap(), value);
        bytes.push(0);
        assert!(matches!(decode_value::<TransactionValue>(&bytes), Err(WireError::Malformed(_))));
        bytes[0] = 2;
        assert_eq!(decode_value::<TransactionValue>(&bytes), Err(WireError::Version(2)));
        assert_eq!(Row::parse(0, Bytes::from_static(&[9])), Err(WireError::Version(9)));
        assert_eq!(Row::parse(0, Bytes::from_static(&[1])), Err(WireError::Short(1)));
    }
}
