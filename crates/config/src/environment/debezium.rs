//! Translates the variables of Debezium's container image, such as `GROUP_ID`, to their `CONNECT_` forms.
//!
//! These names are common enough to be set for other reasons. They therefore apply only if the worker could not start
//! without them, so that they never move a working configuration to another group or other topics.

use std::collections::BTreeMap;
use std::path::Path;

use connect_api::Props;

use super::{PREFIX, setting_name};
use crate::names;
use crate::worker::table;

const JSON_CONVERTER: &str = "org.apache.kafka.connect.json.JsonConverter";

/// The image's variables, each with the unprefixed name of the `CONNECT_` variable that it sets, and its default.
///
/// The image also defaults to advertising the container's address and port 8083. The worker finds those itself.
const VARIABLES: [(&str, &str, Option<&str>); 14] = [
    ("BOOTSTRAP_SERVERS", "BOOTSTRAP_SERVERS", None),
    ("GROUP_ID", "GROUP_ID", Some("1")),
    ("CONFIG_STORAGE_TOPIC", "CONFIG_STORAGE_TOPIC", None),
    ("OFFSET_STORAGE_TOPIC", "OFFSET_STORAGE_TOPIC", None),
    ("STATUS_STORAGE_TOPIC", "STATUS_STORAGE_TOPIC", None),
    ("KEY_CONVERTER", "KEY_CONVERTER", Some(JSON_CONVERTER)),
    ("VALUE_CONVERTER", "VALUE_CONVERTER", Some(JSON_CONVERTER)),
    ("OFFSET_FLUSH_INTERVAL_MS", "OFFSET_FLUSH_INTERVAL_MS", Some("60000")),
    ("OFFSET_FLUSH_TIMEOUT_MS", "OFFSET_FLUSH_TIMEOUT_MS", Some("5000")),
    ("SHUTDOWN_TIMEOUT", "TASK_SHUTDOWN_GRACEFUL_TIMEOUT_MS", Some("10000")),
    ("ADVERTISED_HOST_NAME", "REST_ADVERTISED_HOST_NAME", None),
    ("ADVERTISED_PORT", "REST_ADVERTISED_PORT", None),
    ("REST_HOST_NAME", "REST_HOST_NAME", None),
    ("REST_PORT", "REST_PORT", None),
];

/// The settings in the image's properties file that differ from the worker's defaults.
const FILE_DEFAULTS: [(&str, &str); 3] = [
    ("CONFIG_STORAGE_REPLICATION_FACTOR", "1"),
    ("OFFSET_STORAGE_REPLICATION_FACTOR", "1"),
    ("STATUS_STORAGE_REPLICATION_FACTOR", "1"),
];

/// The settings without which a worker does not start, named like variables.
const REQUIRED_SETTINGS: [&str; 3] = ["BOOTSTRAP_SERVERS", "KEY_CONVERTER", "VALUE_CONVERTER"];

/// The variables without which the image does not start.
const REQUIRED_BY_IMAGE: [&str; 2] = ["CONFIG_STORAGE_TOPIC", "OFFSET_STORAGE_TOPIC"];

const PLUGINS_DIR_VARIABLE: &str = "KAFKA_CONNECT_PLUGINS_DIR";
const DEFAULT_PLUGINS_DIR: &str = "/kafka/connect";

/// Variables for which the image's entry point links optional JARs into each plugin's directory.
const OPTIONAL_JAR_VARIABLES: [&str; 2] = ["ENABLE_APICURIO_CONVERTERS", "ENABLE_DEBEZIUM_SCRIPTING"];

/// Variables that look like JVM options, but that no start script of Kafka Connect reads.
const UNREAD_OPTION_VARIABLES: [&str; 2] = ["JAVA_OPTS", "JVM_OPTS"];

type Variables = BTreeMap<String, String>;

/// Returns the value of a variable. As in the image, an empty variable counts as unset.
fn value<'a>(variables: &'a Variables, name: &str) -> Option<&'a str> {
    variables.get(name).map(String::as_str).filter(|text| !text.trim().is_empty())
}

/// Returns `variables` with the `CONNECT_` variables that the image would set, and warnings about those that it would
/// ignore. Returns `None` if the variables are not meant for the image, or configure a worker as they are.
pub(crate) fn translate(variables: &Variables) -> Option<(Variables, Vec<String>)> {
    let is_complete = REQUIRED_SETTINGS.iter().all(|name| variables.contains_key(&format!("{PREFIX}{name}")));
    let runs_in_image = REQUIRED_BY_IMAGE.iter().all(|name| value(variables, name).is_some());
    if is_complete || !runs_in_image && value(variables, "BOOTSTRAP_SERVERS").is_none() {
        return None;
    }
    let (mut translated, mut warnings) = (variables.clone(), ignored_by_image(variables));
    for (name, target, default) in VARIABLES {
        let target = format!("{PREFIX}{target}");
        let prefixed = value(variables, &target);
        // In the image, even a default replaces the prefixed variable. A worker that ran there must keep its group and
        // its record format.
        let default = default.filter(|_| runs_in_image || prefixed.is_none());
        let Some(text) = value(variables, name).or(default) else { continue };
        if prefixed.is_some_and(|prefixed| prefixed.trim() != text.trim()) {
            warnings.push(format!(
                "environment variable {target} is ignored, as in Debezium's image, where {name} or its default takes \
                 precedence; set {name} instead"
            ));
        }
        translated.insert(target, text.to_owned());
    }
    let plugins_dir = value(variables, PLUGINS_DIR_VARIABLE)
        .or_else(|| Path::new(DEFAULT_PLUGINS_DIR).is_dir().then_some(DEFAULT_PLUGINS_DIR));
    let host_name = value(variables, "HOST_NAME").filter(|host| host.trim() != "0.0.0.0");
    let linked_brokers = linked_brokers(variables);
    let fallbacks = [
        ("PLUGIN_PATH", plugins_dir),
        ("REST_ADVERTISED_HOST_NAME", host_name),
        ("BOOTSTRAP_SERVERS", linked_brokers.as_deref()),
    ];
    for (name, text) in fallbacks.into_iter().chain(FILE_DEFAULTS.map(|(name, text)| (name, Some(text)))) {
        let target = format!("{PREFIX}{name}");
        if let Some(text) = text.filter(|_| value(&translated, &target).is_none()) {
            translated.insert(target, text.to_owned());
        }
    }
    Some((translated, warnings))
}

/// Returns the brokers of `docker run --link`, which sets variables like `KAFKA_PORT_9092_TCP=tcp://172.17.0.3:9092`.
fn linked_brokers(variables: &Variables) -> Option<String> {
    let links = variables.iter().filter(|(name, _)| name.ends_with("PORT_9092_TCP"));
    let brokers: Vec<&str> = links.filter_map(|(_, url)| url.strip_prefix("tcp://")).collect();
    (!brokers.is_empty()).then(|| brokers.join(","))
}

/// Returns a warning for each variable that looks like a setting but has no effect. Applying one that the image ignores,
/// such as `VALUE_CONVERTER_SCHEMAS_ENABLE`, would change the records.
fn ignored_by_image(variables: &Variables) -> Vec<String> {
    let warning = |(variable, text): (&String, &String)| {
        let (name, setting) = (variable.as_str(), setting_name(variable));
        let is_translated = VARIABLES.iter().any(|(known, ..)| *known == name);
        let remedy = if OPTIONAL_JAR_VARIABLES.contains(&name) && text == "true" {
            "only the entry point of Debezium's image installs these JARs; add them to the plugin's directory"
                .to_owned()
        } else if UNREAD_OPTION_VARIABLES.contains(&name) {
            "Debezium's image ignores it too; use HEAP_OPTS or KAFKA_OPTS".to_owned()
        } else if !is_translated && !name.contains(char::is_lowercase) && table::is_known_setting(&setting) {
            format!("Debezium's image ignores it too; use {PREFIX}{}", names::printable(name, None))
        } else {
            return None;
        };
        Some(format!("environment variable {} has no effect: {remedy}", names::printable(name, None)))
    };
    variables.iter().filter_map(warning).collect()
}

/// Returns a warning for each of the image's variables that was not translated and disagrees with `settings`.
pub(crate) fn unused_warnings(variables: &Variables, settings: &Props) -> Vec<String> {
    let warning = |(name, target, _): (&str, &str, Option<&str>)| {
        let text = value(variables, name)?;
        // A setting may get the value from the variable, as in `${env:GROUP_ID}`.
        let is_used = |setting: &String| setting.trim() == text.trim() || setting.contains(&format!(":{name}}}"));
        (!settings.get(&setting_name(target)).is_some_and(is_used)).then(|| {
            format!(
                "environment variable {name} is ignored, because Debezium's names apply only to a worker that is not \
                 configured by a file or by {PREFIX} variables; use {PREFIX}{target}"
            )
        })
    };
    VARIABLES.into_iter().filter_map(warning).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::WorkerConfig;

    const IMAGE: &str = "BOOTSTRAP_SERVERS=a:1 CONFIG_STORAGE_TOPIC=c OFFSET_STORAGE_TOPIC=o";
    const COMPLETE: &str = "CONNECT_BOOTSTRAP_SERVERS=b:2 CONNECT_KEY_CONVERTER=x.K CONNECT_VALUE_CONVERTER=x.V";

    fn variables(text: &str) -> Variables {
        let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
        pairs.map(|(name, text)| (name.to_owned(), text.to_owned())).collect()
    }

    fn load(text: &str) -> WorkerConfig {
        WorkerConfig::load(None, &variables(text)).unwrap()
    }

    /// Returns the variables that the warnings are about.
    fn warned(config: &WorkerConfig) -> Vec<&str> {
        config.warnings.iter().map(|warning| warning.split(' ').nth(2).unwrap()).collect()
    }

    #[test]
    fn image_defaults_apply() {
        let config = load(&format!("{IMAGE} GROUP_ID= KAFKA_CONNECT_PLUGINS_DIR=/p HOST_NAME=0.0.0.0"));
        assert_eq!((&*config.bootstrap_servers, &*config.group_id), ("a:1", "1"));
        let topics = [&config.config_storage, &config.offset_storage, &config.status_storage];
        assert_eq!(topics.map(|topic| &*topic.name), ["c", "o", "connect-status"]);
        assert_eq!(topics.map(|topic| topic.replication_factor), [Some(1); 3]);
        assert_eq!([&config.key_converter.class, &config.value_converter.class], [JSON_CONVERTER; 2]);
        assert_eq!(config.task_shutdown_graceful_timeout, Duration::from_secs(10));
        assert_eq!(config.java.plugin_path, [Path::new("/p")]);
        assert_eq!((config.rest_advertised_host_name, config.rest_advertised_port), (None, None));
        assert_eq!((config.warnings, config.unknown_keys), (vec![], vec![]));
    }

    #[test]
    fn precedence_matches_the_image() {
        let config = load(&format!(
            "{IMAGE} GROUP_ID=g CONNECT_GROUP_ID=other CONNECT_VALUE_CONVERTER=x.V CONNECT_STATUS_STORAGE_TOPIC=s \
             CONNECT_OFFSET_STORAGE_REPLICATION_FACTOR=3 KAFKA_CONNECT_PLUGINS_DIR=/p CONNECT_PLUGIN_PATH=/own \
             HOST_NAME=h ADVERTISED_PORT=80 SHUTDOWN_TIMEOUT=16000"
        ));
        assert_eq!((&*config.group_id, &*config.value_converter.class), ("g", JSON_CONVERTER));
        assert_eq!((&*config.status_storage.name, config.offset_storage.replication_factor), ("s", Some(3)));
        assert_eq!(config.java.plugin_path, [Path::new("/own")]);
        assert_eq!((config.rest_advertised_host_name.as_deref(), config.rest_advertised_port), (Some("h"), Some(80)));
        assert_eq!(config.task_shutdown_graceful_timeout, Duration::from_secs(16));
        assert_eq!(warned(&config), ["CONNECT_GROUP_ID", "CONNECT_VALUE_CONVERTER"]);
    }

    #[test]
    fn defaults_only_fill_gaps_if_the_image_would_not_start() {
        let config = load("BOOTSTRAP_SERVERS=a:1 CONNECT_GROUP_ID=g CONNECT_VALUE_CONVERTER=x.V");
        assert_eq!((&*config.group_id, &*config.value_converter.class), ("g", "x.V"));
        assert_eq!(config.key_converter.class, JSON_CONVERTER);
    }

    #[test]
    fn linked_containers_name_the_brokers() {
        let config = load("CONFIG_STORAGE_TOPIC=c OFFSET_STORAGE_TOPIC=o KAFKA_PORT_9092_TCP=tcp://k:9092");
        assert_eq!(config.bootstrap_servers, "k:9092");
    }

    #[test]
    fn variables_that_the_image_ignores_cause_warnings() {
        let ignored = ["ENABLE_DEBEZIUM_SCRIPTING", "JVM_OPTS", "PLUGIN_PATH", "VALUE_CONVERTER_SCHEMAS_ENABLE"];
        let config = load(&format!("{IMAGE} PATH=/bin HOME=/ {}=true", ignored.join("=true ")));
        assert_eq!(warned(&config), ignored);
        assert_eq!(config.value_converter.props, Props::new());
    }

    #[test]
    fn working_configuration_keeps_its_meaning() {
        let config = load(&format!("{COMPLETE} {IMAGE} GROUP_ID=g KEY_CONVERTER=x.K KAFKA_CONNECT_PLUGINS_DIR=/p"));
        assert_eq!(config.props, load(COMPLETE).props);
        assert_eq!(warned(&config), ["BOOTSTRAP_SERVERS", "GROUP_ID", "CONFIG_STORAGE_TOPIC", "OFFSET_STORAGE_TOPIC"]);
        // The translation is safe only while the worker has no default for any of these settings.
        for missing in REQUIRED_SETTINGS {
            let mut variables = variables(COMPLETE);
            variables.remove(&format!("{PREFIX}{missing}"));
            assert!(WorkerConfig::load(None, &variables).is_err(), "{missing}");
        }
    }

    #[test]
    fn file_is_never_overridden() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let provider = "config.providers=env\nconfig.providers.env.param.allowlist.pattern=BOOT.*\n\
                        config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider";
        let settings = "bootstrap.servers=${env:BOOTSTRAP_SERVERS}\nkey.converter=x.K\nvalue.converter=x.V";
        std::fs::write(file.path(), format!("{provider}\n{settings}\nconfig.storage.topic=c")).unwrap();
        let config = WorkerConfig::load(Some(file.path()), &variables(IMAGE)).unwrap();
        assert_eq!((&*config.offset_storage.name, &*config.key_converter.class), ("connect-offsets", "x.K"));
        assert_eq!(warned(&config), ["OFFSET_STORAGE_TOPIC"]);
    }
}
