//! Turns bytes into text. A byte order mark selects UTF-8 or UTF-16, and text without one is UTF-8.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8};

/// The reason why bytes are not text. Messages are worded to follow a subject such as "the file".
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error(
        "has zero bytes, so it is binary, compressed as with gzip, or UTF-16 without a byte order mark; save it as \
         plain text in UTF-8"
    )]
    ZeroBytes,
    /// The position of the first invalid byte counts from 1, and its column is in bytes.
    #[error("is not valid UTF-8 at line {line} column {column}; save it as UTF-8")]
    InvalidUtf8 { line: usize, column: usize },
    #[error("is malformed or truncated UTF-16; save it as UTF-8")]
    InvalidUtf16,
    #[error("is UTF-16, which cannot be read line by line; save it as UTF-8")]
    Utf16Line,
}

/// Decodes a whole file. Its mark is removed, and so are those at the starts of lines, which concatenated files have.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, DecodeError> {
    let (text, encoding, has_errors) = UTF_8.decode(bytes);

    match (text.contains('\0'), has_errors) {
        (true, _) => Err(DecodeError::ZeroBytes),
        (_, true) if encoding == UTF_8 => Err(invalid_utf8(bytes)),
        (_, true) => Err(DecodeError::InvalidUtf16),
        _ if text.contains("\n\u{feff}") => Ok(text.replace("\n\u{feff}", "\n").into()),
        _ => Ok(text),
    }
}

/// Like [`decode`], for input that has been split at the byte `\n`.
pub fn decode_line(line: &[u8]) -> Result<Cow<'_, str>, DecodeError> {
    match Encoding::for_bom(line) {
        Some((encoding, _)) if encoding != UTF_8 => Err(DecodeError::Utf16Line),
        _ => decode(line),
    }
}

/// Replaces invalid bytes with U+FFFD. This is for text of which only the ASCII part matters, such as PEM with comments.
pub fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    UTF_8.decode(bytes).0
}

fn invalid_utf8(bytes: &[u8]) -> DecodeError {
    let valid = &bytes[..Encoding::utf8_valid_up_to(bytes)];

    let line = valid.iter().filter(|&&byte| byte == b'\n').count() + 1;
    let column = valid.iter().rev().take_while(|&&byte| byte != b'\n').count() + 1;
    DecodeError::InvalidUtf8 { line, column }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, convert: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(convert).collect()
    }

    #[test]
    fn byte_order_mark_selects_the_encoding_and_is_removed() {
        const TEXT: &str = "k\u{fc}che\n\u{1f980}\n";
        let marked = format!("\u{feff}{TEXT}");
        let concatenated = "\u{feff}k\u{fc}che\n\u{feff}\u{1f980}\n";

        for bytes in [
            TEXT.as_bytes(),
            marked.as_bytes(),
            concatenated.as_bytes(),
            &utf16(&marked, u16::to_le_bytes),
            &utf16(&marked, u16::to_be_bytes),
        ] {
            assert_eq!(decode(bytes).as_deref(), Ok(TEXT), "{bytes:x?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn error_names_the_cause() {
        for (bytes, expected) in [
            (&b"\x1f\x8b\x08\0\0"[..], DecodeError::ZeroBytes),
            (b"a\0b\0", DecodeError::ZeroBytes),
            (b"\xff\xfe\0\0a\0\0\0", DecodeError::ZeroBytes),
            (b"\xff\xfea\0b", DecodeError::InvalidUtf16),
            (b"\xff\xfe\0\xd8", DecodeError::InvalidUtf16),
            (b"a\nbc\xff", DecodeError::InvalidUtf8 { line: 2, column: 3 }),
        ] {
            assert_eq!(decode(bytes), Err(expected), "{bytes:x?}");
        }

        assert_eq!(decode_line(b"\xff\xfea\0"), Err(DecodeError::Utf16Line));
    }
}
