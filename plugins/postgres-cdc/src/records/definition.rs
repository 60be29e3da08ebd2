//! Defines the record format settings. Names, types and defaults match Debezium's.

use connect_api::{ConfigKey, Importance, Type, Validator};

use super::modes::{BinaryMode, DecimalMode, FailureMode, HstoreMode, IntervalMode, NameMode, TimeMode};

pub(super) const TOPIC_PREFIX: &str = "topic.prefix";
pub(super) const TOPIC_DELIMITER: &str = "topic.delimiter";
pub(super) const TOPIC_TRANSACTION: &str = "topic.transaction";
pub(super) const TOPIC_HEARTBEAT_NAME: &str = "topic.heartbeat.name";
pub(super) const TOPIC_HEARTBEAT_PREFIX: &str = "topic.heartbeat.prefix";
pub(super) const TOMBSTONES_ON_DELETE: &str = "tombstones.on.delete";
pub(super) const SKIP_MESSAGES_WITHOUT_CHANGE: &str = "skip.messages.without.change";
pub(super) const EXTENDED_HEADERS_ENABLED: &str = "extended.headers.enabled";
pub(super) const COMPACT_ENVELOPE: &str = "compact.envelope";

pub(super) const SKIP_NULLABLE_INDEXES: &str = "message.key.skip.nullable.indexes";
pub(super) const COLUMN_INCLUDE_LIST: &str = "column.include.list";
pub(super) const COLUMN_EXCLUDE_LIST: &str = "column.exclude.list";
pub(super) const COLUMN_PROPAGATE_SOURCE_TYPE: &str = "column.propagate.source.type";
pub(super) const DATATYPE_PROPAGATE_SOURCE_TYPE: &str = "datatype.propagate.source.type";
pub(super) const MESSAGE_KEY_COLUMNS: &str = "message.key.columns";
pub(super) const SCHEMA_NAME_ADJUSTMENT_MODE: &str = "schema.name.adjustment.mode";
pub(super) const FIELD_NAME_ADJUSTMENT_MODE: &str = "field.name.adjustment.mode";

pub(super) const EXACT_VALUES: &str = "exact.values";
pub(super) const DECIMAL_HANDLING_MODE: &str = "decimal.handling.mode";
pub(super) const MONEY_FRACTION_DIGITS: &str = "money.fraction.digits";
pub(super) const TIME_PRECISION_MODE: &str = "time.precision.mode";
pub(super) const INTERVAL_HANDLING_MODE: &str = "interval.handling.mode";
pub(super) const HSTORE_HANDLING_MODE: &str = "hstore.handling.mode";
pub(super) const BINARY_HANDLING_MODE: &str = "binary.handling.mode";
pub(super) const EVENT_CONVERTING_FAILURE_HANDLING_MODE: &str = "event.converting.failure.handling.mode";
pub(super) const INCLUDE_UNKNOWN_DATATYPES: &str = "include.unknown.datatypes";
pub(super) const UNAVAILABLE_VALUE_PLACEHOLDER: &str = "unavailable.value.placeholder";

const HEARTBEAT_PREFIX: &str = "__debezium-heartbeat";
/// The maximum of `money.fraction.digits`. No PostgreSQL currency has more fraction digits.
const MAX_MONEY_DIGITS: i32 = 18;

/// Returns the definitions of the settings that [`RecordSettings`](super::RecordSettings) reads, to add to the
/// connector's definition.
pub fn config_keys() -> Vec<ConfigKey> {
    [topics(), columns(), values()].into_iter().flatten().collect()
}

pub(crate) fn key(name: &str, setting_type: Type, importance: Importance, documentation: &str) -> ConfigKey {
    ConfigKey::new(name, setting_type, importance, documentation)
}

/// Defines a setting whose value must be one of `words`.
pub(crate) fn choice(
    name: &str,
    importance: Importance,
    words: &[&str],
    default: &str,
    documentation: &str,
) -> ConfigKey {
    let documentation = format!("{documentation} One of {}.", words.join(", "));
    key(name, Type::String, importance, &documentation)
        .default_value(default)
        .validator(Validator::one_of_ignoring_case(words))
}

fn topics() -> Vec<ConfigKey> {
    use Importance::{High, Low, Medium};
    const NAME: &str = "a string of letters, digits, dots, hyphens and underscores";
    let has_valid_chars = |text: &str| text.chars().all(|ch| ch.is_ascii_alphanumeric() || "._-".contains(ch));
    let name = || Validator::text(NAME, move |text| !text.is_empty() && has_valid_chars(text));
    vec![
        key(
            TOPIC_PREFIX,
            Type::String,
            High,
            "Logical name of the database, used as the topic prefix and to identify offsets.",
        )
        .validator(name()),
        key(TOPIC_DELIMITER, Type::String, Low, "Delimiter between the parts of a topic name.")
            .default_value(".")
            .validator(name()),
        key(
            TOPIC_TRANSACTION,
            Type::String,
            Low,
            "Name of the transaction metadata topic, which is appended to topic.prefix.",
        )
        .default_value("transaction")
        .validator(name()),
        key(
            TOPIC_HEARTBEAT_NAME,
            Type::String,
            Low,
            "Full name of the heartbeat topic. If empty, the name is built from topic.heartbeat.prefix and \
             topic.prefix.",
        )
        .optional()
        .validator(Validator::text(NAME, has_valid_chars)),
        key(
            TOPIC_HEARTBEAT_PREFIX,
            Type::String,
            Low,
            "Text that precedes topic.prefix in the name of the heartbeat topic.",
        )
        .default_value(HEARTBEAT_PREFIX)
        .validator(name()),
        key(TOMBSTONES_ON_DELETE, Type::Boolean, Medium, "Whether each delete event is followed by a tombstone.")
            .default_value(true),
        key(
            SKIP_MESSAGES_WITHOUT_CHANGE,
            Type::Boolean,
            Medium,
            "Whether to skip updates that change no included column. Requires REPLICA IDENTITY FULL.",
        )
        .default_value(false),
        key(
            EXTENDED_HEADERS_ENABLED,
            Type::Boolean,
            Low,
            "Whether to add headers that identify the connector and its run.",
        )
        .default_value(true),
        key(
            SKIP_NULLABLE_INDEXES,
            Type::Boolean,
            Low,
            "Whether a unique index replaces a missing primary key only if all of its columns are NOT NULL.",
        )
        .default_value(false),
        key(COMPACT_ENVELOPE, Type::Boolean, Low, "Whether events omit redundant and rarely used metadata fields.")
            .default_value(false),
    ]
}

fn columns() -> Vec<ConfigKey> {
    use Importance::{Low, Medium};
    let list = |name, documentation| key(name, Type::List, Medium, documentation).default_value("");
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

fn values() -> Vec<ConfigKey> {
    use Importance::{Low, Medium};
    vec![
        choice(
            DECIMAL_HANDLING_MODE,
            Medium,
            DecimalMode::WORDS,
            "precise",
            "How to represent decimal and money values.",
        ),
        key(MONEY_FRACTION_DIGITS, Type::Short, Low, "Number of digits after the decimal point in money values.")
            .default_value(2)
            .validator(Validator::between(0, MAX_MONEY_DIGITS)),
        choice(
            TIME_PRECISION_MODE,
            Medium,
            TimeMode::WORDS,
            "adaptive",
            "How to represent dates and times without a time zone.",
        ),
        choice(INTERVAL_HANDLING_MODE, Low, IntervalMode::WORDS, "numeric", "How to represent intervals."),
        choice(HSTORE_HANDLING_MODE, Low, HstoreMode::WORDS, "json", "How to represent hstore values."),
        choice(BINARY_HANDLING_MODE, Low, BinaryMode::WORDS, "bytes", "How to represent binary values."),
        choice(
            EVENT_CONVERTING_FAILURE_HANDLING_MODE,
            Medium,
            FailureMode::WORDS,
            "fail",
            "What to do if a value cannot be converted: fail the task, send null and log a warning, or send null \
             silently.",
        ),
        key(
            EXACT_VALUES,
            Type::Boolean,
            Low,
            "Whether values that Debezium's types could change are sent as the server's own text, for a copy in \
             another PostgreSQL database.",
        )
        .default_value(false),
        key(INCLUDE_UNKNOWN_DATATYPES, Type::Boolean, Medium, "Whether to include columns of unknown types as bytes.")
            .default_value(false),
        key(
            UNAVAILABLE_VALUE_PLACEHOLDER,
            Type::String,
            Medium,
            "Placeholder for TOAST values that an update did not change. Use the prefix hex: to give the value in \
             hexadecimal.",
        )
        .default_value("__debezium_unavailable_value"),
    ]
}
