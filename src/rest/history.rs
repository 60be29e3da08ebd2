//! Handles the history and rollback endpoints, and reads the headers that say why a request is made.

use std::str::FromStr;
use std::sync::Arc;

use connect_access::Caller;
use connect_history::Query;
use connect_rest_model::{
    APPLY_SET_BYTES_MAX, APPLY_SET_HEADER, DryRunAction, NOTE_BYTES_MAX, NOTE_HEADER, RollbackRequest,
};
use percent_encoding::percent_decode;
use warp::http::{HeaderMap, StatusCode};

use super::body;
use super::call::ApiCall;
use super::conditions::{self, with_etag};
use super::error::{ApiError, ApiResult};
use super::responses::{json, ok};
use crate::service::Author;

const DEFAULT_LIMIT: usize = 50;
const LIMIT_MAX: usize = 500;

/// Returns the author of a request.
pub(super) fn author(caller: Arc<Caller>, headers: &HeaderMap) -> Result<Author, ApiError> {
    let note = text_header(headers, NOTE_HEADER, NOTE_BYTES_MAX)?;
    let apply_set = text_header(headers, APPLY_SET_HEADER, APPLY_SET_BYTES_MAX)?;
    Ok(Author { caller, note, apply_set, is_worker: false })
}

/// Decodes a header with percent-encoded UTF-8. A percent sign that starts no escape sequence stands for itself.
fn text_header(headers: &HeaderMap, name: &str, bytes_max: usize) -> Result<Option<String>, ApiError> {
    let Some(value) = headers.get(name) else { return Ok(None) };
    let invalid = |problem: &str| ApiError::bad_request(format!("the header {name} {problem}; nothing was changed"));
    let text = percent_decode(value.as_bytes()).decode_utf8();
    let text = text.map_err(|_| invalid("is not percent-encoded UTF-8; write a percent sign as %25"))?;
    if text.len() > bytes_max {
        return Err(invalid(&format!("is longer than {bytes_max} bytes")));
    }
    Ok(Some(text.trim().to_owned()).filter(|text| !text.is_empty()))
}

/// Returns a page of the history of one connector, which may have been deleted.
pub(super) async fn of_connector(call: ApiCall) -> ApiResult {
    let query = Query { connector: Some(call.name().to_owned()), ..parse_query(&call)? };
    ok(&call.service().history(query).await?)
}

/// Returns a page of the history of all connectors that the caller may view.
pub(super) async fn activity(call: ApiCall) -> ApiResult {
    ok(&call.service().history(parse_query(&call)?).await?)
}

fn parse_query(call: &ApiCall) -> Result<Query, ApiError> {
    let expected_limit = format!("a number from 1 to {LIMIT_MAX}");
    let limit = parameter(call, "limit", &expected_limit)?.unwrap_or(DEFAULT_LIMIT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(invalid_parameter("limit", &expected_limit));
    }
    Ok(Query {
        connector: None,
        limit,
        before: parameter(call, "before", "the `next` of a page or the `id` of an entry")?,
        since: parameter(call, "since", "a time in milliseconds since the Unix epoch")?,
        actions: call.query.all("action").map(str::to_owned).collect(),
        user: call.query.all("user").next().map(str::to_owned),
    })
}

fn parameter<T: FromStr>(call: &ApiCall, name: &str, expected: &str) -> Result<Option<T>, ApiError> {
    call.query.all(name).next().map(|text| text.parse().map_err(|_| invalid_parameter(name, expected))).transpose()
}

fn invalid_parameter(name: &str, expected: &str) -> ApiError {
    ApiError::bad_request(format!("the query parameter {name} must be {expected}"))
}

/// Restores an earlier version. Responds with 201 if that recreates a deleted connector.
pub(super) async fn rollback(call: ApiCall) -> ApiResult {
    let is_dry_run = false;
    roll_back(&call, is_dry_run).await
}

pub(super) async fn dry_run_rollback(call: ApiCall) -> ApiResult {
    let is_dry_run = true;
    roll_back(&call, is_dry_run).await
}

async fn roll_back(call: &ApiCall, is_dry_run: bool) -> ApiResult {
    let precondition = conditions::for_put(&call.headers)?;
    let request = if call.body.is_empty() { RollbackRequest::default() } else { parse_rollback(&call.body)? };
    let (response, offset) = call.service().roll_back(call.name().into(), request, precondition, is_dry_run).await?;
    let Some(offset) = offset else { return ok(&response) };
    let status = if response.action == DryRunAction::Create { StatusCode::CREATED } else { StatusCode::OK };
    Ok(with_etag(json(status, &response), offset))
}

/// Parses the body of a rollback. The error does not quote the body, which holds secrets.
fn parse_rollback(body: &[u8]) -> Result<RollbackRequest, ApiError> {
    const SHAPE: &str = r#"{"version": 13, "secrets": {"SETTING": "VALUE"}}"#;
    body::parse_object(body, SHAPE).map_err(|_| {
        ApiError::bad_request(format!(
            "the body must be empty or a JSON object with only these optional fields: {SHAPE}"
        ))
    })
}

#[cfg(test)]
pub(super) mod openapi;

#[cfg(test)]
mod tests {
    use warp::http::HeaderValue;

    use super::*;

    fn note(value: &[u8]) -> Result<Option<String>, u16> {
        let mut headers = HeaderMap::new();
        headers.insert(NOTE_HEADER, HeaderValue::from_bytes(value).unwrap());
        text_header(&headers, NOTE_HEADER, 12).map_err(|error| error.status.as_u16())
    }

    #[test]
    fn note_is_decoded_and_bounded() {
        for (value, expected) in [("caf%C3%A9%0Ab", "café\nb"), ("café", "café"), ("by 50% more", "by 50% more")] {
            assert_eq!(note(value.as_bytes()), Ok(Some(expected.to_owned())));
        }
        assert_eq!(
            [note(b""), note(b"%20"), note(b"%ff"), note(b"thirteen long")],
            [Ok(None), Ok(None), Err(400), Err(400)]
        );
    }
}
