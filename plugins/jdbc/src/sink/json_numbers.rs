//! Finds the numbers that MySQL's `JSON` type rounds. It stores each as a 64-bit integer or as a double.

/// Every number with at most this many characters has a double that prints as the same number.
const SAFE_LENGTH: usize = 15;

pub(super) fn has_rounded_number(json: &str) -> bool {
    let mut is_quoted = false;
    let mut is_escaped = false;

    let is_outside_number = move |letter: char| {
        is_quoted ^= letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;

        is_quoted || !matches!(letter, '0'..='9' | '.' | '-' | '+' | 'e' | 'E')
    };
    json.split(is_outside_number).any(is_rounded)
}

fn is_rounded(number: &str) -> bool {
    if number.len() <= SAFE_LENGTH || number.parse::<i64>().is_ok() || number.parse::<u64>().is_ok() {
        return false;
    }

    number.parse().is_ok_and(|double: f64| significant_digits(&format!("{double:e}")) != significant_digits(number))
}

fn significant_digits(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();

    mantissa.replace(['-', '.'], "").trim_matches('0').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_numbers_that_lose_digits_count() {
        assert!(has_rounded_number(r#"{"a\\": 1234567890.123456789}"#));
        assert!(has_rounded_number("[18446744073709551617]"));

        assert!(!has_rounded_number(r#"["\" 1234567890.123456789", true, 18446744073709551615]"#));
        assert!(!has_rounded_number("[0.30000000000000004, -1.50000000000000000000]"));
    }
}
