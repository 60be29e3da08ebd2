//! Converts the values that the MySQL driver receives over the binary protocol to Connect values.

use connect_api::{ByteString, Bytes, Value};
use connect_java_compat::calendar::epoch_day;
use mysql_async::Value as MySqlValue;

use super::columns::ColumnSpec;
use crate::connect_type::ConnectType;
use crate::conversion::{ConversionError, ConversionResult};
use crate::decimal::parse_decimal;
use crate::zone::{MICROS_PER_DAY, Zone};

const MICROS_PER_SECOND: i64 = 1_000_000;

/// Converts a value to the Connect type of its column.
pub(super) fn decode_value(spec: ColumnSpec, raw: MySqlValue, zone: &Zone) -> ConversionResult {
    match (spec.connect_type, raw) {
        (_, MySqlValue::NULL) => Ok(Value::Null),
        // A `YEAR` arrives as a number, and maps to January 1.
        (ConnectType::Date, MySqlValue::Int(year)) => day(year, 1, 1),
        (ConnectType::Date, MySqlValue::UInt(year)) => day(year as i64, 1, 1),
        (ConnectType::Boolean, MySqlValue::Int(number)) => Ok(Value::Boolean(number != 0)),
        (ConnectType::Boolean, MySqlValue::UInt(number)) => Ok(Value::Boolean(number != 0)),
        (connect_type, MySqlValue::UInt(number)) => {
            integer(connect_type, number.try_into().map_err(|_| ConversionError::Wrapped(number.cast_signed()))?)
        }
        (connect_type, MySqlValue::Int(number)) => integer(connect_type, number),
        (_, MySqlValue::Float(number)) => Ok(Value::Float32(number)),
        (_, MySqlValue::Double(number)) => Ok(Value::Float64(number)),
        (ConnectType::Boolean, MySqlValue::Bytes(bits)) => Ok(Value::Boolean(bits.iter().any(|byte| *byte != 0))),
        // `BIT` values arrive as bytes, and `BIT(1)` maps to a number.
        (ConnectType::Int8, MySqlValue::Bytes(bytes)) => {
            Ok(Value::Int8(bytes.last().map_or(0, |byte| byte.cast_signed())))
        }
        (ConnectType::Decimal { scale, .. }, MySqlValue::Bytes(bytes)) => parse_decimal(&bytes, scale),
        (ConnectType::Bytes, MySqlValue::Bytes(bytes)) => Ok(Value::Bytes(Bytes::from(bytes))),
        (_, MySqlValue::Bytes(bytes)) => {
            let text = ByteString::try_from(bytes).map_err(|_| "the string is not valid UTF-8")?;
            Ok(Value::String(text))
        }
        (_, MySqlValue::Date(0, 0, 0, 0, 0, 0, 0)) => Err(ConversionError::MeansNull(ZERO_DATE_ERROR)),
        (ConnectType::Date, MySqlValue::Date(year, month, day_of_month, ..)) => day(year.into(), month, day_of_month),
        (ConnectType::PreciseTimestamp(granularity), date @ MySqlValue::Date(..)) => {
            granularity.value(decode_timestamp(spec, &date, zone)?, zone)
        }
        (_, date @ MySqlValue::Date(..)) => Ok(Value::Timestamp(decode_timestamp(spec, &date, zone)?.div_euclid(1000))),
        // The first two fields are `is_negative` and the number of whole days.
        (_, MySqlValue::Time(false, 0, hours, minutes, seconds, micros)) => {
            Ok(Value::Time((micros_of_day(hours, minutes, seconds, micros) / 1000) as i32))
        }
        (_, MySqlValue::Time(..)) => Err("the time is not between 00:00 and 24:00".into()),
    }
}

/// Converts a date or datetime to microseconds since the epoch.
pub(super) fn decode_timestamp(spec: ColumnSpec, raw: &MySqlValue, zone: &Zone) -> Result<i64, &'static str> {
    let MySqlValue::Date(year, month, day_of_month, hours, minutes, seconds, micros) = *raw else {
        return Err("the value is not a date");
    };
    if month == 0 || day_of_month == 0 {
        return Err(ZERO_DATE_ERROR);
    }
    let day = epoch_day(year.into(), month.into(), day_of_month.into());
    let local = day * MICROS_PER_DAY + micros_of_day(hours, minutes, seconds, micros);
    Ok(if spec.is_utc { local } else { zone.to_utc(local) })
}

const ZERO_DATE_ERROR: &str = "the date has a zero month or day";

fn day(year: i64, month: u8, day_of_month: u8) -> ConversionResult {
    if month == 0 || day_of_month == 0 {
        return Err(ZERO_DATE_ERROR.into());
    }
    Ok(Value::Date(epoch_day(year, month.into(), day_of_month.into()) as i32))
}

fn micros_of_day(hours: u8, minutes: u8, seconds: u8, micros: u32) -> i64 {
    let seconds = (i64::from(hours) * 60 + i64::from(minutes)) * 60 + i64::from(seconds);
    seconds * MICROS_PER_SECOND + i64::from(micros)
}

fn integer(connect_type: ConnectType, number: i64) -> ConversionResult {
    const TOO_LARGE: &str = "the number is too large";
    Ok(match connect_type {
        ConnectType::Int8 => Value::Int8(number.try_into().map_err(|_| TOO_LARGE)?),
        ConnectType::Int16 => Value::Int16(number.try_into().map_err(|_| TOO_LARGE)?),
        ConnectType::Int32 => Value::Int32(number.try_into().map_err(|_| TOO_LARGE)?),
        _ => Value::Int64(number),
    })
}

#[cfg(test)]
mod tests {
    use mysql_async::Column;
    use mysql_async::consts::{ColumnFlags, ColumnType};

    use super::super::columns::TypeOptions;
    use super::*;
    use crate::granularity::Granularity;
    use crate::recorded::first_record;

    const BINARY: u16 = 63;
    const UTF8: u16 = 45;
    const NO_FLAGS: ColumnFlags = ColumnFlags::empty();

    fn spec(column_type: ColumnType, flags: ColumnFlags, character_set: u16) -> ColumnSpec {
        let length = if column_type == ColumnType::MYSQL_TYPE_BIT { 12 } else { 20 };
        let column = Column::new(column_type).with_flags(flags).with_character_set(character_set);
        ColumnSpec::new(&column.with_column_length(length).with_decimals(2), TypeOptions::default())
    }

    fn text(text: &str) -> MySqlValue {
        MySqlValue::Bytes(text.as_bytes().to_vec())
    }

    /// Returns one column of each type, as the server sends it. `testdata/jmy-types.jsonl` holds the Java connector's
    /// output for the same columns.
    fn sample_columns() -> Vec<(&'static str, ColumnSpec, MySqlValue)> {
        use ColumnType as T;
        let unsigned = ColumnFlags::UNSIGNED_FLAG;
        let date = |hours, minutes, seconds, micros| MySqlValue::Date(2024, 2, 29, hours, minutes, seconds, micros);
        vec![
            ("id", spec(T::MYSQL_TYPE_LONGLONG, ColumnFlags::NOT_NULL_FLAG, BINARY), MySqlValue::Int(1)),
            ("c_tiny", spec(T::MYSQL_TYPE_TINY, NO_FLAGS, BINARY), MySqlValue::Int(-5)),
            ("c_utiny", spec(T::MYSQL_TYPE_TINY, unsigned, BINARY), MySqlValue::UInt(200)),
            ("c_small", spec(T::MYSQL_TYPE_SHORT, NO_FLAGS, BINARY), MySqlValue::Int(-300)),
            ("c_usmall", spec(T::MYSQL_TYPE_SHORT, unsigned, BINARY), MySqlValue::Int(60_000)),
            ("c_med", spec(T::MYSQL_TYPE_INT24, NO_FLAGS, BINARY), MySqlValue::Int(-70_000)),
            ("c_int", spec(T::MYSQL_TYPE_LONG, NO_FLAGS, BINARY), MySqlValue::Int(-80_000)),
            ("c_uint", spec(T::MYSQL_TYPE_LONG, unsigned, BINARY), MySqlValue::Int(4_000_000_000)),
            ("c_big", spec(T::MYSQL_TYPE_LONGLONG, NO_FLAGS, BINARY), MySqlValue::Int(9_007_199_254_740_993)),
            ("c_float", spec(T::MYSQL_TYPE_FLOAT, NO_FLAGS, BINARY), MySqlValue::Float(1.5)),
            ("c_double", spec(T::MYSQL_TYPE_DOUBLE, NO_FLAGS, BINARY), MySqlValue::Double(0.1)),
            ("c_dec", spec(T::MYSQL_TYPE_NEWDECIMAL, NO_FLAGS, BINARY), text("12.34")),
            ("c_char", spec(T::MYSQL_TYPE_STRING, NO_FLAGS, UTF8), text("ab")),
            ("c_varchar", spec(T::MYSQL_TYPE_VAR_STRING, NO_FLAGS, UTF8), text("varchar é")),
            ("c_text", spec(T::MYSQL_TYPE_BLOB, NO_FLAGS, UTF8), text("text")),
            ("c_bin", spec(T::MYSQL_TYPE_STRING, NO_FLAGS, BINARY), text("ab\0\0")),
            ("c_blob", spec(T::MYSQL_TYPE_BLOB, NO_FLAGS, BINARY), MySqlValue::Bytes(vec![0, 0xff])),
            ("c_date", spec(T::MYSQL_TYPE_DATE, NO_FLAGS, BINARY), date(0, 0, 0, 0)),
            ("c_time", spec(T::MYSQL_TYPE_TIME, NO_FLAGS, BINARY), MySqlValue::Time(false, 0, 12, 34, 56, 0)),
            ("c_time6", spec(T::MYSQL_TYPE_TIME, NO_FLAGS, BINARY), MySqlValue::Time(true, 0, 12, 34, 56, 0)),
            ("c_dt", spec(T::MYSQL_TYPE_DATETIME, NO_FLAGS, BINARY), date(12, 34, 56, 0)),
            ("c_dt6", spec(T::MYSQL_TYPE_DATETIME, NO_FLAGS, BINARY), date(12, 34, 56, 789_123)),
            ("c_ts", spec(T::MYSQL_TYPE_TIMESTAMP, NO_FLAGS, BINARY), date(10, 34, 56, 0)),
            ("c_year", spec(T::MYSQL_TYPE_YEAR, unsigned, BINARY), MySqlValue::Int(2024)),
            ("c_json", spec(T::MYSQL_TYPE_JSON, NO_FLAGS, BINARY), text("{\"a\": 1}")),
            ("c_notnull", spec(T::MYSQL_TYPE_VAR_STRING, ColumnFlags::NOT_NULL_FLAG, UTF8), text("y")),
        ]
    }

    #[test]
    fn decoded_columns_match_java() {
        let recorded = first_record(include_str!("../../testdata/jmy-types.jsonl"));
        for (name, spec, raw) in sample_columns() {
            let java = recorded.iter().find(|column| column.name == name).unwrap();
            assert_eq!(spec.connect_type.schema(spec.is_nullable, false), java.schema, "{name}");
            assert_eq!(decode_value(spec, raw, &Zone::UTC).unwrap_or_default(), java.value, "{name}");
        }
    }

    #[test]
    fn bits_of_unsigned_bigint_and_bit_values_are_preserved() {
        let big = spec(ColumnType::MYSQL_TYPE_LONGLONG, ColumnFlags::UNSIGNED_FLAG, BINARY);
        assert_eq!(decode_value(big, MySqlValue::UInt(u64::MAX), &Zone::UTC), Err(ConversionError::Wrapped(-1)));
        let bits = spec(ColumnType::MYSQL_TYPE_BIT, ColumnFlags::UNSIGNED_FLAG, BINARY);
        assert_eq!(decode_value(bits, MySqlValue::Bytes(vec![0, 5]), &Zone::UTC), Ok(Value::Bytes(vec![0, 5].into())));
    }

    /// The Java connector's output in `testdata` has no column of this type to compare with.
    #[test]
    fn unsigned_mediumint_maps_like_unsigned_int() {
        for column_type in [ColumnType::MYSQL_TYPE_INT24, ColumnType::MYSQL_TYPE_LONG] {
            let unsigned = spec(column_type, ColumnFlags::UNSIGNED_FLAG, BINARY);
            assert_eq!(decode_value(unsigned, MySqlValue::UInt(7), &Zone::UTC), Ok(Value::Int64(7)), "{column_type:?}");
        }
    }

    #[test]
    fn decimal_precision_excludes_sign_and_point() {
        for (flags, length) in [(NO_FLAGS, 12), (ColumnFlags::UNSIGNED_FLAG, 11)] {
            let column = Column::new(ColumnType::MYSQL_TYPE_NEWDECIMAL).with_flags(flags);
            let spec = ColumnSpec::new(&column.with_column_length(length).with_decimals(2), TypeOptions::default());
            assert_eq!(spec.connect_type, ConnectType::Decimal { precision: 10, scale: 2 }, "{flags:?}");
        }
    }

    #[test]
    fn tinyint1_is_boolean_if_enabled_in_url() {
        let type_options = TypeOptions { tinyint1_is_boolean: true, ..TypeOptions::default() };
        let spec = |length| {
            ColumnSpec::new(&Column::new(ColumnType::MYSQL_TYPE_TINY).with_column_length(length), type_options)
        };
        assert_eq!(decode_value(spec(1), MySqlValue::Int(1), &Zone::UTC), Ok(Value::Boolean(true)));
        assert_eq!(decode_value(spec(4), MySqlValue::Int(1), &Zone::UTC), Ok(Value::Int8(1)));
    }

    #[test]
    fn micros_granularity_preserves_microseconds() {
        let type_options = TypeOptions { granularity: Some(Granularity::MicrosLong), ..TypeOptions::default() };
        let spec = ColumnSpec::new(&Column::new(ColumnType::MYSQL_TYPE_DATETIME), type_options);
        let raw = MySqlValue::Date(1970, 1, 1, 0, 0, 1, 5);
        assert_eq!(decode_value(spec, raw, &Zone::UTC), Ok(Value::Int64(1_000_005)));
    }

    #[test]
    fn db_timezone_applies_only_to_columns_without_zone() {
        let berlin = Zone::parse("Europe/Berlin").unwrap();
        let noon = MySqlValue::Date(2024, 2, 29, 12, 0, 0, 5);
        let micros = |column_type| decode_timestamp(spec(column_type, NO_FLAGS, BINARY), &noon, &berlin).unwrap();
        let hour = 3600 * MICROS_PER_SECOND;
        assert_eq!(micros(ColumnType::MYSQL_TYPE_TIMESTAMP) - micros(ColumnType::MYSQL_TYPE_DATETIME), hour);
        let date = spec(ColumnType::MYSQL_TYPE_DATE, NO_FLAGS, BINARY);
        let in_year = |year| decode_value(date, MySqlValue::Date(year, 0, 0, 0, 0, 0, 0), &Zone::UTC);
        assert_eq!(in_year(0), Err(ConversionError::MeansNull(ZERO_DATE_ERROR)));
        assert_eq!(in_year(2024), Err(ConversionError::UseNull(ZERO_DATE_ERROR)));
    }
}
