//! Parses arbitrary-precision decimals and money values.

use connect_api::{ByteString, Decimal, SchemaRef, Value};
use num_bigint::{BigInt, Sign};

use super::{INVALID_NUMBER, ParseResult, build_struct};
use crate::records::modes::DecimalMode;

const NOT_FINITE: &str = "NaN and infinite values require decimal.handling.mode=string or double";

/// The largest number of digits for which every integer fits in 64 bits.
const SHORT_DIGITS_MAX: usize = 18;

/// Parses a decimal with a fixed scale.
pub(super) fn decimal(text: &str, scale: i32) -> ParseResult {
    let number = finite(text)?;
    rescale(number, scale).map(Value::from).ok_or("the value has more fraction digits than the column's scale")
}

/// Parses a decimal with its own scale, ignoring trailing zeros.
pub(super) fn variable_decimal(schema: &SchemaRef, text: &str) -> ParseResult {
    let number = finite(without_trailing_zeros(text))?;
    build_struct(schema, vec![Value::Int32(number.scale), Value::Bytes(number.to_bytes())])
}

pub(super) fn without_trailing_zeros(text: &str) -> &str {
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }
}

/// Returns the number as a string, padded with zeros to the column's scale.
pub(super) fn decimal_string(text: &ByteString, scale: i32) -> Value {
    let fraction_digits = text.split_once('.').map_or(0, |(_, fraction)| fraction.len());
    let padding = usize::try_from(scale).unwrap_or(0).saturating_sub(fraction_digits);
    match &**text {
        // Debezium's names for the special values.
        "NaN" => Value::text("NAN"),
        "Infinity" => Value::text("POSITIVE_INFINITY"),
        "-Infinity" => Value::text("NEGATIVE_INFINITY"),
        _ if padding == 0 => Value::String(text.clone()),
        number => {
            Value::from(format!("{number}{}{}", if fraction_digits == 0 { "." } else { "" }, "0".repeat(padding)))
        }
    }
}

/// Parses an amount such as `-$1,234.50`, as formatted with `lc_monetary=C`.
pub(super) fn money(text: &str, mode: DecimalMode, scale: i32) -> ParseResult {
    const INVALID_MONEY: &str = "expected a money value in the format of lc_monetary=C";
    let amount_start = text.find(|ch: char| ch.is_ascii_digit() || ch == '.').ok_or(INVALID_MONEY)?;
    let sign = if text.starts_with(['-', '(']) { "-" } else { "" };
    let amount = format!("{sign}{}", text[amount_start..].trim_end_matches(')').replace(',', ""));
    let number = parse(&amount).ok_or(INVALID_MONEY)?;
    match mode {
        DecimalMode::Precise | DecimalMode::PreciseOrText => Ok(Value::from(round_to_scale(number, scale))),
        DecimalMode::Double => amount.parse().map(Value::Float64).map_err(|_| INVALID_MONEY),
        DecimalMode::Text => Ok(Value::from(amount)),
    }
}

fn finite(text: &str) -> Result<Decimal, &'static str> {
    match text {
        "NaN" | "Infinity" | "-Infinity" => Err(NOT_FINITE),
        number => parse(number).ok_or(INVALID_NUMBER),
    }
}

/// Parses a number without an exponent.
fn parse(text: &str) -> Option<Decimal> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let (sign, unsigned) = whole.strip_prefix('-').map_or((1, whole), |unsigned| (-1, unsigned));
    let digits = unsigned.bytes().chain(fraction.bytes());
    if !digits.clone().all(|digit| digit.is_ascii_digit()) {
        return None;
    }

    let unscaled: BigInt = match unsigned.len() + fraction.len() {
        1..=SHORT_DIGITS_MAX => digits.fold(0i64, |number, digit| number * 10 + sign * i64::from(digit - b'0')).into(),
        _ => format!("{whole}{fraction}").parse().ok()?,
    };
    Some(Decimal::new(unscaled, i32::try_from(fraction.len()).ok()?))
}

/// Rescales a number. Returns `None` if that would lose digits.
fn rescale(number: Decimal, scale: i32) -> Option<Decimal> {
    if number.scale == scale {
        return Some(number);
    }

    let power = BigInt::from(10).pow(scale.abs_diff(number.scale));
    if scale >= number.scale {
        return Some(Decimal::new(number.unscaled * power, scale));
    }
    let unscaled = &number.unscaled / &power;
    (&unscaled * &power == number.unscaled).then(|| Decimal::new(unscaled, scale))
}

/// Rounds to `scale`, with ties away from zero.
fn round_to_scale(number: Decimal, scale: i32) -> Decimal {
    let power = BigInt::from(10).pow(scale.abs_diff(number.scale));
    if scale >= number.scale {
        return Decimal::new(number.unscaled * power, scale);
    }
    let half = &power / BigInt::from(2);
    let half = if number.unscaled.sign() == Sign::Minus { -half } else { half };
    // Integer division truncates toward zero.
    Decimal::new((number.unscaled + half) / power, scale)
}
