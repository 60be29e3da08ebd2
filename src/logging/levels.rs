//! Tracks the logger levels that `/admin/loggers` reports and changes at runtime. This module does no I/O.

use std::collections::BTreeMap;

use connect_access::audit;
use tracing::Level;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;

use super::KAFKA_CLIENT_LEVELS;
use super::names::{builtin_names, descendant_matcher, resolve_targets};

/// The name of the logger that holds the default level.
const ROOT: &str = "root";

const KAFKA_CONNECT_PACKAGE: &str = "org.apache.kafka.connect";

/// Maximum number of loggers. The limit is needed because every name that is assigned a level is kept.
pub const LOGGERS_MAX: usize = 1000;

/// The target of the lines that Java plugins log. The JVM filters them by their own logger names. Setting the level of
/// a worker module through its Java alias (see `names`) does not affect them, because plugin libraries are very verbose
/// at DEBUG and may log credentials.
pub(super) const JAVA_PLUGIN_TARGET: &str = connect_java_host::PLUGIN_LOG_TARGET;

/// Returns whether a target carries the lines that a JVM or a plugin program has written.
pub(super) fn is_plugin_output(target: &str) -> bool {
    target == JAVA_PLUGIN_TARGET || target == connect_program_host::PROGRAM_LOG_TARGET
}

/// A log level, with the names that Java uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LoggerLevel {
    /// Logs nothing.
    Off,
    /// Same as [`LoggerLevel::Error`], the most severe level in `tracing`.
    Fatal,
    /// Failures.
    Error,
    /// Possible problems.
    Warn,
    /// Events of interest to an operator.
    Info,
    /// Details for troubleshooting.
    Debug,
    /// Individual steps.
    Trace,
    /// Logs everything.
    All,
}

impl LoggerLevel {
    /// All levels. Those that exist in `tracing` come first, so that `from_filter` prefers them.
    const VARIANTS: [LoggerLevel; 8] = [
        LoggerLevel::Off,
        LoggerLevel::Error,
        LoggerLevel::Warn,
        LoggerLevel::Info,
        LoggerLevel::Debug,
        LoggerLevel::Trace,
        LoggerLevel::Fatal,
        LoggerLevel::All,
    ];

    /// Parses a level name, ignoring case.
    pub fn parse(name: &str) -> Option<Self> {
        Self::VARIANTS.into_iter().find(|level| level.as_str().eq_ignore_ascii_case(name.trim()))
    }

    /// Returns the Java name of the level.
    pub fn as_str(self) -> &'static str {
        match self {
            LoggerLevel::Off => "OFF",
            LoggerLevel::Fatal => "FATAL",
            LoggerLevel::Error => "ERROR",
            LoggerLevel::Warn => "WARN",
            LoggerLevel::Info => "INFO",
            LoggerLevel::Debug => "DEBUG",
            LoggerLevel::Trace => "TRACE",
            LoggerLevel::All => "ALL",
        }
    }

    pub(super) fn filter(self) -> LevelFilter {
        match self {
            LoggerLevel::Off => LevelFilter::OFF,
            LoggerLevel::Fatal | LoggerLevel::Error => LevelFilter::ERROR,
            LoggerLevel::Warn => LevelFilter::WARN,
            LoggerLevel::Info => LevelFilter::INFO,
            LoggerLevel::Debug => LevelFilter::DEBUG,
            LoggerLevel::Trace | LoggerLevel::All => LevelFilter::TRACE,
        }
    }

    fn from_filter(filter: LevelFilter) -> Self {
        Self::VARIANTS.into_iter().find(|level| level.filter() == filter).unwrap_or(LoggerLevel::Off)
    }
}

/// A built-in logger, or one that has been assigned a level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Logger {
    /// The current level.
    pub level: LoggerLevel,
    /// The time of the last change, in milliseconds since the Unix epoch, or `None` if the level has not changed since
    /// startup.
    pub last_modified: Option<u64>,
    /// Whether the level was set explicitly, in which case it is forwarded to JVMs.
    is_set: bool,
    /// Whether a Java worker could list it: the root, a logger of Kafka Connect, or one that the operator has named.
    pub is_listed_in_java: bool,
}

/// Setting a level for a new logger would exceed [`LOGGERS_MAX`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the limit of {LOGGERS_MAX} loggers has been reached; set the level of an existing logger or of a package \
     instead"
)]
pub struct TooManyLoggers;

/// The known loggers and the resulting `tracing` filter levels.
pub(super) struct Levels {
    loggers: BTreeMap<String, Logger>,
    default: LevelFilter,
    /// Levels by target prefix. The longest matching prefix applies.
    targets: BTreeMap<String, LevelFilter>,
    /// The level of the audit log. It changes only if its logger is named exactly.
    audit: LevelFilter,
}

impl Levels {
    /// Creates the initial levels from the startup filter.
    pub(super) fn new(startup_filter: &Targets) -> Self {
        let default = startup_filter.default_level().unwrap_or(LevelFilter::OFF);
        let targets: BTreeMap<_, _> = startup_filter.iter().map(|(target, level)| (target.to_owned(), level)).collect();
        let filter_names = targets.keys().filter(|target| *target != JAVA_PLUGIN_TARGET).cloned();
        let logger = |name: String| {
            let level = LoggerLevel::from_filter(effective_level(startup_filter, &resolve_targets(&name)[0]));
            let is_set = targets.contains_key(&name);
            let is_listed_in_java = name.starts_with(KAFKA_CONNECT_PACKAGE) || (is_set && name.contains('.'));
            (name, Logger { level, last_modified: None, is_set, is_listed_in_java })
        };
        let mut loggers: BTreeMap<_, _> = builtin_names().chain(filter_names).map(logger).collect();
        let level = LoggerLevel::from_filter(default);
        let root = Logger { level, last_modified: None, is_set: false, is_listed_in_java: true };
        loggers.insert(ROOT.to_owned(), root);
        Levels { loggers, default, targets, audit: effective_level(startup_filter, audit::TARGET) }
    }

    /// Takes over the level of the audit log from the levels that these replace, unless these name it.
    pub(super) fn keep_audit_level(&mut self, previous: &Levels) {
        if !self.loggers.contains_key(audit::TARGET) {
            self.audit = previous.audit;
        }
    }

    /// Returns all known loggers.
    pub(super) fn all(&self) -> &BTreeMap<String, Logger> {
        &self.loggers
    }

    pub(super) fn get(&self, name: &str) -> Option<Logger> {
        self.loggers.get(if is_root(name) { ROOT } else { name }).copied()
    }

    /// Sets the level of a logger and its descendants, and returns the names of the loggers whose level changed. As in
    /// Java, a logger that was unknown counts as changed only if `level` differs from the level that it inherited.
    pub(super) fn set(&mut self, name: &str, level: LoggerLevel, now_ms: u64) -> Result<Vec<String>, TooManyLoggers> {
        if is_root(name) {
            return Ok(self.set_all(level, now_ms));
        }
        if !self.loggers.contains_key(name) {
            if self.loggers.len() >= LOGGERS_MAX {
                return Err(TooManyLoggers);
            }
            let inherited =
                LoggerLevel::from_filter(effective_level(&self.configured_targets(), &resolve_targets(name)[0]));
            let logger = Logger { level: inherited, last_modified: None, is_set: false, is_listed_in_java: true };
            self.loggers.insert(name.to_owned(), logger);
        }
        let plugin_level = effective_level(&self.configured_targets(), JAVA_PLUGIN_TARGET);
        for target in resolve_targets(name) {
            self.targets.retain(|descendant, _| !descendant.starts_with(&target));
            self.targets.insert(target, level.filter());
        }
        // Java plugins keep their level, unless `name` is their own target or a prefix of it.
        if !JAVA_PLUGIN_TARGET.starts_with(name) {
            self.targets.insert(JAVA_PLUGIN_TARGET.to_owned(), plugin_level);
        }
        let is_descendant = descendant_matcher(name);
        if name == audit::TARGET {
            self.audit = level.filter();
        }
        let is_affected = |other: &str| other == name || (other != audit::TARGET && is_descendant(other));
        let changed = self.change(now_ms, |other| is_affected(other).then_some(level));
        if let Some(logger) = self.loggers.get_mut(name) {
            // Mark the logger as explicitly set even if its level did not change in this process, because it may have a
            // different level in a JVM.
            logger.is_set = true;
            logger.is_listed_in_java = true;
        }
        Ok(changed)
    }

    /// Sets the level of all loggers but the audit log's. The Kafka client does not become more verbose than its default
    /// unless it is named explicitly.
    fn set_all(&mut self, level: LoggerLevel, now_ms: u64) -> Vec<String> {
        self.default = level.filter();
        let client =
            KAFKA_CLIENT_LEVELS.map(|(target, default_level)| (target.to_owned(), default_level.min(self.default)));
        self.targets = client.into();
        let max_verbosity = |name: &str| {
            let client = KAFKA_CLIENT_LEVELS.into_iter().find(|(client, _)| *client == name);
            client.map_or(LoggerLevel::All, |(_, default_level)| LoggerLevel::from_filter(default_level))
        };
        self.change(now_ms, |name| (name != audit::TARGET).then(|| level.min(max_verbosity(name))))
    }

    /// Applies the levels that `desired` returns, and returns the names of the loggers that changed.
    fn change(&mut self, now_ms: u64, desired: impl Fn(&str) -> Option<LoggerLevel>) -> Vec<String> {
        let mut changed = Vec::new();
        for (name, logger) in &mut self.loggers {
            if let Some(level) = desired(name).filter(|level| *level != logger.level) {
                *logger = Logger { level, last_modified: Some(now_ms), is_set: true, ..*logger };
                changed.push(name.clone());
            }
        }
        changed
    }

    fn configured_targets(&self) -> Targets {
        let targets = self.targets.iter().map(|(target, level)| (target.clone(), *level));
        Targets::new().with_default(self.default).with_targets(targets).with_target(audit::TARGET, self.audit)
    }

    /// Returns the `tracing` filter. It lets Java plugin lines through, because the JVM has already filtered them.
    pub(super) fn filter(&self) -> Targets {
        let targets = self.configured_targets();
        let explicit_levels = self.loggers.values().filter(|logger| logger.is_set).map(|logger| logger.level.filter());
        let plugin_level = explicit_levels.fold(effective_level(&targets, JAVA_PLUGIN_TARGET), Ord::max);
        targets.with_target(JAVA_PLUGIN_TARGET, plugin_level)
    }

    /// Returns the levels to apply in JVMs; the empty name is the root logger.
    pub(super) fn jvm_levels(&self) -> BTreeMap<String, String> {
        let root =
            (String::new(), LoggerLevel::from_filter(effective_level(&self.configured_targets(), JAVA_PLUGIN_TARGET)));
        let explicit_levels = self.loggers.iter().filter(|(name, logger)| logger.is_set && *name != ROOT);
        let explicit_levels = explicit_levels.map(|(name, logger)| (name.clone(), logger.level));
        explicit_levels.chain([root]).map(|(name, level)| (name, level.as_str().to_owned())).collect()
    }
}

/// Returns whether `name` refers to the root logger. As in Java, it can be `root` or the empty string.
fn is_root(name: &str) -> bool {
    name.is_empty() || name.eq_ignore_ascii_case(ROOT)
}

/// Returns the most verbose level that is enabled for `target`.
pub(super) fn effective_level(targets: &Targets, target: &str) -> LevelFilter {
    let all = [Level::TRACE, Level::DEBUG, Level::INFO, Level::WARN, Level::ERROR];
    all.into_iter().find(|level| targets.would_enable(target, level)).map_or(LevelFilter::OFF, LevelFilter::from_level)
}

#[cfg(test)]
mod tests {
    use super::*;
    use LoggerLevel::{Debug, Error, Info, Off, Trace, Warn};

    /// Returns the levels that apply when no filter is set.
    fn levels() -> Levels {
        let quiet = Targets::new().with_default(LevelFilter::INFO).with_targets(KAFKA_CLIENT_LEVELS);
        Levels::new(&quiet)
    }

    fn is_enabled(levels: &Levels, target: &str, level: Level) -> bool {
        levels.filter().would_enable(target, &level)
    }

    #[test]
    fn level_names_match_java() {
        assert_eq!(LoggerLevel::parse(" debug"), Some(Debug));
        assert_eq!(LoggerLevel::parse("Fatal").map(LoggerLevel::as_str), Some("FATAL"));
        assert_eq!((LoggerLevel::parse("LOUD"), LoggerLevel::parse("")), (None, None));
        assert!(LoggerLevel::VARIANTS.iter().all(|level| LoggerLevel::parse(level.as_str()) == Some(*level)));
        assert_eq!(
            (LoggerLevel::from_filter(LevelFilter::ERROR), LoggerLevel::from_filter(LevelFilter::TRACE)),
            (Error, Trace)
        );
    }

    #[test]
    fn set_returns_changed_logger_and_descendants() {
        let mut levels = levels();
        let mut set = |name: &str, level| levels.set(name, level, 7).unwrap();
        assert_eq!(set("a.b", Debug), ["a.b"]);
        assert!(set("a.b", Debug).is_empty());
        assert_eq!(set("a", Trace), ["a", "a.b"]);
        assert!(set("x", Info).is_empty(), "the logger already inherits this level from the root");
        let known = |name: &str| levels.get(name).map(|logger| (logger.level, logger.last_modified));
        assert_eq!((known("a.b"), known("x")), (Some((Trace, Some(7))), Some((Info, None))));
        assert_eq!((known("a.b.c"), known("ROOT")), (None, Some((Info, None))));
    }

    #[test]
    fn most_recently_set_level_applies() {
        let mut levels = levels();
        levels.set("connect_storage::fold", Debug, 1).unwrap();
        assert!(is_enabled(&levels, "connect_storage::fold", Level::DEBUG));
        assert!(!is_enabled(&levels, "connect_storage::topics", Level::DEBUG));
        let changed = levels.set("org.apache.kafka.connect.storage", Warn, 2).unwrap();
        let java_loggers = ["org.apache.kafka.connect.storage", "org.apache.kafka.connect.util.KafkaBasedLog"];
        assert_eq!(changed, [&["connect_storage", "connect_storage::fold"], &java_loggers[..]].concat());
        assert!(!is_enabled(&levels, "connect_storage::fold", Level::INFO));
        assert!(is_enabled(&levels, "connect_pipeline::sink", Level::INFO));
        levels.set("org.apache.kafka.connect.runtime.WorkerSinkTask", Trace, 3).unwrap();
        assert!(is_enabled(&levels, "connect_pipeline::sink::commits", Level::TRACE));
        levels.set("connect_node", Error, 4).unwrap();
        assert!(!is_enabled(&levels, "connect_pipeline::sink::commits", Level::WARN));
    }

    #[test]
    fn root_level_applies_to_all_but_keeps_kafka_client_quiet() {
        let mut levels = levels();
        levels.set("a.b", Warn, 1).unwrap();
        let changed = levels.set("root", Trace, 2).unwrap();
        assert!(["a.b", "connect_node", "root"].iter().all(|name| changed.iter().any(|changed| changed == name)));
        assert!(!changed.iter().any(|name| name == "librdkafka"));
        assert!(
            is_enabled(&levels, "connect_node::rest", Level::TRACE) && !is_enabled(&levels, "librdkafka", Level::INFO)
        );
        levels.set("org.apache.kafka.clients", Debug, 4).unwrap();
        assert!(is_enabled(&levels, "librdkafka", Level::DEBUG));
        levels.set("", Off, 5).unwrap();
        assert!(!is_enabled(&levels, "librdkafka", Level::ERROR) && !is_enabled(&levels, "any", Level::ERROR));
        assert_eq!(levels.get("librdkafka").map(|logger| logger.level), Some(Off));
    }

    #[test]
    fn audit_log_changes_only_if_it_is_named() {
        let quiet = Targets::new().with_default(LevelFilter::WARN);

        for mut levels in [levels(), Levels::new(&quiet.clone().with_target(audit::TARGET, LevelFilter::INFO))] {
            for name in ["root", "", "a", "audi", "audit.x", "connect_node", "org"] {
                let changed = levels.set(name, Off, 1).unwrap();
                assert!(is_enabled(&levels, audit::TARGET, Level::INFO), "{name}");
                assert!(!changed.iter().any(|changed| changed == audit::TARGET), "{name}");
            }

            let mut reloaded = Levels::new(&quiet);
            reloaded.keep_audit_level(&levels);
            assert!(is_enabled(&reloaded, audit::TARGET, Level::INFO));

            assert!(levels.set(audit::TARGET, Error, 2).unwrap().contains(&audit::TARGET.to_owned()));
            assert!(!is_enabled(&levels, audit::TARGET, Level::WARN));
        }
    }

    #[test]
    fn java_plugins_are_filtered_by_their_own_loggers() {
        let mut levels = levels();
        assert_eq!(levels.jvm_levels()[""], "INFO");
        levels.set("com.example.OrdersTask", Debug, 1).unwrap();
        let jvm_level = levels.jvm_levels();
        assert_eq!((&*jvm_level["com.example.OrdersTask"], &*jvm_level[""]), ("DEBUG", "INFO"));
        assert!(is_enabled(&levels, JAVA_PLUGIN_TARGET, Level::DEBUG), "the JVM has already filtered these lines");
        assert!(!is_enabled(&levels, "connect_java_host::jvm", Level::DEBUG));
        levels.set("connect_java", Warn, 2).unwrap();
        assert_eq!(levels.jvm_levels()[""], "WARN");
        for name in ["org.apache.kafka.connect", "org.apache.kafka.connect.runtime", "connect_node"] {
            levels.set(name, Debug, 3).unwrap();
            assert!(is_enabled(&levels, "connect_java_host::jvm", Level::DEBUG), "{name}");
            assert_eq!(levels.jvm_levels()[""], "WARN", "{name} must not affect plugin loggers");
        }
        assert!(
            levels.set("com.example.Payments", Info, 4).unwrap().is_empty(),
            "the logger already inherits this level from the root"
        );
        assert_eq!(levels.jvm_levels()["com.example.Payments"], "INFO");
        levels.set("root", Info, 5).unwrap();
        assert_eq!(levels.jvm_levels()[""], "INFO");
    }

    #[test]
    #[ignore = "slow: runs in .ci/full"]
    fn logger_count_is_bounded() {
        let mut levels = levels();
        let names = (0..).map(|number| format!("a{number}"));
        let rejected = names.map(|name| levels.set(&name, Warn, 1)).find_map(Result::err);
        assert_eq!((rejected, levels.all().len()), (Some(TooManyLoggers), LOGGERS_MAX));
        assert_eq!(
            levels.set("a1", Debug, 2).map(|changed| changed.len() > 1),
            Ok(true),
            "existing loggers can still be changed"
        );
    }
}
