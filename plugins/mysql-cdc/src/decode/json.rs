//! Prints MySQL's binary JSON exactly as the server does.

use std::fmt;
use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect_api::java_text::write_java_long;
use mysql_async::consts::ColumnType as WireType;
use num_bigint::Sign;

use super::decimal;
use super::input::{Input, Malformed};
use super::temporal::{unpack_datetime, unpack_time};
use crate::values::temporal::MICROS_PER_SECOND;

const SMALL_OBJECT: u8 = 0;
const LARGE_OBJECT: u8 = 1;
const LARGE_ARRAY: u8 = 3;
const LITERAL: u8 = 4;
const INT16: u8 = 5;
const UINT16: u8 = 6;
const INT32: u8 = 7;
const UINT32: u8 = 8;
const INT64: u8 = 9;
const UINT64: u8 = 10;
const DOUBLE: u8 = 11;
const STRING: u8 = 12;
const OPAQUE: u8 = 15;

/// The server allows 100 levels.
const DEPTH_MAX: usize = 128;
/// No value's text is this many times its size. Damaged offsets that overlap could make it exponentially larger.
const EXPANSION_MAX: usize = 8;

pub(super) fn to_text(document: &[u8]) -> Result<Vec<u8>, Malformed> {
    // The implicit default of a `NOT NULL` column has no bytes.
    let Some((kind, data)) = document.split_first() else { return Ok(b"null".to_vec()) };

    let limit = document.len().saturating_mul(EXPANSION_MAX);
    let mut printer = Printer { out: Vec::with_capacity(document.len()), limit };
    printer.value(*kind, data, 0)?;
    Ok(printer.out)
}

struct Printer {
    out: Vec<u8>,
    limit: usize,
}

impl Printer {
    fn value(&mut self, kind: u8, data: &[u8], depth: usize) -> Result<(), Malformed> {
        if depth > DEPTH_MAX || self.out.len() > self.limit {
            return Err(Malformed);
        }

        let mut input = Input::new(data);
        match kind {
            SMALL_OBJECT..=LARGE_ARRAY => self.container(kind, data, depth)?,
            LITERAL => self.push(["null", "true", "false"].get(usize::from(input.byte()?)).ok_or(Malformed)?),
            INT16 => write_java_long(&mut self.out, input.signed(2)?),
            INT32 => write_java_long(&mut self.out, input.signed(4)?),
            INT64 => write_java_long(&mut self.out, input.signed(8)?),
            UINT16 => write!(self, "{}", input.little_endian(2)?),
            UINT32 => write!(self, "{}", input.little_endian(4)?),
            UINT64 => write!(self, "{}", input.little_endian(8)?),
            DOUBLE => self.double(f64::from_bits(input.little_endian(8)?))?,
            STRING => self.string(read_string(&mut input)?),
            OPAQUE => self.opaque(input.byte()?, read_string(&mut input)?)?,
            _ => return Err(Malformed),
        }

        Ok(())
    }

    /// Prints an object or an array. It has a count, a size, entries for the keys and the values, and then their data.
    fn container(&mut self, kind: u8, data: &[u8], depth: usize) -> Result<(), Malformed> {
        let is_object = matches!(kind, SMALL_OBJECT | LARGE_OBJECT);
        let is_large = matches!(kind, LARGE_OBJECT | LARGE_ARRAY);
        let width = if is_large { 4 } else { 2 };

        let mut entries = Input::new(data);
        let count = entries.little_endian(width)? as usize;
        let data = data.get(..entries.little_endian(width)? as usize).ok_or(Malformed)?;
        let follow = |entry: &mut Input<'_>| data.get(entry.little_endian(width)? as usize..).ok_or(Malformed);

        let key_bytes = if is_object { count.saturating_mul(usize::from(width) + 2) } else { 0 };
        let mut keys = Input::new(entries.take(key_bytes)?);

        self.push(if is_object { "{" } else { "[" });
        for index in 0..count {
            if index > 0 {
                self.push(", ");
            }

            if is_object {
                let key = follow(&mut keys)?;
                self.string(key.get(..keys.little_endian(2)? as usize).ok_or(Malformed)?);
                self.push(": ");
            }

            let kind = entries.byte()?;
            let is_inline = matches!(kind, LITERAL | INT16 | UINT16) || is_large && matches!(kind, INT32 | UINT32);
            let value = if is_inline { entries.take(width.into())? } else { follow(&mut entries)? };
            self.value(kind, value, depth + 1)?;
        }
        self.push(if is_object { "}" } else { "]" });

        Ok(())
    }

    /// Prints a string, which the server does not require to be valid UTF-8.
    fn string(&mut self, mut bytes: &[u8]) {
        self.push("\"");

        while let Some(index) = bytes.iter().position(|byte| matches!(byte, ..b' ' | b'"' | b'\\')) {
            self.out.extend_from_slice(&bytes[..index]);
            match bytes[index] {
                b'"' => self.push("\\\""),
                b'\\' => self.push("\\\\"),
                b'\n' => self.push("\\n"),
                b'\r' => self.push("\\r"),
                b'\t' => self.push("\\t"),
                0x08 => self.push("\\b"),
                0x0C => self.push("\\f"),
                control => write!(self, "\\u{control:04x}"),
            }
            bytes = &bytes[index + 1..];
        }

        self.out.extend_from_slice(bytes);
        self.push("\"");
    }

    /// Prints the shortest digits. Unlike the standard library, `serde_json` breaks ties as the server does.
    fn double(&mut self, number: f64) -> Result<(), Malformed> {
        let magnitude = number.abs();
        if magnitude == 0.0 || magnitude >= 1e-4 && (magnitude < 1e15 || magnitude.fract() > 0.0) {
            return serde_json::to_writer(&mut self.out, &number).map_err(|_| Malformed);
        }

        let shortest = serde_json::Number::from_f64(magnitude).ok_or(Malformed)?.to_string();
        let (mantissa, exponent) = shortest.split_once('e').unwrap_or((&shortest, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));

        let digits = [whole, fraction].concat();
        let digits = digits.trim_start_matches('0');
        let exponent = exponent.parse::<isize>().map_err(|_| Malformed)?;
        let exponent = exponent + digits.len() as isize - fraction.len() as isize - 1;
        let (first, rest) = digits.trim_end_matches('0').split_at_checked(1).ok_or(Malformed)?;

        let sign = if number < 0.0 { "-" } else { "" };
        match exponent {
            -15..0 => write!(self, "{sign}0.{first:0>width$}{rest}", width = exponent.unsigned_abs()),
            _ if rest.is_empty() => write!(self, "{sign}{first}e{exponent}"),
            _ => write!(self, "{sign}{first}.{rest}e{exponent}"),
        }

        Ok(())
    }

    /// Prints a value of an SQL type that JSON lacks.
    fn opaque(&mut self, code: u8, data: &[u8]) -> Result<(), Malformed> {
        use WireType::*;

        const BASE64_LINE_BYTES: usize = 57;

        match WireType::try_from(code) {
            Ok(MYSQL_TYPE_NEWDECIMAL) => self.decimal(Input::new(data))?,
            Ok(MYSQL_TYPE_VAR_STRING) => self.string(data),
            Ok(kind @ (MYSQL_TYPE_DATE | MYSQL_TYPE_TIME | MYSQL_TYPE_DATETIME | MYSQL_TYPE_TIMESTAMP)) => {
                self.temporal(kind, Input::new(data).signed(8)?);
            }
            _ => {
                let lines: Vec<String> = data.chunks(BASE64_LINE_BYTES).map(|line| STANDARD.encode(line)).collect();
                write!(self, "\"base64:type{code}:{}\"", lines.join("\\n"));
            }
        }

        Ok(())
    }

    fn decimal(&mut self, mut input: Input<'_>) -> Result<(), Malformed> {
        let precision = input.byte()?;
        let scale = input.byte()?;
        let unscaled = decimal::read(&mut input, precision, scale)?.unscaled;

        let sign = if unscaled.sign() == Sign::Minus { "-" } else { "" };
        write!(self, "{sign}{:0width$}", unscaled.magnitude(), width = usize::from(scale) + 1);
        if scale > 0 {
            self.out.insert(self.out.len() - usize::from(scale), b'.');
        }

        Ok(())
    }

    fn temporal(&mut self, kind: WireType, number: i64) {
        let packed = number.unsigned_abs() >> 24;
        let micros = number.unsigned_abs() % (1 << 24);

        self.push("\"");
        if kind == WireType::MYSQL_TYPE_TIME {
            self.time(if number < 0 { "-" } else { "" }, unpack_time(packed, micros));
        } else {
            let stored = unpack_datetime(packed, micros);
            write!(self, "{:04}-{:02}-{:02}", stored.year, stored.month, stored.day);
            if kind != WireType::MYSQL_TYPE_DATE {
                self.time(" ", stored.micros);
            }
        }
        self.push("\"");
    }

    fn time(&mut self, prefix: &str, micros: u64) {
        let seconds = micros / MICROS_PER_SECOND;
        let fraction = micros % MICROS_PER_SECOND;
        write!(self, "{prefix}{:02}:{:02}:{:02}.{fraction:06}", seconds / 3600, seconds / 60 % 60, seconds % 60);
    }

    fn push(&mut self, text: &str) {
        self.out.extend_from_slice(text.as_bytes());
    }

    fn write_fmt(&mut self, arguments: fmt::Arguments<'_>) {
        // Writing to a `Vec` cannot fail.
        let _ = self.out.write_fmt(arguments);
    }
}

/// Reads a string whose length is a varint.
fn read_string<'a>(input: &mut Input<'a>) -> Result<&'a [u8], Malformed> {
    let mut length = 0;

    for shift in (0..32).step_by(7) {
        let byte = input.byte()?;
        length |= usize::from(byte & 0x7F) << shift;
        if byte & 0x80 == 0 {
            return input.take(length);
        }
    }

    Err(Malformed)
}
