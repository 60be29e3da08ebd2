//! Describes the endpoint that hands the target of a copy over to the application.

use connect_rest_model::{Promotion, PromotionRequest};
use serde_json::json;

use crate::rest::openapi::operation::{Operation, typed};

pub fn promotion() -> Vec<Operation> {
    vec![
        Operation::new("POST /replications/{copy}/promotion", "promote", "Hand a copy's target to the application")
            .details("Send a dry run, verify the sink, and send the checkpoint. The role must cover both connectors.")
            .shared(&["Change-Note"])
            .optional_body(typed::<PromotionRequest>(), json!({"checkpoint": "1798430000000-5f0c6d1e9a2b4c37"}))
            .returns(200, typed::<Promotion>(), "Whether it is promoted, or else why not.")
            .accepts_dry_run()
            .fails(404, "The copy does not exist.")
            .fails(409, "The copy has not been verified since the checkpoint, or a database has failed."),
    ]
}
