//! Lists the converters, transformations and predicates (the chain) of a built-in connector. The whole chain runs
//! either in the worker or in a JVM, as decided by [`plugin_runtime`](crate::runtime::plugin_runtime).

use std::fmt::Display;

use connect_api::Props;
use connect_java_host::JavaRuntime;

use crate::plugins::{InstalledPlugin, PluginCategory, Registry};
use connect_pipeline::{NamedPlugin, StepSettings};

/// A converter, transformation or predicate named in a configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChainPlugin {
    /// The setting that names the plugin.
    pub setting: String,
    /// The required plugin kind.
    pub kind: PluginCategory,
    /// The class name or alias.
    pub name: String,
}

/// Returns the plugins in a connector's chain. `worker_converters` holds the default key, value and header converter.
/// Invalid transformation settings are skipped here and reported when the transformations are created.
pub fn chain_plugins(connector: &Props, worker_converters: [Option<&str>; 3]) -> Vec<ChainPlugin> {
    let converters = [
        ("key.converter", PluginCategory::Converter),
        ("value.converter", PluginCategory::Converter),
        ("header.converter", PluginCategory::HeaderConverter),
    ];
    let converters = converters.into_iter().zip(worker_converters).filter_map(|((setting, kind), worker_default)| {
        let name = connector.get(setting).map(String::as_str).or(worker_default)?;
        Some(ChainPlugin { setting: setting.to_owned(), kind, name: name.to_owned() })
    });
    let chain_plugin =
        |kind, NamedPlugin { prefix, class, .. }| ChainPlugin { setting: format!("{prefix}type"), kind, name: class };
    let steps = StepSettings::parse_all(connector).unwrap_or_default().into_iter();
    let steps = steps.flat_map(|StepSettings { transformation, predicate, .. }| {
        let predicate = predicate.map(|predicate| chain_plugin(PluginCategory::Predicate, predicate));
        [Some(chain_plugin(PluginCategory::Transformation, transformation)), predicate].into_iter().flatten()
    });
    converters.chain(steps).collect()
}

/// Returns the first plugin that exists only in a jar.
pub fn first_jar_only<'a>(registry: &Registry, chain_plugins: &'a [ChainPlugin]) -> Option<&'a ChainPlugin> {
    // The lookup prefers built-in plugins, so it returns a Java plugin only if no built-in plugin has the name.
    chain_plugins.iter().find(|chain_plugin| {
        registry.find_installed(chain_plugin.kind, &chain_plugin.name).is_ok_and(|plugin| plugin.java.is_some())
    })
}

/// Returns whether this plugin can be part of a chain that runs in a JVM.
pub fn is_available_in_jvm(java: &JavaRuntime, plugin: &InstalledPlugin) -> bool {
    plugin.java.is_some() || java.plugins().iter().any(|jar| jar.class == plugin.class)
}

/// Formats the error for a plugin that is not available in a jar, although its chain must run in a JVM. `reason` says
/// why the chain must run there.
pub fn not_in_jar_message(class: &str, reason: &impl Display) -> String {
    format!(
        "{class} is not available in a jar, but {reason}; all converters and transformations of a connector must \
         run in the same process"
    )
}
