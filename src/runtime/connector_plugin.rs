//! Selects which installed plugins a connector uses. The same class may be installed several times, both built in and
//! in jars.

use connect_api::Props;

use crate::plugins::{InstalledPlugin, LookupError, PluginCategory, Registry};
use connect_config::connector::{CONNECTOR_VERSION, prefers_java_plugin};
use connect_config::runtime::PluginRuntime;

/// Returns the plugin that these settings request. To run a connector, use
/// [`select`](crate::runtime::plugin_runtime::select), which may fall back to a jar.
pub fn find<'a>(registry: &'a Registry, props: &Props) -> Result<&'a InstalledPlugin, LookupError> {
    let class = props.get("connector.class").map(String::as_str).unwrap_or_default();
    Ok(choose(registry, registry.find_installed(PluginCategory::Connector, class)?, props))
}

/// Selects the requested implementation and version of `plugin`'s class, falling back to `plugin`. The jar is selected
/// if `plugin.runtime=java` or a setting starts with `java.`, and by default for the classes that give way to jars.
pub fn choose<'a>(registry: &'a Registry, plugin: &'a InstalledPlugin, props: &Props) -> &'a InstalledPlugin {
    let runtime = runtime(registry, props);
    let plugin = registry.apply_jar_first(plugin, runtime);
    let wants_jar = prefers_java_plugin(props) || runtime == PluginRuntime::Java;
    let jar = if wants_jar { jar_implementation(registry, plugin) } else { None };
    registry.select_version_or_keep(jar.unwrap_or(plugin), props.get(CONNECTOR_VERSION))
}

/// Returns the `plugin.runtime` that applies to a connector. An invalid value is rejected when the connector starts.
pub fn runtime(registry: &Registry, props: &Props) -> PluginRuntime {
    PluginRuntime::from_connector_props(props).ok().flatten().unwrap_or(registry.runtime)
}

/// Returns the jar implementation of `plugin`'s class.
pub fn jar_implementation<'a>(registry: &'a Registry, plugin: &InstalledPlugin) -> Option<&'a InstalledPlugin> {
    registry.installed().find(|other| other.java.is_some() && other.class == plugin.class)
}

/// Selects the requested version of a converter, transformation or predicate that runs in the worker process. Keeps
/// `plugin` if that version is in a jar.
pub fn choose_chain_plugin<'a>(
    registry: &'a Registry,
    plugin: &'a InstalledPlugin,
    version: Option<&String>,
) -> &'a InstalledPlugin {
    let preferred = registry.select_version_or_keep(plugin, version);
    if preferred.java.is_some() { plugin } else { preferred }
}
