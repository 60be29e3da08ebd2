//! Reads and writes JSON, byte for byte like Jackson and independently of schemas. This crate is used for the keys of
//! the offsets topic and by the JSON converter. serde_json is not suitable, because it formats floats, escapes strings
//! and accepts input differently.
//!
//! This crate uses only the value types of connect_api and no other workspace crate. [`Json::read`] parses,
//! [`Json::write`] and the [`writer`] module serialize, and [`number`] handles Java's number formats. Recursion is
//! limited to [`MAX_DEPTH`].

use bytes::Bytes;
use bytestring::ByteString;
use connect_api::{Decimal, Value};
use num_bigint::BigInt;

mod names;
pub mod number;
mod object;
mod reader;
pub mod writer;

pub use names::{NameCache, intern_name};
pub use object::Object;
pub use reader::{Parser, ReadError};
pub use writer::WriteError;

/// The maximum nesting depth of arrays and objects (Jackson: `StreamReadConstraints`, `StreamWriteConstraints`).
pub const MAX_DEPTH: usize = 1000;
/// The maximum number of characters in a number, excluding its sign (Jackson: `StreamReadConstraints`).
pub const MAX_NUMBER_CHARACTERS: usize = 1000;
/// The maximum length of a string in bytes. Jackson counts UTF-16 code units instead.
pub const MAX_STRING_BYTES: usize = 20_000_000;
/// The maximum length of a field name in bytes.
pub const MAX_NAME_BYTES: usize = 50_000;

/// A JSON value.
// The enum discriminant is a full word, as in `Value`, because that makes moving values faster.
#[repr(u64)]
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Json {
    /// `null`.
    #[default]
    Null,
    /// `true` or `false`.
    Boolean(bool),
    /// An integer, written without a decimal point or exponent, that fits in 64 bits.
    Integer(i64),
    /// An integer that does not fit in 64 bits.
    BigInteger(BigInt),
    /// A number with a decimal point or exponent. It is stored as text so that the caller can choose the numeric type.
    Fraction(ByteString),
    /// A string. If it contained no escapes, it is a slice of the input.
    String(ByteString),
    /// An array.
    Array(Vec<Json>),
    /// An object, with its fields in order.
    Object(Object),
}

/// A field's name, the byte offset of its value, and the value.
pub type FieldWithOffset = (ByteString, usize, Json);

impl Json {
    /// Parses one JSON document as leniently as Kafka's `JsonDeserializer`: trailing input is ignored, numbers may have
    /// leading zeros and a UTF-8 byte order mark is skipped. Returns `None` for empty or whitespace-only input
    /// (Jackson: the missing node).
    ///
    /// Comments, single quotes, `NaN`, trailing commas and similar extensions are errors. So is UTF-16 or UTF-32 input,
    /// which Jackson would auto-detect. An escaped unpaired surrogate becomes U+FFFD.
    pub fn read(bytes: &Bytes) -> Result<Option<Json>, ReadError> {
        Parser::new(bytes, None).into_json()
    }

    /// Parses a document directly into schemaless Connect data. Equivalent to [`Json::read`] followed by
    /// [`Json::into_value`].
    pub fn read_value(bytes: &Bytes, names: &mut NameCache) -> Result<Option<Value>, ReadError> {
        Parser::new(bytes, Some(names)).into_value()
    }

    /// Returns the fields if this is an object.
    pub fn as_object(&self) -> Option<&Object> {
        match self {
            Json::Object(fields) => Some(fields),
            _ => None,
        }
    }

    /// Returns the elements if this is an array.
    pub fn as_array(&self) -> Option<&[Json]> {
        match self {
            Json::Array(items) => Some(items),
            _ => None,
        }
    }

    /// Returns the contents if this is a string.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Json::String(text) => Some(text),
            _ => None,
        }
    }

    /// Returns whether this is a number of any kind.
    pub fn is_number(&self) -> bool {
        matches!(self, Json::Integer(_) | Json::BigInteger(_) | Json::Fraction(_))
    }

    /// Returns the low 64 bits of the integer part, like Java's `longValue`, or 0 if this is not a number.
    pub fn to_i64_wrapping(&self) -> i64 {
        match self {
            Json::Integer(number) => *number,
            Json::BigInteger(number) => low_64_bits(number),
            Json::Fraction(text) => whole_part_low_64_bits(text),
            _ => 0,
        }
    }

    /// Returns the nearest double, like Java's `doubleValue`, or 0 if this is not a number. `-0.0` becomes
    /// positive zero.
    pub fn to_f64(&self) -> f64 {
        match self {
            Json::Integer(number) => *number as f64,
            // Rust can parse every number that the reader accepts.
            Json::BigInteger(number) => number.to_string().parse().unwrap_or(f64::NAN),
            Json::Fraction(text) => fraction_to_f64(text),
            _ => 0.0,
        }
    }

    /// Returns the nearest float, like Java's `floatValue`, or 0 if this is not a number.
    pub fn to_f32(&self) -> f32 {
        match self {
            Json::Integer(number) => *number as f32,
            Json::BigInteger(number) => number.to_string().parse().unwrap_or(f32::NAN),
            Json::Fraction(text) if is_zero(text) => 0.0,
            Json::Fraction(text) => text.parse().unwrap_or(f32::NAN),
            _ => 0.0,
        }
    }

    /// Returns the exact value with the scale it was written with, or `None` if this is not a number.
    pub fn to_decimal(&self) -> Option<Decimal> {
        match self {
            Json::Integer(number) => Some(Decimal { unscaled: (*number).into(), scale: 0 }),
            Json::BigInteger(number) => Some(Decimal { unscaled: number.clone(), scale: 0 }),
            Json::Fraction(text) => number::parse_decimal(text),
            _ => None,
        }
    }

    /// Converts to schemaless Connect data. Numbers become INT64 (wrapping on overflow) or FLOAT64, and objects become
    /// maps. For parsed values, recursion is limited to [`MAX_DEPTH`].
    pub fn into_value(self) -> Value {
        match self {
            Json::Null => Value::Null,
            Json::Boolean(flag) => Value::Boolean(flag),
            Json::Integer(number) => Value::Int64(number),
            Json::BigInteger(_) => Value::Int64(self.to_i64_wrapping()),
            Json::Fraction(_) => Value::Float64(self.to_f64()),
            Json::String(text) => Value::String(text),
            // Use loops, because each iterator adapter would add a stack frame at every nesting level.
            Json::Array(items) => {
                let mut values = Vec::with_capacity(items.len());
                for item in items {
                    values.push(item.into_value());
                }
                Value::from(values)
            }
            Json::Object(fields) => {
                let mut entries = Vec::with_capacity(fields.len());
                for (name, value) in fields {
                    entries.push((Value::String(name), value.into_value()));
                }
                Value::from(entries)
            }
        }
    }
}

/// Hashes a name to a single bit of a 64-bit mask. Names with different bits are never equal, and most distinct names
/// get different bits, so few names need to be compared.
#[inline]
pub fn name_bit(name: &str) -> u64 {
    1 << (name_hash(name) % 64)
}

/// A cheap hash that rarely collides within a small set of names.
#[inline]
fn name_hash(name: &str) -> usize {
    let bytes = name.as_bytes();
    let [.., before_last, last] = bytes else { return bytes.first().map_or(0, |byte| usize::from(*byte)) };
    bytes.len() + usize::from(bytes[0]) + 17 * usize::from(*last) + 23 * usize::from(*before_last)
}

/// Returns the length of the prefix that needs no escaping, which ends at the first quote, backslash or control
/// character. See [`plain_prefix_len_in_word`] for `extra_mask`.
#[inline]
fn plain_prefix_len(text: &[u8], extra_mask: u64) -> usize {
    let mut rest = text;
    while let Some((word, tail)) = rest.split_first_chunk() {
        let plain = plain_prefix_len_in_word(u64::from_le_bytes(*word), extra_mask);
        if plain < 8 {
            return text.len() - rest.len() + plain;
        }
        rest = tail;
    }
    // The zero padding counts as control characters, which ends the prefix.
    text.len() - rest.len() + plain_prefix_len_in_word(first_word(rest), extra_mask)
}

/// Loads up to eight bytes as a little-endian word, padded with zeros.
#[inline]
fn first_word(text: &[u8]) -> u64 {
    if let Some(eight) = text.first_chunk() {
        return u64::from_le_bytes(*eight);
    }
    match (text.first_chunk(), text.last_chunk()) {
        (Some(first), Some(last)) => {
            let [first, last] = [*first, *last].map(|four| u64::from(u32::from_le_bytes(four)));
            first | last << (8 * (text.len() - 4))
        }
        _ if text.is_empty() => 0,
        // For one to three bytes, load the first, middle and last byte. Some of these may be the same byte.
        _ => [0, text.len() / 2, text.len() - 1]
            .iter()
            .fold(0, |word, index| word | u64::from(text[*index]) << (8 * index)),
    }
}

/// Returns how many leading bytes of `word` need no escaping. If `extra_mask` is [`STOP_ABOVE_U_FFFF`], the first byte
/// of a character above U+FFFF also needs escaping.
#[inline]
fn plain_prefix_len_in_word(word: u64, extra_mask: u64) -> usize {
    const ONES: u64 = u64::from_ne_bytes([1; 8]);
    const HIGH: u64 = ONES << 7;
    // Each subtraction sets the high bit of every byte below its limit. Borrows can also set bits after the first
    // match, which is harmless.
    let control = word.wrapping_sub(ONES * b' ' as u64);
    let quote = (word ^ (ONES * b'"' as u64)).wrapping_sub(ONES);
    let backslash = (word ^ (ONES * b'\\' as u64)).wrapping_sub(ONES);
    // In UTF-8, only the first byte of a character above U+FFFF has its top four bits set.
    let above_u_ffff = word & word << 1 & word << 2 & word << 3 & extra_mask;
    ((control | quote | backslash) & !word & HIGH | above_u_ffff).trailing_zeros() as usize / 8
}

/// The mask that makes [`plain_prefix_len_in_word`] stop only at quotes, backslashes and control characters.
const NO_EXTRA_STOPS: u64 = 0;
/// The mask that makes [`plain_prefix_len_in_word`] stop at characters above U+FFFF.
const STOP_ABOVE_U_FFFF: u64 = u64::from_ne_bytes([0x80; 8]);

fn low_64_bits(number: &BigInt) -> i64 {
    let magnitude = number.magnitude().iter_u64_digits().next().unwrap_or(0) as i64;
    if number.sign() == num_bigint::Sign::Minus { magnitude.wrapping_neg() } else { magnitude }
}

fn fraction_to_f64(text: &str) -> f64 {
    if let Some(number) = read_short_fraction(text) {
        return number;
    }
    if is_zero(text) { 0.0 } else { text.parse().unwrap_or(f64::NAN) }
}

/// The maximum number of digits supported by [`short_fraction`].
const SHORT_FRACTION_DIGITS: usize = 15;

/// Computes `digits / 10^decimal_places`. Both operands are exactly representable, so the result is the nearest double.
#[inline]
fn short_fraction(digits: i64, decimal_places: usize) -> f64 {
    const POWERS: [f64; SHORT_FRACTION_DIGITS + 1] =
        [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15];
    digits as f64 / POWERS[decimal_places]
}

/// Fast path for parsing a short number that consists only of digits and a decimal point.
#[inline]
fn read_short_fraction(text: &str) -> Option<f64> {
    if text.len() > SHORT_FRACTION_DIGITS + 1 {
        return None;
    }
    let (mut digits, mut decimal_places) = (0, None);
    for (index, byte) in text.bytes().enumerate() {
        match byte {
            b'0'..=b'9' => digits = digits * 10 + i64::from(byte - b'0'),
            b'.' if decimal_places.is_none() => decimal_places = Some(text.len() - index - 1),
            _ => return None,
        }
    }
    decimal_places.map(|decimal_places| short_fraction(digits, decimal_places))
}

/// Returns whether all digits before the exponent are zero.
fn is_zero(text: &str) -> bool {
    text.bytes().take_while(|byte| !matches!(byte, b'e' | b'E')).all(|byte| !(b'1'..=b'9').contains(&byte))
}

fn whole_part_low_64_bits(text: &str) -> i64 {
    let Some(Decimal { unscaled, scale }) = number::parse_decimal(text) else { return 0 };
    if scale <= -64 {
        // The number is a multiple of 10^64, and hence of 2^64, so its low 64 bits are zero.
        return 0;
    }
    // The text is at most MAX_NUMBER_CHARACTERS long, so with a larger scale the integer part is zero.
    match usize::try_from(scale) {
        Ok(scale) if scale > MAX_NUMBER_CHARACTERS => 0,
        Ok(scale) => low_64_bits(&(unscaled / BigInt::from(10).pow(scale as u32))),
        Err(_) => low_64_bits(&(unscaled * BigInt::from(10).pow(scale.unsigned_abs()))),
    }
}

impl From<bool> for Json {
    fn from(flag: bool) -> Json {
        Json::Boolean(flag)
    }
}

impl From<i64> for Json {
    fn from(number: i64) -> Json {
        Json::Integer(number)
    }
}

impl From<i32> for Json {
    fn from(number: i32) -> Json {
        Json::Integer(number.into())
    }
}

/// Uses Java's number format. Like Jackson, converts non-finite numbers to strings.
impl From<f64> for Json {
    fn from(number: f64) -> Json {
        let text = number::double_text(number).into();
        if number.is_finite() { Json::Fraction(text) } else { Json::String(text) }
    }
}

impl From<&str> for Json {
    fn from(text: &str) -> Json {
        Json::String(text.into())
    }
}

impl From<String> for Json {
    fn from(text: String) -> Json {
        Json::String(text.into())
    }
}

impl From<ByteString> for Json {
    fn from(text: ByteString) -> Json {
        Json::String(text)
    }
}

impl From<Vec<Json>> for Json {
    fn from(items: Vec<Json>) -> Json {
        Json::Array(items)
    }
}

impl From<Object> for Json {
    fn from(fields: Object) -> Json {
        Json::Object(fields)
    }
}

impl<T: Into<Json>> From<Option<T>> for Json {
    fn from(value: Option<T>) -> Json {
        value.map_or(Json::Null, Into::into)
    }
}

#[cfg(test)]
mod tests;
