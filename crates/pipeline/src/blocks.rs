//! Counts the rows of [blocks](connect_change_events::block), and limits the batches that have some.
//!
//! A block is one record, but metrics and rate limits count its rows. It is never skipped as a whole.

mod batch_size;
mod rows;
#[cfg(test)]
pub(crate) mod testing;

use bytes::Bytes;
use connect_api::{Record, Value};
use connect_backend::{ConsumerRecord, Header, ProducerRecord, ReadBatch, WeightLimit};
use connect_change_events::block::{self, BlockDecoder};

pub(crate) use self::batch_size::BatchSize;
pub use self::rows::BlockRows;
pub(crate) use self::rows::serialize_headers;
use crate::failure::Failure;

/// A sink's largest batch ends with the record that reaches one of these three limits.
const BATCH_BYTES: usize = 4 << 20;
pub(crate) const BATCH_ROWS: usize = 25_000;
/// A null has one byte in a block, but about 40 once it is decoded.
const BATCH_CELLS: usize = 1 << 19;

const ROW_WEIGHT: usize = BATCH_BYTES.div_ceil(BATCH_ROWS);
const CELL_WEIGHT: usize = BATCH_BYTES / BATCH_CELLS;

/// The schema in a block of this many rows outweighs their cells, so they need not be counted.
const FEW_ROWS: usize = 3;

/// The header that every block has.
const STAMP_HEADER: &str = "__position";

/// Explains why an error is not tolerated.
pub(crate) const NOT_SKIPPED: &str = "the record is a block of many rows, which is never skipped as a whole";

/// Adds that explanation to the failure that a block has caused.
pub(crate) fn not_skipped(failure: Failure) -> Failure {
    Failure { message: format!("{}\n{NOT_SKIPPED}", failure.message), ..failure }
}

/// Returns whether a serialized record is a block. Another program's value may start like one, but has no stamp.
#[inline]
pub(crate) fn is_block(value: Option<&Bytes>, headers: &[Header]) -> bool {
    value.is_some_and(|value| block::row_count(value).is_some())
        && headers.iter().any(|(key, _)| &**key == STAMP_HEADER)
}

/// Returns the number of rows in a record that was sent, which is 1 unless it is a block.
#[inline]
pub(crate) fn rows_in_sent(record: &ProducerRecord) -> usize {
    let value = record.value.as_ref();

    if is_block(value, &record.headers) { rows_in_value(value) } else { 1 }
}

/// Returns the number of rows in a serialized value, which is 1 unless it starts like a block.
#[inline]
pub(crate) fn rows_in_value(value: Option<&Bytes>) -> usize {
    value.and_then(|value| block::row_count(value)).map_or(1, |rows| rows.clamp(1, block::ROWS_MAX))
}

/// Returns the number of rows in a source's record, which is 1 unless it is a block.
#[inline]
pub(crate) fn rows_in_record(record: &Record) -> usize {
    match &record.value.value {
        Value::Bytes(bytes) if record.headers.iter().any(|header| &*header.key == STAMP_HEADER) => {
            rows_in_value(Some(bytes))
        }
        _ => 1,
    }
}

/// Returns the number of rows that a sink has read. Only a sink that decodes blocks has a limit on its batches.
pub(crate) fn rows_in_batch(batch: &ReadBatch) -> usize {
    match batch.limit {
        Some(_) => batch.records.iter().map(|record| rows_in_value(record.value.as_ref())).sum(),
        None => batch.count(),
    }
}

/// Returns the limit for the batches of a sink that decodes blocks.
pub(crate) fn batch_limit() -> WeightLimit {
    let mut decoder = BlockDecoder::default();

    WeightLimit::new(BatchSize::default().weight(), move |record| weigh(record, &mut decoder))
}

/// Returns the weight of a batch that is full with this many rows.
pub(crate) fn weight_of_rows(rows: usize) -> usize {
    rows.saturating_mul(ROW_WEIGHT).min(BATCH_BYTES)
}

/// Returns the largest share that a record takes of the three limits, scaled to bytes.
fn weigh(record: &ConsumerRecord, decoder: &mut BlockDecoder) -> usize {
    let bytes: usize = [&record.key, &record.value].into_iter().flatten().map(Bytes::len).sum();
    let rows = rows_in_value(record.value.as_ref());

    let large_block = record.value.as_ref().filter(|_| rows > FEW_ROWS);
    let cells = large_block.and_then(|block| decoder.cell_count(block)).unwrap_or(0);

    bytes.max(rows * ROW_WEIGHT).max(cells.saturating_mul(CELL_WEIGHT))
}

#[cfg(test)]
mod tests {
    use super::testing::{block_of, consumed};
    use super::*;

    #[test]
    fn record_weighs_its_largest_share_of_the_limits() {
        let weight = |value: Bytes| weigh(&consumed(value), &mut BlockDecoder::default());

        assert_eq!(weight(vec![b'x'; 5000].into()), 5000);
        assert_eq!(weight(block_of(1000, 1)), 1000 * ROW_WEIGHT);
        assert_eq!(weight(block_of(1000, 199)), 1000 * 201 * CELL_WEIGHT);
    }

    #[test]
    fn value_without_a_stamp_is_not_a_block() {
        let ConsumerRecord { value, headers, .. } = consumed(block_of(10, 0));
        let plain = ProducerRecord::keyed("t", "", value);
        let stamped = ProducerRecord { headers, ..plain.clone() };

        assert!(is_block(stamped.value.as_ref(), &stamped.headers));
        assert!(!is_block(plain.value.as_ref(), &plain.headers));
        assert_eq!([rows_in_sent(&stamped), rows_in_sent(&plain)], [10, 1]);
    }

    #[test]
    fn row_count_of_a_damaged_block_is_bounded() {
        let rows = |value: &'static [u8]| rows_in_value(Some(&Bytes::from_static(value)));

        assert_eq!(rows(b"\0CNB\x01\xff\xff\xff\xff"), block::ROWS_MAX);
        assert_eq!([rows(b"\0CNB\x01\0\0\0\0"), rows(b"{}"), rows_in_value(None)], [1; 3]);
    }
}
