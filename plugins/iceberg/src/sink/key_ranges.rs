//! Summarizes keys as ranges of values, and compares those with the bounds of files.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::mem::{discriminant, swap, take};

use arrow_array::cast::AsArray;
use arrow_array::types::{Date32Type, Decimal128Type, Int32Type, Int64Type, TimestampMicrosecondType};
use arrow_array::{Array, ArrayRef, ArrowPrimitiveType};
use arrow_schema::{DataType, TimeUnit};
use iceberg::spec::{DataFile, Datum, PrimitiveLiteral};

use crate::columns::is_infinity;

/// Further columns rule out no file. In a wide table without a key, their ranges would use up a draft's memory.
const COLUMNS_MAX: usize = 8;
/// The number of ranges for each column. Beyond it, the closest ones are merged.
const RANGES_MAX: usize = 1024;
/// Longer values are compared by their start.
const VALUE_BYTES_MAX: usize = 128;
/// An estimate of the memory for one range.
const RANGE_BYTES: usize = 200;

/// Covers some keys, and usually few others. Files outside these ranges need no scan.
#[derive(Debug, Clone, Default)]
pub(super) struct KeyRanges {
    /// Empty if there are no keys.
    columns: Vec<ColumnRanges>,
}

#[derive(Debug, Clone)]
struct ColumnRanges {
    field_id: i32,
    /// They are sorted and disjoint. `None` stands for all values.
    ranges: Option<Vec<Range<'static>>>,
}

impl KeyRanges {
    /// Takes the columns of some keys, and the field ID of each.
    pub fn of(columns: &[ArrayRef], field_ids: &[i32]) -> KeyRanges {
        let filled = columns.iter().zip(field_ids).take(COLUMNS_MAX).filter(|(column, _)| !column.is_empty());

        KeyRanges { columns: filled.map(|(column, field_id)| ColumnRanges::of(column, *field_id)).collect() }
    }

    pub fn is_empty(&self) -> bool {
        self.columns.is_empty()
    }

    /// Adds keys that have the same columns.
    pub fn extend(&mut self, other: KeyRanges) {
        if self.is_empty() {
            *self = other;
            return;
        }

        for (column, added) in self.columns.iter_mut().zip(other.columns) {
            column.extend(added);
        }
    }

    /// Returns false if the file has none of the keys.
    pub fn overlaps(&self, file: &DataFile) -> bool {
        !self.is_empty() && self.columns.iter().all(|column| column.overlaps(file))
    }

    /// Estimates its memory.
    pub fn bytes(&self) -> usize {
        self.columns.iter().flat_map(|column| &column.ranges).map(|ranges| ranges.len() * RANGE_BYTES).sum()
    }
}

impl ColumnRanges {
    fn of(column: &dyn Array, field_id: i32) -> ColumnRanges {
        let ranges = single_values(column).map(merge);

        ColumnRanges { field_id, ranges: ranges.map(|ranges| ranges.into_iter().map(Range::into_owned).collect()) }
    }

    fn extend(&mut self, other: ColumnRanges) {
        let both = take(&mut self.ranges).zip(other.ranges);

        self.ranges = both.map(|(own, added)| merge(own.into_iter().chain(added).collect()));
    }

    fn overlaps(&self, file: &DataFile) -> bool {
        let low = file.lower_bounds().get(&self.field_id).and_then(Bound::of_datum);
        let high = file.upper_bounds().get(&self.field_id).and_then(Bound::of_datum);
        let (Some(ranges), Some(low), Some(high)) = (&self.ranges, low, high) else { return true };

        if ranges.first().is_some_and(|range| discriminant(&range.low) != discriminant(&low)) {
            return true;
        }

        let first = ranges.partition_point(|range| range.high < low);
        ranges.get(first).is_some_and(|range| range.low <= high)
    }
}

/// Has the order in which Iceberg sorts the values of a column.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Bound<'a> {
    Number(i128),
    Bytes(Cow<'a, [u8]>),
}

/// Orders the gaps between values by their width. Bytes with a longer common prefix are closer.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Gap {
    common_bytes: Reverse<usize>,
    difference: u128,
}

impl<'a> Bound<'a> {
    fn of_bytes(bytes: &'a [u8]) -> Bound<'a> {
        Bound::Bytes(Cow::Borrowed(&bytes[..bytes.len().min(VALUE_BYTES_MAX)]))
    }

    fn of_datum(datum: &'a Datum) -> Option<Bound<'a>> {
        match datum.literal() {
            // It may be read as a finite value, which can be outside the file's bounds.
            _ if is_infinity(datum) => None,
            PrimitiveLiteral::Int(number) => Some(Bound::Number((*number).into())),
            PrimitiveLiteral::Long(number) => Some(Bound::Number((*number).into())),
            PrimitiveLiteral::Int128(number) => Some(Bound::Number(*number)),
            PrimitiveLiteral::String(text) => Some(Bound::of_bytes(text.as_bytes())),
            PrimitiveLiteral::Binary(bytes) => Some(Bound::of_bytes(bytes)),
            _ => None,
        }
    }

    fn into_owned(self) -> Bound<'static> {
        match self {
            Bound::Number(number) => Bound::Number(number),
            Bound::Bytes(bytes) => Bound::Bytes(Cow::Owned(bytes.into_owned())),
        }
    }

    /// Returns whether no value is greater than this one and less than `next`.
    fn reaches(&self, next: &Bound<'a>) -> bool {
        match (self, next) {
            (Bound::Number(own), Bound::Number(next)) => *next <= own.saturating_add(1),
            _ => next <= self,
        }
    }

    fn gap_to(&self, next: &Bound<'a>) -> Gap {
        match (self, next) {
            (Bound::Number(own), Bound::Number(next)) => {
                Gap { common_bytes: Reverse(0), difference: own.abs_diff(*next) }
            }
            (Bound::Bytes(own), Bound::Bytes(next)) => {
                let common = own.iter().zip(next.iter()).take_while(|(one, other)| one == other).count();
                let difference = leading_number(&own[common..]).abs_diff(leading_number(&next[common..]));

                Gap { common_bytes: Reverse(common), difference }
            }
            _ => Gap { common_bytes: Reverse(0), difference: u128::MAX },
        }
    }
}

fn leading_number(bytes: &[u8]) -> u128 {
    let mut padded = [0; size_of::<u128>()];
    let length = bytes.len().min(padded.len());
    padded[..length].copy_from_slice(&bytes[..length]);

    u128::from_be_bytes(padded)
}

/// Includes both ends.
#[derive(Debug, Clone)]
struct Range<'a> {
    low: Bound<'a>,
    high: Bound<'a>,
}

impl<'a> Range<'a> {
    fn single(value: Bound<'a>) -> Range<'a> {
        Range { low: value.clone(), high: value }
    }

    fn into_owned(self) -> Range<'static> {
        Range { low: self.low.into_owned(), high: self.high.into_owned() }
    }
}

/// Returns a range for each value, or `None` if the bounds of files need not cover them, as for a null or a NaN.
fn single_values(column: &dyn Array) -> Option<Vec<Range<'_>>> {
    Some(match column.data_type() {
        _ if column.null_count() > 0 => return None,
        DataType::Int32 => numbers::<Int32Type>(column),
        DataType::Int64 => numbers::<Int64Type>(column),
        DataType::Date32 => numbers::<Date32Type>(column),
        DataType::Timestamp(TimeUnit::Microsecond, _) => numbers::<TimestampMicrosecondType>(column),
        DataType::Decimal128(..) => numbers::<Decimal128Type>(column),
        DataType::Utf8 => byte_strings(column.as_string::<i32>().iter().flatten().map(str::as_bytes)),
        DataType::LargeBinary => byte_strings(column.as_binary::<i64>().iter().flatten()),
        _ => return None,
    })
}

fn numbers<T: ArrowPrimitiveType<Native: Into<i128>>>(column: &dyn Array) -> Vec<Range<'static>> {
    let values = column.as_primitive::<T>().values().iter();

    values.map(|value| Range::single(Bound::Number((*value).into()))).collect()
}

fn byte_strings<'a>(values: impl Iterator<Item = &'a [u8]>) -> Vec<Range<'a>> {
    values.map(Bound::of_bytes).map(Range::single).collect()
}

/// Returns at most [`RANGES_MAX`] sorted and disjoint ranges that cover the given ones.
fn merge(mut ranges: Vec<Range<'_>>) -> Vec<Range<'_>> {
    ranges.sort_by(|one, other| one.low.cmp(&other.low));

    ranges.dedup_by(|next, previous| {
        let is_merged = previous.high.reaches(&next.low);
        if is_merged && next.high > previous.high {
            swap(&mut previous.high, &mut next.high);
        }
        is_merged
    });

    let is_merged = narrowest_gaps(&ranges, ranges.len().saturating_sub(RANGES_MAX));
    let mut merged: Vec<Range<'_>> = Vec::with_capacity(ranges.len().min(RANGES_MAX));

    for (range, is_merged) in ranges.into_iter().zip(is_merged) {
        match merged.last_mut() {
            Some(previous) if is_merged => previous.high = range.high,
            _ => merged.push(range),
        }
    }
    merged
}

/// Returns for each range whether one of the `count` narrowest gaps precedes it.
fn narrowest_gaps(ranges: &[Range<'_>], count: usize) -> Vec<bool> {
    let mut is_narrow = vec![false; ranges.len()];
    if count == 0 {
        return is_narrow;
    }

    let gaps = ranges.windows(2).map(|pair| pair[0].high.gap_to(&pair[1].low));
    let mut gaps: Vec<(Gap, usize)> = gaps.zip(1..).collect();
    gaps.select_nth_unstable(count - 1);

    for (_, index) in &gaps[..count] {
        is_narrow[*index] = true;
    }
    is_narrow
}

#[cfg(test)]
mod tests;
