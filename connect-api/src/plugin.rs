//! Defines the descriptors that register plugins with a worker. A descriptor holds a plugin's class names, version and
//! constructors.

use crate::{
    Converter, HeaderConverter, Predicate, SinkConnector, SinkTask, SourceConnector, SourceTask, Transformation,
};

/// The kind of a plugin, with its constructors.
#[derive(Clone, Copy)]
pub enum PluginKind {
    /// A source connector and its task.
    Source(fn() -> Box<dyn SourceConnector>, fn() -> Box<dyn SourceTask>),
    /// A sink connector and its task.
    Sink(fn() -> Box<dyn SinkConnector>, fn() -> Box<dyn SinkTask>),
    /// A converter for keys, values and headers.
    Converter(fn() -> Box<dyn Converter>),
    /// A converter for headers only.
    HeaderConverter(fn() -> Box<dyn HeaderConverter>),
    /// A transformation, which modifies or drops records.
    Transformation(fn() -> Box<dyn Transformation>),
    /// A predicate, which selects the records that a transformation applies to.
    Predicate(fn() -> Box<dyn Predicate>),
}

impl PluginKind {
    /// Returns the type name used by `GET /connector-plugins`.
    pub fn as_str(&self) -> &'static str {
        match self {
            PluginKind::Source(..) => "source",
            PluginKind::Sink(..) => "sink",
            PluginKind::Converter(_) => "converter",
            PluginKind::HeaderConverter(_) => "header_converter",
            PluginKind::Transformation(_) => "transformation",
            PluginKind::Predicate(_) => "predicate",
        }
    }
}

/// The Kafka version that the built-in `org.apache.kafka.*` plugins are compatible with and report as their own
/// version.
const KAFKA_VERSION: &str = "4.3.0";

const fn default_version(class: &str) -> &'static str {
    match class.as_bytes().split_first_chunk::<17>() {
        Some((b"org.apache.kafka.", _)) => KAFKA_VERSION,
        // This crate has the same version as connect-node.
        _ => env!("CARGO_PKG_VERSION"),
    }
}

/// A plugin that is compiled into the worker binary. Its version defaults to the connect-node version, or to the
/// compatible Kafka version for an `org.apache.kafka.*` class. Use [`Plugin::version`] to override it.
///
/// Constructors must not block, because all connectors and tasks are constructed on one shared thread. Slow work,
/// such as connecting or spawning a process, belongs in `start`, or in `configure` for plugins without `start`.
#[derive(Clone, Copy)]
pub struct Plugin {
    /// The fully qualified Java-style class name used in configurations.
    pub class: &'static str,
    /// For connectors, the fully qualified class name of the task, as used in task configurations.
    pub task_class: Option<&'static str>,
    /// The plugin version.
    pub version: &'static str,
    /// The plugin kind and its constructors.
    pub kind: PluginKind,
}

impl Plugin {
    /// Describes a source connector. Pass the constructors as closures: `|| Box::new(MyConnector::default())`.
    pub const fn source(
        class: &'static str,
        connector: fn() -> Box<dyn SourceConnector>,
        task_class: &'static str,
        task: fn() -> Box<dyn SourceTask>,
    ) -> Self {
        Plugin { task_class: Some(task_class), ..Plugin::new(class, PluginKind::Source(connector, task)) }
    }

    /// Describes a sink connector.
    pub const fn sink(
        class: &'static str,
        connector: fn() -> Box<dyn SinkConnector>,
        task_class: &'static str,
        task: fn() -> Box<dyn SinkTask>,
    ) -> Self {
        Plugin { task_class: Some(task_class), ..Plugin::new(class, PluginKind::Sink(connector, task)) }
    }

    /// Describes a converter for keys, values and headers.
    pub const fn converter(class: &'static str, make: fn() -> Box<dyn Converter>) -> Self {
        Plugin::new(class, PluginKind::Converter(make))
    }

    /// Describes a converter for headers only. If a [`Converter`] has the same class name, this plugin takes precedence
    /// for headers.
    pub const fn header_converter(class: &'static str, make: fn() -> Box<dyn HeaderConverter>) -> Self {
        Plugin::new(class, PluginKind::HeaderConverter(make))
    }

    /// Describes a transformation.
    pub const fn transformation(class: &'static str, make: fn() -> Box<dyn Transformation>) -> Self {
        Plugin::new(class, PluginKind::Transformation(make))
    }

    /// Describes a predicate.
    pub const fn predicate(class: &'static str, make: fn() -> Box<dyn Predicate>) -> Self {
        Plugin::new(class, PluginKind::Predicate(make))
    }

    const fn new(class: &'static str, kind: PluginKind) -> Self {
        Plugin { class, task_class: None, version: default_version(class), kind }
    }

    /// Sets the plugin version. It appears in REST responses and statuses, and can be selected with
    /// `connector.plugin.version`.
    #[must_use]
    pub const fn version(self, version: &'static str) -> Self {
        Plugin { version, ..self }
    }

    /// Returns whether the plugin is a source or sink connector.
    pub fn is_connector(&self) -> bool {
        matches!(self.kind, PluginKind::Source(..) | PluginKind::Sink(..))
    }

    /// Returns the class name without its package.
    pub fn simple_name(&self) -> &'static str {
        self.class.rsplit('.').next().unwrap_or(self.class)
    }
}
