//! Rejects the Debezium settings that would change the records, but that this connector does not implement. Settings
//! that only tune the Java implementation, such as `schema.history.*`, are left undefined and have no effect.

use connect_api::{ConfigKey, Props};
use connect_capture::UnsupportedSetting;

use super::{BIGINT_UNSIGNED_MODE, SNAPSHOT_MODE, SnapshotMode};
use crate::records::BigintMode;

const REMEDY: &str = "Remove the setting, or use Debezium's own connector from its JAR (docs/guides/java-plugins.md)";

const UNSUPPORTED: &[UnsupportedSetting] = &[
    UnsupportedSetting("binary.handling.mode", &["", "bytes"], "Sending binary values as strings"),
    UnsupportedSetting("decimal.handling.mode", &["", "precise"], "Sending decimals as doubles or strings"),
    UnsupportedSetting("time.precision.mode", &["", "adaptive_time_microseconds"], "Another representation of times"),
    UnsupportedSetting("enable.time.adjuster", &["", "false"], "Changing years below 100"),
    UnsupportedSetting::CONVERTERS,
    UnsupportedSetting("post.processors", &[""], "Post processing"),
    UnsupportedSetting("message.key.columns", &[""], "A custom record key"),
    UnsupportedSetting("include.query", &["", "false"], "The query field of the source block"),
    UnsupportedSetting("include.schema.changes", &["", "false"], "The schema change topic"),
    UnsupportedSetting("include.schema.comments", &["", "false"], "Sending comments"),
    UnsupportedSetting("provide.transaction.metadata", &["", "false"], "Transaction metadata"),
    UnsupportedSetting("sourceinfo.struct.maker", &[""], "A custom Java class for the source block"),
    UnsupportedSetting(
        "topic.naming.strategy",
        &["", "io.debezium.schema.DefaultTopicNamingStrategy"],
        "A custom topic naming strategy class",
    ),
    UnsupportedSetting("heartbeat.interval.ms", &["", "0"], "Sending heartbeats"),
    UnsupportedSetting("heartbeat.action.query", &[""], "A heartbeat statement"),
    UnsupportedSetting("signal.data.collection", &[""], "A signal table"),
    UnsupportedSetting("signal.enabled.channels", &["", "source"], "A signal channel"),
    UnsupportedSetting("notification.enabled.channels", &[""], "Sending notifications"),
    UnsupportedSetting::OPENLINEAGE,
    UnsupportedSetting("snapshot.include.collection.list", &[""], "A snapshot of only some tables"),
    UnsupportedSetting("snapshot.select.statement.overrides", &[""], "A custom snapshot query"),
    UnsupportedSetting::SNAPSHOT_QUERY,
    UnsupportedSetting("gtid.source.includes", &[""], "Selecting transactions by their GTID"),
    UnsupportedSetting("gtid.source.excludes", &[""], "Excluding transactions by their GTID"),
    UnsupportedSetting("binlog.buffer.size", &["", "0"], "Buffering transactions until their commit"),
    UnsupportedSetting::SYSTEM_TABLES,
    UnsupportedSetting("database.whitelist", &[""], "The former name of database.include.list"),
    UnsupportedSetting("database.blacklist", &[""], "The former name of database.exclude.list"),
    UnsupportedSetting("table.whitelist", &[""], "The former name of table.include.list"),
    UnsupportedSetting("table.blacklist", &[""], "The former name of table.exclude.list"),
    UnsupportedSetting("column.whitelist", &[""], "The former name of column.include.list"),
    UnsupportedSetting("column.blacklist", &[""], "The former name of column.exclude.list"),
    UnsupportedSetting("database.initial.statements", &[""], "Running statements at the start of a session"),
    UnsupportedSetting("database.connection.factory.class", &[""], "Authentication through a Java class"),
    UnsupportedSetting(
        "event.converting.failure.handling.mode",
        &["", "warn"],
        "Handling an unconvertible value other than by marking its table",
    ),
    UnsupportedSetting::FAILURE_HANDLING,
    UnsupportedSetting("event.deserialization.failure.handling.mode", &["", "fail"], "Skipping unreadable events"),
    UnsupportedSetting("inconsistent.schema.handling.mode", &["", "fail"], "Skipping the changes of unknown tables"),
];

pub(super) fn unsupported_keys() -> Vec<ConfigKey> {
    UNSUPPORTED.iter().map(|setting| setting.key(REMEDY)).collect()
}

/// Returns the names of the settings with which a copy needs Debezium itself. The configuration may be incomplete.
pub(crate) fn unsupported_settings(props: &Props) -> Vec<String> {
    let is_unsupported = |name: &str, value: &str| match name {
        SNAPSHOT_MODE => SnapshotMode::parse(value).is_none(),
        BIGINT_UNSIGNED_MODE => !value.is_empty() && BigintMode::parse(value) != Some(BigintMode::Precise),
        _ => UNSUPPORTED.iter().any(|setting| setting.0 == name && !setting.accepts(value)),
    };

    props.iter().filter(|(name, value)| is_unsupported(name, value.trim())).map(|(name, _)| name.clone()).collect()
}
