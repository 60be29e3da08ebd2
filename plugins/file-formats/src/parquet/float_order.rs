//! Keeps files with floating point columns readable by older programs.
//!
//! The library always declares the recent `IEEE_754_TOTAL_ORDER` for such columns. Polars 1.10 and DataFusion 43 reject
//! the whole file for it, so it is replaced with the order that every reader knows.

use parquet::errors::Result;
use parquet::file::metadata::ColumnChunkMetaData;

/// A `ColumnOrder` in Thrift's compact protocol: a field header, and the ends of an empty struct and of the union.
const TYPE_DEFINED_ORDER: [u8; 3] = [0x1c, 0, 0];
const IEEE_754_TOTAL_ORDER: [u8; 3] = [0x2c, 0, 0];
/// The column orders are followed by the end of the metadata struct, its length and the magic number.
const BYTES_AFTER_ORDERS: usize = 1 + 4 + 4;

pub(super) fn use_type_defined_order(footer: &mut [u8], columns: usize) {
    let end = footer.len().saturating_sub(BYTES_AFTER_ORDERS);
    let (_, orders) = footer[..end].as_rchunks_mut();
    for order in orders.iter_mut().rev().take(columns).filter(|order| **order == IEEE_754_TOTAL_ORDER) {
        *order = TYPE_DEFINED_ORDER;
    }
}

/// Removes the statistics of a chunk that contains NaN. The type-defined order has no place for NaN, so a reader that
/// trusted the minimum and maximum could skip matching rows.
pub(super) fn without_nan_bounds(chunk: ColumnChunkMetaData) -> Result<ColumnChunkMetaData> {
    let nans = chunk.statistics().and_then(|statistics| statistics.nan_count_opt()).unwrap_or(0);
    if nans == 0 { Ok(chunk) } else { chunk.into_builder().clear_statistics().build() }
}
