//! Finds the ports on which a Java worker would serve Prometheus metrics, so that existing scrape configurations keep
//! working. They belong to the JMX exporter agent or to Strimzi's metrics reporter.

use std::collections::BTreeMap;
use std::path::Path;

use connect_api::Props;

use super::listeners::{Listener, Scheme, parse_listener};
use crate::jvm_options::{self, JmxExporter};
use crate::list::elements;
use crate::text;

/// The variables with which Debezium's and Strimzi's images load the exporter, and the port that both use.
const EXPORTER_VARIABLES: [&str; 2] = ["ENABLE_JMX_EXPORTER", "KAFKA_CONNECT_JMX_EXPORTER_ENABLED"];
const EXPORTER_PORT: u16 = 9404;

const REPORTER_PACKAGE: &str = "io.strimzi.kafka.metrics.";
const REPORTER_PREFIX: &str = "prometheus.metrics.reporter.";
const REPORTER_DEFAULT_LISTENER: &str = "http://:8080";

const USE_REST: &str = "read the metrics at GET /metrics of the REST API";

/// An address that serves only `/metrics`, without TLS or authentication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetricsListener {
    /// The variable or setting that asks for this listener.
    pub source: String,
    /// The host and port.
    pub address: Listener,
}

/// The metrics listeners of a worker, and warnings about the parts of their configuration that have no effect.
#[derive(Default)]
pub(super) struct MetricsListeners {
    pub listeners: Vec<MetricsListener>,
    pub warnings: Vec<String>,
}

impl MetricsListeners {
    /// Finds the listeners. Removes Strimzi's reporter from `props`, because it is not a setting of the Kafka clients
    /// here.
    pub fn extract(props: &mut Props, variables: &BTreeMap<String, String>) -> Self {
        let mut found = MetricsListeners::default();
        let options = jvm_options::all(variables);
        let agents: Vec<_> =
            options.iter().filter_map(|option| Some((option.variable, parse_exporter(&option.text)?))).collect();
        for (variable, (address, exporter)) in &agents {
            found.add_exporter(variable, address.clone(), Some(exporter));
        }
        // The images' scripts turn these variables into an agent option, which has the details.
        for variable in EXPORTER_VARIABLES.into_iter().filter(|_| agents.is_empty()) {
            if variables.get(variable).is_some_and(|text| text.trim() == "true") {
                found.add_exporter(variable, Listener { host: None, port: EXPORTER_PORT }, None);
            }
        }
        for prefix in ["", "producer.", "consumer.", "admin."] {
            found.add_reporter(props, prefix);
        }
        found
    }

    fn add(&mut self, source: &str, address: Listener) {
        if !self.listeners.iter().any(|listener| listener.address == address) {
            self.listeners.push(MetricsListener { source: source.to_owned(), address });
        }
    }

    fn add_exporter(&mut self, variable: &str, address: Listener, exporter: Option<&JmxExporter>) {
        if let Some(exporter) = exporter.filter(|exporter| is_protected(&exporter.config)) {
            self.warnings.push(format!(
                "environment variable {variable}: the JMX exporter's port stays closed, because {} configures TLS or \
                 authentication for it, or is unreadable; {USE_REST}",
                exporter.config.display()
            ));
            return;
        }

        if !exporter.is_some_and(JmxExporter::is_installed) {
            let port = address.port;
            self.warnings.push(format!(
                "environment variable {variable}: the worker serves /metrics on port {port}, but the JMX exporter's \
                 rules have no effect, because its JAR or its file was not found; install both, and name them in \
                 KAFKA_OPTS=-javaagent:JAR={port}:FILE"
            ));
        }
        self.add(variable, address);
    }

    fn add_reporter(&mut self, props: &mut Props, prefix: &str) {
        let Some(reporters) = props.get_mut(&format!("{prefix}metric.reporters")) else { return };
        let (strimzi, others): (Vec<&str>, Vec<&str>) =
            elements(reporters).partition(|class| class.starts_with(REPORTER_PACKAGE));
        if strimzi.is_empty() {
            return;
        }
        if others.is_empty() {
            props.remove(&format!("{prefix}metric.reporters"));
        } else {
            *reporters = others.join(",");
        }
        let mut take = |name: &str| props.remove(&format!("{prefix}{REPORTER_PREFIX}{name}"));
        let (url, enable, allowlist) = (take("listener"), take("listener.enable"), take("allowlist"));
        if enable.is_some_and(|text| text.trim().eq_ignore_ascii_case("false")) {
            return;
        }
        let setting = format!("{REPORTER_PREFIX}listener");
        let mut warnings = Vec::new();
        match parse_listener(url.as_deref().map_or(REPORTER_DEFAULT_LISTENER, str::trim)) {
            Ok(listener) if listener.scheme == Scheme::Http => self.add(&setting, listener.address),
            Ok(_) => warnings.push(format!("{setting} has no effect: only http is supported; {USE_REST}")),
            Err(reason) => warnings.push(format!("{setting} has no effect: {reason}")),
        }
        if allowlist.is_some_and(|patterns| patterns.trim() != ".*") {
            warnings.push(format!("{REPORTER_PREFIX}allowlist has no effect: the worker serves all of its metrics"));
        }
        // Strimzi repeats the settings for each kind of client.
        warnings.retain(|warning| !self.warnings.contains(warning));
        self.warnings.extend(warnings);
    }
}

/// Parses an option that loads the JMX exporter with a port. Users often rename its JAR, so an agent with any name
/// counts if it has the exporter's arguments.
pub(crate) fn parse_exporter(option: &str) -> Option<(Listener, JmxExporter)> {
    let (jar, arguments) = option.strip_prefix("-javaagent:")?.split_once('=')?;
    let (address, file) = parse_exporter_arguments(arguments)?;
    let is_yaml = [".yml", ".yaml", ".json"].iter().any(|extension| file.ends_with(extension));

    (jar.contains("jmx_prometheus") || is_yaml).then(|| (address, JmxExporter { jar: jar.into(), config: file.into() }))
}

/// Parses `[HOST:]PORT:FILE`, where an IPv6 host is in brackets.
fn parse_exporter_arguments(arguments: &str) -> Option<(Listener, &str)> {
    let (host, rest) = match arguments.strip_prefix('[') {
        Some(bracketed) => bracketed.split_once("]:")?,
        None => match arguments.split_once(':')? {
            (port, _) if port.parse::<u16>().is_ok() => ("", arguments),
            host_and_rest => host_and_rest,
        },
    };
    let (port, file) = rest.split_once(':')?;
    Some((Listener { host: (!host.is_empty()).then(|| host.to_owned()), port: port.parse().ok()? }, file))
}

/// Returns whether the exporter's configuration restricts access to its port, or may do so because it is unreadable.
fn is_protected(path: &Path) -> bool {
    let Ok(content) = text::read(path) else { return path.try_exists().unwrap_or(true) };
    let content = String::from_utf8_lossy(&content);
    // Err on the side of a closed port: these words count anywhere after the server section starts.
    let lines = content.lines().filter(|line| !line.trim_start().starts_with('#'));
    let mut server_section = lines.skip_while(|line| !line.contains("httpServer"));
    server_section.any(|line| line.contains("authentication") || line.contains("ssl"))
}

#[cfg(test)]
mod tests {
    use crate::WorkerConfig;

    const REPORTER: &str = "io.strimzi.kafka.metrics.prometheus.ClientMetricsReporter";

    /// Returns the listeners as `host:port`, and the warnings.
    fn load(lines: &str, variables: &[(&str, &str)]) -> (Vec<String>, Vec<String>) {
        let file = tempfile::NamedTempFile::new().unwrap();
        let minimal = "bootstrap.servers=a:1\nkey.converter=x.Y\nvalue.converter=x.Y\n";
        std::fs::write(file.path(), format!("{minimal}{lines}")).unwrap();
        let variables = variables.iter().map(|&(name, text)| (name.to_owned(), text.to_owned())).collect();
        let config = WorkerConfig::load(Some(file.path()), &variables).unwrap();
        assert_eq!(config.unknown_keys, Vec::<String>::new());
        let addresses = config.metrics_listeners.into_iter().map(|listener| listener.address);
        let addresses = addresses.map(|address| format!("{}:{}", address.host.unwrap_or_default(), address.port));
        (addresses.collect(), config.warnings)
    }

    #[test]
    fn exporter_ports_are_found() {
        for (variable, text, expected, words) in [
            ("KAFKA_OPTS", "-javaagent:/l/jmx_prometheus_javaagent-1.0.jar=7071:/r", &[":7071"][..], "port 7071"),
            ("EXTRA_ARGS", "-javaagent:/renamed.jar=127.0.0.1:7071:r.yml", &["127.0.0.1:7071"], "rules have no"),
            ("KAFKA_JMX_OPTS", "-javaagent:jmx_prometheus.jar=[::1]:7071:r.yml", &["::1:7071"], "rules have no"),
            ("ENABLE_JMX_EXPORTER", "true", &[":9404"], "port 9404"),
            ("KAFKA_CONNECT_JMX_EXPORTER_ENABLED", "true", &[":9404"], "port 9404"),
            ("JAVA_TOOL_OPTIONS", "-javaagent:jmx_prometheus.jar=7071:r.yml", &[":7071"], "port 7071"),
        ] {
            let (listeners, warnings) = load("", &[(variable, text)]);
            assert_eq!(listeners, expected, "{text}");
            assert!(warnings.len() == 1 && warnings[0].contains(words), "{warnings:?}");
        }
        assert_eq!(load("", &[("ENABLE_JMX_EXPORTER", "false")]), (vec![], vec![]));
        assert_eq!(load("", &[("KAFKA_OPTS", "-javaagent:jolokia.jar=port=8778,host=*")]), (vec![], vec![]));
    }

    #[test]
    fn protected_exporter_port_stays_closed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let option = format!("-javaagent:jmx_prometheus.jar=9404:{}", file.path().display());
        for (content, is_open) in [
            ("ssl: false\nhttpServer:\n  threads: {}\n#  ssl: {}\n", true),
            ("httpServer:\n  authentication:\n    basic: {}\n", false),
            (r#"{"httpServer":{"ssl":{}}}"#, false),
        ] {
            std::fs::write(file.path(), content).unwrap();
            let (listeners, warnings) = load("", &[("KAFKA_OPTS", &option), ("ENABLE_JMX_EXPORTER", "true")]);
            assert_eq!((!listeners.is_empty(), warnings.len()), (is_open, 1), "{content}");
        }
    }

    #[test]
    fn exporter_port_stays_closed_if_its_file_is_unreadable() {
        // Not even root can read a directory as a file.
        let directory = tempfile::tempdir().unwrap();
        let option = format!("-javaagent:jmx_prometheus.jar=9404:{}", directory.path().display());
        let (listeners, warnings) = load("", &[("KAFKA_OPTS", &option)]);
        assert!(listeners.is_empty() && warnings[0].contains("unreadable"), "{listeners:?} {warnings:?}");
    }

    #[test]
    fn strimzi_reporter_gets_one_listener() {
        let reporter = |prefix: &str, settings: &[&str]| {
            let settings = settings.iter().map(|setting| format!("{prefix}prometheus.metrics.reporter.{setting}\n"));
            format!("{prefix}metric.reporters={REPORTER}\n{}", settings.collect::<String>())
        };
        assert_eq!(load(&reporter("", &[]), &[]), (vec![":8080".to_owned()], vec![]));
        assert_eq!(load(&reporter("", &["listener.enable=false"]), &[]), (vec![], vec![]));
        let settings = ["listener=http://:9404", "listener.enable=true", "allowlist=kafka_connect_.*"];
        let (listeners, warnings) = load(&["", "producer.", "admin."].map(|p| reporter(p, &settings)).concat(), &[]);
        assert!(listeners == [":9404"] && warnings.len() == 1 && warnings[0].contains("allowlist"), "{warnings:?}");
        let (listeners, warnings) = load(&reporter("", &["listener=https://:9404"]), &[]);
        assert!(listeners.is_empty() && warnings[0].contains("only http"), "{warnings:?}");
        let (listeners, warnings) = load(&format!("metric.reporters=x.Other,{REPORTER}"), &[]);
        assert!(listeners.len() == 1 && warnings[0].starts_with("metric.reporters has no effect"), "{warnings:?}");
    }
}
