//! Presents ordinary records and the rows of blocks to a sink in one form.

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::ops::Deref;
use std::sync::Arc;
use std::{ptr, slice};

use connect_api::{ConnectError, Result, SinkRecord, Struct, Value};

use crate::block::{self, Block, BlockDecoder, BlockRow};
use crate::{ChangeEvent, Placeholder, Stamp};

/// A record whose stamp and value have been read, so that its entries need not read them again.
pub struct DecodedRecord<'a> {
    record: &'a SinkRecord,
    stamp: Option<Stamp>,
    content: Content<'a>,
}

enum Content<'a> {
    Event(ChangeEvent<'a>),
    Block(Block),
    UnreadableBlock(ConnectError),
    Other,
}

impl<'a> DecodedRecord<'a> {
    pub fn new(record: &'a SinkRecord, decoder: &mut BlockDecoder) -> DecodedRecord<'a> {
        let content = match block::of(record) {
            Some(bytes) => decoder.decode(bytes).map_or_else(Content::UnreadableBlock, Content::Block),
            None => ChangeEvent::read(record).ok().flatten().map_or(Content::Other, Content::Event),
        };

        DecodedRecord { record, stamp: Stamp::of(record), content }
    }

    pub fn record(&self) -> &'a SinkRecord {
        self.record
    }

    /// Returns one entry for each row of a block, and a single one for any other record.
    pub fn entries(&self) -> impl ExactSizeIterator<Item = Entry<'_>> {
        let count = if let Content::Block(block) = &self.content { block.row_count() } else { 1 };

        (0..count as u32).map(|index| Entry(Location::Decoded(self, index)))
    }
}

/// An ordinary record, or one row of a block.
///
/// It dereferences to its record, for the topic, the offset and the headers. The key and the value of that record say
/// nothing about the row of a block, so use [`Entry::event`] and [`Entry::key_values`] instead.
#[derive(Clone)]
pub struct Entry<'a>(Location<'a>);

#[derive(Clone)]
enum Location<'a> {
    /// The number is the index of the row.
    Decoded(&'a DecodedRecord<'a>, u32),
    /// An ordinary record, which is read on each use.
    Borrowed(&'a SinkRecord),
    Owned(Arc<OwnedEntry>),
}

struct OwnedEntry {
    record: SinkRecord,
    /// Has only this row, if the record is a block.
    block: Option<Block>,
    row_index: u32,
    ends_record: bool,
}

/// The record must not be a block.
impl<'a> From<&'a SinkRecord> for Entry<'a> {
    #[inline]
    fn from(record: &'a SinkRecord) -> Entry<'a> {
        Entry(Location::Borrowed(record))
    }
}

impl Deref for Entry<'_> {
    type Target = SinkRecord;

    #[inline]
    fn deref(&self) -> &SinkRecord {
        match &self.0 {
            Location::Decoded(decoded, _) => decoded.record,
            Location::Borrowed(record) => record,
            Location::Owned(owned) => &owned.record,
        }
    }
}

impl<'a> Entry<'a> {
    /// Returns the entries of records that are not blocks.
    pub fn all(records: &'a [SinkRecord]) -> Vec<Entry<'a>> {
        records.iter().map(Entry::from).collect()
    }

    /// See [`ChangeEvent::read`].
    #[inline]
    pub fn event(&self) -> Result<Option<ChangeEvent<'_>>> {
        if let Some((block, index)) = self.block() {
            return Ok(Some(ChangeEvent::from_block(self, block, index)));
        }

        match &self.0 {
            Location::Decoded(DecodedRecord { content: Content::Event(event), .. }, _) => Ok(Some(*event)),
            _ => ChangeEvent::read(self),
        }
    }

    #[inline]
    pub fn stamp(&self) -> Option<Stamp> {
        let stamp = if let Location::Decoded(decoded, _) = &self.0 { decoded.stamp } else { Stamp::of(self) }?;

        Some(self.block_row().map_or(stamp, |row| stamp.of_row(self.row_index() as usize, row.header.position)))
    }

    /// Returns the index of the row in its block, or 0 for an ordinary record.
    #[inline]
    pub fn row_index(&self) -> u32 {
        match &self.0 {
            Location::Decoded(_, index) => *index,
            Location::Borrowed(_) => 0,
            Location::Owned(owned) => owned.row_index,
        }
    }

    /// Returns false if its block has further rows.
    #[inline]
    pub fn ends_record(&self) -> bool {
        match &self.0 {
            Location::Owned(owned) => owned.ends_record,
            _ => self.block().is_none_or(|(block, index)| index + 1 == block.row_count()),
        }
    }

    /// Returns why the record is a block that cannot be decoded. A sink must not pass it, because its rows are unknown.
    #[inline]
    pub fn block_error(&self) -> Option<&ConnectError> {
        match &self.0 {
            Location::Decoded(DecodedRecord { content: Content::UnreadableBlock(error), .. }, _) => Some(error),
            _ => None,
        }
    }

    #[inline]
    pub fn block_row(&self) -> Option<BlockRow<'_>> {
        self.block().map(|(block, index)| block.row(index))
    }

    /// Returns whether both are rows of one block, and so have the same table and schemas.
    #[inline]
    pub fn shares_block(&self, other: &Entry<'_>) -> bool {
        self.block().zip(other.block()).is_some_and(|((own, _), (other, _))| ptr::eq(own, other))
    }

    #[inline]
    fn block(&self) -> Option<(&Block, usize)> {
        match &self.0 {
            Location::Decoded(DecodedRecord { content: Content::Block(block), .. }, index) => {
                Some((block, *index as usize))
            }
            Location::Owned(owned) => Some((owned.block.as_ref()?, 0)),
            _ => None,
        }
    }

    #[inline]
    pub fn has_key(&self) -> bool {
        self.block().map_or_else(|| !self.key.value.is_null(), |(block, _)| block.layout().key_schema().is_some())
    }

    /// Returns the fields of the key, or the key itself if it is not a struct.
    #[inline]
    pub fn key_values(&self) -> &[Value] {
        match (self.block_row(), &self.key.value) {
            (Some(row), _) => row.key,
            (None, Value::Null) => &[],
            (None, Value::Struct(key)) => key.values(),
            (None, key) => slice::from_ref(key),
        }
    }

    /// Compares only the names and the values of the fields, because a converter may change details of a schema.
    pub fn has_same_key(&self, other: &Entry<'_>) -> bool {
        self.key_values() == other.key_values() && self.key_names().eq(other.key_names())
    }

    fn key_names(&self) -> impl Iterator<Item = &str> {
        let schema = match (self.block(), &self.key.value) {
            (Some((block, _)), _) => block.layout().key_schema(),
            (None, Value::Struct(key)) => Some(key.schema()),
            (None, _) => None,
        };

        schema.into_iter().flat_map(|schema| schema.fields()).map(|field| &*field.name)
    }

    /// Returns an ordinary record. For the row of a block, that is a change event with the block's partition and offset.
    pub fn to_record(&self, placeholder: &Placeholder) -> Result<Cow<'_, SinkRecord>> {
        let Some((block, index)) = self.block() else { return Ok(Cow::Borrowed(&**self)) };

        let mut record = block.to_event(self, index)?;
        record.headers = self.stamp().iter().map(Stamp::header).collect();

        let omitted = block.row(index).omitted;
        let literals = new_row(&record.value.value)
            .and_then(|row| placeholder.literal_header(row, |position| omitted.contains(&position)));
        record.headers.extend(literals);

        let SinkRecord { timestamp_type, original_offset, .. } = **self;
        Ok(Cow::Owned(SinkRecord { record, timestamp_type, original: self.original.clone(), original_offset }))
    }

    /// Returns a copy that can outlive its batch.
    pub fn detach(&self) -> Entry<'static> {
        let block = self.block().map(|(block, index)| block.extract(index, |_| None));

        self.with_parts(SinkRecord::clone(self), block)
    }

    /// Returns a copy that has the values which this change omits, as far as an earlier change of its row has them.
    pub fn with_omitted_values(&self, earlier: &Entry<'_>, placeholder: &Placeholder) -> Option<Entry<'static>> {
        let event = self.event().ok()??;
        let omitted = Some(event.omitted(placeholder)).filter(|omitted| !omitted.is_empty())?;
        let fields = event.after?.schema().fields();

        let earlier = earlier.event().ok()??;
        let earlier_row = earlier.after?;
        let earlier_omitted = earlier.omitted(placeholder);

        let earlier_value = |position: usize| {
            let field = &fields[position];
            let (index, _) = earlier_row.schema().field(&field.name)?;
            let value = &earlier_row.values()[index];

            (!earlier_omitted.contains(&index) && field.schema.validate(value).is_ok()).then(|| value.clone())
        };

        let mut record = SinkRecord::clone(self);
        if let Some((block, index)) = self.block() {
            return Some(self.with_parts(record, Some(block.extract(index, earlier_value))));
        }

        let mut row = new_row(&record.value.value)?.clone();
        for (position, value) in omitted.iter().filter_map(|position| Some((*position, earlier_value(*position)?))) {
            row = row.with(&fields[position].name, value).ok()?;
        }

        let Value::Struct(envelope) = &record.value.value else { return None };
        record.value.value = Struct::clone(envelope).with("after", row).ok()?.into();
        Some(self.with_parts(record, None))
    }

    fn with_parts(&self, record: SinkRecord, block: Option<Block>) -> Entry<'static> {
        let owned = OwnedEntry { record, block, row_index: self.row_index(), ends_record: self.ends_record() };

        Entry(Location::Owned(Arc::new(owned)))
    }
}

/// Replaces each block with the change events of its first `rows_max` rows, which all have the block's offset. This is
/// slow.
pub fn expand_blocks<'a>(
    records: &'a [SinkRecord],
    rows_max: usize,
    placeholder: &Placeholder,
) -> Result<Cow<'a, [SinkRecord]>> {
    if records.iter().all(|record| block::of(record).is_none()) {
        return Ok(Cow::Borrowed(records));
    }

    let mut decoder = BlockDecoder::default();
    let mut events = Vec::new();

    for record in records {
        for entry in DecodedRecord::new(record, &mut decoder).entries().take(rows_max) {
            if let Some(error) = entry.block_error() {
                return Err(ConnectError::data(error.message()).with_record(&record.original, record.original_offset));
            }
            events.push(entry.to_record(placeholder)?.into_owned());
        }
    }
    Ok(Cow::Owned(events))
}

fn new_row(envelope: &Value) -> Option<&Struct> {
    let Value::Struct(envelope) = envelope else { return None };

    crate::event::nested(envelope, "after")
}
