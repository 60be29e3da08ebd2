//! Reads lines from one open file and detects when content that was already read has changed.

use std::fmt;
use std::fs::{File, Metadata};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::charset::{Charset, DetectedContent, detect_content};
use super::checkpoint::{Checkpoint, HEAD_BYTES, file_fingerprint, same_content};
use super::compressed::{self, Decompressor};
use super::line_batch::FileIdentity;
use super::lines::{LineSplitter, Lines, MAX_LINE_BYTES, SplitError};
use super::versions::{FileTimes, SECOND, microseconds};

/// Size of one read. A block stays in memory for as long as any record refers to one of its lines.
pub const BLOCK_BYTES: usize = 256 << 10;

/// Maximum number of NUL bytes, in a hole of a sparse file or in preallocated space, that one read scans. The limit
/// keeps a file with many NULs from blocking the shared thread. The next read continues the scan.
pub const MAX_NUL_SCAN_BYTES: u64 = if cfg!(test) { 1 << 20 } else { 64 << 20 };

/// Number of recently read bytes that the reader remembers. If the file no longer has these bytes or the same first
/// bytes, it was truncated, even if it has grown again since.
const TAIL_BYTES: usize = 64;

/// How far the timestamps of files may lag behind the system clock.
const TIMESTAMP_LAG: i64 = SECOND / 50;

/// A line reader for one open file.
pub struct FileReader {
    file: File,
    identity: FileIdentity,
    device: u64,
    splitter: LineSplitter,
    /// The last bytes that were read.
    tail: Vec<u8>,
    /// The position up to which only NULs were found after the text.
    nuls_until: u64,
    /// Whether the last read stopped at its scan limit with more data left.
    has_more: bool,
    /// See [`Checkpoint::modified`] and [`Checkpoint::previous`].
    modified: i64,
    previous: Option<Box<Checkpoint>>,
    compressed: Option<Box<CompressedFile>>,
}

/// The state of a compressed file. Positions and the fingerprint refer to its decompressed content.
struct CompressedFile {
    path: PathBuf,
    /// `None` after the end or an error.
    content: Option<Decompressor>,
}

/// The result of a read.
pub enum ReadOutcome {
    /// At least one complete line.
    Lines(Lines),
    /// No further complete line.
    End,
    /// Content that was already read has changed: the file was truncated or rewritten.
    Changed,
    /// A compressed file has no line yet, but has not ended either.
    Pending,
    /// The rest of a compressed file is unreadable. Further reads find the end.
    Damaged(PathBuf, ReadError),
}

/// Why a read failed.
#[derive(Debug)]
pub enum ReadError {
    /// An I/O error.
    Io(io::Error),
    /// The content cannot be split into lines.
    Split(SplitError),
}

impl fmt::Display for ReadError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReadError::Io(error) => write!(formatter, "{error}"),
            ReadError::Split(SplitError::NotText(reason)) => formatter.write_str(reason),
            ReadError::Split(SplitError::TooLong { .. }) => {
                write!(formatter, "a line is longer than {MAX_LINE_BYTES} bytes")
            }
            ReadError::Split(SplitError::OverLimit { limit }) => {
                write!(formatter, "a line is longer than {limit} bytes")
            }
        }
    }
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        ReadError::Io(error)
    }
}

impl From<SplitError> for ReadError {
    fn from(error: SplitError) -> Self {
        ReadError::Split(error)
    }
}

/// How a file's content compares with a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContentMatch {
    /// The file starts with the consumed bytes, as far as can be determined.
    Same,
    /// The file is shorter but consistent so far. It may be in the middle of being rewritten.
    Shorter,
    /// The file has different content.
    Different,
}

/// Compares a file's content with a checkpoint.
pub fn match_checkpoint(file: &File, checkpoint: &Checkpoint) -> io::Result<ContentMatch> {
    let length = file.metadata()?.len();
    let head = bytes_at(file, 0, HEAD_BYTES)?;
    let consumed = usize::try_from(checkpoint.position).unwrap_or(usize::MAX).min(HEAD_BYTES);
    let head_matches =
        |fingerprint: i64, length: usize| same_content(fingerprint, file_fingerprint(0, &head[..length]));
    let start_matches = match checkpoint.fingerprint {
        None => true,
        // The fingerprint covers the whole head, so a shorter file can only be compared with the buffered bytes.
        Some(_) if head.len() < consumed => checkpoint.head.is_empty() || checkpoint.head.starts_with(&head),
        // If a user sets the position manually, the fingerprint still covers the bytes up to the old position, so try
        // every length.
        Some(fingerprint) => {
            head_matches(fingerprint, consumed) || (0..=head.len()).any(|length| head_matches(fingerprint, length))
        }
    };
    if !start_matches {
        return Ok(ContentMatch::Different);
    }
    if length < checkpoint.position {
        return Ok(ContentMatch::Shorter);
    }
    if checkpoint.position == 0 || checkpoint.fingerprint.is_none() {
        return Ok(ContentMatch::Same);
    }
    let tail = bytes_before(file, checkpoint.position)?;
    // Without remembered bytes, check that the position follows a line terminator. That is very unlikely if earlier
    // lines were added or removed.
    let end_matches = if checkpoint.tail.is_empty() {
        checkpoint.sent_unterminated || matches!(tail[..], [.., b'\n' | b'\r'] | [.., b'\n' | b'\r', 0])
    } else {
        tail.ends_with(&checkpoint.tail)
    };
    Ok(if end_matches { ContentMatch::Same } else { ContentMatch::Different })
}

impl FileReader {
    /// Creates a reader that resumes at a checkpoint.
    pub fn new(mut file: File, checkpoint: &Checkpoint, charset: Charset) -> Result<FileReader, ReadError> {
        let head = bytes_at(&file, 0, HEAD_BYTES)?;
        let charset = detect_charset(&head, charset)?;
        // A worker that reads UTF-16 as UTF-8, as Java does, stores a position in the middle of a line terminator.
        let is_mid_terminator = charset == Charset::Utf16 { big_endian: false }
            && checkpoint.position % 2 == 1
            && bytes_at(&file, checkpoint.position, 1)? == [0];
        let position = checkpoint.position + u64::from(is_mid_terminator);
        let tail = bytes_before(&file, position)?;
        file.seek(SeekFrom::Start(position))?;

        Ok(FileReader { tail, ..FileReader::at(file, head, position, checkpoint, charset)? })
    }

    /// Like [`FileReader::new`], for the content of a compressed file.
    pub fn compressed(
        file: File,
        path: &Path,
        checkpoint: &Checkpoint,
        charset: Charset,
    ) -> Result<FileReader, ReadError> {
        let head = compressed::head(&file)?;
        let charset = detect_charset(&head, charset)?;

        let content = Some(Decompressor::new(file.try_clone()?, checkpoint.position));
        let compressed = Some(Box::new(CompressedFile { path: path.to_owned(), content }));
        Ok(FileReader { compressed, ..FileReader::at(file, head, checkpoint.position, checkpoint, charset)? })
    }

    fn at(
        file: File,
        mut head: Vec<u8>,
        position: u64,
        checkpoint: &Checkpoint,
        charset: Charset,
    ) -> io::Result<FileReader> {
        let opened_at = microseconds(SystemTime::now()) - TIMESTAMP_LAG;
        let metadata = file.metadata()?;
        let modified = FileTimes::of(&metadata).modified;

        // Bytes after the position are added only once they are read, because preallocated space may still be
        // overwritten.
        head.truncate(usize::try_from(position).unwrap_or(usize::MAX));
        // Free the spare capacity, because there may be thousands of files, most of them short.
        head.shrink_to_fit();
        Ok(FileReader {
            file,
            identity: FileIdentity { inode: metadata.ino(), head },
            device: metadata.dev(),
            splitter: LineSplitter::new(position, charset).with_sent_unterminated(checkpoint.sent_unterminated),
            tail: Vec::new(),
            nuls_until: 0,
            has_more: false,
            modified: match metadata.len() {
                0 => modified.max(checkpoint.modified.unwrap_or(opened_at)),
                _ => modified,
            },
            previous: checkpoint.previous.clone(),
            compressed: None,
        })
    }

    /// Sets the maximum length of a line. Lines of up to one block are always accepted.
    pub fn with_line_limit(self, limit: Option<usize>, has_line_timeout: bool) -> FileReader {
        let sends_incomplete = has_line_timeout || self.is_compressed();

        FileReader {
            splitter: self.splitter.with_limit(limit.map(|limit| limit.max(BLOCK_BYTES)), sends_incomplete),
            ..self
        }
    }

    /// Records the modification time for later checkpoints.
    pub fn set_modified(&mut self, metadata: &Metadata) {
        self.modified = FileTimes::of(metadata).modified;
    }

    /// Like [`FileReader::read`], but checks the length first, for a file that rarely grows.
    pub fn read_if_grown(&mut self) -> Result<ReadOutcome, ReadError> {
        let is_at_end = !self.is_compressed() && self.metadata()?.len() == self.read_position();

        if is_at_end { Ok(ReadOutcome::End) } else { self.read() }
    }

    /// Reads up to one block of lines.
    pub fn read(&mut self) -> Result<ReadOutcome, ReadError> {
        self.has_more = false;
        if self.is_compressed() {
            return self.read_compressed();
        }

        let scan_limit = self.read_position() + MAX_NUL_SCAN_BYTES;
        loop {
            let end = self.read_position();
            let mut buffer = self.splitter.take_buffer();
            let pending_len = buffer.len();
            buffer.reserve(BLOCK_BYTES);
            let file = &self.file;
            file.take(BLOCK_BYTES as u64).read_to_end(&mut buffer)?;
            // Check after the read, so that the check also covers the bytes just read.
            if !self.is_unchanged(end)? {
                buffer.truncate(pending_len);
                self.splitter.restore_buffer(buffer);
                return Ok(ReadOutcome::Changed);
            }
            self.trim_preallocated(&mut buffer, pending_len, end)?;
            if buffer.len() == pending_len {
                self.splitter.restore_buffer(buffer);
                return Ok(ReadOutcome::End);
            }
            self.update_head_and_tail(end, &buffer[pending_len..]);
            if self.splitter.continues_sent_line(&buffer) {
                let before = self.bytes_since_last_line()?;
                buffer = self.splitter.restart_line(&before, &buffer);
            }
            // An error discards the buffer, so the tail would no longer end at the read position.
            let lines = self.splitter.split(buffer).inspect_err(|_| self.tail.clear())?;
            // A block without a terminator is part of a long line. Keep reading until the line is complete or the file
            // ends.
            if !lines.is_empty() {
                return Ok(ReadOutcome::Lines(lines));
            }
            // A hole before the text can have any length, so stop at the scan limit and continue in the next read.
            if self.splitter.pending_bytes() == 0 && self.read_position() >= scan_limit {
                self.has_more = true;
                return Ok(ReadOutcome::End);
            }
        }
    }

    /// Reads back from the position to the end of an earlier line, or further.
    fn bytes_since_last_line(&self) -> io::Result<Vec<u8>> {
        let position = self.position();
        let mut length = BLOCK_BYTES;

        loop {
            let start = position.saturating_sub(length as u64);
            let before = bytes_at(&self.file, start, (position - start) as usize)?;
            if start == 0 || length >= MAX_LINE_BYTES || self.splitter.has_line_start(&before) {
                return Ok(before);
            }
            length *= 4;
        }
    }

    fn read_compressed(&mut self) -> Result<ReadOutcome, ReadError> {
        let result = self.decompress_block();
        let Some(compressed) = &mut self.compressed else { return result };

        match result {
            Ok(_) => result,
            Err(error) => {
                compressed.content = None;
                // The start of a line must not be sent as if it were complete.
                self.splitter.take_buffer();
                Ok(ReadOutcome::Damaged(compressed.path.clone(), error))
            }
        }
    }

    fn decompress_block(&mut self) -> Result<ReadOutcome, ReadError> {
        let end = self.read_position();
        let Some(compressed) = &mut self.compressed else { return Ok(ReadOutcome::End) };
        let Some(content) = &mut compressed.content else { return Ok(ReadOutcome::End) };

        let mut buffer = self.splitter.take_buffer();
        let pending_len = buffer.len();
        buffer.reserve(BLOCK_BYTES);

        let lines = match content.read(&mut buffer, BLOCK_BYTES as u64) {
            // No terminator can follow, so the last line is complete.
            Ok(0) => {
                compressed.content = None;
                buffer.truncate(self.splitter.text_len(&buffer, 0));
                self.splitter.restore_buffer(buffer);
                self.splitter.flush_line()
            }
            Ok(_) => {
                let before = content.take_skipped();
                self.update_head(end, &buffer[pending_len..]);
                if self.splitter.continues_sent_line(&buffer) {
                    buffer = self.splitter.restart_line(&before, &buffer);
                }
                self.splitter.split(buffer)?
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                self.has_more = !content.is_waiting();
                self.splitter.restore_buffer(buffer);
                return Ok(ReadOutcome::Pending);
            }
            Err(error) => return Err(error.into()),
        };

        self.has_more = true;
        Ok(if lines.is_empty() { ReadOutcome::Pending } else { ReadOutcome::Lines(lines) })
    }

    pub fn is_compressed(&self) -> bool {
        self.compressed.is_some()
    }

    /// Returns whether the file is compressed and has not been read to its end.
    pub fn is_decompressing(&self) -> bool {
        self.compressed.as_ref().is_some_and(|compressed| compressed.content.is_some())
    }

    /// Drops NULs that extend from the text to the end of the file. Some programs preallocate space and fill it later,
    /// so these bytes must be read again later.
    fn trim_preallocated(&mut self, buffer: &mut Vec<u8>, pending_len: usize, read_position: u64) -> io::Result<()> {
        let text_len = self.splitter.text_len(buffer, pending_len);
        if text_len == buffer.len() {
            return Ok(());
        }
        let (nuls_start, nuls_end) =
            (read_position + (text_len - pending_len) as u64, read_position + (buffer.len() - pending_len) as u64);
        // Text after the NULs may have been written since the read, in which case the NULs have been overwritten too.
        let is_hole = !self.has_only_nuls(nuls_end)? && bytes_at(&self.file, nuls_start, 2)? == [0, 0];
        if !is_hole {
            buffer.truncate(text_len);
            self.file.seek(SeekFrom::Start(nuls_start))?;
        }
        Ok(())
    }

    /// Returns whether the bytes after `from` are all NULs, up to the end of the file or the scan limit. Preallocated
    /// space is filled from the start, so each byte is scanned only once.
    fn has_only_nuls(&mut self, from: u64) -> io::Result<bool> {
        self.nuls_until = self.nuls_until.max(from);
        let scan_limit = self.nuls_until + MAX_NUL_SCAN_BYTES;
        let mut block = vec![0; BLOCK_BYTES];
        while self.nuls_until < scan_limit {
            let read = read_at(&self.file, &mut block, self.nuls_until)?;
            if block[..read].iter().any(|byte| *byte != 0) {
                return Ok(false);
            }
            self.nuls_until += read as u64;
            if read < block.len() {
                return Ok(true);
            }
        }
        self.has_more = true;
        Ok(true)
    }

    /// Returns whether the file can receive lines without growing.
    pub fn has_preallocated_space(&self) -> bool {
        self.nuls_until > self.read_position()
    }

    /// Returns whether the last read stopped at its scan limit.
    pub fn has_more(&self) -> bool {
        self.has_more
    }

    /// Returns the incomplete last line without waiting for its terminator.
    pub fn flush_line(&mut self) -> Lines {
        self.splitter.flush_line()
    }

    /// Returns whether the incomplete line stops in the middle of a character.
    pub fn ends_within_character(&self) -> bool {
        self.splitter.ends_within_character()
    }

    /// Returns whether the incomplete line ends in a `\r` and is only waiting for a possible `\n`.
    pub fn has_cr_terminated_line(&self) -> bool {
        self.splitter.has_cr_terminated_line()
    }

    /// Returns whether there is an incomplete line that has not been sent.
    pub fn has_incomplete_line(&self) -> bool {
        self.splitter.pending_bytes() > 0 && !self.splitter.sent_unterminated()
    }

    /// Returns the number of buffered bytes of an incomplete line.
    pub fn pending_bytes(&self) -> usize {
        self.splitter.pending_bytes()
    }

    pub fn identity(&self) -> &FileIdentity {
        &self.identity
    }

    /// Returns whether `metadata` belongs to this file.
    pub fn is_same_file(&self, metadata: &Metadata) -> bool {
        (self.device, self.identity.inode) == (metadata.dev(), metadata.ino())
    }

    /// Returns another handle of the file, unless it is compressed.
    pub fn plain_file(&self) -> Option<File> {
        self.duplicate_file().ok().filter(|_| !self.is_compressed())
    }

    pub fn duplicate_file(&self) -> io::Result<File> {
        self.file.try_clone()
    }

    /// Returns the metadata of the open file, regardless of its current name.
    pub fn metadata(&self) -> io::Result<Metadata> {
        self.file.metadata()
    }

    /// Returns the position after the last line returned.
    pub fn position(&self) -> u64 {
        self.splitter.position()
    }

    /// Returns the position after all bytes read, including an incomplete line.
    pub fn read_position(&self) -> u64 {
        self.splitter.position() + self.splitter.pending_bytes() as u64
    }

    /// Returns the checkpoint after the last line returned.
    pub fn checkpoint(&self) -> Checkpoint {
        let position = self.position();
        let mut tail = self.tail.clone();
        tail.truncate(tail.len().saturating_sub(self.splitter.pending_bytes()));
        let fingerprint = Some(self.identity.fingerprint(position));
        Checkpoint {
            position,
            fingerprint,
            sent_unterminated: self.splitter.sent_unterminated(),
            head: self.identity.head.clone(),
            tail,
            modified: Some(self.modified),
            previous: self.previous.as_ref().filter(|_| position == 0).cloned(),
            is_finished: false,
        }
    }

    /// Returns whether the file still has the first bytes, and the last bytes before `end`, that were read from it.
    fn is_unchanged(&self, end: u64) -> io::Result<bool> {
        let mut head = [0; HEAD_BYTES];
        let head = &mut head[..self.identity.head.len()];
        let length = read_at(&self.file, head, 0)?;
        if head[..length] != self.identity.head[..] {
            return Ok(false);
        }
        let mut tail = [0; TAIL_BYTES];
        let tail = &mut tail[..self.tail.len()];
        let length = read_at(&self.file, tail, end - self.tail.len() as u64)?;
        Ok(tail[..length] == self.tail[..])
    }

    /// Updates the stored head and tail with `bytes`, which were read at `read_position`.
    fn update_head_and_tail(&mut self, read_position: u64, bytes: &[u8]) {
        self.update_head(read_position, bytes);

        let tail_bytes = &bytes[bytes.len().saturating_sub(TAIL_BYTES)..];
        let excess = (self.tail.len() + tail_bytes.len()).saturating_sub(TAIL_BYTES);
        self.tail.drain(..excess);
        self.tail.extend_from_slice(tail_bytes);
    }

    fn update_head(&mut self, read_position: u64, bytes: &[u8]) {
        let head = &mut self.identity.head;
        if head.len() as u64 == read_position {
            let head_bytes = &bytes[..bytes.len().min(HEAD_BYTES - head.len())];
            head.reserve_exact(head_bytes.len());
            head.extend_from_slice(head_bytes);
        }
    }
}

fn detect_charset(head: &[u8], expected: Charset) -> Result<Charset, SplitError> {
    match detect_content(head, expected) {
        DetectedContent::NotText(message) => Err(SplitError::NotText(message)),
        DetectedContent::Text { charset, .. } => Ok(charset),
        DetectedContent::Unknown => Ok(expected),
    }
}

/// Returns whether `copy` is a copy of `original` or of a prefix of it.
pub fn is_prefix_of(copy: &File, original: &File) -> io::Result<bool> {
    let head = bytes_at(copy, 0, HEAD_BYTES)?;
    let length = copy.metadata()?.len();

    Ok(bytes_at(original, 0, HEAD_BYTES)?.starts_with(&head)
        && bytes_before(original, length)? == bytes_before(copy, length)?)
}

/// Reads up to [`TAIL_BYTES`] bytes before `position`.
fn bytes_before(file: &File, position: u64) -> io::Result<Vec<u8>> {
    let length = position.min(TAIL_BYTES as u64);
    bytes_at(file, position - length, length as usize)
}

/// Reads `length` bytes at `position`, or fewer at the end of the file.
pub fn bytes_at(file: &File, position: u64, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    let read = read_at(file, &mut bytes, position)?;
    bytes.truncate(read);
    Ok(bytes)
}

/// Fills the buffer, unless the file ends first.
fn read_at(file: &File, buffer: &mut [u8], position: u64) -> io::Result<usize> {
    let mut read = 0;
    while read < buffer.len() {
        match file.read_at(&mut buffer[read..], position + read as u64) {
            Ok(0) => break,
            Ok(more) => read += more,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(read)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn head_buffer_has_no_spare_capacity() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("short.log");
        for text in ["", "a line\n", "a line\nand another one\n"] {
            fs::write(&path, text).unwrap();
            let mut reader =
                FileReader::new(File::open(&path).unwrap(), &Checkpoint::default(), Charset::default()).unwrap();
            reader.read().unwrap();
            let head = &reader.identity().head;
            assert_eq!((&head[..], head.capacity()), (text.as_bytes(), text.len()));
        }
    }
}
