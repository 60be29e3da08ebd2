//! Decodes the server's character sets.

mod code_pages;
mod legacy;

use std::borrow::Cow;
use std::collections::HashMap;

use encoding_rs::{UTF_8, UTF_16BE, UTF_16LE};

use code_pages::CODE_PAGES;
use legacy::CodePage;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Charset {
    Utf8Mb3,
    Utf8Mb4,
    Ucs2,
    Utf16,
    Utf16Le,
    Utf32,
    Legacy(&'static CodePage),
}

impl Charset {
    /// Returns `None` for `binary` and for unknown names.
    pub fn from_name(name: &str) -> Option<Charset> {
        use Charset::*;

        let name = if name == "utf8" { "utf8mb3" } else { name };
        let unicode = [Utf8Mb4, Utf8Mb3, Ucs2, Utf16, Utf16Le, Utf32];
        unicode.into_iter().chain(CODE_PAGES.iter().map(Legacy)).find(|charset| charset.name() == name)
    }

    pub fn name(self) -> &'static str {
        match self {
            Charset::Utf8Mb3 => "utf8mb3",
            Charset::Utf8Mb4 => "utf8mb4",
            Charset::Ucs2 => "ucs2",
            Charset::Utf16 => "utf16",
            Charset::Utf16Le => "utf16le",
            Charset::Utf32 => "utf32",
            Charset::Legacy(page) => page.name,
        }
    }

    /// Returns the size of the longest character.
    pub fn max_bytes(self) -> u32 {
        match self {
            Charset::Ucs2 => 2,
            Charset::Utf8Mb3 => 3,
            Charset::Utf8Mb4 | Charset::Utf16 | Charset::Utf16Le | Charset::Utf32 => 4,
            Charset::Legacy(page) => page.max_bytes(),
        }
    }

    /// Returns whether `bytes` have the same meaning in UTF-8.
    #[inline]
    pub fn matches_utf8(self, bytes: &[u8]) -> bool {
        match self {
            Charset::Utf8Mb3 | Charset::Utf8Mb4 => true,
            Charset::Legacy(page) => page.extends_ascii() && bytes.is_ascii(),
            _ => false,
        }
    }

    /// Returns the string, and whether U+FFFD has replaced any bytes that are not Unicode characters.
    pub fn decode(self, bytes: &[u8]) -> (Cow<'_, str>, bool) {
        match self {
            Charset::Utf8Mb3 | Charset::Utf8Mb4 => UTF_8.decode_without_bom_handling(bytes),
            Charset::Ucs2 | Charset::Utf16 => UTF_16BE.decode_without_bom_handling(bytes),
            Charset::Utf16Le => UTF_16LE.decode_without_bom_handling(bytes),
            Charset::Utf32 => decode_utf32(bytes),
            Charset::Legacy(page) => page.decode(bytes),
        }
    }
}

fn decode_utf32(bytes: &[u8]) -> (Cow<'_, str>, bool) {
    let mut text = String::with_capacity(bytes.len() / 4);
    let mut is_lossy = false;

    for unit in bytes.chunks(4) {
        let character = unit.try_into().ok().map(u32::from_be_bytes).and_then(char::from_u32);
        is_lossy |= character.is_none();
        text.push(character.unwrap_or(char::REPLACEMENT_CHARACTER));
    }

    (text.into(), is_lossy)
}

/// Maps a server's collation IDs to the names of their character sets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Collations(HashMap<u32, String>);

impl Collations {
    pub fn charset_name(&self, id: u32) -> Option<&str> {
        self.0.get(&id).map(String::as_str)
    }

    pub fn get(&self, id: u32) -> Option<Charset> {
        self.charset_name(id).and_then(Charset::from_name)
    }
}

impl FromIterator<(u32, String)> for Collations {
    fn from_iter<I: IntoIterator<Item = (u32, String)>>(collations: I) -> Collations {
        Collations(collations.into_iter().collect())
    }
}
