//! Tests for the choice between a built-in plugin and the same class in a jar (`plugin.runtime`).

#[cfg(all(feature = "changes", feature = "postgres", feature = "mysql"))]
mod released;

use connect_api::testing::props;

use super::*;
use crate::plugins::PluginCategory;
use crate::plugins::java_tests::{config, plugin_dir};

const FILE: &str = "org.apache.kafka.connect.file.FileStreamSourceConnector";
const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";

fn row(class: &str, kind: &str) -> String {
    format!(r#""class": "{class}", "type": "{kind}", "version": "1""#)
}

/// Returns the registry of a worker whose jars have the file source, the JSON converter and two classes that are not
/// built in.
fn registry(runtime: PluginRuntime) -> Registry {
    let dir = tempfile::tempdir().unwrap();
    let rows = [row(FILE, "source"), row("a.Only", "source"), row(JSON, "converter"), row("a.Mask", "transformation")];
    plugin_dir(dir.path(), "one", &rows.each_ref().map(String::as_str));
    let mut config = config(dir.path());
    config.runtime = runtime;
    Registry::built_in().with_java(&config).unwrap()
}

/// Returns the runtime that the connector's status would show, or the error message.
fn outcome(registry: &Registry, class: &str, settings: &[(&str, &str)]) -> String {
    let mut props = props([("topic", "t")]);
    props.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
    let plugin = registry.find_installed(PluginCategory::Connector, class).unwrap();
    let selected = select(registry, plugin, &props, [Some((JSON, None)), Some((JSON, None)), None]);
    match selected.check(&props) {
        Ok(()) => selected.log_and_describe(registry, &props).map_or("not shown", |loaded| loaded.runtime).to_owned(),
        Err(error) => error.to_string(),
    }
}

const NATIVE: (&str, &str) = (PLUGIN_RUNTIME, "native");
const JAVA: (&str, &str) = (PLUGIN_RUNTIME, "JAVA");
const JAVA_ONLY_CHARSET: (&str, &str) = ("file.charset", "EBCDIC-CP-US");
const JAVA_ONLY_CONVERTER_SETTINGS: [(&str, &str); 2] =
    [("value.converter", JSON), ("value.converter.decimal.format", "PACKED")];
const JAR_TRANSFORMATION: [(&str, &str); 2] = [("transforms", "t"), ("transforms.t.type", "a.Mask")];

#[test]
fn auto_runs_a_jar_only_if_the_built_in_class_cannot_run() {
    let registry = registry(PluginRuntime::Auto);
    assert_eq!(outcome(&registry, FILE, &[]), "native");
    assert_eq!(outcome(&registry, FILE, &[JAVA_ONLY_CHARSET]), "java");
    assert_eq!(outcome(&registry, FILE, &[("java.process", "connector")]), "java");
    assert_eq!(outcome(&registry, "a.Only", &[]), "java");
    assert_eq!(outcome(&registry, FILE, &JAVA_ONLY_CONVERTER_SETTINGS), "native+java");
    assert_eq!(outcome(&registry, FILE, &JAR_TRANSFORMATION), "native+java");

    let not_in_jar = [("transforms", "t"), ("transforms.t.type", "RegexRouter")];
    assert_eq!(outcome(&registry, FILE, &not_in_jar), "native");
    assert_eq!(outcome(&registry, FILE, &[not_in_jar, JAVA_ONLY_CONVERTER_SETTINGS].concat()), "native+java");
    assert_eq!(
        outcome(&Registry::built_in(), FILE, &[JAVA_ONLY_CHARSET]),
        "not shown",
        "there is no jar to fall back to"
    );
}

#[test]
fn installed_converter_is_preferred_for_tokens_from_an_identity_provider() {
    const AVRO: &str = "io.confluent.connect.avro.AvroConverter";
    let dir = tempfile::tempdir().unwrap();
    let rows = [row(FILE, "source"), row(JSON, "converter"), row(AVRO, "converter")];
    plugin_dir(dir.path(), "one", &rows.each_ref().map(String::as_str));
    let registry = Registry::built_in().with_java(&config(dir.path())).unwrap();
    let (avro, oauth) = (("value.converter", AVRO), ("value.converter.bearer.auth.credentials.source", "OAUTHBEARER"));
    assert_eq!(outcome(&registry, FILE, &[avro, oauth]), "native+java");
    assert_eq!(outcome(&registry, FILE, &[avro, oauth, NATIVE]), "native");
    assert_eq!(outcome(&registry, FILE, &[("value.converter", JSON), oauth]), "native", "it has no registry");
}

#[test]
fn connector_setting_is_mandatory() {
    let registry = registry(PluginRuntime::Auto);
    assert_eq!(outcome(&registry, FILE, &[NATIVE, JAVA_ONLY_CHARSET]), "native");
    assert_eq!(outcome(&registry, FILE, &[&[NATIVE], &JAVA_ONLY_CONVERTER_SETTINGS[..]].concat()), "native");
    assert_eq!(outcome(&registry, FILE, &[JAVA]), "java");
    assert_eq!(outcome(&registry, "DatagenSource", &[JAVA]), "native+java");
    for (class, settings, error) in [
        ("a.Only", vec![NATIVE], "plugin.runtime: a.Only is not built in"),
        (FILE, [&[NATIVE], &JAR_TRANSFORMATION[..]].concat(), "a.Mask (transforms.t.type) exists only in a jar"),
        (FILE, vec![NATIVE, ("java.options", "-Xmx1g")], "native conflicts with java.options"),
        ("FileStreamSink", vec![JAVA], "FileStreamSinkConnector cannot run from a jar"),
        (FILE, vec![(PLUGIN_RUNTIME, "rust")], "auto, native or java"),
    ] {
        let outcome = outcome(&registry, class, &settings);
        assert!(outcome.contains(error), "{outcome}");
    }
    assert_eq!(outcome(&Registry::built_in(), FILE, &[NATIVE]), "native");
}

#[test]
fn worker_setting_is_a_default_for_classes_that_have_both_implementations() {
    let native = registry(PluginRuntime::Native);
    assert_eq!(outcome(&native, FILE, &[JAVA_ONLY_CHARSET]), "native");
    assert_eq!(outcome(&native, "a.Only", &[]), "java");
    assert_eq!(outcome(&native, FILE, &[JAVA]), "java");
    let java = registry(PluginRuntime::Java);
    assert_eq!(outcome(&java, FILE, &[]), "java");
    assert_eq!(outcome(&java, FILE, &[(PLUGIN_RUNTIME, "auto")]), "native");
    assert_eq!(outcome(&java, "FileStreamSink", &[]), "native+java");
    assert_eq!(outcome(&java, "FileStreamSink", &[("value.converter", "StringConverter")]), "native");
}

#[cfg(all(feature = "s3", feature = "gcs"))]
#[test]
fn installed_object_store_sinks_keep_running_unless_native_is_requested() {
    const S3: &str = "io.confluent.connect.s3.S3SinkConnector";
    const OTHER_GCS: &str = "io.aiven.kafka.connect.gcs.GcsSinkConnector";
    let dir = tempfile::tempdir().unwrap();
    plugin_dir(dir.path(), "one", &[&row(S3, "sink"), &row(OTHER_GCS, "sink"), &row(JSON, "converter")]);
    let mut config = config(dir.path());
    let registry = Registry::built_in().with_java(&config).unwrap();
    for name in [S3, "S3Sink"] {
        assert_eq!(outcome(&registry, name, &[]), "java");
        assert_eq!(outcome(&registry, name, &[NATIVE]), "native");
    }
    assert_eq!(outcome(&registry, "io.confluent.connect.gcs.GcsSinkConnector", &[]), "native");

    // A task may be found by the task class of the built-in plugin.
    let by_task = registry.find_task("io.confluent.connect.s3.S3SinkTask", None).unwrap();
    assert!(select(&registry, by_task, &Props::new(), [None; 3]).plugin.java.is_some());

    let class =
        |registry: &Registry| registry.find_installed(PluginCategory::Connector, "GcsSink").unwrap().class.clone();
    assert_eq!(&*class(&registry), OTHER_GCS);
    assert_eq!(&*class(&Registry::built_in()), "io.confluent.connect.gcs.GcsSinkConnector");

    // Only the workers that have the JAR attract its connectors.
    assert!(registry.connector_names().contains(S3));
    assert!(!Registry::built_in().connector_names().contains(S3));
    assert!(Registry::built_in().connector_names().contains("ObjectStoreSink"));

    config.runtime = PluginRuntime::Native;
    let registry = Registry::built_in().with_java(&config).unwrap();
    assert!(registry.connector_names().contains("io.confluent.connect.gcs.GcsSinkConnector"));
    assert_eq!(outcome(&registry, S3, &[]), "native");
    assert_eq!(outcome(&registry, S3, &[JAVA]), "java");
}
