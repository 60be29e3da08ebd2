//! Runs validation vectors, which cover whole connector configurations and the parsing of each setting type.
//!
//! A vector pairs an input with the result recorded from Kafka Connect.

use connect_api::config_def::parse_type;
use connect_api::{ConfigDef, ConfigKey, Importance, ParsedValue, Type};
use connect_config::connector::{ConfigInfo, ConfigInfos};
use connect_node::config::connector::WorkerDefaults;
use connect_node::config::override_policy::OverridePolicy;
use connect_node::plugins::Registry;
use connect_node::service::validation::validate_blocking;
use serde_json::{Value as Json, json};

/// Returns the defaults of the standalone worker from which the vectors were recorded.
fn worker_defaults() -> WorkerDefaults {
    let json = || Some("org.apache.kafka.connect.json.JsonConverter".to_owned());
    WorkerDefaults {
        key_converter: json(),
        value_converter: json(),
        header_converter: Some("org.apache.kafka.connect.storage.SimpleHeaderConverter".into()),
        is_distributed: false,
        group_id: "connect-cluster".into(),
        exactly_once_enabled: false,
        client_override_policy: OverridePolicy::All,
        brokers: Default::default(),
    }
}

/// Validates a connector configuration. Where Java throws, either a failed request or an error on a setting is
/// accepted, since the latter is more helpful.
pub fn check(vector: &Json) -> Result<(), String> {
    let config = vector["config"].as_object().into_iter().flatten();
    let config = config.map(|(name, text)| (name.clone(), text.as_str().map(str::to_owned))).collect();
    let expect = &vector["expect"];
    match (validate_blocking(&Registry::built_in(), &worker_defaults(), &config), expect["error"].is_string()) {
        (Err(_), true) => Ok(()),
        (Err(error), false) => Err(error.to_string()),
        (Ok(infos), true) if infos.error_count > 0 => Ok(()),
        (Ok(_), true) => Err(format!("expected {expect}, but validation passed")),
        (Ok(infos), false) => {
            let mismatches = differences(expect, &infos);
            if mismatches.is_empty() { Ok(()) } else { Err(mismatches.join("; ")) }
        }
    }
}

/// Returns whether a setting selects the version of a nested plugin. These settings only apply to the JVM, because
/// each built-in plugin has a single version.
fn is_nested_plugin_version(name: &str) -> bool {
    name.ends_with(".plugin.version") && name != "connector.plugin.version"
}

fn differences(expect: &Json, infos: &ConfigInfos) -> Vec<String> {
    let mut mismatches = Vec::new();
    if expect["name"] != infos.name {
        mismatches.push(format!("name {:?}, not {}", infos.name, expect["name"]));
    }
    // Java lists converter groups in hash map order.
    let sorted = |groups: &Json| {
        let mut groups: Vec<String> = groups.as_array().into_iter().flatten().map(Json::to_string).collect();
        groups.sort();
        groups
    };
    if sorted(&expect["groups"]) != sorted(&json!(infos.groups)) {
        mismatches.push(format!("groups {:?}, not {}", infos.groups, expect["groups"]));
    }
    let recorded: Vec<&Json> = expect["configs"].as_array().into_iter().flatten().collect();
    let same_name = |config: &Json, info: &ConfigInfo| config["name"] == info.value.name.as_str();
    let compared = infos.configs.iter().filter(|info| !is_nested_plugin_version(&info.value.name));
    for info in compared.clone().filter(|info| !recorded.iter().any(|config| same_name(config, info))) {
        mismatches.push(format!("{} is not recorded", info.value.name));
    }
    for config in
        recorded.into_iter().filter(|config| !is_nested_plugin_version(config["name"].as_str().unwrap_or_default()))
    {
        match compared.clone().find(|info| same_name(config, info)) {
            Some(info) => mismatches.extend(setting_differences(config, info)),
            None => mismatches.push(format!("{} is missing", config["name"])),
        }
    }
    mismatches
}

fn setting_differences(expect: &Json, info: &ConfigInfo) -> Vec<String> {
    let ConfigInfo { definition, value } = info;
    let mut actual = json!({
        "name": value.name, "value": value.value, "errors": value.errors.len(), "visible": value.visible,
        "unknown_key": definition.is_none(),
    });
    // These fields are only recorded when they differ from the default.
    let mut expect = expect.clone();
    let defaults = json!({"visible": true, "unknown_key": false});
    for (field, default) in defaults.as_object().into_iter().flatten() {
        if expect[field].is_null() {
            expect[field] = default.clone();
        }
    }
    // connect-node may have more plugins than the recorded worker.
    let mut recommended = value.recommended_values.clone();
    if let Some(recorded) = expect["recommended_values"].as_array() {
        recommended.retain(|class| recorded.iter().any(|recorded_class| recorded_class == class.as_str()));
        actual["recommended_values"] = json!(recommended);
    }
    if let (Some(recorded), Some(key)) = (expect["definition"].as_object(), definition) {
        let actual_definition = json!({
            "type": key.setting_type.as_str(), "required": key.is_required(), "default_value": key.default_text(),
            "importance": key.importance.as_str(), "group": key.group, "order_in_group": key.order_in_group,
            "width": key.width.as_str(), "dependents": key.dependents,
        });
        actual["definition"] = recorded.keys().map(|field| (field.clone(), actual_definition[field].clone())).collect();
    }
    let fields = actual.as_object().into_iter().flatten();
    let differs = |(field, actual): (&String, &Json)| {
        (expect[field] != *actual).then(|| format!("{}: {field} is {actual}, not {}", info.value.name, expect[field]))
    };
    fields.filter_map(differs).collect()
}

const TYPES: &[Type] = &[
    Type::Boolean,
    Type::String,
    Type::Int,
    Type::Short,
    Type::Long,
    Type::Double,
    Type::List,
    Type::Class,
    Type::Password,
];

/// The only class name in the vectors that was on the class path during recording. Java validates a class name by
/// loading the class.
const RECORDED_CLASS: &str = "java.lang.String";

/// Parses a single value of one type, or validates a configuration that uses every type.
pub fn check_types(vector: &Json) -> Result<(), String> {
    if vector["op"] != "parse" {
        return check_all_types(vector);
    }
    let (type_name, text) = (vector["type"].as_str().unwrap_or_default(), vector["text"].as_str().unwrap_or_default());
    let setting_type =
        TYPES.iter().find(|known| known.as_str() == type_name).ok_or_else(|| format!("unknown type {type_name}"))?;
    let expect = &vector["expect"];
    match parse_type(*setting_type, text) {
        Ok(ParsedValue::Class(name)) if name != RECORDED_CLASS && expect["error"] == "config" => Ok(()),
        Ok(value) if same_value(&value, &expect["value"]) && expect["rendered"] == value.to_string() => Ok(()),
        Err(_) if expect["error"] == "config" => Ok(()),
        other => Err(format!("expected {expect}, got {other:?}")),
    }
}

fn same_value(value: &ParsedValue, recorded: &Json) -> bool {
    match value {
        ParsedValue::Boolean(value) => *recorded == *value,
        ParsedValue::Int(value) => *recorded == *value,
        ParsedValue::Short(value) => *recorded == *value,
        ParsedValue::List(value) => *recorded == json!(value),
        ParsedValue::Password(secret) => *recorded == secret.value(),
        other => *recorded == other.to_string(),
    }
}

fn check_all_types(vector: &Json) -> Result<(), String> {
    let definition = TYPES.iter().fold(ConfigDef::new(), |definition, setting_type| {
        let key = |kind: &str| {
            let name = format!("{kind}.{}", setting_type.as_str().to_ascii_lowercase());
            ConfigKey::new(&name, *setting_type, Importance::High, "A test setting.")
        };
        definition.define(key("opt").optional()).define(key("req"))
    });
    let props = super::notation::props(&vector["config"]);
    let values = definition.validate(&props);
    for expected in vector["expect"]["configs"].as_array().into_iter().flatten() {
        let value = values.iter().find(|value| expected["name"] == value.name.as_str());
        let value = value.ok_or_else(|| format!("{} is missing", expected["name"]))?;
        // These vectors recorded Java's `List.toString()`, which adds brackets. The REST API has none.
        let text = expected["value"].as_str().map(|text| text.trim_matches(['[', ']']));
        if text != value.value.as_deref() || expected["errors"] != value.errors.len() {
            return Err(format!("expected {expected}, got {value:?}"));
        }
    }
    Ok(())
}
