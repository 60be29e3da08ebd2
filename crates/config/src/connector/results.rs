//! Collects the per-setting results of validating a connector config.

use std::collections::{BTreeMap, HashSet};

use connect_api::{ConfigDef, ConfigKey, ConfigValue, Props};

use super::hints::choices;
use super::mistakes::ConfigWarning;
use super::plugins::CONNECTOR_VERSION;
use super::rules::null_error;

/// How the errors of Java's validators start if the value is absent.
const JAVA_NULL_ERROR: &str = "Invalid value null for configuration ";

/// The validation result for one setting.
#[derive(Debug, Clone)]
pub struct ConfigInfo {
    /// The definition, or `None` if the plugin returned a value for an undefined setting.
    pub definition: Option<ConfigKey>,
    /// The value and its errors.
    pub value: ConfigValue,
}

/// The validation result for a config: the response to `PUT /connector-plugins/{p}/config/validate`.
#[derive(Debug, Clone)]
pub struct ConfigInfos {
    /// `connector.class` as the user wrote it.
    pub name: String,
    /// The total number of errors across all settings.
    pub error_count: usize,
    /// The names of all setting groups.
    pub groups: Vec<String>,
    /// All settings: common settings, the plugin's own settings and the settings of nested plugins.
    pub configs: Vec<ConfigInfo>,
    /// Likely mistakes that do not make the config invalid.
    pub warnings: Vec<ConfigWarning>,
}

impl ConfigInfos {
    /// Returns all error messages. The connector may be created only if there are none.
    pub fn errors(&self) -> impl Iterator<Item = &str> {
        self.configs.iter().flat_map(|info| &info.value.errors).map(String::as_str)
    }

    /// Leaves one error for a setting that is missing or cannot be parsed. `ConfigDef`, here and in Java, passes such a
    /// setting to its validator as absent, which adds a second error for the same mistake.
    pub fn remove_follow_up_errors(&mut self) {
        for ConfigInfo { definition, value } in &mut self.configs {
            if value.value.is_some() || value.errors.len() < 2 {
                continue;
            }
            let validator = definition.as_ref().and_then(|key| key.validator.as_ref());
            let if_absent = validator.and_then(|validator| validator.ensure_valid(&value.name, None).err());
            let is_follow_up = |error: &String| {
                error.contains(JAVA_NULL_ERROR) || if_absent.as_ref().is_some_and(|message| error.ends_with(message))
            };
            let later = value.errors.split_off(1);
            value.errors.extend(later.into_iter().filter(|error| !is_follow_up(error)));
        }
        self.error_count = self.errors().count();
    }

    /// Recommends the allowed values of every setting that has a fixed set of them and no recommendation yet.
    pub fn recommend_all_choices(&mut self) {
        for ConfigInfo { definition, value } in &mut self.configs {
            if let Some(key) = definition.as_ref().filter(|_| value.recommended_values.is_empty()) {
                value.recommended_values = choices(key);
            }
        }
    }

    /// Merges the results of the plugins' own validation. If a setting already has errors, the plugin's errors for it
    /// are dropped, because they would describe the same problems. Results for settings that are not listed yet are
    /// ignored.
    pub fn merge_plugin_results(&mut self, plugin_values: Vec<ConfigValue>) {
        for ConfigValue { name, recommended_values, errors, visible, .. } in plugin_values {
            let Some(info) = self.configs.iter_mut().find(|info| info.value.name == name) else { continue };
            info.value.recommended_values = recommended_values;
            info.value.visible = visible;
            if info.value.errors.is_empty() {
                info.value.errors = errors;
            }
        }
        self.error_count = self.errors().count();
    }

    /// Replaces a setting's errors with `reasons`. Callers use this when they could not determine the setting's value.
    /// The existing errors are then only consequences of the missing value, whereas `reasons` gives the cause.
    pub fn replace_errors(&mut self, setting: &str, reasons: Vec<String>) {
        self.replace_errors_in_bulk(BTreeMap::from([(setting.to_owned(), reasons)]));
    }

    /// Applies [`ConfigInfos::replace_errors`] to many settings in one pass.
    pub fn replace_errors_in_bulk(&mut self, mut reasons: BTreeMap<String, Vec<String>>) {
        for info in &mut self.configs {
            if let Some(errors) = reasons.remove(&info.value.name) {
                info.value.errors = errors;
            }
        }
        self.configs.extend(reasons.into_iter().map(|(setting, errors)| ConfigInfo {
            definition: None,
            value: ConfigValue { errors, ..ConfigValue::new(setting) },
        }));
        self.error_count = self.errors().count();
    }

    /// Returns the null-value errors for `nulls` that [`ConfigInfos::errors`] does not contain yet.
    pub fn missing_null_errors(&self, nulls: &[String]) -> Vec<String> {
        let reported: HashSet<&str> = self.errors().collect();
        nulls.iter().map(|name| null_error(name)).filter(|error| !reported.contains(error.as_str())).collect()
    }
}

/// Accumulates validation results. A later result for the same setting replaces the earlier one but keeps its position.
#[derive(Default)]
pub(super) struct ValidationResults {
    order: Vec<String>,
    pub(super) infos: BTreeMap<String, ConfigInfo>,
    groups: Vec<String>,
    /// Converter settings and their groups are listed after all others.
    converter_order: Vec<String>,
    converter_groups: Vec<String>,
}

fn add_groups(groups: &mut Vec<String>, new_groups: Vec<String>) {
    for group in new_groups {
        if !groups.contains(&group) {
            groups.push(group);
        }
    }
}

impl ValidationResults {
    pub(super) fn add(&mut self, definition: &ConfigDef, values: Vec<ConfigValue>) {
        add_groups(&mut self.groups, definition.groups());
        for value in values {
            // A plugin may also report on common settings and on undefined ones.
            let existing_definition = || self.infos.get(&value.name)?.definition.clone();
            let key = definition.key(&value.name).cloned().or_else(existing_definition);
            self.put(ConfigInfo { definition: key, value });
        }
    }

    /// Adds only the settings of `definition` that are present in `props`. This is for settings that Java does not
    /// define, so that the response for a config without them matches Java's.
    pub(super) fn add_if_set(&mut self, definition: &ConfigDef, props: &Props) {
        let values: Vec<_> =
            definition.validate(props).into_iter().filter(|value| props.contains_key(&value.name)).collect();
        if !values.is_empty() {
            self.add(definition, values);
        }
    }

    pub(super) fn put(&mut self, info: ConfigInfo) {
        let name = info.value.name.clone();
        if !self.infos.contains_key(&name) {
            self.order.push(name.clone());
        }
        self.infos.insert(name, info);
    }

    /// Adds the settings of a converter.
    pub(super) fn add_converter_settings(&mut self, groups: Vec<String>, infos: Vec<ConfigInfo>) {
        add_groups(&mut self.converter_groups, groups);
        for info in infos {
            let name = info.value.name.clone();
            if self.infos.insert(name.clone(), info).is_none() {
                self.converter_order.push(name);
            }
        }
    }

    /// Recommends `versions`, newest first, for `connector.plugin.version`. If it is not set, it shows the newest one.
    pub(super) fn set_available_versions(&mut self, versions: &[String]) {
        if let Some(value) = self.value_mut(CONNECTOR_VERSION) {
            value.value = value.value.take().or_else(|| versions.first().cloned());
            value.recommended_values = versions.to_vec();
        }
    }

    pub(super) fn value(&self, name: &str) -> Option<&str> {
        self.infos.get(name)?.value.value.as_deref()
    }

    pub(super) fn value_mut(&mut self, name: &str) -> Option<&mut ConfigValue> {
        self.infos.get_mut(name).map(|info| &mut info.value)
    }

    /// Adds an error to a setting. Does nothing if the setting has not been added yet.
    pub(super) fn error(&mut self, name: &str, reason: impl Into<String>) {
        if let Some(value) = self.value_mut(name) {
            value.errors.push(format!("{name}: {}", reason.into()));
        }
    }

    pub(super) fn into_infos(mut self, connector_class: String) -> ConfigInfos {
        add_groups(&mut self.groups, self.converter_groups);
        let names = self.order.iter().chain(&self.converter_order);
        let configs: Vec<ConfigInfo> = names.filter_map(|name| self.infos.remove(name)).collect();
        let error_count = configs.iter().map(|info| info.value.errors.len()).sum();
        ConfigInfos { name: connector_class, error_count, groups: self.groups, configs, warnings: Vec::new() }
    }
}
