//! Decides how a worker would run a stored connector. The rules are the worker's own: those that start the connector,
//! and those that validate it when its configuration is written again.

use connect_api::Props;
use connect_commands::doctor::Runs;
use connect_config::connector::{CONNECTOR_VERSION, ConnectorKind};
use connect_config::providers::ResolvedConfig;
use connect_config::worker::java::JavaProcess;
use connect_java_host::KillHandle;

use super::Worker;
use crate::plugins::{InstalledPlugin, LookupError, PluginCategory};
use crate::runtime::chain_plugins::ChainPlugin;
use crate::runtime::differences::Difference;
use crate::runtime::dry_start::DryStart;
use crate::runtime::{connector_runner, panics};
use crate::service::checks::plugins::{referenced, usable};
use crate::service::validation::{JarValidation, SettingError, ValidatingWorker, check_write};

const CONNECTOR_CLASS: &str = "connector.class";

const INSTALL_PLUGINS: &str = "Put the JARs in plugin.path, and check them with `connect-node plugins`";
const CORRECT_SETTING: &str = "Correct the setting. A worker rejects this configuration when it is written again";
pub const CHANGE_SETTINGS: &str =
    "Change the setting, install the plugin's JAR, or keep this connector on Java workers";

/// How a connector would run.
pub struct Runnable {
    pub kind: ConnectorKind,
    pub runs: Runs,
    /// Why it needs a JVM although its class is built in.
    pub reason: Option<String>,
    /// Connectors with the same key share a JVM.
    pub jvm: Option<String>,
    /// The invalid settings with which it starts nevertheless.
    pub warnings: Vec<Difference>,
}

/// Why a connector would not run.
pub struct Blocked {
    pub reasons: Vec<String>,
    pub remedy: String,
}

/// Examines a configuration whose references are resolved. A connector in a JAR is not asked to validate it, because
/// that runs the plugin's own code, which may create something in another system.
pub fn examine(worker: &Worker, name: &str, resolved: &ResolvedConfig) -> Result<Runnable, Blocked> {
    panics::catch(|| examine_unguarded(worker, name, resolved)).unwrap_or_else(|_| {
        let reasons = vec!["a plugin panicked while it checked the configuration".to_owned()];
        Err(Blocked { reasons, remedy: CHANGE_SETTINGS.to_owned() })
    })
}

fn examine_unguarded(worker: &Worker, name: &str, resolved: &ResolvedConfig) -> Result<Runnable, Blocked> {
    let settings = resolved.settings();
    let DryStart { kind, selected, errors: start_errors } =
        DryStart::new(&worker.config, &worker.registry, worker.is_standalone, name, settings);

    let redactor = resolved.error_redactor();

    let absent = referenced(settings).filter(|wanted| usable(&worker.registry, wanted).is_none());
    let absent = absent.map(|wanted| SettingError {
        message: redactor.redact(None, &why_absent(worker, &wanted)),
        setting: Some(wanted.setting),
    });
    let mut errors: Vec<SettingError> = absent.collect();
    let remedy = if errors.is_empty() { CHANGE_SETTINGS } else { INSTALL_PLUGINS };

    let start_errors = start_errors.into_vec().into_iter().map(|error| SettingError {
        setting: error.setting().map(str::to_owned),
        message: redactor.redact(None, &error.to_string()),
    });
    add_new(&mut errors, start_errors);

    let mut warnings = Vec::new();

    if let Some(plugin) = selected.as_ref().map(|selected| selected.plugin).filter(|plugin| plugin.can_run()) {
        let invalid = write_errors(worker, resolved);

        if errors.is_empty() && !invalid.iter().any(|error| is_blocking(plugin, error)) {
            let warning = |error: SettingError| Difference { message: error.message, remedy: CORRECT_SETTING };
            warnings.extend(invalid.into_iter().map(warning));
        } else {
            add_new(&mut errors, invalid);
        }
    }

    let Some(selected) = selected.filter(|_| errors.is_empty()) else {
        let reasons = errors.into_iter().map(|error| error.message).collect();
        return Err(Blocked { reasons, remedy: remedy.to_owned() });
    };

    let (runs, reason) = match (&selected.plugin.java, &selected.java_chain) {
        (Some(_), _) => (Runs::Jar, selected.rejection.as_ref().map(|it| format!("the built-in class rejects {it}"))),
        (None, Some((reason, _))) => (Runs::BuiltInWithJars, Some(reason.to_string())),
        (None, None) => (Runs::BuiltIn, None),
    };
    let jvm = (runs != Runs::BuiltIn).then(|| jvm_key(worker, name, selected.plugin, settings));
    Ok(Runnable { kind, runs, reason, jvm, warnings })
}

/// Returns whether an error of a write also blocks a stored connector.
fn is_blocking(plugin: &InstalledPlugin, error: &SettingError) -> bool {
    // Only a write makes the checks whose errors belong to no setting.
    let Some(setting) = &error.setting else { return false };

    // An override policy from a JAR is asked again at each start.
    plugin.java.is_none() || setting == CONNECTOR_CLASS || setting.contains(".override.")
}

/// Adds the errors of a later step, unless an earlier step has reported the same problem in its own words.
fn add_new(errors: &mut Vec<SettingError>, later: impl IntoIterator<Item = SettingError>) {
    let is_known = |error: &SettingError| {
        errors.iter().any(|known| match (&known.setting, &error.setting) {
            (Some(known), Some(setting)) => subject(known) == subject(setting),
            _ => known.message == error.message,
        })
    };

    let new: Vec<SettingError> = later.into_iter().filter(|error| !is_known(error)).collect();
    errors.extend(new);
}

/// Returns a setting, or the client that it overrides. Each step reports all errors of a client together.
fn subject(setting: &str) -> &str {
    setting.split_once(".override.").map_or(setting, |(client, _)| client)
}

fn why_absent(worker: &Worker, ChainPlugin { setting, kind, name }: &ChainPlugin) -> String {
    match worker.registry.find_installed(*kind, name.trim()) {
        Ok(plugin) => {
            let failure =
                (*kind == PluginCategory::Connector).then(|| connector_runner::make(plugin, &KillHandle::default()));
            let cause =
                failure.and_then(Result::err).map(|failure| format!(": {}", failure.message)).unwrap_or_default();
            format!("{setting}: {name} is in a JAR, but cannot run{cause}")
        }
        Err(LookupError::Unknown { .. }) => format!("{setting}: {name} is neither built in nor in a JAR"),
        Err(error) => format!("{setting}: {error}"),
    }
}

fn write_errors(worker: &Worker, resolved: &ResolvedConfig) -> Vec<SettingError> {
    // A stored connector runs even if the version that it asks for is not installed.
    let config = resolved.settings().iter().filter(|(name, _)| *name != CONNECTOR_VERSION);
    let config = config.map(|(name, value)| (name.clone(), Some(value.clone()))).collect();

    let validating = ValidatingWorker {
        config: &worker.config,
        registry: &worker.registry,
        is_distributed: !worker.is_standalone,
        jar_validation: JarValidation::Skip,
        jar_policy: worker.jar_policy.as_deref(),
    };

    match check_write(&validating, &config, resolved) {
        Ok((errors, _unused)) => errors,
        Err(error) => vec![SettingError { setting: Some(CONNECTOR_CLASS.to_owned()), message: error.to_string() }],
    }
}

fn jvm_key(worker: &Worker, name: &str, plugin: &InstalledPlugin, settings: &Props) -> String {
    let process = settings.get("java.process").and_then(|text| JavaProcess::parse(text));
    let options = settings.get("java.options").map_or("", String::as_str);
    let location = plugin.java.as_ref().map(|java| java.discovered.location.to_string()).unwrap_or_default();
    let team = worker.config.teams.of(name).map_or("", |team| &team.name);
    match process.unwrap_or(worker.config.java.process) {
        JavaProcess::Shared => format!("shared {team} {options}"),
        JavaProcess::Plugin => format!("plugin {team} {location} {options}"),
        _ => format!("connector {name}"),
    }
}

#[cfg(all(test, feature = "mirror"))]
mod tests {
    use connect_api::testing::props;
    use connect_config::WorkerConfig;

    use super::*;
    use crate::plugins::Registry;

    #[test]
    fn mirror_connector_is_blocked_by_a_login_that_the_worker_does_not_allow() {
        let converter = "org.apache.kafka.connect.storage.StringConverter";
        let config =
            props([("bootstrap.servers", "b:1"), ("key.converter", converter), ("value.converter", converter)]);
        let config = WorkerConfig::from_props(config).unwrap();
        let worker = Worker { config, is_standalone: false, registry: Registry::built_in(), jar_policy: None };
        let mut settings = props([
            ("name", "mirror"),
            ("connector.class", "MirrorSourceConnector"),
            ("source.cluster.alias", "a"),
            ("source.cluster.bootstrap.servers", "a:1"),
            ("target.cluster.bootstrap.servers", "b:1"),
        ]);
        let reasons = |settings: &Props| {
            let blocked = examine(&worker, "mirror", &settings.clone().into()).err()?;
            Some(blocked.reasons.join("; "))
        };
        assert_eq!(reasons(&settings), None);
        let login = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;";
        settings.extend(props([
            ("source.cluster.sasl.jaas.config", login),
            ("source.cluster.security.protocol", "SASL_SSL"),
            ("source.cluster.sasl.mechanism", "OAUTHBEARER"),
            ("source.cluster.sasl.login.callback.handler.class", "x.Handler"),
        ]));
        let reasons = reasons(&settings).unwrap();
        assert!(reasons.contains("source.cluster.sasl.login.callback.handler.class"), "{reasons}");
    }
}
