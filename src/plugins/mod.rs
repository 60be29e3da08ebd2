//! Provides the registry of a worker's plugins: built-in plugins, plugins added by an embedding program, plugin
//! programs and Java plugins.

mod config_providers;
mod copies;
mod installed;
mod java;
pub(crate) mod known_jars;
mod live;
mod programs;
mod registry;
mod reload;
mod schedule;
mod secrets;
#[cfg(test)]
mod tests;

pub use config_providers::enable_java_config_providers;
pub(crate) use config_providers::warn_about_missing_providers;
pub use connect_api::{Plugin, PluginKind};
pub use connect_config::plugin_names::LookupError;
pub(crate) use connect_config::plugin_names::PluginCategory;
#[doc(inline)]
pub use connect_config::plugin_version as version;
pub use installed::InstalledPlugin;
pub(crate) use installed::PluginFactory;
#[cfg(test)]
pub(crate) use java::tests as java_tests;
pub(crate) use live::Availability;
#[doc(hidden)]
pub use live::LiveRegistry;
pub(crate) use programs::Programs;
pub use registry::Registry;

/// The version of connect-node and of its own plugins.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Kafka versions after the one that the built-in `org.apache.kafka.*` plugins report, whose plugins they match too. A
/// configuration may pin such a plugin to one of these versions.
const LATER_KAFKA_VERSIONS: &[&str] = &["4.4.0"];
