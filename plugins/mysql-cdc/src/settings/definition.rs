//! Defines the connector's settings. Those that Debezium also has keep its names.

use connect_api::Importance::{High, Low, Medium};
use connect_api::{ConfigDef, ConfigKey, ParsedValue, Type, Validator};
use connect_capture::definition::{self as shared, choice, key, list};
use connect_database_url::TlsMode;
use connect_sql::health::HEALTH_CHECKS_ENABLED;

use super::unsupported::unsupported_keys;
use super::{
    BIGINT_UNSIGNED_MODE, CASCADE_COPY_MAX_ROWS, CASCADE_EVENTS, DATABASE_EXCLUDE_LIST, DATABASE_HOSTNAME,
    DATABASE_INCLUDE_LIST, DATABASE_PORT, DATABASE_SERVER_ID, DATABASE_SSL_MODE, DATABASE_USER, MESSAGE_KEY_COLUMNS,
    SKIP_MESSAGES_WITHOUT_CHANGE, SNAPSHOT_MODE, SnapshotMode, TINYINT_MODE,
};
use crate::records::{BigintMode, TinyintMode};

pub(crate) fn definition() -> ConfigDef {
    connect_sql::grouped([
        ("Connection", connection()),
        ("Snapshot", snapshot()),
        ("Tables", tables()),
        ("Records", records()),
        ("Not Supported", unsupported_keys()),
    ])
}

fn connection() -> Vec<ConfigKey> {
    let tls_mode = Validator::text("one of disabled, preferred, required, verify_ca, verify_identity", |text| {
        text.is_empty() || TlsMode::parse(text).is_some()
    });
    let server_id = Validator::new("from 1 to 4294967295", |_, value| match value {
        Some(ParsedValue::Long(id)) if !(1..=i64::from(u32::MAX)).contains(id) => {
            Err(format!("must be from 1 to {}", u32::MAX))
        }
        _ => Ok(()),
    });

    vec![
        key(
            DATABASE_HOSTNAME,
            Type::String,
            High,
            "Host name or address of the server, or a comma-separated list of hosts to try in order.",
        )
        .validator(shared::hosts()),
        key(DATABASE_PORT, Type::Int, High, "Port of the server.")
            .default_value(3306)
            .validator(Validator::between(1, 65_535)),
        key(
            DATABASE_USER,
            Type::String,
            High,
            "Name of the database user. The user needs SELECT, REPLICATION SLAVE and REPLICATION CLIENT.",
        )
        .validator(Validator::non_empty()),
        shared::database_password(),
        key(
            DATABASE_SERVER_ID,
            Type::Long,
            Low,
            "ID of the connector as a replica, which no other server or replica may have. Random by default.",
        )
        .optional()
        .validator(server_id),
        key(
            DATABASE_SSL_MODE,
            Type::String,
            Medium,
            "Whether connections use TLS, and how the server certificate is verified. One of disabled, preferred (the \
             default), required, verify_ca, verify_identity.",
        )
        .optional()
        .validator(tls_mode),
        key(
            "database.ssl.truststore",
            Type::String,
            Medium,
            "Path to the trusted CA certificates: PEM, JKS or PKCS12.",
        )
        .optional(),
        key("database.ssl.truststore.password", Type::Password, Medium, "Password of the truststore.").optional(),
        key("database.ssl.keystore", Type::String, Medium, "Path to the client certificate and key: JKS or PKCS12.")
            .optional(),
        key("database.ssl.keystore.password", Type::Password, Medium, "Password of the keystore.").optional(),
        key(HEALTH_CHECKS_ENABLED, Type::Boolean, Low, "Whether to check the log's retention while no task runs.")
            .default_value(true),
    ]
}

fn snapshot() -> Vec<ConfigKey> {
    vec![
        choice(
            SNAPSHOT_MODE,
            Medium,
            SnapshotMode::WORDS,
            "initial",
            "When to read the existing rows. no_data omits them. With when_needed, they are read again if the server \
             no longer has the connector's position.",
        ),
        key(
            shared::SNAPSHOT_AUTOMATIC,
            Type::Boolean,
            Medium,
            "Whether to copy a table by itself when it is added, or when its rows have changed without events.",
        )
        .default_value(true),
        key(
            CASCADE_COPY_MAX_ROWS,
            Type::Long,
            Low,
            "The most rows that a table may have to be copied again after a foreign key's cascade. A larger table is \
             marked, and its copy is verified and repaired.",
        )
        .default_value(100_000)
        .validator(Validator::at_least(0)),
        key(
            CASCADE_EVENTS,
            Type::Boolean,
            Low,
            "Whether a cascade sends the keys of its parents, and a dropped or truncated partition its range, so that \
             only those rows are repaired. It only applies with record.format=blocks, and needs the JDBC sink with \
             positions.",
        )
        .default_value(false),
    ]
}

fn tables() -> Vec<ConfigKey> {
    vec![
        list(DATABASE_INCLUDE_LIST, High, "Regular expressions that match the databases (schemas) to capture."),
        list(DATABASE_EXCLUDE_LIST, Medium, "Regular expressions that match the databases to exclude."),
        shared::table_include_list(),
        shared::table_exclude_list(),
        shared::skipped_operations(),
        shared::provide_table_definitions(),
        shared::provide_table_shapes(),
        shared::provide_positions(),
        shared::record_format(),
    ]
}

fn records() -> Vec<ConfigKey> {
    let mut keys = vec![
        shared::topic_prefix(),
        shared::topic_delimiter(),
        shared::topic_hash_enabled(),
        shared::tombstones_on_delete(),
        key(
            SKIP_MESSAGES_WITHOUT_CHANGE,
            Type::Boolean,
            Medium,
            "Whether to skip updates that change no included column.",
        )
        .default_value(false),
        key(
            BIGINT_UNSIGNED_MODE,
            Type::String,
            Low,
            "The type for BIGINT UNSIGNED: precise (the default) for a Decimal, or long for Debezium's default of \
             int64, in which values from 2^63 on are negative. A copy cannot use long.",
        )
        .optional()
        .validator(Validator::text("precise or long", |text| text.is_empty() || BigintMode::parse(text).is_some())),
        key(TINYINT_MODE, Type::String, Low, "The type for a signed TINYINT: int16 (the default), or Debezium's int8.")
            .optional()
            .validator(Validator::text("int16 or int8", |text| text.is_empty() || TinyintMode::parse(text).is_some())),
        shared::extended_headers_enabled(),
        shared::compact_envelope(),
        shared::max_batch_size(),
    ];

    keys.extend(shared::columns().into_iter().filter(|key| key.name != MESSAGE_KEY_COLUMNS));
    keys
}
