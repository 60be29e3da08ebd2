//! Reads the integers and strings of an event, with bounds checks.

use crate::values::ValueError;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Malformed;

impl From<Malformed> for ValueError {
    fn from(_: Malformed) -> ValueError {
        ValueError::Malformed
    }
}

impl From<Malformed> for String {
    fn from(_: Malformed) -> String {
        "an event in the binary log is truncated or has an unknown format".into()
    }
}

#[derive(Clone, Copy, Default)]
pub(super) struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    pub fn new(bytes: &'a [u8]) -> Input<'a> {
        Input(bytes)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub fn take(&mut self, length: usize) -> Result<&'a [u8], Malformed> {
        self.0.split_off(..length).ok_or(Malformed)
    }

    pub fn byte(&mut self) -> Result<u8, Malformed> {
        self.0.split_off_first().copied().ok_or(Malformed)
    }

    #[inline]
    pub fn little_endian(&mut self, bytes: u8) -> Result<u64, Malformed> {
        Ok(self.take(bytes.into())?.iter().rfold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    #[inline]
    pub fn big_endian(&mut self, bytes: u8) -> Result<u64, Malformed> {
        Ok(self.take(bytes.into())?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// Reads a little-endian integer of 1 to 8 bytes in two's complement.
    #[inline]
    pub fn signed(&mut self, bytes: u8) -> Result<i64, Malformed> {
        let unused = 64 - 8 * bytes;
        Ok(((self.little_endian(bytes)? << unused) as i64) >> unused)
    }

    /// Reads a length-encoded integer.
    pub fn packed(&mut self) -> Result<usize, Malformed> {
        let number = match self.byte()? {
            small @ ..=250 => small.into(),
            252 => self.little_endian(2)?,
            253 => self.little_endian(3)?,
            254 => self.little_endian(8)?,
            _ => return Err(Malformed),
        };

        number.try_into().map_err(|_| Malformed)
    }

    /// Reads a length-encoded string.
    pub fn packed_bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let length = self.packed()?;
        self.take(length)
    }

    /// Reads a string whose length takes `prefix` bytes.
    #[inline]
    pub fn prefixed_bytes(&mut self, prefix: u8) -> Result<&'a [u8], Malformed> {
        let length = self.little_endian(prefix)?;
        self.take(length as usize)
    }

    pub fn bitmap(&mut self, bits: usize) -> Result<&'a [u8], Malformed> {
        self.take(bits.div_ceil(8))
    }
}

#[inline]
pub(super) fn is_set(bitmap: &[u8], index: usize) -> bool {
    bitmap.get(index / 8).is_some_and(|byte| byte >> (index % 8) & 1 == 1)
}
