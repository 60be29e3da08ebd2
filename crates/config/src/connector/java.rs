//! Defines the `java.*` connector settings, which configure the JVM of a Java connector and override the worker
//! settings of the same names.
//!
//! Kafka Connect has no such settings, so validation lists them only for connectors that have a Java plugin.

use connect_api::{ConfigDef, ConfigKey, Importance, ParsedValue, Props, Type, Validator, Width};

use super::ValidationResults;
use super::java_options::connector_options;
use crate::worker::java::JavaProcess;

const GROUP: &str = "Java";
const OPTIONS: &str = "java.options";
const PROCESS: &str = "java.process";

/// The names of the `java.*` connector settings.
pub const NAMES: [&str; 2] = [OPTIONS, PROCESS];

/// Returns the definitions of the `java.*` connector settings.
pub fn definition() -> ConfigDef {
    let key = |name, documentation| ConfigKey::new(name, Type::String, Importance::Low, documentation).optional();
    // The value may contain a secret, so errors must not quote it.
    let options_validator = Validator::new("JVM options with shell quoting", |_, value| match value {
        Some(ParsedValue::String(text)) => connector_options(text).map(drop),
        _ => Ok(()),
    });
    ConfigDef::new()
        .define(
            key(OPTIONS, "JVM options for this connector, such as -Xmx1g. Defaults to the worker's options.")
                .validator(options_validator)
                .group(GROUP, 1, Width::Long, "JVM options"),
        )
        .define(
            key(
                PROCESS,
                "Whether the connector runs in its own JVM, or shares one with the connectors of its plugin or with \
                 all connectors.",
            )
            .validator(Validator::text("connector, plugin or shared", |text| JavaProcess::parse(text).is_some()))
            .group(GROUP, 2, Width::Short, "Process"),
        )
}

/// Returns whether the config has any `java.*` setting. Such a setting selects the Java plugin when a built-in plugin
/// has the same class name.
pub fn prefers_java_plugin(props: &Props) -> bool {
    props.keys().any(|name| name.starts_with("java."))
}

/// Validates the `java.*` settings. If the connector class has no Java plugin, each of these settings that is present
/// is an error.
pub(super) fn check(results: &mut ValidationResults, props: &Props, has_jar: bool) {
    let definition = definition();
    let mut values = definition.validate(props);
    if !has_jar {
        values.retain(|value| props.contains_key(&value.name));
        let class = props.get("connector.class").map_or("", |class| class.trim());
        for value in &mut values {
            value.errors.push(format!(
                "{}: {class} has no Java plugin on this worker; remove the setting, or add the plugin's JAR to \
                 plugin.path",
                value.name
            ));
        }
    }
    if !values.is_empty() {
        results.add(&definition, values);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the names of the listed settings and the names of those with errors.
    fn listed_and_invalid_names(settings: &[(&str, &str)], has_jar: bool) -> (Vec<String>, Vec<String>) {
        let mut results = ValidationResults::default();
        let props = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        check(&mut results, &props, has_jar);
        let infos = results.into_infos(String::new());
        let names = |only_invalid: bool| {
            let shown = infos.configs.iter().filter(|info| !only_invalid || !info.value.errors.is_empty());
            shown.map(|info| info.value.name.clone()).collect()
        };
        assert!(infos.errors().all(|error| !error.contains("hunter2")), "{infos:?}");
        (names(false), names(true))
    }

    #[test]
    fn settings_are_listed_only_for_java_plugins() {
        let none = || Vec::<String>::new();
        let (with_jar, without_jar) = (true, false);
        assert_eq!(listed_and_invalid_names(&[("name", "a")], without_jar), (none(), none()));
        assert_eq!(
            listed_and_invalid_names(&[("name", "a")], with_jar),
            (vec![OPTIONS.to_owned(), PROCESS.to_owned()], none())
        );
        assert_eq!(
            listed_and_invalid_names(&[(PROCESS, "plugin")], without_jar),
            (vec![PROCESS.to_owned()], vec![PROCESS.to_owned()])
        );
    }

    #[test]
    fn invalid_values_are_errors() {
        for (name, value, is_invalid) in [
            (OPTIONS, "-Xmx1g '-Da=b c'", false),
            (OPTIONS, "", false),
            (OPTIONS, "-Xmx1g '-Da=hunter2", true),
            (OPTIONS, "-Xmx1g -XX:OnError=hunter2", true),
            (PROCESS, "Plugin", false),
            (PROCESS, "shared", false),
            (PROCESS, "worker", true),
        ] {
            let has_jar = true;
            let (_, errors) = listed_and_invalid_names(&[(name, value)], has_jar);
            assert_eq!(errors.len(), usize::from(is_invalid), "{name}={value}: {errors:?}");
        }
    }
}
