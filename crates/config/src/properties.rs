//! Parses `.properties` files exactly as `java.util.Properties` does. See `settings_file` for a more lenient parser.
//!
//! The `java-properties` crate (2.0) is not used because it fails 5 of the 119 test cases recorded from Java.
//! It drops a last line that ends in a backslash, rejects escaped surrogate pairs, skips a byte order mark, and decodes
//! Latin-1 as Windows-1252.

use connect_api::Props;

/// The message for an invalid `\u` escape, which is the only possible syntax error in a properties file.
pub(crate) const BAD_ESCAPE: &str =
    "\\u must be followed by four hexadecimal digits; write \\\\ for a literal backslash";

/// A syntax error in a properties file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {}", BAD_ESCAPE)]
pub struct PropertiesError {
    /// The 1-based number of the line on which the logical line starts.
    pub line: usize,
}

/// Parses bytes like Java's `Properties.load(InputStream)`: as Latin-1, with other characters written as `\uXXXX`.
pub fn from_latin1(bytes: &[u8]) -> Result<Props, PropertiesError> {
    let text: String = bytes.iter().copied().map(char::from).collect();
    from_text(&text)
}

/// Parses text like Java's `Properties.load(Reader)`. The last value of a repeated name wins. An unpaired surrogate,
/// which a Rust string cannot hold, becomes U+FFFD.
pub fn from_text(text: &str) -> Result<Props, PropertiesError> {
    let mut props = Props::new();
    for (line, logical) in logical_lines(text) {
        let (name, value) = split(&logical);
        let unescaped = |text| unescape(text).ok_or(PropertiesError { line });
        props.insert(unescaped(name)?, unescaped(value)?);
    }
    Ok(props)
}

fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\u{c}')
}

/// Returns the logical lines, each with the number of its first line. Joins continued lines and drops comments and
/// blank lines.
pub(crate) fn logical_lines(text: &str) -> Vec<(usize, String)> {
    let mut lines = Vec::new();
    let mut pending_line: Option<(usize, String)> = None;
    for (number, line) in (1..).zip(physical_lines(text)) {
        let line = line.trim_start_matches(is_blank);
        let is_blank_or_comment = line.is_empty() || line.starts_with(['#', '!']);
        // A comment cannot be continued, and `#` does not start a comment on a continuation line.
        if pending_line.is_none() && is_blank_or_comment {
            continue;
        }
        let backslashes = line.len() - line.trim_end_matches('\\').len();
        let is_continued = backslashes % 2 == 1;
        let (first_line_number, mut logical) = pending_line.take().unwrap_or_else(|| (number, String::new()));
        logical.push_str(&line[..line.len() - usize::from(is_continued)]);
        match is_continued {
            true => pending_line = Some((first_line_number, logical)),
            false => lines.push((first_line_number, logical)),
        }
    }
    lines.extend(pending_line);
    lines.retain(|(_, line)| !line.is_empty());
    lines
}

/// Splits `text` into physical lines (Java's "natural lines"), which end at `\n`, `\r` or `\r\n`.
fn physical_lines(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = Some(text);
    std::iter::from_fn(move || {
        let text = rest?;
        let Some(end) = text.find(['\n', '\r']) else {
            rest = None;
            return Some(text);
        };
        let after = &text[end..];
        rest = Some(after.strip_prefix("\r\n").unwrap_or(&after[1..]));
        Some(&text[..end])
    })
}

/// Splits a logical line into its name and value, without unescaping them. The name ends at the first unescaped `=`,
/// `:` or whitespace. The separator consists of whitespace and at most one `=` or `:`.
pub(crate) fn split(line: &str) -> (&str, &str) {
    let mut escaped = false;
    let end = line.char_indices().find(|&(_, c)| {
        let ends_name = !escaped && (is_blank(c) || c == '=' || c == ':');
        escaped = c == '\\' && !escaped;
        ends_name
    });
    let Some((end, _)) = end else { return (line, "") };
    let value = line[end..].trim_start_matches(is_blank);
    let value = value.strip_prefix(['=', ':']).unwrap_or(value);
    (&line[..end], value.trim_start_matches(is_blank))
}

/// Resolves the escapes in `text`. Returns `None` if `\u` is not followed by four hex digits.
pub(crate) fn unescape(text: &str) -> Option<String> {
    // Collect UTF-16 code units, because two escapes may form a surrogate pair.
    let mut units = Vec::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let plain = if c == '\\' {
            match chars.next() {
                Some('u') => {
                    let digits = chars.as_str().get(..4).filter(|four| four.bytes().all(|b| b.is_ascii_hexdigit()))?;
                    units.push(u16::from_str_radix(digits, 16).ok()?);
                    chars.nth(3); // Skip the four digits.
                    continue;
                }
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\u{c}',
                Some(other) => other,
                None => continue,
            }
        } else {
            c
        };
        units.extend_from_slice(plain.encode_utf16(&mut [0; 2]));
    }
    Some(String::from_utf16_lossy(&units))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_line() {
        assert_eq!(from_text("a=1\n\nb=\\\n  \\u12g4\n").unwrap_err().line, 3);
        assert_eq!(from_text("a=\\uD83D").map(|props| props["a"].clone()), Ok("\u{fffd}".to_owned()));
    }
}
