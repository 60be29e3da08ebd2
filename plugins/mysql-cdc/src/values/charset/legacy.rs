//! Decodes a character set that is not Unicode.
//!
//! Some WHATWG encodings have vendor characters that the server stores but converts to `?`, such as ① in `sjis`. These
//! are kept.

use std::borrow::Cow;
use std::fmt;

use encoding_rs::Encoding;

/// How bytes form characters.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scheme {
    SevenBit,
    Single,
    Double,
    ShiftJis,
    EucJp,
    Gb18030,
}

/// Runs of consecutive codes, in ascending order. Each has its first code and its characters. U+FFFD is unassigned.
type Exceptions = &'static [(u32, &'static str)];

#[derive(PartialEq, Eq)]
pub(crate) struct CodePage {
    pub(super) name: &'static str,
    scheme: Scheme,
    base: &'static Encoding,
    exceptions: Exceptions,
}

impl CodePage {
    pub(super) const fn new(
        name: &'static str,
        scheme: Scheme,
        base: &'static Encoding,
        exceptions: Exceptions,
    ) -> Self {
        CodePage { name, scheme, base, exceptions }
    }

    pub(super) fn max_bytes(&self) -> u32 {
        match self.scheme {
            Scheme::SevenBit | Scheme::Single => 1,
            Scheme::Double | Scheme::ShiftJis => 2,
            Scheme::EucJp => 3,
            Scheme::Gb18030 => 4,
        }
    }

    pub(super) fn extends_ascii(&self) -> bool {
        self.exceptions.first().is_none_or(|(code, _)| *code >= 0x80)
    }

    pub(super) fn decode<'a>(&self, mut bytes: &'a [u8]) -> (Cow<'a, str>, bool) {
        let mut text = Cow::Borrowed("");
        let mut is_lossy = false;

        while !bytes.is_empty() {
            let (regular, exception, rest) = self.split_at_exception(bytes);
            bytes = rest;

            let (decoded, has_errors) = self.base.decode_without_bom_handling(regular);
            is_lossy |= has_errors || exception == Some(char::REPLACEMENT_CHARACTER);
            text += decoded;
            if let Some(character) = exception {
                text.to_mut().push(character);
            }
        }

        (text, is_lossy)
    }

    fn split_at_exception<'a>(&self, bytes: &'a [u8]) -> (&'a [u8], Option<char>, &'a [u8]) {
        let mut rest = bytes;
        while let Some((code, after)) = rest.split_at_checked(self.first_width(rest)) {
            if let Some(character) = self.exception(code) {
                return (&bytes[..bytes.len() - rest.len()], Some(character), after);
            }
            rest = after;
        }

        (bytes, None, &[])
    }

    fn first_width(&self, bytes: &[u8]) -> usize {
        match (self.scheme, bytes) {
            (Scheme::SevenBit | Scheme::Single, _) | (_, [..=0x80, ..]) | (Scheme::ShiftJis, [0xA0..=0xDF, ..]) => 1,
            (Scheme::EucJp, [0x8F, ..]) => 3,
            (Scheme::Gb18030, [_, b'0'..=b'9', ..]) => 4,
            _ => 2,
        }
    }

    fn exception(&self, code: &[u8]) -> Option<char> {
        // The last ten rows of both EUC-JP planes map to the private use area.
        let private = |row: u8, cell: u8| char::from_u32(0xE000 + 94 * u32::from(row) + u32::from(cell - 0xA1));

        match (self.scheme, code) {
            (Scheme::SevenBit, [0x80..=0xFF]) => Some(char::REPLACEMENT_CHARACTER),
            (Scheme::EucJp, &[row @ 0xF5..=0xFE, cell @ 0xA1..=0xFE]) => private(row - 0xF5, cell),
            (Scheme::EucJp, &[_, row @ 0xF5..=0xFE, cell @ 0xA1..=0xFE]) => private(row - 0xF5 + 10, cell),
            _ => {
                let code = code.iter().fold(0, |code, byte| code << 8 | u32::from(*byte));
                let (first, characters) = self.exceptions.iter().rfind(|(first, _)| *first <= code)?;
                characters.chars().nth((code - first) as usize)
            }
        }
    }
}

impl fmt::Debug for CodePage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}
