//! Handles the endpoints that compare a sink's tables with their source.

use connect_rest_model::{RepairRequest, VerificationRequest};
use warp::http::StatusCode;

use super::body::parse_object;
use super::call::ApiCall;
use super::error::ApiResult;
use super::responses::json;
use crate::service::VerificationAction;

pub(super) async fn start(call: ApiCall) -> ApiResult {
    let request = match call.body.is_empty() {
        true => VerificationRequest::default(),
        false => parse_object(&call.body, r#"{"tables": [".."]}"#)?,
    };

    respond(&call, VerificationAction::Start { tables: request.tables }, StatusCode::ACCEPTED).await
}

pub(super) async fn status(call: ApiCall) -> ApiResult {
    respond(&call, VerificationAction::Read, StatusCode::OK).await
}

pub(super) async fn cancel(call: ApiCall) -> ApiResult {
    respond(&call, VerificationAction::Cancel, StatusCode::OK).await
}

pub(super) async fn repair(call: ApiCall) -> ApiResult {
    let RepairRequest { id } = parse_object(&call.body, r#"{"id": ".."}"#)?;

    respond(&call, VerificationAction::Repair { id }, StatusCode::ACCEPTED).await
}

async fn respond(call: &ApiCall, action: VerificationAction, status: StatusCode) -> ApiResult {
    let mut verification = call.service().verification(call.name().into(), action).await?;

    if !call.caller.can_see_records(call.name()) || !call.caller.can_see_records(&verification.source) {
        verification.tables.iter_mut().for_each(|table| table.examples.clear());
    }
    if verification.tables.iter().any(|table| !table.examples.is_empty()) {
        call.service().record_view(call.name().into(), "a verification").await?;
    }

    Ok(json(status, &verification))
}

#[cfg(test)]
pub(super) mod openapi;
