//! Enables config providers from JARs, and reports those that are missing.

use connect_config::providers::{Providers, set_java_provider_factory};
use connect_java_host::{JavaConfigProvider, find_config_provider};

use super::Registry;

/// Lets this process run config providers from JARs. [`Program`](crate::Program) and
/// [`Node::start`](crate::node::Node::start) do this themselves. A program that embeds a worker must call it before
/// `WorkerConfig::load` if the worker's own settings reference such a provider.
pub fn enable_java_config_providers() {
    set_java_provider_factory(|spec| Ok(Box::new(JavaConfigProvider::new(spec)?)));
}

/// Warns about each provider that is neither built in nor among the Java plugins. A provider is only loaded when it is
/// first referenced, which may be long after startup.
pub(crate) fn warn_about_missing_providers(providers: &Providers, registry: &Registry) {
    let plugins = registry.java().map_or(&[][..], |java| java.plugins());
    for (name, class) in providers.java_providers() {
        let setting = format!("config.providers.{name}.class is {class}");
        match find_config_provider(plugins, class).map(|plugin| &plugin.error) {
            Some(None) => {}
            Some(Some(error)) => tracing::warn!(
                "{setting}, which cannot be instantiated: {error}. Connectors that reference this config provider will \
                 fail"
            ),
            None => tracing::warn!(
                "{setting}, which is neither built in nor listed by `connect-node plugins`. Unless Java finds it on the \
                 class path, connectors that reference this config provider will fail"
            ),
        }
    }
}
