//! Parses and cross-validates the connector settings.

use std::collections::HashMap;
use std::time::Duration;

use connect_api::{ConfigValue, ConnectError, ParsedConfig, Props, Result};
use connect_capture::definition::MESSAGE_KEY_COLUMNS;
use connect_capture::{
    NamePatterns, RuleProblem, SkippedOperations, add_error, avoids_oversized_events, may_drop_records, mode, patterns,
    provides_positions, provides_shapes, writes_blocks,
};
use connect_change_events::PartialTables;
use connect_sql::url::ServerConfig;

use super::definition::{
    DATABASE_DBNAME, DATABASE_INITIAL_STATEMENTS, FLUSH_LSN_SOURCE, HEARTBEAT_ACTION_QUERY, HEARTBEAT_INTERVAL_MS,
    INCREMENTAL_SNAPSHOT_CHUNK_SIZE, INCREMENTAL_SNAPSHOT_WATERMARKING_STRATEGY, LSN_FLUSH_MODE, MAX_BATCH_SIZE,
    MAX_QUEUE_SIZE, MAX_QUEUE_SIZE_IN_BYTES, OFFSET_MISMATCH_STRATEGY, PROVIDE_TABLE_DEFINITIONS,
    PROVIDE_TRANSACTION_METADATA, PUBLICATION_AUTOCREATE_MODE, PUBLICATION_NAME, PUBLISH_VIA_PARTITION_ROOT,
    REPLICA_IDENTITY_AUTOMATIC, SIGNAL_DATA_COLLECTION, SIGNAL_ENABLED_CHANNELS, SLOT_DROP_ON_STOP, SLOT_FAILOVER,
    SLOT_NAME, SLOT_REPLACE_AUTOMATIC, SLOT_RETRY_DELAY_MS, SLOT_STREAM_PARAMS, SNAPSHOT_AUTOMATIC, SNAPSHOT_DELAY_MS,
    SNAPSHOT_INCLUDE_COLLECTION_LIST, SNAPSHOT_LOCK_TIMEOUT_MS, SNAPSHOT_LOCKING_MODE, SNAPSHOT_MAX_THREADS,
    SNAPSHOT_MODE, SNAPSHOT_SELECT_STATEMENT_OVERRIDES, SOURCE_CHANNEL, STATUS_UPDATE_INTERVAL_MS, STREAMING_DELAY_MS,
    definition,
};
use super::filter::{TableFilter, message_filter};
use super::identity::ReplicaIdentityRules;
use super::ignored::{ignored_settings, without_empty_threads};
use super::incremental::SignalSettings;
use super::operations::Operations;
use super::plan::{MismatchStrategy, SnapshotMode, StartupRules};
use super::processor::EventSettings;
use super::publication::{AutocreateMode, Publication};
use super::reselect::Reselection;
use super::server::server;
use super::unsupported::REMEDY;
use crate::records::{EXACT_VALUES, RecordSettings};
use crate::stream::StreamOptions;

/// The worker sets this if the value converter replaces null with a field's default. Its value lists the settings that
/// prevent that.
pub const NULL_REMEDY: &str = "internal.null.remedy";

/// Hard limit on the memory used by buffered messages, regardless of the settings.
const QUEUE_BYTES_MAX: usize = 1 << 30;
const SNAPSHOT_SESSIONS_MAX: usize = 32;

/// pgoutput options that the connector sets itself, or that enable messages it cannot decode.
const RESERVED_OPTIONS: &[&str] =
    &["proto_version", "publication_names", "messages", "binary", "streaming", "two_phase"];
/// Debezium's setting for read-only incremental snapshots. It is rejected if signals are enabled, and ignored
/// otherwise.
const READ_ONLY: &str = "read.only";
/// Longer durations are capped at one year, which is effectively forever.
const MAX_DURATION: Duration = Duration::from_secs(365 * 86_400);

/// The settings of the connector and its task.
pub(super) struct ConnectorSettings {
    /// The connector's name.
    pub name: String,
    pub server: ServerConfig,
    /// Initial statements for every session except the replication session.
    pub statements: Option<String>,
    pub rules: StartupRules,
    pub drops_slot_on_stop: bool,
    pub replaces_lost_slot: bool,
    /// `slot.failover`, if it is set.
    pub failover: Option<bool>,
    pub publication: Publication,
    pub identities: ReplicaIdentityRules,
    pub tables: TableFilter,
    pub snapshot: SnapshotSettings,
    pub events: EventSettings,
    pub provides_definitions: bool,
    pub provides_positions: bool,
    pub provides_shapes: bool,
    pub writes_blocks: bool,
    /// Whether sinks can empty one partition. Exact values are for a PostgreSQL target, and blocks rule out a sink of
    /// version 0.5.0.
    pub sinks_empty_partitions: bool,
    /// See [`may_drop_records`].
    pub is_filtered: bool,
    /// Whether repeated copies have markers. A sink would delete the rows whose reads or deletes were skipped.
    pub has_copy_markers: bool,
    /// Whether every update gets an event with its new row.
    pub sends_all_updates: bool,
    pub reselection: Reselection,
    /// See [`NULL_REMEDY`].
    pub null_remedy: Option<String>,
    /// See [`avoids_oversized_events`].
    pub avoids_oversized_events: bool,
    /// Streaming options, except for the start LSN.
    pub stream_options: StreamOptions,
    /// Whether to confirm durable LSNs to the server.
    pub flushes_lsn: bool,
    pub heartbeat: Option<Heartbeat>,
    pub max_batch_size: usize,
    /// Maximum delay between connection attempts.
    pub retry_delay: Duration,
    /// The settings that have no effect.
    pub ignored: Vec<RuleProblem>,
}

/// Settings for the initial snapshot, in addition to the table filters.
pub(super) struct SnapshotSettings {
    /// The tables to snapshot. Empty means all.
    pub tables: NamePatterns,
    /// Custom snapshot queries, by `schema.table`.
    pub queries: HashMap<String, String>,
    /// `snapshot.max.threads`
    pub sessions: usize,
    /// `snapshot.automatic`
    pub is_automatic: bool,
    /// Whether the rows of a table that was never sent are read without a request.
    pub reads_unsent_tables: bool,
    pub locks_tables: bool,
    pub lock_timeout: Duration,
    /// Delay before the snapshot.
    pub delay: Duration,
    /// Delay between the end of the snapshot and the start of streaming.
    pub streaming_delay: Duration,
}

/// The heartbeat interval, and a statement to run before each heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Heartbeat {
    pub interval: Duration,
    pub statement: Option<String>,
}

/// Validates the configuration and returns each setting with its errors.
pub(super) fn validate(props: &Props) -> Vec<ConfigValue> {
    let props = &without_empty_threads(props);
    let mut values = definition().validate(props);
    // If parsing fails, the per-setting errors already explain the problem.
    if let Ok(config) = definition().parse(props)
        && let Err(error) =
            ConnectorSettings::from_config(&config, props).and_then(|_| RecordSettings::new(&config, props))
    {
        add_error(&mut values, &error);
    }
    values
}

impl ConnectorSettings {
    /// Parses the connector and record settings. An error message starts with the name of the invalid setting.
    pub fn parse(props: &Props) -> Result<(ConnectorSettings, RecordSettings)> {
        let config = definition().parse(&without_empty_threads(props))?;
        let mut settings = ConnectorSettings::from_config(&config, props)?;

        let mut record_settings = RecordSettings::new(&config, props)?;
        if settings.provides_definitions {
            record_settings.adapt_to_copy();
        }
        settings.tables.guard = record_settings.guard_tables(settings.tables.excluded_tables());
        Ok((settings, record_settings))
    }

    fn from_config(config: &ParsedConfig, props: &Props) -> Result<ConnectorSettings> {
        ConnectorSettings::read(config, props).map_err(ConnectError::config)
    }

    pub fn partial_tables(&self) -> PartialTables {
        if self.events.skipped.has_row_change() || !self.sends_all_updates {
            return PartialTables::All;
        }

        PartialTables::Named(self.snapshot.queries.keys().cloned().collect())
    }

    fn read(config: &ParsedConfig, props: &Props) -> std::result::Result<ConnectorSettings, String> {
        let text = |name: &str| config.opt_string(name).filter(|text| !text.is_empty()).map(str::to_owned);
        let heartbeat_interval = milliseconds(config.int(HEARTBEAT_INTERVAL_MS).into());
        let tables = TableFilter::new(config)?;
        let signals = signals(config, props, &tables)?;
        let flushes_lsn = text(LSN_FLUSH_MODE).map(|mode| !mode.eq_ignore_ascii_case("manual"));
        let skipped = SkippedOperations::from_config(config, props);
        let mut stream_options = stream_options(config)?;
        let has_copy_markers =
            config.bool(PROVIDE_TABLE_DEFINITIONS) && !may_drop_records(props) && !skipped.has_delete();
        let skips_updates = skipped.has("c")
            || skipped.has("u")
            || config.bool("skip.messages.without.change")
            || stream_options.options.iter().any(|(name, _)| name == "origin");

        let provides_positions = provides_positions(config)?;
        let provides_shapes = provides_shapes(config, &[SIGNAL_DATA_COLLECTION])?;
        let writes_blocks = writes_blocks(config, props, &[PROVIDE_TRANSACTION_METADATA, SIGNAL_DATA_COLLECTION])?;
        let server = server(config, props)?;
        let is_automatic = config.opt_bool(SNAPSHOT_AUTOMATIC);

        // The buffer of a Unix socket is too small for a pause.
        stream_options.pauses_reads = writes_blocks && server.socket.is_none();

        Ok(ConnectorSettings {
            name: props.get("name").cloned().unwrap_or_default(),
            server,
            // Debezium separates statements with `;` and escapes a literal semicolon as `;;`.
            statements: text(DATABASE_INITIAL_STATEMENTS).map(|statements| statements.replace(";;", ";")),
            rules: StartupRules {
                connector: props.get("name").cloned().unwrap_or_default(),
                mode: mode(config, SNAPSHOT_MODE, SnapshotMode::from_setting)?,
                slot: config.string(SLOT_NAME).to_owned(),
                database: config.string(DATABASE_DBNAME).to_owned(),
                mismatch_strategy: mode(config, OFFSET_MISMATCH_STRATEGY, MismatchStrategy::from_setting)?,
            },
            drops_slot_on_stop: config.bool(SLOT_DROP_ON_STOP),
            replaces_lost_slot: config.bool(SLOT_REPLACE_AUTOMATIC) && is_automatic == Some(true),
            failover: config.opt_bool(SLOT_FAILOVER),
            publication: Publication {
                name: config.string(PUBLICATION_NAME).to_owned(),
                autocreate_mode: match config.opt_string(PUBLICATION_AUTOCREATE_MODE) {
                    Some(_) => mode(config, PUBLICATION_AUTOCREATE_MODE, AutocreateMode::from_setting)?,
                    None => AutocreateMode::Automatic,
                },
                via_partition_root: config.bool(PUBLISH_VIA_PARTITION_ROOT),
                operations: needed_operations(&skipped, signals.as_ref()),
                sets_identities: config.bool(REPLICA_IDENTITY_AUTOMATIC),
                // Only FULL has the old values of a key that the user has chosen.
                prefers_keys: config.bool(REPLICA_IDENTITY_AUTOMATIC)
                    && props.get(MESSAGE_KEY_COLUMNS).is_none_or(|columns| columns.trim().is_empty()),
                is_named_after_slot: config.string(PUBLICATION_NAME) == config.string(SLOT_NAME),
                is_for_copy: config.bool(PROVIDE_TABLE_DEFINITIONS),
                follows_selection: provides_shapes,
                has_generated_columns: false,
            },
            identities: ReplicaIdentityRules::new(config)?,
            tables,
            snapshot: SnapshotSettings {
                tables: patterns(config, SNAPSHOT_INCLUDE_COLLECTION_LIST)?,
                queries: queries(config, props)?,
                sessions: count(config.int(SNAPSHOT_MAX_THREADS)).clamp(1, SNAPSHOT_SESSIONS_MAX),
                is_automatic: is_automatic == Some(true),
                reads_unsent_tables: is_automatic != Some(false),
                locks_tables: config.string(SNAPSHOT_LOCKING_MODE).eq_ignore_ascii_case("shared"),
                lock_timeout: milliseconds(config.long(SNAPSHOT_LOCK_TIMEOUT_MS)),
                delay: milliseconds(config.long(SNAPSHOT_DELAY_MS)),
                streaming_delay: milliseconds(config.long(STREAMING_DELAY_MS)),
            },
            events: EventSettings {
                skipped,
                messages: message_filter(config)?,
                provides_transaction_metadata: config.bool(PROVIDE_TRANSACTION_METADATA),
                signals,
            },
            provides_definitions: config.bool(PROVIDE_TABLE_DEFINITIONS),
            provides_positions,
            // The rows of an incremental snapshot would not match the shapes.
            provides_shapes,
            writes_blocks,
            sinks_empty_partitions: writes_blocks && config.bool(EXACT_VALUES),
            is_filtered: may_drop_records(props),
            reselection: Reselection::new(config, props)?,
            null_remedy: props.get(NULL_REMEDY).cloned(),
            avoids_oversized_events: avoids_oversized_events(config, props, writes_blocks),
            has_copy_markers,
            sends_all_updates: !skips_updates,
            stream_options,
            flushes_lsn: flushes_lsn.unwrap_or_else(|| config.bool(FLUSH_LSN_SOURCE)),
            heartbeat: (!heartbeat_interval.is_zero())
                .then(|| Heartbeat { interval: heartbeat_interval, statement: text(HEARTBEAT_ACTION_QUERY) }),
            max_batch_size: count(config.int(MAX_BATCH_SIZE)),
            retry_delay: milliseconds(config.long(SLOT_RETRY_DELAY_MS)),
            ignored: ignored_settings(props)?,
        })
    }
}

/// Returns the operations that the publication must include. Signals and watermarks arrive as inserts into (or deletes
/// from) the signal table, so those operations are needed even if they are skipped.
fn needed_operations(skipped: &SkippedOperations, signals: Option<&SignalSettings>) -> Operations {
    let carries_signals =
        |code: &str| signals.is_some_and(|signals| code == "c" || (code == "d" && signals.deletes_watermarks));
    Operations::matching(|code| !skipped.has(code) || carries_signals(code))
}

/// Returns `None` if no signal table is configured or the `source` channel is disabled.
fn signals(
    config: &ParsedConfig,
    props: &Props,
    tables: &TableFilter,
) -> std::result::Result<Option<SignalSettings>, String> {
    let is_enabled = config.list(SIGNAL_ENABLED_CHANNELS).iter().any(|channel| channel == SOURCE_CHANNEL);
    let Some(table) = tables.signal_table().filter(|_| is_enabled) else { return Ok(None) };
    if props.get(READ_ONLY).is_some_and(|flag| flag.trim().eq_ignore_ascii_case("true")) {
        return Err(format!(
            "{READ_ONLY}: not supported, because incremental snapshots write to the signal table. {REMEDY}"
        ));
    }
    Ok(Some(SignalSettings {
        table: table.clone(),
        chunk_rows: count(config.int(INCREMENTAL_SNAPSHOT_CHUNK_SIZE)),
        deletes_watermarks: config
            .string(INCREMENTAL_SNAPSHOT_WATERMARKING_STRATEGY)
            .eq_ignore_ascii_case("insert_delete"),
    }))
}

/// Converts milliseconds to a duration. Validation has already rejected negative values.
fn milliseconds(ms: i64) -> Duration {
    Duration::from_millis(ms.unsigned_abs()).min(MAX_DURATION)
}

fn count(number: i32) -> usize {
    usize::try_from(number).unwrap_or(1)
}

fn stream_options(config: &ParsedConfig) -> std::result::Result<StreamOptions, String> {
    let mut stream_options = StreamOptions::new(config.string(SLOT_NAME), [config.string(PUBLICATION_NAME)]);
    let options = config.opt_string(SLOT_STREAM_PARAMS).unwrap_or_default();
    for option in options.split(';').map(str::trim).filter(|option| !option.is_empty()) {
        let (name, value) = option
            .split_once('=')
            .ok_or_else(|| format!("{SLOT_STREAM_PARAMS}: {option:?} must have the form NAME=VALUE"))?;
        if RESERVED_OPTIONS.contains(&name.trim()) {
            return Err(format!("{SLOT_STREAM_PARAMS}: {name} is controlled by the connector and cannot be set"));
        }
        stream_options.options.push((name.trim().to_owned(), value.trim().to_owned()));
    }
    stream_options.status_interval = milliseconds(config.int(STATUS_UPDATE_INTERVAL_MS).into());
    stream_options.max_queued_messages = count(config.int(MAX_QUEUE_SIZE));
    if let Some(bytes) = usize::try_from(config.long(MAX_QUEUE_SIZE_IN_BYTES)).ok().filter(|bytes| *bytes > 0) {
        stream_options.max_queued_bytes = bytes.min(QUEUE_BYTES_MAX);
    }
    Ok(stream_options)
}

/// Reads the custom snapshot queries. Each table's query is in a setting named after the table.
fn queries(config: &ParsedConfig, props: &Props) -> std::result::Result<HashMap<String, String>, String> {
    let query = |table: &String| {
        let setting = format!("{SNAPSHOT_SELECT_STATEMENT_OVERRIDES}.{table}");
        match props.get(&setting).map(|query| query.trim()).filter(|query| !query.is_empty()) {
            // Names that contain spaces or dots are quoted, as in SQL.
            Some(query) => Ok((table.replace('"', ""), query.to_owned())),
            None => {
                Err(format!("{SNAPSHOT_SELECT_STATEMENT_OVERRIDES}: no query is defined for {table}; set {setting}"))
            }
        }
    };
    config.list(SNAPSHOT_SELECT_STATEMENT_OVERRIDES).iter().map(query).collect()
}

#[cfg(test)]
mod tests {
    use connect_api::config_def::HIDDEN;
    use connect_api::testing::props;

    use super::*;

    fn with(settings: &[(&str, &str)]) -> Props {
        let mut all = props([
            ("database.hostname", "db1"),
            ("database.user", "me"),
            ("database.password", "secret"),
            ("database.dbname", "shop"),
            ("topic.prefix", "shop"),
        ]);
        all.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        all
    }

    #[test]
    fn blocks_need_positions_and_their_converter_and_have_no_envelopes() {
        let blocks = [
            ("record.format", "blocks"),
            ("provide.table.definitions", "true"),
            ("provide.positions", "true"),
            ("value.converter", "connect.node.BlockConverter"),
        ];
        let parse = |setting| ConnectorSettings::parse(&with(&[&blocks[..], &[setting]].concat())).map(|both| both.0);

        for setting in [("errors.tolerance", "all"), ("provide.transaction.metadata", "false"), ("transforms", "")] {
            let settings = parse(setting).unwrap();
            assert!(settings.writes_blocks && settings.avoids_oversized_events);
        }

        for (name, value) in [
            ("provide.positions", "false"),
            ("value.converter", "org.apache.kafka.connect.json.JsonConverter"),
            ("transforms", "route"),
            ("provide.transaction.metadata", "true"),
            ("signal.data.collection", "public.signals"),
        ] {
            let error = parse((name, value)).err().unwrap();
            assert!(error.message().starts_with("record.format:") && error.message().contains(name), "{error}");
        }
    }

    fn parsed(settings: &[(&str, &str)]) -> ConnectorSettings {
        ConnectorSettings::parse(&with(settings)).unwrap_or_else(|error| panic!("{error}")).0
    }

    #[test]
    fn minimal_config_uses_debezium_defaults() {
        let settings = parsed(&[]);
        assert_eq!((settings.rules.mode, settings.rules.slot.as_str()), (SnapshotMode::Initial, "debezium"));
        assert_eq!(settings.rules.mismatch_strategy, MismatchStrategy::NoValidation);
        assert_eq!(
            (settings.stream_options.publications.join(","), settings.max_batch_size),
            ("dbz_publication".to_owned(), 2048)
        );
        assert_eq!(
            (settings.heartbeat, settings.flushes_lsn, settings.stream_options.max_queued_bytes),
            (None, true, 16 << 20)
        );
    }

    #[test]
    fn copy_avoids_large_events_unless_it_tolerates_errors() {
        let avoids = |settings: &[(&str, &str)]| {
            parsed(&[&[(PROVIDE_TABLE_DEFINITIONS, "true")], settings].concat()).avoids_oversized_events
        };

        assert!(avoids(&[]));
        assert!(!avoids(&[("errors.tolerance", "all")]));
        assert!(!parsed(&[]).avoids_oversized_events);
    }

    #[test]
    fn copy_has_no_markers_if_a_transformation_may_drop_rows() {
        let has_markers = |class: &str| {
            let settings = [(PROVIDE_TABLE_DEFINITIONS, "true"), ("transforms", "t"), ("transforms.t.type", class)];
            parsed(&settings).has_copy_markers
        };

        assert!(has_markers("org.apache.kafka.connect.transforms.RegexRouter"));
        assert!(!has_markers("org.apache.kafka.connect.transforms.Filter"));
        assert!(!has_markers("io.debezium.transforms.Filter"));
    }

    #[test]
    fn empty_thread_count_means_the_default() {
        let empty = [(SNAPSHOT_MAX_THREADS, " ")];

        assert!(validate(&with(&empty)).iter().all(|value| value.errors.is_empty()));
        assert_eq!(parsed(&empty).snapshot.sessions, 1);
        assert_eq!(parsed(&empty).ignored[0].setting, SNAPSHOT_MAX_THREADS);
    }

    #[test]
    fn settings_are_read() {
        let settings = parsed(&[
            ("snapshot.mode", "never"),
            ("flush.lsn.source", "false"),
            ("heartbeat.interval.ms", "5000"),
            ("heartbeat.action.query", "SELECT 1"),
            ("slot.stream.params", "origin=none;"),
            ("max.queue.size.in.bytes", "1000"),
            ("offset.mismatch.strategy", "trust_slot"),
            ("skipped.operations", "r,t"),
            ("snapshot.select.statement.overrides", "public.orders"),
            ("snapshot.select.statement.overrides.public.orders", "SELECT * FROM orders LIMIT 5"),
        ]);
        assert_eq!(
            (settings.rules.mode, settings.rules.mismatch_strategy, settings.flushes_lsn),
            (SnapshotMode::Never, MismatchStrategy::TrustSlot, false)
        );
        let heartbeat = Heartbeat { interval: Duration::from_secs(5), statement: Some("SELECT 1".to_owned()) };
        assert_eq!(settings.heartbeat, Some(heartbeat));
        assert_eq!(settings.stream_options.options, [("origin".to_owned(), "none".to_owned())]);
        assert_eq!((settings.stream_options.max_queued_bytes, settings.events.skipped.has_truncate()), (1000, true));
        assert_eq!(settings.snapshot.queries["public.orders"], "SELECT * FROM orders LIMIT 5");
    }

    /// Uses the syntax from Debezium's documentation.
    #[test]
    fn select_overrides_accept_quoted_table_names() {
        let queries = parsed(&[
            ("snapshot.select.statement.overrides", r#""public"."my orders""#),
            (r#"snapshot.select.statement.overrides."public"."my orders""#, "SELECT 1"),
        ])
        .snapshot
        .queries;
        assert_eq!(queries.get("public.my orders").map(String::as_str), Some("SELECT 1"));
    }

    /// WAL that is never released fills the server's disk.
    #[test]
    fn lsn_flush_mode_overrides_flush_lsn_source() {
        for (mode, flush_lsn_source, flushes_lsn) in [("connector", "false", true), ("manual", "true", false)] {
            assert_eq!(
                parsed(&[("lsn.flush.mode", mode), ("flush.lsn.source", flush_lsn_source)]).flushes_lsn,
                flushes_lsn,
                "{mode}"
            );
        }
    }

    #[test]
    fn passwords_are_not_shown() {
        let values = validate(&with(&[("database.sslpassword", "secret")]));
        for name in ["database.password", "database.sslpassword"] {
            let value = values.iter().find(|value| value.name == name).and_then(|value| value.value.as_deref());
            assert_eq!(value, Some(HIDDEN), "{name}");
        }
    }

    #[test]
    fn java_class_settings_are_rejected_with_remedy() {
        for (name, value) in [
            ("snapshot.mode", "configuration_based"),
            ("snapshot.locking.mode", "custom"),
            ("post.processors", "custom"),
            ("database.connection.factory.class", "a.B"),
        ] {
            let error = ConnectorSettings::parse(&with(&[(name, value)])).err().unwrap();
            assert!(error.message().starts_with(name) && error.message().contains("java.process"), "{error}");
        }
    }

    #[test]
    fn errors_are_attributed_to_invalid_setting() {
        for (settings, setting) in [
            (&[("plugin.name", "decoderbufs")][..], "plugin.name"),
            (&[("provide.positions", "true")][..], "provide.positions"),
            (&[("provide.table.shapes", "true")][..], "provide.table.shapes"),
            (&[("slot.name", "My-Slot")][..], "slot.name"),
            (&[("snapshot.mode", "sometimes")][..], "snapshot.mode"),
            (&[("table.include.list", "a("), ("schema.include.list", "b")][..], "table.include.list"),
            (&[("table.include.list", "a"), ("table.exclude.list", "b")][..], "table.exclude.list"),
            (&[("slot.stream.params", "binary=true")][..], "slot.stream.params"),
            (&[("snapshot.select.statement.overrides", "a.b")][..], "snapshot.select.statement.overrides"),
            (&[("replica.identity.autoset.values", "a:b")][..], "replica.identity.autoset.values"),
            (&[("signal.data.collection", "signals")][..], "signal.data.collection"),
            (&[("signal.enabled.channels", "source,kafka")][..], "signal.enabled.channels"),
            (&[("signal.data.collection", "a.b"), ("read.only", "true")][..], "read.only"),
            (&[("incremental.snapshot.chunk.size", "0")][..], "incremental.snapshot.chunk.size"),
            (&[("time.precision.mode", "seconds")][..], "time.precision.mode"),
            (&[("column.mask.with.x.chars", "a")][..], "column.mask.with.x.chars"),
            (&[("database.hostname", "a b")][..], "database.hostname"),
        ] {
            let values = validate(&with(settings));
            let invalid: Vec<&str> = values.iter().filter(|v| !v.errors.is_empty()).map(|v| v.name.as_str()).collect();
            assert_eq!(invalid, [setting], "{values:?}");
            let error = ConnectorSettings::parse(&with(settings)).err().unwrap();
            assert!(error.message().starts_with(setting), "{error}");
        }
        assert!(validate(&with(&[])).iter().all(|value| value.errors.is_empty()));
    }

    #[test]
    fn outbox_router_gets_truncations_only_on_request() {
        let router = [("transforms", "a, b"), ("transforms.b.type", "io.debezium.transforms.outbox.EventRouter")];
        let skips = |settings: &[(&str, &str)]| parsed(settings).events.skipped.has_truncate();

        assert!(skips(&router) && !skips(&[]));
        assert!(!skips(&[router[0], router[1], ("skipped.operations", "none")]));
    }

    #[test]
    fn publication_needs_unskipped_operations_and_signals() {
        let needed = |settings: &[(&str, &str)]| parsed(settings).publication.operations.to_string();
        assert_eq!(needed(&[]), "insert, update, delete, truncate");
        assert_eq!(needed(&[("skipped.operations", "c,d")]), "update, truncate");
        assert_eq!(needed(&[("skipped.operations", "c,d,t"), ("signal.data.collection", "a.b")]), "insert, update");
    }
}
