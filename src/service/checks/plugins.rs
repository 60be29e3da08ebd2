//! Checks that the installed plugins can run, and that the plugins in use are installed.

use std::collections::BTreeSet;

use connect_api::Props;
use connect_health::checks::list;
use connect_rest_model::Check;

use crate::plugins::{InstalledPlugin, PluginCategory, Registry};
use crate::runtime::chain_plugins::{ChainPlugin, chain_plugins};

pub const PLUGINS: &str = "plugins";

/// Reports the plugins in JARs that cannot run.
pub fn unusable(registry: &Registry) -> Option<Check> {
    let classes: BTreeSet<&str> = registry.installed().filter(|it| !it.can_run()).map(|it| &*it.class).collect();
    let message = format!("these Java plugins cannot run: {}", list(&Vec::from_iter(&classes)));
    let remedy = "Run `connect-node plugins` with the worker's properties to see why";
    (!classes.is_empty()).then(|| Check::warning(PLUGINS, message, remedy))
}

/// Returns the connector plugin that a configuration names, followed by its converters, transformations and predicates.
pub fn referenced(connector: &Props) -> impl Iterator<Item = ChainPlugin> {
    let setting = "connector.class".to_owned();
    let name = connector.get(&setting).cloned().unwrap_or_default();
    std::iter::once(ChainPlugin { setting, kind: PluginCategory::Connector, name })
        .chain(chain_plugins(connector, [None; 3]))
}

/// Returns the plugin if it is installed and can run.
pub fn usable<'a>(registry: &'a Registry, wanted: &ChainPlugin) -> Option<&'a InstalledPlugin> {
    registry.find_installed(wanted.kind, wanted.name.trim()).ok().filter(|plugin| plugin.can_run())
}
