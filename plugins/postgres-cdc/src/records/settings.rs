//! Parses the record format settings.

use std::sync::Arc;

use connect_api::{Bytes, ConnectError, ParsedConfig, Props};
use connect_capture::{ColumnRules, NameMode, NamePatterns, RuleGuard, TopicNames, hex, mode};
use connect_change_events::Placeholder;

use super::definition::{
    BINARY_HANDLING_MODE, COMPACT_ENVELOPE, DECIMAL_HANDLING_MODE, EVENT_CONVERTING_FAILURE_HANDLING_MODE,
    EXACT_VALUES, EXTENDED_HEADERS_ENABLED, FIELD_NAME_ADJUSTMENT_MODE, HSTORE_HANDLING_MODE,
    INCLUDE_UNKNOWN_DATATYPES, INTERVAL_HANDLING_MODE, MONEY_FRACTION_DIGITS, SCHEMA_NAME_ADJUSTMENT_MODE,
    SKIP_MESSAGES_WITHOUT_CHANGE, SKIP_NULLABLE_INDEXES, TIME_PRECISION_MODE, TOMBSTONES_ON_DELETE, TOPIC_DELIMITER,
    TOPIC_HASH_ENABLED, TOPIC_HEARTBEAT_NAME, TOPIC_HEARTBEAT_PREFIX, TOPIC_PREFIX, TOPIC_TRANSACTION,
    UNAVAILABLE_VALUE_PLACEHOLDER,
};
use super::modes::{BinaryMode, DecimalMode, FailureMode, HstoreMode, IntervalMode, TimeMode};
use super::value_rules::mode_values;

/// The validated settings defined by [`config_keys`](super::config_keys).
pub struct RecordSettings {
    pub(super) topics: TopicNames,
    pub(super) schema_names: NameMode,
    pub(super) field_names: NameMode,
    pub(super) modes: TypeModes,
    /// The settings that determine `modes`, with their values.
    pub(super) mode_values: Vec<(&'static str, String)>,
    pub(super) rules: ColumnRules,
    pub(super) guard: Arc<RuleGuard>,
    pub(super) placeholder: Bytes,
    /// Recognizes the placeholder as a sink does.
    pub(super) placeholder_forms: Placeholder,
    pub(super) is_exact: bool,
    /// How to handle values that cannot be converted.
    pub(super) failure_mode: FailureMode,
    pub(super) emits_tombstones: bool,
    pub(super) has_headers: bool,
    pub(super) is_compact: bool,
    pub(super) skips_unchanged: bool,
    pub(super) skips_nullable_indexes: bool,
    /// Whether a row with NULL in the unique index that replaces its primary key gets no record key.
    pub(super) omits_null_keys: bool,
    /// Whether an interval with months fails, instead of getting an average length.
    pub(super) rejects_months: bool,
    /// Whether a value of an unknown type fails, instead of being omitted.
    pub(super) rejects_omissions: bool,
}

/// Settings that control how types are represented.
#[derive(Debug, Clone, Copy)]
pub(super) struct TypeModes {
    pub decimals: DecimalMode,
    /// Number of fraction digits in money values.
    pub money_scale: i32,
    pub times: TimeMode,
    pub intervals: IntervalMode,
    pub hstore: HstoreMode,
    pub binary: BinaryMode,
    /// Whether unknown types are included as bytes.
    pub includes_unknown: bool,
}

impl RecordSettings {
    /// Reads the settings from a config parsed with [`config_keys`](super::config_keys). `props` is the raw config,
    /// which also contains the settings that have no definition because their names include a number or a salt.
    pub fn new(config: &ParsedConfig, props: &Props) -> connect_api::Result<RecordSettings> {
        RecordSettings::parse(config, props).map_err(ConnectError::config)
    }

    /// Makes masks and keys work in records from which a sink creates tables.
    pub(crate) fn adapt_to_copy(&mut self) {
        self.rules.adapt_to_copy();

        // The sink expects a key in every record of such a table, and handles a NULL in it by itself.
        self.omits_null_keys = false;
    }

    /// Creates the guard of the rules, which the table filter has to share.
    pub(crate) fn guard_tables(&mut self, excluded_tables: &NamePatterns) -> Arc<RuleGuard> {
        self.guard = Arc::new(RuleGuard::new(&self.rules, excluded_tables));
        self.guard.clone()
    }

    fn parse(config: &ParsedConfig, props: &Props) -> Result<RecordSettings, String> {
        let placeholder = config.string(UNAVAILABLE_VALUE_PLACEHOLDER);
        let placeholder = match placeholder.strip_prefix("hex:") {
            Some(digits) => hex::decode(digits).ok_or_else(|| {
                format!("{UNAVAILABLE_VALUE_PLACEHOLDER}: hex: must be followed by hexadecimal digits")
            })?,
            None => placeholder.as_bytes().to_vec(),
        };
        let failure_mode = mode(config, EVENT_CONVERTING_FAILURE_HANDLING_MODE, FailureMode::parse)?;
        let is_strict_without = |setting: &str| failure_mode == FailureMode::Fail && !props.contains_key(setting);

        Ok(RecordSettings {
            topics: topics(config),
            schema_names: mode(config, SCHEMA_NAME_ADJUSTMENT_MODE, NameMode::parse)?,
            field_names: mode(config, FIELD_NAME_ADJUSTMENT_MODE, NameMode::parse)?,
            modes: TypeModes {
                decimals: mode(config, DECIMAL_HANDLING_MODE, DecimalMode::parse)?,
                money_scale: config.short(MONEY_FRACTION_DIGITS).into(),
                times: mode(config, TIME_PRECISION_MODE, TimeMode::parse)?,
                intervals: mode(config, INTERVAL_HANDLING_MODE, IntervalMode::parse)?,
                hstore: mode(config, HSTORE_HANDLING_MODE, HstoreMode::parse)?,
                binary: mode(config, BINARY_HANDLING_MODE, BinaryMode::parse)?,
                includes_unknown: config.bool(INCLUDE_UNKNOWN_DATATYPES),
            },
            mode_values: mode_values(config),
            rules: ColumnRules::new(config, props)?,
            guard: Arc::default(),
            placeholder: placeholder.into(),
            placeholder_forms: Placeholder::new(config.string(UNAVAILABLE_VALUE_PLACEHOLDER)),
            is_exact: config.bool(EXACT_VALUES),
            failure_mode,
            emits_tombstones: config.bool(TOMBSTONES_ON_DELETE),
            has_headers: config.bool(EXTENDED_HEADERS_ENABLED),
            skips_nullable_indexes: config.opt_bool(SKIP_NULLABLE_INDEXES) == Some(true),
            omits_null_keys: config.opt_bool(SKIP_NULLABLE_INDEXES).is_none(),
            rejects_months: is_strict_without(INTERVAL_HANDLING_MODE),
            rejects_omissions: is_strict_without(INCLUDE_UNKNOWN_DATATYPES),
            is_compact: config.bool(COMPACT_ENVELOPE),
            skips_unchanged: config.bool(SKIP_MESSAGES_WITHOUT_CHANGE),
        })
    }
}

fn topics(config: &ParsedConfig) -> TopicNames {
    let (prefix, delimiter) = (config.string(TOPIC_PREFIX), config.string(TOPIC_DELIMITER));
    let heartbeat_prefix = config.string(TOPIC_HEARTBEAT_PREFIX);
    let heartbeats = config.opt_string(TOPIC_HEARTBEAT_NAME).filter(|name| !name.is_empty()).map(str::to_owned);
    TopicNames {
        prefix: prefix.to_owned(),
        delimiter: delimiter.to_owned(),
        appends_hash: config.bool(TOPIC_HASH_ENABLED),
        transactions: config.string(TOPIC_TRANSACTION).to_owned(),
        heartbeats: heartbeats.unwrap_or_else(|| [heartbeat_prefix, prefix].join(delimiter)),
    }
}

#[cfg(test)]
mod tests {
    use connect_api::ConfigDef;
    use connect_api::testing::props;

    use super::super::definition::config_keys;
    use super::*;

    fn settings(name: &str, value: &str) -> connect_api::Result<RecordSettings> {
        let props = props([("topic.prefix", "shop"), (name, value)]);
        let definition = config_keys().into_iter().fold(ConfigDef::new(), ConfigDef::define);
        RecordSettings::new(&definition.parse(&props)?, &props)
    }

    #[test]
    fn placeholder_accepts_hex() {
        let placeholder =
            |text| settings(UNAVAILABLE_VALUE_PLACEHOLDER, text).ok().map(|settings| settings.placeholder);
        assert_eq!(placeholder("gone").as_deref(), Some(&b"gone"[..]));
        assert_eq!(placeholder("hex:00ff").as_deref(), Some(&[0, 255][..]));
        assert_eq!(placeholder("hex:0"), None);
    }

    #[test]
    fn heartbeat_topic_follows_settings() {
        for (name, value, topic) in [
            ("topic.delimiter", "-", "__debezium-heartbeat-shop"),
            ("topic.heartbeat.prefix", "beats", "beats.shop"),
            // Debezium 2 and later ignore this setting's old name.
            ("heartbeat.topics.prefix", "beats", "__debezium-heartbeat.shop"),
            ("topic.heartbeat.name", "beats", "beats"),
            ("topic.heartbeat.name", "", "__debezium-heartbeat.shop"),
        ] {
            let topics = settings(name, value).map(|settings| settings.topics);
            assert_eq!(topics.unwrap().heartbeats, topic, "{name}");
        }
    }

    #[test]
    fn invalid_values_are_rejected_with_setting_name() {
        for (name, value) in [
            (TIME_PRECISION_MODE, "seconds"),
            (BINARY_HANDLING_MODE, "base32"),
            (TOPIC_DELIMITER, "/"),
            (MONEY_FRACTION_DIGITS, "19"),
            ("column.mask.with.many.chars", "a"),
        ] {
            let error = settings(name, value).err().unwrap();
            assert!(error.message().starts_with(name), "{error}");
        }
    }
}
