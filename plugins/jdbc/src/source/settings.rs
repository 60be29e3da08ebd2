//! Parses and cross-validates the source settings.

use std::fmt;
use std::time::Duration;

use connect_api::{ConfigValue, ConnectError, ParsedConfig, Props};
use connect_sql::health::HEALTH_CHECKS_ENABLED;
use connect_sql::url::{UNIX_SOCKET, with_parameters};
use connect_sql::{Granularity, JdbcUrl, NumericMapping, Product, Settings, Zone};

use super::columns::ColumnRules;
use super::definition::{
    AIVEN_CLASS, AIVEN_QUOTE_IDENTIFIERS, BATCH_MAX_ROWS, CONFLUENT_QUOTE_IDENTIFIERS, CONNECTION_ATTEMPTS,
    CONNECTION_BACKOFF_MS, CONNECTION_PASSWORD, CONNECTION_URL, CONNECTION_USER, DB_TIMEZONE, INCREMENTING_INITIAL,
    NUMERIC_MAPPING, NUMERIC_PRECISION_MAPPING, POLL_INTERVAL_MS, QUERY, QUERY_MASKED, QUERY_SUFFIX, STRICT,
    TABLE_BLACKLIST, TABLE_EXCLUDE_LIST, TABLE_INCLUDE_LIST, TABLE_POLL_INTERVAL_MS, TABLE_WHITELIST,
    TIMESTAMP_DELAY_INTERVAL_MS, TIMESTAMP_GRANULARITY, TIMESTAMP_INITIAL, TIMESTAMP_INITIAL_MS, TOPIC_PREFIX,
    TRANSACTION_WAIT_MAX_MS, definition,
};
use super::offsets::ReadPosition;
use super::selection::TableSelection;
use super::user_query::UserQuery;

const MICROS_PER_MILLI: i64 = 1000;
/// Durations are capped at one year, which is effectively unlimited.
const MAX_DURATION: Duration = Duration::from_secs(365 * 86_400);
/// How long a query waits for a table lock. A table may be locked or altered for hours. A short timeout lets the task
/// read its other tables meanwhile.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);
/// The value of `timestamp.initial` that means the current time.
const CURRENT_TIME: i64 = -1;

/// The settings of the connector and its tasks.
#[derive(Debug)]
pub(super) struct SourceSettings {
    pub database: Settings,
    /// The query to run instead of reading tables.
    pub query: Option<UserQuery>,
    /// The suffix appended to every statement that reads rows.
    pub suffix: String,
    pub selection: TableSelection,
    pub columns: ColumnRules,
    /// The starting position if there is no stored offset.
    pub initial: ReadPosition,
    /// Whether to start from the current time if there is no stored offset.
    pub start_from_now: bool,
    /// How old a row's timestamp must be before the row is read, in microseconds. Users set a negative value for
    /// columns whose clock is ahead of `db.timezone`.
    pub timestamp_delay_micros: i64,
    /// How long to wait for a transaction that has not written to the table.
    pub transaction_wait: Duration,
    pub topic_prefix: String,
    pub poll_interval: Duration,
    pub table_poll_interval: Duration,
    pub batch_rows: usize,
    /// Whether a row is a bad record if one of its values had to be replaced.
    pub is_strict: bool,
    /// Whether a task pings the server between its queries.
    pub checks_health: bool,
}

/// Validation errors, each with the setting that must be changed.
#[derive(Debug, Default)]
pub(super) struct ConfigErrors(Vec<(&'static str, String)>);

impl ConfigErrors {
    pub fn add(&mut self, setting: &'static str, message: impl Into<String>) {
        self.0.push((setting, message.into()));
    }

    /// Returns the value, or records the error for `setting`.
    pub fn check<T>(&mut self, setting: &'static str, result: Result<T, impl ToString>) -> Option<T> {
        result.map_err(|error| self.add(setting, error.to_string())).ok()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (setting, message)) in self.0.iter().enumerate() {
            write!(f, "{}{setting}: {message}", if index == 0 { "" } else { "; " })?;
        }
        Ok(())
    }
}

/// Validates the settings, and returns each setting with all of its errors.
pub(super) fn validate(props: &Props) -> Vec<ConfigValue> {
    let mut values = definition().validate(props);
    let config = definition().parse(props);
    let problems = config.map(|config| SourceSettings::from_config(&config, props).err().unwrap_or_default());
    // If parsing failed, the per-setting errors already cover the problem.
    for (setting, message) in problems.unwrap_or_default().0 {
        if let Some(value) = values.iter_mut().find(|value| value.name == setting) {
            value.errors.push(format!("{setting}: {message}"));
        }
    }
    values
}

impl SourceSettings {
    /// Parses the settings. The error lists every problem.
    pub fn parse(props: &Props) -> connect_api::Result<SourceSettings> {
        let config = definition().parse(props)?;
        SourceSettings::from_config(&config, props).map_err(|problems| ConnectError::config(problems.to_string()))
    }

    fn from_config(config: &ParsedConfig, props: &Props) -> Result<SourceSettings, ConfigErrors> {
        let mut problems = ConfigErrors::default();
        let Some(database) = database(config, props, &mut problems) else { return Err(problems) };
        let product = database.dialect().product;
        let query = query(config, props, &mut problems);
        let selection = TableSelection::from_config(config, &database, &mut problems);
        let columns = ColumnRules::from_config(config, query.is_some(), database.catalog(), &mut problems);
        let (Some(selection), Some(columns)) = (selection, columns) else { return Err(problems) };
        if product == Product::Sqlite && columns.mode.uses_timestamp() && database.zone != Zone::UTC {
            problems.add(DB_TIMEZONE, "must be UTC, because SQLite compares timestamps without time zone conversion");
        }
        if !problems.is_empty() {
            return Err(problems);
        }
        let (uses_timestamp, uses_incrementing) = (columns.mode.uses_timestamp(), columns.mode.uses_incrementing());
        let start_from_now = uses_timestamp && config.opt_long(TIMESTAMP_INITIAL) == Some(CURRENT_TIME);
        let timestamp = config.opt_long(TIMESTAMP_INITIAL).or(config.opt_long(TIMESTAMP_INITIAL_MS));
        let timestamp =
            timestamp.filter(|_| uses_timestamp && !start_from_now).map(|ms| ms.saturating_mul(MICROS_PER_MILLI));
        let incrementing = config.opt_long(INCREMENTING_INITIAL).filter(|_| uses_incrementing);
        Ok(SourceSettings {
            query: query.map(|query| UserQuery::parse(&query, database.dialect(), columns.mode.offset_params())),
            database,
            suffix: config.string(QUERY_SUFFIX).to_owned(),
            selection,
            columns,
            initial: ReadPosition { timestamp, incrementing },
            start_from_now,
            timestamp_delay_micros: config.long(TIMESTAMP_DELAY_INTERVAL_MS).saturating_mul(MICROS_PER_MILLI),
            transaction_wait: duration(config.long(TRANSACTION_WAIT_MAX_MS)),
            topic_prefix: config.string(TOPIC_PREFIX).to_owned(),
            poll_interval: duration(config.int(POLL_INTERVAL_MS).into()),
            table_poll_interval: duration(config.long(TABLE_POLL_INTERVAL_MS)),
            batch_rows: usize::try_from(config.int(BATCH_MAX_ROWS)).unwrap_or(1),
            is_strict: config.bool(STRICT),
            checks_health: config.bool(HEALTH_CHECKS_ENABLED),
        })
    }
}

/// Converts a validated, non-negative number of milliseconds. The cap prevents an overflow when the duration is added
/// to the current time.
fn duration(ms: i64) -> Duration {
    Duration::from_millis(ms.unsigned_abs()).min(MAX_DURATION)
}

fn database(config: &ParsedConfig, props: &Props, problems: &mut ConfigErrors) -> Option<Settings> {
    let (user, password) = (config.opt_string(CONNECTION_USER), config.opt_password(CONNECTION_PASSWORD));
    let url = with_parameters(config.string(CONNECTION_URL), props, &definition());
    let url = problems.check(CONNECTION_URL, JdbcUrl::parse(&url, user, password));
    let url = url.map(|url| url.with_socket(props.get(UNIX_SOCKET)));
    let zone = problems.check(DB_TIMEZONE, Zone::parse(config.string(DB_TIMEZONE)));
    let mapping = match config.opt_string(NUMERIC_MAPPING) {
        Some(name) => problems.check(NUMERIC_MAPPING, NumericMapping::from_name(name)),
        None if config.bool(NUMERIC_PRECISION_MAPPING) => Some(NumericMapping::PrecisionOnly),
        None => Some(NumericMapping::None),
    };
    let is_quoted = !config.string(CONFLUENT_QUOTE_IDENTIFIERS).eq_ignore_ascii_case("never");
    Some(Settings {
        attempts: config.int(CONNECTION_ATTEMPTS).unsigned_abs(),
        backoff: duration(config.long(CONNECTION_BACKOFF_MS)),
        zone: zone?,
        numeric_mapping: mapping?,
        include_precision: props.get("connector.class").is_none_or(|class| class != AIVEN_CLASS),
        granularity: Granularity::from_name(config.string(TIMESTAMP_GRANULARITY)),
        quote_identifiers: is_quoted && config.bool(AIVEN_QUOTE_IDENTIFIERS),
        // A newly created file would be empty, and would hide a wrong file name in the URL.
        create_if_missing: false,
        lock_timeout: Some(LOCK_TIMEOUT),
        ..Settings::new(url?)
    })
}

/// Returns the query without its trailing semicolon. A query cannot be combined with table lists.
fn query(config: &ParsedConfig, props: &Props, problems: &mut ConfigErrors) -> Option<String> {
    let masked = config.opt_password(QUERY_MASKED).map_or("", |query| query.value());
    let query = if masked.is_empty() { config.string(QUERY) } else { masked };
    let query = query.trim_end_matches([';', ' ', '\n', '\r']);
    if query.is_empty() {
        return None;
    }
    if !masked.is_empty() && !config.string(QUERY).is_empty() {
        problems.add(QUERY_MASKED, format!("cannot be used together with {QUERY}; remove one of them"));
    }
    for list in [TABLE_WHITELIST, TABLE_BLACKLIST, TABLE_INCLUDE_LIST, TABLE_EXCLUDE_LIST] {
        if !config.list(list).is_empty() {
            problems.add(
                list,
                format!("cannot be used together with {QUERY}, which is read instead of tables; remove one of them"),
            );
        }
    }
    // An empty prefix is allowed if there are transformations, because one of them may set the topic.
    let has_transforms = props.get("transforms").is_some_and(|aliases| !aliases.trim().is_empty());
    if config.string(TOPIC_PREFIX).is_empty() && !has_transforms {
        problems.add(TOPIC_PREFIX, "must not be empty when a query is set, because it is used as the topic name");
    }
    Some(query.to_owned())
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    fn props_with(settings: &[(&str, &str)]) -> Props {
        let mut all = props([
            ("connection.url", "jdbc:postgresql://db/shop?user=me&password=secret"),
            ("mode", "timestamp+incrementing"),
            ("timestamp.column.name", "changed"),
            ("topic.prefix", "shop-"),
        ]);
        all.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        all
    }

    fn parsed(settings: &[(&str, &str)]) -> SourceSettings {
        SourceSettings::parse(&props_with(settings)).unwrap()
    }

    #[test]
    fn confluent_and_aiven_settings_are_parsed() {
        assert!(parsed(&[]).database.quote_identifiers);
        for never in [("quote.sql.identifiers", "NEVER"), ("sql.quote.identifiers", "false")] {
            assert!(!parsed(&[never]).database.quote_identifiers, "{never:?}");
        }
        for initial in [("timestamp.initial", "5"), ("timestamp.initial.ms", "5")] {
            let settings = parsed(&[initial, ("incrementing.initial", "7")]);
            assert_eq!(settings.initial, ReadPosition { timestamp: Some(5000), incrementing: Some(7) });
        }
        let now = parsed(&[("timestamp.initial", "-1")]);
        assert!(now.start_from_now && now.initial == ReadPosition::default());
        assert_eq!(
            parsed(&[("numeric.precision.mapping", "true")]).database.numeric_mapping,
            NumericMapping::PrecisionOnly
        );
        assert_eq!(parsed(&[("numeric.mapping", "text")]).database.numeric_mapping, NumericMapping::Text);
    }

    /// Users of Java's connector set a negative delay if a column's local time is ahead of UTC.
    #[test]
    fn timestamp_delay_may_be_negative() {
        assert_eq!(parsed(&[("timestamp.delay.interval.ms", "-3600000")]).timestamp_delay_micros, -3_600_000_000);
    }

    #[test]
    fn query_is_parsed_from_either_setting() {
        let query = |name| {
            parsed(&[(name, "SELECT 1 ; "), ("incrementing.column.name", "id")]).query.map(|user_query| user_query.sql)
        };
        assert_eq!(query("query").as_deref(), Some("SELECT 1"));
        assert_eq!(query("query.masked").as_deref(), Some("SELECT 1"));
        assert_eq!(parsed(&[]).query, None);
    }

    /// PostgreSQL's `jsonb` type has operators that contain a question mark, which JDBC queries must write as `??`.
    #[test]
    fn question_mark_operators_are_unescaped_as_in_java() {
        let query = "SELECT * FROM a WHERE b ??| c AND d = 'it''s ??' AND e ?? 'f'";
        let found = parsed(&[("mode", "bulk"), ("query", query)]).query.map(|user_query| user_query.sql);
        assert_eq!(found.as_deref(), Some("SELECT * FROM a WHERE b ?| c AND d = 'it''s ??' AND e ? 'f'"));
    }

    #[test]
    fn errors_are_attached_to_the_invalid_setting() {
        let sqlite = ("connection.url", "jdbc:sqlite:shop.db");
        for (settings, setting) in [
            (&[("connection.url", "postgresql://db/shop")][..], "connection.url"),
            (&[("connection.sslmode", "off")][..], "connection.url"),
            (&[("jdbc.credentials.provider.class", "com.example.Iam")][..], "jdbc.credentials.provider.class"),
            (&[("db.timezone", "Middle/Earth")][..], "db.timezone"),
            (&[("numeric.mapping", "best")][..], "numeric.mapping"),
            (&[("mode", "increasing")][..], "mode"),
            (&[("mode", "timestamp"), ("timestamp.column.name", "")][..], "timestamp.column.name"),
            (&[("table.types", "SYNONYM")][..], "table.types"),
            (&[("table.include.list", "(")][..], "table.include.list"),
            (&[("query", "SELECT 1")][..], "incrementing.column.name"),
            (
                &[("query", "SELECT 1"), ("incrementing.column.name", "id"), ("table.whitelist", "a")][..],
                "table.whitelist",
            ),
            (&[("query", "SELECT 1"), ("incrementing.column.name", "id"), ("topic.prefix", "")][..], "topic.prefix"),
            (&[sqlite, ("db.timezone", "Europe/Berlin")][..], "db.timezone"),
            (&[("timestamp.granularity", "nanos")][..], "timestamp.granularity"),
            (&[("poll.interval.ms", "-1")][..], "poll.interval.ms"),
        ] {
            let values = validate(&props_with(settings));
            let invalid: Vec<&str> = values.iter().filter(|v| !v.errors.is_empty()).map(|v| v.name.as_str()).collect();
            assert_eq!(invalid, [setting], "{values:?}");
            assert!(SourceSettings::parse(&props_with(settings)).unwrap_err().message().contains(setting));
        }
        assert!(validate(&props_with(&[])).iter().all(|value| value.errors.is_empty()));
    }

    #[test]
    fn url_errors_do_not_contain_password() {
        let error =
            SourceSettings::parse(&props_with(&[("connection.url", "jdbc:oracle:thin:me/secret@db")])).unwrap_err();
        assert!(!error.message().contains("secret"), "{error}");
    }

    #[test]
    fn topic_prefix_is_optional_unless_it_is_the_only_source_of_the_topic_name() {
        let without_prefix = |settings: &[(&str, &str)]| {
            let mut props = props_with(settings);
            props.remove("topic.prefix");
            SourceSettings::parse(&props).map(|settings| settings.topic_prefix).ok()
        };
        let (bulk, query) = (("mode", "bulk"), ("query", "SELECT 1"));
        assert_eq!(without_prefix(&[]).as_deref(), Some(""));
        assert_eq!(without_prefix(&[bulk, query, ("transforms", "route")]).as_deref(), Some(""));
        assert_eq!(without_prefix(&[bulk, query]), None);
    }
}
