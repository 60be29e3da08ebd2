//! Buffers the values of one column, and encodes them as a column chunk.

use std::collections::HashSet;
use std::ops::Range;

use bytes::Bytes;
use parquet::basic::Type as Physical;
use parquet::column::writer::{ColumnWriter, ColumnWriterImpl};
use parquet::data_type::{ByteArray, DataType};
use parquet::errors::Result;
use parquet::schema::types::ColumnDescriptor;

use super::node::{FieldError, FieldResult};

/// The size of a page is a 32-bit number, and compression can expand it.
const MAX_VALUE_BYTES: usize = 1 << 30;
/// The number of levels that are passed to the encoder at once.
const BATCH_LEVELS: usize = 1024;
/// The number of values that decide whether a chunk gets a dictionary.
const SAMPLE_VALUES: usize = 256;
const LENGTH_BYTES: usize = size_of::<u32>();

pub(super) struct Column {
    /// A definition level for each value or null, each followed by a repetition level if the column is repeated.
    levels: Vec<u8>,
    /// The values other than nulls. Numbers are little-endian, and a byte array follows its length.
    data: Vec<u8>,
    repeated: bool,
    /// The lengths of `levels` and `data` before the last row.
    mark: (usize, usize),
}

impl Column {
    pub fn new(descriptor: &ColumnDescriptor) -> Self {
        Column { levels: Vec::new(), data: Vec::new(), repeated: descriptor.max_rep_level() > 0, mark: (0, 0) }
    }

    #[inline]
    pub fn push_levels(&mut self, definition: u8, repetition: u8) {
        self.levels.push(definition);
        if self.repeated {
            self.levels.push(repetition);
        }
    }

    /// Cannot fail. It returns a result to be interchangeable with the other methods that add a value.
    #[inline]
    pub fn push_fixed(&mut self, bytes: &[u8]) -> FieldResult<()> {
        self.data.extend_from_slice(bytes);
        Ok(())
    }

    #[inline]
    pub fn push_bytes(&mut self, bytes: &[u8]) -> FieldResult<()> {
        self.data.reserve(LENGTH_BYTES + bytes.len());
        self.push_with(|data| data.extend_from_slice(bytes))
    }

    /// Adds the byte array that `write` appends.
    #[inline]
    pub fn push_with(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> FieldResult<()> {
        self.data.extend_from_slice(&[0; LENGTH_BYTES]);
        let start = self.data.len();
        write(&mut self.data);
        let length = self.data.len() - start;
        if length > MAX_VALUE_BYTES {
            return Err(FieldError::new("has a value of more than 1 GiB. Use another format"));
        }
        self.data[start - LENGTH_BYTES..start].copy_from_slice(&(length as u32).to_le_bytes());
        Ok(())
    }

    #[inline]
    pub fn set_mark(&mut self) {
        self.mark = (self.levels.len(), self.data.len());
    }

    pub fn return_to_mark(&mut self) {
        self.levels.truncate(self.mark.0);
        self.data.truncate(self.mark.1);
    }

    pub fn used_bytes(&self) -> usize {
        self.levels.len() + self.data.len()
    }

    pub fn level_bytes(&self) -> usize {
        self.levels.len()
    }

    /// Returns the values of an INT64 column.
    pub fn integers(&self) -> impl Iterator<Item = i64> {
        numbers(&self.data, i64::from_le_bytes)
    }

    pub fn allocated_bytes(&self) -> usize {
        self.levels.capacity() + self.data.capacity()
    }

    /// Returns whether values repeat. If the first ones do not, a dictionary would only cost time and space.
    pub fn suits_dictionary(&self, descriptor: &ColumnDescriptor) -> bool {
        let sample: Vec<_> = value_ranges(&self.data, descriptor).take(SAMPLE_VALUES).collect();
        let distinct: HashSet<_> = sample.iter().map(|range| &self.data[range.clone()]).collect();
        distinct.len() + 1 < sample.len()
    }

    pub fn encode(mut self, descriptor: &ColumnDescriptor, writer: &mut ColumnWriter<'_>) -> Result<()> {
        let data = Bytes::from(std::mem::take(&mut self.data));
        let byte_arrays = value_ranges(&data, descriptor).map(|range| ByteArray::from(data.slice(range)));
        match writer {
            ColumnWriter::BoolColumnWriter(writer) => self.write(writer, data.iter().map(|byte| *byte != 0)),
            ColumnWriter::Int32ColumnWriter(writer) => self.write(writer, numbers(&data, i32::from_le_bytes)),
            ColumnWriter::Int64ColumnWriter(writer) => self.write(writer, numbers(&data, i64::from_le_bytes)),
            ColumnWriter::FloatColumnWriter(writer) => self.write(writer, numbers(&data, f32::from_le_bytes)),
            ColumnWriter::DoubleColumnWriter(writer) => self.write(writer, numbers(&data, f64::from_le_bytes)),
            ColumnWriter::ByteArrayColumnWriter(writer) => self.write(writer, byte_arrays),
            ColumnWriter::FixedLenByteArrayColumnWriter(writer) => self.write(writer, byte_arrays.map(Into::into)),
            ColumnWriter::Int96ColumnWriter(_) => unreachable!("no Connect type maps to INT96"),
        }
    }

    fn write<T: DataType>(
        &self,
        writer: &mut ColumnWriterImpl<'_, T>,
        mut values: impl Iterator<Item = T::T>,
    ) -> Result<()> {
        let max_definition = writer.get_descriptor().max_def_level();
        let stride = 1 + usize::from(self.repeated);
        let (mut definitions, mut repetitions, mut batch) = (Vec::new(), Vec::new(), Vec::new());
        let mut rest = &self.levels[..];
        while !rest.is_empty() {
            // A batch must end with a row.
            let mut end = rest.len().min(BATCH_LEVELS * stride);
            while self.repeated && rest.get(end + 1).is_some_and(|repetition| *repetition != 0) {
                end += stride;
            }
            let levels;
            (levels, rest) = rest.split_at(end);
            if self.repeated {
                definitions.extend(levels.as_chunks::<2>().0.iter().map(|pair| i16::from(pair[0])));
                repetitions.extend(levels.as_chunks::<2>().0.iter().map(|pair| i16::from(pair[1])));
            } else {
                definitions.extend(levels.iter().map(|level| i16::from(*level)));
            }
            batch.extend(values.by_ref().take(definitions.iter().filter(|level| **level == max_definition).count()));
            writer.write_batch(
                &batch,
                (max_definition > 0).then_some(&definitions),
                self.repeated.then_some(&repetitions),
            )?;
            definitions.clear();
            repetitions.clear();
            batch.clear();
        }
        Ok(())
    }
}

fn numbers<const N: usize, T>(data: &[u8], decode: impl Fn([u8; N]) -> T) -> impl Iterator<Item = T> {
    data.as_chunks().0.iter().map(move |bytes| decode(*bytes))
}

fn value_ranges(data: &[u8], descriptor: &ColumnDescriptor) -> impl Iterator<Item = Range<usize>> {
    let fixed_length = match descriptor.physical_type() {
        Physical::BYTE_ARRAY => None,
        Physical::BOOLEAN => Some(1),
        Physical::INT32 | Physical::FLOAT => Some(4),
        Physical::INT64 | Physical::DOUBLE => Some(8),
        Physical::INT96 | Physical::FIXED_LEN_BYTE_ARRAY => Some(descriptor.type_length() as usize),
    };
    let mut end = 0;
    std::iter::from_fn(move || {
        let (start, length) = match fixed_length {
            Some(length) => (end, length),
            None => (end + LENGTH_BYTES, u32::from_le_bytes(*data.get(end..)?.first_chunk()?) as usize),
        };
        end = start + length;
        (end <= data.len()).then_some(start..end)
    })
}
