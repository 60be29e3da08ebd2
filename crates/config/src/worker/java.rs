//! Parses the worker settings for Java plugins: Kafka Connect's `plugin.*` and connect-node's own `java.*`.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use connect_api::{ConfigDef, ConfigKey, ConnectError, Importance, ParsedConfig, Props, Result, Type, Validator};

use crate::list::without_empty;
use crate::loader;
use crate::providers::Providers;
use crate::runtime::{self, PLUGIN_RUNTIME, PluginRuntime};
use crate::teams::Teams;

/// The valid values of `java.process`.
const PROCESS_VALUES: [&str; 3] = ["connector", "plugin", "shared"];

/// How plugins are discovered in JARs (Java: `PluginDiscoveryMode`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum PluginDiscovery {
    /// Scans all classes.
    OnlyScan,
    /// Scans all classes and reads the manifests. A plugin without a manifest causes a warning.
    #[default]
    HybridWarn,
    /// Like `HybridWarn`, but a plugin without a manifest fails startup.
    HybridFail,
    /// Reads only the manifests, which is fast.
    ServiceLoad,
}

impl PluginDiscovery {
    const ALL: [PluginDiscovery; 4] = [
        PluginDiscovery::OnlyScan,
        PluginDiscovery::ServiceLoad,
        PluginDiscovery::HybridWarn,
        PluginDiscovery::HybridFail,
    ];

    /// Returns the value as written in a config.
    pub fn as_str(self) -> &'static str {
        match self {
            PluginDiscovery::OnlyScan => "only_scan",
            PluginDiscovery::HybridWarn => "hybrid_warn",
            PluginDiscovery::HybridFail => "hybrid_fail",
            PluginDiscovery::ServiceLoad => "service_load",
        }
    }

    /// Parses a `plugin.discovery` value, ignoring case.
    fn parse(text: &str) -> Option<Self> {
        PluginDiscovery::ALL.into_iter().find(|mode| mode.as_str().eq_ignore_ascii_case(text.trim()))
    }
}

/// Which connectors share a JVM.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum JavaProcess {
    /// Each connector runs with its tasks in its own JVM.
    Connector,
    /// Connectors with the same plugin and the same options share a JVM.
    Plugin,
    /// All connectors with the same options share a JVM. A connector that terminates it is moved to its own JVM.
    #[default]
    Shared,
}

impl JavaProcess {
    /// Parses a `java.process` value, ignoring case.
    pub fn parse(text: &str) -> Option<Self> {
        match text.trim().to_ascii_lowercase().as_str() {
            "connector" => Some(JavaProcess::Connector),
            "plugin" => Some(JavaProcess::Plugin),
            "shared" => Some(JavaProcess::Shared),
            _ => None,
        }
    }
}

/// The worker's settings for Java plugins.
#[derive(Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct JavaConfig {
    /// The non-empty elements of `plugin.path`, as written.
    pub plugin_path: Vec<PathBuf>,
    /// How plugins are discovered on the plugin path.
    pub discovery: PluginDiscovery,
    /// Which implementation runs if a class is available both built in and in a JAR.
    pub runtime: PluginRuntime,
    /// The JDK or JRE directory. Defaults to `JAVA_HOME`, or `java` on the `PATH`.
    pub home: Option<PathBuf>,
    /// The directory with Kafka's JARs. By default, the usual places are searched.
    pub libs: Option<PathBuf>,
    /// Options for every JVM, appended to the built-in ones.
    pub options: Vec<String>,
    /// Which connectors share a JVM.
    pub process: JavaProcess,
    /// The worker's teams. Each has JVMs of its own.
    pub teams: Teams,
    /// The directory that caches plugin scan results. Defaults to the user's cache directory.
    pub cache_dir: Option<PathBuf>,
}

impl JavaConfig {
    /// Loads only the Java settings from a worker config file and the environment, like `WorkerConfig::load`. Also
    /// returns warnings about likely mistakes.
    pub fn load(path: Option<&Path>, variables: &BTreeMap<String, String>) -> Result<(Self, Vec<String>)> {
        loader::load(path, variables, |props, _| {
            JavaConfig::from_worker_props(&props, &|java_props| {
                Ok(Providers::new(&props, variables)?.resolve_at_startup(java_props)?.into_settings())
            })
        })
    }

    /// Parses the Java settings among a worker's unresolved settings.
    pub(crate) fn from_worker_props(worker: &Props, resolve: &dyn Fn(&Props) -> Result<Props>) -> Result<Self> {
        let (definition, mut java_props) = (define(ConfigDef::new()), worker.clone());
        java_props.retain(|name, _| definition.key(name).is_some());
        // Use the config providers only if a value references one, so that a misconfigured provider does not fail
        // unrelated commands.
        if java_props.values().any(|value| value.contains("${")) {
            java_props = resolve(&java_props)?;
        }
        parse(&definition.parse(&java_props)?)
    }
}

/// Omits the options, which may contain secrets.
impl fmt::Debug for JavaConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JavaConfig")
            .field("plugin_path", &self.plugin_path)
            .field("home", &self.home)
            .field("libs", &self.libs)
            .finish_non_exhaustive()
    }
}

/// Splits `java.options` at whitespace, with shell quoting. The caller prefixes an error message with the setting name.
pub fn split_options(text: &str) -> std::result::Result<Vec<String>, &'static str> {
    shlex::split(text).ok_or("a quote is not closed, or the value ends with a backslash")
}

pub(super) fn define(definition: ConfigDef) -> ConfigDef {
    let key = |name: &str, setting_type, documentation: &str| {
        ConfigKey::new(name, setting_type, Importance::Low, documentation)
    };
    definition
        .define(key("plugin.path", Type::List, "A comma-separated list of plugin directories and JARs.").optional())
        .define(
            key("plugin.discovery", Type::String, "How plugins are discovered in JARs.")
                .default_value(PluginDiscovery::default().as_str())
                .validator(Validator::one_of_ignoring_case(&PluginDiscovery::ALL.map(PluginDiscovery::as_str))),
        )
        .define(runtime::worker_key())
        .define(
            key(
                "java.home",
                Type::String,
                "The directory of the JDK or JRE (version 17 or later) that runs Java plugins. Defaults to \
                 `JAVA_HOME`, or `java` on the `PATH`.",
            )
            .optional(),
        )
        .define(
            key(
                "java.libs",
                Type::String,
                "The directory with Kafka's JARs, such as /opt/kafka/libs. By default, the worker looks in the \
                 [usual places](environment.md#kafkas-jars).",
            )
            .optional(),
        )
        .define(
            key(
                "java.options",
                Type::String,
                "Options for every plugin JVM, such as -Xmx1g, with shell quoting. A connector's own options take \
                 precedence.",
            )
            .optional(),
        )
        .define(
            key(
                "java.process",
                Type::String,
                "`connector` runs each connector in its own JVM. `plugin` shares one JVM between all connectors of \
                 a plugin. `shared` runs all connectors in one JVM, and moves a connector that crashes it, hangs or \
                 exhausts its heap to its own JVM. Different teams never share a JVM. Connectors can override this \
                 setting.",
            )
            .default_value("shared")
            .validator(Validator::one_of_ignoring_case(&PROCESS_VALUES)),
        )
        .define(
            key(
                "java.cache.dir",
                Type::String,
                "The directory that caches the list of plugins found in JARs. Defaults to `connect-node` in \
                 `$XDG_CACHE_HOME` or `~/.cache`.",
            )
            .optional(),
        )
}

pub(super) fn parse(config: &ParsedConfig) -> Result<JavaConfig> {
    let text = |name: &str| config.opt_string(name).map(str::trim).filter(|text| !text.is_empty());
    let options = split_options(text("java.options").unwrap_or_default());
    let path = config.opt_list("plugin.path").unwrap_or_default();
    Ok(JavaConfig {
        plugin_path: without_empty(path).into_iter().map(PathBuf::from).collect(),
        discovery: PluginDiscovery::parse(config.string("plugin.discovery")).unwrap_or_default(),
        runtime: PluginRuntime::parse(config.string(PLUGIN_RUNTIME)).unwrap_or_default(),
        home: text("java.home").map(PathBuf::from),
        libs: text("java.libs").map(PathBuf::from),
        // The value may contain a secret, so errors must not quote it.
        options: options.map_err(|reason| ConnectError::config(format!("java.options: {reason}")))?,
        process: JavaProcess::parse(config.string("java.process")).unwrap_or_default(),
        teams: Teams::default(),
        cache_dir: text("java.cache.dir").map(PathBuf::from),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::properties;
    use crate::worker::WorkerConfig;

    fn read(lines: &str) -> Result<JavaConfig> {
        let text = format!("bootstrap.servers=a:1\nkey.converter=x.Y\nvalue.converter=x.Y\n{lines}");
        WorkerConfig::from_props(properties::from_text(&text).expect("properties")).map(|config| config.java)
    }

    #[test]
    fn all_settings_are_optional() {
        assert_eq!(read("").unwrap(), JavaConfig::default());
        let empty = "plugin.path= , ,\njava.home=\njava.libs= \njava.options=\njava.cache.dir=\n";
        assert_eq!(read(empty).unwrap(), JavaConfig::default());
    }

    #[test]
    fn each_setting_is_read() {
        let config = read(
            "plugin.path=/opt/plugins ,, libs/connect-file-4.3.0.jar,/opt/with blank\nplugin.discovery=SERVICE_LOAD\n\
             java.home=/usr/lib/jvm/17\njava.libs=/opt/kafka/libs\njava.process=Plugin\njava.cache.dir=/var/cache/c\n\
             java.options=-Xmx1g  \"-Da=b c\" '-Dpassword=hunter2'\n",
        );
        let expected = JavaConfig {
            runtime: PluginRuntime::Auto,
            plugin_path: ["/opt/plugins", "libs/connect-file-4.3.0.jar", "/opt/with blank"].map(PathBuf::from).into(),
            discovery: PluginDiscovery::ServiceLoad,
            home: Some("/usr/lib/jvm/17".into()),
            libs: Some("/opt/kafka/libs".into()),
            options: ["-Xmx1g", "-Da=b c", "-Dpassword=hunter2"].map(str::to_owned).into(),
            process: JavaProcess::Plugin,
            teams: Teams::default(),
            cache_dir: Some("/var/cache/c".into()),
        };
        let config = config.unwrap();
        assert_eq!(config, expected);
        assert!(!format!("{config:?}").contains("hunter2"));
    }

    #[test]
    fn java_settings_load_without_other_settings() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("worker.properties");
        std::fs::write(&path, "plugin.path=/of/file\njava.libs=/libs\noffset.flush.interval.ms=soon\n").unwrap();
        let variables = BTreeMap::from([("CONNECT_PLUGIN_PATH".to_owned(), "/of/environment".to_owned())]);
        let (config, _) = JavaConfig::load(Some(&path), &variables).unwrap();
        assert_eq!((&config.plugin_path[..], config.libs), (&["/of/environment".into()][..], Some("/libs".into())));
        assert_eq!(JavaConfig::load(None, &BTreeMap::new()).unwrap().0, JavaConfig::default());
    }

    #[test]
    fn invalid_value_error_names_setting() {
        for (name, value) in [("java.process", "worker"), ("java.options", "-Xmx1g \"-Dpassword=hunter2")] {
            let error = read(&format!("{name}={value}\n")).expect_err(value);
            assert!(error.message().contains(name) && !error.message().contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn unknown_discovery_mode_is_rejected() {
        let mode = |value| read(&format!("plugin.discovery={value}\n")).ok().map(|java| java.discovery);

        assert_eq!(mode("Only_Scan "), Some(PluginDiscovery::OnlyScan));
        assert_eq!([mode(""), mode("scan")], [None, None]);
    }
}
