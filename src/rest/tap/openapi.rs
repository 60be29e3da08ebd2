//! Describes the tap and trial endpoints.

use connect_rest_model::*;
use serde_json::json;

use crate::rest::openapi::operation::{Operation, flag, task_number, text, typed, unsigned};

pub fn tap() -> Vec<Operation> {
    let record = json!({"topic": "orders", "value": "{\"id\": 1}", "raw": true});
    vec![
        Operation::new("GET /connectors/{connector}/tap", "tapConnector", "Sample a connector's live records")
            .details("Opens the tap on every worker for ten seconds. Repeat the request with `since` to follow it.")
            .query("since", text(), "The `cursor` of the previous response.")
            .query(
                "wait",
                unsigned(),
                "The milliseconds to wait for a sample, of which at most 7000 are used. The \
                                        default is 5000 with `since`, and otherwise 0.",
            )
            .query("task", task_number(), "Return only the records of this task.")
            .query("rejected", flag(false), "Return only rejected records.")
            .shared(&["secrets"])
            .returns(200, typed::<TapResponse>(), "The samples.")
            .needs_connector(),
        Operation::new("POST /connectors/{connector}/trial", "tryConnector", "Try converters and transformations")
            .details("Runs records through the chain, and changes nothing. `config` and `patch` need the role `edit`.")
            .shared(&["secrets"])
            .body(typed::<TrialRequest>(), json!({"records": [record]}))
            .returns(200, typed::<TrialResponse>(), "One trace per record, also for those that were rejected.")
            .accepts_dry_run()
            .fails(404, "The connector does not exist, and the request needs its configuration, tap or dead letters."),
    ]
}
