//! Reads Avro's binary encoding of primitive values and of blocks, which are the runs of elements that make up arrays
//! and maps.
//!
//! Lengths in a record are untrusted. Nothing is allocated for more than the remaining bytes can hold, and elements
//! that take no bytes have their own limit.

use bytes::{Buf, Bytes};
use connect_api::{ByteString, ConnectError, Result};

use crate::absent_fields::AbsentFieldBudget;

/// The maximum number of zero-length elements and fields (such as empty structs) in one record.
const MAX_EMPTY_ITEMS: usize = 262_144;
/// The maximum capacity that is reserved for a block before its elements are read.
const MAX_RESERVED_CAPACITY: usize = 1024;
/// The maximum length of an encoded long.
const MAX_LONG_BYTES: u32 = 10;
/// The maximum nesting of records, arrays and maps in a recursive value. Recursion to this depth fits in a 2 MiB stack,
/// even in a debug build.
pub const MAX_VALUE_DEPTH: usize = 500;
/// Once an error message is this long, no more field names are prepended to it. The path to a field in a recursive
/// value can be very long.
const MAX_PATH_BYTES: usize = 1000;

/// Irregularities that Avro's Java library accepts silently. The record is read, and the converter logs a warning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Warning {
    /// A string was not valid UTF-8.
    InvalidUtf8,
    /// Bytes remained after the value.
    TrailingBytes,
    /// A promotion to `float` or `double` rounded an integer.
    RoundedInteger,
}

impl Warning {
    /// The log message.
    pub fn message(self) -> &'static str {
        match self {
            Warning::InvalidUtf8 => "a string is not valid UTF-8, and its invalid bytes were replaced with U+FFFD",
            Warning::TrailingBytes => {
                "bytes after the end of the value were ignored; check that the producer sends the right schema id"
            }
            Warning::RoundedInteger => {
                "an integer was rounded to the float or double type of the latest version; set \
                 use.latest.version=false to keep the exact value"
            }
        }
    }
}

/// The unread bytes of a record.
pub struct Input {
    bytes: Bytes,
    empty_items_left: usize,
    /// Counts the unset members of structs that represent unions, and the defaults that schema resolution fills in.
    pub absent: AbsentFieldBudget,
    /// The total size of the JSON text produced for recursive values.
    pub json_bytes: usize,
    /// The kinds of irregularity found so far, without duplicates.
    pub warnings: Vec<Warning>,
}

impl Input {
    /// Creates an input from the bytes that follow the schema id.
    pub fn new(bytes: Bytes) -> Input {
        Input {
            bytes,
            empty_items_left: MAX_EMPTY_ITEMS,
            absent: AbsentFieldBudget::default(),
            json_bytes: 0,
            warnings: Vec::new(),
        }
    }

    /// Records a warning.
    pub fn warn(&mut self, warning: Warning) {
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    /// Records a warning if any bytes remain. Call this after reading the top-level value.
    pub fn finish(&mut self) {
        if !self.bytes.is_empty() {
            self.warn(Warning::TrailingBytes);
        }
    }

    /// Takes all remaining bytes.
    pub fn rest(&mut self) -> Bytes {
        std::mem::take(&mut self.bytes)
    }

    pub fn boolean(&mut self) -> Result<bool> {
        match self.array()? {
            [0] => Ok(false),
            [1] => Ok(true),
            _ => Err(ConnectError::data("a boolean is neither 0 nor 1")),
        }
    }

    /// Reads a union index and returns the branch (the alternative type of the union) that it selects.
    pub fn branch<'a, T>(&mut self, branches: &'a [T]) -> Result<&'a T> {
        branches.get(self.count()?).ok_or_else(|| ConnectError::data("union index is out of range"))
    }

    /// Reads an enum index and returns that symbol.
    pub fn symbol<'a, T>(&mut self, symbols: &'a [T]) -> Result<&'a T> {
        symbols.get(self.count()?).ok_or_else(|| ConnectError::data("enum index is out of range"))
    }

    /// Reads a `fixed` of this size, or `bytes` if there is no size.
    pub fn bytes_or_fixed(&mut self, size: Option<usize>) -> Result<Bytes> {
        if let Some(size) = size { self.take(size) } else { self.length_prefixed() }
    }

    pub fn take(&mut self, count: usize) -> Result<Bytes> {
        match count <= self.bytes.len() {
            true => Ok(self.bytes.split_to(count)),
            false => Err(unexpected_eof()),
        }
    }

    /// Reads exactly `N` bytes.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let taken = *self.bytes.first_chunk::<N>().ok_or_else(unexpected_eof)?;
        self.bytes.advance(N);
        Ok(taken)
    }

    pub fn long(&mut self) -> Result<i64> {
        let mut number = 0u64;
        for index in 0..MAX_LONG_BYTES {
            let byte = *self.bytes.get(index as usize).ok_or_else(unexpected_eof)?;
            number |= u64::from(byte & 0x7f).checked_shl(7 * index).unwrap_or(0);
            if byte < 0x80 {
                if index == MAX_LONG_BYTES - 1 && byte > 1 {
                    return Err(ConnectError::data("a long has more than 64 bits"));
                }
                self.bytes.advance(index as usize + 1);
                return Ok((number >> 1) as i64 ^ -((number & 1) as i64));
            }
        }
        Err(ConnectError::data("a varint is too long"))
    }

    pub fn int(&mut self) -> Result<i32> {
        i32::try_from(self.long()?).map_err(|_| ConnectError::data("an int has more than 32 bits"))
    }

    /// Reads a length, a union index or an enum index.
    pub fn count(&mut self) -> Result<usize> {
        usize::try_from(self.long()?).map_err(|_| ConnectError::data("a length is negative"))
    }

    pub fn length_prefixed(&mut self) -> Result<Bytes> {
        let count = self.count()?;
        self.take(count)
    }

    pub fn string(&mut self) -> Result<ByteString> {
        let count = self.count()?;
        if count > self.bytes.len() {
            return Err(unexpected_eof());
        }
        // Java replaces invalid UTF-8 instead of failing.
        let text = ByteString::try_from(self.bytes.slice(..count)).unwrap_or_else(|_| {
            self.warn(Warning::InvalidUtf8);
            String::from_utf8_lossy(&self.bytes[..count]).into_owned().into()
        });
        self.bytes.advance(count);
        Ok(text)
    }

    /// Reads all blocks of an array or map.
    pub fn blocks<T>(&mut self, mut read: impl FnMut(&mut Input) -> Result<T>) -> Result<Vec<T>> {
        let mut elements = Vec::new();
        loop {
            let count = self.long()?;
            if count == 0 {
                return Ok(elements);
            }
            if count < 0 {
                // A negative count is followed by the block size in bytes, which is only needed to skip the block.
                self.long()?;
            }
            let count = count.unsigned_abs();
            elements
                .reserve(usize::try_from(count).unwrap_or(usize::MAX).min(self.bytes.len()).min(MAX_RESERVED_CAPACITY));
            for _ in 0..count {
                elements.push(self.read_item(&mut read)?);
            }
        }
    }

    /// Reads an element or field. Zero-length items are counted, because a short record could contain any number of
    /// them.
    pub fn read_item<T>(&mut self, read: impl FnOnce(&mut Input) -> Result<T>) -> Result<T> {
        let before = self.bytes.len();
        let item = read(self)?;
        if self.bytes.len() == before {
            self.empty_items_left = self.empty_items_left.checked_sub(1).ok_or_else(|| {
                ConnectError::data(format!(
                    "the record has more than {MAX_EMPTY_ITEMS} zero-length elements and fields"
                ))
            })?;
        }
        Ok(item)
    }
}

fn unexpected_eof() -> ConnectError {
    ConnectError::data("unexpected end of input")
}

/// Returns the next nesting depth, or an error if it exceeds the limit.
pub fn descend(depth: usize) -> Result<usize> {
    match depth < MAX_VALUE_DEPTH {
        true => Ok(depth + 1),
        false => Err(ConnectError::data(format!("the value is nested deeper than {MAX_VALUE_DEPTH} levels"))),
    }
}

/// Adds the name of the enclosing field to an error.
pub fn with_field_name(name: &str, error: ConnectError) -> ConnectError {
    match error.message().len() < MAX_PATH_BYTES {
        true => ConnectError::data(format!("field '{name}': {error}")),
        false => error,
    }
}
