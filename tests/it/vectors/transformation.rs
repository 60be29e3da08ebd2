//! Runs transformation and predicate vectors. Each has an input record and the expected output or match result.
//!
//! A vector pairs an input with the result recorded from Kafka Connect.

use connect_api::{ConnectError, Header, Props, Record};
use connect_node::plugins::{LookupError, PluginKind, Registry};
use serde_json::{Value as Json, json};

use super::{check_error, notation};

pub fn check(vector: &Json) -> Result<(), String> {
    let (input, expected) = (bigints_to_decimals(&vector["input"]), &vector["expect"]);
    let record = match decode(&input) {
        Ok(record) => record,
        // Java rejects this input. Here it cannot even be constructed, so it never reaches a transformation.
        Err(_) if expected["error"].is_string() => return Ok(()),
        Err(problem) => return Err(problem),
    };
    let actual = match (apply(vector, record, &input), expected["error"].as_str()) {
        (Err(error), Some(kind)) => return check_error(kind, &error),
        (Err(error), None) => return Err(format!("expected {expected}, got {:?}: {error}", error.kind())),
        (Ok(actual), _) => actual,
    };
    let mut expected = bigints_to_decimals(expected);
    if let Some(expected) = expected.as_object_mut() {
        // Ignore whether Java returned the same object instance.
        expected.remove("same_record");
    }
    match notation::normalized(&actual) == notation::normalized(&expected) {
        true => Ok(()),
        false => Err(format!("expected {expected}, got {actual}")),
    }
}

fn apply(vector: &Json, record: Record, input: &Json) -> Result<Json, ConnectError> {
    let props: Props = notation::props(&vector["config"]);
    let registry = Registry::built_in();
    let lookup_error = |error: LookupError| ConnectError::fatal(error.to_string());
    if let Some(class) = vector["predicate"].as_str() {
        let PluginKind::Predicate(make) = registry.find_predicate(class).map_err(lookup_error)?.kind else {
            panic!("{class} is not a predicate")
        };
        let mut predicate = make();
        predicate.configure(&props)?;
        return Ok(json!({"matches": predicate.test(&record)?}));
    }
    let class = vector["smt"].as_str().unwrap_or_default();
    let PluginKind::Transformation(make) = registry.find_transformation(class).map_err(lookup_error)?.kind else {
        panic!("{class} is not a transformation")
    };
    let mut transformation = make();
    transformation.configure(&props)?;
    Ok(match transformation.apply(record)? {
        Some(record) => json!({"record": encode(&record, input)}),
        None => json!({"dropped": true}),
    })
}

/// Decodes a record. A null topic becomes an empty string.
fn decode(json: &Json) -> Result<Record, String> {
    let i64_field = |field: &str| json[field].as_str().and_then(|text| text.parse().ok());
    let header = |json: &Json| {
        let key = json["key"].as_str().unwrap_or_default().into();
        Ok(Header { key, value: notation::decode(json)? })
    };
    let headers = json["headers"].as_array().into_iter().flatten().map(header);
    Ok(Record {
        kafka_partition: json["partition"].as_i64().map(|partition| partition as i32),
        kafka_offset: i64_field("offset"),
        key: notation::decode(&json["key"])?,
        timestamp: i64_field("timestamp"),
        headers: headers.collect::<Result<_, String>>()?,
        ..Record::new(json["topic"].as_str().unwrap_or_default(), notation::decode(&json["value"])?)
    })
}

/// Encodes a record. Fields that transformations cannot change are copied from `input`.
fn encode(record: &Record, input: &Json) -> Json {
    let mut out = input.clone();
    if !(record.topic.is_empty() && input["topic"].is_null()) {
        out["topic"] = json!(&*record.topic);
    }
    out["partition"] = json!(record.kafka_partition);
    out["timestamp"] = json!(record.timestamp.map(|timestamp| timestamp.to_string()));
    let header = |header: &Header| {
        let mut json = notation::encode(&header.value);
        json["key"] = json!(&*header.key);
        json
    };
    out["headers"] = record.headers.iter().map(header).collect();
    out["key"] = notation::encode(&record.key);
    out["value"] = notation::encode(&record.value);
    out
}

/// Replaces big integers with decimals. Java uses `BigInteger` for large integers in schemaless data, whereas
/// connect-node uses decimals with scale 0.
fn bigints_to_decimals(json: &Json) -> Json {
    match json {
        Json::Array(items) => items.iter().map(bigints_to_decimals).collect(),
        Json::Object(fields) => match fields.get("bigint") {
            Some(Json::String(digits)) => json!({"decimal": {"unscaled": digits, "scale": 0}}),
            _ => {
                let fields = fields.iter().map(|(name, value)| (name.clone(), bigints_to_decimals(value)));
                Json::Object(fields.collect())
            }
        },
        other => other.clone(),
    }
}
