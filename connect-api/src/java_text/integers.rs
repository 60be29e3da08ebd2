//! Formats integers quickly, eight digits at a time. A simple loop would need a division and a store for every digit.

/// The smallest number with more than eight digits.
const EIGHT_DIGIT_LIMIT: u64 = 100_000_000;
/// The ASCII digit `0` in each of eight bytes.
const ASCII_ZEROS: u64 = u64::from_ne_bytes([b'0'; 8]);

/// Appends a number formatted like Java's `Long.toString`.
#[inline]
pub fn write_java_long(out: &mut Vec<u8>, number: i64) {
    if number < 0 {
        out.push(b'-');
    }
    let magnitude = number.unsigned_abs();
    if magnitude < EIGHT_DIGIT_LIMIT {
        write_up_to_eight_digits(out, magnitude);
    } else {
        write_over_eight_digits(out, magnitude);
    }
}

/// Appends a number of more than eight digits.
fn write_over_eight_digits(out: &mut Vec<u8>, number: u64) {
    let (mut high, low) = (number / EIGHT_DIGIT_LIMIT, number % EIGHT_DIGIT_LIMIT);
    if high >= EIGHT_DIGIT_LIMIT {
        write_up_to_eight_digits(out, high / EIGHT_DIGIT_LIMIT);
        high %= EIGHT_DIGIT_LIMIT;
        out.extend_from_slice(&(packed_digits(high) | ASCII_ZEROS).to_le_bytes());
        out.extend_from_slice(&(packed_digits(low) | ASCII_ZEROS).to_le_bytes());
        return;
    }
    let [high_text, low_text] = [high, low].map(|part| u128::from(packed_digits(part) | ASCII_ZEROS));
    let count = digit_count(high);
    let end = out.len() + count + 8;
    out.extend_from_slice(&((high_text | low_text << 64) >> (8 * (8 - count))).to_le_bytes());
    out.truncate(end);
}

/// Appends a number of up to eight digits.
#[inline]
pub(super) fn write_up_to_eight_digits(out: &mut Vec<u8>, number: u64) {
    let count = digit_count(number);
    let end = out.len() + count;
    // Drop the leading zeros, but keep at least one digit.
    out.extend_from_slice(&((packed_digits(number) | ASCII_ZEROS) >> (8 * (8 - count))).to_le_bytes());
    out.truncate(end);
}

/// Returns the number of digits in a number of up to eight digits. Zero counts as one digit. The count could be derived
/// from the formatted digits, but computing it directly is four times faster, and the next write cannot start until the
/// count is known.
#[inline]
fn digit_count(number: u64) -> usize {
    // 1 is the only odd power of ten, so setting the low bit changes the count only for 0.
    (number as u32 | 1).ilog10() as usize + 1
}

/// Appends a decimal point and six digits, dropping trailing zeros but keeping at least one digit.
#[inline]
pub(super) fn write_millionths(out: &mut Vec<u8>, number: u64) {
    // Scale to eight digits, of which the first six are the fraction.
    let digits = packed_digits(number * 100);
    let count = match number % 10_000 {
        // Most record data has at most two decimal places. In that case, count them from `number`, so that the CPU does
        // not have to wait for `digits`.
        0 => 1 + usize::from(!number.is_multiple_of(100_000)),
        _ => 8 - digits.leading_zeros() as usize / 8,
    };
    let end = out.len() + 1 + count;
    out.extend_from_slice(&((digits | ASCII_ZEROS) << 8 | u64::from(b'.')).to_le_bytes());
    out.truncate(end);
}

/// Returns the eight digits of a number below [`EIGHT_DIGIT_LIMIT`], one per byte, with the first digit in the lowest
/// byte. The number is split into two groups of four digits, held in one word so that one multiplication divides both.
/// The groups are split in the same way into pairs, and then into single digits.
#[inline]
fn packed_digits(number: u64) -> u64 {
    let four_digit_groups = (number / 10_000) | ((number % 10_000) << 32);
    // Up to 9999, x / 100 is x * 10486 / 2^20.
    let hundreds = ((four_digit_groups * 10_486) >> 20) & 0x0000_007f_0000_007f;
    let two_digit_groups = hundreds | ((four_digit_groups - 100 * hundreds) << 16);
    // Up to 99, x / 10 is x * 103 / 2^10.
    let tens = ((two_digit_groups * 103) >> 10) & 0x000f_000f_000f_000f;
    tens | ((two_digit_groups - 10 * tens) << 8)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(write: impl Fn(&mut Vec<u8>)) -> String {
        let mut out = b"text ".to_vec();
        write(&mut out);
        String::from_utf8(out).unwrap().split_off(5)
    }

    #[test]
    fn all_lengths_are_written() {
        let mut number = 0i64;
        for digit in [1, 0, 9, 2, 0, 0, 3, 8, 4, 0, 7, 5, 6, 0, 0, 1, 9, 0, 5] {
            number = number * 10 + digit;
            for near in [number - 1, number, -number] {
                assert_eq!(text(|out| write_java_long(out, near)), near.to_string());
            }
        }
        for power in 0..19 {
            let number = 10i64.pow(power);
            for near in [number - 1, number] {
                assert_eq!(text(|out| write_java_long(out, near)), near.to_string());
            }
        }
        for number in [i64::MIN, i64::MAX] {
            assert_eq!(text(|out| write_java_long(out, number)), number.to_string());
        }
    }

    #[test]
    fn all_four_digit_groups_are_formatted() {
        for group in 0..10_000u64 {
            let number = group * 10_000 + (9_999 - group);
            assert_eq!(text(|out| write_up_to_eight_digits(out, number)), number.to_string());
        }
    }

    #[test]
    fn fraction_drops_trailing_zeros() {
        for (number, expected) in
            [(0, ".0"), (500_000, ".5"), (50_000, ".05"), (120_000, ".12"), (123_000, ".123"), (1, ".000001")]
        {
            assert_eq!(text(|out| write_millionths(out, number)), expected);
        }
    }
}
