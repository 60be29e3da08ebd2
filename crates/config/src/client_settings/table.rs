//! Lists how each Java client setting (Kafka 4.4) is translated to librdkafka. Security settings are handled in
//! `security` instead.

use super::ClientKind;

/// How a setting is translated.
pub enum Action {
    /// Copies any string under the same name.
    Text,
    /// Copies a list of broker addresses under the same name.
    Brokers,
    /// Copies one of these values, lowercased, under the same name.
    OneOf(&'static [&'static str]),
    /// Copies a number to the given names, clamped to librdkafka's range. Java's values for "forever" exceed that
    /// range.
    Number {
        /// The librdkafka property names.
        names: &'static [&'static str],
        /// The minimum that all the properties accept.
        min: i64,
        /// The maximum that all the properties accept.
        max: i64,
    },
    /// Copies `true` or `false` under the same name.
    Boolean,
    /// Copies a socket buffer size to the given name.
    SocketBuffer(&'static str),
    /// Sets the limit on bytes waiting to be sent.
    BufferMemory,
    /// Sets the maximum number of records in one sink batch.
    MaxPollRecords,
    /// Sets the start position for partitions without a committed offset.
    OffsetReset,
    /// Sets librdkafka's single compression level if the given codec is in use. The number is the maximum level.
    CompressionLevel(&'static str, i64),
    /// Is applied by the task runner instead of the client, as the note describes.
    Runtime(&'static str),
    /// Has no effect for the given reason and needs no warning.
    NoEffect(&'static str),
    /// The setting cannot be changed and always behaves like the first listed value. The listed values are accepted
    /// silently, and any other value logs a warning with the given reason.
    Fixed(&'static [&'static str], &'static str),
    /// Has no effect and logs a warning with the given reason.
    Ignored(&'static str),
    /// Rejects any value except an empty one or `false`, because ignoring it would change the requested behaviour.
    /// The text gives the reason and a workaround.
    Rejected(&'static str),
}

/// A Java setting and its translation.
pub struct Rule {
    /// The Java name.
    pub java: &'static str,
    pub action: Action,
}

const fn new_rule(java: &'static str, action: Action) -> Rule {
    Rule { java, action }
}

const fn number_rule(java: &'static str, names: &'static [&'static str], min: i64, max: i64) -> Rule {
    Rule { java, action: Action::Number { names, min, max } }
}

const INT_MAX: i64 = i32::MAX as i64;
/// The maximum metadata age. librdkafka 2.16.0 stores it as 32-bit microseconds, so one hour overflows and the client
/// immediately discards every partition leader.
const METADATA_AGE_MAX_MS: i64 = INT_MAX / 1000;
/// The minimum delay between requests or connection attempts. Java allows 0, which would make the client busy-loop.
const WAIT_MIN_MS: i64 = 10;
/// The minimum metadata age. Sinks rescan for their topics at this interval.
const METADATA_AGE_MIN_MS: i64 = 100;
const PARTITIONER_CLASS_NOTE: &str = "Kafka's partitioners are built in, and any other class runs in a JVM. See \
                                      [Partitioners and interceptors](../guides/client-hooks.md).";
const IGNORE_KEYS_NOTE: &str = "With `true`, keys do not select the partition.";
const INTERCEPTORS_NOTE: &str = "The classes run in a JVM, except for Confluent's monitoring interceptors. See \
                                 [Partitioners and interceptors](../guides/client-hooks.md).";
const CONTROLLERS_NOTE: &str = "clients can only connect to brokers, not to controllers; use bootstrap.servers instead";
const TWO_PHASE_COMMIT_NOTE: &str = "two-phase commit is not supported; remove the setting";
const METRICS_NOTE: &str = "Java client metrics are not used; the worker serves its metrics at GET /metrics";
const SERIALIZERS_NOTE: &str = "Converters serialize and deserialize records.";
const NO_GROUP_NOTE: &str =
    "Sink tasks are assigned partitions directly and do not join a consumer group, except for Iceberg's sink.";
const PARTITIONER_NOTE: &str = "This tunes Java's partitioner for records without a key. connect-node sends each \
                                batch of such records to a random partition.";
const DURABILITY_NOTE: &str =
    "records are written idempotently (unless the brokers forbid it) and acknowledged by all in-sync replicas";
const REQUEST_TIMEOUT_NOTE: &str = "The worker sets its own timeout for each request.";
const SHARE_GROUPS_NOTE: &str = "Kafka Connect does not use share groups.";
const RETRIES_NOTE: &str = "a task retries until Kafka has stored its records";

/// Returns the rules for a client kind: the kind-specific rules first, then the common rules that they do not override.
pub fn rules(kind: ClientKind) -> impl Iterator<Item = &'static Rule> {
    let kind_rules = match kind {
        ClientKind::Producer => PRODUCER,
        ClientKind::Consumer => CONSUMER,
        ClientKind::Admin => ADMIN,
    };
    kind_rules.iter().chain(COMMON.iter().filter(|rule| kind_rules.iter().all(|specific| specific.java != rule.java)))
}

/// Returns the rule for a setting of a client kind.
pub fn rule(kind: ClientKind, name: &str) -> Option<&'static Rule> {
    rules(kind).find(|rule| rule.java == name)
}

const COMMON: &[Rule] = &[
    new_rule("bootstrap.servers", Action::Brokers),
    new_rule("bootstrap.controllers", Action::Rejected(CONTROLLERS_NOTE)),
    new_rule(
        "bootstrap.resolve.timeout.ms",
        Action::NoEffect("Kafka Connect ignores this setting too. Clients keep trying to resolve the brokers' names."),
    ),
    new_rule("client.id", Action::Text),
    new_rule("client.dns.lookup", Action::OneOf(&["use_all_dns_ips", "resolve_canonical_bootstrap_servers_only"])),
    new_rule("enable.metrics.push", Action::Boolean),
    new_rule(
        "metadata.cluster.check.enable",
        Action::NoEffect("librdkafka does not ask brokers to check for misrouted connections."),
    ),
    new_rule("metadata.recovery.strategy", Action::OneOf(&["none", "rebootstrap"])),
    number_rule("metadata.recovery.rebootstrap.trigger.ms", &["metadata.recovery.rebootstrap.trigger.ms"], 0, INT_MAX),
    number_rule("metadata.max.age.ms", &["metadata.max.age.ms"], METADATA_AGE_MIN_MS, METADATA_AGE_MAX_MS),
    new_rule("send.buffer.bytes", Action::SocketBuffer("socket.send.buffer.bytes")),
    new_rule("receive.buffer.bytes", Action::SocketBuffer("socket.receive.buffer.bytes")),
    number_rule("reconnect.backoff.ms", &["reconnect.backoff.ms"], WAIT_MIN_MS, 3_600_000),
    number_rule("reconnect.backoff.max.ms", &["reconnect.backoff.max.ms"], WAIT_MIN_MS, 3_600_000),
    number_rule("retry.backoff.ms", &["retry.backoff.ms"], WAIT_MIN_MS, 300_000),
    number_rule("retry.backoff.max.ms", &["retry.backoff.max.ms"], WAIT_MIN_MS, 300_000),
    number_rule("request.timeout.ms", &["socket.timeout.ms"], 10, 300_000),
    number_rule("socket.connection.setup.timeout.ms", &["socket.connection.setup.timeout.ms"], 1000, INT_MAX),
    new_rule(
        "socket.connection.setup.timeout.max.ms",
        Action::NoEffect("librdkafka uses a single connection setup timeout, without backoff."),
    ),
    // "Never" is -1 in Java and 0 in librdkafka.
    number_rule("connections.max.idle.ms", &["connections.max.idle.ms"], 0, INT_MAX),
    new_rule("metric.reporters", Action::Ignored(METRICS_NOTE)),
    new_rule("metrics.sample.window.ms", Action::NoEffect(METRICS_NOTE)),
    new_rule("metrics.num.samples", Action::NoEffect(METRICS_NOTE)),
    new_rule("metrics.recording.level", Action::NoEffect(METRICS_NOTE)),
    new_rule("auto.include.jmx.reporter", Action::NoEffect(METRICS_NOTE)),
    new_rule("config.providers", Action::Ignored("clients use the worker's config providers, not their own")),
];

const PRODUCER: &[Rule] = &[
    new_rule("acks", Action::Fixed(&["all", "-1"], DURABILITY_NOTE)),
    number_rule("batch.size", &["batch.size"], 1, INT_MAX),
    number_rule("linger.ms", &["linger.ms"], 0, 900_000),
    new_rule("delivery.timeout.ms", Action::Fixed(&["2147483647"], RETRIES_NOTE)),
    number_rule("request.timeout.ms", &["request.timeout.ms", "socket.timeout.ms"], 10, 300_000),
    new_rule("retries", Action::Fixed(&["2147483647"], RETRIES_NOTE)),
    number_rule("max.request.size", &["message.max.bytes"], 1000, 1_000_000_000),
    // Brokers guarantee idempotence for at most five in-flight requests.
    number_rule("max.in.flight.requests.per.connection", &["max.in.flight.requests.per.connection"], 1, 5),
    new_rule("buffer.memory", Action::BufferMemory),
    new_rule("buffer.memory.allocation.strategy", Action::NoEffect("Memory is always allocated as records arrive.")),
    new_rule(
        "max.block.ms",
        Action::Ignored("a task waits for buffer space without a time limit, and can be stopped while it waits"),
    ),
    new_rule("enable.idempotence", Action::Fixed(&["true"], DURABILITY_NOTE)),
    new_rule("transactional.id", Action::Ignored("the runtime generates transactional IDs")),
    // Applies to exactly-once sources. librdkafka's minimum is one second.
    number_rule("transaction.timeout.ms", &["transaction.timeout.ms"], 1000, INT_MAX),
    new_rule("transaction.two.phase.commit.enable", Action::Rejected(TWO_PHASE_COMMIT_NOTE)),
    new_rule("compression.type", Action::OneOf(&["none", "gzip", "snappy", "lz4", "zstd"])),
    new_rule("compression.gzip.level", Action::CompressionLevel("gzip", 9)),
    new_rule("compression.lz4.level", Action::CompressionLevel("lz4", 12)),
    new_rule("compression.zstd.level", Action::CompressionLevel("zstd", 12)),
    new_rule(
        "metadata.max.idle.ms",
        Action::NoEffect("Topic metadata is dropped when the task that wrote to the topic stops."),
    ),
    new_rule("partitioner.class", Action::Runtime(PARTITIONER_CLASS_NOTE)),
    new_rule("partitioner.ignore.keys", Action::Runtime(IGNORE_KEYS_NOTE)),
    new_rule("partitioner.adaptive.partitioning.enable", Action::NoEffect(PARTITIONER_NOTE)),
    new_rule("partitioner.availability.timeout.ms", Action::NoEffect(PARTITIONER_NOTE)),
    new_rule("partitioner.rack.aware", Action::Fixed(&["false"], "records without a key go to partitions in any rack")),
    new_rule("client.rack", Action::NoEffect(PARTITIONER_NOTE)),
    new_rule("interceptor.classes", Action::Runtime(INTERCEPTORS_NOTE)),
    new_rule("key.serializer", Action::NoEffect(SERIALIZERS_NOTE)),
    new_rule("value.serializer", Action::NoEffect(SERIALIZERS_NOTE)),
];

const CONSUMER: &[Rule] = &[
    new_rule("group.id", Action::Text),
    new_rule("group.instance.id", Action::NoEffect(NO_GROUP_NOTE)),
    new_rule("group.protocol", Action::NoEffect(NO_GROUP_NOTE)),
    new_rule("group.remote.assignor", Action::NoEffect(NO_GROUP_NOTE)),
    new_rule("partition.assignment.strategy", Action::NoEffect(NO_GROUP_NOTE)),
    new_rule("session.timeout.ms", Action::NoEffect(NO_GROUP_NOTE)),
    new_rule("heartbeat.interval.ms", Action::NoEffect(NO_GROUP_NOTE)),
    new_rule(
        "max.poll.interval.ms",
        Action::NoEffect("Use `task.callback.timeout.ms` to limit the duration of a callback."),
    ),
    new_rule("client.rack", Action::Text),
    new_rule("auto.offset.reset", Action::OffsetReset),
    new_rule("isolation.level", Action::OneOf(&["read_uncommitted", "read_committed"])),
    number_rule("fetch.min.bytes", &["fetch.min.bytes"], 1, 100_000_000),
    // The lower bound is librdkafka's default `message.max.bytes`, because librdkafka rejects anything smaller.
    number_rule("fetch.max.bytes", &["fetch.max.bytes"], 1_000_000, 2_147_483_135),
    number_rule("fetch.max.wait.ms", &["fetch.wait.max.ms"], WAIT_MIN_MS, 300_000),
    number_rule("max.partition.fetch.bytes", &["max.partition.fetch.bytes"], 1, 1_000_000_000),
    // librdkafka's limit for prefetched records. Java's consumer needs none, because it prefetches only one response.
    number_rule("queued.min.messages", &["queued.min.messages"], 1, 10_000_000),
    new_rule("max.poll.records", Action::MaxPollRecords),
    new_rule("check.crcs", Action::Boolean),
    new_rule(
        "allow.auto.create.topics",
        Action::Fixed(
            &["false"],
            "a sink never creates topics; it starts reading a missing topic as soon as the topic exists",
        ),
    ),
    new_rule("enable.auto.commit", Action::Fixed(&["false"], "the runtime commits offsets after the task has flushed")),
    new_rule("auto.commit.interval.ms", Action::NoEffect("The runtime commits offsets after the task has flushed.")),
    new_rule("default.api.timeout.ms", Action::NoEffect(REQUEST_TIMEOUT_NOTE)),
    new_rule(
        "exclude.internal.topics",
        Action::NoEffect("This applies to pattern subscriptions, which the runtime resolves itself."),
    ),
    new_rule("share.acknowledgement.mode", Action::NoEffect(SHARE_GROUPS_NOTE)),
    new_rule("share.acquire.mode", Action::NoEffect(SHARE_GROUPS_NOTE)),
    new_rule("interceptor.classes", Action::Runtime(INTERCEPTORS_NOTE)),
    new_rule("key.deserializer", Action::NoEffect(SERIALIZERS_NOTE)),
    new_rule("value.deserializer", Action::NoEffect(SERIALIZERS_NOTE)),
];

const ADMIN: &[Rule] = &[
    new_rule("default.api.timeout.ms", Action::NoEffect(REQUEST_TIMEOUT_NOTE)),
    new_rule("retries", Action::NoEffect(REQUEST_TIMEOUT_NOTE)),
];

/// Settings whose default differs from the default in a Java worker's clients. Each entry holds the name, the Java
/// default, the connect-node default and the reason.
pub const DIFFERENT_DEFAULTS: &[(&str, &str, &str, &str)] = &[
    (
        "reconnect.backoff.ms",
        "50",
        "50 for producers, 100 for consumers, 500 for admin clients",
        "While all brokers are down, librdkafka waits only half of this value between attempts, with no exponential \
         growth. 50 for all clients would flood the brokers with connection attempts.",
    ),
    ("request.timeout.ms", "30000", "60000 (30000 for produce requests)", "This is librdkafka's default."),
    (
        "metadata.max.age.ms",
        "300000",
        "900000",
        "This is librdkafka's default. It is the age at which cached metadata expires. librdkafka refreshes metadata \
         on a separate timer, every 300000 ms.",
    ),
    (
        "connections.max.idle.ms",
        "540000",
        "180000",
        "Some load balancers and NAT gateways silently drop a connection after four idle minutes, so the next \
         request would time out.",
    ),
    ("send.buffer.bytes", "131072", "-1 (OS default)", "This is librdkafka's default."),
    ("receive.buffer.bytes", "65536", "-1 (OS default)", "This is librdkafka's default."),
    ("batch.size", "16384", "1000000, or less if the topic's limit is lower", "Larger batches increase throughput."),
    (
        "fetch.max.wait.ms",
        "500",
        "250",
        "Sinks share consumers, so a sink that starts must wait for the fetch that is already in flight.",
    ),
    (
        "fetch.max.bytes",
        "52428800",
        "4194304",
        "All records of a fetch response stay in memory until the last sink has consumed its share.",
    ),
];
