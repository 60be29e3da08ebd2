//! Describes `GET /whoami`.

use connect_rest_model::*;

use crate::rest::openapi::operation::{Operation, typed};

pub fn whoami() -> Vec<Operation> {
    vec![Operation::new("GET /whoami", "whoAmI", "Get the caller's name and roles").returns(
        200,
        typed::<WhoAmI>(),
        "The caller, and the ways to sign in.",
    )]
}
