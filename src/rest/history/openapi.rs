//! Describes the history and rollback endpoints.

use connect_rest_model::*;
use serde_json::json;

use crate::rest::openapi::operation::{Operation, page_size, text, typed, unsigned};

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
