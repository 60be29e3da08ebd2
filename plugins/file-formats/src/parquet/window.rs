//! Serves the library's many small reads from a few large reads of the [`Input`].

use std::io::{self, Read};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use parquet::errors::{ParquetError, Result};
use parquet::file::reader::{ChunkReader, Length};

use crate::Input;

/// The first two fields of a page header have at most this many bytes.
const PAGE_HEADER_PREFIX_BYTES: u64 = 8;

/// An input that keeps its last error, which the library would otherwise turn into a decoding error.
pub(super) struct Source {
    input: Arc<dyn Input>,
    error: Mutex<Option<io::Error>>,
}

impl Source {
    pub fn new(input: Arc<dyn Input>) -> Arc<Self> {
        Arc::new(Source { input, error: Mutex::default() })
    }

    pub fn take_error(&self) -> Option<io::Error> {
        self.error.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// Reads ahead within one part of a file. Clones share the buffer.
#[derive(Clone)]
pub(super) struct Window {
    source: Arc<Source>,
    end: u64,
    read_ahead_bytes: u64,
    max_page_bytes: u64,
    /// The offset and the bytes of the last read.
    buffer: Arc<Mutex<(u64, Bytes)>>,
}

impl Window {
    pub fn new(source: &Arc<Source>, end: u64, read_ahead_bytes: u64) -> Self {
        let end = end.min(source.input.size());
        Window { source: source.clone(), end, read_ahead_bytes, max_page_bytes: u64::MAX, buffer: Arc::default() }
    }

    /// Limits the uncompressed size that a page header may state. The library allocates that size before it checks it.
    pub fn with_max_page_bytes(self, max_page_bytes: u64) -> Self {
        Window { max_page_bytes, ..self }
    }

    fn check_page_header(&self, start: u64) -> Result<()> {
        let length = self.end.saturating_sub(start).min(PAGE_HEADER_PREFIX_BYTES);
        match uncompressed_page_size(&self.get_bytes(start, length as usize)?) {
            Some(size) if size <= self.max_page_bytes => Ok(()),
            _ => Err(ParquetError::General(format!("the page header at offset {start} has an invalid size"))),
        }
    }
}

impl Length for Window {
    fn len(&self) -> u64 {
        self.end
    }
}

impl ChunkReader for Window {
    type T = WindowReader;

    fn get_read(&self, start: u64) -> Result<WindowReader> {
        Ok(WindowReader { window: self.clone(), offset: start, is_checked: false })
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes> {
        let Some(end) = start.checked_add(length as u64).filter(|end| *end <= self.end) else {
            return Err(ParquetError::General(format!("the {length} bytes at offset {start} are out of bounds")));
        };
        if length == 0 {
            return Ok(Bytes::new());
        }
        let mut buffer = self.buffer.lock().unwrap_or_else(PoisonError::into_inner);
        if start < buffer.0 || end > buffer.0 + buffer.1.len() as u64 {
            let range = start..start.saturating_add(self.read_ahead_bytes).clamp(end, self.end);
            let bytes = self.source.input.read(range).map_err(|error| {
                *self.source.error.lock().unwrap_or_else(PoisonError::into_inner) = Some(error);
                ParquetError::General("the file could not be read".into())
            })?;
            *buffer = (start, bytes);
        }
        let skip = (start - buffer.0) as usize;
        Ok(buffer.1.slice(skip..skip + length))
    }
}

/// Reads the second field of a page header. In Thrift's compact protocol, a header starts with the page type and the
/// uncompressed size, each as a field tag and a zigzag varint.
fn uncompressed_page_size(header: &[u8]) -> Option<u64> {
    const NEXT_I32_FIELD: u8 = 0x15;
    let [NEXT_I32_FIELD, _page_type, NEXT_I32_FIELD, varint @ ..] = header else { return None };
    let last = varint.iter().position(|byte| *byte < 0x80)?;
    let zigzag = varint[..=last].iter().rev().fold(0, |value, byte| value << 7 | u64::from(byte & 0x7f));
    Some(zigzag >> 1)
}

/// Reads a page header, which is all that the library reads as a stream.
pub(super) struct WindowReader {
    window: Window,
    offset: u64,
    is_checked: bool,
}

impl Read for WindowReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        // The library also creates readers that it does not use, at offsets where no header starts.
        if !self.is_checked {
            self.window.check_page_header(self.offset)?;
            self.is_checked = true;
        }
        let length = self.window.end.saturating_sub(self.offset).min(out.len() as u64) as usize;
        out[..length].copy_from_slice(&self.window.get_bytes(self.offset, length)?);
        self.offset += length as u64;
        Ok(length)
    }
}
