//! Defines and parses the settings that say where the JDBC sink's tables are: the database and the names of the
//! tables. They are part of this layer because a [`MoveTarget`](crate::MoveTarget) reads them too.

use std::collections::BTreeMap;
use std::time::Duration;

use connect_api::{ConfigDef, ConfigKey, ConnectError, Importance, ParsedConfig, ParsedValue, Props, Type, Validator};

use crate::database::SINK_LOCK_TIMEOUT;
use crate::settings::{SessionZone, credentials_provider, grouped};
use crate::url::{UNIX_SOCKET, with_parameters};
use crate::{JdbcUrl, Settings, Zone};

pub const URL: &str = "connection.url";
const USER: &str = "connection.user";
const PASSWORD: &str = "connection.password";
const ATTEMPTS: &str = "connection.attempts";
const BACKOFF_MS: &str = "connection.backoff.ms";
const ZONE: &str = "db.timezone";
/// Confluent's name for the identifier quoting setting.
const CONFLUENT_QUOTE_IDENTIFIERS: &str = "quote.sql.identifiers";
/// Aiven's name for the identifier quoting setting.
const AIVEN_QUOTE_IDENTIFIERS: &str = "sql.quote.identifiers";
pub const INSERT_MODE: &str = "insert.mode";
pub const TABLE_NAME_FORMAT: &str = "table.name.format";
pub const TABLE_NAME_NORMALIZE: &str = "table.name.normalize";
pub const TOPICS_TO_TABLES: &str = "topics.to.tables.mapping";

/// Returns true for `insert.mode=replicate`.
pub fn replicates(props: &Props) -> bool {
    props.get(INSERT_MODE).is_some_and(|mode| mode.trim().eq_ignore_ascii_case("replicate"))
}

/// Returns whether `table.name.format` is ignored in favour of the names of the source.
pub fn keeps_names(props: &Props) -> bool {
    replicates(props) && !props.contains_key(TABLE_NAME_FORMAT)
}

/// Returns whether the settings may give a table another schema or name than it has in the source.
pub(crate) fn renames_tables(config: &ParsedConfig, props: &Props) -> bool {
    !keeps_names(props) || !topic_to_table(config).is_empty() || config.bool(TABLE_NAME_NORMALIZE)
}

/// Returns the settings for connecting to the target.
pub fn database(config: &ParsedConfig, props: &Props) -> connect_api::Result<Settings> {
    let url = url(config, props).map_err(|error| ConnectError::config(format!("{URL}: {error}")).with_setting(URL))?;
    let is_replica = replicates(props);
    let zone = Zone::parse(config.string(ZONE))?;

    // A replica's rows must not depend on the target's settings.
    let session_zone = match (is_replica, props.contains_key(ZONE)) {
        (true, _) => SessionZone::Fixed(Zone::UTC),
        (false, true) => SessionZone::Fixed(zone.clone()),
        (false, false) => SessionZone::Server,
    };

    Ok(Settings {
        attempts: config.int(ATTEMPTS).unsigned_abs(),
        backoff: Duration::from_millis(config.long(BACKOFF_MS).unsigned_abs()),
        zone,
        session_zone,
        quote_identifiers: config.bool(AIVEN_QUOTE_IDENTIFIERS)
            && !config.string(CONFLUENT_QUOTE_IDENTIFIERS).eq_ignore_ascii_case("never"),
        is_replica,
        lock_timeout: is_replica.then_some(SINK_LOCK_TIMEOUT),
        ..Settings::new(url)
    })
}

/// Returns the URL, with the credentials and parameters from the other `connection.*` settings.
pub fn url(config: &ParsedConfig, props: &Props) -> crate::Result<JdbcUrl> {
    let url = with_parameters(config.string(URL), props, &definition());
    let url = JdbcUrl::parse(&url, config.opt_string(USER), config.opt_password(PASSWORD))?;

    Ok(url.with_socket(props.get(UNIX_SOCKET)))
}

/// Returns the pairs of `topics.to.tables.mapping`.
pub fn topic_to_table(config: &ParsedConfig) -> BTreeMap<String, String> {
    let pairs = config.opt_list(TOPICS_TO_TABLES).unwrap_or_default();

    pairs.iter().filter_map(|pair| topic_and_table(pair)).collect()
}

fn topic_and_table(pair: &str) -> Option<(String, String)> {
    let (topic, table) = pair.split_once(':')?;
    let (topic, table) = (topic.trim(), table.trim());
    (!topic.is_empty() && !table.is_empty()).then(|| (topic.to_owned(), table.to_owned()))
}

/// Defines only the settings of this module. Any other `connection.*` setting becomes a parameter of the URL.
pub(crate) fn definition() -> ConfigDef {
    grouped([("Database", database_keys()), ("Data Mapping", table_name_keys())])
}

pub fn database_keys() -> Vec<ConfigKey> {
    use Importance::{High, Low, Medium};
    let backoff = "The time to wait between connection attempts, in milliseconds.";
    let is_zone = |name: &str| Zone::parse(name).is_ok();
    vec![
        ConfigKey::new(
            URL,
            Type::String,
            High,
            "The JDBC URL of the database: jdbc:postgresql://HOST/DATABASE, jdbc:mysql://HOST/DATABASE or \
             jdbc:sqlite:FILE.",
        ),
        ConfigKey::new(USER, Type::String, High, "The user name for the database connection.").optional(),
        ConfigKey::new(PASSWORD, Type::Password, High, "The password for the database connection.").optional(),
        credentials_provider(),
        ConfigKey::new(
            ATTEMPTS,
            Type::Int,
            Low,
            "The maximum number of attempts to connect to the database when a task starts.",
        )
        .default_value(3)
        .validator(Validator::at_least(1)),
        ConfigKey::new(BACKOFF_MS, Type::Long, Low, backoff).default_value(10_000).validator(Validator::at_least(0)),
        ConfigKey::new(
            ZONE,
            Type::String,
            Medium,
            "The time zone to use for timestamp columns that have no time zone. If it is set, defaults and triggers \
             also use it instead of the server's.",
        )
        .default_value("UTC")
        .validator(Validator::text("a time zone name such as UTC or Europe/Berlin", is_zone)),
        ConfigKey::new(
            CONFLUENT_QUOTE_IDENTIFIERS,
            Type::String,
            Low,
            "Whether to quote table and column names in SQL statements: always or never.",
        )
        .default_value("always")
        .validator(Validator::one_of_ignoring_case(&["always", "never"])),
        ConfigKey::new(
            AIVEN_QUOTE_IDENTIFIERS,
            Type::Boolean,
            Low,
            "Whether to quote table and column names in SQL statements. This is the boolean equivalent of \
             quote.sql.identifiers.",
        )
        .default_value(true),
    ]
}

pub fn table_name_keys() -> Vec<ConfigKey> {
    use Importance::Medium;
    vec![
        ConfigKey::new(
            TABLE_NAME_FORMAT,
            Type::String,
            Medium,
            "The format of the destination table name. ${topic} is replaced with the topic name. With \
             insert.mode=replicate, it can also have ${source.db}, ${source.schema} and ${source.table}, and tables \
             keep their names unless it is set.",
        )
        .default_value("${topic}")
        .validator(Validator::non_empty()),
        ConfigKey::new(
            TABLE_NAME_NORMALIZE,
            Type::Boolean,
            Medium,
            "Whether to replace all characters except a-z, A-Z, 0-9 and _ in the table name with _.",
        )
        .default_value(false),
        ConfigKey::new(
            TOPICS_TO_TABLES,
            Type::List,
            Medium,
            "The destination tables for specific topics, in the format TOPIC:TABLE,TOPIC:TABLE.",
        )
        .optional()
        .validator(topic_table_pairs()),
    ]
}

fn topic_table_pairs() -> Validator {
    const EXPECTED: &str = "a list of TOPIC:TABLE pairs";
    Validator::new(EXPECTED, |_, value| {
        let Some(ParsedValue::List(pairs)) = value else { return Ok(()) };
        match pairs.iter().find(|pair| topic_and_table(pair).is_none()) {
            Some(pair) => Err(format!("the value must be {EXPECTED}, but contains {pair:?}")),
            None => Ok(()),
        }
    })
}
