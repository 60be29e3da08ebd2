//! Decompresses a rotated gzip or Zstandard file as a stream, with bounded memory and bounded work per call.

use std::fs::{File, Metadata};
use std::io::{self, ErrorKind, Read, Seek};
use std::os::unix::fs::FileExt;
use std::time::Duration;

use flate2::read::MultiGzDecoder;

use super::checkpoint::HEAD_BYTES;

/// A file that ends too early counts as still being written for this long after its last change, and then as damaged.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The most bytes that one call decompresses on its way to the read position.
const MAX_SKIP_BYTES: u64 = 4 << 20;
/// Limits the window of a Zstandard file to 32 MiB. Only the options `--ultra` and `--long` exceed that.
const MAX_WINDOW_LOG: u32 = 25;
/// A file is rejected once it has yielded more than [`UNCHECKED_BYTES`] at a higher compression ratio than this.
const MAX_RATIO: u64 = 500;
const UNCHECKED_BYTES: u64 = if cfg!(test) { 8 << 20 } else { 256 << 20 };

/// How much of the content before the start position is kept. Kafka accepts no longer line by default.
const KEPT_BYTES: usize = 1 << 20;

type Decoder = Box<dyn Read + Send + Sync>;

/// The decompressed content of a file, from a position on.
pub struct Decompressor {
    file: File,
    /// `None` while waiting for an incomplete file to grow.
    decoder: Option<Decoder>,
    /// The length of the file when the decoder was created.
    file_length: u64,
    /// The number of bytes that the decoder has yielded.
    decoded: u64,
    /// The position of the next byte to return.
    position: u64,
    /// The position at which reading started.
    start: u64,
    /// The end of what was skipped, until the first lines have been read.
    skipped: Vec<u8>,
}

impl Decompressor {
    pub fn new(file: File, position: u64) -> Decompressor {
        Decompressor { file, decoder: None, file_length: 0, decoded: 0, position, start: position, skipped: Vec::new() }
    }

    /// Returns the last bytes before the start position, once that has been reached.
    pub fn take_skipped(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.skipped)
    }

    /// Returns whether reading cannot continue until the file grows.
    pub fn is_waiting(&self) -> bool {
        self.decoder.is_none()
    }

    /// Appends up to `limit` bytes and returns their number, which is 0 at the end. Fails with
    /// [`ErrorKind::WouldBlock`] if the position has not been reached yet, or if the file is still being written.
    pub fn read(&mut self, buffer: &mut Vec<u8>, limit: u64) -> io::Result<usize> {
        let previous_len = buffer.len();
        let result = self.decode(buffer, limit);

        let appended = buffer.len() - previous_len;
        self.decoded += appended as u64;
        self.position += appended as u64;

        match result {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                self.decoder = None;
                if appended > 0 { Ok(appended) } else { Err(incomplete(&self.file.metadata()?)) }
            }
            result => result.map(|()| appended),
        }
    }

    fn decode(&mut self, buffer: &mut Vec<u8>, limit: u64) -> io::Result<()> {
        // A decoder cannot continue after an error, so a new one starts from the beginning.
        let file_length = self.file.metadata()?.len();
        if self.decoder.is_none() && file_length != self.file_length {
            self.file_length = file_length;
            self.decoded = 0;
            self.skipped.clear();
            self.decoder = Some(decoder(&self.file)?);
        }
        let decoder = self.decoder.as_mut().ok_or(ErrorKind::UnexpectedEof)?;

        let returned = self.position - self.start;
        if returned > UNCHECKED_BYTES && returned / MAX_RATIO > self.file.stream_position()? {
            return Err(io::Error::other(format!("it expands to more than {MAX_RATIO} times its size")));
        }

        let wanted = (self.position - self.decoded).min(MAX_SKIP_BYTES);
        let skipped = io::copy(&mut decoder.take(wanted), &mut self.skipped)?;
        self.skipped.drain(..self.skipped.len().saturating_sub(KEPT_BYTES));
        self.decoded += skipped;

        // A copy lacks the lines that were read between the copying and the truncation of the original.
        if skipped < wanted {
            return Ok(());
        }
        if self.decoded < self.position {
            return Err(ErrorKind::WouldBlock.into());
        }

        decoder.take(limit).read_to_end(buffer)?;
        Ok(())
    }
}

/// Returns the first [`HEAD_BYTES`] of the content. Fails with [`ErrorKind::WouldBlock`] if they are not written yet.
pub fn head(file: &File) -> io::Result<Vec<u8>> {
    first_bytes(file, HEAD_BYTES)
}

/// Like [`head`], for any length.
pub fn first_bytes(file: &File, length: usize) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();

    match decoder(file).and_then(|decoder| decoder.take(length as u64).read_to_end(&mut head)) {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Err(incomplete(&file.metadata()?)),
        result => result.map(|_| head),
    }
}

/// Selects the format by the magic number, because logrotate's `compresscmd` need not match its `compressext`.
fn decoder(file: &File) -> io::Result<Decoder> {
    let mut magic = [0; 4];
    file.read_exact_at(&mut magic, 0)?;

    let mut input = file.try_clone()?;
    input.rewind()?;

    match magic {
        [0x1f, 0x8b, ..] => Ok(Box::new(MultiGzDecoder::new(input))),
        // The output of `pzstd` starts with a skippable frame.
        [0x28, 0xb5, 0x2f, 0xfd] | [0x50..=0x5f, 0x2a, 0x4d, 0x18] => {
            let mut decoder = zstd::Decoder::new(input)?;
            decoder.window_log_max(MAX_WINDOW_LOG)?;
            Ok(Box::new(decoder))
        }
        _ => Err(io::Error::other("it is neither a gzip nor a Zstandard file")),
    }
}

/// Returns the error for a file that ends too early.
fn incomplete(metadata: &Metadata) -> io::Error {
    let age = metadata.modified().map(|time| time.elapsed().unwrap_or_else(|ahead| ahead.duration()));

    match age.is_ok_and(|age| age < WRITE_TIMEOUT) {
        true => ErrorKind::WouldBlock.into(),
        false => io::Error::other("it is truncated"),
    }
}
