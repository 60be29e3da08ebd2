//! Keeps text from records from changing the structure of a path.
//!
//! A byte is escaped as `%` and two hexadecimal digits, as in Hive. `%` itself is always escaped, so different inputs
//! never give the same result.

use std::fmt::Write;

/// The name of the directory that holds the commit logs by default.
pub const LOG_DIRECTORY: &str = "_connect";
/// The longest name of a file or directory that file systems accept.
pub const MAX_SEGMENT_BYTES: usize = 255;
/// The longest group. Object stores limit a path to 1,024 bytes, including the store's prefix and the file name.
const MAX_GROUP_BYTES: usize = 700;
/// Stands for an empty text where a name is needed. It is not the result of escaping any text.
const EMPTY: &str = "%empty";

/// Which characters are escaped, and how null is written.
#[derive(Debug, Clone, Copy)]
pub struct Escaping {
    /// One bit for each ASCII character.
    characters: u128,
    null: &'static str,
}

impl Escaping {
    /// Escapes as little as possible, so that ordinary values have the same paths as with the Java connectors.
    pub const JAVA: Escaping = Escaping { characters: u32::MAX as u128, null: "null" }.and("%/\\\x7f");
    /// Follows Hive, whose convention query engines understand.
    pub const HIVE: Escaping = Escaping { null: "__HIVE_DEFAULT_PARTITION__", ..Escaping::JAVA }.and("\"#'*:=?[]^{");

    /// Also escapes the given ASCII characters.
    pub const fn and(mut self, characters: &str) -> Self {
        let mut index = 0;
        while index < characters.len() {
            self.characters |= 1 << characters.as_bytes()[index];
            index += 1;
        }
        self
    }

    pub fn push_null(&self, out: &mut String) {
        out.push_str(self.null);
    }

    /// Appends a string that may be a whole segment of a path, and therefore must not be empty.
    pub fn push_name(&self, text: &str, out: &mut String) {
        if text.is_empty() { out.push_str(EMPTY) } else { self.push(text, out) }
    }

    /// Like [`Escaping::push_name`], for bytes that need not be UTF-8.
    pub fn push_bytes(&self, bytes: &[u8], out: &mut String) {
        if let Ok(text) = str::from_utf8(bytes) {
            return self.push_name(text, out);
        }
        for chunk in bytes.utf8_chunks() {
            self.push(chunk.valid(), out);
            push_escaped(chunk.invalid(), out);
        }
    }

    pub fn push(&self, text: &str, out: &mut String) {
        let is_reserved = matches!(text, "." | ".." | LOG_DIRECTORY) || text == self.null;
        let (escaped, text) = text.split_at(usize::from(is_reserved));
        push_escaped(escaped.as_bytes(), out);
        let mut start = 0;
        let is_special = |c: char| if c.is_ascii() { self.characters >> u32::from(c) & 1 == 1 } else { c.is_control() };
        for (index, special) in text.match_indices(is_special) {
            out.push_str(&text[start..index]);
            push_escaped(special.as_bytes(), out);
            start = index + special.len();
        }
        out.push_str(&text[start..]);
    }
}

fn push_escaped(bytes: &[u8], out: &mut String) {
    for byte in bytes {
        let _ = write!(out, "%{byte:02X}");
    }
}

/// Checks that stores accept a group whose last segment will grow by up to `reserved` bytes.
pub fn check_length(group: &str, reserved: usize) -> Result<(), String> {
    if group.len() + reserved <= MAX_SEGMENT_BYTES {
        return Ok(());
    }
    let mut lengths = group.rsplit('/').map(str::len);
    let last = lengths.next().unwrap_or(0) + reserved;
    if group.len() <= MAX_GROUP_BYTES && lengths.fold(last, usize::max) <= MAX_SEGMENT_BYTES {
        return Ok(());
    }
    Err(format!(
        "the record's path is too long: the limits are {MAX_SEGMENT_BYTES} bytes for each name and {MAX_GROUP_BYTES} \
         bytes in total. Shorten the topic, key or partition field with a transformation, or partition by another field"
    ))
}

/// Returns a configured path without leading, trailing and repeated slashes. Fails if it could leave the store's root.
pub fn normalize(path: &str) -> Result<String, String> {
    let segments: Vec<&str> = path.split('/').filter(|segment| !matches!(*segment, "" | ".")).collect();
    if segments.contains(&"..") {
        return Err("a path must not contain the directory \"..\"".to_owned());
    }
    if path.contains(char::is_control) {
        return Err("a path must not contain control characters".to_owned());
    }
    Ok(segments.join("/"))
}
