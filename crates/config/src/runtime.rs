//! Defines the `plugin.runtime` setting. Some plugin classes are both built into the worker and provided by a JAR. The
//! setting decides whether the built-in class runs, or the JAR's class in a JVM. The connector setting overrides the
//! worker setting.

use connect_api::{ConfigDef, ConfigKey, Importance, Props, Result, Type, Validator, Width};

/// The name of the setting.
pub const PLUGIN_RUNTIME: &str = "plugin.runtime";

const VALUES: [&str; 3] = ["auto", "native", "java"];

/// A value of `plugin.runtime`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum PluginRuntime {
    /// Uses the built-in class, unless it rejects the config and a JAR also provides the class.
    #[default]
    Auto,
    /// Uses the built-in class, even if it rejects the config.
    Native,
    /// Uses the class from the JAR.
    Java,
}

impl PluginRuntime {
    /// Parses a value, ignoring case.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let runtimes = [PluginRuntime::Auto, PluginRuntime::Native, PluginRuntime::Java];
        VALUES
            .iter()
            .zip(runtimes)
            .find_map(|(value, runtime)| value.eq_ignore_ascii_case(text.trim()).then_some(runtime))
    }

    /// Returns the value set in a connector config, if any.
    pub fn from_connector_props(props: &Props) -> Result<Option<Self>> {
        if !props.contains_key(PLUGIN_RUNTIME) {
            return Ok(None);
        }
        Ok(connector_definition().parse(props)?.opt_string(PLUGIN_RUNTIME).and_then(PluginRuntime::parse))
    }
}

/// Returns the definition of the worker setting.
pub(crate) fn worker_key() -> ConfigKey {
    let documentation = "Selects the implementation of a class that is available both built in and in a JAR. \
                         `native` uses the built-in class, and `java` uses the JAR. `auto` uses the built-in class, \
                         unless that class rejects the configuration or the connector sets `java.options` or \
                         `java.process`. For MirrorMaker and the object store sinks, `auto` uses the JAR. Connectors \
                         can override this setting.";
    ConfigKey::new(PLUGIN_RUNTIME, Type::String, Importance::Low, documentation)
        .default_value("auto")
        .validator(Validator::one_of_ignoring_case(&VALUES))
}

/// Returns the definition of the connector setting. Kafka Connect does not have it, so it appears in a validation
/// response only if set.
pub fn connector_definition() -> ConfigDef {
    let documentation = "Whether the connector, its converters and its transformations use the built-in classes or \
                         run from JARs. Defaults to the worker's setting.";
    ConfigDef::new().define(
        ConfigKey::new(PLUGIN_RUNTIME, Type::String, Importance::Low, documentation)
            .optional()
            .validator(Validator::text("auto, native or java", |text| PluginRuntime::parse(text).is_some()))
            .group("Java", 3, Width::Short, "Runtime"),
    )
}
