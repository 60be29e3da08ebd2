//! Writes and reads the headers of definition events.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use connect_api::{ByteString, Header, Record, SchemaAndValue, Value, schema};
use serde::Serialize;
use serde::de::DeserializeOwned;

const COPY_BEGIN: &str = "__copy_begin";
const COPY_END: &str = "__copy_end";
const KEY_COLUMNS: &str = "__key_columns";
const GENERATED_COLUMNS: &str = "__generated_columns";
const VERSION_PREFIX: &str = "v1_";

/// A definition event before or after a repeated copy of its table. Every row that exists at the end has an event
/// between the two. Both have the ID of the attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CopyMarker {
    Begin(String),
    End(String),
}

impl CopyMarker {
    pub fn of(record: &Record) -> Option<CopyMarker> {
        record.headers.iter().find_map(|header| match &*header.key {
            COPY_BEGIN => Some(CopyMarker::Begin(header.value.value.to_string())),
            COPY_END => Some(CopyMarker::End(header.value.value.to_string())),
            _ => None,
        })
    }

    pub fn attach(&self, definition: &mut Record) {
        definition.headers.push(match self {
            CopyMarker::Begin(id) => text_header(COPY_BEGIN, id),
            CopyMarker::End(id) => text_header(COPY_END, id),
        });
    }
}

/// Returns the columns of the table's key, which are none if it has no key.
pub fn key_columns(definition: &Record) -> Option<Vec<String>> {
    listed_names(definition, KEY_COLUMNS)
}

pub fn key_columns_header(columns: &[impl AsRef<str>]) -> Header {
    list_header(KEY_COLUMNS, columns)
}

/// Returns the generated columns whose values the source cannot send.
pub fn generated_columns(definition: &Record) -> Option<Vec<String>> {
    listed_names(definition, GENERATED_COLUMNS)
}

/// Returns `None` if there are no such columns.
pub fn generated_columns_header(columns: &[impl AsRef<str>]) -> Option<Header> {
    (!columns.is_empty()).then(|| list_header(GENERATED_COLUMNS, columns))
}

pub(crate) fn listed_names(record: &Record, key: &str) -> Option<Vec<String>> {
    let header = record.headers.iter().find(|header| &*header.key == key)?;

    match &header.value.value {
        // The default header converter parses the JSON, but leaves the escapes in its strings.
        Value::Array(names) => Some(names.iter().map(unescape).collect()),
        json => serde_json::from_str(json.as_str()?).ok(),
    }
}

fn unescape(name: &Value) -> String {
    serde_json::from_str(&format!("\"{name}\"")).unwrap_or_else(|_| name.to_string())
}

pub(crate) fn list_header(key: &'static str, names: &[impl AsRef<str>]) -> Header {
    let names: serde_json::Value = names.iter().map(AsRef::as_ref).collect();

    text_header(key, &names.to_string())
}

pub(crate) fn text_header(key: &'static str, text: &str) -> Header {
    Header { key: ByteString::from_static(key), value: SchemaAndValue::new(schema::STRING.clone(), text) }
}

/// Encodes JSON as Base64, because the default header converter would parse plain JSON, and damage its strings.
pub(crate) fn encoded_header(key: &'static str, value: &impl Serialize) -> Header {
    let json = serde_json::to_vec(value).expect("all map keys are strings");

    text_header(key, &format!("{VERSION_PREFIX}{}", URL_SAFE_NO_PAD.encode(json)))
}

/// Reverses [`encoded_header`]. Returns `None` if the header is damaged, or has a later version.
pub(crate) fn read_encoded_header<T: DeserializeOwned>(header: &Header) -> Option<T> {
    let encoded = header.value.value.as_str()?.strip_prefix(VERSION_PREFIX)?;
    let json = URL_SAFE_NO_PAD.decode(encoded).ok()?;

    serde_json::from_slice(&json).ok()
}
