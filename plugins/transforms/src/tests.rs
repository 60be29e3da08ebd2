//! Tests that the built-in transformations and predicates, and their settings, match Kafka 4.4.0.

use connect_api::{ConfigDef, PluginKind};
use serde_json::{Value as Json, json};

use super::PLUGINS;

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
                "default": setting["default"], "importance": setting["importance"],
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
