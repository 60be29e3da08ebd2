//! Writes Avro's binary encoding of primitive values and blocks.

use connect_api::{ConnectError, Decimal, Result};

/// The empty block that ends an array or map.
pub const END_OF_BLOCKS: u8 = 0;

/// Appends an integer as a zigzag varint.
pub fn put_long(out: &mut Vec<u8>, number: i64) {
    let mut rest = ((number << 1) ^ (number >> 63)) as u64;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// Appends a length, a count, or the index of a union branch or symbol.
pub fn put_count(out: &mut Vec<u8>, count: usize) {
    // An in-memory length never exceeds `i64::MAX`.
    put_long(out, count as i64);
}

/// Appends bytes or a string with a length prefix.
pub fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_count(out, bytes.len());
    out.extend_from_slice(bytes);
}

/// Appends the unscaled value of a decimal as a `fixed` of this size, or as `bytes` if there is no size.
pub fn put_decimal(out: &mut Vec<u8>, number: &Decimal, size: Option<usize>) -> Result<()> {
    let digits = number.to_bytes();
    let Some(size) = size else {
        put_bytes(out, &digits);
        return Ok(());
    };
    let padding = size.checked_sub(digits.len()).ok_or_else(|| {
        ConnectError::data(format!("the decimal needs {} bytes, but its Avro fixed type has {size}", digits.len()))
    })?;
    let sign = if digits.first().is_some_and(|first| *first >= 0x80) { 0xff } else { 0 };
    out.resize(out.len() + padding, sign);
    out.extend_from_slice(&digits);
    Ok(())
}

/// Appends the elements of an array or map as one block, followed by the end marker.
pub fn block<T>(
    out: &mut Vec<u8>,
    items: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>,
    mut write: impl FnMut(&mut Vec<u8>, T) -> Result<()>,
) -> Result<()> {
    let items = items.into_iter();
    if items.len() > 0 {
        put_count(out, items.len());
        for item in items {
            write(out, item)?;
        }
    }
    out.push(END_OF_BLOCKS);
    Ok(())
}
