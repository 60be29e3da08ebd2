//! Describes the endpoints that read or end a copy of a database.

use connect_rest_model::{CopyDetails, CopySummary, DismissMarksRequest, DismissMarksResponse, EndedCopy, TableList};
use serde_json::json;

use crate::rest::openapi::operation::{Operation, flag, typed};

const NO_COPY: &str = "There is no such copy.";

pub fn copies() -> Vec<Operation> {
    vec![
        Operation::new("GET /replications", "listCopies", "List the database copies")
            .details("A copy is listed if the role covers both of its connectors.")
            .returns(200, typed::<Vec<CopySummary>>(), "The copies, sorted by name."),
        Operation::new("GET /replications/{copy}", "getCopy", "Get a copy's databases and options")
            .details("The role must cover both connectors.")
            .returns(200, typed::<CopyDetails>(), "The copy.")
            .fails(404, NO_COPY),
        Operation::new("DELETE /replications/{copy}", "endCopy", "End a copy")
            .details("Deletes its connectors, topics, offsets and marks. The role must cover both connectors.")
            .query("drop_resources", flag(true), "First drop the source's slot and publications, and undo its changes.")
            .shared(&["Change-Note"])
            .returns(200, typed::<EndedCopy>(), "What was removed. The target's tables remain.")
            .accepts_dry_run()
            .fails(404, NO_COPY),
        Operation::new("GET /replications/{copy}/tables", "listCopyTables", "List a copy's tables")
            .details("Merges the lists of both connectors, which the role must cover.")
            .returns(200, typed::<TableList>(), "The tables, under their names in the source.")
            .fails(404, NO_COPY),
        Operation::new("POST /replications/{copy}/tables/dismiss", "dismissCopyMarks", "Dismiss a copy's marks")
            .details("Removes the marks in both connectors, which the role must cover.")
            .body(typed::<DismissMarksRequest>(), json!({"tables": ["public.orders"]}))
            .returns(200, typed::<DismissMarksResponse>(), "The marks were removed.")
            .fails(404, NO_COPY),
    ]
}
