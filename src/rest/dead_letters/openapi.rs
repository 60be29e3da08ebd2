//! Describes the endpoints for dead letters, and those that help to choose a sink's offsets.

use connect_rest_model::*;
use serde_json::json;

use crate::rest::openapi::operation::{Operation, choice, flag, page_size, typed, unsigned};
use crate::service::PAGE_RECORDS_MAX;

const NO_QUEUE: &str = "The connector does not exist, or has no dead letter queue.";
const NO_REPLAY: &str = "The connector does not exist, has no dead letter queue, or has had no replay.";

pub fn dead_letters() -> Vec<Operation> {
    let cursor = json!({"type": "string", "pattern": "^[0-9]{1,9}:[0-9]{1,18}$"});
    vec![
        Operation::new("GET /connectors/{connector}/dead-letters", "getDeadLetterSummary", "Count the dead letters")
            .shared(&["secrets"])
            .returns(200, typed::<DeadLetterSummary>(), "The counts, in total and by cause.")
            .fails(404, NO_QUEUE),
        Operation::new("GET /connectors/{connector}/dead-letters/records", "listDeadLetters", "List the dead letters")
            .query("limit", page_size(100, PAGE_RECORDS_MAX), "The maximum number of records.")
            .query("cursor", cursor, "The `next` of the previous page.")
            .query("order", choice(&["oldest", "newest"]), "Which records of a partition come first.")
            .query("from", unsigned(), "The lowest offset in the queue to return.")
            .query("pending", flag(false), "Omit the records that have been replayed.")
            .query("content", flag(false), "Add the keys, values and headers. This needs the `records` grant.")
            .shared(&["secrets"])
            .returns(200, typed::<DeadLetterPage>(), "One page. Continue until `next` is null.")
            .fails(404, NO_QUEUE),
        Operation::new("GET /connectors/{connector}/dead-letters/replay", "getReplay", "Get the progress of a replay")
            .shared(&["secrets"])
            .returns(200, typed::<ReplayStatus>(), "The current or most recent replay.")
            .fails(404, NO_REPLAY),
        Operation::new("POST /connectors/{connector}/dead-letters/replay", "replayDeadLetters", "Replay dead letters")
            .shared(&["Change-Note"])
            .optional_body(typed::<ReplayRequest>(), json!({"from": 0}))
            .returns(200, typed::<ReplayResponse>(), "There is nothing to replay, or this is a dry run.")
            .returns(202, typed::<ReplayResponse>(), "The replay was requested.")
            .accepts_dry_run()
            .fails(404, NO_QUEUE)
            .fails(409, "Another replay is in progress, or the connector is paused or stopped."),
        Operation::new("DELETE /connectors/{connector}/dead-letters/replay", "cancelReplay", "Cancel a replay")
            .shared(&["secrets"])
            .returns(200, typed::<ReplayStatus>(), "The replay was cancelled, or had already ended.")
            .fails(404, NO_REPLAY)
            .fails(409, "Another request has just replaced the replay."),
    ]
}

pub fn offset_lookup() -> Vec<Operation> {
    let position = json!({"type": "string", "pattern": "^(earliest|latest|[0-9]{1,18})$", "examples": ["earliest"]});
    vec![
        Operation::new("GET /connectors/{connector}/offsets/lookup", "lookUpOffsets", "Find a sink's offsets by time")
            .required_query("at", position, "`earliest`, `latest` or a time. A time after the last record is the end.")
            .returns(200, typed::<ConnectorOffsets>(), "An offset for each partition, as a body for changing offsets.")
            .needs_connector(),
    ]
}

pub fn failure_isolation() -> Vec<Operation> {
    vec![
        Operation::new("POST /connectors/{connector}/isolate-failure", "isolateFailure", "Find a sink's bad records")
            .details(
                "Restarts the failed tasks of a sink, which then write one record at a time. If a task fails again, \
                 its trace names the record.",
            )
            .shared(&["Change-Note"])
            .returns(202, typed::<MessageResponse>(), "The restart was requested.")
            .needs_connector()
            .fails(409, "The connector is paused or stopped."),
    ]
}
