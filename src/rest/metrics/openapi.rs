//! Describes `GET /metrics`.

use crate::rest::openapi::operation::{Body, Operation};

pub fn metrics() -> Vec<Operation> {
    vec![
        Operation::new("GET /metrics", "getMetrics", "Get the worker's metrics")
            .details("Covers the connectors that the caller may monitor. Supports `Accept-Encoding: gzip`.")
            .returns(200, Body::Other("text/plain"), "The metrics in the Prometheus text format."),
    ]
}
