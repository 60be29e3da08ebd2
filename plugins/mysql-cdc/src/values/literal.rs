//! Converts the constant default of a new column to the value that its existing rows have.

use connect_api::Value;
use mysql_async::Value as SqlValue;
use serde::{Deserialize, Serialize};

use super::temporal::{DateTime, MICROS_PER_SECOND};
use super::{bit_string, integer, read_value};
use crate::table::{Column, ColumnType};

/// A `TINYTEXT` holds this much.
const TEXT_BYTES_MAX: usize = 255;

/// This is a stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Literal {
    /// What a required column without a default gets: zero, or an empty string.
    Implicit,
    /// Digits, with an optional sign and fraction.
    Number(String),
    Text(String),
}

impl Literal {
    /// Returns `None` unless the server is sure to store exactly this value, whatever the session's settings are.
    pub fn value(&self, column_type: &ColumnType) -> Option<Value> {
        use ColumnType::*;

        match (self, column_type) {
            (Literal::Implicit, Char { .. } | VarChar { .. } | Text { .. }) => string("", column_type),
            (Literal::Implicit, _) => number("0", column_type),
            (Literal::Number(digits), _) => number(digits, column_type),
            (Literal::Text(text), Integer { .. } | Decimal { .. } | Float | Double) => number(text, column_type),
            (Literal::Text(text), Date | DateTime { .. }) => date(text, column_type),
            (Literal::Text(text), _) => string(text, column_type),
        }
    }
}

fn number(text: &str, column_type: &ColumnType) -> Option<Value> {
    let magnitude = text.strip_prefix('-').unwrap_or(text);
    let (whole, fraction) = magnitude.split_once('.').unwrap_or((magnitude, ""));

    let digits = || whole.bytes().chain(fraction.bytes());
    let is_negative_zero = text.starts_with('-') && digits().all(|digit| digit == b'0');
    if whole.is_empty() || text.len() > TEXT_BYTES_MAX || is_negative_zero || !digits().all(|it| it.is_ascii_digit()) {
        return None;
    }

    match *column_type {
        ColumnType::Integer { bytes, is_unsigned } => {
            let count = 1_i128 << (8 * u32::from(bytes));
            let range = if is_unsigned { 0..count } else { -count / 2..count / 2 };

            integer(text.parse().ok().filter(|number| range.contains(number))?, bytes, is_unsigned).ok()
        }
        ColumnType::Decimal { precision, scale } => {
            let fits = whole.trim_start_matches('0').len() <= usize::from(precision.saturating_sub(scale));
            let column = Column { name: String::new(), column_type: column_type.clone(), is_nullable: false };

            read_value(&column, SqlValue::Bytes(text.into())).ok().filter(|_| fits)
        }
        // The server rounds to a `DOUBLE` first.
        ColumnType::Float => Some(text.parse::<f64>().ok()? as f32).filter(|it| it.is_finite()).map(Value::Float32),
        ColumnType::Double => text.parse().ok().map(Value::Float64),
        ColumnType::Bit { bits: 1 } => bit_string(text.parse().ok()?, 1).ok(),
        _ => None,
    }
}

/// Other characters depend on the connection's character set, and some types remove trailing spaces.
fn string(text: &str, column_type: &ColumnType) -> Option<Value> {
    let fits = match column_type {
        ColumnType::Char { length, .. } | ColumnType::VarChar { length, .. } => text.len() <= *length as usize,
        ColumnType::Text { .. } => true,
        // The server takes the first label that is equal in its collation.
        ColumnType::Enum { labels } => {
            labels.iter().find(|it| it.eq_ignore_ascii_case(text)).is_some_and(|it| it == text)
        }
        _ => false,
    };

    let is_plain = text.is_ascii() && text.len() <= TEXT_BYTES_MAX && !text.ends_with(' ');
    let is_encodable = column_type.charset().is_none_or(|charset| charset.matches_utf8(text.as_bytes()));
    (fits && is_plain && is_encodable).then(|| Value::text(text))
}

/// Accepts only whole seconds without a time zone.
fn date(text: &str, column_type: &ColumnType) -> Option<Value> {
    let parsed = DateTime::parse(text).filter(|date| date.year > 0 && date.micros % MICROS_PER_SECOND == 0)?;

    let printed = parsed.to_string();
    if printed.trim_end_matches(".000000") != text.trim_end_matches(".000000").trim_end_matches(" 00:00:00") {
        return None;
    }

    match *column_type {
        ColumnType::Date if parsed.micros == 0 => parsed.to_date().ok(),
        ColumnType::DateTime { precision } => parsed.to_datetime(precision).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::parse_type;
    use crate::values::Charset;

    #[test]
    fn only_exact_constants_have_a_value() {
        let number = |digits: &str| Literal::Number(digits.to_owned());
        let text = |text: &str| Literal::Text(text.to_owned());

        for (sql_type, literal, expected) in [
            ("tinyint", number("-128"), Some("-128")),
            ("tinyint", number("128"), None),
            ("tinyint unsigned", text("255"), Some("255")),
            ("int", number("1.5"), None),
            ("int", text(" 1"), None),
            ("bigint unsigned", Literal::Implicit, Some("0")),
            ("decimal(4,2)", number("-01.5"), Some("-1.50")),
            ("decimal(4,2)", number("1.555"), None),
            ("decimal(4,2)", number("100"), None),
            ("double", number("-0.0"), None),
            ("bit(1)", number("1"), Some("true")),
            ("bit(1)", text("1"), None),
            ("varchar(3)", text("new"), Some("new")),
            ("varchar(3)", Literal::Implicit, Some("")),
            ("varchar(2)", text("new"), None),
            ("varchar(3)", number("007"), None),
            ("char(3)", text("a "), None),
            ("text", text("é"), None),
            ("enum('a','b')", text("b"), Some("b")),
            ("enum('a','b')", text("B"), None),
            ("enum('2','1')", number("1"), None),
            ("enum('a','b')", Literal::Implicit, None),
            ("date", text("1970-01-03"), Some("2")),
            ("date", text("0000-00-00"), None),
            ("datetime", text("1970-01-01 00:00:01"), Some("1000")),
            ("datetime", text("1970-01-01 00:00:01.5"), None),
            ("datetime", text("1970-01-01 05:00:00+02:00"), None),
            ("timestamp", text("2026-01-01 00:00:00"), None),
            ("json", Literal::Implicit, None),
        ] {
            let value = literal.value(&parse_type(sql_type, Some(Charset::Utf8Mb4)).unwrap());

            assert_eq!(value.map(|it| it.to_string()).as_deref(), expected, "{sql_type} {literal:?}");
        }
    }
}
