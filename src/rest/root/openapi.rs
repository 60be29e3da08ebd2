//! Describes the endpoints for the responding worker.

use connect_rest_model::*;
use serde_json::json;

use crate::rest::openapi::operation::{Body, Operation, typed};

pub fn worker() -> Vec<Operation> {
    vec![
        Operation::new("GET /", "serverInfo", "Get the API version and the Kafka cluster id")
            .returns(200, typed::<ServerInfo>(), "`version` is the Kafka Connect API version.")
            .headers(&["Server"]),
        Operation::new("GET /health", "healthCheck", "Check whether the worker is ready")
            .returns(200, typed::<HealthResponse>(), "The worker is healthy.")
            .returns(500, typed::<HealthResponse>(), "The worker is unhealthy.")
            .returns(503, typed::<HealthResponse>(), "The worker is starting, or cannot reach Kafka.")
            .fails(503, "The body is an error if the worker has too many connections, or cannot check a token."),
        Operation::new("GET /openapi.json", "getOpenApiDocument", "Get this document").returns(
            200,
            Body::Literal(json!({"type": "object"})),
            "The OpenAPI document.",
        ),
    ]
}
