//! Collects the rows of one batch in [blocks](connect_change_events::block), with one open block for each table.
//!
//! A block is stamped when it closes. All blocks must therefore close before any other event is stamped, and before an
//! offset passes their rows.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use connect_api::{ByteString, ConnectError, Record, Result, SchemaRef};
use connect_change_events::block::{self, BlockWriter, CellWriter, Layout, RowHeader};
use connect_change_events::{Phase, SourceTable};
use tokio::time::Instant;

use crate::{FastMap, RunTracker};

/// A block closes once its rows have this size, unless Kafka has rejected a block.
pub(crate) const BLOCK_BYTES: usize = 256 << 10;
/// A row that would fill more than this fraction of a block is sent as an event.
const LARGE_ROW_DIVISOR: usize = 4;
/// A batch ends once the rows of its blocks have this size.
const BATCH_BYTES: usize = 1 << 20;
/// The capacity that a new block has in addition to the size of the last ones.
const SPARE_BYTES: usize = 1 << 10;

/// How long the first row of a batch waits for more rows.
const LINGER: Duration = Duration::from_millis(5);
/// The same while the source has a backlog.
const BACKLOG_LINGER: Duration = Duration::from_millis(200);
/// How long such a batch waits for the next row. A source may pause between its reads for half of this time.
const BACKLOG_SILENCE: Duration = Duration::from_millis(40);

/// One version of a table.
pub struct BlockTable {
    /// The name under which its events are stamped.
    name: ByteString,
    topic: ByteString,
    layout: Arc<Layout>,
}

impl BlockTable {
    pub fn new(table: SourceTable<'_>, topic: &str, key: Option<SchemaRef>, row: SchemaRef) -> Arc<BlockTable> {
        let layout = Arc::new(Layout::new(table, key, row));

        Arc::new(BlockTable { name: table.to_string().into(), topic: topic.into(), layout })
    }
}

/// A change that a block can express.
pub trait BlockRow {
    fn table(&self) -> &Arc<BlockTable>;

    fn header(&self) -> &RowHeader;

    /// Returns the positions of the new row's fields that only have a placeholder.
    fn omitted(&self) -> &[usize] {
        &[]
    }

    /// Appends the cells in the order that [`RowHeader`] describes.
    fn write(&self, cells: &mut CellWriter<'_>) -> Result<()>;
}

/// Fails for a string that no block would take, so that it need not be copied.
#[inline]
pub fn check_cell_size(bytes: usize) -> Result<()> {
    check_size(bytes, BLOCK_BYTES)
}

#[inline]
fn check_size(row_bytes: usize, block_bytes: usize) -> Result<()> {
    if row_bytes > block_bytes / LARGE_ROW_DIVISOR {
        return Err(ConnectError::data("the row is too large for a block"));
    }
    Ok(())
}

struct OpenBlock {
    table: Arc<BlockTable>,
    writer: BlockWriter,
    /// The phase of the run at the first row.
    phase: Option<Phase>,
    row_bytes: usize,
}

/// The open blocks of a task. The default takes no rows.
///
/// Methods that get no [`RunTracker`] leave the blocks unstamped, for [`RunTracker::stamp_snapshot`].
#[derive(Default)]
pub struct BlockBuilder {
    /// The size of a full block's rows. 0 disables blocks.
    block_bytes: usize,
    open: Vec<OpenBlock>,
    /// The index of each table in `open`.
    indexes: FastMap<ByteString, usize>,
    /// The index of the block that has got the last row.
    last_index: usize,
    /// The average size of the rows in the blocks that were closed last.
    expected_bytes: usize,
    /// The size of the batch's rows, in open and closed blocks.
    batch_bytes: usize,
    first_row_at: Option<Instant>,
}

impl BlockBuilder {
    /// A task gets its builder from [`OversizedEvents::block_builder`](crate::OversizedEvents::block_builder).
    pub fn new(block_bytes: usize) -> BlockBuilder {
        BlockBuilder { block_bytes, ..BlockBuilder::default() }
    }

    #[inline]
    pub fn is_enabled(&self) -> bool {
        self.block_bytes > 0
    }

    #[inline]
    pub fn has_open_blocks(&self) -> bool {
        !self.open.is_empty()
    }

    #[inline]
    pub fn is_batch_full(&self) -> bool {
        self.batch_bytes >= BATCH_BYTES
    }

    /// Adds a row, and appends any blocks that close to `out`.
    ///
    /// Returns `false` if the row is large or cannot be converted. The caller then builds its event, which also handles
    /// the error.
    #[inline]
    pub fn push(&mut self, row: &impl BlockRow, runs: Option<&RunTracker>, out: &mut Vec<Record>) -> bool {
        if self.open.get(self.last_index).is_none_or(|block| !Arc::ptr_eq(&block.table, row.table())) {
            self.last_index = self.find_or_open(row.table(), runs, out);
        }

        let block = &mut self.open[self.last_index];
        let start = block.writer.byte_count();
        let pushed = block.writer.push_row(row.header(), row.omitted(), |cells| {
            row.write(cells)?;
            check_size(cells.byte_count(), self.block_bytes)
        });
        if pushed.is_err() {
            self.discard_if_empty();
            return false;
        }

        let row_bytes = block.writer.byte_count() - start;
        block.row_bytes += row_bytes;
        self.batch_bytes += row_bytes;
        self.first_row_at.get_or_insert_with(Instant::now);

        if block.row_bytes >= self.block_bytes || block.writer.row_count() == block::ROWS_MAX {
            self.close(runs, out);
        }
        true
    }

    fn find_or_open(&mut self, table: &Arc<BlockTable>, runs: Option<&RunTracker>, out: &mut Vec<Record>) -> usize {
        match self.indexes.get(&table.name) {
            Some(&index) if Arc::ptr_eq(&self.open[index].table, table) => return index,
            // The rows of the table's other version come first.
            Some(_) => self.close(runs, out),
            None => {}
        }

        // Only the first block is likely to be as large as the last ones.
        let expected_bytes = if self.open.is_empty() { self.expected_bytes } else { 0 };
        let writer = BlockWriter::new(table.layout.clone(), expected_bytes + SPARE_BYTES);
        let phase = runs.and_then(RunTracker::phase);

        self.indexes.insert(table.name.clone(), self.open.len());
        self.open.push(OpenBlock { table: table.clone(), writer, phase, row_bytes: 0 });
        self.open.len() - 1
    }

    /// Removes a block that was opened for a row which it did not take.
    #[cold]
    fn discard_if_empty(&mut self) {
        if let Some(block) = self.open.pop_if(|block| block.writer.row_count() == 0) {
            self.indexes.remove(&block.table.name);
        }
    }

    /// Closes all blocks, and appends them to `out`.
    pub fn close(&mut self, runs: Option<&RunTracker>, out: &mut Vec<Record>) {
        if self.open.is_empty() {
            return;
        }

        self.expected_bytes = self.open.iter().map(|block| block.row_bytes).sum::<usize>() / self.open.len();
        self.indexes.clear();

        for OpenBlock { table, writer, phase, .. } in self.open.drain(..) {
            let rows = writer.row_count();
            let mut record = block::record(table.topic.clone(), writer.finish());

            if let Some((runs, phase)) = runs.zip(phase) {
                runs.stamp_block(&mut record, &table.name, rows, phase);
            }
            out.push(record);
        }
    }

    /// Closes all blocks if events are about to be stamped, which `records` has from `start` on. It inserts the blocks
    /// before them, and returns their new start.
    #[inline]
    pub fn close_before(&mut self, runs: &RunTracker, records: &mut Vec<Record>, start: usize) -> usize {
        if self.open.is_empty() || start == records.len() {
            return start;
        }

        let events = records.split_off(start);
        self.close(Some(runs), records);

        let start = records.len();
        records.extend(events);
        start
    }

    /// Closes all blocks, and makes the next row the first of a new batch.
    pub fn end_batch(&mut self, runs: Option<&RunTracker>, out: &mut Vec<Record>) {
        self.close(runs, out);

        self.batch_bytes = 0;
        self.first_row_at = None;
    }

    /// Returns until when the batch may wait for the next change, or `None` if it should end now.
    ///
    /// With a backlog, it continues while changes keep coming, so that each table's block gets many rows.
    pub fn linger_deadline(&self, has_backlog: bool) -> Option<Instant> {
        let first_row_at = self.first_row_at?;
        let now = Instant::now();

        let deadline = if has_backlog {
            (now + BACKLOG_SILENCE).min(first_row_at + BACKLOG_LINGER)
        } else {
            first_row_at + LINGER
        };
        (now < deadline).then_some(deadline)
    }
}
