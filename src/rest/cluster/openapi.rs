//! Describes the endpoints for the group of workers, and those that workers call on each other.

use connect_rest_model::*;
use serde_json::{Value, json};

use crate::rest::openapi::operation::{Body, Operation, flag, text, typed};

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
        Operation::new("GET /cluster/rebalance", "planRebalance", "Plan the moves that even out the CPU load")
            .details("Changes nothing. To carry out the plan, send its moves to `POST /cluster/moves`.")
            .returns(200, typed::<RebalancePlan>(), "The plan, which may have no moves."),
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
