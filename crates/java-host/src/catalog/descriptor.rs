//! Parses the plugin descriptors that a scan of the plugin jars prints, one JSON object per line. The scan is done by
//! the host. The lines are cached verbatim.

use std::collections::HashSet;

use connect_api::config_def::{Importance, Type, Width, parse_type};
use connect_api::{ConfigDef, ConfigKey};
use serde::Deserialize;

use super::plugin::NO_VERSION;
use super::{DiscoveredPlugin, JavaPluginKind, PluginLocation};

/// Describes one plugin. Only the essential fields are required.
#[derive(Debug, Deserialize)]
pub(super) struct PluginDescriptor {
    /// The plugin location, as passed to the host.
    pub place: String,
    pub class: String,
    #[serde(rename = "type")]
    pub kind: String,
    version: Option<String>,
    task_class: Option<String>,
    /// The error, if the plugin cannot be instantiated.
    pub error: Option<String>,
    /// Whether loading the plugin timed out. The next scan may succeed.
    #[serde(default)]
    pub late: bool,
    /// Whether a manifest lists the plugin. If not, it was found by scanning all classes.
    pub manifest: Option<bool>,
    config: Option<Vec<Setting>>,
}

/// A setting, in the format of the Java worker's `GET /connector-plugins/{plugin}/config`.
#[derive(Debug, Deserialize)]
struct Setting {
    name: String,
    #[serde(rename = "type")]
    setting_type: Option<String>,
    #[serde(default)]
    required: bool,
    #[serde(default)]
    default_value: serde_json::Value,
    importance: Option<String>,
    documentation: Option<String>,
    group: Option<String>,
    order: Option<i32>,
    width: Option<String>,
    display_name: Option<String>,
    dependents: Option<Vec<String>>,
}

impl PluginDescriptor {
    /// Parses one line of scan output. Returns `None` if the line is not a descriptor, for example if a plugin printed
    /// it.
    pub(super) fn parse(line: &str) -> Option<PluginDescriptor> {
        serde_json::from_str(line).ok()
    }

    /// Converts the descriptor to a plugin. Returns `None` if the plugin kind is unknown, because a later Kafka version
    /// added it.
    pub(super) fn to_plugin(&self, location: &PluginLocation) -> Option<DiscoveredPlugin> {
        Some(DiscoveredPlugin {
            class: self.class.as_str().into(),
            kind: JavaPluginKind::from_name(&self.kind)?,
            version: self.version.as_deref().filter(|version| !version.is_empty()).unwrap_or(NO_VERSION).into(),
            location: location.clone(),
            task_class: self.task_class.as_deref().map(Into::into),
            settings: to_config_def(self.config.as_deref().unwrap_or_default()),
            error: self.error.clone(),
        })
    }
}

/// Builds a plugin's `ConfigDef`. If a name is duplicated, the first setting wins.
fn to_config_def(settings: &[Setting]) -> ConfigDef {
    let mut seen = HashSet::new();
    let mut keys = settings.iter().filter(|setting| seen.insert(&setting.name)).map(to_config_key);
    // Cannot fail: the names are unique, and `to_config_key` has checked the default value.
    keys.try_fold(ConfigDef::new(), ConfigDef::try_define).unwrap_or_default()
}

fn to_config_key(setting: &Setting) -> ConfigKey {
    let setting_type = parse_enum(setting.setting_type.as_deref(), &TYPES, Type::as_str).unwrap_or(Type::String);
    let importance =
        parse_enum(setting.importance.as_deref(), &IMPORTANCES, Importance::as_str).unwrap_or(Importance::Medium);
    let mut key =
        ConfigKey::new(&setting.name, setting_type, importance, setting.documentation.as_deref().unwrap_or_default());
    key = match default_text(&setting.default_value) {
        // Drop a default that is invalid for the type, rather than losing the whole setting.
        Some(text) if parse_type(setting_type, &text).is_ok() => key.default_value(text),
        None if setting.required => key,
        _ => key.optional(),
    };
    key.group = setting.group.clone();
    key.order_in_group = setting.order.unwrap_or(-1);
    key.width = parse_enum(setting.width.as_deref(), &WIDTHS, Width::as_str).unwrap_or(Width::None);
    key.display_name = setting.display_name.clone().unwrap_or_else(|| setting.name.clone());
    key.dependents = setting.dependents.clone().unwrap_or_default();
    key
}

fn default_text(value: &serde_json::Value) -> Option<String> {
    match value {
        serde_json::Value::Null => None,
        serde_json::Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

const TYPES: [Type; 9] = [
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
const IMPORTANCES: [Importance; 3] = [Importance::High, Importance::Medium, Importance::Low];
const WIDTHS: [Width; 4] = [Width::None, Width::Short, Width::Medium, Width::Long];

/// Parses the name of a Java enum constant, ignoring case. Returns `None` if it is unknown.
fn parse_enum<T: Copy>(text: Option<&str>, variants: &[T], as_str: fn(T) -> &'static str) -> Option<T> {
    variants.iter().copied().find(|variant| text.is_some_and(|text| as_str(*variant).eq_ignore_ascii_case(text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plugin(line: &str) -> DiscoveredPlugin {
        PluginDescriptor::parse(line)
            .expect("a valid descriptor")
            .to_plugin(&PluginLocation::ClassPath)
            .expect("a known kind")
    }

    #[test]
    fn parses_plugin_with_settings() {
        let plugin = plugin(
            r#"{"place": "classpath", "class": "a.B", "type": "source", "version": "1.2", "task_class": "a.Task",
                "config": [
                    {"name": "depth", "type": "INT", "required": false, "default_value": "7", "importance": "HIGH",
                     "documentation": "How deep.", "group": "Sea", "order": 3, "width": "SHORT",
                     "display_name": "Depth", "dependents": ["colour"], "validator": "[0,...]"},
                    {"name": "colour", "type": "STRING", "required": true, "default_value": null, "importance": "LOW",
                     "documentation": "", "group": null, "order": -1, "width": "NONE", "display_name": "colour",
                     "dependents": []}
                ]}"#,
        );
        assert_eq!((&*plugin.class, plugin.kind, &*plugin.version), ("a.B", JavaPluginKind::Source, "1.2"));
        assert_eq!((plugin.task_class.as_deref(), plugin.error), (Some("a.Task"), None));
        let [depth, colour] = plugin.settings.keys() else { panic!("expected two settings") };
        assert_eq!((depth.setting_type, depth.default_text().as_deref()), (Type::Int, Some("7")));
        assert_eq!((depth.importance, depth.width, depth.order_in_group), (Importance::High, Width::Short, 3));
        assert_eq!((depth.group.as_deref(), &*depth.display_name), (Some("Sea"), "Depth"));
        assert_eq!(depth.dependents, ["colour"]);
        assert!(colour.is_required() && colour.group.is_none());
    }

    #[test]
    fn unknown_types_and_invalid_defaults_are_tolerated() {
        let plugin = plugin(
            r#"{"place": "p", "class": "a.B", "type": "transformation", "config": [
                {"name": "new", "type": "DURATION", "default_value": "PT1S"},
                {"name": "odd", "type": "INT", "default_value": "many"},
                {"name": "raw", "type": "INT", "default_value": 5},
                {"name": "raw", "type": "STRING"},
                {"name": "secret", "type": "PASSWORD", "default_value": "[hidden]"}
            ]}"#,
        );
        assert_eq!(&*plugin.version, "undefined");
        let shown: Vec<_> = plugin.settings.keys().iter().map(|key| (&*key.name, key.default_text())).collect();
        let text = |text: &str| Some(text.to_owned());
        let expected = [("new", text("PT1S")), ("odd", None), ("raw", text("5")), ("secret", text("[hidden]"))];
        assert_eq!(shown, expected);
        assert_eq!(plugin.settings.keys()[0].setting_type, Type::String);

        for line in ["", "Hello from a plugin", r#"{"place": "p"}"#, "[]"] {
            assert!(PluginDescriptor::parse(line).is_none(), "{line}");
        }
        let unknown_kind = PluginDescriptor::parse(r#"{"place": "p", "class": "a.B", "type": "share_group"}"#).unwrap();
        assert!(unknown_kind.to_plugin(&PluginLocation::ClassPath).is_none());
    }
}
