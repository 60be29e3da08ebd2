//! Finds the options with which a Java worker is monitored: its JMX exporter, agents, JMX port and dump files.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use super::{JvmOption, printable_name};
use crate::worker::metrics_listeners::parse_exporter;

/// The prefix of the properties that configure the JVM's JMX server.
const JMX_PREFIX: &str = "-Dcom.sun.management.";

/// Prefixes of the properties that open a JMX port.
const JMX_PORT_OPTIONS: [&str; 3] = [
    "-Dcom.sun.management.jmxremote.port=",
    "-Dcom.sun.management.jmxremote.local.port=",
    "-Dcom.sun.management.config.file=",
];

/// Prefixes of the properties with which the user decides who may use the JMX port.
const JMX_ACCESS_OPTIONS: [&str; 3] = [
    "-Dcom.sun.management.jmxremote.authenticate=",
    "-Dcom.sun.management.jmxremote.host=",
    "-Dcom.sun.management.jmxremote.ssl.need.client.auth=true",
];

const LOOPBACK: &str = "127.0.0.1";

/// The warning about a JMX port that anyone can use.
pub const OPEN_JMX_PORT: &str = "the JMX port of Java plugins accepts remote clients without a login, so anyone who \
    reaches it can run code as the worker; remove the port, such as JMX_PORT, from the environment, or add \
    authentication or -Dcom.sun.management.jmxremote.host=127.0.0.1 to KAFKA_JMX_OPTS";

const DEBUGGER_OPTIONS: [&str; 2] = ["-agentlib:jdwp", "-Xrunjdwp"];

/// Prefixes of the options that load an agent or write diagnostic data.
const TOOL_OPTIONS: [&str; 11] = [
    "-javaagent:",
    "-agentlib:",
    "-agentpath:",
    "-XX:+HeapDump",
    "-XX:-HeapDump",
    "-XX:HeapDump",
    "-XX:ErrorFile=",
    "-XX:StartFlightRecording",
    "-XX:FlightRecorderOptions",
    "-XX:NativeMemoryTracking=",
    "-Xloggc:",
];

/// The files of Prometheus' JMX exporter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JmxExporter {
    /// The agent's JAR.
    pub jar: PathBuf,
    /// The file with the rules.
    pub config: PathBuf,
}

/// An agent, the JMX port or a diagnostic option. It does not implement `Debug`, because options may be secret.
#[derive(Clone)]
pub struct JvmTool {
    /// A name that is safe to log.
    pub name: String,
    /// The options, which must be passed or omitted together.
    pub options: Vec<String>,
}

/// How plugin JVMs are monitored.
#[derive(Clone, Default)]
pub struct Monitoring {
    /// The exporter whose rules apply in every JVM. The worker serves its port.
    pub exporter: Option<JmxExporter>,
    /// What only the main JVM gets, because a port or a file can have only one owner.
    pub tools: Vec<JvmTool>,
    /// New values for variables such as `JAVA_TOOL_OPTIONS`, without the options that open a port.
    pub java_variables: BTreeMap<String, String>,
}

impl Monitoring {
    /// Removes the monitoring options from `options`, and returns them.
    pub(super) fn extract(
        options: &mut Vec<JvmOption>,
        variables: &BTreeMap<String, String>,
        warnings: &mut Vec<String>,
    ) -> Self {
        let mut monitoring = Monitoring::default();
        let mut jmx = jmx_options_from_variables(variables, options, warnings);
        let has_jmx_port = !jmx.is_empty() || options.iter().any(|option| has_prefix(&option.text, &JMX_PORT_OPTIONS));
        let needs_port = |text: &str| is_agent_with_port(text) || (has_jmx_port && text.starts_with(JMX_PREFIX));
        let is_extracted = |option: &mut JvmOption| match option.is_read_by_java() {
            true => needs_port(&option.text),
            false => is_tool(&option.text) || option.text.starts_with(JMX_PREFIX),
        };

        for option in options.extract_if(.., is_extracted) {
            if let Some(value) = variables.get(option.variable).filter(|_| option.is_read_by_java()) {
                monitoring.java_variables.insert(option.variable.to_owned(), remove_options(value, needs_port));
            }

            if let Some((_, exporter)) = parse_exporter(&option.text) {
                monitoring.exporter = monitoring.exporter.or(exporter.is_installed().then_some(exporter));
            } else if option.text.starts_with(JMX_PREFIX) {
                jmx.push(option.text);
            } else if monitoring.tools.iter().all(|tool| !tool.options.contains(&option.text)) {
                monitoring.tools.push(JvmTool { name: printable_name(&option.text), options: vec![option.text] });
            }
        }

        if is_open_to_anyone(&jmx) {
            warnings.push(OPEN_JMX_PORT.to_owned());
        }
        if has_jmx_port {
            monitoring.tools.push(JvmTool { name: "the JMX port".to_owned(), options: jmx });
        }
        monitoring
    }
}

impl JmxExporter {
    pub(crate) fn is_installed(&self) -> bool {
        self.jar.is_file() && self.config.is_file()
    }
}

fn has_prefix(option: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| option.starts_with(prefix))
}

/// Returns whether JMX options open a port to remote clients that have neither a password nor a certificate.
fn is_open_to_anyone(options: &[String]) -> bool {
    // The last value of a property applies.
    let property = |name: &str| {
        let prefix = format!("{JMX_PREFIX}jmxremote.{name}=");
        options.iter().rev().find_map(|option| option.strip_prefix(&prefix))
    };
    let flag = |name: &str, default: bool| property(name).map_or(default, |value| value.eq_ignore_ascii_case("true"));
    let is_loopback = |host: &str| host == "localhost" || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback());

    let has_login = flag("authenticate", true) || (flag("ssl", true) && flag("ssl.need.client.auth", false));

    property("port").is_some() && !has_login && !property("host").is_some_and(is_loopback)
}

fn is_tool(option: &str) -> bool {
    if has_prefix(option, &DEBUGGER_OPTIONS) {
        // By default, the JVM does not start until a debugger attaches.
        return option.contains("suspend=n");
    }

    has_prefix(option, &TOOL_OPTIONS) || (option.starts_with("-Xlog:") && option.contains(":file="))
}

fn is_agent_with_port(option: &str) -> bool {
    let is_jolokia = option.starts_with("-javaagent:") && printable_name(option).contains("jolokia");

    is_jolokia || has_prefix(option, &DEBUGGER_OPTIONS) || parse_exporter(option).is_some()
}

/// Removes options from a variable that Java reads itself. The others keep their quotes, which may be anywhere.
fn remove_options(value: &str, is_removed: impl Fn(&str) -> bool) -> String {
    let mut open_quote = None;
    let is_separator = |c: char| {
        match open_quote {
            None if matches!(c, '"' | '\'') => open_quote = Some(c),
            Some(quote) if quote == c => open_quote = None,
            _ => {}
        }
        open_quote.is_none() && c.is_whitespace()
    };

    let is_kept = |word: &&str| !word.is_empty() && !is_removed(&word.replace(['"', '\''], ""));
    value.split(is_separator).filter(is_kept).collect::<Vec<_>>().join(" ")
}

/// Returns the options that the start scripts of Kafka, Confluent and Debezium derive from their JMX variables.
/// Unlike those scripts, it exposes an unauthenticated port only on request, because older versions opened none.
fn jmx_options_from_variables(
    variables: &BTreeMap<String, String>,
    configured: &[JvmOption],
    warnings: &mut Vec<String>,
) -> Vec<String> {
    let get = |name: &str| variables.get(name).map(|value| value.trim()).filter(|value| !value.is_empty());
    let found = ["JMX_PORT", "KAFKA_JMX_PORT", "JMXPORT"].into_iter().find_map(|name| Some((name, get(name)?)));
    let Some((variable, port)) = found else { return Vec::new() };

    if port.parse::<u16>().is_err() {
        warnings.push(format!("environment variable {variable} has no effect: it is not a port number"));
        return Vec::new();
    }
    if variable == "JMXPORT" && get("JMXHOST").is_none() {
        warnings.push("environment variable JMXPORT has no effect: set JMXHOST too".to_owned());
        return Vec::new();
    }

    let property = |name: &str, value: &str| format!("{JMX_PREFIX}jmxremote.{name}={value}");
    let mut options = vec![property("port", port), property("rmi.port", port)];
    if get("KAFKA_JMX_OPTS").is_none() {
        options.push(property("authenticate", get("JMXAUTH").unwrap_or("false")));
        options.push(property("ssl", get("JMXSSL").unwrap_or("false")));
    }

    let mut host = get("KAFKA_JMX_HOSTNAME").or(get("JMXHOST"));
    let is_access_configured = get("KAFKA_JMX_OPTS").or(get("JMXAUTH")).is_some()
        || configured.iter().any(|option| has_prefix(&option.text, &JMX_ACCESS_OPTIONS));
    if !is_access_configured {
        warnings.push(format!(
            "environment variable {variable} opens JMX only on {LOOPBACK}, because it has no authentication; to accept \
             remote clients, configure authentication in KAFKA_JMX_OPTS, or set JMXAUTH=false"
        ));
        options.push(property("host", LOOPBACK));
        host = Some(LOOPBACK);
    }

    options.extend(host.map(|host| format!("-Djava.rmi.server.hostname={host}")));
    options
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jvm_options::InheritedOptions;

    fn read(pairs: &[(&str, &str)]) -> Monitoring {
        let variables = pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
        let inherited = InheritedOptions::read(&variables);
        assert!(inherited.options.is_empty());
        assert!(inherited.warnings.iter().all(|warning| warning == OPEN_JMX_PORT), "{:?}", inherited.warnings);

        inherited.monitoring
    }

    fn names(monitoring: &Monitoring) -> Vec<&str> {
        monitoring.tools.iter().map(|tool| tool.name.as_str()).collect()
    }

    #[test]
    fn agents_and_dump_options_are_tools() {
        let monitoring = read(&[
            ("KAFKA_JMX_OPTS", "-Dcom.sun.management.jmxremote"),
            ("KAFKA_OPTS", "-javaagent:/l/a.jar=hunter2 -XX:HeapDumpPath=/d -Xlog:gc:file=/g"),
            ("EXTRA_ARGS", "-javaagent:/l/a.jar=hunter2 -javaagent:jmx_prometheus.jar=push.yml"),
        ]);

        let expected = ["-javaagent:a.jar", "-XX:HeapDumpPath", "-Xlog:gc:file", "-javaagent:jmx_prometheus.jar"];
        assert_eq!(names(&monitoring), expected);
        assert_eq!(monitoring.tools[0].options, ["-javaagent:/l/a.jar=hunter2"]);
    }

    #[test]
    fn only_ports_are_removed_from_variables_that_java_reads() {
        let kept = "-Da=b' 'c\" '\" -javaagent:otel.jar -XX:HeapDumpPath=/d";
        let value = format!(
            "'-javaagent:/none.jar=1:r.yml' {kept}\n-Dcom.sun.management.jmxremote.port=2 -javaagent:jolokia.jar"
        );

        for variable in ["JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "_JAVA_OPTIONS"] {
            let monitoring = read(&[(variable, &value)]);
            assert_eq!(monitoring.java_variables[variable], kept);
            assert_eq!(names(&monitoring), ["-javaagent:jolokia.jar", "the JMX port"]);
            assert_eq!(monitoring.exporter, None, "its files do not exist");
        }
    }

    #[test]
    fn port_variable_does_not_expose_unauthenticated_jmx() {
        for variable in ["JMX_PORT", "KAFKA_JMX_PORT", "JMXPORT"] {
            let variables =
                [(variable, "1"), ("JMXHOST", "h")].map(|(name, value)| (name.to_owned(), value.to_owned()));
            let inherited = InheritedOptions::read(&BTreeMap::from(variables));

            let options = inherited.monitoring.tools[0].options.join(" ");
            assert!(options.ends_with("jmxremote.host=127.0.0.1 -Djava.rmi.server.hostname=127.0.0.1"), "{options}");
            assert!(inherited.warnings[0].contains("JMXAUTH=false"), "{:?}", inherited.warnings);
        }
    }

    #[test]
    fn remote_port_without_a_login_gets_a_warning() {
        for (port, properties, is_open) in [
            ("1", "authenticate=false ssl=false", true),
            ("1", "authenticate=false host=0.0.0.0", true),
            ("1", "authenticate=false ssl=false ssl.need.client.auth=true", true),
            ("", "authenticate=false port=1", true),
            ("", "authenticate=false", false),
            ("1", "", false),
            ("1", "ssl=false", false),
            ("1", "authenticate=false authenticate=TRUE", false),
            ("1", "authenticate=false host=::1", false),
            ("1", "authenticate=false ssl.need.client.auth=true", false),
        ] {
            let options: Vec<_> =
                properties.split_whitespace().map(|it| format!("{JMX_PREFIX}jmxremote.{it}")).collect();
            let variables = connect_api::testing::props([("JMX_PORT", port), ("KAFKA_JMX_OPTS", &options.join(" "))]);

            let warnings = InheritedOptions::read(&variables).warnings;
            assert_eq!(warnings.iter().any(|warning| warning == OPEN_JMX_PORT), is_open, "{port} {properties}");
        }
    }

    #[test]
    fn jmx_variables_do_not_weaken_configured_security() {
        let options = |pairs: &[(&str, &str)]| {
            read(pairs).tools[0].options.join(" ").replace("-Dcom.sun.management.jmxremote.", "")
        };
        let tls = "-Dcom.sun.management.jmxremote.ssl=true";
        let login = "-Dcom.sun.management.jmxremote.authenticate=true";

        assert_eq!(
            options(&[("JMX_PORT", "1"), ("JMXAUTH", "false")]),
            "port=1 rmi.port=1 authenticate=false ssl=false"
        );
        assert_eq!(options(&[("KAFKA_JMX_PORT", "1"), ("KAFKA_JMX_OPTS", tls)]), "port=1 rmi.port=1 ssl=true");
        assert!(options(&[("JMX_PORT", "1"), ("KAFKA_OPTS", login)]).ends_with(" authenticate=true"));
        assert_eq!(
            options(&[("JMXPORT", "1"), ("JMXHOST", "h"), ("JMXAUTH", "true")]),
            "port=1 rmi.port=1 authenticate=true ssl=false -Djava.rmi.server.hostname=h"
        );
    }
}
