//! Formats and parses numbers, dates, JSON and regular expressions as Java does, for cases where the exact text
//! matters. The equivalent of `BigDecimal.toString` is the `Display` implementation of [`Decimal`](crate::Decimal).

pub mod calendar;
mod digits;
mod integers;
mod json;
mod pattern;

pub use digits::{java_double, java_float, write_java_double};
pub use integers::write_java_long;
pub use json::write_json_text;
pub use pattern::{rust_pattern, whole_pattern};

/// Parses an already trimmed string like Java's `Double.parseDouble`, returning `None` where Java throws. Unlike Rust's
/// parser, it rejects `inf` and allows a trailing `d` or `f`. Hexadecimal numbers are not supported.
pub fn parse_java_double(text: &str) -> Option<f64> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    if matches!(unsigned, "NaN" | "Infinity") {
        return text.parse().ok();
    }
    let number = text.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(text);
    let has_only_decimal_chars =
        number.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'.' | b'e' | b'E' | b'+' | b'-'));
    if has_only_decimal_chars { number.parse().ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_doubles_like_java() {
        for (text, value) in [("1", 1.0), ("+5", 5.0), ("1d", 1.0), (".5", 0.5), ("5.", 5.0), ("1e3F", 1000.0)] {
            assert_eq!(parse_java_double(text), Some(value), "{text}");
        }
        assert!(parse_java_double("NaN").is_some_and(f64::is_nan));
        assert_eq!(parse_java_double("-Infinity"), Some(f64::NEG_INFINITY));
        for text in ["", "inf", "nan", "infinity", "0x10", "1_0", "d", "1dd", "e", "--1", "1e"] {
            assert_eq!(parse_java_double(text), None, "{text}");
        }
    }
}
