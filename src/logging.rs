//! Sets up structured logging, which writes one line of text per event to stderr.
//!
//! Each line includes the fields of its enclosing spans (`worker`, `connector` and `task`), like Kafka Connect's log
//! context (KIP-449). The spans use the ERROR level, so that no filter removes their fields. The Kafka client logs
//! through the `log` crate with the targets `librdkafka` and `rdkafka`, which default to WARN unless the filter names
//! them.
//!
//! Lines are rate limited per connector and task (`bounded.rs`), and the Kafka client's connection errors are
//! deduplicated (`outages.rs`). Values resolved by config providers are redacted, and "Too many open files" errors get
//! a remedy appended (`edited.rs`).
//!
//! The lines of connectors and tasks are also kept in memory, for the REST API (`recent.rs`).
//!
//! Levels can be changed at runtime ([`loggers`]), as with Kafka Connect's `PUT /admin/loggers/{logger}`.
//!
//! A worker can write JSON instead of text (`json.rs`).

mod bounded;
mod edited;
mod json;
mod levels;
mod log4j;
mod names;
mod outages;
mod recent;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::SystemTime;

use connect_config::log_levels::JsonLayout;
use parking_lot::{Mutex, MutexGuard};
use tracing::Level;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, fmt, reload};

use bounded::RateLimited;
use edited::Edited;
use json::{Content, Enveloped};
use levels::{JAVA_PLUGIN_TARGET, Levels, TooManyLoggers, effective_level};
pub(crate) use levels::{Logger, LoggerLevel};
pub(crate) use log4j::{follow_log4j_file, init_for_worker};
use names::resolve_targets;
use outages::{KAFKA_CLIENT_TARGET, OutageFilter};
pub(crate) use recent::read_recent_lines;
use recent::{Recorded, UnitSpans};

/// The environment variable that holds the log filter: a level (`info`), or targets with levels
/// (`warn,connect_node::rest=debug`). Java logger names are mapped to the equivalent modules.
pub const FILTER_VARIABLE: &str = "CONNECT_NODE_LOG";

/// The log level that applies if no filter is set.
pub const DEFAULT_LEVEL: LevelFilter = LevelFilter::INFO;

/// The Kafka client's targets and their default levels.
const KAFKA_CLIENT_LEVELS: [(&str, LevelFilter); 2] =
    [(KAFKA_CLIENT_TARGET, LevelFilter::WARN), ("rdkafka", LevelFilter::WARN)];

/// An error in initializing logging.
#[derive(Debug, thiserror::Error)]
pub enum LoggingError {
    /// The filter cannot be parsed.
    #[error(
        "{FILTER_VARIABLE}={filter:?} is not a valid log filter ({reason}); use a level (error, warn, info, debug, \
         trace, off) or targets with levels, for example warn,connect_node::rest=debug"
    )]
    Filter {
        /// The filter as supplied.
        filter: String,
        /// The reason why it is invalid.
        reason: String,
    },
    /// A global subscriber is already installed.
    #[error("logging is already set up in this process")]
    AlreadySet,
}

/// Initializes logging for the process. `filter` is the value of [`FILTER_VARIABLE`]; if it is absent or empty,
/// [`DEFAULT_LEVEL`] applies. Output is coloured only if stderr is a terminal.
pub fn init(filter: Option<&str>) -> Result<(), LoggingError> {
    install(&parse_filter(filter)?, None)
}

fn install(startup_filter: &Targets, layout: Option<JsonLayout>) -> Result<(), LoggingError> {
    let levels = Levels::new(startup_filter);
    let targets = levels.filter();
    let verbose_client = Arc::new(AtomicBool::new(is_client_verbose(&targets)));
    let (filter, handle) = reload::Layer::<Targets, Registry>::new(targets);
    let is_coloured = layout.is_none() && io::stderr().is_terminal();
    let line_layer = fmt::layer().with_writer(io::stderr).with_ansi(is_coloured).event_format(event_formatter(
        verbose_client.clone(),
        is_coloured,
        layout,
    ));
    tracing_subscriber::registry()
        .with(line_layer.and_then(UnitSpans).with_filter(filter))
        .try_init()
        .map_err(|_| LoggingError::AlreadySet)?;
    loggers().install(levels, FilterHandles { filter: handle, verbose_client });
    Ok(())
}

/// Returns the process-wide loggers. As in a JVM, all workers in a process share one log and its levels.
pub(crate) fn loggers() -> &'static Loggers {
    static LOGGERS: LazyLock<Loggers> = LazyLock::new(|| Loggers {
        levels: Mutex::new(Levels::new(&with_defaults(&Targets::new()))),
        handles: OnceLock::new(),
    });
    &LOGGERS
}

/// The log levels of this process, which can be changed at runtime.
pub(crate) struct Loggers {
    levels: Mutex<Levels>,
    /// The handles of the installed subscriber. Unset if the embedding program installs its own subscriber, in which
    /// case the levels have no effect.
    handles: OnceLock<FilterHandles>,
}

/// Handles for applying level changes to the installed subscriber.
struct FilterHandles {
    filter: reload::Handle<Targets, Registry>,
    /// Whether to show all of the Kafka client's connection errors, without deduplication.
    verbose_client: Arc<AtomicBool>,
}

impl Loggers {
    fn install(&self, levels: Levels, handles: FilterHandles) {
        *self.lock() = levels;
        // Logging is initialized only once per process, so this cannot fail.
        _ = self.handles.set(handles);
    }

    fn lock(&self) -> MutexGuard<'_, Levels> {
        self.levels.lock()
    }

    /// Returns all known loggers: the built-in ones, and any that have been assigned a level.
    pub fn all(&self) -> BTreeMap<String, Logger> {
        self.lock().all().clone()
    }

    /// Returns a known logger. `root` (case-insensitive) holds the default level.
    pub fn get(&self, name: &str) -> Option<Logger> {
        self.lock().get(name)
    }

    /// Sets the level of a logger and its descendants. Returns the names of the loggers whose level changed.
    pub fn set(&self, name: &str, level: LoggerLevel) -> Result<Vec<String>, TooManyLoggers> {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let mut levels = self.lock();
        let changed = levels.set(name, level, now.as_millis() as u64)?;
        self.apply(&levels);
        Ok(changed)
    }

    /// Replaces all levels. The audit log keeps its level unless the new ones name it.
    fn replace(&self, mut new_levels: Levels) {
        let mut levels = self.lock();
        new_levels.keep_audit_level(&levels);
        *levels = new_levels;
        self.apply(&levels);
    }

    fn apply(&self, levels: &Levels) {
        if let Some(FilterHandles { filter, verbose_client }) = self.handles.get() {
            let targets = levels.filter();
            verbose_client.store(is_client_verbose(&targets), Ordering::Relaxed);
            if let Err(error) = filter.reload(targets) {
                tracing::error!(%error, "cannot change the log levels");
            }
        }
    }

    /// Returns the levels to apply in JVMs, by logger name; the empty name is the root logger. Returns `None` if the
    /// embedding program installs its own subscriber.
    pub fn jvm_levels(&self) -> Option<BTreeMap<String, String>> {
        self.handles.get().map(|_| self.lock().jvm_levels())
    }
}

/// Returns the event formatter, with redaction, outage deduplication and rate limiting.
fn event_formatter(
    verbose_client: Arc<AtomicBool>,
    is_coloured: bool,
    layout: Option<JsonLayout>,
) -> Enveloped<Edited<OutageFilter<RateLimited<Recorded<Content>>>>> {
    let content = match layout {
        Some(_) => Content::Message,
        None => Content::Line(fmt::format().with_ansi(is_coloured)),
    };
    let format = Edited(OutageFilter::new(RateLimited::new(Recorded(content)), verbose_client));

    Enveloped { format, layout }
}

/// Returns whether to show the Kafka client's connection errors without deduplication. That is the case if either the
/// client's level or the default level is DEBUG or more verbose.
fn is_client_verbose(targets: &Targets) -> bool {
    targets.default_level() >= Some(LevelFilter::DEBUG) || targets.would_enable(KAFKA_CLIENT_TARGET, &Level::DEBUG)
}

/// Parses a log filter and adds the default levels.
fn parse_filter(filter: Option<&str>) -> Result<Targets, LoggingError> {
    let filter = filter.map(str::trim).filter(|filter| !filter.is_empty());
    // Reject a bare word that is not a level. The parser would treat a mistyped level as a target and enable it fully.
    let is_bare_word = |directive: &&str| !directive.contains('=') && LevelFilter::from_str(directive).is_err();
    if let Some((filter, word)) = filter.and_then(|filter| Some((filter, filter.split(',').find(is_bare_word)?))) {
        let (filter, reason) = (filter.to_owned(), format!("{word:?} is not a log level"));
        return Err(LoggingError::Filter { filter, reason });
    }
    let requested = match filter {
        None => Targets::new(),
        Some(filter) => Targets::from_str(filter)
            .map_err(|error| LoggingError::Filter { filter: filter.to_owned(), reason: error.to_string() })?,
    };
    Ok(with_defaults(&requested))
}

/// Returns the requested levels, with defaults for all other targets.
fn with_defaults(requested: &Targets) -> Targets {
    let default = requested.default_level().unwrap_or(DEFAULT_LEVEL);
    // A stricter global level also applies to the Kafka client.
    let client = KAFKA_CLIENT_LEVELS.map(|(target, level)| (target, level.min(default)));

    // Later entries override earlier ones, so put the most specific last.
    let mut expanded: Vec<_> = requested.iter().collect();
    expanded.sort_by_key(|(target, _)| target.len());
    let expanded = expanded
        .into_iter()
        .flat_map(|(name, level)| resolve_targets(name).into_iter().map(move |target| (target, level)));
    // Java plugins are filtered by their own logger names, not by the aliases of worker modules.
    let plugin_level = effective_level(&requested.clone().with_default(default), JAVA_PLUGIN_TARGET);
    Targets::new()
        .with_default(default)
        .with_targets(client)
        .with_targets(expanded)
        // A target that the filter names itself overrides a level that it gets through an alias.
        .with_targets(requested.iter().map(|(target, level)| (target.to_owned(), level)))
        .with_target(JAVA_PLUGIN_TARGET, plugin_level)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use connect_config::providers::Providers;

    use super::*;

    #[test]
    fn filters_keep_the_kafka_client_quiet_unless_named() {
        let is_enabled_with =
            |filter: Option<&str>, target, level| parse_filter(filter).unwrap().would_enable(target, &level);
        assert!(
            is_enabled_with(None, "connect_node", Level::INFO) && !is_enabled_with(None, "connect_node", Level::DEBUG)
        );
        assert!(is_enabled_with(Some(" "), "connect_node", Level::INFO));
        assert!(is_enabled_with(Some("debug"), "connect_node", Level::DEBUG));
        assert!(
            is_enabled_with(Some("debug"), "librdkafka", Level::WARN)
                && !is_enabled_with(Some("debug"), "librdkafka", Level::INFO)
        );
        assert!(is_enabled_with(Some("info,librdkafka=debug"), "librdkafka", Level::DEBUG));
        assert!(!is_enabled_with(Some("error"), "rdkafka::client", Level::WARN));
        assert!(
            !is_enabled_with(Some("off"), "rdkafka", Level::ERROR)
                && !is_enabled_with(Some("off"), "connect_node", Level::ERROR)
        );
        assert!(is_enabled_with(Some("warn,connect_node::rest=debug"), "connect_node::rest::routes", Level::DEBUG));
        assert!(!is_enabled_with(Some("warn,connect_node::rest=debug"), "connect_node::actors", Level::INFO));
        assert!(is_enabled_with(Some("warn,connect_node=debug"), "connect_storage::topics", Level::DEBUG));
        assert!(!is_enabled_with(
            Some("connect_node=debug,connect_storage=warn"),
            "connect_storage::fold",
            Level::INFO
        ));
        let java_name_filter = Some("warn,org.apache.kafka.connect.runtime.rest=debug");
        assert!(is_enabled_with(java_name_filter, "connect_node::rest::routes", Level::DEBUG));
        let plugin_level = |filter| Levels::new(&parse_filter(Some(filter)).unwrap()).jvm_levels().remove("").unwrap();
        assert_eq!(plugin_level("warn,connect_java_host=debug"), "WARN");
        assert_eq!(plugin_level("warn,org.apache.kafka.connect=debug,connect_node=debug"), "WARN");
        assert_eq!((plugin_level("info,connect_java=debug"), plugin_level("debug")), ("DEBUG".into(), "DEBUG".into()));
    }

    #[test]
    fn invalid_filter_is_explained() {
        let error = parse_filter(Some("connect_node=loud")).unwrap_err().to_string();
        assert!(error.contains("CONNECT_NODE_LOG=\"connect_node=loud\"") && error.contains("for example"), "{error}");
        let error = parse_filter(Some("warn,verbose")).unwrap_err().to_string();
        assert!(error.contains("\"verbose\" is not a log level"), "{error}");
    }

    #[derive(Clone, Default)]
    struct LogBuffer(Arc<Mutex<Vec<u8>>>);

    impl Write for LogBuffer {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Returns the log output that `code` produces.
    pub(super) fn capture_log(filter: &str, code: impl FnOnce()) -> String {
        let targets = parse_filter(Some(filter)).unwrap();
        let verbose_client = is_client_verbose(&targets);
        capture_log_with_filter(targets, Arc::new(verbose_client.into()), None, code)
    }

    pub(super) fn capture_log_with_filter(
        filter: impl tracing_subscriber::layer::Filter<Registry> + Send + Sync + 'static,
        verbose_client: Arc<AtomicBool>,
        layout: Option<JsonLayout>,
        code: impl FnOnce(),
    ) -> String {
        let lines = LogBuffer::default();
        let writer = lines.clone();
        let layer = fmt::layer().with_writer(move || writer.clone()).with_ansi(false).event_format(event_formatter(
            verbose_client,
            false,
            layout,
        ));
        let subscriber = tracing_subscriber::registry().with(layer.and_then(UnitSpans).with_filter(filter));
        tracing::subscriber::with_default(subscriber, code);
        let text = lines.0.lock().clone();
        String::from_utf8(text).unwrap()
    }

    #[test]
    fn level_change_takes_effect_immediately() {
        let levels = Levels::new(&parse_filter(None).unwrap());
        let (filter, handle) = reload::Layer::<Targets, Registry>::new(levels.filter());
        let (loggers, verbose_client) = (Loggers { levels: levels.into(), handles: OnceLock::new() }, Arc::default());
        _ = loggers.handles.set(FilterHandles { filter: handle, verbose_client: Arc::clone(&verbose_client) });
        let text = capture_log_with_filter(filter, verbose_client, None, || {
            let log = |text: &str| tracing::debug!(target: "connect_storage::fold", "{text}");
            log("too early");
            loggers.set("org.apache.kafka.connect.storage", LoggerLevel::Debug).unwrap();
            log("wanted");
            loggers.set("root", LoggerLevel::Info).unwrap();
            log("too late");
        });
        assert!(text.contains("wanted") && !text.contains("too "), "{text}");
        assert!(loggers.get("org.apache.kafka.connect.storage").unwrap().last_modified > Some(1_600_000_000_000));
    }

    /// A task that fails constantly must not flood the log.
    #[test]
    fn lines_are_rate_limited_per_task() {
        let text = capture_log("debug", || {
            let _worker = tracing::error_span!("worker", worker = "w").entered();
            for _ in 0..1000 {
                let _task = tracing::error_span!("task", connector = "loud", task = 0).entered();
                tracing::warn!("failed");
                tracing::debug!("debug detail");
            }
            (0..1000).for_each(|_| tracing::warn!(unit = %"loud-0", "restarting"));
            (0..1000).for_each(|_| tracing::info!("worker event"));
            let _task = tracing::error_span!("task", connector = "other", task = 0).entered();
            tracing::info!("running");
        });
        let count = |words: &str| text.lines().filter(|line| line.contains(words)).count();
        // The bounds are loose because the budget refills while a busy machine runs the test.
        assert!((100..200).contains(&count("failed")), "{}", count("failed"));
        assert!((100..200).contains(&count("restarting")), "{}", count("restarting"));
        assert_eq!((count("worker event"), count("debug detail"), count("running")), (1000, 1000, 1));
    }

    #[test]
    fn errors_are_never_dropped_and_info_does_not_displace_warnings() {
        let text = capture_log("info", || {
            let _task = tracing::error_span!("task", connector = "loud", task = 0).entered();
            (0..1000).for_each(|_| tracing::info!(target: JAVA_PLUGIN_TARGET, "a setting"));
            (0..50).for_each(|_| tracing::warn!(target: JAVA_PLUGIN_TARGET, "a warning"));
            (0..1000).for_each(|_| tracing::error!(target: JAVA_PLUGIN_TARGET, "an error of the plugin"));
            (0..1000).for_each(|_| tracing::error!("an error of the worker"));
        });
        assert_eq!((text.matches("a warning").count(), text.matches("an error").count()), (50, 2000));
        assert_eq!(text.matches(" WARN ").count(), 50, "dropped lines add no warnings");
    }

    #[test]
    fn noisy_plugin_does_not_use_worker_budget() {
        let text = capture_log("info", || {
            let _task = tracing::error_span!("task", connector = "loud", task = 0).entered();
            (0..1000).for_each(|_| tracing::info!(target: JAVA_PLUGIN_TARGET, "by the plugin"));
            tracing::info!("by the worker");
        });
        assert_eq!(text.matches("by the worker").count(), 1, "{text}");
        assert!(text.matches("by the plugin").count() < 200, "{text}");
    }

    /// A broker outage must not flood the log, unless debug logging is enabled.
    #[test]
    fn outage_errors_are_deduplicated() {
        for (filter, lines) in
            [("info", 1), ("info,librdkafka=warn", 1), ("debug", 150), ("info,librdkafka=debug", 150)]
        {
            let text = capture_log(filter, || {
                for client in 0..150 {
                    let line =
                        format!("[thrd:a/{client}]: a/{client}: Connect to a failed: Connection refused (after 1ms)");
                    tracing::error!(target: "librdkafka", "FAIL: {line}");
                }
                tracing::error!(target: "librdkafka", "FAIL: [thrd:a/1]: a/1: SSL handshake failed");
            });
            let count = |words: &str| text.lines().filter(|line| line.contains(words)).count();
            assert_eq!((count("Connection refused"), count("SSL handshake")), (lines, 1), "{filter}");
        }
    }

    #[test]
    fn config_provider_values_are_redacted() {
        const SECRET: &str = "hunter2 \"in\" the log";
        let settings = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect::<BTreeMap<_, _>>()
        };
        let class = "org.apache.kafka.common.config.provider.EnvVarConfigProvider";
        let worker = settings(&[("config.providers", "env"), ("config.providers.env.class", class)]);
        let providers = Providers::new(&worker, &settings(&[("LOGGED", SECRET)])).unwrap();
        providers.resolve(&settings(&[("password", "${env:LOGGED}")])).unwrap();
        let text = capture_log("info", || {
            tracing::warn!(password = SECRET, "a field");
            tracing::warn!("a line with {SECRET}");
        });
        assert_eq!((text.matches("${env:LOGGED}").count(), text.matches("hunter2").count()), (2, 0), "{text}");
    }

    /// Covers the forms in which the Kafka client, the REST server and connectors report the error.
    #[test]
    fn too_many_open_files_error_includes_remedy() {
        let text = capture_log("info", || {
            tracing::error!(target: "librdkafka", "FAIL: [thrd:a]: a: Failed to create socket: Too many open files");
            tracing::warn!(error = %io::Error::from_raw_os_error(24), "a connection could not be accepted");
        });
        assert_eq!(text.lines().filter(|line| line.contains("LimitNOFILE=")).count(), 2, "{text}");
    }

    #[test]
    fn lines_carry_worker_connector_and_task() {
        let text = capture_log("warn", || {
            let _worker = tracing::error_span!("worker", worker = "10.0.0.1:8083").entered();
            let _task = tracing::error_span!("task", connector = "orders", task = 3).entered();
            tracing::warn!(records = 5, "a batch was skipped");
            tracing::info!("not shown");
        });
        for part in
            ["WARN", "worker=\"10.0.0.1:8083\"", "connector=\"orders\"", "task=3", "records=5", "a batch was skipped"]
        {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        assert!(!text.contains("not shown"));
    }
}
