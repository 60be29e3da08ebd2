//! Reads a table in ranges of pages, on several sessions at once. The initial snapshot and the backfill share it.

mod plan;
mod readers;

pub(super) use plan::{PartFilter, Range, TableScan, relation};
pub(super) use readers::{Isolation, RangeRows, Readers, View};
