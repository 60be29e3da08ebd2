//! Formats floating-point numbers as specified for `Double.toString` and `Float.toString` in Java 19 and later.
//!
//! The specification selects the shortest decimal that rounds to the value, and the closest one if there are several.
//! `ryu` computes that decimal. This module adds Java's notation and its two-digit rule: if one digit would be enough,
//! the closest decimal with up to two digits is used instead.
//!
//! Earlier Java versions print some values differently, such as `1.9999999999999998E23` for `2.0E23`. Both spellings
//! parse to the same value.

use std::ops::Range;

use super::integers::{write_java_long, write_millionths, write_up_to_eight_digits};

/// Magnitudes that Java prints without an exponent.
const PLAIN_RANGE: Range<f64> = 1e-3..1e7;

/// Formats a number like `Double.toString` in Java 19 and later: `1.0`, `1.0E7`, `9.999E-4`, `-0.0`, `NaN`, `Infinity`.
pub fn java_double(number: f64) -> String {
    let mut text = Vec::new();
    write_java_double(&mut text, number);
    // The output is ASCII.
    String::from_utf8(text).unwrap_or_default()
}

/// Appends the output of [`java_double`] to `out`.
pub fn write_java_double(out: &mut Vec<u8>, number: f64) {
    if !try_write_fast(out, number) {
        write_shortest(out, number, number.is_subnormal());
    }
}

/// Formats a number like `Float.toString` in Java 19 and later.
pub fn java_float(number: f32) -> String {
    let mut text = Vec::new();
    write_shortest(&mut text, number, number.is_subnormal());
    // The output is ASCII.
    String::from_utf8(text).unwrap_or_default()
}

/// Fast path for numbers with at most six decimal places, which covers most record data. Returns `false`, without
/// writing, for other numbers and for those that need an exponent.
///
/// The number is rounded to six decimal places. If that decimal converts back to the same double, it is also what Java
/// prints, because two different decimals of up to 15 digits never convert to the same double.
fn try_write_fast(out: &mut Vec<u8>, number: f64) -> bool {
    // The type is signed because converting a double to or from `i64` takes one instruction; `u64` takes ten.
    const MILLION: i64 = 1_000_000;
    let magnitude = number.abs();
    if !PLAIN_RANGE.contains(&magnitude) {
        return false;
    }
    let millionths = (magnitude * MILLION as f64 + 0.5) as i64;
    if millionths as f64 / MILLION as f64 != magnitude {
        return false;
    }
    if number < 0.0 {
        out.push(b'-');
    }
    write_up_to_eight_digits(out, (millionths / MILLION) as u64);
    write_millionths(out, (millionths % MILLION) as u64);
    true
}

fn write_shortest(out: &mut Vec<u8>, number: impl ryu::Float + Into<f64>, is_subnormal: bool) {
    let value: f64 = number.into();
    if let Some(text) = format_special(value) {
        return out.extend_from_slice(text.as_bytes());
    }
    let mut buffer = ryu::Buffer::new();
    let shortest = buffer.format_finite(number);
    if PLAIN_RANGE.contains(&value.abs()) {
        // `ryu` uses the same notation as Java in this range.
        return out.extend_from_slice(shortest.as_bytes());
    }
    if value < 0.0 {
        out.push(b'-');
    }
    if is_subnormal && !shortest.contains('.') {
        // One digit would be enough, so apply the two-digit rule (see the module documentation). Only subnormal numbers
        // are spaced widely enough for the second digit to be nonzero.
        write_scientific(out, &format!("{:.1e}", value.abs()));
    } else {
        write_scientific(out, shortest.trim_start_matches('-'));
    }
}

/// Appends a positive decimal, such as `0.00012`, `12000000.0` or `1e23`, in the form `d.dddEn`.
fn write_scientific(out: &mut Vec<u8>, decimal: &str) {
    let (mantissa, exponent) = decimal.split_once('e').unwrap_or((decimal, "0"));
    let exponent: i64 = exponent.parse().expect("a formatted float has an integer exponent");
    let integer_digits = mantissa.find('.').unwrap_or(mantissa.len());
    let leading_zeros = mantissa.bytes().filter(|&byte| byte != b'.').take_while(|&byte| byte == b'0').count();
    let mut digits = mantissa.trim_matches(['0', '.']).bytes().filter(|&byte| byte != b'.');
    out.extend(digits.next());
    out.extend([b'.', digits.next().unwrap_or(b'0')]);
    out.extend(digits);
    out.push(b'E');
    write_java_long(out, exponent + integer_digits as i64 - leading_zeros as i64 - 1);
}

fn format_special(number: f64) -> Option<&'static str> {
    if number.is_nan() {
        Some("NaN")
    } else if number.is_infinite() {
        Some(if number > 0.0 { "Infinity" } else { "-Infinity" })
    } else if number == 0.0 {
        Some(if number.is_sign_negative() { "-0.0" } else { "0.0" })
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_doubles_like_java() {
        let cases: &[(f64, &str)] = &[
            (1.0, "1.0"),
            (-1.5, "-1.5"),
            (0.1, "0.1"),
            (100.0, "100.0"),
            (1e7, "1.0E7"),
            (9999999.0, "9999999.0"),
            (1e-3, "0.001"),
            (9.999e-4, "9.999E-4"),
            (1e-5, "1.0E-5"),
            (1.23456789125e8, "1.23456789125E8"),
            (1e300, "1.0E300"),
            (f64::from_bits(1), "4.9E-324"),
            (9223372036854775808.0, "9.223372036854776E18"),
            (f64::MAX, "1.7976931348623157E308"),
            (f64::MIN_POSITIVE, "2.2250738585072014E-308"),
            (0.30000000000000004, "0.30000000000000004"),
            (1.0 / 3.0, "0.3333333333333333"),
            (123456.789, "123456.789"),
            (-0.0, "-0.0"),
            (f64::NAN, "NaN"),
            (f64::NEG_INFINITY, "-Infinity"),
            (1e22, "1.0E22"),
            (2e-3, "0.002"),
            (2e-4, "2.0E-4"),
            (-1.2e7, "-1.2E7"),
            // Java 17 prints more digits for these (JDK-4511638).
            (1e23, "1.0E23"),
            (2e23, "2.0E23"),
            (8.41e21, "8.41E21"),
            (7.3879e20, "7.3879E20"),
            // The two-digit rule.
            (1e-323, "9.9E-324"),
            (-2e-323, "-2.0E-323"),
            // Exactly between two shortest decimals: the even one wins.
            (2f64.powi(50) + 0.25, "1.1258999068426242E15"),
        ];
        for &(number, text) in cases {
            assert_eq!(java_double(number), text);
        }
    }

    #[test]
    fn formats_floats_like_java() {
        let cases: &[(f32, &str)] = &[
            (1.1, "1.1"),
            (16777216.0, "1.6777216E7"),
            (3.4e38, "3.4E38"),
            (f32::MAX, "3.4028235E38"),
            (f32::from_bits(1), "1.4E-45"),
            (0.3, "0.3"),
            (1e10, "1.0E10"),
            (-0.0, "-0.0"),
            (33554432.0, "3.3554432E7"),
            (123456792.0, "1.2345679E8"),
            (0.001, "0.001"),
            (f32::from_bits(7), "9.8E-45"),
        ];
        for &(number, text) in cases {
            assert_eq!(java_float(number), text);
        }
    }

    #[test]
    fn fast_path_matches_general_algorithm() {
        let mut state = 0x9e3779b97f4a7c15u64;
        let mut fast_path_count = 0;
        for round in 0..20_000 {
            state = state.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
            let decimal = (state >> 24) as f64 / 10f64.powi(round % 8);
            for number in [decimal, -decimal, f64::from_bits(decimal.to_bits() + 1), f64::from(round) / 100.0] {
                let mut text = Vec::new();
                if try_write_fast(&mut text, number) {
                    let mut expected = Vec::new();
                    write_shortest(&mut expected, number, false);
                    assert_eq!(text, expected, "{number}");
                    fast_path_count += 1;
                }
            }
        }
        assert!(fast_path_count > 20_000, "{fast_path_count}");
        assert!(!try_write_fast(&mut Vec::new(), 0.1 + 0.2));
    }

    #[test]
    fn formatted_numbers_round_trip() {
        let mut state = 0x9e3779b97f4a7c15u64;
        for _ in 0..20_000 {
            state = state.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
            let double = f64::from_bits(state);
            if double.is_finite() {
                assert_eq!(java_double(double).parse(), Ok(double));
            }
            let float = f32::from_bits((state >> 32) as u32);
            if float.is_finite() {
                assert_eq!(java_float(float).parse(), Ok(float));
            }
        }
    }
}
