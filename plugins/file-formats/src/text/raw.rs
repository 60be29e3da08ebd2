//! Writes and reads files of raw values and separators.

use std::sync::Arc;

use connect_api::{SchemaAndValue, Value, schema};
use memchr::memmem::Finder;

use super::file::{self, Framing, RowEncoder};
use super::split::{Boundary, Splitter};
use crate::stream::Stream;
use crate::{Compression, FileReader, Input, Position, ReadError, WriteError, WriterFactory};

/// The options for writing raw values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BytesOptions {
    /// The bytes between two values.
    pub separator: Vec<u8>,
    /// Whether the separator also follows the last value.
    pub separator_after_last_row: bool,
    /// Whether to reject a value that contains the separator, and would therefore be read back as two values.
    pub reject_separator_in_value: bool,
    /// The compression of the file.
    pub compression: Compression,
}

impl Default for BytesOptions {
    fn default() -> Self {
        BytesOptions {
            separator: "\n".into(),
            separator_after_last_row: true,
            reject_separator_in_value: true,
            compression: Compression::None,
        }
    }
}

/// Returns a factory of files whose rows are bytes or strings.
pub fn bytes_writers(options: BytesOptions) -> Box<dyn WriterFactory> {
    let BytesOptions { separator, .. } = options;
    let is_checked = options.reject_separator_in_value && !separator.is_empty();
    let encoder = RawEncoder { forbidden: is_checked.then(|| Arc::new(Finder::new(&separator).into_owned())) };
    let framing = match options.separator_after_last_row {
        true => Framing { terminator: separator, ..Framing::default() },
        false => Framing { separator, ..Framing::default() },
    };
    file::writers(encoder, framing, options.compression)
}

#[derive(Clone)]
struct RawEncoder {
    forbidden: Option<Arc<Finder<'static>>>,
}

impl RowEncoder for RawEncoder {
    fn encode(&mut self, out: &mut Vec<u8>, row: &SchemaAndValue, _is_first: bool) -> Result<(), WriteError> {
        let start = out.len();
        out.extend_from_slice(match &row.value {
            Value::Bytes(bytes) => bytes,
            Value::String(text) => text.as_bytes(),
            other => {
                return Err(WriteError::Unsupported(format!(
                    "the bytes format holds only bytes and strings, but the value is {}; use ByteArrayConverter or \
                     another format",
                    other.type_name()
                )));
            }
        });
        let Some(finder) = &self.forbidden else { return Ok(()) };
        // The end of the value and the start of the separator can also form a separator.
        let end = out.len();
        out.extend_from_slice(finder.needle());
        let is_ambiguous = finder.find(&out[start..]) != Some(end - start);
        out.truncate(end);
        if is_ambiguous {
            return Err(WriteError::Unsupported(
                "the value contains the separator, so it could not be read back; choose another separator or format"
                    .to_owned(),
            ));
        }
        Ok(())
    }
}

/// The options for reading raw values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BytesReadOptions {
    /// The bytes between two values. If they are empty, the whole file is one value.
    pub separator: Vec<u8>,
    /// Whether to decompress a file that starts like a compressed one. Turn this off if the first value of a plain file
    /// may itself be compressed.
    pub detect_compression: bool,
}

impl Default for BytesReadOptions {
    fn default() -> Self {
        BytesReadOptions { separator: "\n".into(), detect_compression: true }
    }
}

/// Opens a file of raw values at `position`. Its rows are BYTES.
pub fn bytes_reader(
    input: Arc<dyn Input>,
    options: &BytesReadOptions,
    position: Position,
) -> Result<Box<dyn FileReader>, ReadError> {
    let stream = if options.detect_compression { Stream::detect_compression(input)? } else { Stream::plain(input, 0) };
    Ok(Box::new(BytesReader(Splitter::resume(stream, Boundary::separator(&options.separator), position)?)))
}

struct BytesReader(Splitter);

impl FileReader for BytesReader {
    fn next_row(&mut self) -> Result<Option<SchemaAndValue>, ReadError> {
        Ok(self.0.next()?.map(|bytes| SchemaAndValue::new(schema::OPTIONAL_BYTES.clone(), bytes)))
    }

    fn position(&self) -> Position {
        self.0.position()
    }
}
