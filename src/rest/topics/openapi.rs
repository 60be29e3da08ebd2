//! Describes the endpoints for topics.

use connect_rest_model::*;
use serde_json::json;

use crate::rest::openapi::operation::{Operation, page_size, typed, unsigned};
use crate::service::TOPIC_RECORDS_MAX;

const NO_TOPIC: &str = "The topic does not exist.";
const TOPIC_CHANGE: &str = "The status is 403 for an internal topic, and for Kafka topics without `access.file`.";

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
            .details(
                "A block of `connect-node copy` is returned as its rows, even if they exceed the limit. The status is \
                 403 for an internal topic.",
            )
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
