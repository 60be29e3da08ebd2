//! Handles the endpoints for the health, rates and logs of connectors. Kafka Connect has no equivalent.

use std::str::FromStr;
use std::time::Duration;

use connect_health::logs::{LEVELS, LINES_MAX, LogQuery};

use super::body;
use super::call::ApiCall;
use super::error::{ApiError, ApiResult};
use super::responses::ok;
use super::target::Query;
use crate::service::OverviewRequest;

/// The number of log lines in a response without `?limit=`.
const DEFAULT_LINES: usize = 200;

/// The maximum number of `?connector=` parameters, which is about a screen of rows.
const SEPARATE_SERIES_MAX: usize = 50;

pub(super) async fn overview(call: ApiCall) -> ApiResult {
    let since = call.query.all("since").next().map(str::to_owned);
    let request = OverviewRequest { since, has_rows: call.query.flag("connectors", true) };
    ok(&call.service().overview(call.caller.clone(), request).await?)
}

pub(super) async fn cluster_series(call: ApiCall) -> ApiResult {
    let connectors: Vec<String> = call.query.all("connector").map(str::to_owned).collect();
    if connectors.len() > SEPARATE_SERIES_MAX {
        return Err(ApiError::bad_request(format!("a request may name at most {SEPARATE_SERIES_MAX} connectors")));
    }
    ok(&call.service().cluster_series(call.caller.clone(), connectors).await?)
}

pub(super) async fn connector(call: ApiCall) -> ApiResult {
    ok(&call.service().connector_health(call.caller.clone(), call.name().into()).await?)
}

pub(super) async fn tables(call: ApiCall) -> ApiResult {
    ok(&call.service().tables(call.name().into()).await?)
}

pub(super) async fn copy_age(call: ApiCall) -> ApiResult {
    ok(&call.service().copy_age(call.name().into()).await?)
}

pub(super) async fn publish_copy(call: ApiCall) -> ApiResult {
    ok(&call.service().publish_copy(call.name().into()).await?)
}

pub(super) async fn copy_tables(call: ApiCall) -> ApiResult {
    let request = body::parse_object(&call.body, r#"{"tables": [".."]}, or {} for all tables"#)?;
    ok(&call.service().copy_tables(call.name().into(), request).await?)
}

pub(super) async fn dismiss_marks(call: ApiCall) -> ApiResult {
    let request = body::parse_object(&call.body, r#"{"tables": [".."]}"#)?;
    ok(&call.service().dismiss_marks(call.name().into(), request).await?)
}

pub(super) async fn series(call: ApiCall) -> ApiResult {
    ok(&call.service().connector_series(call.name().into()).await?)
}

pub(super) async fn logs(call: ApiCall) -> ApiResult {
    let level = parameter::<String>(&call.query, "level", "a level")?.unwrap_or_else(|| "trace".into());
    let query = LogQuery {
        connector: call.name().into(),
        cursor: parameter(&call.query, "cursor", "the cursor of an earlier response")?,
        limit: parameter(&call.query, "limit", "a number of lines")?.unwrap_or(DEFAULT_LINES).clamp(1, LINES_MAX),
        level: LEVELS.iter().position(|known| known.eq_ignore_ascii_case(&level)).ok_or_else(|| {
            ApiError::bad_request(format!("unknown level {level:?}; use error, warn, info, debug or trace"))
        })?,
        task: parameter(&call.query, "task", "a task number")?,
    };
    let wait = Duration::from_millis(parameter(&call.query, "wait", "a number of milliseconds")?.unwrap_or(0));
    ok(&call.service().logs(call.caller.clone(), query, wait).await?)
}

/// Parses the first value of a query parameter. An empty value counts as absent.
fn parameter<T: FromStr>(query: &Query, name: &str, expected: &str) -> Result<Option<T>, ApiError> {
    let invalid = |value| ApiError::bad_request(format!("the query parameter {name}={value:?} is not {expected}"));
    let value = query.all(name).next().filter(|value| !value.is_empty());
    value.map(|value| value.parse().map_err(|_| invalid(value))).transpose()
}

#[cfg(test)]
pub(super) mod openapi;
