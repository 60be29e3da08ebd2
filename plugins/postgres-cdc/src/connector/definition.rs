//! Defines the connector's own settings. Where Debezium has a setting, its name and type match.

use connect_api::{ConfigDef, ConfigKey, Importance, ParsedValue, Type, Validator};
use connect_capture::definition::{self as shared, choice, key, list, optional_choice};
pub(super) use connect_capture::definition::{
    DATABASE_HOSTNAME, DATABASE_PASSWORD, DATABASE_PORT, DATABASE_USER, MAX_BATCH_SIZE, PROVIDE_TABLE_DEFINITIONS,
    SNAPSHOT_AUTOMATIC, SNAPSHOT_MODE, TABLE_EXCLUDE_LIST, TABLE_INCLUDE_LIST,
};
use connect_sql::health::HEALTH_CHECKS_ENABLED;

use super::reselect::POST_PROCESSORS;
use super::unsupported::{REMEDY, unsupported_keys};
use crate::records::config_keys;

pub(super) const DATABASE_DBNAME: &str = "database.dbname";
pub(super) const DATABASE_SSLMODE: &str = "database.sslmode";
pub(super) const DATABASE_INITIAL_STATEMENTS: &str = "database.initial.statements";

pub(super) const PLUGIN_NAME: &str = "plugin.name";
pub(super) const SLOT_NAME: &str = "slot.name";
pub(super) const SLOT_DROP_ON_STOP: &str = "slot.drop.on.stop";
pub(super) const SLOT_FAILOVER: &str = "slot.failover";
pub(super) const SLOT_REPLACE_AUTOMATIC: &str = "slot.replace.automatic";
pub(super) const SLOT_STREAM_PARAMS: &str = "slot.stream.params";
pub(super) const SLOT_RETRY_DELAY_MS: &str = "slot.retry.delay.ms";
pub(super) const SLOT_RETENTION_WARNING_BYTES: &str = "slot.retention.warning.bytes";
pub(super) const OFFSET_MISMATCH_STRATEGY: &str = "offset.mismatch.strategy";
pub(super) const PUBLICATION_NAME: &str = "publication.name";
pub(super) const PUBLICATION_AUTOCREATE_MODE: &str = "publication.autocreate.mode";
pub(super) const PUBLISH_VIA_PARTITION_ROOT: &str = "publish.via.partition.root";
pub(super) const REPLICA_IDENTITY_AUTOMATIC: &str = "replica.identity.automatic";
pub(super) const REPLICA_IDENTITY_AUTOSET_VALUES: &str = "replica.identity.autoset.values";
pub(super) const STATUS_UPDATE_INTERVAL_MS: &str = "status.update.interval.ms";
pub(super) const LSN_FLUSH_MODE: &str = "lsn.flush.mode";
/// The older form of [`LSN_FLUSH_MODE`]. If both settings are present, this one is ignored.
pub(super) const FLUSH_LSN_SOURCE: &str = "flush.lsn.source";

pub(super) const SNAPSHOT_INCLUDE_COLLECTION_LIST: &str = "snapshot.include.collection.list";
/// Lists the tables that have a custom snapshot query. Each query is set in `<this name>.<table>`.
pub(super) const SNAPSHOT_SELECT_STATEMENT_OVERRIDES: &str = "snapshot.select.statement.overrides";
pub(super) const SNAPSHOT_LOCKING_MODE: &str = "snapshot.locking.mode";
pub(super) const SNAPSHOT_LOCK_TIMEOUT_MS: &str = "snapshot.lock.timeout.ms";
pub(super) const SNAPSHOT_MAX_THREADS: &str = "snapshot.max.threads";
pub(super) const SNAPSHOT_DELAY_MS: &str = "snapshot.delay.ms";
pub(super) const STREAMING_DELAY_MS: &str = "streaming.delay.ms";

pub(super) const SCHEMA_INCLUDE_LIST: &str = "schema.include.list";
pub(super) const SCHEMA_EXCLUDE_LIST: &str = "schema.exclude.list";
pub(super) const MESSAGE_PREFIX_INCLUDE_LIST: &str = "message.prefix.include.list";
pub(super) const MESSAGE_PREFIX_EXCLUDE_LIST: &str = "message.prefix.exclude.list";
pub(super) const PROVIDE_TRANSACTION_METADATA: &str = "provide.transaction.metadata";

pub(super) const SIGNAL_DATA_COLLECTION: &str = "signal.data.collection";
pub(super) const SIGNAL_ENABLED_CHANNELS: &str = "signal.enabled.channels";
pub(super) const INCREMENTAL_SNAPSHOT_CHUNK_SIZE: &str = "incremental.snapshot.chunk.size";
pub(super) const INCREMENTAL_SNAPSHOT_WATERMARKING_STRATEGY: &str = "incremental.snapshot.watermarking.strategy";

pub(super) const HEARTBEAT_INTERVAL_MS: &str = "heartbeat.interval.ms";
pub(super) const HEARTBEAT_ACTION_QUERY: &str = "heartbeat.action.query";
pub(super) const MAX_QUEUE_SIZE: &str = "max.queue.size";
pub(super) const MAX_QUEUE_SIZE_IN_BYTES: &str = "max.queue.size.in.bytes";

/// The value of `signal.enabled.channels` that enables the signal table.
pub(super) const SOURCE_CHANNEL: &str = "source";

/// Debezium modes that delegate snapshot decisions to a Java class or to its settings.
const JAVA_MODES: &[&str] = &["custom", "configuration_based"];

/// The maximum length of an identifier. PostgreSQL truncates longer ones.
const NAME_BYTES_MAX: usize = 63;

/// Returns the definitions of all settings.
pub(super) fn definition() -> ConfigDef {
    connect_sql::grouped([
        ("Connection", connection()),
        ("Replication", slot()),
        ("Snapshot", snapshot()),
        ("Tables", tables()),
        ("Signals", signals()),
        ("Heartbeats and Batching", heartbeats_and_batching()),
        ("Records", config_keys()),
        ("Not Supported", unsupported_keys()),
    ])
}

/// Returns the definitions of the settings that the slot monitor reads.
pub(super) fn monitor_definition() -> ConfigDef {
    let is_monitored =
        |key: &ConfigKey| [SLOT_NAME, SLOT_RETENTION_WARNING_BYTES, HEALTH_CHECKS_ENABLED].contains(&key.name.as_str());

    connection().into_iter().chain(slot().into_iter().filter(is_monitored)).fold(ConfigDef::new(), ConfigDef::define)
}

/// Defines a duration setting in milliseconds.
fn milliseconds(name: &str, default: i64, documentation: &str) -> ConfigKey {
    key(name, Type::Long, Importance::Low, documentation).default_value(default).validator(Validator::at_least(0))
}

fn connection() -> Vec<ConfigKey> {
    use Importance::{High, Low, Medium};
    vec![
        key(
            DATABASE_HOSTNAME,
            Type::String,
            High,
            "Host name or address of the PostgreSQL server, or a comma-separated list of hosts to try in order.",
        )
        .validator(shared::hosts()),
        key(DATABASE_PORT, Type::Int, High, "Port of the PostgreSQL server.")
            .default_value(5432)
            .validator(Validator::between(1, 65_535)),
        key(DATABASE_USER, Type::String, High, "Name of the database user. The user needs the replication privilege.")
            .validator(Validator::non_empty()),
        shared::database_password(),
        key(DATABASE_DBNAME, Type::String, High, "Name of the database to capture changes from.")
            .validator(Validator::non_empty()),
        choice(
            DATABASE_SSLMODE,
            Medium,
            &["disable", "allow", "prefer", "require", "verify-ca", "verify-full"],
            "prefer",
            "Whether connections use TLS, and how the server certificate is verified.",
        ),
        key("database.sslrootcert", Type::String, Medium, "Path to a file with the trusted CA certificates.")
            .optional(),
        key("database.sslcert", Type::String, Medium, "Path to the client certificate file.").optional(),
        key("database.sslkey", Type::String, Medium, "Path to the private key of the client certificate.").optional(),
        key("database.sslpassword", Type::Password, Medium, "Password of the client's private key.").optional(),
        key(
            DATABASE_INITIAL_STATEMENTS,
            Type::String,
            Low,
            "Semicolon-separated SQL statements to run at the start of every session except the replication \
             session. Write a literal semicolon as two semicolons.",
        )
        .optional(),
    ]
}

fn slot() -> Vec<ConfigKey> {
    use Importance::{Low, Medium};
    let slot_name = Validator::text("up to 63 lowercase letters, digits and underscores", |text| {
        let is_allowed = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '_';
        !text.is_empty() && text.len() <= NAME_BYTES_MAX && text.chars().all(is_allowed)
    });
    let plugin = Validator::new("pgoutput", |_, value| match value {
        Some(ParsedValue::String(text)) if !text.eq_ignore_ascii_case("pgoutput") => Err(format!(
            "{text} is not supported; use pgoutput, which is built into PostgreSQL, or omit this setting. An \
             existing {text} slot cannot be converted, so also choose a different {SLOT_NAME}"
        )),
        _ => Ok(()),
    });
    vec![
        key(PLUGIN_NAME, Type::String, Medium, "The logical decoding output plugin. Only pgoutput is supported.")
            .default_value("pgoutput")
            .validator(plugin),
        key(
            SLOT_NAME,
            Type::String,
            Medium,
            "Name of the replication slot, which retains changes until the connector has read them. Each connector \
             needs its own. The slot is created if it does not exist.",
        )
        .default_value("debezium")
        .validator(slot_name),
        key(
            SLOT_DROP_ON_STOP,
            Type::Boolean,
            Medium,
            "Whether to drop the replication slot whenever the task stops. Changes are then lost while it is stopped, \
             so it can start again only with snapshot.mode=when_needed. Use this only for testing.",
        )
        .default_value(false),
        key(
            SLOT_FAILOVER,
            Type::Boolean,
            Medium,
            "Whether the slot is a failover slot, which is synchronized to standbys. Requires PostgreSQL 17 or later. \
             By default, it is one while no standby holds it back.",
        )
        .optional(),
        key(
            SLOT_REPLACE_AUTOMATIC,
            Type::Boolean,
            Low,
            "Whether to replace a lost slot and copy all tables again without a request. Requires snapshot.automatic.",
        )
        .default_value(false),
        key(
            SLOT_STREAM_PARAMS,
            Type::String,
            Low,
            "Additional options for pgoutput, in the form NAME=VALUE;NAME=VALUE.",
        )
        .optional(),
        milliseconds(SLOT_RETRY_DELAY_MS, 10_000, "Maximum delay between connection attempts, in milliseconds."),
        choice(
            OFFSET_MISMATCH_STRATEGY,
            Low,
            &["no_validation", "trust_offset", "trust_slot", "trust_greater_lsn"],
            "no_validation",
            "What to do if the slot is ahead of the stored offset. With trust_slot and trust_greater_lsn, the \
             connector resumes from the slot and skips the missing changes. Otherwise it fails, except that \
             no_validation accepts a slot that is ahead of an offset written by Debezium.",
        ),
        key(PUBLICATION_NAME, Type::String, Medium, "Name of the publication that defines which tables are streamed.")
            .default_value("dbz_publication")
            .validator(Validator::non_empty()),
        key(
            PUBLICATION_AUTOCREATE_MODE,
            Type::String,
            Medium,
            "How to create a missing publication. By default it has the captured tables, and follows them as they come \
             and go. An existing publication that no connector has created this way is used as it is. filtered also \
             adds tables to such a publication. all_tables includes every table, which requires a superuser and makes \
             updates and deletes fail on tables without a key. no_tables creates an empty publication, and disabled \
             none.",
        )
        .optional()
        .validator(optional_choice(&["disabled", "all_tables", "filtered", "no_tables"])),
        key(
            PUBLISH_VIA_PARTITION_ROOT,
            Type::Boolean,
            Medium,
            "Whether a newly created publication publishes changes to partitions under the name of the root table. It \
             also applies to an initial_only snapshot.",
        )
        .default_value(false),
        key(
            REPLICA_IDENTITY_AUTOMATIC,
            Type::Boolean,
            Medium,
            "Whether to set REPLICA IDENTITY FULL on each captured table where that is safe, so that it needs no \
             primary key. Updates and deletes then write more WAL.",
        )
        .default_value(false),
        list(
            REPLICA_IDENTITY_AUTOSET_VALUES,
            Medium,
            "Replica identities to set on matching tables, for example REGEX:FULL,REGEX:DEFAULT. With FULL, events \
             have the entire row before the change. The other identities are NOTHING, and INDEX followed by an index \
             name. The user must own the tables.",
        ),
        key(
            STATUS_UPDATE_INTERVAL_MS,
            Type::Int,
            Medium,
            "How often to report the flushed LSN to the server, in milliseconds.",
        )
        .default_value(10_000)
        .validator(Validator::at_least(1)),
        key(
            LSN_FLUSH_MODE,
            Type::String,
            Low,
            "Controls LSN flushing. With manual, the connector never reports a flushed LSN to the server.",
        )
        .optional()
        .validator(Validator::text("one of connector, connector_and_driver, manual", |text| {
            ["connector", "connector_and_driver", "manual"].iter().any(|word| text.eq_ignore_ascii_case(word))
        })),
        key(FLUSH_LSN_SOURCE, Type::Boolean, Low, "Setting this to false is equivalent to lsn.flush.mode=manual.")
            .default_value(true),
        key(
            SLOT_RETENTION_WARNING_BYTES,
            Type::Long,
            Low,
            "The connector is reported as at risk once its slot retains this many bytes of WAL. Set it well below the \
             free space on the server's WAL disk. 0 disables the warning.",
        )
        .default_value(5_000_000_000_i64)
        .validator(Validator::at_least(0)),
        key(
            HEALTH_CHECKS_ENABLED,
            Type::Boolean,
            Low,
            "Whether a worker logs in every 10 seconds to check the slot, even while the connector is stopped. Turn it \
             off to let a serverless database sleep. Nothing then warns about the WAL that the slot retains.",
        )
        .default_value(true),
    ]
}

/// Returns a validator that accepts one of `modes` and gives a specific error for Debezium modes that need Java
/// classes.
fn one_of_excluding_java_modes(modes: &[&str]) -> Validator {
    let rejects_java_modes = Validator::new("a mode that does not need Java", |_, value| match value {
        Some(ParsedValue::String(text)) if JAVA_MODES.iter().any(|mode| text.eq_ignore_ascii_case(mode)) => {
            Err(format!("{text} is not supported. {REMEDY}"))
        }
        _ => Ok(()),
    });
    rejects_java_modes.and(Validator::one_of_ignoring_case(modes))
}

fn snapshot() -> Vec<ConfigKey> {
    use Importance::{Low, Medium};
    let modes = ["initial", "always", "no_data", "initial_only", "when_needed", "never", "exported"];
    let locking_modes = ["none", "shared"];
    vec![
        choice(
            SNAPSHOT_MODE,
            Medium,
            &modes,
            "initial",
            "When to take a snapshot of the existing rows. initial: on the first start. always: on every start. \
             when_needed: on the first start, and when the slot is missing changes. no_data: never. initial_only: on \
             the first start, without streaming afterwards.",
        )
        .validator(one_of_excluding_java_modes(&modes)),
        list(
            SNAPSHOT_INCLUDE_COLLECTION_LIST,
            Medium,
            "Regular expressions that match the tables to include in the snapshot.",
        ),
        list(
            SNAPSHOT_SELECT_STATEMENT_OVERRIDES,
            Medium,
            "Tables that use a custom snapshot query. Set each query in \
             snapshot.select.statement.overrides.SCHEMA.TABLE.",
        ),
        choice(
            SNAPSHOT_LOCKING_MODE,
            Low,
            &locking_modes,
            "none",
            "Whether to lock tables against schema changes until the snapshot has read them.",
        )
        .validator(one_of_excluding_java_modes(&locking_modes)),
        milliseconds(
            SNAPSHOT_LOCK_TIMEOUT_MS,
            10_000,
            "How long the snapshot waits for a table lock, in milliseconds.",
        ),
        key(
            SNAPSHOT_MAX_THREADS,
            Type::Int,
            Medium,
            "Number of sessions that read a table at once, up to 32. An empty value means the default, with a \
             warning.",
        )
        .default_value(1),
        key(
            SNAPSHOT_AUTOMATIC,
            Type::Boolean,
            Medium,
            "Whether to copy a table by itself when it is added, or when its rows have changed without events. By \
             default, only a table that was never sent is copied.",
        )
        .optional(),
        milliseconds(SNAPSHOT_DELAY_MS, 0, "How long to wait before starting the snapshot, in milliseconds."),
        milliseconds(
            STREAMING_DELAY_MS,
            0,
            "How long to wait after the snapshot before streaming starts, in milliseconds.",
        ),
    ]
}

fn tables() -> Vec<ConfigKey> {
    use Importance::{High, Low, Medium};
    vec![
        shared::table_include_list(),
        shared::table_exclude_list(),
        list(SCHEMA_INCLUDE_LIST, High, "Regular expressions that match the schemas to capture."),
        list(SCHEMA_EXCLUDE_LIST, Medium, "Regular expressions that match the schemas to exclude."),
        list(
            MESSAGE_PREFIX_INCLUDE_LIST,
            Medium,
            "Regular expressions that match the prefixes of the logical decoding messages to capture.",
        ),
        list(
            MESSAGE_PREFIX_EXCLUDE_LIST,
            Medium,
            "Regular expressions that match the prefixes of the logical decoding messages to exclude.",
        ),
        shared::skipped_operations(),
        shared::provide_table_definitions(),
        shared::provide_table_shapes(),
        shared::provide_positions(),
        shared::record_format(),
        key(
            POST_PROCESSORS,
            Type::String,
            Low,
            "Comma-separated names of post processors, each with its class in post.processors.NAME.type. Only \
             ReselectColumnsPostProcessor is supported, which reads the large values that an update omits. By default, \
             the connector reads them too, unless the row has changed again. An empty value turns that off.",
        )
        .optional(),
        key(
            PROVIDE_TRANSACTION_METADATA,
            Type::Boolean,
            Low,
            "Whether to emit transaction boundary events and add transaction metadata to change events.",
        )
        .default_value(false),
    ]
}

fn signals() -> Vec<ConfigKey> {
    use Importance::{Low, Medium};
    let channels = Validator::new("source", |_, value| match value {
        Some(ParsedValue::List(channels)) => match channels.iter().find(|channel| *channel != SOURCE_CHANNEL) {
            Some(other) => Err(format!(
                "the signal channel {other} is not supported; signals are only read from the table in \
                 {SIGNAL_DATA_COLLECTION}. {REMEDY}"
            )),
            None => Ok(()),
        },
        _ => Ok(()),
    });
    vec![
        key(
            SIGNAL_DATA_COLLECTION,
            Type::String,
            Medium,
            "The signal table used to request incremental snapshots, in the form SCHEMA.TABLE.",
        )
        .optional(),
        key(
            SIGNAL_ENABLED_CHANNELS,
            Type::List,
            Medium,
            "Enabled signal channels. Only source is supported. If it is not listed, signals are ignored.",
        )
        .default_value(SOURCE_CHANNEL)
        .validator(channels),
        key(
            INCREMENTAL_SNAPSHOT_CHUNK_SIZE,
            Type::Int,
            Medium,
            "Number of rows that an incremental snapshot reads per chunk.",
        )
        .default_value(1024)
        .validator(Validator::at_least(1)),
        choice(
            INCREMENTAL_SNAPSHOT_WATERMARKING_STRATEGY,
            Low,
            &["insert_insert", "insert_delete"],
            "insert_insert",
            "How to write watermarks to the signal table. insert_insert adds two rows per chunk; insert_delete adds \
             one row and then deletes it.",
        ),
    ]
}

fn heartbeats_and_batching() -> Vec<ConfigKey> {
    use Importance::{Low, Medium};
    vec![
        key(
            HEARTBEAT_INTERVAL_MS,
            Type::Int,
            Medium,
            "How often to emit a heartbeat record, in milliseconds. 0 disables heartbeats.",
        )
        .default_value(0)
        .validator(Validator::at_least(0)),
        key(HEARTBEAT_ACTION_QUERY, Type::String, Low, "SQL statement to run on each heartbeat.").optional(),
        shared::max_batch_size(),
        key(MAX_QUEUE_SIZE, Type::Int, Medium, "Maximum number of replication messages to buffer.")
            .default_value(8192)
            .validator(Validator::at_least(1)),
        key(
            MAX_QUEUE_SIZE_IN_BYTES,
            Type::Long,
            Medium,
            "Maximum total size of buffered replication messages, in bytes, up to 1 GiB. 0 means 16 MiB.",
        )
        .default_value(0)
        .validator(Validator::at_least(0)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Also checks the definition itself: `define` panics on duplicate names and invalid defaults.
    #[test]
    fn defaults_match_debezium() {
        let definition = definition();
        let default = |name: &str| definition.key(name).and_then(ConfigKey::default_text);
        for (name, text) in [
            (SLOT_NAME, "debezium"),
            (PUBLICATION_NAME, "dbz_publication"),
            (SNAPSHOT_MODE, "initial"),
            (OFFSET_MISMATCH_STRATEGY, "no_validation"),
            (HEARTBEAT_INTERVAL_MS, "0"),
            (INCREMENTAL_SNAPSHOT_CHUNK_SIZE, "1024"),
            ("tombstones.on.delete", "true"),
        ] {
            assert_eq!(default(name).as_deref(), Some(text), "{name}");
        }
    }
}
