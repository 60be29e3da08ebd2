//! Parses bytes into [`Json`] or directly into Connect data. The parser uses an explicit stack, so deeply nested
//! documents cannot overflow the thread's stack.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::fmt;
use std::hash::Hash;

use bytes::Bytes;
use bytestring::ByteString;
use connect_api::Value;
use num_bigint::{BigInt, BigUint, Sign};

use super::{
    Json, MAX_DEPTH, MAX_NAME_BYTES, MAX_NUMBER_CHARACTERS, MAX_STRING_BYTES, NO_EXTRA_STOPS, NameCache, Object,
    SHORT_FRACTION_DIGITS, fraction_to_f64, name_bit, number, plain_prefix_len, short_fraction,
};

mod parser;

pub use parser::Parser;

const STRING_TOO_LONG: &str = "string is too long";
const OVERFLOW: &str = "number does not fit in 64 bits";

/// The estimated size of a field in bytes, used to preallocate the fields of a record.
const ESTIMATED_FIELD_BYTES: usize = 16;
/// The maximum number of fields to preallocate.
const PREALLOCATED_FIELDS_MAX: usize = 32;
/// Extra capacity for fields that transformations may add.
const SPARE_FIELDS: usize = 4;
/// The largest number of digits for which every integer fits in 64 bits.
const SAFE_DIGITS: usize = 18;
/// The `at_root` argument for a value inside an array or object.
const NOT_AT_ROOT: bool = false;

/// A JSON syntax error and its position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadError {
    /// The zero-based byte offset at which the error was detected.
    pub offset: usize,
    /// A description of the error.
    pub problem: &'static str,
}

impl ReadError {
    /// Returns whether [`Parser::allow_long_strings`] avoids this error.
    pub fn is_long_string(&self) -> bool {
        self.problem == STRING_TOO_LONG
    }

    /// Returns whether [`Parser::reject_overflow`] caused this error.
    pub fn is_overflow(&self) -> bool {
        self.problem == OVERFLOW
    }
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "invalid JSON: {} at byte {}", self.problem, self.offset)
    }
}

impl std::error::Error for ReadError {}

/// A type that the parser can build. Its default value must be null.
pub(super) trait ParseTarget: Default + From<bool> + From<i64> + From<ByteString> {
    /// The type of field names.
    type Name: Clone + Default + Eq + Hash;

    fn name(name: ByteString) -> Self::Name;
    fn name_as_str(name: &Self::Name) -> &str;
    /// Builds an integer that needs more than 64 bits.
    fn big_integer(number: BigInt) -> Self;
    /// Builds `digits / 10^places` for a number of at most [`SHORT_FRACTION_DIGITS`] digits. Returns `None` if this
    /// type stores the number's text instead.
    fn short_fraction(digits: i64, places: usize) -> Option<Self>;
    /// Builds a number with a decimal point or exponent. `shared` returns its text as a slice of the input.
    fn fraction(text: &str, shared: impl FnOnce() -> ByteString) -> Self;
    fn array(items: Vec<Self>) -> Self;
    fn object(fields: Vec<(Self::Name, Self)>) -> Self;
}

impl ParseTarget for Json {
    type Name = ByteString;

    fn name(name: ByteString) -> ByteString {
        name
    }

    fn name_as_str(name: &ByteString) -> &str {
        name
    }

    fn big_integer(number: BigInt) -> Json {
        Json::BigInteger(number)
    }

    fn short_fraction(_: i64, _: usize) -> Option<Json> {
        None
    }

    fn fraction(_: &str, shared: impl FnOnce() -> ByteString) -> Json {
        Json::Fraction(shared())
    }

    fn array(items: Vec<Json>) -> Json {
        Json::Array(items)
    }

    fn object(fields: Vec<(ByteString, Json)>) -> Json {
        Json::Object(Object::from_unique(fields))
    }
}

/// Produces the same result as [`Json::into_value`].
impl ParseTarget for Value {
    type Name = Value;

    fn name(name: ByteString) -> Value {
        Value::String(name)
    }

    fn name_as_str(name: &Value) -> &str {
        name.as_str().unwrap_or_default()
    }

    fn big_integer(number: BigInt) -> Value {
        Json::BigInteger(number).into_value()
    }

    fn short_fraction(digits: i64, places: usize) -> Option<Value> {
        Some(Value::Float64(short_fraction(digits, places)))
    }

    fn fraction(text: &str, _: impl FnOnce() -> ByteString) -> Value {
        Value::Float64(fraction_to_f64(text))
    }

    fn array(items: Vec<Value>) -> Value {
        Value::from(items)
    }

    fn object(fields: Vec<(Value, Value)>) -> Value {
        Value::from(fields)
    }
}

/// An array or object that is still being parsed.
enum OpenContainer<T: ParseTarget> {
    Array(Vec<T>),
    /// An object. If its last field's value is an array or object, the field is null until that value is complete.
    Object(FieldBuffer<T>),
}

/// The fields of an object being parsed. Each name and value is written directly into its slot. Building a field on the
/// stack and then copying it would be slower, because the CPU stalls when it reads a value that was just written in
/// parts.
struct FieldBuffer<T: ParseTarget> {
    /// The parsed fields, followed by empty slots.
    slots: Vec<(T::Name, T)>,
    count: usize,
    /// The bitwise OR of the one-bit hashes of the field names (see [`name_bit`]).
    name_bits: u64,
    /// Whether two names share a bit and may therefore be duplicates.
    may_have_duplicates: bool,
}

impl<T: ParseTarget> FieldBuffer<T> {
    fn with_capacity(capacity: usize) -> Self {
        let mut slots = Vec::with_capacity(capacity + SPARE_FIELDS);
        slots.resize_with(capacity, Default::default);
        FieldBuffer::new(slots)
    }

    fn new(slots: Vec<(T::Name, T)>) -> Self {
        FieldBuffer { slots, count: 0, name_bits: 0, may_have_duplicates: false }
    }

    /// Adds a field and returns its value slot, which is null.
    #[inline]
    fn add(&mut self, name: ByteString, bit: u64) -> &mut T {
        self.may_have_duplicates |= self.name_bits & bit != 0;
        self.name_bits |= bit;
        if self.count == self.slots.len() {
            self.slots.resize_with(2 * self.count + SPARE_FIELDS, Default::default);
        }
        let field = &mut self.slots[self.count];
        self.count += 1;
        init_slot(&mut field.0, T::name(name));
        &mut field.1
    }

    fn finish(mut self) -> Vec<(T::Name, T)> {
        self.slots.truncate(self.count);
        // Release excess capacity. The estimate is too high if the object consists of a few long strings.
        if self.slots.capacity() > 4 * (self.count + SPARE_FIELDS) {
            self.slots.shrink_to(self.count + SPARE_FIELDS);
        }
        if self.may_have_duplicates { dedup_fields::<T>(self.slots) } else { self.slots }
    }
}

/// Overwrites an empty slot without dropping the old value, which owns nothing.
#[inline]
fn init_slot<T>(slot: &mut T, value: T) {
    std::mem::forget(std::mem::replace(slot, value));
}

/// The kind of container that has just been opened.
enum ContainerStart {
    Array,
    Object,
}

impl<T: ParseTarget> OpenContainer<T> {
    fn new(opened: ContainerStart) -> Self {
        match opened {
            ContainerStart::Array => OpenContainer::Array(Vec::new()),
            ContainerStart::Object => OpenContainer::Object(FieldBuffer::new(Vec::new())),
        }
    }

    fn finish(self) -> T {
        match self {
            OpenContainer::Array(items) => T::array(items),
            OpenContainer::Object(fields) => T::object(fields.finish()),
        }
    }

    /// Adds a completed nested array or object.
    fn add_nested(&mut self, inner: T) {
        match self {
            OpenContainer::Array(items) => items.push(inner),
            OpenContainer::Object(fields) => {
                if let Some((_, value)) = fields.slots[..fields.count].last_mut() {
                    *value = inner;
                }
            }
        }
    }
}

struct Reader<'a> {
    bytes: &'a [u8],
    /// The same input as `bytes`, used to create strings that share its buffer.
    shared: &'a Bytes,
    names: Option<&'a mut NameCache>,
    position: usize,
    /// The number of arrays and objects that enclose the value being parsed.
    base_depth: usize,
    allows_long_strings: bool,
    rejects_overflow: bool,
}

impl<'a> Reader<'a> {
    fn new(bytes: &'a Bytes, names: Option<&'a mut NameCache>) -> Self {
        const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
        // Java only checks for a byte order mark if the input has at least four bytes.
        let has_mark = bytes.len() > BYTE_ORDER_MARK.len() && bytes.starts_with(BYTE_ORDER_MARK);
        let position = if has_mark { BYTE_ORDER_MARK.len() } else { 0 };
        Reader {
            bytes,
            shared: bytes,
            names,
            position,
            base_depth: 0,
            allows_long_strings: false,
            rejects_overflow: false,
        }
    }

    fn parse_complete_value<T: ParseTarget>(&mut self) -> Result<T, ReadError> {
        let mut value = T::default();
        let at_root = self.base_depth == 0;
        let mut current = match self.value(&mut value, at_root)? {
            None => return Ok(value),
            Some(ContainerStart::Object) => {
                let capacity = (self.bytes.len() - self.position) / ESTIMATED_FIELD_BYTES;
                OpenContainer::Object(FieldBuffer::with_capacity(capacity.min(PREALLOCATED_FIELDS_MAX)))
            }
            Some(opened) => OpenContainer::new(opened),
        };
        let mut parents: Vec<OpenContainer<T>> = Vec::new();
        loop {
            let opened = match &mut current {
                OpenContainer::Array(items) => self.parse_items(items)?,
                OpenContainer::Object(fields) => self.parse_fields(fields)?,
            };
            match opened {
                Some(_) if self.base_depth + parents.len() + 1 >= MAX_DEPTH => {
                    return self.fail("arrays and objects are nested deeper than 1000 levels");
                }
                Some(opened) => parents.push(std::mem::replace(&mut current, OpenContainer::new(opened))),
                None => {
                    let finished = current.finish();
                    let Some(parent) = parents.pop() else { return Ok(finished) };
                    current = parent;
                    current.add_nested(finished);
                }
            }
        }
    }

    /// Parses array elements until a nested array or object starts, or the array ends.
    fn parse_items<T: ParseTarget>(&mut self, items: &mut Vec<T>) -> Result<Option<ContainerStart>, ReadError> {
        if items.is_empty() && self.consume_if(b']') {
            return Ok(None);
        }
        loop {
            if !items.is_empty() {
                match self.next_token() {
                    Some(b',') => {}
                    Some(b']') => return Ok(None),
                    _ => return self.fail("expected a comma or ]"),
                }
            }
            let mut value = T::default();
            if let Some(opened) = self.value(&mut value, NOT_AT_ROOT)? {
                return Ok(Some(opened));
            }
            items.push(value);
        }
    }

    /// Parses object fields until a nested array or object starts, or the object ends. When a nested value starts, its
    /// field name has already been added.
    fn parse_fields<T: ParseTarget>(
        &mut self,
        fields: &mut FieldBuffer<T>,
    ) -> Result<Option<ContainerStart>, ReadError> {
        loop {
            // Fast path: the comma usually follows the value directly.
            if fields.count > 0 && self.peek() == Some(b',') {
                self.position += 1;
            } else if self.consume_if(b'}') {
                return Ok(None);
            } else if fields.count > 0 {
                self.consume(b',', "expected a comma or }")?;
            }
            let (name, bit) = self.name()?;
            if let Some(opened) = self.value(fields.add(name, bit), NOT_AT_ROOT)? {
                return Ok(Some(opened));
            }
        }
    }

    /// Parses a scalar into `slot`, which must be null, or returns the kind of container that starts here. `at_root`
    /// means that the value is the whole document. A number must then be followed by whitespace or the end of input.
    #[inline(always)]
    fn value<T: ParseTarget>(&mut self, slot: &mut T, at_root: bool) -> Result<Option<ContainerStart>, ReadError> {
        match self.next_token() {
            Some(b'"') => init_slot(slot, self.string(MAX_STRING_BYTES)?.into()),
            Some(b'-' | b'0'..=b'9') => init_slot(slot, self.number(at_root)?),
            Some(b'[') => return Ok(Some(ContainerStart::Array)),
            Some(b'{') => return Ok(Some(ContainerStart::Object)),
            Some(b't') => {
                self.parse_keyword(b"true")?;
                init_slot(slot, true.into());
            }
            Some(b'f') => {
                self.parse_keyword(b"false")?;
                init_slot(slot, false.into());
            }
            Some(b'n') => self.parse_keyword(b"null")?,
            Some(_) => return self.fail("expected a value"),
            None => return self.fail("unexpected end of input"),
        }
        Ok(None)
    }

    /// Parses a field name and the following colon. Returns the name and its one-bit hash (see [`name_bit`]).
    #[inline(always)]
    fn name(&mut self) -> Result<(ByteString, u64), ReadError> {
        let (name, bit) = match self.predicted_name() {
            Some(known) => known,
            None => self.name_slow_path()?,
        };
        self.consume(b':', "expected a colon")?;
        Ok((name, bit))
    }

    /// Consumes the next name if it is the one that the cache predicts.
    #[inline(always)]
    fn predicted_name(&mut self) -> Option<(ByteString, u64)> {
        let (name, bit) = self.names.as_mut()?.match_predicted(&self.bytes[self.position..])?;
        self.position += name.len() + 2;
        Some((ByteString::from_static(name), bit))
    }

    /// Slow path for a name that was not predicted or is preceded by whitespace.
    #[inline(never)]
    fn name_slow_path(&mut self) -> Result<(ByteString, u64), ReadError> {
        self.skip_whitespace();
        if let Some(cached) = self.predicted_name() {
            return Ok(cached);
        }
        if self.next_token() != Some(b'"') {
            return self.fail("expected a field name");
        }
        let start = self.position;
        let name = self.string(MAX_NAME_BYTES)?;
        let is_plain = self.position == start + name.len() + 1;
        let cached = self.names.as_mut().filter(|_| is_plain).and_then(|names| names.intern(&name));
        let bit = name_bit(&name);
        Ok((cached.map_or(name, ByteString::from_static), bit))
    }

    /// Parses the rest of `true`, `false` or `null` after its first letter.
    fn parse_keyword<const LENGTH: usize>(&mut self, word: &[u8; LENGTH]) -> Result<(), ReadError> {
        let start = self.position - 1;
        if self.bytes[start..].first_chunk() != Some(word) {
            return self.fail("only true, false and null are allowed without quotes");
        }
        self.position = start + word.len();
        match self.peek() {
            Some(byte) if byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x7f) || !byte.is_ascii() => {
                self.fail("only true, false and null are allowed without quotes")
            }
            _ => Ok(()),
        }
    }

    /// Parses a number whose first character has been consumed.
    #[inline]
    fn number<T: ParseTarget>(&mut self, at_root: bool) -> Result<T, ReadError> {
        let is_negative = self.bytes[self.position - 1] == b'-';
        let digits_start = self.position - usize::from(!is_negative);
        let (number, end) = self.digits(0, digits_start);
        if at_root || !(1..=SAFE_DIGITS).contains(&(end - digits_start)) {
            return self.number_slow_path(at_root);
        }
        let signed = |number: i64| if is_negative { -number } else { number };
        match self.bytes.get(end) {
            Some(b'.') => {
                let (number, fraction_end) = self.digits(number, end + 1);
                let places = fraction_end - end - 1;
                let is_short = places > 0 && end - digits_start + places <= SHORT_FRACTION_DIGITS;
                if is_short
                    && !matches!(self.bytes.get(fraction_end), Some(b'e' | b'E'))
                    && let Some(fraction) = T::short_fraction(signed(number), places)
                {
                    self.position = fraction_end;
                    return Ok(fraction);
                }
                self.number_slow_path(at_root)
            }
            Some(b'e' | b'E') => self.number_slow_path(at_root),
            _ => {
                self.position = end;
                Ok(signed(number).into())
            }
        }
    }

    /// Accumulates the digits starting at `position` into `number`, wrapping on overflow. Returns the number and the
    /// end position.
    #[inline(always)]
    fn digits(&self, mut number: i64, mut position: usize) -> (i64, usize) {
        while let Some(digit @ b'0'..=b'9') = self.bytes.get(position) {
            number = number.wrapping_mul(10).wrapping_add((digit - b'0').into());
            position += 1;
        }
        (number, position)
    }

    /// Slow path for a number of any form whose first character has been consumed.
    fn number_slow_path<T: ParseTarget>(&mut self, at_root: bool) -> Result<T, ReadError> {
        let start = self.position - 1;
        let negative = self.bytes[start] == b'-';
        let mut digits_start = start + usize::from(negative);
        self.position = digits_start;
        if self.skip_digits() == 0 {
            return self.fail("expected a digit");
        }
        // Kafka's reader allows leading zeros, and they do not count towards the length limit.
        while self.bytes[digits_start] == b'0' && digits_start + 1 < self.position {
            digits_start += 1;
        }
        let integer_end = self.position;
        let mut characters = integer_end - digits_start;
        if self.peek() == Some(b'.') {
            self.position += 1;
            match self.skip_digits() {
                0 => return self.fail("expected a digit"),
                count => characters += count,
            }
        }
        let has_exponent = matches!(self.peek(), Some(b'e' | b'E'));
        if has_exponent {
            self.position += 1;
            if matches!(self.peek(), Some(b'-' | b'+')) {
                self.position += 1;
            }
            match self.skip_digits() {
                0 => return self.fail("expected a digit"),
                count => characters += count,
            }
        }
        if characters > MAX_NUMBER_CHARACTERS {
            return self.fail("number is too long");
        }
        if at_root && self.peek().is_some_and(|byte| !is_whitespace(byte)) {
            return self.fail("unexpected character after a number");
        }
        if self.position == integer_end {
            return self.integer(negative, digits_start);
        }
        // Strip leading zeros.
        let has_leading_zeros = digits_start > start + usize::from(negative);
        let number_start = if has_leading_zeros { digits_start } else { start };
        let text = self.str(number_start, self.position)?;
        if has_exponent && !number::scale_fits(text) {
            return self.fail("exponent is out of range");
        }
        let may_overflow = has_exponent || characters > f64::MAX_10_EXP as usize;
        if self.rejects_overflow && may_overflow && fraction_to_f64(text).is_infinite() {
            return self.fail(OVERFLOW);
        }
        if has_leading_zeros && negative {
            let text = ByteString::from(format!("-{text}"));
            return Ok(T::fraction(&text, || text.clone()));
        }
        // The text was validated as UTF-8 above.
        Ok(T::fraction(text, || self.shared_str(number_start, self.position).unwrap_or_default()))
    }

    fn integer<T: ParseTarget>(&self, negative: bool, digits_start: usize) -> Result<T, ReadError> {
        let digits = &self.bytes[digits_start..self.position];
        let small = digits.iter().try_fold(0i64, |number, digit| {
            let digit = i64::from(digit - b'0');
            let number = number.checked_mul(10)?;
            if negative { number.checked_sub(digit) } else { number.checked_add(digit) }
        });
        match small {
            Some(number) => Ok(number.into()),
            None if self.rejects_overflow => self.fail(OVERFLOW),
            None => {
                // The slice contains only digits, so parsing cannot fail.
                let magnitude = BigUint::parse_bytes(digits, 10).unwrap_or_default();
                let sign = if negative { Sign::Minus } else { Sign::Plus };
                Ok(T::big_integer(BigInt::from_biguint(sign, magnitude)))
            }
        }
    }

    /// Parses a string whose opening quote has been consumed, including the closing quote.
    #[inline(always)]
    fn string(&mut self, max_bytes: usize) -> Result<ByteString, ReadError> {
        let start = self.position;
        self.skip_plain();
        if self.peek() != Some(b'"') || self.position - start > max_bytes {
            return self.string_with_escapes(start, max_bytes);
        }
        let text = self.shared_str(start, self.position)?;
        self.position += 1;
        Ok(text)
    }

    /// Slow path for a string whose unescaped prefix, starting at `start`, is too long or is not followed by the
    /// closing quote.
    #[inline(never)]
    fn string_with_escapes(&mut self, start: usize, max_bytes: usize) -> Result<ByteString, ReadError> {
        let max_bytes = if self.allows_long_strings { usize::MAX } else { max_bytes };
        if self.position - start > max_bytes {
            return self.fail(STRING_TOO_LONG);
        }
        let mut text = self.str(start, self.position)?.to_owned();
        loop {
            match self.take() {
                Some(b'"') => return Ok(text.into()),
                Some(b'\\') => text.push(self.parse_escape()?),
                Some(_) => {
                    self.position -= 1;
                    return self.fail("a control character must be escaped");
                }
                None => return self.fail("unterminated string"),
            }
            let start = self.position;
            self.skip_plain();
            text.push_str(self.str(start, self.position)?);
            if text.len() > max_bytes {
                return self.fail(STRING_TOO_LONG);
            }
        }
    }

    /// Parses an escape sequence whose backslash has been consumed.
    fn parse_escape(&mut self) -> Result<char, ReadError> {
        Ok(match self.take() {
            Some(byte @ (b'"' | b'\\' | b'/')) => char::from(byte),
            Some(b'b') => '\u{8}',
            Some(b'f') => '\u{c}',
            Some(b'n') => '\n',
            Some(b'r') => '\r',
            Some(b't') => '\t',
            Some(b'u') => {
                let unit = self.parse_hex4()?;
                if !(0xd800..0xdc00).contains(&unit) {
                    return Ok(char::from_u32(unit).unwrap_or(char::REPLACEMENT_CHARACTER));
                }
                let after_high_surrogate = self.position;
                if self.bytes[after_high_surrogate..].starts_with(b"\\u") {
                    self.position += 2;
                    let low = self.parse_hex4()?;
                    if (0xdc00..0xe000).contains(&low) {
                        let code = 0x10000 + ((unit - 0xd800) << 10) + (low - 0xdc00);
                        return Ok(char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER));
                    }
                    self.position = after_high_surrogate;
                }
                char::REPLACEMENT_CHARACTER
            }
            _ => return self.fail("invalid escape sequence"),
        })
    }

    fn parse_hex4(&mut self) -> Result<u32, ReadError> {
        let mut unit = 0;
        for _ in 0..4 {
            match self.take().and_then(|byte| char::from(byte).to_digit(16)) {
                Some(digit) => unit = unit << 4 | digit,
                None => return self.fail("expected four hexadecimal digits"),
            }
        }
        Ok(unit)
    }

    /// Returns a range of the input as a string, or an error if it is not valid UTF-8.
    fn str(&self, from: usize, to: usize) -> Result<&'a str, ReadError> {
        std::str::from_utf8(&self.bytes[from..to]).map_err(|_| invalid_utf8(from))
    }

    /// Like `str`, but returns an owned string that shares the input buffer.
    #[inline]
    fn shared_str(&self, from: usize, to: usize) -> Result<ByteString, ReadError> {
        ByteString::try_from(self.shared.slice(from..to)).map_err(|_| invalid_utf8(from))
    }

    #[inline(always)]
    fn skip_plain(&mut self) {
        self.position += plain_prefix_len(&self.bytes[self.position..], NO_EXTRA_STOPS);
    }

    #[inline]
    fn skip_digits(&mut self) -> usize {
        let count = self.bytes[self.position..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        self.position += count;
        count
    }

    #[inline]
    fn skip_whitespace(&mut self) {
        while self.peek().is_some_and(is_whitespace) {
            self.position += 1;
        }
    }

    /// Consumes the next token if it is `expected`, and returns whether it was.
    fn consume_if(&mut self, expected: u8) -> bool {
        self.skip_whitespace();
        let is_match = self.peek() == Some(expected);
        self.position += usize::from(is_match);
        is_match
    }

    /// Consumes the next token, and fails with `problem` unless it is `expected`.
    #[inline]
    fn consume(&mut self, expected: u8, problem: &'static str) -> Result<(), ReadError> {
        if self.peek() == Some(expected) {
            self.position += 1;
            return Ok(());
        }
        if self.next_token() == Some(expected) { Ok(()) } else { self.fail(problem) }
    }

    /// Skips whitespace and consumes the next byte.
    #[inline]
    fn next_token(&mut self) -> Option<u8> {
        match self.take() {
            Some(byte) if byte > b' ' => Some(byte),
            None => None,
            Some(_) => {
                self.position -= 1;
                self.skip_whitespace();
                self.take()
            }
        }
    }

    #[inline]
    fn peek(&self) -> Option<u8> {
        self.bytes.get(self.position).copied()
    }

    #[inline]
    fn take(&mut self) -> Option<u8> {
        let byte = self.peek()?;
        self.position += 1;
        Some(byte)
    }

    fn fail<T>(&self, problem: &'static str) -> Result<T, ReadError> {
        Err(ReadError { offset: self.position, problem })
    }
}

fn invalid_utf8(offset: usize) -> ReadError {
    ReadError { offset, problem: "string is not valid UTF-8" }
}

/// Removes duplicate fields. The last value wins, and takes the position of the first.
fn dedup_fields<T: ParseTarget>(fields: Vec<(T::Name, T)>) -> Vec<(T::Name, T)> {
    if are_distinct::<T>(&fields) {
        return fields;
    }
    let mut indexes = HashMap::<T::Name, usize>::with_capacity(fields.len());
    let mut unique: Vec<(T::Name, T)> = Vec::with_capacity(fields.len());
    for (name, value) in fields {
        match indexes.entry(name.clone()) {
            Entry::Occupied(slot) => unique[*slot.get()].1 = value,
            Entry::Vacant(slot) => {
                slot.insert(unique.len());
                unique.push((name, value));
            }
        }
    }
    unique
}

fn are_distinct<T: ParseTarget>(fields: &[(T::Name, T)]) -> bool {
    /// The maximum number of fields that are compared pairwise. Larger objects use a hash set.
    const LINEAR_SCAN_MAX: usize = 64;
    if fields.len() > LINEAR_SCAN_MAX {
        let mut seen = HashSet::with_capacity(fields.len());
        return fields.iter().all(|(name, _)| seen.insert(T::name_as_str(name)));
    }
    let mut seen = 0;
    fields.iter().enumerate().all(|(index, (name, _))| {
        let bit = name_bit(T::name_as_str(name));
        let is_new = seen & bit == 0;
        seen |= bit;
        is_new || fields[..index].iter().all(|(other, _)| other != name)
    })
}

fn is_whitespace(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n')
}
