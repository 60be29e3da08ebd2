//! Defines the settings common to all connectors, with the same types, defaults, groups and order as in Java.

use connect_api::java_text::rust_pattern;
use connect_api::{ConfigDef, ConfigKey, Importance, ParsedValue, Type, Validator, Width};
use fancy_regex::Regex;

use super::limits::alias_list_validator;
use super::{ConnectorKind, WorkerDefaults};

// The groups under which a UI shows the settings.
const COMMON: &str = "Common";
const TRANSFORMS: &str = "Transforms";
const PREDICATES: &str = "Predicates";
const ERROR_HANDLING: &str = "Error Handling";
const TOPIC_CREATION: &str = "Topic Creation";
const EXACTLY_ONCE: &str = "Exactly Once Support";
const OFFSETS_TOPIC: &str = "offsets.topic";

/// Returns the settings common to all connectors of a kind. If `worker` is given, its converters are the defaults, as
/// in a validation response. Otherwise the converters have no default.
pub fn shared_definition(kind: ConnectorKind, worker: Option<&WorkerDefaults>) -> ConfigDef {
    let definition = base_definition(worker);
    match kind {
        ConnectorKind::Source => add_source_settings(definition),
        ConnectorKind::Sink => add_sink_settings(definition),
    }
}

/// Returns the settings common to sources and sinks.
pub fn base_definition(worker: Option<&WorkerDefaults>) -> ConfigDef {
    add_error_settings(add_nested_plugin_settings(general_settings(worker)))
}

fn general_settings(worker: Option<&WorkerDefaults>) -> ConfigDef {
    use Importance::*;
    let key = ConfigKey::new;
    let definition = ConfigDef::new()
        .define(
            key("name", Type::String, High, "The name of the connector, unique in the cluster.")
                .validator(Validator::non_empty_without_control_chars())
                .group(COMMON, 1, Width::Medium, "Connector name"),
        )
        .define(
            key("connector.class", Type::String, High, "The connector class, as a fully qualified or simple name.")
                .group(COMMON, 2, Width::Long, "Connector class"),
        )
        .define(plugin_version("connector", 3).group(COMMON, 3, Width::Medium, "Connector version"))
        .define(
            key("tasks.max", Type::Int, High, "The maximum number of tasks for this connector.")
                .default_value(1)
                .validator(Validator::at_least(1))
                .group(COMMON, 4, Width::Short, "Tasks"),
        )
        .define(
            key(
                "tasks.max.enforce",
                Type::Boolean,
                Low,
                "Whether the connector fails if it generates more than tasks.max tasks.",
            )
            .default_value(true)
            .group(COMMON, 5, Width::Short, "Enforce the number of tasks"),
        );
    let converters = [
        ("key.converter", "Key converter", worker.and_then(|worker| worker.key_converter.as_ref())),
        ("value.converter", "Value converter", worker.and_then(|worker| worker.value_converter.as_ref())),
        ("header.converter", "Header converter", worker.and_then(|worker| worker.header_converter.as_ref())),
    ];
    // Each converter takes two positions in the group: one for its class and one for its version.
    (6..).step_by(2).zip(converters).fold(definition, |definition, (order, (name, display, class))| {
        let key = key(name, Type::Class, Low, "The converter class. Defaults to the worker's converter.")
            .optional()
            .group(COMMON, order, Width::Short, display);
        let key = class.map_or(key.clone(), |class| key.default_value(class));
        definition.define(key).define(plugin_version(name, order + 1))
    })
}

/// Defines a `*.plugin.version` setting. If no installed version matches, `connector.plugin.version` fails validation,
/// whereas the version setting of a converter, transformation or predicate is ignored.
fn plugin_version(prefix: &str, order: i32) -> ConfigKey {
    let name = format!("{prefix}.plugin.version");
    let importance = if prefix == "connector" { Importance::Medium } else { Importance::Low };
    ConfigKey::new(&name, Type::String, importance, "The plugin version, or a version range such as [1.0,2.0).")
        .optional()
        .group(COMMON, order, Width::Short, "Plug-in version")
}

fn add_nested_plugin_settings(definition: ConfigDef) -> ConfigDef {
    let key = ConfigKey::new;
    definition
        .define(
            key(
                "transforms",
                Type::List,
                Importance::Low,
                "The aliases of the transformations, in the order in which they are applied.",
            )
            .default_value("")
            .validator(alias_list_validator())
            .group(TRANSFORMS, 12, Width::Long, "Transformations"),
        )
        .define(
            key("predicates", Type::List, Importance::Low, "The aliases of the predicates used by transformations.")
                .default_value("")
                .validator(alias_list_validator())
                .group(PREDICATES, 13, Width::Long, "Predicates"),
        )
        .define(
            key(
                "config.action.reload",
                Type::String,
                Importance::Low,
                "What happens when a value from a config provider expires: `restart` restarts the connector and its \
                 tasks if the value has changed, and `none` keeps the old value.",
            )
            .default_value("restart")
            .validator(Validator::one_of(&["none", "restart"]))
            .group(COMMON, 14, Width::Medium, "Reload action"),
        )
}

fn add_error_settings(definition: ConfigDef) -> ConfigDef {
    let key = |name: &str, setting_type, documentation: &str| {
        ConfigKey::new(name, setting_type, Importance::Medium, documentation)
    };
    let group = |key: ConfigKey, order, width, display: &str| key.group(ERROR_HANDLING, order, width, display);
    let retry = key(
        "errors.retry.timeout",
        Type::Long,
        "How long a failed operation is retried, in milliseconds. Use -1 to retry forever.",
    )
    .default_value(0);
    let delay = key("errors.retry.delay.max.ms", Type::Long, "The maximum delay between retries, in milliseconds.")
        .default_value(60_000);
    let tolerance = key(
        "errors.tolerance",
        Type::String,
        "Whether records that cannot be processed are skipped (all) or fail the task (none).",
    )
    .default_value("none")
    .validator(Validator::one_of(&["none", "all"]));
    let log = key("errors.log.enable", Type::Boolean, "Whether skipped records are logged.").default_value(false);
    let messages =
        key("errors.log.include.messages", Type::Boolean, "Whether the log includes the contents of failed records.")
            .default_value(false);
    definition
        .define(group(retry, 1, Width::Medium, "Retry timeout"))
        .define(group(delay, 2, Width::Medium, "Longest retry delay"))
        .define(group(tolerance, 3, Width::Short, "Error tolerance"))
        .define(group(log, 4, Width::Short, "Log errors"))
        .define(group(messages, 5, Width::Short, "Log record content"))
}

fn add_source_settings(definition: ConfigDef) -> ConfigDef {
    use Importance::*;
    let key = ConfigKey::new;
    definition
        .define(
            key(
                "topic.creation.groups",
                Type::List,
                Low,
                "The names of the topic groups. Topics in the same group are created with the same settings.",
            )
            .default_value("")
            .validator(alias_list_validator())
            .group(TOPIC_CREATION, 1, Width::Long, "Topic groups"),
        )
        .define(
            key(
                "exactly.once.support",
                Type::String,
                Medium,
                "Whether exactly-once delivery is required or only requested for this connector.",
            )
            .default_value("requested")
            .validator(Validator::one_of_ignoring_case(&["required", "requested"]))
            .group(EXACTLY_ONCE, 2, Width::Short, "Exactly-once support"),
        )
        .define(
            key("transaction.boundary", Type::String, Medium, "When an exactly-once source commits a transaction.")
                .default_value("poll")
                .validator(Validator::one_of_ignoring_case(&["interval", "poll", "connector"]))
                .group(EXACTLY_ONCE, 3, Width::Short, "Transaction boundary"),
        )
        .define(
            key(
                "transaction.boundary.interval.ms",
                Type::Long,
                Low,
                "The commit interval in milliseconds when transaction.boundary is interval.",
            )
            .optional()
            .validator(Validator::new("at least 0", |_, value| match value {
                Some(ParsedValue::Long(ms)) if *ms < 0 => Err("must be at least 0".to_owned()),
                _ => Ok(()),
            }))
            .group(EXACTLY_ONCE, 4, Width::Short, "Transaction interval"),
        )
        .define(
            key("offsets.storage.topic", Type::String, Low, "A separate topic for this connector's offsets.")
                .optional()
                .validator(Validator::non_empty())
                .group(OFFSETS_TOPIC, 1, Width::Long, "Offsets topic"),
        )
}

fn add_sink_settings(definition: ConfigDef) -> ConfigDef {
    use Importance::*;
    let key = ConfigKey::new;
    let definition = definition
        .define(
            key("topics", Type::List, High, "The topics to consume.")
                .default_value("")
                .validator(Validator::list())
                .group(COMMON, 4, Width::Long, "Topics"),
        )
        .define(
            key("topics.regex", Type::String, High, "A regular expression that selects the topics to consume.")
                .default_value("")
                .validator(Validator::text("a regular expression", |text| {
                    rust_pattern(text).is_ok_and(|pattern| Regex::new(&pattern).is_ok())
                }))
                .group(COMMON, 4, Width::Long, "Pattern of topics"),
        );
    add_dead_letter_queue_settings(definition)
}

/// Adds the dead letter queue settings, which Java defines only for sinks.
pub(super) fn add_dead_letter_queue_settings(definition: ConfigDef) -> ConfigDef {
    use Importance::Medium;
    let key = ConfigKey::new;
    definition
        .define(
            key(
                "errors.deadletterqueue.topic.name",
                Type::String,
                Medium,
                "The topic that receives skipped records. Leave empty to disable the dead letter queue.",
            )
            .default_value("")
            .group(ERROR_HANDLING, 6, Width::Medium, "Dead letter queue"),
        )
        .define(
            key(
                "errors.deadletterqueue.topic.replication.factor",
                Type::Short,
                Medium,
                "The replication factor used to create the dead letter queue topic.",
            )
            .default_value(3)
            .group(ERROR_HANDLING, 7, Width::Medium, "Replicas of the dead letter queue"),
        )
        .define(
            key(
                "errors.deadletterqueue.context.headers.enable",
                Type::Boolean,
                Medium,
                "Dead letters have headers with their origin and error. They have Kafka's names, `__connect.errors.*`, \
                 unless you set this to false.",
            )
            .default_value(false)
            .group(ERROR_HANDLING, 8, Width::Medium, "Headers in the dead letter queue"),
        )
}
