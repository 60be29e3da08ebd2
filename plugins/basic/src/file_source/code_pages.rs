//! Decodes ASCII-compatible legacy encodings (code pages). In all of them, no byte of a non-ASCII character can be
//! mistaken for a line terminator.

use encoding_rs::{
    BIG5_INIT, EUC_JP_INIT, EUC_KR_INIT, Encoding, GB18030_INIT, GBK_INIT, IBM866_INIT, ISO_8859_2_INIT,
    ISO_8859_3_INIT, ISO_8859_4_INIT, ISO_8859_5_INIT, ISO_8859_6_INIT, ISO_8859_7_INIT, ISO_8859_8_INIT,
    ISO_8859_13_INIT, ISO_8859_15_INIT, ISO_8859_16_INIT, KOI8_R_INIT, KOI8_U_INIT, MACINTOSH_INIT, SHIFT_JIS_INIT,
    WINDOWS_874_INIT, WINDOWS_1250_INIT, WINDOWS_1251_INIT, WINDOWS_1252_INIT, WINDOWS_1253_INIT, WINDOWS_1254_INIT,
    WINDOWS_1255_INIT, WINDOWS_1256_INIT, WINDOWS_1257_INIT, WINDOWS_1258_INIT,
};

use super::invalid_bytes::InvalidBytes;
use CodePage::{Latin1, Table, Web, Windows};

/// How a legacy encoding is decoded.
#[derive(Debug, PartialEq, Eq)]
pub enum CodePage {
    /// Decoded as in web browsers.
    Web(&'static Encoding),
    /// Decoded as in web browsers, except that bytes undefined on Windows are invalid.
    Windows(&'static Encoding),
    /// Each byte is its own code point. Browsers would decode this encoding as windows-1252.
    Latin1,
    /// A table for bytes 0x80 and above, for encodings that browsers do not support.
    Table(&'static [u16; 128]),
}

/// The supported code pages with their Java names. The first name is the one shown to users.
pub static CODE_PAGES: &[(&[&str], CodePage)] = &[
    (&["windows-1250", "Cp1250"], Windows(&WINDOWS_1250_INIT)),
    (&["windows-1251", "Cp1251"], Windows(&WINDOWS_1251_INIT)),
    (&["windows-1252", "Cp1252"], Windows(&WINDOWS_1252_INIT)),
    (&["windows-1253", "Cp1253"], Windows(&WINDOWS_1253_INIT)),
    (&["windows-1254", "Cp1254", "ISO-8859-9", "latin5"], Windows(&WINDOWS_1254_INIT)),
    (&["windows-1255", "Cp1255"], Windows(&WINDOWS_1255_INIT)),
    (&["windows-1256", "Cp1256"], Windows(&WINDOWS_1256_INIT)),
    (&["windows-1257", "Cp1257"], Windows(&WINDOWS_1257_INIT)),
    (&["windows-1258", "Cp1258"], Windows(&WINDOWS_1258_INIT)),
    (&["windows-874", "x-windows-874", "MS874", "Cp874", "TIS-620"], Windows(&WINDOWS_874_INIT)),
    (&["ISO-8859-1", "latin1"], Latin1),
    (&["ISO-8859-2", "latin2"], Web(&ISO_8859_2_INIT)),
    (&["ISO-8859-3", "latin3"], Web(&ISO_8859_3_INIT)),
    (&["ISO-8859-4", "latin4"], Web(&ISO_8859_4_INIT)),
    (&["ISO-8859-5"], Web(&ISO_8859_5_INIT)),
    (&["ISO-8859-6"], Web(&ISO_8859_6_INIT)),
    (&["ISO-8859-7"], Web(&ISO_8859_7_INIT)),
    (&["ISO-8859-8"], Web(&ISO_8859_8_INIT)),
    (&["ISO-8859-13"], Web(&ISO_8859_13_INIT)),
    (&["ISO-8859-15", "latin9"], Web(&ISO_8859_15_INIT)),
    (&["ISO-8859-16", "latin10"], Web(&ISO_8859_16_INIT)),
    (&["KOI8-R", "KOI8"], Web(&KOI8_R_INIT)),
    (&["KOI8-U"], Web(&KOI8_U_INIT)),
    (&["macintosh", "MacRoman", "x-MacRoman"], Web(&MACINTOSH_INIT)),
    (&["IBM437", "Cp437"], Table(&IBM437)),
    (&["IBM850", "Cp850"], Table(&IBM850)),
    (&["IBM866", "Cp866"], Web(&IBM866_INIT)),
    (&["Shift_JIS", "SJIS", "x-sjis", "windows-31j", "windows-932", "MS932"], Windows(&SHIFT_JIS_INIT)),
    (&["EUC-JP", "x-EUC-JP"], Web(&EUC_JP_INIT)),
    (&["GB18030"], Web(&GB18030_INIT)),
    (&["GBK", "windows-936", "Cp936", "x-mswin-936", "MS936", "GB2312", "EUC-CN", "x-EUC-CN"], Web(&GBK_INIT)),
    (&["Big5", "x-windows-950", "windows-950", "MS950", "Big5-HKSCS", "big5hk"], Web(&BIG5_INIT)),
    (&["EUC-KR", "KS_C_5601-1987", "KSC5601", "x-windows-949", "windows-949", "MS949"], Web(&EUC_KR_INIT)),
];

static IBM437: [u16; 128] = [
    0x00c7, 0x00fc, 0x00e9, 0x00e2, 0x00e4, 0x00e0, 0x00e5, 0x00e7, 0x00ea, 0x00eb, 0x00e8, 0x00ef, 0x00ee, 0x00ec,
    0x00c4, 0x00c5, 0x00c9, 0x00e6, 0x00c6, 0x00f4, 0x00f6, 0x00f2, 0x00fb, 0x00f9, 0x00ff, 0x00d6, 0x00dc, 0x00a2,
    0x00a3, 0x00a5, 0x20a7, 0x0192, 0x00e1, 0x00ed, 0x00f3, 0x00fa, 0x00f1, 0x00d1, 0x00aa, 0x00ba, 0x00bf, 0x2310,
    0x00ac, 0x00bd, 0x00bc, 0x00a1, 0x00ab, 0x00bb, 0x2591, 0x2592, 0x2593, 0x2502, 0x2524, 0x2561, 0x2562, 0x2556,
    0x2555, 0x2563, 0x2551, 0x2557, 0x255d, 0x255c, 0x255b, 0x2510, 0x2514, 0x2534, 0x252c, 0x251c, 0x2500, 0x253c,
    0x255e, 0x255f, 0x255a, 0x2554, 0x2569, 0x2566, 0x2560, 0x2550, 0x256c, 0x2567, 0x2568, 0x2564, 0x2565, 0x2559,
    0x2558, 0x2552, 0x2553, 0x256b, 0x256a, 0x2518, 0x250c, 0x2588, 0x2584, 0x258c, 0x2590, 0x2580, 0x03b1, 0x00df,
    0x0393, 0x03c0, 0x03a3, 0x03c3, 0x00b5, 0x03c4, 0x03a6, 0x0398, 0x03a9, 0x03b4, 0x221e, 0x03c6, 0x03b5, 0x2229,
    0x2261, 0x00b1, 0x2265, 0x2264, 0x2320, 0x2321, 0x00f7, 0x2248, 0x00b0, 0x2219, 0x00b7, 0x221a, 0x207f, 0x00b2,
    0x25a0, 0x00a0,
];

static IBM850: [u16; 128] = [
    0x00c7, 0x00fc, 0x00e9, 0x00e2, 0x00e4, 0x00e0, 0x00e5, 0x00e7, 0x00ea, 0x00eb, 0x00e8, 0x00ef, 0x00ee, 0x00ec,
    0x00c4, 0x00c5, 0x00c9, 0x00e6, 0x00c6, 0x00f4, 0x00f6, 0x00f2, 0x00fb, 0x00f9, 0x00ff, 0x00d6, 0x00dc, 0x00f8,
    0x00a3, 0x00d8, 0x00d7, 0x0192, 0x00e1, 0x00ed, 0x00f3, 0x00fa, 0x00f1, 0x00d1, 0x00aa, 0x00ba, 0x00bf, 0x00ae,
    0x00ac, 0x00bd, 0x00bc, 0x00a1, 0x00ab, 0x00bb, 0x2591, 0x2592, 0x2593, 0x2502, 0x2524, 0x00c1, 0x00c2, 0x00c0,
    0x00a9, 0x2563, 0x2551, 0x2557, 0x255d, 0x00a2, 0x00a5, 0x2510, 0x2514, 0x2534, 0x252c, 0x251c, 0x2500, 0x253c,
    0x00e3, 0x00c3, 0x255a, 0x2554, 0x2569, 0x2566, 0x2560, 0x2550, 0x256c, 0x00a4, 0x00f0, 0x00d0, 0x00ca, 0x00cb,
    0x00c8, 0x0131, 0x00cd, 0x00ce, 0x00cf, 0x2518, 0x250c, 0x2588, 0x2584, 0x00a6, 0x00cc, 0x2580, 0x00d3, 0x00df,
    0x00d4, 0x00d2, 0x00f5, 0x00d5, 0x00b5, 0x00fe, 0x00de, 0x00da, 0x00db, 0x00d9, 0x00fd, 0x00dd, 0x00af, 0x00b4,
    0x00ad, 0x00b1, 0x2017, 0x00be, 0x00b6, 0x00a7, 0x00f7, 0x00b8, 0x00b0, 0x00a8, 0x00b7, 0x00b9, 0x00b3, 0x00b2,
    0x25a0, 0x00a0,
];

impl CodePage {
    pub fn encoding(&self) -> Option<&'static Encoding> {
        match self {
            Web(encoding) | Windows(encoding) => Some(encoding),
            Latin1 | Table(_) => None,
        }
    }

    /// Returns the text, and whether all bytes were valid.
    pub fn decode(&self, bytes: &[u8], invalid: InvalidBytes) -> (String, bool) {
        match self {
            Web(encoding) => invalid.decode(encoding, bytes),
            Windows(encoding) => {
                let (decoded, mut is_valid) = invalid.decode(encoding, bytes);
                let mut text = String::with_capacity(decoded.len());

                for char in decoded.chars() {
                    match byte_unknown_to_windows(char) {
                        Some(byte) => {
                            invalid.append(&[byte], &mut text);
                            is_valid = false;
                        }
                        None => text.push(char),
                    }
                }
                (text, is_valid)
            }
            Latin1 => (encoding_rs::mem::decode_latin1(bytes).into_owned(), true),
            Table(characters) => {
                let char = |byte: &u8| match byte.checked_sub(0x80) {
                    None => char::from(*byte),
                    Some(index) => {
                        char::from_u32(characters[usize::from(index)].into()).unwrap_or(char::REPLACEMENT_CHARACTER)
                    }
                };
                (bytes.iter().map(char).collect(), true)
            }
        }
    }
}

/// Returns the byte for which browsers produce this character, if the Windows code page leaves it undefined.
fn byte_unknown_to_windows(char: char) -> Option<u8> {
    match char {
        '\u{80}'..='\u{9f}' => u8::try_from(char).ok(),
        // This is in the Hebrew code page.
        '\u{5ba}' => Some(0xca),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undefined_bytes_match_java() {
        for (name, expected) in [
            ("windows-1250", &b"\x81\x83\x88\x90\x98"[..]),
            ("windows-1251", b"\x98"),
            ("windows-1252", b"\x81\x8d\x8f\x90\x9d"),
            ("windows-1253", b"\x81\x88\x8a\x8c\x8d\x8e\x8f\x90\x98\x9a\x9c\x9d\x9e\x9f\xaa\xd2\xff"),
            ("windows-1254", b"\x81\x8d\x8e\x8f\x90\x9d\x9e"),
            (
                "windows-1255",
                b"\x81\x8a\x8c\x8d\x8e\x8f\x90\x9a\x9c\x9d\x9e\x9f\xca\xd9\xda\xdb\xdc\xdd\xde\xdf\xfb\xfc\xff",
            ),
            ("windows-1256", b""),
            ("windows-1257", b"\x81\x83\x88\x8a\x8c\x90\x98\x9a\x9c\x9f\xa1\xa5"),
            ("windows-1258", b"\x81\x8a\x8d\x8e\x8f\x90\x9a\x9d\x9e"),
            ("ISO-8859-1", b""),
            ("ISO-8859-2", b""),
            ("ISO-8859-15", b""),
            ("KOI8-R", b""),
            ("macintosh", b""),
            ("IBM437", b""),
            ("IBM850", b""),
        ] {
            let (_, page) = CODE_PAGES.iter().find(|(names, _)| names[0] == name).expect("a known name");
            let is_undefined =
                |byte: &u8| page.decode(&[*byte], InvalidBytes::Escape) == (format!("\\x{byte:02X}"), false);
            assert_eq!((0..=0xff).filter(is_undefined).collect::<Vec<u8>>(), expected, "{name}");
        }
    }

    #[test]
    fn no_character_contains_a_line_terminator() {
        // A GB18030 character can have four bytes, of which the second and fourth are ASCII digits.
        let line_ends: [&[u8]; 8] = [b"\n", b"\r", b"0\n", b"0\r", b"\xa1\n", b"\xa1\r", b"0\x81\n", b"0\x81\r"];
        for (names, page) in CODE_PAGES {
            for first in 0x80..=0xff {
                for line_end in line_ends {
                    let (text, _) = page.decode(&[&[first][..], line_end].concat(), InvalidBytes::Replace);
                    assert!(text.ends_with(['\n', '\r']), "{}: {first:#x} {line_end:?}", names[0]);
                }
            }
        }
    }
}
