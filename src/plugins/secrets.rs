//! Finds the settings that a connector's plugins declare as passwords.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use connect_access::secrets::SecretRules;
use connect_api::{Props, Type};
use connect_config::providers::register_literal_secrets;

use super::{InstalledPlugin, PluginCategory, Registry};

impl Registry {
    /// Returns the rules that decide which parts of a connector's configuration, or of its task configurations, are
    /// secret. The settings of a plugin that is not installed on this worker are judged only by their names and values.
    ///
    /// The first call for a plugin may instantiate it to read its definition, so actors must not call this.
    pub fn secret_rules(&self, config: &Props) -> SecretRules {
        let mut passwords = BTreeSet::new();
        for (setting, class) in config {
            let Some((category, prefix)) = plugin_selected_by(setting) else { continue };
            passwords.extend(self.former_password_settings(category, class).map(|name| format!("{prefix}{name}")));

            let Ok(plugin) = self.find_installed(category, class) else { continue };
            // Any version or implementation of the class may be the one that runs.
            for plugin in self.installed().filter(|other| other.class == plugin.class) {
                passwords.extend(password_settings(plugin).iter().map(|name| format!("{prefix}{name}")));
            }
        }
        SecretRules::new(passwords).for_class_of(config)
    }

    /// Keeps the password settings of an earlier registry secret, even if their plugins have been removed since. Stored
    /// configurations and running tasks still have them.
    pub(super) fn inherit_password_settings(&mut self, earlier: &Registry) {
        self.former_passwords.clone_from(&earlier.former_passwords);

        for plugin in earlier.installed().filter(|plugin| plugin.is_on_plugin_path) {
            let names = self.former_passwords.entry(plugin.class.clone()).or_default();
            names.extend(password_settings(plugin).iter().cloned());
        }
    }

    fn former_password_settings(&self, category: PluginCategory, name: &str) -> impl Iterator<Item = &String> {
        let name = name.trim();
        let has_name = move |class: &str| class == name || category.aliases(class).any(|alias| alias == name);

        self.former_passwords.iter().filter(move |(class, _)| has_name(class)).flat_map(|(_, names)| names)
    }

    /// Has a configuration's literal secrets redacted from the log, from statuses and from errors, in case one of its
    /// plugins quotes them. They belong to the current `SecretScope`. Actors must not call this either.
    pub(crate) fn redact_secrets_of(&self, config: &Props) {
        register(&self.secret_rules(config), config);
    }

    /// Like [`Registry::redact_secrets_of`], but misses the secrets that only a plugin's definition reveals. Actors may
    /// call this.
    pub(crate) fn redact_evident_secrets_of(config: &Props) {
        register(&SecretRules::default().for_class_of(config), config);
    }
}

fn register(rules: &SecretRules, config: &Props) {
    let secrets = rules.texts(config);
    if !secrets.is_empty() {
        register_literal_secrets(secrets.distinctive(&rules.mask_config(config)));
    }
}

/// If a setting selects a plugin, returns the plugin's category and the prefix of its settings.
fn plugin_selected_by(setting: &str) -> Option<(PluginCategory, String)> {
    let nested = |category| Some((category, format!("{}.", setting.strip_suffix(".type")?)));
    match setting {
        "connector.class" => Some((PluginCategory::Connector, String::new())),
        "key.converter" | "value.converter" => Some((PluginCategory::Converter, format!("{setting}."))),
        "header.converter" => Some((PluginCategory::HeaderConverter, format!("{setting}."))),
        _ if setting.starts_with("transforms.") => nested(PluginCategory::Transformation),
        _ if setting.starts_with("predicates.") => nested(PluginCategory::Predicate),
        _ => None,
    }
}

fn password_settings(plugin: &InstalledPlugin) -> &[String] {
    if let Some(names) = plugin.password_settings.get() {
        return names;
    }
    // Validation reports a plugin that cannot be instantiated.
    let Ok(Ok(definition)) = catch_unwind(AssertUnwindSafe(|| plugin.config())) else { return &[] };
    let passwords = definition.keys().iter().filter(|key| key.setting_type == Type::Password);
    plugin.password_settings.get_or_init(|| passwords.map(|key| key.name.clone()).collect())
}
