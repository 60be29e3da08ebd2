//! Encodes Connect values as MySQL statement parameters.

use connect_api::Value;
use mysql_async::Value as MySqlValue;

use super::columns::ColumnSpec;
use crate::error::{ErrorReason, Result, SqlError};
use crate::rows::Param;
use crate::text::{plain_decimal, unsupported_value_error};
use crate::zone::{MICROS_PER_DAY, Zone, civil_date, start_of_day};

const MICROS_PER_SECOND: i64 = 1_000_000;
const MICROS_PER_MILLI: i64 = 1000;

/// Encodes a parameter of a query that returns `columns`. `is_date_only` means that the query tracks rows by `DATE`
/// columns rather than timestamps.
pub(super) fn param(
    param: &Param,
    columns: &[(String, ColumnSpec)],
    is_date_only: bool,
    zone: &Zone,
) -> Result<MySqlValue> {
    match param {
        Param::Value(value) => encode_value(value, zone),
        // The columns of a procedure are unknown before it runs, so assume that the column holds local time.
        Param::Timestamp { micros, .. } | Param::UpperBound { micros, .. } if columns.is_empty() => {
            date(zone.to_local(*micros))
        }
        Param::Timestamp { micros, column } | Param::UpperBound { micros, column } => {
            let Some((_, spec)) = columns.iter().find(|(name, _)| name.eq_ignore_ascii_case(column)) else {
                let message = format!("the result of the query has no column {column}");
                return Err(SqlError::new(ErrorReason::Missing, message));
            };
            let local = if spec.is_utc { *micros } else { zone.to_local(*micros) };
            // The server compares a `DATE` as midnight, so round the parameter down to midnight. Even the start of a
            // day may need rounding: it is 01:00 local time if daylight saving time skips midnight.
            date(if is_date_only { start_of_day(local) } else { local })
        }
    }
}

/// Encodes a column value. Timestamps are converted to local time in `zone`, which must be the session's for a
/// `TIMESTAMP` column.
pub(super) fn encode_value(value: &Value, zone: &Zone) -> Result<MySqlValue> {
    Ok(match value {
        Value::Null => MySqlValue::NULL,
        Value::Boolean(value) => MySqlValue::Int((*value).into()),
        Value::Int8(value) => MySqlValue::Int((*value).into()),
        Value::Int16(value) => MySqlValue::Int((*value).into()),
        Value::Int32(value) => MySqlValue::Int((*value).into()),
        Value::Int64(value) => MySqlValue::Int(*value),
        // Use the shortest decimal form of the float, as Java's driver does. Widening 0.1 to a DOUBLE would give
        // 0.10000000149011612.
        Value::Float32(value) => MySqlValue::Double(value.to_string().parse().unwrap_or(f64::from(*value))),
        Value::Float64(value) => MySqlValue::Double(*value),
        Value::String(value) => MySqlValue::Bytes(value.as_bytes().to_vec()),
        Value::Bytes(value) => MySqlValue::Bytes(value.to_vec()),
        Value::Decimal(value) => MySqlValue::Bytes(plain_decimal(value)?.into_bytes()),
        Value::Date(day) => date(i64::from(*day).saturating_mul(MICROS_PER_DAY))?,
        Value::Time(ms) => time(i64::from(*ms) * MICROS_PER_MILLI),
        Value::Timestamp(ms) => date(zone.to_local(ms.saturating_mul(MICROS_PER_MILLI)))?,
        Value::Array(_) | Value::Map(_) | Value::Struct(_) => return Err(unsupported_value_error(value)),
    })
}

fn date(local_micros: i64) -> Result<MySqlValue> {
    let (year, month, day) = civil_date(local_micros.div_euclid(MICROS_PER_DAY));
    let year = u16::try_from(year).ok().filter(|year| *year <= 9999);
    let year =
        year.ok_or_else(|| SqlError::data("MySQL does not support dates before the year 0 or after the year 9999"))?;
    let (hours, minutes, seconds, micros) = split_time_of_day(local_micros.rem_euclid(MICROS_PER_DAY));
    Ok(MySqlValue::Date(year, month as u8, day as u8, hours, minutes, seconds, micros))
}

fn time(micros: i64) -> MySqlValue {
    let (magnitude, is_negative) = (micros.abs(), micros < 0);
    let (hours, minutes, seconds, micros) = split_time_of_day(magnitude % MICROS_PER_DAY);
    MySqlValue::Time(is_negative, (magnitude / MICROS_PER_DAY) as u32, hours, minutes, seconds, micros)
}

/// Splits a time of day into hours, minutes, seconds and microseconds.
fn split_time_of_day(micros: i64) -> (u8, u8, u8, u32) {
    let seconds = micros / MICROS_PER_SECOND;
    ((seconds / 3600) as u8, (seconds / 60 % 60) as u8, (seconds % 60) as u8, (micros % MICROS_PER_SECOND) as u32)
}

#[cfg(test)]
mod tests {
    use connect_api::Decimal;

    use super::*;
    use crate::connect_type::ConnectType;

    #[test]
    fn values_are_encoded_as_protocol_types() {
        let berlin = Zone::parse("Europe/Berlin").unwrap();
        for (value, expected) in [
            (Value::Boolean(true), MySqlValue::Int(1)),
            (Value::Float32(0.1), MySqlValue::Double(0.1)),
            (Value::from(Decimal::new(-1234, 2)), MySqlValue::Bytes(b"-12.34".to_vec())),
            (Value::Date(19_782), MySqlValue::Date(2024, 2, 29, 0, 0, 0, 0)),
            (Value::Time(45_296_789), MySqlValue::Time(false, 0, 12, 34, 56, 789_000)),
            (Value::Timestamp(1_709_210_096_789), MySqlValue::Date(2024, 2, 29, 13, 34, 56, 789_000)),
        ] {
            assert_eq!(encode_value(&value, &berlin), Ok(expected));
        }
        assert!(encode_value(&Value::Date(i32::MAX), &berlin).is_err());
    }

    #[test]
    fn timestamp_param_uses_time_zone_of_its_column() {
        let berlin = Zone::parse("Europe/Berlin").unwrap();
        let spec = |is_utc| ColumnSpec { connect_type: ConnectType::Timestamp, is_utc, is_nullable: true };
        let columns = [("a".to_owned(), spec(true)), ("b".to_owned(), spec(false))];
        let encode_for_column =
            |column: &str| param(&Param::Timestamp { micros: 5, column: column.into() }, &columns, false, &berlin);
        assert_eq!(encode_for_column("a"), Ok(MySqlValue::Date(1970, 1, 1, 0, 0, 0, 5)));
        assert_eq!(
            encode_for_column("B"),
            Ok(MySqlValue::Date(1970, 1, 1, 1, 0, 0, 5)),
            "column names are case-insensitive"
        );
        assert_eq!(encode_for_column("c").unwrap_err().reason(), ErrorReason::Missing);
    }

    /// If the current day were included, the offset would advance to that day after its first row, and later rows of
    /// the same day would never be read.
    #[test]
    fn upper_bound_excludes_current_day_for_date_column() {
        let columns =
            [("day".to_owned(), ColumnSpec { connect_type: ConnectType::Date, is_utc: false, is_nullable: true })];
        let noon = Param::UpperBound { micros: MICROS_PER_DAY / 2, column: "day".into() };
        let is_date_only = true;
        assert_eq!(param(&noon, &columns, is_date_only, &Zone::UTC), Ok(MySqlValue::Date(1970, 1, 1, 0, 0, 0, 0)));
    }
}
