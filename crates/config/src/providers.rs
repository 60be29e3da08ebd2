//! Config providers supply values that are kept out of configs. In a setting,
//! `${file:/run/secrets/db.properties:password}` is a *reference* to the key `password`, which the provider `file`
//! reads from that path. The syntax, class names and settings match Java (`ConfigTransformer`).
//!
//! Configs are stored and displayed with their references. References are resolved on every validation, whenever a
//! connector or task starts, and when a value expires. [`hide`] redacts the resolved values from logs, statuses and
//! responses. Kafka's providers and Strimzi's Kubernetes providers are built in, and any other class runs in a JVM.
//!
//! Unlike in Java, a reference without a value is an error instead of being used literally, for example as a password.
//! The exception is a reference to a provider that is not configured on the worker, which is left as literal text.

mod budget;
mod files;
mod java;
mod own_secrets;
mod provided;
mod redaction;
mod reference;
mod registry;
mod remote;
mod resolved;
mod secrets;
#[cfg(test)]
mod tests;
mod variables;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use connect_api::{ConnectError, Props, Result};
use connect_kubernetes::{Kind, Reader};
use tokio::sync::Semaphore;

use super::list::elements;
use super::{loader, names, warnings};
use budget::ValueBudget;
use files::{AllowedPaths, DirectoryProvider, FileProvider};
use java::LazyJavaProvider;
pub use java::{JavaProviderFactory, JavaProviderSpec, set_java_provider_factory};
use own_secrets::{Location, OwnSecrets};
pub use provided::ErrorRedactor;
use provided::ProvidedValue;
use redaction::register_secret;
pub use redaction::{SecretScope, hide, hide_all, hide_for, register_literal_secrets};
use reference::{Reference, references, replace_references};
pub use remote::{ConfigData, RemoteProvider};
use resolved::forbidden_reason;
pub use resolved::{PackedConfig, ResolvedConfig};
use secrets::{Secrets, should_redact};
use variables::EnvVarProvider;

/// The setting that lists the provider names. It is also the prefix of each provider's settings.
const PROVIDERS_SETTING: &str = "config.providers";

/// The built-in provider classes from Apache Kafka.
const FILE_CLASS: &str = "org.apache.kafka.common.config.provider.FileConfigProvider";
const DIRECTORY_CLASS: &str = "org.apache.kafka.common.config.provider.DirectoryConfigProvider";
const ENV_VAR_CLASS: &str = "org.apache.kafka.common.config.provider.EnvVarConfigProvider";

/// The built-in provider classes from Strimzi.
const SECRET_CLASS: &str = "io.strimzi.kafka.KubernetesSecretConfigProvider";
const CONFIG_MAP_CLASS: &str = "io.strimzi.kafka.KubernetesConfigMapConfigProvider";

/// The number of concurrent calls per provider. See [`Providers::call_slots`].
const CALLS_MAX: usize = 8;

/// How long temporary failures are retried while the worker's own settings are resolved, and the delay between
/// attempts. The time includes the first scan of `plugin.path`.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);
const STARTUP_RETRY_DELAY: Duration = Duration::from_secs(2);

const SEPARATOR_PARAM: &str = "separator";
const PATHS_PARAM: &str = "allowed.paths";
const PATTERN_PARAM: &str = "allowlist.pattern";

/// A source of config values in this process.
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

enum Source {
    Local(Box<dyn Provider>),
    Remote(Box<dyn RemoteProvider>),
    Java(Box<LazyJavaProvider>),
}

/// One of the providers in `config.providers`.
struct NamedProvider {
    source: Source,
    call_slots: Arc<Semaphore>,
}

impl NamedProvider {
    fn new(source: Source) -> Self {
        NamedProvider { source, call_slots: Arc::new(Semaphore::new(CALLS_MAX)) }
    }

    fn get(&self, path: &str, keys: &BTreeSet<&str>) -> Result<ConfigData> {
        match &self.source {
            Source::Local(provider) => provider.get(path, keys).map(ConfigData::from).map_err(ConnectError::config),
            Source::Remote(provider) => remote::get_with_retries(&**provider, path, keys),
            Source::Java(provider) => remote::get_with_retries(&**provider, path, keys),
        }
    }

    fn unusable_reason(&self) -> Option<&str> {
        match &self.source {
            Source::Local(provider) => provider.unusable_reason(),
            Source::Remote(_) | Source::Java(_) => None,
        }
    }
}

/// A worker's config providers. Resolving a reference may block for many seconds.
#[derive(Clone, Default)]
pub struct Providers {
    /// The settings that configure the providers.
    settings: Props,
    by_name: Arc<BTreeMap<String, NamedProvider>>,
    /// What the worker's secret settings reference.
    secret_locations: Arc<[Location]>,
    /// Set once the worker's own settings are resolved.
    withheld: Option<Arc<OwnSecrets>>,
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
type ProviderResults<'a> = BTreeMap<(&'a str, &'a str), Result<ConfigData>>;

impl Providers {
    /// Creates the providers from the worker's settings and environment variables. Errors name the invalid setting.
    pub fn new(worker: &Props, variables: &BTreeMap<String, String>) -> Result<Self> {
        let provider_entries = worker.iter().filter(|(name, _)| is_provider_setting(name));
        let settings: Props = provider_entries.map(|(name, value)| (name.clone(), value.clone())).collect();
        let create_provider = |name: &str| Ok((name.to_owned(), NamedProvider::new(source(name, worker, variables)?)));
        let by_name: BTreeMap<_, _> = provider_names(&settings).map(create_provider).collect::<Result<_>>()?;
        let secret_locations = Location::of_secrets(worker).into();
        Ok(Providers { settings, by_name: Arc::new(by_name), secret_locations, withheld: None })
    }

    /// From now on, only a provider with an allowlist returns the secrets of the worker with this file and these
    /// resolved settings.
    pub(crate) fn withhold_own_secrets(&mut self, file: Option<&Path>, worker: &Props, variables: &Props) {
        self.withheld = Some(Arc::new(OwnSecrets::new(file, worker, variables, &self.secret_locations)));
    }

    /// Returns the reason why a reference has no value, if it names one of the worker's secrets.
    fn withholding_reason(&self, reference: Reference<'_>) -> Option<String> {
        let (own, location) = (self.withheld.as_ref()?, Location::of(reference, &self.settings)?);
        let Reference { text, provider, .. } = reference;

        let parameter = if matches!(location, Location::Variable(_)) { PATTERN_PARAM } else { PATHS_PARAM };
        let allowlist = format!("{PROVIDERS_SETTING}.{provider}.param.{parameter}");
        let has_allowlist = self.settings.get(&allowlist).is_some_and(|list| !list.trim().is_empty());

        (!has_allowlist && own.contains(&location)).then(|| {
            format!("{text} is one of the worker's own secrets; to share it with connectors, name it in {allowlist}")
        })
    }

    /// Creates a set with one given provider, for tests.
    pub fn from_remote(name: &str, provider: Box<dyn RemoteProvider>) -> Self {
        let by_name = [(name.to_owned(), NamedProvider::new(Source::Remote(provider)))];
        Providers { by_name: Arc::new(by_name.into()), ..Providers::default() }
    }

    /// Creates the providers from a worker config file and the environment, which takes precedence.
    pub fn load(path: Option<&Path>, variables: &BTreeMap<String, String>) -> Result<Self> {
        loader::load(path, variables, |props, _| Providers::new(&props, variables)).map(|(providers, _)| providers)
    }

    /// Returns a warning for each unusable provider, and for the providers without an allowlist. Such a provider
    /// lets connectors read every environment variable or every file, except for the worker's own secrets.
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

    /// Returns a value's references to these providers, each with its `${` and `}`.
    pub fn references_in<'a>(&'a self, value: &'a str) -> impl Iterator<Item = &'a str> {
        references(value).filter(|reference| self.by_name.contains_key(reference.provider)).map(|it| it.text)
    }

    /// Returns the path in each of a value's references to a file or directory provider, and whether that provider has
    /// `allowed.paths`.
    pub fn referenced_files<'a>(&self, value: &'a str) -> Vec<(&'a str, bool)> {
        let file = |reference: Reference<'a>| {
            let setting = |suffix: &str| {
                let name = format!("{PROVIDERS_SETTING}.{}.{suffix}", reference.provider);
                self.settings.get(&name).map_or("", |text| text.trim())
            };
            let reads_files = [FILE_CLASS, DIRECTORY_CLASS].contains(&setting("class"));
            reads_files.then(|| (reference.path, !setting(&format!("param.{PATHS_PARAM}")).is_empty()))
        };
        references(value).filter_map(file).collect()
    }

    fn is_referenced(name: &str, settings: &Props) -> bool {
        settings.values().any(|value| references(value).any(|reference| reference.provider == name))
    }

    /// Returns the name and class of each provider that runs in a JVM.
    pub fn java_providers(&self) -> impl Iterator<Item = (&str, &str)> {
        self.by_name.iter().filter_map(|(name, provider)| match &provider.source {
            Source::Java(provider) => Some((name.as_str(), provider.class.as_str())),
            Source::Local(_) | Source::Remote(_) => None,
        })
    }

    /// Returns a semaphore for each provider that `configs` reference, always in the same order. An async caller holds
    /// a permit of each while it resolves them, so that a provider that hangs occupies only a few threads.
    pub fn call_slots(&self, configs: &[Props]) -> Vec<Arc<Semaphore>> {
        let is_referenced = |name: &str| configs.iter().any(|settings| Providers::is_referenced(name, settings));
        let referenced = self.by_name.iter().filter(|(name, _)| is_referenced(name));
        referenced.map(|(_, provider)| provider.call_slots.clone()).collect()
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
    /// It is retriable if a provider failed temporarily.
    pub fn resolve(&self, unresolved: &Props) -> Result<ResolvedConfig> {
        self.substitute_all(unresolved, &self.fetch(&[unresolved]))
    }

    /// Like [`Providers::resolve`], but resolves two configs from the same provider calls.
    pub fn resolve_both(&self, [first, second]: &[Props; 2]) -> Result<[ResolvedConfig; 2]> {
        let results = self.fetch(&[first, second]);
        Ok([self.substitute_all(first, &results)?, self.substitute_all(second, &results)?])
    }

    /// Like [`Providers::resolve`], but waits for providers that fail temporarily. This is for the settings without
    /// which a worker or a command cannot start.
    pub fn resolve_at_startup(&self, unresolved: &Props) -> Result<ResolvedConfig> {
        let started_at = Instant::now();
        loop {
            match self.resolve(unresolved) {
                Err(error) if error.is_retriable() && started_at.elapsed() < STARTUP_TIMEOUT => {
                    tracing::warn!(%error, "a config provider failed; retrying for up to {STARTUP_TIMEOUT:?}");
                    thread::sleep(STARTUP_RETRY_DELAY);
                }
                result => return result,
            }
        }
    }

    /// Like [`Providers::resolve`], but leaves unresolved references unchanged and returns their errors separately.
    pub fn resolve_partially(&self, unresolved: &Props) -> (ResolvedConfig, ResolveErrors) {
        self.substitute(unresolved, &self.fetch(&[unresolved]))
    }

    fn substitute_all<'a>(&self, unresolved: &'a Props, results: &'a ProviderResults<'a>) -> Result<ResolvedConfig> {
        let (resolved, errors) = self.substitute(unresolved, results);
        if errors.is_empty() {
            return Ok(resolved);
        }
        let message = errors.into_values().flatten().collect::<Vec<_>>().join("; ");
        let is_temporary = results.values().any(|result| result.as_ref().is_err_and(ConnectError::is_retriable));
        Err(if is_temporary { ConnectError::retriable(message) } else { ConnectError::config(message) })
    }

    fn substitute<'a>(
        &self,
        unresolved: &'a Props,
        results: &'a ProviderResults<'a>,
    ) -> (ResolvedConfig, ResolveErrors) {
        if !self.are_referenced_by(unresolved) {
            return (unresolved.clone().into(), ResolveErrors::new());
        }

        let mut secrets = Secrets::default();
        let mut provided = Vec::new();
        let mut errors = ResolveErrors::new();
        let mut budget = ValueBudget::default();

        let mut value_of = |setting: &str, setting_text: &str, reference: Reference<'_>| match self
            .withholding_reason(reference)
            .map(Err)
            .or_else(|| lookup_value(results, setting, reference, &mut budget))?
        {
            Ok(value) => {
                provided.push(ProvidedValue {
                    setting: setting.to_owned(),
                    reference: reference.text.to_owned(),
                    text: value.to_owned(),
                });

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
        let ttl = results.values().filter_map(|result| result.as_ref().ok()?.ttl).min();
        (ResolvedConfig { unresolved: unresolved.clone(), settings, secrets, provided, ttl }, errors)
    }

    /// Fetches all keys of a path in one call, so that a user name and password come from the same version of a file.
    fn fetch<'a>(&self, configs: &[&'a Props]) -> ProviderResults<'a> {
        let mut results = ProviderResults::new();
        if self.by_name.is_empty() {
            return results;
        }
        let mut keys_by_location: BTreeMap<(&str, &str), BTreeSet<&str>> = BTreeMap::new();
        let settings = configs.iter().copied().flatten().filter(|(name, _)| !is_provider_setting(name));
        for Reference { provider, path, key, .. } in settings.flat_map(|(_, value)| references(value)) {
            keys_by_location.entry((provider, path)).or_default().insert(key);
        }
        // A provider that is unavailable is not called again, because each call may take until its timeout.
        let mut outages: BTreeMap<&str, String> = BTreeMap::new();
        let mut budget = ValueBudget::default();
        for ((name, path), keys) in keys_by_location {
            let Some(provider) = self.by_name.get(name) else { continue };
            let outage = outages.get(name).map(ConnectError::retriable);
            let refusal = outage.or_else(|| budget.check().err().map(ConnectError::config));
            let result = refusal.map_or_else(|| provider.get(path, &keys), Err).and_then(|data| {
                budget.spend(data.values.values().map(String::len).sum()).map_err(ConnectError::config)?;
                Ok(data)
            });
            if let Some(error) = result.as_ref().err().filter(|error| error.is_retriable()) {
                outages.insert(name, error.message().to_owned());
            }
            results.insert((name, path), result);
        }
        results
    }
}

/// Returns the value of a reference or the reason why it has none. Returns `None` if the worker does not have the
/// provider.
fn lookup_value<'a>(
    results: &'a ProviderResults<'a>,
    setting: &str,
    reference: Reference<'a>,
    budget: &mut ValueBudget,
) -> Option<std::result::Result<&'a str, String>> {
    let Reference { text, provider, path, key, .. } = reference;
    let result = results.get(&(provider, path))?;
    if let Some(reason) = forbidden_reason(setting) {
        return Some(Err(format!("{text} is not allowed in this setting, because {reason}")));
    }
    let reason: &str = match result.as_ref().map(|data| data.values.get(key)) {
        Ok(Some(value)) => return Some(budget.spend(value.len()).map(|()| value.as_str())),
        Ok(None) => "the key does not exist or the provider is not allowed to read it",
        Err(error) => error.message(),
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

fn source(name: &str, settings: &Props, variables: &BTreeMap<String, String>) -> Result<Source> {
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
    let kubernetes = |kind| {
        // The separator is not trimmed, because it is often whitespace.
        let separator = settings.get(&format!("{PROVIDERS_SETTING}.{name}.param.{SEPARATOR_PARAM}"));
        Source::Remote(Box::new(Reader::new(kind, separator.map(String::as_str), variables)))
    };
    let provider: Box<dyn Provider> = match settings.get(&class_setting).map_or("", |class| class.trim()) {
        FILE_CLASS => Box::new(FileProvider(paths()?)),
        DIRECTORY_CLASS => Box::new(DirectoryProvider(paths()?)),
        ENV_VAR_CLASS => Box::new(
            EnvVarProvider::new(variables, parameter(PATTERN_PARAM))
                .map_err(|reason| param_error(PATTERN_PARAM, reason))?,
        ),
        "" => Box::new(UnusableProvider(format!("{class_setting} is not set"))),
        SECRET_CLASS => return Ok(kubernetes(Kind::Secret)),
        CONFIG_MAP_CLASS => return Ok(kubernetes(Kind::ConfigMap)),
        class => return Ok(Source::Java(Box::new(LazyJavaProvider::new(name, class, settings, variables)))),
    };
    Ok(Source::Local(provider))
}
