//! Defines and parses the settings for the history of connectors.

use connect_api::{ConfigDef, ConfigKey, ConnectError, Importance, ParsedConfig, Result, Type};

const ENABLE: &str = "history.enable";
const REQUIRED: &str = "history.required";
const TOPIC: &str = "history.topic";

/// The settings that name the other internal topics.
const STORAGE_TOPICS: [&str; 3] = ["config.storage.topic", "offset.storage.topic", "status.storage.topic"];

/// Where and whether the history of connectors is kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryConfig {
    pub is_enabled: bool,
    /// Whether requests are rejected while their entries cannot be stored.
    pub is_required: bool,
    pub topic: String,
}

pub(super) fn define(definition: ConfigDef) -> ConfigDef {
    let key = |name, setting_type, documentation| ConfigKey::new(name, setting_type, Importance::Low, documentation);
    definition
        .define(
            key(
                ENABLE,
                Type::Boolean,
                "Whether the worker keeps the history of connectors. With `false`, it neither creates, writes nor \
                 reads the history topic. It still numbers versions, and shows who wrote the current one.",
            )
            .default_value(true),
        )
        .define(
            key(REQUIRED, Type::Boolean, "Whether changes are rejected while the history topic cannot be written.")
                .default_value(false),
        )
        .define(
            key(
                TOPIC,
                Type::String,
                "The history topic, which must be the same on all workers of a group. By default, the name of the \
                 config topic plus `-history`.",
            )
            .optional(),
        )
}

pub(super) fn parse(config: &ParsedConfig) -> Result<HistoryConfig> {
    let (is_enabled, is_required) = (config.bool(ENABLE), config.bool(REQUIRED));
    if is_required && !is_enabled {
        return Err(ConnectError::config(format!("{REQUIRED}=true contradicts {ENABLE}=false; remove one of them")));
    }
    let topic = match config.opt_string(TOPIC).filter(|topic| !topic.is_empty()) {
        Some(topic) => topic.to_owned(),
        None => format!("{}-history", config.string("config.storage.topic")),
    };
    match STORAGE_TOPICS.iter().find(|setting| is_enabled && config.string(setting) == topic) {
        Some(setting) => Err(ConnectError::config(format!(
            "the history topic {topic} is also the {setting}; set {TOPIC} to another topic"
        ))),
        None => Ok(HistoryConfig { is_enabled, is_required, topic }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::WorkerConfig;

    fn parsed(settings: &[(&str, &str)]) -> Result<HistoryConfig> {
        let required = [("bootstrap.servers", "b:1"), ("key.converter", "K"), ("value.converter", "V")];
        let props = required.iter().chain(settings).map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        WorkerConfig::from_props(props.collect()).map(|config| config.history)
    }

    #[test]
    fn topic_is_named_after_the_config_topic() {
        let expected = HistoryConfig { is_enabled: true, is_required: false, topic: "c-history".into() };
        assert_eq!(parsed(&[("config.storage.topic", "c"), (TOPIC, "")]).unwrap(), expected);
        assert_eq!(parsed(&[(TOPIC, "h")]).unwrap().topic, "h");
    }

    #[test]
    fn contradictory_settings_are_rejected() {
        assert!(parsed(&[(ENABLE, "false"), (REQUIRED, "true")]).unwrap_err().to_string().contains(ENABLE));
        assert!(parsed(&[(TOPIC, "connect-status")]).unwrap_err().to_string().contains("status.storage.topic"));
    }
}
