//! Describes the endpoints for connectors, their tasks, offsets and plugins. Most of them are Kafka Connect's.

use std::collections::BTreeMap;

use connect_rest_model::*;
use serde_json::{Value, json};

use crate::rest::openapi::operation::{Body, Operation, flag, reference, text, typed};

const PRECONDITION_FAILED: &str = "The condition in the headers is not met. Nothing was changed.";
const NO_TASK: &str = "The connector or the task does not exist.";
const NO_SAVEPOINT: &str = "The connector or the savepoint does not exist.";

fn settings() -> Body {
    Body::Literal(reference("schemas", "Settings"))
}

fn example_config() -> Value {
    json!({"connector.class": "FileStreamSink", "topics": "orders", "file": "orders.txt"})
}

pub fn configuration() -> Vec<Operation> {
    let parts = json!({"type": "array", "items": {"type": "string", "enum": ["info", "status", "change"]}});
    let change = "what the request would do.";
    vec![
        Operation::new("GET /connectors", "listConnectors", "List the connectors")
            .details("Covers the connectors that the caller may view.")
            .query("expand", parts, "The details to return for each connector.")
            .shared(&["secrets"])
            .returns(200, typed::<Vec<String>>(), "The names.")
            .returns(200, typed::<BTreeMap<String, ExpandedConnector>>(), "With `expand`: the details by name."),
        Operation::new("POST /connectors", "createConnector", "Create a connector")
            .details("The role must cover the name in the body.")
            .shared(&["secrets", "Change-Note", "Apply-Set"])
            .body(typed::<CreateConnectorRequest>(), json!({"name": "orders-copy", "config": example_config()}))
            .returns(201, typed::<ConnectorInfo>(), "The connector was created.")
            .headers(&["ETag", "Location"])
            .dry_run(typed::<DryRunResponse>(), change)
            .fails(409, "The name is in use."),
        Operation::new("GET /connectors/{connector}", "getConnector", "Get a connector")
            .shared(&["secrets"])
            .returns(200, typed::<ConnectorInfo>(), "The configuration, tasks and type.")
            .headers(&["ETag"])
            .needs_connector(),
        Operation::new("DELETE /connectors/{connector}", "destroyConnector", "Delete a connector")
            .details("Its offsets, savepoints and history remain.")
            .shared(&["secrets", "If-Match", "Change-Note"])
            .empty(204, "The connector was deleted.")
            .dry_run(typed::<DryRunResponse>(), change)
            .needs_connector()
            .fails(412, PRECONDITION_FAILED),
        Operation::new("GET /connectors/{connector}/config", "getConnectorConfig", "Get a configuration")
            .shared(&["secrets"])
            .returns(200, typed::<BTreeMap<String, String>>(), "The settings.")
            .headers(&["ETag"])
            .needs_connector(),
        Operation::new("PUT /connectors/{connector}/config", "putConnectorConfig", "Create or reconfigure a connector")
            .shared(&["secrets", "If-Match", "If-None-Match", "Change-Note", "Apply-Set"])
            .body(settings(), example_config())
            .returns(200, typed::<ConnectorInfo>(), "The configuration was replaced.")
            .headers(&["ETag"])
            .returns(201, typed::<ConnectorInfo>(), "The connector was created.")
            .headers(&["ETag", "Location"])
            .dry_run(typed::<DryRunResponse>(), change)
            .fails(412, PRECONDITION_FAILED),
        Operation::new("PATCH /connectors/{connector}/config", "patchConnectorConfig", "Change individual settings")
            .details("Merges the body into the stored configuration. The setting `name` cannot be changed.")
            .shared(&["secrets", "If-Match", "Change-Note", "Apply-Set"])
            .body(settings(), json!({"errors.retry.timeout": "5000", "errors.log.enable": null}))
            .returns(200, typed::<ConnectorInfo>(), "The configuration was changed.")
            .headers(&["ETag"])
            .dry_run(typed::<DryRunResponse>(), change)
            .needs_connector()
            .fails(409, "Other requests kept changing the configuration.")
            .fails(412, PRECONDITION_FAILED),
    ]
}

pub fn lifecycle() -> Vec<Operation> {
    let set_state = |route, id, summary, status| {
        let operation = Operation::new(route, id, summary).shared(&["Change-Note"]);
        operation.empty(status, "The target state was stored. The workers apply it asynchronously.").needs_connector()
    };
    vec![
        Operation::new("GET /connectors/{connector}/status", "getConnectorStatus", "Get the status of a connector")
            .shared(&["secrets"])
            .returns(200, typed::<ConnectorStatus>(), "The states of the connector and its tasks.")
            .fails(404, "The connector does not exist, or has no status yet."),
        set_state("PUT /connectors/{connector}/pause", "pauseConnector", "Pause a connector", 202),
        set_state("PUT /connectors/{connector}/resume", "resumeConnector", "Resume a connector", 202),
        set_state("PUT /connectors/{connector}/stop", "stopConnector", "Stop a connector and remove its tasks", 204),
        Operation::new("POST /connectors/{connector}/restart", "restartConnector", "Restart a connector")
            .query("includeTasks", flag(false), "Restart the tasks too.")
            .query("onlyFailed", flag(false), "Restart only what has failed.")
            .shared(&["secrets", "Change-Note"])
            .returns(202, typed::<ConnectorStatus>(), "With either option: the states that the request leads to.")
            .empty(204, "Without options: the connector instance was restarted.")
            .needs_connector(),
        Operation::new("GET /connectors/{connector}/tasks", "getTaskConfigs", "List the tasks of a connector")
            .shared(&["secrets"])
            .returns(200, typed::<Vec<TaskInfo>>(), "The ids and configurations of the tasks.")
            .needs_connector(),
        Operation::new("GET /connectors/{connector}/tasks/{task}/status", "getTaskStatus", "Get the status of a task")
            .shared(&["secrets"])
            .returns(200, typed::<TaskStatus>(), "The status.")
            .fails(404, NO_TASK),
        Operation::new("POST /connectors/{connector}/tasks/{task}/restart", "restartTask", "Restart a task")
            .shared(&["Change-Note"])
            .empty(204, "The task was restarted.")
            .fails(404, NO_TASK),
        Operation::new("POST /connectors/{connector}/isolate-failure", "isolateFailure", "Find a sink's bad records")
            .details(
                "Restarts the failed tasks of a sink, which then write one record at a time. If a task fails again, \
                 its trace names the record.",
            )
            .shared(&["Change-Note"])
            .returns(202, typed::<MessageResponse>(), "The restart was requested.")
            .needs_connector()
            .fails(409, "The connector is paused or stopped."),
        Operation::new("GET /connectors/{connector}/topics", "getConnectorActiveTopics", "List the used topics")
            .details("The list is empty for an unknown connector. The status is 403 if topic tracking is disabled.")
            .returns(200, typed::<BTreeMap<String, ActiveTopics>>(), "One entry, under the connector's name."),
        Operation::new(
            "PUT /connectors/{connector}/topics/reset",
            "resetConnectorActiveTopics",
            "Clear the used topics",
        )
        .details("The status is 403 if `topic.tracking.enable` or `topic.tracking.allow.reset` is `false`.")
        .empty(202, "The list was cleared."),
    ]
}

/// Adds what all changes to offsets have in common.
fn offset_change(operation: Operation) -> Operation {
    operation
        .details("The connector must be stopped, except in a dry run.")
        .shared(&["Change-Note"])
        .returns(200, typed::<MessageResponse>(), "The offsets were changed.")
        .dry_run(typed::<OffsetsPreview>(), "the old and new offsets.")
        .fails(409, "The connector was resumed during the change.")
        .fails(503, "A task may still be running, or the worker is starting or unable to reach Kafka.")
}

pub fn offsets() -> Vec<Operation> {
    let offset = json!({"partition": {"kafka_topic": "orders", "kafka_partition": 0}, "offset": {"kafka_offset": 1}});
    let position = json!({"type": "string", "pattern": "^(earliest|latest|[0-9]{1,18})$", "examples": ["earliest"]});
    vec![
        Operation::new("GET /connectors/{connector}/offsets", "getOffsets", "Get the offsets of a connector")
            .shared(&["secrets"])
            .returns(200, typed::<ConnectorOffsets>(), "The source offsets, or the committed offsets of a sink.")
            .needs_connector(),
        offset_change(Operation::new(
            "PATCH /connectors/{connector}/offsets",
            "alterConnectorOffsets",
            "Change offsets",
        ))
        .body(typed::<AlterOffsetsRequest>(), json!({"offsets": [offset]}))
        .needs_connector(),
        offset_change(Operation::new(
            "DELETE /connectors/{connector}/offsets",
            "resetConnectorOffsets",
            "Reset offsets",
        ))
        .needs_connector(),
        Operation::new("GET /connectors/{connector}/offsets/lookup", "lookUpOffsets", "Find a sink's offsets by time")
            .required_query("at", position, "`earliest`, `latest` or a time. A time after the last record is the end.")
            .returns(200, typed::<ConnectorOffsets>(), "An offset for each partition, as a body for changing offsets.")
            .needs_connector(),
    ]
}

pub fn savepoints() -> Vec<Operation> {
    let restore = "POST /connectors/{connector}/savepoints/{name}/restore";
    vec![
        Operation::new("GET /connectors/{connector}/savepoints", "listSavepoints", "List the savepoints")
            .returns(200, typed::<SavepointList>(), "The savepoints, without their offsets.")
            .needs_connector(),
        Operation::new("POST /connectors/{connector}/savepoints", "createSavepoint", "Save the committed offsets")
            .shared(&["secrets"])
            .body(typed::<CreateSavepointRequest>(), json!({"name": "before-upgrade"}))
            .returns(201, typed::<SavepointInfo>(), "The savepoint was created.")
            .needs_connector()
            .fails(409, "The name is in use."),
        Operation::new("GET /connectors/{connector}/savepoints/{name}", "getSavepoint", "Get a savepoint")
            .shared(&["secrets"])
            .returns(200, typed::<SavepointInfo>(), "The savepoint with its offsets.")
            .fails(404, NO_SAVEPOINT),
        Operation::new("DELETE /connectors/{connector}/savepoints/{name}", "deleteSavepoint", "Delete a savepoint")
            .empty(204, "The savepoint was deleted.")
            .fails(404, NO_SAVEPOINT),
        offset_change(Operation::new(restore, "restoreSavepoint", "Restore the offsets of a savepoint"))
            .fails(404, NO_SAVEPOINT),
    ]
}

pub fn plugins() -> Vec<Operation> {
    let validation = "Every setting with its errors. The configuration is valid if `error_count` is 0.";
    vec![
        Operation::new("GET /connector-plugins", "listConnectorPlugins", "List the installed plugins")
            .query("connectorsOnly", flag(true), "Omit converters, transformations and predicates.")
            .returns(200, typed::<Vec<PluginInfo>>(), "The plugins, ordered by type and class."),
        Operation::new("GET /connector-plugins/{plugin}/config", "getConnectorConfigDef", "List a plugin's settings")
            .query("version", text(), "A version or range of versions. The default is the latest one.")
            .returns(200, typed::<Vec<ConfigKeyInfo>>(), "The definitions of the settings.")
            .fails(404, "The plugin is not installed."),
        Operation::new(
            "PUT /connector-plugins/{plugin}/config/validate",
            "validateConfigs",
            "Validate a configuration",
        )
        .shared(&["choices", "secrets"])
        .body(settings(), example_config())
        .returns(200, typed::<ValidationResponse>(), validation)
        .accepts_dry_run(),
        Operation::new("PUT /connectors/{connector}/config/validate", "checkConnectorConfig", "Check a configuration")
            .details("Makes all checks of `PUT /connectors/{connector}/config`, and stores nothing.")
            .shared(&["secrets", "If-Match", "If-None-Match"])
            .body(settings(), example_config())
            .returns(200, typed::<DryRunResponse>(), "The configuration would be accepted.")
            .accepts_dry_run()
            .fails(412, PRECONDITION_FAILED),
        Operation::new("PATCH /connectors/{connector}/config/validate", "validateConnectorPatch", "Validate a patch")
            .details("Merges the body into the stored configuration, validates the result, and stores nothing.")
            .shared(&["choices", "secrets"])
            .body(settings(), json!({"errors.tolerance": "all"}))
            .returns(200, typed::<ValidationResponse>(), validation)
            .accepts_dry_run()
            .needs_connector(),
    ]
}
