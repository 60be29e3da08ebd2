//! Describes the endpoints that set up a copy of a database.

use connect_rest_model::{CopyOptions, CopyPlugins, ReplicationPlan, ReplicationRequest};
use serde_json::json;

use crate::rest::openapi::operation::{Operation, typed};

pub fn replication() -> Vec<Operation> {
    let example =
        json!({"source": {"url": "postgres://app@localhost/shop"}, "target": {"url": "sqlite:/data/shop.db"}});

    vec![
        Operation::new("POST /replications", "replicate", "Create the connectors that copy a database")
            .details("Tests both databases first. Existing connectors are kept. The role must cover both names.")
            .shared(&["Change-Note"])
            .body(typed::<ReplicationRequest>(), example)
            .returns(200, typed::<ReplicationPlan>(), "The plan. If a check has failed, nothing was created.")
            .accepts_dry_run()
            .fails(404, "With `update`, there is no copy of these databases.")
            .fails(409, "The name is taken, or the copy exists with other settings."),
        Operation::new("PATCH /replications/{copy}", "updateCopy", "Change the tables or the options of a copy")
            .details("Tests the change first. It can be repeated. The role must cover both connectors.")
            .shared(&["Change-Note", "If-Match"])
            .body(typed::<CopyOptions>(), json!({"exclude_columns": "customers.phone"}))
            .returns(200, typed::<ReplicationPlan>(), "The plan. If a check has failed, nothing was changed.")
            .accepts_dry_run()
            .fails(404, "There is no such copy.")
            .fails(409, "A connector was changed meanwhile, or the topics cannot be bounded.")
            .fails(412, "The copy no longer has the version in `If-Match`."),
        Operation::new("GET /replications/plugins", "listCopyPlugins", "List the sources and targets of copies")
            .details("The settings omit the client overrides that the worker does not allow.")
            .returns(200, typed::<CopyPlugins>(), "Their URLs and recommended settings."),
    ]
}
