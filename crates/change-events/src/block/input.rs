//! Reads and writes the numbers and strings of a block.

use connect_api::{ByteString, Bytes};

/// What is wrong with a block.
pub(super) type Fault = &'static str;

const TRUNCATED: Fault = "it ends too early";

/// Writes seven bits in each byte, starting with the lowest.
#[inline]
pub(super) fn put_unsigned(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Moves the sign to the lowest bit, so that small negative numbers are short too.
#[inline]
pub(super) fn put_signed(out: &mut Vec<u8>, number: i64) {
    put_unsigned(out, ((number << 1) ^ (number >> 63)).cast_unsigned());
}

#[inline]
pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_unsigned(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// The unread part of a block. Strings and bytes share its buffer.
pub(super) struct Input<'a> {
    buffer: &'a Bytes,
    rest: &'a [u8],
}

impl<'a> Input<'a> {
    pub fn new(buffer: &'a Bytes) -> Input<'a> {
        Input { buffer, rest: buffer }
    }

    pub fn remaining(&self) -> usize {
        self.rest.len()
    }

    #[inline]
    pub fn byte(&mut self) -> Result<u8, Fault> {
        self.rest.split_off_first().copied().ok_or(TRUNCATED)
    }

    #[inline]
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Fault> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or(TRUNCATED)?;

        self.rest = rest;
        Ok(*bytes)
    }

    #[inline]
    pub fn unsigned(&mut self) -> Result<u64, Fault> {
        let mut number = 0;

        for shift in (0..u64::BITS).step_by(7) {
            let byte = self.byte()?;

            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err("a number is too long")
    }

    #[inline]
    pub fn signed<T: TryFrom<i64>>(&mut self) -> Result<T, Fault> {
        let bits = self.unsigned()?;
        let number = (bits >> 1).cast_signed() ^ -(bits & 1).cast_signed();

        T::try_from(number).map_err(|_| "a number is too large for its type")
    }

    /// Reads the number of the items that follow, each of which has at least one byte.
    #[inline]
    pub fn count(&mut self) -> Result<usize, Fault> {
        let count = self.unsigned()?;

        usize::try_from(count).ok().filter(|count| *count <= self.rest.len()).ok_or(TRUNCATED)
    }

    #[inline]
    pub fn slice(&mut self) -> Result<&'a [u8], Fault> {
        let length = self.count()?;

        self.rest.split_off(..length).ok_or(TRUNCATED)
    }

    #[inline]
    pub fn bytes(&mut self) -> Result<Bytes, Fault> {
        Ok(self.buffer.slice_ref(self.slice()?))
    }

    #[inline]
    pub fn text(&mut self) -> Result<ByteString, Fault> {
        ByteString::try_from(self.bytes()?).map_err(|_| "a string is not valid UTF-8")
    }
}
