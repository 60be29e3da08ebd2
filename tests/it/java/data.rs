//! Tests that values and schemas are transferred to and from the JVM without loss. They are passed through Kafka's own
//! JSON converter, and the results must match the test vectors (recorded inputs and outputs of that converter).
//!
//! A chain consists of a connector's converters, transformations and predicates.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use connect_api::testing::sink_records;
use connect_api::{FieldMap, Props, Record, SchemaAndValue, SinkRecord, SourceRecord, TopicPartition, Value};
use connect_java_host::{
    ChainFailure, ChainPart, ChainSettings, JavaChain, JavaRuntime, KillHandle, PluginSpec, TaskName,
};
use connect_node::config::worker::JavaConfig;
use connect_node::config::worker::java::PluginDiscovery;
use serde_json::Value as Json;

use crate::support::kafka_lib;
use crate::vectors::{AS_IN_JAVA, converter, notation};

const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";
const BYTES: &str = "org.apache.kafka.connect.converters.ByteArrayConverter";
const SIMPLE_HEADER: &str = "org.apache.kafka.connect.storage.SimpleHeaderConverter";
/// The maximum nesting depth of the vectors that are tested. Deeper lists overflow a test thread's stack in unoptimized
/// builds.
const DEPTH_MAX: u64 = 500;
/// The `continue_on_error` argument with which a chain stops at the first rejected record.
const STOP_AT_ERROR: bool = false;
const VECTOR_FILES: [&str; 2] = ["JsonConverter.jsonl", "generated.jsonl"];

/// Opens a Java runtime with Kafka's own plugins.
pub fn java_runtime() -> Arc<JavaRuntime> {
    let mut config = JavaConfig::default();
    config.discovery = PluginDiscovery::ServiceLoad;
    config.libs = Some(kafka_lib::jars().unwrap_or_else(|error| panic!("{error}")));
    config.cache_dir = Some(kafka_lib::directory("java").join("cache"));
    JavaRuntime::open(&config).unwrap().expect("Kafka's jars should be available")
}

/// Starts a chain whose JSON value converter has these settings.
async fn chain(java_runtime: &Arc<JavaRuntime>, task: u32, settings: Props) -> JavaChain {
    let plugin = |class: &str, props| PluginSpec { class: class.to_owned(), props, from_worker_config: false };
    let settings = ChainSettings {
        key: plugin(BYTES, Props::new()),
        value: plugin(JSON, settings),
        header: plugin(SIMPLE_HEADER, Props::new()),
        transformations: Vec::new(),
        worker_plugins: Vec::new(),
    };
    let task = TaskName { connector: "vectors".to_owned(), task };
    let mut chain = java_runtime.chain("Vectors", task, &settings, Props::new(), &KillHandle::default()).unwrap();
    chain.start().await.unwrap();
    chain
}

/// Returns the vectors that the converter reads or writes successfully, grouped by converter settings.
fn vectors() -> BTreeMap<String, Vec<Json>> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/vectors/converters");
    let text = VECTOR_FILES.map(|file| fs::read_to_string(dir.join(file)).unwrap()).concat();
    let mut by_config = BTreeMap::<String, Vec<Json>>::new();
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        let vector: Json = serde_json::from_str(line).unwrap();
        let is_data_op = vector["op"].as_str().is_some_and(|op| op.ends_with("ConnectData"));
        let depth = vector["expect"]["nesting_depth"].as_u64().unwrap_or(0);
        if vector["converter"] == JSON && is_data_op && vector["expect"]["error"].is_null() && depth <= DEPTH_MAX {
            by_config.entry(vector["config"].to_string()).or_default().push(vector);
        }
    }
    by_config
}

/// Returns the serialization vectors whose input can be represented natively, each with a source record.
fn source_cases(vectors: &[Json]) -> Vec<(&Json, SourceRecord)> {
    let from_data = vectors.iter().filter(|vector| vector["op"] == "fromConnectData");
    from_data
        .filter_map(|vector| {
            let empty = Arc::<FieldMap>::default();
            let record = Record::new("topic", notation::decode(&vector["input"]).ok()?);
            Some((vector, SourceRecord { source_partition: empty.clone(), source_offset: empty, record }))
        })
        .collect()
}

/// Returns the deserialization vectors, each with a sink record.
fn sink_cases(vectors: &[Json]) -> Vec<(&Json, SinkRecord)> {
    let to_data: Vec<&Json> = vectors.iter().filter(|vector| vector["op"] == "toConnectData").collect();
    let bytes = to_data.iter().map(|vector| notation::bytes(&vector["input"]["bytes"]));
    let records = sink_records(&TopicPartition::new("topic", 0), 0, bytes);
    to_data.into_iter().zip(records).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn all_types_transfer_to_and_from_java() {
    let java_runtime = tokio::task::spawn_blocking(java_runtime).await.unwrap();
    // This chain keeps the JVM running.
    let keep_alive = chain(&java_runtime, 0, Props::new()).await;
    let (mut count, mut failures) = (0, Vec::new());
    for (task, vectors) in (1..).zip(vectors().into_values()) {
        let mut settings = connect_api::testing::props(AS_IN_JAVA);
        settings.extend(notation::props(&vectors[0]["config"]));

        let mut chain = chain(&java_runtime, task, settings).await;
        let (source_vectors, records): (Vec<_>, Vec<_>) = source_cases(&vectors).into_iter().unzip();
        let mut converted = Vec::new();
        chain.convert(&records, STOP_AT_ERROR, &mut converted).await.unwrap();
        assert_eq!(converted.len(), records.len());
        for (vector, record) in source_vectors.into_iter().zip(converted) {
            let value = record.map_or(SchemaAndValue::NULL, |record| record.value);
            if value.value != Value::from(notation::bytes(&vector["expect"]["bytes"])) {
                failures.push(format!("{}: expected {}, got {value:?}", vector["id"], vector["expect"]["text"]));
            }
            count += 1;
        }
        let (sink_vectors, records): (Vec<_>, Vec<_>) = sink_cases(&vectors).into_iter().unzip();
        let mut deserialized = Vec::new();
        chain.convert_sink_records(&records, STOP_AT_ERROR, &mut deserialized).await.unwrap();
        assert_eq!(deserialized.len(), records.len());
        for (vector, record) in sink_vectors.into_iter().zip(deserialized) {
            let result = converter::check_data(&vector["expect"], &record.record.value);
            failures.extend(result.err().map(|error| format!("{}: {error}", vector["id"])));
            count += 1;
        }
        chain.stop().await.unwrap();
    }
    drop(keep_alive);
    println!("{count} vectors checked");
    assert!(
        count > 200 && failures.is_empty(),
        "{count} vectors, {} failures:\n{}",
        failures.len(),
        failures.join("\n")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejected_record_is_identified_and_later_records_pass() {
    let java_runtime = tokio::task::spawn_blocking(java_runtime).await.unwrap();
    let mut chain = chain(&java_runtime, 99, Props::from([("schemas.enable".to_owned(), "false".to_owned())])).await;
    let records = |strings: &[&'static str]| {
        let bytes = strings.iter().map(|text| Bytes::from_static(text.as_bytes()));
        sink_records(&TopicPartition::new("orders", 0), 0, bytes)
    };
    let mut passed = Vec::new();
    let failure = chain
        .convert_sink_records(&records(&["1", "2", "no JSON", "3"]), STOP_AT_ERROR, &mut passed)
        .await
        .unwrap_err();
    let ChainFailure::Rejected(rejection) = failure else { panic!("{failure:?}") };
    assert_eq!((rejection.index, rejection.part), (2, ChainPart::Value));
    assert!(rejection.error.message().contains("org.apache.kafka.connect.errors.DataException"), "{rejection:?}");
    chain.convert_sink_records(&records(&["3", "4"]), STOP_AT_ERROR, &mut passed).await.unwrap();
    let values: Vec<_> = passed.into_iter().map(|record| record.record.value.value).collect();
    assert_eq!(values, [1, 2, 3, 4].map(Value::Int64));
    chain.stop().await.unwrap();
}
