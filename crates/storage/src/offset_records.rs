//! Encodes and decodes the records of the offset topic (Java: `ConnectorOffsetBackingStore`, `OffsetUtils`). The key is
//! `["connector",{partition}]`, and keys are compared byte for byte.

use bytes::Bytes;
use bytestring::ByteString;
use connect_api::FieldMap;
use connect_java_compat::hash_order;

use super::records::{Reason, RecordError, kind, parse_value};
use connect_json::writer::{write_fields, write_string};
use connect_json::{Json, Object};

/// Maximum key size when reading. The limit is generous, because a key only identifies a file, table or shard.
const MAX_KEY_BYTES: usize = 64 * 1024;

/// Maximum number of fields in a partition or offset when reading.
const MAX_FIELDS: usize = 1000;

/// A key of the offset topic.
#[derive(Debug, Clone, PartialEq)]
pub struct OffsetKey {
    pub connector: ByteString,
    /// The source partition. A null partition is valid and is decoded as `None`, but its offset is never included in a
    /// connector's list of offsets.
    pub partition: Option<FieldMap>,
}

impl OffsetKey {
    pub fn decode(record_offset: i64, key: &Bytes) -> Result<OffsetKey, RecordError> {
        decode_key(key).map_err(|reason| record_error(record_offset, key, reason))
    }

    /// Encodes a key exactly as Java does. Fails if the partition contains an unsupported value.
    pub fn encode(connector: &str, partition: Option<&FieldMap>) -> Result<Bytes, Reason> {
        let mut key = vec![b'['];
        write_string(&mut key, connector);
        key.push(b',');
        match partition {
            Some(partition) => write_fields(&mut key, partition).map_err(|error| error.to_string())?,
            None => key.extend_from_slice(b"null"),
        }
        key.push(b']');
        Ok(Bytes::from(key))
    }
}

fn decode_key(key: &Bytes) -> Result<OffsetKey, Reason> {
    if key.len() > MAX_KEY_BYTES {
        return Err(format!("the key is {} bytes, which exceeds the limit of {MAX_KEY_BYTES}", key.len()));
    }
    match Json::read(key).map_err(|error| error.to_string())? {
        Some(Json::Array(parts)) => match &parts[..] {
            [Json::String(connector), Json::Object(fields)] => {
                Ok(OffsetKey { connector: connector.clone(), partition: Some(field_map(fields)?) })
            }
            [Json::String(connector), Json::Null] => Ok(OffsetKey { connector: connector.clone(), partition: None }),
            [connector, partition] => {
                let (connector, partition) = (kind(connector), kind(partition));
                Err(format!("the key must contain a string and an object, but contains {connector} and {partition}"))
            }
            parts => Err(format!("the key must be an array of 2 elements, but has {}", parts.len())),
        },
        _ => Err("the key must be a JSON array of connector and partition".to_owned()),
    }
}

/// Decodes the source offset in `value`, or returns `None` for a tombstone. `record_offset`, the Kafka offset, is used
/// only in errors. Integers are decoded as 64-bit, as in Java.
pub fn decode_offset(record_offset: i64, key: &Bytes, value: Option<&Bytes>) -> Result<Option<FieldMap>, RecordError> {
    let fields = parse_value(value).and_then(|fields| fields.as_ref().map(field_map).transpose());
    fields.map_err(|reason| record_error(record_offset, key, reason))
}

/// Encodes an offset exactly as Java does. Fails if the offset contains an unsupported value.
pub fn encode_offset(offset: &FieldMap) -> Result<Bytes, Reason> {
    let mut value = Vec::new();
    write_fields(&mut value, offset).map_err(|error| error.to_string())?;
    Ok(Bytes::from(value))
}

/// Parses a user-supplied partition or offset. A number that does not fit in 64 bits is rejected, because the decoder
/// for stored records would silently change its value.
pub fn read_fields(json: &str) -> Result<FieldMap, Reason> {
    let fields = parse_value(Some(&Bytes::copy_from_slice(json.as_bytes())))?;
    let fields = fields.ok_or("expected a JSON object, but the value is empty")?;
    match fields.iter().find(|(_, value)| matches!(value, Json::BigInteger(_))) {
        Some((name, _)) => Err(format!("the number in {name} does not fit in 64 bits")),
        None => field_map(&fields),
    }
}

/// Reorders the fields of a source partition to the iteration order of a new Java `HashMap`. A Java worker uses this
/// order when a user sets an offset, and nearly all Java plugins use it to look up an offset. Java does not find an
/// offset that is stored in a different order.
pub fn in_java_order(partition: &FieldMap) -> FieldMap {
    let mut fields: Vec<_> = partition.iter().collect();
    hash_order::sort(&mut fields, |(name, _)| name);
    fields.into_iter().map(|(name, value)| (name, value.clone())).collect()
}

/// Encodes a partition with its fields sorted. Equal partitions produce the same bytes, regardless of field order and
/// of whether a number is 32-bit or 64-bit.
pub fn canonical_bytes(partition: &FieldMap) -> Result<Bytes, Reason> {
    let json = Json::read(&encode_offset(partition)?).map_err(|error| error.to_string())?;
    with_sorted_fields(&json.unwrap_or_default()).to_bytes().map_err(|error| error.to_string())
}

fn with_sorted_fields(json: &Json) -> Json {
    match json {
        Json::Object(fields) => {
            let mut fields: Vec<_> = fields.iter().collect();
            fields.sort_by_key(|(name, _)| *name);
            let sorted_fields = fields
                .into_iter()
                .fold(Object::new(), |object, (name, value)| object.with(name.clone(), with_sorted_fields(value)));
            Json::Object(sorted_fields)
        }
        Json::Array(items) => Json::Array(items.iter().map(with_sorted_fields).collect()),
        other => other.clone(),
    }
}

fn field_map(fields: &Object) -> Result<FieldMap, Reason> {
    if fields.len() > MAX_FIELDS {
        return Err(format!("the object has {} fields, which exceeds the limit of {MAX_FIELDS}", fields.len()));
    }
    Ok(fields.iter().map(|(name, value)| (name.clone(), value.clone().into_value())).collect())
}

pub(super) fn record_error(offset: i64, key: &Bytes, reason: Reason) -> RecordError {
    RecordError { key: String::from_utf8_lossy(key).into_owned(), offset, reason }
}
