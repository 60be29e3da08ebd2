//! Handles the `/admin/loggers` endpoints, which read and change log levels at runtime (KIP-495, KIP-976).

use warp::http::StatusCode;

use super::body;
use super::call::ApiCall;
use super::error::ApiResult;
use super::responses::{empty, ok};

/// Lists all known loggers with their levels.
pub(super) async fn list(call: ApiCall) -> ApiResult {
    ok(&call.service().loggers().await?)
}

/// Returns the level of one logger.
pub(super) async fn info(call: ApiCall) -> ApiResult {
    ok(&call.service().logger(call.name().into()).await?)
}

/// Sets the level of a logger and its descendants, and responds with the loggers that changed. With `?scope=cluster`,
/// responds with 204 and all workers apply the level asynchronously. As in Java, any other scope means this worker.
pub(super) async fn set(call: ApiCall) -> ApiResult {
    let level = body::level(&call.body)?;
    if call.query.all("scope").next().is_some_and(|scope| scope.eq_ignore_ascii_case("cluster")) {
        call.service().set_cluster_logger_level(call.name().into(), level).await?;
        return Ok(empty(StatusCode::NO_CONTENT));
    }
    ok(&call.service().set_logger_level(call.name().into(), level).await?)
}

#[cfg(test)]
pub(super) mod openapi;
