//! Describes the endpoints for the health, rates and logs of connectors.

use connect_health::logs::LINES_MAX;
use connect_rest_model::*;
use serde_json::json;

use crate::rest::openapi::operation::{Operation, choice, flag, page_size, task_number, text, typed, unsigned};

pub fn health() -> Vec<Operation> {
    let names = json!({"type": "array", "items": text(), "maxItems": 50});
    vec![
        Operation::new("GET /overview", "getOverview", "Get the health of all connectors and workers")
            .details("Covers the connectors that the caller may view. Workers that do not respond are in `missing`.")
            .query("since", text(), "The `cursor` of an earlier response, to get only the rows that have changed.")
            .query("connectors", flag(true), "Whether to return the rows.")
            .returns(200, typed::<Overview>(), "The workers, the problems by cause, and one row per connector."),
        Operation::new("GET /overview/series", "getClusterSeries", "Get the total rates of the last 30 minutes")
            .query("connector", names, "The connectors whose own rates to add. Unknown names are ignored.")
            .returns(200, typed::<ClusterSeries>(), "The rates."),
        Operation::new("GET /connectors/{connector}/health", "getConnectorHealth", "Get the health of a connector")
            .returns(200, typed::<ConnectorHealth>(), "The health, tasks, pipeline and errors.")
            .needs_connector(),
        Operation::new("GET /connectors/{connector}/age", "getCopyAge", "Get the age of a database copy")
            .details("Returns the latest measurement, and makes the next one come sooner.")
            .returns(200, typed::<CopyAge>(), "Whether the copy has caught up, and how far it is behind its source.")
            .needs_connector(),
        Operation::new("POST /connectors/{connector}/publish", "publishCopy", "Publish a copy's changes early")
            .details("For a sink with a commit interval. Poll the age until it is complete through this `time_ms`.")
            .returns(200, typed::<CopyAge>(), "The age at the time of the request.")
            .fails(400, "The connector is not the sink of a copy with a commit interval.")
            .needs_connector(),
        Operation::new("GET /connectors/{connector}/tables", "listTables", "List a connector's tables")
            .returns(200, typed::<TableList>(), "The state, progress, problem and marks of each table.")
            .needs_connector(),
        Operation::new("POST /connectors/{connector}/tables/copy", "copyTables", "Copy a source's tables again")
            .details("A request for all tables also recovers a source that has lost its position in the log.")
            .body(typed::<CopyTablesRequest>(), json!({}))
            .returns(200, typed::<CopyTablesResponse>(), "The request is stored. The table list shows its progress.")
            .fails(409, "The connector has too many unfinished requests.")
            .needs_connector(),
        Operation::new("POST /connectors/{connector}/tables/dismiss", "dismissMarks", "Dismiss the marks of tables")
            .details("It does not repair the copy. Tables without a mark are ignored.")
            .body(typed::<DismissMarksRequest>(), json!({"tables": ["public.orders"]}))
            .returns(200, typed::<DismissMarksResponse>(), "The marks were removed.")
            .needs_connector(),
        Operation::new("GET /connectors/{connector}/series", "getConnectorSeries", "Get a connector's rates and lag")
            .returns(200, typed::<ConnectorSeries>(), "The last 30 minutes.")
            .needs_connector(),
        Operation::new("GET /connectors/{connector}/logs", "getConnectorLogs", "Get a connector's recent log lines")
            .query("cursor", text(), "The `cursor` of an earlier response. Without it, the newest lines are returned.")
            .query("limit", page_size(200, LINES_MAX), "The maximum number of lines.")
            .query("level", choice(&["trace", "debug", "info", "warn", "error"]), "The least severe level to return.")
            .query("task", task_number(), "Return only the lines of this task.")
            .query("wait", unsigned(), "The milliseconds to wait if there are no lines. The request ends within 10 s.")
            .returns(200, typed::<ConnectorLogs>(), "The lines of all workers, ordered by time.")
            .needs_connector(),
    ]
}
