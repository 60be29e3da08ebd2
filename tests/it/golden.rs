//! Tests that connect-node correctly decodes and folds the internal topic records of a Java worker, which are recorded
//! in `tests/golden` (see its README).
//!
//! `CONNECT_NODE_GOLDEN` selects another directory with the same layout. Tests that do not name a file run on every
//! `*.jsonl` file in it. The folded state is compared with `expected-<file>.json` if that file exists. Records whose
//! `step` field is `input` were written by hand and may be invalid.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use connect_api::{FieldMap, TimestampType};
use connect_backend::ConsumerRecord;
use connect_json::Json;
use connect_storage::ClusterState;
use connect_storage::config_records::{ConfigRecord, TargetState};
use connect_storage::fold::{FoldIssue, fold};
use connect_storage::offset_records::{OffsetKey, canonical_bytes, decode_offset, encode_offset};
use connect_storage::records::RawConfig;
use connect_storage::status_records::{StatusTopicRecord, UnitId, UnitState};
use connect_storage::status_store::{RecordLocation, StatusState};
use serde_json::Value;

/// One line of a golden file.
struct Row {
    /// The step of the recording session that produced the record.
    step: String,
    topic: String,
    partition: i32,
    record: ConsumerRecord,
}

impl Row {
    fn is_handwritten(&self) -> bool {
        self.step == "input"
    }

    fn key(&self) -> &Bytes {
        self.record.key.as_ref().expect("records of the internal topics have keys")
    }
}

fn directory() -> PathBuf {
    let default = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden");
    std::env::var_os("CONNECT_NODE_GOLDEN").map_or_else(|| PathBuf::from(default), PathBuf::from)
}

fn files() -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory()).unwrap_or_else(|error| panic!("{:?}: {error}", directory()));
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "jsonl"));
    files.sort();
    assert!(!files.is_empty(), "no *.jsonl in {:?}", directory());
    files
}

fn read_rows(path: &PathBuf) -> Vec<Row> {
    let text = std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{path:?}: {error}"));
    text.lines().filter(|line| !line.trim().is_empty()).map(parse_row).collect()
}

fn parse_row(line: &str) -> Row {
    let row: Value = serde_json::from_str(line).unwrap();
    let bytes = |field: &str| row[field].as_str().map(|text| Bytes::from(STANDARD.decode(text).unwrap()));
    Row {
        step: row["step"].as_str().unwrap().to_owned(),
        topic: row["topic"].as_str().unwrap().to_owned(),
        partition: row["partition"].as_i64().unwrap() as i32,
        record: ConsumerRecord {
            partition_index: 0,
            offset: row["offset"].as_i64().unwrap(),
            timestamp: row["timestamp"].as_i64().unwrap_or(-1),
            timestamp_type: TimestampType::CreateTime,
            key: bytes("key_b64"),
            value: bytes("value_b64"),
            headers: Vec::new(),
        },
    }
}

fn rows_of_file(name: &str) -> Vec<Row> {
    read_rows(&directory().join(name))
}

fn fold_config_rows<'a>(rows: impl IntoIterator<Item = &'a Row>) -> (ClusterState, Vec<FoldIssue>) {
    rows.into_iter().filter(|row| row.topic == "config").fold(
        Default::default(),
        |(state, mut issues): (_, Vec<_>), row| {
            let (state, new_issues) = fold(state, &row.record);
            issues.extend(new_issues);
            (state, issues)
        },
    )
}

fn statuses<'a>(rows: impl IntoIterator<Item = &'a Row>) -> StatusState {
    let mut state = StatusState::default();
    for row in rows.into_iter().filter(|row| row.topic == "status") {
        let Row { partition, record, .. } = row;
        if let Ok(decoded) = StatusTopicRecord::decode(record.offset, record.key.as_ref(), record.value.as_ref()) {
            state.apply(decoded, RecordLocation::in_home_partition(*partition, record.offset));
        }
    }
    state
}

/// Returns the latest offset for each key in the offset topic, grouped by connector.
fn offsets(rows: &[Row]) -> BTreeMap<String, Vec<(FieldMap, FieldMap)>> {
    let mut by_key = BTreeMap::new();
    for row in rows.iter().filter(|row| row.topic == "offset") {
        if let Ok(key) = OffsetKey::decode(row.record.offset, row.key()) {
            let value = decode_offset(row.record.offset, row.key(), row.record.value.as_ref()).unwrap();
            by_key.insert(row.key().clone(), (key, value));
        }
    }
    let mut by_connector: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (OffsetKey { connector, partition }, value) in by_key.into_values() {
        if let (Some(partition), Some(value)) = (partition, value) {
            by_connector.entry(connector.to_string()).or_default().push((partition, value));
        }
    }
    by_connector
}

/// Parses a value and sorts its properties, whose order may differ from Java's.
fn with_sorted_properties(value: &Bytes) -> Value {
    let mut value: Value = serde_json::from_slice(value).unwrap();
    if let Some(properties) = value.get_mut("properties") {
        properties.as_object_mut().unwrap().sort_keys();
    }
    value
}

fn assert_same_bytes(row: &Row, key: Bytes, value: Option<Bytes>) {
    assert_eq!(*row.key(), key, "{}", row.step);
    match (&row.record.value, value) {
        (Some(java), Some(ours)) if java.starts_with(b"{\"properties\"") => {
            // Comparing as strings also checks the order of all other fields.
            assert_eq!(with_sorted_properties(java).to_string(), with_sorted_properties(&ours).to_string());
        }
        (java, ours) => assert_eq!(*java, ours, "{key:?}"),
    }
}

#[test]
fn java_records_round_trip_byte_for_byte() {
    let mut compared = 0;
    for row in files().iter().flat_map(read_rows).filter(|row| !row.is_handwritten()) {
        let ConsumerRecord { offset, key, value, .. } = &row.record;
        match row.topic.as_str() {
            "config" => {
                let record = ConfigRecord::decode(*offset, key.as_ref(), value.as_ref()).unwrap();
                assert_same_bytes(&row, record.key(), record.value());
            }
            "status" => {
                let record = StatusTopicRecord::decode(*offset, key.as_ref(), value.as_ref()).unwrap();
                assert_same_bytes(&row, record.key(), record.value());
            }
            topic if topic.starts_with("offset") => {
                let OffsetKey { connector, partition } = OffsetKey::decode(*offset, row.key()).unwrap();
                let key = OffsetKey::encode(&connector, partition.as_ref()).unwrap();
                let value = decode_offset(*offset, row.key(), value.as_ref()).unwrap();
                assert_same_bytes(&row, key, value.map(|value| encode_offset(&value).unwrap()));
            }
            _ => continue,
        }
        compared += 1;
    }
    assert!(compared > 0);
}

#[test]
fn java_records_fold_without_issues() {
    for path in files() {
        let rows = read_rows(&path);
        let (_, issues) = fold_config_rows(&rows);
        let handwritten_offsets: BTreeSet<_> = rows
            .iter()
            .filter(|row| row.is_handwritten() && row.topic == "config")
            .map(|row| row.record.offset)
            .collect();
        let unexpected: Vec<_> = issues.iter().filter(|issue| !handwritten_offsets.contains(&issue.offset)).collect();
        assert!(unexpected.is_empty(), "{path:?}: {unexpected:?}");
    }
}

#[test]
fn keys_are_partitioned_by_murmur2() {
    const PARTITIONS: [(&str, i32); 3] = [("config", 1), ("offset", 25), ("status", 5)];
    for row in files().iter().flat_map(read_rows) {
        if let Some((_, count)) = PARTITIONS.iter().find(|(topic, _)| *topic == row.topic) {
            let partition = connect_backend::partitioner::partition_for_key(row.key(), *count);
            assert_eq!(partition, row.partition, "{:?}", row.key());
        }
    }
}

fn json_of(config: &RawConfig) -> Value {
    Value::Object(config.iter().map(|(name, value)| (name.clone(), Value::from(value.clone()))).collect())
}

fn json_of_fields(fields: &FieldMap) -> Value {
    serde_json::from_slice(&encode_offset(fields).unwrap()).unwrap()
}

/// Builds the response for a REST path from the folded state. Returns `None` if the topics alone do not determine it.
fn rest_response(path: &str, rows: &[Row]) -> Option<Value> {
    let (state, _) = fold_config_rows(rows);
    let ids = |name: &str| {
        let id = |task| serde_json::json!({"connector": name, "task": task});
        (0..state.tasks(name).len()).map(id).collect::<Vec<_>>()
    };
    let parts: Vec<_> = path.split('/').collect();
    match parts[..] {
        ["connectors"] => Some(state.connectors().map(|(name, _)| name).collect()),
        ["connectors?expand=info"] => {
            let info = |(name, entry): (&str, &std::sync::Arc<connect_storage::cluster_state::ConnectorEntry>)| {
                let tasks = ids(name);
                let info = serde_json::json!({"name": name, "config": json_of(&entry.config.to_raw()), "tasks": tasks});
                (name.to_owned(), serde_json::json!({ "info": info }))
            };
            Some(Value::Object(state.connectors().map(info).collect()))
        }
        ["connectors", name, "tasks"] => {
            let tasks = state.tasks(name).iter().zip(ids(name));
            Some(tasks.map(|(config, id)| serde_json::json!({"id": id, "config": json_of(&config.to_raw())})).collect())
        }
        ["connectors", name, "offsets"] => {
            let mut offsets = offsets(rows).remove(name).unwrap_or_default();
            offsets.sort_by_key(|(partition, _)| canonical_bytes(partition).unwrap());
            let entry = |(partition, offset): (FieldMap, FieldMap)| {
                let (partition, offset) = (json_of_fields(&partition), json_of_fields(&offset));
                serde_json::json!({"partition": partition, "offset": offset})
            };
            Some(serde_json::json!({"offsets": offsets.into_iter().map(entry).collect::<Value>()}))
        }
        ["connectors", name, "topics"] => {
            let statuses = statuses(rows);
            let topics: Value = statuses.topics(name).map(|(topic, _)| topic).collect();
            Some(serde_json::json!({name: {"topics": topics}}))
        }
        _ => None,
    }
}

/// Removes the connector types, which come from the plugins and not from the topics.
fn without_types(mut response: Value) -> Value {
    for connector in response.as_object_mut().into_iter().flat_map(|object| object.values_mut()) {
        if let Some(info) = connector.get_mut("info").and_then(Value::as_object_mut) {
            info.remove("type");
        }
    }
    response
}

#[test]
fn folded_state_matches_java_responses() {
    let mut compared = 0;
    for path in files() {
        let stem = path.file_stem().unwrap().to_string_lossy().into_owned();
        let Ok(text) = std::fs::read_to_string(path.with_file_name(format!("expected-{stem}.json"))) else { continue };
        let expected: serde_json::Map<String, Value> = serde_json::from_str(&text).unwrap();
        let rows = read_rows(&path);
        for (request, expected) in expected {
            if let Some(response) = rest_response(&request, &rows) {
                assert_eq!(response, without_types(expected), "{path:?} {request}");
                compared += 1;
            }
        }
    }
    assert!(compared > 0, "no expected-*.json file has a response to compare");
}

#[test]
fn unchanged_java_task_configs_are_not_rewritten() {
    for path in files().into_iter().filter(|path| !path.to_string_lossy().contains("foreign-input")) {
        let (state, _) = fold_config_rows(&read_rows(&path));
        for (name, _) in state.connectors().filter(|(name, _)| state.task_set(name).is_some_and(|set| set.count > 0)) {
            let tasks: Vec<_> = state.tasks(name).iter().map(|task| task.to_raw()).collect();
            assert!(!state.task_configs_changed(name, &tasks), "{path:?} {name}");
        }
    }
}

/// Checks that unusual records are interpreted as a Java worker interpreted them, apart from deliberate improvements.
#[test]
fn unusual_records_are_read_as_in_java() {
    let rows = rows_of_file("foreign-input-mixed.jsonl");
    let (state, issues) = fold_config_rows(rows.iter().filter(|row| row.is_handwritten()));
    let ignored: BTreeSet<_> = issues.iter().map(|issue| issue.key.as_str()).collect();
    let expected = ["x-claim-src1", "epoch", "tombstoned-unknown", "task-src1", "task-src1-x", "target-state-src1"];
    let expected = expected.into_iter().chain(["connector-badjson", "connector-badshape", "commit-incons"]);
    assert_eq!(ignored, expected.collect());
    let names: Vec<_> = state.connectors().map(|(name, _)| name).collect();
    assert_eq!(names, ["", "incons", "paused1", "src1", "stopped1", "uncommitted"]);
    assert_eq!(state.target_state("src1"), TargetState::Started);
    assert_eq!(state.target_state("paused1"), TargetState::Paused);
    assert_eq!(state.target_state("stopped1"), TargetState::Stopped);
    let counts: Vec<_> = names.iter().map(|name| state.tasks(name).len()).collect();
    assert_eq!(counts, [0, 0, 0, 1, 0, 0]);
    assert!(state.task_set("incons").unwrap().inconsistent);
    let tasks: Vec<_> = state.tasks("src1").iter().map(|task| task.to_raw()).collect();
    assert!(!state.task_configs_changed("src1", &tasks), "Java did not rewrite any task of src1");
    assert!(state.task_configs_changed("incons", &[]) && state.task_configs_changed("uncommitted", &[]));
    assert_eq!(state.task_count_record("src1"), Some(1));

    let (state, _) = fold_config_rows(&rows);
    assert_eq!((state.tasks("incons").len(), state.tasks("uncommitted").len()), (1, 1));
    let source = &offsets(&rows)["src1"];
    assert_eq!(source.len(), 1);
    assert_eq!(source[0].1.get("position").and_then(connect_api::Value::as_i64), Some(12));
    let statuses = statuses(&rows);
    let task = statuses.unit(&UnitId::Task("src1".into(), 0)).unwrap();
    assert_eq!((task.reported.state, task.reported.generation), (UnitState::Running, 1));
    for gone in [UnitId::Connector("gone".into()), UnitId::Task("src1".into(), 7), UnitId::Connector("bad".into())] {
        assert!(statuses.unit(&gone).is_none(), "{gone}");
    }
}

#[test]
fn reordered_records_are_read_at_least_as_well_as_java_reads_them() {
    let rows = rows_of_file("foreign-input-reorder.jsonl");
    let (state, issues) = fold_config_rows(rows.iter().filter(|row| row.is_handwritten()));
    assert_eq!(issues.iter().map(|issue| issue.key.as_str()).collect::<Vec<_>>(), ["target-state-v2unknown"]);
    assert!(state.connector("deleted1").is_none() && state.tasks("deleted1").is_empty());
    assert_eq!(state.tasks("shrunk").len(), 1);
    assert_eq!(state.target_state("order-paused"), TargetState::Paused);
    assert_eq!(state.tasks("order-paused").len(), 1);
    assert_eq!(state.target_state("v2unknown"), TargetState::Started);
    assert_eq!(state.target_state("v2type"), TargetState::Paused);
    // A task commit record takes effect even if it precedes the connector record. Java, in contrast, shows no tasks
    // until the connector runs.
    assert_eq!(state.target_state("reord-paused"), TargetState::Paused);
    assert_eq!((state.tasks("reord-paused").len(), state.tasks("reord-run").len()), (1, 1));
    // It is unknown which connector config these task configs came from, so they must be rewritten. Java rewrote them
    // too.
    let tasks: Vec<_> = state.tasks("reord-run").iter().map(|task| task.to_raw()).collect();
    assert!(state.task_configs_changed("reord-run", &tasks));
}

/// After a worker shuts down cleanly, Java ignores the UNASSIGNED statuses of that worker's tasks. It shows the tasks
/// as RUNNING until they are reassigned.
#[test]
fn outdated_java_unassigned_status_is_ignored() {
    let rows = rows_of_file("two-workers.jsonl");
    let mut shown = BTreeMap::new();
    let mut state = StatusState::default();
    for row in rows.iter().filter(|row| row.topic == "status") {
        let ConsumerRecord { offset, key, value, .. } = &row.record;
        let decoded = StatusTopicRecord::decode(*offset, key.as_ref(), value.as_ref()).unwrap();
        let StatusTopicRecord::Status(unit, Some(record)) = decoded.clone() else { continue };
        state.apply(decoded, RecordLocation::in_home_partition(row.partition, *offset));
        let current = state.unit(&unit).unwrap().reported.clone();
        if matches!(unit, UnitId::Task(..)) && record.state == UnitState::Unassigned {
            let previous: Option<StateAndGeneration> = shown.get(&unit).cloned();
            let outdated = previous
                .as_ref()
                .is_some_and(|(state, generation)| *state == UnitState::Running && *generation >= record.generation);
            assert_eq!(current.state, if outdated { UnitState::Running } else { UnitState::Unassigned }, "{unit}");
        }
        shown.insert(unit, (current.state, current.generation));
    }
    assert!(!shown.is_empty());
}

type StateAndGeneration = (UnitState, i64);

/// Compares with keys that Java's converter wrote for partition values of every type.
#[test]
fn offset_keys_match_java_bytes() {
    let path = directory().join("json-edge-cases.txt");
    let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path:?}: {error}"));
    let mut compared = 0;
    for line in text.lines().filter(|line| line.starts_with('{')) {
        let case: Value = serde_json::from_str(line).unwrap();
        let key = Bytes::from(STANDARD.decode(case["key_b64"].as_str().unwrap()).unwrap());
        let OffsetKey { connector, partition } = OffsetKey::decode(0, &key).unwrap();
        let partition = partition.unwrap();
        // Java drops the sign when it reads a negative zero, so this one key does not round-trip.
        if case["case"] != "d6" {
            assert_eq!(OffsetKey::encode(&connector, Some(&partition)).unwrap(), key, "{line}");
        }
        let value = partition.get("k").unwrap();
        if case["class"] == "Float" {
            let json = Json::read(&key).unwrap().unwrap();
            let Some(Json::Object(fields)) = json.as_array().unwrap().get(1) else { panic!("{line}") };
            let float = fields.get("k").unwrap().to_f32();
            let written = OffsetKey::encode("n", Some(&FieldMap::new().with("k", float))).unwrap();
            assert_eq!(written, key, "{line}");
        }
        assert_eq!(format_as_recorded(value), case["read_back"].as_str().unwrap(), "{line}");
        compared += 1;
    }
    assert!(compared > 0);
    assert_eq!(&OffsetKey::encode("n", None).unwrap()[..], br#"["n",null]"#);
    assert_eq!(&OffsetKey::encode("n", Some(&FieldMap::new())).unwrap()[..], br#"["n",{}]"#);
}

/// Formats a value as in the recording: the Java class and the string form.
fn format_as_recorded(value: &connect_api::Value) -> String {
    use connect_api::Value::{Boolean, Float64, Int64, Null, String};
    match value {
        Null => "null".to_owned(),
        Boolean(flag) => format!("Boolean:{flag}"),
        Int64(number) => format!("Long:{number}"),
        Float64(number) => format!("Double:{}", connect_json::number::double_text(*number)),
        String(text) => {
            let escape = |c: char| match c {
                '"' | '\\' => format!("\\{c}"),
                ' '..='~' => c.to_string(),
                c => c.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")).collect(),
            };
            format!("String:{}", text.chars().map(escape).collect::<std::string::String>())
        }
        other => panic!("{other:?} is not valid in an offset key"),
    }
}
