//! Implements the buffering, framing and compression that the writers of all text formats share.

use std::io;
use std::sync::Arc;

use connect_api::SchemaAndValue;

use crate::compression::ChunkCompressor;
use crate::{Compression, FileWriter, WriteError, WriterFactory};

/// The amount of plain text that is compressed at once. It is a little less than 1 MiB, so that the row that completes
/// a chunk rarely doubles the buffer.
const CHUNK_BYTES: usize = if cfg!(test) { 1000 } else { 960 << 10 };

/// The bytes around the rows of a file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Framing {
    /// Precedes the first row.
    pub prefix: Vec<u8>,
    /// Stands between two rows.
    pub separator: Vec<u8>,
    /// Follows every row.
    pub terminator: Vec<u8>,
    /// Ends the file.
    pub suffix: Vec<u8>,
}

/// Encodes the rows of one file. Each file starts with a clone of the factory's encoder.
pub(super) trait RowEncoder: Clone + Send + 'static {
    /// Appends a row without its framing. After an error, the caller removes what was appended.
    fn encode(&mut self, out: &mut Vec<u8>, row: &SchemaAndValue, is_first: bool) -> Result<(), WriteError>;

    /// Returns the number of heap bytes that the encoder holds.
    fn memory(&self) -> usize {
        0
    }
}

pub(super) fn writers(encoder: impl RowEncoder, framing: Framing, compression: Compression) -> Box<dyn WriterFactory> {
    Box::new(TextFactory { encoder, framing: Arc::new(framing), compression })
}

struct TextFactory<E> {
    encoder: E,
    framing: Arc<Framing>,
    compression: Compression,
}

impl<E: RowEncoder> WriterFactory for TextFactory<E> {
    fn create(&mut self) -> Box<dyn FileWriter> {
        Box::new(TextFile {
            encoder: self.encoder.clone(),
            framing: self.framing.clone(),
            compressor: (self.compression != Compression::None).then(|| ChunkCompressor::new(self.compression)),
            plain: Vec::new(),
            compressed: Vec::new(),
            rows: 0,
            last_row_start: 0,
        })
    }
}

struct TextFile<E> {
    encoder: E,
    framing: Arc<Framing>,
    compressor: Option<ChunkCompressor>,
    /// The text that awaits compression, or the output if there is no compressor.
    plain: Vec<u8>,
    compressed: Vec<u8>,
    rows: u64,
    last_row_start: usize,
}

impl<E> TextFile<E> {
    fn compress(&mut self) -> io::Result<()> {
        if let Some(compressor) = &mut self.compressor {
            compressor.compress(&self.plain, &mut self.compressed)?;
            self.plain.clear();
        }
        Ok(())
    }
}

/// Appends framing, which is nearly always empty or a single byte, without calling `memcpy` for those.
#[inline]
fn append_framing(out: &mut Vec<u8>, bytes: &[u8]) {
    match bytes {
        [] => {}
        [byte] => out.push(*byte),
        _ => out.extend_from_slice(bytes),
    }
}

impl<E: RowEncoder> FileWriter for TextFile<E> {
    fn write(&mut self, row: &SchemaAndValue) -> Result<(), WriteError> {
        // A chunk ends before a row rather than after one, so that `undo` only has to truncate.
        if self.compressor.is_some() && self.plain.len() >= CHUNK_BYTES {
            // A failure is not this row's fault. The text stays buffered, and `flush` or `finish` reports the error.
            let _ = self.compress();
        }
        let start = self.plain.len();
        let is_first = self.rows == 0;
        append_framing(&mut self.plain, if is_first { &self.framing.prefix } else { &self.framing.separator });
        if let Err(error) = self.encoder.encode(&mut self.plain, row, is_first) {
            self.plain.truncate(start);
            return Err(error);
        }
        append_framing(&mut self.plain, &self.framing.terminator);
        self.last_row_start = start;
        self.rows += 1;
        Ok(())
    }

    fn undo(&mut self) {
        self.plain.truncate(self.last_row_start);
        self.rows -= 1;
    }

    fn memory(&self) -> usize {
        self.plain.capacity() + self.compressed.capacity() + self.encoder.memory()
    }

    fn output_len(&self) -> usize {
        if self.compressor.is_some() { self.compressed.len() } else { self.plain.len() }
    }

    fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(if self.compressor.is_some() { &mut self.compressed } else { &mut self.plain })
    }

    fn flush(&mut self) -> io::Result<()> {
        self.compress()?;
        self.plain.shrink_to_fit();
        Ok(())
    }

    fn finish(mut self: Box<Self>) -> io::Result<Vec<u8>> {
        self.plain.extend_from_slice(&self.framing.suffix);
        self.compress()?;
        let Some(compressor) = self.compressor else { return Ok(self.plain) };
        compressor.finish(&mut self.compressed)?;
        Ok(self.compressed)
    }
}
