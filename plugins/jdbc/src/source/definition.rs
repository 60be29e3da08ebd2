//! Defines the source settings, with the names used by both Confluent's and Aiven's connectors.

use connect_api::config_def::ParsedValues;
use connect_api::{ConfigDef, ConfigKey, Importance, Recommender, Type, Validator};
use connect_sql::health::HEALTH_CHECKS_ENABLED;
use connect_sql::settings::credentials_provider;
use connect_sql::{Granularity, grouped};

/// The class name of Aiven's connector.
pub(super) const AIVEN_CLASS: &str = "io.aiven.connect.jdbc.JdbcSourceConnector";

pub(super) const CONNECTION_URL: &str = "connection.url";
pub(super) const CONNECTION_USER: &str = "connection.user";
pub(super) const CONNECTION_PASSWORD: &str = "connection.password";
pub(super) const CONNECTION_ATTEMPTS: &str = "connection.attempts";
pub(super) const CONNECTION_BACKOFF_MS: &str = "connection.backoff.ms";
pub(super) const DB_TIMEZONE: &str = "db.timezone";
pub(super) const NUMERIC_MAPPING: &str = "numeric.mapping";
/// The legacy form of [`NUMERIC_MAPPING`].
pub(super) const NUMERIC_PRECISION_MAPPING: &str = "numeric.precision.mapping";
pub(super) const TIMESTAMP_GRANULARITY: &str = "timestamp.granularity";
/// Confluent's quoting setting, with the values `always` and `never`.
pub(super) const CONFLUENT_QUOTE_IDENTIFIERS: &str = "quote.sql.identifiers";
/// Aiven's quoting setting, with the values `true` and `false`.
pub(super) const AIVEN_QUOTE_IDENTIFIERS: &str = "sql.quote.identifiers";

pub(super) const SCHEMA_PATTERN: &str = "schema.pattern";
pub(super) const CATALOG_PATTERN: &str = "catalog.pattern";
pub(super) const TABLE_TYPES: &str = "table.types";
pub(super) const TABLE_WHITELIST: &str = "table.whitelist";
pub(super) const TABLE_BLACKLIST: &str = "table.blacklist";
pub(super) const TABLE_INCLUDE_LIST: &str = "table.include.list";
pub(super) const TABLE_EXCLUDE_LIST: &str = "table.exclude.list";
pub(super) const TABLE_NAMES_QUALIFY: &str = "table.names.qualify";
pub(super) const TABLE_POLL_INTERVAL_MS: &str = "table.poll.interval.ms";
pub(super) const QUERY: &str = "query";
/// Like [`QUERY`], but masked like a password.
pub(super) const QUERY_MASKED: &str = "query.masked";
pub(super) const QUERY_SUFFIX: &str = "query.suffix";

pub(super) const MODE: &str = "mode";
pub(super) const INCREMENTING_COLUMN_NAME: &str = "incrementing.column.name";
pub(super) const INCREMENTING_COLUMN_MAPPING: &str = "incrementing.column.mapping";
/// Specific to Aiven's connector.
pub(super) const INCREMENTING_INITIAL: &str = "incrementing.initial";
pub(super) const TIMESTAMP_COLUMN_NAME: &str = "timestamp.column.name";
pub(super) const TIMESTAMP_COLUMNS_MAPPING: &str = "timestamp.columns.mapping";
/// Confluent's name for the initial timestamp. -1 means the current time.
pub(super) const TIMESTAMP_INITIAL: &str = "timestamp.initial";
/// Aiven's name for the initial timestamp.
pub(super) const TIMESTAMP_INITIAL_MS: &str = "timestamp.initial.ms";
pub(super) const TIMESTAMP_DELAY_INTERVAL_MS: &str = "timestamp.delay.interval.ms";
/// Specific to connect-node.
pub(super) const TRANSACTION_WAIT_MAX_MS: &str = "transaction.wait.max.ms";
pub(super) const VALIDATE_NON_NULL: &str = "validate.non.null";

pub(super) const TOPIC_PREFIX: &str = "topic.prefix";
pub(super) const POLL_INTERVAL_MS: &str = "poll.interval.ms";
pub(super) const BATCH_MAX_ROWS: &str = "batch.max.rows";
/// Specific to connect-node.
pub(super) const STRICT: &str = "strict";

/// The value of `timestamp.granularity` that selects the Connect Timestamp type.
const CONNECT_LOGICAL: &str = "connect_logical";
/// The default limit on the wait for a transaction that has not written to the table. It is needed because read-only
/// transactions, such as a dump, may run for hours. Each such transaction delays new rows only once, by at most this
/// long.
const DEFAULT_TRANSACTION_WAIT_MAX_MS: i64 = 60_000;

/// Returns the definitions of all source settings.
pub(super) fn definition() -> ConfigDef {
    grouped([("Database", database_keys()), ("Tables", table_keys()), ("Mode", mode_keys()), ("Output", output_keys())])
}

/// Recommends the values of a setting that is checked after parsing, and so has no validator to list them.
struct Choices(&'static [&'static str]);

impl Recommender for Choices {
    fn valid_values(&self, _name: &str, _parsed: &ParsedValues) -> Vec<String> {
        self.0.iter().map(|&value| value.to_owned()).collect()
    }
}

fn key(name: &str, setting_type: Type, importance: Importance, documentation: &str) -> ConfigKey {
    ConfigKey::new(name, setting_type, importance, documentation)
}

fn database_keys() -> Vec<ConfigKey> {
    use Importance::{High, Low, Medium};
    let granularities: Vec<&str> =
        [CONNECT_LOGICAL].into_iter().chain(Granularity::NAMES.map(|(name, _)| name)).collect();
    vec![
        key(
            CONNECTION_URL,
            Type::String,
            High,
            "The JDBC URL of the database, for example jdbc:postgresql://HOST/DATABASE.",
        )
        .validator(Validator::non_empty()),
        key(CONNECTION_USER, Type::String, High, "The user name for the database connection.").optional(),
        key(CONNECTION_PASSWORD, Type::Password, High, "The password for the database connection.").optional(),
        credentials_provider(),
        key(
            CONNECTION_ATTEMPTS,
            Type::Int,
            Low,
            "The maximum number of attempts to connect to the database when the connector starts. Tasks retry \
             indefinitely, with a delay of at most connection.backoff.ms.",
        )
        .default_value(3)
        .validator(Validator::at_least(1)),
        key(CONNECTION_BACKOFF_MS, Type::Long, Low, "The time to wait between connection attempts, in milliseconds.")
            .default_value(10_000)
            .validator(Validator::at_least(0)),
        key(DB_TIMEZONE, Type::String, Medium, "The time zone to use for timestamp columns that have no time zone.")
            .default_value("UTC"),
        key(
            NUMERIC_MAPPING,
            Type::String,
            Low,
            "How NUMERIC columns are mapped to Connect types: none, text, precision_only, best_fit or \
             best_fit_eager_double.",
        )
        .optional()
        .recommender(Choices(&["none", "text", "precision_only", "best_fit", "best_fit_eager_double"])),
        key(
            NUMERIC_PRECISION_MAPPING,
            Type::Boolean,
            Low,
            "Setting this to true is equivalent to numeric.mapping=precision_only.",
        )
        .default_value(false),
        key(
            TIMESTAMP_GRANULARITY,
            Type::String,
            Low,
            "How timestamps are represented: as Connect Timestamps with millisecond precision, or as numbers or \
             strings with higher precision.",
        )
        .default_value(CONNECT_LOGICAL)
        .validator(Validator::one_of_ignoring_case(&granularities)),
        key(
            CONFLUENT_QUOTE_IDENTIFIERS,
            Type::String,
            Medium,
            "Whether to quote table and column names in SQL statements: always or never.",
        )
        .default_value("always")
        .validator(Validator::one_of_ignoring_case(&["always", "never"])),
        key(
            AIVEN_QUOTE_IDENTIFIERS,
            Type::Boolean,
            Low,
            "Whether to quote table and column names in SQL statements. This is the boolean equivalent of \
             quote.sql.identifiers.",
        )
        .default_value(true),
    ]
}

fn table_keys() -> Vec<ConfigKey> {
    use Importance::{High, Low, Medium};
    let list = |name, documentation| key(name, Type::List, Medium, documentation).default_value("");
    vec![
        list(
            TABLE_WHITELIST,
            "The names of the tables to read, with or without their schema. By default, all tables are read. It \
             cannot be combined with table.blacklist.",
        ),
        list(TABLE_BLACKLIST, "The names of the tables to exclude."),
        list(
            TABLE_INCLUDE_LIST,
            "Regular expressions that match the schema-qualified names of the tables to read. Each must match an \
             entire name, which on PostgreSQL can also start with the database.",
        ),
        list(TABLE_EXCLUDE_LIST, "Regular expressions that match the schema-qualified names of the tables to exclude."),
        key(
            SCHEMA_PATTERN,
            Type::String,
            High,
            "A LIKE pattern for the schemas to search for tables. Applies only to PostgreSQL.",
        )
        .optional(),
        key(
            CATALOG_PATTERN,
            Type::String,
            Medium,
            "A LIKE pattern for the databases to search for tables. Applies only to MySQL.",
        )
        .optional(),
        key(
            TABLE_TYPES,
            Type::List,
            Low,
            "The table types to read, such as TABLE, PARTITIONED TABLE, VIEW, MATERIALIZED VIEW or FOREIGN TABLE.",
        )
        .default_value("TABLE"),
        key(
            TABLE_NAMES_QUALIFY,
            Type::Boolean,
            Low,
            "Whether to qualify table names with their schema in SQL statements.",
        )
        .default_value(true),
        key(TABLE_POLL_INTERVAL_MS, Type::Long, Low, "How often to check for new and dropped tables, in milliseconds.")
            .default_value(60_000)
            .validator(Validator::at_least(1)),
        key(QUERY, Type::String, Medium, "A query to run instead of reading tables.").default_value(""),
        key(QUERY_MASKED, Type::Password, Medium, "The same as query, but the value is masked like a password.")
            .optional(),
        key(
            QUERY_SUFFIX,
            Type::String,
            Low,
            "A string to append to every statement that reads rows. In timestamp mode, a LIMIT can lose rows that \
             have equal timestamps.",
        )
        .default_value(""),
    ]
}

fn mode_keys() -> Vec<ConfigKey> {
    use Importance::{High, Low, Medium};
    vec![
        key(
            MODE,
            Type::String,
            High,
            "How new rows are detected: incrementing uses an increasing number, timestamp a modification time, and \
             timestamp+incrementing both. bulk reads all rows on every poll.",
        )
        .recommender(Choices(&["bulk", "incrementing", "timestamp", "timestamp+incrementing"])),
        key(
            INCREMENTING_COLUMN_NAME,
            Type::String,
            Medium,
            "The incrementing column used to detect new rows. If empty, the table's auto-increment column is used.",
        )
        .default_value(""),
        key(
            INCREMENTING_COLUMN_MAPPING,
            Type::List,
            Medium,
            "The incrementing columns for specific tables, in the format REGEX:COLUMN,REGEX:COLUMN.",
        )
        .default_value(""),
        key(
            INCREMENTING_INITIAL,
            Type::Long,
            Medium,
            "If there is no stored offset, only rows with an incrementing value greater than this are read.",
        )
        .optional(),
        key(
            TIMESTAMP_COLUMN_NAME,
            Type::List,
            Medium,
            "The column that holds a row's last modification time. If several columns are listed, the first \
             non-null value is used.",
        )
        .default_value(""),
        key(
            TIMESTAMP_COLUMNS_MAPPING,
            Type::List,
            Medium,
            "The timestamp columns for specific tables, in the format REGEX:[COLUMN|COLUMN],...",
        )
        .default_value(""),
        key(
            TIMESTAMP_INITIAL,
            Type::Long,
            Low,
            "If there is no stored offset, only rows with a timestamp later than this are read. The value is in \
             milliseconds since the epoch, and -1 means the current time.",
        )
        .optional(),
        key(
            TIMESTAMP_INITIAL_MS,
            Type::Long,
            Medium,
            "Like timestamp.initial, except that -1 has no special meaning. Ignored if timestamp.initial is set.",
        )
        .optional(),
        key(
            TIMESTAMP_DELAY_INTERVAL_MS,
            Type::Long,
            High,
            "How long to wait after a row's timestamp before reading the row, in milliseconds. A negative value also \
             reads rows whose timestamps are up to that far in the future.",
        )
        .default_value(0),
        key(
            TRANSACTION_WAIT_MAX_MS,
            Type::Long,
            Low,
            "Before the connector reads new rows, it waits for open transactions to finish. This is the longest wait, \
             in milliseconds, for a transaction that has not written to the table. For one that has, the wait is \
             unlimited, and the connector is stalled after this time.",
        )
        .default_value(DEFAULT_TRANSACTION_WAIT_MAX_MS)
        .validator(Validator::at_least(0)),
        key(
            VALIDATE_NON_NULL,
            Type::Boolean,
            Low,
            "Whether the task fails if the incrementing or timestamp column is nullable, because rows with a null \
             there would never be read. An auto-increment column that the connector has detected is exempt.",
        )
        .default_value(true),
    ]
}

fn output_keys() -> Vec<ConfigKey> {
    use Importance::{High, Low};
    vec![
        key(
            TOPIC_PREFIX,
            Type::String,
            High,
            "The prefix that is prepended to a table name to form the topic name. For a query, this is the full topic \
             name, and is required unless a transformation sets the topic.",
        )
        .default_value(""),
        key(
            POLL_INTERVAL_MS,
            Type::Int,
            High,
            "How long to wait before polling a table or query again, in milliseconds.",
        )
        .default_value(5000)
        .validator(Validator::at_least(0)),
        key(
            BATCH_MAX_ROWS,
            Type::Int,
            Low,
            "The maximum number of rows in a batch. A batch never exceeds 100,000 rows, and ends when it reaches 4 \
             MiB.",
        )
        .default_value(1000)
        .validator(Validator::at_least(1)),
        key(
            STRICT,
            Type::Boolean,
            Low,
            "Whether a row with a value that its Connect type cannot hold is a bad record. If false, the value becomes \
             null, or a negative number if it is a large unsigned one.",
        )
        .default_value(true),
        key(
            HEALTH_CHECKS_ENABLED,
            Type::Boolean,
            Low,
            "Whether an idle task checks between its queries that the server responds. Turn it off to let a \
             serverless database sleep. The connector's health is then quiet between queries.",
        )
        .default_value(true),
    ]
}
