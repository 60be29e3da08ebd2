//! Writes rows as the JSON converter does with `schemas.enable=false`.

use std::cell::RefCell;
use std::error::Error;

use connect_api::{ConnectError, Schema, SchemaAndValue, Value};
use connect_converters::json::append_payload;
use connect_converters::nulls::NullPolicy;
use connect_json::NameCache;
use connect_json::writer::{write_array, write_i64, write_name, write_object, write_value_at, write_value_cached};

use super::file::{self, Framing, RowEncoder};
use crate::{Compression, WriteError, WriterFactory};

const MS_PER_DAY: i64 = 86_400_000;

thread_local! {
    /// The cache is too large for each open file to have its own.
    static NAMES: RefCell<NameCache> = RefCell::default();
}

/// How the rows of a JSON file are arranged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum JsonLayout {
    /// Each row is a line.
    #[default]
    Lines,
    /// Each row is a line, and the last one has no line break, as in Aiven's `jsonl` files.
    LinesWithoutLastNewline,
    /// The file is an array of rows, as in Aiven's `json` files.
    Array,
}

/// The options for writing JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JsonOptions {
    /// How the rows are arranged.
    pub layout: JsonLayout,
    /// Whether decimals are numbers instead of base64 strings.
    pub numeric_decimals: bool,
    /// Whether null is replaced with the default of its schema.
    pub nulls: NullPolicy,
    /// Whether a row that is not a struct is written as Jackson writes Java's objects, whatever its schema: dates are
    /// milliseconds, decimals are numbers, and every map is an object.
    pub plain_values_like_jackson: bool,
    /// The compression of the file.
    pub compression: Compression,
}

impl Default for JsonOptions {
    /// Returns the defaults of the JSON converter.
    fn default() -> Self {
        JsonOptions {
            layout: JsonLayout::Lines,
            numeric_decimals: false,
            nulls: NullPolicy::default(),
            plain_values_like_jackson: false,
            compression: Compression::None,
        }
    }
}

/// Returns a factory of JSON files.
pub fn json_writers(options: JsonOptions) -> Box<dyn WriterFactory> {
    let framing = match options.layout {
        JsonLayout::Lines => Framing { terminator: "\n".into(), ..Framing::default() },
        JsonLayout::LinesWithoutLastNewline => Framing { separator: "\n".into(), ..Framing::default() },
        JsonLayout::Array => {
            Framing { prefix: "[\n".into(), separator: ",\n".into(), suffix: "\n]".into(), ..Framing::default() }
        }
    };
    file::writers(options, framing, options.compression)
}

impl RowEncoder for JsonOptions {
    fn encode(&mut self, out: &mut Vec<u8>, row: &SchemaAndValue, _is_first: bool) -> Result<(), WriteError> {
        self.append(out, row.schema.as_deref(), &row.value)
    }
}

/// The reason that a value cannot be written, as a message.
struct Failure(String);

impl From<connect_json::WriteError> for Failure {
    fn from(error: connect_json::WriteError) -> Self {
        Failure(error.to_string())
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        Failure(error.source().map_or_else(|| error.message().to_owned(), ToString::to_string))
    }
}

impl JsonOptions {
    /// Appends one value as JSON. Unlike the converter, this accepts structs and logical values in schemaless data.
    /// After an error, `out` is unchanged.
    pub fn append(&self, out: &mut Vec<u8>, schema: Option<&Schema>, value: &Value) -> Result<(), WriteError> {
        let start = out.len();
        let written = match schema {
            Some(_) if self.plain_values_like_jackson && !matches!(value, Value::Struct(_)) => {
                self.append_mixed(out, value, 0)
            }
            Some(schema) => self.append_with_schema(out, schema, value),
            None => NAMES.with_borrow_mut(|names| write_value_cached(out, value, names)).or_else(|_| {
                out.truncate(start);
                self.append_mixed(out, value, 0)
            }),
        };
        written.map_err(|Failure(cause)| {
            out.truncate(start);
            WriteError::Unsupported(format!(
                "the value cannot be written as JSON: {cause}; correct it at its source or with a transformation"
            ))
        })
    }

    fn append_with_schema(&self, out: &mut Vec<u8>, schema: &Schema, value: &Value) -> Result<(), Failure> {
        Ok(append_payload(out, schema, value, self.numeric_decimals, self.nulls)?)
    }

    /// Appends a schemaless value that contains structs or logical values.
    fn append_mixed(&self, out: &mut Vec<u8>, value: &Value, depth: usize) -> Result<(), Failure> {
        match value {
            Value::Struct(data) => self.append_with_schema(out, data.schema(), value)?,
            // Base64 would lose the scale, which only a schema could supply.
            Value::Decimal(number) => out.extend_from_slice(number.to_string().as_bytes()),
            Value::Date(days) if self.plain_values_like_jackson => write_i64(out, i64::from(*days) * MS_PER_DAY),
            Value::Date(number) | Value::Time(number) => write_i64(out, (*number).into()),
            Value::Timestamp(millis) => write_i64(out, *millis),
            Value::Array(items) => {
                write_array(out, depth, items.iter(), |out, item, depth| self.append_mixed(out, item, depth))?
            }
            Value::Map(entries) if entries.iter().all(|(key, _)| key.as_str().is_some()) => {
                write_object(out, depth, entries.iter(), |out, (key, value), depth| {
                    write_name(out, key.as_str().unwrap_or_default());
                    self.append_mixed(out, value, depth)
                })?
            }
            Value::Map(entries) if self.plain_values_like_jackson => {
                write_object(out, depth, entries.iter(), |out, (key, value), depth| {
                    write_name(out, &key.to_string());
                    self.append_mixed(out, value, depth)
                })?
            }
            Value::Map(entries) => write_array(out, depth, entries.iter(), |out, (key, value), depth| {
                write_array(out, depth, [key, value], |out, part, depth| self.append_mixed(out, part, depth))
            })?,
            _ => write_value_at(out, value, depth)?,
        }
        Ok(())
    }
}
