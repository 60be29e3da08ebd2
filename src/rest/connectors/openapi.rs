//! Describes the endpoints for the configuration and the lifecycle of connectors.

use std::collections::BTreeMap;

use connect_rest_model::*;
use serde_json::{Value, json};

use crate::rest::openapi::operation::{Body, Operation, flag, reference, typed};

const PRECONDITION_FAILED: &str = "The condition in the headers is not met. Nothing was changed.";

pub fn settings() -> Body {
    Body::Literal(reference("schemas", "Settings"))
}

pub fn example_config() -> Value {
    json!({"connector.class": "FileStreamSink", "topics": "orders", "file": "orders.txt"})
}

pub fn configuration() -> Vec<Operation> {
    let parts =
        json!({"type": "array", "items": {"type": "string", "enum": ["info", "status", "change", "target_state"]}});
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
            .query("dropResources", flag(false), "First stop the connector and drop its external resources.")
            .shared(&["secrets", "If-Match", "Change-Note"])
            .empty(204, "The connector was deleted.")
            .dry_run(typed::<DryRunResponse>(), change)
            .needs_connector()
            .fails(412, PRECONDITION_FAILED),
        Operation::new("GET /connectors/{connector}/external-resources", "getResources", "List external resources")
            .returns(200, typed::<ExternalResources>(), "What a deletion leaves behind, such as a replication slot.")
            .needs_connector(),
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

pub fn check() -> Vec<Operation> {
    vec![
        Operation::new("PUT /connectors/{connector}/config/validate", "checkConnectorConfig", "Check a configuration")
            .details("Makes all checks of `PUT /connectors/{connector}/config`, and stores nothing.")
            .shared(&["secrets", "If-Match", "If-None-Match"])
            .body(settings(), example_config())
            .returns(200, typed::<DryRunResponse>(), "The configuration would be accepted.")
            .accepts_dry_run()
            .fails(412, PRECONDITION_FAILED),
        Operation::new("POST /connectors/{connector}/connection-test", "testConnection", "Test the connections")
            .details(
                "Checks what the connector will need, and stores nothing. An empty body tests the stored settings.",
            )
            .optional_body(settings(), example_config())
            .returns(200, typed::<ConnectionTestResponse>(), "The checks, also if some of them have failed.")
            .accepts_dry_run()
            .fails(404, "The body is empty, and the connector does not exist."),
        Operation::new("PATCH /connectors/{connector}/connection-test", "testConnectionOfPatch", "Test an edit")
            .details("Tests the connections of the stored configuration with these changes, and stores nothing.")
            .body(settings(), json!({"topics": "payments"}))
            .returns(200, typed::<ConnectionTestResponse>(), "The checks, also if some of them have failed.")
            .accepts_dry_run()
            .needs_connector(),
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
