//! Parses the text format of `COPY ... TO STDOUT`, which has one line of tab-separated values per row.

use bytes::Bytes;
use memchr::{memchr, memchr_iter};

use crate::{Datum, Tuple};

const NULL: &[u8] = b"\\N";

/// Parses one row. Values without escapes are zero-copy slices of `line`. Fails if the number of values differs from
/// `columns`.
pub(super) fn parse_row(line: &Bytes, columns: usize) -> Result<Tuple, String> {
    let text = line.strip_suffix(b"\n").unwrap_or(line);
    if columns == 0 && text.is_empty() {
        return Ok(vec![]);
    }

    let has_escapes = memchr(b'\\', text).is_some();
    let mut values = Vec::with_capacity(columns);
    let mut begin = 0;
    for end in memchr_iter(b'\t', text).chain([text.len()]) {
        values.push(match &text[begin..end] {
            NULL => Datum::Null,
            part if has_escapes && part.contains(&b'\\') => Datum::Text(unescape(part)),
            _ => Datum::Text(line.slice(begin..end)),
        });
        begin = end + 1;
    }
    if values.len() == columns {
        Ok(values)
    } else {
        Err(format!("a row has {} values, expected {columns}", values.len()))
    }
}

fn unescape(text: &[u8]) -> Bytes {
    let mut plain = Vec::with_capacity(text.len());

    connect_sql::unescape_copy_text(text, &mut plain);
    plain.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &'static str, columns: usize) -> Result<Vec<String>, String> {
        let display = |datum: &Datum| match datum {
            Datum::Text(text) => String::from_utf8_lossy(text).into_owned(),
            other => format!("{other:?}"),
        };
        parse_row(&Bytes::from_static(line.as_bytes()), columns).map(|row| row.iter().map(display).collect())
    }

    #[test]
    fn parses_values_nulls_and_escapes() {
        assert_eq!(read("7\té\t\\N\t\n", 4).unwrap(), ["7", "é", "Null", ""]);
        assert_eq!(read("a\\tb\\\\N\\n\t\\\\N\n", 2).unwrap(), ["a\tb\\N\n", "\\N"]);
        assert_eq!(read("\n", 1).unwrap(), [""]);
        assert!(read("\n", 0).unwrap().is_empty());
    }

    #[test]
    fn row_with_missing_values_is_rejected() {
        assert!(read("7\n", 2).unwrap_err().contains("1 values"));
    }
}
