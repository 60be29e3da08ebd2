//! Presents an [`Input`] as a window of decompressed bytes that moves through the file.

use std::io::{self, Read};
use std::sync::Arc;

use bytes::{Buf, Bytes};

use crate::compression::{Container, MAGIC_BYTES};
use crate::{Input, ReadError};

/// The size of one request to the input.
const REQUEST_BYTES: u64 = if cfg!(test) { 64 } else { 4 << 20 };
/// The least number of bytes by which the window grows. Tests use a tiny window, so that rows cross its end.
const FILL_BYTES: usize = if cfg!(test) { 7 } else { 1 << 20 };
/// The size limit of a row of a text file.
pub(crate) const MAX_ROW_BYTES: usize = if cfg!(test) { 80 << 10 } else { 64 << 20 };

/// Marks a failure of the input on its way through a decoder, which tells it apart from corrupt data.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct InputFailure(io::Error);

/// Reads an input sequentially, in large requests.
struct InputReader {
    input: Arc<dyn Input>,
    next_request: u64,
    fetched: Bytes,
}

impl InputReader {
    fn new(input: Arc<dyn Input>, start: u64) -> Self {
        InputReader { input, next_request: start, fetched: Bytes::new() }
    }

    fn fetch_if_empty(&mut self) -> io::Result<()> {
        let end = self.input.size().min(self.next_request.saturating_add(REQUEST_BYTES));
        if self.fetched.is_empty() && self.next_request < end {
            self.fetched = self.input.read(self.next_request..end)?;
            self.next_request = end;
        }
        Ok(())
    }
}

impl Read for InputReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.fetch_if_empty().map_err(|error| io::Error::other(InputFailure(error)))?;
        let len = buffer.len().min(self.fetched.len());
        self.fetched.copy_to_slice(&mut buffer[..len]);
        Ok(len)
    }
}

/// The unread part of a file.
pub(crate) struct Stream {
    reader: Box<dyn Read + Send>,
    /// The input, if offsets in the stream are offsets in the file.
    seekable: Option<Arc<dyn Input>>,
    /// What the reader decodes, for error messages.
    encoding: &'static str,
    window: Bytes,
    /// The offset of the start of the window.
    offset: u64,
    is_at_end: bool,
    /// An error that is held back until the bytes before it have been used.
    failure: Option<io::Error>,
}

impl Stream {
    /// Opens a file at `start` without decompressing it.
    pub(crate) fn plain(input: Arc<dyn Input>, start: u64) -> Stream {
        Stream {
            reader: Box::new(InputReader::new(input.clone(), start)),
            seekable: Some(input),
            encoding: "plain",
            window: Bytes::new(),
            offset: start,
            is_at_end: false,
            failure: None,
        }
    }

    /// Opens a file at its start, and decompresses it if its first bytes identify a compressed format.
    pub(crate) fn detect_compression(input: Arc<dyn Input>) -> Result<Stream, ReadError> {
        let mut file = InputReader::new(input.clone(), 0);
        file.fetch_if_empty().map_err(ReadError::Input)?;
        let container = Container::detect(&file.fetched[..file.fetched.len().min(MAGIC_BYTES as usize)]);
        let plain = Stream::plain(input, 0);
        let Some(container) = container else { return Ok(Stream { reader: Box::new(file), ..plain }) };
        let reader = container.decompress(file).map_err(ReadError::Input)?;
        Ok(Stream { reader, seekable: None, encoding: container.name(), ..plain })
    }

    /// Passes the unread bytes through a decoder of the named encoding. The result cannot seek.
    pub(crate) fn decoded<R: Read + Send + 'static>(
        self,
        encoding: &'static str,
        decoder: impl FnOnce(Box<dyn Read + Send>) -> R,
    ) -> Result<Stream, ReadError> {
        let Stream { reader, window, offset, failure, encoding: inner, .. } = self;
        if let Some(error) = failure {
            return Err(read_error(error, inner, offset + window.len() as u64));
        }
        let reader = Box::new(decoder(Box::new(Read::chain(io::Cursor::new(window), reader))));
        Ok(Stream { reader, seekable: None, encoding, window: Bytes::new(), offset, is_at_end: false, failure: None })
    }

    /// Returns the bytes that have been fetched but not consumed.
    pub(crate) fn window(&self) -> &[u8] {
        &self.window
    }

    /// Returns whether the window extends to the end of the file.
    pub(crate) fn is_at_end(&self) -> bool {
        self.is_at_end
    }

    /// Returns the number of bytes before the window.
    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the offset at which a new stream can resume, or 0 if it has to start over.
    pub(crate) fn resume_offset(&self) -> u64 {
        if self.seekable.is_some() { self.offset } else { 0 }
    }

    /// Extends the window or finds the end of the file. The window doubles, so that parsing a long row again after
    /// each call takes linear time in total.
    pub(crate) fn fill(&mut self) -> Result<(), ReadError> {
        let old_len = self.window.len();
        if self.failure.is_none() && !self.is_at_end {
            let mut wanted = FILL_BYTES.max(old_len);
            if let Some(input) = &self.seekable {
                // One byte more than remains finds the end without allocating a full window for a small file.
                let remaining = input.size().saturating_sub(self.offset + old_len as u64);
                wanted = (wanted as u64).min(remaining + 1) as usize;
            }
            let mut window = Vec::with_capacity(old_len + wanted);
            window.extend_from_slice(&self.window);
            match self.reader.by_ref().take(wanted as u64).read_to_end(&mut window) {
                Ok(len) => self.is_at_end = len < wanted,
                Err(error) => self.failure = Some(error),
            }
            self.window = window.into();
        }
        match self.failure.take_if(|_| self.window.len() == old_len) {
            Some(error) => Err(read_error(error, self.encoding, self.offset + old_len as u64)),
            None => Ok(()),
        }
    }

    /// Extends the window to `len` bytes, or to the end of the file.
    pub(crate) fn fill_to(&mut self, len: usize) -> Result<(), ReadError> {
        while self.window.len() < len && !self.is_at_end {
            self.fill()?;
        }
        Ok(())
    }

    /// Consumes and returns the first `len` bytes of the window.
    pub(crate) fn take(&mut self, len: usize) -> Bytes {
        self.offset += len as u64;
        self.window.split_to(len)
    }

    /// Consumes the first `len` bytes of the window.
    pub(crate) fn advance(&mut self, len: usize) {
        self.offset += len as u64;
        self.window.advance(len);
    }

    /// Consumes `prefix` if the unread bytes start with it.
    pub(crate) fn skip_prefix(&mut self, prefix: &[u8]) -> Result<bool, ReadError> {
        self.fill_to(prefix.len())?;
        let found = self.window.starts_with(prefix);
        if found {
            self.advance(prefix.len());
        }
        Ok(found)
    }

    /// Moves forward to an offset that [`Stream::resume_offset`] returned. Returns false, without moving, if the caller
    /// has to skip rows instead.
    pub(crate) fn seek(&mut self, offset: u64) -> Result<bool, ReadError> {
        let Some(input) = self.seekable.clone().filter(|_| offset > 0) else { return Ok(false) };
        if offset > input.size() || offset < self.offset {
            return Err(position_not_found());
        }
        match usize::try_from(offset - self.offset) {
            Ok(distance) if distance <= self.window.len() => self.advance(distance),
            _ => *self = Stream::plain(input, offset),
        }
        Ok(true)
    }
}

fn read_error(error: io::Error, encoding: &str, offset: u64) -> ReadError {
    match error.downcast::<InputFailure>() {
        Ok(InputFailure(error)) => ReadError::Input(error),
        Err(error) => ReadError::InvalidFile(format!(
            "the {encoding} data is damaged or incomplete after {offset} decoded bytes ({error}); replace the file \
             with an intact copy"
        )),
    }
}

/// Returns the error for a stored position that the file does not have.
pub(crate) fn position_not_found() -> ReadError {
    ReadError::InvalidFile(
        "the file does not contain the position at which reading stopped, so it has changed since; store the new \
         contents under another name, or reset the offset of the file"
            .to_owned(),
    )
}
