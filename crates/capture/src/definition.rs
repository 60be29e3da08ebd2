//! Defines the settings that the connectors share. Where Debezium has a setting, its name, type and default match.

use connect_api::Importance::{High, Low, Medium};
use connect_api::{ConfigKey, Importance, Type, Validator};

use crate::modes::NameMode;

pub const DATABASE_HOSTNAME: &str = "database.hostname";
pub const DATABASE_PORT: &str = "database.port";
pub const DATABASE_USER: &str = "database.user";
pub const DATABASE_PASSWORD: &str = "database.password";
pub const SNAPSHOT_MODE: &str = "snapshot.mode";
pub const SNAPSHOT_AUTOMATIC: &str = "snapshot.automatic";
pub const TABLE_INCLUDE_LIST: &str = "table.include.list";
pub const TABLE_EXCLUDE_LIST: &str = "table.exclude.list";
pub const SKIPPED_OPERATIONS: &str = "skipped.operations";
pub const PROVIDE_POSITIONS: &str = "provide.positions";
pub const PROVIDE_TABLE_DEFINITIONS: &str = "provide.table.definitions";
pub const PROVIDE_TABLE_SHAPES: &str = "provide.table.shapes";
pub const MAX_BATCH_SIZE: &str = "max.batch.size";
pub const RECORD_FORMAT: &str = "record.format";
/// The value of [`RECORD_FORMAT`] that enables blocks.
pub const BLOCKS: &str = "blocks";

pub const TOPIC_PREFIX: &str = "topic.prefix";
pub const TOPIC_DELIMITER: &str = "topic.delimiter";
pub const TOPIC_HASH_ENABLED: &str = connect_copy::topic_name::HASH_SETTING;
pub const TOMBSTONES_ON_DELETE: &str = "tombstones.on.delete";
pub const SKIP_MESSAGES_WITHOUT_CHANGE: &str = "skip.messages.without.change";
pub const EXTENDED_HEADERS_ENABLED: &str = "extended.headers.enabled";
pub const COMPACT_ENVELOPE: &str = "compact.envelope";
pub const COLUMN_INCLUDE_LIST: &str = "column.include.list";
pub const COLUMN_EXCLUDE_LIST: &str = "column.exclude.list";
pub const COLUMN_PROPAGATE_SOURCE_TYPE: &str = "column.propagate.source.type";
pub const DATATYPE_PROPAGATE_SOURCE_TYPE: &str = "datatype.propagate.source.type";
pub const MESSAGE_KEY_COLUMNS: &str = "message.key.columns";
pub const SCHEMA_NAME_ADJUSTMENT_MODE: &str = "schema.name.adjustment.mode";
pub const FIELD_NAME_ADJUSTMENT_MODE: &str = "field.name.adjustment.mode";

const TOPIC_NAME: &str = "a string of letters, digits, dots, hyphens and underscores";

pub fn key(name: &str, setting_type: Type, importance: Importance, documentation: &str) -> ConfigKey {
    ConfigKey::new(name, setting_type, importance, documentation)
}

/// Defines a setting whose value must be one of `words`.
pub fn choice(name: &str, importance: Importance, words: &[&str], default: &str, documentation: &str) -> ConfigKey {
    let documentation = format!("{documentation} One of {}.", words.join(", "));
    key(name, Type::String, importance, &documentation)
        .default_value(default)
        .validator(Validator::one_of_ignoring_case(words))
}

/// Accepts one of `words`, for a setting whose absence has a meaning of its own.
pub fn optional_choice(words: &'static [&'static str]) -> Validator {
    Validator::text(&format!("one of {}", words.join(", ")), |text| {
        words.iter().any(|it| text.eq_ignore_ascii_case(it))
    })
}

pub fn list(name: &str, importance: Importance, documentation: &str) -> ConfigKey {
    key(name, Type::List, importance, documentation).default_value("")
}

pub fn hosts() -> Validator {
    Validator::text("a host name or address, or a comma-separated list of them", |text| {
        !text.is_empty() && !text.contains(['/', '?', ' '])
    })
}

pub fn topic_part() -> Validator {
    Validator::text(TOPIC_NAME, |text| !text.is_empty() && has_only_topic_chars(text))
}

pub fn optional_topic() -> Validator {
    Validator::text(TOPIC_NAME, has_only_topic_chars)
}

fn has_only_topic_chars(text: &str) -> bool {
    text.chars().all(|ch| ch.is_ascii_alphanumeric() || "._-".contains(ch))
}

pub fn database_password() -> ConfigKey {
    key(DATABASE_PASSWORD, Type::Password, High, "Password of the database user.").optional()
}

pub fn table_include_list() -> ConfigKey {
    list(
        TABLE_INCLUDE_LIST,
        High,
        "Regular expressions that match the tables to capture, in the form SCHEMA.TABLE. Each must match an entire \
         name.",
    )
}

pub fn table_exclude_list() -> ConfigKey {
    list(TABLE_EXCLUDE_LIST, Medium, "Regular expressions that match the tables to exclude.")
}

pub fn skipped_operations() -> ConfigKey {
    // Debezium also accepts `r`, although read events are never skipped.
    let operations = Validator::list_of(&["c", "u", "d", "t", "r", "none"]);

    key(
        SKIPPED_OPERATIONS,
        Type::List,
        Low,
        "Operations to skip: c (insert), u (update), d (delete), t (truncate), or none. Unless you set this, a connector \
         with an outbox router skips truncations, and one for a compacted topic only marks its table.",
    )
    .default_value("none")
    .validator(operations)
}

pub fn provide_table_definitions() -> ConfigKey {
    key(
        PROVIDE_TABLE_DEFINITIONS,
        Type::Boolean,
        Low,
        "Whether to send an event without a row for a table that is empty or whose columns have changed.",
    )
    .default_value(false)
}

pub fn provide_table_shapes() -> ConfigKey {
    key(
        PROVIDE_TABLE_SHAPES,
        Type::Boolean,
        Low,
        "Whether definition events state the structure, renames and drops of tables, for a sink that follows them. \
             Requires provide.positions.",
    )
    .default_value(false)
}

pub fn provide_positions() -> ConfigKey {
    key(
        PROVIDE_POSITIONS,
        Type::Boolean,
        Low,
        "Whether events have a header with which a sink applies each change once. Requires \
             provide.table.definitions.",
    )
    .default_value(false)
}

pub fn record_format() -> ConfigKey {
    choice(
        RECORD_FORMAT,
        Low,
        &["events", BLOCKS],
        "events",
        "Whether a record has one change event, or a block of rows that only the sink of a copy can read. Blocks \
         require provide.positions and value.converter=connect.node.BlockConverter, and exclude transforms, \
         provide.transaction.metadata and signal.data.collection.",
    )
}

pub fn max_batch_size() -> ConfigKey {
    key(MAX_BATCH_SIZE, Type::Int, Medium, "Maximum number of events per batch.")
        .default_value(2048)
        .validator(Validator::at_least(1))
}

pub fn topic_prefix() -> ConfigKey {
    key(
        TOPIC_PREFIX,
        Type::String,
        High,
        "Logical name of the database, used as the topic prefix and to identify offsets.",
    )
    .validator(topic_part())
}

pub fn topic_delimiter() -> ConfigKey {
    key(TOPIC_DELIMITER, Type::String, Low, "Delimiter between the parts of a topic name.")
        .default_value(".")
        .validator(topic_part())
}

pub fn topic_hash_enabled() -> ConfigKey {
    key(
        TOPIC_HASH_ENABLED,
        Type::Boolean,
        Low,
        "Whether a topic ends with a hash if Kafka does not allow its table's name. Otherwise such characters only \
         become _, so tables can share a topic. Set it before the first start.",
    )
    .default_value(false)
}

pub fn tombstones_on_delete() -> ConfigKey {
    key(TOMBSTONES_ON_DELETE, Type::Boolean, Medium, "Whether each delete event is followed by a tombstone.")
        .default_value(true)
}

pub fn extended_headers_enabled() -> ConfigKey {
    key(EXTENDED_HEADERS_ENABLED, Type::Boolean, Low, "Whether to add headers that identify the connector and its run.")
        .default_value(true)
}

pub fn compact_envelope() -> ConfigKey {
    key(COMPACT_ENVELOPE, Type::Boolean, Low, "Whether events omit redundant and rarely used metadata fields.")
        .default_value(false)
}

/// Returns the settings that select, describe and name columns.
pub fn columns() -> Vec<ConfigKey> {
    let list = |name, documentation| list(name, Medium, documentation);
    vec![
        list(
            COLUMN_INCLUDE_LIST,
            "Regular expressions that match the columns to include, in the form SCHEMA.TABLE.COLUMN.",
        ),
        list(COLUMN_EXCLUDE_LIST, "Regular expressions that match the columns to exclude."),
        list(
            COLUMN_PROPAGATE_SOURCE_TYPE,
            "Regular expressions that match the columns whose source type is added to their schema parameters.",
        ),
        list(
            DATATYPE_PROPAGATE_SOURCE_TYPE,
            "Regular expressions that match the data types whose source type is added to schema parameters, in the \
             form SCHEMA.TABLE.TYPE.",
        ),
        key(
            MESSAGE_KEY_COLUMNS,
            Type::String,
            Medium,
            "Columns to use as the record key instead of the primary key, in the form \
             TABLE:COLUMN,COLUMN;TABLE:COLUMN.",
        )
        .optional(),
        choice(
            SCHEMA_NAME_ADJUSTMENT_MODE,
            Low,
            NameMode::WORDS,
            "none",
            "How to replace characters in schema names that Avro does not allow.",
        ),
        choice(
            FIELD_NAME_ADJUSTMENT_MODE,
            Low,
            NameMode::WORDS,
            "none",
            "How to replace characters in field names that Avro does not allow.",
        ),
    ]
}
