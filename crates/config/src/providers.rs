//! Config providers supply values that are kept out of configs. In a setting,
//! `${file:/run/secrets/db.properties:password}` is a *reference* to the key `password`, which the provider `file`
//! reads from that path. The syntax, class names and settings match Java (`ConfigTransformer`).
//!
//! Configs are stored and displayed with their references. References are resolved on every validation and whenever a
//! connector or task starts. [`hide`] redacts the resolved values from logs, statuses and responses.
//!
//! Unlike in Java, a reference without a value is an error instead of being used literally, for example as a password.
//! The exception is a reference to a provider that is not configured on the worker, which is left as literal text.

mod files;
mod redaction;
mod reference;
mod resolved;
mod secrets;
#[cfg(test)]
mod tests;
mod variables;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use connect_api::{ConnectError, Props, Result};

use super::list::elements;
use super::{loader, names, warnings};
use files::{AllowedPaths, DirectoryProvider, FileProvider};
pub use redaction::hide;
use redaction::register_secret;
use reference::{Reference, references, replace_references};
use resolved::forbidden_reason;
pub use resolved::{PackedConfig, ResolvedConfig};
use secrets::{Secrets, should_redact};
use variables::EnvVarProvider;

/// The setting that lists the provider names. It is also the prefix of each provider's settings.
const PROVIDERS_SETTING: &str = "config.providers";

/// The supported provider classes, all from Apache Kafka.
const FILE_CLASS: &str = "org.apache.kafka.common.config.provider.FileConfigProvider";
const DIRECTORY_CLASS: &str = "org.apache.kafka.common.config.provider.DirectoryConfigProvider";
const ENV_VAR_CLASS: &str = "org.apache.kafka.common.config.provider.EnvVarConfigProvider";

const PATHS_PARAM: &str = "allowed.paths";
const PATTERN_PARAM: &str = "allowlist.pattern";

/// A source of config values.
trait Provider: Send + Sync {
    /// Returns the values of the keys that exist. Errors never contain a value.
    fn get(&self, path: &str, keys: &BTreeSet<&str>) -> std::result::Result<BTreeMap<String, String>, String>;

    /// Returns the reason why this provider is unusable, if it is.
    fn unusable_reason(&self) -> Option<&str> {
        None
    }
}

/// A configured provider that is unusable for the given reason. The worker still starts, and only the connectors that
/// reference this provider fail.
struct UnusableProvider(String);

impl Provider for UnusableProvider {
    fn get(&self, _: &str, _: &BTreeSet<&str>) -> std::result::Result<BTreeMap<String, String>, String> {
        Err(self.0.clone())
    }

    fn unusable_reason(&self) -> Option<&str> {
        Some(&self.0)
    }
}

/// A worker's config providers.
#[derive(Clone, Default)]
pub struct Providers {
    /// The settings that configure the providers.
    settings: Props,
    by_name: Arc<BTreeMap<String, Box<dyn Provider>>>,
}

/// Providers with equal settings are equal.
impl PartialEq for Providers {
    fn eq(&self, other: &Self) -> bool {
        self.settings == other.settings
    }
}

/// Errors for unresolved references, keyed by setting. Each message includes the setting name.
pub type ResolveErrors = BTreeMap<String, Vec<String>>;

/// Provider results, keyed by provider name and path.
type ProviderResults<'a> = BTreeMap<(&'a str, &'a str), std::result::Result<BTreeMap<String, String>, String>>;

impl Providers {
    /// Creates the providers from the worker's settings and environment variables. Errors name the invalid setting.
    pub fn new(worker: &Props, variables: &BTreeMap<String, String>) -> Result<Self> {
        let provider_entries = worker.iter().filter(|(name, _)| is_provider_setting(name));
        let settings: Props = provider_entries.map(|(name, value)| (name.clone(), value.clone())).collect();
        let create_provider = |name: &str| Ok((name.to_owned(), provider(name, &settings, variables)?));
        let by_name: BTreeMap<_, _> = provider_names(&settings).map(create_provider).collect::<Result<_>>()?;
        Ok(Providers { settings, by_name: Arc::new(by_name) })
    }

    /// Creates the providers from a worker config file and the environment, which takes precedence.
    pub fn load(path: Option<&Path>, variables: &BTreeMap<String, String>) -> Result<Self> {
        loader::load(path, variables, |props, _| Providers::new(&props, variables)).map(|(providers, _)| providers)
    }

    /// Returns a warning for each unusable provider, and for the providers without an allowlist. As in Java, such a
    /// provider lets connectors read every environment variable or every file.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let unusable = self.by_name.values().filter_map(|provider| provider.unusable_reason());
        let unusable =
            unusable.map(|reason| format!("{reason}. Connectors that reference this config provider will fail"));
        let is_unrestricted = move |name: &&str| {
            let setting = |suffix: &str| {
                self.settings.get(&format!("{PROVIDERS_SETTING}.{name}.{suffix}")).map(|text| text.trim())
            };
            setting("class") == Some(ENV_VAR_CLASS) && setting(&format!("param.{PATTERN_PARAM}")).is_none()
        };
        let warning = |name: &str| {
            format!(
                "{PROVIDERS_SETTING}.{name}.param.{PATTERN_PARAM} is not set: anyone who can create connectors can \
                 read all of the worker's environment variables"
            )
        };
        let unrestricted = provider_names(&self.settings).filter(is_unrestricted).map(warning);
        unusable.chain(unrestricted).chain(files::unrestricted_warning(&self.settings))
    }

    /// Returns whether `settings` reference any of these providers.
    pub fn are_referenced_by(&self, settings: &Props) -> bool {
        settings.values().any(|value| references(value).any(|reference| self.by_name.contains_key(reference.provider)))
    }

    /// Returns the names of the settings that refer to an unconfigured provider. As in Java, such a reference is used
    /// literally.
    pub fn unknown_provider_settings<'a>(&'a self, settings: &'a Props) -> impl Iterator<Item = &'a str> {
        let is_unknown = move |reference: Reference<'_>| {
            reference.looks_like_provider_reference() && !self.by_name.contains_key(reference.provider)
        };
        settings.iter().filter(move |(_, value)| references(value).any(is_unknown)).map(|(name, _)| name.as_str())
    }

    /// Resolves all references in a config. The error names the setting and the provider of each unresolved reference.
    pub fn resolve(&self, unresolved: &Props) -> Result<ResolvedConfig> {
        let (resolved, errors) = self.resolve_partially(unresolved);
        if errors.is_empty() {
            return Ok(resolved);
        }
        let messages: Vec<String> = errors.into_values().flatten().collect();
        Err(ConnectError::config(messages.join("; ")))
    }

    /// Like [`Providers::resolve`], but leaves unresolved references unchanged and returns their errors separately.
    pub fn resolve_partially(&self, unresolved: &Props) -> (ResolvedConfig, ResolveErrors) {
        if !self.are_referenced_by(unresolved) {
            return (unresolved.clone().into(), ResolveErrors::new());
        }
        let results = self.fetch(unresolved);
        let (mut secrets, mut errors) = (Secrets::default(), ResolveErrors::new());
        let mut value_of = |setting: &str, setting_text: &str, reference: Reference<'_>| match lookup_value(
            &results, setting, reference,
        )? {
            Ok(value) => {
                if should_redact(value.trim(), setting, reference) {
                    secrets.insert(value.trim(), reference.text);
                    let is_new = register_secret(value, setting, reference);
                    if is_new {
                        log_warnings(setting, value.trim(), reference);
                    }
                }
                Some(trim_embedded_newline(value, reference, setting_text).to_owned())
            }
            Err(reason) => {
                let message = format!("{}: {reason}", names::printable(setting, None));
                errors.entry(setting.to_owned()).or_default().push(message);
                None
            }
        };
        let resolve_setting = |(name, value): (&String, &String)| {
            let value = if is_provider_setting(name) {
                value.clone()
            } else {
                replace_references(value, |reference| value_of(name, value, reference))
            };
            (name.clone(), value)
        };
        let settings = unresolved.iter().map(resolve_setting).collect();
        (ResolvedConfig { unresolved: unresolved.clone(), settings, secrets }, errors)
    }

    /// Fetches all keys of a path in one call, so that a user name and password come from the same version of a file.
    fn fetch<'a>(&self, settings: &'a Props) -> ProviderResults<'a> {
        let mut keys_by_location: BTreeMap<(&str, &str), BTreeSet<&str>> = BTreeMap::new();
        for Reference { provider, path, key, .. } in settings.values().flat_map(|value| references(value)) {
            keys_by_location.entry((provider, path)).or_default().insert(key);
        }
        let result = |(location, keys): ((&'a str, &'a str), BTreeSet<&'a str>)| {
            let (provider_name, path) = location;
            let provider = self.by_name.get(provider_name)?;
            Some((location, provider.get(path, &keys)))
        };
        keys_by_location.into_iter().filter_map(result).collect()
    }
}

/// Returns the value of a reference or the reason why it has none. Returns `None` if the worker does not have the
/// provider.
fn lookup_value<'a>(
    results: &'a ProviderResults<'a>,
    setting: &str,
    reference: Reference<'a>,
) -> Option<std::result::Result<&'a str, String>> {
    let Reference { text, provider, path, key, .. } = reference;
    let result = results.get(&(provider, path))?;
    if let Some(reason) = forbidden_reason(setting) {
        return Some(Err(format!("{text} is not allowed in this setting, because {reason}")));
    }
    let reason: &str = match result.as_ref().map(|values| values.get(key)) {
        Ok(Some(value)) => return Some(Ok(value)),
        Ok(None) => "the key does not exist or the provider is not allowed to read it",
        Err(reason) => reason,
    };
    Some(Err(format!("the config provider {provider} has no value for {text}: {reason}")))
}

/// Logs warnings about likely mistakes in a secret, because the user never sees the value and cannot spot them. For
/// example, quotes around a password in a file or variable become part of the password.
fn log_warnings(setting: &str, value: &str, reference: Reference<'_>) {
    for warning in warnings::for_value(setting, value) {
        tracing::warn!(setting = &*names::printable(setting, None), reference = reference.text, "{warning}");
    }
}

/// Returns the value to substitute for a reference. If the reference is embedded in other text, strips the trailing
/// newline that `echo` adds to a single-line value. Java keeps the newline, which breaks a URL that contains such a
/// password.
fn trim_embedded_newline<'a>(value: &'a str, reference: Reference<'_>, setting_text: &str) -> &'a str {
    let line = value.trim_end_matches(['\r', '\n']);
    if setting_text.trim() == reference.text || line.contains('\n') { value } else { line }
}

fn is_provider_setting(setting: &str) -> bool {
    setting.strip_prefix(PROVIDERS_SETTING).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// Returns the configured provider names.
fn provider_names(settings: &Props) -> impl Iterator<Item = &str> {
    elements(settings.get(PROVIDERS_SETTING).map_or("", String::as_str))
}

fn provider(name: &str, settings: &Props, variables: &BTreeMap<String, String>) -> Result<Box<dyn Provider>> {
    let class_setting = format!("{PROVIDERS_SETTING}.{name}.class");
    let parameter = |param_name: &str| {
        settings.get(&format!("{PROVIDERS_SETTING}.{name}.param.{param_name}")).map(|text| text.trim())
    };
    let param_error = |param_name: &str, reason: String| {
        ConnectError::config(format!("{PROVIDERS_SETTING}.{name}.param.{param_name}: {reason}"))
    };
    let paths = || {
        AllowedPaths::parse(parameter(PATHS_PARAM).unwrap_or_default())
            .map_err(|reason| param_error(PATHS_PARAM, reason))
    };
    let provider: Box<dyn Provider> = match settings.get(&class_setting).map_or("", |class| class.trim()) {
        FILE_CLASS => Box::new(FileProvider(paths()?)),
        DIRECTORY_CLASS => Box::new(DirectoryProvider(paths()?)),
        ENV_VAR_CLASS => Box::new(
            EnvVarProvider::new(variables, parameter(PATTERN_PARAM))
                .map_err(|reason| param_error(PATTERN_PARAM, reason))?,
        ),
        "" => Box::new(UnusableProvider(format!("{class_setting} is not set"))),
        other => Box::new(UnusableProvider(format!(
            "{class_setting} is {other}, which is not supported; connect-node supports FileConfigProvider, \
             DirectoryConfigProvider and EnvVarConfigProvider from org.apache.kafka.common.config.provider"
        ))),
    };
    Ok(provider)
}
