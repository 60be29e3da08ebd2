//! Defines the record format settings. Names, types and defaults match Debezium's.

use connect_api::{ConfigKey, Importance, Type, Validator};
use connect_capture::definition::{self as shared, choice, key};
pub(super) use connect_capture::definition::{
    COLUMN_EXCLUDE_LIST, COMPACT_ENVELOPE, EXTENDED_HEADERS_ENABLED, FIELD_NAME_ADJUSTMENT_MODE, MESSAGE_KEY_COLUMNS,
    SCHEMA_NAME_ADJUSTMENT_MODE, SKIP_MESSAGES_WITHOUT_CHANGE, TOMBSTONES_ON_DELETE, TOPIC_DELIMITER,
    TOPIC_HASH_ENABLED, TOPIC_PREFIX,
};

use super::modes::{BinaryMode, DecimalMode, FailureMode, HstoreMode, IntervalMode, TimeMode};

pub(super) const TOPIC_TRANSACTION: &str = "topic.transaction";
pub(super) const TOPIC_HEARTBEAT_NAME: &str = "topic.heartbeat.name";
pub(super) const TOPIC_HEARTBEAT_PREFIX: &str = "topic.heartbeat.prefix";

pub(super) const SKIP_NULLABLE_INDEXES: &str = "message.key.skip.nullable.indexes";

pub(crate) const EXACT_VALUES: &str = "exact.values";
pub(super) const DECIMAL_HANDLING_MODE: &str = "decimal.handling.mode";
pub(super) const MONEY_FRACTION_DIGITS: &str = "money.fraction.digits";
pub(super) const TIME_PRECISION_MODE: &str = "time.precision.mode";
pub(crate) const INTERVAL_HANDLING_MODE: &str = "interval.handling.mode";
pub(super) const HSTORE_HANDLING_MODE: &str = "hstore.handling.mode";
pub(super) const BINARY_HANDLING_MODE: &str = "binary.handling.mode";
pub(super) const EVENT_CONVERTING_FAILURE_HANDLING_MODE: &str = "event.converting.failure.handling.mode";
pub(crate) const INCLUDE_UNKNOWN_DATATYPES: &str = "include.unknown.datatypes";
pub(super) const UNAVAILABLE_VALUE_PLACEHOLDER: &str = "unavailable.value.placeholder";

const HEARTBEAT_PREFIX: &str = "__debezium-heartbeat";
/// The maximum of `money.fraction.digits`. No PostgreSQL currency has more fraction digits.
const MAX_MONEY_DIGITS: i32 = 18;

/// Returns the definitions of the settings that [`RecordSettings`](super::RecordSettings) reads, to add to the
/// connector's definition.
pub fn config_keys() -> Vec<ConfigKey> {
    [topics(), shared::columns(), values()].into_iter().flatten().collect()
}

fn topics() -> Vec<ConfigKey> {
    use Importance::{Low, Medium};
    vec![
        shared::topic_prefix(),
        shared::topic_delimiter(),
        shared::topic_hash_enabled(),
        key(
            TOPIC_TRANSACTION,
            Type::String,
            Low,
            "Name of the transaction metadata topic, which is appended to topic.prefix.",
        )
        .default_value("transaction")
        .validator(shared::topic_part()),
        key(
            TOPIC_HEARTBEAT_NAME,
            Type::String,
            Low,
            "Full name of the heartbeat topic. If empty, the name is built from topic.heartbeat.prefix and \
             topic.prefix.",
        )
        .optional()
        .validator(shared::optional_topic()),
        key(
            TOPIC_HEARTBEAT_PREFIX,
            Type::String,
            Low,
            "Text that precedes topic.prefix in the name of the heartbeat topic.",
        )
        .default_value(HEARTBEAT_PREFIX)
        .validator(shared::topic_part()),
        shared::tombstones_on_delete(),
        key(
            SKIP_MESSAGES_WITHOUT_CHANGE,
            Type::Boolean,
            Medium,
            "Whether to skip updates that change no included column. Requires REPLICA IDENTITY FULL.",
        )
        .default_value(false),
        shared::extended_headers_enabled(),
        key(
            SKIP_NULLABLE_INDEXES,
            Type::Boolean,
            Low,
            "Whether a unique index replaces a missing primary key only if all of its columns are NOT NULL and it is \
             not deferrable. The replica identity's index then comes first. Otherwise the key is the first unique \
             index by name. By default, a row with NULL in that index gets no record key, and with false, such rows \
             share one.",
        )
        .optional(),
        shared::compact_envelope(),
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
            "How to represent decimal and money values. With precise_or_string, a numeric that may have more than 38 \
             digits is a string, which can also hold NaN.",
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
        choice(
            INTERVAL_HANDLING_MODE,
            Low,
            IntervalMode::WORDS,
            "numeric",
            "How to represent intervals. numeric sends microseconds, and string keeps months and days apart. An \
             interval with months fails its record, unless you set this. numeric then uses an average month.",
        ),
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
        key(
            INCLUDE_UNKNOWN_DATATYPES,
            Type::Boolean,
            Medium,
            "Whether to include columns of unknown types as bytes. If you set this to false, they are omitted from \
             events. Unless you set it, such a value fails its record, except for a type that the connector has \
             always omitted.",
        )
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
