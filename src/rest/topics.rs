//! Handles the endpoints for topics. They are not tied to a connector, so they are for administrators only. All
//! but listing and describing also need the `records` grant, so that the role `admin` alone allows no more than
//! Kafka Connect's own API does.

use std::time::Duration;

use warp::http::StatusCode;

use super::body;
use super::call::ApiCall;
use super::error::{ApiError, ApiResult};
use super::responses::{empty, ok};
use crate::service::{TOPIC_RECORDS_MAX, TOPIC_WAIT_MAX, TopicQuery, TopicStart};

const DEFAULT_RECORDS: usize = 100;

pub(super) async fn list(call: ApiCall) -> ApiResult {
    ok(&call.records()?.list_topics().await?)
}

pub(super) async fn info(call: ApiCall) -> ApiResult {
    ok(&call.records()?.topic_info(call.name().into()).await?)
}

pub(super) async fn create(call: ApiCall) -> ApiResult {
    require_all_records(&call)?;
    let request = body::parse_object(&call.body, r#"{"name": "..", "partitions": .., "config": {..}}"#)?;
    call.records()?.create_topic(request).await?;
    Ok(empty(StatusCode::CREATED))
}

pub(super) async fn alter(call: ApiCall) -> ApiResult {
    require_topic_changes(&call)?;
    let change = body::parse_object(&call.body, r#"{"partitions": .., "config": {..}}"#)?;
    call.records()?.alter_topic(call.name().into(), change).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

pub(super) async fn delete(call: ApiCall) -> ApiResult {
    require_topic_changes(&call)?;
    call.records()?.delete_topic(call.name().into()).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

/// The router accepts the grant on any pattern, but a topic may hold the records of any connector.
fn require_all_records(call: &ApiCall) -> Result<(), ApiError> {
    let message =
        "this request needs the grant records on all connectors; an administrator can grant it in access.file";
    if call.caller.can_see_all_records() { Ok(()) } else { Err(ApiError::new(StatusCode::FORBIDDEN, message)) }
}

fn require_topic_changes(call: &ApiCall) -> Result<(), ApiError> {
    require_all_records(call)?;
    let message = "a worker changes and deletes topics in Kafka only for a user who has signed in and has a role in \
                   access.file; set that up, or use `connect-node topics --bootstrap-servers`";
    let is_allowed = call.records()?.allows_topic_changes(call.caller.user.is_some());
    if is_allowed { Ok(()) } else { Err(ApiError::new(StatusCode::FORBIDDEN, message)) }
}

pub(super) async fn records(call: ApiCall) -> ApiResult {
    require_all_records(&call)?;
    let start = |text: &str| match text {
        "earliest" => Some(TopicStart::Earliest),
        "latest" => Some(TopicStart::Latest),
        _ => text.split(',').map(|offset| offset.parse().ok()).collect::<Option<_>>().map(TopicStart::Offsets),
    };
    let limit = |text: &str| text.parse().ok().filter(|limit| (1..=TOPIC_RECORDS_MAX).contains(limit));
    let wait = call.query.parsed("wait", "milliseconds", |text| text.parse().ok().map(Duration::from_millis))?;
    let query = TopicQuery {
        start: call.query.parsed("from", "earliest, latest or offsets", start)?.unwrap_or(TopicStart::Earliest),
        limit: call.query.parsed("limit", &format!("1 to {TOPIC_RECORDS_MAX}"), limit)?.unwrap_or(DEFAULT_RECORDS),
        wait: wait.unwrap_or_default().min(TOPIC_WAIT_MAX),
    };
    ok(&call.records()?.topic_records(call.name().into(), query).await?)
}

pub(super) async fn produce(call: ApiCall) -> ApiResult {
    require_all_records(&call)?;
    let request = body::parse_object(&call.body, r#"{"records": [{"key": "..", "value": ".."}]}"#)?;
    call.records()?.produce(call.name().into(), request).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

#[cfg(test)]
pub(super) mod openapi;
