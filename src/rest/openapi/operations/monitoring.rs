//! Describes the endpoints for the health and the history of connectors.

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

fn history_page(route: &'static str, id: &'static str, summary: &'static str) -> Operation {
    Operation::new(route, id, summary)
        .query("limit", page_size(50, 500), "The maximum number of entries.")
        .query("before", text(), "Return only older entries: the `next` of a page, or the `id` of an entry.")
        .query("since", unsigned(), "Return only the entries from this time on.")
        .query("action", json!({"type": "array", "items": text()}), "Return only the entries with these actions.")
        .query("user", text(), "Return only the entries of this user.")
        .returns(200, typed::<HistoryPage>(), "One page, newest first. Secrets are hidden from every role.")
}

pub fn history() -> Vec<Operation> {
    vec![
        history_page("GET /activity", "getActivity", "Get the history of all connectors")
            .details("Covers the connectors that the caller may view, without their configurations."),
        history_page("GET /connectors/{connector}/history", "getConnectorHistory", "Get the history of a connector")
            .fails(404, "The connector does not exist and has no history."),
        Operation::new(
            "POST /connectors/{connector}/rollback",
            "rollBackConnector",
            "Restore an earlier configuration",
        )
        .details("Stores the configuration as a new version, with the present secrets. Offsets do not change.")
        .shared(&["If-Match", "If-None-Match", "Change-Note"])
        .optional_body(typed::<RollbackRequest>(), json!({"version": 1}))
        .returns(200, typed::<RollbackResponse>(), "The configuration was replaced, or this is a dry run.")
        .headers(&["ETag"])
        .returns(201, typed::<RollbackResponse>(), "A deleted connector was created again.")
        .headers(&["ETag"])
        .accepts_dry_run()
        .fails(404, "The history has no such version.")
        .fails(409, "Another request changed the connector meanwhile, or the version was too large to be stored.")
        .fails(412, "The condition in the headers is not met. Nothing was changed."),
    ]
}
