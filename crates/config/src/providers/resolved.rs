//! Holds a config whose config provider references, such as `${env:PASSWORD}`, have been replaced with their values. It
//! can also turn the values back into references, so that task configs and messages derived from the config contain no
//! secrets.

use std::fmt;
use std::time::Duration;

use connect_api::Props;

use super::provided::{ErrorRedactor, ProvidedValue};
use super::secrets::Secrets;

/// Settings that every worker reads, even if it does not run the connector. They cannot contain references, because
/// such a worker may not have the referenced files.
const READ_BY_ALL_WORKERS: [&str; 5] =
    ["name", "connector.class", "connector.plugin.version", "consumer.override.group.id", "offsets.storage.topic"];

/// Returns the reason why a setting must not contain a reference, if any.
pub(super) fn forbidden_reason(setting: &str) -> Option<&'static str> {
    if setting == "java.options" {
        return Some("most process options are visible to every user of the host");
    }
    let is_read_by_all_workers = READ_BY_ALL_WORKERS.contains(&setting) || setting.starts_with("restart.");
    is_read_by_all_workers.then_some("workers that do not run the connector also read it")
}

/// A config with its references resolved, together with the secrets that they resolved to.
#[derive(Clone, Default)]
pub struct ResolvedConfig {
    /// The config as stored and displayed, with its references. This is left empty if there are no references, because
    /// it would equal `settings`.
    pub(super) unresolved: Props,
    pub(super) settings: Props,
    pub(super) secrets: Secrets,
    /// All values that came from config providers, whether or not they look like secrets.
    pub(super) provided: Vec<ProvidedValue>,
    pub(super) ttl: Option<Duration>,
}

/// A compact form of a rarely accessed config. A worker may hold the configs of thousands of connectors, and a map
/// allocates more capacity than most of them need.
pub enum PackedConfig {
    /// A config without references.
    Plain(Box<[(String, String)]>),
    WithReferences(Box<ResolvedConfig>),
}

impl PackedConfig {
    /// Returns the config in its original form.
    pub fn unpacked(&self) -> ResolvedConfig {
        match self {
            PackedConfig::Plain(settings) => settings.iter().cloned().collect::<Props>().into(),
            PackedConfig::WithReferences(config) => ResolvedConfig::clone(config),
        }
    }
}

/// Wraps a config that has no references.
impl From<Props> for ResolvedConfig {
    fn from(settings: Props) -> Self {
        ResolvedConfig { settings, ..ResolvedConfig::default() }
    }
}

/// Omits the values, which may be secret.
impl fmt::Debug for ResolvedConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.settings.keys()).finish()
    }
}

impl ResolvedConfig {
    /// Returns the resolved settings, as passed to plugins.
    pub fn settings(&self) -> &Props {
        &self.settings
    }

    /// Returns the redactor for this config's validation errors.
    pub fn error_redactor(&self) -> ErrorRedactor<'_> {
        ErrorRedactor::new(&self.unresolved, &self.provided)
    }

    /// Returns the time after which the first resolved value expires, if any does.
    pub fn ttl(&self) -> Option<Duration> {
        self.ttl
    }

    /// Converts the config to a compact form for long-term storage in memory.
    pub fn packed(self) -> PackedConfig {
        match self.unresolved.is_empty() {
            true => PackedConfig::Plain(self.settings.into_iter().collect()),
            false => PackedConfig::WithReferences(Box::new(self)),
        }
    }

    /// Returns the resolved settings, for callers that neither display nor store them.
    pub fn into_settings(self) -> Props {
        self.settings
    }

    /// Returns the unresolved value of a setting, if it contains references.
    pub fn unresolved(&self, setting: &str) -> Option<&str> {
        let unresolved = self.unresolved.get(setting)?;
        (self.settings.get(setting) != Some(unresolved)).then_some(unresolved)
    }

    /// Replaces this config's secrets in `text` with their references.
    pub fn hide(&self, text: &str) -> String {
        self.secrets.hide(text).into_owned()
    }

    /// Restores the references in a task config that the connector derived from this config, so that the task config
    /// can be stored without secrets. A secret is replaced even if the connector copied it to another setting. Java
    /// matches only on setting names, so it stores such a copy in plain text.
    pub fn restore_references(&self, task: Props) -> Props {
        let restored = |(name, text): (String, String)| {
            let is_unchanged = self.settings.get(&name).is_some_and(|value| value.trim() == text.trim());
            let text = match self.unresolved.get(&name) {
                Some(unresolved) if is_unchanged => unresolved.clone(),
                _ if forbidden_reason(&name).is_some() => text,
                _ => self.hide(&text),
            };
            (name, text)
        };
        task.into_iter().map(restored).collect()
    }
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    #[test]
    fn task_configs_are_stored_with_references() {
        let mut secrets = Secrets::default();
        secrets.insert("hunter2", "${env:PASSWORD}");
        let unresolved =
            props([("password", "${env:PASSWORD}"), ("tables", "${env:N}"), ("topic", " t"), ("name", "a")]);
        let settings = props([("password", "hunter2\n"), ("tables", "a,b"), ("topic", " t"), ("name", "a")]);
        let connector = ResolvedConfig { unresolved, settings, secrets, ..ResolvedConfig::default() };
        let task = props([
            ("password", "hunter2"),
            ("url", "db://u:hunter2@h"),
            ("tables", "a"),
            ("topic", "t"),
            ("name", "hunter2"),
        ]);
        let expected = props([
            ("password", "${env:PASSWORD}"),
            ("url", "db://u:${env:PASSWORD}@h"),
            ("tables", "a"),
            ("topic", " t"),
            ("name", "hunter2"),
        ]);
        assert_eq!(connector.restore_references(task.clone()), expected);
        assert_eq!(connector.clone().packed().unpacked().restore_references(task.clone()), expected);
        let plain = ResolvedConfig::from(task.clone()).packed().unpacked();
        assert_eq!((plain.settings(), plain.restore_references(task.clone())), (&task, task.clone()));
        assert_eq!((connector.unresolved("password"), connector.unresolved("topic")), (Some("${env:PASSWORD}"), None));
        assert!(!format!("{connector:?}").contains("hunter2"));
    }
}
