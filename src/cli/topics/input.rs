//! Reads the records of `topics produce` from lines of text.

use std::io::{BufRead, Read};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use memchr::memmem;

use connect_config::text::{self, DecodeError};

/// Maximum line length in bytes, far above the usual `message.max.bytes`.
const MAX_LINE_BYTES: u64 = 64 << 20;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct InputRecord {
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
}

/// Reads the record in the line with this number, or returns `None` at the end of the input.
pub(super) fn next_record(
    input: &mut impl BufRead,
    line_number: u64,
    key_separator: Option<&str>,
) -> Result<Option<InputRecord>> {
    let Some(line) = read_line(input)? else { return Ok(None) };
    let line = match text::decode_line(&line) {
        Ok(text) => Bytes::from(text.into_owned()),
        Err(error @ (DecodeError::ZeroBytes | DecodeError::Utf16Line)) if line_number == 1 => {
            bail!("standard input {error}")
        }
        // A value need not be text.
        Err(_) => line.clone(),
    };

    match key_separator {
        Some(separator) => split_key(&line, separator).map(Some),
        None => Ok(Some(InputRecord { key: None, value: Some(line) })),
    }
}

fn split_key(line: &Bytes, separator: &str) -> Result<InputRecord> {
    let key_end = memmem::find(line, separator.as_bytes())
        .with_context(|| format!("it lacks the separator {separator:?}; write each line as KEY{separator}VALUE"))?;

    let key = line.slice(..key_end);
    let value = line.slice(key_end + separator.len()..);

    let unless_empty = |part: Bytes| (!part.is_empty()).then_some(part);
    Ok(InputRecord { key: unless_empty(key), value: unless_empty(value) })
}

/// Reads the next line without its `\n` or `\r\n`, or returns `None` at the end of the input. Unlike in Kafka's console
/// producer, a lone `\r` is part of the line, as it is in HL7 messages.
fn read_line(input: &mut impl BufRead) -> Result<Option<Bytes>> {
    let mut line = Vec::new();
    if input.take(MAX_LINE_BYTES).read_until(b'\n', &mut line)? == 0 {
        return Ok(None);
    }
    if line.pop_if(|last| *last == b'\n').is_some() {
        line.pop_if(|last| *last == b'\r');
    } else if line.len() as u64 == MAX_LINE_BYTES {
        bail!("a line is longer than {MAX_LINE_BYTES} bytes");
    }
    Ok(Some(Bytes::from(line)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str, separator: &str) -> Result<Option<InputRecord>> {
        next_record(&mut line.as_bytes(), 1, Some(separator))
    }

    #[test]
    fn line_is_split_at_the_first_separator_and_empty_parts_are_null() {
        for (line, separator, key, value) in [
            ("a|b|c\n", "|", Some("a"), Some("b|c")),
            ("\u{feff}a|\r\n", "|", Some("a"), None),
            ("|b", "|", None, Some("b")),
            ("é → ü", " → ", Some("é"), Some("ü")),
        ] {
            let expected = InputRecord { key: key.map(Bytes::from), value: value.map(Bytes::from) };

            assert_eq!(read(line, separator).unwrap(), Some(expected), "{line}");
        }
    }

    #[test]
    fn line_without_the_separator_is_rejected() {
        for line in ["a\n", "\n"] {
            let error = read(line, "|").unwrap_err().to_string();

            assert_eq!(error, r#"it lacks the separator "|"; write each line as KEY|VALUE"#);
        }
    }
}
