//! Decodes one value of a row.

use bytes::Bytes;
use connect_api::{ByteString, Value};

use super::input::Input;
use super::{decimal, json, temporal};
use crate::table::ColumnType;
use crate::values::ValueError::{Lossy, Malformed};
use crate::values::{self, Charset, Converted};

/// How the log stores a column, as far as its type does not tell.
#[derive(Debug, Clone)]
pub(super) enum Layout {
    Fixed,
    /// A temporal format from before MySQL 5.6.
    OldTemporal,
    /// Bytes that follow their length, which has this size.
    Prefixed(u8),
    Enum {
        bytes: u8,
        labels: Vec<Label>,
    },
    Set {
        bytes: u8,
        labels: Vec<Label>,
    },
}

#[derive(Debug, Clone, Default)]
pub(super) struct Label {
    pub text: ByteString,
    pub is_lossy: bool,
}

impl Label {
    fn into_value(self) -> Converted {
        if self.is_lossy { Err(Lossy(self.text.into())) } else { Ok(self.text.into()) }
    }
}

impl Layout {
    /// Reads a value from `input`, which must be a part of `body`.
    #[inline]
    pub fn read(&self, column_type: &ColumnType, input: &mut Input<'_>, body: &Bytes) -> Converted {
        match self {
            Layout::Fixed => read_fixed(column_type, input),
            Layout::OldTemporal => temporal::read_old(column_type, input),
            Layout::Prefixed(prefix) => match (column_type, input.prefixed_bytes(*prefix)?) {
                (ColumnType::Json, document) => values::text(Charset::Utf8Mb4, json::to_text(document)?.into()),
                (_, bytes) => values::from_bytes(column_type, body.slice_ref(bytes)),
            },
            Layout::Enum { bytes, labels } => match input.little_endian(*bytes)? as usize {
                // Outside strict mode, the server stores an invalid label as 0.
                0 => Label::default().into_value(),
                number => labels.get(number - 1).ok_or(Malformed)?.clone().into_value(),
            },
            Layout::Set { bytes, labels } => join_members(input.little_endian(*bytes)?, labels),
        }
    }
}

#[inline]
fn read_fixed(column_type: &ColumnType, input: &mut Input<'_>) -> Converted {
    match *column_type {
        ColumnType::Integer { bytes, is_unsigned } => {
            let number = if is_unsigned { input.little_endian(bytes)?.into() } else { input.signed(bytes)?.into() };
            values::integer(number, bytes, is_unsigned)
        }
        ColumnType::Decimal { precision, scale } => Ok(decimal::read(input, precision, scale)?.into()),
        ColumnType::Float => Ok(f32::from_bits(input.little_endian(4)? as u32).into()),
        ColumnType::Double => Ok(f64::from_bits(input.little_endian(8)?).into()),
        ColumnType::Bit { bits } => values::bit_string(input.big_endian(bits.div_ceil(8))?, bits),
        ColumnType::Year => match input.byte()? {
            0 => Ok(Value::Int32(0)),
            year => Ok(Value::Int32(1900 + i32::from(year))),
        },
        _ => temporal::read(column_type, input),
    }
}

fn join_members(mut members: u64, labels: &[Label]) -> Converted {
    let mut text = String::new();
    let mut is_lossy = false;

    while members != 0 {
        let label = labels.get(members.trailing_zeros() as usize).ok_or(Malformed)?;
        members &= members - 1;

        // Like the server, this omits the comma after an empty first label.
        if !text.is_empty() {
            text.push(',');
        }
        text.push_str(&label.text);
        is_lossy |= label.is_lossy;
    }

    Label { text: text.into(), is_lossy }.into_value()
}
