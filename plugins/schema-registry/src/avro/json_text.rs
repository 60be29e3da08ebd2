//! Converts losslessly between JSON text and values of recursive Avro types, which Connect schemas cannot describe.
//!
//! Records and maps become objects, and bytes become base64. Decimals, NaN and the infinities become strings. Other
//! logical types use their underlying value. A union with one non-null type is written as the plain value. In any other
//! union, a non-null value is wrapped in an object that names its branch (alternative type), as in `{"long":5}`.

use std::collections::HashMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect_api::{ConnectError, Decimal, Result};
use connect_json::number::parse_decimal;
use connect_json::writer::{write_base64, write_bool, write_f32, write_f64, write_i64, write_name, write_string};
use connect_json::{Json, Object};

use super::defaults;
use super::input::{Input, descend, with_field_name};
use super::logical_type::{LogicalType, check_precision, check_uuid};
use super::matching::{has_name, match_fields};
use super::output::{block, put_bytes, put_count, put_decimal, put_long};
use super::schema::{AvroType, Document, Field, Kind};

/// The maximum size of the JSON text of one value. Field names and symbols make it much larger than the Avro bytes.
const MAX_TEXT_BYTES: usize = 128 * 1024 * 1024;
/// The maximum number of zeros that are appended to or removed from a decimal to give it the scale of its type.
const MAX_SCALE_CHANGE: u32 = 1000;

/// Reads a value of the type `avro` and returns its JSON text.
pub fn decode(document: &Document, avro: &Arc<AvroType>, input: &mut Input) -> Result<String> {
    let mut out = Vec::new();
    to_json(document, avro, input, &mut out, 0)?;
    input.json_bytes += out.len();
    String::from_utf8(out).map_err(|error| ConnectError::fatal("the JSON text is not UTF-8").caused_by(error))
}

fn to_json(
    document: &Document,
    avro: &Arc<AvroType>,
    input: &mut Input,
    out: &mut Vec<u8>,
    depth: usize,
) -> Result<()> {
    let (avro, has_wrapper) = begin_value(avro, input, out)?;
    let avro = document.resolve(avro);
    let written = match &avro.kind {
        Kind::Record(fields) => record_to_json(document, fields, input, out, depth),
        Kind::Array(items) => collection_to_json(document, items, false, input, out, depth),
        Kind::Map(values) => collection_to_json(document, values, true, input, out, depth),
        _ => leaf_to_json(avro, input, out),
    };
    if has_wrapper {
        out.push(b'}');
    }
    written
}

/// Returns the type of the next value, and whether an object was opened that names its union branch.
fn begin_value<'a>(avro: &'a Arc<AvroType>, input: &mut Input, out: &mut Vec<u8>) -> Result<(&'a Arc<AvroType>, bool)> {
    if input.json_bytes + out.len() > MAX_TEXT_BYTES {
        return Err(ConnectError::data(format!("the recursive values need more than {MAX_TEXT_BYTES} bytes of JSON")));
    }
    let Kind::Union(types) = &avro.kind else { return Ok((avro, false)) };
    let branch = input.branch(types)?;
    let has_wrapper = !branch.is_null() && needs_branch_wrapper(types);
    if has_wrapper {
        out.push(b'{');
        write_name(out, branch.label());
    }
    Ok((branch, has_wrapper))
}

fn record_to_json(
    document: &Document,
    fields: &[Field],
    input: &mut Input,
    out: &mut Vec<u8>,
    depth: usize,
) -> Result<()> {
    let depth = descend(depth)?;
    out.push(b'{');
    for field in fields {
        write_name(out, &field.name);
        let written = input.read_item(|input| to_json(document, &field.schema, input, out, depth));
        written.map_err(|error| with_field_name(&field.name, error))?;
        out.push(b',');
    }
    close_container(out, b'}');
    Ok(())
}

fn collection_to_json(
    document: &Document,
    elements: &Arc<AvroType>,
    is_map: bool,
    input: &mut Input,
    out: &mut Vec<u8>,
    depth: usize,
) -> Result<()> {
    let depth = descend(depth)?;
    out.push(if is_map { b'{' } else { b'[' });
    input.blocks(|input| {
        if is_map {
            write_name(out, &input.string()?);
        }
        to_json(document, elements, input, out, depth).map(|()| out.push(b','))
    })?;
    close_container(out, if is_map { b'}' } else { b']' });
    Ok(())
}

/// Ends an array or object, replacing the comma after its last element.
fn close_container(out: &mut Vec<u8>, bracket: u8) {
    if out.last() == Some(&b',') {
        out.pop();
    }
    out.push(bracket);
}

// Not inlined, to keep the stack frames of the recursion small.
#[inline(never)]
fn leaf_to_json(avro: &AvroType, input: &mut Input, out: &mut Vec<u8>) -> Result<()> {
    match &avro.kind {
        Kind::Null => out.extend_from_slice(b"null"),
        Kind::Boolean => write_bool(out, input.boolean()?),
        Kind::Int => write_i64(out, input.int()?.into()),
        Kind::Long => write_i64(out, input.long()?),
        Kind::Float => write_f32(out, f32::from_le_bytes(input.array()?)),
        Kind::Double => write_f64(out, f64::from_le_bytes(input.array()?)),
        Kind::String => write_string(out, &input.string()?),
        Kind::Enum(symbols, _) => write_string(out, input.symbol(&symbols.list)?),
        Kind::Bytes | Kind::Fixed(_) => {
            let bytes = input.bytes_or_fixed(fixed_size(avro))?;
            match LogicalType::from_avro(avro) {
                Some(LogicalType::Decimal { scale: Some(scale), .. }) => {
                    write_string(out, &Decimal::from_bytes(&bytes, scale)?.to_string());
                }
                _ => write_base64(out, &bytes),
            }
        }
        _ => return Err(ConnectError::data("schemaless data inside a recursive type is not supported")),
    }
    Ok(())
}

/// Appends the Avro encoding of JSON text that describes a value of the type `avro`.
pub fn encode(out: &mut Vec<u8>, document: &Document, avro: &Arc<AvroType>, text: &str) -> Result<()> {
    // The parser ignores text after the first value. Wrapping the input in an array makes such trailing text a parse
    // error.
    let parsed = Json::read(&format!("[{text}]").into()).ok().flatten();
    match parsed.as_ref().and_then(Json::as_array) {
        Some([json]) => from_json(out, document, avro, json, 0),
        _ => Err(ConnectError::data(format!(
            "the recursive {} needs one JSON value, but the string is not valid JSON or is nested too deeply",
            avro.describe()
        ))),
    }
}

fn from_json(
    out: &mut Vec<u8>,
    document: &Document,
    mut avro: &Arc<AvroType>,
    mut json: &Json,
    depth: usize,
) -> Result<()> {
    if let Kind::Union(types) = &avro.kind {
        let (index, inner) = select_branch(document, types, json)?;
        put_count(out, index);
        (avro, json) = (&types[index], inner);
    }
    let avro = document.resolve(avro);
    match (&avro.kind, json) {
        (Kind::Record(fields), Json::Object(object)) => {
            let depth = descend(depth)?;
            for (field, json) in fields.iter().zip(field_values(avro, fields, object)?) {
                match json {
                    Some(json) => from_json(out, document, &field.schema, json, depth),
                    None => put_default(out, document, field),
                }
                .map_err(|error| with_field_name(&field.name, error))?;
            }
            Ok(())
        }
        (Kind::Array(items), Json::Array(elements)) => {
            block(out, elements, |out, json| from_json(out, document, items, json, descend(depth)?))
        }
        (Kind::Map(values), Json::Object(entries)) => block(out, entries.iter(), |out, (key, json)| {
            put_bytes(out, key.as_bytes());
            from_json(out, document, values, json, descend(depth)?)
        }),
        _ => leaf_from_json(out, avro, json),
    }
}

#[inline(never)]
fn select_branch<'a>(document: &Document, types: &[Arc<AvroType>], json: &'a Json) -> Result<(usize, &'a Json)> {
    let selected = match json {
        Json::Null => types.iter().position(|avro| avro.is_null()).map(|index| (index, json)),
        _ if !needs_branch_wrapper(types) => types.iter().position(|avro| !avro.is_null()).map(|index| (index, json)),
        Json::Object(object) if object.len() == 1 => object.iter().find_map(|(label, json)| {
            let by_alias = || types.iter().position(|avro| has_name(document.resolve(avro), label));
            Some((types.iter().position(|avro| avro.label() == &**label).or_else(by_alias)?, json))
        }),
        _ => None,
    };
    selected.ok_or_else(|| {
        ConnectError::data(r#"the JSON value matches no branch of its union; name the branch, as in {"long":5}"#)
    })
}

/// Returns the JSON property for each field. A property that matches no field is an error, since it would be lost.
#[inline(never)]
fn field_values<'a>(avro: &AvroType, fields: &[Field], object: &'a Object) -> Result<Vec<Option<&'a Json>>> {
    let values: Vec<&Json> = object.iter().map(|(_, json)| json).collect();
    let mut by_name: HashMap<&str, usize> = object.iter().map(|(name, _)| &**name).zip(0..).collect();
    let aliases_rename = false;
    let matched = match_fields(fields, &by_name, aliases_rename);
    if matched.iter().flatten().count() < values.len() {
        let mut is_used = vec![false; values.len()];
        matched.iter().flatten().for_each(|index| is_used[*index] = true);
        by_name.retain(|_, index| !is_used[*index]);
        let name = by_name.into_keys().min().unwrap_or_default();
        return Err(ConnectError::data(format!("the {} has no field for the JSON property '{name}'", avro.describe())));
    }
    Ok(matched.into_iter().map(|index| Some(values[index?])).collect())
}

#[inline(never)]
fn put_default(out: &mut Vec<u8>, document: &Document, field: &Field) -> Result<()> {
    let default = field.default.as_ref().and_then(|json| defaults::encode(document, &field.schema, json));
    out.extend(default.ok_or_else(|| {
        ConnectError::data("the property is missing from the JSON object, and the field has no valid default")
    })?);
    match out.len() <= MAX_TEXT_BYTES {
        true => Ok(()),
        false => Err(ConnectError::data(format!("defaults make the record larger than {MAX_TEXT_BYTES} bytes"))),
    }
}

#[inline(never)]
fn leaf_from_json(out: &mut Vec<u8>, avro: &AvroType, json: &Json) -> Result<()> {
    let invalid = || ConnectError::data(format!("the JSON value is not a valid {}", avro.describe()));
    let logical = LogicalType::from_avro(avro);
    if let Some(LogicalType::Decimal { scale: Some(scale), precision }) = logical {
        let number = json.as_str().map_or_else(|| json.to_decimal(), parse_decimal);
        let number = number.and_then(|number| with_scale(number, scale)).ok_or_else(invalid)?;
        check_precision(&number, precision)?;
        return put_decimal(out, &number, fixed_size(avro));
    }
    match (&avro.kind, json) {
        (Kind::Null, Json::Null) => {}
        (Kind::Boolean, Json::Boolean(flag)) => out.push((*flag).into()),
        (Kind::Int, Json::Integer(number)) => put_long(out, i32::try_from(*number).map_err(|_| invalid())?.into()),
        (Kind::Long, Json::Integer(number)) => put_long(out, *number),
        (Kind::Float, json) => out.extend(defaults::float::<f32>(json).ok_or_else(invalid)?.to_le_bytes()),
        (Kind::Double, json) => out.extend(defaults::float::<f64>(json).ok_or_else(invalid)?.to_le_bytes()),
        (Kind::String, Json::String(text)) if logical.is_some() => put_bytes(out, check_uuid(text)?.as_bytes()),
        (Kind::String, Json::String(text)) => put_bytes(out, text.as_bytes()),
        (Kind::Enum(symbols, _), Json::String(text)) => put_count(out, symbols.index(text).ok_or_else(invalid)?),
        (Kind::Bytes, Json::String(text)) => put_bytes(out, &STANDARD.decode(&**text).map_err(|_| invalid())?),
        (Kind::Fixed(size), Json::String(text)) => {
            out.extend(STANDARD.decode(&**text).ok().filter(|bytes| bytes.len() == *size).ok_or_else(invalid)?);
        }
        _ => return Err(invalid()),
    }
    Ok(())
}

/// Rescales a number. Returns `None` if that would require rounding.
fn with_scale(number: Decimal, scale: i32) -> Option<Decimal> {
    let change = Some(scale.abs_diff(number.scale)).filter(|change| *change <= MAX_SCALE_CHANGE)?;
    let factor = Decimal::new(10, 0).unscaled.pow(change);
    if scale >= number.scale {
        return Some(Decimal::new(number.unscaled * factor, scale));
    }
    ((&number.unscaled % &factor).bits() == 0).then(|| Decimal::new(number.unscaled / factor, scale))
}

fn needs_branch_wrapper(types: &[Arc<AvroType>]) -> bool {
    types.iter().filter(|avro| !avro.is_null()).nth(1).is_some()
}

fn fixed_size(avro: &AvroType) -> Option<usize> {
    if let Kind::Fixed(size) = avro.kind { Some(size) } else { None }
}
