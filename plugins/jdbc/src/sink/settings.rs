//! Defines and parses the sink settings, accepting the names used by both Confluent's and Aiven's connectors.

use std::time::Duration;

use connect_api::{ConfigDef, ConfigKey, ConfigValue, ConnectError, Importance, ParsedConfig, Props, Type, Validator};
use connect_change_events::Placeholder;
use connect_converters::nulls::{NullPolicy, REPLACE_NULL};
use connect_copy::sink_settings;
use connect_positions::TakeOver;
use connect_sql::health::HEALTH_CHECKS_ENABLED;
use connect_sql::target_settings::{self, INSERT_MODE, TABLE_NAME_FORMAT, TABLE_NAME_NORMALIZE, URL, replicates};
use connect_sql::{Settings, WriteAction, grouped};

use super::epoch_fields::{EpochFields, EpochFormat, EpochUnit};
use super::layout::{KeyMode, RecordMapping};
use super::names::TableNameMapper;
use super::tables::DdlPolicy;

const BATCH_SIZE: &str = "batch.size";
pub(super) const DELETE_ENABLED: &str = "delete.enabled";
pub(super) const DELETE_STALE_ROWS: &str = "delete.stale.rows";
pub(crate) const TAKE_OVER: &str = "tables.take.over";
const PK_MODE: &str = "pk.mode";
const PK_FIELDS: &str = "pk.fields";
const FIELDS_WHITELIST: &str = "fields.whitelist";
const STRING_COLUMN: &str = "string.output.value.column.name";
pub(super) const TIMESTAMP_FIELDS: &str = "timestamp.fields.list";
const TIMESTAMP_PRECISION: &str = "timestamp.precision.mode";
pub(super) const AUTO_CREATE: &str = "auto.create";
pub(super) const AUTO_EVOLVE: &str = "auto.evolve";
pub(super) const EVOLVE_EXISTING: &str = "auto.evolve.existing.columns";
pub(super) const SCHEMA_FOLLOW: &str = connect_copy::spec::DROP_IN_TARGET;
const MAX_RETRIES: &str = "max.retries";
const RETRY_BACKOFF_MS: &str = "retry.backoff.ms";
const PLACEHOLDER: &str = "unavailable.value.placeholder";
const CONVERTER_REPLACES_NULL: &str = "value.converter.replace.null.with.default";

/// The defaults that differ in replicate mode.
const REPLICATE_DEFAULTS: [(&str, &str); 6] = [
    (BATCH_SIZE, "50000"),
    (PK_MODE, "record_key"),
    (DELETE_ENABLED, "true"),
    (AUTO_CREATE, "true"),
    (AUTO_EVOLVE, "true"),
    (REPLACE_NULL, "false"),
];

/// The parsed settings of a sink task.
pub(super) struct SinkSettings {
    /// The database connection settings.
    pub database: Settings,
    /// `insert.mode`.
    pub action: WriteAction,
    /// `pk.*`, `fields.whitelist`, `delete.enabled`, `replace.null.with.default`, `string.output.value.column.name`.
    pub mapping: RecordMapping,
    /// `table.name.*`, `topics.to.tables.mapping`.
    pub names: TableNameMapper,
    /// `auto.*`.
    pub ddl_policy: DdlPolicy,
    /// `batch.size`: the maximum number of rows per statement.
    pub batch_rows: usize,
    /// `max.retries`: the maximum number of times a `put` is retried.
    pub max_retries: u32,
    /// `retry.backoff.ms`: the delay before each retry.
    pub retry_backoff: Duration,
    /// `unavailable.value.placeholder`.
    pub placeholder: Placeholder,
    /// A setting of the sink or its converter that replaces null with a field's default.
    pub null_replacing_setting: Option<&'static str>,
    /// `delete.stale.rows`, unless deletes are disabled.
    pub deletes_stale_rows: bool,
    pub take_over: TakeOver,
    /// `schema.follow`, if the other settings allow it.
    pub follows_shapes: bool,
    /// The setting that `schema.follow` lacks.
    pub unmet_for_shapes: Option<&'static str>,
    /// The name of the connector.
    pub name: String,
    /// `health.checks.enabled`
    pub checks_health: bool,
    /// The setting that keeps `auto.evolve` from changing existing columns outside replicate mode, with its value.
    pub columns_fixed_by: Option<&'static str>,
    /// Whether `auto.evolve.existing.columns` is false.
    pub accepts_rounding: bool,
    /// Whether the worker may withhold records from the task.
    pub may_miss_records: bool,
}

impl SinkSettings {
    /// Returns true for `insert.mode=replicate`.
    pub fn replicates(&self) -> bool {
        self.database.is_replica
    }

    /// Parses the settings. The error lists every problem.
    pub fn parse(props: &Props) -> connect_api::Result<SinkSettings> {
        let config = parse_config(props)?;

        let problems = cross_validate(&config, props);
        if let Some((first, _)) = problems.first() {
            let errors: Vec<String> = problems.iter().map(|(name, reason)| format!("{name}: {reason}")).collect();
            return Err(ConnectError::config(errors.join("; ")).with_setting(first.to_string()));
        }

        let database = target_settings::database(&config, props)?;
        let keeps_names = target_settings::keeps_names(props);
        let names = TableNameMapper {
            dialect: database.dialect(),
            database: database.catalog().map(str::to_owned),
            format: if keeps_names { String::new() } else { config.string(TABLE_NAME_FORMAT).to_owned() },
            normalize: config.bool(TABLE_NAME_NORMALIZE),
            topic_to_table: target_settings::topic_to_table(&config),
        };
        let mapping = RecordMapping {
            key_mode: KeyMode::from_name(config.string(PK_MODE)),
            key_names: config.list(PK_FIELDS).to_vec(),
            included_fields: config.list(FIELDS_WHITELIST).to_vec(),
            delete_enabled: config.bool(DELETE_ENABLED),
            nulls: NullPolicy::from_config(&config, false),
            string_column: config.string(STRING_COLUMN).to_owned(),
            epoch_fields: EpochFields {
                names: config.list(TIMESTAMP_FIELDS).to_vec(),
                format: EpochFormat {
                    unit: EpochUnit::from_name(config.string(TIMESTAMP_PRECISION)),
                    zone: database.zone.clone(),
                },
            },
        };

        // A connector that skips rows may rely on the table to reject them.
        let accepts_rounding = !config.bool(EVOLVE_EXISTING);
        let columns_fixed_by = match accepts_rounding {
            true => Some("auto.evolve.existing.columns=false"),
            false => sink_settings::skips_bad_records(props).then_some("errors.tolerance=all"),
        };

        let unmet_for_shapes = unmet_for_shapes(&config, &database).filter(|_| config.bool(SCHEMA_FOLLOW));
        let follows_shapes = config.bool(SCHEMA_FOLLOW) && unmet_for_shapes.is_none();

        Ok(SinkSettings {
            database: Settings { owns_tables: follows_shapes, ..database },
            action: action(&config),
            mapping,
            names,
            ddl_policy: DdlPolicy { auto_create: config.bool(AUTO_CREATE), auto_evolve: config.bool(AUTO_EVOLVE) },
            batch_rows: (config.int(BATCH_SIZE).unsigned_abs() as usize).max(1),
            max_retries: config.int(MAX_RETRIES).unsigned_abs(),
            retry_backoff: Duration::from_millis(config.int(RETRY_BACKOFF_MS).unsigned_abs().into()),
            placeholder: Placeholder::new(config.string(PLACEHOLDER)),
            null_replacing_setting: null_replacing_setting(&config, props),
            deletes_stale_rows: config.bool(DELETE_ENABLED) && config.bool(DELETE_STALE_ROWS),
            take_over: TakeOver { setting: TAKE_OVER, entries: config.list(TAKE_OVER).to_vec() },
            name: props.get("name").cloned().unwrap_or_default(),
            checks_health: props
                .get(HEALTH_CHECKS_ENABLED)
                .is_none_or(|value| !value.trim().eq_ignore_ascii_case("false")),
            follows_shapes,
            unmet_for_shapes,
            columns_fixed_by,
            accepts_rounding,
            may_miss_records: sink_settings::may_miss_records(props),
        })
    }
}

/// Validates each setting, both individually and in combination with the others.
pub(super) fn validate(props: &Props) -> Vec<ConfigValue> {
    let mut values = definition().validate(props);
    let conflicts = parse_config(props).map(|config| cross_validate(&config, props)).unwrap_or_default();
    for (name, reason) in conflicts {
        let matching = values.iter_mut().filter(|value| value.name == name);
        matching.for_each(|value| value.errors.push(format!("{name}: {reason}")));
    }
    values
}

fn unmet_for_shapes(config: &ParsedConfig, database: &Settings) -> Option<&'static str> {
    let requirements = [
        (database.is_replica, "insert.mode=replicate"),
        (config.bool(AUTO_CREATE) && config.bool(AUTO_EVOLVE), "auto.create=true and auto.evolve=true"),
        (
            config.bool(DELETE_ENABLED) && config.bool(DELETE_STALE_ROWS),
            "delete.enabled=true and delete.stale.rows=true",
        ),
        (database.quote_identifiers, "quote.sql.identifiers=always"),
    ];

    requirements.into_iter().find(|(is_met, _)| !is_met).map(|(_, requirement)| requirement)
}

fn parse_config(props: &Props) -> connect_api::Result<ParsedConfig> {
    let mut props = props.clone();

    if replicates(&props) {
        for (name, value) in REPLICATE_DEFAULTS {
            props.entry(name.to_owned()).or_insert_with(|| value.to_owned());
        }
    }
    definition().parse(&props)
}

/// The worker's converter is unknown here, and is assumed to have its defaults.
fn null_replacing_setting(config: &ParsedConfig, props: &Props) -> Option<&'static str> {
    if config.opt_bool(REPLACE_NULL) == Some(true) {
        return Some(REPLACE_NULL);
    }

    let replaces = props.get(CONVERTER_REPLACES_NULL).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    (replaces && props.contains_key("value.converter")).then_some(CONVERTER_REPLACES_NULL)
}

fn action(config: &ParsedConfig) -> WriteAction {
    match config.string(INSERT_MODE).to_ascii_lowercase().as_str() {
        "upsert" | "replicate" => WriteAction::Upsert,
        "update" => WriteAction::Update,
        // All inserts are multi-row, so Aiven's `multi` mode is the same as `insert`.
        _ => WriteAction::Insert,
    }
}

/// Finds conflicts between individually valid settings. Returns the setting to change and the reason for each conflict.
fn cross_validate(config: &ParsedConfig, props: &Props) -> Vec<(&'static str, String)> {
    let (key_mode, key_count) = (KeyMode::from_name(config.string(PK_MODE)), config.list(PK_FIELDS).len());
    let needs_key = action(config) != WriteAction::Insert && !replicates(props);
    let conflict_rules = [
        (
            replicates(props) && key_mode != KeyMode::RecordKey,
            PK_MODE,
            "must be record_key or unset with insert.mode=replicate",
        ),
        (
            replicates(props) && key_count > 0,
            PK_FIELDS,
            "must be empty with insert.mode=replicate, which uses the whole record key",
        ),
        (
            replicates(props) && !config.bool(EVOLVE_EXISTING),
            EVOLVE_EXISTING,
            "must be true or unset with insert.mode=replicate, which never rounds a value",
        ),
        (
            replicates(props) && !config.list(TIMESTAMP_FIELDS).is_empty(),
            TIMESTAMP_FIELDS,
            "must be empty with insert.mode=replicate, which keeps the types of the source",
        ),
        (
            needs_key && key_mode == KeyMode::None,
            PK_MODE,
            "must be record_key, record_value or kafka, because the upsert and update modes identify rows by key",
        ),
        (
            config.bool(DELETE_ENABLED) && key_mode != KeyMode::RecordKey,
            DELETE_ENABLED,
            "requires pk.mode=record_key, because a record without a value can only identify a row by its key",
        ),
        (
            key_mode == KeyMode::Kafka && !matches!(key_count, 0 | 3),
            PK_FIELDS,
            "with pk.mode=kafka, must be empty or list three columns: topic, partition and offset",
        ),
    ];
    let errors = conflict_rules
        .into_iter()
        .filter(|(is_invalid, ..)| *is_invalid)
        .map(|(_, name, reason)| (name, reason.to_owned()));
    errors.chain(target_settings::url(config, props).err().map(|error| (URL, error.to_string()))).collect()
}

/// Returns the definitions of all settings, in the same groups as in Java.
pub(super) fn definition() -> ConfigDef {
    let groups = [
        ("Database", target_settings::database_keys()),
        ("Writes", write_keys()),
        ("Data Mapping", target_settings::table_name_keys().into_iter().chain(mapping_keys()).collect()),
        ("DDL Support", table_keys()),
        ("Retries", retry_keys()),
    ];
    grouped(groups)
}

fn string_key(name: &str, importance: Importance, documentation: &str) -> ConfigKey {
    ConfigKey::new(name, Type::String, importance, documentation)
}

fn bool_key(name: &str, default: bool, importance: Importance, documentation: &str) -> ConfigKey {
    ConfigKey::new(name, Type::Boolean, importance, documentation).default_value(default)
}

fn list_key(name: &str, documentation: &str) -> ConfigKey {
    ConfigKey::new(name, Type::List, Importance::Medium, documentation).default_value("")
}

fn int_key(name: &str, default: i32, min: i32, importance: Importance, documentation: &str) -> ConfigKey {
    let key = ConfigKey::new(name, Type::Int, importance, documentation);
    key.default_value(default).validator(Validator::at_least(min))
}

fn write_keys() -> Vec<ConfigKey> {
    use Importance::{High, Medium};
    vec![
        string_key(
            INSERT_MODE,
            High,
            "How records are written: insert adds a row, upsert adds or updates a row, and update changes an existing \
             row. multi is the same as insert. replicate applies change events to keep a copy of their tables, and \
             needs no other setting.",
        )
        .default_value("insert")
        .validator(Validator::one_of_ignoring_case(&["insert", "multi", "upsert", "update", "replicate"])),
        int_key(BATCH_SIZE, 3000, 0, Medium, "The maximum number of rows in one statement."),
        bool_key(
            DELETE_ENABLED,
            false,
            Medium,
            "Whether a record with a null value deletes the row with the same key. Requires pk.mode=record_key.",
        ),
        bool_key(
            DELETE_STALE_ROWS,
            true,
            Medium,
            "With insert.mode=replicate, whether a repeated copy of a table deletes the rows that it did not send. \
             Turn this off if the tables also get rows from elsewhere.",
        ),
        list_key(
            TAKE_OVER,
            "With insert.mode=replicate, the tables of the target whose existing rows the sink may replace, as \
             SCHEMA.TABLE, SCHEMA.* or *. Any other table waits untouched if it has rows from elsewhere.",
        ),
        bool_key(
            connect_copy::moving::PROMOTED_SETTING,
            false,
            Importance::Low,
            "Set by connect-node promote once the application uses the target. The sink's tasks then do not start.",
        ),
    ]
}

fn mapping_keys() -> Vec<ConfigKey> {
    use Importance::{High, Medium};
    vec![
        string_key(
            PK_MODE,
            High,
            "The source of the primary key: the record key (record_key), fields of the record value (record_value), \
             the topic, partition and offset (kafka), or none.",
        )
        .default_value("none")
        .validator(Validator::one_of_ignoring_case(&["none", "kafka", "record_key", "record_value"])),
        list_key(
            PK_FIELDS,
            "The names of the primary key columns. If empty, all fields of the record key or value are used, \
             depending on pk.mode. A key that is not a struct needs a single name, and pk.mode=kafka takes three.",
        ),
        list_key(
            FIELDS_WHITELIST,
            "The fields of the record value to write in addition to the key columns. If empty, all fields are \
             written.",
        ),
        NullPolicy::key(Medium),
        string_key(
            STRING_COLUMN,
            Medium,
            "The column for record values that are plain strings, such as values from StringConverter.",
        )
        .default_value("record_value")
        .validator(Validator::non_empty()),
        string_key(
            PLACEHOLDER,
            Importance::Low,
            "What the source sends instead of a large value that an update did not change. The column keeps its value.",
        )
        .default_value(Placeholder::DEFAULT)
        .validator(Validator::non_empty()),
        list_key(
            TIMESTAMP_FIELDS,
            "The INT64 and string fields that count the time since 1970, and are written as timestamps.",
        ),
        string_key(TIMESTAMP_PRECISION, Importance::Low, "The unit of the fields in timestamp.fields.list.")
            .default_value("microseconds")
            .validator(Validator::one_of_ignoring_case(&["microseconds", "nanoseconds"])),
    ]
}

fn table_keys() -> Vec<ConfigKey> {
    vec![
        bool_key(
            AUTO_CREATE,
            false,
            Importance::Medium,
            "Whether to create the destination table if it does not exist.",
        ),
        bool_key(
            AUTO_EVOLVE,
            false,
            Importance::Medium,
            "Whether to add missing columns to the destination table and, for change events, to widen and relax them.",
        ),
        bool_key(
            EVOLVE_EXISTING,
            true,
            Importance::Low,
            "Whether existing columns should hold the values of change events exactly. If false, auto.evolve only \
             adds columns, and values that a column rounds are not reported. It does not apply to \
             insert.mode=replicate.",
        ),
        bool_key(
            SCHEMA_FOLLOW,
            false,
            Importance::Medium,
            "With insert.mode=replicate, whether the sink may drop, rename and retype its tables and columns as a source \
             with provide.table.shapes states. Otherwise it only adds and widens them.",
        ),
    ]
}

fn retry_keys() -> Vec<ConfigKey> {
    vec![
        int_key(
            MAX_RETRIES,
            10,
            0,
            Importance::Medium,
            "The maximum number of times a write is retried after a transient error before the task fails.",
        ),
        int_key(
            RETRY_BACKOFF_MS,
            3000,
            0,
            Importance::Medium,
            "The time to wait before retrying a write, in milliseconds.",
        ),
    ]
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;
    use connect_sql::url::TlsMode;
    use connect_sql::{JdbcUrl, TableName};

    use super::*;

    /// Returns a valid configuration with these additional settings.
    fn props_with<const N: usize>(settings: [(&str, &str); N]) -> Props {
        let mut all = props([("connection.url", "jdbc:postgresql://db1/shop"), ("connection.user", "ann")]);
        all.extend(props(settings));
        all
    }

    fn error(settings: &Props) -> String {
        SinkSettings::parse(settings).err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn defaults_match_java() {
        let settings = SinkSettings::parse(&props_with([])).unwrap();
        assert_eq!((settings.action, settings.mapping.key_mode), (WriteAction::Insert, KeyMode::None));
        assert_eq!((settings.batch_rows, settings.max_retries), (3000, 10));
        assert_eq!(settings.retry_backoff, Duration::from_secs(3));
        assert!(settings.database.quote_identifiers && settings.mapping.nulls == NullPolicy::KeepInData);
        assert!(!settings.ddl_policy.auto_create && !settings.ddl_policy.auto_evolve);
    }

    #[test]
    fn confluent_and_aiven_settings_are_parsed_ignoring_case() {
        let confluent =
            props_with([("quote.sql.identifiers", "NEVER"), ("insert.mode", "UPSERT"), ("pk.mode", "RECORD_KEY")]);
        let aiven =
            props_with([("sql.quote.identifiers", "false"), ("insert.mode", "multi"), ("pk.mode", "record_value")]);
        let [confluent, aiven] = [confluent, aiven].map(|props| SinkSettings::parse(&props).unwrap());
        assert_eq!([confluent.database.quote_identifiers, aiven.database.quote_identifiers], [false, false]);
        assert_eq!([confluent.action, aiven.action], [WriteAction::Upsert, WriteAction::Insert]);
        assert_eq!([confluent.mapping.key_mode, aiven.mapping.key_mode], [KeyMode::RecordKey, KeyMode::RecordValue]);
    }

    /// Debezium names MySQL topics after the server, database and table. The server name may equal the name of the
    /// sink's database.
    #[test]
    fn three_part_topic_name_never_selects_another_database() {
        let table = |url: &str| {
            let settings = SinkSettings::parse(&props_with([("connection.url", url)])).unwrap();
            settings.names.table_for("shop.sales.pens")
        };
        assert_eq!(table("jdbc:postgresql://db1/shop"), Ok(TableName::new(Some("sales"), "pens")));
        let error = table("jdbc:mysql://db1/shop").unwrap_err().to_string();
        assert!(error.contains("table.name.normalize"), "{error}");
    }

    #[test]
    fn driver_settings_become_url_parameters() {
        let tls = |url: &str, mode: &str| {
            let settings =
                props_with([("connection.url", url), ("connection.sslmode", mode), ("connection.user", "a&b")]);
            match SinkSettings::parse(&settings).unwrap().database.url {
                JdbcUrl::Postgres(server) => (server.tls.mode, server.user),
                other => panic!("{other} is not a PostgreSQL URL"),
            }
        };
        let user = Some("a&b".to_owned());
        assert_eq!(tls("jdbc:postgresql://db1/shop", "verify-full"), (TlsMode::VerifyFull, user.clone()));
        assert_eq!(tls("jdbc:postgresql://db1/shop?sslmode=disable", "verify-full"), (TlsMode::Disabled, user));
        assert!(error(&props_with([("connection.sslmode", "a&b")])).starts_with("connection.url: parameter sslmode"));
    }

    #[test]
    fn errors_name_the_invalid_setting() {
        for (settings, name) in [
            (props_with([("insert.mode", "upsert")]), "pk.mode: "),
            (props_with([("delete.enabled", "true"), ("pk.mode", "record_value")]), "delete.enabled: "),
            (props_with([("pk.mode", "kafka"), ("pk.fields", "a,b")]), "pk.fields: "),
            (props_with([("connection.url", "jdbc:oracle:thin:@db1")]), "connection.url: "),
            (props_with([("topics.to.tables.mapping", "orders")]), "topics.to.tables.mapping: "),
            (props_with([("timestamp.precision.mode", "seconds")]), "timestamp.precision.mode: "),
            (props_with([("db.timezone", "Mars")]), "db.timezone: "),
            (props_with([("jdbc.credentials.provider.class", "com.example.Iam")]), "jdbc.credentials.provider.class: "),
        ] {
            assert!(error(&settings).starts_with(name), "{name} {}", error(&settings));
            let errors: Vec<String> = validate(&settings).into_iter().flat_map(|value| value.errors).collect();
            assert!(matches!(&errors[..], [only] if only.starts_with(name)), "{name} {errors:?}");
        }
        assert_eq!(error(&props_with([("pk.mode", "kafka")])), "");
    }
}
