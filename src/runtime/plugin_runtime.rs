//! Chooses between the built-in implementation of a class and the one in a jar (`plugin.runtime`).
//!
//! There are two choices: one for the connector, and one for its chain of converters, transformations and predicates.
//! A connector from a jar always has its chain in the same JVM. The chain of a built-in connector runs either in the
//! worker or in a JVM. A chain in a JVM calls the worker for transformations and predicates that are in no jar.
//!
//! The result depends only on the configuration and the installed plugins, so a connector and its tasks make the same
//! choice.

use std::fmt;
use std::sync::Arc;

use connect_api::{ConnectError, Props, Result};
use connect_java_host::JavaRuntime;

use crate::plugins::{InstalledPlugin, PluginFactory, Registry};
use crate::runtime::chain_plugins::{ChainPlugin, chain_plugins, first_jar_only, fits_jvm_chain, is_available_in_jvm};
use crate::runtime::connector_plugin::{self, jar_implementation};
use crate::runtime::{mirror, panics};
use connect_config::WorkerConfig;
use connect_config::connector::{CONNECTOR_VERSION, JAVA_SETTINGS};
use connect_config::providers::hide_for;
use connect_config::runtime::{PLUGIN_RUNTIME, PluginRuntime};
use connect_config::worker::with_prefix;
use connect_schema_registry::registry::login::{is_registry_converter, uses_identity_provider};

/// The package of connectors that have no Java implementation. `plugin.runtime=java` applies only to their chain.
pub(crate) const NATIVE_ONLY_PACKAGE: &str = "connect.node.";

/// The implementation that a connector or task runs, for its status.
#[derive(Debug)]
pub struct LoadedPlugin {
    /// `native`, `java`, or `native+java` for a built-in connector whose chain runs in a JVM.
    pub runtime: &'static str,
    pub version: Arc<str>,
}

/// Why the chain of a built-in connector runs in a JVM.
pub enum ChainReason {
    /// This plugin exists only in a jar.
    OnlyInJar(ChainPlugin),
    /// `plugin.runtime=java`.
    Requested,
    /// The built-in implementation of this plugin rejects its settings with this message.
    Rejected(ChainPlugin, String),
    /// This converter gets tokens from an identity provider. Its jar is preferred, because the built-in converter
    /// limits which providers a connector may use, and a configuration that works with the jar must keep working.
    IdentityProvider(ChainPlugin),
}

impl fmt::Display for ChainReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ChainReason::OnlyInJar(chain_plugin) => {
                write!(f, "{} ({}) exists only in a jar", chain_plugin.name, chain_plugin.setting)
            }
            ChainReason::Requested => write!(f, "{PLUGIN_RUNTIME} is java"),
            ChainReason::IdentityProvider(chain_plugin) => {
                write!(f, "{} ({}) uses an identity provider", chain_plugin.name, chain_plugin.setting)
            }
            ChainReason::Rejected(chain_plugin, error_message) => {
                write!(
                    f,
                    "the built-in {} ({}) rejects its settings: {error_message}",
                    chain_plugin.name, chain_plugin.setting
                )
            }
        }
    }
}

/// Where a connector and its chain run.
pub struct PluginSelection<'a> {
    pub plugin: &'a InstalledPlugin,
    /// Why the built-in connector rejects the configuration, if that rejection is why the jar was selected.
    pub rejection: Option<String>,
    /// Set if the connector is built in and its chain runs in a JVM.
    pub java_chain: Option<(ChainReason, &'a Arc<JavaRuntime>)>,
}

/// The class and settings of each converter that a connector uses if it names none: key, value and header.
pub type DefaultConverters<'a> = [Option<(&'a str, Option<&'a Props>)>; 3];

pub fn default_converters(worker: &WorkerConfig) -> DefaultConverters<'_> {
    [&worker.key_converter, &worker.value_converter, &worker.header_converter]
        .map(|converter| Some((converter.class.as_str(), Some(&converter.props))))
}

/// Chooses the implementations for a connector whose class resolves to `plugin`. Config provider references in `props`
/// must already be resolved.
pub fn select<'a>(
    registry: &'a Registry,
    plugin: &'a InstalledPlugin,
    props: &Props,
    defaults: DefaultConverters<'_>,
) -> PluginSelection<'a> {
    let plugin = connector_plugin::choose(registry, plugin, props);
    if plugin.java.is_some() {
        return PluginSelection { plugin, rejection: None, java_chain: None };
    }
    if connector_plugin::runtime(registry, props) == PluginRuntime::Auto
        && let Some(jar) = jar_implementation(registry, plugin)
        && let Some(rejection) = connector_rejection(plugin, props).or_else(|| setting_kept_in_jar(props))
    {
        let plugin = registry.select_version_or_keep(jar, props.get(CONNECTOR_VERSION));
        return PluginSelection { plugin, rejection: Some(rejection), java_chain: None };
    }
    let defaults = if mirror::is_built_in(plugin) { mirror::DEFAULT_CONVERTERS } else { defaults };
    PluginSelection { plugin, rejection: None, java_chain: select_chain(registry, props, defaults) }
}

/// Decides whether the chain of a built-in connector runs in a JVM. Returns `None` if it runs in the worker.
pub fn select_chain<'a>(
    registry: &'a Registry,
    props: &Props,
    defaults: DefaultConverters<'_>,
) -> Option<(ChainReason, &'a Arc<JavaRuntime>)> {
    let java = registry.java()?;
    let chain_entries = chain_plugins(props, defaults.map(|converter| Some(converter?.0)));
    if let Some(chain_plugin) = first_jar_only(registry, &chain_entries) {
        return Some((ChainReason::OnlyInJar(chain_plugin.clone()), java));
    }
    let plugins =
        chain_entries.iter().map(|chain_plugin| registry.find_installed(chain_plugin.kind, &chain_plugin.name).ok());
    let plugins: Vec<&InstalledPlugin> = plugins.collect::<Option<_>>()?;
    let are_all_in_jars = plugins.iter().all(|plugin| is_available_in_jvm(java, plugin));
    let can_run_in_jvm =
        chain_entries.iter().zip(&plugins).all(|(entry, plugin)| fits_jvm_chain(java, plugin, &entry.name, props));
    let reason = match connector_plugin::runtime(registry, props) {
        // If the connector itself sets `plugin.runtime=java`, choose the JVM even if a jar is missing, so that the
        // missing jar is reported as an error.
        PluginRuntime::Java if are_all_in_jars || props.contains_key(PLUGIN_RUNTIME) => ChainReason::Requested,
        PluginRuntime::Auto if can_run_in_jvm => {
            let mut in_jars = chain_entries.iter().zip(plugins).filter(|(_, plugin)| is_available_in_jvm(java, plugin));
            in_jars.find_map(|(chain_plugin, plugin)| {
                let settings = plugin_settings(chain_plugin, props, defaults)?;
                if are_all_in_jars && is_registry_converter(&plugin.class) && uses_identity_provider(&settings) {
                    return Some(ChainReason::IdentityProvider(chain_plugin.clone()));
                }
                let error_message = chain_plugin_rejection(plugin, chain_plugin, &settings)?;
                Some(ChainReason::Rejected(chain_plugin.clone(), error_message))
            })?
        }
        _ => return None,
    };
    Some((reason, java))
}

/// Returns the first error that the built-in connector finds in a configuration. Other failures are ignored here and
/// reported when the connector starts.
fn connector_rejection(plugin: &InstalledPlugin, props: &Props) -> Option<String> {
    let values = panics::catch(|| match &plugin.factory {
        PluginFactory::Source(make, _) => make().ok().map(|connector| connector.validate(props)),
        PluginFactory::Sink(make, _) => make().ok().map(|connector| connector.validate(props)),
        _ => None,
    });
    values.ok()??.into_iter().flat_map(|value| value.errors).next()
}

/// Names a setting that an earlier release ran from the jar. The built-in connector creates other columns for it.
fn setting_kept_in_jar(props: &Props) -> Option<String> {
    const TIMESTAMP_FIELDS: &str = "timestamp.fields.list";

    let is_set = props.get(TIMESTAMP_FIELDS).is_some_and(|fields| !fields.trim().is_empty());
    is_set.then(|| format!("{TIMESTAMP_FIELDS} prefers an installed JAR"))
}

/// Returns the error with which a built-in converter, transformation or predicate rejects its settings.
fn chain_plugin_rejection(plugin: &InstalledPlugin, chain_plugin: &ChainPlugin, settings: &Props) -> Option<String> {
    let configured = panics::catch(|| match &plugin.factory {
        PluginFactory::Converter(make) => make()?.configure(settings, chain_plugin.setting == "key.converter"),
        PluginFactory::HeaderConverter(make) => make()?.configure(settings),
        PluginFactory::Transformation(make) => make()?.configure(settings),
        PluginFactory::Predicate(make) => make()?.configure(settings),
        PluginFactory::Source(..) | PluginFactory::Sink(..) => Ok(()),
    });
    configured.ok()?.err().map(|error| error.to_string())
}

/// Returns the settings of one plugin of the chain, without their prefix. Returns `None` for a default converter whose
/// settings the caller did not supply.
fn plugin_settings(
    chain_plugin: &ChainPlugin,
    props: &Props,
    [key, value, header]: DefaultConverters<'_>,
) -> Option<Props> {
    if props.contains_key(&chain_plugin.setting) {
        let prefix = chain_plugin.setting.strip_suffix(".type").unwrap_or(&chain_plugin.setting);
        return Some(with_prefix(props, &format!("{prefix}.")));
    }
    let default = match chain_plugin.setting.as_str() {
        "key.converter" => key,
        "value.converter" => value,
        _ => header,
    };
    let (_class, settings) = default?;
    settings.cloned()
}

impl PluginSelection<'_> {
    /// Fails if the connector's own `plugin.runtime` cannot be honoured on this worker.
    pub fn check_runtime(&self, props: &Props) -> Result<()> {
        let class = &self.plugin.class;
        let java_setting = JAVA_SETTINGS.into_iter().find(|name| props.contains_key(*name));
        let problem = match (PluginRuntime::from_connector_props(props)?, &self.java_chain, java_setting) {
            (Some(PluginRuntime::Native), _, Some(setting)) => format!("native conflicts with {setting}; remove one"),
            (Some(PluginRuntime::Native), ..) if self.plugin.java.is_some() => {
                format!("{class} is not built in, or not in the requested version; use auto or java")
            }
            (Some(PluginRuntime::Native), Some((reason, _)), _) => format!("{reason}; use auto or java"),
            (Some(PluginRuntime::Java), Some(_), _) if class.starts_with(NATIVE_ONLY_PACKAGE) => return Ok(()),
            (Some(PluginRuntime::Java), ..) if self.plugin.java.is_none() => format!(
                "{class} cannot run from a jar on this worker. `connect-node plugins` shows whether Java, java.libs or \
                 the jar in plugin.path is missing"
            ),
            _ => return Ok(()),
        };
        Err(ConnectError::config(format!("{PLUGIN_RUNTIME}: {problem}")).with_setting(PLUGIN_RUNTIME))
    }

    /// Fails if this worker cannot run a stored configuration as specified. This can happen if the configuration was
    /// validated by a worker with different plugins.
    pub fn check(&self, props: &Props) -> Result<()> {
        self.check_runtime(props)?;
        let Some(setting) = JAVA_SETTINGS.into_iter().find(|name| props.contains_key(*name)) else { return Ok(()) };
        if self.plugin.java.is_some() || self.java_chain.is_some() {
            return Ok(());
        }
        Err(ConnectError::config(format!(
            "{setting}: {} has no Java plugin on this worker. `connect-node plugins` shows whether Java, java.libs \
             or the jar in plugin.path is missing; remove the setting to run without Java",
            self.plugin.class
        )))
    }

    /// Logs the selection and describes it for the status. Returns `None` if the worker has no Java plugins and
    /// `plugin.runtime` is not set. There is no choice to report then, so the status has only Kafka Connect's fields.
    pub fn log_and_describe(&self, registry: &Registry, props: &Props) -> Option<LoadedPlugin> {
        // A program's status must keep this version when another one is installed.
        let is_program = self.plugin.is_program();
        let has_choice =
            registry.java().is_some() || registry.runtime != PluginRuntime::Auto || props.contains_key(PLUGIN_RUNTIME);
        if !has_choice && !is_program {
            return None;
        }
        let (runtime, message) = match (&self.rejection, &self.java_chain) {
            (Some(error_message), _) => (
                "java",
                format!("running the jar, because the built-in class rejects the configuration: {error_message}"),
            ),
            (None, _) if self.plugin.java.is_some() => ("java", "running the jar".to_owned()),
            (None, Some((reason, _))) => (
                "native+java",
                format!("running the built-in class, with converters and transformations from jars because {reason}"),
            ),
            (None, None) if is_program => ("native", "running the program".to_owned()),
            (None, None) => ("native", "running the built-in class".to_owned()),
        };
        let InstalledPlugin { class, version, .. } = self.plugin;
        let connector = props.get("name").map_or("", String::as_str);
        tracing::info!(runtime, %class, %version, "{}", hide_for(connector, &message));
        Some(LoadedPlugin { runtime, version: version.clone() })
    }
}

#[cfg(test)]
mod tests;
