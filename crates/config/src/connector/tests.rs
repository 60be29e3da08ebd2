//! Tests for connector config validation. Several tests compare the results with responses recorded from a Java worker.

use connect_api::{ConfigKey, ConfigValue, ExactlyOnceSupport, Validator};
use serde_json::Value as Json;

use super::*;
use crate::WorkerConfig;
use crate::override_policy::OverridePolicy;

/// Mimics the class path of the Java worker that recorded the test vectors.
struct RecordedPlugins;

const TRANSFORMS: &str = "org.apache.kafka.connect.transforms.";

fn string_key(name: &str) -> ConfigKey {
    ConfigKey::new(name, connect_api::Type::String, connect_api::Importance::Medium, "Text.")
}

fn regex_validator() -> Validator {
    Validator::text("a regular expression", |text| fancy_regex::Regex::new(text).is_ok())
}

fn transform_definition(class: &str) -> Option<ConfigDef> {
    let high = |name: &str| ConfigKey { importance: connect_api::Importance::High, ..string_key(name) };
    let boolean = |name: &str| ConfigKey { setting_type: connect_api::Type::Boolean, ..string_key(name) };
    let definition = ConfigDef::new();
    Some(match class.strip_prefix(TRANSFORMS)? {
        "RegexRouter" => definition.define(high("regex").validator(regex_validator())).define(high("replacement")),
        "Filter" => definition,
        "Chooser" => definition.define(string_key("predicate")).define(string_key("field")),
        "HoistField$Value" => definition.define(string_key("field")),
        "InsertField$Value" => {
            let fields =
                ["offset.field", "partition.field", "static.field", "static.value", "timestamp.field", "topic.field"];
            fields
                .iter()
                .fold(definition, |definition, field| definition.define(string_key(field).optional()))
                .define(boolean("replace.null.with.default").default_value(true))
        }
        "Cast$Value" => {
            let spec = Validator::new("types", |_, value| match value {
                Some(connect_api::ParsedValue::List(spec)) if !spec.iter().any(|part| part.contains("int99")) => Ok(()),
                _ => Err("no types".to_owned()),
            });
            definition
                .define(ConfigKey { setting_type: connect_api::Type::List, ..high("spec") }.validator(spec))
                .define(boolean("replace.null.with.default").default_value(true))
        }
        _ => return None,
    })
}

impl PluginLookup for RecordedPlugins {
    fn find(&self, kind: NestedKind, name: &str, _version: Option<&String>) -> Result<NestedPlugin, String> {
        let known = |classes: &[(&str, ConfigDef)]| {
            let found = classes.iter().find(|(class, _)| *class == name || class.rsplit('.').next() == Some(name));
            found
                .map(|(class, definition)| NestedPlugin { class: (*class).to_owned(), definition: definition.clone() })
                .ok_or_else(|| format!("there is no {name}"))
        };
        let boolean = |name: &str| ConfigKey { setting_type: connect_api::Type::Boolean, ..string_key(name) };
        let converter_type = string_key("converter.type").validator(Validator::one_of(&["key", "value", "header"]));
        let json = ConfigDef::new()
            .define(converter_type.clone())
            .define(
                string_key("decimal.format")
                    .default_value("BASE64")
                    .validator(Validator::one_of(&["BASE64", "NUMERIC"]))
                    .group("Serialization", 0, connect_api::Width::Medium, "x"),
            )
            .define(boolean("replace.null.with.default").default_value(true))
            .define(string_key("schema.content").optional())
            .define(string_key("schemas.cache.size").default_value(1000))
            .define(boolean("schemas.enable").default_value(true).group("Schemas", 0, connect_api::Width::Medium, "x"));
        let text = ConfigDef::new()
            .define(converter_type.clone())
            .define(string_key("converter.encoding").default_value("UTF-8"));
        let pattern_definition = ConfigDef::new().define(string_key("pattern").validator(regex_validator()));
        match kind {
            NestedKind::Transformation => {
                let full = if name.contains('.') { name.to_owned() } else { format!("{TRANSFORMS}{name}") };
                let definition = transform_definition(&full).ok_or_else(|| format!("there is no {name}"))?;
                Ok(NestedPlugin { class: full, definition })
            }
            NestedKind::Predicate => {
                known(&[("org.apache.kafka.connect.transforms.predicates.TopicNameMatches", pattern_definition)])
            }
            NestedKind::HeaderConverter => {
                known(&[("org.apache.kafka.connect.storage.SimpleHeaderConverter", ConfigDef::new())])
            }
            NestedKind::Converter => known(&[
                ("org.apache.kafka.connect.json.JsonConverter", json),
                ("org.apache.kafka.connect.storage.StringConverter", text),
            ]),
        }
    }

    fn classes(&self, _kind: NestedKind) -> Vec<String> {
        vec![format!("{TRANSFORMS}Cast$Value")]
    }
}

fn worker() -> WorkerDefaults {
    WorkerDefaults {
        key_converter: Some("org.apache.kafka.connect.json.JsonConverter".into()),
        value_converter: Some("org.apache.kafka.connect.json.JsonConverter".into()),
        header_converter: Some("org.apache.kafka.connect.storage.SimpleHeaderConverter".into()),
        is_distributed: true,
        group_id: "connect-cluster".into(),
        exactly_once_enabled: false,
        client_override_policy: OverridePolicy::All,
        brokers: Default::default(),
    }
}

/// Returns the defaults of a standalone worker, like the one that was recorded.
fn standalone_worker() -> WorkerDefaults {
    WorkerDefaults { is_distributed: false, ..worker() }
}

/// Validates `props` against stand-ins for the file connectors.
fn validate(props: &Props) -> ConfigInfos {
    validate_with_nulls(props, &[], &worker())
}

fn validate_with_nulls(props: &Props, nulls: &[String], worker: &WorkerDefaults) -> ConfigInfos {
    let high = |name: &str| ConfigKey { importance: connect_api::Importance::High, ..string_key(name) };
    let file = ConfigDef::new().define(high("file").optional());
    let is_source = props["connector.class"].contains("FileStreamSource");
    let (kind, definition) = if is_source {
        let batch = ConfigKey { setting_type: connect_api::Type::Int, ..string_key("batch.size") };
        let topic = high("topic").validator(Validator::non_empty());
        (ConnectorKind::Source, file.define(topic).define(batch.default_value(2000)))
    } else {
        (ConnectorKind::Sink, file)
    };
    let exactly_once_support = match (kind, props.contains_key("file")) {
        (ConnectorKind::Sink, _) => ExactlyOnceSupport::Unknown,
        (_, true) => ExactlyOnceSupport::Supported,
        (_, false) => ExactlyOnceSupport::Unsupported,
    };
    let values = definition.validate(props);
    let plugin = ConnectorPlugin {
        kind,
        versions: vec!["4.3.0".to_owned()],
        has_jar: false,
        definition,
        values,
        exactly_once_support,
        can_define_transaction_boundaries: false,
    };
    validate_connector(plugin, props, nulls, &RecordedPlugins, worker)
}

/// Returns whether a setting is compared with the recording. Versions of nested plugins depend on the JVM and are
/// skipped.
fn is_compared(name: &str) -> bool {
    !name.ends_with(".plugin.version") || name == CONNECTOR_VERSION
}

fn differences(expect: &Json, infos: &ConfigInfos) -> Vec<String> {
    let mut different = Vec::new();
    let groups: Vec<&str> = expect["groups"].as_array().expect("groups").iter().filter_map(Json::as_str).collect();
    if groups != infos.groups {
        different.push(format!("groups are {:?}, expected {groups:?}", infos.groups));
    }
    let recorded: Vec<&Json> = expect["configs"].as_array().expect("configs").iter().collect();
    let name_of = |config: &Json| config["name"].as_str().expect("a name").to_owned();
    for info in infos.configs.iter().filter(|info| is_compared(&info.value.name)) {
        if !recorded.iter().any(|config| name_of(config) == info.value.name) {
            different.push(format!("{} is not recorded", info.value.name));
        }
    }
    for config in recorded.into_iter().filter(|config| is_compared(&name_of(config))) {
        let name = name_of(config);
        let Some(info) = infos.configs.iter().find(|info| info.value.name == name) else {
            different.push(format!("{name} is missing"));
            continue;
        };
        if config["value"].as_str() != info.value.value.as_deref() {
            different.push(format!("{name} has value {:?}, expected {}", info.value.value, config["value"]));
        }
        if config["errors"] != info.value.errors.len() {
            different.push(format!("{name} has errors {:?}, expected {}", info.value.errors, config["errors"]));
        }
        different.extend(definition_differences(config, info));
    }
    different
}

fn definition_differences(config: &Json, info: &ConfigInfo) -> Vec<String> {
    let (Some(expect), Some(key)) = (config["definition"].as_object(), &info.definition) else { return Vec::new() };
    let found = serde_json::json!({
        "type": key.setting_type.as_str(), "required": key.is_required(), "default_value": key.default_text(),
        "importance": key.importance.as_str(), "group": key.group, "order_in_group": key.order_in_group,
        "width": key.width.as_str(), "dependents": key.dependents,
    });
    let differs = |(field, value): (&String, &Json)| {
        (found[field] != *value).then(|| format!("{}: {field} is {}, expected {value}", key.name, found[field]))
    };
    expect.iter().filter_map(differs).collect()
}

/// Vectors for which connect-node intentionally differs from Java, with the reason.
const INTENTIONAL_DIFFERENCES: &[(&str, &str)] = &[
    ("plugin version range", "the caller has already checked the version"),
    ("client override bad", "Java throws; connect-node reports an error on the setting"),
];

fn assert_matches_recording(recorded: &str) {
    let vectors: Vec<Json> = serde_json::from_str(recorded).expect("JSON");
    let mut failures = Vec::new();
    for vector in &vectors {
        let label = vector["label"].as_str().expect("a label");
        if INTENTIONAL_DIFFERENCES.iter().any(|(other, _)| *other == label) {
            continue;
        }
        let config = vector["config"].as_object().expect("a configuration");
        let props = config.iter().filter_map(|(name, text)| Some((name.clone(), text.as_str()?.to_owned()))).collect();
        let nulls: Vec<String> =
            config.iter().filter(|(_, text)| text.is_null()).map(|(name, _)| name.clone()).collect();
        let infos = validate_with_nulls(&props, &nulls, &standalone_worker());
        assert_eq!(vector["expect"]["name"], infos.name, "{label}");
        let different = differences(&vector["expect"], &infos);
        if !different.is_empty() {
            failures.push(format!("{label}:\n    {}", different.join("\n    ")));
        }
    }
    assert!(vectors.len() > 20, "the recording is truncated");
    assert!(failures.is_empty(), "{} of {} differ:\n{}", failures.len(), vectors.len(), failures.join("\n"));
}

#[test]
fn source_validation_matches_recorded_java_worker() {
    assert_matches_recording(include_str!("../../../../tests/vectors/validate/FileStreamSource.json"));
}

#[test]
fn sink_validation_matches_recorded_java_worker() {
    assert_matches_recording(include_str!("../../../../tests/vectors/validate/FileStreamSink.json"));
}

/// Types, defaults, groups and order must match the Java classes.
#[test]
fn definitions_match_java() {
    let recorded: Json =
        serde_json::from_str(include_str!("../../../../tests/vectors/connector-configdefs.json")).expect("JSON");
    for (name, definition) in [
        ("SourceConnectorConfig", shared_definition(ConnectorKind::Source, None)),
        ("SinkConnectorConfig", shared_definition(ConnectorKind::Sink, None)),
    ] {
        let expected: Vec<&Json> = recorded[name].as_array().expect("definitions").iter().collect();
        let found: Vec<Json> = definition
            .keys()
            .iter()
            .map(|key| {
                serde_json::json!({
                    "name": key.name, "type": key.setting_type.as_str(), "required": key.is_required(),
                    "default": key.default_text(), "importance": key.importance.as_str(), "group": key.group,
                    "order": key.order_in_group, "width": key.width.as_str(), "dependents": key.dependents,
                })
            })
            .collect();
        for expected in &expected {
            let found = found.iter().find(|found| found["name"] == expected["name"]);
            let found = found.unwrap_or_else(|| panic!("{} is missing", expected["name"]));
            for (field, value) in found.as_object().expect("an object") {
                assert_eq!(&expected[field], value, "{field} of {}", expected["name"]);
            }
        }
        assert_eq!(found.len(), expected.len());
    }
}

/// Returns a valid sink config with `pairs` applied on top.
fn props(pairs: &[(&str, &str)]) -> Props {
    let base = [("name", "n"), ("connector.class", "FileStreamSink"), ("topics", "t")];
    base.iter().chain(pairs).map(|&(name, text)| (name.to_owned(), text.to_owned())).collect()
}

/// Returns the names of the settings that have errors.
fn invalid_settings(pairs: &[(&str, &str)]) -> Vec<String> {
    let infos = validate(&props(pairs));
    let wrong = infos.configs.iter().filter(|info| !info.value.errors.is_empty());
    wrong.map(|info| info.value.name.clone()).collect()
}

#[test]
fn converter_errors_use_prefixed_setting_name() {
    let infos = validate(&props(&[("value.converter", "JsonConverter"), ("value.converter.schemas.enable", "no")]));
    let errors: Vec<&String> = infos.configs.iter().flat_map(|info| &info.value.errors).collect();
    assert!(errors.len() == 1 && errors[0].starts_with("value.converter.schemas.enable: \"no\""), "{errors:?}");
}

/// The transformation defines a required setting named `predicate`. The common `predicate` setting replaces it, so it
/// is not reported as missing.
#[test]
fn predicate_setting_hides_transformation_setting() {
    let chooser = [("transforms", "c"), ("transforms.c.type", "Chooser")];
    assert_eq!(invalid_settings(&chooser), ["transforms.c.field"]);
}

/// Some plugins return results from `validate` for settings that they do not define. Java workers accept such plugins.
#[test]
fn plugin_may_report_undefined_settings() {
    let props = props(&[]);
    let reported = |name: &str, errors: &[&str]| ConfigValue {
        errors: errors.iter().map(|&error| error.to_owned()).collect(),
        ..ConfigValue::new(name)
    };
    let plugin = ConnectorPlugin {
        kind: ConnectorKind::Sink,
        versions: Vec::new(),
        has_jar: false,
        definition: ConfigDef::new(),
        values: vec![reported("more", &[]), reported("topics", &["t does not exist"])],
        exactly_once_support: ExactlyOnceSupport::Unknown,
        can_define_transaction_boundaries: false,
    };
    let infos = validate_connector(plugin, &props, &[], &RecordedPlugins, &worker());
    let found = |name: &str| infos.configs.iter().find(|info| info.value.name == name).expect("the setting");
    assert!(found("more").definition.is_none() && found("topics").definition.is_some());
    assert_eq!(infos.errors().collect::<Vec<_>>(), ["t does not exist"]);
}

/// A plugin's own validation results arrive separately and are merged into the existing results.
#[test]
fn plugin_results_merge_with_existing_errors() {
    let mut infos = validate(&props(&[("value.converter", "JsonConverter"), ("value.converter.schemas.enable", "no")]));
    let reported = |name: &str| ConfigValue { errors: vec!["not that".to_owned()], ..ConfigValue::new(name) };
    infos.merge_plugin_results(vec![
        reported("value.converter.schemas.enable"),
        reported("value.converter.decimal.format"),
        reported("unknown"),
    ]);
    assert_eq!((infos.error_count, infos.errors().filter(|error| *error == "not that").count()), (2, 1));
}

/// The order must match Java's responses, because UIs build their forms from it.
#[test]
fn converter_settings_are_listed_last() {
    let chain = [("value.converter", "JsonConverter"), ("transforms", "f"), ("transforms.f.type", "Filter")];
    let infos = validate(&props(&chain));
    let index_of = |name: &str| infos.configs.iter().position(|info| info.value.name == name).expect("the setting");
    assert!(index_of("transforms.f.type") < index_of("file"));
    assert!(index_of("file") < index_of("value.converter.schemas.enable"));
    assert_eq!(infos.groups[4..], ["Transforms: f", "Serialization", "Schemas"]);
}

#[test]
fn names_overrides_and_groups_are_validated() {
    let none: [&str; 0] = [];
    assert_eq!(invalid_settings(&[]), none);
    assert_eq!(invalid_settings(&[("name", "a\tb")]), ["name"]);
    assert_eq!(invalid_settings(&[("name", "a/b%c\\d")]), none);
    assert_eq!(invalid_settings(&[("name", "cluster")]), ["name"], "connect-cluster is the worker's group");
    let group = "consumer.override.group.id";
    assert_eq!(invalid_settings(&[(group, "connect-cluster")]), [group]);
    assert_eq!(invalid_settings(&[("name", "cluster"), (group, "another")]), none);
    assert_eq!(invalid_settings(&[("consumer.override.fetch.min.bytes", "x")]), ["consumer.override.fetch.min.bytes"]);
    assert_eq!(invalid_settings(&[("consumer.override.interceptor.classes", "x")]), none, "the setting has no effect");
    assert_eq!(
        invalid_settings(&[("producer.override.linger.ms", "x")]),
        none,
        "a sink without a dead letter queue has no producer"
    );
    assert_eq!(invalid_settings(&[("topics", "a,,b")]), ["topics"]);
    // Secrets are also hidden in settings that no client defines, such as interceptor settings.
    for name in ["sasl.jaas.config", "my.interceptor.password"] {
        let secret = validate(&props(&[(&format!("consumer.override.{name}"), "hunter2")]));
        assert!(secret.configs.iter().any(|info| info.value.name.ends_with(name)), "{name}");
        assert!(secret.configs.iter().all(|info| !format!("{:?}", info.value).contains("hunter2")), "{name}");
    }
}

#[test]
fn store_password_may_come_from_worker_config() {
    const STORE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../keystores/testdata/old.p12");
    let protocol = "consumer.override.security.protocol";
    let without_password = [(protocol, "SSL"), ("consumer.override.ssl.keystore.location", STORE)];
    assert!(invalid_settings(&without_password).is_empty());
    let wrong = ("consumer.override.ssl.keystore.password", "hunter2");
    assert_eq!(invalid_settings(&[&without_password[..], &[wrong]].concat()), [protocol]);
}

/// Connectors with their own credentials usually share the worker's SASL mechanism.
#[test]
fn sasl_mechanism_may_come_from_worker_config() {
    let protocol = "consumer.override.security.protocol";
    let login = r#"x.ScramLoginModule required username="orders" password="hunter2";"#;
    let own = [(protocol, "SASL_SSL"), ("consumer.override.sasl.jaas.config", login)];
    assert!(invalid_settings(&own).is_empty());
    // A client for different brokers inherits none of the worker's authentication settings.
    let other_brokers = ("consumer.override.bootstrap.servers", "b:9092");
    assert_eq!(invalid_settings(&[&own[..], &[other_brokers]].concat()), [protocol]);
}

/// Overriding the brokers with the worker's own is equivalent to no override.
#[test]
fn override_with_worker_brokers_inherits_authentication() {
    let settings = [("bootstrap.servers", "a:1,b:2"), ("key.converter", "x.Y"), ("value.converter", "x.Y")];
    let config = WorkerConfig::from_props(connect_api::testing::props(settings)).unwrap();
    let is_distributed = true;
    let worker = WorkerDefaults { brokers: WorkerDefaults::new(&config, is_distributed).brokers, ..worker() };
    let login = r#"x.ScramLoginModule required username="orders" password="hunter2";"#;
    for (brokers, errors) in [("b:2, a:1", 0), ("", 0), ("b:2", 1)] {
        let overrides = [
            ("consumer.override.bootstrap.servers", brokers),
            ("consumer.override.security.protocol", "SASL_SSL"),
            ("consumer.override.sasl.jaas.config", login),
        ];
        assert_eq!(validate_with_nulls(&props(&overrides), &[], &worker).error_count, errors, "{brokers}");
    }
}

#[test]
fn invalid_topic_names_are_detected() {
    for (topics, errors) in
        [("orders   # all orders", 1), ("a, \"b\",c d", 2), (".", 1), ("a.b-C_1,,b, ", 0), (&*"x".repeat(250), 1)]
    {
        assert_eq!(invalid_topic_errors(&props(&[("topics", topics)])).len(), errors, "{topics}");
    }
}

/// The expected values come from a Java worker.
#[test]
fn nulls_are_errors_except_in_plugin_settings() {
    let errors = |name: &str| {
        let mut props = props(&[]);
        props.remove(name);
        let infos = validate_with_nulls(&props, &[name.to_owned()], &worker());
        let info = infos.configs.iter().find(|info| info.value.name == name).expect("the setting");
        assert_eq!(info.value.value, None, "{name}");
        let (is_defined, setting_errors) = (info.definition.is_some(), info.value.errors.len());
        (is_defined, setting_errors, infos.error_count)
    };
    assert_eq!(errors("tasks.max"), (true, 2, 2), "the setting's validator also rejects null");
    assert_eq!(errors("name"), (true, 1, 1));
    assert_eq!(errors("key.converter"), (true, 1, 1));
    assert_eq!(errors("unknown"), (false, 1, 1));
    assert_eq!(errors("file"), (true, 0, 0));
}

/// In Java, only sinks have the dead letter queue settings.
#[test]
fn source_may_have_dead_letter_queue() {
    let shown = |settings: &[(&str, &str)]| {
        let source = [("connector.class", "FileStreamSource"), ("topic", "t"), ("file", "/x")];
        let infos = validate(&props(&[&source[..], settings].concat()));
        let all = infos.configs.into_iter().map(|info| (info.value.name, info.value.errors.len()));
        all.filter(|(name, _)| name.starts_with("errors.deadletterqueue.")).collect::<Vec<_>>()
    };
    assert!(shown(&[]).is_empty());
    let (name, factor) = ("errors.deadletterqueue.topic.name", "errors.deadletterqueue.topic.replication.factor");
    let found = shown(&[(name, "letters"), (factor, "many")]);
    assert_eq!(found.iter().map(|(name, errors)| (&**name, *errors)).collect::<Vec<_>>(), [(name, 0), (factor, 1)]);
}

#[test]
fn exactly_once_needs_worker_and_connector() {
    let source = |extra: &[(&str, &str)]| {
        let mut all = props(extra);
        all.insert("connector.class".into(), "FileStreamSource".into());
        all.insert("topic".into(), "t".into());
        validate(&all).error_count
    };
    assert_eq!(source(&[("exactly.once.support", "REQUIRED"), ("file", "/x")]), 1, "disabled on the worker");
    assert_eq!(source(&[("exactly.once.support", "required")]), 2, "also unsupported when reading standard input");
    assert_eq!(
        source(&[("transaction.boundary", "connector")]),
        1,
        "the connector cannot define transaction boundaries"
    );
}

/// A standalone worker has no group, and its sources are always at-least-once. In Java, only `DistributedHerder`
/// performs these checks.
#[test]
fn standalone_worker_skips_group_and_transaction_checks() {
    let errors = |class: &str, settings: &[(&str, &str)]| {
        let class = [("connector.class", class), ("topic", "t")];
        validate_with_nulls(&props(&[&class[..], settings].concat()), &[], &standalone_worker()).error_count
    };
    assert_eq!(errors("FileStreamSink", &[("name", "cluster")]), 0);
    assert_eq!(errors("FileStreamSource", &[("exactly.once.support", "required")]), 0);
    assert_eq!(errors("FileStreamSource", &[("transaction.boundary", "connector")]), 0);
}

/// Java creates separate clients for the offsets of a source that uses exactly-once delivery or its own offsets topic.
/// Overrides for those clients have no effect here, but the override policy still applies to them.
#[test]
fn override_policy_applies_to_source_offset_clients() {
    let rejected = |exactly_once_enabled: bool, settings: &[(&str, &str)]| {
        let worker =
            WorkerDefaults { exactly_once_enabled, client_override_policy: OverridePolicy::Principal, ..worker() };
        let source = [
            ("connector.class", "FileStreamSource"),
            ("topic", "t"),
            ("file", "/x"),
            ("consumer.override.fetch.min.bytes", "9"),
            ("admin.override.retries", "9"),
            // An incomplete login.
            ("consumer.override.security.protocol", "SASL_SSL"),
            ("consumer.override.sasl.mechanism", "GSSAPI"),
        ];
        let infos = validate_with_nulls(&props(&[&source[..], settings].concat()), &[], &worker);
        let wrong = infos.configs.into_iter().filter(|info| !info.value.errors.is_empty());
        wrong.map(|info| info.value.name).collect::<Vec<_>>()
    };
    let both = ["consumer.override.fetch.min.bytes", "admin.override.retries"];
    assert_eq!(rejected(true, &[]), both);
    assert_eq!(rejected(false, &[("offsets.storage.topic", "own")]), both);
    assert!(rejected(false, &[]).is_empty());
}
