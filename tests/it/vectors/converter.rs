//! Runs converter vectors, which serialize or deserialize keys, values and headers.
//!
//! A vector pairs an input with the result recorded from Kafka Connect.

use connect_api::{ConnectError, Props, SchemaAndValue, Value};
use connect_node::plugins::{LookupError, PluginKind, Registry};
use serde_json::{Value as Json, json};

use super::{check_error, notation};

/// The result of a conversion.
enum Output {
    Bytes(Option<bytes::Bytes>),
    Data(SchemaAndValue),
}

pub fn check(vector: &Json) -> Result<(), String> {
    let expected = &vector["expect"];
    let input = match notation::decode(&vector["input"]) {
        Ok(input) => input,
        // Java rejects this input. Here it cannot even be constructed, so it never reaches a converter.
        Err(_) if expected["error"].is_string() => return Ok(()),
        Err(problem) => return Err(problem),
    };
    match (convert(vector, input), expected["error"].as_str()) {
        (Err(error), Some(kind)) => check_error(kind, &error),
        (Err(error), None) => Err(format!("expected {expected}, got {:?}: {}", error.kind(), with_causes(&error))),
        (Ok(Output::Bytes(bytes)), _) => {
            let got = bytes.as_ref().map(|bytes| notation::base64(bytes));
            let same = expected["error"].is_null() && json!(got) == expected["bytes"];
            let text = bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
            if same { Ok(()) } else { Err(format!("expected {expected}, got {text:?}")) }
        }
        (Ok(Output::Data(data)), _) => check_data(expected, &data),
    }
}

pub fn check_parse_string(vector: &Json) -> Result<(), String> {
    let data = vector["text"].as_str().map_or(SchemaAndValue::NULL, connect_converters::values::parse_string);
    check_data(&vector["expect"], &data)
}

fn with_causes(error: &ConnectError) -> String {
    let mut text = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}

pub fn check_data(expected: &Json, data: &SchemaAndValue) -> Result<(), String> {
    if let Some(depth) = expected["nesting_depth"].as_u64() {
        let got = nesting_depth(&data.value);
        return if got == depth { Ok(()) } else { Err(format!("expected depth {depth}, got {got}")) };
    }
    let expected_data = match expected["null_result"].as_bool() {
        Some(true) => json!({"schema": null, "value": null}),
        _ => expected.clone(),
    };
    let got = notation::encode(data);
    match notation::normalized(&got) == notation::normalized(&expected_data) {
        true => Ok(()),
        false => Err(format!("expected {expected}, got {got}")),
    }
}

fn nesting_depth(value: &Value) -> u64 {
    let mut depth = 0;
    let mut inner = value;
    while let Value::Array(items) = inner {
        depth += 1;
        match items.first() {
            Some(item) => inner = item,
            None => break,
        }
    }
    depth
}

fn convert(vector: &Json, input: SchemaAndValue) -> Result<Output, ConnectError> {
    let text = |name: &str| vector[name].as_str().unwrap_or_default();
    let mut props: Props = notation::props(&vector["config"]);
    let (class, topic, header) = (text("converter"), text("topic"), text("header"));
    let bytes = notation::bytes(&vector["input"]["bytes"]);
    let is_key = vector["is_key"].as_bool().unwrap_or(false);
    let registry = Registry::built_in();
    let lookup_error = |error: LookupError| ConnectError::fatal(error.to_string());
    match text("op") {
        op @ ("fromConnectData" | "toConnectData") => {
            let PluginKind::Converter(make) = registry.find_converter(class).map_err(lookup_error)?.kind else {
                panic!("{class} is not a converter")
            };
            let mut converter = make();
            props.insert("converter.type".to_owned(), if is_key { "key" } else { "value" }.to_owned());
            converter.configure(&props, is_key)?;
            match op {
                "toConnectData" => converter.to_connect_data(topic, &[], bytes.as_ref()).map(Output::Data),
                _ => converter.from_connect_data(topic, &[], input.schema.as_deref(), &input.value).map(Output::Bytes),
            }
        }
        op @ ("fromConnectHeader" | "toConnectHeader") => {
            let PluginKind::HeaderConverter(make) = registry.find_header_converter(class).map_err(lookup_error)?.kind
            else {
                panic!("{class} is not a header converter")
            };
            let mut converter = make();
            props.insert("converter.type".to_owned(), "header".to_owned());
            converter.configure(&props)?;
            match op {
                "toConnectHeader" => converter.to_connect_header(topic, header, bytes.as_ref()).map(Output::Data),
                _ => converter.from_connect_header(topic, header, &input).map(Output::Bytes),
            }
        }
        other => panic!("unknown operation {other}"),
    }
}
