//! Decides how a worker would run a stored connector, with the same functions that select its plugins at its start.

use connect_api::Props;
use connect_commands::doctor::Runs;
use connect_config::connector::{CONNECTOR_VERSION, ConnectorKind, TopicCreationGroups, WorkerDefaults, used_clients};
use connect_config::worker::java::JavaProcess;
use connect_java_host::KillHandle;
use connect_pipeline::TopicSubscription;

use super::Worker;
use crate::plugins::{InstalledPlugin, LookupError, PluginCategory, PluginFactory};
use crate::runtime::chain_plugins::{ChainPlugin, fits_jvm_chain};
use crate::runtime::plugin_runtime::{PluginSelection, default_converters, select};
use crate::runtime::unsupported::unsupported_setting;
use crate::runtime::{clients, connector_runner, mirror, panics};
use crate::service::checks::plugins::{referenced, usable};
use crate::service::validation::validate_blocking;

/// How a connector would run.
pub struct Runnable {
    pub kind: ConnectorKind,
    pub runs: Runs,
    /// Why it needs a JVM although its class is built in.
    pub reason: Option<String>,
    /// Connectors with the same key share a JVM.
    pub jvm: Option<String>,
}

/// Why a connector would not run.
pub struct Blocked {
    pub reasons: Vec<String>,
    pub remedy: String,
}

/// Examines a configuration whose references are resolved. A connector in a JAR is not asked to validate it, because
/// that runs the plugin's own code, which may create something in another system.
pub fn examine(worker: &Worker, name: &str, settings: &Props) -> Result<Runnable, Blocked> {
    let registry = &worker.registry;
    let found: Vec<_> = referenced(settings).map(|wanted| usable(registry, &wanted).ok_or(wanted)).collect();
    let absent: Vec<String> =
        found.iter().filter_map(|it| it.as_ref().err()).map(|it| why_absent(worker, it)).collect();
    let plugins: Vec<&InstalledPlugin> = found.into_iter().flatten().collect();
    let (true, Some((plugin, chain))) = (absent.is_empty(), plugins.split_first()) else {
        let remedy = "Put the JARs in plugin.path, and check them with `connect-node plugins`".to_owned();
        return Err(Blocked { reasons: absent, remedy });
    };
    let selected = select(registry, plugin, settings, default_converters(&worker.config));
    let kind =
        if matches!(plugin.factory, PluginFactory::Sink(..)) { ConnectorKind::Sink } else { ConnectorKind::Source };
    let mut reasons = settings_errors(worker, &selected, kind, settings);
    match &selected.plugin.java {
        Some(java) => {
            let native_only =
                chain.iter().filter(|plugin| !fits_jvm_chain(&java.runtime, plugin, &plugin.class, settings));
            reasons.extend(native_only.map(|it| format!("{} is in no JAR, but the connector runs in Java", it.class)));
        }
        None if reasons.is_empty() => reasons = validation_errors(worker, settings),
        None => {}
    }
    if !reasons.is_empty() {
        let remedy = "Change the setting, install the plugin's JAR, or keep this connector on Java workers".to_owned();
        return Err(Blocked { reasons, remedy });
    }
    let (runs, reason) = match (&selected.plugin.java, &selected.java_chain) {
        (Some(_), _) => (Runs::Jar, selected.rejection.as_ref().map(|it| format!("the built-in class rejects {it}"))),
        (None, Some((reason, _))) => (Runs::BuiltInWithJars, Some(reason.to_string())),
        (None, None) => (Runs::BuiltIn, None),
    };
    let jvm = (runs != Runs::BuiltIn).then(|| jvm_key(worker, name, selected.plugin, settings));
    Ok(Runnable { kind, runs, reason, jvm })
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

/// Returns the errors in the settings that the worker itself interprets.
fn settings_errors(worker: &Worker, selected: &PluginSelection, kind: ConnectorKind, settings: &Props) -> Vec<String> {
    let config = &worker.config;
    let mut errors = vec![selected.check(settings).err()];
    errors.extend(
        used_clients(kind, settings).iter().map(|client| clients::check_policy(config, *client, settings).err()),
    );
    let mut errors: Vec<String> = errors.into_iter().flatten().map(|error| error.to_string()).collect();
    errors.extend(mirror::check_logins(config, selected.plugin, settings).err().map(|error| error.to_string()));
    errors.extend(unsupported_setting(config, settings, kind == ConnectorKind::Sink));
    errors.extend(match kind {
        ConnectorKind::Sink => TopicSubscription::from_props(settings).err().map(|error| error.to_string()),
        ConnectorKind::Source if !config.topic_creation_enable => None,
        ConnectorKind::Source => TopicCreationGroups::from_props(settings).err().map(|error| error.to_string()),
    });
    errors
}

fn validation_errors(worker: &Worker, settings: &Props) -> Vec<String> {
    // A stored connector runs even if the version that it asks for is not installed.
    let config = settings.iter().filter(|(name, _)| *name != CONNECTOR_VERSION);
    let config = config.map(|(name, value)| (name.clone(), Some(value.clone()))).collect();
    let defaults = WorkerDefaults::new(&worker.config, !worker.is_standalone);
    match panics::catch(|| validate_blocking(&worker.registry, &defaults, &config)) {
        Ok(Ok(mut validated)) => {
            validated.remove_follow_up_errors();
            validated.errors().map(str::to_owned).collect()
        }
        Ok(Err(error)) => vec![error.to_string()],
        Err(_) => vec!["the plugin panicked while it validated the configuration".into()],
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
        let worker = Worker { config, is_standalone: false, registry: Registry::built_in() };
        let mut settings = props([
            ("name", "mirror"),
            ("connector.class", "MirrorSourceConnector"),
            ("source.cluster.alias", "a"),
            ("source.cluster.bootstrap.servers", "a:1"),
            ("target.cluster.bootstrap.servers", "b:1"),
        ]);
        let reasons = |settings: &Props| examine(&worker, "mirror", settings).err().map(|it| it.reasons.join("; "));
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
