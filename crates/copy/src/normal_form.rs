//! Gives equal values the same text, whichever database has formatted them. Text that does not have the expected format
//! stays as it is, and so shows as a difference.
//!
//! It reads ISO 8601, JSON, Debezium's encodings and the usual output of SQL databases. Bytes are `\x` and lower-case
//! hex digits. A side with any other notation converts its text first.

mod nested;
#[cfg(test)]
mod tests;

use std::io::Write;

use connect_api::Value;
use connect_change_events::{FieldType, TimeUnit};

const NANOS_PER_SECOND: i128 = 1_000_000_000;

/// The normal form of the first date and of the first timestamp in the year 1.
const FIRST_TIME: &str = "0001-01-01";

/// The text in which both sides present the values of a column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Form {
    Exact,
    /// A string without the spaces at its end.
    Padded,
    Boolean,
    /// A decimal without an exponent, and without zeros at the end of its fraction.
    Number,
    Float32,
    Float64,
    /// Exact text, except that each float has its shortest form. Versions of a server differ in that.
    Floats {
        is_double: bool,
    },
    /// A date, time or timestamp. The type says how to read one that is stored as Debezium encodes it.
    Time(FieldType),
    /// The same for a column that stores the infinities as the first and last values of the years 1 to 9999.
    FiniteTime {
        field_type: FieldType,
        is_date: bool,
    },
    Interval(TimeUnit),
    Json,
    /// A UUID in lower case and with hyphens.
    Uuid,
    Array(Box<Form>),
}

impl Form {
    /// Returns whether a database parses the normal form to a value that equals the original.
    pub(crate) fn is_reversible(&self) -> bool {
        !matches!(self, Form::Interval(_) | Form::Json | Form::Array(_))
    }

    /// Returns whether a normal form also stands for a value that a database considers different.
    pub(crate) fn is_ambiguous(&self, normal: &str) -> bool {
        matches!(self, Form::FiniteTime { is_date, .. } if [FIRST_TIME, last_time(*is_date)].contains(&normal))
    }

    /// Appends the normal form of a value.
    #[inline]
    pub fn write(&self, text: &[u8], out: &mut Vec<u8>) {
        match self {
            Form::Exact => out.extend_from_slice(text),
            Form::Padded => {
                let length = text.iter().rposition(|byte| *byte != b' ').map_or(0, |last| last + 1);
                out.extend_from_slice(&text[..length]);
            }
            _ => {
                let start = out.len();
                if str::from_utf8(text).ok().and_then(|text| self.try_write(text, out)).is_none() {
                    out.truncate(start);
                    out.extend_from_slice(text);
                }
            }
        }
    }

    fn try_write(&self, text: &str, out: &mut Vec<u8>) -> Option<()> {
        match (self, text) {
            (Form::Boolean, "t" | "true") => out.write_all(b"1").ok(),
            (Form::Boolean, "f" | "false") => out.write_all(b"0").ok(),
            (Form::Exact | Form::Padded | Form::Boolean, _) => None,
            (Form::Number, _) => write_number(text, out),
            // Adding zero removes the sign of a negative zero, which equals zero in SQL.
            (Form::Float32, _) => write!(out, "{}", text.parse::<f32>().ok()? + 0.0).ok(),
            (Form::Float64, _) => write!(out, "{}", text.parse::<f64>().ok()? + 0.0).ok(),
            (Form::Floats { is_double }, _) => write_floats(text, *is_double, out),
            (Form::FiniteTime { .. }, "-infinity") => out.write_all(FIRST_TIME.as_bytes()).ok(),
            (Form::FiniteTime { is_date, .. }, "infinity") => out.write_all(last_time(*is_date).as_bytes()).ok(),
            (Form::Time(field_type) | Form::FiniteTime { field_type, .. }, _) => {
                write_time(decode(field_type, text).as_deref().unwrap_or(text), out)
            }
            (Form::Interval(unit), _) => {
                let decoded = decode(&FieldType::Interval(*unit), text);
                let (months, nanos) = parse_interval(decoded.as_deref().unwrap_or(text))?;
                write!(out, "{months} months {} microseconds", nanos / 1000).ok()
            }
            (Form::Json, _) => nested::write_json(text, 0, out),
            (Form::Uuid, _) => write_uuid(text, out),
            (Form::Array(elements), _) => nested::write_array(elements, text, out),
        }
    }
}

fn last_time(is_date: bool) -> &'static str {
    if is_date { "9999-12-31" } else { "9999-12-31 23:59:59.999999" }
}

fn write_number(text: &str, out: &mut Vec<u8>) -> Option<()> {
    if text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'.' | b'-')) {
        let number = trim_fraction(text);
        return out.write_all(if number == "-0" { b"0" } else { number.as_bytes() }).ok();
    }
    if text.contains('$') {
        return write_number(&text.replace(['$', ','], ""), out);
    }

    Form::Float64.try_write(text, out)
}

fn write_uuid(text: &str, out: &mut Vec<u8>) -> Option<()> {
    let digits = text.strip_prefix(r"\x").unwrap_or(text).replace(['-', '{', '}'], "").to_ascii_lowercase();
    if digits.len() != 32 || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }

    let groups = [0..8, 8..12, 12..16, 16..20, 20..32].map(|range| &digits[range]);
    out.write_all(groups.join("-").as_bytes()).ok()
}

fn write_floats(text: &str, is_double: bool, out: &mut Vec<u8>) -> Option<()> {
    let is_delimiter = |letter: char| !letter.is_ascii_alphanumeric() && !matches!(letter, '.' | '-' | '+');

    for part in text.split_inclusive(is_delimiter) {
        let (word, delimiter) = part.split_at(part.trim_end_matches(is_delimiter).len());

        let written = match word.parse::<f64>() {
            Ok(number) if is_double => write!(out, "{number}{delimiter}"),
            Ok(_) => write!(out, "{}{delimiter}", word.parse::<f32>().ok()?),
            Err(_) => out.write_all(part.as_bytes()),
        };
        written.ok()?;
    }

    Some(())
}

fn trim_fraction(text: &str) -> &str {
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }
}

/// Formats a value that the sink has stored as it arrived: as a number, or in ISO 8601.
fn decode(field_type: &FieldType, text: &str) -> Option<String> {
    let value = match text.parse() {
        Ok(number) => Value::Int64(number),
        Err(_) if text.ends_with('Z') || text.contains('T') => Value::text(text),
        Err(_) => return None,
    };

    field_type.to_plain(&value)?.as_str().map(str::to_owned)
}

/// Omits zeros at the end of the fraction, an offset of zero, and the time of a timestamp at midnight. MySQL's year 0
/// becomes 1 BC, unless the month is zero too.
fn write_time(text: &str, out: &mut Vec<u8>) -> Option<()> {
    let (text, era) = text.strip_suffix(" BC").map_or((text, ""), |text| (text, " BC"));
    let colon = text.find(':').unwrap_or(text.len());
    let (local, offset) = text.split_at(text[colon..].find(['+', '-']).map_or(text.len(), |sign| colon + sign));

    let local = trim_fraction(local);
    let (local, offset) = match offset {
        "" | "+00" | "+00:00" | "+00:00:00" => (local.strip_suffix(" 00:00:00").unwrap_or(local), ""),
        _ => (local, offset.trim_end_matches(":00")),
    };

    let parts = match local.strip_prefix("0000-").filter(|rest| !rest.starts_with("00")) {
        Some(rest) => ["0001-", rest, offset, " BC"],
        None => ["", local, offset, era],
    };
    parts.iter().try_for_each(|part| out.write_all(part.as_bytes())).ok()
}

/// Returns the months and nanoseconds of an interval in PostgreSQL's format or in ISO 8601. A day has 24 hours, as in
/// PostgreSQL's comparisons.
fn parse_interval(text: &str) -> Option<(i128, i128)> {
    let mut months = 0;
    let mut nanos = 0;

    for (amount, unit) in text.strip_prefix('P').map_or_else(|| postgres_parts(text), iso_parts)? {
        match unit {
            'Y' => months += amount * 12,
            'M' => months += amount,
            'D' => nanos += amount * 86_400,
            'h' => nanos += amount * 3600,
            'm' => nanos += amount * 60,
            's' => nanos += amount,
            _ => return None,
        }
    }

    Some((months / NANOS_PER_SECOND, nanos))
}

/// Returns billionths of units. Date units are in upper case, and time units in lower case.
fn iso_parts(text: &str) -> Option<Vec<(i128, char)>> {
    let (date, time) = text.split_once('T').unwrap_or((text, ""));
    let text = format!("{date}{}", time.to_ascii_lowercase());

    let part = |part: &str| Some((billionths(part.trim_end_matches(char::is_alphabetic))?, part.chars().next_back()?));
    text.split_inclusive(char::is_alphabetic).map(part).collect()
}

/// Like [`iso_parts`], for text such as `1 year 2 mons -3 days +04:05:06.7`.
fn postgres_parts(text: &str) -> Option<Vec<(i128, char)>> {
    let mut parts = Vec::new();
    let mut words = text.split(' ');

    while let Some(word) = words.next() {
        if !word.contains(':') {
            parts.push((billionths(word)?, words.next()?.chars().next()?.to_ascii_uppercase()));
            continue;
        }

        let sign = if word.starts_with('-') { -1 } else { 1 };
        for (amount, unit) in word.splitn(3, ':').zip(['h', 'm', 's']) {
            parts.push((sign * billionths(amount)?.abs(), unit));
        }
    }

    Some(parts)
}

fn billionths(number: &str) -> Option<i128> {
    const DIGITS_MAX: usize = 15;

    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    format!("{whole}{fraction:0<9.9}").parse().ok().filter(|_| whole.len() <= DIGITS_MAX)
}
