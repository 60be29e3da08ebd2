//! Holds rows of text in one buffer, so that reading a table allocates nothing per value.

use std::ops::Range;

/// Each cell starts with its length, or with this number.
const NULL: u32 = u32::MAX;
const PREFIX_BYTES: usize = size_of::<u32>();

const BATCH_ROWS_MAX: usize = 1000;
const BATCH_BYTES_MAX: usize = 1 << 20;

/// Rows with the same number of cells. They are added cell by cell.
#[derive(Debug)]
pub struct RowBatch {
    width: usize,
    data: Vec<u8>,
    /// Where each cell starts, and where the last one ends.
    bounds: Vec<usize>,
}

#[derive(Debug, Clone, Copy)]
pub struct Row<'a> {
    data: &'a [u8],
    bounds: &'a [usize],
}

impl RowBatch {
    pub fn new(width: usize) -> RowBatch {
        RowBatch { width: width.max(1), data: Vec::new(), bounds: vec![0] }
    }

    #[inline]
    pub fn push(&mut self, cell: Option<&[u8]>) {
        if let Some(text) = cell {
            return self.push_with(|out| out.extend_from_slice(text));
        }

        self.data.extend_from_slice(&NULL.to_le_bytes());
        self.bounds.push(self.data.len());
    }

    /// Adds a cell with the text that `write` appends.
    #[inline]
    pub fn push_with(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let start = self.data.len() + PREFIX_BYTES;
        self.data.extend_from_slice(&[0; PREFIX_BYTES]);
        write(&mut self.data);

        let length = (self.data.len() - start) as u32;
        self.data[start - PREFIX_BYTES..start].copy_from_slice(&length.to_le_bytes());
        self.bounds.push(self.data.len());
    }

    #[inline]
    pub fn is_full(&self) -> bool {
        self.bounds.len() > BATCH_ROWS_MAX * self.width || self.data.len() >= BATCH_BYTES_MAX
    }

    pub fn rows(&self) -> impl ExactSizeIterator<Item = Row<'_>> {
        self.bounds.windows(self.width + 1).step_by(self.width).map(|bounds| Row { data: &self.data, bounds })
    }

    pub(crate) fn bytes(&self) -> usize {
        self.data.len()
    }

    /// Creates an empty batch with capacity for about as much data as this one.
    pub(crate) fn with_same_capacity(&self, width: usize) -> RowBatch {
        let mut batch = RowBatch::new(width);

        batch.data.reserve(self.data.len());
        batch.bounds.reserve(self.bounds.len());
        batch
    }
}

impl<'a> Row<'a> {
    /// Returns the text of a cell, or `None` if it is null.
    #[inline]
    pub fn cell(self, index: usize) -> Option<&'a [u8]> {
        let (length, text) = self.encoded(index..index + 1).split_first_chunk()?;

        (u32::from_le_bytes(*length) != NULL).then_some(text)
    }

    /// Returns bytes that are equal for two rows only if these cells are.
    #[inline]
    pub(crate) fn encoded(self, cells: Range<usize>) -> &'a [u8] {
        &self.data[self.bounds[cells.start]..self.bounds[cells.end]]
    }
}

/// Returns the cells in a result of [`Row::encoded`].
pub(crate) fn decode(mut encoded: &[u8]) -> impl Iterator<Item = Option<&[u8]>> {
    std::iter::from_fn(move || {
        let (length, rest) = encoded.split_first_chunk()?;
        let length = Some(u32::from_le_bytes(*length)).filter(|length| *length != NULL);

        let (text, rest) = rest.split_at_checked(length.unwrap_or(0) as usize)?;
        encoded = rest;
        Some(length.map(|_| text))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_keeps_nulls_and_cell_boundaries() {
        let cells = [Some("ab"), Some(""), Some("a"), Some("b"), Some("ab"), None].map(|it| it.map(str::as_bytes));
        let mut batch = RowBatch::new(2);
        cells.iter().for_each(|cell| batch.push(*cell));

        let rows: Vec<&[u8]> = batch.rows().map(|row| row.encoded(0..2)).collect();
        assert!(rows[0] != rows[1] && rows[0] != rows[2]);
        assert!(rows.into_iter().flat_map(decode).eq(cells));
        assert!(batch.rows().flat_map(|row| [row.cell(0), row.cell(1)]).eq(cells));
    }
}
