//! Describes the endpoints for log levels.

use std::collections::BTreeMap;

use connect_rest_model::*;
use serde_json::json;

use crate::rest::openapi::operation::{Operation, choice, typed};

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
