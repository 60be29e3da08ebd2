//! Tests that the built-in transformations and predicates, and their settings, match Kafka 4.4.0.

use connect_api::{ConfigDef, PluginKind, Record, SchemaAndValue, SchemaBuilder, SchemaType, Struct};
use serde_json::{Value as Json, json};

use super::PLUGINS;
use crate::support::REPLACE_NULL;

fn definition(class: &str) -> Option<ConfigDef> {
    let plugin = PLUGINS.iter().find(|plugin| plugin.class == class)?;
    match plugin.kind {
        PluginKind::Transformation(make) => Some(make().config()),
        PluginKind::Predicate(make) => Some(make().config()),
        _ => None,
    }
}

/// Sorts settings by name, because the REST API lists them in a different order.
fn sorted(settings: impl Iterator<Item = Json>) -> Vec<Json> {
    let mut settings: Vec<Json> = settings.collect();
    settings.sort_by_key(|setting| setting["name"].to_string());
    settings
}

/// Returns the recorded default of a setting. That of `replace.null.with.default` is neither true nor false here.
pub fn expected_default(recorded: &Json) -> &Json {
    if recorded["name"] == REPLACE_NULL { &Json::Null } else { &recorded["default"] }
}

/// Applies a transformation to a record whose key and value have nulls with defaults, and returns both as text.
fn apply_to_nulls(class: &str, settings: &[(&str, &str)]) -> String {
    let number = || SchemaBuilder::new(SchemaType::Int64).default_value(5i64);
    let schema = SchemaBuilder::new_struct().field("optional", number().optional().build());
    let schema = schema.field("required", number().build()).build();
    let row = SchemaAndValue::new(schema.clone(), Struct::new(schema));

    let plugin = PLUGINS.iter().find(|plugin| plugin.class.ends_with(class)).unwrap();
    let PluginKind::Transformation(make) = plugin.kind else { panic!("{class} is not a transformation") };
    let mut transformation = make();
    transformation.configure(&settings.iter().map(|&(name, value)| (name.into(), value.into())).collect()).unwrap();

    let record = transformation.apply(Record { key: row.clone(), ..Record::new("t", row) }).unwrap().unwrap();
    format!("{} {}", record.key.value, record.value.value)
}

#[test]
fn null_stays_null_in_values_but_not_in_keys() {
    for (name, settings) in [
        ("Cast", &[("spec", "optional:int8")][..]),
        ("Flatten", &[]),
        ("HeaderFrom", &[("fields", "required"), ("headers", "h"), ("operation", "move")]),
        ("InsertField", &[("topic.field", "topic")]),
        ("MaskField", &[("fields", "required")]),
        ("ReplaceField", &[("renames", "required:other")]),
        ("SetSchemaMetadata", &[("schema.name", "n")]),
        ("TimestampConverter", &[("field", "required"), ("target.type", "unix")]),
    ] {
        let has_default = |part, extra: &[_]| {
            apply_to_nulls(&format!(".{name}${part}"), &[settings, extra].concat()).contains("optional=5")
        };

        assert!(!has_default("Value", &[]), "{name}");
        assert!(has_default("Value", &[(REPLACE_NULL, "true")]) && has_default("Key", &[]), "{name}");
    }

    assert_eq!(apply_to_nulls("ExtractField$Value", &[("field", "optional")]), "Struct{} null");
    assert_eq!(apply_to_nulls("ExtractField$Value", &[("field", "required")]), "Struct{} 5");
    assert_eq!(apply_to_nulls("ExtractField$Key", &[("field", "optional")]), "5 Struct{}");
    assert_eq!(apply_to_nulls("ValueToKey", &[("fields", "optional")]), "Struct{optional=5} Struct{}");
}

#[test]
fn all_kafka_transformations_exist_with_same_settings() {
    let text = include_str!("../../../tests/vectors/transform-configdefs.json");
    let recorded: Json = serde_json::from_str(text).unwrap();
    let mut different = Vec::new();
    for (class, settings) in recorded.as_object().unwrap() {
        let Some(definition) = definition(class) else {
            different.push(format!("{class} is missing"));
            continue;
        };
        let found = definition.keys().iter().map(|key| {
            json!({
                "name": key.name, "type": key.setting_type.as_str(), "required": key.is_required(),
                "default": key.default_text(), "importance": key.importance.as_str(),
            })
        });
        let recorded = settings.as_array().unwrap().iter().map(|setting| {
            json!({
                "name": setting["name"], "type": setting["type"], "required": setting["required"],
                "default": expected_default(setting), "importance": setting["importance"],
            })
        });
        let (found, recorded) = (sorted(found), sorted(recorded));
        if found != recorded {
            different.push(format!("{class} has {found:?}, expected {recorded:?}"));
        }
    }
    assert!(different.is_empty(), "{}", different.join("\n"));
}

#[test]
fn class_names_are_unique() {
    for (index, plugin) in PLUGINS.iter().enumerate() {
        assert!(PLUGINS[..index].iter().all(|other| other.class != plugin.class), "{}", plugin.class);
    }
}
