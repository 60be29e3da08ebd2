//! Describes the endpoints that compare a sink's tables with their source.

use connect_rest_model::*;
use serde_json::json;

use crate::rest::openapi::operation::{Operation, typed};

const UNKNOWN: &str = "The connector does not exist, or no worker has a verification of it.";

pub fn verification() -> Vec<Operation> {
    vec![
        Operation::new("GET /connectors/{connector}/verification", "getVerification", "Get the latest verification")
            .details("Example keys need the grant `records` on the sink and on its source.")
            .returns(200, typed::<Verification>(), "Its progress and results.")
            .fails(404, UNKNOWN),
        Operation::new("POST /connectors/{connector}/verification", "verify", "Compare a sink with its source")
            .details("Like the other operations on verifications, it needs its role on the source too.")
            .optional_body(typed::<VerificationRequest>(), json!({"tables": ["public.orders"]}))
            .returns(202, typed::<Verification>(), "It has started on the worker of the sink's first task.")
            .fails(409, "The sink has no task, is already being verified, or its worker runs too many verifications.")
            .needs_connector(),
        Operation::new("DELETE /connectors/{connector}/verification", "cancelVerification", "Cancel a verification")
            .returns(200, typed::<Verification>(), "It has ended.")
            .fails(404, UNKNOWN),
        Operation::new("POST /connectors/{connector}/verification/repair", "repair", "Repair the rows that differ")
            .details("The source sends the rows again. A new verification waits for them, and shows the result.")
            .body(typed::<RepairRequest>(), json!({"id": "5f0c6d1e9a2b4c37"}))
            .returns(202, typed::<Verification>(), "The requests to the source are stored.")
            .fails(404, UNKNOWN)
            .fails(409, "The verification is still running, or is not the latest."),
    ]
}
