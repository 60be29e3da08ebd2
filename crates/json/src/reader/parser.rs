//! Parses a document, either as a whole or in steps.

use bytes::Bytes;
use bytestring::ByteString;
use connect_api::Value;

use super::{NOT_AT_ROOT, ParseTarget, ReadError, Reader};
use crate::{FieldWithOffset, Json, MAX_NAME_BYTES, MAX_STRING_BYTES, NO_EXTRA_STOPS, NameCache, plain_prefix_len};

/// Parses one document, as leniently as [`Json::read`].
///
/// A caller that knows which fields to expect can read them in steps, which avoids building objects. After a step has
/// returned `None`, the parser's position is unspecified.
pub struct Parser<'a>(Reader<'a>);

impl<'a> Parser<'a> {
    /// Creates a parser. `names` speeds up a series of documents with the same field names.
    pub fn new(bytes: &'a Bytes, names: Option<&'a mut NameCache>) -> Self {
        Parser(Reader::new(bytes, names))
    }

    /// Sets whether strings and names may exceed [`MAX_STRING_BYTES`] and [`MAX_NAME_BYTES`].
    pub fn allow_long_strings(mut self, is_allowed: bool) -> Self {
        self.0.allows_long_strings = is_allowed;
        self
    }

    /// Sets whether a number is an error if it is too large for a 64-bit integer or float.
    pub fn reject_overflow(mut self, is_rejected: bool) -> Self {
        self.0.rejects_overflow = is_rejected;
        self
    }

    /// Parses the document like [`Json::read`].
    pub fn into_json(self) -> Result<Option<Json>, ReadError> {
        self.into_document()
    }

    /// Parses the document like [`Json::read_value`].
    pub fn into_value(self) -> Result<Option<Value>, ReadError> {
        self.into_document()
    }

    fn into_document<T: ParseTarget>(mut self) -> Result<Option<T>, ReadError> {
        self.0.skip_whitespace();

        if self.0.peek().is_none() { Ok(None) } else { self.0.parse_complete_value().map(Some) }
    }

    /// Parses the fields of a top-level object in document order, keeping duplicate names. Returns `None` if the input
    /// does not start with an object.
    pub fn into_fields(self) -> Result<Option<Vec<FieldWithOffset>>, ReadError> {
        let Parser(mut reader) = self;
        if reader.next_token() != Some(b'{') {
            return Ok(None);
        }
        reader.base_depth = 1;

        let mut fields = Vec::new();
        if reader.consume_if(b'}') {
            return Ok(Some(fields));
        }

        loop {
            let (name, _) = reader.name()?;
            reader.skip_whitespace();
            let value_offset = reader.position;
            fields.push((name, value_offset, reader.parse_complete_value()?));

            match reader.next_token() {
                Some(b',') => {}
                Some(b'}') => return Ok(Some(fields)),
                _ => return reader.fail("expected a comma or }"),
            }
        }
    }

    /// Moves to a byte offset.
    pub fn seek(&mut self, offset: usize) {
        self.0.position = offset.min(self.0.bytes.len());
    }

    /// Returns the bytes that have not been parsed yet.
    #[inline]
    pub fn remaining(&self) -> &'a [u8] {
        &self.0.bytes[self.0.position..]
    }

    /// Consumes these bytes if they are next, and returns whether they were.
    #[inline]
    pub fn skip(&mut self, expected: &[u8]) -> bool {
        let is_next = self.remaining().starts_with(expected);

        if is_next {
            self.0.position += expected.len();
        }
        is_next
    }

    /// Returns the next byte, which may be whitespace.
    #[inline]
    pub fn peek(&self) -> Option<u8> {
        self.0.peek()
    }

    /// Consumes this punctuation character.
    #[inline]
    pub fn token(&mut self, expected: u8) -> Option<()> {
        (self.0.next_token()? == expected).then_some(())
    }

    /// Consumes this field name and its colon, if they are written without escapes and whitespace.
    #[inline]
    pub fn name(&mut self, expected: &str) -> Option<()> {
        let text = self.0.bytes[self.0.position..].strip_prefix(b"\"")?;
        let (name, rest) = text.split_at(plain_prefix_len(text, NO_EXTRA_STOPS));
        let rest = rest.strip_prefix(b"\":")?;
        self.0.position = self.0.bytes.len() - rest.len();

        (name == expected.as_bytes() && name.len() <= MAX_NAME_BYTES).then_some(())
    }

    /// Parses a string.
    #[inline]
    pub fn string(&mut self) -> Option<ByteString> {
        self.token(b'"')?;

        self.0.string(MAX_STRING_BYTES).ok()
    }

    /// Parses an integer that fits in 64 bits.
    #[inline]
    pub fn integer(&mut self) -> Option<i64> {
        self.0.next_token().filter(|byte| matches!(byte, b'-' | b'0'..=b'9'))?;

        match self.0.number(NOT_AT_ROOT) {
            Ok(Json::Integer(number)) => Some(number),
            _ => None,
        }
    }

    /// Parses any value that is nested in `depth` arrays and objects.
    pub fn value(&mut self, depth: usize) -> Option<Json> {
        self.0.base_depth = depth;

        self.0.parse_complete_value().ok()
    }
}
