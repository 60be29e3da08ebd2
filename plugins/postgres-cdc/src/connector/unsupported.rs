//! Defines the Debezium settings that affect the records or their delivery but that this connector does not support.
//!
//! These settings are rejected, because ignoring them would silently change the connector's behavior. Settings that
//! only tune the Java implementation are left undefined and have no effect.
//!
//! A rejection also selects Debezium's JAR if it is installed. A setting that leaves this list must keep doing so,
//! which `src/runtime/plugin_runtime/tests/released.rs` checks.

use connect_api::ConfigKey;
use connect_capture::UnsupportedSetting;

/// The remedy for any unsupported setting.
pub(super) const REMEDY: &str =
    "To use Debezium itself, put its JAR in plugin.path and set java.process=connector (docs/guides/java-plugins.md)";

const UNSUPPORTED: &[UnsupportedSetting] = &[
    UnsupportedSetting("notification.enabled.channels", &[""], "Notifications"),
    UnsupportedSetting(
        "database.connection.factory.class",
        &[""],
        "Authentication through a Java class, such as for AWS IAM,",
    ),
    UnsupportedSetting::CONVERTERS,
    UnsupportedSetting(
        "topic.naming.strategy",
        &["", "io.debezium.schema.SchemaTopicNamingStrategy"],
        "A custom topic naming strategy class",
    ),
    UnsupportedSetting(
        "sourceinfo.struct.maker",
        &["", "io.debezium.connector.postgresql.PostgresSourceInfoStructMaker"],
        "A custom Java class for the source block",
    ),
    UnsupportedSetting(
        "transaction.metadata.factory",
        &["", "io.debezium.pipeline.txmetadata.DefaultTransactionMetadataFactory"],
        "A custom Java class for transaction metadata",
    ),
    UnsupportedSetting::FAILURE_HANDLING,
    UnsupportedSetting::SYSTEM_TABLES,
    UnsupportedSetting("xmin.fetch.interval.ms", &["", "0"], "The xmin field of the source block"),
    UnsupportedSetting::SNAPSHOT_QUERY,
    UnsupportedSetting::OPENLINEAGE,
];

/// Returns definitions that accept only the no-op values and give a remedy for all others.
pub(super) fn unsupported_keys() -> Vec<ConfigKey> {
    UNSUPPORTED.iter().map(|setting| setting.key(REMEDY)).collect()
}

#[cfg(test)]
mod tests {
    use connect_api::ConfigDef;
    use connect_api::testing::props;

    use super::*;

    #[test]
    fn unsupported_values_are_rejected_with_remedy() {
        let definition = unsupported_keys().into_iter().fold(ConfigDef::new(), ConfigDef::define);
        for UnsupportedSetting(name, no_op_values, _) in UNSUPPORTED {
            for text in *no_op_values {
                assert!(definition.parse(&props([(*name, *text)])).is_ok(), "{name}={text}");
            }
            let error = definition.parse(&props([(*name, "other")])).unwrap_err();
            assert!(error.message().starts_with(*name) && error.message().contains("java.process"), "{error}");
        }
    }

    /// Debezium defines this setting for all databases, but does not read comments from PostgreSQL.
    #[test]
    fn settings_that_debezium_ignores_are_accepted() {
        let definition = unsupported_keys().into_iter().fold(ConfigDef::new(), ConfigDef::define);
        assert!(definition.parse(&props([("include.schema.comments", "true")])).is_ok());
    }
}
