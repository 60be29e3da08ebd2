//! Lists the defaults that can give a connector other records than Java's, each with the value that selects Java's.

use connect_api::Props;
use connect_config::{ClientKind, ConnectorKind, WorkerConfig};
use connect_pipeline::StepSettings;

use crate::runtime::differences::Difference;
use crate::runtime::task_runner::converter_settings;

const ON_CONNECTOR: &str = "To keep Java's behaviour, set that value in the connector";
const ON_WORKER: &str = "To keep Java's behaviour, set that value in the worker, whose converter the connector uses";

/// A setting, the value that gives Java's behaviour, and what happens without one.
#[derive(Clone, Copy)]
struct SafeDefault {
    setting: &'static str,
    java_value: &'static str,
    effect: &'static str,
}

const fn safe(setting: &'static str, java_value: &'static str, effect: &'static str) -> SafeDefault {
    SafeDefault { setting, java_value, effect }
}

const KEEPS_NULL: &str = "NULL is not replaced with the field's default";
const SKIPS_ABORTED: &str = "the records of aborted transactions are skipped, and an open transaction delays the rest";

const NULLS: SafeDefault = safe("replace.null.with.default", "true", KEEPS_NULL);
const REGISTRY_NULLS: SafeDefault = safe("ignore.default.for.nullables", "false", KEEPS_NULL);
const OPTIONAL_LABELS: SafeDefault =
    safe("optional.for.nullables", "false", "nullable fields are optional in the schemas that it registers");
const EXACT_VALUES: SafeDefault = safe("strict", "false", "a value that does not fit its type is an error");
const EXACT_TIMES: SafeDefault =
    safe("strict", "false", "fractions of a second are read as fractions, and an impossible date is an error");
const EXACT_HEADERS: SafeDefault = safe("strict", "false", "a header such as 007 stays text");
const COMMITTED: SafeDefault = safe("consumer.override.isolation.level", "read_uncommitted", SKIPS_ABORTED);
const MIRRORS_COMMITTED: SafeDefault = safe("source.consumer.isolation.level", "read_uncommitted", SKIPS_ABORTED);
const CONTEXT_HEADERS: SafeDefault =
    safe("errors.deadletterqueue.context.headers.enable", "false", "dead letters get Kafka's context headers");

const SERVER_ZONE: SafeDefault = safe("db.timezone", "UTC", "defaults and triggers see the time in the server's zone");

const FILE_SOURCE: [SafeDefault; 2] = [
    safe("behavior.on.invalid.bytes", "replace", "a line with invalid bytes is a bad record"),
    safe("incomplete.line.timeout.ms", "-1", "a last line without a terminator is sent after a minute"),
];
const MIRROR_SOURCE: [SafeDefault; 2] = [
    safe("use.defaults.from", "target", "a copy has at least the retention and size limit of its source"),
    safe("replication.factor", "2", "a new copy gets the replication factor of its source"),
];

const POSTGRES_SOURCE: [SafeDefault; 9] = [
    safe(
        "exactly.once.enable",
        "false",
        "it writes in transactions if the brokers allow that, to fence its predecessor",
    ),
    safe("slot.failover", "false", "from PostgreSQL 17, the slot waits for the standbys that keep up"),
    safe("skipped.operations", "t", "a truncation is sent, except to an outbox router or a compacted topic"),
    safe(
        "publication.autocreate.mode",
        "all_tables",
        "a new publication has only the captured tables, and only the inserts of those without a key",
    ),
    safe("post.processors", "", "an update has the large values that it did not change"),
    safe("snapshot.automatic", "false", "the existing rows of an added table are sent"),
    safe("message.key.skip.nullable.indexes", "false", "a row with NULL in the index that replaces its key has no key"),
    safe("interval.handling.mode", "numeric", "an interval with months is an error"),
    safe("include.unknown.datatypes", "false", "a value of an unknown type is an error, unless it was always omitted"),
];

/// Returns the safe defaults that apply to a connector of this fully qualified class.
pub fn of(worker: &WorkerConfig, class: &str, kind: ConnectorKind, connector: &Props) -> Vec<Difference> {
    let mut found = Vec::new();
    let mut add = |prefix: &str, settings: &Props, defaults: &[SafeDefault], remedy| {
        for SafeDefault { setting, java_value, effect } in defaults {
            if !settings.contains_key(*setting) {
                found.push(Difference { message: format!("without {prefix}{setting}={java_value}, {effect}"), remedy });
            }
        }
    };

    add("", connector, &of_connector(worker, class, kind, connector), ON_CONNECTOR);

    for (name, default) in [
        ("key.converter", &worker.key_converter),
        ("value.converter", &worker.value_converter),
        ("header.converter", &worker.header_converter),
    ] {
        let (class, settings) = converter_settings(default, connector, name);
        let defaults = of_converter(&class, name == "key.converter", kind, &settings);
        let remedy = if connector.contains_key(name) { ON_CONNECTOR } else { ON_WORKER };

        add(&format!("{name}."), &settings, &defaults, remedy);
    }

    let steps = StepSettings::parse_all(connector).unwrap_or_default();
    for step in steps.iter().map(|step| &step.transformation) {
        add(&step.prefix, &step.settings, &of_transformation(&step.class), ON_CONNECTOR);
    }

    for step in steps.iter().map(|step| &step.transformation).filter(|step| step.class.contains("ReplaceField")) {
        for (old, new) in [("blacklist", "exclude"), ("whitelist", "include")] {
            if step.settings.contains_key(old) && !step.settings.contains_key(new) {
                let message = format!("{}{old} applies as in Kafka 3, whereas Kafka 4 ignores it", step.prefix);
                found.push(Difference { message, remedy: "To keep Kafka 4's behaviour, remove the setting" });
            }
        }
    }

    found
}

fn simple_name(class: &str) -> &str {
    class.trim().rsplit('.').next().unwrap_or_default()
}

fn of_connector(worker: &WorkerConfig, class: &str, kind: ConnectorKind, connector: &Props) -> Vec<SafeDefault> {
    let is_confluents_or_aivens = ["io.confluent.", "io.aiven."].iter().any(|package| class.starts_with(package));

    let mut defaults = match simple_name(class).trim_end_matches("Connector") {
        "FileStreamSource" => FILE_SOURCE.to_vec(),
        "JdbcSource" if is_confluents_or_aivens => vec![EXACT_VALUES],
        "MirrorSource" if connector.keys().any(|name| name.ends_with("isolation.level")) => MIRROR_SOURCE.to_vec(),
        "MirrorSource" => [&MIRROR_SOURCE[..], &[MIRRORS_COMMITTED]].concat(),
        "Postgres" if connector.get("plugin.runtime").is_none_or(|it| it.trim() != "java") => POSTGRES_SOURCE.to_vec(),
        "JdbcSink" if is_confluents_or_aivens && has_postgres_session(connector) => vec![NULLS, SERVER_ZONE],
        "JdbcSink"
        | "S3Sink"
        | "AivenKafkaConnectS3Sink"
        | "GcsSink"
        | "AzureBlobStorageSink"
        | "AzureBlobSink"
        | "HdfsSink"
        | "Hdfs3Sink"
            if is_confluents_or_aivens =>
        {
            vec![NULLS]
        }
        _ => Vec::new(),
    };

    if kind == ConnectorKind::Sink {
        let has_level = worker.client_props_of(ClientKind::Consumer, connector).contains_key("isolation.level");
        let has_queue = connector.get("errors.deadletterqueue.topic.name").is_some_and(|it| !it.trim().is_empty());

        defaults.extend((!has_level).then_some(COMMITTED));
        defaults.extend(has_queue.then_some(CONTEXT_HEADERS));
    }

    defaults
}

/// Returns whether a JDBC sink has sessions that Java would give the worker's time zone, which is usually UTC.
fn has_postgres_session(connector: &Props) -> bool {
    let has = |name: &str, start: &str| connector.get(name).is_some_and(|value| value.trim().starts_with(start));

    has("connection.url", "jdbc:postgresql:") && !has("insert.mode", "replicate")
}

fn of_converter(class: &str, is_key: bool, kind: ConnectorKind, settings: &Props) -> Vec<SafeDefault> {
    let is_off = |name: &str| settings.get(name).is_some_and(|text| text.trim().eq_ignore_ascii_case("false"));
    let reads = kind == ConnectorKind::Sink;

    let defaults = match simple_name(class).trim_end_matches("Converter") {
        // Data without a schema has no defaults.
        "Json" => [(NULLS, !(is_key || reads && is_off("schemas.enable"))), (EXACT_VALUES, reads)].to_vec(),
        "Avro" | "JsonSchema" => [(REGISTRY_NULLS, !is_key)].to_vec(),
        "Protobuf" => {
            [(REGISTRY_NULLS, !is_key), (OPTIONAL_LABELS, !(is_key || reads || is_off("auto.register.schemas")))]
                .to_vec()
        }
        "SimpleHeader" => [(EXACT_HEADERS, reads)].to_vec(),
        _ => Vec::new(),
    };

    defaults.into_iter().filter_map(|(default, applies)| applies.then_some(default)).collect()
}

fn of_transformation(class: &str) -> Vec<SafeDefault> {
    let (name, part) = simple_name(class).split_once('$').unwrap_or((simple_name(class), "Value"));

    let (keeps_null, exact) = match name {
        "Cast" => (true, Some(EXACT_VALUES)),
        "TimestampConverter" => (true, Some(EXACT_TIMES)),
        "InsertHeader" => (false, Some(EXACT_HEADERS)),
        "ExtractField"
        | "Flatten"
        | "HeaderFrom"
        | "InsertField"
        | "MaskField"
        | "ReplaceField"
        | "SetSchemaMetadata"
        | "ExtractNewRecordState"
        | "EventRouter" => (true, None),
        _ => (false, None),
    };

    (keeps_null && part == "Value").then_some(NULLS).into_iter().chain(exact).collect()
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;
    use crate::runtime::limits::tests::worker;

    const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";

    /// Returns the settings that the findings name, with their values.
    fn values(class: &str, kind: ConnectorKind, connector: &Props) -> Vec<String> {
        let worker = worker(&[("key.converter", "StringConverter"), ("value.converter", JSON)]);
        let value = |found: Difference| Some(found.message.strip_prefix("without ")?.split_once(',')?.0.to_owned());

        of(&worker, class, kind, connector).into_iter().filter_map(value).collect()
    }

    #[test]
    fn each_finding_names_a_value_that_ends_it() {
        let mut sink = props([
            ("value.converter", JSON),
            ("header.converter", "SimpleHeaderConverter"),
            ("transforms", "a,b"),
            ("transforms.a.type", "org.apache.kafka.connect.transforms.Cast$Value"),
            ("transforms.b.type", "org.apache.kafka.connect.transforms.ExtractField$Key"),
        ]);
        let class = "io.confluent.connect.jdbc.JdbcSinkConnector";

        let found = values(class, ConnectorKind::Sink, &sink);
        let expected = [
            "replace.null.with.default=true",
            "consumer.override.isolation.level=read_uncommitted",
            "value.converter.replace.null.with.default=true",
            "value.converter.strict=false",
            "header.converter.strict=false",
            "transforms.a.replace.null.with.default=true",
            "transforms.a.strict=false",
        ];
        assert_eq!(found, expected);

        sink.extend(
            expected.iter().filter_map(|it| it.split_once('=')).map(|(name, value)| (name.into(), value.into())),
        );
        assert_eq!(values(class, ConnectorKind::Sink, &sink), [""; 0]);
    }

    #[test]
    fn source_of_strings_is_unaffected() {
        let source = props([("value.converter", "StringConverter")]);

        assert_eq!(values("a.Source", ConnectorKind::Source, &source), [""; 0]);
        assert_eq!(values("a.FileStreamSourceConnector", ConnectorKind::Source, &source).len(), 2);
    }

    #[test]
    fn postgres_source_names_the_values_of_debezium() {
        let class = "io.debezium.connector.postgresql.PostgresConnector";
        let mut source = props([("value.converter", "StringConverter")]);

        let found = values(class, ConnectorKind::Source, &source);
        for expected in ["publication.autocreate.mode=all_tables", "exactly.once.enable=false"] {
            assert!(found.contains(&expected.to_owned()), "{found:?}");
        }

        source
            .extend(found.iter().filter_map(|it| it.split_once('=')).map(|(name, value)| (name.into(), value.into())));
        assert_eq!(values(class, ConnectorKind::Source, &source), [""; 0]);
    }

    #[test]
    fn jdbc_source_is_listed_unless_it_replaces_values() {
        let class = "io.confluent.connect.jdbc.JdbcSourceConnector";
        let source = props([("value.converter", "StringConverter")]);

        assert_eq!(values(class, ConnectorKind::Source, &source), ["strict=false"]);
    }

    #[test]
    fn inherited_converter_is_changed_on_the_worker() {
        let found = of(&worker(&[("value.converter", JSON)]), "a.Source", ConnectorKind::Source, &Props::new());

        assert_eq!(Vec::from_iter(found.iter().map(|found| found.remedy)), [ON_WORKER]);
    }
}
