//! Decodes text that may have bytes which are invalid in its encoding.

use std::fmt::Write;

use encoding_rs::{DecoderResult, Encoding};

/// What becomes of a line that has such bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum InvalidBytes {
    /// It is a bad record, whose text is escaped.
    #[default]
    Fail,
    /// Each such byte is written as in `\xE9`.
    Escape,
    /// Each invalid sequence becomes U+FFFD, as in Java.
    Replace,
}

impl InvalidBytes {
    pub const NAMES: [&str; 3] = ["fail", "escape", "replace"];

    /// Converts one of [`InvalidBytes::NAMES`].
    pub fn by_name(name: &str) -> InvalidBytes {
        match name {
            "escape" => InvalidBytes::Escape,
            "replace" => InvalidBytes::Replace,
            _ => InvalidBytes::Fail,
        }
    }

    /// Appends what stands for an invalid sequence.
    pub fn append(self, sequence: &[u8], text: &mut String) {
        match self {
            InvalidBytes::Replace => text.push(char::REPLACEMENT_CHARACTER),
            // Writing to a string cannot fail.
            InvalidBytes::Fail | InvalidBytes::Escape => sequence.iter().for_each(|it| _ = write!(text, "\\x{it:02X}")),
        }
    }

    /// Returns the text without a byte order mark, and whether all bytes were valid.
    pub fn decode(self, encoding: &'static Encoding, bytes: &[u8]) -> (String, bool) {
        let mut decoder = encoding.new_decoder_with_bom_removal();
        let mut text = String::new();
        let mut position = 0;
        let mut is_valid = true;

        loop {
            let rest = &bytes[position..];
            text.reserve(rest.len() + char::MAX_LEN_UTF8);
            let (result, read) = decoder.decode_to_string_without_replacement(rest, &mut text, true);
            position += read;

            match result {
                DecoderResult::InputEmpty => return (text, is_valid),
                DecoderResult::OutputFull => text.reserve(text.capacity()),
                DecoderResult::Malformed(length, read_after) => {
                    let end = position.saturating_sub(read_after.into());
                    self.append(&bytes[end.saturating_sub(length.into())..end], &mut text);
                    is_valid = false;
                }
            }
        }
    }
}

/// Returns whether the only fault of the bytes is that their last character is incomplete.
pub fn ends_within_character(encoding: &'static Encoding, bytes: &[u8]) -> bool {
    let mut decoder = encoding.new_decoder_without_bom_handling();
    let mut text = String::with_capacity(decoder.max_utf8_buffer_length(bytes.len() + 1).unwrap_or_default());

    let (_, _, has_earlier_errors) = decoder.decode_to_string(bytes, &mut text, false);
    let (_, _, is_cut) = decoder.decode_to_string(&[], &mut text, true);
    is_cut && !has_earlier_errors
}
