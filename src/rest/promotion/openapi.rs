//! Describes the endpoint that hands the target of a copy over to the application.

use connect_rest_model::{Promotion, PromotionRequest};
use serde_json::json;

use crate::rest::openapi::operation::{Operation, typed};

pub fn promotion() -> Vec<Operation> {
    vec![
        Operation::new("GET /replications/{copy}/promotion", "getPromotion", "Follow a promotion")
            .details("Poll it after a response with a `job`. A copy is only promoted while a client does so.")
            .returns(200, typed::<Promotion>(), "The progress or the result of the latest job.")
            .fails(404, "The copy does not exist, or no worker has a job for it.")
            .fails(409, "The job has failed."),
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
