//! Encodes values in PostgreSQL's binary format. This is the inverse of `decode`.
//!
//! The functions return `None` for a value that they cannot encode or that the server would reject. Such a value is
//! sent as text, so that the server reports what is wrong with it.

use std::ops::Range;
use std::str::FromStr;

use connect_api::Value;
use connect_java_compat::calendar::epoch_day;
use num_bigint::Sign;

use super::decode::{EPOCH_DAYS, EPOCH_MICROS, MS_PER_DAY, NEGATIVE, POSITIVE};
use crate::text::{
    INFINITY_DATE, INFINITY_TIMESTAMP_MS, MAX_SCALE, MICROS_PER_MILLI, NEG_INFINITY_DATE, NEG_INFINITY_TIMESTAMP_MS,
};
use crate::zone::{MICROS_PER_DAY, Zone};

/// The server's date range: from 24 November 4714 BC to the end of the year 5874897. Timestamps have the same lower
/// bound. Their upper bound needs no check, because it is beyond `i64::MAX` microseconds since the Unix epoch.
const DATE_RANGE: Range<i32> = -2_440_588..2_145_042_906;
const MIN_TIMESTAMP_MICROS: i64 = DATE_RANGE.start as i64 * MICROS_PER_DAY;

/// Encodes days since the Unix epoch.
pub(super) fn date(day: i32) -> Option<i32> {
    match day {
        INFINITY_DATE | NEG_INFINITY_DATE => Some(day),
        _ => DATE_RANGE.contains(&day).then(|| day - EPOCH_DAYS),
    }
}

/// Encodes milliseconds since midnight. 24:00 is allowed.
pub(super) fn time(ms: i32) -> Option<i64> {
    let ms = i64::from(ms);
    (0..=MS_PER_DAY).contains(&ms).then(|| ms * MICROS_PER_MILLI)
}

/// Encodes milliseconds since the Unix epoch as local time in `zone`.
pub(super) fn timestamp(ms: i64, zone: &Zone) -> Option<i64> {
    match ms {
        INFINITY_TIMESTAMP_MS => Some(i64::MAX),
        NEG_INFINITY_TIMESTAMP_MS => Some(i64::MIN),
        _ => {
            let local = zone.to_local(ms.checked_mul(MICROS_PER_MILLI)?);
            (local >= MIN_TIMESTAMP_MICROS).then(|| local - EPOCH_MICROS)
        }
    }
}

/// Encodes a date of the form `2024-02-29`.
pub(super) fn date_text(text: &str) -> Option<i32> {
    finite_date_text(text).or_else(|| infinity_text(text, i32::MIN, i32::MAX))
}

fn infinity_text<T>(text: &str, min: T, max: T) -> Option<T> {
    match text {
        "-infinity" => Some(min),
        "infinity" => Some(max),
        _ => None,
    }
}

fn finite_date_text(text: &str) -> Option<i32> {
    let &[y1, y2, y3, y4, b'-', m1, m2, b'-', d1, d2] = text.as_bytes() else { return None };
    let year = digits(&[y1, y2, y3, y4]).filter(|year| *year > 0)?;
    let month = digits(&[m1, m2])?;
    let day = digits(&[d1, d2])?;

    jiff::civil::Date::new(year as i16, month as i8, day as i8).ok()?;
    date(epoch_day(year, month, day) as i32)
}

/// Encodes a time of the form `12:34:56`, with up to six more digits after a point.
pub(super) fn time_text(text: &str) -> Option<i64> {
    let &[h1, h2, b':', m1, m2, b':', s1, s2, ref rest @ ..] = text.as_bytes() else { return None };
    let hour = digits(&[h1, h2]).filter(|hour| *hour < 24)?;
    let minute = digits(&[m1, m2]).filter(|minute| *minute < 60)?;
    let second = digits(&[s1, s2]).filter(|second| *second < 60)?;

    let micros = match rest {
        [] => 0,
        [b'.', fraction @ ..] if (1..=6).contains(&fraction.len()) => {
            digits(fraction)? * 10_i64.pow(6 - fraction.len() as u32)
        }
        _ => return None,
    };
    Some(((hour * 60 + minute) * 60 + second) * 1_000_000 + micros)
}

/// Encodes a date and a time, which a space separates.
pub(super) fn timestamp_text(text: &str) -> Option<i64> {
    finite_timestamp_text(text).or_else(|| infinity_text(text, i64::MIN, i64::MAX))
}

/// Like [`timestamp_text`], for a time that is followed by the offset of UTC.
pub(super) fn utc_timestamp_text(text: &str) -> Option<i64> {
    match text.strip_suffix("+00").or_else(|| text.strip_suffix("+00:00")) {
        Some(in_utc) => finite_timestamp_text(in_utc),
        None => infinity_text(text, i64::MIN, i64::MAX),
    }
}

fn finite_timestamp_text(text: &str) -> Option<i64> {
    let (date, time) = text.split_at_checked("2024-02-29".len())?;

    Some(i64::from(finite_date_text(date)?) * MICROS_PER_DAY + time_text(time.strip_prefix(' ')?)?)
}

fn digits(text: &[u8]) -> Option<i64> {
    text.iter().try_fold(0, |sum, digit| digit.is_ascii_digit().then(|| sum * 10 + i64::from(digit - b'0')))
}

/// Parses a float, unless it is out of range. Rust would then return zero or infinity.
pub(super) fn float_text<T: FromStr + Into<f64> + Copy>(text: &str) -> Option<T> {
    let number: T = text.parse().ok()?;
    let wide: f64 = number.into();

    let is_special = || matches!(text, "0" | "-0" | "NaN" | "Infinity" | "-Infinity");
    (wide.is_finite() && wide != 0.0 || is_special()).then_some(number)
}

/// Returns whether a decimal of the form `-10.50` is negative, its digits, and its scale.
fn decimal_text(text: &str) -> Option<(bool, u128, u16)> {
    /// Any number with this many digits fits 64 bits, whose arithmetic is faster.
    const SHORT_DIGITS: usize = 18;

    let unsigned = text.strip_prefix('-').unwrap_or(text).as_bytes();
    let point = unsigned.iter().position(|byte| *byte == b'.');
    let (whole, fraction) = point.map_or((unsigned, &[][..]), |point| (&unsigned[..point], &unsigned[point + 1..]));
    if whole.is_empty() {
        return None;
    }

    let magnitude = if whole.len() + fraction.len() <= SHORT_DIGITS {
        (digits(whole)? * 10_i64.pow(fraction.len() as u32) + digits(fraction)?) as u128
    } else {
        let append = |sum: u128, digit: &u8| sum.checked_mul(10)?.checked_add(char::from(*digit).to_digit(10)?.into());
        whole.iter().chain(fraction).try_fold(0, append)?
    };
    Some((text.starts_with('-'), magnitude, u16::try_from(fraction.len()).ok()?))
}

const BASE: u64 = 10_000;
const DECIMALS_PER_DIGIT: u16 = 4;
/// The header has four 16-bit fields, and a 128-bit number has up to ten base-10,000 digits.
pub(super) const NUMERIC_BYTES: usize = (4 + 10) * 2;

/// Encodes a decimal or an integer into the end of `bytes`. The decimal point falls on a base-10,000 digit boundary.
pub(super) fn numeric<'a>(value: &Value, bytes: &'a mut [u8; NUMERIC_BYTES]) -> Option<&'a [u8]> {
    /// The factor that pads the last base-10,000 digit with zeros, indexed by the number of decimal places in that
    /// digit.
    const PADDING_FACTORS: [u128; DECIMALS_PER_DIGIT as usize] = [1, 1000, 100, 10];
    let (is_negative, magnitude, scale) = match value {
        Value::Decimal(number) => {
            let magnitude = u128::try_from(number.unscaled.magnitude()).ok()?;
            (number.unscaled.sign() == Sign::Minus, magnitude, u16::try_from(number.scale).ok()?)
        }
        Value::String(text) => decimal_text(text)?,
        value => {
            let number = value.as_i64()?;
            (number < 0, number.unsigned_abs().into(), 0)
        }
    };
    if u32::from(scale) > MAX_SCALE {
        return None;
    }
    let mut start = bytes.len();
    let mut prepend = |part: u16| {
        start -= 2;
        bytes[start..start + 2].copy_from_slice(&part.to_be_bytes());
    };
    let mut rest = magnitude.checked_mul(PADDING_FACTORS[usize::from(scale % DECIMALS_PER_DIGIT)])?;
    let mut count: u16 = 0;
    while rest > 0 {
        // Most numbers fit in 64 bits, and 128-bit division is slow.
        let digit = if let Ok(rest_u64) = u64::try_from(rest) {
            rest = (rest_u64 / BASE).into();
            rest_u64 % BASE
        } else {
            let digit = rest % u128::from(BASE);
            rest /= u128::from(BASE);
            digit as u64
        };
        prepend(digit as u16);
        count += 1;
    }
    // The base-10,000 exponent of the first digit.
    let weight = i32::from(count) - 1 - i32::from(scale.div_ceil(DECIMALS_PER_DIGIT));
    let sign = if is_negative { NEGATIVE } else { POSITIVE };
    // The header, last field first.
    [scale, sign, weight as u16, count].into_iter().for_each(prepend);
    Some(&bytes[start..])
}

#[cfg(test)]
mod tests {
    use connect_api::Decimal;
    use num_bigint::BigInt;

    use super::super::decode::{WireType, decode_value};
    use super::*;
    use crate::connect_type::ConnectType;

    #[test]
    fn dates_round_trip_within_server_range() {
        assert_eq!(
            (epoch_day(-4713, 11, 24), epoch_day(5_874_898, 1, 1)),
            (DATE_RANGE.start.into(), DATE_RANGE.end.into())
        );
        for day in [DATE_RANGE.start, -1, 0, 19_782, DATE_RANGE.end - 1, NEG_INFINITY_DATE, INFINITY_DATE] {
            let encoded = date(day).unwrap().to_be_bytes();
            assert_eq!(decode_value(WireType::Date, ConnectType::Date, &encoded, &Zone::UTC), Ok(Value::Date(day)));
        }
        assert_eq!((date(DATE_RANGE.start - 1), date(DATE_RANGE.end)), (None, None));
    }

    #[test]
    fn times_round_trip_up_to_end_of_day() {
        for ms in [0, 45_296_789, 86_399_999] {
            let encoded = time(ms).unwrap().to_be_bytes();
            assert_eq!(decode_value(WireType::Time, ConnectType::Time, &encoded, &Zone::UTC), Ok(Value::Time(ms)));
        }
        assert_eq!((time(86_400_000), time(86_400_001), time(-1)), (Some(MICROS_PER_DAY), None, None));
    }

    #[test]
    fn timestamps_round_trip_in_each_zone() {
        const FIRST_MS: i64 = MIN_TIMESTAMP_MICROS / MICROS_PER_MILLI;
        let berlin = Zone::parse("Europe/Berlin").unwrap();
        for ms in [FIRST_MS, -62_135_596_800_001, 0, 1_709_210_096_789, 253_402_300_800_000, INFINITY_TIMESTAMP_MS] {
            for zone in [&Zone::UTC, &berlin] {
                let encoded = timestamp(ms, zone).unwrap().to_be_bytes();
                assert_eq!(
                    decode_value(WireType::Timestamp, ConnectType::Timestamp, &encoded, zone),
                    Ok(Value::Timestamp(ms)),
                    "{zone:?}"
                );
            }
        }
        assert_eq!(timestamp(0, &berlin), Some(3_600_000_000 - EPOCH_MICROS));
        assert_eq!((timestamp(FIRST_MS - 1, &Zone::UTC), timestamp(i64::MAX / 1000 + 1, &Zone::UTC)), (None, None));
        assert_eq!(timestamp(NEG_INFINITY_TIMESTAMP_MS, &berlin), Some(i64::MIN));
    }

    #[test]
    fn only_valid_timestamps_in_the_usual_form_are_parsed() {
        assert_eq!(timestamp_text("2024-02-29 12:34:56.789"), timestamp(1_709_210_096_789, &Zone::UTC));
        assert_eq!(timestamp_text("0001-01-01 00:00:00"), timestamp(-62_135_596_800_000, &Zone::UTC));
        assert_eq!(timestamp_text("1999-12-31 23:59:59.999999"), Some(-1));

        for text in ["2023-02-29", "0000-01-01", "2024-01-01 BC", "today"] {
            assert_eq!(date_text(text), None, "{text}");
        }
        for text in ["25:00:00", "00:00:00.1234567", "00:00:00.5+01", "00:00:00 BC"] {
            assert_eq!(time_text(text), None, "{text}");
        }
    }

    #[test]
    fn timestamps_with_a_zone_are_parsed_only_in_utc() {
        assert_eq!(utc_timestamp_text("2000-01-01 00:00:01.000137+00"), Some(1_000_137));
        assert_eq!(utc_timestamp_text("2000-01-01 00:00:01+00:00"), Some(1_000_000));

        for text in ["2000-01-01 00:00:01", "2000-01-01 00:00:01+01", "2000-01-01 00:00:01+00 BC", "infinity+00"] {
            assert_eq!(utc_timestamp_text(text), None, "{text}");
        }
    }

    #[test]
    fn infinite_dates_and_timestamps_are_parsed() {
        assert_eq!(["-infinity", "infinity"].map(date_text), [NEG_INFINITY_DATE, INFINITY_DATE].map(date));

        for parse in [timestamp_text, utc_timestamp_text] {
            assert_eq!(["-infinity", "infinity"].map(parse), [Some(i64::MIN), Some(i64::MAX)]);
        }
    }

    /// Encodes a number and decodes it to the string that the server would display.
    fn round_trip(number: impl Into<Value>) -> Option<String> {
        let mut bytes = [0; NUMERIC_BYTES];
        let encoded = numeric(&number.into(), &mut bytes)?;
        match decode_value(WireType::Numeric, ConnectType::String, encoded, &Zone::UTC) {
            Ok(Value::String(text)) => Some(text.to_string()),
            other => panic!("{encoded:?} was decoded as {other:?}"),
        }
    }

    #[test]
    fn numbers_keep_digits_and_scale() {
        for count in 1..=34 {
            let (ones, nines, power) = ("1".repeat(count), "9".repeat(count), format!("1{}", "0".repeat(count)));
            let mixed = &"1200340000056789000012345678901234"[..count];
            for digits in [ones.as_str(), nines.as_str(), power.as_str(), mixed, "0"] {
                for scale in (0..=41).chain([1000, MAX_SCALE as i32]) {
                    let unscaled: BigInt = digits.parse().unwrap();
                    for number in [Decimal::new(unscaled.clone(), scale), Decimal::new(-unscaled, scale)] {
                        assert_eq!(round_trip(number.clone()), Some(number.to_plain_string()));
                        assert_eq!(round_trip(number.to_plain_string()), Some(number.to_plain_string()));
                    }
                }
            }
        }
        for number in [0, 9999, 10_000, i64::MAX, i64::MIN] {
            assert_eq!(round_trip(number), Some(number.to_string()));
        }
    }

    #[test]
    fn out_of_range_numbers_fall_back_to_text() {
        let long: BigInt = "9".repeat(40).parse().unwrap();
        for number in [Decimal::new(long, 2), Decimal::new(12, -3), Decimal::new(1, MAX_SCALE as i32 + 1)] {
            assert_eq!(round_trip(number), None);
        }
        assert_eq!(round_trip(0.5), None);

        for text in ["", "-", ".5", "1.2.3", "1e3", "NaN", "+1", "1234567890123456789x"] {
            assert_eq!(round_trip(text.to_owned()), None, "{text}");
        }
    }
}
