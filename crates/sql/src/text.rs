//! Formats values as text that databases can parse.

use std::fmt::{self, Write};

use connect_api::{Decimal, Value};

use crate::error::{Result, SqlError};
use crate::zone::{MICROS_PER_DAY, Zone, civil_date};

pub(crate) const MICROS_PER_MILLI: i64 = 1000;
/// The maximum absolute scale of a decimal, which is PostgreSQL's limit.
pub const MAX_SCALE: u32 = 16_383;

/// The values that PostgreSQL's Java driver uses for infinite dates and timestamps.
pub(crate) const INFINITY_DATE: i32 = i32::MAX;
pub(crate) const NEG_INFINITY_DATE: i32 = i32::MIN;
pub(crate) const INFINITY_TIMESTAMP_MS: i64 = 9_223_372_036_825_200_000;
pub(crate) const NEG_INFINITY_TIMESTAMP_MS: i64 = -9_223_372_036_832_400_000;

/// Appends a value in PostgreSQL's text format. A timestamp includes its zone offset, which a column without a time
/// zone ignores. Fails for null.
pub fn write_value(out: &mut String, value: &Value, zone: &Zone) -> Result<()> {
    let result = match value {
        Value::Null => return Err(SqlError::data("cannot format null as text")),
        Value::Boolean(value) => write!(out, "{value}"),
        Value::Int8(value) => write!(out, "{value}"),
        Value::Int16(value) => write!(out, "{value}"),
        Value::Int32(value) => write!(out, "{value}"),
        Value::Int64(value) => write!(out, "{value}"),
        Value::Float32(value) => write!(out, "{value}"),
        Value::Float64(value) => write!(out, "{value}"),
        Value::String(value) => out.write_str(value),
        Value::Bytes(value) => out.write_str("\\x").and_then(|()| write_hex(out, value)),
        Value::Decimal(value) => out.write_str(&plain_decimal(value)?),
        Value::Date(INFINITY_DATE) | Value::Timestamp(INFINITY_TIMESTAMP_MS) => out.write_str("infinity"),
        Value::Date(NEG_INFINITY_DATE) | Value::Timestamp(NEG_INFINITY_TIMESTAMP_MS) => out.write_str("-infinity"),
        Value::Date(day) => write_date(out, i64::from(*day)).and_then(|era| out.write_str(era)),
        Value::Time(ms) => write_time(out, i64::from(*ms) * MICROS_PER_MILLI),
        Value::Timestamp(ms) => write_timestamp(out, ms.saturating_mul(MICROS_PER_MILLI), zone),
        Value::Array(elements) => return write_array(out, elements, zone),
        Value::Map(_) | Value::Struct(_) => {
            return Err(unsupported_value_error(value));
        }
    };
    // Writing to a `String` cannot fail.
    result.map_err(|_| SqlError::data("cannot format the value as text"))
}

/// Returns the error for a value that no column type can hold.
pub(crate) fn unsupported_value_error(value: &Value) -> SqlError {
    let schema = if let Value::Struct(value) = value { value.schema().name() } else { None };
    unsupported_type_error(value.type_name(), schema)
}

/// Returns the error for an unsupported Connect type, with a hint that depends on the schema name.
pub(crate) fn unsupported_type_error(type_name: &str, schema: Option<&str>) -> SqlError {
    let remedy = match schema {
        Some(name) if name.starts_with("io.debezium.") => "create the column yourself, or use insert.mode=replicate",
        // The `before` or `after` row of a Debezium change event.
        Some(name) if name.ends_with(".Value") => {
            "set insert.mode=replicate to apply change events, or unwrap them with the ExtractNewRecordState \
             transformation"
        }
        _ => {
            "use the Flatten transformation to turn a struct into separate fields, or ReplaceField to exclude the \
             field"
        }
    };
    SqlError::data(format!("cannot write a value of type {type_name} to a column; {remedy}"))
}

/// Formats a decimal without an exponent. Fails if the scale would require too many digits.
pub fn plain_decimal(value: &Decimal) -> Result<String> {
    if value.scale.unsigned_abs() > MAX_SCALE {
        return Err(SqlError::data(format!("the scale of a decimal exceeds the limit of {MAX_SCALE} digits")));
    }
    Ok(value.to_plain_string())
}

/// Appends microseconds since the epoch as local time in `zone`: `2024-02-29 13:34:56.789+01:00`.
pub fn write_timestamp(out: &mut String, timestamp: i64, zone: &Zone) -> fmt::Result {
    let local = zone.to_local(timestamp);
    let era = write_date(out, local.div_euclid(MICROS_PER_DAY))?;
    out.write_char(' ')?;
    write_time(out, local.rem_euclid(MICROS_PER_DAY))?;
    let offset = zone.offset_seconds(timestamp);
    let sign = if offset < 0 { '-' } else { '+' };
    let (hours, minutes, seconds) = (offset.abs() / 3600, offset.abs() / 60 % 60, offset.abs() % 60);
    write!(out, "{sign}{hours:02}:{minutes:02}")?;
    if seconds != 0 {
        write!(out, ":{seconds:02}")?;
    }
    out.write_str(era)
}

/// Appends a date such as `2024-02-29`. Returns the era suffix, which must follow the date and any time.
fn write_date(out: &mut String, day: i64) -> std::result::Result<&'static str, fmt::Error> {
    let (year, month, day) = civil_date(day);
    // There is no year 0.
    let (year, era) = if year > 0 { (year, "") } else { (1 - year, " BC") };
    write!(out, "{year:04}-{month:02}-{day:02}")?;
    Ok(era)
}

/// Appends a time such as `13:34:56`, with the fractional second if it is nonzero.
pub fn write_time(out: &mut String, micros: i64) -> fmt::Result {
    let (seconds, micros) = (micros.div_euclid(1_000_000), micros.rem_euclid(1_000_000));
    write!(out, "{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)?;
    match micros {
        0 => Ok(()),
        _ if micros % 1000 == 0 => write!(out, ".{:03}", micros / 1000),
        _ => write!(out, ".{micros:06}"),
    }
}

/// Appends two hexadecimal digits per byte.
pub fn write_hex(out: &mut String, bytes: &[u8]) -> fmt::Result {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";

    let mut digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    digits.try_for_each(|digit| out.write_char(DIGITS[usize::from(digit)].into()))
}

/// Appends a PostgreSQL array literal such as `{"a","b",NULL}`.
fn write_array(out: &mut String, elements: &[Value], zone: &Zone) -> Result<()> {
    out.push('{');
    for (index, element) in elements.iter().enumerate() {
        if index > 0 {
            out.push(',');
        }
        match element {
            Value::Null => out.push_str("NULL"),
            Value::Array(elements) => write_array(out, elements, zone)?,
            element => {
                let mut text = String::new();
                write_value(&mut text, element, zone)?;
                out.push('"');
                for c in text.chars() {
                    if matches!(c, '"' | '\\') {
                        out.push('\\');
                    }
                    out.push(c);
                }
                out.push('"');
            }
        }
    }
    out.push('}');
    Ok(())
}

#[cfg(test)]
mod tests {
    use connect_api::Bytes;

    use super::*;

    fn text(value: impl Into<Value>, zone: &Zone) -> String {
        let mut out = String::new();
        write_value(&mut out, &value.into(), zone).unwrap();
        out
    }

    #[test]
    fn values_use_postgres_text_format() {
        let berlin = Zone::parse("Europe/Berlin").unwrap();
        for (value, expected) in [
            (Value::Boolean(true), "true"),
            (Value::Int64(-5), "-5"),
            (Value::Float64(0.1), "0.1"),
            (Value::Float32(1.5), "1.5"),
            (Value::text("it's"), "it's"),
            (Value::from(Bytes::from_static(b"\x00\xff")), "\\x00ff"),
            (Value::from(Decimal::new(1234, 2)), "12.34"),
            (Value::Date(19_782), "2024-02-29"),
            (Value::Date(-719_528), "0001-01-01 BC"),
            (Value::Date(i32::MAX), "infinity"),
            (Value::Time(45_296_789), "12:34:56.789"),
            (Value::Time(0), "00:00:00"),
            (Value::Timestamp(1_709_210_096_789), "2024-02-29 13:34:56.789+01:00"),
            (Value::Timestamp(NEG_INFINITY_TIMESTAMP_MS), "-infinity"),
            (Value::from(vec![Value::text("a\"b\\"), Value::Null, Value::Int8(1)]), r#"{"a\"b\\",NULL,"1"}"#),
        ] {
            assert_eq!(text(value, &berlin), expected);
        }
        assert_eq!(text(Value::Timestamp(0), &Zone::UTC), "1970-01-01 00:00:00+00:00");
    }

    #[test]
    fn timestamps_keep_microseconds() {
        let mut out = String::new();
        write_timestamp(&mut out, 1_709_210_096_789_123, &Zone::UTC).unwrap();
        assert_eq!(out, "2024-02-29 12:34:56.789123+00:00");
    }

    #[test]
    fn unsupported_values_are_rejected() {
        let mut out = String::new();
        let decimal = Value::from(Decimal::new(1, i32::MIN));
        for value in [Value::Null, Value::from(Vec::<(Value, Value)>::new()), decimal] {
            assert!(write_value(&mut out, &value, &Zone::UTC).is_err(), "{}", value.type_name());
        }
    }
}
