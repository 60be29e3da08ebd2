//! Parses and cross-validates the connector settings.

mod definition;
mod filter;
#[cfg(test)]
pub(crate) mod tests;
mod unsupported;

use std::ops::Range;
use std::sync::Arc;

use connect_api::{ConfigValue, ConnectError, ParsedConfig, Props};
pub(crate) use connect_capture::definition::*;
use connect_capture::{
    ColumnRules, NameMode, RuleProblem, SkippedOperations, TopicNames, add_error, avoids_oversized_events,
    may_drop_records, mode, modes, provides_positions, provides_shapes, server_url, unknown_filters, writes_blocks,
};
use connect_sql::binlog_check::TLS_SETTINGS;
use connect_sql::health::HEALTH_CHECKS_ENABLED;
use connect_sql::url::ServerConfig;
use connect_sql::{JdbcUrl, LoginSettings};

pub(crate) use self::definition::definition;
pub(crate) use self::filter::{TableFilter, is_shadow_table};
pub(crate) use self::unsupported::unsupported_settings;
use crate::records::{BigintMode, IntegerModes, TinyintMode};

pub(crate) const DATABASE_SERVER_ID: &str = "database.server.id";
pub(crate) const MAX_REQUEST_SIZE: &str = "producer.override.max.request.size";
pub(crate) const DATABASE_SSL_MODE: &str = "database.ssl.mode";
pub(crate) const DATABASE_INCLUDE_LIST: &str = "database.include.list";
pub(crate) const DATABASE_EXCLUDE_LIST: &str = "database.exclude.list";
pub(crate) const BIGINT_UNSIGNED_MODE: &str = "bigint.unsigned.handling.mode";
pub(crate) const TINYINT_MODE: &str = "tinyint.handling.mode";
pub(crate) const CASCADE_COPY_MAX_ROWS: &str = "cascade.copy.max.rows";
pub(crate) const CASCADE_EVENTS: &str = "cascade.events";

/// The settings that fix a failed login.
pub(crate) const LOGIN: LoginSettings = LoginSettings {
    address: DATABASE_HOSTNAME,
    user: DATABASE_USER,
    password: DATABASE_PASSWORD,
    database: DATABASE_INCLUDE_LIST,
    tls: DATABASE_SSL_MODE,
};

/// Avoids the small numbers that administrators give to their servers.
pub(crate) const RANDOM_SERVER_IDS: Range<u32> = 1 << 24..1 << 31;

modes! {
    /// `snapshot.mode`
    pub(crate) SnapshotMode {
        Initial => "initial",
        /// Also replaces a position that the server has lost.
        WhenNeeded => "when_needed",
        NoData => "no_data",
    }
}

/// The settings of the connector and its task.
#[derive(Clone)]
pub(crate) struct Settings {
    pub server: ServerConfig,
    /// Identifies the task among the server's replicas.
    pub server_id: u32,
    pub topic_prefix: String,
    pub tables: TableFilter,
    pub snapshot_mode: SnapshotMode,
    pub copies_automatically: bool,
    pub provides_definitions: bool,
    pub provides_positions: bool,
    pub provides_shapes: bool,
    pub writes_blocks: bool,
    /// See [`avoids_oversized_events`].
    pub avoids_oversized_events: bool,
    /// The estimated size above which any other copy skips an event.
    pub event_bytes_max: Option<usize>,
    /// See [`may_drop_records`].
    pub is_filtered: bool,
    /// Whether repeated copies have markers. A sink would delete the rows whose reads or deletes were skipped.
    pub has_copy_markers: bool,
    pub skipped: SkippedOperations,
    pub max_batch_size: usize,
    pub cascade_rows_max: u64,
    /// Whether a cascade becomes an event for the sink to repair, if possible. Otherwise it marks whole tables.
    pub sends_cascades: bool,
    pub checks_health: bool,
    pub records: Arc<RecordSettings>,
}

/// The settings that determine the format of the records.
pub(crate) struct RecordSettings {
    pub topics: TopicNames,
    pub schema_names: NameMode,
    pub field_names: NameMode,
    pub rules: ColumnRules,
    pub integers: IntegerModes,
    /// The unknown settings that were probably meant as rules.
    pub misspelled_rules: Vec<RuleProblem>,
    pub emits_tombstones: bool,
    pub has_headers: bool,
    pub is_compact: bool,
    pub skips_unchanged: bool,
    /// Whether a header has the invalid dates of an event. The sink then marks a table that loses one.
    pub lists_invalid_dates: bool,
}

/// Validates the configuration and returns each setting with its errors.
pub(crate) fn validate(props: &Props) -> Vec<ConfigValue> {
    let mut values = definition().validate(props);

    if values.iter().all(|value| value.errors.is_empty())
        && let Err(error) = Settings::parse(props)
    {
        add_error(&mut values, &error);
    }
    values
}

impl Settings {
    /// An error message starts with the name of the invalid setting.
    pub fn parse(props: &Props) -> connect_api::Result<Settings> {
        let config = definition().parse(props)?;

        Settings::read(&config, props).map_err(ConnectError::config)
    }

    fn read(config: &ParsedConfig, props: &Props) -> Result<Settings, String> {
        let JdbcUrl::MySql(server) = server_url(config, props, "mysql", "", &TLS_SETTINGS)? else {
            return Err(format!("{DATABASE_HOSTNAME}: not the address of a MySQL or MariaDB server"));
        };

        let server_id = config.opt_long(DATABASE_SERVER_ID).and_then(|id| u32::try_from(id).ok());
        let skipped = SkippedOperations::from_config(config, props);
        let provides_definitions = config.bool(PROVIDE_TABLE_DEFINITIONS);
        let is_filtered = may_drop_records(props);

        let writes_blocks = writes_blocks(config, props, &[])?;
        let avoids_oversized_events = avoids_oversized_events(config, props, writes_blocks);
        let request_bytes_max = props.get(MAX_REQUEST_SIZE).and_then(|size| size.trim().parse().ok());

        Ok(Settings {
            server,
            server_id: server_id.unwrap_or_else(|| fastrand::u32(RANDOM_SERVER_IDS)),
            topic_prefix: config.string(TOPIC_PREFIX).to_owned(),
            tables: TableFilter::new(config)?,
            snapshot_mode: mode(config, SNAPSHOT_MODE, SnapshotMode::parse)?,
            copies_automatically: config.bool(SNAPSHOT_AUTOMATIC),
            provides_definitions,
            provides_positions: provides_positions(config)?,
            provides_shapes: provides_shapes(config, &[])?,
            writes_blocks,
            avoids_oversized_events,
            event_bytes_max: request_bytes_max.filter(|_| provides_definitions && !avoids_oversized_events),
            is_filtered,
            has_copy_markers: provides_definitions && !is_filtered && !skipped.has_delete(),
            skipped,
            max_batch_size: config.int(MAX_BATCH_SIZE).unsigned_abs() as usize,
            checks_health: config.bool(HEALTH_CHECKS_ENABLED),
            cascade_rows_max: config.long(CASCADE_COPY_MAX_ROWS).unsigned_abs(),
            sends_cascades: config.bool(CASCADE_EVENTS) && writes_blocks,
            records: Arc::new(RecordSettings::read(config, props)?),
        })
    }
}

impl RecordSettings {
    fn read(config: &ParsedConfig, props: &Props) -> Result<RecordSettings, String> {
        let mut rules = ColumnRules::new(config, props)?;

        if config.bool(PROVIDE_TABLE_DEFINITIONS) {
            rules.adapt_to_copy();
        }

        let integers = IntegerModes {
            bigint: config.opt_string(BIGINT_UNSIGNED_MODE).and_then(BigintMode::parse),
            tinyint: config.opt_string(TINYINT_MODE).and_then(TinyintMode::parse),
        };
        if integers.bigint == Some(BigintMode::Long) && config.bool(PROVIDE_TABLE_DEFINITIONS) {
            return Err(format!(
                "{BIGINT_UNSIGNED_MODE}: long turns large values negative, so it cannot be used for a copy. Remove \
                 it, or {PROVIDE_TABLE_DEFINITIONS}"
            ));
        }

        Ok(RecordSettings {
            integers,
            topics: TopicNames {
                prefix: config.string(TOPIC_PREFIX).to_owned(),
                delimiter: config.string(TOPIC_DELIMITER).to_owned(),
                appends_hash: config.bool(TOPIC_HASH_ENABLED),
                ..TopicNames::default()
            },
            schema_names: mode(config, SCHEMA_NAME_ADJUSTMENT_MODE, NameMode::parse)?,
            field_names: mode(config, FIELD_NAME_ADJUSTMENT_MODE, NameMode::parse)?,
            rules,
            misspelled_rules: unknown_filters(props, &definition())?,
            emits_tombstones: config.bool(TOMBSTONES_ON_DELETE),
            has_headers: config.bool(EXTENDED_HEADERS_ENABLED),
            is_compact: config.bool(COMPACT_ENVELOPE),
            skips_unchanged: config.bool(SKIP_MESSAGES_WITHOUT_CHANGE),
            lists_invalid_dates: provides_positions(config)?,
        })
    }
}
