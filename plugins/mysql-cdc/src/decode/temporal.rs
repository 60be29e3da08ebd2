//! Decodes the stored forms of dates and times.

use connect_api::Value;

use super::input::{Input, Malformed};
use crate::table::ColumnType;
use crate::values::Converted;
use crate::values::temporal::{self, DateTime, MICROS_PER_SECOND, PRECISION_MAX, total_micros};

#[inline]
pub(super) fn read(column_type: &ColumnType, input: &mut Input<'_>) -> Converted {
    match *column_type {
        ColumnType::Date => {
            let packed = input.little_endian(3)?;
            DateTime { year: packed >> 9, month: packed >> 5 & 15, day: packed & 31, micros: 0 }.to_date()
        }
        ColumnType::Time { precision: precision @ ..=PRECISION_MAX } => {
            // The seconds and the fraction form one number, which is offset by half its range.
            let bytes = precision.div_ceil(2);
            let number = input.big_endian(3 + bytes)? as i64 - (0x80_0000 << (8 * bytes));

            let magnitude = number.unsigned_abs();
            let micros = to_micros(magnitude % (1 << (8 * bytes)), 2 * bytes)?;
            Ok(temporal::time(number < 0, unpack_time(magnitude >> (8 * bytes), micros)))
        }
        ColumnType::DateTime { precision: precision @ ..=PRECISION_MAX } => {
            let packed = input.big_endian(5)?.checked_sub(1 << 39).ok_or(Malformed)?;
            unpack_datetime(packed, read_fraction(input, precision.next_multiple_of(2))?).to_datetime(precision)
        }
        ColumnType::Timestamp { precision: precision @ ..=PRECISION_MAX } => {
            let seconds = input.big_endian(4)?;
            DateTime::from_epoch(seconds, read_fraction(input, precision.next_multiple_of(2))?).to_timestamp(precision)
        }
        _ => Err(Malformed.into()),
    }
}

/// Reads the formats of MySQL 5.5, or of MariaDB 5.3 if the column has fractional seconds.
pub(super) fn read_old(column_type: &ColumnType, input: &mut Input<'_>) -> Converted {
    const TIME_BYTES: [u8; 7] = [3, 4, 4, 5, 5, 5, 6];
    const DATETIME_BYTES: [u8; 7] = [5, 6, 6, 7, 7, 7, 8];

    let from_digits = |hhmmss: u64| total_micros(hhmmss / 10_000, hhmmss / 100 % 100, hhmmss % 100, 0);

    match *column_type {
        ColumnType::Time { precision: 0 } => {
            let digits = input.signed(3)?;
            Ok(temporal::time(digits < 0, from_digits(digits.unsigned_abs())))
        }
        ColumnType::DateTime { precision: 0 } => {
            let digits = input.little_endian(8)?;
            let date = digits / 1_000_000;
            let micros = from_digits(digits % 1_000_000);
            DateTime { year: date / 10_000, month: date / 100 % 100, day: date % 100, micros }.to_datetime(0)
        }
        ColumnType::Timestamp { precision: 0 } => DateTime::from_epoch(input.little_endian(4)?, 0).to_timestamp(0),
        ColumnType::Time { precision: precision @ ..=PRECISION_MAX } => {
            let micros = input.big_endian(TIME_BYTES[usize::from(precision)])? * unit_micros(precision);
            Ok(Value::Int64(micros as i64 - total_micros(839, 0, 0, 0) as i64))
        }
        ColumnType::DateTime { precision: precision @ ..=PRECISION_MAX } => {
            let units = input.big_endian(DATETIME_BYTES[usize::from(precision)])?;
            let micros = units.checked_mul(unit_micros(precision)).ok_or(Malformed)?;
            let day = total_micros(24, 0, 0, 0);
            unpack_date(micros / day, micros % day).to_datetime(precision)
        }
        ColumnType::Timestamp { precision: precision @ ..=PRECISION_MAX } => {
            let seconds = input.big_endian(4)?;
            DateTime::from_epoch(seconds, read_fraction(input, precision)?).to_timestamp(precision)
        }
        _ => Err(Malformed.into()),
    }
}

/// Returns the microseconds of a time whose minutes and seconds take six bits each.
pub(super) fn unpack_time(packed: u64, micros: u64) -> u64 {
    total_micros(packed >> 12, packed >> 6 & 63, packed & 63, micros)
}

pub(super) fn unpack_datetime(packed: u64, micros: u64) -> DateTime {
    unpack_date(packed >> 17, unpack_time(packed % (1 << 17), micros))
}

fn unpack_date(packed: u64, micros: u64) -> DateTime {
    DateTime { year: packed / 32 / 13, month: packed / 32 % 13, day: packed % 32, micros }
}

fn read_fraction(input: &mut Input<'_>, digits: u8) -> Result<u64, Malformed> {
    to_micros(input.big_endian(digits.div_ceil(2))?, digits)
}

fn to_micros(fraction: u64, digits: u8) -> Result<u64, Malformed> {
    let micros = fraction * unit_micros(digits);
    if micros < MICROS_PER_SECOND { Ok(micros) } else { Err(Malformed) }
}

fn unit_micros(digits: u8) -> u64 {
    10_u64.pow((PRECISION_MAX - digits).into())
}
