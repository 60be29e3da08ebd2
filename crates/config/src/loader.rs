//! Loads worker settings from the config file and the environment. The environment takes precedence, except in an
//! [`overlay`].

use std::collections::BTreeMap;
use std::path::Path;

use connect_api::{ConnectError, Props, Result};

use super::environment::{debezium, overlay};
use super::log_levels::LOG4J_VARIABLE_PREFIX;
use super::names::{self, LineNumbers};
use super::settings_file::{self, RawSettings};
use super::{environment, properties, text};

/// Settings that must be byte-identical on all workers of a group, including Java workers. Those decode a UTF-8
/// file as ISO-8859-1, so these settings are decoded that way too. Their environment variables are used verbatim.
/// Otherwise a worker could join a different group or derive a different gossip key.
pub(crate) const GROUP_WIDE_SETTINGS: [&str; 2] = ["group.id", "cluster.secret"];

/// Loads the settings and converts them with `parse`. Also returns warnings about likely mistakes. If parsing fails,
/// the error message includes the warnings, because they may explain the failure.
pub(crate) fn load<T>(
    path: Option<&Path>,
    variables: &BTreeMap<String, String>,
    parse: impl FnOnce(Props, &LineNumbers) -> Result<T>,
) -> Result<(T, Vec<String>)> {
    let RawSettings { mut props, mut warnings, lines } = path.map(read_file).transpose()?.unwrap_or_default();
    let hint = wrong_file_hint(&props);
    let debezium = if path.is_none() { debezium::translate(variables) } else { None };
    let overlay = path.and_then(|_| overlay::select(variables, &props));
    let applicable = debezium.as_ref().or(overlay.as_ref()).map_or(variables, |(applicable, _)| applicable);
    let from_environment = environment::read(applicable);
    let names: Vec<String> =
        from_environment.props.keys().map(|name| names::printable(name, None).into_owned()).collect();
    if !names.is_empty() {
        tracing::info!(settings = names.join(", "), "using settings from the environment");
    }
    props.extend(from_environment.props);
    warnings.extend(from_environment.warnings);
    warnings.extend(overlay.into_iter().flat_map(|(_, warnings)| warnings));
    warnings.extend(debezium.map_or_else(|| debezium::unused_warnings(variables, &props), |(_, warnings)| warnings));
    // These variables configure logging, but Confluent's image also copies them into the file.
    let log4j_variables = variables.keys().filter(|variable| variable.starts_with(LOG4J_VARIABLE_PREFIX));
    for name in log4j_variables.filter_map(|variable| environment::setting_for_variable(variable)) {
        props.remove(&name);
    }
    match parse(props, &lines) {
        Ok(config) => Ok((config, warnings)),
        Err(error) => {
            let context = path.map_or_else(
                || {
                    "no config file was given, so settings such as CONNECT_BOOTSTRAP_SERVERS are read from the \
                     environment"
                        .to_owned()
                },
                |path| format!("invalid worker configuration {}", path.display()),
            );
            let messages = [Some(error.to_string()), hint.map(str::to_owned)].into_iter().flatten();
            let reasons = messages.chain(warnings).collect::<Vec<_>>().join("; ");
            Err(ConnectError::config(format!("{context}: {reasons}")))
        }
    }
}

/// Returns a hint if the settings appear to come from something other than a worker properties file.
fn wrong_file_hint(props: &Props) -> Option<&'static str> {
    let has_key_prefix = |start: &str| props.keys().any(|name| name.starts_with(start));
    let kind = props.get("kind").map_or("", |kind| kind.trim_matches(['"', '\'', ' ']));
    if kind == "KafkaConnect" {
        return Some(
            "this is a Strimzi KafkaConnect resource; use only the settings in spec.config, with \
             spec.bootstrapServers as bootstrap.servers",
        );
    }
    if props.contains_key("connector.class") || kind == "KafkaConnector" {
        return Some(
            "this appears to be a connector config file, which must follow the worker config file on the command line",
        );
    }
    if has_key_prefix("{") {
        return Some("this appears to be JSON; a worker config file contains lines like bootstrap.servers=kafka:9092");
    }
    has_key_prefix("CONNECT_")
        .then_some("CONNECT_BOOTSTRAP_SERVERS is an environment variable name; in a file, use bootstrap.servers")
}

fn read_file(path: &Path) -> Result<RawSettings> {
    let raw_settings = text::read(path).and_then(|content| {
        let mut raw_settings = settings_file::parse(&content)?;
        let latin1_props = properties::from_latin1(&content).unwrap_or_default();
        raw_settings
            .props
            .extend(latin1_props.into_iter().filter(|(name, _)| GROUP_WIDE_SETTINGS.contains(&name.as_str())));
        Ok(raw_settings)
    });
    raw_settings.map_err(|reason| {
        ConnectError::config(format!("cannot read the worker configuration {}: {reason}", path.display()))
    })
}
