//! Describes the endpoints that deal with records: the tap, dead letters and topics.

use connect_rest_model::*;
use serde_json::json;

use crate::rest::openapi::operation::{Operation, choice, flag, page_size, task_number, text, typed, unsigned};
use crate::service::{PAGE_RECORDS_MAX, TOPIC_RECORDS_MAX};

const NO_QUEUE: &str = "The connector does not exist, or has no dead letter queue.";
const NO_REPLAY: &str = "The connector does not exist, has no dead letter queue, or has had no replay.";
const NO_TOPIC: &str = "The topic does not exist.";
const TOPIC_CHANGE: &str = "The status is 403 for an internal topic, and for Kafka topics without `access.file`.";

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

pub fn topics() -> Vec<Operation> {
    let start =
        json!({"type": "string", "pattern": "^(earliest|latest|[0-9]{1,18}(,[0-9]{1,18})*)$", "default": "earliest"});
    let records = json!({"records": [{"key": "a", "value": "text"}, {"value": {"base64": "/w=="}}]});
    vec![
        Operation::new("GET /topics", "listTopics", "List the topics").returns(
            200,
            typed::<TopicList>(),
            "The topics with their partition counts.",
        ),
        Operation::new("POST /topics", "createTopic", "Create a topic")
            .body(typed::<CreateTopicRequest>(), json!({"name": "payments", "partitions": 3}))
            .empty(201, "The topic was created.")
            .fails(409, "The topic exists."),
        Operation::new("GET /topics/{topic}", "getTopic", "Get a topic")
            .returns(200, typed::<TopicInfo>(), "The partition count and the settings.")
            .fails(404, NO_TOPIC),
        Operation::new("PATCH /topics/{topic}", "alterTopic", "Change a topic")
            .details(TOPIC_CHANGE)
            .body(typed::<AlterTopicRequest>(), json!({"config": {"retention.ms": "86400000"}}))
            .empty(204, "The topic was changed.")
            .fails(404, NO_TOPIC),
        Operation::new("DELETE /topics/{topic}", "deleteTopic", "Delete a topic")
            .details(TOPIC_CHANGE)
            .empty(204, "The topic was deleted.")
            .fails(404, NO_TOPIC),
        Operation::new("GET /topics/{topic}/records", "readRecords", "Read the committed records of a topic")
            .details("The status is 403 for an internal topic.")
            .query("from", start, "`earliest`, `latest`, or the `next` of the previous response, joined by commas.")
            .query("limit", page_size(100, TOPIC_RECORDS_MAX), "The maximum number of records.")
            .query("wait", unsigned(), "The milliseconds to wait for new records, of which at most 8000 are used.")
            .returns(200, typed::<TopicRecords>(), "The raw records.")
            .fails(404, NO_TOPIC),
        Operation::new("POST /topics/{topic}/records", "produceRecords", "Append records to a topic")
            .details(
                "Creates a missing topic. After an error, some records may be stored. The status is 403 for an \
                 internal topic.",
            )
            .body(typed::<ProduceRequest>(), records)
            .empty(204, "All records are stored."),
    ]
}
