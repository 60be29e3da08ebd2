//! Implements `parseJson` and `toJson`.

use std::sync::Arc;

use connect_api::{Bytes, Decimal, SchemaAndValue};
use connect_json::{Json, writer};
use serde_json::value::RawValue;

use crate::budget::{Budget, descend};
use crate::convert;
use crate::decimal;
use crate::error::{Error, Result, fail, failure};
use crate::val::Val;

/// Pays for the parsed tree, which can be many times larger than its text.
const STEPS_PER_BYTE: usize = 2;

pub fn parse(arguments: &[Val], budget: &Budget) -> Result<Option<Val>> {
    let Some(text) = arguments[0].as_bytes() else { return Ok(None) };
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
    budget.spend(text.len() * STEPS_PER_BYTE)?;

    // The reader below keeps large integers exact, but ignores trailing text, so it would read `12 Main St` as 12.
    if let Err(error) = serde_json::from_slice::<&RawValue>(text) {
        return fail!("invalid JSON: {error}");
    }

    match Json::read(&Bytes::copy_from_slice(text)) {
        Ok(json) => read(&json.unwrap_or_default(), budget, 0).map(Some),
        Err(_) => fail!("the JSON is nested too deeply, or has a number or string that is too long"),
    }
}

fn read(json: &Json, budget: &Budget, depth: usize) -> Result<Val> {
    budget.spend_items(1)?;

    Ok(match json {
        Json::Null => Val::Null,
        Json::Boolean(flag) => Val::Bool(*flag),
        Json::Integer(number) => Val::Int(*number),
        Json::BigInteger(number) => Decimal::new(number.clone(), 0).into(),
        Json::Fraction(text) => fraction(text, json.to_f64(), budget)?,
        Json::String(text) => Val::String(text.clone()),
        Json::Array(items) => {
            let mut elements = Vec::with_capacity(items.len());
            for item in items {
                elements.push(read(item, budget, descend(depth)?)?);
            }
            Val::List(Arc::new(elements))
        }
        Json::Object(fields) => {
            let mut entries = Vec::with_capacity(fields.len());
            for (name, value) in fields.iter() {
                entries.push((Val::String(name.clone()), read(value, budget, descend(depth)?)?));
            }
            Val::Map(Arc::new(entries))
        }
    })
}

/// Returns the double, unless the text has digits that the double would lose. It then returns a decimal.
fn fraction(text: &str, double: f64, budget: &Budget) -> Result<Val> {
    if text.len() <= f64::DIGITS as usize && double.is_normal() {
        return Ok(Val::Double(double));
    }

    let exact = decimal::parse(text, budget)?;
    if !double.is_finite() {
        return Ok(exact.into());
    }

    // Many programs print a double with more digits than its shortest form has.
    let printed = decimal::parse(&format!("{double:.*e}", decimal::digit_count(&exact) - 1), budget)?;
    Ok(if decimal::compare(&exact, &printed, budget)?.is_eq() { Val::Double(double) } else { exact.into() })
}

pub fn write(arguments: &[Val], budget: &Budget) -> Result<Option<Val>> {
    let mut text = Vec::new();
    write_val(&mut text, &arguments[0], budget, 0)?;
    budget.spend_bytes(text.len())?;

    Ok(Some(Val::string(String::from_utf8_lossy(&text).into_owned())))
}

/// Writes a value as it would be stored without a schema, except that a decimal can have any number of digits.
fn write_val(out: &mut Vec<u8>, val: &Val, budget: &Budget, depth: usize) -> Result<()> {
    if !matches!(val, Val::Data(SchemaAndValue { schema: None, .. })) {
        if let Some(elements) = val.elements(budget)? {
            return write_list(out, elements.iter(), budget, depth);
        }

        if let Some(entries) = val.entries(budget)? {
            return write_map(out, &entries, budget, depth);
        }
    }

    match (convert::store(val, None, budget), val) {
        (Err(_), Val::Decimal(_)) => out.extend(decimal::of(val, budget)?.to_plain_string().bytes()),
        (stored, _) => writer::write_value(out, &stored?)?,
    }
    Ok(())
}

fn write_list<'a>(
    out: &mut Vec<u8>,
    elements: impl IntoIterator<Item = &'a Val>,
    budget: &Budget,
    depth: usize,
) -> Result<()> {
    budget.spend_items(1)?;
    writer::write_array(out, depth, elements, |out, element, _| write_val(out, element, budget, descend(depth)?))
}

/// Like the JSON converter, writes an array of pairs unless all keys are stored as strings.
fn write_map(out: &mut Vec<u8>, entries: &[(Val, Val)], budget: &Budget, depth: usize) -> Result<()> {
    budget.spend_items(1)?;

    if !entries.iter().all(|(key, _)| matches!(key, Val::String(_) | Val::Timestamp(_) | Val::Duration(_))) {
        return writer::write_array(out, depth, entries, |out, (key, value), _| {
            write_list(out, [key, value], budget, depth)
        });
    }

    writer::write_object(out, depth, entries, |out, (key, value), _| {
        writer::write_name(out, convert::store(key, None, budget)?.as_str().unwrap_or_default());
        write_val(out, value, budget, descend(depth)?)
    })
}

impl From<writer::WriteError> for Error {
    fn from(error: writer::WriteError) -> Error {
        failure!("{error}")
    }
}
