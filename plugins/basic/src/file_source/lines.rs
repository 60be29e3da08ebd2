//! Splits blocks of bytes into lines without copying: each line is a slice of the block it was read into. This module
//! does no I/O. A hole is a run of NUL bytes in a sparse file.

use connect_api::{ByteString, Bytes};
use memchr::memchr2;

use super::charset::{Charset, DetectedContent, detect_content};
use super::invalid_bytes::InvalidBytes;

/// Maximum line length in bytes. It is far above the 1 MiB that Kafka accepts by default, because it only has to bound
/// memory use for files without line terminators.
pub const MAX_LINE_BYTES: usize = 64 << 20;

/// The byte order mark. A concatenation of files has a mark before each part, so the mark is stripped from the start of
/// any line.
const BYTE_ORDER_MARK: char = '\u{feff}';

/// A line without its terminator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    pub text: ByteString,
    /// The position after the line terminator, from the start of the input.
    pub end: u64,
}

/// Buffers bytes until they form complete lines. A line ends with `\n`, `\r\n` or `\r`. A trailing `\r` may be the
/// first half of `\r\n`, so that line is not complete until the next byte arrives.
#[derive(Debug, Default)]
pub struct LineSplitter {
    /// The start of a line whose terminator has not been read yet.
    pending: Vec<u8>,
    /// Number of leading bytes of `pending` that are known to contain no terminator.
    searched_len: usize,
    /// The position of `pending` in the input.
    position: u64,
    charset: Charset,
    /// Whether text has been seen, as opposed to only a byte order mark or a hole.
    text_started: bool,
    /// Whether the last line was returned without its terminator. If the terminator arrives later, it must not produce
    /// an empty line.
    sent_unterminated: bool,
    /// The configured maximum length of a line.
    limit: Option<usize>,
    /// Whether a line may be sent without its terminator. Otherwise the limit applies only once the line is complete.
    sends_incomplete: bool,
}

/// Why input cannot be split into lines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SplitError {
    /// A line is longer than [`MAX_LINE_BYTES`].
    TooLong {
        /// The position of the line in the input.
        position: u64,
    },
    /// The next line is longer than the configured limit.
    OverLimit { limit: usize },
    /// The input is not text. The message names the format and suggests a remedy.
    NotText(&'static str),
}

impl LineSplitter {
    /// Creates a splitter whose first input byte is at `position`.
    pub fn new(position: u64, charset: Charset) -> Self {
        LineSplitter { position, charset, text_started: position > 0, ..LineSplitter::default() }
    }

    /// Sets whether the line before the start position was returned without its terminator.
    pub fn with_sent_unterminated(self, sent_unterminated: bool) -> Self {
        LineSplitter { sent_unterminated, ..self }
    }

    /// Sets the maximum length of a line. It must be at least the number of bytes that are appended at a time, because
    /// only the first line of a buffer is checked.
    pub fn with_limit(self, limit: Option<usize>, sends_incomplete: bool) -> Self {
        LineSplitter { limit, sends_incomplete, ..self }
    }

    /// Returns the position after the last line returned, which is where an incomplete line starts.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Returns the number of buffered bytes of the incomplete line.
    pub fn pending_bytes(&self) -> usize {
        self.pending.len()
    }

    /// Returns whether the last line was returned without its terminator.
    pub fn sent_unterminated(&self) -> bool {
        self.sent_unterminated
    }

    /// Returns whether the incomplete line ends in a `\r` and is only waiting for a possible `\n`.
    pub fn has_cr_terminated_line(&self) -> bool {
        let held_back_len = self.pending.len() - self.charset.searchable_len(&self.pending);
        let cr_len = if matches!(self.charset, Charset::Utf16 { .. }) { 2 } else { 1 };
        self.text_started && !self.sent_unterminated && held_back_len == cr_len
    }

    /// Takes the buffer that holds the incomplete line. The caller either appends to it and passes it to
    /// [`LineSplitter::split`], or returns it unchanged with [`LineSplitter::restore_buffer`].
    pub fn take_buffer(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.pending)
    }

    /// Restores a buffer to which nothing was appended. Frees its spare capacity, because there may be thousands of
    /// idle files.
    pub fn restore_buffer(&mut self, mut buffer: Vec<u8>) {
        buffer.shrink_to_fit();
        self.pending = buffer;
    }

    /// Returns the length of `buffer` without trailing NULs, which may be preallocated space. The first `checked_len`
    /// bytes were checked earlier. A NUL that is half of a UTF-16 code unit is kept.
    pub fn text_len(&self, buffer: &[u8], checked_len: usize) -> usize {
        if buffer.last() != Some(&0) {
            return buffer.len();
        }
        // Step back to the start of a UTF-16 code unit that was split at `checked_len`.
        let scan_start = checked_len - checked_len % 2;
        let text_end =
            buffer[scan_start..].iter().rposition(|byte| *byte != 0).map_or(scan_start, |last| scan_start + last + 1);
        let charset = match self.text_started {
            true => self.charset,
            false => match detect_content(buffer, self.charset) {
                DetectedContent::Text { charset, .. } => charset,
                DetectedContent::Unknown | DetectedContent::NotText(_) => self.charset,
            },
        };
        let is_utf16 = matches!(charset, Charset::Utf16 { .. });
        let text_end = if is_utf16 { text_end.next_multiple_of(2).min(buffer.len()) } else { text_end };
        text_end.max(checked_len)
    }

    /// Returns the complete lines in the buffer and keeps the remainder.
    pub fn split(&mut self, mut buffer: Vec<u8>) -> Result<Lines, SplitError> {
        let text_started = self.text_started || self.skip_preamble(&mut buffer)?;
        if !text_started || self.sent_unterminated && !self.skip_late_terminator(&mut buffer) {
            self.pending = buffer;
            return Ok(Lines::default());
        }
        let Some(end) = self.end_of_lines(&buffer) else {
            if self.sends_incomplete || matches!(buffer[..], [.., b'\r'] | [.., b'\r', 0]) {
                self.check_limit(&buffer)?;
            }
            if buffer.len() > MAX_LINE_BYTES {
                return Err(SplitError::TooLong { position: self.position });
            }
            // A trailing \r must be searched again.
            self.searched_len = self.charset.searchable_len(&buffer);
            self.pending = buffer;
            return Ok(Lines::default());
        };
        self.check_limit(&buffer)?;
        let block = Bytes::from(buffer);
        self.pending = block[end..].to_vec();
        self.searched_len = 0;
        let lines = Lines::new(block.slice(..end), self.position, self.charset);
        self.position += end as u64;
        Ok(lines)
    }

    fn check_limit(&self, buffer: &[u8]) -> Result<(), SplitError> {
        let Some(limit) = self.limit else { return Ok(()) };

        let mark: &[u8] = match self.charset {
            Charset::Utf16 { big_endian: true } => b"\xfe\xff",
            Charset::Utf16 { big_endian: false } => b"\xff\xfe",
            _ => b"\xef\xbb\xbf",
        };
        let buffer = buffer.strip_prefix(mark).unwrap_or(buffer);

        // The record of a UTF-16 line can be half as long as the line.
        let allowed = if matches!(self.charset, Charset::Utf16 { .. }) { limit.saturating_mul(2) } else { limit };
        let is_over =
            buffer.len() > allowed && self.charset.first_line(buffer).is_none_or(|(length, _)| length > allowed);

        if is_over { Err(SplitError::OverLimit { limit }) } else { Ok(()) }
    }

    /// Returns the incomplete line without waiting for its terminator, or no lines if nothing is buffered.
    pub fn flush_line(&mut self) -> Lines {
        let length = self.charset.searchable_len(&self.pending);
        if length == 0 || self.sent_unterminated {
            return Lines::default();
        }
        let rest = self.pending.split_off(length);
        let block = std::mem::replace(&mut self.pending, rest).into();
        let lines = Lines { block, position: self.position, charset: self.charset, ..Lines::default() };

        self.position += length as u64;
        (self.searched_len, self.text_started, self.sent_unterminated) = (0, true, true);
        lines
    }

    /// Returns whether the incomplete line stops in the middle of a character.
    pub fn ends_within_character(&self) -> bool {
        self.charset.ends_within_character(&self.pending[..self.charset.searchable_len(&self.pending)])
    }

    /// Returns whether the buffer adds text to a line that was returned without its terminator.
    pub fn continues_sent_line(&self, buffer: &[u8]) -> bool {
        self.sent_unterminated
            && self.charset.searchable_len(buffer) > 0
            && self.charset.first_line(buffer).is_none_or(|(length, _)| length > 0)
    }

    /// Returns whether `before`, the bytes that precede the position, include the end of an earlier line.
    pub fn has_line_start(&self, before: &[u8]) -> bool {
        self.charset.end_of_last_line(before).is_some()
    }

    /// Moves back to the start of that line, so that it is returned again as a whole. Returns the extended buffer.
    pub fn restart_line(&mut self, before: &[u8], buffer: &[u8]) -> Vec<u8> {
        let hole_len = || match self.charset {
            Charset::Utf16 { .. } => 0,
            _ => before.iter().take_while(|byte| **byte == 0).count(),
        };
        let sent = &before[self.charset.end_of_last_line(before).unwrap_or_else(hole_len)..];

        self.position -= sent.len() as u64;
        self.sent_unterminated = false;
        self.searched_len = 0;
        [sent, buffer].concat()
    }

    /// Skips a byte order mark or hole before the text. Returns `false` if more bytes are needed to decide.
    fn skip_preamble(&mut self, buffer: &mut Vec<u8>) -> Result<bool, SplitError> {
        match detect_content(buffer, self.charset) {
            DetectedContent::Unknown => Ok(false),
            DetectedContent::NotText(message) => Err(SplitError::NotText(message)),
            DetectedContent::Text { skip, charset } => {
                self.charset = charset;
                self.text_started = skip < buffer.len();
                self.skip_bytes(buffer, skip);
                Ok(true)
            }
        }
    }

    /// Skips the terminator of a line that was already returned without it. Returns `false` if more bytes are needed to
    /// decide.
    fn skip_late_terminator(&mut self, buffer: &mut Vec<u8>) -> bool {
        if self.charset.searchable_len(buffer) == 0 {
            return false;
        }
        if let Some((0, end)) = self.charset.first_line(buffer) {
            self.skip_bytes(buffer, end);
        }
        self.sent_unterminated = false;
        true
    }

    fn skip_bytes(&mut self, buffer: &mut Vec<u8>, bytes: usize) {
        buffer.drain(..bytes);
        self.position += bytes as u64;
        self.searched_len = 0;
    }

    /// Returns the position after the last complete line.
    fn end_of_lines(&self, buffer: &[u8]) -> Option<usize> {
        let searched_len = self.searched_len.min(buffer.len());
        let unsearched = &buffer[searched_len..];
        let searchable_len = self.charset.searchable_len(unsearched);
        self.charset.end_of_last_line(&unsearched[..searchable_len]).map(|end| searched_len + end)
    }
}

/// An iterator over the lines of a block. Only a block that is not validated as UTF-8 may end without a terminator.
#[derive(Debug, Default)]
pub struct Lines {
    block: Bytes,
    /// The block as a string if it is valid UTF-8. Validating it once is much cheaper than validating each line.
    text: Option<ByteString>,
    cursor: usize,
    position: u64,
    charset: Charset,
    invalid_bytes: InvalidBytes,
    /// The position of the last line returned, if it is a bad record.
    bad_line: Option<u64>,
}

impl Lines {
    fn new(block: Bytes, position: u64, charset: Charset) -> Self {
        let may_be_utf8 = match charset {
            Charset::Utf8 => true,
            Charset::Utf16 { .. } => false,
            Charset::CodePage(_) => block.is_ascii(),
        };
        let text = if may_be_utf8 { ByteString::try_from(block.clone()).ok() } else { None };
        Lines { block, text, position, charset, ..Lines::default() }
    }

    pub fn with_invalid_bytes(self, invalid_bytes: InvalidBytes) -> Self {
        Lines { invalid_bytes, ..self }
    }

    /// Returns whether all lines have been consumed.
    pub fn is_empty(&self) -> bool {
        self.cursor >= self.block.len()
    }

    /// Returns an upper bound on the number of remaining lines: each takes at least one byte.
    pub fn max_remaining(&self) -> usize {
        self.block.len() - self.cursor
    }

    /// Returns the position and the encoding of the last line returned, if it is a bad record.
    #[inline]
    pub fn take_bad_line(&mut self) -> Option<(u64, Charset)> {
        Some((self.bad_line.take()?, self.charset))
    }

    /// Returns the next line of a block that is not valid UTF-8.
    fn next_decoded(&mut self) -> Option<Line> {
        let rest = self.block.get(self.cursor..).filter(|rest| !rest.is_empty())?;
        let (length, end) = self.charset.first_line(rest).unwrap_or((rest.len(), rest.len()));
        let (text, is_valid) = self.charset.decode(&rest[..length], self.invalid_bytes);

        let is_bad = !is_valid && self.invalid_bytes == InvalidBytes::Fail;
        self.bad_line = is_bad.then_some(self.position + self.cursor as u64);
        self.cursor += end;
        Some(Line { text: text.into(), end: self.position + self.cursor as u64 })
    }
}

impl Iterator for Lines {
    type Item = Line;

    #[inline]
    fn next(&mut self) -> Option<Line> {
        let Some(text) = &self.text else { return self.next_decoded() };
        let rest = self.block.get(self.cursor..)?;
        let length = memchr2(b'\n', b'\r', rest)?;
        let crlf = rest[length] == b'\r' && rest.get(length + 1) == Some(&b'\n');
        let range = self.cursor..self.cursor + length;
        let line = &text[range.clone()];
        let text = text.slice_ref(line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line));
        self.cursor = range.end + if crlf { 2 } else { 1 };
        Some(Line { text, end: self.position + self.cursor as u64 })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn split_utf8(pieces: &[&[u8]]) -> (Vec<(String, u64)>, u64) {
        split_with(LineSplitter::new(0, Charset::Utf8), pieces)
    }

    fn split_with(mut splitter: LineSplitter, pieces: &[&[u8]]) -> (Vec<(String, u64)>, u64) {
        let mut found = Vec::new();
        for piece in pieces {
            let mut buffer = splitter.take_buffer();
            buffer.extend_from_slice(piece);
            let lines = splitter.split(buffer).expect("short lines");
            found.extend(lines.map(|line| (line.text.to_string(), line.end)));
        }
        (found, splitter.position())
    }

    fn check(pieces: &[&str], expected: &[(&str, u64)]) {
        let pieces: Vec<&[u8]> = pieces.iter().map(|piece| piece.as_bytes()).collect();
        let expected: Vec<_> = expected.iter().map(|&(text, end)| (text.to_owned(), end)).collect();
        let last_end = expected.last().map_or(0, |(_, end)| *end);
        assert_eq!(split_utf8(&pieces), (expected, last_end), "{pieces:?}");
    }

    #[test]
    fn lines_end_as_in_java() {
        check(&["a\nb\n"], &[("a", 2), ("b", 4)]);
        check(&["a\r\nb\rc\n\n"], &[("a", 3), ("b", 5), ("c", 7), ("", 8)]);
        check(&["a\n\rb\n"], &[("a", 2), ("", 3), ("b", 5)]);
        check(&["a"], &[]);
        check(&["a", "b\nc"], &[("ab", 3)]);
        check(&["a\r"], &[]);
        check(&["a\r", "\nb"], &[("a", 3)]);
        check(&["a\r", "b"], &[("a", 2)]);
        check(&["a\nb\r"], &[("a", 2)]);
        check(&["a\r", "\r", "\n"], &[("a", 2), ("", 4)]);
        check(&["grün\nöl\n"], &[("grün", 6), ("öl", 10)]);
    }

    #[test]
    fn only_lines_with_invalid_bytes_are_bad() {
        let block = b"a\xffb\ngr\xc3\xbcn\n\xe2\x82\n".to_vec();
        let mut lines = LineSplitter::new(0, Charset::Utf8).split(block).unwrap();

        for (text, end, bad_at) in [(r"a\xFFb", 4, Some(0)), ("grün", 10, None), (r"\xE2\x82", 13, Some(10))] {
            assert_eq!(lines.next(), Some(Line { text: text.into(), end }));
            assert_eq!(lines.take_bad_line().map(|(position, _)| position), bad_at);
        }
    }

    #[test]
    fn byte_order_marks_and_leading_holes_are_skipped() {
        type Pieces<'a> = &'a [&'a [u8]];
        let cases: [(Pieces, [(&str, u64); 2]); 7] = [
            (&[b"\xef\xbb\xbfone\ntwo\n"], [("one", 7), ("two", 11)]),
            (&[b"\xef", b"\xbb", b"\xbfone\ntw", b"o\n"], [("one", 7), ("two", 11)]),
            (&[b"\0\0\0\0\0", b"\0one\r\ntwo\r", b"\n"], [("one", 11), ("two", 16)]),
            (&[b"\xff\xfeo\0n\0e\0\r\0\n\0t\0w", b"\0o\0\n", b"\0"], [("one", 12), ("two", 20)]),
            (&[b"\xfe\xff\0o\0n\0e\0\n\x01\x0a\0\n"], [("one", 10), ("Ċ", 14)]),
            // Concatenated files.
            (&[b"\xef\xbb\xbfone\n\xef\xbb\xbftwo\n"], [("one", 7), ("two", 14)]),
            (&[b"\xff\xfeo\0\n\0\xff\xfet\0\n\0"], [("o", 6), ("t", 12)]),
        ];
        for (pieces, lines) in cases {
            let lines = lines.map(|(text, end)| (text.to_owned(), end)).to_vec();
            assert_eq!(split_utf8(pieces).0, lines, "{pieces:?}");
        }
        let mut splitter = LineSplitter::new(0, Charset::Utf8);
        assert!(splitter.split(Vec::from(*b"one\n\xef\xbb\xbftwo")).is_ok());
        assert!(
            splitter.flush_line().eq([Line { text: "two".into(), end: 10 }]),
            "the mark should also be stripped from an unterminated line"
        );
        let rejected = LineSplitter::new(0, Charset::Utf8).split(Vec::from(*b"\x1f\x8b\x08\n"));
        assert!(matches!(rejected, Err(SplitError::NotText(message)) if message.contains("gzip")));
    }

    #[test]
    fn trailing_nuls_are_distinguished_from_utf16_padding() {
        for (buffer, expected_len) in [
            (&b"one\n\0\0\0"[..], 4),
            (b"\0\0\0", 0),
            (b"\0\0one\n", 6),
            (b"\xff\xfeo\0n\0\n\0", 8),
            (b"\xff\xfeo\0n\0\n\0\0\0\0", 8),
            (b"\xfe\xff\0\n\0\0", 4),
        ] {
            assert_eq!(LineSplitter::new(0, Charset::Utf8).text_len(buffer, 0), expected_len, "{buffer:?}");
        }
        let text_started = LineSplitter::new(8, Charset::Utf16 { big_endian: false });
        assert_eq!(text_started.text_len(b"\n\0\0\0", 0), 2);
    }

    #[test]
    fn code_page_is_not_decoded_as_utf8() {
        let splitter = LineSplitter::new(0, Charset::by_name("windows-1252").expect("a known name"));
        // The second line would be a single character in UTF-8.
        let (lines, _) = split_with(splitter, &[b"gr\xfcn\n\xc3\xbc\n"]);
        assert_eq!(lines, [("grün".to_owned(), 5), ("Ã¼".to_owned(), 8)]);
    }

    #[test]
    fn late_terminator_does_not_produce_empty_line() {
        for (later, next) in [("\nb\n", ("b", 4)), ("\r\nb\n", ("b", 5)), ("\n\n", ("", 3))] {
            let mut splitter = LineSplitter::new(0, Charset::Utf8);
            assert!(splitter.flush_line().is_empty(), "nothing is buffered yet");
            assert!(splitter.split(Vec::from(*b"a")).is_ok_and(|lines| lines.is_empty()));
            let flushed: Vec<Line> = splitter.flush_line().collect();
            assert_eq!(flushed, [Line { text: "a".into(), end: 1 }]);
            assert!(splitter.sent_unterminated() && splitter.flush_line().is_empty(), "once");
            let lines = split_with(splitter, &later.as_bytes().chunks(1).collect::<Vec<_>>()).0;
            assert_eq!(lines, [(next.0.to_owned(), next.1)], "{later:?}");
        }
    }

    #[test]
    fn line_ending_in_cr_counts_as_terminated() {
        for (text, is_terminated) in [
            (&b"a\r"[..], true),
            (b"a", false),
            (b"a\r\n", false),
            (b"\xff\xfea\0\r\0", true),
            (b"\xff\xfea\0\r", false),
            (b"\xff\xfea\0", false),
        ] {
            let mut splitter = LineSplitter::new(0, Charset::Utf8);
            assert!(splitter.split(Vec::from(text)).is_ok());
            assert_eq!(splitter.has_cr_terminated_line(), is_terminated, "{text:?}");
            if is_terminated {
                assert_eq!(splitter.flush_line().count(), 1);
                assert!(!splitter.has_cr_terminated_line(), "once");
            }
        }
    }

    #[test]
    fn oversized_line_is_rejected_with_its_position() {
        let mut splitter = LineSplitter::new(7, Charset::Utf8);
        assert!(splitter.split(b"a\n".iter().copied().chain(vec![b'x'; 10]).collect()).is_ok());
        let mut buffer = splitter.take_buffer();
        buffer.resize(MAX_LINE_BYTES, b'x');
        assert!(splitter.split(buffer).is_ok_and(|lines| lines.is_empty()));
        let mut buffer = splitter.take_buffer();
        buffer.push(b'x');
        assert_eq!(splitter.split(buffer).unwrap_err(), SplitError::TooLong { position: 9 });
    }

    #[test]
    fn restored_buffer_frees_spare_capacity() {
        let mut splitter = LineSplitter::new(0, Charset::Utf8);
        assert!(splitter.split(Vec::from(*b"begun")).is_ok_and(|lines| lines.is_empty()));
        let mut buffer = splitter.take_buffer();
        buffer.reserve(1 << 20);
        splitter.restore_buffer(buffer);
        assert_eq!(splitter.pending, b"begun");
        assert!(splitter.pending.capacity() < 100);
    }

    proptest! {
        #[test]
        fn chunk_boundaries_do_not_change_lines(
            text in "[ab\r\nü]{0,40}",
            cuts in prop::collection::vec(0usize..60, 0..6),
        ) {
            let bytes = text.as_bytes();
            let mut cuts: Vec<usize> = cuts.into_iter().map(|cut| cut.min(bytes.len())).collect();
            cuts.extend([0, bytes.len()]);
            cuts.sort_unstable();
            let pieces: Vec<&[u8]> = cuts.windows(2).map(|pair| &bytes[pair[0]..pair[1]]).collect();
            prop_assert_eq!(split_utf8(&pieces), split_utf8(&[bytes]));
        }
    }
}
