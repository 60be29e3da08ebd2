//! Validates the plugins nested in a connector config (converters, transformations and predicates) and their settings.

use connect_api::config_def::ParsedValues;
use connect_api::{ConfigDef, ConfigKey, ConfigValue, Importance, ParsedValue, Props, Recommender, Type, Width};

use super::limits::ALIASES_MAX;
use super::{ConfigInfo, NestedKind, NestedPlugin, PluginLookup, ValidationResults};
use crate::worker::with_prefix;

/// Validates the converters set by the connector. The worker's converters are validated at startup.
pub fn check_converters(results: &mut ValidationResults, props: &Props, plugins: &dyn PluginLookup) {
    for (name, kind, converter_type) in [
        ("key.converter", NestedKind::Converter, "key"),
        ("value.converter", NestedKind::Converter, "value"),
        ("header.converter", NestedKind::HeaderConverter, "header"),
    ] {
        if let Some(value) = results.value_mut(name) {
            value.recommended_values = plugins.classes(kind);
        }
        let Some(class) = results.value(name).map(str::to_owned) else { continue };
        let plugin = match plugins.find(kind, &class, props.get(&format!("{name}.plugin.version"))) {
            Ok(plugin) => plugin,
            Err(reason) => {
                reject_class(results, name, &class, &reason, &plugins.classes(kind));
                continue;
            }
        };
        if let Some(value) = results.value_mut(name) {
            value.value = Some(plugin.class);
        }
        if props.contains_key(name) {
            let mut converter_props = with_prefix(props, &format!("{name}."));
            converter_props.entry("converter.type".to_owned()).or_insert_with(|| converter_type.to_owned());
            converter_props.remove("plugin.version");
            check_converter_settings(results, &format!("{name}."), &plugin.definition, &converter_props);
        }
    }
}

/// Validates a converter's settings and adds them to `results` under `prefix`, keeping their original groups.
fn check_converter_settings(
    results: &mut ValidationResults,
    prefix: &str,
    definition: &ConfigDef,
    converter_props: &Props,
) {
    let prefixed = |mut value: ConfigValue| {
        let key = definition.key(&value.name).cloned().map(|mut key| {
            key.name.insert_str(0, prefix);
            key
        });
        let error_prefix = format!("{}: ", value.name);
        value
            .errors
            .iter_mut()
            .filter(|error| error.starts_with(&error_prefix))
            .for_each(|error| error.insert_str(0, prefix));
        value.name.insert_str(0, prefix);
        ConfigInfo { definition: key, value }
    };
    results.add_converter_settings(
        definition.groups(),
        definition.validate(converter_props).into_iter().map(prefixed).collect(),
    );
}

/// Records an error for an unusable class, and sets the value that the response shows for the setting.
///
/// Java shows null if the class does not exist, and the class name if it exists but has the wrong type. Without a JVM,
/// the worker has to guess. It assumes that only JDK classes and the outer classes of plugins exist, such as `Cast` for
/// `Cast$Value`.
fn reject_class(results: &mut ValidationResults, name: &str, class: &str, reason: &str, classes: &[String]) {
    let is_nested_in_class = |plugin: &String| plugin.strip_prefix(class).is_some_and(|rest| rest.starts_with('$'));
    if let Some(value) = results.value_mut(name) {
        let exists = class.starts_with("java.") || classes.iter().any(is_nested_in_class);
        value.value = exists.then(|| class.to_owned());
    }
    results.error(name, reason);
}

/// Adds `predicate` and `negate` to a transformation's settings. As in Java, they shadow any settings of the same names
/// that the transformation defines.
fn with_predicate_settings(plugin_definition: &ConfigDef) -> connect_api::Result<ConfigDef> {
    let key = |name, setting_type, documentation| ConfigKey::new(name, setting_type, Importance::Medium, documentation);
    let predicate_settings = ConfigDef::new()
        .define(
            key("predicate", Type::String, "The alias of the predicate that selects the records to transform.")
                .optional(),
        )
        .define(
            key("negate", Type::Boolean, "Whether to transform the records that do not match the predicate instead.")
                .default_value(false),
        );
    let other_keys = plugin_definition.keys().iter().filter(|key| predicate_settings.key(&key.name).is_none());
    other_keys.cloned().try_fold(predicate_settings.clone(), ConfigDef::try_define)
}

/// Validates `transforms.<alias>.*`.
pub fn check_transforms(results: &mut ValidationResults, props: &Props, plugins: &dyn PluginLookup) {
    for alias in aliases_to_check(props, "transforms") {
        let prefix = format!("transforms.{alias}.");
        let group = format!("Transforms: {alias}");
        let lookup = props
            .get(&format!("{prefix}type"))
            .map(|class| plugins.find(NestedKind::Transformation, class, props.get(&format!("{prefix}plugin.version"))))
            .map(|lookup| {
                let plugin = lookup?;
                let definition = with_predicate_settings(&plugin.definition).map_err(|error| error.to_string())?;
                Ok(NestedPlugin { definition, ..plugin })
            });
        check_aliased_plugin(results, props, &prefix, &group, plugins.classes(NestedKind::Transformation), lookup);
        let is_set = |setting: &str| props.contains_key(&format!("{prefix}{setting}"));
        if is_set("negate") && !is_set("predicate") {
            results.error(&format!("{prefix}type"), "negate requires a predicate");
        }
    }
}

/// Validates `predicates.<alias>.*`.
pub fn check_predicates(results: &mut ValidationResults, props: &Props, plugins: &dyn PluginLookup) {
    for alias in aliases_to_check(props, "predicates") {
        let prefix = format!("predicates.{alias}.");
        let lookup = props
            .get(&format!("{prefix}type"))
            .map(|class| plugins.find(NestedKind::Predicate, class, props.get(&format!("{prefix}plugin.version"))));
        let classes = plugins.classes(NestedKind::Predicate);
        check_aliased_plugin(results, props, &prefix, &format!("Predicates: {alias}"), classes, lookup);
    }
}

/// Returns the distinct, non-empty aliases in a list setting, or nothing if the list cannot be parsed.
pub fn aliases(props: &Props, list_setting: &str) -> Vec<String> {
    let Some(Ok(ParsedValue::List(mut names))) =
        props.get(list_setting).map(|text| connect_api::config_def::parse_type(Type::List, text))
    else {
        return Vec::new();
    };
    names.retain(|name| !name.is_empty());
    let mut seen = std::collections::HashSet::new();
    names.retain(|name| seen.insert(name.clone()));
    names
}

/// Returns the aliases to validate, or none if the list is too long. Such a list is already reported as an error, and
/// validating each alias would add kilobytes to the response.
fn aliases_to_check(props: &Props, list_setting: &str) -> Vec<String> {
    Some(aliases(props, list_setting)).filter(|names| names.len() <= ALIASES_MAX).unwrap_or_default()
}

struct ClassRecommender(Vec<String>);

impl Recommender for ClassRecommender {
    fn valid_values(&self, _name: &str, _parsed: &ParsedValues) -> Vec<String> {
        self.0.clone()
    }
}

/// Validates one transformation or predicate: `type`, `plugin.version` and, if the class is usable, the plugin's own
/// settings. `lookup` is the result of looking up `type`, or `None` if `type` is not set.
fn check_aliased_plugin(
    results: &mut ValidationResults,
    props: &Props,
    prefix: &str,
    group: &str,
    classes: Vec<String>,
    lookup: Option<Result<NestedPlugin, String>>,
) {
    let type_name = format!("{prefix}type");
    let definition = ConfigDef::new()
        .define(
            ConfigKey::new(&type_name, Type::Class, Importance::High, "The plugin class.")
                .recommender(ClassRecommender(classes.clone()))
                .group(group, 0, Width::Long, "Class"),
        )
        .define(
            ConfigKey::new(
                &format!("{prefix}plugin.version"),
                Type::String,
                Importance::High,
                "The plugin version, or a version range such as [1.0,2.0). Ignored if no installed version matches.",
            )
            .optional()
            .group(group, 1, Width::Long, "Plug-in version"),
        );
    let first_plugin_setting_order = 2;
    let embed_plugin_settings = |plugin: NestedPlugin| match definition.clone().embed(
        prefix,
        group,
        first_plugin_setting_order,
        &plugin.definition,
    ) {
        Ok(definition) => (definition, Ok(plugin.class)),
        Err(error) => (definition.clone(), Err(error.to_string())),
    };
    let (definition, class) = match lookup {
        Some(Ok(plugin)) => embed_plugin_settings(plugin),
        Some(Err(reason)) => (definition, Err(reason)),
        // The empty class stands for a missing `type`, which `validate` reports below.
        None => (definition, Ok(String::new())),
    };
    results.add(&definition, definition.validate(props));
    match class {
        Ok(class) if class.is_empty() => {}
        Ok(class) => {
            if let Some(value) = results.value_mut(&type_name) {
                value.value = Some(class);
            }
        }
        // If the class name could not be parsed, it has no value and the error is already recorded.
        Err(reason) => {
            if let Some(class) = results.value(&type_name).map(str::to_owned) {
                reject_class(results, &type_name, &class, &reason, &classes);
            }
        }
    }
}
