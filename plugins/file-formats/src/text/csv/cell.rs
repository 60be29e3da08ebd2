//! Formats values as the text of a cell, before any quoting.

use std::io::Write;

use connect_api::java_text::calendar::gregorian_date;
use connect_api::java_text::{java_float, write_java_double};
use connect_api::{Decimal, Value};
use connect_json::WriteError;
use connect_json::writer::{write_array, write_base64, write_i64, write_name, write_object, write_value_at};

const DAY_MS: i64 = 24 * 60 * 60 * 1000;
/// Decimals with a larger scale use an exponent, because their zeros could fill any amount of memory.
const MAX_PLAIN_SCALE: u32 = 1000;

/// Appends the text of a value. Null has none, bytes are base64, and arrays, maps and structs are JSON.
pub(super) fn append_text(out: &mut Vec<u8>, value: &Value) -> Result<(), WriteError> {
    match value {
        Value::Null => {}
        Value::String(text) => out.extend_from_slice(text.as_bytes()),
        Value::Float32(number) => out.extend_from_slice(java_float(*number).as_bytes()),
        Value::Float64(number) => write_java_double(out, *number),
        Value::Bytes(bytes) => {
            let start = out.len();
            write_base64(out, bytes);
            // Remove the quotes.
            out.pop();
            out.remove(start);
        }
        Value::Decimal(number) => append_decimal(out, number),
        Value::Date(days) => append_date(out, (*days).into()),
        Value::Time(millis) => append_time(out, (*millis).into()),
        Value::Timestamp(millis) => {
            append_date(out, millis.div_euclid(DAY_MS));
            out.push(b'T');
            append_time(out, millis.rem_euclid(DAY_MS));
            out.push(b'Z');
        }
        _ => append_json(out, value, 0)?,
    }
    Ok(())
}

/// Appends JSON in which logical values have the same readable text as in a cell of their own.
fn append_json(out: &mut Vec<u8>, value: &Value, depth: usize) -> Result<(), WriteError> {
    let append_field = |out: &mut Vec<u8>, (name, value): (&str, &Value), depth| {
        write_name(out, name);
        append_json(out, value, depth)
    };
    match value {
        Value::Decimal(_) => append_text(out, value),
        Value::Date(_) | Value::Time(_) | Value::Timestamp(_) => {
            out.push(b'"');
            append_text(out, value)?;
            out.push(b'"');
            Ok(())
        }
        Value::Struct(data) => {
            let names = data.schema().fields().iter().map(|field| &*field.name);
            write_object(out, depth, names.zip(data.values()), append_field)
        }
        Value::Array(items) => write_array(out, depth, items.iter(), append_json),
        Value::Map(entries) if entries.iter().all(|(key, _)| key.as_str().is_some()) => {
            let fields = entries.iter().map(|(key, value)| (key.as_str().unwrap_or_default(), value));
            write_object(out, depth, fields, append_field)
        }
        Value::Map(entries) => write_array(out, depth, entries.iter(), |out, (key, value), depth| {
            write_array(out, depth, [key, value], append_json)
        }),
        _ => write_value_at(out, value, depth),
    }
}

fn append_decimal(out: &mut Vec<u8>, number: &Decimal) {
    let scale = number.scale.unsigned_abs();
    if scale > MAX_PLAIN_SCALE {
        return out.extend_from_slice(number.to_string().as_bytes());
    }
    let (scale, unscaled) = (scale as usize, number.unscaled.to_string());
    let (sign, digits) = unscaled.split_at(usize::from(unscaled.starts_with('-')));
    let text = match number.scale {
        ..=0 if digits == "0" => unscaled,
        ..=0 => unscaled + &"0".repeat(scale),
        _ => {
            let (whole, fraction) = digits.split_at(digits.len().saturating_sub(scale));
            format!("{sign}{whole:0>1}.{fraction:0>scale$}")
        }
    };
    out.extend_from_slice(text.as_bytes());
}

fn append_date(out: &mut Vec<u8>, days: i64) {
    let (year, month, day) = gregorian_date(days);
    match year {
        1000..=9999 => write_i64(out, year),
        // Writing to a vector cannot fail.
        0..=999 => _ = write!(out, "{year:04}"),
        _ => _ = write!(out, "{year:+05}"),
    }
    _ = write!(out, "-{month:02}-{day:02}");
}

fn append_time(out: &mut Vec<u8>, millis: i64) {
    let (sign, millis) = (if millis < 0 { "-" } else { "" }, millis.unsigned_abs());
    let seconds = millis / 1000;
    _ = write!(out, "{sign}{:02}:{:02}:{:02}.{:03}", seconds / 3600, seconds / 60 % 60, seconds % 60, millis % 1000);
}
