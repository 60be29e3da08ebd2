//! Selects the options of a Java worker that also apply to plugin JVMs, and warns about all others.
//!
//! A Java worker is one JVM, but here there may be many. Options that open a port or write to a fixed file are
//! therefore only for the main JVM, and those that reserve memory up front are not passed on.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::{JvmOption, Monitoring, printable_name};
use crate::log_levels::LOG4J_FILE_PROPERTIES;

/// Options that are followed by the maximum heap size.
const MAX_HEAP_SIZE_OPTIONS: [&str; 2] = ["-Xmx", "-XX:MaxHeapSize="];

/// Options from which the JVM derives its maximum heap size.
const MAX_HEAP_SHARE_OPTIONS: [&str; 3] = ["-XX:MaxRAMPercentage=", "-XX:MinRAMPercentage=", "-XX:MaxRAM="];

/// Prefixes of the other options that are passed on. None of them can contain a secret, so they may appear in the
/// process list.
const PASSED_OPTIONS: [&str; 9] = [
    "--add-exports=",
    "--add-modules=",
    "--add-opens=",
    "--add-reads=",
    "--enable-native-access=",
    "--enable-preview",
    "-Xss",
    "-XX:MaxDirectMemorySize=",
    "-XX:MaxMetaspaceSize=",
];

/// Prefixes of options that ask for what happens anyway, or that belong to Kafka's start script.
const REDUNDANT_OPTIONS: [&str; 5] =
    ["-server", "-XX:+ExitOnOutOfMemoryError", "-XX:+UseContainerSupport", "-name=", "-loggc"];

/// Variables that a start script turns into a JVM option, each with a part of that option.
const TOOL_VARIABLES: [(&str, &str); 4] = [
    ("STRIMZI_JMX_ENABLED", "jmxremote.port"),
    ("ENABLE_JOLOKIA", "jolokia"),
    ("ENABLE_JFR", "StartFlightRecording"),
    ("KAFKA_DEBUG", "jdwp"),
];

/// Variables that make a Java worker trace its records.
const TRACING_VARIABLES: [&str; 2] = ["ENABLE_OTEL", "STRIMZI_TRACING"];

/// Properties that affect every connection of a Java worker, but here only apply to Java plugins.
const NETWORK_PROPERTIES: [&str; 5] =
    ["javax.net.ssl.trustStore", "javax.net.ssl.keyStore", "http.proxyHost", "https.proxyHost", "socksProxyHost"];

/// What plugin JVMs inherit from the variables of Kafka's start script. It does not implement `Debug`, because system
/// properties may be secret.
#[derive(Clone, Default)]
pub struct InheritedOptions {
    /// The options that set the maximum heap size. They replace the default, and yield to any other heap option.
    pub max_heap: Vec<String>,
    /// The maximum heap size in bytes, if it is given as a size.
    pub max_heap_bytes: Option<u64>,
    /// System properties, module options and memory limits other than the heap.
    pub options: Vec<String>,
    /// The JMX exporter, and the options that only the main JVM gets.
    pub monitoring: Monitoring,
    /// The JARs and directories in `CLASSPATH` that exist, with wildcards expanded.
    pub class_path: Vec<PathBuf>,
    /// Warnings about what is not inherited. They never contain the value of an option.
    pub warnings: Vec<String>,
}

impl InheritedOptions {
    /// Reads the options and the class path from the environment.
    pub fn read(variables: &BTreeMap<String, String>) -> Self {
        let mut inherited = InheritedOptions::default();
        let mut options = super::all(variables);
        inherited.warnings.extend(tool_warnings(variables, &options));
        inherited.monitoring = Monitoring::extract(&mut options, variables, &mut inherited.warnings);

        let mut ignored: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for option in options {
            if !option.is_read_by_java() && !inherited.add(&option) {
                ignored.entry(option.variable).or_default().push(printable_name(&option.text));
            }
        }
        inherited.warnings.extend(ignored.into_iter().map(|(variable, names)| {
            format!(
                "environment variable {variable}: ignoring {}, because the worker is not a JVM and each plugin may \
                 have its own; to apply an option to every plugin JVM, add it to java.options",
                names.join(", ")
            )
        }));

        for entry in variables.get("CLASSPATH").map_or("", String::as_str).split(':') {
            inherited.add_class_path_entry(entry.trim());
        }
        inherited
    }

    /// Returns whether the option is dealt with, here or elsewhere in the worker.
    fn add(&mut self, option: &JvmOption) -> bool {
        let text = &option.text;
        let has_prefix = |prefixes: &[&str]| prefixes.iter().any(|prefix| text.starts_with(prefix));
        if let Some((name, _)) = option.property() {
            self.add_property(option, name);
        } else if let Some(size) = MAX_HEAP_SIZE_OPTIONS.iter().find_map(|prefix| text.strip_prefix(prefix)) {
            let Some(bytes) = parse_size(size) else {
                let variable = option.variable;
                self.warnings.push(format!("environment variable {variable}: ignoring {text}; use a size like -Xmx2g"));
                return true;
            };
            self.max_heap_bytes = Some(bytes);
            self.max_heap.push(text.clone());
        } else if has_prefix(&MAX_HEAP_SHARE_OPTIONS) {
            self.max_heap.push(text.clone());
        } else if has_prefix(&PASSED_OPTIONS) {
            self.options.push(text.clone());
        } else {
            return has_prefix(&REDUNDANT_OPTIONS);
        }
        true
    }

    fn add_property(&mut self, option: &JvmOption, name: &str) {
        let variable = option.variable;
        if NETWORK_PROPERTIES.contains(&name) {
            self.warnings.push(format!(
                "environment variable {variable}: -D{name} applies to Java plugins, but not to built-in connectors and \
                 converters, or to the worker's Kafka clients; configure those in their own settings"
            ));
        }
        // Plugin JVMs log through the worker, which reads the Log4j file itself.
        if !LOG4J_FILE_PROPERTIES.contains(&name) {
            self.options.push(option.text.clone());
        }
    }

    fn add_class_path_entry(&mut self, entry: &str) {
        if entry.is_empty() {
            return;
        }
        let wildcard_dir = entry.strip_suffix('*').filter(|dir| dir.is_empty() || dir.ends_with('/'));
        let paths = match wildcard_dir {
            Some(dir) => jars_in(&Path::new(".").join(dir)),
            None => fs::File::open(entry).map(|_| vec![PathBuf::from(entry)]),
        };
        match paths.and_then(|paths| paths.iter().map(std::path::absolute).collect::<Result<Vec<_>, _>>()) {
            Ok(paths) => self.class_path.extend(paths),
            Err(error) => self.warnings.push(format!("environment variable CLASSPATH: ignoring {entry}: {error}")),
        }
    }
}

/// Lists the JARs that the wildcard `dir/*` matches, in a fixed order.
fn jars_in(dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut jars = fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
    jars.retain(|jar| jar.is_file() && jar.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("jar")));
    jars.sort_unstable();
    Ok(jars)
}

/// Parses a JVM memory size such as `512m`.
fn parse_size(text: &str) -> Option<u64> {
    let (digits, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let power = ["", "k", "m", "g", "t"].iter().position(|known| unit.eq_ignore_ascii_case(known))?;
    digits.parse::<u64>().ok()?.checked_mul(1 << (10 * power))
}

fn tool_warnings(variables: &BTreeMap<String, String>, options: &[JvmOption]) -> Vec<String> {
    let is_on = |variable: &str| {
        variables
            .get(variable)
            .is_some_and(|text| !text.trim().is_empty() && !text.trim().eq_ignore_ascii_case("false"))
    };
    let is_missing = |part: &str| options.iter().all(|option| !option.text.contains(part));

    let tools = TOOL_VARIABLES.into_iter().filter(|(_, part)| is_missing(part));
    let tools = tools.map(|(variable, _)| (variable, "add the JVM option that it stands for to KAFKA_OPTS"));
    let tracing = TRACING_VARIABLES.map(|variable| (variable, "the worker does not export traces"));

    tools
        .chain(tracing)
        .filter(|(variable, _)| is_on(variable))
        .map(|(variable, note)| format!("environment variable {variable} has no effect: {note}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pairs: &[(&str, &str)]) -> InheritedOptions {
        InheritedOptions::read(&pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    #[test]
    fn limits_properties_and_module_options_are_inherited() {
        let inherited = read(&[
            ("KAFKA_HEAP_OPTS", "-XX:MaxRAMPercentage=75.0 -Xmx2G"),
            ("KAFKA_JMX_OPTS", "-Dcom.sun.management.jmxremote -Dcom.sun.management.jmxremote.ssl=false"),
            ("KAFKA_LOG4J_OPTS", "-Dlog4j2.configurationFile=/a.properties"),
            ("KAFKA_OPTS", "-server -Da=1 --add-opens a/b=ALL-UNNAMED -Xss2m"),
            ("EXTRA_ARGS", "-name connect -javaagent:/jmx_prometheus_javaagent.jar=1:a.yml"),
            ("JAVA_TOOL_OPTIONS", "-Db=2 -Xms1g"),
            ("ENABLE_JOLOKIA", "false"),
        ]);
        assert_eq!(inherited.max_heap, ["-XX:MaxRAMPercentage=75.0", "-Xmx2G"]);
        assert_eq!(inherited.max_heap_bytes, Some(2 << 30));
        assert_eq!(inherited.options, ["-Da=1", "--add-opens=a/b=ALL-UNNAMED", "-Xss2m"]);
        assert_eq!(inherited.warnings, Vec::<String>::new());
    }

    #[test]
    fn everything_else_causes_a_warning_without_values() {
        for (variable, text, words) in [
            ("HEAP_OPTS", "-Xms8g -XX:+AlwaysPreTouch", "ignoring -Xms8g, -XX:+AlwaysPreTouch,"),
            ("KAFKA_HEAP_OPTS", "-Xmx2GB", "use a size like"),
            ("KAFKA_OPTS", "-agentlib:jdwp=hunter2 -hunter2 hunter2", "-agentlib:jdwp, an unknown argument"),
            ("KAFKA_JVM_PERFORMANCE_OPTS", "-XX:OnError=hunter2", "ignoring -XX:OnError,"),
            ("KAFKA_JMX_PORT", "tcp://hunter2:1", "not a port number"),
            ("JMXPORT", "1", "set JMXHOST"),
            ("ENABLE_JFR", "true", "KAFKA_OPTS"),
            ("STRIMZI_TRACING", "opentelemetry", "traces"),
            ("CLASSPATH", "/no/such.jar", "ignoring /no/such.jar"),
        ] {
            let InheritedOptions { max_heap, options, class_path, warnings, .. } = read(&[(variable, text)]);
            assert!(max_heap.is_empty() && options.is_empty() && class_path.is_empty(), "{text}");
            let [warning] = &warnings[..] else { panic!("{text}: {warnings:?}") };
            assert!(warning.contains(variable) && warning.contains(words) && !warning.contains("hunter2"), "{warning}");
        }
    }

    #[test]
    fn class_path_wildcards_match_only_jars() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["b.jar", "a.JAR", "notes.txt"] {
            fs::write(dir.path().join(name), "").unwrap();
        }
        let root = dir.path().display();
        let inherited = read(&[("CLASSPATH", &format!(":{root}/*:{root}"))]);
        assert_eq!(inherited.class_path, [dir.path().join("a.JAR"), dir.path().join("b.jar"), dir.path().to_owned()]);
        assert_eq!(inherited.warnings, Vec::<String>::new());
    }
}
