//! Encodes the rows of a block.

use std::sync::Arc;

use connect_api::{Bytes, ConnectError, Result};

use super::cells::CellWriter;
use super::input::{put_bytes, put_signed, put_unsigned};
use super::{BYTES_MAX, Layout, MAGIC, PREFIX_BYTES, ROWS_MAX, RowHeader, VERSION, flags};
use crate::Position;

/// A block to which rows can be added.
pub struct BlockWriter {
    layout: Arc<Layout>,
    bytes: Vec<u8>,
    rows: usize,
    /// A position is stored as its difference from this one.
    last_position: Position,
}

impl BlockWriter {
    /// `capacity` is the expected size of the rows, in bytes.
    pub fn new(layout: Arc<Layout>, capacity: usize) -> BlockWriter {
        let mut bytes = Vec::with_capacity(PREFIX_BYTES + size_of::<u64>() + layout.encoded().len() + capacity);

        bytes.extend_from_slice(MAGIC);
        bytes.push(VERSION);
        bytes.resize(PREFIX_BYTES, 0);
        put_bytes(&mut bytes, layout.encoded());

        BlockWriter { layout, bytes, rows: 0, last_position: Position::default() }
    }

    pub fn layout(&self) -> &Arc<Layout> {
        &self.layout
    }

    pub fn row_count(&self) -> usize {
        self.rows
    }

    pub fn byte_count(&self) -> usize {
        self.bytes.len()
    }

    /// Appends a row, whose cells `write_cells` appends in the order that [`RowHeader`] describes. `omitted` has the
    /// positions of the new row's fields that only have a placeholder. After an error, the block is as it was.
    #[inline]
    pub fn push_row(
        &mut self,
        header: &RowHeader,
        omitted: &[usize],
        write_cells: impl FnOnce(&mut CellWriter<'_>) -> Result<()>,
    ) -> Result<()> {
        let start = self.bytes.len();

        if let Err(error) = self.append(header, omitted, write_cells) {
            self.bytes.truncate(start);
            return Err(error);
        }

        self.rows += 1;
        self.last_position = header.position.unwrap_or(self.last_position);
        Ok(())
    }

    #[inline]
    fn append(
        &mut self,
        header: &RowHeader,
        omitted: &[usize],
        write_cells: impl FnOnce(&mut CellWriter<'_>) -> Result<()>,
    ) -> Result<()> {
        self.append_header(header, omitted)?;

        let mut cells = CellWriter::new(&mut self.bytes);
        write_cells(&mut cells)?;

        let images = usize::from(header.has_before) + usize::from(header.has_after());
        if cells.count() != self.layout.key_width() + images * self.layout.row_width() {
            return Err(ConnectError::fatal("a row does not have the cells that its block's schema requires"));
        }

        if self.rows == ROWS_MAX || self.bytes.len() > BYTES_MAX {
            return Err(ConnectError::fatal(format!("a block may have at most {ROWS_MAX} rows and {BYTES_MAX} bytes")));
        }
        Ok(())
    }

    #[inline]
    fn append_header(&mut self, header: &RowHeader, omitted: &[usize]) -> Result<()> {
        let Some(operation) = flags::OPERATIONS.iter().position(|operation| *operation == header.operation) else {
            return Err(ConnectError::fatal("a block can only have events with a row"));
        };

        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        self.bytes.push(
            operation as u8
                | flag(header.has_before, flags::HAS_BEFORE)
                | flag(header.position.is_some(), flags::HAS_POSITION)
                | flag(!omitted.is_empty(), flags::HAS_OMITTED)
                | (header.snapshot as u8) << flags::SNAPSHOT_SHIFT,
        );

        if let Some(Position { commit, index, time }) = header.position {
            let last = self.last_position;

            for (number, last) in [(commit, last.commit), (index, last.index), (time, last.time)] {
                put_signed(&mut self.bytes, number.wrapping_sub(last).cast_signed());
            }
        }

        if !omitted.is_empty() {
            put_unsigned(&mut self.bytes, omitted.len() as u64);
            omitted.iter().for_each(|field| put_unsigned(&mut self.bytes, *field as u64));
        }
        Ok(())
    }

    /// Returns the encoded block. It must have at least one row.
    pub fn finish(mut self) -> Bytes {
        let count = (self.rows as u32).to_le_bytes();

        self.bytes[PREFIX_BYTES - count.len()..PREFIX_BYTES].copy_from_slice(&count);
        // The producer only counts the length of the records that it holds.
        self.bytes.shrink_to_fit();
        self.bytes.into()
    }
}
