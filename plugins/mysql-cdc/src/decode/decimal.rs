//! Decodes a decimal, which is stored in big-endian groups of nine digits on both sides of the point.

use std::iter::{once, repeat_n};
use std::ops::{Add, Mul};

use connect_api::Decimal;
use num_bigint::BigInt;

use super::input::{Input, Malformed};

const GROUP_DIGITS: u8 = 9;
/// The size of a group, by its number of digits.
const GROUP_BYTES: [u8; 10] = [0, 1, 1, 2, 2, 3, 3, 4, 4, 4];
const U64_DIGITS: u8 = 19;

pub(super) fn read(input: &mut Input<'_>, precision: u8, scale: u8) -> Result<Decimal, Malformed> {
    let whole = precision.checked_sub(scale).ok_or(Malformed)?;
    let full_groups = repeat_n(GROUP_DIGITS, usize::from(whole / GROUP_DIGITS + scale / GROUP_DIGITS));
    let groups = once(whole % GROUP_DIGITS).chain(full_groups).chain(once(scale % GROUP_DIGITS));

    let mut ahead = *input;
    let is_negative = ahead.byte()? & 0x80 == 0;
    let magnitude: BigInt = match precision {
        ..=U64_DIGITS => read_magnitude::<u64>(input, groups, is_negative)?.into(),
        _ => read_magnitude(input, groups, is_negative)?,
    };

    Ok(Decimal::new(if is_negative { -magnitude } else { magnitude }, scale.into()))
}

fn read_magnitude<N>(input: &mut Input<'_>, groups: impl Iterator<Item = u8>, is_negative: bool) -> Result<N, Malformed>
where
    N: Default + Mul<u64, Output = N> + Add<u64, Output = N>,
{
    let mut magnitude = N::default();

    for (index, digits) in groups.filter(|digits| *digits > 0).enumerate() {
        let bytes = GROUP_BYTES[usize::from(digits)];
        let mut group = input.big_endian(bytes)?;

        // The first bit is inverted, and then all bits of a negative number.
        if index == 0 {
            group ^= 1 << (8 * bytes - 1);
        }
        if is_negative {
            group ^= (1 << (8 * bytes)) - 1;
        }

        let base = 10_u64.pow(digits.into());
        if group >= base {
            return Err(Malformed);
        }
        magnitude = magnitude * base + group;
    }

    Ok(magnitude)
}
