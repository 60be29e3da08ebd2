//! Serves the library's many small reads from a few large reads of the [`Input`].

use std::io::{self, Read};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use parquet::errors::{ParquetError, Result};
use parquet::file::reader::{ChunkReader, Length};

use crate::Input;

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
    /// The offset and the bytes of the last read.
    buffer: Arc<Mutex<(u64, Bytes)>>,
}

impl Window {
    pub fn new(source: &Arc<Source>, end: u64, read_ahead_bytes: u64) -> Self {
        Window { source: source.clone(), end: end.min(source.input.size()), read_ahead_bytes, buffer: Arc::default() }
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
        Ok(WindowReader { window: self.clone(), offset: start })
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

pub(super) struct WindowReader {
    window: Window,
    offset: u64,
}

impl Read for WindowReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let length = self.window.end.saturating_sub(self.offset).min(out.len() as u64) as usize;
        out[..length].copy_from_slice(&self.window.get_bytes(self.offset, length)?);
        self.offset += length as u64;
        Ok(length)
    }
}
