//! Parses the worker config for standalone mode (Java: `StandaloneConfig`). A standalone worker has no group and no
//! internal topics, and stores source offsets in a file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use connect_api::{ConnectError, Props, Result};

use super::client_settings::SupportLevel;
use super::names::LineNumbers;
use super::worker::{ExactlyOnceSource, WorkerConfig, access_names};
use super::{environment, loader};

/// The only setting specific to standalone mode.
const OFFSET_FILE: &str = "offset.storage.file.filename";

/// The group ID of a standalone worker. It only identifies the worker's clients in broker logs; no group is created.
const PLACEHOLDER_GROUP_ID: &str = "connect-standalone";

/// Distributed-mode settings. They are accepted and ignored, because many users keep one file for both modes.
const DISTRIBUTED_SETTINGS: &[&str] = &[
    "group.id",
    "exactly.once.source.support",
    "internal.topics.automatic.creation.enable",
    "worker.fence.timeout.ms",
    "worker.lease.extension.ms",
    "session.timeout.ms",
    "scheduled.rebalance.max.delay.ms",
    "history.required",
    "history.topic",
];
const DISTRIBUTED_PREFIXES: &[&str] = &["config.storage.", "offset.storage.", "status.storage.", "cluster."];

/// The configuration of a standalone worker.
#[derive(Debug, Clone, PartialEq)]
pub struct StandaloneConfig {
    /// The settings common to both modes. The group and storage topic settings are not read from the file.
    pub worker: WorkerConfig,
    /// `offset.storage.file.filename`: the file that stores source offsets, relative to the working directory.
    pub offset_file: PathBuf,
}

impl StandaloneConfig {
    /// Loads the file and the environment, like [`WorkerConfig::load`].
    pub fn load(path: &Path, variables: &BTreeMap<String, String>) -> Result<Self> {
        let (mut config, warnings) = loader::load(Some(path), variables, |props, lines| {
            access_names::check_variables(variables, &props)?;
            Self::parse(props, lines, variables)
        })?;
        config.worker.warnings.extend(warnings);
        config.worker.providers.withhold_own_secrets(Some(path), &config.worker.props, variables);
        Ok(config)
    }

    /// Loads the file and ignores the environment.
    pub fn read(path: &Path) -> Result<Self> {
        Self::load(path, &BTreeMap::new())
    }

    /// Parses and validates the settings.
    pub fn from_props(props: Props) -> Result<Self> {
        Self::parse(props, &LineNumbers::new(), &environment::variables())
    }

    pub(crate) fn parse(mut props: Props, lines: &LineNumbers, variables: &BTreeMap<String, String>) -> Result<Self> {
        props.retain(|name, _| name == OFFSET_FILE || !is_distributed_only_setting(name));
        let mut worker = WorkerConfig::parse_props(props, lines, variables)?;
        let offset_file = worker.props.get(OFFSET_FILE).map(|file| file.trim()).unwrap_or_default();
        if offset_file.is_empty() {
            return Err(ConnectError::config(format!(
                "{OFFSET_FILE} is not set; standalone mode stores source offsets in this file"
            )));
        }
        let offset_file = PathBuf::from(offset_file);
        worker.group_id = PLACEHOLDER_GROUP_ID.to_owned();
        worker.exactly_once_source = ExactlyOnceSource::Disabled;
        worker.allows_exactly_once_connectors = false;
        // Standalone mode has no group or storage topics, so their defaults need not be reported.
        worker.defaulted.clear();
        // The offset file setting shares the `offset.storage.` prefix but is not a topic setting.
        worker.offset_storage.settings.clear();
        Ok(StandaloneConfig { worker, offset_file })
    }
}

impl WorkerConfig {
    /// Returns the topics in which the worker keeps its state. A standalone worker has none.
    pub fn internal_topics(&self) -> Vec<&str> {
        let is_standalone = self.group_id == PLACEHOLDER_GROUP_ID && !self.allows_exactly_once_connectors;
        if is_standalone {
            return Vec::new();
        }

        vec![&self.config_storage.name, &self.offset_storage.name, &self.status_storage.name, &self.history.topic]
    }
}

/// Returns whether these settings are meant for standalone mode.
pub(crate) fn is_standalone(props: &Props) -> bool {
    props.contains_key(OFFSET_FILE) && !props.contains_key("config.storage.topic")
}

/// Returns the support level of a setting in standalone mode, given its level in distributed mode.
pub fn support_level(name: &str, distributed: SupportLevel) -> SupportLevel {
    match name {
        OFFSET_FILE => SupportLevel::Supported,
        name if is_distributed_only_setting(name) => SupportLevel::NoEffect,
        _ => distributed,
    }
}

fn is_distributed_only_setting(name: &str) -> bool {
    DISTRIBUTED_SETTINGS.contains(&name) || DISTRIBUTED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::properties;

    fn props(text: &str) -> Props {
        properties::from_text(text).expect("properties")
    }

    const MINIMAL_CONFIG: &str = "bootstrap.servers=a:1\nkey.converter=JsonConverter\nvalue.converter=x.Y\n";

    #[test]
    fn offset_file_is_only_extra_required_setting() {
        let config = StandaloneConfig::from_props(props(&format!("{MINIMAL_CONFIG}{OFFSET_FILE}= /tmp/o \n"))).unwrap();
        assert_eq!(config.offset_file, Path::new("/tmp/o"));
        assert_eq!(config.worker.unknown_keys, Vec::<String>::new());
        assert_eq!(config.worker.defaulted, []);
        assert!(config.worker.offset_storage.settings.is_empty());
        for offset_file_line in [String::new(), format!("{OFFSET_FILE}=\n")] {
            let error =
                StandaloneConfig::from_props(props(&format!("{MINIMAL_CONFIG}{offset_file_line}"))).unwrap_err();
            assert!(error.message().contains(OFFSET_FILE), "{error}");
        }
    }

    #[test]
    fn distributed_settings_are_ignored() {
        let config = StandaloneConfig::from_props(props(&format!(
            "{MINIMAL_CONFIG}{OFFSET_FILE}=o\ngroup.id=\nconfig.storage.topic=x\nstatus.storage.partitions=0\n\
             exactly.once.source.support=enabled\noffset.storage.replication.factor=many\nlisteners=http://:1\n"
        )))
        .unwrap();
        assert_eq!(config.worker.exactly_once_source, ExactlyOnceSource::Disabled);
        assert_eq!(config.worker.unknown_keys, Vec::<String>::new());
        assert_eq!(config.worker.listeners[0].address.port, 1);
        let error = StandaloneConfig::from_props(props(&format!("{OFFSET_FILE}=o\n"))).unwrap_err();
        assert!(error.message().contains("bootstrap.servers"), "{error}");
    }

    #[test]
    fn environment_overrides_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("worker.properties");
        std::fs::write(&path, format!("\u{feff}{OFFSET_FILE}=o\n{MINIMAL_CONFIG}listeners=http://:1 # here\n"))
            .unwrap();
        let variables = [("CONNECT_LISTENERS", "http://:2"), ("CONNECT_GROUP_ID", "g")];
        let variables = BTreeMap::from(variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let config = StandaloneConfig::load(&path, &variables).unwrap();
        assert_eq!((config.worker.listeners[0].address.port, &*config.offset_file), (2, Path::new("o")));
        assert!(config.worker.warnings[0].starts_with("line 5: listeners: "), "{:?}", config.worker.warnings);
        // Without the environment override, the file's `listeners` value is invalid. The error includes the warning,
        // because the warning explains the rejection.
        let rejection = StandaloneConfig::read(&path).unwrap_err();
        assert!(rejection.message().contains("line 5: listeners: "), "{rejection}");
    }

    #[test]
    fn wrong_kind_of_file_gets_hint() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("worker.properties");
        for (content, words) in [
            ("name=a\nconnector.class=FileStreamSource\n", "must follow the worker config file"),
            ("{\"name\": \"a\"}", "appears to be JSON"),
            ("CONNECT_BOOTSTRAP_SERVERS=a:1\n", "an environment variable name"),
            ("kind: KafkaConnect\nspec:\n  bootstrapServers: a:1\n", "spec.bootstrapServers as bootstrap.servers"),
            ("kind: \"KafkaConnector\"\nspec:\n  class: FileStreamSource\n", "must follow the worker config file"),
        ] {
            std::fs::write(&path, content).unwrap();
            let error = StandaloneConfig::read(&path).unwrap_err();
            assert!(error.message().contains(words) && error.message().contains("bootstrap.servers"), "{error}");
        }
    }

    #[test]
    fn shipped_example_parses() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../config/connect-standalone.properties");
        let config = StandaloneConfig::read(&path).unwrap();
        assert_eq!(config.worker.unknown_keys, Vec::<String>::new());
        assert_eq!(config.offset_file, Path::new("connect.offsets"));
        assert!(config.worker.rest.is_local_only);
        let error = StandaloneConfig::read(Path::new("/no/such.properties")).unwrap_err();
        assert!(error.message().contains("/no/such.properties"), "{error}");
    }
}
