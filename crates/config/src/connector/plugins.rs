//! Defines the information about installed plugins that is needed to validate a connector config.

use connect_api::{ConfigDef, ConfigValue, ExactlyOnceSupport};

/// The setting that selects the version of a connector's plugin.
pub const CONNECTOR_VERSION: &str = "connector.plugin.version";

/// Whether a connector is a source or a sink.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ConnectorKind {
    /// Reads from an external system.
    Source,
    /// Writes to an external system.
    Sink,
}

/// A kind of plugin whose class and settings are nested in a connector config, such as under `transforms.NAME`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum NestedKind {
    /// A key or value converter.
    Converter,
    /// A header converter.
    HeaderConverter,
    /// An entry in `transforms`.
    Transformation,
    /// An entry in `predicates`.
    Predicate,
}

/// A plugin referenced by a connector config.
pub struct NestedPlugin {
    /// The fully qualified class name.
    pub class: String,
    /// The plugin's setting definitions.
    pub definition: ConfigDef,
}

/// Looks up installed plugins.
pub trait PluginLookup {
    /// Finds a plugin by class name or alias, preferring a matching version. The error explains why no plugin was
    /// found.
    fn find(&self, kind: NestedKind, name: &str, version: Option<&String>) -> Result<NestedPlugin, String>;

    /// Returns the fully qualified class names of all plugins of a kind.
    fn classes(&self, kind: NestedKind) -> Vec<String>;
}

/// What a connector plugin reports about itself and the config being validated.
pub struct ConnectorPlugin {
    pub kind: ConnectorKind,
    /// The installed versions, newest first.
    pub versions: Vec<String>,
    /// Whether a Java plugin provides this class, even if the built-in plugin is the one that runs.
    pub has_jar: bool,
    /// The plugin's setting definitions.
    pub definition: ConfigDef,
    /// The result of the plugin's `validate` for this config.
    pub values: Vec<ConfigValue>,
    /// Whether a source supports exactly-once delivery. `Unknown` for sinks.
    pub exactly_once_support: ExactlyOnceSupport,
    /// Whether a source can define its own transaction boundaries.
    pub can_define_transaction_boundaries: bool,
}
