//! Makes the sink the target of a database copy.

use connect_api::{CapturedTables, Props};
use connect_copy::preset::Preset;
use connect_copy::settings::{CopySettings, Recommended, Settings, is_enabled};
use connect_copy::sink_settings;
use connect_copy::{
    CheckOutcome, CopyConnector, CopySource, CopyTarget, Endpoint, OpenTarget, PlannedConnector, ReplicationDatabase,
    URL_CHECK, Unapplied, UrlForm, check, name_format, server,
};
use connect_database_url::{DatabaseUrl, DriverOptions, Parameters, Product, TlsMode};
use connect_sql::position_table::{OWN_SCHEMA, TABLE_NAME};
use connect_sql::target_settings::replicates;

use crate::sink::{AIVEN, CONFLUENT, TAKE_OVER, verification_target};

const DEFAULT_SCHEMA: &str = "public";

const URL: &str = "connection.url";
const SOCKET: &str = "connection.unix.socket";
const TABLE_NAME_FORMAT: &str = name_format::SETTING;
const NORMALIZE: &str = "table.name.normalize";

/// PostgreSQL shortens longer names.
const SCHEMA_BYTES_MAX: usize = 63;

const REPLICATION: Settings = &[
    ("insert.mode", "replicate"),
    // Each batch is one transaction in the target.
    ("consumer.override.max.poll.records", "2000"),
    // A change waits for two batches and all prefetched records, which may be the backlog of another table.
    ("consumer.override.queued.min.messages", "2000"),
    ("consumer.override.max.partition.fetch.bytes", "200000"),
];

pub(crate) fn keeps_other_rows(config: &Props) -> bool {
    sink_settings::merging_setting(config).is_some()
}

/// A SQL database as the target of a copy.
pub struct JdbcTarget;

impl CopyConnector for JdbcTarget {
    fn title(&self) -> &'static str {
        "a built-in JDBC sink"
    }

    fn classes(&self) -> &[&'static str] {
        &[CONFLUENT.class, AIVEN.class]
    }

    fn url_forms(&self) -> Vec<UrlForm> {
        [Product::Postgres, Product::MySql, Product::MariaDb, Product::Sqlite].map(UrlForm::from).into()
    }

    fn product_of(&self, url: &str) -> Option<&'static str> {
        Product::of_url(url).map(Product::name)
    }

    fn recommended(&self) -> Recommended {
        Recommended::sink()
            .with_copy_only(REPLICATION)
            .explained("Store the sink's position in a table of the target, in the same transaction as the rows.")
    }

    fn copy_settings(&self, _is_same_product: bool) -> CopySettings {
        sink_settings::copy_settings()
    }

    fn preset(&self) -> Option<Preset> {
        Some(Preset::sink())
    }

    fn permits(&self, config: &Props) -> Vec<String> {
        sink_settings::permits(config)
    }

    fn identity_settings(&self) -> &'static [&'static str] {
        &[URL, SOCKET]
    }

    fn location(&self, config: &Props) -> String {
        let address = config.get(URL).and_then(|url| url.trim_start_matches("jdbc:").split('?').next());

        // The parser requires a user, which is in another setting.
        let url = address.and_then(|address| DatabaseUrl::parse(&format!("{address}?user=any")).ok());

        url.map(|url| url.location.to_string()).unwrap_or_default()
    }

    fn password_setting(&self) -> Option<&'static str> {
        Some("connection.password")
    }

    fn unapplied(&self, setting: &str, value: &str, stored: &Props) -> Vec<Unapplied> {
        match (setting, stored.get(setting)) {
            (URL, Some(url)) => missing_parameters(value, url).into_iter().map(Unapplied::Parameter).collect(),
            (TABLE_NAME_FORMAT, _) => Unapplied::Schema.unless_stored(setting, value, stored),
            _ => Unapplied::Setting.unless_stored(setting, value, stored),
        }
    }
}

impl CopyTarget for JdbcTarget {
    fn endpoint(&self, database: &ReplicationDatabase, source: &dyn CopySource) -> Result<Endpoint, String> {
        server::endpoint(database, |url, endpoint| configure(url, source, endpoint))
    }

    fn finds_children(&self) -> bool {
        true
    }

    fn own_tables(&self, config: &Props) -> Option<String> {
        let name = match config.get(URL).and_then(|url| Product::of_url(url)) {
            Some(Product::Postgres) => format!("{OWN_SCHEMA}.{TABLE_NAME} (or {TABLE_NAME} in the default schema)"),
            _ => TABLE_NAME.to_owned(),
        };

        Some(format!("the table {name} for the sink's positions, unless it exists"))
    }

    fn applies_changes(&self, config: &Props) -> bool {
        replicates(config)
    }

    fn take_over_setting(&self) -> Option<&'static str> {
        Some(TAKE_OVER)
    }

    fn schema(&self, config: &Props) -> Option<String> {
        name_format::schema(config)
    }

    fn set_schema(&self, config: &mut Props, schema: &str) -> Result<(), String> {
        if self.schema(config).is_none() || is_enabled(config, NORMALIZE) {
            return Err(format!(
                "the target's table names were set by hand; remove the sink's {TABLE_NAME_FORMAT} and {NORMALIZE}"
            ));
        }

        if schema.is_empty() {
            config.remove(TABLE_NAME_FORMAT);
            return Ok(());
        }

        if config.get(URL).and_then(|url| Product::of_url(url)).is_some_and(|it| it != Product::Postgres) {
            return Err("only a PostgreSQL target has schemas; omit the target schema".to_owned());
        }

        if !name_format::is_literal(schema) || schema.len() > SCHEMA_BYTES_MAX || schema.starts_with("pg_") {
            return Err(format!(
                "the target schema must have at most {SCHEMA_BYTES_MAX} bytes, no control character or '${{', and not \
                 start with pg_"
            ));
        }

        config.insert(TABLE_NAME_FORMAT.to_owned(), name_format::for_schema(schema));
        Ok(())
    }

    /// Withdraws the schema of the URL if it would merge several schemas, or become a part of each name.
    fn fit_to_tables(&self, sink: &mut PlannedConnector, requested: &Props, source: &CapturedTables) {
        if requested.contains_key(TABLE_NAME_FORMAT) {
            return;
        }

        let remedy = "Choose the names with the sink setting table.name.format.";
        let reason = if source.tables.windows(2).any(|pair| pair[0].0 != pair[1].0) {
            "the source's tables are in several schemas"
        } else if is_enabled(requested, NORMALIZE) {
            "table.name.normalize is set"
        } else {
            return;
        };

        if sink.config.remove(TABLE_NAME_FORMAT).is_some() {
            let message = format!("the schema in the URL is not applied, because {reason}");
            sink.checks.push(check(CheckOutcome::Warning, URL_CHECK, &message, remedy));
        }
    }

    fn shares_database(&self, config: &Props, other: &Props) -> bool {
        let address = |config: &Props| Some(config.get(URL)?.split('?').next()?.replace("localhost", "127.0.0.1"));

        address(config) == address(other)
    }

    fn merging_setting(&self, config: &Props) -> Option<&'static str> {
        sink_settings::merging_setting(config)
    }

    fn reader(&self) -> Option<OpenTarget> {
        Some(verification_target)
    }
}

fn configure(url: &DatabaseUrl, source: &dyn CopySource, endpoint: &mut Endpoint) {
    let options = DriverOptions::new(url);
    endpoint.problems = options.problems;
    endpoint.is_local_file = url.product() == Product::Sqlite;

    endpoint.settings.insert(URL.to_owned(), url.location.to_jdbc() + &options.parameters.to_query());
    endpoint.settings.extend(url.location.socket.clone().map(|socket| (SOCKET.to_owned(), socket)));
    if !endpoint.is_local_file {
        endpoint.settings.extend(server::login("connection", url));
    }

    // Tables without a schema follow the search path by themselves.
    let schema = options.schema.or(options.current_schema.filter(|_| source.default_schema().is_some()));
    if let Some(schema) = schema.filter(|schema| schema != DEFAULT_SCHEMA) {
        endpoint.settings.insert(TABLE_NAME_FORMAT.to_owned(), name_format::for_schema(&schema));
    }
}

fn missing_parameters(planned_url: &str, stored_url: &str) -> Vec<String> {
    let parse = |url: &str| Parameters::parse(url.split_once('?').unwrap_or_default().1);
    let planned = parse(planned_url);
    let stored = parse(stored_url);

    let find = |name: &str| stored.iter().filter(|it| it.0.eq_ignore_ascii_case(name)).last().map(|it| it.1);
    let is_applied = |name: &str, value: &str| {
        // The sink has a second name for PostgreSQL's mode, and one for MySQL's.
        let alias = match name {
            "sslmode" => "ssl",
            "sslMode" => "ssl-mode",
            _ => return find(name).as_deref() == Some(value),
        };

        find(name).or_else(|| find(alias)).is_some_and(|stored| TlsMode::is_same(value, &stored))
    };

    planned.iter().filter(|(name, value)| !is_applied(name, value)).map(|(name, _)| name.to_owned()).collect()
}
