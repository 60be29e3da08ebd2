//! Splits a stream into rows of bounded size, at a separator or at JSON values.

use bytes::Bytes;
use memchr::memmem::Finder;

use crate::stream::{MAX_ROW_BYTES, Stream, position_not_found};
use crate::{Position, ReadError};

/// The ends of a line, longest first. Windows makes the first of the second if it converts a file once too often.
const LINE_ENDS: [&[u8]; 4] = [b"\r\r\n", b"\r\n", b"\r", b"\n"];

/// Where a row ends.
pub(super) enum Boundary {
    /// At these bytes. If they are empty, the whole file is one row.
    Separator(Box<Finder<'static>>),
    /// At a line feed, a carriage return, or both.
    LineEnd,
    /// At the comma or bracket after an element. The opening bracket has been consumed.
    JsonArray,
    /// At the end of an object, whatever lines it is on.
    JsonObjects,
}

impl Boundary {
    pub(super) fn separator(bytes: &[u8]) -> Boundary {
        Boundary::Separator(Box::new(Finder::new(bytes).into_owned()))
    }
}

/// Yields the undecoded rows of a file, and tracks the position.
pub(super) struct Splitter {
    stream: Stream,
    boundary: Boundary,
    rows: u64,
    last_row: Option<Bytes>,
}

impl Splitter {
    /// Moves a stream that is at its first row to `position`.
    pub(super) fn resume(mut stream: Stream, boundary: Boundary, position: Position) -> Result<Splitter, ReadError> {
        let rows = if position.row > 0 && stream.seek(position.byte)? { position.row } else { 0 };
        let mut splitter = Splitter { stream, boundary, rows, last_row: None };
        while splitter.rows < position.row {
            match splitter.next() {
                Ok(Some(_)) | Err(ReadError::InvalidRow(_)) => {}
                Ok(None) => return Err(position_not_found()),
                Err(error) => return Err(error),
            }
        }
        Ok(splitter)
    }

    pub(super) fn position(&self) -> Position {
        Position { row: self.rows, byte: self.stream.resume_offset(), rows_after_byte: 0 }
    }

    pub(super) fn last_row(&self) -> Option<Bytes> {
        self.last_row.clone()
    }

    pub(super) fn next(&mut self) -> Result<Option<Bytes>, ReadError> {
        let row = match &self.boundary {
            Boundary::Separator(finder) => {
                let len = finder.needle().len();
                let find = |window: &[u8], _| Some((finder.find(window).filter(|_| len > 0)?, len));
                next_separated(&mut self.stream, len, find, self.rows + 1)
            }
            Boundary::LineEnd => next_separated(&mut self.stream, LINE_ENDS[0].len(), find_line_end, self.rows + 1),
            Boundary::JsonArray => next_element(&mut self.stream, self.rows + 1),
            Boundary::JsonObjects => next_object(&mut self.stream, self.rows + 1),
        };
        if matches!(row, Ok(Some(_)) | Err(ReadError::InvalidRow(_))) {
            self.rows += 1;
        }
        self.last_row = row.as_ref().ok().cloned().flatten();
        row
    }
}

/// Returns the position and the length of the first line end, unless more bytes could change its length.
fn find_line_end(window: &[u8], is_at_end: bool) -> Option<(usize, usize)> {
    let start = memchr::memchr2(b'\n', b'\r', window)?;
    let rest = &window[start..];
    if !is_at_end && matches!(rest, b"\r" | b"\r\r") {
        return None;
    }

    LINE_ENDS.iter().find(|end| rest.starts_with(end)).map(|end| (start, end.len()))
}

/// `find` gets the window and whether the file ends there. It returns the position and the length of a separator, which
/// has at most `separator_len` bytes.
fn next_separated(
    stream: &mut Stream,
    separator_len: usize,
    find: impl Fn(&[u8], bool) -> Option<(usize, usize)>,
    number: u64,
) -> Result<Option<Bytes>, ReadError> {
    let mut is_too_long = false;
    let (len, skipped) = loop {
        let window = stream.window();
        match find(window, stream.is_at_end()) {
            Some(found) => break found,
            None if stream.is_at_end() && window.is_empty() && !is_too_long => return Ok(None),
            None if stream.is_at_end() => break (window.len(), 0),
            None if window.len() > MAX_ROW_BYTES + separator_len => {
                // Keep what may be the start of a separator.
                stream.advance(window.len() - separator_len);
                is_too_long = true;
            }
            None => {}
        }
        stream.fill()?;
    };
    let row = stream.take(len);
    stream.advance(skipped);
    if is_too_long || len > MAX_ROW_BYTES {
        return Err(ReadError::InvalidRow(format!(
            "line {number} is longer than {} MiB; check the format and the separator, or split the line",
            MAX_ROW_BYTES >> 20
        )));
    }
    Ok(Some(row))
}

/// Returns the next element. The stream stays at the comma or bracket that follows it.
fn next_element(stream: &mut Stream, number: u64) -> Result<Option<Bytes>, ReadError> {
    let invalid = |cause: &str| {
        ReadError::InvalidFile(format!("the JSON array is invalid at element {number}: {cause}; correct the file"))
    };
    match skip_whitespace(stream)? {
        Some(b']') => {
            return only_whitespace_follows(stream)?.then_some(None).ok_or_else(|| invalid("text follows it"));
        }
        Some(b',') if number > 1 => stream.advance(1),
        _ => {}
    }
    loop {
        let len = element_len(stream.window());
        if len.unwrap_or(stream.window().len()) > MAX_ROW_BYTES {
            return Err(invalid(&format!("it is longer than {} MiB", MAX_ROW_BYTES >> 20)));
        }
        match len {
            Some(len) => return Ok(Some(stream.take(len))),
            None if stream.is_at_end() => return Err(invalid("the file ends before the closing bracket")),
            None => stream.fill()?,
        }
    }
}

fn next_object(stream: &mut Stream, number: u64) -> Result<Option<Bytes>, ReadError> {
    let invalid = |cause: &str| {
        ReadError::InvalidFile(format!(
            "the sequence of JSON objects is invalid at object {number}: {cause}; correct the file"
        ))
    };

    match skip_whitespace(stream)? {
        None => return Ok(None),
        Some(b'{') => {}
        Some(_) => return Err(invalid("it does not start with a brace")),
    }

    match buffer_object(stream)? {
        Some(len) => Ok(Some(stream.take(len))),
        None => Err(invalid(&format!("it is not closed, or is longer than {} MiB", MAX_ROW_BYTES >> 20))),
    }
}

/// Extends the window to the end of its first object, and returns the length up to there.
pub(super) fn buffer_object(stream: &mut Stream) -> Result<Option<usize>, ReadError> {
    loop {
        let end = find_unnested(stream.window(), |byte, depth| byte == b'}' && depth == 1);

        if end.is_some() || stream.is_at_end() || stream.window().len() > MAX_ROW_BYTES {
            return Ok(end.map(|end| end + 1).filter(|len| *len <= MAX_ROW_BYTES));
        }
        stream.fill()?;
    }
}

/// Checks the rest of the file after the closing bracket, without consuming the bracket, so that the position after the
/// last row remains one at which a reader can resume.
fn only_whitespace_follows(stream: &mut Stream) -> Result<bool, ReadError> {
    stream.fill_to(MAX_ROW_BYTES)?;
    Ok(stream.is_at_end() && stream.window()[1..].trim_ascii().is_empty())
}

/// Consumes whitespace and returns the byte after it.
pub(super) fn skip_whitespace(stream: &mut Stream) -> Result<Option<u8>, ReadError> {
    loop {
        stream.advance(stream.window().len() - stream.window().trim_ascii_start().len());
        if !stream.window().is_empty() || stream.is_at_end() {
            return Ok(stream.window().first().copied());
        }
        stream.fill()?;
    }
}

/// Finds the first comma or closing bracket that is not inside a string, an array or an object.
fn element_len(text: &[u8]) -> Option<usize> {
    find_unnested(text, |byte, depth| matches!(byte, b',' | b']') && depth == 0)
}

/// Finds the first byte outside strings that `is_end` accepts, given the number of brackets that are open before it.
pub(super) fn find_unnested(text: &[u8], is_end: impl Fn(u8, usize) -> bool) -> Option<usize> {
    let (mut depth, mut in_string, mut is_escaped) = (0usize, false, false);
    for (index, byte) in text.iter().enumerate() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' if in_string => is_escaped = true,
            b'"' => in_string = !in_string,
            _ if in_string => {}
            _ if is_end(*byte, depth) => return Some(index),
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    None
}
