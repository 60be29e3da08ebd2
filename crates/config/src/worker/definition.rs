//! Defines the worker settings. Types, defaults and validators match Java, except for the differences listed in
//! `tests/recorded.rs`.

use connect_api::{ConfigDef, ConfigKey, Importance, ParsedValue, Props, Type, Validator};

use super::Scheme;
use crate::override_policy::OverridePolicy;

/// Returns the definitions of all worker settings that have an effect.
pub fn definition() -> ConfigDef {
    let key = ConfigKey::new;
    let definition = ConfigDef::new()
        .define(
            key(
                "bootstrap.servers",
                Type::List,
                Importance::High,
                "The brokers used for the initial connection, as a comma-separated list of host:port.",
            )
            .validator(non_empty_list()),
        )
        .define(
            key("group.id", Type::String, Importance::High, "The name of the worker group.")
                .default_value("connect-cluster")
                .validator(Validator::non_empty()),
        )
        .define(
            key("client.id", Type::String, Importance::Low, "Identifies this worker in broker logs.").default_value(""),
        );
    let definition = define_storage_topic(definition, "config", "connect-configs", None);
    let definition = define_storage_topic(definition, "offset", "connect-offsets", Some(25));
    let definition = define_storage_topic(definition, "status", "connect-status", Some(5));
    let definition = define_converters(definition);
    let definition = define_timeouts(definition);
    let definition = define_listeners(definition);
    let definition = define_connector_features(definition);
    let definition = definition.define(object_store_memory());
    let definition = super::rest::define(definition);
    let definition = super::gossip::define(definition);
    let definition = super::history::define(definition);
    let definition = crate::labels::define_worker_settings(definition);
    super::java::define(definition)
}

fn object_store_memory() -> ConfigKey {
    const MIB: i32 = 1 << 20;
    let documentation = "The memory that all object store sinks of the worker share for open files and uploads.";
    ConfigKey::new("object.store.memory.bytes", Type::Long, Importance::Low, documentation)
        .default_value(i64::from(256 * MIB))
        .validator(Validator::at_least(MIB))
}

/// Defines the settings of one internal topic. If `default_partitions` is `None`, the topic always has one partition
/// and gets no `partitions` setting.
fn define_storage_topic(
    definition: ConfigDef,
    store_name: &str,
    default_topic: &str,
    default_partitions: Option<i32>,
) -> ConfigDef {
    let key = |name: &str, setting_type, importance, documentation| {
        ConfigKey::new(&format!("{store_name}.storage.{name}"), setting_type, importance, documentation)
    };
    let topic =
        key("topic", Type::String, Importance::High, "The name of the internal topic.").default_value(default_topic);
    let replicas =
        key("replication.factor", Type::Short, Importance::Low, "The replication factor used to create the topic.");
    let definition = definition
        .define(topic.validator(Validator::non_empty()))
        .define(replicas.default_value(3).validator(count_or_broker_default()));
    let Some(partitions) = default_partitions else { return definition };
    let count = key("partitions", Type::Int, Importance::Low, "The number of partitions used to create the topic.");
    definition.define(count.default_value(partitions).validator(count_or_broker_default()))
}

/// Requires at least one non-empty element. Duplicates are accepted, because they are harmless here and should not
/// prevent startup.
fn non_empty_list() -> Validator {
    Validator::new("a list of at least one element", |_, value| match value {
        Some(ParsedValue::List(elements)) if elements.iter().all(String::is_empty) => {
            Err("must have at least one element".to_owned())
        }
        _ => Ok(()),
    })
}

fn count_or_broker_default() -> Validator {
    const EXPECTED: &str = "at least 1, or -1 for the broker default";
    Validator::new(EXPECTED, |_, value| match value {
        Some(ParsedValue::Int(-1 | 1..) | ParsedValue::Short(-1 | 1..)) => Ok(()),
        _ => Err(format!("must be {EXPECTED}")),
    })
}

fn define_converters(definition: ConfigDef) -> ConfigDef {
    let key = |name: &str, documentation: &str| ConfigKey::new(name, Type::Class, Importance::High, documentation);
    let version = |name: &str| {
        ConfigKey::new(name, Type::String, Importance::Low, "The converter version, or a version range.").optional()
    };
    definition
        .define(key("key.converter", "The converter class for record keys."))
        .define(key("value.converter", "The converter class for record values."))
        .define(
            ConfigKey::new("header.converter", Type::Class, Importance::Low, "The converter class for header values.")
                .default_value("org.apache.kafka.connect.storage.SimpleHeaderConverter"),
        )
        .define(version("key.converter.plugin.version"))
        .define(version("value.converter.plugin.version"))
        .define(version("header.converter.plugin.version"))
}

/// The upper bound for `worker.fence.timeout.ms`. This timeout determines how long a worker waits before it takes over
/// another worker's tasks. That wait must be shorter than the minute for which compaction leaves new records untouched
/// (`min.compaction.lag.ms`).
const FENCE_MAX_MS: i32 = 30_000;

/// The upper bound for `worker.lease.extension.ms`, for the same reason.
const LEASE_EXTENSION_MAX_MS: i32 = 45_000;

/// The lower bound for `task.stall.report.ms`, which limits the write rate. Each report is a status topic record, and a
/// task that stalls repeatedly can write two of them per interval.
const STALL_REPORT_MIN_MS: i32 = 1_000;

fn define_timeouts(definition: ConfigDef) -> ConfigDef {
    let key = |name: &str, default: i64, documentation: &str| {
        ConfigKey::new(name, Type::Long, Importance::Low, documentation)
            .default_value(default)
            .validator(Validator::at_least(0))
    };
    definition
        .define(key("offset.flush.interval.ms", 60_000, "The interval between offset commits, in milliseconds."))
        .define(key("offset.flush.timeout.ms", 5_000, "The timeout for one offset commit, in milliseconds."))
        .define(key(
            "task.shutdown.graceful.timeout.ms",
            5_000,
            "The total time allowed for all tasks to stop, in milliseconds.",
        ))
        .define(
            key(
                "worker.fence.timeout.ms",
                1_000,
                "The maximum lease duration, in milliseconds: how long a worker may keep running tasks after it \
                 loses contact with both Kafka and another worker. It starts tasks only while Kafka responds within \
                 this time. In a small group with prompt brokers, the worker uses half of this value. \
                 All workers in a group must use the same value; a worker with a different value is rejected.",
            )
            .validator(Validator::between(100, FENCE_MAX_MS)),
        )
        .define(
            key(
                "worker.lease.extension.ms",
                35_000,
                "How long a worker keeps running tasks while partitions of the internal topics are unreachable, in \
                 milliseconds. Unless this is set explicitly, a worker that reaches none of them stops after 90 % of \
                 session.timeout.ms, or 9 s if that is more. If all workers crash and are replaced at other \
                 addresses, the new ones wait as long as such a worker would run. 0 turns the extension off.",
            )
            .validator(Validator::between(0, LEASE_EXTENSION_MAX_MS)),
        )
        .define(
            ConfigKey::new(
                "session.timeout.ms",
                Type::Int,
                Importance::High,
                "How long another worker may be silent, or unable to run its tasks, before this worker evicts it, in \
                 milliseconds. Values below 1000 count as 1000. A worker whose process has exited is evicted at once.",
            )
            .default_value(10_000),
        )
        .define(
            ConfigKey::new(
                "scheduled.rebalance.max.delay.ms",
                Type::Int,
                Importance::Low,
                "How long to wait for a lost worker to return before its connectors and tasks are reassigned, in \
                 milliseconds.",
            )
            .default_value(0)
            .validator(Validator::at_least(0)),
        )
        .define(
            key(
                "task.callback.timeout.ms",
                3_600_000,
                "The time after which a plugin callback is considered hung, in milliseconds.",
            )
            .validator(Validator::at_least(1)),
        )
        .define(
            key(
                "plugin.reload.interval.ms",
                5_000,
                "How often the worker checks `plugin.path` for new, changed and removed plugins, in milliseconds. \
                 With 0, it reads `plugin.path` only at startup.",
            )
            .validator(Validator::at_least(0)),
        )
        .define(
            key(
                "task.stall.report.ms",
                10_000,
                "The time without progress after which a task's status shows what it is waiting for, in milliseconds.",
            )
            .validator(Validator::at_least(STALL_REPORT_MIN_MS)),
        )
        .define(
            key(
                "health.lag.max.ms",
                60_000,
                "The age of a task's oldest pending record above which its health is `behind`, in milliseconds.",
            )
            .validator(Validator::at_least(1)),
        )
}

fn define_listeners(definition: ConfigDef) -> ConfigDef {
    let key = |name: &str, setting_type, documentation: &str| {
        ConfigKey::new(name, setting_type, Importance::Low, documentation)
    };
    definition
        .define(
            key(
                "listeners",
                Type::List,
                "A comma-separated list of REST listeners, each as http://host:port or https://host:port. Unless this \
                 setting, rest.advertised.* or a login is configured, other machines get only /, /health and /metrics.",
            )
            .default_value("http://:8083")
            .validator(non_empty_list()),
        )
        .define(
            key(
                "rest.advertised.listener",
                Type::String,
                "The protocol that other workers use to reach this one: http or https.",
            )
            .optional()
            .validator(Validator::text("http or https", |text| text.is_empty() || Scheme::parse(text).is_some())),
        )
        .define(
            key("rest.advertised.host.name", Type::String, "The host name that other workers use to reach this one.")
                .optional(),
        )
        .define(
            key("rest.advertised.port", Type::Int, "The port that other workers use to reach this one.")
                .optional()
                .validator(Validator::new("a port", |_, value| match value {
                    None | Some(ParsedValue::Int(1..=65_535)) => Ok(()),
                    _ => Err("must be a port from 1 to 65535".to_owned()),
                })),
        )
}

/// Defines the settings that control which features connectors may use.
fn define_connector_features(definition: ConfigDef) -> ConfigDef {
    let key = |name: &str, setting_type, documentation: &str| {
        ConfigKey::new(name, setting_type, Importance::Low, documentation)
    };
    definition
        .define(
            key(
                "exactly.once.source.support",
                Type::String,
                "Whether source connectors use transactions for exactly-once delivery.",
            )
            .default_value("disabled")
            .validator(Validator::one_of_ignoring_case(&["disabled", "preparing", "enabled"])),
        )
        .define(
            key(
                "internal.topics.automatic.creation.enable",
                Type::Boolean,
                "Whether the worker creates internal topics that are missing.",
            )
            .default_value(true),
        )
        .define(
            key(
                "topic.creation.enable",
                Type::Boolean,
                "Whether source connectors may create topics with topic.creation settings.",
            )
            .default_value(true),
        )
        .define(
            key(
                "topic.tracking.enable",
                Type::Boolean,
                "Whether the worker tracks the topics that each connector uses.",
            )
            .default_value(true),
        )
        .define(
            key("topic.tracking.allow.reset", Type::Boolean, "Whether a connector's tracked topics may be reset.")
                .default_value(true),
        )
        .define(
            key(
                "connector.client.config.override.policy",
                Type::String,
                "The policy that decides which client settings connectors may override.",
            )
            .default_value("All")
            .validator(override_policy()),
        )
        .define(
            key(
                "connector.client.config.override.allowlist",
                Type::List,
                "The client settings that connectors may override when the policy is Allowlist.",
            )
            .default_value(""),
        )
        .define(
            key(
                "connector.client.config.override.login.handlers",
                Type::List,
                "The callback handlers and login modules from JARs that connectors may configure. The worker cannot \
                 restrict which files and URLs such a class uses.",
            )
            .default_value(""),
        )
        .define(key("config.providers", Type::List, "The names of the config providers.").default_value(""))
}

fn override_policy() -> Validator {
    Validator::text("All, None, Principal, Allowlist or a class name", |text| {
        let name = "connector.client.config.override.policy".to_owned();
        OverridePolicy::from_props(&Props::from([(name, text.to_owned())])).is_ok()
    })
}
