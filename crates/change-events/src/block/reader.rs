//! Decodes a block into one flat array of values.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::ptr;
use std::sync::Arc;

use connect_api::{Bytes, ConnectError, Value};

use super::cells::read_fields;
use super::input::{Fault, Input};
use super::{BYTES_MAX, Layout, MAGIC, PREFIX_BYTES, ROWS_MAX, RowHeader, SnapshotPart, VERSION, flags, row_count};
use crate::Position;

/// The encoded size of the layouts that a decoder keeps. That is enough for tens of thousands of tables.
const CACHED_BYTES_MAX: usize = 16 << 20;

/// A decoded block, with at least one row. Its strings share the buffer of the encoded one.
#[derive(Debug)]
pub struct Block {
    layout: Arc<Layout>,
    rows: Vec<Entry>,
    values: Vec<Value>,
    omitted: Vec<usize>,
}

#[derive(Debug)]
struct Entry {
    header: RowHeader,
    /// The index of its first value.
    start: u32,
    omitted: Range<u32>,
}

/// A row of a [`Block`]. Its values match the schemas of the block's [`Layout`].
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct BlockRow<'a> {
    pub header: &'a RowHeader,
    /// Empty if the table has no key.
    pub key: &'a [Value],
    pub before: Option<&'a [Value]>,
    pub after: Option<&'a [Value]>,
    /// The positions in `after` that only have a placeholder.
    pub omitted: &'a [usize],
}

impl Block {
    #[inline]
    pub fn layout(&self) -> &Arc<Layout> {
        &self.layout
    }

    #[inline]
    pub fn row_count(&self) -> usize {
        self.rows.len()
    }

    #[inline]
    pub fn row(&self, index: usize) -> BlockRow<'_> {
        let Entry { header, start, omitted } = &self.rows[index];
        let width = self.layout.row_width();

        let (key, images) = self.values[*start as usize..].split_at(self.layout.key_width());
        let (before, rest) = images.split_at(if header.has_before { width } else { 0 });

        BlockRow {
            header,
            key,
            before: header.has_before.then_some(before),
            after: header.has_after().then(|| &rest[..width]),
            omitted: &self.omitted[omitted.start as usize..omitted.end as usize],
        }
    }

    /// Returns a block with only this row. `fill` may supply the value for the position of an omitted field.
    pub(crate) fn extract(&self, index: usize, fill: impl Fn(usize) -> Option<Value>) -> Block {
        let row = self.row(index);
        let mut values = [row.key, row.before.unwrap_or_default()].concat();
        let mut omitted = Vec::new();

        for (position, value) in row.after.unwrap_or_default().iter().enumerate() {
            let is_omitted = row.omitted.contains(&position);
            let supplied = if is_omitted { fill(position) } else { None };

            omitted.extend((is_omitted && supplied.is_none()).then_some(position));
            values.push(supplied.unwrap_or_else(|| value.clone()));
        }

        let rows = vec![Entry { header: *row.header, start: 0, omitted: 0..omitted.len() as u32 }];
        Block { layout: self.layout.clone(), rows, values, omitted }
    }

    fn read_row(&mut self, input: &mut Input<'_>, last_position: &mut Position) -> Result<(), Fault> {
        let bits = input.byte()?;
        let snapshot = SnapshotPart::ALL.get(usize::from(bits >> flags::SNAPSHOT_SHIFT));

        let has_position = bits & flags::HAS_POSITION != 0;
        if has_position {
            for number in [&mut last_position.commit, &mut last_position.index, &mut last_position.time] {
                *number = number.wrapping_add_signed(input.signed()?);
            }
        }

        let header = RowHeader {
            operation: flags::OPERATIONS[usize::from(bits & flags::OPERATION_MASK)],
            snapshot: *snapshot.ok_or("a row has unknown flags")?,
            position: has_position.then_some(*last_position),
            has_before: bits & flags::HAS_BEFORE != 0,
        };

        let first_omitted = self.omitted.len() as u32;
        if bits & flags::HAS_OMITTED != 0 {
            self.read_omitted(input)?;
        }

        let omitted = first_omitted..self.omitted.len() as u32;
        self.rows.push(Entry { header, start: self.values.len() as u32, omitted });

        if let Some(key) = self.layout.key_schema() {
            read_fields(input, key, &mut self.values)?;
        }
        for _ in 0..usize::from(header.has_before) + usize::from(header.has_after()) {
            read_fields(input, self.layout.row_schema(), &mut self.values)?;
        }
        Ok(())
    }

    fn read_omitted(&mut self, input: &mut Input<'_>) -> Result<(), Fault> {
        for _ in 0..input.count()? {
            let field = usize::try_from(input.unsigned()?).ok().filter(|field| *field < self.layout.row_width());

            self.omitted.push(field.ok_or("a row omits a field that does not exist")?);
        }
        Ok(())
    }
}

/// Decodes blocks. Those with the same layout get the same schemas, which can then be compared by pointer.
#[derive(Default)]
pub struct BlockDecoder {
    layouts: HashMap<Bytes, Arc<Layout>>,
    cached_bytes: usize,
    /// The blocks that are expected next. Each keeps its buffer, so that no other block can get that address.
    ahead: VecDeque<(Bytes, Block)>,
}

impl BlockDecoder {
    /// Decodes the blocks that [`BlockDecoder::decode`] is likely to get next, in this order.
    pub fn decode_ahead<'a>(&mut self, blocks: impl Iterator<Item = &'a Bytes>) {
        self.ahead.clear();

        for bytes in blocks {
            let Ok(block) = self.decode_now(bytes) else { return };
            self.ahead.push_back((bytes.clone(), block));
        }
    }

    pub fn decode(&mut self, bytes: &Bytes) -> connect_api::Result<Block> {
        // The worker drops the prefetched records of a partition that it has to read again.
        while let Some((expected, block)) = self.ahead.pop_front() {
            if ptr::eq(&expected[..], &bytes[..]) {
                return Ok(block);
            }
        }

        self.decode_now(bytes)
    }

    fn decode_now(&mut self, bytes: &Bytes) -> connect_api::Result<Block> {
        if let Some([version, ..]) = bytes.strip_prefix(MAGIC)
            && *version != VERSION
        {
            return Err(ConnectError::data(format!(
                "the record is a block of version {version}, but this worker reads only version {VERSION}. Upgrade it"
            )));
        }

        self.read(bytes).map_err(|fault| ConnectError::data(format!("the record is a damaged block: {fault}")))
    }

    /// Returns about how many values a block has once it is decoded, or `None` if its start is damaged.
    pub fn cell_count(&mut self, bytes: &Bytes) -> Option<usize> {
        let mut input = Input::new(bytes);
        input.array::<PREFIX_BYTES>().ok()?;
        let layout = self.layout(input.slice().ok()?).ok()?;

        Some(row_count(bytes)?.saturating_mul(layout.key_width() + layout.row_width()))
    }

    fn read(&mut self, bytes: &Bytes) -> Result<Block, Fault> {
        let count = row_count(bytes).ok_or("it has no header")?;
        if !(1..=ROWS_MAX).contains(&count) || bytes.len() > BYTES_MAX {
            return Err("its size is out of range");
        }

        let mut input = Input::new(bytes);
        input.array::<PREFIX_BYTES>()?;
        let layout = self.layout(input.slice()?)?;

        // Each row and each value has at least one byte, so a wrong count cannot reserve much memory.
        let rows = Vec::with_capacity(count.min(input.remaining()));
        let values = Vec::with_capacity((count * (layout.key_width() + layout.row_width())).min(input.remaining()));

        let mut block = Block { layout, rows, values, omitted: Vec::new() };
        let mut last_position = Position::default();
        for _ in 0..count {
            block.read_row(&mut input, &mut last_position)?;
        }

        if input.remaining() > 0 { Err("it has bytes after its last row") } else { Ok(block) }
    }

    fn layout(&mut self, encoded: &[u8]) -> Result<Arc<Layout>, Fault> {
        if let Some(layout) = self.layouts.get(encoded) {
            return Ok(layout.clone());
        }

        // A slice would keep the whole block in memory.
        let layout = Arc::new(Layout::decode(Bytes::copy_from_slice(encoded))?);

        if self.cached_bytes + encoded.len() > CACHED_BYTES_MAX {
            self.layouts.clear();
            self.cached_bytes = 0;
        }
        self.cached_bytes += encoded.len();
        self.layouts.insert(layout.encoded().clone(), layout.clone());
        Ok(layout)
    }
}
