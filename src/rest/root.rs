//! Handles the endpoints that describe the worker itself: `/`, `/health` and `/metrics`.
//!
//! The *herder* is the actor that follows the internal topics and starts and stops this worker's connectors and tasks.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use warp::http::{HeaderValue, StatusCode, header};

use super::call::ApiCall;
use super::error::{ApiError, ApiResult};
use super::responses::{json, ok, with_body};
use crate::service::HerderError;
use connect_rest_model::HealthResponse;

/// The timeout for the herder's health check (Java: 10 s).
const HEALTH_TIMEOUT: Duration = Duration::from_secs(10);

/// The value of the `Server` header.
const SERVER: &str = concat!("connect-node/", env!("CARGO_PKG_VERSION"));

/// Returns the API version, the commit and the Kafka cluster id. Some tools reject fields that Java's response lacks,
/// so the connect-node version is sent in a header.
pub(super) async fn info(call: ApiCall) -> ApiResult {
    let mut response = ok(&call.service().server_info().await?)?;
    response.headers_mut().insert(header::SERVER, HeaderValue::from_static(SERVER));
    Ok(response)
}

/// Responds with 200 (healthy), 503 (starting) or 500 (unhealthy), all with the same body format (KIP-1017).
pub(super) async fn health(call: ApiCall) -> ApiResult {
    let result = tokio::time::timeout(HEALTH_TIMEOUT, call.service().health()).await;
    let (code, status, message) = match result {
        Ok(Ok(message)) => (StatusCode::OK, "healthy", message),
        Ok(Err(HerderError::Unavailable(message))) => (StatusCode::SERVICE_UNAVAILABLE, "starting", message),
        Ok(Err(error)) => (StatusCode::INTERNAL_SERVER_ERROR, "unhealthy", error.to_string()),
        Err(_) => {
            let message = format!("the herder did not respond within {} s", HEALTH_TIMEOUT.as_secs());
            (StatusCode::INTERNAL_SERVER_ERROR, "unhealthy", message)
        }
    };
    Ok(json(code, &HealthResponse { status: status.into(), message }))
}

/// Returns the metrics in the Prometheus text format, followed by the JMX metrics of Java plugins. The `Accept` header
/// is ignored, because scrapers list several formats and accept any of them.
pub(super) async fn metrics(call: ApiCall) -> ApiResult {
    let (metrics, queue_length) = (&call.state.metrics, call.service().queue_length() as u64);
    metrics.worker().herder_queue_length.store(queue_length, Relaxed);
    metrics.refresh().await;
    let mut text = metrics.render().map_err(|error| {
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, format!("the metrics cannot be rendered: {error}"))
    })?;
    if let Some(java) = call.state.registry.java() {
        text.push_str(&java.metrics().await);
    }
    Ok(with_body(StatusCode::OK, prometheus::TEXT_FORMAT, text.into()))
}
