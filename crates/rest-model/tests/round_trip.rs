//! Tests that each REST body keeps its wire format, and that responses of Java workers can be read.

use std::collections::BTreeMap;

use connect_rest_model::*;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

#[track_caller]
fn parse<T: DeserializeOwned>(json: &str) -> T {
    serde_json::from_str(json).unwrap()
}

/// Asserts that the JSON is reproduced byte for byte. Line breaks and indentation in `json` are ignored.
#[track_caller]
fn round_trip<T: Serialize + DeserializeOwned>(json: &str) {
    let compact: String = json.lines().map(str::trim).collect();
    assert_eq!(serde_json::to_string(&parse::<T>(&compact)).unwrap(), compact);
}

/// Asserts that a response recorded from Kafka Connect 4.3 survives a round trip, apart from the order of its fields.
#[track_caller]
fn recorded_round_trip<T: Serialize + DeserializeOwned>(path: &str) {
    let recorded = &parse::<Value>(include_str!("../../../tests/golden/expected-plain.json"))[path];
    let written = serde_json::to_string(&parse::<T>(&recorded.to_string())).unwrap();
    assert_eq!(&parse::<Value>(&written), recorded, "{path}");
}

#[test]
fn recorded_java_responses_round_trip() {
    recorded_round_trip::<BTreeMap<String, ExpandedConnector>>("connectors?expand=info");
    recorded_round_trip::<BTreeMap<String, ActiveTopics>>("connectors/src1/topics");
    recorded_round_trip::<Vec<TaskInfo>>("connectors/multi-1/tasks");
    recorded_round_trip::<Vec<TaskInfo>>("connectors/snk1/tasks");
    recorded_round_trip::<ConnectorOffsets>("connectors/multi-1/offsets");
    recorded_round_trip::<ConnectorOffsets>("connectors/src1/offsets");
}

#[test]
fn connector_bodies_round_trip() {
    round_trip::<CreateConnectorRequest>(r#"{"name":"a","config":{"k":"v"},"initial_state":"PAUSED"}"#);
    round_trip::<ConnectorInfo>(r#"{"name":"a","config":{},"tasks":[{"connector":"a","task":0}],"type":"unknown"}"#);
    round_trip::<DryRunResponse>(r#"{"dry_run":true,"action":"update","name":"a","config":{},"message":"m"}"#);
}

#[test]
fn status_round_trips() {
    round_trip::<ConnectorStatus>(
        r#"{"name":"a","connector":{"state":"RUNNING","worker_id":"w:1","version":null},
        "tasks":[{"id":0,"state":"FAILED","worker_id":"w:1","version":"1","trace":"t",
        "restart":{"breaker":"closed","attempt":1,"since_ms":2,"next_at_ms":3,"reason":"r"},
        "stall":{"since_ms":4,"reason":"r"},"skipped":{"count":5,"last_ms":6,"reason":"r"},
        "runtime":"java","waiting":"w","stale":"s"}],"type":"sink"}"#,
    );
}

#[test]
fn undefined_version_is_omitted() {
    let status: UnitStatus = parse(r#"{"state":"RUNNING","worker_id":"w:1","version":"undefined"}"#);
    assert_eq!(serde_json::to_string(&status).unwrap(), r#"{"state":"RUNNING","worker_id":"w:1"}"#);
}

#[test]
fn offset_bodies_keep_the_formatting_of_numbers() {
    round_trip::<ConnectorOffsets>(r#"{"offsets":[{"partition":{"f":1.50},"offset":{"p":1.0E10}}]}"#);
    round_trip::<AlterOffsetsRequest>(r#"{"offsets":[{"partition":{"f":1.50},"offset":null}]}"#);
    round_trip::<OffsetsPreview>(
        r#"{"offsets":[{"partition":{},"from":{"p":1.0},"to":null,"read_again":3,"left_out":0}]}"#,
    );
}

#[test]
fn savepoint_bodies_round_trip() {
    round_trip::<CreateSavepointRequest>(r#"{"name":"s"}"#);
    round_trip::<SavepointList>(r#"{"savepoints":[{"name":"s","saved_ms":5}]}"#);
    round_trip::<SavepointInfo>(r#"{"name":"s","saved_ms":5,"offsets":[{"partition":{},"offset":{"p":1.0}}]}"#);
}

#[test]
fn plugin_bodies_round_trip() {
    round_trip::<Vec<PluginInfo>>(r#"[{"class":"a.B","type":"sink","version":"1"},{"class":"c","type":"predicate"}]"#);
    round_trip::<ValidationResponse>(
        r#"{"name":"C","error_count":1,"groups":["G"],"configs":[{"definition":{"name":"n","type":"INT",
        "required":false,"default_value":"7","importance":"HIGH","documentation":"d","group":null,"order_in_group":-1,
        "width":"NONE","display_name":"N","dependents":["x"]},
        "value":{"name":"n","value":null,"recommended_values":[],"errors":["e"],"visible":true}}]}"#,
    );
}

#[test]
fn cluster_bodies_round_trip() {
    round_trip::<EvictedWorker>(r#"{"worker_id":"w:1","incarnation":7}"#);
    round_trip::<ClusterView>(
        r#"{"worker":{"worker_id":"w:1","incarnation":null,"lease_age_ms":5,"config_position":9,"zombie_threads":1,
        "zombies":[{"connector":"a","task":0,"phase":"put","since_ms":7}]},
        "members":[{"worker_id":"w:1","incarnation":3,"state":"joined","settled":true,"load":1,"version":"1",
        "heard":true,"leased":null,"rest_url":"http://w:1/"}],
        "units":[{"name":"u","owner":"w:1","holder":{"worker_id":null,"incarnation":3},"state":"RUNNING",
        "waiting":null}],"next":"u"}"#,
    );
}

#[test]
fn worker_bodies_round_trip() {
    round_trip::<ServerInfo>(r#"{"version":"4.3.0","commit":"c","kafka_cluster_id":"k"}"#);
    round_trip::<HealthResponse>(r#"{"status":"healthy","message":"m"}"#);
    round_trip::<LoggerInfo>(r#"{"level":"WARN","last_modified":null}"#);
    round_trip::<SetLoggerLevelRequest>(r#"{"level":"DEBUG"}"#);
    round_trip::<MessageResponse>(r#"{"message":"m"}"#);
    round_trip::<ErrorResponse>(r#"{"error_code":404,"message":"m"}"#);
}

#[test]
fn responses_ignore_unknown_fields_and_requests_reject_them() {
    let status: ConnectorStatus = parse(
        r#"{"name":"a","new":1,"type":"new","connector":{"state":"NEW","worker_id":"w:1","new":{}},
        "tasks":[{"id":2,"state":"RUNNING","worker_id":"w:1","new":[]}]}"#,
    );
    assert_eq!((status.connector_type, status.connector.version), (ConnectorType::Unknown, None));
    assert_eq!((status.tasks[0].id, status.tasks[0].state.state.as_str()), (2, "RUNNING"));
    assert!(serde_json::from_str::<AlterOffsetsRequest>(r#"{"offsets":[{"partition":{},"ofset":{}}]}"#).is_err());
    assert!(serde_json::from_str::<CreateSavepointRequest>(r#"{"name":"s","new":1}"#).is_err());
}

#[test]
fn nulls_and_older_field_names_are_accepted() {
    let info: ConnectorInfo = parse(r#"{"name":"a","config":{"k":"v","unset":null},"tasks":[],"type":null}"#);
    assert_eq!(info.config, BTreeMap::from([("k".to_owned(), "v".to_owned())]));
    assert_eq!(info.connector_type, ConnectorType::Unknown);
    let setting: ValidatedSetting = parse(
        r#"{"definition":{"name":"n","type":"INT","required":true,"default_value":null,"importance":"LOW",
        "documentation":null,"group":null,"width":"NONE","display_name":null,"dependents":null,"order":4},
        "value":null}"#,
    );
    assert_eq!((setting.definition.unwrap().order_in_group, setting.value), (4, None));
    assert_eq!(parse::<ErrorResponse>(r#"{"error_code":500,"message":null}"#).message, "");
}

#[test]
fn placement_bodies_round_trip() {
    round_trip::<PlacementView>(
        r#"{"workers":[{"worker_id":"w:1","name":"a","labels":{"zone":"x"},"state":"joined","connectors":1,"tasks":1}],
        "drains":["b"],"pools":[["w:1"]],
        "connectors":[{"name":"c","selector":"zone=x","pool":0,"worker_id":"w:1",
        "tasks":[{"task":0,"worker_id":"w:1","pinned_to":"a"},{"task":1,"worker_id":null}]}]}"#,
    );
    round_trip::<DrainResponse>(r#"{"name":"a","drained":true,"stranded":["c"]}"#);
    round_trip::<MoveTasksRequest>(r#"{"moves":[{"connector":"c","task":0,"to":"a"}]}"#);
    round_trip::<PinsResponse>(r#"{"changed":1,"pins":2}"#);
}
