//! Decodes text in the supported encodings, and detects from the first bytes of a file whether it is text and has a byte
//! order mark. This module does no I/O.

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};
use memchr::{memchr2, memrchr2};

use super::code_pages::{CODE_PAGES, CodePage};
use super::invalid_bytes::{InvalidBytes, ends_within_character};

/// A character encoding, which determines how bytes are decoded and where lines end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Charset {
    /// UTF-8, which is the default.
    #[default]
    Utf8,
    /// UTF-16 in either byte order.
    Utf16 { big_endian: bool },
    /// An ASCII-compatible legacy encoding, with one or more bytes per non-ASCII character.
    CodePage(&'static CodePage),
}

/// The result of inspecting the first bytes of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DetectedContent {
    /// More bytes are needed to decide.
    Unknown,
    /// The file is text in `charset`, starting after the first `skip` bytes.
    Text { skip: usize, charset: Charset },
    /// The file is not text. The message names the format and suggests a remedy.
    NotText(&'static str),
}

/// Byte order marks, which take precedence over the `file.charset` setting.
const BYTE_ORDER_MARKS: &[(&[u8], Charset)] = &[
    (b"\xef\xbb\xbf", Charset::Utf8),
    (b"\xff\xfe", Charset::Utf16 { big_endian: false }),
    (b"\xfe\xff", Charset::Utf16 { big_endian: true }),
];

/// Magic numbers of formats that would produce garbage records, each with its error message.
const NON_TEXT_FORMATS: &[(&[u8], &str)] = &[
    (b"\x1f\x8b", "it is a gzip file; decompress it with gunzip first"),
    (b"\x28\xb5\x2f\xfd", "it is a Zstandard file; decompress it with unzstd first"),
    (b"\xfd7zXZ\0", "it is an xz file; decompress it with unxz first"),
    (b"BZh91AY&SY", "it is a bzip2 file; decompress it with bunzip2 first"),
    (b"PK\x03\x04", "it is a zip file (or .xlsx); extract its contents, or save the spreadsheet as CSV"),
    (b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1", "it is an Excel or Word file; save it as CSV or plain text"),
    (b"PAR1\x15", "it is a Parquet file, not text; export it as CSV or JSON"),
    (b"Obj\x01", "it is an Avro file, not text; export it as CSV or JSON"),
    (b"7z\xbc\xaf\x27\x1c", "it is a 7z archive; extract its contents first"),
    (b"\x04\x22\x4d\x18", "it is an LZ4 file; decompress it with unlz4 first"),
    (b"{\\rtf", "it is an RTF document (TextEdit's default format); save it as plain text"),
    (b"%PDF-", "it is a PDF document; export its text first"),
    (b"SQLite format 3\0", "it is a SQLite database; export its tables as CSV"),
    (b"\xff\xfe\0\0", "it is UTF-32 text; save it as UTF-8"),
];

const ZERO_BYTES_MESSAGE: &str = "it starts with zero bytes, so it is binary, or UTF-16 or UTF-32 without a byte order \
                                  mark; save it as UTF-8, or set file.charset to UTF-16LE or UTF-16BE";

/// Inspects the first bytes of a file. The encoding is `expected` unless there is a byte order mark.
pub fn detect_content(bytes: &[u8], expected: Charset) -> DetectedContent {
    if let Some(&(_, message)) = NON_TEXT_FORMATS.iter().find(|(magic, _)| bytes.starts_with(magic)) {
        return DetectedContent::NotText(message);
    }
    let mut signatures =
        NON_TEXT_FORMATS.iter().map(|&(magic, _)| magic).chain(BYTE_ORDER_MARKS.iter().map(|&(mark, _)| mark));
    if signatures.any(|magic| bytes.len() < magic.len() && magic.starts_with(bytes)) {
        return DetectedContent::Unknown;
    }
    match BYTE_ORDER_MARKS.iter().find(|(mark, _)| bytes.starts_with(mark)) {
        Some(&(mark, charset)) => DetectedContent::Text { skip: mark.len(), charset },
        None if matches!(expected, Charset::Utf16 { .. }) => DetectedContent::Text { skip: 0, charset: expected },
        None => {
            // If a file is truncated while its writer is not in append mode, the next write leaves a hole of NUL bytes
            // before the line. NULs after the text are preallocated space.
            let skip = bytes.iter().take_while(|byte| **byte == 0).count();
            let text_end = bytes.iter().rposition(|byte| *byte != 0).map_or(skip, |last| last + 1);

            match bytes[skip..text_end].iter().take(3).any(|byte| *byte == 0) {
                true => DetectedContent::NotText(ZERO_BYTES_MESSAGE),
                false => DetectedContent::Text { skip, charset: expected },
            }
        }
    }
}

impl Charset {
    /// Returns the encoding with the given Java name.
    pub fn by_name(name: &str) -> Option<Charset> {
        match normalize_name(name).as_str() {
            "utf8" => Some(Charset::Utf8),
            "utf16" | "utf16be" => Some(Charset::Utf16 { big_endian: true }),
            "utf16le" => Some(Charset::Utf16 { big_endian: false }),
            name => CODE_PAGES
                .iter()
                .find(|(names, _)| names.iter().any(|known| normalize_name(known) == name))
                .map(|(_, page)| Charset::CodePage(page)),
        }
    }

    /// Returns the primary names of all encodings, separated by commas.
    pub fn names() -> String {
        let pages = CODE_PAGES.iter().filter_map(|(names, _)| names.first().copied());
        ["UTF-8", "UTF-16", "UTF-16LE"].into_iter().chain(pages).collect::<Vec<_>>().join(", ")
    }

    /// Returns how many bytes can be searched for line terminators. A trailing `\r` is excluded because it may be the
    /// first half of `\r\n`.
    pub fn searchable_len(self, bytes: &[u8]) -> usize {
        match self {
            Charset::Utf16 { .. } => {
                let even_len = bytes.len() & !1;
                let last = bytes[..even_len].as_chunks::<2>().0.last();
                even_len - if last.is_some_and(|unit| self.code_unit(unit) == u16::from(b'\r')) { 2 } else { 0 }
            }
            _ => bytes.len() - usize::from(bytes.last() == Some(&b'\r')),
        }
    }

    /// Returns the position after the last line terminator.
    pub fn end_of_last_line(self, bytes: &[u8]) -> Option<usize> {
        match self {
            Charset::Utf16 { .. } => {
                let last = bytes.as_chunks::<2>().0.iter().rposition(|unit| self.is_line_end(unit))?;
                Some(2 * last + 2)
            }
            _ => memrchr2(b'\n', b'\r', bytes).map(|last| last + 1),
        }
    }

    /// Returns two lengths of the first line: without its terminator, and with it.
    pub fn first_line(self, bytes: &[u8]) -> Option<(usize, usize)> {
        match self {
            Charset::Utf16 { .. } => {
                let length = 2 * bytes.as_chunks::<2>().0.iter().position(|unit| self.is_line_end(unit))?;
                let mut units = bytes[length..].as_chunks::<2>().0.iter().map(|unit| self.code_unit(unit));
                let crlf = units.next() == Some(u16::from(b'\r')) && units.next() == Some(u16::from(b'\n'));
                Some((length, length + if crlf { 4 } else { 2 }))
            }
            _ => {
                let length = memchr2(b'\n', b'\r', bytes)?;
                let crlf = bytes[length..].starts_with(b"\r\n");
                Some((length, length + if crlf { 2 } else { 1 }))
            }
        }
    }

    /// Returns the text without a byte order mark, and whether all bytes were valid.
    pub fn decode(self, bytes: &[u8], invalid: InvalidBytes) -> (String, bool) {
        match self {
            Charset::CodePage(page) => page.decode(bytes, invalid),
            _ => invalid.decode(self.encoding().unwrap_or(UTF_8), bytes),
        }
    }

    /// Returns whether the bytes are valid except that their last character is incomplete.
    pub fn ends_within_character(self, bytes: &[u8]) -> bool {
        self.encoding().is_some_and(|encoding| ends_within_character(encoding, bytes))
    }

    /// Returns `None` for an encoding that browsers do not have. Each of its bytes is a valid character.
    pub fn encoding(self) -> Option<&'static Encoding> {
        match self {
            Charset::Utf8 => Some(UTF_8),
            Charset::Utf16 { big_endian } => Some(if big_endian { UTF_16BE } else { UTF_16LE }),
            Charset::CodePage(page) => page.encoding(),
        }
    }

    fn is_line_end(self, unit: &[u8]) -> bool {
        matches!(self.code_unit(unit), 0x0a | 0x0d)
    }

    /// Reads a UTF-16 code unit from two bytes.
    fn code_unit(self, bytes: &[u8]) -> u16 {
        match self {
            Charset::Utf16 { big_endian: true } => u16::from_be_bytes([bytes[0], bytes[1]]),
            _ => u16::from_le_bytes([bytes[0], bytes[1]]),
        }
    }
}

/// Normalizes an encoding name. Java accepts spellings such as `ISO-8859-2`, `ISO_8859-2` and `iso8859_2`.
fn normalize_name(name: &str) -> String {
    name.to_ascii_lowercase().replace(['-', '_'], "")
}

#[cfg(test)]
mod tests {
    use super::*;

    const UTF16_LE: Charset = Charset::Utf16 { big_endian: false };
    const UTF16_BE: Charset = Charset::Utf16 { big_endian: true };

    #[test]
    fn detects_content_from_first_bytes() {
        let text = |skip, charset| DetectedContent::Text { skip, charset };
        for (bytes, expected) in [
            (&b"one\n"[..], text(0, Charset::Utf8)),
            (b"\xef\xbb\xbfone\n", text(3, Charset::Utf8)),
            (b"\xef\xbb", DetectedContent::Unknown),
            (b"\xef\xbbx", text(0, Charset::Utf8)),
            (b"", DetectedContent::Unknown),
            (b"P", DetectedContent::Unknown),
            (b"P\n", text(0, Charset::Utf8)),
            (b"PAR1,OBJ\n", text(0, Charset::Utf8)),
            (b"\xff\xfe", DetectedContent::Unknown),
            (b"\xff\xfeo\0", text(2, UTF16_LE)),
            (b"\xfe\xff\0o", text(2, UTF16_BE)),
            (b"\0\0\0one\n", text(3, Charset::Utf8)),
            (b"\0\0\0\0\0", text(5, Charset::Utf8)),
            (b"\0one\n", text(1, Charset::Utf8)),
            (b"\0\0\0o\0\0\0\0", text(3, Charset::Utf8)),
            (b"{", DetectedContent::Unknown),
            (b"{\"a\":1}\n", text(0, Charset::Utf8)),
        ] {
            assert_eq!(detect_content(bytes, Charset::Utf8), expected, "{bytes:?}");
        }
        assert_eq!(detect_content(b"\0o\0n", UTF16_BE), text(0, UTF16_BE));
        for (bytes, word) in [
            (&b"\x1f\x8b\x08\0"[..], "gzip"),
            (b"\x28\xb5\x2f\xfd\0", "Zstandard"),
            (b"PK\x03\x04\0", "as CSV"),
            (b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1\0", "Excel"),
            (b"PAR1\x15\x04", "Parquet"),
            (b"Obj\x01\x04", "Avro"),
            (b"\xff\xfe\0\0o\0\0\0", "UTF-32"),
            (b"o\0\0\0\xfc\0\0\0", "UTF-32"),
            (b"\0\0\0o\0\0\0n\0", "UTF-32"),
            (b"o\0n\0e\0", "set file.charset"),
            (b"\0o\0\n", "set file.charset"),
            (b"\0\0\xfe\xff\0\0\0o", "UTF-32"),
            (b"{\\rtf1\\ansi\n", "plain text"),
            (b"%PDF-1.7\n", "PDF"),
        ] {
            let detected = detect_content(bytes, Charset::Utf8);
            assert!(matches!(detected, DetectedContent::NotText(message) if message.contains(word)), "{word}");
        }
    }

    #[test]
    fn encodings_are_found_by_common_names() {
        for (name, bytes, text) in [
            ("UTF-8", &b"gr\xc3\xbcn \xff"[..], "grün \u{fffd}"),
            ("windows-1252", b"gr\xfcn \x80 \x81", "grün € \u{fffd}"),
            ("Cp1251", b"\xcf", "П"),
            ("ISO-8859-1", b"\xfc\x80", "ü\u{80}"),
            ("cp850", b"\x81", "ü"),
            ("windows-874", b"\xa1 \xdb", "ก \u{fffd}"),
            ("iso8859_2", b"\xb1", "ą"),
            ("KOI8-R", b"\xf0", "П"),
            ("macintosh", b"\x9f", "ü"),
            ("MS932", b"\x87@ \xa0", "① \u{fffd}"),
            ("x-windows-949", b"\x8cc", "똠"),
            ("x-mswin-936", b"\x80", "€"),
            ("Big5_HKSCS", b"\xad\xbb", "香"),
            ("eucJP", b"\xc9\xbd", "表"),
            ("UTF-16LE", b"\xfc\0\x3d\xd8\x00\xde\x00\xd8", "ü😀\u{fffd}"),
            ("UTF-16", b"\0\xfc", "ü"),
        ] {
            let decoded = Charset::by_name(name).unwrap().decode(bytes, InvalidBytes::Replace);
            assert_eq!(decoded, (text.to_owned(), !text.contains('\u{fffd}')), "{name}");
        }
        assert_eq!(Charset::by_name("EBCDIC"), None);
        assert_eq!(Charset::by_name("ISO-2022-JP"), None, "stateful encodings are not supported");
        assert!(Charset::names().split(", ").all(|name| Charset::by_name(name).is_some()));
    }

    #[test]
    fn invalid_bytes_are_escaped() {
        for (name, bytes, text, is_cut) in [
            ("UTF-8", &b"caf\xe9 \xe2\x82\xac \xe2\x82"[..], r"caf\xE9 € \xE2\x82", false),
            ("UTF-8", b"\xef\xbb\xbf\xe2\x82", r"\xE2\x82", true),
            ("UTF-8", b"\xef\xbbx\x80", r"\xEF\xBBx\x80", false),
            ("UTF-16LE", b"\x3d\xd8a\0", r"\x3D\xD8a", false),
            ("UTF-16LE", b"a\0\x3d\xd8", r"a\x3D\xD8", true),
            ("Shift_JIS", b"a\x95", r"a\x95", true),
            ("windows-1252", b"\x80\x81", r"€\x81", false),
        ] {
            let charset = Charset::by_name(name).unwrap();

            assert_eq!(charset.decode(bytes, InvalidBytes::Escape), (text.to_owned(), false), "{name}");
            assert_eq!(charset.ends_within_character(bytes), is_cut, "{name} {text}");
        }
    }
}
