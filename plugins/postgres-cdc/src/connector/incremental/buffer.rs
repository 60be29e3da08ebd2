//! Buffers the rows of one chunk of an incremental snapshot, up to a size limit.

use connect_api::{Bytes, ConnectError, Result};

use super::super::copy;
use crate::{Datum, Tuple};

/// Approximate memory limit for a chunk. Chunks with large rows contain fewer rows.
const CHUNK_BYTES_MAX: usize = 16 << 20;
/// The memory limit for a chunk whose keys are not unique. It is higher because rows with the same key cannot be split
/// across chunks.
const DUPLICATE_KEYS_BYTES_MAX: usize = 256 << 20;

/// Collects rows until their total size reaches a limit.
pub(in crate::connector) struct ChunkBuffer {
    rows: Vec<Tuple>,
    bytes: usize,
    bytes_max: usize,
    has_duplicate_keys: bool,
}

impl ChunkBuffer {
    /// Creates an empty buffer. `has_duplicate_keys` says whether several rows can have the same key.
    pub fn new(has_duplicate_keys: bool) -> ChunkBuffer {
        let bytes_max = if has_duplicate_keys { DUPLICATE_KEYS_BYTES_MAX } else { CHUNK_BYTES_MAX };
        ChunkBuffer { rows: vec![], bytes: 0, bytes_max, has_duplicate_keys }
    }

    /// Parses and adds a row. Returns `false` if the buffer is full and the row must wait for the next chunk. With
    /// duplicate keys, a full buffer is an error instead.
    pub fn try_push(&mut self, line: &Bytes, columns: usize) -> Result<bool> {
        if self.bytes >= self.bytes_max {
            return if self.has_duplicate_keys { Err(chunk_too_large()) } else { Ok(false) };
        }
        self.bytes += line.len() + columns * size_of::<Datum>();
        self.rows.push(copy::parse_row(line, columns).map_err(ConnectError::fatal)?);
        Ok(true)
    }

    pub fn into_rows(self) -> Vec<Tuple> {
        self.rows
    }
}

fn chunk_too_large() -> ConnectError {
    ConnectError::config(format!(
        "a chunk exceeds {} MiB and cannot be split, because rows with the same key must be read together. Set a \
         surrogate-key with more distinct values in the signal, or lower incremental.snapshot.chunk.size",
        DUPLICATE_KEYS_BYTES_MAX >> 20
    ))
    .with_setting("incremental.snapshot.chunk.size")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_buffer_defers_rows_or_fails_with_duplicate_keys() {
        let line = Bytes::from_static(b"7\n");
        for has_duplicate_keys in [false, true] {
            let mut buffer = ChunkBuffer { bytes_max: 1, ..ChunkBuffer::new(has_duplicate_keys) };
            assert!(buffer.try_push(&line, 1).unwrap(), "the row that reaches the limit is accepted");
            match buffer.try_push(&line, 1) {
                Ok(is_accepted) => assert!(!is_accepted && !has_duplicate_keys),
                Err(error) => assert!(has_duplicate_keys && error.message().contains("surrogate-key"), "{error}"),
            }
            assert_eq!(buffer.into_rows().len(), 1);
        }
    }
}
