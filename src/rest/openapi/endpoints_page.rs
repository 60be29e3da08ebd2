//! Generates `docs/reference/endpoints.md` from the route table and the summaries of the operations.

use connect_access::Requirement;

use super::operation::Operation;
use super::operations::TAGS;
use crate::rest::endpoints;

const INTRODUCTION: &str = "\
# REST endpoints

<!-- Generated from the route table. To update, run: bin/regenerate api -->

This page lists every endpoint of a worker. [REST API](rest-api.md) and [Operations API](operations-api.md) explain how
they behave, and the [OpenAPI document](openapi.json) has their parameters, bodies and status codes.

The Role column gives the lowest [role](../guides/access.md#roles) that may call an endpoint. If the path names a
connector, the role must cover that connector. `+records` means that the caller also needs the `records` grant.
";

const TABLE_HEADER: &str = "\
| Method | Path | Role | Summary |
| --- | --- | --- | --- |
";

pub fn generate() -> String {
    let mut page = INTRODUCTION.to_owned();
    for tag in TAGS {
        page.push_str(&format!("\n## {}\n\n{}\n\n{TABLE_HEADER}", tag.name, tag.description));
        page.extend(tag.operations().iter().map(table_row));
    }
    page
}

fn table_row(operation: &Operation) -> String {
    let route = operation.route;
    let (path, method, requirement) = endpoints()
        .find(|(path, method, _)| format!("{method} {path}") == route)
        .unwrap_or_else(|| panic!("{route} is not in the route table"));

    let role = match requirement {
        Requirement::Peer | Requirement::Anyone => "None".to_owned(),
        Requirement::Role(role) => format!("`{role}`"),
        Requirement::RoleAndRecords(role) => format!("`{role}+records`"),
    };
    // The summaries are written for the OpenAPI document, which refers to itself.
    let summary = operation.summary.replace("this document", "the OpenAPI document");

    format!("| {method} | `{path}` | {role} | {summary} |\n")
}
