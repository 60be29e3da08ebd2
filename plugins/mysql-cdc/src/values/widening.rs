//! Decides whether a column keeps its values when `ALTER TABLE` gives it another type.

use std::collections::HashSet;

use super::Charset;
use super::temporal::MILLIS_PRECISION;
use crate::table::ColumnType;

/// The `size` of `LONGTEXT`, which holds more than a server accepts.
const LONG: u8 = 4;

impl ColumnType {
    /// Returns whether both the server and a sink keep every value when they convert `old` to this type.
    ///
    /// That excludes `FLOAT` to `DOUBLE` and `DATE` to `DATETIME`, which some targets store as different strings.
    pub fn holds_values_of(&self, old: &ColumnType) -> bool {
        use ColumnType::*;

        if old.charset().zip(self.charset()).is_some_and(|(old, new)| !new.holds_characters_of(old)) {
            return false;
        }

        match (old, self) {
            (Enum { labels: old }, Enum { labels: new }) => are_exact(old) && keeps_labels(old, new),
            // The order of the labels decides how a value is printed.
            (Set { labels: old }, Set { labels: new }) => are_exact(old) && new.starts_with(old),
            _ if old == self => true,

            (Integer { bytes: old, is_unsigned: true }, Integer { bytes: new, is_unsigned: false }) => new > old,
            (Integer { is_unsigned: false, .. }, Integer { is_unsigned: true, .. }) => false,
            (Integer { bytes: old, .. }, Integer { bytes: new, .. }) => new >= old,
            (Integer { bytes, is_unsigned }, Decimal { precision, scale }) => {
                precision.saturating_sub(*scale) >= integer_digits(*bytes, *is_unsigned)
            }
            (Decimal { precision: old_precision, scale: old_scale }, Decimal { precision, scale }) => {
                scale >= old_scale && precision.saturating_sub(*scale) >= old_precision.saturating_sub(*old_scale)
            }

            (Time { precision: old }, Time { precision: new })
            | (DateTime { precision: old }, DateTime { precision: new })
            | (Timestamp { precision: old }, Timestamp { precision: new })
            | (Blob { size: old }, Blob { size: new }) => new >= old,

            // A `CHAR` would remove the trailing spaces of a `VARCHAR`, and a longer `BINARY` would add zeros.
            (Char { length: old, .. }, Char { length: new, .. } | VarChar { length: new, .. })
            | (VarChar { length: old, .. }, VarChar { length: new, .. })
            | (VarBinary { length: old }, VarBinary { length: new }) => new >= old,
            (VarBinary { length }, Blob { size }) => capacity_bytes(*size) >= u64::from(*length),
            (Char { length, .. } | VarChar { length, .. }, Text { size, charset }) => {
                capacity_bytes(*size) >= u64::from(*length) * u64::from(charset.max_bytes())
            }
            (Text { size, .. }, VarChar { length, .. }) => u64::from(*length) >= capacity_bytes(*size),
            (Text { size: old, charset: old_charset }, Text { size: new, charset }) => {
                new > old || *new == LONG || (new == old && charset.has_bytes_of(*old_charset))
            }

            (Enum { labels }, VarChar { charset, .. } | Text { charset, .. }) => {
                let is_encodable = |label: &String| *charset == Charset::Utf8Mb4 || is_plain_ascii(label, *charset);
                let longest = labels.iter().map(|label| label.chars().count()).max().unwrap_or(0);
                let string = VarChar { length: longest.try_into().unwrap_or(u32::MAX), charset: *charset };

                are_exact(labels) && labels.iter().all(is_encodable) && self.holds_values_of(&string)
            }
            _ => false,
        }
    }

    /// Returns whether events have a value of `old` with the same unit and the same digits after the point.
    pub fn has_format_of(&self, old: &ColumnType) -> bool {
        use ColumnType::*;

        match (old, self) {
            (Integer { .. }, Decimal { .. }) => false,
            // Events have a `BIGINT UNSIGNED` as a decimal.
            (Integer { .. }, Integer { bytes: 8, is_unsigned: true }) => old == self,
            (Decimal { scale: old, .. }, Decimal { scale: new, .. })
            | (Timestamp { precision: old }, Timestamp { precision: new }) => old == new,
            (DateTime { precision: old }, DateTime { precision: new }) => {
                (*old <= MILLIS_PRECISION) == (*new <= MILLIS_PRECISION)
            }
            _ => true,
        }
    }

    /// Returns `None` for an `ENUM` or `SET` too, because its labels are already decoded.
    pub fn charset(&self) -> Option<Charset> {
        match self {
            ColumnType::Char { charset, .. }
            | ColumnType::VarChar { charset, .. }
            | ColumnType::Text { charset, .. } => Some(*charset),
            _ => None,
        }
    }

    pub fn has_characters(&self) -> bool {
        self.charset().is_some() || matches!(self, ColumnType::Enum { .. } | ColumnType::Set { .. })
    }
}

impl Charset {
    /// Other legacy character sets have bytes that the server stores, but converts to `?`.
    pub fn holds_characters_of(self, old: Charset) -> bool {
        self.has_bytes_of(old) || (old.name() == "latin1" && matches!(self, Charset::Utf8Mb3 | Charset::Utf8Mb4))
    }

    /// Returns whether every string of `old` has the same bytes in this character set.
    pub fn has_bytes_of(self, old: Charset) -> bool {
        self == old || (old, self) == (Charset::Utf8Mb3, Charset::Utf8Mb4)
    }
}

fn is_plain_ascii(text: &str, charset: Charset) -> bool {
    text.is_ascii() && charset.matches_utf8(text.as_bytes())
}

/// A definition has `?` in place of an emoji.
fn are_exact(labels: &[String]) -> bool {
    labels.iter().all(|label| !label.contains('?'))
}

/// The server gives each value the first label that its collation finds equal, which may ignore case and accents.
fn keeps_labels(old: &[String], new: &[String]) -> bool {
    let folded: HashSet<String> = new.iter().map(|label| label.to_lowercase()).collect();
    if folded.len() < new.len() {
        return false;
    }

    let exact: HashSet<&String> = new.iter().collect();
    new.starts_with(old) || (new.iter().all(|label| label.is_ascii()) && old.iter().all(|label| exact.contains(label)))
}

fn integer_digits(bytes: u8, is_unsigned: bool) -> u8 {
    match (bytes, is_unsigned) {
        (1, _) => 3,
        (2, _) => 5,
        (3, false) => 7,
        (3, true) => 8,
        (4, _) => 10,
        (_, false) => 19,
        (_, true) => 20,
    }
}

fn capacity_bytes(size: u8) -> u64 {
    (1 << (8 * size.min(LONG))) - 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::parse_type;

    /// A type may be followed by `/` and its character set.
    fn parsed(text: &str) -> ColumnType {
        let (sql_type, charset) = text.split_once('/').unwrap_or((text, "utf8mb4"));

        parse_type(sql_type, Charset::from_name(charset)).unwrap()
    }

    #[test]
    fn wider_type_holds_the_values_and_the_narrower_does_not() {
        for (narrow, wide) in [
            ("int", "bigint"),
            ("int unsigned", "bigint"),
            ("int unsigned", "bigint unsigned"),
            ("int", "decimal(12,2)"),
            ("decimal(10,2)", "decimal(12,4)"),
            ("time", "time(3)"),
            ("datetime(3)", "datetime(6)"),
            ("char(5)", "varchar(5)"),
            ("varchar(20)", "varchar(21)"),
            ("varchar(20)/latin1", "varchar(20)"),
            ("varchar(63)", "tinytext"),
            ("tinytext", "varchar(255)"),
            ("text/utf8mb3", "text"),
            ("text/latin1", "mediumtext"),
            ("varbinary(255)", "tinyblob"),
            ("blob", "longblob"),
            ("enum('a','b')", "enum('b','z','a')"),
            ("enum('é')", "enum('é','ü')"),
            ("enum('a','bcd')", "varchar(3)/latin1"),
            ("set('a','b')", "set('a','b','c')"),
        ] {
            assert!(parsed(wide).holds_values_of(&parsed(narrow)), "{narrow} to {wide}");
            assert!(!parsed(narrow).holds_values_of(&parsed(wide)), "{wide} to {narrow}");
        }
    }

    #[test]
    fn other_conversions_may_change_values() {
        for (old, new) in [
            ("int", "bigint unsigned"),
            ("int unsigned", "int"),
            ("int", "decimal(11,2)"),
            ("int", "varchar(20)"),
            ("decimal(10,2)", "decimal(10,4)"),
            ("float", "double"),
            ("date", "datetime"),
            ("datetime", "timestamp"),
            ("bit(1)", "bit(2)"),
            ("varchar(5)", "char(9)"),
            ("varchar(64)", "tinytext"),
            ("varchar(5)/sjis", "varchar(9)"),
            ("text/latin1", "text"),
            ("longtext", "json"),
            ("binary(4)", "binary(5)"),
            ("enum('a')", "enum('A')"),
            ("enum('a')", "enum('A','a')"),
            ("enum('e')", "enum('é','e')"),
            ("enum('?')", "enum('?')"),
            ("enum('abc')", "varchar(2)"),
            ("enum('ж')", "varchar(9)/latin1"),
            ("set('a','b')", "set('b','a')"),
        ] {
            assert!(!parsed(new).holds_values_of(&parsed(old)), "{old} to {new}");
        }
    }
}
