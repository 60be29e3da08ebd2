//! Describes the endpoints for the responding worker and for the group of workers.

use std::collections::BTreeMap;

use connect_rest_model::*;
use serde_json::{Value, json};

use crate::rest::openapi::operation::{Body, Operation, choice, flag, text, typed};

pub fn worker() -> Vec<Operation> {
    vec![
        Operation::new("GET /", "serverInfo", "Get the API version and the Kafka cluster id")
            .returns(200, typed::<ServerInfo>(), "`version` is the Kafka Connect API version.")
            .headers(&["Server"]),
        Operation::new("GET /health", "healthCheck", "Check whether the worker is ready")
            .returns(200, typed::<HealthResponse>(), "The worker is healthy.")
            .returns(500, typed::<HealthResponse>(), "The worker is unhealthy.")
            .returns(503, typed::<HealthResponse>(), "The worker is starting, or cannot reach Kafka.")
            .fails(503, "The body is an error if the worker has too many connections, or cannot check a token."),
        Operation::new("GET /metrics", "getMetrics", "Get the worker's metrics")
            .details("Covers the connectors that the caller may monitor. Supports `Accept-Encoding: gzip`.")
            .returns(200, Body::Other("text/plain"), "The metrics in the Prometheus text format."),
        Operation::new("GET /openapi.json", "getOpenApiDocument", "Get this document").returns(
            200,
            Body::Literal(json!({"type": "object"})),
            "The OpenAPI document.",
        ),
        Operation::new("GET /whoami", "whoAmI", "Get the caller's name and roles").returns(
            200,
            typed::<WhoAmI>(),
            "The caller, and the ways to sign in.",
        ),
    ]
}

pub fn loggers() -> Vec<Operation> {
    vec![
        Operation::new("GET /admin/loggers", "listLoggers", "List the loggers").returns(
            200,
            typed::<BTreeMap<String, LoggerInfo>>(),
            "The built-in loggers, and those that were set.",
        ),
        Operation::new("GET /admin/loggers/{logger}", "getLogger", "Get the level of a logger")
            .returns(200, typed::<LoggerInfo>(), "The level.")
            .fails(404, "The logger is not built in, and its level was never set."),
        Operation::new("PUT /admin/loggers/{logger}", "setLevel", "Set the level of a logger and its descendants")
            .details("The levels are `OFF`, `FATAL`, `ERROR`, `WARN`, `INFO`, `DEBUG`, `TRACE` and `ALL`.")
            .query("scope", choice(&["worker", "cluster"]), "Whether to set the level here or on all running workers.")
            .body(typed::<SetLoggerLevelRequest>(), json!({"level": "WARN"}))
            .returns(200, typed::<Vec<String>>(), "The loggers whose level changed.")
            .empty(204, "With `scope=cluster`: the workers apply the level asynchronously.")
            .fails(404, "The level does not exist. Kafka Connect uses this status too."),
    ]
}

pub fn cluster() -> Vec<Operation> {
    vec![
        Operation::new("GET /cluster", "getCluster", "List the members, and where each unit runs")
            .details("Covers the units of the connectors that the caller may view, up to 1,000 per page.")
            .query("units", flag(true), "Whether to return the units.")
            .query("after", text(), "The `next` of the previous page.")
            .shared(&["secrets"])
            .returns(200, typed::<ClusterView>(), "The cluster as the responding worker sees it."),
        Operation::new("GET /cluster/checks", "checkCluster", "Run the checks of `connect-node doctor` on all workers")
            .returns(200, typed::<ClusterChecks>(), "The findings, also if checks have failed."),
        Operation::new("POST /cluster/members/{member}/evict", "evictMember", "Remove a stuck worker from the cluster")
            .details("Does not check whether the member is alive. A live member stops its units and joins again.")
            .returns(200, typed::<EvictedWorker>(), "The member was evicted.")
            .fails(404, "The member does not exist.")
            .fails(409, "The member is the responding worker, or it has just left, rejoined or been evicted."),
    ]
}

/// Returns the schema of an object with these required fields.
fn object(fields: Value) -> Body {
    let required: Vec<_> = fields.as_object().unwrap().keys().collect();
    Body::Literal(json!({"type": "object", "properties": fields, "required": required}))
}

pub fn internal() -> Vec<Operation> {
    let (boolean, base64) = (json!({"type": "boolean"}), json!({"type": "string", "contentEncoding": "base64"}));
    let frames = json!({"from": text(), "udp_blocked": boolean, "frames": {"type": "array", "items": base64}});
    vec![
        Operation::new("GET /cluster/self", "getWorkerIdentity", "Identify this worker's process").returns(
            200,
            object(json!({"worker_id": text(), "nonce": text(), "process": text()})),
            "The identity.",
        ),
        Operation::new("GET /cluster/reaches", "probeMember", "Probe another member")
            .required_query("worker_id", text(), "The member's worker id.")
            .required_query("nonce", json!({"type": "string", "pattern": "^[0-9]{1,20}$"}), "The member's nonce.")
            .returns(200, object(json!({"reaches": boolean})), "Whether the member responded.")
            .fails(404, "No member has joined with this id and nonce."),
        Operation::new("POST /cluster/gossip", "deliverGossip", "Deliver encrypted gossip where UDP is blocked")
            .body(object(frames), json!({"from": "127.0.0.1:8083", "udp_blocked": true, "frames": ["AAAA"]}))
            .empty(204, "The frames were queued. Those that cannot be decrypted are dropped."),
        Operation::new("POST /cluster/observe", "answerQuery", "Respond to an encrypted query from another worker")
            .details("The status is 403 if the query was not encrypted for this worker with the group's secret.")
            .body(object(json!({"sealed": base64})), json!({"sealed": "AAAA"}))
            .returns(200, Body::Other("application/octet-stream"), "The encrypted response."),
    ]
}
