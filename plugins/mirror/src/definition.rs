//! Defines the settings of the three connectors, with the names and types of Kafka 4.3. So are the defaults, unless a
//! description says otherwise.

use std::sync::LazyLock;

use connect_api::Importance::{High, Low};
use connect_api::{ConfigDef, ConfigKey, ParsedValue, Type, Validator};
use connect_config::client_settings::{self, ClientKind};

use crate::filter::Patterns;

const DEFAULT_POLICY: &str = "org.apache.kafka.connect.mirror.DefaultReplicationPolicy";
pub const IDENTITY_POLICY: &str = "org.apache.kafka.connect.mirror.IdentityReplicationPolicy";

/// The longest topic name that Kafka allows. An alias is part of topic names.
const ALIAS_BYTES_MAX: usize = 249;

/// Kafka lists these client settings for each connector, although only their prefixed forms have an effect.
const SECURITY_SETTINGS: &str = "security.protocol ssl.protocol ssl.provider ssl.cipher.suites \
    ssl.enabled.protocols ssl.keystore.type \
    ssl.keystore.location ssl.keystore.password ssl.key.password ssl.keystore.key ssl.keystore.certificate.chain \
    ssl.truststore.certificates ssl.truststore.type ssl.truststore.location ssl.truststore.password \
    ssl.keymanager.algorithm ssl.trustmanager.algorithm ssl.endpoint.identification.algorithm \
    ssl.secure.random.implementation ssl.engine.factory.class sasl.kerberos.service.name sasl.kerberos.kinit.cmd \
    sasl.kerberos.ticket.renew.window.factor sasl.kerberos.ticket.renew.jitter \
    sasl.kerberos.min.time.before.relogin sasl.login.refresh.window.factor sasl.login.refresh.window.jitter \
    sasl.login.refresh.min.period.seconds sasl.login.refresh.buffer.seconds sasl.mechanism sasl.jaas.config \
    sasl.client.callback.handler.class sasl.login.callback.handler.class sasl.login.class \
    sasl.login.connect.timeout.ms sasl.login.read.timeout.ms sasl.login.retry.backoff.max.ms \
    sasl.login.retry.backoff.ms sasl.oauthbearer.jwt.retriever.class sasl.oauthbearer.jwt.validator.class \
    sasl.oauthbearer.scope sasl.oauthbearer.client.credentials.client.id \
    sasl.oauthbearer.client.credentials.client.secret sasl.oauthbearer.assertion.algorithm \
    sasl.oauthbearer.assertion.claim.aud sasl.oauthbearer.assertion.claim.exp.seconds \
    sasl.oauthbearer.assertion.claim.iss sasl.oauthbearer.assertion.claim.jti.include \
    sasl.oauthbearer.assertion.claim.nbf.seconds sasl.oauthbearer.assertion.claim.sub \
    sasl.oauthbearer.assertion.file sasl.oauthbearer.assertion.private.key.file \
    sasl.oauthbearer.assertion.private.key.passphrase sasl.oauthbearer.assertion.template.file \
    sasl.oauthbearer.scope.claim.name sasl.oauthbearer.sub.claim.name sasl.oauthbearer.token.endpoint.url \
    sasl.oauthbearer.jwks.endpoint.url sasl.oauthbearer.jwks.endpoint.refresh.ms \
    sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms sasl.oauthbearer.jwks.endpoint.retry.backoff.ms \
    sasl.oauthbearer.clock.skew.seconds sasl.oauthbearer.expected.audience sasl.oauthbearer.expected.issuer \
    sasl.oauthbearer.header.urlencode";

const EXCLUDED_TOPIC_SETTINGS: &str = "follower.replication.throttled.replicas,leader.replication.throttled.replicas,\
    message.timestamp.difference.max.ms,log.message.timestamp.before.max.ms,log.message.timestamp.after.max.ms,\
    message.timestamp.type,unclean.leader.election.enable,min.insync.replicas";

pub static SOURCE: LazyLock<ConfigDef> = LazyLock::new(|| define([common(), reading(), topics(), source()]));
pub static CHECKPOINT: LazyLock<ConfigDef> = LazyLock::new(|| define([common(), reading(), checkpoint()]));
pub static HEARTBEAT: LazyLock<ConfigDef> = LazyLock::new(|| define([common(), heartbeat()]));
/// The checkpoint connector reads these settings too, but does not list them in Kafka.
pub static TOPICS: LazyLock<ConfigDef> = LazyLock::new(|| define([topics()]));

fn define<const N: usize>(parts: [Vec<ConfigKey>; N]) -> ConfigDef {
    parts.into_iter().flatten().fold(ConfigDef::new(), ConfigDef::define)
}

fn key(name: &str, setting_type: Type, default: impl ToString, documentation: &str) -> ConfigKey {
    ConfigKey::new(name, setting_type, Low, documentation).default_value(default)
}

fn optional(name: &str, setting_type: Type, documentation: &str) -> ConfigKey {
    ConfigKey::new(name, setting_type, Low, documentation).optional()
}

fn important(mut key: ConfigKey) -> ConfigKey {
    key.importance = High;
    key
}

/// Defines `ACTIVITY.enabled` and `ACTIVITY.interval.seconds`.
fn periodic(activity: &str, is_enabled: bool, seconds: i64, action: &str) -> [ConfigKey; 2] {
    let interval = format!("How often to {action}. A negative value means never.");
    [
        key(&format!("{activity}.enabled"), Type::Boolean, is_enabled, &format!("Whether to {action}.")),
        key(&format!("{activity}.interval.seconds"), Type::Long, seconds, &interval),
    ]
}

fn patterns(name: &str, default: &str, documentation: &str) -> ConfigKey {
    let compiles = Validator::new("regular expressions", |_, value| match value {
        Some(ParsedValue::List(patterns)) => Patterns::new(patterns).map(drop),
        _ => Ok(()),
    });
    important(key(name, Type::List, default, documentation).validator(compiles))
}

/// Defines a setting that names a Java class. The first built-in class is the default.
fn class(name: &str, built_in: &'static [&'static str], documentation: &str) -> ConfigKey {
    let is_built_in = Validator::new(built_in.join(" or "), move |_, value| match value {
        Some(ParsedValue::Class(class)) if !built_in.contains(&class.as_str()) => Err(format!(
            "{class} is not built in; use {}, or run this connector from Kafka's JARs: install Java, add the class \
             to the worker's java.libs directory and set plugin.runtime=java",
            built_in.join(" or ")
        )),
        _ => Ok(()),
    });
    key(name, Type::Class, built_in[0], documentation).validator(is_built_in)
}

fn replication_factor(name: &str, topic: &str) -> ConfigKey {
    let documentation = format!(
        "The replication factor of {topic}. -1 selects the brokers' default. Unlike a value that you set, the default \
         is lowered to the number of brokers."
    );
    key(name, Type::Short, 3, &documentation).validator(Validator::between(-1, i16::MAX))
}

fn common() -> Vec<ConfigKey> {
    let name_part = || Validator::text("at most 249 bytes long", |text| text.len() <= ALIAS_BYTES_MAX);
    let source_alias = "The name of the source cluster. It is the prefix of the remote topics.";
    let mut keys = vec![
        key("enabled", Type::Boolean, true, "Whether to copy topics and offsets. Heartbeats are written either way."),
        ConfigKey::new("source.cluster.alias", Type::String, High, source_alias).validator(name_part()),
        important(key("target.cluster.alias", Type::String, "target", "The name of the target cluster."))
            .validator(name_part()),
        key("admin.timeout.ms", Type::Long, 60_000, "How long a starting connector waits for its topics or groups."),
        class(
            "replication.policy.class",
            &[DEFAULT_POLICY, IDENTITY_POLICY],
            "Names the remote topics. The default policy prefixes the source alias; the identity policy keeps names. \
             Use the full name, in the package org.apache.kafka.connect.mirror.",
        ),
        key("replication.policy.separator", Type::String, ".", "What follows the alias in a remote topic's name.")
            .validator(name_part()),
        key(
            "replication.policy.internal.topic.separator.enabled",
            Type::Boolean,
            true,
            "Whether the names of internal topics use the separator too, instead of a dot.",
        ),
        class("forwarding.admin.class", &["org.apache.kafka.clients.admin.ForwardingAdmin"], "Sends admin requests."),
        key(
            "metric.reporters",
            Type::List,
            "org.apache.kafka.common.metrics.JmxReporter",
            "Has no effect. The worker serves the metrics at GET /metrics.",
        ),
        key("config.providers", Type::List, "", "Has no effect. The worker's config providers apply."),
    ];
    let security = SECURITY_SETTINGS.split(' ').filter_map(|name| client_settings::definition(ClientKind::Admin, name));
    keys.extend(security.map(|mut key| {
        key.documentation = "Takes effect only after a prefix, such as source.cluster. or target.cluster.".into();
        key
    }));
    keys
}

/// Returns the settings of both connectors that read from the source cluster.
fn reading() -> Vec<ConfigKey> {
    vec![
        class("topic.filter.class", &["org.apache.kafka.connect.mirror.DefaultTopicFilter"], "Selects the topics."),
        key("consumer.poll.timeout.ms", Type::Long, 1000, "How long one poll waits for records, up to a second."),
        key(
            "offset-syncs.topic.location",
            Type::String,
            "source",
            "The cluster that has the topic mm2-offset-syncs.ALIAS.internal. Use target if the source is read-only.",
        )
        .validator(Validator::one_of(&["source", "target"])),
        key("metric.names.formats", Type::List, "legacy", "Has no effect. Each metric has only one name.")
            .validator(Validator::list_of(&["legacy", "new"])),
    ]
}

fn topics() -> Vec<ConfigKey> {
    vec![
        patterns("topics", ".*", "The topics to copy, as names or regular expressions."),
        patterns("topics.exclude", r"mm2.*\.internal,.*\.replica,__.*", "The topics not to copy, despite `topics`."),
    ]
}

fn source() -> Vec<ConfigKey> {
    let mut keys = vec![
        patterns("config.properties.exclude", EXCLUDED_TOPIC_SETTINGS, "The topic settings not to copy."),
        class(
            "config.property.filter.class",
            &["org.apache.kafka.connect.mirror.DefaultConfigPropertyFilter"],
            "Selects the topic settings.",
        ),
        optional(
            "use.defaults.from",
            Type::String,
            "The cluster whose defaults apply to the remote topics. Without it, the target's apply, except where they \
             would keep fewer or smaller records than the source topic does. Kafka's default is target.",
        )
        .validator(Validator::one_of_or_absent(&["source", "target"])),
        optional(
            "replication.factor",
            Type::Int,
            "The replication factor of new remote topics. -1 selects the brokers' default. Without it, each gets that \
             of its source topic, as far as the target has brokers. Kafka's default is 2.",
        )
        .validator(Validator::new("between -1 and 32767", |_, value| match value {
            Some(ParsedValue::Int(factor)) if !(-1..=i32::from(i16::MAX)).contains(factor) => {
                Err("must be between -1 and 32767".to_owned())
            }
            _ => Ok(()),
        })),
        replication_factor("offset-syncs.topic.replication.factor", "the offset syncs topic"),
        key("offset.lag.max", Type::Long, 100, "How many records of a partition are copied between offset syncs."),
        key("emit.offset-syncs.enabled", Type::Boolean, true, "Whether to write offset syncs, which checkpoints need."),
        key(
            "heartbeats.replication.enabled",
            Type::Boolean,
            true,
            "Whether to copy heartbeats regardless of `topics`.",
        ),
        key(
            "behavior.on.data.loss",
            Type::String,
            "fail",
            "What a task does if a source topic was truncated or recreated: `fail` suspends the partition, and `warn` \
             continues with the records that exist.",
        )
        .validator(Validator::one_of(&["fail", "warn"])),
        key(
            crate::source::BATCHES_SETTING,
            Type::Boolean,
            true,
            "Whether to copy whole record batches without decompressing them, if nothing changes the records.",
        ),
    ];
    keys.extend(periodic("refresh.topics", true, 600, "look for new topics and partitions"));
    keys.extend(periodic("sync.topic.configs", true, 600, "update the settings of the remote topics"));
    keys.extend(periodic("sync.topic.acls", true, 600, "copy topic ACLs"));
    keys
}

fn checkpoint() -> Vec<ConfigKey> {
    let mut keys = vec![
        patterns("groups", ".*", "The consumer groups whose offsets to translate, as names or regular expressions."),
        patterns("groups.exclude", "console-consumer-.*,connect-.*,__.*", "The groups to skip, despite `groups`."),
        class("group.filter.class", &["org.apache.kafka.connect.mirror.DefaultGroupFilter"], "Selects the groups."),
        replication_factor("checkpoints.topic.replication.factor", "the checkpoints topic"),
    ];
    keys.extend(periodic("refresh.groups", true, 600, "look for new groups"));
    keys.extend(periodic("emit.checkpoints", true, 60, "write checkpoints"));
    keys.extend(periodic(
        "sync.group.offsets",
        false,
        60,
        "commit the offsets of inactive groups in the target cluster",
    ));
    keys
}

fn heartbeat() -> Vec<ConfigKey> {
    let mut keys = vec![replication_factor("heartbeats.topic.replication.factor", "the heartbeats topic")];
    keys.extend(periodic("emit.heartbeats", true, 1, "write a heartbeat"));
    keys
}
