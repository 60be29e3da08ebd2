//! Converts the types that the server sends as strings of bytes.

use std::net::Ipv4Addr;

use bytes::Bytes;
use connect_api::{ByteString, Struct, Value};

use super::ValueError::{Lossy, Malformed};
use super::schema::GEOMETRY;
use super::{Charset, Converted, ValueError};
use crate::table::ColumnType;

#[inline]
pub(crate) fn from_bytes(column_type: &ColumnType, bytes: Bytes) -> Converted {
    match column_type {
        ColumnType::Char { charset, .. } | ColumnType::VarChar { charset, .. } | ColumnType::Text { charset, .. } => {
            text(*charset, bytes)
        }
        ColumnType::Binary { length } if bytes.len() < *length as usize => {
            let mut bytes = bytes.to_vec();
            bytes.resize(*length as usize, 0);
            Ok(Value::Bytes(bytes.into()))
        }
        ColumnType::Binary { .. } | ColumnType::VarBinary { .. } | ColumnType::Blob { .. } => Ok(Value::Bytes(bytes)),
        ColumnType::Geometry => geometry(&bytes),
        ColumnType::Vector { .. } => vector(&bytes),
        ColumnType::Uuid => Ok(uuid::Uuid::from_bytes(padded(&bytes)?).to_string().into()),
        ColumnType::Inet4 => Ok(Ipv4Addr::from(padded::<4>(&bytes)?).to_string().into()),
        ColumnType::Inet6 => Ok(inet6(padded(&bytes)?).into()),
        _ => Err(Malformed),
    }
}

#[inline]
pub(crate) fn text(charset: Charset, bytes: Bytes) -> Converted {
    // A failed conversion consumes its input, and cloning a buffer that is not yet shared would allocate.
    if charset.matches_utf8(&bytes) && encoding_rs::Encoding::utf8_valid_up_to(&bytes) == bytes.len() {
        return ByteString::try_from(bytes).map(Value::String).map_err(|_| Malformed);
    }

    let (text, is_lossy) = charset.decode(&bytes);
    let value = Value::from(text.into_owned());
    if is_lossy { Err(Lossy(value)) } else { Ok(value) }
}

/// Restores the trailing zeros that the log omits.
fn padded<const N: usize>(bytes: &[u8]) -> Result<[u8; N], ValueError> {
    let mut padded = [0; N];
    padded.get_mut(..bytes.len()).ok_or(Malformed)?.copy_from_slice(bytes);
    Ok(padded)
}

fn geometry(bytes: &Bytes) -> Converted {
    // Adding a `NOT NULL` column leaves zero bytes in the existing rows, which is not a geometry.
    let srid = i32::from_le_bytes(*bytes.first_chunk().ok_or(Lossy(Value::Null))?);

    let fields = vec![Value::Bytes(bytes.slice(4..)), Value::from((srid != 0).then_some(srid))];
    Struct::from_values(GEOMETRY.clone(), fields).map(Value::from).map_err(|_| Malformed)
}

fn vector(bytes: &[u8]) -> Converted {
    let (numbers, []) = bytes.as_chunks() else { return Err(Malformed) };

    let numbers: Vec<Value> = numbers.iter().map(|number| Value::Float32(f32::from_le_bytes(*number))).collect();
    Ok(numbers.into())
}

/// Formats an address as MariaDB does. Unlike RFC 5952, it abbreviates even a single group of zeros.
fn inet6(bytes: [u8; 16]) -> String {
    let groups = std::net::Ipv6Addr::from(bytes).segments();
    let [.., a, b, c, d] = bytes;
    let hex = |groups: &[u16]| groups.iter().map(|group| format!("{group:x}")).collect::<Vec<_>>().join(":");

    let zeros_at = |start: usize| groups[start..].iter().take_while(|group| **group == 0).count();
    let start = (0..groups.len()).rev().max_by_key(|start| zeros_at(*start)).unwrap_or(0);

    match (start, zeros_at(start)) {
        (_, 0) => hex(&groups),
        (0, 6) => format!("::{a}.{b}.{c}.{d}"),
        (0, 5) if groups[5] == 0xFFFF => format!("::ffff:{a}.{b}.{c}.{d}"),
        (_, zeros) => format!("{}::{}", hex(&groups[..start]), hex(&groups[start + zeros..])),
    }
}
