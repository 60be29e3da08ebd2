//! Annotates Debezium's types in an Avro schema with the logical types that have the same encoding.

use bytes::Bytes;
use connect_json::{Json, Object};

const LOGICAL_TYPE: &str = "logicalType";

/// Each Connect name with its Avro type and logical type. Times of day are missing, because Debezium also uses them for
/// durations of a day or more, which Avro readers reject.
const TYPES: [(&str, &str, &str); 5] = [
    ("io.debezium.time.Date", "int", "date"),
    ("io.debezium.time.Timestamp", "long", "local-timestamp-millis"),
    ("io.debezium.time.MicroTimestamp", "long", "local-timestamp-micros"),
    ("io.debezium.time.NanoTimestamp", "long", "local-timestamp-nanos"),
    ("io.debezium.data.Uuid", "string", "uuid"),
];

/// Adds the logical types to a schema.
pub(super) fn add_logical_types(schema: &str) -> String {
    rewrite(schema, true)
}

/// Removes the logical types again, because a Connect schema can have only one name.
pub(super) fn remove_logical_types(schema: &str) -> String {
    rewrite(schema, false)
}

fn rewrite(schema: &str, is_annotated: bool) -> String {
    let rewritten = || {
        let json = Json::read(&Bytes::copy_from_slice(schema.as_bytes())).ok()??;
        String::from_utf8(rewrite_type(json, is_annotated).to_bytes().ok()?.into()).ok()
    };
    // The Avro parser reports invalid JSON.
    schema.contains("io.debezium.").then(rewritten).flatten().unwrap_or_else(|| schema.to_owned())
}

fn rewrite_type(json: Json, is_annotated: bool) -> Json {
    let object = match json {
        Json::Array(items) => {
            return Json::Array(items.into_iter().map(|item| rewrite_type(item, is_annotated)).collect());
        }
        Json::Object(object) => object,
        other => return other,
    };
    let text = |key| object.get(key).and_then(Json::as_str);
    let known = TYPES.iter().find(|(name, avro, _)| text("connect.name") == Some(name) && text("type") == Some(avro));
    let mut rewritten = Object::default();
    for (key, value) in object {
        match &*key {
            "type" | "fields" | "items" | "values" => rewritten.insert(key, rewrite_type(value, is_annotated)),
            LOGICAL_TYPE if known.is_some() => {}
            _ => rewritten.insert(key, value),
        }
    }
    if let Some((.., logical_type)) = known.filter(|_| is_annotated) {
        rewritten.insert(LOGICAL_TYPE, *logical_type);
    }
    Json::Object(rewritten)
}
